//! Limits what aliases stand for in all files of a command together.
//!
//! A limit for each document is not enough: a few kilobytes hold hundreds of documents, each of which stays just below it.

use super::decode::{COST_OF_VALUE, MAX_COST};

/// What each byte of input adds to the budget. A text without aliases can cost as much, because it has up to one value in two bytes.
const COST_PER_BYTE: usize = COST_OF_VALUE / 2;

/// The budget grows no further, because copies of long texts take memory without being many nodes.
const MAX_ALLOWED: usize = 4 * MAX_COST;

/// How much the aliases of all texts may stand for, in the units of [`super::decode`]. It starts with the limit of one document, and
/// grows with each text that is read, so that a large repository with ordinary anchors passes.
#[derive(Debug, Clone, Copy)]
pub(super) struct AliasBudget {
    pub(super) allowed: usize,
    pub(super) spent: usize,
}

impl Default for AliasBudget {
    fn default() -> Self {
        Self {
            allowed: MAX_COST,
            spent: 0,
        }
    }
}

impl AliasBudget {
    pub(super) const UNLIMITED: Self = Self {
        allowed: usize::MAX,
        spent: 0,
    };

    pub(super) fn add_text(&mut self, text: &str) {
        let growth = text.len().saturating_mul(COST_PER_BYTE);
        self.allowed = self.allowed.saturating_add(growth).min(MAX_ALLOWED);
    }

    /// Returns `false` if the budget is too small.
    pub(super) fn spend(&mut self, cost: usize) -> bool {
        self.spent = self.spent.saturating_add(cost);
        self.spent <= self.allowed
    }
}
