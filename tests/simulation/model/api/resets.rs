//! Single requests that get no response, as when a proxy in front of the API server resets their streams. Open watches stay open.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

/// Which requests of a client are reset.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Resets {
    /// A part of the path. The empty text matches all requests.
    path: &'static str,
    /// A part of the path of the requests that are never reset.
    exception: Option<&'static str>,
    percent: u64,
    /// After this many resets, the fault is over.
    remaining: usize,
}

impl Resets {
    /// The next request whose path contains this text.
    pub(crate) fn once(path: &'static str) -> Self {
        Self {
            remaining: 1,
            ..Self::always(path)
        }
    }

    /// All requests whose path contains this text.
    pub(crate) fn always(path: &'static str) -> Self {
        Self {
            path,
            exception: None,
            percent: 100,
            remaining: usize::MAX,
        }
    }

    /// This percentage of all requests.
    pub(crate) fn share(percent: u64) -> Self {
        Self {
            percent,
            ..Self::always("")
        }
    }

    /// The same without the requests whose path contains this text.
    pub(crate) fn except(self, path: &'static str) -> Self {
        Self {
            exception: Some(path),
            ..self
        }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.remaining == 0
    }

    /// Decides about a request that arrives `time` after the start of the simulation. A seed repeats the decisions.
    pub(super) fn hits(&mut self, client: &str, path: &str, time: Duration) -> bool {
        let mut hasher = DefaultHasher::new();
        (client, path, time).hash(&mut hasher);
        let is_hit = !self.is_over()
            && path.contains(self.path)
            && self.exception.is_none_or(|text| !path.contains(text))
            && hasher.finish() % 100 < self.percent;
        self.remaining -= usize::from(is_hit);
        is_hit
    }
}
