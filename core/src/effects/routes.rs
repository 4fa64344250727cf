//! The routes of a pool, whether or not a Service uses it. The speaker's [`route_attributes`] decides between advertisements.

use std::collections::BTreeMap;
use std::sync::Arc;

use ferrolb_compat::Format;
use ferrolb_protocols::bgp::Attributes;

use crate::config::{BgpAdvertisement, BgpType, Config, Pool};
use crate::speaker::route_attributes;

/// The attributes of each of a pool's [`prefixes`].
pub(crate) type Routes = BTreeMap<(bool, u8), Arc<Attributes>>;

/// For both families: whether it is IPv6, and its aggregation length.
pub(crate) fn lengths(advertisement: &BgpAdvertisement) -> [(bool, u8); 2] {
    [
        (false, advertisement.aggregation_length),
        (true, advertisement.aggregation_length_v6),
    ]
}

/// The routes that an advertisement makes for a pool: whether each is for IPv6, and its prefix length.
fn prefixes(advertisement: &BgpAdvertisement, pool: &Pool) -> Vec<(bool, u8)> {
    lengths(advertisement)
        .into_iter()
        .filter(|(is_ipv6, _)| pool.has_family(*is_ipv6))
        .collect()
}

pub(crate) fn of_pool(config: &Config, pool: &Pool, mode: BgpType) -> Routes {
    of_advertisements(
        config.bgp_advertisements_of(pool),
        pool,
        mode,
        config.format,
    )
}

/// Whether there are peers, and each of them gets the routes of [`of_pool`], although advertisements may name only some peers.
pub(super) fn are_same_for_all_peers(config: &Config, pool: &Pool, mode: BgpType) -> bool {
    let all_routes = of_pool(config, pool, mode);
    !config.peers.is_empty()
        && config.peers.iter().all(|peer| {
            let advertisements = config.bgp_advertisements_of(pool).filter(|advertisement| {
                advertisement.peers.is_empty() || advertisement.peers.contains(&peer.name)
            });
            of_advertisements(advertisements, pool, mode, config.format) == all_routes
        })
}

pub(crate) fn of_advertisements<'a>(
    advertisements: impl IntoIterator<Item = &'a BgpAdvertisement>,
    pool: &Pool,
    mode: BgpType,
    format: Format,
) -> Routes {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for advertisement in advertisements {
        for prefix in prefixes(advertisement, pool) {
            groups.entry(prefix).or_default().push(advertisement);
        }
    }
    groups
        .into_iter()
        .filter_map(|(prefix, group)| Some((prefix, route_attributes(&group, mode, format)?)))
        .collect()
}

/// Replaces a pool's advertisements of the same routes by one, because the other format would decide differently between them.
pub(crate) fn merged_advertisements(
    config: &Config,
    pool: &Pool,
    mode: BgpType,
) -> Vec<BgpAdvertisement> {
    let mut groups: Vec<Vec<&BgpAdvertisement>> = Vec::new();
    let mut indices = BTreeMap::new();
    for advertisement in config.bgp_advertisements_of(pool) {
        let index = indices
            .entry(prefixes(advertisement, pool))
            .or_insert_with(|| {
                groups.push(Vec::new());
                groups.len() - 1
            });
        groups[*index].push(advertisement);
    }
    let merge = |group: Vec<&BgpAdvertisement>| {
        let attributes = route_attributes(&group, mode, config.format)?;
        // FRR's default is not written out.
        let has_local_pref = group.iter().any(|member| member.local_pref != 0);
        Some(BgpAdvertisement {
            pools: [pool.name.clone()].into(),
            local_pref: if has_local_pref {
                attributes.local_pref
            } else {
                0
            },
            communities: attributes.communities.to_vec(),
            ..BgpAdvertisement::clone(group.last()?)
        })
    };
    groups.into_iter().filter_map(merge).collect()
}
