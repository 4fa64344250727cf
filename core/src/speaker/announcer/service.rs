//! The fields of Services and their endpoints that the speaker needs.

use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use ferrolb_compat::Format;

use super::bgp::routes::Advertisement;
use super::claims::Interfaces;
use super::election::ElectionRules;
use super::moves::Move;
use super::ping::SourceRanges;
use crate::config::Protocol;
use crate::speaker::handover::Backends;
use crate::view::{Endpoint, Labels, ObjectKey, ObjectReference, PortNames};

/// Endpoints may arrive before their Service.
#[derive(Debug, Default)]
pub(super) struct Entry {
    /// The Service, if it has type LoadBalancer.
    pub(super) service: Option<Box<LoadBalancer>>,
    /// The port names of the endpoints, if known.
    pub(super) port_names: Option<PortNames>,
    pub(super) endpoints: Endpoints,
    /// Counts the updates of the endpoints.
    pub(super) endpoints_revision: u32,
    /// `None`: the Service has no EndpointSlices.
    pub(super) backends: Option<Backends>,
}

#[derive(Debug, Default)]
pub(super) struct LoadBalancer {
    pub(super) uid: Arc<str>,
    /// Whether another load balancer should handle the Service.
    pub(super) has_other_class: bool,
    /// Whether externalTrafficPolicy is Local.
    pub(super) is_local: bool,
    pub(super) has_selector: bool,
    /// Whether the Service is announced without endpoints, for example because a proxy in the network of the nodes serves it.
    pub(super) needs_no_endpoint: bool,
    /// The addresses in the Service's status. Empty if one is invalid.
    pub(super) addresses: Arc<[IpAddr]>,
    /// An entry that is not an address, for example one with only a host name.
    pub(super) invalid_address: Option<Box<str>>,
    pub(super) port_names: Vec<String>,
    /// See [`crate::view::Service::open_port`].
    pub(super) open_port: Option<u16>,
    /// `None`: the Service admits all clients.
    pub(super) source_ranges: Option<SourceRanges>,
    /// The Service's labels, by which advertisements select it.
    pub(super) labels: Labels,
    /// Whether the Service requests that its addresses move to this node.
    pub(super) is_moved: bool,
    /// The node that has won the Service's election.
    pub(super) winner: Option<Arc<str>>,
    /// Set while the Service has a layer 2 advertisement and a ready endpoint. Only then does its winner count for a shared IP.
    pub(super) freedom: Option<Freedom>,
    /// The node that announces the Service's first IP by layer 2: the winner, or that of another Service with this IP.
    pub(super) owner: Option<Arc<str>>,
    /// The node that was elected before `owner`, until this node has taken over from it.
    pub(super) former_owner: Option<Arc<str>>,
    /// The last few times that this node has started to announce the Service by layer 2, the oldest first.
    pub(super) moves: Box<[Move]>,
    /// The address that this node holds for the Service.
    pub(super) held: Option<IpAddr>,
    /// Since when the number of pods has differed from the advertised number.
    pub(super) differs_since: Option<Instant>,
    /// What this speaker announces, by [`Protocol`].
    pub(super) announced: [Option<Announced>; 2],
}

impl LoadBalancer {
    pub(super) fn readiness<'a>(&self, endpoints: &'a Endpoints, format: Format) -> &'a Readiness {
        if self.needs_no_endpoint {
            &EVERYWHERE
        } else {
            endpoints.by(format)
        }
    }

    pub(super) fn set_owner(&mut self, owner: Option<Arc<str>>, election: &mut ElectionRules) {
        let is_ours = owner.as_ref() == Some(&election.this_node);
        let held = self.addresses.first().copied().filter(|_| is_ours);
        if held != self.held {
            if let Some(ip) = held {
                election.ownership.take(ip, &self.addresses);
            }
            if let Some(ip) = self.held {
                election.ownership.release(ip);
            }
            self.held = held;
        }
        let before = std::mem::replace(&mut self.owner, owner);
        if before.is_some() && before != self.owner {
            self.former_owner = before;
        }
    }

    pub(super) fn reference(&self, key: &ObjectKey) -> ObjectReference {
        ObjectReference::new("Service", key, &self.uid)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Announced {
    pub(super) pool: Arc<str>,
    pub(super) addresses: Arc<[IpAddr]>,
    pub(super) how: How,
}

/// How a protocol announces a Service, according to the Service's advertisements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum How {
    Layer2(Interfaces),
    /// With the number of pods that is advertised to routers, see [`super::weights`]; 0: none.
    Bgp(Arc<[Arc<Advertisement>]>, u16),
}

impl How {
    pub(super) fn protocol(&self) -> Protocol {
        match self {
            Self::Layer2(_) => Protocol::Layer2,
            Self::Bgp(..) => Protocol::Bgp,
        }
    }
}

/// Endpoints may arrive before the configuration, so this holds the readiness under the rules of each configuration format.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Endpoints {
    /// Whether there are pods, ready or not.
    pub(super) exist: bool,
    ready: Readiness,
    /// The readiness with [`Format::serving_endpoints`], if that makes a difference.
    serving: Option<Box<Readiness>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Readiness {
    pub(super) any: bool,
    /// The nodes with a ready endpoint, sorted.
    pub(super) nodes: Box<[Arc<str>]>,
    pub(super) any_for_bgp: bool,
    /// How many endpoints that count for BGP are on this node.
    pub(super) local_for_bgp: u16,
}

impl Endpoints {
    pub(super) fn new(endpoints: &[Endpoint], this_node: &str) -> Self {
        // MetalLB 0.12 ignores for BGP what another entry lists as not ready. For layer 2, each entry counts on its own.
        let not_ready: HashSet<&str> = endpoints
            .iter()
            .filter(|endpoint| !endpoint.ready)
            .map(|endpoint| &*endpoint.address)
            .collect();
        let ready = endpoints.iter().filter(|endpoint| endpoint.ready);
        let for_bgp = ready
            .clone()
            .filter(|endpoint| !not_ready.contains(&*endpoint.address));
        let ready = Readiness::new(ready, for_bgp, this_node);
        let serving = endpoints.iter().filter(|endpoint| endpoint.serving);
        let serving = Readiness::new(serving.clone(), serving, this_node);
        Self {
            exist: !endpoints.is_empty(),
            serving: (serving != ready).then(|| Box::new(serving)),
            ready,
        }
    }

    pub(super) fn by(&self, format: Format) -> &Readiness {
        match &self.serving {
            Some(serving) if format.serving_endpoints() => serving,
            _ => &self.ready,
        }
    }
}

/// The readiness of a Service that needs no endpoint.
pub(super) static EVERYWHERE: LazyLock<Readiness> = LazyLock::new(|| Readiness {
    any: true,
    any_for_bgp: true,
    ..Readiness::default()
});

impl Readiness {
    fn new<'a>(
        all: impl Iterator<Item = &'a Endpoint> + Clone,
        for_bgp: impl Iterator<Item = &'a Endpoint> + Clone,
        this_node: &str,
    ) -> Self {
        let nodes: BTreeSet<&Arc<str>> = all
            .clone()
            .filter_map(|endpoint| endpoint.node.as_ref())
            .collect();
        let is_here = |endpoint: &&Endpoint| endpoint.node.as_deref() == Some(this_node);
        let here = for_bgp.clone().filter(is_here);
        Self {
            any: all.clone().next().is_some(),
            nodes: nodes.into_iter().cloned().collect(),
            any_for_bgp: for_bgp.clone().next().is_some(),
            local_for_bgp: here.fold(0, |sum, endpoint| sum.saturating_add(endpoint.pods)),
        }
    }

    pub(super) fn is_on(&self, node: &str) -> bool {
        self.nodes
            .binary_search_by(|other| (**other).cmp(node))
            .is_ok()
    }
}

/// How easily a Service can do with another node than its winner. The winner of the Service with the least freedom announces a shared IP,
/// because that node is the most likely to suit the other Services too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Freedom {
    /// With externalTrafficPolicy Local, the number of nodes with a ready endpoint. Otherwise the maximum.
    pub(super) serving_nodes: u16,
    /// Whether an advertisement of the Service selects all nodes.
    pub(super) allows_all_nodes: bool,
    /// Both IPs of a dual-stack Service should stay on one node.
    pub(super) is_single_stack: bool,
}
