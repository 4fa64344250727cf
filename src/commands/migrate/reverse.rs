//! `ferrolb migrate reverse`.

use std::io::Write;
use std::path::PathBuf;

use ferrolb_compat::yaml::emit;
use ferrolb_core::migrate::NOT_EQUIVALENT;
use ferrolb_core::migrate::reverse::{check_peers, reverse};
use ferrolb_core::prediction::{Product, Subject};
use ferrolb_core::view::ConfigSource;
use serde_json::json;

use super::inputs::Inputs;
use super::options::{CommandLine, CommonArgs};
use super::report::Report;
use super::states::{not_checked, predict};
use crate::commands::shared::configuration::{Errors, nothing_to_convert};

const CODES: [&str; 1] = [NOT_EQUIVALENT];

/// Convert custom resources to a ConfigMap for MetalLB 0.12
///
/// Fails if the ConfigMap cannot express them, or if the cluster has no address pool.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ReverseArgs {
    /// The custom resources, and the Secrets of BGP peers if they have some; `-` for standard input [default: from the cluster]
    #[arg(value_name = "FILE")]
    pub(super) input: Option<PathBuf>,
    /// Write the ConfigMap to this file. It contains the passwords of BGP peers, so only you can read it [default: standard output]
    #[arg(short, long, value_name = "FILE")]
    pub(super) output: Option<PathBuf>,
    /// Leave out what the ConfigMap cannot express
    #[arg(long, value_name = "CODE", value_parser = CODES)]
    allow: Vec<String>,
    #[command(flatten)]
    pub(super) common: CommonArgs,
}

impl ReverseArgs {
    fn command_line(&self) -> CommandLine {
        CommandLine::new("reverse", self.input.as_deref(), &self.common)
            .path("-o", self.output.as_deref())
    }

    pub(super) async fn run(
        &self,
        inputs: &mut Inputs<'_>,
        stderr: &mut dyn Write,
    ) -> Result<String, Errors> {
        let source = inputs.resources(self.input.as_deref(), stderr).await?;
        let config = &source.config;
        // An empty result would replace the ConfigMap that an earlier run has restored.
        if self.input.is_none() && config.pools.is_empty() {
            return Err(nothing_to_convert(&format!(
                "the namespace {} has no IPAddressPool",
                source.namespace
            )));
        }
        let reversed =
            reverse(config, inputs.bgp_type(config)).map_err(|error| Errors(vec![error]))?;
        let mut report = Report::new(inputs.kubectl(), &CODES, &self.allow);
        report.add(check_peers(config, &config.settings));
        report.add_errors(NOT_EQUIVALENT, reversed.differences);

        let state = inputs.state(&[config]).await?;
        let target = ConfigSource {
            config: Some(reversed.text.as_str().into()),
            resources: None,
            ..source.view.clone()
        };
        let mut findings = predict(state, Some(&source.view), &target, Product::FerroLb);
        // The ConfigMap excludes no node.
        findings
            .unchecked
            .retain(|unchecked| unchecked.subject != Subject::Nodes);
        report.warn(findings.unchecked.iter().map(not_checked));
        report.warn(findings.services);
        report.finish(self.command_line(), stderr)?;
        Ok(emit::to_string(&json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {
                "name": inputs.config_name(),
                "namespace": self.common.namespace_for(&source, stderr),
            },
            "data": {"config": reversed.text},
        })))
    }
}
