//! What `status --baseline` could not see. Its exit code is the last check of a change, so the report must not let the reader take a
//! pass for more than it is.

use ferrolb_core::config::{BgpType, Config, Peer};
use ferrolb_core::reason::{Code, Description};

use crate::commands::shared::cluster::{ClusterSnapshot, Component, Finding, names, object};
use crate::commands::status::products::is_metallb_speaker;

/// Each entry continues the words "Not known:".
pub(in crate::commands::status) fn facts(cluster: &ClusterSnapshot) -> Vec<&'static str> {
    let announcements =
        (!cluster.components.knows_announcers()).then_some("whether the IPs are announced");
    let sessions = (!peers_with_unknown_sessions(cluster).is_empty())
        .then_some("whether the BGP sessions are established");
    let replies =
        has_layer2_of_metallb(cluster).then_some("whether MetalLB's speakers reply to ARP and NDP");
    [announcements, sessions, replies]
        .into_iter()
        .flatten()
        .collect()
}

/// MetalLB reports an IP as announced even if it excludes the clients' interface, and its speakers do not probe each other.
fn has_layer2_of_metallb(cluster: &ClusterSnapshot) -> bool {
    let config = cluster.assignments.config();
    config.is_some_and(Config::has_layer2_pool)
        && cluster.components.speakers().any(is_metallb_speaker)
}

/// The warning that names the routers on which the user has to look.
pub(super) fn sessions_finding(cluster: &ClusterSnapshot, namespace: &str) -> Option<Finding> {
    let peers: Vec<String> = peers_with_unknown_sessions(cluster)
        .into_iter()
        .map(describe_peer)
        .collect();
    if peers.is_empty() {
        return None;
    }
    let description = Description::warning(
        Code::Unreachable,
        format!(
            "the state of the BGP sessions with {} cannot be read, so an IP can count as announced although no router has its route",
            names(&peers)
        ),
        "check on those routers that the sessions are established, and that each IP of the baseline has a route",
    );
    let speakers = cluster.components.workload("speaker");
    let about = object("DaemonSet", namespace, &speakers);
    Some(Finding::new(about, description))
}

fn peers_with_unknown_sessions(cluster: &ClusterSnapshot) -> Vec<&Peer> {
    let Some(config) = cluster.assignments.config() else {
        return Vec::new();
    };
    let nodes: Vec<_> = cluster
        .components
        .speakers()
        .filter(|speaker| hides_sessions(speaker))
        .filter_map(|speaker| cluster.nodes.labels(&speaker.pod.node))
        .collect();
    config
        .peers
        .iter()
        .filter(|peer| nodes.iter().any(|labels| peer.selects(labels)))
        .collect()
}

/// In the modes with FRR, another container or pod than MetalLB's speaker has the metrics of the sessions.
fn hides_sessions(speaker: &Component) -> bool {
    let leaves_them_to_frr = speaker.is_metallb()
        && speaker.pod.bgp_type == BgpType::Frr
        && speaker.state.sessions.is_empty();
    speaker.pod.is_ready && (!speaker.is_reachable() || leaves_them_to_frr)
}

/// The peers of the ConfigMap have no names.
fn describe_peer(peer: &Peer) -> String {
    if peer.name.is_empty() {
        peer.place()
    } else {
        format!("{} ({})", peer.name, peer.place())
    }
}
