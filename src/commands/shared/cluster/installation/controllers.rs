//! What is wrong with the controller's pods: none is ready, one cannot start, or several of MetalLB's run.

use std::collections::BTreeMap;

use ferrolb_core::reason::{Code, Description, Severity};
use ferrolb_core::text::{list, suffix};
use serde_json::Value;

use super::{SEE_POD, refusal, repair_image_pull, why_not_ready};
use crate::commands::shared::cluster::nodes::Nodes;
use crate::commands::shared::cluster::{Component, Components, Finding, object};
use crate::kubernetes::{Observer, shell_word};

const REPEAT_ROLLOUT: &str =
    "If a switch or an upgrade has stopped at this pod, repeat those commands";

pub(in crate::commands::shared::cluster) async fn findings(
    observer: &Observer,
    nodes: &Nodes,
    components: &Components,
) -> Vec<Finding> {
    let (namespace, name) = (&observer.namespace, components.workload("controller"));
    let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments/{name}");
    // Not every user may read Deployments.
    let deployment = observer.get(&path).await.unwrap_or_default();
    let of_deployment =
        |description| Finding::new(object("Deployment", namespace, &name), description);

    if !components
        .controllers()
        .any(|controller| controller.pod.is_ready)
    {
        let description = none_is_ready(observer, nodes, components, &deployment).await;
        let mut finding = of_deployment(description);
        finding.is_stopped_metallb =
            is_scaled_to_zero(&deployment) && has_metallb_speakers(components);
        return vec![finding];
    }
    let mut findings = failing_pods(observer, nodes, components).await;
    findings.extend(refused_pod(&deployment).map(of_deployment));
    findings.extend(several_of_metallb(components).map(of_deployment));
    findings
}

/// # Manual: `no-controller` (installation)
/// Cause: no controller pod is ready, none renews the Lease, or the controller is scaled to 0; the message has the cause from the pod's
/// status or log. For `preflight` and `status --save-baseline`, MetalLB's controller at 0 replicas is only a warning
///
/// Fix: see the pod's Events and log. If MetalLB's controller is scaled to 0, the switch starts FerroLB's
async fn none_is_ready(
    observer: &Observer,
    nodes: &Nodes,
    components: &Components,
    deployment: &Value,
) -> Description {
    let (why, advice) = match components.controllers().next() {
        _ if is_scaled_to_zero(deployment) => return scaled_to_zero(observer, components),
        Some(controller) => why_not_ready(observer, nodes, &controller.pod, true).await,
        None => (refusal(observer, "controller").await, SEE_POD.to_owned()),
    };
    let message = format!(
        "no controller is ready, so no Service gets an address{}",
        suffix(&why)
    );
    Description::error(Code::NoController, message, advice)
}

fn is_scaled_to_zero(deployment: &Value) -> bool {
    deployment["spec"]["replicas"] == 0
}

/// Without a controller pod, the speakers show which product is installed.
fn has_metallb_speakers(components: &Components) -> bool {
    components
        .speakers()
        .any(|speaker| speaker.is_metallb() || speaker.metallb_release().is_some())
}

fn scaled_to_zero(observer: &Observer, components: &Components) -> Description {
    if has_metallb_speakers(components) {
        return Description::error(
            Code::NoController,
            "MetalLB's controller is scaled to 0 replicas, so no Service gets an address",
            "switch to FerroLB with the commands that `ferrolb preflight` prints, which start FerroLB's controller. Before 0.14, scale \
             MetalLB's controller up only if no Service is pending, because it can give an IP in use to such a Service when it starts",
        );
    }
    Description::error(
        Code::NoController,
        "the controller is scaled to 0 replicas, so no Service gets an address",
        format!(
            "kubectl{} scale -n {} deployment/{} --replicas=1",
            observer.flags,
            shell_word(&observer.namespace),
            components.workload("controller")
        ),
    )
}

/// For the checks before a switch, which starts FerroLB's controller whether MetalLB's runs or not.
pub(crate) fn tolerate_stopped_metallb(findings: &mut [Finding]) {
    for finding in findings {
        if finding.is_stopped_metallb {
            finding.severity = Severity::Warning;
        }
    }
}

/// # Manual: `controller-cannot-start` (installation)
/// Cause: a controller is ready, but another controller pod cannot be created, scheduled or started, for example because its image
/// cannot be pulled. A rollout does not get past that pod
///
/// Fix: correct the cause that the message names, and repeat the commands of the switch or the upgrade. If you add
/// [a registry's credentials](install.md#a-private-registry), first delete the waiting pod, because only a new pod gets them
async fn failing_pods(observer: &Observer, nodes: &Nodes, components: &Components) -> Vec<Finding> {
    let mut findings = Vec::new();
    for Component { pod, .. } in components.controllers() {
        if pod.cannot_start {
            let (why, _) = why_not_ready(observer, nodes, pod, true).await;
            let repair = if pod.cannot_pull_image() {
                repair_image_pull(observer, pod)
            } else {
                "correct that cause".to_owned()
            };
            let description = Description::warning(
                Code::ControllerCannotStart,
                format!(
                    "this controller pod with the image {} cannot start{}",
                    pod.image,
                    suffix(&why)
                ),
                format!("{repair}. {REPEAT_ROLLOUT}"),
            );
            let about = object("Pod", &observer.namespace, &pod.name);
            findings.push(Finding::new(about, description));
        }
    }
    findings
}

/// The Deployment has this condition for as long as a quota or an admission policy rejects one of its pods.
fn refused_pod(deployment: &Value) -> Option<Description> {
    let failure = deployment["status"]["conditions"]
        .as_array()?
        .iter()
        .find(|condition| condition["type"] == "ReplicaFailure" && condition["status"] == "True")?;
    Some(Description::warning(
        Code::ControllerCannotStart,
        format!(
            "Kubernetes refuses to create a controller pod: {}",
            failure["message"].as_str()?
        ),
        "correct the pod template, or the quota or admission policy that the message names",
    ))
}

/// # Manual: `two-controllers` (installation)
/// Cause: several controllers of MetalLB run. MetalLB has no leader election, so they can give one IP to two Services, or undo each
/// other's assignments. That is expected for a few seconds in MetalLB's own rollouts
///
/// Fix: finish the switch with [the guide's block](replace-metallb.md#if-the-switch-stalls), or scale the Deployment to one replica
fn several_of_metallb(components: &Components) -> Option<Description> {
    // Controllers of different classes serve different Services, and one that only serves webhooks assigns nothing.
    let mut by_class: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for controller in components.controllers() {
        let pod = &controller.pod;
        let runs_metallb =
            controller.is_metallb() || pod.is_ready && controller.metallb_release().is_some();
        if runs_metallb && pod.flag("webhook-mode") != Some("onlywebhook") {
            let class = pod.flag("lb-class").unwrap_or_default();
            by_class.entry(class).or_default().push(&pod.name);
        }
    }
    let pods = by_class.into_values().find(|pods| pods.len() > 1)?;
    Some(Description::warning(
        Code::TwoControllers,
        format!(
            "several controllers of MetalLB run without leader election, so they can give one IP to two Services: {}",
            list(&pods)
        ),
        "if this lasts, finish the switch with the commands that `ferrolb preflight` prints, or scale the Deployment to one replica",
    ))
}
