//! Converts a configuration to MetalLB 0.12's format.

use std::collections::HashMap;

use ferrolb_compat::yaml::emit;
use serde_json::{Map, Value, json};

use super::compare::unknown_to_0_12;
use super::old_fields::old_fields;
use super::write::{self, community_text};
use super::{MigrationProblem, compare};
use crate::config::settings::Settings;
use crate::config::{BgpType, Config, Pool, parse};

/// Warns about BGP peers that 0.12 treats differently than newer releases. `config` is from resources.
pub fn check_peers(config: &Config, settings: &Settings) -> Vec<MigrationProblem> {
    let mut problems = Vec::new();
    for peer in &config.peers {
        let name = &peer.name;
        let is_ipv4 = peer.peer_address.is_ipv4();
        if config.has_bgp_routes(is_ipv4) && !peer.is_dual_stack {
            let family = if is_ipv4 { "IPv4" } else { "IPv6" };
            let message = format!(
                "BGPPeer {name} gets only {family} routes from MetalLB 0.15 and later, and all routes from 0.12: this depends on dualStackAddressFamily"
            );
            problems.push(MigrationProblem::warning("address-family", message));
        }
        let has_restart = settings.bgp.of(peer).graceful_restart.is_some();
        if peer.graceful_restart && !has_restart {
            let message = format!(
                "BGPPeer {name} has enableGracefulRestart, but the ConfigMap does not: set graceful-restart in data.ferrolb"
            );
            problems.push(MigrationProblem::warning("graceful-restart", message));
        }
    }
    problems
}

/// Writes a configuration in the 0.12 format.
///
/// # Errors
/// The format does not support the configuration, or MetalLB 0.12 rejects it.
pub fn reverse(config: &Config) -> Result<String, Vec<String>> {
    let mut errors = Vec::new();
    let pools = config.pools.iter().map(|pool| {
        write_pool(config, pool).unwrap_or_else(|error| {
            errors.push(format!("pool {}: {error}", pool.name));
            Value::Null
        })
    });
    let pools: Vec<Value> = pools.collect();
    for peer in &config.peers {
        let fields = [
            ("dynamicASN", peer.peer_asn == 0),
            ("connectTime", peer.connect_time.is_some()),
            ("interface", peer.interface.is_some()),
            ("vrf", peer.vrf.is_some()),
        ];
        for (field, _) in fields.iter().filter(|(_, is_used)| *is_used) {
            let peer = peer.place();
            errors.push(format!("peer {peer}: 0.12 has no equivalent of {field}"));
        }
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    let communities = config.communities.iter();
    let communities: Map<String, Value> = communities
        .map(|alias| (alias.name.clone(), json!(community_text(alias.value))))
        .collect();
    let text = emit::to_string(&old_fields(json!({
        "peers": config.peers.iter().map(write::write_peer).collect::<Vec<_>>(),
        "bfd-profiles": config.bfd_profiles,
        "bgp-communities": communities,
        "address-pools": pools,
    })));
    match parse::parse(&text) {
        Err(refused) => Err(vec![format!("MetalLB 0.12 refuses the result: {refused}")]),
        Ok(read) => match compare::differences(&read, config, BgpType::of(config)) {
            differences if differences.is_empty() => Ok(text),
            differences => Err(differences),
        },
    }
}

fn write_pool(config: &Config, pool: &Pool) -> Result<Value, String> {
    if let Some(field) = unknown_to_0_12(config, pool).keys().next() {
        return Err(format!("0.12 has no equivalent of {field}"));
    }
    let layer2 = config.l2_advertisements_of(pool).count();
    let mut bgp: Vec<_> = config
        .bgp_advertisements_of(pool)
        .map(|advertisement| old_fields(write::write_advertisement(advertisement, &HashMap::new())))
        .collect();
    let protocol = match (layer2, bgp.len()) {
        (0, 0) => {
            return Err("no advertisement selects it, but 0.12 announces every pool".to_owned());
        }
        (0, _) => "bgp",
        (_, 0) => "layer2",
        _ => {
            let error = "0.12 announces a pool either by layer 2 or by BGP, not by both";
            return Err(error.to_owned());
        }
    };
    // An advertisement with default values is the default.
    if bgp == [json!({})] {
        bgp.clear();
    }
    let mut value = write::write_pool(pool);
    value["protocol"] = json!(protocol);
    value["bgpAdvertisements"] = json!(bgp);
    Ok(value)
}
