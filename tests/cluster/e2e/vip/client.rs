//! A client of the API server. It opens a connection for each attempt, which kubectl and `kube` do not.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use serde_json::Value;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::lab;
use crate::latency::measured;

/// How long a client waits for a connection, and for each answer. On a busy machine, some take long.
static TIMEOUT: LazyLock<Duration> =
    LazyLock::new(|| Duration::from_secs(if measured().is_some() { 1 } else { 5 }));

static TLS: LazyLock<Arc<ClientConfig>> = LazyLock::new(|| {
    let certificate = lab::run_dir().join("ca.crt");
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(certificate).unwrap())
        .unwrap();
    let config = ClientConfig::builder_with_provider(ferrolb::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap();
    Arc::new(config.with_root_certificates(roots).with_no_client_auth())
});

pub(super) struct Connection(BufReader<StreamOwned<ClientConnection, TcpStream>>);

impl Connection {
    pub(super) fn open(server: Ipv4Addr) -> io::Result<Self> {
        let stream = connect(SocketAddr::from((server, 6443)))?;
        let tls = ClientConnection::new(TLS.clone(), std::net::IpAddr::from(server).into());
        let tls = tls.map_err(io::Error::other)?;
        Ok(Self(BufReader::new(StreamOwned::new(tls, stream))))
    }

    /// Returns the object in the answer.
    pub(super) fn send(&mut self, method: &str, path: &str, body: &str) -> io::Result<Value> {
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: lab\r\nAuthorization: Bearer admintoken\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        self.0.get_mut().write_all(request.as_bytes())?;
        let (mut status, mut length) = (String::new(), 0);
        self.0.read_line(&mut status)?;
        loop {
            let mut header = String::new();
            self.0.read_line(&mut header)?;
            match header.trim().split_once(": ") {
                Some(("Content-Length", value)) => length = value.parse().unwrap(),
                Some(_) => {}
                None => break,
            }
        }
        let mut body = vec![0; length];
        self.0.read_exact(&mut body)?;
        if !status.starts_with("HTTP/1.1 20") {
            return Err(io::Error::other(status));
        }
        Ok(serde_json::from_slice(&body)?)
    }
}

fn connect(server: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&server, *TIMEOUT)?;
    stream.set_read_timeout(Some(*TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Whether a new connection can write an object and read it.
pub(super) fn writes_and_reads(server: Ipv4Addr) -> bool {
    let path = "/api/v1/namespaces/default/configmaps";
    let attempt = || {
        let mut connection = Connection::open(server)?;
        let object = r#"{"metadata": {"generateName": "written-"}}"#;
        let written = connection.send("POST", path, object)?;
        let name = written["metadata"]["name"].as_str().unwrap_or_default();
        let read = connection.send("GET", &format!("{path}/{name}"), "")?;
        io::Result::Ok(read["metadata"]["uid"] == written["metadata"]["uid"])
    };
    attempt().unwrap_or(false)
}

/// Sends a request to a member of etcd.
pub(super) fn etcd(server: Ipv4Addr, path: &str, body: &str) -> io::Result<Value> {
    let mut stream = connect(SocketAddr::from((server, 2479)))?;
    let length = body.len();
    let request = format!("POST /v3/{path} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (_, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    Ok(serde_json::from_str(body)?)
}
