//! The speaker's view of netfilter, which the simulation replaces.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ferrolb_core::speaker::handover::{ConnectionCounts, Count, Inactive, NextHops, Traffic};
use ferrolb_core::speaker::nodes::LinkProbe;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::oneshot;

use crate::net::handover::{self, Job, Rules, Tickler, WorkDone, WorkMeter};
use crate::net::liveness;

/// The kernel of this node. The methods of [`Rules`] block for a millisecond or so; reading conntrack can take seconds.
pub trait Netfilter: Send {
    /// See [`handover::check`].
    fn check(&self) -> BoxFuture<'static, Result<(), Inactive>>;

    /// See [`handover::count_connections`]. Completes when each client whose connection has ended has had a tickle ACK.
    fn count_connections(
        &self,
        count: Count,
    ) -> BoxFuture<'static, Result<ConnectionCounts, Inactive>>;

    fn work_done(&self) -> WorkDone;

    /// Returns the IPs that already have a next hop.
    ///
    /// # Errors
    /// See [`Rules::install`].
    fn install(&mut self) -> Result<BTreeSet<IpAddr>, Inactive>;

    /// See [`Request::Remove`](ferrolb_core::speaker::handover::Request::Remove).
    fn remove(&mut self);

    /// See [`Rules::set_other_interfaces`].
    fn set_other_interfaces(&mut self, indexes: BTreeSet<u32>);

    /// See [`Rules::set_ipv6_only_interfaces`].
    fn set_ipv6_only_interfaces(&mut self, indexes: BTreeSet<u32>);

    /// # Errors
    /// See [`Rules::set_next_hops`] and [`handover::check_loose_tracking`].
    fn set_next_hops(&mut self, next_hops: &Arc<NextHops>) -> Result<(), Inactive>;

    fn traffic(&mut self) -> Traffic;

    /// See [`Job::Own`]. Completes after the last round.
    fn tickle_own(&self, ips: BTreeSet<IpAddr>) -> BoxFuture<'static, ()>;

    /// See [`liveness::link_replies`].
    fn probe_link(&self, probe: LinkProbe) -> BoxFuture<'static, Option<bool>>;
}

pub struct Linux {
    rules: Rules,
    tickler: Arc<Tickler>,
    meter: Arc<WorkMeter>,
    service: Option<SocketAddr>,
}

impl Linux {
    /// `service` is the cluster IP for [`handover::check`].
    ///
    /// # Errors
    /// A thread or a file descriptor cannot be created.
    pub fn start(service: Option<SocketAddr>, class: Option<&str>) -> io::Result<Self> {
        let meter = Arc::<WorkMeter>::default();
        Ok(Self {
            rules: Rules::of_class(class),
            tickler: Arc::new(Tickler::start(class, meter.clone())?),
            meter,
            service,
        })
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
        count: Count,
    ) -> BoxFuture<'static, Result<ConnectionCounts, Inactive>> {
        let (meter, tickler) = (self.meter.clone(), self.tickler.clone());
        let (sender, tickled) = oneshot::channel();
        let counts = unblock(move || {
            let mut deleted = Vec::new();
            let counts = handover::count_connections(&count, &meter, |ended| deleted.push(ended));
            if !deleted.is_empty() {
                tickler.send(Job::Deleted(deleted, sender));
            }
            counts
        });
        counts.then(|counts| tickled.map(|_| counts)).boxed()
    }

    fn work_done(&self) -> WorkDone {
        self.meter.read()
    }

    fn install(&mut self) -> Result<BTreeSet<IpAddr>, Inactive> {
        self.rules.install()
    }

    fn remove(&mut self) {
        self.rules.remove();
    }

    fn set_other_interfaces(&mut self, indexes: BTreeSet<u32>) {
        self.rules.set_other_interfaces(indexes);
    }

    fn set_ipv6_only_interfaces(&mut self, indexes: BTreeSet<u32>) {
        self.rules.set_ipv6_only_interfaces(indexes);
    }

    fn set_next_hops(&mut self, next_hops: &Arc<NextHops>) -> Result<(), Inactive> {
        // The sysctl can change at any time, and the speaker calls this method every second.
        handover::check_loose_tracking()?;
        self.rules.set_next_hops(next_hops)
    }

    fn traffic(&mut self) -> Traffic {
        self.rules.traffic()
    }

    fn tickle_own(&self, ips: BTreeSet<IpAddr>) -> BoxFuture<'static, ()> {
        let (sender, finished) = oneshot::channel();
        self.tickler.send(Job::Own(ips, sender));
        finished.map(drop).boxed()
    }

    fn probe_link(&self, probe: LinkProbe) -> BoxFuture<'static, Option<bool>> {
        liveness::link_replies(probe).boxed()
    }
}
