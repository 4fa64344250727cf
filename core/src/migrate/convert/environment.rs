//! Warns of what the user needs to do besides applying the resources.

use super::{Options, frr_peers};
use crate::config::settings::Settings;
use crate::config::{BgpType, Config};
use crate::migrate::write::{DUAL_STACK_FIELD, has_graceful_restart};
use crate::migrate::{MigrationProblem, Release};

pub(super) fn warnings(config: &Config, mode: BgpType, options: &Options) -> Vec<MigrationProblem> {
    let target = options.target;
    let mut warnings = Vec::new();
    if !config.peers.is_empty() {
        if options.is_target_named {
            warnings.extend(default_mode(config, mode, target));
        } else if mode == BgpType::Native {
            warnings.extend(ipv4_routes_over_ipv6(config));
        }
        if target < Release::new(16, 0) {
            let message =
                format!("Kubernetes 1.36 and later refuses the BGPPeers of MetalLB {target}");
            warnings.push(MigrationProblem::warning("kubernetes-version", message));
        }
    }
    warnings.extend(remaining_settings(config, mode, target));
    warnings
}

/// Warns if the target's Helm chart uses another BGP implementation by default.
fn default_mode(config: &Config, mode: BgpType, target: Release) -> Option<MigrationProblem> {
    let (default, name, value) = if target < Release::new(13, 10) {
        (BgpType::Native, "native", "speaker.frr.enabled=true")
    } else if target < Release::new(16, 0) {
        (BgpType::Frr, "FRR", "speaker.frr.enabled=false")
    } else {
        (BgpType::Frr, "FRR-K8s", "frrk8s.enabled=false")
    };
    if mode == default {
        return None;
    }
    let reason = match frr_peers::conflicts(config, target).first() {
        Some(conflict) if mode == BgpType::Native => {
            format!(", because with FRR {}", conflict.rule)
        }
        _ => String::new(),
    };
    let message = format!(
        "the Helm chart of MetalLB {target} uses {name} mode by default, but this configuration is for {mode} mode{reason} (set the Helm value {value}, or apply metallb-{}.yaml)",
        mode.to_string().to_lowercase()
    );
    Some(MigrationProblem::warning("bgp-mode", message))
}

/// FerroLB needs a field for these routes that MetalLB's native mode rejects.
fn ipv4_routes_over_ipv6(config: &Config) -> Option<MigrationProblem> {
    let address = config
        .peers
        .iter()
        .map(|peer| peer.peer_address)
        .find(std::net::IpAddr::is_ipv6)?;
    config.has_bgp_routes(false).then(|| {
        let message = format!(
            "peer {address} would get no IPv4 routes from FerroLB, because the output for native mode has no {DUAL_STACK_FIELD}"
        );
        MigrationProblem::warning("address-family", message).with_fix("convert with --bgp-mode frr")
    })
}

fn remaining_settings(config: &Config, mode: BgpType, target: Release) -> Option<MigrationProblem> {
    let mut settings = config.settings.clone();
    if has_graceful_restart(mode, target) {
        settings.bgp.general.graceful_restart = None;
        for entry in &mut settings.bgp.peers {
            entry.settings.graceful_restart = None;
        }
    }
    let message = "FerroLB keeps reading its settings from data.ferrolb, so remove only the key `config` from the ConfigMap; MetalLB ignores these settings";
    (settings != Settings::default())
        .then(|| MigrationProblem::warning("settings", message.to_owned()))
}
