//! The configured peers that select this node. A peer that does not change keeps its session.

use ferrolb_compat::Format;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use super::routes::NamedPeer;
use crate::config::settings::PeerSettings;
use crate::config::{BfdProfile, Config, Peer};
use crate::speaker::contract::Output;
use crate::view::Labels;
use ferrolb_protocols::bgp::{Families, Params, Password, PeerId, PeerKey, SessionError};
use ferrolb_protocols::{bfd, bgp};

/// RFC 4271 §4.2: the Hold Time has 16 bits.
const LONGEST_HOLD_TIME: Duration = Duration::from_secs(65_535);

/// FRR's default.
const RESTART_TIME: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DesiredPeer {
    pub(crate) names: Vec<String>,
    /// Not in `params`: a change must not close the session.
    prepend: u8,
    /// Not in `params` either.
    pub(crate) has_dynamic_asn: bool,
    pub(crate) params: Arc<Params>,
    pub(crate) bfd: Option<(bfd::Peer, bfd::Params)>,
    /// The format of the configuration that `params` come from.
    format: Format,
    /// Whether there are routes of the address family that is not the session's own.
    has_other_family: bool,
}

impl DesiredPeer {
    /// Whether the session of `running` can stay although only one of the two is dual-stack.
    ///
    /// A peer of the ConfigMap is always dual-stack, and a BGPPeer is not by default. The address families are part of the OPEN message,
    /// so changing them closes the session. After a change of the format, that is put off until there are routes of the other family.
    fn can_keep_families_of(&self, running: &Self) -> bool {
        let with_running_families = Params {
            is_dual_stack: running.params.is_dual_stack,
            ..(*self.params).clone()
        };
        self.format != running.format
            && !self.has_other_family
            && with_running_families == *running.params
    }
}

/// The sessions of a node with these labels. Each peer comes with the configuration that has its settings and BFD profile.
///
/// Merges peers that differ only in their selectors: a router would close one of the sessions (RFC 4271 §6.8).
pub(crate) fn desired<'a>(
    peers: impl Iterator<Item = (&'a Peer, &'a Config)>,
    labels: &Labels,
    node_name: &str,
) -> Vec<DesiredPeer> {
    let mut desired: Vec<DesiredPeer> = Vec::new();
    for (peer, config) in peers {
        let settings = config.settings.bgp.of(peer);
        if settings.is_disabled || !peer.selects(labels) {
            continue;
        }
        let params = Arc::new(params(peer, settings, node_name));
        if let Some(other) = desired.iter_mut().find(|other| other.params == params) {
            other.names.push(peer.name.clone());
            continue;
        }
        let profile = config
            .bfd_profiles
            .iter()
            .find(|profile| !peer.bfd_profile.is_empty() && profile.name == peer.bfd_profile);
        let bfd = profile.map(|profile| {
            let params = bfd_params(profile, settings, config.format);
            (bfd_peer(peer, settings), params)
        });
        desired.push(DesiredPeer {
            names: vec![peer.name.clone()],
            prepend: settings.as_path_prepend,
            has_dynamic_asn: peer.has_dynamic_asn,
            params,
            bfd,
            format: config.format,
            has_other_family: config.has_bgp_routes(peer.peer_address.is_ipv4()),
        });
    }
    desired
}

pub(super) fn params(peer: &Peer, settings: &PeerSettings, node_name: &str) -> Params {
    let hold_time = peer.hold_time.min(LONGEST_HOLD_TIME);
    Params {
        my_asn: peer.my_asn,
        peer_asn: peer.peer_asn,
        peer_address: peer.peer_address,
        peer_port: peer.peer_port,
        source_address: peer.source_address,
        interface: peer.interface.clone().or(settings.interface.clone()),
        vrf: peer.vrf.clone(),
        hold_time,
        // Without keepalives the peer would close the session after its hold time.
        keepalive_time: match (hold_time.is_zero(), peer.keepalive_time.is_zero()) {
            (true, _) => Duration::ZERO,
            (false, true) => hold_time / 3,
            (false, false) => peer.keepalive_time.min(hold_time),
        },
        connect_time: peer.connect_time,
        is_dual_stack: peer.is_dual_stack,
        // An IPv6 address is not a valid router ID: the session chooses one.
        router_id: match peer.router_id {
            Some(IpAddr::V4(id)) => Some(id),
            Some(IpAddr::V6(_)) | None => None,
        },
        fallback_router_id: fallback_router_id(node_name),
        password: Password(peer.password.as_str().into()),
        ebgp_multihop: peer.ebgp_multihop,
        ttl_security: settings.ttl_security,
        graceful_restart: settings
            .graceful_restart
            .or(peer.graceful_restart.then_some(RESTART_TIME)),
        graceful_shutdown: settings.graceful_shutdown,
    }
}

/// As in MetalLB, the CRC-32 of the node name, lowest octet first. Quagga and FRR before 7.5 reject 224.0.0.0 and above.
fn fallback_router_id(node_name: &str) -> Ipv4Addr {
    let id = crc32fast::hash(node_name.as_bytes()).swap_bytes();
    Ipv4Addr::from_bits(if id < 0xe000_0000 {
        id
    } else {
        id & 0x7fff_ffff
    })
}

fn bfd_peer(peer: &Peer, settings: &PeerSettings) -> bfd::Peer {
    let is_external = peer.my_asn != peer.peer_asn;
    // In FRR, any `ttl-security` of an external peer implies `ebgp-multihop`.
    let is_far = peer.ebgp_multihop || (is_external && settings.ttl_security.is_some());
    bfd::Peer {
        address: peer.peer_address,
        source: peer.source_address,
        interface: peer.interface.clone().or(settings.interface.clone()),
        vrf: peer.vrf.clone(),
        multihop: settings.bfd_multihop.or(is_far.then_some(true)),
    }
}

/// A profile with FRR's defaults.
fn bfd_params(profile: &BfdProfile, settings: &PeerSettings, format: Format) -> bfd::Params {
    let defaults = bfd::Params::default();
    let time = |millis: Option<u32>, default| {
        millis.map_or(default, |millis| Duration::from_millis(millis.into()))
    };
    let byte = |value: Option<u32>, default| {
        value.map_or(default, |value| u8::try_from(value).unwrap_or(u8::MAX))
    };
    bfd::Params {
        receive_interval: time(profile.receive_interval, defaults.receive_interval),
        transmit_interval: time(profile.transmit_interval, defaults.transmit_interval),
        detect_multiplier: byte(profile.detect_multiplier, defaults.detect_multiplier),
        passive_mode: profile.passive_mode,
        minimum_ttl: match settings.ttl_security {
            Some(1) => bfd::wire::TTL,
            None if format.ignore_minimum_ttl() => 1,
            _ => byte(profile.minimum_ttl, defaults.minimum_ttl),
        },
    }
}

#[derive(Debug)]
pub(crate) struct CurrentPeer {
    pub(crate) id: PeerId,
    pub(crate) desired: DesiredPeer,
    /// The families whose routes the session carries, or why it is down.
    pub(crate) session: Result<Families, SessionError>,
    /// Whether the session has been up since the peer was configured.
    pub(crate) was_up: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Peers {
    pub(crate) current: Vec<CurrentPeer>,
    next_id: u32,
    /// The BFD sessions of removed and changed peers that are not closed yet.
    closing: Vec<(PeerId, (bfd::Peer, bfd::Params))>,
    /// The BFD sessions that are up.
    pub(crate) bfd_up: BTreeSet<bfd::Peer>,
}

impl Peers {
    /// Replaces the peers, and returns the commands before and after those for routes. An unchanged peer keeps its session, and one with
    /// the same key its ID. `why_removed` is for the log: a peer with new parameters is removed and added, as in MetalLB.
    pub(crate) fn set(
        &mut self,
        mut desired: Vec<DesiredPeer>,
        why_removed: impl Fn(&PeerKey) -> &'static str,
    ) -> [Vec<Output>; 2] {
        for desired in &mut desired {
            let mut running = self.current.iter().map(|peer| &peer.desired);
            if let Some(running) = running.find(|running| desired.can_keep_families_of(running)) {
                desired.params = running.params.clone();
                desired.format = running.format;
            }
        }
        let (mut before_routes, mut after_routes) = (Vec::new(), Vec::new());
        let bfd_before = self.bfd_sessions();
        let mut before = std::mem::take(&mut self.current);
        let mut take = |fits: &dyn Fn(&Params) -> bool| {
            let index = before.iter().position(|peer| fits(&peer.desired.params))?;
            Some(before.remove(index))
        };
        // Match unchanged peers first, so that they keep their ID.
        let unchanged: Vec<Option<CurrentPeer>> = desired
            .iter()
            .map(|desired| take(&|params| *params == *desired.params))
            .collect();
        let (mut closed, mut added) = (Vec::new(), Vec::new());
        for (desired, unchanged) in desired.into_iter().zip(unchanged) {
            if let Some(unchanged) = unchanged {
                self.current.push(CurrentPeer {
                    desired,
                    ..unchanged
                });
                continue;
            }
            let key = desired.params.key();
            let changed = take(&|params| params.key() == key);
            let id = changed
                .as_ref()
                .map_or(PeerId(self.next_id), |peer| peer.id);
            if changed.is_none() {
                self.next_id = self.next_id.wrapping_add(1);
            }
            closed.extend(changed);
            let command = bgp::Command::SetPeer(id, desired.params.clone());
            after_routes.push(Output::Bgp(command));
            added.push(key);
            self.current.push(CurrentPeer {
                id,
                desired,
                session: Err("not connected yet".into()),
                was_up: false,
            });
        }
        let removed: Vec<PeerId> = before.iter().map(|peer| peer.id).collect();
        closed.append(&mut before);
        for peer in closed.iter().map(|peer| peer.desired.params.key()) {
            tracing::info!(
                event = "peerRemoved",
                %peer,
                reason = why_removed(&peer),
                "peer deconfigured, closing BGP session"
            );
        }
        for peer in added {
            tracing::info!(
                event = "peerAdded",
                %peer,
                "peer configured, starting BGP session"
            );
        }
        let closing = closed.into_iter();
        self.closing
            .extend(closing.filter_map(|peer| Some((peer.id, peer.desired.bfd?))));
        let bfd_now = self.bfd_sessions();
        for (session, params) in &bfd_now {
            if bfd_before.get(session) != Some(params) {
                let command = bfd::Command::SetSession(session.clone(), *params);
                after_routes.push(Output::Bfd(command));
            }
        }
        self.bfd_up.retain(|session| bfd_now.contains_key(session));
        let unused = bfd_before.into_keys();
        let unused = unused.filter(|session| !bfd_now.contains_key(session));
        let unused = unused.map(bfd::Command::RemoveSession);
        before_routes.extend(unused.map(Output::Bfd));
        let removed = removed.into_iter().map(bgp::Command::RemovePeer);
        before_routes.extend(removed.map(Output::Bgp));
        [before_routes, after_routes]
    }

    /// The BFD sessions of all peers. Peers with the same address share a session, with the profile of the first peer.
    fn bfd_sessions(&self) -> BTreeMap<bfd::Peer, bfd::Params> {
        let closing = self.closing.iter().map(|(_, bfd)| bfd);
        let last_first = self.current.iter().rev();
        let current = last_first.filter_map(|peer| peer.desired.bfd.as_ref());
        closing.chain(current).cloned().collect()
    }

    /// Handles the end of a removed peer's session. Returns the BFD sessions to remove.
    pub(crate) fn closed(&mut self, id: PeerId) -> Vec<bfd::Peer> {
        let mut sessions = self.bfd_sessions();
        self.closing.retain(|(closing, _)| *closing != id);
        let used = self.bfd_sessions();
        sessions.retain(|session, _| !used.contains_key(session));
        self.bfd_up.retain(|session| used.contains_key(session));
        sessions.into_keys().collect()
    }

    /// The peers whose BGP session is established while their BFD session is down.
    pub(crate) fn without_bfd(&self) -> impl Iterator<Item = PeerKey> + '_ {
        self.current.iter().filter_map(|peer| {
            let (session, _) = peer.desired.bfd.as_ref()?;
            (peer.session.is_ok() && !self.bfd_up.contains(session))
                .then(|| peer.desired.params.key())
        })
    }

    /// The names of the peers in the configuration. One session may have several.
    pub(crate) fn names(&self) -> Vec<NamedPeer> {
        let names = |current: &CurrentPeer| {
            let (id, prepend) = (current.id, current.desired.prepend);
            let names = current.desired.names.clone().into_iter();
            names.map(move |name| NamedPeer { name, id, prepend })
        };
        self.current.iter().flat_map(names).collect()
    }
}
