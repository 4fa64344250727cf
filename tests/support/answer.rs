//! The responses of a fake API server, which has no socket.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, Either, Full, StreamBody};
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tower::util::BoxCloneService;
use tower::{BoxError, Service, ServiceExt as _};

use super::Http;

/// In place of a line of a watch, breaks its connection.
pub(crate) const RESET: &str = "reset";

pub(crate) enum Answer {
    Awaited(futures::future::BoxFuture<'static, Answer>),
    Json(u16, Value),
    /// A page of a pod.
    Text(String),
    /// Lines of a watch, which stays open while the sender exists.
    Watch(mpsc::UnboundedReceiver<String>),
    ConnectionRefused,
    /// As the API server answers when too many requests wait: the pause in seconds is only in a header.
    TooManyRequests(u32),
    /// No response at all.
    Silence,
    /// Executes the request at once, but responds late.
    Late(Duration, Box<Answer>),
}

/// The HTTP response.
pub(crate) async fn respond(
    mut answer: Answer,
) -> Result<Response<impl http_body::Body<Data = Bytes, Error = BoxError> + Send>, BoxError> {
    if let Answer::Late(delay, late) = answer {
        tokio::time::sleep(delay).await;
        answer = *late;
    }
    if let Answer::Awaited(future) = answer {
        answer = future.await;
    }
    let response = Response::builder();
    Ok(match answer {
        Answer::Json(code, value) => response
            .status(code)
            .body(Either::Left(Full::from(value.to_string())))?,
        Answer::Text(text) => response.body(Either::Left(Full::from(text)))?,
        Answer::Watch(lines) => {
            let frames = futures::stream::unfold(lines, |mut lines| async {
                let frame = match lines.recv().await? {
                    line if line == RESET => Err(std::io::ErrorKind::ConnectionReset.into()),
                    line => Ok::<_, std::io::Error>(Frame::data(Bytes::from(line))),
                };
                Some((frame, lines))
            });
            response.body(Either::Right(StreamBody::new(Box::pin(frames))))?
        }
        Answer::TooManyRequests(seconds) => response
            .status(429)
            .header("Retry-After", seconds)
            .body(Either::Left(Full::from(
                "Too many requests, please try again later.",
            )))?,
        Answer::ConnectionRefused => return Err("connection refused".into()),
        Answer::Silence | Answer::Late(..) | Answer::Awaited(_) => std::future::pending().await,
    })
}

/// A `Status` of the API.
pub(crate) fn status(code: u16, message: &str) -> Answer {
    Answer::Json(
        code,
        json!({
            "kind": "Status", "status": "Failure", "code": code, "message": message,
            "reason": if code == 404 { "NotFound" } else { "" },
        }),
    )
}

/// A client of a fake server.
pub(crate) fn http<S, B>(server: S) -> Http
where
    S: Service<Request<Body>, Response = Response<B>, Error = BoxError, Future: Send>
        + Clone
        + Send
        + 'static,
    B: http_body::Body<Data = Bytes, Error = BoxError> + Send + 'static,
{
    let server = server.map_response(|response| response.map(B::boxed_unsync));
    BoxCloneService::new(server)
}
