//! The play of `docs/maintenance.md`, unchanged, on nodes with systemd and with parked and broken applications.
//!
//! The nodes have no SSH server, so Ansible runs the script `ssh` beside this file.

#![expect(clippy::print_stdout, reason = "Ansible's output is of interest")]

use crate::acceptance::guide::applications;
use crate::acceptance::{on_node, prepare, wait_until_served};
use crate::lab::{self, FERROLB};
use crate::manual::{Section, run_commands, shell};
use crate::{addresses, apply, get, kubectl, stack};

/// Returns whether the play has succeeded, and its output.
fn run_play() -> (bool, String) {
    let folder = tempfile::tempdir().unwrap();
    let section = Section::of("docs/maintenance.md", "Automated reboots");
    let play = section.blocks("yaml").pop().unwrap();
    std::fs::write(folder.path().join("play.yaml"), play).unwrap();
    let hosts = format!("[nodes]\nnode-[1:{}]\n", stack::nodes().end());
    std::fs::write(folder.path().join("hosts"), hosts).unwrap();
    let output = shell(
        folder.path(),
        "ansible-playbook -u root -i hosts play.yaml 2>&1",
    )
    .env("ANSIBLE_HOME", folder.path())
    .env("ANSIBLE_PIPELINING", "true")
    .env(
        "ANSIBLE_SSH_EXECUTABLE",
        lab::root().join("tests/cluster/e2e/recipes/ssh"),
    )
    .env("LC_ALL", "C.UTF-8")
    .output()
    .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    println!("{text}");
    (output.status.success(), text)
}

fn boot_ids() -> Vec<String> {
    stack::nodes()
        .map(|node| on_node(node, &["cat", "/proc/sys/kernel/random/boot_id"]).unwrap())
        .collect()
}

fn drained_or_cordoned_nodes() -> usize {
    let nodes = get(&["nodes"]);
    let nodes = nodes["items"].as_array().unwrap().iter();
    nodes
        .filter(|node| {
            node["spec"]["unschedulable"] == true
                || node["metadata"]["annotations"]["ferrolb.io/drain"].is_string()
        })
        .count()
}

#[test]
#[ignore = "needs the lab and Ansible: tests/run recipes ansible"]
fn play_reboots_each_node_or_says_how_to_undo_its_drain() {
    let ip = prepare();
    applications::create();
    let (ips_before, boots_before) = (addresses(), boot_ids());

    // `kubectl drain` refuses to evict a pod that nothing would create again.
    apply(
        "apiVersion: v1
kind: Pod
metadata: {name: unmanaged}
spec: {nodeName: node-1, containers: [{name: pause, image: 'k8s.gcr.io/pause:3.2'}]}
",
    );
    let (has_succeeded, output) = run_play();
    assert!(!has_succeeded);
    assert_eq!(boot_ids(), boots_before);
    assert_eq!(drained_or_cordoned_nodes(), 1);
    let (_, advice) = output.split_once("To undo the drain: ").unwrap();
    run_commands(&lab::root(), advice.split('"').next().unwrap());
    assert_eq!(drained_or_cordoned_nodes(), 0);
    kubectl(&["delete", "pod", "unmanaged"]);

    let (has_succeeded, output) = run_play();
    assert!(has_succeeded);
    let has_waited_for_api_server =
        |line: &str| line.contains("RETRYING") && line.contains("Uncordon");
    assert!(output.lines().any(has_waited_for_api_server));
    for (before, after) in boots_before.iter().zip(boot_ids()) {
        assert_ne!(*before, after);
    }
    assert_eq!(drained_or_cordoned_nodes(), 0);
    assert_eq!(addresses(), ips_before);
    wait_until_served(&ip);
    applications::wait_until_single_pod_serves();
    lab::run(FERROLB, &["status", "--wait", "--ignore-applications"]);
    applications::assert_only_broken_one_is_reported();
}
