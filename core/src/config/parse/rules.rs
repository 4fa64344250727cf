//! The rules that both formats have in common, in the order in which MetalLB 0.12 checks them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ferrolb_compat::Format;
use ferrolb_compat::raw;
use ferrolb_compat::yaml::decode::Field;
use ipnet::IpNet;

use super::addresses::Networks;
use super::{Scope, Validation, valid};
use crate::config::error::Diagnostic;
use crate::config::pool_index::PoolIndex;
use crate::config::{BfdProfile, Community, Config};

/// The shortest CIDR of each item of `addresses` and the item, without those that are not more specific than an earlier one.
pub(super) type PrefixLengths = Vec<(IpNet, String)>;

/// How many names an error lists.
const MAX_NAMES: usize = 5;

pub(super) type Result<T> = std::result::Result<T, Diagnostic>;

#[derive(Debug, Clone, Copy)]
pub(super) enum CommunityValue {
    Standard(u32),
    Large([u32; 3]),
}

/// Checks values, and collects the configuration.
#[derive(Default)]
pub(super) struct Rules<'d> {
    pub(super) config: Config,
    pub(super) errors: Vec<Diagnostic>,
    pub(super) warnings: Vec<Diagnostic>,
    /// The names of the BFD profiles, including invalid ones.
    pub(super) bfd_profiles: BTreeSet<&'d str>,
    /// Passwords, or the reason for a missing one, by name of the Secret.
    pub(super) secrets: HashMap<&'d str, std::result::Result<String, &'static str>>,
    /// Values by alias.
    pub(super) communities: BTreeMap<String, CommunityValue>,
    /// Prefix lengths by the name of the pool.
    pub(super) pools: HashMap<String, PrefixLengths>,
    pub(super) networks: Networks,
    /// The number of CIDRs in all pools, also in those with errors.
    pub(super) cidrs: usize,
}

impl Rules<'_> {
    /// Warns about probable mistakes, and returns the configuration, which is incomplete if there are errors.
    pub(super) fn finish(mut self, validation: &mut Validation) -> Config {
        let mut warn = |code, message: String, help: &str| {
            let warning = Diagnostic::new(code, "", Default::default(), message);
            self.warnings.push(warning.help(help));
        };
        let config = &self.config;
        if config.peers.is_empty()
            && config.invalid_peers.is_empty()
            // One of the errors may be that of a peer.
            && self.errors.is_empty()
            && !config.bgp_advertisements.is_empty()
        {
            let message = "address pools are announced by BGP, but no BGP peers are configured";
            warn(super::NO_PEERS, message.to_owned(), "add a peer");
        }
        let pools = PoolIndex::new(&config.pools);
        for ip in config.peers.iter().map(|peer| peer.peer_address) {
            if let Some(pool) = pools.find(ip).and_then(|index| config.pools.get(index)) {
                let message = format!(
                    "pool {:?} contains {ip}, the address of a BGP peer",
                    pool.name
                );
                warn(
                    "contains-host",
                    message,
                    "exclude it from the pool, which changes the IP of any Service that has it",
                );
            }
        }
        validation.errors.extend(self.errors);
        validation.warnings.extend(self.warnings);
        self.config
    }

    pub(super) fn bfd_profile(
        place: &Scope<'_>,
        name: &str,
        raw: &raw::BfdProfile,
    ) -> Result<BfdProfile> {
        let in_range = |field: &Field<Option<u32>>, low: u32, high: u32| match field.value {
            Some(value) if !(low..=high).contains(&value) => {
                let message = format!("invalid value {value}, must be in {low}-{high} range");
                Err(place.error("bfd-out-of-range", field.node, message))
            }
            value => Ok(value),
        };
        Ok(BfdProfile {
            name: name.to_owned(),
            receive_interval: in_range(&raw.receive_interval, 10, 60_000)?,
            transmit_interval: in_range(&raw.transmit_interval, 10, 60_000)?,
            detect_multiplier: in_range(&raw.detect_multiplier, 2, 255)?,
            echo_interval: in_range(&raw.echo_interval, 10, 60_000)?,
            echo_mode: raw.echo_mode.value,
            passive_mode: raw.passive_mode.value,
            minimum_ttl: in_range(&raw.minimum_ttl, 1, 254)?,
        })
    }

    /// Adds an alias.
    pub(super) fn community(&mut self, place: &Scope<'_>, name: &str, value: &Field<String>) {
        let parsed = self.parse_community(&value.value);
        let parsed =
            parsed.map_err(|message| place.error("invalid-community", value.node, message));
        // Keep an invalid alias, so that pools that use it are not reported as well.
        let parsed = valid(parsed, &mut self.errors).unwrap_or(CommunityValue::Standard(0));
        if self.communities.insert(name.to_owned(), parsed).is_some() {
            let message = format!("duplicate definition of community {name:?}");
            let error = place.error("duplicate-community", value.node, message);
            self.errors.push(error);
        }
        if let CommunityValue::Standard(value) = parsed {
            let name = name.to_owned();
            self.config.communities.push(Community { name, value });
        }
    }

    /// `1:2` (RFC 1997), or in custom resources `large:1:2:3` (RFC 8092).
    pub(super) fn parse_community(
        &self,
        text: &str,
    ) -> std::result::Result<CommunityValue, String> {
        let number = |part: &str| {
            let is_number = part.bytes().all(|byte| byte.is_ascii_digit());
            part.parse::<u32>().ok().filter(|_| is_number)
        };
        let large = text.strip_prefix("large:");
        if let Some(parts) = large.filter(|_| self.config.format == Format::Resources) {
            let parts: Option<Vec<u32>> = parts.split(':').map(number).collect();
            return parts
                .and_then(|parts| parts.try_into().ok())
                .map(CommunityValue::Large)
                .ok_or_else(|| {
                    format!("invalid community string {text:?}: must be `large:a:b:c` with 32-bit numbers")
                });
        }
        let short = |part| number(part).filter(|number| *number <= 0xffff);
        text.split_once(':')
            .and_then(|(high, low)| Some(short(high)? << 16 | short(low)?))
            .map(CommunityValue::Standard)
            .ok_or_else(|| format!("invalid community string {text:?}: must be two numbers from 0 to 65535, such as 64512:100"))
    }
}

pub(super) fn texts(field: &Field<Vec<Field<String>>>) -> Vec<String> {
    field.value.iter().map(|text| text.value.clone()).collect()
}

/// Lists the defined names in an error about an unknown name. There can be thousands of errors and names, so `names` must be sorted.
pub(super) fn defined<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let mut names: Vec<&str> = names.take(MAX_NAMES + 1).collect();
    let more = if names.len() > MAX_NAMES { ", ..." } else { "" };
    names.truncate(MAX_NAMES);
    match names.as_slice() {
        [] => "none are defined".to_owned(),
        names => format!("use one of: {}{more}", names.join(", ")),
    }
}
