//! The part of `ferrolb status` about `ferrolb vip`. It also works in a cluster without a load balancer.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::sync::Arc;

use ferrolb_core::reason::{Code, Description};
use ferrolb_core::text::suffix;
use futures::future::join_all;
use serde_json::{Value, json};

use super::{Component, Finding, names, object, text_or};
use crate::kubernetes::Observer;
use crate::telemetry::state::VipState;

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
    pub(crate) findings: Vec<Finding>,
}

impl Vips {
    /// Reads the state of all VIPs. The result is empty if there is no pod of `ferrolb vip`, or if RBAC forbids listing those pods.
    pub async fn read(observer: &Observer) -> Self {
        let pods = observer.vip_pods().await;
        if pods.is_empty() {
            return Self::default();
        }
        let components = join_all(pods.into_iter().map(|pod| Component::read(observer, pod)));
        let (components, control_plane) = tokio::join!(components, observer.control_plane_nodes());
        let mut by_vip: BTreeMap<&str, BTreeMap<&Arc<str>, &Component>> = BTreeMap::new();
        for member in &components {
            let address = member.state.vip.as_ref().map(|vip| &*vip.address);
            if let Some(address) = address.or(member.pod.flag("address")) {
                by_vip
                    .entry(address)
                    .or_default()
                    .insert(&member.pod.node, member);
            }
        }

        let mut all = Self::default();
        for (address, members) in by_vip {
            let nodes: BTreeSet<&Arc<str>> =
                members.keys().copied().chain(&control_plane).collect();
            let with = |is_wanted: fn(&VipState) -> bool| {
                members
                    .iter()
                    .filter(move |(_, member)| member.state.vip.as_ref().is_some_and(is_wanted))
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
                .filter(|member| member.is_reachable())
                .count();
            all.findings.extend(nodes.into_iter().filter_map(|node| {
                let why = why_no_standby(members.get(node).copied(), running)?;
                Some(Finding::new(object("Node", "", node), why))
            }));
        }
        all
    }

    pub fn is_empty(&self) -> bool {
        self.vips.is_empty()
    }

    pub(crate) fn write_summary(&self, out: &mut dyn Write) -> io::Result<()> {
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

    pub(crate) fn summary_json(&self) -> Value {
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
        super::report::write_verdict(out, self.findings.len())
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
///
/// # Manual: `vip-standby` (installation)
/// Cause: a control plane node cannot take over the [VIP](vip.md), or cannot tell whether its API server is ready; the message says
/// why
///
/// Fix: follow the advice, or see [VIP troubleshooting](vip.md#troubleshooting)
fn why_no_standby(member: Option<&Component>, running: usize) -> Option<Description> {
    const READ_LOG: &str =
        "read the cause in the log: kubectl logs -n kube-system ferrolb-vip-NODE";
    let warn =
        |message: &str, advice: &str| Some(Description::warning(Code::VipStandby, message, advice));
    let Some(Component { pod, state, .. }) = member else {
        return warn(
            "cannot take over the VIP: it has no pod ferrolb-vip",
            "install vip.key and vip.yaml on the node; `kubeadm reset` deletes vip.yaml",
        );
    };
    match (&state.vip, &pod.why_not_ready) {
        (None, Some(cause)) => warn(
            &format!(
                "cannot take over the VIP: its pod ferrolb-vip is not ready{}",
                suffix(cause)
            ),
            READ_LOG,
        ),
        // The user has turned the metrics off.
        (None, None) if pod.flag("metrics-port") == Some("0") => None,
        (None, None) => warn(
            "may be unable to take over the VIP: the metrics of its pod ferrolb-vip cannot be read",
            "check that the node is running, and open the metrics port (TCP 7474) to the other control plane nodes",
        ),
        (Some(_), _) if running > 1 && state.members.is_some_and(|members| members <= 1) => warn(
            "cannot take over the VIP: its pod ferrolb-vip sees none of the other control plane nodes",
            "give all nodes the same vip.key and restart their pods, and open the gossip port (7947, TCP and UDP) between them",
        ),
        (Some(vip), _) if !vip.is_ready => warn(
            "cannot take over the VIP: its API server fails the health check, or another host has the VIP",
            READ_LOG,
        ),
        (Some(vip), _) if vip.is_readiness_unknown => warn(
            "cannot tell whether its API server is ready, so it ranks below other nodes, and may keep the VIP while its API server does not work",
            "write vip.yaml again with `ferrolb vip --client-cert`, because the API server rejects anonymous health checks",
        ),
        (Some(_), _) => None,
    }
}
