//! Single requests that a proxy in front of the API server resets, or answers with an error. Open watches stay open.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use http::Uri;

use crate::answer::{Answer, status};

/// What happens to a request that the proxy does not pass on.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Failure {
    Reset,
    Status(u16),
    /// HTTP 429, with these seconds in `Retry-After`.
    Throttled(u32),
}

/// Which requests of a client fail.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProxyFault {
    failure: Failure,
    /// A part of the URL. The empty text matches all requests.
    url: &'static str,
    percent: u64,
    /// After this many failures, the fault is over.
    remaining: usize,
}

impl Failure {
    /// This failure for all requests.
    pub(crate) fn always(self) -> ProxyFault {
        self.of("")
    }

    /// This failure for all requests whose URL contains this text.
    pub(crate) fn of(self, url: &'static str) -> ProxyFault {
        ProxyFault {
            failure: self,
            url,
            percent: 100,
            remaining: usize::MAX,
        }
    }
}

impl ProxyFault {
    /// Only this many requests fail.
    pub(crate) fn times(self, remaining: usize) -> Self {
        Self { remaining, ..self }
    }

    /// Only this percentage of the requests fails.
    pub(crate) fn share(self, percent: u64) -> Self {
        Self { percent, ..self }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.remaining == 0
    }

    /// Decides about a request that arrives `time` after the start of the simulation. A seed repeats the decisions.
    pub(super) fn intercept(&mut self, client: &str, url: &Uri, time: Duration) -> Option<Answer> {
        let mut hasher = DefaultHasher::new();
        (client, url.path(), time).hash(&mut hasher);
        let is_hit = !self.is_over()
            && url.to_string().contains(self.url)
            && hasher.finish() % 100 < self.percent;
        if !is_hit {
            return None;
        }
        self.remaining -= 1;
        Some(match self.failure {
            Failure::Reset => Answer::ConnectionRefused,
            Failure::Status(code) => status(code, "from the proxy"),
            Failure::Throttled(seconds) => Answer::TooManyRequests(seconds),
        })
    }
}
