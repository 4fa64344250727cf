//! Describes the [prediction](crate::prediction) for a change of the format or of the program, with repairs for the Services.

use std::collections::BTreeSet;
use std::time::Instant;

use ferrolb_compat::Format;

use super::exposure::Exposure;
use super::pending::Recreation;
use super::services::{self, IpLoss};
use super::{MigrationProblem, NOT_EQUIVALENT, format_name, nodes, pending, repair};
use crate::dry_run::ips_in_status;
use crate::prediction::{Feature, Prediction, Product, Program, State, Unchecked, predict};
use crate::view::{ConfigSource, ObjectKey, Service};

#[derive(Debug, Default)]
pub struct Findings {
    pub services: Vec<MigrationProblem>,
    pub nodes: Vec<MigrationProblem>,
    /// The warnings for MetalLB before 0.14.9, unless a later release is known to come next.
    pub newer_annotations: Vec<MigrationProblem>,
    pub unchecked: Vec<Unchecked>,
}

/// Both states have the same Services, and a configuration in only one format.
#[derive(Debug, Clone, Copy)]
pub struct Switch<'a> {
    pub now: Instant,
    pub before: &'a State,
    pub after: &'a State,
}

impl Switch<'_> {
    pub fn check(self) -> Findings {
        let prediction = predict(self.now, self.before, self.after);
        let mut findings = Findings {
            unchecked: prediction.unchecked.clone(),
            ..Findings::default()
        };
        if let Some((_, error)) = prediction.after.controller.refused() {
            // A running controller rejects a ConfigMap that lacks an IP in use. A new one shows whose IP that is.
            if !self.after.is_replacement {
                let after = &State {
                    is_replacement: true,
                    ..self.after.clone()
                };
                return Switch { after, ..self }.check();
            }
            let target = format_name(self.target_format());
            let message = format!("the controller would reject {target}: {error}");
            findings
                .services
                .push(MigrationProblem::error(NOT_EQUIVALENT, message));
            return findings;
        }
        findings.services = self.lost_ips(&prediction);
        let exposure = Exposure::new(&prediction.after.controller, &prediction.current);
        findings
            .services
            .extend(self.other_faults(&prediction, &exposure));
        // The ConfigMap has no selectors, so it keeps no Service unannounced.
        if let Product::MetalLb(release) = self.after.program.product
            && self.active_format() == Format::Resources
        {
            findings.services.extend(exposure.errors(release));
        }
        findings.services.extend(pending::check(self.after));
        findings.nodes = nodes::check_speakers(self.after, &prediction);
        findings.newer_annotations = self.newer_annotations(&prediction);
        findings
    }

    fn target_format(self) -> Format {
        self.after
            .newest_config()
            .map_or(Format::ConfigMap, ConfigSource::format)
    }

    /// Without an active configuration, the controller that has assigned the IPs may have read either format.
    fn active_format(self) -> Format {
        self.before
            .newest_config()
            .map_or(Format::Resources, ConfigSource::format)
    }

    /// What comes next, as a part of a sentence.
    fn target_name(self) -> String {
        match self.after.program.product {
            Product::FerroLb => format_name(self.target_format()).to_owned(),
            product => product.to_string(),
        }
    }

    /// The Services that would lose an IP when a product starts with this configuration.
    fn losers_among(
        self,
        services: Vec<Service>,
        source: &ConfigSource,
        product: Product,
    ) -> BTreeSet<ObjectKey> {
        let before = State {
            services,
            program: Program {
                product,
                ..self.after.program.clone()
            },
            other_objects: self.after.other_objects.clone(),
            ..State::default()
        };
        losers(&predict(
            self.now,
            &before,
            &before.clone().with_config(source),
        ))
    }

    /// The Services that lose an IP. A second prediction decides whether a repair is offered.
    fn lost_ips(self, prediction: &Prediction) -> Vec<MigrationProblem> {
        let (current, lost) = (&prediction.current, losers(prediction));
        let Some(target) = self.after.newest_config().filter(|_| !lost.is_empty()) else {
            return Vec::new();
        };
        let loses_ip = |service: &Service| lost.contains(&service.key);
        let product = self.after.program.product;
        let mut repairs = repair::plan(current, self.active_format(), product, loses_ip);
        let still_lost = self.losers_among(
            repair::apply(current, repairs.values().flatten()),
            target,
            product,
        );
        current
            .iter()
            .zip(&self.before.services)
            .filter(|(service, _)| loses_ip(service))
            .map(|(service, original)| {
                let loss = IpLoss {
                    service: &self.after.program.read_service(service),
                    has_status: !original.ingress.is_empty(),
                    repair: repairs
                        .remove(&service.key)
                        .filter(|_| !still_lost.contains(&service.key)),
                };
                loss.describe(&prediction.after, target.format(), &self.target_name())
            })
            .collect()
    }

    /// The statuses that the active configuration does not allow either, and the announcements that end.
    fn other_faults(
        self,
        prediction: &Prediction,
        exposure: &Exposure<'_>,
    ) -> Vec<MigrationProblem> {
        let mut problems = Vec::new();
        let mut recreation = Recreation::new(self.before);
        for (service, current) in self.before.services.iter().zip(&prediction.current) {
            if current.ingress.is_empty() && !ips_in_status(service).is_empty() {
                problems.push(services::fault_with_both(
                    service,
                    &prediction.before.controller,
                ));
            }
            if let Some(change) = prediction.change_of(&service.key)
                && !change.may_lose_ip
            {
                problems.extend(services::lost_announcement(
                    current,
                    change,
                    exposure,
                    &mut recreation,
                    &self.after.program,
                    self.target_format(),
                    &self.target_name(),
                ));
            }
        }
        problems
    }

    /// The Services that keep their IPs with custom resources only because of annotations with the prefix `metallb.io/`.
    fn newer_annotations(self, prediction: &Prediction) -> Vec<MigrationProblem> {
        let (current, product) = (&prediction.current, self.after.program.product);
        let is_relevant = (product == Product::FerroLb || !product.has(Feature::NewAnnotations))
            && current
                .iter()
                .any(|service| !service.new_annotations.is_empty());
        let resources = [self.after, self.before]
            .into_iter()
            .filter_map(State::newest_config)
            .find(|source| source.format() == Format::Resources);
        let Some(resources) = resources.filter(|_| is_relevant) else {
            return Vec::new();
        };
        let mut without = current.clone();
        for service in &mut without {
            service.new_annotations.clear();
        }
        let [without, with] = [without, current.clone()]
            .map(|services| self.losers_among(services, resources, Product::FerroLb));
        let dependent = &without - &with;
        let mut repairs = repair::plan(current, self.active_format(), product, |service| {
            dependent.contains(&service.key)
        });
        self.before
            .services
            .iter()
            .filter_map(|service| {
                let patches = repairs.remove(&service.key)?;
                Some(services::newer_annotation(service, patches))
            })
            .collect()
    }
}

fn losers(prediction: &Prediction) -> BTreeSet<ObjectKey> {
    prediction
        .changes
        .iter()
        .filter(|change| change.may_lose_ip)
        .map(|change| change.key.clone())
        .collect()
}
