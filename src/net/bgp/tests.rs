//! Real sockets on the loopback interface.

use std::future::Future;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ferrolb_protocols::bgp::wire::{
    Capabilities, Context, Family, Message, Open, RouteRefresh, decode, frame, keepalive,
};
use ferrolb_protocols::bgp::{Families, Origin, Password};
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::connect::{connect, set_md5_password};
use super::*;

/// What a [`Router`] accepts.
const IPV4: Families = Families {
    ipv4: true,
    ipv6: false,
};

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    let timeout = Duration::from_secs(30);
    tokio::time::timeout(timeout, future)
        .await
        .expect("timeout")
}

struct Router(TcpListener);

struct Connection {
    stream: TcpStream,
    source: IpAddr,
    received: Vec<u8>,
}

impl Router {
    async fn new() -> Self {
        Self(TcpListener::bind((LOOPBACK, 0)).await.unwrap())
    }

    fn params(&self) -> Params {
        Params {
            my_asn: 64512,
            peer_asn: 64513,
            peer_address: LOOPBACK,
            peer_port: self.0.local_addr().unwrap().port(),
            source_address: None,
            interface: None,
            vrf: None,
            hold_time: Duration::from_secs(90),
            keepalive_time: Duration::from_secs(30),
            connect_time: None,
            is_dual_stack: true,
            router_id: Some(Ipv4Addr::new(10, 0, 0, 7)),
            fallback_router_id: Ipv4Addr::new(1, 2, 3, 4),
            password: Password::default(),
            ebgp_multihop: false,
            ttl_security: None,
            graceful_restart: None,
            graceful_shutdown: None,
        }
    }

    async fn accept(&self) -> Connection {
        let (stream, source) = in_time(self.0.accept()).await.unwrap();
        Connection {
            stream,
            source: source.ip(),
            received: Vec::new(),
        }
    }

    async fn establish(&self) -> Connection {
        let mut connection = self.accept().await;
        assert!(matches!(connection.next().await, Some(Message::Open(_))));
        let open = Open::new(
            64513,
            90,
            Ipv4Addr::new(10, 0, 0, 1),
            Capabilities::default(),
        );
        connection
            .send(&[open.encode(), keepalive()].concat())
            .await;
        assert_eq!(connection.next().await, Some(Message::Keepalive));
        connection
    }
}

impl Connection {
    async fn send(&mut self, octets: &[u8]) {
        in_time(self.stream.write_all(octets)).await.unwrap();
    }

    /// `None`: the connection is closed.
    async fn next(&mut self) -> Option<Message> {
        let context = Context::default();
        loop {
            if let Some(length) = frame(&self.received).unwrap() {
                let message: Vec<u8> = self.received.drain(..length).collect();
                return Some(decode(&message, &context).unwrap());
            }
            match in_time(self.stream.read_buf(&mut self.received)).await {
                Ok(1..) => {}
                _ => return None,
            }
        }
    }

    /// Waits for the end of the connection, and returns the last NOTIFICATION.
    async fn notification(&mut self) -> Option<String> {
        let mut notification = None;
        while let Some(message) = self.next().await {
            if let Message::Notification(received) = message {
                notification = Some(received.to_string());
            }
        }
        notification
    }
}

fn start() -> (Bgp, mpsc::UnboundedReceiver<Report>) {
    let (sender, reports) = mpsc::unbounded_channel();
    (Bgp::start(sender, watch::channel(()).1), reports)
}

fn route(number: u32) -> Command {
    let attributes = Attributes {
        origin: Origin::Incomplete,
        local_pref: 0,
        communities: Box::new([number % 1000]),
        large_communities: Box::default(),
        prepend: 0,
        bandwidth: 0,
    };
    let prefix = IpAddr::V4(Ipv4Addr::from_bits(0x0a00_0000 + number)).into();
    Command::SetRoute(prefix, Some(Arc::new(attributes)))
}

async fn report(reports: &mut mpsc::UnboundedReceiver<Report>, expected: Report) {
    while in_time(reports.recv()).await.unwrap() != expected {}
}

async fn advertised(bgp: &Bgp, count: usize) {
    in_time(async {
        while bgp
            .metrics()
            .peers()
            .values()
            .any(|peer| peer.advertised != count)
        {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn advertises_routes_until_shutdown() {
    let router = Router::new().await;
    let (bgp, mut reports) = start();
    for number in 0..10_000 {
        bgp.send(route(number));
    }
    let params = Arc::new(router.params());
    bgp.send(Command::SetPeer(PeerId(1), params.clone()));
    let mut connection = router.establish().await;
    report(&mut reports, Report::Up(PeerId(1), IPV4)).await;
    advertised(&bgp, 10_000).await;
    bgp.send(route(20_000));
    advertised(&bgp, 10_001).await;
    let metrics = bgp.metrics();
    assert!(metrics.peers()[&params.key()].up);
    let shutdown = tokio::spawn(bgp.shutdown());
    let cease = connection.notification().await;
    assert_eq!(cease.as_deref(), Some("Cease/Administrative Shutdown"));
    drop(connection);
    in_time(shutdown).await.unwrap();
    let error = ferrolb_protocols::bgp::SessionError {
        source: Some(Ipv4Addr::LOCALHOST.into()),
        .."shutting down".into()
    };
    let down = Report::Down(PeerId(1), error);
    report(&mut reports, down).await;
    assert!(!metrics.peers()[&params.key()].up);
}

#[test]
fn sends_keepalives_while_the_blocking_pool_is_busy() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(1)
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let router = Router::new().await;
        let (sender, mut reports) = mpsc::unbounded_channel();
        let (interfaces, changes) = watch::channel(());
        let bgp = Bgp::start(sender, changes);
        let params = Params {
            keepalive_time: Duration::from_secs(1),
            ..router.params()
        };
        bgp.send(Command::SetPeer(PeerId(1), Arc::new(params)));
        let mut connection = router.establish().await;
        report(&mut reports, Report::Up(PeerId(1), IPV4)).await;

        let (_blocker, blocked) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || blocked.recv());
        interfaces.send_replace(());
        for _ in 0..2 {
            while connection.next().await.unwrap() != Message::Keepalive {}
        }
    });
}

#[tokio::test]
async fn peers_get_their_own_routes() {
    let (bgp, _reports) = start();
    let (first, second) = (Router::new().await, Router::new().await);
    let Command::SetRoute(prefix, Some(attributes)) = route(1) else {
        panic!("a route");
    };
    let only = |peer: PeerId| {
        let by_peer = BTreeMap::from([(peer, attributes.clone())]);
        Command::SetRouteByPeer(prefix, Arc::new(by_peer))
    };
    // The route comes before its peer.
    bgp.send(only(PeerId(1)));
    bgp.send(Command::SetPeer(PeerId(1), Arc::new(first.params())));
    bgp.send(Command::SetPeer(PeerId(2), Arc::new(second.params())));
    let _connections = tokio::join!(first.establish(), second.establish());
    let names = [first.params().key(), second.params().key()];
    let have = async |expected: [usize; 2]| {
        in_time(async {
            while names
                .each_ref()
                .map(|name| bgp.metrics().peers()[name].advertised)
                != expected
            {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        })
        .await;
    };
    have([1, 0]).await;
    bgp.send(only(PeerId(2)));
    have([0, 1]).await;
    bgp.send(route(1));
    have([1, 1]).await;
    bgp.send(Command::SetRoute(prefix, None));
    have([0, 0]).await;
}

#[tokio::test]
async fn reports_closed_after_the_peer_has_read_the_notification() {
    let router = Router::new().await;
    let (bgp, mut reports) = start();
    let mut params = router.params();
    bgp.send(Command::SetPeer(PeerId(1), Arc::new(params.clone())));
    for (change, cease) in [
        (true, "Cease/Other Configuration Change"),
        (false, "Cease/Peer De-configured"),
    ] {
        let mut connection = router.establish().await;
        report(&mut reports, Report::Up(PeerId(1), IPV4)).await;
        params.hold_time = Duration::from_secs(60);
        bgp.send(if change {
            Command::SetPeer(PeerId(1), Arc::new(params.clone()))
        } else {
            Command::RemovePeer(PeerId(1))
        });
        assert_eq!(connection.notification().await.as_deref(), Some(cease));
        while let Ok(report) = reports.try_recv() {
            assert_ne!(report, Report::Closed(PeerId(1)));
        }
        drop(connection);
        report(&mut reports, Report::Closed(PeerId(1))).await;
    }
    assert!(bgp.metrics().peers().is_empty());
}

#[tokio::test]
async fn bfd_failure_closes_the_connection() {
    let router = Router::new().await;
    let (bgp, mut reports) = start();
    bgp.send(Command::SetPeer(PeerId(1), Arc::new(router.params())));
    let mut connection = router.establish().await;
    report(&mut reports, Report::Up(PeerId(1), IPV4)).await;
    bgp.send(Command::BfdDown(PeerId(1)));
    assert_eq!(connection.notification().await, None);
    router.establish().await;
    report(&mut reports, Report::Up(PeerId(1), IPV4)).await;
}

/// This test runs on one thread, so a peer that occupies it would delay the others.
#[tokio::test]
async fn flood_from_one_peer_does_not_block_others() {
    let (flooding, router) = (Router::new().await, Router::new().await);
    let (bgp, mut reports) = start();
    for number in 0..10_000 {
        bgp.send(route(number));
    }
    bgp.send(Command::SetPeer(PeerId(1), Arc::new(flooding.params())));
    let connection = flooding.establish().await;
    let refresh = RouteRefresh {
        family: Family::IPV4_UNICAST,
        subtype: RouteRefresh::REQUEST,
    };
    let requests = refresh.encode().repeat(10_000);
    let mut writer = connection.stream.into_std().unwrap();
    writer.set_nonblocking(false).unwrap();
    let mut reader = writer.try_clone().unwrap();
    // The flood has begun before the other session starts, and never ends.
    writer.write_all(&refresh.encode()).unwrap();
    std::thread::spawn(move || while writer.write_all(&requests).is_ok() {});
    std::thread::spawn(move || {
        let mut buffer = vec![0; 65536];
        while reader.read(&mut buffer).is_ok_and(|count| count > 0) {}
    });
    bgp.send(Command::SetPeer(PeerId(2), Arc::new(router.params())));
    let _connection = router.establish().await;
    report(&mut reports, Report::Up(PeerId(2), IPV4)).await;
}

#[tokio::test]
async fn reports_why_connecting_fails() {
    let router = Router::new().await;
    let error = async |change: fn(&mut Params)| {
        let mut params = router.params();
        change(&mut params);
        format!(
            "{:#}",
            connect(&params, params.peer_address).await.unwrap_err()
        )
    };
    let address = |text: &str| Some(text.parse::<IpAddr>().unwrap());
    for (error, expected) in [
        (
            error(|params| params.source_address = "192.0.2.77".parse().ok()).await,
            "cannot use source-address 192.0.2.77",
        ),
        (
            error(|params| params.source_address = "::1".parse().ok()).await,
            "another address family",
        ),
        (
            error(|params| params.peer_address = "fe80::1".parse().unwrap()).await,
            "needs an interface",
        ),
        (
            error(|params| params.password = Password("x".repeat(81).into())).await,
            "password has 81 bytes",
        ),
        (error(|params| params.peer_port = 1).await, "refused"),
    ] {
        assert!(error.contains(expected), "{error}");
    }
    let mut params = router.params();
    params.source_address = address("127.0.0.9");
    let (connected, connection) =
        tokio::join!(connect(&params, params.peer_address), router.accept());
    assert_eq!(Some(connected.unwrap().1.address), params.source_address);
    assert_eq!(Some(connection.source), params.source_address);
}

async fn connects(params: &Params) -> bool {
    tokio::time::timeout(
        Duration::from_millis(700),
        connect(params, params.peer_address),
    )
    .await
    .is_ok_and(|connected| connected.is_ok())
}

#[tokio::test]
async fn md5_needs_the_right_password() {
    let router = Router::new().await;
    let any = SocketAddr::new(LOOPBACK, 0);
    let listener = socket2::Socket::from(router.0.into_std().unwrap());
    set_md5_password(&listener, any, b"right").unwrap();
    let router = Router(TcpListener::from_std(listener.into()).unwrap());
    let mut params = router.params();
    assert!(!connects(&params).await);
    params.password = Password("wrong".into());
    assert!(!connects(&params).await);
    params.password = Password("right".into());
    assert!(connects(&params).await);
}

#[tokio::test]
async fn ttl_security_limits_the_distance() {
    let router = Router::new().await;
    let mut params = router.params();
    // As if the router were two hops away.
    SockRef::from(&router.0).set_ttl_v4(254).unwrap();
    for (hops, expected) in [(1, false), (2, true)] {
        params.ttl_security = Some(hops);
        assert_eq!(connects(&params).await, expected, "{hops}");
    }
    for (multihop, ttl) in [(false, 64), (true, 255)] {
        params.ttl_security = None;
        params.ebgp_multihop = multihop;
        let (stream, _) = connect(&params, params.peer_address).await.unwrap();
        assert_eq!(SockRef::from(&stream).ttl_v4().unwrap(), ttl);
    }
}

#[test]
fn knows_whether_a_router_gets_both_address_families() {
    let metrics = Metrics::default();
    let session = |id, router: u8, ipv4, ipv6| {
        let families = Families { ipv4, ipv6 };
        let router = Some((Ipv4Addr::new(10, 0, 0, router), families));
        let state = PeerState {
            router,
            key: "192.0.2.1:179".into(),
            stats: Stats::default(),
        };
        lock(&metrics.peers).insert(PeerId(id), state);
        metrics.has_both_families(PeerId(id))
    };
    assert!(!session(1, 1, true, false));
    assert!(!session(2, 2, false, true));
    assert!(session(3, 1, false, true));
    assert!(metrics.has_both_families(PeerId(1)));
}
