use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use ferrolb_core::view::{ObjectKey, StatusWrite};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::*;
use crate::cluster::Cluster as _;
use crate::kubernetes::client::Server;
use crate::kubernetes::fake::{self, Answer, Seen, status};

mod renewals;

/// An API server with Leases and the controller's Deployment.
#[derive(Clone, Default)]
struct Store(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    leases: HashMap<String, Value>,
    version: u32,
    /// The HTTP status of all answers about Leases.
    error: Option<u16>,
    /// Whether only the Lease of controllers without a class is permitted.
    forbids_classes: bool,
    requests: u32,
    deployment: Value,
}

impl Store {
    fn answer(&self, seen: &Seen) -> Answer {
        let mut state = self.0.lock().unwrap();
        if seen.request.contains("/deployments/") {
            let mut deployment = state.deployment.clone();
            deployment["metadata"] = json!({"name": "controller", "generation": 7});
            return Answer::Json(200, deployment);
        }
        state.requests += 1;
        if let Some(code) = state.error {
            return status(code, "error");
        }
        let name = seen.body["metadata"]["name"]
            .as_str()
            .unwrap_or_else(|| seen.request.rsplit('/').next().unwrap());
        if state.forbids_classes && name != NAME {
            return status(403, "forbidden");
        }
        match (
            seen.request.split(' ').next().unwrap(),
            state.leases.get(name),
        ) {
            ("GET", None) => return status(404, "not found"),
            ("GET", Some(lease)) => return Answer::Json(200, lease.clone()),
            ("POST", Some(_)) => return status(409, "exists"),
            ("PUT", Some(lease))
                if { &seen.body["metadata"] }["resourceVersion"]
                    != lease["metadata"]["resourceVersion"] =>
            {
                return status(409, "changed");
            }
            _ => {}
        }
        state.version += 1;
        let mut lease = seen.body.clone();
        lease["metadata"]["resourceVersion"] = json!(state.version.to_string());
        state.leases.insert(name.to_owned(), lease.clone());
        Answer::Json(200, lease)
    }

    fn fail(&self, code: Option<u16>) {
        self.0.lock().unwrap().error = code;
    }

    fn start(&self, name: &'static str) -> Controller {
        self.start_for(None, name)
    }

    /// Starts a controller for a `loadBalancerClass`.
    fn start_for(&self, class: Option<&'static str>, name: &'static str) -> Controller {
        let store = self.clone();
        let (server, _) = fake::server_with_bodies(move |_, seen| store.answer(seen));
        Controller::start(server, class, name)
    }
}

struct Controller {
    client: Kubernetes,
    role: value::Receiver<Role>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Controller {
    fn start(server: Server, class: Option<&'static str>, name: &'static str) -> Self {
        let stop = CancellationToken::new();
        let until = stop.clone();
        let client = fake::client(server);
        client.0.role.send_replace(Role::Follower);
        let role = client.role();
        let elected = client.clone();
        let task = tokio::spawn(async move {
            let (deployment, class) = (Some("controller".into()), class.map(Into::into));
            elected.elect(deployment, class, name.into(), until).await;
        });
        Self {
            client,
            role,
            stop,
            task,
        }
    }

    fn role(&self) -> Role {
        *self.role.borrow()
    }

    /// Waits until this controller may write, and returns how long it took.
    async fn leads(&mut self) -> Duration {
        let begun = Instant::now();
        let wait = self.role.wait_for(|role| role.may_write());
        timeout(Duration::from_secs(60), wait)
            .await
            .unwrap()
            .unwrap();
        begun.elapsed()
    }
}

async fn seconds(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

#[tokio::test(start_paused = true)]
async fn continues_within_11_s_after_the_leader_died() {
    let store = Store::default();
    let mut first = store.start("first");
    first.leads().await;
    let mut second = store.start("second");
    seconds(30).await;
    assert_eq!(second.role(), Role::Follower);
    first.task.abort();
    let elapsed = second.leads().await;
    assert!((5..=11).contains(&elapsed.as_secs()), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn continues_at_once_after_the_leader_ended() {
    let store = Store::default();
    let mut first = store.start("first");
    first.leads().await;
    let mut second = store.start("second");
    seconds(3).await;
    first.stop.cancel();
    let elapsed = second.leads().await;
    assert!(elapsed <= INTERVAL, "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn writes_nothing_while_the_lease_cannot_be_renewed() {
    let store = Store::default();
    let mut controller = store.start("first");
    controller.leads().await;
    let before = controller.role().term();
    for code in [500, 403] {
        store.fail(Some(code));
        seconds(20).await;
        let role = controller.role();
        // The Lease is still its own.
        assert!(role != Role::Follower && !role.may_write(), "{code}");
        store.fail(None);
        controller.leads().await;
        assert_eq!(controller.role().term(), before);
    }
}

#[tokio::test(start_paused = true)]
async fn needs_no_lease_without_permission() {
    let store = Store::default();
    store.fail(Some(403));
    let mut controller = store.start("first");
    controller.leads().await;
    for _ in 0..3600 {
        seconds(1).await;
        assert_eq!(controller.role().term(), Role::ALONE.term());
    }
    let requests = store.0.lock().unwrap().requests;
    assert!((50..100).contains(&requests), "{requests}");
}

/// Waits until one of these controllers leads and the others follow.
async fn one_leads(controllers: &[&Controller]) {
    for _ in 0..70 {
        let leaders = controllers
            .iter()
            .filter(|controller| controller.role().may_write());
        if leaders.count() == 1 {
            return;
        }
        seconds(1).await;
    }
    panic!("not one leader after 70 s");
}

#[tokio::test(start_paused = true)]
async fn uses_the_lease_once_it_is_permitted() {
    for forbidden_for in [2, 1000] {
        let store = Store::default();
        store.fail(Some(403));
        let [mut first, mut second] = [store.start("first"), store.start("second")];
        first.leads().await;
        second.leads().await;
        seconds(forbidden_for).await;
        store.fail(None);
        one_leads(&[&first, &second]).await;
        let terms = [first.role().term(), second.role().term()];
        seconds(100).await;
        assert_eq!([first.role().term(), second.role().term()], terms);
    }
}

#[tokio::test(start_paused = true)]
async fn controllers_of_each_class_have_a_leader() {
    let store = Store::default();
    let classes = [None, Some("example.com/Internal"), Some("external")];
    for (class, name) in classes.into_iter().zip(["a-1-a_1", "b-1-b_1", "c-1-c_1"]) {
        store.start_for(class, name).leads().await;
        let second = store.start_for(class, "d-1-d_1");
        seconds(10).await;
        assert_eq!(second.role(), Role::Follower);
    }
    let mut names: Vec<String> = store.0.lock().unwrap().leases.keys().cloned().collect();
    names.sort();
    let class = "ferrolb-controller-example-com-internal";
    assert_eq!(names, [NAME, class, "ferrolb-controller-external"]);
}

#[tokio::test(start_paused = true)]
async fn waits_for_a_controller_that_knows_no_lease_of_its_class() {
    let store = Store::default();
    let mut old = store.start("lb-controller-1-a_1");
    old.leads().await;
    let mut new = store.start_for(Some("external"), "lb-controller-2-b_2");
    seconds(30).await;
    assert_eq!(new.role(), Role::Follower);
    old.stop.cancel();
    assert!(new.leads().await <= INTERVAL);
    // The next one does not wait for the first.
    let mut next = store.start_for(Some("external"), "lb-controller-2-c_3");
    seconds(3).await;
    new.stop.cancel();
    assert!(next.leads().await <= INTERVAL);
}

#[tokio::test(start_paused = true)]
async fn uses_the_common_lease_until_that_of_its_class_is_permitted() {
    // Jitter decides which controller notices the permission first.
    for _ in 0..10 {
        let store = Store::default();
        store.0.lock().unwrap().forbids_classes = true;
        let start = |name| store.start_for(Some("external"), name);
        let controllers = [start("lb-1-a_1"), start("lb-1-b_2")];
        seconds(2).await;
        for second in 0..300 {
            if second == 100 {
                store.0.lock().unwrap().forbids_classes = false;
            }
            let leaders = controllers
                .iter()
                .filter(|controller| controller.role().may_write());
            assert_eq!(leaders.count(), 1, "{second}");
            seconds(1).await;
        }
        let leases = &store.0.lock().unwrap().leases;
        assert_eq!(leases[NAME]["spec"]["holderIdentity"], "");
    }
}

#[tokio::test(start_paused = true)]
async fn waits_for_controllers_of_an_older_revision() {
    let store = Store::default();
    let status = |observed: u32, replicas: u32, updated: u32| {
        let status = json!({"observedGeneration": observed, "replicas": replicas, "updatedReplicas": updated});
        store.0.lock().unwrap().deployment = json!({ "status": status });
    };
    status(6, 1, 1);
    let mut controller = store.start("first");
    for (observed, replicas, updated) in [(6, 1, 1), (7, 2, 1), (7, 1, 0)] {
        status(observed, replicas, updated);
        seconds(10).await;
        assert_eq!(controller.role(), Role::Follower);
    }
    status(7, 1, 1);
    let elapsed = controller.leads().await;
    assert!((TERMINATION..TERMINATION + INTERVAL).contains(&elapsed));
}

#[tokio::test(start_paused = true)]
async fn writes_although_the_api_server_is_slow() {
    let store = Store::default();
    let start = |name| {
        let store = store.clone();
        let (server, _) = fake::server_with_bodies(move |_, seen| {
            // An attempt needs two requests.
            Answer::Late(Duration::from_millis(2_500), Box::new(store.answer(seen)))
        });
        Controller::start(server, None, name)
    };
    let mut first = start("first");
    first.leads().await;
    let second = start("second");
    seconds(30).await;
    for _ in 0..100 {
        seconds(1).await;
        assert!(first.role().may_write());
        assert_eq!(second.role(), Role::Follower);
    }
}

#[tokio::test(start_paused = true)]
async fn only_one_controller_writes_while_the_api_server_is_unreliable() {
    let store = Store::default();
    let start = |name, seed| {
        let (store, random) = (store.clone(), Mutex::new(StdRng::seed_from_u64(seed)));
        let begun = Instant::now();
        let (server, _) = fake::server_with_bodies(move |_, seen| {
            let random = &mut *random.lock().unwrap();
            // Every other minute it works.
            if begun.elapsed().as_secs() / 60 % 2 == 1 {
                return store.answer(seen);
            }
            match random.random_range(0..8) {
                0 => Answer::ConnectionRefused,
                1 => Answer::Silence,
                2 => Answer::TooManyRequests(random.random_range(1..9)),
                3 => status(500, "etcd"),
                _ => {
                    let delay = Duration::from_millis(random.random_range(0..1500));
                    Answer::Late(delay, Box::new(store.answer(seen)))
                }
            }
        });
        Controller::start(server, None, name)
    };
    let controllers = [start("first", 1), start("second", 2)];
    let mut changes = 0;
    let mut last = None;
    for _ in 0..72_000 {
        sleep(Duration::from_millis(50)).await;
        let mut writers = (0..2).filter(|n| controllers[*n].role().may_write());
        let writer = writers.next();
        assert_eq!(writers.next(), None);
        if writer.is_some() && writer != last {
            changes += 1;
            last = writer;
        }
    }
    assert!(changes > 10, "{changes}");
}

#[tokio::test(start_paused = true)]
async fn sends_no_write_without_the_lease_but_finishes_those_sent() {
    for other_leads in [false, true] {
        let store = Store::default();
        let leases = store.clone();
        let (server, requests) = fake::server_with_bodies(move |_, seen| {
            if !seen.request.contains("/services/") {
                return leases.answer(seen);
            }
            let service = Answer::Json(200, json!({"metadata": {"name": "a"}}));
            if seen.request.starts_with("PUT") {
                Answer::Late(Duration::from_secs(10), Box::new(service))
            } else {
                service
            }
        });
        let mut first = Controller::start(server, None, "first");
        first.leads().await;
        let write = || {
            first.client.write_status(StatusWrite {
                key: ObjectKey::new("ns", "a"),
                ..StatusWrite::default()
            })
        };
        let during_outage = async {
            store.fail(Some(500));
            seconds(5).await;
            write().await
        };
        let change = async {
            seconds(8).await;
            store.fail(None);
            if other_leads {
                let leases = &mut store.0.lock().unwrap().leases;
                let spec = &mut leases.get_mut(NAME).unwrap()["spec"];
                spec["holderIdentity"] = json!("second");
                spec["leaseTransitions"] = json!(9);
            }
        };
        let (sent, waiting, ()) = tokio::join!(write(), during_outage, change);
        let requests = requests.lock().unwrap();
        let requests = requests.iter().map(|seen| &seen.request);
        let writes =
            requests.filter(|request| request.starts_with("PUT") && request.contains("/services/"));
        let expected = if other_leads {
            (Ok(()), Err(WriteError::Conflict), 1)
        } else {
            (Ok(()), Ok(()), 2)
        };
        assert_eq!((sent, waiting, writes.count()), expected);
    }
}

/// An update whose pods never become available.
#[tokio::test(start_paused = true)]
async fn does_not_wait_for_itself_after_a_stuck_update() {
    let store = Store::default();
    let message = r#"ReplicaSet "controller-new" is progressing."#;
    store.0.lock().unwrap().deployment = json!({"status": {
        "replicas": 2,
        "updatedReplicas": 1,
        "conditions": [{"type": "Available"}, {"type": "Progressing", "message": message}],
    }});
    let mut old = store.start("controller-old-7xkqz_1");
    assert!(old.leads().await < Duration::from_secs(1));
    old.stop.cancel();
    let new = store.start("controller-new-8wlra_2");
    seconds(30).await;
    assert_eq!(new.role(), Role::Follower);
}
