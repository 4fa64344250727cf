//! A first installation with the commands of `docs/install.md` and `docs/helm.md`, while a Service shows the IP of a removed load balancer.

use serde_json::json;

use crate::lab::{self, FERROLB};
use crate::manual::{Section, run_commands};
use crate::{LATER, apply_file, curl, ingress, kubectl, wait_for};

/// This IP is in the pool, but not the first one.
const OLD_IP: &str = "172.30.0.140";

/// Fills the operator's folder `dist/` for the images that the lab has.
const BUILD: &str = r#"cp -r "$ROOT/manifests" .
VERSION=0.1.0
helm package --version "$VERSION" "$ROOT/charts/ferrolb""#;

/// `install` has to wait for the speakers.
fn old_ip_is_served_after(install: &str, uninstall: &str) {
    apply_file("manifests/tutorial-2.yaml");
    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": OLD_IP}]}}}).to_string();
    kubectl(&[
        "patch",
        "service",
        "nginx",
        "--subresource=status",
        "--type=merge",
        "-p",
        &status,
    ]);

    let folder = tempfile::tempdir().unwrap();
    // Helm's `--wait` tolerates one unready pod of a DaemonSet.
    let wait = "kubectl wait -n metallb-system pods --all --for=condition=Ready --timeout=3m";
    let script = format!(
        "ROOT='{}'\n{BUILD}\n{install}\n{wait}",
        lab::root().display()
    );
    run_commands(folder.path(), &script);

    let pool = Section::of("docs/getting-started.md", "2. Give it a pool").blocks("sh")[0]
        .replace("192.168.1.240-192.168.1.250", "172.30.0.128/26");
    run_commands(folder.path(), &pool);
    wait_for("the client is served", LATER, || curl(OLD_IP));
    lab::run(FERROLB, &["status", "--wait"]);
    assert_eq!(ingress("default", "nginx"), [OLD_IP]);
    run_commands(folder.path(), uninstall);
}

#[test]
#[ignore = "needs the lab and Helm: tests/run recipes install"]
fn with_manifests() {
    old_ip_is_served_after(
        &Section::of("docs/install.md", "Apply the manifests").commands("kubectl apply"),
        "kubectl delete --ignore-not-found -f manifests/dead-nodes.yaml -f manifests/metallb-native.yaml",
    );
}

#[test]
#[ignore = "needs the lab and Helm: tests/run recipes install"]
fn with_helm() {
    let install = Section::of("docs/helm.md", "Install the chart").commands("helm install");
    // Without memberlist, the speakers have no labels to find each other's pods.
    for values in ["", "--set speaker.memberlist.enabled=false"] {
        old_ip_is_served_after(
            &install.replace("helm install", &format!("helm install {values}")),
            "helm uninstall -n metallb-system metallb --wait; kubectl delete namespace metallb-system",
        );
    }
}
