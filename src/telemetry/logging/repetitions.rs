//! Libraries may repeat a message many times a second. It is logged once a minute, with the number of repetitions.

use std::collections::HashMap;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(60);

/// The number of different messages at which all are forgotten, to bound memory.
const REMEMBERED: usize = 256;

/// When each message was last logged, and how often it was repeated since.
#[derive(Debug, Default)]
pub(super) struct Repetitions(HashMap<String, (Instant, u64)>);

impl Repetitions {
    /// Returns the number of suppressed repetitions if the message should be logged now.
    pub(super) fn add(&mut self, text: String, now: Instant) -> Option<u64> {
        if let Some((last, repeated)) = self.0.get_mut(&text) {
            if now.duration_since(*last) < INTERVAL {
                *repeated += 1;
                return None;
            }
            *last = now;
            return Some(std::mem::take(repeated));
        }
        if self.0.len() >= REMEMBERED {
            self.0.clear();
        }
        self.0.insert(text, (now, 0));
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_is_due_once_a_minute() {
        let mut repetitions = Repetitions::default();
        let start = Instant::now();
        let mut add = |text: &str, seconds| {
            repetitions.add(text.to_owned(), start + Duration::from_secs(seconds))
        };
        assert_eq!(add("a", 0), Some(0));
        assert_eq!(add("a", 1), None);
        assert_eq!(add("b", 1), Some(0));
        assert_eq!(add("a", 59), None);
        assert_eq!(add("a", 60), Some(2));
        assert_eq!(add("a", 61), None);
        for n in 0..2 * REMEMBERED {
            add(&n.to_string(), 62);
        }
        assert!(repetitions.0.len() <= REMEMBERED);
    }
}
