//! The sockets that receive BFD packets.
//!
//! MetalLB's FRR manifest starts a bfdd in the speaker's Pod, which occupies the ports. A raw socket then gets a copy of each
//! packet; it needs CAP_NET_RAW, which the manifests grant.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use nix::net::if_::if_nametoindex;
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrStorage, cmsg_space, recvmsg, setsockopt, sockopt,
};
use socket2::{Domain, Protocol, Socket, Type};

use crate::net::filter;

/// The most datagrams to read from a port at a time, so that a flood does not delay the timers.
const MAX_DATAGRAMS: usize = 2048;

/// Large enough that no packet is lost while this process is stalled.
const RECEIVE_BUFFER: usize = 1 << 20;

/// The wildcard address of the same family.
pub(super) const fn any(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    }
}

/// What a listener is bound to. A socket receives only the packets of its own VRF.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Binding {
    pub(super) address: SocketAddr,
    pub(super) vrf: Option<Arc<str>>,
}

impl Binding {
    fn vrf_index(&self) -> Option<u32> {
        if_nametoindex(self.vrf.as_deref()?).ok()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Datagram {
    /// The port and the VRF on which the datagram was received.
    pub(super) port: u16,
    pub(super) vrf: Option<Arc<str>>,
    pub(super) payload: Vec<u8>,
    pub(super) source: SocketAddr,
    pub(super) destination: IpAddr,
    /// The index of the receiving interface.
    pub(super) interface: u32,
    pub(super) ttl: u8,
}

#[derive(Debug)]
pub(super) struct Listener {
    pub(super) socket: Socket,
    /// Received packets begin with the IP header (IPv4) or the UDP header (IPv6).
    raw: bool,
    /// A VRF that is created again gets another index, and needs a new socket.
    vrf_index: Option<u32>,
}

impl Listener {
    /// `others` are this process's listeners on the same port in other VRFs.
    fn open<'a>(binding: &Binding, others: impl Iterator<Item = &'a Self>) -> io::Result<Self> {
        let (address, vrf_index) = (binding.address, binding.vrf_index());
        let mut socket = open_socket(binding, Type::DGRAM)?;
        // Set `SO_REUSEADDR` only if this process has other listeners on the port. If every socket had it, a bfdd that is bound to the port
        // would go unnoticed and lose its packets.
        for other in others.filter(|other| !other.raw) {
            other.socket.set_reuse_address(true)?;
            socket.set_reuse_address(true)?;
        }
        if address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        let raw = match socket.bind(&address.into()) {
            Ok(()) => false,
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => true,
            Err(error) => return Err(error),
        };
        if raw {
            socket = open_socket(binding, Type::RAW)?;
            socket.attach_filter(&filter::datagrams(address.port(), address.is_ipv6()))?;
        }
        let _ = socket.set_recv_buffer_size(RECEIVE_BUFFER);
        Ok(Self {
            socket,
            raw,
            vrf_index,
        })
    }

    /// `Ok(None)`: the datagram is malformed.
    pub(super) fn receive(&self, binding: &Binding) -> io::Result<Option<Datagram>> {
        let mut buffer = [0; 2048];
        let mut control = [0; 128];
        assert!(control.len() >= cmsg_space::<libc::in6_pktinfo>() + cmsg_space::<libc::c_int>());
        let mut parts = [IoSliceMut::new(&mut buffer)];
        let message = recvmsg::<SockaddrStorage>(
            self.socket.as_raw_fd(),
            &mut parts,
            Some(&mut control),
            MsgFlags::MSG_DONTWAIT,
        )?;
        let (mut ttl, mut destination, mut interface) = (None, None, None);
        for header in message.cmsgs()? {
            match header {
                ControlMessageOwned::Ipv4Ttl(value) | ControlMessageOwned::Ipv6HopLimit(value) => {
                    ttl = u8::try_from(value).ok();
                }
                ControlMessageOwned::Ipv4PacketInfo(info) => {
                    let address = Ipv4Addr::from(info.ipi_addr.s_addr.to_ne_bytes());
                    destination = Some(address.into());
                    interface = u32::try_from(info.ipi_ifindex).ok();
                }
                ControlMessageOwned::Ipv6PacketInfo(info) => {
                    destination = Some(Ipv6Addr::from(info.ipi6_addr.s6_addr).into());
                    interface = Some(info.ipi6_ifindex);
                }
                _ => {}
            }
        }
        let source = message.address.as_ref().and_then(|address| {
            let v4 = address
                .as_sockaddr_in()
                .map(|v4| SocketAddr::V4((*v4).into()));
            v4.or_else(|| Some(SocketAddr::V6((*address.as_sockaddr_in6()?).into())))
        });
        let length = message.bytes;
        let received = buffer.get(..length).unwrap_or_default();
        let datagram = || {
            let source = source?;
            let headers = match (self.raw, source) {
                (false, _) => 0,
                (true, SocketAddr::V4(_)) => usize::from(received.first()? & 0x0f) * 4 + 8,
                (true, SocketAddr::V6(_)) => 8,
            };
            Some(Datagram {
                port: binding.address.port(),
                vrf: binding.vrf.clone(),
                payload: received.get(headers..)?.to_vec(),
                source,
                destination: destination?,
                interface: interface?,
                ttl: ttl?,
            })
        };
        Ok(datagram())
    }
}

fn open_socket(binding: &Binding, kind: Type) -> io::Result<Socket> {
    let address = binding.address;
    let kind = kind.nonblocking().cloexec();
    let socket = Socket::new(Domain::for_address(address), kind, Some(Protocol::UDP))?;
    if let Some(vrf) = &binding.vrf {
        socket.bind_device(Some(vrf.as_bytes()))?;
    }
    if address.is_ipv6() {
        setsockopt(&socket, sockopt::Ipv6RecvHopLimit, &true)?;
        setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
    } else {
        setsockopt(&socket, sockopt::Ipv4RecvTtl, &true)?;
        setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?;
    }
    Ok(socket)
}

#[derive(Debug, Default)]
pub(super) struct Listeners {
    pub(super) open: BTreeMap<Binding, Listener>,
    /// The errors that were logged.
    pub(super) failed: BTreeMap<Binding, String>,
}

impl Listeners {
    /// Opens and closes ports as needed.
    pub(super) fn update(&mut self, wanted: &BTreeSet<Binding>) {
        self.open.retain(|binding, listener| {
            wanted.contains(binding) && listener.vrf_index == binding.vrf_index()
        });
        self.failed.retain(|binding, _| wanted.contains(binding));
        for binding in wanted {
            if self.open.contains_key(binding) {
                continue;
            }
            let (port, vrf) = (binding.address.port(), binding.vrf.as_deref());
            let others = self
                .open
                .iter()
                .filter(|(other, _)| other.address == binding.address);
            match Listener::open(binding, others.map(|(_, listener)| listener)) {
                Ok(listener) => {
                    if listener.raw {
                        tracing::warn!(
                            event = "bfdPortShared",
                            port,
                            "BFD port in use by another program, receiving through a raw socket"
                        );
                    }
                    self.open.insert(binding.clone(), listener);
                    self.failed.remove(binding);
                }
                Err(error) => {
                    let error = error.to_string();
                    if self.failed.get(binding) != Some(&error) {
                        tracing::error!(op = "bfdListen", port, vrf, error, "cannot open BFD port");
                        self.failed.insert(binding.clone(), error);
                    }
                }
            }
        }
    }

    /// Reads at most [`MAX_DATAGRAMS`] from each port. `None` stands for a malformed one.
    pub(super) fn receive(&self) -> Vec<Option<Datagram>> {
        let ports = self.open.iter().flat_map(|(binding, listener)| {
            let received = std::iter::from_fn(|| listener.receive(binding).ok());
            received.take(MAX_DATAGRAMS)
        });
        ports.collect()
    }
}
