//! Hosts that lack something: an old kernel, or packet sockets. The pods have the capabilities and probes of MetalLB 0.12.1.
//!
//! `tests/old-kernel` imitates the kernel. The variable `STATIC_BINARY` names another binary than the lab's, such as a release build.

use std::time::Duration;

use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::lab::{root, run, run_dir, try_run};
use crate::problems::{assert_described, assert_status, ferrolb};
use crate::routers::{NODES, ROUTER, Router};
use crate::{
    ADDRESS, LATER, LAYER2_CONFIG, NATIVE, apply, apply_file, client, config_map, curl,
    delete_services, get, ingress, is_ready, kubectl, lab_command, owner, ready_pods, repair_nodes,
    service, wait_for, wait_for_rollout,
};

const IMAGE: &str = "localhost/old-kernel:1";
const IPV6_ADDRESS: &str = "[fd30::1000]";
const BGP_IP: &str = "198.51.100.1";
const PASSWORD: &str = "secret";

/// The paths of the program that imitates the kernel, and of FerroLB.
struct OldKernel {
    wrapper: String,
    binary: String,
}

impl OldKernel {
    /// Also loads [`IMAGE`] on all nodes.
    fn build() -> Self {
        let in_lab = |name| run_dir().join(name).to_str().unwrap().to_owned();
        let wrapper = in_lab("old-kernel");
        let binary = std::env::var("STATIC_BINARY").unwrap_or_else(|_| in_lab("images/ferrolb"));
        let source = root().join("tests/old-kernel/run.c");
        run(
            "cc",
            &[
                "-static",
                "-Wall",
                "-Werror",
                "-o",
                &wrapper,
                source.to_str().unwrap(),
            ],
        );
        let files = [
            format!("{wrapper}=/old-kernel"),
            format!("{binary}=/ferrolb"),
        ];
        lab_command("image", &[IMAGE, "/old-kernel", &files[0], &files[1]]);
        Self { wrapper, binary }
    }

    fn ferrolb(&self, error: &str, arguments: &[&str]) -> String {
        wait_for(&format!("ferrolb {arguments:?} succeeds"), LATER, || {
            try_run(&self.wrapper, &[&[error, &self.binary], arguments].concat()).ok()
        })
    }
}

/// Applies the manifest with MetalLB's probes and capabilities. `change` gets the container of each component.
fn apply_manifest(change: impl Fn(&mut Value)) {
    let manifest = std::fs::read_to_string(root().join(NATIVE)).unwrap();
    let mut objects: Vec<Value> = serde_yaml::Deserializer::from_str(&manifest)
        .map(|document| Value::deserialize(document).unwrap())
        .collect();
    let containers = objects
        .iter_mut()
        .filter_map(|object| object.pointer_mut("/spec/template/spec/containers/0"));
    for container in containers {
        container["livenessProbe"]["httpGet"]["path"] = json!("/metrics");
        // MetalLB's delay of 10 s would hide a speaker that looks Ready for a moment.
        container["readinessProbe"] =
            json!({"httpGet": {"path": "/metrics", "port": "monitoring"}, "periodSeconds": 1});
        if container["name"] == "speaker" {
            container["securityContext"]["capabilities"]["add"] = json!(["NET_RAW"]);
        }
        change(container);
    }
    apply(&json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string());
}

/// Installs FerroLB with a layer 2 pool, and waits until the tutorial's page is served.
fn install(change: impl Fn(&mut Value)) {
    repair_nodes();
    delete_services();
    apply_manifest(change);
    apply_file(LAYER2_CONFIG);
    wait_for_rollout();
    apply_file("manifests/tutorial-2.yaml");
    wait_for("the page is served by ARP", LATER, || curl(ADDRESS));
}

/// Adds FRR as a peer with a password, and waits until all nodes advertise a new Service.
fn add_bgp() -> Router {
    let router = Router::start();
    for node in NODES {
        router.configure(&[
            "router bgp 64513",
            &format!("neighbor {node} password {PASSWORD}"),
        ]);
    }
    apply(&config_map(&format!(
        "peers:
- {{my-asn: 64512, peer-asn: 64513, peer-address: {ROUTER}, password: {PASSWORD}, bfd-profile: default}}
bfd-profiles:
- {{name: default}}
address-pools:
- {{name: lan, protocol: layer2, addresses: [172.30.0.128/26, 'fd30::1000/120']}}
- {{name: routed, protocol: bgp, addresses: [{BGP_IP}/32], auto-assign: false}}"
    )));
    apply(&crate::services::ip_conflicts::requesting("routed", BGP_IP));
    router.wait_for_next_hops(BGP_IP, LATER, &NODES);
    router
}

fn pods(selector: &str) -> Vec<Value> {
    let list = get(&["pods", "-n", "metallb-system", "-l", selector]);
    list["items"].as_array().unwrap().clone()
}

fn restarts(pod: &Value) -> u64 {
    let count = &pod["status"]["containerStatuses"][0]["restartCount"];
    count.as_u64().unwrap_or_default()
}

/// `error` is what system calls return that Linux 3.10 lacks.
fn works_on_an_old_kernel(error: &str) {
    let kernel = OldKernel::build();
    install(|container| {
        container["image"] = json!(IMAGE);
        container["command"] = json!(["/old-kernel", error, "/ferrolb", container["name"]]);
    });
    apply(&service("ipv6").replace("spec: {", "spec: {ipFamilies: [IPv6], "));
    client(&["ip", "neighbour", "flush", "all"]).unwrap();
    for ip in [ADDRESS, IPV6_ADDRESS] {
        let page = wait_for(&format!("{ip} is served"), LATER, || curl(ip));
        assert!(page.starts_with("nginx-"), "{page}");
    }
    let _router = add_bgp();

    for name in [
        "metallb_bgp_session_up",
        "process_open_fds",
        "process_cpu_seconds_total",
    ] {
        wait_for(&format!("{name} is exported"), LATER, || {
            let metrics = run("curl", &["-sSfk", "https://172.30.0.11:9120/metrics"]);
            metrics.contains(name).then_some(())
        });
    }
    let status = kernel.ferrolb(error, &["status"]);
    assert!(status.contains("needs Linux 4.18"), "{status}");
    kernel.ferrolb(error, &["preflight"]);
    kernel.ferrolb(error, &["explain", "nginx"]);
    kernel.ferrolb(error, &["check", "manifests/examples/standalone"]);
    let converted = kernel.ferrolb(error, &["migrate", "convert"]);
    assert!(converted.contains("kind: IPAddressPool"), "{converted}");

    let first = wait_for("one node replies", LATER, || owner(ADDRESS));
    lab_command("node", &["disconnect", &first.to_string()]);
    // The only pod may have been on that node.
    kubectl(&["scale", "deployment", "nginx", "--replicas=3"]);
    wait_for("another node takes over", LATER, || {
        owner(ADDRESS).filter(|next| *next != first)?;
        curl(ADDRESS)
    });
    // The filter kills a process that uses an unlisted interface.
    for pod in pods("app=metallb") {
        assert_eq!(restarts(&pod), 0, "{}", pod["status"]);
    }
    lab_command("node", &["connect", &first.to_string()]);
}

#[test]
#[ignore = "needs the lab: tests/run cluster hosts"]
fn old_kernel_serves_layer2_and_bgp() {
    works_on_an_old_kernel("ENOSYS");
}

#[test]
#[ignore = "needs the lab: tests/run cluster hosts"]
fn old_runtime_serves_layer2_and_bgp() {
    works_on_an_old_kernel("EPERM");
}

#[test]
#[ignore = "needs the lab: tests/run cluster hosts"]
fn speakers_without_packet_sockets_stop_the_rollout_unless_they_have_bgp_peers() {
    install(|_| {});
    kubectl(&["scale", "deployment", "nginx", "--replicas=3"]);
    let names = ["a", "b", "c", "d", "e", "f"];
    apply(&names.map(service).concat());
    let ips = names.map(|name| wait_for("an IP", LATER, || ingress("default", name).pop()));

    apply_manifest(|container| container["securityContext"]["capabilities"]["add"] = json!([]));
    let failed = wait_for("the new speaker has exited twice", LATER, || {
        let mut updated = pods("component=speaker");
        updated.retain(|pod| !pod["spec"].to_string().contains("NET_RAW"));
        assert!(
            updated.len() <= 1 && !updated.iter().any(is_ready),
            "{updated:?}"
        );
        updated.pop().filter(|pod| restarts(pod) >= 2)
    });
    assert_eq!(ready_pods("component=speaker"), 2);
    let name = failed["metadata"]["name"].as_str().unwrap();
    wait_for("the last log line names the cause", LATER, || {
        let line = try_run(
            "kubectl",
            &["logs", "-n", "metallb-system", "--tail=1", name],
        )
        .ok()?;
        line.contains("CAP_NET_RAW").then_some(())
    });
    client(&["ip", "neighbour", "flush", "all"]).unwrap();
    for ip in &ips {
        wait_for(&format!("{ip} is served"), Duration::from_secs(30), || {
            curl(ip)
        });
    }

    let router = add_bgp();
    wait_for_rollout();
    router.wait_for_next_hops(BGP_IP, LATER, &NODES);
    assert_status("layer2-unavailable");
    assert_described("node", "node-1", "layer2-unavailable");
    let readiness = run("curl", &["-sSi", "http://172.30.0.11:7472/readyz"]);
    assert!(readiness.starts_with("HTTP/1.1 503"), "{readiness}");
    wait_for("only the BGP Service counts as announced", LATER, || {
        let services = &ferrolb(&["status", "-o", "json"])["services"];
        (services["announced"] == 1 && services["notAnnounced"] == names.len() + 1).then_some(())
    });
}
