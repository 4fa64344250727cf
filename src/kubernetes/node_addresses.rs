//! Lists the IPs of all nodes, so that a speaker can tell a node from another device that replies to its conflict probe.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{self, NodeAddress};
use kube::api::ListParams;
use serde::Deserialize;
use tokio::time::timeout;

use super::api::Api;
use super::client::Server;

/// A probe that needs the list of nodes must still be reported in time.
const TIMEOUT: Duration = Duration::from_millis(750);

/// A whole Node lists its images, which can take tens of kilobytes.
#[derive(Clone, Deserialize)]
struct Node {
    metadata: Option<Metadata>,
    status: Option<Status>,
}

#[derive(Clone, Deserialize)]
struct Metadata {
    name: Option<String>,
}

#[derive(Clone, Deserialize)]
struct Status {
    addresses: Option<Vec<NodeAddress>>,
}

/// The IPs of all nodes with their names, or none if the API server does not reply at once.
pub(super) async fn list(server: &Server) -> BTreeMap<IpAddr, Arc<str>> {
    let api: Api<v1::Node> = Api::all(server.client.clone());
    let from_cache = ListParams::default().match_any();
    let Ok(Ok(nodes)) = timeout(TIMEOUT, api.list_as::<Node>(&from_cache)).await else {
        return BTreeMap::new();
    };
    nodes
        .into_iter()
        .filter_map(|node| Some((Arc::from(node.metadata?.name?), node.status?.addresses?)))
        .flat_map(|(name, addresses): (Arc<str>, _)| {
            // A node address can be a hostname.
            addresses
                .into_iter()
                .filter_map(move |address| Some((address.address.parse().ok()?, name.clone())))
        })
        .collect()
}
