//! The configuration of the speaker.
//!
//! Like the controller, the speaker rejects a ConfigMap that lacks addresses of a Service. With custom resources, it keeps announcing such
//! addresses until they change. All speakers check all Services, so that they agree. 0.12 only checks those that it announces.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use ferrolb_protocols::layer2::Command;

use super::service_state::Pools;
use super::{Announcer, Phase};
use crate::config::live::{Rejection, State};
use crate::config::settings::{Defaults, Layer2Settings};
use crate::config::{Config, Selector};
use crate::speaker::contract::Output;
use crate::view::ConfigSnapshot;

impl Announcer {
    pub(in crate::speaker) fn set_config_snapshot(
        &mut self,
        now: Instant,
        snapshot: &ConfigSnapshot,
    ) {
        self.moves.configured_at = Some(now).filter(|_| self.has_started());
        self.config.update(snapshot);
    }

    /// Until the start, the stored configuration stays active even if there is a newer one.
    pub(in crate::speaker) fn newest_config(&self) -> Option<Arc<Config>> {
        self.config
            .candidate(true)
            .or_else(|| self.config.current.clone())
    }

    pub(in crate::speaker) fn config_state(&self) -> State {
        let services = self.load_balancers();
        let mut services = services.filter(|(_, service)| !service.has_other_class);
        match self.config.state() {
            // Services have addresses, so other speakers may still have a configuration that was deleted.
            State::None if services.any(|(_, service)| !service.addresses.is_empty()) => {
                State::Refused
            }
            state => state,
        }
    }

    pub(in crate::speaker) fn awaits_first_config(&self) -> bool {
        self.config.awaits_first_config()
    }

    /// Activates and returns the newest valid configuration, if it may replace the active one. An election of all Services has to follow.
    pub(in crate::speaker) fn update_config(&mut self) -> Option<Arc<Config>> {
        let knows_services = self.phase == Phase::Running;
        let config = self.config.candidate(knows_services)?;
        let mut pools = Pools::new(&config, self.params.bgp_type);
        let answer = self.may_replace(&config, &mut pools);
        let previous = self.config.current.clone();
        let peer_error = self.peer_error(&config);
        if !self.config.decide_with_error(answer, peer_error) {
            return None;
        }
        let layer2 = |config: &Config| {
            let mut settings = config.settings.layer2.clone();
            settings.refresh_interval = settings.refresh_interval.or(self.params.refresh_interval);
            settings
        };
        let before = previous.as_deref().map(layer2).unwrap_or_default();
        self.bgp.keep_invalid_peers(previous.as_ref(), &config);
        let commands = |settings: &Layer2Settings| {
            [
                Command::UseInterfaces(settings.interfaces.clone()),
                Command::RefreshEvery(settings.refresh_interval),
                Command::AnswerPing(settings.answers_ping),
            ]
        };
        let now = commands(&layer2(&config)).into_iter();
        let changed = now
            .zip(commands(&before))
            .filter(|(command, old)| command != old);
        self.commands
            .extend(changed.map(|(command, _)| Output::Layer2(command)));
        let spare_ports = used_spare_ports(&config);
        let used_before = previous
            .as_deref()
            .map_or(Some(BTreeSet::new()), used_spare_ports);
        if spare_ports != used_before {
            let command = Command::UseSparePorts(spare_ports);
            self.commands.push_back(Output::Layer2(command));
        }
        self.election.ignores_node_ips = !config.settings.detects_conflicts;
        self.pools = pools;
        self.bgp.must_update_peers = true;
        Some(config)
    }

    /// The error of a BGPPeer that selects this node. It affects only that peer: all speakers must use the same pools and advertisements
    /// as the controller, or they would elect a node that does not announce.
    fn peer_error(&self, config: &Config) -> Option<Rejection> {
        config
            .invalid_peers
            .iter()
            // Before the start, the labels of this node may be unknown.
            .filter(|_| self.phase == Phase::Running)
            .find(|peer| Selector::any(&peer.node_selectors, &self.bgp.node_labels))
            .map(|peer| (format!("BGPPeer {}", peer.name), peer.error.to_string()))
    }

    /// Rejects a configuration whose pools lack addresses of a Service.
    fn may_replace(&self, config: &Config, pools: &mut Pools) -> Result<(), Rejection> {
        // Another load balancer can keep the address of its Service.
        let services = self.load_balancers();
        for (key, service) in services.filter(|(_, service)| !service.has_other_class) {
            let ips = &service.addresses;
            let (Err(_), Ok(old)) = (pools.find(ips), self.pools.find(ips)) else {
                continue;
            };
            if !config.format.reassign_addresses() {
                let error = format!("service {key} needs addresses that the new config lacks");
                return Err((String::new(), error));
            }
            pools.keep(ips, old);
        }
        Ok(())
    }
}

/// See [`Command::UseSparePorts`]. The names in `layer2.interfaces` have a command of their own.
fn used_spare_ports(config: &Config) -> Option<BTreeSet<String>> {
    let names = config
        .l2_advertisements
        .iter()
        .flat_map(|advertisement| advertisement.interfaces.iter().cloned());
    (config.settings.defaults == Defaults::Ferrolb).then(|| names.collect())
}
