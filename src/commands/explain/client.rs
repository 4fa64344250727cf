//! `ferrolb explain --client`: whether one client can use the Service.

use std::net::IpAddr;

use ferrolb_core::config::Peer;
use ferrolb_core::reason::{Code, Description};
use ferrolb_core::view::Service;
use ipnet::IpNet;

use super::explain;
use crate::commands::shared::cluster::backends::Backends;
use crate::commands::shared::cluster::{ClusterSnapshot, Finding, names};
use crate::kubernetes::Observer;

#[derive(Default)]
pub(super) struct ClientCheck {
    pub(super) finding: Option<Finding>,
    /// This host's policy routing rules, if the return path was checked.
    pub(super) policy_rules: Option<Vec<String>>,
}

/// Checks whether the Service admits a client, and then the return path, for which this must be the node that announces the Service.
///
/// # Errors
/// It is another node, or has no route to the client.
pub(super) fn check(
    observer: &Observer,
    snapshot: &ClusterSnapshot,
    client: IpAddr,
) -> anyhow::Result<ClientCheck> {
    let Some((details, explanation)) = snapshot.service.as_ref().zip(explain(snapshot, None))
    else {
        return Ok(ClientCheck::default());
    };
    let (service, on) = (explanation.service, explanation.announced_by());
    if let Some(description) = excluded_client(&details.backends, client) {
        return Ok(ClientCheck {
            finding: Some(Finding::new(service.reference(), description)),
            policy_rules: None,
        });
    }
    let this_node = std::env::var("METALLB_NODE_NAME").unwrap_or_default();
    let pod = snapshot
        .components
        .speakers()
        .map(|speaker| &speaker.pod)
        .find(|pod| on.contains(&pod.node));
    anyhow::ensure!(
        on.iter().any(|node| **node == *this_node),
        "only the announcing node knows its routes: kubectl exec{} -n {} {} -c speaker -- /speaker explain {} --client {client}",
        observer.flags,
        observer.namespace,
        pod.map_or("SPEAKER", |pod| &pod.name),
        service.key
    );
    let uses_bgp = details
        .decision
        .as_ref()
        .is_some_and(|decision| decision.uses_bgp);
    let config = snapshot.assignments.config().filter(|_| uses_bgp);
    check_return_path(
        service,
        config.map_or(&[][..], |config| &config.peers),
        client,
    )
}

/// Checks whether the announcing node answers a client by the way of its requests. Runs on that node.
///
/// # Manual: `other-way-back` (installation)
/// Cause: `ferrolb explain --client` found asymmetric routing: the node sends replies to this client through a different interface
/// than the one on which the requests arrive. With `rp_filter` 1, the kernel drops the requests; otherwise a firewall may drop the
/// replies. Policy routing rules can change the return path. `explain` shows the node's rules, but cannot tell which of them apply,
/// because that depends on the pod's IP, the interface and packet marks
///
/// Fix: run the command that `explain` prints: it adds a route to this client via the router that its requests come through. If the
/// command contains `ROUTER`, the node's routes do not reveal that router's IP, and you have to fill it in. To make the route
/// persistent, add it to the node's network configuration, for the clients' whole subnet. If asymmetric routing is acceptable,
/// the sysctl `net.ipv4.conf.all.rp_filter=2` is enough, which affects every interface
#[cfg(target_os = "linux")]
fn check_return_path(
    service: &Service,
    peers: &[Peer],
    client: IpAddr,
) -> anyhow::Result<ClientCheck> {
    use anyhow::Context as _;

    use crate::net::return_path::ReturnPath;

    let mut addresses = service.ingress.iter().filter_map(|ip| ip.parse().ok());
    let address = addresses
        .find(|ip: &IpAddr| ip.is_ipv4() == client.is_ipv4())
        .context("the Service has no address of the client's family")?;
    let peers: Vec<(IpAddr, Option<&str>)> = peers
        .iter()
        .map(|peer| (peer.peer_address, peer.vrf.as_deref()))
        .collect();
    let path = ReturnPath::find(address, &peers, client)
        .with_context(|| format!("this node has no route to {client}"))?;
    let mut result = ClientCheck {
        finding: None,
        policy_rules: Some(path.rules.clone()),
    };
    if let Some(requests) = path.requests.clone().filter(|_| !path.is_symmetric()) {
        let vrf = path
            .vrf
            .map_or_else(String::new, |name| format!(" in VRF {name}"));
        let message = format!(
            "requests of {client} arrive on {requests}{vrf}, but the answers leave by {}",
            path.answers
        );
        let via = match path.gateway {
            // The client is in the subnet of that interface.
            Some(gateway) if gateway == client => String::new(),
            Some(gateway) => format!(" via {gateway}"),
            None => " via ROUTER".to_owned(),
        };
        let advice = format!("run on this node: ip route replace {client}{via} dev {requests}");
        let description = if path.is_strict {
            Description::error(
                Code::OtherWayBack,
                format!("{message}, so the kernel drops the requests (rp_filter is 1)"),
                advice,
            )
        } else {
            Description::warning(Code::OtherWayBack, message, advice)
        };
        result.finding = Some(Finding::new(service.reference(), description));
    }
    Ok(result)
}

#[cfg(not(target_os = "linux"))]
fn check_return_path(_: &Service, _: &[Peer], _: IpAddr) -> anyhow::Result<ClientCheck> {
    anyhow::bail!("--client works only in a speaker's pod")
}

/// Whether `loadBalancerSourceRanges` excludes a client. kube-proxy applies only the ranges of the client's IP family.
///
/// # Manual: `client-not-allowed` (backends)
/// Cause: an error of `explain --client`: the client is outside the Service's `loadBalancerSourceRanges`
///
/// Fix: add the client's subnet
fn excluded_client(backends: &Backends, client: IpAddr) -> Option<Description> {
    let listed = backends.source_ranges();
    let ranges: Vec<IpNet> = listed
        .iter()
        .filter_map(|range| range.parse::<IpNet>().ok())
        .filter(|range| range.addr().is_ipv4() == client.is_ipv4())
        .collect();
    let is_admitted = ranges.is_empty() || ranges.iter().any(|range| range.contains(&client));
    (!is_admitted).then(|| {
        Description::error(
            Code::ClientNotAllowed,
            format!("the nodes drop connections from {client}, because loadBalancerSourceRanges admits only {}", names(&listed)),
            "add the client's subnet to spec.loadBalancerSourceRanges of the Service",
        )
    })
}
