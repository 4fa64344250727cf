use std::net::Ipv6Addr;

use pnet_packet::icmpv6::{self, Icmpv6Packet};
use pnet_packet::util;
use proptest::prelude::*;

use super::*;

const HERE: MacAddr = MacAddr(2, 0, 0, 0, 0, 1);

/// `ping -c 1 -s 4 192.0.2.10`, without checksums.
const REQUEST: [u8; 46] = [
    2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2, 0x08, 0x00, // Ethernet
    0x45, 0, 0, 32, 0x12, 0x34, 0x40, 0, 64, 1, 0, 0, // version to checksum
    192, 0, 2, 1, 192, 0, 2, 10, // source, destination
    8, 0, 0, 0, 0x1c, 0x2d, 0, 1, // echo request
    1, 2, 3, 4, // data
];

/// The same with IPv6, from 2001:db8::1 to 2001:db8::10.
const REQUEST6: [u8; 66] = [
    2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2, 0x86, 0xdd, //
    0x60, 0, 0, 0, 0, 12, 58, 64, //
    0x20, 0x01, 0x0d, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, //
    0x20, 0x01, 0x0d, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x10, //
    128, 0, 0, 0, 0x1c, 0x2d, 0, 1, //
    1, 2, 3, 4, //
];

/// Replaces octets and corrects all checksums.
fn request(changes: &[(usize, u8)]) -> Vec<u8> {
    with_sums(&REQUEST, changes)
}

fn request6(changes: &[(usize, u8)]) -> Vec<u8> {
    let mut frame = REQUEST6.to_vec();
    for (at, value) in changes {
        frame[*at] = *value;
    }
    let address = |at: usize| Ipv6Addr::from(<[u8; 16]>::try_from(&frame[at..at + 16]).unwrap());
    let icmp = Icmpv6Packet::new(&frame[54..]).unwrap();
    let sum = icmpv6::checksum(&icmp, &address(22), &address(38));
    frame[56..58].copy_from_slice(&sum.to_be_bytes());
    frame
}

fn with_sums(frame: &[u8], changes: &[(usize, u8)]) -> Vec<u8> {
    let mut frame = frame.to_vec();
    for (at, value) in changes {
        frame[*at] = *value;
    }
    let sum = util::checksum(&frame[34..], 1);
    frame[36..38].copy_from_slice(&sum.to_be_bytes());
    let sum = util::checksum(&frame[14..34], 5);
    frame[24..26].copy_from_slice(&sum.to_be_bytes());
    frame
}

/// The sum over a valid header or message is all ones.
fn is_valid(octets: &[u8]) -> bool {
    util::checksum(octets, usize::MAX) == 0
}

#[test]
fn answers_echo_requests() {
    let Reply {
        target: ip,
        client,
        frame: reply,
    } = answer(&request(&[]), HERE).unwrap();
    assert_eq!(client, IpAddr::from([192, 0, 2, 1]));
    assert_eq!(ip, IpAddr::from([192, 0, 2, 10]));
    assert_eq!(reply[..14], [2, 0, 0, 0, 0, 2, 2, 0, 0, 0, 0, 1, 8, 0]);
    assert_eq!(reply[26..34], [192, 0, 2, 10, 192, 0, 2, 1]);
    assert_eq!(reply[34..36], [0, 0]);
    assert_eq!(reply[38..], REQUEST[38..]);
    assert!(is_valid(&reply[14..34]) && is_valid(&reply[34..]));

    let Reply {
        target: ip,
        frame: reply,
        ..
    } = answer(&request6(&[]), HERE).unwrap();
    assert_eq!(ip, "2001:db8::10".parse::<IpAddr>().unwrap());
    assert_eq!(
        reply[..14],
        [2, 0, 0, 0, 0, 2, 2, 0, 0, 0, 0, 1, 0x86, 0xdd]
    );
    assert_eq!(
        (&reply[22..38], &reply[38..54]),
        (&REQUEST6[38..54], &REQUEST6[22..38])
    );
    assert_eq!(reply[54..56], [129, 0]);
    assert_eq!(reply[58..], REQUEST6[58..]);
    let message = Icmpv6Packet::new(&reply[54..]).unwrap();
    let [target, source] = ["2001:db8::10", "2001:db8::1"].map(|ip| ip.parse().unwrap());
    assert_eq!(
        icmpv6::checksum(&message, &target, &source),
        message.get_checksum()
    );
}

#[test]
fn ignores_padding_and_rejects_truncated_frames() {
    for frame in [request(&[]), request6(&[])] {
        let mut padded = frame.clone();
        padded.resize(100, 0);
        assert_eq!(answer(&padded, HERE), answer(&frame, HERE));
        for length in 0..frame.len() {
            assert_eq!(answer(&frame[..length], HERE), None, "{length} octets");
        }
    }
}

#[test]
fn ignores_other_packets() {
    for (what, changes) in [
        ("to another host", &[(5, 9)][..]),
        ("to a multicast MAC address", &[(0, 1)]),
        ("from a multicast MAC address", &[(6, 1)]),
        ("from this host", &[(11, 1)]),
        ("another EtherType", &[(13, 6)]),
        ("another version", &[(14, 0x65)]),
        ("with options", &[(14, 0x46)]),
        ("longer than the frame", &[(17, 33)]),
        ("shorter than a header", &[(17, 27)]),
        ("first fragment", &[(20, 0x20)]),
        ("last fragment", &[(21, 1)]),
        ("another protocol", &[(23, 17)]),
        ("from a multicast group", &[(26, 224)]),
        ("from no address", &[(26, 0), (28, 0), (29, 0)]),
        ("from localhost", &[(26, 127)]),
        ("to a multicast group", &[(30, 224)]),
        ("an echo reply", &[(34, 0)]),
        ("with a code", &[(35, 1)]),
    ] {
        assert_eq!(answer(&request(changes), HERE), None, "{what}");
    }
    for (what, changes) in [
        ("to another host", &[(5, 9)][..]),
        ("another version", &[(14, 0x40)]),
        ("longer than the frame", &[(19, 13)]),
        ("an extension header", &[(20, 44)]),
        ("from a multicast group", &[(22, 0xff)]),
        ("to a multicast group", &[(38, 0xff)]),
        ("an echo reply", &[(54, 129)]),
        ("with a code", &[(55, 1)]),
    ] {
        assert_eq!(answer(&request6(changes), HERE), None, "{what}");
    }
}

#[test]
fn rejects_wrong_checksums() {
    for (mut frame, places) in [
        (request(&[]), &[24, 36, 45][..]),
        (request6(&[]), &[56, 65]),
    ] {
        for at in places {
            frame[*at] ^= 1;
            assert_eq!(answer(&frame, HERE), None, "octet {at}");
            frame[*at] ^= 1;
        }
    }
}

#[test]
fn recognises_the_reply_to_its_request() {
    let id = [0x12, 0x34, 0xff, 0xfe];
    let v4: IpAddr = "192.0.2.1".parse().unwrap();
    // The words of a valid message add up to 0xffff.
    assert_eq!(
        super::request(v4, id),
        [8, 0, 0xe5, 0xcc, 0x12, 0x34, 0xff, 0xfe]
    );
    let mut reply = vec![0x46; 24];
    reply.extend([0, 0, 0, 0, 0x12, 0x34, 0xff, 0xfe]);
    assert!(is_reply(v4, id, &reply));
    assert!(!is_reply(v4, [0; 4], &reply));
    assert!(!is_reply(v4, id, &reply[..31]));
    let v6: IpAddr = "2001:db8::1".parse().unwrap();
    assert_eq!(
        super::request(v6, id),
        [128, 0, 0, 0, 0x12, 0x34, 0xff, 0xfe]
    );
    assert!(is_reply(v6, id, &[129, 0, 9, 9, 0x12, 0x34, 0xff, 0xfe]));
    // Its own request, on the loopback interface.
    assert!(!is_reply(v6, id, &super::request(v6, id)));
    assert!(!is_reply(v6, id, &[]));
}

proptest! {
    #[test]
    fn any_frame_is_answered_without_panic(
        frame in proptest::collection::vec(any::<u8>(), 0..80),
        is_ipv6 in any::<bool>(),
    ) {
        let begin: &[u8] = if is_ipv6 { &REQUEST6[..21] } else { &REQUEST[..24] };
        let _ = answer(&[begin, &frame].concat(), HERE);
    }
}
