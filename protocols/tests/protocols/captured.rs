//! Decodes messages of FRR, BIRD and GoBGP as they were captured (`tests/golden`).

use std::fs;

use ferrolb_protocols::bfd::wire::Control;
use ferrolb_protocols::bgp::wire::{Context, Message, RouteRefresh, decode, frame, keepalive};
use serde_json::Value;

/// Description and octets of each packet.
fn packets(file: &str) -> Vec<(String, Vec<u8>, Value)> {
    let path = format!("{}/../tests/golden/{file}", env!("CARGO_MANIFEST_DIR"));
    let golden: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
    let packets = golden["packets"].as_array().unwrap();
    assert!(packets.len() >= 7);
    packets
        .iter()
        .map(|packet| {
            let hex = packet["hex"].as_str().unwrap();
            let octet = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
            let octets = (0..hex.len()).step_by(2).map(octet).collect();
            (
                packet["what"].as_str().unwrap().to_owned(),
                octets,
                packet.clone(),
            )
        })
        .collect()
}

#[test]
fn decodes_bgp_messages_of_other_routers() {
    for router in ["frr", "bird", "gobgp"] {
        for (what, octets, packet) in packets(&format!("bgp/want.{router}.json")) {
            let context = Context {
                enhanced_route_refresh: true,
                ..Context::default()
            };
            assert_eq!(frame(&octets), Ok(Some(octets.len())), "{what}");
            let decoded = decode(&octets, &context);
            let kind = what.split([' ', ',']).next().unwrap();
            match (kind, decoded) {
                ("OPEN", Ok(Message::Open(open))) => {
                    assert!(open.asn() >= 64512, "{what}");
                }
                ("NOTIFICATION", Ok(Message::Notification(notification))) => {
                    assert_eq!(notification.encode(), octets, "{what}");
                    let codes = format!("{}/{}", notification.code, notification.subcode);
                    assert!(what.contains(&codes), "{what}");
                }
                ("KEEPALIVE", Ok(Message::Keepalive)) => assert_eq!(octets, keepalive()),
                ("ROUTE-REFRESH", Ok(Message::RouteRefresh(refresh))) => {
                    assert_eq!(refresh.encode(), octets, "{what}");
                    let is_request = refresh.subtype == RouteRefresh::REQUEST;
                    assert_eq!(is_request, !what.contains("of the answer"), "{what}");
                }
                ("UPDATE", Ok(Message::Update)) => {}
                // We do not offer to receive path identifiers (RFC 7911).
                ("UPDATE", Err(_)) if packet["add_path"] == true => {}
                (_, decoded) => panic!("{what}: {decoded:?}"),
            }
        }
    }
}

#[test]
fn decodes_bfd_packets_of_other_routers() {
    for router in ["frr", "bird"] {
        for (what, octets, _) in packets(&format!("bfd/want.{router}.json")) {
            let control = Control::decode(&octets).unwrap();
            assert!(what.starts_with(&format!("{:?}", control.state)), "{what}");
            assert!(
                what.contains(&format!("diagnostic {}", control.diagnostic.0)),
                "{what}"
            );
            assert_eq!(control.encode(), octets, "{what}");
        }
    }
}
