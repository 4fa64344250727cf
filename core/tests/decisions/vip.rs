//! The address of the API server while nodes, API servers and the network fail, in virtual time and with the real memberlist.

use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use ferrolb_core::vip::{Check, Election};
use ferrolb_protocols::memberlist::{Input, Status};

use crate::network::{Network, millis, name, secs};

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 10));

const STEP: Duration = millis(50);

/// Between two questions to the API server.
const CHECK_STEPS: u32 = 5;

/// How late an API server notices that it does not reach the majority of etcd's members.
const ETCD_STEPS: u32 = 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Server {
    Runs,
    Hangs,
    Stopped,
}

struct Cluster {
    network: Network,
    elections: Vec<Election>,
    statuses: Vec<Status>,
    servers: Vec<Server>,
    /// For how many steps each node has not reached the majority.
    in_minority: Vec<u32>,
    now: Instant,
    steps: u32,
    /// For how many steps clients on the larger side had no API server, although one is ready, and nothing new has failed.
    outage: u32,
    longest_outage: u32,
    moves: usize,
}

impl Cluster {
    fn new(nodes: usize, seed: u64) -> Self {
        #[expect(clippy::disallowed_methods, reason = "only the start of virtual time")]
        let now = Instant::now();
        let mut network = Network::new(nodes, seed, true);
        network.sticky = vec![true; nodes];
        let mut cluster = Self {
            network,
            elections: (0..nodes)
                .map(|node| Election::new(ADDRESS, name(node)))
                .collect(),
            statuses: vec![Status::Joining; nodes],
            servers: vec![Server::Runs; nodes],
            in_minority: vec![0; nodes],
            now,
            steps: 0,
            outage: 0,
            longest_outage: 0,
            moves: 0,
        };
        (0..nodes).for_each(|node| cluster.start(node));
        cluster
    }

    fn nodes(&self) -> std::ops::Range<usize> {
        0..self.elections.len()
    }

    fn running(&self) -> Vec<usize> {
        self.nodes()
            .filter(|node| self.network.is_running(*node))
            .collect()
    }

    fn start(&mut self, node: usize) {
        self.elections[node] = Election::new(ADDRESS, name(node));
        self.statuses[node] = Status::Joining;
        self.network.start(node);
        self.publish(node);
    }

    fn publish(&mut self, node: usize) {
        let metadata = self.elections[node].metadata();
        self.network.input(node, Input::Metadata(metadata));
    }

    fn has_majority(&self, node: usize) -> bool {
        let reached = self.running();
        let reached = reached
            .into_iter()
            .filter(|other| self.network.reaches(node, *other));
        2 * reached.count() > self.elections.len()
    }

    /// What the API server of a node answers.
    fn check(&self, node: usize) -> Check {
        match self.servers[node] {
            Server::Stopped => Check::Stopped,
            Server::Runs if self.in_minority[node] < ETCD_STEPS => Check::Ready,
            Server::Runs | Server::Hangs => Check::NotReady,
        }
    }

    /// Whether clients of this node work.
    fn works(&self, node: usize) -> bool {
        self.network.is_running(node)
            && self.servers[node] == Server::Runs
            && self.has_majority(node)
    }

    fn step(&mut self) {
        self.network.run_for(STEP);
        self.now += STEP;
        self.steps += 1;
        for node in self.running() {
            let is_in_minority = !self.has_majority(node);
            self.in_minority[node] = if is_in_minority {
                self.in_minority[node] + 1
            } else {
                0
            };
            let before = self.elections[node].metadata();
            let status = self.network.status(node);
            if *status != self.statuses[node] {
                self.statuses[node] = status.clone();
                self.elections[node].set_members(self.now, status);
            }
            if self.steps.is_multiple_of(CHECK_STEPS) {
                let check = self.check(node);
                self.elections[node].set_check(self.now, check);
            }
            if self.elections[node]
                .next_deadline()
                .is_some_and(|at| at <= self.now)
            {
                self.elections[node].tick(self.now);
            }
            if self.elections[node].metadata() != before {
                self.publish(node);
            }
        }
        let is_possible = self.nodes().any(|node| self.works(node));
        let is_served = self.owners().into_iter().any(|node| self.works(node));
        self.outage = if is_possible && !is_served {
            self.outage + 1
        } else {
            0
        };
        self.longest_outage = self.longest_outage.max(self.outage);
    }

    fn run_for(&mut self, time: Duration) {
        let steps = time.as_millis() / STEP.as_millis();
        (0..steps).for_each(|_| self.step());
    }

    fn owners(&self) -> Vec<usize> {
        let running = self.running().into_iter();
        running
            .filter(|node| self.elections[*node].is_owner())
            .collect()
    }

    /// Repairs everything, and waits until all agree.
    fn settle(&mut self) -> usize {
        self.network.partition.fill(0);
        self.servers.fill(Server::Runs);
        for node in self.nodes() {
            if !self.network.is_running(node) {
                self.start(node);
            }
        }
        self.run_for(secs(20));
        let owners = self.owners();
        assert_eq!(owners.len(), 1, "{:?}", self.elections);
        self.run_for(secs(5));
        assert_eq!(self.owners(), owners, "an owner without a fault stays");
        for node in self.nodes() {
            assert_eq!(self.elections[node].owner(), Some(&name(owners[0])));
        }
        owners[0]
    }

    /// The longest time without a working owner after one fault.
    fn outage_after(&mut self, fault: impl FnOnce(&mut Self, usize)) -> Duration {
        let owner = self.settle();
        // The pause between moves is over.
        self.run_for(secs(30));
        let offset = self.network.random.within(secs(1));
        self.run_for(offset);
        self.longest_outage = 0;
        fault(self, owner);
        self.run_for(secs(15));
        STEP * self.longest_outage
    }
}

#[test]
fn address_works_again_soon_after_one_fault() {
    for seed in 0..5 {
        let mut cluster = Cluster::new(3, seed);
        let lost = cluster.outage_after(|cluster, owner| cluster.network.kill(owner));
        assert!(lost <= millis(700), "power: {lost:?}");
        let cut = cluster.outage_after(|cluster, owner| cluster.network.partition[owner] = 1);
        assert!(cut <= millis(700), "cable: {cut:?}");
        let stopped =
            cluster.outage_after(|cluster, owner| cluster.servers[owner] = Server::Stopped);
        assert!(stopped <= millis(400), "API server stops: {stopped:?}");
        let hangs = cluster.outage_after(|cluster, owner| cluster.servers[owner] = Server::Hangs);
        assert!(hangs <= millis(700), "API server hangs: {hangs:?}");
        println!(
            "seed {seed}: power {lost:?}, cable {cut:?}, stopped {stopped:?}, hangs {hangs:?}"
        );
    }
}

#[test]
fn address_stays_when_others_fail() {
    for seed in 0..5 {
        let mut cluster = Cluster::new(3, seed);
        let faults: [fn(&mut Cluster, usize); 4] = [
            |cluster, node| cluster.network.kill(node),
            |cluster, node| cluster.network.partition[node] = 1,
            |cluster, node| cluster.servers[node] = Server::Stopped,
            |cluster, node| cluster.servers[node] = Server::Hangs,
        ];
        for (number, fault) in faults.into_iter().enumerate() {
            let owner = cluster.settle();
            fault(&mut cluster, (owner + 1) % 3);
            let time = cluster.network.random.within(secs(8));
            cluster.run_for(time);
            assert_eq!(
                cluster.settle(),
                owner,
                "seed {seed}, fault {number}, {time:?}"
            );
        }
    }
}

impl Cluster {
    fn fail(&mut self) {
        let count = self.elections.len();
        let node = self.network.random.index(count);
        match self.network.random.index(6) {
            0 if self.network.is_running(node) => self.network.kill(node),
            0 => self.start(node),
            1 => {
                let random = &mut self.network.random;
                self.network.partition = (0..count).map(|_| random.index(2)).collect();
            }
            2 => self.network.partition.fill(0),
            3 => self.servers[node] = Server::Stopped,
            4 => self.servers[node] = Server::Hangs,
            _ => self.servers[node] = Server::Runs,
        }
    }
}

/// Random faults, then quiet, many times.
#[test]
fn one_ready_node_owns_address_after_random_faults() {
    for (nodes, seed) in [(1, 1), (2, 2), (3, 3), (3, 4), (5, 5)] {
        let mut cluster = Cluster::new(nodes, seed);
        let mut owner = cluster.settle();
        for _ in 0..15 {
            for _ in 0..1 + cluster.network.random.index(6) {
                cluster.fail();
                let pause = cluster.network.random.within(secs(6));
                cluster.run_for(pause);
            }
            let now = cluster.settle();
            cluster.moves += usize::from(now != owner);
            owner = now;
        }
        let (moves, outage) = (cluster.moves, STEP * cluster.longest_outage);
        println!("{nodes} nodes: {moves} moves, longest time without owner {outage:?}");
        // After several faults at once, a node may have to look for the owner first.
        // Of five nodes, two can be cut off together. Heartbeats then lack confirmations, and docs/vip.md allows memberlist's timeout.
        let limit = if nodes > 3 { secs(12) } else { secs(5) };
        assert!(outage <= limit, "{nodes} nodes: {outage:?}");
    }
}
