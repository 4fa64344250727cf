//! Decides which addresses a Service gets, in the order of `convergeBalancer` of MetalLB 0.12.1.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;

use ferrolb_compat::Format;

use super::request;
use super::waiting::WaitsFor;
use crate::config::{Pool, ServiceAllocation};
use crate::controller::allocator::{Allocator, Sharing};
use crate::ip::{IpFamily, Quoted};
use crate::reason::{self, Offer, PoolReason, Reason, Taken};
use crate::text::{MAX_NAMES, excerpt};
use crate::view::{KubernetesEvent, Labels, Service};

#[derive(Debug, Default)]
pub(super) struct Decision {
    /// What a Service without an address waits for, if another Service can release it.
    pub(super) waits_for: Option<WaitsFor>,
    /// The Event about released IPs.
    pub(super) event: Option<KubernetesEvent>,
    /// Why the Service cannot keep its IPs, in words for the user.
    pub(super) why_replaced: Option<String>,
    /// Whether the Service got new IPs.
    pub(super) has_new_ips: bool,
    /// Whether the Service lost IPs.
    pub(super) has_changed: bool,
    /// The problems that the user needs to fix.
    pub(super) problems: Vec<Reason>,
}

/// Assigns the addresses in the status of a Service. At the start, this must happen for all Services before any address is
/// allocated: otherwise a new Service could get an address that is in use.
pub(super) fn adopt(
    allocator: &mut Allocator,
    service: &Service,
    is_changing: bool,
    status: &[Option<IpAddr>],
) {
    let addresses: Option<Vec<IpAddr>> = status.iter().copied().collect();
    let Some(addresses) = addresses.filter(|_| service.is_load_balancer) else {
        return;
    };
    if IpFamily::of_all(&addresses).is_ok() {
        // An error is reported when the Service is processed.
        let _ = assign_again(allocator, service, &addresses, is_changing);
    }
}

/// Assigns the addresses that a Service has. Returns whether they are in a pool.
fn assign_again(
    allocator: &mut Allocator,
    service: &Service,
    addresses: &[IpAddr],
    is_changing: bool,
) -> Result<bool, Reason> {
    let sharing = request::sharing(service);
    match allocator.assign(addresses, &sharing) {
        Err(reason) if is_changing && reason.is::<reason::AddressNotAllowed>() => {
            allocator.keep(addresses, &sharing).map(|()| false)
        }
        assigned => assigned.map(|()| true),
    }
}

/// Decides on one Service and updates the allocator.
pub(super) struct Decider<'a> {
    pub(super) allocator: &'a mut Allocator,
    pub(super) service: &'a Service,
    /// The labels of the Service's namespace.
    pub(super) namespace: &'a Labels,
    pub(super) format: Format,
    /// Whether the Service has our load balancer class.
    pub(super) is_ours: bool,
    /// Whether the configuration is still changing, so that the pool of the Service's address may come back.
    pub(super) is_changing: bool,
    /// Whether another process has just written the status.
    pub(super) has_foreign_status: bool,
    pub(super) decision: Decision,
}

impl Decider<'_> {
    /// Returns the new addresses in the status, or `None` to leave it unchanged. `status` contains the current ones, with `None` for
    /// invalid entries.
    pub(super) fn decide(&mut self, status: &[Option<IpAddr>]) -> Option<Vec<IpAddr>> {
        let cause = if !self.service.is_load_balancer {
            "notLoadBalancer"
        } else if !self.is_ours {
            self.reserve(status);
            return None;
        } else if request::cluster_ips(self.service).next().is_none() {
            "noClusterIPs"
        } else {
            return self.check(status);
        };
        if self.allocator.addresses(&self.service.key).is_some() || !status.is_empty() {
            let lost: Vec<IpAddr> = status.iter().copied().flatten().collect();
            if !self.service.is_load_balancer && !lost.is_empty() {
                let message = format!(
                    "Released IP {}, because the type is no longer LoadBalancer",
                    Quoted(&lost)
                );
                self.event("IPReleased", message);
            }
            self.release_ips(cause);
        }
        Some(Vec::new())
    }

    /// Keeps or replaces the addresses in the status. `None`: the user needs to fix it.
    fn check(&mut self, status: &[Option<IpAddr>]) -> Option<Vec<IpAddr>> {
        if status.is_empty() {
            self.allocator.unassign(&self.service.key);
            return Some(self.allocate());
        }
        let Some(addresses) = status.iter().copied().collect::<Option<Vec<IpAddr>>>() else {
            return self.replace("notAllowedByConfig", "the status has an invalid address");
        };
        let family = match IpFamily::of_all(&addresses) {
            Ok(family) => family,
            Err(error) => {
                let mut pools = addresses.iter().map(|ip| self.allocator.pool_of(*ip));
                // The addresses come from another load balancer, for example one that lists the IPs of all nodes.
                if !self.is_changing && pools.all(|pool| pool.is_none()) {
                    return self.replace("notAllowedByConfig", error);
                }
                self.decision
                    .problems
                    .push(Reason::new(reason::UnclearStatus(error)));
                return None;
            }
        };
        let families = match request::families(self.service) {
            Ok(families) => families,
            Err(why) => {
                self.decision
                    .problems
                    .push(Reason::new(reason::InvalidClusterIps {
                        why,
                        keeps_address: true,
                    }));
                return None;
            }
        };
        // A Service that prefers dual-stack accepts one family, but gets the other one as soon as its pool has an address.
        let is_acceptable = families.contains(&family);
        // No client uses an address yet that another process has just written, so it is replaced as in MetalLB.
        let adjusted = Some(families[0])
            .filter(|best| *best != family && (is_acceptable || !self.has_foreign_status))
            .and_then(|best| self.with_family(&addresses, best));
        if adjusted.is_none() && !is_acceptable {
            return self.replace("differentIPFamily", "the Service has other IP families");
        }
        let is_adjusted = adjusted.is_some();
        let addresses = adjusted.unwrap_or(addresses);
        let pool = addresses.first().and_then(|ip| self.allocator.pool_of(*ip));
        // A mistake in `serviceAllocation` gets the same time for a correction as one in the pool's addresses.
        if !self.is_changing
            && let Err(error) = self.check_reservation(pool)
        {
            return self.replace("notAllowedByConfig", error);
        }
        match assign_again(self.allocator, self.service, &addresses, self.is_changing) {
            Ok(true) => {}
            Ok(false) => return Some(addresses),
            Err(error) => return self.replace("notAllowedByConfig", error),
        }
        if let Some((reason, why)) = self.mismatch(&addresses) {
            return self.replace(reason, why);
        }
        let conflict = self.taken(&addresses, Taken::Kept);
        self.decision.problems.extend(conflict);
        self.decision.has_new_ips = is_adjusted;
        Some(addresses)
    }

    /// The IP conflict with an external device or with `ferrolb vip`, if either uses one of these IPs.
    fn taken(&self, addresses: &[IpAddr], result: Taken) -> Option<Reason> {
        addresses.iter().find_map(|ip| {
            Some(Reason::new(reason::AddressTaken {
                address: *ip,
                owner: self.allocator.owners.get(ip)?.exclusive_reply()?,
                result,
            }))
        })
    }

    /// Removes an IP family from the addresses, or adds one from the same pool. `None`: no address would stay, the pool has none to add, or
    /// the Service requests particular addresses.
    fn with_family(&self, addresses: &[IpAddr], family: IpFamily) -> Option<Vec<IpAddr>> {
        if !matches!(request::addresses(self.service), Ok(None)) {
            return None;
        }
        let mut families = family.each().iter().copied();
        let kept = *addresses
            .iter()
            .find(|ip| family.each().contains(&IpFamily::of(**ip)))?;
        let Some(missing) = families.find(|family| *family != IpFamily::of(kept)) else {
            return Some(vec![kept]);
        };
        let pool = self.allocator.pool_of(kept)?;
        // The Service already holds an address of that family if its last status write has failed.
        let held = self.allocator.addresses(&self.service.key);
        let is_usable = |ip: &&IpAddr| IpFamily::of(**ip) == missing && pool.contains(**ip);
        let added = match held.into_iter().flatten().find(is_usable) {
            Some(ip) => vec![*ip],
            None => self
                .allocator
                .find(&[pool], missing, &request::sharing(self.service))?,
        };
        // The first address decides which node announces the Service, so the kept one stays first.
        Some([vec![kept], added].concat())
    }

    /// Checks whether the Service has the requested addresses. If not, returns the reason as MetalLB logs it, and in words.
    fn mismatch(&mut self, addresses: &[IpAddr]) -> Option<(&'static str, &'static str)> {
        let requested = request::addresses(self.service);
        // In 0.12, requested addresses take precedence over the pool. MetalLB releases them if the pool differs, and assigns them again.
        let pool_counts = self.format.match_requested_pool() || !matches!(requested, Ok(Some(_)));
        let pool = request::pool(self.service).filter(|_| pool_counts);
        if pool.is_some() && self.allocator.pool(&self.service.key) != pool {
            return Some((
                "differentPoolRequested",
                "the Service requests another pool",
            ));
        }
        let wanted = requested.unwrap_or_else(|why| {
            self.decision
                .problems
                .push(Reason::new(reason::InvalidRequest {
                    why,
                    keeps_address: true,
                }));
            None
        });
        let is_other =
            |ips: Vec<IpAddr>| BTreeSet::from_iter(&ips) != BTreeSet::from_iter(addresses);
        wanted
            .is_some_and(is_other)
            .then_some(("differentIPRequested", "the Service requests another IP"))
    }

    fn allocate(&mut self) -> Vec<IpAddr> {
        match self.try_allocate() {
            Ok(addresses) => {
                self.decision.has_new_ips = true;
                addresses
            }
            Err(mut reason) => {
                reason.modify::<reason::AddressNotAllowed>(|details| details.offer = self.offer());
                reason.modify::<reason::OtherPool>(|details| details.offer = self.offer());
                reason.modify::<reason::PoolReserved>(|details| details.offer = self.offer());
                self.decision.waits_for = self.waits_for(&reason);
                self.decision.problems.push(reason);
                Vec::new()
            }
        }
    }

    /// The requested pool, or the first other one, that has an address for the Service.
    fn offer(&self) -> Option<Offer> {
        let sharing = request::sharing(self.service);
        let family = request::family(self.service).ok()?;
        let requested = request::pool(self.service).and_then(|name| self.find_pool(name).ok());
        let others = |is_auto| {
            self.allocator
                .pools()
                .filter(move |pool| pool.auto_assign == is_auto)
        };
        let mut pools = requested
            .into_iter()
            .chain(others(true))
            .chain(others(false));
        pools.find_map(|pool| {
            let is_usable = !pool.is_deleted && self.check_reservation(Some(pool)).is_ok();
            let addresses = is_usable.then(|| self.allocator.find(&[pool], family, &sharing))??;
            let pool = pool.name.clone();
            Some(Offer { pool, addresses })
        })
    }

    fn try_allocate(&mut self) -> Result<Vec<IpAddr>, Reason> {
        let family = request::family(self.service).map_err(|why| {
            Reason::new(reason::InvalidClusterIps {
                why,
                keeps_address: false,
            })
        })?;
        let requested = request::addresses(self.service).map_err(|why| {
            Reason::new(reason::InvalidRequest {
                why,
                keeps_address: false,
            })
        })?;
        let sharing = request::sharing(self.service);
        let addresses = match requested {
            Some(addresses) => {
                self.check_request(&addresses, family)?;
                addresses
            }
            None => self.find(&sharing)?,
        };
        self.allocator.assign(&addresses, &sharing)?;
        Ok(addresses)
    }

    fn check_request(&self, addresses: &[IpAddr], family: IpFamily) -> Result<(), Reason> {
        if IpFamily::of_all(addresses) != Ok(family) {
            return Err(Reason::new(reason::WrongFamily {
                addresses: addresses.to_vec(),
                family,
            }));
        }
        let pool = addresses.first().and_then(|ip| self.allocator.pool_of(*ip));
        self.check_reservation(pool).map_err(|mut reason| {
            reason.modify::<reason::PoolReserved>(|details| details.addresses = addresses.to_vec());
            reason
        })?;
        let requested = request::pool(self.service).filter(|_| self.format.match_requested_pool());
        match (pool, requested) {
            (Some(pool), Some(requested)) if pool.name != requested => {
                self.find_pool(requested)?;
                Err(Reason::new(reason::OtherPool {
                    addresses: addresses.to_vec(),
                    pool: excerpt(requested),
                    offer: None,
                }))
            }
            _ => self.taken(addresses, Taken::Refused).map_or(Ok(()), Err),
        }
    }

    fn find_pool(&self, name: &str) -> Result<&Pool, Reason> {
        let all = || self.allocator.pools().filter(|pool| !pool.is_deleted);
        let known = all().filter(|pool| self.check_reservation(Some(pool)).is_ok());
        let found = all().find(|pool| pool.name == name);
        found.ok_or_else(|| {
            Reason::new(reason::UnknownPool {
                pool: excerpt(name),
                known: known
                    .take(MAX_NAMES + 1)
                    .map(|pool| pool.name.clone())
                    .collect(),
            })
        })
    }

    /// Finds free addresses. A Service that prefers dual stack gets both IP families if a pool has them. Pools whose `serviceAllocation`
    /// selects the Service are tried before the others.
    fn find(&self, sharing: &Sharing) -> Result<Vec<IpAddr>, Reason> {
        let families = request::families(self.service).unwrap_or_default();
        let all = self.allocator.pools();
        let groups = match request::pool(self.service) {
            Some(name) => {
                let pool = self.find_pool(name)?;
                self.check_reservation(Some(pool))?;
                [vec![pool], Vec::new()]
            }
            None => [
                self.reserved_pools(),
                all.filter(|pool| pool.auto_assign && pool.allocation.is_none())
                    .collect(),
            ],
        };
        // The Service's previous addresses are preferred even if they are in a later pool.
        if let Some((addresses, pool)) = self.allocator.remembered(sharing)
            && IpFamily::of_all(addresses).ok().as_ref() == families.first()
            && groups
                .iter()
                .flatten()
                .any(|candidate| candidate.name == pool.name)
        {
            return Ok(addresses.to_vec());
        }
        for find in [Allocator::find, Allocator::find_last_resort] {
            for pools in &groups {
                for family in &families {
                    if let Some(addresses) = find(self.allocator, pools, *family, sharing) {
                        return Ok(addresses);
                    }
                }
            }
        }
        Err(self.no_free_address(*families.first().unwrap_or(&IpFamily::V4), sharing))
    }

    fn no_free_address(&self, family: IpFamily, sharing: &Sharing) -> Reason {
        let requested = request::pool(self.service);
        let pools = self
            .allocator
            .pools()
            .filter(|pool| !pool.is_deleted && requested.is_none_or(|name| pool.name == name))
            .take(MAX_NAMES + 1);
        let why = |pool: &Pool| {
            if requested.is_none()
                && let Some(allocation) = &pool.allocation
                && !self.may_use(allocation)
            {
                PoolReason::Reserved(allocation.to_string())
            } else if requested.is_none() && !pool.auto_assign {
                PoolReason::NoAutoAssign
            } else {
                self.allocator.why_not(pool, family, sharing)
            }
        };
        Reason::new(reason::NoFreeAddress {
            family,
            requested: requested.map(str::to_owned),
            pools: pools.map(|pool| (pool.name.clone(), why(pool))).collect(),
        })
    }

    fn may_use(&self, allocation: &ServiceAllocation) -> bool {
        let namespace = (self.service.key.namespace(), self.namespace);
        allocation.allows(namespace, &self.service.labels)
    }

    /// Rejects a pool that is reserved for other Services.
    fn check_reservation(&self, pool: Option<&Pool>) -> Result<(), Reason> {
        let allocation = pool.and_then(|pool| pool.allocation.as_ref());
        match allocation
            .zip(pool)
            .filter(|(allocation, _)| !self.may_use(allocation))
        {
            Some((allocation, pool)) => Err(Reason::new(reason::PoolReserved {
                pool: pool.name.clone(),
                users: allocation.to_string(),
                addresses: Vec::new(),
                offer: None,
            })),
            None => Ok(()),
        }
    }

    /// The pools that are reserved for this Service and others, by priority.
    fn reserved_pools(&self) -> Vec<&Pool> {
        let pools = self.allocator.pools().filter(|pool| pool.auto_assign);
        let allocations = pools.filter_map(|pool| Some((pool.allocation.as_ref()?, pool)));
        let mut reserved: Vec<_> = allocations
            .filter(|(allocation, _)| self.may_use(allocation))
            .collect();
        reserved.sort_by_key(|(allocation, _)| (allocation.priority == 0, allocation.priority));
        reserved.into_iter().map(|(_, pool)| pool).collect()
    }

    /// Reserves the addresses of a Service with another class. 0.12 ignores classes, so it may have assigned them.
    fn reserve(&mut self, status: &[Option<IpAddr>]) {
        let addresses: Vec<IpAddr> = status.iter().copied().flatten().collect();
        let key = &self.service.key;
        if IpFamily::of_all(&addresses).is_err() {
            self.allocator.unassign(key);
        } else if let Err(error) =
            assign_again(self.allocator, self.service, &addresses, self.is_changing)
        {
            self.decision.waits_for = self.waits_for(&error);
            self.allocator.unassign(key);
        }
    }

    fn waits_for(&self, reason: &Reason) -> Option<WaitsFor> {
        if let Some(full) = reason.get::<reason::NoFreeAddress>() {
            return Some(
                full.requested
                    .clone()
                    .map_or(WaitsFor::AnyPool, WaitsFor::Pool),
            );
        }
        // For all other reasons, a change of the configuration is needed, after which all Services are processed again.
        let ip = (reason.get().map(|used: &reason::AddressInUse| used.address))
            .or_else(|| reason.get().map(|used: &reason::PortInUse| used.address))
            .or_else(|| {
                reason
                    .get()
                    .map(|taken: &reason::AddressTaken| taken.address)
            })?;
        Some(WaitsFor::Address {
            ip,
            is_ours: self.is_ours,
        })
    }

    fn replace(&mut self, reason: &'static str, why: impl Display) -> Option<Vec<IpAddr>> {
        self.decision.why_replaced = Some(why.to_string());
        self.release_ips(reason);
        Some(self.allocate())
    }

    fn release_ips(&mut self, reason: &'static str) {
        self.allocator.release(&self.service.key);
        self.decision.has_changed = true;
        tracing::info!(
            event = "clearAssignment",
            service = %self.service.key,
            reason,
            error = self.decision.why_replaced,
            "released the addresses of a service"
        );
    }

    fn event(&mut self, reason: &'static str, message: String) {
        self.decision.event = Some(KubernetesEvent {
            about: self.service.reference(),
            warning: false,
            reason,
            message,
        });
    }
}
