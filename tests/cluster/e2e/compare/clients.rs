//! Clients of every kind, and what they experience during an event.
//!
//! Like many real clients, they reconnect after an error, and have neither a timeout nor TCP keepalive.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::mem::ManuallyDrop;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd as _;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::exceptions::{RECOVERY, SLOW_HANDSHAKE};
use super::outcome::{Cause, Outcome, Record};
use super::server::{
    DISCARD_PORT, DOWNLOAD_PORT, ECHO_PORT, FEED_PORT, NAME_LENGTH, SUBSCRIPTION_PORT,
};
use crate::acceptance::connections::beside;
use crate::namespace::Namespace;
use crate::{LATER, wait_for};

/// The interval between requests, between attempts to connect, and between the [`Crowd::arrivals`].
const INTERVAL: Duration = Duration::from_millis(200);

/// A faster writer would often be reset in the moment between the exit of a server and the removal of its pod's interface.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// What a download reads in each [`INTERVAL`]. Its receive buffer is smaller, so that old data cannot hide a hang.
const DOWNLOAD_CHUNK: usize = 16 << 10;
const DOWNLOAD_BUFFER: u32 = 4 << 10;

/// Long enough for a session that begins during a false alarm to see the IP return.
const SESSION_LENGTH: Duration = Duration::from_secs(6);

/// Below the ephemeral ports and those of `failover::connect`.
const FIRST_REUSED_PORT: usize = 9_000;

/// The number of reused ports for each IP. Each is used again after about four seconds, while its conntrack entry is in `TIME_WAIT`.
const REUSED_PORTS: usize = 150;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// One request on a new connection.
    Short,
    /// The same from one of the [`REUSED_PORTS`], as from behind a busy NAT gateway.
    ShortReusedPort,
    /// Requests for [`SESSION_LENGTH`]. Sessions begin all the time, so every node that announces the IP gets some.
    Session,
    SessionReusedPort,
    /// Requests on one connection throughout the event.
    Requester,
    Reader,
    /// Reads more slowly than the server writes, so that the server's FIN waits behind unsent data.
    Download,
    /// Reads, and rarely gets a message.
    Subscriber,
    Writer,
    /// One request before the event, and one after it.
    Idle,
    /// A UDP flow, which is lost when another pod replies.
    Udp,
}

/// The clients of each IP.
#[derive(Clone, Copy)]
pub(super) struct Crowd {
    /// How many clients connect before the event.
    pub(super) long_lived: &'static [(Kind, usize)],
    /// How many new clients arrive in each [`INTERVAL`].
    pub(super) arrivals: &'static [(Kind, usize)],
}

/// Chance decides which writers hang, so their counts need a larger sample.
const FULL_CROWD: Crowd = Crowd {
    long_lived: &[
        (Kind::Requester, 10),
        (Kind::Reader, 10),
        (Kind::Download, 10),
        (Kind::Subscriber, 10),
        (Kind::Writer, 50),
        (Kind::Idle, 10),
        (Kind::Udp, 10),
    ],
    arrivals: &[
        (Kind::Short, 1),
        (Kind::ShortReusedPort, 5),
        (Kind::Session, 1),
        (Kind::SessionReusedPort, 1),
    ],
};

impl Kind {
    fn is_long_lived(self) -> bool {
        FULL_CROWD.long_lived.iter().any(|(kind, _)| *kind == self)
    }

    pub(super) fn is_short(self) -> bool {
        matches!(self, Self::Short | Self::ShortReusedPort)
    }

    pub(super) fn only_reads(self) -> bool {
        matches!(self, Self::Reader | Self::Subscriber | Self::Download)
    }

    pub(super) fn reuses_port(self) -> bool {
        matches!(self, Self::ShortReusedPort | Self::SessionReusedPort)
    }
}

/// What the clients of all IPs share.
#[derive(Default)]
struct Run {
    event_over: CancellationToken,
    /// The long-lived clients that have not been served yet.
    unconnected: Cell<usize>,
    /// For each pod, when the last request was sent to which it has replied.
    last_alive: RefCell<BTreeMap<String, Instant>>,
}

impl Run {
    /// Whether the pod has replied to no request that any client has sent since then.
    fn had_exited(&self, pod: &str, time: Instant) -> bool {
        self.last_alive
            .borrow()
            .get(pod)
            .is_some_and(|alive| *alive < time)
    }
}

/// What the clients of one IP share.
struct Target {
    ip: IpAddr,
    /// Each IP has ports of its own. With policy `Local`, connections from the same port would collide at the pod.
    first_reused_port: usize,
    reused_ports: Cell<usize>,
    last_new_connection: Cell<Instant>,
    outage: Cell<Duration>,
}

impl Target {
    fn next_reused_port(&self) -> u16 {
        let count = self.reused_ports.replace(self.reused_ports.get() + 1);
        u16::try_from(self.first_reused_port + count % REUSED_PORTS).unwrap()
    }

    fn end_outage(&self) {
        let outage = self.last_new_connection.replace(Instant::now()).elapsed();
        self.outage.set(self.outage.get().max(outage));
    }
}

/// A hang or a loss. Whether its pod had exited is only known after the event.
struct Incident {
    time: Instant,
    pod: Option<String>,
    is_handshake: bool,
    description: String,
}

struct Client {
    run: Rc<Run>,
    target: Rc<Target>,
    kind: Kind,
    port: u16,
    /// The pod of the current connection, once it has sent its name.
    pod: Option<String>,
    was_served: bool,
    waiting_since: Instant,
    /// When a download last got data. Its pod can exit in the middle of a chunk.
    received_at: Instant,
    longest_pause: Duration,
    hang: Option<Incident>,
    losses: Vec<Incident>,
}

impl Client {
    /// Runs until the client has done its work, has been served after the event, or counts as hung.
    async fn run(run: Rc<Run>, target: Rc<Target>, kind: Kind, recovery: Duration) -> Self {
        let mut client = Self {
            run: run.clone(),
            target,
            kind,
            port: 0,
            pod: None,
            was_served: false,
            waiting_since: Instant::now(),
            received_at: Instant::now(),
            longest_pause: Duration::ZERO,
            hang: None,
            losses: Vec::new(),
        };
        let deadline = async {
            run.event_over.cancelled().await;
            sleep(recovery).await;
        };
        tokio::select! {
            () = client.work() => {}
            () = deadline => {
                let description = format!("has hung for {:.1?}", client.waiting_since.elapsed());
                client.hang = Some(Incident {
                    time: client.waiting_since.max(client.received_at),
                    ..client.incident(&description, false)
                });
            }
        }
        client
    }

    fn record(&self, event_end: Instant) -> Record {
        let cause = |incident: &Incident| match &incident.pod {
            // The clients stop after the event, so a pod that has lived until then may get no later request.
            Some(pod) if self.run.had_exited(pod, incident.time.min(event_end)) => Cause::PodExit,
            _ if incident.is_handshake => Cause::Handshake,
            _ => Cause::Other,
        };
        let incidents = self.losses.iter().chain(&self.hang);
        Record {
            kind: self.kind,
            hang: self.hang.as_ref().map(cause),
            losses: self.losses.iter().map(cause).collect(),
            longest_pause: self.longest_pause,
            incidents: incidents
                .map(|incident| format!("{} ({:?})", incident.description, cause(incident)))
                .collect(),
        }
    }

    async fn work(&mut self) {
        if self.kind == Kind::Udp {
            return self.send_datagrams().await;
        }
        while self.use_connection().await.is_err() {
            sleep(INTERVAL).await;
        }
    }

    async fn use_connection(&mut self) -> io::Result<()> {
        let began = Instant::now();
        self.pod = None;
        let mut stream = self.connect().await.inspect_err(|error| {
            // Other errors mean that there never was a connection.
            if error.kind() == ErrorKind::ConnectionReset {
                self.record_loss(&error.to_string(), true);
            }
        })?;
        let mut first_reply = None;
        loop {
            let is_last = match self.kind {
                Kind::Short | Kind::ShortReusedPort => true,
                Kind::Session | Kind::SessionReusedPort if began.elapsed() > SESSION_LENGTH => true,
                _ => self.run.event_over.is_cancelled(),
            };
            if let Err(error) = self.exchange(&mut stream).await {
                let is_handshake = first_reply.is_none_or(|delay| delay >= SLOW_HANDSHAKE.time());
                let age = began.elapsed();
                self.record_loss(&format!("{error} after {age:.1?}"), is_handshake);
                return Err(error);
            }
            first_reply.get_or_insert(began.elapsed());
            self.record_success();
            if is_last {
                return Ok(());
            }
            self.rest().await;
        }
    }

    async fn connect(&mut self) -> io::Result<TcpStream> {
        let server_port = match self.kind {
            Kind::Reader => FEED_PORT,
            Kind::Download => DOWNLOAD_PORT,
            Kind::Subscriber => SUBSCRIPTION_PORT,
            Kind::Writer => DISCARD_PORT,
            _ => ECHO_PORT,
        };
        loop {
            let port = if self.kind.reuses_port() {
                self.target.next_reused_port()
            } else {
                0
            };
            let socket = TcpSocket::new_v4().unwrap();
            if self.kind == Kind::Download {
                socket.set_recv_buffer_size(DOWNLOAD_BUFFER).unwrap();
            }
            socket.set_reuseaddr(port != 0).unwrap();
            socket.bind((Ipv4Addr::UNSPECIFIED, port).into()).unwrap();
            self.port = socket.local_addr().unwrap().port();
            match socket.connect((self.target.ip, server_port).into()).await {
                // The port still has a connection.
                Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {
                    sleep(INTERVAL / 4).await
                }
                result => return result,
            }
        }
    }

    /// Moves some data, and returns when the data has arrived.
    async fn exchange(&mut self, stream: &mut TcpStream) -> io::Result<()> {
        let began = Instant::now();
        let is_reader = self.kind.only_reads();
        if !is_reader {
            stream.write_all(b"x").await?;
        }
        if self.pod.is_none() {
            let mut name = [0; NAME_LENGTH];
            stream.read_exact(&mut name).await?;
            self.pod = Some(pod_name(&name));
        }
        match self.kind {
            Kind::Writer => return acknowledgement(stream).await,
            Kind::Download => return self.download_chunk(stream).await,
            _ => {}
        }
        if stream.read(&mut [0; 1024]).await? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        // Only a reply shows that the server runs. Its kernel still sends old data after its exit.
        if let (false, Some(pod)) = (is_reader, &self.pod) {
            let mut last_alive = self.run.last_alive.borrow_mut();
            let time = last_alive.entry(pod.clone()).or_insert(began);
            *time = began.max(*time);
        }
        Ok(())
    }

    async fn download_chunk(&mut self, stream: &mut TcpStream) -> io::Result<()> {
        let mut chunk = vec![0; DOWNLOAD_CHUNK];
        let mut filled = 0;
        while filled < chunk.len() {
            match stream.read(&mut chunk[filled..]).await? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                length => filled += length,
            }
            self.received_at = Instant::now();
        }
        Ok(())
    }

    async fn send_datagrams(&mut self) {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await.unwrap();
        self.port = socket.local_addr().unwrap().port();
        loop {
            let is_last = self.run.event_over.is_cancelled();
            // Late replies to earlier datagrams would hide an outage.
            while socket.try_recv(&mut [0]).is_ok() {}
            socket
                .send_to(b"x", (self.target.ip, ECHO_PORT))
                .await
                .unwrap();
            let mut name = [0; NAME_LENGTH];
            let Ok(Ok(_)) = timeout(INTERVAL, socket.recv(&mut name)).await else {
                continue;
            };
            let pod = pod_name(&name);
            if self.pod.as_ref().is_some_and(|last| *last != pod) {
                self.record_loss("reached another pod", false);
            }
            self.pod = Some(pod);
            self.record_success();
            if is_last {
                return;
            }
            self.rest().await;
        }
    }

    /// Waits for the time of the next exchange, which does not count as a pause.
    async fn rest(&mut self) {
        match self.kind {
            Kind::Reader | Kind::Subscriber => {}
            Kind::Idle => self.run.event_over.cancelled().await,
            Kind::Writer => sleep(WRITE_INTERVAL.mul_f64(rand::random_range(0.5..1.5))).await,
            _ => sleep(INTERVAL).await,
        }
        self.waiting_since = Instant::now();
    }

    fn record_success(&mut self) {
        self.longest_pause = self.waiting_since.elapsed().max(self.longest_pause);
        if std::mem::replace(&mut self.was_served, true) {
            return;
        }
        self.target.end_outage();
        if self.kind.is_long_lived() {
            self.run.unconnected.update(|count| count - 1);
        }
    }

    fn record_loss(&mut self, description: &str, is_handshake: bool) {
        self.losses.push(self.incident(description, is_handshake));
    }

    fn incident(&self, description: &str, is_handshake: bool) -> Incident {
        let (time, port) = (jiff::Timestamp::now(), self.port);
        let pod = self.pod.as_deref().unwrap_or("unknown");
        Incident {
            time: Instant::now(),
            pod: self.pod.clone(),
            is_handshake,
            description: format!("{time:.3}, port {port}, pod {pod}: {description}"),
        }
    }
}

fn pod_name(padded: &[u8]) -> String {
    String::from_utf8_lossy(padded).trim_end().to_owned()
}

/// Waits until the server has acknowledged all data. A write also succeeds on a connection that hangs.
#[expect(unsafe_code, reason = "ioctl")]
async fn acknowledgement(stream: &TcpStream) -> io::Result<()> {
    loop {
        let mut unacknowledged: libc::c_int = 0;
        // SAFETY: the socket is open, and TIOCOUTQ writes one int.
        let result =
            unsafe { libc::ioctl(stream.as_raw_fd(), libc::TIOCOUTQ, &raw mut unacknowledged) };
        assert_eq!(result, 0, "TIOCOUTQ: {}", io::Error::last_os_error());
        // SO_ERROR would also report an ICMP error, which does not end the connection, and which a real writer never sees.
        stream.try_write(&[])?;
        if unacknowledged == 0 {
            return Ok(());
        }
        sleep(INTERVAL / 4).await;
    }
}

async fn run_all<const N: usize>(
    crowd: Crowd,
    ips: [&str; N],
    is_warm: &AtomicBool,
    is_over: &AtomicBool,
) -> [Outcome; N] {
    let run = Rc::new(Run::default());
    let targets: [_; N] = std::array::from_fn(|index| {
        Rc::new(Target {
            ip: ips[index].parse().unwrap(),
            first_reused_port: FIRST_REUSED_PORT + index * REUSED_PORTS,
            reused_ports: Cell::default(),
            last_new_connection: Cell::new(Instant::now()),
            outage: Cell::default(),
        })
    });
    let recovery = RECOVERY.time();
    let mut clients = JoinSet::new();
    let mut start = |kind, count| {
        // The IPs take turns, so that the clients of neither are earlier.
        for target in targets.iter().cycle().take(count * N) {
            clients.spawn_local(Client::run(run.clone(), target.clone(), kind, recovery));
        }
    };
    for &(kind, count) in crowd.long_lived {
        run.unconnected
            .update(|unconnected| unconnected + count * N);
        start(kind, count);
    }
    let reuses_ports = crowd.arrivals.iter().any(|(kind, _)| kind.reuses_port());
    while !is_over.load(Ordering::Relaxed) {
        for &(kind, count) in crowd.arrivals {
            start(kind, count);
        }
        // The event may begin when the long-lived clients are connected, and each reused port has a conntrack entry.
        let has_used_ports = targets
            .iter()
            .all(|target| !reuses_ports || target.reused_ports.get() > REUSED_PORTS);
        is_warm.store(
            has_used_ports && run.unconnected.get() == 0,
            Ordering::Relaxed,
        );
        sleep(INTERVAL).await;
    }
    let outages = targets.map(|target| {
        target.end_outage();
        (target.ip, target.outage.get())
    });
    let event_end = Instant::now();
    run.event_over.cancel();
    let clients = clients.join_all().await;
    outages.map(|(ip, outage)| {
        let clients = clients.iter().filter(|client| client.target.ip == ip);
        Outcome::new(
            clients.map(|client| client.record(event_end)).collect(),
            outage,
        )
    })
}

/// The client's namespace, which the lab deletes.
pub(super) fn namespace() -> ManuallyDrop<Namespace> {
    ManuallyDrop::new(Namespace {
        name: "labclient".to_owned(),
    })
}

/// Runs all kinds of clients in the lab's client namespace during an event.
pub(crate) fn during(ip: &str, event: impl FnOnce()) -> Outcome {
    let [outcome] = side_by_side([ip], event);
    outcome
}

/// Like [`during`], with the same clients for each IP.
pub(super) fn side_by_side<const N: usize>(ips: [&str; N], event: impl FnOnce()) -> [Outcome; N] {
    of_crowd(FULL_CROWD, ips, event)
}

pub(super) fn of_crowd<const N: usize>(
    crowd: Crowd,
    ips: [&str; N],
    event: impl FnOnce(),
) -> [Outcome; N] {
    let is_warm = AtomicBool::new(false);
    let event = || {
        wait_for("all clients are connected", LATER, || {
            is_warm.load(Ordering::Relaxed).then_some(())
        });
        event();
    };
    beside(event, |is_over| {
        namespace().enter(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            LocalSet::new().block_on(&runtime, run_all(crowd, ips, &is_warm, is_over))
        })
    })
}
