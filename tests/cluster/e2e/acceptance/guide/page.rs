//! Reads the commands of the manual.

use crate::manual::Section;
use crate::stack::with_manifest;

pub(super) const SPECIAL_CASES: &str = "docs/replace-metallb.md";
pub(super) const UPGRADE: &str = "docs/replace-upgrade-kubernetes.md";

/// `bash -e` goes on after a failure in the middle of a chain of `&&`.
pub(super) const CHECK_EXIT_CODE: &str = "test $? = 0\n";

/// How MetalLB was installed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    Manifests,
    Helm,
}

impl Method {
    pub(super) fn guide(self) -> &'static str {
        match self {
            Self::Manifests => "docs/replace-with-manifests.md",
            Self::Helm => "docs/replace-with-helm.md",
        }
    }
}

/// The shell blocks from a heading to the next one. A block that begins with a comment is only for the method that the comment names.
pub(super) fn blocks_of(page: &str, heading: &str, method: Method) -> Vec<String> {
    let blocks: Vec<String> = Section::of(page, heading)
        .blocks("sh")
        .into_iter()
        .filter(|block| !block.starts_with('#') || block.starts_with(&format!("# {method:?}\n")))
        .map(|block| with_manifest(&block).replace("$VERSION", ferrolb::VERSION) + CHECK_EXIT_CODE)
        .collect();
    assert!(!blocks.is_empty(), "{page} has no commands below {heading}");
    blocks
}

/// What `preflight` prints for these blocks if FerroLB stands in for MetalLB: a switch that does not replace the controller first.
pub(super) fn in_one_step(blocks: &str) -> String {
    let mut lines = blocks.split_inclusive('\n');
    let mut result = String::new();
    while let Some(line) = lines.next() {
        // The next line waits for the controller, and the one after it is the second step.
        if line.starts_with("  sed ") {
            result += lines.nth(1).unwrap();
        } else if let Some((upgrade, _)) = line.split_once("--set controller.replicas=1") {
            result += &format!("{upgrade}--wait &&\n");
            lines.nth(1);
        } else {
            result += line;
        }
    }
    result
}
