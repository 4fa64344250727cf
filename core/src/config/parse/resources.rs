//! The custom resources of MetalLB 0.13 and later. The fields mean what they mean in 0.16.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ferrolb_compat::Format;
use ferrolb_compat::raw::{
    AddressPool, BfdProfile, BgpAdvertisement, Community, L2Advertisement, LabelSelector, Peer,
};
use ferrolb_compat::yaml::NodeRef;
use ferrolb_compat::yaml::decode::{Field, Record};

use super::rules::{Rules, defined, texts};
use super::settings::interface_pattern;
use super::{Scope, Validation, selectors, valid};
use crate::config::error::Diagnostic;
use crate::config::{self, InvalidPeer, Selector};
use crate::reason::Code;
use crate::view::{Labels, RESOURCE_KINDS};

const SELECTS_NOTHING: &str = Code::SelectsNothing.as_str();

/// The advice for an unknown field that resembles no known one.
const NEWER_FIELD: &str = "the field may come from a newer MetalLB: remove it, or use a release of FerroLB that supports it";

/// The resources of each kind, in the order of the manifests.
#[derive(Default)]
struct Resources<'d> {
    bfd_profiles: Vec<Resource<'d, BfdProfile>>,
    communities: Vec<Resource<'d, Community>>,
    /// Also those of kind AddressPool.
    pools: Vec<Resource<'d, AddressPool>>,
    bgp_advertisements: Vec<Resource<'d, BgpAdvertisement>>,
    l2_advertisements: Vec<Resource<'d, L2Advertisement>>,
    peers: Vec<Resource<'d, Peer>>,
}

struct Resource<'d, T> {
    place: Scope<'d>,
    name: &'d str,
    spec: T,
}

pub(super) fn read(objects: &[NodeRef<'_>], validation: &mut Validation) {
    let mut rules = Rules::default();
    rules.config.format = Format::Resources;
    let all = Resources::read(objects, &mut rules, validation);
    rules.bfd_profiles = all
        .bfd_profiles
        .iter()
        .map(|profile| profile.name)
        .collect();
    for Resource { place, name, spec } in &all.bfd_profiles {
        let profile = valid(Rules::bfd_profile(place, name, spec), &mut rules.errors);
        rules.config.bfd_profiles.extend(profile);
    }
    for Resource { place, name, spec } in &all.peers {
        match rules.peer(place, name, spec) {
            Ok(peer) => rules.config.peers.push(peer),
            Err(error) => {
                let selectors = selectors::parse_all(place, &spec.node_selectors);
                rules.config.invalid_peers.push(InvalidPeer {
                    name: (*name).to_owned(),
                    // Without valid selectors, the peer may apply to any node.
                    node_selectors: selectors.unwrap_or_default(),
                    error,
                });
            }
        }
    }
    for Resource { place, spec, .. } in &all.communities {
        for alias in &spec.communities.value {
            rules.community(place, &alias.name.value, &alias.value);
        }
    }
    for Resource { place, name, spec } in &all.pools {
        let has_protocol = place.object.starts_with("AddressPool ");
        let added = rules.pool(place, name, spec, has_protocol);
        rules.errors.extend(added.err());
    }
    let pools = PoolNames::new(&all.pools);
    for Resource { place, name, spec } in &all.l2_advertisements {
        let interfaces = spec.interfaces.value.iter();
        let patterns = interfaces.filter_map(|entry| interface_pattern(place, entry));
        rules.warnings.extend(patterns);
        let selected = (&spec.ip_address_pools, &spec.ip_address_pool_selectors);
        let pools = pools.select(place, selected, &mut rules.warnings);
        let advertisement = pools.and_then(|pools| l2_advertisement(place, name, spec, pools));
        let advertisement = valid(advertisement, &mut rules.errors);
        rules.config.l2_advertisements.extend(advertisement);
    }
    // Peers with errors may only be in `invalid_peers`.
    let peers = all.peers.iter().map(|peer| peer.name.to_owned());
    let invalid_peers = rules.config.invalid_peers.iter();
    let invalid_peers = invalid_peers.map(|peer| peer.name.clone());
    let peers: BTreeSet<String> = peers.chain(invalid_peers).collect();
    for Resource { place, spec, .. } in &all.bgp_advertisements {
        let selected = (&spec.ip_address_pools, &spec.ip_address_pool_selectors);
        let pools = pools.select(place, selected, &mut rules.warnings);
        let added = pools.and_then(|pools| rules.add_bgp_advertisement(place, spec, &pools));
        rules.errors.extend(added.err());
        for name in &spec.peers.value {
            if !peers.contains(&*name.value) {
                let message = format!("no BGPPeer is called {:?}", name.value);
                let warning = place.error(SELECTS_NOTHING, name.node, message);
                let help = defined(peers.iter().map(String::as_str));
                rules.warnings.push(warning.help(help));
            }
        }
    }
    let selects_no_pool = |warning: &&Diagnostic| {
        warning.code == SELECTS_NOTHING && warning.field.contains("ipAddressPool")
    };
    let idle = rules.warnings.iter().filter(selects_no_pool);
    let idle = idle.map(|warning| format!("{}: {}", warning.path, warning.message));
    rules.config.idle_advertisements = idle.take(2).collect();
    let config = &rules.config;
    let layer2 = config
        .l2_advertisements
        .iter()
        .flat_map(|advertisement| advertisement.pools.iter());
    let bgp = config
        .bgp_advertisements
        .iter()
        .flat_map(|advertisement| advertisement.pools.iter());
    let announced: HashSet<&str> = layer2.chain(bgp).map(String::as_str).collect();
    // An object with an error may be the advertisement.
    let is_complete = validation.errors.is_empty() && rules.errors.is_empty();
    let silent = all
        .pools
        .iter()
        .filter(|pool| is_complete && !announced.contains(pool.name));
    for Resource { place, name, .. } in silent {
        let message = format!("no L2Advertisement or BGPAdvertisement selects pool {name:?}");
        let warning = place.error(Code::NoAdvertisement.as_str(), place.root.id, message);
        rules.warnings.push(warning.help("create one"));
    }
    validation.config = Some(rules.finish(validation));
}

fn l2_advertisement(
    place: &Scope<'_>,
    name: &str,
    raw: &L2Advertisement,
    pools: Vec<String>,
) -> Result<config::L2Advertisement, Diagnostic> {
    let preferred = raw.preferred_node_selectors.value.iter().map(|preferred| {
        let weight = preferred.weight.value;
        if !(1..=100).contains(&weight) {
            let message = format!("invalid weight {weight}: must be 1 to 100");
            return Err(place.error("invalid-weight", preferred.weight.node, message));
        }
        let selector = selectors::parse(place, &preferred.preference.value)?;
        Ok((weight, selector))
    });
    Ok(config::L2Advertisement {
        name: name.to_owned(),
        pools: pools.into(),
        node_selectors: selectors::parse_all(place, &raw.node_selectors)?,
        preferred_nodes: preferred.collect::<Result<_, _>>()?,
        service_selectors: selectors::parse_all(place, &raw.service_selectors)?,
        interfaces: texts(&raw.interfaces),
    })
}

/// Finds the pools of advertisements.
struct PoolNames<'d> {
    /// The names of all pools, with their labels.
    all: Vec<(&'d str, Labels)>,
    indices: BTreeMap<&'d str, usize>,
}

impl<'d> PoolNames<'d> {
    fn new(pools: &[Resource<'d, AddressPool>]) -> Self {
        let labels = |pool: &Resource<'d, AddressPool>| {
            let labels = pool.place.root.get(&["metadata", "labels"]);
            let labels = labels.into_iter().flat_map(NodeRef::pairs);
            labels
                .map(|(key, value)| (key.to_owned(), value.text(&[]).to_owned()))
                .collect()
        };
        let all: Vec<_> = pools.iter().map(|pool| (pool.name, labels(pool))).collect();
        let indices = all.iter().zip(0..).map(|((name, _), index)| (*name, index));
        let indices = indices.collect();
        Self { all, indices }
    }

    /// The pools that an advertisement selects by name or label; all pools if it has neither. A pool that does not exist is not an error: it
    /// may be created later.
    fn select(
        &self,
        place: &Scope<'_>,
        (names, raw_selectors): (&Field<Vec<Field<String>>>, &Field<Vec<LabelSelector>>),
        warnings: &mut Vec<Diagnostic>,
    ) -> Result<Vec<String>, Diagnostic> {
        let selectors = selectors::parse_all(place, raw_selectors)?;
        let mut found: Vec<usize> = Vec::new();
        for name in &names.value {
            match self.indices.get(&*name.value) {
                Some(index) => found.push(*index),
                None => {
                    let message = format!("no pool is called {:?}", name.value);
                    let warning = place.error(SELECTS_NOTHING, name.node, message);
                    let known = self.indices.keys().copied();
                    warnings.push(warning.help(defined(known)));
                }
            }
        }
        if names.value.is_empty() || !selectors.is_empty() {
            let pools = self.all.iter().zip(0..);
            let selected = pools.filter(|((_, labels), _)| Selector::any(&selectors, labels));
            let before = found.len();
            found.extend(selected.map(|(_, index)| index));
            if found.len() == before && !selectors.is_empty() {
                let labels = Selector::describe(&selectors);
                let message = format!("no pool has the labels {labels}");
                warnings.push(place.error(SELECTS_NOTHING, raw_selectors.node, message));
            }
        }
        found.sort_unstable();
        found.dedup();
        let names = found.iter().filter_map(|index| self.all.get(*index));
        Ok(names.map(|(name, _)| (*name).to_owned()).collect())
    }
}

impl<'d> Resources<'d> {
    /// Reads MetalLB's resources and Secrets, and ignores other objects.
    fn read(objects: &[NodeRef<'d>], rules: &mut Rules<'d>, validation: &mut Validation) -> Self {
        let mut all = Self::default();
        let mut known = HashSet::new();
        let mut first_namespace = "";
        for &object in objects {
            let [version, kind] = ["apiVersion", "kind"].map(|key| object.text(&[key]));
            let name = object.text(&["metadata", "name"]);
            if (version, kind) == ("v1", "Secret") {
                if object.text(&["type"]) == "kubernetes.io/basic-auth" {
                    rules.secrets.insert(name, password(object));
                }
                continue;
            }
            if !version.starts_with("metallb.io/") || !RESOURCE_KINDS.contains(&kind) {
                continue;
            }
            let place = Scope {
                root: object,
                object: format!("{kind} {name}"),
            };
            let mut refuse = |code, key, message: String| {
                let node = object.get(key).unwrap_or(object);
                validation.errors.push(place.error(code, node.id, message));
            };
            let is_old = version == "metallb.io/v1beta1";
            // The AddressPools of MetalLB's operator have the same fields as those of v1beta1.
            let other_versions = [
                ("metallb.io/v1beta2", "BGPPeer"),
                ("metallb.io/v1alpha1", "AddressPool"),
            ];
            if !is_old && !other_versions.contains(&(version, kind)) {
                let message =
                    format!("{version} is not supported for {kind}: write metallb.io/v1beta1");
                refuse("unsupported", &["apiVersion"], message);
                continue;
            }
            if name.is_empty() {
                refuse("missing-name", &["metadata"], "missing name".to_owned());
                continue;
            }
            if !known.insert((kind, name)) {
                let message = format!("duplicate definition of {kind} {name:?}");
                refuse(
                    Diagnostic::DUPLICATE_RESOURCE,
                    &["metadata", "name"],
                    message,
                );
                continue;
            }
            let key = &["metadata", "namespace"];
            let namespace = object.text(key);
            if first_namespace.is_empty() {
                first_namespace = namespace;
            } else if ![first_namespace, ""].contains(&namespace) {
                let message = format!(
                    "resources are in different namespaces: {first_namespace} and {namespace}"
                );
                refuse("different-namespaces", key, message);
            }
            match kind {
                "BFDProfile" => validation.add(&mut all.bfd_profiles, place, name),
                "Community" => validation.add(&mut all.communities, place, name),
                "IPAddressPool" | "AddressPool" => validation.add(&mut all.pools, place, name),
                "BGPAdvertisement" => validation.add(&mut all.bgp_advertisements, place, name),
                "L2Advertisement" => validation.add(&mut all.l2_advertisements, place, name),
                _ => {
                    let errors = validation.errors.len();
                    validation.add(&mut all.peers, place, name);
                    let is_valid = validation.errors.len() == errors;
                    let invalid = validation.errors.drain(errors..).map(|error| InvalidPeer {
                        name: name.to_owned(),
                        node_selectors: Vec::new(),
                        error,
                    });
                    rules.config.invalid_peers.extend(invalid);
                    if let Some(peer) = all.peers.last_mut().filter(|_| is_old && is_valid) {
                        // In v1beta1, a time of 0 is the default.
                        for time in [&mut peer.spec.hold_time, &mut peer.spec.keepalive_time] {
                            if time.value == "0s" {
                                time.value.clear();
                            }
                        }
                    }
                }
            }
        }
        all
    }
}

impl Validation {
    /// Decodes `spec`, and adds the resource if that succeeds.
    fn add<'d, T: Record>(
        &mut self,
        all: &mut Vec<Resource<'d, T>>,
        place: Scope<'d>,
        name: &'d str,
    ) {
        let errors = self.errors.len();
        let object = place.root;
        let spec = match object.get(&["spec"]) {
            Some(spec) => self.decode::<T>(spec, object.id, Format::Resources),
            None => {
                let mut spec = T::default();
                spec.set_node(object.id);
                Some(spec)
            }
        };
        for error in self.errors.iter_mut().skip(errors) {
            place.locate(error);
            if error.code == Diagnostic::UNKNOWN_FIELD && error.help.is_none() {
                error.help = Some(NEWER_FIELD.to_owned());
            }
        }
        all.extend(spec.map(|spec| Resource { place, name, spec }));
    }
}

fn password(secret: NodeRef<'_>) -> Result<String, &'static str> {
    let field = |key| Some(secret.get(&[key, "password"])?.text(&[]));
    match (field("stringData"), field("data")) {
        (Some(password), _) => Ok(password.to_owned()),
        (None, Some(encoded)) => BASE64_STANDARD
            .decode(encoded)
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok())
            .ok_or("data.password is not base64-encoded text"),
        (None, None) => Err("no password found"),
    }
}

#[cfg(test)]
mod tests;
