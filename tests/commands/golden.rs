//! `ferrolb migrate convert` and `ferrolb check` on the cases of `tests/golden/targets` and `tests/golden/pasted`.
//!
//! The comments at the top of each input say what is expected. `tests/golden/README.md` has their syntax.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

#[derive(Debug)]
struct Outcome {
    succeeds: bool,
    stdout: String,
    stderr: String,
}

fn run(folder: &Path, args: &str) -> Outcome {
    let output = Command::new(env!("CARGO_BIN_EXE_ferrolb"))
        .args(args.split_whitespace())
        .current_dir(folder)
        .output()
        .unwrap();
    assert!(matches!(output.status.code(), Some(0 | 1)), "{output:?}");
    Outcome {
        succeeds: output.status.success(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

fn golden(kind: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden")
        .join(kind)
}

fn names_in(folder: &Path) -> Vec<String> {
    fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect()
}

/// The two sides of each line `# ARGUMENTS => RESULT`.
fn expectations(file: &Path) -> Vec<(String, String)> {
    let all: Vec<_> = fs::read_to_string(file)
        .unwrap()
        .lines()
        .filter_map(|line| line.strip_prefix("# ")?.split_once(" => "))
        .map(|(args, result)| (args.to_owned(), result.to_owned()))
        .collect();
    assert!(!all.is_empty(), "{file:?}");
    all
}

/// Such as `error frr, warning pool-order`, without the warnings about the installation that any peer can cause.
fn problems(outcome: &Outcome) -> String {
    let all: BTreeSet<String> = outcome
        .stderr
        .lines()
        .filter_map(|line| {
            Some((
                line.split_once(':')?.0,
                line.strip_suffix(']')?.rsplit_once('[')?.1,
            ))
        })
        .filter(|(_, code)| !["bgp-mode", "kubernetes-version"].contains(code))
        .map(|(severity, code)| format!("{severity} {code}"))
        .collect();
    if all.is_empty() {
        return "ok".to_owned();
    }
    Vec::from_iter(all).join(", ")
}

#[test]
fn convert_succeeds_or_shows_a_way_forward() {
    for case in names_in(&golden("targets")) {
        let folder = golden("targets").join(&case);
        for (args, expected) in expectations(&folder.join("in.yaml")) {
            let outcome = run(&folder, &format!("migrate {args} in.yaml"));
            let context = format!("{case}, {args}: {}", outcome.stderr);
            let (expected, advice) = expected.split_once("; ").unwrap_or((&expected, ""));
            assert_eq!(problems(&outcome), expected, "{context}");
            assert_eq!(outcome.succeeds, !expected.contains("error"), "{context}");
            assert_eq!(outcome.succeeds, !outcome.stdout.is_empty(), "{context}");
            assert!(outcome.stderr.contains(advice), "{context}");
            assert!(
                outcome.succeeds || outcome.stderr.contains("  fix: "),
                "{context}"
            );
            if let Some((_, command)) = outcome.stderr.split_once("\n    ferrolb ") {
                assert!(run(&folder, command).succeeds, "{context}");
            }
        }
    }
}

#[test]
fn convert_writes_what_the_webhooks_have_accepted() {
    let mut compared = 0;
    for case in names_in(&golden("targets")) {
        let folder = golden("targets").join(&case);
        for name in names_in(&folder) {
            let Some(target) = name.trim_end_matches(".yaml").strip_prefix("accepted-") else {
                continue;
            };
            let outcome = run(
                &folder,
                &format!("migrate convert in.yaml --target {target}"),
            );
            assert_eq!(
                outcome.stdout,
                fs::read_to_string(folder.join(&name)).unwrap(),
                "{case}, {target}"
            );
            let outcome = run(
                &folder,
                &format!("migrate verify in.yaml --resources {name}"),
            );
            assert!(outcome.succeeds, "{case}, {target}: {outcome:?}");
            compared += 1;
        }
    }
    assert!(compared > 0);
}

#[test]
fn mistakes_of_pasted_files_are_named_in_terms_of_their_format() {
    let folder = golden("pasted");
    for name in names_in(&folder) {
        let is_config_map = fs::read_to_string(folder.join(&name))
            .unwrap()
            .contains("config: |");
        for (args, expected) in expectations(&folder.join(&name)) {
            let outcome = run(&folder, &format!("{args} {name}"));
            assert_eq!(outcome.succeeds, expected == "ok", "{name}: {outcome:?}");
            if !outcome.succeeds {
                let text = outcome.stdout + &outcome.stderr;
                let other_format = if is_config_map {
                    "IPAddressPool"
                } else {
                    "address-pools"
                };
                assert!(
                    text.contains(&expected) && !text.contains(other_format),
                    "{name}: {text}"
                );
            }
        }
    }
}
