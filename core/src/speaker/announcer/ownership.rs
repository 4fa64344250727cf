//! Sticky ownership: a node keeps an address as long as it can announce it.
//!
//! A node numbers each address that it takes: with the time in seconds, or one more than the highest number it has received. So the lowest
//! number belongs to the node that has announced an address longest, also if clocks differ. Speakers exchange their numbers by memberlist.
//!
//! A node that sees fewer than half of the speakers, or none since its start, is partitioned. Other nodes announce its addresses, and
//! clients use them, so its numbers come after all others when it returns. If all nodes were partitioned, as when a switch fails, the order
//! stays.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_protocols::memberlist::Held;

/// Marks the numbers of a node that was partitioned.
const CUT_OFF: u32 = 1 << 31;

/// Comes after all numbers, for a node without one.
const NO_CLAIM: u32 = u32::MAX;

/// After this time, a node that was partitioned knows what the others hold. It then keeps its remaining addresses like any other node.
const RECOVERY: Duration = Duration::from_secs(5);

/// The first number. Lower numbers are left for addresses that are moved on request.
const FIRST: u32 = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct Ownership {
    /// Whether all speakers use sticky ownership. Otherwise only the hash decides.
    is_active: bool,
    own: BTreeMap<IpAddr, Own>,
    others: BTreeMap<Arc<str>, Arc<Held>>,
    requests: BTreeMap<IpAddr, Requests>,
    highest: u32,
    /// The time of day in seconds. It only raises new numbers, so a step of the clock changes no order.
    time: u32,
    is_partitioned: bool,
    /// When the last partition stops counting. `None` until the first tick after its end.
    recovers_at: Option<Instant>,
}

#[derive(Debug)]
struct Own {
    /// Includes [`CUT_OFF`] if this node was partitioned.
    number: u32,
    /// The Services that share the address.
    services: usize,
}

/// The number of Services with an address, and how many of them request this node. The address moves only if all of them do: they can
/// belong to different users, whose connections would break.
#[derive(Debug, Default)]
struct Requests {
    services: i32,
    moves: i32,
}

/// The addresses of a Service, and whether the Service requests that they move to this node.
pub(super) type Request<'a> = (&'a [IpAddr], bool);

impl Ownership {
    /// Replaces what the other speakers hold. `None`: not all speakers use sticky ownership. Returns the addresses that may have another
    /// owner now, or `None` for all.
    pub(super) fn set_others(
        &mut self,
        others: Option<BTreeMap<Arc<str>, Arc<Held>>>,
    ) -> Option<Vec<IpAddr>> {
        let was_active = std::mem::replace(&mut self.is_active, others.is_some());
        let before = std::mem::replace(&mut self.others, others.unwrap_or_default());
        let none = Arc::default();
        let mut affected = Vec::new();
        for (node, now) in &self.others {
            let before = before.get(node).unwrap_or(&none);
            if Arc::ptr_eq(before, now) {
                continue;
            }
            let highest = now.values().map(|number| number & !CUT_OFF).max();
            self.highest = self.highest.max(highest.unwrap_or_default());
            let changed = |ip: &&IpAddr| before.get(*ip) != now.get(*ip);
            affected.extend(before.keys().chain(now.keys()).filter(changed));
        }
        (was_active == self.is_active).then_some(affected)
    }

    pub(super) fn set_time(&mut self, seconds: u32) {
        self.time = seconds;
    }

    /// Call this every second.
    pub(super) fn pass_time(&mut self, now: Instant) {
        if !self.is_partitioned && *self.recovers_at.get_or_insert(now + RECOVERY) <= now {
            for own in self.own.values_mut() {
                own.number &= !CUT_OFF;
            }
        }
    }

    pub(super) fn set_partitioned(&mut self, is_partitioned: bool) {
        self.is_partitioned = is_partitioned;
        if is_partitioned {
            self.recovers_at = None;
            for own in self.own.values_mut() {
                own.number |= CUT_OFF;
            }
        }
    }

    /// Replaces the request of a Service. Returns the addresses that may move to this node now, or no longer.
    pub(super) fn set_request(&mut self, before: Request<'_>, now: Request<'_>) -> Vec<IpAddr> {
        let addresses = [before.0, now.0].concat();
        let could_move: Vec<bool> = addresses.iter().map(|ip| self.may_move(&[*ip])).collect();
        for ((addresses, is_moved), change) in [(now, 1), (before, -1)] {
            for ip in addresses {
                let requests = self.requests.entry(*ip).or_default();
                requests.services += change;
                requests.moves += if is_moved { change } else { 0 };
                if requests.services == 0 {
                    self.requests.remove(ip);
                }
            }
        }
        let changed = addresses.into_iter().zip(could_move);
        let changed = changed.filter(|(ip, could_move)| self.may_move(&[*ip]) != *could_move);
        changed.map(|(ip, _)| ip).collect()
    }

    /// How many Services have an IP.
    pub(super) fn services_with(&self, ip: IpAddr) -> i32 {
        self.requests
            .get(&ip)
            .map_or(0, |requests| requests.services)
    }

    /// Whether all Services with these addresses request that they move to this node.
    fn may_move(&self, addresses: &[IpAddr]) -> bool {
        let is_requested = |ip| {
            let requests = self.requests.get(ip);
            requests.is_some_and(|requests| requests.moves == requests.services)
        };
        !addresses.is_empty() && addresses.iter().all(is_requested)
    }

    /// The number of another node. The lowest wins.
    pub(super) fn claim_of(&self, node: &str, ip: IpAddr) -> u32 {
        let held = self.others.get(node).and_then(|held| held.get(&ip));
        held.copied().unwrap_or(NO_CLAIM)
    }

    /// The number of this node; `all` are the addresses of the Service.
    pub(super) fn own_claim(&self, ip: IpAddr, all: &[IpAddr]) -> u32 {
        let own = self.own.get(&ip).filter(|_| self.is_active);
        let claim = own.map_or(NO_CLAIM, |own| own.number);
        match self.before_others(ip) {
            Some(number) if self.may_move(all) => claim.min(number),
            _ => claim,
        }
    }

    /// A lower number than that of any other node with the address.
    fn before_others(&self, ip: IpAddr) -> Option<u32> {
        let others = self.others.values();
        let first = others.filter_map(|held| held.get(&ip)).min()?;
        Some((first & !CUT_OFF).saturating_sub(1))
    }

    fn next_claim_number(&self) -> u32 {
        let time = self.time.saturating_add(FIRST);
        time.max(self.highest + 1).min(CUT_OFF - 2)
    }

    /// Counts one more Service that this node announces with `ip`. `all` are the addresses of that Service.
    pub(super) fn take(&mut self, ip: IpAddr, all: &[IpAddr]) {
        let before_others = self.before_others(ip).filter(|_| self.may_move(all));
        let number = before_others.unwrap_or_else(|| {
            self.highest = self.next_claim_number();
            self.highest | if self.is_partitioned { CUT_OFF } else { 0 }
        });
        let new = Own {
            number,
            services: 0,
        };
        self.own.entry(ip).or_insert(new).services += 1;
    }

    /// Counts one Service less that this node announces with `ip`.
    pub(super) fn release(&mut self, ip: IpAddr) {
        if let Some(own) = self.own.get_mut(&ip) {
            own.services -= 1;
            if own.services == 0 {
                self.own.remove(&ip);
            }
        }
    }

    pub(super) fn held(&self) -> Held {
        let own = self.own.iter();
        own.map(|(ip, own)| (*ip, own.number)).collect()
    }
}
