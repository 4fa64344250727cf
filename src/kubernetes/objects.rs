//! The fields of Kubernetes objects that FerroLB reads, and their conversion to `view`.
//!
//! One type serves all API server versions: unknown fields are skipped, every field may be absent or null.
//! `decode/fields.rs` lists the fields that are read here.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use ferrolb_compat::names;
use ferrolb_core::text::MAX_NAMES;
use ferrolb_core::view::{self, ObjectKey};
use k8s_openapi::api::core::v1::{
    ConfigMap, EndpointSubset, Node, Service, ServicePort, ServiceSpec,
};
use k8s_openapi::api::discovery::v1::{EndpointConditions, EndpointPort};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::{ApiResource, DynamicResourceScope, GroupVersionKind};
use kube::{Resource, ResourceExt as _};
use serde::Deserialize;

/// Namespace and name.
pub(crate) fn key(object: &impl Resource) -> ObjectKey {
    let metadata = object.meta();
    let namespace = metadata.namespace.as_deref().unwrap_or_default();
    ObjectKey::new(namespace, metadata.name.as_deref().unwrap_or_default())
}

/// An API resource: its group, version, kind and plural name.
pub(crate) fn resource(group: &str, version: &str, kind: &str, plural: &str) -> ApiResource {
    let kind = GroupVersionKind::gvk(group, version, kind);
    ApiResource::from_gvk_with_plural(&kind, plural)
}

/// A Service from a manifest, with cluster IPs as an API server would assign them: one address for each IP family.
pub(crate) fn new_service(service: Service) -> view::Service {
    let spec = service.spec.as_ref();
    let policy = spec.and_then(|spec| spec.ip_family_policy.clone());
    let families = spec.and_then(|spec| spec.ip_families.clone());
    let families = families.unwrap_or_default();
    let mut service = self::service(service);
    if !service.cluster_ips.is_empty() {
        return service;
    }
    let requested = service.new_annotations.get("loadBalancerIPs");
    let requested = requested.or(service.annotation_ips.as_ref());
    let requested = requested.unwrap_or(&service.load_balancer_ip);
    let wants = |family: &str, separator: char| {
        policy.as_deref() == Some("RequireDualStack")
            || families.iter().any(|name| name == family)
            || families.is_empty() && requested.contains(separator)
    };
    let ips: &[&str] = match (wants("IPv4", '.'), wants("IPv6", ':')) {
        (true, true) => &["0.0.0.0", "::"],
        (false, true) => &["::"],
        (_, false) => &["0.0.0.0"],
    };
    service.cluster_ips = ips.iter().map(|ip| (*ip).to_owned()).collect();
    service
}

/// Collects without spare capacity. Most lists of a Service have one item, for which `collect` would reserve four.
fn exactly<T>(items: impl Iterator<Item = T>) -> Vec<T> {
    items.collect::<Box<[T]>>().into_vec()
}

pub(crate) fn service(service: Service) -> view::Service {
    let key = key(&service);
    let spec = service.spec.unwrap_or_default();
    let internal_traffic = internal_traffic(&spec);
    let load_balancer = service.status.unwrap_or_default().load_balancer;
    let ingress = load_balancer.unwrap_or_default().ingress;
    let ingress = ingress.into_iter().flatten();
    let is_deleted = service.metadata.deletion_timestamp.is_some();
    let pending_finalizers = service.metadata.finalizers.filter(|_| is_deleted);
    let mut annotations = service.metadata.annotations.unwrap_or_default();
    let is_requested = |name: &str| {
        let has = |prefix| annotations.contains_key(&format!("{prefix}{name}"));
        has("metallb.io/")
            || has(names::ANNOTATION_PREFIX)
            || name == "loadBalancerIPs" && spec.load_balancer_ip.is_some()
    };
    let foreign = view::FOREIGN_ANNOTATIONS.iter();
    let foreign =
        foreign.filter(|(name, ours)| annotations.contains_key(*name) && !is_requested(ours));
    let foreign: Vec<String> = foreign.map(|(name, _)| (*name).to_owned()).collect();
    let request = |name: &str| {
        let value = annotations.remove(&format!("metallb.io/{name}"))?;
        Some((name.to_owned(), value))
    };
    let new_annotations = view::REQUESTS.into_iter().filter_map(request).collect();
    let annotation_pool = annotations.remove(names::ANNOTATION_ADDRESS_POOL);
    let annotation_ips = annotations.remove(names::ANNOTATION_LOAD_BALANCER_IPS);
    let sharing_key = annotations.remove(names::ANNOTATION_ALLOW_SHARED_IP);
    let without_endpoints = annotations.remove(names::ANNOTATION_WITHOUT_ENDPOINTS);
    let probes = annotations.remove(names::ANNOTATION_REACHABILITY_PROBE);
    let move_to = annotations.remove(names::ANNOTATION_MOVE_TO);
    let is_shown = |name: &&String| name.ends_with("/ip-allocated-from-pool");
    let shown = annotations.keys().find(is_shown).cloned();
    let is_unknown =
        |name: &String| view::is_for_us(name) && !name.ends_with("/ip-allocated-from-pool");
    // API servers before 1.20 have no clusterIPs.
    let cluster_ips = spec.cluster_ips.or(spec.cluster_ip.map(|ip| vec![ip]));
    let cluster_ips = cluster_ips.into_iter().flatten();
    let source_ranges = spec.load_balancer_source_ranges.unwrap_or_default();
    let external_ips = spec.external_ips.into_iter().flatten();
    let port_names = spec.ports.iter().flatten();
    let port_names = port_names.map(|port| port.name.clone().unwrap_or_default());
    let port_names = exactly(port_names);
    let ports = spec.ports.into_iter().flatten();
    let port = |port: ServicePort| {
        let protocol = port.protocol.as_deref().unwrap_or_default();
        Some(view::Port {
            protocol: if protocol.is_empty() { "TCP" } else { protocol }.into(),
            port: port.port.try_into().ok()?,
        })
    };
    view::Service {
        key,
        port_names,
        is_incomplete: false,
        uid: service.metadata.uid.unwrap_or_default().into(),
        resource_version: service.metadata.resource_version.unwrap_or_default().into(),
        labels: service.metadata.labels.unwrap_or_default(),
        new_annotations,
        needs_no_endpoint: without_endpoints.is_some_and(|value| value == "true"),
        move_to: move_to.map(Into::into),
        is_on_kube_vip: annotations.contains_key("kube-vip.io/vipHost"),
        pending_finalizers: pending_finalizers.unwrap_or_default(),
        allocated_from: shown.and_then(|name| annotations.remove(&name)),
        unknown_annotations: annotations
            .into_keys()
            .filter(is_unknown)
            .chain(foreign)
            .take(MAX_NAMES + 1)
            .collect(),
        prefers_dual_stack: spec.ip_family_policy.as_deref() == Some("PreferDualStack"),
        is_load_balancer: spec.type_.as_deref() == Some("LoadBalancer"),
        load_balancer_class: spec.load_balancer_class,
        cluster_ips: exactly(cluster_ips.filter(|ip| !ip.is_empty())),
        load_balancer_ip: spec.load_balancer_ip.unwrap_or_default(),
        external_ips: external_ips.filter_map(|ip| ip.parse().ok()).collect(),
        local_traffic_policy: spec.external_traffic_policy.as_deref() == Some("Local"),
        internal_traffic,
        declines_probes: probes.is_some_and(|value| value == "false"),
        has_source_ranges: !source_ranges.is_empty(),
        // The API server accepts blanks around an entry.
        source_ranges: exactly(
            source_ranges
                .iter()
                .filter_map(|range| range.trim().parse().ok()),
        ),
        publishes_not_ready: spec.publish_not_ready_addresses == Some(true),
        selector: spec.selector.unwrap_or_default(),
        ports: exactly(ports.filter_map(port)),
        annotation_pool,
        annotation_ips,
        has_empty_sharing_key: sharing_key.as_deref() == Some(""),
        sharing_key: sharing_key.unwrap_or_default(),
        ingress: exactly(ingress.map(|entry| entry.ip.unwrap_or_default())),
    }
}

fn internal_traffic(spec: &ServiceSpec) -> view::InternalTraffic {
    if spec.internal_traffic_policy.as_deref() == Some("Local") {
        view::InternalTraffic::Local
    } else if spec.traffic_distribution.as_deref() == Some("PreferSameNode")
        || spec.session_affinity.as_deref() == Some("ClientIP")
    {
        view::InternalTraffic::MayStayLocal
    } else {
        view::InternalTraffic::Spread
    }
}

/// Converts a Node. Use it only for objects from the API server: without `status`, a node would seem healthy.
pub(crate) fn node(node: Node) -> view::Node {
    let drain = node.annotations().get(names::ANNOTATION_DRAIN);
    let drain = view::DrainRequest::of_annotation(drain.map(String::as_str));
    let status = node.status.unwrap_or_default();
    let conditions = status.conditions.unwrap_or_default();
    let condition = |name: &str| conditions.iter().find(|condition| condition.type_ == name);
    let network = match condition("NetworkUnavailable").filter(|found| found.status == "True") {
        None => view::NetworkCondition::Available,
        Some(found) if found.reason.as_deref() == Some("CalicoIsDown") => {
            view::NetworkCondition::CalicoIsDown
        }
        Some(_) => view::NetworkCondition::Unavailable,
    };
    let addresses = status.addresses.iter().flatten();
    let spec = node.spec.unwrap_or_default();
    let networks = spec.pod_cidrs.unwrap_or_default();
    view::Node {
        pod_networks: networks
            .iter()
            .filter_map(|cidr| cidr.parse().ok())
            .collect(),
        drain,
        is_cordoned: spec.unschedulable == Some(true),
        name: node.metadata.name.unwrap_or_default().into(),
        labels: node.metadata.labels.unwrap_or_default(),
        ready: condition("Ready").is_none_or(|ready| ready.status == "True"),
        network,
        // A node address can be a hostname.
        addresses: addresses
            .filter_map(|address| address.address.parse().ok())
            .collect(),
    }
}

pub(crate) fn config_source(map: ConfigMap) -> view::ConfigSource {
    let key = key(&map);
    let mut data = map.data.unwrap_or_default();
    let config = data.remove("config");
    let settings = data.remove(view::SETTINGS_KEY).unwrap_or_default();
    view::ConfigSource {
        key,
        uid: map.metadata.uid.unwrap_or_default().into(),
        other_keys: data
            .into_keys()
            .filter(|_| config.is_none())
            .take(MAX_NAMES)
            .collect(),
        config: config.map(Into::into),
        settings: Some(settings.into()),
        ..view::ConfigSource::default()
    }
}

/// An EndpointSlice or an Endpoints object, reduced while it is read: a tenant can create very large ones.
#[derive(Debug, Clone, Deserialize)]
#[serde(from = "AllEndpoints")]
pub(crate) struct Endpoints {
    pub(crate) metadata: ObjectMeta,
    /// See [`reduce`].
    pub(crate) endpoints: Vec<view::Endpoint>,
    /// Empty for an Endpoints object.
    pub(crate) ips: view::EndpointIps,
    pub(crate) port_names: Option<view::PortNames>,
}

impl Resource for Endpoints {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        resource.kind.as_str().into()
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        resource.group.as_str().into()
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        resource.version.as_str().into()
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        resource.plural.as_str().into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

#[derive(Deserialize)]
struct AllEndpoints {
    #[serde(default)]
    metadata: ObjectMeta,
    /// The fields of an EndpointSlice.
    endpoints: Option<Vec<SliceEndpoint>>,
    ports: Option<Vec<EndpointPort>>,
    /// The field of an Endpoints object.
    subsets: Option<Vec<EndpointSubset>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SliceEndpoint {
    addresses: Option<Vec<String>>,
    conditions: Option<EndpointConditions>,
    node_name: Option<String>,
    /// `discovery.k8s.io/v1beta1` has the node here.
    topology: Option<BTreeMap<String, String>>,
}

impl From<AllEndpoints> for Endpoints {
    fn from(object: AllEndpoints) -> Self {
        let subsets = object.subsets.iter().flatten();
        let ports = subsets.flat_map(|subset| subset.ports.iter().flatten());
        let ports = ports.map(|port| port.name.clone());
        let slice_ports = object.ports.into_iter().flatten().map(|port| port.name);
        let names = ports.chain(slice_ports).map(Option::unwrap_or_default);
        let names: Vec<String> = names.collect();
        // Kubernetes' EndpointSlice controller writes no ports if the pods have none of the Service's ports. In slices from other writers,
        // no ports means all ports.
        let labels = object.metadata.labels.iter().flatten();
        let mut writers = labels.filter(|(key, _)| key.ends_with("/managed-by"));
        let is_complete = writers.any(|(_, name)| name.starts_with("endpointslice-controller"));
        let mut all = Vec::new();
        let (mut working, mut unready) = (BTreeSet::new(), BTreeSet::new());
        let mut add = |address: String, node: Option<Arc<str>>, ready, serving| {
            all.push(view::Endpoint {
                address: address.into(),
                node,
                ready,
                serving,
                pods: 1,
            });
        };
        for endpoint in object.endpoints.into_iter().flatten() {
            let topology = endpoint.topology.unwrap_or_default();
            let hostname = topology.get("kubernetes.io/hostname");
            let node = endpoint.node_name.as_ref().or(hostname);
            let node: Option<Arc<str>> = node.map(|node| node.as_str().into());
            // As in MetalLB, a missing condition means ready.
            let conditions = endpoint.conditions.unwrap_or_default();
            let ready = conditions.ready != Some(false);
            let serving = ready || conditions.serving == Some(true);
            let ips = match serving || conditions.terminating == Some(true) {
                true => &mut working,
                false => &mut unready,
            };
            for address in endpoint.addresses.into_iter().flatten() {
                ips.extend(address.parse::<std::net::IpAddr>());
                add(address, node.clone(), ready, serving);
            }
        }
        for subset in object.subsets.into_iter().flatten() {
            for address in subset.addresses.into_iter().flatten() {
                add(address.ip, address.node_name.map(Into::into), true, true);
            }
            for address in subset.not_ready_addresses.into_iter().flatten() {
                add(address.ip, address.node_name.map(Into::into), false, false);
            }
        }
        Self {
            metadata: object.metadata,
            ips: view::EndpointIps {
                working: ferrolb_core::ip::list(working),
                unready: ferrolb_core::ip::list(unready),
            },
            endpoints: reduce(&all),
            port_names: (is_complete || !names.is_empty()).then(|| names.into_iter().collect()),
        }
    }
}

/// Keeps one endpoint for each node, because no decision depends on more: a ready endpoint, or else a serving one. If there is neither, a
/// single placeholder represents all endpoints.
///
/// As in MetalLB, for BGP, an address that is ready in one subset and not in another is not ready. Where a node has no other ready address, both
/// entries are kept.
pub(crate) fn reduce<'a>(
    all: impl IntoIterator<Item = &'a view::Endpoint> + Clone,
) -> Vec<view::Endpoint> {
    let not_ready = all.clone().into_iter().filter(|endpoint| !endpoint.ready);
    let not_ready: HashSet<&str> = not_ready.map(|endpoint| &*endpoint.address).collect();
    // For each node: the best endpoint, whether its address is not ready elsewhere, and the number of ready endpoints by IP family, because
    // a pod can have an address of each family.
    let mut nodes = BTreeMap::new();
    let serving = all.clone().into_iter().filter(|endpoint| endpoint.serving);
    for endpoint in serving {
        let is_contested = not_ready.contains(&*endpoint.address);
        let candidate = (!endpoint.ready, is_contested, &endpoint.address);
        let (chosen, pods) = nodes
            .entry(&endpoint.node)
            .or_insert((candidate, [0_u16; 2]));
        *chosen = candidate.min(*chosen);
        if endpoint.ready {
            let pods = &mut pods[usize::from(endpoint.address.contains(':'))];
            *pods = pods.saturating_add(endpoint.pods);
        }
    }
    let mut endpoints = Vec::new();
    for (node, ((is_terminating, is_contested, address), [ipv4, ipv6])) in nodes {
        let endpoint = |ready| view::Endpoint {
            address: address.clone(),
            node: node.clone(),
            ready,
            serving: ready || is_terminating,
            pods: ipv4.max(ipv6).max(1),
        };
        endpoints.extend((!is_terminating).then(|| endpoint(true)));
        endpoints.extend(is_contested.then(|| endpoint(false)));
    }
    if endpoints.is_empty() && all.into_iter().next().is_some() {
        // The placeholder shows that the Service has pods.
        endpoints.push(view::Endpoint::default());
    }
    endpoints.shrink_to_fit();
    endpoints
}
