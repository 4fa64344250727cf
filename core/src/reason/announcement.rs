//! Why no node announces the IP of a Service, by any protocol, and why failover would be slow.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_compat::go::quote::quote;

use super::advice::CHANGES_SHARED_IP;
use super::{
    ANNOUNCE_FAILED, APPLY_TIME, Classification, Code, Describe, Facts, ROLLOUT_TIME, Reason,
    Remedy,
};
use crate::text::{MAX_NAMES, list, reasons_of_each};

/// The advice for a node whose label excludes it from load balancers.
pub const REMOVE_EXCLUDE_LABEL: &str = "remove the label node.kubernetes.io/exclude-from-external-load-balancers, or set --ignore-exclude-lb";

/// No advertisement selects the pool, or none of those that do selects the Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoAdvertisement {
    pub pool: String,
    pub selects_pool: bool,
}

/// # Manual: `no-advertisement` (announcement)
/// Cause: no L2Advertisement or BGPAdvertisement selects the pool, or the advertisements that select the pool do not select the
/// Service. The latter is [a matter of the application](troubleshooting.md#faults-of-applications)
///
/// Fix: create an advertisement, or correct its `ipAddressPools` or `serviceSelectors`. Without speakers, [set
/// `controller-only`](install.md#without-speakers)
impl Describe for NoAdvertisement {
    fn classification(&self) -> Classification {
        Classification::error(Code::NoAdvertisement, ANNOUNCE_FAILED)
            .event_after(APPLY_TIME)
            .remedy(Remedy::AddToConfig)
    }

    fn message(&self) -> String {
        let what = if self.selects_pool {
            "this Service"
        } else {
            "the pool"
        };
        format!(
            "the address from pool {} is not announced: no L2Advertisement or BGPAdvertisement selects {what}",
            quote(&self.pool)
        )
    }

    fn advice(&self) -> String {
        if self.selects_pool {
            "make the serviceSelectors of an advertisement match the labels of the Service, or create another advertisement"
        } else {
            "create an L2Advertisement or a BGPAdvertisement for the pool, or add the pool to the ipAddressPools of one"
        }.to_owned()
    }

    fn facts(&self) -> Option<Facts> {
        self.selects_pool.then(|| Facts {
            is_excluded_by_selectors: true,
            ..Facts::default()
        })
    }
}

/// The Service has no ready endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoEndpoint {
    pub addresses: Vec<IpAddr>,
    pub why: EndpointReason,
}

/// # Manual: `no-endpoint` (announcement)
/// Cause: the pods of the Service are not ready or are terminating, no pod matches its selector, or the Service has no selector: the
/// Event says which
///
/// Fix: check the pods and the Service's `selector`. With `externalTrafficPolicy: Local`, another selector [can change a shared
/// IP](services.md#edit-services-that-share-an-ip). If the Service has no endpoints by design, [announce it
/// without](reference.md#annotations-and-labels)
impl Describe for NoEndpoint {
    fn classification(&self) -> Classification {
        Classification::error(Code::NoEndpoint, ANNOUNCE_FAILED).event_after(ROLLOUT_TIME)
    }

    fn message(&self) -> String {
        let why = match self.why {
            EndpointReason::NotReady => "the pods are not ready",
            EndpointReason::Terminating => "the only pods that still serve are terminating",
            // Pods without an IP are no endpoints, and Endpoints objects omit terminating ones.
            EndpointReason::NoPod => {
                "the selector matches no pod, or only pending or terminating ones"
            }
            EndpointReason::NoSelector => "the Service has no selector",
        };
        format!(
            "{} is not announced: no endpoint is ready, because {why}",
            list(&self.addresses)
        )
    }

    fn advice(&self) -> String {
        match self.why {
            EndpointReason::NotReady => {
                "see the Events of the pods, and whether their nodes are ready"
            }
            EndpointReason::Terminating => {
                "let a new pod become ready before the last one is deleted, or use custom resources, with which a terminating pod counts while it serves"
            }
            EndpointReason::NoPod => {
                "compare the selector with the labels of the pods in this namespace"
            }
            EndpointReason::NoSelector => {
                "add a selector to the Service, or create an EndpointSlice for it"
            }
        }
        .to_owned()
    }
}

/// Why a Service has no ready endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointReason {
    NotReady,
    /// Only with the ConfigMap, as in MetalLB 0.12.
    Terminating,
    NoPod,
    NoSelector,
}

/// The endpoints have no port with this name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoPort(pub String);

/// # Manual: `no-port` (announcement)
/// Cause: the Service has a port that none of its endpoints has: `targetPort` names no port of the containers, or the port names in a
/// manually managed EndpointSlice differ from the Service's
///
/// Fix: correct `targetPort`, or use the same port names
impl Describe for NoPort {
    fn classification(&self) -> Classification {
        Classification::error(Code::NoPort, ANNOUNCE_FAILED).event_after(ROLLOUT_TIME)
    }

    fn message(&self) -> String {
        match self.0.as_str() {
            "" => {
                "a port of the Service has no name, but the ports of its endpoints have".to_owned()
            }
            name => format!("no pod has the port {} of the Service", quote(name)),
        }
    }

    fn advice(&self) -> String {
        "compare targetPort with the names of the containers' ports, or without a selector the names of the ports".to_owned()
    }
}

/// No node can announce the IP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoNode {
    pub address: IpAddr,
    pub nodes: Vec<(Arc<str>, NodeReason)>,
    /// The labels of the nodes that the advertisements select, such as `rack=west`, or empty.
    pub selected: String,
}

/// # Manual: `no-node` (announcement)
/// Cause: no node can announce the address; the Event has the reason for each node
///
/// Fix: start a speaker on an eligible node; correct the advertisement's `nodeSelectors`; remove the label
/// `node.kubernetes.io/exclude-from-external-load-balancers`; or use `externalTrafficPolicy: Cluster`, which [can change a shared
/// IP](services.md#edit-services-that-share-an-ip)
impl Describe for NoNode {
    fn classification(&self) -> Classification {
        Classification::error(Code::NoNode, ANNOUNCE_FAILED).event_after(ROLLOUT_TIME)
    }

    fn message(&self) -> String {
        let selected = match self.selected.as_str() {
            "" => String::new(),
            labels => format!("; the advertisements select nodes with {labels}"),
        };
        format!(
            "{} is not announced: no node can announce it{}{selected}",
            self.address,
            reasons_of_each(&self.nodes)
        )
    }

    fn advice(&self) -> String {
        let has = |wanted| self.nodes.iter().any(|(_, why)| *why == wanted);
        let advice = if has(NodeReason::NoSpeaker) {
            "start the speaker there; if it has no pod, compare the node with the tolerations and the nodeSelector of the DaemonSet"
        } else if has(NodeReason::Excluded) {
            REMOVE_EXCLUDE_LABEL
        } else if has(NodeReason::NotSelected) && has(NodeReason::NoEndpoint) {
            &format!(
                "run a pod on a selected node, correct the node selectors of the advertisements, or use externalTrafficPolicy Cluster instead of Local, {CHANGES_SHARED_IP}"
            )
        } else if has(NodeReason::NotSelected) {
            "correct the node selectors of the advertisements"
        } else if has(NodeReason::NoEndpoint) {
            &format!(
                "run a pod on one of these nodes, or use externalTrafficPolicy Cluster, {CHANGES_SHARED_IP}"
            )
        } else if has(NodeReason::NoNetwork) {
            "repair the CNI plugin on that node"
        } else {
            ""
        };
        advice.to_owned()
    }

    fn without_details(&self) -> Option<Reason> {
        let mut nodes: Vec<_> = self
            .nodes
            .iter()
            .map(|(_, why)| (Arc::default(), *why))
            .collect();
        nodes.sort_unstable();
        nodes.dedup();
        Some(Reason::new(Self {
            nodes,
            ..self.clone()
        }))
    }
}

impl NoNode {
    /// `selectors`: the labels of the nodes that each advertisement selects.
    pub(crate) fn new(
        address: IpAddr,
        nodes: Vec<(Arc<str>, NodeReason)>,
        selectors: impl Iterator<Item = String>,
    ) -> Self {
        let are_cause = nodes.iter().any(|(_, why)| *why == NodeReason::NotSelected);
        let selectors: BTreeSet<String> = selectors
            .filter(|labels| are_cause && !labels.is_empty())
            .collect();
        let selected: Vec<String> = selectors.into_iter().take(MAX_NAMES).collect();
        Self {
            address,
            nodes,
            selected: selected.join(" or "),
        }
    }
}

/// Why a node does not announce an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeReason {
    NoSpeaker,
    NoEndpoint,
    NotSelected,
    Excluded,
    NoNetwork,
    Drained,
    /// The address is that of another node.
    OtherHost,
    /// Clients do not reach it in the network of the address.
    NoLink,
    /// Its interface in the network of the address has only just come back.
    NewLink,
    /// It cannot forward yet after a reboot.
    Rebooted,
    /// One of the two. The gossip cannot tell them apart if the word `fwd` does not fit into a speaker's metadata.
    NewLinkOrReboot,
    /// The explaining speaker is isolated, and this node's speaker pod has an IP in none of that speaker's subnets.
    Distant,
}

impl Display for NodeReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoSpeaker => "speaker not ready",
            Self::NoEndpoint => "no ready endpoint",
            Self::NotSelected => "not selected by an advertisement",
            Self::Excluded => "excluded by label node.kubernetes.io/exclude-from-external-load-balancers",
            Self::NoNetwork => "network unavailable",
            Self::Drained => "drained",
            Self::OtherHost => "another node has the address",
            Self::NoLink => "comes last: no working interface in the network of the address",
            Self::NewLink => "comes last: its interface was down less than a minute ago",
            Self::Rebooted => "comes last: it cannot forward yet after a reboot",
            Self::NewLinkOrReboot => "comes last: its interface was down less than a minute ago, or it cannot forward yet after a reboot",
            Self::Distant => "comes last only for speakers that are in other subnets and reach no other speaker by gossip",
        })
    }
}

/// The node does not reply to ping, so its failure cannot be told from that of its speaker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoPing;

/// # Manual: `no-ping` (reachability)
/// Cause: the node has not replied to other nodes' pings for 90 s, so its [pods would not be marked NotReady](dead-nodes.md) if it
/// failed
///
/// Fix: allow ICMP echo between the nodes
impl Describe for NoPing {
    fn classification(&self) -> Classification {
        // After a stall of the speaker, the next ping is up to 20 s away.
        Classification::warning(Code::NoPing, "SlowFailover")
            .confirmed_after(Duration::from_secs(30))
    }

    fn message(&self) -> String {
        "does not reply to ping from other nodes, so after its failure its pods would stay Ready for 40 s or more".to_owned()
    }

    fn advice(&self) -> String {
        "allow ICMP echo between the nodes, or set `failover.dead-nodes: false` in FerroLB's settings".to_owned()
    }
}

/// The packets that this node passes on to the named node for connection handover do not arrive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HandoverDropped(pub Arc<str>);

/// # Manual: `handover-dropped` (reachability)
/// Cause: the packets that the node passes on for [connection handover](handover.md#networks-that-check-source-ips) do not arrive, so
/// handover is off there for an hour
///
/// Fix: let the nodes send packets with the clients' source IPs, replace the qdisc `fq`, or set `layer2.handover: false`, which
/// slows failover unless you also set `gossip.fast-detection: true`
impl Describe for HandoverDropped {
    fn classification(&self) -> Classification {
        Classification::warning(Code::HandoverDropped, "HandoverFailed")
    }

    fn message(&self) -> String {
        format!(
            "the packets of open connections that it passes on to {} do not arrive, so connection handover is off on this node for an hour, and connections are reset when an IP moves",
            self.0
        )
    }

    fn advice(&self) -> String {
        "let the nodes send packets with the source IPs of clients (IP source guard of the switch, port security of the hypervisor, the node's output firewall), replace the qdisc fq if `tc -s qdisc` shows horizon_drops, or set `layer2.handover: false` in FerroLB's settings, which slows failover unless you also set `gossip.fast-detection: true`".to_owned()
    }
}
