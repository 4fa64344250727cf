//! IPv4: requests, gratuitous packets, malformed frames.

use std::net::IpAddr;
use std::time::Duration;

use ferrolb_protocols::layer2::{Counters, arp};

use crate::frames::{Advertisement, Arp};
use crate::latency;
use crate::world::{CLIENT, HOST, Lan, Mac, eventually, mac, now};

const VIP: &str = "192.0.2.10";
/// Also announced. A request for it follows those that must not be answered: replies come in order.
const SENTINEL: &str = "192.0.2.99";

fn request(target: &str) -> Vec<u8> {
    Arp::request(CLIENT, "192.0.2.1", target).frame()
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn answers_each_request_once() {
    let lan = Lan::new();
    let tap = lan.client.tap("eth0");
    let running = lan.host.layer2(&[]);
    running.logged("createARPResponder", "eth0");
    running.announce(VIP);
    running.announce(SENTINEL);
    tap.find("burst", |frame| {
        Arp::read_gratuitous(frame).filter(|arp| arp.sender.1.to_string() == SENTINEL)
    });
    tap.send(&request(VIP));
    tap.send(&request(SENTINEL));
    let answer = tap.find("answer", Arp::read_answer);
    assert_eq!(
        answer,
        Arp {
            destination: CLIENT,
            source: HOST,
            operation: 2,
            sender: (HOST, VIP.parse().unwrap()),
            target: (CLIENT, "192.0.2.1".parse().unwrap()),
        }
    );
    let next = tap.find("answer for the sentinel", Arp::read_answer);
    assert_eq!(
        next.sender.1.to_string(),
        SENTINEL,
        "one answer for one request"
    );
    eventually("counted", || {
        let Counters {
            requests_received,
            responses_sent,
            ..
        } = running.counters(VIP);
        (requests_received, responses_sent) == (1, 1)
    });
    drop(running);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn ignores_requests_for_other_hosts_and_addresses() {
    let lan = Lan::new();
    let tap = lan.client.tap("eth0");
    let running = lan.host.layer2(&[]);
    running.announce(VIP);
    running.announce(SENTINEL);
    tap.find("burst", |frame| {
        Arp::read_gratuitous(frame).filter(|arp| arp.sender.1.to_string() == SENTINEL)
    });
    let template = Arp::request(CLIENT, "192.0.2.1", VIP);
    let other: Mac = [2, 0, 0, 0, 0, 0x77];
    for ignored in [
        Arp {
            target: ([0; 6], "192.0.2.11".parse().unwrap()),
            ..template
        },
        Arp {
            operation: 2,
            ..template
        },
        Arp {
            destination: other,
            ..template
        },
        Arp {
            sender: ([0xff; 6], template.sender.1),
            ..template
        },
    ] {
        tap.send(&ignored.frame());
    }
    // No interface of the host has this VLAN tag.
    let plain = template.frame();
    let mut tagged = plain[..12].to_vec();
    tagged.extend([0x81, 0, 0, 100]);
    tagged.extend(&plain[12..]);
    tap.send(&tagged);
    // A probe (RFC 5227) and a unicast request are answered.
    tap.send(
        &Arp {
            sender: (CLIENT, "0.0.0.0".parse().unwrap()),
            ..template
        }
        .frame(),
    );
    tap.send(
        &Arp {
            destination: HOST,
            ..template
        }
        .frame(),
    );
    tap.send(&request(SENTINEL));
    let answers: Vec<(String, String)> = (0..3)
        .map(|_| tap.find("answer", Arp::read_answer))
        .map(|arp| (arp.sender.1.to_string(), arp.target.1.to_string()))
        .collect();
    let want = [
        (VIP, "0.0.0.0"),
        (VIP, "192.0.2.1"),
        (SENTINEL, "192.0.2.1"),
    ];
    assert_eq!(
        answers,
        want.map(|(sender, target)| (sender.to_owned(), target.to_owned()))
    );
}

mod needs_vlan {
    use super::*;

    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn answers_only_in_its_vlan() {
        let lan = Lan::new();
        lan.host
            .ip("link add link eth0 name eth0.100 type vlan id 100");
        lan.host.ip("link set eth0.100 up");
        lan.client
            .ip("link add link eth0 name eth0.100 type vlan id 100");
        lan.client.ip("link set eth0.100 up");
        let tap = lan.client.tap("eth0.100");
        let untagged = lan.client.tap("eth0");
        let running = lan.host.layer2(&[]);
        running.logged("createARPResponder", "eth0.100");
        running.logged("createARPResponder", "eth0");
        running.announce(VIP);
        tap.find("burst", Arp::read_gratuitous);
        tap.send(&request(VIP));
        assert_eq!(tap.find("answer", Arp::read_answer).source, HOST);
        untagged.send(&request(VIP));
        // The tap on eth0 also sees the tagged frames, without their tags.
        for _ in 0..2 {
            untagged.find("answer", Arp::read_answer);
        }
        // A reply is counted only after it was sent.
        eventually("two requests and two replies are counted", || {
            let counters = running.counters(VIP);
            (counters.requests_received, counters.responses_sent) == (2, 2)
        });
    }
}

/// Linux ignores other replies within a second (LOCKTIME) of the last change.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn refreshes_each_address_with_one_frame() {
    const IPV6: &str = "2001:db8::10";
    let lan = Lan::new();
    let tap = lan.client.tap("eth0");
    let running = lan.host.layer2(&[]);
    running.logged("createARPResponder", "eth0");
    running.logged("createNDPResponder", "eth0");
    for (ip, burst) in [(VIP, 10), (SENTINEL, 10), (IPV6, 5)] {
        running.announce(ip);
        eventually("end of the burst", || {
            running.counters(ip).gratuitous_sent == burst
        });
    }
    tap.drain();
    running.refresh_every(Duration::from_millis(150));
    for ip in [VIP, SENTINEL, IPV6].repeat(5) {
        let found: IpAddr = tap.find("refresh", |frame| {
            let request = Arp::read_gratuitous(frame).map(|arp| {
                assert_eq!(arp.operation, arp::REQUEST);
                arp.sender.1.into()
            });
            request.or_else(|| Some(Advertisement::read(frame)?.target.into()))
        });
        assert_eq!(found.to_string(), ip);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn linux_accepts_gratuitous_reply_at_once() {
    let lan = Lan::new();
    lan.client.ip("address add 192.0.2.1/24 dev eth0");
    let tap = lan.host.tap("eth0");
    let owners: [Mac; 2] = [[2, 0, 0, 0, 0, 0x77], HOST];
    lan.client.ip(&format!(
        "neighbour replace {VIP} lladdr 02:00:00:00:00:66 dev eth0 nud stale"
    ));
    for owner in owners {
        let reply = arp::Arp::gratuitous(arp::REPLY, VIP.parse().unwrap(), owner.into());
        tap.send(&reply.encode());
        eventually("the new owner", || {
            lan.client.neighbour(VIP).contains(&mac(owner))
        });
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn stops_answering_for_withdrawn_address() {
    let lan = Lan::new();
    let tap = lan.client.tap("eth0");
    let running = lan.host.layer2(&[]);
    running.announce(SENTINEL);
    running.announce(VIP);
    tap.find("burst", |frame| {
        Arp::read_gratuitous(frame).filter(|arp| arp.sender.1.to_string() == VIP)
    });
    running.withdraw(VIP);
    // Commands are executed in order, so the address is withdrawn when this one is announced.
    running.announce("192.0.2.50");
    tap.find("marker", |frame| {
        Arp::read_gratuitous(frame).filter(|arp| arp.sender.1.to_string() == "192.0.2.50")
    });
    let sent = running.counters(VIP).gratuitous_sent;
    tap.send(&request(VIP));
    tap.send(&request(SENTINEL));
    let answer = tap.find("answer", Arp::read_answer);
    assert_eq!(answer.sender.1.to_string(), SENTINEL);
    // The sentinel's gratuitous packets continue.
    let rounds = tap.collect(now() + Duration::from_millis(2500), Arp::read_gratuitous);
    eventually("the sentinel's burst is complete", || {
        running.counters(SENTINEL).gratuitous_sent == 10
    });
    assert!(
        rounds
            .iter()
            .all(|(_, arp)| arp.sender.1.to_string() != VIP)
    );
    assert_eq!(running.counters(VIP).gratuitous_sent, sent);
    running.announce(VIP);
    tap.find("new burst", |frame| {
        Arp::read_gratuitous(frame).filter(|arp| arp.sender.1.to_string() == VIP)
    });
    tap.send(&request(VIP));
    assert_eq!(
        tap.find("answer", Arp::read_answer).sender.1.to_string(),
        VIP
    );
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn answers_during_flood_of_malformed_frames() {
    let lan = Lan::new();
    let tap = lan.client.tap("eth0");
    let running = lan.host.layer2(&[]);
    running.announce(VIP);
    tap.find("burst", Arp::read_gratuitous);
    // Random frames that look like ARP, IPv6 and neighbour discovery, from a fixed seed.
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut random = move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    };
    for round in 0..200_u32 {
        for _ in 0..100 {
            let [length, kind, ..] = random();
            let mut frame = vec![0xff; 12];
            let template: Vec<u8> = match kind % 4 {
                0 => vec![0x08, 0x06],
                1 => request(VIP)[12..30].to_vec(),
                2 => vec![0x86, 0xdd, 0x60, 0, 0, 0, 0, 32, 58, 255],
                _ => vec![0x81, 0, 0, 1, 0x08, 0x06],
            };
            frame.extend(template);
            while frame.len() < 14 + usize::from(length) {
                frame.extend(random());
            }
            tap.send(&frame);
        }
        if round % 20 == 0 {
            let sender = format!("192.0.2.{}", 100 + round / 20);
            tap.send(&Arp::request(CLIENT, &sender, VIP).frame());
            tap.find("answer", |frame| {
                Arp::read_answer(frame).filter(|arp| arp.target.1.to_string() == sender)
            });
        }
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn arping_gets_one_reply_per_request() {
    let lan = Lan::new();
    lan.client.ip("address add 192.0.2.1/24 dev eth0");
    let tap = lan.client.tap("eth0");
    let running = lan.host.layer2(&[]);
    running.announce(VIP);
    tap.find("burst", Arp::read_gratuitous);
    let output = lan.client.exec(
        "arping",
        &["-c", "3", "-W", "0.05", "-w", "60", "-I", "eth0", VIP],
    );
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}");
    assert_eq!(text.matches(&mac(HOST)).count(), 3, "{text}");
    assert!(
        text.contains("3 packets transmitted, 3 packets received"),
        "{text}"
    );
}

mod timed {
    use super::*;

    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn sends_five_pairs_of_gratuitous_packets() {
        let lan = Lan::new();
        let tap = lan.client.tap("eth0");
        let running = lan.host.layer2(&[]);
        running.logged("createARPResponder", "eth0");
        let start = now();
        running.announce(VIP);
        running.announce(VIP);
        let mut repeated = false;
        let seen = tap.take(10, |frame| {
            if !repeated {
                running.announce(VIP);
                repeated = true;
            }
            Arp::read_gratuitous(frame)
        });
        let operations: Vec<u16> = seen.iter().map(|(_, arp)| arp.operation).collect();
        assert_eq!(
            operations,
            [1, 2, 1, 2, 1, 2, 1, 2, 1, 2],
            "a request and a reply, five times"
        );
        for (index, (at, arp)) in seen.iter().enumerate() {
            let vip = VIP.parse().unwrap();
            assert_eq!(
                (arp.source, arp.sender, arp.target.1),
                (HOST, (HOST, vip), vip)
            );
            let due = Duration::from_millis(1100) * u32::try_from(index / 2).unwrap();
            let off = at.duration_since(start).abs_diff(due);
            latency::check(
                "deviation from the schedule",
                off,
                Duration::from_millis(500),
            );
        }
        let further = tap.find_until(now() + Duration::from_millis(1500), Arp::read_gratuitous);
        assert_eq!(further, None);
        assert_eq!(
            running.counters(VIP),
            Counters {
                gratuitous_sent: 10,
                ..Counters::default()
            }
        );
    }

    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn announces_10000_addresses() {
        let lan = Lan::new();
        let tap = lan.client.tap("eth0");
        let running = lan.host.layer2(&[]);
        running.logged("createARPResponder", "eth0");
        let start = now();
        for low in 0..10_000_u32 {
            running.announce(&format!("10.1.{}.{}", low / 256, low % 256));
        }
        let mut first = std::collections::HashSet::new();
        let elapsed = tap.find("a gratuitous packet of every address", |frame| {
            first.insert(Arp::read_gratuitous(frame)?.sender.1);
            (first.len() == 10_000).then(|| now().duration_since(start))
        });
        latency::check("10,000 announcements", elapsed, Duration::from_secs(3));
        tap.send(&Arp::request(CLIENT, "10.2.0.1", "10.1.39.15").frame());
        tap.find("answer", Arp::read_answer);
    }
}
