//! Says what other releases and BGP modes make of a configuration. It runs their checks, so that each rule exists once.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Options;
use super::checks::Checks;
use crate::config::{BgpType, Config};
use crate::migrate::write::{DUAL_STACK_FIELD, GRACEFUL_RESTART_FIELD};
use crate::migrate::{MigrationProblem, Release};
use crate::text::MAX_NAMES;

/// Begins the advice of each error with the nearest release or mode that avoids it, and causes no other kind of error.
pub(super) fn add_to_advice(config: &Config, checks: &mut Checks<'_>) {
    let codes = error_codes(checks);
    if codes.is_empty() {
        return;
    }
    let mut improvements: Vec<(String, BTreeSet<&str>)> = alternatives(checks.options, checks.mode)
        .into_iter()
        .map(|(flags, options)| (flags, error_codes(&Checks::run(config, &options))))
        .filter(|(_, remaining)| remaining.is_subset(&codes))
        .collect();
    // If one alternative avoids several errors, they all name it.
    improvements.sort_by_key(|(_, remaining)| remaining.len());
    for problem in &mut checks.problems {
        let improvement = improvements
            .iter()
            .find(|(_, remaining)| !remaining.contains(problem.code));
        if let (Some(advice), Some((flags, _))) = (&mut problem.advice, improvement) {
            *advice =
                format!("convert with `{flags}` and install MetalLB accordingly, or {advice}");
        }
    }
}

fn error_codes(checks: &Checks<'_>) -> BTreeSet<&'static str> {
    checks.errors().map(|error| error.code).collect()
}

/// The other mode and the later releases, the nearest first, each with its flags.
fn alternatives(options: &Options, mode: BgpType) -> Vec<(String, Options)> {
    let (other_mode, mode_flag) = match mode {
        BgpType::Native => (BgpType::Frr, "--bgp-mode frr"),
        BgpType::Frr => (BgpType::Native, "--bgp-mode native"),
    };
    let with = |target, mode| Options {
        target,
        mode: Some(mode),
        ..options.clone()
    };
    let mut all = vec![(mode_flag.to_owned(), with(options.target, other_mode))];
    for target in Release::LAST
        .into_iter()
        .filter(|later| *later > options.target)
    {
        all.push((format!("--target {target}"), with(target, mode)));
        all.push((
            format!("--target {target} {mode_flag}"),
            with(target, other_mode),
        ));
    }
    all
}

/// Warns if the `resources` for the default target do not work with 0.13, which is the next release for most users of 0.12.
pub(super) fn check_0_13(checks: &Checks<'_>, resources: &[Value]) -> Option<MigrationProblem> {
    // The last patch release has all rules of the earlier ones.
    let [target, ..] = Release::LAST;
    let options = Options {
        target,
        mode: Some(checks.mode),
        allow: BTreeSet::new(),
        ..checks.options.clone()
    };
    let older = Checks::run(&checks.config, &options);
    let mut reasons: Vec<String> = [DUAL_STACK_FIELD, GRACEFUL_RESTART_FIELD]
        .into_iter()
        .filter(|field| {
            resources
                .iter()
                .any(|resource| resource["spec"].get(field).is_some())
        })
        .map(|field| format!("its BGPPeer has no field {field}"))
        .collect();
    if older.advertisements != checks.advertisements {
        reasons.push(format!(
            "{target} requires advertisements with different localPref to differ in the aggregation lengths of both IPv4 and IPv6"
        ));
    }
    reasons.extend(
        older
            .errors()
            .take(MAX_NAMES)
            .map(|error| error.message.clone()),
    );
    if reasons.is_empty() {
        return None;
    }
    let message = format!(
        "the output does not work with MetalLB 0.13: {}",
        reasons.join("; ")
    );
    let advice = "if MetalLB will read the output, name its release, as in `ferrolb migrate convert --target 0.13`; FerroLB needs no change";
    Some(MigrationProblem::warning("needs-later-release", message).with_fix(advice))
}
