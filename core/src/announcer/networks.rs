//! Tracks the subnets in which clients can reach this node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ferrolb_protocols::memberlist::{EVERYWHERE, Networks, Reach};
use ipnet::IpNet;

use super::Announcer;
use crate::nodes::SharedView;

/// A subnet that comes back counts only after this delay, so that a flapping link does not move addresses many times a second.
const DEBOUNCE: Duration = Duration::from_secs(1);

/// By then, switches with spanning tree forward packets (IEEE 802.1D: after two forward delays of 15 s).
const SETTLED: Duration = Duration::from_secs(35);

/// How long a lost subnet still counts while a move would reset connections. MetalLB's speakers declare a node dead after 5 to 8 s.
const CARRIER_HOLD_DOWN: Duration = Duration::from_secs(7);

/// When a subnet that came back starts to count, and when it counts in full. `None`: the subnet has been reachable since startup.
type Return = Option<(Instant, Instant)>;

/// The subnets in which clients reach this node.
#[derive(Debug)]
pub(super) struct OwnNetworks {
    counting: BTreeMap<IpNet, Return>,
    /// The subnets whose link is down, and until when they count nevertheless.
    lost: BTreeMap<IpNet, Instant>,
}

impl Default for OwnNetworks {
    /// Until the interfaces are known, the subnets cover all addresses.
    fn default() -> Self {
        Self {
            counting: EVERYWHERE.map(|network| (network, None)).into(),
            lost: BTreeMap::new(),
        }
    }
}

impl OwnNetworks {
    fn set(
        &mut self,
        now: Instant,
        networks: &BTreeSet<IpNet>,
        holds_down: bool,
        nodes: &SharedView,
    ) {
        self.expire(now);
        self.lost.retain(|network, _| !networks.contains(network));
        if holds_down {
            let real = self
                .counting
                .keys()
                .filter(|network| network.prefix_len() > 0);
            for lost in real.filter(|network| !networks.contains(network)) {
                self.lost.entry(*lost).or_insert(now + CARRIER_HOLD_DOWN);
            }
        }
        let known = |network: &IpNet| {
            self.counting
                .iter()
                .filter(|(subnet, _)| subnet.contains(network))
                .map(|(_, returned)| *returned)
                .min()
        };
        let returned = |network: &IpNet| {
            // After a failure of the whole network, all nodes count as soon as they are back.
            let settling = if nodes.has_other_in(network) {
                SETTLED
            } else {
                DEBOUNCE
            };
            Some((now + DEBOUNCE, now + settling))
        };
        self.counting = networks
            .iter()
            .chain(self.lost.keys())
            .map(|subnet| (*subnet, known(subnet).unwrap_or_else(|| returned(subnet))))
            .collect();
    }

    pub(super) fn expire(&mut self, now: Instant) {
        for (network, _) in self.lost.extract_if(.., |_, until| *until <= now) {
            self.counting.remove(&network);
        }
    }

    pub(super) fn subnets(&self) -> impl Iterator<Item = &IpNet> + Clone {
        self.counting.keys()
    }
}

impl Announcer {
    pub(super) fn set_networks(&mut self, now: Instant, networks: &BTreeSet<IpNet>) {
        let holds_down = self.is_slow_by_default();
        self.own_networks
            .set(now, networks, holds_down, self.nodes.shared());
    }

    /// The subnets of this node to gossip to the other speakers, if the election prefers nodes that clients can reach.
    pub fn networks(&self, now: Instant) -> Option<Networks> {
        let config = self.config()?;
        if !config.settings.layer2.prefers_reachable {
            return None;
        }
        let reach = |returned: &Return| match returned {
            Some((counts, _)) if now < *counts => Reach::No,
            Some((_, settled)) if now < *settled => Reach::Recently,
            _ => Reach::Yes,
        };
        let networks = self.own_networks.counting.iter();
        let networks = networks.filter(|(network, _)| self.announces_in(network));
        let networks = networks.map(|(network, returned)| (*network, reach(returned)));
        Some(Networks(networks.collect()))
    }

    /// Whether this node's condition `NetworkUnavailable` is set, and is not held down.
    pub(super) fn has_no_network(&self) -> bool {
        self.own_node
            .as_ref()
            .is_some_and(|node| self.nodes.shared().is_in_effect(&node.name, node.network))
    }

    /// Whether layer 2 announces addresses of a subnet.
    pub(super) fn announces_in(&self, network: &IpNet) -> bool {
        self.config().is_some_and(|config| {
            let pools = config.pools.iter();
            let mut announced =
                pools.filter(|pool| config.l2_advertisements_of(pool).next().is_some());
            announced.any(|pool| {
                let mut cidrs = pool.addresses.iter();
                cidrs.any(|cidr| cidr.contains(network) || network.contains(cidr))
            })
        })
    }

    /// The subnets of this node as all speakers know them. `None`: the election ignores subnets.
    pub fn known_networks(&self) -> Option<&Networks> {
        self.nodes.shared().networks_of(&self.params.node_name)
    }
}
