//! Runs the controller: applies changes of the cluster, writes statuses and records Events.
//!
//! A status write that fails stays queued until it succeeds, or the controller no longer wants it. On shutdown, running writes are
//! dropped: the next controller reads the statuses again.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch as value};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, interval, interval_at, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use self::writes::WriteQueue;
use super::TaskContext;
use crate::cluster::{Change, Cluster, Kind, WriteError};
use crate::http::health::Health;
use crate::kubernetes::retry::{Backoff, Limits};
use crate::kubernetes::{Kubernetes, Role};
use crate::net::sleep_until;
use crate::process::options::Controller as Options;
use crate::process::system;
use crate::telemetry::metrics::{self, Registry};
use ferrolb_core::controller::{Controller, Effect};
use ferrolb_core::reason::report::Reporter;
use ferrolb_core::view::{ApiAccess, ObjectKey, StatusWrite};

mod writes;

/// Concurrent status writes. An API server needs 2 to 10 ms for each, mostly for an fsync that concurrent writes share.
pub const WRITES: usize = 32;

/// Changes that are applied before other work.
const BATCH: usize = 256;

/// The number of batches after which the controller settles even though more changes are queued.
const BATCHES_UNTIL_SETTLED: u32 = 16;

/// The resync interval: how often all statuses are compared with the desired ones, to repair whatever was missed.
const COMPARE_INTERVAL: Duration = Duration::from_secs(300);

/// How long changes are collected before problems are reported. Many last only until the next status write.
const REPORT_DELAY: Duration = Duration::from_millis(100);

/// How often the number of controllers is checked without a Lease.
const REPLICAS_INTERVAL: Duration = Duration::from_secs(600);

/// The delay before the first check, because the API server may load the RBAC rules for Leases a moment after the controller starts.
const REPLICAS_DELAY: Duration = Duration::from_secs(5);

/// The backoff after the API server has rejected the memberlist secret.
const SECRET_BACKOFF: Limits = Limits::new(Duration::from_secs(5), Duration::from_secs(300));

/// How often to check whether the memberlist secret was deleted.
const SECRET_INTERVAL: Duration = Duration::from_secs(60);

/// How long IP assignment waits for the first speaker of a new installation. Speakers cannot start before the memberlist Secret exists.
const FIRST_SPEAKER_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the start may be delayed to find out whether the installation is new.
const SECRET_AGE_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs a controller until it is stopped, or no more changes can follow.
pub async fn drive<C: Cluster>(
    controller: Controller,
    mut changes: mpsc::Receiver<Change>,
    cluster: C,
    mut role: value::Receiver<Role>,
    context: TaskContext<Arc<metrics::Controller>>,
) {
    let mut driver = Driver {
        controller,
        cluster,
        context,
        reporter: Reporter::default(),
        writes: WriteQueue::new(WRITES),
        writers: JoinSet::new(),
        elected: Role::ALONE,
        listed_takeover: 0,
        role: Role::ALONE,
    };
    driver.set_role(*role.borrow_and_update());
    let mut beat = interval(Duration::from_secs(1));
    let mut compare = interval_at(Instant::now() + COMPARE_INTERVAL, COMPARE_INTERVAL);
    let mut batches = 0;
    let mut has_work = false;
    let mut report_at = Some(Instant::now());
    loop {
        driver.context.health.beat();
        let write_at = driver.next_write();
        tokio::select! {
            biased;
            () = driver.context.stop.cancelled() => return,
            Some(done) = driver.writers.join_next() => driver.write_done(done),
            change = changes.recv() => match change {
                Some(change) => driver.apply(change),
                None => return,
            },
            Ok(()) = role.changed() => driver.set_role(*role.borrow_and_update()),
            () = tokio::task::yield_now(), if has_work => {}
            () = sleep_until(report_at.map(Instant::into_std)) => {
                report_at = None;
                driver.report_problems();
                continue;
            }
            () = sleep_until(driver.controller.probe_deadline()) => {}
            () = sleep_until(write_at.map(Instant::into_std)) => {
                driver.run_effects();
                continue;
            }
            _ = beat.tick() => {
                driver.controller.pass_time(Instant::now().into_std());
                driver.run_effects();
            }
            _ = compare.tick() => driver.controller.write_all_again(),
        }
        // Apply all changes of a burst before the controller settles.
        for _ in 0..BATCH {
            if let Some(done) = driver.writers.try_join_next() {
                driver.write_done(done);
            } else if let Ok(change) = changes.try_recv() {
                driver.apply(change);
            } else {
                break;
            }
        }
        batches += 1;
        if changes.is_empty() || batches >= BATCHES_UNTIL_SETTLED {
            batches = 0;
            let health = &driver.context.health;
            has_work = driver.controller.reconcile_with(|| health.beat());
            driver.run_effects();
            report_at.get_or_insert_with(|| Instant::now() + REPORT_DELAY);
        }
        driver.poll_probes();
        driver.context.metrics.publish(driver.controller.stats());
        let is_leader =
            driver.role.may_write() && driver.cluster.api_access() == ApiAccess::Working;
        driver.context.metrics.set_leader(is_leader);
        driver.publish_configuration();
        driver.cluster.observe_controller(&driver.controller);
    }
}

struct Driver<C> {
    controller: Controller,
    cluster: C,
    context: TaskContext<Arc<metrics::Controller>>,
    reporter: Reporter,
    writes: WriteQueue,
    writers: JoinSet<(StatusWrite, Result<(), WriteError>)>,
    /// The result of the leader election.
    elected: Role,
    /// See [`Change::ServicesListedAfterTakeover`].
    listed_takeover: u32,
    /// The role in effect. After a takeover, the leader remains a follower until it has listed the Services.
    role: Role,
}

impl<C: Cluster> Driver<C> {
    fn apply(&mut self, change: Change) {
        if let Change::Synced(kind) = change
            && kind != Kind::Config
        {
            self.context.health.known(kind);
        }
        if let Change::ServicesListedAfterTakeover(takeover) = change {
            self.listed_takeover = takeover;
            self.set_role(self.elected);
        }
        self.controller.apply(change);
        if self.controller.config_state().may_start() {
            self.context.health.known(Kind::Config);
        }
        self.run_effects();
    }

    fn run_effects(&mut self) {
        let now = Instant::now();
        while let Some(effect) = self.controller.poll_effect() {
            match effect {
                Effect::WriteStatus(write) => self.writes.push(&write.key, write.replaced, now),
                Effect::Event(event) => self.cluster.record(event),
            }
        }
        while self.role.may_write()
            && let Some(service) = self.writes.start(now)
        {
            let Some(write) = self.controller.wanted_status(&service).cloned() else {
                self.finish_write(&service);
                continue;
            };
            let cluster = self.cluster.clone();
            self.writers.spawn(async move {
                let result = cluster.write_status(write.clone()).await;
                (write, result)
            });
        }
    }

    /// When a waiting write can start. Without the Lease, only a change of the role can lead to that.
    fn next_write(&self) -> Option<Instant> {
        self.writes.next_start().filter(|_| self.role.may_write())
    }

    fn poll_probes(&mut self) {
        let random = || system::random(1..=u32::MAX);
        let update = self
            .controller
            .poll_probes(Instant::now().into_std(), random);
        self.cluster.update_conflicts(update);
        self.run_effects();
    }

    fn finish_write(&mut self, service: &ObjectKey) {
        if self.writes.finish(service) {
            system::release_memory();
        }
        self.controller.status_written(service, None);
    }

    /// Publishes the status resources and the configuration to store. Only the leader does, because two controllers must not write the same
    /// objects.
    fn publish_configuration(&self) {
        let (statuses, source) = match self.role {
            Role::Follower => (Vec::new(), None),
            Role::Leader { .. } => (
                self.controller.resource_statuses(),
                self.controller.active_source().cloned(),
            ),
        };
        self.cluster.show(statuses);
        self.cluster.keep(source);
        let config = self.controller.config();
        let is_on = config.is_some_and(|config| config.settings.dead_nodes);
        let bgp_prefixes = config.iter().flat_map(|config| config.bgp_prefixes());
        self.cluster.mark_dead(is_on, bgp_prefixes.collect());
    }

    fn set_role(&mut self, elected: Role) {
        self.elected = elected;
        let role = match elected.unlisted_takeover(self.listed_takeover) {
            Some(_) => Role::Follower,
            None => elected,
        };
        if role.term() != self.role.term() {
            tracing::info!(
                event = "leadership",
                leads = role != Role::Follower,
                "{}",
                match role {
                    Role::Follower => "another controller assigns addresses",
                    Role::Leader { .. } => "this controller assigns addresses",
                }
            );
            self.controller.set_follower(role == Role::Follower);
            self.writes = WriteQueue::new(WRITES);
        }
        self.role = role;
        self.run_effects();
    }

    fn report_problems(&mut self) {
        let problems = self.controller.problems();
        for event in self.reporter.update(problems, Instant::now().into_std()) {
            self.cluster.record(event);
        }
        self.context.metrics.problems.publish(&self.reporter);
    }

    fn write_done(&mut self, done: Result<(StatusWrite, Result<(), WriteError>), JoinError>) {
        // A join error cannot occur: a panic in a writer terminates the process, and no writer is cancelled while the driver runs.
        let Ok((write, result)) = done else {
            return;
        };
        self.context.metrics.count_write(&result);
        let service = &write.key;
        if !matches!(result, Err(WriteError::Unavailable(_))) {
            self.writes.end_outage();
        }
        match result {
            Ok(()) => {
                for event in write.events {
                    self.cluster.record(event);
                }
                self.finish_write(service);
                tracing::info!(event = "serviceUpdated", %service, "updated service object");
            }
            // Usually the watch reports the change before the backoff ends, and the controller decides again. A proxy can send these
            // responses too, and then only the retry helps.
            Err(WriteError::Conflict | WriteError::Gone) => {
                self.controller.status_written(service, None);
                self.writes.refuse(service, Instant::now());
            }
            Err(WriteError::Refused(error)) => {
                tracing::error!(
                    op = "updateServiceStatus",
                    %service,
                    error,
                    "cannot write the status of a service, retrying"
                );
                self.controller.status_written(service, Some(error));
                self.writes.refuse(service, Instant::now());
            }
            Err(WriteError::Unavailable(pause)) => {
                self.writes.retry(service, pause, Instant::now());
            }
        }
        self.run_effects();
    }
}

/// # Errors
/// The controller cannot start.
pub async fn main(options: Options, stop: CancellationToken) -> anyhow::Result<()> {
    let common = &options.common;
    super::log_start("controller", common);

    let context = TaskContext {
        metrics: Arc::new(metrics::Controller::default()),
        health: Arc::new(Health::new(&[Kind::Config, Kind::Services])),
        stop,
    };
    let mut registry = Registry::of_process("controller");
    context.metrics.register(&mut registry);
    registry.add(super::kubernetes_metrics);
    let ports = [common.port, common.https_port, common.health_port];
    super::serve_http(
        &ports.map(|port| ("", port)),
        registry,
        context.health.clone(),
    )?;

    let connect = Kubernetes::start(common, "metallb-controller", None);
    let (cluster, changes) = tokio::select! {
        () = context.stop.cancelled() => return Ok(()),
        done = connect => done?,
    };
    run(&options, cluster, changes, context).await;
    Ok(())
}

/// Runs a controller that is connected to the API server, with its leader election and the task that maintains the memberlist Secret.
pub async fn run(
    options: &Options,
    cluster: Kubernetes,
    changes: mpsc::Receiver<Change>,
    context: TaskContext<Arc<metrics::Controller>>,
) {
    let (deployment, classes) = (&options.deployment, &options.common.classes);
    let class = classes.class_in_names().map(str::to_owned);
    let pod = options.common.pod_name.as_deref().unwrap_or_default();
    let identity = format!("{pod}_{:08x}", system::random(0..=u32::MAX));
    let end_election = CancellationToken::new();
    let (elected, stop) = (cluster.clone(), end_election.clone());
    let election = elected.elect(deployment.clone(), class.clone(), identity, stop);
    let election = AbortOnDropHandle::new(tokio::spawn(election));
    let speaker_deadline = first_speaker_deadline(options, &cluster).await;
    // These tasks are aborted when this function returns.
    let mut tasks = JoinSet::new();
    if let Some(deployment) = deployment {
        tasks.spawn(cluster.clone().store_configuration(deployment.clone()));
        tasks.spawn(watch_replicas(cluster.clone(), deployment.clone()));
    }
    if let Some(secret) = options.memberlist_secret.clone() {
        let deployment = deployment.clone().unwrap_or_default();
        tasks.spawn(keep_secret(cluster.clone(), secret, deployment));
    }
    tasks.spawn(cluster.clone().mark_pods_of_dead_nodes(class));
    tasks.spawn(cluster.clone().keep_conflict_records());
    let controller = Controller::new(classes.clone())
        .of_namespace(&options.common.namespace)
        .controller_only(options.is_controller_only)
        .with_probes(speaker_deadline.map(Instant::into_std));
    let role = cluster.role();
    drive(controller, changes, cluster, role, context).await;
    // Release the Lease only now that this controller has stopped writing.
    end_election.cancel();
    let _ = election.await;
}

/// The deadline for waiting for the first speaker. The age of the memberlist Secret identifies a new installation, whichever replica
/// created the Secret.
async fn first_speaker_deadline(options: &Options, cluster: &Kubernetes) -> Option<Instant> {
    let age = cluster.age_of_memberlist_secret(options.memberlist_secret.as_ref()?);
    let age = timeout(SECRET_AGE_TIMEOUT, age).await.ok()??;
    Some(Instant::now() + FIRST_SPEAKER_TIMEOUT.checked_sub(age)?)
}

/// Logs an error if several controllers run without a Lease: they can assign the same IP twice.
async fn watch_replicas(cluster: Kubernetes, deployment: String) {
    let (mut role, mut is_reported) = (cluster.role(), false);
    loop {
        let is_alone = |role: &Role| role.term() == Role::ALONE.term();
        let _ = role.wait_for(is_alone).await;
        tokio::time::sleep(REPLICAS_DELAY).await;
        if !is_alone(&role.borrow()) {
            continue;
        }
        match cluster.replicas(&deployment).await {
            Ok(replicas) if replicas > 1 => tracing::error!(
                event = "multipleControllers",
                deployment,
                replicas,
                "several controllers can assign the same address, scale the Deployment to 1"
            ),
            Ok(_) => {}
            Err(error) if !is_reported => {
                is_reported = true;
                tracing::warn!(
                    op = "readDeployment",
                    deployment,
                    %error,
                    "cannot check the number of controllers"
                );
            }
            Err(_) => {}
        }
        tokio::time::sleep(REPLICAS_INTERVAL).await;
    }
}

/// Creates the memberlist secret whenever it is missing: the pods of speakers cannot start without it.
async fn keep_secret(cluster: Kubernetes, secret: String, deployment: String) {
    let mut known = None;
    let mut backoff = Backoff::new(SECRET_BACKOFF);
    loop {
        let created = cluster.ensure_memberlist_secret(&secret, &deployment, &mut known);
        let pause = match created.await {
            Ok(is_new) => {
                if is_new {
                    tracing::info!(
                        event = "secretCreated",
                        secret,
                        "created the memberlist secret"
                    );
                }
                backoff.reset();
                SECRET_INTERVAL
            }
            Err(error) => {
                tracing::error!(
                    op = "createMemberlistSecret",
                    secret,
                    %error,
                    "cannot create the memberlist secret, retrying"
                );
                backoff.next_delay()
            }
        };
        tokio::time::sleep(pause).await;
    }
}

#[cfg(test)]
mod tests;
