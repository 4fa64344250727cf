//! Two sessions of one process with each other, over the loopback interface.

use std::num::NonZeroU32;
use std::thread;
use std::time::Instant;

use ferrolb_protocols::bfd::session::Input;
use ferrolb_protocols::bfd::wire::{CONTROL_PORT, Control, Diagnostic, MULTIHOP_PORT, State};
use ferrolb_protocols::bfd::{Params, Reason};

use super::session::PeerSession;
use super::*;

fn peer(address: &str, source: &str, multihop: Option<bool>) -> Peer {
    Peer {
        address: address.parse().unwrap(),
        source: Some(source.parse().unwrap()),
        interface: None,
        vrf: None,
        multihop,
    }
}

fn next(reports: &mut mpsc::UnboundedReceiver<Report>) -> Report {
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(30) {
        match reports.try_recv() {
            Ok(report) => return report,
            Err(_) => thread::sleep(Duration::from_millis(5)),
        }
    }
    panic!("no report");
}

#[test]
fn two_sessions_come_up_and_end_with_admin_down() {
    let (sender, mut reports) = mpsc::unbounded_channel();
    let bfd = Bfd::start(sender).unwrap();
    // Not with different ports: each would follow the other, which routers do not.
    let peers = [
        peer("127.0.0.2", "127.0.0.1", Some(true)),
        peer("127.0.0.1", "127.0.0.2", Some(true)),
    ];
    let params = Params {
        receive_interval: Duration::from_millis(50),
        transmit_interval: Duration::from_millis(50),
        // Tolerates a busy machine.
        detect_multiplier: 50,
        ..Params::default()
    };
    for peer in &peers {
        bfd.send(Command::SetSession(peer.clone(), params));
    }
    for _ in &peers {
        assert!(matches!(next(&mut reports), Report::Up(_)));
    }
    let stats = || bfd.metrics().peers()[&(peers[0].name(), None)];
    assert!(stats().up && stats().control_packet_input > 0);

    bfd.send(Command::RemoveSession(peers[0].clone()));
    let down = Report::Down(peers[1].clone(), Reason::NeighborAdminDown);
    assert_eq!(next(&mut reports), down);
}

#[test]
fn only_packets_of_distant_peers_may_have_passed_routers() {
    let minimum_ttl = |address, multihop| {
        let peer = peer(address, "127.0.0.1", multihop);
        let session = PeerSession::new(Instant::now(), peer, Params::default(), &[]);
        [CONTROL_PORT, MULTIHOP_PORT].map(|port| session.minimum_ttl(port))
    };
    assert_eq!(minimum_ttl("127.0.0.2", None), [255, 255]);
    assert_eq!(minimum_ttl("127.0.0.2", Some(true)), [255, 254]);
    // Reserved, and so in no network.
    assert_eq!(minimum_ttl("240.0.0.1", None), [255, 254]);
    assert_eq!(minimum_ttl("240.0.0.1", Some(false)), [255, 255]);
}

/// It ends up to a second later, and may be added again by then.
#[test]
fn stopped_session_is_not_up() {
    let metrics = Arc::default();
    let mut io = Io {
        metrics: Arc::clone(&metrics),
        reports: mpsc::unbounded_channel().0,
        listeners: Listeners::default(),
        stall_logged: None,
    };
    let now = Instant::now();
    let peer = peer("127.0.0.3", "127.0.0.1", None);
    let is_up = || lock(&metrics).peers()[&(peer.name(), None)].up;
    let mut session = PeerSession::new(now, peer.clone(), Params::default(), &[]);
    let control = Control {
        diagnostic: Diagnostic::NONE,
        state: State::Init,
        poll: false,
        final_: false,
        control_plane_independent: false,
        demand: false,
        detect_multiplier: 3,
        my_discriminator: NonZeroU32::MIN,
        your_discriminator: Some(session.machine.discriminator()),
        desired_min_tx: Duration::from_secs(1),
        required_min_rx: Duration::from_millis(50),
        required_min_echo_rx: Duration::ZERO,
    };
    let from = (CONTROL_PORT, session.peer.address);
    session.receive(now, from, control, &mut io);
    assert!(is_up());
    session.handle(now, Input::Stop, &mut io);
    assert!(!is_up());
}
