//! The interface between controller or speaker and the cluster, which is Kubernetes or, in standalone mode, a folder of manifests.
//!
//! The cluster sends each [`Change`] over a bounded channel and waits if it is full. The changes of one object arrive in order.
//! An unreachable API server causes no changes, so everything stays announced.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::controller::Controller;
use ferrolb_core::ip_conflicts::Update;
use ferrolb_core::status::ResourceStatus;
use ferrolb_core::view;
use ipnet::IpNet;

pub use ferrolb_core::view::{Change, Kind};

/// Why a status was not written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// A newer version exists. It arrives as a [`Change`], and the controller decides again. Like [`WriteError::Gone`], this can also be
    /// the wrong response of a proxy, which no change follows.
    #[error("the Service has changed")]
    Conflict,
    #[error("the Service was deleted")]
    Gone,
    /// The API server rejected the write, and would do so again until the RBAC or an admission policy is fixed.
    #[error("{0}")]
    Refused(String),
    /// A temporary failure, with the retry delay that the API server requests, which can be zero.
    #[error("the API server is unavailable")]
    Unavailable(Duration),
}

/// Receives the decisions of controller and speaker.
pub trait Cluster: Clone + Send + Sync + 'static {
    /// Tries once to write the ingress addresses of a Service, without changing its metadata or spec.
    fn write_status(
        &self,
        write: view::StatusWrite,
    ) -> impl Future<Output = Result<(), WriteError>> + Send;

    /// Whether the API server has responded to the last request, and accepts the token.
    fn api_access(&self) -> view::ApiAccess {
        view::ApiAccess::Working
    }

    /// Queues a Kubernetes Event, or drops it if the queue is full. Never blocks.
    fn record(&self, event: view::KubernetesEvent);

    /// Replaces the statuses that MetalLB's status resources should have. Never blocks.
    fn show(&self, _statuses: Vec<ResourceStatus>) {}

    /// Replaces the stored configuration, which controller and speakers continue with after a restart. `None` means that another controller
    /// is the leader. Never blocks.
    fn keep(&self, _configuration: Option<Arc<view::ConfigSource>>) {}

    /// Shows the controller's state after each batch of changes. The demo prints its verdict on the configuration.
    fn observe_controller(&self, _controller: &Controller) {}

    /// Replaces the nodes that this speaker finds dead. Never blocks.
    fn report_dead(&self, _nodes: BTreeSet<Arc<str>>) {}

    /// Replaces what this component has to write into the shared records of IP conflicts. Never blocks.
    fn update_conflicts(&self, _update: Update) {}

    /// The IPs of all nodes, as far as they are known, each with the name of its node.
    fn node_addresses(&self) -> impl Future<Output = BTreeMap<IpAddr, Arc<str>>> + Send {
        std::future::ready(BTreeMap::new())
    }

    /// Whether the API server says that a Node does not exist.
    fn is_node_gone(&self, _name: &str) -> impl Future<Output = bool> + Send {
        std::future::ready(false)
    }

    /// Whether the API server shows the pod of this process without a `deletionTimestamp`, or is down.
    fn own_pod_stays(&self) -> impl Future<Output = bool> + Send {
        std::future::ready(false)
    }

    /// Sets whether controllers mark the pods of dead nodes as not ready, and which addresses BGP advertises. Never blocks.
    fn mark_dead(&self, _is_on: bool, _bgp_prefixes: Vec<IpNet>) {}
}
