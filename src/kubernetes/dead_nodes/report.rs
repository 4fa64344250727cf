//! A speaker reports the nodes that it detects as dead in a Lease. The Lease exists only while there are such nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::controller::dead_nodes::{REPORT_INTERVAL, REPORT_VALIDITY};
use futures::future::select_all;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, OwnerReference};
use kube::Client;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::json;
use tokio::sync::watch as value;
use tokio::time::timeout;

use super::super::api::Api;
use super::super::client::{Server, staggered, status_code};
use super::super::pods::{self, Phase};
use super::super::retry::{Backoff, Limits};
use super::{ANNOTATION, LABEL, PREFIX};

/// The backoff of a failed report. It allows many attempts before the previous report expires ([`REPORT_VALIDITY`]).
const REPORT_BACKOFF: Limits = Limits::new(Duration::from_millis(250), Duration::from_secs(2));

/// How long after the first report to add the Lease's owner reference. Until then, the API server has more urgent work.
const OWNER_DELAY: Duration = Duration::from_secs(2);

/// The number of overlapping attempts to write the first report, and the delay between their starts.
///
/// If the dead node was etcd's leader, a write that was sent before the election hangs until etcd's timeout of 7 s, although a new write
/// succeeds after 1 to 2 s. Earlier attempts keep running, so that a slow API server still gets the report.
const ATTEMPTS: u32 = 10;
const ATTEMPT_DELAY: Duration = Duration::from_millis(300);

/// Writes the reports of the speaker on `node`.
pub(in crate::kubernetes) async fn report(
    server: Server,
    node: String,
    mut dead: value::Receiver<BTreeSet<Arc<str>>>,
) {
    let leases: Api<Lease> = Api::default_namespaced(server.client.clone());
    let failover = server.for_failover().client;
    let failover_leases: Api<Lease> = Api::default_namespaced(failover.clone());
    let mut owner = None;
    // Whether the Lease exists. An earlier process may have left it.
    let mut has_reported = true;
    let mut report_backoff = Backoff::new(REPORT_BACKOFF);
    // A deletion has no deadline, because a report that is not renewed expires.
    let mut deletion_backoff = Backoff::new(Limits::DEFAULT);
    while dead.has_changed().is_ok() {
        let nodes = dead.borrow_and_update().clone();
        // Skip the owner lookup for the first report, which must not be delayed.
        let is_first = !has_reported;
        if !is_first && !nodes.is_empty() && owner.is_none() {
            owner = find_owner(&failover, &node).await.unwrap_or_default();
        }
        let mut pause = Duration::MAX;
        if !nodes.is_empty() || has_reported {
            // Every speaker deletes its Lease at startup, which is not worth a second connection.
            let (leases, backoff) = if nodes.is_empty() {
                (&leases, &mut deletion_backoff)
            } else {
                (&failover_leases, &mut report_backoff)
            };
            let attempt = || write(leases, &node, &nodes, has_reported, owner.as_ref());
            let count = if is_first { ATTEMPTS } else { 1 };
            let (written, ..) = select_all(staggered(count, ATTEMPT_DELAY, attempt)).await;
            match written {
                Ok(exists) => {
                    backoff.reset();
                    has_reported = exists;
                    if exists {
                        pause = if is_first {
                            OWNER_DELAY
                        } else {
                            REPORT_INTERVAL
                        };
                    }
                }
                // Without the permission, there is no earlier report either.
                Err(error) if nodes.is_empty() && server.is_forbidden(&error) => {
                    has_reported = false;
                }
                Err(error) => {
                    // After a 404, a user has deleted the Lease, and the next attempt creates it.
                    has_reported &= status_code(&error) != Some(404);
                    server.log_rejection("report a dead node", &error);
                    if !server.is_forbidden(&error) {
                        backoff.wait(&error, dead.changed()).await;
                        continue;
                    }
                }
            }
        }
        let _ = timeout(pause, dead.changed()).await;
    }
}

/// The pod of the speaker on `node`: Kubernetes deletes the Lease with it.
async fn find_owner(client: &Client, node: &str) -> kube::Result<Option<OwnerReference>> {
    let speaker = pods::list(client, &pods::on_node(node))
        .await?
        .into_iter()
        .find(|pod| pod.node_of("speaker").is_some() && pod.phase != Phase::Terminating);
    Ok(speaker.map(|pod| OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Pod".to_owned(),
        name: pod.key.name().to_owned(),
        uid: pod.uid.to_string(),
        ..OwnerReference::default()
    }))
}

/// Returns whether the Lease exists now.
async fn write(
    leases: &Api<Lease>,
    node: &str,
    dead: &BTreeSet<Arc<str>>,
    has_reported: bool,
    owner: Option<&OwnerReference>,
) -> kube::Result<bool> {
    let name = format!("{PREFIX}{node}");
    if dead.is_empty() {
        return match leases.delete(&name, &DeleteParams::default()).await {
            Err(error) if status_code(&error) != Some(404) => Err(error),
            _ => Ok(false),
        };
    }
    let names: Vec<&str> = dead.iter().map(|node| &**node).collect();
    let lease = json!({
        "metadata": {
            "name": name,
            "labels": {LABEL.0: LABEL.1},
            "annotations": {ANNOTATION: names.join(" ")},
            "ownerReferences": owner.map(|owner| [owner]),
        },
        "spec": {
            "holderIdentity": node,
            "leaseDurationSeconds": REPORT_VALIDITY.as_secs(),
            "renewTime": MicroTime(crate::process::system::time()),
        },
    });
    let lease: Lease = serde_json::from_value(lease).map_err(kube::Error::SerdeError)?;
    if !has_reported {
        match leases.create(&PostParams::default(), &lease).await {
            // An earlier process has left the Lease behind.
            Err(error) if status_code(&error) == Some(409) => {}
            created => return created.map(|_| true),
        }
    }
    let patch = Patch::Merge(&lease);
    let patched = leases.patch(&name, &PatchParams::default(), &patch).await;
    patched.map(|_| true)
}
