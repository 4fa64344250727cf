//! Selects the interfaces on which this node replies to ARP and NDP.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_protocols::interface::Interface;
use ferrolb_protocols::layer2::{Protocol, ResponderId, interfaces};
use ipnet::IpNet;

use super::{Announcer, spare_ports};
use crate::net::layer2::responder::Responder;
use crate::net::sys;

impl Announcer {
    /// Updates the responders after the interfaces, or the set of allowed interfaces, have changed.
    pub(super) fn update_responders(&mut self, now: Instant) {
        self.log_missing();
        let allowed: Vec<&Interface> = self
            .interfaces
            .iter()
            .filter(|interface| self.is_allowed(interface))
            .collect();
        let allowed = allowed.into_iter();
        let networks = interfaces::networks(allowed.clone());
        for it in &self.interfaces {
            let had_network = self.networks.get(&it.index);
            let had_network = had_network.is_some_and(|before| !before.is_empty());
            // If the link was up before and still is, an administrator has removed the addresses.
            let networks = it.networks();
            if !networks.is_empty() || had_network && it.carrier.is_some() {
                self.last_networks.insert(it.index, networks);
            }
        }
        let exists: BTreeSet<u32> = self
            .interfaces
            .iter()
            .map(|interface| interface.index)
            .collect();
        self.last_networks.retain(|index, _| exists.contains(index));
        self.without_carrier =
            interfaces::without_carrier(allowed.clone(), &self.last_networks).collect();
        let wanted = interfaces::responders(allowed);
        let is_outdated = |id: &ResponderId, responder: &mut Arc<Responder>| {
            let wanted = wanted
                .get(id)
                .map(|(interface, mac)| (&interface.name, *mac));
            wanted != Some((&responder.name, responder.mac))
        };
        let mut state = self.shared.state();
        let outdated: Vec<_> = state.responders.extract_if(.., is_outdated).collect();
        drop(state);
        for (id, responder) in outdated {
            self.gratuitous.link_down(id);
            let protocol = id.protocol.as_str();
            if responder.announces {
                tracing::info!(
                    event = format!("delete{protocol}Responder"),
                    interface = responder.name,
                    "deleted {protocol} responder for interface"
                );
            }
        }
        // The neighbours on these interfaces have to learn the announced IPs.
        let mut up = self.replacements(&networks);
        // In balance-alb mode, neighbours may have learnt the MAC address of the port that has failed, and the bond corrects only the
        // node's own IPs. All interfaces announce, because VLANs and bridges can be on top of the bond.
        let bond_ports = self
            .interfaces
            .iter()
            .filter(|interface| interface.is_bond_port);
        let carriers = bond_ports.clone().map(|port| (port.index, port.carrier));
        if replace(&mut self.bond_ports, carriers.collect()) != self.bond_ports {
            up.extend(wanted.keys());
        }
        let own_macs = wanted.values().map(|(_, mac)| *mac);
        self.shared.state().own_macs = own_macs
            .chain(bond_ports.filter_map(|port| port.mac))
            .collect();
        let mut announcing = BTreeSet::new();
        let mut silenced = BTreeSet::new();
        for (id, (interface, mac)) in wanted {
            let (name, carrier) = (&interface.name, interface.carrier);
            let announces = self.sends_gratuitous(interface);
            let responder = Arc::new(Responder {
                name: name.clone(),
                mac,
                carrier,
                announces,
                drops_ipv4: interface.drops_ipv4,
                silence: self.silence(id, interface, &networks),
            });
            let mut state = self.shared.state();
            let before = state.responders.insert(id, Arc::clone(&responder));
            drop(state);
            spare_ports::log_change(before.as_deref(), &responder);
            if let Some(before) = &before {
                silenced.extend(responder.silence.added_since(&before.silence));
                if !before.silence.is_empty() && !responder.drops_ipv4 {
                    up.insert(id);
                }
            }
            if !announces {
                up.remove(&id);
                continue;
            }
            announcing.insert(id.interface);
            let before = before.filter(|before| before.announces);
            let before = before.map(|before| before.carrier);
            if before.is_none_or(|before| carrier.is_some() && carrier != before) {
                up.insert(id);
            }
            if before.is_none() {
                self.set_promiscuous(id, name);
                let protocol = id.protocol.as_str();
                tracing::info!(
                    event = format!("create{protocol}Responder"),
                    interface = name,
                    "created {protocol} responder for interface"
                );
            }
        }
        self.shared
            .senders
            .retain(|interface| announcing.contains(&interface));
        let to_correct = self.responders_in(&silenced, &networks).into_iter();
        up.extend(
            to_correct
                .filter(|id| id.protocol == Protocol::Arp && announcing.contains(&id.interface)),
        );
        let all: BTreeSet<IpNet> = networks.values().flatten().copied().collect();
        self.networks = networks;
        for id in up {
            self.gratuitous.link_up(now, id);
        }
        self.update_groups();
        // An empty list means that the interfaces have not been read yet.
        if !self.interfaces.is_empty() {
            let set = |known: &mut BTreeSet<_>| replace(known, all) != *known;
            self.shared.networks.send_if_modified(set);
        }
    }

    /// The responders in subnets that another interface has lost. Neighbours may still send to the MAC address of that interface.
    fn replacements(&self, networks: &BTreeMap<u32, BTreeSet<IpNet>>) -> BTreeSet<ResponderId> {
        let none = BTreeSet::new();
        let of = |index: u32| networks.get(&index).unwrap_or(&none);
        let before = self.networks.iter();
        let lost: BTreeSet<IpNet> = before
            .flat_map(|(index, before)| before.difference(of(*index)).copied())
            .collect();
        self.responders_in(&lost, networks)
    }

    /// The responders whose interfaces have any of these subnets.
    fn responders_in(
        &self,
        subnets: &BTreeSet<IpNet>,
        networks: &BTreeMap<u32, BTreeSet<IpNet>>,
    ) -> BTreeSet<ResponderId> {
        let has_subnet = |id: &ResponderId| {
            let own = networks.get(&id.interface);
            own.is_some_and(|own| !own.is_disjoint(subnets))
        };
        let state = self.shared.state();
        state
            .responders
            .keys()
            .copied()
            .filter(has_subnet)
            .collect()
    }

    pub(super) fn is_allowed(&self, interface: &Interface) -> bool {
        let mut allowed = self.allowed.iter();
        allowed.all(|names| names.is_empty() || names.contains(&interface.name))
            && !self.excluded.is_match(&interface.name)
    }

    pub(super) fn sends_gratuitous(&self, interface: &Interface) -> bool {
        !interface.is_of_cni_plugin() || self.named.contains(&interface.name)
    }

    /// Puts a Wi-Fi interface into promiscuous mode. Otherwise the firmware of some Wi-Fi cards (brcmfmac) answers ARP and neighbour
    /// solicitations itself, and only for the node's own addresses. The filter drops frames for other devices.
    fn set_promiscuous(&self, id: ResponderId, name: &str) {
        if Path::new(&format!("/sys/class/net/{name}/phy80211")).exists() {
            // Fails only if the interface is gone.
            let _ = sys::set_promiscuous(&self.shared.arp, id.interface);
        }
    }

    fn log_missing(&mut self) {
        if replace(&mut self.missing_logged, true) {
            return;
        }
        for name in self.allowed.iter().flatten() {
            if !self
                .interfaces
                .iter()
                .any(|interface| interface.name == *name)
            {
                tracing::warn!(
                    event = "interfaceMissing",
                    interface = name,
                    "configured interface not found, using it as soon as it appears"
                );
            }
        }
    }
}
