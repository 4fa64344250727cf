//! Finds the Services that have the IP of a node.
//!
//! FerroLB's speakers report that too, but MetalLB's do not. The rule is the speakers': a Service may use the IP of the only node that has
//! a speaker, because no other node can announce that IP.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_core::reason::advice::EXCLUDE_IP;
use ferrolb_core::reason::{Code, Description};

use super::{Assignments, Components, Finding};

/// `speaker_nodes` are the nodes that take part in the election: now for `status`, and after the switch for `preflight`.
pub(crate) fn findings(
    components: &Components,
    assignments: &Assignments,
    speaker_nodes: &BTreeSet<&str>,
) -> Vec<Finding> {
    // The speakers use the host network, so their pod IPs are the nodes' IPs.
    let nodes: BTreeMap<IpAddr, &str> = components
        .speakers()
        .filter_map(|speaker| Some((speaker.pod.address.parse().ok()?, &*speaker.pod.node)))
        // Other load balancers write the IPs of nodes, too.
        .filter(|(ip, _)| !assignments.has_earlier_config && assignments.is_in_pool(*ip))
        .filter(|(_, node)| speaker_nodes.iter().any(|other| other != node))
        .collect();
    assignments
        .services
        .values()
        .filter_map(|service| {
            let (ip, node) = service
                .ingress
                .iter()
                .find_map(|ip| nodes.get_key_value(&ip.parse().ok()?))?;
            let description = Description::error(
                Code::AddressOnHost,
                format!("{ip} is the address of node {node}, and another node has a speaker"),
                EXCLUDE_IP,
            );
            Some(Finding::new(service.reference(), description))
        })
        .collect()
}
