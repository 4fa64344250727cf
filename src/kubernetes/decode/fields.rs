//! Finds and removes the fields of an object that cannot be decoded.
//!
//! Nearly all fields of Kubernetes' types are optional, so a field can be tested in an object that has nothing else.

use serde_json::{Value, json};

use super::Omitted;

/// The fields that FerroLB reads in objects of all kinds. A path includes everything below it, and has no list indexes.
const USED_IN_ALL_KINDS: [&str; 8] = [
    "kind",
    "metadata.annotations",
    "metadata.deletionTimestamp",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.resourceVersion",
    "metadata.uid",
];

/// The other fields that FerroLB reads. A field that is missing here is still decoded, but its loss is not reported.
fn used_in(kind: &str) -> &'static [&'static str] {
    match kind {
        "ConfigMap" | "Secret" => &["data"],
        "Deployment" => &[
            "spec.replicas",
            "status.conditions.message",
            "status.conditions.type",
            "status.observedGeneration",
            "status.replicas",
            "status.updatedReplicas",
        ],
        "EndpointSlice" => &[
            "endpoints.addresses",
            "endpoints.conditions",
            "endpoints.nodeName",
            "endpoints.targetRef",
            "endpoints.topology",
            "ports.name",
        ],
        "Endpoints" => &[
            "subsets.addresses",
            "subsets.notReadyAddresses",
            "subsets.ports.name",
        ],
        "Lease" => &[
            "spec.holderIdentity",
            "spec.leaseDurationSeconds",
            "spec.leaseTransitions",
        ],
        "Node" => &[
            "spec.podCIDRs",
            "spec.unschedulable",
            "status.addresses",
            "status.conditions.reason",
            "status.conditions.status",
            "status.conditions.type",
        ],
        "Pod" => &[
            "metadata.ownerReferences",
            "spec.containers.name",
            "spec.nodeName",
            "status.conditions.reason",
            "status.conditions.status",
            "status.conditions.type",
            "status.containerStatuses.restartCount",
            "status.phase",
            "status.podIP",
        ],
        "Service" => &[
            "spec.clusterIP",
            "spec.clusterIPs",
            "spec.externalIPs",
            "spec.externalTrafficPolicy",
            "spec.internalTrafficPolicy",
            "spec.ipFamilyPolicy",
            "spec.loadBalancerClass",
            "spec.loadBalancerIP",
            "spec.loadBalancerSourceRanges",
            "spec.ports.name",
            "spec.ports.port",
            "spec.ports.protocol",
            "spec.publishNotReadyAddresses",
            "spec.selector",
            "spec.sessionAffinity",
            "spec.trafficDistribution",
            "spec.type",
            "status.loadBalancer.ingress.ip",
        ],
        _ => &[],
    }
}

/// Whether the field at `path` contains a field that FerroLB reads, or is a part of such a field.
fn is_used(kind: &str, path: &[&str]) -> bool {
    USED_IN_ALL_KINDS.iter().chain(used_in(kind)).any(|used| {
        used.split('.')
            .zip(path)
            .all(|(expected, name)| expected == *name)
    })
}

/// Tests whether a value can be decoded at its place in the object.
type IsDecodable<'a> = &'a dyn Fn(&Value) -> bool;

pub(super) fn remove_undecodable(
    object: &mut Value,
    kind: &str,
    is_decodable: IsDecodable<'_>,
) -> Omitted {
    let mut search = Search {
        kind,
        first_used: None,
    };
    search.repair(object, &[], is_decodable);
    search
        .first_used
        .map_or(Omitted::UnusedFields, Omitted::UsedField)
}

struct Search<'a> {
    kind: &'a str,
    /// The path of the first removed field that FerroLB reads.
    first_used: Option<String>,
}

impl Search<'_> {
    /// Removes the undecodable parts of a value. Returns `false` if the whole value has to be removed.
    fn repair(&mut self, value: &mut Value, path: &[&str], is_decodable: IsDecodable<'_>) -> bool {
        if is_decodable(value) {
            return true;
        }
        // A tenant can write thousands of conditions, which are not worth a test each.
        if !is_used(self.kind, path) {
            return false;
        }
        match value {
            Value::Object(fields) if is_decodable(&json!({})) => fields.retain(|name, field| {
                let path = [path, &[name]].concat();
                self.repair(field, &path, &|field| is_decodable(&json!({name: field})))
            }),
            Value::Array(items) if is_decodable(&json!([])) => {
                items.retain_mut(|item| {
                    self.repair(item, path, &|item| is_decodable(&json!([item])))
                });
            }
            _ => {
                self.first_used.get_or_insert_with(|| path.join("."));
                return false;
            }
        }
        true
    }
}
