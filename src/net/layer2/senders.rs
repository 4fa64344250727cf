//! A send-only packet socket for each interface.
//!
//! A frame counts towards the send buffer of its socket until the interface has transmitted it. With one socket for all interfaces, the
//! queue of a hung or slow interface would fill that buffer, and the frames for all other interfaces would be dropped.

use std::collections::BTreeMap;
use std::io;
use std::sync::{PoisonError, RwLock};

use socket2::Socket;

use crate::net::sys;

/// Further interfaces share a socket. This leaves most file descriptors to other work even if the process may only have 1,024.
const MAX_SOCKETS: usize = 256;

/// The sockets by the index of their interface. Each is opened for its first frame. It receives nothing, and so costs other packets nothing.
#[derive(Debug, Default)]
pub(super) struct Senders(RwLock<BTreeMap<u32, Socket>>);

impl Senders {
    /// Sends an Ethernet frame. It goes through `shared`, which can be any packet socket, if the interface cannot get its own.
    pub(super) fn send(&self, shared: &Socket, interface: u32, frame: &[u8]) -> io::Result<usize> {
        let read = || self.0.read().unwrap_or_else(PoisonError::into_inner);
        let is_open = read().contains_key(&interface);
        if !is_open {
            self.open(interface);
        }
        sys::send(read().get(&interface).unwrap_or(shared), interface, frame)
    }

    /// After a failure, the next frame tries again.
    fn open(&self, interface: u32) {
        let mut sockets = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if sockets.len() < MAX_SOCKETS
            && !sockets.contains_key(&interface)
            && let Ok(socket) = sys::send_only_socket()
        {
            sockets.insert(interface, socket);
        }
    }

    /// Closes the sockets of all other interfaces.
    pub(super) fn retain(&self, is_used: impl Fn(u32) -> bool) {
        let mut sockets = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let unused: Vec<Socket> = sockets
            .extract_if(.., |interface, _| !is_used(*interface))
            .map(|(_, socket)| socket)
            .collect();
        drop(sockets);
        if !unused.is_empty() {
            sys::close_in_background(unused);
        }
    }

    pub(super) fn close(&self) {
        self.retain(|_| false);
    }
}

impl Drop for Senders {
    fn drop(&mut self) {
        self.close();
    }
}
