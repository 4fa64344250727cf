//! Connects the decisions of connection handover with the kernel: activates it, installs the next hops, counts connections, and probes
//! the holders that have no speaker.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ferrolb_core::handover::{ConnectionCounts, Handover, Inactive, NextHops, Traffic};
use ferrolb_core::speaker::Speaker;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::Instant;

use crate::net::handover::{self, Rules};
use crate::net::liveness::{LivenessFn, kernel_replies};
use crate::telemetry::state::{HandoverState, MovedIp};

/// The range of the backoff between attempts to activate handover. kube-proxy or a kernel module may come later than the speaker.
const FIRST_RETRY: Duration = Duration::from_secs(2);
const LAST_RETRY: Duration = Duration::from_secs(600);

/// How long handover stays off after the network has dropped its packets. Only another move can show whether that has been corrected.
const RETRY_AFTER_DROPS: Duration = Duration::from_secs(3600);

/// The kernel of this node. The methods of [`Rules`] block for a millisecond or so; reading conntrack can take seconds.
pub trait Netfilter: Send {
    /// See [`handover::check`].
    fn check(&self) -> BoxFuture<'static, Result<(), Inactive>>;

    /// See [`handover::count_connections`].
    fn count_connections(
        &self,
        ips: BTreeSet<IpAddr>,
    ) -> BoxFuture<'static, Result<ConnectionCounts, Inactive>>;

    /// # Errors
    /// See [`Rules::install`].
    fn install(&mut self) -> Result<(), Inactive>;

    fn remove(&mut self);

    /// # Errors
    /// See [`Rules::set_next_hops`].
    fn set_next_hops(&mut self, next_hops: &Arc<NextHops>) -> Result<(), Inactive>;

    fn traffic(&mut self) -> Traffic;
}

pub struct Linux {
    rules: Rules,
    service: Option<SocketAddr>,
}

impl Linux {
    /// `service` is the cluster IP for [`handover::check`].
    pub fn new(service: Option<SocketAddr>) -> Self {
        Self {
            rules: Rules::default(),
            service,
        }
    }
}

async fn unblock<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Inactive> + Send + 'static,
) -> Result<T, Inactive> {
    let result = tokio::task::spawn_blocking(work).await;
    result.unwrap_or_else(|error| Err(Inactive::Kernel(error.to_string())))
}

impl Netfilter for Linux {
    fn check(&self) -> BoxFuture<'static, Result<(), Inactive>> {
        let service = self.service;
        unblock(move || handover::check(service)).boxed()
    }

    fn count_connections(
        &self,
        ips: BTreeSet<IpAddr>,
    ) -> BoxFuture<'static, Result<ConnectionCounts, Inactive>> {
        unblock(move || handover::count_connections(&ips)).boxed()
    }

    fn install(&mut self) -> Result<(), Inactive> {
        self.rules.install()
    }

    fn remove(&mut self) {
        self.rules.remove();
    }

    fn set_next_hops(&mut self, next_hops: &Arc<NextHops>) -> Result<(), Inactive> {
        self.rules.set_next_hops(next_hops)
    }

    fn traffic(&mut self) -> Traffic {
        self.rules.traffic()
    }
}

enum Phase {
    Active,
    /// The configuration needs no handover, or there is none yet.
    Unwanted(Inactive),
    /// Handover is wanted, and the next attempt is due at this time.
    Failed(Inactive, Instant),
}

type Reading = BoxFuture<'static, Result<ConnectionCounts, Inactive>>;

pub(super) struct HandoverDriver {
    pub(super) decisions: Handover,
    /// `None`: memberlist is disabled.
    kernel: Option<Box<dyn Netfilter>>,
    probe: LivenessFn,
    phase: Phase,
    backoff: Duration,
    /// The running read of conntrack, and when it began. Unless handover is active, its result activates it.
    reading: Option<(Reading, Instant)>,
    probes: FuturesUnordered<BoxFuture<'static, Option<IpAddr>>>,
    /// Until the speaker announces, the kernel keeps the next hops of the previous process.
    has_started: bool,
}

impl HandoverDriver {
    pub(super) fn new(
        node: Arc<str>,
        kernel: Option<Box<dyn Netfilter>>,
        probe: LivenessFn,
    ) -> Self {
        Self {
            decisions: Handover::new(node),
            kernel,
            probe,
            phase: Phase::Unwanted(Inactive::Starting),
            backoff: FIRST_RETRY,
            reading: None,
            probes: FuturesUnordered::new(),
            has_started: false,
        }
    }

    pub(super) fn why_inactive(&self) -> Option<&Inactive> {
        match &self.phase {
            Phase::Active => None,
            Phase::Unwanted(why) | Phase::Failed(why, _) => Some(why),
        }
    }

    /// Whether the first attempt to activate handover is still running.
    pub(super) fn is_checking(&self) -> bool {
        matches!(self.phase, Phase::Failed(Inactive::Starting, _))
    }

    pub(super) fn start(&mut self) {
        self.has_started = true;
    }

    /// Follows the configuration, and begins an attempt to activate handover if one is due. The speaker must know all Services.
    pub(super) fn configure(&mut self, speaker: &Speaker) {
        let Some(config) = speaker.config() else {
            return;
        };
        let wanted = self.decisions.configure(config);
        let kernel = match wanted.and(self.kernel.as_ref().ok_or(Inactive::NoMemberlist)) {
            Ok(kernel) => kernel,
            Err(why) => return self.deactivate(Phase::Unwanted(why)),
        };
        let now = Instant::now();
        if let Phase::Unwanted(_) = self.phase {
            self.phase = Phase::Failed(Inactive::Starting, now);
        }
        if self.reading.is_none()
            && matches!(self.phase, Phase::Failed(_, retry_at) if retry_at <= now)
        {
            let (check, count) = (
                kernel.check(),
                kernel.count_connections(speaker.layer2_ips()),
            );
            let attempt = async {
                check.await?;
                count.await
            };
            self.reading = Some((attempt.boxed(), now));
        }
    }

    fn deactivate(&mut self, phase: Phase) {
        let before = self.why_inactive().cloned();
        self.phase = phase;
        self.reading = None;
        let Some(why) = self
            .why_inactive()
            .filter(|why| Some(*why) != before.as_ref())
        else {
            return;
        };
        tracing::info!(event = "handoverInactive", reason = %why, "connection handover is not active");
        self.decisions.deactivate();
        if let Some(kernel) = &mut self.kernel {
            kernel.remove();
        }
    }

    fn fail(&mut self, why: Inactive) {
        let delay = match why {
            Inactive::Dropped(_) => RETRY_AFTER_DROPS,
            _ => self.backoff,
        };
        self.backoff = (2 * self.backoff).min(LAST_RETRY);
        self.deactivate(Phase::Failed(why, Instant::now() + delay));
    }

    /// Gives the kernel the next hops, if they have changed.
    pub(super) fn apply(&mut self) {
        if self.has_started && self.decisions.update_next_hops() {
            self.set_next_hops();
        }
    }

    fn set_next_hops(&mut self) {
        if let (Phase::Active, Some(kernel)) = (&self.phase, &mut self.kernel)
            && let Err(why) = kernel.set_next_hops(self.decisions.next_hops())
        {
            self.fail(why);
        }
    }

    /// Call this every second.
    pub(super) fn tick(&mut self, speaker: &Speaker) {
        let now = Instant::now();
        self.decisions.tick(now.into_std());
        if !self.has_started {
            return;
        }
        self.decisions.update_next_hops();
        self.set_next_hops();
        let (Phase::Active, Some(kernel)) = (&self.phase, &mut self.kernel) else {
            return;
        };
        for address in self.decisions.addresses_to_probe() {
            let has_replied = kernel_replies(self.probe.clone(), address);
            self.probes.push(
                has_replied
                    .map(move |has_replied| has_replied.then_some(address))
                    .boxed(),
            );
        }
        if self.reading.is_none()
            && let Some(mut ips) = self.decisions.take_ips_to_count(now.into_std())
        {
            // The conntrack entries of a deleted Service can stay for a day.
            ips.retain(|ip| speaker.is_assigned(*ip));
            self.reading = Some((kernel.count_connections(ips), now));
        }
        let traffic = if self.decisions.next_hops().is_empty() {
            Traffic::default()
        } else {
            kernel.traffic()
        };
        if let Err(why) = self.decisions.observe(traffic) {
            self.fail(why);
        }
    }

    /// Waits until a read of conntrack has ended, and takes the replies to probes meanwhile. Cancel-safe.
    pub(super) async fn progress(&mut self) {
        let (result, started) = loop {
            let reading = async {
                match &mut self.reading {
                    Some((reading, started)) => (reading.await, *started),
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                Some(reply) = self.probes.next() => if let Some(address) = reply {
                    self.decisions.kernel_replied(Instant::now().into_std(), address);
                },
                done = reading => break done,
            }
        };
        self.reading = None;
        let now = Instant::now().into_std();
        match (&self.phase, result) {
            (Phase::Active, Ok(counts)) => self.decisions.counted(now, started.into_std(), &counts),
            // The holdings stay until the next count.
            (Phase::Active, Err(error)) => {
                tracing::warn!(op = "countConnections", %error, "cannot count open connections")
            }
            (_, result) => {
                if let Err(why) = result.and_then(|counts| self.activate(&counts)) {
                    self.fail(why);
                }
            }
        }
    }

    fn activate(&mut self, counts: &ConnectionCounts) -> Result<(), Inactive> {
        self.kernel
            .as_mut()
            .ok_or(Inactive::NoMemberlist)?
            .install()?;
        tracing::info!(event = "handoverActive", "connection handover is active");
        self.phase = Phase::Active;
        self.decisions.activate(Instant::now().into_std(), counts);
        self.apply();
        Ok(())
    }

    pub(super) fn state(&self, speaker: &Speaker) -> HandoverState {
        let moved = self.decisions.moved_ips().map(|moved| {
            let state = MovedIp {
                next: moved.next.map(|node| node.to_string()),
                connections: moved.connections,
            };
            (moved.ip, state)
        });
        HandoverState {
            why_inactive: self.why_inactive().map(ToString::to_string),
            is_needed: self.why_inactive() != Some(&Inactive::NoLayer2),
            why_slow: self
                .decisions
                .gap()
                .filter(|_| speaker.is_slow_by_default()),
            moved: moved.collect(),
        }
    }
}
