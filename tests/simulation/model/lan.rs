//! The network of the nodes: memberlist's packets, who answers for an address, and the routes that a router has.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ferrolb_protocols::bgp::PeerId;
use ferrolb_protocols::layer2::client::{Outcome, Test};
use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use ferrolb_protocols::memberlist::{Memberlist, Metadata, Status};
use ferrolb_protocols::random::Random;
use ferrolb_protocols::{bfd, bgp};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use tokio::sync::{Notify, mpsc, watch};

use crate::model::api::Api;
use crate::model::conditions::{Conditions, Environment};
use crate::model::tally::Tally;
use ferrolb::net::memberlist::Hosts;
use ferrolb::run::speaker::driver::Protocol;

mod clients;
mod connection;
mod devices;
mod drains;
mod kernel;
mod losses;
mod owners;
mod past;
mod pods;
mod recovery;
mod sample;
mod stalls;
mod state;

use clients::Clients;
use connection::{AFTER_CRASH, Connection, Plug};
use devices::SentProbes;
pub(crate) use drains::DrainedBy;
pub(crate) use owners::SPANNING_TREE;
use past::Past;
use pods::Pods;
pub(crate) use state::mac_of;

/// All nodes have a BGP session with it. Configurations have other peers, too.
pub(crate) const ROUTER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 254));

/// The AS numbers of the router and of its neighbours, the nodes.
const ASNS: [u32; 2] = [64501, 64500];

/// Other routers: the addresses of further BGP peers in configurations.
const OTHER_ROUTERS: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 9, 0, 0), 24);

/// The interface of each node. The driver asks the machine where the tests run for its name, and all have this one.
const INTERFACE: &str = "lo";
const INTERFACE_INDEX: u32 = 1;

/// The network of the addresses that layer 2 announces.
const CLIENTS: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 0, 0), 15);

const CLIENTS_V6: Ipv6Net = Ipv6Net::new_assert(Ipv6Addr::new(0xfd00, 1, 0, 0, 0, 0, 0, 0), 64);

/// The IP and the subnet of a [distant](Conditions::is_distant) node. As for all nodes, the last octet follows from its number.
pub(crate) const DISTANT_ADDRESS: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 8, 0, 2), 24);

/// What an operator can get wrong around the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Site {
    /// Of the clients.
    pub(crate) network: Ipv4Net,
    /// What happens to a connection that reaches a node.
    pub(crate) connection: Outcome,
    /// Whether the router has BFD.
    pub(crate) has_bfd: bool,
    /// Whether half of the reachability probes go to a pod that the announcing node cannot reach.
    pub(crate) has_unreachable_pods: bool,
    /// Whether the router asks for all addresses, also outside of its network.
    pub(crate) has_link_route: bool,
    /// Whether the router replies to every ARP request.
    pub(crate) has_proxy_arp: bool,
    /// Whether the switch replies to ARP requests for a node, with the node's MAC address, also while the node is down.
    pub(crate) has_arp_suppression: bool,
    pub(crate) gateway: Option<IpAddr>,
    pub(crate) has_ipvs: bool,
    /// Whether the switch drops the packets that nodes send with the source IP of a client.
    pub(crate) has_source_guard: bool,
}

/// What replies for an IP, other than a speaker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occupant {
    Device,
    /// The device that has this other IP too, such as an old load balancer.
    AliasOf(IpAddr),
    /// The kernel of this node, as with keepalived.
    Node(usize),
    /// `ferrolb vip` on this node.
    Vip(usize),
}

impl Default for Site {
    fn default() -> Self {
        Self {
            network: CLIENTS,
            connection: Outcome::Answered,
            has_bfd: true,
            has_unreachable_pods: false,
            has_link_route: false,
            has_proxy_arp: false,
            has_arp_suppression: false,
            gateway: None,
            has_ipvs: false,
            has_source_guard: false,
        }
    }
}

const PORT: u16 = 7946;

/// The ports that a firewall on a node can close.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Gossip,
    Kubelet,
    Ping,
}

/// What is wrong with a node, whatever runs there.
#[derive(Debug, Clone, Default)]
struct Faults {
    is_cut: bool,
    /// Whether the switch port towards the clients has a carrier, but forwards nothing, as with spanning tree.
    is_blocked: bool,
    blocked_at: Option<Instant>,
    link_returned_at: Option<Instant>,
    /// The last time at which the node had a reason to give its IPs up.
    unfit_at: Option<Instant>,
    /// Whether the node has left the cluster.
    is_removed: bool,
    /// The last time at which its speaker was cut off from the only other one. A false alarm is then mutual.
    cut_from_only_peer_at: Option<Instant>,
    /// Whether its processes have stopped, as after the failure of a disk. Its kernel still replies, and acknowledges data.
    is_frozen: bool,
    is_shutting_down: bool,
    /// Whether the speaker can tell that its node shuts down.
    warns_readers: bool,
    count_delay: Duration,
    /// `Some`: the node has just booted. The value says whether kube-proxy and the CNI agent have done their work.
    forwards_after_boot: Option<bool>,
    /// Whether conntrack sees no translated cluster IP, as with IPVS before kube-proxy has finished its first sync.
    hides_translation: bool,
    closed: Vec<Port>,
    /// `Some`: its firewall accepts one ping per second, and the next one at this time.
    next_ping_at: Option<Instant>,
    /// Whether its firewall drops all IP packets between the nodes.
    drops_ip_packets: bool,
    /// Since when the operator has wanted the node drained, whatever its speaker makes of that.
    drained: BTreeMap<DrainedBy, Instant>,
    /// Of each packet to or from it.
    delay: Duration,
}

impl Faults {
    /// Whether the firewall lets a probe through. A ping counts towards the rate limit.
    fn admit(&mut self, port: Port) -> bool {
        if port == Port::Ping
            && let Some(next) = &mut self.next_ping_at
        {
            if now() < *next {
                return false;
            }
            *next = now() + Duration::from_secs(1);
        }
        !self.is_closed(port)
    }

    fn is_closed(&self, port: Port) -> bool {
        self.drops_ip_packets || self.closed.contains(&port)
    }
}

/// How long BFD needs to detect a failure.
const BFD: Duration = Duration::from_millis(900);

#[derive(Clone)]
pub(crate) struct Lan(Arc<(Mutex<State>, Notify)>);

struct State {
    /// Only for its log.
    api: Api,
    conditions: Conditions,
    random: Random,
    hosts: Vec<Host>,
    events: BinaryHeap<Reverse<(Instant, u64, usize, Event)>>,
    scheduled: u64,
    /// Lost datagrams of 1000.
    loss: usize,
    /// The node without a cable to the clients. The nodes reach each other by another network.
    unplugged: Option<usize>,
    /// Other hosts in the network of the clients.
    others: BTreeMap<IpAddr, Occupant>,
    probes: SentProbes,
    /// Those whose address a node has announced.
    stolen: BTreeSet<IpAddr>,
    /// When an address lost its last owner, and the longest time without one.
    gaps: BTreeMap<IpAddr, (Option<Instant>, Duration)>,
    /// The password of the router, or empty.
    password: String,
    site: Site,
    clients: Clients,
    pods: Pods,
    tables: BTreeMap<usize, kernel::Tables>,
    /// The IPs of the gateway and of live nodes that another node has announced.
    hijacked: BTreeSet<IpAddr>,
    /// The first violation of an [invariant](crate::model::invariants) that the network has seen.
    violation: Option<String>,
    /// The node and the time of the last fault, if all was well before it and the speakers had fast detection.
    isolated_fault: Option<(usize, Instant)>,
    /// With it, speakers have no handover, and cannot tell each other of an IP conflict.
    is_manifest_of_metallb: bool,
    tally: Tally,
}

/// What a speaker advertises to each peer.
enum Route {
    All(Arc<bgp::Attributes>),
    ByPeer(Arc<BTreeMap<PeerId, Arc<bgp::Attributes>>>),
}

impl Route {
    fn to(&self, peer: PeerId) -> Option<&Arc<bgp::Attributes>> {
        match self {
            Self::All(attributes) => Some(attributes),
            Self::ByPeer(peers) => peers.get(&peer),
        }
    }
}

#[derive(Default)]
struct Host {
    /// Counts processes, so that nothing reaches a former one.
    life: u32,
    faults: Faults,
    past: Past,
    list: Option<Memberlist>,
    /// Whether the speaker is ready, if memberlist is off.
    is_ready_alone: bool,
    /// Whether the speaker has begun to leave memberlist.
    is_leaving: bool,
    timer: Option<Instant>,
    status: watch::Sender<Status>,
    members: watch::Sender<Hosts>,
    revivals: watch::Sender<()>,
    left: watch::Sender<bool>,
    metadata: Metadata,
    /// Where clients reach it.
    networks: watch::Sender<BTreeSet<IpNet>>,
    local_network: watch::Sender<LocalNetwork>,
    layer2: BTreeSet<IpAddr>,
    /// Whether a setting forbids its only interface.
    is_silent: bool,
    peers: BTreeMap<PeerId, Arc<bgp::Params>>,
    routes: BTreeMap<IpAddr, Route>,
    /// The peers with an established session, and which routes it carries.
    sessions: BTreeMap<PeerId, bgp::Families>,
    /// How many established sessions the speaker has closed because of its configuration.
    closed_sessions: usize,
    bfd: BTreeSet<bfd::Peer>,
    bgp_reports: Option<mpsc::UnboundedSender<bgp::Report>>,
    bfd_reports: Option<mpsc::UnboundedSender<bfd::Report>>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Timer,
    Datagram(usize, Vec<u8>),
    Request(usize, u32, Vec<u8>),
    Reply(usize, u32, Option<Vec<u8>>),
    KernelReply(usize),
    NeighbourReply(usize),
    KernelSilence(usize),
    BgpUp(u32, PeerId),
    /// BFD detects whether the host is cut off.
    Bfd(u32),
    /// A round of tickle ACKs is due.
    Tickle,
}

/// The IP of a node in the clients' subnet.
pub(crate) fn address(node: usize) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, u8::try_from(node + 1).unwrap()))
}

fn node_at(address: SocketAddr) -> usize {
    match address.ip() {
        IpAddr::V4(ip) => usize::from(ip.octets()[3]) - 1,
        IpAddr::V6(_) => unreachable!("all nodes have IPv4 addresses"),
    }
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

impl Lan {
    /// Must be called on a Tokio runtime.
    pub(crate) fn new(api: Api, nodes: usize, seed: u64, conditions: Conditions) -> Self {
        let has_closed_port = conditions.has_closed_port();
        let host = |_| Host {
            faults: Faults {
                closed: Vec::from_iter(has_closed_port.then_some(Port::Gossip)),
                ..Faults::default()
            },
            ..Host::default()
        };
        let state = State {
            api,
            conditions,
            random: Random::seeded(seed),
            hosts: (0..nodes).map(host).collect(),
            events: BinaryHeap::new(),
            scheduled: 0,
            loss: 0,
            unplugged: None,
            others: BTreeMap::new(),
            probes: SentProbes::default(),
            stolen: BTreeSet::new(),
            gaps: BTreeMap::new(),
            password: String::new(),
            site: Site {
                has_source_guard: conditions.environment == Environment::SourceGuard,
                ..Site::default()
            },
            clients: Clients::default(),
            pods: Pods::default(),
            tables: BTreeMap::new(),
            hijacked: BTreeSet::new(),
            violation: None,
            isolated_fault: None,
            is_manifest_of_metallb: false,
            tally: Tally::default(),
        };
        let lan = Self(Arc::new((Mutex::new(state), Notify::new())));
        tokio::spawn(lan.clone().run());
        lan
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.0.lock().unwrap()
    }

    async fn run(self) {
        loop {
            let next = self.lock().events.peek().map(|Reverse((at, ..))| *at);
            tokio::select! {
                biased;
                () = self.0.1.notified() => {}
                () = async {
                    match next {
                        Some(at) => tokio::time::sleep_until(at.into()).await,
                        None => std::future::pending().await,
                    }
                } => self.lock().run(),
            }
        }
    }

    /// Does something, and wakes the task if an event is due earlier then.
    fn act<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let next = |state: &State| state.events.peek().map(|Reverse((at, ..))| *at);
        let before = next(&state);
        let result = act(&mut state);
        if next(&state) != before {
            self.0.1.notify_one();
        }
        result
    }

    /// Connects a new speaker. Dropping the result ends all that it has announced.
    pub(crate) fn connect(&self, node: usize) -> Connection {
        let (bgp_reports, bgp) = mpsc::unbounded_channel();
        let (bfd_reports, bfd) = mpsc::unbounded_channel();
        let mut state = self.lock();
        state.log(node, || "speaker starts".to_owned());
        state.probes.begin_process(node);
        state.node_changed(node);
        let (networks, local_network) = (state.networks(node), state.local_network(node));
        let host = &mut state.hosts[node];
        // A speaker that is killed and started at the same instant has not been dropped yet.
        if host.list.is_some() {
            host.past.awaited_until.get_or_insert(now() + AFTER_CRASH);
        }
        *host = Host {
            life: host.life + 1,
            faults: host.faults.clone(),
            past: host.past.clone(),
            // As in `net::memberlist`.
            metadata: Metadata {
                fast_detection: true,
                can_drain: true,
                held: Some(Arc::default()),
                ..Metadata::default()
            },
            networks: watch::Sender::new(networks),
            local_network: watch::Sender::new(local_network),
            bgp_reports: Some(bgp_reports),
            bfd_reports: Some(bfd_reports),
            ..Host::default()
        };
        let plug = Arc::new(Plug {
            lan: self.clone(),
            node,
            life: host.life,
        });
        let (for_bgp, for_bfd) = (plug.clone(), plug.clone());
        let bgp = Protocol {
            send: Box::new(move |command| for_bgp.act(|state| state.bgp(node, command))),
            reports: bgp,
        };
        let bfd = Protocol {
            send: Box::new(move |command| for_bfd.act(|state| state.bfd(node, command))),
            reports: bfd,
        };
        let (reports, tested) = mpsc::unbounded_channel();
        let for_tests = plug.clone();
        let tests = Protocol {
            send: Box::new(move |test: Test| {
                for_tests.act(|state| {
                    let _ = reports.send((test.ip, state.test(node, test.ip)));
                });
            }),
            reports: tested,
        };
        Connection {
            plug,
            tests,
            bgp,
            bfd,
        }
    }

    /// Cuts a node off from all others and from the router, or connects it again.
    pub(crate) fn cut(&self, node: usize, is_cut: bool) {
        self.act(|state| {
            if is_cut {
                state.begin_fault(node);
            }
            state.set_cut(node, is_cut);
        });
    }

    pub(crate) fn is_cut(&self, node: usize) -> bool {
        self.lock().hosts[node].faults.is_cut
    }

    /// Replaces the ports that the firewall of a node closes, and the delay of its packets.
    pub(crate) fn set_faults(&self, node: usize, closed: &[Port], delay: Duration) {
        let faults = &mut self.lock().hosts[node].faults;
        faults.closed = closed.to_vec();
        faults.delay = delay;
    }

    pub(crate) fn limit_pings(&self, node: usize) {
        self.lock().hosts[node].faults.next_ping_at = Some(now());
    }

    pub(crate) fn drop_ip_packets(&self, node: usize, are_dropped: bool) {
        self.lock().hosts[node].faults.drops_ip_packets = are_dropped;
    }

    pub(crate) fn conditions(&self) -> Conditions {
        self.lock().conditions
    }

    pub(crate) fn has_handover(&self) -> bool {
        self.lock().has_handover()
    }

    pub(crate) fn has_unplugged_node(&self) -> bool {
        self.lock().unplugged.is_some()
    }

    /// Call this every second if memberlist is off, with the readiness of each node's speaker.
    pub(crate) fn set_ready_speakers(&self, readiness: impl Iterator<Item = bool>) {
        let mut state = self.lock();
        for (host, is_ready) in state.hosts.iter_mut().zip(readiness) {
            host.is_ready_alone = is_ready;
        }
        state.update_gaps();
    }

    /// Takes the cable to the clients from a node, and gives it back to another one that lacks it.
    pub(crate) fn unplug(&self, node: impl Into<Option<usize>>) {
        let node = node.into();
        self.act(|state| {
            if let Some(node) = node {
                state.begin_fault(node);
                state.node_changed(node);
            }
            if let Some(before) = std::mem::replace(&mut state.unplugged, node) {
                state.node_changed(before);
                state.hosts[before].faults.link_returned_at = Some(now());
                state.announce_again(before);
            }
            state.publish_networks();
            state.update_gaps();
        });
    }

    /// Lets the switch port of a node drop all packets of clients, or forward them again.
    pub(crate) fn block(&self, node: usize, is_blocked: bool) {
        self.act(|state| {
            let host = &mut state.hosts[node];
            host.faults.is_blocked = is_blocked;
            let blocked_at = std::mem::replace(&mut host.faults.blocked_at, is_blocked.then(now));
            state.node_changed(node);
            if let Some(blocked_at) = blocked_at {
                state.expire_outdated_neighbours(node, blocked_at);
            }
            state.exchange_packets();
        });
    }

    /// The first violation of an [invariant](crate::model::invariants) that the network has seen.
    pub(crate) fn check_invariants(&self) -> Result<(), String> {
        self.lock().violation.clone().map_or(Ok(()), Err)
    }

    pub(crate) fn hijacked(&self) -> BTreeSet<IpAddr> {
        self.lock().hijacked.clone()
    }

    pub(crate) fn site(&self) -> Site {
        self.lock().site
    }

    pub(crate) fn set_site(&self, site: Site) {
        self.act(|state| {
            let before = std::mem::replace(&mut state.site, site);
            if before != site {
                let changes_paths = before.network != site.network
                    || before.has_source_guard != site.has_source_guard;
                state.publish_networks();
                for node in 0..state.hosts.len() {
                    if changes_paths {
                        state.node_changed(node);
                    }
                    state.schedule(now(), node, Event::Bfd(state.hosts[node].life));
                }
            }
        });
    }

    /// What keeps the clients in the network of the nodes from an announced address, or makes its failover slow.
    pub(crate) fn obstacle(&self, ip: IpAddr) -> Option<&'static str> {
        let state = self.lock();
        let is_near = state.networks(0).iter().any(|subnet| subnet.contains(&ip));
        let is_routed = !state.routes(ip).is_empty();
        let has_bfd = state.hosts.iter().any(|host| !host.bfd.is_empty());
        if is_near && state.owners(ip).is_empty() || !is_near && !is_routed {
            Some("no reply to ARP")
        } else if state.site.connection != Outcome::Answered {
            Some("no connection")
        } else {
            (is_routed && has_bfd && !state.site.has_bfd).then_some("no BFD")
        }
    }

    /// Makes a node one that has just booted, and sets whether it can forward yet.
    pub(crate) fn set_forwarding_after_boot(&self, node: usize, forwards: bool) {
        let mut state = self.lock();
        state.hosts[node].faults.forwards_after_boot = Some(forwards);
        state.node_changed(node);
        state.exchange_packets();
    }

    pub(crate) fn hide_translation(&self, node: usize, is_hidden: bool) {
        self.lock().hosts[node].faults.hides_translation = is_hidden;
    }

    pub(crate) fn has_just_booted(&self, node: usize) -> bool {
        self.lock().hosts[node].faults.forwards_after_boot.is_some()
    }

    /// The other hosts whose address a node has announced.
    pub(crate) fn stolen(&self) -> BTreeSet<IpAddr> {
        self.lock().stolen.clone()
    }

    pub(crate) fn set_manifest_of_metallb(&self, is_used: bool) {
        self.lock().is_manifest_of_metallb = is_used;
    }

    pub(crate) fn tally(&self) -> Tally {
        self.lock().tally.clone()
    }

    pub(crate) fn set_loss(&self, loss: usize) {
        self.lock().loss = loss;
    }

    /// The nodes that answer for an address.
    pub(crate) fn owners(&self, ip: IpAddr) -> Vec<usize> {
        self.lock().owners(ip)
    }

    /// The nodes whose routes to an address the router has.
    pub(crate) fn routes(&self, ip: IpAddr) -> Vec<usize> {
        self.lock().routes(ip)
    }

    /// The attributes of the routes to an address that the router has.
    pub(crate) fn attributes(&self, ip: IpAddr) -> BTreeSet<bgp::Attributes> {
        let state = self.lock();
        let routes = state
            .hosts
            .iter()
            .flat_map(|host| host.routes_to_router(ip));
        routes.map(|attributes| (**attributes).clone()).collect()
    }

    /// The BGP sessions of a node, for its metrics.
    pub(crate) fn sessions(&self, node: usize) -> BTreeMap<bgp::PeerKey, bgp::session::Stats> {
        let state = self.lock();
        let host = &state.hosts[node];
        let stats = |id| bgp::session::Stats {
            up: host.sessions.contains_key(id),
            families: host.sessions.get(id).copied().unwrap_or_default(),
            ..bgp::session::Stats::default()
        };
        let peers = host.peers.iter();
        peers
            .map(|(id, params)| (params.key(), stats(id)))
            .collect()
    }

    /// How many members the speaker on a node counts, if it runs memberlist.
    pub(crate) fn member_count(&self, node: usize) -> Option<u64> {
        let state = self.lock();
        Some(state.hosts[node].list.as_ref()?.counters().members)
    }

    /// How many established BGP sessions the running speakers have closed because of their configuration.
    pub(crate) fn closed_sessions(&self) -> usize {
        let state = self.lock();
        state.hosts.iter().map(|host| host.closed_sessions).sum()
    }

    pub(crate) fn set_password(&self, password: &str) {
        self.act(|state| {
            if state.password == password {
                return;
            }
            state.password = password.to_owned();
            for node in 0..state.hosts.len() {
                let host = &state.hosts[node];
                let (life, sessions) = (host.life, host.sessions.clone());
                for id in sessions.into_keys() {
                    state.schedule(now(), node, Event::BgpUp(life, id));
                }
            }
        });
    }

    /// All addresses that are announced.
    pub(crate) fn announced(&self) -> BTreeSet<IpAddr> {
        let state = self.lock();
        let hosts = state.hosts.iter();
        hosts
            .flat_map(|host| host.layer2.iter().chain(host.routes.keys()))
            .copied()
            .collect()
    }

    /// The same without those that only a distant node announces by layer 2.
    pub(crate) fn announced_to_clients(&self) -> BTreeSet<IpAddr> {
        let state = self.lock();
        let hosts = state.hosts.iter().enumerate();
        hosts
            .flat_map(|(node, host)| {
                let is_near = !state.conditions.is_distant(node);
                let layer2 = host.layer2.iter().filter(move |_| is_near);
                layer2.chain(host.routes.keys())
            })
            .copied()
            .collect()
    }

    /// The other BGP peers of a speaker, by which the simulation recognises its configuration.
    pub(crate) fn peers(&self, node: usize) -> BTreeSet<IpAddr> {
        let state = self.lock();
        let peers = state.hosts[node]
            .peers
            .values()
            .map(|peer| peer.peer_address);
        peers.filter(|peer| *peer != ROUTER).collect()
    }

    /// The longest time without an owner of each address since the last call.
    pub(crate) fn take_gaps(&self) -> BTreeMap<IpAddr, Duration> {
        let mut state = self.lock();
        state.update_gaps();
        let now = now();
        let gaps = state.gaps.iter().map(|(ip, (since, longest))| {
            let current = since.map_or(Duration::ZERO, |since| now - since);
            (*ip, current.max(*longest))
        });
        let gaps = gaps.collect();
        state.gaps.clear();
        gaps
    }
}
