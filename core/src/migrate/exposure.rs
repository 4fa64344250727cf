//! Finds the Services that the `serviceSelectors` of an advertisement keep off a network.
//!
//! Without those selectors, the advertisement applies to all Services of its pools. That happens if the user removes them, and with a
//! release of MetalLB that does not know them.

use std::collections::{BTreeMap, BTreeSet};

use super::{MigrationProblem, Release, since};
use crate::config::{BgpAdvertisement, Config, L2Advertisement, Pool, Selector};
use crate::controller::Controller;
use crate::reason::Code;
use crate::text::{MAX_NAMES, list};
use crate::view::{Node, ObjectKey, Service};

/// The code of the error, which `ferrolb migrate verify --allow` accepts. The warnings for other ignored fields have it too.
pub const CODE: &str = Code::NewerField.as_str();

#[derive(Default)]
pub(super) struct Exposure<'a> {
    services: BTreeMap<&'a ObjectKey, NewAnnouncements<'a>>,
    by_l2_advertisement: BTreeMap<&'a str, BTreeSet<&'a ObjectKey>>,
}

/// What one Service would gain.
#[derive(Default)]
struct NewAnnouncements<'a> {
    l2_advertisements: Vec<&'a str>,
    bgp_peers: Vec<&'a str>,
}

impl<'a> Exposure<'a> {
    /// `controller` has assigned the IPs of the `services`. `nodes` are those with a speaker, or empty if they are not known.
    pub(super) fn new(controller: &'a Controller, services: &'a [Service], nodes: &[Node]) -> Self {
        let mut exposure = Self::default();
        let Some(config) = controller.config() else {
            return exposure;
        };
        let pools: BTreeMap<&str, PoolAdvertisements<'a>> = config
            .pools
            .iter()
            .filter_map(|pool| Some((&*pool.name, PoolAdvertisements::new(config, pool, nodes)?)))
            .collect();
        for service in services {
            let key = &service.key;
            let Some(pool) = controller.pool_of(key).and_then(|name| pools.get(name)) else {
                continue;
            };
            let new = NewAnnouncements {
                l2_advertisements: pool.new_l2_advertisements(service),
                bgp_peers: pool.new_bgp_peers(config, service),
            };
            for name in &new.l2_advertisements {
                let keys = exposure.by_l2_advertisement.entry(name).or_default();
                keys.insert(key);
            }
            if !new.l2_advertisements.is_empty() || !new.bgp_peers.is_empty() {
                exposure.services.insert(key, new);
            }
        }
        exposure
    }

    /// The first Services that these L2Advertisements would newly announce without their selectors, or `None` if there is none.
    pub(super) fn services_of(&self, l2_advertisements: &[String]) -> Option<String> {
        let keys: BTreeSet<&ObjectKey> = l2_advertisements
            .iter()
            .filter_map(|name| self.by_l2_advertisement.get(name.as_str()))
            // One more name than the list shows tells it that there are others.
            .flat_map(|keys| keys.iter().copied().take(MAX_NAMES + 1))
            .collect();
        (!keys.is_empty()).then(|| list(&Vec::from_iter(keys)))
    }

    /// One error for each Service, if the release ignores the selectors.
    pub(super) fn errors(&self, release: Release) -> Vec<MigrationProblem> {
        if release >= since::SERVICE_SELECTORS {
            return Vec::new();
        }
        let advice = format!(
            "choose MetalLB {} or later, or give the Service an IP from a pool that these advertisements do not select. Accept the change only if the Service may be reachable there",
            since::SERVICE_SELECTORS
        );
        let error = |(key, new): (&&ObjectKey, &NewAnnouncements<'_>)| {
            let ways: Vec<String> = [
                ("by L2Advertisement", &new.l2_advertisements),
                ("to BGPPeer", &new.bgp_peers),
            ]
            .into_iter()
            .filter(|(_, names)| !names.is_empty())
            .map(|(way, names)| format!("{way} {}", list(names)))
            .collect();
            let message = format!(
                "Service {key} would newly be announced {}, because MetalLB {release} ignores the spec.serviceSelectors of advertisements",
                ways.join(" and ")
            );
            MigrationProblem::error(CODE, message).with_fix(&advice)
        };
        self.services.iter().map(error).collect()
    }
}

/// The advertisements of a pool that select a node with a speaker.
struct PoolAdvertisements<'a> {
    layer2: Vec<&'a L2Advertisement>,
    bgp: Vec<&'a BgpAdvertisement>,
}

impl<'a> PoolAdvertisements<'a> {
    /// `None` if no advertisement of the pool has `serviceSelectors`.
    fn new(config: &'a Config, pool: &'a Pool, nodes: &[Node]) -> Option<Self> {
        let mut layer2: Vec<_> = config.l2_advertisements_of(pool).collect();
        let mut bgp: Vec<_> = config.bgp_advertisements_of(pool).collect();
        if layer2.iter().all(|one| one.service_selectors.is_empty())
            && bgp.iter().all(|one| one.service_selectors.is_empty())
        {
            return None;
        }
        let has_node = |selectors: &[Selector]| {
            nodes.is_empty()
                || nodes
                    .iter()
                    .any(|node| Selector::any(selectors, &node.labels))
        };
        layer2.retain(|advertisement| has_node(&advertisement.node_selectors));
        bgp.retain(|advertisement| has_node(&advertisement.node_selectors));
        Some(Self { layer2, bgp })
    }

    /// Those that do not select the Service, and have an interface on which it is not announced.
    fn new_l2_advertisements(&self, service: &Service) -> Vec<&'a str> {
        let (matching, others): (Vec<&L2Advertisement>, Vec<_>) =
            self.layer2.iter().copied().partition(|advertisement| {
                Selector::any(&advertisement.service_selectors, &service.labels)
            });
        let Some(present) = union(matching.iter().map(|one| &one.interfaces[..])) else {
            return Vec::new();
        };
        others
            .into_iter()
            .filter(|other| {
                other.interfaces.is_empty()
                    || other.interfaces.iter().any(|name| !present.contains(name))
            })
            .map(|other| other.name.as_str())
            .collect()
    }

    /// The peers that only advertisements have which do not select the Service.
    fn new_bgp_peers(&self, config: &'a Config, service: &Service) -> Vec<&'a str> {
        let (matching, others): (Vec<&BgpAdvertisement>, Vec<_>) =
            self.bgp.iter().copied().partition(|advertisement| {
                Selector::any(&advertisement.service_selectors, &service.labels)
            });
        let Some(present) = union(matching.iter().map(|one| &one.peers[..])) else {
            return Vec::new();
        };
        let added = union(others.iter().map(|other| &other.peers[..]));
        config
            .peers
            .iter()
            .map(|peer| &peer.name)
            .filter(|name| added.as_ref().is_none_or(|added| added.contains(name)))
            .filter(|name| !present.contains(name))
            .map(String::as_str)
            .collect()
    }
}

/// The names in lists of interfaces or peers. `None` stands for all names, as an empty list does.
fn union<'n>(lists: impl Iterator<Item = &'n [String]>) -> Option<BTreeSet<&'n String>> {
    let mut names = BTreeSet::new();
    for list in lists {
        if list.is_empty() {
            return None;
        }
        names.extend(list);
    }
    Some(names)
}
