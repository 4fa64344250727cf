use ferrolb_compat::yaml::Document;
use ferrolb_protocols::bgp::Origin;

use super::super::tests::manifests;
use super::super::validate_resources;
use crate::config::Config;
use crate::config::error::ConfigError;

const POOL: &str = "addresses: [192.0.2.0/24]";
const PEER: &str = "myASN: 64512, peerASN: 64513, peerAddress: 192.0.2.1";

/// Reads resources that are given by version, kind and spec, named `a`, `b` and so on.
fn read(objects: &[(&str, &str, &str)]) -> Result<Config, ConfigError> {
    let names = 'a'..='z';
    let text = objects.iter().zip(names).map(|((version, kind, spec), name)| {
        format!(
            "---\napiVersion: metallb.io/{version}\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n"
        )
    });
    manifests(&text.collect::<String>())
}

#[test]
fn refuses_invalid_fields() {
    let peer = |fields: &str| format!("{PEER}, {fields}");
    for (kind, spec, code, field) in [
        (
            "IPAddressPool",
            "addresses: []".to_owned(),
            "no-addresses",
            "spec.addresses",
        ),
        (
            "IPAddressPool",
            "addresses: [192.0.2.9/32]".to_owned(),
            "cidr-overlap",
            "spec.addresses[0]",
        ),
        (
            "IPAddressPool",
            "addresses: [192.0.2]".to_owned(),
            "invalid-cidr",
            "spec.addresses[0]",
        ),
        (
            "Community",
            "communities: [{name: x, value: '1:2'}, {name: x, value: '1:3'}]".to_owned(),
            "duplicate-community",
            "spec.communities[1].value",
        ),
        (
            "L2Advertisement",
            "nodeSelectors: [{matchLabels: {'/': a}}]".to_owned(),
            "invalid-node-selector",
            "spec.nodeSelectors[0].matchLabels./",
        ),
        (
            "L2Advertisement",
            "preferredNodeSelectors: [{weight: 0, preference: {}}]".to_owned(),
            "invalid-weight",
            "spec.preferredNodeSelectors[0].weight",
        ),
        (
            "L2Advertisement",
            "unheardOf: true".to_owned(),
            "unknown-field",
            "spec.unheardOf",
        ),
        (
            "BGPAdvertisement",
            "aggregationLength: 23".to_owned(),
            "aggregation-too-short",
            "spec.aggregationLength",
        ),
        (
            "BGPAdvertisement",
            "aggregationLength: 33".to_owned(),
            "invalid-aggregation-length",
            "spec.aggregationLength",
        ),
        (
            "BGPAdvertisement",
            "aggregationLength: 24, serviceSelectors: [{}]".to_owned(),
            "conflict",
            "spec",
        ),
        (
            "BGPAdvertisement",
            "communities: ['large:1:2']".to_owned(),
            "invalid-community",
            "spec.communities[0]",
        ),
        (
            "BGPPeer",
            peer("vrf: red/blue"),
            "invalid-interface",
            "spec.vrf",
        ),
        (
            "BGPPeer",
            peer("interface: eth0"),
            "conflict",
            "spec.interface",
        ),
        (
            "BGPPeer",
            "myASN: 64512, peerASN: 64513, interface: 'eth0:1'".to_owned(),
            "invalid-interface",
            "spec.interface",
        ),
        (
            "BGPPeer",
            peer("holdTime: 2s"),
            "invalid-hold-time",
            "spec.holdTime",
        ),
        (
            "BGPPeer",
            peer("holdTime: -90s"),
            "invalid-hold-time",
            "spec.holdTime",
        ),
        (
            "BGPPeer",
            peer("holdTime: 90s, keepaliveTime: -30s"),
            "invalid-keepalive-time",
            "spec.keepaliveTime",
        ),
        (
            "BGPPeer",
            peer("holdTime: 3s, keepaliveTime: 4s"),
            "invalid-keepalive-time",
            "spec.keepaliveTime",
        ),
        (
            "BGPPeer",
            peer("connectTime: 0s"),
            "invalid-connect-time",
            "spec.connectTime",
        ),
        (
            "BGPPeer",
            peer("dynamicASN: external"),
            "conflict",
            "spec.dynamicASN",
        ),
        (
            "BGPPeer",
            peer("bfdProfile: none"),
            "unknown-bfd-profile",
            "spec.bfdProfile",
        ),
        (
            "BGPPeer",
            peer("passwordSecret: {name: none}"),
            "unknown-secret",
            "spec.passwordSecret.name",
        ),
        (
            "BGPPeer",
            peer("disableMP: true, dualStackAddressFamily: true"),
            "conflict",
            "spec.disableMP",
        ),
        (
            "BFDProfile",
            "receiveInterval: 5".to_owned(),
            "bfd-out-of-range",
            "spec.receiveInterval",
        ),
    ] {
        let version = if kind == "BGPPeer" {
            "v1beta2"
        } else {
            "v1beta1"
        };
        let errors = read(&[("v1beta1", "IPAddressPool", POOL), (version, kind, &spec)]);
        let errors = errors.unwrap_err();
        let first = errors.first();
        assert_eq!(
            (first.code, &*first.field),
            (code, field),
            "{spec}: {errors}"
        );
        assert_eq!(*first.path, format!("{kind} b"));
        assert_eq!((first.position.line, first.position.column > 1), (10, true));
    }
}

#[test]
fn reads_address_pools_of_0_13() {
    let mut new = read(&[
        ("v1beta1", "IPAddressPool", POOL),
        (
            "v1beta1",
            "IPAddressPool",
            "addresses: [198.51.100.0/24], autoAssign: false",
        ),
        ("v1beta1", "L2Advertisement", "ipAddressPools: [a]"),
        (
            "v1beta1",
            "BGPAdvertisement",
            "ipAddressPools: [b], localPref: 7",
        ),
    ]);
    let layer2 = format!("protocol: layer2, {POOL}");
    let bgp = "protocol: bgp, addresses: [198.51.100.0/24], autoAssign: false, bgpAdvertisements: [{localPref: 7}]";
    let old = read(&[
        ("v1beta1", "AddressPool", &layer2),
        ("v1beta1", "AddressPool", bgp),
    ]);
    new.as_mut()
        .unwrap()
        .l2_advertisements
        .edit(|all| all[0].name = "a".to_owned());
    assert_eq!(old, new);
    let errors = read(&[("v1beta1", "AddressPool", POOL)]).unwrap_err();
    assert_eq!(errors.first().code, "missing-protocol");
    // The error is about the object that exists, not about the advertisement that it stands for.
    let too_short =
        "protocol: bgp, addresses: [198.51.100.0/24], bgpAdvertisements: [{aggregationLength: 23}]";
    let errors = read(&[("v1beta1", "AddressPool", too_short)]).unwrap_err();
    let first = errors.first();
    assert_eq!(first.code, "aggregation-too-short");
    assert_eq!(&*first.path, "AddressPool a");
}

#[test]
fn zero_is_the_default_time_of_old_peers() {
    let old = format!("{PEER}, holdTime: 0s, keepaliveTime: 0s");
    assert_eq!(
        read(&[("v1beta1", "BGPPeer", &old)]),
        read(&[("v1beta2", "BGPPeer", PEER)])
    );
}

#[test]
fn all_errors_of_a_peer_are_reported() {
    let spec = format!("{PEER}, nodeSelectors: [{{matchLabels: {{rack: 1, edge: true}}}}]");
    let config = read(&[("v1beta2", "BGPPeer", &spec)]);
    assert_eq!(config.unwrap_err().diagnostics().count(), 2);
}

#[test]
fn warns_of_peers_that_do_not_exist() {
    let text = "\
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {name: left}
spec: {myASN: 64512, peerASN: 64513, peerAddress: 192.0.2.1}
---
apiVersion: metallb.io/v1beta1
kind: BGPAdvertisement
metadata: {name: all}
spec: {peers: [left, 192.0.2.1]}
";
    let documents = Document::parse_all(text).unwrap();
    let objects: Vec<_> = documents.iter().flat_map(Document::objects).collect();
    let validation = validate_resources(&objects, None);
    let [warning] = &validation.warnings[..] else {
        panic!("{:?}", validation.warnings);
    };
    assert_eq!(warning.code, "selects-nothing");
    assert_eq!(&*warning.field, "spec.peers[1]");
}

#[test]
fn label_sets_the_origin_of_routes() {
    for (value, origin, is_warned) in [
        ("incomplete", Origin::Incomplete, false),
        ("INCOMPLETE", Origin::Incomplete, false),
        ("igp", Origin::Igp, false),
        ("incomplet", Origin::Igp, true),
    ] {
        let text = format!(
            "{{apiVersion: metallb.io/v1beta1, kind: BGPAdvertisement, metadata: {{name: all, labels: {{ferrolb.io/origin: {value}}}}}}}"
        );
        let documents = Document::parse_all(&text).unwrap();
        let objects: Vec<_> = documents.iter().flat_map(Document::objects).collect();
        let validation = validate_resources(&objects, None);
        let codes: Vec<_> = validation
            .warnings
            .iter()
            .map(|warning| warning.code)
            .collect();
        assert_eq!(codes.contains(&"unknown-origin"), is_warned, "{value}");
        let config = validation.config.unwrap();
        assert_eq!(
            config.bgp_advertisements[0].native_origin, origin,
            "{value}"
        );
    }
}

#[test]
fn unknown_field_may_come_from_a_newer_metallb_unless_it_is_a_typo() {
    for (spec, is_newer) in [
        ("multiExitDiscriminator: 2", true),
        ("localPreff: 2", false),
    ] {
        let errors = read(&[("v1beta1", "BGPAdvertisement", spec)]).unwrap_err();
        let help = errors.first().help.as_deref().unwrap_or_default();
        assert_eq!(help.contains("newer MetalLB"), is_newer, "{errors}");
    }
}

#[test]
fn as_path_prepend_is_from_1_to_10() {
    for (spec, expected) in [
        ("", Some(0)),
        ("asPathPrepend: 1", Some(1)),
        ("asPathPrepend: 10", Some(10)),
        ("asPathPrepend: 0", None),
        ("asPathPrepend: 11", None),
        ("asPathPrepend: 257", None),
    ] {
        let result = read(&[("v1beta1", "BGPAdvertisement", spec)])
            .map(|config| config.bgp_advertisements[0].as_path_prepend)
            .map_err(|errors| (errors.first().code, errors.first().field.clone()));
        let error = ("invalid-as-path-prepend", "spec.asPathPrepend".into());
        assert_eq!(result, expected.ok_or(error), "{spec}");
    }
}
