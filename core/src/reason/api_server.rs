//! Why a component does not know the current state of the cluster.

use std::time::Duration;

use super::{Classification, Code, Describe};

/// Outlasts a broken connection and the restart of one of several API servers.
const RECONNECT_TIME: Duration = Duration::from_secs(10);

/// The API server does not respond to this speaker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoApiServer;

/// # Manual: `no-api-server` (installation)
/// Cause: a speaker has not reached the API server for 10 s. It keeps its IPs and stays in the election, but [sees no
/// change](troubleshooting.md#a-node-is-notready-and-keeps-its-ips) of Services, endpoints or Nodes. It reports this in its log and
/// its metrics
///
/// Fix: restore the connection from that node to the API server, or shut the node down. `ferrolb drain` has no effect on that speaker
impl Describe for NoApiServer {
    fn classification(&self) -> Classification {
        // An Event could only be recorded when the outage is over.
        Classification::error_without_event(Code::NoApiServer).confirmed_after(RECONNECT_TIME)
    }

    fn message(&self) -> String {
        "the speaker cannot reach the API server, so it does not announce new Services, and keeps announcing IPs whose pods have moved".to_owned()
    }

    fn advice(&self) -> String {
        "restore the connection from that node to the API server: check the node's firewall and routes, and its kube-proxy, which forwards the Service default/kubernetes. If that takes long, shut the node down, so that other nodes take over its IPs".to_owned()
    }
}
