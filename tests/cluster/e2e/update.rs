//! Updates from the last release and goes back, while clients connect and keep layer 2 connections open.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crate::acceptance::echo::wait_for_handover;
use crate::acceptance::on_node;
use crate::compare::clients::{self, Kind};
use crate::compare::workload;
use crate::failover::{Attempt, INTERVAL, is_served, repeat, spread_pods};
use crate::lab::{apply, get, ingress, kubectl, root, run_dir, try_run, wait_for};
use crate::metallb::load_programs;
use crate::routers::{NODES, Router, with_pools};
use crate::{NATIVE, SOON, addresses, fresh, install_manifest, service, stack};

const POOLS: &str = "\
- {name: lan, protocol: layer2, addresses: [172.30.0.128/26]}
- {name: routed, protocol: bgp, addresses: [198.51.100.0/24]}
";

/// The `loadBalancerClass` of each run, and the layer 2 IP of its open connections. Each speaker is replaced, so the IP moves whichever
/// node announces it. The IPs differ, because a run leaves conntrack entries and next hops behind.
const RUNS: [(Option<&str>, &str); 2] = [
    (None, "172.30.0.150"),
    (Some("example.com/lb"), "172.30.0.151"),
];

/// For how long a client could not connect, not counting the times when the machine was too busy to serve other clients.
fn longest_outage(attempts: &[Attempt], reference: &[Attempt]) -> Duration {
    let mut longest = Duration::ZERO;
    let mut first_failure = None;
    for (attempt, _) in attempts
        .iter()
        .zip(reference)
        .filter(|pair| pair.1.is_served)
    {
        if attempt.is_served {
            first_failure = None;
        } else {
            let outage = attempt.began - *first_failure.get_or_insert(attempt.began);
            longest = longest.max(outage);
        }
    }
    longest
}

/// The port of nginx on each node, which works without a load balancer.
fn node_port() -> u16 {
    let port = get(&["service", "nginx"])["spec"]["ports"][0]["nodePort"].as_u64();
    port.unwrap().try_into().unwrap()
}

/// The names of the speakers' pods.
fn speakers() -> BTreeSet<String> {
    let pods = get(&["pods", "-n", "metallb-system", "-l", "component=speaker"]);
    let pods = pods["items"].as_array().unwrap().iter();
    pods.map(|pod| pod["metadata"]["name"].to_string())
        .collect()
}

/// The path of a manifest whose controller and speakers serve this class.
fn with_class(manifest: &str, class: Option<&str>, name: &str) -> String {
    const ARGUMENT: &str = "        - --config=config\n";

    let Some(class) = class else {
        return manifest.to_owned();
    };
    let text = std::fs::read_to_string(root().join(manifest)).unwrap();
    assert_eq!(text.matches(ARGUMENT).count(), 2, "{manifest}");
    let arguments = format!("{ARGUMENT}        - --lb-class={class}\n");
    let path = run_dir().join(format!("{name}-with-class.yaml"));
    std::fs::write(&path, text.replace(ARGUMENT, &arguments)).unwrap();
    path.to_str().unwrap().to_owned()
}

/// The handle of each node's IPv4 table for handover. A table that is deleted and created again gets another handle.
fn handover_tables(class: Option<&str>) -> Vec<u64> {
    let is_of_class = |name: &str| match class {
        None => name == "ferrolb-handover",
        Some(_) => name.starts_with("ferrolb-handover-") && !name.ends_with("-tickles"),
    };
    let handle = |node| {
        let listing = on_node(node, &["nft", "--json", "list", "tables", "ip"]).unwrap();
        let listing: serde_json::Value = serde_json::from_str(&listing).unwrap();
        listing["nftables"]
            .as_array()
            .unwrap()
            .iter()
            .map(|entry| &entry["table"])
            .find(|table| table["name"].as_str().is_some_and(is_of_class))
            .and_then(|table| table["handle"].as_u64())
            .unwrap_or_else(|| panic!("node-{node} has no table for handover: {listing}"))
    };
    stack::nodes().map(handle).collect()
}

/// Needs the programs and the manifest of a release in the folder that RELEASED names.
#[test]
#[ignore = "needs the lab, FRR and RELEASED: tests/run cluster updates"]
fn clients_connect_during_update_and_way_back() {
    let folder = std::env::var("RELEASED").expect("RELEASED: a folder, see tests/run");
    load_programs(&folder, "docker.io/released", "v0.12.1");
    for (class, echo_ip) in RUNS {
        eprintln!("loadBalancerClass: {class:?}");
        update_and_go_back(&format!("{folder}/metallb-native.yaml"), class, echo_ip);
    }
}

#[expect(clippy::print_stderr, reason = "shows the measurements")]
fn update_and_go_back(released: &str, class: Option<&str>, echo_ip: &str) {
    let released = with_class(released, class, "released");
    let current = with_class(NATIVE, class, "current");
    fresh();
    if class.is_some() {
        // This Service has no class, so no speaker would announce its IP. The clients need only its node port.
        let patch = r#"--patch={"spec": {"type": "NodePort"}}"#;
        kubectl(&["patch", "service", "nginx", patch]);
    }
    let router = Router::start();
    apply(&with_pools(POOLS));
    spread_pods();
    install_manifest(&released);

    let routed = "name: routed, annotations: {metallb.universe.tf/address-pool: routed}";
    let services = ["m0", "m1", "m2"].map(service).concat();
    let services = services + &service("routed").replace("name: routed", routed);
    let spec = format!("spec: {{loadBalancerClass: {}, ", class.unwrap_or("null"));
    apply(&services.replace("spec: {", &spec));
    let address = |name: &str| {
        let found = wait_for("an address", SOON, || ingress("default", name).pop());
        SocketAddr::new(found.parse().unwrap(), 80)
    };
    let clients = [
        (
            "labclient",
            SocketAddr::new(NODES[0].parse().unwrap(), node_port()),
        ),
        ("labclient", address("m0")),
        ("labclient", address("m1")),
        ("labclient", address("m2")),
        ("labfar", address("routed")),
    ];
    let routed = clients[4].1.ip().to_string();
    router.wait_for_next_hops(&routed, SOON, &NODES);
    for (client, address) in &clients {
        let url = format!("http://{address}/");
        let curl = ["netns", "exec", client, "curl", "-s", "-f", "-m", "2", &url];
        wait_for("the client is served", SOON, || try_run("ip", &curl).ok());
    }
    workload::run_servers_on(workload::POD_NODE);
    workload::apply_service("compare", class, echo_ip, "Cluster");
    workload::wait_for_kube_proxy(echo_ip);
    wait_for_handover(true);
    let before = addresses();
    let tables = handover_tables(class);

    let start = Instant::now();
    let (attempts, outcome) = thread::scope(|scope| {
        // The clients end with it, also if something fails.
        let update = Arc::new(());
        let clients = clients.map(|(client, address)| {
            let update = Arc::downgrade(&update);
            scope.spawn(move || {
                let is_over = |_| update.strong_count() == 0;
                repeat(client, start, INTERVAL, is_over, || is_served(address))
            })
        });
        let outcome = clients::during(echo_ip, || {
            for manifest in [&current, &released] {
                let replaced = speakers();
                install_manifest(manifest);
                assert!(replaced.is_disjoint(&speakers()));
                router.wait_for_next_hops(&routed, SOON, &NODES);
                assert_eq!(addresses(), before);
                // A speaker that cannot take over the table deletes it with its next hops. Chance decides whether a client notices.
                wait_for_handover(true);
                assert_eq!(handover_tables(class), tables, "{manifest}");
            }
        });
        drop(update);
        (clients.map(|thread| thread.join().unwrap()), outcome)
    });
    // UDP flows are not handed over.
    for (kind, experience) in outcome
        .by_kind
        .iter()
        .filter(|(kind, _)| **kind != Kind::Udp)
    {
        eprintln!("{kind:?}: {experience:?}");
        assert_eq!((experience.lost, experience.hung), (0, 0), "{kind:?}");
    }
    let [reference, clients @ ..] = &attempts;
    let outages = clients
        .each_ref()
        .map(|attempts| longest_outage(attempts, reference));
    let failed = attempts
        .each_ref()
        .map(|attempts| attempts.iter().filter(|attempt| !attempt.is_served).count());
    eprintln!(
        "of {} connections each, these failed: {failed:?}; longest outages: {outages:?}",
        reference.len()
    );
    assert!(
        outages
            .iter()
            .all(|outage| *outage <= Duration::from_secs(1)),
        "{outages:?}"
    );
}
