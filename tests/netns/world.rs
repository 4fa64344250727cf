//! Two connected network namespaces, and raw sockets to send and receive frames.

use std::io;
use std::os::fd::AsRawFd;
use std::thread;
use std::time::{Duration, Instant};

use ferrolb::net::layer2::Layer2;
use ferrolb_protocols::layer2::{self, Problem};
use regex::RegexSet;
use socket2::{Domain, Protocol, SockAddr, Socket, Type};

use crate::log::Log;

#[path = "../support/namespace.rs"]
pub(crate) mod namespace;

pub(crate) use namespace::{Namespace, ip};

/// Only catches a hang. The slowest condition, a failed reachability probe, takes up to 90 s.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(150);

pub(crate) type Mac = [u8; 6];
pub(crate) const BROADCAST: Mac = [0xff; 6];
/// The client's and the host's addresses on the first LAN.
pub(crate) const CLIENT: Mac = [2, 0, 0, 0, 0, 0xc1];
pub(crate) const HOST: Mac = [2, 0, 0, 0, 0, 0xa1];

pub(crate) fn now() -> Instant {
    Instant::now()
}

pub(crate) fn mac(mac: Mac) -> String {
    mac.map(|octet| format!("{octet:02x}")).join(":")
}

impl Namespace {
    /// Lets bridges forward all frames, regardless of the host's firewall.
    pub(crate) fn unfilter_bridges(&self) {
        for family in ["arptables", "iptables", "ip6tables"] {
            let sysctl = format!("net/bridge/bridge-nf-call-{family}");
            // The setting exists only if br_netfilter is loaded.
            let exists = self.exec("test", &["-e", &format!("/proc/sys/{sysctl}")]);
            if exists.status.success() {
                self.write(&sysctl, "0");
            }
        }
    }

    pub(crate) fn index(&self, interface: &str) -> u32 {
        let path = format!("/sys/class/net/{interface}/ifindex");
        let output = self.exec("cat", &[&path]);
        String::from_utf8_lossy(&output.stdout)
            .trim()
            .parse()
            .unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    /// The kernel's neighbour entry for an address.
    pub(crate) fn neighbour(&self, address: &str) -> String {
        let output = self.exec("ip", &["neighbour", "show", "to", address]);
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Starts layer 2 in the namespace, on these interfaces or on all, except for those that match an expression with `^`.
    pub(crate) fn layer2(&self, interfaces: &[&str]) -> Running {
        let all = interfaces.iter().map(|name| (*name).to_owned());
        let (excluded, only): (Vec<String>, _) = all.partition(|name| name.starts_with('^'));
        let excluded = RegexSet::new(excluded).unwrap();
        let log = self.enter(Log::of_network_namespace);
        let layer2 = self.enter(|| Layer2::start(only, excluded));
        let layer2 = layer2.unwrap();
        Running { layer2, log }
    }

    /// A raw socket on an interface that sees every frame.
    pub(crate) fn tap(&self, interface: &str) -> Tap {
        let index = self.index(interface);
        self.enter(|| Tap::open(index))
    }
}

/// Two namespaces, connected by `eth0` on both sides.
pub(crate) struct Lan {
    pub(crate) host: Namespace,
    pub(crate) client: Namespace,
}

impl Lan {
    pub(crate) fn new() -> Self {
        let lan = Self {
            host: Namespace::new("host"),
            client: Namespace::new("client"),
        };
        lan.cable("eth0", HOST, CLIENT);
        lan
    }

    /// Connects the namespaces with a pair of interfaces.
    pub(crate) fn cable(&self, name: &str, host: Mac, client: Mac) {
        ip(&format!(
            "link add name {name} netns {} address {} type veth peer name {name} netns {} address {}",
            self.host.name,
            mac(host),
            self.client.name,
            mac(client),
        ));
        self.client.ip(&format!("link set {name} up"));
        self.host.ip(&format!("link set {name} up"));
    }
}

/// Layer 2 running in a namespace.
pub(crate) struct Running {
    pub(crate) layer2: Layer2,
    pub(crate) log: Log,
}

impl Running {
    pub(crate) fn announce(&self, ip: &str) {
        self.layer2
            .send(layer2::Command::Announce(ip.parse().unwrap()));
    }

    pub(crate) fn announce_on(&self, ip: &str, interface: &str) {
        let names = [interface.to_owned()].into();
        self.layer2
            .send(layer2::Command::AnnounceOn(ip.parse().unwrap(), names));
    }

    pub(crate) fn withdraw(&self, ip: &str) {
        self.layer2
            .send(layer2::Command::Withdraw(ip.parse().unwrap()));
    }

    pub(crate) fn refresh_every(&self, interval: Duration) {
        self.layer2
            .send(layer2::Command::RefreshEvery(Some(interval)));
    }

    pub(crate) fn hand_over(&self) {
        self.layer2.send(layer2::Command::Leave);
    }

    /// Waits until layer 2 has these problems.
    pub(crate) fn has(&self, wanted: &[Problem]) {
        let what = format!("{wanted:?}");
        eventually(&what, || self.problems() == wanted);
    }

    /// Waits for the log line `event` with `value` in one of its fields, and removes it.
    pub(crate) fn logged(&self, event: &str, value: &str) {
        let what = format!("{event} {value}");
        eventually(&what, || self.log.find(event, value).is_some());
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        self.layer2.problems().borrow().clone()
    }

    pub(crate) fn counters(&self, ip: &str) -> layer2::Counters {
        let ip = ip.parse::<std::net::IpAddr>().unwrap();
        self.layer2
            .counters()
            .into_iter()
            .find(|(other, _)| *other == ip)
            .map(|(_, counters)| counters)
            .unwrap_or_default()
    }
}

pub(crate) fn pause() {
    thread::sleep(Duration::from_millis(2));
}

/// Waits until `condition` holds.
pub(crate) fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let end = now() + TIMEOUT;
    while !condition() {
        assert!(now() < end, "timeout: {what}");
        pause();
    }
}

/// Sets the receive buffer, beyond net.core.rmem_max.
#[expect(unsafe_code, reason = "SO_RCVBUFFORCE")]
fn set_receive_buffer(socket: &Socket, octets: libc::c_int) {
    // SAFETY: the kernel reads an int that lives through the call.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_RCVBUFFORCE,
            std::ptr::from_ref(&octets).cast(),
            u32::try_from(size_of::<libc::c_int>()).unwrap(),
        )
    };
    assert_eq!(result, 0, "{}", io::Error::last_os_error());
}

/// A raw socket.
pub(crate) struct Tap {
    socket: Socket,
}

impl Tap {
    #[expect(unsafe_code, reason = "sockaddr_ll")]
    fn open(index: u32) -> Self {
        let all = u16::try_from(libc::ETH_P_ALL).unwrap();
        let socket = Socket::new(
            Domain::PACKET,
            Type::RAW.cloexec(),
            Some(Protocol::from(i32::from(all.to_be()))),
        )
        .unwrap();
        set_receive_buffer(&socket, 64 << 20);
        // SAFETY: a sockaddr_ll fits into the storage, and its length is given.
        let ((), address) = unsafe {
            SockAddr::try_init(|storage, length| {
                let address = storage.cast::<libc::sockaddr_ll>();
                (*address).sll_family = u16::try_from(libc::AF_PACKET).unwrap();
                (*address).sll_protocol = all.to_be();
                (*address).sll_ifindex = i32::try_from(index).unwrap();
                *length = u32::try_from(size_of::<libc::sockaddr_ll>()).unwrap();
                Ok(())
            })
        }
        .unwrap();
        socket.bind(&address).unwrap();
        Self { socket }
    }

    pub(crate) fn send(&self, frame: &[u8]) {
        self.socket.send(frame).unwrap();
    }

    /// The next received frame before `end`.
    #[expect(unsafe_code, reason = "recvfrom with a sockaddr_ll")]
    fn next(&self, end: Instant) -> Option<Vec<u8>> {
        let mut buffer = vec![0_u8; 2048];
        loop {
            let left = end
                .checked_duration_since(now())?
                .max(Duration::from_millis(1));
            self.socket.set_read_timeout(Some(left)).unwrap();
            // SAFETY: recvfrom writes a sockaddr_ll of the length given, and at most the buffer.
            let received = unsafe {
                SockAddr::try_init(|storage, length| {
                    let received = libc::recvfrom(
                        self.socket.as_raw_fd(),
                        buffer.as_mut_ptr().cast(),
                        buffer.len(),
                        0,
                        storage.cast(),
                        length,
                    );
                    usize::try_from(received).map_err(|_| io::Error::last_os_error())
                })
            };
            let Ok((received, sender)) = received else {
                continue;
            };
            // SAFETY: the storage of a SockAddr is larger than a sockaddr_ll.
            let kind = unsafe { (*sender.as_ptr().cast::<libc::sockaddr_ll>()).sll_pkttype };
            if kind != libc::PACKET_OUTGOING {
                buffer.truncate(received);
                return Some(buffer);
            }
        }
    }

    /// Waits for a frame for which `wanted` returns something.
    pub(crate) fn find<T>(&self, what: &str, wanted: impl FnMut(&[u8]) -> Option<T>) -> T {
        let found = self.find_until(now() + TIMEOUT, wanted);
        found.unwrap_or_else(|| panic!("no {what} within {TIMEOUT:?}"))
    }

    pub(crate) fn find_until<T>(
        &self,
        end: Instant,
        mut wanted: impl FnMut(&[u8]) -> Option<T>,
    ) -> Option<T> {
        std::iter::from_fn(|| self.next(end)).find_map(|frame| wanted(&frame))
    }

    /// Waits for `count` frames for which `wanted` returns something, and returns them with their times.
    pub(crate) fn take<T>(
        &self,
        count: usize,
        mut wanted: impl FnMut(&[u8]) -> Option<T>,
    ) -> Vec<(Instant, T)> {
        (0..count)
            .map(|_| {
                self.find("further frame", |frame| {
                    wanted(frame).map(|found| (now(), found))
                })
            })
            .collect()
    }

    /// Drops all frames received so far.
    pub(crate) fn drain(&self) {
        let mut buffer = [0_u8; 64];
        self.socket.set_nonblocking(true).unwrap();
        while io::Read::read(&mut &self.socket, &mut buffer).is_ok() {}
        self.socket.set_nonblocking(false).unwrap();
    }

    /// All frames until `end` for which `wanted` returns something.
    pub(crate) fn collect<T>(
        &self,
        end: Instant,
        mut wanted: impl FnMut(&[u8]) -> Option<T>,
    ) -> Vec<(Instant, T)> {
        std::iter::from_fn(|| self.next(end))
            .filter_map(|frame| Some((now(), wanted(&frame)?)))
            .collect()
    }
}
