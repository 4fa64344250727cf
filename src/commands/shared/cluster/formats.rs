//! Finds the format of the configuration that the running controller uses.
//!
//! Each release of MetalLB reads only one format, and so does FerroLB with MetalLB's RBAC. A command sees both, and must not advise
//! removing the one that is in use.

use std::time::{Duration, Instant};

use ferrolb_compat::Format;
use ferrolb_core::controller::Controller;
use ferrolb_core::dry_run::DryRun;
use ferrolb_core::migrate::format_name;
use ferrolb_core::reason::{Code, MANUAL};
use ferrolb_core::view::{Change, ConfigSnapshot};

use super::{Component, Components, Finding, classes};
use crate::kubernetes::Observer;

/// The format that MetalLB's controller reads, if its image shows the release.
fn of_metallb(controller: &Component) -> Option<Format> {
    match controller.metallb_release()? {
        // These are the versions of FerroLB's images, in a registry whose name contains `metallb`.
        ..3 => None,
        3..13 => Some(Format::ConfigMap),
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

/// The only format that the running controller can read. `None`: it reads both, or that is not known.
pub(super) async fn only_readable(
    observer: &Observer,
    components: &Components,
    changes: &[Change],
) -> Option<Format> {
    let controller = components
        .controllers()
        .max_by_key(|controller| controller.pod.is_ready)?;
    if let Some(format) = of_metallb(controller) {
        return Some(format);
    }
    // A controller that reports an ignored format has read both.
    if components
        .problems()
        .any(|problem| problem.is(Code::ConfigIgnored))
    {
        return None;
    }
    // With a single format, a missing permission is reported as such.
    newest(changes)
        .filter(|newest| newest.source.config.is_some() && newest.source.has_resources())?;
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
        (Ok(true), Ok(false)) => Some(Format::ConfigMap),
        (Ok(false), Ok(true)) => Some(Format::Resources),
        _ => None,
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
    for change in &mut changes {
        if let Change::Config(snapshot) = change {
            snapshot.evidence.uses_resources = uses_resources;
        }
    }
    changes
}

/// The format of the active configuration, for commands that do not read the whole cluster.
pub(crate) async fn active(
    observer: &Observer,
    components: &Components,
    config_map: &str,
) -> Option<Format> {
    let controller = components.controllers().next()?;
    if let Some(format) = of_metallb(controller) {
        return Some(format);
    }
    let classes = classes::handled_by(Some(&controller.pod));
    let has_flag = controller.pod.flag("config").is_some();
    let changes = observer
        .configuration(config_map, has_flag, &classes)
        .await
        .ok()?;
    let only = only_readable(observer, components, &changes).await;
    let mut run = DryRun::new(Instant::now(), Controller::new(classes));
    run.apply(with_format_in_use(components, only, changes));
    run.wait(Duration::ZERO);
    Some(run.controller.config()?.format)
}

/// Replaces the texts that offer a choice of formats, for a running controller that reads `only` one.
pub(super) fn adapt_advice(findings: &mut [Finding], only: Format, dry_run: &Controller) {
    let name = format_name(only);
    let has_config = dry_run.config().is_some() || dry_run.source().is_some();
    for finding in findings {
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
