//! The rule on made-up outcomes, without a lab.

use std::time::Duration;

use super::{Harm, Promise, Rule};
use crate::compare::clients::Kind::{ShortReusedPort, Writer};
use crate::compare::exceptions::{HUNG_WITH_POD, LOST_WITH_POD, PORT_OF_EXITED_POD};
use crate::compare::outcome::Cause::{self, Other, PodExit};
use crate::compare::outcome::{Outcome, Record};

const PLAIN: Rule = Rule::new(Promise::None, &[]);
const ROLLOUT: Rule = Rule::new(Promise::None, &[LOST_WITH_POD, HUNG_WITH_POD]);

/// Fifty writers, of which some are harmed.
fn writers(harmed: usize, harm: impl Fn(&mut Record)) -> Outcome {
    let unharmed = Record {
        kind: Writer,
        hang: None,
        losses: Vec::new(),
        longest_pause: Duration::ZERO,
        incidents: Vec::new(),
    };
    let mut records = vec![unharmed; 50];
    records[..harmed].iter_mut().for_each(harm);
    Outcome::new(records, Duration::ZERO)
}

fn hung(count: usize, cause: Cause) -> Outcome {
    writers(count, |record| record.hang = Some(cause))
}

fn lost(count: usize, causes: &[Cause]) -> Outcome {
    writers(count, |record| record.losses = causes.to_vec())
}

fn paused(count: usize, seconds: u64) -> Outcome {
    writers(count, |record| {
        record.longest_pause = Duration::from_secs(seconds)
    })
}

#[test]
fn harmed_client_in_the_control_excuses_one_client() {
    let cases = [
        (hung(1, Other), hung(2, Other), Harm::Hang(Writer, Other)),
        (
            lost(1, &[Other]),
            lost(2, &[Other]),
            Harm::Loss(Writer, Other),
        ),
        (
            paused(1, 9),
            paused(2, 9),
            Harm::Pause(Writer, Duration::from_secs(9)),
        ),
    ];
    for (one, two, harm) in cases {
        for control in [&one, &hung(1, Other)] {
            assert_eq!(PLAIN.violations(&one, control), []);
            assert_eq!(PLAIN.violations(&two, control), [harm]);
        }
    }
}

#[test]
fn hang_is_worse_than_any_number_of_losses() {
    let (hung, lost) = (hung(1, Other), lost(1, &[Other, Other]));
    assert_eq!(PLAIN.violations(&lost, &hung), []);
    assert_eq!(PLAIN.violations(&hung, &lost), [Harm::Hang(Writer, Other)]);
}

#[test]
fn pod_exit_excuses_only_the_connections_to_that_pod() {
    let control = lost(50, &[PodExit]);
    assert_eq!(ROLLOUT.violations(&control, &lost(0, &[])), []);
    assert_eq!(
        ROLLOUT.violations(&lost(1, &[Other]), &control),
        [Harm::Loss(Writer, Other)]
    );
    assert_eq!(
        ROLLOUT.violations(&hung(1, Other), &hung(35, PodExit)),
        [Harm::Hang(Writer, Other)]
    );
}

#[test]
fn chance_excuses_only_a_small_difference() {
    let control = hung(35, PodExit);
    assert_eq!(ROLLOUT.violations(&hung(42, PodExit), &control), []);
    assert_eq!(
        ROLLOUT.violations(&hung(48, PodExit), &control),
        [Harm::Hang(Writer, PodExit)]
    );
}

#[test]
fn pauses_and_outages_may_exceed_the_controls_by_the_margin() {
    assert_eq!(PLAIN.violations(&paused(1, 7), &paused(1, 3)), []);
    assert_eq!(
        PLAIN.violations(&paused(1, 9), &paused(1, 3)),
        [Harm::Pause(Writer, Duration::from_secs(9))]
    );
    let unserved = |seconds| Outcome::new(Vec::new(), Duration::from_secs(seconds));
    assert_eq!(PLAIN.violations(&unserved(7), &unserved(3)), []);
    assert_eq!(
        PLAIN.violations(&unserved(9), &unserved(3)),
        [Harm::Unserved]
    );
}

#[test]
fn excused_pauses_do_not_hide_a_longer_one() {
    let rule = Rule::new(Promise::None, &[PORT_OF_EXITED_POD]);
    let with_pauses = |pauses: &[u64]| {
        let mut records = writers(50, |record| record.kind = ShortReusedPort).records;
        for (record, seconds) in records.iter_mut().zip(pauses) {
            record.longest_pause = Duration::from_secs(*seconds);
        }
        Outcome::new(records, Duration::ZERO)
    };
    let control = with_pauses(&[]);
    assert_eq!(rule.violations(&with_pauses(&[7, 7, 11]), &control), []);
    assert_eq!(
        rule.violations(&with_pauses(&[7, 7, 27]), &control),
        [Harm::Pause(ShortReusedPort, Duration::from_secs(27))]
    );
}

#[test]
fn promise_holds_whatever_the_control_suffers() {
    for (promise, outcome, harm) in [
        (Promise::NoHang, hung(1, Other), Harm::Hang(Writer, Other)),
        (
            Promise::NoHangOrLoss,
            lost(1, &[Other]),
            Harm::Loss(Writer, Other),
        ),
    ] {
        assert_eq!(
            Rule::new(promise, &[]).violations(&outcome, &outcome),
            [harm]
        );
    }
}
