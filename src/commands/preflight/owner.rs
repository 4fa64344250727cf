//! Finds out what has installed the load balancer, because only that tool may replace it.

use ferrolb_compat::names::DEFAULT_CONFIG_MAP;
use ferrolb_core::reason::{Code, MANUAL};
use serde_json::Value;

use super::installed_chart::InstalledChart;
use super::release::{Release, Revision};
use crate::commands::shared::cluster::chart_config_map::{CHART, INSTANCE, is_marked_by_argo_cd};
use crate::commands::shared::cluster::{Component, Components, Finding, by_name};
use crate::kubernetes::{DEFAULT_NAMESPACE, Observer};

pub(super) const OTHER_NAMESPACE: &str = "replace-metallb.md#in-another-namespace";

pub(super) const OTHER_TOOLS: &str = "replace-with-other-tools.md";

/// Flux sets this label to the name of the HelmRelease.
pub(super) const FLUX_RELEASE: &str = "helm.toolkit.fluxcd.io/name";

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
    /// With the name of the release.
    Helm(&'a str, &'a Revision),
    /// A tool of the page [`OTHER_TOOLS`], with a clause that names it.
    Tool(String),
    /// Why FerroLB's manifests or chart cannot simply be applied.
    Other(String),
}

/// The objects that show how the load balancer was installed. An object that does not exist is `null`.
pub(super) struct Installed {
    /// The DaemonSet.
    pub(super) speakers: Value,
    pub(super) config_map_name: String,
    pub(super) config_map: Value,
    pub(super) release: Option<Release>,
    pub(super) chart: InstalledChart,
    /// Whether MetalLB 0.13 or later runs.
    pub(super) is_later_metallb: bool,
}

impl Installed {
    pub(super) async fn read(observer: &Observer, components: &Components) -> anyhow::Result<Self> {
        let speakers =
            by_name::workload(observer, "daemonsets", &components.workload("speaker")).await?;
        let config_map_name = components
            .controllers()
            .chain(components.speakers())
            .next()
            .map_or(DEFAULT_CONFIG_MAP, |component| component.pod.config_map());
        let config_map = by_name::config_map(observer, config_map_name).await?;
        let marked = if speakers.is_null() {
            &config_map
        } else {
            &speakers
        };
        let chart = InstalledChart::of(marked);
        let release = Release::of(observer, marked, &chart).await;
        Ok(Self {
            speakers,
            config_map_name: config_map_name.to_owned(),
            config_map,
            release,
            chart,
            is_later_metallb: components
                .iter()
                .filter_map(Component::metallb_release)
                .any(|minor| minor >= WITH_CUSTOM_RESOURCES),
        })
    }

    pub(super) fn mark(&self, key: &str) -> Option<&str> {
        ["labels", "annotations"]
            .into_iter()
            .find_map(|map| self.speakers["metadata"][map][key].as_str())
    }

    /// The name with which Helm or another tool has rendered the chart.
    pub(super) fn release_name(&self) -> Option<&str> {
        match &self.release {
            Some(release) => Some(&release.name),
            None => self.mark(CHART).and(self.mark(INSTANCE)),
        }
    }

    /// The name of the release's chart. If the release cannot be read, that is the name in the speakers' label.
    pub(super) fn chart_name(&self) -> &str {
        let release = self.release.as_ref();
        match release.and_then(|release| release.revision.as_ref().ok()) {
            Some(revision) => &revision.chart,
            None => &self.chart.name,
        }
    }

    /// Without a readable release, as with Argo CD, only an alias shows that there is a parent chart.
    pub(super) fn has_parent_chart(&self) -> bool {
        self.chart.is_alias() || self.release.as_ref().is_some_and(Release::has_parent_chart)
    }

    pub(super) fn has_removed_kinds(&self, kubernetes: &str) -> bool {
        self.release
            .as_ref()
            .is_some_and(|release| release.has_removed_kinds(kubernetes))
    }

    pub(super) fn owner(&self) -> Owner<'_> {
        if self.speakers.is_null() {
            return Owner::Other("there is no DaemonSet of speakers".to_owned());
        }
        if is_marked_by_argo_cd(&self.speakers) {
            return Owner::Tool("Argo CD manages the load balancer".to_owned());
        }
        if let Some((_, tool)) = MARKS.iter().find(|(key, _)| self.mark(key).is_some()) {
            return Owner::Tool(format!("{tool} manages the load balancer"));
        }
        if let Some(kind) = self.speakers["metadata"]["ownerReferences"][0]["kind"].as_str() {
            return Owner::Other(format!(
                "an operator manages the load balancer, through an object of kind {kind}"
            ));
        }
        if self.has_parent_chart() {
            return Owner::Tool("the load balancer is part of another Helm chart".to_owned());
        }
        match &self.release {
            Some(Release { name, revision, .. }) => match revision {
                Ok(revision) => Owner::Helm(name, revision),
                Err(why) => Owner::Other(why.to_string()),
            },
            None if self.mark(INSTANCE).is_some() => Owner::Tool(
                "a tool such as Argo CD has applied the load balancer, without a Helm release"
                    .to_owned(),
            ),
            None => Owner::Kubectl,
        }
    }

    /// The manifests bind their roles to the ServiceAccounts `controller` and `speaker` of the default namespace, and help no others.
    pub(super) fn adapt_advice(&self, findings: &mut [Finding], namespace: &str) {
        let about_rbac = findings
            .iter_mut()
            .filter(|finding| finding.is_any(&[Code::SlowFailover, Code::NoPermission]));
        for finding in about_rbac {
            if self.release_name().is_some() {
                let value = if finding.is(Code::SlowFailover) {
                    "deadNodes.enabled"
                } else {
                    "rbac.create"
                };
                finding.fix = format!(
                    "upgrade to FerroLB's chart, which adds the permission unless the value {value} is false"
                );
            } else if namespace != DEFAULT_NAMESPACE {
                finding.fix = format!(
                    "{}, after changing its namespace: {MANUAL}/{OTHER_NAMESPACE}",
                    finding.fix
                );
            }
        }
    }
}
