//! What users rely on, by rules that know nothing of the programs' code.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::Value;

use super::api::Api;
use super::event::Deletion;
use super::manifest::Manifest;
use super::programs::{Pod, Programs};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    ConfigMap,
    Resources,
}

/// The objects of one format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Source {
    #[default]
    Absent,
    /// The definitions of custom resources, without any object.
    Empty,
    /// Custom resources without a pool.
    NoPools,
    Invalid,
    /// A valid configuration, with its number.
    Valid(u8),
}

/// Which configuration should be in force.
#[derive(Debug, Default)]
pub(crate) struct Model {
    config_map: Source,
    resources: Source,
    /// `Some((_, None))`: there are no pools.
    active_source: Option<(Format, Option<u8>)>,
    /// How often all pools were deleted since the last check of the IPs. Each time, a Service may lose its IP once.
    pool_losses: usize,
    /// Whether the pools in force were deleted, and so give no new addresses.
    has_deleted_pools: bool,
    /// Whether a fault may have kept the controller from getting the result of a probe.
    pub(crate) may_skip_probes: bool,
}

impl Model {
    pub(crate) fn set(&mut self, format: Format, source: Source) {
        match format {
            Format::ConfigMap => self.config_map = source,
            Format::Resources => self.resources = source,
        }
        let current = self.active_source.map_or(format, |(format, _)| format);
        let (own, other) = self.sources(current);
        let before = self.active_source;
        match (own, other) {
            (Source::Valid(number), _) => self.active_source = Some((current, Some(number))),
            // Without their definitions, all stays until there is a pool again.
            (Source::Absent, _) if current == Format::Resources => {}
            (Source::Absent | Source::Empty, (other, Source::Valid(number))) => {
                self.active_source = Some((other, Some(number)));
            }
            // The last configuration stays until the other one is valid.
            (Source::Empty, (_, Source::Invalid)) => self.has_deleted_pools = true,
            (Source::Empty | Source::NoPools, _) => {
                let had_pools = before.is_some_and(|(_, number)| number.is_some());
                self.pool_losses += usize::from(had_pools);
                self.active_source = Some((current, None));
            }
            (Source::Absent | Source::Invalid, _) => {}
        }
        if self.active_source != before || matches!(own, Source::Valid(_)) {
            self.has_deleted_pools = false;
        }
    }

    /// The objects of this format, and those of the other one.
    fn sources(&self, format: Format) -> (Source, (Format, Source)) {
        match format {
            Format::ConfigMap => (self.config_map, (Format::Resources, self.resources)),
            Format::Resources => (self.resources, (Format::ConfigMap, self.config_map)),
        }
    }

    /// The format in force.
    pub(crate) fn format(&self) -> Format {
        self.active_source
            .map_or(Format::ConfigMap, |(format, _)| format)
    }

    /// Whether the objects of the active format are a valid configuration.
    pub(crate) fn is_valid(&self) -> bool {
        matches!(self.sources(self.format()), (Source::Valid(_), _))
    }

    /// A deletion that lasts.
    pub(crate) fn delete(&mut self, what: Deletion) {
        match what {
            Deletion::ConfigMap => self.set(Format::ConfigMap, Source::Absent),
            Deletion::Definitions => self.set(Format::Resources, Source::Absent),
            // Without any resource before, nothing was deleted.
            Deletion::Resources | Deletion::Pools if self.resources == Source::Absent => {}
            Deletion::Resources => self.set(Format::Resources, Source::Empty),
            Deletion::Pools => self.set(Format::Resources, Source::NoPools),
        }
    }

    /// A controller starts while these objects are being replaced. If the invalid pool is among them, the last valid configuration for
    /// that controller is the one in which the pools are deleted.
    pub(crate) fn start_controller_without(&mut self, what: Deletion) {
        self.has_deleted_pools |= matches!(what, Deletion::Pools | Deletion::Resources)
            && self.format() == Format::Resources
            && self.resources == Source::Invalid;
    }

    /// Whether users should learn that something is wrong. `None`: resources beside the ConfigMap in force may be found later.
    fn has_problem(&self) -> Option<bool> {
        let format = self.format();
        let (own, (_, other)) = self.sources(format);
        let is_valid = matches!(own, Source::Valid(_));
        let has_other = !matches!(other, Source::Absent | Source::Empty);
        if is_valid && has_other && format == Format::ConfigMap {
            return None;
        }
        Some(!is_valid || has_other)
    }

    /// Compares what all programs do with what they should do.
    pub(crate) fn check(&self, programs: &Programs) -> Result<(), String> {
        let number = self.active_source.and_then(|(_, number)| number);
        let mark: BTreeSet<String> = number
            .map(|number| format!("mark-{number}"))
            .into_iter()
            .collect();
        // With the roles of 0.12, programs that start do not know the last valid configuration, and leave everything to the others.
        let is_valid = matches!(self.config_map, Source::Valid(_));
        let takes_part =
            |pod: &Pod| programs.manifest != Manifest::Metallb || is_valid || pod.is_ready();
        let (api, lan) = (&programs.api, &programs.lan);
        let nodes: Vec<usize> = (0..programs.speakers.len())
            .filter(|node| takes_part(&programs.speakers[*node]))
            .collect();
        for node in &nodes {
            let peers: BTreeSet<String> =
                lan.peers(*node).iter().map(ToString::to_string).collect();
            let expected: Option<String> = number.map(|number| format!("10.9.0.{number}"));
            if number.is_some() && !peers.iter().eq(&expected) {
                return Err(format!("speaker-{node} uses {peers:?}, not {expected:?}"));
            }
        }
        let mut has_unconfigured_controller = false;
        for (pod, pools) in programs.pools() {
            // One that has started without any ConfigMap is ready, but has no configuration either.
            if !takes_part(pod)
                || programs.manifest == Manifest::Metallb && !is_valid && pools.is_empty()
            {
                has_unconfigured_controller = true;
                continue;
            }
            let (source, _) = self.sources(self.format());
            if matches!(source, Source::Invalid | Source::Absent)
                && programs.has_skipped_revision(pod)
            {
                // While the new controller is unready, those of the older revision have to keep working.
                has_unconfigured_controller |= pod.is_ready();
                continue;
            }
            let pools: BTreeSet<String> = pools
                .into_iter()
                .filter(|pool| pool.starts_with("mark-"))
                .collect();
            if pools != mark {
                return Err(format!("{} uses {pools:?}, not {mark:?}", pod.client));
            }
        }
        if nodes.is_empty() {
            return Ok(());
        }
        let has_gossip = lan.conditions().has_gossip();
        let mut advertising = nodes.clone();
        if has_gossip && nodes.iter().any(|node| !lan.is_drained(*node)) {
            advertising.retain(|node| !lan.is_drained(*node));
        }
        let mut assigned = BTreeSet::new();
        let (services, occupied) = (api.all("services"), lan.occupied());
        let is_in_use = |ip: IpAddr| {
            let mut assigned = services.iter().filter_map(|(_, service)| address(service));
            occupied.contains(&ip) || assigned.any(|assigned| assigned == ip)
        };
        // The Services that may report a problem, because something else has their IP.
        let mut obstructed = Vec::new();
        for (name, service) in &services {
            let Some(ip) = address(service) else {
                if requested_address(service).is_some_and(is_in_use) {
                    obstructed.push(name);
                } else if number.is_some()
                    && !self.has_deleted_pools
                    && !has_unconfigured_controller
                {
                    return Err(format!("{name} has no address"));
                }
                continue;
            };
            if number.is_none() {
                return Err(format!("{name} has {ip} without any pool"));
            }
            assigned.insert(ip);
            let (owners, routes) = (lan.owners(ip), lan.routes(ip));
            let is_routed = ip.to_string().starts_with("10.2.");
            let only_candidate = lan.only_candidate(ip);
            let has_no_candidate = only_candidate
                .is_some_and(|node| !nodes.contains(&node) || !lan.is_reachable(node));
            if has_no_candidate {
                obstructed.push(name);
                continue;
            }
            if occupied.contains(&ip) {
                obstructed.push(name);
                // With our RBAC, the controller probes an IP before it assigns it automatically, unless the API server was failing.
                let may_be_withheld = requested_address(service).is_some()
                    || programs.manifest == Manifest::Metallb
                    || self.may_skip_probes;
                if !is_routed && owners.is_empty() && may_be_withheld {
                    continue;
                }
            }
            // Without gossip, two nodes can elect differently.
            let has_owner = owners.len() == 1 || !has_gossip && !owners.is_empty();
            if is_routed && routes != advertising || !is_routed && !has_owner {
                return Err(format!(
                    "{name} with {ip}: owners {owners:?}, routes {routes:?}"
                ));
            }
            let neighbour = lan.neighbour(ip);
            // Clients without an entry send a request.
            if !is_routed && neighbour.is_some_and(|node| !owners.contains(&node)) {
                return Err(format!(
                    "{name} with {ip}: owners {owners:?}, but clients use {neighbour:?}"
                ));
            }
        }
        let old: Vec<IpAddr> = lan.announced().difference(&assigned).copied().collect();
        if !old.is_empty() {
            return Err(format!("still announced: {old:?}"));
        }
        let mut problems = programs.problems();
        problems.retain(|problem| {
            if lan.site().has_source_guard && problem.contains("handover-dropped") {
                return false;
            }
            let mut names = obstructed.iter();
            !names.any(|name| problem.contains(&format!("{name}\"")))
        });
        match problems {
            problems
                if self
                    .has_problem()
                    .is_none_or(|any| any != problems.is_empty()) =>
            {
                Ok(())
            }
            problems => Err(format!("reported problems: {problems:?}")),
        }
    }

    /// Checks that no Service has lost or changed its IP since the last call, except once for each deletion of all pools.
    pub(crate) fn check_addresses(&mut self, api: &Api) -> Result<(), String> {
        let permitted = std::mem::take(&mut self.pool_losses);
        let mut moves = api.take_moves();
        moves.retain(|_, changes| changes.len() > permitted);
        if moves.is_empty() {
            Ok(())
        } else {
            Err(format!("IPs have changed: {moves:?}"))
        }
    }
}

pub(crate) fn address(service: &Value) -> Option<IpAddr> {
    let ip = service.pointer("/status/loadBalancer/ingress/0/ip")?;
    ip.as_str()?.parse().ok()
}

fn requested_address(service: &Value) -> Option<IpAddr> {
    service["spec"]["loadBalancerIP"].as_str()?.parse().ok()
}
