//! The proxy between a client with a kubeconfig and the API server, selected as kubectl selects it.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use anyhow::Context as _;
use http::Uri;
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use ipnet::IpNet;
use tokio::net::TcpStream;
use tokio_rustls::rustls::ClientConfig;
use tower::{BoxError, ServiceExt as _};

use super::{Timeouts, connect};

/// A connection that leads to the API server. It has TLS of its own only if it passes through an `https` proxy.
pub(super) type Stream = MaybeHttpsStream<TokioIo<TcpStream>>;

#[derive(Debug, Clone)]
pub(in crate::kubernetes::client) struct Proxy {
    /// The proxy's URL and credentials.
    target: Intercept,
    /// The field or environment variable that names the proxy.
    setting: &'static str,
}

/// A failure to reach the API server through the proxy.
#[derive(Debug, thiserror::Error)]
#[error("{reason}; check the proxy in {setting}{}", if *.setting == FIELD { "" } else { ", or add the API server to NO_PROXY" })]
pub(in crate::kubernetes::client) struct ProxyError {
    reason: String,
    setting: &'static str,
}

const FIELD: &str = "the kubeconfig's proxy-url";

impl Proxy {
    /// Selects the kubeconfig's `proxy_url`, or else `HTTPS_PROXY` unless `NO_PROXY` exempts the server. `variable` reads the environment.
    pub(in crate::kubernetes::client) fn select(
        server: &Uri,
        proxy_url: Option<&str>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> anyhow::Result<Option<Self>> {
        let first_set = |names: [&'static str; 2]| {
            names.into_iter().find_map(|name| {
                let value = variable(name).filter(|value| !value.is_empty())?;
                Some((name, value))
            })
        };
        let (_, no_proxy) = first_set(["NO_PROXY", "no_proxy"]).unwrap_or_default();
        let (setting, url) = match (proxy_url, first_set(["HTTPS_PROXY", "https_proxy"])) {
            (Some(url), _) => (FIELD, url.to_owned()),
            (None, Some(found)) if !is_exempt(server, &no_proxy) => found,
            _ => return Ok(None),
        };
        // The error does not quote the URL, which may contain a password.
        let target = Matcher::builder()
            .all(url)
            .build_lossy()
            .intercept(server)
            .filter(|target| !matches!(target.uri().scheme_str(), Some("socks4" | "socks4a")))
            .with_context(|| {
                format!(
                    "invalid proxy in {setting}; use http://, https:// or socks5://[USER:PASSWORD@]HOST:PORT"
                )
            })?;
        Ok(Some(Self { target, setting }))
    }

    /// Opens a tunnel to `server`. Like kubectl, this verifies an `https` proxy with the cluster's `tls` settings.
    pub(super) async fn tunnel(
        &self,
        server: Uri,
        tls: Arc<ClientConfig>,
        timeouts: Timeouts,
    ) -> Result<Stream, BoxError> {
        let tcp = tower::service_fn(move |uri| connect(uri, timeouts));
        let (proxy, server) = (with_port(self.target.uri())?, with_port(&server)?);
        let stream = if matches!(proxy.scheme_str(), Some("socks5" | "socks5h")) {
            let mut socks = SocksV5::new(proxy, tcp);
            if let Some((user, password)) = self.target.raw_auth() {
                socks = socks.with_auth(user.to_owned(), password.to_owned());
            }
            let stream = socks.oneshot(server).await;
            stream.map(Stream::Http).map_err(BoxError::from)
        } else {
            let mut tunnel = Tunnel::new(proxy, HttpsConnector::from((tcp, tls)));
            if let Some(credentials) = self.target.basic_auth() {
                tunnel = tunnel.with_auth(credentials.clone());
            }
            tunnel.oneshot(server).await.map_err(BoxError::from)
        };
        stream.map_err(|error| {
            let causes = std::iter::successors(error.source(), |cause| cause.source());
            BoxError::from(ProxyError {
                reason: causes.last().unwrap_or(&*error).to_string(),
                setting: self.setting,
            })
        })
    }
}

impl fmt::Display for Proxy {
    /// The URL, without user and password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.target.uri().fmt(f)
    }
}

fn port(url: &Uri) -> u16 {
    url.port_u16().unwrap_or(match url.scheme_str() {
        Some("https") => 443,
        Some("http") => 80,
        _ => 1080,
    })
}

/// hyper's connectors do not know the default port of every scheme.
fn with_port(url: &Uri) -> Result<Uri, BoxError> {
    let (scheme, host) = url.scheme_str().zip(url.host()).ok_or("incomplete URL")?;
    Ok(format!("{scheme}://{host}:{}", port(url)).parse()?)
}

/// Whether `HTTPS_PROXY` does not apply to the server, by the rules of Go's package `httpproxy`.
///
/// hyper's matcher has curl's rules instead: `*` matches no IP, and it knows neither ports nor `*.example.com`.
fn is_exempt(server: &Uri, no_proxy: &str) -> bool {
    let host = server.host().unwrap_or_default().to_ascii_lowercase();
    let parse_ip = |text: &str| text.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    let ip = parse_ip(&host);
    let matches = |entry: &str| {
        if let Ok(subnet) = entry.parse::<IpNet>() {
            return ip.is_some_and(|ip| subnet.contains(&ip));
        }
        let (name, is_same_port) = match entry.rsplit_once(':') {
            Some((name, number)) if parse_ip(entry).is_none() => {
                (name, number.parse() == Ok(port(server)))
            }
            _ => (entry, true),
        };
        let is_same_host = match (ip, name.strip_prefix("*.").or(name.strip_prefix('.'))) {
            (Some(ip), _) => parse_ip(name) == Some(ip),
            (None, Some(domain)) => host.ends_with(&format!(".{domain}")),
            (None, None) => host == name || host.ends_with(&format!(".{name}")),
        };
        entry == "*" || (!name.is_empty() && is_same_host && is_same_port)
    };
    server.scheme_str() != Some("https")
        || host == "localhost"
        || ip.is_some_and(|ip| ip.is_loopback())
        || no_proxy
            .split(',')
            .any(|entry| matches(&entry.trim().to_ascii_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_has_the_rules_of_go() {
        for (server, no_proxy, expected) in [
            ("api.example.com", "", false),
            ("api.example.com.", ",", false),
            ("localhost:6443", "", true),
            ("127.0.0.2", "", true),
            ("[::1]:6443", "", true),
            ("192.0.2.1", "a, *", true),
            ("192.0.2.1", "192.0.2.0/24", true),
            ("192.0.2.1", "198.51.100.0/24,2.1", false),
            ("192.0.2.1:6443", "192.0.2.1:6443", true),
            ("192.0.2.1:6443", "192.0.2.1:443", false),
            ("[2001:db8::1]:6443", "2001:DB8:0::1", true),
            ("[2001:db8::1]:6443", "[2001:db8::1]:6443", true),
            ("[2001:db8::1]:6443", "2001:db8::/32", true),
            ("API.example.com", "Example.com:443", true),
            ("api.example.com", "*.example.com", true),
            ("api.example.com", "ample.com", false),
            ("example.com", "example.com", true),
            ("example.com", ".example.com", false),
        ] {
            let url = format!("https://{server}").parse().unwrap();
            assert_eq!(is_exempt(&url, no_proxy), expected, "{server}, {no_proxy}");
        }
    }
}
