//! `verify` and `convert` for MetalLB 0.16.2, whose rules differ from those of 0.16.1.

use super::services::{accept, service, with_services};
use super::*;

pub(super) const OLD_SHARING: &str = "metallb.universe.tf/allow-shared-ip";
const NEW_SHARING: &str = "metallb.io/allow-shared-ip";

/// A cluster that uses custom resources, with the Service `web`, which has the label `app: web`.
pub(super) fn migrated(annotations: &Value) -> Cluster {
    let mut web = service("web", "192.0.2.1", annotations, json!({}));
    web["metadata"]["labels"] = json!({"app": "web"});
    with_services(&[web]).failing(CONFIG_MAP, 404)
}

impl Cluster {
    /// Replaces the custom resources of one kind. They are named `first` and `second`.
    pub(super) fn with_specs(self, plural: &str, specs: &[Value]) -> Self {
        let items: Value = specs
            .iter()
            .zip(["first", "second"])
            .map(|(spec, name)| json!({"metadata": {"name": name}, "spec": spec}))
            .collect();
        self.with(&format!("{RESOURCES}/{plural}"), json!({"items": items}))
    }

    /// The same for BGPPeers, which have another API version.
    pub(super) fn with_peers(self, specs: &[Value]) -> Self {
        let mut cluster = self.with_specs("bgppeers", specs);
        let path = format!("{RESOURCES}/bgppeers");
        let peers = cluster.0.remove(&path).unwrap();
        cluster.with(&path.replace("v1beta1", "v1beta2"), peers)
    }

    pub(super) fn verify_for(&self, release: &str) -> (i32, String, String) {
        self.migrate(&["verify", "--strict", "--target", release])
    }
}

pub(super) fn selecting(app: &str) -> Value {
    json!({"serviceSelectors": [{"matchLabels": {"app": app}}]})
}

#[test]
fn later_release_is_rejected_with_the_newest_one() {
    for command in ["convert", "verify"] {
        let (status, _, stderr) = with_services(&[]).migrate(&[command, "--target=0.17.0"]);
        assert!(status == 2 && stderr.contains("0.16.2 instead"), "{stderr}");
    }
    for release in ["0.16", "0.16.2"] {
        let (_, stdout, stderr) = migrated(&json!({})).verify_for(release);
        assert!(stdout.starts_with("ready for MetalLB 0.16.2"), "{stderr}");
    }
}

#[test]
fn sharing_annotation_beside_service_selectors_ends_the_announcement() {
    for annotations in [
        json!({OLD_SHARING: "key"}),
        json!({NEW_SHARING: "key"}),
        json!({OLD_SHARING: ""}),
        json!({NEW_SHARING: ""}),
    ] {
        let cluster = migrated(&annotations).with_specs("l2advertisements", &[selecting("web")]);
        let (status, stdout, stderr) = cluster.verify_for("0.16");
        assert_eq!((status, &*stdout), (1, ""), "{annotations}: {stderr}");
        for part in [
            "shop/web would no longer have 192.0.2.1 announced",
            "[service-not-announced]",
            "remove serviceSelectors",
            "(first)",
            "MetalLB 0.16.1",
        ] {
            assert!(stderr.contains(part), "{part}: {stderr}");
        }
        assert_eq!(accept(&cluster, &stderr).0, 0);

        // Both parts of the advice work.
        let without_selectors = cluster.clone().with_specs("l2advertisements", &[json!({})]);
        for (cluster, release) in [(cluster, "0.16.1"), (without_selectors, "0.16.2")] {
            let (status, _, stderr) = cluster.verify_for(release);
            assert_eq!((status, messages(&stderr)), (0, 0), "{release}: {stderr}");
        }
    }
}

#[test]
fn only_selectors_of_matching_advertisements_count() {
    let shared = json!({OLD_SHARING: "key"});
    let mut of_other_pool = selecting("web");
    of_other_pool["ipAddressPools"] = json!(["other"]);
    let everything = json!({"serviceSelectors": [{}]});
    for (annotations, advertisements, named) in [
        (&shared, [json!({}), selecting("web")], Some("(second)")),
        (
            &shared,
            [everything, selecting("web")],
            Some("(first,second)"),
        ),
        (&shared, [json!({}), selecting("dns")], None),
        (&shared, [json!({}), of_other_pool], None),
        (&json!({}), [json!({}), selecting("web")], None),
    ] {
        let (status, _, stderr) = migrated(annotations)
            .with_specs("l2advertisements", &advertisements)
            .verify_for("0.16.2");
        assert_eq!(status, i32::from(named.is_some()), "{stderr}");
        assert!(named.is_none_or(|names| stderr.contains(names)), "{stderr}");
    }
}

#[test]
fn service_selectors_end_only_the_layer_2_announcement() {
    let peer = json!({"myASN": 1, "peerASN": 2, "peerAddress": "198.51.100.1"});
    let routed = migrated(&json!({OLD_SHARING: "key"}))
        .with_specs("bgpadvertisements", &[selecting("web")])
        .with(
            &format!("{RESOURCES}/bgppeers").replace("v1beta1", "v1beta2"),
            json!({"items": [{"metadata": {"name": "router"}, "spec": peer}]}),
        );
    for (layer2, expected) in [
        (vec![], 0),
        (vec![json!({})], 0),
        (vec![selecting("web")], 1),
    ] {
        let (status, _, stderr) = routed
            .clone()
            .with_specs("l2advertisements", &layer2)
            .verify_for("0.16.2");
        assert_eq!(status, expected, "{stderr}");
        assert_eq!(stderr.contains("by layer 2"), expected == 1, "{stderr}");
    }
}

#[test]
fn without_a_target_a_shared_ip_stays_announced() {
    let mut web = service("web", "192.0.2.1", &json!({OLD_SHARING: "key"}), json!({}));
    web["metadata"]["labels"] = json!({"app": "web"});
    let cluster = with_services(&[web]).with_specs("l2advertisements", &[selecting("web")]);
    for (flags, is_lost) in [(&[][..], false), (&["--target=0.16.2"], true)] {
        let command = [&["verify", "--allow=not-equivalent"], flags].concat();
        let (status, _, stderr) = cluster.migrate(&command);
        assert_eq!(
            (status == 1, stderr.contains("[service-not-announced]")),
            (is_lost, is_lost),
            "{stderr}"
        );
    }
}

#[test]
fn preferred_nodes_are_ignored_only_before_0_16_2() {
    let preferred = json!({"preferredNodeSelectors": [{"weight": 50, "preference": {}}]});
    let cluster = migrated(&json!({})).with_specs("l2advertisements", &[preferred]);
    let (status, _, stderr) = cluster.verify_for("0.16.2");
    assert_eq!((status, messages(&stderr)), (0, 0), "{stderr}");

    let (status, _, stderr) = cluster.verify_for("0.16.1");
    assert!(status == 0 && stderr.contains("[newer-field]"), "{stderr}");
    assert!(stderr.contains("choose MetalLB 0.16.2"), "{stderr}");
}

#[test]
fn as_path_prepend_fails_unless_it_is_allowed() {
    for spec in [
        json!({"asPathPrepend": 3}),
        json!({"asPathPrepend": 3, "ipAddressPools": ["other"]}),
    ] {
        let cluster = migrated(&json!({})).with_specs("bgpadvertisements", &[spec]);
        let (status, stdout, stderr) = cluster.verify_for("0.16.2");
        assert_eq!((status, &*stdout), (1, ""), "{stderr}");
        assert!(stderr.contains("BGPAdvertisement first"), "{stderr}");
        assert!(stderr.contains("--bgp-mode frr-k8s"), "{stderr}");
        for flag in ["--allow=as-path-prepend", "--bgp-mode=frr-k8s"] {
            assert_eq!(cluster.migrate(&["verify", "--target=0.16.2", flag]).0, 0);
        }

        let (status, _, stderr) = cluster.verify_for("0.16.1");
        assert_eq!(status, 0, "{stderr}");
        assert!(
            stderr.contains("asPathPrepend of BGPAdvertisement first [newer-field]"),
            "{stderr}"
        );
    }
}

#[test]
fn range_between_ip_families_fails_for_the_releases_that_reject_it() {
    for (range, release, is_rejected) in [
        ("198.51.100.1-2001:db8::1", "0.16.2", true),
        ("198.51.100.1-2001:db8::1", "0.16.1", false),
        ("2001:db8::1-198.51.100.1", "0.16.2", true),
        ("2001:db8::1-198.51.100.1", "0.16.1", true),
        ("198.51.100.1-::ffff:198.51.100.9", "0.16.2", false),
    ] {
        let pool = json!({"addresses": ["192.0.2.0/28", range]});
        let (status, _, stderr) = migrated(&json!({}))
            .with_specs("ipaddresspools", &[pool])
            .verify_for(release);
        assert_eq!(
            (status == 1, stderr.contains("[mixed-range]")),
            (is_rejected, is_rejected),
            "{range} {release}: {stderr}"
        );
    }
}

#[test]
fn range_between_ip_families_in_the_config_map_is_left_out_with_a_warning() {
    let config = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.0/28, '198.51.100.1-2001:db8::1']}]";
    let cluster = with_services(&[]).with(CONFIG_MAP, json!({"data": {"config": config}}));
    let (status, stdout, stderr) = cluster.migrate(&["convert"]);
    assert!(status == 0 && stderr.contains("[mixed-range]"), "{stderr}");
    assert!(!stdout.contains("198.51.100.1"), "{stdout}");

    // The cluster's IPAddressPool has only the CIDR.
    let (status, _, stderr) = cluster.verify_for("0.16.2");
    assert_eq!(status, 0, "{stderr}");
}
