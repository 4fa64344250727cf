use super::*;
use crate::view::ObjectKey;

mod intermittent;

const SERVICES: u8 = 20;

/// Speakers that test the addresses of each other.
struct Cluster {
    now: Instant,
    time: u64,
    speakers: BTreeMap<Arc<str>, Reachability>,
    gossip: Speakers,
    targets: BTreeMap<IpAddr, Target>,
    /// What the addresses do. Otherwise they answer.
    broken: BTreeMap<IpAddr, Outcome>,
    /// The share of the other probes that time out.
    timeout_percent: usize,
    probes: BTreeMap<IpAddr, usize>,
    /// Nodes that get no answer from anybody.
    deaf: BTreeSet<Arc<str>>,
    /// Where clients reach the nodes. Others do not report it.
    networks: BTreeMap<Arc<str>, Networks>,
    /// Time, node and address of each test.
    log: Vec<(Instant, Arc<str>, IpAddr)>,
}

fn ip(number: u8) -> IpAddr {
    [192, 0, 2, number].into()
}

impl Cluster {
    #[expect(clippy::disallowed_methods, reason = "only differences count")]
    fn new(nodes: usize) -> Self {
        let now = Instant::now();
        let names: Vec<Arc<str>> = (0..nodes)
            .map(|number| format!("node-{number}").into())
            .collect();
        let speaker = |name: &Arc<str>| {
            let mut speaker = Reachability::new(name.clone(), now);
            speaker.set_enabled(now, true, &Speakers::new());
            (name.clone(), speaker)
        };
        let target = |number: u8| {
            let target = Target {
                service: ObjectReference {
                    kind: "Service",
                    key: ObjectKey::new("default", &format!("s{number}")),
                    uid: "".into(),
                },
                node: names[usize::from(number / 3) % nodes].clone(),
                port: Some(80),
                endpoints_revision: 0,
            };
            (ip(number), target)
        };
        let mut cluster = Self {
            now,
            time: 1_000_000,
            speakers: names.iter().map(speaker).collect(),
            targets: (0..SERVICES).map(target).collect(),
            gossip: Speakers::new(),
            broken: BTreeMap::new(),
            timeout_percent: 0,
            probes: BTreeMap::new(),
            deaf: BTreeSet::new(),
            networks: BTreeMap::new(),
            log: Vec::new(),
        };
        cluster.update_targets();
        cluster
    }

    fn update_targets(&mut self) {
        for speaker in self.speakers.values_mut() {
            let targets = self
                .targets
                .iter()
                .map(|(ip, target)| (*ip, target.clone()));
            speaker.set_targets(self.now, targets, &self.gossip);
        }
    }

    fn run(&mut self, seconds: u64) {
        for step in 0..seconds * 10 {
            if step % 10 == 0 {
                self.time += 1;
                self.gossip();
            }
            self.now += Duration::from_millis(100);
            for (node, speaker) in &mut self.speakers {
                if speaker.next_deadline().is_none_or(|at| at > self.now) {
                    continue;
                }
                while let Some(test) = speaker.poll(self.now, &self.gossip) {
                    self.log.push((self.now, node.clone(), test.ip));
                    let probes = self.probes.entry(test.ip).or_default();
                    *probes += 1;
                    // With 50 %, three or four probes in a row time out.
                    let times_out = *probes * 13 % 100 < self.timeout_percent;
                    let outcome = match self.broken.get(&test.ip) {
                        _ if self.deaf.contains(node) => Outcome::NoNeighbour,
                        Some(outcome) => *outcome,
                        None if times_out => Outcome::NoConnection,
                        None => Outcome::Answered,
                    };
                    speaker.tested(self.now, self.time, test.ip, outcome);
                }
            }
        }
    }

    /// The speakers exchange what did not answer.
    fn gossip(&mut self) {
        let metadata = |(node, speaker): (&Arc<str>, &Reachability)| {
            let metadata = Metadata {
                silent: speaker.listed(self.now),
                networks: self.networks.get(node).cloned(),
                ..Metadata::default()
            };
            (node.clone(), metadata)
        };
        self.gossip = self.speakers.iter().map(metadata).collect();
        for speaker in self.speakers.values_mut() {
            speaker.assign(self.now, &self.gossip);
        }
    }

    /// The addresses that have never answered, once for each speaker that warns of it.
    fn warnings(&self) -> Vec<IpAddr> {
        let problems = self.speakers.values().flat_map(Reachability::problems);
        let never = |problem: Problem| {
            let failure: &reason::NoAnswer = problem.reason.get()?;
            failure.never.is_some().then_some(failure.address)
        };
        problems.filter_map(never).collect()
    }

    /// The addresses that no longer answer, and how many speakers report each.
    fn problems(&self) -> BTreeMap<IpAddr, usize> {
        let mut found = BTreeMap::new();
        for problem in self.speakers.values().flat_map(Reachability::problems) {
            let failure: &reason::NoAnswer = problem.reason.get().unwrap();
            if failure.never.is_none() {
                *found.entry(failure.address).or_default() += 1;
            }
        }
        found
    }

    fn testers(&self, ip: IpAddr) -> BTreeSet<Arc<str>> {
        let tests = self.log.iter().filter(|(.., tested)| *tested == ip);
        tests.map(|(_, node, _)| node.clone()).collect()
    }
}

#[test]
fn one_speaker_tests_each_address_once_a_minute() {
    for nodes in [2, 3, 7] {
        let mut cluster = Cluster::new(nodes);
        cluster.run(300);
        for (ip, target) in &cluster.targets {
            let testers = cluster.testers(*ip);
            assert_eq!(testers.len(), 1, "{ip} of {nodes} nodes");
            assert!(!testers.contains(&target.node));
            let times = cluster.log.iter().filter(|(.., probed)| probed == ip);
            let times: Vec<Instant> = times.map(|(at, ..)| *at).collect();
            let gaps = times.windows(2).map(|two| two[1] - two[0]);
            assert!(gaps.max().unwrap() <= Duration::from_secs(60));
            assert!((5..=7).contains(&times.len()), "{}", times.len());
        }
        // One after the other.
        for node in cluster.speakers.keys() {
            let own = cluster.log.iter().filter(|(_, by, _)| by == node);
            let times: BTreeSet<Instant> = own.clone().map(|(at, ..)| *at).collect();
            assert_eq!(times.len(), own.count());
        }
        assert!(cluster.problems().is_empty());
    }
}

#[test]
fn only_nodes_in_the_network_of_an_address_test_it() {
    let networks = |prefixes: &[(&str, Reach)]| {
        let networks = prefixes
            .iter()
            .map(|(prefix, reach)| (prefix.parse().unwrap(), *reach));
        Networks(networks.collect())
    };
    let (low, high) = ("192.0.2.0/29", "192.0.2.8/29");
    let mut cluster = Cluster::new(6);
    for (node, networks) in [
        networks(&[(low, Reach::Yes)]),
        networks(&[(high, Reach::Yes)]),
        networks(&[(low, Reach::Yes), (high, Reach::Yes)]),
        networks(&[(high, Reach::Yes)]),
        networks(&[(low, Reach::Recently), (high, Reach::Recently)]),
        networks(&[]),
    ]
    .into_iter()
    .enumerate()
    {
        let node = format!("node-{node}").into();
        cluster.networks.insert(node, networks);
    }
    cluster.run(60);
    let broken = [ip(3), ip(12)];
    for ip in broken {
        cluster.broken.insert(ip, Outcome::NoConnection);
    }
    cluster.run(75);
    assert_eq!(cluster.problems(), broken.map(|ip| (ip, 1)).into());
    for number in 0..SERVICES {
        let testers = cluster.testers(ip(number));
        assert_eq!(testers.is_empty(), number >= 16, "{number}");
        for node in testers {
            assert_eq!(cluster.networks[&node].reach(ip(number)), Reach::Yes);
        }
    }
}

#[test]
fn second_speaker_reports_what_no_longer_answers() {
    for (nodes, testers) in [(2, 1), (3, 2), (7, 2)] {
        let mut cluster = Cluster::new(nodes);
        cluster.run(60);
        cluster.broken.insert(ip(5), Outcome::NoConnection);
        cluster.run(75);
        assert_eq!(cluster.problems(), [(ip(5), 1)].into(), "{nodes} nodes");
        assert_eq!(cluster.testers(ip(5)).len(), testers);
        // The problem stays as long as its cause.
        cluster.run(600);
        assert_eq!(cluster.problems(), [(ip(5), 1)].into());
        cluster.broken.clear();
        cluster.run(60);
        assert!(cluster.problems().is_empty());
    }
}

#[test]
fn one_deaf_speaker_reports_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.run(60);
    cluster.deaf.insert("node-1".into());
    cluster.run(600);
    assert!(cluster.problems().is_empty());
    // Many addresses do not answer it, and take turns with the second speaker.
    cluster.broken.insert(ip(4), Outcome::NoNeighbour);
    cluster.run(200);
    assert_eq!(cluster.problems(), [(ip(4), 1)].into());
}

#[test]
fn what_never_answered_is_only_a_warning() {
    let mut cluster = Cluster::new(3);
    cluster.broken.insert(ip(5), Outcome::NoConnection);
    cluster.run(300);
    assert!(cluster.problems().is_empty());
    let answers: BTreeMap<IpAddr, Option<ProbeReply>> = cluster
        .speakers
        .values()
        .flat_map(Reachability::answers)
        .collect();
    assert_eq!(answers.len(), usize::from(SERVICES));
    assert_eq!(answers[&ip(5)], None);
    assert!(answers[&ip(6)].unwrap().unix_time > 1_000_200);
    assert_eq!(cluster.warnings(), [ip(5)]);
    // The speaker that has tested it becomes the second one.
    for node in 0..3 {
        cluster.targets.get_mut(&ip(5)).unwrap().node = format!("node-{node}").into();
        cluster.update_targets();
        cluster.run(100);
        assert!(cluster.problems().is_empty());
        assert_eq!(cluster.warnings(), [ip(5)]);
    }
    cluster.broken.clear();
    cluster.run(60);
    assert!(cluster.warnings().is_empty());
}

#[test]
fn new_pods_have_time_to_listen() {
    let mut cluster = Cluster::new(3);
    cluster.broken = (0..SERVICES)
        .map(|number| (ip(number), Outcome::Refused))
        .collect();
    cluster.run(29);
    assert!(cluster.log.len() > usize::from(SERVICES) / 2);
    assert!(cluster.warnings().is_empty());
}

#[test]
fn changed_service_must_answer_again() {
    let mut cluster = Cluster::new(3);
    cluster.run(60);
    cluster.broken.insert(ip(5), Outcome::Refused);
    cluster.targets.get_mut(&ip(5)).unwrap().port = Some(81);
    cluster.broken.insert(ip(6), Outcome::NoConnection);
    cluster.targets.remove(&ip(6));
    cluster.update_targets();
    cluster.run(300);
    assert!(cluster.problems().is_empty());
}

#[test]
fn moved_address_has_time_to_answer() {
    let mut cluster = Cluster::new(3);
    cluster.run(60);
    // node-2 tests it for both others.
    for round in 0..40 {
        let node = format!("node-{}", round % 2).into();
        cluster.targets.get_mut(&ip(5)).unwrap().node = node;
        cluster.update_targets();
        cluster.broken.insert(ip(5), Outcome::NoNeighbour);
        cluster.run(9);
        let speakers = cluster.speakers.values();
        let listed = speakers
            .flat_map(|speaker| speaker.listed(cluster.now))
            .flatten();
        assert_eq!(listed.count(), 0, "round {round}");
        cluster.broken.clear();
        cluster.run(4);
    }
    assert_eq!(cluster.testers(ip(5)), ["node-2".into()].into());
}

#[test]
fn tests_nothing_alone_or_if_switched_off() {
    let mut alone = Cluster::new(1);
    alone.run(100);
    assert!(alone.log.is_empty());
    let mut cluster = Cluster::new(3);
    cluster.gossip();
    let now = cluster.now;
    for speaker in cluster.speakers.values_mut() {
        speaker.set_enabled(now, false, &cluster.gossip);
        assert_eq!((speaker.next_deadline(), speaker.listed(now)), (None, None));
    }
    // Without memberlist, speakers cannot share the work.
    let speaker = cluster.speakers.values_mut().next().unwrap();
    speaker.set_enabled(now, true, &Speakers::new());
    assert_eq!(speaker.next_deadline(), None);
}

#[test]
fn thousands_of_tests_are_sent_in_groups() {
    let mut cluster = Cluster::new(2);
    let target = cluster.targets[&ip(0)].clone();
    let all =
        (0..10_000_u32).map(|number| (std::net::Ipv4Addr::from(number).into(), target.clone()));
    cluster.targets = all.collect();
    cluster.update_targets();
    cluster.run(60);
    let tested: BTreeSet<IpAddr> = cluster.log.iter().map(|(.., ip)| *ip).collect();
    assert_eq!(tested.len(), 10_000);
    let wakes: BTreeSet<Instant> = cluster.log.iter().map(|(at, ..)| *at).collect();
    let largest = wakes
        .iter()
        .map(|at| cluster.log.iter().filter(|(time, ..)| time == at).count());
    assert!(largest.max().unwrap() <= 110, "evenly spread");
}

#[test]
fn problem_ends_soon_after_the_repair() {
    for (nodes, healthy_for) in [(2, 0), (2, 60), (3, 0), (3, 60)] {
        for broken_for in [300, 315, 330] {
            let mut cluster = Cluster::new(nodes);
            cluster.run(healthy_for);
            cluster.broken.insert(ip(1), Outcome::NoConnection);
            cluster.run(broken_for);
            assert_eq!(cluster.problems().len() + cluster.warnings().len(), 1);
            // The probe of each round must not start another series of probes.
            let probes = cluster.log.iter().filter(|(.., probed)| *probed == ip(1));
            assert!(probes.count() < 160);
            cluster.broken.clear();
            cluster.run(6);
            assert!(cluster.problems().is_empty() && cluster.warnings().is_empty());
        }
    }
}
