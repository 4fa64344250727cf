//! System calls that have no safe wrapper in std, nix or socket2.

use std::io;
use std::mem::zeroed;
use std::net::IpAddr;
use std::os::fd::{AsRawFd, OwnedFd};

use ferrolb_core::kernel::KernelVersion;
use nix::sys::socket::{LinkAddr, recvfrom};
use nix::sys::utsname::uname;
use socket2::{Domain, SockAddr, SockAddrStorage, SockFilter, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Large enough that no frame is lost while this process is stalled.
const RECEIVE_BUFFER: usize = 1 << 20;

/// Frames to read from one socket before the next.
const BATCH: usize = 64;

/// The version of the running kernel, if it is older than `required`.
pub(super) fn kernel_before(required: KernelVersion) -> Option<KernelVersion> {
    let version = KernelVersion::parse(uname().ok()?.release().to_str()?)?;
    (version < required).then_some(version)
}

/// The family of an address in netlink messages: `AF_INET`, `AF_INET6`.
pub(crate) fn family(address: IpAddr) -> u8 {
    match address {
        IpAddr::V4(_) => 2,
        IpAddr::V6(_) => 10,
    }
}

/// A packet socket without a protocol, which receives nothing until it is bound.
pub(super) fn send_only_socket() -> io::Result<Socket> {
    Socket::new(Domain::PACKET, Type::RAW.nonblocking().cloexec(), None)
}

/// A packet socket for the frames of this protocol that pass the filter, on this interface, or on all if it is 0.
pub(super) fn packet_socket(
    interface: u32,
    protocol: i32,
    filter: &[SockFilter],
) -> io::Result<Socket> {
    let socket = send_only_socket()?;
    socket.attach_filter(filter)?;
    // The kernel may allow less.
    let _ = socket.set_recv_buffer_size(RECEIVE_BUFFER);
    socket.bind(&link_address(interface, protocol)?)?;
    Ok(socket)
}

/// Keeps the kernel from cloning each outgoing packet for a packet socket with `ETH_P_ALL`. Needs Linux 4.20.
pub(super) fn ignore_outgoing(socket: &Socket) -> io::Result<()> {
    set_option(
        socket,
        libc::SOL_PACKET,
        libc::PACKET_IGNORE_OUTGOING,
        &1_i32,
    )
}

/// Makes the kernel apply the attributes of a dump request as a filter, instead of ignoring them. Needs Linux 4.20.
pub(super) fn check_netlink_requests_strictly(socket: &Socket) -> io::Result<()> {
    set_option(
        socket,
        libc::SOL_NETLINK,
        libc::NETLINK_GET_STRICT_CHK,
        &1_i32,
    )
}

/// Drops packet sockets in another thread, because the kernel takes tens of milliseconds to close each.
pub(super) fn close_in_background(sockets: impl Send + 'static) {
    // Without a thread, the sockets are closed here.
    let _ = std::thread::Builder::new().spawn(move || drop(sockets));
}

/// The address of a packet socket.
#[expect(unsafe_code, reason = "socket2 has no constructor for sockaddr_ll")]
fn link_address(interface: u32, protocol: i32) -> io::Result<SockAddr> {
    let mut storage = SockAddrStorage::zeroed();
    // SAFETY: sockaddr_ll is one of the platform's socket addresses.
    let address = unsafe { storage.view_as::<libc::sockaddr_ll>() };
    address.sll_family = u16::try_from(libc::AF_PACKET).map_err(io::Error::other)?;
    address.sll_protocol = u16::try_from(protocol).map_err(io::Error::other)?.to_be();
    address.sll_ifindex = i32::try_from(interface).map_err(io::Error::other)?;
    let length = u32::try_from(size_of::<libc::sockaddr_ll>()).map_err(io::Error::other)?;
    // SAFETY: the storage holds a sockaddr_ll of this length.
    Ok(unsafe { SockAddr::new(storage, length) })
}

/// Sends an Ethernet frame on an interface.
pub(super) fn send(socket: &Socket, interface: u32, frame: &[u8]) -> io::Result<usize> {
    let kind = frame.get(12..).and_then(<[u8]>::first_chunk);
    let kind = kind.map_or(0, |octets| u16::from_be_bytes(*octets));
    socket.send_to(frame, &link_address(interface, kind.into())?)
}

/// Reads frames that wait on a packet socket, each with its interface. Returns whether more may wait.
pub(super) fn receive(
    socket: &Socket,
    buffer: &mut [u8],
    mut handle: impl FnMut(u32, &[u8]),
) -> bool {
    for _ in 0..BATCH {
        let Ok((length, Some(from))) = recvfrom::<LinkAddr>(socket.as_raw_fd(), buffer) else {
            return false;
        };
        let interface = u32::try_from(from.ifindex()).unwrap_or_default();
        handle(interface, buffer.get(..length).unwrap_or_default());
    }
    true
}

/// Registers a file with Tokio, for reading only.
#[expect(unsafe_code, reason = "AsyncFd has no safe constructor")]
pub(super) fn register_for_reading<F: AsRawFd + Into<OwnedFd>>(file: F) -> io::Result<AsyncFd<F>> {
    // SAFETY: `file` owns its descriptor, and no caller replaces the file inside the result.
    Ok(unsafe { AsyncFd::register_with_interest(file, Interest::READABLE) }?)
}

/// Neither std nor socket2 has a function for these options.
#[expect(unsafe_code, reason = "setsockopt")]
pub(super) fn set_option<T>(socket: &Socket, level: i32, name: i32, value: &T) -> io::Result<()> {
    let length = libc::socklen_t::try_from(size_of::<T>()).map_err(io::Error::other)?;
    // SAFETY: `value` lives through the call and has this length.
    let result = unsafe {
        let value = std::ptr::from_ref(value).cast();
        libc::setsockopt(socket.as_raw_fd(), level, name, value, length)
    };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Reads an option into `value`. For some options, the kernel first reads a request from there.
#[expect(unsafe_code, reason = "getsockopt")]
pub(super) fn get_option(
    socket: &Socket,
    level: i32,
    name: i32,
    value: &mut [u8],
) -> io::Result<()> {
    let mut length = libc::socklen_t::try_from(value.len()).map_err(io::Error::other)?;
    // SAFETY: the kernel reads and writes at most `length` bytes, which is the size of `value`.
    let result = unsafe {
        let value = value.as_mut_ptr().cast();
        libc::getsockopt(socket.as_raw_fd(), level, name, value, &raw mut length)
    };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// How many packets for this socket the kernel has dropped. Needs Linux 4.12.
pub(super) fn dropped_packets(socket: &Socket) -> io::Result<u32> {
    const DROPS: usize = libc::SK_MEMINFO_DROPS as usize;
    let mut counters = [[0; size_of::<u32>()]; DROPS + 1];
    let bytes = counters.as_flattened_mut();
    get_option(socket, libc::SOL_SOCKET, libc::SO_MEMINFO, bytes)?;
    Ok(u32::from_ne_bytes(counters[DROPS]))
}

/// Switches the interface to promiscuous mode until the packet socket is closed.
pub(super) fn set_promiscuous(socket: &Socket, interface: u32) -> io::Result<()> {
    let membership = libc::packet_mreq {
        mr_ifindex: i32::try_from(interface).map_err(io::Error::other)?,
        mr_type: u16::try_from(libc::PACKET_MR_PROMISC).map_err(io::Error::other)?,
        mr_alen: 0,
        mr_address: [0; 8],
    };
    let option = libc::PACKET_ADD_MEMBERSHIP;
    set_option(socket, libc::SOL_PACKET, option, &membership)
}

/// Requests short time slices for the calling thread. Since Linux 6.12, a waking thread with a shorter slice runs before others. It needs
/// no privilege, and older kernels ignore it. If it fails, only the latency on a busy node is longer.
#[expect(unsafe_code, reason = "sched_setattr")]
pub(super) fn use_short_time_slices() {
    let size = u32::try_from(size_of::<libc::sched_attr>()).unwrap_or_default();
    // SAFETY: sched_attr is plain data, for which all zeros are valid.
    let mut attributes: libc::sched_attr = unsafe { zeroed() };
    // SAFETY: the kernel writes at most `size` bytes.
    if unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) } < 0 {
        return;
    }
    attributes.size = size;
    // The shortest slice that Linux accepts, in nanoseconds.
    attributes.sched_runtime = 100_000;
    // SAFETY: the kernel reads a sched_attr that contains its size.
    unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
}
