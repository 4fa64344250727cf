//! The clients of the layer 2 IPs, and what they experience.
//!
//! The clients are as unlucky as possible: after every change of the network, one of each kind opens a connection to each IP, and packets
//! flow on every open connection that is not idle. Clients reconnect after an error, and have no timeout or keepalive.
//!
//! This module checks the first two [invariants](crate::model::invariants).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::kernel::Fate;
use super::{Host, Lan, State, now};
use crate::model::invariants::{
    Client, Exception, Experience, FALSE_ALARM_HANDSHAKE, HOLDER_CRASHES, LONG_ABSENCE,
    POD_UNLISTED, RESET_AFTER_CRASH, RESET_AFTER_FREEZE, RESET_AFTER_POD_EXIT, RESET_BEHIND_GUARD,
    RESET_WITHOUT_SPEAKER, RESET_WITHOUT_UPLINK, TimeLimit,
};

/// MetalLB's speakers can declare a node dead after this time, so its worst case loses the connections of a node that is away for longer.
const LONGEST_OUTAGE: Duration = Duration::from_millis(4900);

/// Three packets, each with the longest delay of the simulated network.
const HANDSHAKE: Duration = Duration::from_millis(3);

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
    client: Client,
    /// The node with the conntrack entry. `None`: the entry is gone.
    pub(super) node: Option<usize>,
    /// The pod, if the Service has the policy `Local`. The pods of other Services never exit.
    pub(super) pod: Option<IpAddr>,
}

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// When the first of these connections was opened.
    opened_at: Option<Instant>,
    stalled_since: Option<Instant>,
    /// The nodes with the entry of a closed connection from the same port, which drop the packets of this one.
    pub(super) captured_by: BTreeSet<usize>,
    /// Why this connection may be lost.
    exception: Option<Exception>,
    /// Whether the IP has been on another node since the last of these connections was opened.
    has_moved: bool,
    /// Whether the connection has to work or be reset: since the IP has left its node, a packet was passed on, or that node has shut down.
    pub(super) is_owed_an_end: bool,
    /// The longest limit that has applied during this stall.
    limit: Option<TimeLimit>,
    /// The nodes whose kernel has recorded the connection.
    pub(super) recorded_by: BTreeSet<usize>,
    /// When tickle ACKs are due, each with its node and the life of the speaker there.
    pub(super) tickles: Vec<(Instant, usize, u32)>,
    /// When the client last sent a packet.
    sent_at: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Clients {
    /// The node whose gratuitous ARP came last. Entries never expire, so that a missing announcement shows.
    neighbours: BTreeMap<IpAddr, usize>,
    first_announced: BTreeMap<IpAddr, Instant>,
    /// When each node last began to send gratuitous ARP for an IP.
    gratuitous: BTreeMap<(IpAddr, usize), Instant>,
    /// The running pods of each Service with the policy `Local`, by node.
    local_pods: BTreeMap<IpAddr, BTreeMap<usize, IpAddr>>,
    /// The node with the ready pod of each such Service.
    pub(super) ready_nodes: BTreeMap<IpAddr, usize>,
    /// The pods that still run, but are in no EndpointSlice.
    unlisted_pods: BTreeSet<IpAddr>,
    pub(super) open: BTreeMap<Connection, Progress>,
    /// When a fault last began or ended, and when each IP last moved.
    faults_changed_at: Option<Instant>,
    moved_at: BTreeMap<IpAddr, Instant>,
    unserved_since: BTreeMap<IpAddr, Instant>,
    unreachable_since: BTreeMap<usize, Instant>,
    experience: BTreeMap<IpAddr, Experience>,
}

impl Clients {
    /// Whether the pod of a connection has exited, which leaves the connection half-closed.
    fn is_half_closed(&self, connection: &Connection) -> bool {
        let pods = self.local_pods.get(&connection.ip);
        pods.zip(connection.pod).is_some_and(|(pods, pod)| {
            !self.unlisted_pods.contains(&pod) && !pods.values().any(|running| *running == pod)
        })
    }

    pub(super) fn has_used(&self, ip: IpAddr) -> bool {
        self.neighbours.contains_key(&ip)
    }

    pub(super) fn faults_changed(&mut self) {
        self.faults_changed_at = Some(now());
    }

    /// When the time limits for an IP began anew.
    pub(super) fn changed_at(&self, ip: IpAddr) -> Instant {
        let moved_at = self.moved_at[&ip];
        self.faults_changed_at
            .map_or(moved_at, |at| at.max(moved_at))
    }

    /// Takes the conntrack entries from these connections. Their clients do not notice that by itself.
    pub(super) fn forget(&mut self, is_forgotten: impl Fn(&Connection) -> bool) {
        let forgotten: Vec<_> = self
            .open
            .extract_if(.., |one, _| is_forgotten(one))
            .collect();
        for (mut connection, mut progress) in forgotten {
            let is_unlisted = connection
                .pod
                .is_some_and(|pod| self.unlisted_pods.contains(&pod));
            if is_unlisted {
                progress.exception = Some(POD_UNLISTED);
            }
            connection.node = None;
            self.open.insert(connection, progress);
        }
    }

    pub(super) fn forget_records_of(&mut self, node: usize) {
        for progress in self.open.values_mut() {
            progress.recorded_by.remove(&node);
        }
    }

    pub(super) fn excuse_connections_through(&mut self, node: usize, exception: Exception) {
        for (connection, progress) in &mut self.open {
            if connection.node == Some(node) {
                progress.exception = Some(exception);
            }
        }
    }
}

impl State {
    pub(super) fn is_reachable(&self, node: usize) -> bool {
        let faults = &self.hosts[node].faults;
        !faults.is_cut && !faults.is_blocked && self.unplugged != Some(node)
    }

    /// Whether kube-proxy on a node has a pod for a packet to an IP. Otherwise it drops the packet.
    pub(super) fn serves(&self, node: usize, ip: IpAddr) -> bool {
        let pods = self.clients.local_pods.get(&ip);
        let faults = &self.hosts[node].faults;
        faults.forwards_after_boot != Some(false)
            && !faults.is_frozen
            && pods.is_none_or(|pods| pods.contains_key(&node))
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
        let before = self.clients.neighbours.insert(ip, node);
        if before == Some(node) {
            return;
        }
        let first_announced = *self.clients.first_announced.entry(ip).or_insert_with(now);
        self.clients.moved_at.insert(ip, now());
        for (connection, progress) in &mut self.clients.open {
            progress.has_moved |= connection.ip == ip;
        }
        if let Some(before) = before
            && now() >= first_announced + FIRST_USE
        {
            self.check_move(ip, before, node);
        }
    }

    pub(super) fn exchange_packets(&mut self) {
        self.follow_fitness();
        self.follow_outages();
        self.use_connections(false);
        self.open_connections();
    }

    fn follow_outages(&mut self) {
        for node in 0..self.hosts.len() {
            let since = self.clients.unreachable_since.remove(&node);
            if since.is_some_and(|since| now() > since + LONGEST_OUTAGE) {
                self.clients
                    .excuse_connections_through(node, HOLDER_CRASHES);
                if self.hosts[node].list.is_some()
                    && self.unplugged != Some(node)
                    && !self.hosts[node].faults.is_blocked
                {
                    self.long_partition_at = Some(now());
                }
            }
            let host = &mut self.hosts[node];
            if host.list.is_some() {
                host.faults.awaited_until = None;
            }
            if host
                .faults
                .awaited_until
                .is_some_and(|until| now() >= until)
            {
                for (connection, progress) in &mut self.clients.open {
                    if connection.node == Some(node) {
                        progress.exception.get_or_insert(LONG_ABSENCE);
                    }
                }
            }
            let faults = &self.hosts[node].faults;
            if faults.is_shutting_down || faults.is_frozen {
                self.clients
                    .excuse_connections_through(node, HOLDER_CRASHES);
            }
            if !self.is_reachable(node) {
                let since = since.unwrap_or_else(now);
                self.clients.unreachable_since.insert(node, since);
            }
        }
    }

    pub(super) fn has_no_pool(&self, node: usize) -> bool {
        let subnets = self.hosts[node].metadata.networks.as_ref();
        self.unplugged != Some(node) && subnets.is_some_and(|subnets| subnets.0.is_empty())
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
            let is_served = self.is_reachable(node) && self.serves(node, ip);
            let experience = self.clients.experience.entry(ip).or_default();
            let since = self.clients.unserved_since.remove(&ip).unwrap_or(now);
            experience.record_pause(Client::Short, now - since);
            if !is_served {
                self.clients.unserved_since.insert(ip, since);
                self.check_outage(ip, node, since);
                continue;
            }
            let pod = self.clients.local_pods.get(&ip).map(|pods| pods[&node]);
            let with_closed_entries = self.close_short_connection(ip, node);
            for client in Client::LONG_LIVED {
                let connection = Connection {
                    ip,
                    client,
                    node: Some(node),
                    pod,
                };
                let progress = self.clients.open.entry(connection).or_default();
                progress.opened_at.get_or_insert(now);
                progress.sent_at.get_or_insert(now);
                (progress.exception, progress.stalled_since) = (None, None);
                (progress.has_moved, progress.is_owed_an_end) = (false, false);
                if client == Client::ReusesPort {
                    progress.captured_by.clone_from(&with_closed_entries);
                }
            }
        }
    }

    fn use_connections(&mut self, wakes_idle_clients: bool) {
        let mut open = std::mem::take(&mut self.clients.open);
        open.retain(|connection, progress| {
            let is_tickled = self.is_tickled(progress);
            let is_awake = is_tickled || wakes_idle_clients || connection.client != Client::Idle;
            !is_awake || self.use_connection(connection, progress, is_tickled)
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
    fn has_working_server(&self, connection: &Connection) -> bool {
        let works = |node| self.is_reachable(node) && !self.hosts[node].faults.is_frozen;
        connection.node.is_some_and(works) && !self.clients.is_half_closed(connection)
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
        let is_half_closed = self.clients.is_half_closed(connection);
        if is_half_closed && !matches!(client, Client::Writes | Client::Downloads) {
            // The client has read the pod's FIN.
            return false;
        }
        let has_server = self.has_working_server(connection);
        let awaits_message = client == Client::Subscribes
            && progress.stalled_since.is_none()
            && progress
                .sent_at
                .is_some_and(|at| now < at + MESSAGE_INTERVAL);
        if awaits_message && has_server && !is_tickled {
            return true;
        }
        let fate = if client.only_reads() && !has_server && !is_tickled {
            // Without data, the client sends no ACK that could be reset.
            Fate::Dropped
        } else {
            progress.sent_at = Some(now);
            self.send_packet(neighbour, connection, progress)
        };
        if let (Fate::Reset(path), Some(holder)) = (&fate, connection.node)
            && progress.opened_at.is_some_and(|at| now < at + HANDSHAKE)
            && !self.has_member(holder, path[0])
        {
            progress.exception = Some(FALSE_ALARM_HANDSHAKE);
        }
        let since = progress.stalled_since.take().unwrap_or(now);
        let experience = self.clients.experience.entry(ip).or_default();
        experience.record_pause(client, now - since);
        match fate {
            Fate::Delivered if has_server => progress.limit = None,
            // An idle client has only replied to a tickle, and waits for nothing.
            Fate::Delivered | Fate::Dropped if client == Client::Idle => {}
            Fate::Delivered | Fate::Dropped => {
                progress.stalled_since = Some(since);
                self.check_stall(connection, progress, since);
            }
            Fate::Reset(path) => {
                let reset = format!(
                    "{connection:?} was reset by {path:?} after a pause of {:?}",
                    now - since
                );
                if !is_half_closed && progress.exception.is_none() {
                    self.api.log(|| reset.clone());
                    experience.losses.push(reset.clone());
                }
                experience.excuses.extend(progress.exception);
                let has_crashed = progress.exception == Some(HOLDER_CRASHES);
                if !progress.has_moved && !is_half_closed && !has_crashed {
                    self.violate(format!("{reset}, although its IP has not moved"));
                }
                return false;
            }
        }
        true
    }

    fn check_stall(&mut self, connection: &Connection, progress: &mut Progress, since: Instant) {
        let ip = connection.ip;
        let has_crashed = progress.exception == Some(HOLDER_CRASHES);
        let is_on_working_node = connection
            .node
            .is_none_or(|node| self.is_reachable(node) && !self.hosts[node].faults.is_frozen);
        if !progress.has_moved
            && !has_crashed
            && is_on_working_node
            && !self.clients.is_half_closed(connection)
        {
            self.violate(format!(
                "{connection:?} stalls, although its IP has not moved"
            ));
        }
        // Only a node that serves the IP can reset a connection.
        if !progress.is_owed_an_end || self.clients.unserved_since.contains_key(&ip) {
            return;
        }
        let limit = progress.limit.max(Some(self.reset_limit(connection)));
        progress.limit = limit;
        let waited = now() - since.max(self.clients.changed_at(ip));
        if let Some(limit) = limit.filter(|limit| waited > limit.time) {
            self.violate(format!("{connection:?} hangs for {waited:?}: {limit:?}"));
        }
    }

    /// How soon a connection has to be reset with the present faults.
    fn reset_limit(&self, connection: &Connection) -> TimeLimit {
        let any = |has_fault: fn(&Host) -> bool| self.hosts.iter().any(has_fault);
        let is_guarded = self.site.has_source_guard;
        let limits = [
            (
                self.clients.is_half_closed(connection),
                RESET_AFTER_POD_EXIT,
            ),
            (
                self.unplugged.is_some() || any(|host| host.faults.is_blocked),
                RESET_WITHOUT_UPLINK,
            ),
            (any(|host| host.faults.is_frozen), RESET_AFTER_FREEZE),
            (is_guarded, RESET_BEHIND_GUARD),
            (
                is_guarded && any(|host| host.list.is_none()),
                RESET_WITHOUT_SPEAKER,
            ),
        ];
        let applicable = limits.into_iter().filter(|(applies, _)| *applies);
        applicable.fold(RESET_AFTER_CRASH, |longest, (_, limit)| longest.max(limit))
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
        let mut all = state.clients.open.values();
        all.any(|progress| progress.is_owed_an_end && progress.stalled_since.is_some())
    }

    /// The connections that were reset since the last call although their node and their pod were alive.
    pub(crate) fn take_lost_connections(&self) -> Vec<String> {
        let all = self.take_experience().into_values();
        all.flat_map(|experience| experience.losses).collect()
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
            .send_packet(first, &unknown, &mut Progress::default())
        {
            Fate::Reset(path) => path.last().copied(),
            Fate::Delivered | Fate::Dropped => None,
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
        state.clients.faults_changed();
    }

    /// A node loses its conntrack entries and its rules.
    pub(crate) fn power_off(&self, node: usize) {
        let mut state = self.lock();
        let faults = &mut state.hosts[node].faults;
        (faults.is_shutting_down, faults.is_frozen) = (false, false);
        if std::mem::take(&mut faults.warns_readers) && state.is_reachable(node) {
            let Clients {
                open, neighbours, ..
            } = &mut state.clients;
            for (one, progress) in open {
                progress.is_owed_an_end |= one.node == Some(node) && neighbours[&one.ip] != node;
            }
        }
        state
            .clients
            .excuse_connections_through(node, HOLDER_CRASHES);
        state.clients.forget(|one| one.node == Some(node));
        state.clients.forget_records_of(node);
        state.tables.remove(&node);
        drop(state);
        self.cut(node, true);
    }

    /// Replaces the running pods of a Service with the policy `Local`.
    pub(crate) fn set_local_pods(&self, ip: IpAddr, pods: BTreeMap<usize, IpAddr>, ready: usize) {
        let mut state = self.lock();
        state.clients.local_pods.insert(ip, pods);
        state.clients.ready_nodes.insert(ip, ready);
        state.clients.faults_changed();
        state.exchange_packets();
    }

    /// Keeps a pod running although its Service no longer selects it.
    pub(crate) fn keep_unlisted_pod(&self, pod: IpAddr) {
        self.lock().clients.unlisted_pods.insert(pod);
    }

    /// The only node that can announce an IP: the one with the pod, or the one that has the IP itself.
    pub(crate) fn only_candidate(&self, ip: IpAddr, nodes: usize) -> Option<usize> {
        let state = self.lock();
        match state.clients.local_pods.get(&ip) {
            Some(pods) => pods.keys().next().copied(),
            None => (0..nodes).find(|node| super::address(*node) == ip),
        }
    }

    pub(crate) fn is_reachable(&self, node: usize) -> bool {
        self.lock().is_reachable(node)
    }

    /// Closes all connections. The clients open new ones through the nodes that announce the IPs now.
    pub(crate) fn close_connections(&self) {
        self.lock().clients.open.clear();
    }

    /// Makes the clients forget the IPs that no Service has any more. Their connections end in any case.
    pub(crate) fn keep_clients_of(&self, ips: &BTreeSet<IpAddr>) {
        let clients = &mut self.lock().clients;
        clients.neighbours.retain(|ip, _| ips.contains(ip));
        clients.first_announced.retain(|ip, _| ips.contains(ip));
        clients.gratuitous.retain(|(ip, _), _| ips.contains(ip));
        clients.unserved_since.retain(|ip, _| ips.contains(ip));
        clients.moved_at.retain(|ip, _| ips.contains(ip));
        clients.experience.retain(|ip, _| ips.contains(ip));
        clients.open.retain(|one, _| ips.contains(&one.ip));
    }
}
