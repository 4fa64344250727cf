//! Finds the settings that the target release rejects, or interprets differently than 0.12.
//!
//! [`rejections`] decides what the target rejects. The advice of each error here says what to change in the configuration.
//! `other_targets` adds the options that avoid the error.

use std::collections::BTreeSet;

use super::draft::Draft;
use super::{Options, advertisements, frr_peers};
use crate::config::parse::DEFAULT_HOLD_TIME;
use crate::config::{BgpAdvertisement, BgpType, Config, Peer, Pool};
use crate::migrate::rejections::{self, MAX_PEER_PORT};
use crate::migrate::{MigrationProblem, since};

pub(super) struct Checks<'a> {
    /// The configuration with the differences that the user accepts.
    pub(super) config: Config,
    /// What to write instead of the configuration's BGP advertisements.
    pub(super) advertisements: Vec<BgpAdvertisement>,
    pub(super) mode: BgpType,
    pub(super) options: &'a Options,
    pub(super) problems: Vec<MigrationProblem>,
}

impl<'a> Checks<'a> {
    pub(super) fn run(config: &Config, options: &'a Options) -> Self {
        let mut checks = Self {
            config: config.clone(),
            advertisements: Vec::new(),
            mode: options.mode.unwrap_or_else(|| BgpType::of(config)),
            options,
            problems: Vec::new(),
        };
        checks.empty_pools();
        let original = checks.config.clone();
        let draft = Draft::new(&original, checks.mode, options.target);
        let high_ports = BTreeSet::from_iter(draft.peers_of(rejections::PEER_PORT).concat());
        let peers = std::mem::take(&mut checks.config.peers);
        for (index, mut peer) in peers.into_iter().enumerate() {
            if high_ports.contains(&index) {
                checks.high_port(&peer);
            }
            checks.hold_time(&mut peer);
            checks.keepalive_time(&mut peer);
            checks.config.peers.push(peer);
        }
        if draft.violates(rejections::BFD) {
            checks.native_bfd();
        }
        if draft.violates(rejections::IPV6) {
            checks.native_ipv6();
        }
        if checks.mode == BgpType::Frr {
            checks.frr_peers();
        }
        if draft.violates(rejections::ECHO_MODE) {
            checks.echo_mode();
        }
        for pool in checks.config.pools.clone() {
            checks.add_advertisements(&pool);
        }
        checks
    }

    /// See [`Options::current_mode`].
    pub(super) fn current_mode(&self) -> BgpType {
        self.options.current_mode.unwrap_or(self.mode)
    }

    pub(super) fn errors(&self) -> impl Iterator<Item = &MigrationProblem> {
        self.problems.iter().filter(|problem| problem.is_error)
    }

    fn error(&mut self, code: &'static str, message: String, advice: &str) {
        self.problems
            .push(MigrationProblem::error(code, message).with_fix(advice));
    }

    /// Reports a difference that stops the conversion unless the user accepts it. Only then the caller changes the configuration,
    /// so the final comparison still finds all other differences.
    fn accepts(&mut self, code: &'static str, message: String, advice: &str) -> bool {
        let accepted = self.options.allow.contains(code);
        if accepted {
            self.problems.push(MigrationProblem::warning(code, message));
        } else {
            self.error(code, message, advice);
        }
        accepted
    }

    /// Reports what FerroLB reads and the target does not. With `--allow`, it is written unchanged.
    fn only_for_ferrolb(&mut self, code: &'static str, message: String, advice: &str) {
        let advice = format!("{advice}; if you stay with FerroLB, --allow {code} is enough");
        self.accepts(code, message, &advice);
    }

    /// Removes pools without addresses, which newer releases reject. 0.12 accepts `192.0.2.1-2001:db8::1`, which contains none.
    fn empty_pools(&mut self) {
        let config = &mut self.config;
        let empty: BTreeSet<String> = config
            .pools
            .extract_if(.., |pool| pool.addresses.is_empty())
            .map(|pool| pool.name)
            .collect();
        let is_kept = |pools: &[String]| !pools.iter().any(|name| empty.contains(name));
        config
            .l2_advertisements
            .edit(|all| all.retain(|advertisement| is_kept(&advertisement.pools)));
        config
            .bgp_advertisements
            .edit(|all| all.retain(|advertisement| is_kept(&advertisement.pools)));
        for name in empty {
            let message = format!("pool {name} has no addresses and is left out");
            self.problems
                .push(MigrationProblem::warning("empty-pool", message));
        }
    }

    fn high_port(&mut self, peer: &Peer) {
        let (address, port) = (peer.peer_address, peer.peer_port);
        let message = format!(
            "peer {address}: port {port} is above {MAX_PEER_PORT}, the highest that a BGPPeer can have"
        );
        let advice = "let the router listen on a lower port and change peer-port, or keep using the ConfigMap";
        self.error(rejections::PEER_PORT, message, advice);
    }

    fn hold_time(&mut self, peer: &mut Peer) {
        let (address, target) = (peer.peer_address, self.options.target);
        if peer.hold_time.is_zero() && target < since::ZERO_TIMES {
            let message =
                format!("peer {address}: MetalLB {target} reads a hold time of 0 as 90 s");
            if self.accepts("hold-time", message, "set a hold-time of at least 3s") {
                peer.hold_time = DEFAULT_HOLD_TIME;
                peer.keepalive_time = peer.hold_time / 3;
            }
        }
    }

    fn keepalive_time(&mut self, peer: &mut Peer) {
        let (address, target) = (peer.peer_address, self.options.target);
        let third = peer.hold_time / 3;
        if peer.keepalive_time == third {
            return;
        }
        let message = if self.mode == BgpType::Native {
            format!(
                "peer {address}: MetalLB ignores the keepalive time in native mode and uses a third of the hold time"
            )
        } else if peer.keepalive_time.is_zero() && target < since::ZERO_TIMES {
            format!(
                "peer {address}: MetalLB {target} reads a keepalive time of 0 as a third of the hold time"
            )
        } else {
            return;
        };
        if self.accepts("keepalive-time", message, "remove keepalive-time") {
            peer.keepalive_time = third;
        }
    }

    fn native_bfd(&mut self) {
        let message = "MetalLB does not support BFD in native mode".to_owned();
        let advice = "remove bfd-profiles, and the bfd-profile of each peer";
        if self.accepts(rejections::BFD, message, advice) {
            self.config.bfd_profiles.clear();
            for peer in &mut self.config.peers {
                peer.bfd_profile.clear();
            }
        }
    }

    fn native_ipv6(&mut self) {
        let target = self.options.target;
        if self.config.has_bgp_routes(true) {
            let message = "MetalLB does not advertise IPv6 routes in native mode";
            let advice = "remove the IPv6 addresses from the BGP pools, which takes them from their Services";
            self.error(rejections::IPV6, message.to_owned(), advice);
        } else {
            let message = format!(
                "MetalLB {target} rejects BGPAdvertisements in native mode if any pool has IPv6 addresses"
            );
            let advice =
                "remove the IPv6 addresses from all pools, which takes them from their Services";
            self.error(rejections::IPV6, message, advice);
        }
    }

    fn frr_peers(&mut self) {
        let target = self.options.target;
        for conflict in frr_peers::conflicts(&self.config, target) {
            let message = format!(
                "peer {}: in the FRR mode of MetalLB {target}, {}",
                conflict.peer, conflict.rule
            );
            self.only_for_ferrolb(rejections::FRR, message, &conflict.advice);
        }
    }

    fn echo_mode(&mut self) {
        let target = self.options.target;
        let message = format!("MetalLB {target} rejects BFD echo mode together with IPv6 routes");
        let advice = "remove echo-mode from bfd-profiles; it has no effect with FerroLB";
        if self.accepts(rejections::ECHO_MODE, message, advice) {
            for profile in &mut self.config.bfd_profiles {
                profile.echo_mode = false;
            }
        }
    }

    fn add_advertisements(&mut self, pool: &Pool) {
        let (name, target) = (&pool.name, self.options.target);
        let chosen = advertisements::choose(&self.config, pool, self.current_mode(), target);
        let has_default_route = chosen.iter().any(|advertisement| {
            advertisement.aggregation_length == 0 && pool.has_family(false)
                || advertisement.aggregation_length_v6 == 0 && pool.has_family(true)
        });
        if has_default_route {
            let message = format!("pool {name}: an aggregation length of 0 cannot be converted");
            let advice = "set a length of at least 1, or keep using the ConfigMap";
            self.error("aggregation-length", message, advice);
        }
        if advertisements::have_conflict(&chosen, pool, target) {
            let message = format!(
                "pool {name}: MetalLB {target} rejects advertisements that have different localpref and the same aggregation length for IPv4 or IPv6"
            );
            let advice = "give them the same localpref, or different values of both aggregation-length and aggregation-length-v6";
            self.only_for_ferrolb(rejections::LOCAL_PREF, message, advice);
        }
        self.advertisements.extend(chosen);
    }
}
