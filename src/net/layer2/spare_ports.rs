//! Finds the interfaces on which the kernel drops all IPv4 packets, for the monitor. [`ferrolb_protocols::layer2::spare_ports`] decides what
//! follows from that.
//!
//! On an interface without an IPv4 address, loose reverse path filtering is as strict as strict filtering (Linux's
//! `__fib_validate_source`): a packet passes only if the route to its source uses that interface.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::time::Instant;

use ferrolb_protocols::interface::Interface;
use netlink_bindings::rt_route::{self, Rtmsg};

use super::monitor::RECHECK;
use crate::net::netlink::NetlinkSocket;
use crate::net::return_path::read_reverse_path_filter;
use crate::net::sys::family;

/// The most routes to read from a kernel that does not filter them. With more, the interface may have a route.
const MAX_ROUTES: usize = 2000;

/// The result of a search for the routes of an interface.
#[derive(Debug, Clone, Copy)]
struct RouteSearch {
    may_have_route: bool,
    began_at: Instant,
}

/// The last search for each interface that has a reverse path filter and no address, by its index.
///
/// A search is repeated only after [`RECHECK`]. The kernel walks through all its routes for it, which would delay the reaction to a lost
/// link. The monitor can wake just before a search is due and then sleep as long again, so a new route takes up to twice that time.
#[derive(Debug, Default)]
pub(super) struct SparePorts(BTreeMap<u32, RouteSearch>);

impl SparePorts {
    /// Sets [`Interface::drops_ipv4`].
    pub(super) fn mark(&mut self, interfaces: &mut [Interface]) {
        let before = std::mem::take(&mut self.0);
        let candidates = interfaces
            .iter_mut()
            .filter(|interface| interface.may_be_spare_port());
        for interface in candidates {
            let last = before.get(&interface.index).copied();
            // The last result stays after an error. A lack of file descriptors must not start gratuitous ARP on a spare port.
            if let Some(search) = examine(interface, last).unwrap_or(last) {
                interface.drops_ipv4 = !search.may_have_route;
                self.0.insert(interface.index, search);
            }
        }
    }
}

/// Returns `None` for an interface without a reverse path filter.
fn examine(interface: &Interface, last: Option<RouteSearch>) -> io::Result<Option<RouteSearch>> {
    if read_reverse_path_filter(&interface.name)? == 0 {
        return Ok(None);
    }
    if last.is_some_and(|search| search.began_at.elapsed() < RECHECK) {
        return Ok(last);
    }
    Ok(Some(RouteSearch {
        began_at: Instant::now(),
        may_have_route: may_have_route(NetlinkSocket::with_filtered_dumps(), interface.index)?,
    }))
}

/// Whether an IPv4 route in any table may use the interface.
fn may_have_route(mut netlink: NetlinkSocket, interface: u32) -> io::Result<bool> {
    let mut header = Rtmsg::new();
    header.rtm_family = family(Ipv4Addr::UNSPECIFIED.into());
    let mut request = rt_route::Request::new().op_getroute_dump(&header);
    request.encode().push_oif(interface);
    let mut routes = netlink.request(&request)?;
    for _ in 0..MAX_ROUTES {
        let Some(route) = routes.recv() else {
            return Ok(false);
        };
        let (header, route) = route?;
        // A route with several next hops names no single interface. Neither does a blackhole, which is not a unicast route.
        let is_unicast = header.rtm_type == libc::RTN_UNICAST;
        if route.get_oif().map_or(is_unicast, |used| used == interface) {
            return Ok(true);
        }
    }
    Ok(true)
}
