//! Kubespray's variables for MetalLB, translated as its templates do.
//!
//! In Kubespray: `roles/kubernetes-apps/metallb/templates`. Up to Kubespray 2.21, `metallb_ip_range` and its neighbours become the ConfigMap.
//! Later releases make custom resources from `metallb_config`.

use std::cell::Cell;
use std::collections::HashMap;

use ferrolb_compat::yaml::{Document, Limit, NodeRef, TOO_LARGE};
use ferrolb_core::config::error::Diagnostic;

use super::source::{Form, Source};
use super::tree::{Shape, Tree};
use super::{Contents, File, Input, Problem, to_value, unchecked};

pub(super) const IP_RANGE: &str = "metallb_ip_range";
const CONFIG: &str = "metallb_config";

/// The variables that decide the configuration.
const VARIABLES: [&str; 10] = [
    IP_RANGE,
    CONFIG,
    "metallb_enabled",
    "metallb_pool_name",
    "metallb_protocol",
    "metallb_auto_assign",
    "matallb_auto_assign",
    "metallb_avoid_buggy_ips",
    "metallb_additional_address_pools",
    "metallb_peers",
];

/// The aliases that Kubespray defines in the Community `well-known`.
const WELL_KNOWN: [(&str, &str); 4] = [
    ("no-export", "65535:65281"),
    ("no-advertise", "65535:65282"),
    ("local-as", "65535:65283"),
    ("nopeer", "65535:65284"),
];

/// Kubespray ignores a longer `aggregation_length`.
const MAX_AGGREGATION_LENGTH: u8 = 30;

/// Whether a file is one of Kubespray's own templates, which this module stands in for.
pub(super) fn is_template(name: &str, text: &str) -> bool {
    name.contains("kubernetes-apps/metallb/templates/")
        && [IP_RANGE, CONFIG].iter().any(|word| text.contains(word))
}

/// Whether a mapping has variables with pools, in any shape.
pub(super) fn has_pools(variables: NodeRef<'_>) -> bool {
    variables.get(&[IP_RANGE]).is_some() || variables.get(&[CONFIG, "address_pools"]).is_some()
}

/// Adds the configurations in all files to the contents. Other Ansible roles use the same names with other shapes, which are not read.
pub(super) fn find<'i>(input: &'i Input, contents: &mut Contents<'i>) {
    // Ansible reads all files of a folder in `group_vars` together.
    let shared_roots = input
        .files()
        .flat_map(|file| file.top_level_objects().map(move |root| (file, root)))
        .filter(|(_, root)| !has_pools(*root))
        .collect::<Vec<_>>();
    let mut repeated_in_shared = shared_roots
        .iter()
        .find_map(|(file, root)| repeated_variable(file, *root));
    let shared: HashMap<&str, (&File, NodeRef<'_>)> = shared_roots
        .into_iter()
        .flat_map(|(file, root)| root.pairs().map(move |(name, value)| (name, (file, value))))
        .filter(|(name, _)| name.starts_with("metallb_"))
        .collect();
    // Each mapping with pools gets its own copy of the shared variables.
    let copied_nodes = Cell::new(0);
    for file in input.files().filter(|file| file.text.contains("metallb_")) {
        let mappings = file.documents.iter().flat_map(Document::mappings);
        for own in mappings.filter(|mapping| has_pools(*mapping)) {
            if copied_nodes.get() > Limit::ConfigurationNodes.maximum() {
                let position = own.document.position(own.id);
                let message = Limit::ConfigurationNodes.to_string();
                return contents.errors.push((
                    &file.name,
                    Diagnostic::new(TOO_LARGE, "", position, message),
                ));
            }
            let variable = |name: &str| {
                let own = own.get(&[name]).map(|node| (file, node));
                let (file, node) = own.or_else(|| shared.get(name).copied())?;
                copied_nodes.set(copied_nodes.get() + node.size());
                Some(Tree::read(file, node))
            };
            let resources = variable(CONFIG).as_ref().and_then(resources);
            let form = resources.map(Form::AssembledResources).or_else(|| {
                Some(Form::Assembled {
                    config: config(&variable)?,
                    settings: None,
                    is_indirect: true,
                })
            });
            let Some(form) = form else { continue };
            if let Some(error) = repeated_variable(file, own).or_else(|| repeated_in_shared.take())
            {
                contents.errors.push(error);
                contents.understood.insert(&file.name);
                continue;
            }
            match own.get(&["metallb_enabled"]) {
                Some(enabled) if to_value(enabled) == false => {
                    let origin = Tree::read(file, enabled).origin;
                    let warning = unchecked::disabled_in_kubespray();
                    contents.skipped.push(origin.problem(warning));
                }
                _ => contents.sources.push(Source::new(file, "", form)),
            }
        }
    }
}

fn repeated_variable<'i>(file: &'i File, variables: NodeRef<'_>) -> Option<Problem<'i>> {
    let error = variables.duplicate_key(|name| VARIABLES.contains(&name))?;
    let help = "merge the two into one; Ansible uses only the last";
    Some((&file.name, error.help(help)))
}

/// A field that the template writes without quotes, so that `"64512"` becomes a number.
fn unquoted<'i>(parent: &Tree<'i>, key: &str) -> Option<Tree<'i>> {
    let value = parent.get(key)?;
    Some(match &value.shape {
        Shape::Scalar(text, _) => value.origin.plain(text),
        _ => value.clone(),
    })
}

/// The text of the ConfigMap. `None` unless `metallb_ip_range` is a list of texts.
fn config<'i>(variable: &dyn Fn(&str) -> Option<Tree<'i>>) -> Option<Tree<'i>> {
    let ranges = variable(IP_RANGE)?;
    if ranges.items().first()?.text().is_empty() {
        return None;
    }
    let origin = ranges.origin;
    let or_default = |name: &str, default: &str| variable(name).or(Some(origin.plain(default)));
    // The template compares with a boolean, so any other value leaves the default.
    let switch = |name: &str, value: bool| variable(name).filter(|found| found.to_value() == value);
    let first = origin.mapping([
        ("name", or_default("metallb_pool_name", "loadbalanced")),
        ("protocol", or_default("metallb_protocol", "layer2")),
        ("addresses", Some(ranges)),
        (
            "auto-assign",
            // Kubespray 2.18 and 2.19 misspell this variable.
            switch("metallb_auto_assign", false).or_else(|| switch("matallb_auto_assign", false)),
        ),
        ("avoid-buggy-ips", switch("metallb_avoid_buggy_ips", true)),
    ]);
    let additional = variable("metallb_additional_address_pools");
    let additional = additional.iter().flat_map(Tree::pairs).map(|(name, pool)| {
        name.origin.mapping([
            ("name", Some(name.clone())),
            ("protocol", unquoted(pool, "protocol")),
            ("addresses", pool.get("ip_range").cloned()),
            ("auto-assign", unquoted(pool, "auto_assign")),
            ("avoid-buggy-ips", unquoted(pool, "avoid_buggy_ips")),
        ])
    });
    let pools = origin.list(std::iter::once(first).chain(additional));
    let peers = variable("metallb_peers").map(|peers| match &peers.shape {
        Shape::List(items) => peers.origin.list(items.iter().map(peer)),
        _ => peers.clone(),
    });
    Some(origin.mapping([("peers", peers), ("address-pools", Some(pools))]))
}

fn peer<'i>(peer: &Tree<'i>) -> Tree<'i> {
    peer.origin.mapping([
        ("peer-address", unquoted(peer, "peer_address")),
        ("peer-asn", unquoted(peer, "peer_asn")),
        ("my-asn", unquoted(peer, "my_asn")),
        ("password", peer.get("password").cloned()),
        ("source-address", unquoted(peer, "source_address")),
        ("node-selectors", peer.get("node_selectors").cloned()),
    ])
}

/// The list of custom resources. `None` unless `address_pools` is a mapping.
fn resources<'i>(config: &Tree<'i>) -> Option<Tree<'i>> {
    let pools = config.get("address_pools")?.pairs();
    if pools.is_empty() {
        return None;
    }
    let pools = pools.iter().map(|(name, pool)| {
        let spec = [
            ("addresses", pool.get("ip_range").cloned()),
            ("autoAssign", unquoted(pool, "auto_assign")),
            ("avoidBuggyIPs", unquoted(pool, "avoid_buggy_ips")),
        ];
        resource("IPAddressPool", name, "", spec)
    });
    let layer2 = config.get("layer2").into_iter().flat_map(Tree::items);
    let layer2 = layer2.map(|name| {
        let spec = [("ipAddressPools", Some(name.origin.list([name.clone()])))];
        resource("L2Advertisement", name, "", spec)
    });
    let layer3 = config.get("layer3").into_iter().flat_map(bgp_resources);
    Some(config.origin.list(pools.chain(layer2).chain(layer3)))
}

fn bgp_resources<'i>(layer3: &Tree<'i>) -> Vec<Tree<'i>> {
    let origin = layer3.origin;
    let pairs = |key: &str| layer3.get(key).into_iter().flat_map(Tree::pairs);
    let alias = |name: Tree<'i>, value: Tree<'i>| {
        (name.origin).mapping([("name", Some(name)), ("value", Some(value))])
    };
    let community = |name: &Tree<'i>, aliases: Vec<Tree<'i>>| {
        let spec = [("communities", Some(name.origin.list(aliases)))];
        resource("Community", name, "", spec)
    };
    let well_known =
        WELL_KNOWN.map(|(name, value)| alias(origin.plain(name), origin.quoted(value)));
    let mut resources = vec![community(&origin.plain("well-known"), well_known.into())];
    for (name, value) in pairs("communities") {
        resources.push(community(name, vec![alias(name.clone(), value.clone())]));
    }
    let default = |key: &str| unquoted(layer3.get("defaults")?, key);
    let (default_port, default_hold_time) = (default("peer_port"), default("hold_time"));
    for (name, peer) in pairs("metallb_peers") {
        resources.extend(advertisements(name, peer));
        let port = unquoted(peer, "peer_port").or_else(|| default_port.clone());
        let hold_time = unquoted(peer, "hold_time").or_else(|| default_hold_time.clone());
        let spec = [
            ("myASN", unquoted(peer, "my_asn")),
            ("peerASN", unquoted(peer, "peer_asn")),
            ("peerAddress", unquoted(peer, "peer_address")),
            ("peerPort", port),
            ("password", peer.get("password").cloned()),
            ("routerID", peer.get("router_id").cloned()),
            ("holdTime", hold_time),
            ("ebgpMultiHop", unquoted(peer, "multihop")),
        ];
        resources.push(resource("BGPPeer", name, "", spec));
    }
    resources
}

/// The BGPAdvertisement for a peer's pools. With aggregation, a second one keeps the host routes on the router.
fn advertisements<'i>(name: &Tree<'i>, peer: &Tree<'i>) -> Vec<Tree<'i>> {
    let origin = name.origin;
    let pools = || ("ipAddressPools", peer.get("address_pool").cloned());
    let length = unquoted(peer, "aggregation_length").filter(|length| {
        let length = length.text().parse::<u8>();
        !length.is_ok_and(|length| length > MAX_AGGREGATION_LENGTH)
    });
    let local = length.is_some().then(|| {
        let communities = origin.list([origin.plain("no-advertise")]);
        let spec = [pools(), ("communities", Some(communities))];
        resource("BGPAdvertisement", name, "-local", spec)
    });
    // The template repeats the key `communities` for each community, so only the last one counts.
    let community = peer.get("communities").and_then(|all| all.items().last());
    let communities = community.map(|community| community.origin.list([community.clone()]));
    let spec = [
        pools(),
        ("aggregationLength", length),
        ("communities", communities),
    ];
    let external = resource("BGPAdvertisement", name, "-external", spec);
    local.into_iter().chain([external]).collect()
}

fn resource<'i, 'k>(
    kind: &str,
    name: &Tree<'i>,
    suffix: &str,
    spec: impl IntoIterator<Item = (&'k str, Option<Tree<'i>>)>,
) -> Tree<'i> {
    let origin = name.origin;
    let version = super::kinds::api_version(kind);
    let name = origin.quoted(&format!("{}{suffix}", name.text()));
    origin.mapping([
        ("apiVersion", Some(origin.plain(version))),
        ("kind", Some(origin.plain(kind))),
        ("metadata", Some(origin.mapping([("name", Some(name))]))),
        ("spec", Some(origin.mapping(spec))),
    ])
}
