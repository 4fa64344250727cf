//! Compares the effects of two configurations.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ferrolb_compat::go::duration::GoDuration;
use ferrolb_compat::names::LABEL_ORIGIN;
use ferrolb_protocols::bgp::Origin;
use ipnet::IpNet;
use serde_json::json;

use super::MigrationProblem;
use super::old_fields::old_fields;
use super::write::{address_entries, community_text, has_family};
use crate::config::{BfdProfile, BgpType, Config, Peer, Pool, Requirement, Selector};

/// Describes each difference between the ConfigMap and the resources. Names and the order of advertisements, peers and BFD
/// profiles do not matter.
pub fn differences(config_map: &Config, resources: &Config, mode: BgpType) -> Vec<String> {
    let (left, right) = (effects(config_map, mode), effects(resources, mode));
    let keys: BTreeSet<&String> = left.keys().chain(right.keys()).collect();
    let mut differences = Vec::new();
    for key in keys {
        let (one, other) = (left.get(key), right.get(key));
        if one == other {
            continue;
        }
        let [one, other] = [one, other].map(|fact| fact.map_or("absent", String::as_str));
        // Passwords must not be shown.
        differences.push(if key.ends_with(", password") {
            format!("{key} differs")
        } else {
            format!("{key}: {one} in the ConfigMap, {other} in the resources")
        });
    }
    differences
}

/// Warns if routes would get another ORIGIN than with the ConfigMap.
///
/// Routers prefer IGP, and the speakers do not change the format at the same moment. The first one would attract the connections of all
/// others, and reset them. This is not among the [`differences`], because MetalLB 0.13.2 and later always sends IGP.
pub fn check_origin(resources: &Config, namespace: &str) -> Option<MigrationProblem> {
    let changes = resources
        .bgp_advertisements
        .iter()
        .any(|advertisement| advertisement.native_origin != Origin::Incomplete);
    changes.then(|| {
        let message = format!(
            "in native mode, the ORIGIN of BGP routes would change from INCOMPLETE to IGP, which can reset open connections (FerroLB keeps it after `kubectl label -n {namespace} bgpadvertisements --all {LABEL_ORIGIN}=incomplete`)"
        );
        MigrationProblem::warning("route-origin", message)
    })
}

/// The effects of a configuration, for example `pool web, addresses`: `192.0.2.0/24`.
fn effects(config: &Config, mode: BgpType) -> BTreeMap<String, String> {
    let mut effects = BTreeMap::new();
    for pool in &config.pools {
        let name = &pool.name;
        let mut add = |what: &str, value: &dyn ToString| {
            effects.insert(format!("pool {name}, {what}"), value.to_string());
        };
        let addresses = address_entries(&IpNet::aggregate(&pool.addresses));
        add("addresses", &list(addresses));
        add("auto-assign", &pool.auto_assign);
        add("avoid-buggy-ips", &pool.avoid_buggy_ips);
        let is_layer2 = config.l2_advertisements_of(pool).next().is_some();
        add("layer 2", &is_layer2);
        for field in unknown_to_0_12(config, pool) {
            add(field, &"in use");
        }
        for ((v6, length), (local_pref, communities)) in routes(config, pool, mode) {
            // Without addresses of the family there are no routes.
            if has_family(pool, v6) {
                let family = if v6 { "IPv6" } else { "IPv4" };
                let communities = list(communities.into_iter().map(community_text));
                add(
                    &format!("{family} routes of length {length}"),
                    &format!("localpref {local_pref}, communities {communities}"),
                );
            }
        }
    }
    let peers = config.peers.iter();
    let mut peers: Vec<_> = peers.map(|peer| peer_facts(config, peer)).collect();
    peers.sort();
    for (index, (peer, fields)) in peers.iter().enumerate() {
        // Several peers may have the same address.
        let same = peers.iter().take(index).filter(|(other, _)| other == peer);
        let number = match same.count() {
            0 => String::new(),
            count => format!(" ({})", count + 1),
        };
        for (field, value) in fields {
            effects.insert(format!("peer {peer}{number}, {field}"), value.clone());
        }
    }
    effects
}

/// The fields of a pool's advertisements that have no equivalent in the 0.12 format.
pub(super) fn unknown_to_0_12(config: &Config, pool: &Pool) -> Vec<&'static str> {
    let layer2 = config.l2_advertisements_of(pool).flat_map(|advertisement| {
        [
            ("nodeSelectors", advertisement.node_selectors.is_empty()),
            (
                "preferredNodeSelectors",
                advertisement.preferred_nodes.is_empty(),
            ),
            (
                "serviceSelectors",
                advertisement.service_selectors.is_empty(),
            ),
            ("interfaces", advertisement.interfaces.is_empty()),
        ]
    });
    let bgp = config
        .bgp_advertisements_of(pool)
        .flat_map(|advertisement| {
            [
                ("nodeSelectors", advertisement.node_selectors.is_empty()),
                (
                    "serviceSelectors",
                    advertisement.service_selectors.is_empty(),
                ),
                ("peers", advertisement.peers.is_empty()),
                (
                    "large communities",
                    advertisement.large_communities.is_empty(),
                ),
            ]
        });
    let allocation = [("serviceAllocation", pool.allocation.is_none())];
    let fields = layer2.chain(bgp).chain(allocation);
    let fields = fields.filter(|(_, is_empty)| !is_empty);
    fields.map(|(name, _)| name).collect()
}

/// The local preference and communities of a pool's routes, by IPv6 and prefix length.
type Routes = BTreeMap<(bool, u8), (u32, BTreeSet<u32>)>;

fn routes(config: &Config, pool: &Pool, mode: BgpType) -> Routes {
    let mut routes = Routes::new();
    for it in config.bgp_advertisements_of(pool) {
        for key in [
            (false, it.aggregation_length),
            (true, it.aggregation_length_v6),
        ] {
            let (local_pref, communities) = routes.entry(key).or_default();
            // MetalLB's native mode announces the last advertisement, FRR mode merges them.
            if mode == BgpType::Native {
                (*local_pref, *communities) = Default::default();
            }
            *local_pref = it.local_pref.max(*local_pref);
            communities.extend(&it.communities);
        }
    }
    routes
}

/// The address of a peer, and its other values by their name.
fn peer_facts(config: &Config, peer: &Peer) -> (String, BTreeMap<&'static str, String>) {
    let mut profiles = config.bfd_profiles.iter();
    let profile = profiles.find(|profile| profile.name == peer.bfd_profile);
    let time = |time: Duration| GoDuration::from(time).to_string();
    let selectors: BTreeSet<_> = peer.node_selectors.iter().map(selector_text).collect();
    let fields = [
        ("my-asn", peer.my_asn.to_string()),
        ("peer-asn", peer.peer_asn.to_string()),
        ("source-address", list(peer.source_address)),
        ("peer-port", peer.peer_port.to_string()),
        ("hold-time", time(peer.hold_time)),
        ("keepalive-time", time(peer.keepalive_time)),
        ("router-id", list(peer.router_id)),
        ("node-selectors", Vec::from_iter(selectors).join(" or ")),
        ("bfd-profile", list(profile.map(profile_text))),
        ("ebgp-multihop", peer.ebgp_multihop.to_string()),
        ("connect-time", list(peer.connect_time.map(time))),
        ("password", peer.password.clone()),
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

/// For example `zone in (a,b), !edge`.
fn selector_text(selector: &Selector) -> String {
    let requirements: BTreeSet<&Requirement> = selector.requirements.iter().collect();
    if requirements.is_empty() {
        return "all nodes".to_owned();
    }
    list(requirements)
}
