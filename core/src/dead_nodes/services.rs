//! Finds the pods that can safely be marked NotReady, because their Services have other ready pods.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::view::ObjectKey;

/// A pod in an EndpointSlice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The pod's name. The pod is in the namespace of the Service.
    pub pod: Arc<str>,
    pub node: Arc<str>,
    pub is_ready: bool,
}

/// An EndpointSlice. A Service can have several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slice {
    pub service: ObjectKey,
    pub endpoints: Vec<Endpoint>,
}

/// What is known of the Services of all pods.
#[derive(Debug, Default)]
pub enum Services {
    /// The controller has not listed the EndpointSlices yet, or its RBAC does not permit that. No pod is marked, because any pod could be
    /// the only one of its Service.
    #[default]
    Unknown,
    /// By the name of the EndpointSlice.
    Known(BTreeMap<ObjectKey, Slice>),
}

impl Services {
    /// Replaces or deletes an EndpointSlice.
    pub fn set(&mut self, name: ObjectKey, slice: Option<Slice>) {
        let Self::Known(slices) = self else {
            return;
        };
        match slice {
            Some(slice) => drop(slices.insert(name, slice)),
            None => drop(slices.remove(&name)),
        }
    }

    /// The names of the EndpointSlices in which one of these pods is ready.
    pub fn slices_with_ready(
        &self,
        pods: &BTreeSet<ObjectKey>,
    ) -> impl Iterator<Item = &ObjectKey> {
        let slices = match self {
            Self::Unknown => None,
            Self::Known(slices) => Some(slices),
        };
        let namespaces: BTreeSet<&str> = pods.iter().map(ObjectKey::namespace).collect();
        slices
            .into_iter()
            .flatten()
            .filter(move |(name, _)| namespaces.contains(name.namespace()))
            .filter(|(name, slice)| {
                slice.endpoints.iter().any(|endpoint| {
                    endpoint.is_ready
                        && pods.contains(&ObjectKey::new(name.namespace(), &endpoint.pod))
                })
            })
            .map(|(name, _)| name)
    }

    /// The pods on a node that can be marked NotReady: each has a Service, and all its Services have another ready pod on a node that is
    /// not reported.
    pub(super) fn replaceable(
        &self,
        node: &str,
        reported: &BTreeSet<Arc<str>>,
    ) -> BTreeSet<ObjectKey> {
        let slices = match self {
            Self::Unknown => return BTreeSet::new(),
            Self::Known(slices) => slices.values(),
        };
        let is_other =
            |endpoint: &Endpoint| endpoint.is_ready && !reported.contains(&endpoint.node);
        let have_others: BTreeSet<&ObjectKey> = slices
            .clone()
            .filter(|slice| slice.endpoints.iter().any(is_other))
            .map(|slice| &slice.service)
            .collect();
        let mut found = BTreeMap::new();
        for slice in slices {
            let here = slice
                .endpoints
                .iter()
                .filter(|endpoint| *endpoint.node == *node);
            for endpoint in here {
                let pod = ObjectKey::new(slice.service.namespace(), &endpoint.pod);
                *found.entry(pod).or_insert(true) &= have_others.contains(&slice.service);
            }
        }
        let replaceable = found.into_iter().filter(|(_, can_leave)| *can_leave);
        replaceable.map(|(pod, _)| pod).collect()
    }
}
