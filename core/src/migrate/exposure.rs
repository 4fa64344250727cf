//! Finds the Services that the `serviceSelectors` of an advertisement exclude.
//!
//! Without those selectors, the advertisement applies to all Services of its pools. That happens if the user removes them, and with a
//! release of MetalLB that does not know them. It matters even if another advertisement has the Service, because the two can differ in
//! their nodes, interfaces, peers or communities.

use std::collections::{BTreeMap, BTreeSet};

use super::{MigrationProblem, Release, since};
use crate::config::{Pool, Selector};
use crate::controller::Controller;
use crate::reason::Code;
use crate::text::{MAX_NAMES, list};
use crate::view::{ObjectKey, Service};

/// The code of the error, which `ferrolb migrate verify --allow` accepts. The warnings for other ignored fields have it too.
pub const CODE: &str = Code::NewerField.as_str();

#[derive(Default)]
pub(super) struct Exposure<'a> {
    /// For each Service, the advertisements that exclude it, as parts of a sentence.
    services: BTreeMap<&'a ObjectKey, Vec<String>>,
    by_l2_advertisement: BTreeMap<&'a str, BTreeSet<&'a ObjectKey>>,
}

impl<'a> Exposure<'a> {
    /// `controller` has assigned the IPs of the `services`.
    pub(super) fn new(controller: &'a Controller, services: &'a [Service]) -> Self {
        let mut exposure = Self::default();
        let Some(config) = controller.config() else {
            return exposure;
        };
        let pools: BTreeMap<&str, &Pool> = config
            .pools
            .iter()
            .map(|pool| (&*pool.name, pool))
            .collect();
        for service in services {
            let key = &service.key;
            let Some(pool) = controller.pool_of(key).and_then(|name| pools.get(name)) else {
                continue;
            };
            let excludes = |selectors: &[Selector]| !Selector::any(selectors, &service.labels);
            let layer2: Vec<&str> = config
                .l2_advertisements_of(pool)
                .filter(|advertisement| excludes(&advertisement.service_selectors))
                .map(|advertisement| advertisement.name.as_str())
                .collect();
            for name in &layer2 {
                let keys = exposure.by_l2_advertisement.entry(name).or_default();
                keys.insert(key);
            }
            let mut advertisements = Vec::new();
            if !layer2.is_empty() {
                advertisements.push(format!("L2Advertisement {}", list(&layer2)));
            }
            if config
                .bgp_advertisements_of(pool)
                .any(|advertisement| excludes(&advertisement.service_selectors))
            {
                advertisements.push(format!("a BGPAdvertisement of pool {}", pool.name));
            }
            if !advertisements.is_empty() {
                exposure.services.insert(key, advertisements);
            }
        }
        exposure
    }

    /// The first Services that the selectors of these L2Advertisements exclude, or `None` if there is none.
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
            "choose MetalLB {} or later. Accept the change only if every advertisement of the pool may apply to the Service",
            since::SERVICE_SELECTORS
        );
        let error = |(key, advertisements): (&&ObjectKey, &Vec<String>)| {
            let message = format!(
                "Service {key} would newly be announced by {}, because MetalLB {release} ignores the spec.serviceSelectors that exclude the Service",
                advertisements.join(" and ")
            );
            MigrationProblem::error(CODE, message)
                .with_fix(&advice)
                .offering(since::SERVICE_SELECTORS, None)
        };
        self.services.iter().map(error).collect()
    }
}
