//! What the other parts of the speaker, the metrics and the status resources read from the announcer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::service::How;
use super::{Announcement, Announcer, Drain, Phase, Stats};
use crate::classes::Classes;
use crate::config::Config;
use crate::handover;
use crate::reachability::Target;
use crate::status::ResourceStatus;

impl Announcer {
    pub fn node_name(&self) -> &Arc<str> {
        &self.params.node_name
    }

    pub fn classes(&self) -> &Classes {
        &self.params.classes
    }

    pub(crate) fn has_started(&self) -> bool {
        self.phase != Phase::Starting
    }

    /// The addresses that this node announces, ordered by Service.
    pub fn announcements(&self) -> impl Iterator<Item = Announcement> + '_ {
        self.load_balancers().flat_map(move |(key, service)| {
            let announced = service.announced.iter().flatten();
            announced.flat_map(move |announced| {
                announced.addresses.iter().map(move |&ip| Announcement {
                    service: key.clone(),
                    ip,
                    protocol: announced.how.protocol(),
                    is_effective: match &announced.how {
                        How::Layer2(_) => self.layer2_outage().is_none(),
                        How::Bgp(advertisements, _) => self.is_route_carried(advertisements, ip),
                    },
                })
            })
        })
    }

    /// The addresses that this or another node announces by layer 2. Excludes IPs with a conflict, for which a reply would prove nothing.
    pub fn targets(&self) -> impl Iterator<Item = (IpAddr, Target)> + '_ {
        let is_running = self.phase == Phase::Running && self.config.loaded();
        let targets = self
            .load_balancers()
            .filter(move |(_, service)| is_running && service.freedom.is_some())
            .flat_map(move |(key, service)| {
                service.addresses.iter().filter_map(move |ip| {
                    let target = Target {
                        service: service.reference(key),
                        node: service.announcer_of(*ip, &self.winners)?.clone(),
                        port: service.open_port,
                    };
                    Some((*ip, target))
                })
            });
        targets.filter(|(ip, _)| self.new_ips.owner(*ip).is_none() && !self.reporter.is_taken(*ip))
    }

    /// The status of the configuration and of all announced Services. Empty with the ConfigMap, `None` while not running.
    pub fn resource_statuses(&self) -> Option<Vec<ResourceStatus>> {
        if self.phase != Phase::Running {
            return None;
        }
        let Some(configuration) = self.config.status() else {
            return Some(Vec::new());
        };
        let services = self.load_balancers().flat_map(move |(key, service)| {
            let announced = service.announced.iter().flatten();
            announced.filter_map(|announced| match &announced.how {
                How::Layer2(interfaces) => {
                    Some(ResourceStatus::Layer2(key.clone(), interfaces.clone()))
                }
                How::Bgp(advertisements, _) => {
                    let peers = self.bgp.routes.peers_of(advertisements);
                    (!peers.is_empty()).then(|| ResourceStatus::Bgp(key.clone(), peers))
                }
            })
        });
        Some(std::iter::once(configuration).chain(services).collect())
    }

    pub fn config(&self) -> Option<&Config> {
        self.config.current.as_deref()
    }

    pub fn stats(&self) -> Stats {
        Stats {
            config_loaded: self.config.loaded(),
            config_stale: self.config.error().is_some(),
            updates: self.updates,
            update_errors: self.config.errors,
            is_drained: self.drain != Drain::No,
            moves: self.moves.counts,
        }
    }
}

impl handover::Services for Announcer {
    fn layer2_ips(&self) -> BTreeSet<IpAddr> {
        self.services
            .values()
            .filter_map(|entry| self.pools.state_of(entry).ok())
            .filter(|state| !state.pool.layer2.is_empty())
            .flat_map(|state| state.service.addresses.iter().copied())
            .collect()
    }

    fn is_assigned(&self, ip: IpAddr) -> bool {
        Self::is_assigned(self, ip)
    }

    fn backends(&self, is_wanted: impl Fn(IpAddr) -> bool) -> BTreeMap<IpAddr, Arc<[IpAddr]>> {
        // Services can share an IP.
        let mut lists: BTreeMap<IpAddr, Vec<Option<&Arc<[IpAddr]>>>> = BTreeMap::new();
        for entry in self.services.values() {
            let ips = entry
                .service
                .iter()
                .flat_map(|service| service.addresses.iter());
            for ip in ips.filter(|ip| is_wanted(**ip)) {
                let state = self.pools.state_of(entry);
                let is_unrouted = state.is_ok_and(|state| state.pool.bgp.is_empty());
                let list = entry.endpoint_ips.as_ref().filter(|_| is_unrouted);
                lists.entry(*ip).or_default().push(list);
            }
        }
        lists
            .into_iter()
            .filter_map(|(ip, lists)| {
                let lists: Vec<_> = lists.into_iter().collect::<Option<_>>()?;
                Some((ip, crate::ip::union(&lists)))
            })
            .collect()
    }
}
