//! The advertised routes.
//!
//! Several Services and advertisements may result in the same route, which is withdrawn with the last of them. If the advertisements
//! have different attributes:
//!
//! * Native mode uses the last one, as MetalLB 0.12 does.
//! * FRR mode uses all communities and the highest LOCAL_PREF that is not 0, as MetalLB's route-maps do. So does native mode with
//!   custom resources, as MetalLB 0.16. Only custom resources have `asPathPrepend`, and the highest one counts, too.
//!
//! Such advertisements always belong to the same pool, because an aggregate is never larger than a CIDR of its pool.

use ferrolb_compat::Format;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use crate::config::{BgpAdvertisement, BgpType, Selector};
use crate::speaker::announcer::claims::Claims;
use crate::view::Labels;
use ferrolb_protocols::bgp::{Attributes, Command, Origin, PeerId};

/// FRR's default LOCAL_PREF.
const FRR_LOCAL_PREF: u32 = 100;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Advertisement {
    position: u32,
    /// Whether this advertisement is combined with other advertisements of the same route.
    is_merged: bool,
    attributes: Arc<Attributes>,
    /// The advertisement as configured, without the names of the pools.
    pub(crate) configured: BgpAdvertisement,
}

/// An advertisement that specifies a route, and how many pods this node has for the Service. 0: routers do not need to know.
type Candidate = (Arc<Advertisement>, u16);

impl Advertisement {
    pub(crate) fn new(
        configured: &BgpAdvertisement,
        position: u32,
        bgp_type: BgpType,
        format: Format,
    ) -> Self {
        let attributes = Attributes {
            origin: match bgp_type {
                BgpType::Frr => Origin::Igp,
                BgpType::Native => configured.native_origin,
            },
            local_pref: match (bgp_type, configured.local_pref) {
                // MetalLB leaves out `set local-preference`.
                (BgpType::Frr, 0) => FRR_LOCAL_PREF,
                (BgpType::Frr | BgpType::Native, configured) => configured,
            },
            communities: configured.communities.as_slice().into(),
            large_communities: configured.large_communities.as_slice().into(),
            prepend: configured.as_path_prepend,
            bandwidth: 0,
        };
        Self {
            position,
            is_merged: bgp_type == BgpType::Frr || format.routes_like_frr(),
            attributes: Arc::new(attributes),
            configured: BgpAdvertisement {
                pools: Arc::default(),
                ..configured.clone()
            },
        }
    }

    /// Whether a node advertises a Service; both are given by their labels.
    pub(crate) fn selects(&self, node: &Labels, service: &Labels) -> bool {
        self.selects_node(node) && self.selects_service(service)
    }

    pub(super) fn selects_node(&self, labels: &Labels) -> bool {
        Selector::any(&self.configured.node_selectors, labels)
    }

    pub(crate) fn selects_service(&self, labels: &Labels) -> bool {
        Selector::any(&self.configured.service_selectors, labels)
    }

    /// Whether a peer with this name gets the routes.
    pub(crate) fn names(&self, peer: &String) -> bool {
        self.configured.peers.is_empty() || self.configured.peers.contains(peer)
    }

    pub(super) fn prefix(&self, ip: IpAddr) -> IpNet {
        let length = match ip {
            IpAddr::V4(_) => self.configured.aggregation_length,
            IpAddr::V6(_) => self.configured.aggregation_length_v6,
        };
        IpNet::new(ip, length).map_or(ip.into(), |net| net.trunc())
    }
}

/// The attributes of a route that all these advertisements of a pool make. They are in configured order.
pub(crate) fn route_attributes(
    advertisements: &[&BgpAdvertisement],
    bgp_type: BgpType,
    format: Format,
) -> Option<Arc<Attributes>> {
    let candidates: Vec<Candidate> = advertisements
        .iter()
        .zip(0..)
        .map(|(configured, position)| Advertisement::new(configured, position, bgp_type, format))
        .map(|advertisement| (Arc::new(advertisement), 0))
        .collect();
    Recipients::merge(&Vec::from_iter(&candidates))
}

/// A peer by its name in advertisements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NamedPeer {
    pub(crate) name: String,
    pub(crate) id: PeerId,
    /// The setting `as-path-prepend`, for the routes whose advertisements have no `asPathPrepend`. See [`Attributes::prepend`].
    pub(crate) prepend: u8,
}

#[derive(Debug, Default)]
pub(crate) struct Routes {
    claims: Claims<IpNet, Candidate, Command>,
    recipients: Recipients,
}

/// The peers that get the routes.
#[derive(Debug, Default)]
struct Recipients {
    peers: Vec<NamedPeer>,
    /// Whether routers should prefer the routes of other nodes (RFC 8326).
    is_leaving: bool,
}

impl Routes {
    /// Adds the routes of a Service, or releases them if `change` is -1.
    pub(crate) fn count(
        &mut self,
        addresses: &[IpAddr],
        advertisements: &[Arc<Advertisement>],
        pods: u16,
        change: i32,
    ) {
        for ip in addresses {
            for advertisement in advertisements {
                let candidate = (advertisement.clone(), pods);
                let prefix = advertisement.prefix(*ip);
                self.claims.count(prefix, &candidate, change);
            }
        }
    }

    pub(crate) fn set_leaving(&mut self, is_leaving: bool) {
        if self.recipients.is_leaving != is_leaving {
            self.recipients.is_leaving = is_leaving;
            self.claims.touch_all();
        }
    }

    /// Replaces the peers that advertisements can name.
    pub(crate) fn set_peers(&mut self, peers: Vec<NamedPeer>) {
        if self.recipients.peers != peers {
            self.recipients.peers = peers;
            self.claims.touch_all();
        }
    }

    /// The names of the peers that get the routes of these advertisements, sorted.
    pub(crate) fn peers_of(&self, advertisements: &[Arc<Advertisement>]) -> Arc<[String]> {
        let gets = |name: &&String| {
            advertisements
                .iter()
                .any(|advertisement| advertisement.names(name))
        };
        let names = self.recipients.peers.iter().map(|peer| &peer.name);
        let names: BTreeSet<&String> = names.filter(gets).collect();
        names.into_iter().cloned().collect()
    }

    /// The commands that result in all routes.
    #[cfg(test)]
    pub(crate) fn iter(&self) -> impl Iterator<Item = Command> + '_ {
        let claims = self.claims.needed.iter();
        claims.filter_map(|(prefix, candidates)| self.recipients.command(*prefix, candidates))
    }

    /// Returns the changes since the last call. New routes come first, so that an aggregate replaces its parts without a gap.
    pub(crate) fn take_commands(&mut self) -> impl Iterator<Item = Command> + use<> {
        let result = |prefix, candidates: &_| self.recipients.command(prefix, candidates);
        let changes = self.claims.take_changes(result).into_iter();
        let (advertised, withdrawn): (Vec<_>, Vec<_>) = changes.partition(|(_, now)| now.is_some());
        let changes = advertised.into_iter().chain(withdrawn);
        changes.map(|(prefix, now)| now.unwrap_or(Command::SetRoute(prefix, None)))
    }
}

impl Recipients {
    /// `None`: no peer gets the route.
    fn command(&self, prefix: IpNet, candidates: &[(Candidate, i32)]) -> Option<Command> {
        let candidates: Vec<&Candidate> = candidates
            .iter()
            .map(|(advertisement, _)| advertisement)
            .collect();
        let for_all =
            (candidates.iter()).all(|(advertisement, _)| advertisement.configured.peers.is_empty());
        let prepend = self.peers.first().map_or(0, |peer| peer.prepend);
        if for_all && self.peers.iter().all(|peer| peer.prepend == prepend) {
            let attributes = self.attributes(&candidates, prepend)?;
            return Some(Command::SetRoute(prefix, Some(attributes)));
        }
        let mut by_peer = BTreeMap::new();
        for NamedPeer { name, id, prepend } in &self.peers {
            let mut candidates = candidates.clone();
            candidates.retain(|(advertisement, _)| advertisement.names(name));
            let attributes = self.attributes(&candidates, *prepend);
            by_peer.extend(attributes.map(|attributes| (*id, attributes)));
        }
        (!by_peer.is_empty()).then(|| Command::SetRouteByPeer(prefix, Arc::new(by_peer)))
    }

    fn attributes(&self, candidates: &[&Candidate], prepend: u8) -> Option<Arc<Attributes>> {
        let mut attributes = Self::merge(candidates)?;
        if attributes.prepend == 0 && prepend > 0 {
            Arc::make_mut(&mut attributes).prepend = prepend;
        }
        if self.is_leaving {
            Arc::make_mut(&mut attributes).prefer_others();
        }
        // A Service without a pod count uses the pods of all nodes.
        let pods = candidates.iter().map(|(_, pods)| *pods);
        if pods.clone().min() > Some(0) {
            Arc::make_mut(&mut attributes).bandwidth = pods.max().unwrap_or_default();
        }
        Some(attributes)
    }

    fn merge(candidates: &[&Candidate]) -> Option<Arc<Attributes>> {
        let ((last, _), others) = candidates.split_last()?;
        if others.is_empty() || !last.is_merged {
            return Some(last.attributes.clone());
        }
        let all = candidates.iter().map(|(advertisement, _)| advertisement);
        let preferred = all
            .clone()
            .max_by_key(|advertisement| advertisement.configured.local_pref)?;
        let attributes = all.map(|advertisement| &advertisement.attributes);
        let prepend = attributes
            .clone()
            .map(|attributes| attributes.prepend)
            .max()?;
        let communities = attributes
            .clone()
            .flat_map(|attributes| &attributes.communities);
        let communities: BTreeSet<u32> = communities.copied().collect();
        let large_communities = attributes.flat_map(|attributes| &attributes.large_communities);
        let large_communities: BTreeSet<[u32; 3]> = large_communities.copied().collect();
        Some(Arc::new(Attributes {
            origin: last.attributes.origin,
            local_pref: preferred.attributes.local_pref,
            communities: communities.into_iter().collect(),
            large_communities: large_communities.into_iter().collect(),
            prepend,
            bandwidth: 0,
        }))
    }
}
