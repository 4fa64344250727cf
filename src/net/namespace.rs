//! The private network of `ferrolb standalone`: a node and a client, connected by a veth pair.
//!
//! ```text
//! node (this process)                      client (one thread)
//! eth0 169.254.1.1, fd00::1  <---------->  eth0 169.254.1.2, fd00::2
//! ```
//!
//! The node accepts connections to every address, as if kube-proxy forwarded them, but its kernel answers ARP only for
//! its own. So the client reaches a Service's address exactly while the speaker announces it.

use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use anyhow::Context as _;
use netlink_bindings::rt_addr::{self, Ifaddrmsg};
use netlink_bindings::rt_link::{self, Ifinfomsg};
use netlink_bindings::rt_route::{self, Rtmsg};
use netlink_bindings::traits::Pusher as _;
use nix::errno::Errno;
use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{getegid, geteuid};

use super::netlink::NetlinkSocket;
use super::{family, netlink_attribute};

/// Attributes from linux/veth.h, linux/if_link.h and linux/ip.h.
const VETH_INFO_PEER: u16 = 1;
const IPV4_DEVCONF_ARP_IGNORE: u16 = 19;
const IN6_ADDR_GEN_MODE_NONE: u8 = 1;
const IFA_F_NODAD: u8 = 2;

/// Index of the loopback interface in every namespace.
const LO: u32 = 1;

/// Index of `eth0` on both sides. High enough not to collide with interfaces that the kernel creates by itself (`sit0`).
const ETH0: u32 = 1000;

/// The client's side of the network.
#[derive(Debug)]
pub struct Client {
    namespace: File,
    /// Whether this process has its own user namespace too.
    pub user_namespace: bool,
}

impl Client {
    /// Moves the calling thread to the client's side.
    ///
    /// # Errors
    ///
    /// The kernel rejects the change of namespace.
    pub fn enter(&self) -> io::Result<()> {
        Ok(setns(&self.namespace, CloneFlags::CLONE_NEWNET)?)
    }
}

/// Creates the network and moves this process to the node's side. The process must have only one thread.
///
/// # Errors
///
/// The system does not let this user create namespaces.
pub fn create() -> anyhow::Result<Client> {
    let user_namespace = create_client_side()?;
    let namespace = File::open("/proc/self/ns/net")?;
    bring_up(LO)?;
    unshare(CloneFlags::CLONE_NEWNET)?;
    bring_up(LO)?;
    connect(&namespace).context("cannot connect the network namespaces")?;
    Ok(Client {
        namespace,
        user_namespace,
    })
}

/// Enters a new network namespace. Returns whether this needed a new user namespace.
fn create_client_side() -> anyhow::Result<bool> {
    match unshare(CloneFlags::CLONE_NEWNET) {
        // Without root, a user can create a network namespace only in a new user namespace.
        Err(Errno::EPERM) => {}
        result => return Ok(result.map(|()| false)?),
    }
    let (user, group) = (geteuid(), getegid());
    unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNET)?;
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/uid_map", format!("0 {user} 1"))?;
    fs::write("/proc/self/gid_map", format!("0 {group} 1"))?;
    Ok(true)
}

fn has_ipv6() -> bool {
    Path::new("/proc/net/if_inet6").exists()
}

/// Creates the veth pair and configures both ends. The thread starts and ends on the node's side.
fn connect(client: &File) -> anyhow::Result<()> {
    let node = File::open("/proc/self/ns/net")?;
    create_veth(client)?;
    setns(client, CloneFlags::CLONE_NEWNET)?;
    configure_client()?;
    setns(node, CloneFlags::CLONE_NEWNET)?;
    configure_node()
}

/// The addresses of one IP family.
struct Subnet {
    any: IpAddr,
    node: IpAddr,
    client: IpAddr,
    /// The prefix length of a single IP.
    host_length: u8,
}

fn subnets() -> impl Iterator<Item = Subnet> {
    let ipv4 = Subnet {
        any: [0_u8; 4].into(),
        node: [169, 254, 1, 1].into(),
        client: [169, 254, 1, 2].into(),
        host_length: 32,
    };
    let ipv6 = Subnet {
        any: [0_u16; 8].into(),
        node: [0xfd00, 0, 0, 0, 0, 0, 0, 1].into(),
        client: [0xfd00, 0, 0, 0, 0, 0, 0, 2].into(),
        host_length: 128,
    };
    [ipv4].into_iter().chain(has_ipv6().then_some(ipv6))
}

fn configure_client() -> anyhow::Result<()> {
    prepare_eth0()?;
    for subnet in subnets() {
        add_address(subnet.client, subnet.host_length - 2)?;
        add_route(subnet.any, 0, libc::RT_TABLE_MAIN, ETH0)?;
    }
    Ok(())
}

fn configure_node() -> anyhow::Result<()> {
    prepare_eth0()?;
    if has_ipv6() {
        // The speaker answers neighbour solicitations only on interfaces with a link-local address.
        add_address([0xfe80, 0, 0, 0, 0, 0, 0, 1].into(), 64)?;
    }
    for subnet in subnets() {
        add_address(subnet.node, subnet.host_length - 2)?;
        // The kernel reads this table first: the node accepts packets to every address except the client's.
        add_route(
            subnet.client,
            subnet.host_length,
            libc::RT_TABLE_LOCAL,
            ETH0,
        )?;
        add_route(subnet.any, 0, libc::RT_TABLE_LOCAL, LO)?;
    }
    Ok(())
}

fn link(index: u32) -> Ifinfomsg {
    let mut header = Ifinfomsg::new();
    header.ifi_index = index.cast_signed();
    header
}

fn create_veth(client: &File) -> anyhow::Result<()> {
    // The bindings have no type for the other end, which is a link message of its own.
    let header = link(ETH0);
    let peer = [
        header.as_slice(),
        &netlink_attribute(libc::IFLA_IFNAME, b"eth0\0"),
        &netlink_attribute(libc::IFLA_NET_NS_FD, &client.as_raw_fd().to_ne_bytes()),
    ];
    let data = netlink_attribute(
        libc::IFLA_INFO_DATA,
        &netlink_attribute(VETH_INFO_PEER, &peer.concat()),
    );
    let info = [netlink_attribute(libc::IFLA_INFO_KIND, b"veth\0"), data];
    let attributes = [
        netlink_attribute(libc::IFLA_IFNAME, b"eth0\0"),
        netlink_attribute(libc::IFLA_LINKINFO, &info.concat()),
    ];
    let mut request = rt_link::Request::new().set_create().op_newlink_do(&header);
    request.encode().as_vec_mut().extend(attributes.concat());
    Ok(NetlinkSocket::new().request(&request)?.recv_ack()?)
}

/// Sets the options of `eth0` and brings it up. Not with sysctls, because `/proc/sys` is read-only in containers.
fn prepare_eth0() -> anyhow::Result<()> {
    let mut request = rt_link::Request::new().op_setlink_do(&link(ETH0));
    // The speaker alone answers ARP for Services' addresses.
    let arp_ignore = netlink_attribute(IPV4_DEVCONF_ARP_IGNORE, &1_u32.to_ne_bytes());
    let options = request
        .encode()
        .nested_af_spec()
        .nested_inet()
        .push_conf(&arp_ignore)
        .end_nested();
    if has_ipv6() {
        // The kernel's own link-local address would be unusable for a second (duplicate address detection).
        options
            .nested_inet6()
            .push_addr_gen_mode(IN6_ADDR_GEN_MODE_NONE);
    } else {
        options.end_nested();
    }
    NetlinkSocket::new().request(&request)?.recv_ack()?;
    bring_up(ETH0)
}

fn bring_up(index: u32) -> anyhow::Result<()> {
    let mut header = link(index);
    header.ifi_flags = libc::IFF_UP.cast_unsigned();
    header.ifi_change = header.ifi_flags;
    let request = rt_link::Request::new().op_setlink_do(&header);
    Ok(NetlinkSocket::new().request(&request)?.recv_ack()?)
}

fn add_address(ip: IpAddr, prefix_length: u8) -> anyhow::Result<()> {
    let mut header = Ifaddrmsg::new();
    header.ifa_family = family(ip);
    header.ifa_prefixlen = prefix_length;
    header.ifa_flags = IFA_F_NODAD;
    header.ifa_index = ETH0;
    let mut request = rt_addr::Request::new().set_create().op_newaddr_do(&header);
    request.encode().push_local(ip).push_address(ip);
    Ok(NetlinkSocket::new().request(&request)?.recv_ack()?)
}

/// A route through the loopback interface makes its destinations local.
fn add_route(
    destination: IpAddr,
    prefix_length: u8,
    table: u8,
    interface: u32,
) -> anyhow::Result<()> {
    let mut header = Rtmsg::new();
    header.rtm_family = family(destination);
    header.rtm_dst_len = prefix_length;
    header.rtm_table = table;
    header.rtm_protocol = libc::RTPROT_STATIC;
    (header.rtm_type, header.rtm_scope) = match interface {
        LO => (libc::RTN_LOCAL, libc::RT_SCOPE_HOST),
        _ => (libc::RTN_UNICAST, libc::RT_SCOPE_UNIVERSE),
    };
    let mut request = rt_route::Request::new()
        .set_create()
        .op_newroute_do(&header);
    request.encode().push_dst(destination).push_oif(interface);
    Ok(NetlinkSocket::new().request(&request)?.recv_ack()?)
}
