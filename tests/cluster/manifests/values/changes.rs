//! Runs the manual's blocks that change the values of a release, as they are printed, with each kind of configuration.

use super::POOLS;
use super::release::Release;
use crate::lab::{apply, kubectl};
use crate::manual::Section;

/// Makes the folder a `dist/`.
const PACKAGE: &str = "cp -rL \"$CHART\" chart; helm package chart";

/// The block that saves the values, and the one that applies them.
fn blocks() -> [String; 2] {
    let blocks = Section::of("docs/helm.md", "Change the values").blocks("sh");
    blocks.try_into().unwrap()
}

fn revisions(release: &Release) -> String {
    release
        .paste("helm history -n metallb-system metallb")
        .unwrap()
}

fn add_value(release: &Release, value: &str) {
    release
        .paste(&format!("echo '{value}' >>values.yaml"))
        .unwrap();
}

fn assert_only_harmless_edits_are_applied(release: &Release) {
    let [save, change] = blocks();
    release.paste(&save).unwrap();
    add_value(release, "speaker: {logLevel: debug}");
    // Saving the values again must not undo the edit.
    release.paste(&save).unwrap();
    release.paste(&change).unwrap();
    let speakers = kubectl(&["get", "-n", "metallb-system", "daemonsets", "-o", "yaml"]);
    assert!(speakers.contains("--log-level=debug"), "{speakers}");

    // Without pods, `status` would wait in vain.
    let upgrade = Section::of("docs/install.md", "Upgrade the Helm release").blocks("sh");
    let upgrade = upgrade[0].replace("ferrolb status", ":");
    release.paste(&upgrade).unwrap();

    let before = revisions(release);
    add_value(release, "loadBalancerClass: example.com/other");
    for block in [&change, &upgrade] {
        let output = release.paste(block).unwrap_err();
        assert!(output.contains("default/web"), "{output}");
    }
    // If saving the values fails, it leaves an empty file.
    release.paste(": >values.yaml").unwrap();
    for block in [&change, &upgrade] {
        release.paste(block).unwrap_err();
    }
    assert_eq!(revisions(release), before);
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn block_works_with_config_inline_and_after_a_migration() {
    let release = Release::install(PACKAGE, POOLS);
    release.paste("rm values.yaml").unwrap();
    assert_only_harmless_edits_are_applied(&release);

    let [save, change] = blocks();
    release.paste(&save).unwrap();
    release
        .paste("sed -i '/^speaker:/,$d' values.yaml")
        .unwrap();
    let step = |heading| Section::of("docs/migration.md", heading).blocks("sh");
    let (create, remove) = (step("1. Create"), step("2. Remove"));
    for text in ["crds.enabled=true", "migrate convert", "configInline=null"] {
        let block = create
            .iter()
            .chain(&remove)
            .find(|block| block.contains(text));
        release.paste(block.unwrap()).unwrap();
    }
    release
        .paste(
            "! grep address-pools values.yaml && ! kubectl get -n metallb-system configmap/metallb",
        )
        .unwrap();
    let settings = Section::of("docs/configuration.md", "With Helm").blocks("yaml");
    add_value(&release, &settings[0]);
    assert_only_harmless_edits_are_applied(&release);
    release
        .paste("kubectl get -n metallb-system configmap/metallb -o yaml | grep layer2.ping")
        .unwrap();
    // With custom resources, a release needs no values at all.
    release
        .paste(&format!("echo null >values.yaml\n{change}"))
        .unwrap();
    release
        .paste("kubectl get crd -o name | grep metallb.io | xargs kubectl delete")
        .unwrap();
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn block_works_with_an_existing_config_map() {
    let release = Release::install(PACKAGE, "existingConfigMap: pools\n");
    let config = POOLS.trim_start_matches("configInline: ");
    apply(&format!(
        "apiVersion: v1
kind: ConfigMap
metadata: {{name: pools, namespace: metallb-system}}
data: {{config: '{config}'}}"
    ));
    assert_only_harmless_edits_are_applied(&release);
    kubectl(&["delete", "-n", "metallb-system", "configmap/pools"]);
}
