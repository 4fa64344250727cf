//! Takes the announcements of MetalLB 0.16 from its status resources, because that release protects its metrics.
//!
//! Only `status --baseline` and `--save-baseline` call this, after the snapshot has its other findings.

use std::collections::BTreeSet;

use ferrolb_core::reason::{Code, Description};
use ferrolb_core::view::ObjectKey;

use super::component::StateOrigin;
use super::{Assignments, ClusterSnapshot, Component, Finding, Nodes, object};
use crate::kubernetes::{Observer, SpeakerStatus};
use crate::telemetry::state::Announced;

impl ClusterSnapshot {
    /// Completes the state of each speaker of MetalLB that cannot be read and owns a ConfigurationState. MetalLB sets that owner from
    /// 0.16.0 on. Earlier releases lack some of the other objects, so a missing one would prove nothing.
    ///
    /// # Errors
    /// A request fails for another reason than a missing CRD or permission.
    pub(crate) async fn read_metallb_status(&mut self, observer: &Observer) -> anyhow::Result<()> {
        let uids: BTreeSet<&str> = self
            .components
            .speakers()
            .filter(|speaker| may_be_protected_metallb(speaker, &self.nodes))
            .map(|speaker| &*speaker.pod.uid)
            .collect();
        if uids.is_empty() {
            return Ok(());
        }
        let statuses = observer.speaker_statuses(&uids).await?;
        for speaker in &mut self.components.0 {
            let Some(status) = statuses.get(&speaker.pod.uid) else {
                continue;
            };
            speaker.source = StateOrigin::StatusResources;
            speaker.state.announced = announcements(status, &self.assignments);
            if let Some(error) = &status.config_error {
                let about = object("Pod", &observer.namespace, &speaker.pod.name);
                self.findings
                    .push(Finding::new(about, describe_rejection(error)));
            }
        }
        Ok(())
    }
}

/// A mirror can rename MetalLB's image, or name it by its digest, so the image only rules FerroLB out. The objects of a node that is down
/// are stale.
fn may_be_protected_metallb(speaker: &Component, nodes: &Nodes) -> bool {
    speaker.fails_to_reply()
        && !speaker.has_ferrolb_image()
        && !nodes.is_not_ready(&speaker.pod.node)
}

/// The objects name no IP. A speaker of MetalLB announces either all IPs of a Service or none.
fn announcements(status: &SpeakerStatus, assignments: &Assignments) -> Vec<Announced> {
    let service_of = |key: &ObjectKey| {
        assignments
            .services
            .get(key)
            .or_else(|| assignments.others.get(key))
    };
    let mut announcements = Vec::new();
    for (protocol, keys) in [("layer2", &status.layer2), ("bgp", &status.bgp)] {
        for service in keys.iter().filter_map(service_of) {
            announcements.extend(service.ingress.iter().map(|ip| Announced {
                service: service.key.clone(),
                ip: ip.clone(),
                protocol: protocol.to_owned(),
                is_effective: true,
            }));
        }
    }
    announcements
}

fn describe_rejection(error: &str) -> Description {
    Description::error(
        Code::ConfigRefused,
        format!("MetalLB's speaker rejects the configuration: {error}"),
        "correct that error, which the speaker's log has in full. Until then, the speaker keeps its last valid configuration, and announces nothing if it has had none since it started",
    )
}
