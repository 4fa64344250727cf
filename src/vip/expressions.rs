//! Encodes the parts of nftables rules. A rule is the concatenation of its matches and its action, as `nft --debug=netlink` shows them.

use std::ffi::CStr;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::net::{family, netlink_attribute};

/// One or more encoded expressions.
pub(super) type Expressions = Vec<u8>;

const REG_1: [u8; 4] = libc::NFT_REG_1.to_be_bytes();
const REG_2: [u8; 4] = libc::NFT_REG_2.to_be_bytes();
const REG_VERDICT: [u8; 4] = libc::NFT_REG_VERDICT.to_be_bytes();

/// `iifname NAME`
pub(super) fn arrives_on(interface: &str) -> Expressions {
    let mut name = interface.as_bytes().to_vec();
    name.resize(libc::IFNAMSIZ, 0);
    [
        meta(libc::NFT_META_IIFNAME),
        compare(libc::NFT_CMP_EQ, &name),
    ]
    .concat()
}

/// `ip saddr IP`
pub(super) fn source_is(ip: IpAddr) -> Expressions {
    [load_source(ip), compare(libc::NFT_CMP_EQ, &octets(ip))].concat()
}

/// `ip saddr != RANGE`
pub(super) fn source_is_outside(range: IpNet) -> Expressions {
    let mask = octets(range.netmask());
    let (length, zeros) = (length_of(&mask), vec![0; mask.len()]);
    let masked = expression(
        c"bitwise",
        &[&REG_1, &REG_1, &length, &data(&mask), &data(&zeros)],
    );
    let differs = compare(libc::NFT_CMP_NEQ, &octets(range.network()));
    [load_source(range.addr()), masked, differs].concat()
}

/// `ip daddr IP`
pub(super) fn destination_is(ip: IpAddr) -> Expressions {
    [load_destination(ip), compare(libc::NFT_CMP_EQ, &octets(ip))].concat()
}

/// `ip daddr @SET`, for a set with IPs of the same family as `like`.
pub(super) fn destination_is_in(set: &CStr, like: IpAddr) -> Expressions {
    let lookup = expression(c"lookup", &[set.to_bytes_with_nul(), &REG_1]);
    [load_destination(like), lookup].concat()
}

/// `meta l4proto NUMBER`
pub(super) fn protocol_is(number: i32) -> Expressions {
    let number = u8::try_from(number).unwrap_or_default();
    [
        meta(libc::NFT_META_L4PROTO),
        compare(libc::NFT_CMP_EQ, &[number]),
    ]
    .concat()
}

/// `tcp dport PORT`
pub(super) fn tcp_port_is(port: u16) -> Expressions {
    let port = port.to_be_bytes();
    let load = payload(libc::NFT_PAYLOAD_TRANSPORT_HEADER, 2, &port);
    [
        protocol_is(libc::IPPROTO_TCP),
        load,
        compare(libc::NFT_CMP_EQ, &port),
    ]
    .concat()
}

/// `dnat to IP:PORT`, or `dnat to IP`
pub(super) fn dnat_to(ip: IpAddr, port: Option<u16>) -> Expressions {
    let load = |register, value| expression(c"immediate", &[register, &data(value)]);
    let [kind, family] = [libc::NFT_NAT_DNAT, family(ip).into()].map(i32::to_be_bytes);
    let ip = octets(ip);
    match port.map(u16::to_be_bytes) {
        None => [
            load(&REG_1, &ip),
            expression(c"nat", &[&kind, &family, &REG_1]),
        ]
        .concat(),
        Some(port) => {
            let nat = expression(c"nat", &[&kind, &family, &REG_1, &[], &REG_2]);
            let load_port = expression(c"immediate", &[&REG_2, &data(&port)]);
            [load(&REG_1, &ip), load_port, nat].concat()
        }
    }
}

/// `reject with tcp reset`
pub(super) fn reset() -> Expressions {
    let reject = expression(c"reject", &[&libc::NFT_REJECT_TCP_RST.to_be_bytes()]);
    [protocol_is(libc::IPPROTO_TCP), reject].concat()
}

/// `reject`, with the ICMP error "port unreachable" of the family of `like`.
pub(super) fn reject(like: IpAddr) -> Expressions {
    let code = if like.is_ipv4() { 3 } else { 4 };
    expression(
        c"reject",
        &[&libc::NFT_REJECT_ICMP_UNREACH.to_be_bytes(), &[code]],
    )
}

/// `drop`
pub(super) fn drop_packet() -> Expressions {
    /// linux/netfilter/nf_tables.h: `NFTA_DATA_VERDICT`.
    const DATA_VERDICT: u16 = 2;

    let mut verdict = Vec::new();
    push(
        &mut verdict,
        DATA_VERDICT,
        &data(&libc::NF_DROP.to_be_bytes()),
    );
    expression(c"immediate", &[&REG_VERDICT, &verdict])
}

/// `notrack`
pub(super) fn no_tracking() -> Expressions {
    expression(c"notrack", &[])
}

pub(super) fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().into(),
        IpAddr::V6(ip) => ip.octets().into(),
    }
}

/// Appends a netlink attribute.
pub(super) fn push(to: &mut Vec<u8>, number: u16, value: &[u8]) {
    // The bindings pad an attribute only when they add the next one.
    netlink_bindings::utils::align(to);
    to.extend(netlink_attribute(number, value));
}

/// linux/netfilter/nf_tables.h numbers the attributes of each expression from 1 on. Empty ones are left out.
fn expression(name: &CStr, attributes: &[&[u8]]) -> Expressions {
    let (mut list, mut content, mut element) = (Vec::new(), Vec::new(), Vec::new());
    for (number, value) in (1..).zip(attributes).filter(|(_, value)| !value.is_empty()) {
        push(&mut content, number, value);
    }
    push(&mut element, 1, name.to_bytes_with_nul());
    push(&mut element, 2, &content);
    push(&mut list, 1, &element);
    list
}

/// A nested attribute with one value.
fn data(value: &[u8]) -> Vec<u8> {
    let mut data = Vec::new();
    push(&mut data, 1, value);
    data
}

fn length_of(value: &[u8]) -> [u8; 4] {
    u32::try_from(value.len()).unwrap_or_default().to_be_bytes()
}

/// Loads something that the kernel knows about the packet.
fn meta(key: i32) -> Expressions {
    expression(c"meta", &[&REG_1, &key.to_be_bytes()])
}

/// Loads as many bytes of the packet as `like` has.
fn payload(header: i32, offset: u32, like: &[u8]) -> Expressions {
    let (header, offset) = (header.to_be_bytes(), offset.to_be_bytes());
    expression(c"payload", &[&REG_1, &header, &offset, &length_of(like)])
}

fn load_source(like: IpAddr) -> Expressions {
    let offset = if like.is_ipv4() { 12 } else { 8 };
    payload(libc::NFT_PAYLOAD_NETWORK_HEADER, offset, &octets(like))
}

fn load_destination(like: IpAddr) -> Expressions {
    let offset = if like.is_ipv4() { 16 } else { 24 };
    payload(libc::NFT_PAYLOAD_NETWORK_HEADER, offset, &octets(like))
}

/// Compares what was loaded last.
fn compare(operator: i32, value: &[u8]) -> Expressions {
    expression(c"cmp", &[&REG_1, &operator.to_be_bytes(), &data(value)])
}
