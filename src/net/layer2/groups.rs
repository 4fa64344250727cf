//! Joins the solicited-node multicast groups of announced IPv6 addresses (RFC 4861 §7.2.1). Otherwise network cards, and switches
//! that snoop MLD, do not deliver solicitations. Between a pod and its node there is neither.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::io;
use std::net::Ipv6Addr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use ferrolb_protocols::layer2::ndp::solicited_node;
use socket2::{Domain, Socket, Type};

/// The kernel limits the memory for the memberships of one socket (`optmem_max`): 365 groups on old kernels.
const PER_SOCKET: usize = 256;

/// Memberships to change at a time. Each change takes the kernel longer the more groups exist.
const BATCH: usize = 128;

/// The range of the backoff after a failed join.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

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
    /// The failed joins, which become pending again at `retry_at`.
    failed: BTreeSet<(u32, Ipv6Addr)>,
    retry_at: Option<Instant>,
    backoff: Duration,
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

    /// When to call [`Groups::work`].
    pub(super) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        if self.pending.is_empty() {
            self.retry_at
        } else {
            Some(now)
        }
    }

    /// Joins and leaves some groups.
    ///
    /// # Errors
    /// The last failure. Each failed join is repeated with a backoff.
    pub(super) fn work(&mut self, now: Instant) -> io::Result<()> {
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            self.pending.extend(std::mem::take(&mut self.failed));
        }
        let mut result = Ok(());
        for _ in 0..BATCH {
            let Some((interface, group)) = self.pending.pop_front() else {
                break;
            };
            let is_needed =
                self.interfaces.contains(&interface) && self.needed.contains_key(&group);
            let is_joined = self.joined.contains_key(&(interface, group));
            if is_needed && !is_joined {
                if let Err(error) = self.join(interface, group) {
                    self.failed.insert((interface, group));
                    result = Err(error);
                }
            } else if !is_needed && let Some(socket) = self.joined.remove(&(interface, group)) {
                // Fails if the interface is gone, and the membership with it.
                let _ = socket.leave_multicast_v6(&group, interface);
            }
        }
        self.schedule_retry(now);
        result
    }

    fn schedule_retry(&mut self, now: Instant) {
        if !self.pending.is_empty() || self.retry_at.is_some() {
            return;
        }
        if self.failed.is_empty() {
            self.backoff = Duration::ZERO;
        } else {
            self.backoff = (2 * self.backoff).clamp(MIN_BACKOFF, MAX_BACKOFF);
            self.retry_at = Some(now + self.backoff);
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_join_is_repeated_with_a_backoff_while_it_is_needed() {
        const MISSING_INTERFACE: u32 = 0x7fff_ffff;
        let ip = "2001:db8::10".parse().unwrap();
        let (mut groups, mut now) = (Groups::default(), Instant::now());
        groups.set_interfaces([MISSING_INTERFACE].into());
        for _ in 0..2 {
            groups.announce(ip);
            for seconds in [1, 2, 4, 8, 16, 30, 30] {
                assert!(groups.work(now).is_err());
                assert!(groups.work(now).is_ok(), "nothing is due yet");
                let due = now + Duration::from_secs(seconds);
                assert_eq!(groups.next_deadline(now), Some(due));
                now = due;
            }
            groups.withdraw(ip);
            assert!(groups.work(now).is_ok());
            assert_eq!(groups.next_deadline(now), None);
        }
    }
}
