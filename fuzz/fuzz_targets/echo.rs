//! Any frame as an ICMP echo request: a reply goes to the sender only, is never longer, and has its data.
//!
//! A second try with correct checksums lets the fuzzer past them.
#![no_main]

use std::net::IpAddr;

use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::layer2::echo::{Reply, answer};
use libfuzzer_sys::fuzz_target;

mod checksum;

use checksum::{icmpv6_sum, sum, with_icmpv6_sum};

const HERE: MacAddr = MacAddr(2, 0, 0, 0, 0, 1);

/// The sums of the IPv4 header and of the ICMP message. IPv6 has only the second, with a pseudo header.
fn sums(frame: &[u8]) -> Option<(u16, u16)> {
    if frame.get(13)? != &0 {
        return Some((0xffff, icmpv6_sum(frame)?));
    }
    let length = u16::from_be_bytes(frame.get(16..18)?.try_into().ok()?);
    let message = frame.get(34..14 + usize::from(length))?;
    Some((sum([&frame[14..34], &[]], 0), sum([message, &[]], 0)))
}

fn with_sums(frame: &[u8]) -> Option<Vec<u8>> {
    if frame.get(13)? != &0 {
        return with_icmpv6_sum(frame);
    }
    let mut frame = frame.to_vec();
    for at in [24, 36] {
        frame.get_mut(at..at + 2)?.fill(0);
    }
    let (header, message) = sums(&frame)?;
    frame[24..26].copy_from_slice(&(!header).to_be_bytes());
    frame[36..38].copy_from_slice(&(!message).to_be_bytes());
    Some(frame)
}

fn check(frame: &[u8]) {
    let Some(Reply {
        target: ip,
        frame: reply,
        ..
    }) = answer(frame, HERE)
    else {
        return;
    };
    assert!(reply.len() <= frame.len());
    assert_eq!((&reply[..6], &reply[6..12]), (&frame[6..12], &frame[..6]));
    assert_eq!(reply[6..12], HERE.octets());
    assert_eq!(sums(&reply), Some((0xffff, 0xffff)), "checksums");
    let (source, target, message) = match ip {
        IpAddr::V4(_) => (26..30, 30..34, 34),
        IpAddr::V6(_) => (22..38, 38..54, 54),
    };
    assert_eq!(reply[source.clone()], frame[target.clone()]);
    assert_eq!(reply[target], frame[source]);
    assert_eq!(reply[message + 4..], frame[message + 4..reply.len()]);
}

fuzz_target!(|frame: &[u8]| {
    check(frame);
    if let Some(corrected) = with_sums(frame) {
        check(&corrected);
    }
});
