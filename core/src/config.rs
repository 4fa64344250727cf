//! The configuration model. A [`Config`] is always valid.
//!
//! [`parse`] reads the 0.12 ConfigMap and the custom resources. [`live`] decides which configuration is active.

use ferrolb_compat::Format;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_protocols::bgp::{Origin, PeerKey};
use ipnet::IpNet;
use serde::Serialize;

pub mod advertisements;
pub mod error;
pub mod live;
pub(crate) mod notation;
pub mod parse;
pub mod pool_index;
pub mod settings;
pub mod sources;

use self::advertisements::Advertisements;
use self::error::Diagnostic;
use self::settings::Settings;
use crate::text::MAX_NAMES;
use crate::view::Labels;

/// A validated configuration except for [`Config::invalid_peers`], shaped like the custom resources of MetalLB 0.13. Lists keep the order of the ConfigMap.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Config {
    /// Names are unique, addresses do not overlap.
    pub pools: Vec<Pool>,
    pub l2_advertisements: Advertisements<L2Advertisement>,
    /// Where two advertisements of a pool result in the same route, the later one wins in native mode.
    pub bgp_advertisements: Advertisements<BgpAdvertisement>,
    /// For messages: why an advertisement selects no pool, for the first few such advertisements.
    pub idle_advertisements: Vec<String>,
    /// Community aliases. Only needed to write the configuration: advertisements hold the numbers.
    pub communities: Vec<Community>,
    pub peers: Vec<Peer>,
    /// Only with custom resources. Speakers keep the last valid settings of these peers.
    pub invalid_peers: Vec<InvalidPeer>,
    /// Names are unique.
    pub bfd_profiles: Vec<BfdProfile>,
    /// Settings that the 0.12 format does not have (`data.ferrolb`).
    pub settings: Settings,
    pub format: Format,
}

impl Config {
    /// The layer 2 advertisements of a pool.
    pub fn l2_advertisements_of(&self, pool: &Pool) -> impl Iterator<Item = &L2Advertisement> {
        self.l2_advertisements.of(&pool.name)
    }

    /// Whether a pool has a layer 2 advertisement.
    pub fn has_layer2_pool(&self) -> bool {
        self.pools
            .iter()
            .any(|pool| self.l2_advertisements_of(pool).next().is_some())
    }

    /// Whether a pool overlaps a subnet.
    pub(crate) fn has_pool_in(&self, subnet: &IpNet) -> bool {
        self.pools_in(subnet).next().is_some()
    }

    /// Whether layer 2 announces addresses of a subnet.
    pub(crate) fn has_layer2_pool_in(&self, subnet: &IpNet) -> bool {
        self.pools_in(subnet)
            .any(|pool| self.l2_advertisements_of(pool).next().is_some())
    }

    fn pools_in(&self, subnet: &IpNet) -> impl Iterator<Item = &Pool> {
        let overlaps = move |cidr: &IpNet| cidr.contains(subnet) || subnet.contains(cidr);
        self.pools
            .iter()
            .filter(move |pool| pool.addresses.iter().any(overlaps))
    }

    pub fn bgp_advertisements_of(&self, pool: &Pool) -> impl Iterator<Item = &BgpAdvertisement> {
        self.bgp_advertisements.of(&pool.name)
    }

    /// The addresses of the pools that BGP advertises.
    pub fn bgp_prefixes(&self) -> impl Iterator<Item = IpNet> {
        self.pools
            .iter()
            .filter(|pool| self.bgp_advertisements_of(pool).next().is_some())
            .flat_map(|pool| pool.addresses.iter().copied())
    }

    /// Whether BGP advertises a pool with addresses of this family.
    pub(crate) fn has_bgp_routes(&self, is_ipv6: bool) -> bool {
        self.bgp_prefixes()
            .any(|cidr| cidr.addr().is_ipv6() == is_ipv6)
    }

    /// Whether the controller needs the labels of namespaces.
    pub fn needs_namespaces(&self) -> bool {
        let mut allocations = self.pools.iter().flat_map(|pool| &pool.allocation);
        allocations.any(|allocation| !allocation.namespace_selectors.is_empty())
    }
}

/// `METALLB_BGP_TYPE`: MetalLB's BGP implementation. They differ in what they support and in the attributes of routes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BgpType {
    #[default]
    Native,
    /// Also FRR-K8s.
    Frr,
}

impl fmt::Display for BgpType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Native => "native",
            Self::Frr => "FRR",
        })
    }
}

impl FromStr for BgpType {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "native" => Ok(Self::Native),
            "frr" | "frr-k8s" => Ok(Self::Frr),
            _ => Err("must be native, frr or frr-k8s"),
        }
    }
}

/// Ordered by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    Bgp,
    /// ARP and NDP.
    Layer2,
}

impl Protocol {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Layer2 => "layer2",
            Self::Bgp => "bgp",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pool {
    pub name: String,
    /// In configured order. Host bits are zero; a range is split into the fewest CIDRs that cover it.
    pub addresses: Vec<IpNet>,
    /// Whether Services that do not request a pool or an address may use it.
    pub auto_assign: bool,
    /// Whether IPv4 addresses ending in .0 and .255 are skipped.
    pub avoid_buggy_ips: bool,
    /// Whether Services with different ports share an address, unless they have `externalTrafficPolicy: Local`.
    pub share_ports: bool,
    /// Reserves the pool for some Services.
    pub allocation: Option<ServiceAllocation>,
    /// Whether the pool was recently deleted. Services keep its addresses for a while, but no new ones are assigned.
    pub is_deleted: bool,
}

/// The Services that a pool is reserved for. They use it before other pools.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceAllocation {
    /// Pools with a lower number come first, and those with 0 last.
    pub priority: i64,
    /// Empty for all, unless there are selectors.
    pub namespaces: Vec<String>,
    pub namespace_selectors: Vec<Selector>,
    /// See [`Selector::any`].
    pub service_selectors: Vec<Selector>,
}

impl ServiceAllocation {
    /// Whether a Service may use the pool; `namespace` has the name and labels of its namespace.
    pub(crate) fn allows(&self, namespace: (&str, &Labels), service: &Labels) -> bool {
        let is_any = self.namespaces.is_empty() && self.namespace_selectors.is_empty();
        let (name, labels) = namespace;
        (is_any
            || self.namespaces.iter().any(|other| other == name)
            || self
                .namespace_selectors
                .iter()
                .any(|selector| selector.matches(labels)))
            && Selector::any(&self.service_selectors, service)
    }
}

/// Such as `Services in shop with exposure=internal`.
impl fmt::Display for ServiceAllocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Services")?;
        let mut namespaces = [&self.namespaces[..], &texts(&self.namespace_selectors)].concat();
        namespaces.truncate(MAX_NAMES);
        if !namespaces.is_empty() {
            write!(f, " in {}", namespaces.join(" or "))?;
        }
        if !self.service_selectors.is_empty() {
            let labels = texts(&self.service_selectors).join(" or ");
            write!(f, " with {labels}")?;
        }
        Ok(())
    }
}

fn texts(selectors: &[Selector]) -> Vec<String> {
    let first = selectors.iter().take(MAX_NAMES);
    first.map(ToString::to_string).collect()
}

impl Pool {
    /// Also true for addresses that `avoid_buggy_ips` skips.
    pub fn contains(&self, ip: IpAddr) -> bool {
        self.addresses.iter().any(|cidr| cidr.contains(&ip))
    }

    pub(crate) fn has_family(&self, is_ipv6: bool) -> bool {
        self.addresses
            .iter()
            .any(|cidr| cidr.addr().is_ipv6() == is_ipv6)
    }
}

/// Announces the addresses of pools by ARP and NDP.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct L2Advertisement {
    /// For messages: the name of the custom resource, or of the pool whose `protocol` stands for this advertisement.
    pub name: String,
    /// Names of the pools.
    pub pools: Arc<[String]>,
    /// The nodes that may announce; see [`Selector::any`].
    pub node_selectors: Vec<Selector>,
    /// Weights of nodes. Of the nodes that may announce, those with the highest sum come first.
    pub preferred_nodes: Vec<(u32, Selector)>,
    /// The Services that are announced; see [`Selector::any`].
    pub service_selectors: Vec<Selector>,
    /// The interfaces to announce on. Empty for all.
    pub interfaces: Vec<String>,
}

/// Advertises the addresses of pools to BGP peers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BgpAdvertisement {
    /// Names of the pools.
    pub pools: Arc<[String]>,
    /// Prefix length of IPv4 routes.
    pub aggregation_length: u8,
    /// Prefix length of IPv6 routes.
    pub aggregation_length_v6: u8,
    pub local_pref: u32,
    /// How many more times AS_PATH has the own AS number, for external peers. 0: the setting `as-path-prepend` decides.
    pub as_path_prepend: u8,
    /// The ORIGIN of the routes in native mode. FRR mode always sends IGP.
    pub native_origin: Origin,
    /// RFC 1997. Sorted, without duplicates.
    pub communities: Vec<u32>,
    /// RFC 8092. Sorted, without duplicates.
    pub large_communities: Vec<[u32; 3]>,
    /// Names of the peers. Empty for all.
    pub peers: Vec<String>,
    /// The nodes that advertise; see [`Selector::any`].
    pub node_selectors: Vec<Selector>,
    /// The Services that are advertised; see [`Selector::any`].
    pub service_selectors: Vec<Selector>,
}

/// An alias for a BGP community.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Community {
    pub name: String,
    /// RFC 1997: the AS number in the upper 16 bits.
    pub value: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Peer {
    /// Advertisements select peers by it. Empty in the 0.12 format.
    pub name: String,
    pub my_asn: u32,
    /// 0 accepts any AS other than `my_asn`.
    pub peer_asn: u32,
    /// Whether `peer_asn` follows from `dynamicASN`.
    pub has_dynamic_asn: bool,
    /// Unspecified for the router on `interface`.
    pub peer_address: IpAddr,
    /// The interface of a peer that is configured without an address (unnumbered BGP).
    pub interface: Option<Arc<str>>,
    /// The VRF on the nodes in which the peer is reached.
    pub vrf: Option<Arc<str>>,
    pub source_address: Option<IpAddr>,
    pub peer_port: u16,
    /// Whole seconds: 0, or at least 3.
    pub hold_time: Duration,
    /// At most the hold time. A third of it if not configured.
    pub keepalive_time: Duration,
    pub router_id: Option<IpAddr>,
    /// Nodes that match any of these connect to the peer. Never empty.
    pub node_selectors: Vec<Selector>,
    /// For TCP MD5 (RFC 2385), or empty.
    pub password: String,
    /// Name of a BFD profile, or empty.
    pub bfd_profile: String,
    pub ebgp_multihop: bool,
    /// The delay between connection attempts, instead of an increasing one.
    pub connect_time: Option<Duration>,
    /// Whether the peer keeps the routes while the speaker restarts, if [`settings`] do not say for how long.
    pub graceful_restart: bool,
    /// Whether the peer gets IPv4 and IPv6 routes, not only those of the session's own family.
    pub is_dual_stack: bool,
}

impl Peer {
    /// The peer's address or interface.
    pub fn place(&self) -> String {
        match &self.interface {
            Some(interface) => interface.to_string(),
            None => self.peer_address.to_string(),
        }
    }

    /// A keepalive time of 0 stands for the default. MetalLB's own converter writes it for each peer without that setting.
    pub(crate) fn effective_keepalive_time(&self) -> Duration {
        if self.keepalive_time.is_zero() {
            self.hold_time / 3
        } else {
            self.keepalive_time
        }
    }

    pub(crate) fn key(&self) -> PeerKey {
        let address = SocketAddr::new(self.peer_address, self.peer_port);
        PeerKey::new(address, self.interface.as_ref(), self.vrf.as_ref())
    }

    /// Whether a node with these labels connects to the peer.
    pub fn selects(&self, labels: &Labels) -> bool {
        Selector::any(&self.node_selectors, labels)
    }
}

/// A BGPPeer with an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidPeer {
    pub name: String,
    /// See [`Selector::any`].
    pub node_selectors: Vec<Selector>,
    /// The error, which names the resource.
    pub error: Diagnostic,
}

/// A label selector. Without requirements it matches everything.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Selector {
    /// Sorted by key.
    pub requirements: Vec<Requirement>,
}

impl Selector {
    /// Whether any of the selectors matches. Without selectors everything matches.
    pub(crate) fn any(selectors: &[Self], labels: &Labels) -> bool {
        selectors.is_empty() || selectors.iter().any(|selector| selector.matches(labels))
    }

    /// Such as `rack=west or rack=east`.
    pub(crate) fn describe(selectors: &[Self]) -> String {
        texts(selectors).join(" or ")
    }

    pub(crate) fn matches(&self, labels: &Labels) -> bool {
        self.requirements
            .iter()
            .all(|requirement| requirement.matches(labels))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Requirement {
    pub key: String,
    pub operator: Operator,
    /// Sorted. Empty for `Exists` and `DoesNotExist`.
    pub values: Vec<String>,
}

impl Requirement {
    fn matches(&self, labels: &Labels) -> bool {
        let value = labels.get(&self.key);
        let is_listed = value.is_some_and(|value| self.values.contains(value));
        match self.operator {
            Operator::In => is_listed,
            Operator::NotIn => !is_listed,
            Operator::Exists => value.is_some(),
            Operator::DoesNotExist => value.is_none(),
        }
    }
}

/// As kubectl writes it: `rack=west`, `!spare`.
impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, values) = (&self.key, self.values.join(","));
        match self.operator {
            Operator::In if self.values.len() == 1 => write!(f, "{key}={values}"),
            Operator::In => write!(f, "{key} in ({values})"),
            Operator::NotIn => write!(f, "{key} notin ({values})"),
            Operator::Exists => f.write_str(key),
            Operator::DoesNotExist => write!(f, "!{key}"),
        }
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let requirements = self.requirements.iter().map(ToString::to_string);
        f.write_str(&requirements.collect::<Vec<_>>().join(","))
    }
}

/// Kubernetes' label selector operators. `match-labels` becomes `In` with one value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub enum Operator {
    In,
    /// Also true if the label does not exist.
    NotIn,
    Exists,
    DoesNotExist,
}

/// A BFD profile. Intervals are in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BfdProfile {
    pub name: String,
    pub receive_interval: Option<u32>,
    pub transmit_interval: Option<u32>,
    pub detect_multiplier: Option<u32>,
    /// Has no effect, like `echo_mode`.
    pub echo_interval: Option<u32>,
    pub echo_mode: bool,
    pub passive_mode: bool,
    /// For multihop sessions.
    pub minimum_ttl: Option<u32>,
}
