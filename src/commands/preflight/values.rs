//! Whether an upgrade with Helm keeps the configuration, the settings, the objects in use, and the Services that the load balancer handles.
//!
//! The rest of `preflight` judges the live ConfigMap, but Helm writes that again from the values, and so undoes every edit by hand.

use ferrolb_compat::Format;
use ferrolb_core::config::parse::{parse, parse_resources, parse_with_settings};
use ferrolb_core::reason::{Code, Description, Severity};

use super::values_file::{ValuesFile, values_differ};
use super::{classes, owner, release, selectors};
use crate::commands::shared::cluster::{ClusterSnapshot, Finding, object};
use crate::commands::shared::helm::deletions::{self, Deletion};
use crate::commands::shared::helm::placement::Placement;
use crate::commands::shared::helm::{ChartValues, Installed, Texts, key};
use crate::kubernetes::Observer;

mod differences;
mod images;
mod settings;

pub(super) const NO_RELEASE: &str = "--values is for a load balancer that was installed from a Helm chart, and none was found. Leave the option out";

/// What an upgrade with the values would do.
#[derive(Default)]
pub(super) struct Upgrade {
    pub(super) findings: Vec<Finding>,
    /// The settings that only the values have, such as `defaults: metallb`.
    pub(super) added_settings: Vec<String>,
    /// Whether the values are known, and leave the setting `controller-only` off. The flag that the chart derives from `speaker.enabled`
    /// does not count, because a mistake sets it too.
    pub(super) relies_on_speakers: bool,
}

/// Compares the cluster with `file`, or else with the values of the release.
pub(super) async fn compare(
    observer: &Observer,
    cluster: &ClusterSnapshot,
    installed: &Installed,
    file: Option<&ValuesFile>,
    kubernetes: &str,
) -> anyhow::Result<Upgrade> {
    let mut upgrade = Upgrade::default();
    if installed.release_name().is_none() {
        anyhow::ensure!(file.is_none(), NO_RELEASE);
        return Ok(upgrade);
    }
    let config_map = object(
        "ConfigMap",
        &observer.namespace,
        installed.config_key.name(),
    );
    let finding = |description| Finding::new(config_map.clone(), description);
    let uses_resources = uses_custom_resources(cluster);
    let values = match next_values(installed, file) {
        Ok(values) => values,
        Err(why) => {
            if !uses_resources {
                upgrade.findings.push(finding(not_checked(&why)));
            }
            return Ok(upgrade);
        }
    };
    upgrade.findings = classes::dropped_by_values(cluster, values, file);
    upgrade
        .findings
        .extend(of_workloads(observer, installed, values, file).await);

    let live = Texts::of(&installed.config_map);
    let mut next = Texts::after_upgrade(observer, installed, values).await?;
    if next.settings.is_none() && keeps_settings_key(installed, values, kubernetes) {
        next.settings.clone_from(&live.settings);
    }
    if !uses_resources && let Some(change) = config_change(&live, &next) {
        let fix = file
            .and_then(|file| file.ignored_pools()?.help.as_deref())
            .unwrap_or("copy the ConfigMap's configuration to configInline, which keeps all IPs, and put passwords in quotes");
        upgrade
            .findings
            .push(finding(values_differ(&change, fix, file)));
    }
    upgrade
        .findings
        .extend(settings::rejected_by_chart(values, file).map(finding));

    let source = cluster.assignments.controller.active_source();
    let resources = source
        .and_then(|source| source.resources.as_deref())
        .filter(|_| uses_resources);
    let settings = settings::compare(&live, &next, file, |settings| match resources {
        Some(resources) => parse_resources(resources, settings),
        None => parse_with_settings(live.config.as_deref().unwrap_or_default(), settings),
    });
    upgrade
        .findings
        .extend(settings.problems.into_iter().map(finding));
    upgrade.added_settings = settings.added;
    upgrade.relies_on_speakers = !settings.is_controller_only;
    Ok(upgrade)
}

/// The findings about workloads that Helm would delete, could not update, or would not roll out.
async fn of_workloads(
    observer: &Observer,
    installed: &Installed,
    values: &ChartValues,
    file: Option<&ValuesFile>,
) -> Vec<Finding> {
    let about = |kind, component| object(kind, &observer.namespace, &installed.workload(component));
    let mut findings = match installed.names(values) {
        Some(names) => selectors::findings(observer, &names).await,
        None => Vec::new(),
    };
    for deletion in deletions::find(observer, installed, values).await {
        let workload = match deletion.key {
            key::SPEAKER_ACCOUNT => about("DaemonSet", "speaker"),
            _ => about("Deployment", "controller"),
        };
        findings.push(Finding::new(workload, deleted_objects(&deletion, file)));
    }
    let images = file.and_then(images::rejected_by_chart);
    findings.extend(
        images.map(|description| Finding::new(about("Deployment", "controller"), description)),
    );
    let stalled = without_rollout(values, file);
    findings.extend(
        stalled.map(|description| Finding::new(about("DaemonSet", "speaker"), description)),
    );
    findings
}

fn deleted_objects(deletion: &Deletion, file: Option<&ValuesFile>) -> Description {
    match &deletion.doubt {
        None => values_differ(&deletion.change, &deletion.fix, file),
        Some(doubt) => Description::warning(
            Code::ValuesNotChecked,
            format!("a Helm upgrade may {}, and {doubt}", deletion.change),
            format!(
                "unless the installation already has that value, {}",
                deletion.fix
            ),
        ),
    }
}

/// After a switch that has stalled, `helm get values` prints the overrides of its first upgrade. This is no error, because some users
/// replace their speakers by hand.
fn without_rollout(values: &ChartValues, file: Option<&ValuesFile>) -> Option<Description> {
    (values.text("speaker.updateStrategy.type") == Some("OnDelete")).then(|| Description {
        severity: Severity::Warning,
        ..values_differ(
            "replace no speaker, because speaker.updateStrategy.type is OnDelete",
            "remove that value and controller.replicas, if they are left from a failed switch",
            file,
        )
    })
}

/// What chooses the speakers' nodes after the switch: `file`, or else the values of the release, or the manifests if there is no release.
pub(super) fn placement<'a>(
    installed: &'a Installed,
    file: Option<&'a ValuesFile>,
) -> Placement<'a> {
    if installed.release_name().is_none() {
        return Placement::Manifests;
    }
    Placement::Chart(next_values(installed, file).unwrap_or(ChartValues::defaults()))
}

/// The values of `file`, or else those of the release's newest revision, or why those are unknown.
fn next_values<'a>(
    installed: &'a Installed,
    file: Option<&'a ValuesFile>,
) -> Result<&'a ChartValues, String> {
    match (
        file,
        installed.release.as_ref().map(|release| &release.revision),
    ) {
        (Some(file), _) => Ok(&file.values),
        (None, None) => Err("the chart was applied without a Helm release".to_owned()),
        (None, Some(Err(why))) => Err(why.to_string()),
        // A parent chart can have further values among its own defaults.
        (None, Some(Ok(revision))) if revision.is_of_parent_chart() => Err(format!(
            "the load balancer is part of the Helm chart {}",
            revision.chart
        )),
        (None, Some(Ok(revision))) => Ok(&revision.values),
    }
}

/// Whether the live settings stay although `values` has none. Helm keeps a key that was added by hand, if it patches the same ConfigMap.
fn keeps_settings_key(installed: &Installed, values: &ChartValues, kubernetes: &str) -> bool {
    let has_same_config_map = values.rendered(key::CONFIG_INLINE).is_some()
        && installed
            .names(values)
            .is_some_and(|names| names.config_map() == installed.config_key.name());
    let can_be_patched = installed
        .release
        .as_ref()
        .is_some_and(|release| !release::has_removed_kinds(release, kubernetes));
    has_same_config_map
        && can_be_patched
        && next_values(installed, None).is_ok_and(|stored| stored.rendered(key::SETTINGS).is_none())
}

fn uses_custom_resources(cluster: &ClusterSnapshot) -> bool {
    let has_resources = cluster
        .assignments
        .config()
        .is_some_and(|config| config.format == Format::Resources);
    // Beside MetalLB 0.12, custom resources are only leftovers.
    let runs_older_metallb = cluster
        .components
        .iter()
        .any(|component| component.metallb_release().is_some());
    owner::is_later_metallb(&cluster.components) || has_resources && !runs_older_metallb
}

/// What the upgrade would do to the configuration, as the end of a sentence.
fn config_change(live: &Texts, next: &Texts) -> Option<String> {
    // A missing or invalid configuration has a finding of its own.
    let live_text = live.config.as_deref()?;
    let live_config = parse(live_text).ok()?;
    let Some(next_text) = &next.config else {
        return Some("leave no configuration, because the values have neither configInline nor an existingConfigMap that stays".to_owned());
    };
    match parse(next_text) {
        Ok(next_config) if next_config == live_config => None,
        Ok(_) => Some(format!(
            "change the configuration: {}",
            differences::describe(live_text, next_text)
        )),
        Err(error) => Some(format!("install an invalid configuration: {error}")),
    }
}

/// # Manual: `values-not-checked` (installation)
/// Cause: `ferrolb preflight` cannot read the load balancer's Helm values, so it does not know whether an upgrade keeps the configuration.
/// Or the values add the setting `layer2.interfaces`, whose names the command cannot check. Or they turn off ServiceAccounts or RBAC, and
/// the command may not list those objects. Or they have no `loadBalancerClass`, and the namespace has
/// [several releases](helm-values.md#several-releases-in-one-namespace)
///
/// Fix: run `ferrolb preflight --values FILE` with the values for the upgrade. Compare interface names with `ip link` on each node
fn not_checked(why: &str) -> Description {
    Description::warning(
        Code::ValuesNotChecked,
        format!("was not compared with the Helm values, which can overwrite it, because {why}"),
        "run preflight with --values FILE, where FILE has the values with which you will upgrade",
    )
}
