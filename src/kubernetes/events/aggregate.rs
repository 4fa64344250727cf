//! Aggregates Events by the rules and numbers of client-go's event correlator, which MetalLB 0.12 uses.

use std::collections::BTreeMap;

use ferrolb_core::view::{KubernetesEvent, ObjectReference};
use jiff::{SignedDuration, Timestamp};

/// The number of different messages of one object and reason from which they are combined into one Event.
const SIMILAR: usize = 10;

/// A gap of this length ends a series of similar messages.
const SERIES_PAUSE: SignedDuration = SignedDuration::from_secs(600);

/// Events about one object that are sent without a delay.
const BURST: f64 = 25.0;

/// After the burst, one Event is sent in each such period.
const REFILL: SignedDuration = SignedDuration::from_secs(300);

/// Objects to remember. The least recently used one is removed first.
const OBJECTS: usize = 4096;

const LONGEST_MESSAGE: usize = 1024;

/// RFC 1123 subdomain.
const LONGEST_NAME: usize = 253;

/// An Event to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Occurrence {
    pub(super) event: KubernetesEvent,
    pub(super) name: String,
    /// How often the Event has occurred. Above 1, an Event with this name already exists and is updated.
    pub(super) count: i32,
    pub(super) first: Timestamp,
    pub(super) last: Timestamp,
}

#[derive(Default)]
pub(super) struct Aggregator {
    /// A `BTreeMap`, because a hash table would double its memory when it grows.
    objects: BTreeMap<ObjectReference, Object>,
    last_id: i128,
}

#[derive(Default)]
struct Object {
    /// The number of Events that count towards the rate limit.
    used: f64,
    last: Timestamp,
    series: Vec<Series>,
}

/// The Events of an object that have the same type and reason.
struct Series {
    warning: bool,
    reason: &'static str,
    last: Timestamp,
    sent: Vec<SentEvent>,
}

struct SentEvent {
    /// `None` for the combined Event.
    message: Option<Box<str>>,
    id: i128,
    count: i32,
}

/// Finds an item, or adds it. Most objects have one series with one Event, for which a map or a growing `Vec` would reserve four.
fn find_or_add<T>(
    items: &mut Vec<T>,
    matches: impl Fn(&T) -> bool,
    new: impl FnOnce() -> T,
) -> &mut T {
    let index = items.iter().position(matches).unwrap_or_else(|| {
        items.reserve_exact(1);
        items.push(new());
        items.len() - 1
    });
    &mut items[index]
}

impl Object {
    fn used_at(&self, now: Timestamp) -> f64 {
        let refilled = now.duration_since(self.last).as_secs_f64() / REFILL.as_secs_f64();
        (self.used - refilled.max(0.0)).max(0.0)
    }

    /// Whether earlier Events still make a difference for the next one.
    fn counts_at(&self, now: Timestamp) -> bool {
        now.duration_since(self.last) <= SERIES_PAUSE || self.used_at(now) > 0.0
    }
}

impl Aggregator {
    /// Returns what to send, or `None` if there were too many Events about this object.
    pub(super) fn add(&mut self, mut event: KubernetesEvent, now: Timestamp) -> Option<Occurrence> {
        truncate(&mut event.message, LONGEST_MESSAGE);
        if !self.objects.contains_key(&event.about) {
            self.objects.retain(|_, object| object.counts_at(now));
            if self.objects.len() >= OBJECTS {
                let oldest = self.objects.iter().min_by_key(|(_, object)| object.last);
                let oldest = oldest.map(|(about, _)| about.clone());
                oldest.and_then(|about| self.objects.remove(&about));
            }
        }
        let object = self.objects.entry(event.about.clone()).or_default();
        object.used = object.used_at(now);
        object.last = now;
        let (warning, reason) = (event.warning, event.reason);
        let series = find_or_add(
            &mut object.series,
            |series| (series.warning, series.reason) == (warning, reason),
            || Series {
                warning,
                reason,
                last: now,
                sent: Vec::new(),
            },
        );
        if now.duration_since(series.last) > SERIES_PAUSE {
            series.sent.clear();
        }
        series.last = now;
        let mut message = Some(Box::from(event.message.as_str()));
        let is_new = series.sent.iter().all(|sent| sent.message != message);
        if is_new && series.sent.len() + 1 >= SIMILAR {
            event
                .message
                .insert_str(0, "(combined from similar events): ");
            message = None;
        }
        let sent = find_or_add(
            &mut series.sent,
            |sent| sent.message == message,
            || {
                // client-go names Events by their time, too.
                self.last_id = now.as_nanosecond().max(self.last_id + 1);
                SentEvent {
                    message: message.clone(),
                    id: self.last_id,
                    count: 0,
                }
            },
        );
        sent.count = sent.count.saturating_add(1);
        if object.used > BURST - 1.0 {
            return None;
        }
        object.used += 1.0;
        Some(Occurrence {
            name: event_name(event.about.key.name(), sent.id),
            event,
            count: sent.count,
            first: Timestamp::from_nanosecond(sent.id).unwrap_or(now),
            last: now,
        })
    }
}

fn event_name(object: &str, id: i128) -> String {
    let id = format!(".{id:x}");
    let mut name = object.to_owned();
    truncate(&mut name, LONGEST_NAME - id.len());
    // A DNS label must not end with a hyphen or a dot.
    name.trim_end_matches(['-', '.']).to_owned() + &id
}

fn truncate(text: &mut String, length: usize) {
    text.truncate(text.floor_char_boundary(length));
}

#[cfg(test)]
mod tests {
    use ferrolb_core::view::ObjectKey;

    use super::*;

    fn event(name: &str, message: &str) -> KubernetesEvent {
        KubernetesEvent {
            about: ObjectReference {
                kind: "Service",
                key: ObjectKey::new("shop", name),
                uid: "u".into(),
            },
            warning: false,
            reason: "IPAllocated",
            message: message.to_owned(),
        }
    }

    /// Adds events at chosen times.
    struct Test {
        aggregator: Aggregator,
        now: Timestamp,
    }

    impl Test {
        fn new() -> Self {
            Self {
                aggregator: Aggregator::default(),
                now: Timestamp::UNIX_EPOCH,
            }
        }

        fn add(&mut self, name: &str, message: &str) -> Option<Occurrence> {
            let event = event(name, message);
            self.aggregator.add(event, self.now)
        }
    }

    #[test]
    fn counts_repetitions() {
        let mut test = Test::new();
        let first = test.add("web", "a").unwrap();
        let second = test.add("web", "a").unwrap();
        let other = test.add("web", "b").unwrap();
        assert_eq!((first.count, second.count, other.count), (1, 2, 1));
        assert_eq!(first.name, second.name);
        assert_ne!(first.name, other.name);
    }

    #[test]
    fn combines_similar_events_from_the_tenth_message() {
        let mut test = Test::new();
        for n in 1..SIMILAR {
            let message = format!("m{n}");
            assert_eq!(test.add("web", &message).unwrap().event.message, message);
        }
        let tenth = test.add("web", "m10").unwrap();
        assert_eq!(tenth.event.message, "(combined from similar events): m10");
        let next = test.add("web", "m11").unwrap();
        assert_eq!((next.count, next.name), (2, tenth.name));
        assert_eq!(test.add("web", "m1").unwrap().event.message, "m1");
        test.now += SERIES_PAUSE + SignedDuration::from_secs(1);
        assert_eq!(test.add("web", "m12").unwrap().event.message, "m12");
    }

    #[test]
    fn limits_events_about_one_object() {
        let mut test = Test::new();
        for _ in 0..25 {
            assert!(test.add("web", "a").is_some());
        }
        assert_eq!(test.add("web", "a"), None);
        assert!(test.add("other", "a").is_some());
        test.now += REFILL;
        assert_eq!(test.add("web", "a").unwrap().count, 27);
        assert_eq!(test.add("web", "a"), None);
    }

    #[test]
    fn forgets_objects_without_an_effect() {
        let mut test = Test::new();
        for _ in 0..30 {
            test.add("busy", "a");
        }
        test.add("quiet", "a");
        test.now += SERIES_PAUSE + SignedDuration::from_secs(1);
        test.add("new", "a");
        assert_eq!(test.aggregator.objects.len(), 2);
        assert_eq!(test.add("quiet", "a").unwrap().count, 1);
        test.now += REFILL * 25;
        test.add("newest", "a");
        assert_eq!(test.aggregator.objects.len(), 1);
    }

    #[test]
    fn bounds_memory_and_lengths() {
        let mut test = Test::new();
        for n in 0..OBJECTS + 100 {
            test.add(&format!("s{n}"), "a");
        }
        assert_eq!(test.aggregator.objects.len(), OBJECTS);
        let name = format!("{}.example", "n".repeat(235));
        let long = test.add(&name, &"ä".repeat(2000)).unwrap();
        assert!(long.name.len() <= LONGEST_NAME && !long.name.contains(".."));
        assert!(long.event.message.len() <= LONGEST_MESSAGE);
    }
}
