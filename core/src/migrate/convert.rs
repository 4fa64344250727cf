//! Converts a configuration to custom resources.
//!
//! The result is the same as that of MetalLB's converter, unless the target release rejects it or interprets it differently than 0.12.
//! It is parsed again and compared with the configuration before it is written.

use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;

use serde_json::Value;

use super::write::{has_family, has_graceful_restart, write};
use super::{MigrationProblem, NOT_EQUIVALENT, Release, compare, names, routes};
use crate::config::parse::{DEFAULT_HOLD_TIME, parse_resources};
use crate::config::settings::Settings;
use crate::config::{BgpAdvertisement, BgpType, Config, Peer, Pool};

/// The highest port that the schema of BGPPeer accepts.
const MAX_PEER_PORT: u16 = 16384;

/// The codes of the errors that `ferrolb migrate convert --allow` accepts.
pub const CODES: [&str; 5] = [
    "hold-time",
    "keepalive-time",
    "bfd",
    "echo-mode",
    NOT_EQUIVALENT,
];

#[derive(Debug, Clone, Default)]
pub struct Options {
    pub target: Release,
    /// Whether the user has named the target. Otherwise FerroLB probably reads the resources, and MetalLB's Helm chart is of no concern.
    pub is_target_named: bool,
    /// The BGP implementation of the target. By default native if that supports the configuration.
    pub mode: Option<BgpType>,
    /// That of the running speakers, which decides between advertisements of the same route today. By default that of the target.
    pub current_mode: Option<BgpType>,
    /// Codes of differences that are accepted.
    pub allow: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub struct Conversion {
    /// Incomplete if one of the problems is an error.
    pub resources: Vec<Value>,
    pub problems: Vec<MigrationProblem>,
}

/// Converts a configuration.
pub fn convert(config: &Config, options: &Options) -> Conversion {
    let (config, renamed_pools) = names::rename(config);
    let mode = options.mode.unwrap_or_else(|| BgpType::of(&config));
    let mut checks = Checks {
        config,
        mode,
        options,
        problems: Vec::new(),
    };
    for (old, new) in &renamed_pools {
        let message = format!(
            "pool {old:?} is renamed to {new}, which affects Services that request it by name"
        );
        checks.warn("pool-renamed", message);
    }
    checks.empty_pools();
    checks.peers();
    match mode {
        BgpType::Native => checks.native(),
        BgpType::Frr => checks.frr(),
    }
    let current_mode = options.current_mode.unwrap_or(mode);
    let advertisements = checks.merged_advertisements(current_mode);
    checks.environment();
    let mut problems = checks.problems;
    let resources = write(&checks.config, &advertisements, mode, options.target);
    if !problems.iter().any(|problem| problem.is_error) {
        problems.extend(verify(&checks.config, &resources, current_mode));
    }
    Conversion {
        resources,
        problems,
    }
}

/// Compares the resources with the configuration that they were made from.
pub(super) fn verify(config: &Config, resources: &[Value], mode: BgpType) -> Vec<MigrationProblem> {
    let differences = match parse_resources(resources, None) {
        Ok(read) if read.invalid_peers.is_empty() => compare::differences(config, &read, mode),
        Ok(read) => {
            let peers = read.invalid_peers.iter();
            peers.map(|peer| peer.error.to_string()).collect()
        }
        Err(error) => error.diagnostics().map(ToString::to_string).collect(),
    };
    let problem = |difference| MigrationProblem::error(NOT_EQUIVALENT, difference);
    differences.into_iter().map(problem).collect()
}

/// The peers that MetalLB's FRR and FRR-K8s modes reject, each with the rule that it breaks.
fn broken_frr_rules(peers: &[Peer]) -> Vec<(IpAddr, &'static str)> {
    let router = |peer: &Peer| (peer.my_asn, peer.router_id);
    let (mut addresses, mut broken) = (HashSet::new(), Vec::new());
    for peer in peers {
        let address = peer.peer_address;
        if peers.first().map(router) != Some(router(peer)) {
            broken.push((address, "all peers need the same my-asn and router-id"));
        }
        if !addresses.insert(address) {
            broken.push((address, "each peer needs a different address"));
        }
    }
    broken
}

/// Checks for settings that the target release rejects or interprets differently than 0.12.
struct Checks<'a> {
    /// The configuration with the differences that the user accepts.
    config: Config,
    mode: BgpType,
    options: &'a Options,
    problems: Vec<MigrationProblem>,
}

impl Checks<'_> {
    fn warn(&mut self, code: &'static str, message: String) {
        self.problems.push(MigrationProblem::warning(code, message));
    }

    fn error(&mut self, code: &'static str, message: String) {
        self.problems.push(MigrationProblem::error(code, message));
    }

    /// Reports a difference that stops the conversion unless the user accepts it. Only then the caller changes the configuration,
    /// so the final comparison still finds all other differences.
    fn accepts(&mut self, code: &'static str, message: String) -> bool {
        let accepted = self.options.allow.contains(code);
        if accepted {
            self.warn(code, message);
        } else {
            self.error(code, message);
        }
        accepted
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

    fn peers(&mut self) {
        let target = self.options.target;
        let mut peers = std::mem::take(&mut self.config.peers);
        for peer in &mut peers {
            let address = peer.peer_address;
            if peer.peer_port > MAX_PEER_PORT {
                let port = peer.peer_port;
                self.error("peer-port", format!("peer {address}: port {port} is above {MAX_PEER_PORT}, the highest that MetalLB {target} accepts"));
            }
            if peer.hold_time.is_zero() && target < Release::new(14, 9) {
                let message =
                    format!("peer {address}: MetalLB {target} reads a hold time of 0 as 90 s");
                if self.accepts("hold-time", message) {
                    peer.hold_time = DEFAULT_HOLD_TIME;
                    peer.keepalive_time = peer.hold_time / 3;
                }
            }
            let third = peer.hold_time / 3;
            if peer.keepalive_time == third {
                continue;
            }
            let message = if self.mode == BgpType::Native {
                format!(
                    "peer {address}: MetalLB ignores the keepalive time in native mode and uses a third of the hold time"
                )
            } else if peer.keepalive_time.is_zero() && target < Release::new(14, 9) {
                format!(
                    "peer {address}: MetalLB {target} reads a keepalive time of 0 as a third of the hold time"
                )
            } else {
                continue;
            };
            if self.accepts("keepalive-time", message) {
                peer.keepalive_time = third;
            }
        }
        self.config.peers = peers;
    }

    fn native(&mut self) {
        if !self.config.bfd_profiles.is_empty() {
            let message = "MetalLB does not support BFD in native mode".to_owned();
            if self.accepts("bfd", message) {
                self.config.bfd_profiles.clear();
                for peer in &mut self.config.peers {
                    peer.bfd_profile.clear();
                }
            }
        }
        let target = self.options.target;
        if self.config.has_bgp_routes(true) {
            let message = "MetalLB does not advertise IPv6 routes in native mode";
            self.error("ipv6", message.to_owned());
        } else if target < Release::new(14, 9)
            && !self.config.bgp_advertisements.is_empty()
            && self.config.pools.iter().any(|pool| has_family(pool, true))
        {
            self.error("ipv6", format!("MetalLB {target} refuses BGPAdvertisements in native mode if any pool has IPv6 addresses"));
        }
    }

    fn frr(&mut self) {
        for (address, rule) in broken_frr_rules(&self.config.peers) {
            self.error("frr", format!("peer {address}: in FRR mode {rule}"));
        }
        let echo = self
            .config
            .bfd_profiles
            .iter()
            .any(|profile| profile.echo_mode);
        let target = self.options.target;
        if echo && target >= Release::new(13, 10) && self.config.has_bgp_routes(true) {
            let message =
                format!("MetalLB {target} refuses BFD echo mode together with IPv6 routes");
            if self.accepts("echo-mode", message) {
                for profile in &mut self.config.bfd_profiles {
                    profile.echo_mode = false;
                }
            }
        }
    }

    /// The advertisements without those that result in the same route: newer releases reject or order them differently.
    fn merged_advertisements(&mut self, current_mode: BgpType) -> Vec<BgpAdvertisement> {
        let target = self.options.target;
        let mut all = Vec::new();
        for pool in self.config.pools.clone() {
            let merged = routes::merged_advertisements(&self.config, &pool, current_mode);
            let has_default_route = merged.iter().any(|advertisement| {
                advertisement.aggregation_length == 0 && has_family(&pool, false)
                    || advertisement.aggregation_length_v6 == 0 && has_family(&pool, true)
            });
            if has_default_route {
                let message = format!(
                    "pool {}: MetalLB {target} refuses an aggregation length of 0",
                    pool.name
                );
                self.error("aggregation-length", message);
            }
            if target >= Release::new(13, 10) {
                self.local_preferences(&pool, &merged);
            }
            all.extend(merged);
        }
        all
    }

    /// Reports advertisements of one pool with the same aggregation length but different `localPref`, which later MetalLB releases reject.
    fn local_preferences(&mut self, pool: &Pool, advertisements: &[BgpAdvertisement]) {
        let target = self.options.target;
        // Up to 0.14 the lengths of both families must differ, even if the pool has only one.
        let is_old = target < Release::new(15, 0);
        let [v4, v6] = [false, true].map(|is_ipv6| is_old || has_family(pool, is_ipv6));
        let pool = &pool.name;
        for (index, one) in advertisements.iter().enumerate() {
            let conflict = advertisements[..index].iter().any(|other| {
                one.local_pref != other.local_pref
                    && (v4 && one.aggregation_length == other.aggregation_length
                        || v6 && one.aggregation_length_v6 == other.aggregation_length_v6)
            });
            if conflict {
                let message = format!(
                    "pool {pool}: MetalLB {target} refuses these advertisements because their localpref differs"
                );
                self.error("localpref", message);
            }
        }
    }

    /// Warns if the target's Helm chart uses another BGP implementation by default.
    fn default_mode(&mut self) {
        let (target, mode) = (self.options.target, self.mode);
        let (default, name, value) = if target < Release::new(13, 10) {
            (BgpType::Native, "native", "speaker.frr.enabled=true")
        } else if target < Release::new(16, 0) {
            (BgpType::Frr, "FRR", "speaker.frr.enabled=false")
        } else {
            (BgpType::Frr, "FRR-K8s", "frrk8s.enabled=false")
        };
        if mode == default {
            return;
        }
        let reason = match broken_frr_rules(&self.config.peers).first() {
            Some((_, rule)) if mode == BgpType::Native => format!(", because with FRR {rule}"),
            _ => String::new(),
        };
        let message = format!(
            "the Helm chart of MetalLB {target} uses {name} mode by default, but this configuration is for {mode} mode{reason} (set the Helm value {value}, or apply metallb-{}.yaml)",
            mode.to_string().to_lowercase()
        );
        self.warn("bgp-mode", message);
    }

    /// Warns of what the user needs to do besides applying the resources.
    fn environment(&mut self) {
        let target = self.options.target;
        if !self.config.peers.is_empty() {
            if self.options.is_target_named {
                self.default_mode();
            }
            if target < Release::new(16, 0) {
                let message =
                    format!("Kubernetes 1.36 and later refuses the BGPPeers of MetalLB {target}");
                self.warn("kubernetes-version", message);
            }
        }
        let mut settings = self.config.settings.clone();
        if has_graceful_restart(self.mode, target) {
            settings.bgp.general.graceful_restart = None;
            for entry in &mut settings.bgp.peers {
                entry.settings.graceful_restart = None;
            }
        }
        if settings != Settings::default() {
            let message = "FerroLB keeps reading its settings from data.ferrolb, so remove only the key `config` from the ConfigMap; MetalLB ignores these settings";
            self.warn("settings", message.to_owned());
        }
    }
}
