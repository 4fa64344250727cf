//! The file of `--values`, and the error that asks the user to correct a value in it.

use std::path::Path;

use anyhow::Context as _;
use ferrolb_compat::yaml::Document;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::reason::{Code, Description};
use serde_json::Value;

use super::owner::Installed;
use crate::commands::shared::files::{HELM_USES_LAST, Input, to_value};
use crate::kubernetes::shell_word;

mod parent;
mod release;
mod variables;

pub(super) use release::ReleaseObject;

/// The top-level values that `preflight` reads.
const READ_VALUES: [&str; 9] = [
    "configInline",
    "existingConfigMap",
    "settings",
    "loadBalancerClass",
    "watchServicesWithoutClass",
    "nameOverride",
    "fullnameOverride",
    "controller",
    "speaker",
];

pub(super) struct ValuesFile {
    pub(super) name: String,
    pub(super) values: Value,
    /// `None` for a file of plain values.
    pub(super) release: Option<ReleaseObject>,
    /// Whether Helm gets other values than the file has, because Flux replaces variables. Known after [`ValuesFile::for_chart`].
    has_variables: bool,
    /// Only a warning, because `preflight` checks the last value, which is the one that Helm uses.
    pub(super) repeated_key: Option<Diagnostic>,
}

impl ValuesFile {
    /// The values may still be those of a parent chart, which [`ValuesFile::for_chart`] can tell once the cluster has been read.
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        read_values(path).with_context(|| unreadable(&path.display().to_string()))
    }

    /// The warning about a `configInline` in a field of the release that its tool ignores.
    pub(super) fn ignored_pools(&self) -> Option<&Diagnostic> {
        self.release.as_ref()?.ignored_pools.as_ref()
    }

    /// Keeps only the values that the installed chart would get.
    pub(super) fn for_chart(self, installed: &Installed) -> anyhow::Result<Self> {
        let values = parent::values_of_chart(&self, installed)
            .with_context(|| unreadable(&self.name))?
            .clone();
        Ok(Self {
            has_variables: variables::are_in(&values, &installed.config_map),
            values,
            ..self
        })
    }
}

fn unreadable(name: &str) -> String {
    format!("cannot read Helm values from {name}")
}

fn read_values(path: &Path) -> anyhow::Result<ValuesFile> {
    // The printed commands read the file again, which rules out a pipe.
    anyhow::ensure!(path.metadata()?.is_file(), "it is not a regular file");
    let input = Input::read_with_references(path)?;
    let text: String = input.files().map(|file| &*file.text).collect();
    let documents = Document::parse_all(&text).map_err(|error| anyhow::anyhow!("{error}"))?;
    let repeated_key = documents
        .iter()
        .filter_map(Document::root)
        .find_map(|root| root.duplicate_key(|key| READ_VALUES.contains(&key)))
        .map(|warning| warning.help(HELM_USES_LAST));
    // `helm get values` prints `null` for a release without values.
    let mut roots: Vec<Value> = documents
        .iter()
        .map(root_value)
        .filter(|root| !root.is_null())
        .collect();
    let (values, release) = if roots.iter().any(release::is_other_than_values) {
        let (release, values) = release::read(&input)?;
        (values, Some(release))
    } else {
        anyhow::ensure!(
            roots.len() <= 1 && roots.iter().all(Value::is_object),
            "it must have a single YAML mapping, as `helm get values -o yaml` prints"
        );
        (roots.pop().unwrap_or_default(), None)
    };
    Ok(ValuesFile {
        name: path.display().to_string(),
        values,
        release,
        has_variables: false,
        repeated_key,
    })
}

pub(super) fn root_value(document: &Document) -> Value {
    document.root().map(to_value).unwrap_or_default()
}

/// # Manual: `values-differ` (installation)
/// Cause: `ferrolb preflight` found that the Helm values have another configuration than the ConfigMap, usually after `kubectl edit`.
/// The upgrade would overwrite the ConfigMap, which can take IPs and BGP sessions away. Or the values lack a setting that is in use, have
/// invalid settings, or have a `loadBalancerClass` that leaves out a Service. It is a warning if they have the update strategy `OnDelete`,
/// with which the upgrade replaces no speaker
///
/// Fix: in a file with your values, copy the ConfigMap's configuration to `configInline`, or correct the value that the message names.
/// Then run `ferrolb preflight --values FILE`. If the values have variables of Flux, check a copy in which `envsubst` has replaced them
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
        "{file} has variables, which preflight does not replace. Leave them in that file: export them, run `envsubst <{file} >COPY` with a \
         path outside your repository, and run preflight with --values COPY. For a variable with a default, use `flux envsubst`"
    )
}
