//! The metrics of BGP, BFD, layer 2 and memberlist.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ferrolb_compat::names::metric;
use ferrolb_protocols::bgp;
use ferrolb_protocols::layer2::{self, Problem};
use ferrolb_protocols::memberlist::DecodeError;

use super::{Exposition, Type, float, samples};
use crate::net;
use crate::telemetry::state::{ComponentState, HandoverState, Session};

pub fn layer2(addresses: &[(IpAddr, layer2::Counters)], out: &mut Exposition) {
    for (ip, it) in addresses {
        let ip = ip.to_string();
        // As in 0.12, a series begins with its first packet.
        let mut add = |name, help, count| {
            if count > 0 {
                let family = out.family(name, Type::Counter, help);
                family.sample(&[("ip", &ip)], float(count));
            }
        };
        let help = "Number of layer 2 requests received for an announced address.";
        add(metric::LAYER2_REQUESTS_RECEIVED, help, it.requests_received);
        let help = "Number of layer 2 responses sent for an announced address.";
        add("metallb_layer2_responses_sent", help, it.responses_sent);
        let help = "Number of gratuitous layer 2 packets sent for an announced address.";
        add("metallb_layer2_gratuitous_sent", help, it.gratuitous_sent);
        let help = "Number of conflicts with another host that uses an announced address.";
        add("ferrolb_layer2_conflicts_total", help, it.conflicts);
    }
}

/// The metrics about layer 2 problems on this node.
pub fn layer2_problems(layer2: &net::layer2::Layer2, out: &mut Exposition) {
    for ip in layer2.outside_networks() {
        samples! { out, &[("ip", &*ip.to_string())],
            /// 1 for each IP that this node announces although none of its interfaces is in that subnet.
            Gauge metric::LAYER2_OUTSIDE_NETWORKS => true;
        }
    }
    let is_strict_arp_off = |problem: &Problem| matches!(problem, Problem::StrictArpOff { .. });
    let strict_arp_off = layer2.problems().borrow().iter().any(is_strict_arp_off);
    samples! { out, &[],
        /// 1 if the kernel answers ARP for announced addresses (kube-proxy in IPVS mode without strict ARP).
        Gauge "ferrolb_layer2_strict_arp_off" => strict_arp_off;
        /// Malformed ARP and neighbour discovery frames that were dropped.
        Counter "ferrolb_layer2_malformed_frames_total" => layer2.malformed();
        /// Always 0: no problem that layer 2 finds is dropped.
        Counter "ferrolb_layer2_reports_dropped_total" => 0_u64;
    }
}

pub fn layer2_state(layer2: &net::layer2::Layer2, state: &mut ComponentState) {
    for (ip, counters) in layer2.counters() {
        if counters.requests_received > 0 {
            state
                .requests
                .insert(ip.to_string(), counters.requests_received);
        }
    }
    for ip in layer2.outside_networks() {
        state.outside_subnets.push(ip.to_string());
    }
}

pub fn bgp_state(peers: &BTreeMap<bgp::PeerKey, bgp::session::Stats>, state: &mut ComponentState) {
    state
        .sessions
        .extend(peers.iter().map(|(peer, session)| Session {
            peer: peer.clone(),
            is_up: session.up,
        }));
}

/// The label `vrf` exists only for a peer in a VRF.
fn peer_labels<'a>(peer: &'a str, vrf: Option<&'a str>) -> Vec<(&'static str, &'a str)> {
    let vrf = vrf.map(|vrf| ("vrf", vrf));
    [("peer", peer)].into_iter().chain(vrf).collect()
}

pub fn bgp(peers: &BTreeMap<bgp::PeerKey, bgp::session::Stats>, out: &mut Exposition) {
    for (key, session) in peers {
        let peer = key.endpoint.to_string();
        samples! { out, &peer_labels(&peer, key.vrf.as_deref()),
            /// BGP session state (1 is up, 0 is down).
            Gauge metric::BGP_SESSION_UP => session.up;
            /// Number of prefixes currently being advertised on the BGP session.
            Gauge "metallb_bgp_announced_prefixes_total" => session.advertised;
            /// Number of prefixes that are waiting to be advertised or withdrawn.
            Gauge "metallb_bgp_pending_prefixes_total" => session.pending;
            /// Number of BGP UPDATE messages sent.
            Counter "metallb_bgp_updates_total" => session.updates_sent;
            /// 1 if the session carries IPv4 routes.
            Gauge "ferrolb_bgp_session_ipv4" => session.families.ipv4;
            /// 1 if the session carries IPv6 routes.
            Gauge "ferrolb_bgp_session_ipv6" => session.families.ipv6;
            /// Number of prefixes that the session cannot carry, such as IPv6 to an IPv4-only peer.
            Gauge "ferrolb_bgp_unsupported_prefixes" => session.unsendable;
            /// Number of times that the session was established.
            Counter "ferrolb_bgp_sessions_established_total" => session.established;
            /// Number of failed connection attempts.
            Counter "ferrolb_bgp_connect_failures_total" => session.connect_failures;
            /// Number of NOTIFICATION messages received.
            Counter "ferrolb_bgp_notifications_received_total" => session.notifications_received;
        }
    }
}

/// BFD sessions by peer, and dropped packets by reason.
pub fn bfd(bfd: &net::bfd::Metrics, out: &mut Exposition) {
    for ((peer, vrf), session) in &bfd.peers() {
        // FRR's bfdd notifies zebra of each.
        let changes = session.session_up_events + session.session_down_events;
        samples! { out, &peer_labels(peer, vrf.as_deref()),
            /// BFD session state (1 is up, 0 is down).
            Gauge "metallb_bfd_session_up" => session.up;
            /// Number of received BFD control packets.
            Counter "metallb_bfd_control_packet_input" => session.control_packet_input;
            /// Number of sent BFD control packets.
            Counter "metallb_bfd_control_packet_output" => session.control_packet_output;
            /// Always 0: the echo function is not used.
            Counter "metallb_bfd_echo_packet_input" => 0_u64;
            /// Always 0: the echo function is not used.
            Counter "metallb_bfd_echo_packet_output" => 0_u64;
            /// Number of BFD session up events.
            Counter "metallb_bfd_session_up_events" => session.session_up_events;
            /// Number of BFD session down events.
            Counter "metallb_bfd_session_down_events" => session.session_down_events;
            /// Number of BFD session state changes.
            Counter "metallb_bfd_zebra_notifications" => changes;
        }
    }
    for (reason, count) in &bfd.packets_dropped {
        samples! { out, &[("reason", reason)],
            /// Received BFD packets that were dropped, by reason.
            Counter "ferrolb_bfd_packets_dropped_total" => *count;
        }
    }
}

/// MetalLB exports nothing about memberlist.
pub fn memberlist(all: &net::memberlist::Counters, out: &mut Exposition) {
    let counters = &all.memberlist;
    samples! { out, &[],
        /// Number of live members, including this speaker.
        Gauge "ferrolb_memberlist_members" => counters.members;
        /// Number of probes of other speakers that got no reply.
        Counter "ferrolb_memberlist_probes_failed_total" => counters.probes_failed;
        /// Number of times that another speaker was suspected to be dead.
        Counter "ferrolb_memberlist_suspicions_total" => counters.suspicions;
        /// Number of times that another speaker was declared dead.
        Counter "ferrolb_memberlist_deaths_total" => counters.deaths;
        /// Number of times that this speaker refuted a suspicion about itself.
        Counter "ferrolb_memberlist_refutations_total" => counters.refutations;
        /// Number of times that this process was stalled (paused VM or CPU starvation).
        Counter "ferrolb_memberlist_stalls_total" => counters.stalls;
        /// Number of FerroLB speakers that this speaker sends heartbeats to.
        Gauge "ferrolb_heartbeat_peers" => counters.heartbeat_peers;
        /// Number of heartbeat peers that respond reliably, whose failure is detected within half a second.
        Gauge "ferrolb_heartbeat_peers_reliable" => counters.heartbeat_peers_reliable;
        /// Number of speakers declared dead because heartbeats stopped.
        Counter "ferrolb_heartbeat_failures_total" => counters.heartbeat_failures;
    }
    for (error, count) in DecodeError::ALL.into_iter().zip(all.dropped) {
        samples! { out, &[("reason", error.reason())],
            /// Received packets and messages that were dropped, by reason.
            Counter "ferrolb_memberlist_packets_dropped_total" => count;
        }
    }
}

pub(super) fn handover(state: &HandoverState, out: &mut Exposition) {
    samples! { out, &[],
        /// 1 if open connections survive when an IP moves to or from this node.
        Gauge "ferrolb_handover_active" => state.why_inactive.is_none();
    }
    for (ip, moved) in &state.moved {
        if let Some(connections) = moved.connections {
            samples! { out, &[("ip", &*ip.to_string())],
                /// Open connections that still go through this node, although it no longer announces their IP. Up to 5 minutes old on a busy node.
                Gauge "ferrolb_handover_connections" => connections;
            }
        }
    }
}
