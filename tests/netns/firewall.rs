//! Heartbeats while a node replies only to ARP: because its firewall reloads, or because a switch replies in its place.

use std::thread::sleep;
use std::time::Duration;

use ferrolb_protocols::memberlist::{Counters, FIREWALL_RELOAD, Status};

use crate::frames::Arp;
use crate::lan::Lan;
use crate::latency;
use crate::world::{Namespace, eventually, mac, now};

/// The pool is in the subnet of the nodes, so that the speakers gossip their MAC addresses there.
const POOL: &str = "address-pools: [{name: a, protocol: layer2, addresses: [172.31.0.128/28]}]";

const VICTIM: usize = 0;
const MONITORS: [usize; 2] = [1, 2];

fn run(namespace: &Namespace, program: &str, arguments: &[&str]) {
    let output = namespace.exec(program, arguments);
    assert!(output.status.success(), "{output:?}");
}

fn lan() -> Lan {
    let lan = Lan::with_speakers(3, POOL);
    for monitor in MONITORS {
        let speaker = lan.nodes[monitor].speaker.as_ref().unwrap();
        eventually("the monitor knows the MAC address", || {
            matches!(
                &*speaker.gossip.status().borrow(),
                Status::Members(members)
                    if members.get("node-1").is_some_and(|victim| !victim.macs.is_empty())
            )
        });
    }
    lan
}

/// The kernel ends the fault, so that a busy machine does not prolong it.
fn drop_ip_packets(node: &Namespace, time: Duration) {
    let element = format!("ipv4 timeout {}ms", time.as_millis());
    let set =
        format!("set dropped {{ type nf_proto; flags timeout; elements = {{ {element} }}; }}");
    let chains = ["input", "output"].map(|hook| {
        format!(
            "chain {hook} {{ type filter hook {hook} priority 0; meta nfproto @dropped drop; }};"
        )
    });
    let table = format!("table inet firewall {{ {set}; {} }}", chains.concat());
    run(node, "nft", &[&table]);
}

fn counters(lan: &Lan) -> [Counters; 2] {
    MONITORS.map(|monitor| {
        let speaker = lan.nodes[monitor].speaker.as_ref().unwrap();
        speaker.gossip.counters().borrow().memberlist
    })
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn node_that_drops_all_ip_packets_for_a_moment_stays_a_member() {
    let lan = lan();
    drop_ip_packets(&lan.nodes[VICTIM].namespace, Duration::from_millis(1500));
    sleep(2 * FIREWALL_RELOAD);
    assert_eq!(counters(&lan).map(|counters| counters.deaths), [0, 0]);
}

mod timed {
    use super::*;

    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn switch_that_replies_for_a_dead_node_only_postpones_the_verdict() {
        let lan = lan();
        let victim = &lan.nodes[VICTIM];
        let (ip, victim_mac) = (victim.ip, mac(victim.mac));
        lan.hub
            .ip(&format!("neighbour add {ip} lladdr {victim_mac} dev br0"));
        let port = ["link", "set", "dev", "p0", "neigh_suppress", "on"];
        run(&lan.hub, "bridge", &port);
        // The bridge now replies to the requests, and floods none of them. Only the monitor's own port sees them.
        let requests = lan.hub.tap("p1");
        let failed_at = now();
        drop_ip_packets(&victim.namespace, Duration::from_secs(600));
        victim.namespace.ip("link set eth0 arp off");
        eventually("both monitors know of the death", || {
            counters(&lan).iter().all(|counters| counters.deaths > 0)
        });
        let took = failed_at.elapsed();
        assert!(took >= FIREWALL_RELOAD, "{took:?}");
        latency::check(
            "failover with ARP suppression",
            took,
            Duration::from_secs(3),
        );

        let requests = requests.collect(now() + Duration::from_millis(100), |frame| {
            Arp::read(frame).filter(|arp| arp.operation == 1 && arp.target.1 == ip)
        });
        // The kernel can add a request to confirm its neighbour entry.
        assert!((1..=3).contains(&requests.len()), "{requests:?}");
    }
}
