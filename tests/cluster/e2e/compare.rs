//! "Never worse than MetalLB", on real kube-proxy: FerroLB and a control serve the same pods during an event, and [`rule`] compares what
//! their clients experience.
//!
//! `tests/run compare` runs these tests. In layer 2 mode both products run at the same time, so that the event and the machine's load hit
//! both alike.

mod calico_ipvs;
pub(crate) mod clients;
mod events;
mod exceptions;
mod nodes;
mod outcome;
mod products;
mod rule;
#[expect(
    dead_code,
    reason = "a program of its own, of which the tests use the ports"
)]
mod server;
mod systemd;
pub(crate) mod workload;

use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use self::outcome::Outcome;
use self::products::Product;
use self::rule::Rule;
use self::workload::{OWNER, POD_NODE, SUBSTITUTE};
use crate::acceptance::echo::wait_for_handover;
use crate::{LATER, delete_services, owner, wait_for};

/// How long the clients go on after an event, so that they meet its late effects.
const AFTERMATH: Duration = Duration::from_secs(4);

/// The load balancer IPs, in the order of [`Product::BOTH`]. The nodes rank equally for both.
type Ips<'a> = [&'a str; 2];

/// The state in which the clients connect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    OnOwner,
    /// The policy is `Local`, so [`POD_NODE`] announces.
    OnPodNode,
    /// [`OWNER`] has no speakers.
    OnSubstitute,
    /// The IPs have returned to [`OWNER`], and [`SUBSTITUTE`] still has one idle connection to each.
    AfterFailback,
}

/// Runs an event in layer 2 mode, prints the results, and panics if FerroLB breaks the rule.
fn compare(start: Start, rule: &Rule, event: impl FnOnce(Ips<'_>)) {
    let [ours, control] = observe("{}", start, event);
    rule.judge(&ours, &control);
}

/// Runs an event in layer 2 mode, with these settings for FerroLB. The outcomes are in the order of [`Product::BOTH`].
fn observe(settings: &str, start: Start, event: impl FnOnce(Ips<'_>)) -> [Outcome; 2] {
    observe_after(settings, start, || (), event)
}

/// Like [`observe`], with a step that runs when the Services exist, and before the clients connect.
fn observe_after(
    settings: &str,
    start: Start,
    prepare: impl FnOnce(),
    event: impl FnOnce(Ips<'_>),
) -> [Outcome; 2] {
    let ips = Product::BOTH.map(|_| workload::unused_ip());
    let ips = ips.each_ref().map(String::as_str);
    let (policy, announcer) = match start {
        Start::OnPodNode => ("Local", POD_NODE),
        _ => ("Cluster", OWNER),
    };
    let configs = ips.map(|ip| {
        format!("address-pools: [{{name: lan, protocol: layer2, addresses: [{ip}/32]}}]")
    });
    products::install(configs, settings);
    wait_for_handover(true);
    for (product, ip) in Product::BOTH.into_iter().zip(ips) {
        product.apply_service(ip, policy);
    }
    prepare();
    ips.into_iter().for_each(workload::wait_for_kube_proxy);
    wait_for_announcer(ips, announcer);

    if matches!(start, Start::OnSubstitute | Start::AfterFailback) {
        nodes::evict_speakers(OWNER);
        wait_for_announcer(ips, SUBSTITUTE);
    }
    let _idle_connections = (start == Start::AfterFailback).then(|| {
        let connect = |ip| TcpStream::connect((ip, server::ECHO_PORT)).unwrap();
        let connections = clients::namespace().enter(|| ips.map(connect));
        nodes::admit_pods(OWNER);
        wait_for_announcer(ips, OWNER);
        products::wait_until_ready();
        connections
    });
    let outcomes = clients::side_by_side(ips, || {
        event(ips);
        thread::sleep(AFTERMATH);
    });
    delete_services();
    outcomes
}

fn wait_for_announcer(ips: Ips<'_>, announcer: usize) {
    thread::scope(|scope| {
        for ip in ips {
            scope.spawn(move || {
                wait_for("the elected node replies to ARP", LATER, || {
                    owner(ip).filter(|node| *node == announcer)
                })
            });
        }
    });
}
