//! Decides whether two custom resources select the same node: by the cluster's nodes, or without them, by the selectors alone.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_compat::go::ip::parse_ip;
use serde_json::Value;

use super::resources::entries;
use crate::config::{Operator, Requirement, Selector};
use crate::view::Labels;

/// The Node objects of a cluster. Unlike the speakers' view of a node, they tell an InternalIP from an ExternalIP.
pub(super) struct Nodes<'a> {
    objects: &'a [Value],
    labels: Vec<Labels>,
}

/// The `nodeSelectors` of one object.
pub(super) struct Selection<'a> {
    selectors: &'a [Selector],
    /// The indices of the nodes that match. Few objects ever need them.
    matching: OnceCell<BTreeSet<usize>>,
}

impl<'a> Selection<'a> {
    pub(super) fn new(selectors: &'a [Selector]) -> Self {
        Self {
            selectors,
            matching: OnceCell::new(),
        }
    }

    /// One of these has to match a node. Without selectors, that is the empty list of requirements.
    fn alternatives(&self) -> impl Iterator<Item = &'a [Requirement]> {
        let everything = self.selectors.is_empty().then_some(&[][..]);
        self.selectors
            .iter()
            .map(|selector| selector.requirements.as_slice())
            .chain(everything)
    }
}

impl<'a> Nodes<'a> {
    pub(super) fn new(objects: &'a [Value]) -> Self {
        let labels = |node: &Value| {
            node["metadata"]["labels"]
                .as_object()
                .into_iter()
                .flatten()
                .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
                .collect()
        };
        Self {
            objects,
            labels: objects.iter().map(labels).collect(),
        }
    }

    /// Each InternalIP, with the name of its node.
    pub(super) fn internal_ips(&self) -> impl Iterator<Item = (IpAddr, &'a str)> {
        self.objects.iter().flat_map(|node| {
            let name = node["metadata"]["name"].as_str().unwrap_or_default();
            entries(&node["status"]["addresses"])
                .iter()
                .filter(|address| address["type"] == "InternalIP")
                .filter_map(move |address| Some((parse_ip(address["address"].as_str()?)?, name)))
        })
    }

    /// MetalLB looks at the nodes that exist. If they are not known, the resources have to be valid with any nodes.
    pub(super) fn are_shared(&self, one: &Selection<'_>, other: &Selection<'_>) -> bool {
        if self.objects.is_empty() {
            return one.alternatives().any(|first| {
                other
                    .alternatives()
                    .any(|second| may_both_match(first, second))
            });
        }
        !self.matching(one).is_disjoint(self.matching(other))
    }

    fn matching<'s>(&self, selection: &'s Selection<'_>) -> &'s BTreeSet<usize> {
        selection.matching.get_or_init(|| {
            self.labels
                .iter()
                .enumerate()
                .filter(|(_, labels)| Selector::any(selection.selectors, labels))
                .map(|(index, _)| index)
                .collect()
        })
    }
}

fn may_both_match(one: &[Requirement], other: &[Requirement]) -> bool {
    let all = one.iter().chain(other);
    all.clone().all(|requirement| {
        let of_label = || all.clone().filter(|second| second.key == requirement.key);
        match requirement.operator {
            Operator::In => requirement
                .values
                .iter()
                .any(|value| of_label().all(|second| permits(second, value))),
            Operator::Exists => of_label().all(|second| second.operator != Operator::DoesNotExist),
            // A node without the label meets these two. A requirement that needs the label has its own turn above.
            Operator::NotIn | Operator::DoesNotExist => true,
        }
    })
}

fn permits(requirement: &Requirement, value: &String) -> bool {
    let is_listed = requirement.values.binary_search(value).is_ok();
    match requirement.operator {
        Operator::In => is_listed,
        Operator::NotIn => !is_listed,
        Operator::Exists => true,
        Operator::DoesNotExist => false,
    }
}
