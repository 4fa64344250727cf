//! What a drain has done to each IP of the node, according to the speakers' states before and after it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::sync::Arc;

use ferrolb_core::view::ObjectKey;

use crate::commands::shared::cluster::{ClusterSnapshot, Component, Components, names};
use crate::kubernetes::Observer;
use crate::telemetry::state::ServiceDecision;

const LAYER2: &str = "layer2";
const BGP: &str = "bgp";

const DEFAULT_GOSSIP_PORT: &str = "7946";

/// The nodes that announce each IP of each Service by one protocol.
type Announcers = BTreeMap<(ObjectKey, String), Vec<Arc<str>>>;

/// What has become of one announcement, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    /// The Service no longer has the IP, or no router had the route before either.
    Unneeded,
    Moved,
    /// Without gossip, the route stays with a lower preference than those of other nodes.
    LessPreferred,
    Stays,
    /// The IP was announced, and no node announces it any more.
    Lost,
}

/// An IP that the node has announced for a Service.
#[derive(Debug, Default)]
struct Move {
    /// By protocol.
    outcomes: BTreeMap<&'static str, Outcome>,
    /// The other nodes that announce the IP.
    others: BTreeSet<Arc<str>>,
}

impl Move {
    fn outcome(&self) -> Outcome {
        let worst = self.outcomes.values().max();
        worst.copied().unwrap_or(Outcome::Unneeded)
    }
}

pub(super) struct Moves {
    node: Arc<str>,
    /// Whether the speaker of the node reports that it is drained.
    has_seen_drain: bool,
    /// Why the other speakers cannot learn of the drain, with the remedy.
    why_no_gossip: Option<String>,
    all: BTreeMap<(String, ObjectKey), Move>,
}

impl Moves {
    /// # Errors
    /// The speaker of the node is gone, or does not reply.
    pub(super) fn between(
        before: &ClusterSnapshot,
        after: &ClusterSnapshot,
        node: &Arc<str>,
    ) -> anyhow::Result<Self> {
        let former_state = &before.components.speaker_on(node)?.state;
        let speaker = after.components.speaker_on(node)?;
        anyhow::ensure!(
            speaker.is_reachable(),
            "the speaker on {node} no longer replies"
        );
        let why_no_gossip = why_no_gossip(after, speaker);
        let drained: BTreeSet<&Arc<str>> = after
            .components
            .speakers()
            .filter(|speaker| speaker.state.is_drained == Some(true))
            .map(|speaker| &speaker.pod.node)
            .collect();
        let mut all: BTreeMap<_, Move> = BTreeMap::new();
        for protocol in [LAYER2, BGP] {
            let served = announcers(&before.components, protocol);
            let announcers = announcers(&after.components, protocol);
            let kept: BTreeSet<_> = (speaker.state.announced.iter())
                .filter(|announced| announced.protocol == protocol)
                .map(|announced| (announced.service.clone(), announced.ip.clone()))
                .collect();
            let former = (former_state.announced.iter())
                .filter(|announced| announced.protocol == protocol)
                .map(|announced| (announced.service.clone(), announced.ip.clone()));
            let keeps_routes = protocol == BGP && why_no_gossip.is_some() && drained.contains(node);
            for key in former.chain(kept.iter().cloned()) {
                let (service, ip) = &key;
                let others: Vec<&Arc<str>> = (announcers.get(&key).into_iter().flatten())
                    .filter(|other| *other != node)
                    .collect();
                let is_assigned = (after.assignments.services.get(service))
                    .is_some_and(|service| service.ingress.contains(ip));
                let has_preferred_node = others.iter().any(|other| !drained.contains(other));
                let outcome = match kept.contains(&key) {
                    true if keeps_routes && has_preferred_node => Outcome::LessPreferred,
                    true => Outcome::Stays,
                    false if !others.is_empty() => Outcome::Moved,
                    false if is_assigned && served.contains_key(&key) => Outcome::Lost,
                    false => Outcome::Unneeded,
                };
                let entry = all.entry((ip.clone(), service.clone())).or_default();
                entry.outcomes.insert(protocol, outcome);
                entry.others.extend(others.into_iter().cloned());
            }
        }
        Ok(Self {
            node: node.clone(),
            has_seen_drain: drained.contains(node),
            why_no_gossip,
            all,
        })
    }

    fn outcomes(&self) -> impl Iterator<Item = Outcome> {
        self.all.values().map(Move::outcome)
    }

    pub(super) fn has_lost_ip(&self) -> bool {
        self.outcomes().any(|outcome| outcome == Outcome::Lost)
    }

    /// The IPs whose new connections still reach the node, each with its Service.
    pub(super) fn kept_ips(&self) -> Vec<String> {
        self.all
            .iter()
            .filter(|(_, one)| one.outcome() == Outcome::Stays)
            .map(|((ip, service), _)| format!("{ip} ({service})"))
            .collect()
    }

    /// How many IPs the node still announces.
    pub(super) fn staying(&self) -> usize {
        self.outcomes()
            .filter(|outcome| matches!(outcome, Outcome::LessPreferred | Outcome::Stays))
            .count()
    }

    pub(super) fn moved_layer2_ips(&self) -> Vec<&str> {
        self.all
            .iter()
            .filter(|(_, one)| one.outcomes.get(LAYER2) == Some(&Outcome::Moved))
            .map(|((ip, _), _)| ip.as_str())
            .collect()
    }

    /// Writes one line for each IP, and the remedy if the speakers do not gossip.
    pub(super) async fn write(
        &self,
        observer: &Observer,
        cluster: &ClusterSnapshot,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let node = &self.node;
        let staying = self
            .all
            .iter()
            .filter(|(_, one)| one.outcome() == Outcome::Stays)
            .map(|((_, service), _)| service);
        let decisions = cluster.decisions_about(observer, staying).await;
        for ((ip, service), one) in &self.all {
            let others = names(&Vec::from_iter(&one.others));
            let text = match one.outcome() {
                Outcome::Unneeded => format!("no longer announced by {node}"),
                Outcome::Moved => format!("{node} -> {others}"),
                Outcome::LessPreferred => {
                    format!("stays on {node} with a lower preference than the routes of {others}")
                }
                Outcome::Stays => {
                    format!(
                        "stays on {node}: {}",
                        self.why_stays(decisions.get(service))
                    )
                }
                Outcome::Lost => format!("withdrawn by {node}, and announced by no other node"),
            };
            writeln!(out, "{ip:<16} {service}  {text}")?;
        }
        match &self.why_no_gossip {
            Some(why) if self.outcomes().any(|outcome| outcome > Outcome::Moved) => {
                writeln!(out, "warning: {why}")
            }
            _ => Ok(()),
        }
    }

    fn why_stays(&self, decision: Option<&ServiceDecision>) -> String {
        if !self.has_seen_drain {
            return "its speaker has not seen the drain, and probably gets no changes from the API server. See the speaker's log".to_owned();
        }
        if self.why_no_gossip.is_some() {
            return "the other speakers cannot learn of the drain".to_owned();
        }
        let Some(decision) = decision else {
            return "no speaker reports why".to_owned();
        };
        let reasons: Vec<String> = decision
            .passed_over
            .iter()
            .filter(|(other, _)| **other != *self.node)
            .map(|(other, why)| format!("{other}: {why}"))
            .collect();
        if !reasons.is_empty() {
            return reasons.join(", ");
        }
        match decision
            .candidates
            .iter()
            .find(|other| **other != *self.node)
        {
            Some(other) => format!("{other} could announce the IP, but has not taken it over yet"),
            None => "no other node can announce the IP".to_owned(),
        }
    }
}

fn announcers(components: &Components, protocol: &str) -> Announcers {
    components
        .announcers(protocol)
        .into_iter()
        .map(|(service, ip, nodes)| ((service, ip), nodes))
        .collect()
}

/// Why a speaker cannot tell the others of its drain. `None`: it can, or no other speaker runs.
fn why_no_gossip(cluster: &ClusterSnapshot, speaker: &Component) -> Option<String> {
    const RULE: &str = "a drain moves IPs and withdraws routes only with memberlist";
    let (components, pod) = (&cluster.components, &speaker.pod);
    let running = components
        .speakers()
        .filter(|other| !cluster.nodes.is_off(other));
    if running.count() < 2 {
        return None;
    }
    match speaker.state.members {
        Some(0 | 1) => Some(format!(
            "{RULE}, and the speaker on {} reaches no other speaker. Allow TCP and UDP port {} between the nodes",
            pod.node,
            pod.flag("ml-bindport").unwrap_or(DEFAULT_GOSSIP_PORT)
        )),
        None if components.lacks_memberlist() => Some(format!("{RULE}, which is disabled")),
        _ => None,
    }
}
