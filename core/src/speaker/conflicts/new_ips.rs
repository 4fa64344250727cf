//! The probe before the first announcement of an IP that the controller has assigned without one, as it does with MetalLB's RBAC.
//!
//! If an external device or `ferrolb vip` replies, this speaker does not announce the IP until the [`super::prober`] finds the owner gone.
//! The speaker also records the owner in the ConfigMap of IP conflicts, if there is one, for the speaker that gets the IP next.
//!
//! An IP counts as new if it is assigned while the speaker runs, or has such an entry. Other takeovers and restarts never wait, and a
//! device that appears later changes nothing, because any device on the network can forge its replies.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

use crate::ip_conflicts::{Clearances, ProbeResult, Reply};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// No node has announced the IP yet.
    New,
    Probing,
    Conflict(Reply),
}

#[derive(Debug, Default)]
pub(crate) struct NewIps {
    states: BTreeMap<IpAddr, State>,
    /// The IPs that a probe has found free, or that a Service has released.
    cleared: Clearances<()>,
}

impl NewIps {
    /// Whether a Service must wait for a probe. Until then, it stays announced with the IPs that it had before.
    pub(crate) fn are_pending(&self, addresses: &[IpAddr], announced: &[IpAddr]) -> bool {
        addresses
            .iter()
            .filter(|ip| !announced.contains(ip))
            .any(|ip| matches!(self.states.get(ip), Some(State::New | State::Probing)))
    }

    /// The other device that has replied for an IP.
    pub(crate) fn owner(&self, ip: IpAddr) -> Option<Reply> {
        match self.states.get(&ip)? {
            State::Conflict(owner) => Some(*owner),
            State::New | State::Probing => None,
        }
    }

    /// The IPs for which another device has replied.
    pub(crate) fn owners(&self) -> impl Iterator<Item = (IpAddr, Reply)> {
        self.states.iter().filter_map(|(ip, state)| match state {
            State::Conflict(owner) => Some((*ip, *owner)),
            State::New | State::Probing => None,
        })
    }

    /// Has an IP probed before it is announced, unless a probe has just found it free.
    pub(crate) fn distrust(&mut self, ip: IpAddr) {
        if self.cleared.get(ip).is_none() {
            self.states.entry(ip).or_insert(State::New);
        }
    }

    /// Lets an IP be announced without a probe, if a Service gets it soon.
    pub(crate) fn exempt_from_probe(&mut self, ip: IpAddr) {
        self.cleared.insert(ip, ());
    }

    /// A Service has got an IP. `is_in_cluster`: another Service or a node has the IP too, so a reply would prove nothing.
    pub(crate) fn assigned(&mut self, ip: IpAddr, is_in_cluster: bool) {
        let is_cleared = self.cleared.remove(ip).is_some();
        if !is_in_cluster && !is_cleared {
            self.states.insert(ip, State::New);
        }
    }

    /// The last Service has released an IP. If the IP was announced, the next Service needs no probe.
    pub(crate) fn released(&mut self, ip: IpAddr) {
        if self.states.remove(&ip).is_none() {
            self.exempt_from_probe(ip);
        }
    }

    /// Whether an IP has been neither probed nor announced.
    pub(crate) fn is_new(&self, ip: IpAddr) -> bool {
        self.states.get(&ip) == Some(&State::New)
    }

    pub(crate) fn await_probe(&mut self, ip: IpAddr) {
        self.states.insert(ip, State::Probing);
    }

    /// Another speaker probes the IP, so this one will not wait if it takes the IP over.
    pub(crate) fn skip_probe(&mut self, ip: IpAddr) {
        self.states.remove(&ip);
    }

    pub(crate) fn pass_time(&mut self, now: Instant) {
        self.cleared.pass_time(now);
    }

    /// Applies the results of probes, and returns the IPs whose state has changed.
    pub(crate) fn probed(&mut self, results: &[(IpAddr, ProbeResult)]) -> Vec<IpAddr> {
        let mut decided = Vec::new();
        for (ip, result) in results {
            let Some(before) = self.states.remove(ip) else {
                continue;
            };
            let after = result.exclusive_owner().map(State::Conflict);
            match after {
                Some(state) => drop(self.states.insert(*ip, state)),
                None => self.exempt_from_probe(*ip),
            }
            if let Some(owner) = result.exclusive_owner()
                && !matches!(before, State::Conflict(_))
            {
                tracing::warn!(
                    event = "addressTaken",
                    %ip,
                    mac = %owner.mac(),
                    "another host has replied for the new IP of a Service, not announcing the IP"
                );
            }
            if after != Some(before) {
                decided.push(*ip);
            }
        }
        decided
    }
}
