//! One address for the API servers of several control plane nodes: what clients see while something fails.
//!
//! `tests/run cluster vip` starts the kubeadm stack for it, without the worker. Each test can run alone, and leaves three nodes that work.

#![expect(clippy::print_stdout, reason = "the figures are of interest")]

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use super::failover::{AFTER, Attempt, BEFORE, INTERVAL, repeat};
use super::latency::{self, measured};
use super::namespace::{Namespace, ip};
use super::{LATER, arp, lab, lab_command};
use client::{Connection, etcd, writes_and_reads};

mod client;

const ADDRESS: Ipv4Addr = Ipv4Addr::new(172, 30, 0, 10);

const SECOND: Duration = Duration::from_secs(1);

fn address(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(172, 30, 0, 10 + u8::try_from(node).unwrap())
}

/// The nodes of the lab. One that replaces another has another number.
fn nodes() -> BTreeSet<usize> {
    let has_files = |node: &usize| lab::run_dir().join(format!("n{node}")).exists();
    (1..=4).filter(has_files).collect()
}

/// Runs a shell script in a node's folder of static pods.
fn in_manifests(node: usize, script: &str) {
    let script = format!("cd /etc/kubernetes/manifests && {script}");
    lab_command("node", &["run", &node.to_string(), "sh", "-c", &script]);
}

// What `api_server` can do. A node has its own PID namespace, so `pkill` finds only that node's API server.
const STOP: &str = "mv kube-apiserver.yaml .. && pkill -KILL -x kube-apiserver";
const PAUSE: &str = "pkill -STOP -x kube-apiserver";
const RESUME: &str = "pkill -CONT -x kube-apiserver; mv ../kube-apiserver.yaml . || true";
/// The kubelet replaces a static pod whose manifest has changed.
const UPDATE: &str = r#"sed -i "/^    updated:/d; s/^  annotations:/&\n    updated: at-$(date +%s)/" kube-apiserver.yaml"#;

/// Returns when the change was done.
fn api_server(node: usize, change: &str) -> Instant {
    in_manifests(node, change);
    Instant::now()
}

/// A static pod, in whose network namespace the tests run a client.
fn add_client_pod(node: usize) {
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: client}, spec: {containers: [{name: client, image: 'k8s.gcr.io/pause:3.2', command: [/pause, CLIENT]}]}}";
    let pod = pod.replace("CLIENT", &format!("client-{node}"));
    in_manifests(node, &format!("printf '%s\\n' --- \"{pod}\" >client.yaml"));
}

fn wait_for<T>(what: &str, condition: impl FnMut() -> Option<T>) -> T {
    lab::wait_or_show(what, LATER, condition, || {
        let logs = lab::run_dir().join("n*/log/pods/*vip*/*/*.log");
        let command = format!("tail -n 20 {}", logs.display());
        lab::try_run("sh", &["-c", &command]).unwrap_or_else(|error| error)
    })
}

/// The process ID of the pod that [`add_client_pod`] adds.
fn pod(node: usize) -> Option<String> {
    let command = format!("/pause client-{node}");
    let found = lab::try_run("pgrep", &["--exact", "--full", &command]).ok()?;
    Some(found.trim().to_owned())
}

/// Waits until all nodes work, and one of them has the address. Returns it.
fn settle() -> usize {
    let nodes = nodes();
    for node in nodes.iter().copied() {
        wait_for(&format!("the API server of node {node}"), || {
            writes_and_reads(address(node)).then_some(())
        });
        let pod = wait_for("its pod", || pod(node));
        let _ = lab::try_run("ip", &["netns", "del", &format!("pod{node}")]);
        ip(&format!("netns attach pod{node} {pod}"));
    }
    let owner = wait_for("one node answers ARP for the address", owner);
    for namespace in namespaces(&nodes) {
        wait_for(&format!("{namespace} reaches the address"), || {
            enter(&namespace, || writes_and_reads(ADDRESS)).then_some(())
        });
    }
    owner
}

/// Three nodes that work. Returns the one that has the address.
fn fresh() -> usize {
    for node in nodes() {
        // A failed test may have left it broken.
        if !writes_and_reads(address(node)) {
            run("node", "off", node);
            run("node", "start", node);
            run("node", "wait", node);
            api_server(node, RESUME);
        }
        add_client_pod(node);
        let _ = open_gossip_port(node);
    }
    settle()
}

fn owner() -> Option<usize> {
    super::owner(&ADDRESS.to_string())
}

/// The client, and the processes and pods on these nodes.
fn namespaces(nodes: &BTreeSet<usize>) -> Vec<String> {
    let of_node = |node| [format!("labn{node}"), format!("pod{node}")];
    let client = "labclient".to_owned();
    [client]
        .into_iter()
        .chain(nodes.iter().flat_map(of_node))
        .collect()
}

fn enter<T: Send>(namespace: &str, work: impl FnOnce() -> T + Send) -> T {
    let name = namespace.to_owned();
    std::mem::ManuallyDrop::new(Namespace { name }).enter(work)
}

/// The leader of etcd, if all these members know it, and it is one of them.
fn etcd_leader(members: &BTreeSet<usize>) -> Option<usize> {
    let status = |node: &usize| {
        let status = etcd(address(*node), "maintenance/status", "{}").ok()?;
        let id = |value: &serde_json::Value| value.as_str().map(str::to_owned);
        Some((
            *node,
            id(&status["header"]["member_id"])?,
            id(&status["leader"])?,
        ))
    };
    let known: Option<Vec<_>> = members.iter().map(status).collect();
    let known = known?;
    let (_, _, leader) = known.first()?;
    let is_agreed = known.iter().all(|(_, _, other)| other == leader);
    let (node, ..) = known.iter().find(|(_, id, _)| id == leader)?;
    is_agreed.then_some(*node)
}

/// Makes the member of etcd on this node the leader.
fn lead_etcd(node: usize) {
    wait_for("etcd has another leader", || {
        let leader = etcd_leader(&nodes())?;
        let status = etcd(address(node), "maintenance/status", "{}").ok()?;
        let target = format!(r#"{{"targetID": {}}}"#, status["header"]["member_id"]);
        let _ = etcd(address(leader), "maintenance/transfer-leadership", &target);
        (etcd_leader(&nodes()) == Some(node)).then_some(())
    });
}

/// Opens connections while something fails, whose time `cause` returns, and prints how many of them fail.
///
/// Those from outside and from the nodes `alive` have to work when `limit` has passed since then, or since etcd has a leader.
fn observe(fault: &str, alive: &BTreeSet<usize>, limit: Duration, cause: impl FnOnce() -> Instant) {
    let length = BEFORE + measured().unwrap_or(AFTER);
    let namespaces = namespaces(alive);
    let open = |name: &String| enter(name, || Connection::open(ADDRESS).unwrap());
    let mut old: Vec<Connection> = namespaces.iter().map(open).collect();
    let start = Instant::now();
    let work = &|namespace: &str| {
        // Those on the nodes are there to find out whether it works at all.
        let interval = INTERVAL * if namespace == "labclient" { 1 } else { 5 };
        repeat(
            namespace,
            start,
            interval,
            |time| time >= length,
            || writes_and_reads(ADDRESS),
        )
    };
    let (attempts, elections, failed_at) = thread::scope(|scope| {
        let attempts = namespaces
            .iter()
            .map(|name| scope.spawn(move || work(name)));
        let attempts: Vec<_> = attempts.collect();
        let has_leader = || etcd_leader(alive).is_some();
        let elections = scope.spawn(move || {
            repeat(
                "labclient",
                start,
                INTERVAL,
                |time| time >= length,
                has_leader,
            )
        });
        thread::sleep(BEFORE);
        let failed_at = cause() - start;
        let attempts = attempts.into_iter().map(|thread| thread.join().unwrap());
        (
            attempts.collect::<Vec<_>>(),
            elections.join().unwrap(),
            failed_at,
        )
    });
    let elected_at = last_failure(&elections).map_or(failed_at, |last| last.max(failed_at));
    println!(
        "{fault}: etcd has a leader {:.2?} later",
        elected_at - failed_at
    );
    for (name, attempts) in namespaces.iter().zip(&attempts) {
        let shown = attempts.iter().filter(|attempt| attempt.began >= failed_at);
        let shown = shown.map(|attempt| if attempt.is_served { '.' } else { 'x' });
        println!("{name:9} {}", shown.take(80).collect::<String>());
        let last = last_failure(attempts).unwrap_or_default();
        let last = last.saturating_sub(failed_at);
        let failed = attempts.iter().filter(|attempt| !attempt.is_served).count();
        let all = attempts.len();
        println!(
            "{name:9} {failed} of {all} failed, the last one began {last:.2?} after the fault"
        );
    }
    for (name, attempts) in namespaces.iter().zip(&attempts) {
        let last = last_failure(attempts).unwrap_or_default();
        latency::check(
            &format!("{name}: last failure after etcd had a leader"),
            last.saturating_sub(elected_at),
            limit,
        );
        // Other tests may run beside this one, and delay some. After a slow election, the last second still counts.
        let late_from = (elected_at + limit + 5 * SECOND).min(length - SECOND);
        let late = attempts.iter().filter(|attempt| attempt.began > late_from);
        let late: Vec<bool> = late.map(|attempt| attempt.is_served).collect();
        let failed = late.iter().filter(|works| !**works).count();
        assert!(!late.is_empty(), "{name}: no attempt after the failover");
        assert!(10 * failed <= late.len(), "{name}: {failed} late ones");
    }
    for (name, connection) in namespaces.iter().zip(&mut old) {
        let answer = connection.send("GET", "/version", "");
        let is_hung = answer.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        assert!(!is_hung, "an old connection hangs: {name}");
    }
}

fn last_failure(attempts: &[Attempt]) -> Option<Duration> {
    let mut failed = attempts.iter().filter(|attempt| !attempt.is_served);
    failed.next_back().map(|attempt| attempt.began)
}

/// Runs a command of the lab for a node, and returns when it was done. On a busy machine, bash needs longer than the fault.
fn run(command: &str, verb: &str, node: usize) -> Instant {
    lab_command(command, &[verb, &node.to_string()]);
    Instant::now()
}

fn without(node: usize) -> BTreeSet<usize> {
    nodes().into_iter().filter(|other| *other != node).collect()
}

#[test]
#[ignore = "needs the lab: tests/run cluster vip"]
fn address_works_a_second_after_its_node_fails() {
    let owner = fresh();
    lead_etcd(owner);
    let fault = "the owner of the address, with the leader of etcd, crashes";
    observe(fault, &without(owner), SECOND, || {
        run("node", "disconnect", owner)
    });
    run("node", "off", owner);
    observe("it starts again", &without(owner), SECOND, || {
        run("node", "start", owner)
    });

    let owner = settle();
    lead_etcd(*without(owner).first().unwrap());
    let fault = "the cable of the owner is pulled";
    observe(fault, &without(owner), SECOND, || {
        run("node", "disconnect", owner)
    });
    let fault = "the cable is plugged in again";
    observe(fault, &without(owner), SECOND, || {
        run("node", "connect", owner)
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster vip"]
fn smaller_side_of_a_cut_network_loses_the_address() {
    let owner = fresh();
    lead_etcd(owner);
    // The link stays up.
    let port = format!("lan-n{owner}");
    let fault = "the network is cut between the owner, with the leader of etcd, and all others";
    observe(fault, &without(owner), SECOND, || {
        let now = Instant::now();
        ip(&format!("link set {port} nomaster"));
        now
    });
    let address = ADDRESS.to_string();
    let question = ["-0", "-c", "2", "-w", "2", "-I", &port, &address];
    wait_for("the old owner does not answer any longer", || {
        lab::try_run("arping", &question).is_err().then_some(())
    });
    observe(
        "the network is whole again",
        &without(owner),
        SECOND,
        || {
            let now = Instant::now();
            ip(&format!("link set {port} master lan0"));
            now
        },
    );
}

#[test]
#[ignore = "needs the lab: tests/run cluster vip"]
fn address_moves_away_from_an_api_server_that_fails() {
    let owner = fresh();
    let fault = "the API server of the owner stops";
    observe(fault, &nodes(), SECOND, || api_server(owner, STOP));
    api_server(owner, RESUME);

    let owner = settle();
    let fault = "the API server of the owner hangs";
    observe(fault, &nodes(), 3 * SECOND, || api_server(owner, PAUSE));
    let fault = "it continues";
    observe(fault, &nodes(), SECOND, || api_server(owner, RESUME));
}

#[test]
#[ignore = "needs the lab: tests/run cluster vip"]
fn address_works_while_all_api_servers_are_updated() {
    fresh();
    for node in nodes() {
        let fault = format!("the API server of node {node} is updated");
        observe(&fault, &nodes(), SECOND, || {
            api_server(node, UPDATE);
            wait_for("it stops", || {
                Connection::open(address(node)).is_err().then(Instant::now)
            })
        });
        wait_for("the next one works", || {
            writes_and_reads(address(node)).then_some(())
        });
    }
}

#[test]
#[ignore = "needs the lab: tests/run cluster vip"]
fn node_with_another_address_replaces_the_owner() {
    let owner = fresh();
    let next = (1..=4).find(|node| !nodes().contains(node)).unwrap();
    let fault = "the owner dies, and is removed from the cluster";
    observe(fault, &without(owner), SECOND, || {
        let dead_at = run("node", "off", owner);
        run("kubeadm", "remove", owner);
        dead_at
    });
    let others = nodes();
    run("node", "start", next);
    run("node", "wait", next);
    observe("another node joins", &others, SECOND, || {
        let started = Instant::now();
        lab_command("kubeadm", &["join", &next.to_string(), "control-plane"]);
        started
    });
    add_client_pod(next);
    settle();
}

#[test]
#[ignore = "needs the lab: tests/run cluster vip"]
fn address_works_a_second_after_the_first_api_server_starts() {
    fresh();
    let nodes = nodes();
    for node in &nodes {
        run("node", "off", *node);
    }
    let first = |works: &(dyn Fn() -> bool + Sync)| {
        while !works() {
            thread::sleep(INTERVAL / 5);
        }
        Instant::now()
    };
    let (server, address) = thread::scope(|scope| {
        for node in &nodes {
            scope.spawn(|| run("node", "start", *node));
        }
        let is_ready = || nodes.iter().any(|node| writes_and_reads(address(*node)));
        let server = scope.spawn(move || first(&is_ready));
        let address = scope.spawn(|| first(&|| writes_and_reads(ADDRESS)));
        (server.join().unwrap(), address.join().unwrap())
    });
    let delay = address.saturating_duration_since(server);
    latency::check(
        "all nodes start: from the first API server until the VIP works",
        delay,
        SECOND,
    );
    settle();
}

fn open_gossip_port(node: usize) -> Result<String, String> {
    let namespace = format!("labn{node}");
    let command = ["netns", "exec", &namespace, "nft", "delete table inet cut"];
    lab::try_run("ip", &command)
}

#[test]
#[ignore = "needs the lab: tests/run cluster vip"]
fn two_owners_serve_all_clients() {
    fresh();
    let blocked = "add table inet cut; add chain inet cut input { type filter hook input priority 0; }; add rule inet cut input meta l4proto { tcp, udp } th dport 7947 drop";
    for node in nodes() {
        lab_command("sh", &[&node.to_string(), "nft", blocked]);
    }
    wait_for("several nodes answer ARP", || {
        (arp(&ADDRESS.to_string()).len() > 1).then_some(())
    });
    // Each gratuitous ARP of a new owner draws the client to it, which breaks a connection to another one. They go on for 5 s.
    thread::sleep(6 * SECOND);
    observe(
        "the gossip port is blocked",
        &nodes(),
        Duration::ZERO,
        Instant::now,
    );
    observe("it is open again", &nodes(), SECOND, || {
        for node in nodes() {
            open_gossip_port(node).unwrap();
        }
        // A connection that is being opened when the others give up breaks.
        wait_for("one node answers ARP", owner);
        Instant::now()
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster vip"]
fn address_leaves_a_stopped_etcd_without_anonymous_authentication() {
    let restart_all = |change: &str, status: &str| {
        for node in nodes() {
            // An API server that has lost its etcd takes minutes to shut down gracefully.
            let kill = "sleep 2; pkill -KILL -x kube-apiserver || true";
            api_server(
                node,
                &format!("sed -i '{change}' kube-apiserver.yaml; {kill}"),
            );
            let url = format!("https://{}:6443/readyz", address(node));
            wait_for("the new API server works", || {
                let reply = lab::try_run(
                    "curl",
                    &["-sk", "-m5", "-o/dev/null", "-w%{http_code}", &url],
                );
                (reply.ok()? == status && writes_and_reads(address(node))).then_some(())
            });
        }
    };
    fresh();
    restart_all(
        r"s/^    - kube-apiserver$/&\n    - --anonymous-auth=false/",
        "401",
    );
    let owner = settle();
    lead_etcd(*without(owner).first().unwrap());
    observe(
        "the owner's etcd stops",
        &without(owner),
        5 * SECOND,
        || api_server(owner, "mv etcd.yaml .. && pkill -KILL etcd"),
    );
    assert_ne!(self::owner(), Some(owner));
    in_manifests(owner, "mv ../etcd.yaml .");
    restart_all("/--anonymous-auth=false/d", "200");
}
