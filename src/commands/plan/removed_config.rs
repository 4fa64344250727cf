//! Finds out whether Helm or Argo CD would delete the cluster's configuration, because the load balancer's own release no longer has `configInline`.
//!
//! This is the only deletion that `plan` infers: it assumes that all other objects which the input lacks stay.

use std::collections::HashSet;

use ferrolb_compat::names::CONFIG_KEY;
use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::prediction::{Access, State};
use ferrolb_core::reason::Code;
use serde_json::Value;

use super::flux;
use crate::commands::shared::cluster::backends::text;
use crate::commands::shared::cluster::by_name;
use crate::commands::shared::cluster::chart_config_map::{CHART, deleting_release};
use crate::commands::shared::cluster::reader::ClusterReader;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{
    Chart, Contents, Origin, Release, UnreadReference, is_own_chart,
};

/// The keys of a kustomization that `plan` does not evaluate, and that add neither values nor custom resources by themselves.
const GENERATING_KEYS: [&str; 3] = ["configMapGenerator", "secretGenerator", "configurations"];

/// What happens to the key `config` of the cluster's ConfigMap.
pub(super) enum Removal {
    /// Helm does not remove the key, or something else provides the pools in a way that is not predicted.
    None,
    /// Custom resources take the place of the key.
    Replaced,
    /// No pools are left. With the file of the release, and the error.
    Lost(String, Diagnostic),
    /// Likewise, unless input that was not read has the pools. With the message for `not checked`.
    Possible(String),
}

impl Removal {
    pub(super) fn is_certain(&self) -> bool {
        matches!(self, Self::Replaced | Self::Lost(..))
    }
}

/// A release of the load balancer's chart, with its values.
struct OwnRelease<'i> {
    group: &'i Group,
    release: Release<'i>,
    values: Value,
}

/// # Errors
/// A ConfigMap of the cluster cannot be read.
pub(super) async fn find(
    groups: &[Group],
    cluster: &ClusterReader,
    before: &State,
) -> anyhow::Result<Removal> {
    let (mut with_config, without): (Vec<_>, Vec<_>) =
        own_releases(groups).partition(OwnRelease::has_config);
    if without.is_empty() {
        return Ok(Removal::None);
    }
    let live = by_name::config_map(cluster.observer(), &cluster.config_name).await?;
    let [_, daemon_set] = cluster.workloads();
    // `plan` also works without the permission for DaemonSets. A parent chart's ConfigMap then counts as the load balancer's.
    let speakers = by_name::workload(cluster.observer(), "daemonsets", &daemon_set)
        .await
        .unwrap_or_default();
    let Some(owner) = deleting_release(&live, &speakers).filter(|_| has_config_key(&live)) else {
        return Ok(Removal::None);
    };
    with_config.retain(|own| own.release.may_be_named(owner));
    // A prefix of Kustomize can give the release another name than its file has.
    let is_of_own_chart = is_own_chart(text(&live["metadata"]["labels"][CHART]));
    let named = without.iter().find(|own| own.release.may_be_named(owner));
    let of_same_chart = without
        .first()
        .filter(|_| is_of_own_chart && with_config.is_empty());
    let Some(own) = named.or(of_same_chart) else {
        return Ok(Removal::None);
    };

    let contents: Vec<Contents<'_>> = groups.iter().map(|group| group.input.contents()).collect();
    let sources = || contents.iter().flat_map(|contents| &contents.sources);
    // Other Helm values do not count, because the release does not refer to them.
    let has_config_map =
        sources().any(|source| !source.is_resources() && source.origin() != Origin::Values);
    if has_config_map
        || own
            .has_existing_config_map(cluster, &speakers, owner)
            .await?
    {
        return Ok(Removal::None);
    }
    let has_pool_resources = sources().any(|source| source.resources().iter().any(is_pool))
        || before
            .newest_config()
            .is_some_and(|live| live.resources().iter().any(is_pool));
    let is_certain = named.is_some()
        && with_config.is_empty()
        && own.is_complete()
        && !own.may_be_supplemented(groups, &contents);
    Ok(match (is_certain, has_pool_resources) {
        (true, false) => own.lost(cluster),
        // Otherwise the prediction would lack the RBAC rules that the same upgrade can add.
        (true, true) if before.program.access == Access::Both => Removal::Replaced,
        (false, false) if !own.has_unread_references() => own.possible(),
        _ => Removal::None,
    })
}

/// Malformed values have an error of their own.
fn own_releases(groups: &[Group]) -> impl Iterator<Item = OwnRelease<'_>> {
    groups.iter().flat_map(|group| {
        let releases = group.input.releases().into_iter();
        releases.filter(Release::is_own).filter_map(move |release| {
            Some(OwnRelease {
                group,
                values: release.values().ok()?,
                release,
            })
        })
    })
}

fn has_config_key(config_map: &Value) -> bool {
    config_map["data"][CONFIG_KEY].is_string()
}

fn is_pool(resource: &Value) -> bool {
    text(&resource["kind"]).ends_with("AddressPool")
}

impl OwnRelease<'_> {
    /// Bitnami's chart has the configuration as a text.
    fn has_config(&self) -> bool {
        match &self.values["configInline"] {
            Value::Object(fields) => !fields.is_empty(),
            Value::String(config) => !config.trim().is_empty(),
            other => !other.is_null(),
        }
    }

    /// Whether the values name a ConfigMap of the cluster that has a configuration and stays. `owner` is the name of this release.
    async fn has_existing_config_map(
        &self,
        cluster: &ClusterReader,
        speakers: &Value,
        owner: &str,
    ) -> anyhow::Result<bool> {
        let name = text(&self.values["existingConfigMap"]);
        if name.is_empty() {
            return Ok(false);
        }
        let existing = by_name::config_map(cluster.observer(), name).await?;
        Ok(has_config_key(&existing) && deleting_release(&existing, speakers) != Some(owner))
    }

    fn has_unread_references(&self) -> bool {
        self.release
            .unread_references()
            .any(UnreadReference::may_decide)
    }

    /// Whether these are all values of the release. A HelmChartConfig or a patch names no chart, and has only some.
    fn is_complete(&self) -> bool {
        self.release.chart() != Chart::Unnamed
            && !self.has_unread_references()
            && !self.group.is_patched
            && !text(&self.values["existingConfigMap"]).contains('$')
    }

    /// Whether input that `plan` does not evaluate may add values or pools.
    fn may_be_supplemented(&self, groups: &[Group], contents: &[Contents<'_>]) -> bool {
        let own_files: HashSet<&str> = self.release.files().map(|file| &*file.name).collect();
        let has_skipped_file = contents
            .iter()
            .flat_map(|contents| &contents.skipped)
            .any(|(file, _)| !own_files.contains(file));
        let has_unevaluated_key = self
            .group
            .unevaluated_keys
            .values()
            .flatten()
            .any(|key| !GENERATING_KEYS.contains(&key.as_str()));
        let has_patches_of_flux = groups
            .iter()
            .flat_map(|group| group.input.objects())
            .any(|(_, object)| flux::has_patches(object));
        self.release.has_other_sources
            || has_skipped_file
            || has_unevaluated_key
            || has_patches_of_flux
    }

    fn lost(&self, cluster: &ClusterReader) -> Removal {
        let (file, object) = self.release.object();
        let message = format!(
            "the values of {} have no configInline at their top level, so the upgrade would delete the pools in ConfigMap {}",
            self.release.title(),
            cluster.config_key()
        );
        let help = match text(&self.values["existingConfigMap"]) {
            "" => "restore configInline, or the reference to the values that have it, and check its spelling and indentation; if other files provide values or pools, name those too".to_owned(),
            name => format!(
                "existingConfigMap {name:?} is no ConfigMap with pools that stays: first create one outside the release, and then give the release \
                 to `ferrolb preflight --values`"
            ),
        };
        let position = object.document.position(object.id);
        let error = Diagnostic::new(Code::ConfigMissing.as_str(), "", position, message);
        Removal::Lost(file.name.clone(), error.help(help))
    }

    fn possible(&self) -> Removal {
        let (file, _) = self.release.object();
        Removal::Possible(format!(
            "{}: whether the pools stay, because the values of {} have no configInline, and may not be all values of the cluster's release \
             (give `plan` only that release with all its values, as `kubectl kustomize` or `flux build kustomization` prints it; \
             for a HelmChartConfig, name its HelmChart too)",
            file.name,
            self.release.title()
        ))
    }
}
