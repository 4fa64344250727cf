#![expect(clippy::disallowed_methods, reason = "the start of virtual time")]

use ferrolb_protocols::random::Random;

use super::*;
use crate::monitors::MONITORS;
use crate::view::{Change, Service};

const SECOND: Duration = Duration::from_secs(1);

fn name(node: usize) -> Arc<str> {
    format!("node-{node}").into()
}

/// A cluster of nodes, each with two pods, and two controllers, of which one leads.
struct Cluster {
    begun: Instant,
    now: Instant,
    /// The controller that decides next, and the other one.
    state: DeadNodes,
    other: DeadNodes,
    /// As the next one sees it.
    leader: Leader,
    /// What is in the Lease.
    hold_downs: HoldDowns,
    services: Services,
    specs: ServiceSpecs,
    pods: BTreeMap<Arc<str>, Vec<Pod>>,
    version: usize,
    not_ready_nodes: BTreeSet<Arc<str>>,
}

/// A Service that selects the two pods of each node.
fn one_service(nodes: usize) -> Services {
    let endpoints = (0..nodes)
        .flat_map(|node| {
            (0..2).map(move |number| Endpoint {
                pod: format!("web-{node}-{number}").into(),
                node: name(node),
                is_ready: true,
            })
        })
        .collect();
    let service = ObjectKey::new("shop", "web");
    let slice = Slice {
        service: service.clone(),
        endpoints,
    };
    Services::Known([(service, slice)].into())
}

/// The Service `web` is of type LoadBalancer, and the others are not.
fn specs() -> ServiceSpecs {
    let mut specs = ServiceSpecs::default();
    for name in ["web", "a", "all", "primary"] {
        specs.apply(&Change::Service(Box::new(Service {
            key: ObjectKey::new("shop", name),
            is_load_balancer: name == "web",
            ..Service::default()
        })));
    }
    specs
}

impl Cluster {
    fn new(nodes: usize) -> Self {
        let state = || {
            let mut state = DeadNodes::default();
            state.set_speakers((0..nodes).map(name));
            state
        };
        let pod = |node: usize, number: usize| Pod {
            key: ObjectKey::new("shop", &format!("web-{node}-{number}")),
            uid: format!("{node}-{number}").into(),
            resource_version: "1".into(),
            is_ready: true,
            is_marked: false,
            is_excluded: false,
            is_sensitive: false,
        };
        let pods = |node| (name(node), vec![pod(node, 0), pod(node, 1)]);
        let now = Instant::now();
        Self {
            begun: now,
            now,
            state: state(),
            other: state(),
            leader: Leader {
                is_self: true,
                ..Leader::default()
            },
            hold_downs: HoldDowns::new(),
            services: one_service(nodes),
            specs: specs(),
            pods: (0..nodes).map(pods).collect(),
            version: 1,
            not_ready_nodes: BTreeSet::new(),
        }
    }

    /// These speakers find only these nodes dead.
    fn report(&mut self, speakers: impl IntoIterator<Item = usize>, dead: &[usize]) {
        for speaker in speakers {
            let dead: BTreeSet<_> = dead.iter().copied().map(name).collect();
            for state in [&mut self.state, &mut self.other] {
                state.report(self.now, name(speaker), dead.clone());
            }
        }
    }

    /// Lets the other controller decide.
    fn switch(&mut self) {
        std::mem::swap(&mut self.state, &mut self.other);
        self.leader.is_self = !self.leader.is_self;
    }

    fn set(&mut self, uid: &str, is_ready: bool, is_marked: bool) {
        self.version += 1;
        let mut pods = self.pods.values_mut().flatten();
        let pod = pods.find(|pod| *pod.uid == *uid).unwrap();
        pod.resource_version = self.version.to_string().into();
        (pod.is_ready, pod.is_marked) = (is_ready, is_marked);
    }

    fn set_lease(&mut self) {
        let time = (self.now - self.begun).as_secs();
        let hold_downs = Some(self.hold_downs.clone());
        self.state.set_lease(time, self.leader.clone(), hold_downs);
    }

    fn current(&mut self) -> Option<Arc<str>> {
        self.set_lease();
        let node = self.state.current(self.now);
        node.or_else(|| {
            self.now += OTHER_REPORTS_DELAY;
            self.set_lease();
            self.state.current(self.now)
        })
    }

    /// Does what a controller does. Returns the UIDs of the pods that it has marked.
    fn run(&mut self) -> Vec<String> {
        let Some(node) = self.current() else {
            return Vec::new();
        };
        let is_ready = !self.not_ready_nodes.contains(&node);
        let pods = self.pods[&node].clone();
        let marked = self
            .state
            .check(self.now, is_ready, &pods, &self.services, &self.specs);
        for pod in &marked {
            self.state.marked(pod);
            self.set(&pod.uid, false, true);
        }
        self.hold_downs.clone_from(self.state.hold_downs());
        marked.iter().map(|pod| pod.uid.to_string()).collect()
    }

    fn recover(&mut self, node: usize) {
        for number in 0..2 {
            self.set(&format!("{node}-{number}"), true, false);
        }
    }
}

#[test]
fn needs_more_than_half_of_all_other_speakers() {
    for (nodes, needed) in [(3, 2), (4, 2), (5, 3), (6, 3), (7, 4)] {
        let mut cluster = Cluster::new(nodes);
        cluster.report(1..needed, &[0]);
        assert!(cluster.run().is_empty(), "{nodes} nodes");
        cluster.report([needed], &[0]);
        assert_eq!(cluster.run(), ["0-0", "0-1"], "{nodes} nodes");
        assert!(cluster.run().is_empty());
    }
    // A single other node cannot tell a dead node from a broken link.
    let mut cluster = Cluster::new(2);
    cluster.report([1], &[0]);
    assert!(cluster.run().is_empty());
}

/// A cluster whose Service has this policy and load balancer IP. BGP advertises 198.51.100.0/24.
fn with_load_balancer(is_local: bool, ip: &str) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.specs.bgp_prefixes = vec!["198.51.100.0/24".parse().unwrap()];
    cluster.specs.apply(&Change::Service(Box::new(Service {
        key: ObjectKey::new("shop", "web"),
        is_load_balancer: true,
        local_traffic_policy: is_local,
        ingress: vec![ip.to_owned()],
        ..Service::default()
    })));
    cluster
}

#[test]
fn only_pods_behind_a_local_bgp_service_wait_for_five_seconds() {
    for (is_local, ip, expected) in [
        (true, "198.51.100.1", 5),
        (false, "198.51.100.1", 0),
        (true, "192.0.2.1", 0),
    ] {
        let mut cluster = with_load_balancer(is_local, ip);
        cluster.report(1..3, &[0]);
        for _ in 0..expected {
            assert!(cluster.run().is_empty(), "{is_local}, {ip}");
            cluster.now += SECOND;
        }
        assert_eq!(cluster.run(), ["0-0", "0-1"], "{is_local}, {ip}");
    }
}

#[test]
fn short_silences_do_not_add_up() {
    let mut cluster = with_load_balancer(true, "198.51.100.1");
    // The failover goes on while a pod is marked.
    cluster.set("0-1", false, true);
    for dead in [&[0][..], &[], &[0]] {
        cluster.report(1..3, dead);
        for _ in 0..4 {
            assert!(cluster.run().is_empty());
            cluster.now += SECOND;
        }
    }
    cluster.now += SECOND;
    assert_eq!(cluster.run(), ["0-0"]);
}

#[test]
fn does_nothing_if_several_nodes_are_reported() {
    let mut cluster = Cluster::new(7);
    cluster.report(2..7, &[0, 1]);
    assert!(cluster.run().is_empty());
    // Node 1 is back.
    cluster.report(2..7, &[0]);
    assert_eq!(cluster.run().len(), 2);
}

#[test]
fn waits_for_reports_of_other_nodes() {
    let mut cluster = Cluster::new(3);
    cluster.set_lease();
    cluster.report([0, 1], &[2]);
    assert_eq!(cluster.state.current(cluster.now), None);
    assert_eq!(
        cluster.state.next_check(cluster.now),
        Some(OTHER_REPORTS_DELAY)
    );
    // Other reports do not delay it.
    let later = cluster.now + OTHER_REPORTS_DELAY * 3 / 4;
    assert_eq!(
        cluster.state.next_check(later),
        Some(OTHER_REPORTS_DELAY / 4)
    );
    // All links are broken, which some speakers notice later.
    cluster.report([2], &[0, 1]);
    cluster.now += OTHER_REPORTS_DELAY;
    assert_eq!(cluster.state.current(cluster.now), None);
    cluster.report([2], &[]);
    assert_eq!(cluster.state.current(cluster.now), None);
    cluster.now += OTHER_REPORTS_DELAY;
    assert_eq!(cluster.state.current(cluster.now), Some(name(2)));
}

#[test]
fn next_node_waits_until_kubernetes_confirms_the_first() {
    let mut cluster = Cluster::new(7);
    cluster.report(2..7, &[0]);
    assert_eq!(cluster.run().len(), 2);
    cluster.report(2..7, &[0, 1]);
    assert!(cluster.run().is_empty());
    // Also if the others have forgotten it.
    cluster.report(2..7, &[1]);
    assert!(cluster.run().is_empty());
    cluster.not_ready_nodes.insert(name(0));
    cluster.report(2..7, &[0, 1]);
    assert!(cluster.run().is_empty());
    assert_eq!(cluster.run(), ["1-0", "1-1"]);
}

#[test]
fn marks_pods_that_it_missed() {
    let mut cluster = Cluster::new(3);
    cluster.report(1..3, &[0]);
    let node = cluster.current().unwrap();
    let pods = cluster.pods[&node].clone();
    let services = one_service(3);
    let mut check = |pods| {
        cluster
            .state
            .check(cluster.now, true, pods, &services, &specs())
    };
    assert_eq!(check(&pods), pods);
    // The API server has accepted only the first, and the list is older than that.
    cluster.state.marked(&pods[0]);
    let marked = cluster
        .state
        .check(cluster.now, true, &pods, &services, &specs());
    assert_eq!(marked, pods[1..]);
    cluster.set("0-0", false, true);
    assert_eq!(cluster.run(), ["0-1"]);
}

#[test]
fn node_can_fail_again_after_kubernetes_confirmed() {
    let mut cluster = Cluster::new(3);
    for _ in 0..2 {
        cluster.report(1..3, &[0]);
        assert_eq!(cluster.run().len(), 2);
        cluster.not_ready_nodes.insert(name(0));
        assert!(cluster.run().is_empty());
        // It is back. A controller looks only while there is something to do.
        cluster.not_ready_nodes.clear();
        cluster.recover(0);
        cluster.report(1..3, &[]);
        assert_eq!(cluster.state.next_check(cluster.now), None);
    }
}

fn slice(service: &str, pods: &[(&str, usize, bool)]) -> (ObjectKey, Slice) {
    let endpoint = |(pod, node, is_ready): &(&str, usize, bool)| Endpoint {
        pod: (*pod).into(),
        node: name(*node),
        is_ready: *is_ready,
    };
    let slice = Slice {
        service: ObjectKey::new("shop", service),
        endpoints: pods.iter().map(endpoint).collect(),
    };
    (
        ObjectKey::new("shop", &format!("{service}-{}", pods.len())),
        slice,
    )
}

#[test]
fn only_pods_leave_whose_services_all_have_others() {
    let (first, second) = ("web-0-0", "web-0-1");
    let both = [(first, 0, true), (second, 0, true)];
    for (slices, expected) in [
        // Without a Service, clients do not reach them.
        (vec![], vec![]),
        (vec![slice("a", &both)], vec![]),
        (
            vec![slice("a", &[(first, 0, true), ("x", 1, true)])],
            vec!["0-0"],
        ),
        // In two slices, as those of a large Service.
        (
            vec![slice("a", &both), slice("a", &[("x", 1, true)])],
            vec!["0-0", "0-1"],
        ),
        (
            vec![slice("a", &[(first, 0, true), ("x", 1, false)])],
            vec![],
        ),
        // Another speaker reports node 2.
        (
            vec![slice("a", &[(first, 0, true), ("x", 2, true)])],
            vec![],
        ),
        // The second one is the primary of a database.
        (
            vec![
                slice("all", &[both[0], both[1], ("x", 1, true)]),
                slice("primary", &both[1..]),
            ],
            vec!["0-0"],
        ),
    ] {
        let context = format!("{slices:?}");
        let mut cluster = Cluster::new(5);
        cluster.services = Services::Known(slices.into_iter().collect());
        cluster.report([1, 2, 3, 4], &[0]);
        // It is no majority's opinion: node 0 stays the only one that can be dead.
        let node = cluster.current().unwrap();
        cluster.report([1], &[0, 2]);
        let pods = cluster.pods[&node].clone();
        let marked =
            cluster
                .state
                .check(cluster.now, true, &pods, &cluster.services, &cluster.specs);
        let marked: Vec<&str> = marked.iter().map(|pod| &*pod.uid).collect();
        assert_eq!(marked, expected, "{context}");
    }
}

#[test]
fn sensitive_pod_needs_all_other_endpoints_of_all_its_services() {
    let (own, ready, not_ready) = (("web-0-0", 0, true), ("x", 1, true), ("y", 2, false));
    for (slices, is_marked) in [
        (vec![slice("web", &[own, ready])], true),
        // A dual-stack Service has the pod in two slices.
        (
            vec![slice("web", &[own, ready]), slice("web", &[own])],
            true,
        ),
        (
            vec![slice("web", &[own, ready]), slice("all", &[own, ready])],
            true,
        ),
        (vec![slice("all", &[own, ready])], false),
        (
            vec![slice("web", &[own, ready]), slice("web", &[not_ready])],
            false,
        ),
        (
            vec![
                slice("web", &[own, ready]),
                slice("all", &[own, ready, not_ready]),
            ],
            false,
        ),
        // Marking both pods of the node could cost a quorum.
        (
            vec![slice("web", &[own, ("web-0-1", 0, true), ready])],
            false,
        ),
    ] {
        let context = format!("{slices:?}");
        let mut cluster = Cluster::new(3);
        cluster.services = Services::Known(slices.into_iter().collect());
        for pod in cluster.pods.values_mut().flatten() {
            pod.is_sensitive = true;
        }
        cluster.report(1..3, &[0]);
        assert_eq!(cluster.run().len(), usize::from(is_marked), "{context}");
    }
}

#[test]
fn pods_of_a_deleted_service_stay() {
    let mut cluster = Cluster::new(3);
    let deleted = Change::ServiceDeleted(ObjectKey::new("shop", "web"));
    cluster.specs.apply(&deleted);
    cluster.report(1..3, &[0]);
    assert!(cluster.run().is_empty());
}

#[test]
fn pods_stay_while_their_services_are_unknown_or_a_label_says_so() {
    let mut cluster = Cluster::new(3);
    cluster.services = Services::Unknown;
    cluster.report(1..3, &[0]);
    assert!(cluster.run().is_empty());
    cluster.services = one_service(3);
    cluster.pods.get_mut(&name(0)).unwrap()[0].is_excluded = true;
    assert_eq!(cluster.run(), ["0-1"]);
}

#[test]
fn other_controller_decides_about_the_node_of_the_leader() {
    let mut cluster = Cluster::new(5);
    cluster.leader.node = Some(name(0));
    cluster.report(2..5, &[0]);
    assert!(cluster.run().is_empty(), "the leader is alive");
    cluster.switch();
    assert_eq!(cluster.run().len(), 2);
    // Then it leads.
    cluster.recover(0);
    cluster.report(2..5, &[]);
    cluster.run();
    cluster.leader = Leader {
        is_self: true,
        node: Some(name(1)),
        renewed: 1,
    };
    cluster.report([0, 3, 4], &[2]);
    assert_eq!(cluster.run(), ["2-0", "2-1"]);
}

#[test]
fn leader_that_renews_its_lease_is_alive() {
    let mut cluster = Cluster::new(3);
    cluster.leader.node = Some(name(0));
    cluster.switch();
    cluster.report(1..3, &[0]);
    cluster.set_lease();
    assert_eq!(cluster.state.current(cluster.now), None);
    cluster.leader.renewed += 1;
    for _ in 0..10 {
        cluster.now += SECOND;
        assert!(cluster.run().is_empty());
    }
    // Now another controller leads.
    cluster.leader = Leader {
        is_self: true,
        node: Some(name(1)),
        renewed: 2,
    };
    assert_eq!(cluster.run().len(), 2);
}

#[test]
fn all_controllers_know_of_false_alarms() {
    let mut cluster = Cluster::new(3);
    cluster.report(1..3, &[0]);
    assert_eq!(cluster.run().len(), 2);
    // The next controller leads before the kubelet has corrected the pods, and before they are all marked.
    cluster.switch();
    cluster.leader.is_self = true;
    cluster.set("0-1", true, false);
    assert_eq!(cluster.run(), ["0-1"]);
    cluster.recover(0);
    assert!(cluster.run().is_empty());
    for _ in 0..2 {
        cluster.switch();
        cluster.leader.is_self = true;
        cluster.now += 100 * SECOND;
        cluster.report(1..3, &[0]);
        assert!(cluster.run().is_empty());
    }
    cluster.now += 100 * SECOND;
    cluster.report(1..3, &[0]);
    assert_eq!(cluster.run().len(), 2);
}

#[test]
fn logs_once_for_each_failure_that_the_hold_down_leaves_to_kubernetes() {
    let log = crate::test_log::Log::default();
    let mut cluster = Cluster::new(3);
    cluster.report(1..3, &[0]);
    assert_eq!(cluster.run().len(), 2);
    cluster.report(1..3, &[]);
    cluster.recover(0);
    assert!(cluster.run().is_empty());
    assert_eq!(log.take_names(), ["nodeAlive"]);
    for _ in 0..2 {
        cluster.report(1..3, &[0]);
        assert!(cluster.run().is_empty());
        assert!(cluster.run().is_empty());
        assert_eq!(log.take_names(), ["nodeHeldDown"]);
        cluster.report(1..3, &[]);
    }
}

#[test]
fn waits_longer_after_each_false_alarm() {
    let mut cluster = Cluster::new(3);
    for pause in [300, 600, 1200] {
        cluster.report(1..3, &[0]);
        assert_eq!(cluster.run().len(), 2);
        // The kubelet corrects one pod after the other.
        cluster.set("0-1", true, false);
        assert!(cluster.run().is_empty());
        cluster.recover(0);
        assert!(cluster.run().is_empty());
        cluster.now += (pause - 1) * SECOND;
        cluster.report(1..3, &[0]);
        assert!(cluster.run().is_empty());
        cluster.now += SECOND;
    }
    // Another node does not have to wait.
    cluster.report([0, 2], &[1]);
    cluster.report([1], &[]);
    assert_eq!(cluster.run().len(), 2);
}

#[test]
fn hold_down_does_not_grow_with_one_false_alarm_a_night() {
    let mut cluster = Cluster::new(3);
    for night in 0..9 {
        cluster.report(1..3, &[0]);
        assert_eq!(cluster.run().len(), 2);
        cluster.recover(0);
        assert!(cluster.run().is_empty());
        assert_eq!(cluster.hold_downs[&*name(0)].seconds, 300, "night {night}");
        cluster.now += 24 * 3600 * SECOND;
    }
}

#[test]
fn hold_down_from_a_clock_that_was_far_ahead_is_ignored() {
    for (since, marked) in [(10, 0), (5 * 3600, 2)] {
        let mut cluster = Cluster::new(3);
        let hold_down = HoldDown {
            since,
            seconds: 300,
            are_pods_back: true,
        };
        cluster.hold_downs.insert(name(0).to_string(), hold_down);
        cluster.report(1..3, &[0]);
        assert_eq!(cluster.run().len(), marked, "{since} s ahead");
    }
}

#[test]
fn old_reports_do_not_count() {
    let mut cluster = Cluster::new(3);
    cluster.report([1], &[0]);
    cluster.now += REPORT_VALIDITY;
    cluster.report([2], &[0]);
    assert!(cluster.run().is_empty());
    cluster.report([1], &[0]);
    assert_eq!(cluster.run().len(), 2);
    cluster.now += 2 * REPORT_VALIDITY;
    cluster.recover(0);
    cluster.run();
    assert_eq!(cluster.state.next_check(cluster.now), None);
}

#[test]
fn next_controller_continues() {
    let mut cluster = Cluster::new(5);
    cluster.set("0-0", false, true);
    cluster.report(1..5, &[0]);
    assert_eq!(cluster.run(), ["0-1"]);
    cluster.set("0-0", true, false);
    assert!(cluster.run().is_empty());
}

#[test]
fn next_controller_first_finishes_what_the_last_one_began() {
    let mut cluster = Cluster::new(5);
    cluster.report([0, 2, 3, 4], &[1]);
    assert_eq!(cluster.run().len(), 2);
    let hold_downs = std::mem::take(&mut cluster.hold_downs);
    // The next one suspects another node before it reads the Lease.
    cluster.switch();
    cluster.leader.is_self = true;
    cluster.report([0], &[]);
    cluster.report(1..5, &[0]);
    cluster.set_lease();
    assert_eq!(cluster.state.current(cluster.now), None);
    cluster.hold_downs = hold_downs;
    cluster.now += OTHER_REPORTS_DELAY;
    assert_eq!(cluster.current(), Some(name(1)));
    cluster.recover(1);
    assert!(cluster.run().is_empty());
    assert_eq!(cluster.run(), ["0-0", "0-1"]);
}

#[test]
fn large_clusters_have_a_limited_number_of_monitors() {
    let ring: Monitors = (0..1000).map(name).collect();
    let mut load = BTreeMap::<_, usize>::new();
    for node in (0..1000).map(name) {
        let monitors: BTreeSet<_> = ring.monitors_of(&node).collect();
        assert_eq!(monitors.len(), MONITORS);
        for monitor in monitors {
            assert!(
                ring.monitored_by(monitor)
                    .any(|monitored| *monitored == node)
            );
            *load.entry(monitor.clone()).or_default() += 1;
        }
    }
    assert!(load.values().all(|nodes| *nodes == MONITORS));
    assert_eq!(ring.monitors_of("unknown").count(), 0);
}

/// Random reports, corrections by kubelets, and decisions of Kubernetes.
#[test]
fn never_marks_pods_of_two_nodes_or_without_a_majority() {
    let mut marked_nodes = 0;
    for seed in 0..100 {
        let mut random = Random::seeded(seed);
        let nodes = 3 + random.index(5);
        let mut cluster = Cluster::new(nodes);
        let mut reports = vec![BTreeSet::new(); nodes];
        for step in 0..200 {
            let (node, other) = (random.index(nodes), random.index(nodes));
            match random.index(8) {
                0..=3 if node != other => {
                    reports[node] = BTreeSet::from([other]);
                }
                4 => reports[node].clear(),
                5 => cluster.recover(node),
                6 => drop(cluster.not_ready_nodes.insert(name(node))),
                _ if cluster.not_ready_nodes.remove(&name(node)) => cluster.recover(node),
                _ => {}
            }
            // A living kubelet corrects the status.
            let accusers = |node| reports.iter().filter(|dead| dead.contains(&node)).count();
            for node in 0..nodes {
                if 2 * accusers(node) < nodes && random.index(4) == 0 {
                    cluster.recover(node);
                }
            }
            cluster.now += SECOND;
            for (speaker, dead) in reports.iter().enumerate() {
                let dead: Vec<usize> = dead.iter().copied().collect();
                cluster.report([speaker], &dead);
            }
            let marked = cluster.run();
            let Some(uid) = marked.first() else {
                continue;
            };
            marked_nodes += 1;
            let node: usize = uid.split('-').next().unwrap().parse().unwrap();
            let context = format!("seed {seed}, step {step}: node {node}, {reports:?}");
            assert!(2 * accusers(node) > nodes - 1, "{context}");
            let other = cluster.pods.iter().find(|(other, pods)| {
                **other != name(node)
                    && !cluster.not_ready_nodes.contains(*other)
                    && pods.iter().any(|pod| pod.is_marked)
            });
            assert_eq!(other, None, "{context}");
        }
    }
    assert!(marked_nodes > 50, "{marked_nodes}");
}

/// One node after the other stands still for some seconds, also those of the two controllers.
#[test]
fn two_controllers_never_mark_pods_of_two_nodes() {
    let mut marked_by_follower = 0;
    for seed in 0..100 {
        let mut random = Random::seeded(seed);
        let nodes = 4 + random.index(4);
        let mut cluster = Cluster::new(nodes);
        // The controllers run on the nodes 0 and 1.
        let (mut leader, mut silence) = (0, 0);
        let (mut dead, mut seconds) = (0, 0);
        for step in 0..500 {
            cluster.now += SECOND;
            if seconds == 0 && random.index(4) == 0 {
                (dead, seconds) = (random.index(nodes), 1 + random.index(10));
            }
            let is_dead = |node| seconds > 0 && node == dead;
            for node in 0..nodes {
                let found: &[usize] = if is_dead(node) || seconds == 0 {
                    &[]
                } else {
                    &[dead]
                };
                cluster.report([node], found);
                if !is_dead(node) && random.index(4) == 0 {
                    cluster.recover(node);
                }
            }
            silence = if is_dead(leader) { silence + 1 } else { 0 };
            if silence > 4 {
                (leader, silence) = (1 - leader, 0);
            }
            cluster.leader.node = Some(name(leader));
            cluster.leader.renewed += i64::from(silence == 0);
            for controller in 0..2 {
                cluster.leader.is_self = controller == leader;
                if !is_dead(controller) {
                    let marked = cluster.run();
                    marked_by_follower += usize::from(controller != leader) * marked.len();
                }
                std::mem::swap(&mut cluster.state, &mut cluster.other);
            }
            let is_marked = |(_, pods): &(_, &Vec<Pod>)| pods.iter().any(|pod| pod.is_marked);
            let marked: Vec<_> = cluster.pods.iter().filter(is_marked).collect();
            assert!(marked.len() < 2, "seed {seed}, step {step}: {marked:?}");
            seconds = seconds.saturating_sub(1);
        }
    }
    assert!(marked_by_follower > 50, "{marked_by_follower}");
}
