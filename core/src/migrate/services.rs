//! Describes the Services that a [switch](super::switch) affects.

use ferrolb_compat::Format;

use super::exposure::Exposure;
use super::pending::{PENDING, Recreation};
use super::repair::{NEW_KEY, Patch};
use super::{MigrationProblem, format_name};
use crate::controller::Controller;
use crate::dry_run::{DryRun, ips_in_status};
use crate::prediction::{LAST_SHARING_WITH_SELECTORS, Product, Program, ServiceChange};
use crate::reason::MANUAL;
use crate::text::{excerpt, list, suffix};
use crate::view::Service;

const POOL: &str = "service-pool";
pub(super) const ADDRESS: &str = "service-address";
pub(super) const CLASS: &str = "service-class";
const NOT_ANNOUNCED: &str = "service-not-announced";
const NOT_CHECKED: &str = "services-not-checked";
pub(super) const NEWER_ANNOTATION: &str = "newer-annotation";

/// The codes of the errors about Services, which `ferrolb migrate verify --allow` accepts.
pub const CODES: [&str; 6] = [POOL, ADDRESS, CLASS, NOT_ANNOUNCED, NOT_CHECKED, PENDING];

pub(super) const RUN_PATCHES: &str = "run this before the switch, and make the same change in the Service's source, such as its manifest or Helm values:";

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
    pub(super) fn describe(self, after: &DryRun, format: Format, target: &str) -> MigrationProblem {
        let (service, configuration) = (self.service, format_name(format));
        let (old, new) = (list(&service.ingress), after.ips(service));
        // A Service can conflict with another one that shares its IP, and get the IP back when that one loses it.
        let gets_ips_back = ips_in_status(service).iter().all(|ip| new.contains(ip));
        let change = match (self.has_status, &new[..]) {
            (true, []) => format!("would lose {old}"),
            (true, _) if gets_ips_back => format!("could lose {old} for a moment"),
            (true, new) => format!("would get {} instead of {old}", list(new)),
            (false, []) => "would lose its IP".to_owned(),
            (false, _) if gets_ips_back => "could lose its IP for a moment".to_owned(),
            (false, _) => "would get another IP".to_owned(),
        };
        let (code, cause) = cause(service, &after.controller);
        let has_new_key = |patch: &Patch| patch.repaired.sharing_key.starts_with(NEW_KEY);
        let advice = match &self.repair {
            None => format!(
                "change {configuration} so that one pool offers the Service its current IPs, and an IP for each of its ipFamilies"
            ),
            Some(_) if !self.has_status => REQUEST_IP.to_owned(),
            Some(patches) if patches.is_empty() => {
                "repair the other Services that share its IP".to_owned()
            }
            Some(patches) if patches.iter().any(has_new_key) => format!(
                "MetalLB shares an IP only by a sharing key, and the Services are interrupted until each has the key. Without a pause, {RUN_PATCHES}"
            ),
            Some(_) => RUN_PATCHES.to_owned(),
        };
        let message = format!(
            "Service {} {change} with {target}{}",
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
        ..MigrationProblem::warning(NEWER_ANNOTATION, message)
    }
}

/// The error for a Service that keeps its IPs, if layer 2 or a BGP peer would no longer have one of them. The attributes of routes are
/// compared once for each pool, by [`super::compare`].
pub(super) fn lost_announcement(
    service: &Service,
    change: &ServiceChange,
    exposure: &Exposure<'_>,
    recreation: &mut Recreation,
    program: &Program,
    format: Format,
    target: &str,
) -> Option<MigrationProblem> {
    let (announcement, lost) = change
        .announcements
        .iter()
        .find_map(|change| Some((change, change.what_is_lost()?)))?;
    let (key, ip) = (&service.key, announcement.ip);
    let blocking = &announcement.blocking_advertisements;
    let other_class = service
        .load_balancer_class
        .as_ref()
        .filter(|_| format.match_class() && !program.effective_params().classes.contains(service));
    let mut patches = Vec::new();
    let (code, message, advice) = match other_class {
        Some(class) => {
            let alternative = match program.product {
                Product::FerroLb => format!("Either start FerroLB's controller and speakers with --lb-class={class} --watch-services-without-class, or"),
                _ => "MetalLB serves either one class or the Services without one, so".to_owned(),
            };
            let steps;
            (steps, patches) = recreation.advise(&format!(
                "create the Service again without the class and with a request for {}, which interrupts it",
                list(&service.ingress)
            ));
            (
                CLASS,
                format!("Service {key} would no longer be announced with {target}: it has loadBalancerClass {class:?}, which the speakers ignore only with the ConfigMap"),
                format!("the class is immutable. {alternative} {steps}. If another load balancer serves the Service, accept the change. See {MANUAL}/migration.md#services-that-would-change"),
            )
        }
        None if !blocking.is_empty() => (
            NOT_ANNOUNCED,
            format!("Service {key} would no longer have {ip} announced {lost} with {target}: that release skips a Service that has the annotation allow-shared-ip and matches an L2Advertisement with serviceSelectors"),
            advice_for_shared_ip(blocking, exposure),
        ),
        None => (
            NOT_ANNOUNCED,
            format!("Service {key} would no longer have {ip} announced {lost} with {target}"),
            "keep the advertisements and nodes of its pool. A BGPPeer gets routes of the other IP family only with dualStackAddressFamily: true".to_owned(),
        ),
    };
    Some(MigrationProblem {
        advice: Some(advice),
        patches,
        ..MigrationProblem::error(code, message)
    })
}

/// The earlier release comes first, because the `serviceSelectors` of the `blocking` advertisements may keep private Services unannounced.
fn advice_for_shared_ip(blocking: &[String], exposure: &Exposure<'_>) -> String {
    let effect = match exposure.services_of(blocking) {
        Some(services) => format!("also to {services}"),
        None => "although the selectors exclude none of the present Services".to_owned(),
    };
    format!(
        "choose MetalLB {LAST_SHARING_WITH_SELECTORS}, or remove serviceSelectors from every L2Advertisement that matches the Service ({}). Such an advertisement then applies to all Services of its pools, {effect}. Keep the annotation, because Services that share an IP need it to keep that IP",
        list(blocking)
    )
}

/// The warning if the Services, or some of them, are unknown.
pub fn not_checked(why: &str) -> MigrationProblem {
    let message = format!("not checked whether Services keep their IPs: {why}");
    MigrationProblem::warning(NOT_CHECKED, message)
}
