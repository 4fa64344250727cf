use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

use ferrolb_core::speaker::PUBLISH_DELAY;
use ferrolb_protocols::memberlist::{EVERYWHERE, Hosts, Metadata};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::cluster::WriteError;
use crate::run::speaker::*;
use ferrolb_core::view::{
    ConfigSource, Endpoint, Endpoints, KubernetesEvent, NetworkCondition, Node, ObjectKey, Service,
    SpeakerPods, StatusWrite,
};

mod connectivity;
mod gossip;
mod layer2_outage;
mod membership;
mod routing;

#[derive(Clone, Default)]
struct Fake {
    events: Arc<Mutex<Vec<KubernetesEvent>>>,
    own_pod_stays: Arc<Mutex<bool>>,
    own_pod_delay: Arc<Mutex<Duration>>,
    has_kubelet_stopped: Arc<Mutex<bool>>,
}

impl Cluster for Fake {
    async fn write_status(&self, write: StatusWrite) -> Result<(), WriteError> {
        panic!("the speaker must not write a status: {write:?}");
    }

    fn record(&self, event: KubernetesEvent) {
        self.events.lock().unwrap().push(event);
    }

    async fn own_pod_stays(&self) -> bool {
        let delay = *self.own_pod_delay.lock().unwrap();
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        *self.own_pod_stays.lock().unwrap()
    }
}

impl Fake {
    fn reasons(&self) -> Vec<(&'static str, String)> {
        let events = self.events.lock().unwrap();
        events
            .iter()
            .map(|event| (event.reason, event.about.key.to_string()))
            .collect()
    }
}

/// A memberlist whose status the test sets.
#[derive(Clone)]
struct FakeGossip {
    status: watch::Sender<Status>,
    hosts: watch::Sender<Hosts>,
    peers: Arc<Mutex<Vec<Option<BTreeSet<IpAddr>>>>>,
    /// Lets `leave` return.
    left: watch::Sender<bool>,
    /// When `leave` was called, and the layer 2 commands until then.
    leaving: Arc<Mutex<Option<(Instant, usize)>>>,
    commands: Received<Command>,
}

impl Membership for FakeGossip {
    fn status(&self) -> watch::Receiver<Status> {
        self.status.subscribe()
    }

    fn hosts(&self) -> watch::Receiver<Hosts> {
        self.hosts.subscribe()
    }

    fn revivals(&self) -> watch::Receiver<()> {
        watch::channel(()).1
    }

    fn set_peers(&self, addresses: Option<&BTreeSet<IpAddr>>) {
        self.peers.lock().unwrap().push(addresses.cloned());
    }

    fn set_metadata(&self, _: Metadata) {}

    async fn leave(&self) {
        let received = self.commands.lock().unwrap().len();
        *self.leaving.lock().unwrap() = Some((Instant::now(), received));
        let _ = self.left.subscribe().wait_for(|left| *left).await;
    }
}

/// The commands that a protocol received.
type Received<C> = Arc<Mutex<Vec<C>>>;

fn record_in<C: Send + 'static>(received: &Received<C>) -> SendFn<'static, C> {
    let received = received.clone();
    Box::new(move |command| received.lock().unwrap().push(command))
}

/// A protocol that ignores commands and reports nothing.
fn silent<C, R>() -> Protocol<'static, C, R> {
    Protocol {
        send: Box::new(|_| {}),
        reports: mpsc::unbounded_channel().1,
    }
}

struct Driven {
    gossip: FakeGossip,
    changes: mpsc::Sender<Change>,
    problems: watch::Sender<Vec<Problem>>,
    networks: watch::Sender<BTreeSet<IpNet>>,
    bgp_reports: mpsc::UnboundedSender<bgp::Report>,
    bfd_reports: mpsc::UnboundedSender<bfd::Report>,
    bgp: Received<bgp::Command>,
    bfd: Received<bfd::Command>,
    commands: Received<Command>,
    fake: Fake,
    context: TaskContext<Arc<metrics::Speaker>>,
    task: tokio::task::JoinHandle<()>,
}

fn speaker_of(node: &Arc<str>) -> (TaskContext<Arc<metrics::Speaker>>, Params) {
    let context = TaskContext {
        metrics: Arc::new(metrics::Speaker::new(node.clone())),
        health: Arc::new(Health::new(&REQUIRED)),
        stop: CancellationToken::new(),
    };
    let speaker = Params {
        node_name: node.clone(),
        ..Params::default()
    };
    (context, speaker)
}

/// A large layer 2 pool.
fn large_pool() -> Change {
    Change::Config(
        ConfigSource {
            resources: None,
            key: ObjectKey::new("metallb-system", "config"),
            uid: "uid".into(),
            settings: None,
            config: Some(
                "address-pools:\n- {name: d, protocol: layer2, addresses: [10.1.0.0/16]}\n".into(),
            ),
            ..ConfigSource::default()
        }
        .into(),
    )
}

fn driven() -> Driven {
    driven_with(false)
}

fn driven_with(has_memberlist: bool) -> Driven {
    let (changes, changed) = mpsc::channel(16);
    let problems = watch::Sender::default();
    let networks = watch::Sender::new(EVERYWHERE.into());
    let (bgp_reports, bgp_reported) = mpsc::unbounded_channel();
    let (bfd_reports, bfd_reported) = mpsc::unbounded_channel();
    let (bgp, bfd) = (Received::default(), Received::default());
    let node: Arc<str> = Arc::from("node-1");
    let (context, speaker) = speaker_of(&node);
    let commands = Received::default();
    let fake = Fake::default();
    let has_kubelet_stopped = fake.has_kubelet_stopped.clone();
    let gossip = FakeGossip {
        status: watch::Sender::default(),
        hosts: watch::Sender::default(),
        peers: Arc::default(),
        left: watch::Sender::new(false),
        leaving: Arc::default(),
        commands: commands.clone(),
    };
    let connections = Connections {
        cluster: fake.clone(),
        layer2: record_in(&commands),
        layer2_problems: problems.subscribe(),
        networks: networks.subscribe(),
        is_requested: Box::new(|_| false),
        tests: silent(),
        bgp: Protocol {
            send: record_in(&bgp),
            reports: bgp_reported,
        },
        bfd: Protocol {
            send: record_in(&bfd),
            reports: bfd_reported,
        },
        members: has_memberlist.then(|| gossip.clone()),
        netfilter: None,
        probe_node: Arc::new(|_, _| Box::pin(std::future::pending())),
        local_network: watch::Sender::default().subscribe(),
        probe: Arc::new(|_, _| Box::pin(std::future::ready(Default::default()))),
        check_forwarding: Box::new(|_| Box::pin(std::future::ready(true))),
        has_kubelet_stopped: Box::new(move || {
            Box::pin(std::future::ready(*has_kubelet_stopped.lock().unwrap()))
        }),
    };
    let task = tokio::spawn(drive(speaker, changed, connections, context.clone()));
    Driven {
        gossip,
        changes,
        problems,
        networks,
        bgp_reports,
        bfd_reports,
        bgp,
        bfd,
        commands,
        fake,
        context,
        task,
    }
}

impl Driven {
    async fn send(&self, change: Change) {
        self.changes.send(change).await.unwrap();
    }

    async fn send_config(&self, text: &str) {
        self.send_settings(text, None).await;
    }

    async fn send_settings(&self, text: &str, settings: Option<&str>) {
        self.send(Change::Config(
            ConfigSource {
                resources: None,
                key: ObjectKey::new("metallb-system", "config"),
                uid: "uid".into(),
                settings: settings.map(Into::into),
                config: Some(text.into()),
                ..ConfigSource::default()
            }
            .into(),
        ))
        .await;
    }

    /// A configuration, a Service with an address, and an endpoint here.
    async fn send_all(&self) {
        self.send_config(POOL).await;
        self.send(Change::Node(Node {
            name: "node-1".into(),
            labels: BTreeMap::new(),
            ready: true,
            network: NetworkCondition::Available,
            pod_networks: Vec::new(),
            ..Default::default()
        }))
        .await;
        self.send(Change::Service(Box::new(service()))).await;
        self.send(Change::Endpoints(Endpoints {
            ips: None,
            port_names: None,
            service: service().key,
            endpoints: vec![Endpoint {
                address: "10.1.0.1".into(),
                node: Some("node-1".into()),
                ready: true,
                serving: true,
                pods: 1,
            }],
        }))
        .await;
    }

    fn commands(&self) -> Vec<Command> {
        self.commands.lock().unwrap().clone()
    }

    fn page(&self) -> String {
        let mut registry = Registry::default();
        self.context.metrics.register(&mut registry);
        registry.render()
    }

    async fn until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        let wait = async {
            while !condition(self) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let result = tokio::time::timeout(Duration::from_secs(60), wait).await;
        assert!(result.is_ok(), "timeout: {what}");
    }
}

fn service() -> Service {
    Service {
        key: ObjectKey::new("default", "nginx"),
        uid: "uid".into(),
        resource_version: "1".into(),
        is_load_balancer: true,
        cluster_ips: vec!["10.96.0.1".to_owned()],
        ingress: vec![ADDRESS.to_owned()],
        ..Service::default()
    }
}

const ADDRESS: &str = "192.0.2.1";
const POOL: &str = "address-pools: [{name: d, protocol: layer2, addresses: [192.0.2.0/24]}]";
const ANNOUNCED: &str = "metallb_speaker_announced{ip=\"192.0.2.1\",node=\"node-1\",protocol=\"layer2\",service=\"default/nginx\"} 1\n";

fn address() -> IpAddr {
    ADDRESS.parse().unwrap()
}

/// Runs all tasks until they wait for the clock.
async fn settle() {
    for _ in 0..200 {
        tokio::task::yield_now().await;
        tokio::time::sleep(Duration::from_micros(10)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn announces_nothing_before_all_kinds_are_known() {
    let driven = driven();
    driven.send_all().await;
    for kind in [
        Kind::Config,
        Kind::Services,
        Kind::Endpoints,
        Kind::Nodes,
        Kind::Services,
    ] {
        driven.send(Change::Synced(kind)).await;
        settle().await;
        assert_eq!(driven.commands(), []);
    }
    driven.send(speakers(&["node-1"], &[])).await;
    driven
        .until("the announcement", |driven| !driven.commands().is_empty())
        .await;
    driven
        .until("the metric", |driven| driven.page().contains(ANNOUNCED))
        .await;
    // After a lost connection, all objects are listed again.
    for kind in REQUIRED {
        driven.send(Change::Synced(kind)).await;
    }
    settle().await;
    assert_eq!(driven.commands(), [Command::Announce(address())]);
    let node_assigned = ("nodeAssigned", "default/nginx".to_owned());
    assert_eq!(driven.fake.reasons(), [node_assigned]);
}

async fn announcing() -> Driven {
    let driven = driven();
    driven.send_all().await;
    for kind in REQUIRED {
        driven.send(Change::Synced(kind)).await;
    }
    driven.send(Change::Speakers(None)).await;
    driven
        .until("the announcement", |driven| !driven.commands().is_empty())
        .await;
    driven
}

#[tokio::test(start_paused = true)]
async fn reports_interface_of_the_settings_that_the_node_lacks() {
    let driven = announcing().await;
    for (names, is_problem) in [("lo, nosuch0", false), ("nosuch0", true)] {
        let settings = format!("layer2: {{interfaces: [{names}]}}");
        driven.send_settings(POOL, Some(&settings)).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        let failed = ("announceFailed", "default/nginx".to_owned());
        assert_eq!(driven.fake.reasons().contains(&failed), is_problem);
        assert_eq!(driven.page().contains("\"interface-missing\""), is_problem);
    }
}

#[tokio::test(start_paused = true)]
async fn stop_withdraws_everything() {
    let driven = announcing().await;
    driven.context.stop.cancel();
    (&mut { driven.task }).await.unwrap();
    assert_eq!(
        driven.commands.lock().unwrap().as_slice(),
        [Command::Announce(address()), Command::Withdraw(address())]
    );
    let mut registry = Registry::default();
    driven.context.metrics.register(&mut registry);
    assert!(!registry.render().contains("metallb_speaker_announced"));
}

#[tokio::test(start_paused = true)]
async fn end_of_changes_withdraws_everything() {
    let Driven {
        changes,
        commands,
        task,
        ..
    } = announcing().await;
    drop(changes);
    task.await.unwrap();
    assert_eq!(
        commands.lock().unwrap().last(),
        Some(&Command::Withdraw(address()))
    );
}

#[tokio::test(start_paused = true)]
async fn records_layer2_warnings_as_events() {
    let driven = announcing().await;
    let on_host = |address| Problem::AddressOnHost {
        address,
        interface: "eth0".to_owned(),
    };
    let strict_arp_off = Problem::StrictArpOff {
        addresses: vec![address()],
        interfaces: vec!["eth0".to_owned()],
    };
    let not_announced = "192.0.2.99".parse().unwrap();
    let problems = vec![strict_arp_off, on_host(address()), on_host(not_announced)];
    driven.problems.send_replace(problems);
    driven
        .until("the events", |driven| driven.fake.reasons().len() == 4)
        .await;
    let want = [
        ("StrictARPOff", "/node-1"),
        ("AddressOnHost", "default/nginx"),
        ("AddressOnHost", "/node-1"),
    ];
    let want = want.map(|(reason, key)| (reason, key.to_owned()));
    assert_eq!(driven.fake.reasons()[1..], want);
}

#[tokio::test(start_paused = true)]
async fn publishes_metrics_with_a_delay() {
    let driven = announcing().await;
    driven
        .until("the metric", |driven| driven.page().contains(ANNOUNCED))
        .await;
    driven.send(Change::ServiceDeleted(service().key)).await;
    driven
        .until("the withdrawal", |driven| driven.commands().len() == 2)
        .await;
    let begun = Instant::now();
    driven
        .until("the metric to disappear", |driven| {
            !driven.page().contains(ANNOUNCED)
        })
        .await;
    assert!(
        begun.elapsed() <= 2 * PUBLISH_DELAY,
        "{:?}",
        begun.elapsed()
    );
}

/// The nodes with a Ready speaker pod, and the IPs of the pods on node-1, node-2 and so on.
fn speakers(ready: &[&str], ips: &[&str]) -> Change {
    let pod = |(number, ip): (u8, &&str)| (format!("node-{number}").into(), ip.parse().unwrap());
    Change::Speakers(Some(SpeakerPods {
        ips: (1..).zip(ips).map(pod).collect(),
        ..SpeakerPods::ready_on(ready.iter().copied())
    }))
}
