use super::super::message::Message;
use super::*;
use crate::random::Random;

#[test]
fn longest_message_fits_into_a_datagram() {
    #[expect(clippy::disallowed_methods, reason = "only the start of virtual time")]
    let now = Instant::now();
    let mut sharing = Sharing::new(Topic::Handover, u32::MAX, Some(Arc::default()));
    let address = |number: u16| {
        IpAddr::from([
            0xffff, 0xffff, 0xffff, 0xffff, 0xffff, 0xffff, 0xffff, number,
        ])
    };
    let held = (0xff00..0xffff).map(|number| (address(number), u32::MAX));
    sharing.version = u64::MAX - 1000;
    sharing.set_own(now, Some(Arc::new(held.collect())));
    let name = "x".repeat(253).into();
    let message = sharing.changes_after(&name, Some(u64::MAX - 1000));
    let length = Message::Held(message).encode().len();
    assert!(length <= super::super::codec::MAX_PACKET, "{length}");
}

/// Two speakers that know each other.
struct Pair {
    now: Instant,
    random: Random,
    speakers: [Sharing; 2],
}

fn name(index: usize) -> Name {
    format!("node-{index}").into()
}

fn address(index: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(index).unwrap()], 7946))
}

impl Pair {
    fn new(seed: u64) -> Self {
        #[expect(clippy::disallowed_methods, reason = "only the start of virtual time")]
        let now = Instant::now();
        let mut pair = Self {
            now,
            random: Random::seeded(seed),
            speakers: [1, 2]
                .map(|process| Sharing::new(Topic::Ownership, process, Some(Arc::default()))),
        };
        pair.introduce();
        pair
    }

    fn introduce(&mut self) {
        for index in 0..2 {
            let other = 1 - index;
            let peer = Peer {
                address: address(other),
                process: self.speakers[other].process,
                is_live: true,
            };
            let peers = BTreeMap::from([(name(other), peer)]);
            self.speakers[index].set_peers(self.now, peers);
        }
    }

    fn hold(&mut self, index: usize, held: &Held) {
        self.speakers[index].set_own(self.now, Some(Arc::new(held.clone())));
    }

    /// Delivers messages until nothing is sent, and returns their number. `loss` of 10 are lost.
    fn exchange(&mut self, loss: usize) -> usize {
        let mut count = 0;
        while let Some(at) = self.speakers.iter().filter_map(Sharing::deadline).min() {
            self.now = self.now.max(at);
            for index in 0..2 {
                let messages = self.speakers[index].tick(self.now, &name(index));
                for (to, message) in messages {
                    assert_eq!(to, address(1 - index));
                    count += 1;
                    if self.random.index(10) < loss {
                        continue;
                    }
                    let (_, answer) =
                        self.speakers[1 - index].receive(self.now, &name(1 - index), message);
                    if let Some((_, answer)) = answer
                        && self.random.index(10) >= loss
                    {
                        self.speakers[index].receive(self.now, &name(index), answer);
                    }
                }
            }
        }
        count
    }
}

#[test]
fn others_learn_all_changes_despite_packet_loss() {
    for seed in 0..20 {
        let mut pair = Pair::new(seed);
        let mut held = Held::new();
        for round in 0..50 {
            for _ in 0..pair.random.index(80) {
                let last = u8::try_from(pair.random.index(200)).unwrap();
                let ip = IpAddr::from([192, 0, 2, last]);
                match pair.random.index(3) {
                    0 => held.remove(&ip),
                    _ => held.insert(ip, round),
                };
            }
            pair.hold(0, &held);
            match pair.random.index(8) {
                // The other speaker restarts, or forgets this one after a while without a connection.
                0 => {
                    pair.speakers[1] =
                        Sharing::new(Topic::Ownership, 100 + round, Some(Arc::default()))
                }
                1 => pair.speakers[1].set_peers(pair.now, BTreeMap::new()),
                _ => {}
            }
            pair.introduce();
            pair.exchange(3);
            assert_eq!(
                *pair.speakers[1].held_by(&name(0)).unwrap_or_default(),
                held
            );
        }
        assert!(pair.speakers[0].changes.len() <= 2 * held.len() + 144);
    }
}

#[test]
fn ignores_messages_older_than_the_last() {
    let mut pair = Pair::new(1);
    let held = Held::from([(IpAddr::from([192, 0, 2, 1]), 1)]);
    pair.hold(0, &held);
    let recorded = pair.speakers[0].changes_after(&name(0), None);
    pair.exchange(0);
    assert_eq!(
        *pair.speakers[1].held_by(&name(0)).unwrap_or_default(),
        held
    );
    pair.hold(0, &Held::new());
    pair.exchange(0);
    pair.speakers[1].receive(pair.now, &name(1), recorded);
    assert_eq!(
        *pair.speakers[1].held_by(&name(0)).unwrap_or_default(),
        Held::new()
    );
}

#[test]
fn messages_grow_with_the_changes_and_not_with_the_addresses() {
    let mut pair = Pair::new(1);
    let address = |number: u32| IpAddr::from(std::net::Ipv4Addr::from_bits(0x0a00_0000 + number));
    let mut held: Held = (0..10_000)
        .map(|number| (address(number), number))
        .collect();
    pair.hold(0, &held);
    assert!(pair.exchange(0) <= 2 * (10_000 / MAX_CHANGES + 3));
    held.remove(&address(77));
    pair.hold(0, &held);
    assert_eq!(pair.exchange(0), 1);
    assert_eq!(
        pair.speakers[1].held_by(&name(0)).unwrap_or_default().len(),
        9_999
    );
}

/// A speaker with many peers, whose messages the test writes.
struct Crowd {
    now: Instant,
    speaker: Sharing,
}

impl Crowd {
    const PROCESS: u32 = 1;

    fn new(topic: Topic, peers: usize) -> Self {
        #[expect(clippy::disallowed_methods, reason = "only the start of virtual time")]
        let now = Instant::now();
        let mut speaker = Sharing::new(topic, Self::PROCESS, Some(Arc::default()));
        let peer = |index| Peer {
            address: address(index),
            process: Self::PROCESS,
            is_live: true,
        };
        speaker.set_peers(
            now,
            (1..=peers)
                .map(|index| (name(index), peer(index)))
                .collect(),
        );
        Self { now, speaker }
    }

    fn receive(&mut self, from: usize, content: HeldPayload) {
        let message = HeldMessage {
            node: name(from).to_string(),
            process: Self::PROCESS,
            topic: self.speaker.topic,
            content,
        };
        self.speaker.receive(self.now, &name(0), message);
    }

    /// The receiver of each datagram, while no peer replies.
    fn sent_within(&mut self, time: Duration) -> Vec<SocketAddr> {
        let end = self.now + time;
        let mut receivers = Vec::new();
        while let Some(at) = self.speaker.deadline().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            let messages = self.speaker.tick(self.now, &name(0));
            receivers.extend(messages.into_iter().map(|(to, _)| to));
        }
        receivers
    }
}

#[test]
fn datagrams_do_not_grow_with_the_cluster_and_reach_every_peer() {
    for topic in Topic::ALL {
        for peers in [50, 250] {
            let sent = Crowd::new(topic, peers).sent_within(Duration::from_secs(30));
            assert!(sent.len() <= 700, "{} to {peers} peers", sent.len());
            assert_eq!(BTreeSet::from_iter(sent).len(), peers);
        }
    }
}

#[test]
fn repetitions_back_off() {
    let sent = Crowd::new(Topic::Handover, 1).sent_within(Duration::from_secs(30));
    assert!((20..=30).contains(&sent.len()), "{}", sent.len());
}

#[test]
fn duplicate_confirmation_causes_no_datagram() {
    let mut crowd = Crowd::new(Topic::Handover, 1);
    crowd.receive(1, HeldPayload::Confirmed(0));
    assert!(!crowd.sent_within(Duration::ZERO).is_empty());
    crowd.receive(1, HeldPayload::Confirmed(0));
    assert_eq!(crowd.sent_within(Duration::ZERO), []);
}

#[test]
fn peer_that_shares_an_address_is_served_at_once_while_others_wait() {
    let ip = IpAddr::from([192, 0, 2, 1]);
    for topic in Topic::ALL {
        for peer_is_first in [true, false] {
            let mut crowd = Crowd::new(topic, 99);
            assert!(!crowd.sent_within(Duration::ZERO).contains(&address(99)));
            for is_peer in [peer_is_first, !peer_is_first] {
                if is_peer {
                    let addresses = [(ip, Some(1))].into();
                    crowd.receive(
                        99,
                        HeldPayload::Changes {
                            after: 0,
                            version: 2,
                            latest: 2,
                            addresses,
                        },
                    );
                } else {
                    crowd
                        .speaker
                        .set_own(crowd.now, Some(Arc::new([(ip, 2)].into())));
                }
            }
            assert_eq!(crowd.sent_within(Duration::ZERO), [address(99)]);
        }
    }
}

#[test]
fn budget_does_not_delay_thousands_of_addresses() {
    let mut pair = Pair::new(1);
    let began = pair.now;
    let held: Held = (0..10_000_u32)
        .map(|number| (number.to_be_bytes().into(), 1))
        .collect();
    pair.hold(0, &held);
    pair.hold(1, &held);
    pair.exchange(0);
    assert_eq!(pair.now, began);
}

/// The first speakers of a large cluster have held all addresses, and the flags of their holdings keep changing.
#[test]
fn every_peer_gets_a_complete_list_although_it_keeps_changing() {
    const PEERS: usize = 99;
    let mut crowd = Crowd::new(Topic::Handover, PEERS);
    for peer in 1..=PEERS {
        let nothing = HeldPayload::Changes {
            after: 0,
            version: 1,
            latest: 1,
            addresses: [].into(),
        };
        crowd.receive(peer, nothing);
    }
    let mut completed_at = vec![crowd.now; PEERS];
    for step in 0..12_000_u32 {
        if step % 200 == 0 {
            let held = (0..100).map(|host| (IpAddr::from([192, 0, 2, host]), step));
            crowd
                .speaker
                .set_own(crowd.now, Some(Arc::new(held.collect())));
        }
        crowd.now += Duration::from_millis(5);
        for (to, message) in crowd.speaker.tick(crowd.now, &name(0)) {
            let peer = (1..=PEERS).find(|peer| address(*peer) == to).unwrap();
            if let HeldPayload::Changes {
                version, latest, ..
            } = message.content
            {
                if version == latest {
                    completed_at[peer - 1] = crowd.now;
                }
                crowd.receive(peer, HeldPayload::Confirmed(version));
            }
        }
        let longest_wait = crowd.now - *completed_at.iter().min().unwrap();
        assert!(longest_wait < Duration::from_secs(8), "step {step}");
    }
}
