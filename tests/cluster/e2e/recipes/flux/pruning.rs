//! `ferrolb plan` stops the commit for which Flux prunes a pool in use, and passes those for which Flux spares it.

use serde_json::{Value, json};

use super::git::{commit, let_flux_apply, repository, write};
use super::reinstallations::write_recipe;
use super::uids;
use crate::manual::paste;
use crate::{ADDRESS, LATER, apply_file, curl, kubectl, wait_for};

const POOL: &str = "ipaddresspool/lan";

fn resource(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "metallb.io/v1beta1", "kind": kind, "metadata": {"name": name, "namespace": "metallb-system"}, "spec": spec})
}

/// Lists the release, the advertisement and these pools in the kustomization. Returns the output of `plan`, as an error if that fails.
fn plan_with(pools: &str) -> Result<String, String> {
    let resources =
        format!("resources: [source.yaml, release.yaml, advertisement.yaml, {pools}]\n");
    write("kustomization.yaml", &resources);
    paste(&repository(), "ferrolb plan .")
}

fn assigned_ips() -> String {
    kubectl(&["get", "services", "-o", "jsonpath={..ingress[*].ip}"])
}

#[test]
#[ignore = "needs the lab and FLUX: tests/run recipes flux"]
fn pool_that_leaves_the_kustomization_is_pruned_unless_it_is_protected() {
    write_recipe();
    // The custom resources need the chart's CRDs.
    let_flux_apply();
    let pool = |name, range: &str| resource("IPAddressPool", name, &json!({"addresses": [range]}));
    let lan = pool("lan", "172.30.0.128/27");
    let mut protected = lan.clone();
    protected["metadata"]["annotations"] = json!({"kustomize.toolkit.fluxcd.io/prune": "disabled"});
    write("lan.yaml", &protected.to_string());
    write(
        "advertisement.yaml",
        &resource("L2Advertisement", "all", &json!({})).to_string(),
    );
    commit();
    apply_file("manifests/tutorial-2.yaml");
    wait_for("the client is served", LATER, || curl(ADDRESS));
    write("spare.yaml", &pool("spare", "172.30.0.160/27").to_string());
    plan_with("lan.yaml, spare.yaml").unwrap();
    commit();
    plan_with("lan.yaml").unwrap();

    let before = uids(&[POOL]);
    plan_with("spare.yaml").unwrap();
    commit();
    assert_eq!(uids(&[POOL]), before);

    write("lan.yaml", &lan.to_string());
    plan_with("lan.yaml, spare.yaml").unwrap();
    commit();
    let output = plan_with("spare.yaml").unwrap_err();
    assert!(output.contains("lan.yaml: the kustomization"), "{output}");
    paste(&repository(), "ferrolb plan . lan.yaml").unwrap_err();
    std::fs::remove_file(repository().join("lan.yaml")).unwrap();
    let output = plan_with("spare.yaml").unwrap_err();
    assert!(output.contains("prunes IPAddressPool lan"), "{output}");
    paste(&repository(), "ferrolb plan --strict=false .").unwrap();
    assert!(assigned_ips().contains(ADDRESS));
    commit();
    assert_eq!(uids(&[POOL]), "");
    wait_for("the Service has an IP of the other pool", 3 * LATER, || {
        assigned_ips().contains("172.30.0.160").then_some(())
    });
}
