//! Converts a configuration to MetalLB 0.12's format.

use std::collections::HashMap;

use ferrolb_compat::yaml::emit;
use serde_json::{Map, Value, json};

use super::{MigrationProblem, compare, write};
use crate::config::notation::{community_text, old_fields};
use crate::config::settings::Settings;
use crate::config::{BgpType, Config, Peer, Pool, parse};
use crate::effects::{routes, unknown_to_0_12};

/// Warns about BGP peers that 0.12 treats differently than newer releases. `config` is from resources.
pub fn check_peers(config: &Config, settings: &Settings) -> Vec<MigrationProblem> {
    let mut problems = Vec::new();
    let [has_ipv4, has_ipv6] = [false, true].map(|is_ipv6| config.has_bgp_routes(is_ipv6));
    for peer in &config.peers {
        let name = &peer.name;
        let is_ipv4 = peer.peer_address.is_ipv4();
        let has_other_family = if is_ipv4 { has_ipv6 } else { has_ipv4 };
        if has_other_family && !peer.is_dual_stack {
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

/// A configuration in the 0.12 format.
#[derive(Debug)]
pub struct Reversed {
    pub text: String,
    /// What the format cannot express, and what the text has instead.
    pub differences: Vec<String>,
}

/// Writes the configuration that comes closest in the 0.12 format. `mode` is the BGP implementation that will read it.
///
/// # Errors
/// MetalLB 0.12 rejects the result.
pub fn reverse(config: &Config, mode: BgpType) -> Result<Reversed, String> {
    let mut differences = Vec::new();
    let pools: Vec<Value> = config
        .pools
        .iter()
        .map(|pool| write_pool(config, pool, mode, &mut differences))
        .collect();
    let peers: Vec<Value> = config
        .peers
        .iter()
        .filter_map(|peer| write_peer(peer, &mut differences))
        .collect();
    for peer in &config.invalid_peers {
        differences.push(format!("{}, so the peer is left out", peer.error));
    }
    let communities = config.communities.iter();
    let communities: Map<String, Value> = communities
        .map(|alias| (alias.name.clone(), json!(community_text(alias.value))))
        .collect();
    let text = emit::to_string(&old_fields(json!({
        "peers": peers,
        "bfd-profiles": config.bfd_profiles,
        "bgp-communities": communities,
        "address-pools": pools,
    })));
    let read =
        parse::parse(&text).map_err(|error| format!("MetalLB 0.12 rejects the result: {error}"))?;
    if differences.is_empty() {
        differences = compare::differences(&read, config, mode);
    }
    Ok(Reversed { text, differences })
}

fn write_peer(peer: &Peer, differences: &mut Vec<String>) -> Option<Value> {
    let place = peer.place();
    let essential_fields = [
        ("dynamicASN", peer.peer_asn == 0),
        ("interface", peer.interface.is_some()),
        ("vrf", peer.vrf.is_some()),
    ];
    if let Some((field, _)) = essential_fields.iter().find(|(_, is_used)| *is_used) {
        differences.push(format!(
            "peer {place}: 0.12 has no equivalent of {field}, so the peer is left out"
        ));
        return None;
    }
    if peer.connect_time.is_some() {
        differences.push(format!(
            "peer {place}: 0.12 has no equivalent of connectTime, so that field is left out"
        ));
    }
    // The native mode of MetalLB 0.12 rejects any `keepalive-time`, even 0.
    Some(write::write_peer(&Peer {
        keepalive_time: peer.effective_keepalive_time(),
        ..peer.clone()
    }))
}

fn write_pool(config: &Config, pool: &Pool, mode: BgpType, differences: &mut Vec<String>) -> Value {
    let mut differs = |text: &str| differences.push(format!("pool {}: {text}", pool.name));
    for field in unknown_to_0_12(config, pool, mode).keys() {
        differs(&format!(
            "0.12 has no equivalent of {field}, so that field is left out"
        ));
    }
    let layer2 = config.l2_advertisements_of(pool).count();
    let mut bgp: Vec<_> = routes::merged_advertisements(config, pool, mode)
        .iter()
        .map(|advertisement| old_fields(write::write_advertisement(advertisement, &HashMap::new())))
        .collect();
    let protocol = match (layer2, bgp.len()) {
        (0, 0) => {
            differs(
                "no advertisement selects it, but 0.12 announces every pool, so it gets the protocol layer2",
            );
            "layer2"
        }
        (0, _) => "bgp",
        (_, 0) => "layer2",
        _ => {
            differs(
                "0.12 announces a pool either by layer 2 or by BGP, not by both, so it gets the protocol bgp",
            );
            "bgp"
        }
    };
    // An advertisement with default values is the default.
    if bgp == [json!({})] {
        bgp.clear();
    }
    let mut value = write::write_pool(pool);
    value["protocol"] = json!(protocol);
    value["bgpAdvertisements"] = json!(bgp);
    value
}
