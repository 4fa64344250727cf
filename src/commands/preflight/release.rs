//! The warnings about the state of the load balancer's Helm release.

use ferrolb_core::reason::{Code, Description, MANUAL};

use super::{WITHOUT_POD_SECURITY_POLICIES, is_at_least};
use crate::commands::shared::cluster::{Finding, object};
use crate::commands::shared::helm::Release;
use crate::kubernetes::shell_word;

/// Helm cannot upgrade a release with kinds of objects that this version of Kubernetes has removed.
pub(super) fn has_removed_kinds(release: &Release, kubernetes: &str) -> bool {
    release.secret_with_policies.is_some() && is_at_least(kubernetes, WITHOUT_POD_SECURITY_POLICIES)
}

/// # Manual: `release-failed` (installation)
/// Cause: `ferrolb preflight` found that the last Helm command for the load balancer's release has failed, or has not ended. Or the next
/// upgrade will fail, because the release has PodSecurityPolicies, which Kubernetes 1.25 has removed
///
/// Fix: after a failure, correct the cause that `helm history` shows, and upgrade again. If Helm was killed, first delete the Secret
/// of the pending revision. Remove PodSecurityPolicies from the release with Helm's plugin `mapkubeapis`
pub(super) fn failure(release: &Release) -> Option<Finding> {
    let (name, revision) = (&release.name, release.revision.as_ref().ok()?);
    let description = match &*revision.status {
        "failed" => Description::warning(
            Code::ReleaseFailed,
            format!("the Helm release {name} has failed, so it may be only partly applied"),
            "correct the cause that `helm history` shows, and upgrade again. The guide's commands avoid the field conflicts of Helm 4",
        ),
        status if revision.is_pending() => Description::warning(
            Code::ReleaseFailed,
            format!("the Helm release {name} is {status}, so Helm rejects an upgrade"),
            "wait until the other Helm command ends. If it was killed, save the output of `helm get values`, and delete this Secret",
        ),
        _ => return None,
    };
    let secret = object("Secret", &release.namespace, &revision.secret);
    Some(Finding::new(secret, description))
}

/// The warning for [`has_removed_kinds`]. Its advice suits every tool: Flux and others may uninstall the load balancer if the
/// release's history is deleted. `helm_flags` select the cluster.
pub(super) fn removed_kinds(
    release: &Release,
    kubernetes: &str,
    helm_flags: &str,
) -> Option<Finding> {
    let (namespace, name) = (&release.namespace, &release.name);
    let secret = release
        .secret_with_policies
        .as_ref()
        .filter(|_| has_removed_kinds(release, kubernetes))?;
    let description = Description::warning(
        Code::ReleaseFailed,
        format!(
            "the Helm release {name} has PodSecurityPolicies, which this version of Kubernetes has removed, so the upgrade will fail \
             with `no matches for kind \"PodSecurityPolicy\"`"
        ),
        format!(
            "install Helm's plugin mapkubeapis, and run `helm mapkubeapis{helm_flags} -n {} {}`, which changes only the stored release. \
             Do not uninstall the release: {MANUAL}/replace-with-other-tools.md#if-a-change-stalls",
            shell_word(namespace),
            shell_word(name)
        ),
    );
    Some(Finding::new(
        object("Secret", namespace, secret),
        description,
    ))
}
