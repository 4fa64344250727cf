//! The backends of a Service: its pods, their ports and their NetworkPolicies. RBAC does not let controller and speaker read these, but
//! users can.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use ferrolb_core::reason::advice::CHANGES_SHARED_IP;
use ferrolb_core::reason::{Code, Description, EndpointReason};
use ferrolb_core::text::{MAX_NAMES, list, suffix};
use ferrolb_core::view::Labels;
use serde_json::Value;

use super::names;
use crate::kubernetes::why_not_ready;

mod near_miss;
mod policies;
mod read;

pub(crate) use near_miss::near_miss;

/// At most this many pods are shown with the reason why they are not ready.
const MAX_PODS: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct Backends {
    /// The Service, or null if it does not exist.
    service: Value,
    /// The pods that the selector matches. Only if it matches none, other pods of the namespace.
    pods: Vec<Value>,
    /// Whether the Service has a selector, and this account may list the pods.
    knows_pods: bool,
    /// The NetworkPolicies of the namespace.
    policies: Vec<Value>,
    /// Whether this account may list the NetworkPolicies.
    knows_policies: bool,
    /// Other namespaces with pods that the selector matches.
    elsewhere: BTreeSet<String>,
    /// Annotations that belong on the Service.
    misplaced: Vec<Description>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Port<'a> {
    protocol: &'a str,
    number: u64,
}

impl<'a> Port<'a> {
    fn read(port: &'a Value, number: &str) -> Option<Self> {
        Some(Self {
            protocol: port["protocol"].as_str().unwrap_or("TCP"),
            number: port[number].as_u64()?,
        })
    }
}

impl fmt::Display for Port<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.protocol, self.number)
    }
}

/// The pods of one Deployment or the like.
#[derive(Default)]
struct Workload<'a> {
    pods: Vec<&'a Value>,
    ports: BTreeSet<Port<'a>>,
    /// The container images, without their tags.
    images: BTreeSet<&'a str>,
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> + Clone {
    list.as_array().into_iter().flatten()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn labels(map: &Value) -> Labels {
    let pairs = map.as_object().into_iter().flatten();
    let pairs = pairs.map(|(key, value)| (key.clone(), text(value).to_owned()));
    pairs.collect()
}

/// A pod's containers, including the init containers, because sidecars are among those.
fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    items(&pod["spec"]["containers"]).chain(items(&pod["spec"]["initContainers"]))
}

fn container_ports(pod: &Value) -> impl Iterator<Item = &Value> {
    containers(pod).flat_map(|container| items(&container["ports"]))
}

/// The pod port that a Service port targets, or `None` if the pod has no port with that name.
fn target<'a>(port: &'a Value, pod: &Value) -> Option<Port<'a>> {
    let own = Port::read(port, "port")?;
    let number = match &port["targetPort"] {
        name @ Value::String(_) => {
            container_ports(pod).find(|port| port["name"] == *name)?["containerPort"].as_u64()?
        }
        number => number.as_u64().unwrap_or(own.number),
    };
    Some(Port { number, ..own })
}

fn targets<'a>(service: &'a Value, pods: &[&Value]) -> BTreeSet<Port<'a>> {
    let ports = items(&service["spec"]["ports"]);
    let targets = ports.flat_map(|port| pods.iter().filter_map(|pod| target(port, pod)));
    targets.collect()
}

/// The workload that owns a pod, such as `Deployment web`.
pub(crate) fn owner(pod: &Value) -> String {
    let metadata = &pod["metadata"];
    let owner = &metadata["ownerReferences"][0];
    let hash = format!("-{}", text(&metadata["labels"]["pod-template-hash"]));
    match (text(&owner["kind"]), text(&owner["name"])) {
        ("", _) => format!("Pod {}", text(&metadata["name"])),
        ("ReplicaSet", name) => match name.strip_suffix(&hash) {
            Some(deployment) => format!("Deployment {deployment}"),
            None => format!("ReplicaSet {name}"),
        },
        (kind, name) => format!("{kind} {name}"),
    }
}

/// The problems of a Service, given the pods and NetworkPolicies of its namespace. `nodes` are the IPs of nodes, if any are known.
///
/// # Manual: `undeclared-port` (backends)
/// Cause: the containers declare ports, but not the `targetPort` with its protocol. They may still listen on that port
///
/// Fix: correct `targetPort` or `protocol`. A Service loses a shared IP if another one has the same port and protocol
pub(crate) fn problems(
    service: &Value,
    pods: &[Value],
    policies: &[Value],
    nodes: &[IpAddr],
) -> Vec<Description> {
    let workloads = workloads(&selected(service, pods));
    let pods = one_of_each(&workloads);
    let declared: BTreeSet<Port<'_>> = workloads
        .values()
        .flat_map(|workload| &workload.ports)
        .copied()
        .collect();
    let targets = targets(service, &pods);
    let undeclared = targets.difference(&declared).next();
    let undeclared = undeclared.filter(|_| !declared.is_empty());
    let undeclared = undeclared.map(|target| {
        let declared: Vec<&Port<'_>> = declared.iter().collect();
        Description::warning(
            Code::UndeclaredPort,
            format!(
                "the targetPort is {target}, but the pods declare only {}",
                list(&declared)
            ),
            format!("unless the pods listen there without declaring it, correct targetPort, or protocol, {CHANGES_SHARED_IP}"),
        )
    });
    let closed = policies::closed_port(service, &pods, policies, nodes);
    let all = [undeclared, other_pods(service, &workloads), closed];
    all.into_iter().flatten().collect()
}

fn fits(selector: &Value, pod: &Value) -> bool {
    let labels = &pod["metadata"]["labels"];
    let selector = selector.as_object().filter(|terms| !terms.is_empty());
    selector.is_some_and(|terms| terms.iter().all(|(key, value)| labels[key] == *value))
}

pub(super) fn has_ended(pod: &Value) -> bool {
    ["Succeeded", "Failed"].contains(&text(&pod["status"]["phase"]))
}

/// The query parameter that selects objects with these labels. Labels have no characters that a query must escape.
pub(super) fn label_query(selector: &Labels) -> String {
    let terms: Vec<String> = selector
        .iter()
        .map(|(key, value)| format!("{key}%3D{value}"))
        .collect();
    format!("labelSelector={}", terms.join("%2C"))
}

/// The pods that are endpoints of a Service, ready or not.
fn selected<'a>(service: &Value, pods: &'a [Value]) -> Vec<&'a Value> {
    let pods = pods.iter().filter(|pod| !has_ended(pod));
    pods.filter(|pod| fits(&service["spec"]["selector"], pod))
        .collect()
}

fn workloads<'a>(pods: &[&'a Value]) -> BTreeMap<String, Workload<'a>> {
    let mut all: BTreeMap<String, Workload<'_>> = BTreeMap::new();
    for pod in pods {
        let workload = all.entry(owner(pod)).or_default();
        workload.pods.push(pod);
        let ports = container_ports(pod).filter_map(|port| Port::read(port, "containerPort"));
        workload.ports.extend(ports);
        let images = items(&pod["spec"]["containers"]).filter_map(|container| {
            let name = text(&container["image"]).rsplit('/').next()?;
            name.split([':', '@']).next()
        });
        workload.images.extend(images);
    }
    all
}

/// One pod of each workload, which is enough because replicas have the same labels and ports.
fn one_of_each<'a>(workloads: &BTreeMap<String, Workload<'a>>) -> Vec<&'a Value> {
    let first = workloads
        .values()
        .filter_map(|workload| workload.pods.first());
    first.copied().collect()
}

/// Detects a selector that also matches pods of an unrelated workload. A canary release does not count, because it has the same images and
/// ports. With named ports, each workload can serve other ports of the Service.
///
/// # Manual: `other-pods` (backends)
/// Cause: the selector also matches the pods of a workload with other images, or without the port. Those pods get some of the
/// connections
///
/// Fix: relabel the other pods, or add a label to the selector. With `externalTrafficPolicy: Local`, another selector [can change a shared
/// IP](services.md#edit-services-that-share-an-ip)
fn other_pods(service: &Value, workloads: &BTreeMap<String, Workload<'_>>) -> Option<Description> {
    let narrow = "add a label to the selector that only the right pods have";
    // Only with this policy do the Services of a shared IP need the same selector.
    let advice = if service["spec"]["externalTrafficPolicy"] == "Local" {
        format!("relabel the other pods, or {narrow}, {CHANGES_SHARED_IP}")
    } else {
        narrow.to_owned()
    };
    items(&service["spec"]["ports"]).find_map(|port| {
        let endpoints = workloads.iter().filter_map(|(name, workload)| {
            let declares = workload.ports.contains(&target(port, workload.pods.first()?)?);
            Some((declares, workload.pods.len(), name, &workload.images))
        });
        let (is_declared, _, serving, images) = endpoints.clone().max()?;
        let others = endpoints.filter(|(declares, _, name, own)| {
            *name != serving && (*declares != is_declared || own.is_disjoint(images))
        });
        let others: Vec<String> = others.map(|(_, _, name, _)| name.clone()).collect();
        let message = format!("besides {serving}, the selector fits the pods of {}, which have other images or ports and get some of the connections", list(&others));
        (!others.is_empty()).then(|| Description::warning(Code::OtherPods, message, &advice))
    })
}

impl Backends {
    pub(crate) fn problems(&self, nodes: &[IpAddr]) -> Vec<Description> {
        let found = problems(&self.service, &self.pods, &self.policies, nodes);
        [found, self.misplaced.clone()].concat()
    }

    /// Whether NetworkPolicies admit clients, and drop the speakers' probes.
    pub(crate) fn block_only_probes(&self, nodes: &[IpAddr]) -> bool {
        let pods = selected(&self.service, &self.pods);
        policies::block_only_probes(
            &self.service,
            &one_of_each(&workloads(&pods)),
            &self.policies,
            nodes,
        )
    }

    /// Whether the Service has pods, and NetworkPolicies are known to admit every source to its ports.
    pub(super) fn admit_everyone(&self) -> bool {
        let pods = one_of_each(&workloads(&selected(&self.service, &self.pods)));
        self.knows_policies
            && !pods.is_empty()
            && policies::admit_everyone(&self.service, &pods, &self.policies)
    }

    /// `None`: a pod is ready, or the pods are not known.
    pub(crate) fn why_no_pod_is_ready(&self) -> Option<EndpointReason> {
        let pods = selected(&self.service, &self.pods);
        if !self.knows_pods || pods.iter().any(|pod| why_not_ready(pod).is_none()) {
            None
        } else if pods.is_empty() {
            Some(EndpointReason::NoPod)
        } else {
            Some(EndpointReason::NotReady)
        }
    }

    /// The type of the Service, if it exists.
    pub(crate) fn service_type(&self) -> Option<&str> {
        self.service["spec"]["type"].as_str()
    }

    /// The Helm release or owner that manages the Service and would revert changes to it.
    pub(crate) fn writer(&self) -> Option<String> {
        let metadata = &self.service["metadata"];
        let release = metadata["annotations"]["meta.helm.sh/release-name"].as_str();
        let owned = metadata["ownerReferences"][0].is_object();
        let owned = owned.then(|| owner(&self.service));
        owned.or(release.map(|name| format!("Helm release {name}")))
    }

    /// The Service's `loadBalancerSourceRanges`: the only subnets from which it admits clients.
    pub(crate) fn source_ranges(&self) -> Vec<&str> {
        let listed = items(&self.service["spec"]["loadBalancerSourceRanges"]);
        listed.map(|range| text(range).trim()).collect()
    }

    /// Lines of an explanation: what each is about, and the text. `parked_workloads` are those that are scaled to zero.
    pub(crate) fn lines(&self, parked_workloads: Option<&str>) -> Vec<(&'static str, String)> {
        let pods = selected(&self.service, &self.pods);
        let workloads = workloads(&pods);
        let counts = workloads.iter();
        let counts = counts.map(|(name, workload)| {
            if name.starts_with("Pod ") {
                name.clone()
            } else {
                format!("{} of {name}", workload.pods.len())
            }
        });
        let counts = Some(names(&counts.collect::<Vec<_>>())).filter(|text| !text.is_empty());
        let parked = parked_workloads.map(|workloads| {
            format!("{workloads}: scaled to zero. The IP is announced again when a pod is ready")
        });
        let counts = parked.or(counts).or_else(|| {
            near_miss::describe(&self.service, &self.pods, self.elsewhere.first())
                .filter(|_| self.knows_pods)
        });
        let not_ready = pods.iter().filter_map(|pod| {
            let name = text(&pod["metadata"]["name"]);
            if pod["metadata"]["deletionTimestamp"].is_string() {
                return Some(format!("{name} is terminating"));
            }
            Some(format!(
                "{name} is not ready{}",
                suffix(&why_not_ready(pod)?)
            ))
        });
        let about_pods = counts.into_iter().chain(not_ready.take(MAX_PODS));
        let mut lines: Vec<_> = about_pods.map(|line| ("pods", line)).collect();
        let pods = one_of_each(&workloads);
        lines.extend(self.ports(&pods).map(|line| ("port", line)));
        let admitted = policies::describe(&self.service, &pods, &self.policies);
        lines.extend(admitted.map(|line| ("policy", line)));
        let annotations = labels(&self.service["metadata"]["annotations"]).into_keys();
        let of_cloud = annotations.filter(|name| name.starts_with("service.beta.kubernetes.io/"));
        let of_cloud = of_cloud.filter(|name| !name.ends_with("/load-balancer-source-ranges"));
        lines.extend(of_cloud.take(MAX_NAMES).map(|name| {
            let text = "has no effect: connections reach the pods unchanged, without TLS termination or a PROXY header";
            ("cloud", format!("{name} {text}"))
        }));
        lines
    }

    /// The target of each Service port, and the pod ports that no Service port targets.
    fn ports(&self, pods: &[&Value]) -> impl Iterator<Item = String> {
        let ports = items(&self.service["spec"]["ports"]);
        let leads = ports.filter_map(|port| {
            let target = pods.iter().find_map(|pod| target(port, pod))?;
            let (own, target) = (Port::read(port, "port")?, target.number);
            let node_port = port["nodePort"]
                .as_u64()
                .map(|number| format!("; nodePort {number} is only for the addresses of nodes"));
            let node_port = node_port.unwrap_or_default();
            Some(format!(
                "{own} leads to port {target} of the pods{node_port}"
            ))
        });
        let targets = targets(&self.service, pods);
        let declared = pods.iter().flat_map(|pod| container_ports(pod));
        let declared = declared.filter_map(|port| Port::read(port, "containerPort"));
        let unused: BTreeSet<Port<'_>> = declared.filter(|port| !targets.contains(port)).collect();
        let unused: Vec<String> = unused.iter().map(Port::to_string).collect();
        let unused = (!unused.is_empty())
            .then(|| format!("none leads to {}, which the pods declare", names(&unused)));
        let lines: Vec<String> = leads.take(MAX_NAMES).chain(unused).collect();
        lines.into_iter()
    }
}
