//! The differences that come from the cluster's nodes and Services, and from the flags of the installation.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use serde_json::json;

use super::{Difference, Input, NODE_SUBNETS, Speakers};
use crate::config::Config;
use crate::config::pool_index::PoolIndex;
use crate::connectivity::{Connectivity, NodesBySubnet};
use crate::dry_run::ips_in_status;
use crate::migrate::nodes::{EXCLUDED, subject};
use crate::migrate::pending::Recreation;
use crate::migrate::repair::Patch;
use crate::migrate::services::{ADDRESS, CLASS, RUN_PATCHES};
use crate::migrate::targets::OPEN;
use crate::migrate::{MigrationProblem, Release};
use crate::prediction::{State, candidates};
use crate::reason::MANUAL;
use crate::speaker::Replay;
use crate::text::{MAX_NAMES, list};
use crate::view::Service;

/// From this release on, the controller adds an IP of the other family to a Service with `PreferDualStack`, even if the Service has no
/// cluster IP of that family. It then finds the families wrong, and starts again.
const ADDS_OTHER_FAMILY: Release = Release::new(14, 9);

/// Only this release treats a cordoned node as unavailable.
const SKIPS_CORDONED_NODES: Range<Release> = Release::new(14, 9)..Release::new(15, 0);

const ELECTS_ALL_NODES: &str = "also elects such a node, and clients then cannot reach the IP";

pub(super) fn check(input: &Input<'_>) -> Vec<Difference> {
    // Most clusters have neither a cordoned node nor a node outside a subnet, and need no dry run.
    let replay = LazyCell::new(|| with_one_class(input.state.clone()).replay(input.now));
    [
        both_class_flags(input.state),
        unconnected_nodes(input, &replay),
        preferred_dual_stack(input),
        cordoned_nodes(input.state, &replay),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// The class of an installation that also handles the Services without a class.
fn additional_class(state: &State) -> Option<&String> {
    let classes = &state.program.params.classes;
    classes
        .class
        .as_ref()
        .filter(|_| classes.includes_services_without_class)
}

/// The state in which MetalLB can handle the same Services as FerroLB does with `--watch-services-without-class`.
///
/// One difference has the advice that leads there, so the prediction need not report each of those Services.
pub fn with_one_class(mut state: State) -> State {
    if let Some(class) = additional_class(&state).cloned() {
        for service in &mut state.services {
            service
                .load_balancer_class
                .get_or_insert_with(|| class.clone());
        }
        state.program.params.classes.includes_services_without_class = false;
    }
    state
}

fn handled_services(state: &State) -> impl Iterator<Item = &Service> {
    let classes = &state.program.params.classes;
    state
        .services
        .iter()
        .filter(|service| classes.contains(service))
}

fn keys(services: &[&Service]) -> String {
    list(&Vec::from_iter(services.iter().map(|service| &service.key)))
}

fn both_class_flags(state: &State) -> Option<Difference> {
    const REMOVE_BOTH: &str = "remove both flags from the controller and the speakers (Helm: loadBalancerClass and watchServicesWithoutClass), and leave them out for MetalLB";
    let class = additional_class(state)?;
    let (with_class, without_class): (Vec<&Service>, Vec<&Service>) =
        handled_services(state).partition(|service| service.load_balancer_class.is_some());
    let (advice, patches) = if with_class.is_empty() {
        let advice = format!("if no Service has the class, {REMOVE_BOTH}");
        (advice, Vec::new())
    } else if without_class.is_empty() {
        let advice = format!(
            "all Services have the class, so remove only --watch-services-without-class (Helm: watchServicesWithoutClass), and keep the class for MetalLB. That is step 3 in {MANUAL}/services.md#load-balancer-classes"
        );
        (advice, Vec::new())
    } else {
        Recreation::new(state).advise(&format!(
            "create each Service that has the class ({}) again, without the class and with a request for its current IP, which interrupts the Service. Then {REMOVE_BOTH}",
            keys(&with_class)
        ))
    };
    Some(Difference {
        patches,
        ..Difference::new(
            CLASS,
            format!("FerroLB runs with --lb-class={class} and --watch-services-without-class"),
            "serves either that class or the Services without a class, and the IPs of the others go down",
            advice,
        )
    })
}

/// For each IP, the candidates that have its subnet.
type ConnectedCandidates = BTreeMap<IpAddr, Vec<Arc<str>>>;

/// Names the layer 2 IPs that are in a subnet of only some of their candidates, and the other candidates. Returns that sentence and
/// the IPs, or `None` without such an IP.
///
/// If no candidate has the subnet, a router delivers the traffic, and FerroLB does not prefer a node either.
fn describe_unconnected_nodes(
    state: &State,
    speakers: &Speakers,
    replay: &LazyCell<Replay, impl FnOnce() -> Replay>,
) -> Option<(String, ConnectedCandidates)> {
    let reports = &speakers.connectivity;
    let (mut services, mut ips) = (Vec::new(), ConnectedCandidates::new());
    let mut nodes = BTreeSet::new();
    for service in &state.services {
        for ip in ips_in_status(service) {
            if !NodesBySubnet::of_all(ip, reports).is_mixed() {
                continue;
            }
            let candidates = NodesBySubnet::new(&candidates(replay, &service.key), ip, reports);
            if candidates.is_mixed() {
                services.push(format!("{} ({ip})", service.key));
                ips.insert(ip, candidates.connected);
                nodes.extend(candidates.unconnected);
            }
        }
    }
    let nodes: Vec<&str> = nodes.iter().map(|node| &**node).collect();
    let cause = format!(
        "the layer 2 IP of Service {} is in a subnet of some nodes, but not of {}",
        list(&services),
        subject(&nodes)
    );
    (!ips.is_empty()).then_some((cause, ips))
}

/// Names the nodes to select for each of the first pools. The IPs of one pool can need different nodes, so each sentence has one IP.
fn nodes_to_select(config: &Config, index: &PoolIndex, ips: &ConnectedCandidates) -> String {
    let mut first_ips = BTreeMap::new();
    for (ip, nodes) in ips {
        if let Some(pool) = index.find(*ip).and_then(|index| config.pools.get(index)) {
            first_ips.entry((&pool.name, nodes)).or_insert(ip);
        }
    }
    let sentences: Vec<String> = first_ips
        .into_iter()
        .take(MAX_NAMES)
        .map(|((pool, nodes), ip)| {
            let nodes: Vec<&str> = nodes.iter().map(|node| &**node).collect();
            format!("For {ip} in pool {pool}, select {}", subject(&nodes))
        })
        .collect();
    sentences.join(". ")
}

/// How to keep these IPs on the nodes of their subnets. A node selector applies to all pools of its advertisement, and to all their ranges.
fn how_to_select_nodes(config: &Config, speakers: &Speakers, ips: &ConnectedCandidates) -> String {
    let index = PoolIndex::new(&config.pools);
    let indices: BTreeSet<usize> = ips.keys().filter_map(|ip| index.find(*ip)).collect();
    let (mut shared, mut in_several_subnets) = (BTreeSet::new(), Vec::new());
    for (position, pool) in config.pools.iter().enumerate() {
        if !indices.contains(&position) {
            continue;
        }
        shared.extend(
            config
                .l2_advertisements_of(pool)
                .filter(|advertisement| advertisement.pools.iter().any(|name| *name != pool.name))
                .map(|advertisement| advertisement.name.as_str()),
        );
        let has_only_some_ranges = |node: &Connectivity| {
            let reports: BTreeSet<bool> = node
                .ranges
                .iter()
                .filter(|(range, _)| index.find(range.addr()) == Some(position))
                .map(|(_, is_connected)| *is_connected)
                .collect();
            reports.len() > 1
        };
        if speakers.connectivity.values().any(has_only_some_ranges) {
            in_several_subnets.push(pool.name.as_str());
        }
    }
    let recipe = format!("{MANUAL}/migration.md#select-the-nodes-of-one-pool");
    let advice = if shared.is_empty() {
        "add nodeSelectors to each L2Advertisement of the IP's pool, so that they select only the nodes in that subnet".to_owned()
    } else {
        format!(
            "give the IP's pool its own copy of L2Advertisement {}, and let only the copy select the nodes in that subnet, as in {recipe}. The original also has other pools, whose IPs a node selector there can take down",
            list(&Vec::from_iter(shared))
        )
    };
    let advice = format!("{advice}. {}", nodes_to_select(config, &index, ips));
    if in_several_subnets.is_empty() {
        return advice;
    }
    format!(
        "{advice}. Before that, check the ranges of pool {}: they are in the subnets of different nodes, so a selector can take one of them down. See {recipe}",
        list(&in_several_subnets)
    )
}

fn unconnected_nodes(
    input: &Input<'_>,
    replay: &LazyCell<Replay, impl FnOnce() -> Replay>,
) -> Option<Difference> {
    let (cause, ips) = describe_unconnected_nodes(input.state, input.speakers, replay)?;
    let mut advice = how_to_select_nodes(input.config, input.speakers, &ips);
    if input.uses_config_map {
        advice = format!(
            "the ConfigMap cannot select nodes, so first finish the migration to custom resources ({MANUAL}/migration.md#switch-ferrolb-to-custom-resources). Then {advice}"
        );
    }
    Some(Difference::new(
        NODE_SUBNETS,
        cause,
        ELECTS_ALL_NODES,
        advice,
    ))
}

/// The only difference that is checked for MetalLB 0.12, which reads the ConfigMap in `state`. It is a warning, to keep the way back open.
pub fn check_rollback(
    now: Instant,
    state: &State,
    speakers: &Speakers,
) -> Option<MigrationProblem> {
    let replay = LazyCell::new(|| state.replay(now));
    let (cause, _) = describe_unconnected_nodes(state, speakers, &replay)?;
    let message = format!("{cause}. {} {ELECTS_ALL_NODES}", state.program.product);
    let advice = "connect those nodes to the subnet. Keep MetalLB's speakers off a node only if no other pool, BGP peer, or Service with externalTrafficPolicy Local needs a speaker there";
    Some(MigrationProblem::warning(NODE_SUBNETS, message).with_fix(advice))
}

fn preferred_dual_stack(input: &Input<'_>) -> Option<Difference> {
    let pools = &input.config.pools;
    let index = PoolIndex::new(pools);
    let has_both_families = |ip: IpAddr| {
        let pool = index.find(ip).and_then(|index| pools.get(index));
        pool.is_some_and(|pool| pool.has_family(ip.is_ipv4()))
    };
    let services: Vec<&Service> = handled_services(input.state)
        .filter(|service| service.prefers_dual_stack && service.cluster_ips.len() == 1)
        .filter(|service| ips_in_status(service).into_iter().any(has_both_families))
        .collect();
    let single_stack = |service: &&Service| Patch {
        body: json!({"spec": {"ipFamilyPolicy": "SingleStack"}}),
        repaired: Service {
            prefers_dual_stack: false,
            ..Service::clone(service)
        },
    };
    (!services.is_empty()).then(|| Difference {
        releases: ADDS_OTHER_FAMILY..OPEN,
        patches: services.iter().map(single_stack).collect(),
        ..Difference::new(
            ADDRESS,
            format!(
                "Service {} has ipFamilyPolicy PreferDualStack and one cluster IP, and its pool has both IP families",
                keys(&services)
            ),
            "changes the load balancer IPs of such a Service again and again",
            format!("set ipFamilyPolicy to SingleStack: {RUN_PATCHES}"),
        )
    })
}

fn cordoned_nodes(
    state: &State,
    replay: &LazyCell<Replay, impl FnOnce() -> Replay>,
) -> Option<Difference> {
    let nodes: Vec<&str> = state
        .speaker_nodes
        .iter()
        .filter(|node| node.is_cordoned && replay.may_announce(node).is_ok())
        .map(|node| &*node.name)
        .collect();
    (!nodes.is_empty()).then(|| Difference {
        releases: SKIPS_CORDONED_NODES,
        ..Difference::new(
            EXCLUDED,
            format!("spec.unschedulable is set on {}, where a speaker runs", subject(&nodes)),
            "announces nothing from a cordoned node. A Service with externalTrafficPolicy Local then needs a pod on another node",
            "run `kubectl uncordon` for each such node, once its maintenance has ended".to_owned(),
        )
    })
}
