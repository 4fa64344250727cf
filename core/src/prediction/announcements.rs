//! Compares how the speakers announce the IPs that Services keep.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use ferrolb_protocols::bgp::PeerKey;

use super::{Feature, Product, State};
use crate::config::{L2Advertisement, Selector};
use crate::dry_run::{DryRun, ips_in_status};
use crate::speaker::{Announcements, Forecast, Replay};
use crate::view::Service;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnnouncementChange {
    pub ip: IpAddr,
    /// `None`: no node announces the IP. If `old` and `new` are equal, the advertisements select other nodes or interfaces.
    pub old: Option<Announcements>,
    pub new: Option<Announcements>,
    /// The L2Advertisements whose `serviceSelectors` end the layer 2 announcement, because the Service has the annotation `allow-shared-ip`.
    pub(crate) blocking_advertisements: Vec<String>,
}

impl AnnouncementChange {
    /// Such as `by layer 2`, if layer 2 or a BGP peer no longer has the IP.
    pub fn what_is_lost(&self) -> Option<String> {
        only_in(self.old.as_ref()?, self.new.as_ref())
    }

    fn what_is_gained(&self) -> Option<String> {
        only_in(self.new.as_ref()?, self.old.as_ref())
    }
}

/// A phrase whose subject is the IP.
impl fmt::Display for AnnouncementChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.what_is_lost(), self.what_is_gained()) {
            _ if self.new.is_none() => f.write_str("is no longer announced"),
            (Some(lost), Some(gained)) => write!(f, "is announced {gained} instead of {lost}"),
            (Some(lost), None) => write!(f, "is no longer announced {lost}"),
            (None, Some(gained)) => write!(f, "is now announced {gained}"),
            (None, None) if self.old == self.new => {
                f.write_str("may be announced from other nodes or interfaces")
            }
            (None, None) => f.write_str("gets BGP routes with other attributes or prefix lengths"),
        }
    }
}

fn only_in(one: &Announcements, other: Option<&Announcements>) -> Option<String> {
    if one.by_layer2 && !other.is_some_and(|other| other.by_layer2) {
        return Some("by layer 2".to_owned());
    }
    let peers: BTreeSet<&PeerKey> = other
        .iter()
        .flat_map(|other| other.routes.iter())
        .map(|route| &route.peer)
        .collect();
    let route = one
        .routes
        .iter()
        .find(|route| !peers.contains(&route.peer))?;
    Some(format!("to the BGP peer {}", route.peer))
}

/// The L2Advertisements that select both the pool of an IP and the Service.
fn matching_l2_advertisements<'a>(
    run: &'a DryRun,
    service: &Service,
    ip: IpAddr,
) -> impl Iterator<Item = &'a L2Advertisement> {
    run.controller
        .config()
        .zip(run.controller.pool_with(ip))
        .into_iter()
        .flat_map(|(config, pool)| config.l2_advertisements_of(pool))
        .filter(|advertisement| Selector::any(&advertisement.service_selectors, &service.labels))
}

/// What remains if no node announces the IP by layer 2.
fn without_layer2(announcements: Announcements) -> Option<Announcements> {
    (!announcements.routes.is_empty()).then_some(Announcements {
        by_layer2: false,
        ..announcements
    })
}

/// Where the advertisements of a Service allow its announcement. The elected node itself also depends on endpoints and on the past.
#[derive(Default)]
struct Placement<'a> {
    layer2: Layer2Placement<'a>,
    bgp_nodes: BTreeSet<&'a [Selector]>,
}

#[derive(Default, PartialEq)]
struct Layer2Placement<'a> {
    nodes: BTreeSet<&'a [Selector]>,
    preferred_nodes: BTreeSet<&'a (u32, Selector)>,
    interfaces: BTreeSet<&'a [String]>,
}

impl<'a> Placement<'a> {
    fn of(run: &'a DryRun, service: &Service, ip: IpAddr) -> Self {
        let mut placement = Self::default();
        let Some((config, pool)) = run.controller.config().zip(run.controller.pool_with(ip)) else {
            return placement;
        };
        let layer2 = &mut placement.layer2;
        for advertisement in matching_l2_advertisements(run, service, ip) {
            layer2.nodes.insert(&advertisement.node_selectors);
            layer2
                .preferred_nodes
                .extend(&advertisement.preferred_nodes);
            layer2.interfaces.insert(&advertisement.interfaces);
        }
        for bgp in config.bgp_advertisements_of(pool) {
            if Selector::any(&bgp.service_selectors, &service.labels) {
                placement.bgp_nodes.insert(&bgp.node_selectors);
            }
        }
        placement
    }

    fn selects_nodes(&self) -> bool {
        self.layer2
            .nodes
            .iter()
            .chain(&self.bgp_nodes)
            .any(|selectors| !selectors.is_empty())
    }

    /// Only the protocols of these announcements count: a BGPAdvertisement without a peer moves nothing.
    fn differs_from(&self, other: &Self, announcements: &Announcements) -> bool {
        announcements.by_layer2 && self.layer2 != other.layer2
            || !announcements.routes.is_empty() && self.bgp_nodes != other.bgp_nodes
    }
}

pub(super) struct Comparison<'a> {
    runs: [&'a DryRun; 2],
    forecasts: [Forecast; 2],
    /// The speakers afterwards.
    pub(super) speakers: &'a Replay,
    /// The product afterwards.
    product: Product,
    knows_nodes: bool,
    knows_old_config: bool,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(
        runs: [&'a DryRun; 2],
        speakers: &'a [Replay; 2],
        [before, after]: [&State; 2],
    ) -> Self {
        Self {
            runs,
            forecasts: speakers.each_ref().map(Replay::forecast),
            speakers: &speakers[1],
            product: after.program.product,
            knows_old_config: before.has_known_config(),
            knows_nodes: after.has_no_speakers || !after.speaker_nodes.is_empty(),
        }
    }

    /// `versions` is the Service before and after, and `new_ips` are its IPs afterwards.
    pub(super) fn changes(
        &self,
        versions: [&Service; 2],
        new_ips: &[IpAddr],
    ) -> Vec<AnnouncementChange> {
        ips_in_status(versions[0])
            .into_iter()
            .filter(|ip| new_ips.contains(ip))
            .filter_map(|ip| self.change(versions, ip))
            .collect()
    }

    fn change(&self, versions: [&Service; 2], ip: IpAddr) -> Option<AnnouncementChange> {
        let key = (versions[0].key.clone(), ip);
        let [old, mut new] = self.forecasts.each_ref().map(|all| all.get(&key));
        // The active configuration may well announce an IP that the rejected one lacks.
        if old.is_none() && !self.knows_old_config {
            return None;
        }
        let placements = [0, 1].map(|side| Placement::of(self.runs[side], versions[side], ip));
        // Files have no labels of nodes, so a selector would seem to match none.
        if !self.knows_nodes && placements[1].selects_nodes() {
            new = old;
        }
        let (old, mut new) = (old.cloned(), new.cloned());
        let mut blocking_advertisements = self.blocking_advertisements(versions[1], ip);
        if !blocking_advertisements.is_empty() {
            new = new.and_then(without_layer2);
        }
        // Without an earlier layer 2 announcement, these advertisements are not the cause of a change.
        if !old.as_ref().is_some_and(|old| old.by_layer2) {
            blocking_advertisements.clear();
        }
        let may_move = old.as_ref().is_some_and(|old| {
            placements[0].differs_from(&placements[1], old)
                || versions[0].local_traffic_policy != versions[1].local_traffic_policy
        });
        (old != new || may_move).then_some(AnnouncementChange {
            ip,
            old,
            new,
            blocking_advertisements,
        })
    }

    /// The names of the advertisements that keep the product from announcing the Service by layer 2. One of them is enough, even if
    /// another advertisement without selectors matches too.
    fn blocking_advertisements(&self, service: &Service, ip: IpAddr) -> Vec<String> {
        if self.product.has(Feature::SharingWithSelectors) || !service.has_sharing_annotation() {
            return Vec::new();
        }
        matching_l2_advertisements(self.runs[1], service, ip)
            .filter(|advertisement| !advertisement.service_selectors.is_empty())
            .map(|advertisement| advertisement.name.clone())
            .collect()
    }
}
