//! The nodes to which this node passes unknown packets, and the kernel's next hops for them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_protocols::layer2::interfaces::Link;
use ferrolb_protocols::memberlist::Name;
use ipnet::IpNet;

use super::holdings::Holdings;
use super::ring::{Rings, announces};
use super::{Ingress, NextHop, NextHops};

/// Where this node passes packets, as calculated from the rings.
#[derive(Debug, Default)]
pub(super) struct Successors {
    pub(super) names: BTreeMap<IpAddr, Name>,
    /// Shared with the rules, which remember what the kernel has. With 10,000 IPs, a copy would take a megabyte.
    pub(super) next_hops: Arc<NextHops>,
    /// The addresses of the next hops, and of the holders that are not in the ring because they are silent.
    pub(super) links: BTreeSet<IpAddr>,
    /// The IPs with a next hop of the previous process, until the first calculation. If this speaker gossiped that it has no rule for them,
    /// its node would change places in their rings, and packets would skip a holder meanwhile.
    pub(super) inherited: BTreeSet<IpAddr>,
    /// The other nodes that announce an IP of this node too.
    announcers: BTreeSet<(IpAddr, Name)>,
}

impl Successors {
    pub(super) fn calculate(
        this_node: &Name,
        holdings: &Holdings,
        own_links: &BTreeMap<IpNet, Link>,
        other_interfaces: &BTreeSet<u32>,
        rings: &Rings<'_>,
    ) -> Self {
        let (mut names, mut next_hops) = (BTreeMap::new(), NextHops::new());
        let (mut links, mut announcers) = (BTreeSet::new(), BTreeSet::new());
        for ip in holdings.ips() {
            let is_withdrawn = !holdings.announces(ip);
            let successor = rings.successor(this_node, ip, !is_withdrawn);
            if successor.is_some() && !is_withdrawn {
                let others = rings.holders(ip).filter(|(_, row)| announces(row, ip));
                announcers.extend(others.map(|(name, _)| (ip, name.clone())));
            }
            let mut default = None;
            for (own, link) in own_links.iter().filter(|(own, _)| own.contains(&ip)) {
                let silent = rings.holders(ip).filter(|(_, row)| !row.may_forward(ip));
                links.extend(silent.filter_map(|(_, row)| row.address_in(own)));
                if let Some((name, row)) = successor
                    && let Some(address) = row.address_in(own)
                {
                    let interface = link.index;
                    next_hops.insert(
                        Ingress { ip, interface },
                        NextHop {
                            address,
                            is_withdrawn,
                            is_default: false,
                        },
                    );
                    names.insert(ip, name.clone());
                    links.insert(address);
                    if default.is_none() || link.has_carrier {
                        default = Some(interface);
                    }
                }
            }
            if let Some(interface) = default
                && let Some(hop) = next_hops.get_mut(&Ingress { ip, interface })
            {
                hop.is_default = other_interfaces.iter().any(|other| *other != interface);
            }
        }
        Self {
            names,
            next_hops: Arc::new(next_hops),
            links,
            inherited: BTreeSet::new(),
            announcers,
        }
    }

    /// The IPs of this node that another node has begun or ceased to announce.
    pub(super) fn with_other_announcers_than(&self, before: &Self) -> Vec<IpAddr> {
        let changed = self.announcers.symmetric_difference(&before.announcers);
        changed.map(|(ip, _)| *ip).collect()
    }

    pub(super) fn has_rule(&self, ip: &IpAddr) -> bool {
        self.names.contains_key(ip) || self.inherited.contains(ip)
    }
}
