//! Collects the findings about a cluster: what the components report, and what only a view of the whole cluster shows.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_core::config::parse;
use ferrolb_core::controller::Controller;
use ferrolb_core::controller::allocator::IncompatiblePools;
use ferrolb_core::reason::causes::remove_symptoms;
use ferrolb_core::reason::{self, Code, Description, Problem, Reason};
use ferrolb_core::view::{ObjectKey, ObjectReference, Service};

use super::parked::{self, Parked};
use super::replay::Replay;
use super::{
    Assignments, ClusterSnapshot, Component, Components, Finding, ServiceDetails, applications,
    classes, degraded, installation, ip_changes, is_in_scope, lacks_speaker_daemon_set, node_ips,
    nodes, object, older_election, on_hold, other_load_balancers, permissions, probes,
    reachability, routed_ips, split_configuration, stalled, strict_arp, webhooks,
};
use crate::kubernetes::Observer;

/// What a speaker would report if one ran. The replay finds these problems without any speaker.
const PROBLEMS_OF_SPEAKERS: [Code; 4] = [
    Code::NoAdvertisement,
    Code::NoBgpPeer,
    Code::NoNode,
    Code::NoRoute,
];

/// `is_preflight`: the findings are about FerroLB's manifest, not about the one that is installed.
pub(super) async fn collect(
    observer: &Observer,
    snapshot: &ClusterSnapshot,
    config_map: ObjectReference,
    is_preflight: bool,
) -> (Vec<Finding>, Parked) {
    let ClusterSnapshot {
        components,
        assignments,
        nodes,
        ..
    } = snapshot;
    let daemon_sets = snapshot.daemon_sets.as_deref().unwrap_or_default();
    let (controller, services) = (&assignments.controller, &assignments.services);
    let only = snapshot.service.as_ref().map(|service| &service.key);
    let has_other_load_balancer =
        other_load_balancers::has_other_load_balancer(daemon_sets, &observer.namespace);

    let mut findings = snapshot.findings.clone();
    findings.extend(derived_findings(
        observer,
        components,
        assignments,
        snapshot.replay.as_ref(),
        config_map.clone(),
    ));
    findings.extend(degraded::unreachable_components(
        observer,
        nodes,
        components,
        assignments,
    ));
    findings.extend(degraded::split_brain(components, assignments, only));
    findings.extend(classes::services_of_other_classes(
        components,
        assignments,
        has_other_load_balancer,
    ));
    // `preflight` adds these findings itself, once it knows which nodes will have a speaker.
    if !is_preflight {
        let live_nodes = components.live_speaker_nodes();
        findings.extend(node_ips::findings(components, assignments, &live_nodes));
    }
    findings.extend(other_load_balancers::findings(
        observer,
        daemon_sets,
        services,
    ));
    findings.extend(reported_findings(components, &findings));
    if is_preflight {
        applications::keep_errors_of_announced_services(components, &mut findings);
    } else {
        findings.extend(ip_changes::findings(assignments, &findings));
    }
    findings.retain(|finding| is_in_scope(only, &finding.about));
    findings.extend(older_election::finding(
        observer,
        components,
        assignments.config(),
        is_preflight,
    ));
    findings.extend(config_warnings(controller));
    let has_layer2 = assignments
        .config()
        .is_some_and(|config| !config.l2_advertisements.is_empty());
    if has_layer2 && components.speakers().any(Component::is_metallb) {
        findings.extend(strict_arp::finding(observer, daemon_sets).await);
    }
    findings.extend(installation::controller_findings(observer, nodes, components).await);
    findings.extend(installation::unready_speakers(observer, nodes, components).await);
    if !is_preflight && !controller.is_controller_only() && components.speakers().next().is_none() {
        let lacks_daemon_set =
            lacks_speaker_daemon_set(snapshot.daemon_sets.as_deref(), &observer.namespace);
        if lacks_daemon_set {
            // Their advice, such as adding a peer, is wrong for an installation that is meant to have no speakers.
            findings.retain(|finding| !finding.is_any(&PROBLEMS_OF_SPEAKERS));
        }
        findings
            .extend(installation::missing_speakers(observer, components, lacks_daemon_set).await);
    }
    if let Some(details) = &snapshot.service {
        findings.extend(backend_findings(components, services, details, &findings));
    } else {
        findings.extend(snapshot.vips.findings.iter().cloned());
        findings.extend(
            installation::unread_settings(observer, components, config_map.key.name()).await,
        );
        findings.extend(webhooks::leftover_webhooks(observer, components, is_preflight).await);
    }
    probes::confirm_outside_networks(&mut findings);
    routed_ips::tolerate_conflicts(components, &mut findings);
    remove_explained(&mut findings);
    probes::judge_neighbor_discovery(components, &mut findings);
    probes::judge_connections(observer, components, services, &mut findings).await;
    probes::confirm_dropped_requests(&mut findings);
    remove_explained(&mut findings);
    on_hold::explain(services, &mut findings);
    split_configuration::explain(components, &mut findings);
    nodes::replace_symptoms(components, services, only, &mut findings);
    nodes::explain_deleted_nodes(observer, snapshot, &mut findings).await;
    if !is_preflight {
        findings.extend(stalled::expired_lease(observer, components, &assignments.classes).await);
        let mut waiting = stalled::waiting_services(components, assignments, &findings);
        waiting.retain(|service| is_in_scope(only, &service.reference()));
        findings.extend(stalled::stalled_services(observer, components, waiting).await);
    }
    let parked = remove_parked(observer, services, &mut findings).await;
    if !is_preflight && findings.iter().any(Finding::is_error) {
        findings.extend(misplaced_configurations(observer, config_map.key.name()).await);
        let missing = permissions::missing_permissions(observer, components, controller).await;
        // Not every user may create a SubjectAccessReview.
        findings.extend(missing.unwrap_or_default());
    }
    findings.sort_by_cached_key(|finding| {
        (
            finding.weight(),
            finding.code_name().to_owned(),
            finding.text.clone(),
            finding.about.clone(),
        )
    });
    // Several components can report the same problem.
    findings.dedup();
    snapshot.port_conflicts.explain(&mut findings);
    (findings, parked)
}

fn remove_explained(findings: &mut Vec<Finding>) {
    remove_symptoms(findings, |finding| {
        (finding.code(), &finding.about, finding.severity)
    });
}

/// Removes `no-endpoint` from the Services whose workloads are scaled to zero, and returns those Services.
async fn remove_parked(
    observer: &Observer,
    services: &BTreeMap<ObjectKey, Service>,
    findings: &mut Vec<Finding>,
) -> Parked {
    let without_endpoint = findings
        .iter()
        .filter(|finding| finding.is(Code::NoEndpoint))
        .filter_map(|finding| services.get(&finding.about.key))
        .collect();
    let parked = parked::find(observer, without_endpoint).await;
    findings.retain(|finding| {
        !(finding.is(Code::NoEndpoint) && parked.contains_key(&finding.about.key))
    });
    parked
}

/// # Manual: `other-namespace` (installation)
/// Cause: there is a configuration in another namespace, where it has no effect. This is shown only if there is another problem
///
/// Fix: create the configuration in the namespace of the load balancer, and a ConfigMap under the name that the message gives. Keep the
/// pools that Services use, or their IPs change
async fn misplaced_configurations(observer: &Observer, config_map: &str) -> Vec<Finding> {
    let namespace = &observer.namespace;
    let message =
        format!("has no effect, because the load balancer reads only the namespace {namespace}");
    let finding = |about: ObjectReference| {
        let place = match about.kind {
            "ConfigMap" => format!("as the ConfigMap {namespace}/{config_map}"),
            _ => format!("in the namespace {namespace}"),
        };
        let advice =
            format!("create it {place}, and keep the pools that Services use, or their IPs change");
        Finding::new(
            about,
            Description::warning(Code::OtherNamespace, message.clone(), advice),
        )
    };
    observer
        .elsewhere()
        .await
        .into_iter()
        .map(finding)
        .collect()
}

/// The problems of the pods and policies behind the Service that `explain` is about.
fn backend_findings(
    components: &Components,
    services: &BTreeMap<ObjectKey, Service>,
    details: &ServiceDetails,
    known: &[Finding],
) -> Vec<Finding> {
    let Some(service) = services.get(&details.key) else {
        return Vec::new();
    };
    let mut descriptions = details.backends.problems(&components.node_ips());
    // Containers need not declare their ports.
    if reachability::has_only_open_port(components, known, service) {
        descriptions.retain(|description| description.code != Code::UndeclaredPort);
    }
    descriptions
        .into_iter()
        .map(|description| Finding::new(service.reference(), description))
        .collect()
}

/// The findings of the decisions that this command has replayed.
fn derived_findings(
    observer: &Observer,
    components: &Components,
    assignments: &Assignments,
    replay: Option<&Replay>,
    config_map: ObjectReference,
) -> Vec<Finding> {
    let (of_services, mut problems): (Vec<Problem>, Vec<Problem>) = assignments
        .controller
        .problems()
        .chain(replay.into_iter().flat_map(Replay::problems))
        .partition(|problem| problem.about.kind == "Service");
    if assignments.has_earlier_config {
        // Problems that Services would have under the newest configuration do not apply while an earlier one is active.
        problems.extend(unreported_rejection(
            observer,
            components,
            assignments,
            config_map,
            &of_services,
        ));
    } else {
        problems.extend(of_services);
    }
    problems.into_iter().map(Finding::from).collect()
}

/// Why the running controller does not use the newest configuration, unless it reports that itself or there is an error.
fn unreported_rejection(
    observer: &Observer,
    components: &Components,
    assignments: &Assignments,
    config_map: ObjectReference,
    of_services: &[Problem],
) -> Option<Problem> {
    let is_reported = components
        .controllers()
        .flat_map(|controller| &controller.state.problems)
        .any(|problem| problem.is(Code::ConfigMissing) || problem.is(Code::ConfigRefused));
    if is_reported {
        return None;
    }
    let result = "keeping the last valid one";
    if assignments.controller.source().is_none() {
        let reason = Reason::new(reason::ConfigMissing(result));
        return Some(Problem {
            about: config_map,
            reason,
        });
    }
    if assignments.controller.refused().is_some() {
        return None;
    }
    let announced = components.announced_services();
    let without_pool: Vec<_> = of_services
        .iter()
        .filter(|problem| announced.contains(&problem.about.key))
        .filter_map(|problem| {
            Some((
                problem.about.key.clone(),
                problem.reason.get::<reason::OutsidePools>()?.why,
            ))
        })
        .collect();
    let error = if without_pool.is_empty() {
        "see the log of the controller".to_owned()
    } else {
        IncompatiblePools(without_pool).to_string()
    };
    let about = if assignments.controller.uses_config_map() {
        config_map
    } else {
        // The metrics do not say which custom resource is at fault.
        object(
            "Deployment",
            &observer.namespace,
            &components.workload("controller"),
        )
    };
    let reason = Reason::new(reason::ConfigRefused { error, result });
    Some(Problem { about, reason })
}

/// The problems that the components report, except those that are `known`.
fn reported_findings(components: &Components, known: &[Finding]) -> Vec<Finding> {
    let id = |finding: &Finding| {
        (
            finding.code_name().to_owned(),
            finding.about.kind,
            finding.about.key.clone(),
        )
    };
    let known: BTreeSet<_> = known.iter().map(id).collect();
    components
        .problems()
        .filter_map(Finding::reported)
        .filter(|finding| !known.contains(&id(finding)))
        .collect()
}

/// What `ferrolb check` finds in the active configuration, and no component reports.
fn config_warnings(controller: &Controller) -> Vec<Finding> {
    let Some(source) = controller.active_source() else {
        return Vec::new();
    };
    parse::warnings(source)
        .into_iter()
        .filter_map(|warning| Some((Code::from_name(warning.code)?, warning)))
        .filter(|(code, _)| {
            matches!(
                code,
                Code::SelectsNothing | Code::HostBits | Code::PasswordLineBreak
            )
        })
        .map(|(code, warning)| {
            let about = source.object(&warning.path);
            Finding::new(
                about,
                Description::warning(code, warning.message, warning.help.unwrap_or_default()),
            )
        })
        .collect()
}
