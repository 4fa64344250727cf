use std::time::{Duration, Instant};

use super::super::codec::decode_datagram;
use super::super::{Config, Input, Memberlist, Metadata};
use super::*;

fn node(name: &str, number: u8) -> Node {
    Node {
        name: name.into(),
        ip: [10, 0, 0, number].into(),
        port: 7946,
        meta: Vec::new(),
        incarnation: 1,
    }
}

/// Others know the last process of the node, as after an upgrade from MetalLB.
#[test]
fn replaces_the_last_process_while_it_joins() {
    #[expect(clippy::disallowed_methods, reason = "only the start of virtual time")]
    let now = Instant::now();
    let (old, other) = (node("node", 1), node("other", 2));
    let config = Config {
        name: old.name.clone(),
        address: old.address(),
        metadata: Metadata {
            fast_detection: true,
            ..Metadata::default()
        },
    };
    let mut list = Memberlist::new(now, config, Random::seeded(1));
    let with = other.address();
    list.handle(now, Input::Peers(Some(BTreeSet::from([with]))));
    let messages = vec![Message::Alive(old.clone())];
    list.handle(
        now,
        Input::Datagram {
            from: with,
            messages,
        },
    );
    let now = now + Duration::from_millis(300);
    list.handle(now, Input::Tick);
    let result = Ok([other, old].map(|node| (node, State::Alive)).into());
    list.handle(now, Input::PushPulled { with, result });
    list.handle(now + Duration::from_secs(1), Input::Tick);
    let mut news = std::iter::from_fn(|| list.poll_output()).flat_map(|output| match output {
        Output::Send { packet, .. } => decode_datagram(&packet, None),
        _ => Vec::new(),
    });
    let is_new = |message| matches!(message, Ok(Message::Alive(node)) if node.incarnation == 2);
    assert!(news.any(is_new));
}
