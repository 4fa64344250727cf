use std::sync::Mutex;

use serde_json::Value;

use super::slices::read_slice;
use super::*;
use crate::kubernetes::fake::{self, Answer, Requests, list, status};
use crate::test_log::Log;

fn nodes(names: &[&str]) -> BTreeSet<Arc<str>> {
    names.iter().map(|name| Arc::from(*name)).collect()
}

/// The methods and names of all requests about Leases, with the reported nodes and the owner.
fn reports(requests: &Requests) -> Vec<String> {
    let requests = requests.lock().unwrap();
    let report = |seen: &fake::Seen| {
        let (method, path) = seen.request.split_once(' ').unwrap();
        let name = path.rsplit('/').next().unwrap();
        let metadata = &seen.body["metadata"];
        let nodes = metadata["annotations"][ANNOTATION].as_str().unwrap_or("-");
        let owner = metadata["ownerReferences"][0]["uid"].as_str();
        format!("{method} {name} {nodes} {}", owner.unwrap_or_default())
    };
    let leases = requests
        .iter()
        .filter(|seen| seen.request.contains("/leases"));
    leases
        .map(|seen| report(seen).trim_end().to_owned())
        .collect()
}

/// The pods of node-1: a speaker that ends, its successor, and another program.
fn pods_of_node(seen: &str) -> Option<Answer> {
    let (path, query) = seen.split_once(' ')?.1.split_once(' ')?;
    assert_eq!(path, "/api/v1/namespaces/lb/pods");
    assert!(query.contains("fieldSelector=spec.nodeName%3Dnode-1"));
    let pod = |uid, program, deleted| {
        json!({
            "metadata": {"name": uid, "uid": uid, "deletionTimestamp": deleted},
            "spec": {"nodeName": "node-1", "containers": [{"name": program}]},
        })
    };
    let pods = [
        pod("old", "speaker", json!("2026-06-01T00:00:00Z")),
        pod("app", "controller", Value::Null),
        pod("new", "speaker", Value::Null),
    ];
    Some(list(1, &pods, ""))
}

async fn report(
    answer: impl Fn(usize, &str) -> Answer + Send + Sync + 'static,
) -> (value::Sender<BTreeSet<Arc<str>>>, Requests) {
    let (server, requests) = fake::server(answer);
    let (dead, reported) = value::channel(BTreeSet::new());
    tokio::spawn(super::report(server, "node-1".to_owned(), reported));
    sleep(Duration::from_secs(3600)).await;
    assert_eq!(reports(&requests), ["DELETE ferrolb-speaker-node-1 -"]);
    (dead, requests)
}

#[tokio::test(start_paused = true)]
async fn lease_exists_as_long_as_a_node_is_dead() {
    let (dead, requests) = report(|_, seen| match seen {
        _ if seen.contains("/pods") => pods_of_node(seen).unwrap(),
        _ => Answer::Json(200, json!({"metadata": {}})),
    })
    .await;
    dead.send_replace(nodes(&["node-2"]));
    sleep(Duration::from_secs(15)).await;
    dead.send_replace(nodes(&["node-2", "node-3"]));
    sleep(Duration::from_secs(1)).await;
    dead.send_replace(BTreeSet::new());
    sleep(Duration::from_secs(3600)).await;
    assert_eq!(
        reports(&requests),
        [
            "DELETE ferrolb-speaker-node-1 -",
            "POST leases node-2",
            "PATCH ferrolb-speaker-node-1 node-2 new",
            "PATCH ferrolb-speaker-node-1 node-2 new",
            "PATCH ferrolb-speaker-node-1 node-2 node-3 new",
            "DELETE ferrolb-speaker-node-1 -",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn report_without_permission_is_not_repeated() {
    let log = Log::default();
    let (dead, requests) = report(|_, _| status(403, "forbidden")).await;
    dead.send_replace(nodes(&["node-2"]));
    sleep(Duration::from_secs(3600)).await;
    assert_eq!(reports(&requests).len(), 2);
    assert_eq!(log.take_names().len(), 1);
    // Of an API server that is overloaded, it is.
    let (dead, requests) = report(|number, _| match number {
        1 => status(503, "overloaded"),
        _ => Answer::Json(200, json!({"metadata": {}})),
    })
    .await;
    dead.send_replace(nodes(&["node-2"]));
    sleep(Duration::from_millis(300)).await;
    assert_eq!(reports(&requests).len(), 3);
}

/// The dead node was etcd's leader, and the first write hangs.
#[tokio::test(start_paused = true)]
async fn stalled_report_is_repeated_soon() {
    let (dead, requests) = report(|number, _| match number {
        1 => Answer::Silence,
        _ => Answer::Json(200, json!({"metadata": {}})),
    })
    .await;
    dead.send_replace(nodes(&["node-2"]));
    sleep(Duration::from_millis(350)).await;
    assert_eq!(reports(&requests)[1..], ["POST leases node-2"; 2]);
}

#[tokio::test(start_paused = true)]
async fn slow_api_server_still_gets_the_report() {
    let (dead, requests) = report(|number, seen| {
        let delay = Duration::from_secs(if number == 0 { 0 } else { 3 });
        let success = Answer::Json(200, json!({"metadata": {}}));
        match seen.contains("/pods") {
            true => pods_of_node(seen).unwrap(),
            false => Answer::Late(delay, Box::new(success)),
        }
    })
    .await;
    dead.send_replace(nodes(&["node-2"]));
    sleep(Duration::from_secs(9)).await;
    // A speaker renews its Lease only after the API server has confirmed the creation.
    let last = reports(&requests).pop().unwrap();
    assert_eq!(last, "PATCH ferrolb-speaker-node-1 node-2 new");
}

/// `dead-nodes.yaml` is applied after the speakers have started.
#[tokio::test(start_paused = true)]
async fn first_report_does_not_wait_if_permission_came_later() {
    let (dead, requests) = report(|number, _| match number {
        0 => status(403, "forbidden"),
        _ => Answer::Json(200, json!({"metadata": {}})),
    })
    .await;
    dead.send_replace(nodes(&["node-2"]));
    sleep(Duration::from_millis(1)).await;
    let [_, first] = &reports(&requests)[..] else {
        panic!("{:?}", reports(&requests));
    };
    assert_eq!(first, "POST leases node-2");
}

/// Every speaker deletes its Lease at startup.
#[tokio::test(start_paused = true)]
async fn failing_deletion_backs_off_but_does_not_delay_a_report() {
    let (server, requests) = fake::server(|_, seen| match seen {
        _ if seen.starts_with("DELETE") => status(500, "etcd is down"),
        _ if seen.contains("/pods") => pods_of_node(seen).unwrap(),
        _ => Answer::Json(200, json!({"metadata": {}})),
    });
    let (dead, reported) = value::channel(BTreeSet::new());
    tokio::spawn(super::report(server, "node-1".to_owned(), reported));
    sleep(Duration::from_secs(600)).await;
    let deletions = reports(&requests).len();
    assert!((20..50).contains(&deletions), "{deletions}");
    dead.send_replace(nodes(&["node-2"]));
    sleep(Duration::from_millis(1)).await;
    let last = reports(&requests).pop().unwrap();
    assert_eq!(last, "PATCH ferrolb-speaker-node-1 node-2 new");
}

#[tokio::test(start_paused = true)]
async fn new_dead_node_does_not_shorten_retry_after() {
    let (dead, requests) = report(|number, _| match number {
        1 => Answer::TooManyRequests(5),
        _ => Answer::Json(200, json!({"metadata": {}})),
    })
    .await;
    dead.send_replace(nodes(&["node-2"]));
    sleep(Duration::from_secs(1)).await;
    dead.send_replace(nodes(&["node-2", "node-3"]));
    sleep(Duration::from_millis(3900)).await;
    assert_eq!(reports(&requests)[1..], ["POST leases node-2"]);
    sleep(Duration::from_millis(200)).await;
    assert_eq!(reports(&requests)[2..], ["POST leases node-2 node-3"]);
}

/// An API server with a pod on node-1 and speakers on three nodes.
struct Cluster {
    state: Arc<Mutex<Pods>>,
    requests: Requests,
    client: Kubernetes,
}

#[derive(Default)]
struct Pods {
    version: u32,
    is_ready: bool,
    reason: Value,
    forbids_slices: bool,
    forbids_slice_patches: bool,
    /// Whether the Service has no second pod on node-2.
    is_only_pod: bool,
    /// The current state of the pod's EndpointSlice. Its watch reports no changes.
    slice: Value,
    /// The Lease of the controllers.
    lease: Option<Value>,
    /// The response to every request except watches, while the API server has a problem.
    error: Option<fn() -> Answer>,
    /// The latest watch of the reports.
    watch: Option<mpsc::UnboundedSender<String>>,
}

impl Pods {
    fn pod(&self) -> Value {
        let status = if self.is_ready { "True" } else { "False" };
        let ready = json!({"type": "Ready", "status": status, "reason": self.reason});
        json!({
            "metadata": {"namespace": "shop", "name": "web", "uid": "u", "resourceVersion": self.version.to_string()},
            "status": {"conditions": [{"type": "PodScheduled", "status": "True"}, ready]},
        })
    }

    fn answer(&mut self, seen: &fake::Seen) -> Answer {
        let request = &seen.request;
        if let Some(error) = self.error {
            // Without a latency, a busy loop would stop the virtual clock.
            return Answer::Late(Duration::from_millis(2), Box::new(error()));
        }
        if request.starts_with("POST /apis/authorization") {
            let is_slices = seen.body["spec"]["resourceAttributes"]["resource"] == "endpointslices";
            let is_allowed = !(self.forbids_slices && is_slices);
            return Answer::Json(201, json!({"status": {"allowed": is_allowed}}));
        }
        if request.ends_with("/endpointslices/web") {
            if self.forbids_slice_patches && request.starts_with("PATCH") {
                return status(403, "forbidden");
            }
            return Answer::Json(200, self.slice.clone());
        }
        if request.contains("/endpointslices") {
            assert!(!self.forbids_slices);
            return match request.contains("watch=true") {
                true => fake::quiet_watch(),
                false if self.is_only_pod => list(1, &[slice("web", "node-1")], ""),
                false => list(1, &[slice("web", "node-1"), slice("other", "node-2")], ""),
            };
        }
        if request.ends_with("/leases/ferrolb-controller") {
            if !seen.body.is_null() {
                self.lease = Some(seen.body.clone());
            }
            return match &self.lease {
                Some(lease) => Answer::Json(200, lease.clone()),
                None => status(404, "not found"),
            };
        }
        if request.starts_with("GET /api/v1/nodes/") {
            let conditions = json!([{"type": "Ready", "status": "True"}]);
            return Answer::Json(
                200,
                json!({"metadata": {"name": "node-1"}, "status": {"conditions": conditions}}),
            );
        }
        if request.starts_with("GET /api/v1/namespaces/lb/pods") {
            let pod = |name, program, node| json!({"metadata": {"name": name}, "spec": {"nodeName": node, "containers": [{"name": program}]}});
            let mut pods = ["node-1", "node-2", "node-3"]
                .map(|node| pod(node, "speaker", node))
                .to_vec();
            pods.push(pod("lb-1-a", "controller", "node-1"));
            return list(1, &pods, "");
        }
        if request.starts_with("GET /api/v1/pods ") {
            assert!(request.contains("fieldSelector=spec.nodeName%3Dnode-1"));
            return list(1, &[self.pod()], "");
        }
        if request == "PATCH /api/v1/namespaces/shop/pods/web/status" {
            let expected = json!(self.version.to_string());
            if seen.body["metadata"]["resourceVersion"] != expected {
                return status(409, "changed");
            }
            let condition = &seen.body["status"]["conditions"][0];
            assert_eq!(
                (&condition["type"], &condition["status"]),
                (&json!("Ready"), &json!("False"))
            );
            self.version += 1;
            self.is_ready = false;
            self.reason = condition["reason"].clone();
            return Answer::Json(200, self.pod());
        }
        Answer::Json(201, json!({"metadata": {}}))
    }
}

impl Cluster {
    /// Starts a controller that decides. There is an old report of node-3.
    async fn new() -> Self {
        Self::with(Role::ALONE, |_| {}).await
    }

    async fn with(role: Role, change: impl FnOnce(&mut Pods)) -> Self {
        let mut pods = Pods {
            version: 1,
            is_ready: true,
            slice: slice("web", "node-1"),
            ..Pods::default()
        };
        change(&mut pods);
        let state = Arc::new(Mutex::new(pods));
        let pods = state.clone();
        let (server, requests) = fake::server_with_bodies(move |_, seen| {
            if !seen.request.contains("/leases") || seen.request.contains("/ferrolb-controller") {
                return pods.lock().unwrap().answer(seen);
            }
            if seen.request.contains("watch=true") {
                let (watch, answer) = fake::watch(&[]);
                pods.lock().unwrap().watch = Some(watch);
                return answer;
            }
            list(1, &[lease("node-3", 1, "node-1")], "")
        });
        let client = fake::client(server);
        let service = json!({"metadata": {"namespace": "shop", "name": "web"}});
        let service = crate::kubernetes::tasks::service_changed(
            serde_json::from_value(service).unwrap(),
            &Default::default(),
        );
        let specs = &client.0.service_specs;
        specs.send_modify(|specs| specs.apply(&service));
        client.mark_dead(true, Vec::new());
        let marking = client.clone();
        client.0.role.send_replace(role);
        tokio::spawn(marking.mark_pods_of_dead_nodes(None));
        sleep(Duration::from_secs(1)).await;
        Self {
            state,
            requests,
            client,
        }
    }

    async fn report(&self, speaker: &str, version: u32) {
        let object = lease(speaker, version, "node-1");
        let line = json!({"type": "MODIFIED", "object": object});
        self.watch().send(format!("{line}\n")).unwrap();
        sleep(Duration::from_millis(150)).await;
    }

    fn watch(&self) -> mpsc::UnboundedSender<String> {
        self.state.lock().unwrap().watch.clone().unwrap()
    }

    fn is_ready(&self) -> bool {
        self.state.lock().unwrap().is_ready
    }

    /// The reasons of the recorded Events.
    fn events(&self) -> Vec<String> {
        let requests = self.requests.lock().unwrap();
        let events = { requests.iter() }.filter(|seen| seen.request.contains("/events"));
        let reason = |seen: &fake::Seen| seen.body["reason"].as_str().unwrap_or("").to_owned();
        events.map(reason).collect()
    }
}

fn lease(speaker: &str, version: u32, dead: &str) -> Value {
    let metadata = json!({
        "name": format!("{PREFIX}{speaker}"),
        "namespace": "lb",
        "resourceVersion": version.to_string(),
        "annotations": {ANNOTATION: dead},
    });
    json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": {}})
}

#[tokio::test(start_paused = true)]
async fn marks_pods_when_enough_speakers_report() {
    let cluster = Cluster::new().await;
    cluster.report("node-2", 2).await;
    assert!(cluster.is_ready(), "the report of node-3 is old");
    cluster.report("node-3", 3).await;
    assert!(!cluster.is_ready());
    sleep(Duration::from_secs(3)).await;
    assert_eq!(cluster.events(), ["NodeDead"]);
    // The kubelet is alive.
    {
        let mut pods = cluster.state.lock().unwrap();
        (pods.version, pods.is_ready, pods.reason) = (9, true, Value::Null);
    }
    cluster.report("node-2", 4).await;
    cluster.report("node-3", 5).await;
    sleep(Duration::from_secs(5)).await;
    assert!(cluster.is_ready());
}

#[tokio::test(start_paused = true)]
async fn backs_off_if_requests_fail_while_reports_settle() {
    let errors: [(fn() -> Answer, usize); 2] = [
        (|| Answer::TooManyRequests(5), 1),
        (|| status(500, "etcd is down"), 10),
    ];
    for (error, limit) in errors {
        let cluster = Cluster::new().await;
        cluster.report("node-2", 2).await;
        let second_report = cluster.report("node-3", 3);
        let failure = async {
            sleep(Duration::from_millis(50)).await;
            cluster.state.lock().unwrap().error = Some(error);
            cluster.requests.lock().unwrap().clear();
        };
        tokio::join!(second_report, failure);
        // A further report does not end the backoff.
        cluster.report("node-2", 4).await;
        sleep(Duration::from_millis(4500)).await;
        let requests = cluster.requests.lock().unwrap().len();
        assert!((1..=limit).contains(&requests), "{requests}");

        assert!(cluster.is_ready());
        cluster.state.lock().unwrap().error = None;
        sleep(Duration::from_secs(3)).await;
        assert!(!cluster.is_ready());
    }
}

#[tokio::test(start_paused = true)]
async fn sends_no_requests_while_it_is_off() {
    let cluster = Cluster::new().await;
    cluster.client.mark_dead(false, Vec::new());
    cluster.requests.lock().unwrap().clear();
    sleep(Duration::from_secs(1000)).await;
    assert!(cluster.watch().is_closed());
    assert_eq!(cluster.requests.lock().unwrap().len(), 0);

    cluster.client.mark_dead(true, Vec::new());
    sleep(Duration::from_secs(1)).await;
    cluster.report("node-2", 2).await;
    cluster.report("node-3", 3).await;
    assert!(!cluster.is_ready());
}

fn slice(pod: &str, node: &str) -> Value {
    let labels = json!({
        "kubernetes.io/service-name": "web",
        "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
    });
    let target = json!({"kind": "Pod", "namespace": "shop", "name": pod});
    json!({
        "metadata": {"namespace": "shop", "name": pod, "labels": labels},
        "addressType": "IPv4",
        "endpoints": [{"addresses": ["10.0.0.1"], "nodeName": node, "targetRef": target}],
    })
}

#[tokio::test(start_paused = true)]
async fn only_pod_of_a_service_stays_ready() {
    let cluster = Cluster::with(Role::ALONE, |pods| pods.is_only_pod = true).await;
    cluster.report("node-2", 2).await;
    cluster.report("node-3", 3).await;
    sleep(Duration::from_secs(3)).await;
    assert!(cluster.is_ready());
}

#[tokio::test(start_paused = true)]
async fn marks_no_pod_and_warns_if_endpoint_slices_are_forbidden() {
    let log = Log::default();
    let cluster = Cluster::with(Role::ALONE, |pods| pods.forbids_slices = true).await;
    cluster.report("node-2", 2).await;
    cluster.report("node-3", 3).await;
    sleep(Duration::from_secs(20)).await;
    assert!(cluster.is_ready());
    assert_eq!(log.take_names(), ["endpointSlicesIgnored"]);
}

#[tokio::test(start_paused = true)]
async fn marks_pods_and_warns_if_endpoint_slices_cannot_be_patched() {
    let log = Log::default();
    let cluster = Cluster::with(Role::ALONE, |pods| pods.forbids_slice_patches = true).await;
    cluster.report("node-2", 2).await;
    cluster.report("node-3", 3).await;
    sleep(Duration::from_secs(20)).await;
    assert!(!cluster.is_ready());
    assert_eq!(log.take_names(), ["nodeDead", "apiRequest"]);
}

#[test]
fn endpoint_with_an_overlong_pod_name_is_not_kept() {
    for (length, kept) in [(253, 1), (254, 0), (1 << 20, 0)] {
        let slice = serde_json::from_value(slice(&"x".repeat(length), "node-1")).unwrap();
        assert_eq!(read_slice(&slice).unwrap().endpoints.len(), kept);
    }
}

/// The Lease names only its holder's pod, which runs on node-1.
#[tokio::test(start_paused = true)]
async fn follower_marks_pods_if_the_leader_was_on_the_dead_node() {
    for (holder, is_marked) in [
        ("lb-1-a_0815", true),
        ("lb-1-b_0815", false),
        ("_0815", false),
    ] {
        let cluster = Cluster::with(Role::Follower, |cluster| {
            let metadata = json!({"name": "ferrolb-controller", "annotations": {"a": "b"}});
            let spec =
                json!({"holderIdentity": holder, "renewTime": "2026-06-01T00:00:00.000000Z"});
            cluster.lease = Some(json!({"metadata": metadata, "spec": spec}));
        })
        .await;
        cluster.report("node-2", 2).await;
        cluster.report("node-3", 3).await;
        assert_eq!(cluster.is_ready(), !is_marked, "{holder}");
        let lease = cluster.state.lock().unwrap().lease.take().unwrap();
        assert_eq!(lease["spec"]["holderIdentity"], holder);
        assert_eq!(lease["metadata"]["annotations"]["a"], "b");
        assert_eq!(
            lease["metadata"]["annotations"]["ferrolb.io/failover-pauses"].is_string(),
            is_marked
        );
    }
}

/// The leader's connection went to the API server on the dead node.
#[tokio::test(start_paused = true)]
async fn leader_that_cannot_renew_marks_pods_unless_another_has_taken_over() {
    for (term, is_marked) in [(7, true), (8, false)] {
        let until = Some(Instant::now());
        let cluster = Cluster::with(
            Role::Leader {
                term: 7,
                until,
                takeovers: 0,
            },
            |cluster| {
                let spec = json!({"holderIdentity": "lb-1-b_0815", "leaseTransitions": term});
                cluster.lease =
                    Some(json!({"metadata": {"name": "ferrolb-controller"}, "spec": spec}));
            },
        )
        .await;
        cluster.report("node-2", 2).await;
        cluster.report("node-3", 3).await;
        assert_eq!(cluster.is_ready(), !is_marked, "{term}");
    }
}

/// The `endpoints` of each patch of the pod's EndpointSlice, after `change` has modified that EndpointSlice.
async fn slice_patches(change: fn(&mut Value)) -> Vec<Value> {
    let cluster = Cluster::with(Role::ALONE, |cluster| change(&mut cluster.slice)).await;
    cluster.report("node-2", 2).await;
    cluster.report("node-3", 3).await;
    sleep(Duration::from_secs(5)).await;
    assert!(!cluster.is_ready());
    let requests = cluster.requests.lock().unwrap();
    requests
        .iter()
        .filter(|seen| seen.request.starts_with("PATCH /apis/discovery"))
        .map(|seen| seen.body["endpoints"].clone())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn patches_a_stale_endpoint_slice_once_and_keeps_unknown_fields() {
    let patches = slice_patches(|slice| slice["endpoints"][0]["future"] = json!(1)).await;
    let mut expected = slice("web", "node-1")["endpoints"].take();
    expected[0]["future"] = json!(1);
    expected[0]["conditions"] = json!({"ready": false, "serving": false});
    assert_eq!(patches, [expected]);
}

#[tokio::test(start_paused = true)]
async fn leaves_updated_headless_and_foreign_endpoint_slices_alone() {
    let changes: [fn(&mut Value); 3] = [
        |slice| slice["endpoints"][0]["conditions"] = json!({"ready": false, "serving": false}),
        |slice| slice["metadata"]["labels"]["service.kubernetes.io/headless"] = json!(""),
        |slice| {
            slice["metadata"]["labels"]["endpointslice.kubernetes.io/managed-by"] = json!("mesh")
        },
    ];
    for change in changes {
        assert_eq!(slice_patches(change).await, [Value::Null; 0]);
    }
}
