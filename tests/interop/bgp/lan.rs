//! A LAN of network namespaces.

use std::io;
use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

use crate::kernel::next_hops;
use crate::namespace::{Namespace, ip};

/// Only catches a hang. It is below the hold time of 90 s, so a test of BFD fails if only the hold timer removes a route.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(75);

/// Waits until `condition` holds; panics with `state` after a timeout.
pub(crate) fn until(what: &str, mut condition: impl FnMut() -> bool, state: impl Fn() -> String) {
    let end = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < end, "timeout: {what}\n{}", state());
        pause();
    }
}

/// Checks that `condition` holds during all of `time`.
pub(crate) fn holds_for(
    time: Duration,
    what: &str,
    mut condition: impl FnMut() -> bool,
    state: impl Fn() -> String,
) {
    let end = Instant::now() + time;
    while Instant::now() < end {
        assert!(condition(), "not true: {what}\n{}", state());
        pause();
    }
}

pub(crate) fn pause() {
    thread::sleep(Duration::from_millis(50));
}

impl Namespace {
    /// Standard output and error of a program.
    pub(crate) fn output(&self, program: &str, arguments: &[&str]) -> String {
        let output = self.exec(program, arguments);
        String::from_utf8_lossy(&output.stdout).into_owned()
            + &String::from_utf8_lossy(&output.stderr)
    }
}

pub(crate) struct Lan {
    network: Network,
    switch: Namespace,
}

#[derive(Debug, Clone, Copy)]
struct Network(u8);

impl Network {
    fn ip4(self, number: u8) -> String {
        format!("172.31.{}.{number}", self.0)
    }

    fn ip6(self, number: u8) -> String {
        match self.0 {
            0 => format!("fd31::{number:x}"),
            network => format!("fd31:0:0:{network:x}::{number:x}"),
        }
    }
}

impl Lan {
    pub(crate) fn new() -> Self {
        Self::of(Network(0))
    }

    /// 172.31.1.0/24 and fd31:0:0:1::/64.
    pub(crate) fn second() -> Self {
        Self::of(Network(1))
    }

    fn of(network: Network) -> Self {
        let switch = Namespace::new("switch");
        switch.ip("link add br0 type bridge mcast_snooping 0");
        switch.ip("link set br0 up");
        Self { network, switch }
    }

    /// A host with the addresses 172.31.0.`number` and fd31::`number` (in hexadecimal) on `eth0`.
    pub(crate) fn host(&self, number: u8) -> Host {
        let namespace = Namespace::new(&format!("h{number}"));
        self.cable(&namespace, "eth0", number);
        self.configure(&namespace, "eth0", number);
        Host {
            network: self.network,
            number,
            namespace,
        }
    }

    /// Connects a host of another LAN with one more interface, which it puts into a VRF. The interface has the IPs of a host of this LAN.
    pub(crate) fn connect_in_vrf(&self, host: &Host, interface: &str, vrf: &str) {
        let namespace = &host.namespace;
        self.cable(namespace, interface, host.number);
        // Leaving or joining a VRF restarts the interface.
        namespace.write(&format!("net/ipv6/conf/{interface}/keep_addr_on_down"), "1");
        // If the interface came up first, the router's packets would reach the sessions outside the VRF.
        namespace.ip(&format!("link set {interface} master {vrf}"));
        self.configure(namespace, interface, host.number);
    }

    fn cable(&self, namespace: &Namespace, interface: &str, number: u8) {
        let network = self.network;
        ip(&format!(
            "link add name p{number} netns {} type veth peer name {interface} netns {} address 02:00:00:00:{:02x}:{number:02x}",
            self.switch.name, namespace.name, network.0,
        ));
        self.switch.ip(&format!("link set p{number} master br0 up"));
    }

    fn configure(&self, namespace: &Namespace, interface: &str, number: u8) {
        namespace.ip(&format!("link set {interface} up"));
        let (ip4, ip6) = (self.network.ip4(number), self.network.ip6(number));
        namespace.ip(&format!("address add {ip4}/24 dev {interface}"));
        namespace.ip(&format!("address add {ip6}/64 dev {interface} nodad"));
    }

    /// Connects a host to the switch or disconnects it. The host's interface stays up.
    pub(crate) fn plug(&self, number: u8, plugged: bool) {
        let bridge = if plugged { "master br0" } else { "nomaster" };
        self.switch.ip(&format!("link set p{number} {bridge}"));
    }

    /// Removes a host without a last packet from it.
    pub(crate) fn remove(&self, number: u8) {
        self.switch.ip(&format!("link delete p{number}"));
    }
}

/// A router between two LANs, with the host number [`GATEWAY`] in both.
pub(crate) struct Gateway {
    _namespace: Namespace,
}

pub(crate) const GATEWAY: u8 = 1;

impl Gateway {
    pub(crate) fn between(one: &Lan, other: &Lan) -> Self {
        let namespace = Namespace::new("gateway");
        namespace.write("net/ipv4/ip_forward", "1");
        namespace.write("net/ipv6/conf/all/forwarding", "1");
        one.cable(&namespace, "eth0", GATEWAY);
        other.cable(&namespace, "eth1", GATEWAY);
        one.configure(&namespace, "eth0", GATEWAY);
        other.configure(&namespace, "eth1", GATEWAY);
        Self {
            _namespace: namespace,
        }
    }
}

pub(crate) struct Host {
    network: Network,
    pub(crate) number: u8,
    pub(crate) namespace: Namespace,
}

impl Host {
    pub(crate) fn ip4(&self) -> String {
        self.network.ip4(self.number)
    }

    pub(crate) fn ip6(&self) -> String {
        self.network.ip6(self.number)
    }

    pub(crate) fn link_local(&self) -> String {
        let end = u16::from_be_bytes([self.network.0, self.number]);
        format!("fe80::ff:fe00:{end:x}")
    }

    /// Adds routes to another LAN through the [`Gateway`].
    pub(crate) fn route_to(&self, other: &Lan) {
        for (to, gateway) in [
            (other.network.ip4(0) + "/24", self.network.ip4(GATEWAY)),
            (other.network.ip6(0) + "/64", self.network.ip6(GATEWAY)),
        ] {
            self.namespace.ip(&format!("route add {to} via {gateway}"));
        }
    }

    /// The next hops in the kernel's routing table.
    pub(crate) fn next_hops(&self, prefix: &str) -> Vec<String> {
        let family = if prefix.contains(':') { "-6" } else { "-4" };
        let prefix = prefix.trim_end_matches("/32").trim_end_matches("/128");
        next_hops(
            &self
                .namespace
                .output("ip", &[family, "route", "show", prefix]),
        )
    }
}

/// Killed when dropped.
pub(crate) struct Process(Child);

impl Process {
    pub(crate) fn new(mut command: Command) -> Self {
        Self(
            command
                .spawn()
                .unwrap_or_else(|error| panic!("{command:?}: {error}")),
        )
    }

    pub(crate) fn child(&mut self) -> &mut Child {
        &mut self.0
    }

    #[expect(unsafe_code, reason = "kill")]
    pub(crate) fn signal(&self, signal: i32) {
        let pid = libc::pid_t::try_from(self.0.id()).unwrap();
        // SAFETY: no pointers. The child was not waited for, so its ID is still valid.
        let result = unsafe { libc::kill(pid, signal) };
        assert_eq!(result, 0, "kill: {}", io::Error::last_os_error());
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.0.try_wait().unwrap().is_none()
    }

    /// Sends a signal and waits until the process has ended.
    pub(crate) fn end(&mut self, signal: i32) {
        if self.is_running() {
            self.signal(signal);
        }
        let end = Instant::now() + TIMEOUT;
        while self.is_running() {
            assert!(Instant::now() < end, "timeout: the process does not exit");
            thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
