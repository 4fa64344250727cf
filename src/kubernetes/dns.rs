//! Looks up the names of the API server, its proxy and the control plane endpoint.
//!
//! `getaddrinfo` blocks a thread of Tokio's pool and cannot be cancelled. While DNS is silent, every retry of a request would take another
//! thread, until BGP and the probes have none. So all callers that wait for a name share one lookup. A second lookup starts only if the
//! first is slow, because the first may never return: glibc's DNS over TCP has no timeout once it is connected.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::{BoxFuture, Shared};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::task::{AbortHandle, spawn_blocking};
use tokio::time::{Instant, sleep};

/// A component looks up two names: that of the API server or its proxy, and that of the control plane endpoint. One of them can have a
/// second lookup. `process::runtime` has a thread for each lookup.
const MAX_LOOKUPS: usize = 3;

/// A lookup that has taken this long is slow. By default, glibc gives up on a silent name server after two attempts of 5 s.
const SLOW: Duration = Duration::from_secs(10);

/// How often a waiting caller checks whether it may start a lookup.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The addresses of a host, with the port 0.
type Addresses = Result<Vec<SocketAddr>, Arc<io::Error>>;

type SharedAddresses = Shared<BoxFuture<'static, Addresses>>;

struct Lookup {
    name: String,
    started_at: Instant,
    /// Tells whether the lookup has ended, also if all its callers have given up.
    task: AbortHandle,
    addresses: SharedAddresses,
}

struct Resolver<F = fn(&str) -> io::Result<Vec<SocketAddr>>> {
    running: Mutex<Vec<Lookup>>,
    resolve: F,
}

static SYSTEM: Resolver = Resolver::new(|name| Ok((name, 0).to_socket_addrs()?.collect()));

/// `host` is a name or an IP. An IPv6 address may have the brackets that it has in a URL.
pub(super) async fn lookup(host: &str) -> Addresses {
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => Ok(vec![SocketAddr::new(ip, 0)]),
        Err(_) => SYSTEM.lookup(host).await,
    }
}

impl<F: Fn(&str) -> io::Result<Vec<SocketAddr>> + Sync> Resolver<F> {
    const fn new(resolve: F) -> Self {
        Self {
            running: Mutex::new(Vec::new()),
            resolve,
        }
    }

    /// Returns the result of the first lookup of this name that ends.
    async fn lookup(&'static self, name: &str) -> Addresses {
        loop {
            let mut lookups = self.start_or_share(name);
            tokio::select! {
                biased;
                Some(addresses) = lookups.next() => return addresses,
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    /// Starts a lookup if the limits allow it, and returns all running lookups of this name.
    fn start_or_share(&'static self, name: &str) -> FuturesUnordered<SharedAddresses> {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        running.retain(|lookup| !lookup.task.is_finished());
        let has_name = |lookup: &&Lookup| lookup.name == name;
        let is_needed = match running.iter().filter(has_name).collect::<Vec<_>>()[..] {
            [] => true,
            [only] => only.started_at.elapsed() >= SLOW,
            // A third lookup would leave none for the other name.
            _ => false,
        };
        if is_needed && running.len() < MAX_LOOKUPS {
            running.push(self.start(name));
        }
        running
            .iter()
            .filter(has_name)
            .map(|lookup| lookup.addresses.clone())
            .collect()
    }

    fn start(&'static self, name: &str) -> Lookup {
        let host = name.to_owned();
        let task = spawn_blocking(move || (self.resolve)(&host));
        Lookup {
            name: name.to_owned(),
            started_at: Instant::now(),
            task: task.abort_handle(),
            addresses: task
                .map(|ended| ended.map_err(io::Error::from)?.map_err(Arc::new))
                .boxed()
                .shared(),
        }
    }
}

#[cfg(test)]
mod tests;
