//! `ferrolb vip run`: one address for the API servers of all control plane nodes.
//!
//! The address is on no interface. [`rules`] send connections to it to this node's own API server, and the node that
//! [`Election`] chooses answers ARP and neighbour solicitations for it.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use ferrolb_core::vip::Election;
use ferrolb_protocols::layer2::{Command, Problem};
use ferrolb_protocols::memberlist::{Key, Name, Status};
use regex::RegexSet;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::http::{self, Health};
use crate::metrics::{self, Exposition, Registry};
use crate::net::layer2::{Layer2, probe};
use crate::net::{lock, memberlist, sleep_until};
use discovery::Discovery;
use host::Host;
use rules::Rules;
use server::Server;

mod conntrack;
mod discovery;
mod host;
mod rules;
mod server;

/// Between two questions to the API server.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long this node still answers after it has left. By then, another one has announced the address.
const HAND_OVER: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Interface in the network of the address [default: the one whose network contains it]
    #[arg(long, value_name = "NAME")]
    pub interface: Option<String>,
    /// Port of the API servers
    #[arg(long, value_name = "PORT", default_value_t = 6443, value_parser = clap::value_parser!(u16).range(1..))]
    pub api_server_port: u16,
    /// Port on which the control plane nodes find each other, UDP and TCP
    #[arg(long, value_name = "PORT", default_value_t = 7947, value_parser = clap::value_parser!(u16).range(1..))]
    pub gossip_port: u16,
    /// Port for /metrics; 0: none
    #[arg(long, value_name = "PORT", default_value_t = 7474)]
    pub metrics_port: u16,
    /// Addresses of all control plane nodes, separated by commas, if they do not find each other by broadcasts
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',')]
    pub peers: Vec<IpAddr>,
}

/// # Errors
/// The node cannot have the address, or the kernel refuses a socket or a rule.
pub async fn main(
    address: IpAddr,
    key_file: &Path,
    options: Options,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let host = tokio::select! {
        () = stop.cancelled() => return Ok(()),
        host = Host::wait(address, options.interface.as_deref()) => host?,
    };
    tracing::info!(
        event = "startup",
        version = crate::VERSION,
        commit = crate::COMMIT,
        %address,
        interface = host.interface,
        node = %host.ip,
        "starting FerroLB vip"
    );
    let key = read_key(key_file)?;
    let name: Name = host.ip.to_string().into();
    let bind = SocketAddr::new(host.ip, options.gossip_port);
    // memberlist's own error names the speakers' settings.
    std::net::TcpListener::bind(bind)
        .with_context(|| format!("cannot bind {bind} (--gossip-port)"))?;
    let gossip = memberlist::Handle::start(memberlist::Config {
        name: name.clone(),
        bind,
        key: Some(key.clone()),
    });
    let gossip = Arc::new(gossip.context("cannot start memberlist")?);
    let discovery = Discovery::new(&host, address, options.gossip_port, key)?;
    let layer2 = Layer2::start(vec![host.interface.clone()], RegexSet::empty())?;
    layer2.mark_as_vip();
    let _registration = probe::register_local_vip(address)
        .with_context(|| format!("another ferrolb vip on this node serves {address}"))?;
    // The kernel replies to ping, because the nftables rules translate echo requests, too.
    layer2.send(Command::AnswerPing(false));
    let server = SocketAddr::new(host.ip, options.api_server_port);
    let node = Node {
        address,
        election: Arc::new(Mutex::new(Election::new(address, name))),
        gossip: gossip.clone(),
        layer2: Arc::new(layer2),
        rules: rules::start(address, host.interface, server)?,
    };
    // The others must not wait for this node to take the address.
    node.gossip.set_metadata(lock(&node.election).metadata());
    if options.metrics_port != 0 {
        node.serve_metrics(host.ip, options.metrics_port);
    }
    let peers = options.peers.iter();
    let peers = peers.map(|ip| SocketAddr::new(*ip, options.gossip_port));
    tokio::spawn(discovery.run(peers.collect(), gossip));
    tokio::select! {
        () = stop.cancelled() => return Ok(()),
        () = host::wait_until_free(address, &options.peers, &node.gossip) => {}
    }
    node.run(Server::new(server)?, stop).await
}

/// Reads the key that all nodes share.
fn read_key(path: &Path) -> anyhow::Result<Key> {
    let shown = path.display();
    let text = std::fs::read_to_string(path).with_context(|| {
        format!("cannot read the key {shown}; copy vip.key there, owned by root and with mode 0600")
    })?;
    if let Ok(metadata) = path.metadata()
        && std::os::unix::fs::PermissionsExt::mode(&metadata.permissions()) & 0o077 != 0
    {
        tracing::warn!(
            event = "keyReadable",
            path = %shown,
            "other users can read the key: chmod 0600"
        );
    }
    Key::from_secret(text.trim().as_bytes()).with_context(|| format!("the key {shown} is empty"))
}

fn count_members(status: &Status) -> usize {
    match status {
        Status::Members(members) => members.len(),
        Status::Joining | Status::Isolated => 0,
    }
}

fn log_problem(problem: &Problem) {
    match problem {
        Problem::AddressConflict { .. } | Problem::AddressOnHost { .. } => tracing::warn!(
            event = "addressConflict",
            ?problem,
            "another host or this node's kernel answers for the address"
        ),
        Problem::RequestsDropped { client, .. } => tracing::warn!(
            event = "requestsDropped",
            %client,
            "rp_filter drops a client's packets: set it to 2, or correct the route"
        ),
        Problem::StrictArpOff { .. } | Problem::NoCarrier { .. } => {}
    }
}

struct Node {
    address: IpAddr,
    /// The metrics read it, too.
    election: Arc<Mutex<Election>>,
    gossip: Arc<memberlist::Handle>,
    layer2: Arc<Layer2>,
    rules: Rules,
}

impl Node {
    async fn run(mut self, server: Server, stop: CancellationToken) -> anyhow::Result<()> {
        let (send, mut checks) = mpsc::channel(1);
        tokio::spawn(async move {
            while send.send(server.check().await).await.is_ok() {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        });
        let mut status = self.gossip.status();
        let mut problems = self.layer2.problems();
        let first_status = status.borrow_and_update().clone();
        let mut members = count_members(&first_status);
        self.update(|election, now| election.set_members(now, &first_status));
        loop {
            let deadline = lock(&self.election).next_deadline();
            tokio::select! {
                () = stop.cancelled() => break,
                changed = status.changed() => {
                    changed.context("memberlist has stopped")?;
                    let status = status.borrow_and_update().clone();
                    if status == Status::Isolated {
                        tracing::warn!(
                            event = "vipAlone",
                            port = self.gossip.address().port(),
                            "no other control plane node answers: check their keys, and UDP and TCP on this port"
                        );
                    }
                    self.update(|election, now| election.set_members(now, &status));
                    let count = count_members(&status);
                    if count > members {
                        self.announce_again();
                    }
                    members = count;
                }
                Some(check) = checks.recv() => {
                    self.update(|election, now| election.set_check(now, check));
                }
                () = sleep_until(deadline) => {
                    self.update(Election::tick);
                }
                Ok(()) = problems.changed() => {
                    problems.borrow_and_update().iter().for_each(log_problem);
                }
            }
        }
        self.layer2.send(Command::HandOver);
        self.gossip.leave().await;
        if lock(&self.election).is_owner() {
            tokio::time::sleep(HAND_OVER).await;
        }
        Ok(())
    }

    /// Changes the election, and does what it decides.
    fn update(&mut self, change: impl FnOnce(&mut Election, Instant)) {
        let mut election = lock(&self.election);
        let (was_ready, was_owner) = (election.is_ready(), election.is_owner());
        change(&mut election, Instant::now());
        let (is_ready, is_owner) = (election.is_ready(), election.is_owner());
        let metadata = election.metadata();
        drop(election);
        if is_ready && !was_ready {
            tracing::info!(event = "apiServerReady", "this node's API server is ready");
        } else if was_ready && !is_ready {
            tracing::warn!(
                event = "apiServerNotReady",
                "this node's API server is not ready"
            );
        }
        if is_owner != was_owner {
            self.rules.send(is_owner);
            if is_owner {
                self.layer2.send(Command::Announce(self.address));
                tracing::info!(event = "vipOwned", address = %self.address, "answering for the address");
            } else {
                self.layer2.send(Command::Withdraw(self.address));
                tracing::info!(event = "vipReleased", address = %self.address, "no longer answering for the address");
            }
        }
        self.gossip.set_metadata(metadata);
    }

    /// Announces the address again, for clients that have followed another node while the network was cut.
    ///
    /// Not for each conflict: if a firewall blocks the gossip port, two nodes would take the clients from each other, and break connections.
    fn announce_again(&self) {
        if lock(&self.election).is_owner() {
            self.layer2.send(Command::Withdraw(self.address));
            self.layer2.send(Command::Announce(self.address));
        }
    }

    /// The address works without metrics.
    fn serve_metrics(&self, ip: IpAddr, port: u16) {
        let mut registry = Registry::of_process("vip");
        let (address, election) = (self.address.to_string(), self.election.clone());
        let (layer2, members) = (self.layer2.clone(), self.gossip.counters());
        registry.add(move |out: &mut Exposition| {
            let election = lock(&election);
            metrics::samples! { out, &[("ip", &*address)],
                /// 1 if this node answers for the address of the API server.
                Gauge "ferrolb_vip_owner" => election.is_owner();
                /// 1 if this node's API server is ready.
                Gauge "ferrolb_vip_api_server_ready" => election.is_ready();
            }
            metrics::layer2(&layer2.counters(), out);
            metrics::memberlist(&members.borrow(), out);
        });
        let pages = http::pages(registry, Arc::new(Health::new(&[])));
        if let Err(error) = http::start(&ip.to_string(), port, pages) {
            tracing::warn!(op = "serveMetrics", %error, "not serving metrics (--metrics-port)");
        }
    }
}
