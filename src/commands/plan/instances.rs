//! Reports the Helm values for which `plan` does not know which of several releases in the namespace gets them.

use super::remarks::Remarks;
use super::values::Values;
use crate::commands::shared::files::Contents;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::helm::Installed;
use crate::commands::shared::helm::instances::{Choice, RESTORE_CLASS};

/// Returns whether the prediction has to leave out the load balancer's values. The `contents` of `groups` have then lost those values.
pub(super) fn report(
    choice: &Choice,
    groups: &[Group],
    contents: &mut [Contents<'_>],
    installed: &Installed,
    remarks: &mut Remarks,
) -> bool {
    let values = Values::select(groups, contents, installed);
    if !values.are_for_release() {
        return false;
    }
    let files = values.file_names();
    if let Some(release) = choice.assumed_release() {
        remarks.caveats.insert(format!(
            "{files}: whether these are the values of the release {release}, because they have no loadBalancerClass ({RESTORE_CLASS})"
        ));
    }
    if !choice.is_open() {
        return false;
    }
    remarks.has_values = true;
    remarks.caveats.insert(format!(
        "{files}: these Helm values, because the releases {} run in the load balancer's namespace, and the input has neither the name nor \
         the class of exactly one of them (give `plan` one HelmRelease, HelmChart or Application with the name of the release)",
        choice.releases()
    ));
    contents.iter_mut().for_each(Contents::remove_helm_values);
    true
}
