//! The fields of custom resources that FerroLB's CRDs lack. The API server hides such a field as soon as those CRDs replace MetalLB's, so
//! FerroLB could no longer report it.

use ferrolb_core::migrate::ignored::is_set;
use ferrolb_core::reason::{Code, Description};

use futures::future::join_all;
use serde_json::Value;

use crate::commands::shared::cluster::{Finding, names, object};
use crate::kubernetes::{Observer, RESOURCES, schema};

/// # Manual: `newer-field` (installation)
/// Cause: `ferrolb preflight` found a field in a custom resource that FerroLB does not know, and that may come from a newer MetalLB.
/// With FerroLB's CRDs, the API server drops the field, and FerroLB works as if it were not set. From `ferrolb migrate verify
/// --target`: that release of MetalLB ignores the field
///
/// Fix: remove the field if you can do without it. Otherwise keep your load balancer, or choose a release that supports the field
pub(super) async fn findings(observer: &Observer) -> Vec<Finding> {
    let lists = RESOURCES.map(async |(version, kind, plural)| {
        let path = format!(
            "/apis/metallb.io/{version}/namespaces/{}/{plural}",
            observer.namespace
        );
        // The CRD may not exist.
        (
            version,
            kind,
            observer.list(&path).await.unwrap_or_default(),
        )
    });
    let mut findings = Vec::new();
    for (version, kind, resources) in join_all(lists).await {
        for resource in resources {
            let fields = unknown_fields(version, kind, &resource["spec"]);
            if fields.is_empty() {
                continue;
            }
            let description = Description::warning(
                Code::NewerField,
                format!(
                    "FerroLB does not know {}, which may come from a newer MetalLB. FerroLB's CRDs would drop that without an error",
                    names(&fields)
                ),
                "remove it if you can do without it. Otherwise keep MetalLB until a release of FerroLB supports it",
            );
            let name = resource["metadata"]["name"].as_str().unwrap_or_default();
            findings.push(Finding::new(
                object(kind, &observer.namespace, name),
                description,
            ));
        }
    }
    findings
}

/// The paths of the unknown fields that are set, such as `spec.asPathPrepend`.
fn unknown_fields(version: &str, kind: &str, spec: &Value) -> Vec<String> {
    let resource = serde_json::json!({"apiVersion": format!("metallb.io/{version}"), "kind": kind, "spec": spec});
    let value_at = |path: &[String]| {
        path.iter().try_fold(&resource, |value, step| match value {
            Value::Array(items) => items.get(step.parse::<usize>().ok()?),
            _ => value.get(step),
        })
    };
    schema::admit(&mut resource.clone())
        .unwrap_or_default()
        .into_iter()
        .filter(|violation| violation.code == schema::UNKNOWN_FIELD)
        .filter(|violation| value_at(&violation.path).is_some_and(is_set))
        .map(|violation| violation.path.join("."))
        .collect()
}
