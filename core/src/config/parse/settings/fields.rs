//! The fields of `data.ferrolb`.
//!
//! `docs/tools/generate.py` writes `docs/settings.md` from their comments, which end with the value and the default.

use ferrolb_compat::record;
use ferrolb_compat::yaml::decode::{Field, Names, Record as _};

record! {
    pub struct SettingsFile {
        /// Whose behaviour applies where no setting says otherwise. `metallb` turns FerroLB's additions off, except conflict detection.
        /// Value: `ferrolb` or `metallb`. Default: `ferrolb`.
        "defaults" => defaults: String,
        /// Whether FerroLB only assigns IPs, because the CNI plugin or a static route delivers the traffic. Missing speakers and
        /// advertisements are then no problem.
        /// Value: boolean. Default: `false`, or `true` with the Helm value `speaker.enabled: false`.
        "controller-only" => controller_only: bool,
        "bgp" => bgp: BgpSection,
        "layer2" => layer2: Layer2Section,
        "gossip" => gossip: GossipSection,
        "failover" => failover: FailoverSection,
        "assignment" => assignment: AssignmentSection,
    }
}

record! {
    pub struct AssignmentSection {
        /// Whether a Service that is deleted and created again gets its IP back, if that is still free. Other Services get a released IP
        /// last. The controller forgets released IPs when it restarts.
        /// Value: boolean. Default: `false`.
        "remember-released" => remember_released: bool,
        /// Whether Services avoid IPs that nodes and other devices use. Devices that appear later are reported either way.
        /// Value: boolean. Default: `true`.
        "conflict-detection" => conflict_detection: Option<bool>,
        "pools" => pools: Vec<PoolSection>,
    }
}

record! {
    pub struct PoolSection {
        /// The pool that this entry applies to.
        /// Value: name of a pool. Default: required.
        "name" => name: String,
        /// Lets Services with different ports get the same IP without annotations, as with k3s's ServiceLB. If a port is in use, the
        /// Service gets the next IP. Services with `externalTrafficPolicy: Local` or their own `allow-shared-ip` do not take part. Anyone
        /// who can create Services can use any free port of a shared IP.
        /// Value: `ports`. Default: none.
        "share" => share: String,
    }
}

record! {
    pub struct BgpSection {
        /// How long a peer keeps the speaker's routes while the speaker or its session restarts (RFC 4724). The peer must support
        /// graceful restart.
        /// Value: 1s to 4095s, or 0. Default: `0` (off).
        "graceful-restart" => graceful_restart: String,
        /// How long the speaker advertises its routes with the community GRACEFUL_SHUTDOWN before it exits (RFC 8326). With
        /// `graceful-restart`, this applies only when the node shuts down.
        /// Value: up to 1s. Default: `0` (off).
        "graceful-shutdown" => graceful_shutdown: String,
        /// Drops packets from more hops away (GTSM, RFC 5082). Use 1 for a directly connected peer. Both ends must use it.
        /// Value: 1 to 254, or 0. Default: `0` (off).
        "ttl-security" => ttl_security: Option<u32>,
        /// How many more times the AS path has the own AS number, so that eBGP peers prefer other routes. A change keeps the session up.
        /// Value: 0 to 10. Default: `0`.
        "as-path-prepend" => as_path_prepend: Option<u32>,
        /// Whether routes for `externalTrafficPolicy: Local` have the link bandwidth community, transitive and non-transitive, with 1
        /// Mbit/s for each ready pod of the node. A route of several Services gets the largest weight, or none if one has the policy
        /// `Cluster`.
        /// Value: boolean. Default: `false`.
        "weight-by-pods" => weight_by_pods: bool,
        "peers" => peers: Vec<PeerSection>,
    }
}

record! {
    pub struct PeerSection {
        /// The peer that this entry applies to, in every VRF. An unnumbered peer cannot have an entry.
        /// Value: IP. Default: required.
        "peer-address" => peer_address: String,
        /// Restricts the entry to the peer with this port.
        /// Value: port. Default: `0` (all ports).
        "peer-port" => peer_port: u16,
        /// `false` closes the session on all nodes.
        /// Value: boolean. Default: `true`.
        "enabled" => enabled: Option<bool>,
        /// Overrides `bgp.graceful-restart` for this peer.
        /// Value: as for `bgp.graceful-restart`. Default: the setting for all peers.
        "graceful-restart" => graceful_restart: String,
        /// Overrides `bgp.graceful-shutdown` for this peer.
        /// Value: as for `bgp.graceful-shutdown`. Default: the setting for all peers.
        "graceful-shutdown" => graceful_shutdown: String,
        /// Overrides `bgp.ttl-security` for this peer.
        /// Value: as for `bgp.ttl-security`. Default: the setting for all peers.
        "ttl-security" => ttl_security: Option<u32>,
        /// Overrides `bgp.as-path-prepend` for this peer.
        /// Value: as for `bgp.as-path-prepend`. Default: the setting for all peers.
        "as-path-prepend" => as_path_prepend: Option<u32>,
        /// The interface through which a link-local peer is reached.
        /// Value: interface name. Default: none.
        "interface" => interface: String,
        /// Whether BFD starts as a multihop session (RFC 5883, port 4784) instead of a single-hop one (RFC 5881, port 3784). The speaker
        /// then switches to the port that the router uses.
        /// Value: boolean. Default: `true` for an eBGP peer with `ebgp-multihop` or `ttl-security`, and for a peer outside the node's
        /// subnets.
        "bfd-multihop" => bfd_multihop: Option<bool>,
    }
}

record! {
    pub struct Layer2Section {
        /// The interfaces on which all nodes announce. An interface of the pod network gets gratuitous ARP only if it is named here or in
        /// an L2Advertisement. The same is true of ARP on a [spare port](configuration.md#spare-ports).
        /// Value: list of names. Default: all suitable interfaces.
        "interfaces" => interfaces: Vec<Field<String>>,
        /// Subnets on the nodes' link in which the nodes have no IP. Their IPs cause no warning `outside-networks`.
        /// Value: list of CIDRs. Default: none.
        "on-link-subnets" => on_link_subnets: Vec<Field<String>>,
        /// How often gratuitous ARP and unsolicited neighbour advertisements are repeated, for switches and routers whose entries expire.
        /// Value: 10s to 1h, or 0. Default: `0` (off).
        "refresh-interval" => refresh_interval: String,
        /// Which node announces an IP: the one that MetalLB's hash selects, or the one that already announces it. With `sticky`, a drain, a
        /// missing interface and the preferences of an L2Advertisement still move IPs, and the hash decides again if all speakers restart
        /// at once.
        /// Value: `hash` or `sticky`. Default: `hash`.
        "ownership" => ownership: String,
        /// Whether a node without a link to the clients announces an IP only if no other node can.
        /// Value: boolean. Default: `true`.
        "prefer-reachable" => prefer_reachable: Option<bool>,
        /// Whether load balancer IPs reply to ping, also those that BGP announces. The replies [get around the node's
        /// firewall](security.md#packets-that-come-before-the-nodes-firewall). Clients outside a Service's `loadBalancerSourceRanges`,
        /// fragmented requests, and requests of the announcing node itself get no reply.
        /// Value: boolean. Default: `false`.
        "ping" => ping: bool,
        /// Whether speakers send reachability probes to the IPs that other nodes announce. If the nodes are in several subnets, some IPs
        /// are probed only with `prefer-reachable`.
        /// Value: boolean. Default: `true`.
        "test-addresses" => test_addresses: Option<bool>,
        /// Whether open TCP connections survive when an IP moves.
        /// Value: boolean. Default: `true`.
        "handover" => handover: Option<bool>,
        /// How long a node keeps its connections after their IP has moved away. They end then, with an Event: each client is reset at its
        /// next packet, or at once if the timeout is shorter than the default.
        /// Value: 10s to 30 days, or 0 for no handover. Default: `24h`.
        "handover-timeout" => handover_timeout: String,
    }
}

record! {
    pub struct GossipSection {
        /// Whether heartbeats detect a dead node, in addition to memberlist's slower probes.
        /// Value: boolean. Default: `true` where handover is active; [Failover](failover.md#when-failover-is-fast) has the other cases.
        "fast-detection" => fast_detection: Option<bool>,
    }
}

record! {
    pub struct FailoverSection {
        /// Whether the controller marks the pods of a dead node NotReady before Kubernetes does.
        /// Value: boolean. Default: `true`.
        "dead-nodes" => dead_nodes: Option<bool>,
        /// How long a node with the condition `NetworkUnavailable` keeps its IPs. With custom resources, this applies only to Calico's
        /// reason `CalicoIsDown`. It never applies to a speaker that starts while the condition is set.
        /// Value: 1s to 1h, or 0. Default: `110s`.
        "network-unavailable-hold-down" => network_hold_down: String,
        /// How long at most a rebooted node ranks last while it cannot reach pods on other nodes. Meanwhile, its BGP routes have the
        /// community GRACEFUL_SHUTDOWN.
        /// Value: 1s to 1h, or 0. Default: `2m`.
        "reboot-hold-down" => reboot_hold_down: String,
        /// Whether a cordoned node counts as drained, for tools that run `kubectl drain` before a reboot.
        /// Value: boolean. Default: `false`.
        "drain-cordoned-nodes" => drain_cordoned_nodes: bool,
    }
}

/// All fields, by the section that has them.
pub(super) const SECTIONS: [(&str, &[Names]); 8] = [
    ("", SettingsFile::FIELDS),
    ("assignment.", AssignmentSection::FIELDS),
    ("assignment.pools.", PoolSection::FIELDS),
    ("bgp.", BgpSection::FIELDS),
    ("bgp.peers.", PeerSection::FIELDS),
    ("layer2.", Layer2Section::FIELDS),
    ("gossip.", GossipSection::FIELDS),
    ("failover.", FailoverSection::FIELDS),
];
