//! Clients of every kind, and what they experience during an event.
//!
//! Like many real clients, they reconnect after an error, and have neither a timeout nor TCP keepalive.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::mem::ManuallyDrop;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::server::{DISCARD_PORT, DOWNLOAD_PORT, ECHO_PORT, FEED_PORT, SUBSCRIPTION_PORT};
use crate::acceptance::connections::beside;
use crate::namespace::Namespace;
use crate::{LATER, wait_for};

/// The number of clients of each kind in [`Kind::LONG_LIVED`].
const LONG_LIVED_CLIENTS: usize = 10;

/// The interval between requests, between attempts to connect, and between the [`Kind::ARRIVALS`].
const INTERVAL: Duration = Duration::from_millis(200);

/// A faster writer would often be reset in the moment between the exit of a server and the removal of its pod's interface.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// What a download reads in each [`INTERVAL`]. Its receive buffer is smaller, so that old data cannot hide a hang.
const DOWNLOAD_CHUNK: usize = 16 << 10;
const DOWNLOAD_BUFFER: u32 = 4 << 10;

/// Long enough for a session that begins during a false alarm to see the IP return.
const SESSION_LENGTH: Duration = Duration::from_secs(6);

/// Below the ephemeral ports and those of `failover::connect`.
/// Each port is used again after about four seconds, while its conntrack entry is in `TIME_WAIT`.
const REUSED_PORTS: Range<u16> = 9_000..9_150;

/// A client hangs if it is not served this long after the event. TCP's sixth retransmission comes after 26 s.
const RECOVERY: Duration = Duration::from_secs(30);

/// Linux's shortest retransmission timeout. On the lab's LAN, a slower first reply means that the event has hit the handshake.
const SLOW_HANDSHAKE: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// One request on a new connection.
    Short,
    /// The same from [`REUSED_PORTS`], as from behind a busy NAT gateway.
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

impl Kind {
    /// These clients connect before the event.
    const LONG_LIVED: [Self; 7] = [
        Self::Requester,
        Self::Reader,
        Self::Download,
        Self::Subscriber,
        Self::Writer,
        Self::Idle,
        Self::Udp,
    ];

    /// How many new clients arrive in each [`INTERVAL`].
    const ARRIVALS: [(Self, usize); 4] = [
        (Self::Short, 1),
        (Self::ShortReusedPort, 5),
        (Self::Session, 1),
        (Self::SessionReusedPort, 1),
    ];

    pub(super) fn is_short(self) -> bool {
        matches!(self, Self::Short | Self::ShortReusedPort)
    }
}

/// What all clients of one kind have experienced.
#[derive(Debug, Clone, Default)]
pub(crate) struct Experience {
    pub(crate) clients: usize,
    pub(crate) hung: usize,
    pub(crate) lost: usize,
    /// Those of the lost connections whose first reply was late, or never came.
    pub(crate) lost_handshakes: usize,
    pub(crate) longest_pause: Duration,
    /// The time and source port of each hang and loss, to compare with logs and conntrack entries.
    pub(crate) incidents: Vec<String>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Outcome {
    pub(crate) by_kind: BTreeMap<Kind, Experience>,
    /// The longest time in which no new connection was served.
    pub(crate) outage: Duration,
}

/// What the clients of one run share.
struct Run {
    ip: IpAddr,
    event_over: CancellationToken,
    reused_ports: Cell<usize>,
    /// The long-lived clients that have been served.
    connected: Cell<usize>,
    last_new_connection: Cell<Instant>,
    outage: Cell<Duration>,
}

impl Run {
    fn next_reused_port(&self) -> u16 {
        let count = self.reused_ports.replace(self.reused_ports.get() + 1);
        REUSED_PORTS.start + u16::try_from(count % REUSED_PORTS.len()).unwrap()
    }

    fn end_outage(&self) {
        let outage = self.last_new_connection.replace(Instant::now()).elapsed();
        self.outage.set(self.outage.get().max(outage));
    }

    /// Whether the event may begin: the long-lived clients are connected, and each reused port has a conntrack entry.
    fn is_warm(&self) -> bool {
        self.connected.get() == Kind::LONG_LIVED.len() * LONG_LIVED_CLIENTS
            && self.reused_ports.get() > REUSED_PORTS.len()
    }
}

struct Client {
    run: Rc<Run>,
    kind: Kind,
    port: u16,
    was_served: bool,
    waiting_since: Instant,
    experience: Experience,
}

impl Client {
    /// Runs until the client has done its work, has been served after the event, or counts as hung.
    async fn run(run: Rc<Run>, kind: Kind) -> (Kind, Experience) {
        let mut client = Self {
            run: run.clone(),
            kind,
            port: 0,
            was_served: false,
            waiting_since: Instant::now(),
            experience: Experience::default(),
        };
        let deadline = async {
            run.event_over.cancelled().await;
            sleep(RECOVERY).await;
        };
        tokio::select! {
            () = client.work() => {}
            () = deadline => {
                client.experience.hung = 1;
                client.note(&format!("has hung for {:.1?}", client.waiting_since.elapsed()));
                client.end_pause();
            }
        }
        (kind, client.experience)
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
                let is_handshake = first_reply.is_none_or(|delay| delay >= SLOW_HANDSHAKE);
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
            let port = match self.kind {
                Kind::ShortReusedPort | Kind::SessionReusedPort => self.run.next_reused_port(),
                _ => 0,
            };
            let socket = TcpSocket::new_v4().unwrap();
            if self.kind == Kind::Download {
                socket.set_recv_buffer_size(DOWNLOAD_BUFFER).unwrap();
            }
            socket.set_reuseaddr(port != 0).unwrap();
            socket.bind((Ipv4Addr::UNSPECIFIED, port).into()).unwrap();
            self.port = socket.local_addr().unwrap().port();
            match socket.connect((self.run.ip, server_port).into()).await {
                // The port still has a connection.
                Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {
                    sleep(INTERVAL / 4).await
                }
                result => return result,
            }
        }
    }

    /// Moves some data, and returns when the data has arrived.
    async fn exchange(&self, stream: &mut TcpStream) -> io::Result<()> {
        if self.kind == Kind::Download {
            return stream
                .read_exact(&mut vec![0; DOWNLOAD_CHUNK])
                .await
                .map(drop);
        }
        if !matches!(self.kind, Kind::Reader | Kind::Subscriber) {
            stream.write_all(b"x").await?;
        }
        if self.kind == Kind::Writer {
            return acknowledgement(stream).await;
        }
        match stream.read(&mut [0; 1024]).await? {
            0 => Err(ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    async fn send_datagrams(&mut self) {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await.unwrap();
        self.port = socket.local_addr().unwrap().port();
        let mut last_pod = None;
        loop {
            let is_last = self.run.event_over.is_cancelled();
            // Late replies to earlier datagrams would hide an outage.
            while socket.try_recv(&mut [0]).is_ok() {}
            socket
                .send_to(b"x", (self.run.ip, ECHO_PORT))
                .await
                .unwrap();
            let mut pod = [0; 64];
            let Ok(Ok(_)) = timeout(INTERVAL, socket.recv(&mut pod)).await else {
                continue;
            };
            if last_pod.replace(pod).is_some_and(|last| last != pod) {
                self.record_loss("reached another pod", false);
            }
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
        self.end_pause();
        if std::mem::replace(&mut self.was_served, true) {
            return;
        }
        self.run.end_outage();
        if Kind::LONG_LIVED.contains(&self.kind) {
            self.run.connected.update(|count| count + 1);
        }
    }

    fn end_pause(&mut self) {
        let longest = &mut self.experience.longest_pause;
        *longest = self.waiting_since.elapsed().max(*longest);
    }

    fn record_loss(&mut self, cause: &str, is_handshake: bool) {
        self.experience.lost += 1;
        self.experience.lost_handshakes += usize::from(is_handshake);
        self.note(cause);
    }

    fn note(&mut self, incident: &str) {
        let (time, port) = (jiff::Timestamp::now(), self.port);
        self.experience
            .incidents
            .push(format!("{time:.3}, port {port}: {incident}"));
    }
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
        if let Some(error) = stream.take_error()? {
            return Err(error);
        }
        if unacknowledged == 0 {
            return Ok(());
        }
        sleep(INTERVAL / 4).await;
    }
}

async fn run_all(ip: IpAddr, is_warm: &AtomicBool, is_over: &AtomicBool) -> Outcome {
    let run = Rc::new(Run {
        ip,
        event_over: CancellationToken::new(),
        reused_ports: Cell::default(),
        connected: Cell::default(),
        last_new_connection: Cell::new(Instant::now()),
        outage: Cell::default(),
    });
    let mut clients = JoinSet::new();
    let mut start = |kind, count| {
        for _ in 0..count {
            clients.spawn_local(Client::run(run.clone(), kind));
        }
    };
    for kind in Kind::LONG_LIVED {
        start(kind, LONG_LIVED_CLIENTS);
    }
    while !is_over.load(Ordering::Relaxed) {
        for (kind, count) in Kind::ARRIVALS {
            start(kind, count);
        }
        is_warm.store(run.is_warm(), Ordering::Relaxed);
        sleep(INTERVAL).await;
    }
    run.end_outage();
    run.event_over.cancel();
    let mut outcome = Outcome {
        by_kind: BTreeMap::new(),
        outage: run.outage.get(),
    };
    for (kind, client) in clients.join_all().await {
        let total = outcome.by_kind.entry(kind).or_default();
        total.clients += 1;
        total.hung += client.hung;
        total.lost += client.lost;
        total.lost_handshakes += client.lost_handshakes;
        total.longest_pause = total.longest_pause.max(client.longest_pause);
        total.incidents.extend(client.incidents);
    }
    outcome
}

/// The client's namespace, which the lab deletes.
pub(super) fn namespace() -> ManuallyDrop<Namespace> {
    ManuallyDrop::new(Namespace {
        name: "labclient".to_owned(),
    })
}

/// Runs all kinds of clients in the lab's client namespace during an event.
pub(crate) fn during(ip: &str, event: impl FnOnce()) -> Outcome {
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
            LocalSet::new().block_on(&runtime, run_all(ip.parse().unwrap(), &is_warm, is_over))
        })
    })
}
