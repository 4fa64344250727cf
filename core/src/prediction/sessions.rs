//! Finds the BGP sessions that an edit restarts, by giving both configurations to the speaker's own table of peers.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_protocols::bgp::Params;

use super::{Prediction, State};
use crate::config::{Config, Peer};
use crate::speaker::{DesiredPeer, Peers, desired_peers};
use crate::view::Labels;

/// An existing peer whose sessions are closed, and opened again with other parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionRestart {
    /// The address or the interface before the edit.
    pub peer: String,
    /// The changed parameters that the router's configuration has to match, such as `password`.
    pub affects_router: BTreeSet<&'static str>,
}

impl Prediction {
    /// Sorted by the peer.
    pub fn session_restarts(&self, after: &State) -> Vec<SessionRestart> {
        let (Some(old), Some(new)) = (
            self.before.controller.config(),
            self.after.controller.config(),
        ) else {
            return Vec::new();
        };
        let unknown = Labels::new();
        let mut nodes: BTreeSet<&Labels> = after
            .speaker_nodes
            .iter()
            .map(|node| &node.labels)
            .collect();
        if nodes.is_empty() && !after.has_no_speakers {
            nodes.insert(&unknown);
        }
        let mut restarts: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for labels in nodes {
            for [closed, opened] in restarted_sessions([old, new], labels) {
                restarts
                    .entry(place(old, &closed))
                    .or_default()
                    .extend(changes_for_router(&closed.params, &opened.params));
            }
        }
        restarts
            .into_iter()
            .map(|(peer, affects_router)| SessionRestart {
                peer,
                affects_router,
            })
            .collect()
    }
}

/// Each session that a node with these labels closes, with the one that it opens instead.
fn restarted_sessions([old, new]: [&Config; 2], labels: &Labels) -> Vec<[DesiredPeer; 2]> {
    let mut table = Peers::default();
    let [before, after] = [old, new].map(|config| {
        let peers = config.peers.iter().map(|peer| (peer, config));
        // The node's name affects only the router ID, and the reason only the log.
        table.set(desired_peers(peers, labels, ""), |_| "");
        Vec::from_iter(table.current.iter().map(|peer| peer.desired.clone()))
    });
    let [mut closed, mut opened] =
        [(&before, &after), (&after, &before)].map(|(sessions, others)| {
            let mut sessions = sessions.clone();
            sessions.retain(|session| others.iter().all(|other| other.params != session.params));
            sessions
        });

    let is_in = |config: &Config, session: &DesiredPeer| {
        config
            .peers
            .iter()
            .any(|peer| peer.key() == session.params.key())
    };
    let mut pairs = Vec::new();
    let mut pair_if = |is_same_peer: &dyn Fn(&DesiredPeer, &DesiredPeer) -> bool| {
        closed.retain(|session| {
            let index = opened.iter().position(|next| is_same_peer(session, next));
            pairs.extend(index.map(|index| [session.clone(), opened.remove(index)]));
            index.is_none()
        });
    };
    pair_if(&|session, next| session.params.key() == next.params.key());
    pair_if(&|session, next| {
        session
            .names
            .iter()
            .any(|name| !name.is_empty() && next.names.contains(name))
    });
    // The ConfigMap's peers have no names, so a changed address or port looks like a removed and an added peer.
    pair_if(&|session, next| !is_in(new, session) && !is_in(old, next));
    pairs
}

/// The name of a session's peer in [`Prediction::config_changes`].
fn place(config: &Config, session: &DesiredPeer) -> String {
    let key = session.params.key();
    let peer = config.peers.iter().find(|peer| peer.key() == key);
    peer.map_or_else(|| key.to_string(), Peer::place)
}

fn changes_for_router(old: &Params, new: &Params) -> impl Iterator<Item = &'static str> + use<> {
    // Without `..`, a new parameter does not compile until it is compared here, or ignored with a reason.
    let Params {
        my_asn,
        peer_asn,
        peer_address,
        peer_port,
        source_address,
        interface,
        vrf,
        is_dual_stack,
        password,
        ebgp_multihop,
        ttl_security,
        // The session negotiates these, or they affect only the speaker.
        hold_time: _,
        keepalive_time: _,
        connect_time: _,
        router_id: _,
        fallback_router_id: _,
        graceful_restart: _,
        graceful_shutdown: _,
    } = old;
    [
        (
            "AS numbers",
            (*my_asn, *peer_asn) != (new.my_asn, new.peer_asn),
        ),
        ("address", *peer_address != new.peer_address),
        ("port", *peer_port != new.peer_port),
        ("source address", *source_address != new.source_address),
        ("interface", *interface != new.interface),
        ("VRF", *vrf != new.vrf),
        ("address families", *is_dual_stack != new.is_dual_stack),
        ("password", *password != new.password),
        ("multihop", *ebgp_multihop != new.ebgp_multihop),
        ("ttl-security", *ttl_security != new.ttl_security),
    ]
    .into_iter()
    .filter_map(|(name, is_changed)| is_changed.then_some(name))
}
