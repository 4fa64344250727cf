//! Converts a configuration to custom resources.
//!
//! The result is the same as that of MetalLB's converter, unless the target release rejects it or interprets it differently than 0.12.
//! It is parsed again and compared with the configuration before it is written.

use std::collections::BTreeSet;

use ferrolb_compat::Format;
use serde_json::Value;

use self::checks::Checks;
use super::write::write;
use super::{MigrationProblem, NOT_EQUIVALENT, Release, compare, names, rejections};
use crate::config::parse::parse_resources;
use crate::config::{BgpType, Config};

mod advertisements;
mod checks;
mod draft;
mod environment;
mod frr_peers;
mod other_targets;

/// The codes of the errors that `ferrolb migrate convert --allow` accepts.
pub const CODES: [&str; 7] = [
    "hold-time",
    "keepalive-time",
    rejections::BFD,
    rejections::ECHO_MODE,
    rejections::FRR,
    rejections::LOCAL_PREF,
    NOT_EQUIVALENT,
];

#[derive(Debug, Clone, Default)]
pub struct Options {
    pub target: Release,
    /// Whether the user has named the target. Otherwise FerroLB probably reads the resources, and MetalLB's Helm chart is of no concern.
    pub is_target_named: bool,
    /// The BGP implementation of the target. By default native if that supports the configuration.
    pub mode: Option<BgpType>,
    /// That of the running speakers, which decides between advertisements of the same route today. By default that of the target.
    pub current_mode: Option<BgpType>,
    /// Codes of differences that are accepted.
    pub allow: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub struct Conversion {
    /// Incomplete if one of the problems is an error.
    pub resources: Vec<Value>,
    pub problems: Vec<MigrationProblem>,
}

/// Converts a configuration.
pub fn convert(config: &Config, options: &Options) -> Conversion {
    let (config, renamed_pools) = names::rename(config);
    let mut problems: Vec<MigrationProblem> = renamed_pools
        .iter()
        .map(|(old, new)| {
            let message = format!(
                "pool {old:?} is renamed to {new}, which affects Services that request it by name"
            );
            MigrationProblem::warning("pool-renamed", message)
        })
        .collect();
    let mut checks = Checks::run(&config, options);
    other_targets::add_to_advice(&config, &mut checks);
    problems.append(&mut checks.problems);
    problems.extend(environment::warnings(&checks.config, checks.mode, options));

    let resources = write(
        &checks.config,
        &checks.advertisements,
        checks.mode,
        options.target,
    );
    // The comparison also runs after errors that `--allow` accepts, so that the printed command has all codes that it needs.
    let is_final = |problem: &MigrationProblem| problem.is_error && !CODES.contains(&problem.code);
    if !problems.iter().any(is_final) {
        problems.extend(verify(&checks.config, &resources, checks.current_mode()));
    }
    let stops = |problem: &MigrationProblem| {
        is_final(problem) || problem.is_error && !options.allow.contains(problem.code)
    };
    if !problems.iter().any(stops) {
        let as_resources = Config {
            pools: checks.config.pools.clone(),
            format: Format::Resources,
            ..Config::default()
        };
        problems.extend(compare::check_pool_order(&checks.config, &as_resources));
        if !options.is_target_named {
            problems.extend(other_targets::check_0_13(&checks, &resources));
        }
    }
    Conversion {
        resources,
        problems,
    }
}

/// Compares the resources with the configuration that they were made from.
pub(super) fn verify(config: &Config, resources: &[Value], mode: BgpType) -> Vec<MigrationProblem> {
    let differences = match parse_resources(resources, None) {
        Ok(read) if read.invalid_peers.is_empty() => compare::differences(config, &read, mode),
        Ok(read) => {
            let peers = read.invalid_peers.iter();
            peers.map(|peer| peer.error.to_string()).collect()
        }
        Err(error) => error.diagnostics().map(ToString::to_string).collect(),
    };
    let problem = |difference| {
        MigrationProblem::error(NOT_EQUIVALENT, difference).with_fix(
            "change this setting before the conversion; if it is a route, give each advertisement of the pool its own aggregation lengths for both IPv4 and IPv6",
        )
    };
    differences.into_iter().map(problem).collect()
}
