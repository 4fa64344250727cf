//! Decides which Services this node announces by layer 2 and BGP.
//!
//! Pass each [`Event`] to [`Announcer::handle`], and apply the effects from [`Announcer::poll_effect`]. Protocol commands come before
//! Kubernetes Events.
//!
//! The announcements depend on the latest state of the cluster and the configuration, not on the order of events. The exceptions are
//! sticky ownership, the probe of new IPs, the hold-downs, and IPs whose pool was just removed. Nothing is
//! announced before [`Event::Start`], so that a restart does not move addresses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_compat::go::ip::parse_ip;
use ferrolb_protocols::layer2::Command;
use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use ferrolb_protocols::memberlist::Held;

use self::bgp::Bgp;
use self::claims::AnnouncedAddresses;
use self::election::{Election, ElectionRules};
pub use self::event::{Announcement, Drain, Effect, Event, Params, Stats};
use self::moves::Moves;
pub use self::moves::{MOVE_EVENT, Move, MoveCause};
use self::network_condition::HoldDown;
use self::networks::OwnNetworks;
pub use self::problems::Explanation;
use self::reboot::RebootHoldDown;
use self::service::{Announced, Endpoints, Entry, LoadBalancer};
use self::service_state::Pools;
use self::shared_ips::{Freedom, Winners};
use crate::config::live::LiveConfig;
pub use crate::ip_conflicts::ProbeResult;
use crate::ip_conflicts::late::LateConflicts;
use crate::ip_conflicts::new_ips::NewIps;
use crate::ip_conflicts::reporter::Reporter;
use crate::nodes::{CandidateChange, NodeTable};
use crate::view::{self, Change, KubernetesEvent, Node, ObjectKey, Service};

mod announcements;
mod bgp;
mod claims;
mod configuration;
mod election;
mod event;
mod layer2_outage;
mod members;
mod moves;
mod network_condition;
mod networks;
mod ownership;
mod probing;
mod problems;
mod protected_ips;
mod queries;
mod reboot;
mod service;
mod service_state;
mod shared_ips;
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
pub struct Announcer {
    params: Params,
    phase: Phase,
    config: LiveConfig,
    pools: Pools,
    services: BTreeMap<ObjectKey, Entry>,
    election: ElectionRules,
    winners: Winners,
    pub(crate) nodes: NodeTable,
    /// This speaker's Node. The election must not read it, because the other speakers may not watch it.
    own_node: Option<Node>,
    /// The last answer of [`NodeTable::ips_without_speaker`], to find the Services that a change affects.
    protected_ips: BTreeSet<IpAddr>,
    layer2: AnnouncedAddresses,
    local: LocalNetwork,
    new_ips: NewIps,
    reporter: Reporter,
    late_conflicts: LateConflicts,
    moves: Moves,
    bgp: Bgp,
    /// The problems that layer 2 has found.
    detected: Vec<ferrolb_protocols::layer2::Problem>,
    drain: Drain,
    missing_interfaces: BTreeSet<String>,
    own_networks: OwnNetworks,
    /// See [`Announcer::set_handover_gap`].
    has_handover_gap: bool,
    hold_down: HoldDown,
    reboot: Option<RebootHoldDown>,
    /// Effects for the protocols.
    commands: VecDeque<Effect>,
    /// Kubernetes Events.
    reports: VecDeque<Effect>,
    updates: u64,
}

/// Which Services are processed after an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// Those that this node has won or lost.
    MovedServices,
    /// Something else may have changed too, such as the protected IPs.
    AllServices,
}

impl Announcer {
    pub fn new(params: Params) -> Self {
        Self {
            election: ElectionRules::new(params.node_name.clone(), params.ignore_exclude_label),
            nodes: NodeTable::new(params.node_name.clone()),
            params,
            ..Self::default()
        }
    }

    fn election(&self) -> Election<'_> {
        self.election.among(self.nodes.shared())
    }

    pub fn handle(&mut self, now: Instant, event: Event) {
        if self.phase == Phase::Stopped {
            return;
        }
        let (cause, was_away) = (
            MoveCause::of_event(&event),
            matches!(event, Event::Start | Event::Revived),
        );
        match event {
            Event::Change(change) => {
                self.updates += 1;
                self.handle_change(now, change);
            }
            Event::Tick => {
                self.config.pass_time(now);
                self.election.ownership.pass_time(now);
                self.update_config();
                let settings = self.config().map(|config| &config.settings);
                if let Some(length) = settings.and_then(|settings| settings.network_hold_down) {
                    self.hold_down.tick(now, length);
                }
                self.tick_reboot_hold_down(now);
                self.own_networks.expire(now);
                let protected = self.update_protected_ips();
                self.elect_addresses(&protected);
                self.update_weights(now);
                self.tick_conflict_detection(now);
            }
            Event::Members(members, hosts) => self.set_members(now, members, &hosts),
            Event::Revived => {
                self.announce_again();
                self.note_revival(now);
            }
            Event::Networks(networks) => self.set_networks(now, &networks),
            Event::LocalNetwork(local) => self.set_local_network(local),
            Event::Probed(results) => self.probed(&results),
            Event::NodeMacs(macs) => {
                for (mac, node) in macs {
                    self.nodes.add_probed_mac(now, node, mac);
                }
            }
            Event::ProxyArp(subnet, mac) => self.report_proxy_arp(subnet, mac),
            Event::ForwardingChecked(works) => self.forwarding_checked(works),
            Event::Start => self.start(),
            Event::Observed(speakers) => self.set_observed(speakers),
            Event::Bgp(report) => self.bgp_report(report),
            Event::Bfd(report) => self.bfd_report(&report),
            Event::Layer2(problems) => self.set_detected(problems),
            Event::Drain(drain) => {
                self.drain = drain;
                self.update_drained();
                self.elect_all(&CandidateChange::All);
            }
            Event::MissingInterfaces(names) => self.missing_interfaces = names,
            Event::CloseBgp { is_restart } => self.close_bgp(is_restart),
            Event::Shutdown => self.shut_down(),
        }
        self.update_control_plane();
        self.commands
            .extend(self.layer2.take_commands().map(Effect::Layer2));
        self.update_bgp();
        self.note_moves(now, cause, was_away);
    }

    /// Has layer 2 repeat its gratuitous packets.
    pub(crate) fn announce_again(&mut self) {
        self.commands
            .push_back(Effect::Layer2(Command::AnnounceAgain));
    }

    /// The layer 2 commands that [`Announcer::poll_effect`] is going to return.
    pub(crate) fn layer2_commands(&self) -> impl Iterator<Item = &Command> {
        self.commands.iter().filter_map(|effect| match effect {
            Effect::Layer2(command) => Some(command),
            _ => None,
        })
    }

    fn handle_change(&mut self, now: Instant, change: Change) {
        match change {
            Change::Config(source) => {
                self.moves.configured_at = Some(now).filter(|_| self.has_started());
                self.config.update(&source);
                self.update_config();
            }
            Change::Service(service) => self.set_service(*service),
            Change::ServiceDeleted(key) => self.remove_service(&key, "serviceDeleted"),
            Change::Endpoints(all) => self.set_endpoints(all),
            Change::EndpointsDeleted(service) => self.set_endpoints(view::Endpoints {
                service,
                ..view::Endpoints::default()
            }),
            Change::Node(node) => {
                if node.name == self.params.node_name {
                    let is_starting = self.phase == Phase::Starting;
                    self.hold_down.set_condition(now, node.network, is_starting);
                    if self.set_node_labels(&node.labels) {
                        self.update_config();
                    }
                }
                self.set_node(&node.name.clone(), Some(node));
            }
            Change::NodeDeleted(name) => self.set_node(&name, None),
            Change::Speakers(speakers) => {
                let change = self.nodes.set_ready_pods(speakers);
                self.election
                    .ownership
                    .set_partitioned(self.nodes.shared().is_in_minority());
                self.log_speakers(&change);
                self.elect_all(&change);
            }
            Change::IpConflicts(records) => self.set_conflict_records(now, records),
            // Only the controller needs these.
            Change::ProbesForbidden
            | Change::ServicesOutdated
            | Change::ApiServers(_)
            | Change::ControlPlaneEndpoint(_)
            | Change::Namespace { .. }
            | Change::NamespaceDeleted(_)
            | Change::SpeakerAddresses(_)
            | Change::Synced(_) => {}
        }
    }

    /// Returns the next effect to apply.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        let effect = self
            .commands
            .pop_front()
            .or_else(|| self.reports.pop_front());
        if effect.is_none() {
            // A node failure may have grown the queues to thousands of entries.
            (self.commands, self.reports) = Default::default();
        }
        effect
    }

    fn set_service(&mut self, service: Service) {
        if let Some(reboot) = &mut self.reboot {
            reboot.add_target(&service);
        }
        let requests_ip = service.requests_ip();
        let has_our_class = self.params.classes.contains(&service);
        let (open_port, key) = (service.open_port(), service.key);
        if service.is_load_balancer && (has_our_class || self.params.classes.class.is_none()) {
            let ingress = service.ingress.iter();
            let addresses = ingress.map(|text| parse_ip(text).ok_or(text.as_str()));
            let addresses: Result<Arc<[IpAddr]>, &str> = addresses.collect();
            let entry = self.services.entry(key.clone()).or_default();
            let known = entry.service.get_or_insert_default();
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
            known.requests_ip = requests_ip;
            known.labels = service.labels;
            let is_moved = service.move_to.as_ref() == Some(&self.params.node_name);
            let was_moved = std::mem::replace(&mut known.is_moved, is_moved);
            let ownership = &mut self.election.ownership;
            let changed = ownership.set_request((&before, was_moved), (&addresses, is_moved));
            self.track_new_ips(&before, &addresses);
            self.elect(&key);
            self.elect_addresses(&changed);
        } else {
            self.remove_service(&key, "notLoadBalancer");
        }
    }

    /// Withdraws and removes a Service, but keeps its endpoints in case its type changes back to LoadBalancer.
    fn remove_service(&mut self, key: &ObjectKey, reason: &'static str) {
        self.withdraw(key, reason);
        let Some(entry) = self.services.get_mut(key) else {
            return;
        };
        let service = entry.service.take();
        if entry.endpoints == Endpoints::default() {
            self.services.remove(key);
        }
        if let Some(mut service) = service {
            service.set_winner(None, None, &mut self.winners);
            service.update_owner(&self.winners, &mut self.election);
            self.follow_winners(None);
            let before = (&*service.addresses, service.is_moved);
            let changed = self.election.ownership.set_request(before, (&[], false));
            self.track_new_ips(&service.addresses, &[]);
            self.elect_addresses(&changed);
        }
    }

    fn set_endpoints(&mut self, all: view::Endpoints) {
        let key = &all.service;
        let entry = self.services.entry(key.clone()).or_default();
        (entry.port_names, entry.endpoint_ips) = (all.port_names, all.ips);
        entry.endpoints = Endpoints::new(&all.endpoints, &self.params.node_name);
        if entry.service.is_some() {
            self.elect(key);
        } else if entry.endpoints == Endpoints::default() {
            self.services.remove(key);
        }
    }

    /// `None`: the Node was deleted.
    fn set_node(&mut self, name: &Arc<str>, node: Option<Node>) {
        if *name == self.params.node_name {
            self.own_node.clone_from(&node);
        }
        let change = self.nodes.set_node(name, node);
        self.elect_all(&change);
    }

    /// Decides again whether nodes of the control plane must announce.
    fn update_control_plane(&mut self) {
        if self.phase != Phase::Running || !self.election.update_control_plane(self.nodes.shared())
        {
            return;
        }
        self.elect_all(&CandidateChange::All);
        if self.election().is_needed_although_excluded() {
            let message = "no other node has a speaker, announcing from this node of the control plane although it has the label \
                           node.kubernetes.io/exclude-from-external-load-balancers";
            tracing::warn!(event = "excludeLabelIgnored", "{message}");
            self.reports.push_back(Effect::Record(KubernetesEvent {
                about: self.this_node(),
                warning: true,
                reason: "ExcludeLabelIgnored",
                message: message.to_owned(),
            }));
        }
    }

    fn start(&mut self) {
        if self.phase != Phase::Starting {
            return;
        }
        self.phase = Phase::Running;
        self.bgp.must_update_peers = true;
        self.update_config();
        tracing::info!(
            event = "stateSynced",
            "speaker synced, can announce IPs now"
        );
        if self.nodes.shared().live().is_none() {
            self.log_speakers(&CandidateChange::All);
        }
        self.probe_withheld_ips();
        self.start_forwarding_checks();
        self.elect_all(&CandidateChange::All);
    }

    fn shut_down(&mut self) {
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
        tracing::info!(
            event = "shutdown",
            announcements = withdrawn.len(),
            "withdrawing all announcements"
        );
    }

    /// Elects the owner of a Service, and announces or withdraws it.
    fn elect(&mut self, key: &ObjectKey) {
        if self.phase == Phase::Running
            && let Some(entry) = self.services.get_mut(key)
        {
            let state = self.pools.state_of(entry).ok();
            let winner =
                state.and_then(|state| self.election.among(self.nodes.shared()).owner(state));
            let freedom = state.and_then(Freedom::of);
            if let Some(service) = &mut entry.service {
                service.set_winner(winner, freedom, &mut self.winners);
            }
            self.follow_winners(Some(key));
        }
    }

    /// Updates the owner of a Service, and of those whose shared IP has got another announcer. Then announces or withdraws them.
    fn follow_winners(&mut self, key: Option<&ObjectKey>) {
        let moved = self.elect_for_shared_ips();
        for key in key.into_iter().chain(&self.services_with(&moved)) {
            let entry = self.services.get_mut(key);
            if let Some(service) = entry.and_then(|entry| entry.service.as_mut()) {
                service.update_owner(&self.winners, &mut self.election);
            }
            self.process(key);
        }
    }

    /// Elects the owners of Services with these addresses.
    fn elect_addresses(&mut self, addresses: &[IpAddr]) {
        for ip in addresses {
            self.winners.touch(*ip);
        }
        for key in self.services_with(addresses) {
            self.elect(&key);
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

    /// Whether sticky ownership is configured.
    fn keeps_addresses(&self) -> bool {
        self.config()
            .is_some_and(|config| config.settings.layer2.is_sticky)
    }

    /// Sets the time in seconds, from any epoch that is the same for all speakers.
    pub fn set_time(&mut self, seconds: u32) {
        self.election.ownership.set_time(seconds);
    }

    /// The addresses that this node holds, if sticky ownership is configured.
    pub fn held(&self) -> Option<Held> {
        self.keeps_addresses()
            .then(|| self.election.ownership.held())
    }

    /// Elects the owners of all Services after a change of the candidates, and processes those that this node gained or lost, or all.
    fn elect_all(&mut self, change: &CandidateChange) {
        let scope = match change {
            CandidateChange::All => Scope::AllServices,
            _ => Scope::MovedServices,
        };
        self.elect_and_process(change, scope);
    }

    fn elect_and_process(&mut self, change: &CandidateChange, scope: Scope) {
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
                    .among(self.nodes.shared())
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
        let moved = self.elect_for_shared_ips();
        affected.extend(self.services_with(&moved));
        let entries = self.services.values_mut();
        for service in entries.flat_map(|entry| &mut entry.service) {
            service.update_owner(&self.winners, &mut self.election);
        }
        for key in affected {
            self.process(&key);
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
