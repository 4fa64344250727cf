//! Finds the folders that are applied by themselves, and so need no entry in a kustomization above them.

use std::collections::HashSet;
use std::io;
use std::path::PathBuf;

use ferrolb_compat::yaml::NodeRef;

use crate::commands::shared::files::NamedPaths;
use crate::commands::shared::files::named_paths::in_repository_of;
use crate::commands::shared::files::releases::APPLICATION;
use crate::commands::shared::files::repository::{self, Group};

const FLUX: &str = "kustomize.toolkit.fluxcd.io/";
const ARGO_CD: &str = "argoproj.io/";

/// The canonical paths of the named folders, and of each `path` of a Flux Kustomization or an Application in the input.
pub(super) fn find(groups: &[Group], named_paths: &NamedPaths) -> HashSet<PathBuf> {
    // `check` and `migrate` skip such objects unless they mention the load balancer, so the folders are read again with them. If that
    // exceeds a limit, fewer folders are exempt, and the warning names another way on.
    let may_have_path = |text: &str| text.contains(FLUX) || text.contains(ARGO_CD);
    let with_owners =
        repository::read_all_with(&named_paths.repositories(), &mut io::empty(), may_have_path)
            .unwrap_or_default();

    let mut folders: HashSet<PathBuf> = named_paths.folders().collect();
    let mut seen = HashSet::new();
    let files = groups
        .iter()
        .chain(&with_owners)
        .flat_map(|group| group.input.files())
        .filter(|file| seen.insert(&file.name));
    for file in files {
        let paths = file.top_level_objects().flat_map(applied_paths);
        folders.extend(paths.filter_map(|path| in_repository_of(file, path)));
    }
    folders
}

/// The paths in a Git repository that an object applies.
fn applied_paths(object: NodeRef<'_>) -> Vec<&str> {
    let version = object.text(&["apiVersion"]);
    let sources: Vec<NodeRef<'_>> = match object.text(&["kind"]) {
        "Kustomization" if version.starts_with(FLUX) => Vec::from_iter(object.get(&["spec"])),
        APPLICATION if version.starts_with(ARGO_CD) => object
            .get(&["spec", "sources"])
            .into_iter()
            .flat_map(NodeRef::items)
            .chain(object.get(&["spec", "source"]))
            .collect(),
        _ => Vec::new(),
    };
    sources
        .into_iter()
        .map(|source| source.text(&["path"]))
        .filter(|path| !path.is_empty())
        .collect()
}
