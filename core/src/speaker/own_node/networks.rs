//! Tracks the subnets in which clients can reach this node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ferrolb_protocols::memberlist::{EVERYWHERE, Networks, Reach};
use ipnet::IpNet;

use crate::config::Config;
use crate::speaker::nodes::SharedView;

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
pub(in crate::speaker) struct OwnNetworks {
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
    pub(in crate::speaker) fn set(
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

    pub(in crate::speaker) fn expire(&mut self, now: Instant) {
        for (network, _) in self.lost.extract_if(.., |_, until| *until <= now) {
            self.counting.remove(&network);
        }
    }

    pub(in crate::speaker) fn subnets(&self) -> impl Iterator<Item = &IpNet> + Clone {
        self.counting.keys()
    }

    /// The subnets to gossip to the other speakers, if the election prefers nodes that clients can reach.
    pub(in crate::speaker) fn to_gossip(&self, now: Instant, config: &Config) -> Option<Networks> {
        if !config.settings.layer2.prefers_reachable {
            return None;
        }
        let reach = |returned: &Return| match returned {
            Some((counts, _)) if now < *counts => Reach::No,
            Some((_, settled)) if now < *settled => Reach::Recently,
            _ => Reach::Yes,
        };
        let networks = self
            .counting
            .iter()
            .filter(|(network, _)| config.has_layer2_pool_in(network))
            .map(|(network, returned)| (*network, reach(returned)));
        Some(Networks(networks.collect()))
    }
}
