//! Why the interfaces that the configuration names keep a node from announcing an IP by layer 2.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;

use super::{ANNOUNCE_FAILED, Classification, Code, Describe, Remedy};
use crate::text::list;

/// The announcing node has none of the interfaces that the configuration names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterfaceMissing {
    pub address: IpAddr,
    pub interfaces: Arc<[String]>,
    pub node: Arc<str>,
}

/// # Manual: `interface-missing` (announcement)
/// Cause: the elected node has none of the interfaces of the L2Advertisement, or of [`layer2.interfaces`](settings.md#layer2); or that
/// setting excludes the interface in the IP's subnet, and names only interfaces in other subnets
///
/// Fix: select other nodes or interfaces. If the subnets share a link, add the IP's subnet to `layer2.on-link-subnets`
impl Describe for InterfaceMissing {
    fn classification(&self) -> Classification {
        Classification::error(Code::InterfaceMissing, ANNOUNCE_FAILED).remedy(Remedy::EditConfig)
    }

    fn message(&self) -> String {
        let Self { address, node, .. } = self;
        format!(
            "the interfaces specified by LB IP \"{address}\" doesn't exist in assigned node \"{node}\": {}",
            list(&self.interfaces)
        )
    }

    fn advice(&self) -> String {
        "select other nodes or interfaces in the L2Advertisement, or other interfaces in the key `ferrolb`".to_owned()
    }
}

/// `layer2.interfaces` excludes the announcing node's interface in the IP's subnet, and names only interfaces in other subnets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterfaceExcluded {
    pub address: IpAddr,
    /// The subnet of the excluded interface.
    pub subnet: IpNet,
    /// The value of the setting.
    pub interfaces: Arc<[String]>,
    pub node: Arc<str>,
}

impl Describe for InterfaceExcluded {
    fn classification(&self) -> Classification {
        // A new subnet of a named interface is known a moment before layer 2 announces there.
        Classification::error(Code::InterfaceMissing, ANNOUNCE_FAILED)
            .confirmed_after(Duration::from_secs(1))
            .remedy(Remedy::EditConfig)
    }

    fn message(&self) -> String {
        let Self {
            address,
            subnet,
            interfaces,
            node,
        } = self;
        format!(
            "node {node} does not announce {address} on its interface in {subnet}, because layer2.interfaces names only interfaces in other subnets: {}",
            list(interfaces)
        )
    }

    fn advice(&self) -> String {
        format!(
            "add the node's interface in {} to layer2.interfaces in FerroLB's settings; if a named interface is on the same link, add that subnet to layer2.on-link-subnets instead",
            self.subnet
        )
    }
}
