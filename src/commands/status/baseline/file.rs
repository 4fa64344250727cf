//! Reads and writes a baseline. It has one line for each entry, such as `shop/web 192.0.2.10`.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::Context as _;
use ferrolb_core::view::ObjectKey;
use tempfile::NamedTempFile;

use super::Entries;
use crate::commands::shared::files::SIZE_LIMIT;

pub(super) fn read(path: &Path) -> anyhow::Result<Entries> {
    let mut bytes = Vec::new();
    let size = File::open(path)?
        .take(SIZE_LIMIT + 1)
        .read_to_end(&mut bytes)?;
    anyhow::ensure!(
        size as u64 <= SIZE_LIMIT,
        "the file has more than {} MiB",
        SIZE_LIMIT >> 20
    );
    std::str::from_utf8(&bytes)
        .context("the file is not UTF-8 text")?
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
    let length = file.metadata()?.len();
    let mut text = lines(entries);
    // Users edit the file, and some editors write no final line break.
    let mut last = *b"\n";
    if length > 0 {
        file.read_exact_at(&mut last, length - 1)?;
    }
    if last != *b"\n" {
        text.insert(0, '\n');
    }
    file.write_all(text.as_bytes()).inspect_err(|_| {
        // On a full disk, a partial line could name a wrong IP. The first error is the one to report.
        let _ = file.set_len(length);
    })
}
