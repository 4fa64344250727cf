//! Writes the result to standard output or to a file, without destroying the input.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tempfile::NamedTempFile;

use super::inputs::Inputs;

/// These paths name a file that the shell has opened, and has already truncated unless the user appends to it.
const DESCRIPTORS: [&str; 3] = ["/dev/stderr", "/dev/fd", "/proc/self/fd"];

pub(super) fn write(
    path: Option<&Path>,
    text: &str,
    inputs: &Inputs<'_>,
    stdout: &mut dyn Write,
    stderr: &mut dyn Write,
) -> anyhow::Result<()> {
    let Some(path) = path.filter(|path| !is_stdout(path).unwrap_or(false)) else {
        return stdout
            .write_all(text.as_bytes())
            .and_then(|()| stdout.flush())
            .context("cannot write to standard output");
    };
    let name = path.display();
    let backup = write_file(path, text, inputs).with_context(|| format!("cannot write {name}"))?;
    let _ = writeln!(stderr, "wrote the file {name}");
    if let Some(backup) = backup {
        let backup = backup.display();
        let _ = writeln!(
            stderr,
            "note: {name} was also an input, so its previous content is kept in {backup}"
        );
    }
    // For kubectl, these are output formats.
    if matches!(path.to_str(), Some("yaml" | "json")) {
        let _ = writeln!(
            stderr,
            "note: -o names a file here, not a format. To print YAML, leave -o out"
        );
    }
    Ok(())
}

fn is_stdout(path: &Path) -> io::Result<bool> {
    if path == Path::new("-") {
        return Ok(true);
    }
    let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?).metadata()?;
    let file = path.metadata()?;
    Ok((file.dev(), file.ino()) == (stdout.dev(), stdout.ino()))
}

/// Replaces a regular file atomically, and returns the name of its backup if it was an input. Anything else, such as `/dev/null` or a
/// FIFO, is appended to. Only the owner can read a new file.
fn write_file(path: &Path, text: &str, inputs: &Inputs<'_>) -> io::Result<Option<PathBuf>> {
    let is_descriptor = DESCRIPTORS.iter().any(|prefix| path.starts_with(prefix));
    let target = match fs::canonicalize(path) {
        Ok(target) if target.is_file() && !is_descriptor => target,
        Err(_) if path.symlink_metadata().is_err() => path.to_owned(),
        // Also a symbolic link to a file that does not exist.
        _ => {
            let mut file = OpenOptions::new()
                .append(true)
                .mode(0o600)
                .create(true)
                .open(path)?;
            return file.write_all(text.as_bytes()).map(|()| None);
        }
    };
    let previous = fs::read(&target).unwrap_or_default();
    let is_lost =
        !previous.is_empty() && previous != text.as_bytes() && inputs.includes(&target, &previous);
    let backup = is_lost.then(|| back_up(&target, &previous)).transpose()?;
    temporary_file(&target, text.as_bytes())?.persist(&target)?;
    Ok(backup)
}

/// Writes `FILE.bak`, or if that exists, `FILE.2.bak` and so on.
fn back_up(path: &Path, content: &[u8]) -> io::Result<PathBuf> {
    let backup = std::iter::once("bak".to_owned())
        .chain((2_u32..).map(|number| format!("{number}.bak")))
        .map(|extension| path.with_added_extension(extension))
        .find(|backup| backup.symlink_metadata().is_err())
        .ok_or(io::ErrorKind::AlreadyExists)?;
    temporary_file(path, content)?.persist_noclobber(&backup)?;
    Ok(backup)
}

fn temporary_file(beside: &Path, content: &[u8]) -> io::Result<NamedTempFile> {
    let folder = beside.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let mut file = NamedTempFile::new_in(folder)?;
    file.write_all(content)?;
    Ok(file)
}
