//! The part of `ferrolb status` about `ferrolb vip`. It also works in a cluster without a load balancer.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::sync::Arc;

use ferrolb_core::reason::{Problem, Reason, VipReason};
use futures::future::join_all;
use serde_json::{Value, json};

use super::metrics::{Metrics, VipMetrics};
use super::{Finding, names, object, text_or};
use crate::kubernetes::{Observer, Pod};

/// One VIP, and the control plane nodes that should be able to serve it.
struct Vip {
    address: String,
    owners: Vec<Arc<str>>,
    /// The nodes whose API server is ready.
    ready: usize,
    nodes: usize,
}

#[derive(Default)]
pub struct Vips {
    vips: Vec<Vip>,
    pub(super) findings: Vec<Finding>,
}

impl Vips {
    /// Empty if there is no pod of `ferrolb vip`, or if this account may not list them.
    pub async fn read(observer: &Observer) -> Self {
        let pods = observer.vip_pods().await;
        if pods.is_empty() {
            return Self::default();
        }
        let metrics = join_all(pods.iter().map(|pod| async {
            let page = observer.page(pod, "metrics").await;
            page.map(|page| Metrics::parse(&page)).unwrap_or_default()
        }));
        let (metrics, control_plane) = tokio::join!(metrics, observer.control_plane_nodes());
        let mut by_vip: BTreeMap<&str, BTreeMap<&Arc<str>, (&Pod, &Metrics)>> = BTreeMap::new();
        for (pod, metrics) in pods.iter().zip(&metrics) {
            let address = metrics.vip.as_ref().map(|vip| &*vip.address);
            if let Some(address) = address.or(pod.flag("address")) {
                by_vip
                    .entry(address)
                    .or_default()
                    .insert(&pod.node, (pod, metrics));
            }
        }

        let mut all = Self::default();
        for (address, members) in by_vip {
            let nodes: BTreeSet<&Arc<str>> =
                members.keys().copied().chain(&control_plane).collect();
            let with = |is_wanted: fn(&VipMetrics) -> bool| {
                members
                    .iter()
                    .filter(move |(_, (_, metrics))| metrics.vip.as_ref().is_some_and(is_wanted))
                    .map(|(node, _)| Arc::clone(node))
            };
            all.vips.push(Vip {
                address: address.to_owned(),
                owners: with(|vip| vip.is_owner).collect(),
                ready: with(|vip| vip.is_ready).count(),
                nodes: nodes.len(),
            });
            let running = members
                .values()
                .filter(|(_, metrics)| metrics.is_known)
                .count();
            all.findings.extend(nodes.into_iter().filter_map(|node| {
                let why = why_no_standby(members.get(node).copied(), running)?;
                Some(Finding::from(Problem {
                    about: object("Node", "", node),
                    reason: Reason::VipStandby(why),
                }))
            }));
        }
        all
    }

    pub fn is_empty(&self) -> bool {
        self.vips.is_empty()
    }

    pub(super) fn write_summary(&self, out: &mut dyn Write) -> io::Result<()> {
        for Vip {
            address,
            owners,
            ready,
            nodes,
        } in &self.vips
        {
            let owners = text_or(names(owners), "no node");
            writeln!(
                out,
                "API servers     {address} on {owners}, {ready}/{nodes} ready"
            )?;
        }
        Ok(())
    }

    pub(super) fn summary_json(&self) -> Value {
        let vips = self.vips.iter().map(|vip| {
            let owners: Vec<&str> = vip.owners.iter().map(|node| &**node).collect();
            json!({"address": vip.address, "nodes": owners, "apiServers": {"ready": vip.ready, "total": vip.nodes}})
        });
        vips.collect()
    }

    /// Writes the status of a cluster without a load balancer.
    ///
    /// # Errors
    /// The output is closed.
    pub fn write_status(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "FerroLB vip, no load balancer for Services")?;
        self.write_summary(out)?;
        for finding in &self.findings {
            finding.write(out, &finding.about.to_string())?;
        }
        super::status::write_verdict(out, self.findings.len())
    }

    /// The fields of the usual status that apply to a cluster without a load balancer.
    pub fn status_json(&self) -> Value {
        let problems = self
            .findings
            .iter()
            .map(|finding| finding.to_json(&[&finding.about]));
        json!({
            "healthy": true,
            "apiServerAddresses": self.summary_json(),
            "problems": problems.collect::<Value>(),
        })
    }
}

/// `running`: the number of nodes on which `ferrolb vip` is known to run.
fn why_no_standby(member: Option<(&Pod, &Metrics)>, running: usize) -> Option<VipReason> {
    let Some((pod, metrics)) = member else {
        return Some(VipReason::NoPod);
    };
    match (&metrics.vip, &pod.why_not_ready) {
        (None, Some(cause)) => Some(VipReason::PodNotReady(cause.clone())),
        // The user has turned the metrics off.
        (None, None) if pod.flag("metrics-port") == Some("0") => None,
        (None, None) => Some(VipReason::Unreachable),
        (Some(_), _) if running > 1 && metrics.members.is_some_and(|members| members <= 1) => {
            Some(VipReason::Isolated)
        }
        (Some(vip), _) if !vip.is_ready => Some(VipReason::ApiServerNotReady),
        (Some(vip), _) => vip
            .is_readiness_unknown
            .then_some(VipReason::ReadinessUnknown),
    }
}
