//! Settings that the 0.12 format does not have. `docs/settings.md` describes them.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;

use super::Peer;

/// Outlasts the restart of a CNI agent, but not Calico's BGP graceful restart. After 120 s (`nodeMeshMaxRestartTime`), the peers drop the
/// routes to the node's pods.
pub(super) const DEFAULT_NETWORK_HOLD_DOWN: Duration = Duration::from_secs(110);

/// Outlasts the start of kube-proxy and of a CNI agent whose images are already on the node.
pub(super) const DEFAULT_REBOOT_HOLD_DOWN: Duration = Duration::from_secs(120);

/// kube-proxy's timeout for the conntrack entry of an idle connection.
pub(crate) const DEFAULT_HANDOVER_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Whose behaviour applies where no setting says otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Defaults {
    #[default]
    Ferrolb,
    /// FerroLB's additions are off. Conflict detection stays on, because waiting Services would otherwise take IPs that are in use.
    Metallb,
}

impl Defaults {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ferrolb => "ferrolb",
            Self::Metallb => "metallb",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The other fields already have these defaults. Only the silence of spare ports has no field of its own.
    pub defaults: Defaults,
    /// Whether no speakers are needed, because the CNI plugin or a static route makes the IPs reachable.
    pub is_controller_only: bool,
    pub bgp: BgpSettings,
    pub layer2: Layer2Settings,
    /// Whether to detect failed speakers faster than HashiCorp's memberlist does. `None`: only if a false alarm resets no connections.
    pub fast_detection: Option<bool>,
    /// Whether the pods of a dead node are marked NotReady, and so removed from their Services, before Kubernetes detects the failure.
    pub dead_nodes: bool,
    /// How long a node keeps its IPs although it has the condition `NetworkUnavailable`.
    pub network_hold_down: Option<Duration>,
    /// For how long at most a rebooted node ranks last while it cannot forward.
    pub reboot_hold_down: Option<Duration>,
    /// Whether a Node with `spec.unschedulable` counts as drained.
    pub drains_cordoned_nodes: bool,
    /// Whether Services avoid IPs that nodes and other devices use.
    pub detects_conflicts: bool,
    /// Whether a recreated Service gets its previous address back, and other Services get that address last.
    pub remember_released: bool,
    /// The fields that this release does not know, which have no effect.
    pub unknown: Vec<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            defaults: Defaults::default(),
            is_controller_only: false,
            bgp: BgpSettings::default(),
            layer2: Layer2Settings::default(),
            fast_detection: None,
            dead_nodes: true,
            network_hold_down: Some(DEFAULT_NETWORK_HOLD_DOWN),
            reboot_hold_down: Some(DEFAULT_REBOOT_HOLD_DOWN),
            drains_cordoned_nodes: false,
            detects_conflicts: true,
            remember_released: false,
            unknown: Vec::new(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BgpSettings {
    /// For peers that have no entry.
    pub general: PeerSettings,
    /// The combination of address and port is unique.
    pub peers: Vec<PeerEntry>,
    /// Whether routes tell the routers how many pods of the Service a node has.
    pub weight_by_pods: bool,
}

impl BgpSettings {
    /// An entry with the peer's port takes precedence over one without a port.
    pub(crate) fn of(&self, peer: &Peer) -> &PeerSettings {
        let entry = |port: Option<u16>| {
            let mut entries = self.peers.iter();
            entries.find(|entry| entry.peer_address == peer.peer_address && entry.peer_port == port)
        };
        entry(Some(peer.peer_port))
            .or_else(|| entry(None))
            .map_or(&self.general, |entry| &entry.settings)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerEntry {
    pub peer_address: IpAddr,
    /// `None` for all ports.
    pub peer_port: Option<u16>,
    /// Includes the general settings that the entry does not override.
    pub settings: PeerSettings,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct PeerSettings {
    pub is_disabled: bool,
    /// RFC 4724: how long the peer keeps our routes after the session is lost, in whole seconds.
    pub graceful_restart: Option<Duration>,
    /// RFC 8326: how long routes are advertised with GRACEFUL_SHUTDOWN before the speaker exits.
    pub graceful_shutdown: Option<Duration>,
    /// RFC 5082 (GTSM): the maximum number of hops to the peer.
    pub ttl_security: Option<u8>,
    /// How many more times the AS path has our AS number, so that external peers prefer other routes.
    pub as_path_prepend: u8,
    /// Only for link-local peers.
    pub interface: Option<Arc<str>>,
    /// Whether BFD starts with a multihop session (RFC 5883). `None`: as FRR would.
    pub bfd_multihop: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layer2Settings {
    /// The interfaces to announce on. Empty for all.
    pub interfaces: Vec<String>,
    /// Subnets on the nodes' link in which the nodes have no address. Their IPs cause no warning `outside-networks`.
    pub on_link_subnets: Vec<IpNet>,
    /// How often to announce addresses again.
    pub refresh_interval: Option<Duration>,
    /// Whether a node keeps an address as long as it can announce it, instead of the node that the hash chooses.
    pub is_sticky: bool,
    /// Whether nodes that clients cannot reach rank last in the election.
    pub prefers_reachable: bool,
    /// Whether to reply to ICMP echo requests for announced addresses.
    pub answers_ping: bool,
    /// Whether speakers send reachability probes to the addresses that other nodes announce.
    pub tests_addresses: bool,
    /// For how long at most packets are passed on to a node that has stopped announcing their IP. `None`: connection handover is off.
    pub handover_timeout: Option<Duration>,
}

impl Default for Layer2Settings {
    fn default() -> Self {
        Self {
            interfaces: Vec::new(),
            on_link_subnets: Vec::new(),
            refresh_interval: None,
            is_sticky: false,
            prefers_reachable: true,
            answers_ping: false,
            tests_addresses: true,
            handover_timeout: Some(DEFAULT_HANDOVER_TIMEOUT),
        }
    }
}
