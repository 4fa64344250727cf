//! The guide for Helm and its way back, from MetalLB's own chart with `speaker.enabled: false`.

use std::path::Path;

use super::operator::{METALLB_REGISTRY, POOL, block, load_metallb};
use super::without_speakers::{assert_only_controllers_of, assigned_ip};
use crate::manual::paste;
use crate::{apply, apply_file, kubectl, lab, layer2_pool};

const GUIDE: &str = "docs/replace-with-helm.md";

/// Removes what another test has installed, and leaves an empty namespace for the release.
fn reset_cluster() {
    load_metallb();
    kubectl(&["delete", "services", "-l", "!component"]);
    kubectl(&["delete", "--ignore-not-found", "namespace/metallb-system"]);
    kubectl(&["create", "namespace", "metallb-system"]);
}

/// Installs MetalLB with these further values, and returns the IP of a Service. Both charts get the names that the guide uses.
fn install_metallb(dist: &Path, values: &str) -> String {
    let root = lab::root();
    let root = root.display();
    let install = format!(
        r#"helm package '{root}/charts/ferrolb'
        mkdir metallb
        cp -r "$METALLB/chart" metallb/metallb
        sed -i 's|quay.io/metallb|{METALLB_REGISTRY}|' metallb/metallb/values.yaml
        echo '{{speaker: {{enabled: false}}, {values}}}' | helm install -n metallb-system metallb metallb/metallb -f - --wait"#
    );
    paste(dist, &install).unwrap();
    apply_file("manifests/tutorial-2.yaml");
    assigned_ip("nginx")
}

/// Step 1 passes only after `add_setting`.
fn check(dist: &Path, add_setting: &str) {
    let output = paste(dist, &block(GUIDE, "1. Check")).unwrap_err();
    assert!(output.contains("no-speaker"), "{output}");
    paste(dist, add_setting).unwrap();
    paste(dist, &block(GUIDE, "1. Check")).unwrap();
}

fn switch_and_go_back(dist: &Path, way_back: &str, first_ip: &str) {
    paste(dist, &block(GUIDE, "2. Switch")).unwrap();
    assert_only_controllers_of("/ferrolb/", "after-switch", first_ip);
    paste(dist, way_back).unwrap();
    assert_only_controllers_of("/metallb/", "after-way-back", first_ip);
}

#[test]
#[ignore = "needs the lab with one node, Helm, and METALLB with chart/: tests/run recipes single_node"]
fn guide_switches_and_goes_back_with_config_inline() {
    let folder = tempfile::tempdir().unwrap();
    let dist = folder.path();
    reset_cluster();
    let values = format!(
        "configInline: {{address-pools: [{{name: lan, protocol: layer2, addresses: [{POOL}]}}]}}"
    );
    let first_ip = install_metallb(dist, &values);

    check(dist, &block(GUIDE, "Without speakers"));
    let add_value = "echo 'settings: {controller-only: true}' >>values.yaml";
    paste(dist, add_value).unwrap();
    paste(dist, &block(GUIDE, "1. Check")).unwrap();
    let way_back = block(GUIDE, "Going back without speakers");
    switch_and_go_back(dist, &way_back, &first_ip);
}

#[test]
#[ignore = "needs the lab with one node, Helm, and METALLB with chart/: tests/run recipes single_node"]
fn guide_switches_and_goes_back_with_an_existing_config_map() {
    let folder = tempfile::tempdir().unwrap();
    let dist = folder.path();
    reset_cluster();
    apply(&layer2_pool(POOL));
    let first_ip = install_metallb(dist, "existingConfigMap: config");

    let add_setting = block(GUIDE, "Without speakers").replace(" metallb -p", " config -p");
    check(dist, &add_setting);
    let way_back = block(GUIDE, "Going back").replace("--rollback values.yaml", "--rollback");
    switch_and_go_back(dist, &way_back, &first_ip);
}
