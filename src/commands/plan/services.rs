//! Replaces or removes Services, and keeps the fields that Kubernetes and the controller assign.

use std::collections::{BTreeMap, BTreeSet};

use ferrolb_core::prediction::State;
use ferrolb_core::view::{ObjectKey, Service};

use super::remarks::{Remarks, SERVER_DRY_RUN};
use crate::commands::shared::files::{ServiceManifest, Services};

pub(super) fn apply(
    files: Services<'_>,
    state: &mut State,
    is_deletion: bool,
    remarks: &mut Remarks,
) {
    remarks
        .skipped
        .extend(files.unchecked.into_iter().map(|input| input.message));
    if files.found.is_empty() {
        return;
    }
    let families = Families::of(state);
    let load_balancers: BTreeSet<String> = state
        .services
        .iter()
        .filter(|service| service.is_load_balancer)
        .map(|service| service.key.name().to_owned())
        .collect();
    let mut services: BTreeMap<ObjectKey, Service> = state
        .services
        .drain(..)
        .map(|service| (service.key.clone(), service))
        .collect();
    for (key, found) in files.found {
        let (live, manifest) = (services.get(&key), found.manifest);
        let doubt = match live {
            None if !found.has_namespace && load_balancers.contains(key.name()) => {
                Some("names no namespace, and exists only in another one (add metadata.namespace, or use the same -n as for kubectl or Helm)".to_owned())
            }
            Some(live) if live.is_load_balancer && !is_deletion => doubt(&manifest, live),
            _ => None,
        };
        let subject = || format!("{}: Service {}", found.file, key.name());
        if let Some(doubt) = doubt {
            remarks.skipped.insert(format!("{} {doubt}", subject()));
        } else if is_deletion {
            if services.remove(&key).is_some() || found.is_exact {
                remarks.services.insert(key);
            }
        } else if found.is_exact {
            if families.must_guess(&manifest, live) {
                remarks.caveats.insert(format!(
                    "{} asks for two IP families, and only the API server knows whether the cluster has both (if you deploy with kubectl apply, use: {SERVER_DRY_RUN}; with another tool, check the families yourself)",
                    subject()
                ));
            }
            remarks.services.insert(key.clone());
            let service = replacement(manifest, live, &families);
            services.insert(key, service);
        }
    }
    state.services = services.into_values().collect();
}

/// Why Kubernetes would not replace a Service with this manifest.
fn doubt(manifest: &ServiceManifest<'_>, live: &Service) -> Option<String> {
    let service = &manifest.service;
    if !manifest.has_field("ports") && !manifest.has_field("externalName") {
        Some(format!(
            "has no ports, so it is only a part of an object (give `plan` the whole rendered Service, or if you deploy with kubectl apply, use: {SERVER_DRY_RUN})"
        ))
    } else if service.is_load_balancer && service.load_balancer_class != live.load_balancer_class {
        Some(
            "has another loadBalancerClass than in the cluster, and Kubernetes does not let it change".to_owned(),
        )
    } else {
        None
    }
}

fn replacement(
    manifest: ServiceManifest<'_>,
    live: Option<&Service>,
    families: &Families,
) -> Service {
    let none = Service::default();
    let live = live.unwrap_or(&none);
    let prefers_dual_stack = match manifest.has_field("ipFamilyPolicy") {
        true => manifest.service.prefers_dual_stack,
        false => live.prefers_dual_stack,
    };
    Service {
        cluster_ips: families.cluster_ips(&manifest, live),
        prefers_dual_stack,
        uid: live.uid.clone(),
        resource_version: live.resource_version.clone(),
        ingress: live.ingress.clone(),
        allocated_from: live.allocated_from.clone(),
        pending_finalizers: live.pending_finalizers.clone(),
        ..manifest.service
    }
}

/// The IP families of a cluster, as far as its Services and nodes show them.
struct Families {
    /// An IP of the default family.
    primary: String,
    has_both: bool,
}

impl Families {
    fn of(state: &State) -> Self {
        let api_server = ObjectKey::new("default", "kubernetes");
        let primary = state
            .services
            .iter()
            .find(|service| service.key == api_server)
            .and_then(|service| service.cluster_ips.first());
        Self {
            primary: primary.map_or("0.0.0.0", String::as_str).to_owned(),
            has_both: state
                .services
                .iter()
                .any(|service| service.cluster_ips.len() > 1)
                || state
                    .speaker_nodes
                    .iter()
                    .any(|node| node.pod_networks.len() > 1),
        }
    }

    /// Whether a Service newly asks for a second family that no object shows. The API server's output has `clusterIPs`.
    fn must_guess(&self, manifest: &ServiceManifest<'_>, live: Option<&Service>) -> bool {
        let is_new_request = match manifest.object.text(&["spec", "ipFamilyPolicy"]) {
            "PreferDualStack" => live.is_none_or(|live| !live.prefers_dual_stack),
            policy => policy == "RequireDualStack",
        };
        manifest.service.is_load_balancer
            && is_new_request
            && !self.has_both
            && !manifest.has_field("clusterIPs")
    }

    /// Only the families of the result matter.
    fn cluster_ips(&self, manifest: &ServiceManifest<'_>, live: &Service) -> Vec<String> {
        let named = Some(&manifest.service.cluster_ips).filter(|_| {
            ["ipFamilies", "clusterIP", "clusterIPs"]
                .iter()
                .any(|field| manifest.has_field(field))
        });
        let mut ips = match named {
            _ if !live.cluster_ips.is_empty() => live.cluster_ips.clone(),
            Some(named) => named.clone(),
            None => vec![self.primary.clone()],
        };
        let is_dual = match manifest.object.text(&["spec", "ipFamilyPolicy"]) {
            "SingleStack" => false,
            "RequireDualStack" => true,
            "PreferDualStack" if !live.prefers_dual_stack => {
                self.has_both || named.is_some_and(|named| named.len() > 1)
            }
            _ => ips.len() > 1,
        };
        match &ips[..] {
            [first] if is_dual => {
                ips.push(if first.contains(':') { "0.0.0.0" } else { "::" }.to_owned())
            }
            _ if is_dual => {}
            _ => ips.truncate(1),
        }
        ips
    }
}
