//! The names and labels that FerroLB's chart gives to its objects. This follows `charts/ferrolb/templates/_helpers.tpl`.

use ferrolb_core::view::Labels;
use serde_json::Value;

/// The label that has the value `nameOverride`.
pub(super) const NAME_LABEL: &str = "app.kubernetes.io/name";

pub(super) fn non_empty(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

/// The value of [`NAME_LABEL`].
pub(super) fn name(values: &Value) -> &str {
    non_empty(&values["nameOverride"]).unwrap_or("metallb")
}

pub(super) struct Names<'a> {
    release: &'a str,
    values: &'a Value,
}

impl<'a> Names<'a> {
    pub(super) fn new(release: &'a str, values: &'a Value) -> Self {
        Self { release, values }
    }

    /// The prefix of the objects' names.
    pub(super) fn full_name(&self) -> String {
        let (release, name) = (self.release, name(self.values));
        match non_empty(&self.values["fullnameOverride"]) {
            Some(full_name) => full_name.to_owned(),
            None if release.contains(name) => release.to_owned(),
            None => format!("{release}-{name}"),
        }
    }

    pub(super) fn config_map(&self) -> String {
        non_empty(&self.values["existingConfigMap"]).map_or_else(|| self.full_name(), str::to_owned)
    }

    /// `component` is `controller` or `speaker`.
    pub(super) fn workload(&self, component: &str) -> String {
        format!("{}-{component}", self.full_name())
    }

    pub(super) fn selector(&self, component: &str) -> Labels {
        [
            (NAME_LABEL, name(self.values)),
            ("app.kubernetes.io/instance", self.release),
            ("app.kubernetes.io/component", component),
        ]
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
    }
}
