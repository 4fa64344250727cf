//! Compares what identifies a release in Flux, Argo CD or k3s with the installed release. After a change of that, the tool does not
//! upgrade the release, but uninstalls it or installs a second one.

use ferrolb_core::reason::{Code, Description, MANUAL, Severity};

use super::Installed;
use super::ownership::FLUX_NAMESPACE;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{
    Chart, FLUX_BUILD, FluxObjects, OWN_CHARTS, Release, Tool, has_variable, own_chart_at,
};
use crate::kubernetes::Observer;

pub(crate) const FLUX_UNINSTALLS: &str = "Flux 2.2 and later uninstalls the release, which stops all speakers, and from MetalLB 0.13 on deletes the pools";

/// Helm's limit for the name of a release.
const MAX_RELEASE_NAME: usize = 53;

/// Flux keeps this many characters of a longer name, and appends a hash.
const KEPT_OF_LONG_NAME: usize = 40;

/// A change for which the tool would install the load balancer anew.
pub(crate) struct Reinstallation {
    pub(crate) description: Description,
    /// Whether the object and the cluster's release prove the change. Otherwise `plan` says `not checked`, so that the user can go on.
    pub(crate) is_certain: bool,
    /// Whether the object may instead be that of an additional release, beside an installed one that the input lacks.
    pub(crate) may_be_additional: bool,
}

/// The fields of a HelmRelease, an Application or a HelmChart that identify its release. An absent field is empty.
pub(crate) struct Identity {
    pub(crate) tool: Tool,
    title: String,
    /// The name of the object.
    name: String,
    /// The namespaces that a HelmRelease may get. Empty if that is unknown.
    namespaces: Vec<String>,
    release_name: String,
    has_stated_release_name: bool,
    target_namespace: String,
    storage_namespace: String,
    /// The name of a HelmRelease's chart, if that is known. A `chartRef` can lead to several.
    charts: Vec<String>,
    /// Where the name comes from, if a HelmRelease does not state it. Such a name is only the end of a URL, so the chart may have another.
    chart_location: Option<&'static str>,
    /// A HelmRelease's `spec.chart.kind`, if FerroLB does not know that kind.
    unknown_chart_kind: Option<String>,
    /// Whether Flux upgrades the release even if the chart's name changes.
    may_change_chart: bool,
    /// Whether an absent field is absent in the cluster too. A patch has only some fields, and can add others.
    pub(crate) has_all_fields: bool,
}

impl Identity {
    /// `group` has the release. `None` for a HelmChartConfig.
    pub(crate) fn of<'i>(
        release: &Release<'i>,
        group: &'i Group,
        others: &FluxObjects<'i>,
    ) -> Option<Self> {
        let (tool, (_, object)) = (release.tool()?, release.object());
        let mut namespaces = others.namespaces_of(group, release);
        // Only Flux marks the workloads with the namespace of its object.
        namespaces.retain(|_| tool == Tool::Flux);
        let charts = match release.chart() {
            _ if tool != Tool::Flux => Vec::new(),
            // In an OCI repository, the name can have a path.
            Chart::Packaged(chart) => Vec::from_iter(chart.rsplit('/').next()),
            Chart::Referenced(_) => Vec::from_iter(others.charts_of(group, release)),
            Chart::AtUrl(url) => Vec::from_iter(own_chart_at(url)),
            Chart::InGit(_) | Chart::OfUnknownKind { .. } | Chart::Manifests | Chart::Unnamed => {
                Vec::new()
            }
        };
        let target_namespace = match tool {
            Tool::ArgoCd => object.text(&["spec", "destination", "namespace"]),
            Tool::Flux | Tool::K3s => release.field("targetNamespace"),
        };
        Some(Self {
            tool,
            title: release.title(),
            name: release.object_name().to_owned(),
            namespaces: namespaces.into_iter().map(str::to_owned).collect(),
            release_name: release.name(),
            has_stated_release_name: !release.field("releaseName").is_empty(),
            target_namespace: target_namespace.to_owned(),
            storage_namespace: release.field("storageNamespace").to_owned(),
            charts: charts
                .into_iter()
                .filter(|chart| !has_variable(chart))
                .map(str::to_owned)
                .collect(),
            chart_location: match release.chart() {
                Chart::Referenced(_) => Some("the object of spec.chartRef"),
                Chart::AtUrl(_) => Some("spec.chart.spec.url"),
                _ => None,
            },
            unknown_chart_kind: match release.chart() {
                Chart::OfUnknownKind { kind, .. } => Some(kind.to_owned()),
                _ => None,
            },
            may_change_chart: object.text(&["spec", "upgrade", "chartNameChangeStrategy"])
                == "InPlaceUpdate",
            has_all_fields: !release.is_partial(),
        })
    }

    /// Whether this is a HelmRelease whose chart's name is known.
    pub(crate) fn names_chart(&self) -> bool {
        !self.charts.is_empty()
    }

    /// See [`Installed::is_installed_by`].
    pub(crate) fn has_installed(&self, installed: &Installed) -> bool {
        installed.is_installed_by(self.tool, &self.name)
    }

    /// Whether this may be the object that has installed the workloads, so that its tool does not prune that one.
    pub(crate) fn keeps_object(&self, installed: &Installed) -> bool {
        has_variable(&self.name)
            || self.has_installed(installed) && self.other_namespace(installed).is_none()
    }

    /// The change of the object's own name or namespace. It matters unless another object of the tool [stays](Identity::keeps_object).
    pub(crate) fn moved_object(&self, installed: &Installed) -> Option<Reinstallation> {
        let current = installed.installer(self.tool)?;
        if self.keeps_object(installed) {
            return None;
        }
        let (severity, change) = match (self.other_namespace(installed), self.tool) {
            // A file often has a namespace that its kustomization overrides.
            (Some([current, next]), _) if self.has_installed(installed) => (
                Severity::Warning,
                format!("moves from the namespace {current} to {next}"),
            ),
            (_, Tool::Flux) => (
                Severity::Error,
                format!("takes the place of the HelmRelease {current}"),
            ),
            (_, Tool::ArgoCd) => (
                Severity::Error,
                format!("takes the place of the Application {current}"),
            ),
            (_, Tool::K3s) => (
                Severity::Error,
                format!("has another name than the installed release {current}"),
            ),
        };
        let effect = match self.tool {
            Tool::Flux => format!("When it prunes the old HelmRelease, {FLUX_UNINSTALLS}"),
            Tool::ArgoCd => "Argo CD can delete the load balancer with the old Application, or start a second one".to_owned(),
            Tool::K3s => "k3s installs a second load balancer, and uninstalls the running one when its HelmChart is deleted".to_owned(),
        };
        let if_intended = match self.tool {
            Tool::Flux => how_to_move(installed),
            Tool::ArgoCd | Tool::K3s => format!(
                "if the name has not changed, or if you intend the rename and accept its effect, check the plain values instead: {MANUAL}/helm-values.md#what-identifies-a-release"
            ),
        };
        let description = Description {
            code: Code::ChartName,
            severity,
            message: format!("{} {change}. {effect}", self.title),
            advice: format!(
                "{}; {if_intended}",
                self.undo_edit("the name or the namespace")
            ),
        };
        Some(Reinstallation {
            description,
            is_certain: false,
            may_be_additional: true,
        })
    }

    /// The namespace in Flux's label, and the one that this HelmRelease gets instead.
    fn other_namespace<'a>(&'a self, installed: &'a Installed) -> Option<[&'a str; 2]> {
        let current = installed.mark(FLUX_NAMESPACE)?;
        let mut namespaces = self.namespaces.iter();
        let may_stay = namespaces.any(|next| next == current || has_variable(next));
        Some([current, self.namespaces.first()?]).filter(|_| !may_stay)
    }

    /// The change of the name of a HelmRelease's chart.
    pub(crate) fn renamed_chart(&self, installed: &Installed) -> Option<Reinstallation> {
        let current = installed.chart_name();
        let next = self.charts.iter().find(|next| *next != current)?;
        let keep = match self.chart_location {
            Some(location) => format!("keep {current} as the chart's name in {location}"),
            None => format!("keep `chart: {current}`"),
        };
        // FerroLB's chart under the name of a parent chart would delete the parent's own objects.
        let which_chart = match installed.has_parent_chart() {
            true => "change only the dependency of that parent chart".to_owned(),
            false if OWN_CHARTS.contains(&current) => format!(
                "use FerroLB's chart under that name, which `release/build files` packs as {current}-{}.tgz",
                crate::BUILD_VERSION
            ),
            false => "use a copy of FerroLB's chart with that name".to_owned(),
        };
        let description = Description::error(
            Code::ChartName,
            format!(
                "{} changes the chart's name from {current} to {next}, so {FLUX_UNINSTALLS}",
                self.title
            ),
            format!(
                "{keep}, and {which_chart}; {}: {}",
                self.check_built_output("the chart"),
                keep_name_guide()
            ),
        );
        (!self.may_change_chart).then_some(Reinstallation {
            description,
            // A URL need not end with the chart's name, and the label of the workloads lacks the name of a parent chart.
            is_certain: self.chart_location.is_none() && installed.revision().is_some(),
            may_be_additional: false,
        })
    }

    /// The warning for a HelmRelease whose chart FerroLB cannot find.
    pub(crate) fn unknown_chart(&self, installed: &Installed) -> Option<Reinstallation> {
        let kind = self.unknown_chart_kind.as_ref()?;
        let description = Description::warning(
            Code::ChartName,
            format!(
                "{} has the spec.chart.kind {kind:?}, which FerroLB does not know. If the chart's name changes, {FLUX_UNINSTALLS}",
                self.title
            ),
            format!(
                "check yourself that the chart still has the name {}: {}",
                installed.chart_name(),
                keep_name_guide()
            ),
        );
        Some(Reinstallation {
            description,
            is_certain: false,
            may_be_additional: false,
        })
    }

    /// The change of the release's name, of its namespace, or of the namespace in which Helm stores it.
    pub(crate) async fn moved_release(
        &self,
        observer: &Observer,
        installed: &Installed,
    ) -> Option<Reinstallation> {
        if !self.has_installed(installed) {
            return None;
        }
        let (namespace, name) = (installed.namespace(), installed.instance()?);
        let [namespace_field, name_field] = match self.tool {
            Tool::ArgoCd => [
                "spec.destination.namespace",
                "the source's helm.releaseName",
            ],
            // Flux's default name of the release begins with the target namespace.
            Tool::Flux => [
                "spec.targetNamespace",
                "spec.releaseName or spec.targetNamespace",
            ],
            Tool::K3s => ["spec.targetNamespace", "the name"],
        };
        let next_namespace = self.stated_or_beside(&self.target_namespace, installed);
        if let Some(next) = next_namespace.filter(|next| *next != namespace) {
            return Some(self.change("namespace", namespace_field, [namespace, next], installed));
        }
        if let Some(next) = self.next_name().filter(|next| !is_same_name(next, name)) {
            return Some(self.change("name", name_field, [name, next], installed));
        }
        let release = installed.release.as_ref()?;
        let next = self.stated_or_beside(&self.storage_namespace, installed)?;
        release.is_missing_in(observer, next).await.then(|| {
            let namespaces = [&*release.namespace, next];
            Reinstallation {
                // The list shows only that the release is not there now.
                is_certain: false,
                ..self.change(
                    "storage namespace",
                    "spec.storageNamespace",
                    namespaces,
                    installed,
                )
            }
        })
    }

    fn change(
        &self,
        what: &str,
        field: &str,
        [current, next]: [&str; 2],
        installed: &Installed,
    ) -> Reinstallation {
        let effect = match self.tool {
            Tool::Flux => FLUX_UNINSTALLS,
            Tool::ArgoCd => "Argo CD starts a second load balancer, and prunes the running one",
            Tool::K3s => "k3s installs a second load balancer beside the running one",
        };
        let advice = match self.moved_object(installed) {
            // The field alone would not keep Flux from uninstalling.
            Some(moved) => moved.description.advice,
            None => self.undo_edit(field),
        };
        let message = format!(
            "{} changes the release's {what} from {current} to {next}, so {effect}",
            self.title
        );
        Reinstallation {
            description: Description::error(Code::ChartName, message, advice),
            is_certain: self.tool == Tool::Flux,
            may_be_additional: false,
        }
    }

    /// The advice never names a value to set. One field can change the default of another, and the file can be a base that other clusters
    /// share, whose releases such an edit would install anew.
    fn undo_edit(&self, field: &str) -> String {
        format!("undo the edit; {}", self.check_built_output(field))
    }

    fn check_built_output(&self, field: &str) -> String {
        let build = match self.tool {
            Tool::Flux => FLUX_BUILD,
            Tool::ArgoCd | Tool::K3s => "kubectl kustomize FOLDER",
        };
        format!(
            "if a patch, a prefix or another setting of a kustomization sets {field}, check the output of `{build}` instead"
        )
    }

    /// The namespace in a field, if that is known. For an absent field, Flux uses the namespace of the HelmRelease.
    fn stated_or_beside<'a>(&self, field: &'a str, installed: &'a Installed) -> Option<&'a str> {
        match field {
            "" => installed
                .mark(FLUX_NAMESPACE)
                .filter(|_| self.tool == Tool::Flux && self.has_all_fields),
            namespace => Some(namespace).filter(|namespace| !has_variable(namespace)),
        }
    }

    fn next_name(&self) -> Option<&str> {
        let is_known = self.has_stated_release_name || self.has_all_fields;
        Some(&*self.release_name).filter(|name| is_known && !has_variable(name))
    }
}

/// The steps with which a new HelmRelease takes over the release. Flux does not uninstall for a suspended HelmRelease.
pub(crate) fn how_to_move(installed: &Installed) -> String {
    let storage = match (&installed.release, installed.revision()) {
        (Some(release), Some(_)) => &release.namespace,
        _ => "that of the old one, or else its namespace",
    };
    format!(
        "to move or rename the HelmRelease, first commit `suspend: true` in the old one, and wait until Flux has applied that. Then give the \
         new one the releaseName {}, the targetNamespace {}, and as storageNamespace {storage}: {MANUAL}/helm-values.md#move-or-rename-a-helmrelease",
        installed.instance().unwrap_or("of the old one"),
        installed.namespace()
    )
}

fn is_same_name(of_object: &str, installed: &str) -> bool {
    match of_object.get(..KEPT_OF_LONG_NAME) {
        Some(beginning) if of_object.len() > MAX_RELEASE_NAME => installed.starts_with(beginning),
        _ => of_object == installed,
    }
}

pub(crate) fn keep_name_guide() -> String {
    format!("{MANUAL}/replace-with-other-tools.md#keep-the-charts-name")
}
