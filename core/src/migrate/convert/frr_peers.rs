//! Finds the peers that MetalLB's FRR and FRR-K8s modes reject, because each node has only one FRR router.

use std::net::IpAddr;

use crate::config::{Operator, Peer, Requirement, Selector};
use crate::migrate::Release;

/// From this release on, MetalLB compares only peers that select the same node.
const RULES_PER_NODE: Release = Release::new(16, 0);

pub(super) struct Conflict {
    pub(super) peer: IpAddr,
    pub(super) rule: String,
    pub(super) advice: String,
}

/// Each peer's first conflict with an earlier peer.
pub(super) fn conflicts(peers: &[Peer], target: Release) -> Vec<Conflict> {
    peers
        .iter()
        .enumerate()
        .filter_map(|(index, peer)| {
            peers[..index]
                .iter()
                .find_map(|earlier| conflict(peer, earlier, target))
        })
        .collect()
}

fn conflict(peer: &Peer, earlier: &Peer, target: Release) -> Option<Conflict> {
    let (need, change) = if peer.peer_address == earlier.peer_address {
        ("different addresses", "merge this peer with the other peer")
    } else if (peer.my_asn, peer.router_id) != (earlier.my_asn, earlier.router_id) {
        (
            "the same my-asn and router-id",
            "use the my-asn and router-id of peer",
        )
    } else {
        return None;
    };
    let (scope, alternative) = if target < RULES_PER_NODE {
        ("all peers", "")
    } else if may_share_node(peer, earlier) {
        (
            "the peers of a node",
            ", or give the two peers node-selectors that exclude each other",
        )
    } else {
        return None;
    };
    Some(Conflict {
        peer: peer.peer_address,
        rule: format!("{scope} need {need}"),
        advice: format!("{change} {}{alternative}", earlier.peer_address),
    })
}

/// MetalLB looks at the nodes that exist. The output has to be valid with any nodes, because a file names none.
fn may_share_node(one: &Peer, other: &Peer) -> bool {
    one.node_selectors.iter().any(|selector| {
        other
            .node_selectors
            .iter()
            .any(|second| may_both_match(selector, second))
    })
}

fn may_both_match(one: &Selector, other: &Selector) -> bool {
    let all = one.requirements.iter().chain(&other.requirements);
    all.clone().all(|requirement| {
        let of_label = || all.clone().filter(|second| second.key == requirement.key);
        match requirement.operator {
            Operator::In => requirement
                .values
                .iter()
                .any(|value| of_label().all(|second| permits(second, value))),
            Operator::Exists => of_label().all(|second| second.operator != Operator::DoesNotExist),
            // A node without the label meets these two. A requirement that needs the label has its own turn above.
            Operator::NotIn | Operator::DoesNotExist => true,
        }
    })
}

fn permits(requirement: &Requirement, value: &String) -> bool {
    let is_listed = requirement.values.binary_search(value).is_ok();
    match requirement.operator {
        Operator::In => is_listed,
        Operator::NotIn => !is_listed,
        Operator::Exists => true,
        Operator::DoesNotExist => false,
    }
}
