//! The resources in which MetalLB 0.16 shows its state. They are only written if custom resources are the configuration.

use std::sync::Arc;

use crate::allocator::PoolUsage;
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
