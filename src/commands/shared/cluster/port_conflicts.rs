//! Finds speakers that cannot be scheduled, because the speakers of another DaemonSet have their host ports.
//!
//! That is the result of installing FerroLB beside MetalLB instead of over it: FerroLB's speakers have a higher priority, and evict
//! MetalLB's. Both installations get the same finding, as far as the user may read the other one.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_core::reason::{Code, Description, MANUAL};
use ferrolb_core::view::{ObjectKey, ObjectReference};

use super::{Components, Finding, names, object};
use crate::kubernetes::{DaemonSet, HostPorts, Observer, Pod};

const WAY_OUT: &str = "troubleshooting.md#two-sets-of-speakers";

/// A part of the scheduler's message about a pod whose host ports are in use.
const NO_FREE_PORTS: &str = "free ports";

/// Findings that take the pods of two installations for a switch that has not ended yet.
const SIGNS_OF_A_ROLLOUT: [Code; 2] = [Code::MixedProducts, Code::OlderElection];

/// Findings that are still true, but whose advice is to go on with the switch. Permissions are missing if the second installation has
/// overwritten the ClusterRoleBindings of the first.
const ADVISE_THE_SWITCH: [Code; 3] = [
    Code::ControllerCannotStart,
    Code::NoPermission,
    Code::TwoControllers,
];

/// The DaemonSet whose pods are pending, and the one whose pods have the ports.
type Rivals = (ObjectReference, ObjectReference);

#[derive(Default)]
struct Conflict {
    pending_pods: BTreeSet<ObjectKey>,
    nodes: BTreeSet<String>,
    ports: BTreeSet<u64>,
}

/// The conflicts in which a DaemonSet of the load balancer's namespace takes part.
#[derive(Default)]
pub(crate) struct PortConflicts(BTreeMap<Rivals, Conflict>);

impl PortConflicts {
    /// `daemon_sets` are those of the whole cluster, or none if the user may not list them.
    pub(super) async fn read(
        observer: &Observer,
        components: &Components,
        daemon_sets: &[DaemonSet],
    ) -> Self {
        let own_namespace = &*observer.namespace;
        let (other_pods, unreadable) = read_other_namespaces(observer, daemon_sets).await;
        let speakers = components
            .speakers()
            .map(|speaker| &speaker.pod)
            .chain(other_pods.iter().filter(|pod| pod.is_speaker))
            // A pod that is being deleted, as after the deletion of its DaemonSet, is about to free its ports.
            .filter(|pod| pod.deletion_timestamp.is_none());
        let (pending, scheduled): (Vec<&Pod>, Vec<&Pod>) =
            speakers.partition(|pod| pod.node.is_empty());

        let mut conflicts = Self::default();
        for pod in pending {
            let is_own = pod.namespace == own_namespace;
            let on_same_node = scheduled
                .iter()
                .filter(|other| pod.target_node.as_deref() == Some(&*other.node))
                .filter(|other| is_own || other.namespace == own_namespace)
                .filter_map(|other| Some((daemon_set_of(other)?, &other.host_ports)));
            // Where the pods cannot be listed, the scheduler's message has to show that a pod with these ports is on the node.
            let why_pending = pod.why_not_ready.as_deref().unwrap_or_default();
            let presumed = unreadable
                .iter()
                .filter(|_| is_own && why_pending.contains(NO_FREE_PORTS))
                .map(|other| (other.reference.clone(), &other.host_ports));
            for (holder, ports) in on_same_node.chain(presumed) {
                conflicts.add(pod, holder, ports);
            }
        }
        conflicts
    }

    /// Records a conflict if `holder` is not the pending pod's own DaemonSet, and has one of that pod's ports.
    fn add(&mut self, pending: &Pod, holder: ObjectReference, held_ports: &HostPorts) {
        let Some(blocked) = daemon_set_of(pending) else {
            return;
        };
        if blocked == holder || pending.host_ports.is_disjoint(held_ports) {
            return;
        }
        let conflict = self.0.entry((blocked, holder)).or_default();
        conflict
            .pending_pods
            .insert(ObjectKey::new(&pending.namespace, &pending.name));
        conflict.nodes.extend(pending.target_node.clone());
        let common = pending.host_ports.intersection(held_ports);
        conflict.ports.extend(common.map(|(number, _)| *number));
    }

    /// Puts the conflicts first, in place of the findings about their pods, and removes all advice to go on with a switch.
    /// A caller that adds findings afterwards calls [`PortConflicts::correct_advice`] for them.
    pub(super) fn explain(&self, findings: &mut Vec<Finding>) {
        findings.retain(|finding| !self.has_pending_pod(finding));
        self.correct_advice(findings);
        let causes = self
            .0
            .iter()
            .map(|(rivals, conflict)| finding(rivals, conflict));
        findings.splice(..0, causes);
    }

    /// The commands of a switch would only apply the second installation again.
    pub(crate) fn correct_advice(&self, findings: &mut Vec<Finding>) {
        if self.0.is_empty() {
            return;
        }
        findings.retain(|finding| !finding.is_any(&SIGNS_OF_A_ROLLOUT));
        for finding in findings {
            if finding.is_any(&ADVISE_THE_SWITCH) || finding.is_stopped_metallb {
                finding.fix = format!("first remove the second installation: {MANUAL}/{WAY_OUT}");
            }
        }
    }

    fn has_pending_pod(&self, finding: &Finding) -> bool {
        let mut conflicts = self.0.values();
        finding.is(Code::NoSpeaker)
            && conflicts.any(|conflict| conflict.pending_pods.contains(&finding.about.key))
    }
}

/// The pods of the other namespaces with speakers, and the DaemonSets of speakers whose pods cannot be listed.
async fn read_other_namespaces<'a>(
    observer: &Observer,
    daemon_sets: &'a [DaemonSet],
) -> (Vec<Pod>, Vec<&'a DaemonSet>) {
    let mut by_namespace: BTreeMap<&str, Vec<&DaemonSet>> = BTreeMap::new();
    for daemon_set in daemon_sets {
        let namespace = daemon_set.reference.key.namespace();
        if daemon_set.has_speaker && namespace != observer.namespace {
            by_namespace.entry(namespace).or_default().push(daemon_set);
        }
    }
    let (mut pods, mut unreadable) = (Vec::new(), Vec::new());
    for (namespace, daemon_sets) in by_namespace {
        match observer.pods_in(namespace).await {
            Ok(listed) => pods.extend(listed),
            Err(_) => unreadable.extend(daemon_sets),
        }
    }
    (pods, unreadable)
}

fn daemon_set_of(pod: &Pod) -> Option<ObjectReference> {
    let name = pod.daemon_set.as_ref()?;
    Some(object("DaemonSet", &pod.namespace, name))
}

fn finding((blocked, holder): &Rivals, conflict: &Conflict) -> Finding {
    let nodes = names(&Vec::from_iter(&conflict.nodes));
    let ports: Vec<String> = conflict.ports.iter().map(u64::to_string).collect();
    let description = Description::error(
        Code::NoSpeaker,
        format!(
            "its speakers cannot be scheduled on {nodes}, because those of {holder} use the same host ports ({})",
            ports.join(", ")
        ),
        format!(
            "two load balancers are installed. Remove the one that was added last, but keep the namespace, the Secrets and the CRDs, which \
             the other one may use: {MANUAL}/{WAY_OUT}"
        ),
    );
    Finding::new(blocked.clone(), description)
}
