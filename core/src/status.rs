//! The resources in which MetalLB 0.16 shows its state. They are only written if custom resources are the configuration.

use std::sync::Arc;

use crate::view::ObjectKey;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResourceStatus {
    /// `ConfigurationState` of this component: the error if the configuration is not used.
    Configuration(Option<String>),
    /// The status of an `IPAddressPool`.
    Pool(PoolUsage),
    /// `ServiceL2Status` of a Service that this node announces: the interfaces, or empty for all.
    Layer2(ObjectKey, Arc<[String]>),
    /// `ServiceBGPStatus` of a Service that this node announces: the names of the peers, sorted.
    Bgp(ObjectKey, Arc<[String]>),
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PoolUsage {
    pub name: String,
    pub v4: Usage,
    pub v6: Usage,
    /// The number of Services with addresses of the pool.
    pub services: i64,
}

/// Numbers of addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// `i64::MAX` if there is a CIDR with 62 or more host bits.
    pub capacity: i64,
    /// A shared address counts once.
    pub in_use: i64,
}
