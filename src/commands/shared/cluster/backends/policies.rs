//! Whether network policies admit clients from outside the cluster.

use std::net::IpAddr;

use ferrolb_core::reason::advice::CHANGES_SHARED_IP;
use ferrolb_core::reason::{Code, Description};
use ferrolb_core::text::list;
use ipnet::IpNet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt as _};
use serde::Deserialize as _;
use serde_json::Value;

use super::{Port, container_ports, items, labels, target, text};
use crate::commands::shared::cluster::names;

/// A port of a pod to which policies do not admit all clients.
struct Limit<'a> {
    policies: Vec<String>,
    target: Port<'a>,
    /// The admitted CIDRs.
    blocks: Vec<IpNet>,
}

impl Limit<'_> {
    fn admits_any(&self, ips: &[IpAddr]) -> bool {
        self.blocks
            .iter()
            .any(|block| ips.iter().any(|ip| block.contains(ip)))
    }
}

fn limits_ingress(policy: &Value, pod: &Value) -> bool {
    let spec = &policy["spec"];
    let selector = LabelSelector::deserialize(&spec["podSelector"]).unwrap_or_default();
    let labels = labels(&pod["metadata"]["labels"]);
    let types = &spec["policyTypes"];
    (types.is_null() || items(types).any(|kind| kind == "Ingress"))
        && Selector::try_from(selector).is_ok_and(|selector| selector.matches(&labels))
}

fn has_port(rule: &Value, pod: &Value, target: Port<'_>) -> bool {
    let mut ports = items(&rule["ports"]);
    let is_it = |port: &Value| {
        let has_number = match &port["port"] {
            Value::Null => true,
            name @ Value::String(_) => container_ports(pod).any(|declared| {
                declared["name"] == *name && declared["containerPort"] == target.number
            }),
            first => {
                let last = port["endPort"].as_u64().or(first.as_u64());
                (first.as_u64()..=last).contains(&Some(target.number))
            }
        };
        has_number && port["protocol"].as_str().unwrap_or("TCP") == target.protocol
    };
    rule["ports"][0].is_null() || ports.any(is_it)
}

fn limit<'a>(port: &'a Value, pod: &Value, policies: &[Value]) -> Option<Limit<'a>> {
    let target = target(port, pod)?;
    let policies = policies.iter().filter(|policy| limits_ingress(policy, pod));
    let rules = policies
        .clone()
        .flat_map(|policy| items(&policy["spec"]["ingress"]));
    let rules = rules.filter(|rule| has_port(rule, pod, target));
    let sources = rules.clone().flat_map(|rule| items(&rule["from"]));
    let blocks = sources.filter_map(|source| text(&source["ipBlock"]["cidr"]).parse().ok());
    let blocks: Vec<IpNet> = blocks.collect();
    let policies = policies.map(|policy| text(&policy["metadata"]["name"]).to_owned());
    let policies: Vec<String> = policies.collect();
    let admits_all = policies.is_empty()
        || { rules }.any(|rule| rule["from"][0].is_null())
        || blocks.iter().any(|block| block.prefix_len() == 0);
    (!admits_all).then_some(Limit {
        policies,
        target,
        blocks,
    })
}

fn limits<'a>(
    service: &'a Value,
    pods: &[&Value],
    policies: &[Value],
) -> impl Iterator<Item = Limit<'a>> {
    let ports = items(&service["spec"]["ports"]);
    ports.filter_map(move |port| pods.iter().find_map(|pod| limit(port, pod, policies)))
}

pub(super) fn admit_everyone(service: &Value, pods: &[&Value], policies: &[Value]) -> bool {
    limits(service, pods, policies).next().is_none()
}

/// Why no client reaches a port of the Service, if the CNI plugin enforces the policies.
///
/// # Manual: `network-policy` (backends)
/// Cause: NetworkPolicies select the pods, and none admits clients outside the cluster to the `targetPort`. Or the policies admit
/// only some subnets, but `externalTrafficPolicy: Cluster` replaces the client's source IP with a node's IP (with an overlay such as
/// VXLAN, with an IP of the pod network). Policies specific to a CNI plugin, and `except`, are not considered
///
/// Fix: add a rule, or set `externalTrafficPolicy: Local`, which [can change a shared IP](services.md#edit-services-that-share-an-ip)
pub(super) fn closed_port(
    service: &Value,
    pods: &[&Value],
    policies: &[Value],
    nodes: &[IpAddr],
) -> Option<Description> {
    let is_local = service["spec"]["externalTrafficPolicy"] == "Local";
    let pod_ips: Vec<IpAddr> = pods
        .iter()
        .filter_map(|pod| text(&pod["status"]["podIP"]).parse().ok())
        .collect();
    limits(service, pods, policies).find_map(|limit| {
        let target = limit.target;
        let admit_nodes = "admit the subnets of the nodes and the pod network, or set externalTrafficPolicy: Local";
        let (admits, advice) = if limit.blocks.is_empty() {
            (
                format!("no client from outside the cluster to {target} of the pods"),
                "add an ingress rule for the port without `from`; to admit only some clients by ipBlock, also set externalTrafficPolicy: Local",
            )
        } else if is_local || nodes.is_empty() || limit.admits_any(&pod_ips) {
            return None;
        } else if !limit.admits_any(nodes) {
            (format!("only some subnets to {target}, but with externalTrafficPolicy Cluster the pods see IPs of nodes instead of clients"), admit_nodes)
        } else if !pod_ips.is_empty() && nodes.len() > 1 {
            (format!("the nodes' IPs to {target}, but not the pod network. With an overlay such as VXLAN, connections that another node forwards come from its tunnel IP, and fail"), admit_nodes)
        } else {
            return None;
        };
        let message = format!("NetworkPolicy {} admits {admits}, if the CNI plugin enforces policies", list(&limit.policies));
        Some(Description::warning(Code::NetworkPolicy, message, format!("{advice}, {CHANGES_SHARED_IP}")))
    })
}

/// Whether policies admit clients to a Service with `externalTrafficPolicy: Local`, but not the reachability probes of the nodes.
pub(crate) fn block_only_probes(
    service: &Value,
    pods: &[&Value],
    policies: &[Value],
    nodes: &[IpAddr],
) -> bool {
    service["spec"]["externalTrafficPolicy"] == "Local"
        && limits(service, pods, policies)
            .any(|limit| !limit.blocks.is_empty() && !limit.admits_any(nodes))
}

/// The CIDRs that policies admit, if they admit only some.
pub(crate) fn describe(service: &Value, pods: &[&Value], policies: &[Value]) -> Option<String> {
    let limit = limits(service, pods, policies).find(|limit| !limit.blocks.is_empty())?;
    let blocks: Vec<String> = limit.blocks.iter().map(IpNet::to_string).collect();
    let (policies, blocks, target) = (names(&limit.policies), names(&blocks), limit.target);
    Some(format!("{policies} admits only {blocks} to {target}"))
}
