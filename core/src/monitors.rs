//! Which speakers monitor a node. They report it if it is dead, and the controller counts their reports.

use std::sync::Arc;

use ring::digest::{SHA256, digest};

/// How many other nodes monitor each node. This limits pings and reports in large clusters.
pub(crate) const MONITORS: usize = 15;

/// The nodes with a speaker, in the order of their hashes: each is monitored by those that follow it, which are rarely in the same rack.
#[derive(Debug, Default)]
pub(crate) struct Monitors(Vec<Arc<str>>);

impl FromIterator<Arc<str>> for Monitors {
    fn from_iter<I: IntoIterator<Item = Arc<str>>>(nodes: I) -> Self {
        let mut nodes: Vec<Arc<str>> = nodes.into_iter().collect();
        nodes.sort_by_cached_key(|node| digest(&SHA256, node.as_bytes()).as_ref().to_vec());
        nodes.dedup();
        Self(nodes)
    }
}

impl Monitors {
    pub(crate) fn nodes(&self) -> &[Arc<str>] {
        &self.0
    }

    /// The nodes that monitor `node`.
    pub(crate) fn monitors_of(&self, node: &str) -> impl Iterator<Item = &Arc<str>> {
        self.neighbours(node, 1)
    }

    /// The nodes that `node` monitors.
    pub(crate) fn monitored_by(&self, node: &str) -> impl Iterator<Item = &Arc<str>> {
        self.neighbours(node, self.0.len().saturating_sub(1))
    }

    fn neighbours(&self, node: &str, step: usize) -> impl Iterator<Item = &Arc<str>> {
        let nodes = &self.0;
        let own = nodes.iter().position(|other| **other == *node);
        let count = own.map_or(0, |_| MONITORS.min(nodes.len() - 1));
        (1..=count).map(move |number| &nodes[(own.unwrap_or(0) + number * step) % nodes.len()])
    }
}
