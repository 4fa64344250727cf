//! An API server in memory: resource versions, watches, pages, permissions, and faults of each client's connection.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tower::{BoxError, Service};

use super::nodes::Transition;
use crate::answer::{Answer, RESET, respond};
use ferrolb::telemetry::metrics::Registry;

mod account;
mod admission;
mod lag;
mod proxy;
mod rate;
mod requests;
mod restore;
mod retries;
mod startup;
mod views;

pub(crate) use account::Account;
pub(crate) use proxy::{Failure, ProxyFault};
use rate::RequestRates;
use requests::is_defined;
pub(crate) use requests::merge;
pub(crate) use restore::Snapshot;
use retries::FailedRequests;
pub(crate) use startup::Startup;

pub(crate) const NAMESPACE: &str = "metallb-system";

/// Lists have at most this many objects a page, so that most take several.
const PAGE: usize = 3;

/// Watches can start only at the last changes.
const CHANGES: usize = 200;

/// The custom resources, with their kinds and versions.
pub(crate) const DEFINITIONS: [(&str, &str, &str); 10] = [
    ("ipaddresspools", "IPAddressPool", "v1beta1"),
    ("addresspools", "AddressPool", "v1beta1"),
    ("l2advertisements", "L2Advertisement", "v1beta1"),
    ("bgpadvertisements", "BGPAdvertisement", "v1beta1"),
    ("bgppeers", "BGPPeer", "v1beta2"),
    ("bfdprofiles", "BFDProfile", "v1beta1"),
    ("communities", "Community", "v1beta1"),
    ("configurationstates", "ConfigurationState", "v1beta1"),
    ("servicel2statuses", "ServiceL2Status", "v1beta1"),
    ("servicebgpstatuses", "ServiceBGPStatus", "v1beta1"),
];

/// Plural name, namespace and name.
type Key = (String, String, String);

#[derive(Clone)]
pub(crate) struct Api(Arc<(Mutex<State>, Notify)>);

struct State {
    version: usize,
    uids: usize,
    objects: BTreeMap<Key, Value>,
    /// Each with the object before and after it.
    changes: Vec<(usize, Key, [Option<Value>; 2])>,
    watches: Vec<Watch>,
    /// By client and continue token: the resource version of a list, and the objects of its remaining pages as they were then.
    continuations: BTreeMap<(String, String), (usize, Vec<Value>)>,
    /// The share of list requests that get HTTP 429, in percent.
    throttled_lists: u64,
    /// Whether each continue token has expired when it is used.
    expires_lists: bool,
    has_definitions: bool,
    /// Whether kube-controller-manager updates the EndpointSlices.
    has_controller_manager: bool,
    clients: BTreeMap<String, Faults>,
    began: Instant,
    /// By the name of a Service: each time that it lost or changed its IP.
    moves: BTreeMap<String, Vec<String>>,
    /// Of all pods.
    transitions: Vec<Transition>,
    checked_transitions: usize,
    failures: Vec<String>,
    /// Which clients have written statuses of Services and of the controller's resources.
    writers: BTreeSet<String>,
    /// What a person has removed from the roles of the programs.
    revoked: Option<&'static str>,
    /// Requests of all clients get HTTP 500 if they have this method, and their path contains this text.
    failing: Option<(&'static str, &'static str)>,
    failed_requests: FailedRequests,
    request_rates: RequestRates,
    /// Of the programs.
    accounts: BTreeMap<&'static str, Arc<Account>>,
    /// The metrics and problems of pods.
    pages: BTreeMap<String, Weak<Registry>>,
    /// Requests and what users did, if they are of interest.
    log: Option<Vec<String>>,
    enqueued: usize,
    /// Requests on their way, by the time of their arrival, client, text and number.
    waiting: BTreeMap<(Instant, String, String, usize), Call>,
}

struct Call {
    account: Arc<Account>,
    parts: Parts,
    body: Value,
    reply: oneshot::Sender<Answer>,
}

/// What is wrong between a client and the API server.
#[derive(Debug, Clone, Default)]
pub(crate) struct Faults {
    pub(crate) is_cut: bool,
    pub(crate) is_token_rejected: bool,
    /// `None` once the API server is ready.
    pub(crate) startup: Option<Startup>,
    pub(crate) delay: Duration,
    /// Answers to requests of this path take longer.
    pub(crate) slow: Option<(&'static str, Duration)>,
    /// An admission webhook refuses writes to paths that end like this.
    pub(crate) denied: Option<&'static str>,
    /// The next writes and reads are answered with these codes.
    pub(crate) refuse: Vec<u16>,
    pub(crate) proxy: Option<ProxyFault>,
    /// The next list fails after its first page.
    pub(crate) interrupt_list: bool,
}

struct Watch {
    client: String,
    query: Query,
    /// The watch reports only later versions. After a restore of etcd, this one can lie in the future.
    since: usize,
    began: Instant,
    until: Instant,
    bookmarks: Option<Instant>,
    lines: mpsc::UnboundedSender<String>,
}

/// The objects that a request is about.
#[derive(Debug, Clone, Default)]
struct Query {
    plural: String,
    /// Empty: all.
    namespace: String,
    /// Paths in the object, and their values.
    selector: Vec<(Vec<String>, String)>,
}

impl Query {
    fn matches(&self, (plural, namespace, _): &Key, object: &Value) -> bool {
        let has = |(path, value): &(Vec<String>, String)| {
            let found = path.iter().fold(object, |object, name| &object[name]);
            found == value.as_str()
        };
        *plural == self.plural
            && (self.namespace.is_empty() || *namespace == self.namespace)
            && self.selector.iter().all(has)
    }
}

impl Api {
    pub(crate) fn new(has_log: bool) -> Self {
        let state = State {
            version: 1,
            uids: 0,
            objects: BTreeMap::new(),
            changes: Vec::new(),
            watches: Vec::new(),
            continuations: BTreeMap::new(),
            throttled_lists: 0,
            expires_lists: false,
            has_definitions: true,
            has_controller_manager: true,
            clients: BTreeMap::new(),
            began: Instant::now(),
            moves: BTreeMap::new(),
            transitions: Vec::new(),
            checked_transitions: 0,
            failures: Vec::new(),
            writers: BTreeSet::new(),
            revoked: None,
            failing: None,
            failed_requests: FailedRequests::default(),
            request_rates: RequestRates::default(),
            accounts: BTreeMap::new(),
            pages: BTreeMap::new(),
            log: has_log.then(Vec::new),
            enqueued: 0,
            waiting: BTreeMap::new(),
        };
        let api = Self(Arc::new((Mutex::new(state), Notify::new())));
        tokio::spawn(api.clone().serve());
        api
    }

    /// Answers each request when it arrives. Those that arrive together have an order that does not depend on Tokio, which wakes the tasks of
    /// a client in a random one.
    async fn serve(self) {
        loop {
            let next = self
                .lock()
                .waiting
                .first_key_value()
                .map(|((at, ..), _)| *at);
            let arrival = async {
                match next {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = self.0.1.notified() => continue,
                () = arrival => {}
            }
            let mut state = self.lock();
            if let Some(((_, client, ..), request)) = state.waiting.pop_first() {
                let answer = state.answer(&client, &request);
                // The client may have given up.
                let _ = request.reply.send(answer);
            }
            let known = state.checked_transitions;
            state.checked_transitions = state.transitions.len();
            let new = state.transitions[known..].to_vec();
            drop(state);
            new.iter().for_each(|transition| transition.check(&self));
        }
    }

    fn enqueue(&self, client: &str, request: Call) {
        let mut state = self.lock();
        let now = Instant::now();
        let line = format!("{} {}", request.parts.method, request.parts.uri);
        let mut hasher = DefaultHasher::new();
        (client, &line, now - state.began).hash(&mut hasher);
        let latency = Duration::from_micros(500 + hasher.finish() % 10_000);
        state.enqueued += 1;
        let key = (now + latency, client.to_owned(), line, state.enqueued);
        state.waiting.insert(key, request);
        self.0.1.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.0.lock().unwrap()
    }

    pub(crate) fn log(&self, line: impl FnOnce() -> String) {
        self.lock().note(line);
    }

    pub(crate) fn take_log(&self) -> Vec<String> {
        self.lock()
            .log
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
    }

    /// The connection of a program with this account.
    pub(crate) fn connection(
        &self,
        client: &str,
        account: Account,
    ) -> impl Service<
        Request<Body>,
        Response = Response<impl http_body::Body<Data = Bytes, Error = BoxError> + Send + use<>>,
        Error = BoxError,
        Future: Send,
    > + Clone
    + Send
    + use<> {
        let (api, client, account) = (self.clone(), client.to_owned(), Arc::new(account));
        let program = ["controller", "speaker"]
            .into_iter()
            .find(|name| client.starts_with(name));
        self.lock()
            .accounts
            .extend(program.map(|name| (name, account.clone())));
        tower::service_fn(move |request: Request<Body>| {
            let (api, client, account) = (api.clone(), client.clone(), account.clone());
            async move {
                let (parts, body) = request.into_parts();
                let body = if body.is_end_stream() {
                    Bytes::new()
                } else {
                    body.collect().await?.to_bytes()
                };
                let body = serde_json::from_slice(&body).unwrap_or_default();
                let (reply, answer) = oneshot::channel();
                let request = Call {
                    account,
                    parts,
                    body,
                    reply,
                };
                api.enqueue(&client, request);
                respond(answer.await?).await
            }
        })
    }

    pub(crate) fn faults(&self, client: &str) -> Faults {
        self.lock().clients.get(client).cloned().unwrap_or_default()
    }

    pub(crate) fn change_faults(&self, client: &str, change: impl FnOnce(&mut Faults)) {
        let mut state = self.lock();
        let faults = state.clients.entry(client.to_owned()).or_default();
        change(faults);
        if faults.is_cut {
            state.watches.retain(|watch| watch.client != client);
        }
    }

    /// Ends the watches of a client, or of all.
    pub(crate) fn end_watches(&self, client: Option<&str>) {
        let is_other = |watch: &Watch| client.is_some_and(|client| watch.client != client);
        self.lock().watches.retain(is_other);
    }

    /// Resets the connections of all watches, as a load balancer in front of the API servers does.
    pub(crate) fn reset_watches(&self) {
        for watch in std::mem::take(&mut self.lock().watches) {
            let _ = watch.lines.send(RESET.to_owned());
        }
    }

    /// From now on, this share of the pages of all lists gets HTTP 429. Watches keep working.
    pub(crate) fn throttle_lists(&self, percent: u64) {
        self.lock().throttled_lists = percent;
    }

    /// While this is set, every list expires after its first page, as if etcd were compacted all the time.
    pub(crate) fn expire_lists(&self, expires_lists: bool) {
        self.lock().expires_lists = expires_lists;
    }

    pub(crate) fn take_moves(&self) -> BTreeMap<String, Vec<String>> {
        std::mem::take(&mut self.lock().moves)
    }

    /// A rule was broken.
    pub(crate) fn fail(&self, error: String) {
        self.log(|| error.clone());
        self.lock().failures.push(error);
    }

    pub(crate) fn failures(&self) -> Vec<String> {
        self.lock().failures.clone()
    }

    pub(crate) fn check_request_rate(&self) -> Result<(), String> {
        self.lock().request_rates.check()
    }

    pub(crate) fn transitions(&self) -> Vec<Transition> {
        self.lock().transitions.clone()
    }

    /// The controllers that have written something since the last call.
    pub(crate) fn take_writers(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.lock().writers)
    }

    /// Takes a permission from the programs, and gives back the last one.
    pub(crate) fn revoke(&self, resource: Option<&'static str>) {
        self.lock().revoked = resource;
        self.end_watches(None);
    }

    /// Makes one kind of request fail from now on: those with this method whose path contains this text.
    pub(crate) fn fail_requests(&self, kind: Option<(&'static str, &'static str)>) {
        self.lock().failing = kind;
    }

    /// The API server is also the way to the pages of a pod.
    pub(crate) fn serve_pages(&self, pod: &str, registry: &Arc<Registry>) {
        let registry = Arc::downgrade(registry);
        self.lock().pages.insert(pod.to_owned(), registry);
    }

    /// From now on, nothing but FerroLB updates the EndpointSlices.
    pub(crate) fn stop_controller_manager(&self) {
        self.lock().has_controller_manager = false;
    }

    pub(crate) fn start_new_rate_window(&self) {
        self.lock().request_rates.start_new_window();
    }

    /// Forgets all changes, so that watches have to list again.
    pub(crate) fn compact(&self) {
        self.lock().changes.clear();
    }

    /// Ends old watches and sends bookmarks.
    pub(crate) fn tick(&self) {
        let mut state = self.lock();
        let (now, version) = (Instant::now(), state.version);
        state.watches.retain_mut(|watch| {
            if watch.bookmarks.is_some_and(|at| at <= now) && watch.since <= version {
                watch.bookmarks = Some(now + Duration::from_secs(60));
                // The client requires a type, but does not compare it.
let object = json!({"apiVersion": "v1", "kind": "Object", "metadata": {"resourceVersion": version.to_string()}});
                let line = json!({"type": "BOOKMARK", "object": object});
                let _ = watch.lines.send(format!("{line}\n"));
            }
            watch.until > now && !watch.lines.is_closed()
        });
    }

    /// Creates or replaces an object as a user or another program.
    pub(crate) fn put(&self, plural: &str, namespace: &str, name: &str, mut object: Value) {
        object["metadata"]["name"] = json!(name);
        if !namespace.is_empty() {
            object["metadata"]["namespace"] = json!(namespace);
        }
        let key = (plural.to_owned(), namespace.to_owned(), name.to_owned());
        self.lock().write(key, Some(object));
    }

    /// Changes an object if it exists.
    pub(crate) fn change(
        &self,
        plural: &str,
        namespace: &str,
        name: &str,
        change: impl FnOnce(&mut Value),
    ) {
        let key = (plural.to_owned(), namespace.to_owned(), name.to_owned());
        let mut state = self.lock();
        if let Some(mut object) = state.objects.get(&key).cloned() {
            change(&mut object);
            state.write(key, Some(object));
        }
    }

    pub(crate) fn delete(&self, plural: &str, namespace: &str, name: &str) {
        let key = (plural.to_owned(), namespace.to_owned(), name.to_owned());
        self.lock().write(key, None);
    }

    /// All objects of a kind, with their names.
    pub(crate) fn all(&self, plural: &str) -> Vec<(String, Value)> {
        self.select(plural, |_| true)
    }

    /// Some objects of a kind, with their names.
    pub(crate) fn select(
        &self,
        plural: &str,
        is_wanted: impl Fn(&Value) -> bool,
    ) -> Vec<(String, Value)> {
        let state = self.lock();
        let first = (plural.to_owned(), String::new(), String::new());
        let all = state.objects.range(first..);
        all.take_while(|((kind, ..), _)| kind == plural)
            .filter(|(_, object)| is_wanted(object))
            .map(|((_, _, name), object)| (name.clone(), object.clone()))
            .collect()
    }

    /// Installs the definitions of the custom resources, or deletes them with all their objects.
    pub(crate) fn set_definitions(&self, exist: bool) {
        let mut state = self.lock();
        state.has_definitions = exist;
        if !exist {
            let is_custom = |key: &&Key| is_defined(&key.0);
            let custom: Vec<Key> = state.objects.keys().filter(is_custom).cloned().collect();
            for key in custom {
                state.write(key, None);
            }
            state
                .watches
                .retain(|watch| !is_defined(&watch.query.plural));
        }
    }

    /// Deletes the objects whose owners no longer exist, as Kubernetes' garbage collector does.
    pub(crate) fn collect_garbage(&self) {
        let mut state = self.lock();
        let uids: BTreeSet<String> = state
            .objects
            .values()
            .filter_map(|object| Some(object["metadata"]["uid"].as_str()?.to_owned()))
            .collect();
        let is_orphan = |object: &Value| {
            let owners = object["metadata"]["ownerReferences"].as_array();
            let exists = |owner: &Value| uids.contains(owner["uid"].as_str().unwrap_or_default());
            owners.is_some_and(|all| !all.is_empty() && !all.iter().any(exists))
        };
        let orphans = state.objects.iter().filter(|(_, object)| is_orphan(object));
        for key in orphans.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            state.write(key, None);
        }
    }
}
