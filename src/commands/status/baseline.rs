//! The file of `status --save-baseline` and `--baseline`: which IPs were announced for which Services before a change.
//!
//! `--ignore-applications` cannot know whether a fault is new, and a Service that has got another IP has no fault at all.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Write};
use std::net::IpAddr;
use std::path::Path;

use anyhow::Context as _;
use ferrolb_core::reason::{Code, Description, MANUAL};
use ferrolb_core::text::counted;
use ferrolb_core::view::{ObjectKey, Service};

use crate::commands::shared::cluster::{ClusterSnapshot, Component, Finding, object};
use crate::terminal::plain::Plain;

mod file;
pub(super) mod unknown;

type Entries = BTreeSet<(ObjectKey, IpAddr)>;

#[derive(Debug, Clone)]
pub(super) struct Baseline {
    path: String,
    entries: Entries,
}

impl Baseline {
    /// Reads a file. clap calls this function, and adds the file's name to an error.
    pub(super) fn read(path: &str) -> Result<Self, String> {
        let entries = file::read(path.as_ref()).map_err(|error| {
            format!(
                "{error}: name the file that --save-baseline has written, or leave this option out"
            )
        })?;
        Ok(Self {
            path: path.to_owned(),
            entries,
        })
    }

    pub(super) fn findings(&self, cluster: &ClusterSnapshot, namespace: &str) -> Vec<Finding> {
        let mut findings = self.compare(cluster);
        findings.extend(unknown::sessions_finding(cluster, namespace));
        findings
    }

    /// A finding for each IP that is no longer announced for its Service, or the warning that there is nothing to compare.
    fn compare(&self, cluster: &ClusterSnapshot) -> Vec<Finding> {
        if self.entries.is_empty() {
            return vec![Finding::new(
                object("File", "", &self.path),
                describe_empty(),
            )];
        }
        self.entries
            .difference(&announced(cluster))
            .map(|(key, ip)| {
                let about = object("Service", key.namespace(), key.name());
                Finding::new(about, describe_loss(cluster, key, *ip))
            })
            .collect()
    }
}

pub(super) fn save(
    cluster: &ClusterSnapshot,
    path: &Path,
    stderr: &mut dyn Write,
) -> anyhow::Result<()> {
    let (name, current) = (path.display(), announced(cluster));
    let stderr = &mut Plain(stderr);
    match file::create(path, &current) {
        Ok(()) => writeln!(stderr, "saved {} in {name}", counted(current.len(), "IP"))?,
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            complete(cluster, current, path, stderr)?
        }
        Err(error) => return Err(error).with_context(|| format!("cannot write {name}")),
    }
    Ok(())
}

/// Adds the Services that a file lacks. Its entries stay, because a repeated command would otherwise forget the IPs that have been lost
/// in between.
fn complete(
    cluster: &ClusterSnapshot,
    mut current: Entries,
    path: &Path,
    stderr: &mut dyn Write,
) -> anyhow::Result<()> {
    let name = path.display();
    let not_saved = || {
        format!(
            "{name} is not a baseline, and was left unchanged (name another file for --save-baseline)"
        )
    };
    // Opening a FIFO would block.
    anyhow::ensure!(path.is_file(), not_saved());
    let saved = file::read(path).with_context(not_saved)?;
    for (key, ip) in saved.difference(&current) {
        let loss = describe_loss(cluster, key, *ip);
        writeln!(
            stderr,
            "warning: Service {key} already differs from {name}: {}",
            loss.message
        )?;
        writeln!(stderr, "  fix: {}", loss.advice)?;
    }
    let services: BTreeSet<&ObjectKey> = saved.iter().map(|(key, _)| key).collect();
    current.retain(|(key, _)| !services.contains(key));
    if !current.is_empty() {
        file::append(path, &current).with_context(|| format!("cannot write {name}"))?;
    }
    let kept = counted(saved.len(), "IP");
    writeln!(stderr, "kept {kept} in {name}, and added {}", current.len())?;
    Ok(())
}

/// The IPs that are announced now. Where the speakers cannot tell, the IPs of all Services that should work count as announced.
fn announced(cluster: &ClusterSnapshot) -> Entries {
    let (components, assignments) = (&cluster.components, &cluster.assignments);
    let is_known = components.knows_announcers() && !assignments.controller.is_controller_only();
    let announced: Entries = components
        .all_announcers()
        .filter_map(|(key, ip, _)| Some((key, ip.parse().ok()?)))
        .collect();
    let unannounced: BTreeSet<&ObjectKey> = cluster
        .findings
        .iter()
        .filter(|finding| finding.is(Code::NoEndpoint) || finding.is_excluded_by_selectors())
        .map(|finding| &finding.about.key)
        .chain(cluster.parked.keys())
        .collect();
    let should_work =
        |(key, ip): &(ObjectKey, IpAddr)| !unannounced.contains(key) && assignments.is_in_pool(*ip);
    // With the ConfigMap, the speakers also announce Services of other classes.
    (assignments.services.values())
        .chain(assignments.others.values())
        .flat_map(|service| ips_of(service).map(|ip| (service.key.clone(), ip)))
        .filter(|entry| announced.contains(entry) || !is_known && should_work(entry))
        .collect()
}

fn ips_of(service: &Service) -> impl Iterator<Item = IpAddr> {
    service.ingress.iter().filter_map(|ip| ip.parse().ok())
}

/// # Manual: `empty-baseline` (announcement)
/// Cause: the file of `ferrolb status --baseline` has no entry, so no IP was compared. That is expected if no Service was announced when
/// it was saved
///
/// Fix: check the IPs in `ferrolb status -o wide`, and run `ferrolb status --save-baseline FILE` before the next change
fn describe_empty() -> Description {
    Description::warning(
        Code::EmptyBaseline,
        "the baseline is empty, so no IP was compared",
        "check the IPs in `ferrolb status -o wide`, and use --save-baseline before the next change",
    )
}

/// # Manual: `no-longer-announced` (announcement)
/// Cause: an IP in the file of `ferrolb status --baseline` is no longer announced for its Service. That is only a warning if the Service
/// is deleted or parked
///
/// Fix: if the change is intended, remove all lines of the Service from the file, and run `ferrolb status --save-baseline FILE` again to
/// add its new IPs. Otherwise run `ferrolb explain` for the Service, or [request its former
/// IP](migration.md#if-a-service-has-lost-its-ip). That gives up its current IP, even if the former one is no longer available
fn describe_loss(cluster: &ClusterSnapshot, key: &ObjectKey, ip: IpAddr) -> Description {
    // Saving adds only the Services that have no line at all, and a dual-stack Service has two.
    const IF_INTENDED: &str = "if the change is intended, remove all lines of this Service from the baseline file, and save that file again with --save-baseline";
    let message = |state: &str| format!("{ip} is no longer announced: the Service {state}");
    let assignments = &cluster.assignments;
    let Some(service) = assignments
        .services
        .get(key)
        .or(assignments.others.get(key))
    else {
        return Description::warning(
            Code::NoLongerAnnounced,
            message("is deleted, or has another type"),
            IF_INTENDED,
        );
    };
    if !ips_of(service).any(|current| current == ip) {
        let state = match &service.ingress[..] {
            [] => "has no IP".to_owned(),
            ips => format!("now has {}", ips.join(" and ")),
        };
        let advice = format!(
            "{IF_INTENDED}; otherwise request the former IP ({MANUAL}/migration.md#if-a-service-has-lost-its-ip), which gives up any current one. First run `ferrolb explain {ip}`: the Service becomes pending if another one has that IP, or no pool does"
        );
        return Description::error(Code::NoLongerAnnounced, message(&state), advice);
    }
    if cluster.parked.contains_key(key) {
        return Description::warning(
            Code::NoLongerAnnounced,
            message("is parked (scaled to zero)"),
            IF_INTENDED,
        );
    }
    // `explain` does not read MetalLB's status resources, so it would not know of the loss.
    let first_step = if cluster
        .components
        .speakers()
        .any(Component::is_read_from_status_resources)
    {
        "see the Service's Events and the speakers' logs for why no speaker of MetalLB owns a ServiceL2Status or ServiceBGPStatus for it"
    } else {
        "run `ferrolb explain` for the Service"
    };
    let advice = format!("{first_step}; {IF_INTENDED}");
    Description::error(
        Code::NoLongerAnnounced,
        message("still has that IP"),
        advice,
    )
}
