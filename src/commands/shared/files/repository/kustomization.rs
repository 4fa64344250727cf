//! Reads which local files a `kustomization.yaml` uses.

use std::fs;
use std::path::{Path, PathBuf};

use ferrolb_compat::yaml::{Budget, Document, NodeRef};
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::text::list;
use ferrolb_core::view::RESOURCE_KINDS;

use super::generators::GeneratedFiles;
use super::patches;
use super::service_patches::ServicePatch;
use super::values_patches::ValuesPatch;
use crate::commands::shared::files::chart::INLINE;
use crate::commands::shared::files::disk::{
    KUSTOMIZATIONS, MAX_OTHER_FILE, is_manifest, read_text,
};
use crate::commands::shared::files::{SECTIONS, has_variable, is_empty, to_value, unchecked};

/// The keys that list other files and folders.
const INCLUDING_KEYS: [&str; 3] = ["resources", "bases", "components"];

/// The keys that list patches.
const PATCHING_KEYS: [&str; 4] = [
    "patches",
    "patchesStrategicMerge",
    "patchesJson6902",
    "replacements",
];

/// The other keys whose values are read.
const OTHER_READ_KEYS: [&str; 4] = [
    "namespace",
    "configMapGenerator",
    "helmCharts",
    "commonAnnotations",
];

/// The keys that by themselves change neither a Service nor the configuration.
const HARMLESS_KEYS: [&str; 8] = [
    "apiVersion",
    "buildMetadata",
    "generatorOptions",
    "images",
    "kind",
    "metadata",
    "replicas",
    "sortOptions",
];

/// What a `kustomization.yaml` refers to on this machine.
#[derive(Debug, Clone, Default)]
pub(super) struct Kustomization {
    pub(super) path: PathBuf,
    pub(super) namespace: Option<String>,
    /// Files and folders.
    pub(super) resources: Vec<PathBuf>,
    pub(super) patches: Vec<PathBuf>,
    pub(super) generated: GeneratedFiles,
    /// Whether a patch or a replacement in the file itself names a kind or a key of MetalLB.
    pub(super) has_own_patch: bool,
    pub(super) service_patches: Vec<ServicePatch>,
    pub(super) values_patches: Vec<ValuesPatch>,
    /// The keys whose effect only Kustomize can tell.
    pub(super) unevaluated_keys: Vec<String>,
    /// The warning about a repeated key that can change a Service or the configuration.
    pub(super) repeated_key: Option<Diagnostic>,
    /// The warning if Kustomize cannot build the folder.
    pub(super) fault: Option<Diagnostic>,
    /// Whether the file was understood. Otherwise only `path` and `fault` are known.
    pub(super) is_parsed: bool,
}

impl Kustomization {
    /// Reads the kustomization of a folder, if the folder has one that is not empty.
    pub(super) fn read(folder: &Path, budget: &mut Budget) -> Option<Self> {
        let mut paths = KUSTOMIZATIONS.iter().map(|name| folder.join(name));
        let path = paths.find(|path| path.is_file())?;
        let fault = match parse(&path, budget) {
            Ok(document) => match document.root()? {
                root if root.pairs().next().is_some() || is_empty(root) => {
                    return Some(Self::new(path, folder, root, budget));
                }
                _ => unchecked::broken_kustomization("is not a mapping"),
            },
            Err(fault) => fault,
        };
        Some(Self {
            path,
            fault: Some(fault),
            ..Self::default()
        })
    }

    fn new(path: PathBuf, folder: &Path, root: NodeRef<'_>, budget: &mut Budget) -> Self {
        // All values of a repeated key count, because each may lead to the files for which the warning matters.
        let items = |key: &'static str| {
            root.pairs()
                .filter(move |(name, _)| *name == key)
                .flat_map(|(_, entries)| entries.items())
        };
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
        let values = items("helmCharts").map(|chart| chart.text(&["valuesFile"]));
        let resources = INCLUDING_KEYS.into_iter().flat_map(items);
        let patches: Vec<NodeRef<'_>> = PATCHING_KEYS.into_iter().flat_map(items).collect();
        let names_our_kind = |patch: NodeRef<'_>| {
            let text = to_value(patch).to_string();
            RESOURCE_KINDS
                .iter()
                .chain(&[SECTIONS[0], INLINE])
                .any(|kind| text.contains(kind))
        };
        // Flux may replace a variable.
        let namespace =
            Some(root.text(&["namespace"])).filter(|name| !name.is_empty() && !name.contains('$'));
        let is_evaluated = |key: &str, value: NodeRef<'_>| match key {
            _ if is_empty(value) => true,
            "namespace" => namespace.is_some(),
            _ if INCLUDING_KEYS.contains(&key) => {
                value.items().all(|entry| local(entry.text(&[])).is_some())
            }
            _ => HARMLESS_KEYS.contains(&key),
        };
        let is_read = |key: &str| {
            [
                &INCLUDING_KEYS[..],
                &PATCHING_KEYS[..],
                &OTHER_READ_KEYS[..],
            ]
            .iter()
            .any(|keys| keys.contains(&key))
        };
        let (mut service_patches, mut values_patches) = (Vec::new(), Vec::new());
        patches::for_each(&path, root, &patches, budget, |patch| {
            service_patches.extend(ServicePatch::of(patch));
            values_patches.extend(ValuesPatch::of(patch));
        });
        Self {
            fault: missing_files(folder, items("resources")),
            is_parsed: true,
            repeated_key: root.duplicate_key(is_read).map(|warning| {
                warning.help("merge the two into one; Kustomize uses only the last")
            }),
            service_patches,
            values_patches,
            unevaluated_keys: root
                .pairs()
                .filter(|(key, value)| !is_evaluated(key, *value))
                .map(|(key, _)| key.to_owned())
                .collect(),
            path,
            generated: GeneratedFiles::read(root, local),
            namespace: namespace.map(str::to_owned),
            resources: resources
                .map(|entry| entry.text(&[]))
                .chain(generated)
                .chain(values)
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

fn parse(path: &Path, budget: &mut Budget) -> Result<Document, Diagnostic> {
    let text = fs::File::open(path)
        .and_then(|mut file| read_text(&mut file, MAX_OTHER_FILE))
        .map_err(|error| unchecked::broken_kustomization(&format!("cannot be read: {error}")))?;
    Document::parse_within(&text, budget).map_err(|error| Diagnostic {
        position: error.position,
        ..unchecked::broken_kustomization(&format!("cannot be parsed: {}", error.message))
    })
}

/// The warning about the entries of `resources` that can only be local manifests, and do not exist.
fn missing_files<'a>(
    folder: &Path,
    entries: impl Iterator<Item = NodeRef<'a>>,
) -> Option<Diagnostic> {
    let is_missing = |entry: &str| {
        is_manifest(entry.as_ref())
            && !has_variable(entry)
            && !may_be_remote(entry)
            && !folder.join(entry).exists()
    };
    let missing: Vec<NodeRef<'_>> = entries
        .filter(|entry| is_missing(entry.text(&[])))
        .collect();
    let first = missing.first()?;
    let names: Vec<&str> = missing.iter().map(|entry| entry.text(&[])).collect();
    Some(Diagnostic {
        position: first.document.position(first.id),
        ..unchecked::broken_kustomization(&format!("lists a missing file: {}", list(&names)))
    })
}

/// Kustomize also fetches URLs, `git@HOST:PATH`, and paths that begin with the name of a host, such as `github.com/`.
fn may_be_remote(entry: &str) -> bool {
    let begins_with_host = entry
        .split_once('/')
        .is_some_and(|(first, _)| first.contains('.') && !first.starts_with('.'));
    entry.contains(':') || begins_with_host
}
