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
/// Cause: the elected node has none of the interfaces of the L2Advertisement, or of [`layer2.interfaces`](settings.md#layer2); or one
/// of those lists excludes the interface in the IP's subnet, and names only interfaces in other subnets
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

/// A list that limits the interfaces on which an IP is announced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InterfaceList {
    /// `layer2.interfaces`.
    Setting,
    /// The `interfaces` of all L2Advertisements with which the node announces the IP.
    Advertisements,
}

/// A list excludes the announcing node's interface in the IP's subnet, and names only interfaces in other subnets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterfaceExcluded {
    pub address: IpAddr,
    /// The subnet of the excluded interface.
    pub subnet: IpNet,
    pub excluded_by: InterfaceList,
    /// The names in that list.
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
            excluded_by,
            interfaces,
            node,
        } = self;
        let cause = match excluded_by {
            InterfaceList::Setting => "layer2.interfaces",
            InterfaceList::Advertisements => "the L2Advertisement",
        };
        format!(
            "node {node} does not announce {address} on its interface in {subnet}, because {cause} names only interfaces in other subnets: {}",
            list(interfaces)
        )
    }

    fn advice(&self) -> String {
        let field = match self.excluded_by {
            InterfaceList::Setting => "layer2.interfaces in FerroLB's settings",
            InterfaceList::Advertisements => "spec.interfaces of the L2Advertisement",
        };
        format!(
            "add the node's interface in {} to {field}; if a named interface is on the same link, add that subnet to the setting layer2.on-link-subnets instead",
            self.subnet
        )
    }
}
