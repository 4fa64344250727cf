//! The sockets of memberlist: UDP and TCP on the same port.
//!
//! They are served by a thread of their own, because the other members declare a speaker dead if it replies late.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use anyhow::Context as _;
use ferrolb_protocols::layer2::MacAddr;
pub use ferrolb_protocols::memberlist::Hosts;
use ferrolb_protocols::memberlist::{
    self, DecodeError, Derivation, Input, Key, Memberlist, Message, Metadata, Name, Nonce, Output,
    Status, Warnings, decode_datagram,
};
use ferrolb_protocols::random::Random;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, watch};

use super::liveness::probe_silent_member;
use super::lock;
use super::sys::{register_for_reading, use_short_time_slices};
use streams::Event;
use timer::Timer;

mod streams;
#[cfg(test)]
mod tests;
mod timer;

/// Datagrams that are read at a time.
const BATCH: usize = 64;

/// Deferred datagrams that are handled before the socket is read again.
const DEFERRED_BATCH: usize = 8;

/// The most datagrams that a ping can overtake. That is enough for the gossip of 100 speakers that start together.
const MAX_DEFERRED: usize = 2048;

/// Longest UDP datagram.
const MAX_DATAGRAM: usize = 65_536;

/// The size that Go's memberlist requests. Packets are not lost while this process is stalled.
const RECEIVE_BUFFER: usize = 2 << 20;

const PORT_HELP: &str = " (stop the other program, or set METALLB_ML_BIND_PORT on all speakers, which is speaker.memberlist.mlBindPort of the chart)";

#[derive(Debug, Clone)]
pub struct Config {
    /// The name of the Kubernetes node.
    pub name: Name,
    pub bind: SocketAddr,
    /// `None`: no encryption.
    pub key: Option<Key>,
    /// Receives the application data of other members. Messages are dropped while the channel is full.
    pub user_messages: Option<mpsc::Sender<Vec<u8>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// Packets and streams that could not be read, in the order of [`DecodeError::ALL`].
    pub dropped: [u64; DecodeError::ALL.len()],
    pub memberlist: memberlist::Counters,
}

/// The IP and state of each member.
pub fn hosts(list: &Memberlist) -> Hosts {
    let host = |member: &memberlist::Member| (member.node.name.clone(), list.host(member));
    list.members().map(host).collect()
}

/// The handle of the memberlist thread. Dropping it stops memberlist without a message to the other members.
#[derive(Debug)]
pub struct Handle {
    address: SocketAddr,
    inputs: mpsc::UnboundedSender<Input>,
    /// What the thread was sent last. The speaker sets its metadata every second.
    metadata: Mutex<Option<Metadata>>,
    status: watch::Receiver<Status>,
    hosts: watch::Receiver<Hosts>,
    revivals: watch::Receiver<()>,
    counters: watch::Receiver<Counters>,
}

impl Handle {
    /// Binds the port. Nothing is sent or answered before [`Handle::set_peers`].
    pub fn start(config: Config) -> anyhow::Result<Self> {
        Self::spawn(config, false)
    }

    /// Like [`Handle::start`], for members whose node does its job without their process: heartbeats do not declare such a member dead
    /// while its kernel replies.
    pub fn start_with_kernel_probes(config: Config) -> anyhow::Result<Self> {
        Self::spawn(config, true)
    }

    fn spawn(config: Config, probes_kernels: bool) -> anyhow::Result<Self> {
        let bind = config.bind;
        let cannot_bind = |protocol: &str, error: &io::Error| {
            let help = match error.kind() {
                io::ErrorKind::AddrInUse => PORT_HELP,
                _ => "",
            };
            anyhow::anyhow!("cannot bind {bind}/{protocol}: {error}{help}")
        };
        let listener = TcpListener::bind(bind).map_err(|error| cannot_bind("TCP", &error))?;
        let socket = UdpSocket::bind(bind).map_err(|error| cannot_bind("UDP", &error))?;
        listener.set_nonblocking(true)?;
        socket.set_nonblocking(true)?;
        // The kernel may allow less.
        let _ = socket2::SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER);
        let address = advertised_address(bind)?;
        if config.key.is_none() {
            tracing::warn!(
                event = "memberlistUnencrypted",
                "METALLB_ML_SECRET_KEY is not set, speakers communicate unencrypted"
            );
        }
        let (inputs, mut requested) = mpsc::unbounded_channel();
        let (status, known_status) = watch::channel(Status::default());
        let (hosts, known_hosts) = watch::channel(Hosts::default());
        let (revivals, known_revivals) = watch::channel(());
        let (counters, known_counters) = watch::channel(Counters::default());
        let runtime = crate::process::runtime::build(
            tokio::runtime::Builder::new_current_thread().on_thread_start(use_short_time_slices),
        )?;
        let timer = {
            let _context = runtime.enter();
            Timer::new()?
        };
        let (events, received) = mpsc::channel(64);
        let run = async move {
            // Until this speaker has a configuration, it leaves all decisions to the other speakers.
            let mut metadata = Metadata {
                fast_detection: true,
                can_drain: true,
                held: Some(Arc::default()),
                ..Metadata::default()
            };
            let first = loop {
                match requested.recv().await {
                    Some(Input::Metadata(newest)) => metadata = newest,
                    Some(first) => break first,
                    None => return Ok(()),
                }
            };
            let machine = memberlist::Config {
                name: config.name,
                address,
                metadata,
            };
            let listener = tokio::net::TcpListener::from_std(listener)?;
            let accept = streams::accept(listener, config.key.clone(), events.clone());
            tokio::spawn(accept);
            let mut node = Gossiper {
                list: Memberlist::new(Instant::now(), machine, Random::seeded(rand::random())),
                socket: register_for_reading(socket)?,
                key: config.key,
                user_messages: config.user_messages,
                derivations: HashMap::new(),
                events,
                status,
                hosts,
                revivals,
                probes_kernels,
                counters,
                warnings: Warnings::default(),
            };
            // Handle the first input before the first status is published: without peers, this node would report that it is isolated.
            node.list.handle(Instant::now(), first);
            node.run(requested, received, timer).await;
            std::io::Result::Ok(())
        };
        std::thread::Builder::new()
            .name("memberlist".to_owned())
            .spawn(move || {
                use_short_time_slices();
                runtime.block_on(run).expect("bound sockets are usable");
            })?;
        Ok(Self {
            address,
            inputs,
            metadata: Mutex::default(),
            status: known_status,
            hosts: known_hosts,
            revivals: known_revivals,
            counters: known_counters,
        })
    }

    /// The address that other speakers use.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    fn send(&self, input: Input) {
        // The thread runs until this value is dropped, or the node has left.
        let _ = self.inputs.send(input);
    }

    /// Sets the addresses of all speakers, or `None` if they are unknown. The first call joins the cluster.
    pub fn set_peers(&self, peers: Option<BTreeSet<SocketAddr>>) {
        self.send(Input::Peers(peers));
    }

    /// Sets what this node reports about itself.
    pub fn set_metadata(&self, metadata: Metadata) {
        let mut last = lock(&self.metadata);
        if last.as_ref() != Some(&metadata) {
            *last = Some(metadata.clone());
            self.send(Input::Metadata(metadata));
        }
    }

    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// The IPs and states of the other members, updated together with the status.
    pub fn hosts(&self) -> watch::Receiver<Hosts> {
        self.hosts.clone()
    }

    /// Signals each [`Output::Revived`].
    pub fn revivals(&self) -> watch::Receiver<()> {
        self.revivals.clone()
    }

    /// Leaves the cluster. Returns when the other members have received the message, at most after a second.
    pub async fn leave(&self) {
        self.send(Input::Leave);
        self.inputs.closed().await;
    }

    pub fn counters(&self) -> watch::Receiver<Counters> {
        self.counters.clone()
    }
}

/// The address that other members use. For a wildcard bind address, the source address of the default route.
fn advertised_address(bind: SocketAddr) -> anyhow::Result<SocketAddr> {
    if !bind.ip().is_unspecified() {
        return Ok(bind);
    }
    let remote = match bind {
        SocketAddr::V4(_) => "192.0.2.1:9",
        SocketAddr::V6(_) => "[2001:db8::1]:9",
    };
    // Connecting a UDP socket only looks up the route.
    let socket = UdpSocket::bind(SocketAddr::new(bind.ip(), 0))?;
    socket
        .connect(remote)
        .with_context(|| format!("cannot find an address to advertise for {bind}"))?;
    Ok(SocketAddr::new(socket.local_addr()?.ip(), bind.port()))
}

pub(crate) fn nonce() -> Nonce {
    let random = ring::rand::generate(&ring::rand::SystemRandom::new());
    random.expect("the kernel has random numbers").expose()
}

struct Gossiper {
    list: Memberlist,
    /// Registered only for reading. With Tokio's own socket, each sent datagram would cause an event.
    socket: AsyncFd<UdpSocket>,
    key: Option<Key>,
    user_messages: Option<mpsc::Sender<Vec<u8>>>,
    /// The members that do not encrypt with the default key, such as MetalLB 0.14 and later.
    derivations: HashMap<IpAddr, Derivation>,
    events: mpsc::Sender<Event>,
    status: watch::Sender<Status>,
    hosts: watch::Sender<Hosts>,
    revivals: watch::Sender<()>,
    probes_kernels: bool,
    counters: watch::Sender<Counters>,
    warnings: Warnings,
}

impl Gossiper {
    /// Runs until this node has left, or the [`Handle`] is dropped.
    async fn run(
        mut self,
        mut inputs: mpsc::UnboundedReceiver<Input>,
        mut events: mpsc::Receiver<Event>,
        mut timer: Timer,
    ) {
        let mut buffer = vec![0; MAX_DATAGRAM];
        let mut deferred = VecDeque::new();
        while !self.send_outputs() {
            let counters = self.list.counters();
            self.counters
                .send_modify(|published| published.memberlist = counters);
            let deadline = self.list.next_deadline();
            tokio::select! {
                input = inputs.recv() => match input {
                    Some(input) => self.list.handle(Instant::now(), input),
                    None => return,
                },
                Some(event) = events.recv() => event(&mut self),
                _ = self.socket.readable() => {}
                () = timer.sleep_until(deadline) => {}
                () = tokio::task::yield_now(), if !deferred.is_empty() => {}
            }
            // Receive before running the timers, because the reply that a deadline waits for may have arrived.
            self.receive(&mut buffer, &mut deferred);
            if self.send_outputs() {
                return;
            }
            for input in deferred.drain(..deferred.len().min(DEFERRED_BATCH)) {
                self.list.handle(Instant::now(), input);
            }
            let now = Instant::now();
            if self.list.next_deadline().is_some_and(|at| at <= now) {
                self.list.handle(now, Input::Tick);
            }
        }
    }

    /// Reads a batch of datagrams, and handles pings, their replies and suspicions. Queues the others, because they can wait.
    fn receive(&mut self, buffer: &mut [u8], deferred: &mut VecDeque<Input>) {
        for _ in 0..BATCH.min(MAX_DEFERRED - deferred.len()) {
            // An error reports that a sent packet was undeliverable. Pings detect unreachable members.
            let received = self
                .socket
                .try_io(Interest::READABLE, |socket| socket.recv_from(buffer));
            let Ok((length, from)) = received else {
                break;
            };
            let mut messages = Vec::new();
            let mut key = self.key_for(from);
            let decoded = decode_datagram(&buffer[..length], key.as_mut());
            self.learn_key(from, key.as_ref());
            for message in decoded {
                match message {
                    Ok(Message::User(data)) => {
                        let _ = self
                            .user_messages
                            .as_ref()
                            .map(|queue| queue.try_send(data));
                    }
                    Ok(message) => messages.push(message),
                    Err(error) => self.drop_invalid(from, error),
                }
            }
            let is_probe = matches!(
                messages.first(),
                Some(
                    Message::Ping { .. }
                        | Message::IndirectPing { .. }
                        | Message::Ack { .. }
                        | Message::Nack { .. }
                        | Message::Suspect(_)
                )
            );
            let input = Input::Datagram { from, messages };
            if is_probe {
                self.list.handle(Instant::now(), input);
            } else {
                deferred.push_back(input);
            }
        }
    }

    /// Returns whether this node has left.
    fn send_outputs(&mut self) -> bool {
        while let Some(output) = self.list.poll_output() {
            match output {
                Output::Send { to, packet } => self.send(to, packet),
                Output::Dial {
                    to,
                    request,
                    deadline,
                } => {
                    let (key, events) = (self.key_for(to), self.events.clone());
                    tokio::spawn(streams::dial(to, request, deadline, key, events));
                }
                Output::ProbeKernel { name, ip, macs } => self.probe_kernel(name, ip, macs),
                Output::Revived => self.revivals.send_replace(()),
                Output::Status(status) => {
                    self.hosts.send_replace(hosts(&self.list));
                    self.status.send_replace(status);
                }
                Output::Left => return true,
            }
        }
        false
    }

    fn probe_kernel(&mut self, name: Name, ip: IpAddr, macs: BTreeSet<MacAddr>) {
        if !self.probes_kernels {
            return self.list.handle(Instant::now(), Input::KernelSilent(name));
        }
        let events = self.events.clone();
        tokio::spawn(async move {
            let input = probe_silent_member(name, ip, macs).await;
            let report = |gossiper: &mut Gossiper| gossiper.list.handle(Instant::now(), input);
            let _ = events.send(Box::new(report)).await;
        });
    }

    fn send(&mut self, to: SocketAddr, packet: Vec<u8>) {
        let packet = match self.key_for(to) {
            Some(key) => key.encrypt(nonce(), &[], &packet),
            None => packet,
        };
        if let Err(error) = self.socket.get_ref().send_to(&packet, to)
            && self.warnings.is_due("memberlistSend", Instant::now())
        {
            tracing::warn!(
                op = "memberlistSend",
                address = %to,
                %error,
                "cannot send to other speaker"
            );
        }
    }

    /// The key that this member encrypts with.
    fn key_for(&self, member: SocketAddr) -> Option<Key> {
        let learned = self.derivations.get(&member.ip()).copied();
        let key = self.key.as_ref()?;
        Some(key.with_derivation(learned.unwrap_or_default()))
    }

    /// Remembers how a member encrypts, after `key` has decrypted its message.
    fn learn_key(&mut self, member: SocketAddr, key: Option<&Key>) {
        match key.map(Key::derivation).unwrap_or_default() {
            Derivation::Short => self.derivations.remove(&member.ip()),
            other => self.derivations.insert(member.ip(), other),
        };
    }

    fn drop_invalid(&mut self, from: SocketAddr, error: DecodeError) {
        self.counters
            .send_modify(|published| published.dropped[error as usize] += 1);
        if self.warnings.is_due("memberlistReceive", Instant::now()) {
            tracing::warn!(
                op = "memberlistReceive",
                address = %from,
                %error,
                "dropped packet"
            );
        }
    }
}
