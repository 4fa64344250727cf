use std::io::Read as _;

use http::header::CONTENT_ENCODING;

use super::*;
use crate::kubernetes::fake::{self, Answer};
use crate::test_log::Log;

const CONFIG_MAPS: &str = "/api/v1/namespaces/lb/configmaps";

#[tokio::test]
async fn lists_without_pages_are_compressed() {
    let http = tower::service_fn(async |request: Request<Body>| {
        let accepts_gzip = request.headers().contains_key(ACCEPT_ENCODING);
        let mut response = Response::builder();
        let mut body = format!("gzip: {accepts_gzip}").into_bytes();
        if accepts_gzip {
            response = response.header(CONTENT_ENCODING, "gzip");
            let plain = std::mem::take(&mut body);
            flate2::read::GzEncoder::new(&*plain, flate2::Compression::fast())
                .read_to_end(&mut body)?;
        }
        let body = Full::<Bytes>::from(body).map_err(BoxError::from);
        Ok::<_, BoxError>(response.body(body)?)
    });
    let server = Server::fake(fake::http(http), "lb", Caller::Component);
    for (path, expected) in [
        ("/api/v1/pods?resourceVersion=0", "gzip: true"),
        ("/api/v1/pods?limit=500", "gzip: false"),
        ("/api/v1/pods?watch=true", "gzip: false"),
    ] {
        let request = Request::get(path).body(Vec::new()).unwrap();
        assert_eq!(server.client.request_text(request).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn failure_of_the_failover_connection_does_not_affect_other_tasks() {
    // A port that is bound, but refuses connections.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = format!("http://{}", socket.local_addr().unwrap());
    let config = json!({
        "current-context": "a",
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        "clusters": [{"name": "a", "cluster": {"server": address}}],
        "users": [{"name": "a", "user": {}}],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, config.to_string()).unwrap();
    let credentials = Credentials::Kubeconfig {
        path: Some(file.path()),
        context: None,
    };
    let (server, _) = Server::new(credentials, None, Caller::Component)
        .await
        .unwrap();
    let connected = State::Connected(Instant::now());
    *server.link.state() = connected;
    let log = Log::default();

    let failover = server.for_failover().client;
    failover.apiserver_version().await.unwrap_err();
    assert_eq!(*server.link.state(), connected);
    assert_eq!(log.take_names(), [""; 0]);

    server.client.apiserver_version().await.unwrap_err();
    assert_eq!(*server.link.state(), State::Unreachable);
    assert_eq!(log.take_names(), ["apiRequest"]);
}

#[tokio::test]
async fn token_counts_as_rejected_only_after_several_rejections_in_a_row() {
    use ApiAccess::{TokenRejected, Working};

    let steps = [
        (401, Working),
        (404, Working),
        (401, Working),
        (401, Working),
        (401, TokenRejected),
        (503, TokenRejected),
        (403, Working),
    ];
    let (server, _) = fake::server(move |number, _| fake::status(steps[number].0, "error"));
    let log = Log::default();
    for (_, expected) in steps {
        server.client.apiserver_version().await.unwrap_err();
        assert_eq!(server.access(), expected);
    }
    assert_eq!(log.take_names(), ["authenticate", "connected"]);
}

/// A connection that has just been established. The API server denies the first `denials` requests after a second, and accepts the others.
fn starting_server(caller: Caller, code: u16, denials: usize) -> Server {
    let requests = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let http = tower::service_fn(move |_: Request<Body>| {
        fake::respond(match requests.fetch_add(1, Ordering::Relaxed) < denials {
            true => Answer::Late(Duration::from_secs(1), Box::new(fake::status(code, "no"))),
            false => Answer::Json(200, json!({})),
        })
    });
    let server = Server::fake(fake::http(http), "lb", caller);
    *server.link.state() = State::Connected(Instant::now());
    server
}

async fn get(server: &Server) -> kube::Result<String> {
    let request = Request::get("/api/v1/namespaces/lb/secrets/a").body(Vec::new());
    server.client.request_text(request.unwrap()).await
}

async fn is_denied_for_good(server: &Server) -> bool {
    server.is_forbidden(&get(server).await.unwrap_err())
}

#[tokio::test(start_paused = true)]
async fn only_a_command_takes_a_rejected_token_as_final() {
    for (caller, is_accepted) in [(Caller::Component, true), (Caller::Command, false)] {
        let server = starting_server(caller, 401, 20);
        let result = server.ask("get secrets", || get(&server)).await;
        assert_eq!(result.is_ok(), is_accepted, "{caller:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn component_takes_only_an_open_watch_of_its_configuration_as_a_proof_of_rbac() {
    for (url, is_proof) in [
        (CONFIG_MAPS, true),
        (
            "/apis/metallb.io/v1beta1/namespaces/lb/ipaddresspools",
            true,
        ),
        ("/api/v1/namespaces/kube-public/configmaps", false),
        (
            "/apis/discovery.k8s.io/v1/namespaces/lb/endpointslices",
            false,
        ),
        ("/api/v1/services", false),
    ] {
        let server = starting_server(Caller::Component, 403, 2);
        let watch = server.observe_watch(url);
        assert_eq!(is_denied_for_good(&server).await, is_proof, "{url}");
        drop(watch);
        assert!(!is_denied_for_good(&server).await, "{url}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_command_takes_a_list_as_a_proof_of_rbac() {
    for (caller, is_final) in [(Caller::Component, false), (Caller::Command, true)] {
        let server = starting_server(caller, 403, 1);
        server.observe_list();
        assert_eq!(is_denied_for_good(&server).await, is_final, "{caller:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn failed_request_ends_only_the_proof_of_a_command() {
    for (caller, is_final) in [(Caller::Component, true), (Caller::Command, false)] {
        let server = starting_server(caller, 403, 1);
        server.observe_list();
        let _watch = server.observe_watch(CONFIG_MAPS);
        server.link.observe(Some(&"stream reset".into()));
        assert_eq!(is_denied_for_good(&server).await, is_final, "{caller:?}");
    }
}

/// Watches and the Lease judge their errors with `is_forbidden` too.
#[tokio::test(start_paused = true)]
async fn denial_that_the_proof_has_overtaken_is_not_final() {
    for (caller, is_final) in [(Caller::Component, false), (Caller::Command, true)] {
        let server = starting_server(caller, 403, 2);
        let (overtaken, _watch) = tokio::join!(get(&server), async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            server.observe_list();
            server.observe_watch(CONFIG_MAPS)
        });
        assert_eq!(server.is_forbidden(&overtaken.unwrap_err()), is_final);
        assert!(is_denied_for_good(&server).await);
    }
}

#[tokio::test(start_paused = true)]
async fn denial_is_final_without_a_proof_once_the_rules_had_time_to_load() {
    let server = starting_server(Caller::Component, 403, usize::MAX);
    let start = Instant::now();
    let error = server.ask("get secrets", || get(&server)).await;
    assert_eq!(describe(&error.unwrap_err()), "no (HTTP 403)");
    assert!((rbac::LOADING_TIME..2 * rbac::LOADING_TIME).contains(&start.elapsed()));
}
