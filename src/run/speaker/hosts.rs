//! Finds dead nodes: memberlist says that the speaker has failed, and the host does not answer either.
//!
//! The silence of a host counts only if it has answered shortly before. Otherwise, a firewall drops the question.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::dead_nodes::Ring;
use ferrolb_protocols::memberlist::{Name, State};
use futures::future::{BoxFuture, select_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::net::hosts::Question;
use crate::net::memberlist::Hosts;

/// Asks a host. The future ends when it answers, otherwise never.
pub type AskFn = Arc<dyn Fn(IpAddr, Question) -> BoxFuture<'static, ()> + Send + Sync>;

/// The seconds between two questions to a live host.
const INTERVAL: std::ops::Range<f64> = 10.0..20.0;

/// How recently a host must have answered.
const MEMORY: Duration = Duration::from_secs(60);

/// How long to wait for an answer. Hosts that need longer are never found dead.
const TIMEOUT: Duration = Duration::from_millis(50);

/// What to ask a host whose speaker has failed, and when. Only then its kubelet is asked, because that logs it.
const QUESTIONS: [(Duration, Question); 4] = [
    (Duration::ZERO, Question::Ping),
    (TIMEOUT, Question::Ping),
    (TIMEOUT, Question::Connect),
    (Duration::from_millis(100), Question::Ping),
];
const TIMEOUT_OF_ALL: Duration = Duration::from_millis(150);

/// How often to repeat them, to notice when the host is back.
const REPEAT: Duration = Duration::from_millis(500);

/// Later, Kubernetes has noticed, too.
const LONGEST_REPORT: Duration = Duration::from_secs(60);

/// Another node that this one monitors.
#[derive(Debug)]
struct Host {
    address: IpAddr,
    /// When its speaker has failed.
    failed_at: Option<Instant>,
    answered_at: Option<Instant>,
    /// Since when it has been a live member that gets pings.
    pinged_since: Instant,
    is_silent: bool,
    ask_at: Instant,
}

impl Host {
    fn new(address: IpAddr, now: Instant) -> Self {
        Self {
            address,
            failed_at: None,
            answered_at: None,
            pinged_since: now,
            is_silent: false,
            ask_at: now + Duration::from_secs_f64(crate::system::random(0.0..1.0)),
        }
    }

    fn set_failed(&mut self, now: Instant, has_failed: bool) {
        if !has_failed {
            if self.failed_at.take().is_some() {
                self.pinged_since = now;
            }
            self.is_silent = false;
        } else if self.failed_at.is_none() {
            self.failed_at = Some(now);
            self.ask_at = now;
        }
    }

    fn has_just_failed(&self, now: Instant) -> bool {
        self.failed_at.is_some_and(|at| now < at + LONGEST_REPORT)
    }

    /// Whether its failure would not be reported, because it has not replied for too long.
    fn ignores_pings(&self, now: Instant) -> bool {
        let since = self
            .answered_at
            .map_or(self.pinged_since, |at| at.max(self.pinged_since));
        self.failed_at.is_none() && now > since + MEMORY
    }

    fn is_dead(&self, now: Instant) -> bool {
        self.is_silent && self.has_just_failed(now)
    }

    /// Asks, if it is time to. Returns whether all questions were asked, and whether there was an answer.
    fn ask(&mut self, now: Instant, ask: &AskFn) -> Option<BoxFuture<'static, (bool, bool)>> {
        if now < self.ask_at {
            return None;
        }
        let (address, ask) = (self.address, ask.clone());
        if !self.has_just_failed(now) {
            self.ask_at = now + Duration::from_secs_f64(crate::system::random(INTERVAL));
            let answer = timeout(TIMEOUT, ask(address, Question::Ping));
            return Some(answer.map(|answer| (false, answer.is_ok())).boxed());
        }
        self.ask_at = now + REPEAT;
        let questions = QUESTIONS.map(|(delay, question)| {
            let ask = ask.clone();
            async move {
                sleep(delay).await;
                ask(address, question).await;
            }
            .boxed()
        });
        let answer = timeout(TIMEOUT_OF_ALL, select_all(questions));
        Some(answer.map(|answer| (true, answer.is_ok())).boxed())
    }

    fn answer(&mut self, now: Instant, (was_asked_all, has_answered): (bool, bool)) {
        if has_answered {
            self.answered_at = Some(now);
            self.is_silent = false;
        } else if was_asked_all && self.answered_at.is_some_and(|at| now < at + MEMORY) {
            self.is_silent = true;
        }
    }
}

/// Reports all dead nodes whenever that may have changed, and the live ones that do not reply to ping. Ends with memberlist.
pub(super) async fn monitor(
    node: Arc<str>,
    mut members: watch::Receiver<Hosts>,
    mut is_on: watch::Receiver<bool>,
    ask: AskFn,
    report: impl Fn(BTreeSet<Arc<str>>),
    without_ping: watch::Sender<BTreeSet<Name>>,
) {
    let mut hosts: BTreeMap<Name, Host> = BTreeMap::new();
    let mut answers = FuturesUnordered::new();
    members.mark_changed();
    loop {
        let ask_at = hosts.values().map(|host| host.ask_at).min();
        tokio::select! {
            biased;
            Some((name, answer)) = answers.next() => {
                let host: Option<&mut Host> = hosts.get_mut(&name);
                if let Some(host) = host {
                    host.answer(Instant::now(), answer);
                }
            }
            changed = members.changed() => match changed {
                Ok(()) => update(&mut hosts, &node, &members.borrow_and_update()),
                Err(_) => return,
            },
            Ok(()) = is_on.changed() => {}
            () = sleep_until(ask_at.unwrap_or_else(Instant::now)), if ask_at.is_some() => {}
        }
        let now = Instant::now();
        let is_on = *is_on.borrow_and_update();
        for (name, host) in &mut hosts {
            if !is_on {
                host.pinged_since = now;
            }
            if let Some(answer) = host.ask(now, &ask) {
                let name = name.clone();
                if is_on {
                    answers.push(answer.map(|answer| (name, answer)));
                }
            }
        }
        let dead = hosts.iter().filter(|(_, host)| is_on && host.is_dead(now));
        report(dead.map(|(name, _)| name.clone()).collect());
        let ignoring = hosts.iter().filter(|(_, host)| host.ignores_pings(now));
        without_ping.send_replace(ignoring.map(|(name, _)| name.clone()).collect());
    }
}

fn update(hosts: &mut BTreeMap<Name, Host>, own: &Arc<str>, members: &Hosts) {
    let now = Instant::now();
    let all: Ring = members.keys().chain([own]).cloned().collect();
    let monitored: BTreeSet<&Name> = all.monitored_by(own).collect();
    hosts.retain(|name, _| monitored.contains(name));
    for name in monitored {
        let Some((address, state)) = members.get(name) else {
            continue;
        };
        let new = || Host::new(*address, now);
        let host = hosts.entry(name.clone()).or_insert_with(new);
        if host.address != *address {
            *host = new();
        }
        host.set_failed(now, *state == State::Dead);
    }
}

#[cfg(test)]
mod tests;
