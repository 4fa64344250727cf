//! Finds the format of the configuration that the running controller uses.
//!
//! Each release of MetalLB reads only one format, and so does FerroLB with MetalLB's RBAC. A command sees both, and must not advise
//! removing the one that is in use.

use std::time::{Duration, Instant};

use ferrolb_compat::Format;
use ferrolb_core::controller::Controller;
use ferrolb_core::dry_run::DryRun;
use ferrolb_core::migrate::format_name;
use ferrolb_core::prediction::Access;
use ferrolb_core::reason::{Code, MANUAL};
use ferrolb_core::view::{Change, ConfigSnapshot};

use super::{Component, Components, Finding, classes};
use crate::kubernetes::Observer;

/// The format that MetalLB's controller reads, if its image shows the release.
pub(super) fn of_metallb(controller: &Component) -> Option<Format> {
    match controller.metallb_release()? {
        ..13 => Some(Format::ConfigMap),
        13.. => Some(Format::Resources),
    }
}

/// The snapshot of the objects that the API server has now. The stored configuration precedes it.
fn newest(changes: &[Change]) -> Option<&ConfigSnapshot> {
    changes.iter().rev().find_map(|change| match change {
        Change::Config(snapshot) => Some(snapshot),
        _ => None,
    })
}

/// If MetalLB's controller is scaled to 0, one of its speakers stands in, because both read the same format.
fn running_controller(components: &Components) -> Option<&Component> {
    components
        .controllers()
        .max_by_key(|controller| controller.pod.is_ready)
        .or_else(|| {
            components
                .speakers()
                .find(|speaker| of_metallb(speaker).is_some())
        })
}

pub(super) fn runs_metallb(components: &Components) -> bool {
    running_controller(components)
        .is_some_and(|controller| controller.is_metallb() || of_metallb(controller).is_some())
}

/// The formats that the running controller can read. Without a controller, nothing limits the next one.
pub(super) async fn access(observer: &Observer, components: &Components) -> Access {
    let Some(controller) = running_controller(components) else {
        return Access::Both;
    };
    if let Some(format) = of_metallb(controller) {
        return Access::Only(format);
    }
    // A controller that reports an ignored format has read both.
    if components
        .problems()
        .any(|problem| problem.is(Code::ConfigIgnored))
    {
        return Access::Both;
    }
    let may_list = |resource| {
        observer.is_permitted(
            &controller.pod.account,
            "list",
            resource,
            Some(&observer.namespace),
        )
    };
    match tokio::join!(
        may_list("configmaps"),
        may_list("ipaddresspools.metallb.io")
    ) {
        (Ok(true), Ok(true)) => Access::Both,
        (Ok(true), Ok(false)) => Access::Only(Format::ConfigMap),
        (Ok(false), Ok(true)) => Access::Only(Format::Resources),
        _ => Access::Unknown,
    }
}

/// The only format that the running controller can read. `None`: it reads both, or that is not known.
pub(super) async fn only_readable(
    observer: &Observer,
    components: &Components,
    changes: &[Change],
) -> Option<Format> {
    let has_both = newest(changes)
        .is_some_and(|newest| newest.source.config.is_some() && newest.source.has_resources());
    if has_both {
        access(observer, components).await.only()
    } else {
        // With a single format, a missing permission is reported as such.
        of_metallb(running_controller(components)?)
    }
}

/// Makes a dry run choose the running controller's format. If that controller reads both, it keeps the one that it used first.
pub(super) fn with_format_in_use(
    components: &Components,
    only: Option<Format>,
    mut changes: Vec<Change>,
) -> Vec<Change> {
    if let Some((format, mut snapshot)) = only.zip(newest(&changes).cloned()) {
        match format {
            Format::ConfigMap => snapshot.source.resources = None,
            Format::Resources => snapshot.source.config = None,
        }
        // The stored configuration is left over from FerroLB with its own RBAC.
        changes.retain(|change| !matches!(change, Change::Config(_)));
        changes.insert(0, Change::Config(snapshot));
    }
    let uses_resources = components
        .problems()
        .find(|problem| problem.is(Code::ConfigIgnored))
        .map(|problem| problem.object.kind == "ConfigMap");
    let uses_empty_resources = uses_empty_resources(components, &changes);
    for change in &mut changes {
        if let Change::Config(snapshot) = change {
            snapshot.evidence.uses_resources = uses_resources;
            snapshot.evidence.uses_empty_resources = uses_empty_resources;
        }
    }
    changes
}

/// Whether FerroLB's controller has accepted the deletion of the last custom resource. A controller that has lost the ConfigMap's key
/// `config` reports a stale configuration instead.
fn uses_empty_resources(components: &Components, changes: &[Change]) -> bool {
    let is_empty = newest(changes).is_some_and(|ConfigSnapshot { source, .. }| {
        source.config.is_none() && source.resources.is_some() && !source.has_resources()
    });
    is_empty
        && running_controller(components).is_some_and(|Component { state, .. }| {
            state.version.is_some() && state.has_config && !state.is_config_stale
        })
}

/// The stored configuration and the newest objects, as the running controller has read them.
pub(super) async fn snapshots(
    observer: &Observer,
    components: &Components,
    config_map: &str,
) -> anyhow::Result<Vec<ConfigSnapshot>> {
    let pod = running_controller(components).map(|controller| &controller.pod);
    let has_flag = pod.is_none_or(|pod| pod.flag("config").is_some());
    let changes = observer
        .configuration(config_map, has_flag, &classes::handled_by(pod))
        .await?;
    Ok(with_format_in_use(components, None, changes)
        .into_iter()
        .filter_map(|change| match change {
            Change::Config(snapshot) => Some(snapshot),
            _ => None,
        })
        .collect())
}

/// The active format of a controller that reads both, for commands that do not read the whole cluster.
pub(super) async fn active(
    observer: &Observer,
    components: &Components,
    config_map: &str,
) -> Option<Format> {
    running_controller(components)?;
    let snapshots = snapshots(observer, components, config_map).await.ok()?;
    let mut run = DryRun::new(Instant::now(), Controller::default());
    run.apply(snapshots.into_iter().map(Change::Config));
    run.wait(Duration::ZERO);
    Some(run.controller.config()?.format)
}

/// Replaces the texts that offer a choice of formats, for a running controller that reads `only` one.
pub(super) fn adapt_advice(findings: &mut [Finding], only: Format, dry_run: &Controller) {
    let name = format_name(only);
    let has_config = dry_run.config().is_some() || dry_run.source().is_some();
    // The finding about a ConfigMap with the wrong name says more than that the configuration is missing.
    let is_misnamed = only == Format::ConfigMap
        && findings
            .iter()
            .any(|finding| finding.is(Code::NoConfiguration) && finding.about.kind == "ConfigMap");
    for finding in findings {
        if is_misnamed && finding.is(Code::NoConfiguration) {
            continue;
        }
        if finding.is(Code::ConfigIgnored) {
            finding.text = format!("with FerroLB's manifest, it {}", finding.text);
            finding.fix = format!(
                "keep {name} for now, because the running controller reads nothing else. `ferrolb migrate verify` compares the two formats"
            );
        } else if !has_config && finding.is_any(&[Code::NoConfiguration, Code::ConfigMissing]) {
            finding.text =
                format!("the configuration is missing: the running controller reads only {name}");
            finding.fix =
                format!("create {name}. To convert the other format, see {MANUAL}/migration.md");
        }
    }
}
