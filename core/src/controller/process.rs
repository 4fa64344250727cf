//! Processes one Service: decides on its IPs, finds what the user has to correct, and writes its status unless a probe is pending.

use std::net::IpAddr;

use super::decision::{Decider, Decision};
use super::{Controller, Effect, request, warnings};
use crate::ip::Quoted;
use crate::ip_conflicts::IpOwner;
use crate::log::format_list;
use crate::reason::{self, Reason};
use crate::view::{KubernetesEvent, Labels, ObjectKey};

impl Controller {
    /// Processes a Service, and those that lose a reservation to it. Returns whether anything has changed for the Service itself.
    pub(super) fn process(&mut self, key: &ObjectKey) -> bool {
        let displaced = self.cancel_reservations_for(key);
        let has_changed = self.converge(key);
        for other in &displaced {
            self.converge(other);
        }
        has_changed
    }

    /// Processes a Service after something else has changed: now, or as soon as the configuration is complete.
    pub(super) fn process_again(&mut self, key: &ObjectKey) {
        if self.config.is_changing {
            self.must_process_all = true;
        } else if self.is_running {
            self.process(key);
        }
    }

    /// Why the IPs in a Service's status are being replaced.
    pub fn why_replaced(&self, key: &ObjectKey) -> Option<&str> {
        self.services.get(key)?.why_replaced.as_deref()
    }

    fn converge(&mut self, key: &ObjectKey) -> bool {
        let Some((addresses, mut decision)) = self.decide(key) else {
            return false;
        };
        self.waiting.set(key, decision.waits_for.take());
        let mut problems = std::mem::take(&mut decision.problems);
        problems.extend(self.warnings(key));
        let mut has_changed = decision.has_changed || decision.has_new_ips;
        if let Some(addresses) = addresses {
            has_changed |= self.write_or_reserve(key, addresses, decision);
        }
        if let Some(tracked) = self.services.get_mut(key) {
            has_changed |= tracked.problems != problems;
            tracked.problems = problems;
            if tracked.is_irrelevant() {
                self.services.remove(key);
            }
        }
        has_changed
    }

    /// Returns the IPs that the Service should have, unless its status has to stay as it is. `None`: it cannot be decided yet.
    fn decide(&mut self, key: &ObjectKey) -> Option<(Option<Vec<IpAddr>>, Decision)> {
        let (tracked, config) = (self.services.get_mut(key)?, self.config.current.as_ref()?);
        // A decision about an incomplete Service could be wrong. As with another class, its IPs are only kept from other Services.
        let is_ours = self.classes.contains(&tracked.service) && !tracked.service.is_incomplete;
        let needs_ip = is_ours && tracked.service.is_load_balancer;
        let namespace = match self.namespaces.get(key.namespace()) {
            Some(labels) => labels,
            // The Service is processed when the labels of its namespace are known.
            None if config.needs_namespaces() => {
                let is_pending = needs_ip && tracked.service.ingress.is_empty();
                let problem = is_pending.then_some(Reason::new(reason::UnknownNamespace));
                tracked.problems = problem.into_iter().collect();
                return None;
            }
            None => &Labels::new(),
        };
        let format = config.format;
        let reserved = tracked.reserved.take().filter(|_| needs_ip);
        let mut decider = Decider {
            allocator: &mut self.allocator,
            service: &request::interpret(&tracked.service, format),
            namespace,
            format,
            is_ours,
            is_changing: format.reassign_addresses() && !self.config.is_settled(),
            has_foreign_status: tracked.has_foreign_status,
            decision: Decision::default(),
        };
        // A reservation stays for the same reasons as IPs in the status.
        let current = match &reserved {
            Some(ips) => ips.iter().copied().map(Some).collect(),
            None => tracked.status(),
        };
        let addresses = decider.decide(&current);
        let mut decision = decider.decision;
        decision.has_new_ips |=
            reserved.is_some() && addresses.as_ref().is_some_and(|ips| !ips.is_empty());
        // A decision about reserved or unwritten IPs does not see why the status is being replaced.
        let is_about_status = reserved.is_none() && tracked.written.is_none();
        if is_about_status || tracked.why_replaced.is_none() {
            tracked.why_replaced = decision.why_replaced.take().map(Into::into);
        }
        let pool = self.allocator.pool(key).unwrap_or_default();
        tracked.claimed_pool.take_if(|claimed| *claimed == pool);
        Some((addresses, decision))
    }

    /// The problems that do not keep a Service from getting its IPs, but make it behave differently than the user expects.
    fn warnings(&self, key: &ObjectKey) -> Vec<Reason> {
        let mut found = Vec::new();
        let (Some(tracked), Some(config)) = (self.services.get(key), self.config()) else {
            return found;
        };
        let (service, format) = (&tracked.service, config.format);
        if !self.classes.contains(service) || service.is_incomplete {
            return found;
        }
        if !service.is_load_balancer {
            found.extend(warnings::request_without_effect(service, format));
            return found;
        }
        let pool = self.allocator.pool(key).unwrap_or_default();
        let addresses = self.allocator.addresses(key).unwrap_or_default();
        let claimed = tracked.claimed_pool.as_ref();
        let is_misread =
            claimed.is_some_and(|name| config.pools.iter().any(|pool| pool.name == *name));
        if !self.is_controller_only()
            && let Some(pool) = self.allocator.assigned_pool(key)
        {
            found.extend(warnings::why_not_announced(config, pool, &service.labels));
        }
        found.extend(warnings::ignored_annotations(
            service,
            format,
            is_misread,
            !addresses.is_empty(),
        ));
        found.extend(warnings::warn_of_external_ip(config, service, addresses));
        found.extend(warnings::one_family(config, service, pool, addresses));
        found.extend(self.pod_networks.iter().find_map(|(network, node)| {
            let address = *addresses.iter().find(|ip| network.contains(*ip))?;
            // Calico ignores `podCIDRs`. If a pod CIDR contains a node's IP, the pods cannot really be using that CIDR.
            let mut node_ips = self.infrastructure.nodes.values().flatten();
            let node = node.clone();
            (!node_ips.any(|ip| network.contains(ip)))
                .then_some(Reason::new(reason::PodNetwork { address, node }))
        }));
        found.extend(addresses.iter().find_map(|ip| {
            let owner = self.allocator.owners.get(ip)?;
            let is_needed = owner.is_infrastructure() || *owner == IpOwner::Gateway;
            let is_hidden = self.allocator.has_ipvs_on_several_nodes && is_needed;
            is_hidden.then(|| {
                Reason::new(reason::HiddenByIpvs {
                    address: *ip,
                    owner: owner.clone(),
                })
            })
        }));
        found
    }

    /// Writes the status with these IPs, or reserves them until their probes are over. Returns whether there is a new write.
    fn write_or_reserve(
        &mut self,
        key: &ObjectKey,
        addresses: Vec<IpAddr>,
        decision: Decision,
    ) -> bool {
        let Some(tracked) = self.services.get(key) else {
            return false;
        };
        let shown: Vec<IpAddr> = tracked.status().into_iter().flatten().collect();
        for ip in shown.iter().filter(|ip| !addresses.contains(ip)) {
            self.probes.release(*ip, tracked.was_assigned_here);
        }
        let mut new_ips = addresses.clone();
        new_ips.retain(|ip| !shown.contains(ip));
        let must_wait = self.await_probes(&new_ips);

        let Some(tracked) = self.services.get_mut(key) else {
            return false;
        };
        if must_wait {
            tracked.reserved = Some(addresses.into());
            return false;
        }
        let pool = self.allocator.pool(key).unwrap_or_default();
        let mut event = decision.event;
        if decision.has_new_ips {
            tracked.was_assigned_here = true;
            tracing::info!(
                event = "ipAllocated",
                service = %key,
                ips = format_list(addresses.iter()),
                pool,
                "IP address assigned by controller"
            );
            event = Some(KubernetesEvent {
                about: tracked.service.reference(),
                warning: false,
                reason: "IPAllocated",
                message: format!("Assigned IP {}", Quoted(&addresses)),
            });
        }
        let shows_pool = self.config.format().new_service_fields();
        let write = tracked.write(addresses, shows_pool.then(|| pool.to_owned()), &mut event);
        let is_written = write.is_some();
        self.effects.extend(write.map(Effect::WriteStatus));
        self.effects.extend(event.map(Effect::Event));
        is_written
    }
}
