//! Finds the Services that change, and how certain their new IPs are.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::writes::Outcome;
use super::{AnnouncementChange, State, announcements, by_key};
use crate::dry_run::{DryRun, ips_in_status};
use crate::reason::{Code, Problem, Reason, Severity};
use crate::view::{ObjectKey, Service};

/// The problems of a Service that would have an IP if it had come before another Service.
const LOST_RACE: [Code; 3] = [Code::NoFreeAddress, Code::AddressInUse, Code::PortInUse];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceChange {
    pub key: ObjectKey,
    pub old_ips: Vec<IpAddr>,
    pub new_ips: NewIps,
    /// Whether the Service is deleted, or gets another type while it has no IP. A type that takes an IP is often only a forgotten line.
    pub is_removed: bool,
    /// Whether an old IP is taken away with some order of the writes, if only for a moment.
    pub may_lose_ip: bool,
    /// What changes for the IPs that the Service keeps.
    pub announcements: Vec<AnnouncementChange>,
    /// In the words of the controller or the speakers. Empty if they have nothing to report.
    pub reason: String,
    /// The Service's first error afterwards. Only this shows that a new IP is not announced.
    pub(crate) error: Option<Code>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewIps {
    Certain(Vec<IpAddr>),
    /// The Service gets an IP, but which one depends on the order of the writes or on the controller's memory.
    Any,
    /// The order of the writes or of the retries decides whether the Service gets an IP.
    AnyOrNone,
}

impl ServiceChange {
    pub fn is_harmful(&self) -> bool {
        !self.is_removed && (self.may_lose_ip || self.is_withdrawn())
    }

    /// Whether this change harms the Service, and the Service's change in another prediction does not, or does so in another way.
    /// Which new IP replaces a lost one makes no difference.
    pub fn adds_harm_to(&self, other: Option<&Self>) -> bool {
        let is_same_harm = |other: &Self| {
            other.is_harmful()
                && (other.may_lose_ip || !self.may_lose_ip)
                && (other.is_withdrawn() || !self.is_withdrawn())
                && (self.error.is_none() || self.error == other.error)
        };
        self.is_harmful() && !other.is_some_and(is_same_harm)
    }

    /// Whether the Service keeps an IP that no node announces any more.
    pub fn is_withdrawn(&self) -> bool {
        self.announcements.iter().any(|change| change.new.is_none())
    }
}

pub(super) struct Comparison<'a> {
    pub(super) after: &'a State,
    pub(super) current: BTreeMap<&'a ObjectKey, &'a Service>,
    /// What the running controller does without any edit. `None` if another process replaces it.
    pub(super) unedited: Option<&'a DryRun>,
    pub(super) outcome: &'a Outcome,
    pub(super) announcements: Option<announcements::Comparison<'a>>,
}

impl Comparison<'_> {
    pub(super) fn changes(&self) -> Vec<ServiceChange> {
        let (remaining, of_other_types): (BTreeMap<_, _>, BTreeMap<_, _>) =
            by_key(&self.after.services)
                .into_iter()
                .partition(|(_, service)| service.is_load_balancer);
        let depends_on_order = remaining.values().any(|service| {
            let results = self.results(service);
            results.iter().any(Vec::is_empty) && !results.iter().all(Vec::is_empty)
        });
        let problems = self.problems();
        let is_contested = depends_on_order
            || self.unedited.is_some() && self.compete_for_released_ip(&remaining, &problems);
        let removed = self
            .current
            .values()
            .filter(|old| old.is_load_balancer && !remaining.contains_key(&old.key))
            .map(|old| ServiceChange {
                key: old.key.clone(),
                old_ips: ips_in_status(old),
                new_ips: NewIps::Certain(Vec::new()),
                is_removed: old.ingress.is_empty() || !of_other_types.contains_key(&old.key),
                may_lose_ip: !old.ingress.is_empty(),
                announcements: Vec::new(),
                reason: match of_other_types.contains_key(&old.key) {
                    true => "the type is no longer LoadBalancer".to_owned(),
                    false => "the Service is deleted".to_owned(),
                },
                error: None,
            });
        let mut changes: Vec<ServiceChange> = remaining
            .values()
            .filter_map(|service| self.change(service, problems.get(&service.key), is_contested))
            .chain(removed)
            .collect();
        changes.sort_by(|one, other| one.key.cmp(&other.key));
        changes
    }

    /// Whether a Service depends on a released IP that another Service could take first. No order of the writes shows that: waiting
    /// Services take turns, and only the running controller knows which is next.
    fn compete_for_released_ip(
        &self,
        remaining: &BTreeMap<&ObjectKey, &Service>,
        problems: &BTreeMap<ObjectKey, Reason>,
    ) -> bool {
        let controller = &self.outcome.run.controller;
        let old = assignments(&self.current, ips_in_status);
        let new = assignments(remaining, |service| self.outcome.run.ips(service));
        let released: BTreeSet<IpAddr> = old.difference(&new).map(|(_, ip)| *ip).collect();
        let accepts_any = |key: &ObjectKey| {
            remaining
                .get(key)
                .is_some_and(|service| !controller.interpret(service).requests_ip())
        };
        let waiting = problems
            .iter()
            .filter(|(_, reason)| reason.code() == Code::NoFreeAddress)
            .map(|(key, _)| key);
        let rivals: BTreeSet<&ObjectKey> = new
            .difference(&old)
            .map(|(key, _)| *key)
            .filter(|key| accepts_any(key))
            .chain(waiting)
            .collect();
        let pools = controller.stats().pools;
        let pools: BTreeMap<&str, _> = pools.iter().map(|pool| (&*pool.name, pool)).collect();
        let has_alternative = |key: &ObjectKey, ip: IpAddr| {
            let usage = controller
                .pool_of(key)
                .and_then(|name| pools.get(name))
                .map(|pool| if ip.is_ipv4() { pool.v4 } else { pool.v6 });
            accepts_any(key) && usage.is_some_and(|usage| usage.in_use < usage.capacity)
        };
        new.difference(&old).any(|(key, ip)| {
            released.contains(ip)
                && !has_alternative(key, *ip)
                && rivals.iter().any(|rival| rival != key)
        })
    }

    /// The first error of each Service afterwards.
    fn problems(&self) -> BTreeMap<ObjectKey, Reason> {
        let of_speakers = self
            .announcements
            .iter()
            .flat_map(|comparison| comparison.speakers.problems());
        first_errors(self.outcome.run.controller.problems().chain(of_speakers))
    }

    /// The IPs that a Service ends with, for each order of the writes.
    fn results(&self, service: &Service) -> Vec<Vec<IpAddr>> {
        self.outcome
            .histories
            .iter()
            .map(|history| {
                let last = history.get(&service.key).and_then(|all| all.last());
                last.cloned().unwrap_or_default()
            })
            .collect()
    }

    /// `is_contested`: the order of the writes or of the retries decides which Services get an IP at all.
    fn change(
        &self,
        service: &Service,
        problem: Option<&Reason>,
        is_contested: bool,
    ) -> Option<ServiceChange> {
        let (key, run) = (&service.key, &self.outcome.run);
        let old = self.current.get(key).filter(|old| old.is_load_balancer);
        let old_ips = old.map(|old| ips_in_status(old)).unwrap_or_default();
        let has_old_ips = |ips: &Vec<IpAddr>| old_ips.iter().all(|ip| ips.contains(ip));
        let may_lose_ip = self.outcome.histories.iter().any(|history| {
            let statuses = history.get(key).map_or(&[][..], Vec::as_slice);
            // A Service from a manifest begins without its IPs.
            let first = statuses.iter().position(has_old_ips).unwrap_or(0);
            !statuses[first..].iter().all(has_old_ips)
        });
        let ips = run.ips(service);
        let is_unanimous = self.results(service).iter().all(|result| *result == ips);
        let is_expected = ips == old_ips
            || ips == ips_in_status(service)
            || self.unedited.is_some_and(|run| run.ips(service) == ips);
        let may_win = is_contested
            && ips.is_empty()
            && problem.is_some_and(|reason| LOST_RACE.contains(&reason.code()));
        let keeps_ips = is_unanimous && is_expected && !may_lose_ip && !may_win;
        let announcements = match (&self.announcements, old) {
            (Some(comparison), Some(old)) => comparison.changes([old, service], &ips),
            _ => Vec::new(),
        };
        if keeps_ips && announcements.is_empty() && old.is_some() {
            return None;
        }

        let is_forced = if ips.is_empty() {
            !may_win
        } else {
            !is_contested && run.controller.interpret(service).requests_ip()
        };
        let why_replaced = run.controller.why_replaced(key).map(str::to_owned);
        let error = problem.map(Reason::code);
        let problem = problem.map(ToString::to_string);
        let reason = if ips.is_empty() || !may_lose_ip {
            problem
        } else {
            why_replaced
        };
        // The controller processes an edited Service before it retries the waiting ones.
        let is_deterministic =
            self.outcome.is_deterministic && !(is_contested && old_ips.is_empty());
        let new_ips = if keeps_ips || is_unanimous && (is_forced || is_deterministic) {
            NewIps::Certain(ips)
        } else if is_contested {
            NewIps::AnyOrNone
        } else {
            NewIps::Any
        };
        Some(ServiceChange {
            key: key.clone(),
            old_ips,
            new_ips,
            is_removed: false,
            may_lose_ip,
            announcements,
            reason: reason.unwrap_or_default(),
            error,
        })
    }
}

/// The first error of each Service.
pub(super) fn first_errors(problems: impl Iterator<Item = Problem>) -> BTreeMap<ObjectKey, Reason> {
    let mut errors = BTreeMap::new();
    for problem in problems {
        if problem.about.kind == "Service" && problem.reason.severity() == Severity::Error {
            errors.entry(problem.about.key).or_insert(problem.reason);
        }
    }
    errors
}

/// Each IP with the Service that has it.
fn assignments<'a>(
    services: &BTreeMap<&'a ObjectKey, &Service>,
    ips_of: impl Fn(&Service) -> Vec<IpAddr>,
) -> BTreeSet<(&'a ObjectKey, IpAddr)> {
    services
        .iter()
        .flat_map(|(key, service)| ips_of(service).into_iter().map(|ip| (*key, ip)))
        .collect()
}
