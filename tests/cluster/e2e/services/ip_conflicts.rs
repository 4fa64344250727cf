//! Conflict detection, from the API server to the packet. The cases in which a node replies are acceptance tests, because IPVS matters.

use std::io::{Read as _, Write as _};
use std::mem::ManuallyDrop;
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::lab::root;
use crate::namespace::Namespace;
use crate::{
    ADDRESS, LATER, SOON, apply, arp, client, config_map, curl, fresh, get, has_event, ingress,
    install, kubectl, lab, layer2_pool, service, wait_for,
};

/// The lab's client stands for the router.
const ROUTER: &str = "172.30.0.200";
const NODE: &str = "172.30.0.11";
/// Also the default gateway of the nodes.
const API_SERVER: &str = "172.30.0.1";
/// The pool in these tests that has [`ADDRESS`] has one more IP.
const FREE: &str = "172.30.0.129";

const RECORDS: [&str; 4] = [
    "configmap",
    "-n",
    "metallb-system",
    "ferrolb-taken-addresses",
];

/// A web server that returns `host`.
struct Server {
    process: Child,
    _folder: tempfile::TempDir,
}

impl Server {
    fn start(command: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("index.html"), "host").unwrap();
        let server = Command::new(root().join("lab").join(command[0]))
            .args(&command[1..])
            .args(["busybox", "httpd", "-f", "-p", "80", "-h"])
            .arg(folder.path())
            .stdin(Stdio::null())
            .spawn();
        Self {
            process: server.unwrap(),
            _folder: folder,
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Whether the host itself answers within a second, and not a Service.
fn answers(address: &str) -> bool {
    let limit = Duration::from_secs(1);
    let get = || {
        let address = SocketAddr::new(address.parse().unwrap(), 80);
        let mut stream = TcpStream::connect_timeout(&address, limit)?;
        stream.set_read_timeout(Some(limit))?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        std::io::Result::Ok(answer.ends_with("host"))
    };
    get().unwrap_or(false)
}

fn answers_on_node(address: &str) -> bool {
    // The lab deletes it.
    let node = ManuallyDrop::new(Namespace {
        name: "labn2".to_owned(),
    });
    node.enter(|| answers(address))
}

fn answers_in_pod(address: &str) -> bool {
    let get = format!(r"printf 'GET / HTTP/1.0\r\n\r\n' | /bin/busybox nc -w 1 {address} 80");
    let exec = ["exec", "deploy/nginx", "--", "/bin/busybox", "sh", "-c"];
    let answer = lab::try_run("kubectl", &[&exec[..], &[&get]].concat());
    answer.is_ok_and(|answer| answer.ends_with("host"))
}

/// The tutorial's Service runs, a speaker probes the LAN, and nothing is known about any conflict.
fn prepare() {
    fresh();
    patch_records(r#"{"data":null}"#);
    wait_for_prober();
}

pub(crate) fn wait_for_prober() {
    wait_for("a speaker registers for the LAN", LATER, || {
        annotation("subnet-172.30.0.0_24")
    });
}

pub(crate) fn patch_records(patch: &str) {
    kubectl(&[&["patch", "--type=merge", "-p", patch], &RECORDS[..]].concat());
}

/// Removes FerroLB's rule for the ConfigMap of IP conflicts from a Role, and waits until its ServiceAccount has lost the permission.
fn forbid_writing_records(role: &str, account: &str) {
    let mut role = get(&["role", "-n", "metallb-system", role]);
    let rules = role["rules"].as_array_mut().unwrap();
    rules.retain(|rule| rule["resources"][0] != "configmaps");
    apply(&role.to_string());
    let account = format!("--as=system:serviceaccount:metallb-system:{account}");
    let review = [
        "auth",
        "can-i",
        "patch",
        "configmap/ferrolb-taken-addresses",
        "--namespace=metallb-system",
        &account,
    ];
    wait_for("the rule is gone", SOON, || {
        lab::try_run("kubectl", &review).err()
    });
}

fn annotation(name: &str) -> Option<String> {
    let annotation = &get(&RECORDS)["metadata"]["annotations"][format!("probes.ferrolb.io/{name}")];
    annotation.as_str().map(str::to_owned)
}

pub(crate) fn requesting(name: &str, ip: &str) -> String {
    service(name).replace("spec: {", &format!("spec: {{loadBalancerIP: {ip}, "))
}

pub(crate) fn wait_for_ip(name: &str, ip: &str) {
    let assigned = wait_for(&format!("{name} gets an IP"), LATER, || {
        ingress("default", name).pop()
    });
    assert_eq!(assigned, ip, "{name}");
}

pub(crate) fn wait_for_event(name: &str, reason: &str, text: &str) {
    wait_for(&format!("an Event on {name} says {text:?}"), LATER, || {
        has_event("Service", name, reason, text).then_some(())
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn services_do_not_take_the_addresses_of_hosts() {
    prepare();
    let _servers = [Server::start(&["client"]), Server::start(&["sh", "1"])];
    for node in 1..=3 {
        let (pods, node) = (format!("10.244.{node}.0/24"), format!("172.30.0.1{node}"));
        client(&["ip", "route", "replace", &pods, "via", &node]).unwrap();
    }
    let places = [answers, answers_on_node, answers_in_pod];
    for connect in places {
        for host in [NODE, ROUTER] {
            wait_for("the hosts answer", LATER, || connect(host).then_some(()));
        }
    }
    let pool = format!("[{API_SERVER}/32, {NODE}/32, {ROUTER}/32, 172.30.0.128/31]");
    apply(&config_map(&format!(
        "address-pools: [{{name: lan, protocol: layer2, addresses: {pool}}}]"
    )));
    let is_done = AtomicBool::new(false);
    let names = ["one", "two", "three"];
    let failed: Vec<(&str, Instant)> = thread::scope(|scope| {
        let observers: Vec<_> = places
            .into_iter()
            .flat_map(|connect| [NODE, ROUTER].map(|host| (connect, host)))
            .map(|(connect, host)| {
                let is_done = &is_done;
                scope.spawn(move || {
                    let mut failed = Vec::new();
                    while !is_done.load(Ordering::Relaxed) {
                        let started = Instant::now();
                        if !connect(host) {
                            failed.push((host, started));
                        }
                        thread::sleep(Duration::from_millis(500).saturating_sub(started.elapsed()));
                    }
                    failed
                })
            })
            .collect();
        apply(&names.map(service).concat());
        let result = std::panic::catch_unwind(|| {
            wait_for(
                "one Service has the free address, and the others say why not",
                LATER,
                || {
                    let (served, waiting): (Vec<&str>, Vec<&str>) = names
                        .into_iter()
                        .partition(|name| ingress("default", name) == ["172.30.0.129"]);
                    let says = |name: &str, text: &str| {
                        has_event("Service", name, "AllocationFailed", text)
                    };
                    let is_explained = waiting.iter().all(|name| {
                        ingress("default", name).is_empty()
                            && says(name, "172.30.0.1 by an API server")
                            && says(name, "172.30.0.11 by node node-1")
                            && says(name, "172.30.0.200 by the host with MAC address")
                    });
                    (served.len() == 1 && is_explained).then_some(())
                },
            );
            thread::sleep(Duration::from_secs(5));
        });
        is_done.store(true, Ordering::Relaxed);
        let failed = observers
            .into_iter()
            .flat_map(|thread| thread.join().unwrap())
            .collect();
        result.unwrap();
        failed
    });
    println!(
        "{}",
        kubectl(&["get", "events", "--sort-by=.lastTimestamp"])
    );
    assert_eq!(failed, []);

    apply(&[requesting("device", ROUTER), requesting("node", NODE)].concat());
    wait_for_ip("node", NODE);
    wait_for_event("device", "AllocationFailed", &format!("has {ROUTER}"));
    assert!(ingress("default", "device").is_empty());

    patch_records(&format!(
        r#"{{"data":{{"{ADDRESS}":"02:00:00:00:00:99"}}}}"#
    ));
    wait_for("an entry without a device is removed", LATER, || {
        get(&RECORDS)["data"][ADDRESS].is_null().then_some(())
    });
    assert_eq!(ingress("default", "nginx"), [ADDRESS]);
    assert!(curl(ADDRESS).is_some());
    patch_records(r#"{"data":null}"#);
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn only_unused_ips_in_a_subnet_with_a_prober_wait_for_a_probe() {
    prepare();
    apply(&config_map(
        "address-pools:
- {name: lan, protocol: layer2, addresses: [172.30.0.128/31, 172.30.0.170/32]}
- {name: bgp, protocol: bgp, addresses: [172.30.0.171/32]}
- {name: routed, protocol: layer2, addresses: [198.51.100.0/24]}",
    ));
    let sharing = |name: &str, port: &str| {
        requesting(name, "172.30.0.170")
            .replace(
                "}\nspec",
                ", annotations: {metallb.universe.tf/allow-shared-ip: key}}\nspec",
            )
            .replace("port: 80", port)
    };
    apply(&sharing("first", "port: 80"));
    wait_for_ip("first", "172.30.0.170");
    let last_request = annotation("request");
    assert!(last_request.as_ref().unwrap().contains("172.30.0.170"));

    kubectl(&["delete", "service", "nginx"]);
    let unprobed = [
        ("released", ADDRESS),
        ("bgp", "172.30.0.171"),
        ("routed", "198.51.100.1"),
    ];
    apply(
        &(unprobed.map(|(name, ip)| requesting(name, ip)).concat()
            + &sharing("shared", "port: 81")),
    );
    for (name, ip) in unprobed.into_iter().chain([("shared", "172.30.0.170")]) {
        wait_for_ip(name, ip);
    }
    assert_eq!(annotation("request"), last_request);

    // No speaker can take this subnet over.
    let registration =
        serde_json::json!({"probes.ferrolb.io/subnet-198.51.100.0_24": r#"{"node":"gone"}"#});
    patch_records(&serde_json::json!({"metadata": {"annotations": registration}}).to_string());
    apply(&requesting("unanswered", "198.51.100.2"));
    wait_for_ip("unanswered", "198.51.100.2");
    assert!(annotation("request").unwrap().contains("198.51.100.2"));
    wait_for("the registration is removed", SOON, || {
        annotation("subnet-198.51.100.0_24").is_none().then_some(())
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn requested_ip_is_served_when_the_old_load_balancer_releases_it() {
    // No other test uses this IP: the controller does not probe one that a Service has released in the last minute.
    const MOVED: &str = "172.30.0.177";
    prepare();
    apply(&layer2_pool(&format!("{ADDRESS}/32, {MOVED}/32")));
    let old_owner = |change| {
        client(&["ip", "address", change, MOVED, "dev", "eth0"]).unwrap();
    };
    old_owner("add");
    let waited = std::panic::catch_unwind(|| {
        apply(&requesting("moved", MOVED));
        wait_for_event("moved", "AllocationFailed", &format!("has {MOVED}"));
        assert!(ingress("default", "moved").is_empty());
    });
    old_owner("delete");
    waited.unwrap();
    wait_for_ip("moved", MOVED);
    wait_for_event("moved", "nodeAssigned", "");
    wait_for("the entry is removed", SOON, || {
        get(&RECORDS)["data"][MOVED].is_null().then_some(())
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn proxy_arp_costs_no_ip() {
    prepare();
    apply(&layer2_pool("172.30.0.128/32, 172.30.0.172/30"));
    let set_proxy = |value: u8| {
        let settings = ["forwarding", "proxy_arp_pvlan"]
            .map(|name| format!("net.ipv4.conf.eth0.{name}={value}"));
        client(&[
            "sysctl",
            &settings[0],
            &settings[1],
            "net.ipv4.neigh.eth0.proxy_delay=0",
        ])
        .unwrap();
    };
    // A speaker remembers a proxy until it restarts, and the absence of one for a minute.
    let restart_speakers = || {
        kubectl(&[
            "delete",
            "pods",
            "-n",
            "metallb-system",
            "-l",
            "component=speaker",
        ]);
        wait_for("the new speakers announce", LATER, || crate::owner(ADDRESS));
    };
    restart_speakers();
    set_proxy(1);
    let result = std::panic::catch_unwind(|| {
        for (name, ip) in [("one", "172.30.0.172"), ("two", "172.30.0.173")] {
            apply(&service(name));
            wait_for_ip(name, ip);
            wait_for_event(name, "nodeAssigned", "");
        }
    });
    set_proxy(0);
    for node in ["1", "2", "3"] {
        lab::lab("sh", &[node, "ip", "neighbour", "flush", "dev", "eth0"]);
    }
    restart_speakers();
    result.unwrap();
    let events = get(&["events", "-A", "--field-selector=reason=ProxyARP"]);
    assert_eq!(events["items"].as_array().unwrap().len(), 1, "{events}");
    assert!(get(&RECORDS)["data"].is_null());
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn first_installation_probes_the_ips_of_waiting_services() {
    fresh();
    let installation = [
        "deployment/controller",
        "daemonset/speaker",
        "configmap/ferrolb-taken-addresses",
    ];
    kubectl(&[&["delete", "-n", "metallb-system"], &installation[..]].concat());
    kubectl(&["delete", "pods", "--all", "-n", "metallb-system"]);
    kubectl(&[
        "delete",
        "--ignore-not-found",
        "-n",
        "metallb-system",
        "secret/memberlist",
    ]);
    apply(&layer2_pool(&format!("{ROUTER}/32, 172.30.0.128/31")));
    apply(&service("waiting"));
    install();
    wait_for_ip("waiting", FREE);
    wait_for_event("waiting", "AddressConflict", &format!("has {ROUTER}"));
    patch_records(r#"{"data":null}"#);
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn with_the_rbac_of_metallb_the_speaker_withholds_the_ip_of_a_device() {
    prepare();
    forbid_writing_records("controller", "controller");
    forbid_writing_records("pod-lister", "speaker");
    apply(&layer2_pool(&format!("{ADDRESS}/32, {ROUTER}/32")));
    apply(&service("unlucky"));
    wait_for_ip("unlucky", ROUTER);
    wait_for_event("unlucky", "AddressConflict", "so it is not announced");
    assert_eq!(arp(ROUTER), [].into(), "no node replies");
    assert!(get(&RECORDS)["data"].is_null());
    kubectl(&["delete", "service", "unlucky"]);
}
