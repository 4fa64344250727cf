//! The Secrets that the controller creates: the memberlist key and the active configuration. The controller's Deployment owns them.
//!
//! A starting controller or speaker continues with the stored configuration, whatever has happened to the ConfigMap or the custom resources
//! since. It is stored in a Secret because the ConfigMap can contain passwords of BGP peers. The Secret records the revision of the
//! Deployment, and is ignored if another revision, such as MetalLB, has run since.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_compat::names;
use ferrolb_core::view::ConfigSource;
use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ListParams, ObjectMeta, PostParams};
use kube::{Resource as _, ResourceExt as _};
use rand::distr::{Alphanumeric, SampleString as _};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::Kubernetes;
use super::api::Api;
use super::client::{Server, cannot, status_code};
use super::configuration::ConfigOrigin;
use super::retry::{Backoff, Limits};

/// The field of the Secret.
const FIELD: &str = "configuration.json";

/// The version of the stored configuration's format.
const VERSION: u64 = 1;

/// How often to look for a new revision of the Deployment, or whether the Secret was deleted. Two revisions can follow soon after each
/// other, and the stored configuration is valid only up to the next revision.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How often to look for a missing permission.
const RARE_CHECK: Duration = Duration::from_secs(600);

const REVISION: &str = "deployment.kubernetes.io/revision";

/// The Secret, its content, and the current revision of its Deployment, unless other software, such as MetalLB, may have run in that
/// Deployment since.
async fn read_valid(server: &Server, namespace: &str, name: &str) -> Option<(Secret, Value, u64)> {
    let secrets: Api<Secret> = Api::namespaced(server.client.clone(), namespace);
    let operation = "read the stored configuration";
    let secret = server.ask(operation, || secrets.get_opt(name));
    let secret = secret.await.ok()??;
    let owner = secret.owner_references().first()?;
    let deployments: Api<Deployment> = Api::namespaced(server.client.clone(), namespace);
    let deployment = server.ask(operation, || deployments.get_opt(&owner.name));
    let present = revision_of(&deployment.await.ok()??);
    let stored: Value = serde_json::from_slice(&secret.data.as_ref()?.get(FIELD)?.0).ok()?;
    let revision = stored["revision"].as_u64()?;
    let is_valid =
        stored["version"] == VERSION && matches!(present.checked_sub(revision), Some(0 | 1));
    is_valid.then_some((secret, stored, present))
}

/// Reads the configuration that was active before this process started, if it was stored.
pub(super) async fn read(server: &Server, place: &ConfigOrigin) -> Option<ConfigSource> {
    let (_, stored, _) = read_valid(server, place.config_map.namespace(), &place.stored()).await?;
    let text = |name: &str| stored[name].as_str().map(Arc::from);
    Some(ConfigSource {
        key: place.config_map.clone(),
        uid: text("uid").unwrap_or_default(),
        config: text("config"),
        settings: text("settings"),
        resources: stored["resources"].as_array().cloned().map(Arc::new),
        other_keys: Vec::new(),
        has_lost_definitions: stored["hasLostDefinitions"] == true,
    })
}

fn revision_of(deployment: &Deployment) -> u64 {
    let revision = deployment.annotations().get(REVISION);
    revision.and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn content(source: &ConfigSource, revision: u64) -> ByteString {
    let content = json!({
        "version": VERSION,
        "revision": revision,
        "uid": &*source.uid,
        "config": source.config.as_deref(),
        "resources": source.resources.as_deref(),
        "hasLostDefinitions": source.has_lost_definitions,
        "settings": source.settings.as_deref(),
    });
    ByteString(content.to_string().into_bytes())
}

impl Kubernetes {
    /// Stores what [`Cluster::keep`](crate::cluster::Cluster::keep) gets, as long as this runs.
    pub async fn store_configuration(self, deployment: String) {
        let (server, mut kept) = (&self.0.server, self.0.kept.subscribe());
        self.confirm_revision().await;
        let operation = "store the configuration";
        while kept.wait_for(Option::is_some).await.is_ok() {
            let stored = server.ask(operation, || self.store(&deployment)).await;
            if let Err(error) = &stored {
                server.log_rejection(operation, error);
            }
            let may_store = !matches!(stored, Ok(false));
            let pause = if may_store {
                CHECK_INTERVAL
            } else {
                RARE_CHECK
            };
            let _ = timeout(pause, kept.changed()).await;
        }
    }

    /// Records that FerroLB runs in this revision, too. The next rollout can start before a controller of this revision is the leader.
    async fn confirm_revision(&self) {
        let (server, name) = (&self.0.server, &self.0.stored);
        let found = read_valid(server, server.client.default_namespace(), name).await;
        if let Some((mut secret, mut stored, revision)) = found
            && stored["revision"] != revision
        {
            stored["revision"] = json!(revision);
            let data = ByteString(stored.to_string().into_bytes());
            secret.data = Some([(FIELD.to_owned(), data)].into());
            // If the update fails, the leader stores the revision later.
            let _ = self
                .secrets()
                .replace(name, &PostParams::default(), &secret)
                .await;
        }
    }

    /// Returns false if this account may not read and update the Secret.
    async fn store(&self, deployment: &str) -> kube::Result<bool> {
        let source = self.0.kept.borrow().clone();
        // Another controller has become the leader in the meantime.
        let Some(source) = source else {
            return Ok(true);
        };
        let (server, name) = (&self.0.server, &self.0.stored);
        let secrets = self.secrets();
        let found = match secrets.get_opt(name).await {
            Err(error) if server.is_forbidden(&error) => return Ok(false),
            found => found?,
        };
        let deployment = self.deployments().get(deployment).await?;
        let data = content(&source, revision_of(&deployment));
        let new = owned_secret(name, &deployment, [(FIELD.to_owned(), data)].into());
        let params = PostParams::default();
        if let Some(mut secret) = found {
            // A Secret without an owner, as after a restore from a backup, is ignored on startup.
            let owners = new.metadata.owner_references;
            if secret.data != new.data || secret.metadata.owner_references != owners {
                (secret.data, secret.metadata.owner_references) = (new.data, owners);
                secrets.replace(name, &params, &secret).await?;
            }
            return Ok(true);
        }
        // Check the permission first: a Secret that cannot be updated would keep an outdated configuration.
        let update = json!({
            "verb": "update",
            "resource": "secrets",
            "name": name,
            "namespace": server.client.default_namespace(),
        });
        let may_update = self.is_permitted(update).await?;
        if may_update {
            secrets.create(&params, &new).await?;
        }
        Ok(may_update)
    }

    /// Creates the secret that encrypts gossip unless it exists; returns whether it was created. `known` is its last content: speakers with
    /// different keys do not find each other. Fails only if the API server would reject a request again.
    ///
    /// As in MetalLB, the key is `secretkey`, the value a random text, and the owner the controller's Deployment.
    pub async fn ensure_memberlist_secret(
        &self,
        name: &str,
        deployment: &str,
        known: &mut Option<BTreeMap<String, ByteString>>,
    ) -> anyhow::Result<bool> {
        // MetalLB 0.12's RBAC allows `list`, not `get`.
        let only = ListParams::default().fields(&format!("metadata.name={name}"));
        let (server, secrets) = (&self.0.server, self.secrets());
        let mut backoff = Backoff::new(Limits::DEFAULT);
        loop {
            let found = server.ask("list secrets", || secrets.list(&only)).await;
            let found = found.map_err(cannot("list secrets"))?;
            if let Some(secret) = found.items.into_iter().next() {
                *known = secret.data;
                return Ok(false);
            }
            let new_key = || {
                let key = Alphanumeric.sample_string(&mut rand::rng(), 22);
                let key = ByteString(key.into_bytes());
                BTreeMap::from([(names::ML_SECRET_FIELD.to_owned(), key)])
            };
            let data = known.get_or_insert_with(new_key).clone();
            let secret = owned_secret(name, &self.deployment(deployment).await?, data);
            let params = PostParams::default();
            let create = || secrets.create(&params, &secret);
            match server.ask("create the memberlist secret", create).await {
                Ok(_) => return Ok(true),
                // Another controller has created the Secret, with a different key.
                Err(error) if status_code(&error) == Some(409) => {
                    server.pause(&mut backoff, &error).await;
                }
                Err(error) => return Err(cannot("create the secret")(error)),
            }
        }
    }

    /// How long ago the memberlist Secret was created: zero if it does not exist yet, `None` if that cannot be found out.
    pub async fn age_of_memberlist_secret(&self, name: &str) -> Option<Duration> {
        let only = ListParams::default().fields(&format!("metadata.name={name}"));
        let found = self.secrets().list(&only).await.ok()?;
        let Some(secret) = found.items.first() else {
            return Some(Duration::ZERO);
        };
        let age = crate::process::system::time().duration_since(secret.creation_timestamp()?.0);
        Some(age.try_into().unwrap_or_default())
    }

    fn secrets(&self) -> Api<Secret> {
        Api::default_namespaced(self.0.server.client.clone())
    }

    /// The number of controllers that should run.
    pub async fn replicas(&self, deployment: &str) -> anyhow::Result<i32> {
        let deployment = self.deployment(deployment).await?;
        Ok(deployment.spec.and_then(|spec| spec.replicas).unwrap_or(1))
    }

    async fn deployment(&self, name: &str) -> anyhow::Result<Deployment> {
        anyhow::ensure!(
            !name.is_empty(),
            "no Deployment given: set -deployment or METALLB_DEPLOYMENT"
        );
        let (server, deployments) = (&self.0.server, self.deployments());
        let deployment = server
            .ask("get deployments", || deployments.get(name))
            .await;
        deployment.map_err(cannot(format!("get deployment {name}")))
    }

    pub(super) fn deployments(&self) -> Api<Deployment> {
        Api::default_namespaced(self.0.server.client.clone())
    }
}

/// A new Secret, which Kubernetes deletes with the Deployment.
pub(super) fn owned_secret(
    name: &str,
    deployment: &Deployment,
    data: BTreeMap<String, ByteString>,
) -> Secret {
    let owner = deployment.owner_ref(&());
    Secret {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            owner_references: owner.map(|owner| vec![owner]),
            ..ObjectMeta::default()
        },
        data: Some(data),
        ..Secret::default()
    }
}

#[cfg(test)]
mod tests;
