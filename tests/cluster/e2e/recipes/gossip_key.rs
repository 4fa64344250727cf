//! Changes the gossip key of running speakers, with the blocks of `docs/security.md`. These tests need two nodes.

use std::collections::BTreeSet;

use super::operator::build_commands;
use crate::manual::{Section, paste};
use crate::{ADDRESS, LATER, apply_file, curl, get, is_ready, kubectl, owner, wait_for};

const NAMESPACE: &str = "--namespace=metallb-system";

/// The names of the speakers' pods that are Ready.
fn ready_speakers() -> BTreeSet<String> {
    let pods = get(&["pods", "-n", "metallb-system"]);
    pods["items"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|pod| is_ready(pod) && pod["spec"]["containers"][0]["name"] == "speaker")
        .map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned())
        .collect()
}

fn keys() -> String {
    let only_keys = "-o=jsonpath={.items[*].data.secretkey}";
    kubectl(&["get", "secrets", NAMESPACE, only_keys])
}

/// Speakers with different keys would both reply to ARP.
fn wait_for_one_owner() {
    wait_for("both speakers are Ready", LATER, || {
        (ready_speakers().len() == 2).then_some(())
    });
    wait_for("one node replies to ARP", LATER, || owner(ADDRESS));
    wait_for("the client is served", LATER, || curl(ADDRESS));
}

/// `comment` is the first line of the block for the installation.
fn key_changes_after(install: &str, comment: &str, uninstall: &str) {
    let folder = tempfile::tempdir().unwrap();
    let run = |commands: &str| paste(folder.path(), commands);
    let version = ferrolb::VERSION;
    run(&format!(
        "VERSION={version}\n{}\n{install}",
        build_commands("")
    ))
    .unwrap();
    let pool = Section::of("docs/getting-started.md", "2. Give it a pool").blocks("sh")[0]
        .replace("192.168.1.240-192.168.1.250", "172.30.0.128/26");
    run(&pool).unwrap();
    apply_file("manifests/tutorial-2.yaml");
    wait_for_one_owner();

    let mut blocks = Section::of("docs/security.md", "Change the gossip key").blocks("sh");
    blocks.sort_by_key(|block| !block.starts_with(comment));
    let [own_block, other_block] = &blocks[..] else {
        panic!("expected one block for each kind of installation: {blocks:#?}");
    };
    let (old_keys, old_speakers) = (keys(), ready_speakers());
    run(other_block).unwrap_err();
    assert_eq!((&keys(), &ready_speakers()), (&old_keys, &old_speakers));

    let output = run(own_block).unwrap();
    assert_eq!(output.lines().last(), Some("OK"));
    let speakers = ready_speakers();
    assert_ne!(keys(), old_keys);
    assert!(speakers.len() == 2 && speakers.is_disjoint(&old_speakers));
    wait_for_one_owner();

    // A speaker that starts later reads the Secret, and has to get the key that the other one uses.
    kubectl(&["delete", "pod", NAMESPACE, speakers.first().unwrap()]);
    wait_for_one_owner();
    run("ferrolb status --wait").unwrap();
    run(uninstall).unwrap();
}

#[test]
#[ignore = "needs the lab with two nodes, and Helm: tests/run recipes gossip_key"]
fn with_manifests() {
    key_changes_after(
        &Section::of("docs/install.md", "Apply the manifests").commands("kubectl apply"),
        "# Manifests",
        "kubectl delete --ignore-not-found -f manifests/dead-nodes.yaml -f manifests/metallb-native.yaml",
    );
}

#[test]
#[ignore = "needs the lab with two nodes, and Helm: tests/run recipes gossip_key"]
fn with_helm() {
    key_changes_after(
        &Section::of("docs/helm.md", "Install the chart").commands("helm install"),
        "# Helm",
        "helm uninstall -n metallb-system metallb --wait; kubectl delete namespace metallb-system",
    );
}
