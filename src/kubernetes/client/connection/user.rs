//! The credentials of a kubeconfig's user or of a ServiceAccount: a client certificate, the header `Authorization`, or both.
//!
//! kube's own implementation runs an exec plugin twice, shows the plugin's output and environment in errors, does not pass on its
//! certificate, and panics if a token ends with a line break.

use std::io::{IsTerminal as _, stdin};
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::{Context as _, anyhow, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request};
use jiff::{SignedDuration, Timestamp};
use kube::client::Body;
use kube::config::{AuthInfo, ExecConfig, ExecInteractiveMode};
use secrecy::{ExposeSecret as _, SecretString};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Mutex;
use tower::ServiceExt as _;
use tower::util::BoxCloneService;

use super::kubeconfig::non_empty;
use crate::kubernetes::client::Http;
use crate::tls::Identity;

/// A token is renewed this long before it expires, so that it is still valid when the request arrives.
const EXPIRY_MARGIN: SignedDuration = SignedDuration::from_secs(10);

pub(super) struct User {
    pub(super) identity: Option<Identity>,
    authorization: Option<Arc<Mutex<Authorization>>>,
}

struct Authorization {
    header: HeaderValue,
    renewal: Renewal,
}

enum Renewal {
    Never,
    /// The token in this file may be replaced at any time.
    File(String),
    /// The plugin has to run again when its token expires.
    Plugin(Box<ExecConfig>, Timestamp),
}

impl User {
    /// Reads the user's files, or runs the exec plugin.
    pub(super) async fn load(user: &AuthInfo) -> anyhow::Result<Self> {
        let mut identity = configured_identity(user)?;
        let mut authorization = configured_authorization(user)?;
        // As in client-go, any other credentials take precedence over a plugin.
        if let (Some(plugin), None, None) = (&user.exec, &identity, &authorization) {
            (identity, authorization) = run_plugin(plugin).await?;
        }
        Ok(Self {
            identity,
            authorization: authorization.map(|authorization| Arc::new(Mutex::new(authorization))),
        })
    }

    /// Adds the header `Authorization` to each request.
    pub(super) fn authorize(&self, http: Http) -> Http {
        let Some(authorization) = self.authorization.clone() else {
            return http;
        };
        BoxCloneService::new(tower::service_fn(move |mut request: Request<Body>| {
            let (http, authorization) = (http.clone(), authorization.clone());
            async move {
                let header = authorization.lock().await.current().await?;
                request.headers_mut().insert(AUTHORIZATION, header);
                http.oneshot(request).await
            }
        }))
    }
}

impl Authorization {
    fn bearer(token: &str, renewal: Renewal) -> anyhow::Result<Self> {
        Self::new(format!("Bearer {}", token.trim()), renewal)
    }

    fn new(header: String, renewal: Renewal) -> anyhow::Result<Self> {
        let mut header = HeaderValue::try_from(header)
            .ok()
            .context("the token contains a line break or another control character")?;
        header.set_sensitive(true);
        Ok(Self { header, renewal })
    }

    fn from_file(path: &str) -> anyhow::Result<Self> {
        std::fs::read_to_string(path)
            .map_err(anyhow::Error::from)
            .and_then(|token| Self::bearer(&token, Renewal::File(path.to_owned())))
            .with_context(|| format!("cannot read the token in {path}"))
    }

    async fn current(&mut self) -> anyhow::Result<HeaderValue> {
        let renewed = match &self.renewal {
            // As in client-go, the last token stays in use while the file cannot be read.
            Renewal::File(path) => Self::from_file(path).ok(),
            Renewal::Plugin(plugin, expiry)
                if Timestamp::now().duration_until(*expiry) <= EXPIRY_MARGIN =>
            {
                run_plugin(plugin).await?.1
            }
            Renewal::Plugin(..) | Renewal::Never => None,
        };
        if let Some(renewed) = renewed {
            *self = renewed;
        }
        Ok(self.header.clone())
    }
}

fn exposed(secret: Option<&SecretString>) -> Option<String> {
    non_empty(secret.map(|secret| secret.expose_secret().to_owned()))
}

fn configured_authorization(user: &AuthInfo) -> anyhow::Result<Option<Authorization>> {
    let authorization = if let Some(provider) = &user.auth_provider {
        let Some(token) = provider.config.get("id-token") else {
            bail!(
                "the auth-provider {:?} has no id-token; use an exec plugin such as kubelogin",
                provider.name
            );
        };
        Authorization::bearer(token, Renewal::Never)
    } else if let Some(path) = non_empty(user.token_file.clone()) {
        // As in client-go, the file has precedence, and `token` applies until the file can be read.
        Authorization::from_file(&path).or_else(|error| match exposed(user.token.as_ref()) {
            Some(token) => Authorization::bearer(&token, Renewal::File(path)),
            None => Err(error),
        })
    } else if let Some(token) = exposed(user.token.as_ref()) {
        Authorization::bearer(&token, Renewal::Never)
    } else if let Some(name) = non_empty(user.username.clone()) {
        let password = exposed(user.password.as_ref()).unwrap_or_default();
        let encoded = BASE64_STANDARD.encode(format!("{name}:{password}"));
        Authorization::new(format!("Basic {encoded}"), Renewal::Never)
    } else {
        return Ok(None);
    };
    authorization.map(Some)
}

fn configured_identity(user: &AuthInfo) -> anyhow::Result<Option<Identity>> {
    let read = |field: &str, data: Option<String>, path: &Option<String>| {
        if let Some(mut data) = non_empty(data) {
            // Go's decoder skips line breaks.
            data.retain(|character| !character.is_ascii_whitespace());
            let pem = BASE64_STANDARD.decode(data).ok();
            return Some(pem.with_context(|| format!("{field}-data is not base64")));
        }
        let path = non_empty(path.clone())?;
        Some(std::fs::read(&path).with_context(|| format!("cannot read the {field} {path}")))
    };
    let certificate = user.client_certificate_data.clone();
    let key = exposed(user.client_key_data.as_ref());
    identity(
        read("client-certificate", certificate, &user.client_certificate).transpose()?,
        read("client-key", key, &user.client_key).transpose()?,
    )
}

fn identity(
    certificate: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
) -> anyhow::Result<Option<Identity>> {
    match (certificate, key) {
        (Some(certificate), Some(key)) => Ok(Some(Identity { certificate, key })),
        (None, None) => Ok(None),
        _ => bail!("a client certificate and a client key are only valid together"),
    }
}

/// The output of an exec plugin.
#[derive(Deserialize)]
struct ExecCredential {
    status: ExecStatus,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ExecStatus {
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
    expiration_timestamp: Option<String>,
}

/// Runs an exec plugin: <https://kubernetes.io/docs/reference/access-authn-authz/authentication/#client-go-credential-plugins>.
async fn run_plugin(
    plugin: &ExecConfig,
) -> anyhow::Result<(Option<Identity>, Option<Authorization>)> {
    let name = non_empty(plugin.command.clone()).context("the exec plugin has no command")?;
    let mut command = plugin_command(&name, plugin)?;
    let output = tokio::task::spawn_blocking(move || command.output())
        .await?
        .map_err(|error| {
            let hint = non_empty(plugin.install_hint.clone());
            let hint = hint.as_deref().unwrap_or("install it, or correct its path");
            let words: Vec<&str> = hint.split_whitespace().collect();
            anyhow!(
                "cannot run the exec plugin {name}: {error}; {}",
                words.join(" ")
            )
        })?;
    ensure!(
        output.status.success(),
        "the exec plugin {name} failed ({}); log in again, or run it by hand",
        output.status
    );
    // The parser's error is left out, because it may quote a token.
    let unusable =
        || format!("the exec plugin {name} printed no valid ExecCredential; run it by hand");
    let ExecCredential { status } = serde_yaml::from_slice(&output.stdout)
        .ok()
        .with_context(unusable)?;
    let renewal = match status.expiration_timestamp {
        Some(time) => Renewal::Plugin(
            Box::new(plugin.clone()),
            time.parse().ok().with_context(unusable)?,
        ),
        None => Renewal::Never,
    };
    let identity = identity(
        non_empty(status.client_certificate_data).map(String::into_bytes),
        non_empty(status.client_key_data).map(String::into_bytes),
    )
    .with_context(unusable)?;
    let authorization = non_empty(status.token)
        .map(|token| Authorization::bearer(&token, renewal))
        .transpose()?;
    ensure!(identity.is_some() || authorization.is_some(), unusable());
    Ok((identity, authorization))
}

fn plugin_command(name: &str, plugin: &ExecConfig) -> anyhow::Result<Command> {
    let is_interactive =
        plugin.interactive_mode != Some(ExecInteractiveMode::Never) && stdin().is_terminal();
    ensure!(
        is_interactive || plugin.interactive_mode != Some(ExecInteractiveMode::Always),
        "the exec plugin {name} has interactiveMode Always; run this command in a terminal"
    );
    let mut request = json!({
        "apiVersion": plugin.api_version,
        "kind": "ExecCredential",
        "spec": {"interactive": is_interactive},
    });
    if let Some(cluster) = &plugin.cluster {
        request["spec"]["cluster"] = serde_json::to_value(cluster)?;
    }
    let variables = plugin
        .env
        .iter()
        .flatten()
        .filter_map(|variable| variable.get("name").zip(variable.get("value")));
    let mut command = Command::new(name);
    command
        .args(plugin.args.iter().flatten())
        .envs(variables)
        .env("KUBERNETES_EXEC_INFO", request.to_string())
        .stdin(if is_interactive {
            Stdio::inherit()
        } else {
            Stdio::null()
        })
        .stderr(Stdio::inherit());
    Ok(command)
}
