//! Detects a cluster that is degraded although it looks healthy.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_core::reason::Description;
use ferrolb_core::text::list;

use super::{Cluster, Component, Finding, object};
use crate::kubernetes::{Pod, shell_word};

const DEFAULT_GOSSIP_PORT: &str = "7946";

impl Cluster {
    pub(crate) fn node_ips(&self) -> Vec<IpAddr> {
        self.speakers()
            .flat_map(|speaker| speaker.pod.address.parse())
            .collect()
    }

    /// Removes the pods in whose place the speaker of another node has replied, and returns a finding for each.
    ///
    /// # Manual: `duplicate-node-ip` (installation)
    /// Cause: two Nodes have the same IP, and the speaker of the other one replies there, as after a node was renamed
    ///
    /// Fix: delete the Node with the old name
    pub(super) fn remove_superseded_speakers(&mut self) -> Vec<Finding> {
        let nodes: BTreeSet<String> = self
            .speakers()
            .map(|speaker| speaker.pod.node.to_string())
            .collect();
        let mut findings = Vec::new();
        self.components.retain(|Component { pod, state, .. }| {
            let replying = state.node.as_ref();
            let Some(other) = replying.filter(|node| **node != *pod.node && nodes.contains(*node))
            else {
                return true;
            };
            let description = Description::warning(
                "duplicate-node-ip",
                format!(
                    "has the same IP {} as node {other}, whose speaker replies there",
                    pod.address
                ),
                format!(
                    "if the node was renamed, delete the old Node: kubectl delete{} node {}",
                    self.connection,
                    shell_word(&pod.node)
                ),
            );
            findings.push(Finding::new(object("Node", "", &pod.node), description));
            false
        });
        findings
    }

    /// How many members each reachable speaker sees.
    fn member_counts(&self) -> impl Iterator<Item = (&Pod, usize)> {
        self.speakers()
            .filter(|speaker| speaker.pod.is_ready)
            .filter_map(|speaker| Some((&speaker.pod, speaker.state.members?.try_into().ok()?)))
    }

    /// The nodes that are down although their speaker is still Ready in Kubernetes, which takes 40 s to notice a failure. If a firewall
    /// blocked only the metrics, memberlist would have more members than there are speakers that reply.
    pub(crate) fn nodes_down(&self) -> BTreeSet<&str> {
        let replying = self.member_counts().count();
        let are_gone = self.member_counts().map(|(_, members)| members).max() == Some(replying);
        self.speakers()
            .filter(|speaker| are_gone && speaker.pod.is_ready && !speaker.is_reachable())
            .map(|speaker| &*speaker.pod.node)
            .collect()
    }

    pub(super) fn degradations(&self) -> impl Iterator<Item = Finding> {
        self.unreachable_components().chain(self.split_brain())
    }

    /// # Manual: `node-down` (installation)
    /// Cause: a speaker has left memberlist and cannot be reached, and Kubernetes has not noticed yet
    ///
    /// Fix: check the node
    ///
    /// # Manual: `unreachable` (installation)
    /// Cause: the metrics of a pod cannot be read, so `status` does not know what that pod announces
    ///
    /// Fix: open port 7472. MetalLB 0.16 serves metrics only to authenticated clients
    fn unreachable_components(&self) -> impl Iterator<Item = Finding> {
        let down = self.nodes_down();
        let config = self.controller.config();
        let stale_routes = if config.is_some_and(|config| !config.peers.is_empty()) {
            ". Routers can still send traffic there, until BFD or the BGP hold time ends its sessions"
        } else {
            ""
        };
        let unreachable = self
            .components
            .iter()
            .filter(|component| component.pod.is_ready && !component.is_reachable());
        unreachable.map(move |Component { pod, .. }| {
            if down.contains(&*pod.node) {
                let description = Description::warning(
                    "node-down",
                    format!("seems to be down: its speaker has left memberlist and cannot be reached{stale_routes}"),
                    "check the node's power and network, with `kubectl describe node`",
                );
                Finding::new(object("Node", "", &pod.node), description)
            } else {
                let description = Description::warning(
                    "unreachable",
                    "its metrics cannot be read",
                    "open its port for metrics, 7472 by default, unless MetalLB 0.16 protects them",
                );
                Finding::new(object("Pod", &self.namespace, &pod.name), description)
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
    /// Cause: several of FerroLB's speakers reply to ARP or NDP for the same IP. MetalLB's metrics cannot show this
    ///
    /// Fix: open port 7946 (TCP and UDP) between the nodes. If it is open, the secret `memberlist` was replaced: `kubectl rollout restart
    /// -n metallb-system daemonset/speaker`
    fn split_brain(&self) -> Vec<Finding> {
        let has_several = self.member_counts().count() > 1;
        let isolated: Vec<&Pod> = self
            .member_counts()
            .filter(|(_, members)| has_several && *members <= 1)
            .map(|(pod, _)| pod)
            .collect();
        let port = self
            .speakers()
            .find_map(|speaker| speaker.pod.flag("ml-bindport"));
        let port = port.unwrap_or(DEFAULT_GOSSIP_PORT);
        let advice = if self.lacks_memberlist() {
            "see in the logs of these speakers whether they reach the API server".to_owned()
        } else {
            format!(
                "allow TCP and UDP port {port} between the nodes; if that is so, restart all speakers, because their keys may differ"
            )
        };
        let mut findings = Vec::new();
        let mut blamed = BTreeSet::new();
        for (key, ip, nodes) in self.announcers("layer2") {
            let service = self.services.get(&key).filter(|_| nodes.len() > 1);
            let about = service.map(|service| service.reference());
            let Some(about) = about.filter(|about| self.is_in_scope(about)) else {
                continue;
            };
            let causes: Vec<_> = isolated
                .iter()
                .map(|pod| &pod.node)
                .filter(|node| nodes.contains(node))
                .collect();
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
            blamed.extend(causes);
            findings.push(Finding::new(
                about,
                Description::error("two-announcers", message, &advice),
            ));
        }
        let no_gossip = Description::warning(
            "no-gossip",
            format!(
                "its speaker reaches no other speaker on port {port}, so failover takes 40 s or more instead of a second"
            ),
            advice,
        );
        let others = isolated.iter().filter(|pod| !blamed.contains(&pod.node));
        findings.extend(
            others.map(|pod| Finding::new(object("Node", "", &pod.node), no_gossip.clone())),
        );
        findings
    }
}
