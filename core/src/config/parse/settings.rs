//! Parses `data.ferrolb`, whose fields are in [`fields`].

use std::ops::RangeInclusive;
use std::time::Duration;

use ferrolb_compat::Format;
use ferrolb_compat::yaml::decode::{Decoded, Field, decode};
use ferrolb_compat::yaml::{Document, NodeRef};

pub(super) use self::bgp::doubtful_peers;
use self::bgp::parse_bgp;
use self::fields::{PoolSection, SettingsFile};
use self::suggestions::{quoted_key, suggest, suggest_for_path};
use self::values::duration;
pub(super) use self::values::{check_interface, interface_pattern};
use super::{Scope, Validation, addresses, valid};
use crate::config::error::Diagnostic;
use crate::config::settings::{
    DEFAULT_HANDOVER_TIMEOUT, DEFAULT_NETWORK_HOLD_DOWN, DEFAULT_REBOOT_HOLD_DOWN, Defaults,
    Layer2Settings, Settings,
};
use crate::config::{Config, Pool};
use crate::text::excerpt;

mod bgp;
mod fields;
mod paths;
mod suggestions;
#[cfg(test)]
mod tests;
mod values;

const REFRESH_INTERVAL_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(10)..=Duration::from_secs(3600);
const HOLD_DOWN_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(3600);
const HANDOVER_TIMEOUT_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(10)..=Duration::from_secs(30 * 24 * 3600);

/// `config` is the parsed `data.config`, or `None` if that is invalid.
pub(super) fn parse(
    document: &Document,
    config: Option<&mut Config>,
    validation: &mut Validation,
) -> Settings {
    let document = paths::nest(document, &mut validation.errors);
    let root = document.root();
    let Some((root, raw)) = root.and_then(|root| Some((root, read(root, validation)?))) else {
        return Settings::default();
    };
    let object = String::new();
    let place = &Scope { root, object };
    let known = config.as_deref();
    let peers = known.filter(|config| config.invalid_peers.is_empty());
    let peers = peers.map(|config| &*config.peers);
    let bgp = parse_bgp(place, raw.bgp.value, peers, &mut validation.errors);
    if let Some(config) = config {
        for raw_pool in &raw.assignment.value.pools.value {
            let result = parse_pool(place, raw_pool, &mut config.pools);
            validation.errors.extend(result.err());
        }
    }
    let layer2 = &raw.layer2.value;
    let mut interfaces = Vec::new();
    for name in &layer2.interfaces.value {
        match check_interface(&name.value) {
            Ok(()) => {
                interfaces.push(name.value.clone());
                validation.warnings.extend(interface_pattern(place, name));
            }
            Err(message) => {
                let error = place.error("invalid-interface", name.node, message);
                validation.errors.push(error);
            }
        }
    }
    let on_link_subnets = (layer2.on_link_subnets.value.iter())
        .filter_map(|entry| {
            valid(
                addresses::parse_subnet(place, entry),
                &mut validation.errors,
            )
        })
        .collect();
    let refresh_interval = duration(place, &layer2.refresh_interval, REFRESH_INTERVAL_RANGE);
    let refresh_interval = valid(refresh_interval, &mut validation.errors).flatten();
    let defaults = parse_defaults(place, &raw.defaults);
    let defaults = valid(defaults, &mut validation.errors).unwrap_or_default();
    let has_additions = defaults == Defaults::Ferrolb;
    let is_on = |addition: &Field<Option<bool>>| addition.value.unwrap_or(has_additions);
    let mut duration_or = |field, range, default| {
        valid(duration(place, field, range), &mut validation.errors)
            .flatten()
            .unwrap_or(default)
    };
    let failover = &raw.failover.value;
    let network_hold_down = duration_or(
        &failover.network_hold_down,
        HOLD_DOWN_RANGE,
        has_additions.then_some(DEFAULT_NETWORK_HOLD_DOWN),
    );
    let reboot_hold_down = duration_or(
        &failover.reboot_hold_down,
        HOLD_DOWN_RANGE,
        has_additions.then_some(DEFAULT_REBOOT_HOLD_DOWN),
    );
    let handover_timeout = duration_or(
        &layer2.handover_timeout,
        HANDOVER_TIMEOUT_RANGE,
        Some(DEFAULT_HANDOVER_TIMEOUT),
    );
    let ownership = &layer2.ownership;
    let is_sticky = ownership.value.eq_ignore_ascii_case("sticky");
    if !is_sticky && !["", "hash"].contains(&&*ownership.value.to_ascii_lowercase()) {
        let message = format!("invalid ownership {:?}", ownership.value);
        let error = place.error("invalid-ownership", ownership.node, message);
        validation.errors.push(error.help("use `hash` or `sticky`"));
    }
    let fast_detection = raw.gossip.value.fast_detection.value;
    Settings {
        defaults,
        is_controller_only: raw.controller_only.value,
        bgp,
        layer2: Layer2Settings {
            interfaces,
            on_link_subnets,
            refresh_interval: refresh_interval.flatten(),
            is_sticky,
            prefers_reachable: is_on(&layer2.prefer_reachable),
            answers_ping: layer2.ping.value,
            tests_addresses: is_on(&layer2.test_addresses),
            handover_timeout: handover_timeout.filter(|_| is_on(&layer2.handover)),
        },
        fast_detection: fast_detection.or((!has_additions).then_some(false)),
        dead_nodes: is_on(&failover.dead_nodes),
        network_hold_down,
        reboot_hold_down,
        drains_cordoned_nodes: failover.drain_cordoned_nodes.value,
        detects_conflicts: raw
            .assignment
            .value
            .conflict_detection
            .value
            .unwrap_or(true),
        remember_released: raw.assignment.value.remember_released.value,
        unknown: (validation.warnings.iter())
            .filter(|warning| warning.code == Diagnostic::UNKNOWN_FIELD)
            .map(|warning| excerpt(&warning.path))
            .collect(),
    }
}

/// Returns `None` if there are errors. Fields of later releases are not errors, so that users can roll back to this release. But a misspelt
/// `dead-nodes: false` must not leave that feature enabled.
fn read(root: NodeRef<'_>, validation: &mut Validation) -> Option<SettingsFile> {
    let Decoded {
        value,
        errors,
        omitted,
    } = decode::<SettingsFile>(root, root.id, Format::ConfigMap);
    let mut is_valid = omitted == 0;
    for mut error in errors {
        if error.code == Diagnostic::UNKNOWN_FIELD && error.help.is_none() {
            error.help = match quoted_key(&error.path) {
                Some((parent, key)) => suggest_for_path(parent, key),
                None => suggest(error.path.rsplit('.').next().unwrap_or_default()),
            };
            if error.help.is_none() {
                let help = "it has no effect: update FerroLB, or remove it";
                validation.warnings.push(error.help(help));
                continue;
            }
        }
        is_valid = false;
        validation.errors.push(error);
    }
    validation.omitted += omitted;
    is_valid.then_some(value)
}

fn parse_defaults(place: &Scope<'_>, field: &Field<String>) -> Result<Defaults, Diagnostic> {
    match &*field.value.to_ascii_lowercase() {
        "" | "ferrolb" => Ok(Defaults::Ferrolb),
        "metallb" => Ok(Defaults::Metallb),
        _ => {
            let message = format!("invalid defaults {:?}", excerpt(&field.value));
            let error = place.error("invalid-defaults", field.node, message);
            Err(error.help("use `ferrolb` or `metallb`"))
        }
    }
}

fn parse_pool(place: &Scope<'_>, raw: &PoolSection, pools: &mut [Pool]) -> Result<(), Diagnostic> {
    let Field { value: name, node } = &raw.name;
    let Some(pool) = pools.iter_mut().find(|pool| pool.name == *name) else {
        return Err(place.error("unknown-pool", *node, format!("unknown pool {name:?}")));
    };
    let Field { value: share, node } = &raw.share;
    if !share.is_empty() && !share.eq_ignore_ascii_case("ports") {
        let error = place.error("invalid-share", *node, format!("invalid share {share:?}"));
        return Err(error.help("use `ports`, or remove it"));
    }
    pool.share_ports = !share.is_empty();
    Ok(())
}
