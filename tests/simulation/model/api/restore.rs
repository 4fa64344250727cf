//! Snapshots of etcd, which are restored without a revision bump.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Api, Key};

/// The kinds that kubelets and Kubernetes' controllers bring up to date after a restore. The simulated ones write only what changes.
const RECONCILED: [&str; 4] = ["deployments", "endpointslices", "nodes", "pods"];

pub(crate) struct Snapshot {
    version: usize,
    objects: BTreeMap<Key, Value>,
}

impl Api {
    pub(crate) fn snapshot(&self) -> Snapshot {
        let state = self.lock();
        Snapshot {
            version: state.version,
            objects: state.objects.clone(),
        }
    }

    /// Advances the resource version, as writes of objects that FerroLB does not watch do.
    pub(crate) fn skip_versions(&self, count: usize) {
        self.lock().version += count;
    }

    /// Call this while no client reaches the API server.
    pub(crate) fn restore(&self, snapshot: Snapshot) {
        let mut state = self.lock();
        state.version = snapshot.version;
        state.changes.clear();
        for (key, object) in std::mem::replace(&mut state.objects, snapshot.objects) {
            let restored = state.objects.get(&key);
            if RECONCILED.contains(&key.0.as_str()) && restored != Some(&object) {
                state.objects.insert(key.clone(), object.clone());
                state.write(key, Some(object));
            }
        }
    }
}
