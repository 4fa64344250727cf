use std::net::Ipv4Addr;
use std::sync::mpsc::{self, Receiver, Sender};

use tokio::task::{JoinHandle, yield_now};

use super::*;

/// A lookup that has started. It blocks its thread until it gets a reply or is dropped.
struct Query {
    name: String,
    port: Sender<u16>,
}

impl Query {
    /// The callers get `port` as the port of the address, which tells the replies apart.
    fn reply(self, port: u16) {
        self.port.send(port).unwrap();
    }
}

/// A resolver whose queries the test replies to.
struct Fixture {
    lookup: Box<dyn Fn(&'static str) -> BoxFuture<'static, Addresses>>,
    queries: Receiver<Query>,
}

impl Fixture {
    fn new() -> Self {
        let (sender, queries) = mpsc::channel();
        let resolve = move |name: &str| {
            let (port, reply) = mpsc::channel();
            let name = name.to_owned();
            let _ = sender.send(Query { name, port });
            let port = reply.recv().map_err(io::Error::other)?;
            Ok(vec![(Ipv4Addr::LOCALHOST, port).into()])
        };
        let resolver = &*Box::leak(Box::new(Resolver::new(resolve)));
        Self {
            lookup: Box::new(move |name| resolver.lookup(name).boxed()),
            queries,
        }
    }

    /// Starts a caller, which returns the port of the reply.
    async fn call(&self, name: &'static str) -> JoinHandle<u16> {
        let addresses = (self.lookup)(name);
        let caller = tokio::spawn(async { addresses.await.unwrap()[0].port() });
        yield_now().await;
        caller
    }

    #[track_caller]
    fn expect_query(&self, name: &str) -> Query {
        // The timeout is real time, and only catches a hang.
        let query = self.queries.recv_timeout(Duration::from_secs(20)).unwrap();
        assert_eq!(query.name, name);
        query
    }

    #[track_caller]
    fn expect_no_query(&self) {
        let query = self.queries.recv_timeout(Duration::from_millis(200));
        assert_eq!(query.ok().map(|query| query.name), None);
    }
}

/// Tokio's paused clock does not advance by itself while a lookup blocks a thread.
async fn advance(seconds: u64) {
    for _ in 0..seconds {
        tokio::time::advance(Duration::from_secs(1)).await;
        yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_callers_share_a_lookup_whose_caller_has_given_up() {
    let dns = Fixture::new();
    dns.call("api").await.abort();
    let query = dns.expect_query("api");
    let callers = [dns.call("api").await, dns.call("api").await];
    advance(9).await;
    dns.expect_no_query();
    query.reply(1);
    for caller in callers {
        assert_eq!(caller.await.unwrap(), 1);
    }

    // A result is not cached.
    let caller = dns.call("api").await;
    dns.expect_query("api").reply(2);
    assert_eq!(caller.await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn silent_name_does_not_delay_another_name() {
    let dns = Fixture::new();
    dns.call("endpoint").await;
    let mut silent = vec![dns.expect_query("endpoint")];
    for port in [1, 2] {
        let caller = dns.call("api").await;
        dns.expect_query("api").reply(port);
        assert_eq!(caller.await.unwrap(), port);
        // However long the name stays silent, it gets only one more lookup.
        advance(60).await;
        if silent.len() == 1 {
            silent.push(dns.expect_query("endpoint"));
        }
        dns.expect_no_query();
    }
}

#[tokio::test(start_paused = true)]
async fn lookup_that_never_returns_is_followed_by_another() {
    let dns = Fixture::new();
    let callers = [dns.call("api").await, dns.call("api").await];
    let _silent = dns.expect_query("api");
    advance(10).await;
    let second = dns.expect_query("api");
    dns.expect_no_query();
    second.reply(2);
    for caller in callers {
        assert_eq!(caller.await.unwrap(), 2);
    }

    // Later callers do not wait for the silent lookup at all.
    let caller = dns.call("api").await;
    dns.expect_query("api").reply(3);
    assert_eq!(caller.await.unwrap(), 3);
}

#[tokio::test(start_paused = true)]
async fn slow_lookup_still_counts_after_another_has_started() {
    let dns = Fixture::new();
    let caller = dns.call("api").await;
    let slow = dns.expect_query("api");
    advance(10).await;
    let _second = dns.expect_query("api");
    slow.reply(1);
    assert_eq!(caller.await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn silent_name_server_holds_at_most_three_threads() {
    let dns = Fixture::new();
    dns.call("api").await;
    let _api = dns.expect_query("api");
    advance(5).await;
    dns.call("endpoint").await;
    let _endpoint = dns.expect_query("endpoint");
    advance(5).await;
    let _second = dns.expect_query("api");
    for name in ["api", "endpoint", "other"] {
        dns.call(name).await;
    }
    advance(60).await;
    dns.expect_no_query();
}
