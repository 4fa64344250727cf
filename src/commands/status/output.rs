//! What `ferrolb status` prints: whether the load balancer works, and what is wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use ferrolb_core::config::settings::Defaults;
use ferrolb_core::reason::Severity;
use ferrolb_core::text::counted;
use ferrolb_core::view::ObjectKey;
use serde_json::{Value, json};

use super::products::Mixture;
use super::wait::still_starting;
use crate::commands::explain::{BGP_CONFLICTS, EXTERNAL_ROUTING};
use crate::commands::shared::cluster::report::{grouped, write_verdict};
use crate::commands::shared::cluster::{
    Assignments, ClusterSnapshot, Component, Components, handover, names, reachability, text_or,
};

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
    /// Services that are not announced because their workloads are scaled to zero. The other counts leave them out.
    parked: usize,
    /// Services that have an IP but whose announcement is unknown, because the metrics of a speaker cannot be read.
    unknown: usize,
    /// Services that have an IP which FerroLB is not meant to announce.
    only_assigned: usize,
    /// Services that belong to other load balancers by their class.
    others: usize,
    /// Announced addresses that no speaker has probed yet.
    untried: usize,
}

fn summary(snapshot: &ClusterSnapshot) -> Summary {
    let (components, assignments) = (&snapshot.components, &snapshot.assignments);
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
    let parked = snapshot.parked.len();
    let silent = assigned.saturating_sub(announced.len() + parked);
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
        parked,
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

/// What the command cannot check, although it may break Services that look healthy. The text leaves BGP to `explain`, because that line
/// would be in every status.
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
    let all = summary(snapshot);
    let share = |(good, all): Share| format!("{good}/{all}");
    let speakers = match all.speakers {
        (_, 0) if assignments.controller.is_controller_only() => {
            "no speakers (controller-only)".to_owned()
        }
        speakers => format!("speakers {}", share(speakers)),
    };
    let controllers = format!("controller {}", share(all.controllers));
    match Mixture::find(components) {
        Some(mixture) => writeln!(
            out,
            "{controllers} ({}), {speakers} ({})",
            mixture.controllers, mixture.speakers
        )?,
        None => writeln!(out, "{}, {controllers}, {speakers}", all.program)?,
    }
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
        (all.parked, "parked (scaled to zero)"),
        (all.others, "of another loadBalancerClass"),
    ];
    let services = services.iter().filter(|(count, _)| *count > 0);
    let services: Vec<String> = services
        .map(|(count, what)| format!("{count} {what}"))
        .collect();
    let services = text_or(services.join(", "), "none");
    writeln!(out, "Services        {services}")?;
    if is_wide {
        write_services(snapshot, out)?;
    }
    if all.untried > 0 {
        writeln!(
            out,
            "not probed yet  {}, by the speakers on other nodes",
            counted(all.untried, "IP")
        )?;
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
    if assignments.controller.is_controller_only() {
        writeln!(out, "not known       {EXTERNAL_ROUTING}")?;
    }
    let report = snapshot.report();
    report.write(out)?;
    if !snapshot.has_errors() {
        match still_starting(snapshot) {
            Some(reason) => writeln!(out, "No errors so far, but {reason}")?,
            None => write_verdict(out, report.count(Severity::Warning))?,
        }
    }
    Ok(!snapshot.has_errors())
}

/// The table of `-o wide`, followed by the BGP sessions.
fn write_services(snapshot: &ClusterSnapshot, out: &mut dyn Write) -> io::Result<()> {
    let (components, assignments) = (&snapshot.components, &snapshot.assignments);
    let mut nodes: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
    for (service, _, on) in components.all_announcers() {
        let nodes = nodes.entry(service).or_default();
        nodes.extend(on.iter().map(ToString::to_string));
    }
    let services = assignments.services.iter().map(|(key, service)| {
        let without_node = if snapshot.parked.contains_key(key) {
            "<parked>"
        } else if components.knows_announcers() {
            "<none>"
        } else {
            "<unknown>"
        };
        let announcers = Vec::from_iter(nodes.remove(key).unwrap_or_default());
        let pool = assignments.controller.pool_of(key).unwrap_or("-");
        [
            key.to_string(),
            text_or(service.ingress.join(","), "<pending>"),
            pool.to_owned(),
            text_or(announcers.join(","), without_node),
        ]
    });
    write_table(["SERVICE", "IP", "POOL", "NODES"], services.collect(), out)?;
    let sessions = components.speakers().flat_map(|speaker| {
        speaker.state.sessions.iter().map(|session| {
            let state = if session.is_up { "up" } else { "down" };
            [
                speaker.pod.node.to_string(),
                session.peer.to_string(),
                state.to_owned(),
            ]
        })
    });
    write_table(["NODE", "BGP PEER", "SESSION"], sessions.collect(), out)
}

/// Writes nothing without rows.
fn write_table<const COLUMNS: usize>(
    header: [&str; COLUMNS],
    mut rows: Vec<[String; COLUMNS]>,
    out: &mut dyn Write,
) -> io::Result<()> {
    if rows.is_empty() {
        return Ok(());
    }
    rows.insert(0, header.map(str::to_owned));
    let widths: [usize; COLUMNS] = std::array::from_fn(|column| {
        let lengths = rows.iter().map(|row| row[column].len());
        lengths.max().unwrap_or_default()
    });
    for row in &rows {
        let cells: Vec<String> = row
            .iter()
            .zip(widths)
            .map(|(cell, width)| format!("{cell:<width$}"))
            .collect();
        writeln!(out, "  {}", cells.join("   ").trim_end())?;
    }
    Ok(())
}

pub fn status_json(snapshot: &ClusterSnapshot) -> Value {
    let (components, assignments) = (&snapshot.components, &snapshot.assignments);
    let all = summary(snapshot);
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
        "services": {"announced": all.announced, "pending": all.pending, "notAnnounced": all.not_announced + all.parked, "parked": all.parked, "unknown": all.unknown, "onlyAssigned": all.only_assigned, "otherClass": all.others},
        "untriedAddresses": all.untried,
        "notKnown": blind_spots(components, assignments),
        "handover": handover::handover_json(components),
        "apiServerAddresses": snapshot.vips.summary_json(),
        "problems": problems.iter().map(|(finding, objects)| finding.to_json(objects)).collect::<Vec<_>>(),
    })
}
