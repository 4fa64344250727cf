//! The advice for an unknown field. It names only what the format of the document has.

use super::{Names, Record as _, plain, similar};
use crate::Format;
use crate::raw::{
    AddressPool, BfdProfile, BgpAdvertisement, ConfigFile, L2Advertisement, LabelSelector, Peer,
    SelectorRequirement,
};
use crate::yaml::NodeRef;

/// The lists of the ConfigMap, with the fields of their items.
const LISTS: [(&str, &[Names]); 6] = [
    ("address-pools", AddressPool::FIELDS),
    ("bgp-advertisements", BgpAdvertisement::FIELDS),
    ("peers", Peer::FIELDS),
    ("bfd-profiles", BfdProfile::FIELDS),
    ("node-selectors", LabelSelector::FIELDS),
    ("match-expressions", SelectorRequirement::FIELDS),
];

/// The custom resources, with the fields of their `spec`.
const KINDS: [(&str, &[Names]); 5] = [
    ("an IPAddressPool", AddressPool::FIELDS),
    ("an L2Advertisement", L2Advertisement::FIELDS),
    ("a BGPAdvertisement", BgpAdvertisement::FIELDS),
    ("a BGPPeer", Peer::FIELDS),
    ("a BFDProfile", BfdProfile::FIELDS),
];

/// `fields` are the valid ones, each with its name in Rust. `previous` is the last valid field above the unknown one, with its value.
pub(super) fn advice(
    name: &str,
    fields: &[(&str, &str)],
    previous: Option<(&str, NodeRef<'_>)>,
    format: Format,
) -> Option<String> {
    if name.is_empty() {
        return None;
    }
    if format == Format::ConfigMap
        && let Some(sibling) = previous.and_then(|(key, list)| intended_sibling(name, key, list))
    {
        return Some(format!(
            "wrong indentation: indent it like `{sibling}` in the item above"
        ));
    }
    if name == "cidr" && fields.iter().any(|(field, _)| *field == "addresses") {
        return Some(
            "MetalLB 0.5 renamed it to `addresses`, and the protocols `arp` and `ndp` to `layer2`"
                .to_owned(),
        );
    }
    if let Some(field) = similar(name, &mut fields.iter().map(|(field, _)| *field)) {
        return Some(format!("did you mean `{field}`?"));
    }
    match format {
        Format::ConfigMap => place_in_config_map(name),
        Format::Resources => kinds_with(name).map(|kinds| format!("it belongs in {kinds}")),
    }
}

/// The advice for a text in place of a list, if that text begins with a section of the ConfigMap.
pub(super) fn section_in_text(text: &str, format: Format) -> Option<String> {
    let (key, _) = text.trim_start().split_once(':')?;
    let section = section(key, format)?;
    Some(format!(
        "`{section}` belongs at the top level: move it out of this text, and remove the line with the `|`"
    ))
}

/// The advice for a mapping in place of a list, if that mapping has a section of the ConfigMap.
pub(super) fn section_in_mapping(mapping: NodeRef<'_>, format: Format) -> Option<String> {
    let section = mapping.pairs().find_map(|(key, _)| section(key, format))?;
    Some(format!(
        "`{section}` belongs at the top level of the configuration: indent it and its items less"
    ))
}

fn section(key: &str, format: Format) -> Option<&'static str> {
    ConfigFile::FIELDS
        .iter()
        .map(|[_, section, _]| *section)
        .find(|section| format == Format::ConfigMap && *section == key)
}

fn is_in_config_map(name: &str, fields: &[Names]) -> bool {
    fields
        .iter()
        .any(|[_, known, _]| !known.is_empty() && plain(known) == plain(name))
}

/// The first field of a list's last item, if that item can have the field `name` and lacks it.
fn intended_sibling<'d>(name: &str, key: &str, list: NodeRef<'d>) -> Option<&'d str> {
    let (_, fields) = LISTS
        .iter()
        .find(|(known, fields)| *known == key && is_in_config_map(name, fields))?;
    let item = list
        .items()
        .last()
        .filter(|item| item.get(&[name]).is_none())?;
    // An unknown key can be a part of a password.
    item.pairs()
        .map(|(sibling, _)| sibling)
        .find(|sibling| is_in_config_map(sibling, fields))
}

fn place_in_config_map(name: &str) -> Option<String> {
    if is_in_config_map(name, ConfigFile::FIELDS) {
        return Some("it belongs at the top level: check its indentation".to_owned());
    }
    let lists: Vec<String> = LISTS
        .iter()
        .filter(|(_, fields)| is_in_config_map(name, fields))
        .map(|(key, _)| format!("`{key}`"))
        .collect();
    if lists.is_empty() {
        return kinds_with(name)
            .map(|_| "remove it: MetalLB 0.12's format has no such field".to_owned());
    }
    Some(format!(
        "it belongs in an item of {}: check its place and its indentation",
        lists.join(" or ")
    ))
}

fn kinds_with(name: &str) -> Option<String> {
    let is_same = |[_, names @ ..]: &Names| names.iter().any(|known| plain(known) == plain(name));
    let kinds: Vec<&str> = KINDS
        .iter()
        .filter(|(_, fields)| fields.iter().any(is_same))
        .map(|(kind, _)| *kind)
        .collect();
    (!kinds.is_empty()).then(|| kinds.join(" or "))
}
