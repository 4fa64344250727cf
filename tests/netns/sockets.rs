//! A packet socket slows down every packet of its protocols, so it must be open only while it is needed.

use ferrolb::net::layer2::tester::Tester;
use ferrolb_protocols::layer2::Command;
use ferrolb_protocols::layer2::client::{Outcome, Test};

use crate::world::{Lan, eventually};

/// The numbers of the host's packet sockets for IPv4, for IPv6 and for all protocols.
fn sockets(lan: &Lan) -> [usize; 3] {
    let table = lan.host.exec("cat", &["/proc/net/packet"]).stdout;
    let table = String::from_utf8(table).unwrap();
    ["0800", "86dd", "0003"].map(|ether_type| {
        table
            .lines()
            .filter(|line| line.split_whitespace().nth(3) == Some(ether_type))
            .count()
    })
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn responder_has_only_the_sockets_that_its_ips_need() {
    let lan = Lan::new();
    let running = lan.host.layer2(&[]);
    assert_eq!(sockets(&lan), [0, 0, 0]);
    let [ipv4, ipv6] = ["192.0.2.10", "2001:db8::10"].map(|ip| ip.parse().unwrap());
    for (command, expected) in [
        (Command::Announce(ipv4), [0, 0, 0]),
        (Command::Announce(ipv6), [0, 1, 0]),
        (Command::AnswerPing(true), [0, 0, 1]),
        (Command::AnswerPing(false), [0, 1, 0]),
        (Command::Withdraw(ipv6), [0, 0, 0]),
        (Command::AnswerPing(true), [0, 0, 1]),
        (Command::Withdraw(ipv4), [0, 0, 0]),
        (Command::Routed([ipv6].into()), [0, 0, 1]),
        (Command::AnswerPing(false), [0, 0, 0]),
    ] {
        let step = format!("{expected:?} after {command:?}");
        running.layer2.send(command);
        eventually(&step, || sockets(&lan) == expected);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn probes_have_the_sockets_of_their_family_only_while_they_run() {
    let lan = Lan::new();
    lan.host.ip("address add 192.0.2.1/24 dev eth0");
    let (tester, mut reports) = lan.host.enter(Tester::start).unwrap();
    let probe = Test {
        ip: "192.0.2.10".parse().unwrap(),
        port: Some(80),
        announcer: Default::default(),
    };
    for _ in 0..2 {
        eventually("only a socket for IPv4", || {
            tester.send(probe.clone());
            sockets(&lan) == [1, 0, 0]
        });
        assert_eq!(
            reports.blocking_recv(),
            Some((probe.ip, Outcome::NoNeighbour))
        );
        eventually("no socket", || sockets(&lan) == [0, 0, 0]);
    }
}
