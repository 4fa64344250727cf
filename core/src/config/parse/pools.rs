//! Address pools and their BGP advertisements.

use std::collections::{BTreeSet, HashSet};

use ferrolb_compat::Format;
use ferrolb_compat::names::LABEL_ORIGIN;
use ferrolb_compat::raw;
use ferrolb_compat::yaml::decode::Field;
use ferrolb_protocols::bgp::Origin;
use ipnet::IpNet;

use super::addresses::{self, MAX_CIDRS, ends_in_different_families, network_with_host_bits};
use super::rules::{CommunityValue, PrefixLengths, Result, Rules, defined, texts};
use super::{MAX_PREPEND, MIXED_RANGE, Scope, selectors, valid};
use crate::config::error::Diagnostic;
use crate::config::sources::DELETED;
use crate::config::{BgpAdvertisement, L2Advertisement, Pool, ServiceAllocation};
use crate::reason::Code;

impl Rules<'_> {
    /// Adds a pool, with its advertisements if they are a part of it.
    pub(super) fn pool(
        &mut self,
        place: &Scope<'_>,
        name: &str,
        raw: &raw::AddressPool,
        has_protocol: bool,
    ) -> Result<()> {
        if name.is_empty() {
            return Err(place.error("missing-name", raw.name.node, "missing pool name"));
        }
        if raw.addresses.value.is_empty() {
            let message = "pool has no prefixes defined";
            return Err(place.error("no-addresses", raw.addresses.node, message));
        }
        let Some(entries) = self.addresses(place, name, raw) else {
            return Ok(());
        };
        let lengths = prefix_lengths(&entries);
        let (protocol, advertisements) = (&raw.protocol, &raw.bgp_advertisements);
        let is_old = !protocol.value.is_empty() || !advertisements.value.is_empty();
        if is_old && !has_protocol {
            let node = match &*protocol.value {
                "" => advertisements.node,
                _ => protocol.node,
            };
            let message = "an IPAddressPool has neither a protocol nor advertisements";
            let error = place.error(Diagnostic::UNKNOWN_FIELD, node, message);
            return Err(error.help("create an L2Advertisement or a BGPAdvertisement"));
        }
        let bgp_advertisements = match &*protocol.value {
            "bgp" => self.pool_advertisements(place, name, raw, &lengths)?,
            "layer2" if advertisements.value.is_empty() => Vec::new(),
            "layer2" => {
                let message = "cannot have bgp-advertisements in a layer2 address pool";
                let error = place.error("layer2-advertisements", advertisements.node, message);
                return Err(error.help("remove them, or use `protocol: bgp`"));
            }
            "" if has_protocol => {
                let message = "address pool is missing the protocol field";
                let error = place.error("missing-protocol", protocol.node, message);
                return Err(error.help("add `protocol: layer2` or `protocol: bgp`"));
            }
            "" => Vec::new(),
            unknown => {
                let message = format!("unknown protocol {unknown:?}: must be layer2 or bgp");
                return Err(place.error("unknown-protocol", protocol.node, message));
            }
        };
        if self.pools.contains_key(name) {
            let message = format!("duplicate definition of pool {name:?}");
            return Err(place.error("duplicate-pool", raw.name.node, message));
        }
        for (entry, networks) in &entries {
            if let Err(message) = self.networks.add(&entry.value, name, networks) {
                let error = place.error("cidr-overlap", entry.node, message);
                self.errors.push(error.help(
                    "remove it from one pool, but keep IPs that are in use in their current pool",
                ));
            }
        }
        let allocation = raw.service_allocation.value.as_ref();
        let allocation = allocation.map(|raw| {
            Ok::<_, Diagnostic>(ServiceAllocation {
                priority: raw.priority.value,
                namespaces: texts(&raw.namespaces),
                namespace_selectors: selectors::parse_all(place, &raw.namespace_selectors)?,
                service_selectors: selectors::parse_all(place, &raw.service_selectors)?,
            })
        });
        if protocol.value == "layer2" {
            self.config.l2_advertisements.push(L2Advertisement {
                name: name.to_owned(),
                pools: [name.to_owned()].into(),
                ..L2Advertisement::default()
            });
        }
        self.config.bgp_advertisements.extend(bgp_advertisements);
        let is_deleted = place.root.get(&["metadata", DELETED]).is_some();
        self.config.pools.push(Pool {
            name: name.to_owned(),
            allocation: allocation.transpose()?,
            addresses: entries
                .into_iter()
                .flat_map(|(_, networks)| networks)
                .collect(),
            auto_assign: raw.auto_assign.value.unwrap_or(true) && !is_deleted,
            avoid_buggy_ips: raw.avoid_buggy_ips.value,
            share_ports: false,
            is_deleted,
        });
        self.pools.insert(name.to_owned(), lengths);
        Ok(())
    }

    /// Parses all items of `addresses`; `None` if there are errors, or too many items in all pools.
    fn addresses<'r>(
        &mut self,
        place: &Scope<'_>,
        pool: &str,
        raw: &'r raw::AddressPool,
    ) -> Option<Vec<Entry<'r>>> {
        if self.cidrs > MAX_CIDRS {
            return None;
        }
        let mut entries = Vec::new();
        for entry in &raw.addresses.value {
            let text = &entry.value;
            if let Some(networks) = valid(addresses::parse(place, pool, entry), &mut self.errors) {
                self.cidrs += networks.len();
                entries.push((entry, networks));
            }
            if self.cidrs > MAX_CIDRS {
                let message = format!("the ranges of all pools have more than {MAX_CIDRS} CIDRs");
                let error = place.error("too-large", entry.node, message);
                self.errors
                    .push(error.help("write CIDRs instead of ranges"));
                return None;
            }
            if ends_in_different_families(text).is_some() {
                let message = format!(
                    "the range {text:?} starts and ends in different IP families, so it has no IP. MetalLB 0.16.2 rejects such a range"
                );
                let warning = place.error(MIXED_RANGE, entry.node, message);
                self.warnings
                    .push(warning.help("write one range for each IP family, or remove this range"));
            }
            if let Some(network) = network_with_host_bits(text) {
                let (first, last) = (network.network(), network.broadcast());
                let message = format!(
                    "{text} has host bits set, using the whole network {network}, from {first} to {last}"
                );
                let warning = place.error(Code::HostBits.as_str(), entry.node, message);
                self.warnings
                    .push(warning.help(format!("write {network} to keep all IPs, or a range, which changes the IPs of the Services outside it")));
            }
        }
        (entries.len() == raw.addresses.value.len()).then_some(entries)
    }

    /// The advertisements inside a pool. If there are none, returns one with default values.
    fn pool_advertisements(
        &self,
        place: &Scope<'_>,
        name: &str,
        raw: &raw::AddressPool,
        lengths: &PrefixLengths,
    ) -> Result<Vec<BgpAdvertisement>> {
        let default = [raw::BgpAdvertisement {
            node: raw.node,
            ..raw::BgpAdvertisement::default()
        }];
        let all = match raw.bgp_advertisements.value.as_slice() {
            [] => &default,
            all => all,
        };
        let mut known = HashSet::new();
        for advertisement in all {
            let communities = advertisement.communities.value.as_ref();
            // Like MetalLB, treats an absent value and the default value as different.
            let is_new = known.insert((
                advertisement.aggregation_length.value,
                advertisement.aggregation_length_v6.value,
                advertisement.localpref.value,
                communities.map(|all| all.iter().map(|one| &one.value).collect::<Vec<_>>()),
            ));
            if !is_new && self.config.format == Format::ConfigMap {
                let message = "duplicate definition of bgp-advertisements";
                return Err(place.error("duplicate-advertisement", advertisement.node, message));
            }
        }
        let pools = [(name, lengths)];
        let parse = |raw| self.bgp_advertisement(place, raw, &pools);
        all.iter().map(parse).collect()
    }

    /// Adds a BGPAdvertisement.
    pub(super) fn add_bgp_advertisement(
        &mut self,
        place: &Scope<'_>,
        raw: &raw::BgpAdvertisement,
        pools: &[String],
    ) -> Result<()> {
        // An invalid pool has already been reported, and has no prefix lengths.
        let pools: Vec<_> = pools
            .iter()
            .filter_map(|name| Some((&**name, self.pools.get(name)?)))
            .collect();
        let mut advertisement = self.bgp_advertisement(place, raw, &pools)?;
        if let Some(origin) = self.origin_label(place) {
            advertisement.native_origin = origin;
        }
        self.config.bgp_advertisements.push(advertisement);
        Ok(())
    }

    /// An unknown value is only a warning, because MetalLB accepts any label.
    fn origin_label(&mut self, place: &Scope<'_>) -> Option<Origin> {
        let label = place.root.get(&["metadata", "labels", LABEL_ORIGIN])?;
        let value = label.text(&[]);
        match &*value.to_ascii_lowercase() {
            "igp" => Some(Origin::Igp),
            "incomplete" => Some(Origin::Incomplete),
            _ => {
                let message = format!("unknown ORIGIN {value:?}, so the label has no effect");
                let warning = place.error("unknown-origin", label.id, message);
                self.warnings.push(warning.help("write incomplete or igp"));
                None
            }
        }
    }

    fn bgp_advertisement(
        &self,
        place: &Scope<'_>,
        raw: &raw::BgpAdvertisement,
        pools: &[(&str, &PrefixLengths)],
    ) -> Result<BgpAdvertisement> {
        let (v4, v6) = (&raw.aggregation_length, &raw.aggregation_length_v6);
        let aggregation_length = self.aggregation_length(place, v4, 32, pools)?;
        let aggregation_length_v6 = self.aggregation_length(place, v6, 128, pools)?;
        if !raw.service_selectors.value.is_empty()
            && (aggregation_length, aggregation_length_v6) != (32, 128)
        {
            let message = "cannot have both serviceSelectors and an aggregation length";
            return Err(place.error("conflict", raw.node, message));
        }
        let (mut communities, mut large_communities) = (BTreeSet::new(), BTreeSet::new());
        let mut known = HashSet::new();
        for field in raw.communities.value.iter().flatten() {
            let (text, node) = (&field.value, field.node);
            if !known.insert(text) && self.config.format == Format::ConfigMap {
                let message = format!("duplicate definition of community {text:?}");
                return Err(place.error("duplicate-community", node, message));
            }
            let value = match self.communities.get(text) {
                Some(value) => *value,
                None => self.parse_community(text).map_err(|message| {
                    let aliases = self.communities.keys().map(String::as_str);
                    let section = match self.config.format {
                        Format::ConfigMap => "bgp-communities",
                        Format::Resources => "a Community",
                    };
                    let help = format!("or use an alias from {section}: {}", defined(aliases));
                    place.error("invalid-community", node, message).help(help)
                })?,
            };
            match value {
                CommunityValue::Standard(value) => communities.insert(value),
                CommunityValue::Large(value) => large_communities.insert(value),
            };
        }
        Ok(BgpAdvertisement {
            pools: pools.iter().map(|(name, _)| (*name).to_owned()).collect(),
            aggregation_length,
            aggregation_length_v6,
            local_pref: raw.localpref.value.unwrap_or(0),
            as_path_prepend: as_path_prepend(place, &raw.as_path_prepend)?,
            native_origin: if self.config.format.routes_like_frr() {
                Origin::Igp
            } else {
                Origin::Incomplete
            },
            communities: communities.into_iter().collect(),
            large_communities: large_communities.into_iter().collect(),
            peers: texts(&raw.peers),
            node_selectors: selectors::parse_all(place, &raw.node_selectors)?,
            service_selectors: selectors::parse_all(place, &raw.service_selectors)?,
        })
    }

    /// `max` is 32 or 128.
    fn aggregation_length(
        &self,
        place: &Scope<'_>,
        field: &Field<Option<i64>>,
        max: u8,
        pools: &[(&str, &PrefixLengths)],
    ) -> Result<u8> {
        let Some(length) = field.value else {
            return Ok(max);
        };
        let error = |code, message| place.error(code, field.node, message);
        // MetalLB 0.12 accepts 0, and a negative length if the pool has no addresses of that family.
        let min = i64::from(self.config.format == Format::Resources);
        if length > max.into() || min == 1 && length < min {
            let message = format!("invalid aggregation length {length}: must be {min} to {max}");
            return Err(error("invalid-aggregation-length", message));
        }
        for (pool, lengths) in pools {
            // A route must not cover more than the entry.
            let is_longer = |network: &IpNet| {
                network.max_prefix_len() == max && i64::from(network.prefix_len()) > length
            };
            if let Some((network, addresses)) = lengths.iter().find(|(cidr, _)| is_longer(cidr)) {
                let prefix = network.prefix_len();
                let message = format!(
                    "invalid aggregation length {length}: prefix {prefix} in pool {pool:?} is more specific than the \
                     aggregation length for addresses {addresses:?}"
                );
                let exclusion = match (max, self.config.format) {
                    (32, Format::Resources) => ", with avoidBuggyIPs to leave out .0 and .255",
                    (32, Format::ConfigMap) => ", with avoid-buggy-ips to leave out .0 and .255",
                    _ => "",
                };
                let help = format!(
                    "raise the aggregation length, or if the whole /{length} is yours, write it as one CIDR{exclusion}"
                );
                return Err(error("aggregation-too-short", message).help(help));
            }
        }
        Ok(u8::try_from(length.max(0)).unwrap_or(max))
    }
}

/// 0 if the field is absent. The CRDs reject a written 0, so an advertisement cannot turn off the setting `as-path-prepend`.
fn as_path_prepend(place: &Scope<'_>, field: &Field<Option<u32>>) -> Result<u8> {
    let Some(value) = field.value else {
        return Ok(0);
    };
    u8::try_from(value)
        .ok()
        .filter(|count| (1..=MAX_PREPEND).contains(count))
        .ok_or_else(|| {
            let message = format!("invalid asPathPrepend {value}: must be 1 to {MAX_PREPEND}");
            place.error("invalid-as-path-prepend", field.node, message)
        })
}

/// An item of `addresses` with its CIDRs.
type Entry<'a> = (&'a Field<String>, Vec<IpNet>);

fn prefix_lengths(entries: &[Entry<'_>]) -> PrefixLengths {
    let mut lengths = PrefixLengths::new();
    for (entry, networks) in entries {
        // An item has one address family.
        let Some(shortest) = networks.iter().min_by_key(|network| network.prefix_len()) else {
            continue;
        };
        let is_covered = lengths.iter().any(|(other, _)| {
            other.max_prefix_len() == shortest.max_prefix_len()
                && other.prefix_len() >= shortest.prefix_len()
        });
        if !is_covered {
            lengths.push((*shortest, entry.value.clone()));
        }
    }
    lengths
}
