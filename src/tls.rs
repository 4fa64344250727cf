//! The TLS configuration of a client of an API server, for the Kubernetes client and for the health check of `ferrolb vip`.

use std::sync::Arc;

use anyhow::{Context as _, ensure};
use kube::client::ConfigExt as _;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};

/// A client certificate and its private key, both as PEM.
pub(crate) struct Identity {
    pub(crate) certificate: Vec<u8>,
    pub(crate) key: Vec<u8>,
}

/// Verifies the server as `config` specifies, and presents `identity` instead of the credentials in `config`.
///
/// kube would pass the client certificate to rustls' parser, which rejects X.509 v1. MicroK8s and OpenSSL 3.0 issue such certificates,
/// and the API server accepts them.
pub(crate) fn client_config(
    config: &kube::Config,
    identity: Option<&Identity>,
) -> anyhow::Result<ClientConfig> {
    let mut anonymous = config.clone();
    anonymous.auth_info = kube::config::AuthInfo::default();
    let mut tls = anonymous.rustls_client_config().or_else(|error| {
        if anonymous.root_cert.is_some() {
            return Err(error);
        }
        // The system has no CA store, as in FerroLB's images. As in Go, that matters only when a certificate has to be verified.
        anonymous.root_cert = Some(Vec::new());
        anonymous.rustls_client_config()
    })?;
    let Some(identity) = identity else {
        return Ok(tls);
    };
    let chain = certificates(&identity.certificate).context("the client certificate is not PEM")?;
    let key = PrivateKeyDer::from_pem_slice(&identity.key)
        .ok()
        .context("the client key is not PEM, or is encrypted")?;
    let key = tls
        .crypto_provider()
        .key_provider
        .load_private_key(key)
        .ok()
        .context("the client key is not RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519")?;
    // `CertifiedKey::keys_match` would parse the certificate, too. A certificate of any version contains its public key as DER.
    let is_certified = key.public_key().is_none_or(|public_key| {
        chain[0]
            .windows(public_key.len())
            .any(|part| *part == *public_key)
    });
    ensure!(
        is_certified,
        "the client key does not belong to the client certificate"
    );
    let certified = CertifiedKey::new(chain, key);
    tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certified));
    Ok(tls)
}

/// The certificates in PEM text, or `None` if it is invalid or has none.
pub(crate) fn certificates(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_slice_iter(pem)
        .collect::<Result<Vec<_>, _>>()
        .ok()
        .filter(|certificates| !certificates.is_empty())
}

/// The cryptography of all TLS connections.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but kube and memberlist use it, and a second library would enlarge each pod"
)]
pub fn provider() -> std::sync::Arc<tokio_rustls::rustls::crypto::CryptoProvider> {
    tokio_rustls::rustls::crypto::ring::default_provider().into()
}
