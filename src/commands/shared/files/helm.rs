//! Finds the values of MetalLB's chart, and puts them together as Helm would: from a file with values, or from the fields of a Flux
//! HelmRelease, an Argo CD Application, a k3s HelmChart, a Helmfile or an Ansible task.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};

use ferrolb_compat::yaml::NodeRef;

use super::chart::{INLINE, Publisher};
use super::releases::{self, OWN_CHARTS};
use super::source::{Form, Source};
use super::tree::{Origin, Shape, Tree};
use super::{Contents, File, Input, Problem, chart, formats, unchecked};

mod parameters;

/// The fields with values, as YAML or as a text. Later ones override earlier ones.
const VALUES: [&str; 4] = ["valuesContent", "values", "valuesObject", "valuesInline"];
/// The fields with parameters, which override all values.
const PARAMETERS: [&str; 2] = ["parameters", "set"];
/// The fields that refer to values in other files or objects.
pub(super) const REFERENCES: [&str; 3] = ["valueFiles", "valuesFrom", "valuesSecrets"];

/// Values as a text in values as a text. Each level parses its text again, so the depth is limited.
const MAX_NESTED_TEXTS: usize = 2;

/// Whether a text may have values of MetalLB's chart.
fn may_have_values(text: &str) -> bool {
    [
        INLINE,
        "speaker",
        "controller",
        "existingConfigMap",
        "settings",
    ]
    .iter()
    .any(|word| text.contains(word))
}

/// Whether a file has the `configInline` of an unrelated chart. A file that the user has named is always read.
pub(super) fn is_for_other_chart(input: &Input, file: &File) -> bool {
    input.is_folder
        && file.text.contains(INLINE)
        && !file.name.contains("metallb")
        && !formats::may_be_for_metallb(&file.text)
}

/// What is known about a node from the nodes above it.
#[derive(Clone, Copy)]
struct Context {
    /// Whether the node is in a place for the values of a chart.
    is_values: bool,
    /// Whether a name says that the chart is MetalLB's.
    names_metallb: bool,
    /// Whether the chart is known to be the load balancer's, so that the values count whatever other keys they have.
    is_own_release: bool,
    /// Whether some of the values were given as parameters.
    has_parameters: bool,
    /// Whether the release also takes values from other files or objects.
    has_references: bool,
    nested_texts: usize,
}

/// The objects of k3s that have one name.
#[derive(Default)]
struct K3sRelease<'i> {
    /// The `spec` of each HelmChart, and of each HelmChartConfig.
    specs: [Vec<Tree<'i>>; 2],
    names_metallb: bool,
    is_own: bool,
}

struct Finder<'i, 'c> {
    input: &'i Input,
    contents: &'c mut Contents<'i>,
    /// The places of the configurations that were found. YAML aliases lead to one of them several times.
    found: HashSet<(&'i str, usize, usize)>,
}

/// Adds the values in all files to the contents.
pub(super) fn find<'i>(input: &'i Input, contents: &mut Contents<'i>) {
    let mut finder = Finder {
        input,
        contents,
        found: HashSet::new(),
    };
    // The HelmCharts and HelmChartConfigs of k3s, by name.
    let mut k3s: BTreeMap<&str, K3sRelease<'i>> = BTreeMap::new();
    let files = input
        .files()
        .filter(|file| may_have_values(&file.text) || releases::may_have_own(&file.text));
    for file in files.filter(|file| !is_for_other_chart(input, file)) {
        for object in file.top_level_objects() {
            let (kind, name) = (object.text(&["kind"]), object.text(&["metadata", "name"]));
            let context = Context {
                is_own_release: releases::is_own(object),
                ..Context::new(kind.is_empty(), names_metallb(file, object))
            };
            match (kind, object.get(&["spec"])) {
                _ if input.referenced.is_merged(file, object) => {
                    finder.contents.understood.insert(&file.name);
                }
                ("HelmChart" | "HelmChartConfig", Some(spec)) => {
                    let release = k3s.entry(name).or_default();
                    release.names_metallb |= context.names_metallb;
                    release.is_own |= context.is_own_release;
                    let index = usize::from(kind == "HelmChartConfig");
                    release.specs[index].push(Tree::read(file, spec));
                }
                ("CustomResourceDefinition" | "Service", _) => {}
                _ => finder.search(&Tree::read(file, object), context),
            }
        }
    }
    for release in k3s.values() {
        let [charts, overrides] = &release.specs;
        let context = Context {
            is_own_release: release.is_own,
            ..Context::new(false, release.names_metallb)
        };
        match (&charts[..], &overrides[..]) {
            ([chart], [overrides]) => finder.search_release(&[chart, overrides], context),
            // Without a single pair, the files are alternatives.
            _ => {
                for spec in charts.iter().chain(overrides) {
                    finder.search_release(&[spec], context);
                }
            }
        }
    }
}

fn names_metallb(file: &File, object: NodeRef<'_>) -> bool {
    match object.text(&["kind"]) {
        "" => file.name.contains("metallb"),
        _ => releases::may_have_own_values(object),
    }
}

impl Context {
    fn new(is_values: bool, names_metallb: bool) -> Self {
        Self {
            is_values,
            names_metallb,
            is_own_release: false,
            has_parameters: false,
            has_references: false,
            nested_texts: 0,
        }
    }
}

impl<'i> Finder<'i, '_> {
    fn search(&mut self, node: &Tree<'i>, context: Context) {
        let input = self.input;
        let are_ours = || {
            let is_of_parent_chart = OWN_CHARTS.iter().any(|name| node.get(name).is_some());
            context.is_own_release && !is_of_parent_chart
                || chart::are_ours(node, context.names_metallb, input)
        };
        if (context.is_values || node.get(INLINE).is_some())
            && let Some(error) = chart::repeated_value(node, are_ours)
        {
            return self.contents.errors.push(error);
        }
        if context.is_values
            && let Some(settings) = chart::settings(node, are_ours)
        {
            // Inline values override the referenced ones, and null removes a value.
            let removes_pools = node.get(INLINE).is_some_and(Tree::is_null);
            self.contents
                .add_settings(settings, context.has_references && !removes_pools);
        }
        if let Some(inline) = node.get(INLINE) {
            return self.add_configuration(node, inline, context);
        }
        if context.is_values && chart::are_values(node, context.names_metallb, self.input) {
            self.contents.values.push(node.clone());
        }
        if node.text().contains("configInline:") && context.nested_texts < MAX_NESTED_TEXTS {
            let context = Context {
                nested_texts: context.nested_texts + 1,
                ..context
            };
            return match node.parse_text() {
                Ok(values) => self.search(&values, context),
                // Any text can mention the key, such as a shell script.
                Err(error)
                    if node
                        .text()
                        .lines()
                        .any(|line| line.trim() == "configInline:") =>
                {
                    self.contents.errors.push(*error);
                }
                Err(_) => {}
            };
        }
        let below = Context {
            is_values: false,
            // Values can contain the release of another chart, as in `extraObjects`.
            is_own_release: context.is_own_release && !context.is_values,
            ..context
        };
        self.search_release(&[node], below);
        for item in node.items() {
            self.search(item, below);
        }
        for (key, value) in node.pairs() {
            match key.text() {
                // A chart that depends on the load balancer's has those values below the name of the dependency.
                key if context.is_values && OWN_CHARTS.contains(&key) => {
                    let names_metallb = true;
                    let context = Context {
                        names_metallb,
                        ..context
                    };
                    self.search(value, context);
                }
                super::LAST_APPLIED | "managedFields" | "status" => {}
                key if VALUES.contains(&key) || PARAMETERS.contains(&key) => {}
                _ => self.search(value, below),
            }
        }
    }

    /// Searches the values that the fields of these mappings result in. Later mappings override earlier ones.
    fn search_release(&mut self, holders: &[&Tree<'i>], context: Context) {
        let context = Context {
            is_values: true,
            ..context
        };
        let referenced = &self.input.referenced;
        // The merged values have the position of their release, so they must not be expanded again.
        let layers: Vec<Cow<'_, Tree<'i>>> = holders
            .iter()
            .flat_map(|&holder| match context.is_own_release {
                true => referenced.expand(holder),
                false => vec![Cow::Borrowed(holder)],
            })
            .collect();
        let layers: Vec<&Tree<'i>> = layers.iter().map(Cow::as_ref).collect();
        match merge_fields(&layers, context) {
            Ok(Some((values, context))) => {
                self.search(&values, context);
                // A file whose values are all overridden has been read too.
                let has_values = |tree: &&&Tree<'i>| {
                    let mut fields = VALUES.iter().chain(&PARAMETERS);
                    holders.len() > 1 && fields.any(|field| tree.get(field).is_some())
                };
                let files = holders.iter().filter(has_values);
                let files = files.map(|holder| &*holder.origin.file.name);
                self.contents.understood.extend(files);
            }
            Ok(None) => {}
            Err(problem) if problem.1.code == super::NOT_CHECKED => {
                self.contents.skipped.push(*problem);
            }
            Err(problem) => self.contents.errors.push(*problem),
        }
    }

    /// Adds values that have the key `configInline`.
    fn add_configuration(&mut self, values: &Tree<'i>, inline: &Tree<'i>, context: Context) {
        let Origin { file, position } = inline.origin;
        if !self
            .found
            .insert((&file.name, position.line, position.column))
        {
            return;
        }
        self.contents.values.push(values.clone());
        let config = match &inline.shape {
            Shape::Scalar(..) if inline.text().trim().is_empty() => None,
            Shape::Mapping(pairs) if pairs.is_empty() => None,
            // Bitnami's chart copies a text into the ConfigMap. MetalLB's chart needs a mapping.
            Shape::Scalar(..) if file.publisher() == Some(Publisher::Bitnami) => {
                match inline.parse_text() {
                    Ok(config) => Some(config),
                    Err(error) => return self.contents.errors.push(*error),
                }
            }
            Shape::Scalar(..) => {
                let warning = unchecked::inline_text();
                return self.contents.skipped.push(inline.origin.problem(warning));
            }
            _ => Some(inline.clone()),
        };
        let is_empty = config.is_none();
        let form = Form::Assembled {
            config: config.unwrap_or_else(|| inline.origin.mapping([])),
            settings: values.get("settings").cloned(),
            is_indirect: context.has_parameters,
        };
        if is_empty {
            self.contents.understood.insert(&file.name);
            self.contents.empty_values = Some(Source::new(file, "", form));
        } else {
            self.contents.sources.push(Source::new(file, "", form));
        }
    }
}

/// The values that the fields of some mappings result in. `None` if they have no such fields.
///
/// # Errors
/// A part of the configuration is malformed, or is in a place that is not read.
fn merge_fields<'i>(
    holders: &[&Tree<'i>],
    mut context: Context,
) -> Result<Option<(Tree<'i>, Context)>, Box<Problem<'i>>> {
    let fields = |names: &'static [&str]| {
        let holders = holders.iter();
        holders.flat_map(move |holder| names.iter().filter_map(|name| holder.get(name)))
    };
    let Some(first) = fields(&VALUES).chain(fields(&PARAMETERS)).next() else {
        return Ok(None);
    };
    let mut values = first.origin.mapping([]);
    let mut has_references = fields(&REFERENCES).any(|field| !field.items().is_empty());
    let may_parse = context.nested_texts < MAX_NESTED_TEXTS;
    for field in fields(&VALUES) {
        match &field.shape {
            Shape::Mapping(_) => values.merge(field.clone()),
            // Helmfile has a list of values and of the names of files.
            Shape::List(items) => {
                has_references |= items.iter().any(|item| !item.text().is_empty());
                let mappings = items.iter().filter(|item| !item.pairs().is_empty());
                values.merge(merge_all(field.origin, mappings));
            }
            Shape::Scalar(text, _) if may_parse && may_have_values(text) => {
                context.nested_texts += 1;
                match field.parse_text() {
                    Ok(parsed) => values.merge(parsed),
                    Err(error) if context.is_own_release || text.contains("configInline:") => {
                        return Err(error);
                    }
                    Err(_) => {}
                }
            }
            Shape::Scalar(..) => {}
        }
    }
    for field in fields(&PARAMETERS) {
        let parameters = parameters::read(field)?;
        if parameters.iter().any(|found| found.is_configuration()) {
            if has_references {
                return Err(field
                    .origin
                    .problem(unchecked::parameters_and_files())
                    .into());
            }
            context.has_parameters = true;
        }
        parameters::apply(&mut values, parameters)?;
    }
    context.has_references = has_references;
    Ok(Some((values, context)))
}

/// Merges mappings in their order. Halving the list keeps the work near its length, because each merge indexes its left side.
fn merge_all<'t, 'i: 't>(
    origin: Origin<'i>,
    mappings: impl Iterator<Item = &'t Tree<'i>>,
) -> Tree<'i> {
    let mut trees: Vec<Tree<'i>> = mappings.cloned().collect();
    while trees.len() > 1 {
        let mut rest = trees.into_iter();
        trees = std::iter::from_fn(|| {
            let mut left = rest.next()?;
            if let Some(right) = rest.next() {
                left.merge(right);
            }
            Some(left)
        })
        .collect();
    }
    trees.pop().unwrap_or_else(|| origin.mapping([]))
}
