//! Predicts what a change of the configuration's format does to Services and nodes, by [dry runs](crate::dry_run).

use std::net::IpAddr;
use std::time::Instant;

use ferrolb_compat::Format;

use super::repair::{self, Patch};
use super::services::{self, IpLoss};
use super::{MigrationProblem, NOT_EQUIVALENT, format_name, nodes};
use crate::classes::Classes;
use crate::config::sources::SETTLE_TIME;
use crate::controller::Controller;
use crate::dry_run::{DryRun, ips_in_status, with_status};
use crate::speaker::Params;
use crate::view::{Change, ConfigSource, Node, Service};

/// What is known of a cluster, apart from its configuration.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// The flags of the speakers. The controller has the same classes.
    pub params: Params,
    /// The nodes with a Ready speaker. Empty if they are not known.
    pub nodes: Vec<Node>,
    /// Only needed if a pool selects namespaces by their labels.
    pub namespaces: Vec<Change>,
    /// The Services of type LoadBalancer.
    pub services: Vec<Service>,
    /// Whether the running controller has rejected its newest configuration. IPs that the newest one lacks then still work.
    pub has_earlier_config: bool,
}

#[derive(Debug, Default)]
pub struct Findings {
    pub services: Vec<MigrationProblem>,
    pub nodes: Vec<MigrationProblem>,
    /// The warnings for MetalLB before 0.14.9.
    pub newer_annotations: Vec<MigrationProblem>,
}

/// A change from the `active` configuration to the `target`.
#[derive(Debug, Clone, Copy)]
pub struct Switch<'a> {
    pub now: Instant,
    pub cluster: &'a Cluster,
    /// `None`: a new controller starts with the target.
    pub active: Option<&'a ConfigSource>,
    pub target: &'a ConfigSource,
}

impl Cluster {
    /// MetalLB 0.12 knows neither `loadBalancerClass` nor `PreferDualStack`.
    pub fn with_fields_of_0_12(mut self) -> Self {
        self.params.classes = Classes::default();
        for service in &mut self.services {
            service.load_balancer_class = None;
            service.prefers_dual_stack = false;
        }
        self
    }
}

impl Switch<'_> {
    pub fn check(self) -> Findings {
        let Cluster {
            params,
            nodes,
            services,
            ..
        } = self.cluster;
        let mut findings = Findings::default();
        let before = self.active.map(|active| self.start(active, services));
        let current: Vec<Service> = services
            .iter()
            .map(|service| with_status(service, &self.current_ips(before.as_ref(), service)))
            .collect();
        let after = self.run(&current);
        if let Some((_, error)) = after.controller.refused() {
            let target = format_name(self.target.format());
            let message = format!("the controller would reject {target}: {error}");
            let problem = MigrationProblem::error(NOT_EQUIVALENT, message);
            findings.services.push(problem);
            return findings;
        }
        findings.services = self.lost_ips(&current, &after);
        let Some(before) = before else {
            return findings;
        };
        findings.services.extend(
            services
                .iter()
                .zip(&current)
                .filter(|(service, current)| !keeps_ips(service, &ips_in_status(current)))
                .map(|(service, _)| services::fault_with_both(service, &before.controller)),
        );
        findings.newer_annotations = self.newer_annotations(&current, &after);

        let [old, new] = [&before, &after].map(|run| run.speakers(params, nodes, &current));
        findings.nodes = nodes::check_speakers(self.cluster, &old, &new, self.target.format());
        let forecasts = [old.forecast(), new.forecast()];
        findings.services.extend(
            current
                .iter()
                .filter(|service| keeps_ips(service, &after.ips(service)))
                .filter_map(|service| {
                    services::lost_announcement(
                        service,
                        self.cluster,
                        &after.controller,
                        &forecasts,
                    )
                }),
        );
        findings
    }

    /// A controller that has started with this configuration.
    fn start(self, source: &ConfigSource, services: &[Service]) -> DryRun {
        let controller = Controller::new(self.cluster.params.classes.clone());
        let mut run = DryRun::new(self.now, controller);
        run.apply(
            std::iter::once(Change::Config(source.clone().into()))
                .chain(self.cluster.namespaces.iter().cloned())
                .chain(self.cluster.nodes.iter().cloned().map(Change::Node))
                .chain(services.iter().cloned().map(Box::new).map(Change::Service)),
        );
        run.wait(SETTLE_TIME);
        run
    }

    /// The controller after the switch.
    fn run(self, services: &[Service]) -> DryRun {
        if let Some(active) = self.active.filter(|_| !self.cluster.has_earlier_config) {
            let mut run = self.start(active, services);
            run.switch_to(self.target);
            // A running controller rejects a ConfigMap that lacks an IP in use. A new one shows whose IP that is.
            if run.controller.refused().is_none() {
                return run;
            }
        }
        self.start(self.target, services)
    }

    /// The IPs that a Service has with the active configuration. A Service from a manifest has no status, and gets them here.
    fn current_ips(self, before: Option<&DryRun>, service: &Service) -> Vec<IpAddr> {
        let shown = ips_in_status(service);
        match before.filter(|_| !self.cluster.has_earlier_config) {
            Some(before) if shown.is_empty() => before.ips(service),
            Some(before) if !keeps_ips(service, &before.ips(service)) => Vec::new(),
            _ => shown,
        }
    }

    /// The Services that lose an IP. A second dry run decides whether a repair is offered.
    fn lost_ips(self, current: &[Service], after: &DryRun) -> Vec<MigrationProblem> {
        let loses_ip = |service: &Service| !keeps_ips(service, &after.ips(service));
        if !current.iter().any(loses_ip) {
            return Vec::new();
        }
        // Without an active configuration, the controller that has assigned the IPs may have read either format.
        let format = self.active.map_or(Format::Resources, ConfigSource::format);
        let mut repairs = repair::plan(current, format, loses_ip);
        let repaired = self.run(&repair::apply(current, repairs.values().flatten()));
        current
            .iter()
            .zip(&self.cluster.services)
            .filter(|(service, _)| loses_ip(service))
            .map(|(service, original)| {
                let patches: Option<Vec<Patch>> = repairs.remove(&service.key);
                let loss = IpLoss {
                    service,
                    has_status: !original.ingress.is_empty(),
                    repair: patches.filter(|_| keeps_ips(service, &repaired.ips(service))),
                };
                loss.describe(after, self.target.format())
            })
            .collect()
    }

    /// The Services that keep their IPs with custom resources only because of annotations with the prefix `metallb.io/`.
    fn newer_annotations(self, current: &[Service], after: &DryRun) -> Vec<MigrationProblem> {
        let has_any = |service: &Service| !service.new_annotations.is_empty();
        let resources = [Some(self.target), self.active]
            .into_iter()
            .flatten()
            .find(|source| source.format() == Format::Resources);
        let Some(resources) = resources.filter(|_| current.iter().any(has_any)) else {
            return Vec::new();
        };
        let mut without = current.to_vec();
        for service in &mut without {
            service.new_annotations.clear();
        }
        let older = self.start(resources, &without);
        let depends = |service: &Service| {
            keeps_ips(service, &after.ips(service)) && !keeps_ips(service, &older.ips(service))
        };
        let format = self.active.unwrap_or(resources).format();
        let mut repairs = repair::plan(current, format, depends);
        self.cluster
            .services
            .iter()
            .filter_map(|service| {
                let patches = repairs.remove(&service.key)?;
                Some(services::newer_annotation(service, patches))
            })
            .collect()
    }
}

/// Whether `ips` has all IPs of a Service's status. Gaining an IP does no harm.
fn keeps_ips(service: &Service, ips: &[IpAddr]) -> bool {
    ips_in_status(service).iter().all(|ip| ips.contains(ip))
}
