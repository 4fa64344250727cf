//! Finds dead nodes: memberlist says that the speaker has failed, and the node's kernel does not reply to probes either.
//!
//! A timeout counts only if the node has replied shortly before. Otherwise a firewall may be dropping the probes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::dead_nodes::Ring;
use ferrolb_protocols::memberlist::{Name, State};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use crate::net::liveness::{LivenessFn, Probe, kernel_replies};
use crate::net::memberlist::Hosts;

/// The range of the interval between two pings to a live node, in seconds.
const INTERVAL: std::ops::Range<f64> = 10.0..20.0;

/// How recently a node must have replied for a timeout to count.
const MEMORY: Duration = Duration::from_secs(60);

/// How long to wait for a reply. Nodes that need longer are never declared dead.
const TIMEOUT: Duration = Duration::from_millis(50);

/// How often the probes of a failed node are repeated, to notice when the node is back.
const REPEAT: Duration = Duration::from_millis(500);

/// How long a dead node is reported. By then, Kubernetes has noticed the failure itself.
const LONGEST_REPORT: Duration = Duration::from_secs(60);

/// Another node that this one monitors.
#[derive(Debug)]
struct Host {
    address: IpAddr,
    /// When memberlist reported the node's speaker as failed.
    failed_at: Option<Instant>,
    replied_at: Option<Instant>,
    /// Since when the node has been a live member that is pinged.
    pinged_since: Instant,
    has_timed_out: bool,
    probe_at: Instant,
}

impl Host {
    fn new(address: IpAddr, now: Instant) -> Self {
        Self {
            address,
            failed_at: None,
            replied_at: None,
            pinged_since: now,
            has_timed_out: false,
            probe_at: now + Duration::from_secs_f64(crate::process::system::random(0.0..1.0)),
        }
    }

    fn set_failed(&mut self, now: Instant, has_failed: bool) {
        if !has_failed {
            if self.failed_at.take().is_some() {
                self.pinged_since = now;
            }
            self.has_timed_out = false;
        } else if self.failed_at.is_none() {
            self.failed_at = Some(now);
            self.probe_at = now;
        }
    }

    fn has_just_failed(&self, now: Instant) -> bool {
        self.failed_at.is_some_and(|at| now < at + LONGEST_REPORT)
    }

    /// Whether a failure of the node would go unreported, because the node has not replied to pings for too long.
    fn ignores_pings(&self, now: Instant) -> bool {
        let since = self
            .replied_at
            .map_or(self.pinged_since, |at| at.max(self.pinged_since));
        self.failed_at.is_none() && now > since + MEMORY
    }

    fn is_dead(&self, now: Instant) -> bool {
        self.has_timed_out && self.has_just_failed(now)
    }

    /// Starts the probes that are due. The future tells whether they were the full set, and whether the node replied.
    fn probe(
        &mut self,
        now: Instant,
        probe: &LivenessFn,
    ) -> Option<BoxFuture<'static, (bool, bool)>> {
        if now < self.probe_at {
            return None;
        }
        let (address, probe) = (self.address, probe.clone());
        if !self.has_just_failed(now) {
            self.probe_at = now + Duration::from_secs_f64(crate::process::system::random(INTERVAL));
            let reply = timeout(TIMEOUT, probe(address, Probe::Ping));
            return Some(reply.map(|reply| (false, reply.is_ok())).boxed());
        }
        self.probe_at = now + REPEAT;
        let has_replied = kernel_replies(probe, address);
        Some(has_replied.map(|has_replied| (true, has_replied)).boxed())
    }

    fn record_reply(&mut self, now: Instant, (was_full_set, has_replied): (bool, bool)) {
        if has_replied {
            self.replied_at = Some(now);
            self.has_timed_out = false;
        } else if was_full_set && self.replied_at.is_some_and(|at| now < at + MEMORY) {
            self.has_timed_out = true;
        }
    }
}

/// Reports the set of dead nodes whenever it may have changed, and the live nodes that do not reply to ping. Returns when memberlist stops.
pub(super) async fn monitor(
    node: Arc<str>,
    mut members: watch::Receiver<Hosts>,
    mut is_on: watch::Receiver<bool>,
    probe: LivenessFn,
    report: impl Fn(BTreeSet<Arc<str>>),
    without_ping: watch::Sender<BTreeSet<Name>>,
) {
    let mut hosts: BTreeMap<Name, Host> = BTreeMap::new();
    let mut replies = FuturesUnordered::new();
    members.mark_changed();
    loop {
        let probe_at = hosts.values().map(|host| host.probe_at).min();
        tokio::select! {
            biased;
            Some((name, reply)) = replies.next() => {
                let host: Option<&mut Host> = hosts.get_mut(&name);
                if let Some(host) = host {
                    host.record_reply(Instant::now(), reply);
                }
            }
            changed = members.changed() => match changed {
                Ok(()) => update(&mut hosts, &node, &members.borrow_and_update()),
                Err(_) => return,
            },
            Ok(()) = is_on.changed() => {}
            () = sleep_until(probe_at.unwrap_or_else(Instant::now)), if probe_at.is_some() => {}
        }
        let now = Instant::now();
        let is_on = *is_on.borrow_and_update();
        for (name, host) in &mut hosts {
            if !is_on {
                host.pinged_since = now;
            }
            if let Some(reply) = host.probe(now, &probe) {
                let name = name.clone();
                if is_on {
                    replies.push(reply.map(|reply| (name, reply)));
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
