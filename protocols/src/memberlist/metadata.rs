//! What a speaker reports about itself to the others. MetalLB's speakers have no metadata, but pass it on.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use pnet_base::MacAddr;

use super::message::{Held, MAX_META, Topic};
use super::reach::{Networks, Reach};
use crate::bgp::{Families, Sessions};

mod overflow;

/// Identifies FerroLB.
const PREFIX: &str = "ferrolb/1";

/// The value of the word `networks` for a node with the condition `NetworkUnavailable`.
const NO_NETWORK: &str = "!0.0.0.0/0,!::/0";

/// A speaker's verdict on its own node's condition `NetworkUnavailable`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodNetwork {
    /// The condition is not set, or has not outlasted the hold-down yet.
    Up,
    Down,
}

/// Whether a node forwards the traffic of Services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Forwarding {
    Ready,
    /// The node has rebooted, and no Service has replied to it since.
    Pending,
}

/// The readiness of the API server on a node of `ferrolb vip`. A node with a higher value is the better owner of the VIP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Readiness {
    #[default]
    NotReady,
    /// The API server runs, but may not be ready.
    Unknown,
    Ready,
}

/// What a speaker with active connection handover reports.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HandoverReport {
    /// The node's own IPs to which packets can be passed, with their prefix length.
    pub addresses: BTreeSet<IpNet>,
    /// The load balancer IPs for which the node may have connections, each with flags. `None`: they have not arrived yet.
    pub holdings: Option<Arc<Held>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Metadata {
    /// Whether the speaker sends and acks heartbeats.
    pub fast_detection: bool,
    /// Whether the speaker hands its addresses over before maintenance, and lets those of a drained node move.
    pub can_drain: bool,
    pub is_drained: bool,
    /// Only for `ferrolb vip`. A ready API server has no word in the encoding, so [`Readiness::Ready`] arrives as `None`.
    pub api_server: Option<Readiness>,
    /// `None`: the speaker is MetalLB's, or the word did not fit. A reboot then shows only as [`Reach::Recently`].
    pub forwarding: Option<Forwarding>,
    /// Whether the node's condition `NetworkUnavailable` is set, and is not held down. It is sent only together with `networks`.
    pub has_no_network: bool,
    /// `None`: this speaker applies no hold-down, so that no other speaker may apply one either.
    pub pod_network: Option<PodNetwork>,
    /// The interfaces that an L2Advertisement names and this node does not have.
    pub missing_interfaces: BTreeSet<String>,
    /// The node's subnets that contain addresses of pools. `None`: this speaker ignores how clients reach a node.
    pub networks: Option<Networks>,
    /// The addresses that the speaker holds. `None`: the hash decides which node announces an address.
    pub held: Option<Arc<Held>>,
    /// A few addresses of other nodes that do not reply to this speaker's reachability probes. `None`: the speaker does not probe.
    pub silent: Option<BTreeSet<IpAddr>>,
    /// The speaker's BGP sessions. `None`: there are no peers, or too many to report.
    pub sessions: Option<Sessions>,
    /// The MAC addresses with which the speaker's node can reply for IPs of pools.
    pub macs: BTreeSet<MacAddr>,
    /// `None`: connection handover is inactive.
    pub handover: Option<HandoverReport>,
    /// The IP by which the members reach the speaker. Memberlist sets it for each member, also for MetalLB's. It is not encoded.
    pub gossip_ip: Option<IpAddr>,
    /// The addresses of the speaker's Node that are in layer 2 pools. `None`: the speaker does not report them.
    pub node_ips: Option<BTreeSet<IpAddr>>,
    /// The node's default gateways that are in layer 2 pools. `None`: the speaker does not report them.
    pub gateways: Option<BTreeSet<IpAddr>>,
}

impl Metadata {
    /// The addresses that the speaker shares on a topic, if it takes part.
    pub(super) fn shared(&self, topic: Topic) -> Option<Arc<Held>> {
        match topic {
            Topic::Ownership => self.held.clone(),
            Topic::Handover => Some(self.handover.as_ref()?.holdings.clone().unwrap_or_default()),
        }
    }

    /// Encodes the metadata. For each [`Topic`], a number distinguishes successive speaker processes on a node.
    pub(super) fn encode(&self, [process, handover_process]: [u32; 2]) -> Vec<u8> {
        if *self == Self::default() {
            return Vec::new();
        }
        let mut text = PREFIX.to_owned();
        for (has_word, word) in [
            (self.fast_detection, "fast"),
            (self.can_drain, "drain"),
            (self.is_drained, "drained"),
            // Without "drain", this word says that the API server of a member of `ferrolb vip` is not ready.
            (self.api_server == Some(Readiness::NotReady), "drained"),
            (self.api_server == Some(Readiness::Unknown), "unsure"),
            (self.pod_network == Some(PodNetwork::Up), "cni=up"),
            (self.pod_network == Some(PodNetwork::Down), "cni=down"),
        ] {
            if has_word {
                text = format!("{text} {word}");
            }
        }
        if self.held.is_some() {
            text = format!("{text} process={process:x}");
        }
        if let Some(silent) = &self.silent {
            text = format!("{text} silent={}", encode_ips(silent));
        }
        if let Some(networks) = &self.networks {
            let mut networks = self.encode_networks(networks);
            if text.len() + " networks=".len() + networks.len() > MAX_META {
                // A truncated list of subnets would rank the node last for the addresses in the omitted ones.
                networks = Networks::everywhere(Reach::Yes).encode();
            }
            text = format!("{text} networks={networks}");
        }
        // The kernel allows no spaces in names.
        for name in &self.missing_interfaces {
            if text.len() + name.len() + 2 <= MAX_META {
                text = format!("{text} -{name}");
            }
        }
        if let Some(sessions) = &self.sessions {
            let mut all = " bgp".to_owned();
            for (peer, families) in sessions {
                let ipv4 = if families.ipv4 { "4" } else { "" };
                let ipv6 = if families.ipv6 { "6" } else { "" };
                all = format!("{all} +{ipv4}{ipv6}@{peer}");
            }
            if text.len() + all.len() <= MAX_META {
                text.push_str(&all);
            }
        }
        for mac in &self.macs {
            let word = format!(" mac={mac}");
            if text.len() + word.len() <= MAX_META {
                text.push_str(&word);
            }
        }
        if let Some(handover) = &self.handover {
            let mut word = format!(" handover={handover_process:x}");
            for address in &handover.addresses {
                word = format!("{word},{address}");
            }
            if text.len() + word.len() <= MAX_META {
                text.push_str(&word);
            } else if self.silent.as_ref().is_some_and(|ips| !ips.is_empty()) {
                // Failed reachability probes only cause a report, and open connections depend on handover.
                let shorter = Self {
                    silent: Some(BTreeSet::new()),
                    ..self.clone()
                };
                return shorter.encode([process, handover_process]);
            }
        }
        // These words come last, so that they never displace the word for handover, on which open connections depend. If a word does
        // not fit, all speakers ignore its signal.
        let words = [
            self.forwarding.map(|forwarding| match forwarding {
                Forwarding::Ready => " fwd=ready".to_owned(),
                Forwarding::Pending => " fwd=pending".to_owned(),
            }),
            (self.node_ips.as_ref()).map(|ips| format!(" ips={}", encode_ips(ips))),
            (self.gateways.as_ref()).map(|ips| format!(" gw={}", encode_ips(ips))),
        ];
        for word in words.into_iter().flatten() {
            if text.len() + word.len() <= MAX_META {
                text.push_str(&word);
            }
        }
        text.into_bytes()
    }

    /// The value of the word `networks`. No other word carries `NetworkUnavailable`. A reboot shows here too, because `fwd` may not fit,
    /// and so that a rebooted node ranks behind one that only has a new link.
    fn encode_networks(&self, networks: &Networks) -> String {
        if self.has_no_network {
            return NO_NETWORK.to_owned();
        }
        let mut networks = networks.clone();
        if self.forwarding == Some(Forwarding::Pending) {
            for reach in networks.0.values_mut() {
                *reach = Reach::Recently.max(*reach);
            }
        }
        networks.encode()
    }

    /// Decodes the metadata. It does not include the held addresses, which do not fit.
    pub(super) fn decode(bytes: &[u8]) -> Self {
        let mut words = std::str::from_utf8(bytes).unwrap_or_default().split(' ');
        if words.next() != Some(PREFIX) {
            return Self::default();
        }
        let mut metadata = Self::default();
        for word in words {
            match word.split_once('=').unwrap_or((word, "")) {
                ("fast", "") => metadata.fast_detection = true,
                ("drain", "") => metadata.can_drain = true,
                ("drained", "") => metadata.is_drained = true,
                ("unsure", "") => metadata.api_server = Some(Readiness::Unknown),
                ("fwd", "ready") => metadata.forwarding = Some(Forwarding::Ready),
                ("fwd", "pending") => metadata.forwarding = Some(Forwarding::Pending),
                ("ips", all) => metadata.node_ips = Some(decode_ips(all)),
                ("gw", all) => metadata.gateways = Some(decode_ips(all)),
                ("cni", "up") => metadata.pod_network = Some(PodNetwork::Up),
                ("cni", "down") => metadata.pod_network = Some(PodNetwork::Down),
                ("bgp", "") => drop(metadata.sessions.get_or_insert_default()),
                ("process", _) => metadata.held = Some(Arc::default()),
                ("silent", all) => metadata.silent = Some(decode_ips(all)),
                ("handover", all) => {
                    metadata.handover = Some(HandoverReport {
                        addresses: all.split(',').skip(1).flat_map(str::parse).collect(),
                        holdings: None,
                    });
                }
                ("mac", mac) => metadata.macs.extend(mac.parse::<MacAddr>()),
                ("networks", all) => {
                    metadata.has_no_network = all == NO_NETWORK;
                    metadata.networks = Some(Networks::decode(all));
                }
                // Unknown words come from a later release.
                _ => {
                    if let Some(name) = word.strip_prefix('-') {
                        metadata.missing_interfaces.insert(name.to_owned());
                    } else if let Some(session) = word.strip_prefix('+')
                        && let Some((families, peer)) = session.split_once('@')
                    {
                        let families = Families {
                            ipv4: families.contains('4'),
                            ipv6: families.contains('6'),
                        };
                        let sessions = metadata.sessions.get_or_insert_default();
                        sessions.insert(peer.into(), families);
                    }
                }
            }
        }
        if metadata.is_drained && !metadata.can_drain {
            metadata.is_drained = false;
            metadata.api_server = Some(Readiness::NotReady);
        }
        metadata
    }

    /// The process number of a speaker that takes part in a topic.
    pub(super) fn process(bytes: &[u8], topic: Topic) -> Option<u32> {
        let name = match topic {
            Topic::Ownership => "process=",
            Topic::Handover => "handover=",
        };
        let text = std::str::from_utf8(bytes).ok()?.strip_prefix(PREFIX)?;
        let process = text
            .split(' ')
            .find_map(|word| word.strip_prefix(name)?.split(',').next())?;
        u32::from_str_radix(process, 16).ok()
    }
}

fn encode_ips(ips: &BTreeSet<IpAddr>) -> String {
    let texts: Vec<String> = ips.iter().map(ToString::to_string).collect();
    texts.join(",")
}

fn decode_ips(text: &str) -> BTreeSet<IpAddr> {
    text.split(',').flat_map(str::parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_what_it_encodes() {
        let metadata = |fast_detection, names: &[&str]| Metadata {
            fast_detection,
            missing_interfaces: names.iter().map(|name| (*name).to_owned()).collect(),
            ..Metadata::default()
        };
        let drained = Metadata {
            can_drain: true,
            is_drained: true,
            ..metadata(true, &["eth1"])
        };
        let keeping = Metadata {
            held: Some(Arc::default()),
            ..metadata(true, &[])
        };
        let networks = [
            ("10.0.0.0/24", Reach::Yes),
            ("10.0.1.0/24", Reach::Recently),
        ];
        let connected = Metadata {
            networks: Some(Networks(
                networks
                    .map(|(network, reach)| (network.parse().unwrap(), reach))
                    .into(),
            )),
            ..metadata(false, &[])
        };
        let disconnected = Metadata {
            networks: Some(Networks::default()),
            ..metadata(false, &["eth1"])
        };
        let testing = |silent: &[&str]| Metadata {
            silent: Some(silent.iter().map(|ip| ip.parse().unwrap()).collect()),
            ..metadata(true, &["eth1"])
        };
        let with_sessions = |sessions: &[(&str, Families)]| Metadata {
            sessions: Some(
                sessions
                    .iter()
                    .map(|(name, families)| ((*name).into(), *families))
                    .collect(),
            ),
            ..metadata(true, &[])
        };
        let ipv6 = Families {
            ipv6: true,
            ..Families::default()
        };
        let sessions = [
            ("192.0.2.1:179", Families::ALL),
            ("192.0.2.1:179%red", Families::default()),
            ("[fd00::1]:179", ipv6),
        ];
        let of_vip = |readiness| Metadata {
            api_server: Some(readiness),
            ..metadata(true, &[])
        };
        let with_verdict = |verdict| Metadata {
            pod_network: Some(verdict),
            ..Metadata::default()
        };
        for (metadata, bytes) in [
            (
                Metadata {
                    macs: [MacAddr(2, 0, 0, 0, 0, 1), MacAddr(2, 0, 0, 0, 0, 0xab)].into(),
                    ..Metadata::default()
                },
                "ferrolb/1 mac=02:00:00:00:00:01 mac=02:00:00:00:00:ab",
            ),
            (
                Metadata {
                    handover: Some(HandoverReport {
                        addresses: ["10.0.0.1/24", "fd00::1/64"]
                            .map(|text| text.parse().unwrap())
                            .into(),
                        holdings: None,
                    }),
                    ..Metadata::default()
                },
                "ferrolb/1 handover=2b,10.0.0.1/24,fd00::1/64",
            ),
            (
                Metadata {
                    has_no_network: true,
                    networks: Some(Networks::default()),
                    ..Metadata::default()
                },
                "ferrolb/1 networks=!0.0.0.0/0,!::/0",
            ),
            (
                Metadata {
                    forwarding: Some(Forwarding::Ready),
                    node_ips: Some(decode_ips("192.0.2.1,2001:db8::1")),
                    gateways: Some(BTreeSet::new()),
                    ..Metadata::default()
                },
                "ferrolb/1 fwd=ready ips=192.0.2.1,2001:db8::1 gw=",
            ),
            (of_vip(Readiness::NotReady), "ferrolb/1 fast drained"),
            (of_vip(Readiness::Unknown), "ferrolb/1 fast unsure"),
            (with_verdict(PodNetwork::Up), "ferrolb/1 cni=up"),
            (with_verdict(PodNetwork::Down), "ferrolb/1 cni=down"),
            (testing(&[]), "ferrolb/1 fast silent= -eth1"),
            (
                testing(&["192.0.2.1", "2001:db8::1"]),
                "ferrolb/1 fast silent=192.0.2.1,2001:db8::1 -eth1",
            ),
            (metadata(false, &[]), ""),
            (with_sessions(&[]), "ferrolb/1 fast bgp"),
            (
                with_sessions(&sessions),
                "ferrolb/1 fast bgp +46@192.0.2.1:179 +@192.0.2.1:179%red +6@[fd00::1]:179",
            ),
            (drained, "ferrolb/1 fast drain drained -eth1"),
            (keeping, "ferrolb/1 fast process=2a"),
            (connected, "ferrolb/1 networks=10.0.0.0/24,~10.0.1.0/24"),
            (disconnected, "ferrolb/1 networks= -eth1"),
            (metadata(true, &[]), "ferrolb/1 fast"),
            (metadata(false, &["eth1"]), "ferrolb/1 -eth1"),
            (
                metadata(true, &["-", "eth1.7"]),
                "ferrolb/1 fast -- -eth1.7",
            ),
        ] {
            assert_eq!(
                String::from_utf8(metadata.encode([0x2a, 0x2b])).unwrap(),
                bytes
            );
            assert_eq!(Metadata::decode(bytes.as_bytes()), metadata);
            let process = metadata.held.map(|_| 0x2a);
            assert_eq!(
                Metadata::process(bytes.as_bytes(), Topic::Ownership),
                process
            );
            let process = metadata.handover.map(|_| 0x2b);
            assert_eq!(
                Metadata::process(bytes.as_bytes(), Topic::Handover),
                process
            );
        }
        assert_eq!(Metadata::decode(b"other fast"), Metadata::default());
    }

    #[test]
    fn says_that_clients_reach_a_node_if_its_networks_do_not_fit() {
        for (count, reach) in [(30, Reach::No), (40, Reach::Yes)] {
            let network = |number| (format!("10.0.{number}.0/24").parse().unwrap(), Reach::Yes);
            let metadata = Metadata {
                networks: Some(Networks((0..count).map(network).collect())),
                ..Metadata::default()
            };
            let bytes = metadata.encode([1, 1]);
            assert!(bytes.len() <= MAX_META);
            let networks = Metadata::decode(&bytes).networks.unwrap();
            assert_eq!(networks.reach([10, 0, 0, 1].into()), Reach::Yes);
            assert_eq!(networks.reach([10, 1, 0, 1].into()), reach);
        }
    }

    #[test]
    fn reboot_is_also_sent_in_the_word_of_earlier_releases() {
        let metadata = Metadata {
            forwarding: Some(Forwarding::Pending),
            networks: Some(Networks::decode("10.0.0.0/24")),
            ..Metadata::default()
        };
        let bytes = metadata.encode([1, 1]);
        assert_eq!(bytes, b"ferrolb/1 networks=~10.0.0.0/24 fwd=pending");
        assert_eq!(Metadata::decode(&bytes).forwarding, metadata.forwarding);
    }

    #[test]
    fn sends_all_ips_of_the_node_or_none() {
        for (count, received) in [(20, Some(20)), (100, None)] {
            let metadata = Metadata {
                node_ips: Some((0..count).map(|last| [192, 0, 2, last].into()).collect()),
                ..Metadata::default()
            };
            let ips = Metadata::decode(&metadata.encode([1, 1])).node_ips;
            assert_eq!(ips.map(|ips| ips.len()), received);
        }
    }

    #[test]
    fn tells_all_sessions_or_none() {
        let with = |count| {
            let sessions = (0..count).map(|number| {
                (
                    format!("192.0.2.{number}:179").as_str().into(),
                    Families::ALL,
                )
            });
            let metadata = Metadata {
                fast_detection: true,
                sessions: Some(sessions.collect()),
                ..Metadata::default()
            };
            Metadata::decode(&metadata.encode([1, 1]))
                .sessions
                .map(|sessions| sessions.len())
        };
        assert_eq!(with(20), Some(20));
        assert_eq!(with(100), None);
    }

    #[test]
    fn leaves_out_names_that_do_not_fit() {
        let names = (0..100).map(|number| format!("interface{number}"));
        let encoded = Metadata {
            fast_detection: true,
            missing_interfaces: names.collect(),
            ..Metadata::default()
        }
        .encode([1, 1]);
        assert!((MAX_META - 20..=MAX_META).contains(&encoded.len()));
        assert!(Metadata::decode(&encoded).fast_detection);
    }
}
