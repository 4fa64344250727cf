//! The checks of `verify --target`: what a release of MetalLB ignores, what it rejects, and what it accepts and does not serve.

use std::time::Instant;

use ferrolb_compat::Format;
use ferrolb_core::config::parse;
use ferrolb_core::migrate::differences::{self, Differences, Input, Speakers};
use ferrolb_core::migrate::rejections::Rejections;
use ferrolb_core::migrate::switch::Findings;
use ferrolb_core::migrate::{BgpMode, MigrationProblem, Release, ignored};
use ferrolb_core::prediction::{Product, State};
use ferrolb_core::view::ConfigSource;

use super::inputs::Inputs;
use super::states::{node_objects, predict, state_after};
use crate::commands::shared::configuration::NamespacedConfig;

pub(super) struct Target<'a> {
    pub(super) release: Release,
    pub(super) mode: Option<BgpMode>,
    /// The codes of `--allow`.
    pub(super) allowed: &'a [String],
    /// The custom resources that the release will read.
    pub(super) resources: &'a NamespacedConfig,
}

impl Target<'_> {
    /// Returns the problems of the release, and the prediction for a change from the configuration `current`.
    /// `active` is the format that the controller uses.
    pub(super) async fn check(
        &self,
        inputs: &Inputs<'_>,
        state: State,
        current: &ConfigSource,
        active: Format,
    ) -> (Vec<MigrationProblem>, Findings) {
        let (release, view) = (self.release, &self.resources.view);
        let objects = view.resources();
        let differences = self.differences(inputs, &state, active).await;
        let nodes = node_objects(inputs).await;
        let rejections =
            Rejections::new(&self.resources.config, objects, &nodes).avoiding(&differences);

        let mut problems = ignored::check_fields(objects, release);
        problems.extend(ignored::check_annotations(&state.services, active, release));
        problems.extend(ignored::check_allocations(objects, release));
        problems.extend(rejections.errors(release, self.mode, self.allowed));
        problems.extend(differences.problems(release, self.mode, &rejections));
        let mut findings = predict(
            differences::with_one_class(state),
            Some(current),
            view,
            Product::MetalLb(release),
        );
        for problem in problems.iter_mut().chain(&mut findings.services) {
            differences.add_conditions(problem, self.mode);
        }
        (problems, findings)
    }

    async fn differences(&self, inputs: &Inputs<'_>, state: &State, active: Format) -> Differences {
        let (speakers, has_bgp_extras) = match inputs.cluster {
            Some(cluster) => {
                tokio::join!(cluster.query_speakers(active), cluster.has_bgp_extras())
            }
            None => (Speakers::default(), Ok(false)),
        };
        let view = &self.resources.view;
        // Invalid settings are no reason to stop, because MetalLB does not read them.
        let with_settings = parse::parse_resources(view.resources(), view.settings.as_deref());
        Differences::new(&Input {
            now: Instant::now(),
            state: &state_after(state, view, Product::MetalLb(self.release)),
            config: with_settings.as_ref().unwrap_or(&self.resources.config),
            objects: view.resources(),
            uses_config_map: active == Format::ConfigMap,
            speakers: &speakers,
            has_bgp_extras: has_bgp_extras.map_err(|error| format!("{error:#}")),
            mode: self.mode,
        })
    }
}
