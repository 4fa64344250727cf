//! The responder's packet sockets, which the announcer opens and closes.
//!
//! While a packet socket for IPv4 or IPv6 exists, the kernel clones every received packet of that family, whatever the socket's filter
//! passes. Such a socket is therefore open only while this node has an IP to reply for. The ARP socket costs IP packets nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use ferrolb_protocols::layer2::Protocol;
use socket2::Socket;

use super::{filter, sys};
use crate::net::thread::Thread;

/// What a socket receives. Each serves all interfaces, because a node has hundreds, one for each pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Listener {
    /// ARP requests or neighbour solicitations, and other devices' claims to an IP.
    Requests(Protocol),
    /// ICMP echo requests in the IP family of this protocol.
    Pings(Protocol),
}

impl Listener {
    /// Always open, because it also sends all frames.
    pub(super) const ARP: Self = Self::Requests(Protocol::Arp);

    pub(super) fn open(self) -> io::Result<Arc<Socket>> {
        let (ether_type, filter) = match self {
            Self::Requests(protocol) => (
                filter::neighbour_ether_type(protocol),
                filter::requests(protocol, false),
            ),
            Self::Pings(protocol) => (
                filter::ip_ether_type(protocol),
                filter::echo_requests(protocol),
            ),
        };
        sys::packet_socket(0, ether_type, &filter).map(Arc::new)
    }
}

pub(super) type Sockets = BTreeMap<Listener, Arc<Socket>>;

/// The open sockets, and the thread that reads them. That thread drops the last reference to a socket.
#[derive(Debug)]
pub(super) struct Listeners {
    sockets: Sockets,
    responder: Thread<Sockets>,
}

impl Listeners {
    pub(super) fn new(arp: Arc<Socket>, responder: Thread<Sockets>) -> Self {
        let sockets = Sockets::from([(Listener::ARP, arp)]);
        responder.send(sockets.clone());
        Self { sockets, responder }
    }

    /// Opens a socket unless it is open.
    pub(super) fn open(&mut self, listener: Listener) -> io::Result<()> {
        if self.sockets.contains_key(&listener) {
            return Ok(());
        }
        self.sockets.insert(listener, listener.open()?);
        self.responder.send(self.sockets.clone());
        Ok(())
    }

    /// Opens these sockets, and closes the others.
    pub(super) fn set(&mut self, wanted: &BTreeSet<Listener>) -> io::Result<()> {
        let before = self.sockets.len();
        self.sockets
            .retain(|listener, _| *listener == Listener::ARP || wanted.contains(listener));
        if self.sockets.len() < before {
            self.responder.send(self.sockets.clone());
        }
        wanted.iter().try_for_each(|listener| self.open(*listener))
    }

    /// Stops receiving the announcements of other nodes. If that fails, they are received and ignored.
    pub(super) fn ignore_claims(&self) {
        for (listener, socket) in &self.sockets {
            if let Listener::Requests(protocol) = listener {
                let _ = socket.attach_filter(&filter::requests(*protocol, true));
            }
        }
    }
}
