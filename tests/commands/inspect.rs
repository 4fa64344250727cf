//! `ferrolb status`, `explain` and `preflight` on clusters that a small API server imitates.

#![expect(clippy::print_stdout, reason = "tests")]

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use ferrolb_core::reason::{self, Reason};
use ferrolb_protocols::bgp::{Cause, SessionError};
use ferrolb_protocols::layer2::client::Outcome;
use serde_json::{Value, json};

mod advice;
mod applications;
mod baseline;
mod chart_name;
mod closed_pipe;
mod command_line;
mod components;
mod controller_only;
mod controllers;
mod deleted_config_map;
mod distributions;
mod drain;
mod explain;
mod frr_k8s;
mod helm;
mod helm_values;
mod instructions;
mod ip_changes;
mod k3s;
mod leftovers;
mod metallb;
mod metallb_status;
mod missing_config;
mod node_ips;
mod nodes;
mod on_hold;
mod other_tools;
mod permissions;
mod plan;
mod port_conflicts;
mod preflight;
mod products;
mod same_values;
mod service_selectors;
mod speaker_nodes;
mod split_configuration;
mod stalled;
mod switch;
mod tenants;
#[cfg(target_os = "linux")]
mod terminal;
mod verdicts;
mod waiting;
mod wrapped_values;

const NAMESPACE: &str = "metallb-system";

/// The time by the API server's clock.
const DATE: &str = "Mon, 01 Jan 2001 12:00:00 GMT";

const CONFIG: &str =
    "address-pools:\n- {name: default, protocol: layer2, addresses: [192.0.2.1-192.0.2.9]}\n";

/// A running load balancer, and the other objects of its cluster.
#[derive(Clone)]
struct Cluster {
    objects: Vec<Value>,
    /// The metrics of the pods that run MetalLB, by the name of the pod. Such a pod serves none of the `routes`.
    metrics: BTreeMap<String, String>,
    /// What the pods that run FerroLB serve, by `POD/PATH`. A pod without `POD/state` and without `metrics` cannot be reached.
    routes: BTreeMap<String, Value>,
    /// What FerroLB's speakers reply about each `NAMESPACE/SERVICE`, unless `routes` has another reply.
    decisions: BTreeMap<String, Value>,
    /// Parts of paths that answer 403.
    forbidden: Vec<&'static str>,
    /// Parts of paths that answer 429.
    throttled: Vec<&'static str>,
    successor: Option<Arc<Successor>>,
    /// The verb and resource for which the load balancer lacks the permission.
    not_permitted: &'static str,
    /// Whether the field selector `spec.type` works, which Kubernetes 1.22 lacks.
    selects_types: bool,
    /// The version of Kubernetes.
    version: &'static str,
    /// The API groups that add-ons have installed.
    api_groups: Vec<&'static str>,
    /// The paths that have been requested, from this cluster or from a clone.
    requests: Arc<Mutex<Vec<String>>>,
}

/// See [`Cluster::change_after`].
struct Successor {
    trigger: &'static str,
    is_active: AtomicBool,
    cluster: Cluster,
}

impl Cluster {
    /// With FerroLB's controller, and a speaker on node-1 that announces nothing.
    fn new(namespace: &str) -> Self {
        let mut cluster = Self {
            objects: vec![
                json!({"kind": "Namespace", "metadata": {"name": namespace}}),
                json!({"kind": "Node", "metadata": {"name": "node-1"}}),
            ],
            metrics: BTreeMap::new(),
            routes: BTreeMap::new(),
            decisions: BTreeMap::new(),
            forbidden: Vec::new(),
            throttled: Vec::new(),
            successor: None,
            not_permitted: "",
            selects_types: true,
            version: "v1.30.0",
            api_groups: Vec::new(),
            requests: Arc::default(),
        };
        cluster.add(&config_map(namespace, "config", CONFIG));
        for name in ["controller", "speaker"] {
            cluster.add(&pod(namespace, name));
            cluster.run_ferrolb(name);
        }
        let speakers = pod(namespace, "speaker")["spec"].clone();
        cluster.add(&json!({
            "kind": "DaemonSet",
            "metadata": {"namespace": namespace, "name": "speaker"},
            "spec": {"template": {"spec": speakers}},
        }));
        cluster
    }

    /// Adds an object, or replaces that of the same name.
    fn add(&mut self, object: &Value) {
        self.remove(object);
        self.objects.push(object.clone());
    }

    fn remove(&mut self, object: &Value) {
        let id = |object: &Value| {
            let metadata = &object["metadata"];
            [&object["kind"], &metadata["namespace"], &metadata["name"]].map(Value::clone)
        };
        self.objects.retain(|other| id(other) != id(object));
    }

    /// Adds a Service with a ready pod on node-1, which announces it if it has an address.
    fn serve(&mut self, key: &str, address: Option<&str>) -> Value {
        let (namespace, name) = key.split_once('/').unwrap();
        let metadata = json!({"namespace": namespace, "name": name});
        let addresses = json!([{"ip": "10.0.0.1", "nodeName": "node-1"}]);
        self.add(&json!({
            "kind": "Endpoints", "metadata": metadata, "subsets": [{"addresses": addresses}],
        }));
        if let Some(ip) = address {
            self.announce("speaker", key, ip, "layer2");
            let nodes = ["node-1"];
            let decision =
                json!({"hasEndpoint": true, "endpointNodes": nodes, "candidates": nodes});
            self.decisions.insert(key.to_owned(), decision);
        }
        let ingress: Vec<Value> = address.iter().map(|ip| json!({"ip": ip})).collect();
        let service = json!({
            "kind": "Service",
            "metadata": metadata,
            "spec": {"type": "LoadBalancer", "clusterIP": "10.96.0.1", "ports": [{"port": 80}]},
            "status": {"loadBalancer": {"ingress": ingress}},
        });
        self.add(&service);
        service
    }

    /// Turns into `cluster` after replying to a request whose path contains `trigger`.
    fn change_after(&mut self, trigger: &'static str, cluster: Self) {
        self.successor = Some(Arc::new(Successor {
            trigger,
            is_active: AtomicBool::new(false),
            cluster,
        }));
    }

    fn start(&self) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        self.serve_on(listener);
        address
    }

    fn serve_on(&self, listener: TcpListener) {
        let cluster = Arc::new(self.clone());
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                // Otherwise each reply waits 40 ms for a delayed ACK.
                stream.set_nodelay(true).unwrap();
                let cluster = cluster.clone();
                std::thread::spawn(move || cluster.answer_all(&stream));
            }
        });
    }

    /// Answers the requests on one connection, until it is used for a watch.
    fn answer_all(&self, mut stream: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        loop {
            let (mut request, mut line, mut length) = (String::new(), String::new(), 0);
            reader
                .read_line(&mut request)
                .ok()
                .filter(|read| *read > 0)?;
            while reader.read_line(&mut line).ok()? > 2 {
                if let Some((_, value)) = line.to_lowercase().split_once("content-length:") {
                    length = value.trim().parse().unwrap();
                }
                line.clear();
            }
            let mut sent = vec![0; length];
            reader.read_exact(&mut sent).ok()?;
            let sent: Value = serde_json::from_slice(&sent).unwrap_or_default();
            let target = request.split(' ').nth(1)?;
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            let head = format!("Content-Type: application/json\r\nDate: {DATE}\r\n");
            if query.contains("watch=") {
                write!(
                    stream,
                    "HTTP/1.1 200 OK\r\n{head}Transfer-Encoding: chunked\r\n\r\n"
                )
                .ok()?;
                let _ = reader.read_to_end(&mut Vec::new());
                return None;
            }
            self.requests.lock().unwrap().push(path.to_owned());
            let (code, body) = self.answer(path, query, &sent);
            let length = body.len();
            let head = if code == 429 {
                head + "Retry-After: 0\r\n"
            } else {
                head
            };
            write!(
                stream,
                "HTTP/1.1 {code} X\r\n{head}Content-Length: {length}\r\n\r\n{body}"
            )
            .ok()?;
        }
    }

    fn answer(&self, path: &str, query: &str, body: &Value) -> (u16, String) {
        let refuse = |code: u16| {
            let status =
                json!({"kind": "Status", "status": "Failure", "message": "refused", "code": code});
            (code, status.to_string())
        };
        if let Some(successor) = &self.successor
            && successor
                .is_active
                .fetch_or(path.contains(successor.trigger), Ordering::Relaxed)
        {
            return successor.cluster.answer(path, query, body);
        }
        if self.throttled.iter().any(|part| path.contains(part)) {
            return refuse(429);
        }
        if self.forbidden.iter().any(|part| path.contains(part)) {
            let resource = match path.contains("/proxy/") {
                true => "pods/proxy",
                false => path.rsplit('/').next().unwrap(),
            };
            let message = format!("User \"test\" cannot list resource \"{resource}\"");
            let status =
                json!({"kind": "Status", "status": "Failure", "message": message, "code": 403});
            return (403, status.to_string());
        }
        if query.contains("spec.type") && !self.selects_types {
            return refuse(400);
        }
        if path == "/version" {
            let version = json!({"major": "1", "minor": "30", "gitVersion": self.version, "gitCommit": "", "gitTreeState": "",
                "buildDate": "", "goVersion": "", "compiler": "", "platform": ""});
            return (200, version.to_string());
        }
        if path == "/apis" {
            let groups = self.api_groups.iter().map(|name| json!({"name": name}));
            return (
                200,
                json!({"groups": groups.collect::<Value>()}).to_string(),
            );
        }
        if let Some(version @ ("v1beta1" | "v1beta2")) = path.strip_prefix("/apis/metallb.io/")
            && self.has_crds()
        {
            let names: &[&str] = match version {
                "v1beta1" => &["ipaddresspools", "l2advertisements", "bgpadvertisements"],
                _ => &["bgppeers"],
            };
            let resources: Value = names
                .iter()
                .map(|name| json!({"name": name, "singularName": "", "kind": "", "namespaced": true, "verbs": []}))
                .collect();
            let list =
                json!({"groupVersion": format!("metallb.io/{version}"), "resources": resources});
            return (200, list.to_string());
        }
        if path.ends_with("/subjectaccessreviews") {
            let asked = &body["spec"]["resourceAttributes"];
            let [resource, part] = ["resource", "subresource"].map(|field| asked[field].as_str());
            let verb = asked["verb"].as_str().unwrap();
            let permission = format!("{verb} {}/{}", resource.unwrap(), part.unwrap());
            let allowed = permission != self.not_permitted;
            return (201, json!({"status": {"allowed": allowed}}).to_string());
        }
        if let Some((pod, page)) = path.split_once("/proxy/") {
            let pod = pod.rsplit('/').next().unwrap().split(':').next().unwrap();
            return self.page(pod, page).map_or_else(refuse, |page| (200, page));
        }
        // Such as `/apis/apps/v1/namespaces/NAMESPACE/daemonsets/NAME`.
        let start = if path.starts_with("/api/") { 3 } else { 4 };
        let mut parts: Vec<&str> = path.split('/').skip(start).collect();
        let namespace = match parts[..] {
            ["namespaces", namespace, _, ..] => Some(namespace),
            _ => None,
        };
        if namespace.is_some() {
            parts.drain(..2);
        }
        let mut parts = parts.into_iter();
        let kind = match parts.next() {
            Some("services") => "Service",
            Some("nodes") => "Node",
            Some("pods") => "Pod",
            Some("endpoints") => "Endpoints",
            Some("configmaps") => "ConfigMap",
            Some("daemonsets") => "DaemonSet",
            Some("deployments") => "Deployment",
            Some("statefulsets") => "StatefulSet",
            Some("secrets") => "Secret",
            Some("serviceaccounts") => "ServiceAccount",
            Some("rolebindings") => "RoleBinding",
            Some("namespaces") => "Namespace",
            Some("leases") => "Lease",
            Some("events") => "Event",
            Some("ipaddresspools") if self.has_crds() => "IPAddressPool",
            Some("bgppeers") if self.has_crds() => "BGPPeer",
            Some("l2advertisements") if self.has_crds() => "L2Advertisement",
            Some("bgpadvertisements") if self.has_crds() => "BGPAdvertisement",
            Some("configurationstates") if self.has_crds() => "ConfigurationState",
            Some("servicel2statuses") if self.has_crds() => "ServiceL2Status",
            Some("servicebgpstatuses") if self.has_crds() => "ServiceBGPStatus",
            Some("ingresses") => "Ingress",
            Some("networkpolicies") => "NetworkPolicy",
            Some("validatingwebhookconfigurations") => "ValidatingWebhookConfiguration",
            Some("mutatingwebhookconfigurations") => "MutatingWebhookConfiguration",
            Some("customresourcedefinitions") => "CustomResourceDefinition",
            _ => return refuse(404),
        };
        // Such as `metadata.name=config,involvedObject.kind=Service`.
        let query = query.replace("%3D", "=");
        let selector = query
            .split('&')
            .find_map(|parameter| parameter.strip_prefix("fieldSelector="));
        let is_selected = |object: &Value| {
            let mut terms = selector.unwrap_or_default().replace("%2C", ",");
            terms.retain(|character| character != ' ');
            terms
                .split(',')
                .filter_map(|term| term.split_once('='))
                .all(|(field, value)| {
                    let pointer = format!("/{}", field.replace('.', "/"));
                    object.pointer(&pointer).is_some_and(|found| found == value)
                })
        };
        let mut objects = self.objects.iter().filter(|object| {
            let metadata = &object["metadata"];
            object["kind"] == kind && namespace.is_none_or(|wanted| metadata["namespace"] == wanted)
        });
        if let Some(name) = parts.next() {
            return match objects.find(|object| object["metadata"]["name"] == name) {
                Some(pod) if parts.next() == Some("log") => (200, pod["log"].to_string()),
                Some(object) => (200, object.to_string()),
                None => refuse(404),
            };
        }
        let items: Vec<&Value> = objects.filter(|object| is_selected(object)).collect();
        let list = json!({"kind": format!("{kind}List"), "metadata": {"resourceVersion": "1"}, "items": items});
        (200, list.to_string())
    }

    fn has_crds(&self) -> bool {
        self.api_groups.contains(&"metallb.io")
    }

    /// Runs `ferrolb` with the credentials of an administrator, whose context names a namespace.
    fn command(&self, namespace: &str, args: &[&str]) -> (Command, tempfile::TempDir) {
        command_for(self.start(), namespace, args)
    }

    fn run(&self, args: &[&str]) -> Output {
        self.run_in("default", args)
    }

    fn run_in(&self, namespace: &str, args: &[&str]) -> Output {
        let (mut command, _folder) = self.command(namespace, args);
        let output = command.output().unwrap();
        println!("$ ferrolb {}", args.join(" "));
        print!("{}{}", text(&output.stdout), text(&output.stderr));
        println!("(exit code {:?})", output.status.code());
        output
    }

    /// The output of a command as JSON. With `--nocapture`, the test also prints what a user reads.
    fn read(&self, args: &[&str]) -> Value {
        self.run(args);
        let args = [args, &["-o", "json"]].concat();
        let output = self.command("default", &args).0.output().unwrap();
        serde_json::from_slice(&output.stdout).unwrap()
    }
}

/// Like [`Cluster::command`], for the API server at this address.
fn command_for(server: SocketAddr, namespace: &str, args: &[&str]) -> (Command, tempfile::TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "test",
        "clusters": [{"name": "test", "cluster": {"server": format!("http://{server}")}}],
        "users": [{"name": "test", "user": {"token": "test"}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}],
    });
    let path = folder.path().join("kubeconfig");
    std::fs::write(&path, config.to_string()).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolb"));
    command.args(args).env_clear().env("KUBECONFIG", path);
    (command, folder)
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

fn config_map(namespace: &str, name: &str, config: &str) -> Value {
    json!({"kind": "ConfigMap", "metadata": {"namespace": namespace, "name": name}, "data": {"config": config}})
}

fn pod(namespace: &str, name: &str) -> Value {
    let memberlist = json!([
        {"name": "METALLB_ML_LABELS", "value": "component=speaker"},
        {"name": "METALLB_ML_BIND_ADDR", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
    ]);
    json!({
        "kind": "Pod",
        "metadata": {"namespace": namespace, "name": name, "labels": {"component": name}},
        "spec": {
            "nodeName": "node-1",
            "serviceAccountName": name,
            "hostNetwork": name == "speaker",
            "containers": [{"name": name, "image": "ferrolb:v0.1.0", "args": ["--config=config"], "env": memberlist}],
        },
        "status": {"podIP": "192.0.2.100", "conditions": [{"type": "Ready", "status": "True"}]},
    })
}

/// The codes of the problems.
fn codes(output: &Value) -> Vec<&str> {
    let problems = output["problems"].as_array().unwrap();
    problems
        .iter()
        .map(|problem| problem["code"].as_str().unwrap())
        .collect()
}

#[test]
fn shows_which_node_answers_for_the_api_servers() {
    let mut cluster = Cluster::new(NAMESPACE);
    for (node, is_owner, is_ready) in [
        ("node-1", false, true),
        ("node-2", true, true),
        ("node-3", false, false),
    ] {
        let name = format!("ferrolb-vip-{node}");
        let mut pod = pod("kube-system", "vip");
        pod["metadata"]["name"] = json!(name);
        pod["spec"]["nodeName"] = json!(node);
        pod["spec"]["containers"][0]["args"] = json!(["vip", "run", "--metrics-port=7474"]);
        cluster.add(&pod);
        cluster.run_ferrolb(&name)["vip"] =
            json!({"address": "192.0.2.200", "isOwner": is_owner, "isReady": is_ready});
    }
    // `kubeadm reset` has deleted the static pod of this one.
    let labels = json!({"node-role.kubernetes.io/control-plane": ""});
    cluster.add(&json!({"kind": "Node", "metadata": {"name": "node-4", "labels": labels}}));
    let expected = json!([{
        "address": "192.0.2.200", "nodes": ["node-2"], "apiServers": {"ready": 2, "total": 4},
    }]);
    for has_load_balancer in [true, false] {
        if !has_load_balancer {
            cluster
                .objects
                .retain(|object| object["metadata"]["namespace"] != NAMESPACE);
        }
        let status = cluster.read(&["status"]);
        assert_eq!(status["apiServerAddresses"], expected);
        assert_eq!(codes(&status), ["vip-standby"; 2]);
        let nodes = [0, 1].map(|index| status["problems"][index]["objects"][0].clone());
        assert!(
            nodes.contains(&json!("Node node-3")) && nodes.contains(&json!("Node node-4")),
            "{nodes:?}"
        );
    }
}

#[test]
fn finds_nothing_wrong_in_a_cluster_that_works() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("default/web", Some("192.0.2.1"));
    assert_eq!(cluster.read(&["status"])["healthy"], true);
    let explanation = cluster.read(&["explain", "web"]);
    assert_eq!(explanation["announcedBy"], json!(["node-1"]));
    assert_eq!(codes(&explanation), [""; 0]);
    assert_eq!(cluster.run(&["preflight"]).status.code(), Some(0));
}

#[test]
fn preflight_only_warns_of_slow_failover() {
    let mut cluster = Cluster::new(NAMESPACE);
    for (resource, code, problem) in [
        ("update services/status", 1, "error[no-permission]"),
        ("patch pods/status", 0, "warning[slow-failover]"),
        ("watch endpointslices/", 0, "cannot watch endpointslices"),
        ("patch endpointslices/", 0, "cannot patch endpointslices"),
    ] {
        cluster.not_permitted = resource;
        let output = cluster.run(&["preflight"]);
        assert_eq!(output.status.code(), Some(code), "{resource}");
        assert!(text(&output.stdout).contains(problem), "{resource}");
    }
}

#[test]
fn shows_what_the_programs_report() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("shop/web", Some("192.0.2.1"));
    let problem = json!({
        "object": {"kind": "Service", "namespace": "shop", "name": "web", "uid": "u"},
        "code": "status-refused",
        "severity": "warning",
        "message": "denied\u{1b}[2K by a webhook",
        "fix": "correct the role",
    });
    // Both replicas report it.
    cluster.add(&pod(NAMESPACE, "controller-2"));
    for controller in ["controller", "controller-2"] {
        cluster.run_ferrolb(controller)["problems"] = json!([problem]);
    }
    for args in [&["status"][..], &["explain", "shop/web"]] {
        let output = cluster.read(args);
        let found = output["problems"].as_array().unwrap();
        assert_eq!(found.len(), 1);
        assert_eq!(found[0]["objects"], json!(["Service shop/web"]));
        for field in ["code", "severity", "message", "fix"] {
            assert_eq!(found[0][field], problem[field], "{field}");
        }
        let output = cluster.run(args);
        assert_eq!(output.status.code(), Some(0));
        assert!(!output.stdout.contains(&0x1b));
    }
}

#[test]
fn finds_the_load_balancer_and_the_service() {
    let mut cluster = Cluster::new("lb");
    // As of ingress-nginx.
    let other = pod("shop", "controller");
    cluster.add(&other);
    for key in ["default/web", "shop/web"] {
        cluster.serve(key, None);
    }
    assert_eq!(cluster.read(&["status"])["services"]["pending"], 2);
    assert_eq!(cluster.run(&["preflight"]).status.code(), Some(0));
    for (args, context, service) in [
        (&["web"][..], "default", "default/web"),
        (&["web"], "shop", "shop/web"),
        (&["web", "-n", "shop"], "default", "shop/web"),
        (&["web", "-n", "lb"], "shop", "default/web"),
        (&["shop/web"], "default", "shop/web"),
        (&["shop/web", "-n", "shop"], "default", "shop/web"),
        (&["shop/web", "-n", "lb"], "default", "shop/web"),
    ] {
        let args = [&["explain", "-o", "json"], args].concat();
        let output = cluster.run_in(context, &args);
        let explanation: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(explanation["service"], service, "{args:?} in {context}");
    }
    let contradiction = cluster.run(&["explain", "shop/web", "-n", "default"]);
    assert_eq!(contradiction.status.code(), Some(2));
}

#[test]
fn asks_for_the_namespace_if_it_may_not_look_for_it() {
    for (namespace, context, args, code) in [
        ("lb", "default", &["status"][..], 2),
        ("lb", "default", &["status", "-n", "lb"], 0),
        // As in a pod of the load balancer.
        ("lb", "lb", &["status"], 0),
        (NAMESPACE, "default", &["status"], 0),
    ] {
        let mut cluster = Cluster::new(namespace);
        cluster.forbidden = vec!["/daemonsets"];
        let output = cluster.run_in(context, args);
        assert_eq!(output.status.code(), Some(code), "{args:?} in {context}");
        assert_eq!(text(&output.stderr).contains("-n"), code == 2);
    }
}

#[test]
fn asks_which_of_several_load_balancers_is_meant() {
    let mut cluster = Cluster::new("one");
    cluster.objects.extend(Cluster::new("two").objects);
    let output = cluster.run(&["status"]);
    assert_eq!(output.status.code(), Some(2));
    for namespace in ["one", "two"] {
        assert!(text(&output.stderr).contains(namespace));
    }
}

#[test]
fn reports_a_deleted_configuration_at_once() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("default/web", Some("192.0.2.1"));
    cluster.remove(&config_map(NAMESPACE, "config", ""));
    for pod in ["controller", "speaker"] {
        cluster.state(pod)["isConfigStale"] = json!(true);
    }
    let status = cluster.read(&["status"]);
    assert_eq!(codes(&status), ["config-missing"]);
    assert_eq!(status["services"]["announced"], 1);
    let explanation = cluster.read(&["explain", "web"]);
    assert_eq!(codes(&explanation), ["config-missing"]);
    assert_eq!(explanation["announcedBy"], json!(["node-1"]));
}

#[test]
fn names_a_config_map_with_another_name() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.disconnect_all();
    cluster.remove(&config_map(NAMESPACE, "config", ""));
    cluster.add(&config_map(NAMESPACE, "metallb-config", CONFIG));
    cluster.add(&config_map(NAMESPACE, "other", "a: b"));
    cluster.serve("default/web", None);
    for args in [&["status"][..], &["explain", "web"]] {
        let output = cluster.read(args);
        let problems = output["problems"].as_array().unwrap().iter();
        let about: BTreeSet<&str> = problems
            .filter(|problem| problem["code"] == "no-configuration")
            .map(|problem| problem["objects"][0].as_str().unwrap())
            .collect();
        let expected = [
            "ConfigMap metallb-system/metallb-config",
            "Service default/web",
        ];
        assert_eq!(about, expected.into());
    }
}

#[test]
fn finds_configurations_and_services_of_others() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.disconnect_all();
    cluster.remove(&config_map(NAMESPACE, "config", ""));
    cluster.add(&config_map("default", "config", CONFIG));
    let mut web = cluster.serve("default/web", None);
    for args in [&["status"][..], &["explain", "web"]] {
        let output = cluster.read(args);
        assert!(codes(&output).contains(&"other-namespace"), "{output}");
    }
    web["spec"]["loadBalancerClass"] = json!("metallb");
    cluster.add(&web);
    assert_eq!(cluster.read(&["status"])["services"]["otherClass"], 1);
    let output = cluster.run(&["explain", "web"]);
    assert!(text(&output.stderr).contains("--lb-class=metallb"));
}

#[test]
fn judges_services_only_by_the_configuration_in_use() {
    let mut ferrolb = Cluster::new(NAMESPACE);
    let controller = ferrolb.state("controller");
    controller["isConfigStale"] = json!(true);
    controller["pools"] = json!({"default": {"used": 1, "total": 9}});
    let mut metallb = instructions::metallb("v0.12.1");
    for line in [
        "metallb_k8s_client_config_stale_bool 1",
        "metallb_allocator_addresses_in_use_total{pool=\"default\"} 1",
        "metallb_allocator_addresses_total{pool=\"default\"} 9",
    ] {
        metallb.report("controller", line);
    }
    for cluster in [ferrolb, metallb] {
        assert_only_the_rejection_is_reported(cluster);
    }
}

/// The controller of `cluster` rejects the newest configuration, and keeps [`CONFIG`].
fn assert_only_the_rejection_is_reported(mut cluster: Cluster) {
    cluster.serve("default/web", Some("192.0.2.1"));
    let mut new = cluster.serve("default/new", None);
    new["metadata"]["annotations"] = json!({"metallb.universe.tf/address-pool": "default"});
    cluster.add(&new);
    // Valid, but without an assigned address.
    let config = CONFIG
        .replace("default", "games")
        .replace("192.0.2", "203.0.113");
    cluster.add(&config_map(NAMESPACE, "config", &config));
    let status = cluster.read(&["status"]);
    assert_eq!(codes(&status), ["config-refused"]);
    assert_eq!(
        status["pools"],
        json!([{"name": "default", "used": 1, "total": 9}])
    );
    for service in ["web", "new"] {
        assert_eq!(
            codes(&cluster.read(&["explain", service])),
            ["config-refused"]
        );
    }
    // MetalLB refuses some that FerroLB accepts.
    cluster.add(&config_map(NAMESPACE, "config", CONFIG));
    assert_eq!(codes(&cluster.read(&["status"])), ["config-refused"]);
    // A configuration with an error.
    cluster.add(&config_map(NAMESPACE, "config", "address-pools: ["));
    let status = cluster.read(&["status"]);
    assert_eq!(codes(&status), ["config-refused"]);
    assert_eq!(status["pools"][0]["name"], "default");
}

#[test]
fn does_not_explain_an_address_by_an_ignored_annotation() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut service = cluster.serve("default/web", Some("192.0.2.1"));
    let details = cluster.read(&["explain", "web"])["details"].clone();
    let requests =
        json!({"metallb.io/loadBalancerIPs": "192.0.2.2", "metallb.io/address-pool": "x"});
    service["metadata"]["annotations"] = requests;
    cluster.add(&service);
    let explanation = cluster.read(&["explain", "web"]);
    assert_eq!(codes(&explanation), ["annotation-ignored"]);
    assert_eq!(explanation["details"], details);
}

/// MetalLB 0.16 protects them.
#[test]
fn does_not_know_what_is_announced_without_metrics() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("default/web", Some("192.0.2.1"));
    cluster.disconnect_all();
    let status = cluster.read(&["status"]);
    assert_eq!(status["services"]["notAnnounced"], 0);
    assert_eq!(status["services"]["unknown"], 1);
    assert_eq!(codes(&status), ["unreachable"]);
    cluster.read(&["explain", "web"]);
}

#[test]
fn names_the_pod_that_can_check_a_client() {
    let mut cluster = Cluster::new("lb");
    cluster.serve("shop/web", Some("192.0.2.1"));
    let args = [
        "explain",
        "web",
        "-n",
        "shop",
        "--client",
        "192.0.2.7",
        "--context",
        "test",
    ];
    let output = cluster.run(&args);
    assert_eq!(output.status.code(), Some(2));
    let command =
        "kubectl exec --context=test -n lb speaker -c speaker -- /speaker explain shop/web";
    assert!(text(&output.stderr).contains(command), "{output:?}");
}

/// Users paste it.
#[test]
fn printed_command_is_safe_in_a_shell() {
    let mut cluster = Cluster::new("lb");
    cluster.serve("shop/web", Some("192.0.2.1"));
    let args = ["explain", "shop/web", "--client=192.0.2.7", "--kubeconfig"];
    let (mut command, folder) = cluster.command("default", &args);
    let path = folder.path().join("it's $HOME; exit 7");
    std::fs::rename(folder.path().join("kubeconfig"), &path).unwrap();
    let output = command.arg(&path).output().unwrap();
    let printed = text(&output.stderr);
    let (_, printed) = printed.split_once("kubectl exec").unwrap();
    let printed = printed.lines().next().unwrap();
    let shell = format!("kubectl() {{ printf '%s\\n' \"$@\"; }}; kubectl{printed}");
    let shell = Command::new("sh").args(["-c", &shell]).output().unwrap();
    let first = format!("--kubeconfig={}", path.display());
    assert_eq!(text(&shell.stdout).lines().next(), Some(&*first));
}

#[test]
fn node_without_the_interface_announces_nothing() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("default/web", Some("192.0.2.1"));
    cluster.report_error("speaker", "default/web", "interface-missing");
    let explanation = cluster.read(&["explain", "web"]);
    assert_eq!(codes(&explanation), ["interface-missing"]);
    assert_eq!(explanation["announcedBy"], json!([]));
    assert_eq!(cluster.read(&["status"])["services"]["notAnnounced"], 1);
}

/// What `explain` says about something.
fn details<'a>(explanation: &'a Value, about: &str) -> Vec<&'a str> {
    let details = explanation["details"].as_array().unwrap().iter();
    details
        .filter(|detail| detail["about"] == about)
        .map(|detail| detail["text"].as_str().unwrap())
        .collect()
}

#[test]
fn says_whether_an_address_answers() {
    let mut cluster = Cluster::new(NAMESPACE);
    for (name, ip) in [("web", "192.0.2.1"), ("api", "192.0.2.2")] {
        cluster.serve(&format!("default/{name}"), Some(ip));
    }
    let untried = |cluster: &Cluster| cluster.read(&["status"])["untriedAddresses"].clone();
    let answer = |cluster: &Cluster| {
        let explanation = cluster.read(&["explain", "web"]);
        details(&explanation, "answer").concat()
    };
    let never = answer(&cluster);
    assert!(!never.contains("node-"), "{never}");
    // A single speaker cannot test anything.
    assert_eq!(untried(&cluster), 0);

    let mut other = pod(NAMESPACE, "speaker");
    other["metadata"]["name"] = json!("speaker-2");
    other["spec"]["nodeName"] = json!("node-2");
    cluster.add(&other);
    cluster.run_ferrolb("speaker-2");
    assert_eq!(untried(&cluster), 2);
    cluster.state("speaker")["probeReplies"] = json!({"192.0.2.1": 0});
    assert!(answer(&cluster).contains("has not answered node-1"));
    cluster.state("speaker-2")["probeReplies"] = json!({"192.0.2.1": 1_780_272_123});
    cluster.state("speaker-2")["probeReplyAges"] = json!({"192.0.2.1": 3});
    assert!(answer(&cluster).contains("node-2"));
    assert_eq!(untried(&cluster), 1);

    // MetalLB's speakers test nothing.
    cluster.run_metallb("speaker-2");
    assert_eq!(
        (untried(&cluster), answer(&cluster)),
        (json!(0), String::new())
    );
}

#[test]
fn hints_at_an_address_outside_the_networks_of_its_node() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("default/web", Some("192.0.2.1"));
    let hints = |cluster: &Cluster| {
        let explanation = cluster.read(&["explain", "web"]);
        assert_eq!(codes(&explanation), [""; 0]);
        details(&explanation, "network").len()
    };
    assert_eq!(hints(&cluster), 0);
    cluster.state("speaker")["outsideSubnets"] = json!(["192.0.2.1"]);
    assert_eq!(hints(&cluster), 1);
}

#[test]
fn knows_the_stored_configuration_in_use() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("default/web", Some("192.0.2.1"));
    let details = cluster.read(&["explain", "web"])["details"].clone();
    cluster.state("controller")["isConfigStale"] = json!(true);
    cluster.add(&json!({
        "kind": "Deployment",
        "metadata": {
            "namespace": NAMESPACE, "name": "controller",
            "annotations": {"deployment.kubernetes.io/revision": "1"},
        },
    }));
    // {"version": 1, "revision": 1, "config": CONFIG}
    let stored = "eyJ2ZXJzaW9uIjoxLCJyZXZpc2lvbiI6MSwiY29uZmlnIjoiYWRkcmVzcy1wb29sczpcbi0ge25hbWU6IGRlZmF1bHQsIHByb3RvY29sOiBsYXllcjIsIGFkZHJlc3NlczogWzE5Mi4wLjIuMS0xOTIuMC4yLjldfVxuIn0=";
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "controller", "uid": "u"});
    cluster.add(&json!({
        "kind": "Secret",
        "metadata": {"namespace": NAMESPACE, "name": "ferrolb-configuration", "ownerReferences": [owner]},
        "data": {"configuration.json": stored},
    }));
    let other = CONFIG.replace("192.0.2", "203.0.113");
    for config in [Some(&*other), Some("address-pools: ["), None] {
        cluster.remove(&config_map(NAMESPACE, "config", ""));
        if let Some(config) = config {
            cluster.add(&config_map(NAMESPACE, "config", config));
        }
        let explanation = cluster.read(&["explain", "web"]);
        assert_eq!(explanation["details"], details);
        let expected = if config.is_some() {
            "config-refused"
        } else {
            "config-missing"
        };
        assert_eq!(codes(&explanation), [expected]);
    }
}

#[test]
fn address_without_a_route_is_not_announced() {
    let mut cluster = Cluster::new(NAMESPACE);
    let peers = "peers:\n- {my-asn: 1, peer-asn: 2, peer-address: 10.0.0.9}\n";
    let config = format!("{peers}{}", CONFIG.replace("layer2", "bgp"));
    cluster.add(&config_map(NAMESPACE, "config", &config));
    cluster.serve("default/web", Some("192.0.2.1"));
    let without_session = cluster;
    for (is_up, has_route) in [(false, false), (true, false), (true, true)] {
        let mut cluster = without_session.clone();
        let speaker = cluster.state("speaker");
        speaker["sessions"] = json!([{"peer": "10.0.0.9:179", "isUp": is_up}]);
        speaker["announced"][0]["protocol"] = json!("bgp");
        speaker["announced"][0]["isEffective"] = json!(has_route);
        let mut decision = json!({"usesBgp": true, "hasEndpoint": true, "peers": ["10.0.0.9:179"]});
        if has_route {
            decision["routers"] = json!({"10.0.0.9:179": ["node-1"]});
        } else {
            cluster.report_error("speaker", "default/web", "no-route");
        }
        cluster.decisions.insert("default/web".to_owned(), decision);
        let explanation = cluster.read(&["explain", "web"]);
        let problem: &[&str] = if has_route { &[] } else { &["no-route"] };
        assert_eq!(codes(&explanation), problem);
        let nodes = if has_route {
            json!(["node-1"])
        } else {
            json!([])
        };
        assert_eq!(explanation["announcedBy"], nodes);
        let details = explanation["details"].as_array().unwrap();
        let names_peer = details
            .iter()
            .any(|detail| detail["about"] == "10.0.0.9:179");
        assert_eq!(names_peer, has_route);
        let status = cluster.read(&["status"]);
        assert_eq!(status["healthy"], has_route);
        assert_eq!(status["services"]["announced"], i32::from(has_route));
    }
}

#[test]
fn names_a_namespace_that_refuses_the_speakers() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("default/web", Some("192.0.2.1"));
    cluster.remove(&pod(NAMESPACE, "speaker"));
    let labels = json!({"pod-security.kubernetes.io/enforce": "baseline"});
    cluster.add(&json!({"kind": "Namespace", "metadata": {"name": NAMESPACE, "labels": labels}}));
    for command in [&["status"][..], &["explain", "web"]] {
        let output = cluster.read(command);
        let codes = codes(&output);
        assert!(codes.contains(&"no-speaker"), "{codes:?}");
        assert!(codes.contains(&"pod-security"), "{codes:?}");
    }
}

/// The message of the only problem with a code.
fn message<'a>(output: &'a Value, code: &str) -> &'a str {
    let mut problems = output["problems"].as_array().unwrap().iter();
    let problem = problems.find(|problem| problem["code"] == code);
    problem.unwrap()["message"].as_str().unwrap()
}

#[test]
fn says_why_programs_do_not_run() {
    let waiting = |reason: &str| json!({"containerStatuses": [{"name": "main", "state": {"waiting": {"reason": reason}}}]});
    let unscheduled = json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": "untolerated taint"}]});
    let log = json!({"level": "error", "msg": "fatal error, exiting", "error": "cannot bind 7946"});
    for (program, code) in [("controller", "no-controller"), ("speaker", "no-speaker")] {
        for (status, log, expected) in [
            (
                waiting("ImagePullBackOff"),
                &Value::Null,
                "ImagePullBackOff",
            ),
            (waiting("CrashLoopBackOff"), &log, "cannot bind 7946"),
            (unscheduled.clone(), &Value::Null, "untolerated taint"),
        ] {
            let mut cluster = Cluster::new(NAMESPACE);
            let mut pod = pod(NAMESPACE, program);
            (pod["status"], pod["log"]) = (status, log.clone());
            cluster.add(&pod);
            assert!(message(&cluster.read(&["status"]), code).contains(expected));
        }
    }
    for (refusal, code, expected) in [
        ("exceeded quota: pods", "no-speaker", "exceeded quota"),
        (
            "violates PodSecurity \"baseline:latest\"",
            "pod-security",
            "baseline",
        ),
    ] {
        let mut cluster = Cluster::new(NAMESPACE);
        cluster.remove(&pod(NAMESPACE, "speaker"));
        cluster.add(&json!({
            "kind": "Event", "metadata": {"namespace": NAMESPACE, "name": "e"},
            "reason": "FailedCreate", "involvedObject": {"name": "speaker"}, "message": refusal,
        }));
        assert!(message(&cluster.read(&["status"]), code).contains(expected));
    }
}

#[test]
fn pod_without_the_api_server_has_its_own_advice() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut pod = pod(NAMESPACE, "controller");
    let message = "cannot reach the API server, keeping current state and retrying";
    pod["status"] = json!({});
    pod["log"] =
        json!({"level": "error", "op": "apiRequest", "msg": message, "error": "timed out"});
    cluster.add(&pod);
    let status = cluster.read(&["status"]);
    assert_eq!(codes(&status), ["no-controller"]);
    let fix = status["problems"][0]["fix"].as_str().unwrap();
    assert!(fix.contains("default/kubernetes"), "{fix}");
}

#[test]
fn counts_only_addresses_that_services_have() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.remove(&pod(NAMESPACE, "controller"));
    cluster.serve("default/web", Some("192.0.2.1"));
    cluster.serve("default/new", None);
    let pools = json!([{"name": "default", "used": 1, "total": 9}]);
    assert_eq!(cluster.read(&["status"])["pools"], pools);
}

#[test]
fn explain_shows_only_the_sessions_of_the_service() {
    let mut cluster = Cluster::new(NAMESPACE);
    let peers = "peers:\n- {my-asn: 1, peer-asn: 2, peer-address: 10.0.0.9}\n";
    let config = format!("{peers}{}", CONFIG.replace("layer2", "bgp"));
    cluster.add(&config_map(NAMESPACE, "config", &config));
    cluster.serve("default/web", Some("192.0.2.1"));
    let decision = json!({"usesBgp": true, "hasEndpoint": true, "peers": ["10.0.0.9:179"]});
    cluster.decisions.insert("default/web".to_owned(), decision);
    for (peer, is_shown) in [
        ("10.0.0.9:179", true),
        ("10.0.0.9:1790", false),
        ("10.0.0.9:179%red", false),
    ] {
        let down = Reason::new(reason::BgpSessionDown {
            peer: peer.into(),
            was_up: true,
            why: SessionError::new(Cause::OtherDaemon, "reset"),
        });
        assert!(down.fix().starts_with("peer with that BGP daemon"));
        for reason in [down, Reason::new(reason::BfdSessionDown(peer.into()))] {
            let mut cluster = cluster.clone();
            cluster.report_reason("speaker", "node-1", &reason);
            let explanation = cluster.read(&["explain", "web"]);
            assert_eq!(
                codes(&explanation).contains(&reason.code().as_str()),
                is_shown
            );
        }
    }
}

#[test]
fn finds_containers_with_the_names_of_other_charts() {
    let mut cluster = Cluster::new(NAMESPACE);
    for program in ["controller", "speaker"] {
        let mut pod = pod(NAMESPACE, program);
        pod["spec"]["containers"][0]["name"] = json!(format!("metallb-{program}"));
        cluster.add(&pod);
    }
    let status = cluster.read(&["status"]);
    assert_eq!(status["healthy"], true);
    assert_eq!(status["speakers"]["ready"], 1);
}

#[test]
fn explain_looks_behind_the_service() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut service = cluster.serve("shop/web", Some("192.0.2.1"));
    service["spec"]["selector"] = json!({"app": "web"});
    cluster.add(&service);
    let explain = |cluster: &Cluster| cluster.read(&["explain", "shop/web"]);
    let application = |namespace, app: &str| {
        let mut pod = pod(namespace, "main");
        pod["metadata"]["labels"] = json!({"app": app});
        pod
    };
    for (pod, expected) in [
        (application("shop", "webshop"), "app=webshop"),
        (application("staging", "web"), "staging"),
    ] {
        cluster.add(&pod);
        assert!(explain(&cluster)["details"].to_string().contains(expected));
    }
    cluster.add(&application("shop", "web"));
    assert_eq!(codes(&explain(&cluster)), [""; 0]);

    // The pods see the address of a node.
    let rule = json!({"from": [{"ipBlock": {"cidr": "198.51.100.0/24"}}]});
    cluster.add(&json!({
        "kind": "NetworkPolicy", "metadata": {"namespace": "shop", "name": "clients"}, "spec": {"ingress": [rule]},
    }));
    assert_eq!(codes(&explain(&cluster)), ["network-policy"]);
    service["spec"]["externalTrafficPolicy"] = json!("Local");
    cluster.add(&service);
    assert_eq!(codes(&explain(&cluster)), [""; 0]);

    let annotations = json!({"metallb.universe.tf/address-pool": "default"});
    for (ip, expected) in [
        ("192.0.2.2", &[][..]),
        ("192.0.2.1", &["annotation-ignored"]),
    ] {
        cluster.add(&json!({
            "kind": "Ingress", "metadata": {"namespace": "blog", "name": "blog", "annotations": annotations},
            "status": {"loadBalancer": {"ingress": [{"ip": ip}]}},
        }));
        assert_eq!(codes(&explain(&cluster)), expected);
    }
    service["metadata"]["annotations"] = annotations;
    cluster.add(&service);
    assert_eq!(codes(&explain(&cluster)), [""; 0]);
}

#[test]
fn explain_says_what_there_is_instead_of_the_service() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut service = cluster.serve("shop/web", None);
    let error = |cluster: &Cluster, key| text(&cluster.run(&["explain", key]).stderr).to_owned();
    assert!(error(&cluster, "default/web").contains("shop/web"));
    service["spec"]["type"] = json!("NodePort");
    cluster.add(&service);
    assert!(error(&cluster, "shop/web").contains("NodePort"));
}

#[test]
fn shows_warnings_about_the_configuration() {
    let mut cluster = Cluster::new(NAMESPACE);
    let config = CONFIG.replace("192.0.2.1-192.0.2.9", "192.0.2.40/24");
    cluster.add(&config_map(NAMESPACE, "config", &config));
    let status = cluster.read(&["status"]);
    assert_eq!(codes(&status), ["host-bits"]);
    assert_eq!(status["healthy"], true);
}

#[test]
fn shows_that_a_password_ends_with_a_line_break() {
    let mut cluster = Cluster::new(NAMESPACE);
    let peer =
        r#"{my-asn: 64512, peer-asn: 64513, peer-address: 198.51.100.1, password: "S3CRET\n"}"#;
    let config = format!("{CONFIG}\npeers: [{peer}]\n");
    cluster.add(&config_map(NAMESPACE, "config", &config));
    let status = cluster.read(&["status"]);
    assert_eq!(codes(&status), ["password-line-break"]);
    assert!(!status.to_string().contains("S3CRET"), "{status}");
}

/// Adds the nodes 2 and 3. Each speaker sees so many members, or cannot be reached.
fn three_speakers(members: [Option<u8>; 3]) -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    for (number, members) in (1..).zip(members) {
        let (node, name) = (
            format!("node-{number}"),
            format!("speaker-{number}").replace("-1", ""),
        );
        let mut speaker = pod(NAMESPACE, "speaker");
        speaker["metadata"]["name"] = json!(name);
        speaker["spec"]["nodeName"] = json!(node);
        cluster.add(&speaker);
        cluster.add(&json!({"kind": "Node", "metadata": {"name": node}}));
        match members {
            Some(members) => cluster.run_ferrolb(&name)["members"] = json!(members),
            None => cluster.disconnect(&name),
        }
    }
    cluster
}

#[test]
fn status_never_says_ok_about_a_degraded_cluster() {
    for (members, expected, last_line) in [
        ([Some(3), Some(3), Some(3)], "speakers 3/3", "OK\n"),
        (
            [Some(2), Some(2), Some(1)],
            "warning[no-gossip] Node node-3",
            "No errors, 1 warning\n",
        ),
        (
            [Some(2), Some(2), None],
            "warning[node-down] Node node-3",
            "No errors, 1 warning\n",
        ),
        (
            [Some(2), Some(2), None],
            "speakers 2/3",
            "No errors, 1 warning\n",
        ),
        (
            [Some(3), Some(3), None],
            "warning[unreachable]",
            "No errors, 1 warning\n",
        ),
    ] {
        let output = three_speakers(members).run(&["status"]);
        assert_eq!(output.status.code(), Some(0));
        assert!(
            text(&output.stdout).contains(expected) && text(&output.stdout).ends_with(last_line)
        );
    }
}

#[test]
fn status_names_a_service_of_another_class_with_an_ip_of_a_pool() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut service = cluster.serve("default/gateway", None);
    service["spec"]["loadBalancerClass"] = json!("example.com/gateway");
    for (ip, expected) in [("192.0.2.1", &["other-class"][..]), ("203.0.113.1", &[])] {
        service["status"]["loadBalancer"]["ingress"] = json!([{"ip": ip}]);
        cluster.add(&service);
        assert_eq!(codes(&cluster.read(&["status"])), expected);
    }
}

#[test]
fn services_without_a_class_are_ours_if_the_controller_watches_them() {
    for (flag, others) in [
        ("--log-level=info", 1),
        ("--watch-services-without-class=false", 1),
        ("--watch-services-without-class", 0),
    ] {
        let mut cluster = Cluster::new(NAMESPACE);
        let mut controller = pod(NAMESPACE, "controller");
        controller["spec"]["containers"][0]["args"] =
            json!(["--config=config", "--lb-class=example.com/lb", flag]);
        cluster.add(&controller);
        cluster.serve("default/web", Some("192.0.2.1"));
        let status = cluster.read(&["status"]);
        assert_eq!(status["services"]["otherClass"], others, "{flag}");
    }
}

#[test]
fn cause_replaces_its_symptoms() {
    for (cause, object) in [
        ("address-conflict", "default/web"),
        ("strict-arp-off", "node-1"),
    ] {
        let mut cluster = Cluster::new(NAMESPACE);
        cluster.serve("default/web", Some("192.0.2.1"));
        cluster.report_error("speaker", "default/web", "no-answer");
        cluster.report_error("speaker", object, cause);
        assert_eq!(codes(&cluster.read(&["status"])), [cause]);
        assert_eq!(codes(&cluster.read(&["explain", "web"])), [cause]);
    }
}

#[test]
fn strict_arp_that_a_speaker_finds_off_blocks_preflight() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.report_error("speaker", "node-1", "strict-arp-off");
    let output = cluster.run(&["preflight"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stdout).contains("error[strict-arp-off]"));
}

#[test]
fn policies_are_judged_by_the_source_ips_that_pods_see() {
    let (clients, nodes, pods) = ("203.0.113.0/24", "192.0.2.0/24", "10.244.0.0/16");
    for (policy, blocks, expected) in [
        ("Cluster", &[nodes][..], &["network-policy"][..]),
        ("Cluster", &[clients], &["network-policy"]),
        ("Cluster", &[clients, pods], &[]),
        // The speakers report that their probes fail.
        ("Local", &[clients], &[]),
    ] {
        let mut cluster = three_speakers([Some(3); 3]);
        let mut service = cluster.serve("default/web", Some("192.0.2.1"));
        service["spec"]["selector"] = json!({"app": "web"});
        service["spec"]["externalTrafficPolicy"] = json!(policy);
        let mut backend = pod("default", "web");
        backend["metadata"]["labels"] = json!({"app": "web"});
        backend["status"]["podIP"] = json!("10.244.1.5");
        let from: Vec<Value> = blocks
            .iter()
            .map(|cidr| json!({"ipBlock": {"cidr": cidr}}))
            .collect();
        let metadata = json!({"namespace": "default", "name": "ingress"});
        let rules = json!({"kind": "NetworkPolicy", "metadata": metadata, "spec": {"podSelector": {}, "ingress": [{"from": from}]}});
        for object in [service, backend, rules] {
            cluster.add(&object);
        }
        if policy == "Local" {
            cluster.report_error("speaker", "default/web", "no-answer");
            assert_eq!(cluster.read(&["status"])["healthy"], true);
        }
        assert_eq!(
            codes(&cluster.read(&["explain", "web"])),
            expected,
            "{policy} {blocks:?}"
        );
    }
}

#[test]
fn services_of_other_types_are_not_pending_on_a_server_without_field_selectors() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut service = cluster.serve("default/internal", None);
    service["spec"]["type"] = json!("ClusterIP");
    cluster.add(&service);
    cluster.selects_types = false;
    assert_eq!(cluster.read(&["status"])["services"]["pending"], 0);
}

/// The replay would choose node-1, and find no problem.
#[test]
fn explain_prints_what_the_speakers_serve() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("default/web", Some("192.0.2.1"));
    let state = json!({
        "version": "9.0.0", "hasConfig": true, "fieldOfALaterRelease": 1,
        "announced": [{"service": "default/web", "ip": "192.0.2.1", "protocol": "layer2", "isEffective": true}],
        "problems": [{"object": {"kind": "Service", "namespace": "default", "name": "web"}, "code": "new-code", "severity": "warning", "isNew": true}],
    });
    let decision =
        json!({"candidates": ["node-1", "node-7"], "passedOver": [["node-8", "a new reason"]]});
    cluster.routes.insert("speaker/state".to_owned(), state);
    cluster
        .routes
        .insert("speaker/state/services/default/web".to_owned(), decision);
    assert_eq!(codes(&cluster.read(&["explain", "web"])), ["new-code"]);
    let output = cluster.run(&["explain", "web"]);
    let output = text(&output.stdout);
    for expected in [
        "is announced by node-1",
        "node-7 would take over in a failover\n",
        "a new reason",
    ] {
        assert!(output.contains(expected), "{expected}");
    }
}

#[test]
fn status_names_the_daemon_set_of_a_chart() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut controller = pod(NAMESPACE, "controller");
    cluster.remove(&controller);
    cluster.remove(&pod(NAMESPACE, "speaker"));
    controller["metadata"]["name"] = json!("metallb-controller-5d8f9c7b6d-x2v7q");
    cluster.add(&controller);
    let status = cluster.read(&["status"]);
    assert_eq!(
        status["problems"][0]["objects"],
        json!(["DaemonSet metallb-system/metallb-speaker"])
    );
}
