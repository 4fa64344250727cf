//! Finds what works with FerroLB, and not with a release of MetalLB that accepts the custom resources.
//!
//! `ferrolb migrate verify` builds the [`Differences`] of a cluster once, for all releases and BGP modes. It reports those of its target,
//! and keeps the advice of other problems from leading to one. `bgp` and `cluster` have the checks.

use std::cell::OnceCell;
use std::ops::Range;
use std::time::Instant;

use serde_json::Value;

pub use self::cluster::{check_rollback, with_one_class};
use super::rejections::Rejections;
use super::repair::Patch;
use super::targets::{ALL_MODES, FIRST, OPEN, in_modes, modes_of};
use super::{BgpMode, MigrationProblem, Release};
use crate::config::Config;
use crate::connectivity::Reports;
use crate::prediction::State;

mod bgp;
mod cluster;

const BGP_SESSION: &str = "bgp-session";
const NODE_SUBNETS: &str = "node-subnets";

/// The codes that only differences have. `ferrolb migrate verify --allow` accepts them.
pub const CODES: [&str; 2] = [BGP_SESSION, NODE_SUBNETS];

/// What the running speakers show. Empty without a cluster.
#[derive(Debug, Clone, Default)]
pub struct Speakers {
    pub connectivity: Reports,
    /// Whether a speaker of MetalLB 0.13 or later runs. The user is then on the way back, which no difference may block.
    pub has_later_metallb: bool,
}

/// The input of the checks.
pub struct Input<'a> {
    pub now: Instant,
    /// The cluster once MetalLB reads the custom resources, with the flags that it has today.
    pub state: &'a State,
    /// The custom resources with FerroLB's settings. It has no invalid peers.
    pub config: &'a Config,
    /// The objects from which `config` was parsed.
    pub objects: &'a [Value],
    /// Whether the ConfigMap is active, so that a change has to be made in both formats.
    pub uses_config_map: bool,
    pub speakers: &'a Speakers,
    /// Whether the ConfigMap `bgpextras` has a text in `extras`, or why it cannot be read.
    pub has_bgp_extras: Result<bool, String>,
    /// The mode of `--bgp-mode`.
    pub mode: Option<BgpMode>,
}

struct Difference {
    releases: Range<Release>,
    modes: &'static [BgpMode],
    code: &'static str,
    /// A sentence that names the objects.
    cause: String,
    /// The rest of a sentence whose subject is the release.
    effect: &'static str,
    /// The change that avoids the difference.
    advice: String,
    patches: Vec<Patch>,
    /// False if the cause or the effect is only possible, which makes the difference a warning.
    is_certain: bool,
}

impl Difference {
    /// A difference of all releases and modes.
    fn new(code: &'static str, cause: String, effect: &'static str, advice: String) -> Self {
        Self {
            releases: FIRST..OPEN,
            modes: ALL_MODES,
            code,
            cause,
            effect,
            advice,
            patches: Vec::new(),
            is_certain: true,
        }
    }

    /// Those of the `modes` in which the release has the difference.
    fn affected(&self, release: Release, modes: &[BgpMode]) -> Vec<BgpMode> {
        modes
            .iter()
            .copied()
            .filter(|mode| self.releases.contains(&release) && self.modes.contains(mode))
            .collect()
    }

    /// Whether the choice of the release or the mode decides about an error.
    fn depends_on_target(&self) -> bool {
        self.is_certain && (self.releases != (FIRST..OPEN) || self.modes != ALL_MODES)
    }
}

pub struct Differences {
    all: Vec<Difference>,
    are_warnings: bool,
}

impl Differences {
    pub fn new(input: &Input<'_>) -> Self {
        let mut all = bgp::check(input);
        all.extend(cluster::check(input));
        Self {
            all,
            are_warnings: input.speakers.has_later_metallb,
        }
    }

    /// The errors of a release in any of these modes, apart from those that every target has. The latter must not hide a better mode,
    /// or the only advice left would be to give up a feature.
    fn obstacles(&self, release: Release, modes: &[BgpMode]) -> impl Iterator<Item = &Difference> {
        self.all.iter().filter(move |difference| {
            difference.depends_on_target() && !difference.affected(release, modes).is_empty()
        })
    }

    /// Whether advice may offer the release in these modes.
    pub(super) fn spare(&self, release: Release, modes: &[BgpMode]) -> bool {
        self.obstacles(release, modes).next().is_none()
    }

    /// The differences of a target. Without a `mode`, those that spare one of the release's modes are warnings.
    /// `rejections` has to be [`avoiding`](Rejections::avoiding) these differences.
    pub fn problems(
        &self,
        release: Release,
        mode: Option<BgpMode>,
        rejections: &Rejections<'_>,
    ) -> Vec<MigrationProblem> {
        let modes = modes_of(release, mode);
        let alternatives = OnceCell::new();
        let mut problems = Vec::new();
        for difference in &self.all {
            let affected = difference.affected(release, &modes);
            if affected.is_empty() {
                continue;
            }
            let in_modes = match difference.modes {
                ALL_MODES => String::new(),
                _ => in_modes(release, &affected),
            };
            let message = format!(
                "{}. MetalLB {release}{in_modes} {}",
                difference.cause, difference.effect
            );
            let alternatives: &str = if difference.depends_on_target() {
                alternatives.get_or_init(|| rejections.alternatives(release, &modes))
            } else {
                ""
            };
            problems.push(MigrationProblem {
                is_error: difference.is_certain && affected == modes && !self.are_warnings,
                advice: Some(format!("{alternatives}{}", difference.advice)),
                patches: difference.patches.clone(),
                ..MigrationProblem::error(difference.code, message)
            });
        }
        problems
    }

    /// If the advice names a later release for one of its features, adds what has to change before that release works.
    /// `mode` is that of `--bgp-mode`.
    pub fn add_conditions(&self, problem: &mut MigrationProblem, mode: Option<BgpMode>) {
        let (Some((release, offered_mode)), Some(advice)) = (problem.offer, &mut problem.advice)
        else {
            return;
        };
        let modes = modes_of(release, offered_mode.or(mode));
        let causes: Vec<&str> = self
            .obstacles(release, &modes)
            .filter(|difference| difference.affected(release, &modes) == modes)
            .map(|difference| difference.cause.as_str())
            .collect();
        if !causes.is_empty() {
            *advice += &format!(
                ". MetalLB {release}{} does not work here yet: {}. Verify that target to see what to change first",
                in_modes(release, &modes),
                causes.join("; ")
            );
        }
    }
}
