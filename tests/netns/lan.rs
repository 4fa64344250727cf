//! Speakers and a client on one LAN, each in its own network namespace. The tests send the changes of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use ferrolb::cluster::{Change, Cluster, Kind, WriteError};
use ferrolb::http::health::Health;
use ferrolb::net::layer2::Layer2;
use ferrolb::net::layer2::tester::Tester;
use ferrolb::net::memberlist;
use ferrolb::run::TaskContext;
use ferrolb::run::speaker::driver::{Connections, Protocol, drive};
use ferrolb::run::speaker::netfilter::Linux;
use ferrolb::run::speaker::probe;
use ferrolb::telemetry::metrics;
use ferrolb_core::view::{
    self, ConfigSource, DrainRequest, Endpoint, EndpointIps, Endpoints, KubernetesEvent, ObjectKey,
    Port, Service, SpeakerPods, StatusWrite,
};
use ferrolb_protocols::memberlist::Key;
use regex::RegexSet;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::frames::{Advertisement, Arp, Solicitation};
use crate::world::{CLIENT, Mac, Namespace, TIMEOUT, Tap, ip, mac, now, pause};

const PORT: u16 = 7946;

const SECRET: &str = "AAECAwQFBgcICQoLDA0ODw";

const CLIENT_IP: &str = "172.31.0.250";

/// The Kubernetes Events that a speaker records.
#[derive(Clone, Default)]
pub(crate) struct Events {
    recorded: Arc<Mutex<Vec<KubernetesEvent>>>,
    /// Whether the speaker is stopped without the deletion of its pod.
    is_shutting_down: Arc<AtomicBool>,
}

impl Cluster for Events {
    async fn write_status(&self, _: StatusWrite) -> Result<(), WriteError> {
        Ok(())
    }

    fn record(&self, event: KubernetesEvent) {
        self.recorded.lock().unwrap().push(event);
    }

    async fn own_pod_stays(&self) -> bool {
        self.is_shutting_down.load(Ordering::Relaxed)
    }
}

impl Events {
    /// Reasons and messages.
    pub(crate) fn warnings(&self) -> Vec<(&'static str, String)> {
        let events = self.recorded.lock().unwrap();
        let warnings = events.iter().filter(|event| event.warning);
        warnings
            .map(|event| (event.reason, event.message.clone()))
            .collect()
    }
}

/// A running speaker.
pub(crate) struct Running {
    pub(crate) layer2: Arc<Layer2>,
    pub(crate) gossip: Arc<memberlist::Handle>,
    pub(crate) metrics: Arc<metrics::Speaker>,
    changes: mpsc::Sender<Change>,
    stop: CancellationToken,
    thread: Option<thread::JoinHandle<()>>,
}

impl Running {
    fn send(&self, change: Change) {
        // Fails if the speaker has stopped.
        let _ = self.changes.blocking_send(change);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// One node: a namespace with `eth0` on the LAN.
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) namespace: Namespace,
    pub(crate) mac: Mac,
    pub(crate) events: Events,
    pub(crate) speaker: Option<Running>,
    port: String,
    pub(crate) ip: IpAddr,
}

/// Nodes called `node-1` and so on, on one bridge, and a client.
pub(crate) struct Lan {
    pub(crate) hub: Namespace,
    pub(crate) client: Namespace,
    pub(crate) tap: Tap,
    pub(crate) nodes: Vec<Node>,
    config: String,
    /// FerroLB's settings, for the speakers that start from now on.
    pub(crate) settings: String,
    /// The cluster IP of `default/kubernetes`. With it, speakers have connection handover.
    pub(crate) api_service: Option<SocketAddr>,
    /// Sent to each new speaker.
    services: BTreeMap<ObjectKey, Change>,
    endpoints: BTreeMap<ObjectKey, Change>,
}

fn octet(i: usize) -> u8 {
    u8::try_from(i + 1).unwrap()
}

impl Lan {
    pub(crate) fn new(nodes: usize, config: &str) -> Self {
        let hub = Namespace::new("hub");
        hub.ip("link add br0 type bridge forward_delay 0");
        hub.ip("link set br0 up");
        hub.unfilter_bridges();
        let client = Namespace::new("client");
        plug(&hub, &client, "eth0", "pc", CLIENT);
        client.ip(&format!("addr add {CLIENT_IP}/24 dev eth0"));
        let nodes = (0..nodes)
            .map(|i| {
                let namespace = Namespace::new("node");
                let (port, mac) = (format!("p{i}"), [2, 0, 0, 0, 0, octet(i)]);
                plug(&hub, &namespace, "eth0", &port, mac);
                let ip = IpAddr::V4(Ipv4Addr::new(172, 31, 0, 10 + octet(i)));
                namespace.ip(&format!("addr add {ip}/24 dev eth0"));
                Node {
                    name: format!("node-{}", i + 1),
                    namespace,
                    mac,
                    events: Events::default(),
                    speaker: None,
                    port,
                    ip,
                }
            })
            .collect();
        let tap = client.tap("eth0");
        Self {
            hub,
            client,
            tap,
            nodes,
            config: config.to_owned(),
            // Most of these speakers have no connection handover.
            settings: "gossip: {fast-detection: true}".to_owned(),
            api_service: None,
            services: BTreeMap::new(),
            endpoints: BTreeMap::new(),
        }
    }

    /// With a running speaker on each node.
    pub(crate) fn with_speakers(nodes: usize, config: &str) -> Self {
        let mut lan = Self::new(nodes, config);
        for i in 0..nodes {
            lan.start(i);
        }
        lan.agree();
        lan
    }

    /// Waits until all running speakers are members and exchange heartbeats.
    pub(crate) fn agree(&self) {
        let running: Vec<&Running> = self
            .nodes
            .iter()
            .filter_map(|node| node.speaker.as_ref())
            .collect();
        let end = now() + TIMEOUT;
        let heartbeat_peers = 3.min(running.len() as u64 - 1);
        while !running.iter().all(|one| {
            let counters = one.gossip.counters().borrow().memberlist;
            (counters.members, counters.heartbeat_peers_reliable)
                == (running.len() as u64, heartbeat_peers)
        }) {
            assert!(now() < end, "timeout: the speakers do not join");
            pause();
        }
    }

    pub(crate) fn start(&mut self, i: usize) {
        let pods = SpeakerPods {
            ips: self
                .nodes
                .iter()
                .map(|node| (node.name.as_str().into(), node.ip))
                .collect(),
            ..SpeakerPods::default()
        };
        let known: Vec<Change> = std::iter::once(config_map(&self.config, &self.settings))
            .chain(self.services.values().cloned())
            .chain(self.endpoints.values().cloned())
            .collect();
        let node = &mut self.nodes[i];
        assert!(node.speaker.is_none());
        let name: Arc<str> = Arc::from(node.name.as_str());
        let config = memberlist::Config {
            name: name.clone(),
            bind: SocketAddr::new(node.ip, PORT),
            key: Key::from_secret(SECRET.as_bytes()),
            user_messages: None,
        };
        let (layer2, gossip, (tester, tested)) = node.namespace.enter(|| {
            let layer2 = Layer2::start(Vec::new(), RegexSet::empty()).unwrap();
            let gossip = memberlist::Handle::start_with_kernel_probes(config).unwrap();
            let tester = Tester::start().unwrap();
            (Arc::new(layer2), Arc::new(gossip), tester)
        });
        let (changes, changed) = mpsc::channel(64);
        let stop = CancellationToken::new();
        let metrics = Arc::new(metrics::Speaker::new(name.clone()));
        let context = TaskContext {
            metrics: metrics.clone(),
            health: Arc::new(Health::new(&[])),
            stop: stop.clone(),
        };
        let speaker = ferrolb_core::speaker::Params {
            node_name: name.clone(),
            ..ferrolb_core::speaker::Params::default()
        };
        let start_kernel = |service| Linux::start(Some(service), None).unwrap();
        let api_service = self.api_service;
        let kernel = node.namespace.enter(|| api_service.map(start_kernel));
        let connections = Connections {
            cluster: node.events.clone(),
            layer2: {
                let layer2 = layer2.clone();
                Box::new(move |command| layer2.send(command))
            },
            layer2_problems: layer2.problems(),
            networks: layer2.networks(),
            is_requested: Box::new(|_| false),
            tests: Protocol {
                send: Box::new(move |test| tester.send(test)),
                reports: tested,
            },
            bgp: Protocol {
                send: Box::new(|_| {}),
                reports: mpsc::unbounded_channel().1,
            },
            bfd: Protocol {
                send: Box::new(|_| {}),
                reports: mpsc::unbounded_channel().1,
            },
            members: Some(gossip.clone()),
            netfilter: kernel.map(|kernel| Box::new(kernel) as _),
            probe_node: Arc::new(|_, _| Box::pin(std::future::pending())),
            local_network: layer2.local_network(),
            probe: Arc::new(|ips, timing| Box::pin(probe(ips, timing))),
            check_forwarding: Box::new(|_| Box::pin(std::future::ready(true))),
            has_kubelet_stopped: Box::new(|| Box::pin(std::future::ready(false))),
        };
        let run = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(drive(speaker, changed, connections, context));
        };
        let thread = node.namespace.enter(|| thread::spawn(run));
        let running = Running {
            layer2,
            gossip,
            metrics,
            changes,
            stop,
            thread: Some(thread),
        };
        for change in known {
            running.send(change);
        }
        running.send(Change::Speakers(Some(pods)));
        for kind in [Kind::Config, Kind::Services, Kind::Endpoints, Kind::Nodes] {
            running.send(Change::Synced(kind));
        }
        node.speaker = Some(running);
    }

    /// Connects all nodes and the client by `eth1`, too. Returns what the client receives there.
    pub(crate) fn connect_again(&self) -> Tap {
        self.hub.ip("link add br1 type bridge forward_delay 0");
        self.hub.ip("link set br1 up");
        let connect = |namespace, port: &str, i: u8| {
            plug(&self.hub, namespace, "eth1", port, [2, 0, 0, 0, 1, i]);
            namespace.ip(&format!("addr add 10.0.0.{i}/16 dev eth1"));
        };
        connect(&self.client, "qc", 250);
        for (i, node) in self.nodes.iter().enumerate() {
            connect(&node.namespace, &format!("q{i}"), octet(i));
        }
        self.client.tap("eth1")
    }

    /// Disconnects `eth1` of a node.
    pub(crate) fn cut_from_clients(&self, i: usize) {
        self.hub.ip(&format!("link set q{i} down"));
    }

    /// Disconnects a node from the LAN.
    pub(crate) fn cut(&self, i: usize) {
        let port = &self.nodes[i].port;
        self.hub.ip(&format!("link set {port} down"));
    }

    pub(crate) fn reconnect(&self, i: usize) {
        let port = &self.nodes[i].port;
        self.hub.ip(&format!("link set {port} up"));
    }

    /// Disconnects a node and stops its speaker, like a power failure.
    pub(crate) fn die(&mut self, i: usize) {
        self.cut(i);
        self.nodes[i].speaker = None;
        self.reconnect(i);
    }

    /// Stops a speaker, as SIGTERM does, and waits until it has exited.
    pub(crate) fn terminate(&mut self, i: usize) {
        self.nodes[i].speaker = None;
    }

    /// Like [`Lan::terminate`], as a part of the node's shutdown.
    pub(crate) fn shut_down(&mut self, i: usize) {
        let is_shutting_down = &self.nodes[i].events.is_shutting_down;
        is_shutting_down.store(true, Ordering::Relaxed);
        self.terminate(i);
    }

    /// Like [`Lan::terminate`], without waiting.
    pub(crate) fn stop(&self, i: usize) {
        self.nodes[i].speaker.as_ref().unwrap().stop.cancel();
    }

    fn send_all(&self, change: &Change) {
        for node in &self.nodes {
            if let Some(speaker) = &node.speaker {
                speaker.send(change.clone());
            }
        }
    }

    /// Sets the annotation of `ferrolb drain`.
    pub(crate) fn set_drain(&self, i: usize, drain: DrainRequest) {
        self.send_all(&Change::Node(view::Node {
            name: self.nodes[i].name.as_str().into(),
            ready: true,
            drain,
            ..view::Node::default()
        }));
    }

    pub(crate) fn serve(&mut self, name: &str, address: &str, local: bool) {
        let service = service(name, address, local);
        let key = service.key.clone();
        let change = Change::Service(Box::new(service));
        self.send_all(&change);
        self.services.insert(key, change);
    }

    pub(crate) fn unserve(&mut self, name: &str) {
        let key = ObjectKey::new("default", name);
        self.services.remove(&key).unwrap();
        self.endpoints.remove(&key);
        self.send_all(&Change::ServiceDeleted(key.clone()));
        self.send_all(&Change::EndpointsDeleted(key));
    }

    pub(crate) fn set_endpoints(&mut self, name: &str, ready: &[String], not_ready: &[String]) {
        self.set_endpoints_with_ips(name, [ready, not_ready], None);
    }

    /// The lists have the nodes with a pod that is ready, and with one that is not.
    pub(crate) fn set_endpoints_with_ips(
        &mut self,
        name: &str,
        [ready, not_ready]: [&[String]; 2],
        ips: Option<EndpointIps>,
    ) {
        let key = ObjectKey::new("default", name);
        let endpoint = |node: &String, ready| Endpoint {
            address: "10.1.0.1".into(),
            node: Some(node.as_str().into()),
            ready,
            serving: ready,
            pods: 1,
        };
        let ready = ready.iter().map(|node| endpoint(node, true));
        let endpoints = ready
            .chain(not_ready.iter().map(|node| endpoint(node, false)))
            .collect();
        let change = Change::Endpoints(Endpoints {
            ips,
            port_names: None,
            service: key.clone(),
            endpoints,
        });
        self.send_all(&change);
        self.endpoints.insert(key, change);
    }

    pub(crate) fn node_of(&self, mac_address: Mac) -> String {
        let node = self.nodes.iter().find(|node| node.mac == mac_address);
        node.map_or_else(|| mac(mac_address), |node| node.name.clone())
    }

    /// The nodes that answer for each address.
    pub(crate) fn owners(&self, addresses: &[String]) -> BTreeMap<String, Vec<String>> {
        self.owners_by(addresses, now())
    }

    /// Sends one request for each address. While an address has no reply, listens until `deadline` and not only for a moment.
    pub(crate) fn owners_by(
        &self,
        addresses: &[String],
        deadline: Instant,
    ) -> BTreeMap<String, Vec<String>> {
        let mut owners: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for address in addresses {
            let frame = match address.parse().unwrap() {
                IpAddr::V4(_) => Arp::request(CLIENT, CLIENT_IP, address).frame(),
                IpAddr::V6(_) => Solicitation::new(CLIENT, "fe80::c1", address).frame(),
            };
            self.tap.send(&frame);
        }
        let answer = |frame: &[u8]| {
            let arp = Arp::read_answer(frame).map(|arp| (IpAddr::V4(arp.sender.1), arp.sender.0));
            arp.or_else(|| {
                let answer = Advertisement::read_answer(frame)?;
                Some((IpAddr::V6(answer.target), answer.link_layer))
            })
        };
        loop {
            let end = now() + Duration::from_millis(150);
            for (_, (ip, mac_address)) in self.tap.collect(end, answer) {
                // The kernels also ask for the addresses of nodes.
                let ip = ip.to_string();
                if addresses.contains(&ip) {
                    let node = self.node_of(mac_address);
                    owners.entry(ip).or_default().insert(node);
                }
            }
            if owners.len() == addresses.len() || now() >= deadline {
                break;
            }
        }
        owners
            .into_iter()
            .map(|(ip, nodes)| (ip, nodes.into_iter().collect()))
            .collect()
    }

    /// Waits until the addresses have these owners.
    pub(crate) fn until_owned(&self, addresses: &[String], want: &BTreeMap<String, Vec<String>>) {
        let end = now() + TIMEOUT;
        loop {
            let owners = self.owners(addresses);
            if owners == *want {
                return;
            }
            assert!(now() < end, "{owners:?} instead of {want:?}");
        }
    }
}

fn plug(hub: &Namespace, namespace: &Namespace, name: &str, port: &str, mac_address: Mac) {
    ip(&format!(
        "link add name {name} netns {} address {} type veth peer name {port} netns {}",
        namespace.name,
        mac(mac_address),
        hub.name,
    ));
    let bridge = name.replace("eth", "br");
    hub.ip(&format!("link set {port} master {bridge}"));
    hub.ip(&format!("link set {port} up"));
    namespace.ip(&format!("link set {name} up"));
}

fn config_map(config: &str, settings: &str) -> Change {
    Change::Config(
        ConfigSource {
            resources: None,
            key: ObjectKey::new("metallb-system", "config"),
            uid: "uid".into(),
            config: Some(config.into()),
            settings: Some(settings.into()),
            ..ConfigSource::default()
        }
        .into(),
    )
}

fn service(name: &str, address: &str, local: bool) -> Service {
    Service {
        key: ObjectKey::new("default", name),
        uid: format!("uid-{name}").into(),
        resource_version: "1".into(),
        is_load_balancer: true,
        cluster_ips: vec!["10.96.0.1".to_owned()],
        local_traffic_policy: local,
        ingress: vec![address.to_owned()],
        ports: vec![Port {
            protocol: "TCP".into(),
            port: 80,
        }],
        ..Service::default()
    }
}
