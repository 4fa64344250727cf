//! Runs FerroLB's memberlist and the Go one.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ferrolb::net::memberlist::{Config, Counters, Handle};
use ferrolb_protocols::memberlist::{Key, Status};
use serde_json::Value;

/// With this secret, Go nodes use AES-256, as MetalLB 0.14 and later do.
pub(crate) const LONG_SECRET: &str = "QkFDREVGR0hJSktMTU5PUA==";

/// With this secret, the key of Go nodes is its SHA-256.
pub(crate) const HASHED_SECRET: &str = "UVJTVFVWV1hZWmFiY2RlZg==";

/// Only catches a hang.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Prints the state of a node if the condition does not hold in time.
pub(crate) fn wait_until(condition: impl Fn() -> bool, state: impl Fn() -> String) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < TIMEOUT, "{}", state());
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// FerroLB's memberlist. Dropping it stops it without a leave message.
pub(crate) struct Ours {
    handle: Handle,
}

impl Ours {
    pub(crate) fn start(secret: &str, name: &str, bind: SocketAddr, peers: &[SocketAddr]) -> Self {
        let start = Instant::now();
        let handle = loop {
            let config = Config {
                name: name.into(),
                bind,
                key: Key::from_secret(secret.as_bytes()),
                user_messages: None,
            };
            match Handle::start(config) {
                Ok(handle) => break handle,
                // The previous node with this address may still be exiting.
                Err(error) => assert!(start.elapsed() < TIMEOUT, "{error:#}"),
            }
            std::thread::sleep(Duration::from_millis(10));
        };
        handle.set_peers(Some(peers.iter().copied().collect()));
        Self { handle }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.handle.address()
    }

    pub(crate) fn status(&self) -> Status {
        self.handle.status().borrow().clone()
    }

    pub(crate) fn members(&self) -> BTreeSet<String> {
        match self.status() {
            Status::Members(members) => members.keys().map(|name| name.to_string()).collect(),
            Status::Joining | Status::Isolated => BTreeSet::new(),
        }
    }

    pub(crate) fn counters(&self) -> Counters {
        *self.handle.counters().borrow()
    }

    pub(crate) fn leave(&self) {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime.unwrap().block_on(self.handle.leave());
    }

    pub(crate) fn state(&self) -> String {
        format!("{:?} {:?}", self.status(), self.counters())
    }
}

type Lines = Arc<Mutex<Vec<String>>>;

/// A Go node. Dropping it kills the process.
pub(crate) struct Go {
    address: SocketAddr,
    child: Mutex<Child>,
    stdin: Mutex<ChildStdin>,
    /// JSON objects, one per line.
    output: Lines,
    log: Lines,
}

impl Drop for Go {
    fn drop(&mut self) {
        let child = self.child.get_mut().unwrap();
        // An error means that it has exited.
        let _ = child.kill();
        let _ = child.wait();
    }
}

fn collect(from: impl Read + Send + 'static) -> Lines {
    let lines = Lines::default();
    let into = lines.clone();
    std::thread::spawn(move || {
        for line in BufReader::new(from).lines().map_while(Result::ok) {
            into.lock().unwrap().push(line);
        }
    });
    lines
}

/// The path that `tests/interop/build` prints.
fn program() -> PathBuf {
    let home = || PathBuf::from(std::env::var_os("HOME").unwrap()).join(".cache/ferrolb");
    let cache = std::env::var_os("FERROLB_CACHE").map_or_else(home, PathBuf::from);
    cache.join("memberlist-node")
}

impl Go {
    pub(crate) fn start(secret: &str, name: &str, bind: SocketAddr, join: &[SocketAddr]) -> Self {
        Self::start_in(None, secret, name, bind, join)
    }

    pub(crate) fn start_in(
        namespace: Option<&str>,
        secret: &str,
        name: &str,
        bind: SocketAddr,
        join: &[SocketAddr],
    ) -> Self {
        let mut command = match namespace {
            Some(namespace) => {
                let mut command = Command::new("ip");
                command.args(["netns", "exec", namespace]).arg(program());
                command
            }
            None => {
                // The previous node with this address may still be exiting.
                wait_until(
                    || std::net::UdpSocket::bind(bind).is_ok(),
                    || bind.to_string(),
                );
                Command::new(program())
            }
        };
        let key_length = if secret == LONG_SECRET { "32" } else { "16" };
        command
            .args(["-name", name, "-secret", secret])
            .args(["-key-length", key_length])
            .args((secret == HASHED_SECRET).then_some("-hashed-key"))
            .arg(format!("-bind={}", bind.ip()))
            .arg(format!("-port={}", bind.port()))
            .args(join.iter().map(SocketAddr::to_string))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?}: {error}; run tests/interop/build"));
        let node = Self {
            address: bind,
            stdin: Mutex::new(child.stdin.take().unwrap()),
            output: collect(child.stdout.take().unwrap()),
            log: collect(child.stderr.take().unwrap()),
            child: Mutex::new(child),
        };
        let last = if join.is_empty() { "up" } else { "joined" };
        wait_until(|| !node.events(last).is_empty(), || node.state());
        node
    }

    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    fn events(&self, event: &str) -> Vec<Value> {
        let output = self.output.lock().unwrap();
        let lines = output
            .iter()
            .map(|line| serde_json::from_str(line).unwrap());
        lines
            .filter(|value: &Value| value["event"] == event)
            .collect()
    }

    /// Sends a command and waits for the event with the result.
    fn request(&self, command: &str, answer: &str) -> Value {
        let before = self.events(answer).len();
        writeln!(self.stdin.lock().unwrap(), "{command}").unwrap();
        wait_until(|| self.events(answer).len() > before, || self.state());
        self.events(answer).remove(before)
    }

    pub(crate) fn members(&self) -> BTreeSet<String> {
        let answer = self.request("members", "members");
        let names = answer["names"].as_array().unwrap();
        let names = names.iter().map(|name| name.as_str().unwrap().to_owned());
        names.collect()
    }

    pub(crate) fn join(&self, address: SocketAddr) {
        self.request(&format!("join {address}"), "joined");
    }

    pub(crate) fn log_with(&self, word: &str) -> Vec<String> {
        let log = self.log.lock().unwrap();
        log.iter()
            .filter(|line| line.contains(word))
            .cloned()
            .collect()
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let words = ["[ERR]", "[WARN]", "uspect"];
        words.iter().flat_map(|word| self.log_with(word)).collect()
    }

    pub(crate) fn signal(&self, signal: &str) {
        let pid = self.child.lock().unwrap().id().to_string();
        let status = Command::new("sh")
            .args(["-c", &format!("kill -s {signal} {pid}")])
            .status();
        assert!(status.unwrap().success(), "{}", self.state());
    }

    /// Sends SIGTERM and waits until the process has exited.
    pub(crate) fn terminate(&self) {
        self.signal("TERM");
        let has_ended = || self.child.lock().unwrap().try_wait().unwrap().is_some();
        wait_until(has_ended, || self.state());
    }

    pub(crate) fn state(&self) -> String {
        let (output, log) = (self.output.lock().unwrap(), self.log.lock().unwrap());
        format!("{output:#?} {log:#?}")
    }
}
