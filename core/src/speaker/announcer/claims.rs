//! What Services need of a protocol, and what was sent to the protocol for them.
//!
//! An event may release an address and add it again, for example for another Service. The protocol only receives the difference, so that
//! the address is not briefly withdrawn.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ferrolb_protocols::layer2::Command;

#[derive(Debug)]
pub(super) struct Claims<K, V, S> {
    /// The values that Services need for each key, sorted, with the numbers of Services.
    pub(super) needed: BTreeMap<K, Vec<(V, i32)>>,
    /// What was last sent to the protocol for each key.
    sent: BTreeMap<K, S>,
    /// The keys whose needed values may have changed.
    touched: BTreeSet<K>,
}

impl<K, V, S> Default for Claims<K, V, S> {
    fn default() -> Self {
        Self {
            needed: BTreeMap::new(),
            sent: BTreeMap::new(),
            touched: BTreeSet::new(),
        }
    }
}

impl<K: Ord + Copy, V: Ord + Clone, S: PartialEq + Clone> Claims<K, V, S> {
    /// Changes the number of Services that need a value.
    pub(super) fn count(&mut self, key: K, value: &V, change: i32) {
        self.touched.insert(key);
        // Most keys have one value.
        let values = self
            .needed
            .entry(key)
            .or_insert_with(|| Vec::with_capacity(1));
        match values.binary_search_by(|(other, _)| other.cmp(value)) {
            Ok(index) => values[index].1 += change,
            Err(index) => values.insert(index, (value.clone(), change)),
        }
        values.retain(|(_, services)| *services > 0);
        if values.is_empty() {
            self.needed.remove(&key);
        }
    }

    /// The result for a key, as of the last [`Claims::take_changes`].
    pub(super) fn sent(&self, key: K) -> Option<&S> {
        self.sent.get(&key)
    }

    pub(super) fn touch(&mut self, key: K) {
        self.touched.insert(key);
    }

    /// Has the keys that have a result calculated again.
    pub(super) fn touch_sent(&mut self) {
        self.touched.extend(self.sent.keys());
    }

    pub(super) fn touch_all(&mut self) {
        self.touched.extend(self.needed.keys());
    }

    /// Returns the new state for each changed key; `None`: the key is withdrawn. `result` derives that state from the values that Services
    /// need.
    pub(super) fn take_changes(
        &mut self,
        result: impl Fn(K, &[(V, i32)]) -> Option<S>,
    ) -> Vec<(K, Option<S>)> {
        let mut changes = Vec::new();
        for key in std::mem::take(&mut self.touched) {
            let now = self.needed.get(&key).and_then(|values| result(key, values));
            if self.sent.get(&key) != now.as_ref() {
                match &now {
                    Some(now) => self.sent.insert(key, now.clone()),
                    None => self.sent.remove(&key),
                };
                changes.push((key, now));
            }
        }
        changes
    }
}

/// Names of interfaces. Empty for all.
pub(super) type Interfaces = Arc<[String]>;

/// The interfaces on which Services need each address.
pub(super) type AnnouncedAddresses = Claims<IpAddr, Interfaces, Interfaces>;

impl AnnouncedAddresses {
    /// Returns the changes since the last call, withdrawals first.
    pub(super) fn take_commands(&mut self) -> impl Iterator<Item = Command> + use<> {
        let changes = self.take_changes(|_, needed| match needed {
            [(one, _)] => Some(one.clone()),
            // The empty list comes first.
            [(all, _), ..] if all.is_empty() => Some(all.clone()),
            limited => {
                let names = limited.iter().flat_map(|(names, _)| names.iter());
                let names: BTreeSet<&String> = names.collect();
                Some(names.into_iter().cloned().collect())
            }
        });
        let (announced, withdrawn): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|(_, now)| now.is_some());
        let changes = withdrawn.into_iter().chain(announced);
        changes.map(|(ip, interfaces)| match interfaces {
            None => Command::Withdraw(ip),
            Some(all) if all.is_empty() => Command::Announce(ip),
            Some(interfaces) => Command::AnnounceOn(ip, interfaces),
        })
    }
}
