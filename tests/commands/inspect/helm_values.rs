//! `plan` and `preflight --values` judge Helm values by the same rules. `tests/cluster/manifests/values.rs` compares them with the real Helm.

use self::installation::{Installation, Tool};
use super::*;
use crate::folder::Folder;

mod absent_keys;
mod chart_urls;
mod deletions;
mod documents;
mod flux;
mod images;
mod installation;
mod kustomizations;
mod other_tools;
mod placement;
mod pools;
mod pruning;
mod scope;
mod several_releases;

/// What `plan` says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Passes,
    /// `--strict=false` is a way on.
    NotChecked,
    Fails,
}

use Verdict::{Fails, NotChecked, Passes};

const POOLS: &str = "configInline: {address-pools: [{name: default, protocol: layer2, addresses: [192.0.2.1-192.0.2.9]}]}";
const CLASS: &str = "loadBalancerClass: example.com/lb";
const WITHOUT_CLASS: &str = "watchServicesWithoutClass: true";
const TOLERATION: &str = "tolerations: [{key: dedicated, operator: Exists}]";

/// A mapping with these entries, as one line.
fn mapping(entries: &[&str]) -> String {
    format!("{{{}}}", entries.join(", "))
}

/// The installation's own HelmRelease, with these values and further fields.
fn helm_release(values: &str, fields: &str) -> String {
    crate::own_release::flux_release(&format!("values: {values}, {fields}"))
}

/// Runs `plan` on one file for each text. Returns the verdict and the output.
#[track_caller]
fn plan(cluster: &Cluster, texts: &[&str]) -> (Verdict, String) {
    let names: Vec<String> = (0..texts.len())
        .map(|index| format!("{index}.yaml"))
        .collect();
    let files: Vec<(&str, &str)> = names
        .iter()
        .map(String::as_str)
        .zip(texts.iter().copied())
        .collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    plan_in(cluster, &Folder::new(&files), &names)
}

/// Like [`plan`], with options and with paths in a folder.
#[track_caller]
fn plan_in(cluster: &Cluster, folder: &Folder, words: &[&str]) -> (Verdict, String) {
    let paths: Vec<String> = words
        .iter()
        .map(|word| match word.starts_with("--") {
            true => (*word).to_owned(),
            false => folder.path(word),
        })
        .collect();
    let run = |option| {
        let mut args = vec!["plan", option];
        args.extend(paths.iter().map(String::as_str));
        cluster.run(&args)
    };
    let strict = run("--strict");
    let verdict = match strict.status.code() {
        Some(0) => Passes,
        Some(1) if run("--strict=false").status.success() => NotChecked,
        Some(1) => Fails,
        code => panic!("exit code {code:?} for {words:?}"),
    };
    (verdict, text(&strict.stdout).to_owned())
}

/// Checks `plan` with plain values and with a HelmRelease that has them, and the exit code of `preflight`. Returns all three outputs.
#[track_caller]
fn assert_verdicts(
    cluster: &Cluster,
    values: &str,
    expected: (Verdict, Verdict, i32),
) -> [String; 3] {
    let (of_values, first) = plan(cluster, &[values]);
    let (of_release, second) = plan(cluster, &[&helm_release(values, "")]);
    assert_eq!(
        (of_values, of_release),
        (expected.0, expected.1),
        "{values}"
    );
    [
        first,
        second,
        super::helm::preflight(cluster, Some(values), expected.2),
    ]
}

const HEALTHY: (Verdict, Verdict, i32) = (Passes, Passes, 0);
/// Another values file may have the key.
const HARMED_BY_ABSENCE: (Verdict, Verdict, i32) = (NotChecked, Fails, 1);
const HARMFUL: (Verdict, Verdict, i32) = (Fails, Fails, 1);
