//! A suspicion and its refutation must not depend on gossip, which is slow while many speakers start together.

use std::net::SocketAddr;
use std::time::Instant;

use ferrolb_protocols::memberlist::{
    Claim, Config, Input, Memberlist, Message, Metadata, Node, Output, decode_datagram,
};
use ferrolb_protocols::random::Random;

use crate::network::{address, name};

/// Gives node 0 these messages from node 1, one datagram each. Returns what it sends after the last one, before any gossip is due.
fn replies(messages: impl IntoIterator<Item = Message>) -> Vec<(SocketAddr, Message)> {
    #[expect(clippy::disallowed_methods, reason = "only the start of virtual time")]
    let now = Instant::now();
    let config = Config {
        name: name(0),
        address: address(0),
        metadata: Metadata::default(),
    };
    let mut list = Memberlist::new(now, config, Random::seeded(1));
    for message in messages {
        while list.poll_output().is_some() {}
        list.handle(
            now,
            Input::Datagram {
                from: address(1),
                messages: vec![message],
            },
        );
    }
    std::iter::from_fn(|| list.poll_output())
        .filter_map(|output| match output {
            Output::Send { to, packet } => {
                Some((to, decode_datagram(&packet, None).remove(0).unwrap()))
            }
            _ => None,
        })
        .collect()
}

fn alive(node: usize, incarnation: u32) -> Message {
    Message::Alive(Node {
        name: name(node),
        ip: address(node).ip(),
        port: address(node).port(),
        meta: Vec::new(),
        incarnation,
    })
}

/// A claim of node 0, as after a failed probe.
fn suspect(node: usize) -> Message {
    Message::Suspect(Claim {
        node: name(node),
        incarnation: 1,
        from: name(0),
    })
}

#[test]
fn accuser_tells_the_suspect_directly_but_only_once() {
    assert_eq!(
        replies([alive(2, 1), suspect(2)]),
        [(address(2), suspect(2))]
    );
    assert_eq!(replies([alive(2, 1), suspect(2), suspect(2)]), []);
}

#[test]
fn unknown_node_gets_a_refutation_even_if_its_claim_is_outdated() {
    let refutation = [(address(1), alive(0, 2))];
    assert_eq!(replies([suspect(0)]), refutation);
    assert_eq!(replies([suspect(0), suspect(0)]), refutation);
}
