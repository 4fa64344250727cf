use serde_json::{Value, json};

use super::convert::{Conversion, Options, convert, verify};
use super::reverse::{check_peers, reverse};
use super::{compare, to_yaml};
use crate::config::parse::tests::manifests;
use crate::config::parse::{parse, parse_resources, parse_with_settings};
use crate::config::{BgpType, Config};

mod pool_order;
mod rejections;
mod targets;

const PEER: &str = "my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1";

fn config(text: &str) -> Config {
    parse(text).unwrap()
}

fn options(target: &str, allow: &[&str]) -> Options {
    Options {
        target: target.parse().unwrap(),
        is_target_named: true,
        allow: allow.iter().map(ToString::to_string).collect(),
        ..Options::default()
    }
}

/// Codes of the problems that stop a conversion.
fn errors(conversion: &Conversion) -> Vec<&'static str> {
    let errors = conversion
        .problems
        .iter()
        .filter(|problem| problem.is_error);
    errors.map(|error| error.code).collect()
}

/// The `spec` of the first resource of a kind.
fn spec<'a>(conversion: &'a Conversion, kind: &str) -> &'a Value {
    let mut resources = conversion.resources.iter();
    &resources.find(|resource| resource["kind"] == kind).unwrap()["spec"]
}

#[test]
fn writes_manifests() {
    let config = config("
peers: [{my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1, password: '0123'}]
bgp-communities: {backup: '65000:10'}
address-pools:
- {name: My_Pool, protocol: layer2, addresses: [192.0.2.10-192.0.2.20]}
- {name: web, protocol: bgp, addresses: [198.51.100.0/24], bgp-advertisements: [{aggregation-length: 24, communities: [backup]}]}
");
    let conversion = convert(&config, &Options::default());
    assert_eq!(errors(&conversion), [""; 0]);
    assert_eq!(
        to_yaml(&conversion.resources, "lb"),
        "\
---
apiVersion: metallb.io/v1beta1
kind: Community
metadata:
  name: communities
  namespace: lb
spec:
  communities:
  - name: backup
    value: \"65000:10\"
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata:
  name: my-pool
  namespace: lb
spec:
  addresses:
  - 192.0.2.10-192.0.2.20
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata:
  name: web
  namespace: lb
spec:
  addresses:
  - 198.51.100.0/24
---
apiVersion: metallb.io/v1beta1
kind: BGPAdvertisement
metadata:
  name: bgpadvertisement1
  namespace: lb
spec:
  aggregationLength: 24
  communities:
  - backup
  ipAddressPools:
  - web
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata:
  name: l2advertisement1
  namespace: lb
spec:
  ipAddressPools:
  - my-pool
---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata:
  name: peer1
  namespace: lb
spec:
  holdTime: 1m30s
  myASN: 64512
  password: \"0123\"
  peerASN: 64513
  peerAddress: \"192.0.2.1\"
"
    );
}

#[test]
fn refuses_what_the_target_does_not_support() {
    let peers = |fields: &str| format!("peers: [{{{PEER}, {fields}}}]");
    let ipv6 = "address-pools: [{name: a, protocol: bgp, addresses: ['2001:db8::/120']}]";
    let localpref = "address-pools: [{name: a, protocol: bgp, addresses: [192.0.2.0/24], \
        bgp-advertisements: [{localpref: 1}, {localpref: 2, aggregation-length: 24}]}]";
    let echo = format!(
        "bfd-profiles: [{{name: a, echo-mode: true}}]\n{}\n{ipv6}",
        peers("bfd-profile: a")
    );
    let two_ids = format!(
        "peers: [{{{PEER}, router-id: 10.0.0.1}}, {{{PEER}, router-id: 10.0.0.2, keepalive-time: 1s}}]"
    );
    for (text, target, code) in [
        (peers("peer-port: 20179"), "0.16.1", "peer-port"),
        (peers("hold-time: 0s"), "0.14.8", "hold-time"),
        (peers("keepalive-time: 0s"), "0.14.8", "keepalive-time"),
        (
            localpref
                .replace("/24]", "/24, '2001:db8::/120']")
                .replace("localpref: 1", "localpref: 3"),
            "0.14.9",
            "localpref",
        ),
        (echo, "0.16.1", "echo-mode"),
        (two_ids, "0.16.1", "frr"),
    ] {
        let conversion = convert(&config(&text), &options(target, &[]));
        assert!(
            errors(&conversion).contains(&code),
            "{text}: {:?}",
            conversion.problems
        );
    }
    let native = Options {
        mode: Some(BgpType::Native),
        ..Options::default()
    };
    assert_eq!(errors(&convert(&config(ipv6), &native)), ["ipv6"]);
    assert_eq!(
        errors(&convert(&config(localpref), &Options::default())),
        [""; 0]
    );
}

#[test]
fn allow_accepts_only_the_named_difference() {
    let config = config(&format!("peers: [{{{PEER}, hold-time: 0s}}]"));
    let conversion = convert(&config, &options("0.14.8", &["keepalive-time"]));
    assert_eq!(errors(&conversion), ["hold-time"]);
    let conversion = convert(&config, &options("0.14.8", &["hold-time"]));
    assert_eq!(errors(&conversion), [""; 0]);
    assert_eq!(spec(&conversion, "BGPPeer")["holdTime"], "1m30s");
    // Resources that differ in anything else are refused.
    let expected = parse_resources(&conversion.resources, None).unwrap();
    assert_eq!(
        verify(&expected, &conversion.resources, BgpType::Native),
        []
    );
    let mut wrong = conversion.resources;
    wrong[0]["spec"]["password"] = "hunter2".into();
    let problems = verify(&expected, &wrong, BgpType::Native);
    assert!(
        matches!(&problems[..], [problem] if problem.is_error && problem.code == "not-equivalent")
    );
    assert!(!problems[0].message.contains("hunter2"), "{problems:?}");
}

#[test]
fn merges_advertisements_with_the_same_route() {
    let text = "address-pools: [{name: a, protocol: bgp, addresses: [192.0.2.0/24], bgp-advertisements: \
        [{localpref: 200, communities: ['1:1']}, {localpref: 100, communities: ['2:2']}]}]";
    for (mode, local_pref, communities) in [
        (BgpType::Native, 100, vec!["2:2"]),
        (BgpType::Frr, 200, vec!["1:1", "2:2"]),
    ] {
        let mode = Some(mode);
        let conversion = convert(
            &config(text),
            &Options {
                mode,
                ..Options::default()
            },
        );
        assert_eq!(errors(&conversion), [""; 0]);
        assert_eq!(conversion.resources.len(), 2);
        let advertisement = spec(&conversion, "BGPAdvertisement");
        assert_eq!(advertisement["localPref"], local_pref);
        assert_eq!(advertisement["communities"], json!(communities));
    }
}

#[test]
fn new_names_are_valid_and_unique() {
    let names = [
        "My_Pool", "my-pool", "9lives", "dot.ted", "sp ace", "tail_", "ns/a", "日本", "_",
    ];
    let pools = names.iter().enumerate().map(|(index, name)| {
        format!("- {{name: '{name}', protocol: layer2, addresses: [192.0.2.{index}/32]}}\n")
    });
    let config = config(&format!("address-pools:\n{}", pools.collect::<String>()));
    let conversion = convert(&config, &Options::default());
    let pools = conversion.resources.iter();
    let pools = pools.filter(|resource| resource["kind"] == "IPAddressPool");
    assert_eq!(
        pools
            .map(|pool| &pool["metadata"]["name"])
            .collect::<Vec<_>>(),
        [
            "my-pool-2",
            "my-pool",
            "9lives",
            "dot.ted",
            "sp-ace",
            "tail",
            "ns-a",
            "unnamed",
            "unnamed-2"
        ]
    );
    let codes: Vec<&str> = conversion
        .problems
        .iter()
        .map(|problem| problem.code)
        .collect();
    assert_eq!(codes, [&["pool-renamed"; 6][..], &["pool-order"]].concat());
}

#[test]
fn graceful_restart_and_both_families_need_frr_fields() {
    let text = format!(
        "peers: [{{{PEER}}}]\naddress-pools: [{{name: a, protocol: bgp, addresses: ['2001:db8::/120']}}]"
    );
    let settings = Some("bgp: {graceful-restart: 2m}");
    let config = parse_with_settings(&text, settings).unwrap();
    for (target, value) in [("0.16.1", Some(true)), ("0.14.5", None::<bool>)] {
        let conversion = convert(&config, &options(target, &[]));
        let peer = spec(&conversion, "BGPPeer");
        assert_eq!(peer["enableGracefulRestart"], json!(value));
        assert_eq!(peer["dualStackAddressFamily"], json!(value));
        let warned = conversion
            .problems
            .iter()
            .any(|problem| problem.code == "settings");
        assert_eq!(warned, value.is_none());
        let parsed = parse_resources(&conversion.resources, None).unwrap();
        let warnings = check_peers(&parsed, &parsed.settings);
        let code = if value.is_some() {
            "graceful-restart"
        } else {
            "address-family"
        };
        assert!(
            matches!(&warnings[..], [warning] if warning.code == code),
            "{warnings:?}"
        );
    }
}

#[test]
fn reverse_names_what_0_12_cannot_express() {
    let pool = "---\napiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {name: a}\nspec: {addresses: [192.0.2.0/24]}\n";
    let object = |kind: &str, spec: &str| {
        format!(
            "---\napiVersion: metallb.io/v1beta1\nkind: {kind}\nmetadata: {{name: b}}\nspec: {{{spec}}}\n"
        )
    };
    let layer2 = object("L2Advertisement", "");
    let read = |text: String| reverse(&manifests(&text).unwrap(), BgpType::Native).unwrap();
    let text = read(format!("{pool}{layer2}")).text;
    assert_eq!(
        text,
        "address-pools:\n- addresses:\n  - 192.0.2.0/24\n  name: a\n  protocol: layer2\n"
    );
    for (text, error) in [
        (pool.to_owned(), "pool a: no advertisement"),
        (
            format!("{pool}{layer2}{}", object("BGPAdvertisement", "")),
            "not by both",
        ),
        (
            format!("{pool}{}", object("L2Advertisement", "interfaces: [eth0]")),
            "no equivalent of interfaces",
        ),
        (
            format!("{pool}{}", object("L2Advertisement", "ipAddressPools: [c]")),
            "pool a: no advertisement",
        ),
        (
            format!("{pool}{}", object("BGPAdvertisement", "peers: [b]")),
            "no equivalent of peers",
        ),
        (
            object(
                "BGPPeer",
                "myASN: 64512, peerASN: 64513, peerAddress: 192.0.2.1, connectTime: 5s",
            ),
            "no equivalent of connectTime",
        ),
    ] {
        let errors = read(text).differences;
        assert!(errors[0].contains(error), "{errors:?}");
    }
}

#[test]
fn differences_name_the_values_as_a_user_writes_them() {
    let config = |peer: &str| {
        let text = "peers: [{my-asn: 1, peer-asn: 2, peer-address: 192.0.2.1PEER}]";
        parse(&text.replace("PEER", peer)).unwrap()
    };
    let other = ", source-address: 10.0.0.7, hold-time: 90s, node-selectors: \
                 [{match-expressions: [{key: rack, operator: NotIn, values: [b, a]}]}], password: hunter2";
    let found = compare::differences(&config(""), &config(other), BgpType::Native);
    assert_eq!(
        found,
        [
            "peer 192.0.2.1, node-selectors: all nodes in the ConfigMap, rack notin (a,b) in the resources",
            "peer 192.0.2.1, password differs",
            "peer 192.0.2.1, source-address: none in the ConfigMap, 10.0.0.7 in the resources",
        ]
    );
}

#[test]
fn warning_names_the_default_mode_of_the_target_and_how_to_change_it() {
    let router_ids = format!(
        "peers: [{{{PEER}, router-id: 192.0.2.11}}, {{{}, router-id: 192.0.2.12}}]",
        PEER.replace("2.1", "2.2")
    );
    let bfd = format!("peers: [{{{PEER}}}]\nbfd-profiles: [{{name: fast}}]");
    for (text, target, parts) in [
        (
            &router_ids,
            "0.16",
            &[
                "FRR-K8s mode by default",
                "router-id",
                "frrk8s.enabled=false",
                "metallb-native.yaml",
            ][..],
        ),
        (
            &router_ids,
            "0.15",
            &["FRR mode by default", "speaker.frr.enabled=false"],
        ),
        (&router_ids, "0.13.9", &[]),
        (
            &bfd,
            "0.13.9",
            &[
                "native mode by default",
                "speaker.frr.enabled=true",
                "metallb-frr.yaml",
            ],
        ),
        (&bfd, "0.16", &[]),
    ] {
        let problems = convert(&config(text), &options(target, &[])).problems;
        let warning = problems.iter().find(|problem| problem.code == "bgp-mode");
        let message = warning.map_or("", |warning| &warning.message);
        assert_eq!(message.is_empty(), parts.is_empty(), "{target}: {message}");
        assert!(parts.iter().all(|part| message.contains(part)), "{message}");
    }
}

#[test]
fn renamed_pool_is_compared_with_its_successor() {
    let pools = |pools: &[(&str, &str, &str)]| {
        let entries: Vec<String> = pools
            .iter()
            .map(|(name, addresses, more)| {
                format!("{{name: {name}, protocol: layer2, addresses: [{addresses}], {more}}}")
            })
            .collect();
        config(&format!("address-pools: [{}]", entries.join(", ")))
    };
    let old = pools(&[("old", "203.0.113.0/24", "avoid-buggy-ips: true")]);
    let (first, second) = ("203.0.113.0/25", "203.0.113.128/25");
    for (new, expected) in [
        (
            &[("new", "203.0.113.0/24", "")][..],
            &["old is renamed to new", "old, avoid-buggy-ips"][..],
        ),
        (
            &[("new", first, "avoid-buggy-ips: true")],
            &["old is renamed to new", "old, addresses"],
        ),
        (
            &[("new", "192.0.2.0/24", "")],
            &["old is only in", "new is only in"],
        ),
        (
            &[("one", first, ""), ("two", second, "")],
            &["old is only in", "one is only in", "two is only in"],
        ),
    ] {
        let differences = compare::differences(&old, &pools(new), BgpType::Native);
        assert_eq!(differences.len(), expected.len(), "{differences:?}");
        for (difference, part) in differences.iter().zip(expected) {
            assert!(difference.contains(part), "{differences:?}");
        }
    }
}
