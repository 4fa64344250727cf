//! Other hosts that claim an announced address, and forged frames.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ferrolb_protocols::layer2::{MacAddr, Problem};

use crate::frames::{Arp, forged_advertisement};
use crate::lan::{Lan, Node};
use crate::world::{self, CLIENT, HOST, Mac, TIMEOUT, eventually, now};

const POOL: &str = "address-pools:\n- {name: d, protocol: layer2, addresses: [172.31.0.128/28, 'fd31::80-fd31::8f']}\n";
const VIP: &str = "172.31.0.128";
const VIP6: &str = "fd31::80";

fn serve(lan: &mut Lan, address: &str) {
    lan.serve(address, address, false);
    lan.set_endpoints(address, &["node-1".to_owned(), "node-2".to_owned()], &[]);
}

/// The Warning Events of a node, without those of reachability probes.
///
/// These Services have no backends, and the probes report that after about 30 s.
fn warnings_of(node: &Node) -> Vec<(&'static str, String)> {
    let mut warnings = node.events.warnings();
    warnings.retain(|(reason, _)| *reason != "NoAnswer");
    warnings
}

/// Waits until each address has one owner, and returns them.
fn owners(lan: &Lan, addresses: &[String]) -> BTreeMap<String, Vec<String>> {
    let mut owners = BTreeMap::new();
    eventually("one owner for each address", || {
        owners = lan.owners(addresses);
        owners.len() == addresses.len() && owners.values().all(|nodes| nodes.len() == 1)
    });
    owners
}

/// Frames that claim `address` for the host with this MAC address.
fn forged(address: &str, mac: Mac) -> Vec<Vec<u8>> {
    match address.parse().unwrap() {
        IpAddr::V4(_) => {
            let request = Arp {
                source: CLIENT,
                ..Arp::request(mac, address, address)
            };
            let reply = Arp {
                operation: 2,
                ..request
            };
            let other_request = Arp {
                target: ([0; 6], "172.31.0.99".parse().unwrap()),
                ..request
            };
            [request, reply, other_request]
                .map(|arp| arp.frame())
                .to_vec()
        }
        IpAddr::V6(ip) => vec![forged_advertisement(CLIENT, mac, ip)],
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn forged_frames_do_not_stop_announcements() {
    let mut lan = Lan::with_speakers(3, POOL);
    let mut addresses: Vec<String> = (128..136).map(|i| format!("172.31.0.{i}")).collect();
    addresses.extend([VIP6.to_owned(), "fd31::81".to_owned()]);
    for address in &addresses {
        serve(&mut lan, address);
    }
    owners(&lan, &addresses);
    // Speakers report no conflicts while they count as joining, which takes 30 s.
    let joined = now() + Duration::from_secs(32);
    while now() < joined {
        world::pause();
    }
    lan.die(2);
    let survivors = |nodes: &Vec<String>| !nodes.contains(&"node-3".to_owned());
    eventually("addresses have moved", || {
        owners(&lan, &addresses).values().all(survivors)
    });
    let expected = owners(&lan, &addresses);
    let macs: Vec<Mac> = lan
        .nodes
        .iter()
        .map(|node| node.mac)
        .chain([CLIENT])
        .collect();
    let end = now() + Duration::from_secs(10);
    while now() < end {
        for address in &addresses {
            for mac in &macs {
                for frame in forged(address, *mac) {
                    lan.tap.send(&frame);
                }
            }
        }
        assert_eq!(lan.owners_by(&addresses, now() + TIMEOUT), expected);
    }
    // The frames with the MAC address of the dead node count as one conflict of the nodes, and the others as one for each Service. The
    // last frame decides, so a conflict can change its kind, but it is not reported for each frame.
    for node in &lan.nodes[..2] {
        let warnings = warnings_of(node);
        let own = expected
            .values()
            .filter(|nodes| nodes[0] == node.name)
            .count();
        assert_eq!(warnings.is_empty(), own == 0, "{warnings:?}");
        assert!(warnings.len() <= 3 * own, "{warnings:?}");
        assert!(
            warnings
                .iter()
                .all(|(reason, _)| *reason == "AddressConflict")
        );
    }
}

/// Another host gets the address, before or after it is announced. This is reported once. In the first case, the address is announced
/// when the host has given it up.
fn reports_other_host(address: &str, before: bool) {
    let mut lan = Lan::with_speakers(2, POOL);
    for (i, node) in lan.nodes.iter().enumerate() {
        node.namespace
            .ip(&format!("addr add fd31::1{i}/64 dev eth0 nodad"));
    }
    let (prefix, nodad) = if address.contains(':') {
        (128, "nodad")
    } else {
        (32, "")
    };
    let add_address = |lan: &Lan| {
        lan.client
            .ip(&format!("addr add {address}/{prefix} dev eth0 {nodad}"));
    };
    if before {
        add_address(&lan);
    }
    serve(&mut lan, address);
    if !before {
        owners(&lan, &[address.to_owned()]);
        add_address(&lan);
        lan.tap
            .send(&Arp::request(CLIENT, address, address).frame());
    }
    let warnings = |lan: &Lan| {
        let all = lan.nodes.iter().flat_map(warnings_of);
        all.collect::<Vec<_>>()
    };
    eventually("the conflict is reported", || !warnings(&lan).is_empty());
    let end = now() + Duration::from_secs(4);
    while now() < end {
        world::pause();
    }
    let reported = warnings(&lan);
    let [(reason, message)] = &reported[..] else {
        panic!("{reported:?}");
    };
    assert_eq!(*reason, "AddressConflict");
    assert!(message.contains("02:00:00:00:00:c1"), "{message}");
    let addresses = [address.to_owned()];
    if before {
        assert_eq!(lan.owners(&addresses), BTreeMap::new());
        lan.client
            .ip(&format!("addr del {address}/{prefix} dev eth0"));
    }
    owners(&lan, &addresses);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn reports_host_that_takes_an_announced_address() {
    reports_other_host(VIP, false);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn names_the_node_that_has_the_address_of_another() {
    let mut lan = Lan::with_speakers(2, POOL);
    serve(&mut lan, VIP);
    let owners = owners(&lan, &[VIP.to_owned()]);
    let mut nodes = lan.nodes.iter();
    let other = nodes.find(|node| node.name != owners[VIP][0]).unwrap();
    other.namespace.ip(&format!("addr add {VIP}/32 dev eth0"));
    eventually("the node is named", || {
        let mut warnings = other.events.warnings().into_iter();
        warnings.any(|(reason, text)| reason == "AddressOnHost" && text.contains(&other.name))
    });
}

/// The speakers lose each other while ARP still works, as in the seconds after a link has returned.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn partition_is_reported_once_for_each_node_and_names_the_other_one() {
    let mut lan = Lan::with_speakers(2, POOL);
    let addresses: Vec<String> = (128..136).map(|i| format!("172.31.0.{i}")).collect();
    for address in &addresses {
        serve(&mut lan, address);
    }
    owners(&lan, &addresses);
    let conflicts = |node: &Node| {
        let mut warnings = node.events.warnings();
        warnings.retain(|(reason, _)| *reason == "AddressConflict");
        warnings
    };
    let first = &lan.nodes[0];
    first.namespace.ip("route add blackhole 172.31.0.12");
    eventually("the speakers report the partition", || {
        lan.nodes.iter().all(|node| !conflicts(node).is_empty())
    });
    first.namespace.ip("route del blackhole 172.31.0.12");
    owners(&lan, &addresses);
    for (node, other) in lan.nodes.iter().zip(["node-2", "node-1"]) {
        let reported = conflicts(node);
        let [(_, message)] = &reported[..] else {
            panic!("{reported:?}");
        };
        let expected = format!("lost contact with node {other}");
        assert!(message.contains(&expected), "{message}");
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn does_not_take_the_address_of_a_host() {
    reports_other_host(VIP, true);
    reports_other_host(VIP6, true);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn answers_only_requests_while_handing_over() {
    let lan = world::Lan::new();
    let tap = lan.client.tap("eth0");
    let running = lan.host.layer2(&[]);
    running.announce(VIP);
    tap.find("the burst", Arp::read_gratuitous);
    let announcement = Arp::request(CLIENT, VIP, VIP).frame();
    let mut requests = 0;
    // Replies come in order, and each request has its own sender address.
    let mut announcement_is_answered = || {
        requests += 1;
        let sender = format!("172.31.{}.{}", 1 + requests / 250, 1 + requests % 250);
        tap.send(&announcement);
        tap.send(&Arp::request(CLIENT, &sender, VIP).frame());
        let mut answered = false;
        tap.find("an answer to the request", |frame| {
            let arp = Arp::read(frame)?;
            if arp.operation != 2 || arp.destination != CLIENT {
                return None;
            }
            assert_eq!(arp.sender, (HOST, VIP.parse().unwrap()));
            let target = arp.target.1.to_string();
            answered |= target == VIP;
            (target == sender).then_some(())
        });
        answered
    };
    assert!(
        announcement_is_answered(),
        "announcements of other hosts are answered as requests"
    );
    running.hand_over();
    eventually("announcements have no answer", || {
        !announcement_is_answered()
    });
    let end = now() + Duration::from_secs(4);
    while now() < end {
        assert!(!announcement_is_answered());
        world::pause();
    }
    assert_eq!(running.problems(), []);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn handover_is_not_a_conflict() {
    let mut lan = Lan::with_speakers(3, POOL);
    for i in 0..8 {
        serve(&mut lan, &format!("172.31.0.{}", 128 + i));
    }
    let addresses: Vec<String> = (0..8).map(|i| format!("172.31.0.{}", 128 + i)).collect();
    let all = |lan: &Lan| {
        let owners = lan.owners(&addresses);
        owners.len() == 8 && owners.values().all(|nodes| nodes.len() == 1)
    };
    eventually("owners", || all(&lan));
    lan.terminate(1);
    eventually("owners without one", || all(&lan));
    lan.start(1);
    lan.agree();
    eventually("owners with it again", || all(&lan));
    lan.die(2);
    eventually("owners after a death", || all(&lan));
    lan.start(2);
    lan.agree();
    let end = now() + Duration::from_secs(7);
    while now() < end {
        crate::world::pause();
    }
    for node in &lan.nodes {
        assert_eq!(warnings_of(node), []);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn conflict_ends_with_the_announcement() {
    let lan = world::Lan::new();
    let running = lan.host.layer2(&[]);
    let tap = lan.client.tap("eth0");
    running.announce(VIP);
    tap.find("burst", Arp::read_gratuitous);
    lan.client.ip(&format!("addr add {VIP}/32 dev eth0"));
    tap.send(&Arp::request(CLIENT, VIP, VIP).frame());
    running.has(&[Problem::AddressConflict {
        address: VIP.parse().unwrap(),
        mac: MacAddr::from(CLIENT),
        interface: "eth0".to_owned(),
    }]);
    running.withdraw(VIP);
    running.has(&[]);
}

/// Another speaker announces the IP for a moment, as after a stale watch event.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn announces_again_when_a_claim_has_ended_but_not_while_a_device_replies() {
    let lan = world::Lan::new();
    let running = lan.host.layer2(&[]);
    let tap = lan.client.tap("eth0");
    let ours = |frame: &[u8]| Arp::read_gratuitous(frame).filter(|arp| arp.sender.0 == HOST);
    // Five rounds, each with a request and a reply.
    let packets = 10;
    running.announce(VIP);
    tap.take(packets, ours);
    let claim = Arp::request(CLIENT, VIP, VIP).frame();
    tap.send(&claim);
    tap.take(packets, ours);

    lan.client.ip(&format!("addr add {VIP}/32 dev eth0"));
    tap.send(&claim);
    let sent = tap.collect(now() + Duration::from_secs(20), ours);
    assert_eq!(sent.len(), 0);
    lan.client.ip(&format!("addr del {VIP}/32 dev eth0"));
    tap.take(packets, ours);
}
