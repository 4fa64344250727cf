//! Encodes the parts of nftables rules. A rule is the concatenation of its matches and its action, as `nft --debug=netlink` shows them.

use std::ffi::CStr;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;

use crate::net::{family, netlink_attribute};

/// One or more encoded expressions.
pub(crate) type Expressions = Vec<u8>;

const REG_1: [u8; 4] = libc::NFT_REG_1.to_be_bytes();
const REG_2: [u8; 4] = libc::NFT_REG_2.to_be_bytes();
const REG_VERDICT: [u8; 4] = libc::NFT_REG_VERDICT.to_be_bytes();

/// `iifname NAME`
pub(crate) fn arrives_on(interface: &str) -> Expressions {
    let mut name = interface.as_bytes().to_vec();
    name.resize(libc::IFNAMSIZ, 0);
    [
        meta(libc::NFT_META_IIFNAME),
        compare(libc::NFT_CMP_EQ, &name),
    ]
    .concat()
}

/// `ip saddr IP`
pub(crate) fn source_is(ip: IpAddr) -> Expressions {
    [load_source(ip), compare(libc::NFT_CMP_EQ, &octets(ip))].concat()
}

/// `ip saddr != RANGE`
pub(crate) fn source_is_outside(range: IpNet) -> Expressions {
    let masked = bitwise(&octets(range.netmask()), &[]);
    let differs = compare(libc::NFT_CMP_NEQ, &octets(range.network()));
    [load_source(range.addr()), masked, differs].concat()
}

/// `ip daddr IP`
pub(crate) fn destination_is(ip: IpAddr) -> Expressions {
    [load_destination(ip), compare(libc::NFT_CMP_EQ, &octets(ip))].concat()
}

/// `ip daddr @SET`, for a set with IPs of the same family as `like`.
pub(crate) fn destination_is_in(set: &CStr, like: IpAddr) -> Expressions {
    [load_destination(like), is_in(set)].concat()
}

/// `meta l4proto NUMBER`
pub(crate) fn protocol_is(number: i32) -> Expressions {
    let number = u8::try_from(number).unwrap_or_default();
    [
        meta(libc::NFT_META_L4PROTO),
        compare(libc::NFT_CMP_EQ, &[number]),
    ]
    .concat()
}

/// `tcp dport PORT`
pub(crate) fn tcp_port_is(port: u16) -> Expressions {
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
pub(crate) fn dnat_to(ip: IpAddr, port: Option<u16>) -> Expressions {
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
pub(crate) fn reset() -> Expressions {
    let reject = expression(c"reject", &[&libc::NFT_REJECT_TCP_RST.to_be_bytes()]);
    [protocol_is(libc::IPPROTO_TCP), reject].concat()
}

/// `reject`, with the ICMP error "port unreachable" of the family of `like`.
pub(crate) fn reject(like: IpAddr) -> Expressions {
    let code = if like.is_ipv4() { 3 } else { 4 };
    expression(
        c"reject",
        &[&libc::NFT_REJECT_ICMP_UNREACH.to_be_bytes(), &[code]],
    )
}

/// `ip daddr != @SET`
pub(crate) fn destination_is_not_in(set: &CStr, like: IpAddr) -> Expressions {
    [load_destination(like), is_not_in(set)].concat()
}

/// `iif @SET`
pub(crate) fn interface_is_in(set: &CStr) -> Expressions {
    [meta(libc::NFT_META_IIF), is_in(set)].concat()
}

/// `ip daddr . iif @SET`
pub(crate) fn destination_and_interface_are_in(set: &CStr, like: IpAddr) -> Expressions {
    [load_destination_and_interface(like), is_in(set)].concat()
}

/// `ip daddr . iif != @SET`
pub(crate) fn destination_and_interface_are_not_in(set: &CStr, like: IpAddr) -> Expressions {
    [load_destination_and_interface(like), is_not_in(set)].concat()
}

/// `dup to ip daddr map @ADDRESSES device ip daddr map @DEVICES`
pub(crate) fn duplicate_by_destination(
    addresses: &CStr,
    devices: &CStr,
    like: IpAddr,
) -> Expressions {
    [
        load_destination(like),
        expression(c"lookup", &[devices.to_bytes_with_nul(), &REG_1, &REG_2]),
        load_destination(like),
        expression(c"lookup", &[addresses.to_bytes_with_nul(), &REG_1, &REG_1]),
        expression(c"dup", &[&REG_1, &REG_2]),
    ]
    .concat()
}

/// `dup to ip daddr . iif map @MAP device iif`
pub(crate) fn duplicate_by(map: &CStr, like: IpAddr) -> Expressions {
    [
        load_destination_and_interface(like),
        expression(c"lookup", &[map.to_bytes_with_nul(), &REG_1, &REG_1]),
        expression(c"meta", &[&REG_2, &libc::NFT_META_IIF.to_be_bytes()]),
        expression(c"dup", &[&REG_1, &REG_2]),
    ]
    .concat()
}

/// `update @SET { ip daddr timeout TIMEOUT }`
pub(crate) fn record_destination_in(set: &CStr, timeout: Duration, like: IpAddr) -> Expressions {
    let update = libc::NFT_DYNSET_OP_UPDATE.to_be_bytes();
    let timeout = super::milliseconds(timeout);
    let attributes: [&[u8]; 6] = [set.to_bytes_with_nul(), &[], &update, &REG_1, &[], &timeout];
    [load_destination(like), expression(c"dynset", &attributes)].concat()
}

/// The bits of `ct state`, from linux/netfilter/nf_conntrack_common.h.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ConntrackState {
    Invalid = 1,
    New = 8,
}

/// `ct state STATE`
pub(crate) fn state_is(state: ConntrackState) -> Expressions {
    [
        expression(c"ct", &[&REG_1, &libc::NFT_CT_STATE.to_be_bytes()]),
        bitwise(&(state as u32).to_ne_bytes(), &[]),
        compare(libc::NFT_CMP_NEQ, &[0; 4]),
    ]
    .concat()
}

/// `tcp flags & MASK != VALUE`
pub(crate) fn tcp_flags_are_not(mask: u8, value: u8) -> Expressions {
    [
        protocol_is(libc::IPPROTO_TCP),
        payload(libc::NFT_PAYLOAD_TRANSPORT_HEADER, 13, &[mask]),
        bitwise(&[mask], &[]),
        compare(libc::NFT_CMP_NEQ, &[value]),
    ]
    .concat()
}

/// `tcp flags == VALUE`
pub(crate) fn tcp_flags_are(value: u8) -> Expressions {
    [
        protocol_is(libc::IPPROTO_TCP),
        payload(libc::NFT_PAYLOAD_TRANSPORT_HEADER, 13, &[value]),
        compare(libc::NFT_CMP_EQ, &[value]),
    ]
    .concat()
}

/// `tcp sequence & ~BITS == 0 tcp ackseq & ~BITS == 0`, for a packet that is known to be TCP.
pub(crate) fn tcp_numbers_have_only(bits: u32) -> Expressions {
    let mask = (!bits).to_be_bytes();
    let matches = [4, 8].map(|offset| {
        [
            payload(libc::NFT_PAYLOAD_TRANSPORT_HEADER, offset, &mask),
            bitwise(&mask, &[]),
            compare(libc::NFT_CMP_EQ, &[0; 4]),
        ]
        .concat()
    });
    matches.concat()
}

/// `icmp type NUMBER`, or `icmpv6 type NUMBER`
pub(crate) fn icmp_type_is(number: u8, like: IpAddr) -> Expressions {
    let protocol = match like {
        IpAddr::V4(_) => libc::IPPROTO_ICMP,
        IpAddr::V6(_) => libc::IPPROTO_ICMPV6,
    };
    [
        protocol_is(protocol),
        payload(libc::NFT_PAYLOAD_TRANSPORT_HEADER, 0, &[number]),
        compare(libc::NFT_CMP_EQ, &[number]),
    ]
    .concat()
}

/// `ip ttl > LIMIT`
pub(crate) fn ttl_is_above(limit: u8, like: IpAddr) -> Expressions {
    [load_ttl(like), compare(libc::NFT_CMP_GT, &[limit])].concat()
}

/// `ip ttl < LIMIT`
pub(crate) fn ttl_is_below(limit: u8, like: IpAddr) -> Expressions {
    [load_ttl(like), compare(libc::NFT_CMP_LT, &[limit])].concat()
}

/// `ip ttl set VALUE`
pub(crate) fn set_ttl(value: u8, like: IpAddr) -> Expressions {
    let [header, offset] = [
        libc::NFT_PAYLOAD_NETWORK_HEADER.cast_unsigned(),
        ttl_offset(like),
    ]
    .map(u32::to_be_bytes);
    if like.is_ipv6() {
        let write = expression(
            c"payload",
            &[&[], &header, &offset, &length_of(&[value]), &REG_1],
        );
        return [expression(c"immediate", &[&REG_1, &data(&[value])]), write].concat();
    }
    // The kernel corrects the header's checksum only for whole 16-bit words, so the protocol is written too.
    let word = [value, 0];
    let checksum = libc::NFT_PAYLOAD_CSUM_INET.to_be_bytes();
    let checksum_offset = 10_u32.to_be_bytes();
    [
        payload(libc::NFT_PAYLOAD_NETWORK_HEADER, ttl_offset(like), &word),
        bitwise(&[0, 0xff], &word),
        expression(
            c"payload",
            &[
                &[],
                &header,
                &offset,
                &length_of(&word),
                &REG_1,
                &checksum,
                &checksum_offset,
            ],
        ),
    ]
    .concat()
}

/// `counter`
pub(crate) fn counter() -> Expressions {
    expression(c"counter", &[])
}

/// `accept`
pub(crate) fn accept_packet() -> Expressions {
    verdict(&data(&libc::NF_ACCEPT.to_be_bytes()))
}

/// `drop`
pub(crate) fn drop_packet() -> Expressions {
    verdict(&data(&libc::NF_DROP.to_be_bytes()))
}

/// `goto CHAIN`
pub(crate) fn go_to(chain: &CStr) -> Expressions {
    /// linux/netfilter/nf_tables.h: `NFTA_VERDICT_CHAIN`.
    const VERDICT_CHAIN: u16 = 2;

    let mut attributes = data(&libc::NFT_GOTO.to_be_bytes());
    push(&mut attributes, VERDICT_CHAIN, chain.to_bytes_with_nul());
    verdict(&attributes)
}

fn verdict(attributes: &[u8]) -> Expressions {
    /// linux/netfilter/nf_tables.h: `NFTA_DATA_VERDICT`.
    const DATA_VERDICT: u16 = 2;

    let mut verdict = Vec::new();
    push(&mut verdict, DATA_VERDICT, attributes);
    expression(c"immediate", &[&REG_VERDICT, &verdict])
}

/// `notrack`
pub(crate) fn no_tracking() -> Expressions {
    expression(c"notrack", &[])
}

pub(crate) fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().into(),
        IpAddr::V6(ip) => ip.octets().into(),
    }
}

/// Appends a netlink attribute.
pub(crate) fn push(to: &mut Vec<u8>, number: u16, value: &[u8]) {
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

fn source_offset(like: IpAddr) -> u32 {
    if like.is_ipv4() { 12 } else { 8 }
}

fn destination_offset(like: IpAddr) -> u32 {
    if like.is_ipv4() { 16 } else { 24 }
}

fn load_source(like: IpAddr) -> Expressions {
    let offset = source_offset(like);
    payload(libc::NFT_PAYLOAD_NETWORK_HEADER, offset, &octets(like))
}

fn load_destination(like: IpAddr) -> Expressions {
    let offset = destination_offset(like);
    payload(libc::NFT_PAYLOAD_NETWORK_HEADER, offset, &octets(like))
}

/// Loads `ip daddr . iif` into consecutive registers.
fn load_destination_and_interface(like: IpAddr) -> Expressions {
    let register = if like.is_ipv4() {
        libc::NFT_REG32_01.to_be_bytes()
    } else {
        REG_2
    };
    let interface = expression(c"meta", &[&register, &libc::NFT_META_IIF.to_be_bytes()]);
    [load_destination(like), interface].concat()
}

fn ttl_offset(like: IpAddr) -> u32 {
    if like.is_ipv4() { 8 } else { 7 }
}

fn load_ttl(like: IpAddr) -> Expressions {
    payload(libc::NFT_PAYLOAD_NETWORK_HEADER, ttl_offset(like), &[0])
}

/// Keeps the bits of `mask` in what was loaded last, and then flips those of `flipped`, which may be empty.
fn bitwise(mask: &[u8], flipped: &[u8]) -> Expressions {
    let mut flipped = flipped.to_vec();
    flipped.resize(mask.len(), 0);
    expression(
        c"bitwise",
        &[
            &REG_1,
            &REG_1,
            &length_of(mask),
            &data(mask),
            &data(&flipped),
        ],
    )
}

/// Looks up what was loaded last.
fn is_in(set: &CStr) -> Expressions {
    expression(c"lookup", &[set.to_bytes_with_nul(), &REG_1])
}

fn is_not_in(set: &CStr) -> Expressions {
    let inverted = libc::NFT_LOOKUP_F_INV.to_be_bytes();
    expression(
        c"lookup",
        &[set.to_bytes_with_nul(), &REG_1, &[], &[], &inverted],
    )
}

/// Compares what was loaded last.
fn compare(operator: i32, value: &[u8]) -> Expressions {
    expression(c"cmp", &[&REG_1, &operator.to_be_bytes(), &data(value)])
}
