//! Answers ARP requests, neighbour solicitations and ping.

use std::os::fd::AsFd as _;
use std::sync::mpsc::SyncSender;

use ferrolb_protocols::layer2::packet::Packet;
use ferrolb_protocols::layer2::spare_ports::Silence;
use ferrolb_protocols::layer2::{MacAddr, Protocol, ResponderId};

use super::listeners::Sockets;
use super::{Input, Shared, echo, sys};
use crate::net::filter::Icmp;
use crate::net::thread::Commands;

/// An Ethernet header and the longest IP packet. Clients choose the size of their pings.
const MAX_FRAME: usize = 14 + 65_535;

/// Any device can send what looks like a probe, so their senders are forgotten at this number. A node's next probe adds it again.
const MAX_PROBING_NODES: usize = 1024;

/// An interface on which this node replies to ARP or NDP.
#[derive(Debug)]
pub(super) struct Responder {
    pub(super) name: String,
    pub(super) mac: MacAddr,
    /// See [`Interface::carrier`](ferrolb_protocols::interface::Interface::carrier).
    pub(super) carrier: Option<u32>,
    /// Whether gratuitous packets are sent on this interface.
    pub(super) announces: bool,
    /// See [`Interface::drops_ipv4`](ferrolb_protocols::interface::Interface::drops_ipv4).
    pub(super) drops_ipv4: bool,
    pub(super) silence: Silence,
}

/// Reads the newest sockets that it was sent, until the thread must exit.
pub(super) fn run(updates: &Commands<Sockets>, shared: &Shared, claims: &SyncSender<Input>) {
    sys::use_short_time_slices();
    let mut buffer = vec![0; MAX_FRAME];
    let mut sockets = Sockets::new();
    while let Some(received) = updates.take() {
        for newer in received {
            let mut closed = std::mem::replace(&mut sockets, newer);
            closed.retain(|ether_type, _| !sockets.contains_key(ether_type));
            if !closed.is_empty() {
                sys::close_in_background(closed);
            }
        }
        updates.wait(sockets.values().map(|socket| socket.as_fd()), None);
        for (ether_type, socket) in &sockets {
            sys::receive(socket, &mut buffer, |interface, frame| {
                let id = |protocol| ResponderId {
                    interface,
                    protocol,
                };
                if *ether_type == libc::ETH_P_ARP {
                    respond(shared, claims, id(Protocol::Arp), frame);
                } else if let Some(Icmp::EchoRequest(protocol)) = Icmp::of(frame) {
                    echo::respond(shared, id(protocol), frame);
                } else {
                    respond(shared, claims, id(Protocol::Ndp), frame);
                }
            });
        }
    }
}

fn respond(shared: &Shared, claims: &SyncSender<Input>, id: ResponderId, frame: &[u8]) {
    let Some(responder) = shared.responder(id) else {
        return;
    };
    let Some(packet) = Packet::decode(frame) else {
        shared.state().malformed += 1;
        return;
    };
    // On bonds, bridges and with several interfaces on one subnet, this node's own frames come back.
    let state = shared.state();
    if state.own_macs.contains(&packet.sender()) {
        return;
    }
    let answer = if state.is_vip {
        Packet::answer_as_vip
    } else {
        Packet::answer
    };
    drop(state);
    if let Some((ip, mac)) = packet.claim()
        && shared.count(ip, &responder.name, |_| {})
    {
        // If the queue is full, a later claim is reported.
        let _ = claims.try_send(Input::Claim(ip, id, mac));
    }
    // Count only the requests of clients: users want to know whether those arrive.
    let count = u64::from(!is_from_node(shared, &packet));
    if let Some((ip, reply)) = answer(&packet, responder.mac)
        && !responder.silence.covers_replies(ip)
        && shared.count(ip, &responder.name, |counters| {
            counters.requests_received += count
        })
        && shared.send(id, &responder, &reply).is_ok()
    {
        shared.count(ip, &responder.name, |counters| {
            counters.responses_sent += count
        });
        if let Some(address) = shared.state().addresses.get_mut(&ip) {
            address.is_requested |= !packet.is_test();
            if let Packet::Arp(request) = packet {
                address.askers.set(id.interface, request.sender.1);
            }
        }
    }
}

/// Whether a packet is a probe, or comes from a node that has sent one. After a TCP probe, that node's kernel sends an ordinary request
/// for the IP, because it resets the connection that it does not know.
fn is_from_node(shared: &Shared, packet: &Packet) -> bool {
    let nodes = &mut shared.state().probing_nodes;
    if packet.is_test() {
        if nodes.len() >= MAX_PROBING_NODES {
            nodes.clear();
        }
        nodes.insert(packet.sender());
    }
    nodes.contains(&packet.sender())
}
