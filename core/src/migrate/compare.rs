//! Compares the effects of two configurations.
//!
//! Pools, peers and advertisements are taken apart without `..`, so that a new field does not compile until it is compared here, or
//! ignored with a reason.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ferrolb_compat::go::duration::GoDuration;
use ferrolb_compat::names::LABEL_ORIGIN;
use ferrolb_protocols::bgp::Origin;
use ipnet::IpNet;
use serde_json::json;

use super::old_fields::old_fields;
use super::write::{address_entries, community_text, without_repeated_values};
use super::{MigrationProblem, routes};
use crate::config::pool_index::PoolIndex;
use crate::config::{
    BfdProfile, BgpAdvertisement, BgpType, Config, L2Advertisement, Peer, Pool, Requirement,
    Selector, ServiceAllocation,
};

mod pool_order;

pub use self::pool_order::check_pool_order;

const SERVICE_ALLOCATION: &str = "serviceAllocation";
pub(crate) const PASSWORD: &str = "password";

/// Values by their object and their field, such as `pool web` and `addresses`.
type Effects = BTreeMap<(String, String), String>;

/// Describes each difference between the ConfigMap and the resources. Names and the order of advertisements, peers and BFD
/// profiles do not matter. A pool that was renamed is compared with its successor.
pub fn differences(config_map: &Config, resources: &Config, mode: BgpType) -> Vec<String> {
    let (mut left, mut right) = (peer_effects(config_map), peer_effects(resources));
    let mut differences = Vec::new();
    let (old, new) = (Pools::new(config_map), Pools::new(resources));
    let mut unpaired = new.by_name.clone();
    for pool in &config_map.pools {
        let name = &pool.name;
        let Some(successor) = successor(pool, &old, &new) else {
            differences.push(format!("pool {name} is only in the ConfigMap"));
            continue;
        };
        unpaired.remove(&*successor.name);
        if successor.name != *name {
            differences.push(format!(
                "pool {name} is renamed to {} in the resources, which breaks Services that request it by name",
                successor.name
            ));
        }
        left.extend(effects_without_order(config_map, pool, name, mode));
        right.extend(effects_without_order(resources, successor, name, mode));
    }
    for pool in unpaired.into_values() {
        differences.push(format!("pool {} is only in the resources", pool.name));
    }
    let keys: BTreeSet<_> = left.keys().chain(right.keys()).collect();
    for key @ (object, field) in keys {
        let (one, other) = (left.get(key), right.get(key));
        if one == other {
            continue;
        }
        let [one, other] = [one, other].map(|fact| fact.map_or("absent", String::as_str));
        // Passwords must not be shown.
        differences.push(if field == PASSWORD {
            format!("{object}, {field} differs")
        } else {
            format!("{object}, {field}: {one} in the ConfigMap, {other} in the resources")
        });
    }
    differences
}

/// [`pool_effects`] without a mere priority, which [`check_pool_order`] compares.
fn effects_without_order(config: &Config, pool: &Pool, name: &str, mode: BgpType) -> Effects {
    let mut effects = pool_effects(config, pool, name, mode);
    if pool
        .allocation
        .as_ref()
        .is_some_and(pool_order::is_only_a_priority)
    {
        effects.retain(|(_, field), _| field != SERVICE_ALLOCATION);
    }
    effects
}

/// The pool of the resources that stands for a pool of the ConfigMap: the one with its name, or else one with a new name and some of its
/// addresses. A pool that was split or merged has none.
fn successor<'a>(pool: &Pool, config_map: &Pools<'_>, resources: &Pools<'a>) -> Option<&'a Pool> {
    if let Some(same) = resources.by_name.get(&*pool.name) {
        return Some(same);
    }
    let renamed = resources.only_overlapping(pool, config_map)?;
    config_map
        .only_overlapping(renamed, resources)
        .map(|_| renamed)
}

/// Finds the pools of a configuration by name and by address.
struct Pools<'a> {
    all: &'a [Pool],
    by_name: BTreeMap<&'a str, &'a Pool>,
    by_address: PoolIndex,
}

impl<'a> Pools<'a> {
    fn new(config: &'a Config) -> Self {
        let all = &config.pools;
        Self {
            all,
            by_name: all.iter().map(|pool| (&*pool.name, pool)).collect(),
            by_address: PoolIndex::new(all),
        }
    }

    /// The one pool that shares addresses with `pool`, among those whose name `pool`'s `own` configuration does not have.
    fn only_overlapping(&self, pool: &Pool, own: &Pools<'_>) -> Option<&'a Pool> {
        let mut overlapping = pool
            .addresses
            .iter()
            .flat_map(|cidr| self.by_address.overlapping(*cidr))
            .map(|index| &self.all[index])
            .filter(|other| !own.by_name.contains_key(&*other.name));
        let first = overlapping.next()?;
        overlapping
            .all(|other| other.name == first.name)
            .then_some(first)
    }
}

/// Warns if routes would get another ORIGIN than with the ConfigMap.
///
/// Routers prefer IGP, and the speakers do not change the format at the same moment. The first one would attract the connections of all
/// others, and reset them. This is not among the [`differences`], because MetalLB 0.13.2 and later always sends IGP.
///
/// `kubectl` is that program with the flags for the cluster.
pub fn check_origin(
    resources: &Config,
    kubectl: &str,
    namespace: &str,
) -> Option<MigrationProblem> {
    let changes = resources
        .bgp_advertisements
        .iter()
        .any(|advertisement| advertisement.native_origin != Origin::Incomplete);
    changes.then(|| {
        let message = format!(
            "in native mode, the ORIGIN of BGP routes would change from INCOMPLETE to IGP, which can reset open connections (FerroLB keeps it after `{kubectl} label -n {namespace} bgpadvertisements --all {LABEL_ORIGIN}=incomplete`)"
        );
        MigrationProblem::warning("route-origin", message)
    })
}

/// The effects of a pool that the messages call `name`.
pub(crate) fn pool_effects(config: &Config, pool: &Pool, name: &str, mode: BgpType) -> Effects {
    let mut effects = BTreeMap::new();
    let Pool {
        // Compared by `differences`.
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
    add("layer 2", &is_layer2);
    for (field, values) in unknown_to_0_12(config, pool) {
        add(field, &Vec::from_iter(values).join("; "));
    }
    for ((is_ipv6, length), attributes) in routes::of_pool(config, pool, mode) {
        let family = if is_ipv6 { "IPv6" } else { "IPv4" };
        let communities = list(attributes.communities.iter().copied().map(community_text));
        add(
            &format!("{family} routes of length {length}"),
            &format!(
                "localpref {}, communities {communities}",
                attributes.local_pref
            ),
        );
    }
    effects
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
pub(super) fn unknown_to_0_12(
    config: &Config,
    pool: &Pool,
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
        ("interfaces", interfaces.iter().cloned().collect()),
    ]
}

fn newer_bgp_fields(advertisement: &BgpAdvertisement, all_peers: &[Peer]) -> [NewerField; 4] {
    let BgpAdvertisement {
        // The caller has selected the advertisement by its pools.
        pools: _,
        // These four are compared by `routes::of_pool`.
        aggregation_length: _,
        aggregation_length_v6: _,
        local_pref: _,
        communities: _,
        // Reported by `check_origin`.
        native_origin: _,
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
    [
        ("nodeSelectors", selector_texts(node_selectors)),
        ("serviceSelectors", selector_texts(service_selectors)),
        ("peers", peers),
        ("large communities", large.collect()),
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
        // `reverse::check_peers` warns of these two, because their effect depends on the settings and on MetalLB's release.
        graceful_restart: _,
        is_dual_stack: _,
        my_asn,
        peer_asn,
        vrf,
        source_address,
        peer_port,
        hold_time,
        keepalive_time,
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
        ("keepalive-time", time(*keepalive_time)),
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
