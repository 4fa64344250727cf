//! The speaker, event by event.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ipnet::IpNet;

use self::event::Event;
use super::Phase;
use crate::config::BgpType;
use crate::config::Protocol;
use crate::ip_conflicts::{ProbeResult, Reply};
use crate::speaker::drain::Drain;
use crate::speaker::{Announcement, Output, Params, Speaker, Stats};
use crate::test_log::{self, Line, Log};
use crate::view::{
    Change, ConfigSource, Endpoint, Endpoints, KubernetesEvent, NetworkCondition, Node, ObjectKey,
    Service, SpeakerPods,
};
use ferrolb_protocols::bfd;
use ferrolb_protocols::bgp::{self, Attributes, PeerId};
use ferrolb_protocols::layer2::{Command, MacAddr};
use ferrolb_protocols::memberlist::Metadata;
use ferrolb_protocols::random::Random;

mod as_path;
mod bgp_peers;
mod bgp_routes;
mod configuration;
mod distant;
mod drain;
mod election;
mod event;
mod format_change;
mod golden;
mod interfaces;
mod ip_conflicts;
mod later_conflicts;
mod model;
mod networks;
mod ownership;
mod ping;
mod problems;
mod reasons;
mod reboot;
mod resources;
mod router_tables;
mod routers;
mod scale;
mod shared_input;
mod sharing;
mod weights;

/// A speaker and the state that its commands result in. Commands without an effect are errors.
struct Host {
    speaker: Speaker,
    addresses: BTreeSet<IpAddr>,
    /// Where an address is announced, unless on all interfaces.
    announced_on: BTreeMap<IpAddr, Arc<[String]>>,
    interfaces: Vec<String>,
    used_spare_ports: Option<BTreeSet<String>>,
    refresh_interval: Option<Duration>,
    routes: BTreeMap<IpNet, Arc<Attributes>>,
    /// Routes that differ between peers.
    routes_by_peer: BTreeMap<IpNet, Arc<BTreeMap<PeerId, Arc<Attributes>>>>,
    peers: BTreeMap<PeerId, Arc<bgp::Params>>,
    bfd_sessions: BTreeMap<bfd::Peer, bfd::Params>,
    /// Since the last `clear`.
    commands: Vec<Command>,
    bgp: Vec<bgp::Command>,
    bfd: Vec<bfd::Command>,
    log: Log,
    logs: Vec<Line>,
    events: Vec<KubernetesEvent>,
    /// Those that answer for an address. For others, the answer is silence.
    hosts: BTreeMap<IpAddr, MacAddr>,
    now: Instant,
}

impl Host {
    fn new(node: &str) -> Self {
        Self::with(Params {
            node_name: node.into(),
            ..Params::default()
        })
    }

    /// The Nodes `a` to `d` exist.
    fn with(params: Params) -> Self {
        let mut speaker = Speaker::new(start_of_time(), params, true, Random::seeded(0));
        for name in ["a", "b", "c", "d"] {
            node(name, true).apply(&mut speaker, start_of_time());
        }
        Self {
            speaker,
            addresses: BTreeSet::new(),
            announced_on: BTreeMap::new(),
            interfaces: Vec::new(),
            used_spare_ports: Some(BTreeSet::new()),
            refresh_interval: None,
            routes: BTreeMap::new(),
            routes_by_peer: BTreeMap::new(),
            peers: BTreeMap::new(),
            bfd_sessions: BTreeMap::new(),
            commands: Vec::new(),
            bgp: Vec::new(),
            bfd: Vec::new(),
            log: Log::default(),
            logs: Vec::new(),
            events: Vec::new(),
            hosts: BTreeMap::new(),
            now: start_of_time(),
        }
    }

    fn pass(&mut self, seconds: u64) {
        self.handle(Event::Tick);
        self.now += Duration::from_secs(seconds);
        self.speaker.nodes.expire(self.now, Duration::ZERO);
        self.handle(Event::Tick);
    }

    /// A running speaker on node `a` with [`POOLS`] and live speakers on `a` and `b`.
    fn running() -> Self {
        let mut host = Self::new("a");
        host.handle(config(POOLS));
        host.handle(speakers(&["a", "b"]));
        host.handle(Event::Start);
        host.clear();
        host
    }

    fn handle(&mut self, event: Event) {
        // Those of other hosts.
        self.log.take();
        event.apply(&mut self.speaker, self.now);
        self.take_logs();
        let mut urgent = true;
        while let Some(output) = self.speaker.announcer.poll_output() {
            match output {
                Output::Layer2(command) => {
                    assert!(urgent, "{command:?} came after an Event");
                    match command.clone() {
                        Command::Announce(ip) => {
                            let was_limited = self.announced_on.remove(&ip).is_some();
                            let is_new = self.addresses.insert(ip) || was_limited;
                            assert!(is_new, "{ip} was announced already");
                        }
                        Command::AnnounceOn(ip, interfaces) => {
                            self.addresses.insert(ip);
                            let before = self.announced_on.insert(ip, interfaces.clone());
                            assert_ne!(before, Some(interfaces), "{ip} is unchanged");
                        }
                        Command::Withdraw(ip) => {
                            self.announced_on.remove(&ip);
                            assert!(self.addresses.remove(&ip), "{ip} was not announced");
                        }
                        Command::UseInterfaces(names) => {
                            assert_ne!(names, self.interfaces, "they did not change");
                            self.interfaces = names;
                            continue;
                        }
                        Command::RefreshEvery(interval) => {
                            assert_ne!(interval, self.refresh_interval, "it did not change");
                            self.refresh_interval = interval;
                            continue;
                        }
                        Command::UseSparePorts(names) => {
                            assert_ne!(names, self.used_spare_ports, "they did not change");
                            self.used_spare_ports = names;
                            continue;
                        }
                        Command::AnswerPing(_) => continue,
                        Command::RestrictPing(..) => {}
                        Command::AnnounceAgain
                        | Command::Leave
                        | Command::Routed(_)
                        | Command::Elsewhere(_) => {
                            panic!("the speaker does not decide this")
                        }
                    }
                    self.commands.push(command);
                }
                Output::Bgp(command) => {
                    assert!(urgent, "{command:?} came after an Event");
                    self.apply_bgp(command);
                }
                Output::Bfd(command) => {
                    assert!(urgent, "{command:?} came after an Event");
                    self.apply_bfd(command);
                }
                Output::Record(event) => {
                    urgent = false;
                    self.events.push(event);
                }
                other => panic!("the announcer does not decide {other:?}"),
            }
        }
        let mut answers = Vec::new();
        for ip in self.speaker.conflicts.take_ips_to_probe() {
            let reply = self.hosts.get(&ip).copied().map(Reply::Device);
            answers.push((ip, reply.map_or(ProbeResult::NoReply, ProbeResult::Reply)));
        }
        if !answers.is_empty() {
            return self.handle(Event::Probed(answers));
        }
        let (by_bgp, by_layer2): (Vec<_>, Vec<_>) = self
            .speaker
            .announcements()
            .partition(|announced| announced.protocol == Protocol::Bgp);
        let announced: BTreeSet<IpAddr> = by_layer2
            .into_iter()
            .map(|announced| announced.ip)
            .collect();
        assert_eq!(announced, self.addresses, "the table differs from layer 2");
        if self.speaker.announcer.phase != Phase::Stopped {
            let (mut routes, mut routes_by_peer) = (BTreeMap::new(), BTreeMap::new());
            for command in self.speaker.announcer.bgp.routes.iter() {
                match command {
                    bgp::Command::SetRoute(prefix, attributes) => {
                        routes.extend(attributes.map(|attributes| (prefix, attributes)));
                    }
                    bgp::Command::SetRouteByPeer(prefix, attributes) => {
                        routes_by_peer.insert(prefix, attributes);
                    }
                    other => panic!("{other:?} is not a route"),
                }
            }
            assert_eq!(routes, self.routes, "the table differs from BGP");
            assert_eq!(routes_by_peer, self.routes_by_peer);
            let announced: BTreeSet<IpAddr> = by_bgp.into_iter().map(|one| one.ip).collect();
            let prefixes = || self.routes.keys().chain(self.routes_by_peer.keys());
            // An advertisement may be limited to peers that this node does not have.
            let config = self.speaker.announcer.config();
            if config.is_none_or(|all| {
                all.bgp_advertisements
                    .iter()
                    .all(|advertisement| advertisement.peers.is_empty())
            }) {
                for ip in &announced {
                    assert!(prefixes().any(|route| route.contains(ip)), "{ip}");
                }
            }
            for route in prefixes() {
                assert!(announced.iter().any(|ip| route.contains(ip)), "{route}");
            }
            let known = self.speaker.announcer.bgp.peers.current.iter();
            let known: BTreeMap<_, _> = known
                .map(|peer| (peer.id, peer.desired.params.clone()))
                .collect();
            assert_eq!(known, self.peers);
        }
    }

    fn problems(&self) -> impl Iterator<Item = crate::reason::Problem> {
        self.speaker.diagnosis().problems()
    }

    fn take_logs(&mut self) {
        self.logs.extend(self.log.take());
    }

    fn apply_bgp(&mut self, command: bgp::Command) {
        match command.clone() {
            bgp::Command::SetPeer(id, params) => {
                let before = self.peers.insert(id, params.clone());
                assert_ne!(before.as_ref(), Some(&params), "{id:?} is unchanged");
            }
            bgp::Command::RemovePeer(id) => {
                assert!(self.peers.remove(&id).is_some(), "{id:?} does not exist");
            }
            bgp::Command::SetRoute(prefix, Some(attributes)) => {
                assert_eq!(prefix, prefix.trunc(), "host bits");
                let sorted = attributes.communities.is_sorted_by(|a, b| a < b);
                assert!(sorted, "{attributes:?}");
                self.routes_by_peer.remove(&prefix);
                let before = self.routes.insert(prefix, attributes.clone());
                assert_ne!(before.as_ref(), Some(&attributes), "{prefix} is unchanged");
            }
            bgp::Command::SetRouteByPeer(prefix, attributes) => {
                self.routes.remove(&prefix);
                let before = self.routes_by_peer.insert(prefix, attributes.clone());
                assert_ne!(before.as_ref(), Some(&attributes), "{prefix} is unchanged");
            }
            bgp::Command::SetRoute(prefix, None) => {
                let was_advertised = self.routes.remove(&prefix).is_some()
                    || self.routes_by_peer.remove(&prefix).is_some();
                assert!(was_advertised, "{prefix} was not advertised");
            }
            bgp::Command::BfdDown(id) | bgp::Command::BfdUp(id) => {
                assert!(self.peers.contains_key(&id))
            }
            bgp::Command::Shutdown { .. } => {
                assert!(!self.bgp.contains(&command), "repeated");
            }
        }
        self.bgp.push(command);
    }

    fn apply_bfd(&mut self, command: bfd::Command) {
        match command.clone() {
            bfd::Command::SetSession(peer, params) => {
                let before = self.bfd_sessions.insert(peer.clone(), params);
                assert_ne!(before, Some(params), "{peer:?} is unchanged");
            }
            bfd::Command::RemoveSession(peer) => {
                assert!(
                    self.bfd_sessions.remove(&peer).is_some(),
                    "{peer:?} does not exist"
                );
            }
        }
        self.bfd.push(command);
    }

    fn clear(&mut self) {
        self.commands.clear();
        self.bgp.clear();
        self.bfd.clear();
        self.logs.clear();
        self.events.clear();
    }

    /// `service reason` of each logged withdrawal. Clears everything.
    fn withdrawals(&mut self) -> Vec<String> {
        let announced = self
            .logged("serviceWithdrawn")
            .map(|line| format!("{} {}", line["service"], line["reason"]))
            .collect();
        self.clear();
        announced
    }

    /// The lines with this `event` or `op`.
    fn logged(&self, name: &'static str) -> impl Iterator<Item = &Line> {
        self.logs
            .iter()
            .filter(move |line| test_log::name(line) == name)
    }

    fn stats(&self) -> Stats {
        self.speaker.stats()
    }

    /// Ignores logs at level debug.
    #[track_caller]
    fn assert_no_effects(&mut self) {
        self.logs.retain(|line| line["level"] != "debug");
        assert_eq!(self.commands, []);
        assert_eq!(self.bgp, []);
        assert_eq!(self.bfd, []);
        assert_eq!(self.logs, []);
        assert_eq!(self.events, []);
    }
}

#[expect(clippy::disallowed_methods, reason = "only differences count")]
fn start_of_time() -> Instant {
    Instant::now()
}

/// Three layer 2 pools and one for BGP.
const POOLS: &str = "\
address-pools:
- name: one
  protocol: layer2
  addresses: [10.0.1.0/24, 'fd00:1::/64']
- name: two
  protocol: layer2
  addresses: [10.0.2.0/24]
- name: three
  protocol: layer2
  addresses: [10.0.3.10-10.0.3.20]
- name: far
  protocol: bgp
  addresses: [10.0.9.0/24]
";

fn config_map(config: Option<&str>) -> ConfigSource {
    ConfigSource {
        key: ObjectKey::new("metallb-system", "config"),
        uid: "uid-config".into(),
        config: config.map(Into::into),
        settings: Some("".into()),
        ..ConfigSource::default()
    }
}

fn config(text: &str) -> Event {
    Event::Change(Change::Config(config_map(Some(text)).into()))
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::new("default", name)
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// A LoadBalancer Service with policy Cluster.
fn service(name: &str, ingress: &[&str]) -> Service {
    Service {
        key: key(name),
        uid: format!("uid-{name}").into(),
        resource_version: "1".into(),
        is_load_balancer: true,
        cluster_ips: vec!["10.96.0.1".to_owned()],
        ingress: ingress.iter().map(|&text| text.to_owned()).collect(),
        ..Service::default()
    }
}

fn cluster(name: &str, ingress: &[&str]) -> Event {
    Event::Change(Change::Service(Box::new(service(name, ingress))))
}

fn local(name: &str, ingress: &[&str]) -> Event {
    Event::Change(Change::Service(Box::new(Service {
        local_traffic_policy: true,
        ..service(name, ingress)
    })))
}

/// Endpoints with `node`, `!node` (not ready) or `~node` (terminating, but serving) each; `node@7`: at address 7.
fn endpoints(name: &str, nodes: &[&str]) -> Event {
    Event::Change(Change::Endpoints(Endpoints {
        ips: None,
        port_names: None,
        service: key(name),
        endpoints: nodes
            .iter()
            .enumerate()
            .map(|(index, text)| {
                let (node, number) = match text.split_once('@') {
                    Some((node, number)) => (node, number.to_owned()),
                    None => (*text, (100 + index).to_string()),
                };
                Endpoint {
                    address: format!("10.244.0.{number}").into(),
                    node: Some(node.trim_start_matches(['!', '~']).into()),
                    ready: !node.starts_with(['!', '~']),
                    serving: !node.starts_with('!'),
                    pods: 1,
                }
            })
            .collect(),
    }))
}

fn speakers(nodes: &[&str]) -> Event {
    Event::Change(Change::Speakers(Some(SpeakerPods::ready_on(
        nodes.iter().copied(),
    ))))
}

fn member_list(members: Option<BTreeMap<Arc<str>, Metadata>>) -> Event {
    Event::Members(members, BTreeMap::new())
}

fn members(nodes: &[&str]) -> Event {
    members_without(&nodes.iter().map(|node| (*node, "")).collect::<Vec<_>>())
}

/// Each node with the interfaces that it does not have.
fn members_without(nodes: &[(&str, &str)]) -> Event {
    let members = nodes.iter().map(|(node, missing)| {
        let missing = missing.split_whitespace().map(str::to_owned);
        let metadata = Metadata {
            can_drain: true,
            missing_interfaces: missing.collect(),
            ..Metadata::default()
        };
        (Arc::from(*node), metadata)
    });
    member_list(Some(members.collect()))
}

fn node(name: &str, ready: bool) -> Event {
    Event::Change(Change::Node(Node {
        name: name.into(),
        labels: BTreeMap::new(),
        ready,
        network: NetworkCondition::Available,
        pod_networks: Vec::new(),
        ..Default::default()
    }))
}

/// An address of pool `one` for which this node comes before the others.
fn won_by(node: &str, others: &[&str]) -> String {
    (1..255)
        .map(|last| format!("10.0.1.{last}"))
        .find(|ip| {
            others
                .iter()
                .all(|other| plain_hash(node, ip) < plain_hash(other, ip))
        })
        .unwrap()
}

fn plain_hash(node: &str, ip: &str) -> Vec<u8> {
    let text = format!("{node}#{ip}");
    let hash = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    hash.as_ref().to_vec()
}

#[test]
fn announces_nothing_before_start() {
    let mut host = Host::new("a");
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["10.0.1.1"]));
    host.handle(config(POOLS));
    host.handle(speakers(&["a"]));
    assert_eq!(host.commands, []);
    assert_eq!(host.logged("serviceAnnounced").count(), 0);
    host.handle(Event::Start);
    assert_eq!(host.commands, [Command::Announce(ip("10.0.1.1"))]);
    host.handle(Event::Start);
    assert_eq!(host.commands.len(), 1);
}

#[test]
fn objects_may_arrive_in_any_order() {
    let events = [
        config(POOLS),
        speakers(&["a"]),
        cluster("web", &["10.0.1.1"]),
        endpoints("web", &["b"]),
        Event::Start,
    ];
    for first in 0..events.len() {
        for second in 0..events.len() {
            let mut host = Host::new("a");
            let mut order: Vec<usize> = (0..events.len()).collect();
            order.swap(0, first);
            order.swap(1, second);
            for index in order {
                host.handle(events[index].clone());
            }
            assert_eq!(host.addresses, BTreeSet::from([ip("10.0.1.1")]));
        }
    }
}

#[test]
fn reports_an_announcement_once() {
    let mut host = Host::running();
    let address = won_by("a", &["b"]);
    host.handle(endpoints("web", &["b"]));
    host.handle(cluster("web", &[&address]));
    assert_eq!(host.commands, [Command::Announce(ip(&address))]);
    let [announced] = &host.logged("serviceAnnounced").collect::<Vec<_>>()[..] else {
        panic!("one line: {:?}", host.logs);
    };
    for (field, value) in [
        ("level", "info"),
        ("service", "default/web"),
        ("ips", &address),
        ("pool", "one"),
        ("protocol", "layer2"),
    ] {
        assert_eq!(announced[field], value);
    }
    assert_eq!(
        host.events,
        [KubernetesEvent {
            about: service("web", &[]).reference(),
            warning: false,
            reason: "nodeAssigned",
            message: "announcing from node \"a\"".to_owned(),
        }]
    );
    assert_eq!(
        host.speaker.announcements().collect::<Vec<_>>(),
        [Announcement {
            service: key("web"),
            ip: ip(&address),
            protocol: Protocol::Layer2,
            is_effective: true,
        }]
    );
    host.clear();
    for _ in 0..3 {
        host.handle(cluster("web", &[&address]));
        host.handle(endpoints("web", &["b", "a"]));
        host.handle(speakers(&["a", "b"]));
        host.handle(config(POOLS));
        host.handle(node("a", true));
        host.assert_no_effects();
    }
}

#[test]
fn records_an_event_for_each_announcement() {
    let mut host = Host::running();
    host.handle(endpoints("web", &["b"]));
    host.handle(cluster("web", &[&won_by("b", &["a"])]));
    assert_eq!(host.events, []);
    for round in 1..3 {
        host.handle(speakers(&["a"]));
        assert_eq!(host.events.len(), round);
        host.handle(speakers(&["a", "b"]));
    }
}

#[test]
fn ignores_services_of_other_types() {
    let mut host = Host::running();
    host.handle(endpoints("web", &["a"]));
    host.handle(Event::Change(Change::Service(Box::new(Service {
        is_load_balancer: false,
        ..service("web", &["10.0.1.1"])
    }))));
    host.handle(Event::Change(Change::ServiceDeleted(key("web"))));
    host.handle(Event::Change(Change::ServiceDeleted(key("never-seen"))));
    host.handle(Event::Change(Change::EndpointsDeleted(key("never-seen"))));
    host.assert_no_effects();
}

#[test]
fn announces_services_of_any_class() {
    let mut host = Host::running();
    let address = won_by("a", &["b"]);
    host.handle(endpoints("web", &["a"]));
    host.handle(Event::Change(Change::Service(Box::new(Service {
        load_balancer_class: Some("example.com/other".to_owned()),
        ..service("web", &[&address])
    }))));
    assert_eq!(host.addresses, BTreeSet::from([ip(&address)]));
}

#[test]
fn shutdown_withdraws_everything() {
    let mut host = Host::running();
    host.handle(speakers(&["a"]));
    for (name, address) in [
        ("web", "10.0.1.1"),
        ("dns", "10.0.2.1"),
        ("shared", "10.0.1.1"),
    ] {
        host.handle(endpoints(name, &["a"]));
        host.handle(cluster(name, &[address]));
    }
    host.clear();
    host.handle(Event::Shutdown);
    assert_eq!(
        host.commands,
        [
            Command::Withdraw(ip("10.0.1.1")),
            Command::Withdraw(ip("10.0.2.1")),
        ]
    );
    assert_eq!(host.events, []);
    host.clear();
    host.handle(cluster("web", &["10.0.1.9"]));
    host.handle(Event::Start);
    host.handle(Event::Shutdown);
    host.assert_no_effects();
}

#[test]
fn counts_updates() {
    let mut host = Host::running();
    let before = host.stats().updates;
    host.handle(cluster("web", &["10.0.1.1"]));
    host.handle(endpoints("web", &["a"]));
    host.handle(Event::Change(Change::ServiceDeleted(key("web"))));
    assert_eq!(
        host.stats(),
        Stats {
            config_loaded: true,
            config_stale: false,
            updates: before + 3,
            update_errors: 0,
            is_drained: false,
            is_drained_by_cordon: false,
            moves: Default::default(),
        }
    );
}
