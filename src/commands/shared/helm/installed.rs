//! Reads the objects that show which chart and which release have installed the load balancer.

use ferrolb_core::view::ObjectKey;
use serde_json::{Value, json};

use super::chart::InstalledChart;
use super::ownership::{
    CHART, FLUX_RELEASE, INSTANCE, deleting_release, is_marked_by_argo_cd, owning_release,
    tracking_application,
};
use super::{ChartValues, Names, Release, Revision};
use crate::commands::shared::cluster::backends::text;
use crate::commands::shared::cluster::{Components, by_name};
use crate::commands::shared::files::{Destination, Tool, is_own_chart};
use crate::kubernetes::{Observer, Pod};

/// An object that does not exist, or that this account may not list, is `null`.
pub(crate) struct Installed {
    /// The DaemonSet.
    pub(crate) speakers: Value,
    /// The Deployment.
    pub(super) controller: Value,
    pub(crate) config_key: ObjectKey,
    pub(crate) config_map: Value,
    pub(crate) pods: Vec<Pod>,
    /// The object whose labels and annotations stand for the whole installation.
    marked: Value,
    pub(crate) release: Option<Release>,
    pub(crate) chart: InstalledChart,
}

impl Installed {
    /// `pods` are those of the load balancer. `components` need to have only its controllers.
    ///
    /// # Errors
    /// The ConfigMap cannot be read.
    pub(crate) async fn read(
        observer: &Observer,
        pods: Vec<Pod>,
        components: &Components,
    ) -> anyhow::Result<Self> {
        let workload = async |plural, component| {
            let name = Pod::workload_of(pods.iter(), component);
            by_name::workload(observer, plural, &name)
                .await
                .unwrap_or_default()
        };
        let speakers = workload("daemonsets", "speaker").await;
        let controller = workload("deployments", "controller").await;
        let config_key = ObjectKey::new(&observer.namespace, Pod::config_map_of(&pods));
        let config_map = by_name::config_map(observer, config_key.name()).await?;
        let marked = [&speakers, &controller]
            .into_iter()
            .find(|workload| !workload.is_null())
            .cloned()
            .unwrap_or_else(|| in_place_of_workloads(&config_map, &pods));
        let chart = InstalledChart::of(&marked, components);
        let release = Release::of(observer, &marked, &chart).await;
        Ok(Self {
            speakers,
            controller,
            config_key,
            config_map,
            pods,
            marked,
            release,
            chart,
        })
    }

    pub(crate) fn namespace(&self) -> &str {
        self.config_key.namespace()
    }

    /// The name of a component's Deployment or DaemonSet.
    pub(crate) fn workload(&self, component: &str) -> String {
        Pod::workload_of(self.pods.iter(), component)
    }

    /// A label or an annotation of the workloads.
    pub(crate) fn mark(&self, key: &str) -> Option<&str> {
        ["labels", "annotations"]
            .into_iter()
            .find_map(|map| self.marked["metadata"][map][key].as_str())
    }

    /// The name with which Helm or another tool has rendered the chart. `None` if no chart is installed.
    pub(crate) fn release_name(&self) -> Option<&str> {
        match &self.release {
            Some(release) => Some(&release.name),
            None => self.mark(CHART).and(self.mark(INSTANCE)),
        }
    }

    /// `None` if there is no Helm release, as with Argo CD, or if it cannot be read.
    pub(crate) fn revision(&self) -> Option<&Revision> {
        self.release.as_ref()?.revision.as_ref().ok()
    }

    /// The name of the release's chart. If the release cannot be read, that is the name in the speakers' label.
    pub(crate) fn chart_name(&self) -> &str {
        self.revision()
            .map_or(&self.chart.name, |revision| &revision.chart)
    }

    /// Without a readable release, only an alias shows that there is a parent chart.
    pub(crate) fn has_parent_chart(&self) -> bool {
        self.revision()
            .map_or(self.chart.is_renamed(), Revision::is_of_parent_chart)
    }

    /// Whether a parent chart may have rendered the workloads, although nothing shows one. Argo CD leaves the release as Helm has stored it.
    pub(crate) fn may_have_unknown_parent(&self) -> bool {
        self.revision().is_none() || is_marked_by_argo_cd(&self.marked)
    }

    /// Whether the workloads have the label with the chart's name.
    pub(crate) fn has_chart_label(&self) -> bool {
        self.mark(CHART).is_some_and(|label| !label.is_empty())
    }

    /// Which part of the release's values reaches the load balancer's chart.
    pub(crate) fn destination(&self) -> Destination {
        match (self.revision(), self.release_name()) {
            (Some(revision), _) => Destination::Below {
                keys: revision.keys.clone(),
                may_be_outdated: self.may_have_unknown_parent(),
            },
            (None, Some(_)) => {
                Destination::Either(self.has_chart_label().then(|| self.chart.name.clone()))
            }
            (None, None) => Destination::Anywhere,
        }
    }

    /// The name with which the chart was rendered. Unlike [`Installed::release_name`], this is never that of an Application: Argo CD can
    /// overwrite the label, but leaves the selector and the pods' labels as they are.
    pub(super) fn instance(&self) -> Option<&str> {
        let of_pods = || {
            let mut pods = self.pods.iter();
            pods.find_map(|pod| Some(pod.labels.get(INSTANCE)?.as_str()))
        };
        let of_selector = self.marked["spec"]["selector"]["matchLabels"][INSTANCE]
            .as_str()
            .or_else(of_pods)
            .filter(|_| self.release.is_none());
        let release = self.release_name()?;
        Some(of_selector.unwrap_or(release))
    }

    /// The name of the HelmRelease, the Application or the HelmChart with which this tool has installed the workloads. k3s leaves no mark,
    /// but names the release after its HelmChart.
    pub(super) fn installer(&self, tool: Tool) -> Option<&str> {
        match tool {
            Tool::Flux => self.mark(FLUX_RELEASE),
            Tool::ArgoCd => tracking_application(&self.marked),
            Tool::K3s => self.release_name(),
        }
    }

    /// Whether the object of a tool is the [installer](Installed::installer). Its namespace does not count, because Kustomize can override it.
    pub(crate) fn is_installed_by(&self, tool: Tool, object_name: &str) -> bool {
        self.installer(tool) == Some(object_name)
    }

    /// The names of the objects after an upgrade. `None` if no chart is installed.
    pub(crate) fn names<'a>(&'a self, values: &'a ChartValues) -> Option<Names<'a>> {
        Some(Names::new(self.instance()?, values))
    }

    /// Whether the load balancer's chart renders this object.
    pub(crate) fn owns(&self, object: &Value) -> bool {
        owning_release(object, &self.marked).is_some_and(|owner| self.release_name() == Some(owner))
    }

    /// Whether an upgrade deletes this object, unless the values make the chart render it again.
    pub(super) fn would_delete(&self, object: &Value) -> bool {
        deleting_release(object, &self.marked)
            .is_some_and(|owner| self.release_name() == Some(owner))
    }
}

/// Without the workloads, the ConfigMap has their marks, unless it is an `existingConfigMap`, which another chart can make. The pods have
/// only the name of the release.
fn in_place_of_workloads(config_map: &Value, pods: &[Pod]) -> Value {
    let has_default_name =
        Pod::workload_of(pods.iter(), "") == format!("{}-", text(&config_map["metadata"]["name"]));
    let is_of_own_chart = config_map["metadata"]["labels"][CHART]
        .as_str()
        .is_none_or(|chart| has_default_name || is_own_chart(chart));
    if is_of_own_chart && owning_release(config_map, &Value::Null).is_some() {
        return config_map.clone();
    }
    match pods.iter().find_map(|pod| pod.labels.get(INSTANCE)) {
        Some(release) => json!({"metadata": {"labels": {CHART: "", INSTANCE: release}}}),
        None => Value::Null,
    }
}
