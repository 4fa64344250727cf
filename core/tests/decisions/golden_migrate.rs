//! Compares `ferrolb migrate convert` with the files that MetalLB's own converter wrote.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use ferrolb_compat::yaml::Document;
use ferrolb_core::config::error::ConfigError;
use ferrolb_core::config::{BgpType, Config, parse};
use ferrolb_core::migrate::compare::differences;
use ferrolb_core::migrate::convert::{Options, convert};
use ferrolb_core::migrate::reverse::reverse;
use ferrolb_core::migrate::{names, to_yaml};

/// Why the resources of some cases differ.
const KNOWN_DIFFERENCES: &[(&str, &[&str])] = &[
    (
        "MetalLB's converter changes values without quotes: `yes` becomes \"true\", `0123` becomes \"83\"",
        &[
            "g11-015",
            "g11-032",
            "g11-044",
            "g11-054",
            "g11-086",
            "g11-094",
            "g11-100",
            "g11-102",
            "g11-113",
            "g11-128",
            "g11-130",
            "g11-148",
            "t09-sel-variety",
            "t13-numeric-name2",
        ],
    ),
    (
        "up to 0.13.10 it writes names that Kubernetes refuses",
        &["g11-043", "g11-060", "t11-names", "t18-bfd"],
    ),
    (
        "0.13.2 removes the first and the last address of networks",
        &["g11-009", "g11-062", "g11-108"],
    ),
    (
        "FerroLB merges advertisements that result in the same route",
        &[
            "g11-103",
            "g11-111",
            "p1",
            "t14-two-advs-localpref",
            "t43-localpref-zero",
        ],
    ),
    (
        "FerroLB leaves out pools without addresses",
        &["t49-range-v4v6"],
    ),
];

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/golden")
}

/// The configurations that MetalLB 0.12 accepts, by the name of their case.
fn configs() -> BTreeMap<String, Config> {
    let mut configs = BTreeMap::new();
    for case in fs::read_dir(golden().join("config")).unwrap() {
        let case = case.unwrap();
        let text = fs::read_to_string(case.path().join("in.yaml")).unwrap();
        if let Ok(config) = parse::parse(&text) {
            configs.insert(case.file_name().into_string().unwrap(), config);
        }
    }
    configs
}

/// Kinds and names of all resources in a text.
fn names_of(manifests: &str) -> BTreeSet<String> {
    let documents = Document::parse_all(manifests).unwrap();
    let objects = documents.iter().filter_map(Document::root);
    objects
        .filter(|object| object.get(&["kind"]).is_some())
        .map(|object| {
            let (kind, name) = (object.text(&["kind"]), object.text(&["metadata", "name"]));
            format!("{kind} {name}")
        })
        .collect()
}

fn parse_manifests(text: &str) -> Result<Config, ConfigError> {
    let documents = Document::parse_all(text).unwrap();
    let objects: Vec<_> = documents.iter().filter_map(Document::root).collect();
    let validation = parse::validate_resources(&objects, None);
    validation.with_peer_errors().result()
}

/// How the resources of a case differ from those that MetalLB's converter wrote; empty if they do not. `None` if FerroLB refuses to
/// write them, because the release does not accept them.
fn difference(config: &Config, release: &str, want: &str) -> Option<String> {
    // These releases write a default that they read as absent.
    let is_default = |line: &&str| {
        let time = line.trim_start().strip_prefix("keepaliveTime:");
        release < "0.14.9" && time.is_some_and(|time| release == "0.13.2" || time == " 0s")
    };
    let want = want.lines().filter(|line| !is_default(line));
    let want: String = want.flat_map(|line| [line, "\n"]).collect();
    let options = Options {
        // 0.13.2 is older than the oldest target.
        target: release.parse().unwrap_or("0.13.4".parse().unwrap()),
        ..Options::default()
    };
    let converted = convert(config, &options);
    if converted.problems.iter().any(|problem| problem.is_error) {
        return None;
    }
    let ours = to_yaml(&converted.resources, "metallb-system");
    let (names, theirs) = (names_of(&ours), names_of(&want));
    if let Some(name) = names.symmetric_difference(&theirs).next() {
        return Some(name.clone());
    }
    let ours = parse_manifests(&ours).unwrap();
    let differences = match parse_manifests(&want) {
        Ok(theirs) => differences(&theirs, &ours, BgpType::of(config)),
        Err(error) => vec![error.to_string()],
    };
    Some(differences.into_iter().next().unwrap_or_default())
}

#[test]
fn writes_the_resources_of_metallbs_converter() {
    let configs = configs();
    let mut compared = 0;
    let mut found = BTreeSet::new();
    for case in fs::read_dir(golden().join("migrate")).unwrap() {
        let case = case.unwrap();
        let name = case.file_name().into_string().unwrap();
        // MetalLB's converter also accepts configurations that 0.12 refuses.
        let Some(config) = configs.get(&name) else {
            continue;
        };
        for file in fs::read_dir(case.path()).unwrap() {
            let file = file.unwrap();
            let release = file.file_name().into_string().unwrap();
            let release = release
                .trim_start_matches("want-")
                .trim_end_matches(".yaml")
                .to_owned();
            let want = fs::read_to_string(file.path()).unwrap();
            let Some(difference) = difference(config, &release, &want) else {
                continue;
            };
            compared += 1;
            if !difference.is_empty() {
                println!("{name} {release}: {difference}");
                found.insert(name.clone());
            }
        }
    }
    let known = KNOWN_DIFFERENCES.iter().flat_map(|(_, cases)| *cases);
    assert_eq!(found, known.map(ToString::to_string).collect());
    assert!(compared > 250, "{compared}");
}

#[test]
fn conversion_there_and_back_changes_nothing() {
    let mut converted = 0;
    for (case, config) in configs() {
        for target in ["0.13.12", "0.14.9", "0.15.3", "0.16.1", "0.16.2"] {
            let options = Options {
                target: target.parse().unwrap(),
                ..Options::default()
            };
            let result = convert(&config, &options);
            let mut errors = result.problems.iter().filter(|problem| problem.is_error);
            assert!(
                errors.all(|error| error.code != "not-equivalent"),
                "{case} {target}: {:?}",
                result.problems
            );
            if result.problems.iter().any(|problem| problem.is_error) {
                continue;
            }
            converted += 1;
            let written = to_yaml(&result.resources, "metallb-system");
            let reversed =
                reverse(&parse_manifests(&written).unwrap(), BgpType::of(&config)).unwrap();
            assert_eq!(reversed.differences, [""; 0], "{case} {target}");
            let again = parse::parse(&reversed.text).unwrap();
            let (mut renamed, _) = names::rename(&config);
            renamed.pools.retain(|pool| !pool.addresses.is_empty());
            let changes = differences(&renamed, &again, BgpType::of(&config));
            assert!(changes.is_empty(), "{case} {target}: {changes:?}");
        }
    }
    assert!(converted > 250, "{converted}");
}
