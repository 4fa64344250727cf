//! Keeps new Services off IPs that nodes and other devices use. [`crate::ip_conflicts`] has the overview.
//!
//! A reserved IP is an ordinary assignment in the allocator whose status write waits for a probe. Services therefore get the
//! same IPs as without probes, in whichever order the reports arrive. An IP that is in a status never changes because of a conflict.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use super::{Controller, Effect, decision, request};
use crate::controller::conflicts::owners::owners;
use crate::controller::conflicts::requests::Probe;
use crate::ip_conflicts::{IpOwner, Records, Update};
use crate::reason::{self, Problem, Reason, Taken};
use crate::view::{Node, ObjectKey};

impl Controller {
    /// Lets speakers probe IPs before they are assigned. The caller must call [`Controller::poll_probes`], and store its result.
    ///
    /// `speaker_deadline`: until when to wait for the first speaker, if this is a new installation.
    pub fn with_probes(mut self, speaker_deadline: Option<Instant>) -> Self {
        self.uses_probes = true;
        self.probes.speaker_deadline = speaker_deadline;
        self
    }

    /// Ends probes that have timed out and starts the next ones. Returns what the ConfigMap of conflicts still lacks.
    ///
    /// Call this after [`Controller::reconcile`], and at [`Controller::probe_deadline`].
    pub fn poll_probes(&mut self, now: Instant, random: impl FnOnce() -> u32) -> Update {
        let unprobed = self.probes.time_out(now);
        self.resume(&unprobed);
        // Only the leader writes.
        if !self.is_running {
            return Update::default();
        }
        let awaited = self.awaited_ips();
        if self.detects_conflicts() {
            self.probes.start_request(now, awaited.into_iter(), random);
        }
        let mut update = self.probes.update();
        // An assigned IP gets no entry, because the speakers would withhold that IP at its next failover while the device replies.
        update
            .taken
            .retain(|ip, entry| entry.is_none() || !self.is_in_a_status(*ip));
        update
    }

    /// The IPs of other devices that a Service requests, or has already.
    fn awaited_ips(&self) -> Vec<IpAddr> {
        let owners = self.probes.devices.owners();
        owners
            .filter(|(_, owner)| owner.exclusive_reply().is_some())
            .map(|(ip, _)| ip)
            .filter(|ip| self.waiting.is_requested(*ip) || self.is_in_a_status(*ip))
            .collect()
    }

    pub(super) fn expire_probe_results(&mut self, now: Instant) {
        self.probes.cleared.pass_time(now);
        let mut devices = std::mem::take(&mut self.probes.devices);
        let has_changed = devices.pass_time(now, |ip| self.is_in_a_status(ip));
        self.probes.devices = devices;
        if has_changed {
            self.update_owners();
        }
    }

    pub fn probe_deadline(&self) -> Option<Instant> {
        self.probes.next_deadline()
    }

    pub(super) fn set_node(&mut self, node: Node) {
        let name = node.name;
        self.pod_networks.retain(|_, node| *node != name);
        self.pod_networks.extend(
            node.pod_networks
                .into_iter()
                .map(|network| (network, name.clone())),
        );
        let nodes = &mut self.infrastructure.nodes;
        if nodes.get(&name) != Some(&node.addresses) {
            nodes.insert(name, node.addresses);
            self.update_owners();
        }
    }

    pub(super) fn remove_node(&mut self, name: &str) {
        self.pod_networks.retain(|_, node| **node != *name);
        self.infrastructure.nodes.remove(name);
        self.update_owners();
        self.probes.revoke(name);
        let unprobed = self.probes.give_up_without_prober();
        self.resume(&unprobed);
    }

    pub(super) fn set_conflict_records(&mut self, records: Option<Box<Records>>) {
        let finished = self.probes.set_records(records);
        self.update_owners();
        self.resume(&finished);
    }

    /// Assigns the reserved IPs without waiting for their probes.
    pub(super) fn skip_probes(&mut self) {
        let unprobed = self.probes.give_up(|_| true);
        self.resume(&unprobed);
    }

    fn detects_conflicts(&self) -> bool {
        self.config()
            .is_none_or(|config| config.settings.detects_conflicts)
    }

    /// Tells the allocator which IPs other devices or nodes use, and moves the affected reservations to other IPs.
    pub(super) fn update_owners(&mut self) {
        let nodes = &self.infrastructure.nodes;
        let records = self.probes.records.as_ref();
        let ipvs_node = records.and_then(|records| records.ipvs_node.as_ref());
        let has_ipvs = nodes.len() > 1 && ipvs_node.is_some_and(|node| nodes.contains_key(node));
        self.must_process_all |= has_ipvs != self.allocator.has_ipvs_on_several_nodes;
        self.allocator.has_ipvs_on_several_nodes = has_ipvs;

        let owners = owners(&self.infrastructure, self.config(), &self.probes);
        let changed = self.allocator.set_owners(owners);
        let holders: BTreeMap<ObjectKey, IpAddr> = changed
            .iter()
            .flat_map(|ip| self.allocator.holders(*ip).map(|key| (key.clone(), *ip)))
            .collect();
        // Cancel all reservations first. Otherwise a Service would follow another one with the same sharing key back onto the IP.
        let moved: BTreeSet<&ObjectKey> = holders
            .keys()
            .filter(|key| self.cancel_reservation(key))
            .collect();
        for (key, ip) in &holders {
            self.process_again(key);
            if moved.contains(key) {
                self.report_skipped(key, *ip);
            }
        }
    }

    /// Tells the user why a Service does not get the first free IP.
    fn report_skipped(&mut self, key: &ObjectKey, address: IpAddr) {
        let assigned = self.allocator.addresses(key);
        let owner = self.allocator.owners.get(&address);
        if let Some(owner) = owner.and_then(IpOwner::exclusive_reply)
            && assigned.is_some_and(|ips| !ips.contains(&address))
            && let Some(tracked) = self.services.get(key)
        {
            let problem = Problem {
                about: tracked.service.reference(),
                reason: Reason::new(reason::AddressTaken {
                    address,
                    owner,
                    result: Taken::Replaced,
                }),
            };
            self.effects.push_back(Effect::Event(problem.event()));
        }
    }

    /// Processes the Services that have waited for these IPs.
    fn resume(&mut self, ips: &[IpAddr]) {
        let holders = ips.iter().flat_map(|ip| self.allocator.holders(*ip));
        for key in holders.cloned().collect::<BTreeSet<ObjectKey>>() {
            self.process_again(&key);
        }
    }

    fn is_in_a_status(&self, ip: IpAddr) -> bool {
        self.allocator
            .holders(ip)
            .filter_map(|key| self.services.get(key))
            .any(|tracked| tracked.status().contains(&Some(ip)))
    }

    /// Queues the probes that a Service's new IPs need. Returns whether its status has to wait for any.
    pub(super) fn await_probes(&mut self, new_ips: &[IpAddr]) -> bool {
        if !self.uses_probes || !self.detects_conflicts() {
            return false;
        }
        let mut must_wait = false;
        for ip in new_ips {
            if self.probes.pending.contains_key(ip) {
                must_wait = true;
            } else if let Some(probe) = self.needed_probe(*ip) {
                must_wait |= self.probes.queue(*ip, probe);
            }
        }
        must_wait
    }

    fn needed_probe(&self, ip: IpAddr) -> Option<Probe> {
        if !self.probes.can_probe(ip) || self.is_in_a_status(ip) {
            return None;
        }
        let (config, pool) = (self.config()?, self.allocator.pool_of(ip)?);
        // A pool without any advertisement may get one for layer 2 a moment later.
        let is_bgp_only = config.l2_advertisements_of(pool).next().is_none()
            && config.bgp_advertisements_of(pool).next().is_some();
        let remaining = self.probes.cleared.get(ip).unwrap_or(Some(Probe::Full))?;
        match self.allocator.owners.get(&ip) {
            Some(IpOwner::ControlPlaneEndpoint) => Some(Probe::VipOnly),
            None | Some(IpOwner::Gateway | IpOwner::Silent(_)) => {
                (!is_bgp_only).then_some(remaining)
            }
            Some(_) => None,
        }
    }

    /// Frees the IPs that a Service requests from the reservations of Services that accept any IP. Returns those Services.
    pub(super) fn cancel_reservations_for(&mut self, key: &ObjectKey) -> Vec<ObjectKey> {
        let Some(tracked) = self.services.get(key) else {
            return Vec::new();
        };
        if self.probes.pending.is_empty() || !self.is_ours(&tracked.service) {
            return Vec::new();
        }
        let requested = request::addresses(&self.interpret(&tracked.service));
        let held = self.allocator.addresses(key).unwrap_or_default();
        let accepts_any = |key: &&ObjectKey| {
            let holder = self.services.get(*key);
            holder.is_some_and(|holder| !holder.service.requests_ip())
        };
        let mut holders: Vec<ObjectKey> = requested
            .into_iter()
            .flatten()
            .flatten()
            .filter(|ip| !held.contains(ip) && !self.is_in_a_status(*ip))
            .flat_map(|ip| self.allocator.holders(ip))
            .filter(accepts_any)
            .cloned()
            .collect();
        holders.retain(|holder| self.cancel_reservation(holder));
        holders
    }

    /// Call this after the pools have changed, and then process all Services.
    pub(super) fn cancel_reservations_outside_pools(&mut self) {
        let outside: Vec<ObjectKey> = self
            .services
            .iter()
            .filter(|(key, tracked)| {
                tracked.reserved.is_some() && self.allocator.pool(key).is_none()
            })
            .map(|(key, _)| key.clone())
            .collect();
        for key in &outside {
            self.cancel_reservation(key);
        }
    }

    /// Leaves a Service with only the IPs in its status. Returns whether it had a reservation.
    fn cancel_reservation(&mut self, key: &ObjectKey) -> bool {
        let Some(tracked) = self.services.get_mut(key) else {
            return false;
        };
        if tracked.reserved.take().is_none() {
            return false;
        }
        self.allocator.unassign(key);
        let service = request::interpret(&tracked.service, self.config.format());
        decision::adopt(&mut self.allocator, &service, true, &tracked.status());
        true
    }
}
