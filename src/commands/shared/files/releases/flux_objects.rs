//! What Flux's other objects in the input say about a HelmRelease: into which namespace it goes, and which chart its `chartRef` leads to.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::path::PathBuf;

use ferrolb_compat::yaml::NodeRef;

use super::{FLUX_SOURCES, Release, mentions_own_chart, own_chart_at};
use crate::commands::shared::files::File;
use crate::commands::shared::files::disk::is_kustomization;
use crate::commands::shared::files::named_paths::in_repository_of;
use crate::commands::shared::files::repository::Group;

const FLUX_KUSTOMIZATIONS: &str = "kustomize.toolkit.fluxcd.io/";

/// Whether the text of a file may have the object that the `chartRef` of the load balancer's release refers to.
pub fn may_have_own_source(text: &str) -> bool {
    text.contains(FLUX_SOURCES) && mentions_own_chart(text)
}

/// The last segment of each URL, by the namespace of its object.
type Charts<'i> = HashMap<&'i str, BTreeSet<&'i str>>;

#[derive(Default)]
pub struct FluxObjects<'i> {
    /// The `targetNamespace` of each Kustomization, by the canonical form of its `path`. `None`: that folder is not on this machine.
    target_namespaces: HashMap<Option<PathBuf>, BTreeSet<&'i str>>,
    /// By the kind and the name of the object.
    sources: HashMap<[&'i str; 2], Charts<'i>>,
}

impl<'i> FluxObjects<'i> {
    pub fn new(groups: &'i [Group]) -> Self {
        let mut objects = Self::default();
        for group in groups {
            for file in group.input.files() {
                for object in file.top_level_objects() {
                    objects.add(group, file, object);
                }
            }
        }
        objects
    }

    fn add(&mut self, group: &'i Group, file: &File, object: NodeRef<'i>) {
        let api_version = object.text(&["apiVersion"]);
        let target = object.text(&["spec", "targetNamespace"]);
        if api_version.starts_with(FLUX_KUSTOMIZATIONS) && !target.is_empty() {
            let folder = in_repository_of(file, object.text(&["spec", "path"]));
            let targets = self.target_namespaces.entry(folder).or_default();
            targets.insert(target);
        } else if api_version.starts_with(FLUX_SOURCES) {
            let id = [object.text(&["kind"]), object.text(&["metadata", "name"])];
            let by_namespace = self.sources.entry(id).or_default();
            let namespace = group.namespace_of(file, object);
            let charts = by_namespace.entry(namespace).or_default();
            charts.extend(own_chart_of(object));
        }
    }

    /// The namespaces that a HelmRelease of this group may get. Empty if the input states none.
    pub fn namespaces_of(&self, group: &'i Group, release: &Release<'i>) -> BTreeSet<&'i str> {
        let (file, object) = release.object();
        let mut namespaces = self.targets_of(group, file);
        let stated = group.namespace_of(file, object);
        if namespaces.is_empty() && !stated.is_empty() {
            namespaces.insert(stated);
            // A Kustomization whose folder is unknown may apply any file.
            namespaces.extend(self.target_namespaces.get(&None).into_iter().flatten());
        }
        namespaces
    }

    /// The `targetNamespace` of each Kustomization whose folder has the file, or has the group's kustomization.
    fn targets_of(&self, group: &Group, file: &File) -> BTreeSet<&'i str> {
        if self.target_namespaces.is_empty() {
            return BTreeSet::new();
        }
        let [path, of_group] =
            [&file.name, &group.input.name].map(|name| fs::canonicalize(name).unwrap_or_default());
        path.ancestors()
            .chain(of_group.parent().filter(|_| is_kustomization(&of_group)))
            .filter_map(|folder| self.target_namespaces.get(&Some(folder.to_owned())))
            .flatten()
            .copied()
            .collect()
    }

    /// The load balancer's charts that the `chartRef` of a HelmRelease leads to. There can be several if the input is for several clusters.
    pub fn charts_of(&self, group: &Group, release: &Release<'_>) -> BTreeSet<&'i str> {
        let (file, object) = release.object();
        let field = |key| object.text(&["spec", "chartRef", key]);
        let namespace = match field("namespace") {
            "" => group.namespace_of(file, object),
            namespace => namespace,
        };
        let Some(by_namespace) = self.sources.get(&[field("kind"), field("name")]) else {
            return BTreeSet::new();
        };
        match by_namespace.get(namespace) {
            Some(charts) => charts.clone(),
            // Kustomize or Flux can give both objects the same namespace.
            None => by_namespace.values().flatten().copied().collect(),
        }
    }
}

fn own_chart_of(source: NodeRef<'_>) -> Option<&str> {
    let location = match source.text(&["spec", "sourceRef", "kind"]) {
        "HelmRepository" => source.text(&["spec", "chart"]),
        _ => source.text(&["spec", "url"]),
    };
    own_chart_at(location)
}
