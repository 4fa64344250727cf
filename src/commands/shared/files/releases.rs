//! Reads the objects with which Flux, Argo CD and k3s install a Helm chart.
//!
//! `ferrolb check`, `plan` and `preflight` all take a release's chart, its values and its unread references from [`Release`]. The
//! referenced values are included once [`super::referenced_values`] has found them.

use std::collections::BTreeMap;

use ferrolb_compat::yaml::NodeRef;
use serde_json::{Value, json};

use super::chart::INLINE;
use super::referenced_values::UnreadReference;
use super::tree::{Parser, Tree};
use super::value_fields::{self, Merged};
use super::{File, Input, Problem};

mod charts;
mod flux_objects;

pub(super) use charts::mentions_own_chart;
pub use charts::{Chart, OWN_CHARTS, is_own_chart, own_chart_at};
pub use flux_objects::{FluxObjects, may_have_own_source};

pub(super) const FLUX_RELEASE: &str = "HelmRelease";
pub(super) const APPLICATION: &str = "Application";
const K3S_CHART: &str = "HelmChart";
const K3S_OVERRIDES: &str = "HelmChartConfig";

/// The kinds with the Helm values of a release.
pub(super) const KINDS: [&str; 4] = [FLUX_RELEASE, K3S_CHART, K3S_OVERRIDES, APPLICATION];

/// This API group also has a kind `HelmChart`, which only downloads a chart.
const FLUX_SOURCES: &str = "source.toolkit.fluxcd.io/";

/// What installs the chart of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Tool {
    Flux,
    ArgoCd,
    K3s,
}

/// One installation of a chart. An Application has one for each of its sources.
#[derive(Debug, Clone)]
pub struct Release<'i> {
    input: &'i Input,
    main: Part<'i>,
    /// The HelmChartConfig of a k3s HelmChart.
    overrides: Option<Part<'i>>,
    /// Whether the Application also has sources that are not the load balancer's chart.
    pub has_other_sources: bool,
    /// Whether the object has no other source of manifests. A source that only provides values files does not count.
    pub is_only_source: bool,
}

/// What one object contributes to a release.
#[derive(Debug, Clone, Copy)]
pub(super) struct Part<'i> {
    pub(super) file: &'i File,
    pub(super) object: NodeRef<'i>,
    /// The object's `spec`, or one source of an Application.
    pub(super) source: NodeRef<'i>,
    chart: Chart<'i>,
}

impl<'i> Part<'i> {
    pub(super) fn kind(&self) -> &'i str {
        self.object.text(&["kind"])
    }

    pub(super) fn name(&self) -> &'i str {
        self.object.text(&["metadata", "name"])
    }

    /// The mapping whose fields have the inline values.
    pub(super) fn holder(&self) -> Option<NodeRef<'i>> {
        match self.kind() {
            APPLICATION => self.source.get(&["helm"]),
            _ => Some(self.source),
        }
    }

    /// Flux builds each HelmRelease with Kustomize, so Helm never sees the merge keys of its inline values.
    fn inline_fields(&self) -> Option<Tree<'i>> {
        let parser = match self.kind() {
            FLUX_RELEASE => Parser::Kustomize,
            _ => Parser::Helm,
        };
        Some(Tree::read_as(parser, self.file, self.holder()?))
    }

    fn has_own_name(&self) -> bool {
        self.chart.has_own_name(self.name())
    }
}

impl Input {
    /// The releases of all charts.
    pub fn releases(&self) -> Vec<Release<'_>> {
        let release = |main, overrides| Release {
            input: self,
            main,
            overrides,
            has_other_sources: false,
            is_only_source: true,
        };
        let mut releases = Vec::new();
        // The HelmCharts and the HelmChartConfigs of k3s, which belong together if they have one name.
        let mut k3s: BTreeMap<&str, [Vec<Part<'_>>; 2]> = BTreeMap::new();
        for file in self.files() {
            for object in file.top_level_objects() {
                let parts: Vec<Part<'_>> = sources(object)
                    .map(|(source, chart)| Part {
                        file,
                        object,
                        source,
                        chart,
                    })
                    .collect();
                let is_only_source = parts.len() == 1;
                let has_other_sources = !is_only_source && !parts.iter().all(Part::has_own_name);
                for part in parts {
                    match part.kind() {
                        K3S_CHART => k3s.entry(part.name()).or_default()[0].push(part),
                        K3S_OVERRIDES => k3s.entry(part.name()).or_default()[1].push(part),
                        _ => releases.push(Release {
                            has_other_sources,
                            is_only_source,
                            ..release(part, None)
                        }),
                    }
                }
            }
        }
        for [charts, overrides] in k3s.into_values() {
            match (&charts[..], &overrides[..]) {
                (&[chart], &[overrides]) => releases.push(release(chart, Some(overrides))),
                // Without a single pair, the files are alternatives.
                _ => {
                    let parts = charts.into_iter().chain(overrides);
                    releases.extend(parts.map(|part| release(part, None)));
                }
            }
        }
        releases
    }
}

impl<'i> Release<'i> {
    pub fn chart(&self) -> Chart<'i> {
        self.main.chart
    }

    /// The object that names the chart, and its file.
    pub fn object(&self) -> (&'i File, NodeRef<'i>) {
        (self.main.file, self.main.object)
    }

    /// Like [`Release::object`], and also the HelmChartConfig.
    pub fn objects(&self) -> impl Iterator<Item = (&'i File, NodeRef<'i>)> {
        self.parts().map(|part| (part.file, part.object))
    }

    /// The name of the object that names the chart.
    pub fn object_name(&self) -> &'i str {
        self.main.name()
    }

    /// Whether the object has only some fields of a release. A HelmChart of k3s can have the chart's archive in place of its name.
    pub fn is_partial(&self) -> bool {
        self.chart() == Chart::Unnamed && self.field("chartContent").is_empty()
    }

    /// Such as `the HelmRelease metallb`.
    pub fn title(&self) -> String {
        format!("the {} {}", self.main.kind(), self.main.name())
    }

    /// `None` for a HelmChartConfig, which installs nothing by itself.
    pub fn tool(&self) -> Option<Tool> {
        match self.main.kind() {
            FLUX_RELEASE => Some(Tool::Flux),
            APPLICATION => Some(Tool::ArgoCd),
            K3S_CHART => Some(Tool::K3s),
            _ => None,
        }
    }

    /// A field beside the inline values, such as `releaseName`. Empty if it is absent.
    pub fn field(&self, key: &str) -> &'i str {
        self.main.holder().map_or("", |holder| holder.text(&[key]))
    }

    /// The name with which the tool renders the chart.
    pub fn name(&self) -> String {
        let own_name = self.main.name();
        match (self.field("releaseName"), self.field("targetNamespace")) {
            ("", namespace) if self.tool() == Some(Tool::Flux) && !namespace.is_empty() => {
                format!("{namespace}-{own_name}")
            }
            ("", _) => own_name.to_owned(),
            (name, _) => name.to_owned(),
        }
    }

    /// The names with which the tool may have rendered the chart, also before an edit of the release. The present name comes first.
    pub fn possible_names(&self) -> [String; 3] {
        let own_name = self.main.name();
        // Without a `releaseName`, Flux puts the target namespace before the object's name.
        let with_namespace = format!("{}-{own_name}", self.field("targetNamespace"));
        [self.name(), own_name.to_owned(), with_namespace]
    }

    /// Whether that name is among the [possible ones](Release::possible_names).
    pub fn may_be_named(&self, name: &str) -> bool {
        !name.is_empty()
            && self
                .possible_names()
                .iter()
                .any(|possible| possible == name)
    }

    /// Whether the chart has the name of the load balancer's. It can still be a parent chart, which [`Release::is_own`] rules out.
    pub fn has_own_name(&self) -> bool {
        self.main.has_own_name()
    }

    /// Whether the chart is known to be the load balancer's, so that the values alone decide the pools and the settings.
    pub fn is_own(&self) -> bool {
        self.has_own_name() && self.is_own_with(self.merge().ok().flatten().as_ref())
    }

    pub(super) fn is_own_with(&self, merged: Option<&Merged<'_>>) -> bool {
        let value = |key| merged.and_then(|merged| merged.values.get(key));
        self.has_own_name()
            && match self.chart() {
                Chart::Packaged(_) => true,
                Chart::InGit(_) => value(INLINE).is_some_and(|inline| !inline.pairs().is_empty()),
                // A parent chart has the values below the name of its dependency.
                _ => OWN_CHARTS.into_iter().all(|name| value(name).is_none()),
            }
    }

    /// The values that Helm gets, apart from the [unread](Release::unread_references) ones.
    ///
    /// # Errors
    /// The values are malformed, or parameters change a configuration that was not read.
    pub fn values(&self) -> Result<Value, Box<Problem<'i>>> {
        let merged = self.merge()?;
        Ok(merged.map_or_else(|| json!({}), |merged| merged.values.to_value()))
    }

    /// The warning about a field with the only `configInline`, which the tool ignores.
    pub fn ignored_pools(&self) -> Option<Problem<'i>> {
        self.merge().ok()??.ignored
    }

    /// The references and patches whose values were not read. Only those of a release with the load balancer's name are known.
    pub fn unread_references(&self) -> impl Iterator<Item = &'i UnreadReference> {
        self.parts()
            .filter_map(|part| self.input.referenced.of(&part))
            .flat_map(|layers| &layers.unread)
    }

    /// The files of the objects and of the referenced values.
    pub fn files(&self) -> impl Iterator<Item = &'i File> {
        self.values_files()
            .chain(self.parts().map(|part| part.file))
    }

    /// The files of the referenced values.
    pub fn values_files(&self) -> impl Iterator<Item = &'i File> {
        self.parts()
            .filter_map(|part| self.input.referenced.of(&part))
            .flat_map(|layers| layers.files())
    }

    pub(super) fn parts(&self) -> impl Iterator<Item = Part<'i>> + use<'i> {
        std::iter::once(self.main).chain(self.overrides)
    }

    /// Puts the values together in Helm's order. `None` if the release has none.
    pub(super) fn merge(&self) -> Result<Option<Merged<'i>>, Box<Problem<'i>>> {
        let (mut holders, mut has_unread) = (Vec::new(), false);
        for part in self.parts() {
            let inline = part.inline_fields();
            match self.input.referenced.of(&part) {
                Some(layers) => {
                    has_unread |= layers.unread.iter().any(UnreadReference::may_decide);
                    holders.extend(layers.around(&part, inline));
                }
                None => {
                    has_unread |= inline.as_ref().is_some_and(value_fields::has_references);
                    holders.extend(inline);
                }
            }
        }
        let options = value_fields::Options {
            is_for_own_chart: self.has_own_name(),
            has_unread,
            nested_texts: 0,
        };
        value_fields::merge(&holders.iter().collect::<Vec<_>>(), options)
    }
}

/// Whether the text of a file may have a release of the load balancer's chart.
pub(super) fn may_have_own(text: &str) -> bool {
    KINDS.iter().any(|kind| text.contains(kind)) && mentions_own_chart(text)
}

/// Whether an object may have values of the load balancer's chart. Besides a release of that chart, that is any object which is named
/// after the load balancer, such as a release of a parent chart or a ConfigMap with values.
pub(super) fn may_have_own_values(object: NodeRef<'_>) -> bool {
    mentions_own_chart(object.text(&["metadata", "name"])) || has_own_chart(object)
}

/// Whether an object is a release whose chart has the load balancer's name.
pub(super) fn has_own_chart(object: NodeRef<'_>) -> bool {
    let name = object.text(&["metadata", "name"]);
    sources(object).any(|(_, chart)| chart.has_own_name(name))
}

/// The `spec` of an object, or each source of an Application, with its chart. Empty for objects of other kinds.
fn sources(object: NodeRef<'_>) -> impl Iterator<Item = (NodeRef<'_>, Chart<'_>)> {
    let kind = object.text(&["kind"]);
    let is_release =
        KINDS.contains(&kind) && !object.text(&["apiVersion"]).starts_with(FLUX_SOURCES);
    // An object has several only while its repeated keys are being found.
    let specs = object
        .pairs()
        .filter(|(key, _)| is_release && *key == "spec")
        .map(|(_, spec)| spec);
    let mut sources: Vec<_> = match kind {
        APPLICATION => specs
            .flat_map(|spec| {
                let listed = spec.get(&["sources"]).into_iter().flat_map(NodeRef::items);
                listed.chain(spec.get(&["source"]))
            })
            .map(|source| (source, Chart::of_source(source)))
            .collect(),
        _ => specs.map(|spec| (spec, Chart::of_spec(spec))).collect(),
    };
    if sources.iter().any(|(_, chart)| *chart != Chart::Unnamed) {
        sources.retain(|(_, chart)| *chart != Chart::Unnamed);
    }
    sources.into_iter()
}
