//! The OPEN message that we send, and the negotiated session parameters.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use crate::bgp::Params;
use crate::bgp::rib_out;
use crate::bgp::wire::update::NextHopV6;
use crate::bgp::wire::{Capabilities, Context, Error, GracefulRestart, Open};
use crate::interface::InterfaceAddress;

/// Our end of the connection. Router ID and next hops depend on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Local {
    pub address: IpAddr,
    /// All addresses of the interface that has `address`.
    pub interface: Vec<InterfaceAddress>,
}

impl Local {
    /// Like MetalLB: the configured router ID, the local IPv4 address, the interface's IPv4 address, or an ID derived from the node name.
    fn router_id(&self, params: &Params) -> Ipv4Addr {
        params
            .router_id
            .or(self.ipv4())
            .unwrap_or(params.fallback_router_id)
    }

    pub(super) fn rib_session(&self, params: &Params, context: Context) -> rib_out::Session {
        rib_out::Session {
            context,
            my_asn: params.my_asn,
            // The peer can reach the session's IPv6 address, but possibly not the interface's IPv4 address.
            next_hop_v4: self.ipv4().filter(|_| !context.extended_next_hop),
            next_hop_v6: self.next_hop_v6(),
        }
    }

    /// RFC 2545 §2: a global address, with the link-local one if the session uses it. If there is no global address, the
    /// link-local one takes both places, as in FRR.
    fn next_hop_v6(&self) -> Option<NextHopV6> {
        let link_local = self.ipv6(Ipv6Addr::is_unicast_link_local);
        match self.ipv6(|address| !address.is_unicast_link_local()) {
            Some(global) => Some(NextHopV6 {
                global,
                link_local: link_local.filter(|address| self.address == *address),
            }),
            None => link_local.map(|address| NextHopV6 {
                global: address,
                link_local,
            }),
        }
    }

    /// The session's address or the first one of its interface.
    fn ipv4(&self) -> Option<Ipv4Addr> {
        let interface = self.others().map(|address| address.net.addr());
        std::iter::once(self.address)
            .chain(interface)
            .find_map(|address| match address {
                IpAddr::V4(address) => Some(address),
                IpAddr::V6(_) => None,
            })
    }

    /// The session's address or the one of its interface that is most likely to stay: an address that moves between nodes is often
    /// deprecated, has a /128 prefix, or is newer than the node's own.
    fn ipv6(&self, accept: impl Fn(&Ipv6Addr) -> bool) -> Option<Ipv6Addr> {
        let accept = |address| match address {
            IpAddr::V6(address) if accept(&address) => Some(address),
            IpAddr::V4(_) | IpAddr::V6(_) => None,
        };
        accept(self.address).or_else(|| {
            self.others()
                .rev()
                .filter(|address| accept(address.net.addr()).is_some())
                .min_by_key(|address| (!address.is_stable, address.net.prefix_len() == 128))
                .and_then(|address| accept(address.net.addr()))
        })
    }

    fn others(&self) -> impl DoubleEndedIterator<Item = &InterfaceAddress> {
        // Only a peer on this node gets a loopback address as the next hop. The node's IP would not work there: BIRD rejects a local IP
        // as a next hop, and Calico then installs the route as `unreachable`, which cuts the node's own processes off from the Service.
        let is_here = self.address.is_loopback();
        let interface = self.interface.iter();
        interface.filter(move |address| is_here || !address.net.addr().is_loopback())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Negotiated {
    /// The peer's BGP identifier.
    pub peer_identifier: Ipv4Addr,
    pub context: Context,
    /// 0 disables the timers.
    pub hold_time: Duration,
    pub keepalive_time: Duration,
    /// The peer keeps our routes if the connection ends without a NOTIFICATION (RFC 4724).
    pub graceful_restart: bool,
}

impl Negotiated {
    /// # Errors
    ///
    /// RFC 4271 §6.2: Bad Peer AS, Bad BGP Identifier.
    pub fn new(params: &Params, ours: &Open, theirs: &Open) -> Result<Self, Error> {
        let received = theirs.asn();
        let is_expected = match params.peer_asn {
            0 => received != params.my_asn,
            expected => received == expected,
        };
        if !is_expected {
            return Err(Error::PeerAs {
                received,
                expected: params.peer_asn,
            });
        }
        // RFC 6286 §2.2: only external peers may have the same identifier.
        if params.is_internal() && theirs.identifier == ours.identifier {
            return Err(Error::Identifier(theirs.identifier));
        }
        let hold_time = Duration::from_secs(ours.hold_time.min(theirs.hold_time).into());
        // RFC 4271 §4.4: at most a third of the hold time.
        let mut keepalive_time = hold_time / 3;
        if !params.keepalive_time.is_zero() {
            keepalive_time = keepalive_time.min(params.keepalive_time);
        }
        Ok(Self {
            peer_identifier: theirs.identifier,
            context: Context::negotiate(ours, theirs),
            hold_time,
            keepalive_time,
            graceful_restart: ours.capabilities.graceful_restart.is_some()
                && theirs.capabilities.graceful_restart.is_some(),
        })
    }
}

/// `restarted`: no session with this peer was established since the process started (RFC 4724 §4.1).
pub(super) fn our_open(params: &Params, local: &Local, restarted: bool) -> Open {
    let seconds = |time: Duration| u16::try_from(time.as_secs()).unwrap_or(u16::MAX);
    let capabilities = Capabilities {
        families: params.families().to_vec(),
        route_refresh: true,
        enhanced_route_refresh: true,
        extended_message: true,
        four_octet_as: Some(params.my_asn),
        extended_next_hop: params.peer_address.is_ipv6(),
        graceful_restart: params.graceful_restart.map(|time| GracefulRestart {
            restarted,
            time: seconds(time),
        }),
    };
    let hold_time = seconds(params.hold_time);
    Open::new(
        params.my_asn,
        hold_time,
        local.router_id(params),
        capabilities,
    )
}
