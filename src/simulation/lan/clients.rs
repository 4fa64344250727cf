//! The clients of the layer 2 IPs, and what they experience.
//!
//! The clients are as unlucky as possible: after every change of the network, one of each kind opens a connection to each IP, and packets
//! flow on every open connection that is not idle. Clients reconnect after an error, and have no timeout or keepalive.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::kernel::Fate;
use super::{Lan, State, now};
use crate::comparison::{Client, Experience, FALSE_ALARM_HANDSHAKE, HOLDER_CRASHES, NO_LINK};

/// MetalLB's speakers can declare a node dead after this time, so its worst case loses the connections of a node that is away for longer.
const LONGEST_OUTAGE: Duration = Duration::from_millis(4900);

/// Three packets, each with the longest delay of the simulated network.
const HANDSHAKE: Duration = Duration::from_millis(3);

/// As in `layer2::gratuitous`.
const REPETITIONS: Duration = Duration::from_millis(4400);

/// As in `nodes::row`: IPs avoid a node for this long after its link has returned.
const SPANNING_TREE: Duration = Duration::from_secs(35);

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
    /// How often the unluckiest of these clients has been reset before.
    resets: u32,
    /// When the first of these connections was opened.
    opened_at: Option<Instant>,
    stalled_since: Option<Instant>,
    /// The nodes with the entry of a closed connection from the same port, which drop the packets of this one.
    pub(super) captured_by: BTreeSet<usize>,
    /// Why this connection may be lost.
    exception: Option<&'static str>,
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
    pub(super) open: BTreeMap<Connection, Progress>,
    /// The clients that are about to reconnect, with the number of their resets.
    reconnecting: BTreeMap<(IpAddr, Client), u32>,
    unserved_since: BTreeMap<IpAddr, Instant>,
    unreachable_since: BTreeMap<usize, Instant>,
    experience: BTreeMap<IpAddr, Experience>,
}

impl Clients {
    /// Whether the pod of a connection has exited, which leaves the connection half-closed.
    pub(super) fn is_half_closed(&self, connection: &Connection) -> bool {
        let pods = self.local_pods.get(&connection.ip);
        pods.zip(connection.pod)
            .is_some_and(|(pods, pod)| !pods.values().any(|running| *running == pod))
    }

    /// Takes the conntrack entries from these connections. Their clients do not notice that by itself.
    pub(super) fn forget(&mut self, is_forgotten: impl Fn(&Self, &Connection) -> bool) {
        let all = self.open.keys().copied();
        let forgotten: Vec<_> = all.filter(|one| is_forgotten(self, one)).collect();
        for mut connection in forgotten {
            let progress = self.open.remove(&connection).unwrap();
            connection.node = None;
            self.open.entry(connection).or_insert(progress);
        }
    }

    pub(super) fn excuse_connections_through(&mut self, node: usize, exception: &'static str) {
        for (connection, progress) in &mut self.open {
            if connection.node == Some(node) {
                progress.exception = Some(exception);
            }
        }
    }

    /// Nothing can tell a client that only reads that its node is gone.
    fn give_up_readers_through(&mut self, node: usize) {
        self.open
            .retain(|one, _| (one.node, one.client) != (Some(node), Client::Reads));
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
        self.hosts[node].faults.forwards_after_boot != Some(false)
            && pods.is_none_or(|pods| pods.contains_key(&node))
    }

    /// After the owners of an IP have changed, the last word is that of an owner whose gratuitous ARP is still being repeated.
    pub(super) fn repeat_gratuitous(&mut self, ip: IpAddr) {
        for owner in self.owners(ip) {
            let sent_at = self.clients.gratuitous.get(&(ip, owner));
            if sent_at.is_some_and(|at| now() < *at + REPETITIONS) {
                self.clients.neighbours.insert(ip, owner);
                self.clients.first_announced.entry(ip).or_insert_with(now);
            }
        }
    }

    pub(super) fn send_gratuitous(&mut self, node: usize, ip: IpAddr) {
        // A repetition can arrive although the first packet is lost.
        self.clients.gratuitous.insert((ip, node), now());
        if self.is_reachable(node) {
            self.clients.neighbours.insert(ip, node);
            self.clients.first_announced.entry(ip).or_insert_with(now);
        }
    }

    pub(super) fn exchange_packets(&mut self) {
        self.follow_outages();
        self.use_connections(|client| client != Client::Idle);
        self.open_connections();
    }

    fn follow_outages(&mut self) {
        for node in 0..self.hosts.len() {
            let since = self.clients.unreachable_since.remove(&node);
            if since.is_some_and(|since| now() > since + LONGEST_OUTAGE) {
                self.clients
                    .excuse_connections_through(node, HOLDER_CRASHES);
                self.clients.give_up_readers_through(node);
            }
            if self.hosts[node].faults.is_shutting_down {
                self.clients
                    .excuse_connections_through(node, HOLDER_CRASHES);
            }
            if !self.is_reachable(node) {
                let since = since.unwrap_or_else(now);
                self.clients.unreachable_since.insert(node, since);
            }
        }
    }

    fn has_speaker_without_pool(&self) -> bool {
        self.hosts.iter().enumerate().any(|(node, host)| {
            let subnets = host.metadata.networks.as_ref();
            self.unplugged != Some(node) && subnets.is_some_and(|subnets| subnets.0.is_empty())
        })
    }

    fn open_connections(&mut self) {
        let now = now();
        for (ip, node) in self.clients.neighbours.clone() {
            if now < self.clients.first_announced[&ip] + FIRST_USE {
                if self.has_speaker_without_pool() {
                    self.clients.first_announced.insert(ip, now);
                }
                continue;
            }
            let is_served = self.is_reachable(node) && self.serves(node, ip);
            let experience = self.clients.experience.entry(ip).or_default();
            // Clients do not hear of a move to a node without a link, so they stay with the former node.
            let is_affected =
                |unplugged: usize| unplugged == node || self.hosts[unplugged].layer2.contains(&ip);
            // The control uses a node as soon as its link is back.
            let returned_at = self.hosts[node].faults.link_returned_at;
            let is_avoided = returned_at.is_some_and(|at| now < at + SPANNING_TREE);
            if self.unplugged.is_some_and(is_affected) || (self.is_control && is_avoided) {
                experience.exception = Some(NO_LINK);
            }
            let since = self.clients.unserved_since.remove(&ip).unwrap_or(now);
            experience.record_pause(Client::Short, now - since);
            if !is_served {
                self.clients.unserved_since.insert(ip, since);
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
                let resets = self.clients.reconnecting.remove(&(ip, client));
                let progress = self.clients.open.entry(connection).or_default();
                progress.resets = progress.resets.max(resets.unwrap_or_default());
                progress.opened_at.get_or_insert(now);
                progress.exception = None;
                if client == Client::ReusesPort {
                    progress.captured_by.clone_from(&with_closed_entries);
                }
            }
        }
    }

    fn use_connections(&mut self, is_active: impl Fn(Client) -> bool) {
        let mut open = std::mem::take(&mut self.clients.open);
        open.retain(|connection, progress| {
            !is_active(connection.client) || self.use_connection(connection, progress)
        });
        self.clients.open = open;
    }

    /// Returns whether the connection is still open.
    fn use_connection(&mut self, connection: &Connection, progress: &mut Progress) -> bool {
        let Connection { ip, client, .. } = *connection;
        let is_half_closed = self.clients.is_half_closed(connection);
        if is_half_closed && client != Client::Writes {
            // The client has read the pod's FIN.
            return false;
        }
        let receives = connection.node.is_some_and(|node| self.is_reachable(node));
        let fate = if client == Client::Reads && !receives {
            // Without data, the client sends no ACK that could be reset.
            Fate::Dropped
        } else {
            self.send_packet(self.clients.neighbours[&ip], connection, progress)
        };
        let now = now();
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
            Fate::Delivered if !is_half_closed => {}
            Fate::Delivered | Fate::Dropped => progress.stalled_since = Some(since),
            Fate::Reset(path) => {
                let is_expected = is_half_closed || progress.exception.is_some();
                if !is_expected {
                    let loss = format!(
                        "{connection:?} was reset by {path:?} after a pause of {:?}",
                        now - since
                    );
                    self.api.log(|| loss.clone());
                    experience.losses.push(loss);
                }
                // MetalLB's resets all count, also those for which FerroLB has an exception.
                let resets = progress.resets + u32::from(!is_expected || self.is_control);
                experience.record_resets(client, resets);
                let next = self.clients.reconnecting.entry((ip, client)).or_default();
                *next = resets.max(*next);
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
        state.use_connections(|client| client == Client::Idle);
        for progress in state.clients.open.values_mut() {
            progress.resets = 0;
        }
        state.clients.reconnecting.clear();
        std::mem::take(&mut state.clients.experience)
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
            .send_packet(first, &unknown, &Progress::default())
        {
            Fate::Reset(path) => path.last().copied(),
            Fate::Delivered | Fate::Dropped => None,
        }
    }

    /// Makes this the control of a comparison.
    pub(crate) fn count_all_resets(&self) {
        self.lock().is_control = true;
    }

    /// The connections through a node that shuts down may be reset. Its readers may hang only if `is_noticed` is false.
    pub(crate) fn begin_shutdown(&self, node: usize, is_noticed: bool) {
        let mut state = self.lock();
        state.hosts[node].faults.is_shutting_down = true;
        state.hosts[node].faults.warns_readers = is_noticed;
    }

    /// A node loses its conntrack entries and its rules.
    pub(crate) fn power_off(&self, node: usize) {
        let mut state = self.lock();
        let faults = &mut state.hosts[node].faults;
        faults.is_shutting_down = false;
        if !std::mem::take(&mut faults.warns_readers) || !state.is_reachable(node) {
            state.clients.give_up_readers_through(node);
        }
        state
            .clients
            .excuse_connections_through(node, HOLDER_CRASHES);
        state.clients.forget(|_, one| one.node == Some(node));
        state.tables.remove(&node);
        drop(state);
        self.cut(node, true);
    }

    /// Replaces the running pods of a Service with the policy `Local`.
    pub(crate) fn set_local_pods(&self, ip: IpAddr, pods: BTreeMap<usize, IpAddr>) {
        let mut state = self.lock();
        state.clients.local_pods.insert(ip, pods);
        state.exchange_packets();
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
        clients.reconnecting.retain(|(ip, _), _| ips.contains(ip));
        clients.experience.retain(|ip, _| ips.contains(ip));
        clients.open.retain(|one, _| ips.contains(&one.ip));
    }
}
