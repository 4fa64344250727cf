//! The IP of a Service also belongs to something else: another device, a node, or the pod network.

use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_protocols::layer2::MacAddr;

use super::advice::EXCLUDE_IP;
use super::{ALLOCATION_FAILED, ANNOUNCE_FAILED, Classification, Code, Describe, Facts};
use crate::ip_conflicts::{IpOwner, Reply};
use crate::text::list;

const CONFLICT: &str = "AddressConflict";

/// # Manual: `address-on-host` (reachability)
/// Cause: a node has the address on one of its interfaces, and another node announces it or is eligible to. Or IPVS hides the IP of a
/// node or API server from the other nodes. The commands only warn about a [routed IP](troubleshooting.md#a-floating-ip-is-routed-to-a-node).
/// A Service may use the IP of the only node that has a speaker; `ferrolb preflight` counts the nodes that will have one after the switch
///
/// Fix: remove the address from that node, or request another IP for each Service that has this one, then exclude it from the pools
const ON_HOST: Classification = Classification::error(Code::AddressOnHost, "AddressOnHost");

/// Two devices can take turns.
///
/// # Manual: `address-conflict` (reachability)
/// Cause: on a Service: another device uses the address, and the Event has its MAC address. A common cause is a DHCP range that
/// overlaps the pool. On a Node: speakers have lost contact, and announce the same IPs
///
/// Fix: remove the address from that device, or request another IP for each Service that has this one, then exclude it from the pools. For
/// a Node, open port 7946 (TCP and UDP) between the nodes
const LATER_CONFLICT: Classification =
    Classification::error(Code::AddressConflict, CONFLICT).may_flap();

/// Why speakers disagree about which of them announces an IP.
const CHECK_SPEAKERS: &str = "check that the nodes have different IPs, that their speakers reach the API server, and that port 7946 (TCP and UDP) is open between them";

/// A probe has found that an external device or `ferrolb vip` has the IP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressTaken {
    pub address: IpAddr,
    pub owner: Reply,
    pub result: Taken,
}

/// # Manual: `address-taken` (assignment)
/// Cause: an external device or `ferrolb vip` has the requested IP; the Event says which
///
/// Fix: remove the IP from that device: the Service gets it [within seconds](ip-conflicts.md#move-an-ip-from-another-load-balancer).
/// Or request another IP. See [IP conflicts](ip-conflicts.md)
impl Describe for AddressTaken {
    fn classification(&self) -> Classification {
        let event = match self.result {
            Taken::Refused => ALLOCATION_FAILED,
            Taken::Replaced | Taken::Kept | Taken::NotAnnounced => CONFLICT,
        };
        Classification::error(Code::AddressTaken, event)
    }

    fn message(&self) -> String {
        let result = match self.result {
            Taken::Refused => "",
            Taken::Replaced => ", so this Service gets another address",
            Taken::Kept => ", too. The Service keeps the IP, and clients may reach either of them",
            Taken::NotAnnounced => ", so it is not announced",
        };
        format!(
            "{} has {}{result}",
            IpOwner::Probed(self.owner),
            self.address
        )
    }

    fn advice(&self) -> String {
        match (self.result, self.owner) {
            (Taken::Replaced, _) => "exclude it from the address pools",
            (Taken::Refused, Reply::Vip(_) | Reply::Router(_)) => "request another IP for the Service",
            (_, Reply::Vip(_) | Reply::Router(_)) => EXCLUDE_IP,
            // Speakers that have never reached each other take each other for external devices.
            (Taken::Kept, _) => "remove the IP from that host, or request another IP for the Service with spec.loadBalancerIP; if the host is one of the nodes, check that the nodes have different IPs, and that their speakers reach each other",
            _ => "remove the IP from that host, or request another IP for the Service with spec.loadBalancerIP",
        }.to_owned()
    }
}

/// What happens with a Service whose IP another device has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Taken {
    /// It does not get the address that it requests.
    Refused,
    /// It gets another IP than the first free one.
    Replaced,
    /// It had the IP before the conflict was found.
    Kept,
    NotAnnounced,
}

/// The IP is the default gateway of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DefaultGateway {
    pub address: IpAddr,
    pub node: Arc<str>,
}

/// # Manual: `address-taken` (reachability)
/// Cause: an external device, `ferrolb vip` or the default gateway has the Service's IP, or had the first free IP of the pool
///
/// Fix: remove the IP from the device, or request another IP for each Service that has this one, then exclude it from the pools. See [IP
/// conflicts](ip-conflicts.md)
impl Describe for DefaultGateway {
    fn classification(&self) -> Classification {
        Classification::error(Code::AddressTaken, CONFLICT)
    }

    fn message(&self) -> String {
        let Self { address, node } = self;
        format!("{address} is the default gateway of node {node}, so it is not announced")
    }

    fn advice(&self) -> String {
        EXCLUDE_IP.to_owned()
    }
}

/// IPVS makes the IP local on every node, although the cluster depends on its owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HiddenByIpvs {
    pub address: IpAddr,
    pub owner: IpOwner,
}

impl Describe for HiddenByIpvs {
    fn classification(&self) -> Classification {
        ON_HOST
    }

    fn message(&self) -> String {
        let Self { address, owner } = self;
        format!(
            "{address} is the IP of {owner}. kube-proxy in IPVS mode makes it a local IP on every node, so that nodes no longer reach {owner}"
        )
    }

    fn advice(&self) -> String {
        EXCLUDE_IP.to_owned()
    }
}

/// Another device sends ARP or NDP packets for an IP that this node announces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressConflict {
    pub address: IpAddr,
    pub mac: MacAddr,
    /// The node with that MAC address, if there is one.
    pub node: Option<Arc<str>>,
    pub interface: String,
}

impl Describe for AddressConflict {
    fn classification(&self) -> Classification {
        LATER_CONFLICT
    }

    fn message(&self) -> String {
        let Self {
            address,
            mac,
            node,
            interface,
        } = self;
        let user = match node {
            Some(node) => format!("node {node}"),
            None => "the host".to_owned(),
        };
        format!(
            "address {address} is also used by {user} with MAC address {mac} on interface {interface}"
        )
    }

    fn advice(&self) -> String {
        match &self.node {
            Some(node) => format!(
                "remove the IP from the interfaces of node {node}, and stop other load balancers there; if only its speaker announces the IP, {CHECK_SPEAKERS}"
            ),
            // A node cannot be identified if its speaker was never a member and its Node lists no IP in this subnet.
            None => format!(
                "remove the IP from that device, and keep the DHCP range outside of the address pools; if the device is another node, {CHECK_SPEAKERS}"
            ),
        }
    }

    fn subject(&self) -> String {
        self.address.to_string()
    }

    fn facts(&self) -> Option<Facts> {
        Some(Facts {
            conflicting_node: self.node.as_deref().map(str::to_owned),
            ..Facts::default()
        })
    }
}

/// Nodes whose speakers are no longer members of memberlist announce the same IPs as this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpeakersSplit {
    pub node: Arc<str>,
    pub others: Vec<Arc<str>>,
}

impl Describe for SpeakersSplit {
    fn classification(&self) -> Classification {
        LATER_CONFLICT
    }

    fn message(&self) -> String {
        let (node, others) = (&self.node, list(&self.others));
        let noun = if self.others.len() == 1 {
            "node"
        } else {
            "nodes"
        };
        format!(
            "the speaker on node {node} has lost contact with {noun} {others}, and both sides announce the same IPs"
        )
    }

    fn advice(&self) -> String {
        format!(
            "after a network outage, this ends as soon as the speakers reach each other again; if it lasts, {CHECK_SPEAKERS}"
        )
    }
}

/// The IP is configured on an interface of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressOnHost {
    pub address: IpAddr,
    pub interface: String,
    pub node: Arc<str>,
}

impl Describe for AddressOnHost {
    fn classification(&self) -> Classification {
        ON_HOST
    }

    fn message(&self) -> String {
        let Self {
            address,
            interface,
            node,
        } = self;
        format!(
            "{address} is configured on interface {interface} of node {node}, so its kernel answers for it even when another node announces it"
        )
    }

    fn advice(&self) -> String {
        format!("remove it there, or {EXCLUDE_IP}")
    }

    fn subject(&self) -> String {
        self.address.to_string()
    }
}

/// The IP is in the pod network of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodNetwork {
    pub address: IpAddr,
    pub node: Arc<str>,
}

/// # Manual: `pod-network` (reachability)
/// Cause: the address is in the `spec.podCIDRs` of a node, so nodes send packets for it to pods
///
/// Fix: move the pool to free addresses of the nodes' subnet, which [changes the IPs of its
/// Services](configuration.md#change-or-remove-a-pool)
impl Describe for PodNetwork {
    fn classification(&self) -> Classification {
        Classification::warning(Code::PodNetwork, ANNOUNCE_FAILED)
    }

    fn message(&self) -> String {
        let Self { address, node } = self;
        format!(
            "{address} is in the network of the pods on node {node}, so connections to it do not leave the cluster"
        )
    }

    fn advice(&self) -> String {
        "move the pool to free addresses of the nodes' subnet, which changes the IPs of its Services".to_owned()
    }
}
