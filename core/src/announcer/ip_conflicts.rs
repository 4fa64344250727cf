//! The probe before the first announcement of an IP that the controller has assigned without one, as it does with MetalLB's RBAC.
//!
//! If an external device or `ferrolb vip` replies, this speaker does not announce the IP until the [`crate::prober`] finds the owner gone.
//! Only IPs that are assigned while the speaker runs count as new. Takeovers and restarts never wait, and a device that appears later
//! changes nothing, because any device on the network can forge its replies.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::layer2::interfaces::LocalNetwork;

use super::{Announcer, Effect, Phase};
use crate::config::Protocol;
use crate::ip_conflicts::{Clearances, ProbeResult, Reply};
use crate::prober::Surroundings;
use crate::reason::{self, Reason, Taken};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// No node has announced the IP yet.
    New,
    Probing,
    Conflict(Reply),
}

#[derive(Debug, Default)]
pub(super) struct NewIps {
    states: BTreeMap<IpAddr, State>,
    /// The IPs that were probed for the controller, or that a Service has released.
    cleared: Clearances<()>,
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
            State::Conflict(owner) => Some(*owner),
            State::New | State::Probing => None,
        }
    }

    /// Lets an IP be announced without a probe, if a Service gets it soon.
    pub(super) fn clear(&mut self, ip: IpAddr) {
        self.cleared.insert(ip, ());
    }
}

impl Surroundings for Announcer {
    fn local_network(&self) -> &LocalNetwork {
        &self.local
    }

    fn is_assigned(&self, ip: IpAddr) -> bool {
        Self::is_assigned(self, ip)
    }

    fn is_awaited(&self, ip: IpAddr) -> bool {
        self.new_ips.owner(ip).is_some() || self.probe_requests.is_watched(ip)
    }

    fn is_in_pool(&self, ip: IpAddr) -> bool {
        self.has_pool_in(&ip.into())
    }

    fn is_bgp_peer(&self, ip: IpAddr) -> bool {
        let mut peers = self.config().into_iter().flat_map(|config| &config.peers);
        peers.any(|peer| peer.peer_address == ip)
    }

    fn is_node_mac(&self, mac: MacAddr) -> bool {
        self.nodes.node_of(mac).is_some() || self.own_macs().contains(&mac)
    }

    fn knows_macs_of(&self, node: &str) -> bool {
        *self.params.node_name == *node || self.nodes.knows_macs_of(node)
    }
}

impl Announcer {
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
            let is_cleared = self.new_ips.cleared.remove(*ip).is_some();
            if !is_shared && !is_cleared && !self.election().is_node_ip(*ip) {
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
            .filter(|ip| self.detects_conflicts() && self.probe_requests.is_taken(*ip))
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
            match self.new_ips.states.get(ip) {
                Some(State::New) if is_planned => {
                    self.new_ips.states.insert(*ip, State::Probing);
                    self.commands.push_back(Effect::Probe(*ip));
                }
                Some(State::New) if is_ready => drop(self.new_ips.states.remove(ip)),
                _ => {}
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

    pub(super) fn expire_probe_state(&mut self, now: Instant) {
        self.new_ips.cleared.pass_time(now);
        self.probe_requests.pass_time(now);
    }

    pub(super) fn new_ips_probed(&mut self, results: &[(IpAddr, ProbeResult)]) {
        let mut decided = Vec::new();
        for (ip, result) in results {
            let Some(before) = self.new_ips.states.remove(ip) else {
                continue;
            };
            let after = result.exclusive_owner().map(State::Conflict);
            self.new_ips.states.extend(after.map(|state| (*ip, state)));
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
        for key in self.services_with(&decided) {
            self.process(&key);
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
