//! The probe before the first announcement of an IP that the controller has assigned without one, as it does with MetalLB's RBAC.
//!
//! If an external device or `ferrolb vip` replies, this speaker does not announce the IP, and probes again until the owner is gone. Only
//! IPs that are assigned while the speaker runs count as new. Takeovers and restarts never wait, and a device that appears later changes
//! nothing, because any device on the network can forge its replies.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_protocols::layer2::interfaces::LocalNetwork;

use super::{Effect, Phase, ProbeResult, Speaker};
use crate::config::Protocol;
use crate::ip_conflicts::Reply;
use crate::reason::{self, Reason, Taken};

/// Unanswered probes, one per [`Event::ProbeAgain`](super::Event::ProbeAgain), after which a conflicting IP counts as free. A router that
/// reboots is away for minutes.
pub(super) const MAX_UNANSWERED: u8 = 30;

/// The same limit for an IP that a Service requests explicitly: the user has probably just shut down the previous owner.
const MAX_UNANSWERED_IF_REQUESTED: u8 = 2;

/// For how many of the ten-second probe intervals an IP needs no probe, after the controller's probe or after a Service has released it.
const CLEARANCE: u8 = 7;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// No node has announced the IP yet.
    New,
    Probing,
    Conflict {
        owner: Reply,
        unanswered: u8,
    },
}

#[derive(Debug, Default)]
pub(super) struct NewIps {
    states: BTreeMap<IpAddr, State>,
    /// The IPs that need no probe, with the remaining intervals.
    cleared: BTreeMap<IpAddr, u8>,
}

impl NewIps {
    /// Whether a Service must wait for a probe. Until then, it stays announced with the IPs that it had before.
    pub(super) fn are_pending(&self, addresses: &[IpAddr], announced: &[IpAddr]) -> bool {
        addresses
            .iter()
            .filter(|ip| !announced.contains(ip))
            .any(|ip| matches!(self.states.get(ip), Some(State::New | State::Probing)))
    }

    /// The other device that has replied for an IP.
    pub(super) fn owner(&self, ip: IpAddr) -> Option<Reply> {
        match self.states.get(&ip)? {
            State::Conflict { owner, .. } => Some(*owner),
            State::New | State::Probing => None,
        }
    }

    /// Lets an IP be announced without a probe, if a Service gets it soon.
    pub(super) fn clear(&mut self, ip: IpAddr) {
        self.cleared.insert(ip, CLEARANCE);
    }
}

impl Speaker {
    pub(super) fn detects_conflicts(&self) -> bool {
        self.config()
            .is_none_or(|config| config.settings.detects_conflicts)
    }

    /// Follows a change of the IPs in a Service's status. The ownership already counts the new ones.
    pub(super) fn track_new_ips(&mut self, before: &[IpAddr], now: &[IpAddr]) {
        if self.phase != Phase::Running {
            return;
        }
        for ip in before.iter().copied() {
            if self.election.ownership.services_with(ip) == 0
                && self.new_ips.states.remove(&ip).is_none()
            {
                self.new_ips.clear(ip);
            }
        }
        for ip in now.iter().filter(|ip| !before.contains(ip)) {
            let is_shared = self.election.ownership.services_with(*ip) > 1;
            let is_cleared = self.new_ips.cleared.remove(ip).is_some();
            if !is_shared && !is_cleared && !self.election.is_node_ip(*ip) {
                self.new_ips.states.insert(*ip, State::New);
            }
        }
    }

    /// Probes the requested IPs that have an entry in the ConfigMap. `aa74c831` may have held back their announcement.
    pub(super) fn probe_withheld_ips(&mut self) {
        let withheld: Vec<IpAddr> = self
            .load_balancers()
            .filter(|(_, service)| service.requests_ip)
            .flat_map(|(_, service)| service.addresses.iter().copied())
            .filter(|ip| self.detects_conflicts() && self.prober.is_taken(*ip))
            .collect();
        for ip in withheld {
            self.new_ips.states.insert(ip, State::Probing);
            self.commands.push_back(Effect::Probe(ip));
        }
    }

    /// Starts the probes for a Service's new IPs if this speaker is about to announce them. `is_ready`: some speaker is about to announce
    /// them.
    pub(super) fn probe_new_ips(&mut self, addresses: &[IpAddr], is_planned: bool, is_ready: bool) {
        for ip in addresses {
            if self.new_ips.states.get(ip) != Some(&State::New) {
                continue;
            }
            if is_planned {
                self.new_ips.states.insert(*ip, State::Probing);
                self.commands.push_back(Effect::Probe(*ip));
            } else if is_ready {
                self.new_ips.states.remove(ip);
            }
        }
    }

    /// The IPs of a Service that this speaker may announce by a protocol. Those in `announced` are never withdrawn.
    pub(super) fn without_conflicts(
        &self,
        addresses: &Arc<[IpAddr]>,
        announced: &[IpAddr],
        protocol: Protocol,
    ) -> Arc<[IpAddr]> {
        let has_conflict = |ip: IpAddr| match (self.new_ips.owner(ip), protocol) {
            _ if announced.contains(&ip) || !self.detects_conflicts() => false,
            (Some(Reply::Vip(_)), _) => true,
            // A route does not take an IP away from a device on the same link.
            (_, Protocol::Bgp) => false,
            (owner, Protocol::Layer2) => owner.is_some() || self.node_behind_gateway(ip).is_some(),
        };
        if !addresses.iter().any(|ip| has_conflict(*ip)) {
            return addresses.clone();
        }
        let all = addresses.iter().copied();
        all.filter(|ip| !has_conflict(*ip)).collect()
    }

    pub(super) fn set_local_network(&mut self, local: LocalNetwork) {
        let before = std::mem::replace(&mut self.local, local);
        let former_gateways = before.gateways.difference(&self.local.gateways);
        for key in self.services_with(&former_gateways.copied().collect::<Vec<_>>()) {
            self.process(&key);
        }
    }

    /// Probes the IPs with a conflict again, and lets clearances expire.
    pub(super) fn probe_conflicts_again(&mut self) {
        self.new_ips.cleared.retain(|_, intervals| {
            *intervals -= 1;
            *intervals > 0
        });
        let conflicts = self
            .new_ips
            .states
            .iter()
            .filter(|(_, state)| matches!(state, State::Conflict { .. }));
        self.commands
            .extend(conflicts.map(|(ip, _)| Effect::Probe(*ip)));
    }

    pub(super) fn new_ips_probed(&mut self, results: &[(IpAddr, ProbeResult)]) {
        let mut decided = Vec::new();
        for (ip, result) in results {
            let Some(before) = self.new_ips.states.get(ip).copied() else {
                continue;
            };
            let next = self.state_after(*ip, before, *result);
            match next {
                Some(state) => self.new_ips.states.insert(*ip, state),
                None => self.new_ips.states.remove(ip),
            };
            let was_conflict = matches!(before, State::Conflict { .. });
            if let Some(State::Conflict { owner, .. }) = next
                && !was_conflict
            {
                tracing::warn!(
                    event = "addressTaken",
                    %ip,
                    mac = owner.exclusive_owner().map(tracing::field::display),
                    "another host has replied for the new IP of a Service, not announcing the IP"
                );
            }
            if next.is_none() || !was_conflict {
                decided.push(*ip);
            }
        }
        for key in self.services_with(&decided) {
            self.process(&key);
        }
    }

    /// `None`: the IP is free.
    fn state_after(&self, ip: IpAddr, before: State, result: ProbeResult) -> Option<State> {
        match (before, result) {
            (_, ProbeResult::Reply(owner @ (Reply::Device(_) | Reply::Vip(_)))) => {
                Some(State::Conflict {
                    owner,
                    unanswered: 0,
                })
            }
            (State::New | State::Probing, _) => None,
            (State::Conflict { .. }, ProbeResult::NotProbed) => Some(before),
            (State::Conflict { owner, unanswered }, _) => {
                let is_requested = self
                    .load_balancers()
                    .any(|(_, service)| service.requests_ip && service.addresses.contains(&ip));
                let limit = if is_requested {
                    MAX_UNANSWERED_IF_REQUESTED
                } else {
                    MAX_UNANSWERED
                };
                let unanswered = unanswered + 1;
                (unanswered < limit).then_some(State::Conflict { owner, unanswered })
            }
        }
    }

    /// The conflict that keeps this speaker from announcing one of these IPs. `is_elected`: it has won the layer 2 election.
    pub(super) fn why_withheld(&self, addresses: &[IpAddr], is_elected: bool) -> Option<Reason> {
        if !self.detects_conflicts() {
            return None;
        }
        addresses.iter().copied().find_map(|address| {
            if let Some(owner) = self.new_ips.owner(address) {
                return Some(Reason::new(reason::AddressTaken {
                    address,
                    owner,
                    result: Taken::NotAnnounced,
                }));
            }
            let node = self.node_behind_gateway(address)?.clone();
            is_elected.then(|| Reason::new(reason::DefaultGateway { address, node }))
        })
    }
}
