//! The differences in BGP. In MetalLB: `internal/bgp`, which has a folder for each mode.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{BGP_SESSION, Difference, Input};
use crate::config::Peer;
use crate::migrate::nodes::subject;
use crate::migrate::rejections::TARGET_REJECTS;
use crate::migrate::targets::{ALL_MODES, FRR_K8S, NATIVE, OPEN, WITH_FRR};
use crate::migrate::{BgpMode, Release, since};
use crate::text::list;
use crate::view::Node;

/// The first release that reads the ConfigMap `bgpextras`.
const BGP_EXTRAS: Release = Release::new(13, 10);

/// The FRRConfiguration of a speaker selects its node by this label, with the node's name as the value.
const LABEL_HOSTNAME: &str = "kubernetes.io/hostname";

pub(super) fn check(input: &Input<'_>) -> Vec<Difference> {
    let peers = Peers::new(input);
    let mut differences = peers.distant();
    differences.extend(peers.with_ttl_security());
    differences.extend(peers.with_source_address());
    differences.extend(peers.with_local_asn());
    differences.extend(peers.with_white_space_in_password());
    differences.extend(peers.nodes_with_other_hostname());
    differences.extend(bgp_extras(input));
    differences
}

/// The peers that select a node with a speaker, or all peers if those nodes are not known.
struct Peers<'a> {
    input: &'a Input<'a>,
    all: Vec<(&'a Peer, Vec<&'a Node>)>,
}

/// FRR sends the packets for such a peer with a TTL of 1.
fn is_single_hop_ebgp(peer: &Peer) -> bool {
    peer.my_asn != peer.peer_asn && !peer.ebgp_multihop
}

fn is_unnumbered(peer: &Peer) -> bool {
    peer.interface.is_some()
}

/// `None` without peers.
fn names<'p>(peers: impl IntoIterator<Item = &'p Peer>) -> Option<String> {
    let names: Vec<&str> = peers.into_iter().map(|peer| &*peer.name).collect();
    (!names.is_empty()).then(|| list(&names))
}

impl<'a> Peers<'a> {
    fn new(input: &'a Input<'a>) -> Self {
        let speaker_nodes = &input.state.speaker_nodes;
        let with_nodes = |peer: &'a Peer| {
            let nodes: Vec<&Node> = speaker_nodes
                .iter()
                .filter(|node| peer.selects(&node.labels))
                .collect();
            (speaker_nodes.is_empty() || !nodes.is_empty()).then_some((peer, nodes))
        };
        Self {
            input,
            all: input.config.peers.iter().filter_map(with_nodes).collect(),
        }
    }

    fn names_where(&self, applies: impl Fn(&Peer) -> bool) -> Option<String> {
        let peers = self.all.iter().map(|(peer, _)| *peer);
        names(peers.filter(|peer| applies(peer)))
    }

    /// The sentence that keeps both formats equivalent. Empty unless the ConfigMap is active.
    fn also_in_config_map(&self, change: &str) -> String {
        if self.input.uses_config_map {
            format!(". The ConfigMap is still active, so also {change} there")
        } else {
            String::new()
        }
    }

    fn how_to_set_multihop(&self) -> String {
        format!(
            "set ebgpMultiHop: true in the BGPPeer{}. The peer's sessions then restart, and BFD changes to multihop",
            self.also_in_config_map("set ebgp-multihop: true")
        )
    }

    /// FerroLB, like native mode, reaches an eBGP peer behind a router without `ebgpMultiHop`.
    fn distant(&self) -> Vec<Difference> {
        let (mut distant, mut unknown) = (Vec::new(), Vec::new());
        for (peer, nodes) in &self.all {
            let key = peer.key();
            if !is_single_hop_ebgp(peer) || key.routable_address().is_none() {
                continue;
            }
            let is_connected = |node: &&Node| {
                let reported = self.input.speakers.connectivity.get(&node.name)?;
                reported.peers.get(&key).copied()
            };
            let far_nodes: Vec<&str> = nodes
                .iter()
                .filter(|node| is_connected(node) == Some(false))
                .map(|node| &*node.name)
                .collect();
            if !far_nodes.is_empty() {
                distant.push((*peer, far_nodes));
            } else if nodes.is_empty() || nodes.iter().any(|node| is_connected(node).is_none()) {
                unknown.push(*peer);
            }
        }
        let difference = |cause, effect, advice, is_certain| Difference {
            modes: WITH_FRR,
            is_certain,
            ..Difference::new(BGP_SESSION, cause, effect, advice)
        };
        let mut differences = Vec::new();
        // For IPv6, MetalLB turns off FRR's check, because a peer is often on the link without being in a subnet of the node.
        for (is_ipv4, effect) in [
            (true, "opens no session to such a peer"),
            (
                false,
                "has no session with such a peer if a router is in between",
            ),
        ] {
            let of_family = distant
                .iter()
                .filter(|(peer, _)| peer.peer_address.is_ipv4() == is_ipv4);
            let Some(peers) = names(of_family.clone().map(|(peer, _)| *peer)) else {
                continue;
            };
            let nodes: BTreeSet<&str> = of_family.flat_map(|(_, nodes)| nodes).copied().collect();
            let cause = format!(
                "BGPPeer {peers} is an eBGP peer without spec.ebgpMultiHop, and is not directly connected to {}",
                subject(&Vec::from_iter(nodes))
            );
            differences.push(difference(
                cause,
                effect,
                self.how_to_set_multihop(),
                is_ipv4,
            ));
        }
        if let Some(peers) = names(unknown) {
            differences.push(difference(
                format!("BGPPeer {peers} is an eBGP peer without spec.ebgpMultiHop, and the speakers do not report whether it is directly connected"),
                "has no session with such a peer if a router is in between",
                format!("if the peer is outside the subnets of a node, {}", self.how_to_set_multihop()),
                false,
            ));
        }
        differences
    }

    /// Only FRR can send with a TTL of 255, which it does for iBGP and with `ebgpMultiHop`. It rejects that option for an unnumbered peer.
    fn with_ttl_security(&self) -> Vec<Difference> {
        let has_low_ttl_with_frr = |peer: &Peer| {
            is_single_hop_ebgp(peer) || is_unnumbered(peer) && peer.my_asn != peer.peer_asn
        };
        let uses_frr = matches!(self.input.mode, Some(BgpMode::Frr | BgpMode::FrrK8s));
        let difference = |(unnumbered, in_all_modes): (bool, bool)| {
            let peers = self.names_where(|peer| {
                self.has_ttl_security(peer)
                    && is_unnumbered(peer) == unnumbered
                    && has_low_ttl_with_frr(peer) == in_all_modes
            })?;
            let advice = if unnumbered {
                self.how_to_turn_off_for_unnumbered()
            } else if in_all_modes && uses_frr {
                self.how_to_set_multihop()
            } else {
                // The routers of the other peers drop FerroLB's packets if the setting for all peers is removed.
                "turn off TTL security on the router, and set `ttl-security: 0` in the peer's entry of the setting bgp.peers, which restarts the peer's sessions. An external router in another subnet then needs eBGP multihop, or the sessions stay down: in FRR, replace `ttl-security hops` with `ebgp-multihop`".to_owned()
            };
            Some(Difference {
                modes: if in_all_modes { ALL_MODES } else { NATIVE },
                ..Difference::new(
                    BGP_SESSION,
                    format!("the setting ttl-security applies to BGPPeer {peers}"),
                    "sends its packets with a TTL below 255, so a router with TTL security drops them",
                    advice,
                )
            })
        };
        [(false, true), (false, false), (true, true), (true, false)]
            .into_iter()
            .filter_map(difference)
            .collect()
    }

    fn has_ttl_security(&self, peer: &Peer) -> bool {
        let settings = &self.input.config.settings.bgp;
        settings.of(peer).ttl_security.is_some()
    }

    /// An unnumbered peer cannot have an entry in `bgp.peers`, so the setting for all peers has to go.
    fn how_to_turn_off_for_unnumbered(&self) -> String {
        let peers = &self.input.config.peers;
        let mut advice = "turn off TTL security on the routers of all BGPPeers that have spec.interface, and remove the setting bgp.ttl-security, which restarts their sessions".to_owned();
        let others = peers
            .iter()
            .filter(|peer| !is_unnumbered(peer) && self.has_ttl_security(peer));
        if let Some(others) = names(others) {
            advice = format!(
                "first give BGPPeer {others} an entry in the setting bgp.peers with its present ttl-security, or its router drops FerroLB's packets. Then {advice}"
            );
        }
        let with_multihop = peers
            .iter()
            .filter(|peer| is_unnumbered(peer) && peer.ebgp_multihop);
        if let Some(peers) = names(with_multihop) {
            advice += &format!(
                ". Also remove ebgpMultiHop from BGPPeer {peers}, because FRR rejects that option for an interface"
            );
        }
        advice
    }

    fn with_source_address(&self) -> Option<Difference> {
        let peers = self.names_where(|peer| peer.source_address.is_some())?;
        Some(Difference {
            modes: FRR_K8S,
            ..Difference::new(
                BGP_SESSION,
                format!("BGPPeer {peers} has spec.sourceAddress"),
                "drops that field, and connects from the IP that the node's route to the peer has",
                format!(
                    "make the router accept that IP, and remove sourceAddress{}",
                    self.also_in_config_map("remove source-address")
                ),
            )
        })
    }

    fn with_local_asn(&self) -> Option<Difference> {
        // The parsed peer has `localASN` in the place of `myASN`.
        let has_other_asn = |spec: &Value| {
            spec["localASN"].as_u64().is_some_and(|asn| asn != 0)
                && spec["localASN"] != spec["myASN"]
        };
        let with_field: BTreeSet<&str> = self
            .input
            .objects
            .iter()
            .filter(|object| object["kind"] == "BGPPeer" && has_other_asn(&object["spec"]))
            .filter_map(|object| object["metadata"]["name"].as_str())
            .collect();
        let peers = self.names_where(|peer| with_field.contains(&*peer.name))?;
        let all = self.input.config.peers.iter();
        let own_numbers: BTreeSet<u32> = all.map(|peer| peer.my_asn).collect();
        let advice = if own_numbers.len() == 1 {
            "remove localASN, and write its value in myASN"
        } else {
            "make the router expect the AS number in myASN, and remove localASN, which restarts the peer's sessions. Keep myASN, because FRR needs the same value for all peers of a node and VRF"
        };
        Some(Difference {
            releases: since::LOCAL_ASN..OPEN,
            modes: FRR_K8S,
            ..Difference::new(
                BGP_SESSION,
                format!("BGPPeer {peers} has spec.localASN"),
                "drops that field, so the router sees myASN",
                advice.to_owned(),
            )
        })
    }

    /// MetalLB writes the password into FRR's configuration as it is.
    fn with_white_space_in_password(&self) -> Option<Difference> {
        let peers = self.names_where(|peer| peer.password.contains(char::is_whitespace))?;
        Some(Difference {
            modes: WITH_FRR,
            ..Difference::new(
                BGP_SESSION,
                format!("the password of BGPPeer {peers} contains white space"),
                "cannot pass such a password to FRR, whose parser can reject the whole configuration",
                format!(
                    "set a password without white space on the router, and in the BGPPeer or its Secret{}. A Secret changes the password of all BGPPeers that name it, so change all their routers at the same time",
                    self.also_in_config_map("change the password")
                ),
            )
        })
    }

    fn nodes_with_other_hostname(&self) -> Option<Difference> {
        let nodes: BTreeSet<&str> = self
            .all
            .iter()
            .flat_map(|(_, nodes)| nodes)
            .filter(|node| node.labels.get(LABEL_HOSTNAME).map(String::as_str) != Some(&node.name))
            .map(|node| &*node.name)
            .collect();
        (!nodes.is_empty()).then(|| Difference {
            modes: FRR_K8S,
            ..Difference::new(
                BGP_SESSION,
                format!(
                    "the label {LABEL_HOSTNAME} of {} is not the node's name",
                    subject(&Vec::from_iter(nodes))
                ),
                "has no BGP session on such a node",
                "change the label, unless the node has local volumes: their node affinity is immutable, so choose another BGP mode for such a cluster. To change the label, first let each selector that has the label's value match the node's name too, in the nodeSelectors of BGPPeers and advertisements and in workloads, or the node loses those sessions, IPs and pods. Then make the label equal to the node's name. The kubelet sets the label to its host name, or to its --hostname-override".to_owned(),
            )
        })
    }
}

/// FerroLB ignores this ConfigMap, which can be left over from MetalLB in FRR mode.
fn bgp_extras(input: &Input<'_>) -> Option<Difference> {
    let cause = match &input.has_bgp_extras {
        Ok(false) => return None,
        Ok(true) => "ConfigMap bgpextras has a text in data.extras".to_owned(),
        Err(error) => format!("ConfigMap bgpextras may have a text in data.extras ({error})"),
    };
    Some(Difference {
        releases: BGP_EXTRAS..OPEN,
        modes: &[BgpMode::Native, BgpMode::FrrK8s],
        is_certain: input.has_bgp_extras.is_ok(),
        ..Difference::new(
            TARGET_REJECTS,
            cause,
            "rejects the whole configuration for that, and announces no IP, also in layer 2",
            "save and delete ConfigMap bgpextras, which FerroLB does not read".to_owned(),
        )
    })
}
