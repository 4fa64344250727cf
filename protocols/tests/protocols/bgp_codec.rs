//! An independent BGP implementation, `rustbgpd-wire`, reads what ours writes.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use ferrolb_protocols::bgp::rib_out::{RibOut, Session};
use ferrolb_protocols::bgp::wire::update::NextHopV6;
use ferrolb_protocols::bgp::wire::{
    Capabilities, Context, Family, GracefulRestart, MAX_MESSAGE, Open,
};
use ferrolb_protocols::bgp::{Attributes, Families, Origin};
use ipnet::IpNet;
use proptest::prelude::*;
use rustbgpd_wire as other;

const NEXT_HOP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const GLOBAL: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
const LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);

fn read(message: &[u8]) -> other::Message {
    let limit = u16::try_from(MAX_MESSAGE).unwrap();
    let mut bytes = bytes::Bytes::copy_from_slice(message);
    let read = other::decode_message(&mut bytes, limit).unwrap();
    assert!(bytes.is_empty());
    read
}

fn attributes() -> impl Strategy<Value = Arc<Attributes>> {
    let origin = prop_oneof![Just(Origin::Igp), Just(Origin::Incomplete)];
    let communities = prop::collection::btree_set(any::<u32>(), 0..80);
    let large_communities = prop::collection::btree_set(any::<[u32; 3]>(), 0..30);
    let numbers = (any::<u32>(), 0_u8..=10, any::<u16>());
    (origin, numbers, communities, large_communities).prop_map(
        |(origin, (local_pref, prepend, bandwidth), communities, large_communities)| {
            Arc::new(Attributes {
                origin,
                local_pref,
                communities: communities.into_iter().collect(),
                large_communities: large_communities.into_iter().collect(),
                prepend,
                bandwidth,
            })
        },
    )
}

fn prefixes() -> impl Strategy<Value = IpNet> {
    prop_oneof![
        (any::<u32>(), 0_u8..=32).prop_map(|(bits, length)| {
            IpNet::new(Ipv4Addr::from_bits(bits).into(), length).unwrap()
        }),
        (any::<u128>(), 0_u8..=128).prop_map(|(bits, length)| {
            IpNet::new(Ipv6Addr::from_bits(bits).into(), length).unwrap()
        }),
    ]
    .prop_map(|prefix| prefix.trunc())
}

fn sessions() -> impl Strategy<Value = Session> {
    (any::<[bool; 4]>(), 1_u32..).prop_map(
        |([internal, four_octet_as, over_ipv4, link_local], my_asn)| Session {
            context: Context {
                internal,
                four_octet_as,
                enhanced_route_refresh: false,
                families: Families::ALL,
                extended_next_hop: !over_ipv4,
            },
            my_asn,
            next_hop_v4: over_ipv4.then_some(NEXT_HOP),
            next_hop_v6: Some(NextHopV6 {
                global: GLOBAL,
                link_local: link_local.then_some(LINK_LOCAL),
            }),
        },
    )
}

fn net(prefix: other::Prefix) -> IpNet {
    match prefix {
        other::Prefix::V4(prefix) => IpNet::new(prefix.addr.into(), prefix.len).unwrap(),
        other::Prefix::V6(prefix) => IpNet::new(prefix.addr.into(), prefix.len).unwrap(),
    }
}

/// Applies one of our UPDATEs to the peer's table.
fn learn(
    table: &mut BTreeMap<IpNet, Attributes>,
    update: &other::UpdateMessage,
    session: &Session,
) {
    let context = session.context;
    let read = update
        .parse_revised(context.four_octet_as, context.internal, false, &[])
        .unwrap();
    assert_eq!(read.malformed, []);
    let mut received = Attributes {
        origin: Origin::Igp,
        local_pref: 0,
        communities: Box::default(),
        large_communities: Box::default(),
        prepend: 0,
        bandwidth: 0,
    };
    let v4 = |entries: &[other::Ipv4NlriEntry]| -> Vec<IpNet> {
        let prefixes = entries.iter().map(|entry| other::Prefix::V4(entry.prefix));
        prefixes.map(net).collect()
    };
    let mut announced = v4(&read.update.announced);
    let mut withdrawn = v4(&read.update.withdrawn);
    for attribute in &read.update.attributes {
        match attribute {
            other::PathAttribute::Origin(origin) => {
                received.origin = match origin {
                    other::Origin::Incomplete => Origin::Incomplete,
                    _ => Origin::Igp,
                };
            }
            other::PathAttribute::AsPath(path) if context.internal => {
                assert!(path.segments.is_empty());
            }
            other::PathAttribute::AsPath(path) => {
                let [other::AsPathSegment::AsSequence(numbers)] = path.segments.as_slice() else {
                    panic!("{path:?}");
                };
                // AS_TRANS, if AS4_PATH is not merged.
                let trans = !context.four_octet_as && session.my_asn > 65_535;
                let asn = if trans { 23_456 } else { session.my_asn };
                assert!(
                    numbers
                        .iter()
                        .all(|number| [asn, session.my_asn].contains(number))
                );
                received.prepend = u8::try_from(numbers.len() - 1).unwrap();
            }
            other::PathAttribute::NextHop(next_hop) => assert_eq!(*next_hop, NEXT_HOP),
            other::PathAttribute::LocalPref(value) => {
                assert!(context.internal);
                received.local_pref = *value;
            }
            other::PathAttribute::Communities(communities) => {
                received.communities = communities.clone().into_boxed_slice();
            }
            other::PathAttribute::LargeCommunities(communities) => {
                let value = |community: &other::LargeCommunity| {
                    [
                        community.global_admin,
                        community.local_data1,
                        community.local_data2,
                    ]
                };
                received.large_communities = communities.iter().map(value).collect();
            }
            other::PathAttribute::ExtendedCommunities(communities) => {
                let [transitive, community] = communities.as_slice() else {
                    panic!("{communities:?}");
                };
                let octets = community.as_u64().to_be_bytes();
                assert_eq!(octets[..2], [0x40, 4]);
                assert_eq!(transitive.as_u64(), community.as_u64() & !(0x40 << 56));
                let asn = u16::try_from(session.my_asn).unwrap_or(23_456);
                assert_eq!(octets[2..4], asn.to_be_bytes());
                let bandwidth = f32::from_be_bytes(*octets.last_chunk().unwrap());
                let megabits = format!("{:.0}", bandwidth / 125_000.0);
                received.bandwidth = megabits.parse().unwrap();
            }
            other::PathAttribute::MpReachNlri(reach) => {
                let next_hop = session.next_hop_v6.unwrap();
                assert_eq!(reach.next_hop, IpAddr::V6(next_hop.global));
                assert_eq!(reach.link_local_next_hop, next_hop.link_local);
                announced.extend(reach.announced.iter().map(|entry| net(entry.prefix)));
            }
            other::PathAttribute::MpUnreachNlri(unreach) => {
                withdrawn.extend(unreach.withdrawn.iter().map(|entry| net(entry.prefix)));
            }
            // AS4_PATH.
            other::PathAttribute::Unknown(raw) => {
                assert_eq!(raw.type_code, 17);
                assert!(raw.data.ends_with(&session.my_asn.to_be_bytes()));
            }
            other => panic!("{other:?}"),
        }
    }
    for prefix in withdrawn {
        assert!(table.remove(&prefix).is_some());
    }
    for prefix in announced {
        table.insert(prefix, received.clone());
    }
}

proptest! {
    #[test]
    fn peer_receives_exactly_the_advertised_routes(
        session in sessions(),
        first in prop::collection::btree_map(prefixes(), attributes(), 0..40),
        changes in prop::collection::vec(
            (any::<prop::sample::Index>(), prefixes(), prop::option::of(attributes()), any::<bool>()),
            0..40,
        ),
    ) {
        let mut rib = RibOut::default();
        for (prefix, attributes) in &first {
            rib.set(*prefix, Some(attributes.clone()));
        }
        rib.start(session);
        let mut table = BTreeMap::new();
        let mut receive = |rib: &mut RibOut, messages| {
            for message in std::iter::from_fn(|| rib.poll_message()).take(messages) {
                let other::Message::Update(update) = read(&message) else {
                    panic!("{message:?}");
                };
                learn(&mut table, &update, &session);
            }
        };
        let known: Vec<IpNet> = first.keys().copied().collect();
        let mut wanted = first;
        for (index, new, attributes, refresh) in changes {
            let prefix = if known.is_empty() || attributes.is_some() { new } else { *index.get(&known) };
            match &attributes {
                Some(attributes) => wanted.insert(prefix, attributes.clone()),
                None => wanted.remove(&prefix),
            };
            rib.set(prefix, attributes);
            if refresh {
                rib.refresh(Family::unicast(&prefix.addr()));
            }
            receive(&mut rib, 1);
        }
        receive(&mut rib, usize::MAX);
        prop_assert_eq!(rib.advertised(), wanted.len());
        let expected: BTreeMap<IpNet, Attributes> = wanted
            .into_iter()
            .map(|(prefix, attributes)| {
                let mut attributes = (*attributes).clone();
                if session.context.internal {
                    attributes.prepend = 0;
                } else {
                    attributes.local_pref = 0;
                }
                (prefix, attributes)
            })
            .collect();
        prop_assert_eq!(table, expected);
    }

    #[test]
    fn open_round_trips(
        asn in 1_u32..,
        hold_time in prop_oneof![Just(0_u16), 3..=u16::MAX],
        [route_refresh, enhanced_route_refresh, extended_message, extended_next_hop, restart]
            in any::<[bool; 5]>(),
    ) {
        let capabilities = Capabilities {
            families: vec![Family::IPV4_UNICAST, Family::IPV6_UNICAST],
            route_refresh,
            enhanced_route_refresh,
            extended_message,
            four_octet_as: Some(asn),
            extended_next_hop,
            graceful_restart: restart.then_some(GracefulRestart {
                restarted: true,
                time: 120,
            }),
        };
        let open = Open::new(asn, hold_time, NEXT_HOP, capabilities);
        let other::Message::Open(theirs) = read(&open.encode()) else {
            panic!("not an OPEN");
        };
        prop_assert_eq!((theirs.my_as, theirs.hold_time), (open.my_as, hold_time));
        prop_assert_eq!(theirs.bgp_identifier, NEXT_HOP);
        let codes: Vec<u8> = theirs.capabilities.iter().map(other::Capability::code).collect();
        let expected = [
            (true, 1),
            (true, 1),
            (route_refresh, 2),
            (enhanced_route_refresh, 70),
            (extended_message, 6),
            (true, 65),
            (extended_next_hop, 5),
            (restart, 64),
        ];
        let expected: Vec<u8> = expected.iter().filter(|entry| entry.0).map(|entry| entry.1).collect();
        prop_assert_eq!(codes, expected);
    }
}
