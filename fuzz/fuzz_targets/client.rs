//! Any frame as the answer to a test of an address: at most one outcome for each test, and only a valid answer is reset.
#![no_main]

use std::net::IpAddr;
use std::time::Instant;

use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::layer2::client::{Client, Outcome, Output, Source, Test};
use ferrolb_protocols::layer2::packet::Packet;
use ferrolb_protocols::layer2::tcp::{RST, Segment};
use libfuzzer_sys::fuzz_target;

const HERE: MacAddr = MacAddr(2, 0, 0, 0, 0, 1);
const THERE: MacAddr = MacAddr(2, 0, 0, 0, 0, 2);

fn check(source: &str, ip: &str, frame: &[u8]) {
    let (now, ip): (_, IpAddr) = (Instant::now(), ip.parse().expect("an address"));
    let source = Source {
        interface: 1,
        mac: HERE,
        ip: source.parse().expect("an address"),
        interfaces: [1].into(),
    };
    let mut client = Client::new(0);
    client.start(now, Test { ip, port: Some(80), announcer: Default::default() }, source);
    let Some(Output::Send { frame: request, .. }) = client.poll_output() else {
        panic!("no request");
    };
    let request = Packet::decode(&request).expect("a valid request");
    let (_, reply) = request.answer(THERE).expect("a reply");
    client.receive(now, 1, &reply);
    let syn = client.poll_output();
    assert!(matches!(syn, Some(Output::Send { .. })));

    client.receive(now, 1, frame);
    let mut reset = false;
    while let Some(output) = client.poll_output() {
        match output {
            Output::Send { frame, .. } => {
                let segment = Segment::decode(&frame).expect("a valid segment");
                assert_eq!((segment.flags, segment.source.mac), (RST, HERE));
                reset = true;
            }
            Output::Done(tested, outcome) => {
                assert_eq!((tested, reset), (ip, outcome == Outcome::Answered));
                assert_eq!(client.next_deadline(), None);
            }
        }
    }
}

fuzz_target!(|frame: &[u8]| {
    check("192.0.2.1", "192.0.2.10", frame);
    check("2001:db8::1", "2001:db8::10", frame);
});
