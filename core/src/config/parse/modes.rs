//! Checks that only one of MetalLB 0.12's BGP implementations performs. They come before all other checks.

use std::collections::HashSet;

use ferrolb_compat::raw::ConfigFile;
use ferrolb_compat::yaml::decode::first_word;

use super::{Scope, addresses, valid};
use crate::config::BgpType;
use crate::config::error::Diagnostic;

pub(super) fn check(
    place: &Scope<'_>,
    raw: &ConfigFile,
    limits: Option<BgpType>,
    errors: &mut Vec<Diagnostic>,
) {
    match limits {
        Some(BgpType::Native) => check_native(place, raw, errors),
        Some(BgpType::Frr) => check_frr(place, raw, errors),
        None => {}
    }
}

fn check_native(place: &Scope<'_>, raw: &ConfigFile, errors: &mut Vec<Diagnostic>) {
    for peer in &raw.peers.value {
        let fields = [
            ("bfd-profile", &peer.bfd_profile),
            ("keepalive-time", &peer.keepalive_time),
        ];
        for (name, field) in fields.iter().filter(|(_, field)| !field.value.is_empty()) {
            let address = first_word(&peer.peer_address.value);
            let message = format!("peer {address} has {name} set on native bgp mode");
            errors.push(place.error("native-mode", field.node, message));
        }
    }
    if !raw.bfd_profiles.value.is_empty() {
        let message = "bfd profiles section set on native bgp mode";
        errors.push(place.error("native-mode", raw.bfd_profiles.node, message));
    }
    let pools = raw.address_pools.value.iter();
    for pool in pools.filter(|pool| pool.protocol.value == "bgp") {
        let name = &pool.name.value;
        for entry in &pool.addresses.value {
            let networks = valid(addresses::parse(place, name, entry), errors);
            let mut networks = networks.into_iter().flatten();
            if let Some(network) = networks.find(|network| network.addr().is_ipv6()) {
                let message = format!(
                    "pool {name:?} has ipv6 CIDR {network}, native bgp mode does not support ipv6"
                );
                errors.push(place.error("native-mode", entry.node, message));
            }
        }
    }
}

fn check_frr(place: &Scope<'_>, raw: &ConfigFile, errors: &mut Vec<Diagnostic>) {
    let mut addresses = HashSet::new();
    let first = raw.peers.value.first();
    for peer in &raw.peers.value {
        let mut report = |node, message: String| {
            errors.push(place.error("frr-mode", node, message));
        };
        let (router_id, asn) = (&peer.router_id, &peer.my_asn);
        let address = first_word(&peer.peer_address.value);
        if let Some(first) = first.filter(|first| first.router_id.value != router_id.value) {
            let message = format!(
                "peer {address} has router-id {:?}, the first peer {:?}: in FRR mode all must be equal",
                first_word(&router_id.value),
                first_word(&first.router_id.value)
            );
            report(router_id.node, message);
        }
        if let Some(first) = first.filter(|first| first.my_asn.value != asn.value) {
            let message = format!(
                "peer {address} has my-asn {}, the first peer {}: in FRR mode all must be equal",
                asn.value, first.my_asn.value
            );
            report(asn.node, message);
        }
        if !addresses.insert(&peer.peer_address.value) {
            let message = format!("peer {address} already exists, FRR mode allows one");
            report(peer.peer_address.node, message);
        }
    }
}
