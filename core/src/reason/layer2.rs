//! Why clients do not reach an IP that a node announces by ARP or NDP.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_protocols::layer2::client::Outcome;
use ferrolb_protocols::layer2::{Problem as Detected, Protocol};
use ipnet::IpNet;

use super::advice::EXCLUDE_IP;
use super::{
    ANNOUNCE_FAILED, AddressConflict, AddressOnHost, Classification, Code, Describe, Facts,
    ProbeFailure, Reason,
};
use crate::text::{list, suffix};

impl Reason {
    /// The reason for what the ARP and NDP responder of a node has detected.
    pub(crate) fn of_layer2(detected: Detected, node: Arc<str>) -> Self {
        match detected {
            Detected::Unavailable { error } => Self::new(Layer2Unavailable { error }),
            Detected::AddressConflict {
                address,
                mac,
                interface,
            } => Self::new(AddressConflict {
                address,
                mac,
                node: None,
                interface,
            }),
            Detected::AddressOnHost { address, interface } => Self::new(AddressOnHost {
                address,
                interface,
                node,
            }),
            Detected::StrictArpOff {
                addresses,
                interfaces,
            } => Self::new(StrictArpOff {
                addresses,
                interfaces,
            }),
            Detected::NoCarrier {
                interface,
                networks,
            } => Self::new(NoCarrier {
                interface,
                networks: networks.into_iter().collect(),
            }),
            Detected::RequestsDropped {
                address,
                client,
                interface,
                has_address,
                answers,
            } => Self::new(RequestsDropped {
                address,
                client,
                interface,
                node,
                has_address,
                reply_interface: answers,
            }),
        }
    }
}

/// The speaker cannot open packet sockets or list the interfaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layer2Unavailable {
    pub error: String,
}

/// # Manual: `layer2-unavailable` (reachability)
/// Cause: the speaker [cannot open packet sockets or list the interfaces](troubleshooting.md#a-rollout-of-the-speakers-stops), and
/// serves only BGP
///
/// Fix: give it the capability `NET_RAW`, check its security profiles, and restart it
impl Describe for Layer2Unavailable {
    fn classification(&self) -> Classification {
        Classification::error(Code::Layer2Unavailable, "Layer2Unavailable")
    }

    fn message(&self) -> String {
        format!("the speaker announces no layer 2 IPs: {}", self.error)
    }

    fn advice(&self) -> String {
        "run the speaker as root with the capability NET_RAW, allow packet and netlink sockets in its seccomp, SELinux or AppArmor profile, and restart its pod".to_owned()
    }
}

/// kube-proxy in IPVS mode lets the node's kernel reply to ARP for every load balancer IP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StrictArpOff {
    pub addresses: Vec<IpAddr>,
    pub interfaces: Vec<String>,
}

/// # Manual: `strict-arp-off` (reachability)
/// Cause: kube-proxy runs in IPVS mode without strict ARP, so every node replies to ARP requests for the load balancer IPs.
/// Until FerroLB's speakers run, the commands read kube-proxy's ConfigMap, and only warn
///
/// Fix: set `strictARP: true` in kube-proxy's configuration and restart kube-proxy
impl Describe for StrictArpOff {
    fn classification(&self) -> Classification {
        Classification::error(Code::StrictArpOff, "StrictARPOff")
    }

    fn message(&self) -> String {
        format!(
            "kube-proxy runs in IPVS mode without strict ARP, so every node answers for {} on {}",
            list(&self.addresses),
            list(&self.interfaces)
        )
    }

    fn advice(&self) -> String {
        "set strictARP to true in the section ipvs of kube-proxy's configuration, and restart kube-proxy".to_owned()
    }

    fn without_details(&self) -> Option<Reason> {
        Some(Reason::new(Self {
            addresses: Vec::new(),
            interfaces: Vec::new(),
        }))
    }
}

/// An interface in the subnet of a pool has no link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoCarrier {
    pub interface: String,
    pub networks: Vec<IpNet>,
}

/// # Manual: `no-carrier` (reachability)
/// Cause: an interface in the subnet of a pool has no carrier. If another node has a working link to that subnet, that node has
/// [taken over](failover.md#nodes-that-clients-do-not-reach) the addresses
///
/// Fix: check the physical link and the switch port
impl Describe for NoCarrier {
    fn classification(&self) -> Classification {
        Classification::warning(Code::NoCarrier, "NoCarrier")
    }

    fn message(&self) -> String {
        format!(
            "interface {} has no link, so clients in {} do not reach this node there",
            self.interface,
            list(&self.networks)
        )
    }

    fn advice(&self) -> String {
        "check the cable, and the port of the switch".to_owned()
    }

    fn subject(&self) -> String {
        self.interface.clone()
    }
}

/// A client resolves an IP on an interface where the reverse path filter drops its packets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestsDropped {
    pub address: IpAddr,
    pub client: IpAddr,
    pub interface: String,
    pub node: Arc<str>,
    /// Whether the interface has an IPv4 address.
    pub has_address: bool,
    /// The interface of the route to the client, if there is a route.
    pub reply_interface: Option<String>,
}

/// # Manual: `requests-dropped` (reachability)
/// Cause: a host sends ARP requests for the IPv4 address on an interface where `rp_filter` drops its packets, because the route back
/// to that host uses another interface. A common cause is a VLAN without an IP. This is not detected on nodes with
/// policy routing rules. It is an error if the connections of the reachability probes time out, too
///
/// Fix: if the clients need only one interface, name only that one in [`layer2.interfaces`](settings.md#layer2) or in the L2Advertisement.
/// Otherwise give the interface an IP. If it already has one, set the sysctl `net.ipv4.conf.all.rp_filter=2`, which affects every interface
impl Describe for RequestsDropped {
    fn classification(&self) -> Classification {
        Classification::warning(Code::RequestsDropped, "NoAnswer")
    }

    fn message(&self) -> String {
        let Self {
            address,
            client,
            interface,
            node,
            ..
        } = self;
        let no_address = if self.has_address {
            ""
        } else {
            "the interface has no IPv4 address, and "
        };
        let route = match &self.reply_interface {
            Some(other) => format!("the route to it uses {other}"),
            None => "there is no route to it".to_owned(),
        };
        format!(
            "{client} asks for {address} on interface {interface} of node {node}, where rp_filter drops its packets: {no_address}{route}"
        )
    }

    fn advice(&self) -> String {
        if self.has_address {
            "if the clients need only one interface, name only that one in the setting layer2.interfaces; otherwise set the sysctl net.ipv4.conf.all.rp_filter=2, which affects every interface".to_owned()
        } else {
            "if another interface is in the subnet of the clients, name only that one in the setting layer2.interfaces or in the L2Advertisement; otherwise give this one an IP in that subnet".to_owned()
        }
    }

    fn subject(&self) -> String {
        self.address.to_string()
    }

    /// Clients take turns.
    fn without_details(&self) -> Option<Reason> {
        Some(Reason::new(Self {
            client: self.address,
            ..self.clone()
        }))
    }
}

/// The reachability probes of a speaker on another node fail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoAnswer {
    pub address: IpAddr,
    /// The TCP port that was probed.
    pub port: Option<u16>,
    /// The node that announces the IP.
    pub node: Arc<str>,
    pub why: Outcome,
    /// The probing node, if the IP has never replied to it. A firewall may then block only the probes.
    pub never: Option<Arc<str>>,
}

/// # Manual: `no-answer` (reachability)
/// Cause: the address was reachable before, but now the probes of two speakers on other nodes [get no
/// answer](troubleshooting.md#reachability-probes). If there is only one other speaker, its probe is enough
///
/// Fix: the Event says which probe failed. If ARP or NDP gets no reply, check the network of the announcing node. If TCP gets no
/// reply, check kube-proxy and the firewall on that node, the NetworkPolicies and the pods. If clients do get a reply, a
/// NetworkPolicy [blocks only the probes](troubleshooting.md#reachability-probes)
///
/// # Manual: `never-answered` (reachability)
/// Cause: the IP has failed three [reachability probes](troubleshooting.md#reachability-probes) in 30 s, and has never been
/// reachable. It is an error unless [a network policy may be the cause](troubleshooting.md#reachability-probes)
///
/// Fix: if ARP or NDP gets no reply, allow the IP in the port security of the switch or hypervisor. A refused connection means that
/// the pods do not listen on the `targetPort`. Otherwise as for `no-answer`
impl Describe for NoAnswer {
    fn classification(&self) -> Classification {
        match self.never {
            None => Classification::error(Code::NoAnswer, "NoAnswer"),
            Some(_) => Classification::warning(Code::NeverAnswered, "NoAnswer"),
        }
    }

    fn message(&self) -> String {
        let Self { address, node, .. } = self;
        let failure = match (self.why, self.port) {
            (Outcome::NoConnection, Some(port)) => {
                format!("does not answer connections to TCP port {port}")
            }
            (Outcome::Refused, Some(port)) => format!("refuses connections to TCP port {port}"),
            _ => format!(
                "does not answer {} requests",
                Protocol::of(*address).as_str()
            ),
        };
        let never = match &self.never {
            Some(prober) => format!(" from node {prober}, and has never answered it"),
            None => String::new(),
        };
        format!("{address}, which node {node} announces, {failure}{never}")
    }

    fn advice(&self) -> String {
        match self.why {
            Outcome::Refused => "check that all pods listen on the targetPort, and not only on localhost; `ferrolb explain` shows their ports",
            Outcome::NoConnection => "check network policies, the pod network, and kube-proxy, the firewall and IP forwarding of that node; `ferrolb explain` shows the policies",
            _ => "if that Node is Ready and its speaker reaches the API server, check that port security in the switch or hypervisor lets that node use other IPs, and the interfaces of the L2Advertisement",
        }.to_owned()
    }

    fn subject(&self) -> String {
        self.address.to_string()
    }

    fn facts(&self) -> Option<Facts> {
        let failure = match (self.why, self.port) {
            (Outcome::NoConnection, Some(_)) => ProbeFailure::ConnectionTimeout,
            (Outcome::Refused, Some(_)) => ProbeFailure::ConnectionRefused,
            _ => ProbeFailure::Unresolved,
        };
        Some(Facts {
            probe_failure: Some(failure),
            ..Facts::default()
        })
    }
}

/// Some reachability probes keep timing out, while others get a reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IntermittentTimeouts {
    pub address: IpAddr,
    pub port: u16,
    /// The node that announces the IP.
    pub node: Arc<str>,
}

/// # Manual: `intermittent-timeouts` (reachability)
/// Cause: for 90 s without a change of the endpoints, about a third or more of the [reachability
/// probes](troubleshooting.md#reachability-probes) have timed out, while others got a reply. The announcing node probably reaches only
/// some of the pods. The warning usually takes two to five minutes to appear, and clears after 16 replies in a row
///
/// Fix: connect to each pod's IP from the announcing node. If the pods on other nodes do not reply, allow the pod network's traffic
/// between the nodes, such as VXLAN on UDP port 8472 or 4789
impl Describe for IntermittentTimeouts {
    fn classification(&self) -> Classification {
        Classification::warning(Code::IntermittentTimeouts, "IntermittentTimeouts")
    }

    fn message(&self) -> String {
        let Self {
            address,
            port,
            node,
        } = self;
        format!(
            "some reachability probes to TCP port {port} of {address} keep timing out, so node {node}, which announces the IP, probably reaches only some of the pods"
        )
    }

    fn advice(&self) -> String {
        format!(
            "check the pod network: connect to each pod's IP from node {}, and allow the CNI plugin's traffic between the nodes, such as VXLAN on UDP port 8472 or 4789",
            self.node
        )
    }

    fn subject(&self) -> String {
        self.address.to_string()
    }
}

/// The IP is outside the subnets of the node that announces it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutsideNetworks {
    pub address: IpAddr,
    pub node: Arc<str>,
    /// The node's subnets.
    pub networks: Vec<IpNet>,
    /// Whether other nodes are in the IP's subnet, and externalTrafficPolicy Local keeps them from announcing it.
    pub is_bound_to_pods: bool,
}

/// # Manual: `outside-networks` (reachability)
/// Cause: the node that announces the address by layer 2 has no interface in the address's subnet, and has received no ARP or NDP
/// request for the address. The warning clears with the first request. It is an error if the reachability probes fail, too
///
/// Fix: if the Service is reachable, add its subnet to [`layer2.on-link-subnets`](settings.md#layer2). With `externalTrafficPolicy: Local`
/// and nodes in several subnets, move a pod to the address's subnet. Otherwise add a route for the pool to that link on the router, or use
/// BGP. Moving the pool to the nodes' subnet [changes the IPs of its Services](configuration.md#change-or-remove-a-pool)
impl Describe for OutsideNetworks {
    fn classification(&self) -> Classification {
        // A client with an on-link route needs a moment to send its first request.
        Classification::warning(Code::OutsideNetworks, ANNOUNCE_FAILED)
            .confirmed_after(Duration::from_secs(30))
    }

    fn message(&self) -> String {
        let Self { address, node, .. } = self;
        let cause = if self.is_bound_to_pods {
            "; the Service has externalTrafficPolicy Local, and no ready pod on a node in the IP's subnet"
        } else {
            ""
        };
        format!(
            "no host has asked for {address}, which is outside the networks of node {node} that announces it{}{cause}",
            suffix(&list(&self.networks))
        )
    }

    fn advice(&self) -> String {
        if self.is_bound_to_pods {
            return format!(
                "move a pod to a node in the IP's subnet, or add that subnet to layer2.on-link-subnets if both are on one link. Otherwise request a pool in the subnet of node {} with the annotation metallb.universe.tf/address-pool, which changes the IP",
                self.node
            );
        }
        "if the Service is reachable, add its subnet to layer2.on-link-subnets in the key \"ferrolb\" of the ConfigMap; otherwise route the pool to this link or use BGP, or move the pool to free addresses of the nodes' subnet, which changes the IPs of its Services".to_owned()
    }
}

/// The IP is the first or the last one of its subnet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkAddress {
    pub address: IpAddr,
    pub network: IpNet,
}

/// # Manual: `network-address` (reachability)
/// Cause: the address is the first or the last one of the clients' subnet, such as 192.168.1.0 or 192.168.1.255; many hosts do not
/// connect to it
///
/// Fix: request another IP for each Service that has this one, then exclude it from the pools
impl Describe for NetworkAddress {
    fn classification(&self) -> Classification {
        Classification::warning(Code::NetworkAddress, "AddressOnHost")
    }

    fn message(&self) -> String {
        let Self { address, network } = self;
        let role = if *address == network.network() {
            "first address"
        } else {
            "broadcast address"
        };
        format!(
            "{address} is the {role} of the network {network}, and many clients do not connect to it"
        )
    }

    fn advice(&self) -> String {
        EXCLUDE_IP.to_owned()
    }
}
