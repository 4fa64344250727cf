//! Handover with Calico, IP-in-IP and IPVS, beside the control. `tests/run stacks calico-ipvs` runs these tests.
//!
//! Both nodes are emulated, so there are few clients, and the tests judge their losses and hangs, but no times.

#![expect(clippy::print_stdout, reason = "the tables are the result")]

use std::thread;

use self::cases::{CASES, OTHER, OWNER, Services};
use super::AFTERMATH;
use super::clients::{self, Crowd, Kind};
use super::outcome::{Experience, Outcome};
use super::products::{self, Product};
use crate::acceptance::restarts::{restart_cni_agent, restart_kube_proxy};
use crate::acceptance::{echo, on_node};
use crate::lab::{self, FERROLB};
use crate::{LATER, kubectl, stack, wait_for};

mod cases;

/// Clients that send, only read, or are idle.
const ALL_KINDS: Crowd = Crowd {
    long_lived: &[(Kind::Requester, 2), (Kind::Subscriber, 2), (Kind::Idle, 2)],
    arrivals: &[],
};

const ONLY_IDLE: Crowd = Crowd {
    long_lived: &[(Kind::Idle, 2)],
    arrivals: &[],
};

/// The outcomes of each of the [`CASES`], in the order of [`Product::BOTH`].
struct Results(Vec<[Outcome; 2]>);

impl Results {
    fn of(services: &Services, title: &str, crowd: Crowd, event: impl FnOnce()) -> Self {
        println!("\n== {title}");
        let outcomes = clients::of_crowd(crowd, services.ips(), || {
            event();
            thread::sleep(AFTERMATH);
        });
        let results = Self(outcomes.as_chunks().0.to_vec());
        results.print();
        results
    }

    fn print(&self) {
        let row = |case: &str, kind: &str, [ours, control]: [String; 2]| {
            println!("{case:50} {kind:10} | {ours:>20} | {control:>20}");
        };
        let cells = |counts: &Experience| {
            format!("{:7} {:5} {:5}", counts.clients, counts.lost, counts.hung)
        };
        row("", "", Product::BOTH.map(|product| product.name().into()));
        row("", "", [(); 2].map(|()| "clients  lost  hung".into()));
        for (case, outcomes) in CASES.iter().zip(&self.0) {
            for kind in outcomes[0].by_kind.keys() {
                let counts = outcomes.each_ref().map(|one| cells(&one.by_kind[kind]));
                row(&case.to_string(), &format!("{kind:?}"), counts);
            }
        }
    }

    /// `is_acceptable` gets the experiences of one kind of client in one case, FerroLB's first.
    #[track_caller]
    fn assert_each(&self, is_acceptable: impl Fn(&Experience, &Experience) -> bool) {
        let mut failures = Vec::new();
        for (case, [ours, control]) in CASES.iter().zip(&self.0) {
            for (kind, experience) in &ours.by_kind {
                if !is_acceptable(experience, &control.by_kind[kind]) {
                    failures.push(format!("{case}: {kind:?}: {:?}", experience.incidents));
                }
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }

    #[track_caller]
    fn assert_unharmed(&self) {
        self.assert_each(|ours, _| ours.lost + ours.hung == 0);
    }
}

fn wait_until_sent_to(services: &Services, node: usize) {
    for ip in services.ips() {
        echo::wait_until_sent_to(ip, node);
    }
}

/// Moves the IPs of both products to [`OTHER`], and returns what `ferrolb drain` has printed. MetalLB's IPs move only when its speaker exits.
fn drain(services: &Services, options: &[&str]) -> String {
    let node = format!("node-{OWNER}");
    kubectl(&["label", "node", &node, "compare/no-control=true"]);
    let output = lab::run(FERROLB, &[&["drain", &node], options].concat());
    println!("$ ferrolb drain {node} {}\n{output}", options.join(" "));
    wait_until_sent_to(services, OTHER);
    output
}

fn fail_back(services: &Services) {
    let node = format!("node-{OWNER}");
    kubectl(&["label", "node", &node, "compare/no-control-"]);
    lab::run(FERROLB, &["drain", "--undo", &node]);
    products::wait_until_ready();
    wait_until_sent_to(services, OWNER);
}

#[test]
#[ignore = "needs the lab: tests/run stacks calico-ipvs"]
fn connections_survive_a_drain_and_a_failback() {
    let services = Services::create();
    Results::of(services, "drain", ALL_KINDS, || drop(drain(services, &[]))).assert_unharmed();
    Results::of(services, "failback", ALL_KINDS, || fail_back(services)).assert_unharmed();
}

#[test]
#[ignore = "needs the lab: tests/run stacks calico-ipvs"]
fn connections_survive_an_update_of_the_speakers() {
    let services = Services::create();
    let update = || {
        Product::BOTH.into_iter().for_each(Product::update_speakers);
        products::wait_until_ready();
        wait_until_sent_to(services, OWNER);
    };
    Results::of(services, "update of the speakers", ALL_KINDS, update).assert_unharmed();
}

/// The last event has connections that one node passes on to the other.
#[test]
#[ignore = "needs the lab: tests/run stacks calico-ipvs"]
fn connections_survive_restarts_of_calico_and_kube_proxy() {
    let services = Services::create();
    let calico = || stack::nodes().for_each(restart_cni_agent);
    let kube_proxy = || stack::nodes().for_each(restart_kube_proxy);
    Results::of(services, "restart of calico-node", ALL_KINDS, calico).assert_unharmed();
    Results::of(services, "restart of kube-proxy", ALL_KINDS, kube_proxy).assert_unharmed();
    let after_drain = || {
        drain(services, &[]);
        calico();
        kube_proxy();
    };
    Results::of(
        services,
        "drain, then both restarts",
        ALL_KINDS,
        after_drain,
    )
    .assert_unharmed();
}

#[test]
#[ignore = "needs the lab: tests/run stacks calico-ipvs"]
fn drain_resets_each_kind_of_client() {
    let services = Services::create();
    let reset = || {
        let output = drain(services, &["--wait=2s", "--reset"]);
        assert!(output.contains("has reset"));
    };
    Results::of(services, "drain --reset", ALL_KINDS, reset)
        .assert_each(|ours, _| ours.hung == 0 && ours.lost == ours.clients);
}

/// Makes IPVS forget an idle connection after a minute, instead of 15.
struct ShortIdleTimeout;

impl ShortIdleTimeout {
    fn new() -> Self {
        Self::set("60");
        Self
    }

    fn set(seconds: &str) {
        for node in stack::nodes() {
            on_node(node, &["ipvsadm", "--set", seconds, "0", "0"]).unwrap();
        }
    }
}

impl Drop for ShortIdleTimeout {
    fn drop(&mut self) {
        Self::set("900");
    }
}

/// Whether IPVS on [`OWNER`] has an established connection to one of FerroLB's IPs.
fn ipvs_has_connections(services: &Services) -> bool {
    let connections = on_node(OWNER, &["ipvsadm", "--list", "-nc"]).unwrap();
    let mut established = connections
        .lines()
        .filter(|line| line.contains("ESTABLISHED"));
    established.any(|line| {
        let mut ours = services.ips().into_iter().step_by(Product::BOTH.len());
        ours.any(|ip| line.contains(&format!(" {ip}:")))
    })
}

/// Such a connection is broken with both products, whether its IP moves or not. A drain must neither wait for it, nor make its client hang.
#[test]
#[ignore = "needs the lab: tests/run stacks calico-ipvs"]
fn drain_ignores_idle_connections_that_ipvs_has_forgotten() {
    let services = Services::create();
    let _timeout = ShortIdleTimeout::new();
    let is_no_worse = |ours: &Experience, control: &Experience| ours.hung <= control.hung;
    let wait = || {
        assert!(ipvs_has_connections(services));
        let output = drain(services, &["--wait=5m"]);
        assert!(output.contains("has no open layer 2 TCP connections"));
        assert!(!ipvs_has_connections(services));
    };
    Results::of(
        services,
        "IPVS forgets during drain --wait",
        ONLY_IDLE,
        wait,
    )
    .assert_each(is_no_worse);
    fail_back(services);
    let reset = || {
        wait_for("IPVS forgets the connections", LATER, || {
            (!ipvs_has_connections(services)).then_some(())
        });
        drain(services, &["--reset"]);
    };
    Results::of(
        services,
        "IPVS forgets before drain --reset",
        ONLY_IDLE,
        reset,
    )
    .assert_each(is_no_worse);
}
