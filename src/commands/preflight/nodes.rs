//! Which nodes run a speaker with FerroLB's manifests or chart, compared with those that run one now.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};

use ferrolb_core::reason::Code;
use serde_json::Value;

use super::{architectures, kernels, lost_speakers};
use crate::commands::shared::cluster::{ClusterSnapshot, Finding, names, node_ips};
use crate::commands::shared::helm::placement::{Obstacle, Placement, linux_nodes};
use crate::kubernetes::Observer;

/// With fewer speakers, a broken link looks the same as a dead node.
const SPEAKERS_FOR_DEAD_NODES: usize = 3;

fn name(node: &Value) -> &str {
    node["metadata"]["name"].as_str().unwrap_or_default()
}

/// Like [`summary`], for an installation without speakers. The controller has the same tolerations, and needs nothing from the kernel.
pub(super) async fn controller_summary(
    observer: &Observer,
) -> anyhow::Result<(String, Vec<Finding>)> {
    let nodes = linux_nodes(observer).await?;
    let eligible = nodes
        .iter()
        .filter(|node| Placement::Manifests.obstacle(node).is_none());
    Ok(architectures::summary(eligible, None))
}

/// The lines and findings of `preflight` about architectures, kernels, and nodes that gain or lose a speaker. `cluster` is the load
/// balancer that runs now, and `architecture` is the one that its DaemonSet selects.
pub(super) async fn summary(
    observer: &Observer,
    cluster: Option<&ClusterSnapshot>,
    placement: Placement<'_>,
    values_rely_on_speakers: bool,
    architecture: Option<&str>,
) -> anyhow::Result<(String, Vec<Finding>)> {
    let nodes = linux_nodes(observer).await?;
    let current: BTreeSet<&str> = cluster
        .iter()
        .flat_map(|cluster| cluster.components.speakers())
        .map(|speaker| &*speaker.pod.node)
        .collect();
    let blocked: BTreeMap<&str, Obstacle<'_>> = nodes
        .iter()
        .filter_map(|node| Some((name(node), placement.obstacle(node)?)))
        .collect();
    // A node keeps its speaker despite a taint if only the images are replaced. The chart's values for the speakers do not restrict the
    // controller, which has the tolerations of the manifests.
    let with_pods = nodes.iter().filter(|node| {
        !blocked.contains_key(name(node))
            || current.contains(name(node))
            || Placement::Manifests.obstacle(node).is_none()
    });
    let (mut text, mut findings) = architectures::summary(with_pods, architecture);
    text.push_str(&kernels::summary(nodes.iter()));

    let future: BTreeSet<&str> = nodes
        .iter()
        .map(name)
        .filter(|name| !blocked.contains_key(name))
        .collect();
    let are_too_few = future.len() < SPEAKERS_FOR_DEAD_NODES;
    let gained: Vec<&str> = future.difference(&current).copied().collect();
    if !current.is_empty() && !gained.is_empty() {
        write_new_speakers(&mut text, placement, &gained)?;
    }
    let (lost, unused): (BTreeMap<_, _>, BTreeMap<_, _>) = blocked
        .into_iter()
        .partition(|(name, _)| current.contains(name));
    // With Helm, the user's values have chosen the nodes.
    if are_too_few && matches!(placement, Placement::Manifests) {
        write_tainted_nodes(&mut text, &unused)?;
    }
    if let Some(cluster) = cluster {
        findings.extend(lost_speakers::findings(
            cluster,
            placement,
            values_rely_on_speakers,
            &lost,
            &gained,
        ));
        findings.extend(services_with_node_ips(cluster, &future));
    }
    Ok((text, findings))
}

/// `future` are the nodes that have a speaker after the switch. This leaves out the errors that FerroLB's speakers already report.
fn services_with_node_ips(cluster: &ClusterSnapshot, future: &BTreeSet<&str>) -> Vec<Finding> {
    let reported: BTreeSet<_> = cluster
        .findings
        .iter()
        .filter(|finding| finding.is(Code::AddressOnHost) && finding.is_error())
        .map(|finding| &finding.about.key)
        .collect();
    let mut findings = node_ips::findings(&cluster.components, &cluster.assignments, future);
    findings.retain(|finding| !reported.contains(&finding.about.key));
    for finding in &mut findings {
        finding.text.push_str(" after the switch");
    }
    findings
}

fn write_new_speakers(text: &mut String, placement: Placement<'_>, nodes: &[&str]) -> fmt::Result {
    let (source, remedy) = match placement {
        Placement::Manifests => (
            "manifests run",
            "keep the nodeSelector, affinity and tolerations of the present DaemonSet",
        ),
        Placement::Chart(_) => (
            "chart runs",
            "set the value speaker.nodeSelector, speaker.affinity or speaker.tolerateMaster",
        ),
    };
    writeln!(
        text,
        "new speakers    {}: FerroLB's {source} a speaker there, too. A new speaker takes over some layer 2 IPs and connects to the BGP peers. \
         To prevent that, {remedy}",
        names(nodes)
    )
}

fn write_tainted_nodes(text: &mut String, nodes: &BTreeMap<&str, Obstacle<'_>>) -> fmt::Result {
    let tainted: Vec<String> = nodes
        .iter()
        .filter_map(|(name, obstacle)| match obstacle {
            Obstacle::Taints(taints) => Some(format!("{name} (taint {})", taints.first()?)),
            Obstacle::Value(_) => None,
        })
        .collect();
    if tainted.is_empty() {
        return Ok(());
    }
    writeln!(
        text,
        "no speaker      {}: FerroLB's manifests run no speaker there, and detecting dead nodes needs three speakers. To run one, add a \
         toleration to the DaemonSet in the manifest",
        names(&tainted)
    )
}
