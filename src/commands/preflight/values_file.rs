//! The file of `--values`, and the error that asks the user to correct a value in it.

use std::path::Path;

use anyhow::Context as _;
use ferrolb_compat::yaml::Document;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::reason::{Code, Description};
use serde_json::Value;

use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{
    EDITED_FLUX_VARIABLES, FLUX_BUILD, HELM_USES_LAST, Input, helm_value,
};
use crate::commands::shared::helm::instances::Target;
use crate::commands::shared::helm::{ChartValues, Installed, key};
use crate::kubernetes::shell_word;

mod parent;
mod release;
mod variables;

pub(super) use release::ReleaseObject;

/// `Values` is the whole of a file's values, until [`ValuesFile::for_chart`] has taken the chart's part out of them.
pub(super) struct ValuesFile<Values = ChartValues> {
    pub(super) name: String,
    pub(super) values: Values,
    /// `None` for a file of plain values.
    pub(super) release: Option<ReleaseObject>,
    /// Whether Helm gets other values than the file has, because Flux replaces variables. Known after [`ValuesFile::for_chart`].
    has_variables: bool,
    /// Whether the file is the `values.yaml` of a chart.
    has_defaults_of_chart: bool,
    /// Only a warning, because `preflight` checks the last value, which is the one that Helm uses.
    pub(super) repeated_key: Option<Diagnostic>,
    /// What the file says about its release, for a namespace with several.
    pub(super) target: Target,
}

impl<Values> ValuesFile<Values> {
    /// The warning about a `configInline` in a field of the release that its tool ignores.
    pub(super) fn ignored_pools(&self) -> Option<&Diagnostic> {
        self.release.as_ref()?.ignored_pools.as_ref()
    }
}

impl ValuesFile<Value> {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        read_values(path).with_context(|| unreadable(&path.display().to_string()))
    }

    /// Keeps only the values that the installed chart would get.
    pub(super) fn for_chart(self, installed: &Installed) -> anyhow::Result<ValuesFile> {
        let keys =
            parent::keys_of_chart(&self, installed).with_context(|| unreadable(&self.name))?;
        let mut values = ChartValues::below(&self.values, &keys);
        values.are_defaults_of_parent = self.has_defaults_of_chart && values.are_nested();
        Ok(ValuesFile {
            has_variables: variables::are_in(&values, &installed.config_map),
            values,
            has_defaults_of_chart: self.has_defaults_of_chart,
            name: self.name,
            release: self.release,
            repeated_key: self.repeated_key,
            target: self.target,
        })
    }
}

fn unreadable(name: &str) -> String {
    format!("cannot read Helm values from {name}")
}

fn read_values(path: &Path) -> anyhow::Result<ValuesFile<Value>> {
    // The printed commands read the file again, which rules out a pipe.
    anyhow::ensure!(path.metadata()?.is_file(), "it is not a regular file");
    let group = Group::from(Input::read_with_references(path)?);
    let file = group
        .input
        .files()
        .next()
        .context("it is not a regular file")?;
    let documents = Document::parse_all(&file.text).map_err(|error| anyhow::anyhow!("{error}"))?;
    let repeated_key = documents
        .iter()
        .filter_map(Document::root)
        .find_map(|root| root.duplicate_key(key::is_judged))
        .map(|warning| warning.help(HELM_USES_LAST));
    // `helm get values` prints `null` for a release without values.
    let mut roots: Vec<Value> = documents
        .iter()
        .filter_map(Document::root)
        .map(|root| helm_value(file, root))
        .filter(|root| !root.is_null())
        .collect();
    let (values, release) = if roots.iter().any(release::is_other_than_values) {
        let (release, values) = release::read(&group)?;
        (values, Some(release))
    } else {
        anyhow::ensure!(
            roots.len() <= 1 && roots.iter().all(Value::is_object),
            "it must have a single YAML mapping, as `helm get values -o yaml` prints"
        );
        // The printed commands give this file to Helm.
        let mut later = documents.iter().skip(1).filter_map(Document::root);
        anyhow::ensure!(
            later.all(|root| root.pairs().next().is_none()),
            "its first YAML document is empty, and Helm 3 reads only that one. Remove the `---` before the values"
        );
        (roots.pop().unwrap_or_default(), None)
    };
    Ok(ValuesFile {
        name: path.display().to_string(),
        values,
        release,
        has_variables: false,
        has_defaults_of_chart: file.has_defaults_of_chart(),
        repeated_key,
        target: Target::of(std::slice::from_ref(&group)),
    })
}

/// # Manual: `values-differ` (installation)
/// Cause: `ferrolb preflight` found that the Helm values have another configuration than the ConfigMap, usually after `kubectl edit`.
/// The upgrade would overwrite the ConfigMap, which can take IPs and BGP sessions away. Or the values lack a setting that is in use, have
/// invalid settings, have a `loadBalancerClass` that leaves out a Service, or delete a running workload, its ServiceAccount or its roles.
/// Or a release object names MetalLB's images, or an Application would prune custom resources that a Service needs.
/// It is a warning if they have the update strategy `OnDelete`, with which the upgrade replaces no speaker
///
/// Fix: in a file with your values, copy the ConfigMap's configuration to `configInline`, or correct the value that the message names.
/// Then run `ferrolb preflight --values FILE`. If the values have variables of Flux, check [the output of `flux build kustomization`](check.md#variables-of-flux).
/// Before an Application changes its chart, [protect its custom resources](check.md#custom-resources-that-flux-or-argo-cd-would-prune)
pub(super) fn values_differ(change: &str, fix: &str, file: Option<&ValuesFile>) -> Description {
    let (source, advice) = match file {
        // The usual fix would replace a variable by its value, which can be a password.
        Some(file) if file.has_variables => (file.name.as_str(), substitute_variables(&file.name)),
        Some(ValuesFile { name, .. }) => (name.as_str(), format!("in {}, {fix}", shell_word(name))),
        None => (
            "the values of the release",
            format!(
                "save the output of `helm get values -o yaml` as values.yaml. In that file, {fix}. Then run preflight with --values values.yaml"
            ),
        ),
    };
    let message = format!("a Helm upgrade with {source} would {change}");
    Description::error(Code::ValuesDiffer, message, advice)
}

fn substitute_variables(file: &str) -> String {
    let file = shell_word(file);
    format!(
        "{file} has variables, which preflight does not replace. Leave them in that file: run `{FLUX_BUILD} >COPY` with a path outside your \
         repository, and run preflight with --values COPY. {EDITED_FLUX_VARIABLES}. \
         Without Flux's command, export the variables, and run `envsubst <{file} >COPY`. \
         That keeps the quotes around a number, so remove those in the copy"
    )
}
