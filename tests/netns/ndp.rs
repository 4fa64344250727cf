//! IPv6: solicitations, duplicate address detection, groups.

use std::time::Duration;

use ferrolb_protocols::layer2::Counters;

use crate::frames::{Advertisement, OVERRIDE, SOLICITED, Solicitation, solicited_node};
use crate::world::{CLIENT, HOST, Lan, Running, Tap, eventually, mac, now};

const VIP: &str = "2001:db8::1:10";
const SOURCE: &str = "fe80::c1";

fn ready() -> (Lan, Tap, Running) {
    let lan = Lan::new();
    lan.host.ip("address add 2001:db8::2/64 dev eth0");
    let tap = lan.client.tap("eth0");
    let running = lan.host.layer2(&[]);
    running.logged("createNDPResponder", "eth0");
    running.announce(VIP);
    tap.find("burst", |frame| {
        Advertisement::read(frame).filter(|advertisement| advertisement.flags == OVERRIDE)
    });
    (lan, tap, running)
}

/// Waits for the last unsolicited advertisement.
fn announced(running: &Running) {
    eventually("five advertisements", || {
        running.counters(VIP).gratuitous_sent == 5
    });
}

fn groups(lan: &Lan) -> String {
    String::from_utf8_lossy(
        &lan.host
            .exec("ip", &["maddress", "show", "dev", "eth0"])
            .stdout,
    )
    .into_owned()
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn answers_each_solicitation_once() {
    let (_lan, tap, running) = ready();
    tap.send(&Solicitation::new(CLIENT, SOURCE, VIP).frame());
    let answer = tap.find("answer", Advertisement::read_answer);
    assert_eq!(
        answer,
        Advertisement {
            destination_mac: CLIENT,
            source_mac: HOST,
            source: VIP.parse().unwrap(),
            destination: SOURCE.parse().unwrap(),
            flags: SOLICITED | OVERRIDE,
            target: VIP.parse().unwrap(),
            link_layer: HOST,
        }
    );
    eventually("counted", || {
        let Counters {
            requests_received,
            responses_sent,
            ..
        } = running.counters(VIP);
        (requests_received, responses_sent) == (1, 1)
    });
}

/// A client that missed the failover has the previous node's MAC address, in state STALE.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn answer_replaces_stale_entry_of_linux() {
    let (lan, tap, running) = ready();
    lan.client.ip("address add 2001:db8::1:1/64 dev eth0");
    announced(&running);
    lan.client.ip(&format!(
        "neighbour replace {VIP} lladdr 02:00:00:00:00:77 dev eth0 nud stale"
    ));
    tap.send(&Solicitation::new(CLIENT, "2001:db8::1:1", VIP).frame());
    eventually("the new address", || {
        lan.client.neighbour(VIP).contains(&mac(HOST))
    });
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn answers_unicast_solicitation_without_option() {
    let (_lan, tap, _running) = ready();
    let solicitation = Solicitation {
        option: None,
        destination_mac: HOST,
        destination: VIP.parse().unwrap(),
        ..Solicitation::new(CLIENT, SOURCE, VIP)
    };
    tap.send(&solicitation.frame());
    let answer = tap.find("answer", Advertisement::read_answer);
    assert_eq!(
        (answer.destination_mac, answer.flags),
        (CLIENT, SOLICITED | OVERRIDE)
    );
    assert_eq!(answer.destination.to_string(), SOURCE);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn defends_address_against_duplicate_detection() {
    let (lan, tap, running) = ready();
    announced(&running);
    tap.drain();
    let probe = Solicitation {
        option: None,
        ..Solicitation::new(CLIENT, "::", VIP)
    };
    tap.send(&probe.frame());
    let answer = tap.find("defence", Advertisement::read);
    assert_eq!(answer.flags, OVERRIDE);
    assert_eq!(answer.destination.to_string(), "ff02::1");
    assert_eq!(answer.destination_mac, [0x33, 0x33, 0, 0, 0, 1]);
    assert_eq!(answer.target.to_string(), VIP);
    // The client's kernel detects the duplicate too.
    lan.client.write("net/ipv6/conf/all/accept_dad", "1");
    lan.client.write("net/ipv6/conf/eth0/accept_dad", "1");
    lan.client.ip(&format!("address add {VIP}/64 dev eth0"));
    eventually("dadfailed", || {
        let output = lan.client.exec("ip", &["address", "show", "dev", "eth0"]);
        String::from_utf8_lossy(&output.stdout).contains("dadfailed")
    });
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn sends_five_gratuitous_advertisements() {
    let lan = Lan::new();
    let tap = lan.client.tap("eth0");
    let running = lan.host.layer2(&[]);
    running.logged("createNDPResponder", "eth0");
    running.announce(VIP);
    let of_vip = |frame: &[u8]| {
        Advertisement::read(frame).filter(|advertisement| advertisement.target.to_string() == VIP)
    };
    let seen = tap.take(5, of_vip);
    let further = tap.find_until(now() + Duration::from_millis(1500), of_vip);
    assert!(further.is_none(), "{further:?}");
    for (_, advertisement) in seen {
        assert_eq!(advertisement.flags, OVERRIDE);
        assert_eq!(advertisement.destination.to_string(), "ff02::1");
        assert_eq!(advertisement.link_layer, HOST);
    }
    assert_eq!(running.counters(VIP).gratuitous_sent, 5);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn joins_and_leaves_solicited_node_groups() {
    let (lan, _tap, running) = ready();
    let group = solicited_node(VIP.parse().unwrap()).to_string();
    eventually("joined", || groups(&lan).contains(&group));
    // The same group: the last 24 bits are equal.
    running.announce("2001:db8:1::1:10");
    running.announce("2001:db8::2:20");
    let second = solicited_node("2001:db8::2:20".parse().unwrap()).to_string();
    eventually("second joined", || groups(&lan).contains(&second));
    running.withdraw(VIP);
    running.withdraw("2001:db8::2:20");
    eventually("second left", || !groups(&lan).contains(&second));
    assert!(
        groups(&lan).contains(&group),
        "still needed by the other address"
    );

    // An interface that is added later joins all groups, unless it is that of a pod.
    let [on_eth1, on_eth2, on_pod] = ["eth1", "eth2", "pod"].map(|name| {
        let group = &group;
        let lan = &lan;
        move || {
            let output = lan.host.exec("ip", &["maddress", "show", "dev", name]);
            String::from_utf8_lossy(&output.stdout).contains(group)
        }
    });
    for (number, name) in [(2, "pod"), (3, "eth1"), (4, "eth2")] {
        lan.cable(
            name,
            [2, 0, 0, 0, 0, 0xa0 + number],
            [2, 0, 0, 0, 0, 0xc0 + number],
        );
        running.logged("createNDPResponder", name);
    }
    lan.host.ip("address add 2001:db8:1::2/64 dev eth1");
    eventually("joined on eth1", on_eth1);
    running.announce_on("2001:db8::3:30", "eth2");
    eventually("joined on eth2", on_eth2);
    assert!(!on_pod());
    // There, solicitations arrive nevertheless.
    let tap = lan.client.tap("pod");
    tap.send(&Solicitation::new([2, 0, 0, 0, 0, 0xc2], SOURCE, "2001:db8:1::1:10").frame());
    tap.find("answer", Advertisement::read_answer);

    running.withdraw("2001:db8:1::1:10");
    eventually("left by the last", || {
        !groups(&lan).contains(&group) && !on_eth1()
    });
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn joins_thousands_of_groups() {
    let (lan, _tap, running) = ready();
    for low in 0..2000_u32 {
        running.announce(&format!(
            "2001:db8::{:x}:{:x}",
            0x100 + low / 256,
            0x1000 + low % 256
        ));
    }
    eventually("2,001 groups", || {
        groups(&lan).matches("ff02::1:ff").count() >= 2000
    });
    assert_eq!(running.log.find("joinGroup", ""), None);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn ndisc6_gets_one_reply() {
    let (lan, _tap, _running) = ready();
    let output = lan
        .client
        .exec("ndisc6", &["-m", "-r", "1", "-w", "500", VIP, "eth0"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}");
    assert_eq!(
        text.matches("Target link-layer address: 02:00:00:00:00:A1")
            .count(),
        1,
        "{text}"
    );
}
