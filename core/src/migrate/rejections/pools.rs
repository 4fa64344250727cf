//! The rules for the addresses of pools, alone and together with BGP.

use std::collections::{BTreeSet, HashSet};
use std::net::{IpAddr, Ipv6Addr};

use serde_json::Value;

use super::Finding;
use super::advertisements::Comparison;
use super::resources::{
    ADDRESS_POOL, BGP_ADVERTISEMENT, IP_ADDRESS_POOL, PoolResource, Resources, entries, listed,
};
use crate::config::parse::ends_in_different_families;
use crate::config::pool_index::PoolIndex;
use crate::migrate::ignored::is_set;

const REMOVE_RANGE: &str =
    "remove that range, which has no IP, or write one range for each IP family";

/// One finding for all pools of a kind that have a property. `cause` follows their names.
fn pools_where(
    all: &Resources<'_>,
    kind: &str,
    applies: impl Fn(&PoolResource<'_>) -> bool,
    cause: &str,
    advice: &str,
) -> Vec<Finding> {
    let pools = all
        .pools
        .iter()
        .filter(|pool| pool.object.kind == kind && applies(pool));
    let names = listed(pools.map(|pool| pool.object.name));
    Vec::from_iter(names.map(|names| Finding::new(format!("{kind} {names} {cause}"), advice)))
}

fn addresses<'a>(pool: &PoolResource<'a>) -> impl Iterator<Item = &'a str> + use<'a> {
    entries(&pool.object.spec["addresses"])
        .iter()
        .filter_map(Value::as_str)
}

/// Any BGPAdvertisement counts, even if it is for another pool.
pub(super) fn ipv6_beside_bgp(all: &Resources<'_>) -> Vec<Finding> {
    let Some(advertisements) = all.names(BGP_ADVERTISEMENT, |_| true) else {
        return Vec::new();
    };
    pools_where(
        all,
        IP_ADDRESS_POOL,
        |pool| pool.parsed.has_family(true),
        &format!("has IPv6 in spec.addresses, and BGPAdvertisement {advertisements} exists"),
        "remove the IPv6 addresses from all pools, which takes them from their Services",
    )
}

pub(super) fn ipv6_with_bgp(all: &Resources<'_>) -> Vec<Finding> {
    let is_affected =
        |pool: &PoolResource<'_>| pool.parsed.has_family(true) && pool.is_advertised();
    let advertisements: BTreeSet<&str> = all
        .pools
        .iter()
        .filter(|pool| is_affected(pool))
        .flat_map(|pool| all.advertisements_of(pool))
        .map(|advertisement| advertisement.name)
        .collect();
    let advertisements = listed(advertisements.into_iter()).unwrap_or_default();
    pools_where(
        all,
        IP_ADDRESS_POOL,
        is_affected,
        &format!(
            "has IPv6 in spec.addresses, and is selected by BGPAdvertisement {advertisements}"
        ),
        "if layer 2 announces such a pool, name only the other pools in ipAddressPools of the BGPAdvertisements. If not, remove the IPv6 addresses, which takes them from their Services",
    )
}

pub(super) fn echo_mode(all: &Resources<'_>) -> Vec<Finding> {
    let peer_lists = all
        .pools
        .iter()
        .filter(|pool| pool.parsed.has_family(true))
        .flat_map(|pool| {
            all.advertisements_of(pool)
                .map(move |advertisement| (pool, advertisement.parsed.peers.as_slice()))
        });
    echo_mode_with_ipv6(all, peer_lists)
}

/// The advertisements inside an AddressPool are for all peers.
pub(super) fn echo_mode_with_address_pools(all: &Resources<'_>) -> Vec<Finding> {
    let peer_lists = all
        .pools
        .iter()
        .filter(|pool| pool.object.kind == ADDRESS_POOL && pool.object.text("protocol") == "bgp")
        .filter(|pool| pool.parsed.has_family(true))
        .map(|pool| (pool, &[][..]));
    echo_mode_with_ipv6(all, peer_lists)
}

/// `peer_lists` has pools with IPv6 addresses, each with the `peers` of one of its advertisements.
fn echo_mode_with_ipv6<'r, 'a: 'r>(
    all: &Resources<'a>,
    mut peer_lists: impl Iterator<Item = (&'r PoolResource<'a>, &'r [String])>,
) -> Vec<Finding> {
    let profiles: HashSet<&str> = all
        .config
        .bfd_profiles
        .iter()
        .filter(|profile| profile.echo_mode)
        .map(|profile| profile.name.as_str())
        .collect();
    let with_echo: Vec<_> = all
        .peers
        .iter()
        .filter(|peer| profiles.contains(peer.parsed.bfd_profile.as_str()))
        .collect();
    let finding = peer_lists.find_map(|(pool, names)| {
        let peer = with_echo
            .iter()
            .find(|peer| names.is_empty() || names.contains(&peer.parsed.name))?;
        Some(Finding::new(
            format!(
                "BFDProfile {} has spec.echoMode, and its BGPPeer {} gets the routes of {} {}, which has IPv6 addresses",
                peer.parsed.bfd_profile, peer.object.name, pool.object.kind, pool.object.name
            ),
            "remove echoMode from the BFDProfiles; it has no effect with FerroLB",
        ))
    });
    Vec::from_iter(finding)
}

pub(super) fn mixed_ranges(all: &Resources<'_>) -> Vec<Finding> {
    with_mixed_range(all, IP_ADDRESS_POOL, |_, _| true)
}

/// MetalLB compares the start and the end in their 16-byte form.
pub(super) fn reversed_mixed_ranges(all: &Resources<'_>, kind: &str) -> Vec<Finding> {
    let as_ipv6 = |ip| match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    with_mixed_range(all, kind, |start, end| as_ipv6(start) > as_ipv6(end))
}

fn with_mixed_range(
    all: &Resources<'_>,
    kind: &str,
    applies: impl Fn(IpAddr, IpAddr) -> bool,
) -> Vec<Finding> {
    pools_where(
        all,
        kind,
        |pool| {
            addresses(pool)
                .filter_map(ends_in_different_families)
                .any(|(start, end)| applies(start, end))
        },
        "has a range in spec.addresses that starts and ends in different IP families",
        REMOVE_RANGE,
    )
}

/// To compare two values of `localPref`, MetalLB reads the first CIDR of each range, and crashes if a range has none.
pub(super) fn mixed_ranges_with_local_prefs(
    all: &Resources<'_>,
    comparison: Comparison,
) -> Vec<Finding> {
    let is_affected = |pool: &PoolResource<'_>| {
        let local_prefs: HashSet<u32> = all
            .advertisements_of(pool)
            .filter(|advertisement| comparison.includes(advertisement.parsed))
            .map(|advertisement| advertisement.parsed.local_pref)
            .collect();
        local_prefs.len() > 1
            && addresses(pool).any(|range| ends_in_different_families(range).is_some())
    };
    pools_where(
        all,
        IP_ADDRESS_POOL,
        is_affected,
        "has a range in spec.addresses that starts and ends in different IP families, and BGPAdvertisements with different localPref",
        REMOVE_RANGE,
    )
}

/// MetalLB cannot parse a prefix length with a sign. It compares that of `::ffff:192.0.2.0/120` with the aggregation length for IPv4.
pub(super) fn unusual_cidrs(all: &Resources<'_>, kind: &str) -> Vec<Finding> {
    let is_mapped = |cidr: &str| {
        cidr.split_once('/')
            .and_then(|(ip, _)| ip.parse::<Ipv6Addr>().ok()?.to_ipv4_mapped())
            .is_some()
    };
    pools_where(
        all,
        kind,
        |pool| {
            let has_advertisement =
                pool.is_advertised() || is_set(&pool.object.spec["bgpAdvertisements"]);
            addresses(pool).any(|cidr| cidr.contains("/+") || has_advertisement && is_mapped(cidr))
        },
        "has a CIDR in spec.addresses that is IPv4-mapped, or has a sign before its length",
        "write the CIDR in its usual form, such as 192.0.2.0/24",
    )
}

pub(super) fn node_ips(all: &Resources<'_>) -> Vec<Finding> {
    let index = PoolIndex::new(&all.config.pools);
    all.nodes
        .internal_ips()
        .filter_map(|(ip, node)| {
            let pool = all.pools.get(index.find(ip)?)?.object;
            (pool.kind == IP_ADDRESS_POOL).then(|| {
                Finding::new(
                    format!(
                        "IPAddressPool {} has {ip} in spec.addresses, the InternalIP of node {node}",
                        pool.name
                    ),
                    "exclude that IP from the pool, which changes the IP of any Service that has it",
                )
            })
        })
        .collect()
}
