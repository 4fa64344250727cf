//! Cases that `tests/golden/config` does not cover.

use std::fmt::Write as _;

use proptest::prelude::*;

use ferrolb_compat::raw::Peer;
use ferrolb_compat::yaml::Document;
use ferrolb_compat::yaml::decode::Record as _;

use super::{parse, request_help, validate, validate_resources};
use crate::config::error::ConfigError;
use crate::config::{BgpType, Config};

/// Parses the custom resources in a text with manifests.
pub(crate) fn manifests(text: &str) -> Result<Config, ConfigError> {
    let documents = Document::parse_all(text).unwrap();
    let objects: Vec<_> = documents.iter().flat_map(Document::objects).collect();
    validate_resources(&objects, None)
        .with_peer_errors()
        .result()
}

const MODES: [Option<BgpType>; 3] = [Some(BgpType::Native), Some(BgpType::Frr), None];

fn peer(fields: &str) -> String {
    format!("peers:\n- my-asn: 64512\n  peer-asn: 64513\n  peer-address: 192.0.2.1\n  {fields}\n")
}

fn bgp_pool(fields: &str) -> String {
    format!("address-pools:\n- name: p\n  protocol: bgp\n  {fields}\n")
}

fn layer2_pool(addresses: &str) -> String {
    format!("address-pools: [{{name: p, protocol: layer2, addresses: [{addresses}]}}]")
}

fn valid(text: &str) -> Config {
    parse(text).unwrap_or_else(|error| panic!("{text}\n{error}"))
}

fn is_valid(text: &str) -> bool {
    parse(text).is_ok()
}

#[test]
fn errors_contain_field_and_position() {
    for (text, line, path, code) in [
        (
            peer("hold-time: 2s"),
            5,
            "peers[0].hold-time",
            "invalid-hold-time",
        ),
        (
            peer("hold-time: 90"),
            5,
            "peers[0].hold-time",
            "invalid-hold-time",
        ),
        (
            peer("router-id: x"),
            5,
            "peers[0].router-id",
            "invalid-router-id",
        ),
        (
            peer("bfd-profile: x"),
            5,
            "peers[0].bfd-profile",
            "unknown-bfd-profile",
        ),
        (
            bgp_pool("addresses: []"),
            4,
            "address-pools[0].addresses",
            "no-addresses",
        ),
        (
            bgp_pool("addresses: [192.0.2.7]"),
            4,
            "address-pools[0].addresses[0]",
            "invalid-cidr",
        ),
        (
            "bgp-communities: {x: 1:70000}".to_owned(),
            1,
            "bgp-communities.x",
            "invalid-community",
        ),
    ] {
        let error = parse(&text).unwrap_err();
        let first = error.first();
        assert_eq!(
            (first.position.line, &*first.path, first.code),
            (line, path, code),
            "{error}"
        );
    }
}

#[test]
fn reports_an_error_for_each_peer_and_pool() {
    let text = "peers:\n- my-asn: 1\n- my-asn: 2\naddress-pools:\n- name: a\n- {name: b, protocol: layer2, addresses: [192.0.2.0/24]}\n\
                - {name: b, protocol: layer2, addresses: [192.0.3.0/24]}\n\
                - {name: c, protocol: layer2, addresses: [192.0.4.1, 192.0.4.2]}\n";
    let errors = validate(text, None, None).errors;
    let codes: Vec<_> = errors.iter().map(|error| error.code).collect();
    assert_eq!(
        codes,
        [
            "missing-peer-asn",
            "missing-peer-asn",
            "no-addresses",
            "duplicate-pool",
            "invalid-cidr",
            "invalid-cidr"
        ]
    );
}

#[test]
fn messages_never_contain_passwords() {
    for fields in [
        "password: hunter2\n  hold-time: x",
        "password: [hunter2]",
        "password: hunter2\n  password: hunter2",
        "Password: hunter2",
        "password: \"hunter2",
        "password: !!int hunter2",
        // A line that is indented too far belongs to the value before it.
        "  password:hunter2",
        "source-address: 192.0.2.1\n    password:hunter2",
        "router-id: 192.0.2.1\n    password:hunter2",
        "hold-time: 90s\n    password:hunter2",
        "keepalive-time: 30s\n    password:hunter2",
        "peer-port: 179\n    password:hunter2",
        "router-id:\n    password:hunter2",
        "node-selectors: [{match-labels: {a: b, password hunter2}}]",
        "node-selectors: [{match-labels: {a: b c, password:hunter2}}]",
        "node-selectors:\n  - match-expressions:\n    - key: a\n      operator: In\n        password hunter2",
        "node-selectors:\n  - match-expressions:\n    - key: a\n        password hunter2\n      operator: In",
        "node-selectors:\n  - match-expressions: [{key: a, operator: In, values: [x password hunter2]}]",
    ] {
        assert_ne!(count_errors_without_password(&peer(fields)), 0, "{fields}");
    }
    let required = [
        ("my-asn", "1"),
        ("peer-asn", "2"),
        ("peer-address", "192.0.2.1"),
    ];
    for [_, field, _] in Peer::FIELDS {
        let others = required.iter().filter(|(name, _)| name != field);
        let others: String = others
            .map(|(name, value)| format!("  {name}: {value}\n"))
            .collect();
        for rest in ["password hunter2", "password:hunter2"] {
            let text = format!("peers:\n- {field}: x\n    {rest}\n{others}");
            count_errors_without_password(&text);
        }
    }
}

fn count_errors_without_password(text: &str) -> usize {
    let errors = MODES.map(|mode| validate(text, None, mode).errors).concat();
    for error in &errors {
        assert!(!error.to_string().contains("hunter2"), "{text}\n{error}");
    }
    errors.len()
}

/// A script may write a file instead of a value. Anyone can read `/problems`.
#[test]
fn errors_quote_only_the_beginning_of_long_texts() {
    let long = "x".repeat(100_000);
    for text in [
        layer2_pool(&long),
        layer2_pool("10.0.0.0").replace("name: p", &format!("name: {long}")),
        bgp_pool(&format!("{long}: 1")),
        bgp_pool(&format!("bgp-advertisements: [{{communities: [{long}]}}]")),
        peer(&format!("bfd-profile: {long}")),
        format!("bgp-communities: {{{long}: 1}}"),
    ] {
        let error = parse(&text).unwrap_err().to_string();
        assert!(error.len() < 3_000, "{}: {error:.300}", error.len());
    }
}

#[test]
fn reports_too_many_cidrs_once() {
    // Each range needs 190 CIDRs.
    let ranges: String = (0..3_000)
        .map(|n| format!("2001:{n:x}::1-2001:{n:x}:ffff:ffff:ffff:ffff:ffff:fffe,"))
        .collect();
    let pool = |name| format!("- {{name: {name}, protocol: layer2, addresses: [{ranges}]}}\n");
    let text = format!("address-pools:\n{}{}", pool("a"), pool("b"));
    let errors = validate(&text, None, None).errors;
    let codes: Vec<_> = errors.iter().map(|error| error.code).collect();
    assert_eq!(codes, ["too-large"]);
}

#[test]
fn names_the_way_out() {
    let twice = "- {my-asn: 1, peer-asn: 2, peer-address: 192.0.2.1}\n".repeat(2);
    for (text, code, help) in [
        (format!("peers:\n{twice}"), "duplicate-peer", "peers[0]"),
        (
            peer("").replace("192.0.2.1", "fe80::1%eth0") + &bgp_pool("addresses: [192.0.2.0/24]"),
            "invalid-peer-address",
            "fe80::1,",
        ),
    ] {
        let validation = validate(&text, None, None);
        let [error] = &*validation.errors else {
            panic!("{:?}", validation.errors)
        };
        assert_eq!(error.code, code);
        assert!(
            error.help.as_deref().unwrap_or_default().contains(help),
            "{error}"
        );
        // Such as that there are no peers.
        assert_eq!(validation.warnings, []);
    }
}

#[test]
fn corrects_requested_addresses() {
    for (text, is_list, expected) in [
        ("\"192.0.2.1\"", true, "192.0.2.1"),
        ("[192.0.2.1]", false, "192.0.2.1"),
        ("192.0.2.1/32", true, "192.0.2.1"),
        ("192.0.2.1\u{a0}", false, "192.0.2.1"),
        ("192.0.2.1;2001:db8::1", true, "192.0.2.1,2001:db8::1"),
        ("192.0.2.1 2001:db8::1", true, "192.0.2.1,2001:db8::1"),
        ("192.0.2.1-192.0.2.9", true, "range"),
        ("${LB_IP}", false, "variable"),
        ("192.0.2.1x", false, "one IPv4 or IPv6 address"),
        ("lb.example.com", true, "separated by commas"),
    ] {
        let help = request_help(text, is_list);
        assert!(help.contains(expected), "{text}: {help}");
    }
}

#[test]
fn checks_node_selectors_like_kubernetes() {
    for (selector, is_ok) in [
        ("{}", true),
        ("{match-labels: {a.b/c: x}}", true),
        ("{match-labels: {a: ''}}", true),
        ("{match-labels: {-a: x}}", false),
        ("{match-labels: {a/b/c: x}}", false),
        ("{match-labels: {A.b/c: x}}", false),
        ("{match-labels: {a: 'b c'}}", false),
        (
            "{match-expressions: [{key: a, operator: In, values: [x]}]}",
            true,
        ),
        ("{match-expressions: [{key: a, operator: In}]}", false),
        (
            "{match-expressions: [{key: a, operator: Exists, values: [x]}]}",
            false,
        ),
        ("{match-expressions: [{key: a, operator: exists}]}", false),
    ] {
        let text = peer(&format!("node-selectors: [{selector}]"));
        assert_eq!(is_valid(&text), is_ok, "{selector}");
    }
}

#[test]
fn splits_ranges_into_fewest_cidrs() {
    for (range, expected) in [
        ("0.0.0.0-255.255.255.255", "0.0.0.0/0"),
        (
            "192.0.2.1-192.0.2.6",
            "192.0.2.1/32 192.0.2.2/31 192.0.2.4/31 192.0.2.6/32",
        ),
        (
            "2001:db8::ff-2001:db8::100",
            "2001:db8::ff/128 2001:db8::100/128",
        ),
        ("::ffff:192.0.2.0 - 192.0.2.1", "192.0.2.0/31"),
        ("192.0.2.1-2001:db8::1", ""),
    ] {
        let config = valid(&layer2_pool(&format!("'{range}'")));
        let addresses: Vec<_> = config.pools[0]
            .addresses
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(addresses.join(" "), expected, "{range}");
    }
}

#[test]
fn rejects_routes_larger_than_an_entry() {
    for (addresses, advertisement, is_ok) in [
        ("192.0.2.0/24", "aggregation-length: 24", true),
        ("192.0.2.0/24", "aggregation-length: 23", false),
        (
            "192.0.2.0/25, 192.0.2.128/26",
            "aggregation-length: 25",
            false,
        ),
        ("192.0.2.1-192.0.2.254", "aggregation-length: 26", true),
        ("192.0.2.1-192.0.2.254", "aggregation-length: 25", false),
        ("2001:db8::/64", "aggregation-length: 1", true),
        ("2001:db8::/64", "aggregation-length-v6: 63", false),
        ("192.0.2.0/24", "aggregation-length: 33", false),
        ("2001:db8::/64", "aggregation-length: -1", true),
    ] {
        let text = format!("addresses: [{addresses}]\n  bgp-advertisements: [{{{advertisement}}}]");
        assert_eq!(
            is_valid(&bgp_pool(&text)),
            is_ok,
            "{addresses} {advertisement}"
        );
    }
}

#[test]
fn rejects_overlapping_addresses() {
    for (first, second, is_ok) in [
        ("192.0.2.0/24", "192.0.2.0/24", false),
        ("192.0.2.0/24", "192.0.2.128/25", false),
        ("192.0.2.128/25", "192.0.2.0/24", false),
        ("192.0.2.0/25", "192.0.2.128/25", true),
        ("0.0.0.0/0", "::/0", true),
        // Deviation: MetalLB does not detect this overlap.
        ("192.0.2.16/28", "::ffff:192.0.2.0/120", false),
    ] {
        let text = layer2_pool(&format!("'{first}', '{second}'"));
        assert_eq!(is_valid(&text), is_ok, "{first} {second}");
    }
}

#[test]
fn explains_invalid_addresses() {
    for (text, cause, fix) in [
        ("198.51.100.7", "no prefix length", "198.51.100.7/32"),
        ("2001:db8::7", "no prefix length", "2001:db8::7/128"),
        ("198.51.100.1\u{2013}198.51.100.9", "U+2013", "hyphen"),
        ("198.51.100.0/28`", "U+0060", "remove it"),
        ("198.51.100.0/28\u{a0}", "U+00A0", "remove it"),
        ("198.51.100.1,198.51.100.9", "U+002C", "two list items"),
        ("$(LB_RANGE)", "$(LB_RANGE) was not replaced", "variable"),
        (
            "{{ lb_start }}-{{ lb_end }}",
            "was not replaced",
            "variable",
        ),
        (
            "198.51.100.10-20",
            "not an IP",
            "198.51.100.10-198.51.100.20",
        ),
        (
            "198.51.100.9-198.51.100.1",
            "is after",
            "198.51.100.1-198.51.100.9",
        ),
        ("198.51.100.0/255.255.255.0", "netmask", "198.51.100.0/24"),
        ("198.51.100.0/33", "0 to 32", ""),
        ("lb.example.com", "not an IP address", ""),
        ("-", "the range is empty", ""),
    ] {
        let error = parse(&layer2_pool(&format!("\"{text}\""))).unwrap_err();
        let first = error.first();
        assert_eq!(first.code, "invalid-cidr");
        assert!(first.message.contains(cause), "{text}: {error}");
        let help = first.help.as_deref().unwrap_or_default();
        assert!(
            help.contains(fix) && help.is_empty() == fix.is_empty(),
            "{text}: {error}"
        );
    }
}

#[test]
fn overlapping_ranges_are_shown_as_written() {
    let text = "address-pools:
- {name: a, protocol: layer2, addresses: [198.51.100.16/28]}
- {name: b, protocol: layer2, addresses: [198.51.100.25-198.51.100.30]}
";
    let error = parse(text).unwrap_err().first().message.clone();
    assert!(
        error.contains("\"198.51.100.25-198.51.100.30\" in pool \"b\""),
        "{error}"
    );
    assert!(
        error.contains("\"198.51.100.16/28\" in pool \"a\""),
        "{error}"
    );
}

#[test]
fn hints_name_the_valid_alternative() {
    let community = "addresses: [192.0.2.0/24]\n  bgp-advertisements: [{communities: [backups]}]\nbgp-communities: {backup: '1:2'}";
    for (text, hint) in [
        (bgp_pool(community), "backup"),
        (bgp_pool("localpref: 100"), "bgp-advertisements"),
        (layer2_pool("[~]"), "empty"),
    ] {
        let error = parse(&text).unwrap_err();
        let first = error.first();
        let help = first.help.as_deref().unwrap_or_default();
        assert!(
            help.contains(hint) || first.message.contains(hint),
            "{error}"
        );
    }
}

#[test]
fn refuses_a_first_line_that_is_indented() {
    // Otherwise the rest is another document, and the first one has no pools.
    let text = " address-pools:\n- {name: a, protocol: layer2, addresses: [192.0.2.0/30]}\n";
    let error = parse(text).unwrap_err().to_string();
    assert!(
        error.contains("line 2, column 1: wrong indentation"),
        "{error}"
    );
}

#[test]
fn exchanges_the_ends_of_a_range_only_if_that_is_plausible() {
    for (range, advice) in [
        ("192.0.2.20-192.0.2.10", "write 192.0.2.10-192.0.2.20"),
        ("192.186.1.10-192.168.1.20", ""),
        ("fd00:1::40-df00:1::49", ""),
    ] {
        let error = parse(&layer2_pool(range)).unwrap_err().to_string();
        assert!(error.contains("is after the end IP"), "{error}");
        assert_eq!(error.contains("write"), !advice.is_empty(), "{error}");
        assert!(error.contains(advice), "{error}");
    }
}

#[test]
fn says_where_a_field_belongs() {
    for (field, place) in [
        ("node-selectors: []", "an item of `peers`"),
        ("localpref: 1", "`bgp-advertisements`"),
        ("hold-time: 9s", "an item of `peers`"),
        ("adresses: []", "did you mean `addresses`"),
        ("tolerations: []", ""),
    ] {
        let error = parse(&bgp_pool(field)).unwrap_err().to_string();
        assert!(
            error.contains("unknown field") && error.contains(place),
            "{error}"
        );
        assert_eq!(
            error.contains("belongs") || error.contains("did you"),
            !place.is_empty()
        );
    }
}

#[test]
fn warns_about_probable_mistakes() {
    for (text, expected) in [
        (layer2_pool("192.0.2.0/30"), vec![]),
        (layer2_pool("192.0.2.9/29"), vec!["host-bits"]),
        (layer2_pool("192.0.2.1-2001:db8::1"), vec!["mixed-range"]),
        (layer2_pool("2001:db8::1 - 192.0.2.1"), vec!["mixed-range"]),
        (layer2_pool("192.0.2.1-::ffff:192.0.2.9"), vec![]),
        (
            peer(&format!("password: {}", "x".repeat(81))) + &layer2_pool("198.51.100.0/29"),
            vec!["long-password"],
        ),
        (
            peer(r#"password: "example\n""#) + &layer2_pool("198.51.100.0/29"),
            vec!["password-line-break"],
        ),
        (
            peer(r#"password: "example\r\n""#) + &layer2_pool("198.51.100.0/29"),
            vec!["password-line-break"],
        ),
        (
            peer("password: two words") + &layer2_pool("198.51.100.0/29"),
            vec![],
        ),
        (bgp_pool("addresses: [192.0.2.8/29]"), vec!["no-peers"]),
        (String::new(), vec!["no-pools"]),
        ("# address-pools: []\n".to_owned(), vec!["no-pools"]),
        (
            peer("") + &layer2_pool("192.0.2.0/29"),
            vec!["contains-host"],
        ),
        (
            "peers: []\n---\nmore: 1\n".to_owned(),
            vec!["ignored-document", "no-pools"],
        ),
    ] {
        let validation = validate(&text, None, None);
        let codes: Vec<_> = validation
            .warnings
            .iter()
            .map(|warning| warning.code)
            .collect();
        assert_eq!(codes, expected, "{text}");
        assert!(validation.config.is_some());
    }
}

#[test]
fn parses_large_documents_quickly() {
    let mut ranges = String::from("address-pools:\n- name: p\n  protocol: layer2\n  addresses:\n");
    for number in 0..5_000 {
        let (high, low) = (number / 250, number % 250);
        writeln!(ranges, "  - 10.{high}.{low}.1-10.{high}.{low}.254").unwrap();
    }
    assert_eq!(valid(&ranges).pools[0].addresses.len(), 5_000 * 14);
    let advertisements: String = (0..8_000).map(|n| format!("{{localpref: {n}}},")).collect();
    let text = format!("addresses: [192.0.2.0/24]\n  bgp-advertisements: [{advertisements}]");
    assert_eq!(valid(&bgp_pool(&text)).bgp_advertisements.len(), 8_000);
}

proptest! {
    #[test]
    fn handles_any_text_without_panic(
        text in "(peers:|address-pools:|bfd-profiles:|- |  |name: |my-asn: |peer-asn: |peer-address: |hold-time: |addresses: |protocol: |bgp|layer2|192\\.0\\.2\\.[0-9]|/2[0-9]|-|[\\[\\]{},&*~\n'\"]|[a-z0-9:.]{1,4}){0,50}"
    ) {
        for mode in MODES {
            let validation = validate(&text, Some(&text), mode);
            prop_assert_eq!(validation.config.is_some(), validation.errors.is_empty());
            for diagnostic in validation.errors.iter().chain(&validation.warnings) {
                prop_assert!(!diagnostic.to_string().contains('\n'));
            }
        }
    }
}

#[test]
fn pool_that_no_speaker_would_announce_is_no_mistake_with_controller_only() {
    let config = "address-pools: [{name: routed, protocol: bgp, addresses: [192.0.2.0/28]}]";
    let pool = serde_json::json!({
        "apiVersion": "metallb.io/v1beta1", "kind": "IPAddressPool",
        "metadata": {"name": "routed"}, "spec": {"addresses": ["192.0.2.0/28"]},
    });
    for (settings, expected) in [(None, 1), (Some("controller-only: true"), 0)] {
        let of_config_map = super::validate(config, settings, None);
        let of_resources = super::validate_values(std::slice::from_ref(&pool), settings);
        assert_eq!(of_config_map.warnings.len(), expected);
        assert_eq!(of_resources.warnings.len(), expected);
    }
}
