//! Kubernetes objects with only the required fields, and their changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

pub use self::configuration::{
    ConfigSnapshot, ConfigSource, Evidence, RESOURCE_KINDS, SETTINGS_KEY,
};
use crate::ip_conflicts::Records;

mod configuration;

/// `namespace/name`, cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct ObjectKey(Arc<str>);

impl From<String> for ObjectKey {
    fn from(key: String) -> Self {
        Self(key.into())
    }
}

impl From<ObjectKey> for String {
    fn from(key: ObjectKey) -> Self {
        key.as_str().to_owned()
    }
}

impl ObjectKey {
    pub fn new(namespace: &str, name: &str) -> Self {
        Self(format!("{namespace}/{name}").into())
    }

    pub fn namespace(&self) -> &str {
        self.0
            .split_once('/')
            .map_or("", |(namespace, _)| namespace)
    }

    pub fn name(&self) -> &str {
        self.0.split_once('/').map_or(&*self.0, |(_, name)| name)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Annotations of other load balancers, each with the name of MetalLB's equivalent without its prefix.
pub const FOREIGN_ANNOTATIONS: [(&str, &str); 9] = [
    ("eip.openelb.kubesphere.io/v1alpha1", "loadBalancerIPs"),
    ("eip.openelb.kubesphere.io/v1alpha2", "address-pool"),
    ("io.cilium/lb-ipam-ips", "loadBalancerIPs"),
    ("kube-vip.io/loadbalancerIPs", "loadBalancerIPs"),
    ("lbipam.cilium.io/ips", "loadBalancerIPs"),
    ("lbipam.cilium.io/sharing-key", "allow-shared-ip"),
    ("purelb.io/addresses", "loadBalancerIPs"),
    ("purelb.io/allow-shared-ip", "allow-shared-ip"),
    ("purelb.io/service-group", "address-pool"),
];

/// The annotations by which a Service requests something, without their prefix.
pub const REQUESTS: [&str; 3] = ["address-pool", "loadBalancerIPs", "allow-shared-ip"];

/// Whether an annotation was probably written for this load balancer, perhaps with a mistake in its prefix.
pub fn is_for_us(key: &str) -> bool {
    let name = key.rsplit('/').next().unwrap_or_default();
    let is_foreign = FOREIGN_ANNOTATIONS
        .iter()
        .any(|(foreign, _)| *foreign == key);
    key.starts_with("metallb.") || REQUESTS.contains(&name) && !is_foreign
}

/// The labels of an object.
pub type Labels = BTreeMap<String, String>;

/// The finalizer that Kubernetes' service controller adds for a cloud provider, such as k3s's ServiceLB.
pub const CLEANUP_FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Service {
    pub key: ObjectKey,
    /// Empty in standalone mode.
    pub uid: Arc<str>,
    pub resource_version: Arc<str>,
    /// Whether a field that FerroLB reads could not be decoded. The controller then leaves the status alone. Speakers do not need it.
    pub is_incomplete: bool,
    pub labels: Labels,
    /// Annotations `metallb.io/address-pool`, `loadBalancerIPs` and `allow-shared-ip`, without the prefix. Only used with custom
    /// resources, where they take precedence over those of `metallb.universe.tf`.
    pub new_annotations: BTreeMap<String, String>,
    /// Whether the Service is announced without endpoints.
    pub needs_no_endpoint: bool,
    /// The node that should announce the Service by layer 2 from now on, if that node can.
    pub move_to: Option<Arc<str>>,
    /// Annotation `ip-allocated-from-pool`, which shows the pool of the addresses. Some users mistake it for a request.
    pub allocated_from: Option<String>,
    /// Whether kube-vip has put the address on a node.
    pub is_on_kube_vip: bool,
    /// The finalizers that the Service waits for. Empty unless it is being deleted.
    pub pending_finalizers: Vec<String>,
    /// The first few unknown annotations that look like MetalLB's, and those in [`FOREIGN_ANNOTATIONS`] whose MetalLB equivalent is not set.
    pub unknown_annotations: Vec<String>,
    /// Whether `spec.ipFamilyPolicy` is `PreferDualStack`.
    pub prefers_dual_stack: bool,
    pub is_load_balancer: bool,
    pub load_balancer_class: Option<String>,
    /// `spec.clusterIPs`, or `spec.clusterIP` on servers before 1.20, as written (`None` is a possible entry).
    pub cluster_ips: Vec<String>,
    /// `spec.loadBalancerIP`, or empty.
    pub load_balancer_ip: String,
    /// `spec.externalIPs`, which FerroLB does not announce.
    pub external_ips: Vec<IpAddr>,
    /// Whether `spec.externalTrafficPolicy` is `Local`.
    pub local_traffic_policy: bool,
    pub internal_traffic: InternalTraffic,
    /// Whether `spec.loadBalancerSourceRanges` allows only some clients.
    pub has_source_ranges: bool,
    /// The entries of `spec.loadBalancerSourceRanges` that are valid subnets.
    pub source_ranges: Vec<IpNet>,
    /// Whether an annotation disables all TCP probes of the Service: those for reachability, and the check after a reboot.
    pub declines_probes: bool,
    /// `spec.publishNotReadyAddresses`.
    pub publishes_not_ready: bool,
    pub selector: BTreeMap<String, String>,
    pub ports: Vec<Port>,
    /// The names of the ports. A name can be empty.
    pub port_names: Vec<String>,
    /// Annotation `metallb.universe.tf/address-pool`.
    pub annotation_pool: Option<String>,
    /// Annotation `metallb.universe.tf/loadBalancerIPs`.
    pub annotation_ips: Option<String>,
    /// Annotation `metallb.universe.tf/allow-shared-ip`, or empty.
    pub sharing_key: String,
    /// Whether that annotation exists without a value. It shares nothing then, but MetalLB's speaker only checks whether it exists.
    pub has_empty_sharing_key: bool,
    /// `status.loadBalancer.ingress[].ip` as written. Empty for an entry that has only a host name.
    pub ingress: Vec<String>,
}

/// Which endpoints kube-proxy selects for the connections of a node to a cluster IP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum InternalTraffic {
    /// Each connection can go to another endpoint.
    #[default]
    Spread,
    /// If the node has an endpoint, all connections may go there: `trafficDistribution: PreferSameNode` or `sessionAffinity: ClientIP`.
    MayStayLocal,
    /// `internalTrafficPolicy: Local`.
    Local,
}

/// A port of a Service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Port {
    /// `TCP`, `UDP` or `SCTP`, as written; `TCP` where absent.
    pub protocol: Arc<str>,
    pub port: u16,
}

/// All endpoints of a Service, from Endpoints or EndpointSlices.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Endpoints {
    pub service: ObjectKey,
    /// One entry per address and subset or slice: an address may occur several times.
    pub endpoints: Vec<Endpoint>,
    /// `None`: there are no EndpointSlices, and an Endpoints object omits terminating pods.
    pub ips: Option<EndpointIps>,
    /// The names of the endpoints' ports, if they are known.
    pub port_names: Option<PortNames>,
}

/// The sorted IPs of all endpoints of a Service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EndpointIps {
    /// The endpoints that are ready or terminating.
    pub working: Arc<[IpAddr]>,
    pub unready: Arc<[IpAddr]>,
}

impl EndpointIps {
    /// Merges the IPs of several EndpointSlices.
    pub fn union(all: &[&Self]) -> Self {
        let working: Vec<_> = all.iter().map(|ips| &ips.working).collect();
        let unready: Vec<_> = all.iter().map(|ips| &ips.unready).collect();
        Self {
            working: crate::ip::union(&working),
            unready: crate::ip::union(&unready),
        }
    }

    pub fn count(&self) -> usize {
        self.working.len() + self.unready.len()
    }
}

/// A set of names. A speaker keeps two for each Service, and even the smallest `BTreeSet` would take 280 bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortNames(Box<[String]>);

impl PortNames {
    pub fn contains(&self, name: &String) -> bool {
        self.0.binary_search(name).is_ok()
    }

    pub fn iter(&self) -> impl Iterator<Item = &String> {
        self.0.iter()
    }
}

impl FromIterator<String> for PortNames {
    fn from_iter<I: IntoIterator<Item = String>>(names: I) -> Self {
        Self(BTreeSet::from_iter(names).into_iter().collect())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Endpoint {
    pub address: Arc<str>,
    pub node: Option<Arc<str>>,
    /// Whether the endpoint is ready (an absent condition counts as ready).
    pub ready: bool,
    /// Whether the endpoint is ready, or terminating but still serving.
    pub serving: bool,
    /// The number of ready endpoints on the same node that this entry represents, or 1.
    pub pods: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Node {
    pub name: Arc<str>,
    pub labels: Labels,
    /// Condition `Ready` is `True` (absent counts as ready).
    pub ready: bool,
    pub network: NetworkCondition,
    pub drain: DrainRequest,
    /// `spec.unschedulable`, which `kubectl cordon` and `kubectl drain` set.
    pub is_cordoned: bool,
    pub addresses: Vec<IpAddr>,
    /// `spec.podCIDRs`.
    pub pod_networks: Vec<IpNet>,
}

/// The annotation that `ferrolb drain` sets on a Node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum DrainRequest {
    #[default]
    None,
    /// The node announces nothing that another node can announce.
    Drain,
    /// The node also ends its connections to the IPs that other nodes announce.
    Reset,
}

impl DrainRequest {
    /// Every value but `false` is a drain, because users also set the annotation by hand, and the Node keeps it across upgrades.
    pub fn of_annotation(value: Option<&str>) -> Self {
        match value {
            None | Some("false") => Self::None,
            Some("reset") => Self::Reset,
            Some(_) => Self::Drain,
        }
    }

    pub fn annotation(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Drain => Some("true"),
            Self::Reset => Some("reset"),
        }
    }
}

/// A Node's condition `NetworkUnavailable`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NetworkCondition {
    /// The condition is absent, or not `True`.
    #[default]
    Available,
    /// calico-node has set the condition because it stops, as it does for each restart.
    CalicoIsDown,
    /// The condition is `True` for any other reason.
    Unavailable,
}

/// The object that an Event is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectReference {
    /// `Service`, `ConfigMap` or `Node`, or one of [`RESOURCE_KINDS`].
    pub kind: &'static str,
    /// The namespace is empty for a Node.
    pub key: ObjectKey,
    /// Empty if unknown.
    pub uid: Arc<str>,
}

impl ObjectReference {
    /// `kubectl describe` finds Events about a Node by its name in the UID, as the kubelet writes them.
    pub(crate) fn node(name: &Arc<str>) -> Self {
        Self::new("Node", &ObjectKey::new("", name), name)
    }

    /// The kind with this name, if controller or speaker watch it, and so can report a problem about it.
    pub fn watched_kind(name: &str) -> Option<&'static str> {
        [
            "ConfigMap",
            "ConfigurationState",
            "EndpointSlice",
            "Endpoints",
            "Lease",
            "Namespace",
            "Node",
            "Secret",
            "Service",
        ]
        .into_iter()
        .chain(RESOURCE_KINDS)
        .find(|kind| *kind == name)
    }

    pub fn new(kind: &'static str, key: &ObjectKey, uid: &Arc<str>) -> Self {
        let (key, uid) = (key.clone(), uid.clone());
        Self { kind, key, uid }
    }
}

impl fmt::Display for ObjectReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A Node has no namespace.
        let key = self.key.as_str().trim_start_matches('/');
        write!(f, "{} {key}", self.kind)
    }
}

/// A Kubernetes Event to record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubernetesEvent {
    pub about: ObjectReference,
    /// Whether the type is `Warning` or `Normal`.
    pub warning: bool,
    pub reason: &'static str,
    pub message: String,
}

impl Service {
    pub fn reference(&self) -> ObjectReference {
        ObjectReference::new("Service", &self.key, &self.uid)
    }

    /// Whether the Service requests specific IPs, and so accepts no others.
    pub(crate) fn requests_ip(&self) -> bool {
        !self.load_balancer_ip.is_empty()
            || self.annotation_ips.is_some()
            || self.new_annotations.contains_key("loadBalancerIPs")
    }

    /// Whether the Service has the annotation `allow-shared-ip`, with either prefix and any value.
    pub(crate) fn has_sharing_annotation(&self) -> bool {
        !self.sharing_key.is_empty()
            || self.has_empty_sharing_key
            || self.new_annotations.contains_key("allow-shared-ip")
    }

    /// The first TCP port, if all clients may use it.
    pub fn open_port(&self) -> Option<u16> {
        let mut ports = self
            .ports
            .iter()
            .filter(|_| !self.has_source_ranges && !self.declines_probes);
        ports
            .find(|port| &*port.protocol == "TCP")
            .map(|port| port.port)
    }
}

/// A new status for a Service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StatusWrite {
    pub key: ObjectKey,
    /// The write must fail if the Service has another version.
    pub resource_version: Arc<str>,
    /// `status.loadBalancer.ingress[].ip`.
    pub addresses: Vec<IpAddr>,
    /// The annotation `metallb.io/ip-allocated-from-pool`. Empty removes it, `None` leaves it as it is.
    pub pool: Option<String>,
    /// How often another controller has overwritten our addresses in quick succession, beyond the tolerated number. Such writes are delayed.
    pub replaced: u32,
    /// The Events to record once the addresses are written. Until then, another controller may still decide differently.
    pub events: Vec<KubernetesEvent>,
}

/// A kind of object that is watched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// The ConfigMap, and the custom resources if it has no configuration.
    Config,
    Services,
    /// Endpoints or EndpointSlices.
    Endpoints,
    Nodes,
    /// The speakers' pods.
    Speakers,
}

/// Whether a component can use the API server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ApiAccess {
    #[default]
    Working,
    Unreachable,
    /// The API server responds with HTTP 401.
    TokenRejected,
}

/// An object that is used without a field that FerroLB reads, because the field cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UndecodableObject {
    pub about: ObjectReference,
    /// A path such as `spec.ports.port`.
    pub field: String,
}

/// The speakers' pods, without terminating ones.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SpeakerPods {
    /// The nodes with a Ready pod.
    pub ready: BTreeSet<Arc<str>>,
    /// The node and the IP of each pod that has both. Memberlist joins these IPs.
    pub ips: BTreeSet<(Arc<str>, IpAddr)>,
}

impl SpeakerPods {
    /// Ready pods on these nodes, whose IPs are unknown.
    pub fn ready_on(nodes: impl IntoIterator<Item = impl Into<Arc<str>>>) -> Self {
        Self {
            ready: nodes.into_iter().map(Into::into).collect(),
            ips: BTreeSet::new(),
        }
    }

    pub fn addresses(&self) -> BTreeSet<IpAddr> {
        self.ips.iter().map(|(_, ip)| *ip).collect()
    }
}

/// A change of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// All configuration objects, whenever any of them has changed.
    Config(ConfigSnapshot),
    /// A Service of any type.
    Service(Box<Service>),
    ServiceDeleted(ObjectKey),
    /// The reported Services may be wrong until the next [`Change::Synced`], for example because etcd was restored from a snapshot.
    ServicesOutdated,
    /// The last list of Services began after the takeover with this number, by which the controller became the leader.
    ServicesListedAfterTakeover(u32),
    /// All endpoints of a Service, merged from its slices or subsets.
    Endpoints(Endpoints),
    EndpointsDeleted(ObjectKey),
    /// The watch of the endpoints has been interrupted (`false`), or reports changes again.
    EndpointsWatched(bool),
    Node(Node),
    NodeDeleted(Arc<str>),
    /// The ConfigMap `ferrolb-taken-addresses`. `None`: it does not exist.
    IpConflicts(Option<Box<Records>>),
    /// RBAC does not let the controller publish its probe request.
    ProbesForbidden,
    /// The endpoints of the Service `default/kubernetes`.
    ApiServers(BTreeSet<IpAddr>),
    /// The IPs at which nodes and users reach the API servers.
    ControlPlaneEndpoint(BTreeSet<IpAddr>),
    /// Only needed if a pool selects namespaces by their labels; see `Config::needs_namespaces`.
    Namespace {
        name: Arc<str>,
        labels: Labels,
    },
    NamespaceDeleted(Arc<str>),
    /// `None` if no pod labels are configured or listing is forbidden.
    Speakers(Option<SpeakerPods>),
    /// All undecodable objects, whenever they have changed.
    Undecodable(Vec<UndecodableObject>),
    /// All objects of this kind have been reported. Repeated after each complete list.
    Synced(Kind),
}
