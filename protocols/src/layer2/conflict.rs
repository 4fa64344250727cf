//! Detects other devices that claim an announced address (RFC 5227 §2.4, RFC 4862 §5.4.4).
//!
//! Conflicts are reported, but do not affect which node announces an address, because any device on the LAN can forge a claim.
//!
//! When an address moves between speakers, both briefly claim it. A claim is therefore a conflict only if the other device repeats
//! it, and probes make that device respond.
//!
//! A claim may have drawn the clients away, and they keep their neighbour entries for up to hours. When the claim has ended, the address is
//! therefore announced again. A device or speaker that still has the address replies to the probes, so its claim does not end.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use pnet_base::MacAddr;

use super::ResponderId;

#[cfg(test)]
mod tests;

/// Further claims are ignored, so that a device that claims every address cannot flood the log.
const MAX_CLAIMS: usize = 256;

/// A claim is a conflict if it is repeated after this time. Moving an address takes 0.25 s.
const CONFLICT_AFTER: Duration = Duration::from_millis(2500);

/// An unreported claim is deleted after this time without a repetition, which is after two probes. A speaker that restarts stops
/// claiming its addresses for longer.
const CLAIM_TIMEOUT: Duration = Duration::from_millis(2200);

/// A reported conflict is resolved after this time without a claim, which is after four unanswered probes.
pub const CONFLICT_TIMEOUT: Duration = Duration::from_secs(14);

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The time from a claim to the next probe, once the conflict is reported.
const REPORTED_PROBE_DELAY: Duration = Duration::from_secs(10);

/// How often an address is announced again in a row. Without a limit, a device that ignores probes but objects to announcements would
/// exchange packets with this node forever, and so would two speakers whose replies get lost.
const MAX_CORRECTIONS: u8 = 2;

/// A claim that starts within this time after the last one has ended may be a reaction to the announcement. Another speaker reacts after
/// the 4.4 s of the gratuitous packets and its [`CONFLICT_TIMEOUT`].
const REACTION_TIME: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Claim {
    responder: ResponderId,
    mac: MacAddr,
    first: Instant,
    last: Instant,
    probe_at: Instant,
    is_reported: bool,
}

impl Claim {
    fn expires_at(&self) -> Instant {
        self.last
            + if self.is_reported {
                CONFLICT_TIMEOUT
            } else {
                CLAIM_TIMEOUT
            }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// Send a probe for the address.
    Probe(IpAddr, ResponderId),
    /// A conflict has ended.
    Resolved,
    /// A claim has ended. Send the gratuitous packets for the address again.
    Announce(IpAddr),
}

/// The claims to an address that have followed each other within the [`REACTION_TIME`].
#[derive(Debug)]
struct Series {
    ended_at: Instant,
    corrections: u8,
}

#[derive(Debug, Default)]
pub struct Conflicts {
    claims: BTreeMap<IpAddr, Claim>,
    series: BTreeMap<IpAddr, Series>,
}

impl Conflicts {
    /// Handles a claim to an announced address by another device. Returns whether it is a new conflict.
    pub fn claim(
        &mut self,
        now: Instant,
        ip: IpAddr,
        responder: ResponderId,
        mac: MacAddr,
    ) -> bool {
        if self.claims.len() >= MAX_CLAIMS && !self.claims.contains_key(&ip) {
            return false;
        }
        let claim = self.claims.entry(ip).or_insert(Claim {
            responder,
            mac,
            first: now,
            last: now,
            probe_at: now + PROBE_INTERVAL,
            is_reported: false,
        });
        (claim.responder, claim.mac, claim.last) = (responder, mac, now);
        let is_new = !claim.is_reported && now >= claim.first + CONFLICT_AFTER;
        claim.is_reported |= is_new;
        if claim.is_reported {
            claim.probe_at = now + REPORTED_PROBE_DELAY;
        }
        is_new
    }

    pub fn withdraw(&mut self, ip: IpAddr) {
        self.claims.remove(&ip);
        self.series.remove(&ip);
    }

    /// The address of each conflict, and the interface and MAC address of the last claim.
    pub fn iter(&self) -> impl Iterator<Item = (IpAddr, ResponderId, MacAddr)> {
        let conflicts = self.claims.iter().filter(|(_, claim)| claim.is_reported);
        conflicts.map(|(ip, claim)| (*ip, claim.responder, claim.mac))
    }

    pub fn poll(&mut self, now: Instant) -> Vec<Output> {
        let mut outputs = Vec::new();
        self.claims.retain(|ip, claim| {
            if claim.expires_at() <= now {
                if claim.is_reported {
                    outputs.push(Output::Resolved);
                }
                let corrections = self
                    .series
                    .get(ip)
                    .filter(|series| claim.first < series.ended_at + REACTION_TIME)
                    .map_or(0, |series| series.corrections);
                if corrections < MAX_CORRECTIONS {
                    outputs.push(Output::Announce(*ip));
                }
                let series = Series {
                    ended_at: now,
                    corrections: corrections.saturating_add(1),
                };
                self.series.insert(*ip, series);
                return false;
            }
            if claim.probe_at <= now {
                claim.probe_at = now + PROBE_INTERVAL;
                outputs.push(Output::Probe(*ip, claim.responder));
            }
            true
        });
        outputs
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        let due = |claim: &Claim| claim.probe_at.min(claim.expires_at());
        self.claims.values().map(due).min()
    }
}
