//! A folder of manifests in place of the API server.
//!
//! After every change, the whole folder is read again, and loaded if a manifest differs. An invalid file changes nothing.
//! A state file in the folder keeps the assigned addresses across restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{self, Arc, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use ferrolb_core::controller::Controller;
use ferrolb_core::view::{self, ObjectKey, SpeakerPods};
use notify::{RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::sync::{Mutex, Notify, mpsc};
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::manifests::Objects;
use super::responses::{self, Responses};
use crate::cluster::{Change, Cluster, Kind, WriteError};
use crate::commands::shared::files::{self, Input};
use crate::terminal::output::println;

const STATE_FILE: &str = ".ferrolb-state.json";

/// The content of the state file: the addresses of each Service.
type Addresses = BTreeMap<String, Vec<String>>;

/// The name and the text of each manifest, or why they cannot be read.
type Texts = Result<Vec<(String, String)>, String>;

/// The reasons of the Events that would repeat the demo's response.
const VERDICT_EVENTS: [&str; 4] = [
    "ConfigRefused",
    "ConfigMissing",
    "ConfigMapIgnored",
    "ResourcesIgnored",
];

/// How long to wait for further changes: editors write a file in several steps, and statuses are written in bursts.
const SETTLE: Duration = Duration::from_millis(50);

/// How long a file that was just emptied may take to be written.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// Capacity of the channels of changes to the controller and the speaker.
const QUEUE: usize = 256;

/// The folder as controller and speaker see it. Clones share it.
#[derive(Clone)]
pub(super) struct Folder(Arc<Shared>);

struct Shared {
    path: PathBuf,
    node: Arc<str>,
    objects: Mutex<Objects>,
    version: AtomicU64,
    controller: mpsc::Sender<Change>,
    speaker: mpsc::Sender<Change>,
    files_changed: Arc<Notify>,
    addresses_changed: Notify,
    /// `None` outside the demo, where errors are logged instead.
    responses: Option<sync::Mutex<Responses>>,
    _watcher: RecommendedWatcher,
}

impl Folder {
    /// Also returns the changes for the controller and for the speaker, which [`Folder::follow`] sends.
    ///
    /// # Errors
    ///
    /// The folder cannot be watched, for example because it does not exist.
    pub(super) fn open(
        path: &Path,
        node: Arc<str>,
        responses: Option<Responses>,
    ) -> anyhow::Result<(Self, mpsc::Receiver<Change>, mpsc::Receiver<Change>)> {
        let files_changed = Arc::new(Notify::new());
        let watcher = watch(path, files_changed.clone())
            .with_context(|| format!("cannot watch {}", path.display()))?;
        let (controller, controller_changes) = mpsc::channel(QUEUE);
        let (speaker, speaker_changes) = mpsc::channel(QUEUE);
        let folder = Self(Arc::new(Shared {
            path: path.to_path_buf(),
            node,
            objects: Mutex::default(),
            version: AtomicU64::new(1),
            controller,
            speaker,
            files_changed,
            addresses_changed: Notify::new(),
            responses: responses.map(sync::Mutex::new),
            _watcher: watcher,
        }));
        Ok((folder, controller_changes, speaker_changes))
    }

    /// Sends the folder's objects and each change of them, and keeps the state file up to date.
    pub(super) async fn follow(self, stop: CancellationToken) {
        let mut addresses = block_in_place(|| self.load_addresses());
        let mut texts = None;
        self.reload(&mut texts, &mut addresses).await;
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                () = self.0.files_changed.notified() => {
                    for _ in 0..10 {
                        if timeout(SETTLE, self.0.files_changed.notified()).await.is_err() {
                            break;
                        }
                    }
                    while block_in_place(|| self.has_emptied_file()) {
                        sleep(SETTLE).await;
                    }
                    self.reload(&mut texts, &mut addresses).await;
                }
                () = self.0.addresses_changed.notified() => {
                    sleep(SETTLE).await;
                    self.save_addresses(&addresses).await;
                }
            }
        }
        self.save_addresses(&addresses).await;
    }

    /// Many programs empty a file before they write it. Its Services must not lose their addresses in between.
    fn has_emptied_file(&self) -> bool {
        let is_new = |at: SystemTime| at.elapsed().is_ok_and(|age| age < WRITE_TIMEOUT);
        files::manifests(&self.0.path)
            .unwrap_or_default()
            .iter()
            .filter_map(|path| path.metadata().ok())
            .any(|file| file.len() == 0 && file.modified().is_ok_and(is_new))
    }

    /// Returns `None` if the manifests are as at the last reading. The names in file system events cannot tell that, because a manifest
    /// can be a symbolic link, as in a mounted ConfigMap.
    fn read_if_changed(&self, last: &mut Option<Texts>) -> Option<anyhow::Result<Objects>> {
        let input = Input::read(&self.0.path, &mut io::empty());
        let texts = match &input {
            Ok(input) => Ok(input
                .files()
                .map(|file| (file.name.clone(), file.text.clone()))
                .collect()),
            Err(error) => Err(error.to_string()),
        };
        let is_changed = last.replace(texts) != *last;
        is_changed.then(|| Objects::read(&input?))
    }

    /// Reads all manifests. `addresses` are those from the state file.
    async fn reload(&self, texts: &mut Option<Texts>, addresses: &mut Addresses) {
        let mut new = match block_in_place(|| self.read_if_changed(texts)) {
            None => return,
            Some(Ok(new)) => new,
            Some(Err(error)) => return self.report_unreadable(&format!("{error:#}")),
        };
        let mut objects = self.0.objects.lock().await;
        for (key, service) in &mut new.services {
            let old = objects.services.get(key);
            if let Some(old) = old {
                service.ingress.clone_from(&old.ingress);
                service.resource_version = old.resource_version.clone();
            } else if let Some(known) = addresses.remove(key.as_str()) {
                service.ingress = known;
            }
            if old != Some(service) {
                service.resource_version = self.next_version();
            }
        }
        self.add_defaults(&mut new);
        self.report_edit(&objects, &new);
        for change in changes(&objects, &new) {
            self.send(change).await;
        }
        // The changes below wake the controller again, so its task responds at once.
        if let Some(mut responses) = self.responses() {
            responses.end_edit();
        }
        let speakers = SpeakerPods::ready_on([self.0.node.clone()]);
        self.send(Change::Speakers(Some(speakers))).await;
        for kind in [Kind::Config, Kind::Nodes, Kind::Endpoints, Kind::Services] {
            self.send(Change::Synced(kind)).await;
        }
        *objects = new;
        addresses.clear();
        self.0.addresses_changed.notify_one();
    }

    fn responses(&self) -> Option<sync::MutexGuard<'_, Responses>> {
        let responses = self.0.responses.as_ref()?;
        Some(responses.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn report_edit(&self, old: &Objects, new: &Objects) {
        if let Some(mut responses) = self.responses() {
            return responses.begin_edit(old, new);
        }
        for finding in new.findings.errors.iter().chain(&new.findings.warnings) {
            tracing::warn!(
                op = "readManifests",
                file = finding.file,
                "{}",
                finding.message
            );
        }
    }

    fn report_unreadable(&self, error: &str) {
        if self.0.responses.is_some() {
            println!("{}", responses::unreadable(error));
        } else {
            tracing::error!(
                op = "readManifests",
                error,
                "cannot read the manifests, keeping the current state"
            );
        }
    }

    /// Adds a Node for this host, and Endpoints on it for each Service that has none.
    fn add_defaults(&self, objects: &mut Objects) {
        let node = &self.0.node;
        let entry = objects.nodes.entry(node.clone());
        entry.or_insert_with(|| view::Node {
            name: node.clone(),
            labels: BTreeMap::from([("kubernetes.io/hostname".to_owned(), node.to_string())]),
            ready: true,
            network: view::NetworkCondition::Available,
            pod_networks: Vec::new(),
            ..Default::default()
        });
        let endpoint = view::Endpoint {
            address: Arc::from("127.0.0.1"),
            node: Some(node.clone()),
            ready: true,
            serving: true,
            pods: 1,
        };
        for key in objects.services.keys() {
            let entry = objects.endpoints.entry(key.clone());
            entry.or_insert_with(|| view::Endpoints {
                ips: None,
                service: key.clone(),
                endpoints: vec![endpoint.clone()],
                port_names: None,
            });
        }
    }

    pub(super) async fn assigned(&self) -> BTreeSet<(ObjectKey, String)> {
        let mut assigned = BTreeSet::new();
        for (key, service) in &self.0.objects.lock().await.services {
            assigned.extend(service.ingress.iter().map(|ip| (key.clone(), ip.clone())));
        }
        assigned
    }

    pub(super) async fn tcp_ports(&self, service: &ObjectKey) -> Vec<u16> {
        let objects = self.0.objects.lock().await;
        let ports = objects.services.get(service).map(|service| &service.ports);
        let mut ports = ports.cloned().unwrap_or_default();
        ports.retain(|port| &*port.protocol == "TCP");
        ports.into_iter().map(|port| port.port).collect()
    }

    async fn send(&self, change: Change) {
        // An error means that the process is stopping.
        let _ = self.0.controller.send(change.clone()).await;
        let _ = self.0.speaker.send(change).await;
    }

    fn next_version(&self) -> Arc<str> {
        let version = self.0.version.fetch_add(1, Ordering::Relaxed);
        Arc::from(version.to_string())
    }

    fn load_addresses(&self) -> Addresses {
        let path = self.0.path.join(STATE_FILE);
        read_state(&path).unwrap_or_else(|error| {
            tracing::warn!(
                op = "readState",
                file = %path.display(),
                %error,
                "cannot read the state file, Services may get new addresses"
            );
            Addresses::new()
        })
    }

    /// `unclaimed`: addresses from the state file, if no manifests could be read yet.
    async fn save_addresses(&self, unclaimed: &Addresses) {
        let mut addresses = unclaimed.clone();
        for (key, service) in &self.0.objects.lock().await.services {
            if !service.ingress.is_empty() {
                addresses.insert(key.to_string(), service.ingress.clone());
            }
        }
        let path = self.0.path.join(STATE_FILE);
        if let Err(error) = block_in_place(|| write_state(&path, &addresses)) {
            tracing::warn!(
                op = "writeState",
                file = %path.display(),
                %error,
                "cannot write the state file, Services may get new addresses after a restart"
            );
        }
    }
}

impl Cluster for Folder {
    async fn write_status(&self, write: view::StatusWrite) -> Result<(), WriteError> {
        let mut objects = self.0.objects.lock().await;
        let service = objects.services.get_mut(&write.key);
        let service = service.ok_or(WriteError::Gone)?;
        if service.resource_version != write.resource_version {
            return Err(WriteError::Conflict);
        }
        service.ingress = write.addresses.iter().map(ToString::to_string).collect();
        service.resource_version = self.next_version();
        let change = Change::Service(Box::new(service.clone()));
        self.send(change).await;
        self.0.addresses_changed.notify_one();
        Ok(())
    }

    fn observe_controller(&self, controller: &Controller) {
        // With changes in its queue, the controller has not decided yet.
        if let Some(mut responses) = self.responses()
            && self.0.controller.capacity() == QUEUE
        {
            for line in responses.respond(controller) {
                println!("{line}");
            }
        }
    }

    fn record(&self, event: view::KubernetesEvent) {
        if self.0.responses.is_some() && VERDICT_EVENTS.contains(&event.reason) {
            return;
        }
        let object = format!("{} {}", event.about.kind, event.about.key);
        if event.warning {
            tracing::warn!(event = event.reason, object, "{}", event.message);
        } else {
            tracing::info!(event = event.reason, object, "{}", event.message);
        }
    }
}

fn watch(path: &Path, changed: Arc<Notify>) -> notify::Result<RecommendedWatcher> {
    let ours = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default();
        name.as_encoded_bytes().starts_with(STATE_FILE.as_bytes())
    };
    let mut watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        // File system events can be lost. The next event then requests a rescan, or is an error.
        let is_ours = |event: notify::Event| {
            !event.need_rescan() && (event.kind.is_access() || event.paths.iter().all(ours))
        };
        if !event.is_ok_and(is_ours) {
            changed.notify_one();
        }
    })?;
    watcher.watch(path, RecursiveMode::NonRecursive)?;
    Ok(watcher)
}

/// The changes from `old` to `new`, as after a relist from an API server. Deletions come first, because they free addresses.
fn changes(old: &Objects, new: &Objects) -> Vec<Change> {
    let service = |service| Change::Service(Box::new(service));
    removed(&old.services, &new.services, Change::ServiceDeleted)
        .chain(removed(
            &old.endpoints,
            &new.endpoints,
            Change::EndpointsDeleted,
        ))
        .chain(removed(&old.nodes, &new.nodes, Change::NodeDeleted))
        .chain([Change::Config(view::ConfigSnapshot {
            has_final_deletions: true,
            ..new.config.clone().into()
        })])
        .chain(new.nodes.values().cloned().map(Change::Node))
        .chain(new.endpoints.values().cloned().map(Change::Endpoints))
        .chain(new.services.values().cloned().map(service))
        .collect()
}

fn removed<K: Ord + Clone, V>(
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
    change: impl Fn(K) -> Change,
) -> impl Iterator<Item = Change> {
    let keys = old.keys().filter(|key| !new.contains_key(key));
    keys.cloned().map(change)
}

fn read_state(path: &Path) -> io::Result<Addresses> {
    let mut options = fs::OpenOptions::new();
    match options.read(true).custom_flags(libc::O_NOFOLLOW).open(path) {
        Ok(file) => Ok(serde_json::from_reader(io::BufReader::new(file))?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Addresses::new()),
        Err(error) => Err(error),
    }
}

/// Replaces the state file atomically. Other users may be able to write to the folder. A symbolic link there must not make this
/// process overwrite another file, so the new file has a random name and is created exclusively (`O_EXCL`).
fn write_state(path: &Path, addresses: &Addresses) -> io::Result<()> {
    let mut file = tempfile::Builder::new()
        .prefix(STATE_FILE)
        .permissions(Permissions::from_mode(0o644))
        .tempfile_in(path.parent().unwrap_or(path))?;
    serde_json::to_writer_pretty(&mut file, addresses)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

#[cfg(test)]
mod tests;
