//! Finds out whether admission control would accept a changed speaker pod, without creating one.

use anyhow::Context as _;
use http::Request;
use serde_json::{Value, json};

use super::{Observer, Pod};
use crate::kubernetes::client::{describe, status_code};

/// Admission policies can depend on who creates a pod. A PodSecurityPolicy would allow an administrator everything.
const DAEMON_SET_CONTROLLER: &str = "system:serviceaccount:kube-system:daemon-set-controller";

#[derive(Debug, PartialEq, Eq)]
pub enum DryRun {
    /// The pod already has the change.
    Unchanged,
    Accepted,
    /// The API server's message.
    Rejected(String),
    /// Why there is no verdict.
    NotChecked(String),
}

impl Observer {
    /// Tries the pod that the DaemonSet of `speaker` would create with one more capability.
    pub async fn dry_run_with_capability(&self, speaker: &Pod, capability: &str) -> DryRun {
        let verdict = self.try_dry_run(speaker, capability).await;
        verdict.unwrap_or_else(|error| DryRun::NotChecked(format!("{error:#}")))
    }

    async fn try_dry_run(&self, speaker: &Pod, capability: &str) -> anyhow::Result<DryRun> {
        let pods = format!("/api/v1/namespaces/{}/pods", speaker.namespace);
        let running = self.get(&format!("{pods}/{}", speaker.name)).await?;
        let owners = &running["metadata"]["ownerReferences"];
        let name = owners[0]["name"]
            .as_str()
            .context("the speaker has no DaemonSet")?;
        let path = format!(
            "/apis/apps/v1/namespaces/{}/daemonsets/{name}",
            speaker.namespace
        );
        let mut pod = self.get(&path).await?["spec"]["template"].take();
        let mut containers = pod["spec"]["containers"]
            .as_array_mut()
            .into_iter()
            .flatten();
        let container = containers
            .find(|container| container["name"] == speaker.container)
            .context("the DaemonSet has no speaker")?;
        let added = &mut container["securityContext"]["capabilities"]["add"];
        let mut capabilities = added.as_array().cloned().unwrap_or_default();
        if capabilities.contains(&json!(capability)) {
            return Ok(DryRun::Unchanged);
        }
        capabilities.push(json!(capability));
        *added = Value::Array(capabilities);
        pod["metadata"]["generateName"] = json!(format!("{name}-"));
        pod["metadata"]["ownerReferences"] = owners.clone();
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": pod["metadata"], "spec": pod["spec"]});

        let request = Request::post(format!("{pods}?dryRun=All"))
            .header("Content-Type", "application/json")
            .header("Impersonate-User", DAEMON_SET_CONTROLLER)
            .body(pod.to_string().into_bytes())?;
        let Err(error) = self.server.client.request_text(request).await else {
            return Ok(DryRun::Accepted);
        };
        let message = describe(&error);
        anyhow::ensure!(
            !message.contains("cannot impersonate"),
            "this account may not impersonate the DaemonSet controller for a dry run"
        );
        // RBAC rejects the request before admission control sees it, and a webhook may not support dry runs.
        let is_unjudged = ["cannot create resource", "dry run"]
            .iter()
            .any(|text| message.contains(text));
        match status_code(&error) {
            Some(400 | 403 | 422) if !is_unjudged => Ok(DryRun::Rejected(message)),
            _ => anyhow::bail!(message),
        }
    }
}
