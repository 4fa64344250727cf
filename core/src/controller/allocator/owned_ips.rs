//! The IPs of pools that nodes and other devices use. The allocator skips them, because their owner would no longer be reachable.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

use super::ranges::is_buggy;
use super::{Allocator, Sharing};
use crate::config::Pool;
use crate::ip::IpFamily;
use crate::ip_conflicts::IpOwner;
use crate::text::MAX_NAMES;
use crate::view::ObjectKey;

impl Allocator {
    /// Replaces the IPs that have an owner, and returns those that have changed. A Service that already has such an IP keeps it.
    pub(crate) fn set_owners(&mut self, owners: BTreeMap<IpAddr, IpOwner>) -> Vec<IpAddr> {
        let before = std::mem::replace(&mut self.owners, owners);
        let freed = before.keys().filter(|ip| !self.owners.contains_key(ip));
        let changed: Vec<IpAddr> = self
            .owners
            .iter()
            .filter(|(ip, owner)| before.get(ip) != Some(owner))
            .map(|(ip, _)| ip)
            .chain(freed)
            .copied()
            .collect();
        for ip in &changed {
            if self.owners.get(ip).is_none_or(IpOwner::is_last_resort) && before.contains_key(ip) {
                self.released.insert(*ip);
            }
            self.remembered.free.remove(ip);
            self.update_in_use(*ip);
        }
        changed
    }

    /// The Services that have an IP.
    pub(crate) fn holders(&self, ip: IpAddr) -> impl Iterator<Item = &ObjectKey> {
        self.holders.get(&ip).into_iter().flatten()
    }

    /// Updates [`Allocator::in_use`].
    pub(super) fn update_in_use(&mut self, ip: IpAddr) {
        let is_used = self.holders.contains_key(&ip)
            || self.owners.contains_key(&ip)
            || self.remembered.free.contains_key(&ip);
        self.in_use.set(ip, is_used);
    }

    fn owners_in(&self, cidr: &IpNet) -> impl Iterator<Item = (IpAddr, &IpOwner)> {
        self.owners
            .range(cidr.network()..=cidr.broadcast())
            .map(|(ip, owner)| (*ip, owner))
    }

    /// The first IPs of a pool that Services cannot get because they have an owner, each with that owner.
    pub(super) fn owners_of(&self, pool: &Pool, family: IpFamily) -> Vec<(IpAddr, IpOwner)> {
        pool.addresses
            .iter()
            .filter(|cidr| family.each().contains(&IpFamily::of(cidr.network())))
            .flat_map(|cidr| self.owners_in(cidr))
            .filter(|(ip, _)| !self.holders.contains_key(ip))
            .map(|(ip, owner)| (ip, owner.clone()))
            .take(MAX_NAMES + 1)
            .collect()
    }

    /// Whether Services get a pool's infrastructure IPs without a request, because the pool has no other IPs, as on a machine with one IP.
    pub(super) fn assigns_infrastructure(&self, pool: &Pool, family: IpFamily) -> bool {
        let is_all_infrastructure = |cidr: &IpNet| {
            let host_bits = u32::from(cidr.max_prefix_len() - cidr.prefix_len());
            let infrastructure = self
                .owners_in(cidr)
                .filter(|(_, owner)| owner.is_infrastructure());
            // Most pools are larger than the list of owners, and need no count.
            1_usize
                .checked_shl(host_bits)
                .filter(|size| *size <= self.owners.len())
                .is_some_and(|size| infrastructure.count() == size)
        };
        !self.has_ipvs_on_several_nodes
            && pool
                .addresses
                .iter()
                .filter(|cidr| IpFamily::of(cidr.network()) == family)
                .all(is_all_infrastructure)
    }

    /// The first IP that no Service has, among those with a certain kind of owner.
    pub(super) fn first_with_owner(
        &self,
        pool: &Pool,
        cidr: &IpNet,
        is_wanted: fn(&IpOwner) -> bool,
    ) -> Option<IpAddr> {
        self.owners_in(cidr)
            .filter(|(_, owner)| is_wanted(owner))
            .map(|(ip, _)| ip)
            .find(|ip| !(self.holders.contains_key(ip) || pool.avoid_buggy_ips && is_buggy(*ip)))
    }

    /// Like [`Allocator::find`], but also accepts the IP of a silent device, or one for which a node has replied. Used when no other IP is
    /// free.
    pub(crate) fn find_last_resort(
        &self,
        pools: &[&Pool],
        family: IpFamily,
        sharing: &Sharing,
    ) -> Option<Vec<IpAddr>> {
        let find_one = |pool: &Pool, family: IpFamily| {
            let free = self.find(&[pool], family, sharing);
            free.and_then(|ips| ips.first().copied()).or_else(|| {
                pool.addresses
                    .iter()
                    .filter(|cidr| IpFamily::of(cidr.network()) == family)
                    .find_map(|cidr| self.first_with_owner(pool, cidr, IpOwner::is_last_resort))
            })
        };
        if !self.owners.values().any(IpOwner::is_last_resort) {
            return None;
        }
        pools.iter().find_map(|pool| {
            let families = family.each().iter();
            families.map(|family| find_one(pool, *family)).collect()
        })
    }
}
