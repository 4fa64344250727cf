//! Tells a broken configuration from custom resources that the user's account may not read.
//!
//! The commands read the configuration as a controller does, which treats forbidden custom resources as absent.

use ferrolb_core::reason::{Code, MANUAL};

use super::{ClusterSnapshot, is_forbidden};
use crate::kubernetes::{Observer, RESOURCES};

impl ClusterSnapshot {
    /// Fails with the API server's denial if the errors among the findings may only be due to a missing permission.
    pub(crate) async fn ensure_resource_access(&self, observer: &Observer) -> anyhow::Result<()> {
        if !self.has_errors() || !self.runs_with_resources() {
            return Ok(());
        }
        let mut collections = served_resources(observer).await;
        // Without its Secret, a BGPPeer with a password is rejected.
        if self
            .assignments
            .controller
            .refused()
            .is_some_and(|(object, _)| object.kind == "BGPPeer")
        {
            collections.push(format!("/api/v1/namespaces/{}/secrets", observer.namespace));
        }
        for path in collections {
            if let Err(denial) = observer.get(&format!("{path}?limit=1")).await
                && is_forbidden(&denial)
            {
                return Err(denial.context(format!(
                    "this account may not read the load balancer's configuration (see {MANUAL}/security.md#permissions-of-the-commands)"
                )));
            }
        }
        Ok(())
    }

    /// Whether a controller has accepted a configuration that the ConfigMap does not explain.
    fn runs_with_resources(&self) -> bool {
        let replayed = &self.assignments.controller;
        let has_config_map = replayed.uses_config_map() && replayed.refused().is_none();
        let ignores_config_map = self
            .components
            .problems()
            .any(|problem| problem.is(Code::ConfigIgnored) && problem.object.kind == "ConfigMap");
        let is_accepted = self
            .components
            .controllers()
            .any(|running| running.state.has_config && !running.state.is_config_stale);
        is_accepted && (ignores_config_map || !has_config_map)
    }
}

/// The paths of the kinds of custom resources that exist. RBAC also denies requests for those that do not.
pub(super) async fn served_resources(observer: &Observer) -> Vec<String> {
    let mut paths = Vec::new();
    // The CRD of AddressPools outlives an upgrade to MetalLB 0.14, whose RBAC no longer lets the components read them.
    for (version, _, plural) in RESOURCES
        .into_iter()
        .filter(|(_, kind, _)| *kind != "AddressPool")
    {
        let group = format!("/apis/metallb.io/{version}");
        let discovery = observer.get(&group).await.unwrap_or_default();
        let mut served = discovery["resources"].as_array().into_iter().flatten();
        if served.any(|resource| resource["name"] == plural) {
            paths.push(format!(
                "{group}/namespaces/{}/{plural}",
                observer.namespace
            ));
        }
    }
    paths
}
