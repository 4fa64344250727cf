//! What the other parts of the speaker, the metrics and the status resources read from the announcer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::service::How;
use super::{Announcer, MoveCause, Phase};
use crate::config::Config;
use crate::config::live::LiveConfig;
use crate::speaker::contract::Announcement;
use crate::speaker::handover::{self, Backends, Keep};
use crate::speaker::nodes::NodeTable;
use crate::speaker::reachability::Target;
use crate::status::ResourceStatus;
use crate::view::{ObjectKey, ObjectReference};

impl Announcer {
    pub(in crate::speaker) fn node_name(&self) -> &Arc<str> {
        &self.params.node_name
    }

    pub(in crate::speaker) fn has_started(&self) -> bool {
        self.phase != Phase::Starting
    }

    pub(in crate::speaker) fn is_running(&self) -> bool {
        self.phase == Phase::Running
    }

    /// Whether a Service has an IP in its status.
    pub(in crate::speaker) fn is_assigned(&self, ip: IpAddr) -> bool {
        self.election.ownership.services_with(ip) > 0
    }

    /// The nodes with a ready endpoint of a Service. Empty if this speaker ignores the Service.
    pub(in crate::speaker) fn nodes_with_endpoint(&self, service: &ObjectKey) -> &[Arc<str>] {
        let entry = self.services.get(service);
        let state = entry.and_then(|entry| self.pools.state_of(entry).ok());
        state.map_or(&[], |state| &state.endpoints.nodes)
    }

    /// The IPs that another node can announce by layer 2.
    pub(in crate::speaker) fn ips_with_other_candidate(
        &self,
        nodes: &NodeTable,
    ) -> BTreeSet<IpAddr> {
        self.services
            .values()
            .filter_map(|entry| self.pools.state_of(entry).ok())
            .filter(|state| self.election(nodes).has_other_candidate(*state))
            .flat_map(|state| state.service.addresses.iter().copied())
            .collect()
    }

    /// Whether this node's name sorts first among the live speakers.
    pub(in crate::speaker) fn is_first_live_node(&self, nodes: &NodeTable) -> bool {
        self.election(nodes).is_first_live_node()
    }

    /// The addresses that this node announces, ordered by Service.
    pub(in crate::speaker) fn announcements(
        &self,
        layer2_works: bool,
    ) -> impl Iterator<Item = Announcement> + '_ {
        self.load_balancers().flat_map(move |(key, service)| {
            let announced = service.announced.iter().flatten();
            announced.flat_map(move |announced| {
                announced.addresses.iter().map(move |&ip| Announcement {
                    service: key.clone(),
                    ip,
                    protocol: announced.how.protocol(),
                    is_effective: match &announced.how {
                        How::Layer2(_) => layer2_works,
                        How::Bgp(advertisements, _) => self.is_route_carried(advertisements, ip),
                    },
                })
            })
        })
    }

    /// The addresses that this or another node announces by layer 2.
    pub(in crate::speaker) fn layer2_targets(&self) -> impl Iterator<Item = (IpAddr, Target)> + '_ {
        let is_running = self.phase == Phase::Running && self.config.loaded();
        self.services
            .iter()
            .filter_map(|(key, entry)| Some((key, entry, entry.service.as_deref()?)))
            .filter(move |(.., service)| is_running && service.freedom.is_some())
            .flat_map(move |(key, entry, service)| {
                service.addresses.iter().filter_map(move |ip| {
                    let target = Target {
                        service: service.reference(key),
                        node: service.announcer_of(*ip, &self.winners)?.clone(),
                        port: service.open_port,
                        endpoints_revision: entry.endpoints_revision,
                    };
                    Some((*ip, target))
                })
            })
    }

    /// The status of the configuration and of all announced Services. Empty with the ConfigMap, `None` while not running.
    pub(in crate::speaker) fn resource_statuses(&self) -> Option<Vec<ResourceStatus>> {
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

    pub(in crate::speaker) fn config(&self) -> Option<&Config> {
        self.config.current.as_deref()
    }

    pub(in crate::speaker) fn live_config(&self) -> &LiveConfig {
        &self.config
    }

    /// The layer 2 IPs that this node has taken over, by [`MoveCause`].
    pub(in crate::speaker) fn move_counts(&self) -> [u64; MoveCause::ALL.len()] {
        self.moves.counts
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

    fn references(&self, is_wanted: impl Fn(IpAddr) -> bool) -> Vec<(IpAddr, ObjectReference)> {
        self.services
            .iter()
            .filter_map(|(key, entry)| Some((key, entry.service.as_ref()?)))
            .flat_map(|(key, service)| {
                let wanted = service.addresses.iter().filter(|ip| is_wanted(**ip));
                wanted.map(move |ip| (*ip, service.reference(key)))
            })
            .collect()
    }

    fn backends(
        &self,
        is_wanted: impl Fn(IpAddr) -> bool,
        keep: Keep,
    ) -> BTreeMap<IpAddr, Arc<[IpAddr]>> {
        // Services can share an IP.
        let mut lists: BTreeMap<IpAddr, Vec<Option<Arc<[IpAddr]>>>> = BTreeMap::new();
        for entry in self.services.values() {
            let ips = entry
                .service
                .iter()
                .flat_map(|service| service.addresses.iter());
            for ip in ips.filter(|ip| is_wanted(**ip)) {
                let state = self.pools.state_of(entry).ok();
                let list = state
                    .filter(|state| state.pool.bgp.is_empty())
                    .and_then(|state| {
                        Backends::kept(entry.backends.as_ref(), keep, state.service.is_local)
                    });
                lists.entry(*ip).or_default().push(list);
            }
        }
        lists
            .into_iter()
            .filter_map(|(ip, lists)| {
                let lists: Vec<_> = lists.iter().map(Option::as_ref).collect::<Option<_>>()?;
                Some((ip, crate::ip::union(&lists)))
            })
            .collect()
    }
}
