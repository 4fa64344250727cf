//! The backoff of every request to the API server that is retried: exponential, with jitter, and never shorter than `Retry-After`.
//! Only the check of the leader's Lease ignores that header.
//!
//! Each caller has its own [`Limits`]. Most use `Server::ask` or `Server::pause`, which also notice the end of an outage.

use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};
use tokio::time::{sleep, timeout};

use crate::process::system;

/// A longer `Retry-After` is shortened to this, so that one wrong response cannot stop a task.
pub(super) const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

/// After this many doublings, every backoff has reached its maximum.
const MAX_DOUBLINGS: usize = 32;

/// The upper bounds of the first and of the longest delay. Jitter shortens each delay by up to half.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    first: Duration,
    max: Duration,
}

impl Limits {
    /// For requests without a deadline. The maximum is that of client-go's reflector. The first delay is short because, with MetalLB's
    /// RBAC, a component starts only after it has repeated a forbidden request.
    pub(crate) const DEFAULT: Self = Self::new(Duration::from_millis(200), Duration::from_secs(30));

    pub(crate) const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max }
    }

    /// The delay after this many failures in a row.
    pub(crate) fn delay(self, failures: u32) -> Duration {
        let Some(doublings) = (failures as usize).checked_sub(1) else {
            return Duration::ZERO;
        };
        // backon's jitter adds up to 100%.
        ExponentialBuilder::new()
            .with_min_delay(self.first / 2)
            .with_max_delay(self.max / 2)
            .without_max_times()
            .with_jitter()
            .with_jitter_seed(system::random(0..=u64::MAX))
            .build()
            .nth(doublings.min(MAX_DOUBLINGS))
            .unwrap_or(self.max)
    }
}

/// Counts the failures of one task.
#[derive(Debug)]
pub(crate) struct Backoff {
    limits: Limits,
    failures: u32,
    /// Whether the last failed request got no response.
    was_unreachable: bool,
}

impl Backoff {
    pub(crate) const fn new(limits: Limits) -> Self {
        Self {
            limits,
            failures: 0,
            was_unreachable: false,
        }
    }

    pub(crate) const fn reset(&mut self) {
        self.failures = 0;
    }

    /// Counts a failure, and returns the delay before the next attempt.
    pub(crate) fn next_delay(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.limits.delay(self.failures)
    }

    /// Counts a failed request, and returns the delay before it is retried.
    pub(super) fn delay_after(&mut self, error: &kube::Error) -> Duration {
        let is_unreachable = !matches!(error, kube::Error::Api(_));
        // A restarted API server rejects requests for a moment. The backoff that has grown during its outage would be too long for that.
        if std::mem::replace(&mut self.was_unreachable, is_unreachable) && !is_unreachable {
            self.reset();
        }
        self.next_delay().max(retry_after(error))
    }

    /// Waits before a failed request is retried. If `change` completes, the earlier failures no longer count: the backoff ends as soon as
    /// `Retry-After` allows, and the next one is short again.
    pub(super) async fn wait(&mut self, error: &kube::Error, change: impl Future) {
        let (delay, required) = (self.delay_after(error), retry_after(error));
        sleep(required).await;
        if timeout(delay - required, change).await.is_ok() {
            self.reset();
        }
    }
}

/// The delay that the API server requests with `Retry-After`.
pub(super) fn retry_after(error: &kube::Error) -> Duration {
    let details = match error {
        kube::Error::Api(status) => status.details.as_ref(),
        _ => None,
    };
    let seconds = details.map_or(0, |details| details.retry_after_seconds);
    Duration::from_secs(seconds.into()).min(MAX_RETRY_AFTER)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::future::{pending, ready};

    use serde_json::json;
    use tokio::time::Instant;

    use super::*;

    const LIMITS: Limits = Limits::new(Duration::from_secs(2), Duration::from_secs(20));

    fn too_many_requests(seconds: u32) -> kube::Error {
        let status = json!({"code": 429, "details": {"retryAfterSeconds": seconds}});
        kube::Error::Api(serde_json::from_value(status).unwrap())
    }

    #[test]
    fn delays_double_up_to_the_maximum_and_differ() {
        assert_eq!(LIMITS.delay(0), Duration::ZERO);
        for (failures, seconds) in [(1, 2), (2, 4), (4, 16), (5, 20), (u32::MAX, 20)] {
            let limit = Duration::from_secs(seconds);
            let delays: BTreeSet<Duration> = (0..100).map(|_| LIMITS.delay(failures)).collect();
            assert!(delays.len() > 50, "{delays:?}");
            let is_within = |delay| (limit / 2..=limit).contains(delay);
            assert!(delays.iter().all(is_within), "{failures}: {delays:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn change_ends_the_backoff_but_not_retry_after() {
        let mut backoff = Backoff::new(LIMITS);
        for _ in 0..5 {
            backoff.wait(&too_many_requests(0), pending::<()>()).await;
        }
        for (requested, expected) in [(0, 0), (5, 5), (u32::MAX, 60)] {
            let start = Instant::now();
            backoff.wait(&too_many_requests(requested), ready(())).await;
            assert_eq!(start.elapsed().as_secs(), expected);
        }
        assert!(backoff.next_delay() <= LIMITS.first);
    }
}
