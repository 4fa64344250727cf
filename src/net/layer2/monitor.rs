//! Watches the interfaces of this node by netlink.
//!
//! After every event, it lists all interfaces and addresses again, so a lost event does no harm. It has a thread of its own because the
//! kernel may take long to reply while it creates or deletes interfaces.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use ferrolb_protocols::interface::Interface;
use ferrolb_protocols::layer2::interfaces::LocalNetwork;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, socket,
};

use super::spare_ports::SparePorts;
use super::{Input, Shared, dropped};
use crate::net::thread::Commands;
use crate::net::{interfaces, return_path};

/// The list is read again after this time, because there are no events for sysctls such as `arp_ignore`, and too many for routes.
pub(super) const RECHECK: Duration = Duration::from_secs(30);

/// Events come in groups. The delay after reading the list is at least this long, and long enough that a node with thousands of addresses
/// spends at most a twentieth of its time on it.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_FACTOR: u32 = 20;
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// A socket that receives an event for each change.
pub(super) fn open() -> io::Result<OwnedFd> {
    let protocol = SockProtocol::NetlinkRoute;
    let flags = SockFlag::SOCK_CLOEXEC;
    let events = socket(AddressFamily::Netlink, SockType::Raw, flags, protocol)?;
    let groups = libc::RTMGRP_LINK | libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR;
    bind(
        events.as_raw_fd(),
        &NetlinkAddr::new(0, groups.cast_unsigned()),
    )?;
    Ok(events)
}

/// Sends the interfaces, and on which of them the kernel drops requests, at start and after each change, until the thread must exit.
///
/// `is_selected` says whether the command line permits announcements on the interface of a name.
pub(super) fn run(
    events: &OwnedFd,
    stop: &Commands<()>,
    shared: &Shared,
    inputs: &SyncSender<Input>,
    is_selected: impl Fn(&str) -> bool,
) {
    let mut last = None;
    let mut spare_ports = SparePorts::default();
    loop {
        let started = Instant::now();
        let mut interfaces = interfaces::list();
        if let Ok(interfaces) = &mut interfaces {
            spare_ports.mark(interfaces);
            let local = local_network(interfaces, &is_selected);
            shared
                .local
                .send_if_modified(|known| std::mem::replace(known, local) != *known);
        }
        // An error is reported once, until the list can be read again.
        let newest = Some(interfaces.as_ref().ok().cloned());
        if newest != last {
            last = newest;
            if inputs.send(Input::Interfaces(interfaces)).is_err() {
                return;
            }
        }
        let known = last.iter().flatten().next();
        let found = known.map(|interfaces| dropped::find(shared, interfaces));
        if inputs
            .send(Input::Dropped(found.unwrap_or_default()))
            .is_err()
        {
            return;
        }
        let pause = (started.elapsed() * PAUSE_FACTOR).clamp(PAUSE, MAX_BACKOFF);
        for (events, time) in [(None, pause), (Some(events.as_fd()), RECHECK)] {
            stop.wait(events.into_iter(), Some(time));
            if stop.take().is_none() {
                return;
            }
        }
        // The content does not matter. An error means that events were lost, or that none is left.
        while recv(events.as_raw_fd(), &mut [0], MsgFlags::MSG_DONTWAIT).is_ok() {}
    }
}

fn local_network(interfaces: &[Interface], is_selected: impl Fn(&str) -> bool) -> LocalNetwork {
    let is_strict = |name: &str| return_path::reverse_path_filter(name) == 1;
    let mut local = LocalNetwork::new(interfaces, return_path::default_gateways());
    // A passed packet reaches the next node on another interface than the client's own packets. A strict reverse path filter would drop
    // it there, and the client would hang instead of being reset. The pools decide which link that is, so handover checks `strict_links`.
    local.lan_interfaces.retain(|interface| {
        !interface.has_subnet || is_selected(&interface.name) && !is_strict(&interface.name)
    });
    let links: BTreeSet<u32> = local.links.values().map(|link| link.index).collect();
    local.strict_links = interfaces
        .iter()
        .filter(|interface| links.contains(&interface.index) && is_strict(&interface.name))
        .map(|interface| interface.index)
        .collect();
    local
}
