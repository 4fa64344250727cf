//! Starts the speaker: protocols, metrics, memberlist and the connection to the API server.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use anyhow::Context as _;
use ferrolb_protocols::bgp::PeerKey;
use regex::RegexSet;
use secrecy::ExposeSecret as _;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::TaskContext;
use crate::cluster::{Change, Cluster};
use crate::http::health::Health;
use crate::kubernetes::{Kubernetes, SpeakerParams};
use crate::net::bfd::Bfd;
use crate::net::bgp::Bgp;
use crate::net::kubelet::Kubelet;
use crate::net::layer2::Layer2;
use crate::net::layer2::optional::OptionalLayer2;
use crate::net::layer2::tester::Tester;
use crate::net::{self, memberlist};
use crate::process::options::{Memberlist, Speaker as Options};
use crate::telemetry::metrics::{self, Exposition, Registry};
use ferrolb_core::speaker::Params;
use ferrolb_core::speaker::conflicts::prober::{Replies, Timing};
use ferrolb_protocols::layer2::client::Outcome;
use ferrolb_protocols::memberlist::{Key, valid_name};
use ferrolb_protocols::{bfd, bgp};

pub mod driver;
pub mod netfilter;

use driver::{Connections, Protocol, drive};

/// From 0.13.10 on, the ConfigMap `metallb-excludel2` is mounted here.
const EXCLUDED_INTERFACES: &str = "/etc/metallb/excludel2.yaml";

/// The protocols that announce addresses.
pub struct Protocols {
    layer2: OptionalLayer2,
    tester: Tester,
    tested: mpsc::UnboundedReceiver<(IpAddr, Outcome)>,
    bgp: Bgp,
    bgp_reports: mpsc::UnboundedReceiver<bgp::Report>,
    bfd: Arc<Bfd>,
    bfd_reports: mpsc::UnboundedReceiver<bfd::Report>,
}

impl Protocols {
    /// Starts the other protocols. `layer2` is the result of [`Layer2::start`].
    ///
    /// # Errors
    /// A thread or a file descriptor cannot be created.
    pub fn start(layer2: anyhow::Result<Layer2>) -> anyhow::Result<Self> {
        let layer2 = OptionalLayer2::new(layer2);
        let (tester, tested) = Tester::start()?;
        let (bgp_report, bgp_reports) = mpsc::unbounded_channel();
        let (bfd_report, bfd_reports) = mpsc::unbounded_channel();
        let bgp = Bgp::start(bgp_report, layer2.interfaces());
        Ok(Self {
            layer2,
            tester,
            tested,
            bgp,
            bgp_reports,
            bfd: Arc::new(Bfd::start(bfd_report)?),
            bfd_reports,
        })
    }

    pub fn register(&self, registry: &mut Registry) {
        let bgp = self.bgp.metrics();
        registry.add(move |out: &mut Exposition| metrics::bgp(&bgp.peers(), out));
        let (bgp, layer2) = (self.bgp.metrics(), self.layer2.downgrade());
        registry.add_state(move |state| {
            let peers = bgp.peers();
            metrics::bgp_state(&peers, state);
            state.connected_peers = connected_peers(peers.keys());
            if let Some(layer2) = layer2.upgrade() {
                metrics::layer2_state(&layer2, state);
            }
        });
        let (layer2, bfd) = (self.layer2.downgrade(), Arc::downgrade(&self.bfd));
        registry.add(move |out: &mut Exposition| {
            if let Some(layer2) = layer2.upgrade() {
                metrics::layer2(&layer2.counters(), out);
                metrics::layer2_problems(&layer2, out);
            }
            if let Some(bfd) = bfd.upgrade() {
                metrics::bfd(&bfd.metrics(), out);
            }
        });
    }

    /// Runs a speaker until it is stopped, then shuts down the protocols.
    pub async fn drive<C: Cluster>(
        self,
        params: Params,
        changes: mpsc::Receiver<Change>,
        cluster: C,
        members: Option<Arc<memberlist::Handle>>,
        context: TaskContext<Arc<metrics::Speaker>>,
    ) {
        let (layer2, tester, bgp, bfd) = (self.layer2, self.tester, self.bgp, self.bfd);
        let class = params.classes.class_in_names();
        let kernel = netfilter::Linux::start(net::handover::api_service(), class).inspect_err(
            |error| tracing::error!(op = "startHandover", %error, "cannot start a thread, continuing without connection handover"),
        );
        let kubelet = Kubelet::find();
        let connections = Connections {
            cluster,
            layer2: Box::new(|command| layer2.send(command)),
            layer2_problems: layer2.problems(),
            networks: layer2.networks(),
            local_network: layer2.local_network(),
            is_requested: Box::new(|ip| layer2.is_requested(ip)),
            tests: Protocol {
                send: Box::new(|test| tester.send(test)),
                reports: self.tested,
            },
            bgp: Protocol {
                send: Box::new(|command| bgp.send(command)),
                reports: self.bgp_reports,
            },
            bfd: Protocol {
                send: Box::new(|command| bfd.send(command)),
                reports: self.bfd_reports,
            },
            members,
            netfilter: kernel.ok().map(|kernel| Box::new(kernel) as _),
            probe: Arc::new(|ips, timing| Box::pin(probe(ips, timing))),
            check_forwarding: Box::new(|target| Box::pin(net::forwarding::check(target))),
            probe_node: net::liveness::by_sockets(),
            has_kubelet_stopped: Box::new(move || {
                let check = tokio::task::spawn_blocking(move || kubelet.has_stopped());
                Box::pin(async { check.await.unwrap_or_default() })
            }),
        };
        drive(params, changes, connections, context).await;
        drop(layer2);
        // Close BGP first: FRR treats a BFD session going down as a failure, and would not read our NOTIFICATION.
        bgp.shutdown().await;
        let _ = tokio::task::spawn_blocking(move || drop(bfd)).await;
    }
}

/// Whether each peer is in a subnet of this node. Leaves out unnumbered and IPv6 link-local peers, which always are, and the peers of a
/// VRF whose interfaces cannot be listed.
fn connected_peers<'a>(peers: impl Iterator<Item = &'a PeerKey>) -> BTreeMap<PeerKey, bool> {
    let mut interfaces_by_vrf = BTreeMap::new();
    peers
        .filter_map(|peer| {
            let address = peer.routable_address()?;
            let interfaces = interfaces_by_vrf
                .entry(peer.vrf.as_deref())
                .or_insert_with_key(|vrf| net::interfaces::list_in(*vrf).ok());
            let is_connected = net::interfaces::is_connected(interfaces.as_ref()?, address);
            Some((peer.clone(), is_connected))
        })
        .collect()
}

/// Runs [`net::layer2::probe::probe`] without blocking. If it fails, no IP counts as probed.
pub async fn probe(ips: Vec<IpAddr>, timing: Timing) -> BTreeMap<IpAddr, Replies> {
    tokio::task::spawn_blocking(move || net::layer2::probe::probe(&ips, timing))
        .await
        .unwrap_or_else(|error| Err(error.into()))
        .unwrap_or_else(|error| {
            tracing::warn!(op = "findHosts", %error, "cannot probe IPs, treating them as free");
            BTreeMap::new()
        })
}

/// # Errors
/// The speaker cannot start.
pub async fn main(options: Options, stop: CancellationToken) -> anyhow::Result<()> {
    let common = &options.common;
    super::log_start("speaker", common);
    let node: Arc<str> = Arc::from(options.node_name.as_str());

    let excluded = excluded_interfaces(EXCLUDED_INTERFACES)?;
    let protocols = Protocols::start(Layer2::start(Vec::new(), excluded))?;
    let health = Arc::new(Health::new(&driver::REQUIRED));
    health.set_fault(protocols.layer2.error());
    let context = TaskContext {
        metrics: Arc::new(metrics::Speaker::new(node.clone())),
        health: health.clone(),
        stop,
    };
    let mut registry = Registry::of_process("speaker");
    context.metrics.register(&mut registry);
    protocols.register(&mut registry);
    let members = options.memberlist.as_ref();
    let members = members.map(|options| start_memberlist(&node, options));
    let members = members.transpose()?;
    if let Some(members) = &members {
        let counters = members.counters();
        registry.add(move |out: &mut Exposition| metrics::memberlist(&counters.borrow(), out));
        let counters = members.counters();
        registry.add_state(move |state| state.members = Some(counters.borrow().memberlist.members));
    }
    registry.add(super::kubernetes_metrics);
    let host = &*options.host;
    let ports = [
        (host, common.port),
        (host, common.https_port),
        ("127.0.0.1", common.health_port),
    ];
    super::serve_http(&ports, registry, context.health.clone())?;

    let gossip = members.as_ref().map(|members| members.status());
    let params = SpeakerParams {
        options: &options,
        gossip,
    };
    let connect = Kubernetes::start(common, "metallb-speaker", Some(params));
    let (cluster, changes) = tokio::select! {
        () = context.stop.cancelled() => return Ok(()),
        done = connect => done?,
    };
    let speaker = prepare(&options, &cluster, net::forwarding::has_just_booted()).await;
    protocols
        .drive(speaker, changes, cluster, members, context)
        .await;
    match health.startup_fault() {
        Some(fault) => Err(anyhow::anyhow!("cannot announce layer 2 IPs: {fault}")),
        None => Ok(()),
    }
}

/// Takes over from frr-k8s, and returns the parameters of a new speaker.
pub async fn prepare(options: &Options, cluster: &Kubernetes, has_just_booted: bool) -> Params {
    let common = &options.common;
    let frr_namespace = options.frr_namespace.as_ref().unwrap_or(&common.namespace);
    cluster
        .delete_frr_configuration(frr_namespace, &options.node_name)
        .await;
    Params {
        node_name: options.node_name.as_str().into(),
        bgp_type: options.bgp_type,
        classes: common.classes.clone(),
        ignore_exclude_label: options.ignore_exclude_label,
        refresh_interval: options.refresh_interval,
        has_just_booted,
    }
}

/// Reads the regular expressions for the names of interfaces that layer 2 must not use.
fn excluded_interfaces(path: &str) -> anyhow::Result<RegexSet> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(RegexSet::empty()),
        text => text.with_context(|| format!("cannot read {path}"))?,
    };
    let file = serde_yaml::from_str::<Value>(&text);
    let file = file.with_context(|| format!("invalid {path}"))?;
    let expressions = file["announcedInterfacesToExclude"].as_array();
    let expressions = expressions.into_iter().flatten();
    RegexSet::new(expressions.map(|expression| expression.as_str().unwrap_or_default()))
        .with_context(|| format!("invalid {path}"))
}

/// Starts memberlist. As in MetalLB, the speaker exits if this fails.
fn start_memberlist(node: &str, options: &Memberlist) -> anyhow::Result<Arc<memberlist::Handle>> {
    let address = &options.bind_address;
    let ip: IpAddr = address.parse().with_context(|| {
        format!("invalid -ml-bindaddr or METALLB_ML_BIND_ADDR {address:?}: not an IP address")
    })?;
    let name = valid_name(node).with_context(|| format!("invalid -node-name {node:?}"))?;
    let config = memberlist::Config {
        name,
        bind: SocketAddr::new(ip, options.bind_port),
        key: Key::from_secret(options.secret_key.expose_secret().as_bytes()),
        user_messages: None,
    };
    let handle =
        memberlist::Handle::start_with_kernel_probes(config).context("cannot start memberlist")?;
    Ok(Arc::new(handle))
}
