//! Which entries the counts delete, and what they report.

use super::*;

impl Speaker {
    fn follow(&mut self, command: &Command) {
        self.handover.follow(self.now, command, &self.nodes);
    }

    /// Lets time pass, in which each count finds so many connections to [`IP`]. Returns the counts.
    fn counts_within(&mut self, seconds: u32, connections: u32) -> Vec<Count> {
        let mut counts = Vec::new();
        for _ in 0..seconds {
            self.now += SECOND;
            self.handover.invalidate();
            self.handover.tick(self.now, &self.nodes, &OneService);
            for request in self.handover.take_requests() {
                if let Request::Count(started, count) = request {
                    let found = (connections > 0).then_some((IP, connections));
                    let reply = Reply::Counted(started, Ok(found.into_iter().collect()));
                    self.handover.handle(self.now, reply, &OneService);
                    counts.push(count);
                }
            }
        }
        counts
    }

    /// The times before which the counts of the next 20 s delete closed entries.
    fn cleanups(&mut self, connections: u32) -> Vec<Instant> {
        self.counts_within(20, connections)
            .iter()
            .filter_map(|count| count.closed_before.get(&IP).copied())
            .collect()
    }
}

#[test]
fn announcing_node_counts_only_for_a_while_after_another_holder_has_appeared() {
    let mut speaker = Speaker::new(1);
    assert_eq!(speaker.counts_within(5, 1), []);
    speaker.set_members([holder(2, 0)].into());
    let keeps_closed_entries = Count {
        ips: [IP].into(),
        ..Count::default()
    };
    assert_eq!(speaker.counts_within(20, 1), vec![keeps_closed_entries; 6]);
}

#[test]
fn false_alarm_is_cleaned_up_once_when_the_other_holder_is_known() {
    let mut speaker = Speaker::new(1);
    speaker.now += SECOND;
    let returned_at = speaker.now;
    speaker.follow(&Command::AnnounceAgain);
    assert_eq!(speaker.cleanups(1), []);
    speaker.set_members([holder(2, 0)].into());
    assert_eq!(speaker.cleanups(1), [returned_at]);
}

#[test]
fn repeated_announcement_after_a_restart_is_no_false_alarm() {
    let mut speaker = Speaker::new(1);
    speaker.set_members([holder(2, ANNOUNCED)].into());
    speaker.now += Duration::from_millis(400);
    speaker.follow(&Command::AnnounceAgain);
    assert_eq!(speaker.cleanups(1), []);
}

#[test]
fn second_announcer_is_cleaned_up_once() {
    let mut speaker = Speaker::new(1);
    assert_eq!(speaker.cleanups(1), []);
    speaker.set_members([holder(2, ANNOUNCED)].into());
    assert_eq!(speaker.cleanups(1).len(), 1);
}

/// Node 2 is the successor throughout.
#[test]
fn second_announcer_beyond_the_successor_is_cleaned_up_when_it_begins_and_when_it_withdraws() {
    let mut speaker = Speaker::new(1);
    speaker.set_members([holder(2, HAS_RULE)].into());
    speaker.cleanups(1);
    for flags in [HAS_RULE | ANNOUNCED, HAS_RULE] {
        speaker.set_members([holder(2, HAS_RULE), holder(3, flags)].into());
        assert_eq!(speaker.cleanups(1).len(), 1, "{flags}");
    }
}

#[test]
fn withdrawal_of_another_node_is_cleaned_up_only_after_a_start() {
    for is_joining in [true, false] {
        let mut speaker = Speaker::new(1);
        speaker.set_members([holder(2, ANNOUNCED)].into());
        if !is_joining {
            speaker.nodes.expire(speaker.now + 60 * SECOND, SECOND);
        }
        speaker.counts_within(1, 1);
        speaker.set_members([holder(2, 0)].into());
        speaker.next_hop();
        let expected = Vec::from_iter(is_joining.then_some(speaker.now));
        assert_eq!(speaker.cleanups(1), expected);
    }
}

#[test]
fn returned_ip_is_cleaned_up_only_if_connections_can_have_closed_since_the_last_count() {
    for connections in [0, 1] {
        let mut speaker = Speaker::new(1);
        speaker.set_members([holder(2, ANNOUNCED)].into());
        speaker.follow(&Command::Withdraw(IP));
        assert!(speaker.cleanups(connections).len() >= 5);
        speaker.follow(&Command::Announce(IP));
        let expected = Vec::from_iter((connections > 0).then_some(speaker.now));
        assert_eq!(speaker.cleanups(connections), expected);
    }
}

#[test]
fn default_timeout_deletes_no_open_entry_and_is_reported_once_if_connections_are_left() {
    for connections in [0, 10] {
        let mut speaker = Speaker::new(1);
        speaker.handover.timeout = Some(DEFAULT_HANDOVER_TIMEOUT);
        speaker.set_members([holder(2, ANNOUNCED)].into());
        speaker.follow(&Command::Withdraw(IP));
        speaker.counts_within(20, 10);
        speaker.now += DEFAULT_HANDOVER_TIMEOUT;
        let [last] = &speaker.counts_within(20, connections)[..] else {
            panic!("not exactly one count after the timeout");
        };
        assert!(last.timed_out.contains(&IP) && last.backends.is_empty());
        let events = speaker.handover.take_events();
        assert_eq!(events.len(), usize::from(connections > 0));
        assert!(!speaker.handover.is_holder());
    }
}
