//! The rules for the attributes of BGP routes.

use std::collections::{BTreeMap, HashSet};

use serde_json::Value;

use super::Finding;
use super::resources::{
    ADDRESS_POOL, AdvertisementResource, BGP_ADVERTISEMENT, PoolResource, Resources, entries,
};
use crate::config::BgpAdvertisement;
use crate::effects::routes;
use crate::migrate::ignored::is_set;

/// An advertisement counts even if it selects no pool.
pub(super) fn as_path_prepends(all: &Resources<'_>) -> Vec<Finding> {
    let names = all.names(BGP_ADVERTISEMENT, |spec| is_set(&spec["asPathPrepend"]));
    Vec::from_iter(names.map(|names| {
        Finding::new(
            format!("BGPAdvertisement {names} has spec.asPathPrepend"),
            "remove asPathPrepend, which shortens the AS path of these routes",
        )
    }))
}

fn is_large(community: &Value) -> bool {
    community
        .as_str()
        .is_some_and(|text| text.starts_with("large:"))
}

fn has_large_community(advertisement: &Value) -> bool {
    entries(&advertisement["communities"]).iter().any(is_large)
}

/// An alias counts even if no advertisement has it.
pub(super) fn large_communities(all: &Resources<'_>) -> Vec<Finding> {
    let advertisements = all
        .names(BGP_ADVERTISEMENT, has_large_community)
        .map(|names| {
            Finding::new(
                format!("BGPAdvertisement {names} has a large community in spec.communities"),
                "remove the large community, or replace it with one such as 64512:100",
            )
        });
    let has_large_value = |spec: &Value| {
        entries(&spec["communities"])
            .iter()
            .any(|alias| is_large(&alias["value"]))
    };
    let aliases = all.names("Community", has_large_value).map(|names| {
        Finding::new(
            format!("Community {names} has a large community in spec.communities"),
            "remove that alias, also from the BGPAdvertisements, or give it a value such as 64512:100",
        )
    });
    advertisements.into_iter().chain(aliases).collect()
}

pub(super) fn large_communities_in_address_pools(all: &Resources<'_>) -> Vec<Finding> {
    let names = all.names(ADDRESS_POOL, |spec| {
        entries(&spec["bgpAdvertisements"])
            .iter()
            .any(has_large_community)
    });
    Vec::from_iter(names.map(|names| {
        Finding::new(
            format!("AddressPool {names} has a large community in spec.bgpAdvertisements"),
            "remove the large community, or replace it with one such as 64512:100",
        )
    }))
}

/// How a release compares the advertisements of a pool.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    /// The aggregation lengths have to differ for both IP families, even if the pool has only one.
    BothFamilies,
    /// Only the lengths for the pool's families count.
    PoolFamilies,
    /// Besides, advertisements with `serviceSelectors` are left out.
    WithoutServiceSelectors,
}

impl Comparison {
    pub(super) fn includes(self, advertisement: &BgpAdvertisement) -> bool {
        self != Self::WithoutServiceSelectors || advertisement.service_selectors.is_empty()
    }
}

pub(super) fn local_pref_conflicts(all: &Resources<'_>, comparison: Comparison) -> Vec<Finding> {
    conflicts(all, comparison, "localPref", |advertisement| {
        advertisement.local_pref
    })
}

pub(super) fn as_path_prepend_conflicts(all: &Resources<'_>) -> Vec<Finding> {
    let comparison = Comparison::WithoutServiceSelectors;
    conflicts(all, comparison, "asPathPrepend", |advertisement| {
        advertisement.as_path_prepend.into()
    })
}

/// The advertisements that can send one route of a pool from one node to one peer, with different values of a field.
fn conflicts(
    all: &Resources<'_>,
    comparison: Comparison,
    field: &str,
    value: fn(&BgpAdvertisement) -> u32,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut reported = HashSet::new();
    // Advertisements without `ipAddressPools` form the same group in each pool.
    let mut compared = HashSet::new();
    for pool in &all.pools {
        for ((is_ipv6, _), group) in by_length(all, pool, comparison) {
            let values: HashSet<u32> = group.iter().map(|member| value(member.parsed)).collect();
            let names: Vec<&str> = group.iter().map(|member| member.name).collect();
            if values.len() < 2 || !compared.insert(names) {
                continue;
            }
            for (index, other) in group.iter().enumerate() {
                let rival = group.iter().take(index).find(|one| {
                    value(one.parsed) != value(other.parsed)
                        && share_a_peer(one.parsed, other.parsed)
                        && all.nodes.are_shared(&one.nodes, &other.nodes)
                });
                if let Some(one) = rival
                    && reported.insert(other.name)
                {
                    let length = if is_ipv6 {
                        "aggregationLengthV6"
                    } else {
                        "aggregationLength"
                    };
                    findings.push(Finding::new(
                        format!(
                            "the BGPAdvertisements {} and {} have different values of spec.{field} and the same {length} for IPAddressPool {}",
                            one.name, other.name, pool.object.name
                        ),
                        format!("give both the same {field}, or separate them by their pools, peers, nodeSelectors or aggregation lengths"),
                    ));
                }
            }
        }
    }
    findings
}

/// The advertisements of a pool, by whether a route is for IPv6, and by its prefix length.
fn by_length<'r, 'a>(
    all: &'r Resources<'a>,
    pool: &'r PoolResource<'a>,
    comparison: Comparison,
) -> BTreeMap<(bool, u8), Vec<&'r AdvertisementResource<'a>>> {
    let [has_ipv4, has_ipv6] = [false, true]
        .map(|is_ipv6| comparison == Comparison::BothFamilies || pool.parsed.has_family(is_ipv6));
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let advertisements = all
        .advertisements_of(pool)
        .filter(|advertisement| comparison.includes(advertisement.parsed));
    for advertisement in advertisements {
        for (is_ipv6, length) in routes::lengths(advertisement.parsed) {
            if is_ipv6 && has_ipv6 || !is_ipv6 && has_ipv4 {
                // A ConfigMap's unused length of 0 is written as 1.
                let key = (is_ipv6, length.max(1));
                groups.entry(key).or_default().push(advertisement);
            }
        }
    }
    groups
}

/// MetalLB compares the names, whether or not such a BGPPeer exists.
fn share_a_peer(one: &BgpAdvertisement, other: &BgpAdvertisement) -> bool {
    one.peers.is_empty()
        || other.peers.is_empty()
        || one.peers.iter().any(|peer| other.peers.contains(peer))
}
