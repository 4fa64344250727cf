//! Several speakers that know different things, and that exchange their real metadata.

use ferrolb_protocols::layer2::interfaces::LocalNetwork;

use super::*;

const NODES: [&str; 3] = ["a", "b", "c"];

/// Running speakers with memberlist and the ConfigMap.
struct Speakers([Host; 3]);

impl Speakers {
    fn new() -> Self {
        Self(NODES.map(|node| {
            let mut host = Host::new(node);
            for event in [config(POOLS), members(&NODES), Event::Start] {
                host.handle(event);
            }
            host
        }))
    }

    fn tell_all(&mut self, event: &Event) {
        for host in &mut self.0 {
            host.handle(event.clone());
        }
    }

    /// Does what memberlist does. `edit` can make a speaker look like one of another release.
    fn gossip(&mut self, edit: impl FnOnce(&mut BTreeMap<Arc<str>, Metadata>)) {
        let member = |(node, host): (&str, &Host)| {
            let metadata = Metadata {
                gossip_ip: Some(gossip_ip(node)),
                ..host.speaker.metadata(host.now).unwrap()
            };
            (node.into(), metadata)
        };
        let mut members = NODES.into_iter().zip(&self.0).map(member).collect();
        edit(&mut members);
        self.tell_all(&member_list(Some(members)));
    }

    fn serve(&mut self, address: IpAddr) {
        self.tell_all(&endpoints("web", &["a"]));
        self.tell_all(&cluster("web", &[&address.to_string()]));
    }

    fn announcers(&self) -> Vec<&'static str> {
        NODES
            .into_iter()
            .zip(&self.0)
            .filter_map(|(node, host)| (!host.addresses.is_empty()).then_some(node))
            .collect()
    }

    fn problems(&self) -> Vec<&'static str> {
        let problems = self.0.iter().flat_map(|host| host.problems());
        problems
            .map(|problem| problem.reason.code().as_str())
            .collect()
    }
}

/// An IP in a pool for which the hash elects the next node.
fn gossip_ip(node: &str) -> IpAddr {
    ip(&match node {
        "a" => won_by("b", &["a", "c"]),
        "b" => won_by("c", &["a", "b"]),
        _ => won_by("a", &["b", "c"]),
    })
}

/// Another IP in a pool, for which the hash elects node `b`.
fn second_ip() -> IpAddr {
    let is_won =
        |text: &String| NODES.into_iter().min_by_key(|node| plain_hash(node, text)) == Some("b");
    let mut all = (1..255).map(|last| format!("10.0.2.{last}"));
    ip(&all.find(is_won).unwrap())
}

fn node_with(name: &str, address: IpAddr) -> Event {
    Event::Change(Change::Node(Node {
        name: name.into(),
        ready: true,
        addresses: vec![address],
        ..Node::default()
    }))
}

fn gateway(address: IpAddr) -> Event {
    Event::LocalNetwork(LocalNetwork {
        gateways: [address].into(),
        ..LocalNetwork::default()
    })
}

/// Node `c` has a speaker that gossips nothing.
fn with_metallb(members: &mut BTreeMap<Arc<str>, Metadata>) {
    let metadata = Metadata {
        gossip_ip: Some(gossip_ip("c")),
        ..Metadata::default()
    };
    members.insert("c".into(), metadata);
}

#[test]
fn nothing_that_one_speaker_alone_knows_changes_its_election() {
    let address = second_ip();
    let unavailable = Node {
        name: "b".into(),
        network: NetworkCondition::Unavailable,
        ..Node::default()
    };
    let secrets = [
        node_with("a", address),
        node_with("c", address),
        node("b", false),
        Event::Change(Change::Node(unavailable)),
        Event::Change(Change::NodeDeleted("b".into())),
        Event::NodeMacs(vec![(MacAddr::zero(), "d".into())]),
        Event::MissingInterfaces(["eth1".to_owned()].into()),
        gateway(address),
    ];
    for is_isolated in [false, true] {
        for (secret, knowing) in secrets.iter().flat_map(|one| [(one, 0), (one, 1)]) {
            let mut all = Speakers::new();
            all.tell_all(&speakers(&NODES));
            all.gossip(|_| {});
            if is_isolated {
                all.tell_all(&member_list(None));
            }
            all.0[knowing].handle(secret.clone());
            all.serve(address);
            let orders = all.0.each_ref().map(|host| {
                let explanation = host.speaker.explain(&key("web"));
                explanation.unwrap().candidates
            });
            assert!(
                orders.iter().all(|order| *order == orders[2]),
                "{} knows {secret:?}: {orders:?}",
                NODES[knowing]
            );
        }
    }
}

#[test]
fn second_ip_of_a_node_counts_only_while_all_speakers_send_theirs() {
    let mut all = Speakers::new();
    all.0[0].handle(node_with("a", second_ip()));
    all.gossip(|_| {});
    all.serve(second_ip());
    assert_eq!(all.announcers(), ["a"]);
    all.gossip(with_metallb);
    assert_eq!(all.announcers(), ["b"]);
    all.gossip(|_| {});
    assert_eq!(all.announcers(), ["a"]);
}

/// MetalLB's speakers do not send their IPs, but elect the member that has the IP.
#[test]
fn gossip_ip_of_a_node_counts_with_any_speakers() {
    for node in NODES {
        let mut all = Speakers::new();
        all.gossip(with_metallb);
        all.serve(gossip_ip(node));
        assert_eq!(all.announcers(), [node]);
    }
}

#[test]
fn ip_of_a_member_that_has_left_is_withheld_until_its_node_has_been_silent_for_a_while() {
    let mut all = Speakers::new();
    all.gossip(|_| {});
    all.serve(gossip_ip("a"));
    all.0[0].handle(Event::Shutdown);
    all.gossip(|members| drop(members.remove("a")));
    assert_eq!(all.announcers(), [""; 0]);
    assert_eq!(all.problems(), ["no-node"]);
    for host in &mut all.0 {
        host.pass(30);
    }
    assert_eq!(all.announcers(), ["b"]);
}

#[test]
fn gateway_of_any_node_is_withheld_whichever_node_is_elected() {
    for behind_gateway in 0..NODES.len() {
        let mut all = Speakers::new();
        all.0[behind_gateway].handle(gateway(second_ip()));
        all.gossip(|_| {});
        all.serve(second_ip());
        assert_eq!(all.announcers(), [""; 0]);
        assert_eq!(all.problems(), ["address-taken"]);
        all.0[behind_gateway].handle(gateway(ip("192.0.2.1")));
        all.gossip(|_| {});
        assert_eq!(all.announcers(), ["b"]);
    }
}

#[test]
fn speaker_withholds_its_own_gateway_although_not_all_speakers_send_theirs() {
    let mut all = Speakers::new();
    all.0[1].handle(gateway(second_ip()));
    all.gossip(with_metallb);
    all.serve(second_ip());
    assert_eq!(all.announcers(), [""; 0]);
}
