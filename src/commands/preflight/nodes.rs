//! Which nodes run a speaker with FerroLB's manifests, compared with those that run one now.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use anyhow::Context as _;
use ferrolb_compat::names::LABELS_CONTROL_PLANE;
use serde_json::Value;

use super::{architectures, kernels};
use crate::commands::shared::cluster::{Finding, names};
use crate::kubernetes::Observer;

/// With fewer speakers, a broken link looks the same as a dead node.
const SPEAKERS_FOR_DEAD_NODES: usize = 3;

/// The taints that describe a node's state. Kubernetes lets the pods of a DaemonSet tolerate them, or removes them when the node is ready.
const STATE_TAINTS: [&str; 2] = ["node.kubernetes.io/", "node.cloudprovider.kubernetes.io/"];

/// Whether a speaker of FerroLB's manifests runs on a node with this taint.
fn is_tolerated(key: &str, effect: &str) -> bool {
    effect == "PreferNoSchedule"
        || effect == "NoSchedule" && LABELS_CONTROL_PLANE.contains(&key)
        || STATE_TAINTS.iter().any(|prefix| key.starts_with(prefix))
}

/// The first taint that keeps the speaker off a node, as kubectl writes it.
fn blocking_taint(node: &Value) -> Option<String> {
    let mut taints = node["spec"]["taints"].as_array().into_iter().flatten();
    taints.find_map(|taint| {
        let (key, effect) = (taint["key"].as_str()?, taint["effect"].as_str()?);
        (!is_tolerated(key, effect)).then(|| format!("{key}:{effect}"))
    })
}

async fn linux_nodes(observer: &Observer) -> anyhow::Result<Vec<Value>> {
    let nodes = observer.list("/api/v1/nodes?resourceVersion=0").await;
    let mut nodes = nodes.context("cannot list the nodes")?;
    nodes.retain(|node| {
        let os = node["metadata"]["labels"]["kubernetes.io/os"].as_str();
        os.is_none_or(|os| os == "linux")
    });
    Ok(nodes)
}

/// Like [`summary`], for an installation without speakers. The controller has the same tolerations, and needs nothing from the kernel.
pub(super) async fn controller_summary(
    observer: &Observer,
) -> anyhow::Result<(String, Vec<Finding>)> {
    let nodes = linux_nodes(observer).await?;
    let eligible = nodes.iter().filter(|node| blocking_taint(node).is_none());
    Ok(architectures::summary(eligible, None))
}

/// The lines and findings of `preflight` about architectures, kernels, and nodes that gain or lose a speaker. `current` are the nodes that
/// have one now, and `architecture` is the one that their DaemonSet selects.
pub(super) async fn summary(
    observer: &Observer,
    current: &BTreeSet<&str>,
    architecture: Option<&str>,
) -> anyhow::Result<(String, Vec<Finding>)> {
    let nodes = linux_nodes(observer).await?;
    let linux = nodes.iter();
    let (mut speakers, mut blocked) = (Vec::new(), Vec::new());
    for node in linux.clone() {
        let name = node["metadata"]["name"].as_str().unwrap_or_default();
        match blocking_taint(node) {
            None => speakers.push(name),
            Some(taint) => blocked.push((name, taint)),
        }
    }
    let are_too_few = speakers.len() < SPEAKERS_FOR_DEAD_NODES;
    // A node keeps its speaker despite a taint if only the images are replaced.
    let with_pods = linux.clone().filter(|node| {
        let name = node["metadata"]["name"].as_str().unwrap_or_default();
        blocking_taint(node).is_none() || current.contains(name)
    });
    let (mut text, findings) = architectures::summary(with_pods, architecture);
    text.push_str(&kernels::summary(linux));
    speakers.retain(|name| !current.contains(name));
    if !current.is_empty() && !speakers.is_empty() {
        writeln!(
            text,
            "new speakers    {}: FerroLB's manifests run a speaker there, too. A new speaker takes over some layer 2 IPs and connects to the BGP peers. \
             To prevent that, keep the nodeSelector, affinity and tolerations of the present DaemonSet",
            names(&speakers)
        )?;
    }
    let missed: Vec<String> = blocked
        .iter()
        .filter(|(name, _)| are_too_few || current.contains(name))
        .map(|(name, taint)| format!("{name} (taint {taint})"))
        .collect();
    if !missed.is_empty() {
        let effect = if are_too_few {
            ", and detecting dead nodes needs three speakers"
        } else {
            ""
        };
        writeln!(
            text,
            "no speaker      {}: FerroLB's manifests run no speaker there{effect}. To run one, add a toleration to the DaemonSet",
            names(&missed)
        )?;
    }
    Ok((text, findings))
}

#[cfg(test)]
mod tests {
    use serde::Deserialize as _;

    use super::*;

    #[test]
    fn manifests_have_the_assumed_tolerations() {
        for manifest in [
            include_str!("../../../manifests/metallb.yaml"),
            include_str!("../../../manifests/metallb-native.yaml"),
        ] {
            let daemon_set = serde_yaml::Deserializer::from_str(manifest)
                .map(|document| Value::deserialize(document).unwrap())
                .find(|object| object["kind"] == "DaemonSet")
                .unwrap();
            let tolerations = &daemon_set["spec"]["template"]["spec"]["tolerations"];
            let tolerations = tolerations.as_array().unwrap();
            assert_eq!(tolerations.len(), LABELS_CONTROL_PLANE.len());
            for toleration in tolerations {
                let [key, effect] =
                    ["key", "effect"].map(|field| toleration[field].as_str().unwrap());
                assert!(is_tolerated(key, effect), "{toleration}");
            }
        }
    }
}
