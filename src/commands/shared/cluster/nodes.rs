//! Faults of single nodes and their speakers. From the outside they look like faults of the network, so these findings come first, and
//! replace those that would blame a switch or a firewall.
//!
//! [`examine`] runs before anything else uses the speakers' states, and [`replace_symptoms`] and
//! [`explain_deleted_nodes`] when the other findings are known.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ferrolb_core::reason::causes::FAILED_PROBES;
use ferrolb_core::reason::{Code, Description};
use ferrolb_core::text::counted;
use ferrolb_core::view::{Change, Labels, Node, ObjectKey, Service};

use super::component::StateOrigin;
use super::{ClusterSnapshot, Component, Components, Finding, is_in_scope, names, object};
use crate::kubernetes::{Observer, Pod, shell_word};
use crate::telemetry::state::ComponentState;

/// The Node objects, by name.
pub(crate) struct Nodes(BTreeMap<Arc<str>, Node>);

impl Nodes {
    pub(super) fn new(objects: &[Change]) -> Self {
        let nodes = objects.iter().filter_map(|change| match change {
            Change::Node(node) => Some((node.name.clone(), Node::clone(node))),
            _ => None,
        });
        Self(nodes.collect())
    }

    pub(crate) fn labels(&self, name: &str) -> Option<&Labels> {
        self.0.get(name).map(|node| &node.labels)
    }

    fn exists(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    fn is_ready(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|node| node.ready)
    }

    /// False for a Node that does not exist.
    pub(crate) fn is_not_ready(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|node| !node.ready)
    }

    /// Whether a speaker's node is NotReady, and neither a request nor memberlist shows that the speaker still runs.
    pub(crate) fn is_off(&self, speaker: &Component) -> bool {
        matches!(speaker.source, StateOrigin::Unreachable) && self.is_not_ready(&speaker.pod.node)
    }

    /// Whether the kubelet reports the pod's IP as one of its node.
    fn has_ip_of(&self, pod: &Pod) -> bool {
        let node = self.0.get(&pod.node);
        node.zip(pod.address.parse().ok())
            .is_some_and(|(node, ip)| node.addresses.contains(&ip))
    }
}

/// Finds the faults of nodes. Also discards each state that another node's speaker has served in a pod's place.
pub(super) fn examine(
    observer: &Observer,
    nodes: &Nodes,
    components: &mut Components,
) -> Vec<Finding> {
    let mut findings = ready_nodes_with_one_ip(nodes, components);
    mark_speakers_with_one_ip(&findings, components);
    findings.extend(remove_superseded_speakers(observer, nodes, components));
    mark_partitioned_speakers(nodes, components);
    for speaker in components.speakers() {
        let is_not_ready = nodes.is_not_ready(&speaker.pod.node);
        if let Some(mut finding) = speaker.api_server_problem().and_then(Finding::reported) {
            if is_not_ready {
                finding.text.push_str("; the Node is NotReady");
            }
            findings.push(finding);
        } else if is_not_ready && speaker.is_running() {
            findings.push(not_ready(observer, speaker));
        }
    }
    findings
}

/// The node whose speaker has replied to the request for this pod, if that is another node. Requests go to the pod's IP.
fn replying_node(speaker: &Component) -> Option<&str> {
    speaker
        .state
        .node
        .as_deref()
        .filter(|node| **node != *speaker.pod.node)
}

/// # Manual: `duplicate-node-ip` (installation)
/// Cause: several Nodes have the same IP. If they are Ready, their kubelets have chosen a NAT interface, as with Vagrant, and [the
/// speakers cannot reach each other](troubleshooting.md#more-than-one-node-replies). It is a warning about a Node that is NotReady, as
/// after a node was renamed
///
/// Fix: set `--node-ip` for each kubelet. After a rename, delete the Node with the old name
fn ready_nodes_with_one_ip(nodes: &Nodes, components: &Components) -> Vec<Finding> {
    let mut by_ip: BTreeMap<&str, Vec<&Component>> = BTreeMap::new();
    for speaker in components.speakers() {
        if nodes.is_ready(&speaker.pod.node) && !speaker.pod.address.is_empty() {
            by_ip.entry(&speaker.pod.address).or_default().push(speaker);
        }
    }
    let mut findings = Vec::new();
    for (ip, speakers) in by_ip {
        let node_names: BTreeSet<&str> =
            speakers.iter().map(|speaker| &*speaker.pod.node).collect();
        // A pod's status can be outdated, so its IP alone proves nothing.
        let is_confirmed = speakers.iter().all(|speaker| nodes.has_ip_of(&speaker.pod))
            || speakers
                .iter()
                .filter_map(|speaker| replying_node(speaker))
                .any(|node| node_names.contains(node));
        if node_names.len() < 2 || !is_confirmed {
            continue;
        }
        let description = Description::error(
            Code::DuplicateNodeIp,
            format!(
                "these Ready nodes have the same IP {ip}, so their speakers cannot reach each other, and several of them can announce the same layer 2 IP"
            ),
            "start each kubelet with --node-ip (k3s: node-ip), set to the node's own IP in the network that the nodes share, and then restart the speakers. If a node was renamed within the last minute, run this command again later",
        );
        findings.extend(
            node_names
                .iter()
                .map(|name| Finding::new(object("Node", "", name), description.clone())),
        );
    }
    findings
}

/// A request to an IP that several nodes have reaches one of them at most, so a missing reply does not mean that a node is down.
fn mark_speakers_with_one_ip(duplicates: &[Finding], components: &mut Components) {
    for component in &mut components.0 {
        let has_duplicate_ip = duplicates
            .iter()
            .any(|finding| *finding.about.key.name() == *component.pod.node);
        if component.pod.is_speaker && component.fails_to_reply() && has_duplicate_ip {
            component.source = StateOrigin::Hidden;
        }
    }
}

/// A request to a speaker's pod can reach the speaker of another node that has the same IP. If the pod's node is Ready, its speaker
/// runs unseen. Otherwise the other node has replaced that node, so this removes the pod from `components`, and reports it.
fn remove_superseded_speakers(
    observer: &Observer,
    nodes: &Nodes,
    components: &mut Components,
) -> Vec<Finding> {
    let with_speaker: BTreeSet<Arc<str>> = components
        .speakers()
        .map(|speaker| speaker.pod.node.clone())
        .collect();
    let mut findings = Vec::new();
    components.0.retain_mut(|speaker| {
        let Some(other) = replying_node(speaker).filter(|node| with_speaker.contains(*node)) else {
            return true;
        };
        let pod = &speaker.pod;
        if nodes.is_ready(&pod.node) {
            speaker.state = ComponentState::default();
            speaker.source = StateOrigin::Hidden;
            return true;
        }
        let description = Description::warning(
            Code::DuplicateNodeIp,
            format!(
                "is NotReady, and has the same IP {} as node {other}, whose speaker replies there",
                pod.address
            ),
            format!(
                "if the node was renamed, delete the old Node: kubectl delete{} node {}",
                observer.flags,
                shell_word(&pod.node)
            ),
        );
        findings.push(Finding::new(object("Node", "", &pod.node), description));
        false
    });
    findings
}

/// A node that is partitioned from the API server in both directions looks dead, except that memberlist still counts its speaker.
fn mark_partitioned_speakers(nodes: &Nodes, components: &mut Components) {
    let members = components.member_counts().map(|(_, members)| members).max();
    if members != Some(components.speakers().count()) {
        return;
    }
    for component in &mut components.0 {
        if component.pod.is_speaker
            && !component.is_reachable()
            && nodes.is_not_ready(&component.pod.node)
        {
            component.source = StateOrigin::Hidden;
        }
    }
}

/// # Manual: `node-not-ready` (installation)
/// Cause: a Node is NotReady, but its speaker still runs, so [the node keeps its
/// IPs](troubleshooting.md#a-node-is-notready-and-keeps-its-ips) and can get more. It is a warning if the node announces nothing, and is
/// drained or has a Ready speaker pod
///
/// Fix: run `ferrolb drain NODE`, repair the node, and undo the drain
fn not_ready(observer: &Observer, speaker: &Component) -> Finding {
    let Component { pod, state, .. } = speaker;
    let (flags, node) = (&observer.flags, shell_word(&pod.node));
    let repair = format!("check its kubelet and kube-proxy: kubectl describe{flags} node {node}");
    let ips: BTreeSet<&str> = state
        .announced
        .iter()
        .map(|announced| &*announced.ip)
        .collect();
    let is_drained = state.is_drained == Some(true);
    let message = if speaker.is_hidden() {
        "is NotReady, and the API server cannot reach its speaker. The other speakers still can, so the node keeps its IPs, but its speaker probably sees no change of Services or endpoints".to_owned()
    } else if !ips.is_empty() {
        format!(
            "is NotReady, but the speaker on {} still announces {}, although the node may no longer forward to the right pods",
            pod.node,
            counted(ips.len(), "IP")
        )
    } else if is_drained {
        format!(
            "is NotReady; {} is drained, and announces nothing",
            pod.node
        )
    } else {
        format!(
            "is NotReady, but its speaker still runs, so {} can be elected to announce IPs",
            pod.node
        )
    };
    let advice = match state.is_drained {
        _ if speaker.is_hidden() => "restore the connection between that node and the API server. If that takes long, shut the node down, so that other nodes take over its IPs".to_owned(),
        Some(false) => format!("move its IPs to other nodes: ferrolb drain{flags} {node}. Then {repair}"),
        Some(true) => format!("{repair}. When the node is Ready again: ferrolb drain{flags} --undo {node}"),
        // MetalLB's speakers cannot be drained.
        None => repair,
    };
    let is_harmless = !speaker.is_hidden() && ips.is_empty() && (is_drained || pod.is_ready);
    let description = if is_harmless {
        Description::warning(Code::NodeNotReady, message, advice)
    } else {
        Description::error(Code::NodeNotReady, message, advice)
    };
    Finding::new(object("Node", "", &pod.node), description)
}

/// A machine whose Node was deleted can keep its speaker. That speaker stays in memberlist, and wins IPs that it cannot serve. Its pod is
/// gone, so only the election of the other speakers shows it. This replaces the advice of the failed probes for those IPs.
pub(super) async fn explain_deleted_nodes(
    observer: &Observer,
    snapshot: &ClusterSnapshot,
    findings: &mut [Finding],
) {
    let is_symptom = |finding: &Finding| finding.is_any(&FAILED_PROBES);
    let services: BTreeSet<ObjectKey> = findings
        .iter()
        .filter(|finding| is_symptom(finding))
        .map(|finding| finding.about.key.clone())
        .collect();
    let decisions = snapshot.decisions_about(observer, services.iter()).await;
    for finding in findings {
        let decision = decisions.get(&finding.about.key);
        if let Some(node) = decision.and_then(|decision| decision.candidates.first())
            && is_symptom(finding)
            && !snapshot.nodes.exists(node)
        {
            finding.text +=
                &format!("; the speaker on {node} still runs, but that Node does not exist");
            finding.fix = format!(
                "shut the machine {node} down, so that other nodes take over its IPs. Without a Node, its speaker and kube-proxy can miss changes of Services and pods"
            );
        }
    }
}

/// Removes the findings of Services that the fault of a node explains, and names those Services in the finding about that node.
/// With `only`, also removes the findings about nodes that have nothing to do with that Service.
pub(super) fn replace_symptoms(
    components: &Components,
    services: &BTreeMap<ObjectKey, Service>,
    only: Option<&ObjectKey>,
    findings: &mut Vec<Finding>,
) {
    let is_cause = |finding: &Finding| finding.is_any(&[Code::NoApiServer, Code::NodeNotReady]);
    if !findings.iter().any(is_cause) {
        return;
    }
    let (causes, mut others): (Vec<Finding>, Vec<Finding>) = findings.drain(..).partition(is_cause);
    let mut announcers: BTreeMap<ObjectKey, BTreeSet<Arc<str>>> = BTreeMap::new();
    for (key, _, nodes) in components.all_announcers() {
        announcers.entry(key).or_default().extend(nodes);
    }
    let unannounced = unexplained(services, &announcers, only, &others);
    for mut cause in causes {
        let node = cause.about.key.name();
        let announces = |key: &ObjectKey| {
            announcers
                .get(key)
                .is_some_and(|nodes| nodes.contains(node))
        };
        // The other speakers elect a speaker with an outdated view for Services that it does not know, and it ignores theirs.
        let is_outdated = cause.is(Code::NoApiServer)
            || components.speaker_on(node).is_ok_and(Component::is_hidden);
        let mut affected = if is_outdated {
            unannounced.clone()
        } else {
            BTreeSet::new()
        };
        others.retain(|finding| {
            let key = &finding.about.key;
            let is_symptom =
                finding.is_any(&FAILED_PROBES) || is_outdated && finding.is(Code::TwoAnnouncers);
            let is_second_announcer =
                is_outdated && finding.facts.conflicting_node.as_deref() == Some(node);
            let is_explained =
                is_second_announcer || is_symptom && (announces(key) || affected.contains(key));
            if is_explained {
                affected.insert(key.clone());
            }
            !is_explained
        });
        let is_relevant = only.is_none_or(|key| announces(key) || affected.contains(key));
        if !affected.is_empty() {
            let keys: Vec<&str> = affected.iter().map(ObjectKey::as_str).collect();
            cause.text = format!("{}; this probably affects {}", cause.text, names(&keys));
        }
        if is_relevant {
            findings.push(cause);
        }
    }
    findings.append(&mut others);
}

/// The Services that have an IP which no node announces, and no error that says why.
fn unexplained(
    services: &BTreeMap<ObjectKey, Service>,
    announcers: &BTreeMap<ObjectKey, BTreeSet<Arc<str>>>,
    only: Option<&ObjectKey>,
    findings: &[Finding],
) -> BTreeSet<ObjectKey> {
    let explained: BTreeSet<&ObjectKey> = findings
        .iter()
        .filter(|finding| {
            finding.about.kind == "Service" && finding.is_error() && !finding.is_any(&FAILED_PROBES)
        })
        .map(|finding| &finding.about.key)
        .collect();
    services
        .values()
        .filter(|service| !service.ingress.is_empty() && is_in_scope(only, &service.reference()))
        .map(|service| &service.key)
        .filter(|key| !announcers.contains_key(*key) && !explained.contains(key))
        .cloned()
        .collect()
}
