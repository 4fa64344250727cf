//! The client of the acceptance tests. It counts connections, and measures no times: the machine may be busy, and a node emulated.

use std::io::{self, Read as _, Write as _};
use std::mem::ManuallyDrop;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::failover::{connect, repeat};
use crate::namespace::Namespace;
use crate::stack;

/// Long enough for a busy node, and for TCP to repeat a lost SYN twice.
const TIMEOUT: Duration = Duration::from_secs(5);

/// An HTTP request whose header is not finished yet.
struct Request(TcpStream);

impl Request {
    fn start(ip: &str) -> io::Result<Self> {
        let mut stream = connect(SocketAddr::new(ip.parse().unwrap(), 80), TIMEOUT)?;
        stream.write_all(b"GET / HTTP/1.0\r\n")?;
        Ok(Self(stream))
    }

    fn finish(mut self) -> io::Result<()> {
        self.0.write_all(b"\r\n")?;
        self.0.read_exact(&mut [0; 5])
    }
}

/// Runs `work` beside `action`, and tells it when the action is over, also by a panic.
pub(crate) fn beside<T: Send>(
    action: impl FnOnce(),
    work: impl FnOnce(&AtomicBool) -> T + Send,
) -> T {
    struct SetOnDrop<'a>(&'a AtomicBool);
    impl Drop for SetOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let worker = scope.spawn(|| work(&is_over));
        let guard = SetOnDrop(&is_over);
        action();
        drop(guard);
        worker.join().unwrap()
    })
}

/// Opens five connections a second, or one on emulated nodes, during an action. More than `tolerated` failures are an error.
pub(super) fn new_connections_work(
    ip: &str,
    tolerated: usize,
    action: impl FnOnce(),
) -> Result<(), String> {
    let attempts = beside(action, |is_over| {
        repeat(
            "labclient",
            Instant::now(),
            Duration::from_millis(200) * stack::slowdown().min(5),
            |_| is_over.load(Ordering::Relaxed),
            || Request::start(ip).and_then(Request::finish).is_ok(),
        )
    });
    assert!(attempts.len() > tolerated, "the action was too short");
    let failures = attempts.iter().filter(|attempt| !attempt.is_served);
    let times: Vec<Duration> = failures.map(|attempt| attempt.began).collect();
    match times.len() {
        failed if failed <= tolerated => Ok(()),
        failed => Err(format!(
            "{failed} of {} new connections failed, those opened after {times:.1?}",
            attempts.len()
        )),
    }
}

/// Keeps 20 connections busy during an action, and then expects a response on each.
pub(crate) fn open_connections_survive(ip: &str, action: impl FnOnce()) -> Result<(), String> {
    const COUNT: usize = 20;

    // The lab deletes the namespace.
    let client = ManuallyDrop::new(Namespace {
        name: "labclient".to_owned(),
    });
    let mut requests: Vec<Request> =
        client.enter(|| (0..COUNT).map(|_| Request::start(ip).unwrap()).collect());
    beside(action, |is_over| {
        while !is_over.load(Ordering::Relaxed) {
            requests.retain_mut(|request| request.0.write_all(b"X: y\r\n").is_ok());
            thread::sleep(Duration::from_millis(500));
        }
    });
    match requests.into_iter().flat_map(Request::finish).count() {
        COUNT => Ok(()),
        survived => Err(format!("{survived} of {COUNT} open connections survived")),
    }
}
