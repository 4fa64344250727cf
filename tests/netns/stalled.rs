//! An interface that does not transmit must not affect the others.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ferrolb::net::layer2::probe::probe;
use ferrolb::net::layer2::tester::Tester;
use ferrolb_core::speaker::conflicts::prober::Timing;
use ferrolb_protocols::layer2::client::Test;

use crate::frames::{Advertisement, Arp, Solicitation};
use crate::world::{CLIENT, Lan, Tap, eventually};

/// The frames for so many IPs exceed the send buffer of a socket several times.
const IPS: u32 = 1500;

/// The subnet of `usb0`, whose IPs sort before those of `eth0`.
const STALLED: Ipv4Addr = Ipv4Addr::new(10, 1, 0, 0);
const HEALTHY: Ipv4Addr = Ipv4Addr::new(10, 2, 0, 0);

/// `eth0` works. `usb0` has a carrier, but its queue stands still.
fn with_stalled_interface() -> (Lan, Tap) {
    let lan = Lan::new();
    lan.cable("usb0", [2, 0, 0, 0, 0, 0xa2], [2, 0, 0, 0, 0, 0xc2]);
    lan.host.ip("address add 10.1.255.1/16 dev usb0");
    lan.host.ip("address add 10.2.255.1/16 dev eth0");
    let queue = "qdisc add dev usb0 root tbf rate 8bit burst 1600 limit 10000000";
    let output = lan.host.exec("tc", &queue.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{output:?}");
    let tap = lan.client.tap("eth0");
    (lan, tap)
}

fn ips(subnet: Ipv4Addr, count: u32) -> impl Iterator<Item = Ipv4Addr> {
    (1..=count).map(move |number| Ipv4Addr::from_bits(subnet.to_bits() + number))
}

/// The IPs of both subnets, with the only healthy one at the end.
fn probed_ips() -> Vec<IpAddr> {
    let all = ips(STALLED, IPS).chain(ips(HEALTHY, 1));
    all.map(IpAddr::V4).collect()
}

/// The host's packet sockets without a protocol, which only send.
fn send_only_sockets(lan: &Lan) -> usize {
    let table = lan.host.exec("cat", &["/proc/net/packet"]).stdout;
    String::from_utf8(table)
        .unwrap()
        .lines()
        .filter(|line| line.split_whitespace().nth(3) == Some("0000"))
        .count()
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn healthy_interface_gets_all_announcements_and_replies() {
    let (lan, tap) = with_stalled_interface();
    let running = lan.host.layer2(&[]);
    running.logged("createNDPResponder", "eth0");
    running.logged("createNDPResponder", "usb0");
    let mut unannounced: BTreeSet<Ipv4Addr> = ips(HEALTHY, IPS).collect();
    for ip in &unannounced {
        running.announce(&ip.to_string());
    }
    tap.find("gratuitous ARP for each IP", |frame| {
        unannounced.remove(&Arp::read_gratuitous(frame)?.sender.1);
        unannounced.is_empty().then_some(())
    });
    tap.send(&Arp::request(CLIENT, "10.2.255.2", "10.2.0.1").frame());
    tap.find("ARP reply", Arp::read_answer);

    running.announce("2001:db8::10");
    tap.find("unsolicited advertisement", Advertisement::read);
    tap.send(&Solicitation::new(CLIENT, "fe80::c1", "2001:db8::10").frame());
    tap.find("solicited advertisement", Advertisement::read_answer);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn healthy_interface_gets_its_conflict_probes() {
    let (lan, _tap) = with_stalled_interface();
    lan.client.ip("address add 10.2.0.1/16 dev eth0");
    let timing = Timing {
        requests: 1,
        timeout: Duration::from_secs(3),
    };
    let replies = lan.host.enter(|| probe(&probed_ips(), timing)).unwrap();
    let macs = &replies[&IpAddr::from([10, 2, 0, 1])].macs;
    assert_eq!(*macs, [CLIENT.into()].into());
    eventually("no socket", || send_only_sockets(&lan) == 0);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn healthy_interface_gets_its_reachability_probes() {
    let (lan, tap) = with_stalled_interface();
    let (tester, _reports) = lan.host.enter(Tester::start).unwrap();
    for ip in probed_ips() {
        tester.send(Test {
            ip,
            port: None,
            announcer: Default::default(),
        });
    }
    tap.find("probe", Arp::read);
    eventually("no socket", || send_only_sockets(&lan) == 0);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn only_existing_interfaces_that_are_not_of_pods_have_a_socket() {
    let lan = Lan::new();
    let pod = [2, 0, 0, 0, 0, 0xc3];
    lan.cable("cali0", [2, 0, 0, 0, 0, 0xa3], pod);
    let running = lan.host.layer2(&[]);
    running.announce("192.0.2.10");
    eventually("a socket for eth0", || send_only_sockets(&lan) == 1);
    let tap = lan.client.tap("cali0");
    tap.send(&Arp::request(pod, "10.244.0.2", "192.0.2.10").frame());
    tap.find("reply to the pod", Arp::read_answer);
    assert_eq!(send_only_sockets(&lan), 1);

    for _ in 0..3 {
        lan.cable("usb0", [2, 0, 0, 0, 0, 0xa2], [2, 0, 0, 0, 0, 0xc2]);
        eventually("a socket for usb0", || send_only_sockets(&lan) == 2);
        lan.host.ip("link delete usb0");
        eventually("no socket for usb0", || send_only_sockets(&lan) == 1);
    }
}
