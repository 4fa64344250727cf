//! Chooses the BGPAdvertisements that give a pool its present routes, in a form that the target accepts.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_compat::Format;

use super::draft::Draft;
use crate::config::{BgpAdvertisement, BgpType, Config, Pool};
use crate::effects::routes::{self, Routes};
use crate::migrate::{Release, rejections};

/// Prefers the advertisements as the user wrote them. If no form suits the target, the result is one for FerroLB, and if no form has
/// the same routes, it is the user's. `mode` is that of the running speakers.
pub(super) fn choose(
    config: &Config,
    pool: &Pool,
    mode: BgpType,
    target: Release,
) -> Vec<BgpAdvertisement> {
    let mut merged = routes::merged_advertisements(config, pool, mode);
    if !(pool.has_family(false) && pool.has_family(true)) {
        if have_conflict(&merged, pool, target) {
            vary_unused_lengths(&mut merged, pool);
        }
        return merged;
    }
    let Some(template) = merged.first() else {
        return merged;
    };
    let present = routes::of_pool(config, pool, mode);
    let forms = [
        merged.clone(),
        pair_routes(&present, template, |ipv4, ipv6| {
            (ipv4 == ipv6).then_some(ipv4)
        }),
        pair_routes(&present, template, |ipv4, ipv6| Some(ipv4.min(ipv6))),
    ];
    forms
        .into_iter()
        .filter(|form| routes::of_advertisements(form, pool, mode, Format::Resources) == present)
        .min_by_key(|form| have_conflict(form, pool, target))
        .unwrap_or(merged)
}

/// Whether the target rejects a pool's advertisements, because two of them have the same aggregation length and different `localPref`.
pub(super) fn have_conflict(
    advertisements: &[BgpAdvertisement],
    pool: &Pool,
    target: Release,
) -> bool {
    if advertisements.len() < 2 {
        return false;
    }
    let mut config = Config {
        pools: vec![pool.clone()],
        ..Config::default()
    };
    config.bgp_advertisements.extend(advertisements.to_vec());
    // All modes have this rule.
    Draft::new(&config, BgpType::Native, target).violates(rejections::LOCAL_PREF)
}

/// Gives each `localPref` its own aggregation length for the family that the pool lacks. That changes no route.
fn vary_unused_lengths(advertisements: &mut [BgpAdvertisement], pool: &Pool) {
    let lacks_ipv4 = !pool.has_family(false);
    let longest = if lacks_ipv4 { 32 } else { 128 };
    let mut free = (1..=longest).rev();
    let mut lengths = BTreeMap::new();
    for advertisement in advertisements {
        // If the lengths run out, the conflict stays and is reported.
        let length = *lengths
            .entry(advertisement.local_pref)
            .or_insert_with(|| free.next().unwrap_or(longest));
        if lacks_ipv4 {
            advertisement.aggregation_length = length;
        } else {
            advertisement.aggregation_length_v6 = length;
        }
    }
}

/// What an advertisement contributes to a route.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Attribute {
    LocalPref(u32),
    Community(u32),
}

/// Derives advertisements from the routes of a dual-stack pool.
///
/// Each advertisement makes an IPv4 and an IPv6 route. A route gets the highest `localPref` and all communities of its advertisements,
/// so an advertisement can have only what its two routes have in common. `common_pref` returns `None` for routes that must not be paired.
fn pair_routes(
    routes: &Routes,
    template: &BgpAdvertisement,
    common_pref: impl Fn(u32, u32) -> Option<u32>,
) -> Vec<BgpAdvertisement> {
    let of_family = |wanted: bool| {
        routes
            .iter()
            .rev()
            .filter(move |((is_ipv6, _), _)| *is_ipv6 == wanted)
    };
    let mut contributed = BTreeSet::new();
    let mut advertisements = Vec::new();
    for (ipv4_prefix, ipv4) in of_family(false) {
        let ipv4_communities = BTreeSet::from_iter(&ipv4.communities);
        for (ipv6_prefix, ipv6) in of_family(true) {
            let Some(local_pref) = common_pref(ipv4.local_pref, ipv6.local_pref) else {
                continue;
            };
            let mut communities = ipv6.communities.to_vec();
            communities.retain(|community| ipv4_communities.contains(community));
            let before = contributed.len();
            contributed.extend(
                communities
                    .iter()
                    .copied()
                    .map(Attribute::Community)
                    .chain([Attribute::LocalPref(local_pref)])
                    .flat_map(|attribute| [(ipv4_prefix, attribute), (ipv6_prefix, attribute)]),
            );
            if contributed.len() > before {
                advertisements.push(BgpAdvertisement {
                    aggregation_length: ipv4_prefix.1,
                    aggregation_length_v6: ipv6_prefix.1,
                    local_pref,
                    communities,
                    ..template.clone()
                });
            }
        }
    }
    advertisements
}
