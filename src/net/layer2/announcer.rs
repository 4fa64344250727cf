//! Executes the speaker's commands, sends gratuitous packets and detects conflicts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use ferrolb_protocols::interface::Interface;
use ferrolb_protocols::layer2::conflict::{self, Conflicts};
use ferrolb_protocols::layer2::gratuitous::{GratuitousScheduler, Packet, PacketKind};
use ferrolb_protocols::layer2::interfaces::{foreign_addresses, host_problems};
use ferrolb_protocols::layer2::{Command, Counters, MacAddr, Problem, Protocol, ResponderId};
use ipnet::IpNet;
use regex::RegexSet;

use super::groups::Groups;
use super::listeners::Listeners;
use super::{Input, Interfaces, QUEUE, Shared, sys};

mod selection;
mod spare_ports;

/// The delay between a change and the search for problems, because changes come in groups.
const CHECK_DELAY: Duration = Duration::from_millis(200);

const SOCKET_RETRY: Duration = Duration::from_secs(1);

const IDLE: Duration = Duration::from_secs(3600);

#[derive(Debug)]
pub(super) struct Announcer {
    shared: Arc<Shared>,
    listeners: Listeners,
    interfaces: Vec<Interface>,
    /// Names of the interfaces to use, from the command line and from the configuration; empty: all.
    allowed: [Vec<String>; 2],
    excluded: RegexSet,
    /// Whether missing interfaces in `allowed` were logged.
    missing_logged: bool,
    /// See [`ferrolb_protocols::layer2::interfaces::networks`].
    networks: BTreeMap<u32, BTreeSet<IpNet>>,
    /// See [`ferrolb_protocols::layer2::interfaces::without_carrier`].
    without_carrier: Vec<Problem>,
    /// See [`super::dropped::find`].
    dropped: Vec<Problem>,
    /// See [`Command::Elsewhere`].
    elsewhere: BTreeSet<IpAddr>,
    /// The last known subnets of each interface: systemd-networkd and NetworkManager remove the addresses when the link is lost.
    last_networks: BTreeMap<u32, BTreeSet<IpNet>>,
    /// The carriers of the ports of bonds, by the index of the port.
    bond_ports: BTreeMap<u32, Option<u32>>,
    gratuitous: GratuitousScheduler,
    groups: Groups,
    /// The interfaces that the user has listed by name. Such an interface may lead to a switch even if it looks like one of the CNI plugin.
    named: BTreeSet<String>,
    /// See [`Command::UseSparePorts`].
    used_spare_ports: Option<BTreeSet<String>>,
    /// The conflict detection. It is `None` while this node hands over its IPs, because other nodes may then claim them.
    conflicts: Option<Conflicts>,
    check_at: Option<Instant>,
}

impl Announcer {
    pub(super) fn new(
        shared: Arc<Shared>,
        listeners: Listeners,
        only: Vec<String>,
        excluded: RegexSet,
    ) -> Self {
        Self {
            interfaces: Vec::new(),
            named: only.iter().cloned().collect(),
            used_spare_ports: Some(BTreeSet::new()),
            allowed: [only, Vec::new()],
            excluded,
            missing_logged: false,
            networks: BTreeMap::new(),
            without_carrier: Vec::new(),
            dropped: Vec::new(),
            elsewhere: BTreeSet::new(),
            last_networks: BTreeMap::new(),
            bond_ports: BTreeMap::new(),
            gratuitous: GratuitousScheduler::new(Instant::now()),
            groups: Groups::default(),
            conflicts: Some(Conflicts::default()),
            check_at: None,
            shared,
            listeners,
        }
    }

    /// Runs until [`Input::Stop`].
    pub(super) fn run(mut self, inputs: &Receiver<Input>) {
        sys::use_short_time_slices();
        loop {
            let deadline = self.next_deadline();
            let wait = deadline.map_or(IDLE, |at| at.saturating_duration_since(Instant::now()));
            let first = match inputs.recv_timeout(wait) {
                Ok(input) => Some(input),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let now = Instant::now();
            // Addresses that are announced together are sent together.
            for input in first.into_iter().chain(inputs.try_iter().take(QUEUE)) {
                match input {
                    Input::Command(command) => self.command(now, command),
                    Input::Interfaces(Ok(interfaces)) => {
                        let addresses =
                            interfaces.iter().flat_map(|interface| &interface.addresses);
                        let addresses = addresses.map(|address| address.net.addr()).collect();
                        self.shared.state().on_host = addresses;
                        self.interfaces = interfaces;
                        self.shared.interfaces.send_replace(());
                        self.update_responders(now);
                        self.check_soon(now);
                    }
                    Input::Interfaces(Err(error)) => {
                        tracing::error!(
                            op = "getInterfaces",
                            %error,
                            "cannot list network interfaces, keeping the last list"
                        );
                    }
                    Input::Claim(ip, responder, mac) => self.claim(now, ip, responder, mac),
                    Input::Dropped(problems) if problems == self.dropped => {}
                    Input::Dropped(problems) => {
                        self.dropped = problems;
                        self.check_soon(now);
                    }
                    Input::Stop => return,
                }
            }
            self.work(now);
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        [
            self.gratuitous.next_deadline(),
            self.conflicts.as_ref().and_then(Conflicts::next_deadline),
            self.check_at,
            self.groups.next_deadline(Instant::now()),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    fn command(&mut self, now: Instant, command: Command) {
        match command {
            Command::Announce(ip) => self.announce(now, ip, Interfaces::default()),
            Command::AnnounceOn(ip, interfaces) => self.announce(now, ip, interfaces),
            Command::Withdraw(ip) => {
                if self.shared.set_announced(ip, None).is_some() {
                    self.gratuitous.withdraw(ip);
                    if let IpAddr::V6(ip) = ip {
                        self.groups.withdraw(ip);
                    }
                    if let Some(conflicts) = &mut self.conflicts {
                        conflicts.withdraw(ip);
                    }
                    self.check_soon(now);
                }
            }
            Command::AnnounceAgain => self.gratuitous.announce_again(now),
            Command::UseInterfaces(names) => {
                self.named.extend(names.iter().cloned());
                self.allowed[1] = names;
                self.missing_logged = false;
                self.update_responders(now);
                self.check_soon(now);
            }
            Command::UseSparePorts(names) => {
                self.used_spare_ports = names;
                self.update_responders(now);
                self.check_soon(now);
            }
            Command::RefreshEvery(interval) => self.gratuitous.refresh_every(now, interval),
            Command::AnswerPing(is_enabled) => {
                self.shared.state().answers_ping = is_enabled;
                self.update_listeners(now);
            }
            Command::RestrictPing(ip, subnets) => {
                let clients = &mut self.shared.state().ping_clients;
                match subnets {
                    Some(subnets) => clients.insert(ip, subnets),
                    None => clients.remove(&ip),
                };
            }
            Command::Routed(addresses) => {
                self.shared.state().routed = addresses;
                self.update_listeners(now);
            }
            Command::Elsewhere(addresses) => {
                self.elsewhere = addresses;
                self.check_soon(now);
            }
            Command::Leave => {
                self.gratuitous = GratuitousScheduler::new(now);
                self.conflicts = None;
                self.listeners.ignore_claims();
            }
        }
    }

    fn announce(&mut self, now: Instant, ip: IpAddr, interfaces: Interfaces) {
        if !interfaces.iter().all(|name| self.named.contains(name)) {
            self.named.extend(interfaces.iter().cloned());
            self.update_responders(now);
        }
        // The sockets must be open before a gratuitous packet draws clients here. The next check reports a failure, and retries.
        let messages = self.shared.state().messages_for(Protocol::of(ip));
        let _ = self.listeners.add(&messages);
        match self.shared.set_announced(ip, Some(interfaces.clone())) {
            Some(before) if before == interfaces => return,
            // The neighbours on other interfaces have to learn the address.
            Some(_) => self.gratuitous.withdraw(ip),
            None => {
                if let IpAddr::V6(ip) = ip {
                    self.groups.announce(ip);
                }
            }
        }
        self.gratuitous.announce(now, ip);
        self.check_soon(now);
    }

    fn check_soon(&mut self, now: Instant) {
        self.check_at.get_or_insert(now + CHECK_DELAY);
    }

    fn update_listeners(&mut self, now: Instant) {
        let wanted = self.shared.state().messages();
        if let Err(error) = self.listeners.set(wanted) {
            tracing::error!(op = "openPacketSocket", %error, "cannot open a packet socket for NDP or ping, retrying");
            self.check_at.get_or_insert(now + SOCKET_RETRY);
        }
    }

    fn update_groups(&mut self) {
        let state = self.shared.state();
        let ids = state.responders.keys();
        let ids = ids.filter(|id| id.protocol == Protocol::Ndp);
        let mut interfaces: BTreeSet<u32> = ids.map(|id| id.interface).collect();
        drop(state);
        for interface in self
            .interfaces
            .iter()
            .filter(|interface| interface.is_of_pod())
        {
            if !self.named.contains(&interface.name) {
                interfaces.remove(&interface.index);
            }
        }
        self.groups.set_interfaces(interfaces);
    }

    fn claim(&mut self, now: Instant, ip: IpAddr, responder: ResponderId, mac: MacAddr) {
        let Some(interface) = self
            .shared
            .responder(responder)
            .map(|responder| responder.name.clone())
        else {
            return;
        };
        self.gratuitous.claim(now, ip);
        if let Some(conflicts) = &mut self.conflicts
            // The IP may have been withdrawn.
            && self.shared.count(ip, &interface, |_| {})
            && conflicts.claim(now, ip, responder, mac)
        {
            self.shared
                .count(ip, &interface, |counters| counters.conflicts += 1);
            self.check_soon(now);
        }
    }

    fn work(&mut self, now: Instant) {
        while let Some(packet) = self.gratuitous.poll(now) {
            self.send(packet);
        }
        let outputs = self.conflicts.as_mut().map(|conflicts| conflicts.poll(now));
        for output in outputs.into_iter().flatten() {
            match output {
                conflict::Output::Probe(ip, responder) => {
                    let kind = PacketKind::Probe;
                    self.send(Packet {
                        kind,
                        responder,
                        ip,
                    });
                }
                conflict::Output::Resolved => self.check_soon(now),
                conflict::Output::Announce(ip) => self.gratuitous.repeat(now, ip),
            }
        }
        if let Err(error) = self.groups.work(now)
            // The interface is gone.
            && error.raw_os_error() != Some(libc::ENODEV)
        {
            tracing::warn!(
                op = "joinGroup",
                %error,
                "cannot join multicast groups, IPv6 solicitations may not arrive, retrying"
            );
        }
        if self.check_at.is_some_and(|at| at <= now) {
            self.check_at = None;
            self.update_listeners(now);
            self.check();
        }
    }

    /// Sends a gratuitous packet. If that fails, the next round sends it again.
    fn send(&self, packet: Packet) {
        if let Some(responder) = self.shared.responder(packet.responder)
            && self.shared.count(packet.ip, &responder.name, |_| {})
            && (packet.kind == PacketKind::Probe || !responder.silence.covers_gratuitous(packet.ip))
            && let frame = packet.encode(responder.mac)
            && self
                .shared
                .send(packet.responder, &responder, &frame)
                .is_ok()
            && packet.kind != PacketKind::Probe
        {
            let count = |counters: &mut Counters| counters.gratuitous_sent += 1;
            self.shared.count(packet.ip, &responder.name, count);
        }
    }

    /// Publishes the current problems.
    fn check(&mut self) {
        let state = self.shared.state();
        let is_announced = |ip: &IpAddr| {
            state
                .addresses
                .get(ip)
                .is_some_and(|address| address.interfaces.is_some())
        };
        let mut problems = host_problems(&self.interfaces, is_announced, &self.elsewhere);
        let dropped = self.dropped.iter();
        problems.extend(
            dropped
                .filter(|problem| problem.address().iter().all(is_announced))
                .filter(|problem| !spare_ports::has_ended(problem, &state))
                .cloned(),
        );
        drop(state);
        problems.extend(foreign_addresses(&self.interfaces, &self.elsewhere));
        problems.extend_from_slice(&self.without_carrier);
        let conflicts = self.conflicts.iter().flat_map(Conflicts::iter);
        problems.extend(conflicts.filter_map(|(address, responder, mac)| {
            let interface = self.shared.responder(responder)?.name.clone();
            Some(Problem::AddressConflict {
                address,
                mac,
                interface,
            })
        }));
        let set = |known: &mut Vec<Problem>| std::mem::replace(known, problems) != *known;
        self.shared.problems.send_if_modified(set);
    }
}
