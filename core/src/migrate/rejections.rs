//! Finds the custom resources that FerroLB accepts, and for which a release of MetalLB rejects its whole configuration.
//!
//! `rules` has the list, with the releases and BGP modes of each rule. `verify --target` reports all [`Rejections::errors`]. `convert`
//! words the findings that a ConfigMap can cause in the ConfigMap's terms, and warns of the others.

use std::cell::OnceCell;

use serde_json::Value;

use self::resources::Resources;
use self::rules::{RULES, Rule};
use super::differences::Differences;
use super::targets::{in_modes, modes_of};
use super::{MigrationProblem, Release};
use crate::config::Config;
use crate::release::BgpMode;
use crate::text::MAX_NAMES;

mod advertisements;
mod lists;
mod nodes;
mod peers;
mod pools;
mod resources;
mod rules;

pub(super) const BFD: &str = "bfd";
pub(super) const ECHO_MODE: &str = "echo-mode";
pub(super) const FRR: &str = "frr";
pub(super) const IPV6: &str = "ipv6";
pub(super) const LOCAL_PREF: &str = "localpref";
pub(super) const PEER_PORT: &str = "peer-port";
const KEEPALIVE_TIME: &str = "keepalive-time";
const AS_PATH_PREPEND: &str = "as-path-prepend";

/// The code of the rules that have no more specific one.
pub(super) const TARGET_REJECTS: &str = "target-rejects";

/// The codes that `ferrolb migrate verify --allow` accepts as long as no BGP mode is named, for a field that only some modes have.
pub const CODES: [&str; 2] = [KEEPALIVE_TIME, AS_PATH_PREPEND];

/// The highest port that the schema of BGPPeer accepts, in FerroLB and in all releases of MetalLB.
pub(super) const MAX_PEER_PORT: u16 = 16384;

/// One violation of a rule.
#[derive(Debug)]
pub(super) struct Finding {
    /// A sentence that names the objects and the field.
    cause: String,
    /// The change of the custom resources that avoids it.
    advice: String,
    /// For a rule about peers: their indices in [`Config::peers`], in ascending order.
    pub(super) peers: Vec<usize>,
}

impl Finding {
    fn new(cause: String, advice: impl Into<String>) -> Self {
        Self {
            cause,
            advice: advice.into(),
            peers: Vec::new(),
        }
    }
}

/// The verdicts of all releases and modes on one set of custom resources.
pub struct Rejections<'a> {
    resources: Resources<'a>,
    /// For each of the [`RULES`]. No rule runs twice, however many releases are tried.
    findings: Vec<OnceCell<Vec<Finding>>>,
    /// What else keeps the advice from offering a release or a mode.
    differences: Option<&'a Differences>,
}

impl<'a> Rejections<'a> {
    /// `config` has no invalid peers, and was parsed from `objects` or written as them. `nodes` are the cluster's Node objects, or
    /// empty if they are not known.
    pub fn new(config: &'a Config, objects: &'a [Value], nodes: &'a [Value]) -> Self {
        Self {
            resources: Resources::new(config, objects, nodes),
            findings: RULES.iter().map(|_| OnceCell::new()).collect(),
            differences: None,
        }
    }

    /// The advice then offers no release or mode for which one of the `differences` is an error.
    pub fn avoiding(self, differences: &'a Differences) -> Self {
        Self {
            differences: Some(differences),
            ..self
        }
    }

    /// The rules that apply in at least one of the modes, and are violated.
    fn violations(
        &self,
        release: Release,
        modes: &[BgpMode],
        is_wanted: impl Fn(&Rule) -> bool,
    ) -> impl Iterator<Item = (&'static Rule, &[Finding])> {
        RULES
            .iter()
            .zip(&self.findings)
            .filter(move |(rule, _)| {
                is_wanted(rule) && modes.iter().any(|mode| rule.applies(release, *mode))
            })
            .map(|(rule, findings)| {
                let findings = findings.get_or_init(|| (rule.find)(&self.resources));
                (rule, findings.as_slice())
            })
            .filter(|(_, findings)| !findings.is_empty())
    }

    /// The findings of the rules with one code.
    pub(super) fn with_code(&self, code: &str, release: Release, mode: BgpMode) -> Vec<&Finding> {
        self.violations(release, &[mode], |rule| rule.code == code)
            .flat_map(|(_, findings)| findings)
            .collect()
    }

    fn can_offer(&self, release: Release, modes: &[BgpMode]) -> bool {
        self.violations(release, modes, |_| true).next().is_none()
            && self
                .differences
                .is_none_or(|differences| differences.spare(release, modes))
    }

    /// Without a `mode`, the resources have to suit every mode of the release. `allowed` are the codes of `--allow`.
    pub fn errors(
        &self,
        release: Release,
        mode: Option<BgpMode>,
        allowed: &[String],
    ) -> Vec<MigrationProblem> {
        let modes = &modes_of(release, mode);
        let alternatives = OnceCell::new();
        let mut errors = Vec::new();
        for (rule, findings) in self.violations(release, modes, |_| true) {
            let alternatives = alternatives.get_or_init(|| self.alternatives(release, modes));
            let consequence = rule.consequence(release, modes);
            let is_allowed =
                mode.is_none() && rule.is_allowable && allowed.iter().any(|code| code == rule.code);
            // One mistake in a template can repeat for each of a thousand nodes.
            let omitted = findings.len().saturating_sub(MAX_NAMES);
            for (finding, number) in findings.iter().zip(1..=MAX_NAMES) {
                let mut message = format!("{}. {consequence}", finding.cause);
                if number == MAX_NAMES && omitted > 0 {
                    message += &format!(" ({omitted} more of this kind)");
                }
                errors.push(MigrationProblem {
                    is_final: !is_allowed,
                    advice: Some(format!("{alternatives}{}", finding.advice)),
                    ..MigrationProblem::error(rule.code, message)
                });
            }
        }
        errors
    }

    /// The beginning of each advice: the other modes, and the nearest later release, that accept all the resources. Empty without any.
    pub(super) fn alternatives(&self, release: Release, modes: &[BgpMode]) -> String {
        let accepting = |release: Release| {
            let accepting_modes: Vec<BgpMode> = release
                .bgp_modes()
                .iter()
                .copied()
                .filter(|mode| self.can_offer(release, &[*mode]))
                .collect();
            let named = accepting_modes
                .iter()
                .find(|mode| modes.contains(mode))
                .or(accepting_modes.first())?;
            Some(format!(
                "MetalLB {release}{} (`--target {release} --bgp-mode {named}`)",
                in_modes(release, &accepting_modes)
            ))
        };
        let in_other_mode = accepting(release);
        let with_same_modes = release
            .later()
            .find(|later| self.can_offer(*later, modes))
            .and_then(accepting);
        let mut choices: Vec<String> = in_other_mode.into_iter().chain(with_same_modes).collect();
        if choices.is_empty() {
            choices.extend(release.later().find_map(accepting));
        }
        if choices.is_empty() {
            return String::new();
        }
        format!(
            "choose {}, which accepts all these custom resources. Otherwise ",
            choices.join(", or ")
        )
    }
}
