//! The connection to the API server.
//!
//! Every task of a process shares one [`Server`]: it logs once when the API server becomes unreachable and once when it responds again,
//! which also ends the backoff of all tasks that wait for it.

use std::collections::HashMap;
use std::fmt::Display;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use ferrolb_core::view::ApiAccess;
use http::header::{ACCEPT_ENCODING, RETRY_AFTER};
use http::response::Parts;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use kube::client::Body;
use kube::core::Status;
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::Instant;
use tower::util::BoxCloneService;
use tower::{BoxError, ServiceExt as _};

use super::failure::request_failure;
use super::retry::{Backoff, Limits};
use super::watch::undecodable;

pub(super) mod compression;
mod connection;
mod rbac;
mod throttling;
mod token;
mod transport;

use compression::{KeepCompressed, decompressed};
pub(super) use connection::Credentials;
use connection::Endpoint;
pub(super) use rbac::Proof;
use token::TokenCheck;

/// Limit for a whole response; for a watch, for its headers. The API server itself gives up after 60 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The backoff until the API server first responds. No other task runs yet that would notice the end of the outage.
const CONNECT_BACKOFF: Limits = Limits::new(Duration::from_secs(1), Duration::from_secs(2));

/// How often a request that keeps being rejected is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// An HTTP client.
pub type Http = BoxCloneService<Request<Body>, Response<UnsyncBoxBody<Bytes, BoxError>>, BoxError>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum State {
    #[default]
    Connecting,
    Connected(Instant),
    Unreachable,
}

/// What kind of process sends the requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Caller {
    /// A controller or a speaker. It can start together with the API server, and must not act on an error that will pass.
    #[default]
    Component,
    /// A command of a user, who waits for the result, and whose account may be restricted in any way.
    Command,
}

/// An API server; clones share the connections.
#[derive(Clone)]
pub(super) struct Server {
    pub(super) client: kube::Client,
    /// Has a connection of its own, which is replaced quickly if the API server dies. See [`Server::for_failover`].
    failover_client: kube::Client,
    /// How long a speaker's watches wait before they list their objects again. `None` in the controller, which lists at once after every
    /// outage, however short.
    pub(super) list_delay: Option<Duration>,
    pub(super) undecodable: undecodable::Registry,
    link: Arc<Link>,
}

#[derive(Default)]
struct Link {
    caller: Caller,
    state: Mutex<State>,
    /// Wakes the tasks in a fixed order. A `watch` channel would shuffle them, and a seed would not repeat its simulation.
    outage_ended: Notify,
    /// What shows a component that the API server has loaded its [RBAC rules](rbac).
    proofs_of_rbac: rbac::Proofs,
    /// Whether any list has succeeded since the last outage. That shows the same to a command, whose account may lack the permissions of
    /// the components.
    has_listed: AtomicBool,
    token: TokenCheck,
    /// When each rejected request was last logged.
    rejections: Mutex<HashMap<(String, u16), Instant>>,
}

impl Server {
    /// Connects for a command, or fails if the API server does not respond.
    pub(super) async fn connect(
        credentials: Credentials<'_>,
        namespace: Option<&str>,
    ) -> anyhow::Result<Self> {
        let (server, endpoint) = Self::new(credentials, namespace, Caller::Command).await?;
        let answer = server.read_version(&endpoint.address).await;
        answer.map_err(|error| endpoint.cannot_connect(&error))?;
        Ok(server)
    }

    /// Connects, and waits until the API server responds. Fails only without credentials.
    pub(super) async fn wait(
        credentials: Credentials<'_>,
        namespace: &str,
    ) -> anyhow::Result<Self> {
        let (server, endpoint) = Self::new(credentials, Some(namespace), Caller::Component).await?;
        server.wait_for_version(&endpoint.address).await;
        Ok(server)
    }

    /// A server in this process, for tests and the simulation. It has loaded its RBAC rules long ago.
    pub(super) fn fake(http: Http, namespace: &str, caller: Caller) -> Self {
        let link = Link::new(caller);
        let long_ago = Instant::now() - 2 * rbac::LOADING_TIME;
        *link.state() = State::Connected(long_ago);
        Self {
            client: kube::Client::new(observed(http.clone(), &link), namespace),
            failover_client: kube::Client::new(with_limits(http), namespace),
            list_delay: None,
            undecodable: undecodable::Registry::default(),
            link,
        }
    }

    /// Like [`Server::wait`], with a server in this process.
    pub(super) async fn wait_for_fake(http: Http, namespace: &str) -> Self {
        let server = Self::fake(http, namespace, Caller::Component);
        *server.link.state() = State::Connecting;
        server.wait_for_version("fake").await;
        server
    }

    async fn wait_for_version(&self, address: &str) {
        let mut backoff = Backoff::new(CONNECT_BACKOFF);
        while let Err(error) = self.read_version(address).await {
            self.log_rejection("read the version of the API server", &error);
            tokio::time::sleep(backoff.delay_after(&error)).await;
        }
    }

    /// `namespace` is the load balancer's namespace. It defaults to the namespace of the credentials.
    async fn new(
        credentials: Credentials<'_>,
        namespace: Option<&str>,
        caller: Caller,
    ) -> anyhow::Result<(Self, Endpoint)> {
        let link = Link::new(caller);
        let main_connection = |http| match caller {
            Caller::Component => observed(http, &link),
            Caller::Command => throttling::with_retries(observed(http, &link)),
        };
        let ([client, failover_client], endpoint) =
            connection::prepare(credentials, namespace, main_connection).await?;
        let server = Self {
            client,
            failover_client,
            list_delay: None,
            undecodable: undecodable::Registry::default(),
            link,
        };
        Ok((server, endpoint))
    }

    /// The same API server for requests about a dead node, which may have run the API server that this process is connected to.
    ///
    /// These requests use a second connection with short timeouts, which a slow network can exceed. Only the main connection therefore
    /// decides whether the API server counts as reachable.
    pub(super) fn for_failover(&self) -> Self {
        Self {
            client: self.failover_client.clone(),
            ..self.clone()
        }
    }

    async fn read_version(&self, address: &str) -> kube::Result<()> {
        let version = match self.client.apiserver_version().await {
            Ok(version) => version.git_version,
            // Hardened clusters do not reveal their version.
            Err(error) if status_code(&error) == Some(403) => "unknown".to_owned(),
            Err(error) => return Err(error),
        };
        *self.link.state() = State::Connected(Instant::now());
        tracing::info!(
            event = "connected",
            server = address,
            version,
            "connected to the API server"
        );
        Ok(())
    }

    pub(super) fn is_reachable(&self) -> bool {
        *self.link.state() != State::Unreachable
    }

    pub(super) fn access(&self) -> ApiAccess {
        if !self.is_reachable() {
            ApiAccess::Unreachable
        } else if self.link.token.is_rejected() {
            ApiAccess::TokenRejected
        } else {
            ApiAccess::Working
        }
    }

    pub(super) fn is_command(&self) -> bool {
        self.link.caller == Caller::Command
    }

    /// Whether the error means that RBAC denies the request, as opposed to a 403 from an API server that is still loading its RBAC rules.
    pub(super) fn is_forbidden(&self, error: &kube::Error) -> bool {
        status_code(error) == Some(403)
            && !rbac::is_early_denial(error)
            && self.link.has_loaded_rbac()
    }

    /// Call this when the API server has accepted a list request.
    pub(super) fn observe_list(&self) {
        self.link.has_listed.store(true, Ordering::Relaxed);
    }

    /// Call this when the API server has accepted a watch of this URL, and keep the result while that watch is open.
    pub(super) fn observe_watch(&self, url: &str) -> Option<Proof> {
        let namespace = self.client.default_namespace();
        self.link.proofs_of_rbac.add_watch(url, namespace)
    }

    /// Whether the API server would reject the request again.
    pub(super) fn is_permanent(&self, error: &kube::Error) -> bool {
        match status_code(error) {
            // A starting API server can reject a valid token (kubernetes/kubernetes#65785), and the kubelet replaces an expired one.
            Some(401) => self.is_command(),
            Some(403) => self.is_forbidden(error),
            Some(code) => (400..=428).contains(&code),
            None => matches!(error, kube::Error::SerdeError(_)),
        }
    }

    /// Logs that the API server rejected `operation` ("list services"), at most every ten minutes.
    pub(super) fn log_rejection(&self, operation: &str, error: &kube::Error) {
        let is_unreachable = *self.link.state() == State::Unreachable;
        let code = match error {
            kube::Error::Api(status) => status.code,
            // Logged by `Link`.
            kube::Error::Service(_) if is_unreachable => return,
            // A watch that the API server or a proxy has closed.
            kube::Error::ReadEvents(_) => return,
            _ => 0,
        };
        if code == 403 && !self.is_forbidden(error) {
            return;
        }
        let now = Instant::now();
        let rejections = self.link.rejections.lock();
        let mut rejections = rejections.unwrap_or_else(PoisonError::into_inner);
        let last = rejections.get(&(operation.to_owned(), code));
        if last.is_some_and(|last| now - *last < LOG_INTERVAL) {
            return;
        }
        rejections.insert((operation.to_owned(), code), now);
        drop(rejections);
        let error = describe(error);
        tracing::warn!(op = "apiRequest", error, "cannot {operation}, retrying");
    }

    /// Repeats a request until the API server accepts it, or would reject it again.
    pub(super) async fn ask<T, F>(
        &self,
        operation: &str,
        request: impl Fn() -> F,
    ) -> kube::Result<T>
    where
        F: Future<Output = kube::Result<T>>,
    {
        let mut backoff = Backoff::new(Limits::DEFAULT);
        loop {
            match request().await {
                Err(error) if !self.is_permanent(&error) => {
                    self.log_rejection(operation, &error);
                    self.pause(&mut backoff, &error).await;
                }
                answer => return answer,
            }
        }
    }

    /// Backs off before a failed request is retried. The backoff ends when an unreachable API server responds again, or accepts a
    /// token that it has kept rejecting.
    pub(super) async fn pause(&self, backoff: &mut Backoff, error: &kube::Error) {
        // The future is created before the state is read, so that it cannot miss the end of the outage.
        let outage_ended = self.link.outage_ended.notified();
        let has_outage = self.access() != ApiAccess::Working;
        let outage_ends = async {
            if has_outage {
                outage_ended.await;
            } else {
                std::future::pending().await
            }
        };
        backoff.wait(error, outage_ends).await;
    }
}

impl Link {
    fn new(caller: Caller) -> Arc<Self> {
        Arc::new(Self {
            caller,
            ..Self::default()
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn has_loaded_rbac(&self) -> bool {
        match (self.caller, *self.state()) {
            (_, State::Connected(since)) if since.elapsed() >= rbac::LOADING_TIME => true,
            (Caller::Component, _) => self.proofs_of_rbac.exist(),
            (Caller::Command, State::Connected(_)) => self.has_listed.load(Ordering::Relaxed),
            (Caller::Command, State::Connecting | State::Unreachable) => false,
        }
    }

    /// Logs when the API server becomes unreachable, and when it responds again.
    fn observe(&self, error: Option<&BoxError>) {
        let mut state = self.state();
        *state = match (*state, error) {
            (State::Connecting | State::Connected(_), Some(_)) => State::Unreachable,
            (State::Unreachable, None) => {
                self.has_listed.store(false, Ordering::Relaxed);
                self.outage_ended.notify_waiters();
                State::Connected(Instant::now())
            }
            _ => return,
        };
        drop(state);
        match error {
            Some(error) => tracing::error!(
                op = "apiRequest",
                error = chain(&**error),
                "cannot reach the API server, keeping current state and retrying"
            ),
            None => tracing::info!(event = "connected", "API server reachable again"),
        }
    }
}

/// The main connection: like [`with_limits`], reports to `link` whether the API server responds, and marks a component's early denials.
fn observed(http: Http, link: &Arc<Link>) -> Http {
    let (http, link) = (with_limits(http), link.clone());
    BoxCloneService::new(tower::service_fn(move |request: Request<Body>| {
        let (http, link) = (http.clone(), link.clone());
        async move {
            let is_early = link.caller == Caller::Component && !link.has_loaded_rbac();
            let response = http.oneshot(request).await;
            link.observe(response.as_ref().err());
            let response = response?;
            let is_accepted_again = link.token.observe(response.status());
            if is_accepted_again {
                link.outage_ended.notify_waiters();
            }
            Ok::<_, BoxError>(match response.status() {
                StatusCode::FORBIDDEN if is_early => rbac::early_denial(response),
                _ => response,
            })
        }
    }))
}

/// Limits the time of each request, and accepts compressed responses.
fn with_limits(http: Http) -> Http {
    BoxCloneService::new(tower::service_fn(move |mut request: Request<Body>| {
        let http = http.clone();
        async move {
            let query = request.uri().query().unwrap_or_default();
            let is_watch = query.contains("watch=true");
            // The API server compresses responses above 128 KiB, such as the list of speakers in a large cluster. For the pages of a
            // list, that would cost more time than it saves.
            if !is_watch && !query.contains("limit=") {
                let gzip = HeaderValue::from_static("gzip");
                request.headers_mut().insert(ACCEPT_ENCODING, gzip);
            }
            let keeps_compressed = request.extensions().get::<KeepCompressed>().is_some();
            let exchange = async {
                let (parts, mut body) = http.oneshot(request).await?.into_parts();
                if !is_watch || !parts.status.is_success() {
                    let mut bytes = body.collect().await?.to_bytes();
                    if !keeps_compressed || !parts.status.is_success() {
                        bytes = with_retry_after(&parts, as_utf8(decompressed(&parts, &bytes)?));
                    }
                    body = Full::new(bytes).map_err(BoxError::from).boxed_unsync();
                }
                Ok::<_, BoxError>(Response::from_parts(parts, body))
            };
            let response = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await;
            response
                .unwrap_or_else(|_| Err(format!("no response within {REQUEST_TIMEOUT:?}").into()))
        }
    }))
}

/// Replaces invalid UTF-8, for which kube would reject the whole response. The API server passes it on in `managedFields`.
fn as_utf8(body: Bytes) -> Bytes {
    match str::from_utf8(&body) {
        Ok(_) => body,
        Err(_) => String::from_utf8_lossy(&body).into_owned().into(),
    }
}

/// Replaces plain text by a `Status` with the header `Retry-After`, because kube reads only the body. The API server sends such responses
/// when too many requests are queued.
fn with_retry_after(parts: &Parts, body: Bytes) -> Bytes {
    let header = parts.headers.get(RETRY_AFTER);
    let seconds = header.and_then(|header| header.to_str().ok()?.parse::<u32>().ok());
    match seconds {
        Some(seconds) if serde_json::from_slice::<Status>(&body).is_err() => {
            let message = String::from_utf8_lossy(&body);
            let status = json!({"status": "Failure", "code": parts.status.as_u16(), "message": message.trim(),
                "details": {"retryAfterSeconds": seconds}});
            status.to_string().into()
        }
        _ => body,
    }
}

/// Returns `count` attempts, each of which starts `delay` after the previous one. The caller races them.
pub(super) fn staggered<F: Future>(
    count: u32,
    delay: Duration,
    attempt: impl Fn() -> F,
) -> Vec<Pin<Box<impl Future<Output = F::Output>>>> {
    let delayed = |number: u32| {
        let attempt = attempt();
        Box::pin(async move {
            if number > 0 {
                tokio::time::sleep(number * delay).await;
            }
            attempt.await
        })
    };
    (0..count).map(delayed).collect()
}

/// For `map_err`: what has failed, and why.
pub(super) fn cannot(operation: impl Display) -> impl FnOnce(kube::Error) -> anyhow::Error {
    move |error| request_failure(&error, format!("cannot {operation}: {}", describe(&error)))
}

/// The HTTP status, if the API server responded.
pub(super) fn status_code(error: &kube::Error) -> Option<u16> {
    match error {
        kube::Error::Api(status) => Some(status.code),
        _ => None,
    }
}

/// Whether no connection to the API server could be established.
pub(super) fn is_connect_error(error: &kube::Error) -> bool {
    let first: &dyn std::error::Error = error;
    std::iter::successors(Some(first), |cause| cause.source())
        .filter_map(|cause| cause.downcast_ref::<hyper_util::client::legacy::Error>())
        .any(|error| error.is_connect())
}

/// An error with its causes.
pub(super) fn describe(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => format!("{} (HTTP {})", status.message, status.code),
        // kube's own prefix ("ServiceError") adds nothing.
        _ => chain(std::error::Error::source(error).unwrap_or(error)),
    }
}

pub(crate) fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

#[cfg(test)]
mod tests;
