use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ferrolb_core::status::{PoolUsage, Usage};

use super::super::fake::{self, Answer, Requests};
use super::*;

/// A speaker on `node-1`, and an API server that rejects writes of the Service `invalid`. Another node replaces the object of the Service
/// `moved` once.
fn start() -> (value::Sender<Vec<ResourceStatus>>, Requests) {
    start_with_definitions(Arc::new(true.into()))
}

fn start_with_definitions(
    exist: Arc<AtomicBool>,
) -> (value::Sender<Vec<ResourceStatus>>, Requests) {
    let is_replaced = AtomicBool::new(false);
    let (server, requests) = fake::server(move |_, request| {
        let is_first = request.starts_with("PATCH")
            && request.contains("moved")
            && !is_replaced.swap(true, Ordering::Relaxed);
        let uid = if is_first { "2" } else { "1" };
        let metadata = json!({"name": "speaker-node-1", "uid": uid});
        let object =
            json!({"apiVersion": "metallb.io/v1beta1", "kind": "Any", "metadata": metadata});
        match request {
            _ if !exist.load(Ordering::Relaxed) => fake::status(404, "not found"),
            "GET /apis/metallb.io/v1beta1" => {
                let names = [CONFIGURATION, LAYER2].map(|(kind, name)| {
                    json!({"name": name, "kind": kind, "singularName": "", "namespaced": true, "verbs": []})
                });
                Answer::Json(
                    200,
                    json!({"groupVersion": "metallb.io/v1beta1", "resources": names}),
                )
            }
            request if request.starts_with("GET") && request.contains(CONFIGURATION.1) => {
                fake::list(1, &[object], "")
            }
            request if request.starts_with("GET") => fake::list(1, &[], ""),
            request if request.contains("invalid") => fake::status(422, "invalid"),
            _ => Answer::Json(200, object),
        }
    });
    let statuses = value::Sender::default();
    let writer = Writer {
        server,
        node: Some("node-1".to_owned()),
        pod: None,
    };
    tokio::spawn(writer.run(statuses.subscribe()));
    (statuses, requests)
}

fn announced(names: &[String]) -> Vec<ResourceStatus> {
    let service = |name: &String| {
        let key = ObjectKey::new("shop", name);
        [
            ResourceStatus::Layer2(key.clone(), [].into()),
            ResourceStatus::Bgp(key, ["router".to_owned()].into()),
        ]
    };
    let services = names.iter().flat_map(service);
    std::iter::once(ResourceStatus::Configuration(None))
        .chain(services)
        .collect()
}

/// The number of writes, and the last one, after this time.
async fn after(seconds: u64, requests: &Requests) -> (usize, String) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let requests = requests.lock().unwrap();
    let all = requests.iter().map(|seen| seen.request.clone());
    let mut writes: Vec<String> = all.filter(|request| !request.starts_with("GET")).collect();
    (writes.len(), writes.pop().unwrap_or_default())
}

#[tokio::test(start_paused = true)]
async fn sends_nothing_with_the_config_map() {
    let (statuses, requests) = start();
    statuses.send_replace(Vec::new());
    after(3600, &requests).await;
    assert!(requests.lock().unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn writes_after_the_definitions_were_installed() {
    let exist = Arc::new(AtomicBool::new(false));
    let (statuses, requests) = start_with_definitions(exist.clone());
    statuses.send_replace(announced(&[]));
    after(60, &requests).await;
    assert_eq!(requests.lock().unwrap().len(), 1);
    exist.store(true, Ordering::Relaxed);
    statuses.send_replace(announced(&["web".to_owned()]));
    let (_, last) = after(5, &requests).await;
    assert!(last.contains("l2-shop.web"), "{last}");
}

#[tokio::test(start_paused = true)]
async fn writes_a_burst_slowly_and_everything_once() {
    let (statuses, requests) = start();
    let names: Vec<String> = (0..1000).map(|number| format!("s{number}")).collect();
    statuses.send_replace(announced(&names));
    let (first, _) = after(5, &requests).await;
    assert!((40..100).contains(&first), "{first} requests in 5 s");
    // One for the ConfigurationState, which exists, and two for each Service: ServiceBGPStatus is not installed.
    assert_eq!(after(120, &requests).await.0, 1 + 2 * 1000);
    assert_eq!(after(300, &requests).await.0, 1 + 2 * 1000);

    statuses.send_replace(announced(&names[1..]));
    let path = "/apis/metallb.io/v1beta1/namespaces/lb/servicel2statuses";
    let deleted = format!("DELETE {path}/l2-shop.s0");
    assert_eq!(after(5, &requests).await, (1 + 2 * 1000 + 1, deleted));
}

#[tokio::test(start_paused = true)]
async fn does_not_repeat_a_rejected_write() {
    let (statuses, requests) = start();
    statuses.send_replace(announced(&["invalid".to_owned(), "web".to_owned()]));
    let (sent, last) = after(60, &requests).await;
    assert!(last.contains("l2-shop.web"), "{last}");
    assert_eq!(after(500, &requests).await.0, sent);
}

#[tokio::test(start_paused = true)]
async fn creates_an_object_again_that_another_node_has_replaced() {
    let (statuses, requests) = start();
    statuses.send_replace(announced(&["moved".to_owned()]));
    after(60, &requests).await;
    let requests = requests.lock().unwrap();
    let created = requests
        .iter()
        .filter(|seen| seen.request.starts_with("POST"));
    assert_eq!(created.count(), 2);
}

#[tokio::test(start_paused = true)]
async fn restores_the_status_of_a_pool() {
    let status = Arc::new(Mutex::new(json!(null)));
    let (changes, watch) = fake::watch(&[]);
    let (stored, watch) = (status.clone(), Mutex::new(Some(watch)));
    let (server, requests) = fake::server_with_bodies(move |_, seen| {
        let pool = || {
            json!({"apiVersion": "metallb.io/v1beta1", "kind": "IPAddressPool",
                "metadata": {"name": "lan", "resourceVersion": "1"}, "status": *stored.lock().unwrap()})
        };
        match seen.request.as_str() {
            "GET /apis/metallb.io/v1beta1" => {
                let names = [POOL, BGP].map(|(kind, name)| {
                    json!({"name": name, "kind": kind, "singularName": "", "namespaced": true, "verbs": []})
                });
                let list = json!({"groupVersion": "metallb.io/v1beta1", "resources": names});
                Answer::Json(200, list)
            }
            request if request.contains("watch=true") => watch
                .lock()
                .unwrap()
                .take()
                .unwrap_or_else(fake::quiet_watch),
            request if request.starts_with("GET") && !request.contains("/lan") => {
                fake::list(1, &[pool()], "")
            }
            request => {
                if request.starts_with("PUT") {
                    *stored.lock().unwrap() = seen.body["status"].clone();
                }
                Answer::Json(200, pool())
            }
        }
    });
    let statuses = value::Sender::default();
    let writer = Writer {
        server,
        node: None,
        pod: None,
    };
    tokio::spawn(writer.run(statuses.subscribe()));
    statuses.send_replace(vec![ResourceStatus::Pool(PoolUsage {
        name: "lan".to_owned(),
        v4: Usage::default(),
        v6: Usage::default(),
        services: 0,
    })]);
    assert_eq!(after(20, &requests).await.0, 1);
    let ours = status.lock().unwrap().clone();
    let theirs = json!({"assignedIPv4": 5});
    *status.lock().unwrap() = theirs.clone();
    let pool = json!({"apiVersion": "metallb.io/v1beta1", "kind": "IPAddressPool",
        "metadata": {"name": "lan", "resourceVersion": "2"}, "status": theirs});
    let event = json!({"type": "MODIFIED", "object": pool});
    changes.send(format!("{event}\n")).unwrap();
    assert_eq!(after(20, &requests).await.0, 2);
    assert_eq!(*status.lock().unwrap(), ours);
}

#[test]
fn shortens_names_that_are_too_long() {
    assert_eq!(
        object_name("bgp-shop.web.node-1".to_owned()),
        "bgp-shop.web.node-1"
    );
    let long = |last: &str| object_name(format!("bgp-shop.web.{}{last}", "node.".repeat(60)));
    let name = long("1");
    assert!(
        name.len() <= 253 && name.starts_with("bgp-shop.web.node."),
        "{name}"
    );
    assert!(
        name.split('.')
            .all(|label| !label.is_empty() && !label.ends_with('-')),
        "{name}"
    );
    assert_ne!(name, long("2"));
}
