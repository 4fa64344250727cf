//! What clients see when something fails: the table in `docs/failover.md`.
//!
//! A client opens a connection every 50 ms. None may fail that begins later than a second after the fault.
//! `tests/run cluster failover` measures that.

#![expect(clippy::print_stdout, reason = "the figures are of interest")]

use std::io::{Read as _, Write as _};
use std::mem::ManuallyDrop;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use socket2::{Domain, Socket, Type};

use super::latency::{self, measured};
use super::namespace::{Namespace, ip};
use super::outages::leading_controller;
use super::problems::{assert_described, assert_status};
use super::{
    LATER, SOON, apply, config_map, delete_config_map, delete_services, fresh, get, has_event,
    kubectl, lab, lab_command, layer2_pool, service, wait_for, wait_for_rollout,
};

pub(crate) const INTERVAL: Duration = Duration::from_millis(50);

/// How long a client is watched before the fault, and after it if nothing is measured.
pub(crate) const BEFORE: Duration = Duration::from_secs(2);
pub(crate) const AFTER: Duration = Duration::from_secs(13);

pub(crate) const NODES: std::ops::RangeInclusive<usize> = 1..=3;

/// What a client saw.
pub(crate) struct Outage {
    /// How long after the fault the last connection that failed began.
    last: Duration,
    /// The connections that began later than six seconds after the fault, and how many of them failed.
    late: (usize, usize),
}

impl Outage {
    /// `limit`: of the last failure, in seconds.
    pub(crate) fn assert_recovered(&self, limit: u64) {
        latency::check("last failure", self.last, Duration::from_secs(limit));
        // Other tests may run beside this one, and delay some. With Kubernetes alone, a third fails for 16 s in the lab.
        let (all, failed) = self.late;
        assert!(10 * failed < all, "{failed} of {all} late connections");
    }
}

/// Opens a connection whose reads have the same timeout.
///
/// Each connection has a port of its own: for two minutes, a node sends another one from the port of one that failed to the same dead pod.
pub(crate) fn connect(address: SocketAddr, timeout: Duration) -> std::io::Result<TcpStream> {
    static PORT: AtomicU16 = AtomicU16::new(10_000);
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    let port = PORT.fetch_add(1, Ordering::Relaxed);
    socket.bind(&SocketAddr::from(([0; 4], port)).into())?;
    socket.connect_timeout(&address.into(), timeout)?;
    socket.set_read_timeout(Some(timeout))?;
    Ok(socket.into())
}

/// Whether a web server answers within a second.
pub(crate) fn is_served(address: SocketAddr) -> bool {
    let get = || {
        let mut stream = connect(address, Duration::from_secs(1))?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        let mut answer = [0; 5];
        stream.read_exact(&mut answer)?;
        std::io::Result::Ok(answer == *b"HTTP/")
    };
    get().unwrap_or(false)
}

/// A connection, or another attempt of a client.
pub(crate) struct Attempt {
    /// Counts from the start of the client.
    pub(crate) began: Duration,
    pub(crate) is_served: bool,
}

/// Makes an attempt in a namespace of the lab every `interval`. None waits for those before it.
///
/// Returns the attempts in the order in which they began.
pub(crate) fn repeat(
    namespace: &str,
    start: Instant,
    interval: Duration,
    is_over: impl Fn(Duration) -> bool + Send + Sync,
    attempt: impl Fn() -> bool + Sync,
) -> Vec<Attempt> {
    // The lab deletes it.
    let namespace = ManuallyDrop::new(Namespace {
        name: namespace.to_owned(),
    });
    let attempt = &attempt;
    namespace.enter(|| {
        thread::scope(|scope| {
            let times = (0..).map(|number| interval * number);
            let times = times.take_while(|time| !is_over(*time));
            let attempts = times.map(|time| {
                thread::sleep((start + time).saturating_duration_since(Instant::now()));
                scope.spawn(|| Attempt {
                    began: start.elapsed(),
                    is_served: attempt(),
                })
            });
            let attempts: Vec<_> = attempts.collect();
            let attempts = attempts.into_iter().map(|thread| thread.join().unwrap());
            let mut attempts: Vec<Attempt> = attempts.collect();
            // On a busy machine, a later thread can start first.
            attempts.sort_by_key(|attempt| attempt.began);
            attempts
        })
    })
}

/// Opens connections from a namespace while something fails, and prints how many of them fail.
pub(crate) fn observe(fault: &str, client: &str, address: &str, cause: impl FnOnce()) -> Outage {
    let address = SocketAddr::new(address.parse().unwrap(), 80);
    let length = BEFORE + measured().unwrap_or(AFTER);
    let start = Instant::now();
    let (attempts, failed_at) = thread::scope(|scope| {
        let attempts = scope.spawn(|| {
            repeat(
                client,
                start,
                INTERVAL,
                |time| time >= length,
                || is_served(address),
            )
        });
        thread::sleep(BEFORE);
        let failed_at = start.elapsed();
        cause();
        (attempts.join().unwrap(), failed_at)
    });
    let failed = attempts.iter().filter(|attempt| !attempt.is_served);
    let failed: Vec<Duration> = failed.map(|attempt| attempt.began).collect();
    let last = failed.last().copied().unwrap_or_default();
    let last = last.saturating_sub(failed_at);
    let after = attempts.iter().filter(|attempt| attempt.began >= failed_at);
    let shown = after.map(|attempt| if attempt.is_served { '.' } else { 'x' });
    println!("each 50 ms: {}", shown.take(80).collect::<String>());
    println!(
        "{fault}: {} of {} connections failed, the last one began {last:.2?} after the fault",
        failed.len(),
        attempts.len()
    );
    assert!(failed.iter().all(|began| *began + INTERVAL >= failed_at));
    let is_late = |began: &Duration| *began > failed_at + Duration::from_secs(6);
    let all = attempts
        .iter()
        .filter(|attempt| is_late(&attempt.began))
        .count();
    let late = (all, failed.iter().filter(|began| is_late(began)).count());
    Outage { last, late }
}

/// The node of the controller that assigns addresses.
pub(crate) fn leader() -> usize {
    wait_for("a controller leads", SOON, || {
        let pod = leading_controller()?;
        let pod = ["get", "pod", &pod, "-n", "metallb-system"];
        let node = ["-o", "jsonpath={.spec.nodeName}"];
        let node = lab::try_run("kubectl", &[&pod[..], &node].concat()).ok()?;
        node.strip_prefix("node-")?.parse().ok()
    })
}

/// Permits the controller to mark the pods of dead nodes, and nothing else. Older releases have no admission policies for that.
pub(crate) fn permit_marks() {
    let manifest = lab::root().join("manifests/dead-nodes.yaml");
    let has_policies =
        lab::try_run("kubectl", &["apply", "-f", manifest.to_str().unwrap()]).is_ok();
    // The programs look for the permission when they start, and later from time to time.
    let restart = ["rollout", "restart", "-n", "metallb-system"];
    kubectl(&[&restart[..], &["deployment/controller"]].concat());
    wait_for_rollout();
    if has_policies {
        let server = [
            "config",
            "view",
            "-o",
            "jsonpath={.clusters[0].cluster.server}",
        ];
        let pod = get(&["pods", "-l", "app=nginx"])["items"][0]["metadata"]["name"].take();
        let path = "/api/v1/namespaces/default/pods";
        let url = format!(
            "{}{path}/{}/status",
            kubectl(&server),
            pod.as_str().unwrap()
        );
        let token = lab_command("token", &["metallb-system", "controller"]);
        let authorization = format!("Authorization: Bearer {}", token.trim());
        let kind = "Content-Type: application/strategic-merge-patch+json";
        let address = r#"{"status":{"podIP":"10.244.1.99"}}"#;
        let patch = [
            "-sk",
            "-X",
            "PATCH",
            "-H",
            &authorization,
            "-H",
            kind,
            "-d",
            address,
            &url,
        ];
        let error = lab::run("curl", &patch);
        assert!(error.contains("ValidatingAdmissionPolicy"), "{error}");
    }
}

/// Starts a web server on each node.
pub(crate) fn spread_pods() {
    // With a rolling update, two can end up on one node.
    let patch = r#"{"spec": {"replicas": 3, "strategy": {"type": "Recreate", "rollingUpdate": null}, "template": {"spec": {"tolerations": [{"operator": "Exists"}], "topologySpreadConstraints":
        [{"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {"matchLabels": {"app": "nginx"}}}]}}}}"#;
    let replicas = format!(r#""replicas": {}"#, super::stack::nodes().count());
    let patch = patch.replace(r#""replicas": 3"#, &replicas);
    kubectl(&["patch", "deployment", "nginx", "-p", &patch]);
    kubectl(&["rollout", "status", "deployment/nginx", "--timeout=300s"]);
}

/// Returns an address that each node announces.
fn addresses(pool: &str) -> Vec<String> {
    spread_pods();
    apply(&layer2_pool(pool));
    apply(
        &(0..12)
            .map(|number| service(&format!("f{number}")))
            .collect::<String>(),
    );
    let announced = || {
        let events = get(&["events", "--field-selector=reason=nodeAssigned"]);
        let events = events["items"].as_array().unwrap().clone();
        let owner = |name: &str| {
            let of_service = events
                .iter()
                .filter(|event| event["involvedObject"]["name"] == name);
            let newest = of_service.max_by_key(|event| event["lastTimestamp"].to_string())?;
            newest["source"]["host"].as_str().map(str::to_owned)
        };
        let of_node = |node: usize| {
            let mut names = (0..12).map(|number| format!("f{number}"));
            let name = names.find(|name| owner(name) == Some(format!("node-{node}")))?;
            lab::ingress("default", &name).into_iter().next()
        };
        NODES.map(of_node).collect()
    };
    let addresses = wait_for("each node announces an address", SOON, announced);
    delete_services();
    addresses
}

/// Replaces all Services with one. kube-proxy changes its rules once a second at most, so if several pods leave, some do a second later.
fn serve(address: &str) {
    delete_services();
    apply(&service("web").replace("spec: {", &format!("spec: {{loadBalancerIP: {address}, ")));
    wait_for("the client is served", SOON, || super::curl(address));
    // kube-proxy can change its rules at once again.
    thread::sleep(Duration::from_secs(3));
}

/// Waits until everything works as before a fault.
pub(crate) fn wait_until_repaired() {
    wait_for("all nodes and pods are ready", LATER, || {
        // A request is reset if the control plane VIP moves meanwhile.
        let is_ready = |kind: &[&str]| {
            crate::lab::try_get(kind).is_ok_and(|list| {
                let items = list["items"].as_array().unwrap();
                items.iter().all(super::is_ready)
            })
        };
        (is_ready(&["nodes"]) && is_ready(&["pods", "-A"])).then_some(())
    });
}

/// The only pod of a Service, as the primary of a database.
struct LonePod;

impl LonePod {
    fn new(node: usize) -> Self {
        apply(&format!(
            "apiVersion: v1
kind: Pod
metadata: {{name: lone, labels: {{app: lone}}}}
spec: {{nodeName: node-{node}, containers: [{{name: nginx, image: 'nginx:1'}}]}}
---
apiVersion: v1
kind: Service
metadata: {{name: lone}}
spec: {{selector: {{app: lone}}, ports: [{{port: 80}}]}}
"
        ));
        let is_ready = [
            "wait",
            "--for=condition=Ready",
            "pod/lone",
            "--timeout=120s",
        ];
        kubectl(&is_ready);
        Self
    }

    /// Kubernetes marks it, too, but gives no reason.
    fn is_marked() -> bool {
        let pod = get(&["pods", "-l", "app=lone"])["items"][0].take();
        let mut conditions = pod["status"]["conditions"].as_array().unwrap().iter();
        conditions.any(|condition| condition["reason"] == "NodeDead")
    }
}

impl Drop for LonePod {
    fn drop(&mut self) {
        let _ = lab::try_run("kubectl", &["delete", "--now", "pod/lone", "service/lone"]);
    }
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn connections_work_a_second_after_a_node_dies() {
    fresh();
    permit_marks();
    let addresses = addresses("172.30.0.128/26");
    let leader = leader();
    let mut others = NODES.filter(|node| *node != leader);
    let (first, second) = (others.next().unwrap(), others.next().unwrap());
    for (fault, dead, announced_by) in [
        ("the announcing node crashes", first, first),
        // The first node gets its address back later.
        ("another node crashes", second, leader),
        (
            "the announcing node with the leading controller",
            leader,
            leader,
        ),
    ] {
        let address = &addresses[announced_by - 1];
        serve(address);
        let _pod = LonePod::new(dead);
        // The same as a loss of power, as others see it.
        let outage = observe(fault, "labclient", address, || {
            lab_command("node", &["disconnect", &dead.to_string()]);
        });
        let is_marked = LonePod::is_marked();
        lab_command("node", &["connect", &dead.to_string()]);
        outage.assert_recovered(1);
        assert!(!is_marked, "the only pod of a Service was marked");
        assert!(has_event("Node", &format!("node-{dead}"), "NodeDead", ""));
        wait_until_repaired();
    }
}

/// Another API server, which dies with a control plane node.
struct SecondApiServer;

impl SecondApiServer {
    fn new() -> Self {
        lab_command("apiserver", &["second"]);
        Self
    }

    /// How many nodes have a program of ours that uses it. Their kubelets use the other one.
    fn nodes() -> usize {
        let connections = "netns exec labapi ss -Htn state established";
        let connections = lab::run("ip", &connections.split(' ').collect::<Vec<_>>());
        let nodes = NODES.filter(|node| connections.contains(&format!("172.30.0.{}]", 10 + node)));
        nodes.count()
    }
}

impl Drop for SecondApiServer {
    fn drop(&mut self) {
        lab_command("apiserver", &["remove"]);
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "needs the lab: tests/run cluster"]
    fn connections_work_soon_after_a_control_plane_node_dies() {
        let _server = SecondApiServer::new();
        fresh();
        permit_marks();
        let addresses = addresses("172.30.0.128/26");
        wait_for("most speakers use the second API server", 2 * LATER, || {
            let is_used = SecondApiServer::nodes() >= 2;
            if !is_used {
                let restart = ["rollout", "restart", "-n", "metallb-system"];
                kubectl(&[&restart[..], &["daemonset/speaker"]].concat());
                wait_for_rollout();
            }
            is_used.then_some(())
        });
        let dead = leader();
        let address = &addresses[dead - 1];
        serve(address);
        let fault = "a control plane node with the announcement and the leading controller";
        let outage = observe(fault, "labclient", address, || {
            lab_command("apiserver", &["disconnect"]);
            lab_command("node", &["disconnect", &dead.to_string()]);
        });
        lab_command("node", &["connect", &dead.to_string()]);
        outage.assert_recovered(2);
        wait_until_repaired();
    }
}

/// A network of its own for clients. The nodes reach each other by the lab's.
struct ClientNetwork;

impl ClientNetwork {
    fn new() -> Self {
        ip("link add clients0 type bridge");
        ip("link set clients0 up");
        let namespaces = NODES.map(|node| (format!("labn{node}"), 10 + node));
        for (namespace, last) in namespaces.chain([("labclient".to_owned(), 200)]) {
            let port = format!("cable-{last}");
            ip(&format!(
                "link add {port} type veth peer name eth1 netns {namespace}"
            ));
            ip(&format!("link set {port} master clients0 up"));
            ip(&format!(
                "-n {namespace} addr add 172.31.0.{last}/24 dev eth1"
            ));
            ip(&format!("-n {namespace} link set eth1 up"));
        }
        Self
    }

    fn unplug(node: usize) {
        ip(&format!("link set cable-{} down", 10 + node));
    }
}

impl Drop for ClientNetwork {
    fn drop(&mut self) {
        for last in [11, 12, 13, 200] {
            let _ = lab::try_run("ip", &["link", "del", &format!("cable-{last}")]);
        }
        let _ = lab::try_run("ip", &["link", "del", "clients0"]);
    }
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn connections_work_a_second_after_the_cable_to_clients_fails() {
    fresh();
    // The pool changes, and nothing may keep the old one.
    delete_services();
    delete_config_map();
    apply(&config_map("address-pools: []\n"));
    let network = ClientNetwork::new();
    let addresses = addresses("172.31.0.128/26");
    let fault = "the announcing node loses the cable to the clients";
    serve(&addresses[0]);
    let outage = observe(fault, "labclient", &addresses[0], || {
        ClientNetwork::unplug(1)
    });
    assert_described("node", "node-1", "no-carrier");
    assert_status("no-carrier");
    drop(network);
    outage.assert_recovered(1);
}
