//! Finds the values that the references of the load balancer's own releases lead to.
//!
//! The target of a reference can be among the input: a ConfigMap or Secret, the file from which a kustomization generates that object, or
//! a file in a named folder. Otherwise, a values file on the command line stands in for the target.

use std::collections::{HashMap, HashSet, VecDeque};
use std::env;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ferrolb_compat::yaml::{AliasBudget, NodeRef};

use super::references::{self, Reference, Target};
use super::{Place, ReferencedValues, Values, place, position};
use crate::commands::shared::files::disk::small_text;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{File, NamedPaths, STDIN, chart, releases};

/// A reference of a release in one group.
struct Lookup<'i> {
    file: &'i File,
    namespace: &'i str,
    reference: Reference<'i>,
    values: Option<Values>,
}

/// Gives each group the values that its own releases refer to. `paths` are the files and folders that the user has named.
pub(in crate::commands::shared::files) fn resolve(groups: &mut [Group], paths: &[PathBuf]) {
    let mut lookups: Vec<Vec<Lookup<'_>>> = groups.iter().map(lookups_of).collect();
    if lookups.iter().all(Vec::is_empty) {
        return;
    }
    let mut resolver = Resolver::new(groups, paths);
    for (group, lookups) in groups.iter().zip(&mut lookups) {
        resolver.find_targets(group, lookups);
    }
    let mut stand_ins = StandIns::new(&resolver.named_files, &merged_places(&lookups));
    for lookup in lookups.iter_mut().flatten() {
        if lookup.values.is_none() {
            lookup.values = stand_ins.take(lookup.reference.target);
        }
    }
    let merged = Arc::new(merged_places(&lookups));
    let results: Vec<ReferencedValues> = lookups
        .into_iter()
        .map(|lookups| collect(lookups, &merged))
        .collect();
    for (group, referenced) in groups.iter_mut().zip(results) {
        group.input.referenced = referenced;
    }
}

fn lookups_of(group: &Group) -> Vec<Lookup<'_>> {
    let mut lookups = Vec::new();
    for file in group.input.files() {
        let own_releases = file
            .top_level_objects()
            .filter(|object| releases::is_own(*object));
        for release in own_releases {
            let references = references::of_release(release);
            lookups.extend(references.into_iter().map(|reference| Lookup {
                file,
                namespace: release.text(&["metadata", "namespace"]),
                reference,
                values: None,
            }));
        }
    }
    lookups
}

fn merged_places(lookups: &[Vec<Lookup<'_>>]) -> HashSet<Place> {
    lookups
        .iter()
        .flatten()
        .filter_map(|lookup| lookup.values.as_ref())
        .flat_map(Values::places)
        .collect()
}

fn collect(lookups: Vec<Lookup<'_>>, merged: &Arc<HashSet<Place>>) -> ReferencedValues {
    let mut referenced = ReferencedValues {
        merged: merged.clone(),
        ..ReferencedValues::default()
    };
    for lookup in lookups {
        let reference = lookup.reference;
        let holder = place(lookup.file, position(reference.holder));
        let layers = referenced.releases.entry(holder).or_default();
        match (lookup.values, reference.target.warning()) {
            (Some(values), _) if reference.overrides_inline => layers.after_inline.push(values),
            (Some(values), _) => layers.before_inline.push(values),
            (None, Some(mut warning)) => {
                layers.has_unread = true;
                warning.position = position(reference.node);
                referenced.unread.push((lookup.file.name.clone(), warning));
            }
            (None, None) => {}
        }
    }
    referenced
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
    aliases: AliasBudget,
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
            aliases: AliasBudget::default(),
        }
    }

    fn find_targets(&mut self, group: &'i Group, lookups: &mut [Lookup<'i>]) {
        if lookups.is_empty() {
            return;
        }
        let objects = Objects::new(&group.input.files);
        for lookup in lookups {
            let target = lookup.reference.target;
            lookup.values = match target {
                Target::Object { kind, name, key } => [&self.named_objects, &objects]
                    .iter()
                    .find_map(|objects| objects.values([kind, name], lookup.namespace, key))
                    .or_else(|| {
                        let id = [kind, name, key].map(str::to_owned);
                        self.read(group.generated.get(&id)?)
                    }),
                _ => target
                    .path_in_repository()
                    .and_then(|path| self.named_paths.locate(lookup.file, &path))
                    .and_then(|path| self.read(&path)),
            };
        }
    }

    /// A file in a subfolder has not been read yet if nothing in it mentions the load balancer. `path` is canonical.
    fn read(&mut self, path: &Path) -> Option<Values> {
        if !self.files.contains_key(path) && path.is_file() {
            let working_folder = env::current_dir().unwrap_or_default();
            let name = path.strip_prefix(working_folder).unwrap_or(path).display();
            let file = File::new(name.to_string(), small_text(path)?, &mut self.aliases);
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
    fn new(named_files: &[&Arc<File>], targets: &HashSet<Place>) -> Self {
        // An empty input can be the output of a command that has failed.
        let are_for_own_chart = |values: &Values| {
            values
                .documents()
                .is_some_and(|roots| !roots.is_empty() && roots.iter().all(chart::may_be_ours))
        };
        let unused = named_files
            .iter()
            .filter_map(|file| Values::of_file(file))
            .filter(|values| !values.places().iter().any(|place| targets.contains(place)))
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
                Target::Value { .. } | Target::UnrelatedValue => false,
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
