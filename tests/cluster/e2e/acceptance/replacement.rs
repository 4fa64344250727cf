//! Replaces MetalLB 0.12.1 by the guide for manifests, and goes back. `guide` has the longer way, which needs kubeadm.

#![expect(clippy::print_stdout, reason = "the commands' output is of interest")]

use std::os::unix::fs::symlink;
use std::path::Path;

use super::{configure, ip_announced_by, set_strict_arp, status_problems, wait_until_served};
use crate::lab::FERROLB;
use crate::manual::run_commands;
use crate::metallb::{ControllerPods, load_programs};
use crate::{
    LATER, addresses, apply, apply_file, ingress, kubectl, lab, owner, problems, service, stack,
    wait_for, wait_for_rollout, with_manifests,
};

/// Keeps the manifest in the working folder, for the way back.
fn install_metallb(folder: &str, working_folder: &Path) {
    load_programs(folder, "docker.io/metallb", "v0.12.1");
    kubectl(&["delete", "services", "-l", "!component"]);
    kubectl(&["delete", "--ignore-not-found", "namespace/metallb-system"]);
    apply_file(&format!("{folder}/namespace.yaml"));
    let manifest = std::fs::read_to_string(format!("{folder}/metallb.yaml")).unwrap();
    // In the lab, FerroLB's images have MetalLB's names.
    let manifest = manifest.replace("quay.io/metallb/", "docker.io/metallb/");
    std::fs::write(working_folder.join("metallb-0.12.yaml"), &manifest).unwrap();
    apply(&manifest);
    configure("");
    wait_for_rollout();
    // MetalLB's speakers that start together can miss each other for five minutes.
    let speakers = ["-n", "metallb-system", "daemonset/speaker"];
    kubectl(&[&["rollout", "restart"], &speakers[..]].concat());
    wait_for_rollout();
}

/// Returns the Services' names. A controller that assigned the IP of `automatic` again would choose the one that `nginx` has left.
fn create_services() -> Vec<String> {
    let mut names = vec!["automatic".to_owned()];
    let wait_for_ip = |name: &str| {
        wait_for("the Service has an IP", LATER, || {
            ingress("default", name).pop()
        })
    };
    apply_file("manifests/tutorial-2.yaml");
    wait_for_ip("nginx");
    apply(&service("automatic").replace("spec: {", "spec: {externalTrafficPolicy: Local, "));
    wait_for_ip("automatic");
    kubectl(&["delete", "service", "nginx"]);
    for node in stack::nodes() {
        let name = format!("web-{node}");
        let request = format!("spec: {{loadBalancerIP: {}, ", ip_announced_by(node));
        apply(&service(&name).replace("spec: {", &request));
        wait_for_ip(&name);
        names.push(name);
    }
    names
}

/// All Services serve, and the commands name the program that runs, the nodes that reply to ARP, and no problem.
fn assert_reported_truly(program: &str, services: &[String]) {
    for name in services {
        let ip = ingress("default", name).remove(0);
        wait_until_served(&ip);
        let node = wait_for("one node replies to ARP", LATER, || owner(&ip));
        let explanation = problems::ferrolb(&["explain", name, "-o", "json"]);
        let announcers = serde_json::json!([format!("node-{node}")]);
        assert_eq!(explanation["announcedBy"], announcers, "{explanation}");
    }
    let [status, preflight] = ["status", "preflight"].map(|command| lab::run(FERROLB, &[command]));
    println!("$ ferrolb status\n{status}$ ferrolb preflight\n{preflight}");
    assert_eq!(status_problems(), [""; 0]);
    assert!(status.starts_with(program) && preflight.starts_with(program));
    let all = format!("{0} of {0} Services keep their addresses", services.len());
    assert!(preflight.contains(&all) && !preflight.contains("warning["));
}

fn assert_missing_strict_arp_is_reported() {
    set_strict_arp(false);
    for command in ["status", "preflight"] {
        let output = lab::run(FERROLB, &[command]);
        println!("$ ferrolb {command}\n{output}");
        assert!(output.contains("warning[strict-arp-off]"));
    }
    set_strict_arp(true);
}

#[test]
#[ignore = "needs the lab and METALLB: GUIDE=replacement tests/run guide"]
fn guide_replaces_metallb_and_goes_back() {
    let metallb = std::env::var("METALLB")
        .expect("METALLB: a folder with controller, speaker, namespace.yaml and metallb.yaml");
    let folder = tempfile::tempdir().unwrap();
    symlink(
        lab::root().join("manifests"),
        folder.path().join("manifests"),
    )
    .unwrap();
    install_metallb(&metallb, folder.path());
    let services = create_services();
    let before = addresses();
    assert_reported_truly("MetalLB", &services);

    if stack::setting("PROXY") == "ipvs" {
        assert_missing_strict_arp_is_reported();
    }

    let mut controller_pods = ControllerPods::watch();
    run_commands(folder.path(), &with_manifests::check());
    run_commands(folder.path(), &with_manifests::switch());
    controller_pods.assert_none_created();
    assert_eq!(addresses(), before);
    assert_reported_truly("FerroLB", &services);

    for _ in 0..2 {
        run_commands(folder.path(), &with_manifests::way_back());
        assert_eq!(addresses(), before);
        assert_reported_truly("MetalLB", &services);
    }
    // Other tests request its IP.
    kubectl(&["delete", "service", "automatic"]);
}
