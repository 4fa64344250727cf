//! What a return to MetalLB leaves behind must not become the configuration at the next switch.

use super::page::Method;
use super::{CHECK, Journey, Keeps, SWITCH, edits, metallb, migration, untidy};

const LEFTOVERS: &str = "Remove leftovers";

pub(super) fn remove_leftovers(journey: &Journey) {
    println!("== {LEFTOVERS}");
    let block = journey.commands(LEFTOVERS);
    // The first line stops the block while FerroLB runs, even under MetalLB's name.
    let commands = if metallb::is_real() {
        &block
    } else {
        block.split_once('\n').unwrap().1
    };
    journey.run(commands);
    assert_eq!(journey.assert_changes_nothing(commands), None);
    journey.run("! kubectl get secrets -n metallb-system -o name | grep ferrolb-configuration");
}

/// Starts with FerroLB on custom resources, and ends with FerroLB on an edited ConfigMap.
pub(super) fn after_rollback_and_edit(journey: &Journey) {
    journey.assert_stops(&journey.commands(LEFTOVERS));
    // A new Service gets the annotation by which a starting controller chooses the custom resources.
    untidy::create_again_without_class();
    migration::restore_config_map(journey);
    if journey.method == Method::Manifests {
        metallb::remove_pod_security_policies(journey.folder.path());
    }
    journey.go_back_to_metallb();

    edits::add_pool(journey, edits::SECOND_POOL);
    edits::update_values(journey);
    if metallb::is_real() {
        let output = journey.assert_stops(&journey.commands(CHECK));
        assert!(output.contains("error[leftover-config]"), "{output}");
    }
    remove_leftovers(journey);
    journey.run("grep -q 'kind: BGPPeer' leftovers.*/resources.yaml");

    let switch = journey.commands(SWITCH);
    journey.check(&switch);
    journey.take(Keeps::Nothing, "second switch", &switch);
    journey.run("ferrolb status | grep '^configuration *ConfigMap'");
    journey.run(&format!(
        "ferrolb status | grep '^pool {}'",
        edits::SECOND_POOL.0
    ));
}
