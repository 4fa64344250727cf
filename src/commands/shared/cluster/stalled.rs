//! Finds failures that no component reports: a Lease that nobody renews, and Services that wait without a known reason.
//!
//! This machine's clock may be wrong, so all times are compared with the API server's.

use std::collections::BTreeSet;
use std::time::Duration;

use ferrolb_core::classes::Classes;
use ferrolb_core::reason::{Code, Description};
use ferrolb_core::view::{ObjectKey, Service};
use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::installation::CHECK_API_ACCESS;
use super::{Assignments, Components, Finding, REQUESTS, object};
use crate::kubernetes::Observer;

/// A new Service gets its IP within a few seconds, also if the leader changes or the IP is probed for conflicts.
const MAX_WAIT: SignedDuration = SignedDuration::from_secs(30);

/// How long a standby controller needs to acquire a Lease that has expired.
const TAKEOVER_TIME: Duration = Duration::from_secs(2);

/// The longest duration that a controller writes into its Lease.
const MAX_LEASE_SECONDS: u64 = 32;

const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The error for controllers that are ready, although none of them renews the Lease.
pub(super) async fn expired_lease(
    observer: &Observer,
    components: &Components,
    classes: &Classes,
) -> Option<Finding> {
    let ready = || {
        components
            .controllers()
            .filter(|controller| controller.pod.is_ready)
    };
    if ready().next().is_none()
        || ready().any(|controller| controller.state.is_leader == Some(true))
    {
        return None;
    }
    let read = || observer.lease(classes.class_in_names());
    let (lease, now) = read().await?;
    let spec = &lease["spec"];
    // The Lease remains after a rollback to MetalLB, or to its RBAC, although those controllers do not use it.
    let holder = spec["holderIdentity"]
        .as_str()
        .and_then(|identity| identity.rsplit_once('_'));
    let is_in_use = ready().all(|controller| controller.state.is_leader == Some(false))
        || holder.is_some_and(|(pod, _)| {
            components
                .controllers()
                .any(|controller| controller.pod.name == pod)
        });
    let duration = Duration::from_secs(
        spec["leaseDurationSeconds"]
            .as_u64()?
            .min(MAX_LEASE_SECONDS),
    );
    let renewed = timestamp(&spec["renewTime"])?;
    if !is_in_use || now.duration_since(renewed).unsigned_abs() <= duration {
        return None;
    }
    // The time of the renewal comes from the clock of the leader's node, which may be wrong too.
    let renewal = async {
        while read()
            .await
            .is_some_and(|(current, _)| current["spec"] == *spec)
        {
            sleep(LEASE_POLL_INTERVAL).await;
        }
    };
    if timeout(duration + TAKEOVER_TIME, renewal).await.is_ok() {
        return None;
    }
    let name = lease["metadata"]["name"].as_str()?;
    let description = Description::error(
        Code::NoController,
        format!(
            "no controller has renewed the Lease {name} since {renewed:.0}, so no Service gets an IP"
        ),
        format!(
            "see the controllers' logs. If they cannot reach the API server, {CHECK_API_ACCESS}"
        ),
    );
    let about = object(
        "Deployment",
        &observer.namespace,
        &components.workload("controller"),
    );
    Some(Finding::new(about, description))
}

/// The Services that have no IP or are not announced, although no finding explains that.
pub(crate) fn waiting_services<'a>(
    components: &Components,
    assignments: &'a Assignments,
    findings: &[Finding],
) -> Vec<&'a Service> {
    let (of_services, general): (Vec<&Finding>, Vec<&Finding>) = findings
        .iter()
        .partition(|finding| finding.about.kind == "Service");
    if general.into_iter().any(Finding::is_error) {
        return Vec::new();
    }
    // A warning does not explain why a Service lacks an IP that the replayed controller would assign.
    let assignable: BTreeSet<&ObjectKey> = assignments
        .changes
        .iter()
        .filter(|write| !write.addresses.is_empty())
        .map(|write| &write.key)
        .collect();
    let explained: BTreeSet<&ObjectKey> = of_services
        .into_iter()
        .filter(|finding| finding.is_error() || !assignable.contains(&finding.about.key))
        .map(|finding| &finding.about.key)
        .collect();
    let announced = components.announced_services();
    let expects_announcers = !assignments.controller.is_controller_only()
        && components.knows_announcers()
        && components.nodes_down().is_empty();
    assignments
        .services
        .values()
        .filter(|service| !explained.contains(&service.key))
        .filter(|service| {
            service.ingress.is_empty() || expects_announcers && !announced.contains(&service.key)
        })
        .collect()
}

/// The errors for those of the first waiting Services that have waited too long.
pub(super) async fn stalled_services(
    observer: &Observer,
    components: &Components,
    waiting: Vec<&Service>,
) -> Vec<Finding> {
    let checks = waiting.into_iter().take(REQUESTS).map(async |service| {
        has_waited_too_long(observer, service)
            .await
            .then(|| stalled(observer, components, service))
    });
    join_all(checks).await.into_iter().flatten().collect()
}

/// Whether the last change of a Service is so old that the load balancer should have acted on it.
pub(crate) async fn has_waited_too_long(observer: &Observer, service: &Service) -> bool {
    let (namespace, name) = (service.key.namespace(), service.key.name());
    let path = format!("/api/v1/namespaces/{namespace}/services/{name}");
    let Some((object, now)) = observer.get_with_time(&path).await else {
        return false;
    };
    last_change(&object).is_some_and(|changed| now.duration_since(changed) > MAX_WAIT)
}

/// # Manual: `service-stalled` (installation)
/// Cause: a Service that has not changed for 30 s has no IP or is not announced, and no other problem explains that
///
/// Fix: see in the log of the controller or the speakers whether they reach the API server
fn stalled(observer: &Observer, components: &Components, service: &Service) -> Finding {
    let (state, kind, component) = if service.ingress.is_empty() {
        let seconds = MAX_WAIT.as_secs();
        (
            format!("has waited for an IP for over {seconds} s"),
            "deployment",
            "controller",
        )
    } else {
        (
            "has an IP that no node announces".to_owned(),
            "daemonset",
            "speaker",
        )
    };
    let description = Description::error(
        Code::ServiceStalled,
        format!("{state}, and no {component} reports a reason"),
        format!(
            "see whether the {component} reaches the API server: kubectl{} logs -n {} {kind}/{}",
            observer.flags,
            observer.namespace,
            components.workload(component)
        ),
    );
    Finding::new(service.reference(), description)
}

/// When the spec or the status of an object last changed. An old Service may only just have become a LoadBalancer.
fn last_change(object: &Value) -> Option<Timestamp> {
    let metadata = &object["metadata"];
    metadata["managedFields"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|entry| {
            ["f:spec", "f:status"]
                .iter()
                .any(|part| entry["fieldsV1"].get(part).is_some())
        })
        .map(|entry| &entry["time"])
        .chain([&metadata["creationTimestamp"]])
        .filter_map(timestamp)
        .max()
}

pub(super) fn timestamp(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}
