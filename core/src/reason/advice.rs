//! How to correct each reason.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_compat::go::ip::parse_ip;
use ferrolb_compat::names::{
    ANNOTATION_ADDRESS_POOL, ANNOTATION_ALLOW_SHARED_IP, ANNOTATION_LOAD_BALANCER_IPS,
    ANNOTATION_PREFIX,
};
use ferrolb_compat::yaml::decode::similar;
use ferrolb_protocols::layer2::Problem as Found;
use ferrolb_protocols::layer2::client::Outcome;

use super::text::list;
use super::{
    Admits, EndpointReason, MAX_NAMES, NO_API_SERVER, NodeReason, PeerReason, Place, PoolReason,
    Reason, RequestError, SharingConflict, Taken, VipReason,
};
use crate::config::parse::request_help;
use crate::config::pool_index::PoolError;
use crate::ip::IpFamily;
use crate::ip_conflicts::Reply;
use crate::view::{FOREIGN_ANNOTATIONS, REQUESTS};

impl Reason {
    /// How to correct it, or empty.
    pub fn fix(&self) -> String {
        match self {
            Self::Configuration(_, Place::Refused(object)) => {
                return format!("the newest configuration, which may solve this, is refused: see the Events of {object}");
            }
            Self::Configuration(reason, place) => {
                let is_full = matches!(&**reason, Self::NoFreeAddress { pools, .. } if !needs_pool(pools));
                return match place {
                    Place::Namespace(name, _) if !is_full => {
                        format!("{} in the namespace {name}", reason.fix())
                    }
                    Place::ConfigMap(map) if !is_full => format!("{} in {map}", reason.fix()),
                    _ => reason.fix(),
                };
            }
            Self::NoConfiguration(Some(_)) => "correct it",
            Self::NoConfiguration(None) => "create one of them",
            Self::NoFreeAddress { pools, .. } => {
                let has = |wanted| pools.iter().any(|(_, why)| *why == wanted);
                let has_hosts = pools
                    .iter()
                    .any(|(_, why)| matches!(why, PoolReason::FullWithHosts(_)));
                let conflict = pools.iter().find_map(|(_, why)| match why {
                    PoolReason::InUse(conflict) => Some(&**conflict),
                    _ => None,
                });
                match conflict {
                    _ if pools.is_empty() => "add one",
                    // The sharing keys are the same, so the user wants to share.
                    Some(conflict @ Self::AddressInUse { why: SharingConflict::Backend, .. }) => {
                        return conflict.fix();
                    }
                    Some(Self::PortInUse { .. }) => "add addresses to a pool",
                    _ if has(PoolReason::Full) || has_hosts => "add addresses to a pool",
                    Some(conflict) => return conflict.fix(),
                    None if has(PoolReason::NoFamily(IpFamily::Dual)) => {
                        "put addresses of both families into one pool, or set ipFamilyPolicy: SingleStack"
                    }
                    None if pools.iter().any(|(_, why)| matches!(why, PoolReason::NoFamily(_))) => {
                        "put addresses of the Service's family into a pool"
                    }
                    None => match pools.iter().find(|(_, why)| *why == PoolReason::NoAutoAssign) {
                        Some((pool, _)) => {
                            return format!("set the annotation {ANNOTATION_ADDRESS_POOL}: {pool}");
                        }
                        None => "correct the namespace or the labels of the Service, or add a pool for it",
                    },
                }
            }
            Self::UnknownPool { pool, .. } if let Some(ip) = parse_ip(pool) => {
                return format!("to request an address, use the annotation {ANNOTATION_LOAD_BALANCER_IPS}: {ip}");
            }
            Self::UnknownPool { .. } => "correct the annotation, or add the pool",
            Self::AddressNotAllowed { why: PoolError::Buggy(_), .. } => {
                "request another one, or remove avoidBuggyIPs (avoid-buggy-ips) from the pool"
            }
            Self::AddressNotAllowed { why: PoolError::OtherPool(_), .. } => "put both addresses into one pool",
            Self::AddressNotAllowed { offer: Some(offer), .. } => {
                return format!("request an address of {offer}, or add this one to a pool");
            }
            Self::AddressNotAllowed { .. } => "add it to a pool",
            Self::OtherPool { offer: Some(offer), .. } => {
                return format!("request an address of {offer}, or no pool");
            }
            Self::OtherPool { .. } => "request no pool, or add addresses to that pool",
            Self::PoolReserved { addresses, offer: Some(offer), .. } => {
                let other = match addresses[..] {
                    [] => format!("pool {}", offer.pool),
                    _ => format!("an address of {offer}"),
                };
                return format!("request {other}, or change its serviceAllocation");
            }
            Self::PoolReserved { .. } => "change its serviceAllocation, or add a pool",
            Self::AddressInUse {
                has_same_port: true,
                ..
            } => "use another address, because both Services have the same port",
            Self::AddressInUse { why, .. } => match why {
                SharingConflict::Backend => {
                    "set externalTrafficPolicy Cluster on both, or Local with the same selector"
                }
                _ => return format!("set the same {ANNOTATION_ALLOW_SHARED_IP} on both Services"),
            },
            Self::PortInUse { .. } => "use another port or address",
            Self::AddressTaken { result: Taken::Replaced, .. } => "exclude it from the address pools",
            Self::AddressTaken { owner: Reply::Vip(_), .. } | Self::DefaultGateway { .. } | Self::HiddenByIpvs { .. } => {
                "request another IP for the Service with spec.loadBalancerIP, and exclude this one from the address pools"
            }
            Self::AddressTaken { .. } => "remove the IP from that host, or request another IP for the Service with spec.loadBalancerIP",
            Self::InvalidRequest { why, .. } => match why {
                RequestError::Both => "remove one of them",
                RequestError::Spec(text) => return request_help(text, false),
                RequestError::Annotation(text) => return request_help(text, true),
                RequestError::Family(_) => "request one address, or one of each family",
            },
            Self::WrongFamily {
                family: IpFamily::Dual,
                ..
            } => "request one IPv4 and one IPv6 address, or set ipFamilyPolicy SingleStack",
            Self::WrongFamily { addresses, .. } if addresses.len() > 1 => "request one address of that family, or set ipFamilyPolicy: RequireDualStack if the cluster has both",
            Self::WrongFamily { addresses, family } => {
                let other = if addresses.iter().all(IpAddr::is_ipv6) { "IPv6" } else { "IPv4" };
                return format!("request an {family} address, or create the Service with ipFamilies: [{other}] if the cluster has both");
            }
            Self::OtherWriter { .. } => {
                "disable the other load balancer, for k3s: --disable=servicelb, or create the Service with its loadBalancerClass"
            }
            Self::AnnotationIgnored(names) => {
                let known: BTreeSet<&str> = names.iter().take(MAX_NAMES)
                    .flat_map(|name| closest_annotations(name))
                    .copied()
                    .collect();
                let known: Vec<String> = known.iter()
                    .map(|name| format!("{ANNOTATION_PREFIX}{name}"))
                    .collect();
                return format!("use {}", known.join(" or "));
            }
            Self::LabelIgnored(_) => "write it below `annotations`",
            Self::OtherType(_) => "set `type: LoadBalancer`, or remove it",
            Self::ExternalIp(address) => {
                return format!("remove it there, and set the annotation {ANNOTATION_LOAD_BALANCER_IPS}: {address}");
            }
            Self::NoAdvertisement { .. } => "correct its selectors, or create one",
            Self::NoBgpPeer(_) => "add a peer",
            Self::NoEndpoint { why, .. } => match why {
                EndpointReason::NotReady => "see the Events of the pods, and whether their nodes are ready",
                EndpointReason::NoPod => "compare the selector with the labels of the pods in this namespace",
                EndpointReason::NoSelector => "add one, or an EndpointSlice",
            },
            Self::NoPort(_) => "compare targetPort with the names of the containers' ports, or without a selector the names of the ports",
            Self::NoNode { nodes, .. } => {
                let has = |wanted| nodes.iter().any(|(_, why)| *why == wanted);
                if has(NodeReason::NoSpeaker) {
                    "start the speaker there; if it has no pod, compare the node with the tolerations and the nodeSelector of the DaemonSet"
                } else if has(NodeReason::Excluded) {
                    return Self::ExcludedNode.fix();
                } else if has(NodeReason::NotSelected) && has(NodeReason::NoEndpoint) {
                    "run a pod on a selected node, use externalTrafficPolicy Cluster instead of Local, or correct the node selectors of the advertisements"
                } else if has(NodeReason::NotSelected) {
                    "correct the node selectors of the advertisements"
                } else if has(NodeReason::NoEndpoint) {
                    "use externalTrafficPolicy Cluster"
                } else if has(NodeReason::NoNetwork) {
                    "correct the network plugin there"
                } else {
                    ""
                }
            }
            Self::NoRoute { peers, .. } => match peers.first() {
                Some((_, PeerReason::Down(why))) => return super::bgp::advice(why),
                Some((_, PeerReason::NoFamily(family))) => {
                    return format!("activate {family} for the nodes on the router, and set dualStackAddressFamily: true in a BGPPeer");
                }
                Some((peer, PeerReason::Refused(_))) => {
                    return format!("see the Events of BGPPeer {peer}");
                }
                Some((_, PeerReason::NoNode(_))) => "correct the node selectors of the peer",
                Some((_, PeerReason::Disabled)) => "enable it in the key ferrolb",
                Some((_, PeerReason::NotNamed)) => {
                    let names: Vec<&String> = peers.iter().map(|(name, _)| name).collect();
                    return format!("spec.peers has names of BGPPeers: {}", list(&names));
                }
                None => "",
            },
            Self::OutsidePools { .. } | Self::InvalidStatus(_) => {
                "if it stays, another program writes the status, or the speaker does not receive the configuration"
            }
            Self::InterfaceMissing { .. } => "select other nodes or interfaces in the L2Advertisement, or other interfaces in the key `ferrolb`",
            Self::Layer2(Found::AddressConflict { .. }, _) => {
                "remove the IP from that device, and keep the address pools outside of the DHCP range; if the device is another node, open port 7946 (TCP and UDP) between the nodes"
            }
            Self::Layer2(Found::AddressOnHost { .. }, _) => "remove it there, or exclude it from the address pools",
            Self::NodeAddress { .. } | Self::NetworkAddress { .. } => {
                "exclude it from the address pools"
            }
            Self::PodNetwork { .. } => "use free addresses of the network of the nodes in the address pools",
            Self::NoAnswer { why, .. } => match why {
                Outcome::Refused => "check that all pods listen on the targetPort, and not only on localhost; `ferrolb explain` shows their ports",
                Outcome::NoConnection => {
                    "check network policies, the pod network, and kube-proxy, the firewall and IP forwarding of that node; `ferrolb explain` shows the policies"
                }
                _ => "check the interfaces of the L2Advertisement, and whether the switch or hypervisor lets that node use other addresses",
            },
            Self::OutsideNetworks { .. } => "use free addresses of the nodes' network in the pool, or route the pool to this link, or use BGP",
            Self::RoutedInNetwork { .. } => "use another network for the pool, or announce it by layer 2, too",
            Self::UndeclaredPort { .. } => "correct targetPort or protocol, unless the pods listen there without declaring it",
            Self::OtherPods { .. } => "add a label to the selector that only the right pods have",
            Self::NetworkPolicy { admits, .. } => match admits {
                Admits::Nothing => "add an ingress rule for the port without `from`; to admit only some clients by ipBlock, also set externalTrafficPolicy: Local",
                Admits::OnlyClients | Admits::OnlyNodes => "set externalTrafficPolicy: Local, or admit the subnets of the nodes and the pod network",
            },
            Self::NoGossip(port) => {
                return format!("allow TCP and UDP port {port} between the nodes; if that is so, restart all speakers, because their keys may differ");
            }
            Self::NoPing => "allow ICMP echo between the nodes, or set `failover.dead-nodes: false` in FerroLB's settings",
            Self::NodeDown => "check the node's power and network, with `kubectl describe node`",
            Self::OtherClass { .. } => {
                "remove the class where the Service is made, such as its chart or its Gateway's controller; or exclude the IP from the pools, if another load balancer serves it"
            }
            Self::AnnotationElsewhere { .. } => {
                "set it on the Service: in the values of its chart, or in spec.infrastructure.annotations of a Gateway"
            }
            Self::BfdSessionDown(_) => "enable BFD for this node on the router and open UDP ports 3784 and 4784, or remove the BFD profile from the peer",
            Self::Layer2(Found::StrictArpOff { .. }, _) => {
                "set strictARP to true in the section ipvs of kube-proxy's configuration, and restart kube-proxy"
            }
            Self::Layer2(Found::NoCarrier { .. }, _) => "check the cable, and the port of the switch",
            Self::Layer2(Found::RequestsDropped { has_address: false, .. }, _) => {
                "if another interface is in that network, name only that one in the L2Advertisement or the key `ferrolb`; otherwise give this one an address there"
            }
            Self::Layer2(Found::RequestsDropped { .. }, _) => {
                "set rp_filter to 2, add a route by that interface, or name only other interfaces in the L2Advertisement or the key `ferrolb`"
            }
            Self::OneFamily { .. } => "put addresses of both families into one pool, or set ipFamilyPolicy: SingleStack",
            Self::BgpSessionDown { why, .. } => return super::bgp::advice(why),
            Self::VipStandby(why) => match why {
                VipReason::NoPod => "install vip.key and vip.yaml on the node; `kubeadm reset` deletes vip.yaml",
                VipReason::PodNotReady(_) | VipReason::ApiServerNotReady => "read the cause in the log: kubectl logs -n kube-system ferrolb-vip-NODE",
                VipReason::Unreachable => "check that the node is running, and open the metrics port (TCP 7474) to the other control plane nodes",
                VipReason::Isolated => "give all nodes the same vip.key and restart their pods, and open the gossip port (7947, TCP and UDP) between them",
                VipReason::ReadinessUnknown => "write vip.yaml again with `ferrolb vip --client-cert`, because the API server rejects anonymous health checks",
            },
            Self::ConfigRefused { .. } => "",
            Self::ConfigMissing(_) => "create it again",
            Self::ConfigMisnamed(_) => "create it with that name",
            Self::ConfigIgnored { by_config_map: true } => {
                "remove the key `config` of the ConfigMap to use the custom resources, or delete them"
            }
            Self::ConfigIgnored { .. } => "remove its key `config`, or delete the custom resources to use it",
            Self::OtherNamespace(_) => "create it there",
            Self::SettingIgnored(_) => "update FerroLB, or remove them",
            Self::NoController(why) | Self::NoSpeaker(_, why) if why.contains(NO_API_SERVER) => {
                "it connects to the Service default/kubernetes: check NetworkPolicies in its namespace (egress to the API server's port), and kube-proxy, the pod network and the firewall of its node"
            }
            Self::NoController(_) | Self::NoSpeaker(..) => "see the Events and the log of the pod",
            Self::NoSpeakers(_) => "see the Events of the DaemonSet",
            Self::Unreachable => "open its port for metrics, 7472 by default, unless MetalLB 0.16 protects them",
            Self::OtherWayBack { client, requests, gateway, .. } => {
                let via = match gateway {
                    // The client is in the subnet of that interface.
                    Some(gateway) if gateway == client => String::new(),
                    Some(gateway) => format!(" via {gateway}"),
                    None => " via ROUTER".to_owned(),
                };
                return format!("run on this node: ip route replace {client}{via} dev {requests}");
            }
            Self::OtherLoadBalancer => "disable it, for k3s: --disable=servicelb",
            Self::KubeVip => "set svc_enable=false in kube-vip, and remove the annotation kube-vip.io/vipHost",
            Self::UnknownNamespace | Self::NoPermission { .. } => "apply the roles of FerroLB's manifest",
            Self::SlowFailover { .. } => "apply manifests/dead-nodes.yaml",
            Self::PodSecurity(_) => "label the namespace pod-security.kubernetes.io/enforce=privileged",
            Self::ExcludedNode => {
                "remove the label node.kubernetes.io/exclude-from-external-load-balancers, or set --ignore-exclude-lb"
            }
            Self::TwoAnnouncers { .. } => {
                "open port 7946 (TCP and UDP) between the nodes; if it is open, restart all speakers, because the secret `memberlist` was replaced"
            }
            Self::StatusRefused(_) => "correct the role or the admission policy",
            Self::UnclearStatus(_) => "use one address, or one IPv4 and one IPv6 address",
            Self::InvalidClusterIps { .. } => "",
        }
        .to_owned()
    }
}

/// Whether a pool that the configuration lacks would help.
pub(super) fn needs_pool(pools: &[(String, PoolReason)]) -> bool {
    let is_reserved = |(_, why): &(_, PoolReason)| matches!(why, PoolReason::Reserved(_));
    pools.iter().all(is_reserved)
}

/// The annotations that one without an effect may stand for, without prefix.
pub fn closest_annotations(name: &str) -> &'static [&'static str] {
    let foreign = FOREIGN_ANNOTATIONS.iter().find(|(it, _)| *it == name);
    let plain = name.rsplit('/').next().unwrap_or_default().to_lowercase();
    let ours = foreign.map(|(_, ours)| *ours);
    let ours = ours.or_else(|| similar(&plain, &mut REQUESTS.into_iter()));
    let index = match ours {
        Some(ours) => REQUESTS.iter().position(|known| *known == ours),
        None if plain.contains("shar") => Some(2),
        None if plain.contains("pool") => Some(0),
        None if plain.contains("ip") || plain.contains("addr") => Some(1),
        None => None,
    };
    index
        .and_then(|index| REQUESTS.get(index..=index))
        .unwrap_or(&REQUESTS)
}
