//! "Never worse than MetalLB", on real kube-proxy: each event runs with FerroLB's defaults and with a control, and [`rule`] compares what
//! the clients experience.
//!
//! `tests/run compare` runs these tests. The control is FerroLB with `defaults: metallb`, or the MetalLB 0.12 in the folder `METALLB`.

#![expect(clippy::print_stdout, reason = "the table is the result")]

pub(crate) mod clients;
mod events;
mod nodes;
mod rule;
#[expect(
    dead_code,
    reason = "a program of its own, of which the tests use the ports"
)]
mod server;
pub(crate) mod workload;

use std::net::TcpStream;
use std::sync::Once;
use std::thread;
use std::time::Duration;

use self::clients::{Experience, Outcome};
use self::rule::{Chance, Exception, Harm};
use self::workload::{OWNER, POD_NODE, POOL, SUBSTITUTE};
use crate::acceptance::echo::wait_for_handover;
use crate::acceptance::{install, on_node};
use crate::metallb::{load_programs, run_one_controller, set_images, use_options_of_0_12};
use crate::{
    LATER, apply, delete_services, kubectl, layer2_pool, owner, repair_nodes, stack, wait_for,
    wait_for_rollout,
};

/// `defaults: metallb` alone leaves conflict detection on.
const CONTROL_SETTINGS: &str = "{defaults: metallb, assignment: {conflict-detection: false}}";

/// How long the clients go on after an event, so that they meet its late effects.
const AFTERMATH: Duration = Duration::from_secs(4);

/// The state in which the clients connect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    OnOwner,
    /// [`OWNER`] has no speaker.
    OnSubstitute,
    /// The IP has returned to [`OWNER`], and [`SUBSTITUTE`] still has one idle connection.
    AfterFailback,
}

/// How an event is set up and judged.
struct Comparison {
    policy: &'static str,
    start: Start,
    chance: Chance,
    exceptions: &'static [Exception],
    /// Whether no client may hang with FerroLB's defaults, even if some do in the control.
    forbids_hangs: bool,
}

impl Default for Comparison {
    fn default() -> Self {
        Self {
            policy: "Cluster",
            start: Start::OnOwner,
            chance: Chance::IpMoves,
            exceptions: &[],
            forbids_hangs: false,
        }
    }
}

impl Comparison {
    /// Runs an event twice, prints both results, and panics if FerroLB's defaults break the rule. The event gets the load balancer IP.
    fn run(&self, event: impl Fn(&str)) {
        install_defaults();
        let ours = self.observe(&event);
        let control_name = install_control();
        let control = self.observe(&event);
        print_table(&ours, &control, control_name);

        for (kind, experience) in &ours.by_kind {
            let Experience {
                hung, incidents, ..
            } = experience;
            assert!(
                !self.forbids_hangs || *hung == 0,
                "{kind:?}: {incidents:#?}"
            );
        }
        let mut violations = Vec::new();
        for harm in rule::additional_harm(&ours, &control, self.chance) {
            if let Some(exception) = self
                .exceptions
                .iter()
                .find(|exception| (exception.covers)(harm))
            {
                println!("accepted as {}: {harm:?}", exception.name);
                continue;
            }
            println!("worse than the control: {harm:?}");
            if let Harm::Hang(kind) | Harm::Loss(kind) | Harm::HandshakeLoss(kind) = harm {
                for incident in ours.by_kind[&kind].incidents.iter().rev().take(5) {
                    println!("  {incident}");
                }
            }
            violations.push(harm);
        }
        assert!(
            violations.is_empty(),
            "worse than the control: {violations:?}"
        );
    }

    fn observe(&self, event: impl Fn(&str)) -> Outcome {
        let ip = workload::unused_ip();
        workload::run_servers_on(POD_NODE);
        workload::create_service(&ip, self.policy);
        let wait_for_announcer = |announcer| {
            wait_for("the elected node replies to ARP", LATER, || {
                owner(&ip).filter(|node| *node == announcer)
            });
        };
        wait_for_announcer(if self.policy == "Local" {
            POD_NODE
        } else {
            OWNER
        });
        if self.start != Start::OnOwner {
            nodes::evict_speaker(OWNER);
            wait_for_announcer(SUBSTITUTE);
        }
        let _idle_connection = (self.start == Start::AfterFailback).then(|| {
            let connect = || TcpStream::connect((&*ip, server::ECHO_PORT)).unwrap();
            let connection = clients::namespace().enter(connect);
            nodes::admit_pods(OWNER);
            wait_for_announcer(OWNER);
            wait_for_rollout();
            connection
        });
        let outcome = clients::during(&ip, || {
            event(&ip);
            thread::sleep(AFTERMATH);
        });
        delete_services();
        outcome
    }
}

/// Installs FerroLB with new speakers, because speakers remember a node that has flapped.
fn install_defaults() {
    repair_nodes();
    stack::nodes().for_each(nodes::admit_pods);
    delete_services();
    let speakers = ["pods", "-n", "metallb-system", "-l", "component=speaker"];
    kubectl(&[&["delete"], &speakers[..]].concat());
    install();
    apply(&layer2_pool(POOL));
    wait_for_rollout();
    wait_for_handover(true);
}

/// Changes to the control, and returns its name.
fn install_control() -> &'static str {
    static METALLB_LOADED: Once = Once::new();

    apply(&format!(
        "{}  ferrolb: '{CONTROL_SETTINGS}'\n",
        layer2_pool(POOL)
    ));
    for node in stack::nodes() {
        wait_for("the rules of handover are removed", LATER, || {
            let tables = on_node(node, &["nft", "list tables"]).ok()?;
            (!tables.contains("ferrolb-handover")).then_some(())
        });
    }
    let Ok(folder) = std::env::var("METALLB") else {
        return "defaults: metallb";
    };
    METALLB_LOADED.call_once(|| load_programs(&folder, "docker.io/metallb", "v0.12.1"));
    run_one_controller();
    use_options_of_0_12();
    set_images("docker.io/metallb", "v0.12.1");
    // All at once is faster than a rolling update.
    kubectl(&["delete", "pods", "--all", "-n", "metallb-system"]);
    wait_for_rollout();
    "MetalLB"
}

fn print_table(ours: &Outcome, control: &Outcome, control_name: &str) {
    let row =
        |name: &str, ours: &str, control: &str| println!("{name:18} | {ours:>34} | {control:>34}");
    let seconds = |time: Duration| format!("{:.1} s", time.as_secs_f64());
    let cells = |experience: &Experience| {
        let Experience {
            clients,
            hung,
            lost,
            ..
        } = experience;
        format!(
            "{clients:7} {hung:5} {lost:5} {:>14}",
            seconds(experience.longest_pause)
        )
    };
    let heading = "clients  hung  lost  longest pause";
    println!();
    row("", "FerroLB's defaults", control_name);
    row("", heading, heading);
    for (kind, experience) in &ours.by_kind {
        row(
            &format!("{kind:?}"),
            &cells(experience),
            &cells(&control.by_kind[kind]),
        );
    }
    row(
        "no new connection",
        &seconds(ours.outage),
        &seconds(control.outage),
    );
}
