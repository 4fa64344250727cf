//! Combines a Service with its pool and endpoints. Announcements, elections, problems and explanations all begin here.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_compat::Format;

use super::bgp::routes::Advertisement;
use super::service::{Entry, LoadBalancer, Readiness};
use crate::config::pool_index::{PoolError, PoolIndex};
use crate::config::{BgpType, Config, L2Advertisement, Protocol, Selector};
use crate::reason::{self, Reason};
use crate::text::excerpt;
use crate::view::Labels;

#[derive(Debug, Clone, Default)]
pub(super) struct Pools {
    index: PoolIndex,
    pools: Vec<Pool>,
    pub(super) format: Format,
    /// Addresses of Services that are no longer in any pool, and the pool that they were in. They stay announced until the controller
    /// assigns others.
    kept: BTreeMap<Arc<[IpAddr]>, Pool>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Pool {
    pub(super) name: Arc<str>,
    pub(super) layer2: Arc<[L2Advertisement]>,
    pub(super) bgp: Arc<[Arc<Advertisement>]>,
}

impl Pool {
    /// Whether the pool has advertisements of this protocol.
    pub(super) fn uses(&self, protocol: Protocol) -> bool {
        match protocol {
            Protocol::Layer2 => !self.layer2.is_empty(),
            Protocol::Bgp => !self.bgp.is_empty(),
        }
    }

    /// The layer 2 advertisements that select a Service with these labels.
    pub(super) fn layer2_for(&self, service: &Labels) -> impl Iterator<Item = &L2Advertisement> {
        let all = self.layer2.iter();
        all.filter(|advertisement| Selector::any(&advertisement.service_selectors, service))
    }
}

/// A Service that this speaker is responsible for, with addresses that the configuration allows.
#[derive(Debug, Clone, Copy)]
pub(super) struct ServiceState<'a> {
    /// The Service, which has at least one address. The first address decides the election.
    pub(super) service: &'a LoadBalancer,
    pub(super) pool: &'a Pool,
    pub(super) endpoints: &'a Readiness,
}

/// Why this speaker ignores a Service: MetalLB's reason string, if there is one, and the problem that the user needs to fix.
pub(super) type Ignored = (&'static str, Option<Reason>);

impl Pools {
    pub(super) fn new(config: &Config, bgp_type: BgpType) -> Self {
        let pools = config.pools.iter().map(|pool| Pool {
            name: pool.name.as_str().into(),
            layer2: config.l2_advertisements_of(pool).cloned().collect(),
            bgp: config
                .bgp_advertisements_of(pool)
                .zip(0..)
                .map(|(advertisement, position)| {
                    Advertisement::new(advertisement, position, bgp_type, config.format)
                })
                .map(Arc::new)
                .collect(),
        });
        Self {
            index: PoolIndex::new(&config.pools),
            pools: pools.collect(),
            format: config.format,
            kept: BTreeMap::new(),
        }
    }

    /// The pool of a Service's addresses. MetalLB takes the pool of any one of them.
    pub(super) fn find(&self, ips: &[IpAddr]) -> Result<&Pool, PoolError> {
        match self.index.find_all(ips) {
            Ok(index) => Ok(&self.pools[index]),
            Err(error) => self.kept.get(ips).ok_or(error),
        }
    }

    pub(super) fn keep(&mut self, addresses: &Arc<[IpAddr]>, pool: &Pool) {
        self.kept.insert(addresses.clone(), pool.clone());
    }

    pub(super) fn state_of<'a>(&'a self, entry: &'a Entry) -> Result<ServiceState<'a>, Ignored> {
        // The Service has no address, or is not of type LoadBalancer.
        let no_address = ("noIPAllocated", None);
        let Some(service) = &entry.service else {
            return Err(no_address);
        };
        if service.has_other_class && self.format.match_class() {
            return Err(("otherLoadBalancerClass", None));
        }
        if let Some(text) = &service.invalid_address {
            return Err((
                "invalidIP",
                Some(Reason::new(reason::InvalidStatus(excerpt(text)))),
            ));
        }
        if service.addresses.is_empty() {
            return Err(no_address);
        }
        let pool = self.find(&service.addresses).map_err(|why| {
            let addresses = service.addresses.to_vec();
            let reason = Reason::new(reason::OutsidePools { addresses, why });
            ("ipNotAllowed", Some(reason))
        })?;
        Ok(ServiceState {
            service,
            pool,
            endpoints: service.readiness(&entry.endpoints, self.format),
        })
    }
}
