//! Detects a cluster that is degraded although it looks healthy, and removes findings that are known to be false.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_core::reason::Description;
use ferrolb_core::reason::causes::FAILED_PROBES;
use ferrolb_core::text::MAX_NAMES;
use ferrolb_core::view::ObjectKey;

use super::backends::Backends;
use super::{Cluster, Component, Finding, object};
use crate::kubernetes::{Observer, Pod};

const DEFAULT_GOSSIP_PORT: &str = "7946";

impl Cluster {
    pub(super) fn node_ips(&self) -> Vec<IpAddr> {
        self.speakers()
            .flat_map(|speaker| speaker.pod.address.parse())
            .collect()
    }

    /// How many members each reachable speaker sees.
    fn member_counts(&self) -> impl Iterator<Item = (&Pod, usize)> {
        self.speakers()
            .filter(|speaker| speaker.pod.is_ready)
            .filter_map(|speaker| Some((&speaker.pod, speaker.state.members?.try_into().ok()?)))
    }

    /// The nodes that are down although their speaker is still Ready in Kubernetes, which takes 40 s to notice a failure. If a firewall
    /// blocked only the metrics, memberlist would have more members than there are speakers that reply.
    pub(super) fn nodes_down(&self) -> BTreeSet<&str> {
        let replying = self.member_counts().count();
        let are_gone = self.member_counts().map(|(_, members)| members).max() == Some(replying);
        self.speakers()
            .filter(|speaker| are_gone && speaker.pod.is_ready && !speaker.is_reachable())
            .map(|speaker| &*speaker.pod.node)
            .collect()
    }

    pub(super) fn degradations(&self) -> impl Iterator<Item = Finding> {
        self.unreachable_components()
            .chain(self.isolated_speakers())
            .chain(self.services_of_other_classes())
    }

    fn unreachable_components(&self) -> impl Iterator<Item = Finding> {
        let down = self.nodes_down();
        let unreachable = self
            .components
            .iter()
            .filter(|component| component.pod.is_ready && !component.is_reachable());
        unreachable.map(move |Component { pod, .. }| {
            if down.contains(&*pod.node) {
                let description = Description::warning(
                    "node-down",
                    "seems to be down: its speaker has left memberlist and cannot be reached. Other nodes announce its IPs",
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

    fn isolated_speakers(&self) -> impl Iterator<Item = Finding> {
        let has_several = self.member_counts().count() > 1;
        self.member_counts().filter(move |(_, members)| has_several && *members <= 1).map(|(pod, _)| {
            let port = pod.flag("ml-bindport").unwrap_or(DEFAULT_GOSSIP_PORT);
            let description = Description::warning(
                "no-gossip",
                format!("its speaker reaches no other speaker on port {port}, so failover takes 40 s or more instead of a second"),
                format!("allow TCP and UDP port {port} between the nodes; if that is so, restart all speakers, because their keys may differ"),
            );
            Finding::new(object("Node", "", &pod.node), description)
        })
    }

    /// The Services of another `loadBalancerClass` that have an IP of our pools.
    fn services_of_other_classes(&self) -> impl Iterator<Item = Finding> {
        let announced: BTreeSet<ObjectKey> = self.all_announcers().map(|(key, ..)| key).collect();
        // With the ConfigMap, the speakers announce such IPs, as MetalLB 0.12 does.
        self.others.values().filter(move |service| !announced.contains(&service.key)).filter_map(|service| {
            let ip = service.ingress.iter().filter_map(|ip| ip.parse().ok()).find(|ip| self.is_in_pool(*ip))?;
            let class = service.load_balancer_class.as_deref().unwrap_or_default();
            let description = Description::warning(
                "other-class",
                format!("has {ip} from an address pool, but FerroLB does not announce it, because its loadBalancerClass is {class:?}"),
                "remove the class where the Service is made, such as its chart or its Gateway's controller; or exclude the IP from the pools, if another load balancer serves it",
            );
            Some(Finding::new(service.reference(), description))
        })
    }

    /// Removes the failed probes of Services whose NetworkPolicies admit only clients. This reads the pods and policies of a few Services.
    pub(super) async fn remove_blocked_probes(&mut self, observer: &Observer) {
        let is_failed_probe = |code: &str| FAILED_PROBES.contains(&code);
        let is_local = |key: &&ObjectKey| {
            self.services
                .get(key)
                .is_some_and(|service| service.local_traffic_policy)
        };
        let failed = self
            .findings
            .iter()
            .filter(|finding| is_failed_probe(&finding.code));
        let services: BTreeSet<ObjectKey> = failed
            .map(|finding| &finding.about.key)
            .filter(is_local)
            .cloned()
            .collect();
        let nodes = self.node_ips();
        for key in services.into_iter().take(4 * MAX_NAMES) {
            if Backends::read(observer, &key)
                .await
                .block_only_probes(&nodes)
            {
                self.findings
                    .retain(|finding| finding.about.key != key || !is_failed_probe(&finding.code));
            }
        }
    }
}
