use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Bound::{Excluded, Unbounded};

use ipnet::IpNet;

/// A set of addresses, stored as range boundaries: the first address of each range in the set, and of each gap that follows.
#[derive(Debug, Default)]
pub(super) struct Ranges(BTreeMap<IpAddr, bool>);

impl Ranges {
    /// Adds or removes an address.
    pub(super) fn set(&mut self, ip: IpAddr, is_member: bool) {
        if self.contains(ip) == is_member {
            return;
        }
        let mut change = |first: IpAddr, is_member| {
            // A range that began here now continues the one before it.
            if self.0.remove(&first).is_none() {
                self.0.insert(first, is_member);
            }
        };
        change(ip, is_member);
        if let Some(next) = next(ip) {
            change(next, !is_member);
        }
    }

    fn contains(&self, ip: IpAddr) -> bool {
        let range = self.0.range(..=ip).next_back();
        range.is_some_and(|(_, is_member)| *is_member)
    }

    /// The first address of a network that is not in the set.
    pub(super) fn first_free(&self, cidr: &IpNet, avoid_buggy: bool) -> Option<IpAddr> {
        let mut ip = cidr.network();
        while cidr.contains(&ip) {
            if self.contains(ip) {
                ip = *self.0.range((Excluded(ip), Unbounded)).next()?.0;
            } else if avoid_buggy && is_buggy(ip) {
                ip = next(ip)?;
            } else {
                return Some(ip);
            }
        }
        None
    }
}

/// Some old devices drop packets to IPv4 addresses that end in .0 or .255. `avoid-buggy-ips` skips them.
pub(super) fn is_buggy(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if matches!(ip.octets(), [.., 0 | 255]))
}

/// The next address. As in the ordering of `IpAddr`, the IPv6 addresses follow the last IPv4 address.
fn next(ip: IpAddr) -> Option<IpAddr> {
    match ip {
        IpAddr::V4(Ipv4Addr::BROADCAST) => Some(Ipv6Addr::UNSPECIFIED.into()),
        IpAddr::V4(ip) => Some(Ipv4Addr::from_bits(ip.to_bits() + 1).into()),
        IpAddr::V6(ip) => Some(Ipv6Addr::from_bits(ip.to_bits().checked_add(1)?).into()),
    }
}
