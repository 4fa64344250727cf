//! The file of `--values`, and the error that asks the user to correct a value in it.

use std::io;
use std::path::Path;

use anyhow::Context as _;
use ferrolb_compat::yaml::Document;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::reason::{Code, Description};
use serde_json::Value;

use crate::commands::shared::files::{HELM_USES_LAST, Input, to_value};
use crate::kubernetes::shell_word;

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
    /// Only a warning, because `preflight` checks the last value, which is the one that Helm uses.
    pub(super) repeated_key: Option<Diagnostic>,
}

impl ValuesFile {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let name = path.display().to_string();
        let (values, repeated_key) =
            read_values(path).with_context(|| format!("cannot read Helm values from {name}"))?;
        Ok(Self {
            name,
            values,
            repeated_key,
        })
    }
}

fn read_values(path: &Path) -> anyhow::Result<(Value, Option<Diagnostic>)> {
    // The printed commands read the file again, which rules out a pipe.
    anyhow::ensure!(path.metadata()?.is_file(), "it is not a regular file");
    let input = Input::read(path, &mut io::empty())?;
    let text: String = input.files().map(|file| &*file.text).collect();
    let mut documents = Document::parse_all(&text).map_err(|error| anyhow::anyhow!("{error}"))?;
    // `helm get values` prints `null` for a release without values.
    documents.retain(|document| !root_value(document).is_null());
    let repeated_key = documents
        .iter()
        .filter_map(Document::root)
        .find_map(|root| root.duplicate_key(|key| READ_VALUES.contains(&key)))
        .map(|warning| warning.help(HELM_USES_LAST));
    let values = documents.pop().as_ref().map(root_value);
    anyhow::ensure!(
        documents.is_empty() && values.as_ref().is_none_or(Value::is_object),
        "it must have a single YAML mapping, as `helm get values -o yaml` prints"
    );
    Ok((values.unwrap_or_default(), repeated_key))
}

pub(super) fn root_value(document: &Document) -> Value {
    document.root().map(to_value).unwrap_or_default()
}

pub(super) fn non_empty(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

/// # Manual: `values-differ` (installation)
/// Cause: `ferrolb preflight` found that the Helm values have another configuration than the ConfigMap, usually after `kubectl edit`.
/// The upgrade would overwrite the ConfigMap, which can take IPs and BGP sessions away. Or the values lack a setting that is in use, have
/// invalid settings, or have a `loadBalancerClass` that leaves out a Service
///
/// Fix: in a file with your values, copy the ConfigMap's configuration to `configInline`, or correct the value that the message names.
/// Then run `ferrolb preflight --values FILE`
pub(super) fn values_differ(change: &str, fix: &str, file: Option<&ValuesFile>) -> Description {
    let (source, advice) = match file {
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
