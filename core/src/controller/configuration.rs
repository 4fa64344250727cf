//! The configuration of the controller.

use std::net::IpAddr;

use super::Controller;
use crate::config::live::Rejection;
use crate::config::{Config, Pool};
use crate::controller::allocator::Allocator;
use crate::reason::{self, Problem, Reason};
use crate::view::{ConfigSource, ObjectKey};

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
            self.must_process_all = true;
            self.update_owners();
        }
    }

    /// Rejects a ConfigMap whose pools lack assigned addresses.
    fn may_replace(&self, config: &Config) -> Result<(), Rejection> {
        if config.format.reassign_addresses() {
            return Ok(());
        }
        let is_ours = |key: &ObjectKey| {
            let tracked = self.services.get(key);
            tracked.is_some_and(|tracked| self.classes.contains(&tracked.service))
        };
        let mut leader = Allocator::default();
        let allocator = if self.is_running {
            &self.allocator
        } else {
            // A follower decides as the leader would, so that the next leader uses the same configuration.
            leader.replace_pools(self.config().map_or(&[], |config| &config.pools));
            self.adopt_addresses(&mut leader);
            &leader
        };
        let checked = allocator.check_pools(&config.pools, is_ours);
        checked.map_err(|error| (String::new(), error.to_string()))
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
