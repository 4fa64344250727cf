//! Failover between speakers: which node answers for each address, and after how long.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use ferrolb_core::view::DrainRequest;
use serde_json::Value;

use crate::frames::Arp;
use crate::lan::Lan;
use crate::latency;
use crate::world::{TIMEOUT, eventually, now};

const RECORDED: &str = include_str!("../golden/owners.json");

fn texts(value: Option<&Value>) -> Vec<String> {
    value
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .map(|text| text.as_str().unwrap().to_owned())
        .collect()
}

fn node_index(name: &str) -> usize {
    name.strip_prefix("node-")
        .unwrap()
        .parse::<usize>()
        .unwrap()
        - 1
}

fn step(lan: &mut Lan, op: &[Value]) {
    let text = |index: usize| op[index].as_str().unwrap();
    match text(0) {
        "service" => {
            lan.serve(text(1), text(2), text(3) == "Local");
            lan.set_endpoints(text(1), &texts(op.get(4)), &texts(op.get(5)));
        }
        "endpoints" => lan.set_endpoints(text(1), &texts(op.get(2)), &texts(op.get(3))),
        "unserve" => lan.unserve(text(1)),
        "term" => lan.terminate(node_index(text(1))),
        "die" => lan.die(node_index(text(1))),
        "start" => lan.start(node_index(text(1))),
        // The test waits for the owners instead.
        "sleep" => {}
        other => panic!("unknown step {other}"),
    }
}

/// Compares the owners with those recorded from three speakers of MetalLB 0.12.1.
fn owners_match_recording(case: &str) {
    let recorded: Value = serde_json::from_str(RECORDED).unwrap();
    let mut lan = Lan::with_speakers(3, recorded["config"].as_str().unwrap());
    let case = &recorded[case];
    let answers = case["answers"].as_array().unwrap();
    let addresses: Vec<String> = answers
        .iter()
        .flat_map(|answer| answer.as_object().unwrap().keys().cloned())
        .collect();
    for (steps, answer) in case["steps"].as_array().unwrap().iter().zip(answers) {
        for op in steps.as_array().unwrap() {
            step(&mut lan, op.as_array().unwrap());
        }
        let want: BTreeMap<String, Vec<String>> = serde_json::from_value(answer.clone()).unwrap();
        lan.until_owned(&addresses, &want);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn ten_addresses_have_same_owners_as_in_metallb() {
    owners_match_recording("ten-addresses");
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn same_owners_as_in_metallb_after_speaker_leaves() {
    owners_match_recording("speaker-leaves");
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn same_owners_as_in_metallb_after_speaker_dies() {
    owners_match_recording("speaker-dies");
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn ipv6_addresses_have_same_owners_as_in_metallb() {
    owners_match_recording("v6");
}

const POOL: &str = "address-pools:\n- {name: d, protocol: layer2, addresses: [10.0.0.0/16]}\n";

/// Three speakers and `count` addresses; the index of the speaker that announces most, and how many it announces.
fn with_addresses(count: usize) -> (Lan, usize, usize) {
    let mut lan = Lan::with_speakers(3, POOL);
    for i in 0..count {
        let name = format!("s{i}");
        lan.serve(&name, &format!("10.0.{}.{}", i / 250, 1 + i % 250), false);
        lan.set_endpoints(&name, &["node-1".to_owned()], &[]);
    }
    // Wait until no more gratuitous packets are sent.
    let announced = || -> Vec<usize> {
        let speakers = lan.nodes.iter().filter_map(|node| node.speaker.as_ref());
        let is_done =
            |counters: &ferrolb_protocols::layer2::Counters| counters.gratuitous_sent >= 10;
        speakers
            .map(|running| running.layer2.counters())
            .map(|all| all.iter().filter(|(_, counters)| is_done(counters)).count())
            .collect()
    };
    let end = now() + TIMEOUT;
    while announced().iter().sum::<usize>() < count {
        assert!(now() < end, "{:?} of {count} are announced", announced());
        crate::world::pause();
    }
    let announced = announced();
    let most = (0..3).max_by_key(|i| announced[*i]).unwrap();
    let moved = announced[most];
    lan.tap.drain();
    (lan, most, moved)
}

/// The time from `begin` until other speakers have announced the first and the last address of the speaker `gone`.
fn takeover_times(lan: &Lan, gone: usize, moved: usize, begin: Instant) -> (Duration, Duration) {
    let mut first: BTreeMap<Ipv4Addr, Instant> = BTreeMap::new();
    lan.tap.find("announcement of every address", |frame| {
        let arp = Arp::read_gratuitous(frame).filter(|arp| arp.sender.0 != lan.nodes[gone].mac)?;
        first.entry(arp.sender.1).or_insert_with(now);
        (first.len() == moved).then_some(())
    });
    let times = first.values().map(|at| *at - begin);
    (times.clone().min().unwrap(), times.max().unwrap())
}

mod timed {
    use super::*;

    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn link_failure_moves_1000_addresses() {
        let (lan, gone, moved) = with_addresses(1_000);
        let begin = now();
        lan.cut(gone);
        let (first, last) = takeover_times(&lan, gone, moved, begin);
        latency::check("first announcement", first, Duration::from_secs(1));
        latency::check("all others", last - first, Duration::from_secs(1));
    }

    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn stopping_speaker_hands_over_1000_addresses() {
        let (lan, gone, moved) = with_addresses(1_000);
        let begin = now();
        lan.stop(gone);
        let (_, last) = takeover_times(&lan, gone, moved, begin);
        latency::check("last announcement", last, Duration::from_secs(1));
    }

    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn address_leaves_a_node_that_only_other_nodes_reach() {
        let mut lan = Lan::new(3, POOL);
        let tap = lan.connect_again();
        (0..3).for_each(|node| lan.start(node));
        lan.agree();
        lan.serve("web", "10.0.0.100", false);
        lan.set_endpoints("web", &["node-1".to_owned()], &[]);
        let node = |arp: &Arp| usize::from(arp.source[5]) - 1;
        let first = node(&tap.find("burst", Arp::read_gratuitous));
        let begin = now();
        lan.cut_from_clients(first);
        tap.find("burst of another node", |frame| {
            Arp::read_gratuitous(frame).filter(|arp| node(arp) != first)
        });
        latency::check("takeover", begin.elapsed(), Duration::from_secs(1));
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "takes ten minutes: run `tests/run slow`"]
    fn no_speaker_is_declared_dead_under_load() {
        let mut lan = Lan::with_speakers(3, POOL);
        for i in 0..50 {
            let name = format!("s{i}");
            lan.serve(&name, &format!("10.0.0.{}", 1 + i), false);
            lan.set_endpoints(&name, &["node-1".to_owned()], &[]);
        }
        for node in &lan.nodes {
            let rule = "-A INPUT -m statistic --mode random --probability 0.05 -j DROP";
            let words: Vec<&str> = rule.split(' ').collect();
            let output = node.namespace.exec("iptables", &words);
            assert!(output.status.success(), "{output:?}");
        }
        let processors = std::thread::available_parallelism().unwrap().get();
        let mut busy: Vec<std::process::Child> = (0..2 * processors)
            .map(|_| {
                std::process::Command::new("sh")
                    .args(["-c", "while :; do :; done"])
                    .spawn()
                    .unwrap()
            })
            .collect();
        std::thread::sleep(Duration::from_secs(600));
        for process in &mut busy {
            let _ = process.kill();
            let _ = process.wait();
        }
        let mut deaths = 0;
        for node in &lan.nodes {
            let counters = node
                .speaker
                .as_ref()
                .unwrap()
                .gossip
                .counters()
                .borrow()
                .memberlist;
            deaths += counters.deaths;
        }
        assert_eq!(deaths, 0);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn drained_node_keeps_its_ip_while_the_gossip_port_is_closed() {
    const CLOSE_PORT: &str = "dport 7946 blackhole";
    let config = "address-pools: [{name: a, protocol: layer2, addresses: [172.31.0.100/32]}]";
    let addresses = ["172.31.0.100".to_owned()];
    let mut lan = Lan::new(2, config);
    let names: Vec<String> = lan.nodes.iter().map(|node| node.name.clone()).collect();
    lan.serve("web", &addresses[0], false);
    lan.set_endpoints("web", &names, &[]);
    for node in 0..2 {
        let namespace = &lan.nodes[node].namespace;
        namespace.ip(&format!("rule add {CLOSE_PORT}"));
        lan.start(node);
    }
    eventually("a speaker has stopped waiting for the other", || {
        !lan.owners(&addresses).is_empty()
    });
    let before = lan.owners_by(&addresses, now() + TIMEOUT);
    let owner = node_index(&before[&addresses[0]][0]);
    lan.set_drain(owner, DrainRequest::Drain);
    // With gossip, the node stops replying after half a second.
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(lan.owners_by(&addresses, now() + TIMEOUT), before);

    for node in &lan.nodes {
        node.namespace.ip(&format!("rule del {CLOSE_PORT}"));
    }
    // Each change of a Node makes the speakers join again.
    lan.set_drain(owner, DrainRequest::Drain);
    let moved = [(addresses[0].clone(), vec![names[1 - owner].clone()])];
    lan.until_owned(&addresses, &moved.into());
}
