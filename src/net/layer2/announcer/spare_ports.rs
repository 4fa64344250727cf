//! Applies [the rule for spare ports](ferrolb_protocols::layer2::spare_ports) to the responders.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_protocols::interface::Interface;
use ferrolb_protocols::layer2::spare_ports::{OtherInterface, Silence};
use ferrolb_protocols::layer2::{Problem, Protocol, ResponderId};
use ipnet::IpNet;

use super::Announcer;
use crate::net::layer2::State;
use crate::net::layer2::responder::Responder;

impl Announcer {
    /// The IPs for which a responder stays silent. `networks` are the connected subnets of the allowed interfaces.
    ///
    /// An IP that is limited to some interfaces is either not announced on a spare port, or names that port. Only the IPs that all
    /// interfaces announce remain, so the result does not depend on the IP.
    pub(super) fn silence(
        &self,
        id: ResponderId,
        interface: &Interface,
        networks: &BTreeMap<u32, BTreeSet<IpNet>>,
    ) -> Silence {
        if id.protocol != Protocol::Arp || !interface.drops_ipv4 || self.is_used(&interface.name) {
            return Silence::default();
        }
        let none = BTreeSet::new();
        let others = self
            .interfaces
            .iter()
            .filter(|other| other.index != interface.index && other.may_use_arp())
            .filter(|other| self.sends_gratuitous(other) && self.is_allowed(other))
            .map(|other| OtherInterface {
                subnets: self.last_networks.get(&other.index).unwrap_or(&none),
                connected: networks.get(&other.index).unwrap_or(&none),
            });
        Silence::beside(others)
    }

    /// Whether the user wants announcements on an interface even if it is a spare port.
    fn is_used(&self, name: &String) -> bool {
        let used = self.used_spare_ports.as_ref();
        used.is_none_or(|names| names.contains(name))
            || self.allowed.iter().any(|names| names.contains(name))
    }
}

/// Whether a problem is about requests to which a spare port has stopped replying. The monitor's next search can be 30 s away.
pub(super) fn has_ended(problem: &Problem, state: &State) -> bool {
    let Problem::RequestsDropped {
        address, interface, ..
    } = problem
    else {
        return false;
    };
    let mut responders = state.responders.values();
    responders
        .any(|responder| responder.name == *interface && responder.silence.covers_replies(*address))
}

pub(super) fn log_change(before: Option<&Responder>, now: &Responder) {
    let was_spare = before.is_some_and(|before| !before.silence.is_empty());
    match (was_spare, !now.silence.is_empty()) {
        (false, true) => tracing::info!(
            event = "sparePort",
            interface = now.name,
            "rp_filter drops all IPv4 packets on an interface without an address, sending no ARP there for the subnets of other interfaces"
        ),
        (true, false) => tracing::info!(
            event = "sparePortInUse",
            interface = now.name,
            "the interface no longer counts as a spare port, announcing all IPs there"
        ),
        _ => {}
    }
}
