//! The speaker's view of netfilter, which the simulation replaces.

use std::net::SocketAddr;
use std::sync::Arc;

use ferrolb_core::handover::{ConnectionCounts, Count, Inactive, NextHops, Traffic};
use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::net::handover::{self, Rules};

/// The kernel of this node. The methods of [`Rules`] block for a millisecond or so; reading conntrack can take seconds.
pub trait Netfilter: Send {
    /// See [`handover::check`].
    fn check(&self) -> BoxFuture<'static, Result<(), Inactive>>;

    /// See [`handover::count_connections`].
    fn count_connections(
        &self,
        count: Count,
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
    pub fn new(service: Option<SocketAddr>, class: Option<&str>) -> Self {
        Self {
            rules: Rules::of_class(class),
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
        count: Count,
    ) -> BoxFuture<'static, Result<ConnectionCounts, Inactive>> {
        unblock(move || handover::count_connections(&count)).boxed()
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
