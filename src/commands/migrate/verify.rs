//! `ferrolb migrate verify`.

use std::io::Write;
use std::path::PathBuf;
use std::time::Instant;

use clap::builder::PossibleValuesParser;
use ferrolb_compat::Format;
use ferrolb_core::config::parse;
use ferrolb_core::migrate::reverse::check_peers;
use ferrolb_core::migrate::switch::Findings;
use ferrolb_core::migrate::{
    BgpMode, MigrationProblem, NOT_EQUIVALENT, Release, compare, differences, exposure,
    format_name, names, nodes, rejections, services,
};
use ferrolb_core::prediction::{Access, Product, State, Subject};
use ferrolb_core::reason::MANUAL;
use ferrolb_core::text::{counted, list};
use ferrolb_core::view::ConfigSource;

use super::inputs::Inputs;
use super::options::{CommandLine, CommonArgs};
use super::report::Report;
use super::states::{NO_PERMISSION, not_checked, predict, state_after};
use super::target::Target;
use crate::commands::shared::configuration::{Errors, NamespacedConfig};
use crate::commands::shared::files::NO_CONFIG;

const OTHER_NAMESPACE: &str = "other-namespace";

/// Check that a change between a ConfigMap and custom resources, or to MetalLB, is safe
///
/// Both formats must have the same settings. From the active format to the other one, each Service must keep its IPs and stay announced,
/// and the same nodes must announce. If both come from files, the ConfigMap counts as active.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct VerifyArgs {
    /// The ConfigMap, as for convert [default: from the cluster]
    #[arg(value_name = "FILE")]
    pub(super) input: Option<PathBuf>,
    /// The custom resources, and the Secrets of BGP peers if they have some [default: from the cluster]
    #[arg(long, value_name = "FILE")]
    pub(super) resources: Option<PathBuf>,
    /// The MetalLB release that will read the custom resources, for example 0.14 or 0.14.9 [default: FerroLB reads them]
    #[arg(long, value_name = "RELEASE")]
    target: Option<Release>,
    /// The BGP implementation of that release: native, frr or frr-k8s [default: the custom resources have to suit all that it has]
    #[arg(long, value_name = "MODE", requires = "target")]
    bgp_mode: Option<BgpMode>,
    /// Check only that MetalLB 0.12 accepts the ConfigMap, and would leave the cluster's Services their IPs
    #[arg(long, conflicts_with_all = ["resources", "target", "bgp_mode"])]
    rollback: bool,
    /// Also fail if Services were not checked
    #[arg(long)]
    strict: bool,
    /// Accept the errors with this code
    #[arg(long, value_name = "CODE", value_parser = PossibleValuesParser::new(codes()))]
    allow: Vec<String>,
    #[command(flatten)]
    pub(super) common: CommonArgs,
}

fn codes() -> Vec<&'static str> {
    [
        &[
            NOT_EQUIVALENT,
            NO_CONFIG,
            NO_PERMISSION,
            OTHER_NAMESPACE,
            exposure::CODE,
        ][..],
        &rejections::CODES,
        &differences::CODES,
        &services::CODES,
        &nodes::CODES,
    ]
    .concat()
}

impl VerifyArgs {
    fn command_line(&self) -> CommandLine {
        let line = CommandLine::new("verify", self.input.as_deref(), &self.common)
            .path("--resources", self.resources.as_deref())
            .option("--target", self.target)
            .option("--bgp-mode", self.bgp_mode);
        [("--rollback", self.rollback), ("--strict", self.strict)]
            .into_iter()
            .filter(|(_, is_set)| *is_set)
            .fold(line, |line, (flag, _)| line.word(flag))
    }

    /// This command with `-` in the place of the ConfigMap, or with `is_resources` of the custom resources.
    pub(super) fn with_standard_input(&self, is_resources: bool) -> String {
        let (mut args, stdin) = (self.clone(), PathBuf::from("-"));
        let paths = [
            &mut args.input,
            &mut args.resources,
            &mut args.common.services,
            &mut args.common.kubeconfig,
        ];
        for path in paths.into_iter().flatten() {
            if *path == stdin {
                // Only one input can come from the pipe, so the user has to save an earlier one.
                *path = "SAVED_FILE".into();
            } else if let Ok(absolute) = std::path::absolute(&*path) {
                // Some advice runs in the folder of a chart or a kustomization.
                *path = absolute;
            }
        }
        if is_resources {
            args.resources = Some(stdin);
        } else {
            args.input = Some(stdin);
        }
        args.command_line().0
    }

    fn check_mode(&self) -> Result<(), Errors> {
        match self.target.zip(self.bgp_mode) {
            Some((release, mode)) if !release.bgp_modes().contains(&mode) => {
                let modes: Vec<String> = release
                    .bgp_modes()
                    .iter()
                    .map(ToString::to_string)
                    .collect();
                Err(Errors(vec![format!(
                    "MetalLB {release} has no {mode} mode: name a later release, or --bgp-mode {}",
                    modes.join(" or ")
                )]))
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn run(
        &self,
        inputs: &mut Inputs<'_>,
        stderr: &mut dyn Write,
    ) -> Result<String, Errors> {
        self.check_mode()?;
        let codes = codes();
        let mut check = Verification {
            args: self,
            report: Report::new(inputs.kubectl(), &codes, &self.allow),
            inputs,
            stderr,
            unchecked: 0,
        };
        let verdict = if self.rollback {
            check.rollback().await?
        } else {
            check.switch().await?
        };
        check.report.finish(self.command_line(), check.stderr)?;
        // The formats count as equivalent whichever nodes announce.
        let accepted = check
            .report
            .accepted()
            .filter(|code| !nodes::CODES.contains(code));
        let verdict = match accepted.count() {
            0 => verdict,
            count => format!("accepted: {}", counted(count, "difference")),
        };
        Ok(match check.unchecked {
            0 => format!("{verdict}\n"),
            count => format!("{verdict}; {} not checked\n", counted(count, "input")),
        })
    }
}

/// One run of the command. Each kind of check returns the verdict that applies if there is no error.
struct Verification<'a, 'i> {
    args: &'a VerifyArgs,
    inputs: &'a mut Inputs<'i>,
    report: Report<'a>,
    stderr: &'a mut dyn Write,
    unchecked: usize,
}

impl Verification<'_, '_> {
    async fn config_map(&mut self) -> Result<NamespacedConfig, Errors> {
        self.inputs
            .config_map(self.args.input.as_deref(), self.stderr)
            .await
    }

    async fn resources(&mut self) -> Result<NamespacedConfig, Errors> {
        let path = self.args.resources.as_deref();
        self.inputs
            .resources(path, self.stderr)
            .await?
            .with_valid_peers()
    }

    /// `nodes_matter`: whether the change can stop a node from announcing. The ConfigMap excludes no node.
    fn add(&mut self, findings: Findings, nodes_matter: bool) {
        for unchecked in &findings.unchecked {
            let is_error = match unchecked.subject {
                Subject::Nodes if !nodes_matter => continue,
                Subject::Nodes => true,
                Subject::Access => false,
                // MetalLB can take the IP of a Service although the configurations are equivalent, so no verdict on MetalLB holds
                // without the Services.
                Subject::AllServices => {
                    self.args.strict || self.args.rollback || self.args.target.is_some()
                }
                Subject::SomeServices | Subject::Configuration => self.args.strict,
            };
            self.unchecked += 1;
            self.report.add([MigrationProblem {
                is_error,
                ..not_checked(unchecked)
            }]);
        }
        self.report.add(findings.nodes);
        self.report.add(findings.services);
        // For a known release, `check_target` names those annotations.
        if self.args.target.is_none() {
            self.report.add(findings.newer_annotations);
        }
    }

    /// Reports what happens when a release of MetalLB reads the `resources` instead of the configuration `current`.
    async fn check_target(
        &mut self,
        release: Release,
        resources: &NamespacedConfig,
        state: State,
        current: &ConfigSource,
        active: Format,
    ) {
        let target = Target {
            release,
            mode: self.args.bgp_mode,
            allowed: &self.args.allow,
            resources,
        };
        let (problems, findings) = target.check(self.inputs, state, current, active).await;
        self.report.add(problems);
        self.add(findings, true);
    }

    async fn switch(&mut self) -> Result<String, Errors> {
        let (args, cluster) = (self.args, self.inputs.cluster);
        let (active_format, access) = match cluster {
            Some(cluster) => cluster.active_format().await,
            None => (None, Access::Both),
        };
        if let Some((release, cluster)) = args.target.zip(cluster)
            && args.input.is_none()
            && (active_format == Some(Format::Resources) || cluster.lacks_config_map().await?)
        {
            return self.leave_with_resources(release).await;
        }
        let config_map = self.config_map().await?;
        let mut resources = match self.resources().await {
            Ok(resources) => resources,
            // Broken custom resources can be the very reason to go back to the ConfigMap.
            Err(Errors(errors)) if args.resources.is_none() && args.target.is_none() => {
                self.report.add_errors(NOT_EQUIVALENT, errors);
                let state = self.inputs.complete_state(&[]).await?;
                self.add(
                    predict(state, None, &config_map.view, Product::FerroLb),
                    false,
                );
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
        self.compare_namespaces(&config_map, &resources).await;
        self.compare_settings(&config_map, &resources);

        let new = &resources.config;
        let mut state = self
            .inputs
            .complete_state(&[&config_map.config, new])
            .await?;
        let (mut active, mut target) = (&config_map.view, &resources.view);
        if active_format == Some(Format::Resources) && args.target.is_none() {
            (active, target) = (target, active);
        }
        match access {
            // The Services are checked for the time after the missing step.
            Access::Only(format) if format != target.format() && args.target.is_none() => {
                self.report.add([unreadable_format(format)]);
            }
            Access::Unknown => state.program.access = access,
            _ => {}
        }
        if cluster.is_none() {
            self.report.add([nodes::not_compared()]);
        }
        if !state.services.is_empty() {
            let _ = writeln!(
                self.stderr,
                "note: checking {} for the change from {} to {}",
                counted(state.services.len(), "Service"),
                format_name(active.format()),
                format_name(target.format())
            );
        }
        // Without a pool, custom resources are no configuration to change to or from.
        if new.pools.is_empty() {
            state.services.clear();
            state.speaker_nodes.clear();
        }
        if let Some(release) = args.target {
            let format = active_format.unwrap_or_default();
            self.check_target(release, &resources, state, active, format)
                .await;
        } else {
            let findings = predict(state, Some(active), target, Product::FerroLb);
            self.add(findings, target.format().select_nodes());
        }
        Ok(format!(
            "equivalent: {} and {}",
            counted(new.pools.len(), "pool"),
            counted(new.peers.len(), "BGP peer"),
        ))
    }

    fn compare_settings(&mut self, config_map: &NamespacedConfig, resources: &NamespacedConfig) {
        let (old, new) = (names::rename(&config_map.config).0, &resources.config);
        let mut of_peers = check_peers(new, &old.settings);
        // For a known release, the prediction shows whether a peer loses routes.
        of_peers.retain(|problem| self.args.target.is_none() || problem.code != "address-family");
        self.report.add(of_peers);
        let differences = compare::differences(&old, new, self.inputs.bgp_type(&old));
        self.report.add_errors(NOT_EQUIVALENT, differences);
        self.report.add(compare::check_pool_order(&old, new));
        // MetalLB ignores the label that keeps the ORIGIN.
        if self.args.resources.is_none() && self.args.target.is_none() {
            let kubectl = self.inputs.kubectl();
            self.report
                .add(compare::check_origin(new, &kubectl, &resources.namespace));
        }
    }

    async fn compare_namespaces(
        &mut self,
        config_map: &NamespacedConfig,
        resources: &NamespacedConfig,
    ) {
        let ours = self
            .args
            .common
            .namespace
            .as_ref()
            .unwrap_or(&config_map.namespace);
        let mut others = vec![resources.namespace.clone()];
        if let Some(cluster) = self.inputs.cluster
            && self.args.resources.is_none()
            && resources.config.pools.is_empty()
        {
            others = cluster.other_namespaces_with_pools().await;
        }
        others.retain(|other| !other.is_empty() && other != ours);
        if !ours.is_empty() && !others.is_empty() {
            let message = format!(
                "the ConfigMap is for the namespace {ours}, but the custom resources are in {}, and a load balancer reads only its own namespace",
                list(&others)
            );
            self.report.add([MigrationProblem {
                advice: Some(
                    "name the load balancer's namespace with -n, for both convert and verify"
                        .to_owned(),
                ),
                ..MigrationProblem::error(OTHER_NAMESPACE, message)
            }]);
        }
    }

    /// MetalLB takes over custom resources that are already active.
    async fn leave_with_resources(&mut self, release: Release) -> Result<String, Errors> {
        let (resources, product) = (self.resources().await?, Product::MetalLb(release));
        if resources.config.pools.is_empty() {
            let message = format!(
                "{product} would start without address pools, because there is no IPAddressPool"
            );
            self.report
                .add([MigrationProblem::error(NO_CONFIG, message)]);
            return Ok(String::new());
        }
        let state = self.inputs.complete_state(&[&resources.config]).await?;
        self.check_target(
            release,
            &resources,
            state,
            &resources.view,
            Format::Resources,
        )
        .await;
        Ok(self.ready_for(product, &resources))
    }

    async fn rollback(&mut self) -> Result<String, Errors> {
        let config_map = match self.config_map().await {
            Ok(config_map) => config_map,
            Err(errors) => {
                errors.write(self.stderr);
                self.report
                    .add([without_pools("there is no valid ConfigMap")]);
                return Ok(String::new());
            }
        };
        let Some(text) = &config_map.view.config else {
            self.report
                .add([without_pools("the file has no ConfigMap")]);
            return Ok(String::new());
        };
        let validation = parse::validate(text, None, self.inputs.running_bgp_type());
        self.report.add(validation.errors.iter().map(|error| {
            MigrationProblem::error(
                NO_CONFIG,
                format!("MetalLB 0.12 would reject the ConfigMap: {error}"),
            )
        }));
        let state = self.inputs.complete_state(&[]).await?;
        if let Some(cluster) = self.inputs.cluster {
            let speakers = cluster.query_speakers(Format::ConfigMap).await;
            let after = state_after(&state, &config_map.view, Product::MetalLb012);
            self.report.add(differences::check_rollback(
                Instant::now(),
                &after,
                &speakers,
            ));
        }
        self.add(
            predict(state, None, &config_map.view, Product::MetalLb012),
            false,
        );
        Ok(self.ready_for(Product::MetalLb012, &config_map))
    }

    fn ready_for(&self, product: Product, source: &NamespacedConfig) -> String {
        let pools = counted(source.config.pools.len(), "pool");
        match self.unchecked {
            0 => format!("ready for {product}: {pools}, with the IPs of all Services"),
            _ => format!("ready for {product}: {pools}"),
        }
    }
}

/// The running controller reads only the format `readable`, which the change would remove.
fn unreadable_format(readable: Format) -> MigrationProblem {
    let message = format!(
        "with its release and RBAC, the running controller reads only {}. Without that configuration, all Services go down when the pods restart",
        format_name(readable)
    );
    let next = match readable {
        Format::ConfigMap => "--target",
        Format::Resources => "--rollback",
    };
    MigrationProblem {
        advice: Some(format!(
            "first apply FerroLB's manifests/metallb-native.yaml or upgrade to its chart, which have the RBAC for both formats. If MetalLB comes next, verify with {next}"
        )),
        ..MigrationProblem::error(NO_PERMISSION, message)
    }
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
