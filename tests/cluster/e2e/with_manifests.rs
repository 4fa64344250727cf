//! The blocks of the guide that replaces MetalLB 0.12's manifests.

use crate::manual::Section;
use crate::stack::with_manifest;

pub(crate) const GUIDE: &str = "docs/replace-with-manifests.md";

/// The last block below a heading. "Going back" has a preview before it.
fn block(heading: &str) -> String {
    with_manifest(&Section::of(GUIDE, heading).blocks("sh").pop().unwrap())
}

pub(crate) fn check() -> String {
    block("1. Check")
}

pub(crate) fn switch() -> String {
    block("2. Switch")
}

pub(crate) fn way_back() -> String {
    block("Going back")
}
