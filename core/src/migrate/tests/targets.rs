//! What can be written in more than one way. `tests/golden/targets` has a case for each error.

use super::*;

#[test]
fn list_of_all_peers_is_like_an_empty_one() {
    let old = config(&format!(
        "peers: [{{{PEER}}}, {{{PEER}0}}]\naddress-pools: [{{name: a, protocol: bgp, addresses: [203.0.113.0/24]}}]"
    ));
    for (peers, differences) in [
        (["peer2", "peer1"], 0),
        (["peer1", "peer1"], 1),
        (["peer1", "typo"], 1),
    ] {
        let mut resources = convert(&old, &Options::default()).resources;
        resources[1]["spec"]["peers"] = json!(peers);
        assert_eq!(
            verify(&old, &resources, BgpType::Native).len(),
            differences,
            "{peers:?}"
        );
    }
}

#[test]
fn frr_peers_may_differ_if_no_node_can_match_both() {
    let rack = |rest: &str| format!("{{match-expressions: [{{key: rack, operator: {rest}}}]}}");
    let (a, b) = (rack("In, values: [a]"), rack("In, values: [b]"));
    for (one, other, is_accepted) in [
        (&a, &b, true),
        (&a, &rack("NotIn, values: [a]"), true),
        (&a, &rack("DoesNotExist"), true),
        (&rack("Exists"), &rack("DoesNotExist"), true),
        (&a, &rack("In, values: [b, a]"), false),
        (&a, &rack("NotIn, values: [b]"), false),
        (&a, &rack("Exists"), false),
        (&rack("NotIn, values: [a]"), &rack("DoesNotExist"), false),
        (&a, &b.replace("rack", "zone"), false),
        (&a, &format!("{b}, {a}"), false),
        (&a, &String::new(), false),
    ] {
        let text = format!(
            "bfd-profiles: [{{name: fast}}]\npeers: [{{{PEER}, node-selectors: [{one}]}}, {{{PEER}, node-selectors: [{other}]}}]"
        );
        let errors_for = |target| errors(&convert(&config(&text), &options(target, &[])));
        assert_eq!(errors_for("0.16.0").is_empty(), is_accepted, "{text}");
        assert_eq!(errors_for("0.15.3"), ["frr"], "{text}");
    }
}

/// In native mode, the ConfigMap's last advertisement of a route wins, but custom resources are merged.
#[test]
fn dual_stack_routes_of_native_speakers_are_kept_if_custom_resources_can_express_them() {
    for (advertisements, expected) in [
        (
            "{localpref: 7, communities: ['1:1']}, {aggregation-length: 24}, {aggregation-length-v6: 120}",
            &[][..],
        ),
        (
            "{localpref: 9}, {aggregation-length: 24, localpref: 1}, {aggregation-length-v6: 120, localpref: 9}, {aggregation-length: 25, aggregation-length-v6: 121, localpref: 2}, {aggregation-length: 26, aggregation-length-v6: 121, localpref: 3}",
            &["localpref"],
        ),
        (
            "{localpref: 7}, {aggregation-length: 24}",
            &["localpref", "not-equivalent"],
        ),
    ] {
        let config = config(&format!(
            "address-pools: [{{name: a, protocol: bgp, addresses: [192.0.2.0/24, '2001:db8::/120'], bgp-advertisements: [{advertisements}]}}]"
        ));
        let options = Options {
            current_mode: Some(BgpType::Native),
            ..Options::default()
        };
        assert_eq!(
            errors(&convert(&config, &options)),
            expected,
            "{advertisements}"
        );
    }
}
