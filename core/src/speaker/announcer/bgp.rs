//! The BGP peers of this node, and the routes that it advertises to all of them.
//!
//! Commands are sent in this order: removed peers, routes, added peers. A new session therefore starts with a complete table. When the
//! process exits, it closes the sessions without withdrawing routes.
//!
//! Peers with the same address share a BFD session. If it goes down, their BGP sessions are closed. As in FRR, BGP does not wait for
//! BFD to come up. The BFD session of a removed peer stays until the peer has received the NOTIFICATION: otherwise FRR detects a
//! failure and drops the BGP session without reading it.

use std::collections::BTreeMap;
use std::sync::Arc;

use ferrolb_protocols::{bfd, bgp};

use super::{Announcer, Phase};
use crate::config::Config;
use crate::reason::{self, Reason};
use crate::speaker::contract::Output;
use crate::view::Labels;

pub(super) mod aggregates;
pub(super) mod peers;
pub(super) mod routers;
pub(super) mod routes;

use peers::Peers;
use routes::Routes;

#[derive(Debug, Default)]
pub(super) struct Bgp {
    pub(super) routes: Routes,
    pub(super) peers: Peers,
    /// Whether the configuration or the labels have changed since the peers were updated.
    pub(super) must_update_peers: bool,
    /// The labels of this node. They are kept if its Node object is deleted.
    pub(super) node_labels: Labels,
    /// The established and failed sessions of this node. `None`: the configuration has no peers.
    pub(super) sessions: Option<bgp::Sessions>,
    /// For each BGPPeer with an error: the last configuration in which it was valid.
    pub(super) last_valid: BTreeMap<String, Arc<Config>>,
    is_closed: bool,
}

impl Bgp {
    /// Follows a change of the configuration, so that a mistake in a BGPPeer does not close its session.
    pub(super) fn keep_invalid_peers(&mut self, previous: Option<&Arc<Config>>, next: &Config) {
        let before = std::mem::take(&mut self.last_valid);
        for invalid in &next.invalid_peers {
            let has_peer =
                |config: &&Arc<Config>| config.peers.iter().any(|peer| peer.name == invalid.name);
            if let Some(config) = previous.filter(has_peer).or(before.get(&invalid.name)) {
                self.last_valid.insert(invalid.name.clone(), config.clone());
            }
        }
    }
}

impl Announcer {
    /// Queues the commands for BGP and BFD that a change has caused.
    pub(super) fn update_bgp(&mut self) {
        if self.phase != Phase::Running || self.bgp.is_closed {
            return;
        }
        let must_update = std::mem::take(&mut self.bgp.must_update_peers);
        let config = self.config.current.clone().filter(|_| must_update);
        let [before, after] =
            config.map_or_else(Default::default, |config| self.update_peers(&config));
        self.commands.extend(before);
        self.commands
            .extend(self.bgp.routes.take_commands().map(Output::Bgp));
        self.commands.extend(after);
    }

    fn update_peers(&mut self, config: &Config) -> [Vec<Output>; 2] {
        let node_labels = &self.bgp.node_labels;
        let valid = config.peers.iter().map(|peer| (peer, config));
        let kept = self.bgp.last_valid.iter().filter_map(|(name, config)| {
            let peer = config.peers.iter().find(|peer| peer.name == *name)?;
            Some((peer, &**config))
        });
        let desired = peers::desired(valid.chain(kept), node_labels, &self.params.node_name);
        let why_removed =
            |key: &bgp::PeerKey| match config.peers.iter().find(|peer| peer.key() == *key) {
                Some(peer) if config.settings.bgp.of(peer).is_disabled => "disabled",
                Some(peer) if !peer.selects(node_labels) => "filteredByNodeSelector",
                _ => "removedFromConfig",
            };
        let commands = self.bgp.peers.set(desired, why_removed);
        self.bgp.routes.set_peers(self.bgp.peers.names());
        self.update_sessions();
        commands
    }

    pub(in crate::speaker) fn bgp_report(&mut self, report: bgp::Report) {
        let (id, session) = match report {
            bgp::Report::Up(id, families) => (id, Ok(families)),
            bgp::Report::Down(id, error) => (id, Err(error)),
            bgp::Report::Closed(id) => {
                let unused = self.bgp.peers.closed(id).into_iter();
                let unused = unused.map(bfd::Command::RemoveSession);
                return self.commands.extend(unused.map(Output::Bfd));
            }
        };
        let mut peers = self.bgp.peers.current.iter_mut();
        if let Some(peer) = peers.find(|peer| peer.id == id) {
            peer.was_up |= session.is_ok();
            peer.session = session;
        }
        self.update_sessions();
    }

    /// The reasons for the sessions that are down.
    pub(super) fn failed_sessions(&self) -> impl Iterator<Item = Reason> + '_ {
        self.bgp.peers.current.iter().filter_map(|peer| {
            let mut why = peer.session.as_ref().err()?.clone();
            if why.cause == bgp::Cause::PeerAs && peer.desired.has_dynamic_asn {
                why.cause = bgp::Cause::DynamicAs;
            }
            Some(Reason::new(reason::BgpSessionDown {
                peer: peer.desired.params.key(),
                was_up: peer.was_up,
                why,
            }))
        })
    }

    /// A failed BFD session closes the BGP sessions of its peers. A BFD session that comes up reopens them without delay.
    pub(in crate::speaker) fn bfd_report(&mut self, report: &bfd::Report) {
        match report {
            bfd::Report::Up(peer) => self.bgp.peers.bfd_up.insert(peer.clone()),
            bfd::Report::Down(peer, _) => self.bgp.peers.bfd_up.remove(peer),
        };
        let event = "bfdSessionDown";
        let command = match report {
            bfd::Report::Up(peer) => {
                tracing::info!(
                    event = "bfdSessionUp",
                    peer = peer.name(),
                    vrf = peer.vrf.as_deref(),
                    "BFD session up"
                );
                bgp::Command::BfdUp
            }
            bfd::Report::Down(peer, reason) if reason.is_failure() => {
                tracing::warn!(event, peer = peer.name(), vrf = peer.vrf.as_deref(), %reason, "BFD session down");
                bgp::Command::BfdDown
            }
            bfd::Report::Down(peer, reason) => {
                return tracing::info!(event, peer = peer.name(), vrf = peer.vrf.as_deref(), %reason, "BFD session down");
            }
        };
        let (bfd::Report::Up(peer) | bfd::Report::Down(peer, _)) = report;
        if !self.bgp.is_closed {
            let peers = self.bgp.peers.current.iter();
            let users = peers.filter(|user| {
                user.desired
                    .bfd
                    .as_ref()
                    .is_some_and(|session| session.0 == *peer)
            });
            self.commands
                .extend(users.map(|user| Output::Bgp(command(user.id))));
        }
    }

    /// Whether the configuration has an enabled peer that selects this node.
    pub(in crate::speaker) fn has_bgp_peer(&self, config: &Config) -> bool {
        let peers = config.peers.iter().map(|peer| (peer, config));
        !peers::desired(peers, &self.bgp.node_labels, &self.params.node_name).is_empty()
    }

    /// Sets the labels of this node. Returns whether they have changed.
    pub(in crate::speaker) fn set_node_labels(&mut self, labels: &Labels) -> bool {
        if self.bgp.node_labels == *labels {
            return false;
        }
        self.bgp.node_labels.clone_from(labels);
        self.bgp.must_update_peers = true;
        tracing::info!(
            event = "nodeLabelsChanged",
            "node labels changed, resyncing BGP peers"
        );
        true
    }

    /// Whether a peer is asked to keep this node's routes while the speaker restarts.
    pub(in crate::speaker) fn has_graceful_restart(&self) -> bool {
        let mut peers = self.bgp.peers.current.iter();
        peers.any(|peer| peer.desired.params.graceful_restart.is_some())
    }

    /// Makes routers prefer the routes of other nodes.
    pub(in crate::speaker) fn set_last_choice_of_routers(&mut self, is_last_choice: bool) {
        self.bgp.routes.set_leaving(is_last_choice);
    }

    /// The established and failed sessions of this node. `None`: the configuration has no peers.
    pub(in crate::speaker) fn bgp_sessions(&self) -> Option<&bgp::Sessions> {
        self.bgp.sessions.as_ref()
    }

    /// Closes the BGP sessions before the process exits. `is_restart`: the node goes on forwarding, so that peers with graceful restart may
    /// keep its routes.
    pub(in crate::speaker) fn close_bgp(&mut self, is_restart: bool) {
        if !std::mem::replace(&mut self.bgp.is_closed, true) {
            let command = bgp::Command::Shutdown { is_restart };
            self.commands.push_back(Output::Bgp(command));
        }
    }
}
