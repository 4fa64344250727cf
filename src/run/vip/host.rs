//! Finds this node's interface in the subnet of the VIP, and detects whether another device uses the VIP.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use ferrolb_core::speaker::conflicts::prober::{Replies, Timing};
use ferrolb_protocols::interface::Interface;
use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::memberlist::Status;
use ipnet::IpNet;

use crate::net::{interfaces, memberlist};
use crate::run::speaker::probe;

const RETRY: Duration = Duration::from_secs(1);

/// How long to wait for the network. This is less than the kubelet waits before it restarts the pod.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Debug)]
pub(super) struct Host {
    pub(super) interface: String,
    /// This node's own IP in the subnet of the VIP.
    pub(super) ip: IpAddr,
    pub(super) network: IpNet,
}

impl Host {
    /// Like [`Host::find`], but waits a while for the network, which may come up later than the kubelet.
    pub(super) async fn wait(address: IpAddr, interface: Option<&str>) -> anyhow::Result<Self> {
        let start = Instant::now();
        loop {
            let found = Self::find(address, interface);
            if found.is_ok() || start.elapsed() >= NETWORK_TIMEOUT {
                return found;
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// # Errors
    /// The node has no interface in the subnet of the VIP, or the VIP is configured on one of its interfaces.
    pub(super) fn find(address: IpAddr, interface: Option<&str>) -> anyhow::Result<Self> {
        let mut all = interfaces::list().context("cannot list this node's interfaces")?;
        let has_it = |interface: &&Interface| {
            interface
                .addresses
                .iter()
                .any(|own| own.net.addr() == address)
        };
        if let Some(same) = all.iter().find(has_it) {
            bail!(
                "{address} is on interface {}: remove it there, or choose an address that no host has",
                same.name
            );
        }
        all.retain(|candidate| {
            !candidate.is_loopback && interface.is_none_or(|name| candidate.name == name)
        });
        if let Some(name) = interface {
            ensure!(!all.is_empty(), "found no interface {name:?} (--interface)");
        }
        let near = |interface: &Interface| {
            Some((interface.name.clone(), interface.address_near(address)?))
        };
        if let Some((interface, network)) = all.iter().find_map(near) {
            return Ok(Self {
                interface,
                ip: network.addr(),
                network,
            });
        }
        let networks = |interface: &Interface| {
            let networks = interface.networks().into_iter();
            let same_version = networks.filter(|net| net.addr().is_ipv4() == address.is_ipv4());
            let shown = same_version.map(|net| format!("{net} ({})", interface.name));
            shown.collect::<Vec<String>>()
        };
        let networks: Vec<String> = all.iter().flat_map(networks).take(5).collect();
        let networks = if networks.is_empty() {
            "no subnet of this IP version".to_owned()
        } else {
            networks.join(", ")
        };
        bail!("{address} is in no network of this node: it has {networks}")
    }
}

/// Waits until memberlist has found the other nodes, and no device other than those nodes replies to ARP or NDP for the VIP.
pub(super) async fn wait_until_free(
    address: IpAddr,
    peers: &[IpAddr],
    gossip: &memberlist::Handle,
) {
    let mut status = gossip.status();
    // An error means that memberlist has stopped, which the caller notices.
    let _ = status.wait_for(|status| *status != Status::Joining).await;
    let mut reported = BTreeSet::new();
    loop {
        let mut hosts = vec![address];
        hosts.extend(peers);
        hosts.extend(gossip.hosts().borrow().values().map(|host| host.ip));
        let foreign_macs = foreign_macs(address, &probe(hosts, Timing::REPEATED).await);
        if foreign_macs.is_empty() {
            return;
        }
        if foreign_macs != reported {
            tracing::error!(
                event = "addressInUse",
                %address,
                mac = ?foreign_macs,
                "another host has the address: choose a free one, or let this node reach the others on the gossip port"
            );
            reported = foreign_macs;
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// The MAC addresses that reply for the VIP and do not belong to one of the other nodes.
fn foreign_macs(address: IpAddr, answers: &BTreeMap<IpAddr, Replies>) -> BTreeSet<MacAddr> {
    let of_nodes = answers.iter().filter(|(ip, _)| **ip != address);
    let of_nodes: BTreeSet<_> = of_nodes.flat_map(|(_, replies)| &replies.macs).collect();
    let of_address = answers
        .get(&address)
        .into_iter()
        .flat_map(|replies| &replies.macs);
    of_address
        .filter(|mac| !of_nodes.contains(mac))
        .copied()
        .collect()
}
