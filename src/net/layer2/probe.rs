//! Probes IPs by ARP and neighbour discovery. It bypasses the kernel, which in IPVS mode has the IPs of Services itself.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::thread;
use std::time::{Duration, Instant};

use ferrolb_core::speaker::conflicts::prober::{Replies, Timing};
use ferrolb_protocols::layer2::packet::{Packet, is_from_vip};
use ferrolb_protocols::layer2::{MacAddr, Protocol};

use super::senders::Senders;
use super::tester::{neighbour_socket, source_for};
use super::{sys, with_clients};

const POLL: Duration = Duration::from_millis(10);

/// How long to wait for further replies. If several devices reply for one IP, they do so almost at the same time.
const QUIET: Duration = Duration::from_millis(50);

/// Probes IPs, and blocks until all have a reply or the timeout expires. The result omits IPs that are outside this node's subnets.
///
/// # Errors
/// A socket cannot be opened.
pub fn probe(ips: &[IpAddr], timing: Timing) -> io::Result<BTreeMap<IpAddr, Replies>> {
    let interfaces = with_clients()?;
    let own: BTreeSet<MacAddr> = interfaces
        .iter()
        .filter_map(|interface| interface.mac)
        .collect();
    let mut requests = BTreeMap::new();
    let mut replies = BTreeMap::new();
    for ip in ips.iter().copied() {
        if let Some(source) = source_for(&interfaces, ip)
            && let Some(frame) = source.request(ip)
        {
            requests.insert(ip, (source.interface, frame));
            let vip = is_local_vip(ip).then_some(source.mac);
            replies.insert(
                ip,
                Replies {
                    vip,
                    ..Replies::default()
                },
            );
        }
    }
    if requests.is_empty() {
        return Ok(replies);
    }

    let protocols: BTreeSet<Protocol> = requests.keys().copied().map(Protocol::of).collect();
    let sockets = protocols
        .into_iter()
        .map(neighbour_socket)
        .collect::<io::Result<Vec<_>>>()?;
    let senders = Senders::default();
    let mut buffer = [0; 256];
    let started = Instant::now();
    let (mut sent, mut last_reply) = (0, started);
    while started.elapsed() < timing.timeout {
        if sent < timing.requests && started.elapsed() >= timing.timeout * sent / timing.requests {
            sent += 1;
            let is_unanswered = |ip| replies.get(ip).is_some_and(|known| known.macs.is_empty());
            for (_, (interface, frame)) in requests.iter().filter(|(ip, _)| is_unanswered(*ip)) {
                // Without a reply, the IP counts as free.
                let _ = senders.send(&sockets[0], *interface, frame);
            }
        }
        thread::sleep(POLL);
        let mut receive = |interface, frame: &[u8]| {
            if let Some((ip, mac)) = Packet::decode(frame).and_then(|packet| packet.claim())
                && requests
                    .get(&ip)
                    .is_some_and(|(probed, _)| *probed == interface)
                && !own.contains(&mac)
                && let Some(replies) = replies.get_mut(&ip)
            {
                if is_from_vip(frame) {
                    replies.vip = Some(mac);
                }
                if replies.macs.insert(mac) {
                    last_reply = Instant::now();
                }
            }
        };
        for socket in &sockets {
            while sys::receive(socket, &mut buffer, &mut receive) {}
        }
        if last_reply.elapsed() > QUIET && replies.values().all(|replies| !replies.macs.is_empty())
        {
            break;
        }
    }
    // A Service is waiting.
    sys::close_in_background(sockets);
    Ok(replies)
}

/// Tells the speaker on this node about a VIP, as long as the result lives. `ferrolb vip` does not receive that speaker's probes.
///
/// An abstract Unix socket belongs to the network namespace, which both pods share with the host.
///
/// # Errors
/// Another process on this node serves the same VIP.
pub fn register_local_vip(vip: IpAddr) -> io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&vip_socket(vip)?)
}

fn is_local_vip(ip: IpAddr) -> bool {
    let connect = || UnixDatagram::unbound()?.connect_addr(&vip_socket(ip)?);
    connect().is_ok()
}

fn vip_socket(vip: IpAddr) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("ferrolb-vip/{vip}"))
}
