//! Allocates addresses to Services.
//!
//! Pass each [`Change`] to [`Controller::apply`], call [`Controller::reconcile`] when no more changes are queued, and apply the effects
//! from [`Controller::poll_effect`].
//!
//! Follows `controller/main.go` and `controller/service.go` of MetalLB 0.12.1, with these differences:
//!
//! * Services with another `loadBalancerClass` get no address.
//! * At the start, all Services keep the addresses in their status before any others are allocated.
//! * A warning is reported every 45 minutes while it lasts, instead of at every retry.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ipnet::IpNet;

use crate::classes::Classes;
use crate::config::Config;
use crate::config::live::{LiveConfig, State};
use crate::controller::allocator::Allocator;
use crate::controller::conflicts::owners::Infrastructure;
use crate::controller::conflicts::requests::Probes;
use crate::reason::{self, ConfigLocation, Problem, Reason};
use crate::status::{PoolUsage, ResourceStatus};
use crate::view::{
    Change, ConfigSource, Kind, KubernetesEvent, Labels, ObjectKey, ObjectReference, Service,
    StatusWrite, UndecodableObject,
};

pub mod allocator;
mod configuration;
mod conflicts;
pub mod dead_nodes;
mod decision;
mod overwrites;
mod process;
mod request;
mod reservations;
mod service;
#[cfg(test)]
mod tests;
mod waiting;
mod warnings;

pub(crate) use request::interpret;
use service::TrackedService;
use waiting::{Waiting, WaitsFor};

/// Maximum number of waiting Services to retry before the next changes are applied, and of their ports: each port takes time.
const RETRIES: usize = 64;
const RETRIED_PORTS: usize = 10_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// The status that a Service should have, see [`Controller::wanted_status`].
    WriteStatus(StatusWrite),
    Event(KubernetesEvent),
}

/// Values for the metrics.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stats {
    pub pools: Vec<PoolUsage>,
    pub config_loaded: bool,
    /// The newest ConfigMap is invalid, deleted, or cannot be applied until addresses are released.
    pub config_stale: bool,
    pub is_controller_only: bool,
    /// Another controller is the leader. A follower assigns nothing, so its `pools` have no addresses in use.
    pub is_follower: bool,
    pub updates: u64,
    pub update_errors: u64,
}

#[derive(Debug, Default)]
pub struct Controller {
    classes: Classes,
    config: LiveConfig,
    /// For an observer: the controller that it explains uses an earlier configuration if the newest one is invalid.
    pub has_earlier_config: bool,
    /// See [`Controller::controller_only`].
    has_no_speakers: bool,
    /// See [`Controller::of_namespace`].
    namespace: Option<Arc<str>>,
    allocator: Allocator,
    services: BTreeMap<ObjectKey, TrackedService>,
    waiting: Waiting,
    /// The labels of namespaces.
    namespaces: BTreeMap<Arc<str>, Labels>,
    infrastructure: Infrastructure,
    /// The pod CIDRs, each with its node.
    pod_networks: BTreeMap<IpNet, Arc<str>>,
    /// See [`Controller::with_probes`].
    uses_probes: bool,
    probes: Probes,
    undecodable: Vec<UndecodableObject>,
    /// Whether the list of Services is complete, and not outdated.
    is_synced: bool,
    /// Whether another controller is the leader.
    is_follower: bool,
    /// Whether Services are processed.
    is_running: bool,
    must_process_all: bool,
    effects: VecDeque<Effect>,
    updates: u64,
}

impl Controller {
    pub fn new(classes: Classes) -> Self {
        Self {
            classes,
            ..Self::default()
        }
    }

    /// Sets the namespace of the configuration, which messages mention.
    pub fn of_namespace(self, name: &str) -> Self {
        Self {
            namespace: Some(name.into()),
            ..self
        }
    }

    /// Turns the setting `controller-only` on regardless of the configuration. The chart needs this, because it does not always own the
    /// ConfigMap with the settings.
    pub fn controller_only(self, has_no_speakers: bool) -> Self {
        Self {
            has_no_speakers,
            ..self
        }
    }

    /// Whether something other than the speakers makes the IPs reachable, so that a pool needs no advertisement.
    pub fn is_controller_only(&self) -> bool {
        self.has_no_speakers
            || self
                .config()
                .is_some_and(|config| config.settings.is_controller_only)
    }

    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Config(source) => {
                self.updates += 1;
                self.config.update(&source);
                self.update_config();
            }
            Change::Service(service) => self.set_service(service),
            Change::ServiceDeleted(key) => {
                self.updates += 1;
                if self.forget(&key) {
                    tracing::info!(event = "serviceDeleted", service = %key, "deleted service");
                }
            }
            // The controller starts again after the next list. Until then, the metrics show the last assignments.
            Change::ServicesOutdated => (self.is_synced, self.is_running) = (false, false),
            Change::Synced(Kind::Services) => {
                if !self.is_synced && !self.config.loaded() {
                    tracing::info!(
                        event = "noConfig",
                        "not processing, still waiting for config"
                    );
                }
                self.is_synced = true;
            }
            Change::Namespace { name, labels } => self.set_namespace(name, labels),
            Change::NamespaceDeleted(name) => drop(self.namespaces.remove(&name)),
            Change::Node(node) => self.set_node(node),
            Change::NodeDeleted(name) => self.remove_node(&name),
            Change::IpConflicts(records) => self.set_conflict_records(records),
            Change::Undecodable(objects) => self.undecodable = objects,
            Change::ProbesForbidden => self.skip_probes(),
            Change::ApiServers(ips) => {
                self.infrastructure.api_servers = ips;
                self.update_owners();
            }
            Change::ControlPlaneEndpoint(ips) => {
                self.infrastructure.control_plane_endpoint = ips;
                self.update_owners();
            }
            // The caller passes the consequence to `set_follower`.
            Change::ServicesListedAfterTakeover(_) => {}
            // Only speakers need these.
            Change::Endpoints(_)
            | Change::EndpointsDeleted(_)
            | Change::EndpointsWatched(_)
            | Change::Speakers(_)
            | Change::Synced(_) => {}
        }
    }

    /// Advances the time. Call this every second, before [`Controller::reconcile`].
    pub fn pass_time(&mut self, now: Instant) {
        let was_settled = self.config.is_settled();
        self.config.pass_time(now);
        self.must_process_all |= !was_settled && self.config.is_settled();
        for tracked in self.services.values_mut() {
            tracked.overwrites.pass_time(now, tracked.written.is_none());
        }
        self.expire_probe_results(now);
    }

    /// Processes the consequences of the applied changes. Returns whether to call it again, after applying queued changes.
    pub fn reconcile(&mut self) -> bool {
        self.reconcile_with(|| {})
    }

    /// Like [`Controller::reconcile`], and calls `alive` after each Service: with a new configuration, there can be thousands.
    pub fn reconcile_with(&mut self, alive: impl Fn()) -> bool {
        if !self.is_synced || self.config.is_changing {
            return false;
        }
        // Addresses that the new configuration lacks may have been released in the meantime.
        self.update_config();
        if !self.config.loaded() || self.is_follower {
            return false;
        }
        if !self.is_running {
            self.start();
        }
        let released = self.allocator.take_released();
        if std::mem::take(&mut self.must_process_all) {
            // A Service that requests an address must not find it taken by one that accepts any.
            for has_request in [true, false] {
                let keys: Vec<ObjectKey> = self
                    .services
                    .iter()
                    .filter(|(_, tracked)| tracked.service.requests_ip() == has_request)
                    .map(|(key, _)| key.clone())
                    .collect();
                for key in keys {
                    self.process(&key);
                    alive();
                }
            }
            return true;
        }
        let released = released.into_iter();
        let released = released.filter_map(|ip| Some((ip, self.allocator.pool_of(ip)?)));
        self.waiting
            .retry(&released.flat_map(WaitsFor::any_of).collect());
        let mut ports = 0;
        for _ in 0..RETRIES {
            let Some(key) = self.waiting.next() else {
                return false;
            };
            self.process(&key);
            let tracked = self.services.get(&key);
            ports += tracked.map_or(0, |tracked| tracked.service.ports.len());
            if ports >= RETRIED_PORTS {
                break;
            }
        }
        true
    }

    /// Returns the next effect to apply.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        let effect = self.effects.pop_front();
        if effect.is_none() {
            // A new pool may have grown the queue to thousands of entries.
            self.effects.shrink_to(64);
        }
        effect
    }

    pub fn stats(&self) -> Stats {
        Stats {
            pools: self.allocator.usage().collect(),
            config_loaded: self.config.loaded(),
            config_stale: self.config.error().is_some(),
            is_controller_only: self.is_controller_only(),
            is_follower: self.is_follower,
            updates: self.updates,
            update_errors: self.config.errors,
        }
    }

    /// The status of the configuration and, once all Services are known, of its pools. Empty with the ConfigMap.
    pub fn resource_statuses(&self) -> Vec<ResourceStatus> {
        let Some(mut configuration) = self.config.status() else {
            return Vec::new();
        };
        if let ResourceStatus::Configuration(error @ None) = &mut configuration
            && let Some(config) = &self.config.current
        {
            *error = config
                .invalid_peers
                .first()
                .map(|peer| peer.error.to_string());
        }
        let usage = self.allocator.usage().filter(|_| self.is_running);
        std::iter::once(configuration)
            .chain(usage.map(ResourceStatus::Pool))
            .collect()
    }

    /// Makes this controller a follower or the leader. After such a change, only the statuses of Services count, not earlier local decisions.
    pub fn set_follower(&mut self, is_follower: bool) {
        self.is_follower = is_follower;
        self.is_running = false;
        for tracked in self.services.values_mut() {
            tracked.written = None;
        }
        self.forget_assignments();
    }

    /// Discards all assignments, reservations and results of probes.
    fn forget_assignments(&mut self) {
        for (key, tracked) in &mut self.services {
            self.allocator.unassign(key);
            tracked.reserved = None;
            // The writes of another leader are no overwrites.
            tracked.has_foreign_status = false;
        }
        self.probes.reset();
        self.update_owners();
        self.waiting = Waiting::default();
        self.allocator.take_released();
    }

    /// The status that a Service should have, unless it already has it or the Services are outdated.
    pub fn wanted_status(&self, service: &ObjectKey) -> Option<&StatusWrite> {
        let tracked = self.services.get(service).filter(|_| self.is_running)?;
        tracked.written.as_deref()
    }

    /// Writes all statuses again that the API server does not show yet.
    pub fn write_all_again(&mut self) {
        let pending = self
            .services
            .values()
            .filter_map(|tracked| tracked.written.as_deref());
        self.effects
            .extend(pending.cloned().map(Effect::WriteStatus));
    }

    /// Records the result of a Service's last status write. `error` is why the API server rejected the write.
    pub fn status_written(&mut self, service: &ObjectKey, error: Option<String>) {
        if let Some(tracked) = self.services.get_mut(service) {
            tracked.refused = error;
        }
    }

    /// The pool of a Service's addresses.
    pub fn pool_of(&self, service: &ObjectKey) -> Option<&str> {
        self.allocator.pool(service)
    }

    /// The Service with only the fields that count with this configuration.
    pub fn interpret<'s>(&self, service: &'s Service) -> Cow<'s, Service> {
        request::interpret(service, self.config.format())
    }

    /// Whether this load balancer has to give a Service an IP.
    fn is_ours(&self, service: &Service) -> bool {
        service.is_load_balancer && self.classes.contains(service) && !service.is_incomplete
    }

    fn has_config(&self) -> bool {
        self.config.loaded() || self.has_earlier_config
    }

    pub fn config_state(&self) -> State {
        self.config.state()
    }

    /// The active configuration.
    pub fn config(&self) -> Option<&Config> {
        self.config.current.as_deref()
    }

    /// The source of the configuration that newly started components continue with.
    pub fn active_source(&self) -> Option<&Arc<ConfigSource>> {
        self.config.active_source.as_ref()
    }

    /// Where the newest configuration comes from.
    pub fn source(&self) -> Option<String> {
        self.config.source().map(|source| {
            if source.resources.is_some() {
                "custom resources".to_owned()
            } else {
                source.config_map().to_string()
            }
        })
    }

    /// Whether the newest configuration is the ConfigMap.
    pub fn uses_config_map(&self) -> bool {
        self.config
            .source()
            .is_some_and(|source| source.resources.is_none())
    }

    /// The object with an error in the newest configuration, and the error.
    pub fn refused(&self) -> Option<(&ObjectReference, &str)> {
        Some((self.config.refused()?, self.config.error()?))
    }

    /// The current problems that users need to fix.
    pub fn problems(&self) -> impl Iterator<Item = Problem> + use<> {
        if self.is_follower {
            return Vec::new().into_iter();
        }
        let newest_refused = self.config.source().and(self.config.refused());
        let misnamed = self.config.misnamed().map(|(about, _)| about);
        let has_none = !self.has_config() && self.config.error().is_some();
        let no_configuration = has_none.then(|| {
            Reason::new(reason::NoConfiguration(
                newest_refused.or(misnamed).cloned(),
            ))
        });
        let config_map = self
            .config
            .source()
            .filter(|source| source.resources.is_none());
        let place = match (newest_refused, config_map) {
            (Some(object), _) => Some(ConfigLocation::Rejected(object.clone())),
            (None, Some(source)) => Some(ConfigLocation::ConfigMap(source.config_map())),
            (None, None) => self.namespace.clone().map(|name| {
                let config = self.config();
                let idle = config.map(|config| config.idle_advertisements.clone());
                ConfigLocation::Namespace(name, idle.unwrap_or_default())
            }),
        };
        let finalizers_of = |key: &ObjectKey| {
            let tracked = self.services.get(key);
            tracked.map_or(&[][..], |tracked| &tracked.service.pending_finalizers)
        };
        let mut problems = self.refusals();
        problems.extend(self.undecodable.iter().map(Problem::from));
        let of_shared_ips = self.problems_of_shared_ips();
        for tracked in self.services.values() {
            let is_ours = self.is_ours(&tracked.service);
            let general = no_configuration.iter().filter(|_| is_ours).cloned();
            let addresses = self.allocator.addresses(&tracked.service.key);
            let addresses = is_ours.then(|| addresses.unwrap_or_default());
            let of_shared_ip = addresses.into_iter().flatten();
            let of_shared_ip = of_shared_ip.filter_map(|ip| of_shared_ips.get(ip));
            let reasons = general
                .chain(tracked.problems(addresses))
                .chain(of_shared_ip.take(1).cloned());
            problems.extend(reasons.map(|mut reason| {
                reason.modify::<reason::ExternalIp>(|external| {
                    external.is_assigned = self.allocator.is_assigned(external.address);
                });
                Problem {
                    about: tracked.service.reference(),
                    reason: reason
                        .in_configuration(place.as_ref())
                        .with_deleted_holder(finalizers_of),
                }
            }));
        }
        problems.into_iter()
    }

    /// These problems depend on several Services, so none of them stores the result.
    fn problems_of_shared_ips(&self) -> BTreeMap<IpAddr, Reason> {
        let config = self.config();
        let Some(config) = config.filter(|config| config.l2_advertisements.len() > 1) else {
            return BTreeMap::new();
        };
        let problems = self.allocator.shared().filter_map(|(ip, holders)| {
            let services = holders
                .iter()
                .filter_map(|key| Some(&*self.services.get(key)?.service))
                .filter(|service| self.is_ours(service));
            let pool = self.allocator.pool_of(ip)?;
            let reason = warnings::different_advertisements(config, (ip, pool), services)?;
            Some((ip, reason))
        });
        problems.collect()
    }

    fn start(&mut self) {
        // Another leader, or a restore of etcd, may have changed the statuses and the entries of IP conflicts.
        self.forget_assignments();
        self.is_running = true;
        self.must_process_all = true;
        let mut allocator = std::mem::take(&mut self.allocator);
        self.adopt_addresses(&mut allocator);
        self.allocator = allocator;
        self.write_all_again();
        tracing::info!(
            event = "stateSynced",
            "controller synced, can allocate IPs now"
        );
    }

    /// Assigns the addresses that are in the statuses of the Services.
    fn adopt_addresses(&self, allocator: &mut Allocator) {
        let format = self.config.format();
        let is_changing = format.reassign_addresses() && !self.config.is_settled();
        // If several Services have the same address, ours take precedence over those of another class, and a status over a pending write.
        let mut services: Vec<&TrackedService> = self.services.values().collect();
        services.sort_by_key(|tracked| {
            let is_ours = self.classes.contains(&tracked.service);
            (
                !is_ours,
                tracked.service.is_incomplete,
                tracked.written.is_some(),
            )
        });
        for tracked in services {
            let service = request::interpret(&tracked.service, format);
            decision::adopt(allocator, &service, is_changing, &tracked.status());
        }
    }

    fn set_service(&mut self, mut service: Box<Service>) {
        self.updates += 1;
        if !service.local_traffic_policy {
            // Saves memory: only needed for externalTrafficPolicy Local.
            service.selector.clear();
        }
        let key = service.key.clone();
        let known = self.services.get(&key);
        if known.is_some_and(|known| known.service.uid != service.uid) {
            // The Service was deleted and created again.
            self.forget(&key);
        }
        let is_new = !self.services.contains_key(&key);
        let tracked = self.services.entry(key.clone()).or_default();
        tracked.update(service);
        if is_new && tracked.is_irrelevant() {
            self.services.remove(&key);
            return;
        }
        if self.config.is_changing {
            self.must_process_all = true;
        } else if self.is_running && !self.process(&key) {
            tracing::debug!(event = "noChange", service = %key, "service converged, no change");
        }
    }

    fn set_namespace(&mut self, name: Arc<str>, labels: Labels) {
        if self.namespaces.get(&name) == Some(&labels) {
            return;
        }
        self.namespaces.insert(name.clone(), labels);
        let needs_namespaces = self.config().is_some_and(Config::needs_namespaces);
        if self.config.is_changing {
            self.must_process_all = true;
        } else if self.is_running && needs_namespaces {
            let keys = self.services.keys().filter(|key| *key.namespace() == *name);
            for key in keys.cloned().collect::<Vec<_>>() {
                self.process(&key);
            }
        }
    }

    /// Releases the addresses of a Service and removes it. Returns whether it existed.
    fn forget(&mut self, key: &ObjectKey) -> bool {
        self.allocator.release(key);
        self.waiting.set(key, None);
        let Some(tracked) = self.services.remove(key) else {
            return false;
        };
        for ip in tracked.status().into_iter().flatten() {
            self.probes.release(ip, tracked.was_assigned_here);
        }
        true
    }
}
