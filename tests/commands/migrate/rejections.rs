//! How the commands report what MetalLB rejects. `core/tests/decisions/golden_rejections.rs` compares the rules with MetalLB's verdicts.

use super::newest_release::migrated;
use super::services::{accept, service, with_services};
use super::*;

pub(super) fn peer(address: &str, more: &Value) -> Value {
    let mut spec = json!({"myASN": 1, "peerASN": 2, "peerAddress": address});
    let fields = more.as_object().unwrap().clone();
    spec.as_object_mut().unwrap().extend(fields);
    spec
}

fn with_bfd() -> Cluster {
    migrated(&json!({}))
        .with_specs("bfdprofiles", &[json!({})])
        .with_peers(&[peer("198.51.100.1", &json!({"bfdProfile": "first"}))])
}

/// Each peer has its own router ID, and selects the nodes with one label.
fn peers_for(labels: [&Value; 2]) -> [Value; 2] {
    [0, 1].map(|index| {
        let more = json!({"routerID": format!("10.0.0.{index}"), "nodeSelectors": [{"matchLabels": labels[index]}]});
        peer(&format!("198.51.100.{index}"), &more)
    })
}

fn verify(cluster: &Cluster, flags: &str) -> (i32, String) {
    let args: Vec<&str> = ["verify"].into_iter().chain(flags.split(' ')).collect();
    let (status, _, stderr) = cluster.migrate(&args);
    (status, stderr)
}

#[test]
fn resources_have_to_suit_the_named_mode_or_else_every_mode() {
    for (flags, is_rejected) in [
        ("--target=0.16.2", true),
        ("--target=0.16.2 --bgp-mode=native", true),
        ("--target=0.16.2 --bgp-mode=frr", false),
        ("--target=0.16.2 --bgp-mode=frr-k8s", false),
    ] {
        let (status, stderr) = verify(&with_bfd(), flags);
        assert_eq!(status, i32::from(is_rejected), "{flags}: {stderr}");
        for part in [
            "BFDProfile first",
            "spec.bfdProfile",
            "in native mode",
            "[bfd]",
        ] {
            assert_eq!(stderr.contains(part), is_rejected, "{part}: {stderr}");
        }
    }
}

#[test]
fn mode_needs_a_target_that_has_it() {
    for (flags, expected) in [
        ("--bgp-mode=frr", 2),
        ("--bgp-mode=frr --rollback", 2),
        ("--bgp-mode=bird --target=0.16", 2),
        ("--bgp-mode=frr-k8s --target=0.13.12", 1),
        ("--bgp-mode=frr-k8s --target=0.14.0", 0),
    ] {
        let (status, stderr) = verify(&with_services(&[]), flags);
        assert_eq!(status, expected, "{flags}: {stderr}");
        assert_eq!(stderr.contains("--bgp-mode"), expected != 0, "{stderr}");
    }
}

#[test]
fn advice_begins_with_a_target_that_accepts_all_resources() {
    let racks = with_bfd().with_peers(&peers_for([&json!({"rack": "a"}), &json!({"rack": "b"})]));
    let unnumbered =
        with_bfd().with_peers(&[json!({"myASN": 1, "peerASN": 2, "interface": "eth0"})]);
    for (cluster, flags, offered) in [
        (
            with_bfd(),
            "--target=0.13.7",
            "--target 0.13.7 --bgp-mode frr",
        ),
        (
            racks,
            "--target=0.14.9 --bgp-mode=frr",
            "--target 0.16.2 --bgp-mode frr",
        ),
        (
            unnumbered,
            "--target=0.13.7 --bgp-mode=native",
            "--target 0.15.3 --bgp-mode frr",
        ),
    ] {
        let (_, stderr) = verify(&cluster, flags);
        let advice = stderr.split("fix: choose ").nth(1).expect(&stderr);
        assert_eq!(advice.split('`').nth(1), Some(offered), "{stderr}");
        assert_eq!(verify(&cluster, offered).0, 0);
    }

    // FRR would accept the profile, but no target accepts the repeated pool.
    let repeated = json!({"ipAddressPools": ["lan", "lan"]});
    let cluster = with_bfd().with_specs("l2advertisements", &[repeated]);
    let (_, stderr) = verify(&cluster, "--target=0.14");
    for part in ["[bfd]", "L2Advertisement first", "spec.ipAddressPools"] {
        assert!(stderr.contains(part), "{part}: {stderr}");
    }
    assert!(!stderr.contains("--target"), "{stderr}");
}

#[test]
fn allow_accepts_no_rejection_and_is_not_suggested() {
    let prepending = |counts: &[u8]| {
        let specs: Vec<Value> = counts
            .iter()
            .map(|count| json!({"asPathPrepend": count}))
            .collect();
        migrated(&json!({})).with_specs("bgpadvertisements", &specs)
    };
    let keepalive = |time: &str| {
        migrated(&json!({})).with_peers(&[peer("198.51.100.1", &json!({"keepaliveTime": time}))])
    };
    for (cluster, flags, expected) in [
        (with_bfd(), "--target=0.16 --allow=not-equivalent", 1),
        (with_bfd(), "--target=0.16 --allow=bfd", 2),
        (prepending(&[3]), "--target=0.16", 1),
        (prepending(&[3]), "--target=0.16 --allow=as-path-prepend", 0),
        (
            prepending(&[3]),
            "--target=0.16 --allow=as-path-prepend --bgp-mode=frr",
            1,
        ),
        (
            prepending(&[2, 3]),
            "--target=0.16 --allow=as-path-prepend",
            1,
        ),
        (keepalive("10s"), "--target=0.13", 1),
        (keepalive("10s"), "--target=0.13 --allow=keepalive-time", 0),
        // This is longer than the default hold time, so every mode rejects it.
        (keepalive("100s"), "--target=0.13 --allow=keepalive-time", 1),
    ] {
        let (status, stderr) = verify(&cluster, flags);
        assert_eq!(status, expected, "{flags}: {stderr}");
        assert!(
            expected == 2 || !stderr.contains("--allow"),
            "{flags}: {stderr}"
        );
    }
}

#[test]
fn printed_commands_keep_the_mode() {
    let other_class = service(
        "vpn",
        "192.0.2.4",
        &json!({}),
        json!({"loadBalancerClass": "a.b/c"}),
    );
    let cluster = with_services(&[other_class]);
    let (_, stderr) = verify(&cluster, "--target=0.16 --bgp-mode=frr-k8s");
    assert!(stderr.contains("--bgp-mode frr-k8s "), "{stderr}");
    assert_eq!(accept(&cluster, &stderr).0, 0);

    let config = "peers: [{my-asn: 1, peer-asn: 2, peer-address: 192.0.2.1, hold-time: 0s}]";
    let cluster = with_services(&[]).with(CONFIG_MAP, json!({"data": {"config": config}}));
    let (_, _, stderr) = cluster.migrate(&["convert", "--target=0.14.8", "--bgp-mode=frr-k8s"]);
    assert!(stderr.contains("--bgp-mode frr-k8s --allow"), "{stderr}");
}

#[test]
fn nodes_of_the_cluster_decide_whether_peers_share_one() {
    let (rack, zone) = (json!({"rack": "a"}), json!({"zone": "west"}));
    let cluster = migrated(&json!({})).with_peers(&peers_for([&rack, &zone]));
    for (labels, expected) in [(rack.clone(), 0), (json!({"rack": "a", "zone": "west"}), 1)] {
        let nodes = json!({"items": [{"metadata": {"name": "worker", "labels": labels}}]});
        let (status, stderr) = verify(&cluster.clone().with(NODES, nodes), "--target=0.16");
        assert_eq!(status, expected, "{stderr}");
    }
    // Without the nodes, these selectors can overlap.
    let (status, stderr) = verify(
        &cluster.failing(NODES, 403),
        "--target=0.16 --allow=nodes-not-checked",
    );
    assert!(status == 1 && stderr.contains("[frr]"), "{stderr}");
}

#[test]
fn internal_ip_in_a_pool_fails_verify_for_0_15_0_and_is_a_warning_of_convert() {
    for (kind, release, is_rejected) in [
        ("InternalIP", "--target=0.15.0", true),
        ("InternalIP", "--target=0.15.1", false),
        ("ExternalIP", "--target=0.15.0", false),
    ] {
        let status = json!({"addresses": [{"type": kind, "address": "192.0.2.9"}]});
        let nodes = json!({"items": [{"metadata": {"name": "worker"}, "status": status}]});
        let cluster = with_services(&[]).with(NODES, nodes);
        for (command, expected) in [("verify", i32::from(is_rejected)), ("convert", 0)] {
            let (status, _, stderr) = cluster.migrate(&[command, release]);
            assert_eq!(
                (status, stderr.contains("[target-rejects]")),
                (expected, is_rejected),
                "{command} {kind} {release}: {stderr}"
            );
        }
    }
}

fn file_with(objects: &[(&str, Value)]) -> tempfile::NamedTempFile {
    let manifests: Vec<String> = objects
        .iter()
        .map(|(kind, spec)| {
            let metadata = json!({"name": "lan", "namespace": "metallb-system"});
            json!({"apiVersion": "metallb.io/v1beta1", "kind": kind, "metadata": metadata, "spec": spec}).to_string()
        })
        .collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), manifests.join("\n---\n")).unwrap();
    file
}

#[test]
fn resources_of_a_file_are_checked_instead_of_the_clusters() {
    let file = file_with(&[
        ("IPAddressPool", json!({"addresses": ["192.0.2.0/28"]})),
        ("L2Advertisement", json!({"ipAddressPools": ["lan", "lan"]})),
    ]);
    let flags = format!("--target=0.16 --resources={}", file.path().display());
    for cluster in [with_services(&[]), with_bfd()] {
        let (status, stderr) = verify(&cluster, &flags);
        assert!(
            status == 1 && stderr.contains("[target-rejects]"),
            "{stderr}"
        );
        assert!(!stderr.contains("[bfd]"), "{stderr}");
    }
}

#[test]
fn convert_warns_of_a_resource_that_it_only_copies() {
    let file = file_with(&[
        (
            "AddressPool",
            json!({"protocol": "bgp", "addresses": ["192.0.2.0/28"]}),
        ),
        ("BFDProfile", json!({})),
    ]);
    let path = file.path().to_str().unwrap();
    for (mode, is_warned) in [("native", true), ("frr", false)] {
        let (status, stdout, stderr) =
            with_services(&[]).migrate(&["convert", path, "--bgp-mode", mode]);
        assert!(status == 0 && stdout.contains("BFDProfile"), "{stderr}");
        assert_eq!(
            stderr.contains("warning: BFDProfile lan"),
            is_warned,
            "{stderr}"
        );
    }
}
