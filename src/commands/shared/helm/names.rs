//! The names and labels that FerroLB's chart gives to its objects. This follows `charts/ferrolb/templates/_helpers.tpl`.

use ferrolb_core::view::Labels;

use super::ownership::INSTANCE;
use super::{ChartValues, key};

/// The label that has the value `nameOverride`.
pub(crate) const NAME_LABEL: &str = "app.kubernetes.io/name";

/// The chart shortens its names to the length of a DNS label.
const MAX_LENGTH: usize = 63;

pub(crate) struct Names<'a> {
    release: &'a str,
    values: &'a ChartValues,
}

impl ChartValues {
    /// The value of [`NAME_LABEL`].
    pub(crate) fn name(&self) -> &str {
        self.text(key::NAME).unwrap_or("metallb")
    }
}

impl<'a> Names<'a> {
    pub(crate) fn new(release: &'a str, values: &'a ChartValues) -> Self {
        Self { release, values }
    }

    /// The prefix of the objects' names.
    pub(crate) fn full_name(&self) -> String {
        let (release, name) = (self.release, self.values.name());
        match self.values.text(key::FULL_NAME) {
            Some(full_name) => shortened(full_name),
            None if release.contains(name) => shortened(release),
            None => shortened(&format!("{release}-{name}")),
        }
    }

    pub(crate) fn config_map(&self) -> String {
        self.values
            .text(key::EXISTING_CONFIG_MAP)
            .map_or_else(|| self.full_name(), shortened)
    }

    /// `component` is `controller` or `speaker`.
    pub(crate) fn workload(&self, component: &str) -> String {
        format!("{}-{component}", self.full_name())
    }

    pub(crate) fn selector(&self, component: &str) -> Labels {
        [
            (NAME_LABEL, self.values.name()),
            (INSTANCE, self.release),
            ("app.kubernetes.io/component", component),
        ]
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
    }
}

fn shortened(name: &str) -> String {
    let beginning = &name[..name.floor_char_boundary(MAX_LENGTH)];
    beginning.strip_suffix('-').unwrap_or(beginning).to_owned()
}
