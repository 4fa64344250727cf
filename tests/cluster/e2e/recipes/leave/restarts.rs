//! Restarts the speakers of MetalLB 0.16 in a stalled switch, in which they have FerroLB's roles. These tests need two nodes.

use serde_json::Value;

use super::guides::{RETURN, commands};
use super::operator::Operator;
use crate::{LATER, get, is_ready, lab_command, owner, wait_for};

/// The pods that have not been replaced.
fn speakers_of_metallb() -> Vec<Value> {
    let pods = get(&["pods", "-n", "metallb-system"]);
    let pods = pods["items"].as_array().unwrap().iter();
    pods.filter(|pod| {
        let image = pod["spec"]["containers"][0]["image"].as_str().unwrap();
        image.starts_with("quay.io/metallb/speaker:")
            && pod["metadata"]["deletionTimestamp"].is_null()
    })
    .cloned()
    .collect()
}

fn container(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]
}

fn restarts(pod: &Value) -> u64 {
    container(pod)["restartCount"].as_u64().unwrap()
}

/// Kills the container, as a crash does. Deleting the pod would not do, because Helm has already changed the DaemonSet.
fn kill(pod: &Value) {
    let node = pod["spec"]["nodeName"].as_str().unwrap();
    let id = container(pod)["containerID"].as_str().unwrap();
    let run = ["run", node.trim_start_matches("node-")];
    let kill = ["ctr", "-n", "k8s.io", "tasks", "kill", "--signal=SIGKILL"];
    let id = id.trim_start_matches("containerd://");
    lab_command("node", &[&run[..], &kill, &[id]].concat());
}

/// The present state of the pod, once its container has restarted so many more times.
fn after_restarts(before: &Value, count: u64) -> Option<Value> {
    speakers_of_metallb().into_iter().find(|pod| {
        pod["metadata"]["uid"] == before["metadata"]["uid"]
            && restarts(pod) >= restarts(before) + count
    })
}

/// A client could still reach a node by a cached MAC address, so this sends ARP requests.
fn assert_announced(operator: &Operator) {
    for ip in operator.addresses.iter().flatten() {
        wait_for("one node replies to ARP", LATER, || owner(ip));
    }
}

/// Calls `restart` while the switch stalls for a wrong registry, after which each IP has to be announced.
/// Then corrects the build, and finishes the switch.
fn in_stalled_switch(helm: Option<String>, mode: &str, restart: fn()) {
    let operator = Operator::start_with_metallb(helm, mode);
    operator.build_without("");
    let switch = if operator.helm.is_some() {
        let [usual, for_frr_k8s] = operator.prepare_switch_with_helm();
        // After the block for frr-k8s, Kubernetes would replace a speaker that restarts, so only the usual one puts the roles to the test.
        operator.stall(&usual, "deployment/metallb-controller");
        if mode == "frr-k8s" {
            for_frr_k8s
        } else {
            usual
        }
    } else {
        operator.paste(&commands(RETURN, "Check")).unwrap();
        let switch = commands(RETURN, "With manifests");
        operator.stall(&switch, "deployment/controller");
        switch
    };
    assert_eq!(speakers_of_metallb().len(), 2);
    restart();
    assert_announced(&operator);

    operator.build();
    operator.paste(&switch).unwrap();
    operator.assert_served_by("FerroLB");
}

/// All of them restart, so that no other speaker can announce in their place.
fn all_speakers_become_ready_again() {
    let speakers = speakers_of_metallb();
    speakers.iter().for_each(kill);
    for speaker in &speakers {
        wait_for("the speaker is Ready again", LATER, || {
            after_restarts(speaker, 1).filter(is_ready)
        });
    }
}

/// If the speaker could read its pod, it would run for two minutes after its first restart, and be Ready for most of them.
fn one_speaker_exits_instead_of_becoming_ready() {
    let speaker = &speakers_of_metallb()[0];
    kill(speaker);
    wait_for("the speaker has exited again", LATER, || {
        let pod = after_restarts(speaker, 1)?;
        assert!(!is_ready(&pod), "{pod}");
        after_restarts(speaker, 2)
    });
}

#[test]
#[ignore = "needs the lab with two nodes, Helm and METALLB_LATER: tests/run recipes leave"]
fn speakers_announce_again_with_manifests() {
    in_stalled_switch(None, "native", all_speakers_become_ready_again);
}

#[test]
#[ignore = "needs the lab with two nodes, Helm and METALLB_LATER: tests/run recipes leave"]
fn speakers_announce_again_with_helm() {
    in_stalled_switch(
        Some(String::new()),
        "native",
        all_speakers_become_ready_again,
    );
}

#[test]
#[ignore = "needs the lab with two nodes, Helm and METALLB_LATER: tests/run recipes leave"]
fn speaker_in_frr_k8s_mode_leaves_its_ips_to_the_other_with_manifests() {
    in_stalled_switch(None, "frr-k8s", one_speaker_exits_instead_of_becoming_ready);
}

#[test]
#[ignore = "needs the lab with two nodes, Helm and METALLB_LATER: tests/run recipes leave"]
fn speaker_in_frr_k8s_mode_leaves_its_ips_to_the_other_with_helm() {
    in_stalled_switch(
        Some(String::new()),
        "frr-k8s",
        one_speaker_exits_instead_of_becoming_ready,
    );
}
