//! Compares the order in which the controller tries the pools for a Service that requests neither a pool nor an IP.

use std::collections::BTreeMap;

use ferrolb_compat::Format;

use super::{Pools, successor};
use crate::config::{Config, Pool, Selector, ServiceAllocation};
use crate::migrate::MigrationProblem;

/// Warns if new Services would get their IPs from another pool. This is not among the [`differences`](super::differences), because no
/// existing Service changes, and because MetalLB 0.12's order is random.
pub fn check_pool_order(config_map: &Config, resources: &Config) -> Option<MigrationProblem> {
    let (old, new) = (Pools::new(config_map), Pools::new(resources));
    // Pools of different families never compete for a Service.
    let (first, second) = [false, true].into_iter().find_map(|is_ipv6| {
        let new_ranks: BTreeMap<&String, usize> = automatic_pools(resources, is_ipv6)
            .into_iter()
            .map(|pool| &pool.name)
            .zip(0..)
            .collect();
        let ranked: Vec<(&String, usize)> = automatic_pools(config_map, is_ipv6)
            .into_iter()
            .filter_map(|pool| {
                let successor = successor(pool, &old, &new)?;
                Some((&pool.name, *new_ranks.get(&successor.name)?))
            })
            .collect();
        ranked
            .iter()
            .zip(ranked.iter().skip(1))
            .find(|((_, rank), (_, next_rank))| rank > next_rank)
            .map(|((first, _), (second, _))| (*first, *second))
    })?;
    let message = format!(
        "new Services can get IPs from another pool: FerroLB tries pool {first} before {second} with the ConfigMap, but {second} before {first} with the custom resources, which it orders by priority and name"
    );
    let advice = format!(
        "if {second} is only for Services that request it, set `auto-assign: false` for it in the ConfigMap, and `autoAssign: false` in its IPAddressPool; otherwise number the IPAddressPools in the ConfigMap's order, as in `serviceAllocation: {{priority: 1, serviceSelectors: [{{}}]}}` (FerroLB, or MetalLB 0.13.8 and later)"
    );
    Some(MigrationProblem::warning("pool-order", message).with_fix(advice))
}

/// The pools in the order in which the controller tries them.
fn automatic_pools(config: &Config, is_ipv6: bool) -> Vec<&Pool> {
    let mut pools: Vec<&Pool> = config
        .pools
        .iter()
        .filter(|pool| pool.auto_assign && pool.has_family(is_ipv6))
        .collect();
    if config.format == Format::Resources {
        // The order in a file does not count, because the API server lists objects by name.
        pools.sort_by_key(|&pool| {
            let priority = pool
                .allocation
                .as_ref()
                .map(|allocation| allocation.priority);
            (
                priority.is_none(),
                priority == Some(0),
                priority,
                &pool.name,
            )
        });
    }
    pools
}

/// Whether all Services get IPs from the pool. That takes an empty selector: MetalLB before 0.15 assigns no IP automatically from a pool
/// whose `serviceAllocation` has nothing but a priority.
pub(super) fn is_only_a_priority(allocation: &ServiceAllocation) -> bool {
    allocation.namespaces.is_empty()
        && allocation.namespace_selectors.is_empty()
        && allocation.service_selectors.contains(&Selector::default())
}
