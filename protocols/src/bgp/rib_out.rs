//! Adj-RIB-Out (RFC 4271 §3.2): the routes that were sent to a peer, and pending changes.
//!
//! Only the latest state of a prefix is sent: a change that is reverted in time causes no message. Routes with equal attributes
//! share messages.
//!
//! End-of-RIB follows when all routes of a family were sent for the first time (RFC 4724 §2). A ROUTE-REFRESH from the peer
//! sends them again, enclosed in BoRR and EoRR if the peer supports it (RFC 7313).

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use ipnet::IpNet;

use super::wire::attributes;
use super::wire::update::{Builder, NextHopV6, end_of_rib};
use super::wire::{Context, Family, RouteRefresh};
use super::{Attributes, Families};

#[cfg(test)]
mod tests;

/// With more communities, a prefix might not fit into a message of 4096 octets.
const MAX_COMMUNITIES: usize = 980;

/// What the encoding of routes depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Session {
    pub context: Context,
    pub my_asn: u32,
    /// `None`: IPv4 routes need an IPv6 next hop.
    pub next_hop_v4: Option<Ipv4Addr>,
    pub next_hop_v6: Option<NextHopV6>,
}

/// The number of routes that cannot be sent in this session, by reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Unsendable {
    pub family_not_supported: usize,
    pub no_next_hop: usize,
    pub too_many_communities: usize,
}

impl Unsendable {
    pub const fn total(&self) -> usize {
        self.family_not_supported + self.no_next_hop + self.too_many_communities
    }
}

#[derive(Debug)]
pub struct RibOut {
    /// IPv4, IPv6.
    tables: [Table; 2],
    session: Option<Session>,
    graceful_shutdown: bool,
}

impl Default for RibOut {
    fn default() -> Self {
        Self {
            tables: [Family::IPV4_UNICAST, Family::IPV6_UNICAST].map(Table::new),
            session: None,
            graceful_shutdown: false,
        }
    }
}

impl RibOut {
    /// Sets the attributes of a prefix, or withdraws it with `None`.
    pub fn set(&mut self, prefix: IpNet, attributes: Option<Arc<Attributes>>) {
        let prefix = prefix.trunc();
        self.table(Family::unicast(&prefix.addr()))
            .set(prefix, attributes);
    }

    /// Sends all routes in a new session.
    pub fn start(&mut self, session: Session) {
        self.stop();
        self.session = Some(session);
        for table in &mut self.tables {
            table.next_hop = NextHop::new(table.family, &session);
            if session.context.supports(table.family) {
                table.phase = Phase::Initial;
            }
            table.send_all();
        }
    }

    /// Resends the routes whose next hop has changed, and withdraws those that no longer have a next hop.
    pub fn update_next_hops(&mut self, session: Session) {
        self.session = Some(session);
        for table in &mut self.tables {
            let next_hop = NextHop::new(table.family, &session);
            if table.next_hop != next_hop {
                table.next_hop = next_hop;
                table.send_all();
            }
        }
    }

    /// The session has ended, and the peer has deleted the routes.
    pub fn stop(&mut self) {
        self.session = None;
        for table in &mut self.tables {
            table.stop();
        }
    }

    /// Handles a ROUTE-REFRESH (RFC 2918).
    pub fn refresh(&mut self, family: Family) {
        if let Some(session) = self.session
            && session.context.supports(family)
        {
            self.table(family).refresh();
        }
    }

    /// Sends all routes with the community GRACEFUL_SHUTDOWN and, to internal peers, LOCAL_PREF 0 (RFC 8326 §4.1).
    pub fn graceful_shutdown(&mut self) {
        self.graceful_shutdown = true;
        for table in &mut self.tables {
            table.send_all();
        }
    }

    /// The next message to send.
    pub fn poll_message(&mut self) -> Option<Vec<u8>> {
        let session = self.session?;
        let mut tables = self.tables.iter_mut();
        tables.find_map(|table| table.poll_message(&session, self.graceful_shutdown))
    }

    /// The address families whose routes can be sent in this session.
    pub const fn families(&self) -> Families {
        Families {
            ipv4: self.tables[0].can_send(),
            ipv6: self.tables[1].can_send(),
        }
    }

    /// The number of prefixes that were sent to the peer.
    pub fn advertised(&self) -> usize {
        self.tables.iter().map(|table| table.advertised).sum()
    }

    /// The number of prefixes with pending changes.
    pub fn pending(&self) -> usize {
        self.tables.iter().map(|table| table.pending.len()).sum()
    }

    pub fn unsendable(&self, families: &[Family]) -> Unsendable {
        let mut unsendable = Unsendable::default();
        if self.session.is_some() {
            let tables = self.tables.iter();
            for table in tables.filter(|table| families.contains(&table.family)) {
                match table.next_hop {
                    NextHop::FamilyNotSupported => {
                        unsendable.family_not_supported += table.routes.len();
                    }
                    NextHop::None => unsendable.no_next_hop += table.routes.len(),
                    NextHop::V4(_) | NextHop::V6(_) => {
                        unsendable.too_many_communities += table.too_many_communities.len();
                    }
                }
            }
        }
        unsendable
    }

    fn table(&mut self, family: Family) -> &mut Table {
        &mut self.tables[usize::from(family != Family::IPV4_UNICAST)]
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NextHop {
    V4(Ipv4Addr),
    /// Routes are sent in MP_REACH_NLRI.
    V6(NextHopV6),
    None,
    FamilyNotSupported,
}

impl NextHop {
    fn new(family: Family, session: &Session) -> Self {
        if !session.context.supports(family) {
            return Self::FamilyNotSupported;
        }
        match session.next_hop_v4 {
            Some(next_hop) if family == Family::IPV4_UNICAST => Self::V4(next_hop),
            // RFC 8950 §4: only if the peer supports it.
            None if family == Family::IPV4_UNICAST && !session.context.extended_next_hop => {
                Self::None
            }
            _ => session.next_hop_v6.map_or(Self::None, Self::V6),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Idle,
    /// All routes are sent for the first time; End-of-RIB follows.
    Initial,
    /// BoRR is to be sent.
    RefreshBegin,
    /// All routes are sent again; EoRR follows.
    Refresh,
}

#[derive(Debug, Default)]
struct Route {
    wanted: Option<Arc<Attributes>>,
    sent: Option<Arc<Attributes>>,
    /// Send again, even if unchanged.
    resend: bool,
}

impl Route {
    /// The attributes to send, or `None` inside to withdraw the route.
    fn change(&self, can_send: bool) -> Option<Option<Arc<Attributes>>> {
        let next = self.wanted.as_ref().filter(|_| can_send);
        (self.resend || next != self.sent.as_ref()).then(|| next.cloned())
    }
}

/// The routes of one family.
#[derive(Debug)]
struct Table {
    family: Family,
    next_hop: NextHop,
    routes: BTreeMap<IpNet, Route>,
    /// Routes to be sent, by the attributes to send. Withdrawals come first.
    pending: BTreeSet<(Option<Arc<Attributes>>, IpNet)>,
    too_many_communities: BTreeSet<IpNet>,
    advertised: usize,
    phase: Phase,
    /// A ROUTE-REFRESH arrived while routes were being sent.
    refresh_again: bool,
}

impl Table {
    const fn new(family: Family) -> Self {
        Self {
            family,
            next_hop: NextHop::FamilyNotSupported,
            routes: BTreeMap::new(),
            pending: BTreeSet::new(),
            too_many_communities: BTreeSet::new(),
            advertised: 0,
            phase: Phase::Idle,
            refresh_again: false,
        }
    }

    const fn can_send(&self) -> bool {
        matches!(self.next_hop, NextHop::V4(_) | NextHop::V6(_))
    }

    fn set(&mut self, prefix: IpNet, attributes: Option<Arc<Attributes>>) {
        self.too_many_communities.remove(&prefix);
        let wanted = attributes.filter(|attributes| {
            // A large community has three times the size of a community, and the attribute of the bandwidth five times.
            let large = attributes.large_communities.as_flattened().len();
            let bandwidth = if attributes.bandwidth > 0 { 5 } else { 0 };
            let fits = attributes.communities.len() + large + bandwidth <= MAX_COMMUNITIES;
            if !fits {
                self.too_many_communities.insert(prefix);
            }
            fits
        });
        let can_send = self.can_send();
        let route = self.routes.entry(prefix).or_default();
        if let Some(change) = route.change(can_send) {
            self.pending.remove(&(change, prefix));
        }
        route.wanted = wanted;
        if route.wanted.is_none() && route.sent.is_none() {
            self.routes.remove(&prefix);
        } else if let Some(change) = route.change(can_send) {
            self.pending.insert((change, prefix));
        }
    }

    /// Sends all routes, even if unchanged.
    fn send_all(&mut self) {
        let can_send = self.can_send();
        self.pending.clear();
        for (prefix, route) in &mut self.routes {
            route.resend = can_send;
            if let Some(change) = route.change(can_send) {
                self.pending.insert((change, *prefix));
            }
        }
    }

    fn stop(&mut self) {
        self.routes.retain(|_, route| {
            route.sent = None;
            route.resend = false;
            route.wanted.is_some()
        });
        self.pending.clear();
        self.advertised = 0;
        self.next_hop = NextHop::FamilyNotSupported;
        self.phase = Phase::Idle;
        self.refresh_again = false;
    }

    fn refresh(&mut self) {
        if self.phase == Phase::Idle {
            self.phase = Phase::RefreshBegin;
            self.send_all();
        } else {
            // RFC 7313 §4: no BoRR before End-of-RIB. However often the peer requests a refresh, only one more refresh follows.
            self.refresh_again = self.phase != Phase::RefreshBegin;
        }
    }

    fn poll_message(&mut self, session: &Session, graceful_shutdown: bool) -> Option<Vec<u8>> {
        let enhanced = session.context.enhanced_route_refresh;
        let family = self.family;
        let marker = |subtype| RouteRefresh { family, subtype }.encode();
        if self.phase == Phase::RefreshBegin {
            self.phase = Phase::Refresh;
            if enhanced {
                return Some(marker(RouteRefresh::BEGIN));
            }
        }
        if !self.pending.is_empty() {
            return Some(self.routes_message(session, graceful_shutdown));
        }
        let end = match self.phase {
            Phase::Idle | Phase::RefreshBegin => return None,
            Phase::Initial => Some(end_of_rib(family)),
            Phase::Refresh => enhanced.then(|| marker(RouteRefresh::END)),
        };
        self.phase = Phase::Idle;
        if std::mem::take(&mut self.refresh_again) {
            self.refresh();
        }
        end.or_else(|| self.poll_message(session, graceful_shutdown))
    }

    /// The next UPDATE: as many pending prefixes with the same attributes as fit.
    fn routes_message(&mut self, session: &Session, graceful_shutdown: bool) -> Vec<u8> {
        let attributes = self
            .pending
            .first()
            .and_then(|(attributes, _)| attributes.clone());
        let mut marked = attributes.as_deref().cloned();
        if let Some(marked) = marked.as_mut().filter(|_| graceful_shutdown) {
            marked.prefer_others();
        }
        let mut builder = self.builder(marked, session);
        while let Some((next, prefix)) = self.pending.first()
            && *next == attributes
            && builder.push(prefix)
        {
            let prefix = *prefix;
            self.pending.pop_first();
            let Some(route) = self.routes.get_mut(&prefix) else {
                continue;
            };
            self.advertised -= usize::from(route.sent.is_some());
            self.advertised += usize::from(attributes.is_some());
            route.sent.clone_from(&attributes);
            route.resend = false;
            if route.wanted.is_none() {
                self.routes.remove(&prefix);
            }
        }
        builder.finish()
    }

    fn builder(&self, attributes: Option<Attributes>, session: &Session) -> Builder {
        let Some(attributes) = attributes else {
            let is_mp =
                self.family != Family::IPV4_UNICAST || matches!(self.next_hop, NextHop::V6(_));
            return Builder::withdraw(self.family, is_mp);
        };
        let encode = |next_hop| attributes::encode(&attributes, next_hop, session);
        match self.next_hop {
            NextHop::V6(next_hop) => Builder::announce_mp(self.family, &next_hop, encode(None)),
            NextHop::V4(next_hop) => Builder::announce(encode(Some(next_hop))),
            NextHop::None | NextHop::FamilyNotSupported => Builder::announce(encode(None)),
        }
    }
}
