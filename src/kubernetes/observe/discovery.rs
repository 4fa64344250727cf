//! Finds the namespace of the load balancer.
//!
//! The commands show an administrator what its pods report, including commands to paste, and tenants can give their own workloads any
//! name. So the evidence that a tenant cannot produce decides: a speaker pod that runs in the host's network.

use std::collections::BTreeSet;

use futures::future::join_all;
use serde_json::Value;

use super::{DEFAULT_NAMESPACE, DaemonSet, Observer, Pod, pod};

/// The labels that name the component, in MetalLB's manifests and in the charts.
const COMPONENT_LABELS: [&str; 2] = ["component", "app.kubernetes.io/component"];

impl Observer {
    /// Switches to the load balancer's namespace, unless its speakers run in the current one.
    ///
    /// Returns false if the cluster is known to have no load balancer.
    ///
    /// # Errors
    /// There are several load balancers, or RBAC forbids the search.
    pub async fn find_load_balancer(&mut self) -> anyhow::Result<bool> {
        let with_daemon_set = match self.daemon_sets().await {
            Ok(all) => speaker_namespaces(&all),
            Err(error) => return self.guess_namespace(&error).await.map(|()| true),
        };
        let mut found = BTreeSet::new();
        for namespace in &with_daemon_set {
            if self.runs_speakers(namespace).await.unwrap_or(true) {
                found.insert(namespace.clone());
            }
        }
        if found.contains(&self.namespace) {
            return Ok(true);
        }
        if found.is_empty() {
            // The speakers fail to start, or only the controller is installed.
            found = with_daemon_set;
            found.extend(self.controller_namespaces().await);
        }
        let mut namespaces = found.iter();
        self.namespace = match (namespaces.next(), namespaces.next()) {
            (Some(namespace), None) => namespace.clone(),
            (Some(_), Some(_)) if !found.contains(DEFAULT_NAMESPACE) => {
                let names = Vec::from_iter(found).join(", ");
                anyhow::bail!("found several load balancers, choose one with -n: {names}")
            }
            _ => DEFAULT_NAMESPACE.to_owned(),
        };
        Ok(!found.is_empty())
    }

    /// Whether the current namespace has the speakers' DaemonSet or the controller's Deployment.
    pub async fn has_load_balancer(&self) -> bool {
        let daemon_sets = self.daemon_sets().await.unwrap_or_default();
        speaker_namespaces(&daemon_sets).contains(&self.namespace)
            || self.controller_namespaces().await.contains(&self.namespace)
    }

    /// For an account that may not list DaemonSets. That of the speakers may list only the pods of its own namespace.
    async fn guess_namespace(&mut self, error: &anyhow::Error) -> anyhow::Result<()> {
        if self.runs_speakers(&self.namespace).await == Some(true) {
            return Ok(());
        }
        DEFAULT_NAMESPACE.clone_into(&mut self.namespace);
        anyhow::ensure!(
            !self.pods().await?.is_empty(),
            "found no FerroLB or MetalLB in {DEFAULT_NAMESPACE}: name its namespace with -n, because this account cannot look for it: {}",
            error.root_cause()
        );
        Ok(())
    }

    /// Pod Security admits any DaemonSet, and rejects only its pods. `None`: the pods cannot be listed.
    async fn runs_speakers(&self, namespace: &str) -> Option<bool> {
        let pods = self
            .list(&format!("/api/v1/namespaces/{namespace}/pods"))
            .await
            .ok()?;
        Some(pods.iter().any(|pod| {
            pod["spec"]["hostNetwork"] == true && Pod::with_container(pod, "speaker").is_some()
        }))
    }

    /// Empty if this account may not list Deployments.
    async fn controller_namespaces(&self) -> BTreeSet<String> {
        let lists = COMPONENT_LABELS.map(async |label| {
            let path = format!("/apis/apps/v1/deployments?labelSelector={label}%3Dcontroller");
            self.list(&path).await.unwrap_or_default()
        });
        join_all(lists)
            .await
            .iter()
            .flatten()
            .filter(|deployment| is_controller(&deployment["spec"]["template"]["spec"]))
            .filter_map(|deployment| deployment["metadata"]["namespace"].as_str())
            .map(str::to_owned)
            .collect()
    }
}

fn speaker_namespaces(daemon_sets: &[DaemonSet]) -> BTreeSet<String> {
    daemon_sets
        .iter()
        .filter(|daemon_set| daemon_set.has_speaker)
        .map(|daemon_set| daemon_set.reference.key.namespace().to_owned())
        .collect()
}

/// Other applications, such as ingress-nginx, have the same labels and a container `controller`, too.
fn is_controller(pod_spec: &Value) -> bool {
    let mut containers = pod_spec["containers"].as_array().into_iter().flatten();
    containers.any(|container| {
        let image = container["image"].as_str().unwrap_or_default();
        let mut variables = container["env"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|variable| variable["name"].as_str());
        pod::is_program(container, "controller")
            && (image.contains("metallb")
                || image.contains("ferrolb")
                || variables.any(|name| name.starts_with("METALLB_")))
    })
}
