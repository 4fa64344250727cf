//! A blocking netlink socket for the requests of `netlink_bindings`.
//!
//! The socket crate that belongs to those bindings, netlink-socket2 0.3.5, fails if the kernel rejects `NETLINK_EXT_ACK`, as Linux does
//! before 4.12. This socket needs no netlink option.

use std::io;
use std::marker::PhantomData;
use std::ops::Range;
use std::os::fd::AsRawFd as _;

use netlink_bindings::builtin::Nlmsghdr;
use netlink_bindings::consts::{NLM_F_ACK, NLM_F_REQUEST};
use netlink_bindings::traits::{NetlinkChained, NetlinkRequest, Protocol};
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};
use socket2::{Domain, Socket, Type};

use super::sys;

#[cfg(test)]
mod tests;

/// The kernel fills the datagrams of a dump up to the size of the reader's buffer, but no further than this.
const MAX_DATAGRAM: usize = 32 << 10;

/// A request must fit into the send buffer, whose default is larger than this on all architectures.
const SMALL_SEND_BUFFER: usize = 128 << 10;

/// linux/netlink.h: `NLMSG_ALIGNTO`.
const ALIGNMENT: usize = 4;

/// The first request opens the socket, in the network namespace of the calling thread.
#[derive(Default)]
pub(crate) struct NetlinkSocket {
    connection: Option<Connection>,
    next_seq: u32,
    filters_dumps: bool,
}

impl NetlinkSocket {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// A socket on which the kernel filters a dump by the attributes of its request. Before Linux 4.20, the kernel sends everything.
    pub(crate) fn with_filtered_dumps() -> Self {
        Self {
            filters_dumps: true,
            ..Self::default()
        }
    }

    /// Reserves consecutive sequence numbers, and returns the first.
    pub(crate) fn reserve_seq(&mut self, count: u32) -> u32 {
        let first = self.next_seq;
        self.next_seq = first.wrapping_add(count);
        first
    }

    pub(crate) fn request<R: NetlinkRequest>(&mut self, request: &R) -> io::Result<Reply<'_, R>> {
        let Protocol::Raw {
            protonum,
            request_type,
        } = request.protocol()
        else {
            return Err(io::Error::other("generic netlink is not supported"));
        };
        let length = Nlmsghdr::len() + request.payload().len();
        let flags = u16::try_from(NLM_F_REQUEST | NLM_F_ACK).map_err(io::Error::other)?;
        let header = Nlmsghdr {
            len: length.try_into().map_err(io::Error::other)?,
            r#type: request_type,
            flags: request.flags() | flags,
            seq: self.reserve_seq(1),
            pid: 0,
        };
        let datagram = [header.as_slice(), request.payload()].concat();
        Ok(Reply {
            connection: self.send(protonum, &datagram)?,
            seq: header.seq,
            is_complete: false,
            request: PhantomData,
        })
    }

    /// Sends the requests of an nftables transaction in one datagram, and returns the first error.
    ///
    /// Which of the requests get an acknowledgement depends on the kernel's version. The kernel processes them all before `send` returns,
    /// so this reads the replies that are queued, and never waits.
    pub(crate) fn request_batch(&mut self, batch: &impl NetlinkChained) -> io::Result<()> {
        let connection = self.send(batch.protonum(), batch.payload())?;
        let mut result = Ok(());
        loop {
            match connection.receive(MsgFlags::MSG_DONTWAIT) {
                Ok((seq, Message::End(outcome))) if batch.get_index(seq).is_some() => {
                    result = result.and(outcome);
                }
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return result,
                Err(error) => {
                    // After an overflow, the kernel silently drops replies until the queue is empty.
                    self.connection = None;
                    return result.and(Err(error));
                }
            }
        }
    }

    fn send(&mut self, protocol: u16, datagram: &[u8]) -> io::Result<&mut Connection> {
        let connection = match self.connection.take() {
            Some(connection) if connection.protocol == protocol => connection,
            _ => Connection::open(protocol)?,
        };
        if self.filters_dumps {
            // Fails before Linux 4.20.
            let _ = sys::check_netlink_requests_strictly(&connection.socket);
        }
        if datagram.len() > SMALL_SEND_BUFFER {
            // The kernel limits the value to `wmem_max`, and then doubles it.
            connection.socket.set_send_buffer_size(datagram.len())?;
        }
        connection.socket.send(datagram)?;
        Ok(self.connection.insert(connection))
    }
}

/// The kernel's reply to one request.
#[must_use = "only the reply says whether the request has failed"]
pub(crate) struct Reply<'a, R> {
    connection: &'a mut Connection,
    seq: u32,
    is_complete: bool,
    request: PhantomData<R>,
}

impl<R: NetlinkRequest> Reply<'_, R> {
    /// The next message. Returns `None` at the end of the reply, and after an error.
    pub(crate) fn recv(&mut self) -> Option<io::Result<R::ReplyType<'_>>> {
        while !self.is_complete {
            match self.connection.receive(MsgFlags::empty()) {
                // The rest of an earlier reply, such as the acknowledgement after `recv_one`.
                Ok((seq, _)) if seq != self.seq => {}
                Ok((_, Message::Data(payload))) => {
                    return Some(Ok(R::decode_reply(&self.connection.buffer[payload])));
                }
                Ok((_, Message::End(Ok(())))) => self.is_complete = true,
                Ok((_, Message::End(Err(error)))) | Err(error) => {
                    self.is_complete = true;
                    return Some(Err(error));
                }
            }
        }
        None
    }

    /// The reply to a request for a single object.
    pub(crate) fn recv_one(&mut self) -> io::Result<R::ReplyType<'_>> {
        self.recv()
            .unwrap_or_else(|| Err(io::Error::other("empty netlink reply")))
    }

    /// Waits until the kernel has acknowledged the request.
    pub(crate) fn recv_ack(&mut self) -> io::Result<()> {
        while let Some(message) = self.recv() {
            message?;
        }
        Ok(())
    }
}

enum Message {
    /// The position of the payload in [`Connection::buffer`].
    Data(Range<usize>),
    /// An acknowledgement, an error, or the end of a dump.
    End(io::Result<()>),
}

/// An open socket for one netlink protocol, such as `NETLINK_ROUTE`.
struct Connection {
    protocol: u16,
    socket: Socket,
    /// The last datagram, which can contain many messages.
    buffer: Vec<u8>,
    unread: Range<usize>,
}

impl Connection {
    fn open(protocol: u16) -> io::Result<Self> {
        let domain = Domain::from(libc::AF_NETLINK);
        Ok(Self {
            protocol,
            socket: Socket::new(domain, Type::RAW, Some(i32::from(protocol).into()))?,
            buffer: vec![0; MAX_DATAGRAM],
            unread: 0..0,
        })
    }

    /// The next message, with its sequence number.
    fn receive(&mut self, flags: MsgFlags) -> io::Result<(u32, Message)> {
        while self.unread.is_empty() {
            match recv(self.socket.as_raw_fd(), &mut self.buffer, flags) {
                Ok(length) => self.unread = 0..length,
                Err(Errno::EINTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.take_message()
            .ok_or_else(|| io::Error::other("truncated netlink message"))
    }

    /// Decodes the first unread message. If that is truncated, the rest of the datagram is discarded.
    fn take_message(&mut self) -> Option<(u32, Message)> {
        let Range { start, end } = std::mem::take(&mut self.unread);
        let unread = self.buffer.get(start..end)?;
        let header = Nlmsghdr::new_from_array(*unread.first_chunk()?);
        let length = usize::try_from(header.len).ok()?;
        let payload = unread.get(Nlmsghdr::len()..length)?;
        let message = match i32::from(header.r#type) {
            // Both begin with 0 or a negative error number.
            libc::NLMSG_DONE | libc::NLMSG_ERROR => {
                Message::End(match i32::from_ne_bytes(*payload.first_chunk()?) {
                    0.. => Ok(()),
                    code => Err(io::Error::from_raw_os_error(code.saturating_neg())),
                })
            }
            _ => Message::Data(start + Nlmsghdr::len()..start + length),
        };
        self.unread = start + length.next_multiple_of(ALIGNMENT)..end;
        Some((header.seq, message))
    }
}
