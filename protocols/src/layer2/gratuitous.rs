//! Schedules gratuitous ARP packets and unsolicited neighbour advertisements.
//!
//! Like MetalLB 0.12, announces a new address immediately and then every 1.1 s for 5 s, each time with an ARP request and a reply.
//! If there are thousands of new addresses, the first packets of all addresses are sent before any reply or repetition.
//!
//! If configured, the scheduler also refreshes all addresses forever, for switches and routers that forget them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;
use std::time::{Duration, Instant};

use pnet_base::MacAddr;

use super::arp::{self, Arp};
use super::{Protocol, ResponderId, ndp};

#[cfg(test)]
mod tests;

/// RFC 4861 §10: at least one second between unsolicited advertisements.
const INTERVAL: Duration = Duration::from_millis(1100);
const ROUNDS: u8 = 5;

/// The third round starts with a probe for other devices with the address. By then, the previous speaker has withdrawn it.
const PROBE_ROUND: u8 = 2;

/// How long repetitions wait after another device has claimed the address. If that device is the next owner, this node has withdrawn the
/// address by then: after 200 ms in a rolling update, and after 500 ms in a drain.
const YIELD: Duration = Duration::from_millis(700);

/// The size of a small network card's transmit ring.
const BURST: u32 = 256;

/// 100,000 packets per second, or 50 Mbit/s: announces 10,000 addresses within 0.1 s without overloading slow switches.
const PACKETS_PER_TICK: u32 = 100;
const TICK: Duration = Duration::from_millis(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PacketKind {
    /// Detects other devices with the address.
    Probe,
    /// ARP: a request, as in RFC 5227 §2.3. NDP: an advertisement.
    Announcement,
    /// ARP only.
    Reply,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Packet {
    pub kind: PacketKind,
    pub responder: ResponderId,
    pub ip: IpAddr,
}

impl Packet {
    pub fn encode(&self, mac: MacAddr) -> Vec<u8> {
        match (self.ip, self.kind) {
            (IpAddr::V4(ip), PacketKind::Probe) => Arp::probe(ip, mac).encode(),
            (IpAddr::V4(ip), PacketKind::Announcement) => {
                Arp::gratuitous(arp::REQUEST, ip, mac).encode()
            }
            (IpAddr::V4(ip), PacketKind::Reply) => Arp::gratuitous(arp::REPLY, ip, mac).encode(),
            (IpAddr::V6(ip), PacketKind::Probe) => ndp::probe(ip, mac),
            (IpAddr::V6(ip), _) => ndp::gratuitous(ip, mac),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    FirstAnnouncement,
    FirstReply,
    Repetition,
}

/// The next packet for an address on an interface, in the order in which they are sent. Only repetitions are due in the future.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    priority: Priority,
    due: Instant,
    packet: Packet,
    round: u8,
    created: Instant,
    /// A round waits only once, so that a device with the same address cannot keep this node from announcing it.
    has_yielded: bool,
}

impl Entry {
    fn first(now: Instant, responder: ResponderId, ip: IpAddr) -> Self {
        Self {
            priority: Priority::FirstAnnouncement,
            due: now,
            packet: announcement(responder, ip),
            round: 0,
            created: now,
            has_yielded: false,
        }
    }

    /// The next kind of packet, or the next round.
    fn next(mut self) -> Option<Self> {
        let kind = &mut self.packet.kind;
        match (*kind, self.packet.responder.protocol) {
            (PacketKind::Probe, _) => *kind = PacketKind::Announcement,
            (PacketKind::Announcement, Protocol::Arp) => {
                *kind = PacketKind::Reply;
                self.priority = self.priority.max(Priority::FirstReply);
            }
            (PacketKind::Announcement, Protocol::Ndp) | (PacketKind::Reply, _) => {
                self.round += 1;
                self.has_yielded = false;
                self.due += INTERVAL;
                self.priority = Priority::Repetition;
                *kind = match self.round {
                    PROBE_ROUND => PacketKind::Probe,
                    _ => PacketKind::Announcement,
                };
            }
        }
        (self.round < ROUNDS).then_some(self)
    }
}

fn announcement(responder: ResponderId, ip: IpAddr) -> Packet {
    let kind = PacketKind::Announcement;
    Packet {
        kind,
        responder,
        ip,
    }
}

/// The interfaces on which an address is announced.
fn responders_of(
    ip: IpAddr,
    all: &BTreeMap<ResponderId, Instant>,
) -> impl Iterator<Item = ResponderId> {
    let all = all.keys().copied();
    all.filter(move |responder| responder.protocol == Protocol::of(ip))
}

/// One packet for each address and interface in each interval, evenly distributed.
#[derive(Debug)]
struct Refresh {
    interval: Duration,
    /// When the next address is due.
    due: Instant,
    /// The last address, and the packets that are still to be sent for it.
    current: Option<IpAddr>,
    packets: Vec<Packet>,
}

#[derive(Debug)]
pub struct GratuitousScheduler {
    /// When the announcement of each IP started. Older entries in `queue` belong to a previous announcement, and are skipped.
    announced: BTreeMap<IpAddr, Instant>,
    /// The announced addresses that another device has claimed, and until when their repetitions wait.
    claimed: BTreeMap<IpAddr, Instant>,
    responders: BTreeMap<ResponderId, Instant>,
    queue: BTreeSet<Entry>,
    tokens: u32,
    refilled: Instant,
    refresh: Option<Refresh>,
}

impl GratuitousScheduler {
    pub fn new(now: Instant) -> Self {
        Self {
            announced: BTreeMap::new(),
            claimed: BTreeMap::new(),
            responders: BTreeMap::new(),
            queue: BTreeSet::new(),
            tokens: BURST,
            refilled: now,
            refresh: None,
        }
    }

    pub fn announce(&mut self, now: Instant, ip: IpAddr) {
        if self.announced.contains_key(&ip) {
            return;
        }
        self.announced.insert(ip, now);
        let responders = responders_of(ip, &self.responders);
        let entries = responders.map(|responder| Entry::first(now, responder, ip));
        self.queue.extend(entries);
    }

    pub fn withdraw(&mut self, ip: IpAddr) {
        self.announced.remove(&ip);
        self.claimed.remove(&ip);
    }

    /// Starts the rounds of all addresses from the beginning.
    pub fn announce_again(&mut self, now: Instant) {
        for ip in std::mem::take(&mut self.announced).into_keys() {
            self.announce(now, ip);
        }
    }

    /// Starts the rounds of an address from the beginning, unless its last round is still to come.
    pub fn repeat(&mut self, now: Instant, ip: IpAddr) {
        let duration = INTERVAL * u32::from(ROUNDS - 1);
        if self
            .announced
            .get(&ip)
            .is_some_and(|since| *since + duration <= now)
        {
            self.announced.remove(&ip);
            self.announce(now, ip);
        }
    }

    /// Delays the repetitions for an address that another device has claimed. They would pull the clients back from the next owner.
    pub fn claim(&mut self, now: Instant, ip: IpAddr) {
        if self.announced.contains_key(&ip) {
            self.claimed.insert(ip, now + YIELD);
        }
    }

    /// Announces all addresses on an interface that is new or has a new link.
    pub fn link_up(&mut self, now: Instant, responder: ResponderId) {
        self.responders.insert(responder, now);
        let addresses = self.announced.keys().copied();
        let addresses = addresses.filter(|ip| Protocol::of(*ip) == responder.protocol);
        let entries = addresses.map(|ip| Entry::first(now, responder, ip));
        self.queue.extend(entries);
    }

    pub fn link_down(&mut self, responder: ResponderId) {
        self.responders.remove(&responder);
    }

    /// Announces each address again at this interval.
    pub fn refresh_every(&mut self, now: Instant, interval: Option<Duration>) {
        self.refresh = interval.map(|interval| Refresh {
            interval,
            due: now,
            current: None,
            packets: Vec::new(),
        });
    }

    /// Returns the next packet to send now.
    pub fn poll(&mut self, now: Instant) -> Option<Packet> {
        self.poll_queue(now).or_else(|| self.poll_refresh(now))
    }

    fn poll_refresh(&mut self, now: Instant) -> Option<Packet> {
        let refresh = self.refresh.as_mut()?;
        loop {
            let packet = refresh.packets.pop();
            if packet.is_some() || refresh.due > now {
                return packet;
            }
            let after = refresh.current.map_or(Bound::Unbounded, Bound::Excluded);
            let mut rest = self.announced.range((after, Bound::Unbounded));
            let (ip, _) = rest.next().or_else(|| self.announced.first_key_value())?;
            refresh.current = Some(*ip);
            let is_claimed = self.claimed.get(ip).is_some_and(|until| now < *until);
            refresh.packets = responders_of(*ip, &self.responders)
                .filter(|_| !is_claimed)
                .map(|responder| announcement(responder, *ip))
                .collect();
            let count = u32::try_from(self.announced.len()).unwrap_or(u32::MAX);
            // After a stall, the overdue addresses are not sent in a burst.
            refresh.due = (refresh.due + refresh.interval / count).max(now);
        }
    }

    fn poll_queue(&mut self, now: Instant) -> Option<Packet> {
        self.refill(now);
        while self.tokens > 0 && self.queue.first()?.due <= now {
            let entry = self.queue.pop_first()?;
            let is_current = |since: Option<&Instant>| since.is_some_and(|at| *at <= entry.created);
            let Packet { responder, ip, .. } = entry.packet;
            if !is_current(self.announced.get(&ip)) || !is_current(self.responders.get(&responder))
            {
                continue;
            }
            if entry.priority == Priority::Repetition
                && !entry.has_yielded
                && let Some(&due) = self.claimed.get(&ip).filter(|until| now < **until)
            {
                self.queue.insert(Entry {
                    due,
                    has_yielded: true,
                    ..entry
                });
                continue;
            }
            self.tokens -= 1;
            self.queue.extend(entry.next());
            return Some(entry.packet);
        }
        None
    }

    fn refill(&mut self, now: Instant) {
        let ticks = now.saturating_duration_since(self.refilled).as_nanos() / TICK.as_nanos();
        if ticks > 0 {
            let ticks = u32::try_from(ticks).unwrap_or(u32::MAX);
            let tokens = ticks.saturating_mul(PACKETS_PER_TICK);
            self.tokens = self.tokens.saturating_add(tokens).min(BURST);
            self.refilled = now;
        }
    }

    /// When to call [`GratuitousScheduler::poll`] again after it has returned `None`.
    pub fn next_deadline(&self) -> Option<Instant> {
        let queued = self.queue.first().map(|entry| match self.tokens {
            0 => self.refilled + TICK,
            _ => entry.due,
        });
        let refresh = self.refresh.as_ref().map(|refresh| refresh.due);
        let refresh = refresh.filter(|_| !self.announced.is_empty());
        queued.into_iter().chain(refresh).min()
    }
}
