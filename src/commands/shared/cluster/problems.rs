//! Collects the findings about a cluster: what the components report, and what only a view of the whole cluster shows.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_core::config::parse;
use ferrolb_core::controller::allocator::IncompatiblePools;
use ferrolb_core::reason::causes::remove_symptoms;
use ferrolb_core::reason::{self, Description, Problem, Reason};
use ferrolb_core::view::{ObjectKey, ObjectReference};

use super::legacy::Replay;
use super::{Cluster, Finding, object};
use crate::kubernetes::Observer;

impl Cluster {
    /// `is_preflight`: the findings are about FerroLB's manifest, not about the one that is installed.
    ///
    /// # Manual: `other-namespace` (installation)
    /// Cause: there is a configuration in another namespace, where it has no effect. This is shown only if there is another problem
    ///
    /// Fix: create the configuration in the namespace of the load balancer
    pub(super) async fn collect_findings(
        &mut self,
        observer: &Observer,
        config_map: ObjectReference,
        is_preflight: bool,
    ) {
        let mut findings = self.derived_findings(config_map.clone());
        findings.extend(self.degradations());
        findings.extend(self.services_of_other_classes());
        findings.extend(self.services_with_node_ips());
        findings.extend(self.other_load_balancers());
        findings.extend(self.reported_findings(&findings));
        findings.retain(|finding| self.is_in_scope(&finding.about));
        findings.extend(self.config_warnings());
        if self.only.is_none() {
            findings.append(&mut self.vips.findings);
            findings.extend(self.unread_settings(observer, config_map.key.name()).await);
            findings.extend(self.leftover_webhooks(observer, is_preflight).await);
        }
        self.findings.extend(findings);
        self.findings
            .extend(self.missing_components(observer, !is_preflight).await);
        self.findings.extend(self.problems_of_backends());
        if !is_preflight {
            self.findings.extend(self.expired_lease(observer).await);
            self.findings.extend(self.stalled_services(observer).await);
        }
        if self.has_errors() && !is_preflight {
            let message = format!(
                "has no effect, because the load balancer reads only the namespace {}",
                self.namespace
            );
            let misplaced = Description::warning("other-namespace", message, "create it there");
            for about in observer.elsewhere().await {
                self.findings.push(Finding::new(about, misplaced.clone()));
            }
            // Not every user may create a SubjectAccessReview.
            self.findings
                .extend(self.missing_permissions(observer).await.unwrap_or_default());
        }
        remove_symptoms(&mut self.findings, |finding| {
            (&finding.code, &finding.about, finding.severity)
        });
        self.judge_failed_probes(observer).await;
        self.findings.sort_by_cached_key(|finding| {
            (
                finding.weight(),
                finding.code.clone(),
                finding.text.clone(),
                finding.about.clone(),
            )
        });
        // Several components can report the same problem.
        self.findings.dedup();
    }

    /// The findings of the decisions that this command has replayed.
    fn derived_findings(&self, config_map: ObjectReference) -> Vec<Finding> {
        let (of_services, mut problems): (Vec<Problem>, Vec<Problem>) = self
            .controller
            .problems()
            .chain(self.replay.iter().flat_map(Replay::problems))
            .partition(|problem| problem.about.kind == "Service");
        if self.has_earlier_config {
            // Problems that Services would have under the newest configuration do not apply while an earlier one is active.
            problems.extend(self.unreported_rejection(config_map, &of_services));
        } else {
            problems.extend(of_services);
        }
        problems.into_iter().map(Finding::from).collect()
    }

    /// Why the running controller does not use the newest configuration, unless it reports that itself or there is an error.
    fn unreported_rejection(
        &self,
        config_map: ObjectReference,
        of_services: &[Problem],
    ) -> Option<Problem> {
        let is_reported = self
            .controllers()
            .flat_map(|controller| &controller.state.problems)
            .any(|problem| ["config-missing", "config-refused"].contains(&&*problem.code));
        if is_reported {
            return None;
        }
        let result = "keeping the last valid one";
        if self.controller.source().is_none() {
            let reason = Reason::new(reason::ConfigMissing(result));
            return Some(Problem {
                about: config_map,
                reason,
            });
        }
        if self.controller.refused().is_some() {
            return None;
        }
        let announced: BTreeSet<ObjectKey> = self.all_announcers().map(|(key, ..)| key).collect();
        let without_pool: Vec<_> = of_services
            .iter()
            .filter(|problem| announced.contains(&problem.about.key))
            .filter_map(|problem| {
                Some((
                    problem.about.key.clone(),
                    problem.reason.get::<reason::OutsidePools>()?.why,
                ))
            })
            .collect();
        let error = if without_pool.is_empty() {
            "see the log of the controller".to_owned()
        } else {
            IncompatiblePools(without_pool).to_string()
        };
        let about = if self.controller.uses_config_map() {
            config_map
        } else {
            // The metrics do not say which custom resource is at fault.
            object("Deployment", &self.namespace, &self.workload("controller"))
        };
        let reason = Reason::new(reason::ConfigRefused { error, result });
        Some(Problem { about, reason })
    }

    /// The speakers use the host network, so their pod IPs are the nodes' IPs.
    fn services_with_node_ips(&self) -> impl Iterator<Item = Finding> {
        let nodes: BTreeMap<IpAddr, &Arc<str>> = self
            .speakers()
            .filter_map(|speaker| Some((speaker.pod.address.parse().ok()?, &speaker.pod.node)))
            // Other load balancers write the IPs of nodes, too.
            .filter(|(ip, _)| !self.has_earlier_config && self.is_in_pool(*ip))
            .collect();
        self.services.values().filter_map(move |service| {
            let (ip, node) = service
                .ingress
                .iter()
                .find_map(|ip| nodes.get_key_value(&ip.parse().ok()?))?;
            let description = Description::error(
                "address-on-host",
                format!("{ip} is the address of node {node}"),
                "exclude it from the address pools",
            );
            Some(Finding::new(service.reference(), description))
        })
    }

    pub(super) fn is_in_pool(&self, ip: IpAddr) -> bool {
        self.controller
            .config()
            .is_some_and(|config| config.pools.iter().any(|pool| pool.contains(ip)))
    }

    /// The problems that the components report, except those that are `known`.
    fn reported_findings(&self, known: &[Finding]) -> Vec<Finding> {
        let id = |finding: &Finding| {
            (
                finding.code.clone(),
                finding.about.kind,
                finding.about.key.clone(),
            )
        };
        let known: BTreeSet<_> = known.iter().map(id).collect();
        self.components
            .iter()
            .flat_map(|component| &component.state.problems)
            .filter_map(Finding::reported)
            .filter(|finding| !known.contains(&id(finding)))
            .collect()
    }

    pub(super) fn is_in_scope(&self, about: &ObjectReference) -> bool {
        self.only
            .as_ref()
            .is_none_or(|only| about.kind != "Service" || about.key == *only)
    }

    /// What `ferrolb check` finds in the active configuration, and no component reports.
    fn config_warnings(&self) -> Vec<Finding> {
        let Some(source) = self.controller.active_source() else {
            return Vec::new();
        };
        parse::warnings(source)
            .into_iter()
            .filter(|warning| ["selects-nothing", "host-bits"].contains(&warning.code))
            .map(|warning| {
                let about = source.object(&warning.path);
                Finding::new(
                    about,
                    Description::warning(
                        warning.code,
                        warning.message,
                        warning.help.unwrap_or_default(),
                    ),
                )
            })
            .collect()
    }
}
