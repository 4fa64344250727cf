//! An API server for tests: a function from requests to responses, without a socket.

use std::sync::{Arc, Mutex};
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

use super::client::{Http, Server};
use crate::cluster::Change;
use crate::process::options::Common;

/// In place of a line of a watch, breaks its connection.
pub(super) const RESET: &str = "reset";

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

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Seen {
    /// `GET /api/v1/services?limit=500`, without what is random.
    pub(super) request: String,
    /// Null without a body.
    pub(super) body: Value,
}

pub(super) type Requests = Arc<Mutex<Vec<Seen>>>;

/// A server that answers request number n (from 0) with `answer(n, request)`.
pub(super) fn server(
    answer: impl Fn(usize, &str) -> Answer + Send + Sync + 'static,
) -> (Server, Requests) {
    server_with_bodies(move |number, seen| answer(number, &seen.request))
}

pub(super) fn server_with_bodies(
    answer: impl Fn(usize, &Seen) -> Answer + Send + Sync + 'static,
) -> (Server, Requests) {
    let requests = Requests::default();
    let (seen, answer) = (requests.clone(), Arc::new(answer));
    let service = tower::service_fn(move |request: Request<Body>| {
        let (seen, answer) = (seen.clone(), answer.clone());
        async move {
            let (parts, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            let (path, query) = parts
                .uri
                .path_and_query()
                .unwrap()
                .as_str()
                .split_once('?')
                .unwrap_or_default();
            let path = if path.is_empty() {
                parts.uri.path()
            } else {
                path
            };
            let mut request = format!("{} {path}", parts.method);
            for parameter in query.split('&') {
                if !parameter.is_empty() && !parameter.starts_with("timeoutSeconds=") {
                    request = format!("{request} {parameter}");
                }
            }
            let request = Seen {
                request,
                body: serde_json::from_slice(&body).unwrap_or_default(),
            };
            let number = {
                let mut seen = seen.lock().unwrap();
                seen.push(request.clone());
                seen.len() - 1
            };
            respond(answer(number, &request)).await
        }
    });
    (Server::fake(http(service), "lb"), requests)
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

/// A watch that never sends anything.
pub(super) fn quiet_watch() -> Answer {
    let (open, answer) = watch(&[]);
    std::mem::forget(open);
    answer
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

/// One page of a list.
pub(super) fn list(version: u32, items: &[Value], next: &str) -> Answer {
    let metadata = json!({"resourceVersion": version.to_string(), "continue": next});
    Answer::Json(200, json!({"metadata": metadata, "items": items}))
}

/// A watch that sends these events and stays open while the sender exists.
pub(super) fn watch(events: &[(&str, Value)]) -> (mpsc::UnboundedSender<String>, Answer) {
    let (sender, lines) = mpsc::unbounded_channel();
    for (kind, object) in events {
        let line = json!({"type": kind, "object": object});
        sender.send(format!("{line}\n")).unwrap();
    }
    (sender, Answer::Watch(lines))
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

/// Starts a client as [`super::Kubernetes::start`] does.
pub(crate) async fn start(
    http: Http,
    options: &Common,
    component: &str,
    speaker: Option<super::SpeakerParams<'_>>,
) -> (super::Kubernetes, mpsc::Receiver<Change>) {
    let server = Server::wait_for_fake(http, &options.namespace).await;
    super::Kubernetes::with(server, options, component, speaker)
}

/// A client of `server`.
pub(super) fn client(server: Server) -> super::Kubernetes {
    super::Kubernetes(Arc::new(super::Inner {
        events: super::Events::start(server.clone(), Default::default()),
        server,
        pending: Arc::default(),
        statuses: Default::default(),
        kept: Default::default(),
        stored: "ferrolb-configuration".to_owned(),
        role: tokio::sync::watch::Sender::new(super::Role::ALONE),
        dead_nodes: Default::default(),
        conflicts: Default::default(),
        marks_dead: Default::default(),
        service_specs: Default::default(),
    }))
}
