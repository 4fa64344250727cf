//! The BGP sessions: one task and one TCP connection for each peer.
//!
//! [`Bgp::send`] never blocks, and no route is lost. Send the routes before the peers when the process starts, so that End-of-RIB comes
//! after all of them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ferrolb_protocols::bgp::session::{Input, Stats};
use ferrolb_protocols::bgp::{Attributes, Command, Families, Params, PeerId, PeerKey, Report};
use ipnet::IpNet;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{lock, sleep_until};

mod connect;
mod connection;
mod peer;
#[cfg(test)]
mod tests;
mod unnumbered;

pub use connect::Origin;

/// Longest duration of [`Bgp::shutdown`]: the pod's termination grace period is 2 s.
const SHUTDOWN: Duration = Duration::from_millis(1500);

/// The handle of all BGP sessions. Dropping it aborts all connections.
#[derive(Debug)]
pub struct Bgp {
    wanted: Mutex<Wanted>,
    stop: CancellationToken,
    shared: Shared,
}

/// The handles that the task of each peer has a clone of.
#[derive(Debug, Clone)]
struct Shared {
    /// The tasks of the peers and of the connections that are being closed.
    tasks: TaskTracker,
    /// Signals each change of this node's IP addresses.
    interfaces: watch::Receiver<()>,
    reports: mpsc::UnboundedSender<Report>,
    metrics: Arc<Metrics>,
}

/// The attributes with which a prefix is advertised.
#[derive(Debug, Clone)]
enum Route {
    ToAll(Arc<Attributes>),
    ByPeer(Arc<BTreeMap<PeerId, Arc<Attributes>>>),
}

impl Route {
    fn attributes_for(&self, peer: PeerId) -> Option<&Arc<Attributes>> {
        match self {
            Self::ToAll(attributes) => Some(attributes),
            Self::ByPeer(attributes) => attributes.get(&peer),
        }
    }
}

#[derive(Debug, Default)]
struct Wanted {
    routes: BTreeMap<IpNet, Route>,
    /// The channel to the task of each peer.
    peers: BTreeMap<PeerId, mpsc::UnboundedSender<Input>>,
}

impl Wanted {
    fn set_route(&mut self, prefix: IpNet, route: Option<Route>) {
        for (id, inputs) in &self.peers {
            let attributes = route.as_ref().and_then(|route| route.attributes_for(*id));
            let _ = inputs.send(Input::Route(prefix, attributes.cloned()));
        }
        match route {
            Some(route) => self.routes.insert(prefix, route),
            None => self.routes.remove(&prefix),
        };
    }

    fn send(&self, peer: PeerId, input: Input) {
        if let Some(inputs) = self.peers.get(&peer) {
            let _ = inputs.send(input);
        }
    }
}

impl Bgp {
    /// `interfaces` signals each change of this node's IP addresses.
    pub fn start(reports: mpsc::UnboundedSender<Report>, interfaces: watch::Receiver<()>) -> Self {
        Self {
            wanted: Mutex::default(),
            stop: CancellationToken::new(),
            shared: Shared {
                tasks: TaskTracker::new(),
                interfaces,
                reports,
                metrics: Arc::default(),
            },
        }
    }

    /// Must be called on a tokio runtime.
    pub fn send(&self, command: Command) {
        let mut wanted = lock(&self.wanted);
        match command {
            Command::SetPeer(id, params) => self.peer(&mut wanted, id, params),
            Command::RemovePeer(id) => {
                lock(&self.shared.metrics.peers).remove(&id);
                wanted.send(id, Input::Stop);
                wanted.peers.remove(&id);
            }
            Command::SetRoute(prefix, attributes) => {
                wanted.set_route(prefix, attributes.map(Route::ToAll));
            }
            Command::SetRouteByPeer(prefix, attributes) => {
                wanted.set_route(prefix, Some(Route::ByPeer(attributes)));
            }
            Command::BfdDown(id) => wanted.send(id, Input::BfdDown),
            Command::BfdUp(id) => wanted.send(id, Input::BfdUp),
            Command::Shutdown { is_restart } => {
                for id in wanted.peers.keys() {
                    wanted.send(*id, Input::Shutdown { is_restart });
                }
            }
        }
    }

    fn peer(&self, wanted: &mut Wanted, id: PeerId, params: Arc<Params>) {
        // A peer keeps its key for as long as it has its ID.
        lock(&self.shared.metrics.peers)
            .entry(id)
            .or_insert_with(|| PeerState {
                key: params.key(),
                stats: Stats::default(),
                router: None,
            });
        if wanted.peers.contains_key(&id) {
            return wanted.send(id, Input::Reconfigure(params));
        }
        let (sender, inputs) = mpsc::unbounded_channel();
        wanted.peers.insert(id, sender);
        for (prefix, route) in &wanted.routes {
            if let Some(attributes) = route.attributes_for(id) {
                wanted.send(id, Input::Route(*prefix, Some(attributes.clone())));
            }
        }
        wanted.send(id, Input::Start);
        let run = peer::Peer::new(id, params, self.shared.clone()).run(inputs);
        let stop = self.stop.clone();
        self.shared.tasks.spawn(stop.run_until_cancelled_owned(run));
    }

    /// Waits until the peers have read the NOTIFICATION, for 1.5 s at most. Sessions that are still open are closed as in a restart.
    pub async fn shutdown(self) {
        self.send(Command::Shutdown { is_restart: true });
        self.shared.tasks.close();
        let _ = tokio::time::timeout(SHUTDOWN, self.shared.tasks.wait()).await;
    }

    pub fn metrics(&self) -> Arc<Metrics> {
        self.shared.metrics.clone()
    }
}

impl Drop for Bgp {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct PeerState {
    key: PeerKey,
    stats: Stats,
    /// The router's BGP identifier, and the negotiated address families.
    router: Option<(Ipv4Addr, Families)>,
}

#[derive(Debug, Default)]
pub struct Metrics {
    peers: Mutex<BTreeMap<PeerId, PeerState>>,
}

impl Metrics {
    /// The statistics of peers with the same key are added up, because they share the labels of the metrics.
    pub fn peers(&self) -> BTreeMap<PeerKey, Stats> {
        let mut peers: BTreeMap<PeerKey, Stats> = BTreeMap::new();
        for peer in lock(&self.peers).values() {
            peers
                .entry(peer.key.clone())
                .and_modify(|sum| *sum = sum.add(&peer.stats))
                .or_insert(peer.stats);
        }
        peers
    }

    /// Whether the sessions with the router of this peer carry both address families together.
    fn has_both_families(&self, id: PeerId) -> bool {
        let peers = lock(&self.peers);
        let router = peers.get(&id).and_then(|peer| Some(peer.router?.0));
        let sessions = peers.values().filter_map(|peer| peer.router);
        let sessions = sessions.filter(|(other, _)| Some(*other) == router);
        let families = sessions.map(|(_, families)| families);
        families.reduce(Families::union) == Some(Families::ALL)
    }
}
