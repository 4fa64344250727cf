//! Sticky ownership in clusters whose nodes fail, return and lose each other, in virtual time: the real speakers and memberlist.

#![expect(
    clippy::print_stdout,
    reason = "a test: a panic is its report, and the counts are of interest"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ferrolb_core::rebalance::{self, Placement};
use ferrolb_core::speaker::{self, Output, Params, Speaker};
use ferrolb_core::view::{
    Change, ConfigSource, Endpoint, Endpoints, Kind, ObjectKey, Service, SpeakerPods,
};
use ferrolb_protocols::memberlist::{Held, Input, Metadata, Networks, Reach, Status};
use ferrolb_protocols::random::Random;

use crate::network::{Network, millis, name, secs};

const CONFIG: &str = "address-pools: [{name: lan, protocol: layer2, addresses: [10.1.0.0/24]}]";
const ADDRESSES: usize = 10;

/// The Service with this number has endpoints only on the first two nodes, and needs one on the node that announces it.
const LOCAL: usize = 0;

const STEP: Duration = millis(50);

/// The time of day at the first step, in seconds since 1970.
const START: u64 = 1_800_000_000;

/// Steps without a change: 6 s.
const CALM: usize = 120;

struct Cluster {
    network: Network,
    speakers: Vec<Speaker>,
    /// What each speaker has last gossiped about the addresses that it holds.
    held: Vec<Option<Arc<Held>>>,
    statuses: Vec<Status>,
    /// What each node announces.
    announced: Vec<BTreeSet<usize>>,
    /// The node that clients do not reach.
    unplugged: Option<usize>,
    /// The owners when it was quiet the last time.
    settled: BTreeMap<usize, usize>,
    /// Nodes that have failed or were cut off since.
    disturbed: BTreeSet<usize>,
    /// Whether speakers are replaced by some that do not keep their addresses, and back.
    is_mixed: bool,
    moves: usize,
    steps: u32,
}

fn key(service: usize) -> ObjectKey {
    ObjectKey::new("default", &service.to_string())
}

fn service(number: usize) -> Service {
    Service {
        key: key(number),
        is_load_balancer: true,
        cluster_ips: vec!["10.96.0.1".to_owned()],
        ingress: vec![format!("10.1.0.{number}")],
        local_traffic_policy: number == LOCAL,
        ..Service::default()
    }
}

fn new_speaker(network: &Network, node: usize) -> Speaker {
    let params = Params {
        node_name: name(node),
        ..Params::default()
    };
    Speaker::new(network.now, params, true, Random::seeded(0))
}

impl Cluster {
    fn new(nodes: usize, seed: u64, fast: bool) -> Self {
        let mut network = Network::new(nodes, seed, fast);
        network.sticky = vec![true; nodes];
        let speakers = (0..nodes).map(|node| new_speaker(&network, node)).collect();
        let mut cluster = Self {
            network,
            speakers,
            held: vec![None; nodes],
            statuses: vec![Status::Joining; nodes],
            announced: vec![BTreeSet::new(); nodes],
            unplugged: None,
            settled: BTreeMap::new(),
            disturbed: BTreeSet::new(),
            is_mixed: false,
            moves: 0,
            steps: 0,
        };
        (0..nodes).for_each(|node| cluster.start(node));
        cluster
    }

    fn nodes(&self) -> std::ops::Range<usize> {
        0..self.speakers.len()
    }

    fn start(&mut self, node: usize) {
        if self.is_mixed {
            self.network.sticky[node] = self.network.random.index(3) > 0;
        }
        let settings = if self.network.sticky[node] {
            "layer2: {ownership: sticky, handover: false, test-addresses: false}"
        } else {
            "layer2: {ownership: hash, handover: false, test-addresses: false}"
        };
        let config = ConfigSource {
            resources: None,
            key: ObjectKey::new("metallb-system", "config"),
            uid: "".into(),
            config: Some(CONFIG.into()),
            settings: Some(settings.into()),
            ..ConfigSource::default()
        };
        let pods = SpeakerPods::ready_on(self.nodes().map(name));
        let mut changes = vec![Change::Config(config.into()), Change::Speakers(Some(pods))];
        for number in 0..ADDRESSES {
            let nodes = if number == LOCAL { 0..2 } else { self.nodes() };
            let endpoint = |node| Endpoint {
                address: format!("10.244.0.{node}").into(),
                node: Some(name(node)),
                ready: true,
                serving: true,
                pods: 1,
            };
            changes.push(Change::Endpoints(Endpoints {
                ips: None,
                port_names: None,
                service: key(number),
                endpoints: nodes.map(endpoint).collect(),
            }));
            changes.push(Change::Service(Box::new(service(number))));
        }
        changes.extend([Kind::Services, Kind::Endpoints, Kind::Nodes].map(Change::Synced));
        self.speakers[node] = new_speaker(&self.network, node);
        self.statuses[node] = Status::Joining;
        self.network.start(node);
        self.tick(node);
        self.handle(node, speaker::Input::Changes(changes));
    }

    fn tick(&mut self, node: usize) {
        let unix_time = START + u64::from(self.steps / 20);
        self.handle(node, speaker::Input::Tick { unix_time });
    }

    fn stop(&mut self, node: usize, gracefully: bool) {
        if gracefully {
            self.network.leave(node)
        } else {
            self.network.kill(node)
        }
        self.announced[node].clear();
        self.disturbed.insert(node);
    }

    /// Applies what memberlist reports, as the driver does.
    fn step(&mut self) {
        self.network.run_for(STEP);
        self.steps += 1;
        for node in self.nodes() {
            let deadline = self.speakers[node].next_deadline();
            if self.network.is_running(node) && deadline.is_some_and(|at| at <= self.network.now) {
                self.tick(node);
            }
            if !self.network.is_running(node) || *self.network.status(node) == self.statuses[node] {
                continue;
            }
            self.statuses[node] = self.network.status(node).clone();
            let status = self.statuses[node].clone();
            self.handle(node, speaker::Input::Members(status, Default::default()));
        }
        for (address, owner) in &self.settled {
            let stays = self.disturbed.contains(owner) || self.announced[*owner].contains(address);
            assert!(stays, "{address} left {owner}: {:?}", self.announced);
        }
    }

    fn handle(&mut self, node: usize, input: speaker::Input) {
        let speaker = &mut self.speakers[node];
        speaker.handle(self.network.now, input);
        while let Some(output) = speaker.poll_output() {
            if let Output::Gossip(metadata) = output {
                self.held[node] = metadata.held;
            }
        }
        let announcements = speaker.announcements();
        self.announced[node] = announcements
            .map(|announcement| announcement.service.name().parse().unwrap())
            .collect();
        self.set_metadata(node);
    }

    fn plug(&mut self, unplugged: Option<usize>) {
        self.unplugged = unplugged;
        for node in self.nodes() {
            self.set_metadata(node);
        }
    }

    fn set_metadata(&mut self, node: usize) {
        let networks = if self.unplugged == Some(node) {
            Networks::default()
        } else {
            Networks::everywhere(Reach::Yes)
        };
        let metadata = Metadata {
            fast_detection: self.network.fast[node],
            held: self.held[node].clone(),
            // As if a release without sticky ownership could not tell.
            networks: self.network.sticky[node].then_some(networks),
            ..Metadata::default()
        };
        self.network.input(node, Input::Metadata(metadata));
    }

    fn run_for(&mut self, time: Duration) {
        let steps = time.as_millis() / STEP.as_millis();
        (0..steps).for_each(|_| self.step());
    }

    /// Nodes that do not reach others may lose what they hold.
    fn note_disturbed(&mut self) {
        // Without memberlist, the hash decides.
        let isolated = self
            .nodes()
            .filter(|node| self.statuses[*node] == Status::Isolated);
        self.disturbed.extend(isolated.collect::<Vec<_>>());
        if self.is_mixed {
            self.disturbed.extend(self.nodes());
        }
        self.disturbed.extend(self.unplugged);
        let running: Vec<usize> = self
            .nodes()
            .filter(|node| self.network.is_running(*node))
            .collect();
        for node in &running {
            let reached = running
                .iter()
                .filter(|other| self.network.reaches(*node, **other));
            let reached = reached.count();
            if reached < running.len() {
                self.disturbed.insert(*node);
            }
        }
    }

    fn fail(&mut self) {
        let node = self.network.random.index(self.speakers.len());
        let is_running = self.network.is_running(node);
        match self.network.random.index(9) {
            0..=1 if is_running => self.stop(node, false),
            2 if is_running => self.stop(node, true),
            3 => {
                let partitions = 1 + self.network.random.index(2);
                let random = &mut self.network.random;
                let partition = (0..self.speakers.len()).map(|_| random.index(partitions));
                self.network.partition = partition.collect();
            }
            4 => self.network.partition.fill(0),
            5 if self.network.random.index(4) == 0 => {
                // All at once, as after a power failure.
                for node in self.nodes() {
                    if self.network.is_running(node) {
                        self.stop(node, false);
                    }
                    self.start(node);
                }
            }
            6 => {
                self.plug((self.unplugged != Some(node)).then_some(node));
            }
            _ if !is_running => {
                self.start(node);
                self.update_pods();
            }
            _ => {}
        }
        self.note_disturbed();
    }

    /// The only owner of each address that a running node can announce. `None`: one has no owner, or several.
    fn owners(&self) -> Option<BTreeMap<usize, usize>> {
        let can_announce = |address| {
            let nodes = if address == LOCAL { 0..2 } else { self.nodes() };
            nodes.into_iter().any(|node| self.network.is_running(node))
        };
        (0..ADDRESSES)
            .filter(|address| can_announce(*address))
            .map(|address| {
                let mut owners = self
                    .nodes()
                    .filter(|other| self.announced[*other].contains(&address));
                let owner = owners.next()?;
                owners.next().is_none().then_some((address, owner))
            })
            .collect()
    }

    /// Kubernetes notices after a while which pods do not run.
    fn update_pods(&mut self) {
        let running = self.nodes().filter(|node| self.network.is_running(*node));
        let running: Vec<usize> = running.collect();
        let pods = SpeakerPods::ready_on(running.iter().map(|node| name(*node)));
        for node in running {
            self.handle(
                node,
                speaker::Input::Changes(vec![Change::Speakers(Some(pods.clone()))]),
            );
        }
    }

    /// Waits until nothing has changed for seconds.
    fn settle(&mut self) {
        self.network.partition.fill(0);
        if !self.nodes().any(|node| self.network.is_running(node)) {
            self.start(0);
        }
        let (mut before, mut quiet) = (None, 0);
        for step in 0..3000 {
            self.step();
            if step == 400 {
                self.update_pods();
            }
            let running = self.nodes().filter(|node| self.network.is_running(*node));
            let is_calm = running.count() == 1 || self.network.agrees();
            let owners = self.owners().filter(|_| is_calm);
            quiet = if owners.is_some() && owners == before {
                quiet + 1
            } else {
                0
            };
            before = owners;
            if quiet > CALM {
                break;
            }
        }
        assert!(quiet > CALM, "no single owners: {:?}", self.announced);
        let owners = before.unwrap();
        let running = self.nodes().filter(|node| self.network.is_running(*node));
        let is_reached = |node| self.unplugged != Some(node);
        if !self.is_mixed && running.clone().any(is_reached) {
            let is_good =
                |(address, owner): (&usize, &usize)| *address == LOCAL || is_reached(*owner);
            assert!(
                owners.iter().all(is_good),
                "{owners:?}, but {:?} is unplugged",
                self.unplugged
            );
        }
        self.moves += owners
            .iter()
            .filter(|(address, owner)| {
                self.settled
                    .get(address)
                    .is_some_and(|settled| settled != *owner)
            })
            .count();
        self.settled = owners;
        self.disturbed.clear();
        self.note_disturbed();
        self.update_pods();
    }

    fn rebalance(&mut self) {
        self.plug(None);
        let running: Vec<_> = self
            .nodes()
            .filter(|node| self.network.is_running(*node))
            .map(name)
            .collect();
        let placement = |(address, owner): (&usize, &usize)| Placement {
            services: vec![key(*address)],
            owner: name(*owner),
            candidates: running.clone(),
        };
        let settled = self
            .settled
            .iter()
            .filter(|(address, _)| **address != LOCAL);
        let plan = rebalance::plan(&settled.map(placement).collect::<Vec<_>>());
        self.settled.clear();
        for step in plan {
            let number: usize = step.services[0].name().parse().unwrap();
            for move_to in [Some(step.to), None] {
                for node in self
                    .nodes()
                    .filter(|node| self.network.is_running(*node))
                    .collect::<Vec<_>>()
                {
                    let service = Service {
                        move_to: move_to.clone(),
                        ..service(number)
                    };
                    self.handle(
                        node,
                        speaker::Input::Changes(vec![Change::Service(Box::new(service))]),
                    );
                    self.step();
                    let owners = self
                        .announced
                        .iter()
                        .filter(|announced| announced.contains(&number));
                    assert!(owners.count() > 0, "{number} has no owner for a moment");
                }
                self.run_for(millis(500));
            }
        }
        self.settle();
        let limit = (5 * (ADDRESSES - 1)).div_ceil(4 * running.len());
        for announced in &self.announced {
            let count = announced
                .iter()
                .filter(|address| **address != LOCAL)
                .count();
            assert!(count <= limit, "{:?}", self.announced);
        }
    }
}

/// Random faults, then quiet, many times.
fn histories(mut cluster: Cluster, count: usize) {
    cluster.settle();
    for number in 0..count {
        let faults = 1 + cluster.network.random.index(6);
        for _ in 0..faults {
            cluster.fail();
            // memberlist forgets dead nodes after 30 s.
            let longest = match cluster.network.random.index(10) {
                0 => secs(60),
                _ if cluster.network.fast[0] => secs(4),
                _ => secs(16),
            };
            let pause = cluster.network.random.within(longest);
            cluster.run_for(pause);
        }
        cluster.settle();
        if number % 10 == 9 && !cluster.is_mixed {
            cluster.rebalance();
        }
    }
    let (nodes, moves) = (cluster.speakers.len(), cluster.moves);
    println!("{nodes} nodes: {count} histories, {moves} moves");
}

#[test]
fn addresses_stay_while_their_owner_can_announce_them() {
    for (nodes, seed) in [(2, 1), (3, 2), (5, 3)] {
        histories(Cluster::new(nodes, seed, true), 15);
    }
}

#[test]
fn addresses_have_one_owner_in_a_mixed_cluster() {
    for (nodes, seed) in [(2, 11), (4, 12)] {
        let mut cluster = Cluster::new(nodes, seed, true);
        cluster.is_mixed = true;
        histories(cluster, 15);
    }
}

#[test]
#[ignore = "takes minutes: run by tests/run simulation"]
fn addresses_stay_in_100_000_histories() {
    let next = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(|| {
                while let seed @ 0..1000 = next.fetch_add(1, Ordering::Relaxed) {
                    let nodes = 2 + usize::try_from(seed % 5).unwrap();
                    // Heartbeats detect failures earlier, and take most of the time.
                    let mut cluster = Cluster::new(nodes, 1000 + seed, seed % 10 == 1);
                    cluster.is_mixed = seed % 10 == 0;
                    cluster.network.loss = if seed % 3 == 0 { 10 } else { 0 };
                    histories(cluster, 100);
                }
            });
        }
    });
}
