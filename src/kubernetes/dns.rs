//! Looks up the names of the API server, its proxy and the control plane endpoint.
//!
//! `getaddrinfo` blocks a thread of Tokio's pool and cannot be cancelled. While DNS is silent, every retry of a request would take another
//! thread, until BGP and the probes have none. So only one lookup runs at a time, and all callers that wait for its name share its result.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

/// The addresses of a host, with the port 0.
type Addresses = Result<Vec<SocketAddr>, Arc<io::Error>>;

struct Lookup {
    name: String,
    ended_at: Instant,
    addresses: Addresses,
}

struct Resolver {
    /// The running lookup holds this lock until it ends, also if its caller has given up.
    last: Mutex<Option<Lookup>>,
    resolve: fn(&str) -> io::Result<Vec<SocketAddr>>,
}

static SYSTEM: Resolver = Resolver {
    last: Mutex::const_new(None),
    resolve: |name| Ok((name, 0).to_socket_addrs()?.collect()),
};

/// `host` is a name or an IP. An IPv6 address may have the brackets that it has in a URL.
pub(super) async fn lookup(host: &str) -> Addresses {
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => Ok(vec![SocketAddr::new(ip, 0)]),
        Err(_) => SYSTEM.lookup(host).await,
    }
}

impl Resolver {
    async fn lookup(&'static self, name: &str) -> Addresses {
        let requested_at = Instant::now();
        let mut last = self.last.lock().await;
        if let Some(last) = &*last
            && last.name == name
            && last.ended_at > requested_at
        {
            return last.addresses.clone();
        }
        let name = name.to_owned();
        let resolve = move || {
            let addresses = (self.resolve)(&name).map_err(Arc::new);
            *last = Some(Lookup {
                name,
                ended_at: Instant::now(),
                addresses: addresses.clone(),
            });
            addresses
        };
        spawn_blocking(resolve).await.map_err(io::Error::from)?
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::atomic::{AtomicU16, Ordering};

    use futures::FutureExt as _;
    use futures::future::join_all;

    use super::*;

    static LOOKUPS: AtomicU16 = AtomicU16::new(0);

    /// The name server is silent while the test holds this lock.
    static SILENCE: Mutex<()> = Mutex::const_new(());

    /// Returns the number of the lookup as the port.
    static SLOW: Resolver = Resolver {
        last: Mutex::const_new(None),
        resolve: |_| {
            let number = LOOKUPS.fetch_add(1, Ordering::SeqCst) + 1;
            drop(SILENCE.blocking_lock());
            Ok(vec![(Ipv4Addr::LOCALHOST, number).into()])
        },
    };

    #[tokio::test]
    async fn waiting_callers_share_a_lookup_whose_caller_has_given_up() {
        let number = |name| SLOW.lookup(name).map(|found| found.unwrap()[0].port());
        let silence = SILENCE.lock().await;
        for name in ["api", "api", "other"] {
            assert_eq!(number(name).now_or_never(), None);
        }
        let mut waiting = join_all(["api", "api", "other"].map(number));
        assert_eq!((&mut waiting).now_or_never(), None);
        drop(silence);
        assert_eq!(waiting.await, [1, 1, 2]);
        // A result is not cached.
        assert_eq!(number("other").await, 3);
    }
}
