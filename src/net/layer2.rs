//! The socket side of layer 2, in three threads:
//!
//! - `l2-responder` replies to ARP requests, neighbour solicitations and ping,
//! - `l2-interfaces` watches the interfaces of this node,
//! - `l2-announcer` sends gratuitous packets and detects conflicts.
//!
//! They run in the network namespace of the thread that called [`Layer2::start`].

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::net::IpAddr;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};

use anyhow::Context as _;
use ferrolb_protocols::interface::Interface;
use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use ferrolb_protocols::layer2::{Command, Counters, MacAddr, Problem, Protocol, ResponderId};
use ferrolb_protocols::memberlist::EVERYWHERE;
use ipnet::IpNet;
use regex::RegexSet;
use socket2::Socket;
use tokio::sync::watch;

use self::announcer::Announcer;
use self::dropped::Askers;
use self::echo::Replies;
use self::listeners::Listeners;
use self::responder::Responder;
use self::senders::Senders;
use super::filter::Icmp;
use super::thread::Thread;
use super::{filter, interfaces, lock, sys};

mod announcer;
mod dropped;
mod echo;
mod groups;
mod listeners;
mod monitor;
pub mod optional;
pub mod probe;
mod responder;
mod senders;
mod spare_ports;
pub mod tester;

/// Capacity of the announcer's input queue. When it is full, commands block, and other devices' claims to an IP are dropped.
const QUEUE: usize = 4096;

/// Withdrawn IPs keep their counters as long as no more than this many IPs are tracked.
const REMEMBERED: usize = 4096;

const FORBIDDEN: &str =
    "cannot open packet sockets: permission denied; run as root or with the capability CAP_NET_RAW";

#[derive(Debug)]
enum Input {
    Command(Command),
    /// The interfaces of this node, at start and after each change.
    Interfaces(io::Result<Vec<Interface>>),
    /// Another device claims an announced IP.
    Claim(IpAddr, ResponderId, MacAddr),
    /// See [`dropped::find`].
    Dropped(Vec<Problem>),
    Stop,
}

/// Names of interfaces. Empty for all.
type Interfaces = Arc<[String]>;

#[derive(Debug, Default)]
struct Address {
    /// The interfaces on which the IP is announced, or `None` if it is withdrawn.
    interfaces: Option<Interfaces>,
    counters: Counters,
    /// The devices that have sent ARP requests for the IP since it was announced on these interfaces.
    askers: Askers,
    /// Whether a device has sent a request for the IP, not counting probes. Unlike the counters, this includes the kernels of nodes.
    is_requested: bool,
}

/// What the threads share.
#[derive(Debug)]
struct Shared {
    /// See [`listeners::open_arp`].
    arp: Arc<Socket>,
    senders: Senders,
    /// Locked for lookups and updates only, never during a system call.
    state: Mutex<State>,
    problems: watch::Sender<Vec<Problem>>,
    networks: watch::Sender<BTreeSet<IpNet>>,
    interfaces: watch::Sender<()>,
    local: watch::Sender<LocalNetwork>,
}

#[derive(Debug, Default)]
struct State {
    addresses: BTreeMap<IpAddr, Address>,
    responders: BTreeMap<ResponderId, Arc<Responder>>,
    /// The MAC addresses of the responders and of bond ports: in balance-alb mode, a bond rewrites ARP replies to use any of them.
    own_macs: BTreeSet<MacAddr>,
    /// The MAC addresses from which probes have come, which are those of other nodes.
    probing_nodes: BTreeSet<MacAddr>,
    /// See [`Layer2::mark_as_vip`].
    is_vip: bool,
    /// The IPs configured on this node, for which its kernel replies. With kube-proxy in IPVS mode, they include the IPs of Services.
    on_host: HashSet<IpAddr>,
    /// The addresses that are announced by BGP.
    routed: BTreeSet<IpAddr>,
    answers_ping: bool,
    /// See [`Command::RestrictPing`].
    ping_clients: BTreeMap<IpAddr, Arc<[IpNet]>>,
    replies: Replies,
    malformed: u64,
}

impl State {
    /// The messages that the responder has to receive for a layer 2 IP.
    fn messages_for(&self, protocol: Protocol) -> BTreeSet<Icmp> {
        let mut wanted = BTreeSet::new();
        if protocol == Protocol::Ndp {
            wanted.extend([Icmp::NeighbourSolicitation, Icmp::NeighbourAdvertisement]);
        }
        if self.answers_ping {
            wanted.insert(Icmp::EchoRequest(protocol));
        }
        wanted
    }

    /// The messages that the responder has to receive for all announced IPs.
    fn messages(&self) -> BTreeSet<Icmp> {
        let mut wanted = BTreeSet::new();
        for protocol in [Protocol::Arp, Protocol::Ndp] {
            let is_of_family = |ip: &IpAddr| Protocol::of(*ip) == protocol;
            let is_announced = self
                .addresses
                .iter()
                .any(|(ip, address)| is_of_family(ip) && address.interfaces.is_some());
            if is_announced {
                wanted.extend(self.messages_for(protocol));
            }
            if self.answers_ping && self.routed.iter().any(is_of_family) {
                wanted.insert(Icmp::EchoRequest(protocol));
            }
        }
        wanted
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Updates the counters of an IP if it is announced on `interface`, and returns whether it is.
    fn count(&self, ip: IpAddr, interface: &str, update: impl FnOnce(&mut Counters)) -> bool {
        let addresses = &mut self.state().addresses;
        let address = addresses.get_mut(&ip).filter(|address| {
            let names = address.interfaces.as_ref();
            names
                .is_some_and(|names| names.is_empty() || names.iter().any(|name| name == interface))
        });
        address
            .map(|address| update(&mut address.counters))
            .is_some()
    }

    fn responder(&self, id: ResponderId) -> Option<Arc<Responder>> {
        self.state().responders.get(&id).cloned()
    }

    /// Sends a frame on the interface of a responder. The hundreds of interfaces of the CNI plugin get only replies, and share the ARP
    /// socket, which can send frames of any protocol.
    fn send(&self, id: ResponderId, responder: &Responder, frame: &[u8]) -> io::Result<usize> {
        if responder.announces {
            self.senders.send(&self.arp, id.interface, frame)
        } else {
            sys::send(&self.arp, id.interface, frame)
        }
    }

    /// Sets where an address is announced, and returns where it was before.
    fn set_announced(&self, ip: IpAddr, interfaces: Option<Interfaces>) -> Option<Interfaces> {
        let addresses = &mut self.state().addresses;
        if interfaces.is_none() && addresses.len() > REMEMBERED {
            return addresses.remove(&ip)?.interfaces;
        }
        let address = addresses.entry(ip).or_default();
        if address.interfaces != interfaces {
            address.askers = Askers::default();
        }
        std::mem::replace(&mut address.interfaces, interfaces)
    }
}

/// The handle of the layer 2 threads. Dropping it stops them, so that the node no longer replies to ARP or NDP.
#[derive(Debug)]
pub struct Layer2 {
    shared: Arc<Shared>,
    inputs: SyncSender<Input>,
    announcer: Option<JoinHandle<()>>,
    _monitor: Thread<()>,
}

impl Layer2 {
    /// Announces on interfaces with the names in `only`, or on all if it is empty, except for those that match `excluded`.
    ///
    /// # Errors
    /// The capability `NET_RAW` is missing, a socket cannot be opened, or the interfaces cannot be listed.
    pub fn start(only: Vec<String>, excluded: RegexSet) -> anyhow::Result<Self> {
        interfaces::list().context("cannot list the network interfaces")?;
        Self::open(only, excluded).map_err(|error| {
            let context = match error.kind() {
                io::ErrorKind::PermissionDenied => FORBIDDEN,
                _ => "cannot start layer 2",
            };
            anyhow::Error::new(error).context(context)
        })
    }

    fn open(only: Vec<String>, excluded: RegexSet) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            arp: listeners::open_arp()?,
            senders: Senders::default(),
            state: Mutex::default(),
            problems: watch::Sender::default(),
            networks: watch::Sender::new(EVERYWHERE.into()),
            interfaces: watch::Sender::default(),
            local: watch::Sender::default(),
        });
        let events = monitor::open()?;
        let (inputs, received) = sync_channel(QUEUE);
        let (other, claims) = (Arc::clone(&shared), inputs.clone());
        let respond = move |sockets| responder::run(&sockets, &other, &claims);
        let listeners = Listeners::new(
            Arc::clone(&shared.arp),
            Thread::spawn("l2-responder", respond)?,
        );
        let (other, changes) = (Arc::clone(&shared), inputs.clone());
        let (names, patterns) = (only.clone(), excluded.clone());
        let is_selected = move |name: &str| {
            (names.is_empty() || names.iter().any(|listed| listed == name))
                && !patterns.is_match(name)
        };
        let watch = move |stop| monitor::run(&events, &stop, &other, &changes, is_selected);
        let monitor = Thread::spawn("l2-interfaces", watch)?;
        let announcer = Announcer::new(Arc::clone(&shared), listeners, only, excluded);
        let announcer = thread::Builder::new()
            .name("l2-announcer".to_owned())
            .spawn(move || announcer.run(&received))?;
        Ok(Self {
            shared,
            inputs,
            announcer: Some(announcer),
            _monitor: monitor,
        })
    }

    /// Blocks only if thousands of commands are queued.
    pub fn send(&self, command: Command) {
        // The announcer runs until this value is dropped.
        let _ = self.inputs.send(Input::Command(command));
    }

    /// Counters of all addresses that have been announced, sorted by address.
    pub fn counters(&self) -> Vec<(IpAddr, Counters)> {
        let addresses = &self.shared.state().addresses;
        addresses
            .iter()
            .map(|(ip, address)| (*ip, address.counters))
            .collect()
    }

    /// Whether an ARP request or neighbour solicitation for the IP has arrived since this node first announced it.
    pub fn is_requested(&self, ip: IpAddr) -> bool {
        let addresses = &self.shared.state().addresses;
        addresses
            .get(&ip)
            .is_some_and(|address| address.is_requested)
    }

    /// The announced IPs that are in none of this node's subnets, sorted.
    pub fn outside_networks(&self) -> Vec<IpAddr> {
        let Ok(interfaces) = with_clients() else {
            return Vec::new();
        };
        let is_outside = |ip| {
            interfaces
                .iter()
                .all(|interface| interface.address_near(ip).is_none())
        };
        let addresses = &self.shared.state().addresses;
        let announced = addresses
            .iter()
            .filter(|(_, address)| address.interfaces.is_some());
        let announced = announced.map(|(ip, _)| *ip);
        announced.filter(|ip| is_outside(*ip)).collect()
    }

    /// The current layer 2 problems, which change with the node and its network.
    pub fn problems(&self) -> watch::Receiver<Vec<Problem>> {
        self.shared.problems.subscribe()
    }

    /// The subnets in which clients can reach this node. Until the interfaces are known, they cover all addresses.
    pub fn networks(&self) -> watch::Receiver<BTreeSet<IpNet>> {
        self.shared.networks.subscribe()
    }

    /// Signals each change of this node's interfaces or their addresses.
    pub fn interfaces(&self) -> watch::Receiver<()> {
        self.shared.interfaces.subscribe()
    }

    pub fn local_network(&self) -> watch::Receiver<LocalNetwork> {
        self.shared.local.subscribe()
    }

    /// Lets the probes of speakers recognise the announced address as that of `ferrolb vip`.
    pub fn mark_as_vip(&self) {
        self.shared.state().is_vip = true;
    }

    /// Malformed frames that were dropped.
    pub fn malformed(&self) -> u64 {
        self.shared.state().malformed
    }
}

impl Drop for Layer2 {
    fn drop(&mut self) {
        let _ = self.inputs.send(Input::Stop);
        // A thread that panicked has ended too.
        let _ = self.announcer.take().map(JoinHandle::join);
    }
}

/// The interfaces whose subnets can contain clients.
fn with_clients() -> io::Result<Vec<Interface>> {
    let mut interfaces = interfaces::list()?;
    interfaces.retain(|interface| !interface.is_loopback && !interface.no_arp);
    Ok(interfaces)
}
