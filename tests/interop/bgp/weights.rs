//! Routers send nodes with more pods more connections.

use std::collections::BTreeMap;

use crate::bgp::lan::{Lan, until};
use crate::bgp::routers::{Frr, Neighbour, Peer as _, Router};
use crate::bgp::speaker::{Folder, Service, Speaker, config, peer};

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn frr_weighs_nodes_by_their_pods() {
    let lan = Lan::new();
    let mut router = Router::new(64513);
    let nodes = [11, 12].map(|number| lan.host(number));
    for node in &nodes {
        router = router.neighbour(Neighbour::new(node.ip4(), 64512));
    }
    let frr = Frr::start(lan.host(250), &router);
    let speakers = nodes.map(|node| {
        let peer = peer(64512, 64513, &frr.host().ip4(), &[]);
        let folder = Folder::new(&config(&[peer]), "bgp: {weight-by-pods: true}\n");
        folder.service(&Service::new("web", "10.80.0.1").local());
        folder.endpoints("web", &["node-1", "node-2", "node-1", "node-1"], &[]);
        Speaker::start(node, folder)
    });
    let weights = || -> BTreeMap<String, u32> {
        let namespace = &frr.host().namespace;
        let routes = namespace.output("ip", &["route", "show", "10.80.0.1"]);
        let words: Vec<&str> = routes.split_whitespace().collect();
        let hops = words.windows(6).filter(|words| words[0] == "via");
        hops.filter_map(|words| Some((words[1].to_owned(), words[5].parse().ok()?)))
            .collect()
    };
    let nodes = speakers.each_ref().map(Speaker::ip4);
    until(
        "the router's kernel has the weights",
        || {
            // Releases of FRR scale and round them differently: FRR 10.3 has 254 and 84.
            let weights = weights();
            let [three, one] = nodes.each_ref().map(|node| weights.get(node));
            let is_threefold = |(three, one): (&u32, &u32)| three / 3 == *one;
            weights.len() == 2 && three.zip(one).is_some_and(is_threefold)
        },
        || format!("{:?}\n{}", weights(), frr.state()),
    );
}
