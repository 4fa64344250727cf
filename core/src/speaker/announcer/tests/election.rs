//! Which node announces.

use super::*;

#[test]
fn cluster_policy_uses_all_live_speakers() {
    let mut host = Host::running();
    host.handle(endpoints("web", &["b"]));
    host.handle(cluster("web", &[&won_by("a", &["b"])]));
    host.handle(endpoints("dns", &["a"]));
    host.handle(cluster("dns", &[&won_by("b", &["a"])]));
    assert_eq!(host.addresses, BTreeSet::from([ip(&won_by("a", &["b"]))]));
}

#[test]
fn local_policy_needs_a_ready_endpoint() {
    let ours = won_by("b", &["a"]);
    for (nodes, announced) in [
        (&["a"][..], true),
        (&["b"], false),
        (&["a", "b"], false),
        (&["a", "!b"], true),
        (&["!a", "b"], false),
        // There is no speaker on c.
        (&["a", "c"], true),
        (&["a", "!a"], true),
        (&["!a"], false),
    ] {
        let mut host = Host::running();
        host.handle(local("web", &[&ours]));
        host.handle(endpoints("web", nodes));
        assert_eq!(!host.addresses.is_empty(), announced, "{nodes:?}");
    }
}

#[test]
fn unknown_speakers_fall_back_to_ready_endpoints() {
    for event in [cluster as fn(&str, &[&str]) -> Event, local] {
        let mut host = Host::running();
        host.handle(event("web", &[&won_by("b", &["a"])]));
        host.handle(endpoints("web", &["a"]));
        host.handle(Event::Change(Change::Speakers(None)));
        assert_eq!(host.addresses.len(), 1);
        host.handle(endpoints("web", &["a", "b"]));
        assert_eq!(host.withdrawals(), ["default/web notOwner"]);
        host.handle(endpoints("web", &["a", "!b"]));
        assert_eq!(host.addresses.len(), 1);
        // Only this speaker is live.
        host.handle(endpoints("web", &["a", "b"]));
        host.handle(speakers(&["a"]));
        assert_eq!(host.addresses.len(), 1);
    }
}

#[test]
fn empty_speaker_list_means_unknown() {
    let mut host = Host::running();
    host.handle(endpoints("web", &["b"]));
    host.handle(cluster("web", &[&won_by("a", &["b"])]));
    assert_eq!(host.addresses.len(), 1);
    host.clear();
    host.handle(speakers(&[]));
    let [record] = &host.logged("speakersChanged").collect::<Vec<_>>()[..] else {
        panic!("one line: {:?}", host.logs);
    };
    assert_eq!(record["level"], "warn");
    assert_eq!(host.withdrawals(), ["default/web notOwner"]);
    host.handle(endpoints("web", &["a"]));
    assert_eq!(host.addresses.len(), 1);
}

#[test]
fn endpoint_without_node_counts_for_cluster_policy_only() {
    let nowhere = Event::Change(Change::Endpoints(Endpoints {
        ips: None,
        port_names: None,
        service: key("web"),
        endpoints: vec![Endpoint {
            address: "192.0.2.9".into(),
            node: None,
            ready: true,
            serving: true,
            pods: 1,
        }],
    }));
    for (event, announced) in [
        (cluster("web", &["10.0.1.1"]), 1),
        (local("web", &["10.0.1.1"]), 0),
    ] {
        let mut host = Host::running();
        host.handle(speakers(&["a"]));
        host.handle(event);
        host.handle(nowhere.clone());
        assert_eq!(host.addresses.len(), announced);
    }
}

#[test]
fn this_speaker_is_always_live() {
    let mut host = Host::running();
    host.handle(endpoints("web", &["b"]));
    host.handle(cluster("web", &[&won_by("a", &["b"])]));
    host.clear();
    host.handle(speakers(&["b"]));
    host.handle(speakers(&["a"]));
    host.handle(speakers(&["b"]));
    assert_eq!(host.commands, []);
}

#[test]
fn only_services_of_a_changed_node_move() {
    let mut host = Host::new("a");
    host.handle(config(POOLS));
    host.handle(speakers(&["a", "b", "c"]));
    host.handle(Event::Start);
    let all: Vec<String> = (1..200).map(|last| format!("10.0.1.{last}")).collect();
    for address in &all {
        host.handle(endpoints(address, &["c"]));
        host.handle(cluster(address, &[address]));
    }
    let first_of = |nodes: &[&'static str], ip: &str| {
        *nodes
            .iter()
            .min_by_key(|node| plain_hash(node, ip))
            .unwrap()
    };
    let falls_to_a: Vec<Command> = all
        .iter()
        .filter(|ip| first_of(&["a", "b", "c"], ip) == "b" && first_of(&["a", "c"], ip) == "a")
        .map(|address| ip(address))
        .collect::<BTreeSet<_>>()
        .into_iter()
        .map(Command::Announce)
        .collect();
    assert!(!falls_to_a.is_empty());
    host.clear();
    host.handle(speakers(&["a", "c"]));
    assert_eq!(host.commands, falls_to_a);
    host.clear();
    host.handle(speakers(&["a", "b", "c"]));
    assert_eq!(host.commands.len(), falls_to_a.len());
    assert!(
        host.logged("serviceWithdrawn")
            .all(|record| record["reason"] == "notOwner")
    );
}

#[test]
fn node_that_is_not_ready_comes_last() {
    let theirs = won_by("b", &["a"]);
    let mut host = Host::running();
    host.handle(endpoints("web", &["b"]));
    host.handle(cluster("web", &[&theirs]));
    assert_eq!(host.commands, []);
    host.handle(node("b", false));
    assert_eq!(host.commands, [Command::Announce(ip(&theirs))]);
    host.handle(node("b", false));
    host.handle(node("b", true));
    assert_eq!(host.withdrawals(), ["default/web notOwner"]);
}

#[test]
fn node_that_does_not_exist_comes_last() {
    let mut theirs = (1..).map(|last| format!("10.0.1.{last}"));
    let is_theirs = |ip: &String| plain_hash("forged", ip) < plain_hash("a", ip);
    let theirs = theirs.find(is_theirs).unwrap();
    let mut host = Host::running();
    host.handle(Event::Change(Change::Speakers(None)));
    host.handle(endpoints("web", &["a", "forged"]));
    host.handle(cluster("web", &[&theirs]));
    assert_eq!(host.commands, [Command::Announce(ip(&theirs))]);
    host.handle(node("forged", true));
    assert_eq!(host.withdrawals(), ["default/web notOwner"]);
}

#[test]
fn this_node_comes_last_too_if_not_ready() {
    let ours = won_by("a", &["b"]);
    let mut host = Host::running();
    host.handle(endpoints("web", &["b"]));
    host.handle(cluster("web", &[&ours]));
    host.handle(node("a", false));
    assert_eq!(host.withdrawals(), ["default/web notOwner"]);
    host.handle(node("b", false));
    assert_eq!(host.addresses.len(), 1);
    host.handle(node("b", true));
    assert_eq!(host.addresses.len(), 0);
    // There is no other speaker.
    host.handle(speakers(&["a"]));
    assert_eq!(host.addresses.len(), 1);
}

#[test]
fn memberlist_overrides_pods_and_nodes() {
    let theirs = won_by("b", &["a"]);
    let mut host = Host::running();
    host.handle(endpoints("web", &["b"]));
    host.handle(cluster("web", &[&theirs]));
    host.handle(members(&["a", "b"]));
    host.clear();
    // 0.12 ignores the readiness of pods and Nodes.
    host.handle(speakers(&["a"]));
    host.handle(node("b", false));
    host.handle(Event::Change(Change::Speakers(None)));
    host.assert_no_effects();
    host.handle(members(&["a"]));
    assert_eq!(host.commands, [Command::Announce(ip(&theirs))]);
    host.handle(members(&["a", "b"]));
    assert_eq!(host.withdrawals(), ["default/web notOwner"]);
}

#[test]
fn without_members_ready_pods_count() {
    let theirs = won_by("b", &["a"]);
    let mut host = Host::running();
    host.handle(endpoints("web", &["b"]));
    host.handle(cluster("web", &[&theirs]));
    host.handle(members(&["a"]));
    assert_eq!(host.addresses.len(), 1);
    host.handle(speakers(&["a", "b"]));
    assert_eq!(host.addresses.len(), 1);
    host.clear();
    host.handle(member_list(None));
    assert_eq!(host.withdrawals(), ["default/web notOwner"]);
}

/// With the ConfigMap, the other speakers may not watch the Node.
#[test]
fn without_members_nodes_count_only_with_custom_resources() {
    let with_resources = resources::running(&[resources::ALL_OF_LAYER2]);
    for (mut host, taken_over) in [(with_resources, 1), (Host::running(), 0)] {
        host.handle(endpoints("web", &["b"]));
        host.handle(cluster("web", &[&won_by("b", &["a"])]));
        host.handle(members(&["a", "b"]));
        host.handle(node("b", false));
        assert_eq!(host.addresses.len(), 0);
        host.handle(member_list(None));
        assert_eq!(host.addresses.len(), taken_over);
        host.handle(speakers(&["b"]));
        host.handle(node("b", true));
        assert_eq!(host.addresses.len(), 0);
    }
}

#[test]
fn deleted_nodes_are_forgotten() {
    let mut host = Host::running();
    for number in 0..10 {
        let name = format!("spot-{number}");
        host.handle(node(&name, true));
        host.handle(Event::Change(Change::NodeDeleted(name.into())));
    }
    let names = host.speaker.nodes.shared().objects.names();
    assert!(names.map(|name| &**name).eq(["a", "b", "c", "d"]));
}

#[test]
fn deleted_node_does_not_win_again() {
    let theirs = won_by("b", &["a"]);
    let mut host = Host::running();
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &[&theirs]));
    host.handle(node("b", false));
    assert_eq!(host.addresses.len(), 1);
    // Its Node is deleted before the list of speakers changes.
    host.handle(Event::Change(Change::NodeDeleted("b".into())));
    host.handle(speakers(&["a"]));
    assert_eq!(host.addresses.len(), 1);
    // A new node has the same name.
    host.handle(node("b", true));
    host.handle(speakers(&["a", "b"]));
    assert_eq!(host.withdrawals(), ["default/web notOwner"]);
}

#[test]
fn logs_which_speakers_joined_and_left() {
    let mut host = Host::running();
    host.handle(speakers(&["a", "c"]));
    host.handle(speakers(&["a", "c"]));
    let [record] = &host.logged("speakersChanged").collect::<Vec<_>>()[..] else {
        panic!("one line: {:?}", host.logs);
    };
    let fields = ["speakers", "joined", "left"].map(|name| record[name].as_str());
    assert_eq!(fields, ["2", "c", "b"]);
}

/// Of a Gateway, or a proxy in the network of the nodes.
#[test]
fn service_without_endpoints_is_announced_if_it_says_so() {
    for local_traffic_policy in [false, true] {
        let mut host = Host::running();
        let address = won_by("a", &["b"]);
        let mut service = Service {
            local_traffic_policy,
            ..service("web", &[&address])
        };
        host.handle(Event::Change(Change::Service(Box::new(service.clone()))));
        assert_eq!(host.addresses.len(), 0);
        service.needs_no_endpoint = true;
        host.handle(Event::Change(Change::Service(Box::new(service))));
        assert_eq!(host.addresses.len(), 1);
    }
}

#[test]
fn batch_sends_no_command_that_a_later_change_takes_back() {
    let mut host = Host::running();
    host.handle(speakers(&["a"]));
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["10.0.1.1"]));
    host.handle(endpoints("web", &[]));
    host.clear();
    let Event::Change(ready) = endpoints("web", &["a"]) else {
        panic!("no change");
    };
    let deleted = Change::ServiceDeleted(ObjectKey::new("default", "web"));
    host.handle(Event::Batch(vec![ready, deleted]));
    assert_eq!(host.commands, []);
}
