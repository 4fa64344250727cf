//! The controller against a real kube-apiserver and etcd, with RBAC and its service account's own token.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use crate::api::Api;
use crate::histories;
use crate::histories::{Comparison, History, Manifest, Operation, RecordedEvent, State, Step};
use crate::lab;
use crate::lab::{FERROLB, kubectl, lab as lab_command, try_run, wait_for};

mod extreme_values;
mod plan;
mod restore;
mod shortages;

/// Where a component runs.
#[derive(Clone, Copy)]
struct Host<'a> {
    /// The name or IP by which it reaches the API server.
    server: &'a str,
    /// A command that runs the rest of its command line there.
    prefix: &'a [&'a str],
}

const THIS_HOST: Host = Host {
    server: "127.0.0.1",
    prefix: &[],
};

/// A controller or speaker with its service account and flags, as in its pod.
struct Component {
    child: Child,
    port: u16,
    log: PathBuf,
}

impl Component {
    fn controller(folder: &Path, port: u16) -> Self {
        Self::controller_on(THIS_HOST, folder, port)
    }

    fn controller_on(host: Host, folder: &Path, port: u16) -> Self {
        // The last controller was killed, and holds it for some seconds.
        let lease = [
            "delete",
            "lease",
            "ferrolb-controller",
            "--ignore-not-found",
        ];
        kubectl(&[&lease[..], &["-n", "metallb-system"]].concat());
        Self::start_on(host, "controller", folder, port, &[])
    }

    fn start(name: &str, folder: &Path, port: u16, extra: &[&str]) -> Self {
        Self::start_on(THIS_HOST, name, folder, port, extra)
    }

    fn start_on(host: Host, name: &str, folder: &Path, port: u16, extra: &[&str]) -> Self {
        let server = format!("https://{}:6443", host.server);
        let token = lab_command("token", &["metallb-system", name]);
        let kubeconfig = folder.join(format!("{name}.kubeconfig"));
        let config = json!({"apiVersion": "v1", "kind": "Config", "current-context": "lab",
            "clusters": [{"name": "lab", "cluster": {"server": server, "insecure-skip-tls-verify": true}}],
            "users": [{"name": name, "user": {"token": token.trim()}}],
            "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": name}}]});
        std::fs::write(&kubeconfig, config.to_string()).unwrap();
        let log = folder.join(format!("{name}.log"));
        let out = File::options()
            .create(true)
            .append(true)
            .open(&log)
            .unwrap();
        let command = [host.prefix, &[FERROLB, name]].concat();
        let child = Command::new(command[0])
            .args(&command[1..])
            .args(["--kubeconfig".as_ref(), kubeconfig.as_os_str()])
            .args([
                "--namespace=metallb-system",
                "--log-level=debug",
                &format!("--port={port}"),
            ])
            .args(extra)
            .env("METALLB_ML_SECRET_NAME", "memberlist")
            .env("METALLB_DEPLOYMENT", "controller")
            .stdout(out.try_clone().unwrap())
            .stderr(out)
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        Self { child, port, log }
    }

    fn metrics(&self) -> Option<String> {
        try_run(
            "curl",
            &[
                "-s",
                "-f",
                "-m",
                "2",
                &format!("http://127.0.0.1:{}/metrics", self.port),
            ],
        )
        .ok()
    }

    fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Component {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn manifests() {
    lab::apply_manifests();
    let _ = try_run("kubectl", &["create", "namespace", "other"]);
}

/// Deletes all Services, Events and the ConfigMap.
fn clear(api: &Api) {
    for service in services(api) {
        delete(api, &service);
    }
    for namespace in ["default", "other"] {
        let events = format!("/api/v1/namespaces/{namespace}/events");
        api.send("DELETE", &events, &json!({})).unwrap();
    }
    let _ = api.send("DELETE", CONFIG, &json!({}));
}

/// The names of all Services except the API server's own.
fn services(api: &Api) -> Vec<String> {
    api.get("/api/v1/services")["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(name_of)
        .filter(|name| name != "default/kubernetes")
        .collect()
}

/// namespace/name.
fn name_of(object: &Value) -> String {
    let text = |key: &str| object["metadata"][key].as_str().unwrap_or_default();
    format!("{}/{}", text("namespace"), text("name"))
}

/// The path of the Services in the namespace of `service`, which is namespace/name.
fn services_path(service: &str) -> String {
    let (namespace, _) = service.split_once('/').unwrap();
    format!("/api/v1/namespaces/{namespace}/services")
}

fn path(service: &str) -> String {
    let (_, name) = service.split_once('/').unwrap();
    format!("{}/{name}", services_path(service))
}

fn create(api: &Api, service: &Value) {
    api.send("POST", &services_path(&name_of(service)), service)
        .unwrap();
}

fn delete(api: &Api, service: &str) {
    api.send("DELETE", &path(service), &json!({})).unwrap();
}

const TIMEOUT: Duration = Duration::from_secs(120);

const ONE_POOL: &str =
    "address-pools:\n- name: one\n  protocol: layer2\n  addresses: [10.0.0.0/24]\n";

const CONFIG: &str = "/api/v1/namespaces/metallb-system/configmaps/config";

fn configure(api: &Api, text: &str) {
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"namespace": "metallb-system", "name": "config"}, "data": {"config": text}});
    if api.send("PUT", CONFIG, &object).is_err() {
        let (all, _) = CONFIG.rsplit_once('/').unwrap();
        api.send("POST", all, &object).unwrap();
    }
}

/// A recorded manifest as a Kubernetes object.
fn object(manifest: &Manifest) -> Value {
    let (namespace, name) = manifest.name.split_once('/').unwrap();
    let ports: Vec<Value> = manifest
        .ports
        .iter()
        .enumerate()
        .map(|(i, (protocol, port))| json!({"name": format!("p{i}"), "protocol": protocol, "port": port}))
        .collect();
    let mut spec = json!({"ports": ports, "selector": manifest.selector,
        "type": if manifest.is_load_balancer { "LoadBalancer" } else { "ClusterIP" }});
    if manifest.is_load_balancer {
        spec["externalTrafficPolicy"] = json!(if manifest.local { "Local" } else { "Cluster" });
    }
    if !manifest.load_balancer_ip.is_empty() {
        spec["loadBalancerIP"] = json!(manifest.load_balancer_ip);
    }
    if !manifest.families.is_empty() {
        spec["ipFamilies"] = json!(manifest.families);
        spec["ipFamilyPolicy"] = json!(if manifest.families.len() == 2 {
            "RequireDualStack"
        } else {
            "SingleStack"
        });
    }
    json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"namespace": namespace, "name": name, "annotations": manifest.annotations, "labels": {"kept": "yes"}}, "spec": spec})
}

/// Returns whether the API server accepts the operation.
fn operate(api: &Api, operation: &Operation) -> bool {
    match operation {
        Operation::Create(manifest) => create(api, &object(manifest)),
        Operation::Update(manifest) => {
            let path = path(&manifest.name);
            // The controller may write between the read and the write.
            wait_for("the update succeeds", TIMEOUT, || {
                let current = api.get(&path);
                let mut next = object(manifest);
                for field in ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
                    next["spec"][field] = current["spec"][field].clone();
                }
                // Immutable as long as the Service needs one.
                let port = current["spec"]["healthCheckNodePort"].clone();
                if !port.is_null() && manifest.local && manifest.is_load_balancer {
                    next["spec"]["healthCheckNodePort"] = port;
                }
                next["metadata"]["resourceVersion"] =
                    current["metadata"]["resourceVersion"].clone();
                api.send("PUT", &path, &next).ok()
            });
        }
        Operation::Delete(name) => delete(api, name),
        Operation::Status(name, addresses) => {
            let path = path(name);
            return wait_for("the status is written or invalid", TIMEOUT, || {
                let mut service = api.get(&path);
                let ingress: Vec<Value> = addresses.iter().map(|ip| json!({"ip": ip})).collect();
                service["status"]["loadBalancer"] = json!({"ingress": ingress});
                match api.send("PUT", &format!("{path}/status"), &service) {
                    Ok(_) => Some(true),
                    Err(error)
                        if error.contains("\"code\": 422") || error.contains("\"code\":422") =>
                    {
                        Some(false)
                    }
                    Err(_) => None,
                }
            });
        }
        Operation::Config(text) => configure(api, text),
        Operation::Restart => unreachable!("the test restarts its controller"),
    }
    true
}

/// The count of each Event object at the last look.
type EventCounts = BTreeMap<String, u64>;

/// The Events since the last call.
fn events(api: &Api, counts: &mut EventCounts) -> Vec<RecordedEvent> {
    let all = api.get("/api/v1/events");
    let mut events = Vec::new();
    for event in all["items"].as_array().unwrap() {
        // The API server also records Events about Services.
        if event["involvedObject"]["kind"] != "Service"
            || event["source"]["component"] != "metallb-controller"
        {
            continue;
        }
        let uid = event["metadata"]["uid"].as_str().unwrap().to_owned();
        let count = event["count"].as_u64().unwrap_or(1);
        let before = counts.insert(uid, count).unwrap_or(0);
        let text = |v: &Value| v.as_str().unwrap_or_default().to_owned();
        for _ in before..count {
            events.push(RecordedEvent {
                kind: text(&event["type"]),
                reason: text(&event["reason"]),
                service: format!(
                    "{}/{}",
                    text(&event["involvedObject"]["namespace"]),
                    text(&event["involvedObject"]["name"])
                ),
                message: text(&event["message"]),
            });
        }
    }
    events
}

fn state(api: &Api, controller: &Component, counts: &mut EventCounts) -> Option<State> {
    let mut state = State::default();
    let metrics = controller.metrics()?;
    for line in metrics.lines().filter(|l| !l.starts_with('#')) {
        let (series, value) = line.rsplit_once(' ')?;
        let value: f64 = value.parse().ok()?;
        let pool = || series.split('"').nth(1).unwrap_or_default().to_owned();
        #[expect(clippy::cast_possible_truncation, reason = "a count")]
        let whole = value as i64;
        if series.starts_with("metallb_allocator_addresses_total{") {
            state.pools.entry(pool()).or_default().0 = whole;
        } else if series.starts_with("metallb_allocator_addresses_in_use_total{") {
            state.pools.entry(pool()).or_default().1 = whole;
        } else if series == "metallb_k8s_client_config_loaded_bool" {
            state.loaded = value > 0.0;
        } else if series == "metallb_k8s_client_config_stale_bool" {
            state.stale = value > 0.0;
        }
    }
    for service in api.get("/api/v1/services")["items"].as_array()? {
        let key = name_of(service);
        if key == "default/kubernetes" {
            continue;
        }
        assert_eq!(
            service["metadata"]["labels"]["kept"], "yes",
            "{key}: a status write must not touch metadata"
        );
        state.services.insert(key, lab::ingress_of(service));
    }
    state.events = events(api, counts);
    Some(state)
}

/// The state some time after it matches the recorded one, or after two seconds.
fn settled_state(
    api: &Api,
    controller: &Component,
    counts: &mut EventCounts,
    step: &Step,
    comparison: &Comparison,
) -> State {
    let mut events = Vec::new();
    for attempt in 0.. {
        let Some(mut now) = state(api, controller, counts) else {
            assert!(attempt < 100, "no metrics: {}", controller.log());
            pause(100);
            continue;
        };
        events.append(&mut now.events);
        now.events = events.clone();
        if comparison.clone().compare(step, &now) || attempt > 40 {
            break;
        }
        pause(50);
    }
    pause(250);
    let mut now = state(api, controller, counts).unwrap();
    events.append(&mut now.events);
    now.events = events;
    now
}

fn pause(milliseconds: u64) {
    std::thread::sleep(Duration::from_millis(milliseconds));
}

mod recorded {
    use super::*;

    #[test]
    #[ignore = "needs root and the lab's API server; run by tests/run"]
    fn histories_end_as_with_metallb() {
        let cut_short = replay(&histories::all()[3..5]);
        assert_eq!(cut_short, 0, "Kubernetes rejects a status");
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "takes five minutes; run by tests/run all"]
    fn all_recorded_histories_end_as_with_metallb() {
        replay(&histories::all());
    }
}

/// Returns how many histories were cut short because Kubernetes 1.24 and later reject a status that 1.20 accepted when they
/// were recorded.
fn replay(histories: &[History]) -> usize {
    manifests();
    let api = Api::start();
    let folder = tempfile::tempdir().unwrap();
    let mut differences = Vec::new();
    let mut cut_short = 0;
    'histories: for history in histories {
        clear(&api);
        configure(&api, &history.start);
        let mut controller = Component::controller(folder.path(), 17600);
        wait_for("the configuration is loaded", TIMEOUT, || {
            controller
                .metrics()?
                .contains("metallb_k8s_client_config_loaded_bool 1")
                .then_some(())
        });
        let mut counts = EventCounts::new();
        events(&api, &mut counts);
        let mut comparison = Comparison::of(history);
        for step in &history.steps {
            if matches!(step.operation, Operation::Restart) {
                drop(controller);
                controller = Component::controller(folder.path(), 17600);
            } else if !operate(&api, &step.operation) {
                cut_short += 1;
                differences.extend(comparison.differences);
                continue 'histories;
            }
            let now = settled_state(&api, &controller, &mut counts, step, &comparison);
            comparison.compare(step, &now);
        }
        differences.extend(comparison.finish());
        let log = controller.log();
        assert!(!log.contains("forbidden"), "{log}");
        drop(controller);
    }
    clear(&api);
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
    cut_short
}

#[test]
#[ignore = "needs root and the lab's API server; run by tests/run"]
fn invalid_services_do_not_delay_others() {
    manifests();
    let api = Api::start();
    clear(&api);
    configure(&api, ONE_POOL);
    let folder = tempfile::tempdir().unwrap();
    let controller = Component::controller(folder.path(), 17601);
    let invalid: Vec<Value> = (0..500)
        .map(|i| {
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "other", "name": format!("invalid{i}"), "labels": {"kept": "yes"},
                "annotations": {"metallb.universe.tf/address-pool": "unknown", "metallb.universe.tf/loadBalancerIPs": "x,,y"}},
                "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}})
        })
        .collect();
    let all = json!({"apiVersion": "v1", "kind": "List", "items": invalid});
    let file = folder.path().join("invalid.json");
    std::fs::write(&file, all.to_string()).unwrap();
    kubectl(&["create", "-f", file.to_str().unwrap()]);
    let valid = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "default", "name": "valid", "labels": {"kept": "yes"}},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}});
    create(&api, &valid);
    wait_for("the valid Service has an address", TIMEOUT, || {
        (lab::ingress("default", "valid") == ["10.0.0.0"]).then_some(())
    });
    drop(controller);
    api.send("DELETE", "/api/v1/namespaces/other/services", &json!({}))
        .unwrap();
    delete(&api, "default/valid");
}
