//! The details of an explanation, which follow the verdict and the problems: one line for each fact about the Service.

use std::collections::BTreeSet;
use std::sync::Arc;

use ferrolb_compat::names::{ANNOTATION_LOAD_BALANCER_IPS, ANNOTATION_REACHABILITY_PROBE};
use ferrolb_core::config::Config;
use ferrolb_core::reason::MANUAL;
use ferrolb_core::text::{MAX_NAMES, counted};
use ferrolb_core::view::Service;
use ferrolb_protocols::bgp::PeerKey;

use super::{BGP_CONFLICTS, EXTERNAL_ROUTING};
use crate::commands::shared::cluster::backends::Backends;
use crate::commands::shared::cluster::probes::is_failed_probe;
use crate::commands::shared::cluster::{
    Assignments, ClusterSnapshot, Component, Components, Finding, MAX_NODES, ServiceDetails,
    handover, moves, names, reachability,
};
use crate::telemetry::state::{MoveReport, ServiceDecision};

/// BGP does not confirm routes, and speakers do not test routed addresses.
const BGP_UNKNOWNS: [&str; 3] = [
    BGP_CONFLICTS,
    "whether routers accept the route: see their inbound filter (FRR without one shows `(Policy)`) and maximum-paths",
    "whether replies pass the router: those to clients in a network of the nodes do not, so a stateful firewall there drops the connections",
];

/// With the policy Cluster, every advertising node forwards to every pod.
const POD_NETWORK: &str = "whether the pod network works between the nodes: if only some connections time out, connect to each pod's IP from each node that advertises the route";

/// What each line is about, and its text.
#[derive(Default)]
struct Lines(Vec<(String, String)>);

impl Lines {
    fn add(&mut self, what: &str, text: String) {
        self.0.push((what.to_owned(), text));
    }
}

/// `announcers` are the nodes that announce the Service by layer 2, and `advertisers` those that advertise it by BGP.
pub(super) fn lines(
    snapshot: &ClusterSnapshot,
    service: &Service,
    details: &ServiceDetails,
    announcers: &BTreeSet<Arc<str>>,
    advertisers: &BTreeSet<Arc<str>>,
    policy_rules: Option<&[String]>,
) -> Vec<(String, String)> {
    let (components, config) = (&snapshot.components, snapshot.assignments.config());
    let backends = &details.backends;
    let mut lines = Lines::default();
    if !service.ingress.is_empty() {
        lines.add("client", client_line(components, config, service, backends));
    }
    add_address(&mut lines, &snapshot.assignments, service, backends);
    if let Some(decision) = &details.decision {
        lines.add("endpoints", endpoints_line(decision));
    }
    let parked_workloads = snapshot.parked.get(&service.key).map(String::as_str);
    for (what, text) in backends.lines(parked_workloads) {
        lines.add(what, text);
    }
    add_announcers(&mut lines, components, service, announcers, &details.moves);
    let is_probed = !announcers.is_empty() && reachability::tests_addresses(components, config);
    add_probes(
        &mut lines,
        components,
        &snapshot.findings,
        service,
        backends,
        is_probed,
    );
    if !announcers.is_empty() && components.speakers().any(Component::is_metallb) {
        let text = "whether a second node replies, too, because MetalLB's metrics also list former announcements: arping shows every reply";
        lines.add("not known", text.to_owned());
    }
    if !announcers.is_empty() && policy_rules.is_none() {
        let text = "whether replies to clients behind a router leave where their requests arrive: --client ADDRESS checks that";
        lines.add("not known", text.to_owned());
    }
    if snapshot.assignments.controller.is_controller_only() && !service.ingress.is_empty() {
        lines.add("not known", EXTERNAL_ROUTING.to_owned());
    }
    if let Some(decision) = &details.decision {
        add_routers(&mut lines, decision, advertisers);
        add_election(&mut lines, components, decision, announcers);
    }
    for rule in policy_rules.into_iter().flatten() {
        lines.add("ip rule", format!("{rule}, can send answers another way"));
    }
    lines.0
}

/// Why the Service has its IPs.
fn add_address(
    lines: &mut Lines,
    assignments: &Assignments,
    service: &Service,
    backends: &Backends,
) {
    let pool = assignments.controller.pool_of(&service.key);
    let is_ours = !assignments
        .changes
        .iter()
        .any(|write| write.key == service.key)
        && !assignments.has_earlier_config;
    if let Some(pool) = pool.filter(|_| !service.ingress.is_empty() && is_ours) {
        let service = assignments.controller.interpret(service);
        let why = if !service.load_balancer_ip.is_empty() {
            "requested by spec.loadBalancerIP"
        } else if service
            .annotation_ips
            .as_ref()
            .is_some_and(|ips| !ips.is_empty())
        {
            "requested by annotation"
        } else if service.annotation_pool.is_some() {
            "the pool is requested by annotation"
        } else {
            "the first one with a free address: the Service requests no pool and no address"
        };
        // With the ConfigMap, a requested IP takes precedence over a requested pool, as in MetalLB 0.12.
        let ignored_pool = match service.annotation_pool.as_deref() {
            Some(requested) if !requested.is_empty() && requested != pool => format!(
                "; beside a requested IP, the annotation address-pool ({requested:?}) has no effect"
            ),
            _ => String::new(),
        };
        lines.add("address", format!("from pool {pool}, {why}{ignored_pool}"));
        let config = assignments.config();
        let found =
            config.and_then(|config| config.pools.iter().find(|candidate| candidate.name == pool));
        if let Some(allocation) = found.and_then(|pool| pool.allocation.as_ref()) {
            let text = format!(
                "reserved for {allocation}, priority {}: the lowest comes first, except for 0",
                allocation.priority
            );
            lines.add("", text);
        }
        if service.load_balancer_ip.is_empty() && service.annotation_ips.is_none() {
            let addresses = service.ingress.join(",");
            let writer = backends.writer();
            let place = writer.map_or_else(String::new, |writer| format!(" through {writer}"));
            let text = format!(
                "to keep this one or to request another, set {ANNOTATION_LOAD_BALANCER_IPS}: {addresses}{place}"
            );
            lines.add("", text);
            for other in same_sharing_key(assignments, &service).take(MAX_NAMES) {
                let (key, addresses) = (&other.key, other.ingress.join(","));
                let is_local = [&*service, other].map(|service| service.local_traffic_policy);
                let fix = if other.ports.iter().any(|port| service.ports.contains(port)) {
                    "they cannot share it, because both have the same port"
                } else if is_local == [false; 2]
                    || is_local == [true; 2] && service.selector == other.selector
                {
                    "request that to share it, which changes this Service's IP"
                } else {
                    "to share it, use that Service's externalTrafficPolicy, and with Local its selector, and request it, which changes this Service's IP"
                };
                let text = format!("{key} has the same sharing key and {addresses}: {fix}");
                lines.add("sharing", text);
            }
        }
    }
    if service.cluster_ips.len() > service.ingress.len() && !service.ingress.is_empty() {
        let text =
            "only one: with PreferDualStack, that is enough if no pool has free addresses of both";
        lines.add("families", text.to_owned());
    }
}

fn endpoints_line(decision: &ServiceDecision) -> String {
    let policy = if decision.is_local && !decision.uses_bgp && decision.endpoint_nodes.len() > 1 {
        "Local: only pods on the announcing node get requests (to use all: Cluster, or BGP)"
    } else if decision.is_local {
        "Local: only pods on the announcing nodes get requests"
    } else if decision.uses_bgp {
        "Cluster: nodes without a pod advertise the route too, and pods see addresses of nodes instead of clients (to advertise only from nodes with a ready pod: Local)"
    } else {
        "Cluster: pods see addresses of nodes instead of clients"
    };
    let ready = match names(&decision.endpoint_nodes) {
        none if none.is_empty() && decision.has_endpoint => "ready, without a node".to_owned(),
        none if none.is_empty() => "none is ready".to_owned(),
        nodes => format!("ready on {nodes}"),
    };
    format!("{ready}, externalTrafficPolicy {policy}")
}

/// The nodes that announce the Service by layer 2, and those that did before.
fn add_announcers(
    lines: &mut Lines,
    components: &Components,
    service: &Service,
    announcers: &BTreeSet<Arc<str>>,
    moves: &[MoveReport],
) {
    let ranges = reachability::ConnectedRanges::new(components);
    let has_subnet = |node: &str, expected: bool| {
        let mut ips = service.ingress.iter();
        ips.all(|ip| ranges.has_subnet(node, ip) == Some(expected))
    };
    let is_served_in_subnet = announcers.iter().any(|node| has_subnet(node, true));
    for node in announcers.iter().take(MAX_NODES) {
        if is_served_in_subnet && has_subnet(node, false) {
            let text = "also announces it, but has no interface in the IP's subnet, so clients can reach that node only if they share its link";
            lines.add(node, text.to_owned());
            continue;
        }
        let requests = requests(components, node, &service.ingress);
        let outside = reachability::outside_networks(components, node, &service.ingress);
        // A router can have a route to any node for an IP outside the subnet.
        let effect = if outside.is_empty() {
            ", so clients connect through that node"
        } else {
            ""
        };
        lines.add(
            node,
            format!("announces it by ARP or NDP{effect}; {requests}"),
        );
        if let Some(text) = moves::since_line(moves, node) {
            lines.add("since", text);
        }
        for ip in outside {
            let text = format!(
                "{ip} is outside the subnets of {node}, so clients or their router need a route for it, to the nodes' link or to a node. Without such a route, use an IP of the nodes' subnet, or BGP"
            );
            lines.add("network", text);
        }
    }
    for text in moves::move_lines(moves) {
        lines.add("moved", text);
    }
    for text in handover::handover_lines(components, &service.ingress)
        .into_iter()
        .take(MAX_NODES)
    {
        lines.add("handover", text);
    }
}

fn add_probes(
    lines: &mut Lines,
    components: &Components,
    findings: &[Finding],
    service: &Service,
    backends: &Backends,
    is_probed: bool,
) {
    // A failed probe that remains has another cause than the policy.
    let has_failed_probe = findings.iter().any(is_failed_probe);
    if backends.block_only_probes(&components.node_ips()) && !has_failed_probe {
        lines.add(
            "answer",
            format!(
                "the NetworkPolicy admits clients, but not the reachability probes of the nodes; to stop their Events, set the annotation {ANNOTATION_REACHABILITY_PROBE}: \"false\""
            ),
        );
    } else if is_probed {
        for ip in &service.ingress {
            lines.add("answer", reachability::last_answer(components, service, ip));
        }
    }
}

fn add_routers(lines: &mut Lines, decision: &ServiceDecision, advertisers: &BTreeSet<Arc<str>>) {
    for (peer, nodes) in decision.routers.iter().take(MAX_NODES) {
        // One speaker has derived this list from the sessions of the others. Only each node knows whether it has withdrawn the route.
        let nodes: Vec<&String> = nodes
            .iter()
            .filter(|node| advertisers.contains(node.as_str()))
            .collect();
        if !nodes.is_empty() {
            lines.add(
                peer,
                format!("gets its route by BGP, from {}", names(&nodes)),
            );
        }
    }
    if !decision.routers.is_empty() {
        for text in BGP_UNKNOWNS {
            lines.add("not known", text.to_owned());
        }
        if !decision.is_local {
            lines.add("not known", POD_NETWORK.to_owned());
        }
        if decision.peers.iter().any(PeerKey::is_local) {
            lines.add(
                    "not known",
                    format!(
                        "whether the BGP daemon on the nodes passes the route on to its routers: {MANUAL}/bgp.md#calico"
                    ),
                );
        }
        let vrfs: BTreeSet<&str> = decision
            .peers
            .iter()
            .filter_map(|peer| peer.vrf.as_deref())
            .collect();
        for vrf in vrfs {
            lines.add(
                    "not known",
                    format!(
                        "whether the nodes have routes from VRF {vrf} to the pods and back: {MANUAL}/bgp.md#vrfs"
                    ),
                );
        }
    }
}

/// The nodes that would announce the Service next, and why others would not.
fn add_election(
    lines: &mut Lines,
    components: &Components,
    decision: &ServiceDecision,
    announcers: &BTreeSet<Arc<str>>,
) {
    let mut next = decision.candidates.clone();
    next.retain(|node| !announcers.contains(node.as_str()));
    if announcers.is_empty() && !next.is_empty() {
        let elected = "is elected to announce it by ARP or NDP".to_owned();
        lines.add(&next.remove(0), elected);
    }
    if !next.is_empty() {
        let order = if next.len() > 1 {
            ", in this order"
        } else {
            ""
        };
        let text = format!("{} would take over in a failover{order}", names(&next));
        lines.add("next", text);
    }
    for (node, why) in decision.passed_over.iter().take(MAX_NODES) {
        lines.add(node, why.clone());
    }
    let cordoned = components
        .speakers()
        .filter(|speaker| speaker.state.is_drained_by_cordon);
    let cordoned: Vec<_> = cordoned.map(|speaker| speaker.pod.node.clone()).collect();
    if !cordoned.is_empty() {
        let text = format!(
            "{}: drained until kubectl uncordon, because failover.drain-cordoned-nodes is on",
            names(&cordoned)
        );
        lines.add("cordoned", text);
    }
}

/// What clients can expect. Many complaints are about another port, ping or an excluded client, so this is the first detail.
fn client_line(
    components: &Components,
    config: Option<&Config>,
    service: &Service,
    backends: &Backends,
) -> String {
    let ports = service.ports.iter();
    let ports = ports.map(|port| format!("{} {}", port.protocol, port.port));
    let ports: Vec<String> = ports.collect();
    let ping = if reachability::answers_ping(components, config) {
        ", and ping unless kube-proxy uses IPVS"
    } else {
        "; ping may get no reply"
    };
    let ranges = if service.has_source_ranges {
        let ranges = names(&backends.source_ranges());
        format!(", only from loadBalancerSourceRanges {ranges}")
    } else {
        String::new()
    };
    format!("can use {}{ping}{ranges}", ports.join(", "))
}

/// Some Services that want to share their addresses with this one, but have others.
fn same_sharing_key<'a>(
    assignments: &'a Assignments,
    service: &'a Service,
) -> impl Iterator<Item = &'a Service> {
    let is_shared = |ip| service.ingress.contains(ip);
    assignments.services.values().filter(move |other| {
        !service.sharing_key.is_empty()
            && !other.ingress.is_empty()
            && !other.ingress.iter().any(is_shared)
            && assignments.controller.interpret(other).sharing_key == service.sharing_key
    })
}

/// Whether clients ask a node for the address at all.
fn requests(components: &Components, node: &Arc<str>, addresses: &[String]) -> String {
    let on_node = components
        .speakers()
        .filter(|speaker| speaker.pod.node == *node);
    let mut requests = on_node.flat_map(|speaker| &speaker.state.requests);
    match requests.find(|(ip, _)| addresses.contains(ip)) {
        Some((_, count)) => format!("has received {} for it", counted(count, "request")),
        None => "has received no request for it yet".to_owned(),
    }
}
