//! Which frames the kernel passes to our raw sockets: classic BPF programs.

use std::collections::BTreeSet;
use std::net::IpAddr;

use libc::{
    BPF_ABS, BPF_B, BPF_H, BPF_IMM, BPF_IND, BPF_JEQ, BPF_JGE, BPF_JGT, BPF_JMP, BPF_JSET, BPF_K,
    BPF_LD, BPF_LDX, BPF_MISC, BPF_MSH, BPF_RET, BPF_TAX, BPF_W, BPF_X,
};
use socket2::SockFilter;

use ferrolb_protocols::layer2::Protocol;
use ferrolb_protocols::layer2::client::PORTS;
use ferrolb_protocols::layer2::tcp::{RST, SYN};

/// linux/filter.h: `SKF_AD_OFF + SKF_AD_PROTOCOL`, the EtherType.
const ETHER_TYPE: u32 = 0xffff_f000;
/// linux/filter.h: `SKF_AD_OFF + SKF_AD_PKTTYPE`. The values are 0 (to this node), 1 (broadcast), 2 (multicast), 3 (to another device) and
/// 4 (outgoing).
const PACKET_TYPE: u32 = 0xffff_f000 + 4;
/// linux/filter.h: `SKF_AD_OFF + SKF_AD_IFINDEX`.
const INTERFACE: u32 = 0xffff_f000 + 8;
/// linux/filter.h: `SKF_AD_OFF + SKF_AD_HATYPE`.
const HARDWARE_TYPE: u32 = 0xffff_f000 + 28;
/// linux/filter.h: `SKF_AD_OFF + SKF_AD_VLAN_TAG` and `SKF_AD_VLAN_TAG_PRESENT`. Without a tag, the first can have a stale value.
const VLAN_TAG: u32 = 0xffff_f000 + 44;
const HAS_VLAN_TAG: u32 = 0xffff_f000 + 48;
const VLAN_ID_BITS: u32 = 0x0fff;
/// linux/filter.h: `SKF_NET_OFF`, the start of the IP header on any kind of interface.
const IP_HEADER: u32 = 0xfff0_0000;

/// The value at an offset must be in a range.
type Check = (u32, u32, std::ops::RangeInclusive<u32>);

const TO_THIS_HOST: Check = (BPF_W, PACKET_TYPE, 0..=0);
/// `ARPHRD_ETHER`.
const FROM_ETHERNET: Check = (BPF_W, HARDWARE_TYPE, 1..=1);
const NOT_TO_OTHERS: Check = (BPF_W, PACKET_TYPE, 0..=2);
/// For IPv6: the next header.
const IS_ICMPV6: Check = (BPF_B, 20, 58..=58);

/// The EtherType for a socket with [`neighbours`].
pub(super) const fn neighbour_ether_type(protocol: Protocol) -> i32 {
    match protocol {
        Protocol::Arp => libc::ETH_P_ARP,
        Protocol::Ndp => libc::ETH_P_IPV6,
    }
}

/// The EtherType for a socket with [`handshakes`], or with [`icmp`] for one IP family.
pub(super) const fn ip_ether_type(protocol: Protocol) -> i32 {
    match protocol {
        Protocol::Arp => libc::ETH_P_IP,
        Protocol::Ndp => libc::ETH_P_IPV6,
    }
}

/// Passes ARP requests and frames that claim an address. With `requests_only`, claims do not pass: while this node hands over its
/// addresses, other nodes may announce thousands of them.
pub(super) fn arp(requests_only: bool) -> Vec<SockFilter> {
    // Operation: request, reply.
    let operation = (BPF_H, 20, 1..=1 + u32::from(!requests_only));
    // RFC 5227 §2.3: an ARP announcement is a request with the same sender and target address.
    let mut drop_announcements = vec![
        instruction(BPF_LD | BPF_W | BPF_ABS, 0, 0, 28),
        instruction(BPF_MISC | BPF_TAX, 0, 0, 0),
        instruction(BPF_LD | BPF_W | BPF_ABS, 0, 0, 38),
        instruction(BPF_JMP | BPF_JEQ | BPF_X, 0, 1, 0),
        drop_frame(),
    ];
    if !requests_only {
        drop_announcements.clear();
    }
    compile([(BPF_W, PACKET_TYPE, 0..=1), operation], drop_announcements)
}

/// The offsets of the protocol or next header, and of the message behind an IP header without options.
const fn offsets(protocol: Protocol) -> (u32, u32) {
    match protocol {
        Protocol::Arp => (23, 34),
        Protocol::Ndp => (20, 54),
    }
}

/// The ICMP messages that the responder can receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Icmp {
    /// In the IP family of this protocol.
    EchoRequest(Protocol),
    NeighbourSolicitation,
    NeighbourAdvertisement,
}

impl Icmp {
    pub(super) const fn family(self) -> Protocol {
        match self {
            Self::EchoRequest(protocol) => protocol,
            Self::NeighbourSolicitation | Self::NeighbourAdvertisement => Protocol::Ndp,
        }
    }

    const fn type_number(self) -> u8 {
        match self {
            Self::EchoRequest(Protocol::Arp) => 8,
            Self::EchoRequest(Protocol::Ndp) => 128,
            Self::NeighbourSolicitation => 135,
            Self::NeighbourAdvertisement => 136,
        }
    }

    /// The message in a frame that has passed [`icmp`].
    pub(super) fn of(frame: &[u8]) -> Option<Self> {
        let ether_type = u16::from_be_bytes(*frame.get(12..)?.first_chunk()?);
        let all = [
            Self::EchoRequest(Protocol::Arp),
            Self::EchoRequest(Protocol::Ndp),
            Self::NeighbourSolicitation,
            Self::NeighbourAdvertisement,
        ];
        all.into_iter().find(|message| {
            let (_, type_at) = offsets(message.family());
            ip_ether_type(message.family()) == i32::from(ether_type)
                && frame.get(type_at as usize) == Some(&message.type_number())
        })
    }
}

/// Passes these messages if they arrive for this node on an Ethernet interface. All packets run through this filter, so the checks that
/// drop the most come first.
pub(super) fn icmp(messages: &BTreeSet<Icmp>) -> Vec<SockFilter> {
    let of_family = |(family, icmp): (Protocol, u32)| {
        let (protocol_at, type_at) = offsets(family);
        let by_type = messages
            .iter()
            .filter(|message| message.family() == family)
            .flat_map(|message| {
                let recipient = match message {
                    Icmp::EchoRequest(_) => TO_THIS_HOST,
                    Icmp::NeighbourSolicitation | Icmp::NeighbourAdvertisement => NOT_TO_OTHERS,
                };
                let rest = compile([FROM_ETHERNET, recipient], drop_other_vlans());
                if_equal(BPF_B, type_at, message.type_number().into(), rest)
            });
        let mut program = if_equal(BPF_B, protocol_at, icmp, by_type.collect());
        program.push(drop_frame());
        if_equal(
            BPF_W,
            ETHER_TYPE,
            ip_ether_type(family).cast_unsigned(),
            program,
        )
    };
    [(Protocol::Arp, 1), (Protocol::Ndp, 58)]
        .into_iter()
        .flat_map(of_family)
        .chain([drop_frame()])
        .collect()
}

/// A socket for `ETH_P_ALL` receives a frame with its tag on the parent interface, and again without it on the VLAN's interface. A priority
/// tag has the VLAN ID 0, and its frame belongs to the parent.
fn drop_other_vlans() -> Vec<SockFilter> {
    vec![
        instruction(BPF_LD | BPF_W | BPF_ABS, 0, 0, HAS_VLAN_TAG),
        instruction(BPF_JMP | BPF_JEQ | BPF_K, 3, 0, 0),
        instruction(BPF_LD | BPF_W | BPF_ABS, 0, 0, VLAN_TAG),
        instruction(BPF_JMP | BPF_JSET | BPF_K, 0, 1, VLAN_ID_BITS),
        drop_frame(),
    ]
}

/// Passes the replies that [`Client`](ferrolb_protocols::layer2::client::Client) waits for: ARP replies or neighbour advertisements to this
/// node.
pub(super) fn neighbours(protocol: Protocol) -> Vec<SockFilter> {
    match protocol {
        Protocol::Arp => compile([(BPF_H, 20, 2..=2), TO_THIS_HOST], vec![]),
        Protocol::Ndp => compile([IS_ICMPV6, (BPF_B, 54, 136..=136), TO_THIS_HOST], vec![]),
    }
}

/// Passes TCP segments to the ports of the reachability probe that have the SYN or RST flag.
pub(super) fn handshakes(protocol: Protocol) -> Vec<SockFilter> {
    let (protocol_at, tcp) = offsets(protocol);
    let is_tcp = (BPF_B, protocol_at, 6..=6);
    let ports = u32::from(*PORTS.start())..=u32::from(*PORTS.end());
    let has_flag = vec![
        instruction(BPF_LD | BPF_B | BPF_ABS, 0, 0, tcp + 13),
        instruction(BPF_JMP | BPF_JSET | BPF_K, 1, 0, u32::from(SYN | RST)),
        drop_frame(),
    ];
    let checks = [is_tcp, (BPF_H, tcp + 2, ports), FROM_ETHERNET, TO_THIS_HOST];
    compile(checks, has_flag)
}

/// Passes the router advertisements that arrive on this interface. A socket on eth0 also receives frames for eth0.100, with the VLAN tag
/// removed. If no interface has the tag, the packet type is "to another host".
pub(super) fn router_advertisements(interface: u32) -> Vec<SockFilter> {
    let interface = (BPF_W, INTERFACE, interface..=interface);
    // Type: router advertisement.
    let kind = (BPF_B, 54, 134..=134);
    compile([IS_ICMPV6, kind, interface, NOT_TO_OTHERS], vec![])
}

/// Passes UDP datagrams to this port. On a raw socket, they begin with the IP header (IPv4) or the UDP header (IPv6).
pub(super) fn datagrams(port: u16, is_ipv6: bool) -> Vec<SockFilter> {
    // X = length of the IP header.
    let load_length = if is_ipv6 {
        BPF_LDX | BPF_IMM
    } else {
        BPF_LDX | BPF_B | BPF_MSH
    };
    vec![
        instruction(load_length, 0, 0, 0),
        instruction(BPF_LD | BPF_H | BPF_IND, 0, 0, 2),
        instruction(BPF_JMP | BPF_JEQ | BPF_K, 1, 0, port.into()),
        drop_frame(),
        pass_frame(),
    ]
}

/// Passes the packets that leave an interface with this destination address.
pub(super) fn sent_to(destination: IpAddr) -> Vec<SockFilter> {
    let (ether_type, offset, octets) = match destination {
        IpAddr::V4(ip) => (0x0800, 16, ip.octets().to_vec()),
        IpAddr::V6(ip) => (0x86dd, 24, ip.octets().to_vec()),
    };
    let words = octets
        .as_chunks()
        .0
        .iter()
        .map(|word| u32::from_be_bytes(*word));
    let address = words
        .zip((IP_HEADER + offset..).step_by(4))
        .map(|(word, offset)| (BPF_W, offset, word..=word));
    let is_outgoing = (BPF_W, PACKET_TYPE, 4..=4);
    let is_ip = (BPF_W, ETHER_TYPE, ether_type..=ether_type);
    compile([is_outgoing, is_ip].into_iter().chain(address), vec![])
}

/// Passes the frames that meet all checks and are not dropped by the `last` instructions.
fn compile(checks: impl IntoIterator<Item = Check>, last: Vec<SockFilter>) -> Vec<SockFilter> {
    let instructions = checks.into_iter().flat_map(|(size, offset, range)| {
        [
            instruction(BPF_LD | size | BPF_ABS, 0, 0, offset),
            instruction(BPF_JMP | BPF_JGE | BPF_K, 1, 0, *range.start()),
            drop_frame(),
            instruction(BPF_JMP | BPF_JGT | BPF_K, 0, 1, *range.end()),
            drop_frame(),
        ]
    });
    instructions.chain(last).chain([pass_frame()]).collect()
}

/// Skips the instructions of `then` unless the frame has this value at the offset.
fn if_equal(size: u32, offset: u32, value: u32, then: Vec<SockFilter>) -> Vec<SockFilter> {
    let length = u8::try_from(then.len()).expect("the longest filter has under 100 instructions");
    let condition = [
        instruction(BPF_LD | size | BPF_ABS, 0, 0, offset),
        instruction(BPF_JMP | BPF_JEQ | BPF_K, 0, length, value),
    ];
    condition.into_iter().chain(then).collect()
}

/// Passes the whole frame.
fn pass_frame() -> SockFilter {
    instruction(BPF_RET | BPF_K, 0, 0, u32::MAX)
}

fn drop_frame() -> SockFilter {
    instruction(BPF_RET | BPF_K, 0, 0, 0)
}

fn instruction(code: u32, if_true: u8, if_false: u8, value: u32) -> SockFilter {
    // All codes are below 256.
    let code = u16::try_from(code).unwrap_or_default();
    SockFilter::new(code, if_true, if_false, value)
}
