//! The events in BGP mode. `tests/run compare bgp` runs them.
//!
//! FRR runs in the clients' namespace, whose kernel spreads the connections over the nodes by their ports. The products take turns,
//! because the router accepts only one session from each node, and because a pod that FerroLB marks NotReady would harm the control too.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::acceptance::handover::drop_frames;
use crate::compare::exceptions::{BGP_REHASH, HUNG_WITH_POD, LOST_WITH_POD};
use crate::compare::outcome::Outcome;
use crate::compare::products::{self, Product};
use crate::compare::rule::{Promise, Rule};
use crate::compare::workload::{self, OWNER, POD_NODE};
use crate::compare::{AFTERMATH, clients, nodes};
use crate::lab::client;
use crate::routers::{NODES, ROUTER, Router};
use crate::{LATER, SOON, apply, delete_services, get, kubectl};

const NO_POOLS: &str = "address-pools: []";

/// For events in which no route has to change.
const UNHARMED: Rule = Rule::new(Promise::NoHangOrLoss, &[]);

/// The restart time is longer than any wait of these tests, so a route that disappears has not just expired.
const GRACEFUL_RESTART: &str = "{bgp: {graceful-restart: 600s}}";

/// The pod that a Service with policy `Local` has on [`OWNER`], so that the router has two next hops.
const SECOND_POD: &str = "compare-second";

/// Runs an event with each product, prints the results, and panics if FerroLB breaks the rule.
///
/// The event gets the product, the router and the load balancer IP.
fn compare(settings: &str, policy: &str, rule: &Rule, event: impl Fn(Product, &Router, &str)) {
    products::install(Product::BOTH.map(|_| NO_POOLS.to_owned()), "{}");
    let [ours, control] = Product::BOTH.map(|product| observe(product, settings, policy, &event));
    rule.judge(&ours, &control);
}

fn observe(
    product: Product,
    settings: &str,
    policy: &str,
    event: impl Fn(Product, &Router, &str),
) -> Outcome {
    // An IP of an earlier run would still have conntrack entries.
    static NEXT_HOST: AtomicUsize = AtomicUsize::new(1);

    let ip = format!("198.51.100.{}", NEXT_HOST.fetch_add(1, Ordering::Relaxed));
    workload::run_servers_on(POD_NODE);
    let router = Router::start();
    client(&["sysctl", "-qw", "net.ipv4.fib_multipath_hash_policy=1"]).unwrap();
    let config = format!(
        "peers: [{{my-asn: 64512, peer-asn: 64513, peer-address: {ROUTER}}}]\n\
         address-pools: [{{name: routed, protocol: bgp, addresses: [198.51.100.0/24]}}]\n"
    );
    product.configure(&config, settings);
    let next_hops = if policy == "Local" {
        run_second_pod();
        vec![NODES[POD_NODE - 1], NODES[OWNER - 1]]
    } else {
        NODES.to_vec()
    };
    product.apply_service(&ip, policy);
    workload::wait_for_kube_proxy(&ip);
    router.wait_for_next_hops(&ip, LATER, &next_hops);
    let outcome = clients::during(&ip, || {
        event(product, &router, &ip);
        router.wait_for_next_hops(&ip, LATER, &next_hops);
        thread::sleep(AFTERMATH);
    });
    delete_services();
    product.configure(NO_POOLS, settings);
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

#[test]
#[ignore = "needs the lab and FRR: tests/run compare"]
fn speaker_update() {
    compare(GRACEFUL_RESTART, "Cluster", &UNHARMED, |product, _, _| {
        product.update_speakers();
        products::wait_until_ready();
    });
}

#[test]
#[ignore = "needs the lab and FRR: tests/run compare"]
fn reboot() {
    let rule = Rule::new(Promise::None, &[BGP_REHASH]);
    compare(GRACEFUL_RESTART, "Cluster", &rule, |_, router, ip| {
        nodes::drain(OWNER);
        nodes::shut_down(OWNER);
        let mut others = NODES.to_vec();
        others.remove(OWNER - 1);
        router.wait_for_next_hops(ip, SOON, &others);
        nodes::power_on(OWNER);
    });
}

/// FerroLB withdraws each node's route when `kubectl drain` cordons it, and the control only when the node shuts down.
#[test]
#[ignore = "needs the lab and FRR: tests/run compare"]
fn cordon() {
    let rule = Rule::new(Promise::None, &[BGP_REHASH, LOST_WITH_POD, HUNG_WITH_POD]);
    compare(
        "failover.drain-cordoned-nodes: true",
        "Cluster",
        &rule,
        |product, router, ip| {
            nodes::reboot_each(|node| {
                let mut next_hops = NODES.to_vec();
                if product == Product::FerroLb {
                    next_hops.remove(node - 1);
                }
                router.wait_for_next_hops(ip, LATER, &next_hops);
            });
        },
    );
}

/// The frames of a node with a pod are dropped.
#[test]
#[ignore = "needs the lab and FRR: tests/run compare"]
fn false_alarm() {
    compare("{}", "Local", &UNHARMED, |_, _, _| {
        drop_frames(OWNER, nodes::FALSE_ALARM);
        // The node needs a moment to learn of a marked pod, and to withdraw its route.
        thread::sleep(AFTERMATH);
    });
}
