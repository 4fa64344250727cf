//! Finds the webhooks of MetalLB 0.13 and later that lead to the controller, for `ferrolb status` and `preflight`. FerroLB serves none, so
//! the API server's calls to them fail.

use ferrolb_compat::Format;
use ferrolb_core::reason::{Code, Description, Severity};
use ferrolb_core::text::suffix;
use futures::future::join_all;
use serde_json::{Value, json};

use super::backends::labels;
use super::{Components, Finding, formats, object};
use crate::kubernetes::{Observer, Pod, shell_word};

const ADMISSION_KINDS: [&str; 2] = [
    "ValidatingWebhookConfiguration",
    "MutatingWebhookConfiguration",
];

/// The CRDs that have several versions, for which MetalLB has a conversion webhook.
const CONVERTED_CRDS: [&str; 2] = ["addresspools.metallb.io", "bgppeers.metallb.io"];

/// The configuration that FerroLB's manifest empties and its chart removes. MetalLB uses this name from 0.13.4 on.
const REPLACED_CONFIGURATION: &str = "metallb-webhook-configuration";

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn is_for_metallb(webhook: &Value) -> bool {
    let mut rules = items(&webhook["rules"]).iter();
    rules.any(|rule| items(&rule["apiGroups"]).contains(&json!("metallb.io")))
}

/// Without `is_preflight`, webhooks are no problem while MetalLB's controller serves them. Finds nothing that this account may not read.
pub(super) async fn leftover_webhooks(
    observer: &Observer,
    components: &Components,
    is_preflight: bool,
) -> Vec<Finding> {
    if !is_preflight && !has_our_controller(components) {
        return Vec::new();
    }
    let services = format!("/api/v1/namespaces/{}/services", observer.namespace);
    let configurations = join_all(ADMISSION_KINDS.map(async |kind| {
        let plural = format!("{}s", kind.to_lowercase());
        let path = format!("/apis/admissionregistration.k8s.io/v1/{plural}");
        (kind, observer.list(&path).await.unwrap_or_default())
    }));
    let crds = join_all(CONVERTED_CRDS.map(async |name| {
        let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}");
        (name, observer.get(&path).await.unwrap_or_default())
    }));
    let (Ok(services), configurations, crds) =
        tokio::join!(observer.list(&services), configurations, crds)
    else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    for (kind, all) in configurations {
        findings.extend(
            all.iter()
                .filter_map(|one| admission_webhooks(observer, components, kind, one, &services)),
        );
    }
    for (name, crd) in crds {
        if leads_to_controller(
            observer,
            components,
            &crd["spec"]["conversion"]["webhook"],
            &services,
        ) {
            findings.push(conversion_webhook(observer, name));
        }
    }
    // During a change to MetalLB, the webhooks are installed before MetalLB's controller has replaced FerroLB's.
    match pod_with_webhooks(components).filter(|_| !is_preflight) {
        Some(pod) if !pod.is_ready && findings.iter().any(Finding::is_error) => {
            vec![unready_metallb(observer, pod)]
        }
        Some(_) => Vec::new(),
        None => findings,
    }
}

/// A controller of MetalLB 0.13 or later, if possible a ready one.
fn pod_with_webhooks(components: &Components) -> Option<&Pod> {
    components
        .controllers()
        .filter(|controller| formats::of_metallb(controller) == Some(Format::Resources))
        .map(|controller| &controller.pod)
        .max_by_key(|pod| pod.is_ready)
}

fn unready_metallb(observer: &Observer, pod: &Pod) -> Finding {
    let why = suffix(pod.why_not_ready.as_deref().unwrap_or_default());
    let description = Description::error(
        Code::NoController,
        format!(
            "MetalLB's controller is not ready, so its webhooks block changes of custom resources{why}"
        ),
        "wait for the rollout; if it has stopped, see the Events and the log of the pod",
    );
    Finding::new(object("Pod", &observer.namespace, &pod.name), description)
}

fn has_our_controller(components: &Components) -> bool {
    components
        .controllers()
        .any(|controller| controller.state.version.is_some())
}

/// Whether a webhook's Service selects the controller's pods, or was deleted with the rest of MetalLB. MetalLB's operator has a
/// separate webhook server, which keeps working.
fn leads_to_controller(
    observer: &Observer,
    components: &Components,
    webhook: &Value,
    services: &[Value],
) -> bool {
    let target = &webhook["clientConfig"]["service"];
    let service = services
        .iter()
        .find(|service| service["metadata"]["name"] == target["name"]);
    let selects_controller = |service: &Value| {
        let selector = labels(&service["spec"]["selector"]);
        !selector.is_empty()
            && components.controllers().any(|controller| {
                let mut terms = selector.iter();
                terms.all(|(key, value)| controller.pod.labels.get(key) == Some(value))
            })
    };
    target["namespace"] == *observer.namespace && service.is_none_or(selects_controller)
}

/// # Manual: `leftover-webhook` (installation)
/// Cause: a webhook for `metallb.io` leads to the controller, but FerroLB serves no webhooks. An admission webhook then blocks every
/// change of a custom resource. The commands check this only if you may list the webhook configurations
///
/// Fix: run the command in the message
fn admission_webhooks(
    observer: &Observer,
    components: &Components,
    kind: &'static str,
    configuration: &Value,
    services: &[Value],
) -> Option<Finding> {
    let name = configuration["metadata"]["name"].as_str()?;
    let (leftovers, others): (Vec<&Value>, Vec<&Value>) = items(&configuration["webhooks"])
        .iter()
        .partition(|webhook| {
            is_for_metallb(webhook) && leads_to_controller(observer, components, webhook, services)
        });
    if leftovers.is_empty() {
        return None;
    }
    let target = format!(
        "{} {} {}",
        observer.flags,
        kind.to_lowercase(),
        shell_word(name)
    );
    // The name of MetalLB 0.13.0 to 0.13.3 is Kubebuilder's default, so other controllers may use the same configuration.
    let command = if others.is_empty() {
        format!("kubectl delete{target}")
    } else {
        let deletions = leftovers
            .iter()
            .map(|webhook| json!({"name": webhook["name"], "$patch": "delete"}));
        let patch = json!({"webhooks": deletions.collect::<Value>()});
        format!(
            "kubectl patch{target} -p {}",
            shell_word(&patch.to_string())
        )
    };
    let (severity, effect) = if leftovers
        .iter()
        .all(|webhook| webhook["failurePolicy"] == "Ignore")
    {
        (Severity::Warning, "they have no effect with FerroLB")
    } else if name == REPLACED_CONFIGURATION && !has_our_controller(components) {
        (
            Severity::Warning,
            "they block changes of custom resources if you replace only the images",
        )
    } else {
        (
            Severity::Error,
            "with FerroLB they block changes of custom resources",
        )
    };
    let description = Description::error(
        Code::LeftoverWebhook,
        format!(
            "{name} has webhooks for metallb.io that only MetalLB's controller serves, so {effect}"
        ),
        format!("remove the webhooks: {command}"),
    );
    Some(Finding::new(
        object(kind, "", name),
        Description {
            severity,
            ..description
        },
    ))
}

/// Only a warning, because the API server calls the webhook only for objects that are stored in another version.
fn conversion_webhook(observer: &Observer, crd: &str) -> Finding {
    let patch = r#"[{"op": "replace", "path": "/spec/conversion", "value": {"strategy": "None"}}]"#;
    let description = Description::warning(
        Code::LeftoverWebhook,
        format!(
            "{crd} has a conversion webhook that only MetalLB's controller serves, so with FerroLB requests for these custom resources can fail"
        ),
        format!(
            "apply FerroLB's metallb-native.yaml, or turn the webhook off: kubectl patch{} crd {crd} --type=json -p '{patch}'",
            observer.flags
        ),
    );
    Finding::new(object("CustomResourceDefinition", "", crd), description)
}
