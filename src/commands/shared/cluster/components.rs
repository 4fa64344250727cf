//! The controllers and speakers of a load balancer, and what their states show together.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use anyhow::Context as _;
use ferrolb_core::connectivity::Reports;
use ferrolb_core::reason::Code;
use ferrolb_core::view::ObjectKey;
use futures::{StreamExt as _, stream};

use super::{Component, REQUESTS};
use crate::kubernetes::{Observer, Pod};
use crate::telemetry::state::ProblemReport;

pub(crate) struct Components(pub(super) Vec<Component>);

impl Components {
    pub(crate) async fn read(observer: &Observer, pods: Vec<Pod>) -> Self {
        let components = stream::iter(pods)
            .map(|pod| Component::read(observer, pod))
            .buffered(REQUESTS)
            .collect();
        Self(components.await)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Component> + Clone {
        self.0.iter()
    }

    pub(crate) fn speakers(&self) -> impl Iterator<Item = &Component> + Clone {
        self.0.iter().filter(|component| component.pod.is_speaker)
    }

    /// What the speakers report about the subnets of their nodes.
    pub(crate) fn connectivity(&self) -> Reports {
        self.speakers()
            .filter_map(|speaker| Some((speaker.pod.node.clone(), speaker.connectivity()?)))
            .collect()
    }

    /// Whether the speakers run without memberlist, as those of minikube's add-on do.
    pub(crate) fn lacks_memberlist(&self) -> bool {
        // The options can also come from `envFrom`, which the pod does not show.
        let has_it =
            |speaker: &Component| speaker.pod.uses_memberlist() || speaker.state.members.is_some();
        self.speakers().next().is_some() && !self.speakers().any(has_it)
    }

    pub(crate) fn speaker_on(&self, node: &str) -> anyhow::Result<&Component> {
        self.speakers()
            .find(|speaker| *speaker.pod.node == *node)
            .with_context(|| format!("node {node} has no speaker"))
    }

    pub(crate) fn controllers(&self) -> impl Iterator<Item = &Component> + Clone {
        self.0.iter().filter(|component| !component.pod.is_speaker)
    }

    /// The problems that the components report.
    pub(super) fn problems(&self) -> impl Iterator<Item = &ProblemReport> {
        self.iter().flat_map(|component| &component.state.problems)
    }

    /// Each problem of a Service is reported by one speaker, so the reports are complete only if all speakers reply.
    pub(super) fn speakers_serve_decisions(&self) -> bool {
        let mut ready = self
            .speakers()
            .filter(|speaker| speaker.pod.is_ready)
            .peekable();
        ready.peek().is_some()
            && ready.all(|speaker| speaker.serves_state() && speaker.state.has_config)
    }

    /// The name and version of the load balancer.
    pub(crate) fn program(&self) -> String {
        let mut versions = self
            .0
            .iter()
            .filter_map(|component| component.state.version.as_ref());
        if let Some(version) = versions.next() {
            return format!("FerroLB {version}");
        }
        // In a stalled rollout, a pod that is not Ready has an image that does not run.
        let Some(component) = self
            .iter()
            .min_by_key(|component| (!component.pod.is_ready, component.pod.is_speaker))
        else {
            return "unknown".to_owned();
        };
        let image = &component.pod.image;
        let is_metallb = component.seems_to_be_metallb() && !component.has_ferrolb_tag();
        match component.image_version() {
            Some(version) if is_metallb => format!("MetalLB {version}"),
            None if is_metallb => "MetalLB".to_owned(),
            _ => format!("image {image}"),
        }
    }

    /// The name of a component's Deployment or DaemonSet.
    pub(crate) fn workload(&self, component: &str) -> String {
        Pod::workload_of(self.iter().map(|component| &component.pod), component)
    }

    pub(crate) fn node_ips(&self) -> Vec<IpAddr> {
        self.speakers()
            .flat_map(|speaker| speaker.pod.address.parse())
            .collect()
    }

    /// How many members each reachable speaker sees.
    pub(super) fn member_counts(&self) -> impl Iterator<Item = (&Pod, usize)> {
        self.speakers()
            .filter(|speaker| speaker.pod.is_ready)
            .filter_map(|speaker| Some((&speaker.pod, speaker.state.members?.try_into().ok()?)))
    }

    /// The nodes that are down although their speaker is still Ready in Kubernetes, which takes 40 s to notice a failure. If a firewall
    /// blocked only the metrics, memberlist would have more members than there are speakers that reply.
    pub(crate) fn nodes_down(&self) -> BTreeSet<&str> {
        let replying = self.member_counts().count();
        let are_gone = self.member_counts().map(|(_, members)| members).max() == Some(replying);
        self.speakers()
            .filter(|speaker| are_gone && speaker.fails_to_reply())
            .map(|speaker| &*speaker.pod.node)
            .collect()
    }

    /// The nodes whose speaker takes part in the election.
    pub(super) fn live_speaker_nodes(&self) -> BTreeSet<&str> {
        let down = self.nodes_down();
        self.speakers()
            .filter(|speaker| speaker.pod.is_ready || speaker.is_running())
            .map(|speaker| &*speaker.pod.node)
            .filter(|node| !down.contains(node))
            .collect()
    }

    /// Whether the announcements of all speakers are known.
    pub(crate) fn knows_announcers(&self) -> bool {
        let down = self.nodes_down();
        self.speakers().all(|speaker| {
            let is_unread = speaker.fails_to_reply() && !speaker.is_read_from_status_resources();
            !speaker.is_hidden() && (!is_unread || down.contains(&*speaker.pod.node))
        })
    }

    /// Each announced IP with its Service and the nodes that announce it.
    pub(crate) fn announcers(&self, protocol: &str) -> Vec<(ObjectKey, String, Vec<Arc<str>>)> {
        let mut nodes: BTreeMap<(ObjectKey, String), BTreeSet<Arc<str>>> = BTreeMap::new();
        // A speaker also reports these Services as announced, although its node has none of their interfaces.
        let mute: BTreeSet<ObjectKey> = self
            .problems()
            .filter(|problem| protocol == "layer2" && problem.is(Code::InterfaceMissing))
            .map(|problem| ObjectKey::new(&problem.object.namespace, &problem.object.name))
            .collect();
        for Component { pod, state, .. } in &self.0 {
            for announced in &state.announced {
                if announced.protocol == protocol
                    && announced.is_effective
                    && !mute.contains(&announced.service)
                {
                    let key = (announced.service.clone(), announced.ip.clone());
                    nodes.entry(key).or_default().insert(pod.node.clone());
                }
            }
        }
        nodes
            .into_iter()
            .map(|((service, ip), nodes)| (service, ip, nodes.into_iter().collect()))
            .collect()
    }

    pub(crate) fn all_announcers(
        &self,
    ) -> impl Iterator<Item = (ObjectKey, String, Vec<Arc<str>>)> {
        ["layer2", "bgp"]
            .into_iter()
            .flat_map(|protocol| self.announcers(protocol))
    }

    pub(crate) fn announced_services(&self) -> BTreeSet<ObjectKey> {
        self.all_announcers().map(|(key, ..)| key).collect()
    }
}
