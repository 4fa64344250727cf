use std::net::IpAddr;

use ferrolb_compat::go::ip::parse_ip;
use ferrolb_compat::shorten;

use super::overwrites::Overwrites;
use crate::reason::{self, Reason};
use crate::text::list;
use crate::view::{KubernetesEvent, Service, StatusWrite};

/// Leaves room for the IPs in the 1,024 bytes of an Event's message.
const MAX_REASON: usize = 600;

#[derive(Debug, Default)]
pub(super) struct TrackedService {
    pub(super) service: Box<Service>,
    /// The last status write, until a newer version of the Service arrives. It is boxed because most Services have none.
    pub(super) written: Option<Box<StatusWrite>>,
    /// The IPs for the next status write, while some of them wait for a probe.
    pub(super) reserved: Option<Box<[IpAddr]>>,
    /// Why the IPs in the status are being replaced. The replacement can wait for a probe, or be decided again before it is written.
    pub(super) why_replaced: Option<Box<str>>,
    /// Whether this leader has assigned the Service's IPs, as opposed to finding them in the status.
    pub(super) was_assigned_here: bool,
    /// The problems that the user needs to fix.
    pub(super) problems: Vec<Reason>,
    /// The error of the last status write, if the API server rejected it.
    pub(super) refused: Option<String>,
    /// The pool in the informational annotation `ip-allocated-from-pool`, if a user has set that annotation.
    pub(super) claimed_pool: Option<String>,
    /// Whether the newest version of the Service has changed the status to something that this controller has not written.
    pub(super) has_foreign_status: bool,
    pub(super) overwrites: Overwrites,
}

impl TrackedService {
    pub(super) fn update(&mut self, mut service: Box<Service>) {
        if service.is_incomplete {
            // The type or the status may be what is missing, which must not release the IPs.
            service.is_load_balancer = true;
            if service.ingress.is_empty() || service.ingress.iter().any(String::is_empty) {
                let known: Vec<String> = self
                    .status()
                    .iter()
                    .flatten()
                    .map(ToString::to_string)
                    .collect();
                if !known.is_empty() {
                    service.ingress = known;
                }
            }
        }
        let before = std::mem::replace(&mut self.service, service);
        let now = &self.service;
        let is_ours = self.written.iter().any(|write| {
            let ours = write.addresses.iter().map(ToString::to_string);
            ours.eq(now.ingress.iter().cloned())
        });
        let is_new = before.key.name().is_empty();
        self.has_foreign_status = !is_new && before.ingress != now.ingress && !is_ours;
        // The previous leader may have assigned an IP, which then stays.
        if before.ingress != now.ingress {
            self.reserved = None;
        }
        // When a Service is first seen with an address, the annotation is assumed to be ours.
        if now.allocated_from != before.allocated_from && (!is_new || now.ingress.is_empty()) {
            self.claimed_pool.clone_from(&now.allocated_from);
        }
        if now.resource_version != before.resource_version {
            self.written = None;
        }
    }

    /// The addresses in the status; `None` is an entry that is not an address.
    pub(super) fn status(&self) -> Vec<Option<IpAddr>> {
        match &self.written {
            Some(write) => write.addresses.iter().copied().map(Some).collect(),
            // An entry may have only a host name.
            None => {
                let texts = self.service.ingress.iter().filter(|text| !text.is_empty());
                texts.map(|text| parse_ip(text)).collect()
            }
        }
    }

    /// Returns the status write for these addresses, unless the status contains them or the write is pending. The write takes the Event,
    /// and has a Warning if it replaces an IP.
    pub(super) fn write(
        &mut self,
        addresses: Vec<IpAddr>,
        pool: Option<String>,
        event: &mut Option<KubernetesEvent>,
    ) -> Option<StatusWrite> {
        let is_shown = match addresses.as_slice() {
            [] if self.written.is_none() => self.service.ingress.is_empty(),
            addresses => self
                .status()
                .into_iter()
                .eq(addresses.iter().copied().map(Some)),
        };
        // A foreign status that needs no correction is no conflict.
        let is_foreign = std::mem::take(&mut self.has_foreign_status);
        if is_shown {
            return None;
        }
        // The correction of an overwrite replaces no IP that has worked, and has a problem report of its own.
        let mut events = Vec::new();
        if is_foreign {
            self.overwrites.record(&self.service.ingress);
        } else {
            events.extend(self.replacement(&addresses));
        }
        events.extend(event.take());
        let write = StatusWrite {
            key: self.service.key.clone(),
            resource_version: self.service.resource_version.clone(),
            addresses,
            pool,
            replaced: self.overwrites.backoff_steps(),
            events,
        };
        self.written = Some(Box::new(write.clone()));
        Some(write)
    }

    /// The Warning for a status with these addresses, if it lacks an IP that the Service has now.
    fn replacement(&self, addresses: &[IpAddr]) -> Option<KubernetesEvent> {
        let why = shorten(self.why_replaced.as_deref()?, MAX_REASON);
        let former = self.service.ingress.iter().filter_map(|ip| parse_ip(ip));
        let lost: Vec<IpAddr> = former.filter(|ip| !addresses.contains(ip)).collect();
        let message = match addresses {
            _ if lost.is_empty() => return None,
            [] => format!("Removed IP {} without a replacement: {why}", list(&lost)),
            _ => format!("Replaced IP {} by {}: {why}", list(&lost), list(addresses)),
        };
        Some(KubernetesEvent {
            about: self.service.reference(),
            warning: true,
            reason: "IPChanged",
            message,
        })
    }

    /// All problems; `ours` are the addresses that the Service should have, or `None` if another load balancer handles it.
    pub(super) fn problems(&self, ours: Option<&[IpAddr]>) -> impl Iterator<Item = Reason> {
        let other_writer = ours.zip(self.overwrites.to_report()).map(|(ours, theirs)| {
            Reason::new(reason::OtherWriter {
                ours: ours.to_vec(),
                theirs: theirs.to_vec(),
            })
        });
        let refused = self
            .refused
            .clone()
            .map(reason::StatusRefused)
            .map(Reason::new);
        self.problems
            .iter()
            .cloned()
            .chain(other_writer)
            .chain(refused)
    }

    /// Whether the Service neither has nor requests an address.
    pub(super) fn is_irrelevant(&self) -> bool {
        !self.service.is_load_balancer
            && self.service.ingress.is_empty()
            && self.written.is_none()
            && self.service.annotation_pool.is_none()
            && self.service.annotation_ips.is_none()
            && self.service.new_annotations.is_empty()
    }
}
