//! Joining and leaving memberlist, and failures of other speakers.

use ferrolb_core::speaker::{LEAVE_TIMEOUT, LINGER_TIME, MOVE_EVENT};
use ferrolb_core::view::DrainRequest;
use std::fmt::Display;

use super::*;
use ferrolb_protocols::memberlist::Metadata;

fn members(names: &[&str]) -> Status {
    let members = names
        .iter()
        .map(|name| (Arc::from(*name), Metadata::default()));
    Status::Members(members.collect())
}

/// The position of a node in the election; the lowest wins.
fn rank(node: &str) -> Vec<u8> {
    rank_for(node, ADDRESS)
}

const POD_IPS: [&str; 2] = ["10.0.0.1", "10.0.0.2"];

pub(super) fn rank_for(node: &str, ip: impl Display) -> Vec<u8> {
    let text = format!("{node}#{ip}");
    let hash = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    hash.as_ref().to_vec()
}

/// A speaker that knows all objects and waits for memberlist.
async fn with_memberlist() -> Driven {
    let driven = driven_with(true);
    driven.send_all().await;
    driven.send(speakers(&["node-1"], &POD_IPS)).await;
    driven.send(Change::Synced(Kind::Speakers)).await;
    for kind in REQUIRED {
        if kind != Kind::Speakers {
            settle().await;
            assert_eq!(*driven.gossip.peers.lock().unwrap(), [], "before {kind:?}");
            driven.send(Change::Synced(kind)).await;
        }
    }
    driven
        .until("the join", |driven| {
            !driven.gossip.peers.lock().unwrap().is_empty()
        })
        .await;
    driven
}

#[tokio::test(start_paused = true)]
async fn joins_memberlist_before_announcing() {
    let driven = with_memberlist().await;
    let peers = Some(POD_IPS.map(|ip| ip.parse().unwrap()).into());
    assert_eq!(*driven.gossip.peers.lock().unwrap(), [peers]);
    settle().await;
    assert_eq!(driven.commands(), []);
    driven.gossip.status.send_replace(Status::Joining);
    settle().await;
    assert_eq!(driven.commands(), []);
    driven.gossip.status.send_replace(members(&["node-1"]));
    driven
        .until("the announcement", |driven| !driven.commands().is_empty())
        .await;
    assert_eq!(driven.commands(), [Command::Announce(address())]);
    driven.send(speakers(&["node-2"], &POD_IPS)).await;
    settle().await;
    driven.gossip.peers.lock().unwrap().clear();
    // A changed Node causes another join.
    driven.send(Change::NodeDeleted("node-2".into())).await;
    driven
        .send(Change::Node(Node {
            name: "node-2".into(),
            labels: BTreeMap::new(),
            ready: true,
            network: NetworkCondition::Available,
            pod_networks: Vec::new(),
            ..Default::default()
        }))
        .await;
    driven
        .until("the next join", |driven| {
            driven.gossip.peers.lock().unwrap().len() == 1
        })
        .await;
    assert_eq!(driven.commands().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn leaves_addresses_to_others_until_the_configuration_is_valid() {
    let joins = |driven: &Driven| !driven.gossip.peers.lock().unwrap().is_empty();
    for (config, has_service, joins_at_once) in [
        (Some("address-pools: 5"), false, false),
        (None, true, false),
        // There is nothing to announce.
        (None, false, true),
    ] {
        let driven = driven_with(true);
        match config {
            Some(text) => driven.send_config(text).await,
            None => driven.send(Change::Config(Default::default())).await,
        }
        if has_service {
            driven.send(Change::Service(Box::new(service()))).await;
        }
        driven.send(speakers(&[], &POD_IPS)).await;
        for kind in REQUIRED {
            driven.send(Change::Synced(kind)).await;
        }
        settle().await;
        assert_eq!(joins(&driven), joins_at_once, "{config:?} {has_service}");
        driven.send_all().await;
        driven.until("the join", joins).await;
    }
}

/// An update stops at a speaker that is not ready. Tools that install FerroLB wait for its pods before they create a configuration.
#[tokio::test(start_paused = true)]
async fn is_ready_without_a_configuration_only_if_no_address_depends_on_it() {
    let other = Service {
        load_balancer_class: Some("example.com/other".to_owned()),
        ..service()
    };
    for (service, is_ready) in [(None, true), (Some(other), true), (Some(service()), false)] {
        for has_memberlist in [true, false] {
            let driven = driven_with(has_memberlist);
            driven.send(Change::Config(Default::default())).await;
            if let Some(service) = service.clone() {
                driven.send(Change::Service(Box::new(service))).await;
            }
            driven.send(Change::Speakers(None)).await;
            for kind in REQUIRED {
                driven.send(Change::Synced(kind)).await;
            }
            settle().await;
            driven.gossip.status.send_replace(members(&["node-1"]));
            settle().await;
            let waiting_for = driven.context.health.waiting_for();
            assert_eq!(
                waiting_for.is_empty(),
                is_ready,
                "{service:?} {has_memberlist}: {waiting_for:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn uses_ready_pods_while_isolated() {
    let driven = with_memberlist().await;
    driven.gossip.status.send_replace(Status::Isolated);
    driven
        .until("the announcement", |driven| !driven.commands().is_empty())
        .await;
    let first = ["node-1", "node-2"]
        .into_iter()
        .min_by_key(|node| rank(node));
    driven.send(speakers(&["node-1", "node-2"], &POD_IPS)).await;
    settle().await;
    let is_owner = driven.commands().last() == Some(&Command::Announce(address()));
    assert_eq!(is_owner, first == Some("node-1"));
    driven
        .gossip
        .status
        .send_replace(members(&["node-1", "node-3"]));
    driven.gossip.status.send_replace(members(&["node-1"]));
    driven
        .until("the announcement", |driven| {
            driven.commands().last() == Some(&Command::Announce(address()))
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn withdraws_after_leaving_memberlist() {
    let driven = with_memberlist().await;
    driven.gossip.status.send_replace(members(&["node-1"]));
    driven
        .until("the announcement", |driven| !driven.commands().is_empty())
        .await;
    let begun = Instant::now();
    driven.context.stop.cancel();
    driven
        .until("the withdrawal", |driven| driven.commands().len() == 2)
        .await;
    let elapsed = begun.elapsed();
    assert!(
        (LINGER_TIME..2 * LINGER_TIME).contains(&elapsed),
        "{elapsed:?}"
    );
    let (left, commands) = driven.gossip.leaving.lock().unwrap().unwrap();
    assert_eq!(commands, 1, "withdrawn before it left");
    assert!(left.duration_since(begun) < Duration::from_millis(10));
    assert!(!driven.task.is_finished());
    driven.gossip.left.send_replace(true);
    (&mut { driven.task }).await.unwrap();
}

/// How long the shutdown takes if `leave` returns at once.
async fn shutdown_time(names: &[&str], is_announcing: bool) -> Duration {
    let driven = with_memberlist().await;
    driven.gossip.status.send_replace(members(names));
    driven
        .until("the announcement", |driven| !driven.commands().is_empty())
        .await;
    if !is_announcing {
        driven.send(Change::ServiceDeleted(service().key)).await;
        settle().await;
    }
    driven.gossip.left.send_replace(true);
    let begun = Instant::now();
    driven.context.stop.cancel();
    let commands = driven.commands.clone();
    (&mut { driven.task }).await.unwrap();
    let commands = commands.lock().unwrap().clone();
    let elapsed = begun.elapsed();
    let (announce, withdraw) = (Command::Announce(address()), Command::Withdraw(address()));
    let expected = if elapsed < LINGER_TIME {
        vec![announce, withdraw]
    } else {
        vec![announce, Command::Leave, withdraw]
    };
    assert_eq!(commands, expected);
    elapsed
}

#[tokio::test(start_paused = true)]
async fn waits_for_other_speakers_only_if_necessary() {
    let other = (2..)
        .map(|i| format!("node-{i}"))
        .find(|node| rank("node-1") < rank(node))
        .unwrap();
    let both = ["node-1", &other];
    let elapsed = shutdown_time(&both, true).await;
    assert!(
        (LINGER_TIME..LINGER_TIME * 2).contains(&elapsed),
        "{elapsed:?}"
    );
    for (members, is_announcing) in [(&both[..1], true), (&both, false)] {
        let elapsed = shutdown_time(members, is_announcing).await;
        assert!(elapsed < LINGER_TIME / 2, "{members:?}: {elapsed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn leaving_has_a_timeout() {
    let driven = with_memberlist().await;
    let begun = Instant::now();
    driven.context.stop.cancel();
    (&mut { driven.task }).await.unwrap();
    let elapsed = begun.elapsed();
    assert!(
        elapsed <= LEAVE_TIMEOUT + Duration::from_millis(10),
        "{elapsed:?}"
    );
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Action {
    Command(Command),
    Event(&'static str),
}

/// Records Events in the same list as the commands of layer 2.
#[derive(Clone, Default)]
struct Recorder(Received<Action>);

impl Cluster for Recorder {
    async fn write_status(&self, write: StatusWrite) -> Result<(), WriteError> {
        panic!("the speaker must not write a status: {write:?}");
    }

    fn record(&self, event: KubernetesEvent) {
        self.0.lock().unwrap().push(Action::Event(event.reason));
    }
}

#[tokio::test(start_paused = true)]
async fn announces_all_addresses_before_recording_events() {
    const SERVICES: u32 = 1000;
    let (changes, changed) = mpsc::channel(16);
    let node: Arc<str> = Arc::from("node-1");
    let (context, speaker) = speaker_of(&node);
    let recorder = Recorder::default();
    let gossip = FakeGossip {
        status: watch::Sender::default(),
        hosts: watch::Sender::default(),
        peers: Arc::default(),
        left: watch::Sender::new(true),
        leaving: Arc::default(),
        commands: Received::default(),
    };
    let connections = Connections {
        cluster: recorder.clone(),
        layer2: {
            let actions = recorder.0.clone();
            Box::new(move |command| actions.lock().unwrap().push(Action::Command(command)))
        },
        layer2_problems: watch::channel(Vec::new()).1,
        networks: watch::channel(EVERYWHERE.into()).1,
        is_requested: Box::new(|_| false),
        tests: silent(),
        bgp: silent(),
        bfd: silent(),
        members: Some(gossip.clone()),
        netfilter: None,
        probe_node: Arc::new(|_, _| Box::pin(std::future::pending())),
        local_network: watch::Sender::default().subscribe(),
        probe: Arc::new(|_, _| Box::pin(std::future::ready(Default::default()))),
        check_forwarding: Box::new(|_| Box::pin(std::future::ready(true))),
        has_kubelet_stopped: Box::new(|| Box::pin(std::future::ready(false))),
    };
    let metrics = context.metrics.clone();
    let task = tokio::spawn(drive(speaker, changed, connections, context));
    let ip = |number: u32| IpAddr::from((0x0a01_0000 + number).to_be_bytes());
    changes.send(large_pool()).await.unwrap();
    for number in 0..SERVICES {
        let key = ObjectKey::new("default", &format!("s{number}"));
        let service = Service {
            key: key.clone(),
            ingress: vec![ip(number).to_string()],
            ..service()
        };
        let endpoints = Endpoints {
            ips: None,
            port_names: None,
            service: key,
            endpoints: vec![Endpoint {
                address: "10.1.0.1".into(),
                node: Some("node-3".into()),
                ready: true,
                serving: true,
                pods: 1,
            }],
        };
        changes
            .send(Change::Service(Box::new(service)))
            .await
            .unwrap();
        changes.send(Change::Endpoints(endpoints)).await.unwrap();
    }
    changes.send(Change::Speakers(None)).await.unwrap();
    for kind in REQUIRED {
        changes.send(Change::Synced(kind)).await.unwrap();
    }
    let all = ["node-1", "node-2", "node-3"];
    gossip.status.send_replace(members(&all));
    let first_of = |nodes: &[&'static str], number: u32| {
        let nodes = nodes.iter().copied();
        nodes.min_by_key(|node| rank_for(node, ip(number)))
    };
    let owned = |nodes: &[&'static str]| -> BTreeSet<IpAddr> {
        (0..SERVICES)
            .filter(|number| first_of(nodes, *number) == Some("node-1"))
            .map(ip)
            .collect()
    };
    let until = async |count: usize| {
        let wait = async {
            while recorder.0.lock().unwrap().len() < count {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let result = tokio::time::timeout(Duration::from_secs(60), wait).await;
        assert!(result.is_ok());
        settle().await;
        std::mem::take(&mut *recorder.0.lock().unwrap())
    };
    let before = owned(&all);
    // An announcement and an Event for each, and one Event about all the moves.
    assert_eq!(
        until(2 * before.len() + 1).await.len(),
        2 * before.len() + 1
    );
    let updates = updates(&metrics);

    let survivors = ["node-1", "node-3"];
    gossip.status.send_replace(members(&survivors));
    let gained: BTreeSet<IpAddr> = owned(&survivors).difference(&before).copied().collect();
    assert!(gained.len() > 100, "{}", gained.len());
    let mut actions = until(2 * gained.len() + 1).await;
    assert_eq!(actions.pop(), Some(Action::Event(MOVE_EVENT)));
    let (commands, rest) = actions.split_at(gained.len());
    let announced: BTreeSet<IpAddr> = commands
        .iter()
        .map(|action| match action {
            Action::Command(Command::Announce(ip)) => *ip,
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(announced, gained);
    assert_eq!(rest.len(), gained.len());
    assert!(
        rest.iter()
            .all(|action| *action == Action::Event("nodeAssigned")),
        "{rest:?}"
    );
    // No Service was processed again.
    tokio::time::sleep(2 * PUBLISH_DELAY).await;
    assert_eq!(self::updates(&metrics), updates);
    task.abort();
}

fn updates(metrics: &metrics::Speaker) -> String {
    let mut out = Exposition::default();
    metrics.collect(&mut out);
    let text = out.into_text();
    let mut lines = text.lines();
    let line = lines.find(|line| line.starts_with("metallb_k8s_client_updates_total "));
    line.unwrap().to_owned()
}

#[test]
fn rejects_invalid_memberlist_options() {
    for (node, bind_address, message) in [
        ("node-1", "eth0", "METALLB_ML_BIND_ADDR"),
        ("node 1", "127.0.0.1", "-node-name"),
        ("node-1", "192.0.2.1", "cannot bind 192.0.2.1:1/TCP"),
    ] {
        let options = Memberlist {
            bind_address: bind_address.to_owned(),
            bind_port: 1,
            secret_key: String::new().into(),
        };
        let error = start_memberlist(node, &options).unwrap_err();
        assert!(format!("{error:#}").contains(message), "{error:#}");
    }
}

#[tokio::test(start_paused = true)]
async fn takes_nothing_when_it_starts_on_a_drained_node() {
    let driven = with_memberlist().await;
    let node = |drain| {
        Change::Node(Node {
            name: "node-1".into(),
            labels: BTreeMap::new(),
            ready: true,
            network: NetworkCondition::Available,
            pod_networks: Vec::new(),
            drain,
            ..Default::default()
        })
    };
    driven.send(node(DrainRequest::Drain)).await;
    settle().await;
    // Without the drain, node-1 would announce.
    let mut others = (2..).map(|number| format!("node-{number}"));
    let other = others.find(|other| rank(other) > rank("node-1")).unwrap();
    let metadata = Metadata {
        can_drain: true,
        ..Metadata::default()
    };
    let all = ["node-1", &other].map(|name| (Arc::from(name), metadata.clone()));
    let status = Status::Members(all.into());
    driven.gossip.status.send_replace(status);
    settle().await;
    assert_eq!(driven.commands(), []);
    driven.send(node(DrainRequest::None)).await;
    driven
        .until("the announcement", |driven| !driven.commands().is_empty())
        .await;
}
