//! Decides which Services this node announces by layer 2 and BGP.
//!
//! The speaker passes each change to a method, with a [`Context`], and then calls [`Announcer::settle`]. [`Announcer::queue_commands`]
//! follows one change or a batch of them. [`Announcer::poll_output`] returns protocol commands before Kubernetes Events.
//!
//! The announcements depend on the latest state of the cluster and the configuration, not on the order of changes. The exceptions are
//! sticky ownership, the probe of new IPs, the hold-downs, and IPs whose pool was just removed. Nothing is
//! announced before [`Announcer::start`], so that a restart does not move addresses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_compat::go::ip::parse_ip;
use ferrolb_protocols::layer2::Command;

use self::bgp::Bgp;
pub(crate) use self::bgp::peers::{DesiredPeer, Peers, desired as desired_peers};
pub(crate) use self::bgp::routes::route_attributes;
use self::claims::AnnouncedAddresses;
use self::election::{Election, ElectionRules};
pub use self::forecast::{Announcements, Forecast, Route};
use self::moves::Moves;
pub(super) use self::moves::Trigger;
pub use self::moves::{MOVE_EVENT, Move, MoveCause};
use self::ping::PingClients;
pub(super) use self::problems::Diagnosis;
pub use self::problems::Explanation;
use self::service::{Announced, Endpoints, Entry, Freedom, LoadBalancer};
use self::service_state::Pools;
use self::shared_ips::Winners;
use super::conflicts::Conflicts;
use super::contract::{Output, Params};
use super::drain::Drain;
use super::handover::Backends;
use super::nodes::{CandidateChange, NodeTable};
use crate::config::live::LiveConfig;
use crate::view::{self, KubernetesEvent, ObjectKey, ObjectReference, Service};

mod announcements;
mod bgp;
mod claims;
mod configuration;
mod election;
mod forecast;
mod moves;
mod ownership;
mod ping;
mod problems;
mod queries;
mod service;
mod service_state;
mod shared_ips;
mod sticky;
#[cfg(test)]
mod tests;
mod weights;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Starting,
    Running,
    Stopped,
}

#[derive(Debug, Default)]
pub(super) struct Announcer {
    params: Params,
    phase: Phase,
    config: LiveConfig,
    pools: Pools,
    services: BTreeMap<ObjectKey, Entry>,
    election: ElectionRules,
    winners: Winners,
    layer2: AnnouncedAddresses,
    ping_clients: PingClients,
    bgp: Bgp,
    moves: Moves,
    /// The outputs for the protocols.
    commands: VecDeque<Output>,
    events: VecDeque<KubernetesEvent>,
}

/// What the speaker lends the announcer for one change.
pub(super) struct Context<'a> {
    pub(super) nodes: &'a NodeTable,
    pub(super) conflicts: &'a mut Conflicts,
    pub(super) drain: Drain,
}

/// Which Services are processed after an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Those that this node has won or lost.
    MovedServices,
    /// Something else may have changed too, such as the protected IPs.
    AllServices,
}

impl Announcer {
    pub(super) fn new(params: Params) -> Self {
        Self {
            election: ElectionRules::new(params.node_name.clone(), params.ignore_exclude_label),
            params,
            ..Self::default()
        }
    }

    fn election<'a>(&'a self, nodes: &'a NodeTable) -> Election<'a> {
        self.election.among(nodes.shared())
    }

    /// Completes the elections of a change, and notes the IPs that it has moved here.
    pub(super) fn settle(&mut self, context: &mut Context<'_>, now: Instant, trigger: Trigger) {
        self.update_control_plane(context);
        self.note_moves(now, trigger, context.nodes);
    }

    /// Queues the commands for all that differs since the last call.
    pub(super) fn queue_commands(&mut self) {
        let ownership = &self.election.ownership;
        // A restriction precedes the announcement of its IP, and ends only after the withdrawal.
        let (restrictions, releases): (Vec<_>, Vec<_>) = self
            .ping_clients
            .take_commands(|ip| ownership.services_with(ip))
            .into_iter()
            .partition(|command| matches!(command, Command::RestrictPing(_, Some(_))));
        let commands = restrictions
            .into_iter()
            .chain(self.layer2.take_commands())
            .chain(releases);
        self.commands.extend(commands.map(Output::Layer2));
        self.update_bgp();
    }

    /// Call this every second.
    pub(super) fn pass_time(&mut self, now: Instant) {
        self.config.pass_time(now);
        self.election.ownership.pass_time(now);
    }

    /// Has layer 2 repeat its gratuitous packets.
    pub(super) fn announce_again(&mut self) {
        self.commands
            .push_back(Output::Layer2(Command::AnnounceAgain));
    }

    /// The layer 2 commands that [`Announcer::poll_output`] is going to return.
    pub(super) fn layer2_commands(&self) -> impl Iterator<Item = &Command> {
        self.commands.iter().filter_map(|output| match output {
            Output::Layer2(command) => Some(command),
            _ => None,
        })
    }

    pub(super) fn poll_output(&mut self) -> Option<Output> {
        let output = self
            .commands
            .pop_front()
            .or_else(|| self.events.pop_front().map(Output::Record));
        if output.is_none() {
            // A node failure may have grown the queues to thousands of entries.
            (self.commands, self.events) = Default::default();
        }
        output
    }

    pub(super) fn set_service(&mut self, context: &mut Context<'_>, service: Service) {
        let has_our_class = self.params.classes.contains(&service);
        let (open_port, key) = (service.open_port(), service.key);
        if service.is_load_balancer && (has_our_class || self.params.classes.class.is_none()) {
            let ingress = service.ingress.iter();
            let addresses = ingress.map(|text| parse_ip(text).ok_or(text.as_str()));
            let addresses: Result<Arc<[IpAddr]>, &str> = addresses.collect();
            let entry = self.services.entry(key.clone()).or_default();
            let known = entry.service.get_or_insert_default();
            self.ping_clients.count(known, -1);
            known.uid = service.uid;
            known.has_other_class = !has_our_class;
            known.needs_no_endpoint = service.needs_no_endpoint;
            known.port_names = service.port_names;
            known.has_selector = !service.selector.is_empty();
            known.is_local = service.local_traffic_policy && !service.needs_no_endpoint;
            known.invalid_address = addresses.as_ref().err().map(|text| (*text).into());
            let addresses = addresses.unwrap_or_default();
            known.set_winner(None, None, &mut self.winners);
            let before = std::mem::replace(&mut known.addresses, addresses.clone());
            if before.first() != addresses.first() {
                // The new IP has no former node.
                (known.owner, known.former_owner, known.moves) = Default::default();
            }
            known.open_port = open_port;
            known.source_ranges = service
                .has_source_ranges
                .then(|| service.source_ranges.into());
            self.ping_clients.count(known, 1);
            known.labels = service.labels;
            let is_moved = service.move_to.as_ref() == Some(&self.params.node_name);
            let was_moved = std::mem::replace(&mut known.is_moved, is_moved);
            let ownership = &mut self.election.ownership;
            let changed = ownership.set_request((&before, was_moved), (&addresses, is_moved));
            self.track_new_ips(context, &before, &addresses);
            self.elect(context, &key);
            self.elect_addresses(context, &changed);
        } else {
            self.remove_service(context, &key, "notLoadBalancer");
        }
    }

    /// Withdraws and removes a Service, but keeps its endpoints in case its type changes back to LoadBalancer.
    pub(super) fn remove_service(
        &mut self,
        context: &mut Context<'_>,
        key: &ObjectKey,
        reason: &'static str,
    ) {
        self.withdraw(key, reason);
        let Some(entry) = self.services.get_mut(key) else {
            return;
        };
        let service = entry.service.take();
        if entry.endpoints == Endpoints::default() {
            self.services.remove(key);
        }
        if let Some(mut service) = service {
            self.ping_clients.count(&service, -1);
            service.set_winner(None, None, &mut self.winners);
            service.update_owner(&self.winners, &mut self.election);
            self.follow_winners(context, None);
            let before = (&*service.addresses, service.is_moved);
            let changed = self.election.ownership.set_request(before, (&[], false));
            self.track_new_ips(context, &service.addresses, &[]);
            self.elect_addresses(context, &changed);
        }
    }

    pub(super) fn set_endpoints(
        &mut self,
        context: &mut Context<'_>,
        now: Instant,
        all: view::Endpoints,
    ) {
        let key = &all.service;
        let entry = self.services.entry(key.clone()).or_default();
        entry.endpoints_revision = entry.endpoints_revision.wrapping_add(1);
        entry.port_names = all.port_names;
        let before = entry.backends.take();
        entry.backends = all.ips.map(|ips| Backends::new(now, ips, before.as_ref()));
        entry.endpoints = Endpoints::new(&all.endpoints, &self.params.node_name);
        if entry.service.is_some() {
            self.elect(context, key);
        } else if entry.endpoints == Endpoints::default() {
            self.services.remove(key);
        }
    }

    /// Tells conflict detection about a change of the IPs in a Service's status. The ownership already counts the new ones.
    fn track_new_ips(&self, context: &mut Context<'_>, before: &[IpAddr], now: &[IpAddr]) {
        if self.phase != Phase::Running {
            return;
        }
        let new_ips = &mut context.conflicts.new_ips;
        for ip in before.iter().filter(|ip| !self.is_assigned(**ip)) {
            new_ips.released(*ip);
        }
        for ip in now.iter().filter(|ip| !before.contains(ip)) {
            let is_shared = self.election.ownership.services_with(*ip) > 1;
            let is_node_ip = self.election(context.nodes).is_node_ip(*ip);
            new_ips.assigned(*ip, is_shared || is_node_ip);
        }
    }

    /// Decides again whether nodes of the control plane must announce.
    fn update_control_plane(&mut self, context: &mut Context<'_>) {
        if self.phase != Phase::Running
            || !self.election.update_control_plane(context.nodes.shared())
        {
            return;
        }
        self.elect_all(context, &CandidateChange::All);
        if self.election(context.nodes).is_needed_although_excluded() {
            let message = "no other node has a speaker, announcing from this node of the control plane although it has the label \
                           node.kubernetes.io/exclude-from-external-load-balancers";
            tracing::warn!(event = "excludeLabelIgnored", "{message}");
            self.events.push_back(KubernetesEvent {
                about: ObjectReference::node(&self.params.node_name),
                warning: true,
                reason: "ExcludeLabelIgnored",
                message: message.to_owned(),
            });
        }
    }

    /// Lets the next elections lead to announcements.
    pub(super) fn start(&mut self) {
        self.phase = Phase::Running;
        self.bgp.must_update_peers = true;
    }

    /// Withdraws all announcements, for good.
    pub(super) fn shut_down(&mut self) {
        if self.phase == Phase::Stopped {
            return;
        }
        // The BFD sessions stay until the process exits, so that they outlast the BGP sessions.
        self.close_bgp(false);
        self.phase = Phase::Stopped;
        let services = self
            .services
            .values_mut()
            .flat_map(|entry| &mut entry.service);
        let announced = services.flat_map(|service| std::mem::take(&mut service.announced));
        let withdrawn: Vec<Announced> = announced.flatten().collect();
        for announced in &withdrawn {
            self.count(announced, -1);
        }
        self.queue_commands();
        tracing::info!(
            event = "shutdown",
            announcements = withdrawn.len(),
            "withdrawing all announcements"
        );
    }

    /// Elects the owner of a Service, and announces or withdraws it.
    fn elect(&mut self, context: &mut Context<'_>, key: &ObjectKey) {
        if self.phase == Phase::Running
            && let Some(entry) = self.services.get_mut(key)
        {
            let state = self.pools.state_of(entry).ok();
            let winner =
                state.and_then(|state| self.election.among(context.nodes.shared()).owner(state));
            let freedom = state.and_then(Freedom::of);
            if let Some(service) = &mut entry.service {
                service.set_winner(winner, freedom, &mut self.winners);
            }
            self.follow_winners(context, Some(key));
        }
    }

    /// Updates the owner of a Service, and of those whose shared IP has got another announcer. Then announces or withdraws them.
    fn follow_winners(&mut self, context: &mut Context<'_>, key: Option<&ObjectKey>) {
        let moved = self.elect_for_shared_ips(context.nodes);
        for key in key.into_iter().chain(&self.services_with(&moved)) {
            let entry = self.services.get_mut(key);
            if let Some(service) = entry.and_then(|entry| entry.service.as_mut()) {
                service.update_owner(&self.winners, &mut self.election);
            }
            self.process(context, key);
        }
    }

    /// Elects the owners of Services with these addresses.
    pub(super) fn elect_addresses(&mut self, context: &mut Context<'_>, addresses: &[IpAddr]) {
        for ip in addresses {
            self.winners.touch(*ip);
        }
        for key in self.services_with(addresses) {
            self.elect(context, &key);
        }
    }

    /// Announces or withdraws the Services with these addresses, without a new election.
    pub(super) fn process_addresses(&mut self, context: &mut Context<'_>, addresses: &[IpAddr]) {
        for key in self.services_with(addresses) {
            self.process(context, &key);
        }
    }

    /// The Services that have one of these addresses.
    fn services_with(&self, addresses: &[IpAddr]) -> Vec<ObjectKey> {
        if addresses.is_empty() {
            return Vec::new();
        }
        let addresses: BTreeSet<&IpAddr> = addresses.iter().collect();
        let has_one =
            |service: &LoadBalancer| service.addresses.iter().any(|ip| addresses.contains(ip));
        let services = self
            .load_balancers()
            .filter(|(_, service)| has_one(service));
        services.map(|(key, _)| key.clone()).collect()
    }

    /// Elects the owners of all Services after a change of the candidates, and processes those that this node gained or lost, or all.
    pub(super) fn elect_all(&mut self, context: &mut Context<'_>, change: &CandidateChange) {
        let scope = match change {
            CandidateChange::All => Scope::AllServices,
            _ => Scope::MovedServices,
        };
        self.elect_and_process(context, change, scope);
    }

    pub(super) fn elect_and_process(
        &mut self,
        context: &mut Context<'_>,
        change: &CandidateChange,
        scope: Scope,
    ) {
        if *change == CandidateChange::None || self.phase != Phase::Running {
            return;
        }
        let this_node = &self.params.node_name;
        let mut affected = Vec::new();
        for (key, entry) in &mut self.services {
            let state = self.pools.state_of(entry).ok();
            let winner = state.and_then(|state| {
                let before = state.service.winner.clone();
                self.election
                    .among(context.nodes.shared())
                    .next_owner(state, before, change)
            });
            let freedom = state.and_then(Freedom::of);
            let Some(service) = &mut entry.service else {
                continue;
            };
            let [was_ours, is_ours] =
                [&service.winner, &winner].map(|node| node.as_ref().map(|node| node == this_node));
            service.set_winner(winner, freedom, &mut self.winners);
            if was_ours != is_ours || scope == Scope::AllServices {
                affected.push(key.clone());
            }
        }
        self.winners.touch_sent();
        let moved = self.elect_for_shared_ips(context.nodes);
        affected.extend(self.services_with(&moved));
        let entries = self.services.values_mut();
        for service in entries.flat_map(|entry| &mut entry.service) {
            service.update_owner(&self.winners, &mut self.election);
        }
        for key in affected {
            self.process(context, &key);
        }
    }

    fn load_balancers(&self) -> impl Iterator<Item = (&ObjectKey, &LoadBalancer)> {
        let entries = self.services.iter();
        entries.filter_map(|(key, entry)| Some((key, entry.service.as_deref()?)))
    }

    fn service_mut(&mut self, key: &ObjectKey) -> Option<&mut LoadBalancer> {
        self.services.get_mut(key)?.service.as_deref_mut()
    }
}
