//! The files from which kustomizations generate ConfigMaps and Secrets, in which a Helm release can have its values.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ferrolb_compat::yaml::NodeRef;

/// The keys that generate objects, with the kind of those objects.
const GENERATORS: [(&str, &str); 2] = [
    ("configMapGenerator", "ConfigMap"),
    ("secretGenerator", "Secret"),
];

/// The generated objects, by their kind and name.
#[derive(Debug, Clone, Default)]
pub(in crate::commands::shared::files) struct GeneratedFiles(
    BTreeMap<[String; 2], GeneratedObject>,
);

#[derive(Debug, Clone, Default)]
struct GeneratedObject {
    /// The file for each key. `None`: the key is not made from a file on this machine.
    files: BTreeMap<String, Option<PathBuf>>,
    /// Whether the other keys of a base's object are removed, or may be overwritten.
    hides_base: bool,
}

impl GeneratedFiles {
    /// `root` is the document of a kustomization, and `local` finds the path of a file.
    pub(super) fn read(root: NodeRef<'_>, local: impl Fn(&str) -> Option<PathBuf>) -> Self {
        let mut generated = Self::default();
        for (field, kind) in GENERATORS {
            for generator in root.get(&[field]).into_iter().flat_map(NodeRef::items) {
                let id = [kind, generator.text(&["name"])].map(str::to_owned);
                let object = generated.0.entry(id).or_default();
                let entries = |key| {
                    let list = generator.get(&[key]).into_iter();
                    list.flat_map(NodeRef::items).map(|entry| entry.text(&[]))
                };
                for entry in entries("files") {
                    // An entry is `KEY=PATH`, or a path whose file name is the key.
                    let file_name = entry.rsplit('/').next().unwrap_or(entry);
                    let (key, path) = entry.split_once('=').unwrap_or((file_name, entry));
                    object.files.insert(key.to_owned(), local(path));
                }
                for (key, _) in entries("literals").filter_map(|entry| entry.split_once('=')) {
                    object.files.insert(key.to_owned(), None);
                }
                object.hides_base |=
                    generator.text(&["behavior"]) == "replace" || entries("envs").next().is_some();
            }
        }
        generated
    }

    /// Adds the keys of a base that its overlays have not replaced.
    pub(super) fn inherit(&mut self, base: Self) {
        for (id, of_base) in base.0 {
            let object = self.0.entry(id).or_default();
            if !object.hides_base {
                object.hides_base = of_base.hides_base;
                for (key, path) in of_base.files {
                    object.files.entry(key).or_insert(path);
                }
            }
        }
    }

    /// The file for a key of an object. `None` if no generator decides that key, and `Some(None)` if one does without such a file.
    pub(in crate::commands::shared::files) fn get(
        &self,
        kind: &str,
        name: &str,
        key: &str,
    ) -> Option<Option<&Path>> {
        let object = self.0.get(&[kind, name].map(str::to_owned))?;
        match object.files.get(key) {
            Some(path) => Some(path.as_deref()),
            None => object.hides_base.then_some(None),
        }
    }
}
