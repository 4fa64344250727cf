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

/// Reads a text in UTF-8 or UTF-16, as PowerShell writes it.
pub(super) fn read_text(reader: &mut dyn Read, limit: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    let size = reader.take(limit + 1).read_to_end(&mut bytes)?;
    if size as u64 > limit {
        return Err(io::Error::other(Limit::Bytes));
    }
    let utf16 = |start: usize, decode: fn([u8; 2]) -> u16| {
        let pairs = bytes.get(start..).unwrap_or_default().chunks_exact(2);
        let units = pairs.map(|pair| decode([pair[0], pair[1]]));
        let text: Result<String, _> = char::decode_utf16(units).collect();
        text.map_err(|_| io::Error::other("invalid UTF-16 text"))
    };
    match bytes.as_slice() {
        [0xff, 0xfe, ..] => return utf16(2, u16::from_le_bytes),
        [0xfe, 0xff, ..] => return utf16(2, u16::from_be_bytes),
        [first, 0, ..] if *first != 0 => return utf16(0, u16::from_le_bytes),
        [0, second, ..] if *second != 0 => return utf16(0, u16::from_be_bytes),
        _ => {}
    }
    if bytes.starts_with("\u{feff}".as_bytes()) {
        bytes.drain(..3);
    }
    String::from_utf8(bytes).map_err(|error| {
        let valid = error.utf8_error().valid_up_to();
        let before = error.as_bytes().get(..valid).unwrap_or_default();
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        io::Error::other(format!(
            "line {line}: not UTF-8 text (save the file as UTF-8)"
        ))
    })
}
