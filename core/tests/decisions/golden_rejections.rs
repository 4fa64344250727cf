//! Compares the list of MetalLB's rules with the recorded verdicts of its releases.

use std::fs;
use std::path::Path;

use ferrolb_core::config::parse::parse_resources;
use ferrolb_core::migrate::rejections::Rejections;
use ferrolb_core::migrate::{BgpMode, Release};
use serde_json::{Value, json};

/// The nodes with which the verdicts were recorded.
fn nodes() -> [Value; 2] {
    [("n1", "a", "10.0.0.11"), ("n2", "b", "10.0.0.12")].map(|(name, rack, ip)| {
        json!({
            "metadata": {"name": name, "labels": {"rack": rack}},
            "status": {"addresses": [{"type": "InternalIP", "address": ip}]},
        })
    })
}

fn cases(file: &str) -> Vec<Value> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/golden/rejections");
    fs::read_to_string(folder.join(file))
        .unwrap()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Compares each mode of a release, and all modes together. `is_rejected` has MetalLB's verdict for a mode.
fn differences(
    case: &Value,
    releases: &[Release],
    is_rejected: impl Fn(Release, BgpMode) -> bool,
) -> Vec<String> {
    let resources = case["resources"].as_array().unwrap();
    let config = parse_resources(resources, None).unwrap();
    assert_eq!(config.invalid_peers, [], "{case}");
    let nodes = nodes();
    let rejections = Rejections::new(&config, resources, &nodes);
    let mut differences = Vec::new();
    for &release in releases {
        let modes = release.bgp_modes();
        let in_any_mode = modes.iter().any(|mode| is_rejected(release, *mode));
        let verdicts = modes
            .iter()
            .map(|mode| (Some(*mode), is_rejected(release, *mode)))
            .chain([(None, in_any_mode)]);
        for (mode, expected) in verdicts {
            let errors = rejections.errors(release, mode, &[]);
            if errors.is_empty() == expected {
                differences.push(format!(
                    "case {}, {release}, {mode:?}: {errors:?}",
                    case["case"]
                ));
            }
        }
    }
    differences
}

#[test]
fn agrees_with_three_releases_on_generated_sets() {
    let releases = ["0.13.7", "0.14.9", "0.16.2"].map(|release| release.parse().unwrap());
    let cases = cases("generated.jsonl");
    assert_eq!(cases.len(), 300);
    for case in &cases {
        let is_rejected = |release: Release, mode: BgpMode| {
            let rule = &case["rejects"][release.to_string()][mode.to_string()];
            !rule.as_str().unwrap().is_empty()
        };
        assert_eq!(differences(case, &releases, is_rejected), [""; 0]);
    }
}

#[test]
fn agrees_with_every_release_on_each_rule() {
    let releases: Vec<Release> = (13..=16)
        .flat_map(|minor| (0..=12).map(move |patch| format!("0.{minor}.{patch}")))
        .filter_map(|release| release.parse().ok())
        .collect();
    assert_eq!(releases.len(), 26);
    let cases = cases("rules.jsonl");
    assert!(cases.len() > 50, "{}", cases.len());
    for case in &cases {
        let is_rejected = |release: Release, mode: BgpMode| {
            let ranges = case["rejects"][mode.to_string()].as_array().unwrap();
            ranges.iter().any(|range| {
                let [first, last] =
                    [0, 1].map(|end| range[end].as_str().unwrap().parse::<Release>().unwrap());
                (first..=last).contains(&release)
            })
        };
        assert_eq!(differences(case, &releases, is_rejected), [""; 0]);
    }
}
