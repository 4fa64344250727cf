use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ferrolb_core::controller::Controller;
use ferrolb_core::view::{self, ObjectKey, ObjectReference};
use k8s_openapi::api::core::v1::Service;
use kube::runtime::watcher::Event;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::api::Api;
use super::fake::{
    Answer, Requests, Seen, list, quiet_watch, server, status as error, watch as stream,
};
use super::watch::Watch;
use super::*;
use crate::test_log::Log;

mod interruptions;
mod undecodable;

fn service(name: &str, version: u32) -> Value {
    json!({
        "metadata": {"name": name, "namespace": "shop", "resourceVersion": version.to_string(), "labels": {"a": "b"}},
        "spec": {"type": "LoadBalancer"},
    })
}

struct Running {
    changes: mpsc::Receiver<Change>,
    requests: Requests,
    log: Log,
}

fn run(answers: Vec<Answer>, start: impl FnOnce(&Tasks)) -> Running {
    let answers = Mutex::new(VecDeque::from(answers));
    let log = Log::default();
    let (server, requests) = server(move |_, _| {
        let next = answers.lock().unwrap().pop_front();
        next.unwrap_or(Answer::Silence)
    });
    let (sender, changes) = mpsc::channel(64);
    start(&Tasks { server, sender });
    Running {
        changes,
        requests,
        log,
    }
}

fn watch_services(answers: Vec<Answer>) -> Running {
    run(answers, watch_as_leader)
}

fn watch_as_leader(tasks: &Tasks) {
    let (_, role) = value::channel(Role::ALONE);
    tasks.watch_services(Arc::default(), value::Sender::default(), Vec::new(), role);
}

fn watch_as_speaker(list_delay: Duration, answers: Vec<Answer>) -> Running {
    run(answers, |tasks| {
        let mut tasks = tasks.clone();
        tasks.server.list_delay = Some(list_delay);
        tasks.watch_load_balancers();
    })
}

impl Running {
    async fn next(&mut self) -> String {
        let change = tokio::time::timeout(Duration::from_secs(1200), self.changes.recv()).await;
        match change.expect("a change").expect("an open channel") {
            Change::Service(service) => {
                format!("{}@{}", service.key.name(), service.resource_version)
            }
            Change::ServiceDeleted(key) => format!("-{}", key.name()),
            Change::Endpoints(endpoints) => {
                let nodes = endpoints
                    .endpoints
                    .iter()
                    .filter_map(|one| one.node.as_deref());
                let nodes: Vec<&str> = nodes.collect();
                format!("{}: {}", endpoints.service.name(), nodes.join(" "))
            }
            Change::EndpointsDeleted(key) => format!("-{}", key.name()),
            Change::Config(it) if it.is_changing => "changing".to_owned(),
            Change::Config(it) if it.source.config.is_none() && it.source.resources.is_none() => {
                "no config".to_owned()
            }
            Change::Config(it) => format!("{:?}", it.source.config),
            Change::Speakers(Some(pods)) => format!("{:?} {:?}", pods.ready, pods.addresses()),
            other => format!("{other:?}"),
        }
    }

    async fn expect(&mut self, changes: &[&str]) {
        for change in changes {
            assert_eq!(self.next().await, *change);
        }
    }

    fn requests(&self) -> Vec<String> {
        let requests = self.requests.lock().unwrap();
        requests.iter().map(|seen| seen.request.clone()).collect()
    }

    /// The `event` or `op` of each log line since the last call.
    fn log(&self) -> Vec<String> {
        self.log.take_names()
    }
}

const WATCH: &str = "GET /api/v1/services watch=true allowWatchBookmarks=true resourceVersion=";

#[tokio::test(start_paused = true)]
async fn lists_pages_and_watches_from_there() {
    let web = service("web", 12);
    let (_open, watch) = stream(&[("MODIFIED", web.clone()), ("DELETED", web)]);
    let mut running = watch_services(vec![
        list(9, &[service("a", 1), service("web", 2)], "more"),
        list(9, &[service("c", 3)], ""),
        watch,
    ]);
    running
        .expect(&["a@1", "web@2", "c@3", "Synced(Services)", "web@12", "-web"])
        .await;
    let requests = running.requests();
    assert_eq!(requests[0], "GET /api/v1/services limit=250");
    assert_eq!(requests[1], "GET /api/v1/services limit=250 continue=more");
    assert_eq!(requests[2], format!("{WATCH}9"));
}

#[tokio::test(start_paused = true)]
async fn resumes_a_watch_without_a_list_or_a_log_line() {
    let (first, watch) = stream(&[("ADDED", service("a", 11))]);
    let (_open, resumed) = stream(&[("ADDED", service("b", 12))]);
    let mut running = watch_services(vec![list(9, &[], ""), watch, resumed]);
    running.expect(&["Synced(Services)", "a@11"]).await;
    drop(first);
    running.expect(&["b@12"]).await;
    assert_eq!(running.requests()[2], format!("{WATCH}11"));
    assert!(running.log().is_empty());
}

#[tokio::test(start_paused = true)]
async fn speaker_resumes_an_established_watch_at_once_when_its_connection_breaks() {
    let (senders, watches): (Vec<_>, Vec<_>) = (0..3).map(|_| stream(&[])).unzip();
    // Each resumed watch is followed by the check of its resource version.
    let mut watches = watches.into_iter();
    let first = [list(9, &[], ""), watches.next().unwrap()];
    let resumed = watches.flat_map(|watch| [watch, list(9, &[], "")]);
    let answers = first.into_iter().chain(resumed);
    let mut running = watch_as_speaker(Duration::from_secs(60), answers.collect());
    running.expect(&["Synced(Services)"]).await;
    // The last watch breaks right after its start, and has to back off.
    for (sender, (lifetime, requests)) in senders.iter().zip([(5, 4), (5, 6), (0, 6)]) {
        tokio::time::sleep(Duration::from_secs(lifetime)).await;
        sender.send(super::fake::RESET.to_owned()).unwrap();
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert_eq!(running.requests().len(), requests);
    }
}

#[tokio::test(start_paused = true)]
async fn failed_write_of_ip_conflicts_backs_off() {
    let (server, requests) = server(|_, _| error(500, "etcd is down"));
    let (sender, _changes) = mpsc::channel(1);
    let (_updates, received) = value::channel(Update {
        ipvs_node: Some(None),
        ..Update::default()
    });
    let codec = taken_addresses::Codec::new(None);
    tokio::spawn(taken_addresses::write(
        Tasks { server, sender },
        codec,
        received,
    ));
    // Several times while the controller waits for a report, and then every 4 to 8 s.
    for (seconds, expected) in [(2, 4..=5), (58, 12..=20)] {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let count = requests.lock().unwrap().len();
        assert!(expected.contains(&count), "{count}");
    }
}

#[tokio::test(start_paused = true)]
async fn resumes_a_watch_that_the_server_has_forgotten() {
    let (_silent, watch) = stream(&[]);
    let (_open, resumed) = stream(&[("ADDED", service("b", 12))]);
    let mut running = watch_services(vec![list(9, &[], ""), watch, resumed]);
    running.expect(&["Synced(Services)", "b@12"]).await;
    assert!(running.log().is_empty());
}

#[tokio::test(start_paused = true)]
async fn lists_again_when_the_version_has_expired() {
    let expired = json!({"kind": "Status", "code": 410, "reason": "Expired", "message": "too old"});
    for answer in [stream(&[("ERROR", expired)]).1, error(410, "too old")] {
        let mut running = watch_services(vec![
            list(9, &[service("a", 1), service("b", 1)], ""),
            answer,
            list(20, &[service("b", 1), service("c", 15)], ""),
        ]);
        running.expect(&["a@1", "b@1", "Synced(Services)"]).await;
        running
            .expect(&["ServicesOutdated", "b@1", "c@15", "-a", "Synced(Services)"])
            .await;
        assert!(running.log().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn backs_off_if_only_a_later_step_of_a_watch_fails() {
    let answers: [fn(&str) -> Answer; 3] = [
        |request| match request.contains("continue=") {
            true => error(410, "the continue token is too old"),
            false => list(9, &[service("a", 1)], "more"),
        },
        |request| match request.contains("watch=true") {
            true => error(410, "too old"),
            false => list(9, &[], ""),
        },
        // A list without a resource version cannot be watched.
        |_| Answer::Json(200, json!({"metadata": {}, "items": []})),
    ];
    let mut counts = Vec::new();
    for answer in answers {
        // Without a latency, a busy loop would stop the virtual clock.
        let latency = Duration::from_millis(100);
        let (server, requests) =
            server(move |_, request| Answer::Late(latency, Box::new(answer(request))));
        let (sender, mut changes) = mpsc::channel(64);
        watch_as_leader(&Tasks { server, sender });
        let receive = async { while changes.recv().await.is_some() {} };
        let _ = timeout(Duration::from_secs(120), receive).await;
        counts.push(requests.lock().unwrap().len());
    }
    assert!(counts.iter().all(|count| *count < 40), "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn reports_services_deleted_during_interrupted_lists() {
    let mut running = watch_services(vec![
        list(9, &[service("a", 1), service("b", 1)], "more"),
        error(410, "the continue token is too old"),
        list(10, &[service("b", 1), service("c", 1)], "more"),
        Answer::Silence,
        list(11, &[service("c", 1)], ""),
    ]);
    running.expect(&["a@1", "b@1", "b@1", "c@1", "c@1"]).await;
    let mut deleted = [running.next().await, running.next().await];
    deleted.sort();
    assert_eq!(deleted, ["-a", "-b"]);
    running.expect(&["Synced(Services)"]).await;
}

#[tokio::test(start_paused = true)]
async fn keeps_state_while_the_server_is_unreachable_and_then_lists_again() {
    let (first, watch) = stream(&[]);
    let mut running = watch_services(vec![
        list(40, &[service("kept", 1), service("later", 40)], ""),
        watch,
        Answer::ConnectionRefused,
        Answer::Silence,
        Answer::ConnectionRefused,
        list(9, &[service("back", 2), service("kept", 1)], ""),
    ]);
    running
        .expect(&["kept@1", "later@40", "Synced(Services)"])
        .await;
    drop(first);
    running.expect(&["ServicesOutdated"]).await;
    assert!(running.requests().len() < 6, "before the outage is over");
    running
        .expect(&["back@2", "kept@1", "-later", "Synced(Services)"])
        .await;
    assert_eq!(running.log(), ["apiRequest", "connected"]);
}

#[tokio::test(start_paused = true)]
async fn lists_again_after_a_gateway_error_but_not_after_a_rejection() {
    for (code, lists) in [(502, 2), (503, 2), (504, 2), (403, 1), (429, 1), (500, 1)] {
        let running = watch_services(vec![list(9, &[], ""), error(code, "no")]);
        tokio::time::sleep(Duration::from_secs(5)).await;
        let mut requests = running.requests();
        assert_eq!(requests.len(), 3, "{code}");
        requests.retain(|request| !request.contains("watch=true"));
        assert_eq!(requests.len(), lists, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn speaker_resumes_after_an_outage_and_lists_after_its_delay() {
    let delay = Duration::from_secs(7);
    let (_open, resumed) = stream(&[("ADDED", service("b", 41))]);
    // The outage lasts longer than the delay.
    let outage = [Answer::Silence, Answer::ConnectionRefused];
    let answers = [list(9, &[service("a", 1)], "")].into_iter().chain(outage);
    let answers = answers.chain([resumed, list(50, &[service("b", 41)], "")]);
    let mut running = watch_as_speaker(delay, answers.collect());
    running.expect(&["a@1", "Synced(Services)", "b@41"]).await;
    let resumed_at = tokio::time::Instant::now();
    running.expect(&["b@41", "-a", "Synced(Services)"]).await;
    assert_eq!(resumed_at.elapsed().as_secs(), delay.as_secs());
}

#[tokio::test(start_paused = true)]
async fn retries_soon_after_an_outage() {
    let times = Arc::new(Mutex::new(Vec::new()));
    let requested = times.clone();
    let (server, ..) = server(move |number, _| {
        let now = tokio::time::Instant::now();
        requested.lock().unwrap().push(now);
        match number {
            0..6 => Answer::ConnectionRefused,
            6 => error(429, "storage is (re)initializing"),
            7 => list(9, &[], ""),
            _ => Answer::Silence,
        }
    });
    let (sender, mut changes) = mpsc::channel(64);
    watch_as_leader(&Tasks { server, sender });
    changes.recv().await.unwrap();
    let times = times.lock().unwrap();
    assert!(times[7] - times[6] <= Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn logs_a_rejected_request_once() {
    let forbidden = || error(403, "services is forbidden");
    let mut running = watch_services(vec![forbidden(), forbidden(), list(9, &[], "")]);
    running.expect(&["Synced(Services)"]).await;
    assert_eq!(running.log(), ["apiRequest"]);
}

#[tokio::test(start_paused = true)]
async fn speakers_watch_only_load_balancers_where_supported() {
    let answers = vec![
        error(400, "field label not supported: spec.type"),
        list(9, &[], ""),
    ];
    let mut running = run(answers, |tasks| tasks.watch_load_balancers());
    running.expect(&["Synced(Services)"]).await;
    let requests = running.requests();
    assert!(
        requests[0].contains("fieldSelector=spec.type%3DLoadBalancer"),
        "{requests:?}"
    );
    assert_eq!(requests[1], "GET /api/v1/services limit=250");
    assert!(running.log().is_empty());
}

/// An API server with these objects of each resource; those that are missing it does not serve. Their watches stay silent.
fn watch_config(lists: Vec<(&'static str, Vec<Value>)>) -> Running {
    watch_changing_config(true, move |_, request| {
        let path = request.split(' ').nth(1).unwrap();
        let resource = path.rsplit('/').next().unwrap();
        let objects = lists.iter().find(|(plural, _)| *plural == resource);
        if path.starts_with("/apis/metallb.io/") && resource.starts_with("v1beta") {
            let resources = lists.iter().filter(|(plural, _)| *plural != "configmaps");
            return definitions(&resources.map(|(plural, _)| *plural).collect::<Vec<_>>());
        }
        match objects {
            _ if request.contains("watch=true") => Answer::Silence,
            Some((_, objects)) => list(9, objects, ""),
            None => error(404, "not found"),
        }
    })
}

/// An API server whose answers change: `answer(seconds, request)`.
fn watch_changing_config(
    has_flag: bool,
    answer: impl Fn(u64, &str) -> Answer + Send + Sync + 'static,
) -> Running {
    let log = Log::default();
    let begun = tokio::time::Instant::now();
    let (server, requests) = server(move |_, request| answer(begun.elapsed().as_secs(), request));
    let (sender, changes) = mpsc::channel(64);
    let nodes = Arc::new(AllNodes::new(true));
    let place = ConfigOrigin {
        reads_stored: true,
        config_map: ObjectKey::new("lb", "config"),
        has_flag,
        classes: Default::default(),
        is_controller: false,
        speaker_pods: None,
    };
    let tasks = Tasks { server, sender };
    tasks.spawn(configuration::run(tasks.clone(), place, nodes));
    Running {
        changes,
        requests,
        log,
    }
}

/// The plural names of all resources.
fn all() -> [&'static str; 7] {
    configuration::RESOURCES.map(|(_, _, plural)| plural)
}

/// What the API server says of the definitions with these plural names.
fn definitions(plurals: &[&str]) -> Answer {
    let resource = |plural: &&str| json!({"name": plural, "singularName": "", "namespaced": true, "kind": "", "verbs": []});
    let resources: Vec<_> = plurals.iter().map(resource).collect();
    Answer::Json(200, json!({"groupVersion": "", "resources": resources}))
}

#[tokio::test(start_paused = true)]
async fn definitions_can_be_installed_one_by_one() {
    let mut running = watch_changing_config(true, |seconds, request| {
        let all = all();
        let defined = &all[..match seconds {
            0..60 => 0,
            60..120 => 1,
            _ => 7,
        }];
        let path = request.split(' ').nth(1).unwrap();
        let resource = path.rsplit('/').next().unwrap();
        match resource {
            "v1beta1" | "v1beta2" => definitions(defined),
            _ if request.contains("watch=true") => quiet_watch(),
            "configmaps" | "secrets" => list(9, &[], ""),
            "bgppeers" if defined.contains(&resource) => {
                let mut peer = pool("router");
                peer["kind"] = json!("BGPPeer");
                list(9, &[peer], "")
            }
            _ if defined.contains(&resource) => list(9, &[pool("blue")], ""),
            _ => error(404, "not found"),
        }
    });
    running.expect(&["no config", "Synced(Config)"]).await;
    running.expect(&["changing"]).await;
    assert_eq!(source(&mut running).await.resources.unwrap().len(), 1);
    loop {
        if let Some(Change::Config(snapshot)) = running.changes.recv().await {
            let resources = snapshot.source.resources.unwrap();
            if resources
                .iter()
                .any(|resource| resource["kind"] == "BGPPeer")
            {
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn never_reads_other_config_maps() {
    // As a proxy that cannot reach the API server for a moment.
    let mut running = watch_changing_config(true, |seconds, request| {
        match request.split(' ').nth(1).unwrap() {
            _ if request.contains("watch=true") => quiet_watch(),
            _ if seconds == 0 => error(400, "bad request"),
            "/api/v1/namespaces/lb/configmaps" => {
                let other = config_map(json!({"ca.crt": "x"})).1;
                if request.contains("fieldSelector=metadata.name%3Dconfig") {
                    list(9, &[], "")
                } else {
                    list(9, &other, "")
                }
            }
            _ => error(404, "not found"),
        }
    });
    running.expect(&["no config", "Synced(Config)"]).await;
}

#[tokio::test(start_paused = true)]
async fn uses_resources_where_config_maps_are_forbidden() {
    // An API server that has just started answers 429 for a moment.
    let mut running = watch_changing_config(true, |seconds, request| {
        let path = request.split(' ').nth(1).unwrap();
        match path.rsplit('/').next().unwrap() {
            "v1beta1" | "v1beta2" => definitions(&all()),
            "configmaps" if seconds < 3 => error(429, "too many requests"),
            "configmaps" => error(403, "forbidden"),
            _ if request.contains("watch=true") => quiet_watch(),
            "ipaddresspools" => list(9, &[pool("blue")], ""),
            _ => list(9, &[], ""),
        }
    });
    assert_eq!(source(&mut running).await.resources.unwrap().len(), 1);
    // Refused requests are repeated rarely.
    running.requests.lock().unwrap().clear();
    tokio::time::sleep(Duration::from_secs(3600)).await;
    let requests = running.requests();
    let refused = requests
        .iter()
        .filter(|request| request.contains("configmaps"));
    let refused = refused.count();
    assert!((100..250).contains(&refused), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn reports_an_error_if_resources_are_forbidden() {
    let mut running = watch_changing_config(true, |_, request| {
        let path = request.split(' ').nth(1).unwrap();
        match path.rsplit('/').next().unwrap() {
            "v1beta1" | "v1beta2" => definitions(&all()),
            "configmaps" if request.contains("watch=true") => quiet_watch(),
            "configmaps" => list(9, &[], ""),
            _ => error(403, "forbidden"),
        }
    });
    running.expect(&["no config"]).await;
    let line = running.log.find("resourcesForbidden", "error");
    assert!(line.is_some(), "{:?}", running.log);
}

#[tokio::test(start_paused = true)]
async fn a_configuration_follows_after_each_pending_one() {
    let (blue, other) = (pool("blue"), pool("other"));
    let (events, watch) = stream(&[]);
    let deleted = json!({"type": "DELETED", "object": blue});
    let watch = Mutex::new(Some(watch));
    let mut running = watch_changing_config(true, move |_, request| {
        let path = request.split(' ').nth(1).unwrap();
        let resource = path.rsplit('/').next().unwrap();
        match resource {
            "v1beta1" | "v1beta2" => definitions(&all()),
            "ipaddresspools" if request.contains("watch=true") => {
                watch.lock().unwrap().take().unwrap_or_else(quiet_watch)
            }
            _ if request.contains("watch=true") => quiet_watch(),
            "ipaddresspools" => list(9, &[blue.clone(), other.clone()], ""),
            _ => list(9, &[], ""),
        }
    });
    assert_eq!(source(&mut running).await.resources.unwrap().len(), 2);
    events.send(format!("{deleted}\n")).unwrap();
    running.expect(&["Synced(Config)", "changing"]).await;
    let event = json!({"type": "ADDED", "object": pool("blue")});
    events.send(format!("{event}\n")).unwrap();
    assert_eq!(source(&mut running).await.resources.unwrap().len(), 2);
}

/// Both formats, a Service with this address, and perhaps the state of another program.
fn watch_both(address: &'static str, has_flag: bool, has_state: bool) -> Running {
    watch_changing_config(has_flag, move |_, request| {
        let path = request.split(' ').nth(1).unwrap();
        match path.rsplit('/').next().unwrap() {
            "v1beta1" | "v1beta2" => definitions(&all()),
            _ if request.contains("watch=true") => quiet_watch(),
            "configmaps" => {
                let text =
                    "address-pools: [{name: old, protocol: layer2, addresses: [192.168.1.0/24]}]";
                list(9, &config_map(json!({ "config": text })).1, "")
            }
            "ipaddresspools" => list(9, &[pool("blue")], ""),
            "configurationstates" if has_state => list(9, &[json!({"metadata": {}})], ""),
            "services" => {
                let mut web = service("web", 3);
                web["status"] = json!({"loadBalancer": {"ingress": [{"ip": address}]}});
                list(9, &[web], "")
            }
            _ => list(9, &[], ""),
        }
    })
}

#[tokio::test(start_paused = true)]
async fn forgotten_config_map_does_not_replace_resources_in_use() {
    for (address, has_flag, has_state, uses_resources) in [
        ("192.168.1.7", true, false, false),
        ("10.0.0.7", true, false, true),
        ("192.168.1.7", false, false, true),
        // Other programs use the resources.
        ("192.168.1.7", true, true, true),
    ] {
        // The ConfigMap can be known before the resources.
        let mut running = watch_both(address, has_flag, has_state);
        let mut controller = Controller::default();
        while let Ok(Some(change)) =
            tokio::time::timeout(Duration::from_secs(5), running.changes.recv()).await
        {
            controller.apply(change);
        }
        let source = controller.source();
        assert_eq!(
            source.as_deref() == Some("custom resources"),
            uses_resources,
            "{address} {has_flag} {has_state}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn deleted_definitions_are_no_configuration() {
    let mut running = watch_changing_config(true, |seconds, request| {
        let path = request.split(' ').nth(1).unwrap();
        match path.rsplit('/').next().unwrap() {
            "v1beta1" | "v1beta2" => definitions(&all()),
            "configmaps" | "secrets" if request.contains("watch=true") => Answer::Silence,
            "configmaps" | "secrets" => list(9, &[], ""),
            _ if seconds >= 60 => error(404, "not found"),
            _ if request.contains("watch=true") => Answer::Silence,
            "ipaddresspools" => list(9, &[pool("blue")], ""),
            _ => list(9, &[], ""),
        }
    });
    assert_eq!(source(&mut running).await.resources.unwrap().len(), 1);
    let changes = ["Synced(Config)", "changing", "no config"];
    running.expect(&changes).await;
}

#[tokio::test(start_paused = true)]
async fn watches_nodes_again_when_a_missing_permission_is_granted() {
    let forbidden = || error(403, "nodes is forbidden");
    let node = json!({"metadata": {"name": "n1", "resourceVersion": "3"}});
    let answers = (0..9).map(|_| forbidden()).chain([list(9, &[node], "")]);
    let mut running = run(answers.collect(), |tasks| {
        let nodes = Arc::new(AllNodes::new(true));
        tasks.watch_nodes("n1".to_owned(), nodes);
    });
    assert!(running.next().await.starts_with("Node("));
    running.expect(&["Synced(Nodes)"]).await;
}

fn pool(name: &str) -> Value {
    json!({
        "apiVersion": "metallb.io/v1beta1",
        "kind": "IPAddressPool",
        "metadata": {"name": name, "namespace": "lb", "resourceVersion": "5"},
        "spec": {"addresses": ["10.0.0.0/24"]},
    })
}

/// All resources, with one pool.
fn resources() -> Vec<(&'static str, Vec<Value>)> {
    let mut lists = configuration::RESOURCES.map(|(_, _, plural)| (plural, Vec::new()));
    lists[0].1.push(pool("blue"));
    lists.into()
}

fn config_map(data: Value) -> (&'static str, Vec<Value>) {
    let metadata = json!({"name": "config", "namespace": "lb", "resourceVersion": "8"});
    (
        "configmaps",
        vec![json!({"metadata": metadata, "data": data})],
    )
}

async fn source(running: &mut Running) -> view::ConfigSource {
    match running.changes.recv().await {
        Some(Change::Config(snapshot)) => snapshot.source,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn finds_a_config_map_with_another_name() {
    let begun = tokio::time::Instant::now();
    let (server, _) = server(move |_, request| {
        let path = request.split(' ').nth(1).unwrap();
        let metadata = json!({"name": "metallb-config", "namespace": "lb"});
        let map = json!({"metadata": metadata, "data": {"config": "address-pools: []"}});
        match path.rsplit('/').next().unwrap() {
            _ if request.contains("watch=true") => quiet_watch(),
            "configmaps" if request.contains("metadata.name") => list(9, &[], ""),
            "configmaps" if begun.elapsed() < Duration::from_secs(60) => list(9, &[], ""),
            "configmaps" => list(9, &[map], ""),
            _ => error(404, "not found"),
        }
    });
    let (sender, mut changes) = mpsc::channel(64);
    let nodes = Arc::new(AllNodes::new(true));
    let place = ConfigOrigin {
        reads_stored: true,
        config_map: ObjectKey::new("lb", "config"),
        has_flag: true,
        classes: Default::default(),
        is_controller: true,
        speaker_pods: None,
    };
    let tasks = Tasks { server, sender };
    tasks.spawn(configuration::run(tasks.clone(), place, nodes));
    let found = loop {
        if let Some(Change::Config(snapshot)) = changes.recv().await
            && let Some(found) = snapshot.misnamed
        {
            break found;
        }
    };
    assert_eq!(found.to_string(), "ConfigMap lb/metallb-config");
}

#[tokio::test(start_paused = true)]
async fn reports_a_missing_config_map() {
    let mut only_definitions = resources();
    only_definitions[0].1.clear();
    only_definitions.push(("configmaps", vec![]));
    let mut running = watch_config(only_definitions);
    running.expect(&["None", "Synced(Config)"]).await;
    let mut running = watch_config(vec![("configmaps", vec![])]);
    running.expect(&["no config", "Synced(Config)"]).await;
    assert!(
        running
            .requests()
            .iter()
            .any(|request| request.contains("fieldSelector=metadata.name%3Dconfig"))
    );
}

#[tokio::test(start_paused = true)]
async fn reports_a_config_map_before_the_resources_are_known() {
    let mut running = watch_config(vec![config_map(json!({"config": "x"}))]);
    let source = source(&mut running).await;
    assert_eq!(
        (source.config.as_deref(), source.resources),
        (Some("x"), None)
    );
    running.expect(&["Synced(Config)"]).await;
}

#[tokio::test(start_paused = true)]
async fn reads_only_secrets_of_peers() {
    let secret = |name: &str| {
        // A list does not name the kind of its objects.
        json!({
            "metadata": {"name": name, "namespace": "lb", "resourceVersion": "5"},
            "type": "kubernetes.io/basic-auth",
            "data": {"password": "c2VjcmV0"},
        })
    };
    let mut peer = pool("router");
    peer["spec"] = json!({"passwordSecret": {"name": "router"}});
    let mut lists = resources();
    let peers = lists.iter_mut().find(|(plural, _)| *plural == "bgppeers");
    peers.unwrap().1.push(peer);
    let secrets = vec![secret("router"), secret("other-app")];
    lists.extend([("configmaps", vec![]), ("secrets", secrets)]);
    let mut running = watch_config(lists);
    let objects = source(&mut running).await.resources.unwrap();
    let secrets = objects.iter().filter(|object| object["kind"] == "Secret");
    let secrets: Vec<_> = secrets
        .map(|secret| (&secret["apiVersion"], &secret["metadata"]["name"]))
        .collect();
    assert_eq!(secrets, [(&json!("v1"), &json!("router"))]);
}

#[tokio::test(start_paused = true)]
async fn reads_all_resources_before_it_reports_them() {
    for (map, settings) in [
        (("configmaps", vec![]), None),
        (config_map(json!({"ferrolb": "y"})), Some("y")),
    ] {
        let mut lists = resources();
        lists.push(map);
        let mut running = watch_config(lists);
        let source = source(&mut running).await;
        assert_eq!(
            (source.config, source.settings.as_deref()),
            (None, settings)
        );
        let resources = source.resources.unwrap();
        assert_eq!(resources.len(), 1);
        assert_eq!(resources[0]["metadata"]["name"], "blue");
        running.expect(&["Synced(Config)"]).await;
    }
}

fn watch_endpoints(tasks: &Tasks) {
    tasks.spawn(endpoints::run(tasks.clone(), false));
}

fn slice(name: &str, service: &str, node: &str) -> Value {
    json!({
        "metadata": {"name": name, "namespace": "shop", "resourceVersion": "9", "labels": {"kubernetes.io/service-name": service}},
        "endpoints": [{"addresses": ["10.1.0.1"], "nodeName": node}],
    })
}

#[tokio::test(start_paused = true)]
async fn reports_one_endpoint_for_each_node_and_once_after_a_list() {
    let (_open, watch) = stream(&[
        ("MODIFIED", slice("web-1", "web", "n3")),
        ("DELETED", slice("web-2", "web", "n2")),
        ("DELETED", slice("web-1", "web", "n3")),
        ("DELETED", slice("web-3", "web", "n1")),
    ]);
    let slices = [
        slice("web-1", "web", "n1"),
        slice("web-2", "web", "n2"),
        slice("web-3", "web", "n1"),
    ];
    let own = Answer::Json(200, slice("kubernetes", "kubernetes", ""));
    let mut running = run(vec![own, list(9, &slices, ""), watch], |tasks| {
        watch_endpoints(tasks);
    });
    let changes = [
        "web: n1 n2",
        "Synced(Endpoints)",
        "web: n1 n2 n3",
        "web: n1 n3",
        "web: n1",
        "-web",
    ];
    running.expect(&changes).await;
}

#[tokio::test(start_paused = true)]
async fn merges_changes_of_thousands_of_endpoints() {
    let mut large = slice("web-1", "web", "");
    large["endpoints"] = (0..2000)
        .map(|n| json!({"addresses": [format!("10.1.0.{n}")], "nodeName": format!("n{n:04}")}))
        .collect();
    let changes = ["a", "b", "c", "d"].map(|node| ("MODIFIED", slice("web-2", "web", node)));
    let (_open, watch) = stream(&changes);
    let own = Answer::Json(200, slice("kubernetes", "kubernetes", ""));
    let mut running = run(vec![own, list(9, &[large], ""), watch], |tasks| {
        watch_endpoints(tasks);
    });
    // The first change is reported at once, the others together.
    for expected in ["web: n0000 ", "Synced(Endpoints)", "web: a ", "web: d "] {
        let change = running.next().await;
        assert!(change.starts_with(expected), "{expected}: {change}");
    }
}

#[tokio::test(start_paused = true)]
async fn reports_endpoints_only_after_a_complete_list() {
    let own = Answer::Json(200, slice("kubernetes", "kubernetes", ""));
    let web = ["n1", "n2", "n3"].map(|node| slice(&format!("web-{node}"), "web", node));
    let answers = vec![
        own,
        list(9, &web[..2], ""),
        error(410, "too old"),
        list(20, &web[..1], "more"),
        error(410, "the continue token is too old"),
        list(21, &web[1..2], "more"),
        Answer::Silence,
        list(22, &web[2..], ""),
    ];
    let mut running = run(answers, watch_endpoints);
    running.expect(&["web: n1 n2", "Synced(Endpoints)"]).await;
    running.expect(&["EndpointsWatched(false)"]).await;
    running.expect(&["web: n3", "Synced(Endpoints)"]).await;
}

#[tokio::test(start_paused = true)]
async fn finds_the_endpoints_that_the_server_maintains() {
    let own = |version: &str| {
        format!("GET /apis/discovery.k8s.io/{version}/namespaces/default/endpointslices/kubernetes")
    };
    let missing = || error(404, "not found");
    let found = || Answer::Json(200, slice("kubernetes", "kubernetes", ""));
    for (answers, source) in [
        (vec![found()], "/apis/discovery.k8s.io/v1/endpointslices"),
        (
            vec![missing(), found()],
            "/apis/discovery.k8s.io/v1beta1/endpointslices",
        ),
        (vec![missing(), missing()], "/api/v1/endpoints"),
        (vec![error(403, "forbidden")], "/api/v1/endpoints"),
    ] {
        let mut probes = vec![own("v1"), own("v1beta1")];
        probes.truncate(answers.len());
        probes.push(format!("GET {source} limit=100"));
        let answers = answers.into_iter().chain([list(9, &[], "")]).collect();
        let mut running = run(answers, watch_endpoints);
        running.expect(&["Synced(Endpoints)"]).await;
        assert_eq!(running.requests()[..probes.len()], probes);
    }
}

fn pods(nodes: &[&str]) -> Answer {
    let pod = |node: &&str| {
        json!({
            "metadata": {},
            "spec": {"nodeName": node},
            "status": {"podIP": "10.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]},
        })
    };
    list(9, &nodes.iter().map(pod).collect::<Vec<_>>(), "")
}

fn list_speakers(
    answers: Vec<Answer>,
    labels: Option<&str>,
    gossip: Option<value::Receiver<Status>>,
) -> Running {
    let labels = labels.map(str::to_owned);
    run(answers, |tasks| {
        tasks.spawn(speakers::run(tasks.clone(), labels, gossip))
    })
}

#[tokio::test(start_paused = true)]
async fn reports_changes_of_the_ready_speakers() {
    let answers = vec![
        pods(&["n1", "n2"]),
        Answer::ConnectionRefused,
        pods(&["n2", "n1"]),
        pods(&["n1"]),
    ];
    let mut running = list_speakers(answers, Some("app=metallb"), None);
    running
        .expect(&[
            r#"{"n1", "n2"} {10.0.0.1}"#,
            "Synced(Speakers)",
            r#"{"n1"} {10.0.0.1}"#,
        ])
        .await;
}

#[tokio::test(start_paused = true)]
async fn does_not_know_the_speakers_without_labels_or_permission() {
    for (answers, labels) in [(vec![], None), (vec![error(403, "forbidden")], Some("a=b"))] {
        let mut running = list_speakers(answers, labels, None);
        running
            .expect(&["Speakers(None)", "Synced(Speakers)"])
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn lists_speakers_rarely_while_gossip_works() {
    let answers = (0..9).map(|_| pods(&["n1"])).collect();
    let gossip = value::channel(Status::Members(Default::default())).1;
    let running = list_speakers(answers, Some("a=b"), Some(gossip));
    tokio::time::sleep(Duration::from_secs(700)).await;
    assert_eq!(running.requests().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn lists_speakers_often_from_a_failed_join_until_there_is_another_member() {
    let members = |names: &[&str]| {
        Status::Members(
            names
                .iter()
                .map(|name| ((*name).into(), Default::default()))
                .collect(),
        )
    };
    let (status, gossip) = value::channel(Status::Joining);
    let answers = (0..50).map(|_| pods(&["n1"])).collect();
    let running = list_speakers(answers, Some("a=b"), Some(gossip));
    tokio::time::sleep(Duration::from_secs(1)).await;
    for (next, lists) in [
        (members(&["n1"]), 0),
        (Status::Isolated, 10),
        (members(&["n1"]), 10),
        (members(&["n1", "n2"]), 0),
        (members(&["n1"]), 0),
    ] {
        let before = running.requests().len();
        status.send_replace(next.clone());
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert_eq!(running.requests().len() - before, lists, "{next:?}");
    }
}

/// Lists the speakers while gossip has these members. In the first `lists_without_ip`, the pod on n2 has no IP.
fn list_starting_speakers(members: &[&str], lists_without_ip: usize) -> Running {
    let starting = json!({"metadata": {}, "spec": {"nodeName": "n2"}, "status": {}});
    let answers = (0..lists_without_ip)
        .map(|_| list(9, std::slice::from_ref(&starting), ""))
        .chain((0..9).map(|_| pods(&["n2"])))
        .collect();
    let members = members
        .iter()
        .map(|name| ((*name).into(), Default::default()));
    let gossip = value::channel(Status::Members(members.collect())).1;
    list_speakers(answers, Some("a=b"), Some(gossip))
}

#[tokio::test(start_paused = true)]
async fn finds_a_speaker_whose_pod_had_no_ip_at_first() {
    let mut running = list_starting_speakers(&["n1"], 2);
    let started_at = tokio::time::Instant::now();
    while running.next().await != r#"{"n2"} {10.0.0.1}"# {}
    assert_eq!(started_at.elapsed(), Duration::from_secs(4));
}

#[tokio::test(start_paused = true)]
async fn lists_speakers_rarely_while_a_pod_never_gets_an_ip() {
    // The node of a member, such as this speaker's own, needs no IP from the list.
    for (members, lists) in [(&["n1"][..], 10), (&["n1", "n2"], 3)] {
        let running = list_starting_speakers(members, 20);
        tokio::time::sleep(Duration::from_secs(700)).await;
        assert_eq!(running.requests().len(), lists);
    }
}

#[tokio::test(start_paused = true)]
async fn speaker_without_memberlist_finds_its_pod_by_name() {
    let env = |name: &str| match name {
        "METALLB_NODE_NAME" => Some("n1".to_owned()),
        "METALLB_POD_NAME" => Some("speaker-x".to_owned()),
        _ => None,
    };
    let flags = crate::run::flags::speaker_flags("speaker", &env);
    let flags = flags.parse(Vec::<String>::new()).unwrap();
    let namespace = || Some("lb".to_owned());
    let options = &crate::run::flags::speaker_options(&flags, &env, &namespace).unwrap();
    for (nodes, stays) in [(&["n1"][..], true), (&[], false)] {
        let (server, _) = server(move |_, request| match request {
            "GET /api/v1/namespaces/lb/pods fieldSelector=metadata.name%3Dspeaker-x" => pods(nodes),
            _ => Answer::Silence,
        });
        let gossip = None;
        let speaker = Some(SpeakerParams { options, gossip });
        let (cluster, _changes) = Kubernetes::with(server, &options.common, "test", speaker);
        assert_eq!(cluster.own_pod_stays().await, stays);
    }
}

fn write(version: &str) -> StatusWrite {
    StatusWrite {
        key: ObjectKey::new("shop", "web"),
        resource_version: version.into(),
        addresses: vec!["10.0.0.1".parse().unwrap()],
        ..StatusWrite::default()
    }
}

async fn write_status(
    answer: impl Fn(usize, &str) -> Answer + Send + Sync + 'static,
) -> (Result<(), WriteError>, Vec<Seen>) {
    let (server, requests) = server(answer);
    let written = super::fake::client(server).write(&write("5")).await;
    let requests = requests.lock().unwrap().clone();
    (written, requests)
}

#[tokio::test(start_paused = true)]
async fn writes_only_the_ingress_of_the_version_it_knows() {
    let mut web = service("web", 7);
    (web["apiVersion"], web["kind"]) = (json!("v1"), json!("Service"));
    web["metadata"]["managedFields"] = json!([{"manager": "kubectl"}]);
    web["status"] = json!({
        "conditions": [],
        "loadBalancer": {"ingress": [{"ip": "10.0.0.9"}, {"ip": "10.0.0.1", "ipMode": "VIP"}]},
    });
    let read = web.clone();
    let (written, requests) = write_status(move |_, _| Answer::Json(200, read.clone())).await;
    assert_eq!(written, Ok(()));
    let path = "/api/v1/namespaces/shop/services/web";
    assert_eq!(requests[0].request, format!("GET {path} resourceVersion=5"));
    assert_eq!(requests[1].request, format!("PUT {path}/status"));
    let mut body = requests[1].body.clone();
    assert_eq!(body["metadata"]["resourceVersion"], "5");
    let ingress = &body["status"]["loadBalancer"]["ingress"];
    assert_eq!(*ingress, json!([{"ip": "10.0.0.1", "ipMode": "VIP"}]));
    web["metadata"]
        .as_object_mut()
        .unwrap()
        .remove("managedFields");
    for field in ["resourceVersion", "status"] {
        let parent = if field == "status" {
            &mut web
        } else {
            &mut web["metadata"]
        };
        parent[field] = Value::Null;
        let parent = if field == "status" {
            &mut body
        } else {
            &mut body["metadata"]
        };
        parent[field] = Value::Null;
    }
    assert_eq!(body, web);
}

#[tokio::test(start_paused = true)]
async fn writes_a_status_with_one_request_after_a_watch_event() {
    let (server, requests) = server(|_, _| Answer::Json(200, service("web", 5)));
    let client = super::fake::client(server);
    client.0.pending.observe(
        &Event::Apply(serde_json::from_value(service("web", 5)).unwrap()),
        &decode::Omitted::Nothing,
    );
    client.write(&write("5")).await.unwrap();
    let requests = requests.lock().unwrap();
    assert_eq!(requests.len(), 1);
    assert_eq!(requests[0].body["metadata"]["labels"]["a"], "b");
}

#[tokio::test(start_paused = true)]
async fn writes_the_pool_as_annotation() {
    let name = "metallb.io/ip-allocated-from-pool";
    for (pool, expected) in [
        (None, json!("old")),
        (Some(""), json!(null)),
        (Some("new"), json!("new")),
    ] {
        let mut web = service("web", 5);
        web["metadata"]["annotations"] = json!({name: "old", "other": "stays"});
        let (server, requests) = server(move |_, _| Answer::Json(200, web.clone()));
        let write = StatusWrite {
            pool: pool.map(str::to_owned),
            ..write("5")
        };
        super::fake::client(server).write(&write).await.unwrap();
        let annotations = requests.lock().unwrap()[1].body["metadata"]["annotations"].clone();
        assert_eq!(
            (&annotations[name], &annotations["other"]),
            (&expected, &json!("stays"))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn reports_why_a_status_was_not_written() {
    for (code, outcome) in [
        (404, WriteError::Gone),
        (409, WriteError::Conflict),
        (403, WriteError::Refused("no (HTTP 403)".to_owned())),
        (422, WriteError::Refused("no (HTTP 422)".to_owned())),
    ] {
        let (written, requests) = write_status(move |_, _| error(code, "no")).await;
        assert_eq!((written, requests.len()), (Err(outcome), 1));
    }
    let (written, _) = write_status(|_, _| Answer::ConnectionRefused).await;
    assert_eq!(written, Err(WriteError::Unavailable(Duration::ZERO)));
}

#[tokio::test(start_paused = true)]
async fn errors_of_a_restarted_server_are_temporary() {
    let (server, requests) = server(|number, _| match number {
        0 => Answer::ConnectionRefused,
        1 => error(403, "roles are not loaded yet"),
        2 => Answer::TooManyRequests(8),
        3 => error(500, "etcd"),
        _ => Answer::Json(200, service("web", 5)),
    });
    let client = super::fake::client(server);
    let write = async || client.write(&write("5")).await;
    for pause in [0, 0, 8, 0] {
        let pause = Duration::from_secs(pause);
        assert_eq!(write().await, Err(WriteError::Unavailable(pause)));
    }
    assert_eq!(write().await, Ok(()));
    assert_eq!(requests.lock().unwrap().len(), 6);
}

fn event(message: &str) -> KubernetesEvent {
    KubernetesEvent {
        about: ObjectReference {
            kind: "Service",
            key: ObjectKey::new("shop", "web"),
            uid: "u-1".into(),
        },
        warning: false,
        reason: "nodeAssigned",
        message: message.to_owned(),
    }
}

async fn record(
    answer: impl Fn(usize, &str) -> Answer + Send + Sync + 'static,
    messages: &[&str],
) -> Vec<Seen> {
    let (server, requests) = server(answer);
    let source = EventSource {
        component: Some("metallb-speaker".to_owned()),
        host: Some("n1".to_owned()),
    };
    let events = Events::start(server, source);
    for message in messages {
        events.record(event(message));
    }
    tokio::time::sleep(Duration::from_secs(100)).await;
    let requests = requests.lock().unwrap();
    requests.clone()
}

#[tokio::test(start_paused = true)]
async fn creates_an_event_and_counts_its_repetitions() {
    let requests = record(
        |_, _| Answer::Json(200, json!({"metadata": {}, "involvedObject": {}})),
        &["a", "a"],
    )
    .await;
    assert_eq!(requests.len(), 2);
    assert_eq!(requests[0].request, "POST /api/v1/namespaces/shop/events");
    let mut body = requests[0].body.clone();
    let name = body["metadata"]["name"].take();
    let first = body["firstTimestamp"].take();
    assert_eq!(
        (first.as_str().unwrap().len(), &body["lastTimestamp"].take()),
        (20, &first)
    );
    assert_eq!(
        body,
        json!({
            "apiVersion": "v1", "kind": "Event", "metadata": {"name": null, "namespace": "shop"},
            "involvedObject": {"apiVersion": "v1", "kind": "Service", "namespace": "shop", "name": "web", "uid": "u-1"},
            "type": "Normal", "reason": "nodeAssigned", "message": "a", "count": 1,
            "source": {"component": "metallb-speaker", "host": "n1"}, "firstTimestamp": null, "lastTimestamp": null,
        })
    );
    let path = format!(
        "PATCH /api/v1/namespaces/shop/events/{}",
        name.as_str().unwrap()
    );
    assert_eq!(
        (&requests[1].request, &requests[1].body["count"]),
        (&path, &json!(2))
    );
}

#[tokio::test(start_paused = true)]
async fn creates_an_event_again_after_it_has_expired() {
    let expired = |_, request: &str| {
        if request.starts_with("PATCH") {
            error(404, "not found")
        } else {
            Answer::Json(200, json!({"metadata": {}, "involvedObject": {}}))
        }
    };
    let requests = record(expired, &["a", "a"]).await;
    assert_eq!(requests.len(), 3);
    assert_eq!(requests[2].body["count"], 2);
}

#[tokio::test(start_paused = true)]
async fn keeps_the_first_event_of_a_long_outage() {
    let end = tokio::time::Instant::now() + Duration::from_secs(65);
    let outage = move |_, _: &str| {
        if tokio::time::Instant::now() < end {
            Answer::ConnectionRefused
        } else {
            Answer::Json(200, json!({"metadata": {}, "involvedObject": {}}))
        }
    };
    let requests = record(outage, &["cause", "later"]).await;
    let last: Vec<_> = requests
        .iter()
        .rev()
        .take(2)
        .map(|seen| &seen.body["message"])
        .collect();
    assert_eq!(last, ["later", "cause"]);
}

#[tokio::test(start_paused = true)]
async fn retries_an_event_until_the_server_has_recovered() {
    let restarting = |number, _: &str| match number {
        0 => Answer::ConnectionRefused,
        1 => error(403, "roles are not loaded yet"),
        2 => error(500, "etcd"),
        _ => Answer::Json(200, json!({"metadata": {}, "involvedObject": {}})),
    };
    assert_eq!(record(restarting, &["a"]).await.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn continues_after_an_event_that_is_always_rejected() {
    let forbidden = record(|_, _| error(403, "forbidden"), &["a"]).await;
    assert_eq!(forbidden.len(), 1);
    let requests = record(|_, _| error(500, "etcd"), &["a", "b"]).await;
    assert!(requests.iter().any(|seen| seen.body["message"] == "b"));
}

#[tokio::test(start_paused = true)]
async fn events_outlast_a_short_rejection_of_the_token_but_do_not_pile_up_in_a_long_one() {
    for (seconds, expected) in [(5, 100..=100), (1000, 1..=7)] {
        let end = tokio::time::Instant::now() + Duration::from_secs(seconds);
        let accepted = Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let count = accepted.clone();
        let (server, _) = server(move |_, _| {
            if tokio::time::Instant::now() < end {
                return error(401, "Unauthorized");
            }
            count.fetch_add(1, Ordering::Relaxed);
            Answer::Json(200, json!({"metadata": {}, "involvedObject": {}}))
        });
        let events = Events::start(server, EventSource::default());
        for number in 0..100 {
            let mut event = event("a");
            event.about.key = ObjectKey::new("shop", &format!("web-{number}"));
            events.record(event);
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
        tokio::time::sleep(Duration::from_secs(100)).await;
        let accepted = accepted.load(Ordering::Relaxed);
        assert!(expected.contains(&accepted), "{seconds} s: {accepted}");
    }
}

#[tokio::test(start_paused = true)]
async fn keeps_the_memberlist_key_of_another_controller() {
    let theirs = json!({"metadata": {"name": "memberlist"}, "data": {"secretkey": "dGhlaXJz"}});
    let (exists, stored) = (Arc::new(AtomicBool::new(false)), theirs.clone());
    let created = exists.clone();
    let (server, requests) = server(move |number, request| {
        if request.contains("/deployments/") {
            Answer::Json(200, json!({"metadata": {"name": "controller", "uid": "u"}}))
        } else if request.starts_with("GET") {
            let exists = created.load(Ordering::Relaxed);
            list(
                9,
                if exists {
                    std::slice::from_ref(&stored)
                } else {
                    &[]
                },
                "",
            )
        } else if number == 2 {
            created.store(true, Ordering::Relaxed);
            error(409, "exists")
        } else {
            Answer::Json(201, stored.clone())
        }
    });
    let (controller, mut known) = (super::fake::client(server), None);
    for is_created in [false, true] {
        let created = controller.ensure_memberlist_secret("memberlist", "controller", &mut known);
        assert_eq!(created.await.unwrap(), is_created);
        // Somebody deletes it.
        exists.store(false, Ordering::Relaxed);
    }
    let requests = requests.lock().unwrap();
    assert_eq!(requests.last().unwrap().body["data"], theirs["data"]);
}

#[tokio::test(start_paused = true)]
async fn memberlist_secret_is_read_again_when_the_api_server_allows_it() {
    let (server, requests) = server(|number, _| match number {
        0 => Answer::TooManyRequests(20),
        _ => list(9, &[json!({"metadata": {"name": "memberlist"}})], ""),
    });
    let (controller, start) = (super::fake::client(server), tokio::time::Instant::now());
    let mut known = None;
    let created = controller.ensure_memberlist_secret("memberlist", "controller", &mut known);
    assert!(!created.await.unwrap());
    assert_eq!(start.elapsed().as_secs(), 20);
    assert_eq!(requests.lock().unwrap().len(), 2);
}

#[test]
fn reads_services_of_all_api_versions() {
    let read = |json: Value| objects::service(serde_json::from_value(json).unwrap());
    let service = read(json!({
        "metadata": {
            "name": "web", "namespace": "shop", "uid": "u-1", "resourceVersion": "42",
            "annotations": {
                "metallb.universe.tf/address-pool": "gold",
                "metallb.universe.tf/loadBalancerIPs": "10.0.0.1",
                "metallb.universe.tf/allow-shared-ip": "key",
                "metallb.io/address-pool": "new",
                "metallb.io/ip-allocated-from-pool": "old",
                "metallb.universe.tf/allow-share-ip": "key",
                "ferrolb.io/announce-without-endpoints": "true",
                "ferrolb.io/move-to": "node-2",
            },
        },
        "spec": {
            "type": "LoadBalancer", "ipFamilyPolicy": "PreferDualStack", "clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7", "fd00::7"],
            "loadBalancerIP": "10.0.0.9", "loadBalancerClass": "x/y", "externalTrafficPolicy": "Local", "loadBalancerSourceRanges": [" 10.0.0.0/8"],
            "selector": {"app": "web"},
            "ports": [{"port": 80, "targetPort": 8080}, {"protocol": "UDP", "port": 53}, {"port": 70000}],
            "futureField": {"deep": [1, 2, 3]},
        },
        "status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.9", "ipMode": "VIP"}, {"hostname": "h"}]}},
    }));
    let port = |protocol: &str, port| view::Port {
        protocol: protocol.into(),
        port,
    };
    assert_eq!(
        service,
        view::Service {
            key: ObjectKey::new("shop", "web"),
            uid: "u-1".into(),
            resource_version: "42".into(),
            labels: Default::default(),
            is_incomplete: false,
            new_annotations: [("address-pool".to_owned(), "new".to_owned())].into(),
            needs_no_endpoint: true,
            move_to: Some("node-2".into()),
            allocated_from: Some("old".to_owned()),
            is_on_kube_vip: false,
            pending_finalizers: Vec::new(),
            unknown_annotations: vec!["metallb.universe.tf/allow-share-ip".to_owned()],
            prefers_dual_stack: true,
            is_load_balancer: true,
            load_balancer_class: Some("x/y".to_owned()),
            cluster_ips: vec!["10.96.0.7".to_owned(), "fd00::7".to_owned()],
            load_balancer_ip: "10.0.0.9".to_owned(),
            external_ips: Vec::new(),
            port_names: vec![String::new(); 3],
            local_traffic_policy: true,
            internal_traffic: view::InternalTraffic::Spread,
            has_source_ranges: true,
            source_ranges: vec!["10.0.0.0/8".parse().unwrap()],
            declines_probes: false,
            publishes_not_ready: false,
            selector: [("app".to_owned(), "web".to_owned())].into(),
            ports: vec![port("TCP", 80), port("UDP", 53)],
            annotation_pool: Some("gold".to_owned()),
            annotation_ips: Some("10.0.0.1".to_owned()),
            sharing_key: "key".to_owned(),
            has_empty_sharing_key: false,
            ingress: vec!["10.0.0.9".to_owned(), String::new()],
        }
    );
    // Before Kubernetes 1.20, without clusterIPs.
    let old = read(json!({
        "metadata": {"name": "web", "annotations": null},
        "spec": {"clusterIP": "10.96.0.7", "clusterIPs": null, "ports": null, "selector": null},
        "status": {"loadBalancer": {"ingress": null}},
    }));
    assert_eq!(old.cluster_ips, ["10.96.0.7"]);
    assert!(!old.is_load_balancer && old.ports.is_empty() && old.ingress.is_empty());
    // Those of other load balancers, if there is none of MetalLB.
    let foreign = read(json!({"metadata": {"name": "web", "annotations": {
        "lbipam.cilium.io/ips": "10.0.0.1",
        "purelb.io/service-group": "silver",
        "metallb.io/address-pool": "gold",
    }}}));
    assert_eq!(foreign.unknown_annotations, ["lbipam.cilium.io/ips"]);
}

#[test]
fn reads_whether_connections_to_a_cluster_ip_stay_on_the_node() {
    use view::InternalTraffic::{Local, MayStayLocal, Spread};
    for (field, value, expected) in [
        ("internalTrafficPolicy", "Cluster", Spread),
        ("internalTrafficPolicy", "Local", Local),
        ("trafficDistribution", "PreferSameZone", Spread),
        ("trafficDistribution", "PreferSameNode", MayStayLocal),
        ("sessionAffinity", "None", Spread),
        ("sessionAffinity", "ClientIP", MayStayLocal),
    ] {
        let service = serde_json::from_value(json!({"spec": {field: value}})).unwrap();
        let found = objects::service(service).internal_traffic;
        assert_eq!(found, expected, "{field}: {value}");
    }
}

#[test]
fn counts_the_ready_pods_of_each_node() {
    let slice = |addresses: &[(&str, &str, bool)]| {
        let endpoint = |(ip, node, ready): &(&str, &str, bool)| json!({"addresses": [ip], "nodeName": node, "conditions": {"ready": ready}});
        let endpoints: Vec<Value> = addresses.iter().map(endpoint).collect();
        let slice = json!({"metadata": {}, "endpoints": endpoints});
        let slice: objects::Endpoints = serde_json::from_value(slice).unwrap();
        slice.endpoints
    };
    let (a, b) = ("n1", "n2");
    let slices = [
        slice(&[("10.1.0.1", a, true), ("10.1.0.2", a, true)]),
        slice(&[
            ("10.1.0.3", a, true),
            ("10.1.0.4", b, true),
            ("10.1.0.5", b, false),
        ]),
        // The same pods.
        slice(&[
            ("fd00::1", a, true),
            ("fd00::2", a, true),
            ("fd00::3", a, true),
        ]),
    ];
    let merged = objects::reduce(slices.iter().flatten());
    let pods = merged
        .iter()
        .map(|endpoint| (endpoint.node.as_deref().unwrap(), endpoint.pods));
    assert!(pods.eq([(a, 3), (b, 1)]), "{merged:?}");
}

#[test]
fn keeps_one_endpoint_for_each_node() {
    let read = |json: Value| {
        let endpoints = serde_json::from_value::<objects::Endpoints>(json)
            .unwrap()
            .endpoints;
        let line = |one: &view::Endpoint| {
            format!(
                "{} {} {}",
                one.node.as_deref().unwrap_or("-"),
                one.address,
                match (one.ready, one.serving) {
                    (true, true) => "ready",
                    (false, true) => "serving",
                    _ => "not ready",
                }
            )
        };
        endpoints.iter().map(line).collect::<Vec<_>>()
    };
    let slice = read(json!({"metadata": {}, "endpoints": [
        {"addresses": ["10.1.0.1", "10.1.0.2"], "nodeName": "n1", "conditions": {"ready": true}},
        {"addresses": ["10.1.0.3"], "nodeName": "n1", "conditions": {}},
        {"addresses": ["10.1.0.4"], "topology": {"kubernetes.io/hostname": "n2"}, "conditions": {"ready": null}},
        {"addresses": ["10.1.0.5"], "nodeName": "n3", "conditions": {"ready": false}},
        {"addresses": ["10.1.0.6"]},
        {"addresses": ["10.1.0.7"], "nodeName": "n1", "conditions": {"ready": false, "serving": true}},
        {"addresses": ["10.1.0.8"], "nodeName": "n4", "conditions": {"ready": false, "serving": true}},
        {"addresses": null},
    ]}));
    assert_eq!(
        slice,
        [
            "- 10.1.0.6 ready",
            "n1 10.1.0.1 ready",
            "n2 10.1.0.4 ready",
            "n4 10.1.0.8 serving"
        ]
    );
    // An address that is not ready in another subset does not count for BGP.
    let endpoints = read(json!({"metadata": {}, "subsets": [
        {"addresses": [{"ip": "10.1.0.1", "nodeName": "n1"}, {"ip": "10.1.0.2", "nodeName": "n2"}, {"ip": "10.1.0.3", "nodeName": "n2"}]},
        {"notReadyAddresses": [{"ip": "10.1.0.1", "nodeName": "n1"}, {"ip": "10.1.0.2", "nodeName": "n2"}]},
    ]}));
    assert_eq!(
        endpoints,
        [
            "n1 10.1.0.1 ready",
            "n1 10.1.0.1 not ready",
            "n2 10.1.0.3 ready"
        ]
    );
}
