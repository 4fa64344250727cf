//! `ferrolb vip run` on three control plane nodes, with stand-ins for their API servers.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use ferrolb::net::layer2::probe::probe;
use ferrolb_core::speaker::conflicts::prober::Timing;
use socket2::{Domain, Socket, Type};
use tempfile::TempDir;
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::lan::Lan;
use crate::latency;
use crate::world::{Namespace, TIMEOUT, eventually, ip, now};

mod failover;
mod firewalls;
mod members;
mod options;
mod threads;

const FERROLB: &str = env!("CARGO_BIN_EXE_ferrolb");
const VIP: &str = "172.31.0.100";
const PORT: u16 = 6443;

const RUNS: u8 = 0;
const HANGS: u8 = 1;
const STOPPED: u8 = 2;

/// Also without TLS, it answers with the number of its node.
struct ApiServer(Arc<AtomicU8>);

impl ApiServer {
    fn start(namespace: &Namespace, number: u8) -> Self {
        let state = Arc::new(AtomicU8::new(RUNS));
        let shared = Arc::clone(&state);
        namespace.enter(|| thread::spawn(move || serve(number, &shared)));
        Self(state)
    }
}

fn serve(number: u8, state: &AtomicU8) {
    let key = rcgen::generate_simple_self_signed(["kubernetes".to_owned()]).unwrap();
    let tls = ServerConfig::builder_with_provider(ferrolb::tls::provider());
    let tls = tls
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let tls = tls.with_single_cert(vec![key.cert.into()], key.signing_key.into());
    let tls = Arc::new(tls.unwrap());
    let mut listener = None;
    loop {
        thread::sleep(Duration::from_millis(2));
        if state.load(SeqCst) == STOPPED {
            listener = None;
            continue;
        }
        let listener = listener.get_or_insert_with(|| {
            let listener = TcpListener::bind(("::", PORT)).unwrap();
            listener.set_nonblocking(true).unwrap();
            listener
        });
        if state.load(SeqCst) == RUNS
            && let Ok((stream, _)) = listener.accept()
        {
            let tls = tls.clone();
            // The client may have gone.
            thread::spawn(move || answer(stream, number, tls));
        }
    }
}

fn answer(mut stream: TcpStream, number: u8, tls: Arc<ServerConfig>) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let mut first = [0];
    stream.peek(&mut first)?;
    if first == *b"?" {
        return stream.write_all(&[number]);
    }
    let connection = ServerConnection::new(tls).map_err(io::Error::other)?;
    let mut stream = StreamOwned::new(connection, stream);
    let mut request = [0; 1024];
    let length = stream.read(&mut request)?;
    assert!(request[..length].starts_with(b"GET /readyz "));
    stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nok")?;
    stream.conn.send_close_notify();
    stream.flush()
}

/// The beginning of each connection, and the node that answered.
type Connections = Arc<Mutex<Vec<(Instant, Option<u8>)>>>;

/// Opens a new connection every 50 ms.
struct Client {
    name: String,
    connections: Connections,
}

impl Client {
    fn start(namespace: &Namespace) -> Self {
        Self::of(namespace, VIP)
    }

    fn of(namespace: &Namespace, address: &str) -> Self {
        let address = SocketAddr::new(address.parse().unwrap(), PORT);
        let connections = Connections::default();
        let shared = Arc::downgrade(&connections);
        let connect = move || {
            let timeout = Duration::from_millis(300);
            let mut stream = TcpStream::connect_timeout(&address, timeout)?;
            stream.set_read_timeout(Some(timeout))?;
            stream.write_all(b"?")?;
            let mut number = [0];
            stream.read_exact(&mut number).map(|()| number[0])
        };
        let run = move || {
            while let Some(connections) = shared.upgrade() {
                let begin = now();
                let answer = connect().ok();
                connections.lock().unwrap().push((begin, answer));
                drop(connections);
                thread::sleep(Duration::from_millis(50));
            }
        };
        namespace.enter(|| thread::spawn(run));
        Self {
            name: namespace.name.clone(),
            connections,
        }
    }

    fn last(&self) -> Option<u8> {
        self.connections
            .lock()
            .unwrap()
            .last()
            .and_then(|(_, answer)| *answer)
    }

    fn wait_until_served_by(&self, node: u8) {
        eventually(&format!("node {node} serves {}", self.name), || {
            self.last() == Some(node)
        });
    }

    /// The time from `fault` to the first of ten connections that work.
    fn recovers(&self, fault: Instant, without: Option<u8>) -> Duration {
        let mut first = None;
        eventually(&format!("{} recovers", self.name), || {
            let connections = self.connections.lock().unwrap();
            let since: Vec<_> = connections.iter().filter(|(at, _)| *at >= fault).collect();
            let works = |answer: Option<u8>| answer.is_some() && answer != without;
            let last = since.iter().rev().take_while(|(_, answer)| works(*answer));
            let last: Vec<_> = last.collect();
            first = last.last().map(|(at, _)| *at);
            last.len() >= 10
        });
        first.unwrap() - fault
    }
}

fn key(folder: &Path, content: &str) -> PathBuf {
    let path = folder.join(format!("{content}.key"));
    std::fs::write(&path, content).unwrap();
    path
}

fn start(node: &Namespace, key: &Path, options: &[&str]) -> Running {
    start_program(FERROLB, node, key, options)
}

fn start_program(program: &str, node: &Namespace, key: &Path, options: &[&str]) -> Running {
    let mut command = node.command(program);
    command.args(["vip", "run", "--key-file", key.to_str().unwrap()]);
    Running(
        command
            .args(options)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap(),
    )
}

fn nft(namespace: &Namespace, commands: &str) {
    let output = namespace.exec("nft", &[commands]);
    assert!(output.status.success(), "{output:?}");
}

/// A process that is killed when dropped.
struct Running(Child);

impl Running {
    /// The log line with this event or operation.
    fn logs(&mut self, name: &str, level: &str) -> serde_json::Value {
        let output = io::BufReader::new(self.0.stdout.as_mut().unwrap());
        let lines = io::BufRead::lines(output).map(|line| line.unwrap());
        let mut lines = lines.map(|line| serde_json::from_str::<serde_json::Value>(&line).unwrap());
        let is_wanted = |line: &serde_json::Value| {
            line["level"] == level && (line["event"] == name || line["op"] == name)
        };
        let found = lines.find(is_wanted);
        found.unwrap_or_else(|| panic!("no {name} in the log"))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Three nodes, each with a pod.
struct Cluster {
    lan: Lan,
    pods: Vec<Namespace>,
    servers: Vec<ApiServer>,
    folder: TempDir,
    running: Vec<Option<Running>>,
    /// What [`Cluster::start`] runs.
    program: String,
    options: Vec<&'static str>,
}

impl Cluster {
    fn new() -> Self {
        Self::with(FERROLB, &[])
    }

    fn with(program: &str, options: &[&'static str]) -> Self {
        let lan = Lan::new(3, "");
        let pods = (0..3).map(|_| Namespace::new("pod")).collect::<Vec<_>>();
        for (i, (node, pod)) in lan.nodes.iter().zip(&pods).enumerate() {
            let node = &node.namespace;
            node.write("net/ipv4/ip_forward", "1");
            ip(&format!(
                "link add name pod netns {} type veth peer name eth0 netns {}",
                node.name, pod.name
            ));
            node.ip(&format!("addr add 10.244.{i}.1/24 dev pod"));
            node.ip("link set pod up");
            pod.ip(&format!("addr add 10.244.{i}.2/24 dev eth0"));
            pod.ip("link set eth0 up");
            pod.ip(&format!("route add default via 10.244.{i}.1"));
            for other in (0..3).filter(|other| *other != i) {
                node.ip(&format!(
                    "route add 10.244.{other}.0/24 via 172.31.0.{}",
                    11 + other
                ));
            }
        }
        let nodes = lan.nodes.iter().zip(0..);
        let servers = nodes.map(|(node, number)| ApiServer::start(&node.namespace, number));
        let mut cluster = Self {
            servers: servers.collect(),
            folder: tempfile::tempdir().unwrap(),
            running: (0..3).map(|_| None).collect(),
            program: program.to_owned(),
            options: [&["--address", VIP], options].concat(),
            pods,
            lan,
        };
        (0..3).for_each(|node| cluster.start(node));
        cluster
    }

    fn settled_owner(&self) -> u8 {
        members::settled_owner(&self.lan, VIP)
    }

    #[expect(clippy::print_stdout, reason = "shown if the test fails")]
    fn start(&mut self, node: usize) {
        let key = key(self.folder.path(), "0123456789abcdef");
        let mut running = start_program(
            &self.program,
            &self.lan.nodes[node].namespace,
            &key,
            &self.options,
        );
        let log = running.0.stdout.take().unwrap();
        thread::spawn(move || {
            for line in io::BufRead::lines(io::BufReader::new(log)).map_while(Result::ok) {
                println!("{node}: {line}");
            }
        });
        self.running[node] = Some(running);
    }
}

/// The number of the node that answers.
fn ask(mut stream: TcpStream) -> u8 {
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(b"?").unwrap();
    let mut number = [0];
    stream.read_exact(&mut number).unwrap();
    // The server closes without reading the question.
    let end = stream.read(&mut [0]).unwrap_err();
    assert_eq!(end.kind(), io::ErrorKind::ConnectionReset);
    number[0]
}

/// The kernel keeps its entry for a connection that was reset, and uses it for the next one from the same port.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn restarted_owner_sends_only_new_connections_to_the_new_owner() {
    let mut cluster = Cluster::new();
    let outside = Client::start(&cluster.lan.client);
    let owner = cluster.settled_owner();
    outside.wait_until_served_by(owner);
    let number = usize::from(owner);
    let connect = |cluster: &Cluster, port: u16| {
        let connect = || {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            socket.bind(&SocketAddr::from(([0; 4], port)).into())?;
            socket.connect(&SocketAddr::new(VIP.parse().unwrap(), PORT).into())?;
            io::Result::Ok(TcpStream::from(socket))
        };
        let hosts = [&cluster.lan.nodes[number].namespace, &cluster.pods[number]];
        hosts.map(|host| host.enter(connect).unwrap())
    };
    assert_eq!(connect(&cluster, 20000).map(ask), [owner; 2]);
    let open = connect(&cluster, 20001);

    cluster.running[number] = None;
    outside.recovers(now(), Some(owner));
    cluster.start(number);
    // It serves them when it has replaced the rules.
    let metrics = SocketAddr::from(([172, 31, 0, 11 + owner], 7474));
    let has_started = || TcpStream::connect(metrics).is_ok();
    eventually("the node starts", || cluster.lan.client.enter(has_started));
    assert_eq!(open.map(ask), [owner; 2]);
    let new = cluster.settled_owner();
    assert_ne!(new, owner);
    assert_eq!(connect(&cluster, 20000).map(ask), [new; 2]);
}

mod timed {
    use super::*;

    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn api_server_address_survives_faults_of_its_owner() {
        let mut cluster = Cluster::new();
        let outside = Client::start(&cluster.lan.client);
        let nodes = cluster.lan.nodes.iter().map(|node| &node.namespace);
        let nodes: Vec<Client> = nodes.map(Client::start).collect();
        let pods: Vec<Client> = cluster.pods.iter().map(Client::start).collect();
        for fault in ["process", "cable", "stopped", "hangs", "rules", "table"] {
            let all = || std::iter::once(&outside).chain(&nodes).chain(&pods);
            let owner = cluster.settled_owner();
            for client in all() {
                client.wait_until_served_by(owner);
            }
            let number = usize::from(owner);
            let begin = now();
            match fault {
                "process" => cluster.running[number] = None,
                "cable" => cluster.lan.cut(number),
                "stopped" => cluster.servers[number].0.store(STOPPED, SeqCst),
                "hangs" => cluster.servers[number].0.store(HANGS, SeqCst),
                "rules" => nft(&cluster.lan.nodes[number].namespace, "flush ruleset"),
                _ => nft(
                    &cluster.lan.nodes[number].namespace,
                    "flush table ip ferrolb-vip",
                ),
            }
            let moves = !["rules", "table"].contains(&fault);
            let mut times = vec![outside.recovers(begin, Some(owner).filter(|_| moves))];
            for (node, client) in (0..3).zip(&nodes).chain((0..3).zip(&pods)) {
                // Without the network, a node does not reach the others.
                if fault != "cable" || node != owner {
                    times.push(client.recovers(begin, None));
                }
            }
            let longest = times.iter().max().unwrap();
            // Usually 1 s, and 3 s for an API server that hangs.
            let limit = Duration::from_secs(if fault == "hangs" { 6 } else { 3 });
            latency::check(fault, *longest, limit);
            match fault {
                "process" => cluster.start(number),
                "cable" => cluster.lan.reconnect(number),
                _ => cluster.servers[number].0.store(RUNS, SeqCst),
            }
        }
    }

    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn ipv6_address_moves_when_its_owner_stops() {
        let lan = Lan::new(2, "");
        let folder = tempfile::tempdir().unwrap();
        let key = key(folder.path(), "0123456789abcdef");
        lan.client.ip("addr add fd00::250/64 dev eth0");
        let mut running = Vec::new();
        for (node, number) in lan.nodes.iter().zip(0..) {
            let node = &node.namespace;
            node.write("net/ipv6/conf/all/forwarding", "1");
            node.ip(&format!("addr add fd00::1{number}/64 dev eth0"));
            ApiServer::start(node, number);
            running.push(Some(start(node, &key, &["--address", "fd00::100"])));
        }
        let owner = members::settled_owner(&lan, "fd00::100");
        let idle = failover::open(&lan.client, ("fd00::100", PORT));
        members::wait_until_replicated(&lan, "fd00::100", owner, 1);
        let inside = lan.nodes.iter();
        let inside = inside.map(|node| Client::of(&node.namespace, "fd00::100"));
        let mut clients: Vec<Client> = inside.collect();
        clients.push(Client::of(&lan.client, "fd00::100"));
        for client in &clients {
            client.wait_until_served_by(owner);
        }
        // Like SIGTERM, without a pause.
        let process = running[usize::from(owner)].take().unwrap();
        let stopped = now();
        lan.client.exec("kill", &[&process.0.id().to_string()]);
        for client in &clients {
            let time = client.recovers(stopped, Some(owner));
            latency::check(&client.name, time, Duration::from_secs(3));
        }
        eventually("the idle connection is reset", || failover::is_reset(&idle));
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn vip_names_the_cause_of_mistakes() {
    let lan = Lan::new(2, "");
    let folder = tempfile::tempdir().unwrap();
    let good = key(folder.path(), "0123456789abcdef");
    let node = &lan.nodes[0].namespace;
    let missing = folder.path().join("missing");
    let used = "172.31.0.11:7999".parse::<SocketAddr>().unwrap();
    let _used = node.enter(|| TcpListener::bind(used)).unwrap();
    let cases = [
        (
            &good,
            &["--address", "10.9.9.9"][..],
            "10.9.9.9 is in no network of this node: it has 172.31.0.0/24 (eth0)",
        ),
        (
            &good,
            &["--address", "172.31.0.11"],
            "172.31.0.11 is on interface eth0",
        ),
        (&good, &["--address", VIP, "--interface", "eth7"], "eth7"),
        (
            &good,
            &["--address", VIP, "--gossip-port", "7999"],
            "172.31.0.11:7999",
        ),
        (&missing, &["--address", VIP], "missing"),
    ];
    let running = cases.map(|(key, options, cause)| (start(node, key, options), cause));
    for (mut running, cause) in running {
        let error = running.logs("startup", "error");
        assert!(error["error"].as_str().unwrap().contains(cause), "{error}");
        assert_eq!(running.0.wait().unwrap().code(), Some(1));
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn vip_does_not_take_address_of_another_host() {
    let lan = Lan::new(2, "");
    let folder = tempfile::tempdir().unwrap();
    let _servers =
        [0, 1].map(|node| ApiServer::start(&lan.nodes[usize::from(node)].namespace, node));
    lan.client.ip(&format!("addr add {VIP}/24 dev eth0"));
    let options = ["--address", VIP, "--peers", "172.31.0.11,172.31.0.12"];
    let good = key(folder.path(), "0123456789abcdef");
    let mut first = start(&lan.nodes[0].namespace, &good, &options);
    first.logs("addressInUse", "error");
    lan.client.ip(&format!("addr del {VIP}/24 dev eth0"));
    first.logs("vipOwned", "info");
    let other = key(folder.path(), "fedcba9876543210");
    start(&lan.nodes[1].namespace, &other, &options).logs("keyDiffers", "error");
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn vip_names_rp_filter_when_it_drops_requests() {
    let lan = Lan::new(1, "");
    let node = &lan.nodes[0].namespace;
    node.write("net/ipv4/conf/all/rp_filter", "1");
    node.ip("route add 172.31.0.250 dev lo");
    let _server = ApiServer::start(node, 0);
    let folder = tempfile::tempdir().unwrap();
    let key = key(folder.path(), "0123456789abcdef");
    let mut running = start(node, &key, &["--address", VIP, "--peers", "172.31.0.11"]);
    let _client = Client::start(&lan.client);
    let log = io::BufReader::new(running.0.stdout.take().unwrap());
    let (send, found) = std::sync::mpsc::channel();
    thread::spawn(move || {
        let mut lines = io::BufRead::lines(log).map_while(Result::ok);
        send.send(lines.find(|line| line.contains("172.31.0.250")))
    });
    let mut line = None;
    eventually("the log names the client", || {
        // The program looks again when addresses change.
        node.ip("address replace 10.0.0.1/32 dev lo");
        line = found
            .recv_timeout(Duration::from_millis(300))
            .ok()
            .flatten();
        line.is_some()
    });
    let line = line.unwrap();
    assert!(line.contains(r#""event":"requestsDropped""#), "{line}");
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn probes_recognise_the_vip_from_other_nodes_and_from_its_own() {
    for (vip, prefix) in [(VIP, "172.31.1.1"), ("fd00::100", "fd00::1")] {
        let lan = Lan::new(2, "");
        let [owner, other] = [0, 1].map(|node| &lan.nodes[node].namespace);
        owner.ip(&format!(
            "addr add {prefix}0/{} dev eth0",
            if vip == VIP { 24 } else { 64 }
        ));
        other.ip(&format!(
            "addr add {prefix}1/{} dev eth0",
            if vip == VIP { 24 } else { 64 }
        ));
        let _server = ApiServer::start(owner, 0);
        let folder = tempfile::tempdir().unwrap();
        let key = key(folder.path(), "0123456789abcdef");
        let mut running = start(owner, &key, &["--address", vip]);
        running.logs("vipOwned", "info");
        let ips = [vip, &format!("{prefix}0")].map(|ip| ip.parse().unwrap());
        for node in [owner, other] {
            eventually(&format!("{} recognises {vip}", node.name), || {
                let replies = node.enter(|| probe(&ips, Timing::REPEATED)).unwrap();
                assert_eq!(
                    replies[&ips[1]].vip, None,
                    "the node's own IP is not marked"
                );
                replies[&ips[0]].vip.is_some()
            });
        }
    }
}
