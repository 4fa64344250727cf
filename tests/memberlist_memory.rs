//! Limits the memory that a packet can allocate. A separate program because it replaces the global allocator.

use ferrolb_protocols::memberlist::{
    Message, Node, State, decode_datagram, decode_stream, encode_stream,
};

#[path = "support/heap.rs"]
#[expect(dead_code, reason = "shared with other tests")]
mod heap;

#[test]
fn malformed_packets_allocate_little_memory() {
    let mut packets: Vec<Vec<u8>> = Vec::new();
    // Every type of message, with every msgpack marker that announces a long value.
    for kind in 0..=13 {
        for marker in [0xda, 0xdb, 0xc5, 0xc6, 0xdc, 0xdd, 0xde, 0xdf, 0xc9] {
            packets.push([&[kind, marker], &[0xff; 10_000][..]].concat());
            for field in ["Node", "Addr", "Buf", "Unknown", "Nodes"] {
                let length = u8::try_from(field.len()).unwrap_or_default();
                let header = [&[kind, 0x81, 0xa0 | length], field.as_bytes(), &[marker]].concat();
                packets.push([&header[..], &[0xff; 4], &[0; 10_000]].concat());
            }
        }
    }
    packets.push([&[7, 255][..], &[2, 0].repeat(255), &[8; 60_000]].concat());
    let bomb = Message::Error("\0".repeat(16 << 20));
    packets.push(encode_stream(&bomb, None, [0; 12]));
    for packet in packets {
        let peak = heap::peak(|| decode_datagram(&packet, None));
        assert!(peak <= 1 << 20, "datagram: {peak} bytes");
        let peak = heap::peak(|| decode_stream(&packet, None));
        assert!(peak <= 5 << 20, "stream: {peak} bytes");
    }
}

/// Speakers exchange such a message twice a minute, also in the smallest cluster.
#[test]
fn memory_for_a_stream_grows_with_the_cluster() {
    for (members, limit) in [(3, 128 << 10), (300, 1 << 20), (4000, 6 << 20)] {
        let node = |number| Node {
            name: format!("node-{number}").into(),
            ip: [192, 0, 2, 1].into(),
            port: 7946,
            meta: vec![1; 50],
            incarnation: number,
        };
        let message = Message::PushPull {
            join: false,
            nodes: (0..members)
                .map(|number| (node(number), State::Alive))
                .collect(),
        };
        let stream = encode_stream(&message, None, [0; 12]);
        let mut decoded = Ok(None);
        let peak = heap::peak(|| decoded = decode_stream(&stream, None));
        assert_eq!(decoded, Ok(Some(message)));
        assert!(peak <= limit, "{peak} bytes for {members} members");
    }
}
