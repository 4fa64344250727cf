//! Describes the Services that a [switch](super::switch) affects.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_compat::Format;

use super::repair::Patch;
use super::switch::Cluster;
use super::{MigrationProblem, format_name};
use crate::controller::Controller;
use crate::dry_run::{DryRun, ips_in_status};
use crate::reason::MANUAL;
use crate::speaker::{Announcements, Forecast};
use crate::text::{excerpt, list, suffix};
use crate::view::Service;

const POOL: &str = "service-pool";
const ADDRESS: &str = "service-address";
const CLASS: &str = "service-class";
const NOT_ANNOUNCED: &str = "service-not-announced";
const NOT_CHECKED: &str = "services-not-checked";

/// The codes of the errors about Services, which `ferrolb migrate verify --allow` accepts.
pub const CODES: [&str; 5] = [POOL, ADDRESS, CLASS, NOT_ANNOUNCED, NOT_CHECKED];

const RUN_PATCHES: &str = "run this before the switch, and make the same change in the Service's source, such as its manifest or Helm values:";

/// For a Service from a manifest, whose IP only the cluster knows.
const REQUEST_IP: &str = "in the Service's source, request the IP that it has in the cluster with spec.loadBalancerIP, and remove the annotations that request a pool or another IP";

/// A Service that would lose an IP.
pub(super) struct IpLoss<'a> {
    pub(super) service: &'a Service,
    /// Whether the IPs are those of a cluster. Otherwise the dry run has chosen them.
    pub(super) has_status: bool,
    /// `None`: the patches do not help.
    pub(super) repair: Option<Vec<Patch>>,
}

impl IpLoss<'_> {
    pub(super) fn describe(self, after: &DryRun, format: Format) -> MigrationProblem {
        let (service, target) = (self.service, format_name(format));
        let change = match (self.has_status, &after.ips(service)[..]) {
            (true, []) => format!("lose {}", list(&service.ingress)),
            (true, new) => format!("get {} instead of {}", list(new), list(&service.ingress)),
            (false, []) => "lose its IP".to_owned(),
            (false, _) => "get another IP".to_owned(),
        };
        let (code, cause) = cause(service, &after.controller);
        let advice = match &self.repair {
            None => format!(
                "change {target} so that one pool offers the Service its current IPs, and an IP for each of its ipFamilies"
            ),
            Some(_) if !self.has_status => REQUEST_IP.to_owned(),
            Some(patches) if patches.is_empty() => {
                "repair the other Services that share its IP".to_owned()
            }
            Some(_) => RUN_PATCHES.to_owned(),
        };
        let message = format!(
            "Service {} would {change} with {target}{}",
            service.key,
            suffix(&cause)
        );
        MigrationProblem {
            advice: Some(advice),
            patches: self.repair.filter(|_| self.has_status).unwrap_or_default(),
            ..MigrationProblem::error(code, message)
        }
    }
}

/// The code and the text for the controller's decision to replace a Service's IPs.
fn cause(service: &Service, controller: &Controller) -> (&'static str, String) {
    let interpreted = controller.interpret(service);
    let requested = interpreted
        .annotation_pool
        .as_ref()
        .filter(|name| !name.is_empty());
    let ips = ips_in_status(service);
    let pool = ips.first().and_then(|ip| controller.pool_with(*ip));
    match requested.zip(pool) {
        Some((requested, pool)) if *requested != pool.name => {
            let (requested, pool) = (excerpt(requested), &pool.name);
            (
                POOL,
                format!("it requests pool {requested:?}, but its IP is in pool {pool:?}"),
            )
        }
        _ => {
            let why = controller.why_replaced(&service.key);
            (ADDRESS, why.unwrap_or_default().to_owned())
        }
    }
}

/// The warning for a status that the active configuration does not allow either.
pub(super) fn fault_with_both(service: &Service, before: &Controller) -> MigrationProblem {
    let (code, cause) = cause(service, before);
    let message = format!(
        "Service {} cannot keep {} even with the current configuration{}",
        service.key,
        list(&service.ingress),
        suffix(&cause)
    );
    MigrationProblem::warning(code, message)
}

pub(super) fn newer_annotation(service: &Service, patches: Vec<Patch>) -> MigrationProblem {
    let message = format!(
        "with custom resources, the IP of Service {} depends on an annotation with the prefix metallb.io/, which MetalLB before 0.14.9 ignores",
        service.key
    );
    let (advice, patches) = if service.ingress.is_empty() || patches.is_empty() {
        (REQUEST_IP, Vec::new())
    } else {
        (RUN_PATCHES, patches)
    };
    MigrationProblem {
        advice: Some(format!("for such a release, {advice}")),
        patches,
        ..MigrationProblem::warning("newer-annotation", message)
    }
}

/// The error for a Service that keeps its IPs, if layer 2 or a BGP peer would no longer have one of them.
pub(super) fn lost_announcement(
    service: &Service,
    cluster: &Cluster,
    after: &Controller,
    [old, new]: &[Forecast; 2],
) -> Option<MigrationProblem> {
    let (ip, lost) = ips_in_status(service).into_iter().find_map(|ip| {
        let key = (service.key.clone(), ip);
        Some((ip, what_is_lost(old.get(&key)?, new.get(&key))?))
    })?;
    let format = after.config()?.format;
    let (key, target) = (&service.key, format_name(format));
    let other_class = service
        .load_balancer_class
        .as_ref()
        .filter(|_| format.match_class() && !cluster.params.classes.contains(service));
    let (code, message, advice) = match other_class {
        Some(class) => (
            CLASS,
            format!("Service {key} would no longer be announced with {target}: it has loadBalancerClass {class:?}, which the speakers ignore only with the ConfigMap"),
            format!("the class is immutable. Either start FerroLB's controller and speakers with --lb-class={class} --watch-services-without-class, or create the Service again without the class and with a request for {}, which interrupts it. If another load balancer serves the Service, accept the change. See {MANUAL}/migration.md#services-that-would-change", list(&service.ingress)),
        ),
        None if cluster.nodes.is_empty() && selects_nodes(after, ip) => return None,
        None => (
            NOT_ANNOUNCED,
            format!("Service {key} would no longer have {ip} announced {lost} with {target}"),
            "keep the advertisements and nodes of its pool. A BGPPeer gets routes of the other IP family only with dualStackAddressFamily: true".to_owned(),
        ),
    };
    Some(MigrationProblem {
        advice: Some(advice),
        ..MigrationProblem::error(code, message)
    })
}

/// Such as `by layer 2`. The attributes of routes are compared once for each pool, by [`super::compare`].
fn what_is_lost(old: &Announcements, new: Option<&Announcements>) -> Option<String> {
    if old.by_layer2 && !new.is_some_and(|new| new.by_layer2) {
        return Some("by layer 2".to_owned());
    }
    let kept: BTreeSet<_> = new
        .iter()
        .flat_map(|new| new.routes.iter())
        .map(|route| &route.peer)
        .collect();
    let lost = old
        .routes
        .iter()
        .find(|route| !kept.contains(&route.peer))?;
    Some(format!("to the BGP peer {}", lost.peer))
}

/// Whether the announcement of an IP depends on the labels of nodes, which files do not have.
fn selects_nodes(controller: &Controller, ip: IpAddr) -> bool {
    let Some((config, pool)) = controller.config().zip(controller.pool_with(ip)) else {
        return false;
    };
    let layer2 = config
        .l2_advertisements_of(pool)
        .map(|advertisement| &advertisement.node_selectors);
    let bgp = config
        .bgp_advertisements_of(pool)
        .map(|advertisement| &advertisement.node_selectors);
    layer2.chain(bgp).any(|selectors| !selectors.is_empty())
}

/// The warning if the Services, or some of them, are unknown.
pub fn not_checked(why: &str) -> MigrationProblem {
    let message = format!("not checked whether Services keep their IPs: {why}");
    MigrationProblem::warning(NOT_CHECKED, message)
}
