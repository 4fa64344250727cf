//! Finds the Services whose workloads are scaled to zero on purpose.
//!
//! A speaker may not read workloads, so it reports such a Service as `no-endpoint`. The commands drop that problem if the user's RBAC
//! permissions show the cause.

use std::collections::BTreeMap;

use ferrolb_core::view::{ObjectKey, Service};
use futures::{StreamExt as _, stream};
use serde_json::Value;

use super::backends::{has_ended, label_query, labels};
use super::{REQUESTS, names};
use crate::kubernetes::Observer;

const WORKLOAD_KINDS: [(&str, &str); 2] = [
    ("Deployment", "deployments"),
    ("StatefulSet", "statefulsets"),
];

/// Each parked Service with its workloads, such as `Deployment staging`.
pub(crate) type Parked = BTreeMap<ObjectKey, String>;

/// Returns those of `services` that are parked. The caller knows that they have no ready endpoint.
pub(crate) async fn find(observer: &Observer, services: Vec<&Service>) -> Parked {
    let mut by_namespace: BTreeMap<&str, Vec<&Service>> = BTreeMap::new();
    for service in services {
        if !service.selector.is_empty() {
            let namespace = service.key.namespace();
            by_namespace.entry(namespace).or_default().push(service);
        }
    }
    let searches: Vec<_> = by_namespace
        .into_iter()
        .map(|(namespace, services)| find_in(observer, namespace, services))
        .collect();
    stream::iter(searches)
        .buffer_unordered(REQUESTS)
        .concat()
        .await
}

async fn find_in(observer: &Observer, namespace: &str, services: Vec<&Service>) -> Parked {
    let mut workloads = Vec::new();
    for (kind, plural) in WORKLOAD_KINDS {
        let path = format!("/apis/apps/v1/namespaces/{namespace}/{plural}");
        let listed = observer.list(&path).await.unwrap_or_default();
        workloads.extend(listed.into_iter().map(|workload| (kind, workload)));
    }
    let mut parked = Parked::new();
    for service in services {
        let selected: Vec<&(&str, Value)> = workloads
            .iter()
            .filter(|(kind, workload)| selects_pods_of(service, kind, workload))
            .collect();
        let is_scaled_to_zero = !selected.is_empty()
            && selected
                .iter()
                .all(|(_, workload)| workload["spec"]["replicas"] == 0);
        if is_scaled_to_zero && !may_have_other_pods(observer, service).await {
            let described: Vec<String> = selected
                .iter()
                .map(|(kind, workload)| {
                    let name = workload["metadata"]["name"].as_str().unwrap_or_default();
                    format!("{kind} {name}")
                })
                .collect();
            parked.insert(service.key.clone(), names(&described));
        }
    }
    parked
}

/// Whether the Service would select a pod of the workload, if it had pods.
fn selects_pods_of(service: &Service, kind: &str, workload: &Value) -> bool {
    let labels = labels(&workload["spec"]["template"]["metadata"]["labels"]);
    let name = workload["metadata"]["name"].as_str().unwrap_or_default();
    service.selector.iter().all(|(key, value)| {
        labels.get(key) == Some(value)
            || kind == "StatefulSet" && is_added_by_stateful_set(name, key, value)
    })
}

/// Whether Kubernetes gives this label to one pod of a StatefulSet. Brokers and databases have a Service for each pod.
fn is_added_by_stateful_set(name: &str, key: &str, value: &str) -> bool {
    let is_ordinal = |text: &str| text.parse::<u32>().is_ok();
    match key {
        "apps.kubernetes.io/pod-index" => is_ordinal(value),
        "statefulset.kubernetes.io/pod-name" => value
            .rsplit_once('-')
            .is_some_and(|(owner, ordinal)| owner == name && is_ordinal(ordinal)),
        _ => false,
    }
}

fn selects(service: &Service, pod: &Value) -> bool {
    let labels = labels(&pod["metadata"]["labels"]);
    service
        .selector
        .iter()
        .all(|(key, value)| labels.get(key) == Some(value))
}

/// A pod of another kind of workload, such as a DaemonSet, is meant to serve. The last pods of a parked workload may still terminate.
async fn may_have_other_pods(observer: &Observer, service: &Service) -> bool {
    let (namespace, query) = (service.key.namespace(), label_query(&service.selector));
    let path = format!("/api/v1/namespaces/{namespace}/pods?{query}");
    let Ok(pods) = observer.list(&path).await else {
        return true;
    };
    pods.iter().any(|pod| {
        selects(service, pod) && !has_ended(pod) && pod["metadata"]["deletionTimestamp"].is_null()
    })
}
