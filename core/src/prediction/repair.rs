//! Judges an edit that repairs a rejected configuration, while the active one cannot be read.
//!
//! That is the case with MetalLB's RBAC. Nothing then shows which IPs are announced today, so a comparison finds no loss. `ferrolb plan`
//! calls [`Prediction::add_unannounced_services`], which counts each IP that would not be announced afterwards as not checked.

use std::net::IpAddr;

use super::services::first_errors;
use super::{Prediction, ServiceChange, State, Subject, Unchecked};
use crate::dry_run::ips_in_status;
use crate::text::list;
use crate::view::{ObjectKey, Service};

impl Prediction {
    /// Does nothing if the active configuration is known.
    pub fn add_unannounced_services(&mut self, states: [&State; 2]) {
        let Some([_, speakers]) = &self.speakers else {
            return;
        };
        if !self.may_end_unknown_announcements(states) {
            return;
        }
        let forecast = speakers.forecast();
        let is_harmed = |key| self.change_of(key).is_some_and(ServiceChange::is_harmful);
        let unannounced: Vec<&ObjectKey> = self
            .current
            .iter()
            .filter(|service| service.is_load_balancer && !is_harmed(&service.key))
            .filter(|service| {
                self.kept_ips(service)
                    .any(|ip| !forecast.contains_key(&(service.key.clone(), ip)))
            })
            .map(|service| &service.key)
            .filter(|key| !self.change_of(key).is_some_and(|change| change.is_removed))
            .collect();
        if unannounced.is_empty() {
            return;
        }
        let errors = first_errors(self.after.controller.problems().chain(speakers.problems()));
        let cause = unannounced
            .iter()
            .find_map(|key| Some(format!(". Service {key}: {}", errors.get(*key)?)))
            .unwrap_or_default();
        let message = format!(
            "whether the edit takes Services down, because the active configuration cannot be read. With the new one, no node would announce {}{cause} (correct the configuration, unless you intend that)",
            list(&unannounced)
        );
        self.unchecked
            .push(Unchecked::new(Subject::SomeServices, message));
    }

    /// Whether the edit replaces an active configuration that cannot be read with one that relies on the speakers.
    pub(super) fn may_end_unknown_announcements(&self, [before, after]: [&State; 2]) -> bool {
        let controller = &self.after.controller;
        before.has_earlier_config
            && before.newest_config() != after.newest_config()
            && controller.config().is_some()
            && !controller.is_controller_only()
    }

    /// The present IPs of a Service that the speakers have to announce afterwards. Those of another load balancer are not among them.
    fn kept_ips(&self, service: &Service) -> impl Iterator<Item = IpAddr> {
        let controller = &self.after.controller;
        // With the ConfigMap, the speakers also announce Services of other classes.
        let is_handled = controller.pool_of(&service.key).is_some() || controller.uses_config_map();
        ips_in_status(service)
            .into_iter()
            .filter(move |ip| is_handled && controller.pool_with(*ip).is_some())
    }
}
