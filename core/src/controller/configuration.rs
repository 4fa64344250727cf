//! The configuration of the controller.

use std::borrow::Cow;
use std::net::IpAddr;

use ferrolb_compat::go::ip::parse_ip;

use super::{Controller, decision};
use crate::config::live::Rejection;
use crate::config::{Config, Pool};
use crate::controller::allocator::{Allocator, IncompatiblePools};
use crate::reason::{self, Problem, Reason};
use crate::view::{ConfigSource, ObjectKey, Service};

impl Controller {
    /// Whether deleted objects of the configuration still count, so that more can change without another edit.
    pub fn has_pending_deletion(&self) -> bool {
        self.config.has_pending_deletion()
    }

    /// What the active configuration was read from. Unlike [`Controller::active_source`], it can have an invalid BGPPeer.
    pub(crate) fn source_in_use(&self) -> Option<&ConfigSource> {
        self.config
            .source()
            .filter(|_| self.config.error().is_none())
            .or(self.config.active_source.as_deref())
    }

    /// The pool of the active configuration that has an IP.
    pub(crate) fn pool_with(&self, ip: IpAddr) -> Option<&Pool> {
        self.allocator.pool_of(ip)
    }

    /// Activates the newest valid configuration, if it may replace the active one.
    pub(super) fn update_config(&mut self) {
        let Some(config) = self.config.candidate(self.is_synced) else {
            return;
        };
        let answer = self.may_replace(&config);
        if self.config.decide(answer) {
            self.allocator.replace_pools(&config.pools);
            self.allocator.remember(config.settings.remember_released);
            self.cancel_reservations_outside_pools();
            self.must_process_all = true;
            self.update_owners();
        }
    }

    /// Rejects a ConfigMap whose pools lack assigned addresses.
    fn may_replace(&self, config: &Config) -> Result<(), Rejection> {
        if config.format.reassign_addresses() {
            return Ok(());
        }
        let mut leader = Allocator::default();
        let allocator = if self.is_running {
            &self.allocator
        } else {
            // A follower decides as the leader would, so that the next leader uses the same configuration.
            leader.replace_pools(self.config().map_or(&[], |config| &config.pools));
            self.adopt_addresses(&mut leader);
            &leader
        };
        allocator
            .check_pools(&config.pools, |key, assigned| {
                self.committed_ips(key, assigned)
            })
            .map_err(|error| (String::new(), error.to_string()))
    }

    /// The IPs that one of our Services has in its status or in a pending write. IPs that await their conflict probe do not count: the
    /// speakers and the standby controller cannot see them, and would accept a configuration that the leader rejects.
    fn committed_ips<'a>(
        &self,
        key: &ObjectKey,
        assigned: &'a [IpAddr],
    ) -> Option<Cow<'a, [IpAddr]>> {
        let tracked = self.services.get(key)?;
        if !self.classes.contains(&tracked.service) {
            return None;
        }
        if tracked.reserved.is_none() {
            return Some(assigned.into());
        }
        // The status can still have the IPs that the reserved ones will replace. Those of another load balancer are in no pool.
        let former: Vec<IpAddr> = tracked
            .status()
            .into_iter()
            .map(|ip| ip.filter(|ip| self.pool_with(*ip).is_some()))
            .collect::<Option<_>>()?;
        (!former.is_empty()).then(|| former.into())
    }

    /// Judges the active configuration as another controller would, whose unknown pools have all IPs in these Services' statuses.
    ///
    /// # Errors
    /// That controller would reject the configuration.
    pub(crate) fn check_statuses(&self, services: &[Service]) -> Result<(), IncompatiblePools> {
        let Some(config) = self
            .config()
            .filter(|config| !config.format.reassign_addresses())
        else {
            return Ok(());
        };
        let mut allocator = Allocator::default();
        for service in services.iter().filter(|service| self.is_ours(service)) {
            let status: Vec<_> = service.ingress.iter().map(|ip| parse_ip(ip)).collect();
            decision::adopt(&mut allocator, service, true, &status);
        }
        allocator.check_pools(&config.pools, |_, assigned| Some(assigned.into()))
    }

    /// What is wrong in the newest configuration.
    pub(super) fn refusals(&self) -> Vec<Problem> {
        let mut found = Vec::new();
        let mut add = |about, reason| found.push(Problem { about, reason });
        let source = self.config.source();
        if let Some((about, error)) = self.refused() {
            let (error, result) = (error.to_owned(), self.without_new_config());
            let reason = match source {
                None => Reason::new(reason::ConfigMissing(result)),
                Some(_) => Reason::new(reason::ConfigRefused { error, result }),
            };
            add(about.clone(), reason);
        }
        if let (Some(source), Some(config)) = (source, self.config()) {
            for peer in &config.invalid_peers {
                let error = peer.error.to_string();
                let result = "but only for this peer, whose last valid settings stay in use";
                let about = source.object(&format!("BGPPeer {}", peer.name));
                add(about, Reason::new(reason::ConfigRefused { error, result }));
            }
            let unknown = &config.settings.unknown;
            if !unknown.is_empty() {
                add(
                    source.config_map(),
                    Reason::new(reason::SettingIgnored(unknown.clone())),
                );
            }
        }
        if let Some(about) = self.config.ignored() {
            let by_config_map = about.kind != "ConfigMap";
            add(about, Reason::new(reason::ConfigIgnored { by_config_map }));
        }
        if let Some((about, name)) = self.config.misnamed() {
            add(
                about.clone(),
                Reason::new(reason::ConfigMisnamed(name.to_owned())),
            );
        }
        found
    }

    /// For messages: what happens without a new configuration.
    fn without_new_config(&self) -> &'static str {
        if self.has_config() {
            "keeping the last valid one"
        } else {
            "assigning no addresses"
        }
    }
}
