//! Runs reachability probes for the IPs that other nodes announce, the way a client would use them, in the thread `l2-tester`.
//!
//! The sockets are open only while a probe waits for its reply, because they slow down every packet that the node receives.

use std::collections::btree_map::{BTreeMap, Entry};
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::time::{Duration, Instant};

use ferrolb_protocols::interface::Interface;
use ferrolb_protocols::layer2::Protocol;
use ferrolb_protocols::layer2::client::{Client, Outcome, Output, Source, Test};
use socket2::Socket;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::senders::Senders;
use super::{filter, sys};
use crate::net::thread::{Commands, Thread};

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
    let mut sockets: BTreeMap<Protocol, [Socket; 2]> = BTreeMap::new();
    let senders = Senders::default();
    let mut interfaces = (Vec::new(), None);
    let mut buffer = [0; MAX_FRAME];
    loop {
        let deadline = client.next_deadline();
        if deadline.is_none() {
            // A thread for each, because a socket would otherwise stay open until the kernel has closed those before it.
            std::mem::take(&mut sockets)
                .into_values()
                .flatten()
                .for_each(sys::close_in_background);
            senders.close();
        }
        let wait = deadline.map(|at| at.saturating_duration_since(Instant::now()));
        tests.wait(
            sockets.values().flatten().map(|socket| socket.as_fd()),
            wait,
        );
        let now = Instant::now();
        let Some(new_tests) = tests.take() else {
            return;
        };
        for test in new_tests {
            let (known, read_at) = &mut interfaces;
            if read_at.is_none_or(|at| at + INTERFACES_AGE < now) {
                *known = super::with_clients().unwrap_or_default();
                *read_at = Some(now);
            }
            match source_for(known, test.ip).filter(|_| open(&mut sockets, Protocol::of(test.ip))) {
                Some(source) => client.start(now, test, source),
                None => drop(reports.send((test.ip, Outcome::NotTested))),
            }
        }
        for socket in sockets.values().flatten() {
            let receive = |interface, frame: &[u8]| client.receive(now, interface, frame);
            sys::receive(socket, &mut buffer, receive);
        }
        client.tick(now);
        while let Some(output) = client.poll_output() {
            match output {
                // If sending fails, the probe gets no reply.
                Output::Send { interface, frame } => {
                    let _ = sockets
                        .values()
                        .flatten()
                        .next()
                        .map(|socket| senders.send(socket, interface, &frame));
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

/// A socket for ARP replies or neighbour advertisements.
pub(super) fn neighbour_socket(protocol: Protocol) -> io::Result<Socket> {
    sys::packet_socket(
        0,
        filter::neighbour_ether_type(protocol),
        &filter::neighbours(protocol),
    )
}

/// Opens the sockets for one IP family unless they are open. Returns whether that has worked.
fn open(sockets: &mut BTreeMap<Protocol, [Socket; 2]>, protocol: Protocol) -> bool {
    let Entry::Vacant(entry) = sockets.entry(protocol) else {
        return true;
    };
    sys::packet_socket(
        0,
        filter::ip_ether_type(protocol),
        &filter::handshakes(protocol),
    )
    .and_then(|handshakes| Ok(entry.insert([handshakes, neighbour_socket(protocol)?])))
    .inspect_err(|error| tracing::error!(op = "testAddresses", %error, "cannot test addresses"))
    .is_ok()
}
