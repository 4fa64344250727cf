//! `preflight` for a second switch, after a rollback has left FerroLB's objects behind.

use super::controllers::without_controller;
use super::ip_changes::{lan, pool, resource, with_pools};
use super::*;

/// `was_assigned_by_ferrolb`: the Service has the annotation that makes a new controller choose the custom resources.
fn after_rollback(pools: &[Value], was_assigned_by_ferrolb: bool) -> Cluster {
    let mut cluster = with_pools(pools);
    cluster.add(&config_map(NAMESPACE, "config", CONFIG));
    let mut controller = pod(NAMESPACE, "controller");
    controller["spec"]["containers"][0]["image"] = json!("metallb/controller:v0.12.1");
    cluster.add(&controller);
    cluster.run_metallb("controller");
    let mut service = cluster.serve("default/web", Some("192.0.2.1"));
    if was_assigned_by_ferrolb {
        service["metadata"]["annotations"] =
            json!({"metallb.io/ip-allocated-from-pool": pools[0]["metadata"]["name"]});
        cluster.add(&service);
    }
    cluster
}

#[test]
fn blocks_only_if_other_resources_would_become_active() {
    for (range, is_chosen, is_blocked) in [
        ("192.0.2.1-192.0.2.5", true, true),
        ("192.0.2.1-192.0.2.5", false, false),
        ("192.0.2.1-192.0.2.9", true, false),
    ] {
        let output = after_rollback(&[pool("default", range)], is_chosen).run(&["preflight"]);
        assert_eq!(output.status.code(), Some(is_blocked.into()));
        let removes = |line: &str| line.starts_with("    kubectl") && line.contains(" --all && ");
        assert_eq!(text(&output.stdout).lines().any(removes), is_blocked);
        assert_eq!(
            text(&output.stdout).contains("error[leftover-config]"),
            is_blocked
        );
    }
}

#[test]
fn leftovers_also_block_while_the_controller_is_scaled_to_zero() {
    for (range, is_blocked) in [
        ("192.0.2.1-192.0.2.5", true),
        ("192.0.2.1-192.0.2.9", false),
    ] {
        let mut cluster = without_controller(after_rollback(&[pool("default", range)], true), 0);
        let mut speaker = pod(NAMESPACE, "speaker");
        speaker["spec"]["containers"][0]["image"] = json!("metallb/speaker:v0.12.1");
        cluster.add(&speaker);
        cluster.run_metallb("speaker");
        let output = cluster.run(&["preflight"]);
        assert_eq!(output.status.code(), Some(is_blocked.into()));
        assert_eq!(
            text(&output.stdout).contains("error[leftover-config]"),
            is_blocked
        );
    }
}

#[test]
fn permission_is_not_advised_for_resources_that_differ() {
    for (range, is_advised) in [
        ("192.0.2.1-192.0.2.5", false),
        ("192.0.2.1-192.0.2.9", true),
    ] {
        let mut cluster = after_rollback(&[pool("default", range)], true);
        cluster.not_permitted = "watch ipaddresspools/";
        let output = cluster.run(&["preflight"]);
        assert_eq!(output.status.code(), Some(1));
        assert_eq!(text(&output.stdout).contains("[no-permission]"), is_advised);
    }
}

#[test]
fn stored_configuration_is_outdated_while_metallb_runs() {
    let mut cluster = after_rollback(&[lan()], false);
    cluster.run_metallb("speaker");
    cluster.announce("speaker", "default/web", "192.0.2.1", "layer2");
    cluster.add(&config_map(
        NAMESPACE,
        "config",
        &CONFIG.replace(".9]", ".15]"),
    ));
    cluster.serve("default/later", Some("192.0.2.15"));
    assert_eq!(cluster.run(&["preflight"]).status.code(), Some(0));
    cluster.remove(&lan());
    cluster.remove(&resource("L2Advertisement", "all", &json!({})));
    assert_eq!(cluster.run(&["preflight"]).status.code(), Some(0));
}
