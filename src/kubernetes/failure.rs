//! A failed request as an [`anyhow::Error`] that keeps the HTTP status.

use std::fmt;

use super::client::status_code;

#[derive(Debug)]
struct RequestFailure {
    message: String,
    status: Option<u16>,
}

impl fmt::Display for RequestFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for RequestFailure {}

/// Users see only `message`, so it has to describe `error`.
pub(super) fn request_failure(error: &kube::Error, message: String) -> anyhow::Error {
    let status = status_code(error);
    RequestFailure { message, status }.into()
}

/// The status with which the API server has rejected a request, if that is the cause of the error.
pub(crate) fn http_status(error: &anyhow::Error) -> Option<u16> {
    error.downcast_ref::<RequestFailure>()?.status
}
