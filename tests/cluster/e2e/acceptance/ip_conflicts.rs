//! IPs that nodes have outside of Kubernetes. With IPVS, a status write alone would take them away from all other nodes.

use super::{on_node, prepare, worker};
use crate::lab::run_dir;
use crate::services::ip_conflicts::{
    patch_records, requesting, wait_for_event, wait_for_ip, wait_for_prober,
};
use crate::{LATER, apply, arp, ingress, kubectl, stack, wait_for};

const KEEPALIVED: &str = "172.30.0.193";
const FREE: &str = "172.30.0.194";

/// The kubeadm stack has this VIP already.
const VIP: &str = "172.30.0.10";

/// `ferrolb vip` on node 1, in front of the lab's API server.
struct Vip;

impl Vip {
    fn start() -> Self {
        let ferrolb = run_dir().join("images/ferrolb").display().to_string();
        // A probe waits only 150 ms for its reply.
        let priority = if stack::has_only_guests() {
            "chrt --fifo 1"
        } else {
            ""
        };
        let script = format!(
            "exec </dev/null >/dev/null 2>&1
echo secret >/run/vip.key
socat TCP-LISTEN:6443,fork,reuseaddr TCP:172.30.0.1:6443 & echo $! >/run/vip.pids
{priority} {ferrolb} vip run --address {VIP} --key-file /run/vip.key & echo $! >>/run/vip.pids"
        );
        on_node(1, &["socat", "-V"]).expect("the node has socat");
        on_node(1, &["sh", "-ec", &script]).unwrap();
        Self
    }
}

impl Drop for Vip {
    fn drop(&mut self) {
        let _ = on_node(1, &["sh", "-c", "kill -KILL $(cat /run/vip.pids)"]);
    }
}

/// A new Service keeps an emulated node busy for seconds, in which it would be late with probes and replies.
fn wait_until_guests_are_idle() {
    for node in stack::guests().filter(|_| stack::has_only_guests()) {
        wait_for("the node is mostly idle", LATER, || {
            let table = on_node(node, &["vmstat", "--no-first", "3", "1"]).ok()?;
            let mut lines = table.lines().skip(1).map(str::split_whitespace);
            let mut cells = lines.next()?.zip(lines.next()?);
            let (_, percent) = cells.find(|(column, _)| *column == "id")?;
            (percent.parse::<u32>().ok()? >= 50).then_some(())
        });
    }
}

#[test]
#[ignore = "needs the lab: tests/run stacks"]
fn ips_of_the_vip_and_of_keepalived_are_not_assigned_by_chance() {
    prepare();
    let _vip = (stack::control_plane_nodes() < 2).then(Vip::start);
    let interface = if stack::guests().is_empty() {
        "eth0"
    } else {
        "bond0"
    };
    let keepalived = |change| {
        on_node(
            worker(),
            &["ip", "address", change, KEEPALIVED, "dev", interface],
        )
        .unwrap()
    };
    keepalived("add");
    wait_for("the VIP has an owner", LATER, || arp(VIP).pop_first());
    wait_for_prober();

    let create = |name: &str, pool: &str| {
        let metadata = format!(
            "name: {name}, labels: {{app: single}}, annotations: {{metallb.universe.tf/address-pool: {pool}}}"
        );
        apply(&crate::service(name).replace(&format!("name: {name}"), &metadata));
    };

    // It waits for its pool.
    create("first", "crowded");
    wait_until_guests_are_idle();

    let addresses = format!("[{VIP}/32, 172.30.0.11/32, {KEEPALIVED}/32, {FREE}/32]");
    let pools = format!(
        "{{name: crowded, protocol: layer2, auto-assign: false, addresses: {addresses}}}, \
         {{name: node, protocol: layer2, auto-assign: false, addresses: [172.30.0.12/32]}}, \
         {{name: lan, protocol: layer2, addresses: [172.30.0.128/26, 'fd30::1000/120']}}"
    );
    let patch = serde_json::json!({"data": {"config": format!("address-pools: [{pools}]")}});
    kubectl(&[
        "patch",
        "configmap",
        "-n",
        "metallb-system",
        "config",
        "-p",
        &patch.to_string(),
    ]);
    wait_for_ip("first", FREE);
    create("second", "crowded");
    wait_for_ip("second", KEEPALIVED);
    apply(&requesting("vip", VIP).replace("name: vip", "name: vip, labels: {app: single}"));
    wait_for_event("vip", "AllocationFailed", "the control plane VIP");
    assert!(ingress("default", "vip").is_empty());
    if !stack::guests().is_empty() {
        create("third", "node");
        wait_for_event("third", "AllocationFailed", "172.30.0.12 by node node-2");
    }

    kubectl(&["delete", "services", "-l", "app=single"]);
    keepalived("delete");
    patch_records(r#"{"data":null}"#);
}
