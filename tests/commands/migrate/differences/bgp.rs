//! The differences in BGP, each beside its nearest healthy case.

use super::Verdict::{Error, Silent, Warning};
use super::*;

const CODE: &str = "bgp-session";

/// Checks the verdicts for native, frr and frr-k8s mode, and without `--bgp-mode`. Returns the output for frr-k8s mode.
#[track_caller]
fn expect_in_modes(cluster: &Cluster, verdicts: [Verdict; 4], code: &str) -> String {
    let [native, frr, frr_k8s, any_mode] = verdicts;
    cluster.expect(NATIVE, native, code);
    cluster.expect(FRR, frr, code);
    cluster.expect(ANY_MODE, any_mode, code);
    cluster.expect(FRR_K8S, frr_k8s, code)
}

fn only_near() -> Value {
    json!({"nodeSelectors": [{"matchLabels": {HOSTNAME: "near"}}]})
}

/// The speaker on `far` is not directly connected to this peer.
fn far_from(cluster: Cluster, peer: &str) -> Cluster {
    cluster.with_far_state("connectedPeers", json!({peer: false}))
}

#[test]
fn distant_ebgp_peer_needs_multihop_with_frr() {
    let distant = far_from(healthy(), "198.51.100.1:179");
    let cluster = distant.clone().with_router(&json!({}));
    let stderr = expect_in_modes(&cluster, [Silent, Error, Error, Warning], CODE);
    assert_has(
        &stderr,
        &[
            "BGPPeer first",
            "node far",
            "ebgpMultiHop: true",
            "restart",
            "BFD",
            "--bgp-mode native",
        ],
    );
    assert!(!stderr.contains("ConfigMap"), "{stderr}");
    assert_has(
        &cluster.expect(ANY_MODE, Warning, CODE),
        &["in frr or frr-k8s mode"],
    );
    cluster.expect("--target=0.13.4 --bgp-mode=frr", Error, CODE);
    let dynamic = json!({"peerASN": 0, "dynamicASN": "external"});
    distant
        .clone()
        .with_router(&dynamic)
        .expect(FRR, Error, CODE);
    // Unlike an IPv6 link-local peer, this one can be behind a router.
    far_from(healthy(), "169.254.77.1:179")
        .with_router(&json!({"peerAddress": "169.254.77.1"}))
        .expect(FRR, Error, CODE);

    healthy().with_router(&json!({})).expect(FRR, Silent, CODE);
    for fields in [
        json!({"ebgpMultiHop": true}),
        json!({"peerASN": 1}),
        json!({"peerASN": 0, "dynamicASN": "internal", "ebgpMultiHop": true}),
        only_near(),
        json!({"peerAddress": "fe80::1"}),
        json!({"peerAddress": "", "interface": "eth0"}),
    ] {
        distant
            .clone()
            .with_router(&fields)
            .expect(FRR, Silent, CODE);
    }
}

#[test]
fn distant_peer_is_a_warning_for_ipv6_and_if_the_speakers_do_not_say() {
    let with_router = healthy().with_router(&json!({}));
    for cluster in [
        far_from(healthy(), "[2001:db8::1]:179")
            .with_router(&json!({"peerAddress": "2001:db8::1"})),
        with_router
            .clone()
            .with_far_state("connectedPeers", json!({})),
        with_router.clone().failing(&page("far", "state"), 403),
        // The reply comes from another node with the same IP.
        far_from(with_router, "198.51.100.1:179").with_far_state("node", json!("other")),
    ] {
        expect_in_modes(&cluster, [Silent, Warning, Warning, Warning], CODE);
    }
}

#[test]
fn advice_covers_both_formats_while_the_config_map_is_active() {
    let with_fields = |old: &str, new: Value| {
        let config = format!(
            "address-pools: [{{name: lan, protocol: layer2, addresses: [192.0.2.0/28]}}]\npeers: [{{my-asn: 1, peer-asn: 2, peer-address: {ROUTER}, {old}}}]"
        );
        far_from(with_config_map(), "198.51.100.1:179")
            .with(CONFIG_MAP, json!({"data": {"config": config}}))
            .with_router(&new)
    };
    let stderr = with_fields("", json!({})).expect(FRR, Error, CODE);
    assert_has(&stderr, &["ebgpMultiHop: true", "ebgp-multihop: true"]);
    with_fields("ebgp-multihop: true", json!({"ebgpMultiHop": true})).expect(FRR, Silent, CODE);
}

fn with_settings(settings: &str) -> Cluster {
    healthy().with(CONFIG_MAP, json!({"data": {"ferrolb": settings}}))
}

#[test]
fn ttl_security_works_only_with_frr_and_only_for_multihop_and_ibgp() {
    let secured = with_settings("bgp: {ttl-security: 1}");
    let stderr = expect_in_modes(&secured.clone().with_router(&json!({})), [Error; 4], CODE);
    assert_has(
        &stderr,
        &["ttl-security", "BGPPeer first", "ebgpMultiHop: true"],
    );
    for fields in [json!({"ebgpMultiHop": true}), json!({"peerASN": 1})] {
        let cluster = secured.clone().with_router(&fields);
        expect_in_modes(&cluster, [Error, Silent, Silent, Warning], CODE);
    }
    let exempt =
        format!("bgp: {{ttl-security: 1, peers: [{{peer-address: {ROUTER}, ttl-security: 0}}]}}");
    let stderr = secured.with_router(&json!({})).expect(NATIVE, Error, CODE);
    assert_has(
        &stderr,
        &["`ttl-security: 0`", "bgp.peers", "eBGP multihop"],
    );
    with_settings(&exempt)
        .with_router(&json!({}))
        .expect(NATIVE, Silent, CODE);
}

#[test]
fn unnumbered_peer_has_to_give_up_ttl_security_and_other_peers_keep_it() {
    let unnumbered =
        |multihop: bool| peer("", &json!({"interface": "eth0", "ebgpMultiHop": multihop}));
    let other = peer(ROUTER, &json!({"ebgpMultiHop": true}));
    let before = "bgp: {ttl-security: 1}";
    for multihop in [false, true] {
        let cluster = with_settings(before).with_peers(&[unnumbered(multihop), other.clone()]);
        for flags in [FRR, FRR_K8S] {
            let stderr = cluster.expect(flags, Error, CODE);
            assert_has(
                &stderr,
                &[
                    "applies to BGPPeer first.",
                    "give BGPPeer second an entry",
                    "remove the setting bgp.ttl-security",
                ],
            );
            assert!(!stderr.contains("set ebgpMultiHop"), "{stderr}");
            assert_eq!(stderr.contains("remove ebgpMultiHop"), multihop, "{stderr}");
        }
    }

    let entry = format!("peers: [{{peer-address: {ROUTER}, ttl-security: 1}}]");
    let with_entry = format!("bgp: {{ttl-security: 1, {entry}}}");
    let after = format!("bgp: {{{entry}}}");
    for (settings, verdict) in [(before, Error), (&with_entry, Error), (&after, Silent)] {
        // Native mode fails only for a peer that still has TTL security.
        with_settings(settings)
            .with_peers(std::slice::from_ref(&other))
            .expect(NATIVE, Error, CODE);
        with_settings(settings)
            .with_peers(&[unnumbered(false), other.clone()])
            .expect(FRR, verdict, CODE);
    }
    let internal = json!({"peerAddress": "", "interface": "eth0", "peerASN": 1});
    with_settings(before)
        .with_router(&internal)
        .expect(FRR, Silent, CODE);
}

#[test]
fn local_asn_becomes_my_asn_only_if_that_suits_the_other_peers() {
    const OTHER: &str = "198.51.100.2";
    let cluster = |first: Value, second: Value| {
        let mut peers = [peer(ROUTER, &first), peer(OTHER, &second)];
        peers[1]["ebgpMultiHop"] = json!(true);
        healthy().with_peers(&peers)
    };
    let (local, own) = (|| json!({"localASN": 3}), || json!({"myASN": 3}));
    let stderr = cluster(local(), local()).expect(FRR_K8S, Error, CODE);
    assert_has(&stderr, &["write its value in myASN"]);
    cluster(own(), own()).expect(FRR_K8S, Silent, CODE);

    let stderr = cluster(local(), json!({})).expect(FRR_K8S, Error, CODE);
    assert_has(&stderr, &["remove localASN", "Keep myASN"]);
    assert!(!stderr.contains("write its value"), "{stderr}");
    cluster(json!({}), json!({})).expect(FRR_K8S, Silent, CODE);
}

#[test]
fn frr_k8s_drops_the_source_address_and_the_local_asn() {
    let cluster = healthy().with_router(&json!({"sourceAddress": "198.51.100.9"}));
    let stderr = expect_in_modes(&cluster, [Silent, Silent, Error, Warning], CODE);
    assert_has(
        &stderr,
        &["BGPPeer first", "sourceAddress", "in native or frr mode"],
    );

    let cluster = healthy().with_router(&json!({"localASN": 3}));
    assert_has(
        &cluster.expect(FRR_K8S, Error, CODE),
        &["BGPPeer first", "localASN"],
    );
    cluster.expect(FRR, Silent, CODE);
    cluster.expect("--target=0.15.3 --bgp-mode=frr-k8s", Warning, "newer-field");
    healthy()
        .with_router(&json!({"localASN": 1}))
        .expect(FRR_K8S, Silent, CODE);
}

#[test]
fn password_with_white_space_fails_with_frr_and_is_not_printed() {
    // The value is `hunter two`.
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "router"},
        "type": "kubernetes.io/basic-auth", "data": {"password": "aHVudGVyIHR3bw=="},
    });
    for cluster in [
        healthy().with_router(&json!({"password": "hunter two"})),
        healthy().with_router(&json!({"password": "hunter2\n"})),
        healthy()
            .with_router(&json!({"passwordSecret": {"name": "router"}}))
            .with("/api/v1/namespaces/metallb-system/secrets/router", secret),
    ] {
        let stderr = expect_in_modes(&cluster, [Silent, Error, Error, Warning], CODE);
        assert!(
            stderr.contains("BGPPeer first") && !stderr.contains("hunter"),
            "{stderr}"
        );
    }
    healthy()
        .with_router(&json!({"password": "hunter-two"}))
        .expect(FRR, Silent, CODE);
}

#[test]
fn frr_k8s_needs_the_name_of_a_node_in_its_hostname_label() {
    let renamed =
        healthy().with_far_node(|node| node["metadata"]["labels"][HOSTNAME] = json!("ip-10-0-0-2"));
    let cluster = renamed.clone().with_router(&json!({}));
    let stderr = expect_in_modes(&cluster, [Silent, Silent, Error, Warning], CODE);
    assert_has(&stderr, &[HOSTNAME, "node far "]);
    assert_has(&stderr, &["first let each selector"]);
    assert_has(
        &stderr,
        &["unless the node has local volumes", "another BGP mode"],
    );
    // The peer selects the node before and after the change of the label, as the advice demands.
    let selectors = ["ip-10-0-0-2", "far"].map(|name| json!({"matchLabels": {HOSTNAME: name}}));
    let selecting = json!({"nodeSelectors": selectors});
    for (cluster, verdict) in [(renamed.clone(), Error), (healthy(), Silent)] {
        cluster
            .with_router(&selecting)
            .expect(FRR_K8S, verdict, CODE);
    }
    renamed.expect(FRR_K8S, Silent, CODE);
    renamed
        .with_router(&only_near())
        .expect(FRR_K8S, Silent, CODE);
}

#[test]
fn bgp_extras_need_frr_mode_and_cannot_be_allowed() {
    const REJECTS: &str = "target-rejects";
    let cluster = healthy().with_extras("log stdout debugging");
    let stderr = expect_in_modes(&cluster, [Error, Silent, Error, Warning], REJECTS);
    assert_has(&stderr, &["ConfigMap bgpextras", "--bgp-mode frr`"]);
    cluster.expect(&format!("{NATIVE} --allow={CODE}"), Error, REJECTS);
    cluster.expect("--target=0.13.10 --bgp-mode=native", Error, REJECTS);
    cluster.expect("--target=0.13.9 --bgp-mode=native", Silent, REJECTS);
    healthy().with_extras("").expect(NATIVE, Silent, REJECTS);
    healthy()
        .failing(EXTRAS, 403)
        .expect(NATIVE, Warning, REJECTS);
}
