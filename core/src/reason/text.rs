//! The texts of all reasons. Each begins like that of MetalLB 0.12.1, if it has one.

use std::fmt::{self, Display, Write};

use ferrolb_compat::go::quote::quote;
use ferrolb_compat::names::ANNOTATION_LOAD_BALANCER_IPS;
use ferrolb_protocols::layer2::client::Outcome;
use ferrolb_protocols::layer2::{Problem as Found, Protocol};

use super::{
    Admits, EndpointReason, MAX_NAMES, NodeReason, Offer, PeerReason, Place, PoolReason, Problem,
    Reason, RequestError, SharingConflict, Taken, VipReason,
};
use crate::ip::{IpFamily, Quoted};
use crate::ip_conflicts::IpOwner;
use crate::view::KubernetesEvent;

/// The API server accepts Event messages of up to 1,024 bytes; ours quote annotations, which may be longer.
const MAX_MESSAGE: usize = 880;

impl Problem {
    pub fn event(&self) -> KubernetesEvent {
        KubernetesEvent {
            about: self.about.clone(),
            warning: true,
            reason: self.reason.event(),
            message: self.message(),
        }
    }

    /// The text of an Event or a log line: what is wrong, how to correct it, and the code.
    pub fn message(&self) -> String {
        let mut text = match (&self.reason, self.reason.event()) {
            (Reason::InvalidRequest { why, .. }, "LoadBalancerFailed") => {
                format!("invalid requested loadbalancer IPs: {why}")
            }
            (reason, "AllocationFailed") => {
                let service = quote(self.about.key.as_str());
                format!("Failed to allocate IP for {service}: {reason}")
            }
            (reason, _) => reason.to_string(),
        };
        if text.len() > MAX_MESSAGE {
            text.truncate(text.floor_char_boundary(MAX_MESSAGE));
            text.push_str("...");
        }
        let fix = self.reason.fix();
        if !fix.is_empty() {
            let _ = write!(text, " ({fix})");
        }
        let _ = write!(text, " [{}]", self.reason.code());
        text
    }
}

/// A name, in quotes if it has something that nobody sees otherwise.
fn visible(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:".contains(c);
    if name.chars().all(is_plain) {
        name.to_owned()
    } else {
        quote(name)
    }
}

/// The first names, separated by commas.
pub(super) fn list(all: &[impl Display]) -> String {
    let first = all.iter().take(MAX_NAMES).map(ToString::to_string);
    let mut text = first.collect::<Vec<_>>().join(",");
    if all.len() > MAX_NAMES {
        text.push_str(" and others");
    }
    text
}

/// Writes the reason of each node, peer or pool.
fn write_each(f: &mut fmt::Formatter<'_>, all: &[(impl Display, impl Display)]) -> fmt::Result {
    for (index, (name, why)) in all.iter().take(MAX_NAMES).enumerate() {
        write!(f, "{}{name}: {why}", if index > 0 { "; " } else { ": " })?;
    }
    f.write_str(if all.len() > MAX_NAMES {
        "; and others"
    } else {
        ""
    })
}

fn write_cause(f: &mut fmt::Formatter<'_>, cause: &str) -> fmt::Result {
    match cause {
        "" => Ok(()),
        cause => write!(f, ": {cause}"),
    }
}

impl Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Configuration(reason, place) => {
                reason.fmt(f)?;
                match place {
                    Place::Namespace(_, idle) => idle.iter().try_for_each(|one| write!(f, "; {one}")),
                    Place::Refused(_) | Place::ConfigMap(_) => Ok(()),
                }
            }
            Self::NoConfiguration(Some(object)) => {
                write!(f, "no valid configuration: see the Events of {object}")
            }
            Self::NoConfiguration(None) => f.write_str(
                "no valid configuration: found neither the ConfigMap with the key \"config\" nor an IPAddressPool",
            ),
            Self::NoFreeAddress { pools, .. } if pools.is_empty() => {
                f.write_str("no available IPs: no address pool is configured")
            }
            Self::NoFreeAddress {
                family,
                requested,
                pools,
            } => {
                if let (Some(name), [(_, why)]) = (requested, &pools[..]) {
                    let name = quote(name);
                    return write!(f, "no available IPs in pool {name} for {family} IPFamily: {why}");
                }
                write!(f, "no available IPs for {family} IPFamily")?;
                write_each(f, pools)
            }
            Self::UnknownPool { pool, known } if known.is_empty() => {
                write!(f, "unknown pool {}", quote(pool))
            }
            Self::UnknownPool { pool, known } => {
                let known: Vec<String> = known.iter().map(|name| visible(name)).collect();
                let pool = quote(pool);
                write!(f, "unknown pool {pool}: this Service can use {}", list(&known))
            }
            Self::AddressNotAllowed { addresses, why, .. } => {
                write!(f, "{} is not allowed in config: {why}", Quoted(addresses))
            }
            Self::OtherPool { addresses, pool, .. } => write!(
                f,
                "requested loadBalancer IP(s) {} is not compatible with requested address pool {pool}",
                Quoted(addresses)
            ),
            Self::PoolReserved { pool, users, addresses, .. } => {
                write!(f, "pool {pool} not compatible for ip assignment: it ")?;
                if !addresses.is_empty() {
                    write!(f, "has {}, and ", list(addresses))?;
                }
                write!(f, "is only for {users}")
            }
            Self::AddressInUse {
                service,
                address,
                holders,
                why,
                ..
            } => write!(
                f,
                "can't change sharing key for \"{service}\", address also in use by {}: {why} ({address})",
                list(holders)
            ),
            Self::PortInUse { port, address, by } => write!(
                f,
                "port {}/{} is already in use on \"{address}\", by {by}",
                port.protocol, port.port
            ),
            Self::AddressTaken { address, owner, result } => {
                write!(f, "{} has {address}", IpOwner::Probed(*owner))?;
                f.write_str(match result {
                    Taken::Refused => "",
                    Taken::Replaced => ", so this Service gets another address",
                    Taken::Kept => ", too. The Service keeps the IP, and clients may reach either of them",
                    Taken::NotAnnounced => ", so it is not announced",
                })
            }
            Self::DefaultGateway { address, node } => {
                write!(f, "{address} is the default gateway of node {node}, so it is not announced")
            }
            Self::HiddenByIpvs { address, owner } => write!(
                f,
                "{address} is the IP of {owner}. kube-proxy in IPVS mode makes it a local IP on every node, so that nodes no longer reach {owner}"
            ),
            Self::InvalidRequest { why, .. } => why.fmt(f),
            Self::WrongFamily { addresses, family } => write!(
                f,
                "requested loadBalancer IP(s) {} does not match the ipFamily of the service, which is {family}",
                Quoted(addresses)
            ),
            Self::InvalidClusterIps { why, .. } => {
                write!(f, "Failed to retrieve clusterIPs family: {why}")
            }
            Self::UnknownNamespace => f.write_str(
                "an IPAddressPool selects namespaces by their labels, but the controller cannot read the Namespace",
            ),
            Self::UnclearStatus(why) => write!(f, "Failed to retrieve lbIPs family: {why}"),
            Self::StatusRefused(error) => write!(f, "Failed to write the status: {error}"),
            Self::OtherWriter { ours, theirs } if ours.is_empty() => {
                write!(f, "another program keeps writing [{}] into the status", list(theirs))
            }
            Self::OtherWriter { ours, theirs } => write!(
                f,
                "another program replaces {} in the status by [{}]",
                Quoted(ours),
                list(theirs)
            ),
            Self::AnnotationIgnored(names) => {
                let names: Vec<String> = names.iter().map(|name| quote(name)).collect();
                write!(f, "ignored annotations: {}", list(&names))
            }
            Self::LabelIgnored(name) => write!(f, "the label {} has no effect", quote(name)),
            Self::OtherType(name) => {
                write!(f, "{name} has no effect, because the Service is not of type LoadBalancer")
            }
            Self::ExternalIp(address) => write!(f, "{address} in spec.externalIPs is not announced"),
            Self::NoAdvertisement { pool, selects_pool } => {
                let what = if *selects_pool { "this Service" } else { "the pool" };
                write!(
                    f,
                    "the address from pool {} is not announced: no L2Advertisement or BGPAdvertisement selects {what}",
                    quote(pool)
                )
            }
            Self::NoBgpPeer(pool) => write!(
                f,
                "the address from pool {} is not announced: it uses BGP, but no BGP peer is configured",
                quote(pool)
            ),
            Self::NoEndpoint { addresses, why } => write!(
                f,
                "{} is not announced: no endpoint is ready, because {}",
                list(addresses),
                match why {
                    EndpointReason::NotReady => "the pods are not ready",
                    EndpointReason::NoPod => "no pod has the labels of the selector",
                    EndpointReason::NoSelector => "the Service has no selector",
                }
            ),
            Self::NoPort(name) if name.is_empty() => f.write_str("a port of the Service has no name, but the ports of its endpoints have"),
            Self::NoPort(name) => write!(f, "no pod has the port {} of the Service", quote(name)),
            Self::NoNode { address, nodes, selected } => {
                write!(f, "{address} is not announced: no node can announce it")?;
                write_each(f, nodes)?;
                match selected.as_str() {
                    "" => Ok(()),
                    labels => write!(f, "; the advertisements select nodes with {labels}"),
                }
            }
            Self::NoRoute { address, has_layer2, peers } => {
                let how = if *has_layer2 { "announced by layer 2, but not by BGP" } else { "not announced" };
                write!(f, "{address} is {how}: no router has its route")?;
                write_each(f, peers)
            }
            Self::OutsidePools { addresses, why } => write!(
                f,
                "{} is not announced: assigned IP not allowed by config: {why}",
                Quoted(addresses)
            ),
            Self::InvalidStatus(text) => {
                write!(f, "invalid load balancer IP {} in the status", quote(text))
            }
            Self::InterfaceMissing { address, interfaces, node } => write!(
                f,
                "the interfaces specified by LB IP \"{address}\" doesn't exist in assigned node \"{node}\": {}",
                list(interfaces)
            ),
            Self::Layer2(Found::AddressConflict { address, mac, interface }, _) => write!(
                f,
                "address {address} is also used by the host with MAC address {mac} on interface {interface}"
            ),
            Self::Layer2(Found::AddressOnHost { address, interface }, node) => write!(
                f,
                "{address} is configured on interface {interface} of node {node}, so its kernel answers for it even when another node announces it"
            ),
            Self::NetworkAddress { address, network } => write!(
                f,
                "{address} is the {} of the network {network}, and many clients do not connect to it",
                if *address == network.network() { "first address" } else { "broadcast address" }
            ),
            Self::PodNetwork { address, node } => write!(
                f,
                "{address} is in the network of the pods on node {node}, so connections to it do not leave the cluster"
            ),
            Self::NodeAddress { address, node } => write!(f, "{address} is the address of node {node}"),
            Self::NoAnswer { address, port, node, why, never } => {
                write!(f, "{address}, which node {node} announces, ")?;
                match (why, port) {
                    (Outcome::NoConnection, Some(port)) => write!(f, "does not answer connections to TCP port {port}"),
                    (Outcome::Refused, Some(port)) => write!(f, "refuses connections to TCP port {port}"),
                    _ => write!(f, "does not answer {} requests", Protocol::of(*address).as_str()),
                }?;
                never.iter().try_for_each(|tester| write!(f, " from node {tester}, and has never answered it"))
            }
            Self::OutsideNetworks { address, node, networks } => {
                write!(f, "no host has asked for {address}, which is outside the networks of node {node} that announces it")?;
                write_cause(f, &list(networks))
            }
            Self::RoutedInNetwork { address, network } => write!(
                f,
                "{address} is only announced by BGP, but hosts in {network}, a network of the nodes, ask for it by {} and get no reply",
                Protocol::of(*address).as_str()
            ),
            Self::UndeclaredPort { target, declared } => {
                write!(f, "the targetPort is {target}, but the pods declare only {}", list(declared))
            }
            Self::OtherPods { others, serving } => write!(
                f,
                "besides {serving}, the selector fits the pods of {}, which have other images or ports and get some of the connections",
                list(others)
            ),
            Self::NetworkPolicy { policies, target, admits } => {
                write!(f, "NetworkPolicy {} admits ", list(policies))?;
                match admits {
                    Admits::Nothing => write!(f, "no client from outside the cluster to {target} of the pods"),
                    Admits::OnlyClients => write!(f, "only some subnets to {target}, but with externalTrafficPolicy Cluster the pods see IPs of nodes instead of clients"),
                    Admits::OnlyNodes => write!(
                        f,
                        "the nodes' IPs to {target}, but not the pod network. With an overlay such as VXLAN, connections that another node forwards come from its tunnel IP, and fail"
                    ),
                }?;
                f.write_str(", if the CNI plugin enforces policies")
            }
            Self::NoGossip(port) => write!(
                f,
                "its speaker reaches no other speaker on port {port}, so failover takes 40 s or more instead of a second"
            ),
            Self::NoPing => f.write_str("does not reply to ping from other nodes, so after its failure its pods would stay Ready for 40 s or more"),
            Self::NodeDown => f.write_str("seems to be down: its speaker has left memberlist and cannot be reached. Other nodes announce its IPs"),
            Self::OtherClass { class, address } => {
                write!(f, "has {address} from an address pool, but FerroLB does not announce it, because its loadBalancerClass is {}", quote(class))
            }
            Self::AnnotationElsewhere { name, object } => {
                write!(f, "the annotation {} is on {object}, but not on the Service", quote(name))
            }
            Self::BfdSessionDown(peer) => write!(
                f,
                "the BGP session with {peer} is established, but BFD is down, so a failure is only detected after the hold time"
            ),
            Self::Layer2(Found::StrictArpOff { addresses, interfaces }, _) => write!(
                f,
                "kube-proxy runs in IPVS mode without strict ARP, so every node answers for {} on {}",
                list(addresses),
                list(interfaces)
            ),
            Self::Layer2(Found::NoCarrier { interface, networks }, _) => {
                let networks: Vec<String> = networks.iter().map(ToString::to_string).collect();
                write!(f, "interface {interface} has no link, so clients in {} do not reach this node there", list(&networks))
            }
            Self::Layer2(Found::RequestsDropped { address, client, interface, has_address, answers }, node) => {
                write!(f, "{client} asks for {address} on interface {interface} of node {node}, where rp_filter drops its packets: ")?;
                f.write_str(if *has_address { "" } else { "the interface has no IPv4 address, and " })?;
                match answers {
                    Some(answers) => write!(f, "the route to it uses {answers}"),
                    None => f.write_str("there is no route to it"),
                }
            }
            Self::OneFamily { missing, pool, other } => write!(
                f,
                "no {missing} address with ipFamilyPolicy PreferDualStack: a Service uses only one pool, and {pool} has none, only {other}"
            ),
            Self::BgpSessionDown { peer, why, .. } => {
                write!(f, "BGP session with {peer} is down: {why}")
            }
            Self::VipStandby(why) => match why {
                VipReason::NoPod => f.write_str("cannot take over the VIP: it has no pod ferrolb-vip"),
                VipReason::PodNotReady(cause) if cause.is_empty() => f.write_str("cannot take over the VIP: its pod ferrolb-vip is not ready"),
                VipReason::PodNotReady(cause) => write!(f, "cannot take over the VIP: its pod ferrolb-vip is not ready: {cause}"),
                VipReason::Unreachable => f.write_str("may be unable to take over the VIP: the metrics of its pod ferrolb-vip cannot be read"),
                VipReason::Isolated => f.write_str("cannot take over the VIP: its pod ferrolb-vip sees none of the other control plane nodes"),
                VipReason::ApiServerNotReady => f.write_str("cannot take over the VIP: its API server fails the health check, or another host has the VIP"),
                VipReason::ReadinessUnknown => f.write_str(
                    "cannot tell whether its API server is ready, so it ranks below other nodes, and may keep the VIP while its API server does not work",
                ),
            },
            Self::ConfigRefused { error, result } => {
                write!(f, "Configuration refused, {result}: {error}")
            }
            Self::ConfigMissing(result) => write!(f, "the configuration was deleted, {result}"),
            Self::ConfigMisnamed(name) => {
                write!(f, "has no effect, because the name of the ConfigMap must be {}", quote(name))
            }
            Self::ConfigIgnored { by_config_map } => {
                let other = if *by_config_map { "the ConfigMap is" } else { "the custom resources are" };
                write!(f, "has no effect, because {other} the configuration")
            }
            Self::OtherNamespace(namespace) => write!(
                f,
                "has no effect, because the load balancer reads only the namespace {namespace}"
            ),
            Self::SettingIgnored(fields) => {
                write!(f, "unknown fields in the key `ferrolb` have no effect: {}", list(fields))
            }
            Self::NoController(why) => {
                f.write_str("no controller is ready, so no Service gets an address")?;
                write_cause(f, why)
            }
            Self::NoSpeaker(node, why) => {
                write!(f, "the speaker on {node} is not ready")?;
                write_cause(f, why)
            }
            Self::NoSpeakers(why) => {
                f.write_str("no speaker runs, so no address is announced")?;
                write_cause(f, why)
            }
            Self::Unreachable => f.write_str("its metrics cannot be read"),
            Self::OtherWayBack { client, requests, vrf, answers, is_dropped, .. } => {
                let vrf = vrf.as_ref().map_or_else(String::new, |name| format!(" in VRF {name}"));
                write!(f, "requests of {client} arrive on {requests}{vrf}, but the answers leave by {answers}")?;
                f.write_str(if *is_dropped { ", so the kernel drops the requests (rp_filter is 1)" } else { "" })
            }
            Self::OtherLoadBalancer => f.write_str("another load balancer may write the addresses of Services"),
            Self::KubeVip => f.write_str("kube-vip handles this Service, too, and puts its address on a node"),
            Self::NoPermission { verb, resource } => write!(f, "cannot {verb} {resource}"),
            Self::SlowFailover { verb, resource } => write!(
                f,
                "cannot {verb} {resource}, so connections to the pods of a dead node fail for 40 s or more",
            ),
            Self::PodSecurity(level) => write!(
                f,
                "pod security {} refuses the speakers, which use the network of the host",
                quote(level)
            ),
            Self::ExcludedNode => f.write_str("its label excludes it from load balancers, so it announces nothing"),
            Self::TwoAnnouncers { ip, nodes } => {
                write!(f, "several nodes announce {ip}: {}", list(nodes))
            }
        }
    }
}

impl Display for Offer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, such as {}", self.pool, list(&self.addresses))
    }
}

impl Display for PoolReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full => f.write_str("all addresses are in use"),
            Self::FullWithHosts(owners) => {
                let owners: Vec<String> = owners
                    .iter()
                    .map(|(ip, owner)| format!(" {ip} by {owner}"))
                    .collect();
                write!(f, "all addresses are in use,{}", list(&owners))
            }
            Self::InUse(conflict) => match &**conflict {
                Reason::AddressInUse {
                    address,
                    holders,
                    why,
                    ..
                } => {
                    write!(f, "{address} belongs to {}, ", list(holders))?;
                    match why {
                        SharingConflict::Existing => f.write_str("which does not share it"),
                        why => write!(f, "but {why}"),
                    }
                }
                other => other.fmt(f),
            },
            Self::NoAutoAssign => f.write_str("auto-assign is false"),
            Self::Reserved(users) => write!(f, "only for {users}"),
            Self::NoFamily(IpFamily::Dual) => f.write_str("not both IPv4 and IPv6 addresses"),
            Self::NoFamily(family) => write!(f, "no {family} addresses"),
        }
    }
}

impl Display for NodeReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoSpeaker => "speaker not ready",
            Self::NoEndpoint => "no ready endpoint",
            Self::NotSelected => "not selected by an advertisement",
            Self::Excluded => "excluded by label",
            Self::NoNetwork => "network unavailable",
            Self::Drained => "drained",
            Self::OtherHost => "another node has the address",
            Self::NoLink => "comes last: no working interface in the network of the address",
            Self::NewLink => "comes last: its interface was down less than a minute ago, or it cannot forward yet after a reboot",
        })
    }
}

impl Display for PeerReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Down(error) if error.text.is_empty() => f.write_str("session down"),
            Self::Down(error) => write!(f, "session down, {error}"),
            Self::NoFamily(family) => write!(f, "no {family} routes in this session"),
            Self::Refused(error) => write!(f, "refused, {error}"),
            Self::NoNode(selected) => {
                f.write_str("no node that advertises the address connects to it")?;
                match selected.as_str() {
                    "" => Ok(()),
                    labels => write!(f, ", it selects nodes with {labels}"),
                }
            }
            Self::Disabled => f.write_str("disabled"),
            Self::NotNamed => f.write_str("not named by an advertisement"),
        }
    }
}

impl Display for SharingConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Existing => f.write_str("existing service does not allow sharing"),
            Self::New => f.write_str("new service does not allow sharing"),
            Self::Key { ours, is_similar } => {
                f.write_str("the sharing keys differ")?;
                if *is_similar {
                    f.write_str(" only in blanks or capitals")?;
                }
                if !ours.is_empty() {
                    write!(f, ", this one is {}", quote(ours))?;
                }
                Ok(())
            }
            Self::Backend => f.write_str("externalTrafficPolicy or selector differ"),
        }
    }
}

impl Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Both => write!(
                f,
                "service can not have both {ANNOTATION_LOAD_BALANCER_IPS} and svc.Spec.LoadBalancerIP"
            ),
            Self::Spec(text) => write!(f, "invalid spec.loadBalancerIP {}", quote(text)),
            Self::Annotation(text) => {
                write!(f, "invalid {ANNOTATION_LOAD_BALANCER_IPS}: {}", quote(text))
            }
            Self::Family(error) => error.fmt(f),
        }
    }
}
