//! The other nodes' holdings, and whether packets can still be passed to those nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_protocols::memberlist::{HandoverReport, Held, Name};
use ipnet::IpNet;

use super::holdings::HAS_RULE;
use super::{RULE_RENEWAL, RULE_TIMEOUT};

/// How long packets are passed to an address that is not known to work. MetalLB's speakers declare a node dead after 5 to 8 s.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(7);

/// How long a speaker without handover still counts after it has left, so that its restart does not turn fast detection on.
const RESTART_TIME: Duration = Duration::from_secs(60);

/// The state of a node's rules after its speaker has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Rules {
    #[default]
    Valid,
    /// The node has both its old place in the ring and the last one, so that the other nodes need not change at the same instant.
    Expiring,
    Expired,
}

impl Rules {
    fn after(absence: Duration) -> Self {
        const STEP: Duration = Duration::from_secs(5);

        match (RULE_TIMEOUT - RULE_RENEWAL).saturating_sub(absence) {
            left if left > 4 * STEP => Self::Valid,
            left if left > 3 * STEP => Self::Expiring,
            // A killed speaker has stopped renewing its rules up to three steps before memberlist reports it.
            _ => Self::Expired,
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Address {
    /// Whether the node's last report had the address. It has none of an interface without a carrier.
    is_reported: bool,
    confirmed_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Peer {
    has_handover: bool,
    holdings: Arc<Held>,
    addresses: BTreeMap<IpNet, Address>,
    /// When the speaker left memberlist, or was declared dead.
    left_at: Option<Instant>,
    rules: Rules,
}

impl Peer {
    pub(super) fn left_at(&self) -> Option<Instant> {
        self.left_at
    }

    pub(super) fn holds(&self, ip: IpAddr) -> bool {
        self.holdings.contains_key(&ip)
    }

    pub(super) fn has_flag(&self, ip: IpAddr, flag: u32) -> bool {
        self.holdings
            .get(&ip)
            .is_some_and(|flags| flags & flag != 0)
    }

    pub(super) fn passes_on(&self, ip: IpAddr) -> bool {
        self.has_flag(ip, HAS_RULE) && self.rules != Rules::Expired
    }

    pub(super) fn may_be_dead_end(&self, ip: IpAddr) -> bool {
        !self.has_flag(ip, HAS_RULE) || self.rules != Rules::Valid
    }

    /// Whether the node has a live speaker, and a working link in the subnet of the IP.
    pub(super) fn is_present_for(&self, ip: IpAddr) -> bool {
        let mut addresses = self.addresses.iter();
        self.left_at.is_none()
            && addresses.any(|(net, address)| address.is_reported && net.contains(&ip))
    }

    /// The node's address in a subnet, preferably one that works.
    pub(super) fn address_in(&self, subnet: &IpNet) -> Option<IpAddr> {
        self.addresses
            .iter()
            .filter(|(net, _)| subnet.contains(&net.addr()))
            .max_by_key(|(_, address)| address.is_reported)
            .map(|(net, _)| net.addr())
    }

    fn confirm_reported(&mut self, now: Instant) {
        let addresses = self.addresses.values_mut();
        for address in addresses.filter(|address| address.is_reported) {
            address.confirmed_at = now;
        }
    }

    fn update(&mut self, now: Instant, report: Option<&HandoverReport>) {
        let Some(report) = report else {
            *self = Self::default();
            return;
        };
        (self.has_handover, self.left_at, self.rules) = (true, None, Rules::Valid);
        // The holdings of a restarted speaker arrive a moment after the speaker itself.
        if let Some(holdings) = &report.holdings {
            self.holdings = holdings.clone();
        }
        for address in self.addresses.values_mut() {
            address.is_reported = false;
        }
        let reported = Address {
            is_reported: true,
            confirmed_at: now,
        };
        self.addresses
            .extend(report.addresses.iter().map(|net| (*net, reported)));
    }
}

#[derive(Debug, Default)]
pub(super) struct Peers {
    by_name: BTreeMap<Name, Peer>,
    /// When this node lost the last other member. If this node is the one that is partitioned, the others have taken over its IPs, and
    /// could not tell it.
    alone_since: Option<Instant>,
}

impl Peers {
    /// Takes the reports of the other live speakers.
    pub(super) fn update(&mut self, now: Instant, live: BTreeMap<&Name, Option<&HandoverReport>>) {
        for (name, peer) in &mut self.by_name {
            if peer.left_at.is_some() {
                continue;
            }
            peer.confirm_reported(now);
            if !live.contains_key(name) {
                peer.left_at = Some(now);
                self.alone_since = Some(now);
            }
        }
        if !live.is_empty() {
            self.alone_since = None;
        }
        for (name, report) in live {
            self.by_name
                .entry(name.clone())
                .or_default()
                .update(now, report);
        }
    }

    pub(super) fn get(&self, name: &Name) -> Option<&Peer> {
        self.by_name.get(name)
    }

    /// The nodes that may have connections to an IP and have an address in its subnet, in the order of their names.
    pub(super) fn holders(&self, ip: IpAddr) -> impl Iterator<Item = (&Name, &Peer)> {
        self.by_name.iter().filter(move |(_, peer)| {
            (peer.holds(ip) || self.alone_since.is_some())
                && peer.addresses.keys().any(|net| net.contains(&ip))
        })
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &IpNet> {
        self.by_name.values().flat_map(|peer| peer.addresses.keys())
    }

    pub(super) fn first_inactive(&self) -> Option<&Name> {
        let mut peers = self.by_name.iter();
        peers.find_map(|(name, peer)| (!peer.has_handover).then_some(name))
    }

    pub(super) fn addresses_to_probe(&self) -> impl Iterator<Item = IpAddr> {
        self.by_name
            .values()
            .filter(|peer| peer.left_at.is_some() && !peer.holdings.is_empty())
            .flat_map(|peer| &peer.addresses)
            .filter(|(_, address)| address.is_reported)
            .map(|(net, _)| net.addr())
    }

    pub(super) fn confirm(&mut self, now: Instant, ip: IpAddr) {
        let addresses = self
            .by_name
            .values_mut()
            .flat_map(|peer| &mut peer.addresses);
        for (_, address) in addresses.filter(|(net, _)| net.addr() == ip) {
            address.confirmed_at = now;
        }
    }

    /// Lets the addresses of a node without a speaker expire.
    pub(super) fn stop_probing(&mut self, name: &Name) {
        if let Some(peer) = self
            .by_name
            .get_mut(name)
            .filter(|peer| peer.left_at.is_some())
        {
            for address in peer.addresses.values_mut() {
                address.is_reported = false;
            }
        }
    }

    /// Forgets unreachable addresses, and the nodes whose speaker left more than `timeout` ago. Returns whether a ring may have changed.
    pub(super) fn expire(&mut self, now: Instant, timeout: Duration) -> bool {
        let before = self.addresses().count();
        let mut has_changed = false;
        self.by_name.retain(|_, peer| {
            match peer.left_at {
                None => peer.confirm_reported(now),
                Some(at) => {
                    let rules = Rules::after(now.saturating_duration_since(at));
                    has_changed |= std::mem::replace(&mut peer.rules, rules) != rules;
                }
            }
            peer.addresses
                .retain(|_, address| now < address.confirmed_at + UNREACHABLE_TIMEOUT);
            match peer.left_at {
                None => true,
                Some(at) if peer.has_handover => now < at + timeout && !peer.addresses.is_empty(),
                Some(at) => now < at + RESTART_TIME,
            }
        });
        let has_ended = |since: &mut Instant| now >= *since + UNREACHABLE_TIMEOUT;
        has_changed |= self.alone_since.take_if(has_ended).is_some();
        has_changed || self.addresses().count() != before
    }
}
