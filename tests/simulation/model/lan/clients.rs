//! The clients of the layer 2 IPs, and what they experience.
//!
//! The clients are as unlucky as possible: after every change of the network, one of each kind opens a connection to each IP, and packets
//! flow on every open connection that is not idle. Clients reconnect after an error, and have no timeout or keepalive.
//!
//! [`losses`](super::losses), [`stalls`](super::stalls) and [`owners`](super::owners) judge what happens here.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::kernel::Fate;
use super::owners::Outage;
use super::sample::Sample;
use super::stalls::Stall;
use super::{Lan, State, now};
use crate::model::invariants::{
    Client, Exception, Experience, HOLDER_CRASHES, LONG_ABSENCE, POD_UNLISTED, SILENT_READER,
    SILENT_UPLINK, SOURCE_GUARD,
};

/// As in `layer2::gratuitous`.
const REPETITIONS: Duration = Duration::from_millis(4400);

/// How often a subscriber gets a message.
const MESSAGE_INTERVAL: Duration = Duration::from_secs(20);

/// Clients begin to use a new IP this long after all speakers know its pool. With the first pool, speakers announce before they have activated handover.
const FIRST_USE: Duration = Duration::from_secs(2);

/// Stands for all connections of this kind, which fare alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Connection {
    pub(super) ip: IpAddr,
    pub(super) client: Client,
    /// The node with the conntrack entry. `None`: the entry is gone.
    pub(super) node: Option<usize>,
    /// The pod, if the Service has the policy `Local`. The pods of other Services never exit.
    pub(super) pod: Option<IpAddr>,
}

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// When the first of these connections was opened.
    pub(super) opened_at: Option<Instant>,
    pub(super) stall: Option<Stall>,
    /// The nodes with the entry of a closed connection from the same port, which drop the packets of this one, and when it closed.
    pub(super) captured_by: BTreeMap<usize, Instant>,
    /// Whether the IP has been on another node since the last of these connections was opened.
    pub(super) has_moved: bool,
    /// Why the conntrack entry may be gone.
    pub(super) ended_by: Option<Exception>,
    /// Why a client that only reads may not learn of that.
    pub(super) why_untold: Option<Exception>,
    /// When tickle ACKs are due, each with its node and the life of the speaker there.
    pub(super) tickles: Vec<(Instant, usize, u32)>,
    /// When the client last sent a packet.
    sent_at: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Clients {
    /// The node whose gratuitous ARP came last. Entries never expire, so that a missing announcement shows.
    pub(super) neighbours: BTreeMap<IpAddr, usize>,
    first_announced: BTreeMap<IpAddr, Instant>,
    /// When each node last began to send gratuitous ARP for an IP.
    gratuitous: BTreeMap<(IpAddr, usize), Instant>,
    pub(super) open: BTreeMap<Connection, Progress>,
    pub(super) sample: Sample,
    /// When each IP last moved, or its pods or the devices that use it changed.
    changed_at: BTreeMap<IpAddr, Instant>,
    /// The IPs that are unserved, and up to when that time has been counted.
    pub(super) unserved_at: BTreeMap<IpAddr, Instant>,
    pub(super) outages: BTreeMap<IpAddr, Outage>,
    pub(super) experience: BTreeMap<IpAddr, Experience>,
}

impl Clients {
    pub(super) fn has_used(&self, ip: IpAddr) -> bool {
        self.neighbours.contains_key(&ip)
    }

    pub(super) fn ip_changed(&mut self, ip: IpAddr) {
        self.changed_at.insert(ip, now());
    }

    pub(super) fn changed_at(&self, ip: IpAddr) -> Option<Instant> {
        self.changed_at.get(&ip).copied()
    }

    /// Takes the conntrack entry from a connection. Its client does not notice that by itself.
    pub(super) fn forget(
        &mut self,
        connection: Connection,
        ended_by: Option<Exception>,
    ) -> &mut Progress {
        let mut progress = self.open.remove(&connection).unwrap();
        progress.ended_by = ended_by;
        let without_entry = Connection {
            node: None,
            ..connection
        };
        // This connection displaces an earlier one without an entry, whose hanging reader must not get the new tickles.
        let displaces_hang = self.open.get(&without_entry).is_some_and(|earlier| {
            connection.client.only_reads() && earlier.stall.is_some() && earlier.tickles.is_empty()
        });
        if displaces_hang {
            self.sample.replace(&without_entry, None);
        }
        self.sample.replace(&connection, Some(without_entry));
        self.open
            .entry(without_entry)
            .insert_entry(progress)
            .into_mut()
    }

    pub(super) fn through(&self, node: usize) -> Vec<Connection> {
        let all = self.open.keys().copied();
        all.filter(|connection| connection.node == Some(node))
            .collect()
    }
}

impl State {
    pub(super) fn has_link_to_clients(&self, node: usize) -> bool {
        self.unplugged != Some(node) && !self.conditions.is_distant(node)
    }

    pub(super) fn is_reachable(&self, node: usize) -> bool {
        let faults = &self.hosts[node].faults;
        !faults.is_cut && !faults.is_blocked && self.has_link_to_clients(node)
    }

    pub(super) fn works(&self, node: usize) -> bool {
        self.is_reachable(node) && !self.hosts[node].faults.is_frozen
    }

    /// Whether kube-proxy on a node has a pod for a packet to an IP. Otherwise it drops the packet.
    pub(super) fn serves(&self, node: usize, ip: IpAddr) -> bool {
        let pods = self.pods.serving.get(&ip);
        let faults = &self.hosts[node].faults;
        faults.forwards_after_boot != Some(false)
            && !faults.is_frozen
            && pods.is_none_or(|pods| pods.contains_key(&node))
    }

    pub(super) fn is_served_by(&self, node: usize, ip: IpAddr) -> bool {
        self.is_reachable(node) && self.serves(node, ip)
    }

    /// The uplink of a node forwards again, which the node does not notice. If it has lost all gratuitous ARP for an IP, only the expiry of
    /// their entries brings the clients there.
    pub(super) fn expire_outdated_neighbours(&mut self, node: usize, blocked_at: Instant) {
        for ip in self.hosts[node].layer2.clone() {
            self.repeat_gratuitous(ip);
            let is_outdated = self
                .clients
                .neighbours
                .get(&ip)
                .is_some_and(|other| *other != node);
            let has_moved_meanwhile = self.clients.changed_at(ip) >= Some(blocked_at);
            // The clients forget the IP of a deleted Service, also if the next Service gets it before the speaker has withdrawn it.
            let sent_at = self.clients.gratuitous.get(&(ip, node));
            let was_lost = sent_at.is_some_and(|at| *at + REPETITIONS >= blocked_at);
            if is_outdated && (was_lost || has_moved_meanwhile) && self.owners(ip) == [node] {
                self.tally.excuse_ip(SILENT_UPLINK);
                self.follow_neighbour(ip, node);
            }
        }
    }

    /// After the owners of an IP have changed, the last word is that of an owner whose gratuitous ARP is still being repeated.
    pub(super) fn repeat_gratuitous(&mut self, ip: IpAddr) {
        for owner in self.owners(ip) {
            let sent_at = self.clients.gratuitous.get(&(ip, owner));
            if sent_at.is_some_and(|at| now() < *at + REPETITIONS) {
                self.set_neighbour(ip, owner);
            }
        }
    }

    pub(super) fn send_gratuitous(&mut self, node: usize, ip: IpAddr) {
        // A repetition can arrive although the first packet is lost.
        self.clients.gratuitous.insert((ip, node), now());
        if self.is_reachable(node) {
            self.set_neighbour(ip, node);
        }
    }

    fn set_neighbour(&mut self, ip: IpAddr, node: usize) {
        let before = self.clients.neighbours.get(&ip).copied();
        if before == Some(node) {
            return;
        }
        let first_announced = *self.clients.first_announced.entry(ip).or_insert_with(now);
        self.follow_neighbour(ip, node);
        if let Some(before) = before
            && now() >= first_announced + FIRST_USE
        {
            self.check_move(ip, before, node);
        }
    }

    pub(super) fn follow_neighbour(&mut self, ip: IpAddr, node: usize) {
        self.clients.neighbours.insert(ip, node);
        self.clients.ip_changed(ip);
        for (connection, progress) in &mut self.clients.open {
            if connection.ip == ip && !std::mem::replace(&mut progress.has_moved, true) {
                self.tally.moved_connections += 1;
            }
        }
    }

    pub(super) fn exchange_packets(&mut self) {
        self.follow_fitness();
        self.follow_past();
        self.use_connections(false);
        self.open_connections();
    }

    pub(super) fn has_no_pool(&self, node: usize) -> bool {
        let subnets = self.hosts[node].metadata.networks.as_ref();
        self.has_link_to_clients(node) && subnets.is_some_and(|subnets| subnets.0.is_empty())
    }

    fn open_connections(&mut self) {
        let now = now();
        for (ip, node) in self.clients.neighbours.clone() {
            if now < self.clients.first_announced[&ip] + FIRST_USE {
                if (0..self.hosts.len()).any(|node| self.has_no_pool(node)) {
                    self.clients.first_announced.insert(ip, now);
                }
                continue;
            }
            self.count_outage(ip, node);
            let pause = self.follow_service(ip, node);
            let experience = self.clients.experience.entry(ip).or_default();
            experience.record_pause(Client::Short, pause);
            if !self.is_served_by(node, ip) {
                continue;
            }
            let pod = self.pods.serving.get(&ip).map(|pods| pods[&node]);
            let with_closed_entries = self.close_short_connection(ip, node);
            // An IP has moved even if its clients have not heard of that.
            let owners = self.owners(ip);
            let has_moved = !owners.is_empty() && !owners.contains(&node);
            for client in Client::LONG_LIVED {
                let connection = Connection {
                    ip,
                    client,
                    node: Some(node),
                    pod,
                };
                let progress = self.clients.open.entry(connection).or_default();
                self.tally.connections += u64::from(progress.opened_at.is_none());
                progress.opened_at.get_or_insert(now);
                progress.sent_at.get_or_insert(now);
                progress.has_moved = has_moved;
                self.clients.sample.offer(connection);
                if progress.stall.take().is_some() {
                    self.clients.sample.resume(&connection, &mut self.tally);
                }
                if client == Client::ReusesPort {
                    progress.captured_by.clone_from(&with_closed_entries);
                }
            }
        }
    }

    pub(super) fn use_connections(&mut self, wakes_idle_clients: bool) {
        let mut open = std::mem::take(&mut self.clients.open);
        open.retain(|connection, progress| {
            let is_tickled = self.is_tickled(progress);
            let is_awake = is_tickled || wakes_idle_clients || connection.client != Client::Idle;
            let is_open = !is_awake || self.use_connection(connection, progress, is_tickled);
            if !is_open {
                self.clients.sample.close(connection, &mut self.tally);
            }
            is_open
        });
        self.clients.open = open;
    }

    fn is_tickled(&self, progress: &mut Progress) -> bool {
        let due = progress.tickles.extract_if(.., |(at, ..)| *at <= now());
        let sent = due
            .filter(|(_, node, life)| self.hosts[*node].life == *life && self.is_reachable(*node));
        sent.count() > 0
    }

    /// Whether a connection's node and pod work.
    pub(super) fn has_working_server(&self, connection: &Connection) -> bool {
        connection.node.is_some_and(|node| self.works(node)) && !self.pods.has_failed(connection)
    }

    /// Returns whether the connection is still open.
    fn use_connection(
        &mut self,
        connection: &Connection,
        progress: &mut Progress,
        is_tickled: bool,
    ) -> bool {
        let Connection { ip, client, .. } = *connection;
        let (now, neighbour) = (now(), self.clients.neighbours[&ip]);
        if self.pods.has_exited(connection) && !matches!(client, Client::Writes | Client::Downloads)
        {
            // The client has read the pod's FIN.
            return false;
        }
        let has_server = self.has_working_server(connection);
        let awaits_message = client == Client::Subscribes
            && progress.stall.is_none()
            && progress
                .sent_at
                .is_some_and(|at| now < at + MESSAGE_INTERVAL);
        if awaits_message && has_server && !is_tickled {
            return true;
        }
        let fate = if client.only_reads() && !has_server && !is_tickled {
            // Without data, the client sends no ACK that could be reset.
            Fate::Dropped(Vec::new())
        } else {
            progress.sent_at = Some(now);
            self.send_packet(neighbour, connection, progress)
        };
        if let Some(stall) = &progress.stall {
            let experience = self.clients.experience.entry(ip).or_default();
            experience.record_pause(client, now - stall.since);
        }
        match fate {
            Fate::Delivered if has_server => {
                if progress.stall.take().is_some() {
                    self.clients.sample.resume(connection, &mut self.tally);
                }
                if is_tickled {
                    self.check_needless_tickle(connection);
                }
            }
            // An idle client has only replied to a tickle, and waits for nothing.
            Fate::Delivered | Fate::Dropped(_) if client == Client::Idle => {}
            Fate::Delivered => self.check_stall(connection, progress, &[]),
            Fate::Dropped(path) => {
                if is_tickled && self.site.has_source_guard {
                    progress.why_untold = Some(SOURCE_GUARD);
                }
                self.check_stall(connection, progress, &path);
            }
            Fate::Reset(path) => {
                self.check_reset(connection, progress, &path);
                return false;
            }
        }
        true
    }
}

impl Lan {
    /// Where the clients send the packets for an IP.
    pub(crate) fn neighbour(&self, ip: IpAddr) -> Option<usize> {
        self.lock().clients.neighbours.get(&ip).copied()
    }

    /// What the clients have experienced since the last call. The idle ones now send their first packet.
    pub(crate) fn take_experience(&self) -> BTreeMap<IpAddr, Experience> {
        let mut state = self.lock();
        state.exchange_packets();
        state.use_connections(true);
        std::mem::take(&mut state.clients.experience)
    }

    /// Whether a connection is stalled that has to work again or be reset.
    pub(crate) fn has_stalled_connection(&self) -> bool {
        let state = self.lock();
        let mut stalls = state
            .clients
            .open
            .values()
            .flat_map(|progress| &progress.stall);
        stalls.any(|stall| stall.exception.is_none())
    }

    /// The resets since the last call, also the excused ones, unless the connection's own node or pod is their cause.
    pub(crate) fn take_lost_connections(&self) -> Vec<String> {
        const OWN_FAULTS: [Exception; 3] = [HOLDER_CRASHES, LONG_ABSENCE, POD_UNLISTED];
        let mut lost = Vec::new();
        for experience in self.take_experience().into_values() {
            let excuses = experience
                .excuses
                .iter()
                .filter(|excuse| !OWN_FAULTS.contains(excuse));
            lost.extend(excuses.map(|Exception(name)| (*name).to_owned()));
            lost.extend(experience.losses);
        }
        lost
    }

    /// The node that resets a connection to an IP which no node knows. `None`: such a connection hangs.
    pub(crate) fn reset_by(&self, ip: IpAddr) -> Option<usize> {
        let unknown = Connection {
            ip,
            client: Client::Asks,
            node: None,
            pod: None,
        };
        let first = self.neighbour(ip)?;
        match self
            .lock()
            .send_packet(first, &unknown, &Progress::default())
        {
            Fate::Reset(path) => path.last().copied(),
            Fate::Delivered | Fate::Dropped(_) => None,
        }
    }

    /// The connections through a node that shuts down may be reset. Its quiet readers may hang only if `is_noticed` is false.
    pub(crate) fn begin_shutdown(&self, node: usize, is_noticed: bool) {
        let mut state = self.lock();
        state.hosts[node].faults.is_shutting_down = true;
        state.hosts[node].faults.warns_readers = is_noticed;
    }

    /// Stops the pods of a node, until [`Lan::power_off`].
    pub(crate) fn freeze(&self, node: usize) {
        let mut state = self.lock();
        state.hosts[node].faults.is_frozen = true;
        state.node_changed(node);
    }

    /// A node loses its conntrack entries and its rules.
    pub(crate) fn power_off(&self, node: usize) {
        self.act(|state| {
            state.begin_fault(node);
            let has_warned = state.hosts[node].faults.warns_readers && state.is_reachable(node);
            for connection in state.clients.through(node) {
                let is_told = has_warned && state.clients.neighbours[&connection.ip] != node;
                let progress = state.clients.forget(connection, Some(HOLDER_CRASHES));
                progress.tickles.clear();
                if !is_told {
                    progress.why_untold = Some(SILENT_READER);
                }
            }
            let host = &mut state.hosts[node];
            let faults = &mut host.faults;
            (
                faults.is_shutting_down,
                faults.is_frozen,
                faults.warns_readers,
            ) = Default::default();
            state.tables.remove(&node);
            state.set_cut(node, true);
            state.hosts[node].past.power_off();
            state.node_changed(node);
        });
    }

    /// A node is turned off for good.
    pub(crate) fn remove(&self, node: usize) {
        self.power_off(node);
        self.lock().hosts[node].faults.is_removed = true;
    }

    pub(crate) fn is_reachable(&self, node: usize) -> bool {
        self.lock().is_reachable(node)
    }

    /// Closes all connections. The clients open new ones through the nodes that announce the IPs now.
    pub(crate) fn close_connections(&self) {
        let clients = &mut self.lock().clients;
        clients.open.clear();
        clients.sample = Sample::default();
    }

    /// Closes the connections whose conntrack entries are on this node.
    pub(crate) fn close_connections_through(&self, node: usize) {
        let clients = &mut self.lock().clients;
        clients
            .open
            .retain(|connection, _| connection.node != Some(node));
        clients.sample = Sample::default();
    }

    /// Makes the clients forget the IPs that no Service has any more. Their connections end in any case.
    pub(crate) fn keep_clients_of(&self, ips: &BTreeSet<IpAddr>) {
        let State { clients, tally, .. } = &mut *self.lock();
        clients.sample.keep_clients_of(ips, tally);
        clients.neighbours.retain(|ip, _| ips.contains(ip));
        clients.first_announced.retain(|ip, _| ips.contains(ip));
        clients.gratuitous.retain(|(ip, _), _| ips.contains(ip));
        clients.unserved_at.retain(|ip, _| ips.contains(ip));
        clients.outages.retain(|ip, _| ips.contains(ip));
        clients.changed_at.retain(|ip, _| ips.contains(ip));
        clients.experience.retain(|ip, _| ips.contains(ip));
        clients.open.retain(|one, _| ips.contains(&one.ip));
    }
}
