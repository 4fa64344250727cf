//! Lists the manifests in a folder, and reads files as text. The parent module interprets that text.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use ferrolb_compat::yaml::Limit;

/// No file is read beyond the limit for all files together. 10,000 Services need a tenth of it.
pub(crate) const SIZE_LIMIT: u64 = Limit::Bytes.maximum() as u64;

/// Larger files are data or binaries, unless they are YAML or JSON.
pub(super) const MAX_OTHER_FILE: u64 = 1 << 20;

pub(super) const KUSTOMIZATIONS: [&str; 3] =
    ["kustomization.yaml", "kustomization.yml", "Kustomization"];

pub(super) fn is_kustomization(path: &Path) -> bool {
    KUSTOMIZATIONS.iter().any(|name| path.ends_with(name))
}

/// The kustomization directly in a folder.
pub(super) fn kustomization_in(folder: &Path) -> Option<PathBuf> {
    KUSTOMIZATIONS
        .iter()
        .map(|name| folder.join(name))
        .find(|file| file.is_file())
}

/// The folder of a file, also if the path has none.
pub(super) fn folder_of(path: &Path) -> &Path {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// The text of a file that the user has not asked for. `None` if it is large or cannot be read.
pub(super) fn small_text(path: &Path) -> Option<String> {
    read_text(&mut fs::File::open(path).ok()?, MAX_OTHER_FILE).ok()
}

/// The texts of the manifests in the folder of a file.
pub(super) fn texts_beside(path: &Path) -> impl Iterator<Item = String> {
    let paths = manifests(folder_of(path)).unwrap_or_default();
    paths.into_iter().filter_map(|path| small_text(&path))
}

pub(super) fn is_manifest(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    ["yaml", "yml", "json"]
        .iter()
        .any(|known| extension.eq_ignore_ascii_case(known))
}

/// The YAML and JSON files in a folder that are not hidden, sorted by name.
pub(crate) fn manifests(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let is_visible = |path: &Path| {
        !path
            .file_name()
            .unwrap_or_default()
            .as_encoded_bytes()
            .starts_with(b".")
    };
    let paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| is_visible(path) && is_manifest(path) && path.is_file());
    paths.sort();
    Ok(paths)
}

/// Reads a text in UTF-8, or in UTF-16 with a byte order mark, as PowerShell writes it and kubectl reads it.
pub(crate) fn read_text(reader: &mut dyn Read, limit: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    let size = reader.take(limit + 1).read_to_end(&mut bytes)?;
    if size as u64 > limit {
        return Err(io::Error::other(Limit::Bytes));
    }
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    let cause = if is_malformed {
        format!("the file is not {} text", encoding.name())
    } else if text.contains('\0') {
        "the file has a NUL character, as in UTF-16 without a byte order mark".to_owned()
    } else {
        return Ok(text.into_owned());
    };
    Err(io::Error::other(format!("{cause} (save it as UTF-8)")))
}
