//! The health check of this node's own API server.
//!
//! The API server's `/readyz` decides. If it rejects the request, as with `--anonymous-auth=false` and no client certificate, the local
//! etcd member is checked instead, because a lost etcd is the usual reason why a running API server is not ready.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ferrolb_core::vip::Check;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

use crate::http::client as http_client;
use crate::tls::{Identity, client_config};

const TIMEOUT: Duration = Duration::from_secs(1);

/// Where kubeadm, k3s and RKE2 let etcd serve its health, depending on the cluster's IP family.
const ETCD: [SocketAddr; 2] = [
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 2381),
    SocketAddr::new(IpAddr::V6(Ipv6Addr::LOCALHOST), 2381),
];

/// For at most this long after its start, an API server replies 403 because it has not loaded its RBAC rules yet.
const LOADING_ROLES: Duration = Duration::from_secs(10);

/// How often the client certificate is read again. It appears during `kubeadm init`, and is renewed later.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// The result of a check, and what it is based on, for the log.
pub(super) type Verdict = (Check, String);

pub(super) struct HealthCheck {
    api_server: SocketAddr,
    etcd: [SocketAddr; 2],
    /// The timeout of each request.
    timeout: Duration,
    /// The certificate and its key.
    client_files: Option<[PathBuf; 2]>,
    anonymous: TlsConnector,
    /// The connector with the client certificate, or the reason why the certificate cannot be used, and when it was read.
    authenticated: Option<(Result<TlsConnector, String>, Instant)>,
    last_refused: Option<Instant>,
    /// The address at which etcd has replied before. From then on, a refused connection means that etcd has stopped.
    known_etcd: Option<SocketAddr>,
}

impl HealthCheck {
    pub(super) fn new(
        api_server: SocketAddr,
        client_files: Option<[PathBuf; 2]>,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            api_server,
            etcd: ETCD,
            timeout: TIMEOUT,
            client_files,
            anonymous: connector(None)?,
            authenticated: None,
            last_refused: None,
            known_etcd: None,
        })
    }

    pub(super) async fn check(&mut self) -> Verdict {
        let (tls, certificate_error) = self.tls();
        let url = format!("https://{}/readyz", self.api_server);
        let is_starting = self
            .last_refused
            .is_some_and(|at| at.elapsed() < LOADING_ROLES);
        match get(self.api_server, Some(&tls), "/readyz", self.timeout).await {
            Ok((200, _)) => (Check::Ready, format!("{url}: HTTP 200")),
            Ok((403, _)) if is_starting => {
                (Check::NotReady, format!("{url}: HTTP 403 after a restart"))
            }
            Ok((status @ (401 | 403), _)) => {
                let (check, etcd) = self.check_etcd().await;
                (
                    check,
                    format!("{url}: HTTP {status}{certificate_error}; {etcd}"),
                )
            }
            Ok((status, body)) => {
                let failed: Vec<&str> = body
                    .lines()
                    .filter(|line| line.starts_with("[-]"))
                    .take(5)
                    .collect();
                let reply = format!("{url}: HTTP {status} {}", failed.join(", "));
                (Check::NotReady, reply.trim_end().to_owned())
            }
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                self.last_refused = Some(Instant::now());
                (Check::Stopped, format!("{url}: {error}"))
            }
            Err(error) => (Check::NotReady, format!("{url}: {error}")),
        }
    }

    /// The connector to use, and a note for the log if a client certificate is configured but cannot be used.
    fn tls(&mut self) -> (TlsConnector, String) {
        let Some(files) = &self.client_files else {
            return (self.anonymous.clone(), String::new());
        };
        self.authenticated
            .take_if(|(_, at)| at.elapsed() >= RELOAD_INTERVAL);
        let read = || {
            (
                connector(Some(files)).map_err(|error| format!("{error:#}")),
                Instant::now(),
            )
        };
        match &self.authenticated.get_or_insert_with(read).0 {
            Ok(tls) => (tls.clone(), String::new()),
            Err(error) => (
                self.anonymous.clone(),
                format!(" (cannot use --client-cert: {error})"),
            ),
        }
    }

    /// Whether this node's etcd member has quorum.
    async fn check_etcd(&mut self) -> Verdict {
        for address in self.etcd {
            if self.known_etcd.is_some_and(|known| known != address) {
                continue;
            }
            let mut reply = get(address, None, "/readyz", self.timeout).await;
            if let Ok((404, _)) = reply {
                // etcd before 3.5.11 has no `/readyz`.
                reply = get(address, None, "/health", self.timeout).await;
            }
            let failure = match reply {
                // A process other than etcd listens on this port.
                Ok((404, _)) => continue,
                Ok((200, _)) => None,
                Ok((status, _)) => Some(format!("HTTP {status}")),
                Err(error) if error.kind() == ErrorKind::TimedOut => Some(error.to_string()),
                // etcd has never replied at this address. This includes a node without IPv6.
                Err(_) if self.known_etcd.is_none() => continue,
                Err(error) => Some(error.to_string()),
            };
            self.known_etcd = Some(address);
            return match failure {
                None => (Check::Ready, format!("etcd at {address} is healthy")),
                Some(failure) => (Check::NotReady, format!("etcd at {address}: {failure}")),
            };
        }
        (
            Check::Unknown,
            "no etcd replies on port 2381 of localhost".to_owned(),
        )
    }
}

fn connector(client_files: Option<&[PathBuf; 2]>) -> anyhow::Result<TlsConnector> {
    let mut config = kube::Config::new(http::Uri::default());
    // The connection does not leave this node, and carries no secret: a TLS client does not reveal its key.
    config.accept_invalid_certs = true;
    config.root_cert = Some(Vec::new());
    let read = |file: &PathBuf| std::fs::read(file).with_context(|| file.display().to_string());
    let identity = match client_files {
        Some([certificate, key]) => Some(Identity {
            certificate: read(certificate)?,
            key: read(key)?,
        }),
        None => None,
    };
    Ok(Arc::new(client_config(&config, identity.as_ref())?).into())
}

/// Returns the status and the body.
async fn get(
    address: SocketAddr,
    tls: Option<&TlsConnector>,
    path: &str,
    limit: Duration,
) -> io::Result<(u16, String)> {
    let reply = async {
        let stream = TcpStream::connect(address).await?;
        let Some(tls) = tls else {
            return http_client::request(stream, address, path).await;
        };
        let stream = tls.connect(address.ip().into(), stream).await?;
        http_client::request(stream, address, path).await
    };
    timeout(limit, reply).await?
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU16, Ordering::SeqCst};

    use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio::task::JoinHandle;
    use tokio_rustls::TlsAcceptor;
    use tokio_rustls::rustls::server::WebPkiClientVerifier;
    use tokio_rustls::rustls::{RootCertStore, ServerConfig};

    use super::*;

    /// Replies with one status to anonymous requests, and with 200 to a client with its own certificate.
    struct Server {
        address: SocketAddr,
        status: Arc<AtomicU16>,
        /// The certificate and its key.
        pem: String,
        task: JoinHandle<()>,
    }

    fn pem(label: &str, der: &[u8]) -> String {
        let base64 = serde_json::json!(k8s_openapi::ByteString(der.to_vec()));
        format!(
            "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
            base64.as_str().unwrap()
        )
    }

    /// Closes the connection without close_notify.
    async fn reply(mut stream: impl AsyncRead + AsyncWrite + Unpin, status: u16) {
        let _ = stream.read(&mut [0; 512]).await;
        let response =
            format!("HTTP/1.0 {status} X\r\nContent-Length: 25\r\n\r\n[+]ping ok\n[-]etcd failed");
        let _ = stream.write_all(response.as_bytes()).await;
        let _ = stream.flush().await;
    }

    impl Server {
        async fn start(address: SocketAddr, has_tls: bool, status: u16) -> Self {
            let key = rcgen::generate_simple_self_signed(["kubernetes".to_owned()]).unwrap();
            let pem = pem("CERTIFICATE", key.cert.der())
                + &pem("PRIVATE KEY", &key.signing_key.serialize_der());
            let mut roots = RootCertStore::empty();
            roots.add(key.cert.der().clone()).unwrap();
            let provider = crate::tls::provider();
            let clients =
                WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
            let config = ServerConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_client_cert_verifier(clients.allow_unauthenticated().build().unwrap())
                .with_single_cert(vec![key.cert.into()], key.signing_key.into());
            let tls = TlsAcceptor::from(Arc::new(config.unwrap()));
            let listener = TcpListener::bind(address).await.unwrap();
            let status = Arc::new(AtomicU16::new(status));
            let (address, anonymous) = (listener.local_addr().unwrap(), status.clone());
            let task = tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let status = anonymous.load(SeqCst);
                    if !has_tls {
                        reply(stream, status).await;
                    } else if let Ok(stream) = tls.accept(stream).await {
                        let is_known = stream.get_ref().1.peer_certificates().is_some();
                        reply(stream, if is_known { 200 } else { status }).await;
                    }
                }
            });
            Self {
                address,
                status,
                pem,
                task,
            }
        }

        async fn stop(self) {
            self.task.abort();
            let _ = self.task.await;
        }
    }

    const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

    /// A health check that is pointed at a port where no etcd listens.
    async fn without_etcd(api_server: &Server, certificate: Option<PathBuf>) -> HealthCheck {
        let unused = TcpListener::bind("127.0.0.2:0")
            .await
            .unwrap()
            .local_addr()
            .unwrap();
        let files = certificate.map(|file| [file.clone(), file]);
        HealthCheck {
            etcd: [unused; 2],
            // A busy machine must not turn a reply into a timeout.
            timeout: Duration::from_secs(600),
            ..HealthCheck::new(api_server.address, files).unwrap()
        }
    }

    #[tokio::test]
    async fn names_the_failed_check_and_distrusts_403_after_a_restart() {
        let server = Server::start(ANY_PORT, true, 200).await;
        let mut health = without_etcd(&server, None).await;
        assert_eq!(health.check().await.0, Check::Ready);
        server.status.store(500, SeqCst);
        let (check, detail) = health.check().await;
        assert_eq!(check, Check::NotReady);
        assert!(detail.ends_with("HTTP 500 [-]etcd failed"), "{detail}");
        server.status.store(403, SeqCst);
        assert_eq!(health.check().await.0, Check::Unknown);
        server.stop().await;
        assert_eq!(health.check().await.0, Check::Stopped);
        let _restarted = Server::start(health.api_server, true, 403).await;
        assert_eq!(health.check().await.0, Check::NotReady);
    }

    #[tokio::test]
    async fn etcd_decides_without_anonymous_access_also_after_it_has_stopped() {
        let server = Server::start(ANY_PORT, true, 401).await;
        let mut health = without_etcd(&server, None).await;
        assert_eq!(health.check().await.0, Check::Unknown);
        let etcd = Server::start(ANY_PORT, false, 200).await;
        health.etcd[1] = etcd.address;
        assert_eq!(health.check().await.0, Check::Ready);
        etcd.status.store(503, SeqCst);
        assert_eq!(health.check().await.0, Check::NotReady);
        etcd.stop().await;
        assert_eq!(health.check().await.0, Check::NotReady);
    }

    #[tokio::test]
    async fn uses_a_client_certificate_as_soon_as_it_exists() {
        let server = Server::start(ANY_PORT, true, 401).await;
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("client.pem");
        let mut health = without_etcd(&server, Some(file.clone())).await;
        let (check, detail) = health.check().await;
        assert_eq!(check, Check::Unknown);
        assert!(detail.contains("client.pem: No such file"), "{detail}");
        std::fs::write(file, &server.pem).unwrap();
        health.authenticated = None;
        assert_eq!(health.check().await.0, Check::Ready);
    }
}
