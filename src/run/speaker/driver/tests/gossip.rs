//! Three speakers with a real memberlist on the loopback interface.

use super::membership::rank_for;
use super::*;

const ADDRESSES: u32 = 300;

fn ip(number: u32) -> IpAddr {
    IpAddr::from((0x0a01_0000 + number).to_be_bytes())
}

/// The layer 2 commands of all speakers, in order.
#[derive(Debug, Clone, Default)]
struct Timeline(Received<(&'static str, Command)>);

impl Timeline {
    fn owners(&self) -> BTreeMap<IpAddr, BTreeSet<&'static str>> {
        let mut owners: BTreeMap<IpAddr, BTreeSet<&'static str>> = BTreeMap::new();
        for (node, command) in self.0.lock().unwrap().iter() {
            match command {
                Command::Announce(ip) | Command::AnnounceOn(ip, _) => {
                    owners.entry(*ip).or_default().insert(node);
                }
                Command::Withdraw(ip) => {
                    owners.entry(*ip).or_default().remove(node);
                }
                _ => {}
            }
        }
        owners
    }

    fn all_owned_by(&self, nodes: &[&'static str]) -> bool {
        let owners = self.owners();
        let first = |ip: &IpAddr| {
            let nodes = nodes.iter().copied();
            nodes.min_by_key(|node| rank_for(node, ip))
        };
        (0..ADDRESSES).map(ip).all(|ip| {
            let owner = owners.get(&ip).and_then(|owners| owners.first().copied());
            owners.get(&ip).is_some_and(|owners| owners.len() == 1) && owner == first(&ip)
        })
    }

    async fn until_owned_by(&self, nodes: &[&'static str]) {
        let wait = async {
            while !self.all_owned_by(nodes) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let result = tokio::time::timeout(Duration::from_secs(60), wait).await;
        assert!(result.is_ok(), "{nodes:?}: {:?}", self.owners());
    }
}

const PEERS: [&str; 3] = ["127.79.0.1", "127.79.0.2", "127.79.0.3"];

fn gossip(number: usize) -> anyhow::Result<Arc<memberlist::Handle>> {
    let config = memberlist::Config {
        name: NAMES[number].into(),
        bind: SocketAddr::new(PEERS[number].parse().unwrap(), 7946),
        key: Key::from_secret(b"AAECAwQFBgcICQoLDA0ODw"),
        user_messages: None,
    };
    memberlist::Handle::start(config).map(Arc::new)
}

const NAMES: [&str; 3] = ["node-1", "node-2", "node-3"];

struct Process {
    _changes: mpsc::Sender<Change>,
    stop: CancellationToken,
    task: tokio::task::JoinHandle<()>,
}

/// Starts a speaker with all Services. Only the pod of node-1 is Ready.
async fn start(number: usize, gossip: Arc<memberlist::Handle>, timeline: &Timeline) -> Process {
    let name = NAMES[number];
    let (changes, changed) = mpsc::channel(2048);
    let node: Arc<str> = Arc::from(name);
    let (context, speaker) = speaker_of(&node);
    let stop = context.stop.clone();
    let timeline = timeline.clone();
    let connections = Connections {
        cluster: Fake::default(),
        layer2: Box::new(move |command| timeline.0.lock().unwrap().push((name, command))),
        layer2_problems: watch::channel(Vec::new()).1,
        networks: watch::channel(EVERYWHERE.into()).1,
        is_requested: Box::new(|_| false),
        tests: silent(),
        bgp: silent(),
        bfd: silent(),
        members: Some(gossip),
        netfilter: None,
        probe_node: Arc::new(|_, _| Box::pin(std::future::pending())),
        local_network: watch::Sender::default().subscribe(),
        probe: Arc::new(|_, _| Box::pin(std::future::ready(Default::default()))),
        check_forwarding: Box::new(|_| Box::pin(std::future::ready(true))),
        has_kubelet_stopped: Box::new(|| Box::pin(std::future::ready(false))),
    };
    let task = tokio::spawn(drive(speaker, changed, connections, context));
    let mut objects = vec![large_pool()];
    for number in 0..ADDRESSES {
        let key = ObjectKey::new("default", &format!("s{number}"));
        objects.push(Change::Service(Box::new(Service {
            key: key.clone(),
            ingress: vec![ip(number).to_string()],
            ..service()
        })));
        objects.push(Change::Endpoints(Endpoints {
            ips: None,
            port_names: None,
            service: key,
            endpoints: vec![Endpoint {
                address: "10.1.0.1".into(),
                node: Some("other-node".into()),
                ready: true,
                serving: true,
                pods: 1,
            }],
        }));
    }
    objects.push(speakers(&["node-1"], &PEERS));
    objects.extend(REQUIRED.map(Change::Synced));
    for change in objects {
        changes.send(change).await.unwrap();
    }
    Process {
        _changes: changes,
        stop,
        task,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarting_speaker_hands_over_its_address() {
    let timeline = Timeline::default();
    let [first, second, third] = [0, 1, 2].map(|number| gossip(number).unwrap());
    let _first = start(0, first, &timeline).await;
    let _second = start(1, second, &timeline).await;
    let third = start(2, third, &timeline).await;
    timeline.until_owned_by(&NAMES).await;

    third.stop.cancel();
    third.task.await.unwrap();
    timeline.until_owned_by(&NAMES[..2]).await;

    let started = Instant::now();
    let third = loop {
        match gossip(2) {
            Ok(gossip) => break gossip,
            // The port is still in use.
            Err(error) => assert!(started.elapsed() < Duration::from_secs(60), "{error:#}"),
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    };
    let _third = start(2, third, &timeline).await;
    timeline.until_owned_by(&NAMES).await;
}
