//! The API server has a name, and fails together with the name server.

use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::*;

const CONFIG: &str = "
peers: [{peer-address: 172.30.0.1, peer-asn: 64501, my-asn: 64500, hold-time: 9s}]
address-pools: [{name: routed, protocol: bgp, addresses: [172.30.0.128/32]}]
";

const BIRD: &str = "
router id 172.30.0.1;
protocol device {}
protocol bgp node {
  local 172.30.0.1 as 64501; neighbor 172.30.0.11 as 64500; passive; error wait time 1, 1;
  ipv4 { import all; export none; };
}
";

/// Resolves every name to the API server's IP while the result is true, and ends when the result is dropped.
fn start_name_server() -> Arc<AtomicBool> {
    const HEADER: usize = 12;
    const TYPE_A: [u8; 2] = [0, 1];
    // The name of the question, type A, class IN, a TTL of 1 s, and the IP.
    const RECORD: [u8; 16] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4, 172, 30, 0, 1];
    let socket = UdpSocket::bind((LAN_SERVER, 53)).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_millis(100)))
        .unwrap();
    let replies = Arc::new(AtomicBool::new(true));
    let shared = Arc::downgrade(&replies);
    thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Some(replies) = shared.upgrade() {
            if let Ok((length, client)) = socket.recv_from(&mut buffer)
                && replies.load(Ordering::SeqCst)
            {
                let (id, question) = (&buffer[..2], &buffer[HEADER..length]);
                let is_for_ipv4 = buffer[length - 4..length - 2] == TYPE_A;
                let header = [0x81, 0x80, 0, 1, 0, is_for_ipv4.into(), 0, 0, 0, 0];
                let answer: &[u8] = if is_for_ipv4 { &RECORD } else { &[] };
                let reply = [id, &header, question, answer].concat();
                socket.send_to(&reply, client).unwrap();
            }
        }
    });
    replies
}

struct Router {
    child: Child,
    socket: String,
}

impl Router {
    fn start(folder: &Path) -> Self {
        let [config, socket] =
            ["bird.conf", "bird.sock"].map(|name| folder.join(name).display().to_string());
        std::fs::write(&config, BIRD).unwrap();
        let child = Command::new("bird")
            .args(["-f", "-c", &config, "-s", &socket])
            .spawn()
            .unwrap();
        Self { child, socket }
    }

    fn command(&self, command: &str) -> String {
        try_run("birdc", &["-s", &self.socket, command]).unwrap_or_default()
    }

    fn has_route(&self) -> bool {
        self.command("show route").contains("172.30.0.128/32")
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts the API server again when it is dropped, because the following tests need it even if this one fails.
struct Outage;

impl Outage {
    fn start() -> Self {
        lab_command("apiserver", &["kill"]);
        Self
    }
}

impl Drop for Outage {
    fn drop(&mut self) {
        lab_command("apiserver", &["start"]);
    }
}

mod needs_bird {
    use super::*;

    #[test]
    #[ignore = "needs root, BIRD and the lab's API server; run by tests/run"]
    fn bgp_session_stays_and_reconnects_while_dns_is_silent() {
        let api = prepare(CONFIG);
        create_assigned(&api, 128);
        let node = Node::new(1);
        let name_server = start_name_server();
        let router = Router::start(node.folder.path());
        // With these options, no lookup ends before the test does.
        let resolver = node.folder.path().join("resolv.conf");
        let options = format!("nameserver {LAN_SERVER}\noptions timeout:30 attempts:5\n");
        std::fs::write(&resolver, options).unwrap();
        // `ip netns exec` gives the speaker a mount namespace of its own.
        let mount = r#"mount --bind "$0" /etc/resolv.conf && exec "$@""#;
        let prefix = ["sh", "-c", mount, resolver.to_str().unwrap()];
        let speaker = node.start_speaker("api.test", &prefix);
        let wait_for_route = || {
            let has_route = || router.has_route().then_some(());
            lab::wait_or_show("the route", TIMEOUT, has_route, || speaker.log());
        };
        wait_for_route();

        name_server.store(false, Ordering::SeqCst);
        let outage = Outage::start();
        thread::sleep(Duration::from_secs(3));
        // A new interface makes the session read the addresses of its own one.
        node.run_ip("link add pod type veth peer name pod-peer");
        for _ in 0..12 {
            thread::sleep(Duration::from_secs(1));
            assert!(router.has_route(), "{}", speaker.log());
        }
        router.command("disable node");
        assert!(!router.has_route());
        router.command("enable node");
        wait_for_route();
        drop((speaker, outage));
        clean_up(&api);
    }
}
