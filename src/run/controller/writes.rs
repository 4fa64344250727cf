//! The queue that schedules the status write of each Service. Only this queue retries writes.
//!
//! It stores no statuses: when a Service's turn comes, the controller supplies the desired status.

use std::collections::BTreeMap;
use std::time::Duration;

use ferrolb_core::view::ObjectKey;
use tokio::time::Instant;

use crate::kubernetes::retry::Limits;

/// The backoff of a status that the API server has rejected, or that another process has overwritten.
const REJECTED_BACKOFF: Limits = Limits::new(Duration::from_secs(2), Duration::from_secs(60));

/// The backoff while the API server is unavailable. It starts about as short as MetalLB's, because often only single requests fail, and stays
/// short because the API server may recover at any time.
const UNAVAILABLE_BACKOFF: Limits = Limits::new(Duration::from_millis(10), Duration::from_secs(5));

/// How long a write that found the API server unavailable still counts towards the concurrency limit. This grows with the failures in a
/// row of all Services, so that in an outage each slot sends at most one request a second, however many Services wait.
const SLOT_HOLD: Limits = Limits::new(Duration::from_millis(10), Duration::from_secs(2));

/// From this many writes in a row, the memory that they have used is worth returning to the system.
const BURST: u64 = 1000;

/// When the write may start. The number keeps the order of decisions.
type Turn = (Instant, u64);

/// The failed attempts of one write. Each kind has its own backoff.
#[derive(Debug, Default)]
struct Failures {
    rejected: u32,
    /// How often in a row the API server was unavailable.
    unavailable: u32,
}

#[derive(Debug, Default)]
pub(super) struct WriteQueue {
    limit: usize,
    turns: BTreeMap<Turn, ObjectKey>,
    /// The turn of each waiting Service.
    waiting: BTreeMap<ObjectKey, Turn>,
    /// The writes that count towards the concurrency limit. A write that found the API server unavailable keeps its slot until this time,
    /// which reduces the request rate.
    running: BTreeMap<ObjectKey, Option<Instant>>,
    failures: BTreeMap<ObjectKey, Failures>,
    /// How many writes in a row, of any Services, have found the API server unavailable.
    outage: u32,
    /// The writes that were queued since the queue was last empty.
    count: u64,
}

impl WriteQueue {
    /// At most `limit` writes run at the same time.
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }

    /// Queues a Service whose status has to change. `replaced` is how often another process has overwritten our writes, which delays this
    /// write.
    pub(super) fn push(&mut self, service: &ObjectKey, replaced: u32, now: Instant) {
        self.wait(service, now + REJECTED_BACKOFF.delay(replaced));
    }

    fn wait(&mut self, service: &ObjectKey, start: Instant) {
        let before = self.waiting.get(service).copied();
        if before.is_some_and(|(earlier, _)| earlier <= start) {
            return;
        }
        if let Some(turn) = before {
            self.turns.remove(&turn);
        }
        self.count += 1;
        let turn = (start, self.count);
        self.turns.insert(turn, service.clone());
        self.waiting.insert(service.clone(), turn);
    }

    /// The next Service to write, if any. Each Service has at most one running write.
    pub(super) fn start(&mut self, now: Instant) -> Option<ObjectKey> {
        self.running
            .retain(|_, end| end.is_none_or(|end| end > now));
        let (turn, service) = self.next_turn().filter(|((start, _), _)| *start <= now)?;
        let (turn, service) = (*turn, service.clone());
        self.turns.remove(&turn);
        self.waiting.remove(&service);
        self.running.insert(service.clone(), None);
        Some(service)
    }

    /// The first turn for which a slot is free, whether it is due or not.
    fn next_turn(&self) -> Option<(&Turn, &ObjectKey)> {
        if self.running.len() >= self.limit {
            return None;
        }
        self.turns
            .iter()
            .find(|(_, service)| !self.running.contains_key(*service))
    }

    /// When to call [`Self::start`] again, unless a write is queued or ends before. This time can have passed already.
    pub(super) fn next_start(&self) -> Option<Instant> {
        let turn = self.next_turn().map(|((start, _), _)| start);
        let slot_ends = self.running.values().flatten();
        slot_ends.chain(turn).min().copied()
    }

    /// The write is done, or no longer needed. Returns whether it was the last one of a burst.
    pub(super) fn finish(&mut self, service: &ObjectKey) -> bool {
        self.running.remove(service);
        self.failures.remove(service);
        if !self.running.is_empty() || !self.waiting.is_empty() {
            return false;
        }
        // Hours can pass until the next write.
        self.end_outage();
        std::mem::take(&mut self.count) >= BURST
    }

    /// The API server has accepted or rejected a write, so it is available.
    pub(super) const fn end_outage(&mut self) {
        self.outage = 0;
    }

    /// The API server rejected the write. A newer status can be written at once, because it may be accepted.
    pub(super) fn refuse(&mut self, service: &ObjectKey, now: Instant) {
        let failures = self.failures.entry(service.clone()).or_default();
        failures.rejected = failures.rejected.saturating_add(1);
        failures.unavailable = 0;
        let pause = REJECTED_BACKOFF.delay(failures.rejected);
        self.running.remove(service);
        self.wait(service, now + pause);
    }

    /// Schedules a retry after the API server was unavailable. `retry_after` is the delay that it requested.
    pub(super) fn retry(&mut self, service: &ObjectKey, retry_after: Duration, now: Instant) {
        let failures = self.failures.entry(service.clone()).or_default();
        failures.unavailable = failures.unavailable.saturating_add(1);
        let pause = UNAVAILABLE_BACKOFF.delay(failures.unavailable);
        self.outage = self.outage.saturating_add(1);
        let slot_end = now + SLOT_HOLD.delay(self.outage).max(retry_after);
        self.running.insert(service.clone(), Some(slot_end));
        self.wait(service, slot_end.max(now + pause));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> ObjectKey {
        ObjectKey::new("ns", name)
    }

    fn started(queue: &mut WriteQueue, now: Instant) -> Vec<String> {
        std::iter::from_fn(|| queue.start(now))
            .map(|service| service.name().to_owned())
            .collect()
    }

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn starts_writes_in_order_up_to_the_limit() {
        let (mut queue, now) = (WriteQueue::new(2), Instant::now());
        for name in ["a", "d", "c", "b", "d"] {
            queue.push(&key(name), 0, now);
        }
        assert_eq!(started(&mut queue, now), ["a", "d"]);
        queue.finish(&key("d"));
        assert_eq!(started(&mut queue, now), ["c"]);
    }

    #[test]
    fn only_the_last_write_ends_a_burst() {
        let (mut queue, now) = (WriteQueue::new(2), Instant::now());
        for (writes, expected) in [(BURST - 1, vec![]), (BURST, vec![BURST - 1]), (1, vec![])] {
            for number in 0..writes {
                queue.push(&key(&number.to_string()), 0, now);
            }
            let ends_burst = |_: &u64| {
                let service = queue.start(now).unwrap();
                queue.finish(&service)
            };
            assert_eq!(Vec::from_iter((0..writes).filter(ends_burst)), expected);
        }
    }

    #[test]
    fn runs_one_write_of_a_service_at_a_time() {
        let (mut queue, now) = (WriteQueue::new(8), Instant::now());
        queue.push(&key("a"), 0, now);
        assert_eq!(started(&mut queue, now), ["a"]);
        queue.push(&key("a"), 0, now);
        queue.push(&key("a"), 0, now);
        assert_eq!(started(&mut queue, now), [""; 0]);
        queue.finish(&key("a"));
        assert_eq!(started(&mut queue, now), ["a"]);
    }

    #[test]
    fn failing_writes_do_not_block_others() {
        let (mut queue, mut now) = (WriteQueue::new(1), Instant::now());
        queue.push(&key("a"), 0, now);
        queue.push(&key("b"), 0, now);
        assert_eq!(started(&mut queue, now), ["a"]);
        // An overloaded API server gets no other write meanwhile.
        queue.retry(&key("a"), seconds(8), now);
        assert_eq!(started(&mut queue, now + seconds(7)), [""; 0]);
        now += seconds(8);
        assert_eq!(started(&mut queue, now), ["b"]);
        queue.refuse(&key("b"), now);
        assert_eq!(started(&mut queue, now), ["a"]);
    }

    #[test]
    fn next_start_is_the_first_time_at_which_a_write_has_its_turn_and_a_slot() {
        let (mut queue, now) = (WriteQueue::new(1), Instant::now());
        assert_eq!(queue.next_start(), None);
        queue.push(&key("a"), 0, now);
        queue.push(&key("b"), 0, now);
        assert_eq!(queue.next_start(), Some(now), "a turn that is due");
        assert_eq!(started(&mut queue, now), ["a"]);
        assert_eq!(queue.next_start(), None, "the only slot is in use");
        queue.retry(&key("a"), seconds(8), now);
        assert_eq!(queue.next_start(), Some(now + seconds(8)));
    }

    #[test]
    fn write_that_waits_for_the_running_one_of_its_service_has_no_start() {
        let (mut queue, now) = (WriteQueue::new(8), Instant::now());
        queue.push(&key("a"), 0, now);
        assert_eq!(started(&mut queue, now), ["a"]);
        queue.push(&key("a"), 0, now);
        assert_eq!(queue.next_start(), None);
    }

    #[test]
    fn outage_is_forgotten_when_no_write_is_left() {
        let (mut queue, mut now) = (WriteQueue::new(8), Instant::now());
        queue.push(&key("deleted"), 0, now);
        for _ in 0..20 {
            assert_eq!(started(&mut queue, now), ["deleted"]);
            queue.retry(&key("deleted"), Duration::ZERO, now);
            now += seconds(5);
        }
        assert_eq!(started(&mut queue, now), ["deleted"]);
        queue.finish(&key("deleted"));

        queue.push(&key("new"), 0, now);
        assert_eq!(started(&mut queue, now), ["new"]);
        queue.retry(&key("new"), Duration::ZERO, now);
        let soon = now + Duration::from_millis(10);
        assert_eq!(started(&mut queue, soon), ["new"]);
    }
}
