//! The set of passed connections, and the tickle ACKs for them.

use std::time::Instant;

use ferrolb_core::speaker::handover::{Passed, TICKLE_PAUSES};

use super::*;

/// Tickle ACKs for one connection in each round.
const SEGMENTS: u64 = 4;

impl Ring {
    /// Has the client count and drop the segments of the Service.
    fn count_tickles(&self) {
        let chain =
            "chain input { type filter hook input priority 0; tcp flags == ack counter drop; }";
        nft(&self.client, &format!("table inet tickles {{ {chain}; }}"));
    }

    fn tickles(&self) -> u64 {
        packets_in(&nft(&self.client, "list table inet tickles"))
    }

    /// Has the first node pass a stray ACK for each of so many connections to the second one, which drops them.
    fn record(&self, count: u32) {
        let chain =
            "chain early { type filter hook prerouting priority raw; tcp flags == ack drop; }";
        nft(&self.nodes[1], &format!("table inet fault {{ {chain}; }}"));
        let socket = self.raw_socket(Protocol::TCP, 64);
        let service = SocketAddr::new(self.ip(100), 0).into();
        for number in 0..count {
            let ports =
                [number % 50_000, number / 50_000].map(|port| 1 + u16::try_from(port).unwrap());
            socket.send_to(&self.segment(ports, ACK), &service).unwrap();
        }
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn needless_tickles_are_repeated_and_do_no_harm() {
    for family in FAMILIES {
        let ring = Ring::new(family);
        let mut connection = ring.connect(0);
        ring.close();
        ring.move_to(2);
        exchange(&mut connection);
        let node = &ring.nodes[2];
        let tickler = node.enter(|| Tickler::start(None).unwrap());
        tickler.send(Job::Passed(Passed::All));
        eventually("the tickles begin", || {
            nft(node, "list tables").contains("tickles")
        });
        // Conntrack still sees real packets with the Service's IP, and a tracked tickle would keep the client's packets on this node.
        let mut own = ring.connect(2);
        eventually("the tickles end", || {
            exchange(&mut connection);
            exchange(&mut own);
            !nft(node, "list tables").contains("tickles")
        });

        drop(own);
        ring.count_tickles();
        tickler.send(Job::Passed(Passed::To([ring.ip(99)].into())));
        tickler.send(Job::Passed(Passed::AllForTheLastTime));
        let rounds = 1 + u64::try_from(TICKLE_PAUSES.len()).unwrap();
        eventually("all rounds arrive", || ring.tickles() >= rounds * SEGMENTS);
    }
}

/// The kernel's unreclaimable memory, in bytes.
fn slab_memory() -> u64 {
    let text = std::fs::read_to_string("/proc/meminfo").unwrap();
    let (_, rest) = text.split_once("SUnreclaim:").unwrap();
    1024 * rest
        .split_whitespace()
        .next()
        .unwrap()
        .parse::<u64>()
        .unwrap()
}

/// Run it alone for the figures in `docs/handover.md`.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn slow_two_hundred_thousand_connections_are_tickled_and_a_full_set_still_passes_packets() {
    const CONNECTIONS: u32 = 200_000;

    for family in FAMILIES {
        let ring = Ring::new(family);
        ring.close();
        ring.move_to(0);
        let before = slab_memory();
        ring.record(CONNECTIONS);
        let memory = slab_memory().saturating_sub(before) >> 20;
        ring.count_tickles();
        let tickler = ring.nodes[0].enter(|| Tickler::start(None).unwrap());
        let start = Instant::now();
        tickler.send(Job::Passed(Passed::All));
        let [first, whole] = [1, SEGMENTS].map(|segments| {
            let expected = segments * u64::from(CONNECTIONS);
            eventually("the tickles arrive", || ring.tickles() >= expected);
            start.elapsed()
        });
        println!(
            "{}: {memory} MiB, first tickles after {first:.1?}, first round after {whole:.1?}",
            family.table
        );
        drop(tickler);

        ring.record(2 * CONNECTIONS);
        nft(&ring.client, "delete table inet tickles");
        nft(&ring.nodes[1], "delete table inet fault");
        let mut connection = ring.connect(1);
        ring.move_to(0);
        exchange(&mut connection);
    }
}
