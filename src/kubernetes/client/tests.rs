use std::io::Read as _;

use http::header::CONTENT_ENCODING;

use super::*;
use crate::kubernetes::fake;
use crate::test_log::Log;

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
    let server = Server::fake(fake::http(http), "lb");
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
    let (server, _) = Server::new(credentials, None).await.unwrap();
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
