//! What the commands need to know about a problem beyond its code. Components serve this as JSON, so that messages are free to change.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Facts {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probe_failure: Option<ProbeFailure>,
    /// The node that also uses the IP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conflicting_node: Option<String>,
    /// Whether the Service's pool has advertisements, and their `serviceSelectors` all exclude the Service.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_excluded_by_selectors: bool,
}

/// How a reachability probe has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ProbeFailure {
    /// ARP or NDP has had no reply.
    Unresolved,
    ConnectionTimeout,
    ConnectionRefused,
    /// A failure that only a later release knows.
    #[serde(other)]
    Other,
}
