//! Limits the size of all files of a command together, so that no input needs more than 2 GB of memory while it is read.
//!
//! A limit on bytes is not enough: ordinary manifests have a YAML node in 12 bytes, but a dense text can have more nodes than bytes.
//! The reader spends a [`Budget`] as it parses. The commands spend it for what they copy later.

use std::fmt;

use super::aliases::AliasBudget;
use super::{Diagnostic, Position, TOO_LARGE};

/// What a [`Budget`] counts. As an error, the limit that was exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    Bytes,
    /// Several passes over a text keep an entry for each line.
    Lines,
    /// Keys, values and collections. An alias counts as all nodes of its value. 64 MiB of ordinary manifests have 5.3 million.
    Nodes,
    /// Documents, and the items of a List.
    Objects,
    /// The nodes of which a command keeps further copies, at up to 340 bytes each as JSON.
    ConfigurationNodes,
    /// The nodes that are checked again for a further overlay, which takes time.
    SharedNodes,
}

impl Limit {
    const COUNT: usize = Self::SharedNodes as usize + 1;

    pub const fn maximum(self) -> usize {
        match self {
            Self::Bytes => 64 << 20,
            Self::Lines | Self::Nodes => 6_000_000,
            Self::Objects => 200_000,
            Self::ConfigurationNodes => 1_000_000,
            Self::SharedNodes => 10_000_000,
        }
    }

    pub(super) fn at(self, position: Position) -> Diagnostic {
        Diagnostic::new(TOO_LARGE, "", position, self.to_string())
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let maximum = self.maximum();
        let (number, unit) = match self {
            Self::Bytes => (maximum >> 20, "MiB"),
            Self::Lines => (maximum, "lines"),
            Self::Nodes => (maximum, "YAML nodes"),
            Self::Objects => (maximum, "objects"),
            Self::ConfigurationNodes => (
                maximum,
                "YAML nodes in MetalLB's objects, Secrets and values files",
            ),
            Self::SharedNodes => (maximum, "YAML nodes that overlays include again"),
        };
        write!(
            f,
            "the input has more than {number} {unit} (name fewer or smaller files)"
        )
    }
}

impl std::error::Error for Limit {}

/// What the files of one command have used so far. Once a limit is exceeded, nothing more can be spent, so a caller that ignores the
/// errors of single texts can [check](Budget::check) at its end.
#[derive(Debug, Clone, Default)]
pub struct Budget {
    used: [usize; Limit::COUNT],
    exceeded: Option<Limit>,
    pub(super) aliases: AliasBudget,
}

impl Budget {
    /// # Errors
    /// A limit is exceeded, now or since an earlier call.
    pub fn spend(&mut self, limit: Limit, amount: usize) -> Result<(), Limit> {
        let used = &mut self.used[limit as usize];
        *used = used.saturating_add(amount);
        if *used > limit.maximum() {
            self.exceeded.get_or_insert(limit);
        }
        self.check()
    }

    /// # Errors
    /// A limit is exceeded.
    pub fn check(&self) -> Result<(), Limit> {
        self.exceeded.map_or(Ok(()), Err)
    }

    pub fn used(&self, limit: Limit) -> usize {
        self.used[limit as usize]
    }

    pub(super) fn add_file(&mut self, text: &str) -> Result<(), Limit> {
        self.aliases.add_text(text);
        self.spend(Limit::Bytes, text.len())?;
        self.spend(Limit::Lines, text.matches('\n').count())
    }
}
