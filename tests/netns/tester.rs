//! Tests of single addresses, with forged answers.

use std::net::IpAddr;

use ferrolb::net::layer2::tester::Tester;
use ferrolb_protocols::layer2::client::{Outcome, Test};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::frames::Arp;
use crate::world::{CLIENT, HOST, Lan, Mac, Tap, pause};

type Reports = UnboundedReceiver<(IpAddr, Outcome)>;

const VIP: &str = "192.0.2.10";

/// Tests the address while a host claims it.
fn test(tester: &mut (Tester, Reports), tap: &Tap, from: Mac, to: Mac) -> Outcome {
    let answer = Arp {
        destination: to,
        source: from,
        operation: 2,
        sender: (from, VIP.parse().unwrap()),
        target: (to, "192.0.2.1".parse().unwrap()),
    };
    let (tester, reports) = tester;
    let ip = VIP.parse().unwrap();
    tester.send(Test {
        ip,
        port: None,
        announcer: Default::default(),
    });
    loop {
        tap.send(&answer.frame());
        if let Ok((tested, outcome)) = reports.try_recv() {
            assert_eq!(tested, ip);
            return outcome;
        }
        pause();
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn pods_cannot_answer_for_other_hosts() {
    let lan = Lan::new();
    lan.host.ip("address add 192.0.2.1/24 dev eth0");
    let (node, pod): (Mac, Mac) = ([2, 0, 0, 0, 0, 0xa2], [2, 0, 0, 0, 0, 0xc2]);
    lan.cable("cali0", node, pod);
    let mut tester = lan.host.enter(Tester::start).unwrap();
    let from_pod = test(&mut tester, &lan.client.tap("cali0"), pod, node);
    assert_eq!(from_pod, Outcome::NoNeighbour);
    let from_lan = test(&mut tester, &lan.client.tap("eth0"), CLIENT, HOST);
    assert_eq!(from_lan, Outcome::Answered);
}
