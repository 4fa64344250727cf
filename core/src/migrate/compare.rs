//! Compares the effects of two configurations.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_compat::names::LABEL_ORIGIN;
use ferrolb_protocols::bgp::Origin;

use super::MigrationProblem;
use crate::config::pool_index::PoolIndex;
use crate::config::{BgpType, Config, Pool};
use crate::effects::{Effects, PASSWORD, SERVICE_ALLOCATION, peer_effects, pool_effects};

mod pool_order;

pub use self::pool_order::check_pool_order;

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
                "pool {name} is renamed to {} in the resources, so the old name can no longer be requested",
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
