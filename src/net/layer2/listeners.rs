//! The packet sockets on which the responder receives, which the announcer opens and closes. Each serves all interfaces, because a node has hundreds, one for
//! each pod.
//!
//! The ARP socket costs IP packets nothing. A socket for ping or NDP slows down packets that its filter drops, and is therefore open only
//! while this node has an IP to reply for:
//!
//! - For a socket with `ETH_P_IP` or `ETH_P_IPV6`, the kernel clones every received packet of that family.
//! - One with `ETH_P_ALL` is served before the IP stack, which needs no clone and takes less than half the time, but for the packets of both
//!   families. It also comes before tc and netdev ingress filters, and gets a frame on each port, bond, bridge and VLAN that the frame passes.
//!   Ports have no responder, and the filter drops tagged frames, so a request still gets one reply.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use socket2::Socket;

use crate::net::filter::{self, Icmp};
use crate::net::sys;
use crate::net::thread::Thread;

/// The sockets by their EtherType.
pub(super) type Sockets = BTreeMap<i32, Arc<Socket>>;

/// The ARP socket is always open, because it also sends the frames of interfaces without [a socket of their own](super::senders).
pub(super) fn open_arp() -> io::Result<Arc<Socket>> {
    sys::packet_socket(0, libc::ETH_P_ARP, &filter::arp(false)).map(Arc::new)
}

/// The open sockets, and the thread that reads them. That thread drops the last reference to a socket.
#[derive(Debug)]
pub(super) struct Listeners {
    sockets: Sockets,
    responder: Thread<Sockets>,
    wanted: BTreeSet<Icmp>,
    /// Whether the sockets and their filters are those for `wanted`.
    is_applied: bool,
    ignores_claims: bool,
    can_ignore_outgoing: bool,
}

impl Listeners {
    pub(super) fn new(arp: Arc<Socket>, responder: Thread<Sockets>) -> Self {
        // The option has no effect on the ARP socket.
        let can_ignore_outgoing = sys::ignore_outgoing(&arp).is_ok();
        let sockets = Sockets::from([(libc::ETH_P_ARP, arp)]);
        responder.send(sockets.clone());
        Self {
            sockets,
            responder,
            wanted: BTreeSet::new(),
            is_applied: true,
            ignores_claims: false,
            can_ignore_outgoing,
        }
    }

    /// Receives these messages too.
    pub(super) fn add(&mut self, messages: &BTreeSet<Icmp>) -> io::Result<()> {
        self.set(&self.wanted | messages)
    }

    /// Receives these messages, and closes the sockets that they do not need.
    pub(super) fn set(&mut self, mut wanted: BTreeSet<Icmp>) -> io::Result<()> {
        if self.ignores_claims {
            wanted.remove(&Icmp::NeighbourAdvertisement);
        }
        if self.is_applied && wanted == self.wanted {
            return Ok(());
        }
        self.wanted = wanted;
        let result = self.apply();
        self.is_applied = result.is_ok();
        self.responder.send(self.sockets.clone());
        result
    }

    /// A socket stays open until the one that replaces it works.
    fn apply(&mut self) -> io::Result<()> {
        let filter = filter::icmp(&self.wanted);
        let needed = ether_types(&self.wanted, self.can_ignore_outgoing);
        for &ether_type in &needed {
            match self.sockets.entry(ether_type) {
                Entry::Occupied(socket) => socket.get().attach_filter(&filter)?,
                Entry::Vacant(entry) => {
                    let socket = sys::packet_socket(0, ether_type, &filter)?;
                    if ether_type == libc::ETH_P_ALL {
                        sys::ignore_outgoing(&socket)?;
                    }
                    entry.insert(Arc::new(socket));
                }
            }
        }
        self.sockets
            .retain(|ether_type, _| *ether_type == libc::ETH_P_ARP || needed.contains(ether_type));
        Ok(())
    }

    /// Stops receiving the announcements of other nodes. If that fails, they are received and ignored.
    pub(super) fn ignore_claims(&mut self) {
        self.ignores_claims = true;
        if let Some(arp) = self.sockets.get(&libc::ETH_P_ARP) {
            let _ = arp.attach_filter(&filter::arp(true));
        }
        let _ = self.set(self.wanted.clone());
    }
}

/// The sockets that receive these messages. NDP alone does not use `ETH_P_ALL`, so that without `layer2.ping`, IPv4 packets cost
/// nothing and ingress filters apply, as with MetalLB.
fn ether_types(messages: &BTreeSet<Icmp>, can_ignore_outgoing: bool) -> BTreeSet<i32> {
    let has_ping = messages
        .iter()
        .any(|message| matches!(message, Icmp::EchoRequest(_)));
    if has_ping && can_ignore_outgoing {
        return [libc::ETH_P_ALL].into();
    }
    messages
        .iter()
        .map(|message| filter::ip_ether_type(message.family()))
        .collect()
}

#[cfg(test)]
mod tests {
    use ferrolb_protocols::layer2::Protocol;

    use super::*;

    #[test]
    fn kernel_that_would_clone_outgoing_packets_gets_a_socket_for_each_family() {
        let mut messages = BTreeSet::from([Icmp::EchoRequest(Protocol::Arp)]);
        assert_eq!(ether_types(&messages, false), [libc::ETH_P_IP].into());
        messages.extend([
            Icmp::EchoRequest(Protocol::Ndp),
            Icmp::NeighbourSolicitation,
        ]);
        assert_eq!(
            ether_types(&messages, false),
            [libc::ETH_P_IP, libc::ETH_P_IPV6].into()
        );
        assert_eq!(ether_types(&messages, true), [libc::ETH_P_ALL].into());
    }
}
