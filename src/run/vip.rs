//! `ferrolb vip run`: one virtual IP (VIP) for the API servers of all control plane nodes.
//!
//! The VIP is not configured on any interface. [`rules`] send connections to it to this node's own API server, and the node that
//! [`Election`] chooses answers ARP and neighbour solicitations for it. After a takeover, it resets the [`connections`] of the previous
//! owner.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use ferrolb_core::vip::connections::Replica;
use ferrolb_core::vip::{Check, Election, Readiness};
use ferrolb_protocols::layer2::{Command, Problem};
use ferrolb_protocols::memberlist::{Key, Name, Status};
use regex::RegexSet;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::http::health::Health;
use crate::http::{routes, server};
use crate::net::layer2::{Layer2, probe};
use crate::net::{lock, memberlist, sleep_until};
use crate::telemetry::metrics::{self, Exposition, Registry};
use connections::Role;
use discovery::Discovery;
pub use firewalld::all_sources;
use health::HealthCheck;
use host::Host;
pub use options::Options;
use rules::{Rules, Translation};

mod connections;
mod conntrack;
mod discovery;
mod firewalld;
mod health;
mod host;
mod options;
mod rules;

/// The interval between health checks of the API server.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long this node keeps replying to ARP and NDP after it has left memberlist. By then, another node has announced the VIP.
const HAND_OVER: Duration = Duration::from_millis(300);

/// Capacity of the queue of messages about the owner's connections: about 1 MB.
const MESSAGES: usize = 1024;

/// # Errors
/// The node cannot serve the VIP, the VIP would get around firewalld, a socket cannot be opened, or the kernel rejects an nftables rule.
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
    firewalld::check_start(address, &options.allowed_sources)?;
    let key = read_key(key_file)?;
    let name: Name = host.ip.to_string().into();
    let bind = SocketAddr::new(host.ip, options.gossip_port);
    // Check the port first, because memberlist's own error message would name the speakers' settings.
    std::net::TcpListener::bind(bind)
        .with_context(|| format!("cannot bind {bind} (--gossip-port)"))?;
    let (user_messages, messages) = mpsc::channel(MESSAGES);
    let gossip = memberlist::Handle::start(memberlist::Config {
        name: name.clone(),
        bind,
        key: Some(key.clone()),
        user_messages: Some(user_messages),
    });
    let gossip = Arc::new(gossip.context("cannot start memberlist")?);
    let discovery = Discovery::new(&host, address, options.gossip_port, key.clone())?;
    let layer2 = Layer2::start(vec![host.interface.clone()], RegexSet::empty())?;
    layer2.mark_as_vip();
    let _registration = probe::register_local_vip(address)
        .with_context(|| format!("another ferrolb vip on this node serves {address}"))?;
    let rules = rules::start(&Translation {
        vip: address,
        interface: host.interface.clone(),
        node_ip: host.ip,
        ports: options.ports(),
        allowed_sources: options.allowed_sources.clone(),
    })?;
    let api_server = SocketAddr::new(host.ip, options.api_server_port);
    let client_files = options
        .client_files()
        .map(|files| files.map(PathBuf::clone));
    let health = HealthCheck::new(api_server, client_files)?;
    let replica = Arc::new(Mutex::new(Replica::new(address)));
    let node = VipMember {
        address,
        election: Arc::new(Mutex::new(Election::new(address, name))),
        gossip: gossip.clone(),
        layer2: Arc::new(layer2),
        rules,
        role: connections::start(address, host.ip, key, messages, replica.clone()).await?,
        host,
        options,
    };
    // The other nodes must not wait for this node to take the VIP.
    node.gossip.set_metadata(lock(&node.election).metadata());
    let options = &node.options;
    if options.metrics_port != 0 {
        node.serve_metrics(replica);
    }
    let peers = options
        .peers
        .iter()
        .map(|ip| SocketAddr::new(*ip, options.gossip_port));
    tokio::spawn(discovery.run(peers.collect(), gossip));
    tokio::select! {
        () = stop.cancelled() => return Ok(()),
        () = host::wait_until_free(address, &options.peers, &node.gossip) => {}
    }
    node.run(health, stop).await
}

/// Reads the key that all nodes share.
fn read_key(path: &Path) -> anyhow::Result<Key> {
    let shown = path.display();
    let text = std::fs::read_to_string(path).map_err(|error| {
        let advice = advice_for_key(error.kind(), path);
        anyhow::anyhow!("cannot read the key {shown}: {error}; {advice}")
    })?;
    if let Ok(metadata) = path.metadata()
        && metadata.mode() & 0o077 != 0
    {
        tracing::warn!(
            event = "keyReadable",
            path = %shown,
            "other users can read the key: chmod 0600"
        );
    }
    Key::from_secret(text.trim().as_bytes()).with_context(|| format!("the key {shown} is empty"))
}

/// What to do if reading the key has failed with `error`.
fn advice_for_key(error: ErrorKind, path: &Path) -> &'static str {
    // The pod lacks CAP_DAC_OVERRIDE, so even root must own the key. SELinux may also deny reading the metadata.
    let is_denied_by_mode = path.metadata().is_ok_and(|metadata| {
        metadata.uid() != nix::unistd::geteuid().as_raw() || metadata.mode() & 0o400 == 0
    });
    if error == ErrorKind::PermissionDenied && !is_denied_by_mode {
        "if SELinux is enforcing, the pod needs seLinuxOptions.type spc_t: write vip.yaml again with `ferrolb vip`"
    } else {
        "copy vip.key there, owned by root and with mode 0600"
    }
}

fn log_health(readiness: Readiness, check: &str) {
    match readiness {
        Readiness::Ready => {
            tracing::info!(
                event = "apiServerReady",
                check,
                "this node's API server is ready"
            );
        }
        Readiness::Unknown => tracing::warn!(
            event = "apiServerReadinessUnknown",
            check,
            "cannot tell whether this node's API server is ready, ranking below nodes that can; set --client-cert"
        ),
        Readiness::NotReady => tracing::warn!(
            event = "apiServerNotReady",
            check,
            "this node's API server is not ready, leaving the VIP to other nodes"
        ),
    }
}

fn log_problem(problem: &Problem) {
    match problem {
        Problem::AddressConflict {
            address,
            mac,
            interface,
        } => log_conflict(*address, &format!("{mac} replies on {interface}")),
        Problem::AddressOnHost { address, interface } => {
            log_conflict(*address, &format!("it is configured on {interface}"));
        }
        Problem::RequestsDropped { client, .. } => tracing::warn!(
            event = "requestsDropped",
            %client,
            "rp_filter drops a client's packets: correct the route, or set net.ipv4.conf.all.rp_filter=2, which affects every interface"
        ),
        Problem::Unavailable { .. } | Problem::StrictArpOff { .. } | Problem::NoCarrier { .. } => {}
    }
}

fn log_conflict(address: IpAddr, problem: &str) {
    tracing::warn!(
        event = "addressConflict",
        %address,
        problem,
        "another host or this node's kernel answers for the address"
    );
}

struct VipMember {
    address: IpAddr,
    host: Host,
    options: Options,
    /// Shared with the metrics.
    election: Arc<Mutex<Election>>,
    gossip: Arc<memberlist::Handle>,
    layer2: Arc<Layer2>,
    rules: Rules,
    role: watch::Sender<Role>,
}

impl VipMember {
    async fn run(mut self, mut health: HealthCheck, stop: CancellationToken) -> anyhow::Result<()> {
        let (send, mut verdicts) = mpsc::channel(1);
        tokio::spawn(async move {
            while send.send(health.check().await).await.is_ok() {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        });
        let mut status = self.gossip.status();
        status.mark_changed();
        let mut problems = self.layer2.problems();
        let mut interfaces = self.layer2.interfaces();
        let (mut last_verdict, mut has_conflict) = (None, false);
        let result = loop {
            let deadline = lock(&self.election).next_deadline();
            tokio::select! {
                () = stop.cancelled() => break Ok(()),
                changed = status.changed() => {
                    changed.context("memberlist has stopped")?;
                    let status = status.borrow_and_update().clone();
                    self.set_members(&status);
                }
                Some((check, detail)) = verdicts.recv() => {
                    self.update(|election, now| election.set_check(now, check));
                    let readiness = lock(&self.election).readiness();
                    // A single failed check changes nothing, and is not worth a log line.
                    let counts = readiness == Readiness::NotReady || check != Check::NotReady;
                    let verdict = (readiness, detail);
                    if counts && last_verdict.as_ref() != Some(&verdict) {
                        log_health(readiness, &verdict.1);
                        last_verdict = Some(verdict);
                    }
                }
                () = sleep_until(deadline) => self.update(Election::tick),
                Ok(()) = problems.changed() => {
                    let problems = problems.borrow_and_update();
                    problems.iter().for_each(log_problem);
                    let is_conflict = |problem: &Problem| matches!(problem, Problem::AddressConflict { .. });
                    if std::mem::replace(&mut has_conflict, problems.iter().any(is_conflict)) && !has_conflict {
                        self.announce_again();
                    }
                }
                Ok(()) = interfaces.changed() => {
                    if let Err(error) = self.check_own_ip() {
                        break Err(error);
                    }
                }
            }
        };
        self.layer2.send(Command::Leave);
        self.gossip.leave().await;
        if lock(&self.election).is_owner() {
            tokio::time::sleep(HAND_OVER).await;
        }
        result
    }

    /// Fails if this node now has a different IP than the one that gossip and the rules use. The kubelet then restarts the pod.
    ///
    /// A node without any IP in the subnet keeps running, because its network manager may only have reacted to a lost link.
    fn check_own_ip(&self) -> anyhow::Result<()> {
        let local = self.layer2.local_network().borrow().clone();
        if local.addresses.keys().all(|own| own.addr() != self.host.ip)
            && let Ok(host) = Host::find(self.address, self.options.interface.as_deref())
            && host.ip != self.host.ip
        {
            anyhow::bail!(
                "this node's IP has changed from {} to {}, restarting to use the new one",
                self.host.ip,
                host.ip
            );
        }
        Ok(())
    }

    fn set_members(&mut self, status: &Status) {
        let port = self.options.gossip_port;
        let members: BTreeSet<SocketAddr> = match status {
            // The name of each member is its IP.
            Status::Members(members) => members
                .keys()
                .filter_map(|name| name.parse().ok())
                .filter(|ip| *ip != self.host.ip)
                .map(|ip| SocketAddr::new(ip, port))
                .collect(),
            Status::Joining | Status::Isolated => BTreeSet::new(),
        };
        if *status == Status::Isolated {
            tracing::warn!(
                event = "vipAlone",
                port,
                "no other control plane node answers: check their keys, and UDP and TCP on this port"
            );
        }
        let has_grown = members.len() > self.role.borrow().members.len();
        self.role
            .send_if_modified(|role| std::mem::replace(&mut role.members, members) != role.members);
        self.update(|election, now| election.set_members(now, status));
        if has_grown {
            self.announce_again();
        }
    }

    /// Applies a change to the election, and carries out the resulting decision.
    fn update(&mut self, change: impl FnOnce(&mut Election, Instant)) {
        let mut election = lock(&self.election);
        let was_owner = election.is_owner();
        change(&mut election, Instant::now());
        let (is_owner, is_confirmed_owner) = (election.is_owner(), election.is_confirmed_owner());
        let metadata = election.metadata();
        drop(election);
        if is_owner != was_owner {
            self.rules.send(is_owner);
            if is_owner {
                self.layer2.send(Command::Announce(self.address));
                tracing::info!(event = "vipOwned", address = %self.address, "this node serves the VIP");
            } else {
                self.layer2.send(Command::Withdraw(self.address));
                tracing::info!(event = "vipReleased", address = %self.address, "this node no longer serves the VIP");
            }
        }
        self.role.send_if_modified(|role| {
            let before = (role.is_owner, role.is_confirmed_owner);
            (role.is_owner, role.is_confirmed_owner) = (is_owner, is_confirmed_owner);
            before != (is_owner, is_confirmed_owner)
        });
        self.gossip.set_metadata(metadata);
    }

    /// Announces the VIP again, for clients that have followed another node during a partition, or another device during a conflict.
    ///
    /// This is not done while a conflict lasts: if a firewall blocks the gossip port, two nodes would take the clients from each other, and
    /// break connections.
    fn announce_again(&self) {
        if lock(&self.election).is_owner() {
            self.layer2.send(Command::Withdraw(self.address));
            self.layer2.send(Command::Announce(self.address));
        }
    }

    /// The VIP also works if the metrics cannot be served.
    fn serve_metrics(&self, replica: Arc<Mutex<Replica>>) {
        let mut registry = Registry::of_process("vip");
        let (address, election) = (self.address.to_string(), self.election.clone());
        let (layer2, members) = (self.layer2.clone(), self.gossip.counters());
        registry.add(move |out: &mut Exposition| {
            let election = lock(&election);
            metrics::samples! { out, &[("ip", &*address)],
                /// 1 if this node serves the VIP.
                Gauge "ferrolb_vip_owner" => election.is_owner();
                /// 1 if this node's API server is ready, or runs with unknown readiness.
                Gauge "ferrolb_vip_api_server_ready" => election.readiness() != Readiness::NotReady;
                /// 1 if this node's API server runs, but neither it nor etcd tells whether it is ready.
                Gauge "ferrolb_vip_api_server_readiness_unknown" => election.readiness() == Readiness::Unknown;
                /// The connections of other nodes that this node would reset after a takeover.
                Gauge "ferrolb_vip_replicated_connections" => lock(&replica).count() as u64;
            }
            metrics::layer2(&layer2.counters(), out);
            metrics::memberlist(&members.borrow(), out);
        });
        let (address, election) = (self.address, self.election.clone());
        let members = self.gossip.counters();
        registry.add_state(move |state| {
            let election = lock(&election);
            state.members = Some(members.borrow().memberlist.members);
            state.vip = Some(crate::telemetry::state::VipState {
                address: address.to_string(),
                is_owner: election.is_owner(),
                is_ready: election.readiness() != Readiness::NotReady,
                is_readiness_unknown: election.readiness() == Readiness::Unknown,
            });
        });
        let pages = routes::pages(registry, Arc::new(Health::new(&[])));
        if let Err(error) =
            server::start(&self.host.ip.to_string(), self.options.metrics_port, pages)
        {
            tracing::warn!(op = "serveMetrics", %error, "not serving metrics (--metrics-port)");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{Permissions, set_permissions};
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn suspects_selinux_only_if_the_mode_permits_reading_the_key() {
        let key = tempfile::NamedTempFile::new().unwrap();
        for (error, mode, expected) in [
            (ErrorKind::PermissionDenied, 0o600, true),
            (ErrorKind::PermissionDenied, 0o200, false),
            (ErrorKind::NotFound, 0o600, false),
        ] {
            set_permissions(&key, Permissions::from_mode(mode)).unwrap();
            let advice = advice_for_key(error, key.path());
            assert_eq!(advice.contains("spc_t"), expected, "{error}, {mode:o}");
        }
    }
}
