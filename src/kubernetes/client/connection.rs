//! Finds the API server and the credentials, and builds the clients that [`super::Server`] uses.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Context as _;
use http::header::{AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Request, Uri};
use kube::client::{Body, ConfigExt as _};
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use secrecy::ExposeSecret as _;
use tower::Layer as _;
use tower::util::{MapRequestLayer, option_layer};

use super::transport::{self, Timeouts};
use super::{Http, describe};

/// Where the credentials come from.
#[derive(Debug, Clone, Copy)]
pub(in crate::kubernetes) enum Credentials<'a> {
    /// The service account of this pod.
    ServiceAccount,
    /// As kubectl: this file, or `KUBECONFIG`, or `~/.kube/config`; without any of them, the pod's service account.
    Kubeconfig {
        path: Option<&'a Path>,
        context: Option<&'a str>,
    },
}

async fn configuration(credentials: Credentials<'_>) -> anyhow::Result<kube::Config> {
    let Credentials::Kubeconfig { path, context } = credentials else {
        return kube::Config::incluster()
            .context("not running in a pod; outside of one, set -kubeconfig");
    };
    let options = KubeConfigOptions {
        context: context.map(str::to_owned),
        ..KubeConfigOptions::default()
    };
    let read = async {
        anyhow::Ok(match (path, context) {
            (Some(path), _) => {
                let file = Kubeconfig::read_from(path)?;
                kube::Config::from_custom_kubeconfig(file, &options).await?
            }
            (None, Some(_)) => kube::Config::from_kubeconfig(&options).await?,
            (None, None) => kube::Config::infer().await?,
        })
    };
    let config = read.await.map_err(|error| {
        let invalid = error.chain().find_map(|cause| match cause.downcast_ref() {
            Some(KubeconfigError::Parse(error)) => error.location(),
            _ => None,
        });
        let error = match invalid {
            // The error quotes lines of the file, which may contain a token.
            Some(at) => anyhow::anyhow!("YAML error in line {}, column {}", at.line(), at.column()),
            None => error,
        };
        match path {
            Some(path) => anyhow::anyhow!("invalid kubeconfig {}: {error}", path.display()),
            None => error.context("no valid kubeconfig"),
        }
    })?;
    if let Some(proxy) = &config.proxy_url {
        let proxy = without_password(proxy);
        anyhow::bail!("kubeconfig uses the proxy {proxy}, which is not supported");
    }
    Ok(config)
}

/// The URL without its user and password.
fn without_password(url: &Uri) -> String {
    let authority = url.authority().map_or("", |authority| authority.as_str());
    match authority.rsplit_once('@') {
        Some((_, host)) => url.to_string().replacen(authority, host, 1),
        None => url.to_string(),
    }
}

/// The API server that the clients connect to.
pub(super) struct Endpoint {
    /// The URL, without a password.
    pub(super) address: String,
}

impl Endpoint {
    /// Explains why the first request has failed.
    pub(super) fn cannot_connect(&self, error: &kube::Error) -> anyhow::Error {
        anyhow::anyhow!("cannot connect to {}: {}", self.address, describe(error))
    }
}

/// Returns the normal client and the one for failover. Neither has sent a request yet.
///
/// `namespace` defaults to the namespace of the credentials. `observe` wraps the main connection.
pub(super) async fn prepare(
    credentials: Credentials<'_>,
    namespace: Option<&str>,
    observe: impl Fn(Http) -> Http,
) -> anyhow::Result<([kube::Client; 2], Endpoint)> {
    let config = configuration(credentials).await;
    let mut config = config.context("cannot find the API server")?;
    if let Some(namespace) = namespace {
        config.default_namespace = namespace.to_owned();
    }
    let address = without_password(&config.cluster_url);
    let timeouts = match credentials {
        Credentials::ServiceAccount => Timeouts::POD,
        Credentials::Kubeconfig { .. } => Timeouts::REMOTE,
    };
    let clients = clients(config, observe, [timeouts, Timeouts::FAILOVER])
        .with_context(|| format!("cannot connect to {address}"))?;
    Ok((clients, Endpoint { address }))
}

/// Builds a client with its own connection for each set of timeouts. The clients share their credentials. Unlike kube's default client,
/// they do not retry.
fn clients(
    mut config: kube::Config,
    observe: impl Fn(Http) -> Http,
    timeouts: [Timeouts; 2],
) -> anyhow::Result<[kube::Client; 2]> {
    let agent = HeaderValue::from_static(concat!("ferrolb/", env!("CARGO_PKG_VERSION")));
    config.headers.push((USER_AGENT, agent));
    let [main, failover] = transport::connections(&config, timeouts)?;
    let transports = [observe(main), super::with_limits(failover)];
    let headers = config.extra_headers_layer()?;
    let base_uri = config.base_uri_layer();
    let token_file = config.auth_info.token_file.take();
    if let Some(token) = &mut config.auth_info.token {
        // kube panics if this is not a valid header.
        bearer(token.expose_secret())?;
        *token = token.expose_secret().trim().into();
    }
    let auth = config.auth_layer()?;
    let token = token_file.filter(|_| auth.is_none()).map(token_layer);
    let (token, auth) = (option_layer(token.transpose()?), option_layer(auth));
    Ok(transports.map(|http| {
        let service = token.layer(headers.layer(http));
        let service = base_uri.layer(auth.layer(service));
        kube::Client::new(service, config.default_namespace.clone())
    }))
}

/// Sends the token in this file, which may be replaced at any time. kube's own layer does not accept a line break at its end.
fn token_layer(
    path: String,
) -> anyhow::Result<MapRequestLayer<impl Fn(Request<Body>) -> Request<Body> + Clone>> {
    let read = move || {
        let token = std::fs::read_to_string(&path).map_err(anyhow::Error::from);
        token
            .and_then(|token| bearer(&token))
            .with_context(|| format!("cannot read the token in {path}"))
    };
    let last = Arc::new(Mutex::new(read()?));
    Ok(MapRequestLayer::new(move |mut request: Request<Body>| {
        let mut token = last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(new) = read() {
            *token = new;
        }
        request.headers_mut().insert(AUTHORIZATION, token.clone());
        request
    }))
}

fn bearer(token: &str) -> anyhow::Result<HeaderValue> {
    let header = HeaderValue::try_from(format!("Bearer {}", token.trim()));
    let mut header = header.context("invalid token")?;
    header.set_sensitive(true);
    Ok(header)
}

#[cfg(test)]
mod tests;
