use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::{Config as ProptestConfig, RngSeed};

use super::fields::SECTIONS;
use super::paths::section_names;
use super::values::parse_duration;
use crate::config::Config;
use crate::config::parse::{parse_with_settings, validate};
use crate::config::settings::{Defaults, PeerSettings, Settings};

/// Two peers with the same address, and a link-local one.
const CONFIG: &str = "peers:
- {my-asn: 64512, peer-asn: 64513, peer-address: 192.0.2.1}
- {my-asn: 64512, peer-asn: 64514, peer-address: 192.0.2.1, peer-port: 1179}
- {my-asn: 64512, peer-asn: 64513, peer-address: 'fe80::1'}
address-pools:
- {name: a, protocol: layer2, addresses: [198.51.100.0/24]}
";

fn valid(settings: &str) -> Config {
    parse_with_settings(CONFIG, Some(settings)).unwrap()
}

#[test]
fn absent_settings_have_defaults() {
    for settings in ["", "bgp: {}\nlayer2:\ngossip: {fast-detection: ~}\n"] {
        let config = valid(settings);
        assert_eq!(config.settings, Settings::default());
        assert_eq!(
            config.settings.bgp.of(&config.peers[0]),
            &PeerSettings::default()
        );
    }
}

#[test]
fn defaults_of_metallb_turn_off_all_additions_but_conflict_detection() {
    let one_by_one = valid(
        "layer2: {handover: false, prefer-reachable: false, test-addresses: false}
gossip: {fast-detection: false}
failover: {dead-nodes: false, network-unavailable-hold-down: 0, reboot-hold-down: 0}
",
    );
    let expected = Settings {
        defaults: Defaults::Metallb,
        ..one_by_one.settings
    };
    assert_eq!(valid("defaults: MetalLB").settings, expected);
    assert_eq!(valid("defaults: ferrolb").settings, Settings::default());
    assert!(parse_with_settings(CONFIG, Some("defaults: metalb")).is_err());
}

#[test]
fn explicit_settings_win_over_the_defaults_of_metallb() {
    let config = valid(
        "defaults: metallb
layer2: {handover: true}
gossip: {fast-detection: true}
failover: {reboot-hold-down: 5s}
",
    );
    let settings = config.settings;
    assert!(settings.layer2.handover_timeout.is_some() && !settings.layer2.tests_addresses);
    assert_eq!(settings.fast_detection, Some(true));
    assert_eq!(settings.reboot_hold_down, Some(Duration::from_secs(5)));
}

#[test]
fn peer_entries_override_general_settings() {
    let config = valid(
        "bgp:
  graceful-restart: 2m
  graceful-shutdown: 500ms
  ttl-security: 2
  as-path-prepend: 10
  weight-by-pods: true
  peers:
  - {peer-address: 192.0.2.1, graceful-restart: 0, enabled: no, bfd-multihop: yes, as-path-prepend: 0}
  - {peer-address: 192.0.2.1, peer-port: 1179, graceful-restart: 90.9s, graceful-shutdown: 0, ttl-security: 254}
  - {peer-address: 'fe80::1', interface: eth0, ttl-security: 0}
layer2: {interfaces: [eth0, br-lan], refresh-interval: 10s, ownership: Sticky, ping: true, test-addresses: false}
gossip: {fast-detection: false}
failover: {dead-nodes: false}
assignment: {remember-released: true, pools: [{name: a, share: ports}]}
",
    );
    assert!(config.pools[0].share_ports);
    assert_eq!(config.settings.layer2.interfaces, ["eth0", "br-lan"]);
    let refresh = config.settings.layer2.refresh_interval;
    assert_eq!(refresh, Some(Duration::from_secs(10)));
    assert!(config.settings.layer2.answers_ping && !config.settings.layer2.tests_addresses);
    assert!(config.settings.layer2.is_sticky && config.settings.remember_released);
    assert_eq!(config.settings.fast_detection, Some(false));
    assert!(!config.settings.dead_nodes && config.settings.bgp.weight_by_pods);
    let general = PeerSettings {
        graceful_restart: Some(Duration::from_secs(120)),
        graceful_shutdown: Some(Duration::from_millis(500)),
        ttl_security: Some(2),
        as_path_prepend: 10,
        ..PeerSettings::default()
    };
    let expected = [
        PeerSettings {
            is_disabled: true,
            graceful_restart: None,
            bfd_multihop: Some(true),
            as_path_prepend: 0,
            ..general.clone()
        },
        PeerSettings {
            graceful_restart: Some(Duration::from_secs(90)),
            graceful_shutdown: None,
            ttl_security: Some(254),
            ..general.clone()
        },
        PeerSettings {
            ttl_security: None,
            interface: Some("eth0".into()),
            ..general
        },
    ];
    for (peer, expected) in config.peers.iter().zip(&expected) {
        assert_eq!(config.settings.bgp.of(peer), expected);
    }
}

#[test]
fn errors_contain_key_and_field() {
    for (settings, path, code) in [
        (
            "layer2: {on-link-subnets: [192.0.2.0/24, 192.0.2.1]}",
            "layer2.on-link-subnets[1]",
            "invalid-cidr",
        ),
        (
            "bgp: {graceful-restart: 4096s}",
            "bgp.graceful-restart",
            "invalid-duration",
        ),
        (
            "bgp: {graceful-restart: 999ms}",
            "bgp.graceful-restart",
            "invalid-duration",
        ),
        (
            "bgp: {graceful-restart: 120}",
            "bgp.graceful-restart",
            "invalid-duration",
        ),
        (
            "bgp: {graceful-shutdown: 1001ms}",
            "bgp.graceful-shutdown",
            "invalid-duration",
        ),
        (
            "bgp: {graceful-shutdown: -1s}",
            "bgp.graceful-shutdown",
            "invalid-duration",
        ),
        (
            "bgp: {ttl-security: 255}",
            "bgp.ttl-security",
            "invalid-ttl-security",
        ),
        (
            "bgp: {as-path-prepend: 11}",
            "bgp.as-path-prepend",
            "invalid-as-path-prepend",
        ),
        (
            "bgp: {peers: [{peer-address: 192.0.2.9}]}",
            "bgp.peers[0].peer-address",
            "unknown-peer",
        ),
        (
            "bgp: {peers: [{peer-address: 192.0.2.1, peer-port: 180}]}",
            "bgp.peers[0].peer-address",
            "unknown-peer",
        ),
        (
            "bgp: {peers: [{peer-address: 192.0.2.1}, {peer-address: 192.0.2.1}]}",
            "bgp.peers[1].peer-address",
            "duplicate-peer",
        ),
        (
            "bgp: {peers: [{peer-address: 192.0.2.1, interface: eth0}]}",
            "bgp.peers[0].interface",
            "invalid-interface",
        ),
        (
            "layer2: {interfaces: [eth0, eth0/1]}",
            "layer2.interfaces[1]",
            "invalid-interface",
        ),
        (
            "layer2: {refresh-interval: 9s}",
            "layer2.refresh-interval",
            "invalid-duration",
        ),
        (
            "layer2: {refresh-interval: 61m}",
            "layer2.refresh-interval",
            "invalid-duration",
        ),
        (
            "layer2: {ownership: stick}",
            "layer2.ownership",
            "invalid-ownership",
        ),
        (
            "gossip: {fastDetection: true}",
            "gossip.fastDetection",
            "unknown-field",
        ),
        ("bgp: 5", "bgp", "wrong-type"),
    ] {
        let error = parse_with_settings(CONFIG, Some(settings)).unwrap_err();
        let first = error.first();
        assert_eq!((&*first.path, first.code), (path, code), "{error}");
        assert!(
            error
                .to_string()
                .starts_with("data.ferrolb: line 1, column "),
            "{error}"
        );
    }
}

/// Users can go back to this release after they have used a later one.
#[test]
fn fields_of_later_releases_are_warnings() {
    let settings = "bgp:
  new: {ping: true}
  ttl-security: 2
  peers: [{peer-address: 192.0.2.1, priority: 5, enabled: false}]
assignment: {pools: [{name: a, share: ports, weight: 3}]}
telemetry: [1, 2]
layer2: {ping: true}
";
    let fields = [
        "bgp.new",
        "bgp.peers[0].priority",
        "assignment.pools[0].weight",
        "telemetry",
    ];
    let validation = validate(CONFIG, Some(settings), None);
    let warnings = validation.warnings.iter();
    let unknown = warnings.filter(|warning| warning.code == "unknown-field");
    let unknown: Vec<_> = unknown
        .map(|warning| (warning.key, &*warning.path))
        .collect();
    assert_eq!(unknown, fields.map(|field| ("ferrolb", field)));
    let config = valid(settings);
    assert_eq!(config.settings.unknown, fields);
    assert!(config.settings.layer2.answers_ping && config.pools[0].share_ports);
    assert!(config.settings.bgp.of(&config.peers[0]).is_disabled);
    assert_eq!(config.settings.bgp.general.ttl_security, Some(2));
}

/// It must not switch on what the user has switched off.
#[test]
fn misspelt_and_misplaced_fields_are_errors() {
    for (settings, path, help) in [
        (
            "failover: {dead-node: false}",
            "failover.dead-node",
            "`dead-nodes`",
        ),
        (
            "failover: {deadNodes: false}",
            "failover.deadNodes",
            "`dead-nodes`",
        ),
        ("fail-over: {dead-nodes: false}", "fail-over", "`failover`"),
        ("dead-nodes: false", "dead-nodes", "`failover.dead-nodes`"),
        (
            "layer2: {dead_nodes: false}",
            "layer2.dead_nodes",
            "`failover.dead-nodes`",
        ),
        ("bpg: {peers: []}", "bpg", "`bgp`"),
        (
            "bgp: {peers: [{peer-address: 192.0.2.1, enable: false}]}",
            "bgp.peers[0].enable",
            "`enabled`",
        ),
        (
            "bgp: {peers: [{peer-address: 192.0.2.1, pnig: false}]}",
            "bgp.peers[0].pnig",
            "`layer2.ping`",
        ),
        (
            "assignment: {pools: [{name: a, shares: ports}]}",
            "assignment.pools[0].shares",
            "`share`",
        ),
    ] {
        let error = parse_with_settings(CONFIG, Some(settings)).unwrap_err();
        let first = error.first();
        assert_eq!((&*first.path, first.code), (path, "unknown-field"));
        let found = first.help.as_deref().unwrap_or_default();
        assert!(found.contains(help), "{settings}: {found}");
    }
}

#[test]
fn every_setting_can_be_written_as_its_path() {
    let values = ["false", "true", "1s", "20s", "3", "[]"];
    for section in section_names() {
        let prefix = format!("{section}.");
        let (_, fields) = SECTIONS.iter().find(|(name, _)| *name == prefix).unwrap();
        let names = fields.iter().map(|[_, field, _]| field);
        for (field, value) in names.flat_map(|field| values.map(|value| (field, value))) {
            let result = |text: String| {
                parse_with_settings(CONFIG, Some(&text))
                    .map_err(|error| (error.first().code, error.first().path.clone()))
            };
            assert_eq!(
                result(format!("{section}.{field}: {value}")),
                result(format!("{section}: {{{field}: {value}}}")),
                "{section}.{field}: {value}"
            );
        }
    }
}

#[test]
fn paths_and_sections_can_be_mixed() {
    let expected = valid("layer2: {handover: false, ping: true}\nbgp: {ttl-security: 1}");
    assert_eq!(expected.settings.layer2.handover_timeout, None);
    for settings in [
        "layer2.handover: false\nbgp.ttl-security: 1\nlayer2.ping: true",
        "layer2.handover: false\nlayer2: {ping: true}\nbgp: {ttl-security: 1}",
        "layer2: {ping: true}\r\n'layer2.handover': no\r\nbgp:\r\nbgp.ttl-security: 1\r\n",
        r#"{"layer2.handover": false, "layer2": {"ping": true}, "bgp.ttl-security": 1}"#,
        // Both spellings agree.
        "layer2: {handover: no, ping: true}\nlayer2.handover: false\nbgp.ttl-security: 1",
    ] {
        assert_eq!(valid(settings), expected, "{settings}");
    }
    let lists = valid(
        "bgp.peers: [{peer-address: 192.0.2.1, enabled: false}]
bgp: {peers: [{enabled: false, peer-address: 192.0.2.1}]}",
    );
    assert!(lists.settings.bgp.of(&lists.peers[0]).is_disabled);
}

#[test]
fn mistakes_in_paths_are_errors_at_their_line() {
    for (line, code, help) in [
        ("layer2.ping: false", "duplicate-field", "keep either"),
        (
            "layer2.interfaces: [eth1]",
            "duplicate-field",
            "keep either",
        ),
        ("layer2.handover: 'no'", "wrong-type", "quotes"),
        ("layer2.ownership: stick", "invalid-ownership", "`sticky`"),
        ("layer2.handovr: false", "unknown-field", "`handover`"),
        ("layer.handover: false", "unknown-field", "`layer2`"),
        ("l2.handover: false", "unknown-field", "`layer2.handover`"),
        ("gossip.ping: true", "unknown-field", "`layer2.ping`"),
        ("bgp.peers[0].enabled: no", "unknown-field", "is a list"),
        ("bgp.peers.enabled: no", "unknown-field", "is a list"),
        ("gossip: {layer2.ping: no}", "unknown-field", "top level"),
    ] {
        let settings = format!("layer2: {{ping: true, interfaces: [eth0]}}\n{line}");
        let error = parse_with_settings(CONFIG, Some(&settings)).unwrap_err();
        let first = error.first();
        assert_eq!((first.code, first.position.line), (code, 2), "{error}");
        assert!(first.help.as_ref().unwrap().contains(help), "{error}");
    }
    let error = parse_with_settings(CONFIG, Some("layer2: 5\nlayer2.ping: true")).unwrap_err();
    assert_eq!(error.first().code, "wrong-type");
}

#[test]
fn paths_of_later_releases_are_warnings() {
    let config = valid("layer2.priority: 5\ntelemetry.enabled: true\nlayer2.ping: true");
    assert_eq!(config.settings.unknown.len(), 2);
    assert!(config.settings.layer2.answers_ping);
}

#[test]
fn warns_about_link_local_peers_without_interface() {
    let validation = validate(CONFIG, Some(""), None);
    let codes: Vec<_> = validation
        .warnings
        .iter()
        .map(|warning| warning.code)
        .collect();
    assert_eq!(codes, ["no-interface"]);
}

fn duration(text: &str) -> Result<Option<Duration>, String> {
    parse_duration(text, Duration::ZERO..=Duration::MAX)
}

#[test]
fn accepts_durations_in_words() {
    for (text, seconds) in [
        ("2 minutes", 120),
        ("1h 30m", 5400),
        ("1m 30s", 90),
        ("1 hour 1sec", 3601),
        ("90 s", 90),
    ] {
        assert_eq!(
            duration(text),
            Ok(Some(Duration::from_secs(seconds))),
            "{text}"
        );
    }
}

#[test]
fn invalid_durations_are_reported_with_cause_and_example() {
    for (text, cause) in [
        ("90", "unit"),
        ("2 parsecs", "parsecs"),
        ("soon", "number"),
        ("1m-3s", "character"),
    ] {
        let error = duration(text).unwrap_err();
        assert!(error.contains(cause) && error.contains("90s"), "{error}");
    }
}

/// Go's units, in nanoseconds.
const UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("\u{3bc}s", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

/// One number and unit in Go's format, and its nanoseconds, which Go rounds down.
fn go_part() -> impl Strategy<Value = (String, u64)> {
    let fraction = proptest::option::of("[0-9]{0,12}");
    (
        proptest::option::of(0..1000_u64),
        fraction,
        proptest::sample::select(&UNITS[..]),
    )
        .prop_filter("a number needs a digit", |(whole, fraction, _)| {
            whole.is_some() || fraction.as_ref().is_some_and(|digits| !digits.is_empty())
        })
        .prop_map(|(whole, fraction, (unit, nanos))| {
            let number = whole.map(|whole| whole.to_string()).unwrap_or_default();
            let point = if fraction.is_some() { "." } else { "" };
            let digits = fraction.unwrap_or_default();
            let numerator: u128 = format!("0{digits}").parse().unwrap();
            let part =
                numerator * u128::from(nanos) / 10_u128.pow(u32::try_from(digits.len()).unwrap());
            let nanos = whole.unwrap_or(0) * nanos + u64::try_from(part).unwrap();
            (format!("{number}{point}{digits}{unit}"), nanos)
        })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(2_000) })]

    #[test]
    fn durations_of_go_keep_their_meaning(
        sign in "[+-]?",
        parts in proptest::collection::vec(go_part(), 1..5),
    ) {
        let text: String = parts.iter().map(|(text, _)| &**text).collect();
        let expected = Duration::from_nanos(parts.iter().map(|(_, nanos)| nanos).sum());
        let parsed = duration(&format!("{sign}{text}"));
        if expected.is_zero() {
            prop_assert_eq!(parsed, Ok(None));
        } else if sign == "-" {
            prop_assert!(parsed.is_err());
        } else {
            prop_assert_eq!(parsed, Ok(Some(expected)));
        }
        // No unit means something else in the other format.
        if let Ok(other) = humantime::parse_duration(&text) {
            prop_assert_eq!(other, expected);
        }
    }
}
