//! Runs reachability probes for the IPs that other nodes announce, the way a client would use them, in the thread `l2-tester`.
//!
//! The thread opens its sockets for the first probe, and closes them when it is idle. A single-node cluster needs no probes.

use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::time::{Duration, Instant};

use ferrolb_protocols::interface::Interface;
use ferrolb_protocols::layer2::Protocol;
use ferrolb_protocols::layer2::client::{Client, Outcome, Output, Source, Test};
use socket2::Socket;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::{filter, sys};
use crate::net::thread::{Commands, Thread};

/// Without a probe for this time, the sockets are closed.
const IDLE: Duration = Duration::from_secs(120);

/// The maximum age of the list of interfaces.
const INTERFACES_AGE: Duration = Duration::from_secs(10);

/// Replies are read up to the end of the TCP header.
const MAX_FRAME: usize = 256;

/// The handle of the probing thread. Dropping it stops the thread.
pub type Tester = Thread<Test>;

impl Tester {
    /// Works in the network namespace of the calling thread, and reports the result of each probe.
    ///
    /// # Errors
    /// A thread or a file descriptor cannot be created.
    pub fn start() -> io::Result<(Self, UnboundedReceiver<(IpAddr, Outcome)>)> {
        let (reports, reported) = unbounded_channel();
        let tester = Self::spawn("l2-tester", move |tests| run(&tests, &reports))?;
        Ok((tester, reported))
    }
}

fn run(tests: &Commands<Test>, reports: &UnboundedSender<(IpAddr, Outcome)>) {
    let mut client = Client::new(rand::random());
    let mut sockets = Vec::new();
    let mut interfaces = (Vec::new(), None);
    let mut buffer = [0; MAX_FRAME];
    loop {
        let deadline = client.next_deadline();
        let wait = deadline.map_or(IDLE, |at| at.saturating_duration_since(Instant::now()));
        let files = sockets.iter().map(|socket: &Socket| socket.as_fd());
        if !tests.wait(files, Some(wait)) && deadline.is_none() {
            sockets.clear();
        }
        let now = Instant::now();
        let Some(new_tests) = tests.take() else {
            return;
        };
        for test in new_tests {
            if sockets.is_empty() {
                sockets = open();
            }
            let (known, read_at) = &mut interfaces;
            if read_at.is_none_or(|at| at + INTERFACES_AGE < now) {
                *known = super::with_clients().unwrap_or_default();
                *read_at = Some(now);
            }
            match source_for(known, test.ip).filter(|_| !sockets.is_empty()) {
                Some(source) => client.start(now, test, source),
                None => drop(reports.send((test.ip, Outcome::NotTested))),
            }
        }
        for socket in &sockets {
            let receive = |interface, frame: &[u8]| client.receive(now, interface, frame);
            sys::receive(socket, &mut buffer, receive);
        }
        client.tick(now);
        while let Some(output) = client.poll_output() {
            match output {
                // If sending fails, the probe gets no reply.
                Output::Send { interface, frame } => {
                    let _ = sockets
                        .first()
                        .map(|socket| sys::send(socket, interface, &frame));
                }
                Output::Done(ip, outcome) => drop(reports.send((ip, outcome))),
            }
        }
    }
}

/// The interface and source address from which this node can probe an IP.
pub(super) fn source_for(interfaces: &[Interface], ip: IpAddr) -> Option<Source> {
    let near = interfaces.iter();
    let near =
        near.filter_map(|interface| Some((interface, interface.mac?, interface.address_near(ip)?)));
    let connected = near
        .clone()
        .filter(|(interface, ..)| interface.carrier.is_some());
    let (interface, mac, net) = connected.max_by_key(|(.., net)| net.prefix_len())?;
    Some(Source {
        interface: interface.index,
        mac,
        ip: net.addr(),
        interfaces: near.map(|(interface, ..)| interface.index).collect(),
    })
}

/// Opens all sockets, or none.
fn open() -> Vec<Socket> {
    let sockets = [
        (libc::ETH_P_ARP, filter::neighbours(Protocol::Arp)),
        (libc::ETH_P_IP, filter::handshakes(Protocol::Arp)),
        (libc::ETH_P_IPV6, filter::neighbours(Protocol::Ndp)),
        (libc::ETH_P_IPV6, filter::handshakes(Protocol::Ndp)),
    ];
    let sockets = sockets.into_iter();
    let sockets = sockets.map(|(kind, filter)| sys::packet_socket(0, kind, &filter));
    let sockets: io::Result<Vec<Socket>> = sockets.collect();
    sockets.unwrap_or_else(|error| {
        tracing::error!(op = "testAddresses", %error, "cannot test addresses");
        Vec::new()
    })
}
