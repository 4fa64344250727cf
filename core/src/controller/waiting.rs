//! Services without an address that wait for another Service to release one.
//!
//! When an address is released, only the Services that can use it are retried, a few at a time, so that thousands of waiting Services
//! do not delay the processing of changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};

use crate::config::Pool;
use crate::view::ObjectKey;

/// What a Service needs to get its address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WaitsFor {
    /// This address. Services of another class come first, because it is already in their status.
    Address { ip: IpAddr, is_ours: bool },
    /// Any address of this pool.
    Pool(String),
    /// Any address of a pool with auto-assign.
    AnyPool,
}

impl WaitsFor {
    /// The wait conditions that a released address satisfies.
    pub(super) fn any_of((ip, pool): (IpAddr, &Pool)) -> impl Iterator<Item = Self> {
        let address = [false, true].map(|is_ours| Self::Address { ip, is_ours });
        let any = pool.auto_assign.then_some(Self::AnyPool);
        let pools = std::iter::once(Self::Pool(pool.name.clone())).chain(any);
        address.into_iter().chain(pools)
    }
}

#[derive(Debug, Default)]
pub(super) struct Waiting {
    services: BTreeMap<ObjectKey, WaitsFor>,
    /// For each address, the number of Services of this load balancer that wait for it.
    requests: BTreeMap<IpAddr, usize>,
    /// The Services to retry, and the last one that was retried.
    retries: BTreeSet<(WaitsFor, ObjectKey)>,
    last: Option<(WaitsFor, ObjectKey)>,
}

impl Waiting {
    /// Sets what a Service waits for, if anything.
    pub(super) fn set(&mut self, service: &ObjectKey, waits_for: Option<WaitsFor>) {
        if self.services.get(service) == waits_for.as_ref() {
            return;
        }
        if let Some(before) = self.services.remove(service) {
            if let WaitsFor::Address { ip, is_ours: true } = before
                && let Some(count @ 2..) = self.requests.remove(&ip)
            {
                self.requests.insert(ip, count - 1);
            }
            self.retries.remove(&(before, service.clone()));
        }
        if let Some(WaitsFor::Address { ip, is_ours: true }) = waits_for {
            *self.requests.entry(ip).or_default() += 1;
        }
        let now = waits_for.map(|now| (service.clone(), now));
        self.services.extend(now);
    }

    /// Whether a Service of this load balancer waits for exactly this address.
    pub(super) fn is_requested(&self, ip: IpAddr) -> bool {
        self.requests.contains_key(&ip)
    }

    /// Marks the Services that wait for one of these for a retry.
    pub(super) fn retry(&mut self, released: &BTreeSet<WaitsFor>) {
        let helped = self.services.iter();
        let helped = helped.filter(|(_, waits_for)| released.contains(waits_for));
        self.retries
            .extend(helped.map(|(key, waits_for)| (waits_for.clone(), key.clone())));
    }

    /// The next Service to retry. Services that wait for a specific address come first, the others take turns.
    pub(super) fn next(&mut self) -> Option<ObjectKey> {
        let mut next = self.retries.first()?.clone();
        if !matches!(next.0, WaitsFor::Address { .. }) {
            let after = self.last.take().map_or(Unbounded, Excluded);
            let mut rest = self.retries.range((after, Unbounded));
            next = rest.next().cloned().unwrap_or(next);
            self.last = Some(next.clone());
        }
        self.retries.remove(&next);
        Some(next.1)
    }
}
