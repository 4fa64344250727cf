//! Messages as Go's memberlist wrote them (tests/golden/memberlist): read, and written again byte for byte.

use ferrolb_protocols::memberlist::{
    DecodeError, Derivation, Key, Message, decode_datagram, decode_stream, encode_datagram,
    encode_stream,
};
use proptest::prelude::*;
use serde::Deserialize;

/// `METALLB_ML_SECRET_KEY` of the captures.
const SECRET: &[u8] = b"AAECAwQFBgcICQoLDA0ODw";

#[derive(Deserialize)]
struct Packet {
    name: String,
    transport: String,
    key: Option<String>,
    hex: String,
    /// Without compression, checksum and encryption.
    inner_hex: Option<String>,
}

fn golden(name: &str) -> String {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden/memberlist");
    std::fs::read_to_string(format!("{folder}/{name}")).unwrap()
}

fn packets(file: &str) -> Vec<Packet> {
    serde_json::from_str(&golden(file)).unwrap()
}

fn unhex(hex: &str) -> Vec<u8> {
    let (pairs, _) = hex.as_bytes().as_chunks::<2>();
    let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    pairs.iter().map(|pair| byte(&pair[..])).collect()
}

fn key() -> Key {
    Key::from_secret(SECRET).unwrap()
}

fn read(packet: &Packet) -> Vec<Message> {
    let bytes = unhex(&packet.hex);
    let mut key = packet.key.as_ref().map(|_| key());
    if packet.transport == "udp" {
        let messages = decode_datagram(&bytes, key.as_mut());
        return messages.into_iter().map(Result::unwrap).collect();
    }
    // The message is complete with its last byte and not before. User data is not read to its end.
    let message = decode_stream(&bytes, key.as_mut()).unwrap().unwrap();
    if !matches!(message, Message::User(_)) {
        for length in 0..bytes.len() {
            assert_eq!(decode_stream(&bytes[..length], key.as_mut()), Ok(None));
        }
    }
    vec![message]
}

fn write(messages: &[Message]) -> Vec<u8> {
    let parts: Vec<Vec<u8>> = messages.iter().map(Message::encode).collect();
    encode_datagram(&parts)
}

#[test]
fn captured_packets_round_trip() {
    let packets = packets("want.captured.json");
    assert_eq!(packets.len(), 128);
    for packet in packets {
        let messages = read(&packet);
        // memberlist 0.2.2, which was captured, adds fields to pings.
        let is_shorter = |message: &Message| {
            matches!(
                message,
                Message::Ping { .. } | Message::IndirectPing { .. } | Message::User(_)
            )
        };
        if !messages.iter().any(is_shorter) {
            let inner = unhex(packet.inner_hex.as_ref().unwrap());
            assert_eq!(write(&messages), inner, "{}", packet.name);
        }
    }
}

#[test]
fn messages_of_memberlist_0_1_7_round_trip() {
    for packet in packets("want.form-0.1.7.json") {
        // Only speakers older than MetalLB 0.9 send this version of the encryption.
        if packet.name == "udp-encrypted-ping-v0" {
            continue;
        }
        let messages = read(&packet);
        let is_wrapped = ["crc", "compress", "encrypted", "user"]
            .iter()
            .any(|wrapper| packet.name.contains(wrapper));
        if !is_wrapped {
            assert_eq!(write(&messages), unhex(&packet.hex), "{}", packet.name);
        }
    }
}

#[test]
fn encodes_numbers_like_go_msgpack() {
    let dump = golden("want.go-msgpack.txt");
    for (label, seq_no) in [
        ("ping seq 127", 127),
        ("ping seq 128", 128),
        ("ping seq 65535", 65_535),
        ("ping seq 65536", 65_536),
        ("ping seq max", u32::MAX),
    ] {
        let line = dump
            .lines()
            .find(|line| line.starts_with(&format!("{label} ")));
        let (_, want) = line.unwrap().split_once("a55365714e6f").unwrap();
        assert!(Message::Nack { seq_no }.encode().ends_with(&unhex(want)));
    }
}

#[test]
fn encrypts_like_the_last_received_message() {
    let ping = Message::Ack { seq_no: 1 };
    let mut ours = key();
    for derivation in Derivation::ALL.into_iter().rev() {
        let theirs = key().with_derivation(derivation);
        let datagram = theirs.encrypt([1; 12], &[], &ping.encode());
        assert_eq!(
            decode_datagram(&datagram, Some(&mut ours)),
            [Ok(ping.clone())]
        );
        assert_eq!(ours.encrypt([1; 12], &[], &ping.encode()), datagram);
    }
}

#[test]
fn rejects_messages_with_different_key() {
    let ping = Message::Ack { seq_no: 1 };
    let mut other = Key::from_secret(b"another").unwrap();
    let datagram = key().encrypt([1; 12], &[], &ping.encode());
    assert_eq!(
        decode_datagram(&datagram, Some(&mut key())),
        [Ok(ping.clone())]
    );
    assert_eq!(
        decode_datagram(&datagram, Some(&mut other)),
        [Err(DecodeError::WrongKey)]
    );
    let plain = encode_stream(&ping, None, [2; 12]);
    let encrypted = encode_stream(&ping, Some(&key()), [2; 12]);
    for (stream, has_key, error) in [
        (&encrypted, true, DecodeError::WrongKey),
        (&encrypted, false, DecodeError::NoKey),
        (&plain, true, DecodeError::WrongKey),
    ] {
        let key = has_key.then_some(&mut other);
        assert_eq!(decode_stream(stream, key), Err(error));
    }
}

#[test]
fn rejects_decompression_bombs() {
    let zeros = Message::Error("\0".repeat(8 << 20));
    let stream = encode_stream(&zeros, None, [0; 12]);
    assert!(stream.len() < 100_000);
    assert_eq!(decode_stream(&stream, None), Err(DecodeError::TooLarge));
    assert_eq!(decode_datagram(&stream, None), [Err(DecodeError::TooLarge)]);
}

#[test]
fn rejects_messages_that_crash_memberlist() {
    let empty_part = [7, 1, 0, 0];
    let empty_checksum = [12, 0, 0, 0, 0];
    for bytes in [&[][..], &empty_part, &empty_checksum] {
        assert!(decode_datagram(bytes, None)[0].is_err(), "{bytes:?}");
    }
    let alive = packets("want.form-0.1.7.json")
        .into_iter()
        .find(|packet| packet.name == "alive");
    let short_versions = alive.unwrap().hex.replace("a6010502000000", "a20105");
    assert!(decode_datagram(&unhex(&short_versions), None)[0].is_err());
}

proptest! {
    #[test]
    fn handles_corrupt_packets_without_panic(index in 0..128_usize, at in any::<prop::sample::Index>(), byte: u8) {
        let packet = &packets("want.captured.json")[index];
        let mut bytes = unhex(packet.inner_hex.as_ref().unwrap());
        let at = at.index(bytes.len());
        bytes[at] = byte;
        for length in [at + 1, bytes.len()] {
            for message in decode_datagram(&bytes[..length], None).into_iter().flatten() {
                let again = decode_datagram(&message.encode(), None);
                prop_assert_eq!(again, [Ok(message)]);
            }
            let _ = decode_stream(&bytes[..length], None);
        }
    }
}
