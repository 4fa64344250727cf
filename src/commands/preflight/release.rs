//! Reads the Helm release of the load balancer from the Secrets in which Helm stores its revisions.

use std::io::Read as _;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ferrolb_core::reason::{Code, Description, MANUAL};
use flate2::read::GzDecoder;
use serde_json::Value;

use super::installed_chart::InstalledChart;
use super::{WITHOUT_POD_SECURITY_POLICIES, is_at_least};
use crate::commands::shared::cluster::backends::{items, text};
use crate::commands::shared::cluster::chart_config_map::HELM_RELEASE;
use crate::commands::shared::cluster::{Finding, object};
use crate::commands::shared::files::OWN_CHARTS;
use crate::kubernetes::{Observer, shell_word};

/// Helm's releases fit into a Secret of 1 MiB, which holds about ten times as much before compression.
const MAX_RELEASE_SIZE: u64 = 64 << 20;

const DEPLOYED: &str = "deployed";

/// Flux sets this label to the namespace of the HelmRelease.
const FLUX_NAMESPACE: &str = "helm.toolkit.fluxcd.io/namespace";

pub(super) struct Release {
    pub(super) name: String,
    /// The namespace of the Secrets.
    namespace: String,
    /// The newest revision, or why it is unknown.
    pub(super) revision: anyhow::Result<Revision>,
    /// The Secret of the revision from which Helm would upgrade, if that has PodSecurityPolicies. Also known for a parent chart.
    secret_with_policies: Option<String>,
}

/// Why a release has no [`Revision`]: a parent chart has other values, and an upgrade to FerroLB's chart would delete its other objects.
#[derive(Debug, thiserror::Error)]
#[error("the load balancer is part of the Helm chart {0}")]
struct ParentChart(String);

pub(super) struct Revision {
    secret: String,
    /// Such as `deployed`, `failed` or `pending-upgrade`.
    status: String,
    /// What `helm get values` prints.
    pub(super) values: Value,
    /// The name of the chart.
    pub(super) chart: String,
}

impl Release {
    /// Reads the release that an object belongs to, if it belongs to one.
    pub(super) async fn of(
        observer: &Observer,
        object: &Value,
        chart: &InstalledChart,
    ) -> Option<Self> {
        let name = object["metadata"]["annotations"][HELM_RELEASE].as_str()?;
        let (namespace, secrets) = find_secrets(observer, object, name).await;
        Some(Self {
            name: name.to_owned(),
            namespace: namespace.to_owned(),
            secret_with_policies: secrets.as_deref().ok().and_then(secret_with_policies),
            revision: secrets.and_then(|secrets| Revision::newest(name, &secrets, chart)),
        })
    }

    /// Helm cannot upgrade a release with kinds of objects that this version of Kubernetes has removed.
    pub(super) fn has_removed_kinds(&self, kubernetes: &str) -> bool {
        self.secret_with_policies.is_some()
            && is_at_least(kubernetes, WITHOUT_POD_SECURITY_POLICIES)
    }

    pub(super) fn has_parent_chart(&self) -> bool {
        let error = self.revision.as_ref().err();
        error.is_some_and(|error| error.is::<ParentChart>())
    }

    /// # Manual: `release-failed` (installation)
    /// Cause: `ferrolb preflight` found that the last Helm command for the load balancer's release has failed, or has not ended. Or the next
    /// upgrade will fail, because the release has PodSecurityPolicies, which Kubernetes 1.25 has removed
    ///
    /// Fix: after a failure, correct the cause that `helm history` shows, and upgrade again. If Helm was killed, first delete the Secret
    /// of the pending revision. Remove PodSecurityPolicies from the release with Helm's plugin `mapkubeapis`
    pub(super) fn failure(&self) -> Option<Finding> {
        let (name, revision) = (&self.name, self.revision.as_ref().ok()?);
        let description = match &*revision.status {
            "failed" => Description::warning(
                Code::ReleaseFailed,
                format!("the Helm release {name} has failed, so it may be only partly applied"),
                "correct the cause that `helm history` shows, and upgrade again. The guide's commands avoid the field conflicts of Helm 4",
            ),
            status if revision.is_pending() => Description::warning(
                Code::ReleaseFailed,
                format!("the Helm release {name} is {status}, so Helm rejects an upgrade"),
                "wait until the other Helm command ends. If it was killed, save the output of `helm get values`, and delete this Secret",
            ),
            _ => return None,
        };
        let secret = object("Secret", &self.namespace, &revision.secret);
        Some(Finding::new(secret, description))
    }

    /// The warning for [`Release::has_removed_kinds`]. Its advice suits every tool: Flux and others may uninstall the load balancer if the
    /// release's history is deleted. `helm_flags` select the cluster.
    pub(super) fn removed_kinds(&self, kubernetes: &str, helm_flags: &str) -> Option<Finding> {
        let (namespace, name) = (&self.namespace, &self.name);
        let secret = self
            .secret_with_policies
            .as_ref()
            .filter(|_| self.has_removed_kinds(kubernetes))?;
        let description = Description::warning(
            Code::ReleaseFailed,
            format!(
                "the Helm release {name} has PodSecurityPolicies, which this version of Kubernetes has removed, so the upgrade will fail \
                 with `no matches for kind \"PodSecurityPolicy\"`"
            ),
            format!(
                "install Helm's plugin mapkubeapis, and run `helm mapkubeapis{helm_flags} -n {} {}`, which changes only the stored release. \
                 Do not uninstall the release: {MANUAL}/replace-with-other-tools.md#if-a-change-stalls",
                shell_word(namespace),
                shell_word(name)
            ),
        );
        Some(Finding::new(
            object("Secret", namespace, secret),
            description,
        ))
    }
}

fn unreadable(name: &str) -> String {
    format!("the Secret of the Helm release {name} cannot be read")
}

/// The namespace that has the Secrets of an object's release, and those Secrets.
///
/// Helm keeps them beside the objects. Flux keeps them beside the HelmRelease, unless that has a `storageNamespace`.
async fn find_secrets<'a>(
    observer: &'a Observer,
    object: &'a Value,
    name: &str,
) -> (&'a str, anyhow::Result<Vec<Value>>) {
    let own = &*observer.namespace;
    if let Some(of_flux) = object["metadata"]["labels"][FLUX_NAMESPACE].as_str()
        && of_flux != own
        && let Ok(secrets) = read_secrets(observer, of_flux, name).await
        && !secrets.is_empty()
    {
        return (of_flux, Ok(secrets));
    }
    (own, read_secrets(observer, own, name).await)
}

/// The Secrets of the revisions that are not superseded, the oldest first.
async fn read_secrets(
    observer: &Observer,
    namespace: &str,
    name: &str,
) -> anyhow::Result<Vec<Value>> {
    let path = format!(
        "/api/v1/namespaces/{namespace}/secrets?labelSelector=owner%3Dhelm%2Cstatus%21%3Dsuperseded"
    );
    let mut secrets = observer
        .list(&path)
        .await
        .with_context(|| unreadable(name))?;
    secrets.retain(|secret| label(secret, "name") == name);
    secrets.sort_by_key(|secret| label(secret, "version").parse::<u64>().ok());
    Ok(secrets)
}

/// Helm upgrades from the deployed revision, and from a failed one only if there is no other.
fn secret_with_policies(secrets: &[Value]) -> Option<String> {
    let secret = secrets
        .iter()
        .rfind(|secret| label(secret, "status") == DEPLOYED)
        .or(secrets.last())?;
    text(&decode(secret)?["manifest"])
        .contains("kind: PodSecurityPolicy")
        .then(|| text(&secret["metadata"]["name"]).to_owned())
}

impl Revision {
    fn newest(name: &str, secrets: &[Value], chart: &InstalledChart) -> anyhow::Result<Self> {
        let newest = secrets
            .last()
            .with_context(|| format!("no Secret has the Helm release {name}"))?;
        let release = decode(newest).with_context(|| unreadable(name))?;
        let chart_name = text(&release["chart"]["metadata"]["name"]).to_owned();
        if chart.is_alias() || is_of_parent_chart(&release) {
            return Err(ParentChart(chart_name).into());
        }
        Ok(Self {
            secret: text(&newest["metadata"]["name"]).to_owned(),
            status: label(newest, "status").to_owned(),
            values: release["config"].clone(),
            chart: chart_name,
        })
    }

    pub(super) fn is_pending(&self) -> bool {
        self.status.starts_with("pending")
    }
}

/// A parent chart often has the name of its only dependency. Helm names the source of each rendered object, which also shows a subchart
/// that `Chart.yaml` does not list.
fn is_of_parent_chart(release: &Value) -> bool {
    let metadata = &release["chart"]["metadata"];
    let has_subchart = |name: &&str| {
        items(&metadata["dependencies"]).any(|dependency| dependency["name"] == *name)
            || text(&release["manifest"]).contains(&format!("/charts/{name}/templates/"))
    };
    !OWN_CHARTS.contains(&text(&metadata["name"])) || OWN_CHARTS.iter().any(has_subchart)
}

fn label<'a>(secret: &'a Value, key: &str) -> &'a str {
    text(&secret["metadata"]["labels"][key])
}

/// Helm 3 and 4 store a release as JSON, compressed with gzip and encoded with base64. The API adds its own base64.
fn decode(secret: &Value) -> Option<Value> {
    let encoded = STANDARD.decode(secret["data"]["release"].as_str()?).ok()?;
    let compressed = STANDARD.decode(encoded).ok()?;
    let mut json = Vec::new();
    GzDecoder::new(&*compressed)
        .take(MAX_RELEASE_SIZE)
        .read_to_end(&mut json)
        .ok()?;
    serde_json::from_slice(&json).ok()
}
