//! Finds the RBAC permissions that controller and speaker lack.

use ferrolb_compat::Format;
use ferrolb_core::config::Config;
use ferrolb_core::controller::Controller;
use ferrolb_core::reason::{Code, Description};

use super::{Components, Finding, object};
use crate::kubernetes::{Observer, Pod};

/// The required permissions. Each entry has whether it is for the speaker, the verb, and the resources, of which any one is enough.
const PERMISSIONS: [(bool, &str, &[&str]); 9] = [
    (false, "watch", &["services"]),
    (false, "update", &["services/status"]),
    (false, "create", &["events"]),
    (false, "watch", &["namespaces"]),
    (true, "watch", &["services"]),
    (true, "watch", &["nodes"]),
    (
        true,
        "watch",
        &["endpointslices.discovery.k8s.io", "endpoints"],
    ),
    (true, "create", &["events"]),
    (true, "list", &["pods"]),
];

/// These resources are only needed in the namespace of the load balancer.
const NAMESPACED: [&str; 4] = ["pods", "configmaps", "ipaddresspools.metallb.io", "secrets"];

/// Whether a component needs a resource with its options and the active configuration. The RBAC of MetalLB 0.12 has no namespaces, and
/// that of minikube's add-on no pods.
fn uses(controller: &Controller, pod: &Pod, resource: &str) -> bool {
    match resource {
        "namespaces" => controller.config().is_some_and(Config::needs_namespaces),
        "pods" => pod.lists_speakers(),
        "secrets" => {
            let source = controller.active_source();
            let resources = source.and_then(|source| source.resources.as_deref());
            let mut resources = resources.into_iter().flatten();
            resources.any(|peer| peer["spec"]["passwordSecret"]["name"].is_string())
        }
        _ => true,
    }
}

/// # Errors
/// The API server rejects the access review.
///
/// # Manual: `no-permission` (installation)
/// Cause: a ServiceAccount lacks an RBAC permission that the controller or the speaker needs. `ferrolb preflight` always checks this,
/// `ferrolb status` only if there is another problem
///
/// Fix: apply the RBAC rules of FerroLB's manifest
pub(crate) async fn missing_permissions(
    observer: &Observer,
    components: &Components,
    controller: &Controller,
) -> anyhow::Result<Vec<Finding>> {
    let config = controller.config();
    let sources: &[&'static [&'static str]] = match config.map(|config| config.format) {
        Some(Format::Resources) => &[&["ipaddresspools.metallb.io"], &["secrets"]],
        Some(Format::ConfigMap) => &[&["configmaps"]],
        None => &[],
    };
    let of_both = |source: &&'static [&'static str]| {
        [false, true].map(|is_speaker| (is_speaker, "watch", *source))
    };
    let needed = PERMISSIONS
        .into_iter()
        .chain(sources.iter().flat_map(of_both));
    let mut problems = Vec::new();
    for (is_speaker, verb, resources) in needed {
        let mut pods = components.iter().map(|component| &component.pod);
        let pod = pods.find(|pod| pod.is_speaker == is_speaker);
        let Some(pod) = pod.filter(|pod| uses(controller, pod, resources[0])) else {
            continue;
        };
        let mut is_permitted = false;
        for resource in resources {
            let namespace = NAMESPACED
                .contains(resource)
                .then_some(&*observer.namespace);
            let answer = observer.is_permitted(&pod.account, verb, resource, namespace);
            is_permitted |= answer.await?;
        }
        if !is_permitted {
            let resource = resources[0];
            problems.push(Finding::new(
                object("ServiceAccount", &observer.namespace, &pod.account),
                Description::error(
                    Code::NoPermission,
                    format!("cannot {verb} {resource}"),
                    "apply the roles of FerroLB's manifest",
                ),
            ));
        }
    }
    Ok(problems)
}
