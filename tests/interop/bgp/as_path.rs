//! What routers get for `asPathPrepend` of a BGPAdvertisement.

use crate::bgp::lan::{Lan, until};
use crate::bgp::routers::{Frr, Neighbour, Peer as _, Router};
use crate::bgp::speaker::{Folder, Service, Speaker};

const OWN_ASN: u32 = 64512;
const ROUTE: &str = "10.80.0.1/32";

const POOL_AND_PEERS: &str = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: web, namespace: metallb-system}
spec: {addresses: [10.80.0.0/16]}
---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {name: external, namespace: metallb-system}
spec: {myASN: 64512, peerASN: 64513, peerAddress: 172.31.0.250}
---
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata: {name: internal, namespace: metallb-system}
spec: {myASN: 64512, peerASN: 64512, peerAddress: 172.31.0.251}
";

fn advertisement(fields: &str) -> String {
    format!(
        "apiVersion: metallb.io/v1beta1\nkind: BGPAdvertisement\nmetadata: {{name: web, namespace: metallb-system}}\nspec: {{{fields}}}\n"
    )
}

#[test]
#[ignore = "needs root, FRR, BIRD and GoBGP"]
fn only_external_peers_get_a_longer_path_and_changes_keep_the_sessions() {
    let lan = Lan::new();
    let node = lan.host(11);
    let address = node.ip4();
    let [external, internal] = [(250, 64513), (251, OWN_ASN)].map(|(number, asn)| {
        let router = Router::new(asn).neighbour(Neighbour::new(&address, OWN_ASN));
        Frr::start(lan.host(number), &router)
    });
    let folder = Folder::empty();
    folder.write("resources.yaml", POOL_AND_PEERS);
    folder.service(&Service::new("web", "10.80.0.1"));
    let speaker = Speaker::start(node, folder);

    // The community shows that a router has the route of this step, even if the path stays the same.
    for (community, field, length) in [
        ("1:1", "asPathPrepend: 3", 4),
        ("1:2", "asPathPrepend: 10", 11),
        ("1:3", "", 1),
    ] {
        let fields = format!("communities: ['{community}'], {field}");
        speaker
            .folder
            .write("advertisement.yaml", &advertisement(&fields));
        for (router, length) in [(&external, length), (&internal, 0)] {
            until(
                &format!("the router has the route with the community {community}"),
                || {
                    router
                        .paths(ROUTE)
                        .iter()
                        .any(|path| path.communities == [community])
                },
                || router.state(),
            );
            assert_eq!(router.paths(ROUTE)[0].as_path, vec![OWN_ASN; length]);
            assert_eq!(router.neighbour(&address)["connectionsEstablished"], 1);
        }
    }
}
