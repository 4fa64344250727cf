//! How many pods this node has for a Service, so that routers send the node a matching share of connections.
//!
//! Only with externalTrafficPolicy Local: otherwise the node passes connections on to all pods. Routers rehash connections after a change,
//! which breaks some of them, so changes are advertised with a delay.

use std::time::{Duration, Instant};

use super::service::{Announced, How, LoadBalancer, Readiness};
use super::{Announcer, Phase};
use crate::config::Protocol;

/// How long the number of pods must differ by at least a quarter before the new number is advertised.
const DELAY: Duration = Duration::from_secs(60);

impl Announcer {
    fn weighs_by_pods(&self) -> bool {
        self.config()
            .is_some_and(|config| config.settings.bgp.weight_by_pods)
    }

    /// The number of pods for the routes of a Service. 0: none.
    pub(super) fn weight(&self, service: &LoadBalancer, endpoints: &Readiness) -> u16 {
        if !service.is_local || !self.weighs_by_pods() {
            return 0;
        }
        let known = service.known_pods();
        known.unwrap_or(endpoints.local_for_bgp)
    }

    /// Advertises the pod counts that have differed for long enough.
    pub(in crate::speaker) fn update_weights(&mut self, now: Instant) {
        if self.phase != Phase::Running || !self.weighs_by_pods() {
            return;
        }
        let mut changed = Vec::new();
        for (key, entry) in &mut self.services {
            let Some(service) = &mut entry.service else {
                continue;
            };
            let endpoints = service.readiness(&entry.endpoints, self.pools.format);
            let pods = endpoints.local_for_bgp;
            let known = service.known_pods().unwrap_or(pods);
            if 4 * u32::from(pods.abs_diff(known)) < u32::from(known.max(1)) {
                service.differs_since = None;
            } else if now - *service.differs_since.get_or_insert(now) >= DELAY {
                service.differs_since = None;
                let announced = service.announced[Protocol::Bgp as usize].clone();
                changed.extend(announced.map(|announced| (key.clone(), announced, pods)));
            }
        }
        for (key, announced, pods) in changed {
            if let How::Bgp(advertisements, _) = announced.how {
                let how = How::Bgp(advertisements, pods);
                self.announce(&key, Announced { how, ..announced });
            }
        }
    }
}

impl LoadBalancer {
    /// The number of pods that is advertised to routers.
    fn known_pods(&self) -> Option<u16> {
        match self.announced[Protocol::Bgp as usize].as_ref()?.how {
            How::Bgp(_, pods) if pods > 0 => Some(pods),
            _ => None,
        }
    }
}
