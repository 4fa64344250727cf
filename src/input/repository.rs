//! Reads a folder with its subfolders, and sorts the files into the configurations that `ferrolb check` checks separately.
//!
//! A repository can hold several clusters or overlays. What belongs together is decided in this order:
//!
//! 1. the files that one `kustomization.yaml` includes, if no other one includes that
//! 2. the remaining files of one folder
//! 3. A group with custom resources but no pool joins the nearest groups that have pools.
//! 4. If two files of a group define the same object, they are alternatives, and each is checked with the rest of the group.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ferrolb_compat::yaml::{Document, NodeRef, Position};
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::view::RESOURCE_KINDS;

use super::formats::{self, NOT_CHECKED};
use super::{File, Input, SECTIONS, SIZE_LIMIT, is_manifest, read_text, to_value};

const KUSTOMIZATIONS: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];

/// Larger files are data or binaries, unless they are YAML or JSON.
const MAX_OTHER_FILE: u64 = 1 << 20;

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

/// Files that are checked together.
#[derive(Debug)]
pub struct Group {
    pub input: Input,
    /// Why the cluster may get something different from what these files say.
    pub doubt: Option<Diagnostic>,
    /// Whether patches change the objects, so that an error in them may be a placeholder.
    pub is_patched: bool,
}

/// Reads a file, standard input (`-`), or a folder with its subfolders.
///
/// # Errors
/// A file that may have a configuration cannot be read, or is not text.
pub fn read(path: &Path, stdin: &mut dyn Read) -> io::Result<Vec<Group>> {
    if !path.is_dir() {
        let input = Input::read(path, stdin)?;
        let (doubt, is_patched) = (None, false);
        return Ok(vec![Group {
            input,
            doubt,
            is_patched,
        }]);
    }
    let mut reader = Reader {
        root: path.canonicalize()?,
        name: path,
        left: SIZE_LIMIT,
        files: BTreeMap::new(),
        visited: BTreeSet::new(),
        kustomizations: BTreeMap::new(),
    };
    reader.walk(path)?;
    let mut sets = reader.kustomized()?;
    sets.extend(reader.others(&sets));
    attach_to_pools(&mut sets);
    Ok(sets.into_iter().flat_map(FileSet::into_groups).collect())
}

#[derive(Debug, Clone, Default)]
struct FileSet {
    name: String,
    /// The canonical path of the folder. All paths that are used as keys here are canonical.
    folder: PathBuf,
    files: BTreeMap<PathBuf, Arc<File>>,
    /// Patches are fragments of objects, and cannot be checked by themselves.
    patches: BTreeSet<PathBuf>,
    is_patched: bool,
}

/// What a `kustomization.yaml` refers to on this machine.
#[derive(Debug, Clone, Default)]
struct Kustomization {
    name: String,
    /// Files and folders.
    resources: Vec<PathBuf>,
    patches: Vec<PathBuf>,
    /// Whether a patch or a replacement in the file itself names a kind of MetalLB.
    has_own_patch: bool,
}

struct Reader<'a> {
    root: PathBuf,
    /// The root as the user has written it.
    name: &'a Path,
    /// The bytes that remain of [`SIZE_LIMIT`]. Unrelated files do not count.
    left: u64,
    /// `None`: the file has nothing to do with a load balancer.
    files: BTreeMap<PathBuf, Option<Arc<File>>>,
    visited: BTreeSet<PathBuf>,
    /// The kustomizations by their folder.
    kustomizations: BTreeMap<PathBuf, Kustomization>,
}

fn named(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("{}: {error}", path.display()))
}

impl Reader<'_> {
    fn display(&self, path: &Path) -> String {
        match path.strip_prefix(&self.root) {
            Ok(below) if below.as_os_str().is_empty() => self.name.display().to_string(),
            Ok(below) => self.name.join(below).display().to_string(),
            Err(_) => path.display().to_string(),
        }
    }

    fn walk(&mut self, root: &Path) -> io::Result<()> {
        let mut folders = vec![root.canonicalize()?];
        while let Some(folder) = folders.pop() {
            // Symbolic links can form a loop.
            if !self.visited.insert(folder.clone()) {
                continue;
            }
            self.read_kustomization(&folder);
            for entry in fs::read_dir(&folder).map_err(named(&folder))? {
                let entry = entry?;
                let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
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

    /// Reads a file once.
    fn file(&mut self, path: &Path) -> io::Result<Option<Arc<File>>> {
        if !self.files.contains_key(path) {
            let file = self.load(path).map_err(named(path))?;
            self.files.insert(path.to_owned(), file.map(Arc::new));
        }
        Ok(self.files[path].clone())
    }

    fn load(&mut self, path: &Path) -> io::Result<Option<File>> {
        let name = self.display(path);
        let lowercase = name.to_lowercase();
        let is_yaml = is_manifest(path);
        if KUSTOMIZATIONS.iter().any(|known| path.ends_with(known))
            || DOCUMENTATION
                .iter()
                .any(|ending| lowercase.ends_with(ending))
            || !is_yaml && fs::metadata(path)?.len() > MAX_OTHER_FILE
        {
            return Ok(None);
        }
        // The manifests in the folder that the user names are all meant for the check.
        let is_named = is_yaml && path.parent() == Some(&self.root);
        let mut left = self.left;
        let text = match read_text(&mut fs::File::open(path)?, &mut left) {
            Ok(text) => text,
            Err(error)
                if is_named
                    || is_yaml
                        && formats::has_configuration(&String::from_utf8_lossy(&fs::read(
                            path,
                        )?)) =>
            {
                return Err(error);
            }
            Err(_) => return Ok(None),
        };
        let has_configuration = formats::has_configuration(&text);
        let is_related = is_yaml && (lowercase.contains("metallb") || formats::is_related(&text));
        if !(is_named || has_configuration || is_related) {
            return Ok(None);
        }
        self.left = left;
        let mut file = File::new(name, text);
        file.is_incidental = !is_named && !has_configuration;
        Ok(Some(file))
    }

    fn read_kustomization(&mut self, folder: &Path) -> Option<&Kustomization> {
        if !self.kustomizations.contains_key(folder) {
            let mut paths = KUSTOMIZATIONS.iter().map(|name| folder.join(name));
            let path = paths.find(|path| path.is_file())?;
            let text = read_text(&mut fs::File::open(&path).ok()?, &mut { MAX_OTHER_FILE }).ok()?;
            let document = Document::parse(&text).ok()?;
            let kustomization = Kustomization::new(self.display(&path), folder, document.root()?);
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
        let tops: Vec<FileSet> = self
            .kustomizations
            .iter()
            .filter(|(folder, _)| !included.contains(folder))
            .map(|(folder, found)| FileSet {
                name: found.name.clone(),
                folder: folder.clone(),
                ..FileSet::default()
            })
            .collect();
        tops.into_iter().map(|set| self.follow(set)).collect()
    }

    fn follow(&mut self, mut set: FileSet) -> io::Result<FileSet> {
        let (mut paths, mut seen) = (vec![set.folder.clone()], BTreeSet::new());
        while let Some(path) = paths.pop() {
            if !seen.insert(path.clone()) {
                continue;
            }
            if path.is_file() {
                set.files.extend(self.file(&path)?.map(|file| (path, file)));
            } else if let Some(kustomization) = self.read_kustomization(&path).cloned() {
                paths.extend(kustomization.resources);
                set.is_patched |= kustomization.has_own_patch;
                for patch in kustomization.patches {
                    set.is_patched |= self
                        .file(&patch)?
                        .is_some_and(|file| formats::has_configuration(&file.text));
                    set.patches.insert(patch);
                }
            }
        }
        Ok(set)
    }

    /// One set for each folder with files that no kustomization uses.
    fn others(&self, kustomized: &[FileSet]) -> Vec<FileSet> {
        let used: BTreeSet<&PathBuf> = kustomized
            .iter()
            .flat_map(|set| set.files.keys().chain(&set.patches))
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
}

impl Kustomization {
    fn new(name: String, folder: &Path, root: NodeRef<'_>) -> Self {
        let items = |key: &'static str| root.get(&[key]).into_iter().flat_map(NodeRef::items);
        // Keep only local paths, not URLs.
        let local = |text: &str| {
            folder
                .join(text)
                .canonicalize()
                .ok()
                .filter(|_| !text.is_empty())
        };
        let generated = items("configMapGenerator")
            .filter_map(|generator| generator.get(&["files"]))
            .flat_map(NodeRef::items)
            .filter_map(|entry| entry.text(&[]).rsplit('=').next());
        let resources = ["resources", "bases", "components"]
            .into_iter()
            .flat_map(items);
        let patches: Vec<NodeRef<'_>> = [
            "patches",
            "patchesStrategicMerge",
            "patchesJson6902",
            "replacements",
        ]
        .into_iter()
        .flat_map(items)
        .collect();
        let names_our_kind = |patch: NodeRef<'_>| {
            let text = to_value(patch).to_string();
            RESOURCE_KINDS
                .iter()
                .chain(&SECTIONS[..1])
                .any(|kind| text.contains(kind))
        };
        Self {
            name,
            resources: resources
                .map(|entry| entry.text(&[]))
                .chain(generated)
                .filter_map(local)
                .collect(),
            has_own_patch: patches.iter().copied().any(names_our_kind),
            patches: patches
                .iter()
                .flat_map(|patch| [patch.text(&[]), patch.text(&["path"])])
                .filter_map(local)
                .filter(|path| path.is_file())
                .collect(),
        }
    }
}

/// The kind and name of each object of a configuration in a file.
fn definitions(file: &File) -> BTreeSet<(&str, &str)> {
    file.objects()
        .filter(|object| {
            let is_resource = object.text(&["apiVersion"]).starts_with("metallb.io/");
            is_resource || object.text(&["data", "config"]).contains(SECTIONS[0])
        })
        .map(|object| (object.text(&["kind"]), object.text(&["metadata", "name"])))
        .filter(|(kind, _)| *kind == "ConfigMap" || RESOURCE_KINDS.contains(kind))
        .collect()
}

/// Moves the files of each set that has custom resources but no pool into the nearest sets with pools.
fn attach_to_pools(sets: &mut Vec<FileSet>) {
    let with_pools: Vec<usize> = (0..sets.len())
        .filter(|index| sets[*index].defines("AddressPool"))
        .collect();
    for index in 0..sets.len() {
        let set = &sets[index];
        if with_pools.is_empty()
            || with_pools.contains(&index)
            || !set.defines("")
            || set.defines("ConfigMap")
        {
            continue;
        }
        let closeness = |other: &usize| {
            let pairs = set
                .folder
                .components()
                .zip(sets[*other].folder.components());
            pairs.take_while(|(one, other)| one == other).count()
        };
        let best = with_pools.iter().map(closeness).max();
        let nearest: Vec<usize> = with_pools
            .iter()
            .filter(|other| Some(closeness(other)) == best)
            .copied()
            .collect();
        let set = std::mem::take(&mut sets[index]);
        for other in nearest {
            sets[other].files.extend(set.files.clone());
            sets[other].is_patched |= set.is_patched;
        }
    }
    sets.retain(|set| !set.files.is_empty() || set.is_patched);
}

impl FileSet {
    /// Whether the set has an object whose kind ends with this text.
    fn defines(&self, kind: &str) -> bool {
        let mut objects = self.files.values().flat_map(|file| definitions(file));
        objects.any(|(found, _)| found.ends_with(kind))
    }

    fn into_groups(self) -> Vec<Group> {
        let mut definers: BTreeMap<(&str, &str), usize> = BTreeMap::new();
        for object in self.files.values().flat_map(|file| definitions(file)) {
            *definers.entry(object).or_default() += 1;
        }
        let is_alternative =
            |file: &Arc<File>| definitions(file).iter().any(|object| definers[object] > 1);
        let (alternatives, shared): (Vec<_>, Vec<_>) =
            self.files.values().cloned().partition(is_alternative);
        let group = |name: &str, files, doubt: Option<Diagnostic>| Group {
            input: Input {
                name: name.to_owned(),
                files,
                is_folder: true,
            },
            doubt: self.is_patched.then(|| self.patch_warning()).or(doubt),
            is_patched: self.is_patched,
        };
        if alternatives.is_empty() {
            return vec![group(&self.name, shared, None)];
        }
        let message = "another file defines an object with the same name, so each of them is checked as a separate configuration";
        let doubt = Diagnostic::new("several-configurations", "", Position::default(), message)
            .help("if both files are applied to one cluster, rename or remove one of the objects");
        alternatives
            .iter()
            .map(|file| {
                group(
                    &file.name,
                    [std::slice::from_ref(file), &shared].concat(),
                    Some(doubt.clone()),
                )
            })
            .collect()
    }

    fn patch_warning(&self) -> Diagnostic {
        let message = "patches change the configuration, and were not applied";
        Diagnostic::new(NOT_CHECKED, "", Position::default(), message)
            .help("check the result in that folder: kubectl kustomize . | ferrolb check")
    }
}
