//! Walks a folder or follows a kustomization, and reads the files that may concern the load balancer. The parent module sorts them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ferrolb_compat::yaml::{Budget, Limit};

use super::kustomization::Kustomization;
use super::sets::{self, FileSet};
use super::{Filter, flux, named};
use crate::commands::shared::files::disk::{
    MAX_OTHER_FILE, SIZE_LIMIT, folder_of, is_kustomization, is_manifest, manifests, read_text,
    small_text,
};
use crate::commands::shared::files::{File, config_map, formats, kubespray, releases, requests};

/// Extensions of documentation files, which only quote configurations as examples or describe their fields.
const DOCUMENTATION: [&str; 7] = [
    ".md",
    ".mdx",
    ".rst",
    ".adoc",
    ".txt",
    ".html",
    ".schema.json",
];

/// The files of a folder or a kustomization, and the names of the ConfigMaps that they select.
pub(super) fn read_sets(
    path: &Path,
    budget: &mut Budget,
    also: Filter,
) -> io::Result<(Vec<FileSet>, BTreeSet<String>)> {
    let folder = if path.is_dir() { path } else { folder_of(path) };
    let root = folder.canonicalize()?;
    let mut reader = Reader {
        root: root.clone(),
        name: folder,
        budget,
        also,
        files: BTreeMap::new(),
        whole_folders: BTreeMap::new(),
        kustomizations: BTreeMap::new(),
        selected: BTreeSet::new(),
    };
    let sets = if path.is_dir() {
        reader.walk()?;
        reader.resolve_variables().map_err(io::Error::other)?;
        let mut sets = reader.kustomized()?;
        sets.extend(reader.others(&sets));
        reader.add_broken_kustomizations(&mut sets);
        sets::attach_parts(&mut sets);
        sets
    } else {
        let mut sets = vec![reader.follow(root)?];
        reader.add_broken_kustomizations(&mut sets);
        sets
    };
    // A kustomization or a patch that cannot be parsed is no error, also if the cause is a limit.
    reader.budget.check().map_err(io::Error::other)?;
    Ok((sets, reader.selected))
}

struct Reader<'a> {
    root: PathBuf,
    /// The root as the user has written it.
    name: &'a Path,
    /// Unrelated files do not count.
    budget: &'a mut Budget,
    also: Filter,
    /// `None`: the file has nothing to do with a load balancer.
    files: BTreeMap<PathBuf, Option<Arc<File>>>,
    /// The results of [`Reader::is_read_whole`].
    whole_folders: BTreeMap<PathBuf, bool>,
    /// The kustomizations by their folder.
    kustomizations: BTreeMap<PathBuf, Kustomization>,
    /// The names of the ConfigMaps that workloads or Helm values select.
    selected: BTreeSet<String>,
}

impl Reader<'_> {
    fn display(&self, path: &Path) -> String {
        match path.strip_prefix(&self.root) {
            Ok(below) if below.as_os_str().is_empty() => self.name.display().to_string(),
            Ok(below) => self.name.join(below).display().to_string(),
            Err(_) => path.display().to_string(),
        }
    }

    fn walk(&mut self) -> io::Result<()> {
        let (mut folders, mut visited) = (vec![self.root.clone()], BTreeSet::new());
        while let Some(folder) = folders.pop() {
            // Symbolic links can form a loop.
            if !visited.insert(folder.clone()) {
                continue;
            }
            self.read_kustomization(&folder);
            for entry in fs::read_dir(&folder).map_err(named(&folder))? {
                let entry = entry?;
                let name = entry.file_name();
                // `ferrolb migrate` keeps a replaced input as `FILE.bak`.
                let is_hidden = name.as_encoded_bytes().starts_with(b".")
                    || name
                        .to_ascii_lowercase()
                        .as_encoded_bytes()
                        .ends_with(b".bak");
                match entry.path().canonicalize() {
                    // A link such as Nix's `result` can lead to the whole file system.
                    Ok(path) if !is_hidden && path.is_dir() && path.starts_with(&self.root) => {
                        folders.push(path)
                    }
                    Ok(path) if !is_hidden && path.is_file() => drop(self.file(&entry.path())?),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    fn resolve_variables(&mut self) -> Result<(), Limit> {
        if !self
            .files
            .values()
            .flatten()
            .any(|file| file.has_variables())
        {
            return Ok(());
        }
        let paths: Vec<(String, &PathBuf)> = self
            .files
            .keys()
            .filter(|path| is_manifest(path))
            .map(|path| (self.display(path), path))
            .collect();
        let manifests = paths
            .iter()
            .filter_map(|(name, path)| Some((name.clone(), small_text(path)?)));
        let variables = flux::Variables::read(manifests, self.budget);
        for file in self
            .files
            .values_mut()
            .flatten()
            .filter(|file| file.has_variables())
        {
            if let Some(resolved) = variables.substitute(file, self.budget)? {
                *file = Arc::new(resolved);
            }
        }
        Ok(())
    }

    /// Reads a file once.
    fn file(&mut self, path: &Path) -> io::Result<Option<Arc<File>>> {
        if !self.files.contains_key(path) {
            let file = self.load(path).map_err(named(path))?;
            self.files.insert(path.to_owned(), file.map(Arc::new));
        }
        Ok(self.files[path].clone())
    }

    /// Whether all manifests of a folder are checked: those of the folder that the user names, and those beside a configuration. The
    /// verdict on a configuration therefore does not depend on the folder in which the check starts.
    fn is_read_whole(&mut self, folder: &Path) -> bool {
        if !self.whole_folders.contains_key(folder) {
            let manifests = manifests(folder).unwrap_or_default();
            let is_whole = folder == self.root
                || (manifests.iter().filter_map(|path| small_text(path)))
                    .any(|text| formats::has_configuration(&text));
            self.whole_folders.insert(folder.to_owned(), is_whole);
        }
        self.whole_folders[folder]
    }

    fn load(&mut self, path: &Path) -> io::Result<Option<File>> {
        let name = self.display(path);
        let lowercase = name.to_lowercase();
        let is_yaml = is_manifest(path);
        let is_documentation = |ending: &&str| lowercase.ends_with(ending);
        if DOCUMENTATION.iter().any(is_documentation)
            || !is_yaml && fs::metadata(path)?.len() > MAX_OTHER_FILE
        {
            return Ok(None);
        }
        let is_checked_whole = is_yaml && self.is_read_whole(folder_of(path));
        let text = match fs::File::open(path).and_then(|mut file| read_text(&mut file, SIZE_LIMIT))
        {
            Ok(text) => text,
            Err(error) if is_yaml => {
                let text = lossy_text(path)?;
                let matters = if text.contains('\0') {
                    // In UTF-16, a NUL beside each letter hides MetalLB's keys. Encrypted files, as those of git-crypt, have NULs too.
                    let text = text.replace('\0', "");
                    formats::has_configuration(&text) || self.is_related(&text)
                } else {
                    formats::has_configuration(&text)
                        || is_checked_whole && formats::is_related(&text)
                };
                return if matters { Err(error) } else { Ok(None) };
            }
            // For example a binary, or a private key that only its owner may read.
            Err(_) => return Ok(None),
        };
        self.selected.extend(config_map::selected_names(&text));
        let has_configuration = formats::has_configuration(&text);
        let is_wanted = if is_kustomization(path) {
            // A kustomization can hold Helm values or generate the ConfigMap. Its patches are reported as such.
            let kustomization = self.read_kustomization(folder_of(path));
            let has_request = text.contains("valuesInline") && requests::is_in_text(&text);
            (has_configuration || has_request)
                && kustomization.is_none_or(|found| !found.has_own_patch)
        } else {
            is_checked_whole
                || has_configuration
                || is_yaml && (lowercase.contains("metallb") || self.is_related(&text))
        };
        if !is_wanted || kubespray::is_template(&path.to_string_lossy(), &text) {
            return Ok(None);
        }
        let mut file = File::new(name, text, self.budget).map_err(io::Error::other)?;
        file.is_incidental = !is_checked_whole && !has_configuration;
        Ok(Some(file))
    }

    /// Whether a manifest without a configuration may have a Service or a release that the command reads.
    fn is_related(&self, text: &str) -> bool {
        formats::is_related(text) || releases::may_have_own(text) || (self.also)(text)
    }

    fn read_kustomization(&mut self, folder: &Path) -> Option<&Kustomization> {
        if !self.kustomizations.contains_key(folder) {
            let kustomization = Kustomization::read(folder, self.budget)?;
            self.kustomizations.insert(folder.to_owned(), kustomization);
        }
        self.kustomizations.get(folder)
    }

    /// One set for each kustomization that no other one includes.
    fn kustomized(&mut self) -> io::Result<Vec<FileSet>> {
        let included: BTreeSet<&PathBuf> = self
            .kustomizations
            .values()
            .flat_map(|found| &found.resources)
            .collect();
        let tops: Vec<PathBuf> = self
            .kustomizations
            .keys()
            .filter(|folder| !included.contains(folder))
            .cloned()
            .collect();
        tops.into_iter().map(|top| self.follow(top)).collect()
    }

    /// The files that the kustomization in a folder uses.
    fn follow(&mut self, folder: PathBuf) -> io::Result<FileSet> {
        let top = self.read_kustomization(&folder).map(|top| top.path.clone());
        let mut set = FileSet {
            name: self.display(top.as_ref().unwrap_or(&folder)),
            folder,
            ..FileSet::default()
        };
        let (mut paths, mut seen) = (vec![(set.folder.clone(), None, None)], BTreeSet::new());
        while let Some((path, namespace, listed_by)) = paths.pop() {
            if path.is_file() {
                set.kustomized.add(path.clone(), listed_by);
            } else if let Some(kustomization) = self.read_kustomization(&path) {
                set.kustomized.add(kustomization.path.clone(), listed_by);
            }
            if !seen.insert(path.clone()) {
                continue;
            }
            if path.is_file() {
                set.namespaces
                    .extend(namespace.map(|namespace| (self.display(&path), namespace)));
                set.files.extend(self.file(&path)?.map(|file| (path, file)));
            } else if let Some(kustomization) = self.read_kustomization(&path).cloned() {
                if !kustomization.unevaluated_keys.is_empty() {
                    set.unevaluated_keys.insert(
                        self.display(&kustomization.path),
                        kustomization.unevaluated_keys,
                    );
                }
                if let Some(warning) = kustomization.repeated_key {
                    set.kustomization_warnings
                        .insert(self.display(&kustomization.path), warning);
                }
                // An overlay comes before its base, whose generated keys it replaces.
                set.generated.inherit(kustomization.generated);
                // An overlay's namespace replaces that of its base.
                let namespace = namespace.or(kustomization.namespace);
                paths.push((kustomization.path.clone(), namespace.clone(), None));
                let listed_by = Some(kustomization.path);
                for resource in kustomization.resources {
                    paths.push((resource, namespace.clone(), listed_by.clone()));
                }
                set.is_patched |= kustomization.has_own_patch;
                for mut patch in kustomization.service_patches {
                    patch.file = self.display(Path::new(&patch.file));
                    set.service_patches.push(patch);
                }
                for mut patch in kustomization.values_patches {
                    patch.file = self.display(Path::new(&patch.file));
                    set.values_patches.push(patch);
                }
                for patch in kustomization.patches {
                    set.is_patched |= self
                        .file(&patch)?
                        .is_some_and(|file| formats::has_configuration(&file.text));
                    set.kustomized.add(patch, listed_by.clone());
                }
            }
        }
        Ok(set)
    }

    /// One set for each folder with files that no kustomization uses.
    fn others(&self, kustomized: &[FileSet]) -> Vec<FileSet> {
        let used: BTreeSet<&PathBuf> = kustomized
            .iter()
            .flat_map(|set| set.files.keys().chain(set.kustomized.files()))
            .collect();
        let mut sets: BTreeMap<&Path, FileSet> = BTreeMap::new();
        for (path, file) in &self.files {
            if let (Some(file), Some(folder), false) = (file, path.parent(), used.contains(path)) {
                let set = sets.entry(folder).or_insert_with(|| FileSet {
                    name: self.display(folder),
                    folder: folder.to_owned(),
                    ..FileSet::default()
                });
                set.files.insert(path.clone(), file.clone());
            }
        }
        sets.into_values().collect()
    }

    /// Gives each set the warnings about the kustomizations that Kustomize cannot build, if they have a configuration or the load
    /// balancer's release in their folder, below it, or among the files that they reach.
    fn add_broken_kustomizations(&mut self, sets: &mut [FileSet]) {
        let broken: BTreeMap<PathBuf, _> = self
            .kustomizations
            .iter()
            .filter_map(|(folder, found)| {
                let warning = found.fault.clone()?;
                Some((folder.clone(), (self.display(&found.path), warning)))
            })
            .collect();
        if broken.is_empty() {
            return;
        }
        // A set lacks the files that its kustomization fails to list.
        let with_own_file: BTreeSet<&Path> = broken
            .keys()
            .map(PathBuf::as_path)
            .filter(|folder| self.has_own_file(folder))
            .collect();
        for set in sets {
            let own_files: Vec<&Path> = set
                .files
                .iter()
                .filter(|(_, file)| is_own(file))
                .map(|(path, _)| path.as_path())
                .collect();
            let above = own_files.iter().flat_map(|path| path.ancestors());
            let beside = set
                .kustomized
                .folders()
                .filter(|folder| with_own_file.contains(folder));
            set.broken = above
                .chain(beside)
                .chain(set.kustomized.reaching(own_files.clone()))
                .filter_map(|folder| Some((folder.to_owned(), broken.get(folder)?.clone())))
                .collect();
        }
    }

    /// Whether a manifest directly in the folder has a configuration or the load balancer's release.
    fn has_own_file(&mut self, folder: &Path) -> bool {
        let paths = manifests(folder).unwrap_or_default();
        paths
            .iter()
            .filter_map(|path| self.file(path).ok().flatten())
            .any(|file| is_own(&file))
    }
}

/// Whether a file has a configuration or the load balancer's release.
fn is_own(file: &File) -> bool {
    formats::has_configuration(&file.text) || file.top_level_objects().any(releases::has_own_chart)
}

/// The beginning of a file that is too large or not UTF-8, to find out whether it matters.
fn lossy_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    fs::File::open(path)?
        .take(SIZE_LIMIT)
        .read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
