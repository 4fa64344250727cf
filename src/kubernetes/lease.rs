//! Leader election. Only one controller may write, because two could assign the same IP to two Services.
//!
//! Controllers of an older revision of the Deployment take precedence, because MetalLB uses no Lease.
//! After them, the holder of the Lease writes. MetalLB's RBAC does not permit Leases; with that RBAC, the only replica of the newest
//! revision writes.
//!
//! All controllers read the Lease every second, so that they notice at once when it is released, deleted or restored from a snapshot. The
//! holder may write only for a few seconds after such a check, and never beyond the Lease's duration. It renews the Lease less often.
//!
//! A controller that takes over from another one may have missed that one's last writes, because a watch can lag. Each such takeover
//! has a number in the [`Role`]. The watch of Services reacts to a new number with a list, and reports that number after the list. Until
//! then, the controller behaves like a follower.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentStatus};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::PostParams;
use tokio::sync::watch as value;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::api::Api;
use super::client::{Server, status_code};
use super::retry::{Backoff, Limits};
use super::{Kubernetes, name_for_class, publish};
use crate::cluster::WriteError;

/// The Lease of controllers without a `loadBalancerClass`.
const NAME: &str = "ferrolb-controller";

/// How often the controllers read the Lease.
const INTERVAL: Duration = Duration::from_secs(1);

/// How often the holder renews the Lease. Each renewal is a write to etcd, which wears out the SD cards of small clusters.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);

/// The longest `leaseDurationSeconds` that a standby controller respects. The leader and the standby controller can be of different
/// releases, so a change of this limit would allow two leaders during an upgrade.
const MAX_DURATION: Duration = Duration::from_secs(32);

/// How long an attempt to check or renew the Lease may take: longer while the API server is slow. After an attempt has succeeded, no other
/// controller can take the Lease for twice this time.
const RENEW_DEADLINES: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(16));

/// The holder stops writing this long before another controller can take the Lease.
const MARGIN: Duration = Duration::from_secs(1);

/// How long the kubelet needs to stop a pod. A Deployment's status does not count terminating pods, which may still be running.
const TERMINATION: Duration = Duration::from_secs(2);

/// A failed check is retried no later than a successful one is repeated, so that it can still succeed before the leader has to stop writing.
/// For that reason, `Retry-After` does not apply: a few seconds of it would stop all writes, and let the Lease expire.
const RENEW_BACKOFF: Limits = Limits::new(Duration::from_millis(50), INTERVAL);

/// The backoff before a forbidden Lease request is retried. RBAC rules can be loaded or granted later.
const FORBIDDEN_BACKOFF: Limits = Limits::new(INTERVAL, Duration::from_secs(60));

/// What this controller may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Another controller is the leader.
    Follower,
    Leader {
        /// The leadership term. It changes if another controller has been the leader in the meantime.
        term: i32,
        /// The time until which the leader may write. If the Lease is not renewed in time, as in an outage of the API server, nothing may
        /// be written.
        until: Option<Instant>,
        /// How often this process has taken over from another controller. It is 0 if it has been the leader since its first attempt.
        takeovers: u32,
    },
}

impl Role {
    /// The role of a controller that runs without a Lease.
    pub const ALONE: Self = Self::Leader {
        term: 0,
        until: None,
        takeovers: 0,
    };

    pub(crate) fn may_write(self) -> bool {
        match self {
            Self::Follower => false,
            Self::Leader { until, .. } => until.is_none_or(|until| Instant::now() < until),
        }
    }

    pub(crate) const fn term(self) -> Option<i32> {
        match self {
            Self::Follower => None,
            Self::Leader { term, .. } => Some(term),
        }
    }

    /// The number of the leader's last takeover, unless that is `listed`, the one after which the Services were listed.
    pub(crate) const fn unlisted_takeover(self, listed: u32) -> Option<u32> {
        match self {
            Self::Leader { takeovers, .. } if takeovers != listed => Some(takeovers),
            _ => None,
        }
    }
}

impl Kubernetes {
    /// The role of this controller, which [`Self::elect`] decides.
    pub fn role(&self) -> value::Receiver<Role> {
        self.0.role.subscribe()
    }

    /// Publishes the role of this controller until `stop` is cancelled, then releases the Lease.
    pub async fn elect(
        self,
        deployment: Option<String>,
        class: Option<String>,
        identity: String,
        stop: CancellationToken,
    ) {
        let mut takeovers = Takeovers::default();
        if let Some(deployment) = deployment {
            let older = self.wait_for_older_controllers(&deployment, &identity);
            let Some(has_waited) = stop.run_until_cancelled(older).await else {
                return;
            };
            if has_waited {
                takeovers.observe(None);
            }
        }
        let (server, role) = (&self.0.server, &self.0.role);
        let lock = |name| Lock::new(server, name, &identity);
        let mut locks: Vec<Lock> = names(class.as_deref()).map(lock).collect();
        let mut deadline = RENEW_DEADLINES.0;
        let mut backoff = Backoff::new(RENEW_BACKOFF);
        loop {
            let begun = Instant::now();
            let end = begun + 2 * deadline - MARGIN;
            // The API server may store a shorter Lease duration even if its response is lost.
            role.send_if_modified(|role| match role {
                Role::Leader { until, .. } if *until > Some(end) => {
                    *until = Some(end);
                    true
                }
                _ => false,
            });
            if self.0.is_renewal_requested.swap(false, Ordering::Relaxed) {
                for lock in &mut locks {
                    lock.renewal = None;
                }
            }
            let mut pause = INTERVAL;
            let current = role.borrow().term();
            match timeout(deadline, attempt(&mut locks, 2 * deadline, current)).await {
                Ok(Ok(term)) => {
                    backoff.reset();
                    takeovers.observe(term);
                    let leader = |term| Role::Leader {
                        term,
                        until: Some(end),
                        takeovers: takeovers.count,
                    };
                    publish(role, term.map_or(Role::Follower, leader));
                    // A fast read does not show that etcd's writes are fast again.
                    let has_only_read =
                        term.is_some() && !locks.iter().any(|lock| lock.was_renewed_since(begun));
                    let shortest = if has_only_read {
                        deadline
                    } else {
                        RENEW_DEADLINES.0
                    };
                    deadline = (2 * begun.elapsed()).clamp(shortest, RENEW_DEADLINES.1);
                }
                // Another controller has updated the Lease, or an earlier request of this controller did after it had timed out.
                Ok(Err(error)) if status_code(&error) == Some(409) => {}
                Ok(Err(error)) => {
                    server.log_rejection("renew the Lease", &error);
                    pause = backoff.next_delay();
                }
                Err(_) => deadline = (2 * deadline).min(RENEW_DEADLINES.1),
            }
            if stop.run_until_cancelled(sleep(pause)).await.is_none() {
                break;
            }
        }
        if *role.borrow() != Role::Follower {
            let release = join_all(locks.iter().map(Lock::release));
            let _ = timeout(INTERVAL, release).await;
        }
    }

    /// Lets the leader renew its Lease at the next check, as a sign of life.
    pub(super) fn request_renewal(&self) {
        self.0.is_renewal_requested.store(true, Ordering::Relaxed);
    }

    /// Waits until this controller may write. Fails if another controller has been the leader since `term`.
    pub(super) async fn confirm(&self, term: Option<i32>) -> Result<(), WriteError> {
        let mut role = self.role();
        let is_decided = |role: &Role| role.may_write() || *role == Role::Follower;
        let now = role.wait_for(is_decided).await;
        let is_same = now.is_ok_and(|now| *now != Role::Follower && now.term() == term);
        is_same.then_some(()).ok_or(WriteError::Conflict)
    }

    /// Returns whether there were any.
    async fn wait_for_older_controllers(&self, deployment: &str, identity: &str) -> bool {
        let mut has_waited = false;
        let (server, deployments) = (&self.0.server, self.deployments());
        loop {
            let found = server.ask("get deployments", || deployments.get(deployment));
            match found.await {
                Ok(deployment) if !has_older_pods(&deployment, identity) => break,
                Ok(_) if !std::mem::replace(&mut has_waited, true) => tracing::info!(
                    event = "waitingForOlderController",
                    deployment,
                    "a controller of an older revision still runs, waiting until it has ended"
                ),
                Ok(_) => {}
                Err(_) => break,
            }
            sleep(INTERVAL / 2).await;
        }
        if has_waited {
            sleep(TERMINATION).await;
        }
        has_waited
    }
}

/// The Lease of the controllers with this class, if this account may read it.
pub(super) async fn read(server: &Server, class: Option<&str>) -> kube::Result<Option<Lease>> {
    let leases: Api<Lease> = Api::default_namespaced(server.client.clone());
    for name in names(class) {
        match leases.get_opt(&name).await {
            Ok(None) => {}
            Err(error) if server.is_forbidden(&error) => {}
            found => return found,
        }
    }
    Ok(None)
}

/// Whether there are pods of an older revision than that of this pod.
fn has_older_pods(deployment: &Deployment, identity: &str) -> bool {
    let status = deployment.status.clone().unwrap_or_default();
    let is_observed = { status.observed_generation }
        .is_none_or(|observed| Some(observed) >= deployment.metadata.generation);
    !is_observed
        || status.replicas > status.updated_replicas
            && newest_replica_set(&status).is_none_or(|name| identity.starts_with(name))
}

/// The name of the newest ReplicaSet. A rollout that never becomes available keeps a pod of the older revision, and replaces that pod if it
/// exits.
fn newest_replica_set(status: &DeploymentStatus) -> Option<&str> {
    let mut conditions = status.conditions.iter().flatten();
    let progressing = conditions.find(|condition| condition.type_ == "Progressing")?;
    // `ReplicaSet "controller-5d8f9c7b6d" is progressing.`
    progressing.message.as_deref()?.split('"').nth(1)
}

/// The Deployment of a controller whose identity is `DEPLOYMENT-REPLICASET-POD_RANDOM`.
fn deployment(identity: &str) -> Option<&str> {
    identity.rsplitn(3, '-').nth(2)
}

/// The pod name of the controller that holds a Lease, if the holder identity contains it.
pub(super) fn pod_of_holder(lease: &Lease) -> Option<&str> {
    let identity = lease.spec.as_ref()?.holder_identity.as_deref()?;
    identity.rsplit_once('_').map(|(pod, _)| pod)
}

/// The names of the Lease for this class and of the common Lease for controllers without a class. A controller with a class falls back to
/// the common Lease if RBAC forbids its own, as with our manifests.
pub(super) fn names(class: Option<&str>) -> impl Iterator<Item = String> {
    let class = class.map(|class| name_for_class(NAME, class));
    class.into_iter().chain([NAME.to_owned()])
}

/// Acquires or keeps a Lease for at least `duration`. `current` is the term in which this controller leads, if it does.
async fn attempt(locks: &mut [Lock], duration: Duration, current: Term) -> kube::Result<Term> {
    let term = attempt_first_permitted(locks, duration).await?;
    // The common Lease may have been free because RBAC now permits the Lease of the class, and the leader has moved there. A new leader
    // must not wait for its backoff to find that out.
    if let [class, common] = locks
        && !class.is_in_use
        && term.is_some()
        && term != current
    {
        class.retry_at = Instant::now();
        if let Some(term) = class.attempt(duration, Some(&mut *common)).await? {
            let _ = common.release().await;
            return Ok(term);
        }
    }
    Ok(term)
}

/// Uses the first of these Leases that RBAC permits. If it permits none, the controller runs without a Lease.
async fn attempt_first_permitted(mut locks: &mut [Lock], duration: Duration) -> kube::Result<Term> {
    while let [lock, others @ ..] = std::mem::take(&mut locks) {
        if let Some(term) = lock.attempt(duration, others.first_mut()).await? {
            return Ok(term);
        }
        locks = others;
    }
    Ok(Role::ALONE.term())
}

/// The Lease's `leaseTransitions` while this controller holds it. `None`: another controller is the leader.
type Term = Option<i32>;

/// Counts the terms before which another controller may have written statuses.
#[derive(Default)]
struct Takeovers {
    count: u32,
    /// `None` until the first attempt has a result.
    last: Option<Term>,
}

impl Takeovers {
    fn observe(&mut self, term: Term) {
        let has_changed = self.last.replace(term).is_some_and(|last| last != term);
        if has_changed && term.is_some() {
            self.count = self.count.wrapping_add(1);
            tracing::info!(
                event = "takeover",
                "this controller is the new leader, listing the Services before it assigns addresses"
            );
        }
    }
}

/// A write of the Lease that the API server has confirmed.
struct Renewal {
    spec: LeaseSpec,
    sent_at: Instant,
}

impl Renewal {
    /// Whether the Lease, which has `spec` now, needs no write to last for another `duration`.
    fn suffices(&self, spec: &LeaseSpec, duration: Duration) -> bool {
        let age = self.sent_at.elapsed();
        self.spec == *spec && age < RENEW_INTERVAL && age + duration <= duration_of(spec)
    }
}

/// How long after the last change of a Lease another controller can take it.
fn duration_of(spec: &LeaseSpec) -> Duration {
    spec.lease_duration_seconds
        .and_then(|seconds| u64::try_from(seconds).ok())
        .map_or(2 * RENEW_DEADLINES.0, Duration::from_secs)
        .min(MAX_DURATION)
}

/// One Lease.
struct Lock {
    server: Server,
    leases: Api<Lease>,
    name: String,
    /// The holder identity of this process.
    identity: String,
    /// The Lease spec that another controller has written, and the local time at which it was first seen, because clocks can differ.
    other: Option<(LeaseSpec, Instant)>,
    /// The last write of this process. With `None`, the next attempt writes.
    renewal: Option<Renewal>,
    /// Whether RBAC has ever allowed this ServiceAccount to use the Lease.
    is_in_use: bool,
    /// While RBAC forbids the Lease: the time of the next attempt.
    retry_at: Instant,
    backoff: Backoff,
}

impl Lock {
    fn new(server: &Server, name: String, identity: &str) -> Self {
        Self {
            server: server.clone(),
            leases: Api::default_namespaced(server.client.clone()),
            name,
            identity: identity.to_owned(),
            other: None,
            renewal: None,
            is_in_use: false,
            retry_at: Instant::now(),
            backoff: Backoff::new(FORBIDDEN_BACKOFF),
        }
    }

    fn was_renewed_since(&self, time: Instant) -> bool {
        self.renewal
            .as_ref()
            .is_some_and(|renewal| renewal.sent_at >= time)
    }

    /// Tries to acquire or renew the Lease. Returns `None` if RBAC forbids using it.
    async fn attempt(
        &mut self,
        duration: Duration,
        common: Option<&mut Self>,
    ) -> kube::Result<Option<Term>> {
        if Instant::now() < self.retry_at {
            return Ok(None);
        }
        match self.take(duration, common).await {
            // A Lease that was in use stays in use: an error is an outage.
            Err(error) if !self.is_in_use && self.server.is_forbidden(&error) => {
                self.retry_at = Instant::now() + self.backoff.delay_after(&error);
                Ok(None)
            }
            term => {
                self.is_in_use |= term.is_ok();
                term.map(Some)
            }
        }
    }

    async fn take(
        &mut self,
        duration: Duration,
        mut common: Option<&mut Self>,
    ) -> kube::Result<Term> {
        let found = self.leases.get_opt(&self.name).await?;
        if self.other_holder(found.as_ref()).is_some() {
            return Ok(None);
        }
        let spec = found.as_ref().and_then(|lease| lease.spec.clone());
        let spec = spec.unwrap_or_default();
        self.renewal
            .take_if(|renewal| !renewal.suffices(&spec, duration));
        if self.renewal.is_some() {
            return Ok(spec.lease_transitions);
        }
        let is_ours = spec.holder_identity.as_ref() == Some(&self.identity);
        // A controller without permission for this Lease uses the common one, as with our manifests.
        if !is_ours
            && let Some(common) = &mut common
            && common.is_held_by_same_deployment().await?
        {
            return Ok(None);
        }
        let now = MicroTime(crate::process::system::time());
        let term = spec.lease_transitions.unwrap_or(0) + i32::from(!is_ours);
        // The Lease has to cover each check until the next renewal.
        let duration = (RENEW_INTERVAL + INTERVAL + duration).min(MAX_DURATION);
        let spec = LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(duration.as_secs()).ok(),
            acquire_time: spec.acquire_time.filter(|_| is_ours).or(Some(now.clone())),
            renew_time: Some(now),
            lease_transitions: Some(term),
            ..spec
        };
        let sent_at = Instant::now();
        let written = self.write(found, spec).await?;
        self.renewal = written.spec.map(|spec| Renewal { spec, sent_at });
        if !is_ours && let Some(common) = common {
            let _ = common.release().await;
        }
        Ok(Some(term))
    }

    /// Another controller that holds the Lease, unless it has expired.
    fn other_holder<'a>(&mut self, found: Option<&'a Lease>) -> Option<&'a str> {
        let spec = found?.spec.as_ref()?;
        let holder = spec.holder_identity.as_deref()?;
        if holder.is_empty() || holder == self.identity {
            return None;
        }
        // Compare the spec, not the resource version: a change of the annotations does not renew the Lease.
        let since = match &self.other {
            Some((seen, since)) if seen == spec => *since,
            _ => Instant::now(),
        };
        self.other = Some((spec.clone(), since));
        (since.elapsed() < duration_of(spec)).then_some(holder)
    }

    async fn is_held_by_same_deployment(&mut self) -> kube::Result<bool> {
        let found = match self.leases.get_opt(&self.name).await {
            Err(error) if self.server.is_forbidden(&error) => return Ok(false),
            found => found?,
        };
        let holder = self.other_holder(found.as_ref());
        Ok(holder.is_some_and(|holder| deployment(holder) == deployment(&self.identity)))
    }

    async fn write(&self, found: Option<Lease>, spec: LeaseSpec) -> kube::Result<Lease> {
        let (exists, params) = (found.is_some(), PostParams::default());
        let mut lease = found.unwrap_or_default();
        lease.metadata.name = Some(self.name.clone());
        lease.spec = Some(spec);
        if exists {
            self.leases.replace(&self.name, &params, &lease).await
        } else {
            self.leases.create(&params, &lease).await
        }
    }

    async fn release(&self) -> kube::Result<()> {
        if !self.is_in_use {
            return Ok(());
        }
        let found = self.leases.get_opt(&self.name).await?;
        let spec = found.as_ref().and_then(|lease| lease.spec.clone());
        if let Some(mut spec) = spec
            && spec.holder_identity.as_ref() == Some(&self.identity)
        {
            spec.holder_identity = Some(String::new());
            self.write(found, spec).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
