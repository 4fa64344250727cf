//! The server in the pods of the comparison. The test compiles this file alone with `rustc`, so it uses only the standard library.
//!
//! As process 1, the server ignores SIGTERM, and serves its clients until the pod's grace period is over.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::thread;
use std::time::Duration;

/// Each TCP connection begins with the pod's name, padded with spaces to this length.
pub(crate) const NAME_LENGTH: usize = 64;

/// Over TCP, the server returns what it receives. Over UDP, it replies with the name of its pod.
pub(crate) const ECHO_PORT: u16 = 7;
/// The server only writes.
pub(crate) const FEED_PORT: u16 = 8;
/// The server only reads.
pub(crate) const DISCARD_PORT: u16 = 9;
/// The server writes as fast as it can.
pub(crate) const DOWNLOAD_PORT: u16 = 10;
/// The server writes once in each [`MESSAGE_INTERVAL`].
pub(crate) const SUBSCRIPTION_PORT: u16 = 11;

/// Longer than a shutdown takes.
pub(crate) const MESSAGE_INTERVAL: Duration = Duration::from_secs(10);

fn listen(
    port: u16,
    pod: &'static str,
    serve: fn(&TcpStream) -> io::Result<u64>,
) -> io::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?;
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            thread::spawn(move || {
                stream.write_all(pod.as_bytes())?;
                serve(&stream)
            });
        }
    });
    Ok(())
}

fn echo(stream: &TcpStream) -> io::Result<u64> {
    let (mut reader, mut writer) = (stream, stream);
    io::copy(&mut reader, &mut writer)
}

fn write_every(interval: Duration, mut stream: &TcpStream) -> io::Result<u64> {
    loop {
        stream.write_all(b"x")?;
        thread::sleep(interval);
    }
}

fn download(mut stream: &TcpStream) -> io::Result<u64> {
    io::copy(&mut io::repeat(b'x'), &mut stream)
}

fn discard(mut stream: &TcpStream) -> io::Result<u64> {
    io::copy(&mut stream, &mut io::sink())
}

fn main() -> io::Result<()> {
    let pod = std::env::var("HOSTNAME").map_err(io::Error::other)?;
    let pod: &str = format!("{pod:NAME_LENGTH$}").leak();
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, ECHO_PORT))?;
    listen(FEED_PORT, pod, |stream| {
        write_every(Duration::from_millis(200), stream)
    })?;
    listen(SUBSCRIPTION_PORT, pod, |stream| {
        write_every(MESSAGE_INTERVAL, stream)
    })?;
    listen(DOWNLOAD_PORT, pod, download)?;
    listen(DISCARD_PORT, pod, discard)?;
    listen(ECHO_PORT, pod, echo)?;
    loop {
        let (_, client) = socket.recv_from(&mut [0])?;
        // The client repeats its datagram.
        let _ = socket.send_to(pod.as_bytes(), client);
    }
}
