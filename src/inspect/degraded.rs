//! Finds what makes a cluster worse than it looks, and removes findings that are known to be false.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_core::reason::causes::FAILED_PROBES;
use ferrolb_core::reason::{MAX_NAMES, Problem, Reason};
use ferrolb_core::view::ObjectKey;

use super::backends::Backends;
use super::{Cluster, object};
use crate::kubernetes::{Observer, Pod};

const DEFAULT_GOSSIP_PORT: &str = "7946";

impl Cluster {
    pub(super) fn node_ips(&self) -> Vec<IpAddr> {
        self.speakers()
            .flat_map(|(pod, _)| pod.address.parse())
            .collect()
    }

    /// How many members each speaker sees whose metrics can be read.
    fn member_counts(&self) -> impl Iterator<Item = (&Pod, usize)> {
        let ready = self.speakers().filter(|(pod, _)| pod.is_ready);
        ready.filter_map(|(pod, metrics)| Some((pod, metrics.members?.try_into().ok()?)))
    }

    /// The nodes whose speaker is ready according to Kubernetes, which takes 40 s to notice a failure. If a firewall blocked only the
    /// metrics, memberlist would have more members than there are speakers that reply.
    pub(super) fn nodes_down(&self) -> BTreeSet<&str> {
        let replying = self.member_counts().count();
        let are_gone = self.member_counts().map(|(_, members)| members).max() == Some(replying);
        self.speakers()
            .filter(|(pod, metrics)| are_gone && pod.is_ready && !metrics.is_known)
            .map(|(pod, _)| &*pod.node)
            .collect()
    }

    pub(super) fn degradations(&self) -> Vec<Problem> {
        let of_node = |node: &str, reason| Problem {
            about: object("Node", "", node),
            reason,
        };
        let mut problems: Vec<Problem> = self
            .nodes_down()
            .into_iter()
            .map(|node| of_node(node, Reason::NodeDown))
            .collect();
        if self.member_counts().count() > 1 {
            problems.extend(
                self.member_counts()
                    .filter(|(_, members)| *members <= 1)
                    .map(|(pod, _)| {
                        let port = pod.flag("ml-bindport").unwrap_or(DEFAULT_GOSSIP_PORT);
                        of_node(&pod.node, Reason::NoGossip(port.to_owned()))
                    }),
            );
        }
        let pools = self
            .controller
            .config()
            .map_or(&[][..], |config| &config.pools);
        problems.extend(self.others.values().filter_map(|service| {
            let mut ips = service.ingress.iter().filter_map(|ip| ip.parse().ok());
            let address = ips.find(|ip| pools.iter().any(|pool| pool.contains(*ip)))?;
            let class = service.load_balancer_class.clone().unwrap_or_default();
            Some(Problem {
                about: service.reference(),
                reason: Reason::OtherClass { class, address },
            })
        }));
        problems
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
