//! `frr-metrics`, a sidecar in MetalLB's FRR manifest. MetalLB's version exports the metrics of FRR. FerroLB's version serves the BGP and
//! BFD metrics of the speaker in the same Pod, so that existing scrape configurations keep working.

use std::future::ready;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use hyper::StatusCode;
use procfs::net::TcpState;
use tokio_util::sync::CancellationToken;

use crate::http;
use crate::http::server::{self, Response};

pub mod flags;

/// The timeout for reading the speaker's metrics. It is shorter than Prometheus' scrape timeout of 10 s.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// The address to listen on, or empty for all addresses.
    pub host: String,
    pub port: u16,
    pub path: String,
    /// The speaker's metrics port. MetalLB's manifests do not pass it to this sidecar, and the speaker's `-port` differs between them.
    pub speaker_port: u16,
    /// Flags without effect.
    pub ignored: Vec<String>,
}

/// # Errors
///
/// The port cannot be opened.
pub async fn main(options: Options, stop: CancellationToken) -> anyhow::Result<()> {
    super::warn_ignored(&options.ignored);
    let speaker_port = options.speaker_port;
    let path = options.path;
    let router = move |other: &str| match other {
        _ if other == path => Some(serve(speaker_port).boxed()),
        // From 0.13.8 on, MetalLB's manifests probe the container `frr` with this page.
        "/livez" => Some(ready(server::response(StatusCode::OK, server::TEXT, "ok\n")).boxed()),
        _ => None,
    };
    let address = server::start(&options.host, options.port, Arc::new(router))?;
    tracing::info!(
        event = "httpListening",
        %address,
        speakerPort = speaker_port,
        "serving the speaker's BGP and BFD metrics"
    );
    stop.cancelled().await;
    Ok(())
}

async fn serve(port: u16) -> Response {
    let address = SocketAddr::new(listen_address(port), port);
    let error = match tokio::time::timeout(TIMEOUT, http::client::get(address, "/metrics")).await {
        Ok(Ok(text)) => {
            return server::response(StatusCode::OK, server::METRICS, filter(&text));
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "timeout".to_owned(),
    };
    let text = format!("cannot get metrics from the speaker at {address}: {error}\n");
    server::response(StatusCode::SERVICE_UNAVAILABLE, server::TEXT, text)
}

/// Keeps only the BGP and BFD lines of a metrics page.
fn filter(text: &str) -> String {
    let wanted = |line: &&str| {
        let name = line
            .trim_start_matches("# HELP ")
            .trim_start_matches("# TYPE ");
        name.starts_with("metallb_bgp_") || name.starts_with("metallb_bfd_")
    };
    text.split_inclusive('\n').filter(wanted).collect()
}

/// The address on which a process in this network namespace listens on `port`.
fn listen_address(port: u16) -> IpAddr {
    let sockets = [procfs::net::tcp(), procfs::net::tcp6()].into_iter();
    let listening =
        { sockets.flatten().flatten() }.filter(|socket| socket.state == TcpState::Listen);
    let mut addresses = listening.map(|socket| socket.local_address);
    match addresses
        .find(|address| address.port() == port)
        .map(|address| address.ip())
    {
        Some(IpAddr::V6(address)) if address.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        Some(address) if !address.is_unspecified() => address,
        _ => Ipv4Addr::LOCALHOST.into(),
    }
}

#[cfg(test)]
mod tests;
