//! `ferrolb migrate verify`.

use std::io::Write;
use std::path::PathBuf;
use std::time::Instant;

use clap::builder::PossibleValuesParser;
use ferrolb_compat::Format;
use ferrolb_core::config::parse;
use ferrolb_core::migrate::reverse::check_peers;
use ferrolb_core::migrate::switch::{Cluster, Findings, Switch};
use ferrolb_core::migrate::{
    MigrationProblem, NOT_EQUIVALENT, compare, format_name, names, nodes, services,
};
use ferrolb_core::reason::MANUAL;
use ferrolb_core::text::counted;
use ferrolb_core::view::ConfigSource;

use super::inputs::{Inputs, NamespacedConfig};
use super::options::{CommandLine, CommonArgs};
use super::report::{Errors, Report};
use crate::commands::shared::files::NO_CONFIG;

/// Check that a change between a ConfigMap and custom resources is safe
///
/// Both must have the same settings. From the active format to the other one, each Service must keep its IPs and stay announced, and the
/// same nodes must announce. If both come from files, the ConfigMap counts as active.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct VerifyArgs {
    /// The ConfigMap, as for convert [default: from the cluster]
    #[arg(value_name = "FILE")]
    pub(super) input: Option<PathBuf>,
    /// The custom resources, and the Secrets of BGP peers if they have some [default: from the cluster]
    #[arg(long, value_name = "FILE")]
    pub(super) resources: Option<PathBuf>,
    /// Check only that MetalLB 0.12 accepts the ConfigMap, and would leave the cluster's Services their IPs
    #[arg(long, conflicts_with = "resources")]
    rollback: bool,
    /// Accept the errors with this code
    #[arg(long, value_name = "CODE", value_parser = PossibleValuesParser::new(codes()))]
    allow: Vec<String>,
    #[command(flatten)]
    pub(super) common: CommonArgs,
}

fn codes() -> Vec<&'static str> {
    [
        &[NOT_EQUIVALENT, NO_CONFIG][..],
        &services::CODES,
        &nodes::CODES,
    ]
    .concat()
}

/// What happens when `target` replaces the active configuration.
pub(super) fn predict(
    cluster: &Cluster,
    active: Option<&ConfigSource>,
    target: &ConfigSource,
) -> Findings {
    if cluster.services.is_empty() && cluster.nodes.is_empty() {
        return Findings::default();
    }
    let switch = Switch {
        now: Instant::now(),
        cluster,
        active,
        target,
    };
    switch.check()
}

impl VerifyArgs {
    fn command_line(&self) -> CommandLine {
        let line = CommandLine::new("verify", self.input.as_deref(), &self.common);
        if self.rollback {
            line.word("--rollback")
        } else {
            line.path("--resources", self.resources.as_deref())
        }
    }

    pub(super) async fn run(
        &self,
        inputs: &mut Inputs<'_>,
        stderr: &mut dyn Write,
    ) -> Result<String, Errors> {
        let codes = codes();
        let mut report = Report::new(inputs.kubectl(), &codes, &self.allow);
        let config_map = inputs.config_map(self.input.as_deref(), stderr).await;
        let verdict = match config_map {
            Ok(config_map) if self.rollback => {
                check_rollback(inputs, config_map, &mut report).await?
            }
            Ok(config_map) => {
                self.check_switch(inputs, &config_map, &mut report, stderr)
                    .await?
            }
            Err(errors) if self.rollback => {
                errors.write(stderr);
                report.add([without_pools("there is no valid ConfigMap")]);
                String::new()
            }
            Err(errors) => return Err(errors),
        };
        report.finish(self.command_line(), stderr)?;
        // The formats count as equivalent whichever nodes announce.
        match report
            .accepted()
            .filter(|code| !nodes::CODES.contains(code))
            .count()
        {
            0 => Ok(verdict),
            count => Ok(format!("accepted: {}\n", counted(count, "difference"))),
        }
    }

    /// Returns the verdict that applies if there is no error.
    async fn check_switch(
        &self,
        inputs: &mut Inputs<'_>,
        config_map: &NamespacedConfig,
        report: &mut Report<'_>,
        stderr: &mut dyn Write,
    ) -> Result<String, Errors> {
        let resources = inputs.resources(self.resources.as_deref(), stderr).await;
        let mut resources = match resources.and_then(NamespacedConfig::with_valid_peers) {
            Ok(resources) => resources,
            // Broken custom resources can be the very reason to go back to the ConfigMap.
            Err(Errors(errors)) if self.resources.is_none() => {
                report.add_errors(NOT_EQUIVALENT, errors);
                let state = inputs.state(&[]).await?;
                report.add(state.unread_services);
                report.add(predict(&state.cluster, None, &config_map.view).services);
                return Ok(String::new());
            }
            Err(errors) => return Err(errors),
        };
        // FerroLB's settings stay in the ConfigMap with both formats.
        if resources.view.settings.is_none() {
            resources
                .view
                .settings
                .clone_from(&config_map.view.settings);
        }
        let (old, new) = (names::rename(&config_map.config).0, &resources.config);
        report.add(check_peers(new, &old.settings));
        report.add_errors(
            NOT_EQUIVALENT,
            compare::differences(&old, new, inputs.bgp_type(&old)),
        );
        if self.resources.is_none() {
            report.add(compare::check_origin(
                new,
                &inputs.kubectl(),
                &resources.namespace,
            ));
        }

        let state = inputs.state(&[&old, new]).await?;
        let (mut active, mut target) = (&config_map.view, &resources.view);
        match inputs.cluster {
            Some(cluster) if cluster.active_format().await == Some(Format::Resources) => {
                (active, target) = (target, active);
            }
            Some(_) => report.add(state.unread_nodes),
            None => report.add([nodes::not_compared()]),
        }
        let count = state.cluster.services.len();
        if count > 0 {
            let _ = writeln!(
                stderr,
                "note: checking {} for the change from {} to {}",
                counted(count, "Service"),
                format_name(active.format()),
                format_name(target.format())
            );
        } else if inputs.cluster.is_none() || self.common.services.is_some() {
            let why = "the files have none of type LoadBalancer (name them with --services)";
            report.add([services::not_checked(why)]);
        }
        report.add(state.unread_services);
        // Without a pool, custom resources are no configuration to change to or from.
        if !new.pools.is_empty() {
            let findings = predict(&state.cluster, Some(active), target);
            report.add(
                [
                    findings.nodes,
                    findings.services,
                    findings.newer_annotations,
                ]
                .concat(),
            );
        }
        let (pools, peers) = (
            counted(new.pools.len(), "pool"),
            counted(new.peers.len(), "BGP peer"),
        );
        Ok(format!("equivalent: {pools} and {peers}\n"))
    }
}

/// Returns the verdict that applies if there is no error.
async fn check_rollback(
    inputs: &mut Inputs<'_>,
    config_map: NamespacedConfig,
    report: &mut Report<'_>,
) -> Result<String, Errors> {
    let Some(text) = &config_map.view.config else {
        report.add([without_pools("the file has no ConfigMap")]);
        return Ok(String::new());
    };
    let validation = parse::validate(text, None, inputs.running_bgp_type());
    report.add(validation.errors.iter().map(|error| {
        MigrationProblem::error(
            NO_CONFIG,
            format!("MetalLB 0.12 would reject the ConfigMap: {error}"),
        )
    }));
    let state = inputs.state(&[]).await?;
    // Nothing else is compared, so a verdict without the Services would be worthless.
    report.add(
        state
            .unread_services
            .into_iter()
            .map(|problem| MigrationProblem {
                is_error: true,
                ..problem
            }),
    );
    let without_settings = ConfigSource {
        settings: None,
        ..config_map.view
    };
    let cluster = state.cluster.with_fields_of_0_12();
    report.add(predict(&cluster, None, &without_settings).services);
    Ok(format!(
        "ready for MetalLB 0.12: {}, with the IPs of all Services\n",
        counted(config_map.config.pools.len(), "pool")
    ))
}

fn without_pools(cause: &str) -> MigrationProblem {
    MigrationProblem {
        advice: Some(format!(
            "restore the ConfigMap first: {MANUAL}/migration.md#go-back-to-the-configmap"
        )),
        ..MigrationProblem::error(
            NO_CONFIG,
            format!("MetalLB 0.12 would start without address pools, because {cause}"),
        )
    }
}
