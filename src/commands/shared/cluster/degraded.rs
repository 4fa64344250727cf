//! Detects a cluster that is degraded although it looks healthy.

use std::collections::BTreeSet;
use std::sync::Arc;

use ferrolb_core::config::sources::DELETION_DELAY;
use ferrolb_core::reason::{Code, Description, MANUAL};
use ferrolb_core::text::list;
use ferrolb_core::view::ObjectKey;

use super::nodes::Nodes;
use super::reachability::ConnectedRanges;
use super::{Assignments, Components, Finding, is_in_scope, object};
use crate::kubernetes::{Observer, Pod};

const DEFAULT_GOSSIP_PORT: &str = "7946";

const CHECK_NODE: &str = "check the node's power and network, with `kubectl describe node`";

/// # Manual: `node-down` (installation)
/// Cause: a speaker cannot be reached, and has left memberlist or its Node is NotReady. Kubernetes still shows its pod as Ready
///
/// Fix: check the node
///
/// # Manual: `unreachable` (installation)
/// Cause: the metrics of a pod cannot be read, so `status` does not know what that pod announces. With `--baseline`, the warning also
/// names the BGP peers whose sessions cannot be read, as with MetalLB 0.16, and with MetalLB's modes with FRR
///
/// Fix: open port 7472, or get [the permission](security.md#permissions-of-the-commands) for `pods/proxy`. MetalLB 0.16 serves metrics only
/// to authenticated clients, so [a baseline uses its status resources](troubleshooting.md#baselines). Check the sessions on the routers
pub(super) fn unreachable_components(
    observer: &Observer,
    nodes: &Nodes,
    components: &Components,
    assignments: &Assignments,
) -> impl Iterator<Item = Finding> {
    let down = components.nodes_down();
    let config = assignments.config();
    let stale_routes = if config.is_some_and(|config| !config.peers.is_empty()) {
        ". Routers can still send traffic there, until BFD or the BGP hold time ends its sessions"
    } else {
        ""
    };
    let unreachable = components
        .iter()
        .filter(|component| component.fails_to_reply());
    unreachable.map(move |component| {
        let pod = &component.pod;
        if component.is_forbidden() {
            let description = Description::warning(
                Code::Unreachable,
                "its metrics cannot be read, because this account may not get pods/proxy",
                format!("use an account with that permission: {MANUAL}/security.md#permissions-of-the-commands"),
            );
            Finding::new(object("Pod", &observer.namespace, &pod.name), description)
        } else if down.contains(&*pod.node) {
            let description = Description::warning(
                Code::NodeDown,
                format!("seems to be down: its speaker has left memberlist and cannot be reached{stale_routes}"),
                CHECK_NODE,
            );
            Finding::new(object("Node", "", &pod.node), description)
        } else if nodes.is_not_ready(&pod.node) {
            let description = Description::warning(
                Code::NodeDown,
                format!("is NotReady, and the load balancer's pods there cannot be reached{stale_routes}"),
                CHECK_NODE,
            );
            Finding::new(object("Node", "", &pod.node), description)
        } else {
            let description = Description::warning(
                Code::Unreachable,
                "its metrics cannot be read",
                "open its port for metrics, 7472 by default, unless MetalLB 0.16 protects them",
            );
            Finding::new(object("Pod", &observer.namespace, &pod.name), description)
        }
    })
}

/// Speakers that do not see each other. An isolated speaker that causes duplicate announcements is reported only as their cause.
///
/// # Manual: `no-gossip` (installation)
/// Cause: a speaker sees no other speaker in memberlist, so failover takes 40 s or more
///
/// Fix: allow TCP and UDP port 7946 between the nodes
///
/// # Manual: `two-announcers` (installation)
/// Cause: several of FerroLB's speakers reply to ARP or NDP for the same IP, unless they are isolated and at most one of their nodes has the
/// IP's subnet. MetalLB's metrics cannot show this
///
/// Fix: open port 7946 (TCP and UDP) between the nodes. If it is open, the speakers' keys differ, because the Secret `memberlist` was
/// replaced. Then [delete all speaker pods at once](security.md#change-the-gossip-key), which resets open connections
pub(super) fn split_brain(
    components: &Components,
    assignments: &Assignments,
    only: Option<&ObjectKey>,
) -> Vec<Finding> {
    let has_several = components.member_counts().count() > 1;
    let isolated: Vec<&Pod> = components
        .member_counts()
        .filter(|(_, members)| has_several && *members <= 1)
        .map(|(pod, _)| pod)
        .collect();
    let port = components
        .speakers()
        .find_map(|speaker| speaker.pod.flag("ml-bindport"));
    let port = port.unwrap_or(DEFAULT_GOSSIP_PORT);
    let advice = if components.lacks_memberlist() {
        "see in the logs of these speakers whether they reach the API server".to_owned()
    } else {
        format!(
            "allow TCP and UDP port {port} between the nodes; if that is so, delete all speaker pods at once, because their keys may differ"
        )
    };
    let mut findings = Vec::new();
    let mut blamed = BTreeSet::new();
    let ranges = ConnectedRanges::new(components);
    for (key, ip, nodes) in components.announcers("layer2") {
        let service = assignments.services.get(&key).filter(|_| nodes.len() > 1);
        let about = service.map(|service| service.reference());
        let Some(about) = about.filter(|about| is_in_scope(only, about)) else {
            continue;
        };
        let causes: Vec<_> = isolated
            .iter()
            .map(|pod| &pod.node)
            .filter(|node| nodes.contains(node))
            .collect();
        // Isolated speakers in different subnets each announce the IP, and clients get a reply from only one of them.
        let may_reach_clients = |node: &&Arc<str>| ranges.has_subnet(node, &ip) != Some(false);
        if !causes.is_empty() && nodes.iter().filter(may_reach_clients).count() <= 1 {
            continue;
        }
        let message = match causes[..] {
            [] => format!("several nodes announce {ip}: {}", list(&nodes)),
            [node] => format!(
                "several nodes announce {ip}, because the speaker on {node} reaches no other speaker"
            ),
            _ => format!(
                "several nodes announce {ip}, because the speakers on {} reach no other speaker",
                list(&causes)
            ),
        };
        let advice = match causes[..] {
            [] => format!(
                "if you have just edited the configuration, wait {} s, because the speakers can use different ones until then. Otherwise {advice}",
                DELETION_DELAY.as_secs()
            ),
            _ => advice.clone(),
        };
        blamed.extend(causes);
        findings.push(Finding::new(
            about,
            Description::error(Code::TwoAnnouncers, message, advice),
        ));
    }
    let no_gossip = Description::warning(
        Code::NoGossip,
        format!(
            "its speaker reaches no other speaker on port {port}, so failover takes 40 s or more instead of a second"
        ),
        advice,
    );
    let others = isolated.iter().filter(|pod| !blamed.contains(&pod.node));
    findings
        .extend(others.map(|pod| Finding::new(object("Node", "", &pod.node), no_gossip.clone())));
    findings
}
