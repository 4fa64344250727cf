//! The events in BGP mode. `tests/run compare bgp` runs them.
//!
//! FRR runs in the clients' namespace, whose kernel spreads the connections over the nodes by their ports.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::acceptance::handover::drop_frames;
use crate::compare::clients::{self, Kind, Outcome};
use crate::compare::rule::{self, Chance, Harm};
use crate::compare::workload::{self, OWNER, POD_NODE};
use crate::compare::{
    AFTERMATH, CONTROL_SETTINGS, install_control, install_defaults, nodes, print_table,
};
use crate::lab::client;
use crate::routers::{NODES, ROUTER, Router};
use crate::{LATER, SOON, apply, config_map, delete_services, get, kubectl, wait_for_rollout};

/// The restart time is longer than any wait of these tests, so a route that disappears has not just expired.
const GRACEFUL_RESTART: &str = "{bgp: {graceful-restart: 600s}}";

/// The pod that a Service with policy `Local` has on [`OWNER`], so that the router has two next hops.
const SECOND_POD: &str = "compare-second";

/// Runs an event with these settings and with the control, prints both results, and returns them in this order.
///
/// The event gets the router and the load balancer IP.
fn compare(settings: &str, policy: &str, event: impl Fn(&Router, &str)) -> (Outcome, Outcome) {
    install_defaults();
    let ours = observe(settings, policy, &event);
    let control_name = install_control();
    let control = observe(CONTROL_SETTINGS, policy, &event);
    print_table(&ours, &control, control_name);
    (ours, control)
}

fn observe(settings: &str, policy: &str, event: impl Fn(&Router, &str)) -> Outcome {
    // An IP of an earlier run would still have conntrack entries.
    static NEXT_HOST: AtomicUsize = AtomicUsize::new(1);

    let ip = format!("198.51.100.{}", NEXT_HOST.fetch_add(1, Ordering::Relaxed));
    let router = Router::start();
    client(&["sysctl", "-qw", "net.ipv4.fib_multipath_hash_policy=1"]).unwrap();
    let config = config_map(&format!(
        "peers: [{{my-asn: 64512, peer-asn: 64513, peer-address: {ROUTER}}}]\n\
         address-pools: [{{name: routed, protocol: bgp, addresses: [198.51.100.0/24]}}]\n"
    ));
    apply(&format!("{config}  ferrolb: '{settings}'\n"));
    workload::run_servers_on(POD_NODE);
    let next_hops = if policy == "Local" {
        run_second_pod();
        vec![NODES[POD_NODE - 1], NODES[OWNER - 1]]
    } else {
        NODES.to_vec()
    };
    workload::create_service(&ip, policy);
    router.wait_for_next_hops(&ip, LATER, &next_hops);
    let outcome = clients::during(&ip, || {
        event(&router, &ip);
        router.wait_for_next_hops(&ip, LATER, &next_hops);
        thread::sleep(AFTERMATH);
    });
    delete_services();
    kubectl(&["delete", "pod", SECOND_POD, "--ignore-not-found", "--now"]);
    outcome
}

fn run_second_pod() {
    let mut spec = get(&["deployment", "compare"])["spec"]["template"]["spec"].take();
    spec["nodeSelector"]["kubernetes.io/hostname"] = format!("node-{OWNER}").into();
    apply(&format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {SECOND_POD}, labels: {{app: compare}}}}\nspec: {spec}\n"
    ));
}

/// Stricter than the rule, for events in which no route has to change.
fn assert_unharmed(outcome: &Outcome) {
    for (kind, experience) in &outcome.by_kind {
        assert!(
            experience.hung + experience.lost == 0,
            "{kind:?}: {:#?}",
            experience.incidents
        );
    }
}

#[test]
#[ignore = "needs the lab and FRR: tests/run compare"]
fn speaker_update() {
    let (ours, _) = compare(GRACEFUL_RESTART, "Cluster", |_, _| {
        kubectl(&[
            "rollout",
            "restart",
            "-n",
            "metallb-system",
            "daemonset/speaker",
        ]);
        wait_for_rollout();
    });
    assert_unharmed(&ours);
}

#[test]
#[ignore = "needs the lab and FRR: tests/run compare"]
fn reboot() {
    let (ours, control) = compare(GRACEFUL_RESTART, "Cluster", |router, ip| {
        nodes::drain(OWNER);
        nodes::shut_down(OWNER);
        let mut others = NODES.to_vec();
        others.remove(OWNER - 1);
        router.wait_for_next_hops(ip, SOON, &others);
        nodes::power_on(OWNER);
    });
    // In both runs, the hash decides which connections move to another node. They are lost, and those from a reused port can hang.
    let mut harms = rule::additional_harm(&ours, &control, Chance::None);
    harms.retain(|harm| {
        !matches!(
            harm,
            Harm::Loss(_)
                | Harm::HandshakeLoss(_)
                | Harm::Hang(Kind::ShortReusedPort | Kind::SessionReusedPort)
        )
    });
    assert!(harms.is_empty(), "worse than the control: {harms:?}");
}

/// The frames of a node with a pod are dropped.
#[test]
#[ignore = "needs the lab and FRR: tests/run compare"]
fn false_alarm() {
    let (ours, _) = compare("{}", "Local", |_, _| {
        drop_frames(OWNER, nodes::FALSE_ALARM);
        // The node needs a moment to learn of a marked pod, and to withdraw its route.
        thread::sleep(AFTERMATH);
    });
    assert_unharmed(&ours);
}
