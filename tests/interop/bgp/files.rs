//! The open files of a speaker.

use crate::bgp::lan::{Lan, until};
use crate::bgp::routers::{Frr, Neighbour, Peer as _, Router};
use crate::bgp::speaker::{Folder, Service, Speaker, endpoints, peer};

const SERVICES: u32 = 100;

/// With the endpoints and the configuration.
const CHANGES: u32 = 2 * SERVICES + 1;

/// Changes all Services, their endpoints and the configuration: each announced address is another one than before.
fn change(folder: &Folder, router: &str, round: u32) {
    let services: String = (1..=SERVICES)
        .map(|number| {
            let name = format!("s{number}");
            let address = format!("10.{}.{}.{number}", 80 + number % 2, round % 250);
            let address6 = format!("fd{}::{round}:{number}", 80 + number % 2);
            let service = Service::new(&name, &address).and(&address6);
            let nodes = &["node-1", "node-2"][..if round.is_multiple_of(2) { 1 } else { 2 }];
            let endpoints = endpoints(&name, nodes, &[]);
            format!("{}---\n{endpoints}---\n", service.manifest())
        })
        .collect();
    // A second peer, which does not exist, comes and goes.
    let bfd = ["bfd-profile: fast"];
    let uses_bfd = !round.is_multiple_of(2);
    let mut peers = peer(64512, 64513, router, &bfd[..usize::from(uses_bfd)]);
    if round.is_multiple_of(3) {
        peers += &peer(64512, 64513, "172.31.0.99", &bfd);
    }
    let config = format!(
        "bfd-profiles: [{{name: fast}}]\npeers:\n{peers}address-pools:\n\
         - {{name: a, protocol: bgp, addresses: [10.80.0.0/16, 'fd80::/64']}}\n\
         - {{name: b, protocol: layer2, addresses: [10.81.0.0/16, 'fd81::/64']}}\n"
    );
    folder.config(&config, "");
    folder.write("services.yaml", &services);
}

fn open_files(metrics: &str) -> Option<u32> {
    let mut lines = metrics.lines();
    let count = lines.find_map(|line| line.strip_prefix("process_open_fds "));
    count?.parse().ok()
}

/// With `CHANGES=100000`, it takes minutes.
#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn changes_leave_no_files_open() {
    let changes = std::env::var("CHANGES").map_or(8_000, |text| text.parse().unwrap());
    let rounds = changes / CHANGES;
    let lan = Lan::new();
    let node = lan.host(11);
    let router = Router::new(64513).neighbour(Neighbour::new(node.ip4(), 64512));
    let router = Frr::start(lan.host(250), &router);
    let speaker = Speaker::start(node, Folder::empty());
    // Connections come and go, so the most of the first rounds counts.
    let (first, mut most) = ((rounds / 10).max(20), 0);
    for round in 0..rounds {
        change(&speaker.folder, &router.host().ip4(), round);
        let last = [80, 81].map(|pool| format!("ip=\"10.{pool}.{}.{}\"", round % 250, 180 - pool));
        let is_announced = || {
            let metrics = speaker.metrics();
            if round < first {
                most = open_files(&metrics).max(Some(most)).unwrap_or_default();
            }
            last.iter().all(|ip| metrics.contains(ip))
        };
        until("the new addresses are announced", is_announced, || {
            speaker.state()
        });
    }
    println!("at most {most} open files during {first} rounds");
    let mut last = None;
    until(
        "there are no more open files than before",
        || {
            last = open_files(&speaker.metrics());
            last.is_some_and(|count| count <= most)
        },
        || speaker.state(),
    );
    println!("{last:?} after {rounds} rounds");
}
