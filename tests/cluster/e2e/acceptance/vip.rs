//! The owner of the control plane VIP crashes. kubeadm points every kube-proxy at the VIP, so their watches have to reconnect before they
//! see that the pods of that node are gone.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use jiff::Timestamp;

use super::{judge, prepare, remove_hold_downs};
use crate::failover::{AFTER, BEFORE, INTERVAL, is_served, repeat, wait_until_repaired};
use crate::latency::{self, measured};
use crate::{LATER, lab, lab_command, owner, stack, wait_for};

const VIP: &str = "172.30.0.10";

/// The Service has recovered when so many requests in a row succeed. A quarter of them would go to the dead node's pod.
const RECOVERED: usize = 40;

/// The local addresses of the connections to the VIP on these nodes.
fn connections(nodes: &[usize]) -> BTreeSet<String> {
    let list = |node: &usize| {
        lab::run(
            "ss",
            &[
                "-HtnN",
                &format!("labn{node}"),
                "state",
                "established",
                "dst",
                VIP,
            ],
        )
    };
    let lines = nodes.iter().map(list).collect::<Vec<_>>().join("\n");
    lines
        .lines()
        .filter_map(|line| Some(line.split_whitespace().nth(2)?.to_owned()))
        .collect()
}

/// How long after `fault` the etcd member on this node saw a new leader. Zero if the leader has not changed.
fn etcd_election(node: usize, fault: Timestamp) -> Duration {
    let pod = format!("etcd-node-{node}");
    lab::kubectl(&["logs", "--timestamps", "-n", "kube-system", &pod])
        .lines()
        .filter(|line| line.contains("elected leader"))
        .filter_map(|line| {
            let time: Timestamp = line.split(' ').next()?.parse().ok()?;
            time.duration_since(fault).try_into().ok()
        })
        .next()
        .unwrap_or_default()
}

#[test]
#[ignore = "needs the lab: tests/run stacks kubeadm"]
fn watches_and_services_recover_when_the_owner_crashes() {
    let service = SocketAddr::new(prepare().parse().unwrap(), 80);
    if measured().is_some() {
        // If several Services lose a pod, kube-proxy applies the first change at once, and the others a second later (`minSyncPeriod`).
        lab::kubectl(&["delete", "service", "nginx", "web-1"]);
    }
    let node = wait_for("one node has the VIP", LATER, || owner(VIP));
    let others: Vec<usize> = stack::nodes().filter(|other| *other != node).collect();
    println!("the owner is node-{node}");
    remove_hold_downs();
    let leader = lab::kubectl(&[
        "get",
        "lease",
        "-n",
        "kube-system",
        "kube-controller-manager",
        "-o",
        "jsonpath={.spec.holderIdentity}",
    ]);
    let has_controller_manager = leader.starts_with(&format!("node-{node}_"));
    let (start, start_time) = (Instant::now(), Timestamp::now());
    let successes = AtomicUsize::new(0);
    let has_recovered = || successes.load(Ordering::Relaxed) >= RECOVERED;
    let is_over = |time| time >= BEFORE + AFTER && (has_recovered() || time >= LATER);
    let attempt = || {
        let is_served = is_served(service);
        if is_served {
            successes.fetch_add(1, Ordering::Relaxed);
        } else {
            successes.store(0, Ordering::Relaxed);
        }
        is_served
    };
    let (attempts, fault, reset) = thread::scope(|scope| {
        let attempts = scope.spawn(|| repeat("labclient", start, INTERVAL, is_over, attempt));
        let watches = connections(&others);
        assert!(watches.len() >= others.len(), "{watches:?}");
        thread::sleep(BEFORE);
        lab_command("node", &["disconnect", &node.to_string()]);
        let fault = start.elapsed();
        while !connections(&others).is_disjoint(&watches) {
            assert!(start.elapsed() < LATER, "the watches are not reset");
            thread::sleep(INTERVAL);
        }
        let reset = start.elapsed().saturating_sub(fault);
        (attempts.join().unwrap(), fault, reset)
    });
    wait_for("another node has the VIP", LATER, || owner(VIP));
    lab_command("node", &["connect", &node.to_string()]);
    wait_until_repaired();

    let last_failure = attempts.iter().rfind(|attempt| !attempt.is_served);
    let outage = last_failure.map_or(Duration::ZERO, |attempt| {
        attempt.began.saturating_sub(fault)
    });
    println!("the node had the leading kube-controller-manager: {has_controller_manager}");
    let election = etcd_election(others[0], start_time + BEFORE);
    println!("etcd had a leader after {election:.2?}");
    let recovery = attempts
        .windows(RECOVERED)
        .filter(|window| window[0].began > fault)
        .any(|window| window.iter().all(|attempt| attempt.is_served))
        .then_some(())
        .ok_or_else(|| format!("connections still fail after {outage:?}"));
    judge("the Service recovers", recovery);
    // Without tickle ACKs, the watches take up to 30 s. `tests/netns/vip` shows that connections which stay idle are reset, too.
    let limit = Duration::from_secs(2);
    latency::check("watches reset", reset, limit);
    latency::check("last failed connection", outage, election + limit);
}
