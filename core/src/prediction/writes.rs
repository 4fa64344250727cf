//! Takes a controller from one state to the next.
//!
//! A running controller sees one write after the other, and the user does not control their order. The dry run therefore tries the
//! extreme orders: the configuration first or last, and the Services that release or request an IP first or last.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ferrolb_compat::Format;

use super::{State, by_key};
use crate::config::Config;
use crate::dry_run::{DryRun, History, ips_in_status, with_status};
use crate::view::{Change, Service};

pub(super) struct Outcome {
    /// The controller after the most favourable order.
    pub(super) run: DryRun,
    /// One for each order that was tried.
    pub(super) histories: Vec<History>,
    /// The controller's error, if it ends up rejecting the configuration after one of the other orders.
    pub(super) possible_rejection: Option<String>,
    /// Whether a Service that accepts any IP gets the one that it has in `run`.
    pub(super) is_deterministic: bool,
}

/// `current` has the IPs that the new controller finds in the statuses.
pub(super) fn restart(now: Instant, after: &State, current: &[Service]) -> Outcome {
    let current = by_key(current);
    let services: Vec<Service> = after
        .services
        .iter()
        .map(|service| match current.get(&service.key) {
            Some(old) if service.ingress.is_empty() => with_status(service, &ips_in_status(old)),
            _ => service.clone(),
        })
        .collect();
    let mut run = after.start(now, &services);
    run.settle();
    Outcome {
        histories: vec![run.history().clone()],
        run,
        possible_rejection: None,
        is_deterministic: true,
    }
}

pub(super) fn apply(
    now: Instant,
    before: &State,
    after: &State,
    has_rejected_config: bool,
) -> Outcome {
    let (config, services) = (config_writes(before, after), service_writes(before, after));
    let run_with = |state: &State, order: Vec<&Change>, batch_size: usize| {
        let mut run = state.start(now, &state.services);
        let old = run.controller.config().cloned();
        for batch in order.chunks(batch_size) {
            run.edit(batch);
        }
        // The delays begin when the controller learns the time.
        run.wait(Duration::ZERO);
        run.settle();
        (run, old)
    };
    let mut other_orders: Vec<Vec<&Change>> = Vec::new();
    if services.len() > 1 {
        other_orders.push(config.iter().chain(services.iter().rev()).collect());
    }
    if !config.is_empty() && !services.is_empty() {
        other_orders.push(services.iter().chain(&config).collect());
    }
    if !config.is_empty() && services.len() > 1 {
        other_orders.push(services.iter().rev().chain(&config).collect());
    }
    let (mut histories, mut possible_rejection) = (Vec::new(), None);
    let mut try_order = |state: &State, order: Vec<&Change>, batch_size| {
        let (run, _) = run_with(state, order, batch_size);
        if let Some((_, error)) = run.controller.refused() {
            possible_rejection = Some(error.to_owned());
        }
        histories.push(run.history().clone());
    };
    for order in other_orders {
        try_order(before, order, 1);
    }
    // A rejected configuration becomes active when the IPs that it lacks are released, unless a write of the same batch takes one.
    if has_rejected_config && services.len() > 1 {
        try_order(
            before,
            services.iter().chain(&config).collect(),
            services.len(),
        );
        try_order(
            before,
            services.iter().rev().chain(&config).collect(),
            services.len(),
        );
    }
    // A waiting Service can also take a released IP, because the configuration stays rejected while the former holder's new IP is probed.
    if has_rejected_config && !services.is_empty() && before.configs.len() > 1 {
        let mut active = before.clone();
        active.configs.pop();
        let newest = config_writes(&active, after);
        try_order(&active, services.iter().chain(&newest).collect(), 1);
    }
    let (run, old) = run_with(before, config.iter().chain(&services).collect(), 1);
    histories.push(run.history().clone());
    let is_deterministic = config.len() + services.len() <= 1
        && run
            .controller
            .config()
            .is_none_or(|new| has_predictable_choice(old.as_ref(), new));
    Outcome {
        run,
        histories,
        possible_rejection,
        is_deterministic,
    }
}

/// Each IPAddressPool is a write of its own, and only the running controller knows which IPs it remembers.
fn has_predictable_choice(old: Option<&Config>, new: &Config) -> bool {
    let mut old_pools: BTreeMap<_, _> = old
        .iter()
        .flat_map(|config| &config.pools)
        .map(|pool| (&pool.name, pool))
        .collect();
    let written = new
        .pools
        .iter()
        .filter(|pool| old_pools.remove(&pool.name) != Some(pool))
        .count();
    !new.settings.remember_released
        && (new.format == Format::ConfigMap || written + old_pools.len() <= 1)
}

/// The configuration, and the namespaces that its pools may select.
fn config_writes(before: &State, after: &State) -> Vec<Change> {
    let old_namespaces: BTreeMap<_, _> = before
        .other_objects
        .iter()
        .filter_map(|object| match object {
            Change::Namespace { name, labels } => Some((name, labels)),
            _ => None,
        })
        .collect();
    let namespaces = after.other_objects.iter().filter(|object| {
        matches!(object, Change::Namespace { name, labels } if old_namespaces.get(name) != Some(&labels))
    });
    let had_crds = before
        .newest_config()
        .is_some_and(|source| source.resources.is_some());
    let config = after
        .configs
        .last()
        .filter(|_| after.newest_config() != before.newest_config())
        .map(|snapshot| {
            let mut snapshot = snapshot.clone();
            // The CRDs stay installed. Without them, the controller would keep the custom resources.
            if had_crds {
                snapshot.source.resources.get_or_insert_default();
            }
            Change::Config(after.program.read_config(&snapshot))
        });
    namespaces.cloned().chain(config).collect()
}

/// Deletions come first, and Services that accept any IP last.
fn service_writes(before: &State, after: &State) -> Vec<Change> {
    let mut old = by_key(&before.services);
    let mut edited: Vec<&Service> = after
        .services
        .iter()
        .filter(|service| match old.remove(&service.key) {
            Some(old) => old != *service && (old.is_load_balancer || service.is_load_balancer),
            None => service.is_load_balancer,
        })
        .collect();
    edited.sort_by_key(|service| (service.is_load_balancer, !service.requests_ip()));
    let edits = edited
        .into_iter()
        .map(|service| Change::Service(Box::new(after.program.read_service(service))));
    old.into_keys()
        .cloned()
        .map(Change::ServiceDeleted)
        .chain(edits)
        .collect()
}
