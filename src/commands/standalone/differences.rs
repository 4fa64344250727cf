//! Says in a few words what an edit has changed, for the demo's responses.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::IpAddr;

use ferrolb_compat::Format;
use ferrolb_core::config::{Config, Pool};
use ferrolb_core::text::list;
use ipnet::{IpAdd as _, IpNet};

use super::manifests::Objects;

/// For the first configuration, this lists only the pools.
pub(super) fn of_configs(old: Option<&Config>, new: &Config) -> Vec<String> {
    let mut old_pools: BTreeMap<&str, &Pool> = old
        .iter()
        .flat_map(|config| &config.pools)
        .map(|pool| (pool.name.as_str(), pool))
        .collect();
    let mut changes: Vec<String> = new
        .pools
        .iter()
        .filter_map(|pool| of_pool(old_pools.remove(pool.name.as_str()), pool))
        .collect();
    changes.extend(old_pools.keys().map(|name| format!("pool {name} removed")));
    let Some(old) = old else {
        return changes;
    };

    if old.format != new.format {
        changes.push(match new.format {
            Format::ConfigMap => "the ConfigMap is now active".to_owned(),
            Format::Resources => "the custom resources are now active".to_owned(),
        });
    }
    let parts = [
        (
            "layer 2 advertisements",
            old.l2_advertisements != new.l2_advertisements,
        ),
        (
            "BGP advertisements",
            old.bgp_advertisements != new.bgp_advertisements,
        ),
        ("communities", old.communities != new.communities),
        ("peers", old.peers != new.peers),
        ("BFD profiles", old.bfd_profiles != new.bfd_profiles),
        ("settings", old.settings != new.settings),
    ];
    changes.extend(
        parts
            .iter()
            .filter(|(_, is_changed)| *is_changed)
            .map(|(part, _)| format!("{part} changed")),
    );
    if changes.is_empty() && old.pools != new.pools {
        changes.push("order of the pools changed".to_owned());
    }
    changes
}

fn of_pool(old: Option<&Pool>, new: &Pool) -> Option<String> {
    let change = match old {
        Some(old) if old == new => return None,
        None => format!("has {}", ranges(&new.addresses)),
        Some(old) if old.addresses != new.addresses => {
            format!("now has {}", ranges(&new.addresses))
        }
        Some(_) => "changed".to_owned(),
    };
    Some(format!("pool {} {change}", new.name))
}

/// Joins the CIDRs into which the parser has split each range.
fn ranges(cidrs: &[IpNet]) -> String {
    let next_ip = |cidr: &IpNet| match cidr.broadcast() {
        IpAddr::V4(last) => IpAddr::V4(last.saturating_add(1)),
        IpAddr::V6(last) => IpAddr::V6(last.saturating_add(1)),
    };
    let ranges: Vec<String> = cidrs
        .chunk_by(|lower, higher| next_ip(lower) == higher.network())
        .map(|adjacent| match adjacent {
            [first, .., last] => format!("{}-{}", first.network(), last.broadcast()),
            single => list(single),
        })
        .collect();
    list(&ranges)
}

pub(super) fn of_objects(old: &Objects, new: &Objects) -> Vec<String> {
    let mut changes = of_kind("Service", &old.services, &new.services);
    // Default Endpoints come and go with their Service.
    if changes.is_empty() {
        changes = of_kind("Endpoints", &old.endpoints, &new.endpoints);
    }
    changes.extend(of_kind("Node", &old.nodes, &new.nodes));
    changes
}

fn of_kind<K: Ord + Display, V: PartialEq>(
    kind: &str,
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
) -> Vec<String> {
    let mut by_change = BTreeMap::<&str, Vec<&K>>::new();
    for key in BTreeSet::from_iter(old.keys().chain(new.keys())) {
        let change = match (old.get(key), new.get(key)) {
            (None, _) => "added",
            (_, None) => "removed",
            (old, new) if old != new => "changed",
            _ => continue,
        };
        by_change.entry(change).or_default().push(key);
    }
    by_change
        .iter()
        .map(|(change, keys)| format!("{kind} {} {change}", list(keys)))
        .collect()
}
