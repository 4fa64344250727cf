//! Merges the fields in which tools keep Helm values, as the tools and Helm do.
//!
//! [`super::releases`] calls this for the objects of Flux, Argo CD and k3s, and [`super::helm`] for a Helmfile, a kustomization or an
//! Ansible task.

use ferrolb_compat::yaml::Position;
use ferrolb_core::config::error::Diagnostic;

use super::chart::INLINE;
use super::tree::{Shape, Tree};
use super::{Problem, unchecked};

mod parameters;

/// The fields with values, as YAML or as a text. Later ones override earlier ones.
pub(super) const VALUES: [&str; 4] = ["valuesContent", "values", "valuesObject", "valuesInline"];
/// The fields with parameters, which override all values.
pub(super) const PARAMETERS: [&str; 2] = ["parameters", "set"];
/// The fields that refer to values in other files or objects.
pub(super) const REFERENCES: [&str; 3] = ["valueFiles", "valuesFrom", "valuesSecrets"];

/// Values as a text in values as a text. Each level parses its text again, so the depth is limited.
pub(super) const MAX_NESTED_TEXTS: usize = 2;

#[derive(Clone, Copy)]
pub(super) struct Options {
    /// Whether the values count whatever keys they have. Otherwise, a text is parsed only if it has keys of the load balancer's chart.
    pub(super) is_for_own_chart: bool,
    /// Whether there are further values in files or objects that were not read.
    pub(super) has_unread: bool,
    /// The number of texts around the fields.
    pub(super) nested_texts: usize,
}

pub(super) struct Merged<'i> {
    pub(super) values: Tree<'i>,
    /// Whether a part of the configuration was given as parameters.
    pub(super) has_parameters: bool,
    /// See [`Options::has_unread`].
    pub(super) has_unread: bool,
    /// The number of texts around the values.
    pub(super) nested_texts: usize,
    /// The warning about a field with the only `configInline`, which the tool ignores.
    pub(super) ignored: Option<Problem<'i>>,
}

/// Whether a text may have values of MetalLB's chart.
pub(super) fn may_have_values(text: &str) -> bool {
    [INLINE, "speaker", "controller", "settings"]
        .iter()
        .chain(&super::chart::SCALAR_VALUES)
        .any(|word| text.contains(word))
}

pub(super) fn has_references(holder: &Tree<'_>) -> bool {
    REFERENCES
        .iter()
        .filter_map(|name| holder.get(name))
        .any(|field| !field.items().is_empty())
}

/// The values that the fields of some mappings result in. Later mappings override earlier ones. `None` if they have no such fields.
///
/// # Errors
/// A part of the configuration is malformed, or is in a place that is not read.
pub(super) fn merge<'i>(
    holders: &[&Tree<'i>],
    options: Options,
) -> Result<Option<Merged<'i>>, Box<Problem<'i>>> {
    let fields = |names: &'static [&str]| {
        holders.iter().flat_map(move |holder| {
            names
                .iter()
                .filter(|name| !is_ignored(holder, name))
                .filter_map(|name| holder.get(name))
        })
    };
    let Some(first) = fields(&VALUES).chain(fields(&PARAMETERS)).next() else {
        return Ok(None);
    };
    let mut merged = Merged {
        values: first.origin.mapping([]),
        has_parameters: false,
        has_unread: options.has_unread,
        nested_texts: options.nested_texts,
        ignored: None,
    };
    for field in fields(&VALUES) {
        if options.is_for_own_chart {
            merged.add_own_values(field)?;
        } else {
            merged.add_other_values(field, options.nested_texts < MAX_NESTED_TEXTS)?;
        }
    }
    for field in fields(&PARAMETERS) {
        merged.add_parameters(field)?;
    }
    merged.ignored = holders
        .iter()
        .filter(|holder| is_ignored(holder, "values"))
        .filter_map(|holder| holder.get("values"))
        .find(|field| field.text().contains(INLINE) && !merged.values.contains_key(INLINE))
        .map(|field| field.origin.problem(unchecked::beside_values_object()));
    Ok(Some(merged))
}

/// Argo CD ignores `values` if there is a `valuesObject`, even an empty one.
fn is_ignored(holder: &Tree<'_>, field: &str) -> bool {
    let values_object = || holder.get("valuesObject");
    field == "values" && values_object().is_some_and(|values| !values.is_null())
}

impl<'i> Merged<'i> {
    fn add_own_values(&mut self, field: &Tree<'i>) -> Result<(), Box<Problem<'i>>> {
        let values = match &field.shape {
            Shape::Scalar(..) => {
                self.nested_texts += 1;
                field.parse_text()?
            }
            _ => field.clone(),
        };
        // As YAML, the placeholder `{{ name }}` of a template is a mapping whose key is a mapping.
        let has_name = |(key, _): &(Tree<'_>, Tree<'_>)| matches!(key.shape, Shape::Scalar(..));
        if matches!(&values.shape, Shape::Mapping(pairs) if pairs.iter().all(has_name)) {
            self.values.merge(values);
        } else if !values.is_null() {
            let message = "the Helm values must be a YAML mapping";
            let error = Diagnostic::new(Diagnostic::WRONG_TYPE, "", Position::default(), message);
            let help = "write them as in a values file, with keys such as `configInline`";
            return Err(field.origin.problem(error.help(help)).into());
        }
        Ok(())
    }

    /// Other programs have fields with these names too, so only a malformed configuration is an error.
    fn add_other_values(
        &mut self,
        field: &Tree<'i>,
        may_parse: bool,
    ) -> Result<(), Box<Problem<'i>>> {
        match &field.shape {
            Shape::Mapping(_) => self.values.merge(field.clone()),
            // Helmfile has a list of values and of the names of files.
            Shape::List(items) => {
                self.has_unread |= items.iter().any(|item| !item.text().is_empty());
                let mappings = items.iter().filter(|item| !item.pairs().is_empty());
                self.values.merge(field.origin.merge_all(mappings.cloned()));
            }
            Shape::Scalar(text, _) if may_parse && may_have_values(text) => {
                self.nested_texts += 1;
                match field.parse_text() {
                    Ok(parsed) => self.values.merge(parsed),
                    Err(error) if text.contains("configInline:") => return Err(error),
                    Err(_) => {}
                }
            }
            Shape::Scalar(..) => {}
        }
        Ok(())
    }

    fn add_parameters(&mut self, field: &Tree<'i>) -> Result<(), Box<Problem<'i>>> {
        let parameters = parameters::read(field)?;
        if parameters.iter().any(|found| found.is_configuration()) {
            if self.has_unread {
                let warning = unchecked::parameters_and_files();
                return Err(field.origin.problem(warning).into());
            }
            self.has_parameters = true;
        }
        parameters::apply(&mut self.values, parameters)
    }
}
