//! Measures how many requests each client sends, whether they fail or not. Histories check that against a fixed limit.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

/// After a restart of the API server, a controller that lists all kinds again needs about 250 requests here, because a
/// simulated page has only three objects. A loop without a backoff sends thousands.
const LIMIT: usize = 300;
const WINDOW: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct RequestRates {
    /// The times of the requests within the last [`WINDOW`], by client.
    recent: BTreeMap<String, VecDeque<Instant>>,
    /// The most requests that any client has sent within a [`WINDOW`], and that client.
    peak: (usize, String),
}

impl RequestRates {
    pub(super) fn observe(&mut self, client: &str) {
        let times = self.recent.entry(client.to_owned()).or_default();
        while times.front().is_some_and(|time| time.elapsed() >= WINDOW) {
            times.pop_front();
        }
        times.push_back(Instant::now());
        if times.len() > self.peak.0 {
            self.peak = (times.len(), client.to_owned());
        }
    }

    /// The limit is for one restart of the API server, and another one can follow within the [`WINDOW`].
    pub(super) fn start_new_window(&mut self) {
        self.recent.clear();
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let (requests, client) = &self.peak;
        if *requests > LIMIT {
            return Err(format!(
                "{client} has sent {requests} requests within {WINDOW:?}"
            ));
        }
        Ok(())
    }
}
