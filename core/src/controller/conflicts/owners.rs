//! Combines what the controller knows about IPs that are in use: from the API server, the configuration, and the speakers' probes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::requests::Probes;
use crate::config::Config;
use crate::ip_conflicts::IpOwner;

/// The IPs that the cluster depends on, according to the API server.
#[derive(Debug, Default)]
pub(crate) struct Infrastructure {
    pub(crate) nodes: BTreeMap<Arc<str>, Vec<IpAddr>>,
    pub(crate) api_servers: BTreeSet<IpAddr>,
    pub(crate) control_plane_endpoint: BTreeSet<IpAddr>,
}

/// The owners of IPs that are in use outside of Services. Where several owners are known, the later one in this list counts.
pub(crate) fn owners(
    infrastructure: &Infrastructure,
    config: Option<&Config>,
    probes: &Probes,
) -> BTreeMap<IpAddr, IpOwner> {
    let Infrastructure {
        nodes,
        api_servers,
        control_plane_endpoint,
    } = infrastructure;
    let mut owners = BTreeMap::new();
    if config.is_some_and(|config| !config.settings.detects_conflicts) {
        return owners;
    }
    let peers = config.into_iter().flat_map(|config| &config.peers);
    owners.extend(peers.map(|peer| (peer.peer_address, IpOwner::BgpPeer)));
    owners.extend(probes.gateways().map(|ip| (ip, IpOwner::Gateway)));
    owners.extend(api_servers.iter().map(|ip| (*ip, IpOwner::ApiServer)));
    for ip in control_plane_endpoint {
        owners.insert(*ip, IpOwner::ControlPlaneEndpoint);
    }
    for (ip, owner) in probes.devices.owners() {
        // A silent device must not make an IP available that the cluster depends on.
        let is_weaker = match owners.get(&ip) {
            Some(IpOwner::Gateway) => owner.is_last_resort(),
            Some(_) => matches!(owner, IpOwner::Silent(_)),
            None => false,
        };
        if !is_weaker {
            owners.insert(ip, owner);
        }
    }
    for (name, ips) in nodes {
        owners.extend(ips.iter().map(|ip| (*ip, IpOwner::Node(name.clone()))));
    }
    owners
}
