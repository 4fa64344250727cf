//! A client with long-lived TCP connections to an echo server. It keeps opening more, so that every node that announces the IP gets some.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::mem::ManuallyDrop;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::connections::beside;
use super::proxy_timeout;
use crate::namespace::Namespace;
use crate::{LATER, stack, wait_for};

pub(super) const PORT: u16 = 7;

/// The connections that are open before the action begins.
const FIRST: usize = 10;

/// Each connection costs the server a process, so the interval between new ones grows from this one on.
const FIRST_INTERVAL: Duration = Duration::from_millis(200);
const ECHO_INTERVAL: Duration = Duration::from_millis(200);

/// Every fifth connection writes more than a packet holds, so that the kernel merges and splits segments.
const LARGE_WRITE: usize = 64 * 1024;

/// A connection without a reply for this long hangs. TCP's fifth retransmission comes after 13 s, and its sixth after 26 s.
const HANG: Duration = Duration::from_secs(40);

const MAX_LIGHT_CONNECTIONS_PER_IP: usize = 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Load {
    /// New connections throughout the action, some of them with large writes.
    Growing,
    /// A limited number of connections with small writes. A growing load would starve an action that takes minutes.
    Light,
}

struct Connection {
    /// When the first echo arrived, or without an echo, when the handshake began.
    opened_at: Instant,
    has_echo: bool,
    /// The client's port, by which the nodes' conntrack entries can be found.
    port: u16,
    /// The bytes of each write.
    size: usize,
    /// When the last echo arrived or failed, to compare with the speakers' logs.
    ended_at: jiff::Timestamp,
    error: Option<io::Error>,
}

fn is_reset(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
    )
}

/// The client while it runs.
#[derive(Default)]
pub(super) struct Client {
    opened: AtomicUsize,
    lost: AtomicUsize,
}

impl Client {
    pub(super) fn opened(&self) -> usize {
        self.opened.load(Ordering::Relaxed)
    }

    /// Waits for some more connections, so that the node that announces the IP now has some.
    pub(super) fn open_more(&self) {
        let wanted = self.opened() + 4;
        wait_for("the client opens more connections", LATER, || {
            (self.opened() >= wanted).then_some(())
        });
    }

    pub(super) fn wait_for_a_loss(&self) {
        wait_for("a connection ends", LATER, || {
            (self.lost.load(Ordering::Relaxed) > 0).then_some(())
        });
    }

    /// Returns `None` if the connection was never established.
    fn keep_open(
        &self,
        address: SocketAddr,
        size: usize,
        is_over: &AtomicBool,
    ) -> Option<Connection> {
        let began = Instant::now();
        let without_echo = |port, error| Connection {
            opened_at: began,
            has_echo: false,
            port,
            size,
            ended_at: jiff::Timestamp::now(),
            error: Some(error),
        };
        let mut stream = match TcpStream::connect_timeout(&address, Duration::from_secs(5)) {
            Ok(stream) => stream,
            // The reset has followed the handshake before this thread woke up.
            Err(error) if is_reset(&error) => return Some(without_echo(0, error)),
            Err(_) => return None,
        };
        stream.set_read_timeout(Some(proxy_timeout(HANG))).unwrap();
        let port = stream.local_addr().unwrap().port();
        let echo_interval = ECHO_INTERVAL * stack::slowdown();
        let mut round = 0_u8;
        let mut echo = || {
            round = round.wrapping_add(1);
            let (sent, mut received) = (vec![round; size], vec![0; size]);
            stream.write_all(&sent)?;
            stream.read_exact(&mut received)?;
            assert!(sent == received, "the echo differs");
            io::Result::Ok(())
        };
        if let Err(error) = echo() {
            return Some(without_echo(port, error));
        }
        let opened_at = Instant::now();
        self.opened.fetch_add(1, Ordering::Relaxed);
        let error = loop {
            // The last echo follows the end of the action.
            let is_last = is_over.load(Ordering::Relaxed);
            match echo() {
                Ok(()) if !is_last => thread::sleep(echo_interval),
                result => break result.err(),
            }
        };
        self.lost
            .fetch_add(usize::from(error.is_some()), Ordering::Relaxed);
        Some(Connection {
            opened_at,
            has_echo: true,
            port,
            size,
            ended_at: jiff::Timestamp::now(),
            error,
        })
    }
}

/// What has become of the connections.
pub(super) struct Outcome(Vec<Connection>);

impl Outcome {
    pub(super) fn all_survive(&self) -> Result<(), String> {
        self.survive(|_| true)
    }

    /// A handshake may be reset, but must not hang: see `FALSE_ALARM_HANDSHAKE` in `tests/README.md`.
    pub(super) fn survive_a_false_alarm(&self) -> Result<(), String> {
        self.survive(|connection| {
            connection.has_echo || !connection.error.as_ref().is_some_and(is_reset)
        })
    }

    pub(super) fn survive_from(&self, time: Instant) -> Result<(), String> {
        self.survive(|connection| connection.opened_at >= time)
    }

    fn survive(&self, counts: impl Fn(&Connection) -> bool) -> Result<(), String> {
        let counted: Vec<&Connection> = self
            .0
            .iter()
            .filter(|connection| counts(connection))
            .collect();
        assert!(!counted.is_empty(), "the action was too short");
        let errors: Vec<(&Connection, &io::Error)> = counted
            .iter()
            .filter_map(|connection| Some((*connection, connection.error.as_ref()?)))
            .collect();
        match errors.first() {
            None => Ok(()),
            Some((first, error)) => Err(format!(
                "{} of {} open connections were lost, the first at {}, from port {} with writes of {} bytes: {error}",
                errors.len(),
                counted.len(),
                first.ended_at,
                first.port,
                first.size
            )),
        }
    }

    /// It is an error if a connection from before `time` hangs, or still works.
    pub(super) fn are_reset_until(&self, time: Instant) -> Result<(), String> {
        let others: Vec<&Option<io::Error>> = self
            .0
            .iter()
            .filter(|connection| connection.opened_at < time)
            .map(|connection| &connection.error)
            .filter(|error| !error.as_ref().is_some_and(is_reset))
            .collect();
        match others.first() {
            None => Ok(()),
            Some(error) => Err(format!(
                "{} connections were not reset: {error:?}",
                others.len()
            )),
        }
    }
}

/// Keeps connections from the lab's client open during an action.
pub(super) fn during(ips: &[&str], action: impl FnOnce(&Client)) -> Outcome {
    during_with(Load::Growing, ips, action)
}

pub(super) fn during_with(load: Load, ips: &[&str], action: impl FnOnce(&Client)) -> Outcome {
    // The lab deletes the namespace.
    let namespace = ManuallyDrop::new(Namespace {
        name: "labclient".to_owned(),
    });
    run(&namespace, load, ips, action)
}

pub(super) fn during_from(
    namespace: &Namespace,
    ips: &[&str],
    action: impl FnOnce(&Client),
) -> Outcome {
    run(namespace, Load::Growing, ips, action)
}

fn run(namespace: &Namespace, load: Load, ips: &[&str], action: impl FnOnce(&Client)) -> Outcome {
    let client = &Client::default();
    let is_limited = AtomicBool::new(load == Load::Light);
    let action = || {
        wait_for(
            "the first connections are open",
            proxy_timeout(LATER),
            || (client.opened() >= FIRST).then_some(()),
        );
        action(client);
        is_limited.store(false, Ordering::Relaxed);
        client.open_more();
    };
    let connections = beside(action, |is_over| {
        namespace.enter(|| {
            thread::scope(|scope| {
                let mut threads = Vec::new();
                while !is_over.load(Ordering::Relaxed) {
                    let open = client
                        .opened()
                        .saturating_sub(client.lost.load(Ordering::Relaxed));
                    if is_limited.load(Ordering::Relaxed)
                        && open >= MAX_LIGHT_CONNECTIONS_PER_IP * ips.len()
                    {
                        thread::sleep(FIRST_INTERVAL);
                        continue;
                    }
                    let number = threads.len();
                    let address = SocketAddr::new(ips[number % ips.len()].parse().unwrap(), PORT);
                    let size = if load == Load::Growing && number % 5 == 4 {
                        LARGE_WRITE
                    } else {
                        16
                    };
                    threads.push(scope.spawn(move || client.keep_open(address, size, is_over)));
                    let weight = u32::try_from(client.opened()).unwrap() * stack::slowdown();
                    thread::sleep(FIRST_INTERVAL * (1 + weight / 40));
                }
                threads
                    .into_iter()
                    .filter_map(|thread| thread.join().unwrap())
                    .collect()
            })
        })
    });
    Outcome(connections)
}
