//! A second port on the clients' LAN that has no address. With a reverse path filter, the kernel drops all IPv4 packets there.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use ferrolb_protocols::layer2::{Command, Problem};

use crate::frames::{Advertisement, Arp};
use crate::old_kernel::without_filtered_dumps;
use crate::world::{CLIENT, HOST, Lan, Mac, Running, TIMEOUT, Tap, eventually, mac, now};

const VIP: &str = "192.0.2.10";
const SPARE: Mac = [2, 0, 0, 0, 0, 0xa2];

/// The gratuitous packets of one IP on one interface: five rounds, each with a request and a reply.
const BURST: usize = 10;

/// How long a frame may take that was sent before one that has arrived.
const IN_FLIGHT: Duration = Duration::from_millis(300);

/// A host whose `eth0` has the subnet of [`VIP`], and whose `spare` has no address.
fn lan(rp_filter: &str) -> Lan {
    let lan = Lan::new();
    lan.cable("spare", SPARE, [2, 0, 0, 0, 0, 0xc2]);
    lan.host.ip("address add 192.0.2.1/24 dev eth0");
    lan.host.write("net/ipv4/conf/all/rp_filter", "0");
    lan.host.write("net/ipv4/conf/spare/rp_filter", rp_filter);
    lan
}

fn add_routes_of_the_main_port(lan: &Lan, count: u16) {
    let routes: String = (0..count)
        .map(u16::to_be_bytes)
        .map(|[high, low]| format!("route add 10.{high}.{low}.0/24 via 192.0.2.2\n"))
        .collect();
    let batch = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&batch, routes).unwrap();
    lan.host.ip(&format!("-batch {}", batch.path().display()));
}

/// The client's ends of both cables, and layer 2 with [`VIP`].
struct Ports {
    lan: Lan,
    main: Tap,
    spare: Tap,
    running: Running,
}

impl Ports {
    fn new(lan: Lan) -> Self {
        Self::with(lan, &[], None)
    }

    fn with(lan: Lan, interfaces: &[&str], command: Option<Command>) -> Self {
        let (main, spare) = (lan.client.tap("eth0"), lan.client.tap("spare"));
        let running = lan.host.layer2(interfaces);
        running.logged("createARPResponder", "spare");
        if let Some(command) = command {
            running.layer2.send(command);
        }
        running.announce(VIP);
        Self {
            lan,
            main,
            spare,
            running,
        }
    }

    /// Ports whose first burst is over.
    fn silent() -> Self {
        let ports = Self::new(lan("2"));
        ports.assert_burst_only_on_the_main_port();
        ports
    }

    #[track_caller]
    fn assert_burst_only_on_the_main_port(&self) {
        self.main.take(BURST, Arp::read_gratuitous);
        self.assert_no_gratuitous_on_the_spare_port(IN_FLIGHT);
    }

    #[track_caller]
    fn assert_no_gratuitous_on_the_spare_port(&self, time: Duration) {
        assert_eq!(
            self.spare.find_until(now() + time, Arp::read_gratuitous),
            None
        );
    }

    /// One thread replies on both ports, in the order of the requests.
    #[track_caller]
    fn assert_only_the_main_port_replies(&self) {
        self.spare.drain();
        self.spare.send(&request(VIP));
        assert_eq!(ask(&self.main, VIP).source, HOST);
        let reply = self.spare.find_until(now() + IN_FLIGHT, Arp::read_answer);
        assert_eq!(reply, None);
    }

    #[track_caller]
    fn assert_spare_port_announces(&self) {
        assert_eq!(self.spare.find("burst", Arp::read_gratuitous).source, SPARE);
        assert_eq!(ask(&self.spare, VIP).source, SPARE);
    }

    /// A change of any interface makes the speaker read the sysctls at once.
    fn set_rp_filter(&self, value: &str) {
        self.lan.host.write("net/ipv4/conf/spare/rp_filter", value);
        self.lan
            .host
            .ip(&format!("address add 10.0.0.1{value}/32 dev lo"));
    }
}

fn request(ip: &str) -> Vec<u8> {
    Arp::request(CLIENT, "192.0.2.2", ip).frame()
}

fn ask(tap: &Tap, ip: &str) -> Arp {
    let ask = |_| {
        tap.send(&request(ip));
        tap.find_until(now() + Duration::from_secs(1), Arp::read_answer)
    };
    (0..TIMEOUT.as_secs()).find_map(ask).unwrap()
}

/// A Linux bridge floods its newest port first, and the client keeps the MAC address of the first reply.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn all_connections_work_whichever_port_gets_a_request_first() {
    for rp_filter in ["0", "1", "2"] {
        for order in [["eth0", "spare"], ["spare", "eth0"]] {
            let lan = lan(rp_filter);
            lan.client
                .ip("link add switch up type bridge forward_delay 0");
            lan.client.unfilter_bridges();
            for port in order {
                lan.client.ip(&format!("link set {port} master switch"));
            }
            lan.client.ip("address add 192.0.2.2/24 dev switch");
            // The kernel serves the IP, and leaves ARP to the speaker.
            lan.host.write("net/ipv4/conf/all/arp_ignore", "1");
            lan.host.ip(&format!("address add {VIP}/32 dev lo"));
            let server = lan.host.enter(|| TcpListener::bind((VIP, 0)).unwrap());
            let service: SocketAddr = server.local_addr().unwrap();
            let ports = Ports::new(lan);
            ports.main.find("burst", Arp::read_gratuitous);

            let client = &ports.lan.client;
            for _ in 0..20 {
                client.ip("neighbour flush dev switch");
                let connect = || TcpStream::connect_timeout(&service, Duration::from_secs(20));
                let connected = client.enter(connect);
                let entry = client.neighbour(VIP);
                assert!(connected.is_ok(), "{rp_filter}, {order:?}: {entry}");
                assert!(rp_filter == "0" || entry.contains(&mac(HOST)), "{entry}");
            }
            let has_replied = ports.spare.find_until(now() + IN_FLIGHT, Arp::read_answer);
            assert_eq!(has_replied.is_some(), rp_filter == "0", "{order:?}");
        }
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn filter_of_all_interfaces_counts_too() {
    let lan = lan("0");
    lan.host.write("net/ipv4/conf/all/rp_filter", "1");
    let ports = Ports::new(lan);
    ports.assert_burst_only_on_the_main_port();
    ports.assert_only_the_main_port_replies();
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn port_that_may_accept_packets_announces() {
    for command in [
        "address add 198.51.100.1/24 dev spare",
        "address add 198.51.100.1/32 dev spare",
        "address add 169.254.0.1/16 dev spare",
        "route add 198.51.100.0/24 dev spare",
        "route add default via 192.0.2.2 dev spare onlink table 200",
        "route add 198.51.100.0/24 nexthop via 192.0.2.2 dev eth0 nexthop via 192.0.2.3 dev spare onlink",
    ] {
        let lan = lan("2");
        lan.host.ip(command);
        Ports::new(lan).assert_spare_port_announces();
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn routes_of_other_interfaces_do_not_count() {
    let lan = lan("2");
    // More than the speaker reads of a whole table.
    add_routes_of_the_main_port(&lan, 5000);
    lan.host.ip("route add blackhole 10.244.0.0/26");
    lan.host
        .ip("route add default nexthop via 192.0.2.2 nexthop via 192.0.2.3");
    lan.host.ip("address add 2001:db8::1/64 dev spare nodad");
    Ports::new(lan).assert_only_the_main_port_replies();
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn port_is_silent_on_an_old_kernel() {
    without_filtered_dumps(|| {
        let lan = lan("2");
        add_routes_of_the_main_port(&lan, 1900);
        lan.host.ip("route add blackhole 10.244.0.0/26");
        Ports::new(lan).assert_only_the_main_port_replies();
    });
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn port_announces_if_an_old_kernel_leaves_its_routes_in_doubt() {
    without_filtered_dumps(|| {
        for command in [
            "route add 198.51.100.0/24 dev spare",
            "route add default nexthop via 192.0.2.2 nexthop via 192.0.2.3",
        ] {
            let lan = lan("2");
            lan.host.ip(command);
            Ports::new(lan).assert_spare_port_announces();
        }

        let lan = lan("2");
        add_routes_of_the_main_port(&lan, 2000);
        Ports::new(lan).assert_spare_port_announces();
    });
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn port_announces_an_ip_that_no_other_interface_serves() {
    let ports = Ports::silent();
    let other = "198.51.100.10";
    ports.running.announce(other);
    let first = ports.spare.find("burst", Arp::read_gratuitous);
    assert_eq!(first.sender.1.to_string(), other);
    assert_eq!(ask(&ports.spare, other).source, SPARE);

    Ports::with(lan("2"), &["^eth0$"], None).assert_spare_port_announces();

    let without_arp = lan("2");
    without_arp.host.ip("link set eth0 arp off");
    Ports::new(without_arp).assert_spare_port_announces();
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn port_that_the_user_asks_for_announces() {
    let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
    for command in [
        Command::UseInterfaces(names(&["eth0", "spare"])),
        Command::UseSparePorts(Some(names(&["spare"]).into_iter().collect())),
        Command::UseSparePorts(None),
    ] {
        Ports::with(lan("2"), &[], Some(command)).assert_spare_port_announces();
    }
    Ports::with(lan("2"), &["eth0", "spare"], None).assert_spare_port_announces();

    let other_name = Command::UseSparePorts(Some(names(&["eth0"]).into_iter().collect()));
    Ports::with(lan("2"), &[], Some(other_name)).assert_only_the_main_port_replies();
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn port_keeps_its_probes_and_ipv6() {
    let ports = Ports::new(lan("2"));
    let is_probe = |arp: &Arp| arp.sender.1.is_unspecified() && arp.target.1.to_string() == VIP;
    ports
        .spare
        .find("probe", |frame| Arp::read(frame).filter(is_probe));
    ports
        .lan
        .host
        .ip("address add 2001:db8::1/64 dev eth0 nodad");
    ports.running.announce("2001:db8::10");
    ports.spare.find("advertisement", Advertisement::read);
}

/// systemd-networkd and NetworkManager remove the address of a port without a carrier.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn port_replies_but_draws_no_clients_while_the_other_one_has_no_carrier() {
    let ports = Ports::silent();
    ports.lan.client.ip("link set eth0 down");
    assert_eq!(ask(&ports.spare, VIP).source, SPARE);
    ports.lan.host.ip("address flush dev eth0");
    ports.running.announce("192.0.2.11");
    ports.running.layer2.send(Command::AnnounceAgain);
    ports.running.refresh_every(Duration::from_millis(100));
    ports.assert_no_gratuitous_on_the_spare_port(Duration::from_secs(2));
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn port_sends_gratuitous_arp_once_it_stops_dropping_packets() {
    let ports = Ports::silent();
    ports.set_rp_filter("0");
    ports.assert_spare_port_announces();

    let ports = Ports::silent();
    ports.lan.host.ip("address add 192.0.2.3/24 dev spare");
    ports.assert_spare_port_announces();
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn other_port_corrects_the_clients_when_the_spare_port_falls_silent() {
    let ports = Ports::new(lan("0"));
    for tap in [&ports.main, &ports.spare] {
        tap.take(BURST, Arp::read_gratuitous);
    }
    ports.set_rp_filter("2");
    ports.assert_burst_only_on_the_main_port();
    ports.assert_only_the_main_port_replies();
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn report_of_dropped_requests_ends_when_the_port_falls_silent() {
    let ports = Ports::with(lan("2"), &[], Some(Command::UseSparePorts(None)));
    ask(&ports.spare, VIP);
    ports.set_rp_filter("2");
    eventually("the dropped requests are reported", || {
        matches!(
            ports.running.problems()[..],
            [Problem::RequestsDropped { .. }]
        )
    });
    for tap in [&ports.main, &ports.spare] {
        tap.drain();
    }
    let default = Command::UseSparePorts(Some([].into()));
    ports.running.layer2.send(default);
    ports.running.has(&[]);
    ports.main.find("burst", Arp::read_gratuitous);
    ports.assert_only_the_main_port_replies();
}

mod needs_vrf {
    use super::*;

    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn port_in_a_vrf_announces() {
        let lan = lan("2");
        lan.host.ip("link add name blue up type vrf table 10");
        lan.host.ip("link set spare master blue");
        Ports::new(lan).assert_spare_port_announces();
    }
}
