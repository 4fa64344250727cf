//! Notices that the API server rejects the token of this process. Requests are retried all the same, but the problem is
//! reported, and Events wait only for a limited time.

use std::sync::atomic::{AtomicU64, Ordering};

use http::StatusCode;

/// Responses with HTTP 401 in a row before the token counts as rejected. A starting API server can reject a single request, and an idle
/// speaker may not send another one for a minute. A rejected watch is retried this often within a second.
const REJECTIONS: u64 = 3;

/// The number of rejections in a row.
#[derive(Default)]
pub(super) struct TokenCheck(AtomicU64);

impl TokenCheck {
    pub(super) fn is_rejected(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= REJECTIONS
    }

    /// Returns whether this response ends the time in which the token has counted as rejected.
    pub(super) fn observe(&self, status: StatusCode) -> bool {
        // A proxy, or an API server that shuts down, sends these without a look at the token.
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            return false;
        }
        if status == StatusCode::UNAUTHORIZED {
            if self.0.fetch_add(1, Ordering::Relaxed) + 1 == REJECTIONS {
                tracing::error!(
                    op = "authenticate",
                    error = "Unauthorized (HTTP 401)",
                    "the API server rejects the ServiceAccount token, keeping current state and retrying"
                );
            }
            return false;
        }
        let was_rejected = self.0.swap(0, Ordering::Relaxed) >= REJECTIONS;
        if was_rejected {
            tracing::info!(
                event = "connected",
                "the API server accepts the token again"
            );
        }
        was_rejected
    }
}
