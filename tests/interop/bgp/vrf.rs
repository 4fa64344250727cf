//! Peers in VRFs. These tests need a kernel with VRF devices: `tests/run guest`.

use std::thread;
use std::time::Duration;

use crate::bgp::lan::{Lan, until};
use crate::bgp::routers::{Bird, Neighbour, Peer as _, Router};
use crate::bgp::speaker::{Folder, Service, Speaker};

const NODE: &str = "172.31.0.11";

/// An emulated machine is slow, so BFD detects a failure after 5 s.
const RESOURCES: &str = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: web, namespace: metallb-system}
spec: {addresses: [10.80.0.0/16, 'fd80::/64']}
---
apiVersion: metallb.io/v1beta1
kind: BGPAdvertisement
metadata: {name: all, namespace: metallb-system}
---
apiVersion: metallb.io/v1beta1
kind: BFDProfile
metadata: {name: slow, namespace: metallb-system}
spec: {receiveInterval: 500, transmitInterval: 500, detectMultiplier: 10}
";

fn peer(name: &str, address: &str, vrf: &str) -> String {
    format!(
        "---\napiVersion: metallb.io/v1beta2\nkind: BGPPeer\nmetadata: {{name: {name}, namespace: metallb-system}}\n\
         spec: {{myASN: 64512, peerASN: 64513, peerAddress: '{address}', vrf: {vrf}, bfdProfile: slow, password: {vrf}}}\n"
    )
}

fn add_vrf(speaker: &Speaker, name: &str, table: u32) {
    let namespace = &speaker.host.namespace;
    namespace.ip(&format!("link add {name} type vrf table {table}"));
    namespace.ip(&format!("link set {name} up"));
}

/// Waits until BGP and BFD with both addresses of the router in a VRF have a state.
fn wait_for_state(speaker: &Speaker, vrf: &str, state: u8) {
    let label = if vrf == "default" {
        String::new()
    } else {
        format!(",vrf=\"{vrf}\"")
    };
    let samples = [
        ("bgp", "172.31.0.250:179"),
        ("bgp", "[fd31::fa]:179"),
        ("bfd", "172.31.0.250"),
        ("bfd", "fd31::fa"),
    ]
    .map(|(protocol, peer)| {
        format!("metallb_{protocol}_session_up{{peer=\"{peer}\"{label}}} {state}")
    });
    let has_state = || {
        // Frequent requests take the only emulated CPU from BFD, whose sessions then flap.
        thread::sleep(Duration::from_secs(1));
        let metrics = speaker.metrics();
        samples.iter().all(|sample| metrics.contains(sample))
    };
    until(
        &format!("the sessions in {vrf} are {state}"),
        has_state,
        || speaker.metrics(),
    );
}

#[test]
#[ignore = "needs root, BIRD and VRF devices"]
fn routers_with_the_same_address_are_independent() {
    let names = ["default", "red", "blue"];
    let lans = names.map(|_| Lan::new());
    let routers = [0, 1, 2].map(|index| {
        let bfd = "protocol bfd { interface \"eth0\" { interval 500 ms; multiplier 10; }; }";
        let neighbours = [NODE, "fd31::b"].map(|ip| {
            Neighbour::new(ip, 64512)
                .password(names[index])
                .more("bfd on;")
        });
        let router = neighbours
            .into_iter()
            .fold(Router::new(64513).more(bfd), Router::neighbour);
        Bird::start(lans[index].host(250), &router)
    });
    let folder = Folder::empty();
    let peers = names.map(|vrf| {
        peer(&format!("{vrf}4"), "172.31.0.250", vrf) + &peer(&format!("{vrf}6"), "fd31::fa", vrf)
    });
    folder.write("config.yaml", &(RESOURCES.to_owned() + &peers.concat()));
    folder.service(&Service::new("web", "10.80.0.1").and("fd80::1"));
    let speaker = Speaker::start(lans[0].host(11), folder);

    // A missing VRF affects only its own sessions.
    add_vrf(&speaker, "red", 10);
    lans[1].connect_in_vrf(&speaker.host, "eth1", "red");
    speaker.logs(&[
        "172.31.0.250:179%blue",
        "VRF blue does not exist on this node",
    ]);
    wait_for_state(&speaker, "default", 1);
    wait_for_state(&speaker, "red", 1);
    add_vrf(&speaker, "blue", 11);
    lans[2].connect_in_vrf(&speaker.host, "eth2", "blue");
    wait_for_state(&speaker, "blue", 1);
    for router in &routers {
        router.knows("10.80.0.1/32", &[NODE]);
        router.knows("fd80::1/128", &["fd31::b"]);
    }

    // The hold time is 90 s, so only BFD finds this within the test's timeout.
    lans[1].plug(250, false);
    wait_for_state(&speaker, "red", 0);
    routers[1].knows("10.80.0.1/32", &[]);
    let closed = speaker.lines(&["\"sessionDown"]);
    assert!(
        closed.len() == 2 && closed.iter().all(|line| line.contains("%red")),
        "{closed:?}"
    );

    // The new device has another index.
    speaker.host.namespace.ip("link delete red");
    add_vrf(&speaker, "red", 10);
    speaker.host.namespace.ip("link set eth1 master red");
    lans[1].plug(250, true);
    wait_for_state(&speaker, "red", 1);
}
