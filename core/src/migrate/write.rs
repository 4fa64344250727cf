//! Writes a configuration as custom resources.

use std::collections::{BTreeMap, HashMap};

use ferrolb_compat::go::duration::GoDuration;
use ferrolb_compat::yaml::emit;
use serde_json::{Value, json};

use super::{Release, since};
use crate::config::notation::{address_entries, community_text, without_repeated_values};
use crate::config::{BgpAdvertisement, BgpType, Config, Operator, Peer, Pool, Selector};

// The fields of BGPPeer that not all targets have.
pub(super) const DUAL_STACK_FIELD: &str = "dualStackAddressFamily";
pub(super) const GRACEFUL_RESTART_FIELD: &str = "enableGracefulRestart";

/// Only FRR supports `enableGracefulRestart`.
pub(super) fn has_graceful_restart(mode: BgpType, target: Release) -> bool {
    mode == BgpType::Frr && target >= since::GRACEFUL_RESTART
}

/// Writes the manifests of resources. They contain the passwords of peers.
pub fn to_yaml(resources: &[Value], namespace: &str) -> String {
    let mut out = String::new();
    for resource in resources {
        let mut resource = resource.clone();
        resource["metadata"]["namespace"] = namespace.into();
        out.push_str("---\n");
        out.push_str(&emit::to_string(&resource));
    }
    out
}

/// Makes the resources of a configuration, under the names that MetalLB's converter gives them. Each one comes after those that it
/// refers to.
pub(super) fn write(
    config: &Config,
    advertisements: &[BgpAdvertisement],
    mode: BgpType,
    target: Release,
) -> Vec<Value> {
    let named = |alias: &&crate::config::Community| !alias.name.is_empty();
    let communities = config.communities.iter().filter(named);
    let aliases: HashMap<u32, &str> = communities
        .clone()
        .rev()
        .map(|alias| (alias.value, alias.name.as_str()))
        .collect();
    let communities = communities
        .map(|alias| json!({"name": alias.name, "value": community_text(alias.value)}))
        .collect::<Vec<_>>();
    let mut all = Vec::new();
    let mut add = |kind: &str, mut spec: Value| {
        let name = spec["name"].take();
        let version = if kind == "BGPPeer" {
            "v1beta2"
        } else {
            "v1beta1"
        };
        all.push(json!({
            "apiVersion": format!("metallb.io/{version}"),
            "kind": kind,
            "metadata": {"name": name},
            "spec": without_empty(spec),
        }));
    };
    for profile in &config.bfd_profiles {
        add("BFDProfile", json!(profile));
    }
    if !communities.is_empty() {
        let spec = json!({"name": "communities", "communities": communities});
        add("Community", spec);
    }
    for pool in &config.pools {
        add("IPAddressPool", write_pool(pool));
    }
    for (number, advertisement) in (1..).zip(advertisements) {
        let mut spec = write_advertisement(advertisement, &aliases);
        spec["ipAddressPools"] = json!(*advertisement.pools);
        spec["name"] = format!("bgpadvertisement{number}").into();
        add("BGPAdvertisement", spec);
    }
    for (number, advertisement) in (1..).zip(config.l2_advertisements.iter()) {
        let name = format!("l2advertisement{number}");
        let spec = json!({"name": name, "ipAddressPools": *advertisement.pools});
        add("L2Advertisement", spec);
    }
    let [has_ipv4, has_ipv6] = [false, true].map(|is_ipv6| config.has_bgp_routes(is_ipv6));
    for (number, peer) in (1..).zip(&config.peers) {
        let mut spec = write_peer(peer);
        let has_other_family = if peer.peer_address.is_ipv4() {
            has_ipv6
        } else {
            has_ipv4
        };
        if mode == BgpType::Frr && target >= since::DUAL_STACK && has_other_family {
            spec[DUAL_STACK_FIELD] = true.into();
        }
        let restart = config.settings.bgp.of(peer).graceful_restart.is_some();
        if restart && has_graceful_restart(mode, target) {
            spec[GRACEFUL_RESTART_FIELD] = true.into();
        }
        spec["name"] = format!("peer{number}").into();
        add("BGPPeer", spec);
    }
    all
}

/// Absent and empty fields mean the same.
fn without_empty(mut spec: Value) -> Value {
    if let Value::Object(fields) = &mut spec {
        fields.retain(|_, value| ![json!(null), json!(""), json!([]), json!({})].contains(value));
    }
    spec
}

pub(super) fn write_pool(pool: &Pool) -> Value {
    json!({
        "name": pool.name,
        "addresses": address_entries(&pool.addresses),
        "autoAssign": (!pool.auto_assign).then_some(false),
        "avoidBuggyIPs": pool.avoid_buggy_ips.then_some(true),
    })
}

pub(super) fn write_advertisement(
    advertisement: &BgpAdvertisement,
    aliases: &HashMap<u32, &str>,
) -> Value {
    let length = |length: u8, default| (length != default).then_some(length.max(1));
    let community = |value: &u32| match aliases.get(value) {
        Some(name) => (*name).to_owned(),
        None => community_text(*value),
    };
    json!({
        "aggregationLength": length(advertisement.aggregation_length, 32),
        "aggregationLengthV6": length(advertisement.aggregation_length_v6, 128),
        "localPref": Some(advertisement.local_pref).filter(|local_pref| *local_pref != 0),
        "communities": advertisement.communities.iter().map(community).collect::<Vec<_>>(),
    })
}

pub(super) fn write_peer(peer: &Peer) -> Value {
    let keepalive_time = (peer.keepalive_time != peer.hold_time / 3).then_some(peer.keepalive_time);
    let mut node_selectors: Vec<Value> = Vec::new();
    for selector in peer.node_selectors.iter().map(write_selector) {
        // Newer releases reject duplicate selectors.
        if !node_selectors.contains(&selector) {
            node_selectors.push(selector);
        }
    }
    if node_selectors == [json!({})] {
        node_selectors.clear();
    }
    json!({
        "myASN": peer.my_asn,
        "peerASN": peer.peer_asn,
        "peerAddress": peer.peer_address,
        "sourceAddress": peer.source_address,
        "peerPort": Some(peer.peer_port).filter(|port| *port != 179),
        // The default depends on the release and the mode.
        "holdTime": GoDuration::from(peer.hold_time).to_string(),
        "keepaliveTime": keepalive_time.map(|time| GoDuration::from(time).to_string()),
        "routerID": peer.router_id,
        "nodeSelectors": node_selectors,
        "password": peer.password,
        "bfdProfile": peer.bfd_profile,
        "ebgpMultiHop": peer.ebgp_multihop.then_some(true),
    })
}

fn write_selector(selector: &Selector) -> Value {
    let selector = without_repeated_values(selector);
    let mut labels: BTreeMap<&str, &str> = BTreeMap::new();
    let mut expressions: Vec<Value> = Vec::new();
    for requirement in &selector.requirements {
        let (key, operator) = (requirement.key.as_str(), requirement.operator);
        if let (Operator::In, [value], false) =
            (operator, &*requirement.values, labels.contains_key(key))
        {
            labels.insert(key, value);
            continue;
        }
        let expression = without_empty(json!(requirement));
        if !expressions.contains(&expression) {
            expressions.push(expression);
        }
    }
    without_empty(json!({"matchLabels": labels, "matchExpressions": expressions}))
}
