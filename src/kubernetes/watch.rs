//! Watches one kind of object and reports its changes.
//!
//! While a watch is interrupted, etcd may be restored from a snapshot. A resumed watch reports none of the differences: it stays silent until
//! etcd has reached the watch's resource version again, and then continues as if nothing had happened. Only a list finds them, but lists
//! are expensive, and no change is reported until a list is complete:
//!
//! | interruption | controller | speaker |
//! | --- | --- | --- |
//! | none: the watch has reached its timeout | resumes | resumes |
//! | the API server closes the watch early | resumes, and checks the resource version | the same |
//! | an outage of up to [`SHORT_GAP`] | lists at once | resumes, and checks the resource version |
//! | a longer outage | lists at once | resumes, and lists after its [delay](Server::list_delay) |
//!
//! A list follows the check only if etcd's resource version is below that of the watch. An API server that has restarted rejects the
//! resumed watch with HTTP 410, and then every component lists at once.
//!
//! A watch that the API server closes within [`ESTABLISHED`] is resumed only after a backoff. If that goes on, the gaps exceed
//! [`SHORT_GAP`], and the lists that follow them report the changes.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kube::Resource;
use kube::runtime::watcher::{self, Config, Event};
use serde::de::DeserializeOwned;
use tokio::sync::{SetOnce, mpsc, watch as value};
use tokio::time::{Instant, sleep_until};

use self::requests::{Requests, Step};
use super::api::Api;
use super::client::{Server, status_code};
use super::decode::Omitted;
use super::objects::key;
use super::publish;
use super::retry::{Backoff, Limits};
use crate::cluster::{Change, Kind};
use crate::process::system;
use ferrolb_core::view::ObjectKey;

mod page;
mod requests;
pub(super) mod undecodable;

/// An outage that is not longer than this is too short to stop all API servers, restore etcd and start them again. It is what a rolling
/// restart of the API servers causes, or a load balancer that closes connections.
const SHORT_GAP: Duration = Duration::from_secs(5);

/// A watch that has lasted this long counts as a success. It continues without a backoff when its connection breaks, as in client-go.
const ESTABLISHED: Duration = Duration::from_secs(1);

/// client-go's watch timeout: five to ten minutes, so that the watches of many speakers do not end together.
pub(super) fn config() -> Config {
    Config::default().timeout(system::random(300..=600))
}

/// Set as soon as the first list has been sent on, or the API server has rejected the list request.
pub(super) type FirstList = Arc<SetOnce<()>>;

/// Whether the watch misses changes, and since when.
#[derive(Debug, Clone, Copy)]
enum Connection {
    /// A list or the watch request after it is in progress, or the API server has rejected the last request.
    Starting,
    /// The API server has accepted the watch request at this time.
    Watching(Instant),
    /// The watch was interrupted at this time, and the API server has not responded since.
    Interrupted(Instant),
    /// The API server has closed a new watch at this time, and the next request waits for the backoff.
    BackingOff(Instant),
}

impl Connection {
    fn gap_start(self) -> Option<Instant> {
        match self {
            Self::Starting | Self::Watching(_) => None,
            Self::Interrupted(since) | Self::BackingOff(since) => Some(since),
        }
    }
}

/// What runs beside a resumed watch, to find the differences that the watch does not report.
enum Resync {
    NotNeeded,
    /// The [check of the resource version](Requests::check_version).
    Checking(BoxFuture<'static, bool>),
    ListAt(Instant),
}

impl Resync {
    /// Waits until a check has ended or the list is due. Cancelling loses nothing.
    async fn next(&mut self, connection: Connection) -> ResyncStep {
        match (self, connection) {
            (Self::Checking(is_current), _) => ResyncStep::Checked {
                is_current: is_current.await,
            },
            // The speakers would all repeat a list that began during an outage at the same time.
            (Self::NotNeeded, _) | (Self::ListAt(_), Connection::Interrupted(_)) => pending().await,
            (Self::ListAt(at), _) => {
                sleep_until(*at).await;
                ResyncStep::ListIsDue
            }
        }
    }
}

#[derive(Clone, Copy)]
enum ResyncStep {
    Checked { is_current: bool },
    ListIsDue,
}

/// An endless stream of watch events for one kind of object, which continues after any error from the API server.
pub(super) struct Watch<K: Clone> {
    server: Server,
    requests: Requests<K>,
    /// Whether to read all objects if the API server does not support the field selector.
    pub(super) is_selector_optional: bool,
    /// Whether FerroLB works without these objects, so that a missing RBAC permission is expected.
    pub(super) is_optional: bool,
    pub(super) known: FirstList,
    /// Whether no list has been completed or rejected since an outage.
    pub(super) is_outdated: bool,
    /// False from an interruption, or from the start of another list, until the API server reports changes again.
    pub(super) is_open: value::Sender<bool>,
    connection: Connection,
    resync: Resync,
    backoff: Backoff,
    undecodable: undecodable::Tracker,
}

impl<K> Watch<K>
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    pub(super) fn new(server: &Server, api: Api<K>, config: Config) -> Self {
        Self {
            server: server.clone(),
            requests: Requests::new(server, api, config),
            is_selector_optional: false,
            is_optional: false,
            known: FirstList::default(),
            is_outdated: false,
            is_open: value::Sender::new(true),
            connection: Connection::Starting,
            resync: Resync::NotNeeded,
            backoff: Backoff::new(Limits::DEFAULT),
            undecodable: undecodable::Tracker::new(server.undecodable.clone()),
        }
    }

    pub(super) fn list_again(&mut self) {
        (self.connection, self.resync) = (Connection::Starting, Resync::NotNeeded);
        publish(&self.is_open, false);
        self.requests.list_again();
    }

    /// Lists at once, and with the backoff of a first list. This can follow a cancelled call of [`Watch::next`].
    pub(super) fn restart(&mut self) {
        self.backoff.reset();
        self.list_again();
    }

    fn schedule_list(&mut self) {
        self.is_outdated = true;
        self.resync = Resync::ListAt(Instant::now() + self.server.list_delay.unwrap_or_default());
    }

    /// Call this when the API server has responded to a watch request.
    fn end_gap(&mut self, next: Connection) {
        match (std::mem::replace(&mut self.connection, next), &self.resync) {
            (Connection::Starting | Connection::Watching(_), _) => {}
            // Watches that keep ending at once must not postpone the list forever.
            (Connection::BackingOff(_), Resync::ListAt(_)) => {}
            (Connection::Interrupted(since) | Connection::BackingOff(since), _)
                if since.elapsed() > SHORT_GAP =>
            {
                self.schedule_list();
            }
            (_, Resync::ListAt(_)) => {}
            (_, Resync::NotNeeded | Resync::Checking(_)) => {
                let check = self.requests.check_version(self.is_selector_optional);
                self.resync = Resync::Checking(check);
            }
        }
    }

    fn continue_resync(&mut self, step: ResyncStep) {
        match step {
            ResyncStep::Checked { is_current: true } => {
                (self.resync, self.is_outdated) = (Resync::NotNeeded, false);
            }
            ResyncStep::Checked { is_current: false } => self.schedule_list(),
            ResyncStep::ListIsDue => self.list_again(),
        }
    }

    /// The next event. An error says that the API server does not have this kind of object (404) or forbids to read it (403);
    /// the next call continues.
    pub(super) async fn next(&mut self) -> kube::Result<Event<K>> {
        self.next_decoded().await.map(|(event, _)| event)
    }

    /// Like [`Watch::next`], and says what the object of the event lacks.
    pub(super) async fn next_decoded(&mut self) -> kube::Result<(Event<K>, Omitted)> {
        loop {
            let start = Instant::now();
            let step = tokio::select! {
                biased;
                step = self.resync.next(self.connection) => {
                    self.continue_resync(step);
                    continue;
                }
                step = self.requests.next() => step,
            };
            match step {
                Ok(Step::Event(event, omitted)) => {
                    self.undecodable
                        .observe(self.requests.api.kind(), &event, &omitted);
                    if matches!(event, Event::InitApply(_) | Event::InitDone) {
                        self.server.observe_list();
                    }
                    // A list alone is no success: if its next page or the watch always fails, each retry lists again.
                    if matches!(event, Event::Apply(_) | Event::Delete(_)) {
                        self.backoff.reset();
                    }
                    self.is_outdated &= !matches!(event, Event::InitDone);
                    return Ok((event, omitted));
                }
                Ok(Step::Watching) => {
                    publish(&self.is_open, true);
                    self.end_gap(Connection::Watching(Instant::now()));
                }
                Ok(Step::Closed) => {
                    publish(&self.is_open, false);
                    self.resume_closed_watch();
                }
                Err(error) => {
                    publish(&self.is_open, false);
                    self.recover(start, error).await?;
                }
            }
        }
    }

    /// Backs off if the watch has ended at once. client-go treats such a "very short watch" as an error, too.
    fn resume_closed_watch(&mut self) {
        let now = Instant::now();
        if matches!(self.connection, Connection::Watching(since) if now - since < ESTABLISHED) {
            let delay = self.backoff.next_delay();
            // An API server that shuts down closes one or two new watches, which needs no log line.
            if delay >= ESTABLISHED {
                let error =
                    kube::Error::Service("the API server keeps closing the watch at once".into());
                let operation = self.requests.operation("watch");
                self.server.log_rejection(&operation, &error);
            }
            self.requests.start_watch_after(delay);
            self.connection = Connection::BackingOff(now);
        } else {
            self.backoff.reset();
            self.connection = Connection::Interrupted(now);
        }
    }

    /// Decides how to continue after a step that began at `start` has failed, and backs off. Returns the errors of [`Watch::next`].
    async fn recover(&mut self, start: Instant, error: watcher::Error) -> kube::Result<()> {
        let has_lasted = start.elapsed() >= ESTABLISHED;
        let was_open = matches!(
            error,
            watcher::Error::WatchFailed(_) | watcher::Error::WatchError(_)
        );
        let was_established = has_lasted && was_open;
        if was_established {
            self.backoff.reset();
        }
        let (verb, error) = request_error(error);
        self.is_outdated |= is_outage(&error);
        if verb == "watch" && is_outage(&error) {
            let is_first_failure = if self.server.list_delay.is_none() {
                self.list_again();
                true
            } else {
                // A request without a response may have waited for its timeout.
                let began_at = if was_open { Instant::now() } else { start };
                let earlier = self.connection.gap_start();
                self.connection = Connection::Interrupted(earlier.unwrap_or(began_at));
                earlier.is_none()
            };
            if was_established || has_lasted && is_first_failure {
                return Ok(());
            }
        } else if verb == "watch" {
            // An API server that throttles the watch is up, and more lists would not help it.
            self.end_gap(Connection::Starting);
        } else {
            // The list starts again, which settles any earlier interruption.
            self.list_again();
        }
        let code = status_code(&error);
        match code {
            // The resource version has expired (410), or the CRD was deleted (404).
            Some(404 | 410) => self.list_again(),
            Some(400) if std::mem::take(&mut self.is_selector_optional) => {
                self.requests.config.field_selector = None;
                self.list_again();
                return Ok(());
            }
            Some(403) if self.is_optional => {}
            _ => {
                let operation = self.requests.operation(verb);
                self.server.log_rejection(&operation, &error);
            }
        }
        // Evaluate this before the backoff, during which the API server may load its RBAC rules.
        let is_refused = code == Some(404) || self.server.is_forbidden(&error);
        if is_refused && self.is_optional {
            // With MetalLB's RBAC, the controller must not start later by the length of the backoff.
            let _ = self.known.set(());
        }
        self.server.pause(&mut self.backoff, &error).await;
        if is_refused {
            self.is_outdated = false;
            return Err(error);
        }
        Ok(())
    }

    /// Sends the changes that `handle` makes of the events.
    pub(super) async fn send<T>(
        mut self,
        changes: &mpsc::Sender<T>,
        mut handle: impl FnMut(Event<K>, &mut Vec<T>),
    ) {
        loop {
            let event = self.next().await;
            let is_listed = matches!(event, Ok(Event::InitDone));
            let is_refused = event.is_err();
            // Keep the cached objects while they cannot be read.
            if let Ok(event) = event {
                let mut batch = Vec::new();
                handle(event, &mut batch);
                send_all(changes, batch, is_listed).await;
            }
            if is_listed || is_refused {
                let _ = self.known.set(());
            }
        }
    }
}

/// The verb of the request that has failed, and its error.
fn request_error(error: watcher::Error) -> (&'static str, kube::Error) {
    match error {
        watcher::Error::InitialListFailed(error) => ("list", error),
        watcher::Error::WatchStartFailed(error) | watcher::Error::WatchFailed(error) => {
            ("watch", error)
        }
        watcher::Error::WatchError(status) => ("watch", kube::Error::Api(status)),
        error @ watcher::Error::NoResourceVersion => ("list", kube::Error::Service(error.into())),
    }
}

/// Whether the API server may have stopped. A proxy in front of it reports that with HTTP 502 to 504.
pub(super) fn is_outage(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(status) => (502..=504).contains(&status.code),
        kube::Error::SerdeError(_) => false,
        _ => true,
    }
}

/// Sends changes, and returns free memory to the system after a list. The batch is not reused, because that of a list can take megabytes.
pub(super) async fn send_all<T>(changes: &mpsc::Sender<T>, batch: Vec<T>, is_listed: bool) {
    for change in batch {
        // If the receiver is gone, this task ends.
        let _ = changes.send(change).await;
    }
    if is_listed {
        system::release_memory();
    }
}

/// Finds the objects that were deleted while nothing was watched. A list counts only when it is complete.
#[derive(Debug, Default)]
pub(super) struct DeletionTracker<Id> {
    existing: BTreeSet<Id>,
    /// The known objects that the list in progress has not returned yet.
    missing: BTreeSet<Id>,
}

impl<Id: Ord> DeletionTracker<Id> {
    /// Returns the objects that no longer exist. Objects without an ID are ignored.
    pub(super) fn observe<K>(
        &mut self,
        event: &Event<K>,
        id: impl Fn(&K) -> Option<Id>,
    ) -> Vec<Id> {
        match event {
            // After an interrupted list, the objects that it had returned also have to be seen again.
            Event::Init => self.missing.append(&mut self.existing),
            Event::InitApply(object) | Event::Apply(object) => {
                if let Some(id) = id(object) {
                    self.missing.remove(&id);
                    self.existing.insert(id);
                }
            }
            Event::Delete(object) => {
                let deleted = id(object).filter(|id| self.existing.remove(id));
                return deleted.into_iter().collect();
            }
            Event::InitDone => return std::mem::take(&mut self.missing).into_iter().collect(),
        }
        Vec::new()
    }
}

/// Translates the events of one kind of object into changes.
#[derive(Debug)]
pub(super) struct ObjectChanges {
    kind: Option<Kind>,
    deleted: fn(ObjectKey) -> Change,
    tracker: DeletionTracker<ObjectKey>,
}

impl ObjectChanges {
    pub(super) fn new(kind: Option<Kind>, deleted: fn(ObjectKey) -> Change) -> Self {
        Self {
            kind,
            deleted,
            tracker: DeletionTracker::default(),
        }
    }

    pub(super) fn handle<K: Resource>(
        &mut self,
        event: Event<K>,
        changed: impl FnOnce(K) -> Change,
        changes: &mut Vec<Change>,
    ) {
        let deleted = self.tracker.observe(&event, |object| Some(key(object)));
        changes.extend(deleted.into_iter().map(self.deleted));
        match event {
            Event::InitApply(object) | Event::Apply(object) => changes.push(changed(object)),
            Event::InitDone => changes.extend(self.kind.map(Change::Synced)),
            Event::Init | Event::Delete(_) => {}
        }
    }
}
