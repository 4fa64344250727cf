//! Reads and writes a baseline. It has one line for each entry, such as `shop/web 192.0.2.10`.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::net::IpAddr;
use std::path::Path;

use anyhow::Context as _;
use ferrolb_core::view::ObjectKey;
use tempfile::NamedTempFile;

use super::Entries;
use crate::commands::shared::files::{SIZE_LIMIT, read_text};

pub(super) fn read(path: &Path) -> anyhow::Result<Entries> {
    read_text(&mut File::open(path)?, SIZE_LIMIT)?
        .lines()
        .zip(1..)
        .filter(|(line, _)| !line.trim().is_empty())
        .map(|(line, number)| {
            parse_entry(line).with_context(|| {
                format!("line {number} does not have the form NAMESPACE/SERVICE IP")
            })
        })
        .collect()
}

fn parse_entry(line: &str) -> Option<(ObjectKey, IpAddr)> {
    let (service, ip) = line.trim().split_once(' ')?;
    let (namespace, name) = service.split_once('/')?;
    Some((ObjectKey::new(namespace, name), ip.trim().parse().ok()?))
}

fn lines(entries: &Entries) -> String {
    entries
        .iter()
        .map(|(key, ip)| format!("{key} {ip}\n"))
        .collect()
}

/// Creates the file atomically, or fails with [`ErrorKind::AlreadyExists`].
pub(super) fn create(path: &Path, entries: &Entries) -> io::Result<()> {
    // The folder of an existing file need not be writable.
    if path.exists() {
        return Err(ErrorKind::AlreadyExists.into());
    }
    let mut file = NamedTempFile::new_in(path.parent().ok_or(ErrorKind::InvalidInput)?)?;
    file.write_all(lines(entries).as_bytes())?;
    file.persist_noclobber(path)?;
    Ok(())
}

pub(super) fn append(path: &Path, entries: &Entries) -> io::Result<()> {
    let mut file = OpenOptions::new().read(true).append(true).open(path)?;
    // Fails for UTF-16, which the new lines would corrupt.
    let saved = io::read_to_string(&file)?;
    let mut text = lines(entries);
    // Users edit the file, and some editors write no final line break.
    if !saved.is_empty() && !saved.ends_with('\n') {
        text.insert(0, '\n');
    }
    file.write_all(text.as_bytes()).inspect_err(|_| {
        // On a full disk, a partial line could name a wrong IP. The first error is the one to report.
        let _ = file.set_len(saved.len() as u64);
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_from_windows_is_read_and_never_corrupted() {
        let line = "\u{feff}shop/web 192.0.2.1\r\n";
        let expected: Entries = parse_entry("shop/web 192.0.2.1").into_iter().collect();
        let utf16: Vec<u8> = line.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (bytes, can_append) in [(line.as_bytes(), true), (&utf16[..], false)] {
            let file = NamedTempFile::new().unwrap();
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(read(file.path()).unwrap(), expected);
            assert_eq!(append(file.path(), &expected).is_ok(), can_append);
            assert_eq!(read(file.path()).unwrap(), expected);
        }
    }
}
