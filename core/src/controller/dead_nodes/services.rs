//! Finds the pods that can safely be marked NotReady, because their Services have other ready pods.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;

use super::{LOCAL_BGP_DELAY, Pod};
use crate::view::{Change, ObjectKey};

/// A pod in an EndpointSlice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The pod's name. The pod is in the namespace of the Service.
    pub pod: Arc<str>,
    pub node: Arc<str>,
    pub is_ready: bool,
}

/// An EndpointSlice. A Service can have several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slice {
    pub service: ObjectKey,
    pub endpoints: Vec<Endpoint>,
}

/// The fields of a Service that its EndpointSlices do not show.
#[derive(Debug, Clone, Copy)]
struct Spec {
    is_load_balancer: bool,
    publishes_not_ready: bool,
    /// The first load balancer IP, only with `externalTrafficPolicy: Local`. A second IP is from the same pool.
    local_policy_ip: Option<IpAddr>,
}

/// The specs of all Services. No pod is marked NotReady for a Service that is not known yet.
#[derive(Debug, Default)]
pub struct ServiceSpecs {
    specs: BTreeMap<ObjectKey, Spec>,
    /// The addresses of the pools that BGP advertises.
    pub bgp_prefixes: Vec<IpNet>,
}

impl ServiceSpecs {
    pub fn apply(&mut self, change: &Change) {
        match change {
            Change::Service(service) => {
                let spec = Spec {
                    is_load_balancer: service.is_load_balancer,
                    publishes_not_ready: service.publishes_not_ready,
                    local_policy_ip: service
                        .ingress
                        .first()
                        .filter(|_| service.local_traffic_policy)
                        .and_then(|ip| ip.parse().ok()),
                };
                self.specs.insert(service.key.clone(), spec);
            }
            Change::ServiceDeleted(key) => drop(self.specs.remove(key)),
            _ => {}
        }
    }

    /// Whether the Service stops sending traffic to a pod that is not ready.
    pub fn follows_readiness(&self, service: &ObjectKey) -> bool {
        let spec = self.specs.get(service);
        spec.is_some_and(|spec| !spec.publishes_not_ready)
    }

    fn is_load_balancer(&self, service: &ObjectKey) -> bool {
        let spec = self.specs.get(service);
        spec.is_some_and(|spec| spec.is_load_balancer)
    }

    /// Whether a node advertises a route to the Service only while it has a ready pod of the Service.
    fn is_local_bgp(&self, service: &ObjectKey) -> bool {
        let ip = self
            .specs
            .get(service)
            .and_then(|spec| spec.local_policy_ip);
        ip.is_some_and(|ip| self.bgp_prefixes.iter().any(|prefix| prefix.contains(&ip)))
    }
}

/// What is known of the Services of all pods.
#[derive(Debug, Default)]
pub enum Services {
    /// The controller has not listed the EndpointSlices yet, or its RBAC does not permit that. No pod is marked, because any pod could be
    /// the only one of its Service.
    #[default]
    Unknown,
    /// By the name of the EndpointSlice.
    Known(BTreeMap<ObjectKey, Slice>),
}

impl Services {
    /// Replaces or deletes an EndpointSlice.
    pub fn set(&mut self, name: ObjectKey, slice: Option<Slice>) {
        let Self::Known(slices) = self else {
            return;
        };
        match slice {
            Some(slice) => drop(slices.insert(name, slice)),
            None => drop(slices.remove(&name)),
        }
    }

    /// The EndpointSlices, with their names, in which one of these pods is ready.
    pub fn slices_with_ready(
        &self,
        pods: &BTreeSet<ObjectKey>,
    ) -> impl Iterator<Item = (&ObjectKey, &Slice)> {
        let slices = match self {
            Self::Unknown => None,
            Self::Known(slices) => Some(slices),
        };
        let namespaces: BTreeSet<&str> = pods.iter().map(ObjectKey::namespace).collect();
        slices
            .into_iter()
            .flatten()
            .filter(move |(name, _)| namespaces.contains(name.namespace()))
            .filter(|(name, slice)| {
                slice.endpoints.iter().any(|endpoint| {
                    endpoint.is_ready
                        && pods.contains(&ObjectKey::new(name.namespace(), &endpoint.pod))
                })
            })
    }

    /// Those of a node's pods that can be marked NotReady. That must take traffic away from the pod, and all its Services must be able to
    /// do without it. Endpoints on a `reported` node do not count as ready.
    pub(super) fn replaceable(
        &self,
        specs: &ServiceSpecs,
        node: &str,
        dead_for: Duration,
        pods: &[Pod],
        reported: &BTreeSet<Arc<str>>,
    ) -> BTreeSet<ObjectKey> {
        let Self::Known(slices) = self else {
            return BTreeSet::new();
        };
        let mut endpoints_of_service: BTreeMap<&ObjectKey, Vec<&Endpoint>> = BTreeMap::new();
        let mut services_of_pod: BTreeMap<ObjectKey, BTreeSet<&ObjectKey>> = BTreeMap::new();
        for Slice { service, endpoints } in slices.values() {
            let all = endpoints_of_service.entry(service).or_default();
            all.extend(endpoints);
            for endpoint in endpoints.iter().filter(|endpoint| *endpoint.node == *node) {
                let pod = ObjectKey::new(service.namespace(), &endpoint.pod);
                services_of_pod.entry(pod).or_default().insert(service);
            }
        }
        let is_ready =
            |endpoint: &&Endpoint| endpoint.is_ready && !reported.contains(&endpoint.node);
        let can_do_without = |service: &ObjectKey, pod: &Pod| {
            let mut others = endpoints_of_service
                .get(service)
                .into_iter()
                .flatten()
                .filter(|endpoint| *endpoint.pod != *pod.key.name());
            others.clone().any(is_ready) && (!pod.is_sensitive || others.all(is_ready))
        };
        let benefits = |service: &ObjectKey, pod: &Pod| {
            specs.follows_readiness(service)
                && (!pod.is_sensitive || specs.is_load_balancer(service))
        };
        let must_wait =
            |service: &ObjectKey| dead_for < LOCAL_BGP_DELAY && specs.is_local_bgp(service);
        pods.iter()
            .filter(|pod| {
                services_of_pod.get(&pod.key).is_some_and(|services| {
                    services.iter().any(|service| benefits(service, pod))
                        && services.iter().all(|service| can_do_without(service, pod))
                        && !services.iter().any(|service| must_wait(service))
                })
            })
            .map(|pod| pod.key.clone())
            .collect()
    }
}
