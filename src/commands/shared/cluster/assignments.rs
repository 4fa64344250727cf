//! Runs the controller's decisions on the cluster's objects. That explains a pending Service while no controller is running, and shows what
//! the components' routes keep private, such as sharing keys.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

use ferrolb_compat::Format;
use ferrolb_core::classes::Classes;
use ferrolb_core::config::Config;
use ferrolb_core::config::sources::{DELETION_DELAY, SETTLE_TIME};
use ferrolb_core::controller::Controller;
use ferrolb_core::dry_run::DryRun;
use ferrolb_core::view::{Change, ObjectKey, Service, StatusWrite};

use super::Components;

/// The Services of type LoadBalancer, and what FerroLB's controller decides about them.
pub(crate) struct Assignments {
    pub(crate) controller: Controller,
    /// The classes that this load balancer handles.
    pub(crate) classes: Classes,
    /// The Services that this load balancer handles.
    pub(crate) services: BTreeMap<ObjectKey, Service>,
    /// The Services of another `loadBalancerClass`.
    pub(crate) others: BTreeMap<ObjectKey, Service>,
    /// Statuses that FerroLB's controller would write now.
    pub(crate) changes: Vec<StatusWrite>,
    /// With custom resources, or while the format changes: the statuses that it would write once deleted objects no longer count.
    pub(super) delayed_changes: Vec<StatusWrite>,
    /// The format that takes over then, if that is another one.
    pub(super) next_format: Option<Format>,
    /// Whether the running controller uses an earlier configuration that is not stored, because the newest one is rejected or deleted. Then
    /// its decisions cannot be replayed.
    pub(crate) has_earlier_config: bool,
}

impl Assignments {
    pub(super) fn replay(
        new_controller: impl Fn() -> Controller,
        classes: Classes,
        components: &Components,
        objects: Vec<Change>,
    ) -> Self {
        let mut configured = components
            .controllers()
            .filter(|running| running.state.has_config)
            .peekable();
        let is_configured = configured.peek().is_some();
        let start = || {
            let mut controller = new_controller();
            controller.has_earlier_config = is_configured;
            let mut run = DryRun::new(Instant::now(), controller);
            run.apply(objects.iter().cloned());
            run.wait(SETTLE_TIME);
            run
        };
        let now = start();
        let later = now.controller.has_pending_deletion().then(|| {
            let mut run = start();
            run.wait(DELETION_DELAY);
            run
        });
        let later = later.as_ref().unwrap_or(&now);
        let formats = [&now, later].map(|run| run.controller.config().map(|config| config.format));
        let next_format = formats[1].filter(|_| formats[0] != formats[1]);
        let delayed_changes = if formats
            .into_iter()
            .flatten()
            .any(Format::reassign_addresses)
        {
            later.writes()
        } else {
            Vec::new()
        };
        let (changes, controller) = (now.writes(), now.controller);
        let (services, others) = objects
            .into_iter()
            .filter_map(|change| match change {
                // Kubernetes 1.22 cannot select Services by their type.
                Change::Service(service) if service.is_load_balancer => {
                    Some((service.key.clone(), *service))
                }
                _ => None,
            })
            .partition(|(_, service)| classes.contains(service));
        let stats = controller.stats();
        let is_stored = stats.config_loaded && stats.config_stale;
        let has_earlier_config =
            !is_stored && configured.any(|running| running.state.is_config_stale);
        Self {
            controller,
            classes,
            services,
            others,
            changes,
            delayed_changes,
            next_format,
            has_earlier_config,
        }
    }

    pub(crate) fn config(&self) -> Option<&Config> {
        self.controller.config()
    }

    pub(crate) fn is_in_pool(&self, ip: IpAddr) -> bool {
        self.config()
            .is_some_and(|config| config.pools.iter().any(|pool| pool.contains(ip)))
    }
}
