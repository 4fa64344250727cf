//! Frames of a VLAN, which sockets on the parent interface receive without their tags.

use std::time::Duration;

use ferrolb::net::bgp::Bgp;
use ferrolb_protocols::bgp::{Command, Params, Password, PeerId, Report};
use ferrolb_protocols::layer2::MacAddr;
use ferrolb_protocols::layer2::ndp::router::advertisement;
use tokio::sync::{mpsc, watch};

use crate::world::{CLIENT, Lan, Tap};

/// A router advertisement, in a VLAN or untagged.
fn advertise(tap: &Tap, address: &str, vlan: Option<u8>) {
    let mut frame = advertisement(address.parse().unwrap(), MacAddr::from(CLIENT));
    if let Some(vlan) = vlan {
        frame.splice(12..12, [0x81, 0, 0, vlan]);
    }
    tap.send(&frame);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn router_of_a_vlan_is_not_that_of_the_parent() {
    let lan = Lan::new();
    let tap = lan.client.tap("eth0");
    let params = Params {
        my_asn: 64512,
        peer_asn: 64513,
        peer_address: "::".parse().unwrap(),
        peer_port: 179,
        source_address: None,
        interface: Some("eth0".into()),
        vrf: None,
        hold_time: Duration::from_secs(90),
        keepalive_time: Duration::from_secs(30),
        connect_time: Some(Duration::from_secs(1)),
        is_dual_stack: true,
        router_id: None,
        fallback_router_id: [1, 2, 3, 4].into(),
        password: Password::default(),
        ebgp_multihop: false,
        ttl_security: None,
        graceful_restart: None,
        graceful_shutdown: None,
    };
    lan.host.enter(|| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(async {
            let (sender, mut reports) = mpsc::unbounded_channel();
            let bgp = Bgp::start(sender, watch::channel(()).1);
            bgp.send(Command::SetPeer(PeerId(0), params.into()));
            let mut next = async |address, vlan| {
                let mut timer = tokio::time::interval(Duration::from_millis(100));
                loop {
                    tokio::select! {
                        _ = timer.tick() => advertise(&tap, address, vlan),
                        report = reports.recv() => match report.unwrap() {
                            Report::Down(_, reason) => return reason.text,
                            report => panic!("{report:?}"),
                        },
                    }
                }
            };
            let reason = next("fe80::66", Some(100)).await;
            assert!(reason.contains("no router advertisement"), "{reason}");
            let reason = next("fe80::ff:fe00:c1", None).await;
            assert!(reason.contains("fe80::ff:fe00:c1"), "{reason}");
        });
    });
}
