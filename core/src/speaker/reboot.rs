//! Lets a rebooted node rank last until it can forward.
//!
//! The speaker uses the host's network, so it runs before kube-proxy has written its rules and before the CNI agent has restored the routes
//! to other nodes. No Node condition shows that. The speaker therefore connects to the cluster IP of a Service with endpoints on other nodes,
//! which needs both. If that never succeeds, for example because of a NetworkPolicy, the hold-down ends by itself.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Instant;

use ferrolb_compat::go::ip::parse_ip;

use super::{Effect, Speaker};
use crate::view::{ObjectKey, Service};

/// Exists while the node ranks last.
#[derive(Debug, Default)]
pub(super) struct RebootHoldDown {
    /// When the hold-down started. `None` until the first tick after startup.
    since: Option<Instant>,
    /// The cluster IP and a TCP port of each Service.
    targets: BTreeMap<ObjectKey, SocketAddr>,
    /// The Service that was checked last. Checks rotate through the Services, because some may be broken.
    last_checked: Option<ObjectKey>,
}

impl RebootHoldDown {
    pub(super) fn add_target(&mut self, service: &Service) {
        let ip = service.cluster_ips.first().and_then(|ip| parse_ip(ip));
        let port = service.ports.iter().find(|port| &*port.protocol == "TCP");
        if let Some((ip, port)) = ip.zip(port) {
            let target = SocketAddr::new(ip, port.port);
            self.targets.insert(service.key.clone(), target);
        }
    }
}

impl Speaker {
    /// Tells a new speaker that its node has just booted. The caller must then report the result of each [`Effect::CheckForwarding`].
    pub fn after_reboot(mut self) -> Self {
        self.reboot = Some(RebootHoldDown::default());
        self
    }

    pub(super) fn is_held_down_after_reboot(&self) -> bool {
        let mut settings = self.config().into_iter().map(|config| &config.settings);
        self.reboot.is_some() && settings.any(|settings| settings.reboot_hold_down.is_some())
    }

    /// Starts the next check. Without a Service to check, no connection can fail either.
    pub(super) fn check_forwarding(&mut self) {
        let Some(reboot) = &self.reboot else {
            return;
        };
        let has_remote_endpoint = |key: &ObjectKey| {
            let entry = self.services.get(key);
            let state = entry.and_then(|entry| self.pools.state_of(entry).ok());
            state.is_some_and(|state| {
                let mut nodes = state.endpoints.nodes.iter();
                nodes.any(|node| *node != self.params.node_name)
            })
        };
        let after = reboot.last_checked.as_ref().map_or(Unbounded, Excluded);
        let next = reboot
            .targets
            .range::<ObjectKey, _>((after, Unbounded))
            .chain(&reboot.targets)
            .find(|(key, _)| has_remote_endpoint(key))
            .filter(|_| self.is_held_down_after_reboot())
            .map(|(key, target)| (key.clone(), *target));
        match (next, &mut self.reboot) {
            (Some((key, target)), Some(reboot)) => {
                reboot.last_checked = Some(key);
                self.commands.push_back(Effect::CheckForwarding(target));
                self.update_drained();
            }
            _ => self.end_reboot_hold_down(),
        }
    }

    pub(super) fn forwarding_checked(&mut self, works: bool) {
        if works && self.reboot.is_some() {
            tracing::info!(
                event = "forwardingWorks",
                "this node reaches the pods of other nodes after its reboot, taking its IPs back"
            );
            self.end_reboot_hold_down();
        }
        self.check_forwarding();
    }

    pub(super) fn tick_reboot_hold_down(&mut self, now: Instant) {
        let length = self
            .config()
            .and_then(|config| config.settings.reboot_hold_down);
        if let Some(reboot) = &mut self.reboot
            && reboot.last_checked.is_some()
            && now >= *reboot.since.get_or_insert(now) + length.unwrap_or_default()
        {
            tracing::warn!(
                event = "forwardingUnverified",
                "no connection from this node to a Service has succeeded since its reboot, taking its IPs back regardless"
            );
            self.end_reboot_hold_down();
        }
    }

    fn end_reboot_hold_down(&mut self) {
        self.reboot = None;
        self.update_drained();
    }
}
