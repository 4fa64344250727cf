//! An HTTP client for single pages: the metrics of a pod, and the health of an API server or of etcd.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use http::header::{CONNECTION, HOST};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

const MAX_BODY: usize = 64 << 20;

pub(crate) async fn get(address: SocketAddr, path: &str) -> io::Result<String> {
    let stream = TcpStream::connect(address).await?;
    match request(stream, address, path).await? {
        (200, body) => Ok(body),
        (status, _) => Err(io::Error::other(format!("status {status}"))),
    }
}

/// Returns the status and the body. Cancel safe: no task outlives the call.
pub(crate) async fn request(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    host: SocketAddr,
    path: &str,
) -> io::Result<(u16, String)> {
    let request = http::Request::get(path)
        .header(HOST, host.to_string())
        .header(CONNECTION, "close")
        .body(Empty::<Bytes>::new())
        .map_err(io::Error::other)?;
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(io::Error::other)?;
    let exchange = async move {
        let response = sender
            .send_request(request)
            .await
            .map_err(io::Error::other)?;
        let status = response.status().as_u16();
        let body = Limited::new(response.into_body(), MAX_BODY).collect().await;
        let body = body.map_err(io::Error::other)?.to_bytes();
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    };
    // The connection closes when the exchange is done, and the exchange also receives the connection's errors.
    let (reply, _) = tokio::join!(exchange, connection);
    reply
}
