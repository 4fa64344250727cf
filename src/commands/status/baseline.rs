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
use tempfile::NamedTempFile;

use crate::commands::shared::cluster::{ClusterSnapshot, Finding, object};

/// The file has one line for each entry, such as `shop/web 192.0.2.10`.
#[derive(Debug, Clone)]
pub(super) struct Baseline(BTreeSet<(ObjectKey, IpAddr)>);

impl Baseline {
    /// The IPs that are announced now. Where the speakers cannot tell, the IPs of all Services that should work count as announced.
    pub(super) fn of(cluster: &ClusterSnapshot) -> Self {
        let (components, assignments) = (&cluster.components, &cluster.assignments);
        let is_known =
            components.knows_announcers() && !assignments.controller.is_controller_only();
        let announced: BTreeSet<(ObjectKey, IpAddr)> = components
            .all_announcers()
            .filter_map(|(key, ip, _)| Some((key, ip.parse().ok()?)))
            .collect();
        let without_endpoint: BTreeSet<&ObjectKey> = cluster
            .findings
            .iter()
            .filter(|finding| finding.is(Code::NoEndpoint))
            .map(|finding| &finding.about.key)
            .chain(cluster.parked.keys())
            .collect();
        let should_work = |(key, ip): &(ObjectKey, IpAddr)| {
            !without_endpoint.contains(key) && assignments.is_in_pool(*ip)
        };
        // With the ConfigMap, the speakers also announce Services of other classes.
        let entries = (assignments.services.values())
            .chain(assignments.others.values())
            .flat_map(|service| ips_of(service).map(|ip| (service.key.clone(), ip)))
            .filter(|entry| announced.contains(entry) || !is_known && should_work(entry));
        Self(entries.collect())
    }

    /// Reads a file. clap calls this function, and adds the file's name to an error.
    pub(super) fn read(path: &str) -> Result<Self, String> {
        let text = std::fs::read_to_string(path).map_err(|error| {
            format!(
                "{error}: name the file that --save-baseline has written, or leave this option out"
            )
        })?;
        text.lines()
            .zip(1..)
            .filter(|(line, _)| !line.trim().is_empty())
            .map(|(line, number)| {
                parse_entry(line).ok_or_else(|| {
                    format!("line {number} does not have the form NAMESPACE/SERVICE IP")
                })
            })
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Keeps an existing file, because a repeated command would otherwise forget the IPs that have been lost in between.
    pub(super) fn save(&self, path: &Path, stderr: &mut dyn Write) -> anyhow::Result<()> {
        let name = path.display();
        match self.create_file(path) {
            Ok(()) => writeln!(stderr, "saved {} in {name}", counted(self.0.len(), "IP"))?,
            Err(error) if error.kind() == ErrorKind::AlreadyExists => writeln!(
                stderr,
                "kept the existing file {name}: delete it to save a new baseline"
            )?,
            Err(error) => return Err(error).with_context(|| format!("cannot write {name}")),
        }
        Ok(())
    }

    fn create_file(&self, path: &Path) -> std::io::Result<()> {
        let mut file = NamedTempFile::new_in(path.parent().ok_or(ErrorKind::InvalidInput)?)?;
        for (key, ip) in &self.0 {
            writeln!(file, "{key} {ip}")?;
        }
        file.persist_noclobber(path)?;
        Ok(())
    }

    /// A finding for each IP that is no longer announced for its Service.
    pub(super) fn losses(&self, cluster: &ClusterSnapshot) -> Vec<Finding> {
        self.0
            .difference(&Self::of(cluster).0)
            .map(|(key, ip)| {
                let about = object("Service", key.namespace(), key.name());
                Finding::new(about, describe_loss(cluster, key, *ip))
            })
            .collect()
    }
}

fn parse_entry(line: &str) -> Option<(ObjectKey, IpAddr)> {
    let (service, ip) = line.trim().split_once(' ')?;
    let (namespace, name) = service.split_once('/')?;
    Some((ObjectKey::new(namespace, name), ip.trim().parse().ok()?))
}

fn ips_of(service: &Service) -> impl Iterator<Item = IpAddr> {
    service.ingress.iter().filter_map(|ip| ip.parse().ok())
}

/// # Manual: `no-longer-announced` (announcement)
/// Cause: an IP in the file of `ferrolb status --baseline` is no longer announced for its Service. That is only a warning if the Service
/// is deleted or parked
///
/// Fix: run `ferrolb explain` for the Service, or [request its former IP](migration.md#if-a-service-has-lost-its-ip). If the change is
/// intended, remove the line from the file
fn describe_loss(cluster: &ClusterSnapshot, key: &ObjectKey, ip: IpAddr) -> Description {
    const IF_INTENDED: &str = "if the change is intended, remove its line from the baseline file";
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
            "request the former IP ({MANUAL}/migration.md#if-a-service-has-lost-its-ip); {IF_INTENDED}"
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
    let advice = format!("run `ferrolb explain` for the Service; {IF_INTENDED}");
    Description::error(
        Code::NoLongerAnnounced,
        message("still has that IP"),
        advice,
    )
}
