//! A list of advertisements that finds those of a pool without a scan. A converted ConfigMap has as many advertisements as pools.

use std::collections::BTreeMap;
use std::ops::Deref;

use super::{BgpAdvertisement, L2Advertisement};

pub trait SelectsPools {
    /// The names of the pools, without duplicates.
    fn pools(&self) -> &[String];
}

impl SelectsPools for L2Advertisement {
    fn pools(&self) -> &[String] {
        &self.pools
    }
}

impl SelectsPools for BgpAdvertisement {
    fn pools(&self) -> &[String] {
        &self.pools
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advertisements<T> {
    all: Vec<T>,
    /// The indices in `all`, by the name of the pool.
    by_pool: BTreeMap<String, Vec<usize>>,
}

impl<T: SelectsPools> Advertisements<T> {
    pub(super) fn push(&mut self, advertisement: T) {
        for pool in advertisement.pools() {
            let indices = self.by_pool.entry(pool.clone()).or_default();
            indices.push(self.all.len());
        }
        self.all.push(advertisement);
    }

    /// The advertisements of a pool, in configured order.
    pub(super) fn of(&self, pool: &str) -> impl Iterator<Item = &T> {
        self.by_pool
            .get(pool)
            .into_iter()
            .flatten()
            .map(|index| &self.all[*index])
    }

    /// Changes the list, and then indexes it again.
    pub(crate) fn edit(&mut self, change: impl FnOnce(&mut Vec<T>)) {
        let mut all = std::mem::take(self).all;
        change(&mut all);
        self.extend(all);
    }
}

impl<T: SelectsPools> Extend<T> for Advertisements<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, advertisements: I) {
        for advertisement in advertisements {
            self.push(advertisement);
        }
    }
}

impl<T> Default for Advertisements<T> {
    fn default() -> Self {
        Self {
            all: Vec::new(),
            by_pool: BTreeMap::new(),
        }
    }
}

impl<T> Deref for Advertisements<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.all
    }
}
