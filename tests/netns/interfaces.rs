//! Interfaces that are added, changed and removed.

use std::time::Duration;

use crate::frames::{Arp, Solicitation};
use crate::world::{CLIENT, HOST, Lan, Mac, Running, TIMEOUT, Tap, eventually, mac, now};

const VIP: &str = "192.0.2.10";

/// Asks again until there is an answer, as clients do: Linux drops frames for a moment after a link has come up.
fn ask(tap: &Tap) -> Arp {
    let ask = |_| {
        tap.send(&Arp::request(CLIENT, "192.0.2.1", VIP).frame());
        tap.find_until(now() + Duration::from_secs(1), Arp::read_answer)
    };
    (0..TIMEOUT.as_secs()).find_map(ask).unwrap()
}

fn ready() -> (Lan, Tap, Running) {
    let lan = Lan::new();
    let tap = lan.client.tap("eth0");
    let running = lan.host.layer2(&[]);
    running.announce(VIP);
    running.logged("createARPResponder", "eth0");
    tap.find("burst", Arp::read_gratuitous);
    (lan, tap, running)
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn uses_interface_that_is_added_later() {
    let (lan, _tap, running) = ready();
    let here: Mac = [2, 0, 0, 0, 0, 0xa2];
    lan.cable("eth1", here, [2, 0, 0, 0, 0, 0xc2]);
    running.logged("createARPResponder", "eth1");
    let tap = lan.client.tap("eth1");
    // The tap may miss the first packets, but not the repetition.
    assert_eq!(tap.find("burst", Arp::read_gratuitous).source, here);
    assert_eq!(ask(&tap).source, here);
    lan.host.ip("link del eth1");
    running.logged("deleteARPResponder", "eth1");
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn answers_again_after_interface_was_down() {
    let (lan, tap, running) = ready();
    lan.host.ip("link set eth0 down");
    running.logged("deleteARPResponder", "eth0");
    lan.host.ip("link set eth0 up");
    running.logged("createARPResponder", "eth0");
    tap.find("burst", Arp::read_gratuitous);
    assert_eq!(ask(&tap).source, HOST);
    running.announce("2001:db8::10");
    running.logged("createNDPResponder", "eth0");
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn announces_again_after_cable_was_unplugged() {
    let (lan, _tap, running) = ready();
    lan.client.ip("link set eth0 down");
    eventually("no carrier", || {
        let output = lan.host.exec("cat", &["/sys/class/net/eth0/carrier"]);
        String::from_utf8_lossy(&output.stdout).trim() == "0"
    });
    let before = running.counters(VIP).gratuitous_sent;
    lan.client.ip("link set eth0 up");
    eventually("a new burst", || {
        running.counters(VIP).gratuitous_sent >= before + 10
    });
    // The old tap returns an error because its interface was down.
    let tap = lan.client.tap("eth0");
    assert_eq!(ask(&tap).source, HOST);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn other_interface_in_the_same_network_replaces_one_that_fails() {
    type Fail = fn(&Lan);
    let failures: [Fail; 3] = [
        |lan| lan.client.ip("link set eth1 down"),
        |lan| lan.host.ip("link set eth1 down"),
        |lan| lan.host.ip("link del eth1"),
    ];
    for fail in failures {
        let lan = Lan::new();
        lan.cable("eth1", [2, 0, 0, 0, 0, 0xa2], [2, 0, 0, 0, 0, 0xc2]);
        lan.cable("eth2", [2, 0, 0, 0, 0, 0xa3], [2, 0, 0, 0, 0, 0xc3]);
        lan.host.ip("address add 192.0.2.1/24 dev eth0");
        lan.host.ip("address add 192.0.2.2/24 dev eth1");
        lan.host.ip("address add 198.51.100.1/24 dev eth2");
        let running = lan.host.layer2(&[]);
        running.announce(VIP);
        eventually("all bursts", || running.counters(VIP).gratuitous_sent == 30);
        let (same, other) = (lan.client.tap("eth0"), lan.client.tap("eth2"));
        fail(&lan);
        assert_eq!(same.find("burst", Arp::read_gratuitous).source, HOST);
        let end = now() + Duration::from_millis(50);
        assert_eq!(other.collect(end, Arp::read_gratuitous).len(), 0);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn uses_new_mac_address_of_interface() {
    let (lan, tap, running) = ready();
    let moved: Mac = [2, 0, 0, 0, 0, 0xaa];
    lan.host
        .ip(&format!("link set eth0 address {}", mac(moved)));
    tap.find("burst from the new address", |frame| {
        Arp::read_gratuitous(frame).filter(|arp| arp.source == moved && arp.sender.0 == moved)
    });
    assert_eq!(ask(&tap).source, moved);
    tap.send(
        &Arp {
            destination: moved,
            ..Arp::request(CLIENT, "192.0.2.2", VIP)
        }
        .frame(),
    );
    tap.find("answer to a unicast", |frame| {
        Arp::read_answer(frame).filter(|arp| arp.target.1.to_string() == "192.0.2.2")
    });
    drop(running);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn answers_on_renamed_interface() {
    let (lan, tap, running) = ready();
    // Before Linux 6.3, only an interface that is down can be renamed.
    lan.host.ip("link set eth0 down");
    running.logged("deleteARPResponder", "eth0");
    lan.host.ip("link set eth0 name lan0");
    lan.host.ip("link set lan0 up");
    running.logged("createARPResponder", "lan0");
    assert_eq!(ask(&tap).source, HOST);
    lan.host.ip("link del lan0");
    running.logged("deleteARPResponder", "lan0");
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn bridge_answers_instead_of_its_port() {
    let (lan, tap, running) = ready();
    let bridge: Mac = [2, 0, 0, 0, 0, 0xb0];
    lan.host.ip(&format!(
        "link add name br0 address {} type bridge forward_delay 0",
        mac(bridge)
    ));
    lan.host.ip("link set br0 up");
    lan.host.ip("link set eth0 master br0");
    running.logged("deleteARPResponder", "eth0");
    running.logged("createARPResponder", "br0");
    tap.find("burst of the bridge", |frame| {
        Arp::read_gratuitous(frame).filter(|arp| arp.source == bridge)
    });
    let before = running.counters(VIP);
    assert_eq!(ask(&tap).source, bridge);
    eventually("counted", || {
        running.counters(VIP).responses_sent > before.responses_sent
    });
    assert_eq!(
        running.counters(VIP).requests_received,
        before.requests_received + 1,
        "one answer"
    );
    // As with bonds in mode balance-alb, neighbours may know the MAC address of the port.
    tap.send(
        &Arp {
            destination: HOST,
            ..Arp::request(CLIENT, "192.0.2.2", VIP)
        }
        .frame(),
    );
    assert_eq!(tap.find("answer", Arp::read_answer).source, bridge);
    lan.host.ip("link set eth0 nomaster");
    running.logged("createARPResponder", "eth0");
    assert_eq!(ask(&tap).source, HOST);
}

mod needs_vrf {
    use super::*;

    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn member_answers_itself() {
        let (lan, tap, running) = ready();
        lan.host.ip("link add name blue type vrf table 10");
        lan.host.ip("link set blue up");
        lan.host.ip("link set eth0 master blue");
        eventually("the master is known", || {
            let output = lan.host.exec("ip", &["-d", "link", "show", "eth0"]);
            String::from_utf8_lossy(&output.stdout).contains("vrf_slave")
        });
        assert_eq!(ask(&tap).source, HOST);
        assert_eq!(running.log.find("deleteARPResponder", ""), None);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn answers_only_on_configured_interfaces() {
    for interfaces in ["eth1", "^eth0$"] {
        let lan = Lan::new();
        lan.cable("eth1", [2, 0, 0, 0, 0, 0xa2], [2, 0, 0, 0, 0, 0xc2]);
        let (first, second) = (lan.client.tap("eth0"), lan.client.tap("eth1"));
        let running = lan.host.layer2(&[interfaces]);
        running.announce(VIP);
        second.find("burst", Arp::read_gratuitous);
        first.send(&Arp::request(CLIENT, "192.0.2.1", VIP).frame());
        first.send(&Solicitation::new(CLIENT, "fe80::c1", "2001:db8::1").frame());
        ask(&second);
        let counters = running.counters(VIP);
        assert_eq!(counters.requests_received, 1);
        assert_eq!(running.log.find("createARPResponder", "eth0"), None);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn announces_address_only_on_its_interfaces() {
    let lan = Lan::new();
    let here: Mac = [2, 0, 0, 0, 0, 0xa2];
    lan.cable("eth1", here, [2, 0, 0, 0, 0, 0xc2]);
    let (first, second) = (lan.client.tap("eth0"), lan.client.tap("eth1"));
    let running = lan.host.layer2(&[]);
    running.logged("createARPResponder", "eth0");
    running.logged("createARPResponder", "eth1");
    running.announce_on(VIP, "eth1");
    second.find("burst", Arp::read_gratuitous);
    first.send(&Arp::request(CLIENT, "192.0.2.1", VIP).frame());
    assert_eq!(ask(&second).source, here);
    assert_eq!(running.counters(VIP).requests_received, 1);
    let seen = first.collect(now() + Duration::from_millis(50), |frame| {
        Arp::read_gratuitous(frame).or(Arp::read_answer(frame))
    });
    assert_eq!(seen.len(), 0, "{seen:?}");
    running.announce_on(VIP, "eth0");
    assert_eq!(
        first.find("burst", Arp::read_gratuitous).source,
        HOST,
        "the neighbours there learn the address"
    );
    assert_eq!(ask(&first).source, HOST);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn answers_while_many_interfaces_change() {
    let (lan, tap, running) = ready();
    for round in 0..3 {
        for number in 0..40 {
            lan.host.ip(&format!(
                "link add name v{round}x{number} type veth peer name w{round}x{number}"
            ));
            lan.host.ip(&format!("link set v{round}x{number} up"));
        }
        for number in 0..40 {
            lan.host.ip(&format!("link del v{round}x{number}"));
        }
        assert_eq!(ask(&tap).source, HOST);
    }
    lan.host.ip("link add name last type veth peer name tsal");
    lan.host.ip("link set last up");
    lan.host.ip("link set tsal up");
    running.logged("createARPResponder", "last");
    assert_eq!(ask(&tap).source, HOST);
}

/// Both cards of the host are in one LAN, so that it receives its own packets.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn counts_only_requests_of_others() {
    let lan = Lan::new();
    lan.cable("eth1", [2, 0, 0, 0, 0, 0xa2], [2, 0, 0, 0, 0, 0xc2]);
    lan.client.unfilter_bridges();
    lan.client
        .ip("link add name br0 type bridge forward_delay 0");
    lan.client.ip("link set br0 up");
    for port in ["eth0", "eth1"] {
        lan.client.ip(&format!("link set {port} master br0"));
    }
    let running = lan.host.layer2(&[]);
    for interface in ["eth0", "eth1"] {
        running.logged("createARPResponder", interface);
        running.logged("createNDPResponder", interface);
    }
    let tap = lan.client.tap("br0");
    for address in [VIP, "2001:db8::10"] {
        running.announce(address);
        eventually("announced on both", || {
            running.counters(address).gratuitous_sent >= 8
        });
        assert_eq!(running.counters(address).requests_received, 0, "{address}");
    }
    tap.send(&Arp::request(CLIENT, "192.0.2.1", VIP).frame());
    tap.send(&Solicitation::new(CLIENT, "fe80::c1", "2001:db8::10").frame());
    for address in [VIP, "2001:db8::10"] {
        eventually("counted", || {
            running.counters(address).requests_received > 0
        });
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn pods_get_replies_but_no_gratuitous_packets() {
    let (lan, _tap, running) = ready();
    let pod = "cali0123456789a";
    lan.cable(pod, [0xee; 6], [2, 0, 0, 0, 0, 0xc2]);
    let tap = lan.client.tap(pod);
    assert_eq!(ask(&tap).source, [0xee; 6]);
    running.announce("192.0.2.11");
    let quiet = now() + Duration::from_millis(1500);
    assert_eq!(tap.find_until(quiet, Arp::read_gratuitous), None);
    running.announce_on("192.0.2.12", pod);
    tap.find(
        "a burst on an interface that the user has named",
        Arp::read_gratuitous,
    );
}

mod needs_bond {
    use super::*;

    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn balance_alb_is_no_conflict_and_announces_after_a_port_fails() {
        let lan = Lan::new();
        lan.cable("eth1", [2, 0, 0, 0, 0, 0xa2], [2, 0, 0, 0, 0, 0xc2]);
        lan.host
            .ip("link add bond0 type bond mode balance-alb miimon 100");
        lan.client.ip("link add switch type bridge");
        for port in ["eth0", "eth1"] {
            lan.host.ip(&format!("link set {port} down"));
            lan.host.ip(&format!("link set {port} master bond0"));
            lan.client.ip(&format!("link set {port} master switch"));
        }
        lan.host.ip("link set bond0 up");
        lan.client.ip("link set switch up");
        let tap = lan.client.tap("switch");
        let running = lan.host.layer2(&[]);
        running.announce(VIP);
        tap.find("burst", Arp::read_gratuitous);

        // The bond rewrites replies to the MAC address of any port, and the switch floods them back.
        let mut rewritten = Arp::request([2, 0, 0, 0, 0, 0xa2], VIP, VIP);
        (rewritten.source, rewritten.operation) = (CLIENT, 2);
        for _ in 0..14 {
            tap.send(&rewritten.frame());
            std::thread::sleep(Duration::from_millis(500));
        }
        assert_eq!(running.problems(), []);

        let before = running.counters(VIP).gratuitous_sent;
        lan.client.ip("link set eth1 down");
        eventually("a new burst", || {
            running.counters(VIP).gratuitous_sent > before
        });
    }
}
