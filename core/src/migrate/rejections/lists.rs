//! The rules against repeated entries of a list, which FerroLB reads as one entry.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::Finding;
use super::resources::{
    ADDRESS_POOL, BGP_ADVERTISEMENT, BGP_PEER, IP_ADDRESS_POOL, Resources, entries,
};

const L2_ADVERTISEMENT: &str = "L2Advertisement";

pub(super) fn of_peers_and_advertisements(all: &Resources<'_>) -> Vec<Finding> {
    repeated(
        all,
        &[
            (BGP_PEER, "nodeSelectors"),
            (L2_ADVERTISEMENT, "ipAddressPools"),
            (L2_ADVERTISEMENT, "ipAddressPoolSelectors"),
            (L2_ADVERTISEMENT, "nodeSelectors"),
            (BGP_ADVERTISEMENT, "ipAddressPools"),
            (BGP_ADVERTISEMENT, "ipAddressPoolSelectors"),
            (BGP_ADVERTISEMENT, "nodeSelectors"),
            (BGP_ADVERTISEMENT, "communities"),
            (BGP_ADVERTISEMENT, "peers"),
        ],
    )
}

pub(super) fn of_allocations(all: &Resources<'_>) -> Vec<Finding> {
    repeated(
        all,
        &[
            (IP_ADDRESS_POOL, "serviceAllocation.namespaces"),
            (IP_ADDRESS_POOL, "serviceAllocation.namespaceSelectors"),
            (IP_ADDRESS_POOL, "serviceAllocation.serviceSelectors"),
        ],
    )
}

pub(super) fn of_service_selectors(all: &Resources<'_>) -> Vec<Finding> {
    repeated(
        all,
        &[
            (L2_ADVERTISEMENT, "serviceSelectors"),
            (BGP_ADVERTISEMENT, "serviceSelectors"),
        ],
    )
}

pub(super) fn of_address_pools(all: &Resources<'_>) -> Vec<Finding> {
    let names = all.names(ADDRESS_POOL, |spec| {
        entries(&spec["bgpAdvertisements"])
            .iter()
            .any(|advertisement| has_repeated_name(&advertisement["communities"]))
    });
    Vec::from_iter(names.map(|names| {
        Finding::new(
            format!(
                "AddressPool {names} has a community twice in one of its spec.bgpAdvertisements"
            ),
            "remove the repeated community, which has no effect",
        )
    }))
}

/// `lists` has kinds, each with the path of a list in `spec`.
fn repeated(all: &Resources<'_>, lists: &[(&str, &str)]) -> Vec<Finding> {
    let check = |(kind, path): &(&str, &str)| {
        let (has_repetition, entry): (fn(&Value) -> bool, _) = if path.ends_with("Selectors") {
            (has_repeated_selector, "selector, expression or value")
        } else {
            (has_repeated_name, "name")
        };
        let names = all.names(kind, |spec| {
            has_repetition(path.split('.').fold(spec, |parent, key| &parent[key]))
        })?;
        Some(Finding::new(
            format!("{kind} {names} has a {entry} twice in spec.{path}"),
            "remove the repeated entry, which has no effect",
        ))
    };
    lists.iter().filter_map(check).collect()
}

fn has_duplicate<T: Ord>(items: impl IntoIterator<Item = T>) -> bool {
    let mut known = BTreeSet::new();
    items.into_iter().any(|item| !known.insert(item))
}

fn has_repeated_name(list: &Value) -> bool {
    has_duplicate(entries(list).iter().map(Value::to_string))
}

/// Two selectors are equal whatever the order of their labels and values is, but the order of their expressions counts.
fn has_repeated_selector(list: &Value) -> bool {
    let selectors: Vec<_> = entries(list)
        .iter()
        .map(|selector| (labels(selector), expressions(selector)))
        .collect();
    has_duplicate(&selectors)
        || selectors.iter().any(|(_, expressions)| {
            has_duplicate(expressions)
                || expressions
                    .iter()
                    .any(|expression| has_duplicate(&expression.values))
        })
}

fn labels(selector: &Value) -> BTreeMap<&String, String> {
    selector["matchLabels"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| (key, value.to_string()))
        .collect()
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Expression {
    key: String,
    operator: String,
    /// Sorted.
    values: Vec<String>,
}

fn expressions(selector: &Value) -> Vec<Expression> {
    let read = |expression: &Value| {
        let mut values: Vec<String> = entries(&expression["values"])
            .iter()
            .map(Value::to_string)
            .collect();
        values.sort_unstable();
        Expression {
            key: expression["key"].to_string(),
            operator: expression["operator"].to_string(),
            values,
        }
    };
    entries(&selector["matchExpressions"])
        .iter()
        .map(read)
        .collect()
}
