//! BGP on the cluster: the tutorials' router in a pod, a router on the LAN with a client behind it, and both FRR manifests.
//!
//! The routers are Debian's FRR and BIRD.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::failover::{leader, observe, permit_marks, spread_pods};
use crate::lab::{
    FERROLB, apply, client, ingress, kubectl, lab as lab_command, root, run, try_run, wait_for,
    wait_or_show,
};
use crate::namespace::ip;
use crate::problems::{assert_described, assert_explained, assert_healthy, assert_served_during};
use crate::{
    LATER, NATIVE, SOON, apply_file, apply_resources, config_map, delete_config_map,
    delete_services, install, install_manifest, ready_pods,
};
use crate::{failover, kernel, stack};

const ADDRESS: &str = "198.51.100.1";
pub(crate) const NODES: [&str; 3] = ["172.30.0.11", "172.30.0.12", "172.30.0.13"];
/// The client on the LAN is the router here.
pub(crate) const ROUTER: &str = "172.30.0.200";

const POOL: &str =
    "- {name: routed, protocol: bgp, avoid-buggy-ips: true, addresses: [198.51.100.0/24]}\n";

/// A ConfigMap with the router as peer.
pub(crate) fn with_pools(pools: &str) -> String {
    config_map(&format!(
        "peers:\n- {{my-asn: 64512, peer-asn: 64513, peer-address: {ROUTER}, bfd-profile: quick}}\n\
         bfd-profiles:\n- {{name: quick, receive-interval: 200, transmit-interval: 200, detect-multiplier: 5}}\n\
         address-pools:\n{pools}"
    ))
}

/// FRR in the client's namespace, and a client behind it.
pub(crate) struct Router {
    daemons: Vec<Child>,
    folder: TempDir,
}

impl Router {
    pub(crate) fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        // FRR's daemons drop root.
        fs::set_permissions(folder.path(), Permissions::from_mode(0o777)).unwrap();
        let mut router = Self {
            daemons: Vec::new(),
            folder,
        };
        let mut bgpd = format!(
            "router bgp 64513\nbgp router-id {ROUTER}\nno bgp ebgp-requires-policy\nbgp bestpath as-path multipath-relax\n"
        );
        for node in NODES {
            bgpd += &format!(
                "neighbor {node} remote-as 64512\nneighbor {node} timers connect 1\nneighbor {node} bfd profile quick\n"
            );
        }
        bgpd += "address-family ipv4 unicast\nmaximum-paths 8\nexit-address-family\nexit\n";
        router.daemon("zebra", "");
        router.daemon(
            "bfdd",
            "bfd\nprofile quick\nreceive-interval 200\ntransmit-interval 200\ndetect-multiplier 5\nexit\nexit\n",
        );
        router.daemon("bgpd", &bgpd);
        add_remote_client();
        router
    }

    fn daemon(&mut self, name: &str, configuration: &str) {
        let path = |ending: &str| {
            let path = self.folder.path().join(format!("{name}.{ending}"));
            path.to_str().unwrap().to_owned()
        };
        let directory = self.folder.path().to_str().unwrap();
        fs::write(path("conf"), configuration).unwrap();
        let log = File::create(path("log")).unwrap();
        let mut command = Command::new("ip");
        command.args(["netns", "exec", "labclient"]);
        command.arg(format!("/usr/lib/frr/{name}"));
        command.args(["--vty_socket", directory, "-P", "0", "--log", "stdout"]);
        command.args(["-z", &format!("{directory}/zserv.api")]);
        command.args(["-i", &path("pid"), "-f", &path("conf")]);
        if name == "bfdd" {
            command.args(["--bfdctl", &format!("{directory}/bfdd.sock")]);
        }
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.daemons.push(child);
        wait_for(name, Duration::from_secs(30), || {
            fs::exists(path("vty")).unwrap().then_some(())
        });
    }

    fn vtysh(&self, command: &str) -> String {
        let directory = self.folder.path().to_str().unwrap();
        run("vtysh", &["--vty_socket", directory, "-c", command])
    }

    /// How often the session with each node has been established.
    pub(crate) fn sessions_opened(&self) -> [u64; 3] {
        let summary = self.vtysh("show bgp ipv4 unicast summary json");
        let summary: serde_json::Value = serde_json::from_str(&summary).unwrap();
        NODES.map(|node| {
            summary["peers"][node]["connectionsEstablished"]
                .as_u64()
                .unwrap()
        })
    }

    /// The ORIGIN of each node's route to an IP.
    pub(crate) fn origins(&self, ip: &str) -> Vec<String> {
        let route = self.vtysh(&format!("show bgp ipv4 unicast {ip}/32 json"));
        let route: serde_json::Value = serde_json::from_str(&route).unwrap();
        let paths = route["paths"].as_array().unwrap();
        paths
            .iter()
            .map(|path| path["origin"].as_str().unwrap().to_owned())
            .collect()
    }

    pub(crate) fn configure(&self, lines: &[&str]) {
        let directory = self.folder.path().to_str().unwrap();
        let mut args = vec!["--vty_socket", directory, "-c", "configure terminal"];
        args.extend(lines.iter().flat_map(|line| ["-c", line]));
        run("vtysh", &args);
    }

    /// Waits until all nodes are next hops and the client behind the router reaches nginx.
    fn wait_until_reachable(&self) {
        self.wait_for_next_hops(ADDRESS, LATER, &NODES);
        wait_for("the client reaches nginx", LATER, || remote_curl(ADDRESS));
    }

    /// Waits until the router's kernel has exactly these next hops for the address.
    pub(crate) fn wait_for_next_hops(&self, address: &str, limit: Duration, nodes: &[&str]) {
        wait_or_show(
            &format!("next hops {nodes:?}"),
            limit,
            || (next_hops(address) == nodes).then_some(()),
            || {
                format!(
                    "next hops: {:?}\n{}\n{}",
                    next_hops(address),
                    self.vtysh("show bgp ipv4 unicast"),
                    self.vtysh("show bfd peers brief"),
                )
            },
        );
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        for daemon in &mut self.daemons {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
        let _ = try_run("ip", &["netns", "del", "labfar"]);
    }
}

/// BIRD beside FRR, with port 1790.
struct Bird {
    daemon: Child,
    folder: TempDir,
}

impl Bird {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
        let session = |node: &str| {
            format!(
                "protocol bgp {{ local {ROUTER} port 1790 as 64514; neighbor {node} as 64512; passive on; ipv4 {{ import all; export none; }}; }}\n"
            )
        };
        let sessions: String = NODES.map(session).concat();
        let conf = format!("router id {ROUTER};\nprotocol device {{}}\n{sessions}");
        fs::write(path("conf"), conf).unwrap();
        let mut command = Command::new("ip");
        command.args(["netns", "exec", "labclient", "bird", "-f"]);
        command.args(["-c", &path("conf"), "-s", &path("ctl"), "-P", &path("pid")]);
        let daemon = command.spawn().unwrap();
        Self { daemon, folder }
    }

    /// Waits until this text appears in so many routes for the address.
    fn wait_for_routes(&self, text: &str, count: usize) {
        let socket = self.folder.path().join("ctl");
        let show = format!("show route for {ADDRESS} all");
        let routes = || {
            let args = ["-s", socket.to_str().unwrap(), &show];
            try_run("birdc", &args).unwrap_or_default()
        };
        wait_or_show(
            &format!("BIRD has {count} routes with {text}"),
            SOON,
            || (routes().matches(text).count() == count).then_some(()),
            routes,
        );
    }
}

impl Drop for Bird {
    fn drop(&mut self) {
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
    }
}

/// A client, 192.0.2.2, that reaches the cluster only through the router, 192.0.2.1.
fn add_remote_client() {
    let _ = try_run("ip", &["netns", "del", "labfar"]);
    for line in [
        "netns add labfar",
        "-n labclient link add far0 type veth peer name eth0 netns labfar",
        "-n labclient address add 192.0.2.1/24 dev far0",
        "-n labclient link set far0 up",
        "-n labfar link set lo up",
        "-n labfar address add 192.0.2.2/24 dev eth0",
        "-n labfar link set eth0 up",
        "-n labfar route add default via 192.0.2.1",
        "netns exec labclient sysctl -qw net.ipv4.ip_forward=1",
    ] {
        ip(line);
    }
    for node in stack::nodes().take(NODES.len()) {
        ip(&format!(
            "-n labn{node} route replace 192.0.2.0/24 via {ROUTER}"
        ));
    }
}

fn remote_curl(address: &str) -> Option<String> {
    let url = format!("http://{address}/");
    let curl = [
        "netns", "exec", "labfar", "curl", "-s", "-f", "-m", "2", &url,
    ];
    try_run("ip", &curl).ok()
}

fn next_hops(address: &str) -> Vec<String> {
    let routes = client(&["ip", "route", "show", address]).unwrap_or_default();
    kernel::next_hops(&routes)
}

/// The addresses for which the router has a route from a speaker.
pub(crate) fn advertised() -> Vec<String> {
    let routes = client(&["ip", "route", "show", "proto", "bgp"]).unwrap_or_default();
    let first_words = routes.lines().filter_map(|line| line.split(' ').next());
    first_words
        .filter(|word| word.starts_with("198.51.100."))
        .map(str::to_owned)
        .collect()
}

fn has_metric(node: &str, port: u16, line: &str) -> bool {
    let url = format!("http://{node}:{port}/metrics");
    client(&["curl", "-s", "-f", "-m", "2", &url])
        .is_some_and(|text| text.lines().any(|found| found == line))
}

/// The paths for a prefix in tutorial-1's router, as vtysh's JSON.
fn tutorial_paths(prefix: &str) -> Vec<serde_json::Value> {
    let show = format!("show bgp ipv4 unicast {prefix} json");
    let exec = [
        "exec",
        "-n",
        "metallb-system",
        "deploy/test-bgp-router",
        "--",
        "vtysh",
        "-c",
        &show,
    ];
    let out = try_run("kubectl", &exec).unwrap_or_default();
    serde_json::from_str::<serde_json::Value>(&out)
        .ok()
        .and_then(|route| route["paths"].as_array().cloned())
        .unwrap_or_default()
}

fn next_hops_of(paths: &[serde_json::Value]) -> Vec<&str> {
    let mut hops: Vec<&str> = paths
        .iter()
        .filter_map(|path| path["nexthops"][0]["ip"].as_str())
        .collect();
    hops.sort_unstable();
    hops
}

/// Creates the Service of tutorial-2 with an address from a BGP pool.
fn create_service(config: impl FnOnce()) {
    delete_services();
    config();
    apply_file("manifests/tutorial-2.yaml");
    kubectl(&["scale", "deployment", "nginx", "--replicas=3"]);
    wait_for("nginx has its address", SOON, || {
        (ingress("default", "nginx") == [ADDRESS]).then_some(())
    });
}

fn wait_for_rollout(daemon_set: &str) {
    let limit = "--timeout=180s";
    kubectl(&[
        "rollout",
        "status",
        "-n",
        "metallb-system",
        daemon_set,
        limit,
    ]);
}

#[test]
#[ignore = "needs the lab and FRR: tests/run cluster"]
fn bgp_tutorial_works_as_written() {
    install();
    apply_file("manifests/tutorial-1.yaml");
    wait_for_rollout("deployment/test-bgp-router");
    create_service(|| apply_file("manifests/tutorial-3.yaml"));
    let host_route = format!("{ADDRESS}/32");
    let paths = wait_for(
        "three nodes advertise the address",
        Duration::from_secs(60),
        || {
            let paths = tutorial_paths(&host_route);
            (next_hops_of(&paths) == NODES).then_some(paths)
        },
    );
    for path in &paths {
        assert_eq!(path["valid"], true, "{path}");
        assert_eq!(path["locPrf"], 0, "{path}");
        assert_eq!(path["origin"], "incomplete", "{path}");
        assert!(path["community"].is_null(), "{path}");
    }

    apply_file("manifests/tutorial-4.yaml");
    let paths = wait_for(
        "three nodes also advertise the aggregate",
        Duration::from_secs(60),
        || {
            let whole = tutorial_paths("198.51.100.0/24");
            let paths = tutorial_paths(&host_route);
            let changed = paths.iter().all(|path| path["locPrf"] == 100);
            (next_hops_of(&whole) == NODES && next_hops_of(&paths) == NODES && changed)
                .then_some(paths)
        },
    );
    for path in &paths {
        assert_eq!(path["community"]["string"], "no-advertise", "{path}");
    }
    kubectl(&[
        "delete",
        "-f",
        root().join("manifests/tutorial-1.yaml").to_str().unwrap(),
    ]);
}

mod timed {
    use super::*;

    #[test]
    #[ignore = "needs the lab and FRR: tests/run cluster"]
    fn client_behind_a_router_survives_a_node_failure() {
        install();
        let router = Router::start();
        let timers = [
            "receive-interval 100",
            "transmit-interval 100",
            "detect-multiplier 4",
        ];
        router.configure(&[&["bfd", "profile quick"], &timers[..]].concat());
        create_service(|| {
            let quick = "receive-interval: 100, transmit-interval: 100, detect-multiplier: 4";
            let slow = "receive-interval: 200, transmit-interval: 200, detect-multiplier: 5";
            apply(&with_pools(POOL).replace(slow, quick));
        });
        permit_marks();
        spread_pods();
        router.wait_until_reachable();
        wait_for_sessions(7472);

        // The router sends each connection another way.
        client(&["sysctl", "-qw", "net.ipv4.fib_multipath_hash_policy=1"]).unwrap();
        let leader = leader();
        let dead = failover::NODES.rev().find(|node| *node != leader).unwrap();
        let fault = "with BGP, a node crashes";
        let outage = observe(fault, "labfar", ADDRESS, || {
            lab_command("node", &["disconnect", &dead.to_string()]);
        });
        let mut others = NODES.to_vec();
        others.remove(dead - 1);
        router.wait_for_next_hops(ADDRESS, Duration::from_secs(20), &others);
        lab_command("node", &["connect", &dead.to_string()]);
        router.wait_for_next_hops(ADDRESS, Duration::from_secs(180), &NODES);
        outage.assert_recovered(1);

        kubectl(&["delete", "service", "nginx"]);
        router.wait_for_next_hops(ADDRESS, Duration::from_secs(20), &[]);
        assert_eq!(
            router
                .vtysh("show bgp ipv4 unicast json")
                .matches("\"valid\"")
                .count(),
            0,
            "no route is left"
        );
    }
}

/// The resources of a BGP configuration, one document each.
const RESOURCES: &str = "\
{apiVersion: v1, kind: Secret, type: kubernetes.io/basic-auth, metadata: {name: router}, stringData: {password: first}}
---
{apiVersion: metallb.io/v1beta1, kind: BFDProfile, metadata: {name: quick}, spec: {receiveInterval: 200, transmitInterval: 200, detectMultiplier: 5}}
---
{apiVersion: metallb.io/v1beta2, kind: BGPPeer, metadata: {name: router}, spec: {myASN: 64512, peerASN: 64513, peerAddress: 172.30.0.200, bfdProfile: quick, passwordSecret: {name: router}}}
---
{apiVersion: metallb.io/v1beta2, kind: BGPPeer, metadata: {name: bird}, spec: {myASN: 64512, peerASN: 64514, peerAddress: 172.30.0.200, peerPort: 1790}}
---
{apiVersion: metallb.io/v1beta1, kind: Community, metadata: {name: names}, spec: {communities: [{name: marked, value: '64512:1'}]}}
---
{apiVersion: metallb.io/v1beta1, kind: IPAddressPool, metadata: {name: routed}, spec: {addresses: [198.51.100.0/24], avoidBuggyIPs: true}}
---
{apiVersion: metallb.io/v1beta1, kind: BGPAdvertisement, metadata: {name: all}, spec: {communities: [marked]}}
";

#[test]
#[ignore = "needs the lab and FRR: tests/run cluster"]
fn changed_resources_change_sessions_and_routes() {
    install();
    install_manifest(NATIVE);
    let router = Router::start();
    let bird = Bird::start();
    let set_password = |password: &str| {
        for node in NODES {
            let neighbor = format!("neighbor {node} password {password}");
            router.configure(&["router bgp 64513", &neighbor]);
        }
    };
    set_password("first");
    let change = |from: &str, to: &str| {
        assert!(RESOURCES.contains(from));
        let documents = RESOURCES.split("---\n");
        let document = documents
            .into_iter()
            .find(|document| document.contains(from))
            .unwrap();
        apply_resources(&document.replace(from, to));
    };
    create_service(|| {
        delete_config_map();
        apply_resources(RESOURCES);
    });
    router.wait_until_reachable();
    let wait_for_route = |prefix: &str, text: &str| {
        let show = format!("show bgp ipv4 unicast {prefix}");
        wait_or_show(
            &format!("route {prefix} with {text}"),
            SOON,
            || {
                let paths = router.vtysh(&show);
                (paths.matches(text).count() == NODES.len()).then_some(())
            },
            || router.vtysh("show bgp ipv4 unicast") + &router.vtysh(&show),
        );
    };
    wait_for_route("198.51.100.1/32", "Community: 64512:1");
    bird.wait_for_routes("(64512,1)", NODES.len());

    change("64512:1", "64512:2");
    wait_for_route("198.51.100.1/32", "Community: 64512:2");
    bird.wait_for_routes("(64512,2)", NODES.len());
    change("[marked]", "[marked], peers: [router]");
    bird.wait_for_routes("BGP.as_path", 0);
    router.wait_for_next_hops(ADDRESS, SOON, &NODES);
    change("[marked]", "[], aggregationLength: 24");
    wait_for_route("198.51.100.0/24", "Last update");
    router.wait_for_next_hops(ADDRESS, SOON, &[]);
    change("[marked]", "[]");
    router.wait_for_next_hops(ADDRESS, SOON, &NODES);
    change("receiveInterval: 200", "receiveInterval: 300");
    wait_for("BFD uses the new interval", SOON, || {
        let peers = router.vtysh("show bfd peers");
        (peers.matches("Receive interval: 300ms").count() == NODES.len()).then_some(())
    });

    change("password: first", "password: second");
    router.wait_for_next_hops(ADDRESS, SOON, &[]);
    set_password("second");
    router.wait_for_next_hops(ADDRESS, LATER, &NODES);
    for (kind, name, left) in [("bgpadvertisement", "all", 0), ("bgppeer", "router", 3)] {
        kubectl(&["delete", "-n", "metallb-system", kind, name]);
        router.wait_for_next_hops(ADDRESS, SOON, &[]);
        bird.wait_for_routes("BGP.as_path", left);
        apply_resources(RESOURCES);
        set_password("first");
        router.wait_for_next_hops(ADDRESS, LATER, &NODES);
    }
}

#[test]
#[ignore = "needs the lab and FRR: tests/run cluster"]
fn frr_mode_manifest_announces_and_exports_metrics() {
    install();
    let router = Router::start();
    apply_file("manifests/metallb-frr.yaml");
    wait_for_rollout("daemonset/speaker");
    create_service(|| apply(&with_pools(POOL)));
    router.wait_until_reachable();
    wait_for_sessions(7473);
}

#[test]
#[ignore = "needs the lab and FRR: tests/run cluster"]
fn frr_manifest_of_0_12_works_beside_its_idle_frr() {
    install();
    let router = Router::start();
    // Only the DaemonSet differs from the manifest without FRR.
    kubectl(&["delete", "-n", "metallb-system", "daemonset", "speaker"]);
    apply_file("tests/cluster/e2e/frr-sidecars.yaml");
    wait_for_rollout("daemonset/speaker");
    assert_eq!(ready_pods("component=speaker"), 3);
    create_service(|| apply(&with_pools(POOL)));
    router.wait_until_reachable();
    // bfdd in the sidecar has bound BFD's port: the speaker receives through a raw socket.
    wait_for_sessions(7473);
    assert!(
        NODES.iter().all(|node| !router
            .vtysh(&format!("show bfd peer {node}"))
            .contains("Status: down")),
        "{}",
        router.vtysh("show bfd peers brief")
    );
}

#[test]
#[ignore = "needs the lab and FRR: tests/run cluster"]
fn lost_sessions_are_explained() {
    install();
    create_service(|| apply(&with_pools(POOL)));
    // There is no router yet.
    assert_explained("nginx", "no-route");
    assert_described("node", "node-1", "bgp-session-down");
    let router = Router::start();
    router.wait_until_reachable();
    assert_healthy();
    drop(router);
    assert_explained("nginx", "no-route");
}

/// How often each session was established, and for which next hops the path has the community GRACEFUL_SHUTDOWN.
struct Handover {
    established: Vec<u64>,
    leaving: Vec<String>,
}

impl Router {
    fn handover(&self) -> Handover {
        let show = |what: &str| -> serde_json::Value {
            serde_json::from_str(&self.vtysh(&format!("show bgp {what} json"))).unwrap()
        };
        let neighbors = show("neighbors");
        let established = NODES.map(|node| neighbors[node]["connectionsEstablished"].as_u64());
        let route = show(&format!("ipv4 unicast {ADDRESS}/32"));
        let paths = route["paths"].as_array().cloned().unwrap_or_default();
        let is_leaving = |path: &serde_json::Value| {
            let community = path["community"]["string"].as_str();
            community.is_some_and(|community| community.contains("graceful-shutdown"))
        };
        let leaving: Vec<_> = paths.into_iter().filter(is_leaving).collect();
        Handover {
            established: established.into_iter().flatten().collect(),
            leaving: next_hops_of(&leaving)
                .into_iter()
                .map(str::to_owned)
                .collect(),
        }
    }
}

#[test]
#[ignore = "needs the lab and FRR: tests/run cluster"]
fn drained_node_withdraws_its_routes_after_a_notice() {
    install();
    let router = Router::start();
    // On a busy machine, BFD would end sessions.
    let config = with_pools(POOL).replace(", bfd-profile: quick", "");
    create_service(|| apply(&config));
    router.wait_until_reachable();
    assert_eq!(router.handover().leaving, [""; 0]);
    let mut sessions = Vec::new();
    assert_served_during("labfar", ADDRESS, || {
        std::thread::scope(|scope| {
            scope.spawn(|| run(FERROLB, &["drain", "node-2"]));
            sessions = wait_for("the router knows that the node leaves", SOON, || {
                let now = router.handover();
                (now.leaving == [NODES[1]]).then_some(now.established)
            });
            router.wait_for_next_hops(ADDRESS, SOON, &[NODES[0], NODES[2]]);
        });
    });
    run(FERROLB, &["drain", "--undo", "node-2"]);
    router.wait_for_next_hops(ADDRESS, SOON, &NODES);
    // The node has kept its session.
    let after = router.handover();
    assert_eq!((after.established, after.leaving.len()), (sessions, 0));
}

/// Waits until BGP and BFD with the router are up on all nodes, according to the metrics on this port.
fn wait_for_sessions(port: u16) {
    for node in NODES {
        for line in [
            format!("metallb_bgp_session_up{{peer=\"{ROUTER}:179\"}} 1"),
            format!("metallb_bfd_session_up{{peer=\"{ROUTER}\"}} 1"),
        ] {
            wait_for(&format!("{node}: {line}"), LATER, || {
                has_metric(node, port, &line).then_some(())
            });
        }
    }
}
