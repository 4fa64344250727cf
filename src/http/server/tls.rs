//! Lets the server speak HTTPS on the same port as HTTP.

use std::sync::Arc;

use rcgen::{CertifiedKey, generate_simple_self_signed};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

/// The type of TLS handshake records. No HTTP request starts with it.
const HANDSHAKE: u8 = 22;

/// Accepts connections with a self-signed certificate, which MetalLB's ServiceMonitors do not verify.
pub(super) fn tls_acceptor() -> anyhow::Result<TlsAcceptor> {
    let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["ferrolb".to_owned()])?;
    let config = ServerConfig::builder_with_provider(crate::tls::provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![cert.into()], signing_key.into())?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

pub(super) async fn is_tls(stream: &TcpStream) -> std::io::Result<bool> {
    let mut first = [0];
    Ok(stream.peek(&mut first).await? == 1 && first[0] == HANDSHAKE)
}
