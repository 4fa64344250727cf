//! The guide for manifests and its way back where MetalLB runs without speakers, changed as "Without speakers" in `docs/install.md` says.

use std::os::unix::fs::symlink;

use super::operator::{METALLB_REGISTRY, POOL, load_metallb, ready_images};
use crate::manual::paste;
use crate::{
    LATER, apply, apply_file, ingress, kubectl, lab, layer2_pool, service, wait_for, with_manifests,
};

const SELECTOR: &str = "-l 'component!=speaker'";

/// Adds the selector to each `kubectl apply`, and omits the wait for the DaemonSet.
fn without_speakers(block: &str) -> String {
    block
        .split_inclusive('\n')
        .filter(|line| !line.contains("daemonset/speaker"))
        .map(|line| {
            if line.contains(SELECTOR) {
                line.to_owned()
            } else {
                line.replace("kubectl apply", &format!("kubectl apply {SELECTOR}"))
            }
        })
        .collect()
}

pub(super) fn assigned_ip(service: &str) -> String {
    wait_for("the Service has an IP", LATER, || {
        ingress("default", service).pop()
    })
}

/// `first_ip` is the IP that the Service `nginx` must keep.
pub(super) fn assert_only_controllers_of(product: &str, new_service: &str, first_ip: &str) {
    wait_for("only that product's controllers run", LATER, || {
        let images = ready_images("controller");
        (!images.is_empty() && images.iter().all(|image| image.contains(product))).then_some(())
    });
    apply(&service(new_service));
    assert_ne!(assigned_ip(new_service), first_ip);
    assert_eq!(assigned_ip("nginx"), first_ip);
    let daemon_sets = kubectl(&["get", "daemonsets", "-n", "metallb-system", "-o", "name"]);
    assert_eq!(daemon_sets.trim(), "");
}

#[test]
#[ignore = "needs the lab with one node, and METALLB: tests/run recipes single_node"]
fn guide_switches_and_goes_back_and_starts_no_speaker() {
    let folder = tempfile::tempdir().unwrap();
    let dist = folder.path();
    symlink(lab::root().join("manifests"), dist.join("manifests")).unwrap();
    load_metallb();
    let install = format!(
        r#"kubectl apply -f "$METALLB/namespace.yaml"
        sed 's|quay.io/metallb|{METALLB_REGISTRY}|' "$METALLB/metallb.yaml" >metallb-0.12.yaml
        kubectl apply -f metallb-0.12.yaml {SELECTOR}
        kubectl rollout status -n metallb-system deployment/controller"#
    );
    paste(dist, &install).unwrap();
    apply(&layer2_pool(POOL));
    apply_file("manifests/tutorial-2.yaml");
    let first_ip = assigned_ip("nginx");

    let output = paste(dist, &with_manifests::check()).unwrap_err();
    assert!(output.contains("no-speaker"), "{output}");
    let add_setting = r#"kubectl patch configmap -n metallb-system config -p '{"data": {"ferrolb": "controller-only: true"}}'"#;
    paste(dist, add_setting).unwrap();
    paste(dist, &with_manifests::check()).unwrap();

    paste(dist, &without_speakers(&with_manifests::switch())).unwrap();
    assert_only_controllers_of("/ferrolb/", "after-switch", &first_ip);
    paste(dist, &without_speakers(&with_manifests::way_back())).unwrap();
    assert_only_controllers_of("/metallb/", "after-way-back", &first_ip);
}
