//! Reachability probes that act like a client: an ARP or NDP request, then a TCP SYN, and a reset after the reply.
//!
//! The kernel of a node cannot do that: kube-proxy would intercept the connection for every address.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use pnet_base::MacAddr;

use super::arp::Arp;
use super::ndp;
use super::packet::Packet;
use super::tcp::{ACK, Endpoint, RST, SYN, Segment};

#[cfg(test)]
mod tests;

/// Our TCP ports. By default, Linux uses lower ones for its connections.
pub const PORTS: std::ops::RangeInclusive<u16> = 61_000..=65_535;

/// The timeout for each of the two replies. After a lost packet, the whole probe has to be repeated.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Test {
    pub ip: IpAddr,
    /// `None`: only ARP or NDP.
    pub port: Option<u16>,
    /// The MAC addresses of the announcing node, or empty if they are unknown.
    pub announcer: BTreeSet<MacAddr>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    Answered,
    /// No reply to the ARP or NDP request.
    NoNeighbour,
    /// No reply to the SYN.
    NoConnection,
    Refused,
    /// This node has no interface in the IP's subnet, or the connection went to another device than the announcing node.
    NotTested,
}

/// Where requests come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub interface: u32,
    pub mac: MacAddr,
    pub ip: IpAddr,
    /// The interfaces in the same subnet, where replies can arrive: Linux replies to ARP for its addresses on all of them.
    pub interfaces: BTreeSet<u32>,
}

impl Source {
    /// An ARP or NDP request for an address; `None`: the target is of another address family than the source.
    pub fn request(&self, target: IpAddr) -> Option<Vec<u8>> {
        match (target, self.ip) {
            (IpAddr::V4(target), IpAddr::V4(ip)) => {
                Some(Arp::test(target, (self.mac, ip)).encode())
            }
            (IpAddr::V6(target), IpAddr::V6(ip)) => Some(ndp::test(target, (self.mac, ip))),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    Send { interface: u32, frame: Vec<u8> },
    Done(IpAddr, Outcome),
}

#[derive(Debug)]
struct Pending {
    source: Source,
    port: Option<u16>,
    announcer: BTreeSet<MacAddr>,
    /// Our end of the connection and the remote end, once the remote MAC address is known.
    connection: Option<(Endpoint, Endpoint)>,
    deadline: Instant,
}

impl Pending {
    /// A connection that another device rejects says nothing about the Service. The announcing node reports that IP conflict.
    fn verdict(&self, outcome: Outcome) -> Outcome {
        let is_other_device = self.connection.is_some_and(|(_, there)| {
            !self.announcer.is_empty() && !self.announcer.contains(&there.mac)
        });
        match outcome {
            Outcome::Refused | Outcome::NoConnection if is_other_device => Outcome::NotTested,
            outcome => outcome,
        }
    }
}

#[derive(Debug)]
pub struct Client {
    pending: BTreeMap<IpAddr, Pending>,
    outputs: VecDeque<Output>,
    /// Each connection has another port: otherwise, kube-proxy would send all connections to the same pod.
    next_port: u16,
}

impl Client {
    /// The first of [`PORTS`] is chosen by `random`, so that a restart does not repeat the most recently used ports.
    pub fn new(random: u16) -> Self {
        let count = PORTS.end() - PORTS.start() + 1;
        Self {
            pending: BTreeMap::new(),
            outputs: VecDeque::new(),
            next_port: PORTS.start() + random % count,
        }
    }

    pub fn start(&mut self, now: Instant, test: Test, source: Source) {
        let Some(frame) = source.request(test.ip) else {
            return self.finish(test.ip, Outcome::NotTested);
        };
        let interface = source.interface;
        let pending = Pending {
            source,
            port: test.port,
            announcer: test.announcer,
            connection: None,
            deadline: now + TIMEOUT,
        };
        self.pending.insert(test.ip, pending);
        self.outputs.push_back(Output::Send { interface, frame });
    }

    /// Takes a frame that has arrived on an interface. Frames from other networks, such as those of pods, are ignored.
    pub fn receive(&mut self, now: Instant, interface: u32, frame: &[u8]) {
        if let Some(segment) = Segment::decode(frame) {
            self.receive_segment(interface, &segment);
        } else if let Some((ip, mac)) = Packet::decode(frame).and_then(|packet| packet.claim()) {
            self.resolved(now, interface, ip, mac);
        }
    }

    fn resolved(&mut self, now: Instant, interface: u32, ip: IpAddr, mac: MacAddr) {
        let pending = self.pending.get_mut(&ip);
        let pending = pending.filter(|pending| pending.source.interfaces.contains(&interface));
        let Some(pending) = pending.filter(|pending| pending.connection.is_none()) else {
            return;
        };
        let Some(port) = pending.port else {
            return self.finish(ip, Outcome::Answered);
        };
        let Source { interface, .. } = pending.source;
        let here = Endpoint {
            mac: pending.source.mac,
            ip: pending.source.ip,
            port: self.next_port,
        };
        let there = Endpoint { mac, ip, port };
        self.next_port = match self.next_port {
            last if last == *PORTS.end() => *PORTS.start(),
            port => port + 1,
        };
        pending.connection = Some((here, there));
        pending.deadline = now + TIMEOUT;
        self.send(interface, (here, there), sequence(here), SYN);
    }

    fn receive_segment(&mut self, interface: u32, segment: &Segment) {
        let ip = segment.source.ip;
        let pending = self.pending.get(&ip);
        let pending = pending.filter(|pending| pending.source.interfaces.contains(&interface));
        let connection =
            pending.and_then(|pending| Some((pending.source.interface, pending.connection?)));
        let Some((interface, (here, there))) = connection else {
            return;
        };
        // The reply can come from another MAC address.
        let is_answer = (segment.source.port, segment.destination.port) == (there.port, here.port)
            && segment.destination.ip == here.ip
            && segment.acknowledgment == sequence(here).wrapping_add(1);
        if is_answer && segment.flags & RST != 0 {
            self.finish(ip, Outcome::Refused);
        } else if is_answer && segment.flags & (SYN | ACK) == SYN | ACK {
            // The kernel also sends a reset, unless a firewall drops the reply first.
            self.send(interface, (here, there), segment.acknowledgment, RST);
            self.finish(ip, Outcome::Answered);
        }
    }

    fn send(&mut self, interface: u32, ends: (Endpoint, Endpoint), sequence: u32, flags: u8) {
        let segment = Segment {
            source: ends.0,
            destination: ends.1,
            sequence,
            acknowledgment: 0,
            flags,
        };
        let frame = segment.encode();
        self.outputs
            .extend(frame.map(|frame| Output::Send { interface, frame }));
    }

    fn finish(&mut self, ip: IpAddr, outcome: Outcome) {
        let outcome = self
            .pending
            .remove(&ip)
            .map_or(outcome, |pending| pending.verdict(outcome));
        self.outputs.push_back(Output::Done(ip, outcome));
    }

    /// Ends the probes that have timed out.
    pub fn tick(&mut self, now: Instant) {
        for (ip, late) in self
            .pending
            .extract_if(.., |_, pending| pending.deadline <= now)
        {
            let outcome = match late.connection {
                Some(_) => Outcome::NoConnection,
                None => Outcome::NoNeighbour,
            };
            self.outputs
                .push_back(Output::Done(ip, late.verdict(outcome)));
        }
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.pending.values().map(|pending| pending.deadline).min()
    }

    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }
}

/// Differs between connections, so that a reply to an earlier connection does not count.
fn sequence(here: Endpoint) -> u32 {
    u32::from(here.port) << 16
}
