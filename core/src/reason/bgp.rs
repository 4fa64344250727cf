//! The advice for each cause of a BGP session's failure. It names the fields of a BGPPeer, and in brackets those of the ConfigMap.

use ferrolb_protocols::bgp::{Cause, SessionError};

use super::MANUAL;

pub(super) fn advice(error: &SessionError) -> String {
    let node = error
        .source
        .map_or_else(|| "the node's IP".to_owned(), |ip| ip.to_string());
    match error.cause {
        Cause::NoVrf => "create the VRF on this node, or correct spec.vrf or spec.nodeSelectors of the BGPPeer".to_owned(),
        Cause::SourceAddress => "set sourceAddress (source-address) of the peer to an IP of this node, and select only this node with nodeSelectors (node-selectors)".to_owned(),
        Cause::NoRouter => "check spec.interface of the BGPPeer, and enable IPv6 router advertisements on the router's port".to_owned(),
        Cause::Unreachable => "check peerAddress (peer-address) of the peer, that the router is running, and the node's route to it".to_owned(),
        Cause::Refused => format!("enable BGP on the router with {node} as a neighbor, and check peerPort (peer-port) of the peer"),
        Cause::ConnectTimeout => format!("check that firewalls allow TCP port 179 from {node} to the router, and that both sides have the same password and TTL security"),
        Cause::UnknownNeighbor => format!("the router probably has no neighbor {node}, or has shut it down: add or enable that neighbor on the router"),
        Cause::OtherDaemon => format!("peer with that BGP daemon instead of the router: {MANUAL}/bgp.md#beside-another-bgp-program-on-the-node"),
        Cause::NoOpen => format!("the router's packets do not reach the node: if they pass another router, enable eBGP multihop for the neighbor {node} on the router"),
        Cause::NoKeepalive => format!("the node's packets do not reach the router: remove TTL security from the neighbor {node} on the router, or set bgp.ttl-security in FerroLB's settings"),
        Cause::PeerAs => "set peerASN (peer-asn) of the peer to the router's AS number".to_owned(),
        Cause::OwnAs => format!("set myASN (my-asn) of the peer to the remote AS that the router has for the neighbor {node}"),
        Cause::Identifier => "remove routerID (router-id) from the peer, or set one that differs from the router's".to_owned(),
        Cause::Shutdown => format!("enable the neighbor {node} on the router again"),
        Cause::MaximumPrefixes => format!("raise the prefix limit of the neighbor {node} on the router, or aggregate the routes"),
        Cause::PathFailed => "check that the router is running, and the link and the firewalls between it and the node".to_owned(),
        Cause::Other => format!("read the router's log, and {MANUAL}/bgp.md#the-session-does-not-come-up"),
    }
}
