//! Compares the Services of different groups of files with each other, if there is exactly one configuration.
//!
//! A clash is only a note: folders can be alternatives, such as staging and production, whose Services never meet in a cluster. For the
//! same reason, only one of the Services with the same namespace and name counts.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::controller::Controller;
use ferrolb_core::reason::{Code, Problem};
use ferrolb_core::text::MAX_NAMES;
use ferrolb_core::view::{ObjectKey, Service};

use super::manifest::Manifest;
use super::{Report, ValidConfig, objects, services};
use crate::commands::shared::files::repository::Group;

/// The problems that other Services can cause.
const CLASHES: [Code; 3] = [Code::NoFreeAddress, Code::AddressInUse, Code::PortInUse];

/// Finds the Services that get no IP because of those in other groups. `reports` has the problems within each group.
pub(super) fn find<'i>(
    groups: &'i [Group],
    config: &ValidConfig,
    reports: &[Report<'i>],
) -> Vec<(&'i str, Diagnostic)> {
    let (mut manifests, mut files, mut namespaces) = (Vec::new(), Vec::new(), Vec::new());
    // The IP that a patched Service requests is not known.
    let unpatched = groups.iter().flat_map(|group| {
        let objects = group.input.objects();
        objects.filter(move |(_, object)| !group.may_patch(*object))
    });
    for (file, object) in unpatched {
        match object.text(&["kind"]) {
            "Service" => {
                let path = format!("Service {}", object.text(&["metadata", "name"]));
                manifests.push(Manifest { object, path });
                files.push(&*file.name);
            }
            "Namespace" => namespaces.push(objects::namespace(object)),
            _ => {}
        }
    }
    let reported: BTreeSet<_> = reports
        .iter()
        .flat_map(|report| &report.problems)
        .map(|problem| {
            (
                problem.file,
                problem.diagnostic.position.line,
                problem.diagnostic.code,
            )
        })
        .collect();
    let views = services::views(&manifests);
    let controller = services::decide(&views, &config.source, &namespaces)
        .after
        .controller;
    let note = |Problem { about, reason }| {
        let (index, service) = views
            .get(&about.key)
            .filter(|_| CLASHES.contains(&reason.code()))?;
        let (_, found) = manifests[*index].of_reason(&reason, config.file_with_pools.as_deref());
        if reported.contains(&(files[*index], found.position.line, found.code)) {
            return None;
        }
        let service = controller.interpret(service);
        let holders: Vec<String> = views
            .iter()
            .filter_map(|(other, (index, _))| {
                let ip = contested_ip(&controller, &service, other)?;
                Some(format!(
                    "{} in {} gets {ip}",
                    manifests[*index].path, files[*index]
                ))
            })
            .take(MAX_NAMES)
            .collect();
        let note = Diagnostic {
            code: "service-clash",
            message: format!(
                "gets no IP if all folders are applied to one cluster, where {}: {reason}",
                holders.join(", ")
            )
            .into(),
            ..found
        };
        (!holders.is_empty()).then_some((files[*index], note))
    };
    controller.problems().filter_map(note).collect()
}

/// An IP of the Service `holder` that `service` could otherwise get.
fn contested_ip(controller: &Controller, service: &Service, holder: &ObjectKey) -> Option<IpAddr> {
    let mut assigned = controller.wanted_status(holder)?.addresses.iter().copied();
    let requested: Vec<IpAddr> = service
        .annotation_ips
        .as_ref()
        .unwrap_or(&service.load_balancer_ip)
        .split(',')
        .filter_map(|ip| ip.trim().parse().ok())
        .collect();
    if !requested.is_empty() {
        return assigned.find(|ip| requested.contains(ip));
    }
    let name = controller.pool_of(holder)?;
    let is_eligible = match &service.annotation_pool {
        Some(requested) => requested == name,
        None => controller
            .config()?
            .pools
            .iter()
            .any(|pool| pool.name == name && pool.auto_assign),
    };
    assigned.next().filter(|_| is_eligible)
}
