//! Whether an upgrade with Helm keeps the configuration, the settings, and the Services that the load balancer handles.
//!
//! The rest of `preflight` judges the live ConfigMap, but Helm writes that again from the values, and so undoes every edit by hand.

use ferrolb_compat::Format;
use ferrolb_compat::names::CONFIG_KEY;
use ferrolb_compat::yaml::emit;
use ferrolb_core::config::parse::{parse, parse_resources, parse_with_settings};
use ferrolb_core::reason::{Code, Description, Severity};
use ferrolb_core::view::SETTINGS_KEY;
use serde_json::Value;

use super::chart::{Names, non_empty};
use super::owner::Installed;
use super::values_file::{ValuesFile, values_differ};
use super::{classes, release, selectors};
use crate::commands::shared::cluster::chart_config_map::deleting_release;
use crate::commands::shared::cluster::{ClusterSnapshot, Finding, by_name, object};
use crate::commands::shared::placement::Placement;
use crate::kubernetes::Observer;

mod differences;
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
    let Some(release) = installed.release_name() else {
        anyhow::ensure!(file.is_none(), NO_RELEASE);
        return Ok(upgrade);
    };
    let config_map = object("ConfigMap", &observer.namespace, &installed.config_map_name);
    let finding = |description| Finding::new(config_map.clone(), description);
    let uses_resources = uses_custom_resources(cluster, installed);
    let values = match (file, revision(installed)) {
        (Some(file), _) => &file.values,
        (None, Ok(revision)) => &revision.values,
        (None, Err(why)) => {
            if !uses_resources {
                upgrade.findings.push(finding(not_checked(&why)));
            }
            return Ok(upgrade);
        }
    };
    upgrade.findings = classes::dropped_by_values(cluster, values, file);
    upgrade
        .findings
        .extend(selectors::findings(observer, &Names::new(release, values)).await);
    upgrade
        .findings
        .extend(without_rollout(values, file).map(|description| {
            let speakers = cluster.components.workload("speaker");
            Finding::new(
                object("DaemonSet", &observer.namespace, &speakers),
                description,
            )
        }));

    let live = Texts::of(&installed.config_map);
    let mut next = Texts::after_upgrade(observer, installed, release, values).await?;
    if next.settings.is_none() && keeps_settings_key(installed, release, values, kubernetes) {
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

/// After a switch that has stalled, `helm get values` prints the overrides of its first upgrade. This is no error, because some users
/// replace their speakers by hand.
fn without_rollout(values: &Value, file: Option<&ValuesFile>) -> Option<Description> {
    (values["speaker"]["updateStrategy"]["type"] == "OnDelete").then(|| Description {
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
    let values = match (file, revision(installed)) {
        (Some(file), _) => &file.values,
        (None, Ok(revision)) => &revision.values,
        (None, Err(_)) => &Value::Null,
    };
    Placement::Chart(&values["speaker"])
}

/// The newest revision of the release, or why it is unknown.
fn revision(installed: &Installed) -> Result<&release::Revision, String> {
    match &installed.release {
        Some(release) => release.revision.as_ref().map_err(ToString::to_string),
        None => Err("the chart was applied without a Helm release".to_owned()),
    }
}

/// Whether the live settings stay although `values` has none. Helm keeps a key that was added by hand, if it patches the same ConfigMap.
fn keeps_settings_key(
    installed: &Installed,
    release: &str,
    values: &Value,
    kubernetes: &str,
) -> bool {
    let has_same_config_map = rendered(&values["configInline"]).is_some()
        && Names::new(release, values).config_map() == installed.config_map_name;
    has_same_config_map
        && !installed.has_removed_kinds(kubernetes)
        && revision(installed)
            .is_ok_and(|revision| rendered(&revision.values["settings"]).is_none())
}

fn uses_custom_resources(cluster: &ClusterSnapshot, installed: &Installed) -> bool {
    let has_resources = cluster
        .assignments
        .config()
        .is_some_and(|config| config.format == Format::Resources);
    // Beside MetalLB 0.12, custom resources are only leftovers.
    let runs_older_metallb = cluster
        .components
        .iter()
        .any(|component| component.metallb_release().is_some());
    installed.is_later_metallb || has_resources && !runs_older_metallb
}

/// The keys of the load balancer's ConfigMap.
#[derive(Default)]
struct Texts {
    config: Option<String>,
    settings: Option<String>,
}

impl Texts {
    fn of(config_map: &Value) -> Self {
        let [config, settings] = [CONFIG_KEY, SETTINGS_KEY]
            .map(|key| config_map["data"][key].as_str().map(str::to_owned));
        Self { config, settings }
    }

    /// Follows `charts/ferrolb/templates/config.yaml`.
    async fn after_upgrade(
        observer: &Observer,
        installed: &Installed,
        release: &str,
        values: &Value,
    ) -> anyhow::Result<Self> {
        let [config, settings] = ["configInline", "settings"].map(|key| rendered(&values[key]));
        // For settings alone, the chart renders its ConfigMap without pools. No annotation protects the key `config` from that update.
        let is_rendered = config.is_some()
            || settings.is_some() && non_empty(&values["existingConfigMap"]).is_none();
        if is_rendered {
            return Ok(Self { config, settings });
        }
        let existing =
            by_name::config_map(observer, &Names::new(release, values).config_map()).await?;
        let kept = if deleting_release(&existing, &installed.speakers) == Some(release) {
            Self::default()
        } else {
            Self::of(&existing)
        };
        Ok(Self {
            config: kept.config,
            settings: settings.or(kept.settings),
        })
    }
}

/// The text that the chart writes into the ConfigMap for a value.
fn rendered(value: &Value) -> Option<String> {
    match value {
        Value::Object(fields) if !fields.is_empty() => Some(emit::to_string(value)),
        // Bitnami's chart has the configuration as a text.
        other => non_empty(other).map(str::to_owned),
    }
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
/// Or the values add the setting `layer2.interfaces`, whose names the command cannot check
///
/// Fix: run `ferrolb preflight --values FILE` with the values for the upgrade. Compare interface names with `ip link` on each node
fn not_checked(why: &str) -> Description {
    Description::warning(
        Code::ValuesNotChecked,
        format!("was not compared with the Helm values, which can overwrite it, because {why}"),
        "run preflight with --values FILE, where FILE has the values with which you will upgrade",
    )
}
