use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::IpAddr;
use std::sync::Mutex;

use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::*;
use ferrolb_core::view::{ConfigSource, KubernetesEvent, Port, Service};

mod retries;

/// An API server in memory, with resource versions and errors on request.
#[derive(Clone)]
struct Fake(Arc<Inner>);

struct Inner {
    state: Mutex<State>,
    changes: mpsc::Sender<Change>,
    /// Holds writes back until it has permits.
    gate: Option<tokio::sync::Semaphore>,
}

#[derive(Default)]
struct State {
    services: BTreeMap<ObjectKey, Service>,
    version: u64,
    /// Errors of the next writes.
    errors: Vec<WriteError>,
    /// How many of the next writes a proxy confirms without passing them on.
    lost_writes: usize,
    writes: Vec<StatusWrite>,
    running: BTreeSet<ObjectKey>,
    max_running: usize,
    events: Vec<KubernetesEvent>,
}

impl Fake {
    fn new(gate: Option<usize>) -> (Self, mpsc::Receiver<Change>) {
        let (changes, receiver) = mpsc::channel(16);
        let inner = Inner {
            state: Mutex::default(),
            changes,
            gate: gate.map(tokio::sync::Semaphore::new),
        };
        (Self(Arc::new(inner)), receiver)
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.0.state.lock().unwrap()
    }

    async fn send(&self, change: Change) {
        self.0.changes.send(change).await.unwrap();
    }

    /// Stores a new version of a Service.
    async fn put(&self, mut service: Service) {
        {
            let mut state = self.state();
            state.version += 1;
            service.resource_version = state.version.to_string().into();
            state.services.insert(service.key.clone(), service.clone());
        }
        self.send(Change::Service(Box::new(service))).await;
    }

    async fn start(&self, cidr: &str) {
        self.send(Change::Config(config(cidr).into())).await;
        self.send(Change::Synced(Kind::Config)).await;
        self.send(Change::Synced(Kind::Services)).await;
    }

    fn ingress(&self) -> BTreeMap<String, Vec<String>> {
        self.state()
            .services
            .values()
            .map(|service| (service.key.name().to_owned(), service.ingress.clone()))
            .collect()
    }

    fn assigned(&self) -> usize {
        self.state()
            .services
            .values()
            .filter(|service| !service.ingress.is_empty())
            .count()
    }
}

impl Cluster for Fake {
    fn write_status(
        &self,
        write: StatusWrite,
    ) -> impl Future<Output = Result<(), WriteError>> + Send {
        let inner = self.0.clone();
        async move {
            let key = write.key.clone();
            {
                let mut state = inner.state.lock().unwrap();
                let is_first = state.running.insert(key.clone());
                assert!(is_first, "concurrent writes of {key}");
                state.max_running = state.max_running.max(state.running.len());
                state.writes.push(write.clone());
            }
            tokio::task::yield_now().await;
            if let Some(gate) = &inner.gate {
                gate.acquire().await.unwrap().forget();
            }
            let service = {
                let mut state = inner.state.lock().unwrap();
                state.running.remove(&key);
                if state.lost_writes > 0 {
                    state.lost_writes -= 1;
                    return Ok(());
                }
                state.store(&write)?
            };
            let changes = inner.changes.clone();
            tokio::spawn(async move { changes.send(Change::Service(Box::new(service))).await });
            Ok(())
        }
    }

    fn record(&self, event: KubernetesEvent) {
        self.state().events.push(event);
    }
}

impl State {
    fn store(&mut self, write: &StatusWrite) -> Result<Service, WriteError> {
        if let Some(error) = self.errors.pop() {
            return Err(error);
        }
        self.version += 1;
        let service = self.services.get_mut(&write.key).ok_or(WriteError::Gone)?;
        if service.resource_version != write.resource_version {
            return Err(WriteError::Conflict);
        }
        service.resource_version = self.version.to_string().into();
        service.ingress = write.addresses.iter().map(IpAddr::to_string).collect();
        Ok(service.clone())
    }
}

fn config(cidr: &str) -> ConfigSource {
    let text =
        format!("address-pools:\n- name: default\n  protocol: layer2\n  addresses:\n  - {cidr}\n");
    ConfigSource {
        resources: None,
        key: ObjectKey::new("metallb-system", "config"),
        uid: "uid".into(),
        settings: None,
        config: Some(text.into()),
        ..ConfigSource::default()
    }
}

fn service(name: &str) -> Service {
    Service {
        key: ObjectKey::new("default", name),
        uid: name.into(),
        is_load_balancer: true,
        cluster_ips: vec!["10.96.0.1".to_owned()],
        ports: vec![Port {
            protocol: "TCP".into(),
            port: 80,
        }],
        ..Service::default()
    }
}

fn context() -> TaskContext<Arc<metrics::Controller>> {
    TaskContext {
        metrics: Arc::default(),
        health: Arc::new(Health::new(&[Kind::Config, Kind::Services])),
        stop: CancellationToken::new(),
    }
}

struct Driven {
    context: TaskContext<Arc<metrics::Controller>>,
    task: tokio::task::JoinHandle<()>,
}

fn driven(fake: &Fake, changes: mpsc::Receiver<Change>) -> Driven {
    driven_as(fake, changes, value::channel(Role::ALONE).1)
}

fn driven_as(fake: &Fake, changes: mpsc::Receiver<Change>, role: value::Receiver<Role>) -> Driven {
    let context = context();
    let controller = Controller::default();
    let task = tokio::spawn(drive(
        controller,
        changes,
        fake.clone(),
        role,
        context.clone(),
    ));
    Driven { context, task }
}

impl Driven {
    async fn end(self) {
        self.context.stop.cancel();
        self.task.await.unwrap();
    }

    fn registry(&self) -> Registry {
        let mut registry = Registry::default();
        self.context.metrics.register(&mut registry);
        registry
    }

    fn page(&self) -> String {
        self.registry().render()
    }
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let result = tokio::time::timeout(Duration::from_secs(60), wait).await;
    assert!(result.is_ok(), "timeout: {what}");
}

/// Runs all tasks until they wait for the clock.
async fn settle() {
    for _ in 0..200 {
        tokio::task::yield_now().await;
        tokio::time::sleep(Duration::from_micros(10)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn assigns_a_thousand_addresses() {
    let (fake, changes) = Fake::new(None);
    let driven = driven(&fake, changes);
    fake.start("192.0.2.0/24").await;
    fake.send(Change::Config(config("198.18.0.0/22").into()))
        .await;
    for n in 0..1000 {
        fake.put(service(&format!("s{n:04}"))).await;
    }
    until("1,000 assignments", || fake.assigned() == 1000).await;
    settle().await;

    let addresses: BTreeSet<_> = fake.ingress().into_values().collect();
    assert_eq!(addresses.len(), 1000);
    {
        let state = fake.state();
        assert!(state.max_running <= WRITES, "{}", state.max_running);
        assert!(state.max_running > 1, "{}", state.max_running);
        let count = |reason| {
            let events = state.events.iter();
            events.filter(|event| event.reason == reason).count()
        };
        assert_eq!(count("IPAllocated"), 1000);
        assert_eq!(count("AllocationFailed"), 0);
    }
    let page = driven.page();
    for line in [
        "metallb_allocator_addresses_in_use_total{pool=\"default\"} 1000\n",
        "metallb_allocator_addresses_total{pool=\"default\"} 1024\n",
        "metallb_k8s_client_config_loaded_bool 1\n",
        "metallb_k8s_client_config_stale_bool 0\n",
        "ferrolb_status_writes_total{outcome=\"rejected\"} 0\n",
        "ferrolb_status_writes_total{outcome=\"unavailable\"} 0\n",
    ] {
        assert!(page.contains(line), "{line} in\n{page}");
    }
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn decides_again_after_a_conflict() {
    let (fake, changes) = Fake::new(Some(0));
    let driven = driven(&fake, changes);
    fake.start("192.0.2.0/24").await;
    fake.put(service("a")).await;
    until("the first write", || fake.state().writes.len() == 1).await;
    // The user changes the Service before the write is done.
    let mut changed = service("a");
    changed.annotation_ips = Some("192.0.2.7".to_owned());
    fake.put(changed).await;
    settle().await;
    assert_eq!(fake.state().writes.len(), 1);
    fake.0.gate.as_ref().unwrap().add_permits(10);
    until("the wanted address", || {
        fake.ingress()["a"] == ["192.0.2.7"]
    })
    .await;
    settle().await;
    assert!(
        driven
            .page()
            .contains("ferrolb_status_writes_total{outcome=\"conflict\"} 1\n")
    );
    assert!(
        driven
            .page()
            .contains("metallb_allocator_addresses_in_use_total{pool=\"default\"} 1\n")
    );
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn records_only_assignments_that_were_written() {
    let (fake, changes) = Fake::new(None);
    let driven = driven(&fake, changes);
    // As if another controller had become the leader.
    fake.state().errors.push(WriteError::Conflict);
    fake.start("192.0.2.0/24").await;
    fake.put(service("a")).await;
    settle().await;
    assert_eq!(fake.state().writes.len(), 1);
    assert_eq!(fake.state().events.len(), 0);
    fake.put(service("a")).await;
    until("the address", || fake.assigned() == 1).await;
    settle().await;
    let events = std::mem::take(&mut fake.state().events);
    let reasons: Vec<&str> = events.iter().map(|event| event.reason).collect();
    assert_eq!(reasons, ["IPAllocated"]);
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn reports_problems_without_sharing_keys() {
    let (fake, changes) = Fake::new(None);
    let driven = driven(&fake, changes);
    fake.start("192.0.2.0/24").await;
    for (name, key) in [("a", "hunter1"), ("b", "hunter2")] {
        let mut service = service(name);
        service.load_balancer_ip = "192.0.2.7".to_owned();
        service.sharing_key = key.to_owned();
        fake.put(service).await;
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let page = driven.registry().problems();
    assert!(!page.contains("hunter"), "{page}");
    let page: Value = serde_json::from_str(&page).unwrap();
    let problem = &page["problems"][0];
    assert_eq!(
        problem["object"],
        json!({"kind": "Service", "namespace": "default", "name": "b", "uid": "b"})
    );
    assert_eq!(problem["code"], "address-in-use");
    assert_eq!(problem["severity"], "error");
    // The other Service, although its name alone is no reason for another Event.
    let message = problem["message"].as_str().unwrap();
    assert!(message.contains("default/a"), "{message}");
    assert!(!problem["fix"].as_str().unwrap().is_empty());
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn forgets_a_refusal_when_the_status_is_right() {
    let (fake, changes) = Fake::new(None);
    let driven = driven(&fake, changes);
    fake.start("192.0.2.0/24").await;
    fake.put(service("a")).await;
    until("the address", || fake.assigned() == 1).await;
    fake.state().errors = vec![WriteError::Refused("denied".to_owned()); 100];
    let mut service = service("a");
    service.ingress = vec!["192.0.2.0".to_owned()];
    service.load_balancer_ip = "192.0.2.9".to_owned();
    fake.put(service.clone()).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(driven.page().contains("code=\"status-refused\""));
    // The user takes the request back.
    service.load_balancer_ip.clear();
    fake.put(service).await;
    settle().await;
    let writes = fake.state().writes.len();
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!(fake.state().writes.len(), writes);
    assert!(!driven.page().contains("ferrolb_problem"));
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn another_writer_slows_writes_down() {
    let (fake, changes) = Fake::new(None);
    let driven = driven(&fake, changes);
    fake.start("192.0.2.0/24").await;
    fake.put(service("a")).await;
    for _ in 0..600 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if fake.ingress()["a"] == ["192.0.2.0"] {
            let mut replaced = service("a");
            replaced.ingress = vec!["198.51.100.1".to_owned()];
            fake.put(replaced).await;
        }
    }
    let writes = fake.state().writes.len();
    // Eleven at once, six with a growing pause, then one or two a minute.
    assert!((17..37).contains(&writes), "{writes}");
    assert!(driven.page().contains("code=\"other-writer\""));
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn followers_write_nothing_and_take_over_with_the_statuses_of_others() {
    let (fake, changes) = Fake::new(None);
    let (sender, role) = value::channel(Role::Follower);
    let driven = driven_as(&fake, changes, role);
    fake.start("192.0.2.0/29").await;
    fake.put(service("new")).await;
    let mut assigned = service("z");
    assigned.ingress = vec!["192.0.2.0".to_owned()];
    fake.put(assigned.clone()).await;
    settle().await;
    assert_eq!(fake.state().writes.len(), 0);
    let leader = |term, may_write: bool| {
        let until = (!may_write).then(Instant::now);
        sender.send_replace(Role::Leader {
            term,
            until,
            takeovers: 0,
        })
    };
    leader(1, true);
    settle().await;
    assert_eq!(fake.ingress()["new"], ["192.0.2.1"]);
    // An outage of the API server: nothing is written until the Lease is renewed.
    leader(1, false);
    settle().await;
    fake.put(service("later")).await;
    settle().await;
    assert_eq!(fake.ingress()["later"], [""; 0]);
    leader(1, true);
    settle().await;
    assert_eq!(fake.ingress()["later"], ["192.0.2.2"]);
    // Two controllers have assigned the same address.
    sender.send_replace(Role::Follower);
    let mut twice = service("twice");
    twice.ingress = vec!["192.0.2.1".to_owned()];
    fake.put(twice).await;
    settle().await;
    leader(2, true);
    settle().await;
    let addresses: BTreeSet<_> = fake.ingress().into_values().collect();
    assert_eq!(addresses.len(), 4, "{:?}", fake.ingress());
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn only_a_follower_exports_no_pools() {
    let (fake, changes) = Fake::new(None);
    let (sender, role) = value::channel(Role::Follower);
    let driven = driven_as(&fake, changes, role);
    fake.start("192.0.2.0/29").await;
    fake.put(service("web")).await;
    let leader = |until| Role::Leader {
        term: 1,
        until,
        takeovers: 0,
    };
    for (role, exports_pools) in [
        (Role::Follower, false),
        (leader(None), true),
        // The Lease has run out, as in an outage of the API server.
        (leader(Some(Instant::now())), true),
        (Role::Follower, false),
        (Role::ALONE, true),
    ] {
        sender.send_replace(role);
        settle().await;
        let page = driven.page();
        if exports_pools {
            let line = "metallb_allocator_addresses_in_use_total{pool=\"default\"} 1\n";
            assert!(page.contains(line), "{role:?}: {page}");
        } else {
            assert!(!page.contains("metallb_allocator_"), "{page}");
        }
        assert!(page.contains("metallb_k8s_client_config_loaded_bool 1\n"));
        assert!(driven.registry().state().contains(r#""default":"#));
    }
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn writes_in_the_order_of_decisions() {
    let (fake, changes) = Fake::new(Some(0));
    let driven = driven(&fake, changes);
    fake.start("192.0.2.0/24").await;
    for n in 0..100 {
        fake.put(service(&format!("s{n:03}"))).await;
    }
    settle().await;
    assert_eq!(fake.state().writes.len(), WRITES);
    fake.0.gate.as_ref().unwrap().add_permits(100);
    until("100 assignments", || fake.assigned() == 100).await;
    let order: Vec<String> = fake
        .state()
        .writes
        .iter()
        .map(|write| write.key.name().to_owned())
        .collect();
    let mut sorted = order.clone();
    sorted.sort();
    assert_eq!(order, sorted);
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn allocates_nothing_before_all_services_are_known() {
    let (fake, changes) = Fake::new(None);
    let driven = driven(&fake, changes);
    fake.send(Change::Config(config("192.0.2.1/32").into()))
        .await;
    fake.send(Change::Synced(Kind::Config)).await;
    fake.put(service("a-new")).await;
    settle().await;
    assert_eq!(fake.state().writes.len(), 0);
    let mut holder = service("z-holder");
    holder.ingress = vec!["192.0.2.1".to_owned()];
    fake.put(holder).await;
    fake.send(Change::Synced(Kind::Services)).await;
    settle().await;
    assert_eq!(fake.ingress()["z-holder"], ["192.0.2.1"]);
    assert_eq!(fake.ingress()["a-new"], [""; 0]);
    assert_eq!(fake.state().writes.len(), 0);
    driven.end().await;
}

#[tokio::test(start_paused = true)]
async fn stops_without_waiting_for_writes() {
    let (fake, changes) = Fake::new(Some(0));
    let running = driven(&fake, changes);
    fake.start("192.0.2.0/24").await;
    fake.put(service("a")).await;
    settle().await;
    assert_eq!(fake.state().running.len(), 1);
    running.end().await;

    let (sender, changes) = mpsc::channel(1);
    let (fake, _) = Fake::new(None);
    let driven = driven(&fake, changes);
    drop(sender);
    driven.task.await.unwrap();
}
