//! What `ferrolb status` prints: whether the load balancer works, and what is wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use ferrolb_core::config::settings::Defaults;
use ferrolb_core::reason::Severity;
use ferrolb_core::text::counted;
use ferrolb_core::view::ObjectKey;
use serde_json::{Value, json};

use crate::commands::explain::{BGP_CONFLICTS, EXTERNAL_ROUTING};
use crate::commands::shared::cluster::report::{grouped, write_verdict};
use crate::commands::shared::cluster::{
    Assignments, ClusterSnapshot, Component, Components, handover, names, reachability, stalled,
    text_or,
};
use crate::telemetry::state::Session;

/// The number of working items, and the total.
type Share = (usize, usize);

fn share(works: impl Iterator<Item = bool>) -> Share {
    works.fold((0, 0), |(good, all), works| {
        (good + usize::from(works), all + 1)
    })
}

struct Summary {
    program: String,
    controllers: Share,
    speakers: Share,
    configuration: String,
    /// Name, assigned addresses, all addresses.
    pools: Vec<(String, i64, i64)>,
    sessions: Share,
    announced: usize,
    pending: usize,
    not_announced: usize,
    /// Services that have an IP but whose announcement is unknown, because the metrics of a speaker cannot be read.
    unknown: usize,
    /// Services that have an IP which FerroLB is not meant to announce.
    only_assigned: usize,
    /// Services that belong to other load balancers by their class.
    others: usize,
    /// Announced addresses that no speaker has probed yet.
    untried: usize,
}

fn summary(components: &Components, assignments: &Assignments) -> Summary {
    let sessions = components
        .speakers()
        .flat_map(|speaker| &speaker.state.sessions);
    let services = assignments.services.values();
    let assigned = services
        .filter(|service| !service.ingress.is_empty())
        .count();
    let announced = components.all_announcers().map(|(service, ..)| service);
    let announced: BTreeSet<ObjectKey> = announced
        .filter(|key| assignments.services.contains_key(key))
        .collect();
    let is_refused = assignments.has_earlier_config || assignments.controller.refused().is_some();
    let silent = assigned.saturating_sub(announced.len());
    let (not_announced, unknown, only_assigned) = if assignments.controller.is_controller_only() {
        (0, 0, silent)
    } else if components.knows_announcers() {
        (silent, 0, 0)
    } else {
        (0, silent, 0)
    };
    let down = components.nodes_down();
    let is_running = |Component { pod, .. }: &Component| pod.is_ready && !down.contains(&*pod.node);
    Summary {
        program: components.program(),
        controllers: share(components.controllers().map(is_running)),
        speakers: share(components.speakers().map(is_running)),
        configuration: match assignments.controller.source() {
            Some(source) if is_refused => format!("{source}, refused"),
            Some(source) => source,
            None if is_refused => "deleted".to_owned(),
            None => "none".to_owned(),
        },
        pools: pools(components, assignments),
        sessions: share(sessions.map(|session| session.is_up)),
        announced: announced.len(),
        pending: assignments.services.len() - assigned,
        not_announced,
        unknown,
        only_assigned,
        others: assignments.others.len(),
        untried: reachability::untried(components, assignments.config()),
    }
}

fn defaults(assignments: &Assignments) -> Defaults {
    let config = assignments.config();
    config
        .map(|config| config.settings.defaults)
        .unwrap_or_default()
}

/// The pools in use: their names, assigned addresses and all addresses.
fn pools(components: &Components, assignments: &Assignments) -> Vec<(String, i64, i64)> {
    if !assignments.has_earlier_config {
        // Count the IPs in the Services' statuses, not those of the replayed controller. The replay also assigns IPs to Services that are
        // still pending in the cluster.
        let mut used: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (key, service) in &assignments.services {
            let addresses = used.entry(assignments.controller.pool_of(key)).or_default();
            addresses.extend(&service.ingress);
        }
        // The IPs of Services of other classes are not free either.
        let pools = assignments.config().map_or(&[][..], |config| &config.pools);
        for ip in assignments
            .others
            .values()
            .flat_map(|service| &service.ingress)
        {
            let pool = pools
                .iter()
                .find(|pool| ip.parse().is_ok_and(|ip| pool.contains(ip)));
            used.entry(pool.map(|pool| &*pool.name))
                .or_default()
                .insert(ip);
        }
        let pools = assignments
            .controller
            .stats()
            .pools
            .into_iter()
            .map(|pool| {
                let total = pool.total();
                let used = used.get(&Some(&*pool.name)).map_or(0, BTreeSet::len);
                (
                    pool.name,
                    used.try_into().unwrap_or(i64::MAX),
                    total.capacity,
                )
            });
        return pools.collect();
    }
    // A standby controller has assigned nothing.
    let pools = components
        .controllers()
        .map(|controller| &controller.state.pools);
    let pools = pools.max_by_key(|pools| pools.values().map(|usage| usage.used).sum::<i64>());
    pools
        .into_iter()
        .flatten()
        .map(|(name, usage)| (name.clone(), usage.used, usage.total))
        .collect()
}

/// What the command cannot check, although it may break Services that look healthy.
fn blind_spots(components: &Components, assignments: &Assignments) -> Vec<&'static str> {
    let uses_bgp = !components.announcers("bgp").is_empty();
    let is_controller_only = assignments.controller.is_controller_only();
    [
        uses_bgp.then_some(BGP_CONFLICTS),
        is_controller_only.then_some(EXTERNAL_ROUTING),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Writes the state. Returns whether there is no error.
///
/// # Errors
/// The output is closed.
pub fn write_status(
    snapshot: &ClusterSnapshot,
    out: &mut dyn Write,
    is_wide: bool,
) -> io::Result<bool> {
    let (components, assignments) = (&snapshot.components, &snapshot.assignments);
    let all = summary(components, assignments);
    let share = |(good, all): Share| format!("{good}/{all}");
    let speakers = match all.speakers {
        (_, 0) if assignments.controller.is_controller_only() => {
            "no speakers (controller-only)".to_owned()
        }
        speakers => format!("speakers {}", share(speakers)),
    };
    writeln!(
        out,
        "{}, controller {}, {speakers}",
        all.program,
        share(all.controllers)
    )?;
    writeln!(out, "configuration   {}", all.configuration)?;
    if defaults(assignments) == Defaults::Metallb {
        writeln!(
            out,
            "defaults        metallb: FerroLB's additions are off, except conflict detection and explicit settings"
        )?;
    }
    for (name, used, total) in &all.pools {
        writeln!(out, "pool {name:<10} {used} of {total} addresses used")?;
    }
    if all.sessions.1 > 0 {
        let (up, sessions) = all.sessions;
        writeln!(
            out,
            "BGP             {up} of {sessions} sessions established"
        )?;
    }
    snapshot.vips.write_summary(out)?;
    let services = [
        (all.announced, "announced"),
        (all.only_assigned, "assigned"),
        (all.unknown, "possibly announced"),
        (all.pending, "without an address"),
        (all.not_announced, "not announced"),
        (all.others, "of another loadBalancerClass"),
    ];
    let services = services.iter().filter(|(count, _)| *count > 0);
    let services: Vec<String> = services
        .map(|(count, what)| format!("{count} {what}"))
        .collect();
    let services = text_or(services.join(", "), "none");
    writeln!(out, "Services        {services}")?;
    if all.untried > 0 {
        writeln!(
            out,
            "not probed yet  {}, by the speakers on other nodes",
            counted(all.untried, "IP")
        )?;
    }
    if is_wide {
        write_services(components, assignments, out)?;
    }
    let drained = components.speakers();
    let drained = drained.filter(|speaker| speaker.state.is_drained == Some(true));
    let describe = |speaker: &Component| match speaker.state.is_drained_by_cordon {
        true => format!("{} (cordoned)", speaker.pod.node),
        false => speaker.pod.node.to_string(),
    };
    let drained: Vec<String> = drained.map(describe).collect();
    if !drained.is_empty() {
        writeln!(out, "drained         {}", names(&drained))?;
    }
    handover::write_handover(components, out)?;
    for text in blind_spots(components, assignments) {
        writeln!(out, "not known       {text}")?;
    }
    let report = snapshot.report();
    report.write(out)?;
    if !snapshot.has_errors() {
        match reason_to_wait(snapshot) {
            Some(reason) => writeln!(out, "No errors so far, but {reason}")?,
            None => write_verdict(out, report.count(Severity::Warning))?,
        }
    }
    Ok(!snapshot.has_errors())
}

/// What keeps `status --wait` waiting: the first error, or a Service that is too new to count as one.
pub(super) fn reason_to_wait(snapshot: &ClusterSnapshot) -> Option<String> {
    if let Some(error) = snapshot.findings.iter().find(|finding| finding.is_error()) {
        return Some(format!("{}: {}", error.about, error.text));
    }
    let service = *stalled::waiting_services(
        &snapshot.components,
        &snapshot.assignments,
        &snapshot.findings,
    )
    .first()?;
    let state = if service.ingress.is_empty() {
        "has no IP"
    } else {
        "is not announced"
    };
    Some(format!("Service {} {state} yet", service.key))
}

fn write_services(
    components: &Components,
    assignments: &Assignments,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut nodes: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
    for (service, _, on) in components.all_announcers() {
        let nodes = nodes.entry(service).or_default();
        nodes.extend(on.iter().map(ToString::to_string));
    }
    for (key, service) in &assignments.services {
        let address = text_or(service.ingress.join(","), "<pending>");
        let pool = assignments.controller.pool_of(key).unwrap_or("-");
        let on = nodes.remove(key).unwrap_or_default();
        let on: Vec<String> = on.into_iter().collect();
        let (key, on) = (key.as_str(), on.join(","));
        writeln!(out, "  {key:<30} {address:<16} {pool:<12} {on}")?;
    }
    for Component { pod, state, .. } in components.speakers() {
        for Session { peer, is_up } in &state.sessions {
            let state = if *is_up { "up" } else { "down" };
            writeln!(out, "  BGP {} {peer} {state}", pod.node)?;
        }
    }
    Ok(())
}

pub fn status_json(snapshot: &ClusterSnapshot) -> Value {
    let (components, assignments) = (&snapshot.components, &snapshot.assignments);
    let all = summary(components, assignments);
    let share = |(good, all): Share| json!({"ready": good, "total": all});
    let problems = grouped(&snapshot.findings);
    json!({
        "healthy": !snapshot.has_errors(),
        "program": all.program,
        "controllers": share(all.controllers),
        "speakers": share(all.speakers),
        "configuration": all.configuration,
        "controllerOnly": assignments.controller.is_controller_only(),
        "defaults": defaults(assignments).as_str(),
        "pools": all.pools.iter().map(|(name, used, total)| json!({"name": name, "used": used, "total": total})).collect::<Vec<_>>(),
        "bgpSessions": share(all.sessions),
        "services": {"announced": all.announced, "pending": all.pending, "notAnnounced": all.not_announced, "unknown": all.unknown, "onlyAssigned": all.only_assigned, "otherClass": all.others},
        "untriedAddresses": all.untried,
        "notKnown": blind_spots(components, assignments),
        "handover": handover::handover_json(components),
        "apiServerAddresses": snapshot.vips.summary_json(),
        "problems": problems.iter().map(|(finding, objects)| finding.to_json(objects)).collect::<Vec<_>>(),
    })
}
