//! Assigns addresses to Services.
//!
//! Follows `internal/allocator` of MetalLB 0.12.1, except that MetalLB tries the pools in random order, and FerroLB in the configured
//! order.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::config::Pool;
use crate::config::pool_index::PoolError;
use crate::ip::IpFamily;
use crate::ip_conflicts::IpOwner;
use crate::reason::{self, PoolReason, Reason, SharingConflict};
use crate::status::PoolUsage;
use crate::text::{MAX_NAMES, excerpt};
use crate::view::{ObjectKey, Port};

mod error;
mod owned_ips;
mod pools;
mod ranges;
mod remembered;
#[cfg(test)]
mod tests;

pub use error::IncompatiblePools;

use pools::Pools;
use ranges::Ranges;
use remembered::Remembered;

/// A Service, and what determines whether it can share an address.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Sharing {
    pub(crate) service: ObjectKey,
    /// Annotation `allow-shared-ip`. If empty, the Service does not share addresses.
    pub(crate) key: String,
    /// The selector as `k=v,k=v` with externalTrafficPolicy Local, empty with Cluster.
    pub(crate) backend: String,
    /// Whether the Service can share addresses without a key, in pools with [`Pool::share_ports`].
    pub(crate) by_ports: bool,
    /// Services with the same address must have different ports.
    pub(crate) ports: Vec<Port>,
}

/// All addresses of a Service are in the same pool, unless [`Allocator::keep`] or [`Allocator::replace_pools`] allowed otherwise.
#[derive(Debug, Default)]
pub(crate) struct Allocator {
    pools: Pools,
    services: BTreeMap<ObjectKey, Assignment>,
    /// The Services with each address, sorted.
    holders: BTreeMap<IpAddr, Vec<ObjectKey>>,
    /// The owners of IPs that are in use outside of Services.
    pub(crate) owners: BTreeMap<IpAddr, IpOwner>,
    /// With IPVS, a Service's IP is local on every node, so that the other nodes no longer reach its real owner.
    pub(crate) has_ipvs_on_several_nodes: bool,
    /// The keys of `holders` and `owners`, and the remembered addresses, to find the first free address without a scan.
    in_use: Ranges,
    /// Empty if a released address is free like all others.
    remembered: Remembered,
    remembers: bool,
    /// The groups by sharing key and backend key. An empty sharing key stands for the Services that share by their ports.
    groups: BTreeMap<(String, String), Group>,
    released: BTreeSet<IpAddr>,
}

#[derive(Debug)]
struct Assignment {
    addresses: Vec<IpAddr>,
    sharing: Sharing,
}

/// Services that may share addresses unless their ports conflict.
#[derive(Debug, Default)]
struct Group {
    addresses: BTreeSet<IpAddr>,
    /// The Service that uses a port, for each address.
    ports: BTreeMap<Port, BTreeMap<IpAddr, ObjectKey>>,
}

impl Group {
    /// The addresses where no Service uses one of these ports. There can be many addresses and ports, so each port is visited only once.
    fn open(&self, ports: &[Port]) -> BTreeSet<IpAddr> {
        let users = ports.iter().filter_map(|port| self.ports.get(port));
        let users: Vec<_> = users.collect();
        if users.iter().any(|ips| ips.len() == self.addresses.len()) {
            return BTreeSet::new();
        }
        let mut open = self.addresses.clone();
        for users in users {
            if users.len() < open.len() {
                for ip in users.keys() {
                    open.remove(ip);
                }
            } else {
                open.retain(|ip| !users.contains_key(ip));
            }
        }
        open
    }
}

impl Sharing {
    fn in_pool(&self, pool: Option<&Pool>) -> Self {
        Self {
            by_ports: self.key.is_empty() && pool.is_some_and(|pool| self.is_shared_in(pool)),
            ..self.clone()
        }
    }

    /// Whether the Service can share addresses of a pool.
    fn is_shared_in(&self, pool: &Pool) -> bool {
        !self.key.is_empty() || self.by_ports && pool.share_ports
    }

    /// The key in [`Allocator::groups`]. `None`: the Service does not share its addresses.
    fn group(&self) -> Option<(String, String)> {
        let is_shared = !self.key.is_empty() || self.by_ports;
        is_shared.then(|| (self.key.clone(), self.backend.clone()))
    }
}

impl Allocator {
    /// `must_keep` takes a Service and its assigned addresses, and returns the addresses that the pools must have for that Service.
    ///
    /// # Errors
    /// Such an address is not in any of these pools.
    pub(crate) fn check_pools<'a>(
        &'a self,
        pools: &[Pool],
        must_keep: impl Fn(&ObjectKey, &'a [IpAddr]) -> Option<Cow<'a, [IpAddr]>>,
    ) -> Result<(), IncompatiblePools> {
        let new = Pools::new(pools);
        let orphans: Vec<(ObjectKey, PoolError)> = self
            .services
            .iter()
            .filter_map(|(key, held)| {
                let addresses = must_keep(key, &held.addresses)?;
                let why = self.why_not_in(&new, &addresses, &held.sharing)?;
                Some((key.clone(), why))
            })
            .collect();
        if orphans.is_empty() {
            Ok(())
        } else {
            Err(IncompatiblePools(orphans))
        }
    }

    /// Why a Service cannot keep its addresses with new pools.
    fn why_not_in(
        &self,
        pools: &Pools,
        addresses: &[IpAddr],
        sharing: &Sharing,
    ) -> Option<PoolError> {
        match pools.find(addresses) {
            Ok(pool) if sharing.by_ports && !pool.share_ports => {
                let is_shared = |ip: &IpAddr| self.sharing_on(*ip, sharing).is_some();
                addresses
                    .iter()
                    .copied()
                    .find(is_shared)
                    .map(PoolError::Shared)
            }
            Ok(_) => None,
            Err(why) => Some(why),
        }
    }

    /// Services keep their addresses, also those that are no longer in any pool.
    pub(crate) fn replace_pools(&mut self, pools: &[Pool]) {
        let mut pools = Pools::new(pools);
        for ip in self.holders.keys() {
            pools.count(*ip, 1);
        }
        for service in self.services.values() {
            pools.count_service(&service.addresses, 1);
        }
        self.pools = pools;
    }

    /// Replaces the addresses of a Service with these.
    ///
    /// # Errors
    /// The addresses are not available to this Service. Nothing has changed.
    pub(crate) fn assign(&mut self, addresses: &[IpAddr], sharing: &Sharing) -> Result<(), Reason> {
        if let Err(why) = self.pools.find(addresses) {
            return Err(Reason::new(reason::AddressNotAllowed {
                addresses: addresses.to_vec(),
                why,
                offer: None,
            }));
        }
        self.keep(addresses, sharing)
    }

    /// Like [`Allocator::assign`], also if the addresses are in no pool.
    ///
    /// # Errors
    /// Another Service has one of them. Nothing has changed.
    pub(crate) fn keep(&mut self, addresses: &[IpAddr], sharing: &Sharing) -> Result<(), Reason> {
        let sharing = sharing.in_pool(self.pools.find(addresses).ok());
        let held = self.services.get(&sharing.service);
        if held.is_some_and(|held| held.addresses == addresses && held.sharing == sharing) {
            return Ok(());
        }
        for ip in addresses {
            self.check(*ip, &sharing)?;
        }
        self.unassign(&sharing.service);
        self.hold(addresses, sharing);
        Ok(())
    }

    /// Why [`Allocator::find`] finds nothing in a pool.
    pub(crate) fn why_not(&self, pool: &Pool, family: IpFamily, sharing: &Sharing) -> PoolReason {
        let sharing = &sharing.in_pool(Some(pool));
        let cidrs = |family: IpFamily| -> Vec<&IpNet> {
            let all = pool.addresses.iter();
            all.filter(|cidr| IpFamily::of(cidr.network()) == family)
                .collect()
        };
        if family.each().iter().any(|one| cidrs(*one).is_empty()) {
            return PoolReason::NoFamily(family);
        }
        let cidrs = match family.each() {
            [first, second] if self.find(&[pool], *first, sharing).is_some() => cidrs(*second),
            [first, ..] => cidrs(*first),
            [] => Vec::new(),
        };
        // An address that the user may want to share: one with the same sharing key, or the only one.
        let same_key = (self.groups)
            .range((sharing.key.clone(), String::new())..)
            .take_while(|((key, _), _)| *key == sharing.key);
        let mut shared = same_key.flat_map(|(_, group)| {
            let ranges = cidrs.iter().map(|cidr| cidr.network()..=cidr.broadcast());
            ranges.filter_map(move |range| group.addresses.range(range).next())
        });
        let full = || match self.owners_of(pool, family) {
            owners if owners.is_empty() => PoolReason::Full,
            owners => PoolReason::FullWithHosts(owners),
        };
        let ip = match (&cidrs[..], shared.next()) {
            (_, Some(ip)) => *ip,
            ([only], _) if only.prefix_len() == only.max_prefix_len() => only.network(),
            _ => return full(),
        };
        // With the same port, sharing would not help.
        match self.check_ports(ip, sharing).and(self.check(ip, sharing)) {
            Ok(()) => full(),
            Err(conflict) => PoolReason::InUse(conflict),
        }
    }

    /// Sets whether released addresses go back to the same Service, or to others last.
    pub(crate) fn remember(&mut self, is_on: bool) {
        self.remembers = is_on;
        if !is_on {
            for ip in std::mem::take(&mut self.remembered).free.into_keys() {
                self.update_in_use(ip);
            }
        }
    }

    /// The addresses that a deleted Service of this name had, and their pool, if they are available.
    pub(crate) fn remembered(&self, sharing: &Sharing) -> Option<(&[IpAddr], &Pool)> {
        let addresses = self.remembered.of(&sharing.service)?;
        let pool = self.pools.find(addresses).ok()?;
        let sharing = &sharing.in_pool(Some(pool));
        addresses
            .iter()
            .all(|ip| !self.owners.contains_key(ip) && self.check(*ip, sharing).is_ok())
            .then_some((addresses, pool))
    }

    /// Like [`Allocator::unassign`], after the Service was deleted or has changed its type.
    pub(crate) fn release(&mut self, service: &ObjectKey) {
        let Some(addresses) = self.unassign(service).filter(|_| self.remembers) else {
            return;
        };
        let is_free = |ip: &IpAddr| !self.holders.contains_key(ip) && !self.owners.contains_key(ip);
        let forgotten = self.remembered.add(service, &addresses, is_free);
        for ip in addresses.into_iter().chain(forgotten) {
            self.update_in_use(ip);
        }
    }

    /// Releases the addresses of a Service, and returns them.
    pub(crate) fn unassign(&mut self, service: &ObjectKey) -> Option<Vec<IpAddr>> {
        let Assignment { addresses, sharing } = self.services.remove(service)?;
        self.pools.count_service(&addresses, -1);
        let group_key = sharing.group();
        for &ip in &addresses {
            self.released.insert(ip);
            let holders = self.holders.entry(ip).or_default();
            holders.retain(|holder| holder != service);
            let is_free = holders.is_empty();
            if is_free {
                self.holders.remove(&ip);
                self.update_in_use(ip);
                self.pools.count(ip, -1);
            }
            if let Some(key) = &group_key
                && let Some(group) = self.groups.get_mut(key)
            {
                for port in &sharing.ports {
                    if let Some(users) = group.ports.get_mut(port) {
                        users.remove(&ip);
                        if users.is_empty() {
                            group.ports.remove(port);
                        }
                    }
                }
                if is_free {
                    group.addresses.remove(&ip);
                }
                if group.addresses.is_empty() {
                    self.groups.remove(key);
                }
            }
        }
        Some(addresses)
    }

    pub(crate) fn addresses(&self, service: &ObjectKey) -> Option<&[IpAddr]> {
        Some(&self.services.get(service)?.addresses)
    }

    pub(crate) fn is_assigned(&self, ip: IpAddr) -> bool {
        self.holders.contains_key(&ip)
    }

    /// The addresses that several Services have, each with these Services.
    pub(crate) fn shared(&self) -> impl Iterator<Item = (IpAddr, &[ObjectKey])> {
        let shared = self.holders.iter().filter(|(_, holders)| holders.len() > 1);
        shared.map(|(ip, holders)| (*ip, &holders[..]))
    }

    /// The pool of a Service's addresses.
    pub(crate) fn assigned_pool(&self, service: &ObjectKey) -> Option<&Pool> {
        self.pools.find(self.addresses(service)?).ok()
    }

    /// The name of the [`Allocator::assigned_pool`].
    pub(crate) fn pool(&self, service: &ObjectKey) -> Option<&str> {
        Some(&self.assigned_pool(service)?.name)
    }

    pub(crate) fn pool_of(&self, ip: IpAddr) -> Option<&Pool> {
        self.pools.find(&[ip]).ok()
    }

    /// All pools in configured order.
    pub(crate) fn pools(&self) -> impl Iterator<Item = &Pool> {
        self.pools.pools.iter()
    }

    /// Returns the addresses that were released since the last call. Other Services may still share them.
    pub(crate) fn take_released(&mut self) -> BTreeSet<IpAddr> {
        std::mem::take(&mut self.released)
    }

    /// The usage of each pool, in configured order.
    pub(crate) fn usage(&self) -> impl Iterator<Item = PoolUsage> + '_ {
        self.pools.usage.iter().cloned()
    }

    fn hold(&mut self, addresses: &[IpAddr], sharing: Sharing) {
        let service = &sharing.service;
        for ip in addresses {
            let holders = self.holders.entry(*ip).or_default();
            let was_free = holders.is_empty();
            if let Err(index) = holders.binary_search(service) {
                holders.insert(index, service.clone());
            }
            if was_free {
                self.remembered.free.remove(ip);
                self.update_in_use(*ip);
                self.pools.count(*ip, 1);
            }
        }
        if let Some(key) = sharing.group() {
            let group = self.groups.entry(key).or_default();
            group.addresses.extend(addresses);
            for port in &sharing.ports {
                let users = group.ports.entry(port.clone()).or_default();
                users.extend(addresses.iter().map(|ip| (*ip, service.clone())));
            }
        }
        self.pools.count_service(addresses, 1);
        let addresses = addresses.to_vec();
        self.services
            .insert(service.clone(), Assignment { addresses, sharing });
    }

    /// Checks whether a Service can share an address with the Services that have it.
    fn check(&self, ip: IpAddr, sharing: &Sharing) -> Result<(), Reason> {
        // A Service that does not share its address may change its sharing key.
        let Some(theirs) = self.sharing_on(ip, sharing) else {
            return Ok(());
        };
        let why = if theirs.by_ports && sharing.by_ports {
            return self.check_ports(ip, sharing);
        } else if theirs.by_ports && sharing.key.is_empty() {
            SharingConflict::Backend
        } else if theirs.key.is_empty() {
            SharingConflict::Existing
        } else if sharing.key.is_empty() {
            SharingConflict::New
        } else if theirs.key != sharing.key {
            let plain = |key: &str| key.trim().to_lowercase();
            SharingConflict::Key {
                ours: excerpt(&sharing.key),
                is_similar: plain(&theirs.key) == plain(&sharing.key),
            }
        } else if theirs.backend != sharing.backend {
            SharingConflict::Backend
        } else {
            return self.check_ports(ip, sharing);
        };
        // One extra name lets the message show that there are more Services.
        let holders = self.others(ip, &sharing.service).take(MAX_NAMES + 1);
        Err(Reason::new(reason::AddressInUse {
            service: sharing.service.clone(),
            address: ip,
            holders: holders.cloned().collect(),
            why,
            has_same_port: self.check_ports(ip, sharing).is_err(),
        }))
    }

    /// Checks whether another Service with the address has the same port.
    fn check_ports(&self, ip: IpAddr, sharing: &Sharing) -> Result<(), Reason> {
        let Some(theirs) = self.sharing_on(ip, sharing) else {
            return Ok(());
        };
        let group = theirs.group().and_then(|key| self.groups.get(&key));
        // Without a sharing key, only one Service has the address.
        let alone = theirs.ports.iter().filter(|_| group.is_none());
        let alone: HashSet<&Port> = alone.collect();
        let user = |port: &Port| match group {
            Some(group) => group.ports.get(port)?.get(&ip),
            None => alone.contains(port).then_some(&theirs.service),
        };
        let ports = sharing.ports.iter();
        let mut users = ports.filter_map(|port| Some((port, user(port)?)));
        match users.find(|(_, by)| **by != sharing.service) {
            None => Ok(()),
            Some((port, by)) => Err(Reason::new(reason::PortInUse {
                port: port.clone(),
                address: ip,
                by: by.clone(),
            })),
        }
    }

    /// The other Services with an address.
    fn others(&self, ip: IpAddr, service: &ObjectKey) -> impl Iterator<Item = &ObjectKey> {
        let holders = self.holders.get(&ip).into_iter().flatten();
        holders.filter(move |holder| *holder != service)
    }

    /// How the other Services with an address share it.
    fn sharing_on(&self, ip: IpAddr, sharing: &Sharing) -> Option<&Sharing> {
        let other = self.others(ip, &sharing.service).next()?;
        Some(&self.services.get(other)?.sharing)
    }

    /// Finds the first available address of each family in one of the pools. Remembered addresses come last.
    pub(crate) fn find(
        &self,
        pools: &[&Pool],
        family: IpFamily,
        sharing: &Sharing,
    ) -> Option<Vec<IpAddr>> {
        let group = (self.groups).get(&(sharing.key.clone(), sharing.backend.clone()));
        let open = LazyCell::new(|| group.map(|group| group.open(&sharing.ports)));
        let open_in = |pool: &Pool| sharing.is_shared_in(pool).then(|| open.as_ref())?;
        std::iter::once(None)
            .chain(self.remembers.then_some(Some(&self.remembered)))
            .flat_map(|remembered| pools.iter().map(move |pool| (pool, remembered)))
            .find_map(|(pool, remembered)| self.find_in(pool, family, open_in(pool), remembered))
    }

    /// `open`: the addresses that the Service can share.
    fn find_in(
        &self,
        pool: &Pool,
        family: IpFamily,
        open: Option<&BTreeSet<IpAddr>>,
        remembered: Option<&Remembered>,
    ) -> Option<Vec<IpAddr>> {
        let mut wanted = family.each().to_vec();
        let mut found = Vec::new();
        for cidr in &pool.addresses {
            let family = IpFamily::of(cidr.network());
            if !wanted.contains(&family) {
                continue;
            }
            let assigns_infrastructure = self.assigns_infrastructure(pool, family);
            let free = if assigns_infrastructure {
                self.first_with_owner(pool, cidr, IpOwner::is_infrastructure)
            } else {
                let free = self.in_use.first_free(cidr, pool.avoid_buggy_ips);
                free.or_else(|| remembered?.oldest(cidr, pool.avoid_buggy_ips))
            };
            let before = free.unwrap_or(cidr.broadcast());
            let shared = open.and_then(|open| {
                let mut open = open.range(cidr.network()..=before);
                open.find(|ip| {
                    assigns_infrastructure
                        || self.owners.get(ip).is_none_or(IpOwner::is_last_resort)
                })
            });
            if let Some(ip) = shared.copied().or(free) {
                found.push(ip);
                wanted.retain(|other| *other != family);
            }
        }
        wanted.is_empty().then_some(found)
    }
}
