//! Takes the chart's values out of Flux's HelmRelease, the HelmChart and HelmChartConfig of k3s, or Argo CD's Application.
//!
//! `preflight` has to know all values that it checks. If the file has only some of them, the error says what to save in a file instead.

use anyhow::Context as _;
use ferrolb_compat::yaml::Document;
use serde_json::{Value, json};

use super::{READ_VALUES, root_value};
use crate::commands::shared::cluster::backends::{items, text};
use crate::commands::shared::files::{is_own_chart, mentions_own_chart};

/// Top-level keys that the chart's values never have: those of an object or a `Chart.yaml`, a kustomization, Fleet and helmfile.
const KEYS_OF_OTHER_FILES: [&str; 5] = ["kind", "apiVersion", "helmCharts", "helm", "releases"];

/// The fields that refer to values in other files or objects.
const REFERENCES: [&str; 5] = [
    "valuesFrom",
    "valuesFile",
    "valuesFiles",
    "valueFiles",
    "valuesSecrets",
];

const NO_RELEASE: &str = "it has neither Helm values, nor a HelmRelease, HelmChart or Application that installs the chart metallb or \
    ferrolb from a chart repository. Save that chart's values in a file of their own, and name that file. In the values of a parent chart, \
    they are below the name or alias of the dependency";

/// An object that installs the load balancer's chart.
pub(super) struct Release<'a> {
    kind: &'a str,
    name: &'a str,
    /// The mappings whose fields have values. Later ones override earlier ones.
    holders: Vec<&'a Value>,
}

pub(super) fn is_other_than_values(document: &Value) -> bool {
    KEYS_OF_OTHER_FILES
        .iter()
        .any(|key| document.get(key).is_some())
}

impl<'a> Release<'a> {
    /// # Errors
    /// The documents have no such object, or several.
    pub(super) fn find(documents: &'a [Value]) -> anyhow::Result<Self> {
        let objects: Vec<&Value> = documents
            .iter()
            .flat_map(|document| std::iter::once(document).chain(items(&document["items"])))
            .collect();
        let mut releases = objects.iter().flat_map(|object| {
            own_charts(object, &objects)
                .into_iter()
                .map(|holders| Self {
                    kind: text(&object["kind"]),
                    name: name(object),
                    holders,
                })
        });
        let release = releases.next().context(NO_RELEASE)?;
        if let Some(other) = releases.next() {
            anyhow::bail!(
                "both {} and {} install the chart. Save the one for this cluster in a file of its own, and name that file",
                release.title(),
                other.title()
            );
        }
        Ok(release)
    }

    /// Such as `the HelmRelease metallb`.
    pub(super) fn title(&self) -> String {
        format!("the {} {}", self.kind, self.name)
    }

    /// # Errors
    /// The values are malformed, or some of them are elsewhere.
    pub(super) fn values(&self) -> anyhow::Result<Value> {
        let mut values = json!({});
        for holder in &self.holders {
            if let Some(source) = unread_source(holder) {
                anyhow::bail!(
                    "{} also takes values from {source}, which preflight does not read. Merge those and its inline values into one file \
                     of Helm values, and name that file",
                    self.title()
                );
            }
            // Argo CD ignores `values` if there is a `valuesObject`.
            let last = if is_set(&holder["valuesObject"]) {
                "valuesObject"
            } else {
                "values"
            };
            for field in ["valuesContent", last] {
                let overrides = mapping(&holder[field])
                    .with_context(|| format!("{field} of {}", self.title()))?;
                merge(&mut values, overrides);
            }
        }
        Ok(values)
    }
}

fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// Other projects have kinds with these names too.
fn group_and_kind(object: &Value) -> (&str, &str) {
    let group = text(&object["apiVersion"]).split('/').next();
    (group.unwrap_or_default(), text(&object["kind"]))
}

/// The holders of values, for each time that an object installs the load balancer's chart. A chart in a Git repository does not count,
/// because it usually is a parent chart with values of its own.
fn own_charts<'a>(object: &'a Value, all: &[&'a Value]) -> Vec<Vec<&'a Value>> {
    let spec = &object["spec"];
    // k3s pairs a HelmChart with the HelmChartConfig of the same name.
    let partner = |kind: &str| {
        let mut objects = all.iter().copied();
        objects.find(|other| {
            group_and_kind(other) == ("helm.cattle.io", kind) && name(other) == name(object)
        })
    };
    let (is_own, holders) = match group_and_kind(object) {
        ("helm.toolkit.fluxcd.io", "HelmRelease") => {
            let chart = &spec["chart"]["spec"];
            let is_from_folder =
                ["GitRepository", "Bucket"].contains(&text(&chart["sourceRef"]["kind"]));
            let names = [name(object), text(&spec["chartRef"]["name"])];
            let is_own = installs_own_chart(text(&chart["chart"]), &names) && !is_from_folder;
            (is_own, vec![chart, spec])
        }
        ("helm.cattle.io", "HelmChart") => {
            let overrides = partner("HelmChartConfig").map(|config| &config["spec"]);
            let is_own = installs_own_chart(text(&spec["chart"]), &[name(object)]);
            (is_own, std::iter::once(spec).chain(overrides).collect())
        }
        ("helm.cattle.io", "HelmChartConfig") => {
            let is_own = partner("HelmChart").is_none() && mentions_own_chart(name(object));
            (is_own, vec![spec])
        }
        ("argoproj.io", "Application") => {
            return items(&spec["sources"])
                .chain(spec.get("source"))
                .filter(|source| is_own_chart(chart_of_source(source)))
                .map(|source| vec![&source["helm"]])
                .collect();
        }
        _ => return Vec::new(),
    };
    Vec::from_iter(is_own.then_some(holders))
}

/// For a source of an Application, whose URL can also be that of the chart itself.
fn chart_of_source(source: &Value) -> &str {
    match (text(&source["chart"]), text(&source["repoURL"])) {
        ("", url) if url.starts_with("oci://") => url,
        (chart, _) => chart,
    }
}

/// `chart` is a name or a URL. If it is empty because another object has it, the `names` of the objects decide.
fn installs_own_chart(chart: &str, names: &[&str]) -> bool {
    match chart {
        "" => names.iter().copied().any(mentions_own_chart),
        _ => is_own_chart(chart),
    }
}

/// The first reference, or the first parameter for a value that `preflight` checks.
fn unread_source(holder: &Value) -> Option<String> {
    if let Some(field) = REFERENCES.iter().find(|field| is_set(&holder[field])) {
        return Some((*field).to_owned());
    }
    let of_argo_cd = items(&holder["parameters"])
        .chain(items(&holder["fileParameters"]))
        .map(|parameter| text(&parameter["name"]));
    let of_k3s = holder["set"].as_object().into_iter().flatten();
    of_argo_cd
        .chain(of_k3s.map(|(name, _)| name.as_str()))
        .find(|name| is_checked(name))
        .map(|name| format!("the parameter {name}"))
}

/// The images and the controller's values are read only for the commands of Helm, which are not printed for these tools.
fn is_checked(parameter: &str) -> bool {
    let mut keys = parameter.split(['.', '[']);
    keys.clone().any(|key| READ_VALUES.contains(&key))
        && !keys.any(|key| ["controller", "image"].contains(&key))
}

fn is_set(field: &Value) -> bool {
    !field.is_null() && *field != json!([])
}

/// A field has values as a mapping, or as the text of one.
fn mapping(field: &Value) -> anyhow::Result<Value> {
    let values = match field.as_str() {
        Some(text) => {
            root_value(&Document::parse(text).map_err(|error| anyhow::anyhow!("{error}"))?)
        }
        None => field.clone(),
    };
    match values {
        Value::Null => Ok(json!({})),
        Value::Object(_) => Ok(values),
        _ => anyhow::bail!("it must be a YAML mapping"),
    }
}

/// As in Helm, mappings are merged, and everything else is replaced.
fn merge(values: &mut Value, overrides: Value) {
    match (values, overrides) {
        (Value::Object(fields), Value::Object(overrides)) => {
            for (key, value) in overrides {
                merge(fields.entry(key).or_insert(Value::Null), value);
            }
        }
        (values, overrides) => *values = overrides,
    }
}
