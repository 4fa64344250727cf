//! The list of MetalLB's rules. A rule that has changed has one entry for each of its forms.
//!
//! In MetalLB: `internal/config` and the CRDs. Its webhooks apply the same rules. Left out are the rules that FerroLB's parser has too.

use std::ops::Range;

use super::advertisements::{self, Comparison};
use super::peers::{self, Scope};
use super::resources::{ADDRESS_POOL, IP_ADDRESS_POOL, Resources};
use super::{
    AS_PATH_PREPEND, BFD, ECHO_MODE, FRR, Finding, IPV6, KEEPALIVE_TIME, LOCAL_PREF, PEER_PORT,
    TARGET_REJECTS, lists, pools,
};
use crate::config::parse::MIXED_RANGE;
use crate::migrate::targets::{
    ALL_MODES, FIRST, NATIVE, OPEN, WITH_FRR, WITHOUT_FRR_K8S, in_modes,
};
use crate::migrate::{Release, since};
use crate::release::BgpMode;

// The first releases with a field or a behaviour. Those that other modules need too are in `since`.
const LARGE_COMMUNITIES: Release = Release::new(13, 10);
const LOCAL_PREF_CHECK: Release = Release::new(13, 10);
const ECHO_MODE_CHECK: Release = Release::new(13, 10);
const ALLOCATION_CHECK: Release = Release::new(13, 10);
const NO_ADDRESS_POOLS: Release = Release::new(14, 0);
const DYNAMIC_ASN: Release = Release::new(14, 9);
const IPV6_BESIDE_NATIVE_BGP: Release = Release::new(14, 9);
const INTERFACE: Release = Release::new(15, 0);
const LENGTHS_OF_POOL_FAMILIES: Release = Release::new(15, 0);
const NO_PORT_ZERO: Release = Release::new(15, 0);
const RANGES_OF_ONE_FAMILY: Release = Release::new(16, 2);

/// The only release that rejects a pool with the IP of a node.
const NODE_IP_CHECK: Range<Release> = Release::new(15, 0)..Release::new(15, 1);

type Find = fn(&Resources<'_>) -> Vec<Finding>;

pub(super) struct Rule {
    releases: Range<Release>,
    modes: &'static [BgpMode],
    pub(super) code: &'static str,
    pub(super) find: Find,
    /// Whether the API server enforces the rule, because it is a part of the CRD.
    is_in_schema: bool,
    /// Whether `--allow` accepts the rule if no mode is named.
    pub(super) is_allowable: bool,
}

const fn rule(
    releases: Range<Release>,
    modes: &'static [BgpMode],
    code: &'static str,
    find: Find,
) -> Rule {
    Rule {
        releases,
        modes,
        code,
        find,
        is_in_schema: false,
        is_allowable: false,
    }
}

impl Rule {
    const fn in_schema(mut self) -> Self {
        self.is_in_schema = true;
        self
    }

    const fn allowable(mut self) -> Self {
        self.is_allowable = true;
        self
    }

    pub(super) fn applies(&self, release: Release, mode: BgpMode) -> bool {
        self.releases.contains(&release) && self.modes.contains(&mode)
    }

    /// What a violation leads to, in those of the `modes` that have the rule.
    pub(super) fn consequence(&self, release: Release, modes: &[BgpMode]) -> String {
        if self.is_in_schema {
            return format!("The CRD of MetalLB {release} rejects that");
        }
        let mut affected = modes.to_vec();
        affected.retain(|mode| self.modes.contains(mode));
        if self.modes == ALL_MODES {
            affected = release.bgp_modes().to_vec();
        }
        format!(
            "MetalLB {release}{} rejects the whole configuration for that, and announces no IP",
            in_modes(release, &affected)
        )
    }
}

pub(super) static RULES: &[Rule] = &[
    // What a mode lacks. A release ignores the fields that it does not know.
    rule(FIRST..OPEN, NATIVE, BFD, peers::bfd_profiles),
    rule(FIRST..OPEN, NATIVE, KEEPALIVE_TIME, peers::keepalive_times).allowable(),
    rule(since::VRF..OPEN, NATIVE, TARGET_REJECTS, |all| {
        peers::with_field(
            all,
            "vrf",
            "remove vrf, and reach the router by the main routing table",
        )
    }),
    rule(since::CONNECT_TIME..OPEN, NATIVE, TARGET_REJECTS, |all| {
        peers::with_field(all, "connectTime", "remove connectTime")
    }),
    rule(since::DISABLE_MP..OPEN, NATIVE, TARGET_REJECTS, |all| {
        peers::with_field(all, "disableMP", "remove disableMP")
    }),
    rule(
        since::GRACEFUL_RESTART..OPEN,
        NATIVE,
        TARGET_REJECTS,
        |all| peers::with_field(all, "enableGracefulRestart", "remove enableGracefulRestart"),
    ),
    rule(
        DYNAMIC_ASN..OPEN,
        NATIVE,
        TARGET_REJECTS,
        peers::dynamic_asns,
    ),
    rule(INTERFACE..OPEN, NATIVE, TARGET_REJECTS, peers::interfaces),
    rule(since::DUAL_STACK..OPEN, NATIVE, TARGET_REJECTS, |all| {
        let advice = "remove dualStackAddressFamily, so that the peer gets only the routes of its own IP family";
        peers::with_field(all, "dualStackAddressFamily", advice)
    }),
    rule(since::LOCAL_ASN..OPEN, NATIVE, TARGET_REJECTS, |all| {
        peers::with_field(
            all,
            "localASN",
            "remove localASN, and write its value in myASN",
        )
    }),
    rule(
        FIRST..IPV6_BESIDE_NATIVE_BGP,
        NATIVE,
        IPV6,
        pools::ipv6_beside_bgp,
    ),
    rule(
        IPV6_BESIDE_NATIVE_BGP..OPEN,
        NATIVE,
        IPV6,
        pools::ipv6_with_bgp,
    ),
    rule(
        FIRST..LARGE_COMMUNITIES,
        ALL_MODES,
        TARGET_REJECTS,
        advertisements::large_communities,
    ),
    rule(
        LARGE_COMMUNITIES..OPEN,
        NATIVE,
        TARGET_REJECTS,
        advertisements::large_communities,
    ),
    rule(
        FIRST..LARGE_COMMUNITIES,
        ALL_MODES,
        TARGET_REJECTS,
        advertisements::large_communities_in_address_pools,
    ),
    rule(
        LARGE_COMMUNITIES..NO_ADDRESS_POOLS,
        NATIVE,
        TARGET_REJECTS,
        advertisements::large_communities_in_address_pools,
    ),
    rule(
        since::AS_PATH_PREPEND..OPEN,
        WITHOUT_FRR_K8S,
        AS_PATH_PREPEND,
        advertisements::as_path_prepends,
    )
    .allowable(),
    // A peer that lacks a required field, because the release does not know its replacement.
    rule(
        FIRST..DYNAMIC_ASN,
        ALL_MODES,
        TARGET_REJECTS,
        peers::dynamic_asns,
    ),
    rule(
        FIRST..INTERFACE,
        ALL_MODES,
        TARGET_REJECTS,
        peers::interfaces,
    ),
    // Peers that cannot share one FRR.
    rule(FIRST..since::VRF, WITH_FRR, FRR, |all| {
        peers::frr_conflicts(all, Scope::Cluster)
    }),
    rule(since::VRF..since::PEERS_PER_NODE, WITH_FRR, FRR, |all| {
        peers::frr_conflicts(all, Scope::Vrf)
    }),
    rule(since::PEERS_PER_NODE..OPEN, WITH_FRR, FRR, |all| {
        peers::frr_conflicts(all, Scope::NodeAndVrf)
    }),
    // Native mode rejects every BFDProfile anyway.
    rule(ECHO_MODE_CHECK..OPEN, WITH_FRR, ECHO_MODE, pools::echo_mode),
    rule(
        ECHO_MODE_CHECK..NO_ADDRESS_POOLS,
        WITH_FRR,
        ECHO_MODE,
        pools::echo_mode_with_address_pools,
    ),
    // The values of a peer.
    rule(
        FIRST..since::ZERO_TIMES,
        ALL_MODES,
        KEEPALIVE_TIME,
        peers::times_with_zero_as_default,
    ),
    rule(
        since::ZERO_TIMES..OPEN,
        ALL_MODES,
        KEEPALIVE_TIME,
        peers::times,
    ),
    rule(FIRST..OPEN, ALL_MODES, TARGET_REJECTS, |all| {
        peers::empty_times(all, &["holdTime", "keepaliveTime"])
    }),
    rule(
        since::CONNECT_TIME..OPEN,
        ALL_MODES,
        TARGET_REJECTS,
        |all| peers::empty_times(all, &["connectTime"]),
    ),
    rule(
        since::CONNECT_TIME..OPEN,
        ALL_MODES,
        TARGET_REJECTS,
        peers::fractional_connect_times,
    )
    .in_schema(),
    rule(FIRST..OPEN, ALL_MODES, PEER_PORT, peers::high_ports).in_schema(),
    rule(NO_PORT_ZERO..OPEN, ALL_MODES, PEER_PORT, peers::zero_ports).in_schema(),
    // Advertisements that give one route different attributes.
    rule(
        LOCAL_PREF_CHECK..LENGTHS_OF_POOL_FAMILIES,
        ALL_MODES,
        LOCAL_PREF,
        |all| advertisements::local_pref_conflicts(all, Comparison::BothFamilies),
    ),
    rule(
        LENGTHS_OF_POOL_FAMILIES..since::SERVICE_SELECTORS,
        ALL_MODES,
        LOCAL_PREF,
        |all| advertisements::local_pref_conflicts(all, Comparison::PoolFamilies),
    ),
    rule(
        since::SERVICE_SELECTORS..OPEN,
        ALL_MODES,
        LOCAL_PREF,
        |all| advertisements::local_pref_conflicts(all, Comparison::WithoutServiceSelectors),
    ),
    rule(
        since::AS_PATH_PREPEND..OPEN,
        ALL_MODES,
        AS_PATH_PREPEND,
        advertisements::as_path_prepend_conflicts,
    ),
    // Repeated entries.
    rule(
        FIRST..OPEN,
        ALL_MODES,
        TARGET_REJECTS,
        lists::of_peers_and_advertisements,
    ),
    rule(
        ALLOCATION_CHECK..OPEN,
        ALL_MODES,
        TARGET_REJECTS,
        lists::of_allocations,
    ),
    rule(
        since::SERVICE_SELECTORS..OPEN,
        ALL_MODES,
        TARGET_REJECTS,
        lists::of_service_selectors,
    ),
    rule(
        FIRST..NO_ADDRESS_POOLS,
        ALL_MODES,
        TARGET_REJECTS,
        lists::of_address_pools,
    ),
    // The addresses of a pool.
    rule(FIRST..RANGES_OF_ONE_FAMILY, ALL_MODES, MIXED_RANGE, |all| {
        pools::reversed_mixed_ranges(all, IP_ADDRESS_POOL)
    }),
    rule(FIRST..NO_ADDRESS_POOLS, ALL_MODES, MIXED_RANGE, |all| {
        pools::reversed_mixed_ranges(all, ADDRESS_POOL)
    }),
    rule(
        LENGTHS_OF_POOL_FAMILIES..since::SERVICE_SELECTORS,
        ALL_MODES,
        MIXED_RANGE,
        |all| pools::mixed_ranges_with_local_prefs(all, Comparison::PoolFamilies),
    ),
    rule(
        since::SERVICE_SELECTORS..RANGES_OF_ONE_FAMILY,
        ALL_MODES,
        MIXED_RANGE,
        |all| pools::mixed_ranges_with_local_prefs(all, Comparison::WithoutServiceSelectors),
    ),
    rule(
        RANGES_OF_ONE_FAMILY..OPEN,
        ALL_MODES,
        MIXED_RANGE,
        pools::mixed_ranges,
    ),
    rule(FIRST..OPEN, ALL_MODES, TARGET_REJECTS, |all| {
        pools::unusual_cidrs(all, IP_ADDRESS_POOL)
    }),
    rule(FIRST..NO_ADDRESS_POOLS, ALL_MODES, TARGET_REJECTS, |all| {
        pools::unusual_cidrs(all, ADDRESS_POOL)
    }),
    rule(NODE_IP_CHECK, ALL_MODES, TARGET_REJECTS, pools::node_ips),
];
