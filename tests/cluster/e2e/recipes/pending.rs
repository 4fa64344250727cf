//! Replaces a real MetalLB 0.12.1 that has a full pool and a pending Service, with the commands that `preflight` prints.

#![expect(clippy::print_stdout, reason = "the commands' output is of interest")]

use std::path::Path;

use tempfile::TempDir;

use crate::lab::FERROLB;
use crate::manual::{run_commands, shell};
use crate::metallb::load_programs;
use crate::{
    LATER, addresses, apply, apply_file, curl, ingress, kubectl, lab, layer2_pool, old_chart,
    service, wait_for, wait_for_rollout,
};

const POOL: &str = "172.30.0.128/30";

/// These Services fill the pool.
const WORKING: [&str; 4] = ["nginx", "mail", "shop", "wiki"];

/// In the lab, FerroLB's images also have MetalLB's usual names.
const REGISTRY: &str = "docker.io/metallb";

/// Removes what another test has installed. Returns the operator's working folder.
fn prepare() -> TempDir {
    let metallb = std::env::var("METALLB").expect("METALLB: see tests/run");
    load_programs(&metallb, REGISTRY, "v0.12.1");
    kubectl(&["delete", "services", "-l", "!component"]);
    kubectl(&["delete", "--ignore-not-found", "namespace/metallb-system"]);
    tempfile::tempdir().unwrap()
}

fn wait_for_replies() {
    for name in WORKING {
        wait_for("the Service replies", LATER, || {
            curl(&ingress("default", name).pop()?)
        });
    }
}

fn printed_commands() -> String {
    let output = lab::run(FERROLB, &["preflight"]);
    print!("{output}");
    let commands: Vec<&str> = output
        .lines()
        .filter(|line| line.starts_with("    "))
        .collect();
    commands.join("\n")
}

/// Pastes the commands twice: into a folder without FerroLB's files, and after the shell command `provide_files`.
fn switch_with_pending_service(folder: &Path, provide_files: &str) {
    apply_file("manifests/tutorial-2.yaml");
    apply(&WORKING.map(service).concat());
    wait_for_replies();
    // This Service stays pending.
    apply(&service("admin"));
    let before = addresses();
    let commands = printed_commands();

    assert!(!shell(folder, &commands).status().unwrap().success());
    let controllers = lab::get(&["deployments", "-n", "metallb-system"]);
    assert_eq!(controllers["items"][0]["spec"]["replicas"], 1);

    run_commands(folder, provide_files);
    run_commands(folder, &commands);
    assert_eq!(addresses(), before);
    wait_for_replies();
    // Whether a second controller of MetalLB takes an IP depends on the order in which it reads the Services.
    let starts = kubectl(&["get", "events", "-A", "--field-selector=reason=Pulled"]);
    assert_eq!(starts.matches("metallb/controller:").count(), 1, "{starts}");

    let freed = ingress("default", "wiki");
    kubectl(&["delete", "service/wiki"]);
    wait_for("the pending Service gets the free IP", LATER, || {
        (ingress("default", "admin") == freed).then_some(())
    });
}

#[test]
#[ignore = "needs the lab and METALLB: tests/run recipes pending"]
fn services_keep_their_ips_with_manifests() {
    let folder = prepare();
    run_commands(
        folder.path(),
        &format!(
            r#"kubectl apply -f "$METALLB/namespace.yaml"
            sed 's|quay.io/metallb|{REGISTRY}|' "$METALLB/metallb.yaml" | kubectl apply -f -"#
        ),
    );
    apply(&layer2_pool(POOL));
    wait_for_rollout();
    let manifests = lab::root().join("manifests");
    switch_with_pending_service(folder.path(), &format!("ln -s '{}' .", manifests.display()));
}

#[test]
#[ignore = "needs the lab, Helm and METALLB: tests/run recipes pending"]
fn services_keep_their_ips_with_helm() {
    let folder = prepare();
    old_chart::write(&folder.path().join("metallb"), &format!("{REGISTRY}/"));
    let config = serde_json::json!({"address-pools": [{"name": "lan", "protocol": "layer2", "addresses": [POOL]}]});
    run_commands(
        folder.path(),
        &format!(
            "helm install -n metallb-system --create-namespace metallb ./metallb --wait --set-json 'configInline={config}'"
        ),
    );
    let chart = lab::root().join("charts/ferrolb");
    switch_with_pending_service(
        folder.path(),
        &format!("helm package '{}'", chart.display()),
    );
}
