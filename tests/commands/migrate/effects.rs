//! Custom resources that are written differently than `convert` would, and may still have the effect of the ConfigMap.

use super::*;

/// A pool for two peers in both formats. The BGPPeers are `router1` and `router2`.
fn with_two_peers(keepalive_time: &str, advertisements: &[Value]) -> Cluster {
    let addresses = ["198.51.100.1", "198.51.100.2"];
    let config = json!({
        "peers": addresses.map(|address| json!({"my-asn": 1, "peer-asn": 2, "peer-address": address})),
        "address-pools": [{"name": "lan", "protocol": "bgp", "addresses": ["192.0.2.0/28"]}],
    });
    let peers = addresses.map(|address| {
        json!({"myASN": 1, "peerASN": 2, "peerAddress": address, "holdTime": "1m30s", "keepaliveTime": keepalive_time})
    });
    Cluster::new(&["worker"], &[])
        .with(CONFIG_MAP, json!({"data": {"config": config.to_string()}}))
        .with(
            &format!("{RESOURCES}/l2advertisements"),
            json!({"items": []}),
        )
        .with(
            &format!("{RESOURCES}/bgpadvertisements"),
            numbered("routes", advertisements),
        )
        .with(
            &format!("{RESOURCES}/bgppeers").replace("v1beta1", "v1beta2"),
            numbered("router", &peers),
        )
}

fn numbered(name: &str, specs: &[Value]) -> Value {
    let items: Value = specs
        .iter()
        .zip(1..)
        .map(
            |(spec, number)| json!({"metadata": {"name": format!("{name}{number}")}, "spec": spec}),
        )
        .collect();
    json!({"items": items})
}

fn assert_verdict(cluster: &Cluster, is_equivalent: bool) {
    for args in [&["verify"][..], &["verify", "--target=0.13.7"]] {
        let (_, stdout, stderr) = cluster.migrate(args);
        assert_eq!(stdout.starts_with("equivalent"), is_equivalent, "{stderr}");
        assert_eq!(
            stderr.contains("[not-equivalent]"),
            !is_equivalent,
            "{stderr}"
        );
    }
}

#[test]
fn keepalive_time_of_zero_is_a_third_of_the_hold_time() {
    for (time, is_equivalent) in [("0s", true), ("30s", true), ("10s", false)] {
        let (_, stdout, stderr) = with_two_peers(time, &[json!({})]).migrate(&["verify"]);
        assert_eq!(stdout.starts_with("equivalent"), is_equivalent, "{stderr}");
        assert_eq!(
            stderr.contains("[not-equivalent]"),
            !is_equivalent,
            "{stderr}"
        );
    }
    assert_verdict(&with_two_peers("0s", &[json!({})]), true);
}

#[test]
fn keepalive_time_fails_for_metallb_unless_the_mode_has_frr() {
    let written_out = with_two_peers("30s", &[json!({})]);
    let mut needing_frr = written_out.clone();
    let config = &mut needing_frr.0.get_mut(CONFIG_MAP).unwrap()["data"]["config"];
    *config = json!(
        config
            .as_str()
            .unwrap()
            .replace(r#""my-asn""#, r#""keepalive-time":"30s","my-asn""#)
    );
    for (cluster, flags, expected, is_named) in [
        (written_out.clone(), &[][..], 1, true),
        (written_out.clone(), &["--allow=keepalive-time"], 0, true),
        (written_out.clone(), &["--bgp-mode=frr"], 0, false),
        (
            written_out.clone(),
            &["--bgp-mode=native", "--allow=keepalive-time"],
            1,
            true,
        ),
        (written_out.failing(CONFIG_MAP, 404), &[], 1, true),
        (needing_frr, &[], 1, true),
        (with_two_peers("0s", &[json!({})]), &[], 0, false),
    ] {
        let (status, _, stderr) =
            cluster.migrate(&[&["verify", "--target=0.13.7"], flags].concat());
        assert_eq!(
            (status, stderr.contains("[keepalive-time]")),
            (expected, is_named),
            "{stderr}"
        );
    }
}

#[test]
fn reverse_leaves_out_a_keepalive_time_of_zero() {
    let (status, stdout, stderr) = with_two_peers("0s", &[json!({})]).migrate(&["reverse"]);
    assert!(
        status == 0 && !stdout.contains("keepalive-time"),
        "{stdout}{stderr}"
    );
}

#[test]
fn advertisements_for_single_peers_are_equivalent_if_each_peer_gets_the_same_routes() {
    let rack = json!([{"matchLabels": {"rack": "west"}}]);
    for (second, is_equivalent) in [
        (json!({"peers": ["router2"]}), true),
        (json!({}), true),
        (json!({"peers": ["router1"]}), false),
        (json!({"peers": ["mistyped"]}), false),
        (json!({"peers": ["router2"], "communities": ["1:1"]}), false),
        (
            json!({"peers": ["router2"], "aggregationLength": 28}),
            false,
        ),
        (json!({"peers": ["router2"], "nodeSelectors": rack}), false),
    ] {
        let advertisements = [json!({"peers": ["router1"]}), second];
        assert_verdict(&with_two_peers("0s", &advertisements), is_equivalent);
    }
}

#[test]
fn as_path_prepend_has_no_equivalent_in_the_config_map() {
    let cluster = with_two_peers("0s", &[json!({"asPathPrepend": 3})]);
    assert_verdict(&cluster, false);
    for command in ["verify", "reverse"] {
        let (status, _, stderr) = cluster.migrate(&[command]);
        assert!(status == 1 && stderr.contains("asPathPrepend"), "{stderr}");
        let (status, stdout, stderr) = cluster.migrate(&[command, "--allow=not-equivalent"]);
        assert!(status == 0 && !stdout.contains("asPathPrepend"), "{stderr}");
    }
}
