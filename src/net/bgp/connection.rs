//! A TCP connection with its write buffer.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::{Buf as _, BytesMut};
use ferrolb_protocols::bgp::session::Local;
use ferrolb_protocols::bgp::{Cause, SessionError};
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::TcpStream;

const READ_BUFFER: usize = 16 * 1024;

/// How long the peer may take to read the last messages and to close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The probation period of a new connection. During it, the router must acknowledge sent data within this same time.
///
/// FRR turns on TTL security only after it has accepted a connection. It may have read the OPEN by then, and reply with a KEEPALIVE, so
/// that a session looks established although none of the node's further packets arrive. It would stay so for the whole hold time.
const PROBATION: Duration = Duration::from_secs(12);

type Connected = anyhow::Result<(TcpStream, Local)>;

pub(super) enum Link {
    None,
    Connecting(Pin<Box<dyn Future<Output = Connected> + Send>>),
    Open(Connection),
}

impl Link {
    /// Waits until a pending connection attempt completes. For an open connection, returns `None` when it is readable or writable.
    ///
    /// Cancel safe: nothing is read or written here.
    pub(super) async fn event(&mut self) -> Option<Connected> {
        match self {
            Self::None => std::future::pending().await,
            Self::Connecting(connecting) => {
                let connected = connecting.as_mut().await;
                *self = Self::None;
                Some(connected)
            }
            Self::Open(connection) => {
                let interest = if connection.buffer.is_empty() {
                    Interest::READABLE
                } else {
                    Interest::READABLE | Interest::WRITABLE
                };
                // The error can be ignored, because the next read returns it too.
                let _ = connection.stream.ready(interest).await;
                None
            }
        }
    }
}

pub(super) struct Connection {
    pub(super) stream: TcpStream,
    /// Output that has not been written yet. The session limits its size.
    pub(super) buffer: BytesMut,
    /// When [`PROBATION`] ends. Afterwards, only the hold timer and BFD close a connection whose packets get lost.
    probation_ends: Option<Instant>,
}

impl Connection {
    pub(super) fn new(stream: TcpStream) -> Self {
        let _ = SockRef::from(&stream).set_tcp_user_timeout(Some(PROBATION));
        Self {
            stream,
            buffer: BytesMut::new(),
            probation_ends: Some(Instant::now() + PROBATION),
        }
    }

    /// Writes as much as the kernel takes.
    pub(super) fn write(&mut self) -> Result<usize, SessionError> {
        if self.buffer.is_empty() {
            return Ok(0);
        }
        if self
            .probation_ends
            .take_if(|end| *end <= Instant::now())
            .is_some()
        {
            let _ = SockRef::from(&self.stream).set_tcp_user_timeout(None);
        }
        match self.stream.try_write(&self.buffer) {
            Ok(count) => {
                self.buffer.advance(count);
                // Frees the memory after a large table.
                if self.buffer.is_empty() {
                    self.buffer = BytesMut::new();
                }
                Ok(count)
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            Err(error) => Err(reason(&error)),
        }
    }

    /// Returns no octets if none are available.
    pub(super) fn read(&mut self) -> Result<Vec<u8>, SessionError> {
        let mut buffer = Vec::with_capacity(READ_BUFFER);
        match self.stream.try_read_buf(&mut buffer) {
            Ok(0) => Err("peer closed the connection".into()),
            Ok(_) => Ok(buffer),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Vec::new()),
            Err(error) => Err(reason(&error)),
        }
    }

    /// Writes the buffered output and waits until the peer closes its side. Closing earlier might send a reset, and the peer would lose our
    /// NOTIFICATION.
    pub(super) async fn flush(mut self) {
        let close = async {
            self.stream.write_all(&self.buffer).await?;
            self.stream.shutdown().await?;
            let mut buffer = vec![0; READ_BUFFER];
            while self.stream.read(&mut buffer).await? > 0 {}
            io::Result::Ok(())
        };
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, close).await;
    }

    /// Resets the connection and discards the buffered output.
    pub(super) fn abort(self) {
        let _ = SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
    }
}

fn reason(error: &io::Error) -> SessionError {
    match error.kind() {
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
            "peer reset the connection".into()
        }
        io::ErrorKind::TimedOut => SessionError::new(
            Cause::PathFailed,
            "connection lost: the router does not acknowledge the node's packets; if this repeats, check ttl-security on the router",
        ),
        _ => SessionError::new(Cause::Other, format!("connection lost: {error}")),
    }
}
