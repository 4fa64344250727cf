//! Reads the kernel's routes and policy rules, by which a count recognises [internal clients](super).

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use netlink_bindings::rt_route::{Request, Rtmsg};
use netlink_bindings::rt_rule::{self, FibRuleAttrs, FibRuleHdr};

use crate::net::netlink::NetlinkSocket;
use crate::net::sys::family;

/// IPv4 and IPv6 have separate tables and rules, with the same numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RoutingTable {
    family: u8,
    number: u32,
}

pub(super) struct Route {
    pub(super) table: RoutingTable,
    /// `None` for a default route.
    pub(super) destination: Option<IpNet>,
    /// `None` for a route with several next hops.
    pub(super) interface: Option<u32>,
    pub(super) has_gateway: bool,
    pub(super) is_unicast: bool,
}

impl Route {
    pub(super) fn uses(&self, interfaces: &BTreeSet<u32>) -> bool {
        self.interface
            .is_some_and(|index| interfaces.contains(&index))
    }
}

/// The routes of all tables.
pub(super) fn read_routes() -> io::Result<Vec<Route>> {
    let mut socket = NetlinkSocket::new();
    let request = Request::new().op_getroute_dump(&Rtmsg::new());
    let mut replies = socket.request(&request)?;
    let mut routes = Vec::new();
    while let Some(reply) = replies.recv() {
        let (header, route) = reply?;
        let destination = route.get_dst().ok();
        routes.push(Route {
            table: RoutingTable {
                family: header.rtm_family,
                number: route.get_table().unwrap_or(header.rtm_table.into()),
            },
            destination: destination.and_then(|ip| IpNet::new(ip, header.rtm_dst_len).ok()),
            interface: route.get_oif().ok(),
            has_gateway: route.get_gateway().is_ok(),
            is_unicast: header.rtm_type == libc::RTN_UNICAST,
        });
    }
    Ok(routes)
}

/// The tables that a policy rule selects by something that [`interface_towards`] does not know, such as the source IP.
pub(super) fn read_policy_tables() -> io::Result<BTreeSet<RoutingTable>> {
    let mut socket = NetlinkSocket::new();
    let request = rt_rule::Request::new().op_getrule_dump(&FibRuleHdr::new());
    let mut replies = socket.request(&request)?;
    let mut tables = BTreeSet::new();
    while let Some(reply) = replies.recv() {
        let (header, rule) = reply?;
        let table = RoutingTable {
            family: header.family,
            number: rule.get_table().unwrap_or(header.table.into()),
        };
        if rule
            .flatten()
            .any(|attribute| is_unknown_to_lookup(&attribute))
        {
            tables.insert(table);
        }
    }
    Ok(tables)
}

fn is_unknown_to_lookup(selector: &FibRuleAttrs<'_>) -> bool {
    matches!(
        selector,
        FibRuleAttrs::Src(_)
            | FibRuleAttrs::Fwmark(_)
            | FibRuleAttrs::Iifname(_)
            | FibRuleAttrs::Oifname(_)
            | FibRuleAttrs::IpProto(_)
            | FibRuleAttrs::SportRange(_)
            | FibRuleAttrs::DportRange(_)
    )
}

/// The index of the interface that `ip route get` shows for an IP, or `None` if the lookup fails.
pub(super) fn interface_towards(socket: &mut NetlinkSocket, client: IpAddr) -> Option<u32> {
    let mut header = Rtmsg::new();
    header.rtm_family = family(client);
    header.rtm_dst_len = IpNet::from(client).prefix_len();
    let mut request = Request::new().op_getroute_do(&header);
    request.encode().push_dst(client);
    let mut reply = socket.request(&request).ok()?;
    let (_, route) = reply.recv_one().ok()?;
    route.get_oif().ok()
}

/// Sorted subnets that do not overlap.
pub(super) struct Subnets(Vec<IpNet>);

impl FromIterator<IpNet> for Subnets {
    fn from_iter<I: IntoIterator<Item = IpNet>>(subnets: I) -> Self {
        let mut subnets = IpNet::aggregate(&Vec::from_iter(subnets));
        subnets.sort_by_key(IpNet::network);
        Self(subnets)
    }
}

impl Subnets {
    pub(super) fn contains(&self, part: IpNet) -> bool {
        let index = self
            .0
            .partition_point(|subnet| subnet.broadcast() < part.network());
        self.0
            .get(index)
            .is_some_and(|subnet| subnet.contains(&part))
    }
}
