//! Compares our configuration parser with MetalLB 0.12.1's. `tests/golden/README.md` describes the recorded cases.

use std::fs;
use std::path::{Path, PathBuf};

use ferrolb_compat::go::duration::GoDuration;
use ferrolb_core::config::error::{ConfigError, Diagnostic};
use ferrolb_core::config::{BgpType, Config, Operator, Peer, Pool, parse};
use serde_json::json;

const CASES: usize = 201;

fn cases() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/golden/config");
    let mut cases: Vec<PathBuf> = fs::read_dir(root)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    cases.sort();
    assert_eq!(cases.len(), CASES);
    cases
}

struct Case {
    name: String,
    text: String,
    want: String,
}

impl Case {
    fn read(path: &Path) -> Self {
        Self {
            name: path.file_name().unwrap().to_str().unwrap().to_owned(),
            text: fs::read_to_string(path.join("in.yaml")).unwrap(),
            want: fs::read_to_string(path.join("want.txt")).unwrap(),
        }
    }

    /// MetalLB's error message, or `None` if it accepts the configuration.
    fn verdict(&self, mode: Option<BgpType>) -> Option<String> {
        let label = match mode {
            None => "parse: ",
            Some(BgpType::Native) => "native: ",
            Some(BgpType::Frr) => "frr: ",
        };
        let mut lines = self
            .want
            .lines()
            .skip_while(|line| !line.starts_with(label));
        let first = lines.next().unwrap().strip_prefix(label).unwrap();
        let more = lines.take_while(|line| line.starts_with("  line "));
        let message: Vec<&str> = std::iter::once(first).chain(more).collect();
        (first != "<nil>").then(|| message.join("\n"))
    }

    fn values(&self) -> Vec<&str> {
        self.want
            .lines()
            .filter(|line| {
                ["peer", "pool \"", "   bgp", "bfd \""]
                    .iter()
                    .any(|begin| line.starts_with(begin))
            })
            .collect()
    }
}

#[test]
fn accepts_the_same_configurations_as_metallb() {
    let mut errors = Vec::new();
    for path in cases() {
        let case = Case::read(&path);
        for mode in [None, Some(BgpType::Native), Some(BgpType::Frr)] {
            let verdict = case
                .verdict(mode)
                .map(|verdict| first_entry(&case.name, verdict));
            match (verdict, parse::validate(&case.text, None, mode).result()) {
                (None, Ok(_)) => {}
                (Some(message), Err(error)) => {
                    if let Err(difference) = same_error(&message, &error) {
                        errors.push(format!(
                            "{} {mode:?}: {difference}\n  upstream: {message}\n  ours: {error}",
                            case.name
                        ));
                    }
                }
                (None, Err(error)) => {
                    errors.push(format!("{} {mode:?}: rejected: {error}", case.name));
                }
                (Some(message), Ok(_)) => {
                    errors.push(format!(
                        "{} {mode:?}: accepted, upstream: {message}",
                        case.name
                    ));
                }
            }
        }
    }
    assert!(
        errors.is_empty(),
        "{} errors\n{}",
        errors.len(),
        errors.join("\n")
    );
}

/// Two entries of a pool in this case are too specific. MetalLB reports a random one, FerroLB the first.
fn first_entry(case: &str, verdict: String) -> String {
    match case {
        "g11-124" => verdict.replace(
            "172.117.43.153-172.117.43.218",
            "10.175.219.12- 10.175.219.218",
        ),
        _ => verdict,
    }
}

#[test]
fn reads_the_same_values_as_metallb() {
    let mut compared = 0;
    for path in cases() {
        let case = Case::read(&path);
        let Ok(config) = parse::parse(&case.text) else {
            continue;
        };
        let mut want = blocks(&case.values().into_iter().map(normalize).collect::<Vec<_>>());
        let mut got = blocks(&show(&config));
        // MetalLB has pools and profiles in a map.
        want.sort();
        got.sort();
        assert_eq!(got, want, "{}", case.name);
        compared += 1;
    }
    assert!(compared > 90, "{compared} configurations compared");
}

#[test]
fn keeps_the_order_of_pools() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/golden/config/t11-names");
    let case = Case::read(&path);
    let config = parse::parse(&case.text).unwrap();
    let names: Vec<&str> = config.pools.iter().map(|pool| pool.name.as_str()).collect();
    assert_eq!(
        names,
        [
            "My_Pool",
            "my-pool",
            "9lives",
            "a",
            "dot.ted",
            "sp ace",
            "tail_",
            "Ünïcode"
        ]
    );
}

/// Joins the line of a pool with those of its advertisements.
fn blocks(lines: &[String]) -> Vec<String> {
    let mut blocks: Vec<String> = Vec::new();
    for line in lines {
        match blocks.last_mut() {
            Some(block) if line.starts_with("   bgp") => {
                block.push('\n');
                block.push_str(line);
            }
            _ => blocks.push(line.clone()),
        }
    }
    blocks
}

/// The configuration in the format of the recording.
fn show(config: &Config) -> Vec<String> {
    let mut lines: Vec<String> = (1..).zip(&config.peers).map(show_peer).collect();
    lines.extend(config.pools.iter().flat_map(|pool| show_pool(config, pool)));
    for profile in &config.bfd_profiles {
        let json = json!({
            "Name": profile.name,
            "ReceiveInterval": profile.receive_interval,
            "TransmitInterval": profile.transmit_interval,
            "DetectMultiplier": profile.detect_multiplier,
            "EchoInterval": profile.echo_interval,
            "EchoMode": profile.echo_mode,
            "PassiveMode": profile.passive_mode,
            "MinimumTTL": profile.minimum_ttl,
        });
        lines.push(format!("bfd {:?} {json}", profile.name));
    }
    lines
}

fn show_peer((number, peer): (usize, &Peer)) -> String {
    let ip = |ip: Option<std::net::IpAddr>| ip.map_or("<nil>".to_owned(), |ip| ip.to_string());
    let selectors: String = peer
        .node_selectors
        .iter()
        .map(|selector| {
            let requirements: Vec<String> = selector
                .requirements
                .iter()
                .map(|requirement| {
                    let (key, values) = (&requirement.key, requirement.values.join(","));
                    match requirement.operator {
                        Operator::In => format!("{key} in ({values})"),
                        Operator::NotIn => format!("{key} notin ({values})"),
                        Operator::Exists => key.clone(),
                        Operator::DoesNotExist => format!("!{key}"),
                    }
                })
                .collect();
            format!("{{{}}}", requirements.join(","))
        })
        .collect();
    format!(
        "peer{number} my={} asn={} addr={} src={} port={} hold={} ka={} rid={} pw={:?} bfd={} mh={} sel={selectors}",
        peer.my_asn,
        peer.peer_asn,
        peer.peer_address,
        ip(peer.source_address),
        peer.peer_port,
        GoDuration::from(peer.hold_time),
        GoDuration::from(peer.keepalive_time),
        ip(peer.router_id),
        peer.password,
        peer.bfd_profile,
        peer.ebgp_multihop,
    )
}

fn show_pool(config: &Config, pool: &Pool) -> Vec<String> {
    let is_layer2 = config.l2_advertisements_of(pool).next().is_some();
    let cidrs: Vec<String> = pool.addresses.iter().map(ToString::to_string).collect();
    let mut lines = vec![format!(
        "pool {:?} proto={} auto={} buggy={} cidrs=[{}]",
        pool.name,
        if is_layer2 { "layer2" } else { "bgp" },
        pool.auto_assign,
        pool.avoid_buggy_ips,
        cidrs.join(" ")
    )];
    for advertisement in config.bgp_advertisements_of(pool) {
        let communities: Vec<String> = advertisement
            .communities
            .iter()
            .map(|community| format!("{community}:true"))
            .collect();
        lines.push(format!(
            "   bgp v4={} v6={} lp={} comm=map[{}]",
            advertisement.aggregation_length,
            advertisement.aggregation_length_v6,
            advertisement.local_pref,
            communities.join(" ")
        ));
    }
    lines
}

fn normalize(line: &str) -> String {
    if let Some((name, json)) = line
        .strip_prefix("bfd ")
        .and_then(|rest| rest.split_once(" {"))
    {
        let json: serde_json::Value = serde_json::from_str(&format!("{{{json}")).unwrap();
        return format!("bfd {name} {json}");
    }
    let Some((peer, selectors)) = line.split_once(" sel=") else {
        return line.to_owned();
    };
    let selectors: String = selectors
        .strip_prefix('{')
        .and_then(|selectors| selectors.strip_suffix('}'))
        .unwrap()
        .split("}{")
        .map(|selector| {
            let requirements: Vec<String> = split_outside_brackets(selector)
                .into_iter()
                .map(|requirement| match requirement.split_once('=') {
                    Some((key, value)) => format!("{key} in ({value})"),
                    None => requirement,
                })
                .collect();
            format!("{{{}}}", requirements.join(","))
        })
        .collect();
    format!("{peer} sel={selectors}")
}

fn split_outside_brackets(text: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut depth = 0;
    for c in text.chars() {
        match c {
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
        if c == ',' && depth == 0 {
            parts.push(String::new());
        } else {
            parts.last_mut().unwrap().push(c);
        }
    }
    parts
}

/// Whether our first error is the one in MetalLB's message.
fn same_error(message: &str, error: &ConfigError) -> Result<(), String> {
    if let Some(yaml) = message.strip_prefix("could not parse config: yaml: ") {
        return same_yaml_errors(yaml, error);
    }
    let first = error.first();
    let sections = [
        ("parsing peer #", "peers"),
        ("peer #", "peers"),
        ("parsing address pool #", "address-pools"),
        ("parsing bfd profile #", "bfd-profiles"),
    ];
    let path = sections.iter().find_map(|(start, section)| {
        let number = message.strip_prefix(start)?.split([':', ' ']).next()?;
        Some(format!("{section}[{}]", number.parse::<usize>().ok()? - 1))
    });
    if !first.path.starts_with(&path.unwrap_or_default()) || first.position.line == 0 {
        return Err("different position".to_owned());
    }
    // Names are in quotes, apart from the one at the end of this message. MetalLB shows parts of overlapping ranges.
    let is_overlap = message.contains(" overlaps with ");
    let quoted = message.split('"').skip(1).step_by(2);
    let quoted = quoted.filter(|name| !(is_overlap && name.contains('/')));
    let addresses = message
        .split_once("for addresses ")
        .map(|(_, addresses)| addresses);
    match quoted
        .chain(addresses)
        .find(|name| !first.message.contains(name))
    {
        Some(name) => Err(format!("{name:?} is not mentioned")),
        None => Ok(()),
    }
}

/// Compares number, order, line and kind of type errors, and the line of a syntax error.
fn same_yaml_errors(yaml: &str, error: &ConfigError) -> Result<(), String> {
    let Some(lines) = yaml.strip_prefix("unmarshal errors:\n") else {
        let line: usize = yaml
            .strip_prefix("line ")
            .and_then(|rest| rest.split_once(':'))
            .and_then(|(line, _)| line.parse().ok())
            .ok_or("no line")?;
        let first = error.first();
        return if first.code == "syntax" && first.position.line == line {
            Ok(())
        } else {
            Err(format!(
                "{} in line {} instead of {line}",
                first.code, first.position.line
            ))
        };
    };
    let types = [
        "unknown-field",
        "duplicate-field",
        "duplicate-key",
        "wrong-type",
    ];
    let ours: Vec<&Diagnostic> = error
        .diagnostics()
        .filter(|diagnostic| types.contains(&diagnostic.code))
        .collect();
    if ours.len() != lines.lines().count() {
        return Err(format!("{} type errors", ours.len()));
    }
    if !types.contains(&error.first().code) {
        return Err("the first error is not a type error".to_owned());
    }
    for (line, ours) in lines.lines().zip(ours) {
        let (number, error) = line
            .trim()
            .strip_prefix("line ")
            .unwrap()
            .split_once(": ")
            .unwrap();
        let (code, name) = if let Some(rest) = error.strip_prefix("field ") {
            let name = rest.split(' ').next().unwrap();
            let code = if rest.contains(" not found ") {
                "unknown-field"
            } else {
                "duplicate-field"
            };
            (code, name)
        } else if let Some(rest) = error.strip_prefix("key \"") {
            ("duplicate-key", rest.split('"').next().unwrap())
        } else {
            // MetalLB cuts a text of more than ten characters.
            let name = error
                .split('`')
                .nth(1)
                .unwrap_or("list")
                .trim_end_matches("...");
            ("wrong-type", name)
        };
        if number != ours.position.line.to_string()
            || code != ours.code
            || !ours.message.contains(name)
        {
            return Err(format!("{ours} instead of {line}"));
        }
    }
    Ok(())
}
