//! Why something does not work. Decisions return reasons, which Events, logs, metrics and commands show.
//!
//! This is the only list; [`text`] has the texts, [`advice`] how to correct them, and [`report`] decides when to show them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_compat::shorten;
use ferrolb_protocols::bgp::{PeerKey, SessionError};
use ferrolb_protocols::layer2::Problem as Found;
use ferrolb_protocols::layer2::client::Outcome;
use ipnet::IpNet;

use crate::config::pool_index::PoolError;
use crate::ip::{FamilyError, IpFamily};
use crate::ip_conflicts::{IpOwner, Reply};
use crate::view::{ObjectKey, ObjectReference, Port};

mod advice;
mod bgp;
pub mod causes;
pub mod report;
mod text;

pub use advice::closest_annotations;

/// At most this many names are kept: thousands of Services may share an address.
pub const MAX_NAMES: usize = 5;

/// Advice links to the manual by URL, because the reader of an Event has no checkout.
pub const MANUAL: &str = "https://github.com/ferrolb/ferrolb/blob/main/docs";

/// How the programs' log message begins. Commands find it in the log of a pod that is not ready, also of another release.
pub const NO_API_SERVER: &str = "cannot reach the API server";

/// How much reasons quote of a text that users wrote. An annotation can have 256 KiB, and anyone can read `/problems`.
const MAX_QUOTED: usize = 100;

/// The text, or its beginning if it is long.
pub(crate) fn excerpt(text: &str) -> String {
    shorten(text, MAX_QUOTED)
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub about: ObjectReference,
    pub reason: Reason,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// No configuration was valid since the start. `None`: there is none.
    NoConfiguration(Option<ObjectReference>),
    NoFreeAddress {
        family: IpFamily,
        /// The pool that the Service requests.
        requested: Option<String>,
        pools: Vec<(String, PoolReason)>,
    },
    UnknownPool {
        pool: String,
        /// Those that the Service can use.
        known: Vec<String>,
    },
    AddressNotAllowed {
        addresses: Vec<IpAddr>,
        why: PoolError,
        offer: Option<Box<Offer>>,
    },
    /// The configuration lacks something.
    Configuration(Box<Reason>, Place),
    /// The requested addresses are not in the requested pool.
    OtherPool {
        addresses: Vec<IpAddr>,
        pool: String,
        offer: Option<Box<Offer>>,
    },
    /// The requested pool, or that of the requested addresses.
    PoolReserved {
        pool: String,
        /// Who may use it, such as `Services with exposure=internal`.
        users: String,
        /// Empty if the Service requests none.
        addresses: Vec<IpAddr>,
        offer: Option<Box<Offer>>,
    },
    AddressInUse {
        service: ObjectKey,
        address: IpAddr,
        holders: Vec<ObjectKey>,
        why: SharingConflict,
        /// Whether they could not share it anyway.
        has_same_port: bool,
    },
    PortInUse {
        port: Port,
        address: IpAddr,
        by: ObjectKey,
    },
    /// An external device or `ferrolb vip` has the IP.
    AddressTaken {
        address: IpAddr,
        owner: Reply,
        result: Taken,
    },
    /// The IP is the default gateway of the node that would announce it.
    DefaultGateway {
        address: IpAddr,
        node: Arc<str>,
    },
    /// IPVS makes the IP local on every node, although the cluster depends on its owner.
    HiddenByIpvs {
        address: IpAddr,
        owner: IpOwner,
    },
    InvalidRequest {
        why: RequestError,
        keeps_address: bool,
    },
    WrongFamily {
        addresses: Vec<IpAddr>,
        family: IpFamily,
    },
    /// A Service that prefers both families lacks this one, which only another pool than its own has.
    OneFamily {
        missing: IpFamily,
        pool: String,
        other: String,
    },
    InvalidClusterIps {
        why: FamilyError,
        keeps_address: bool,
    },
    /// A pool selects namespaces by their labels, and the controller does not know the one of the Service.
    UnknownNamespace,
    /// The status has several addresses, some of them from our pools.
    UnclearStatus(FamilyError),
    StatusRefused(String),
    /// Another program replaces our addresses in the status.
    OtherWriter {
        ours: Vec<IpAddr>,
        theirs: Vec<String>,
    },
    /// The names of annotations without an effect.
    AnnotationIgnored(Vec<String>),
    /// An annotation of a Service that is not of type LoadBalancer.
    OtherType(String),
    /// A label with the name of an annotation.
    LabelIgnored(String),
    /// An address of a pool in `spec.externalIPs`.
    ExternalIp(IpAddr),
    /// No advertisement selects the pool, or none of those that do selects the Service.
    NoAdvertisement {
        pool: String,
        selects_pool: bool,
    },
    NoBgpPeer(String),
    NoEndpoint {
        addresses: Vec<IpAddr>,
        why: EndpointReason,
    },
    /// The endpoints have no port with this name.
    NoPort(String),
    /// No node can announce it.
    NoNode {
        address: IpAddr,
        nodes: Vec<(Arc<str>, NodeReason)>,
        /// The labels of the nodes that the advertisements select, such as `rack=west`, or empty.
        selected: String,
    },
    /// No BGP peer has the route to an address.
    NoRoute {
        address: IpAddr,
        /// Whether a node announces it by layer 2.
        has_layer2: bool,
        /// Names or addresses.
        peers: Vec<(String, PeerReason)>,
    },
    /// The speaker has another configuration than the controller, or another program has written the status.
    OutsidePools {
        addresses: Vec<IpAddr>,
        why: PoolError,
    },
    InvalidStatus(String),
    InterfaceMissing {
        address: IpAddr,
        interfaces: Arc<[String]>,
        node: Arc<str>,
    },
    /// What layer 2 has found, and on which node.
    Layer2(Found, Arc<str>),
    /// A speaker on another node gets no answer.
    NoAnswer {
        address: IpAddr,
        /// The TCP port that was tried.
        port: Option<u16>,
        /// The node that announces it.
        node: Arc<str>,
        why: Outcome,
        /// The node of that speaker, if the address has never answered it.
        never: Option<Arc<str>>,
    },
    /// Layer 2 announces the address on a node that has only these networks.
    OutsideNetworks {
        address: IpAddr,
        node: Arc<str>,
        networks: Vec<IpNet>,
    },
    /// Only BGP announces an address in a network of the nodes.
    RoutedInNetwork {
        address: IpAddr,
        network: IpNet,
    },
    /// The first or the last address of a network.
    NetworkAddress {
        address: IpAddr,
        network: IpNet,
    },
    /// The address is in the network of the pods on this node.
    PodNetwork {
        address: IpAddr,
        node: Arc<str>,
    },
    /// The address of a node in the pool.
    NodeAddress {
        address: IpAddr,
        node: Arc<str>,
    },
    BgpSessionDown {
        peer: PeerKey,
        was_up: bool,
        why: Box<SessionError>,
    },
    /// The BGP session with this peer is established.
    BfdSessionDown(PeerKey),
    ConfigRefused {
        error: String,
        /// What happens without it.
        result: &'static str,
    },
    /// The configuration was deleted. The text says what happens without it.
    ConfigMissing(&'static str),
    /// There is no configuration but this ConfigMap, which has another name than this one.
    ConfigMisnamed(String),
    /// The object has no effect, because the ConfigMap or the custom resources are used.
    ConfigIgnored {
        by_config_map: bool,
    },
    /// The object has no effect, because the load balancer reads only this namespace.
    OtherNamespace(Arc<str>),
    /// Fields of `data.ferrolb` that this release does not know.
    SettingIgnored(Vec<String>),
    /// With what Kubernetes or the log give as the cause, or empty.
    NoController(String),
    /// The speaker on this node is not ready, and why.
    NoSpeaker(Arc<str>, String),
    /// No speaker pod exists, and why.
    NoSpeakers(String),
    /// The pods declare ports, but not the one to which the Service sends connections, such as `TCP 8080`.
    UndeclaredPort {
        target: String,
        declared: Vec<String>,
    },
    /// The selector also fits the pods of these workloads, such as `Job migrate`.
    OtherPods {
        others: Vec<String>,
        serving: String,
    },
    /// These network policies select the pods, and none admits clients to a port.
    NetworkPolicy {
        policies: Vec<String>,
        target: String,
        admits: Admits,
    },
    /// Another object has an annotation that the Service lacks.
    AnnotationElsewhere {
        name: String,
        object: String,
    },
    /// The speaker on this node sees none of the others in memberlist, whose port this is.
    NoGossip(String),
    /// The node does not reply to ping, so its failure cannot be told from that of its speaker.
    NoPing,
    /// The node's speaker has left memberlist and cannot be reached, but Kubernetes still counts its pod as ready.
    NodeDown,
    /// A Service of another `loadBalancerClass` has an IP of our pools.
    OtherClass {
        class: String,
        address: IpAddr,
    },
    /// The metrics of a pod cannot be read.
    Unreachable,
    /// The answers to a client leave by another interface than its requests arrive on.
    OtherWayBack {
        client: IpAddr,
        requests: Box<str>,
        /// The VRF of the interface on which the requests arrive.
        vrf: Option<Box<str>>,
        answers: Box<str>,
        /// A router where the requests arrive.
        gateway: Option<IpAddr>,
        is_dropped: bool,
    },
    /// Another load balancer is installed.
    OtherLoadBalancer,
    /// kube-vip handles the Service, too.
    KubeVip,
    /// The service account of the programs lacks a permission.
    NoPermission {
        verb: &'static str,
        resource: &'static str,
    },
    /// The controller may not mark the pods of a dead node as not ready.
    SlowFailover {
        verb: &'static str,
        resource: &'static str,
    },
    /// The level of pod security that the namespace enforces.
    PodSecurity(String),
    /// The node announces nothing because of its label.
    ExcludedNode,
    /// A control plane node cannot take over the VIP of `ferrolb vip`, or not reliably.
    VipStandby(VipReason),
    TwoAnnouncers {
        ip: String,
        nodes: Vec<Arc<str>>,
    },
}

/// A pool that has a free address for the Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    pub pool: String,
    pub addresses: Vec<IpAddr>,
}

/// Where the configuration is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    /// The newest one, which may have what is missing, is refused because of this object.
    Refused(ObjectReference),
    /// The namespace of the custom resources, and the advertisements there that select no pool, which can be the missing one.
    Namespace(Arc<str>, Vec<String>),
    ConfigMap(ObjectReference),
}

/// What happens with a Service whose address a host has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Taken {
    /// It does not get the address that it requests.
    Refused,
    /// It gets another IP than the first free one.
    Replaced,
    /// It had the IP before the conflict was found.
    Kept,
    NotAnnounced,
}

/// Why a pool has no address for a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PoolReason {
    Full,
    /// Hosts have some of the addresses.
    FullWithHosts(Vec<(IpAddr, IpOwner)>),
    /// The Service cannot share an address that has its sharing key, or the only address: [`Reason::AddressInUse`] or
    /// [`Reason::PortInUse`].
    InUse(Box<Reason>),
    NoAutoAssign,
    /// For others, such as `Services with exposure=internal`.
    Reserved(String),
    NoFamily(IpFamily),
}

/// What is wrong with `ferrolb vip` on a control plane node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VipReason {
    NoPod,
    /// With what Kubernetes gives as the cause, or empty.
    PodNotReady(String),
    /// Its metrics cannot be read.
    Unreachable,
    /// It sees no other member, although other nodes run the pod.
    Isolated,
    ApiServerNotReady,
    ReadinessUnknown,
}

/// Which sources outside the cluster NetworkPolicies admit to a Service with `externalTrafficPolicy: Cluster`, if that is not enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admits {
    Nothing,
    /// Neither the nodes' IPs nor the pod network.
    OnlyClients,
    /// Not the pod network, from which an overlay takes the source IP of forwarded connections.
    OnlyNodes,
}

/// Why a Service has no ready endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointReason {
    NotReady,
    NoPod,
    NoSelector,
}

/// Why a node does not announce an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeReason {
    NoSpeaker,
    NoEndpoint,
    NotSelected,
    Excluded,
    NoNetwork,
    Drained,
    /// The address is that of another node.
    OtherHost,
    /// Clients do not reach it in the network of the address.
    NoLink,
    /// Its interface in the network of the address has only just come back.
    NewLink,
}

/// Why a BGP peer does not have a route. What is closest to a route comes first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerReason {
    /// The sessions are down, with the reason if it is known.
    Down(SessionError),
    /// The sessions do not carry this family.
    NoFamily(IpFamily),
    /// The peer has an error.
    Refused(String),
    /// None of the nodes that advertise the address connects to it. It selects nodes with these labels.
    NoNode(String),
    /// By `data.ferrolb`.
    Disabled,
    /// No advertisement for the address names it.
    NotNamed,
}

/// Why two Services cannot share an address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum SharingConflict {
    Existing,
    New,
    /// The sharing keys differ. That of the other Service stays secret: each Service with it can share the address.
    Key {
        /// Empty where others can read it.
        ours: String,
        is_similar: bool,
    },
    Backend,
}

/// An invalid request for addresses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestError {
    Both,
    Spec(String),
    Annotation(String),
    Family(FamilyError),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Error,
    Warning,
}

impl Severity {
    pub fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
        }
    }
}

/// Makes a function from the table, and a list of the codes, so that the manual can be compared with all of them.
macro_rules! kinds {
    ($($reason:pat => $code:literal, $severity:ident, $event:literal;)*) => {
        #[cfg(test)]
        const CODES: &[&str] = &[$($code),*];

        fn kind(&self) -> (&'static str, Severity, &'static str) {
            match self {
                Self::Configuration(reason, _) => reason.kind(),
                $($reason => ($code, Severity::$severity, $event),)*
            }
        }
    };
}

impl Reason {
    kinds! {
        Self::NoConfiguration(_) => "no-configuration", Error, "AllocationFailed";
        Self::ConfigMisnamed(_) => "no-configuration", Error, "ConfigRefused";
        Self::NoFreeAddress { .. } => "no-free-address", Error, "AllocationFailed";
        Self::UnknownPool { .. } => "unknown-pool", Error, "AllocationFailed";
        Self::AddressNotAllowed { .. } | Self::OtherPool { .. } => "address-not-allowed", Error, "AllocationFailed";
        Self::PoolReserved { .. } => "pool-reserved", Error, "AllocationFailed";
        Self::AddressInUse { .. } => "address-in-use", Error, "AllocationFailed";
        Self::PortInUse { .. } => "port-in-use", Error, "AllocationFailed";
        Self::AddressTaken { result: Taken::Refused, .. } => "address-taken", Error, "AllocationFailed";
        Self::AddressTaken { .. } | Self::DefaultGateway { .. } => "address-taken", Error, "AddressConflict";
        Self::InvalidRequest { keeps_address: false, .. } => "invalid-request", Error, "AllocationFailed";
        Self::InvalidRequest { .. } => "invalid-request", Error, "LoadBalancerFailed";
        Self::WrongFamily { .. } => "wrong-family", Error, "AllocationFailed";
        Self::InvalidClusterIps { keeps_address: false, .. } => "invalid-cluster-ips", Error, "AllocationFailed";
        Self::InvalidClusterIps { .. } => "invalid-cluster-ips", Error, "noclusterIPsIPFamily";
        Self::UnknownNamespace => "unknown-namespace", Error, "AllocationFailed";
        Self::UnclearStatus(_) => "unclear-status", Error, "nolbIPsIPFamily";
        Self::StatusRefused(_) => "status-refused", Error, "InternalError";
        Self::OtherWriter { .. } => "other-writer", Error, "AllocationFailed";
        Self::AnnotationIgnored(_) | Self::LabelIgnored(_) | Self::OtherType(_) | Self::AnnotationElsewhere { .. } => "annotation-ignored", Warning, "AnnotationIgnored";
        Self::ExternalIp(_) => "external-ip", Warning, "announceFailed";
        Self::NoAdvertisement { .. } => "no-advertisement", Error, "announceFailed";
        Self::NoBgpPeer(_) => "no-bgp-peer", Error, "announceFailed";
        Self::NoEndpoint { .. } => "no-endpoint", Error, "announceFailed";
        Self::NoPort(_) => "no-port", Error, "announceFailed";
        Self::NoNode { .. } => "no-node", Error, "announceFailed";
        Self::NoRoute { .. } => "no-route", Error, "announceFailed";
        Self::OutsidePools { .. } | Self::InvalidStatus(_) => "address-outside-pools", Error, "announceFailed";
        Self::InterfaceMissing { .. } => "interface-missing", Error, "announceFailed";
        Self::Layer2(Found::AddressConflict { .. }, _) => "address-conflict", Error, "AddressConflict";
        Self::Layer2(Found::AddressOnHost { .. }, _) | Self::NodeAddress { .. } | Self::HiddenByIpvs { .. } => "address-on-host", Error, "AddressOnHost";
        Self::Layer2(Found::StrictArpOff { .. }, _) => "strict-arp-off", Error, "StrictARPOff";
        Self::Layer2(Found::NoCarrier { .. }, _) => "no-carrier", Warning, "NoCarrier";
        Self::Layer2(Found::RequestsDropped { .. }, _) => "requests-dropped", Warning, "NoAnswer";
        Self::OneFamily { .. } => "one-family", Warning, "LoadBalancerFailed";
        Self::PodNetwork { .. } => "pod-network", Warning, "announceFailed";
        Self::NetworkAddress { .. } => "network-address", Warning, "AddressOnHost";
        Self::NoAnswer { never: None, .. } => "no-answer", Error, "NoAnswer";
        Self::NoAnswer { .. } => "never-answered", Warning, "NoAnswer";
        Self::OutsideNetworks { .. } => "outside-networks", Warning, "announceFailed";
        Self::RoutedInNetwork { .. } => "routed-in-network", Warning, "announceFailed";
        Self::UndeclaredPort { .. } => "undeclared-port", Warning, "announceFailed";
        Self::OtherPods { .. } => "other-pods", Warning, "announceFailed";
        Self::NetworkPolicy { .. } => "network-policy", Warning, "announceFailed";
        Self::BfdSessionDown(_) => "bfd-session-down", Warning, "BFDSessionDown";
        Self::BgpSessionDown { .. } => "bgp-session-down", Error, "BGPSessionDown";
        Self::ConfigRefused { .. } => "config-refused", Error, "ConfigRefused";
        Self::ConfigMissing(_) => "config-missing", Error, "ConfigMissing";
        Self::ConfigIgnored { by_config_map: true } => "config-ignored", Warning, "ResourcesIgnored";
        Self::ConfigIgnored { .. } => "config-ignored", Warning, "ConfigMapIgnored";
        Self::OtherNamespace(_) => "other-namespace", Warning, "AllocationFailed";
        Self::SettingIgnored(_) => "setting-ignored", Warning, "SettingIgnored";
        Self::NoController(_) => "no-controller", Error, "AllocationFailed";
        Self::NoSpeaker(..) | Self::NoSpeakers(_) => "no-speaker", Error, "AllocationFailed";
        Self::VipStandby(_) => "vip-standby", Warning, "AllocationFailed";
        Self::NoGossip(_) => "no-gossip", Warning, "AllocationFailed";
        Self::NoPing => "no-ping", Warning, "SlowFailover";
        Self::NodeDown => "node-down", Warning, "AllocationFailed";
        Self::OtherClass { .. } => "other-class", Warning, "AllocationFailed";
        Self::Unreachable => "unreachable", Warning, "AllocationFailed";
        Self::TwoAnnouncers { .. } => "two-announcers", Error, "AllocationFailed";
        Self::OtherLoadBalancer | Self::KubeVip => "other-load-balancer", Warning, "AllocationFailed";
        Self::NoPermission { .. } => "no-permission", Error, "AllocationFailed";
        Self::SlowFailover { .. } => "slow-failover", Warning, "AllocationFailed";
        Self::PodSecurity(_) => "pod-security", Error, "AllocationFailed";
        Self::ExcludedNode => "excluded-node", Warning, "AllocationFailed";
        Self::OtherWayBack { is_dropped: false, .. } => "other-way-back", Warning, "AllocationFailed";
        Self::OtherWayBack { .. } => "other-way-back", Error, "AllocationFailed";
    }

    /// Stable, for scripts and searches.
    pub fn code(&self) -> &'static str {
        self.kind().0
    }

    pub fn severity(&self) -> Severity {
        self.kind().1
    }

    /// The `reason` of the Event.
    pub fn event(&self) -> &'static str {
        self.kind().2
    }

    /// `selected`: the labels of the nodes that each advertisement selects.
    pub(crate) fn no_node(
        address: IpAddr,
        nodes: Vec<(Arc<str>, NodeReason)>,
        selected: impl Iterator<Item = String>,
    ) -> Self {
        let is_selected = |(_, why): &(_, NodeReason)| *why != NodeReason::NotSelected;
        let selected: BTreeSet<String> = match nodes.iter().all(is_selected) {
            true => BTreeSet::new(),
            false => selected.filter(|labels| !labels.is_empty()).collect(),
        };
        let selected: Vec<String> = selected.into_iter().take(MAX_NAMES).collect();
        Self::NoNode {
            address,
            nodes,
            selected: selected.join(" or "),
        }
    }

    /// Adds where the configuration is, if it can solve this.
    pub(crate) fn in_configuration(self, place: Option<&Place>) -> Self {
        match (&self, place) {
            (
                Self::NoFreeAddress { .. }
                | Self::UnknownPool { .. }
                | Self::AddressNotAllowed { .. }
                | Self::OtherPool { .. }
                | Self::PoolReserved { .. }
                | Self::NoAdvertisement { .. }
                | Self::NoBgpPeer(_)
                | Self::NoRoute { .. }
                | Self::InterfaceMissing { .. }
                | Self::OutsidePools { .. },
                Some(Place::Refused(object)),
            ) => Self::Configuration(Box::new(self), Place::Refused(object.clone())),
            (
                Self::NoConfiguration(None)
                | Self::UnknownPool { .. }
                | Self::AddressNotAllowed { .. }
                | Self::NoAdvertisement { .. }
                | Self::NoBgpPeer(_),
                Some(place),
            ) => Self::Configuration(Box::new(self), place.clone()),
            (Self::NoFreeAddress { pools, .. }, Some(place)) => match place {
                Place::Namespace(_, idle) if !advice::needs_pool(pools) && idle.is_empty() => self,
                Place::ConfigMap(_) if !advice::needs_pool(pools) => self,
                place => Self::Configuration(Box::new(self), place.clone()),
            },
            _ => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_explains_each_code() {
        let manual = include_str!("../../docs/problems.md");
        for code in Reason::CODES {
            assert!(manual.contains(&format!("| `{code}` |")), "{code}");
        }
    }
}
