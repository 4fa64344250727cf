//! The rule: for each kind of client, FerroLB has no more hangs, lost connections or long pauses than the control, and no longer outage.
//!
//! Anything more needs one of the [`exceptions`](super::exceptions).

#![expect(clippy::print_stdout, reason = "the table is the result")]

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use super::clients::Kind;
use super::exceptions::{Exception, MARGIN, TimeLimit};
use super::outcome::{Cause, Experience, Outcome, Record};
use super::products::Product;

mod tests;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Harm {
    Hang(Kind, Cause),
    Loss(Kind, Cause),
    /// A pause of at least this length.
    Pause(Kind, Duration),
    Unserved,
}

impl Harm {
    fn is_in(self, record: &Record) -> bool {
        match self {
            Self::Hang(kind, cause) => record.kind == kind && record.hang == Some(cause),
            Self::Loss(kind, cause) => record.kind == kind && record.losses.contains(&cause),
            Self::Pause(kind, length) => record.kind == kind && record.longest_pause >= length,
            Self::Unserved => false,
        }
    }
}

/// How often the clients of each product have suffered a harm.
#[derive(Debug)]
pub(super) struct Excess {
    pub(super) harm: Harm,
    ours: usize,
    control: usize,
    /// How often the clients of both products together could have suffered it.
    trials: usize,
}

impl Excess {
    /// The difference in standard deviations, if each trial had the same risk: a two-proportion z-test.
    pub(super) fn deviations(&self) -> f64 {
        let [ours, control, trials] = [self.ours, self.control, self.trials]
            .map(|count| f64::from(u32::try_from(count).unwrap()));
        let sum = ours + control;
        (ours - control) / (sum * (1.0 - sum / trials)).sqrt()
    }
}

/// What FerroLB must achieve in an event even if the control does not.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Promise {
    None,
    NoHang,
    NoHangOrLoss,
}

/// How an event is judged.
pub(super) struct Rule {
    pub(super) promise: Promise,
    pub(super) exceptions: &'static [Exception],
    /// By how much a pause may exceed the control's.
    pub(super) pause_margin: TimeLimit,
}

impl Rule {
    pub(super) const fn new(promise: Promise, exceptions: &'static [Exception]) -> Self {
        Self {
            promise,
            exceptions,
            pause_margin: MARGIN,
        }
    }

    /// Prints both outcomes, and panics if FerroLB's breaks the rule.
    pub(super) fn judge(&self, ours: &Outcome, control: &Outcome) {
        print_table(ours, control);
        let violations = self.violations(ours, control);
        for harm in &violations {
            let victims = ours.records.iter().filter(|record| harm.is_in(record));
            for record in victims.take(5) {
                println!("a client with {harm:.1?}: {:#?}", record.incidents);
            }
        }
        assert!(
            violations.is_empty(),
            "FerroLB breaks the rule: {violations:.1?}"
        );
    }

    fn violations(&self, ours: &Outcome, control: &Outcome) -> Vec<Harm> {
        let mut counts = Vec::new();
        for &kind in ours.by_kind.keys() {
            let (ours, control) = (ours.records_of(kind), control.records_of(kind));
            for cause in [Cause::Other, Cause::Handshake, Cause::PodExit] {
                counts.extend(self.hangs(kind, cause, &ours, &control));
                counts.extend(self.losses(kind, cause, &ours, &control));
            }
            counts.extend(self.pauses(kind, &ours, &control));
        }
        let mut violations = Vec::new();
        for excess in counts.iter().filter(|count| count.ours > count.control) {
            let excuse = self
                .exceptions
                .iter()
                .find_map(|exception| exception.excuse(excess));
            let verdict =
                excuse.map_or("violation".to_owned(), |name| format!("accepted as {name}"));
            println!(
                "{verdict}: {:.1?}: {} against {}",
                excess.harm, excess.ours, excess.control
            );
            violations.extend(excuse.is_none().then_some(excess.harm));
        }
        if ours.outage > control.outage + MARGIN.time() {
            violations.push(Harm::Unserved);
        }
        violations
    }

    /// Counts the hangs that have this cause, or one that is harder to excuse.
    fn hangs(
        &self,
        kind: Kind,
        cause: Cause,
        ours: &[&Record],
        control: &[&Record],
    ) -> Option<Excess> {
        let count = |records: &[&Record]| {
            records
                .iter()
                .filter_map(|record| record.hang)
                .filter(|found| *found <= cause)
                .count()
        };
        ours.iter()
            .any(|record| record.hang == Some(cause))
            .then(|| Excess {
                harm: Harm::Hang(kind, cause),
                ours: count(ours),
                control: if self.promise == Promise::None {
                    count(control)
                } else {
                    0
                },
                trials: ours.len() + control.len(),
            })
    }

    /// Counts the losses that have this cause, or one that is harder to excuse.
    ///
    /// A client that hangs can lose no further connection. Each one in the control therefore cancels one client of FerroLB, the worst.
    fn losses(
        &self,
        kind: Kind,
        cause: Cause,
        ours: &[&Record],
        control: &[&Record],
    ) -> Option<Excess> {
        let control = if self.promise == Promise::NoHangOrLoss {
            &[]
        } else {
            control
        };
        let cancelled = control
            .iter()
            .filter(|record| record.hang.is_some())
            .count();
        let count = |records: &[&Record], up_to: Cause| -> usize {
            let lost = |record: &Record| {
                record
                    .losses
                    .iter()
                    .filter(|found| **found <= up_to)
                    .count()
            };
            let mut clients: Vec<_> = records
                .iter()
                .map(|record| (record.hang.is_some(), lost(record)))
                .collect();
            clients.sort_by_key(|client| Reverse(*client));
            clients.iter().skip(cancelled).map(|(_, lost)| lost).sum()
        };
        ours.iter()
            .any(|record| record.losses.contains(&cause))
            .then(|| Excess {
                harm: Harm::Loss(kind, cause),
                ours: count(ours, cause),
                // On a busy machine, any connection can have a slow handshake.
                control: count(control, cause.max(Cause::Handshake)),
                trials: ours
                    .iter()
                    .chain(control)
                    .map(|record| 1 + record.losses.len())
                    .sum(),
            })
    }

    /// Each long pause needs a client of its own in the control that has waited almost as long. Returns the length at which most are missing,
    /// and the greatest one at which any is, because an exception may cover only the shorter pauses.
    ///
    /// A hang counts as a pause only as far as the control has more hangs, because [`Self::hangs`] compares the rest.
    fn pauses(&self, kind: Kind, ours: &[&Record], control: &[&Record]) -> Vec<Excess> {
        let margin = self.pause_margin.time();
        let hung = |records: &[&Record]| {
            records
                .iter()
                .filter(|record| record.hang.is_some())
                .count()
        };
        let paused = |records: &[&Record], length: Duration| {
            records
                .iter()
                .filter(|record| record.hang.is_none() && record.longest_pause >= length)
                .count()
        };
        let count = |pause: Duration| Excess {
            harm: Harm::Pause(kind, pause),
            ours: paused(ours, pause),
            control: paused(control, pause.saturating_sub(margin))
                + hung(control).saturating_sub(hung(ours)),
            trials: ours.len() + control.len(),
        };
        let missing = |pause: &Duration| {
            let count = count(*pause);
            count.ours.saturating_sub(count.control)
        };
        let unmatched = ours
            .iter()
            .map(|record| record.longest_pause)
            .filter(|pause| *pause > margin && missing(pause) > 0);
        let lengths = BTreeSet::from([unmatched.clone().max_by_key(missing), unmatched.max()]);
        lengths.into_iter().flatten().map(count).collect()
    }
}

pub(super) fn print_table(ours: &Outcome, control: &Outcome) {
    let row =
        |name: &str, ours: &str, control: &str| println!("{name:18} | {ours:>44} | {control:>44}");
    let seconds = |time: Duration| format!("{:.1} s", time.as_secs_f64());
    let cells = |experience: &Experience| {
        let Experience {
            clients,
            hung,
            lost,
            lost_with_pod,
            ..
        } = experience;
        let pause = seconds(experience.longest_pause);
        format!("{clients:7} {hung:5} {lost:5} {lost_with_pod:9} {pause:>14}")
    };
    let heading = "clients  hung  lost  with pod  longest pause";
    println!();
    row("", Product::FerroLb.name(), Product::Control.name());
    row("", heading, heading);
    for (kind, experience) in &ours.by_kind {
        row(
            &format!("{kind:?}"),
            &cells(experience),
            &cells(&control.by_kind[kind]),
        );
    }
    row(
        "no new connection",
        &seconds(ours.outage),
        &seconds(control.outage),
    );
}
