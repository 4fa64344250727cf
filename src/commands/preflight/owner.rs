//! Finds out what has installed the load balancer, because only that tool may replace it.

use ferrolb_core::reason::{Code, MANUAL};

use crate::commands::shared::cluster::{Component, Components, Finding};
use crate::commands::shared::helm::ownership::{INSTANCE, is_marked_by_argo_cd};
use crate::commands::shared::helm::{FLUX_RELEASE, Installed, Release, Revision};
use crate::kubernetes::DEFAULT_NAMESPACE;

pub(super) const OTHER_NAMESPACE: &str = "replace-metallb.md#in-another-namespace";

pub(super) const OTHER_TOOLS: &str = "replace-with-other-tools.md";

/// Labels and annotations with which a tool marks the objects that it would restore, and the name of that tool.
const MARKS: [(&str, &str); 3] = [
    (FLUX_RELEASE, "Flux"),
    ("kustomize.toolkit.fluxcd.io/name", "Flux"),
    ("objectset.rio.cattle.io/owner-name", "k3s or Rancher"),
];

/// The first minor release of MetalLB 0 that is configured by custom resources.
const WITH_CUSTOM_RESOURCES: u32 = 13;

pub(super) enum Owner<'a> {
    Kubectl,
    Helm(&'a Release, &'a Revision),
    /// A tool of the page [`OTHER_TOOLS`], with a clause that names it.
    Tool(String),
    /// Why FerroLB's manifests or chart cannot simply be applied.
    Other(String),
}

/// Whether MetalLB 0.13 or later runs.
pub(super) fn is_later_metallb(components: &Components) -> bool {
    components
        .iter()
        .filter_map(Component::metallb_release)
        .any(|minor| minor >= WITH_CUSTOM_RESOURCES)
}

pub(super) fn of(installed: &Installed) -> Owner<'_> {
    if installed.speakers.is_null() {
        return Owner::Other("there is no DaemonSet of speakers".to_owned());
    }
    if is_marked_by_argo_cd(&installed.speakers) {
        return Owner::Tool("Argo CD manages the load balancer".to_owned());
    }
    if let Some((_, tool)) = MARKS.iter().find(|(key, _)| installed.mark(key).is_some()) {
        return Owner::Tool(format!("{tool} manages the load balancer"));
    }
    if let Some(kind) = installed.speakers["metadata"]["ownerReferences"][0]["kind"].as_str() {
        return Owner::Other(format!(
            "an operator manages the load balancer, through an object of kind {kind}"
        ));
    }
    if installed.has_parent_chart() {
        return Owner::Tool("the load balancer is part of another Helm chart".to_owned());
    }
    match &installed.release {
        Some(release) => match &release.revision {
            Ok(revision) => Owner::Helm(release, revision),
            Err(why) => Owner::Other(why.to_string()),
        },
        None if installed.mark(INSTANCE).is_some() => Owner::Tool(
            "a tool such as Argo CD has applied the load balancer, without a Helm release"
                .to_owned(),
        ),
        None => Owner::Kubectl,
    }
}

/// The manifests bind their roles to the ServiceAccounts `controller` and `speaker` of the default namespace, and help no others.
pub(super) fn adapt_advice(installed: &Installed, findings: &mut [Finding]) {
    let about_rbac = findings
        .iter_mut()
        .filter(|finding| finding.is_any(&[Code::SlowFailover, Code::NoPermission]));
    for finding in about_rbac {
        if installed.release_name().is_some() {
            let value = if finding.is(Code::SlowFailover) {
                "deadNodes.enabled"
            } else {
                "rbac.create"
            };
            finding.fix = format!(
                "upgrade to FerroLB's chart, which adds the permission unless the value {value} is false"
            );
        } else if installed.namespace() != DEFAULT_NAMESPACE {
            finding.fix = format!(
                "{}, after changing its namespace: {MANUAL}/{OTHER_NAMESPACE}",
                finding.fix
            );
        }
    }
}
