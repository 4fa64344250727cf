//! Selects the load balancer's release in the file of `--values`.
//!
//! `preflight` has to know all values that it checks. If the file has only some of them, the error says what to save in a file instead.

use anyhow::Context as _;
use ferrolb_core::config::error::Diagnostic;
use serde_json::Value;

use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{
    Chart, FluxObjects, Input, KEYS_OF_OTHER_FILES, Release, UnreadReference,
};
use crate::commands::shared::helm::{Identity, key};
use crate::commands::shared::pruning::Inventory;

const NO_RELEASE: &str = "it has neither Helm values, nor a HelmRelease, HelmChart or Application that installs the chart metallb or \
    ferrolb from a chart repository. Save that chart's values in a file of their own, and name that file. For a parent chart, save all its values, \
    including the key of the dependency";

/// The object that has the values. Helm itself would read such a file as empty.
pub(in crate::commands::preflight) struct ReleaseObject {
    /// Such as `the HelmRelease metallb`.
    pub(in crate::commands::preflight) title: String,
    /// Whether the object names the load balancer's chart itself, and not only an object that may have a parent chart.
    pub(super) names_own_chart: bool,
    pub(in crate::commands::preflight) identity: Option<Identity>,
    pub(in crate::commands::preflight) inventory: Inventory,
    /// See [`Release::ignored_pools`].
    pub(super) ignored_pools: Option<Diagnostic>,
}

pub(super) fn is_other_than_values(document: &Value) -> bool {
    KEYS_OF_OTHER_FILES
        .iter()
        .any(|key| document.get(key).is_some())
}

/// Returns the release and its values.
///
/// # Errors
/// The file has no release of the load balancer's chart, or several. Or its values are malformed, or some of them are elsewhere.
pub(super) fn read(group: &Group) -> anyhow::Result<(ReleaseObject, Value)> {
    let input = &group.input;
    input
        .ensure_yaml()
        .map_err(|errors| anyhow::anyhow!(errors.join("; ")))?;
    let release = only_release(input)?;
    let title = release.title();
    if let Some(unread) = release.unread_references().find(|unread| matters(unread)) {
        anyhow::bail!(
            "{title} also takes values from {}, which this file does not have. Merge those and its inline values into one file of Helm \
             values, and name that file",
            unread.field
        );
    }
    let values = release
        .values()
        .map_err(|problem| anyhow::anyhow!("{title}: {}", problem.1))?;
    let others = FluxObjects::new(std::slice::from_ref(group));
    let object = ReleaseObject {
        title,
        names_own_chart: release.is_own(),
        identity: Identity::of(&release, group, &others),
        inventory: Inventory::of_release(group),
        ignored_pools: release.ignored_pools().map(|(_, warning)| warning),
    };
    Ok((object, values))
}

/// A chart in a Git repository does not count, because it usually is a parent chart with values of its own.
fn only_release(input: &Input) -> anyhow::Result<Release<'_>> {
    let mut releases = input
        .releases()
        .into_iter()
        .filter(|release| release.has_own_name() && !matches!(release.chart(), Chart::InGit(_)));
    let release = releases.next().context(NO_RELEASE)?;
    if let Some(other) = releases.next() {
        anyhow::bail!(
            "both {} and {} install the chart. Save the one for this cluster in a file of its own, and name that file",
            release.title(),
            other.title()
        );
    }
    Ok(release)
}

fn matters(unread: &UnreadReference) -> bool {
    unread
        .single_value
        .as_ref()
        .is_none_or(|path| key::overlapping(path).next().is_some())
}
