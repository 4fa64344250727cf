//! The devices that share the subnet with the nodes, what they reply to the speakers' probes, and whether a node takes their IPs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use ferrolb_core::speaker::conflicts::prober::Replies;

use super::state::mac_of;
use super::{Lan, Occupant, ROUTER, Site, State, address, now};
use crate::model::invariants::{Exception, PROBE_UNANSWERED, UNSHARED_CONFLICT};

/// Cisco's ARP inspection disables a port at more than 15 packets per second, and probes are not the only ARP packets of a node.
const MAX_PROBES_PER_SECOND: usize = 8;

/// MAC addresses are derived from IPs. A device that uses the IP of a node has the MAC address of this IP, and not that of the node.
const OTHER_DEVICE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 255, 1));

/// A device has replied for an IP before any node announced that IP, and still has it.
#[derive(Default)]
struct Conflict {
    /// The speakers that have got a reply, by node and life.
    replied_to: BTreeSet<(usize, u32)>,
    /// The speakers whose last probe has not reached the device, because their node was cut off.
    unanswered: BTreeSet<(usize, u32)>,
    /// Whether any probe has gone unanswered. The clients' ARP entries outlast the next reply.
    has_missed_probe: bool,
}

/// The ARP requests that speakers have sent as probes.
#[derive(Default)]
pub(super) struct SentProbes {
    ips: BTreeSet<IpAddr>,
    conflicts: BTreeMap<IpAddr, Conflict>,
    /// The times of the requests within the last second, by node.
    recent: BTreeMap<usize, VecDeque<Instant>>,
    /// The most requests that any node has sent within a second.
    peak: usize,
}

impl SentProbes {
    /// The limit is for one process. A kubelet needs about a second to start the next one, which the simulation can do at once.
    pub(super) fn begin_process(&mut self, node: usize) {
        self.recent.remove(&node);
    }
}

impl State {
    /// Sends one request for each IP from a node, and returns the replies.
    pub(super) fn probe(&mut self, node: usize, ips: &[IpAddr]) -> BTreeMap<IpAddr, Replies> {
        let is_node = |ip| {
            (0..self.hosts.len())
                .any(|other| self.conditions.address(other) == ip && self.reaches(node, other))
        };
        let is_near = |ip: &IpAddr| match ip {
            IpAddr::V4(near) => is_node(*ip) || self.site.network.contains(near),
            IpAddr::V6(_) => false,
        };
        let replies = |ip: IpAddr| {
            let occupant = self.others.get(&ip).copied();
            let other = occupant.map(|occupant| match occupant {
                Occupant::Device if (0..self.hosts.len()).any(|node| address(node) == ip) => {
                    OTHER_DEVICE
                }
                Occupant::Device => ip,
                Occupant::AliasOf(device) => device,
                Occupant::Node(node) | Occupant::Vip(node) => address(node),
            });
            let macs = other
                .into_iter()
                .chain(is_node(ip).then_some(ip))
                .chain(self.owners(ip).into_iter().map(address))
                .chain((self.site.has_proxy_arp && ip != address(node)).then_some(ROUTER));
            Replies {
                macs: macs.map(mac_of).collect(),
                vip: other
                    .filter(|_| matches!(occupant, Some(Occupant::Vip(_))))
                    .map(mac_of),
            }
        };
        let is_connected = !self.hosts[node].faults.is_cut && self.has_link_to_clients(node);
        let replies: BTreeMap<IpAddr, Replies> = ips
            .iter()
            .filter(|ip| is_connected && is_near(ip))
            .map(|ip| (*ip, replies(*ip)))
            .collect();

        let is_of_device = |ip: &&IpAddr| {
            self.others.get(ip) == Some(&Occupant::Device) && !self.clients.has_used(**ip)
        };
        let answered: Vec<IpAddr> = replies.keys().filter(is_of_device).copied().collect();
        let (sent, speaker) = (&mut self.probes, (node, self.hosts[node].life));
        for ip in answered {
            let conflict = sent.conflicts.entry(ip).or_default();
            conflict.replied_to.insert(speaker);
            conflict.unanswered.remove(&speaker);
        }
        for (ip, conflict) in &mut sent.conflicts {
            if !is_connected && ips.contains(ip) && !self.conditions.is_distant(node) {
                conflict.unanswered.insert(speaker);
                conflict.has_missed_probe = true;
            }
        }
        sent.ips.extend(ips);
        let recent = sent.recent.entry(node).or_default();
        recent.retain(|time| now() - *time < Duration::from_secs(1));
        recent.extend(replies.keys().map(|_| now()));
        sent.peak = sent.peak.max(recent.len());
        replies
    }

    /// Checks a new announcement.
    pub(super) fn check_conflict(&mut self, node: usize, ip: IpAddr) {
        let conflict = self.probes.conflicts.get(&ip);
        let Some(conflict) = conflict.filter(|_| self.conditions.judges_singly()) else {
            return;
        };
        let exception = self.why_taken(node, conflict);
        match exception.filter(|exception| self.conditions.allows(*exception)) {
            Some(exception) => self.tally.excuse_ip(exception),
            None => self.violate(format!(
                "{node} has taken {ip} from a device that had replied"
            )),
        }
    }

    /// Clients know a node for the IP of a device only because of an exception. When that IP returns to a speaker that knows of the
    /// device, no node announces it any longer.
    pub(super) fn why_left_to_device(&self, ip: IpAddr) -> Option<Exception> {
        let conflict = self.probes.conflicts.get(&ip)?;
        let cause = if self.is_manifest_of_metallb {
            Some(UNSHARED_CONFLICT)
        } else {
            conflict.has_missed_probe.then_some(PROBE_UNANSWERED)
        };
        cause.filter(|_| self.owners(ip).is_empty())
    }

    fn why_taken(&self, node: usize, conflict: &Conflict) -> Option<Exception> {
        let speaker = (node, self.hosts[node].life);
        if conflict.unanswered.contains(&speaker) {
            Some(PROBE_UNANSWERED)
        } else {
            let is_unaware = self.is_manifest_of_metallb && !conflict.replied_to.contains(&speaker);
            is_unaware.then_some(UNSHARED_CONFLICT)
        }
    }
}

impl Lan {
    /// All devices leave, and the router no longer replies for other IPs. The gateway stays, because it is no fault.
    pub(crate) fn remove_devices(&self) {
        let gateway = self.site().gateway;
        for ip in self.occupied() {
            if gateway != Some(ip) {
                self.set_host(ip, false);
            }
        }
        self.set_site(Site {
            has_proxy_arp: false,
            ..self.site()
        });
    }

    /// Starts a host that is no node, or stops it.
    pub(crate) fn set_host(&self, ip: IpAddr, is_on: bool) {
        if is_on {
            self.occupy(ip, Occupant::Device);
        } else {
            let mut state = self.lock();
            state.others.remove(&ip);
            state.probes.conflicts.remove(&ip);
            state.clients.ip_changed(ip);
        }
    }

    pub(crate) fn occupy(&self, ip: IpAddr, occupant: Occupant) {
        self.lock().others.insert(ip, occupant);
    }

    /// The gateway's IP, and those for which something other than a speaker replies.
    pub(crate) fn occupied(&self) -> BTreeSet<IpAddr> {
        let state = self.lock();
        state
            .others
            .keys()
            .copied()
            .chain(state.site.gateway)
            .collect()
    }

    /// The IPs that speakers have probed since the last call.
    pub(crate) fn take_probed(&self) -> BTreeSet<IpAddr> {
        std::mem::take(&mut self.lock().probes.ips)
    }

    pub(crate) fn check_probe_rate(&self) -> Result<(), String> {
        match self.lock().probes.peak {
            ..=MAX_PROBES_PER_SECOND => Ok(()),
            peak => Err(format!("a node has sent {peak} probes within a second")),
        }
    }
}
