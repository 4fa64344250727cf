//! What the network carries: memberlist's packets, routes and BFD.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_protocols::bgp::session::{connect_timeout, received};
use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::layer2::client::Outcome;
use ferrolb_protocols::layer2::interfaces::{Link, LocalNetwork};
use ferrolb_protocols::memberlist::{
    Input, Memberlist, Message, Name, Output, Status, decode_datagram,
};
use ferrolb_protocols::{bfd, bgp};
use ipnet::IpNet;

use super::{
    ASNS, BFD, CLIENTS_V6, DISTANT_ADDRESS, Event, Host, INTERFACE, INTERFACE_INDEX, OTHER_ROUTERS,
    PORT, Port, ROUTER, Route, State, address, node_at, now,
};
use crate::model::invariants::UNKNOWN_NODE;
use crate::model::node_name;
use ferrolb::net::memberlist;

/// The MAC address of the host with this IP.
pub(crate) fn mac_of(ip: IpAddr) -> MacAddr {
    let IpAddr::V4(ip) = ip else {
        unreachable!("all hosts have IPv4 addresses");
    };
    let [a, b, c, d] = ip.octets();
    MacAddr(2, 0, a, b, c, d)
}

impl State {
    pub(super) fn log(&self, node: usize, line: impl FnOnce() -> String) {
        self.api.log(|| format!("{}: {}", node_name(node), line()));
    }

    pub(super) fn violate(&mut self, violation: String) {
        if self.violation.is_none() {
            self.api.log(|| format!("VIOLATION {violation}"));
            self.violation = Some(violation);
        }
    }

    pub(super) fn has_handover(&self) -> bool {
        !self.is_manifest_of_metallb && self.conditions.has_gossip()
    }

    /// Whether the speaker on a node counts another one as a member.
    pub(super) fn has_member(&self, node: usize, other: usize) -> bool {
        let status = self.hosts[node].status.borrow();
        member_names(&status).any(|name| **name == node_name(other))
    }

    pub(super) fn local_network(&self, node: usize) -> LocalNetwork {
        let is_distant = self.conditions.is_distant(node);
        let own = if is_distant {
            DISTANT_ADDRESS.into()
        } else {
            IpNet::new(address(node), self.site.network.prefix_len()).unwrap()
        };
        let link = Link {
            index: INTERFACE_INDEX,
            has_carrier: self.unplugged != Some(node),
        };
        LocalNetwork {
            addresses: [(own, mac_of(own.addr()))].into(),
            subnets: [(INTERFACE.to_owned(), self.subnets(node))].into(),
            links: [(own, link)].into(),
            gateways: self
                .site
                .gateway
                .into_iter()
                .filter(|_| !is_distant)
                .collect(),
            has_ipvs: self.site.has_ipvs,
            ..LocalNetwork::default()
        }
    }

    /// The subnets of a node's interface, also while that has no carrier.
    fn subnets(&self, node: usize) -> BTreeSet<IpNet> {
        if self.conditions.is_distant(node) {
            [DISTANT_ADDRESS.trunc().into()].into()
        } else {
            [self.site.network.into(), CLIENTS_V6.into()].into()
        }
    }

    pub(super) fn networks(&self, node: usize) -> BTreeSet<IpNet> {
        let is_plugged = self.unplugged != Some(node);
        self.subnets(node)
            .into_iter()
            .filter(|_| is_plugged)
            .collect()
    }

    pub(super) fn publish_networks(&self) {
        for (node, host) in self.hosts.iter().enumerate() {
            host.networks.send_replace(self.networks(node));
            host.local_network.send_replace(self.local_network(node));
        }
    }

    pub(super) fn owners(&self, ip: IpAddr) -> Vec<usize> {
        let hosts = self.hosts.iter().enumerate();
        hosts
            .filter(|(_, host)| !host.faults.is_cut && !host.is_silent && host.layer2.contains(&ip))
            .map(|(node, _)| node)
            .filter(|node| self.is_reachable(*node))
            .collect()
    }

    /// Records an announcement of the gateway's IP, or of that of another live node.
    pub(super) fn check_protected_ips(&mut self, node: usize, ip: IpAddr) {
        let is_victim = |other| other != node && address(other) == ip && self.reaches(node, other);
        let has_victim = (0..self.hosts.len()).any(is_victim);
        let is_unknown = self.conditions.has_closed_port() && self.conditions.allows(UNKNOWN_NODE);
        if has_victim && is_unknown {
            self.tally.excuse_ip(UNKNOWN_NODE);
        } else if has_victim || self.site.gateway == Some(ip) {
            self.hijacked.insert(ip);
        }
    }

    pub(super) fn set_cut(&mut self, node: usize, is_cut: bool) {
        self.log(node, || format!("is partitioned: {is_cut}"));
        self.hosts[node].faults.is_cut = is_cut;
        self.node_changed(node);
        for ip in self.hosts[node].layer2.clone() {
            self.repeat_gratuitous(ip);
        }
        self.schedule(now() + BFD, node, Event::Bfd(self.hosts[node].life));
        self.update_gaps();
    }

    pub(super) fn announce_again(&mut self, node: usize) {
        for ip in self.hosts[node].layer2.clone() {
            self.send_gratuitous(node, ip);
        }
    }

    /// Whether a client on a node can connect to an address.
    pub(super) fn test(&mut self, node: usize, ip: IpAddr) -> Outcome {
        if !self
            .networks(node)
            .iter()
            .any(|subnet| subnet.contains(&ip))
        {
            Outcome::NotTested
        } else if self.hosts[node].faults.is_cut || self.owners(ip).is_empty() {
            Outcome::NoNeighbour
        } else if self.site.has_unreachable_pods && self.random.index(2) == 0 {
            Outcome::NoConnection
        } else {
            self.site.connection
        }
    }

    pub(super) fn routes(&self, ip: IpAddr) -> Vec<usize> {
        let hosts = self.hosts.iter().enumerate();
        hosts
            .filter(|(_, host)| host.routes_to_router(ip).next().is_some())
            .map(|(node, _)| node)
            .collect()
    }

    /// Whether packets to an address arrive: a router also uses the route of a node that is cut off.
    pub(super) fn update_gaps(&mut self) {
        self.exchange_packets();
        let all = self
            .hosts
            .iter()
            .flat_map(|host| host.layer2.iter().chain(host.routes.keys()));
        let all: BTreeSet<IpAddr> = all.chain(self.gaps.keys()).copied().collect();
        let now = now();
        for ip in all {
            let routes = self.routes(ip);
            let is_reachable = !self.owners(ip).is_empty()
                || !routes.is_empty() && routes.iter().all(|node| !self.hosts[*node].faults.is_cut);
            let (since, longest) = self.gaps.entry(ip).or_default();
            match (is_reachable, *since) {
                (true, Some(begun)) => {
                    *longest = (*longest).max(now - begun);
                    *since = None;
                }
                (false, None) => *since = Some(now),
                _ => {}
            }
        }
    }

    pub(super) fn bgp(&mut self, node: usize, command: bgp::Command) {
        let host = &mut self.hosts[node];
        let life = host.life;
        match command {
            bgp::Command::SetPeer(id, params) => {
                if host.peers.get(&id) != Some(&params) {
                    host.peers.insert(id, params);
                    host.closed_sessions += usize::from(host.sessions.remove(&id).is_some());
                    let delay = Duration::from_millis(50);
                    self.schedule(now() + delay, node, Event::BgpUp(life, id));
                }
            }
            bgp::Command::RemovePeer(id) => {
                host.peers.remove(&id);
                host.closed_sessions += usize::from(host.sessions.remove(&id).is_some());
                host.report_bgp(bgp::Report::Closed(id));
            }
            bgp::Command::SetRoute(prefix, Some(attributes)) => {
                host.routes.insert(prefix.addr(), Route::All(attributes));
            }
            bgp::Command::SetRoute(prefix, None) => drop(host.routes.remove(&prefix.addr())),
            bgp::Command::SetRouteByPeer(prefix, peers) => {
                host.routes.insert(prefix.addr(), Route::ByPeer(peers));
            }
            bgp::Command::BfdDown(id) => {
                host.sessions.remove(&id);
                host.report_bgp(bgp::Report::Down(id, "BFD session down".into()));
            }
            bgp::Command::BfdUp(id) => {
                self.schedule(
                    now() + Duration::from_millis(50),
                    node,
                    Event::BgpUp(life, id),
                );
            }
            bgp::Command::Shutdown { .. } => {
                host.peers.clear();
                host.sessions.clear();
            }
        }
    }

    pub(super) fn bfd(&mut self, node: usize, command: bfd::Command) {
        let host = &mut self.hosts[node];
        let life = host.life;
        match command {
            bfd::Command::SetSession(peer, _) => {
                if host.bfd.insert(peer) {
                    self.schedule(now() + BFD, node, Event::Bfd(life));
                }
            }
            bfd::Command::RemoveSession(peer) => drop(host.bfd.remove(&peer)),
        }
    }

    pub(super) fn schedule(&mut self, at: Instant, node: usize, event: Event) {
        self.scheduled += 1;
        self.events.push(Reverse((at, self.scheduled, node, event)));
    }

    pub(super) fn run(&mut self) {
        let now = now();
        while let Some(Reverse((at, ..))) = self.events.peek()
            && *at <= now
            && let Some(Reverse((_, _, node, event))) = self.events.pop()
        {
            self.deliver(node, event);
        }
    }

    fn deliver(&mut self, node: usize, event: Event) {
        let now = now();
        let host = &mut self.hosts[node];
        match event {
            Event::BgpUp(life, id) => {
                if life != host.life || host.faults.is_cut {
                    return;
                }
                let Some(params) = host.peers.get(&id).cloned() else {
                    return;
                };
                if let Some(reason) = refusal(&params, &self.password) {
                    host.sessions.remove(&id);
                    host.report_bgp(bgp::Report::Down(id, reason));
                    self.schedule(now + RETRY, node, Event::BgpUp(life, id));
                } else if let Entry::Vacant(entry) = host.sessions.entry(id) {
                    let families = bgp::Families {
                        ipv4: true,
                        ipv6: params.is_dual_stack,
                    };
                    entry.insert(families);
                    host.report_bgp(bgp::Report::Up(id, families));
                    self.update_gaps();
                }
                return;
            }
            Event::Bfd(life) => {
                if life == host.life {
                    if host.faults.is_cut {
                        host.sessions.clear();
                    }
                    for peer in host.bfd.clone() {
                        let reason = bfd::Reason::DetectionTimeExpired;
                        let report = if host.faults.is_cut {
                            bfd::Report::Down(peer, reason)
                        } else if !self.site.has_bfd {
                            bfd::Report::Down(peer, bfd::Reason::NeighborAdminDown)
                        } else {
                            bfd::Report::Up(peer)
                        };
                        let _ = host
                            .bfd_reports
                            .as_ref()
                            .map(|reports| reports.send(report));
                    }
                    self.update_gaps();
                }
                return;
            }
            Event::Tickle => return self.exchange_packets(),
            _ => {}
        }
        let Some(list) = &mut host.list else {
            return;
        };
        match event {
            Event::Timer => {
                host.timer = None;
                if list.next_deadline().is_some_and(|at| at <= now) {
                    list.handle(now, Input::Tick);
                }
            }
            Event::Datagram(from, bytes) => {
                let messages = decode_datagram(&bytes, None);
                let messages = messages.into_iter().map(Result::unwrap).collect();
                let from = SocketAddr::new(self.conditions.address(from), PORT);
                list.handle(now, Input::Datagram { from, messages });
            }
            Event::Request(from, life, bytes) => {
                let request = decode_datagram(&bytes, None).remove(0).unwrap();
                let reply = list.answer(now, request).map(|reply| reply.encode());
                if let Some(delay) = self.passes(node, from) {
                    self.schedule(now + delay, from, Event::Reply(node, life, reply));
                }
            }
            Event::Reply(_, life, _) if life != host.life => {}
            Event::Reply(with, _, answer) => {
                let with = SocketAddr::new(self.conditions.address(with), PORT);
                let answer = answer.map(|bytes| decode_datagram(&bytes, None).remove(0).unwrap());
                let input = match answer {
                    Some(Message::Ack { seq_no }) => Input::StreamAck { seq_no },
                    Some(Message::PushPull { nodes, .. }) => Input::PushPulled {
                        with,
                        result: Ok(nodes),
                    },
                    _ => Input::PushPulled {
                        with,
                        result: Err("timeout".to_owned()),
                    },
                };
                list.handle(now, input);
            }
            Event::KernelReply(from) => {
                list.handle(now, Input::KernelReplied(node_name(from).into()));
            }
            Event::NeighbourReply(from) => {
                list.handle(now, Input::NeighbourReplied(node_name(from).into()));
            }
            Event::KernelSilence(of) => list.handle(now, Input::KernelSilent(node_name(of).into())),
            Event::BgpUp(..) | Event::Bfd(_) | Event::Tickle => {}
        }
        self.drain(node);
    }

    pub(super) fn input(&mut self, node: usize, input: Input) {
        if let Some(list) = &mut self.hosts[node].list {
            list.handle(now(), input);
            self.drain(node);
        }
    }

    /// Carries out what memberlist asks for.
    fn drain(&mut self, node: usize) {
        let now = now();
        loop {
            let host = &mut self.hosts[node];
            let Some(output) = host.list.as_mut().and_then(Memberlist::poll_output) else {
                break;
            };
            match output {
                Output::Send { to, packet } => {
                    let to = node_at(to);
                    let is_lost = self.random.index(1000) < self.loss;
                    if is_lost {
                        self.log(node, || format!("datagram to {to} is lost"));
                    } else if let Some(delay) = self.passes(node, to) {
                        self.schedule(now + delay, to, Event::Datagram(node, packet));
                    }
                }
                Output::Dial {
                    to,
                    request,
                    deadline,
                } => {
                    let (to, life) = (node_at(to), host.life);
                    if let Some(delay) = self.passes(node, to)
                        && self.hosts[to].list.is_some()
                    {
                        let request = request.encode();
                        self.schedule(now + delay, to, Event::Request(node, life, request));
                    } else if matches!(request, Message::PushPull { .. }) {
                        self.schedule(deadline, node, Event::Reply(to, life, None));
                    }
                }
                Output::ProbeKernel { ip, macs, .. } => {
                    let other = node_at(SocketAddr::new(ip, PORT));
                    let faults = &self.hosts[other].faults;
                    let is_closed = faults.is_closed(Port::Ping) && faults.is_closed(Port::Kubelet)
                        || self.hosts[node].faults.drops_ip_packets;
                    let round_trip = 2 * faults.delay;
                    let is_reached = self.reaches(node, other);
                    if is_reached && !is_closed {
                        self.schedule(now + round_trip, node, Event::KernelReply(other));
                    }
                    let has_arp_reply = self.site.has_arp_suppression
                        || is_reached && round_trip < NEIGHBOUR_TIMEOUT;
                    let result = match has_arp_reply && macs.contains(&mac_of(ip)) {
                        true => Event::NeighbourReply(other),
                        false => Event::KernelSilence(other),
                    };
                    self.schedule(now + KERNEL_TIMEOUT, node, result);
                }
                Output::Revived => host.revivals.send_replace(()),
                Output::Status(status) => {
                    let members = host.list.as_ref().map(memberlist::hosts);
                    host.members.send_replace(members.unwrap_or_default());
                    let before = host.status.send_replace(status.clone());
                    if !member_names(&before).eq(member_names(&status)) {
                        host.past.members_changed_at = Some(now);
                        self.log(node, || {
                            format!("members {:?}", Vec::from_iter(member_names(&status)))
                        });
                    }
                }
                Output::Left => drop(host.left.send_replace(true)),
            }
        }
        let host = &mut self.hosts[node];
        let deadline = host.list.as_ref().and_then(Memberlist::next_deadline);
        if let Some(deadline) = deadline
            && host.timer.is_none_or(|timer| deadline < timer)
        {
            host.timer = Some(deadline);
            self.schedule(deadline, node, Event::Timer);
        }
    }

    pub(super) fn reaches(&self, from: usize, to: usize) -> bool {
        to < self.hosts.len() && !self.hosts[from].faults.is_cut && !self.hosts[to].faults.is_cut
    }

    /// Whether a packet of memberlist arrives, and after which delay.
    fn passes(&mut self, from: usize, to: usize) -> Option<Duration> {
        if !self.reaches(from, to) {
            return None;
        }
        let hosts = [from, to].map(|node| &self.hosts[node].faults);
        let is_closed = hosts.iter().any(|host| host.is_closed(Port::Gossip));
        let delay = hosts[0].delay + hosts[1].delay;
        (!is_closed).then(|| delay + self.random.within(Duration::from_millis(1)))
    }
}

fn member_names(status: &Status) -> impl Iterator<Item = &Name> {
    let members = match status {
        Status::Members(members) => Some(members.keys()),
        Status::Joining | Status::Isolated => None,
    };
    members.into_iter().flatten()
}

impl Host {
    /// The attributes of its routes to an address that the router has.
    pub(super) fn routes_to_router(
        &self,
        ip: IpAddr,
    ) -> impl Iterator<Item = &Arc<bgp::Attributes>> {
        let sessions = self.sessions.iter().filter(move |(id, families)| {
            families.contains(ip) && self.peers[id].peer_address == ROUTER
        });
        let route = self.routes.get(&ip);
        sessions.filter_map(move |(id, _)| route?.to(*id))
    }

    fn report_bgp(&self, report: bgp::Report) {
        let _ = self
            .bgp_reports
            .as_ref()
            .map(|reports| reports.send(report));
    }
}

/// As in `net::liveness`.
const KERNEL_TIMEOUT: Duration = Duration::from_millis(150);
const NEIGHBOUR_TIMEOUT: Duration = Duration::from_millis(100);

/// How often a speaker tries to connect to a router that refuses it.
const RETRY: Duration = Duration::from_secs(10);

/// Why there is no session with a peer, in the words of the real sessions.
fn refusal(params: &bgp::Params, password: &str) -> Option<bgp::SessionError> {
    let is_other = matches!(params.peer_address, IpAddr::V4(ip) if OTHER_ROUTERS.contains(&ip));
    let [router, neighbour] = ASNS;
    let wrong = |received, expected| bgp::wire::Error::PeerAs { received, expected };
    if is_other {
        None
    } else if params.peer_address != ROUTER || *params.password.0 != *password {
        Some(connect_timeout(params))
    } else if params.peer_port != 179 {
        let text = format!(
            "cannot connect to {}: Connection refused (os error 111)",
            params.key()
        );
        Some(bgp::SessionError::new(bgp::Cause::Refused, text))
    } else if params.my_asn != neighbour {
        let answer = wrong(params.my_asn, neighbour).notification(&[]);
        Some(received(params, &answer))
    } else if ![router, 0].contains(&params.peer_asn) {
        Some((&wrong(router, params.peer_asn)).into())
    } else {
        None
    }
}
