//! What the leader knows about the devices that have replied to probes, and when that knowledge expires.
//!
//! A device keeps a Service from its IP only while its last reply is fresh. After that, and until [`DEVICE_MEMORY`] has passed, automatic
//! assignment merely prefers other IPs. The exception is a [protected](Reply::is_protected) owner: it keeps its IP until a probe finds it
//! gone at the end of that time.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::ip_conflicts::{DEVICE_MEMORY, IpOwner, ProbeResult, Reply};

/// How long a reply keeps a Service waiting if no speaker checks again. This outlasts the restart of a speaker or of the API server.
const FRESH: Duration = Duration::from_secs(60);

/// How often each device is probed again, whether or not a Service waits for its IP.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Device {
    reply: Reply,
    /// Changes of objects carry no time, so this is `None` until the next tick.
    replied_at: Option<Instant>,
    /// When the IP was last part of a request.
    requested_at: Option<Instant>,
    /// Whether the last reply still keeps Services from the IP.
    is_fresh: bool,
    /// Whether the last reply is older than [`DEVICE_MEMORY`].
    is_expired: bool,
}

impl Device {
    const fn new(reply: Reply) -> Self {
        Self {
            reply,
            replied_at: None,
            requested_at: None,
            is_fresh: true,
            is_expired: false,
        }
    }

    fn owner(&self) -> IpOwner {
        match self.reply {
            Reply::Device(mac) if !self.is_fresh => IpOwner::Silent(mac),
            reply => IpOwner::Probed(reply),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Devices(BTreeMap<IpAddr, Device>);

impl Devices {
    /// Follows a change of the entries in the ConfigMap. A new entry counts as a fresh reply, because its age is unknown.
    pub(crate) fn follow_entries(
        &mut self,
        before: &BTreeMap<IpAddr, Reply>,
        now: &BTreeMap<IpAddr, Reply>,
    ) {
        // A user can remove an entry, and so can the controller of another class.
        self.0.retain(|ip, device| {
            now.contains_key(ip) || !before.contains_key(ip) || !device.reply.is_exclusive()
        });
        for (ip, reply) in now.iter().filter(|(ip, _)| !before.contains_key(ip)) {
            self.0.entry(*ip).or_insert(Device::new(*reply));
        }
    }

    pub(crate) fn probed(&mut self, ip: IpAddr, result: ProbeResult) {
        let known = self.0.get_mut(&ip);
        match (result, known) {
            (ProbeResult::NotProbed, _) | (ProbeResult::NoReply, None) => {}
            (_, Some(device))
                if device.reply.is_protected() && result.exclusive_owner().is_none() =>
            {
                if device.is_expired {
                    self.0.remove(&ip);
                }
            }
            (ProbeResult::NoReply, Some(device)) => device.is_fresh = false,
            (ProbeResult::Reply(reply), _) => drop(self.0.insert(ip, Device::new(reply))),
        }
    }

    /// Lets replies age, and forgets the silent devices and the nodes whose IP a Service has got.
    ///
    /// Returns whether [`Devices::owners`] has changed.
    pub(crate) fn pass_time(&mut self, now: Instant, is_assigned: impl Fn(IpAddr) -> bool) -> bool {
        let mut has_changed = false;
        self.0.retain(|ip, device| {
            let before = device.owner();
            let age = now.duration_since(*device.replied_at.get_or_insert(now));
            device.is_fresh &= age < FRESH;
            device.is_expired = age >= DEVICE_MEMORY;
            // A node that replies for the IP of a Service is usually the one that announces it.
            let is_replaced = device.owner().is_last_resort() && is_assigned(*ip);
            let stays = device.reply.is_protected() || !(device.is_expired || is_replaced);
            has_changed |= !stays || device.owner() != before;
            stays
        });
        has_changed
    }

    pub(crate) fn owners(&self) -> impl Iterator<Item = (IpAddr, IpOwner)> {
        self.0.iter().map(|(ip, device)| (*ip, device.owner()))
    }

    /// The entries that the ConfigMap should have.
    pub(crate) fn entries(&self) -> BTreeMap<IpAddr, Reply> {
        let replies = self.0.iter().map(|(ip, device)| (*ip, device.reply));
        replies.filter(|(_, reply)| reply.is_exclusive()).collect()
    }

    /// The IPs that should be probed again, beginning with the one that has waited longest.
    pub(crate) fn due(&self, now: Instant) -> Vec<IpAddr> {
        let mut due: Vec<(Instant, IpAddr)> = self
            .0
            .iter()
            .filter(|(_, device)| device.reply.is_exclusive())
            .filter_map(|(ip, device)| Some((device.replied_at.max(device.requested_at)?, *ip)))
            .filter(|(checked_at, _)| *checked_at + RECHECK_INTERVAL <= now)
            .collect();
        due.sort();
        due.into_iter().map(|(_, ip)| ip).collect()
    }

    pub(crate) fn mark_requested(&mut self, ip: IpAddr, now: Instant) {
        if let Some(device) = self.0.get_mut(&ip) {
            device.requested_at = Some(now);
        }
    }
}
