//! Describes what a configuration does, whatever its format. `migrate` and `prediction` compare these descriptions.
//!
//! Pools, peers and advertisements are taken apart without `..`, so that a new field does not compile until it is compared here, or
//! ignored with a reason.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ferrolb_compat::go::duration::GoDuration;
use ipnet::IpNet;
use serde_json::json;

use crate::config::notation::{
    address_entries, community_text, old_fields, without_repeated_values,
};
use crate::config::{
    BfdProfile, BgpAdvertisement, BgpType, Config, L2Advertisement, Peer, Pool, Requirement,
    Selector, ServiceAllocation,
};

pub(crate) mod routes;

pub(crate) const SERVICE_ALLOCATION: &str = "serviceAllocation";
pub(crate) const PASSWORD: &str = "password";
const PEERS: &str = "peers";
const INTERFACES: &str = "interfaces";
const LAYER_2: &str = "layer 2";
const ROUTES: &str = "routes of length";

/// Values by their object and their field, such as `pool web` and `addresses`.
pub(crate) type Effects = BTreeMap<(String, String), String>;

/// The effects of a pool that the messages call `name`.
pub(crate) fn pool_effects(config: &Config, pool: &Pool, name: &str, mode: BgpType) -> Effects {
    let mut effects = BTreeMap::new();
    let Pool {
        // Compared by the callers.
        name: _,
        addresses,
        auto_assign,
        avoid_buggy_ips,
        // A setting, which stays in `data.ferrolb` with both formats.
        share_ports: _,
        // Compared by `unknown_to_0_12`.
        allocation: _,
        // Only a running controller or speaker sets it.
        is_deleted: _,
    } = pool;
    let mut add = |what: &str, value: &dyn ToString| {
        effects.insert((format!("pool {name}"), what.to_owned()), value.to_string());
    };
    let addresses = address_entries(&IpNet::aggregate(addresses));
    add("addresses", &list(addresses));
    add("auto-assign", auto_assign);
    add("avoid-buggy-ips", avoid_buggy_ips);
    let is_layer2 = config.l2_advertisements_of(pool).next().is_some();
    add(LAYER_2, &is_layer2);
    for (field, values) in unknown_to_0_12(config, pool, mode) {
        add(field, &Vec::from_iter(values).join("; "));
    }
    for ((is_ipv6, length), attributes) in routes::of_pool(config, pool, mode) {
        let family = if is_ipv6 { "IPv6" } else { "IPv4" };
        let communities = list(attributes.communities.iter().copied().map(community_text));
        add(
            &format!("{family} {ROUTES} {length}"),
            &format!(
                "localpref {}, communities {communities}",
                attributes.local_pref
            ),
        );
    }
    effects
}

/// The text for a field that the effects of one object lack. An advertisement without a list of peers or interfaces uses all of them.
pub(crate) fn text_of_absent(field: &str, effects: &BTreeMap<String, String>) -> &'static str {
    let is_unlimited = match field {
        PEERS => effects.keys().any(|other| other.contains(ROUTES)),
        INTERFACES => effects.get(LAYER_2).is_some_and(|value| value == "true"),
        _ => false,
    };
    if is_unlimited { "all" } else { "none" }
}

pub(crate) fn peer_effects(config: &Config) -> Effects {
    let mut effects = BTreeMap::new();
    let peers = config.peers.iter();
    let mut peers: Vec<_> = peers.map(|peer| peer_facts(config, peer)).collect();
    peers.sort();
    for (index, (peer, fields)) in peers.iter().enumerate() {
        // Several peers may have the same address.
        let number = match index - peers.partition_point(|(other, _)| other < peer) {
            0 => String::new(),
            count => format!(" ({})", count + 1),
        };
        for (field, value) in fields {
            effects.insert(
                (format!("peer {peer}{number}"), (*field).to_owned()),
                value.clone(),
            );
        }
    }
    effects
}

/// The fields of a pool and its advertisements that have no equivalent in the 0.12 format, each with the values that it has.
pub(crate) fn unknown_to_0_12(
    config: &Config,
    pool: &Pool,
    mode: BgpType,
) -> BTreeMap<&'static str, BTreeSet<String>> {
    let layer2 = config
        .l2_advertisements_of(pool)
        .flat_map(newer_layer2_fields);
    let bgp = config
        .bgp_advertisements_of(pool)
        .flat_map(|advertisement| newer_bgp_fields(advertisement, &config.peers));
    let allocation = (
        SERVICE_ALLOCATION,
        pool.allocation.iter().map(allocation_text).collect(),
    );
    let mut fields: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (field, values) in layer2.chain(bgp).chain([allocation]) {
        if !values.is_empty() {
            fields
                .entry(field)
                .or_default()
                .insert(Vec::from_iter(values).join(" or "));
        }
    }
    // Beside selectors, large communities or `asPathPrepend`, the lists of peers also decide which peer those apply to.
    if fields
        .keys()
        .filter(|field| **field != SERVICE_ALLOCATION)
        .eq([&PEERS])
        && routes::are_same_for_all_peers(config, pool, mode)
    {
        fields.remove(PEERS);
    }
    fields
}

/// The name of a field in custom resources, and its items.
type NewerField = (&'static str, BTreeSet<String>);

fn newer_layer2_fields(advertisement: &L2Advertisement) -> [NewerField; 4] {
    let L2Advertisement {
        name: _,
        // The caller has selected the advertisement by its pools.
        pools: _,
        node_selectors,
        preferred_nodes,
        service_selectors,
        interfaces,
    } = advertisement;
    let preferred = preferred_nodes
        .iter()
        .map(|(weight, selector)| format!("{} (weight {weight})", selector_text(selector)));
    [
        ("nodeSelectors", selector_texts(node_selectors)),
        ("preferredNodeSelectors", preferred.collect()),
        ("serviceSelectors", selector_texts(service_selectors)),
        (INTERFACES, interfaces.iter().cloned().collect()),
    ]
}

fn newer_bgp_fields(advertisement: &BgpAdvertisement, all_peers: &[Peer]) -> [NewerField; 5] {
    let BgpAdvertisement {
        // The caller has selected the advertisement by its pools.
        pools: _,
        // These four are compared by `routes::of_pool`.
        aggregation_length: _,
        aggregation_length_v6: _,
        local_pref: _,
        communities: _,
        // Reported by `migrate::compare::check_origin`.
        native_origin: _,
        as_path_prepend,
        large_communities,
        peers,
        node_selectors,
        service_selectors,
    } = advertisement;
    let mut peers: BTreeSet<String> = peers.iter().cloned().collect();
    // A list of all peers has the effect of an empty one.
    if !all_peers.is_empty() && all_peers.iter().all(|peer| peers.contains(&peer.name)) {
        peers.clear();
    }
    let large = large_communities
        .iter()
        .map(|[asn, function, parameter]| format!("large:{asn}:{function}:{parameter}"));
    let prepend = (*as_path_prepend > 0).then(|| as_path_prepend.to_string());
    [
        ("nodeSelectors", selector_texts(node_selectors)),
        ("serviceSelectors", selector_texts(service_selectors)),
        (PEERS, peers),
        ("large communities", large.collect()),
        ("asPathPrepend", prepend.into_iter().collect()),
    ]
}

/// Unlike the type's `Display`, this text is never shortened.
fn allocation_text(allocation: &ServiceAllocation) -> String {
    let ServiceAllocation {
        priority,
        namespaces,
        namespace_selectors,
        service_selectors,
    } = allocation;
    format!(
        "priority {priority}, namespaces {}, namespaceSelectors {}, serviceSelectors {}",
        list(BTreeSet::from_iter(namespaces)),
        list(selector_texts(namespace_selectors)),
        list(selector_texts(service_selectors)),
    )
}

/// The address of a peer, and its other values by their name.
fn peer_facts(config: &Config, peer: &Peer) -> (String, BTreeMap<&'static str, String>) {
    let Peer {
        // Only advertisements refer to it, and their `peers` are compared.
        name: _,
        // One of these two is the peer's `place`.
        peer_address: _,
        interface: _,
        // `migrate::reverse::check_peers` warns of these two, because their effect depends on the settings and on MetalLB's release.
        graceful_restart: _,
        is_dual_stack: _,
        // Only changes the advice for a failed session.
        has_dynamic_asn: _,
        my_asn,
        peer_asn,
        vrf,
        source_address,
        peer_port,
        hold_time,
        // Compared by its effective value.
        keepalive_time: _,
        router_id,
        node_selectors,
        password,
        bfd_profile,
        ebgp_multihop,
        connect_time,
    } = peer;
    let mut profiles = config.bfd_profiles.iter();
    let profile = profiles.find(|profile| profile.name == *bfd_profile);
    let time = |time: Duration| GoDuration::from(time).to_string();
    let selectors = selector_texts(node_selectors);
    let fields = [
        ("my-asn", my_asn.to_string()),
        ("peer-asn", peer_asn.to_string()),
        ("vrf", list(vrf)),
        ("source-address", list(source_address)),
        ("peer-port", peer_port.to_string()),
        ("hold-time", time(*hold_time)),
        ("keepalive-time", time(peer.effective_keepalive_time())),
        ("router-id", list(router_id)),
        ("node-selectors", Vec::from_iter(selectors).join(" or ")),
        ("bfd-profile", list(profile.map(profile_text))),
        ("ebgp-multihop", ebgp_multihop.to_string()),
        ("connect-time", list(connect_time.map(time))),
        (PASSWORD, password.clone()),
    ];
    (peer.place(), fields.into())
}

/// The values separated by commas, or `none`.
fn list(values: impl IntoIterator<Item = impl ToString>) -> String {
    let values: Vec<String> = values.into_iter().map(|value| value.to_string()).collect();
    if values.is_empty() {
        return "none".to_owned();
    }
    values.join(", ")
}

/// For example `echo-mode true, receive-interval 300`.
fn profile_text(profile: &BfdProfile) -> String {
    let fields = old_fields(json!(profile));
    let fields = fields.as_object().into_iter().flatten();
    let fields = fields.filter(|(field, _)| *field != "name");
    match list(fields.map(|(field, value)| format!("{field} {value}"))) {
        none if none == "none" => "default values".to_owned(),
        text => text,
    }
}

fn selector_texts(selectors: &[Selector]) -> BTreeSet<String> {
    selectors.iter().map(selector_text).collect()
}

/// For example `zone in (a,b), !edge`.
fn selector_text(selector: &Selector) -> String {
    let selector = without_repeated_values(selector);
    let requirements: BTreeSet<&Requirement> = selector.requirements.iter().collect();
    if requirements.is_empty() {
        return "all nodes".to_owned();
    }
    list(requirements)
}
