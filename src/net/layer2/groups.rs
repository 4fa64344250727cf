//! Joins the solicited-node multicast groups of announced IPv6 addresses (RFC 4861 §7.2.1). Otherwise network cards, and switches
//! that snoop MLD, do not deliver solicitations. Between a pod and its node there is neither.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::io;
use std::net::Ipv6Addr;
use std::sync::{Arc, Weak};

use ferrolb_protocols::layer2::ndp::solicited_node;
use socket2::{Domain, Socket, Type};

/// The kernel limits the memory for the memberships of one socket (`optmem_max`): 365 groups on old kernels.
const PER_SOCKET: usize = 256;

/// Memberships to change at a time. Each change takes the kernel longer the more groups exist.
const BATCH: usize = 128;

#[derive(Debug, Default)]
pub(super) struct Groups {
    /// How many announced addresses need each group: they share it if their last 24 bits are the same.
    needed: BTreeMap<Ipv6Addr, usize>,
    interfaces: BTreeSet<u32>,
    /// The socket that holds each membership. A socket is closed with its last membership.
    joined: HashMap<(u32, Ipv6Addr), Arc<Socket>>,
    /// The sockets, oldest first. New memberships fill the first socket with room, so that few stay open however often addresses change.
    sockets: Vec<Weak<Socket>>,
    /// Groups to join or leave, depending on the other fields.
    pending: VecDeque<(u32, Ipv6Addr)>,
}

impl Groups {
    pub(super) fn announce(&mut self, ip: Ipv6Addr) {
        let group = solicited_node(ip);
        *self.needed.entry(group).or_default() += 1;
        self.check_group(group);
    }

    pub(super) fn withdraw(&mut self, ip: Ipv6Addr) {
        let group = solicited_node(ip);
        if let Some(count) = self.needed.get_mut(&group) {
            *count -= 1;
            if *count == 0 {
                self.needed.remove(&group);
                self.check_group(group);
            }
        }
    }

    fn check_group(&mut self, group: Ipv6Addr) {
        let interfaces = self.interfaces.iter();
        self.pending
            .extend(interfaces.map(|interface| (*interface, group)));
    }

    pub(super) fn set_interfaces(&mut self, interfaces: BTreeSet<u32>) {
        for interface in self.interfaces.symmetric_difference(&interfaces) {
            let groups = self.needed.keys();
            self.pending
                .extend(groups.map(|group| (*interface, *group)));
        }
        self.interfaces = interfaces;
    }

    pub(super) fn has_work(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Joins and leaves some groups.
    ///
    /// # Errors
    /// The last failure. It is not retried.
    pub(super) fn work(&mut self) -> io::Result<()> {
        let mut result = Ok(());
        for _ in 0..BATCH {
            let Some((interface, group)) = self.pending.pop_front() else {
                break;
            };
            let is_needed =
                self.interfaces.contains(&interface) && self.needed.contains_key(&group);
            let is_joined = self.joined.contains_key(&(interface, group));
            if is_needed && !is_joined {
                result = self.join(interface, group).and(result);
            } else if !is_needed && let Some(socket) = self.joined.remove(&(interface, group)) {
                // Fails if the interface is gone, and the membership with it.
                let _ = socket.leave_multicast_v6(&group, interface);
            }
        }
        result
    }

    fn join(&mut self, interface: u32, group: Ipv6Addr) -> io::Result<()> {
        self.sockets.retain(|socket| socket.strong_count() > 0);
        let mut sockets = self.sockets.iter();
        let with_room = sockets.find(|socket| socket.strong_count() < PER_SOCKET);
        let socket = match with_room.and_then(Weak::upgrade) {
            Some(socket) => socket,
            None => {
                let new = Socket::new(Domain::IPV6, Type::DGRAM.cloexec(), None)?;
                let new = Arc::new(new);
                self.sockets.push(Arc::downgrade(&new));
                new
            }
        };
        socket.join_multicast_v6(&group, interface)?;
        self.joined.insert((interface, group), socket);
        Ok(())
    }
}
