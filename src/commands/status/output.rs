//! What `ferrolb status` prints: whether the load balancer works, and what is wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use ferrolb_core::config::settings::Defaults;
use ferrolb_core::reason::Severity;
use ferrolb_core::text::counted;
use ferrolb_core::view::ObjectKey;
use serde_json::{Value, json};

use crate::commands::explain::BGP_CONFLICTS;
use crate::commands::shared::cluster::report::{Report, grouped, write_verdict};
use crate::commands::shared::cluster::{Cluster, Component, names, text_or};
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
    /// Services that belong to other load balancers by their class.
    others: usize,
    /// Announced addresses that no speaker has probed yet.
    untried: usize,
}

impl Cluster {
    /// The name and version of the load balancer.
    pub(crate) fn program(&self) -> String {
        let mut versions = self
            .components
            .iter()
            .filter_map(|component| component.state.version.as_ref());
        if let Some(version) = versions.next() {
            return format!("FerroLB {version}");
        }
        let image = self
            .components
            .first()
            .map_or("", |component| &component.pod.image);
        match image.rsplit_once(':') {
            Some((name, version)) if name.contains("metallb") => {
                format!("MetalLB {}", version.trim_start_matches('v'))
            }
            _ => format!("image {image}"),
        }
    }

    fn summary(&self) -> Summary {
        let sessions = self.speakers().flat_map(|speaker| &speaker.state.sessions);
        let services = self.services.values();
        let assigned = services
            .filter(|service| !service.ingress.is_empty())
            .count();
        let announced = self.all_announcers().map(|(service, ..)| service);
        let announced: BTreeSet<ObjectKey> = announced
            .filter(|key| self.services.contains_key(key))
            .collect();
        let is_refused = self.has_earlier_config || self.controller.refused().is_some();
        let silent = assigned.saturating_sub(announced.len());
        let (not_announced, unknown) = if self.knows_announcers() {
            (silent, 0)
        } else {
            (0, silent)
        };
        let down = self.nodes_down();
        let is_running =
            |Component { pod, .. }: &Component| pod.is_ready && !down.contains(&*pod.node);
        Summary {
            program: self.program(),
            controllers: share(self.controllers().map(is_running)),
            speakers: share(self.speakers().map(is_running)),
            configuration: match self.controller.source() {
                Some(source) if is_refused => format!("{source}, refused"),
                Some(source) => source,
                None if is_refused => "deleted".to_owned(),
                None => "none".to_owned(),
            },
            pools: self.pools(),
            sessions: share(sessions.map(|session| session.is_up)),
            announced: announced.len(),
            pending: self.services.len() - assigned,
            not_announced,
            unknown,
            others: self.others.len(),
            untried: self.untried(),
        }
    }

    fn defaults(&self) -> Defaults {
        let config = self.controller.config();
        config
            .map(|config| config.settings.defaults)
            .unwrap_or_default()
    }

    /// The pools in use: their names, assigned addresses and all addresses.
    fn pools(&self) -> Vec<(String, i64, i64)> {
        if !self.has_earlier_config {
            // Count the IPs in the Services' statuses, not those of `self.controller`. That local replay also assigns IPs to Services that are
            // still pending in the cluster.
            let mut used: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
            for (key, service) in &self.services {
                let addresses = used.entry(self.controller.pool_of(key)).or_default();
                addresses.extend(&service.ingress);
            }
            // The IPs of Services of other classes are not free either.
            let pools = self
                .controller
                .config()
                .map_or(&[][..], |config| &config.pools);
            for ip in self.others.values().flat_map(|service| &service.ingress) {
                let pool = pools
                    .iter()
                    .find(|pool| ip.parse().is_ok_and(|ip| pool.contains(ip)));
                used.entry(pool.map(|pool| &*pool.name))
                    .or_default()
                    .insert(ip);
            }
            let pools = self.controller.stats().pools.into_iter().map(|pool| {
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
        let pools = self.controllers().map(|controller| &controller.state.pools);
        let pools = pools.max_by_key(|pools| pools.values().map(|usage| usage.used).sum::<i64>());
        pools
            .into_iter()
            .flatten()
            .map(|(name, usage)| (name.clone(), usage.used, usage.total))
            .collect()
    }

    pub(crate) fn report(&self) -> Report<'_> {
        Report::new(&self.findings, &self.services)
    }

    /// What the command cannot check, although it may break Services that look healthy.
    fn blind_spots(&self) -> Vec<&'static str> {
        let uses_bgp = !self.announcers("bgp").is_empty();
        uses_bgp.then_some(BGP_CONFLICTS).into_iter().collect()
    }

    /// Writes the state. Returns whether there is no error.
    ///
    /// # Errors
    /// The output is closed.
    pub fn write_status(&self, out: &mut dyn Write, is_wide: bool) -> io::Result<bool> {
        let all = self.summary();
        let share = |(good, all): Share| format!("{good}/{all}");
        writeln!(
            out,
            "{}, controller {}, speakers {}",
            all.program,
            share(all.controllers),
            share(all.speakers)
        )?;
        writeln!(out, "configuration   {}", all.configuration)?;
        if self.defaults() == Defaults::Metallb {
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
        self.vips.write_summary(out)?;
        let services = [
            (all.announced, "announced"),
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
            self.write_services(out)?;
        }
        let drained = self.speakers();
        let drained = drained.filter(|speaker| speaker.state.is_drained == Some(true));
        let drained: Vec<_> = drained.map(|speaker| speaker.pod.node.clone()).collect();
        if !drained.is_empty() {
            writeln!(out, "drained         {}", names(&drained))?;
        }
        self.write_handover(out)?;
        for text in self.blind_spots() {
            writeln!(out, "not known       {text}")?;
        }
        let report = self.report();
        report.write(out)?;
        if !self.has_errors() {
            match self.reason_to_wait() {
                Some(reason) => writeln!(out, "No errors so far, but {reason}")?,
                None => write_verdict(out, report.count(Severity::Warning))?,
            }
        }
        Ok(!self.has_errors())
    }

    /// What keeps `status --wait` waiting: the first error, or a Service that is too new to count as one.
    pub fn reason_to_wait(&self) -> Option<String> {
        if let Some(error) = self.findings.iter().find(|finding| finding.is_error()) {
            return Some(format!("{}: {}", error.about, error.text));
        }
        let service = *self.waiting_services().first()?;
        let state = if service.ingress.is_empty() {
            "has no IP"
        } else {
            "is not announced"
        };
        Some(format!("Service {} {state} yet", service.key))
    }

    fn write_services(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut nodes: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
        for (service, _, on) in self.all_announcers() {
            let nodes = nodes.entry(service).or_default();
            nodes.extend(on.iter().map(ToString::to_string));
        }
        for (key, service) in &self.services {
            let address = text_or(service.ingress.join(","), "<pending>");
            let pool = self.controller.pool_of(key).unwrap_or("-");
            let on = nodes.remove(key).unwrap_or_default();
            let on: Vec<String> = on.into_iter().collect();
            let (key, on) = (key.as_str(), on.join(","));
            writeln!(out, "  {key:<30} {address:<16} {pool:<12} {on}")?;
        }
        for Component { pod, state, .. } in self.speakers() {
            for Session { peer, is_up } in &state.sessions {
                let state = if *is_up { "up" } else { "down" };
                writeln!(out, "  BGP {} {peer} {state}", pod.node)?;
            }
        }
        Ok(())
    }

    pub fn status_json(&self) -> Value {
        let all = self.summary();
        let share = |(good, all): Share| json!({"ready": good, "total": all});
        let problems = grouped(&self.findings);
        json!({
            "healthy": !self.has_errors(),
            "program": all.program,
            "controllers": share(all.controllers),
            "speakers": share(all.speakers),
            "configuration": all.configuration,
            "defaults": self.defaults().as_str(),
            "pools": all.pools.iter().map(|(name, used, total)| json!({"name": name, "used": used, "total": total})).collect::<Vec<_>>(),
            "bgpSessions": share(all.sessions),
            "services": {"announced": all.announced, "pending": all.pending, "notAnnounced": all.not_announced, "unknown": all.unknown, "otherClass": all.others},
            "untriedAddresses": all.untried,
            "notKnown": self.blind_spots(),
            "handover": self.handover_json(),
            "apiServerAddresses": self.vips.summary_json(),
            "problems": problems.iter().map(|(finding, objects)| finding.to_json(objects)).collect::<Vec<_>>(),
        })
    }
}
