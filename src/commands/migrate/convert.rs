//! `ferrolb migrate convert`.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use ferrolb_compat::Format;
use ferrolb_core::config::{BgpType, Config, parse};
use ferrolb_core::migrate::convert::{CODES, Options, convert};
use ferrolb_core::migrate::rejections::Rejections;
use ferrolb_core::migrate::{BgpMode, MigrationProblem, Release, address_pools, nodes, to_yaml};
use ferrolb_core::prediction::Product;
use ferrolb_core::view::ConfigSource;
use serde_json::Value;

use super::inputs::Inputs;
use super::options::{CommandLine, CommonArgs};
use super::report::Report;
use super::states::{node_objects, not_checked, predict};
use crate::commands::shared::configuration::Errors;

/// Convert a ConfigMap to custom resources
///
/// Without a ConfigMap, converts the AddressPools of MetalLB 0.13 or its operator, and copies the other custom resources. Warnings and
/// errors go to standard error. If there is an error, nothing is written.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ConvertArgs {
    /// A file, or a folder with its subfolders, in any form that `ferrolb check` reads; `-` for standard input [default: from the cluster]
    #[arg(value_name = "FILE")]
    pub(super) input: Option<PathBuf>,
    /// Write the resources to this file. It contains the passwords of BGP peers, so only you can read it [default: standard output]
    #[arg(short, long, value_name = "FILE")]
    pub(super) output: Option<PathBuf>,
    /// The MetalLB release that will read the resources, for example 0.14 or 0.14.9 [default: 0.16.2]
    #[arg(long, value_name = "RELEASE")]
    target: Option<Release>,
    /// The BGP implementation of that release: native, frr or frr-k8s [default: native if it supports the configuration]
    #[arg(long, value_name = "MODE")]
    bgp_mode: Option<BgpMode>,
    /// Accept the difference with this code (shown in the error message)
    #[arg(long, value_name = "CODE")]
    allow: Vec<String>,
    #[command(flatten)]
    pub(super) common: CommonArgs,
}

impl ConvertArgs {
    pub(super) fn of_files(input: PathBuf, output: Option<PathBuf>) -> Self {
        Self {
            input: Some(input),
            output,
            ..Self::default()
        }
    }

    fn command_line(&self) -> CommandLine {
        CommandLine::new("convert", self.input.as_deref(), &self.common)
            .path("-o", self.output.as_deref())
            .option("--target", self.target)
            .option("--bgp-mode", self.bgp_mode)
    }

    /// What the target rejects in the `result`, which was made from `source`. That includes the resources that were only copied.
    fn rejections(
        &self,
        source: &Config,
        result: &[Value],
        nodes: &[Value],
    ) -> Vec<MigrationProblem> {
        // The conversion has already reported a result that FerroLB itself rejects.
        let Some(config) = parse::parse_resources(result, None)
            .ok()
            .filter(|config| config.invalid_peers.is_empty())
        else {
            return Vec::new();
        };
        let mode = self.bgp_mode.unwrap_or_else(|| BgpType::of(source).into());
        let mut problems = Rejections::new(&config, result, nodes).errors(
            self.target.unwrap_or_default(),
            Some(mode),
            &[],
        );
        // The differences that the user has accepted already have a warning in the terms of the ConfigMap.
        if source.format == Format::ConfigMap {
            problems.retain(|problem| !self.allow.iter().any(|code| code == problem.code));
        }
        problems
    }

    pub(super) async fn run(
        &self,
        inputs: &mut Inputs<'_>,
        stderr: &mut dyn Write,
    ) -> Result<String, Errors> {
        let source = match inputs.cluster {
            Some(cluster) if cluster.has_only_address_pools().await? => {
                inputs.resources(None, stderr).await?.with_valid_peers()?
            }
            _ => inputs.config_map(self.input.as_deref(), stderr).await?,
        };
        // The reader of files has already written all warnings of `check`.
        if self.input.is_none() {
            warn_of_mixed_ranges(&source.view, stderr);
        }
        let options = Options {
            target: self.target.unwrap_or_default(),
            is_target_named: self.target.is_some(),
            mode: self.bgp_mode.map(BgpType::from),
            current_mode: inputs.running_bgp_type(),
            allow: self.allow.iter().cloned().collect(),
        };
        let objects = source.view.resources();
        let conversion = match source.config.format {
            Format::ConfigMap => convert(&source.config, &options),
            Format::Resources => address_pools::convert(objects, &source.config, &options),
        };
        let mut report = Report::new(inputs.kubectl(), &CODES, &self.allow);
        report.add(conversion.problems);
        let secrets = objects.iter().filter(|object| object["kind"] == "Secret");
        let result: Vec<Value> = conversion
            .resources
            .iter()
            .chain(secrets)
            .cloned()
            .collect();
        if !report.has_errors() {
            let nodes = node_objects(inputs).await;
            report.warn(self.rejections(&source.config, &result, &nodes));
        }

        let state = inputs.state(&[&source.config]).await?;
        report.warn(nodes::check_labels(&state.all_nodes(), options.target));
        report.warn(
            BTreeSet::from_iter(&state.unchecked)
                .into_iter()
                .map(not_checked),
        );
        if !report.has_errors() && !state.services.is_empty() {
            let target = ConfigSource {
                config: None,
                resources: Some(Arc::new(result)),
                ..source.view.clone()
            };
            let product = self.target.map_or(Product::FerroLb, Product::MetalLb);
            let findings = predict(state, Some(&source.view), &target, product);
            report.warn(findings.services);
            if !options.target.has_new_annotations() {
                report.warn(findings.newer_annotations);
            }
        }
        report.finish(self.command_line(), stderr)?;
        let namespace = self.common.namespace_for(&source, stderr);
        Ok(to_yaml(&conversion.resources, namespace))
    }
}

/// A range between IP families has no IP, so the converted pool lacks it.
fn warn_of_mixed_ranges(source: &ConfigSource, stderr: &mut dyn Write) {
    for warning in parse::warnings(source) {
        if warning.code == parse::MIXED_RANGE {
            let _ = writeln!(stderr, "warning: {warning}");
        }
    }
}
