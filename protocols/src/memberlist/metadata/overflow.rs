//! Finds out what does not fit into the 512 bytes of a member's metadata.

use std::collections::BTreeSet;

use ipnet::IpNet;

use super::{Forwarding, HandoverReport, Metadata, PodNetwork, Reach};
use crate::bgp::Families;

impl Metadata {
    /// Whether the word `handover` fits with these addresses, also while the other words are at their longest. Otherwise a drain could
    /// displace the word, just when handover is needed.
    pub fn has_room_for_handover(mut self, addresses: BTreeSet<IpNet>) -> bool {
        for families in self
            .sessions
            .iter_mut()
            .flat_map(|sessions| sessions.values_mut())
        {
            *families = Families::ALL;
        }
        let longest = Self {
            fast_detection: true,
            is_drained: true,
            pod_network: Some(PodNetwork::Down),
            has_no_network: false,
            forwarding: Some(Forwarding::Pending),
            // The addresses in this word give way to handover.
            silent: Some(BTreeSet::new()),
            handover: Some(HandoverReport {
                addresses,
                holdings: None,
            }),
            ..self
        };
        let received = Self::decode(&longest.encode([u32::MAX; 2]));
        // Room that is left only because the subnets are omitted disappears when their word gets a little shorter.
        received.handover.is_some() && longest.has_subnets_of(&received)
    }

    fn has_subnets_of(&self, received: &Self) -> bool {
        // The encoding has no entry for a subnet in which clients do not reach the node yet.
        let count = |metadata: &Self| {
            let reaches = metadata.networks.as_ref()?.0.values();
            Some(reaches.filter(|reach| **reach != Reach::No).count())
        };
        self.has_no_network || count(self) <= count(received)
    }

    /// The parts of this metadata that its encoding lacks.
    pub(in crate::memberlist) fn omitted_from(&self, encoded: &[u8]) -> Vec<&'static str> {
        let received = Self::decode(encoded);
        [
            ("subnets", !self.has_subnets_of(&received)),
            ("failed reachability probes", self.silent != received.silent),
            (
                "missing interfaces",
                self.missing_interfaces != received.missing_interfaces,
            ),
            (
                "BGP sessions",
                self.sessions.is_some() && received.sessions.is_none(),
            ),
            ("MAC addresses", self.macs != received.macs),
            (
                "connection handover",
                self.handover.is_some() && received.handover.is_none(),
            ),
            ("reboot hold-down", self.forwarding != received.forwarding),
            ("node IPs", self.node_ips != received.node_ips),
            ("gateways", self.gateways != received.gateways),
        ]
        .into_iter()
        .filter_map(|(part, is_omitted)| is_omitted.then_some(part))
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memberlist::{Networks, Reach};

    /// A node on dual-stack VLANs, with IPv6 addresses as long as SLAAC's.
    fn on_vlans(count: u8) -> (Metadata, BTreeSet<IpNet>) {
        let addresses: BTreeSet<IpNet> = (1..=count)
            .flat_map(|vlan| {
                [
                    format!("10.0.{vlan}.11/24"),
                    format!("2001:db8:0:{vlan}:1234:56ff:fe78:9abc/64"),
                ]
            })
            .map(|address| address.parse().unwrap())
            .collect();
        let subnets = addresses
            .iter()
            .map(|address| (address.trunc(), Reach::Yes));
        let metadata = Metadata {
            can_drain: true,
            networks: Some(Networks(subnets.collect())),
            handover: Some(HandoverReport {
                addresses: addresses.clone(),
                holdings: None,
            }),
            ..Metadata::default()
        };
        (metadata, addresses)
    }

    #[test]
    fn handover_that_has_room_survives_a_drain_and_failed_probes() {
        let mut verdicts = BTreeSet::new();
        for padding in 1..200 {
            let (mut metadata, addresses) = on_vlans(4);
            metadata.missing_interfaces = ["x".repeat(padding)].into();
            let has_room = metadata.clone().has_room_for_handover(addresses.clone());
            verdicts.insert(has_room);
            metadata.is_drained = true;
            metadata.silent = Some(addresses.iter().rev().take(2).map(IpNet::addr).collect());
            let received = Metadata::decode(&metadata.encode([u32::MAX; 2]));
            assert!(!has_room || received.handover.is_some(), "{padding}");
        }
        assert_eq!(verdicts, [false, true].into());
    }

    #[test]
    fn names_what_is_omitted() {
        for (vlans, expected) in [
            (3, &[][..]),
            (7, &["connection handover"]),
            (20, &["subnets", "connection handover"]),
        ] {
            let (metadata, _) = on_vlans(vlans);
            assert_eq!(metadata.omitted_from(&metadata.encode([1, 1])), expected);
        }
    }
}
