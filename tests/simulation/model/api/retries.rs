//! Checks in every simulation that no client retries a failing request without a backoff.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use http::request::Parts;
use tokio::time::Instant;

use crate::answer::Answer;

/// How often one request of a client may fail within [`WINDOW`]. The controllers' Lease needs the most: the leader election and the
/// failover of dead nodes both read it, and both have deadlines of a few seconds.
const LIMIT: usize = 100;
const WINDOW: Duration = Duration::from_secs(30);

/// The times of the recent failures, by client, method and path.
#[derive(Default)]
pub(super) struct FailedRequests(BTreeMap<String, VecDeque<Instant>>);

impl FailedRequests {
    /// Counts the request if the API server was unreachable or overloaded. Returns an error when the client exceeds the limit.
    pub(super) fn observe(
        &mut self,
        client: &str,
        request: &Parts,
        answer: &Answer,
    ) -> Result<(), String> {
        if !matches!(
            answer,
            Answer::ConnectionRefused | Answer::TooManyRequests(_) | Answer::Json(500.., _)
        ) {
            return Ok(());
        }
        let request = format!("{client}: {} {}", request.method, request.uri.path());
        let times = self.0.entry(request.clone()).or_default();
        times.retain(|time| time.elapsed() < WINDOW);
        times.push_back(Instant::now());
        if times.len() <= LIMIT {
            return Ok(());
        }
        times.clear();
        Err(format!(
            "{request} failed more than {LIMIT} times within {WINDOW:?}"
        ))
    }
}
