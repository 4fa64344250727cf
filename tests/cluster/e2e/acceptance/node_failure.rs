//! A node is drained, fails, and returns.

use std::thread;
use std::time::{Duration, Instant};

use super::connections::new_connections_work;
use super::{
    echo, ferrolb, ips_announced_by, judge, long_lived, nginx_pod, on_node, prepare,
    remove_hold_downs, wait_until_served, worker,
};
use crate::failover::wait_until_repaired;
use crate::services::ip_conflicts::requesting;
use crate::{LATER, apply, curl, get, kubectl, lab, lab_command, owner, stack, wait_for};

#[test]
#[ignore = "needs the lab: tests/run stacks"]
fn drain_moves_the_ip_while_clients_connect() {
    let node = worker();
    let ip = prepare();
    let name = format!("node-{node}");

    // Without handover, each of the two moves can reset the connection that is being opened.
    let tolerated = if echo::has_handover() { 0 } else { 2 };
    let verdict = new_connections_work(&ip, tolerated, || {
        ferrolb(&["drain", &name]);
        wait_for("another node has the IP", LATER, || {
            owner(&ip).filter(|owner| *owner != node)
        });
        ferrolb(&["drain", "--undo", &name]);
        wait_for("the node has the IP again", LATER, || {
            owner(&ip).filter(|owner| *owner == node)
        });
    });
    judge("drain", verdict);
}

/// Waits until the node's nginx pod is NotReady. It is an error if Kubernetes noticed the failure before FerroLB did.
fn pod_is_marked_by_ferrolb(node: usize) -> Result<(), String> {
    let reason = wait_for("the pod of the dead node is NotReady", LATER, || {
        let pod = nginx_pod(node);
        let conditions = pod["status"]["conditions"].as_array()?;
        let ready = conditions
            .iter()
            .find(|condition| condition["type"] == "Ready")?;
        (ready["status"] == "False").then(|| ready["reason"].clone())
    });
    if reason == "NodeDead" {
        Ok(())
    } else {
        Err("the pod stayed Ready until Kubernetes noticed the failure".to_owned())
    }
}

/// Pauses every kube-controller-manager that runs on a node, as if the leading one had crashed, too.
struct PausedControllerManagers;

impl PausedControllerManagers {
    fn new() -> Self {
        Self::signal("-STOP");
        Self
    }

    fn signal(signal: &str) {
        for node in 1..=stack::control_plane_nodes() {
            // The kernel shortens the name of a process to 15 characters.
            on_node(node, &["pkill", signal, "-x", "kube-controller"]).unwrap();
        }
    }
}

impl Drop for PausedControllerManagers {
    fn drop(&mut self) {
        Self::signal("-CONT");
    }
}

/// It is an error if the node's speaker took its IPs back only because its hold-down expired.
fn speaker_verified_forwarding(node: usize) -> Result<(), String> {
    let on_node = format!("--field-selector=spec.nodeName=node-{node}");
    let pods = get(&[
        "pods",
        "-n",
        "metallb-system",
        "-l",
        "component=speaker",
        &on_node,
    ]);
    let name = pods["items"][0]["metadata"]["name"].as_str().unwrap();
    let log = lab::kubectl(&["logs", "-n", "metallb-system", name]);
    if log.contains("forwardingWorks") {
        Ok(())
    } else {
        Err(log)
    }
}

/// Creates a Service whose only pod is on node 1, and returns its IP, which `node` announces.
///
/// A rebooted node's pods can be Ready before Calico has its tunnel, as `docs/maintenance.md` says. On an emulated node, connections to them
/// fail for 15 s, while another node still has the IP.
fn serve_without_own_pod(node: usize) -> String {
    let pod = nginx_pod(1);
    let pod = pod["metadata"]["name"].as_str().unwrap();
    kubectl(&["label", "--overwrite", "pod", pod, "stays=up"]);
    // `web-N` and the echo servers have the first IPs.
    let ip = ips_announced_by(node).last().unwrap();
    let service = requesting("remote", &ip)
        .replace("{app: nginx}", "{app: nginx, stays: up}")
        .replace("name: remote", "name: remote, labels: {app: single}");
    apply(&service);
    wait_until_served(&ip);
    ip
}

#[test]
#[ignore = "needs the lab: tests/run stacks"]
fn ip_fails_over_and_returns_after_a_reboot() {
    let can_mark_pods = stack::minor_version() >= 30;
    let node = worker();
    let ip = prepare();

    echo::start_servers();
    // With this policy, the next node sends no packet to the dead pod, where it would get no reset.
    let echo_ip = echo::serve_from(node, "Local");
    let ip_without_own_pod = stack::has_only_guests().then(|| serve_without_own_pod(node));

    remove_hold_downs();
    let (mut crashed_at, mut recovered_at, mut marked) = (Instant::now(), Instant::now(), None);
    let crash = long_lived::during(&[&echo_ip], |_| {
        // The Service then recovers only if FerroLB's controller writes the EndpointSlices.
        let _paused = can_mark_pods.then(PausedControllerManagers::new);
        crashed_at = Instant::now();
        lab_command("node", &["off", &node.to_string()]);
        wait_for("another node has the IP", LATER, || {
            owner(&ip).filter(|owner| *owner != node)
        });
        wait_for("the client is served", LATER, || curl(&ip));
        // Without marking, this waits for Kubernetes. Until then, requests can miss the dead pod by chance.
        let verdict = pod_is_marked_by_ferrolb(node);
        marked = can_mark_pods.then_some(verdict);
        wait_until_served(&ip);
        recovered_at = Instant::now();
    });

    let ip = ip_without_own_pod.unwrap_or(ip);
    let mut returned = Ok(());
    let reboot = long_lived::during(&[&echo_ip], |_| {
        returned = new_connections_work(&ip, usize::from(!echo::has_handover()), || {
            lab_command("node", &["start", &node.to_string()]);
            wait_for("the node has the IP again", 3 * LATER, || {
                owner(&ip).filter(|owner| *owner == node)
            });
            wait_until_repaired();
            wait_until_served(&ip);
            // No connection may fail after the return, either.
            thread::sleep(Duration::from_secs(2));
        })
    });
    super::moves::wait_until_reported(&echo_ip, &format!("from node-{node}"), "node-failed");
    judge(
        "a crash resets the node's connections",
        crash.are_reset_until(crashed_at),
    );
    judge(
        "connections from after a crash survive",
        crash.survive_from(recovered_at),
    );
    if echo::has_handover() {
        judge(
            "open connections survive when a node returns",
            reboot.all_survive(),
        );
    }
    if let Some(verdict) = marked {
        judge("pods of a dead node are marked NotReady", verdict);
    }
    judge("no connection fails when a rebooted node returns", returned);
    judge(
        "a rebooted node verifies that it forwards",
        speaker_verified_forwarding(node),
    );
}
