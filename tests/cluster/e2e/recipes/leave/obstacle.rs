//! For each release, a cluster in which it would take an IP down, so that the guides have to stop before they install it.
//!
//! MetalLB 0.13 can give an IP in use to the pending Service. MetalLB 0.16.2 does not announce a shared IP whose L2Advertisement has
//! `serviceSelectors`.

use serde_json::json;

use super::operator::Operator;
use crate::{LATER, apply, ingress, kubectl, wait_for};

const SHARING_KEY: &str = "metallb.universe.tf/allow-shared-ip";

/// Changes when a block scales or replaces a workload, or changes the RBAC or a CRD.
pub(super) fn installation() -> String {
    let list = |kinds, field| {
        let fields = format!("jsonpath={{.items[*].metadata.{field}}}");
        kubectl(&["get", "-n", "metallb-system", kinds, "-o", &fields])
    };
    list("deployments,daemonsets,crd", "generation")
        + &list("roles,rolebindings,clusterroles", "resourceVersion")
}

impl Operator {
    /// Creates the Services that the obstacle needs.
    pub(super) fn prepare_obstacle(&self) {
        if self.has_unsafe_start() {
            return;
        }
        kubectl(&["annotate", "service/shop", &format!("{SHARING_KEY}=shop")]);
        let shared = ingress("default", "shop");
        let second = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": "shop-tls", "annotations": {SHARING_KEY: "shop"}},
            "spec": {
                "type": "LoadBalancer", "loadBalancerIP": shared[0],
                "selector": {"app": "nginx"}, "ports": [{"port": 443, "targetPort": 80}],
            },
        });
        apply(&second.to_string());
        wait_for("both Services have the IP", LATER, || {
            (ingress("default", "shop-tls") == shared).then_some(())
        });
    }

    /// Each of the `blocks` has to stop at the obstacle, and change nothing. Then follows the advice of the first one.
    pub(super) fn stop_at_obstacle(&self, blocks: &[&str]) {
        if !self.has_unsafe_start() {
            // All Services match, so FerroLB goes on announcing them.
            let selector =
                json!({"matchExpressions": [{"key": "hidden", "operator": "DoesNotExist"}]});
            self.set_service_selectors(&json!([selector]));
        }
        let before = installation();
        let refusals: Vec<String> = blocks
            .iter()
            .map(|block| self.paste(block).unwrap_err())
            .collect();
        assert_eq!(installation(), before);
        self.assert_served_by("FerroLB");

        let refusal = &refusals[0];
        if self.has_unsafe_start() {
            assert!(refusal.contains("[pending-services]"), "{refusal}");
            let repair = refusal.lines().find(|line| line.starts_with("    kubectl"));
            self.paste(repair.unwrap()).unwrap();
        } else {
            for part in ["[service-not-announced]", "default/shop"] {
                assert!(refusal.contains(part), "{refusal}");
            }
            self.set_service_selectors(&json!(null));
        }
    }

    fn set_service_selectors(&self, selectors: &serde_json::Value) {
        let patch = json!({"spec": {"serviceSelectors": selectors}});
        self.paste(&format!(
            "kubectl get -n metallb-system l2advertisements -o name | xargs kubectl patch -n metallb-system --type=merge -p '{patch}'"
        ))
        .unwrap();
    }

    /// Call this once MetalLB runs.
    pub(super) fn end_hold(&self) {
        if self.has_unsafe_start() {
            let annotation = "metallb.universe.tf/loadBalancerIPs-";
            kubectl(&["annotate", "service/admin", annotation]);
        }
    }
}
