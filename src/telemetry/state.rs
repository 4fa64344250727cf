//! What a running component serves as JSON for `ferrolb status` and `explain`: the routes `/state`, `/state/services/NAMESPACE/NAME` and
//! `/problems`.
//!
//! The reader may be of another release, so every field has a default and unknown ones are ignored. Everyone in the cluster can read these
//! routes: they must not contain sharing keys, passwords or the subnets of a node. Of the configuration, they have only what metrics show, and
//! the ranges of layer 2 pools.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_core::reason::{Code, Facts, Problem, Severity};
use ferrolb_core::speaker::{Explanation, Move};
use ferrolb_core::view::ObjectKey;
use ferrolb_protocols::bgp::PeerKey;
use serde::{Deserialize, Serialize};

/// The current decisions and problems of a controller, a speaker or `ferrolb vip`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ComponentState {
    /// FerroLB's version. `None`: the component is MetalLB's.
    pub version: Option<String>,
    /// The speaker's node. A request for the pod of another Node with the same IP reaches this speaker, too.
    pub node: Option<String>,
    /// Whether a configuration is active, perhaps not the newest.
    pub has_config: bool,
    /// Whether the newest configuration is rejected or deleted.
    pub is_config_stale: bool,
    pub problems: Vec<ProblemReport>,
    /// Whether this controller can assign IPs. `None`: the component does not report that.
    pub is_leader: Option<bool>,
    /// The controller's pools, by name.
    pub pools: BTreeMap<String, PoolUsage>,
    pub announced: Vec<Announced>,
    pub sessions: Vec<Session>,
    /// How many ARP requests and neighbor solicitations were received for each announced IP.
    pub requests: BTreeMap<String, u64>,
    /// When the IPs of other nodes last replied to a reachability probe, in seconds since 1970. 0: never, which no other field
    /// says.
    pub probe_replies: BTreeMap<String, u64>,
    /// The seconds since those replies, because the reader's clock may differ from the node's.
    pub probe_reply_ages: BTreeMap<String, u64>,
    /// The announced IPs that are in no subnet of the node.
    pub outside_subnets: Vec<String>,
    /// For each CIDR of the layer 2 pools, whether the node is connected to it. Empty if the election ignores subnets.
    pub connected_ranges: BTreeMap<String, bool>,
    /// For each BGP peer of the node that is neither unnumbered nor in fe80::/10, whether it is in a subnet of the node.
    pub connected_peers: BTreeMap<PeerKey, bool>,
    /// Whether the speaker's node is drained. `None`: the component cannot drain a node.
    pub is_drained: Option<bool>,
    /// Whether the node is cordoned, and the settings make that a drain.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_drained_by_cordon: bool,
    /// The members of memberlist, including this component.
    pub members: Option<u64>,
    pub vip: Option<VipState>,
    /// `None`: the component has no connection handover.
    pub handover: Option<HandoverState>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HandoverState {
    /// `None`: connection handover is active.
    pub why_inactive: Option<String>,
    /// Whether a pool uses layer 2.
    pub is_needed: bool,
    /// Why the speaker does without fast detection, although no setting turns that off.
    pub why_slow: Option<String>,
    /// The layer 2 pools that have IPs outside the subnets of all nodes.
    pub uncovered_pools: BTreeSet<String>,
    /// The IPs that several nodes have connections to, or that this node has stopped announcing.
    pub moved: BTreeMap<IpAddr, MovedIp>,
    /// Whether the speaker follows `ferrolb drain --reset`.
    pub resets_connections: bool,
    /// A number that grows while the speaker works on that reset. `None`: no reset is in progress.
    pub reset_progress: Option<u64>,
    /// How many rounds of tickle ACKs this process could not send.
    pub failed_tickle_rounds: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MovedIp {
    /// The node to which this one passes unknown packets.
    pub next: Option<String>,
    /// The connections that still go through this node. `None`: it announces the IP, or has not counted them yet.
    pub connections: Option<u32>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolUsage {
    pub used: i64,
    pub total: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Announced {
    pub service: ObjectKey,
    pub ip: String,
    /// `layer2` or `bgp`.
    pub protocol: String,
    /// False for BGP while no established session of the node carries the route.
    pub is_effective: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Session {
    pub peer: PeerKey,
    pub is_up: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VipState {
    pub address: String,
    pub is_owner: bool,
    /// Whether the node's API server is ready, or runs with unknown readiness.
    pub is_ready: bool,
    pub is_readiness_unknown: bool,
}

/// The route `/problems`, which is for users. The commands read `/state`.
#[derive(Debug, Serialize)]
pub struct ProblemList {
    pub problems: Vec<ProblemReport>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProblemReport {
    pub object: ReportedObject,
    pub code: String,
    pub severity: Severity,
    pub message: String,
    pub fix: String,
    /// The peer, IP or interface, if an object can have several problems with this code.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subject: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub facts: Option<Facts>,
    /// Whether the problem is too new for an Event, a metric and `/problems`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportedObject {
    pub kind: String,
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

impl ProblemReport {
    pub fn is(&self, code: Code) -> bool {
        self.code == code.as_str()
    }

    pub fn new(Problem { about, reason }: &Problem, is_new: bool) -> Self {
        Self {
            object: ReportedObject {
                kind: about.kind.to_owned(),
                namespace: about.key.namespace().to_owned(),
                name: about.key.name().to_owned(),
                uid: about.uid.to_string(),
            },
            code: reason.code().as_str().to_owned(),
            severity: reason.severity(),
            message: reason.to_string(),
            fix: reason.fix(),
            subject: reason.subject(),
            facts: reason.facts(),
            is_new,
        }
    }
}

/// What decides where one Service is announced. All speakers have the same view.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServiceDecision {
    pub uses_bgp: bool,
    /// Whether externalTrafficPolicy is Local.
    pub is_local: bool,
    /// Whether an endpoint is ready, perhaps outside the cluster.
    pub has_endpoint: bool,
    /// The nodes with a ready endpoint.
    pub endpoint_nodes: Vec<String>,
    /// The nodes that can announce the Service by layer 2, in the order of the election.
    pub candidates: Vec<String>,
    /// Some of the nodes that cannot announce the Service, or that rank last, each with the reason.
    pub passed_over: Vec<(String, String)>,
    /// The BGP peers that the Service's advertisements name.
    pub peers: Vec<PeerKey>,
    /// The BGP peers that have the route, each with the nodes that advertise the route to it.
    pub routers: BTreeMap<String, Vec<String>>,
    /// The last few times that this speaker has started to announce the Service by layer 2. Unlike the rest, these differ between speakers.
    pub moves: Vec<MoveReport>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MoveReport {
    /// An age, because the clocks of the nodes may differ.
    pub milliseconds_ago: u64,
    pub to: String,
    /// `None`: no other node is known to have announced the IP.
    pub from: Option<String>,
    pub cause: Option<String>,
    /// The cause as a sentence.
    pub why: Option<String>,
}

impl MoveReport {
    fn new(node: &str, Move { at, from }: &Move) -> Self {
        let age = tokio::time::Instant::from_std(*at).elapsed();
        Self {
            milliseconds_ago: age.as_millis().try_into().unwrap_or(u64::MAX),
            to: node.to_owned(),
            from: from.as_ref().map(|(from, _)| from.to_string()),
            cause: from.as_ref().map(|(_, cause)| cause.code().to_owned()),
            why: from
                .as_ref()
                .map(|(from, cause)| cause.describe(from, node)),
        }
    }
}

impl From<Explanation> for ServiceDecision {
    fn from(explanation: Explanation) -> Self {
        let names = |nodes: &[Arc<str>]| nodes.iter().map(ToString::to_string).collect();
        let (node, moves) = &explanation.moves;
        Self {
            moves: moves
                .iter()
                .map(|moved| MoveReport::new(node, moved))
                .collect(),
            uses_bgp: explanation.uses_bgp,
            is_local: explanation.is_local,
            has_endpoint: explanation.has_endpoint,
            endpoint_nodes: names(&explanation.endpoints),
            candidates: names(&explanation.candidates),
            passed_over: explanation
                .others
                .iter()
                .map(|(node, why)| (node.to_string(), why.to_string()))
                .collect(),
            routers: explanation
                .routers
                .iter()
                .map(|(peer, nodes)| (peer.clone(), names(nodes)))
                .collect(),
            peers: explanation.peers,
        }
    }
}
