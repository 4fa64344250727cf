//! The requests behind a [`Watch`](super::Watch): the pages of a list, and then one watch request after another.
//!
//! kube's `watcher` sends the same requests, but it starts a list again when one page fails, and it hides both the resource version and the
//! end of a watch request.

use std::fmt::Debug;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use kube::api::{ListParams, ObjectList, WatchEvent, WatchParams};
use kube::runtime::watcher::{self, Config, Event};
use kube::{Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout_at};

use super::page;
use crate::kubernetes::api::{Api, WatchEvents};
use crate::kubernetes::client::{Proof, Server};
use crate::kubernetes::decode::{Decoded, Omitted};

/// The timeout of a watch request if the configuration has none. This is kube's default.
const DEFAULT_TIMEOUT: u32 = 290;

/// How long a watch may stay open after its timeout. After that, the API server has forgotten it.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(5);

pub(super) enum Step<K> {
    Event(Event<K>, Omitted),
    /// The API server has accepted a watch request.
    Watching,
    /// A watch has ended without an error, but not by its timeout, as when an API server shuts down.
    Closed,
}

struct OpenWatch<K> {
    events: WatchEvents<K>,
    times_out_at: Instant,
    _proof_of_rbac: Option<Proof>,
}

/// Each request is stored here, so that cancelling [`Requests::next`] loses nothing.
enum State<K: Clone> {
    BeforeList,
    ReadingPage(BoxFuture<'static, kube::Result<ObjectList<Decoded<K>>>>),
    /// The remaining objects of a page, and the continue token if another page follows.
    Page(std::vec::IntoIter<Decoded<K>>, Option<String>),
    StartingWatch(BoxFuture<'static, kube::Result<OpenWatch<K>>>),
    Watching(OpenWatch<K>),
}

pub(super) struct Requests<K: Clone> {
    server: Server,
    pub(super) api: Api<K>,
    pub(super) config: Config,
    /// The resource version of the last page, event or bookmark.
    version: String,
    state: State<K>,
}

impl<K> Requests<K>
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    pub(super) fn new(server: &Server, api: Api<K>, config: Config) -> Self {
        Self {
            server: server.clone(),
            api,
            config,
            version: String::new(),
            state: State::BeforeList,
        }
    }

    /// Names a request in log lines, as in "list services".
    pub(super) fn operation(&self, verb: &str) -> String {
        let resource = self.api.resource_url().rsplit('/').next();
        format!("{verb} {}", resource.unwrap_or_default())
    }

    pub(super) fn list_again(&mut self) {
        self.state = State::BeforeList;
    }

    /// After an error, the next call starts a failed list from the beginning, and resumes a failed watch.
    pub(super) async fn next(&mut self) -> watcher::Result<Step<K>> {
        loop {
            match &mut self.state {
                State::BeforeList => {
                    self.read_page(None);
                    return Ok(Step::Event(Event::Init, Omitted::Nothing));
                }
                State::ReadingPage(request) => {
                    let page = request.await;
                    self.state = State::BeforeList;
                    let page = page.map_err(watcher::Error::InitialListFailed)?;
                    let token = page.metadata.continue_.filter(|token| !token.is_empty());
                    self.version = page.metadata.resource_version.unwrap_or_default();
                    if token.is_none() && self.version.is_empty() {
                        return Err(watcher::Error::NoResourceVersion);
                    }
                    self.state = State::Page(page.items.into_iter(), token);
                }
                State::Page(objects, token) => {
                    if let Some(Decoded { object, omitted }) = objects.next() {
                        return Ok(Step::Event(Event::InitApply(object), omitted));
                    }
                    let Some(token) = token.take() else {
                        self.start_watch();
                        return Ok(Step::Event(Event::InitDone, Omitted::Nothing));
                    };
                    self.read_page(Some(token));
                }
                State::StartingWatch(request) => match request.await {
                    Ok(watch) => {
                        self.state = State::Watching(watch);
                        return Ok(Step::Watching);
                    }
                    Err(error) => {
                        self.start_watch();
                        return Err(watcher::Error::WatchStartFailed(error));
                    }
                },
                State::Watching(watch) => {
                    let times_out_at = watch.times_out_at;
                    let next = timeout_at(times_out_at + TIMEOUT_MARGIN, watch.events.next()).await;
                    if let Ok(Some(event)) = next {
                        match self.follow(event)? {
                            Some(step) => return Ok(step),
                            None => continue,
                        }
                    }
                    self.start_watch();
                    if next.is_err() || Instant::now() < times_out_at {
                        return Ok(Step::Closed);
                    }
                }
            }
        }
    }

    /// Records the resource version of a watch event. Returns `None` for a bookmark.
    fn follow(
        &mut self,
        event: kube::Result<WatchEvent<Decoded<K>>>,
    ) -> watcher::Result<Option<Step<K>>> {
        let with_version = |event: fn(K) -> Event<K>, Decoded { object, omitted }: Decoded<K>| {
            (
                object.resource_version(),
                Some(Step::Event(event(object), omitted)),
            )
        };
        let (version, step) = match event {
            Ok(WatchEvent::Added(object) | WatchEvent::Modified(object)) => {
                with_version(Event::Apply, object)
            }
            Ok(WatchEvent::Deleted(object)) => with_version(Event::Delete, object),
            Ok(WatchEvent::Bookmark(bookmark)) => (Some(bookmark.metadata.resource_version), None),
            Ok(WatchEvent::Error(status)) => {
                self.start_watch();
                return Err(watcher::Error::WatchError(status.boxed()));
            }
            Err(error) => {
                // A resumed watch would repeat an event that cannot be decoded, and skipping the event would lose a change.
                if matches!(error, kube::Error::SerdeError(_)) {
                    self.list_again();
                } else {
                    self.start_watch();
                }
                return Err(watcher::Error::WatchFailed(error));
            }
        };
        let Some(version) = version.filter(|version| !version.is_empty()) else {
            self.list_again();
            return Err(watcher::Error::NoResourceVersion);
        };
        self.version = version;
        Ok(step)
    }

    fn read_page(&mut self, continue_token: Option<String>) {
        let params = ListParams {
            label_selector: self.config.label_selector.clone(),
            field_selector: self.config.field_selector.clone(),
            limit: self.config.page_size,
            continue_token,
            ..ListParams::default()
        };
        let (server, api) = (self.server.clone(), self.api.clone());
        let operation = self.operation("list");
        let request = async move { page::read(&server, &api, &params, &operation).await };
        self.state = State::ReadingPage(request.boxed());
    }

    fn start_watch(&mut self) {
        self.start_watch_after(Duration::ZERO);
    }

    pub(super) fn start_watch_after(&mut self, delay: Duration) {
        let seconds = self.config.timeout.unwrap_or(DEFAULT_TIMEOUT);
        let params = WatchParams {
            label_selector: self.config.label_selector.clone(),
            field_selector: self.config.field_selector.clone(),
            timeout: Some(seconds),
            ..WatchParams::default()
        };
        let (server, api, version) = (self.server.clone(), self.api.clone(), self.version.clone());
        let request = async move {
            // Even a sleep of no length waits for the timer's next tick.
            if !delay.is_zero() {
                sleep(delay).await;
            }
            let times_out_at = Instant::now() + Duration::from_secs(seconds.into());
            let events = api.watch(&params, &version).await?;
            Ok(OpenWatch {
                events,
                times_out_at,
                _proof_of_rbac: server.observe_watch(api.resource_url()),
            })
        };
        self.state = State::StartingWatch(request.boxed());
    }

    /// Finds out whether etcd has at least the resource version of the watch, which is not so after a restore. The result is also `false`
    /// if the API server does not tell.
    ///
    /// A list without a resource version is never older than etcd. It has as few selectors as possible, because the API server would read
    /// objects until one matches. RBAC can depend on a field selector, so that stays unless `is_selector_optional`.
    pub(super) fn check_version(&self, is_selector_optional: bool) -> BoxFuture<'static, bool> {
        let selector = self.config.field_selector.clone();
        let params = ListParams {
            field_selector: selector.filter(|_| !is_selector_optional),
            limit: Some(1),
            ..ListParams::default()
        };
        let (server, api) = (self.server.clone(), self.api.clone());
        let operation = self.operation("check the resource version of");
        let watched = self.version.parse::<u64>().ok();
        async move {
            let list = server.ask(&operation, || api.list_metadata(&params)).await;
            let current = list
                .ok()
                .and_then(|list| list.metadata.resource_version?.parse::<u64>().ok());
            current
                .zip(watched)
                .is_some_and(|(current, watched)| current >= watched)
        }
        .boxed()
    }
}
