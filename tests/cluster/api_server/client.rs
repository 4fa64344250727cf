//! The Kubernetes client against a real API server, with the service accounts of `manifests/`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ferrolb::cluster::{Change, Cluster as _, Kind, WriteError};
use ferrolb::kubernetes::{Kubernetes, Role, SpeakerParams};
use ferrolb::process::options::{Common, Speaker};
use ferrolb_core::config::BgpType;
use ferrolb_core::view::{KubernetesEvent, ObjectKey, ObjectReference, Service, StatusWrite};
use ferrolb_protocols::memberlist::Status;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::filter::LevelFilter;

mod connections;
mod endpoint_policy;
use crate::lab;
use crate::log;
mod resource_status;
mod speaker_pods;

use log::Log;

const NAMESPACE: &str = "ferrolb-cluster";

const TIMEOUT: Duration = Duration::from_secs(60);

/// Applies the manifests and deletes what other tests left behind.
fn prepare() {
    lab::apply_manifests();
    let _ = lab::try_run("kubectl", &["create", "namespace", NAMESPACE]);
    for kind in ["services", "endpoints", "endpointslices", "events"] {
        lab::kubectl(&["delete", kind, "--all", "-n", NAMESPACE]);
    }
    let config = ["delete", "configmap", "config", "--ignore-not-found"];
    lab::kubectl(&[&config[..], &["-n", "metallb-system"]].concat());
}

fn apply(object: &Value) {
    lab::apply(&object.to_string());
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::new(NAMESPACE, name)
}

fn load_balancer(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": name, "namespace": NAMESPACE, "labels": {"team": "blue"}, "annotations": {"keep": "me"}},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 80}], "selector": {"app": name}},
    })
}

fn kubeconfig(folder: &Path, token: &str) -> PathBuf {
    let path = folder.join("kubeconfig");
    let config = json!({"apiVersion": "v1", "kind": "Config", "current-context": "lab",
        "clusters": [{"name": "lab", "cluster": {"server": "https://127.0.0.1:6443", "insecure-skip-tls-verify": true}}],
        "users": [{"name": "account", "user": {"token": token}}],
        "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "account"}}]});
    std::fs::write(&path, config.to_string()).unwrap();
    path
}

fn options(kubeconfig: PathBuf) -> Common {
    Common {
        port: 0,
        health_port: 0,
        https_port: 0,
        config_map: "config".to_owned(),
        has_config_flag: true,
        namespace: "metallb-system".to_owned(),
        kubeconfig: Some(kubeconfig),
        log_level: LevelFilter::OFF,
        pod_name: None,
        disable_endpoint_slices: false,
        classes: Default::default(),
        ignored: Vec::new(),
    }
}

fn speaker_options() -> Speaker {
    Speaker {
        common: options(PathBuf::new()),
        host: String::new(),
        node_name: "node-1".to_owned(),
        memberlist: None,
        speaker_labels: Some("app=metallb,component=speaker".to_owned()),
        bgp_type: BgpType::default(),
        frr_namespace: None,
        ignore_exclude_label: false,
        refresh_interval: None,
    }
}

/// A client with the token of a service account.
struct Client {
    cluster: Kubernetes,
    changes: mpsc::Receiver<Change>,
    log: Log,
    _folder: tempfile::TempDir,
}

impl Client {
    async fn controller() -> Self {
        Self::start("controller", None).await
    }

    /// Without gossip.
    async fn speaker(options: Speaker) -> Self {
        let (options, gossip) = (&options, None);
        Self::start("speaker", Some(SpeakerParams { options, gossip })).await
    }

    async fn start(account: &str, speaker: Option<SpeakerParams<'_>>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let token = lab::lab("token", &["metallb-system", account]);
        let options = options(kubeconfig(folder.path(), token.trim()));
        let log = Log::of_all_threads();
        let start = Kubernetes::start(&options, "metallb-test", speaker);
        let (cluster, changes) = start.await.unwrap();
        assert!(log.find("connected", "").is_some());
        // Only a controller that leads writes.
        let stop = CancellationToken::new();
        tokio::spawn(cluster.clone().elect(None, None, "test".to_owned(), stop));
        let mut role = cluster.role();
        let elected = role.wait_for(|role| *role != Role::Follower);
        let elected = tokio::time::timeout(TIMEOUT, elected).await;
        assert!(elected.is_ok(), "not elected: {log:?}");
        Self {
            cluster,
            changes,
            log,
            _folder: folder,
        }
    }

    /// Waits for a change; returns all up to it.
    async fn until(&mut self, what: &str, wanted: impl Fn(&Change) -> bool) -> Vec<Change> {
        let mut changes = Vec::new();
        while !changes.last().is_some_and(&wanted) {
            let next = tokio::time::timeout(TIMEOUT, self.changes.recv()).await;
            let Ok(Some(change)) = next else {
                panic!("no {what}; changes: {changes:?}; log: {:?}", self.log);
            };
            changes.push(change);
        }
        changes
    }

    async fn synced(&mut self, kind: Kind) -> Vec<Change> {
        self.until("list", |change| *change == Change::Synced(kind))
            .await
    }

    async fn service(&mut self, name: &str) -> Service {
        let is_wanted = |change: &Change| matches!(change, Change::Service(service) if service.key == key(name));
        match self.until(name, is_wanted).await.pop() {
            Some(Change::Service(service)) => *service,
            other => panic!("not a Service: {other:?}"),
        }
    }

    async fn write(&self, service: &Service, addresses: &[&str]) -> Result<(), WriteError> {
        let write = StatusWrite {
            key: service.key.clone(),
            resource_version: service.resource_version.clone(),
            addresses: addresses.iter().map(|ip| ip.parse().unwrap()).collect(),
            ..StatusWrite::default()
        };
        self.cluster.write_status(write).await
    }

    /// Waits for a log line with this `event` or `op`.
    async fn logged(&self, name: &str) {
        let logged = async {
            while self.log.find(name, "").is_none() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let logged = tokio::time::timeout(TIMEOUT, logged).await;
        assert!(logged.is_ok(), "no {name}: {:?}", self.log);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: run by tests/run"]
async fn writes_only_the_status_and_only_of_the_known_version() {
    prepare();
    let mut controller = Client::controller().await;
    controller.synced(Kind::Services).await;
    apply(&load_balancer("web"));
    let web = controller.service("web").await;
    let before = lab::get(&["service", "-n", NAMESPACE, "web"]);
    controller.write(&web, &["172.30.0.130"]).await.unwrap();
    let mut after = lab::get(&["service", "-n", NAMESPACE, "web"]);
    assert_eq!(lab::ingress_of(&after), ["172.30.0.130"]);
    after["status"] = before["status"].clone();
    for written in ["resourceVersion", "managedFields"] {
        after["metadata"][written] = before["metadata"][written].clone();
    }
    assert_eq!(after, before);

    let outdated = controller.write(&web, &["172.30.0.131"]).await;
    assert_eq!(outdated, Err(WriteError::Conflict));
    let web = controller.service("web").await;
    assert_eq!(web.ingress, ["172.30.0.130"]);
    controller.write(&web, &[]).await.unwrap();
    let web = controller.service("web").await;
    assert!(web.ingress.is_empty());

    lab::kubectl(&["delete", "service", "-n", NAMESPACE, "web"]);
    let deleted = Change::ServiceDeleted(key("web"));
    controller
        .until("deletion", |change| *change == deleted)
        .await;
    let gone = controller.write(&web, &["172.30.0.131"]).await;
    assert_eq!(gone, Err(WriteError::Gone));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: run by tests/run"]
async fn speakers_see_a_service_only_while_it_is_a_load_balancer() {
    prepare();
    let mut speaker = Client::speaker(speaker_options()).await;
    speaker.synced(Kind::Services).await;
    apply(&load_balancer("web"));
    let web = speaker.service("web").await;
    let Err(WriteError::Refused(_)) = speaker.write(&web, &["172.30.0.130"]).await else {
        panic!("the speaker's account may not write statuses");
    };
    let patch = r#"{"spec": {"type": "ClusterIP"}}"#;
    lab::kubectl(&["patch", "service", "-n", NAMESPACE, "web", "-p", patch]);
    let is_withdrawn = |change: &Change| match change {
        Change::ServiceDeleted(deleted) => *deleted == key("web"),
        // Before Kubernetes had this field selector.
        Change::Service(service) => service.key == key("web") && !service.is_load_balancer,
        _ => false,
    };
    speaker.until("change of the type", is_withdrawn).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: run by tests/run"]
async fn reports_the_config_map() {
    prepare();
    let mut speaker = Client::speaker(speaker_options()).await;
    let has = |change: &Change, text: Option<&str>| match change {
        Change::Config(it) => !it.is_changing && it.source.config.as_deref() == text,
        _ => false,
    };
    let first = speaker.synced(Kind::Config).await;
    assert!(first.iter().any(|change| has(change, None)), "{first:?}");
    for name in ["other", "config"] {
        apply(&json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": name, "namespace": "metallb-system"}, "data": {"config": name}}));
    }
    speaker
        .until("ConfigMap", |change| has(change, Some("config")))
        .await;
    lab::kubectl(&[
        "delete",
        "configmap",
        "-n",
        "metallb-system",
        "config",
        "other",
    ]);
    speaker.until("deletion", |change| has(change, None)).await;
}

/// Sets the condition `Ready` as the administrator.
fn set_ready(path: &str, ready: &str) {
    patch_status(
        path,
        &json!({"conditions": [{"type": "Ready", "status": ready}]}),
    );
}

fn patch_status(path: &str, status: &Value) {
    let url = format!("https://127.0.0.1:6443/api/v1/{path}/status");
    let body = json!({"status": status}).to_string();
    lab::run(
        "curl",
        &[
            "-sk",
            "--fail-with-body",
            "-X",
            "PATCH",
            "-d",
            &body,
            "-H",
            "Authorization: Bearer admintoken",
            "-H",
            "Content-Type: application/strategic-merge-patch+json",
            &url,
        ],
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: run by tests/run"]
async fn reports_nodes_and_ready_speakers() {
    prepare();
    // Without a controller manager, nothing creates the account that pods need.
    apply(&json!({"apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": {"name": "default", "namespace": "metallb-system"}}));
    for node in ["fake-1", "fake-2"] {
        apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": node}}));
        set_ready(&format!("nodes/{node}"), "True");
        apply(&json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": node, "namespace": "metallb-system", "labels": {"app": "metallb", "component": "speaker"}},
            "spec": {"nodeName": node, "automountServiceAccountToken": false, "terminationGracePeriodSeconds": 0,
                "containers": [{"name": "c", "image": "none"}]}}));
    }
    let pod = |name: &str| format!("namespaces/metallb-system/pods/{name}");
    set_ready(&pod("fake-1"), "True");

    let options = Speaker {
        node_name: "fake-1".to_owned(),
        ..speaker_options()
    };
    let with_gossip = SpeakerParams {
        options: &options,
        gossip: Some(watch::channel(Status::Members(BTreeMap::new())).1),
    };
    let mut client = Client::start("speaker", Some(with_gossip)).await;
    let nodes = client.synced(Kind::Nodes).await;
    let names = nodes.iter().filter_map(|change| match change {
        Change::Node(node) => Some(&*node.name),
        _ => None,
    });
    assert_eq!(names.collect::<Vec<_>>(), ["fake-1"]);

    let mut speaker = Client::speaker(speaker_options()).await;
    let speakers = |nodes: &[&str]| {
        nodes
            .iter()
            .map(|node| (*node).into())
            .collect::<BTreeSet<_>>()
    };
    for (ready, expected) in [
        ("True", speakers(&["fake-1", "fake-2"])),
        ("False", speakers(&["fake-1"])),
    ] {
        set_ready(&pod("fake-2"), ready);
        speaker
            .until(
                "speakers",
                |change| matches!(change, Change::Speakers(Some(pods)) if pods.ready == expected),
            )
            .await;
    }
    set_ready("nodes/fake-2", "Unknown");
    let is_lost = |change: &Change| matches!(change, Change::Node(node) if &*node.name == "fake-2" && !node.ready);
    speaker.until("lost node", is_lost).await;
    let now = ["--force", "--grace-period=0"];
    lab::kubectl(
        &[
            &["delete", "pod", "-n", "metallb-system", "fake-1", "fake-2"],
            &now[..],
        ]
        .concat(),
    );
    lab::kubectl(&["delete", "node", "fake-1", "fake-2"]);
    let deleted = Change::NodeDeleted("fake-2".into());
    speaker.until("deletion", |change| *change == deleted).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: run by tests/run"]
async fn reads_endpoint_slices_or_endpoints() {
    prepare();
    let v1 = lab::try_run("kubectl", &["get", "--raw", "/apis/discovery.k8s.io/v1"]).is_ok();
    let slice = |name: &str, node: &str| {
        let mut endpoint = json!({"addresses": ["10.1.0.1"]});
        if v1 {
            endpoint["nodeName"] = node.into()
        } else {
            endpoint["topology"] = json!({"kubernetes.io/hostname": node})
        }
        let version = if v1 { "v1" } else { "v1beta1" };
        json!({"apiVersion": format!("discovery.k8s.io/{version}"), "kind": "EndpointSlice",
            "metadata": {"name": name, "namespace": NAMESPACE, "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4", "ports": [], "endpoints": [endpoint]})
    };
    let has_nodes = |nodes: &'static [&'static str]| {
        move |change: &Change| {
            let Change::Endpoints(endpoints) = change else {
                return false;
            };
            let of = endpoints
                .endpoints
                .iter()
                .map(|endpoint| endpoint.node.as_deref().unwrap());
            endpoints.service == key("web") && of.eq(nodes.iter().copied())
        }
    };
    apply(&slice("web-1", "node-1"));
    apply(
        &json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "web", "namespace": NAMESPACE},
        "subsets": [{"addresses": [{"ip": "10.1.0.9", "nodeName": "node-9"}], "ports": [{"port": 80}]}]}),
    );
    let mut speaker = Client::speaker(speaker_options()).await;
    speaker.until("slice", has_nodes(&["node-1"])).await;
    apply(&slice("web-2", "node-2"));
    speaker
        .until("both slices", has_nodes(&["node-1", "node-2"]))
        .await;
    lab::kubectl(&["delete", "endpointslice", "-n", NAMESPACE, "web-1", "web-2"]);
    let deleted = Change::EndpointsDeleted(key("web"));
    speaker.until("deletion", |change| *change == deleted).await;

    let mut without_slices = speaker_options();
    without_slices.common.disable_endpoint_slices = true;
    let mut speaker = Client::speaker(without_slices).await;
    speaker.until("endpoints", has_nodes(&["node-9"])).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: run by tests/run"]
async fn continues_when_a_missing_permission_is_granted() {
    prepare();
    lab::kubectl(&["delete", "clusterrolebinding", "metallb-system:controller"]);
    let mut controller = Client::controller().await;
    controller.logged("apiRequest").await;
    prepare();
    controller.synced(Kind::Services).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: run by tests/run"]
async fn aggregates_events() {
    prepare();
    let controller = Client::controller().await;
    let record = |kind, key: &ObjectKey, message: &str| {
        controller.cluster.record(KubernetesEvent {
            about: ObjectReference {
                kind,
                key: key.clone(),
                uid: "11111111-2222-3333-4444-555555555555".into(),
            },
            warning: true,
            reason: "AllocationFailed",
            message: message.to_owned(),
        });
    };
    for _ in 0..3 {
        record("Service", &key("web"), "no addresses");
    }
    for n in 0..15 {
        record("Service", &key("noisy"), &format!("attempt {n}"));
    }
    let node = ObjectKey::new("", &format!("node-{}", std::process::id()));
    record("Node", &node, "about a node");
    // Events are sent in order.
    let events = |namespace: &str, name: &str| {
        let selector = format!("involvedObject.name={name}");
        let list = lab::get(&["events", "-n", namespace, "--field-selector", &selector]);
        list["items"].as_array().unwrap().clone()
    };
    lab::wait_for("Events", TIMEOUT, || events("default", node.name()).pop());
    let web = events(NAMESPACE, "web");
    assert_eq!(
        (web.len(), &web[0]["count"], &web[0]["type"]),
        (1, &json!(3), &json!("Warning"))
    );
    let noisy = events(NAMESPACE, "noisy");
    assert_eq!(noisy.len(), 10);
    let combined = |event: &&Value| event["count"] == 6;
    assert_eq!(noisy.iter().filter(combined).count(), 1);

    // As the API server does after an hour.
    let name = web[0]["metadata"]["name"].as_str().unwrap();
    lab::kubectl(&["delete", "event", "-n", NAMESPACE, name]);
    record("Service", &key("web"), "no addresses");
    let again = lab::wait_for("the Event is created again", TIMEOUT, || {
        events(NAMESPACE, "web").pop()
    });
    assert_eq!(again["count"], 4);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: run by tests/run"]
async fn creates_the_memberlist_secret_with_the_same_key() {
    prepare();
    let secret = ["secret", "-n", "metallb-system", "memberlist"];
    let delete = || lab::kubectl(&[&["delete", "--ignore-not-found"], &secret[..]].concat());
    delete();
    let controller = Client::controller().await.cluster;
    assert_eq!(controller.replicas("controller").await.unwrap(), 2);
    let mut known = None;
    let mut keys = BTreeSet::new();
    for is_new in [true, false, true] {
        if !keys.is_empty() && is_new {
            delete();
        }
        let created = controller.ensure_memberlist_secret("memberlist", "controller", &mut known);
        assert_eq!(created.await.unwrap(), is_new);
        let secret = lab::get(&secret);
        keys.insert(secret["data"]["secretkey"].as_str().unwrap().to_owned());
    }
    assert_eq!(keys.len(), 1);
    assert_ne!(keys.first().unwrap(), "");
    let secret = lab::get(&secret);
    let deployment = lab::get(&["deployment", "-n", "metallb-system", "controller"]);
    let owner = &secret["metadata"]["ownerReferences"][0];
    assert_eq!(
        (&owner["kind"], &owner["uid"]),
        (&json!("Deployment"), &deployment["metadata"]["uid"])
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: run by tests/run"]
async fn waits_at_the_start_until_the_api_server_accepts_it() {
    prepare();
    let folder = tempfile::tempdir().unwrap();
    let token = lab::lab("token", &["metallb-system", "controller"]);
    let log = Log::of_all_threads();
    let wrong = options(kubeconfig(folder.path(), "nonsense"));
    let wrong = Kubernetes::start(&wrong, "metallb-test", None);
    let started = tokio::time::timeout(Duration::from_secs(5), wrong).await;
    assert!(started.is_err());
    let line = log.find("apiRequest", "").unwrap();
    assert!(line["error"].contains("HTTP 401"), "{line:?}");

    lab::lab("apiserver", &["kill"]);
    let right = options(kubeconfig(folder.path(), token.trim()));
    let right = Kubernetes::start(&right, "metallb-test", None);
    let mut right = std::pin::pin!(right);
    let early = tokio::time::timeout(Duration::from_secs(3), &mut right).await;
    assert!(early.is_err());
    assert!(log.find("apiRequest", "").is_some());
    tokio::task::block_in_place(|| lab::lab("apiserver", &["start"]));
    let started = tokio::time::timeout(TIMEOUT, right).await;
    started.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: run by tests/run"]
async fn survives_a_restart_of_the_api_server() {
    prepare();
    apply(&load_balancer("before"));
    let mut controller = Client::controller().await;
    let before = controller.service("before").await;
    controller.synced(Kind::Services).await;
    lab::lab("apiserver", &["kill"]);
    controller.logged("apiRequest").await;
    let (mut written, ()) = tokio::join!(controller.write(&before, &["172.30.0.130"]), async {
        tokio::task::block_in_place(|| lab::lab("apiserver", &["start"]));
    });
    // As the controller does, until the API server accepts it.
    while let Err(WriteError::Unavailable(_)) = written {
        tokio::time::sleep(Duration::from_millis(200)).await;
        written = controller.write(&before, &["172.30.0.130"]).await;
    }
    written.unwrap();
    apply(&load_balancer("after"));
    let is_after =
        |change: &Change| matches!(change, Change::Service(service) if service.key == key("after"));
    let changes = controller.until("Service", is_after).await;
    let is_deleted = |change: &Change| matches!(change, Change::ServiceDeleted(_));
    assert!(!changes.iter().any(is_deleted), "{changes:?}");
    controller.logged("connected").await;
    assert_eq!(lab::ingress(NAMESPACE, "before"), ["172.30.0.130"]);
}
