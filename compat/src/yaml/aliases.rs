//! Limits what aliases stand for in all files of a command together.
//!
//! A limit for each document is not enough: a few kilobytes hold hundreds of documents, each of which stays just below it.

use super::decode::{COST_OF_VALUE, MAX_COST};

/// What each byte of input adds to the budget. A text without aliases can cost as much, because it has up to one value in two bytes.
const COST_PER_BYTE: usize = COST_OF_VALUE / 2;

/// How much the aliases of further texts may stand for, in the units of [`super::decode`]. It starts with the limit of one document, and
/// grows with each text that is read, so that a large repository with ordinary anchors passes.
#[derive(Debug, Clone)]
pub struct AliasBudget {
    left: usize,
}

impl Default for AliasBudget {
    fn default() -> Self {
        Self { left: MAX_COST }
    }
}

impl AliasBudget {
    pub(super) const UNLIMITED: Self = Self { left: usize::MAX };

    pub(super) fn add_text(&mut self, text: &str) {
        self.left = self
            .left
            .saturating_add(text.len().saturating_mul(COST_PER_BYTE));
    }

    /// Returns `false` if the budget is too small.
    pub(super) fn spend(&mut self, cost: usize) -> bool {
        let left = self.left.checked_sub(cost);
        self.left = left.unwrap_or(self.left);
        left.is_some()
    }
}
