//! Repeats the requests of the commands after HTTP 429, as kubectl does. Controller and speaker have backoffs of their own.

use std::time::Duration;

use http::header::RETRY_AFTER;
use http::{Request, StatusCode};
use kube::client::Body;
use tower::util::BoxCloneService;
use tower::{BoxError, ServiceExt as _};

use super::Http;
use crate::kubernetes::retry::MAX_RETRY_AFTER;

/// client-go's limit.
const MAX_RETRIES: u32 = 10;

/// The delay if a response has no usable `Retry-After`.
const DEFAULT_DELAY: Duration = Duration::from_secs(1);

pub(super) fn with_retries(http: Http) -> Http {
    BoxCloneService::new(tower::service_fn(move |request: Request<Body>| {
        let http = http.clone();
        async move {
            let (parts, body) = request.into_parts();
            let body = body.collect_bytes().await?;
            let mut retries = 0;
            loop {
                let request = Request::from_parts(parts.clone(), Body::from(body.clone()));
                let response = http.clone().oneshot(request).await?;
                if response.status() != StatusCode::TOO_MANY_REQUESTS || retries == MAX_RETRIES {
                    return Ok::<_, BoxError>(response);
                }
                retries += 1;
                let delay = response
                    .headers()
                    .get(RETRY_AFTER)
                    .and_then(|header| header.to_str().ok()?.parse().ok())
                    .map_or(DEFAULT_DELAY, Duration::from_secs);
                tokio::time::sleep(delay.min(MAX_RETRY_AFTER)).await;
            }
        }
    }))
}
