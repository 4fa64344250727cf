//! Reports the edits and deletions for which Flux, Argo CD or k3s would uninstall the load balancer, or install a second one.

use std::collections::HashSet;

use ferrolb_core::config::error::Diagnostic;

use super::Values;
use crate::commands::plan::remarks::Remarks;
use crate::commands::shared::cluster::reader::ClusterReader;
use crate::commands::shared::files::repository::Group;
use crate::commands::shared::files::{FluxObjects, Release, Tool};
use crate::commands::shared::helm::{FLUX_UNINSTALLS, Identity, Reinstallation, how_to_move};
use crate::kubernetes::Observer;

pub(super) async fn report_edits(input: &Values<'_>, observer: &Observer, remarks: &mut Remarks) {
    let (groups, installed) = (input.groups, input.installed);
    let others = FluxObjects::new(groups);
    // The object that stays can be that of any chart.
    let tools_whose_object_stays: HashSet<Tool> = releases(groups)
        .filter_map(|(group, release)| Identity::of(&release, group, &others))
        .filter(|identity| identity.keeps_object(installed))
        .map(|identity| identity.tool)
        .collect();
    for counted in &input.selection.counted {
        let Some(release) = counted.release() else {
            continue;
        };
        let Some(mut identity) = Identity::of(release, &groups[counted.group], &others) else {
            continue;
        };
        identity.has_all_fields &= !counted.may_be_patched;
        // Without the release, only the label has a name, and never that of a parent chart.
        let knows_chart =
            installed.revision().is_some() || installed.has_chart_label() && release.has_own_name();
        let found = [
            identity.moved_object(installed).filter(|_| {
                !tools_whose_object_stays.contains(&identity.tool) && !release.is_partial()
            }),
            identity.unknown_chart(installed),
            identity
                .renamed_chart(installed)
                .filter(|_| identity.has_installed(installed) && knows_chart),
            identity.moved_release(observer, installed).await,
        ];
        for reinstallation in found.into_iter().flatten() {
            report(release, reinstallation, remarks);
        }
    }
}

fn report(release: &Release<'_>, reinstallation: Reinstallation, remarks: &mut Remarks) {
    let (file, object) = release.object();
    let (message, advice) = (
        reinstallation.description.message,
        reinstallation.description.advice,
    );
    let if_additional = match reinstallation.may_be_additional {
        true => {
            ". If this is an additional release, name both files: this one, and that of the installed release"
        }
        false => "",
    };
    if reinstallation.is_certain {
        let code = reinstallation.description.code.as_str();
        let position = object.document.position(object.id);
        let error = Diagnostic::new(code, "", position, message).help(advice);
        remarks.errors.push((file.name.clone(), error));
    } else {
        remarks.caveats.insert(format!(
            "{}: whether the load balancer stays installed. It seems that {message} ({advice}){if_additional}",
            file.name
        ));
    }
}

/// For `plan --delete`. Reads the installed release only if the input has a HelmRelease.
///
/// # Errors
/// The load balancer's ConfigMap cannot be read.
pub(in crate::commands::plan) async fn report_deleted_release(
    groups: &[Group],
    cluster: &ClusterReader,
    remarks: &mut Remarks,
) -> anyhow::Result<()> {
    let mut of_flux = releases(groups)
        .map(|(_, release)| release)
        .filter(|release| release.tool() == Some(Tool::Flux))
        .peekable();
    if of_flux.peek().is_none() {
        return Ok(());
    }
    let installed = cluster.installed().await?;
    let has_installed =
        |release: &Release<'_>| installed.is_installed_by(Tool::Flux, release.object_name());
    for release in of_flux.filter(has_installed) {
        let (file, _) = release.object();
        remarks.has_values = true;
        remarks.caveats.insert(format!(
            "{}: whether the load balancer stays installed. Unless {} is suspended when it is deleted, {FLUX_UNINSTALLS} ({})",
            file.name,
            release.title(),
            how_to_move(&installed)
        ));
    }
    Ok(())
}

fn releases(groups: &[Group]) -> impl Iterator<Item = (&Group, Release<'_>)> {
    groups.iter().flat_map(|group| {
        let releases = group.input.releases().into_iter();
        releases.map(move |release| (group, release))
    })
}
