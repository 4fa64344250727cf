use std::net::Ipv4Addr;

use proptest::prelude::*;

use super::*;
use crate::layer2::arp;

const CLIENT: MacAddr = MacAddr(2, 0, 0, 0, 0, 1);
const SERVER: MacAddr = MacAddr(2, 0, 0, 0, 0, 2);

struct Lan {
    client: Client,
    now: Instant,
    source: Source,
    ip: IpAddr,
    announcer: BTreeSet<MacAddr>,
}

impl Lan {
    #[expect(clippy::disallowed_methods, reason = "only differences count")]
    fn new(source: &str, ip: &str) -> Self {
        Self {
            client: Client::new(7),
            now: Instant::now(),
            source: Source {
                interface: 3,
                mac: CLIENT,
                ip: source.parse().unwrap(),
                interfaces: [3, 4].into(),
            },
            ip: ip.parse().unwrap(),
            announcer: [SERVER].into(),
        }
    }

    fn start(&mut self, port: Option<u16>) -> Vec<u8> {
        let test = Test {
            ip: self.ip,
            port,
            announcer: self.announcer.clone(),
        };
        self.client.start(self.now, test, self.source.clone());
        self.sent()
    }

    fn sent(&mut self) -> Vec<u8> {
        match self.client.poll_output() {
            Some(Output::Send {
                interface: 3,
                frame,
            }) => frame,
            other => panic!("{other:?} is not a frame"),
        }
    }

    /// Answers a request with the code of the responder. Returns the SYN.
    fn resolve(&mut self, request: &[u8]) -> Segment {
        let request = Packet::decode(request).unwrap();
        assert!(request.is_test());
        let (ip, reply) = request.answer(SERVER).unwrap();
        assert_eq!(ip, self.ip);
        self.client.receive(self.now, 3, &reply);
        Segment::decode(&self.sent()).unwrap()
    }

    fn answer(&mut self, syn: &Segment, flags: u8) {
        self.client.receive(self.now, 3, &answer(syn, flags));
    }

    fn done(&mut self) -> Outcome {
        match self.client.poll_output() {
            Some(Output::Done(ip, outcome)) if ip == self.ip => outcome,
            other => panic!("{other:?} is not an outcome"),
        }
    }

    fn wait(&mut self) {
        self.now = self.client.next_deadline().unwrap();
        self.client.tick(self.now);
    }
}

fn answer(syn: &Segment, flags: u8) -> Vec<u8> {
    let answer = Segment {
        source: syn.destination,
        destination: syn.source,
        sequence: 1000,
        acknowledgment: syn.sequence.wrapping_add(1),
        flags,
    };
    answer.encode().unwrap()
}

fn both() -> [Lan; 2] {
    [
        Lan::new("192.0.2.1", "192.0.2.10"),
        Lan::new("2001:db8::1", "2001:db8::10"),
    ]
}

#[test]
fn connects_and_resets() {
    for mut lan in both() {
        let request = lan.start(Some(80));
        let syn = lan.resolve(&request);
        assert_eq!((syn.flags, syn.destination.port), (SYN, 80));
        assert_eq!((syn.source.mac, syn.destination.mac), (CLIENT, SERVER));
        assert!(PORTS.contains(&syn.source.port));
        lan.answer(&syn, SYN | ACK);
        let reset = Segment::decode(&lan.sent()).unwrap();
        assert_eq!((reset.flags, reset.sequence), (RST, syn.sequence + 1));
        assert_eq!(
            (reset.source, reset.destination),
            (syn.source, syn.destination)
        );
        assert_eq!(lan.done(), Outcome::Answered);
        assert_eq!(lan.client.next_deadline(), None);
    }
}

#[test]
fn names_the_step_that_failed() {
    for mut lan in both() {
        lan.start(Some(80));
        lan.wait();
        assert_eq!(lan.done(), Outcome::NoNeighbour);
        let request = lan.start(Some(80));
        lan.resolve(&request);
        lan.wait();
        assert_eq!(lan.done(), Outcome::NoConnection);
        let request = lan.start(Some(80));
        let syn = lan.resolve(&request);
        lan.answer(&syn, RST | ACK);
        assert_eq!(lan.done(), Outcome::Refused);
        let test = Test {
            ip: lan.ip,
            port: None,
            announcer: BTreeSet::new(),
        };
        let source = Source {
            ip: if lan.ip.is_ipv4() { "::1" } else { "10.0.0.1" }
                .parse()
                .unwrap(),
            ..lan.source.clone()
        };
        lan.client.start(lan.now, test, source);
        assert_eq!(lan.done(), Outcome::NotTested);
    }
}

#[test]
fn needs_only_a_neighbour_without_a_port() {
    for mut lan in both() {
        let request = Packet::decode(&lan.start(None)).unwrap();
        let (_, reply) = request.answer(SERVER).unwrap();
        lan.client.receive(lan.now, 3, &reply);
        assert_eq!(lan.done(), Outcome::Answered);
    }
}

#[test]
fn ignores_answers_to_others_and_to_earlier_connections() {
    let mut lan = Lan::new("192.0.2.1", "192.0.2.10");
    let request = lan.start(Some(80));
    let first = lan.resolve(&request);
    let request = lan.start(Some(80));
    let syn = lan.resolve(&request);
    assert_ne!(first.source.port, syn.source.port);
    lan.answer(&first, SYN | ACK);
    lan.answer(&syn, ACK);
    let mut other = syn;
    other.destination.port = 81;
    lan.answer(&other, SYN | ACK);
    other = syn;
    other.sequence += 1;
    lan.answer(&other, SYN | ACK);
    let claim = arp::Arp::gratuitous(arp::REPLY, Ipv4Addr::new(192, 0, 2, 11), SERVER);
    lan.client.receive(lan.now, 3, &claim.encode());
    assert_eq!(lan.client.poll_output(), None);
    lan.answer(&syn, SYN | ACK);
    lan.sent();
    assert_eq!(lan.done(), Outcome::Answered);
}

#[test]
fn ignores_answers_from_other_networks() {
    for mut lan in both() {
        let request = lan.start(Some(80));
        let (_, reply) = Packet::decode(&request).unwrap().answer(SERVER).unwrap();
        lan.client.receive(lan.now, 5, &reply);
        assert_eq!(lan.client.poll_output(), None);
        let syn = lan.resolve(&request);
        for (interface, flags, outcome) in [(5, RST, None), (4, RST, Some(Outcome::Refused))] {
            let answer = answer(&syn, flags | ACK);
            lan.client.receive(lan.now, interface, &answer);
            let done = lan.client.poll_output();
            let expected = outcome.map(|outcome| Output::Done(lan.ip, outcome));
            assert_eq!(done, expected, "{interface}");
        }
    }
}

#[test]
fn encodes_valid_segments() {
    for mut lan in both() {
        let request = lan.start(Some(443));
        let syn = lan.resolve(&request);
        let frame = syn.encode().unwrap();
        for length in 0..frame.len() {
            assert_eq!(Segment::decode(&frame[..length]), None, "{length} octets");
        }
        let mut padded = frame;
        padded.resize(100, 0);
        assert_eq!(Segment::decode(&padded), Some(syn));
    }
}

proptest! {
    #[test]
    fn any_frame_is_received_without_panic(
        frame in proptest::collection::vec(any::<u8>(), 0..80),
        is_ipv6 in any::<bool>(),
    ) {
        let [mut four, mut six] = both();
        let lan = if is_ipv6 { &mut six } else { &mut four };
        let request = lan.start(Some(80));
        let syn = lan.resolve(&request).encode().unwrap();
        lan.client.receive(lan.now, 3, &[&syn[..24], &frame].concat());
    }
}

#[test]
fn failure_of_another_device_is_not_blamed_on_the_service() {
    let other = MacAddr(2, 0, 0, 0, 0, 0x77);
    for (announcer, refused, silent) in [
        ([other].into(), Outcome::NotTested, Outcome::NotTested),
        (BTreeSet::new(), Outcome::Refused, Outcome::NoConnection),
    ] {
        let mut lan = Lan {
            announcer,
            ..Lan::new("10.0.0.1", "10.0.0.9")
        };
        let request = lan.start(Some(80));
        let syn = lan.resolve(&request);
        lan.answer(&syn, RST | ACK);
        assert_eq!(lan.done(), refused);
        let request = lan.start(Some(80));
        lan.resolve(&request);
        lan.wait();
        assert_eq!(lan.done(), silent);
    }
}
