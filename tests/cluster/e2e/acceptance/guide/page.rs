//! Reads the commands of the manual, and the promises of `docs/replace-metallb.md`.

use crate::lab;
use crate::manual::Section;

pub(super) const GUIDE: &str = "docs/replace-metallb.md";

/// `bash -e` goes on after a failure in the middle of a chain of `&&`.
pub(super) const CHECK_EXIT_CODE: &str = "test $? = 0\n";

/// How MetalLB was installed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    Manifests,
    Helm,
}

/// The shell blocks from a heading to the next one. A block that begins with a comment is only for the method that the comment names.
pub(super) fn blocks_of(page: &str, heading: &str, method: Method) -> Vec<String> {
    let blocks: Vec<String> = Section::of(page, heading)
        .blocks("sh")
        .into_iter()
        .filter(|block| !block.starts_with('#') || block.starts_with(&format!("# {method:?}\n")))
        .map(|block| block.replace("$VERSION", ferrolb::VERSION) + CHECK_EXIT_CODE)
        .collect();
    assert!(!blocks.is_empty(), "{page} has no commands below {heading}");
    blocks
}

/// The commands of a step of the guide: those below one of its headings, or with `None` those before the first one.
pub(super) fn commands_of(step: &str, heading: Option<&str>, method: Method) -> String {
    blocks_of(GUIDE, heading.unwrap_or(step), method).concat()
}

/// Whether the guide promises that layer 2 connections, and BGP connections, stay open in a step. Only numbered steps promise anything.
pub(super) fn promises_of(step: &str) -> [bool; 2] {
    if step.parse::<u8>().is_err() {
        return [false; 2];
    }
    let guide = std::fs::read_to_string(lab::root().join(GUIDE)).unwrap();
    let mut rows = guide.lines();
    let row = rows.find(|line| line.starts_with(&format!("| [{step}. ")));
    let cells: Vec<&str> = row.unwrap().split(" | ").collect();
    [1, 2].map(|column| cells[column].starts_with("stay"))
}
