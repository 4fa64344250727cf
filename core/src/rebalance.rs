//! Plans which addresses move to nodes that have fewer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::view::ObjectKey;

/// An address that is announced by layer 2. Services that share it move together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    pub services: Vec<ObjectKey>,
    pub owner: Arc<str>,
    /// The other nodes that are as fit to announce the address as its owner.
    pub candidates: Vec<Arc<str>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    pub services: Vec<ObjectKey>,
    pub from: Arc<str>,
    pub to: Arc<str>,
}

/// The moves after which no node has more than 1.25 times the average, rounded up, of the addresses that the same nodes can announce.
pub fn plan(placements: &[Placement]) -> Vec<Move> {
    let mut groups: BTreeMap<BTreeSet<&Arc<str>>, Vec<&Placement>> = BTreeMap::new();
    for placement in placements {
        let nodes = placement.candidates.iter().chain([&placement.owner]);
        let group = groups.entry(nodes.collect()).or_default();
        group.push(placement);
    }
    groups
        .iter()
        .flat_map(|(nodes, group)| balance(nodes, group))
        .collect()
}

fn balance(nodes: &BTreeSet<&Arc<str>>, placements: &[&Placement]) -> Vec<Move> {
    let limit = (5 * placements.len()).div_ceil(4 * nodes.len());
    let mut counts: BTreeMap<&Arc<str>, usize> = nodes.iter().map(|node| (*node, 0)).collect();
    for placement in placements {
        *counts.entry(&placement.owner).or_default() += 1;
    }
    let mut moves = Vec::new();
    for placement in placements {
        let emptiest = counts.iter().min_by_key(|(_, count)| **count);
        let Some((to, _)) = emptiest.filter(|_| counts[&placement.owner] > limit) else {
            continue;
        };
        let to = *to;
        *counts.entry(to).or_default() += 1;
        *counts.entry(&placement.owner).or_default() -= 1;
        moves.push(Move {
            services: placement.services.clone(),
            from: placement.owner.clone(),
            to: to.clone(),
        });
    }
    moves
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn node(index: usize) -> Arc<str> {
        format!("node-{index}").into()
    }

    proptest! {
        #[test]
        fn no_node_has_much_more_than_others(
            owners in prop::collection::vec(0_usize..6, 0..200),
            nodes in 6_usize..10,
        ) {
            let placement = |(index, owner): (usize, &usize)| Placement {
                services: vec![ObjectKey::new("default", &index.to_string())],
                owner: node(*owner),
                candidates: (0..nodes).map(node).collect(),
            };
            let mut placements: Vec<_> = owners.iter().enumerate().map(placement).collect();
            for step in plan(&placements) {
                let moved = placements.iter_mut().find(|placement| placement.services == step.services);
                let moved = moved.unwrap();
                prop_assert_eq!(&moved.owner, &step.from);
                moved.owner = step.to;
            }
            for index in 0..nodes {
                let count = placements.iter().filter(|placement| placement.owner == node(index)).count();
                prop_assert!(count <= (5 * owners.len()).div_ceil(4 * nodes), "{}", count);
            }
            prop_assert!(plan(&placements).is_empty());
        }
    }

    #[test]
    fn address_stays_on_the_nodes_that_can_announce_it() {
        let placement = |name: &str, candidates: &[usize]| Placement {
            services: vec![ObjectKey::new("default", name)],
            owner: node(0),
            candidates: candidates.iter().map(|index| node(*index)).collect(),
        };
        let placements = [
            placement("local", &[0]),
            placement("a", &[0, 1]),
            placement("b", &[0, 1]),
            placement("c", &[0, 1]),
        ];
        let moves = plan(&placements);
        assert_eq!(moves.len(), 1);
        assert_eq!(moves[0].to, node(1));
        assert_eq!(moves[0].services, [ObjectKey::new("default", "a")]);
    }
}
