//! The ConfigMap of MetalLB 0.12, checked in the order of `internal/config` of 0.12.1.

use std::collections::HashMap;

use ferrolb_compat::raw::ConfigFile;
use ferrolb_compat::yaml::NodeRef;

use super::rules::Rules;
use super::{Scope, Validation, modes, valid};
use crate::config::error::Diagnostic;
use crate::config::{BgpType, Config};

/// The one error for a Kubernetes object in place of the configuration, as after `kubectl create configmap --from-file` with a manifest.
pub(super) fn whole_manifest(root: NodeRef<'_>) -> Option<Diagnostic> {
    let (key, node) = root
        .pairs()
        .find(|(key, _)| ["apiVersion", "kind"].contains(key))?;
    let help = if root.get(&["data"]).is_some() {
        "keep only the text below its `config: |`, or apply that manifest itself with `kubectl apply -f`"
    } else if root.get(&["metadata"]).or(root.get(&["spec"])).is_some() {
        "replace it by the settings of MetalLB 0.12's format, such as `address-pools`"
    } else {
        return None;
    };
    let message = format!(
        "unknown field {key:?}: found a whole Kubernetes manifest in place of the configuration"
    );
    let position = root.document.position(node.id);
    Some(Diagnostic::new(Diagnostic::UNKNOWN_FIELD, key, position, message).help(help))
}

pub(super) fn read(
    root: NodeRef<'_>,
    raw: &ConfigFile,
    limits: Option<BgpType>,
    validation: &mut Validation,
) -> Config {
    let object = String::new();
    let place = Scope { root, object };
    modes::check(&place, raw, limits, &mut validation.errors);
    if !validation.errors.is_empty() {
        return Config::default();
    }
    let mut rules = Rules::default();
    for profile in &raw.bfd_profiles.value {
        let name = &profile.name;
        let parsed = if name.value.is_empty() {
            Err(place.error("missing-name", name.node, "missing bfd profile name"))
        } else if !rules.bfd_profiles.insert(&name.value) {
            let message = format!("bfd profile {:?} already exists", name.value);
            Err(place.error("duplicate-bfd-profile", name.node, message))
        } else {
            Rules::bfd_profile(&place, &name.value, profile)
        };
        let profile = valid(parsed, &mut rules.errors);
        rules.config.bfd_profiles.extend(profile);
    }
    let mut known = HashMap::new();
    for (index, raw) in raw.peers.value.iter().enumerate() {
        let Some(peer) = valid(rules.peer(&place, "", raw), &mut rules.errors) else {
            continue;
        };
        let first = *known.entry(peer.clone()).or_insert(index);
        if first == index {
            rules.config.peers.push(peer);
        } else {
            let message = format!("peer #{} already exists", index + 1);
            let help = format!("remove it, it is the same as peers[{first}]");
            let error = place.error("duplicate-peer", raw.node, message);
            rules.errors.push(error.help(help));
        }
    }
    let mut communities: Vec<_> = raw.bgp_communities.value.iter().collect();
    // In the order of the text.
    communities.sort_by_key(|(_, value)| value.node);
    for (name, value) in communities {
        rules.community(&place, name, value);
    }
    for pool in &raw.address_pools.value {
        let added = rules.pool(&place, &pool.name.value, pool, true);
        rules.errors.extend(added.err());
    }
    rules.finish(validation)
}
