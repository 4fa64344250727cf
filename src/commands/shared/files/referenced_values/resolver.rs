//! Finds the values that the references of the load balancer's own releases lead to.
//!
//! The target of a reference can be among the input: a ConfigMap or Secret, the file from which a kustomization generates that object, or
//! a file in a named folder. Otherwise, a values file on the command line stands in for the target.

use std::collections::{HashMap, HashSet, VecDeque};
use std::env;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ferrolb_compat::yaml::{Budget, Limit, NodeRef};

use super::references::{self, Reference, Target};
use super::{Place, ReferencedValues, UnreadReference, Values, position};
use crate::commands::shared::files::disk::small_text;
use crate::commands::shared::files::releases::{Part, Release};
use crate::commands::shared::files::repository::{Group, ValuesPatch};
use crate::commands::shared::files::{File, NamedPaths, STDIN, chart};

/// A reference of a release in one group.
struct Lookup<'i> {
    part: Part<'i>,
    reference: Reference<'i>,
    values: Option<Values>,
}

impl Lookup<'_> {
    /// Each reference gets its own copy of the values.
    fn spend(&self, budget: &mut Budget) -> Result<(), Limit> {
        let documents = self.values.iter().filter_map(Values::documents).flatten();
        budget.spend(
            Limit::ConfigurationNodes,
            documents.map(|root| root.size()).sum(),
        )
    }
}

/// Gives each group the values that its own releases refer to. `paths` are the files and folders that the user has named.
pub(in crate::commands::shared::files) fn resolve(
    groups: &mut [Group],
    paths: &[PathBuf],
    budget: &mut Budget,
) -> Result<(), Limit> {
    let mut lookups: Vec<Vec<Lookup<'_>>> = groups.iter().map(lookups_of).collect();
    let has_patches = groups.iter().any(|group| !group.values_patches.is_empty());
    if lookups.iter().all(Vec::is_empty) && !has_patches {
        return Ok(());
    }
    let mut resolver = Resolver::new(groups, paths);
    for (group, lookups) in groups.iter().zip(&mut lookups) {
        resolver.find_targets(group, lookups, budget)?;
    }
    let mut stand_ins = StandIns::new(&resolver.named_files, &lookups);
    for lookup in lookups.iter_mut().flatten() {
        if lookup.values.is_none() {
            lookup.values = stand_ins.take(lookup.reference.target);
            lookup.spend(budget)?;
        }
    }
    let merged = Arc::new(merged_places(&lookups));
    let results: Vec<ReferencedValues> = groups
        .iter()
        .zip(lookups)
        .map(|(group, lookups)| collect(group, lookups, &merged))
        .collect();
    for (group, referenced) in groups.iter_mut().zip(results) {
        group.input.referenced = referenced;
    }
    Ok(())
}

/// The parts of the releases whose charts have the load balancer's name. Only the values show whether one is a parent chart.
fn own_parts(group: &Group) -> impl Iterator<Item = Part<'_>> {
    group
        .input
        .releases()
        .into_iter()
        .filter(Release::has_own_name)
        .flat_map(|release| release.parts())
}

fn lookups_of(group: &Group) -> Vec<Lookup<'_>> {
    own_parts(group)
        .flat_map(|part| {
            let references = references::of_part(&part);
            references.into_iter().map(move |reference| Lookup {
                part,
                reference,
                values: None,
            })
        })
        .collect()
}

fn merged_places(lookups: &[Vec<Lookup<'_>>]) -> HashSet<Place> {
    lookups
        .iter()
        .flatten()
        .filter_map(|lookup| lookup.values.as_ref())
        .flat_map(Values::places)
        .collect()
}

fn collect(
    group: &Group,
    lookups: Vec<Lookup<'_>>,
    merged: &Arc<HashSet<Place>>,
) -> ReferencedValues {
    let mut referenced = ReferencedValues {
        merged: merged.clone(),
        ..ReferencedValues::default()
    };
    for part in own_parts(group) {
        for patch in &group.values_patches {
            if patch.may_change_release(part.kind(), part.name()) {
                add_patch(&mut referenced, group, &part, patch);
            }
        }
    }
    for Lookup {
        part,
        reference,
        values,
    } in lookups
    {
        if let Target::Object { kind, name, .. } = reference.target {
            for patch in &group.values_patches {
                if patch.may_change_data(kind, name) {
                    add_patch(&mut referenced, group, &part, patch);
                }
            }
        }
        let layers = referenced.layers_mut(&part);
        match values {
            Some(values) if reference.overrides_inline => layers.after_inline.push(values),
            Some(values) => layers.before_inline.push(values),
            None => {
                let unread = reference.as_unread();
                let may_decide = unread.may_decide();
                layers.unread.push(unread);
                if may_decide {
                    let mut warning = reference.warning();
                    warning.position = position(reference.node);
                    referenced.unread.push((part.file.name.clone(), warning));
                }
            }
        }
    }
    referenced
}

/// Records a patch that may change the values of a release.
fn add_patch(
    referenced: &mut ReferencedValues,
    group: &Group,
    part: &Part<'_>,
    patch: &ValuesPatch,
) {
    referenced.layers_mut(part).unread.push(UnreadReference {
        field: "patches",
        single_value: None,
    });
    // A patch of the configuration already has a warning with the same advice.
    if !group.is_patched {
        referenced
            .unread
            .push((patch.file.clone(), patch.warning()));
    }
}

/// A top-level object, and its file.
type ObjectInFile<'i> = (&'i Arc<File>, NodeRef<'i>);

/// Top-level objects by their kind, their name and their namespace. Of several, the last one counts, as with kubectl.
struct Objects<'i>(HashMap<[&'i str; 2], HashMap<&'i str, ObjectInFile<'i>>>);

impl<'i> Objects<'i> {
    fn new(files: impl IntoIterator<Item = &'i Arc<File>>) -> Self {
        let mut objects = Self(HashMap::new());
        for file in files {
            for object in file.top_level_objects() {
                let id = [object.text(&["kind"]), object.text(&["metadata", "name"])];
                let namespace = object.text(&["metadata", "namespace"]);
                let by_namespace = objects.0.entry(id).or_default();
                by_namespace.insert(namespace, (file, object));
            }
        }
        objects
    }

    /// The release or the object can lack its namespace, which Kustomize or `kubectl -n` then provides.
    fn values(&self, id: [&'i str; 2], namespace: &str, key: &str) -> Option<Values> {
        let by_namespace = self.0.get(&id)?;
        let is_unambiguous = namespace.is_empty() && by_namespace.len() == 1;
        let (file, object) = by_namespace
            .get(namespace)
            .or(by_namespace.get(""))
            .or(by_namespace.values().next().filter(|_| is_unambiguous))?;
        Values::of_object(file, *object, key)
    }
}

struct Resolver<'i> {
    named_paths: NamedPaths,
    /// The files on the command line, in their order.
    named_files: Vec<&'i Arc<File>>,
    named_objects: Objects<'i>,
    /// The files that have been read, by their canonical paths.
    files: HashMap<PathBuf, Arc<File>>,
}

/// Standard input and pipes have no canonical path.
fn canonical(path: &Path) -> PathBuf {
    match path.to_str() {
        Some("-") => STDIN.into(),
        _ => path.canonicalize().unwrap_or_else(|_| path.to_owned()),
    }
}

impl<'i> Resolver<'i> {
    fn new(groups: &'i [Group], paths: &[PathBuf]) -> Self {
        let files: HashMap<PathBuf, &Arc<File>> = groups
            .iter()
            .flat_map(|group| &group.input.files)
            .map(|file| (canonical(file.name.as_ref()), file))
            .collect();
        let named_files: Vec<&Arc<File>> = paths
            .iter()
            .filter_map(|path| files.get(&canonical(path)).copied())
            .collect();
        Self {
            named_paths: NamedPaths::new(paths),
            named_objects: Objects::new(named_files.iter().copied()),
            named_files,
            files: files
                .into_iter()
                .map(|(path, file)| (path, file.clone()))
                .collect(),
        }
    }

    fn find_targets(
        &mut self,
        group: &'i Group,
        lookups: &mut [Lookup<'i>],
        budget: &mut Budget,
    ) -> Result<(), Limit> {
        if lookups.is_empty() {
            return Ok(());
        }
        let objects = Objects::new(&group.input.files);
        for lookup in lookups {
            let target = lookup.reference.target;
            let namespace = lookup.part.object.text(&["metadata", "namespace"]);
            lookup.values = match target {
                Target::Object { kind, name, key } => self
                    .named_objects
                    .values([kind, name], namespace, key)
                    // An overlay's generator can replace an object of its base.
                    .or_else(|| match group.generated.get(kind, name, key) {
                        Some(path) => self.read(path?, budget),
                        None => objects.values([kind, name], namespace, key),
                    }),
                _ => target
                    .path_in_repository()
                    .and_then(|path| self.named_paths.locate(lookup.part.file, &path))
                    .and_then(|path| self.read(&path, budget)),
            };
            lookup.spend(budget)?;
        }
        Ok(())
    }

    /// A file in a subfolder has not been read yet if nothing in it mentions the load balancer. `path` is canonical.
    fn read(&mut self, path: &Path, budget: &mut Budget) -> Option<Values> {
        if !self.files.contains_key(path) && path.is_file() {
            let working_folder = env::current_dir().unwrap_or_default();
            let name = path.strip_prefix(working_folder).unwrap_or(path).display();
            let file = File::new(name.to_string(), small_text(path)?, budget).ok()?;
            self.files.insert(path.to_owned(), Arc::new(file));
        }
        Values::of_file(self.files.get(path)?)
    }
}

/// The values files on the command line that are not the target of any reference. Each can stand in for one target that is missing.
struct StandIns<'i> {
    unused: VecDeque<Values>,
    /// Several overlays can include one release.
    assigned: HashMap<Target<'i>, Option<Values>>,
}

impl<'i> StandIns<'i> {
    fn new(named_files: &[&Arc<File>], lookups: &[Vec<Lookup<'_>>]) -> Self {
        let target_files: HashSet<&str> = lookups
            .iter()
            .flatten()
            .filter_map(|lookup| Some(&*lookup.values.as_ref()?.file.name))
            .collect();
        // An empty input can be the output of a command that has failed, but one with only comments cannot.
        let are_for_own_chart = |values: &Values| {
            !values.file.text.trim().is_empty()
                && values
                    .documents()
                    .is_some_and(|roots| roots.iter().all(chart::may_be_ours))
        };
        let unused = named_files
            .iter()
            .filter_map(|file| Values::of_file(file))
            .filter(|values| !target_files.contains(&*values.file.name))
            .filter(are_for_own_chart)
            .collect();
        Self {
            unused,
            assigned: HashMap::new(),
        }
    }

    fn take(&mut self, target: Target<'i>) -> Option<Values> {
        let fits = |values: &Values| {
            let named = Path::new(&values.file.name);
            match target {
                // `staging.yaml` does not stand in for `production.yaml`. The output of a command has no name to compare.
                Target::File { path, .. } => {
                    named.file_name() == Path::new(path).file_name() || !named.is_file()
                }
                Target::Object { .. } => true,
                Target::Value { .. } => false,
            }
        };
        let unused = &mut self.unused;
        self.assigned
            .entry(target)
            .or_insert_with(|| {
                let index = unused.iter().position(fits)?;
                unused.remove(index)
            })
            .clone()
    }
}
