//! Compares two states of a cluster, by [dry runs](crate::dry_run) of the controller and the speakers.
//!
//! `ferrolb preflight`, `check`, `migrate` and `plan` build a [`State`] for now and one for afterwards, call [`predict`], and print the
//! result. The prediction assumes ready endpoints, established BGP sessions and no IP conflicts. [`Prediction::add_pods`] adds what
//! depends on the real endpoints, and [`Prediction::add_subnets`] what depends on the subnets of the nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

pub use self::announcements::AnnouncementChange;
pub use self::configuration::{ConfigChange, ConfigFault};
pub use self::local_traffic::Workload;
pub use self::program::{Access, Product, Program};
pub(crate) use self::program::{Feature, LAST_SHARING_WITH_SELECTORS};
pub use self::services::{NewIps, ServiceChange};
pub use self::sessions::SessionRestart;
pub(crate) use self::state::candidates;
pub use self::state::{State, Subject, Unchecked};
pub use self::subnets::SubnetLoss;
use crate::dry_run::{DryRun, ips_in_status, with_status};
use crate::speaker::Replay;
use crate::view::{ObjectKey, Service};

mod announcements;
mod configuration;
mod local_traffic;
mod program;
mod repair;
mod services;
mod sessions;
mod state;
mod subnets;
mod writes;

/// What is different once all delays have passed.
#[derive(Debug)]
pub struct Prediction {
    /// The Services whose IPs, announcements or routes change, sorted by namespace and name.
    pub changes: Vec<ServiceChange>,
    /// Why the new configuration would not take effect.
    pub config_faults: Vec<ConfigFault>,
    /// The input that this result does not cover.
    pub unchecked: Vec<Unchecked>,
    /// Empty until [`Prediction::add_subnets`] is called.
    pub subnet_losses: Vec<SubnetLoss>,
    pub before: DryRun,
    pub after: DryRun,
    /// The Services of the first state in their order, each with the IPs that work in that state.
    pub(crate) current: Vec<Service>,
    /// The speakers before and after. `None` if the first state has no known configuration.
    pub(crate) speakers: Option<[Replay; 2]>,
}

pub fn predict(now: Instant, before: &State, after: &State) -> Prediction {
    let is_restart = after.is_replacement || !before.has_known_config();
    let mut old = before.start(now, &before.services);
    old.settle();
    let current: Vec<Service> = before
        .services
        .iter()
        .map(|service| with_status(service, &working_ips(service, before, &old, is_restart)))
        .collect();

    let outcome = if is_restart {
        writes::restart(now, after, &current)
    } else {
        writes::apply(now, before, after, old.controller.stats().config_stale)
    };
    let speakers = (!before.configs.is_empty()).then(|| {
        [
            before.speakers(&old, None),
            after.speakers(&outcome.run, None),
        ]
    });
    let comparison = services::Comparison {
        after,
        current: by_key(&current),
        unedited: (!is_restart).then_some(&old),
        outcome: &outcome,
        announcements: speakers.as_ref().map(|speakers| {
            announcements::Comparison::new([&old, &outcome.run], speakers, [before, after])
        }),
    };
    let changes = comparison.changes();

    let mut unchecked = [&before.unchecked[..], &after.unchecked].concat();
    unchecked.extend(configuration::unknown_access(after, &old, &outcome.run));
    unchecked.sort();
    unchecked.dedup();
    Prediction {
        changes,
        config_faults: configuration::faults([before, after], &old, &outcome),
        unchecked,
        subnet_losses: Vec::new(),
        before: old,
        after: outcome.run,
        current,
        speakers,
    }
}

impl Prediction {
    pub fn change_of(&self, key: &ObjectKey) -> Option<&ServiceChange> {
        let index = self.changes.binary_search_by(|change| change.key.cmp(key));
        self.changes.get(index.ok()?)
    }
}

/// The IPs that a Service has to keep. A Service from a manifest has no status, and gets them from the dry run.
fn working_ips(service: &Service, state: &State, run: &DryRun, is_restart: bool) -> Vec<IpAddr> {
    let (shown, decided) = (ips_in_status(service), run.ips(service));
    if shown.is_empty() && state.has_known_config() {
        decided
    } else if is_restart || shown.iter().all(|ip| decided.contains(ip)) {
        shown
    } else {
        // The running controller takes these IPs away in any case.
        Vec::new()
    }
}

fn by_key(services: &[Service]) -> BTreeMap<&ObjectKey, &Service> {
    services
        .iter()
        .map(|service| (&service.key, service))
        .collect()
}
