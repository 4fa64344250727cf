//! HTTP/2 connections to the API server, and how quickly a dead one is replaced.

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::future::select_ok;
use http::Uri;
use http_body_util::BodyExt as _;
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tokio_rustls::rustls::ClientConfig;
use tower::util::BoxCloneService;
use tower::{BoxError, ServiceExt as _};

use super::{Http, staggered};
use crate::kubernetes::dns;

mod proxy;

use proxy::Stream;
pub(super) use proxy::{Proxy, ProxyError};

/// The delay before another TCP connection attempt starts while the earlier ones are still pending.
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

/// The kernel counts TCP keepalive and SYN retransmissions in whole seconds.
const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub(super) struct Timeouts {
    /// A connection is closed if the peer acknowledges nothing for this long. The kernel of a busy API server still sends TCP ACKs.
    dead_peer: Duration,
    /// The interval of HTTP/2 pings while a request or watch is open and nothing arrives.
    ping_interval: Duration,
    /// The number of overlapping TCP connection attempts. The Service `kubernetes` keeps a dead API server as an endpoint for 15 s or
    /// more, and kube-proxy selects an endpoint for each attempt.
    attempts: u32,
}

impl Timeouts {
    /// For a pod. The ping interval is that of client-go.
    pub(super) const POD: Self = Self {
        dead_peer: Duration::from_secs(4),
        ping_interval: Duration::from_secs(30),
        attempts: 5,
    };

    /// For clients outside the cluster, whose network can be less reliable.
    pub(super) const REMOTE: Self = Self {
        dead_peer: Duration::from_secs(20),
        attempts: 1,
        ..Self::POD
    };

    /// Detects a dead API server within 0.8 s. TCP retransmits a lost ping after 200 ms, so a single lost packet does not close the
    /// connection.
    pub(super) const FAILOVER: Self = Self {
        dead_peer: Duration::from_millis(600),
        ping_interval: Duration::from_millis(200),
        ..Self::POD
    };
}

/// Returns an HTTP client for each set of timeouts. Each client connects when it sends its first request.
pub(super) fn connections(
    tls: ClientConfig,
    server_name: Option<String>,
    proxy: Option<&Proxy>,
    timeouts: [Timeouts; 2],
) -> anyhow::Result<[Http; 2]> {
    let server_name = server_name
        .map(TryInto::try_into)
        .transpose()
        .context("tls-server-name is neither a host name nor an IP")?;
    let tls = Arc::new(tls);
    Ok(timeouts.map(|timeouts| {
        let mut https = HttpsConnectorBuilder::new()
            .with_tls_config(ClientConfig::clone(&tls))
            .https_or_http();
        if let Some(name) = server_name.clone() {
            https = https.with_server_name_resolver(FixedServerNameResolver::new(name));
        }
        let (proxy, tls) = (proxy.cloned(), tls.clone());
        let tcp = tower::service_fn(move |uri| {
            let (proxy, tls) = (proxy.clone(), tls.clone());
            async move {
                match proxy {
                    Some(proxy) => proxy.tunnel(uri, tls, timeouts).await,
                    None => connect(uri, timeouts).await.map(Stream::Http),
                }
            }
        });
        let http = Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .http2_keep_alive_interval(timeouts.ping_interval)
            // client-go's value.
            .http2_keep_alive_timeout(Duration::from_secs(15))
            // A watch that is not read must not use up the window of the connection, which is 5 MiB.
            .http2_initial_stream_window_size(256 << 10)
            .build(https.enable_all_versions().wrap_connector(tcp))
            .map_err(BoxError::from)
            .map_response(|response| {
                response.map(|body| body.map_err(BoxError::from).boxed_unsync())
            });
        BoxCloneService::new(http)
    }))
}

/// Returns the first TCP connection that one of the attempts establishes.
async fn connect(uri: Uri, timeouts: Timeouts) -> Result<TokioIo<TcpStream>, BoxError> {
    let quarter = (timeouts.dead_peer / 4).max(SECOND);
    // The attempts share one lookup, so that a slow name server does not make them start at the same time.
    let addresses = dns::lookup(uri.host().unwrap_or_default())
        .await
        .map_err(|error| io::Error::new(error.kind(), error.to_string()))?;
    let resolver = tower::service_fn(move |_| ready(io::Result::Ok(addresses.clone().into_iter())));
    let mut connector = HttpConnector::new_with_resolver(resolver);
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(quarter));
    connector.set_keepalive(Some(2 * quarter));
    connector.set_keepalive_interval(Some(quarter));
    connector.set_keepalive_retries(Some(2));
    #[cfg(target_os = "linux")]
    connector.set_tcp_user_timeout(Some(timeouts.dead_peer));
    let attempt = || connector.clone().oneshot(uri.clone());
    let (stream, _pending) =
        select_ok(staggered(timeouts.attempts, ATTEMPT_DELAY, attempt)).await?;
    Ok(stream)
}
