//! Why a component does not know the current state of the cluster.

use std::time::Duration;

use super::{Classification, Code, Describe, Problem, Reason};
use crate::text::excerpt;
use crate::view::UndecodableObject;

/// Outlasts a broken connection and the restart of one of several API servers.
const RECONNECT_TIME: Duration = Duration::from_secs(10);

/// The API server does not respond to this speaker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoApiServer;

/// # Manual: `no-api-server` (installation)
/// Cause: a speaker has not reached the API server for 10 s, or its token is rejected (HTTP 401).
/// It keeps its IPs and stays in the election, but [sees no
/// change](troubleshooting.md#a-node-is-notready-and-keeps-its-ips) of Services, endpoints or Nodes. It reports this in its log and
/// its metrics
///
/// Fix: restore the connection from that node to the API server, or shut the node down. For a rejected token, delete the speaker's
/// pod. `ferrolb drain` has no effect on that speaker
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

/// The API server responds to this speaker with HTTP 401. The consequences, and therefore the code, are those of [`NoApiServer`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRejected;

impl Describe for TokenRejected {
    fn classification(&self) -> Classification {
        NoApiServer.classification()
    }

    fn message(&self) -> String {
        "the API server rejects the speaker's ServiceAccount token (HTTP 401), so the speaker does not announce new Services, and keeps announcing IPs whose pods have moved".to_owned()
    }

    fn advice(&self) -> String {
        "delete the speaker's pod on that node, so that its replacement gets a new token. If that does not help, check the node's kubelet, which renews tokens, and the clocks and --service-account-key-file of the API servers".to_owned()
    }
}

/// The path of a field that FerroLB reads, but cannot decode.
#[derive(Debug, Clone, PartialEq, Eq)]
struct UndecodableField(String);

/// # Manual: `undecodable-object` (installation)
/// Cause: a field that FerroLB reads has a value that does not fit its type in the Kubernetes API. FerroLB uses the object without that
/// field. Such a Service keeps its IP, but gets no new one
///
/// Fix: correct the field that the message names. If its value is valid, report a bug
impl Describe for UndecodableField {
    fn classification(&self) -> Classification {
        // Every speaker would record the same Event.
        Classification::error_without_event(Code::UndecodableObject)
    }

    fn message(&self) -> String {
        format!("the field {:?} cannot be decoded, and is ignored", self.0)
    }

    fn advice(&self) -> String {
        "correct that field with kubectl edit. If its value is valid, report this as a bug of FerroLB".to_owned()
    }
}

impl From<&UndecodableObject> for Problem {
    fn from(object: &UndecodableObject) -> Self {
        Self {
            about: object.about.clone(),
            reason: Reason::new(UndecodableField(excerpt(&object.field))),
        }
    }
}
