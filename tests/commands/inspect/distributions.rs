//! The commands on clusters where a distribution has installed MetalLB.

use super::*;

/// The exit code and the output of `preflight`.
fn preflight(cluster: &Cluster) -> (i32, String) {
    let output = cluster.run(&["preflight"]);
    (
        output.status.code().unwrap(),
        text(&output.stdout).to_owned(),
    )
}

/// The speaker has these arguments, and no environment variable for memberlist.
fn with_speaker_args(args: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut speaker = pod(NAMESPACE, "speaker");
    speaker["spec"]["containers"][0] = json!({"name": "speaker", "args": args});
    cluster.add(&speaker);
    cluster
}

#[test]
fn speaker_needs_to_list_pods_only_with_their_labels() {
    for (mut cluster, expected) in [
        (with_speaker_args(&[]), 0),
        (with_speaker_args(&["--ml-labels=app=metallb"]), 1),
        (Cluster::new(NAMESPACE), 1),
    ] {
        cluster.not_permitted = "list pods/";
        let (code, output) = preflight(&cluster);
        assert_eq!(code, expected, "{output}");
    }
}

#[test]
fn advice_on_memberlist_is_only_for_speakers_that_use_it() {
    let handover = json!({"isNeeded": true, "whyInactive": "a reason", "whySlow": "a reason"});
    let state = json!({"version": "0.1.0", "hasConfig": true, "handover": handover});
    for (mut cluster, has_memberlist) in [
        (with_speaker_args(&[]), false),
        (Cluster::new(NAMESPACE), true),
    ] {
        cluster.not_permitted = "patch pods/status";
        let (_, before) = preflight(&cluster);
        assert_eq!(before.contains("dead-nodes.yaml"), has_memberlist);
        cluster
            .routes
            .insert("speaker/state".to_owned(), state.clone());
        let after = cluster.run(&["status"]);
        for output in [&*before, text(&after.stdout)] {
            for advice in ["5 to 8 s", "fast-detection"] {
                assert_eq!(output.contains(advice), has_memberlist, "{output}");
            }
        }
    }
}
