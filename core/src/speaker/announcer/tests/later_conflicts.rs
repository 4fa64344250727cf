//! Conflicts for IPs that are announced already.

use ferrolb_protocols::layer2::Problem as Found;
use ferrolb_protocols::memberlist::Metadata;

use super::*;

/// The MAC address of node `b`.
const MAC: MacAddr = MacAddr(2, 0, 0, 0, 0, 0xb);

const IPS: [&str; 3] = ["10.0.1.1", "10.0.1.2", "10.0.1.3"];

fn members(nodes: &[&str]) -> Event {
    let member = |node: &&str| {
        let macs = [if *node == "b" {
            MAC
        } else {
            MacAddr(2, 0, 0, 0, 0, 0xa)
        }]
        .into();
        let metadata = Metadata {
            macs,
            ..Metadata::default()
        };
        ((*node).into(), metadata)
    };
    member_list(Some(nodes.iter().map(member).collect()))
}

fn conflicts() -> Event {
    let conflict = |ip: &str| Found::AddressConflict {
        address: ip.parse().unwrap(),
        mac: MAC,
        interface: "eth0".to_owned(),
    };
    Event::Layer2(IPS.map(conflict).into())
}

fn with_services() -> Host {
    let mut host = Host::running();
    for ip in IPS {
        host.handle(endpoints(ip, &["a"]));
        host.handle(cluster(ip, &[ip]));
    }
    host
}

fn messages(host: &Host) -> Vec<String> {
    let problems = host.problems();
    problems.map(|problem| problem.reason.to_string()).collect()
}

fn assert_each_service_names_the_node(host: &Host) {
    let messages = messages(host);
    assert_eq!(messages.len(), IPS.len(), "{messages:?}");
    for message in messages {
        assert!(message.contains("also used by node b with"), "{message}");
    }
}

#[test]
fn partition_is_one_problem_that_ends_when_the_speakers_reach_each_other() {
    let mut host = with_services();
    host.handle(members(&["a", "b"]));
    host.handle(members(&["a"]));
    host.pass(600);
    host.handle(conflicts());
    let split = messages(&host);
    assert_eq!(split.len(), 1, "{split:?}");
    assert!(split[0].contains("lost contact with node b"), "{split:?}");

    host.handle(members(&["a", "b"]));
    host.pass(14);
    assert_eq!(messages(&host), [""; 0]);
    // The claims of the partition have expired by now, so this conflict has another cause.
    host.pass(10);
    assert_each_service_names_the_node(&host);
}

#[test]
fn node_that_never_gossiped_is_identified_before_it_is_reported() {
    let mut host = with_services();
    conflicts().apply(&mut host.speaker, host.now);
    let probed = IPS[0].parse().unwrap();
    assert_eq!(host.speaker.conflicts.take_ips_to_probe(), [probed]);
    assert!(host.speaker.announcer.poll_output().is_none());
    assert_eq!(messages(&host), [""; 0]);

    host.handle(Event::NodeMacs(vec![(MAC, "b".into())]));
    let result = ProbeResult::Reply(Reply::Node(MAC));
    host.handle(Event::Probed(vec![(probed, result)]));
    host.pass(1);
    assert_eq!(messages(&host), [""; 0], "its speaker may be joining");
    host.pass(30);
    assert_each_service_names_the_node(&host);
}

#[test]
fn joining_speakers_report_each_other_only_if_the_conflict_lasts() {
    let mut host = with_services();
    host.handle(members(&["a"]));
    host.handle(conflicts());
    let result = ProbeResult::Reply(Reply::Device(MAC));
    host.handle(Event::Probed(vec![(IPS[0].parse().unwrap(), result)]));
    for nodes in [&["a"][..], &["a", "b"], &["a"], &["a", "b"]] {
        host.handle(members(nodes));
        host.pass(5);
        assert_eq!(messages(&host), [""; 0], "{nodes:?}");
    }
    host.pass(30);
    assert_each_service_names_the_node(&host);
}
