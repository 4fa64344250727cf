//! The server for `/metrics`, `/problems`, `/state`, `/healthz` and `/readyz`, with HTTP and HTTPS on the same port.
//!
//! 0.12's liveness and readiness probes are `GET /metrics` with a timeout of 1 s, also while no API server can be reached.
//! So the server has a thread and a runtime of its own, and waits for the event loop only for `/state/services/`.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs as _};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use bytes::Bytes;
use ferrolb_core::view::ObjectKey;
use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_TYPE};
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use rcgen::{CertifiedKey, generate_simple_self_signed};
use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::AbortHandle;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring::default_provider;

use crate::cluster::Kind;
use crate::net::lock;
use crate::telemetry::metrics::Registry;

/// The type of TLS handshake records. No HTTP request starts with it.
const HANDSHAKE: u8 = 22;

/// The limit on open connections. Probes and scrapers need only a handful.
const MAX_CONNECTIONS: usize = 64;

const HEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for a whole request and response: the metrics of 10,000 Services are about 2 MB.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long all clients get the same metrics and problems: with 10,000 Services, building the page takes longer than sending it.
const PAGE_AGE: Duration = Duration::from_secs(1);

/// The event loop counts as stuck after this time without a heartbeat. It normally sends one every second.
const STUCK_AFTER: Duration = Duration::from_secs(10);

/// The state of the event loop, for `/healthz` and `/readyz`.
#[derive(Debug)]
pub struct Health {
    /// The last call of `beat`.
    beat: Mutex<Option<Instant>>,
    /// The kinds of objects whose initial sync is not complete yet.
    waiting: Mutex<BTreeSet<Kind>>,
    /// See [`Health::set_fault`].
    fault: Mutex<Option<String>>,
}

impl Health {
    /// The component is ready as soon as the initial sync of these kinds is complete.
    pub fn new(needs: &[Kind]) -> Self {
        Self {
            beat: Mutex::default(),
            waiting: Mutex::new(needs.iter().copied().collect()),
            fault: Mutex::default(),
        }
    }

    /// Reports that the event loop is running.
    pub fn beat(&self) {
        *lock(&self.beat) = Some(Instant::now());
    }

    /// Records that the initial sync of this kind is complete.
    pub fn known(&self, kind: Kind) {
        lock(&self.waiting).remove(&kind);
    }

    /// Sets why the component cannot do its work. A fault fails `/readyz`.
    pub fn set_fault(&self, fault: Option<&str>) {
        *lock(&self.fault) = fault.map(str::to_owned);
    }

    /// The fault of a component that has not accepted a configuration. It also fails `/metrics`, MetalLB's readiness probe, because the
    /// configuration may yet make the component exit.
    pub(crate) fn startup_fault(&self) -> Option<String> {
        let is_starting = lock(&self.waiting).contains(&Kind::Config);
        lock(&self.fault).clone().filter(|_| is_starting)
    }

    pub(crate) fn why_not_ready(&self) -> Option<String> {
        let waiting = self.waiting_for().join(", ");
        let waiting = (!waiting.is_empty()).then(|| format!("waiting for {waiting}"));
        lock(&self.fault).clone().or(waiting)
    }

    /// How long the event loop has been stuck, if it is.
    fn stuck_for(&self) -> Option<Duration> {
        let silence = lock(&self.beat).map(|beat| beat.elapsed());
        silence.filter(|silence| *silence > STUCK_AFTER)
    }

    pub fn waiting_for(&self) -> Vec<&'static str> {
        let name = |kind: &Kind| match kind {
            Kind::Config => "a valid configuration",
            Kind::Services => "Services",
            Kind::Endpoints => "endpoints",
            Kind::Nodes => "Nodes",
            Kind::Speakers => "speakers",
        };
        lock(&self.waiting).iter().map(name).collect()
    }
}

pub type Response = hyper::http::Result<hyper::Response<Full<Bytes>>>;

/// Answers GET and HEAD requests by path, or returns `None` for status 404.
pub type Router = Arc<dyn Fn(&str) -> Option<BoxFuture<'static, Response>> + Send + Sync>;

pub const TEXT: &str = "text/plain; charset=utf-8";

const JSON: &str = "application/json";

/// Prometheus' text format.
pub const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

pub fn response(status: StatusCode, content_type: &str, body: impl Into<Bytes>) -> Response {
    hyper::Response::builder()
        .status(status)
        .header(CONTENT_TYPE, content_type)
        .body(Full::new(body.into()))
}

/// The router for the metrics and health endpoints.
pub fn pages(registry: Registry, health: Arc<Health>) -> Router {
    let registry = Arc::new(registry);
    let speaker = registry.clone();
    // The last page of each path, and when it was built.
    let built = Mutex::new(HashMap::<&'static str, (Instant, Bytes)>::new());
    let build = move |path: &'static str, content_type, render: fn(&Registry) -> String| {
        let mut built = lock(&built);
        let page = match built.get(path) {
            Some((at, page)) if at.elapsed() < PAGE_AGE => page.clone(),
            _ => {
                let page = Bytes::from(render(&registry));
                built.insert(path, (Instant::now(), page.clone()));
                page
            }
        };
        response(StatusCode::OK, content_type, page)
    };
    let check = |error: Option<String>| match error {
        None => response(StatusCode::OK, TEXT, "ok\n"),
        Some(error) => response(StatusCode::SERVICE_UNAVAILABLE, TEXT, error + "\n"),
    };
    Arc::new(move |path| {
        let page = match path {
            "/metrics" => match health.startup_fault() {
                None => build("/metrics", METRICS, Registry::render),
                fault => check(fault),
            },
            "/problems" => build("/problems", JSON, Registry::problems),
            "/state" => build("/state", JSON, Registry::state),
            "/healthz" => check(health.stuck_for().map(|silence| {
                let silence = humantime::format_duration(Duration::from_secs(silence.as_secs()));
                format!("the event loop has been stuck for {silence}")
            })),
            "/readyz" => check(health.why_not_ready()),
            _ => {
                let (namespace, name) = path.strip_prefix("/state/services/")?.split_once('/')?;
                return Some(decision(speaker.clone(), ObjectKey::new(namespace, name)).boxed());
            }
        };
        Some(ready(page).boxed())
    })
}

async fn decision(registry: Arc<Registry>, service: ObjectKey) -> Response {
    match registry.decision(service).await {
        Some(page) => response(StatusCode::OK, JSON, page),
        None => response(
            StatusCode::NOT_FOUND,
            TEXT,
            "only a speaker has this route\n",
        ),
    }
}

/// Serves `router` from a thread of its own until the process exits, and returns its address. `host` is an address or a host name, or
/// empty for all addresses.
pub fn start(host: &str, port: u16, router: Router) -> anyhow::Result<SocketAddr> {
    let listener = listen(host, port)?;
    let address = listener.local_addr()?;
    let tls = tls_acceptor()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .build()?;
    let serve = serve(listener, router, tls);
    std::thread::Builder::new()
        .name("http".to_owned())
        .spawn(move || runtime.block_on(serve))?;
    Ok(address)
}

/// An empty host means all IPv4 and IPv6 addresses, as Go's `:port`.
fn listen(host: &str, port: u16) -> anyhow::Result<TcpListener> {
    let address = match host {
        "" => SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)),
        _ => (host, port)
            .to_socket_addrs()
            .and_then(|mut found| found.next().ok_or(ErrorKind::NotFound.into()))
            .map_err(|error| anyhow!("cannot resolve {host:?} (-host, METALLB_HOST): {error}"))?,
    };
    bind(address).or_else(|error| match error.kind() {
        ErrorKind::AddrInUse => bail!(
            "cannot listen on {address}: address already in use (is MetalLB or another FerroLB running? choose another port with -port)"
        ),
        // A kernel without IPv6.
        _ if host.is_empty() => listen("0.0.0.0", port),
        _ => bail!("cannot listen on {address}: {error}"),
    })
}

fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    socket.bind(&address.into())?;
    // As in Go, use the system's limit for the backlog: the kernel caps this value at that limit.
    socket.listen(4096)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Accepts connections with a self-signed certificate, which MetalLB's ServiceMonitors do not verify.
fn tls_acceptor() -> anyhow::Result<TlsAcceptor> {
    let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["ferrolb".to_owned()])?;
    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![cert.into()], signing_key.into())?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

async fn is_tls(stream: &TcpStream) -> std::io::Result<bool> {
    let mut first = [0];
    Ok(stream.peek(&mut first).await? == 1 && first[0] == HANDSHAKE)
}

/// The client, and the task that answers it.
type Connection = (IpAddr, AbortHandle);

/// Closes the oldest connection of the client that has the most, so that no client can keep out the kubelet's probes.
fn close_one(open: &mut VecDeque<Connection>) {
    let of_client = |client| open.iter().filter(|(other, _)| *other == client).count();
    let connections = open.iter().enumerate().rev();
    let oldest = connections.max_by_key(|(_, (client, _))| of_client(*client));
    let oldest = oldest.map(|(index, _)| index);
    if let Some((_, task)) = oldest.and_then(|index| open.remove(index)) {
        task.abort();
    }
}

/// Answers one request.
async fn respond(stream: impl AsyncRead + AsyncWrite + Unpin, router: Router) {
    let respond = |request: Request<Incoming>| {
        let page = router(request.uri().path());
        let is_allowed = [Method::GET, Method::HEAD].contains(request.method());
        let error = hyper::Response::builder();
        async move {
            let error = match page {
                Some(page) if is_allowed => return page.await,
                Some(_) => error.status(405_u16).header(ALLOW, "GET,HEAD"),
                None => error.status(404_u16),
            };
            error.body(Full::default())
        }
    };
    let exchange = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .keep_alive(false)
        .max_buf_size(16 * 1024)
        .serve_connection(TokioIo::new(stream), service_fn(respond));
    // The client has gone, or was too slow.
    let _ = exchange.await;
}

async fn serve(listener: TcpListener, router: Router, tls: TlsAcceptor) {
    let Ok(listener) = tokio::net::TcpListener::from_std(listener) else {
        return;
    };
    let mut open: VecDeque<Connection> = VecDeque::new();
    loop {
        let Ok((stream, client)) = listener.accept().await else {
            // No file descriptor left, or the client has gone: the listener still works.
            tokio::time::sleep(Duration::from_millis(10)).await;
            continue;
        };
        open.retain(|(_, task)| !task.is_finished());
        if open.len() >= MAX_CONNECTIONS {
            close_one(&mut open);
        }
        let (router, tls) = (router.clone(), tls.clone());
        let connection = tokio::time::timeout(REQUEST_TIMEOUT, async move {
            let is_tls = tokio::time::timeout(HEADER_TIMEOUT, is_tls(&stream));
            if is_tls.await?? {
                respond(tls.accept(stream).await?, router).await;
            } else {
                respond(stream, router).await;
            }
            std::io::Result::Ok(())
        });
        let task = tokio::spawn(connection).abort_handle();
        open.push_back((client.ip(), task));
        // A client that connects continuously must not delay the responses.
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests;
