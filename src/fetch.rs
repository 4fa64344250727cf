//! Reads the pages that controllers, speakers and API servers serve.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

const MAX_BODY: u64 = 64 << 20;

pub(crate) async fn get(address: SocketAddr, path: &str) -> io::Result<String> {
    let stream = TcpStream::connect(address).await?;
    match request(stream, address, path).await? {
        (200, body) => Ok(body),
        (status, _) => Err(io::Error::other(format!("status {status}"))),
    }
}

/// Returns the status and the body.
pub(crate) async fn request(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    host: SocketAddr,
    path: &str,
) -> io::Result<(u16, String)> {
    // HTTP 1.0: the answer has no chunks and ends with the connection.
    let request = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    match stream.take(MAX_BODY).read_to_string(&mut response).await {
        // Some servers close a TLS connection without close_notify.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && !response.is_empty() => {}
        result => drop(result?),
    }
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).and_then(|it| it.parse().ok());
    let status = status.ok_or_else(|| io::Error::other("unexpected response"))?;
    Ok((status, body.to_owned()))
}
