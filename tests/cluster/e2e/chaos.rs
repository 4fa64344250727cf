//! Random faults, repaired after some seconds; then addresses and memory are checked from outside.
//!
//! `tests/run chaos` runs it. Each round has its own seed: `CHAOS_SEED=7 tests/run chaos 1` repeats the faults of one round.

#![expect(clippy::print_stderr, reason = "progress of a long test")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;

use crate::failover::{permit_marks, spread_pods};
use crate::lab::{apply, get, ingress_of, kubectl, lab as lab_command, state, try_run, wait_for};
use crate::outages::{CONTROLLER, SPEAKER, Without};
use crate::routers::{self, Router};
use crate::{LATER, arp, config_map, fresh, is_ready, service};

/// `CHAOS_OWNERSHIP=sticky tests/run chaos` tests sticky ownership.
fn with_settings(config_map: &str) -> String {
    let ownership = std::env::var("CHAOS_OWNERSHIP").unwrap_or_else(|_| "hash".to_owned());
    format!("{config_map}  ferrolb: 'layer2: {{ownership: {ownership}}}'\n")
}

/// The pools are small enough to check every address, with or without a Service.
const POOLS: &str = "\
- {name: lan, protocol: layer2, addresses: [172.30.0.128/28]}
- {name: routed, protocol: bgp, auto-assign: false, addresses: [198.51.100.0/30]}
";

/// From the last repair until everything must be right again.
const RECOVERY: Duration = Duration::from_secs(10);

/// A program that is not permitted to do something tries again after up to 30 s.
const RECOVERY_OF_PERMISSION: Duration = Duration::from_secs(40);

/// What a controller or speaker may lose for a while: the role, and the resource.
const PERMISSIONS: [(&str, &str); 9] = [
    (CONTROLLER, "services"),
    (CONTROLLER, "services/status"),
    (CONTROLLER, "events"),
    (SPEAKER, "services"),
    (SPEAKER, "nodes"),
    (SPEAKER, "endpointslices"),
    ("role/pod-lister", "pods"),
    ("role/config-watcher", "configmaps"),
    ("role/controller", "leases"),
];

/// The longest time for which a working pod may be left out of its Services.
const LONGEST_MARK: Duration = Duration::from_secs(15);

/// More than a controller or speaker needs for these few Services.
const MEMORY_LIMIT: f64 = 64e6;

/// Faults start in this order and are repaired in the opposite order: only the last one leaves kubectl without an API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    ServicesCreatedOrDeleted,
    ServiceTypeChanged,
    ConfigurationInvalid,
    PermissionMissing {
        role: &'static str,
        resource: &'static str,
    },
    ControllerKilled,
    SpeakerKilled {
        node: usize,
    },
    GossipBlocked {
        node: usize,
        with_all: bool,
    },
    NodeDisconnected {
        node: usize,
    },
    NodeKilled {
        node: usize,
    },
    ApiServerKilled,
}

impl Fault {
    fn choose(random: &mut StdRng) -> Vec<Self> {
        let (role, resource) = *PERMISSIONS.choose(random).unwrap();
        let mut node = || random.random_range(1..=3);
        let all = [
            Self::ServicesCreatedOrDeleted,
            Self::ServiceTypeChanged,
            Self::ConfigurationInvalid,
            Self::PermissionMissing { role, resource },
            Self::ControllerKilled,
            Self::SpeakerKilled { node: node() },
            Self::GossipBlocked {
                node: node(),
                with_all: node() == 1,
            },
            Self::NodeDisconnected { node: node() },
            Self::NodeKilled { node: node() },
            Self::ApiServerKilled,
        ];
        let count = random.random_range(1..=2);
        let mut faults: Vec<Self> = all.sample(random, count).copied().collect();
        faults.sort();
        faults
    }

    /// Takes the permission away until the result is dropped.
    fn permission(&self) -> Option<Without> {
        match self {
            Self::PermissionMissing { role, resource } => Some(Without::new(role, &[resource])),
            _ => None,
        }
    }

    fn start(self) {
        match self {
            Self::PermissionMissing { .. } => {}
            Self::ServicesCreatedOrDeleted => {
                if exists("burst-0") {
                    kubectl(&["delete", "service", "-l", "burst"]);
                } else {
                    apply(&burst());
                }
            }
            Self::ServiceTypeChanged => {
                let is_balanced = get(&["service", "changing"])["spec"]["type"] == "LoadBalancer";
                let kind = if is_balanced {
                    "ClusterIP"
                } else {
                    "LoadBalancer"
                };
                let patch = format!("{{\"spec\": {{\"type\": \"{kind}\"}}}}");
                kubectl(&[
                    "patch",
                    "service",
                    "changing",
                    "routed-changing",
                    "-p",
                    &patch,
                ]);
            }
            Self::ConfigurationInvalid => apply(&with_settings(&config_map("address-pools: [\n"))),
            Self::ControllerKilled => kill_pod("component=controller", "spec.nodeName!=none"),
            Self::SpeakerKilled { node } => {
                kill_pod("component=speaker", &format!("spec.nodeName=node-{node}"));
            }
            Self::GossipBlocked { node, with_all } => {
                let peers = if with_all {
                    "172.30.0.0/24".to_owned()
                } else {
                    format!("172.30.0.{}", 11 + node % 3)
                };
                let table = format!(
                    "table inet chaos {{ chain input {{ type filter hook input priority -10; \
                     ip saddr {peers} th dport 7946 drop; ip saddr {peers} th sport 7946 drop; }}; }}"
                );
                lab_command("sh", &[&node.to_string(), "nft", &table]);
            }
            Self::NodeDisconnected { node } => {
                lab_command("node", &["disconnect", &node.to_string()]);
            }
            Self::NodeKilled { node } => {
                lab_command("node", &["kill", &node.to_string()]);
            }
            Self::ApiServerKilled => {
                lab_command("apiserver", &["kill"]);
            }
        }
    }

    fn repair(self) {
        match self {
            // Kubernetes replaces the pods.
            Self::ServicesCreatedOrDeleted
            | Self::ServiceTypeChanged
            | Self::PermissionMissing { .. }
            | Self::ControllerKilled
            | Self::SpeakerKilled { .. } => {}
            Self::ConfigurationInvalid => apply(&with_settings(&routers::with_pools(POOLS))),
            Self::GossipBlocked { node, .. } => {
                lab_command("sh", &[&node.to_string(), "nft", "delete table inet chaos"]);
            }
            Self::NodeDisconnected { node } => {
                lab_command("node", &["connect", &node.to_string()]);
            }
            Self::NodeKilled { node } => {
                lab_command("node", &["start", &node.to_string()]);
            }
            Self::ApiServerKilled => {
                lab_command("apiserver", &["start"]);
            }
        }
    }
}

fn exists(service: &str) -> bool {
    !kubectl(&["get", "service", "--ignore-not-found", service]).is_empty()
}

fn kill_pod(label: &str, field: &str) {
    let pod = ["delete", "pod", "-n", "metallb-system", "-l", label];
    let how = ["--force", "--wait=false", "--field-selector", field];
    kubectl(&[&pod[..], &how].concat());
}

/// Eight Services for four addresses: two may share one if key and port allow it.
fn burst() -> String {
    let service = |number| {
        format!(
            "apiVersion: v1\nkind: Service\nmetadata:\n  name: burst-{number}\n  labels: {{burst: ''}}\n  \
             annotations: {{metallb.universe.tf/allow-shared-ip: key-{}}}\n\
             spec: {{type: LoadBalancer, selector: {{app: nginx}}, ports: [{{port: {}}}]}}\n---\n",
            number % 2,
            80 + number / 4,
        )
    };
    (0..8).map(service).collect()
}

/// Whether Kubernetes itself has recovered: its watches may resume a minute after the API server.
fn is_cluster_ready() -> bool {
    let items = |args: &[&str]| get(args)["items"].as_array().cloned().unwrap_or_default();
    let managed = "endpointslice.kubernetes.io/managed-by=endpointslice-controller.k8s.io";
    let slices = items(&["endpointslices", "-l", managed]);
    let endpoints = slices
        .iter()
        .flat_map(|slice| slice["endpoints"].as_array());
    let ready = endpoints
        .flatten()
        .filter(|endpoint| endpoint["conditions"]["ready"] == true);
    items(&["nodes"]).iter().all(is_ready)
        && ready.count() == 3 * items(&["services", "-l", "!component"]).len()
}

/// The resident memory of the two controllers and the three speakers by pod, once all of them run.
fn memory() -> Option<BTreeMap<String, f64>> {
    let pods = get(&["pods", "-n", "metallb-system", "-l", "app=metallb"]);
    let memory: Option<BTreeMap<String, f64>> = pods["items"]
        .as_array()?
        .iter()
        .map(|pod| {
            let url = format!("http://{}:7472/metrics", pod["status"]["podIP"].as_str()?);
            let metrics = try_run("curl", &["-s", "-f", "-m", "2", &url]).ok()?;
            let mut lines = metrics.lines();
            let bytes = lines.find_map(|line| line.strip_prefix("process_resident_memory_bytes "));
            Some((pod["metadata"]["name"].to_string(), bytes?.parse().ok()?))
        })
        .collect();
    memory.filter(|pods| pods.len() == 5)
}

/// The address of each Service by its UID.
type Addresses = BTreeMap<String, String>;

/// Checks all Services and all addresses of the pool. The addresses in `before` must not have moved.
fn check(before: &Addresses) -> Result<Addresses, String> {
    let services = get(&["services"]);
    let mut addresses = Addresses::new();
    let mut ports = BTreeSet::new();
    let mut keys = BTreeMap::new();
    for service in services["items"].as_array().into_iter().flatten() {
        if service["spec"]["type"] != "LoadBalancer" {
            continue;
        }
        let metadata = &service["metadata"];
        let (name, uid) = (&metadata["name"], metadata["uid"].to_string());
        let found = ingress_of(service);
        if let Some(address) = before.get(&uid) {
            assert!(
                found == [address.as_str()],
                "{name}: {address} became {found:?}"
            );
        }
        let [address] = found.as_slice() else {
            return Err(format!("{name} has the addresses {found:?}"));
        };
        let key = &metadata["annotations"]["metallb.universe.tf/allow-shared-ip"];
        assert!(
            ports.insert((
                address.clone(),
                service["spec"]["ports"][0]["port"].as_u64()
            )) && keys
                .insert(address.clone(), key)
                .is_none_or(|other| other == key),
            "{name} may not share {address}"
        );
        addresses.insert(uid, address.clone());
    }
    let answers = thread::scope(|scope| {
        let probes: Vec<_> = (128..144)
            .map(|last| format!("172.30.0.{last}"))
            .map(|address| scope.spawn(|| (arp(&address), address)))
            .collect();
        probes
            .into_iter()
            .map(|probe| probe.join().unwrap())
            .collect::<Vec<_>>()
    });
    let routes = routers::advertised();
    let known: BTreeSet<&String> = addresses.values().collect();
    if let Some(address) = routes.iter().find(|address| !known.contains(address)) {
        return Err(format!("the router has a route for {address}"));
    }
    for (macs, address) in answers {
        if macs.len() != usize::from(keys.contains_key(&address)) {
            return Err(format!("{macs:?} answer ARP for {address}"));
        }
    }
    Ok(addresses)
}

/// The round with its seed, shown again when a check fails.
struct Round(String);

impl Drop for Round {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("failed in {}", self.0);
            let logs = |name| {
                [
                    "logs",
                    "-n",
                    "metallb-system",
                    "--prefix",
                    "--tail=60",
                    "-l",
                    name,
                ]
            };
            for command in [
                &logs("component=controller")[..],
                &logs("component=speaker"),
                &["get", "services,pods", "-A", "-o", "wide"],
            ] {
                eprintln!(
                    "{}",
                    try_run("kubectl", command).unwrap_or_else(|error| error)
                );
            }
        }
    }
}

/// Reads from the API server without the work of kubectl.
fn read(path: &str) -> Option<Vec<Value>> {
    let url = format!("https://127.0.0.1:6443{path}");
    let authorization = "Authorization: Bearer admintoken";
    let answer = try_run("curl", &["-sk", "-m", "2", "-H", authorization, &url]).ok()?;
    let list: Value = serde_json::from_str(&answer).ok()?;
    list["items"].as_array().cloned()
}

/// Checks all the time that FerroLB marks at most one node's pods as not ready before Kubernetes finds a node dead, and that working pods
/// are back [`LONGEST_MARK`] after their kubelet reaches the API server. Reports the first violation.
///
/// Kubernetes marks pods, too, after the API server was away.
fn observe_marks(violation: &OnceLock<String>) {
    let has = |object: &Value, name: &str, field: &str, value: &str| {
        let conditions = object["status"]["conditions"].as_array();
        let mut conditions = conditions.into_iter().flatten();
        conditions.any(|condition| condition["type"] == name && condition[field] == value)
    };
    let mut marked_since: BTreeMap<String, Instant> = BTreeMap::new();
    while violation.get().is_none() {
        thread::sleep(Duration::from_secs(1));
        let pods = read("/api/v1/namespaces/default/pods?labelSelector=app%3Dnginx");
        let nodes = read("/api/v1/nodes");
        let leases = read("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases");
        let (Some(mut pods), Some(mut nodes), Some(mut leases)) = (pods, nodes, leases) else {
            marked_since.clear();
            continue;
        };
        pods.retain(|pod| {
            has(pod, "ContainersReady", "status", "True")
                && has(pod, "Ready", "status", "False")
                && has(pod, "Ready", "reason", "NodeDead")
        });
        nodes.retain(|node| has(node, "Ready", "status", "True"));
        // A kubelet renews its Lease every 10 s.
        leases.retain(|lease| {
            let renewed = lease["spec"]["renewTime"].as_str().unwrap_or_default();
            let renewed: jiff::Timestamp = renewed.parse().unwrap_or_default();
            jiff::Timestamp::now().duration_since(renewed).as_secs() < 12
        });
        let on = |all: &[Value], pod: &Value| {
            let node = &pod["spec"]["nodeName"];
            all.iter().any(|object| object["metadata"]["name"] == *node)
        };
        let ours = pods.iter().filter(|pod| on(&nodes, pod));
        let ours: BTreeSet<String> = ours
            .map(|pod| pod["spec"]["nodeName"].to_string())
            .collect();
        if ours.len() > 1 {
            let _ = violation.set(format!("the pods of several nodes are marked: {ours:?}"));
        }
        pods.retain(|pod| on(&leases, pod));
        let names: Vec<String> = pods
            .iter()
            .map(|pod| pod["metadata"]["name"].to_string())
            .collect();
        marked_since.retain(|name, _| names.contains(name));
        for name in names {
            let since = *marked_since
                .entry(name.clone())
                .or_insert_with(Instant::now);
            if since.elapsed() > LONGEST_MARK {
                let _ = violation.set(format!("{name} works, and is marked as not ready"));
            }
        }
    }
}

fn number_from_environment(name: &str) -> Option<u64> {
    Some(std::env::var(name).ok()?.parse().unwrap())
}

#[test]
#[ignore = "needs the lab: tests/run chaos"]
fn addresses_survive_random_faults() {
    let rounds = number_from_environment("CHAOS_ROUNDS").unwrap_or(20);
    let first_seed =
        number_from_environment("CHAOS_SEED").unwrap_or_else(|| rand::random::<u32>().into());
    fresh();
    let router = Router::start();
    permit_marks();
    spread_pods();
    let violation = Arc::new(OnceLock::new());
    let observed = violation.clone();
    thread::spawn(move || observe_marks(&observed));
    apply(&with_settings(&routers::with_pools(POOLS)));
    apply(&service("changing"));
    for name in ["routed", "routed-changing"] {
        let metadata =
            format!("name: {name}, annotations: {{metallb.universe.tf/address-pool: routed}}");
        apply(&service(name).replace(&format!("name: {name}"), &metadata));
    }
    let mut addresses = Addresses::new();
    for number in 1..=rounds {
        let seed = first_seed + number - 1;
        let mut random = StdRng::seed_from_u64(seed);
        let faults = Fault::choose(&mut random);
        let pause = Duration::from_secs(random.random_range(0..25));
        let round = Round(format!(
            "round {number}, CHAOS_SEED={seed}: {faults:?} for {pause:?}"
        ));
        eprintln!("{}", round.0);
        let permission = faults.iter().find_map(Fault::permission);
        faults.iter().for_each(|fault| fault.start());
        thread::sleep(pause);
        faults.iter().rev().for_each(|fault| fault.repair());
        let recovery = match permission {
            Some(_) => RECOVERY_OF_PERMISSION,
            None => RECOVERY,
        };
        drop(permission);

        let memory = wait_for("nodes, controller and speakers run", 2 * LATER, || {
            // Several kubectl a round would keep the processors busy.
            thread::sleep(Duration::from_millis(300));
            memory().filter(|_| is_cluster_ready())
        });
        let repaired = Instant::now();
        addresses = loop {
            match check(&addresses) {
                Ok(addresses) => break addresses,
                Err(error) => assert!(repaired.elapsed() < recovery, "{error}\n{}", state()),
            }
        };
        let took = repaired.elapsed();
        for address in addresses
            .values()
            .filter(|address| address.starts_with("198.51.100."))
        {
            router.wait_for_next_hops(address, LATER, &routers::NODES);
        }
        eprintln!(
            "  recovered after {took:?}, BGP sessions after {:?}, memory {memory:?}",
            repaired.elapsed()
        );
        assert!(
            memory.values().all(|bytes| *bytes < MEMORY_LIMIT),
            "{memory:?}"
        );
        assert_eq!(violation.get(), None);
    }
}
