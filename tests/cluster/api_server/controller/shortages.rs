//! Running components keep serving on a node that has no free process ID, no free file descriptor, or no working DNS.

use std::collections::BTreeSet;

use super::*;

mod dns;
mod node;
#[path = "../../../support/threads.rs"]
mod threads;

use node::Node;

/// The API server's address on the lab's LAN.
const LAN_SERVER: &str = "172.30.0.1";

const LAN_POOL: &str =
    "address-pools: [{name: lan, protocol: layer2, addresses: [172.30.0.128-172.30.0.191]}]";

fn prepare(config: &str) -> Api {
    manifests();
    let api = Api::start();
    clear(&api);
    configure(&api, config);
    api
}

fn service(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"namespace": "default", "name": name},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}})
}

/// Creates a Service with the IP 172.30.0.`last` and a ready endpoint, without a controller.
fn create_assigned(api: &Api, last: u8) -> String {
    let (name, ip) = (format!("web-{last}"), format!("172.30.0.{last}"));
    let service = service(&name);
    create(api, &service);
    let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"namespace": "default", "name": name,
            "labels": {"kubernetes.io/service-name": name, "test": "shortages"}},
        "addressType": "IPv4", "ports": [{"port": 80}],
        "endpoints": [{"addresses": ["10.244.0.2"], "nodeName": Node::name_of(1)}]});
    lab::apply(&slice.to_string());
    let service_path = path(&name_of(&service));
    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": ip}]}}});
    api.send("PATCH", &format!("{service_path}/status"), &status)
        .unwrap();
    ip
}

fn clean_up(api: &Api) {
    clear(api);
    kubectl(&["delete", "endpointslices", "-l", "test=shortages"]);
}

/// Waits until these nodes, and no others, reply to ARP requests for the IPs, and each IP has a reply.
fn wait_until_announced_by(nodes: &[&Node], ips: &[String], speaker: &Component) {
    let expected: BTreeSet<Option<String>> = nodes.iter().map(|node| Some(node.mac())).collect();
    let announcer = |ip: &String| {
        let replies = try_run("arping", &["-r", "-c1", "-w1", "-I", "lan0", ip]);
        Some(replies.ok()?.trim().to_owned())
    };
    lab::wait_or_show(
        &format!("{expected:?} announce {ips:?}"),
        TIMEOUT,
        || (ips.iter().map(announcer).collect::<BTreeSet<_>>() == expected).then_some(()),
        || speaker.log(),
    );
}

#[test]
#[ignore = "needs root and the lab's API server; run by tests/run"]
fn speaker_takes_over_ips_without_a_free_process_id() {
    let api = prepare(LAN_POOL);
    let settings = json!({"data": {"ferrolb": "gossip: {fast-detection: true}"}});
    api.send("PATCH", CONFIG, &settings).unwrap();
    let ips: Vec<String> = (128..134).map(|last| create_assigned(&api, last)).collect();
    let (first, second) = (Node::new(1), Node::new(2));
    let mut limited = first.start_speaker(LAN_SERVER, &threads::AS_NOBODY);
    let other = second.start_speaker(LAN_SERVER, &[]);
    wait_until_announced_by(&[&first, &second], &ips, &limited);

    threads::forbid_new(&[limited.child.id()]);
    second.disconnect();
    wait_until_announced_by(&[&first], &ips, &limited);
    let new = create_assigned(&api, 140);
    wait_until_announced_by(&[&first], &[new], &limited);
    assert_eq!(limited.child.try_wait().unwrap(), None, "{}", limited.log());
    drop((limited, other));
    clean_up(&api);
}

#[test]
#[ignore = "needs root and the lab's API server; run by tests/run"]
fn controller_looks_up_the_api_server_without_a_free_process_id() {
    let api = prepare(ONE_POOL);
    let folder = tempfile::tempdir().unwrap();
    let host = Host {
        server: "localhost",
        prefix: &threads::AS_NOBODY,
    };
    let controller = Component::controller_on(host, folder.path(), 17604);
    let assigns_ip = |name: &str| {
        create(&api, &service(name));
        let ip = || lab::ingress("default", name).pop();
        lab::wait_or_show(name, TIMEOUT, ip, || controller.log());
    };
    assigns_ip("before");

    threads::forbid_new(&[controller.child.id()]);
    lab_command("apiserver", &["kill"]);
    lab_command("apiserver", &["start"]);
    assigns_ip("after");
    drop(controller);
    clear(&api);
}

#[test]
#[ignore = "needs root and the lab's API server; run by tests/run"]
fn speaker_announces_its_first_ip_without_a_free_file_descriptor() {
    let api = prepare(LAN_POOL);
    let node = Node::new(1);
    let speaker = node.start_speaker(LAN_SERVER, &[]);
    let is_ready = || try_run("curl", &["-sfm2", &format!("{}:7472/readyz", node.ip())]).ok();
    lab::wait_or_show("speaker is ready", TIMEOUT, is_ready, || speaker.log());

    // The three standard streams and the speaker's first files are always open. `poll` rejects more files than the limit.
    let process = format!("--pid={}", speaker.child.id());
    lab::run("prlimit", &[&process, "--nofile=8"]);
    let ip = create_assigned(&api, 128);
    wait_until_announced_by(&[&node], &[ip], &speaker);
    drop(speaker);
    clean_up(&api);
}
