//! Runs the blocks of `docs/migration.md` with the untidy Services: as the page says, twice, and against the advice of `verify`.

use super::page::{Method, blocks_of};
use super::{Journey, untidy};
use crate::{LATER, addresses, ingress, wait_for};

const CREATE: &str = "1. Create the custom resources";
const SWITCH: &str = "2. Remove the old configuration";
const RESTORE: &str = "1. Restore the ConfigMap";
const DELETE: &str = "2. Delete the custom resources";

fn blocks(journey: &Journey, heading: &str) -> Vec<String> {
    blocks_of("docs/migration.md", heading, journey.method)
}

/// The switch must stop for the untidy Services, and print what repairs them.
pub(super) fn repair_services(journey: &Journey) {
    journey.run(&blocks(journey, CREATE).concat());
    let refusal = journey.assert_stops(&blocks(journey, SWITCH)[0]);
    assert_eq!(untidy::named_in(&refusal, "error"), untidy::NAMES);
    let repairs = refusal
        .lines()
        .filter(|line| line.trim_start().starts_with("kubectl "));
    for repair in repairs {
        journey.run(repair);
    }
    untidy::create_again_without_class();
}

pub(super) fn switch(journey: &Journey) {
    let commands = [CREATE, SWITCH]
        .map(|heading| blocks(journey, heading))
        .concat()
        .concat();
    journey.run(&commands);
    if journey.method == Method::Manifests {
        // `kubectl apply` has copied the configuration, with the BGP passwords, into an annotation.
        let config_map = journey.paste("kubectl get configmap -n metallb-system config -o yaml");
        let config_map = config_map.unwrap();
        assert!(!config_map.contains("address-pools"), "{config_map}");
    }
    journey.assert_changes_nothing(&commands);
}

/// Leaves the custom resources in place.
pub(super) fn restore_config_map(journey: &Journey) {
    journey.run(&blocks(journey, RESTORE).concat());
}

pub(super) fn go_back(journey: &Journey) {
    let commands = [RESTORE, DELETE]
        .map(|heading| blocks(journey, heading))
        .concat()
        .concat();
    journey.run(&commands);
    journey.assert_changes_nothing(&commands);
}

/// Switches without `verify`, which takes the untidy Services down. Then returns to the ConfigMap, and recovers their IPs.
pub(super) fn break_services_and_go_back(journey: &Journey) {
    println!("== a switch without verify, and the way back");
    let former_ips = untidy::NAMES.map(|name| (name, ingress("default", name)));
    journey.run(&blocks(journey, CREATE).concat());
    let switch = blocks(journey, SWITCH);
    journey.run(&switch[0].replace("ferrolb migrate verify --strict", "true"));
    wait_for("the last command names all lost IPs", LATER, || {
        let output = journey.paste(&without_waiting(&switch[1])).err()?;
        (lost_in(&output) == untidy::NAMES).then_some(())
    });

    // MetalLB would start without pools.
    journey.assert_stops(&journey.blocks_for_going_back()[0]);

    restore_config_map(journey);
    // Services without an IP endanger the others when MetalLB starts, but the printed override must let the operator return.
    let rollback = journey.blocks_for_going_back().remove(0);
    let refusal = journey.assert_stops(&rollback);
    assert!(refusal.contains("--allow pending-services"), "{refusal}");
    let (verify, _) = rollback.split_once("&&").unwrap();
    journey.run(&format!("{verify} --allow pending-services"));
    let output = journey.paste(&without_waiting(&blocks(journey, DELETE).concat()));
    assert!(lost_in(&output.unwrap_err()).contains(&"new-prefix"));

    // Helm's saved values also bring the pool's former name back.
    let still_lost: &[&str] = match journey.method {
        Method::Manifests => &["new-prefix", "renamed-pool"],
        Method::Helm => &["new-prefix"],
    };
    let request = blocks(journey, "If a Service has lost its IP").concat();
    for (name, ips) in former_ips
        .iter()
        .filter(|(name, _)| still_lost.contains(name))
    {
        journey.run(
            &request
                .replace("-n shop web", name)
                .replace("192.0.2.10", &ips[0]),
        );
    }
    wait_for("all Services have their former IPs", LATER, || {
        (addresses() == journey.addresses).then_some(())
    });
    journey.assert_served();
}

/// `status --wait` would report a lost IP only after five minutes.
fn without_waiting(commands: &str) -> String {
    commands.replace("status --wait", "status")
}

fn lost_in(output: &str) -> Vec<&'static str> {
    untidy::named_in(output, "error[no-longer-announced]")
}
