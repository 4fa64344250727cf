//! `ferrolb preflight`: what would change if FerroLB replaced the load balancer of a cluster.

use std::io::{self, Write};

use ferrolb_core::reason::{Description, REMOVE_EXCLUDE_LABEL};

use super::{Cluster, Component, Finding, object, text_or};
use crate::kubernetes::Observer;

/// The name prefixes of other load balancers' DaemonSets.
const OTHERS: [&str; 3] = ["svclb-", "kube-vip", "openelb"];

/// The permissions that the controller needs to take the pods of a dead node out of their Services, and how long that takes without each.
const TO_MARK_PODS: [(&str, &str, &str); 3] = [
    ("patch", "pods/status", "40 s or more"),
    ("watch", "endpointslices.discovery.k8s.io", "40 s or more"),
    (
        "patch",
        "endpointslices.discovery.k8s.io",
        "about 15 s if that node ran the leading kube-controller-manager",
    ),
];

/// A cluster, plus the information that is only read before an installation.
pub struct Preflight {
    cluster: Cluster,
    kubernetes: String,
    /// Lines about connection handover and failover.
    handover: String,
}

impl Preflight {
    /// # Errors
    /// The API server does not respond, or rejects a request.
    pub async fn read(observer: &Observer) -> anyhow::Result<Self> {
        let mut cluster = Cluster::read_as(observer, None, true).await?;
        let namespace = &*observer.namespace;
        let mut problems = cluster.excluded_nodes();
        problems.extend(cluster.missing_permissions(observer).await?);
        let mut add = |about, description| problems.push(Finding::new(about, description));
        for daemon_set in observer.daemon_sets().await? {
            let name = daemon_set.key.name();
            if OTHERS.iter().any(|other| name.starts_with(other)) {
                add(
                    daemon_set,
                    Description::warning(
                        "other-load-balancer",
                        "another load balancer may write the addresses of Services",
                        "disable it, for k3s: --disable=servicelb",
                    ),
                );
            }
        }
        let config = cluster.controller.config();
        if config.is_none_or(|config| config.settings.dead_nodes)
            && let Some(Component { pod, .. }) = cluster.controllers().next()
        {
            for (verb, resource, outage) in TO_MARK_PODS {
                let answer = observer.is_permitted(&pod.account, verb, resource, None);
                if !answer.await? {
                    let about = object("ServiceAccount", namespace, &pod.account);
                    let message = format!(
                        "cannot {verb} {resource}, so connections to the pods of a dead node fail for {outage}"
                    );
                    add(
                        about,
                        Description::warning(
                            "slow-failover",
                            message,
                            "apply manifests/dead-nodes.yaml, which needs Kubernetes 1.30 or later",
                        ),
                    );
                    break;
                }
            }
        }
        problems.extend(cluster.pod_security(observer).await?);
        let (handover, rejection) = cluster.handover_outlook(observer).await?;
        problems.extend(rejection);
        cluster.findings.extend(problems);
        Ok(Self {
            cluster,
            kubernetes: observer.version().await?,
            handover,
        })
    }

    /// Writes the result. Returns whether nothing blocks the installation.
    ///
    /// # Errors
    /// The output is closed.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<bool> {
        let cluster = &self.cluster;
        let assigned = cluster.services.values();
        let assigned = assigned.filter(|service| !service.ingress.is_empty());
        let changed: Vec<_> = cluster
            .changes
            .iter()
            .filter_map(|write| Some((write, cluster.services.get(&write.key)?)))
            .filter(|(_, service)| !service.ingress.is_empty())
            .collect();
        let count = assigned.count();
        writeln!(
            out,
            "{} on Kubernetes {}: {} of {count} Services keep their addresses",
            cluster.program(),
            self.kubernetes,
            count - changed.len().min(count),
        )?;
        for (write, service) in &changed {
            let addresses: Vec<String> = write.addresses.iter().map(ToString::to_string).collect();
            let new = text_or(addresses.join(" and "), "no address");
            let old = service.ingress.join(" and ");
            writeln!(out, "  {}: {old} -> {new}", write.key)?;
        }
        out.write_all(self.handover.as_bytes())?;
        cluster.write_findings(out)?;
        let is_ready = changed.is_empty() && !cluster.has_errors();
        if is_ready {
            writeln!(out, "Ready to use FerroLB")?;
        }
        Ok(is_ready)
    }
}

impl Cluster {
    /// The nodes that announce no Service because of their label.
    fn excluded_nodes(&self) -> Vec<Finding> {
        let description = Description::warning(
            "excluded-node",
            "its label excludes it from load balancers, so it announces nothing",
            REMOVE_EXCLUDE_LABEL,
        );
        self.replay
            .iter()
            .flat_map(|replay| replay.excluded_nodes(self.services.keys()))
            .map(|node| Finding::new(object("Node", "", &node), description.clone()))
            .collect()
    }
}
