//! Clusters of 2 to 200 nodes in virtual time: loss, partitions, stalls and restarts.
//!
//! The seeds are fixed, so a failure repeats. The ignored tests take minutes and are run by `tests/run`.

#![expect(
    clippy::print_stdout,
    reason = "a test: a panic is its report, and the times are of interest"
)]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_protocols::memberlist::{HandoverReport, Held, Input, Metadata};

use crate::network::{Network, address, millis, name, secs};

const FIVE_PERCENT: usize = 50;

/// With heartbeats, or like Go nodes.
const BOTH: [bool; 2] = [true, false];

/// From killing the last node until all others know.
fn detection(network: &mut Network) -> Duration {
    let victim = network.fast.len() - 1;
    let pause = network.random.within(secs(1));
    network.run_for(pause);
    network.kill(victim);
    let took = network.run_until(secs(60), Network::agrees);
    let others = network.deaths();
    assert!(others.iter().all(|line| *line.member == *name(victim)));
    took
}

fn median_and_worst(nodes: usize, fast: bool, loss: usize) -> (Duration, Duration) {
    let mut times: Vec<Duration> = (0..9)
        .map(|seed| {
            let mut network = Network::new(nodes, seed, fast).settled();
            network.loss = loss;
            detection(&mut network)
        })
        .collect();
    times.sort();
    println!("{nodes} nodes, fast {fast}, loss {loss}: {times:?}");
    (times[4], times[8])
}

#[test]
fn heartbeats_detect_failed_node_within_500_ms() {
    for nodes in [3, 4, 10] {
        let (median, worst) = median_and_worst(nodes, true, 0);
        assert!(median <= millis(450), "{nodes} nodes: {median:?}");
        assert!(worst <= millis(510), "{nodes} nodes: {worst:?}");
    }
    let (_, worst) = median_and_worst(2, true, 0);
    assert!(worst <= millis(810), "two nodes: {worst:?}");
}

#[test]
fn heartbeats_detect_failed_node_despite_packet_loss() {
    for nodes in [3, 5] {
        let (median, worst) = median_and_worst(nodes, true, FIVE_PERCENT);
        assert!(median <= millis(500), "{nodes} nodes: {median:?}");
        assert!(worst <= millis(1_000), "{nodes} nodes: {worst:?}");
    }
}

#[test]
fn probes_detect_failed_node_as_fast_as_memberlist() {
    for nodes in [3, 4, 10] {
        let (median, worst) = median_and_worst(nodes, false, 0);
        assert!(median >= secs(5), "{nodes} nodes: {median:?}");
        assert!(worst <= secs(13), "{nodes} nodes: {worst:?}");
    }
}

#[test]
fn metallb_speakers_accept_heartbeat_failures() {
    let mut network = Network::new(5, 71, true);
    network.fast[0] = false;
    network.fast[1] = false;
    let took = detection(&mut network.settled());
    assert!(took <= millis(510), "{took:?}");
}

#[test]
fn heartbeats_need_nacks_to_declare_node_dead() {
    // The others are Go nodes, which cannot be asked.
    let mut network = Network::new(4, 72, true);
    network.fast[0] = false;
    network.fast[1] = false;
    let took = detection(&mut network.settled());
    assert!(took >= secs(4), "{took:?}");
}

#[test]
fn heartbeats_leave_a_node_whose_kernel_replies_to_memberlist() {
    for nodes in [2, 3, 10] {
        let mut network = Network::new(nodes, 73, true).settled();
        network.kernels.extend(0..nodes);
        network.stall(0);
        network.run_for(secs(3));
        network.resume(0);
        network.run_until(secs(10), Network::is_calm);
        assert!(network.deaths().is_empty(), "{:?}", network.deaths());
        let took = detection(&mut network);
        assert!((secs(4)..secs(13)).contains(&took), "{nodes}: {took:?}");
    }
}

#[test]
fn heartbeats_leave_together_also_after_a_check() {
    let wake_ups = |network: &mut Network| {
        let mut deadlines = std::collections::BTreeSet::new();
        for _ in 0..5_000 {
            network.run_for(millis(2));
            deadlines.insert(network.list(1).next_deadline());
        }
        deadlines.len()
    };
    let mut network = Network::new(4, 74, true).settled();
    network.kernels.extend(0..4);
    let before = wake_ups(&mut network);
    network.stall(0);
    network.run_for(millis(400));
    network.resume(0);
    network.run_for(secs(5));
    let after = wake_ups(&mut network);
    assert!(after <= before + before / 5, "{before}, then {after}");
}

/// Speakers list their pods only every few minutes. Handover gives a dead node's connections up after 10 s.
#[test]
fn node_returns_soon_after_a_false_alarm_although_the_list_of_pods_lacks_it() {
    for seed in 0..20 {
        let mut network = Network::new(3, seed, true).settled();
        for node in [1, 2] {
            network.input(node, Input::Peers(Some([1, 2].map(address).into())));
        }
        network.partition[0] = 1;
        network.run_for(secs(2));
        assert!(!network.view(1).contains(&name(0)), "seed {seed}");
        network.partition[0] = 0;
        network.run_for(secs(4));
        assert!(network.agrees(), "seed {seed}");
    }
}

#[test]
fn heartbeats_wait_for_the_result_of_the_kernel_probe() {
    for nodes in [2, 3, 10] {
        let mut network = Network::new(nodes, 73, true).settled();
        network.has_stuck_kernel_probes = true;
        let took = detection(&mut network);
        assert!((secs(4)..secs(13)).contains(&took), "{nodes}: {took:?}");
    }
}

#[test]
fn heartbeats_slow_down_while_acks_are_late() {
    let mut network = Network::new(2, 74, true).settled();
    let mut datagrams_with_stalls = |rounds| {
        let before = network.datagrams;
        network.kernels.extend(0..2);
        for _ in 0..rounds {
            network.stall(1);
            network.run_for(millis(900));
            network.resume(1);
            network.run_for(millis(10));
        }
        (network.datagrams - before) / rounds
    };
    datagrams_with_stalls(5);
    // At the full rate, the pings of node 0 and their acks alone would be 18.
    let datagrams = datagrams_with_stalls(10);
    assert!(datagrams < 15, "{datagrams}");
    assert!(network.deaths().is_empty());
}

#[test]
fn node_learns_that_it_was_declared_dead() {
    for changes_metadata in [false, true] {
        let mut network = Network::new(3, 74, true).settled();
        network.partition[0] = 1;
        network.run_for(secs(2));
        assert!(!network.deaths().is_empty());
        network.partition[0] = 0;
        if changes_metadata {
            // The new incarnation number outdates all claims, so there is no refutation.
            network.input(0, Input::Metadata(Metadata::default()));
        }
        network.run_until(secs(10), Network::agrees);
        network.revived.clear();
        // By now, the other nodes have withdrawn its addresses.
        network.run_for(secs(1));
        assert_eq!(network.revived, [0], "{changes_metadata}");
    }
}

#[test]
fn paused_node_learns_that_it_was_declared_dead_although_it_was_forgotten() {
    for nodes in [2, 3, 20] {
        let mut network = Network::new(nodes, 75, true).settled();
        network.stall(0);
        network.partition[0] = 1;
        network.run_for(secs(90));
        assert_eq!(network.list(1).members().count(), nodes - 2);
        network.partition[0] = 0;
        network.resume(0);
        network.run_until(secs(10), Network::agrees);
        network.revived.clear();
        // By now, the other nodes have withdrawn its addresses.
        network.run_for(secs(1));
        assert_eq!(network.revived, [0], "{nodes} nodes");
    }
}

fn loss(nodes: usize, seed: u64, fast: bool, time: Duration) {
    let mut network = Network::new(nodes, seed, fast).settled();
    network.loss = FIVE_PERCENT;
    network.run_for(time);
    let deaths = network.deaths();
    assert!(deaths.is_empty(), "{nodes} nodes, seed {seed}: {deaths:?}");
}

#[test]
fn packet_loss_causes_no_false_deaths() {
    for fast in BOTH {
        for (nodes, seed) in [(2, 1), (3, 2), (5, 3)] {
            loss(nodes, seed, fast, secs(120));
        }
    }
}

#[test]
#[ignore = "takes minutes: run by tests/run simulation"]
fn packet_loss_causes_no_false_deaths_in_hours() {
    for fast in BOTH {
        for nodes in [2, 3, 4, 5, 20] {
            for seed in 200..204 {
                loss(nodes, seed, fast, secs(3600));
            }
        }
    }
}

#[test]
fn leaving_node_notifies_all_nodes() {
    for fast in BOTH {
        for nodes in [2, 3, 20] {
            let mut network = Network::new(nodes, 21, fast).settled();
            network.input(0, Input::Leave);
            network.run_for(millis(10));
            for node in 1..nodes {
                assert!(!network.view(node).contains(&name(0)));
            }
            network.leave(0);
            network.run_for(secs(20));
            assert!(network.agrees() && network.deaths().is_empty());
        }
    }
}

#[test]
fn restarted_node_rejoins_within_a_second() {
    for fast in BOTH {
        for away in [millis(100), millis(600), secs(4), secs(20), secs(40)] {
            let mut network = Network::new(5, 32, fast).settled();
            if away == secs(20) {
                network.leave(2);
            } else {
                network.kill(2);
            }
            network.run_for(away);
            network.start(2);
            network.run_until(secs(1), Network::agrees);
            network.run_for(secs(20));
            assert!(network.agrees());
        }
    }
}

#[test]
fn partition_heals_within_seconds() {
    for fast in BOTH {
        for (nodes, first) in [(2, 1), (3, 1), (7, 3)] {
            for lasting in [secs(1), secs(15), secs(40)] {
                let mut network = Network::new(nodes, 21, fast).settled();
                network.partition = (0..nodes).map(|i| usize::from(i < first)).collect();
                network.run_for(lasting);
                if lasting == secs(40) {
                    assert_eq!(network.view(0).len(), first);
                }
                network.partition = vec![0; nodes];
                let took = network.run_until(secs(5), Network::agrees);
                println!("{nodes} nodes, fast {fast}, parted for {lasting:?}: {took:?}");
                network.run_for(secs(20));
                assert!(network.agrees());
            }
        }
    }
}

#[test]
fn stalled_node_causes_no_false_deaths() {
    for fast in BOTH {
        for (time, seed) in [(1, 31), (3, 32), (10, 33), (40, 34)] {
            let mut network = Network::new(6, seed, fast).settled();
            network.stall(0);
            network.run_for(secs(time));
            network.log.clear();
            network.resume(0);
            let took = network.run_until(secs(3), Network::agrees);
            println!("fast {fast}, stalled for {time} s: {took:?}");
            network.run_for(secs(20));
            let deaths = network.deaths();
            assert!(deaths.is_empty(), "fast {fast}, {time} s: {deaths:?}");
        }
    }
}

#[test]
fn stall_of_all_nodes_causes_no_false_deaths() {
    for fast in BOTH {
        for seed in 50..52 {
            let mut network = Network::new(5, seed, fast).settled();
            for node in 0..5 {
                network.stall(node);
            }
            network.run_for(secs(60));
            for node in 0..5 {
                network.resume(node);
                let gap = network.random.within(millis(40));
                network.run_for(gap);
            }
            network.run_for(secs(20));
            assert!(network.deaths().is_empty(), "{:?}", network.deaths());
        }
    }
}

/// When many nodes crash, the work that follows stalls the speakers. Memberlist decides about the nodes that heartbeats have missed.
#[test]
fn repeated_stalls_delay_a_verdict_only_by_their_length() {
    for seed in 0..5 {
        let mut network = Network::new(4, seed, true).settled();
        network.has_stuck_kernel_probes = true;
        network.kill(3);
        // The nodes run for 15 s in all: memberlist's longest detection time of 13 s, and two probes that a stall cancels.
        for _ in 0..5 {
            network.run_for(secs(3));
            (0..3).for_each(|node| network.stall(node));
            network.run_for(millis(700));
            (0..3).for_each(|node| network.resume(node));
        }
        assert!(network.agrees(), "seed {seed}");
        assert!(network.deaths().iter().all(|line| *line.member == *name(3)));
    }
}

#[test]
fn short_stalls_cause_no_false_deaths() {
    for (fast, longest) in [(true, millis(200)), (false, millis(1_500))] {
        for seed in 40..42 {
            let mut network = Network::new(4, seed, fast).settled();
            network.loss = FIVE_PERCENT;
            for _ in 0..300 {
                let node = network.random.index(4);
                network.stall(node);
                let stalled = network.random.within(longest);
                network.run_for(stalled);
                network.resume(node);
                let running = network.random.within(millis(300));
                network.run_for(running);
            }
            assert!(network.deaths().is_empty(), "{:?}", network.deaths());
        }
    }
}

#[test]
fn heartbeats_ignore_flapping_node() {
    let mut network = Network::new(3, 61, true).settled();
    for _ in 0..6 {
        network.stall(2);
        network.run_for(millis(1_200));
        network.resume(2);
        network.run_for(secs(3));
    }
    // By the two others, the first time.
    assert_eq!(network.deaths().len(), 2, "{:?}", network.deaths());
}

#[test]
fn heartbeats_work_again_after_a_partition() {
    for seed in 0..3 {
        for lasting in 5..10 {
            let mut network = Network::new(3, seed, true).settled();
            network.partition = vec![1, 0, 0];
            network.run_for(secs(lasting));
            network.partition = vec![0; 3];
            network.run_for(secs(20));
            network.log.clear();
            let took = detection(&mut network);
            assert!(took < secs(1), "seed {seed}, {lasting} s: {took:?}");
        }
    }
}

#[test]
fn isolated_node_declares_no_node_dead_by_heartbeats() {
    let mut network = Network::new(5, 11, true).settled();
    network.deaf.insert(2);
    network.run_for(secs(3));
    assert_eq!(network.list(2).counters().heartbeat_failures, 0);
}

#[test]
fn nodes_reachable_only_by_tcp_or_indirectly_stay_members() {
    for fast in BOTH {
        let mut network = Network::new(4, 71, fast).settled();
        network.cut = BTreeSet::from([(0, 1), (1, 0)]);
        network.run_for(secs(100));
        assert!(network.deaths().is_empty(), "{:?}", network.deaths());
    }
    let mut network = Network::new(4, 71, false).settled();
    network.deaf.insert(1);
    network.run_for(secs(100));
    let deaths = network.deaths();
    assert!(deaths.iter().all(|line| line.by == 1), "{deaths:?}");
}

#[test]
fn fast_detection_can_change_at_runtime() {
    let mut network = Network::new(4, 81, true).settled();
    for fast in [false, true] {
        for node in 0..4 {
            let metadata = Metadata {
                fast_detection: fast,
                ..Metadata::default()
            };
            network.input(node, Input::Metadata(metadata));
            network.run_for(secs(2));
        }
        assert!(network.deaths().is_empty());
        let took = detection(&mut network);
        assert_eq!(took < secs(1), fast, "{took:?}");
        network.start(3);
        network.run_until(secs(2), Network::agrees);
        network.run_for(secs(70));
        network.log.clear();
    }
}

#[test]
fn traffic_does_not_grow_with_the_cluster() {
    for (fast, limit) in [(true, 64), (false, 2)] {
        for nodes in [5, 15] {
            let mut network = Network::new(nodes, 92, fast).settled();
            network.run_for(secs(2));
            let before = network.datagrams;
            network.run_for(secs(10));
            let rate = (network.datagrams - before) / 10 / nodes as u64;
            assert!(rate <= limit, "{nodes} nodes: {rate} datagrams a second");
        }
    }
}

/// Kills, restarts, stalls, leaves and partitions at random; then all find each other again.
fn churn(nodes: usize, seed: u64, rounds: usize) {
    let mut network = Network::new(nodes, seed, true).settled();
    network.loss = FIVE_PERCENT;
    let mut stalled = BTreeSet::new();
    for _ in 0..rounds {
        let node = network.random.index(nodes);
        let is_awake = network.is_running(node) && !stalled.contains(&node);
        match network.random.index(7) {
            0 | 1 if is_awake => network.kill(node),
            2 if is_awake => network.leave(node),
            3 if is_awake => {
                network.stall(node);
                stalled.insert(node);
            }
            4 => {
                let partitions = 1 + network.random.index(2);
                let random = &mut network.random;
                network.partition = (0..nodes).map(|_| random.index(partitions)).collect();
            }
            _ if stalled.remove(&node) => network.resume(node),
            _ if !network.is_running(node) => {
                // As after an upgrade or a downgrade.
                network.fast[node] = network.random.index(4) > 0;
                network.start(node);
            }
            _ => {}
        }
        let pause = network.random.within(secs(6));
        network.run_for(pause);
    }
    network.partition = vec![0; nodes];
    network.loss = 0;
    for node in stalled {
        network.resume(node);
    }
    for node in 0..nodes {
        if !network.is_running(node) {
            network.start(node);
        }
    }
    network.run_until(secs(90), Network::is_calm);
    // Probes of nodes that were down may still be under way.
    network.run_for(secs(10));
    network.run_until(secs(30), Network::is_calm);
    network.log.clear();
    network.run_for(secs(120));
    assert!(network.agrees());
    assert!(network.log.is_empty(), "{:?}", network.log);
}

#[test]
fn nodes_agree_after_churn() {
    for (nodes, seed) in [(3, 0), (7, 1)] {
        churn(nodes, seed, 60);
    }
}

#[test]
#[ignore = "takes minutes: run by tests/run simulation"]
fn nodes_agree_after_long_churn() {
    for (nodes, seeds, rounds) in [(3, 30, 120), (8, 12, 150), (20, 4, 150), (50, 1, 100)] {
        for seed in 2000..2000 + seeds {
            churn(nodes, seed, rounds);
        }
    }
}

#[test]
fn last_holdings_of_a_leaving_speaker_arrive_although_its_budget_is_spent() {
    let holdings = |flags| Some(Arc::new(Held::from([([192, 0, 2, 1].into(), flags)])));
    let report = |holdings| {
        Input::Metadata(Metadata {
            handover: Some(HandoverReport {
                holdings,
                addresses: BTreeSet::new(),
            }),
            ..Metadata::default()
        })
    };
    let mut network = Network::new(10, 1, false).settled();
    for node in 0..10 {
        network.input(node, report(None));
    }
    network.run_for(secs(5));
    for flags in 0..=20 {
        network.input(0, report(holdings(flags)));
        network.run_for(millis(5));
    }
    let informed = |network: &Network| {
        (1..10)
            .map(|node| network.list(node))
            .filter(|list| {
                list.members()
                    .any(|member| list.host(member).holdings == holdings(20))
            })
            .count()
    };
    assert!(informed(&network) < 9);
    network.leave(0);
    network.run_for(millis(5));
    assert_eq!(informed(&network), 9);
}
