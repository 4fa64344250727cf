//! Reads one page of a list, and repeats it after a failure, so that the earlier pages are not lost.
//!
//! A list must not span a restore of etcd. A continue token names only a resource version and a key, so a restored etcd accepts it once it
//! has reached that version again, and the earlier pages would keep objects that no longer exist. After an outage, a page therefore counts
//! only if it arrives within [`SHORT_GAP`].

use std::time::Duration;

use kube::api::{ListParams, ObjectList};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{SHORT_GAP, is_outage};
use crate::kubernetes::api::Api;
use crate::kubernetes::client::{Server, status_code};
use crate::kubernetes::decode::Decoded;
use crate::kubernetes::retry::{Backoff, Limits};

/// How often a page is requested again. This is client-go's limit.
const RETRIES: u32 = 10;

/// The backoff without `Retry-After`. It stays short because all changes wait for the list.
const BACKOFF: Limits = Limits::new(Duration::from_millis(200), Duration::from_secs(1));

/// After an error, the caller starts the list again. `operation` names the request in log lines.
pub(super) async fn read<K>(
    server: &Server,
    api: &Api<K>,
    params: &ListParams,
    operation: &str,
) -> kube::Result<ObjectList<Decoded<K>>>
where
    K: Clone + DeserializeOwned + Send + 'static,
{
    // Nothing is lost with the first page, so the caller's longer backoff applies to it.
    let mut retries = params.continue_token.as_ref().map_or(0, |_| RETRIES);
    let mut backoff = Backoff::new(BACKOFF);
    let mut deadline = None;
    loop {
        let sent_at = Instant::now();
        let error = match until(deadline, api.list_decoded(params)).await {
            Ok(page) => return Ok(page),
            Err(error) => error,
        };
        if is_outage(&error) {
            // A request without a response may have waited for its timeout, so the outage can be as old as the request.
            deadline.get_or_insert(sent_at + SHORT_GAP);
        }
        let is_temporary = is_outage(&error) || matches!(status_code(&error), Some(429 | 500..));
        if retries == 0 || !is_temporary {
            return Err(error);
        }
        let retry_at = Instant::now() + backoff.delay_after(&error);
        if deadline.is_some_and(|deadline| retry_at >= deadline) {
            return Err(error);
        }
        retries -= 1;
        server.log_rejection(operation, &error);
        sleep_until(retry_at).await;
    }
}

/// Fails like a request without a response if there is a deadline, and the request has not ended by then.
async fn until<T>(
    deadline: Option<Instant>,
    request: impl Future<Output = kube::Result<T>>,
) -> kube::Result<T> {
    let Some(deadline) = deadline else {
        return request.await;
    };
    match timeout_at(deadline, request).await {
        // `timeout_at` accepts a response that is ready, however late this task runs.
        Ok(response) if Instant::now() <= deadline => response,
        _ => Err(kube::Error::Service(
            format!("the list was interrupted for more than {SHORT_GAP:?}").into(),
        )),
    }
}
