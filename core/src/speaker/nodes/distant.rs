//! Finds the distant nodes: those whose speaker pod has an IP in none of this node's subnets.
//!
//! Only gossip tells a speaker in which subnets clients reach the other nodes. An isolated speaker therefore ranks the distant nodes last,
//! because they probably cannot serve the clients of this node. Nodes in each other's subnets still elect the same one among them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_protocols::memberlist::Name;
use ipnet::IpNet;

use super::signals::Nodes;

#[derive(Debug, Default)]
pub(super) struct DistantNodes {
    /// The subnets of this node's interfaces that use ARP, and the former ones in which a speaker pod has its IP.
    subnets: BTreeSet<IpNet>,
    pod_ips: BTreeSet<(Name, IpAddr)>,
    nodes: Nodes,
}

impl DistantNodes {
    pub(super) fn contains(&self, node: &str) -> bool {
        self.nodes.contains(node)
    }

    /// Takes the present subnets of this node. Returns whether the distant nodes have changed.
    pub(super) fn set_subnets(&mut self, subnets: impl Iterator<Item = IpNet>) -> bool {
        // NetworkManager and systemd-networkd remove the addresses of a link that goes down. The nodes on that link must not become distant,
        // or this node would claim their IPs when the link returns.
        self.subnets
            .retain(|subnet| self.pod_ips.iter().any(|(_, ip)| subnet.contains(ip)));
        self.subnets.extend(subnets);
        self.update()
    }

    /// Takes the nodes and IPs of the speaker pods. Returns whether the distant nodes have changed.
    pub(super) fn set_pod_ips(&mut self, pod_ips: BTreeSet<(Name, IpAddr)>) -> bool {
        self.pod_ips = pod_ips;
        self.update()
    }

    /// Without a subnet of its family, nothing is known about an IP.
    fn is_outside_subnets(&self, ip: IpAddr) -> bool {
        let is_of_family = |subnet: &IpNet| subnet.addr().is_ipv4() == ip.is_ipv4();
        self.subnets.iter().any(is_of_family)
            && !self.subnets.iter().any(|subnet| subnet.contains(&ip))
    }

    fn update(&mut self) -> bool {
        let nodes_with = |is_outside: bool| -> Nodes {
            self.pod_ips
                .iter()
                .filter(|(_, ip)| self.is_outside_subnets(*ip) == is_outside)
                .map(|(node, _)| node.clone())
                .collect()
        };
        // The labels of the speakers can also select a pod on the pod network, whose IP says nothing about its node.
        let nodes = &nodes_with(true) - &nodes_with(false);
        std::mem::replace(&mut self.nodes, nodes) != self.nodes
    }
}
