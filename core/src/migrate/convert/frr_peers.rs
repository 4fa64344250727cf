//! Words the conflicts between peers in MetalLB's FRR and FRR-K8s modes in the terms of the ConfigMap.

use std::net::IpAddr;

use super::draft::Draft;
use crate::config::{BgpType, Config, Peer};
use crate::migrate::{Release, rejections, since};

pub(super) struct Conflict {
    pub(super) peer: IpAddr,
    pub(super) rule: String,
    pub(super) advice: String,
}

/// Each peer's first conflict with an earlier peer.
pub(super) fn conflicts(config: &Config, target: Release) -> Vec<Conflict> {
    Draft::new(config, BgpType::Frr, target)
        .peers_of(rejections::FRR)
        .iter()
        .filter_map(|indices| match indices[..] {
            [earlier, later] => config.peers.get(later).zip(config.peers.get(earlier)),
            _ => None,
        })
        .map(|(peer, earlier)| describe(peer, earlier, target))
        .collect()
}

fn describe(peer: &Peer, earlier: &Peer, target: Release) -> Conflict {
    let (need, change) = if peer.peer_address == earlier.peer_address {
        ("different addresses", "merge this peer with the other peer")
    } else {
        (
            "the same my-asn and router-id",
            "use the my-asn and router-id of peer",
        )
    };
    let (scope, alternative) = if target < since::PEERS_PER_NODE {
        ("all peers", "")
    } else {
        (
            "the peers of a node",
            ", or give the two peers node-selectors that exclude each other",
        )
    };
    Conflict {
        peer: peer.peer_address,
        rule: format!("{scope} need {need}"),
        advice: format!("{change} {}{alternative}", earlier.peer_address),
    }
}
