//! Tracks the watched objects that lack a field which FerroLB reads, so that controller and speaker can report them as problems.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use ferrolb_core::view::{ObjectKey, ObjectReference, UndecodableObject};
use kube::runtime::watcher::Event;
use kube::{Resource, ResourceExt as _};
use tokio::sync::{mpsc, watch as value};

use crate::cluster::Change;
use crate::kubernetes::decode::Omitted;
use crate::kubernetes::objects::key;

/// The undecodable objects of all watches of a process, by the ID of the watch. Several watches can see the same object.
#[derive(Clone, Default)]
pub(in crate::kubernetes) struct Registry(
    value::Sender<BTreeMap<(usize, ObjectKey), UndecodableObject>>,
);

impl Registry {
    /// Sends all undecodable objects whenever they have changed.
    pub(in crate::kubernetes) fn send(
        &self,
        changes: mpsc::Sender<Change>,
    ) -> impl Future<Output = ()> + use<> {
        let mut objects = self.0.subscribe();
        async move {
            while objects.changed().await.is_ok() {
                let all = objects.borrow_and_update().values().cloned().collect();
                let _ = changes.send(Change::Undecodable(all)).await;
            }
        }
    }
}

/// Describes an object for the problem report, if it lacks a field that FerroLB reads.
pub(in crate::kubernetes) fn describe(
    kind: &str,
    object: &impl Resource,
    omitted: &Omitted,
) -> Option<UndecodableObject> {
    let Omitted::UsedField(field) = omitted else {
        return None;
    };
    Some(UndecodableObject {
        about: ObjectReference {
            kind: ObjectReference::watched_kind(kind)?,
            key: key(object),
            uid: object.uid().unwrap_or_default().into(),
        },
        field: field.clone(),
    })
}

/// Maintains the entries of one watch, and removes them when it is dropped.
pub(super) struct Tracker {
    registry: Registry,
    id: usize,
    /// The undecodable objects of the list in progress.
    listed: Vec<UndecodableObject>,
}

impl Tracker {
    pub(super) fn new(registry: Registry) -> Self {
        static NEXT_ID: AtomicUsize = AtomicUsize::new(0);
        Self {
            registry,
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            listed: Vec::new(),
        }
    }

    pub(super) fn observe(&mut self, kind: &str, event: &Event<impl Resource>, omitted: &Omitted) {
        match event {
            Event::Init => self.listed.clear(),
            Event::InitApply(object) => self.listed.extend(describe(kind, object, omitted)),
            Event::InitDone => {
                let listed = std::mem::take(&mut self.listed);
                self.replace_all(listed);
            }
            Event::Apply(object) => self.set(key(object), describe(kind, object, omitted)),
            Event::Delete(object) => self.set(key(object), None),
        }
    }

    fn set(&self, key: ObjectKey, entry: Option<UndecodableObject>) {
        self.registry.0.send_if_modified(|all| match entry {
            Some(entry) => all.insert((self.id, key), entry.clone()) != Some(entry),
            None => all.remove(&(self.id, key)).is_some(),
        });
    }

    fn replace_all(&self, entries: Vec<UndecodableObject>) {
        self.registry.0.send_if_modified(|all| {
            let before = all.clone();
            all.retain(|(id, _), _| *id != self.id);
            for entry in entries {
                all.insert((self.id, entry.about.key.clone()), entry);
            }
            *all != before
        });
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        self.replace_all(Vec::new());
    }
}
