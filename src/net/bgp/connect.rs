//! Establishes the TCP connection to a peer.
//!
//! The TTL is the kernel's default, 64, as in MetalLB's native mode: an external peer several hops away is reached without
//! `ebgp-multihop` too. It is 255 with `ebgp-multihop` and with GTSM.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use ferrolb_protocols::bgp::session::Local;
use ferrolb_protocols::bgp::{Cause, Params, SessionError};
use ferrolb_protocols::interface::{Interface, InterfaceAddress};
use nix::net::if_::if_nametoindex;
use nix::unistd::gettid;
use procfs::FromReadSI as _;
use procfs::net::{TcpNetEntries, TcpState};
use socket2::{Domain, Protocol, SockAddr, SockAddrStorage, Socket, Type};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::spawn_blocking;

use crate::net::interfaces;
use crate::net::return_path::route_in;
use crate::net::sys::set_option;

const MAX_TTL: u8 = 255;

/// RFC 4271 appendix E: IP precedence "internetwork control".
const INTERNETWORK_CONTROL: u32 = 0xc0;

/// linux/tcp.h, since Linux 6.15: the longest time between two retransmissions, 120 s by default.
const TCP_RTO_MAX_MS: libc::c_int = 44;

/// A router that has restarted without closing the connection answers the next packet with a reset.
const LONGEST_RETRANSMISSION: libc::c_int = 10_000;

const MAX_PASSWORD: usize = libc::TCP_MD5SIG_MAXKEYLEN;

/// `address` is that of the peer. Cancel safe: dropping it closes the socket.
pub(super) async fn connect(
    params: &Params,
    address: IpAddr,
) -> anyhow::Result<(TcpStream, Local)> {
    let peer = with_scope(address, params.peer_port, params)?;
    let socket = socket(params, peer)?;
    let connected = TcpSocket::from_std_stream(socket.into())
        .connect(peer)
        .await;
    let stream = connected.map_err(|error| {
        let cause = match error.kind() {
            io::ErrorKind::ConnectionRefused => Cause::Refused,
            // The router has closed the connection before this process learned that it was established.
            io::ErrorKind::ConnectionReset => Cause::UnknownNeighbor,
            io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable => {
                Cause::Unreachable
            }
            _ => Cause::Other,
        };
        SessionError::new(cause, format!("cannot connect to {peer}: {error}"))
    })?;
    let local = stream.local_addr()?;
    let interface = addresses(local, params.vrf.clone())
        .await
        .unwrap_or_default();
    let address = local.ip();
    Ok((stream, Local { address, interface }))
}

/// The addresses of the interface that this end of a connection belongs to.
pub(super) async fn addresses(
    local: SocketAddr,
    vrf: Option<Arc<str>>,
) -> anyhow::Result<Vec<InterfaceAddress>> {
    let all = spawn_blocking(move || match local {
        // Several interfaces may have the same link-local address. It also selects the VRF.
        SocketAddr::V6(local) if local.scope_id() != 0 => interfaces::list(),
        _ => interfaces::list_in(vrf.as_deref()),
    });
    let is_local = |interface: &Interface| match local {
        SocketAddr::V6(local) if local.scope_id() != 0 => interface.index == local.scope_id(),
        _ => interface
            .addresses
            .iter()
            .any(|own| own.net.addr() == local.ip()),
    };
    // The kernel may take long to reply while it creates or deletes interfaces.
    let interface = all.await??.into_iter().find(is_local);
    let interface = interface.with_context(|| format!("no interface has {}", local.ip()))?;
    Ok(interface.addresses)
}

/// How this node reaches a router that does not accept its connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    pub text: String,
    pub source: Option<IpAddr>,
    /// Whether another BGP daemon on this node has a session with the router.
    pub has_other_daemon: bool,
}

impl Origin {
    /// Looks up how this node reaches `peer`. This call blocks.
    pub fn find(peer: IpAddr, source: Option<IpAddr>, vrf: Option<&str>) -> Option<Self> {
        let is_link_local = matches!(peer, IpAddr::V6(ip) if ip.is_unicast_link_local());
        if peer.is_loopback() || peer.is_unspecified() || is_link_local {
            return None;
        }
        let vrf = vrf.map(if_nametoindex).transpose().ok()?;
        let Ok(route) = route_in(vrf, peer) else {
            return Some(Self {
                text: "the node has no route to it".to_owned(),
                source,
                has_other_daemon: false,
            });
        };
        let source = source.or(route.source)?;
        let mut text = format!("the node connects from {source}");
        if let Some(gateway) = route.gateway {
            let interface = route.interface;
            text += &format!(
                " through the gateway {gateway} on {interface}, so check that route and the one back"
            );
        }
        // The kernel's list of sockets does not show their VRF, so a session of this speaker in another VRF would look the same.
        let has_other_daemon = vrf.is_none() && has_bgp_listener() && has_session(source, peer);
        if has_other_daemon {
            text += "; another BGP program on the node has a session with it, and a router accepts only one from an address";
        }
        Some(Self {
            text,
            source: Some(source),
            has_other_daemon,
        })
    }

    pub(super) fn add_to(&self, error: &mut SessionError) {
        error.text = format!("{}; {}", error.text, self.text);
        error.source = error.source.or(self.source);
        if self.has_other_daemon {
            error.cause = Cause::OtherDaemon;
        }
    }
}

/// The TCP socket tables of this thread's network namespace. `/proc/thread-self` would need Linux 3.17.
fn tcp_tables() -> [String; 2] {
    ["tcp", "tcp6"].map(|table| format!("/proc/self/task/{}/net/{table}", gettid()))
}

/// Whether a daemon on this node, such as Calico's, listens on port 179. FerroLB never does.
fn has_bgp_listener() -> bool {
    tcp_tables().iter().any(|path| {
        let table = File::open(path).map(BufReader::new);
        let sockets = table
            .into_iter()
            .flat_map(BufRead::lines)
            .map_while(Result::ok);
        // The kernel lists listening sockets first, before what may be many thousands of connections.
        let mut listeners = sockets
            .skip(1)
            .take_while(|line| line.contains(":0000 0A "));
        listeners.any(|line| line.contains(":00B3 "))
    })
}

/// Whether there is a BGP connection between these addresses.
fn has_session(source: IpAddr, peer: IpAddr) -> bool {
    let read = |path| TcpNetEntries::from_file(path, procfs::current_system_info());
    let mut sockets = tcp_tables()
        .into_iter()
        .flat_map(read)
        .flat_map(|table| table.0);
    sockets.any(|socket| {
        let ends = [socket.local_address, socket.remote_address];
        socket.state == TcpState::Established
            && ends.map(|end| end.ip().to_canonical()) == [source, peer]
            && ends.iter().any(|end| end.port() == 179)
    })
}

/// Adds the interface to a link-local address.
fn with_scope(address: IpAddr, port: u16, params: &Params) -> anyhow::Result<SocketAddr> {
    match address {
        IpAddr::V6(ip) if ip.is_unicast_link_local() => {
            let name = params
                .interface
                .as_deref()
                .with_context(|| format!("link-local address {ip} needs an interface"))?;
            let index =
                if_nametoindex(name).with_context(|| format!("interface {name} not found"))?;
            Ok(SocketAddrV6::new(ip, port, 0, index).into())
        }
        _ => Ok(SocketAddr::new(address, port)),
    }
}

fn socket(params: &Params, peer: SocketAddr) -> anyhow::Result<Socket> {
    let kind = Type::STREAM.nonblocking().cloexec();
    let socket = Socket::new(Domain::for_address(peer), kind, Some(Protocol::TCP))?;
    if let Some(vrf) = &params.vrf {
        socket
            .bind_device(Some(vrf.as_bytes()))
            .map_err(|error| match error.raw_os_error() {
                Some(libc::ENODEV) => SessionError::new(
                    Cause::NoVrf,
                    format!("VRF {vrf} does not exist on this node"),
                ),
                _ => SessionError::new(Cause::Other, format!("cannot use VRF {vrf}: {error}")),
            })?;
    }
    socket.set_tcp_nodelay(true)?;
    if params.ebgp_multihop || params.ttl_security.is_some() {
        match peer {
            SocketAddr::V4(_) => socket.set_ttl_v4(MAX_TTL.into())?,
            SocketAddr::V6(_) => socket.set_unicast_hops_v6(MAX_TTL.into())?,
        }
    }
    // These fail on some kernels, and the session works without them.
    let _ = set_option(
        &socket,
        libc::IPPROTO_TCP,
        TCP_RTO_MAX_MS,
        &LONGEST_RETRANSMISSION,
    );
    let _ = match peer {
        SocketAddr::V4(_) => socket.set_tos_v4(INTERNETWORK_CONTROL),
        SocketAddr::V6(_) => socket.set_tclass_v6(INTERNETWORK_CONTROL),
    };
    if let Some(hops) = params.ttl_security {
        let ttl = MAX_TTL.saturating_sub(hops.saturating_sub(1));
        // The kernel drops packets with a lower TTL (RFC 5082 §3).
        let (level, name) = match peer {
            SocketAddr::V4(_) => (libc::IPPROTO_IP, libc::IP_MINTTL),
            SocketAddr::V6(_) => (libc::IPPROTO_IPV6, libc::IPV6_MINHOPCOUNT),
        };
        set_option(&socket, level, name, &libc::c_int::from(ttl))
            .context("cannot enable TTL security")?;
    }
    let password = params.password.0.as_bytes();
    if !password.is_empty() {
        let length = password.len();
        ensure!(
            length <= MAX_PASSWORD,
            "password has {length} bytes, TCP MD5 allows {MAX_PASSWORD}"
        );
        set_md5_password(&socket, peer, password).map_err(|error| {
            SessionError::new(Cause::NoTcpMd5, format!("cannot enable TCP MD5: {error}"))
        })?;
    }
    if let Some(source) = params.source_address {
        if source.is_ipv4() != peer.is_ipv4() {
            bail!("source-address {source} has another address family than the peer");
        }
        socket
            .bind(&with_scope(source, 0, params)?.into())
            .map_err(|error| {
                SessionError::new(
                    Cause::SourceAddress,
                    format!("cannot use source-address {source}: {error}"),
                )
            })?;
    }
    Ok(socket)
}

/// `struct tcp_md5sig` of `linux/tcp.h`.
#[repr(C)]
struct TcpMd5Sig {
    address: SockAddrStorage,
    flags: u8,
    prefix_length: u8,
    key_length: u16,
    interface: libc::c_int,
    key: [u8; MAX_PASSWORD],
}

/// Enables TCP MD5 signatures (RFC 2385).
pub(super) fn set_md5_password(
    socket: &Socket,
    peer: SocketAddr,
    password: &[u8],
) -> io::Result<()> {
    let mut key = [0; MAX_PASSWORD];
    key[..password.len()].copy_from_slice(password);
    let option = TcpMd5Sig {
        address: SockAddr::from(peer).as_storage(),
        flags: 0,
        prefix_length: 0,
        key_length: u16::try_from(password.len()).map_err(io::Error::other)?,
        interface: 0,
        key,
    };
    set_option(socket, libc::IPPROTO_TCP, libc::TCP_MD5SIG, &option)
}
