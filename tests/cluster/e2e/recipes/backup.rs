//! Backs up, uninstalls and restores with the unchanged blocks of `docs/install.md`, on Kubernetes 1.24.
//!
//! The uninstall deletes the only copy of the active configuration, so it must stop whenever the backup would restore another one.

use std::process::Output;

use tempfile::TempDir;

use super::operator::{REGISTRY, WRONG_REGISTRY};
use crate::manual::{Section, shell};
use crate::{ADDRESS, LATER, apply, ingress, kubectl, lab, service, wait_for};

const POOL: &str = "172.30.0.128/28";

/// Lacks the Service's IP, so the controller rejects it.
const OTHER_POOL: &str = "172.30.0.176/28";

const LARGER_POOL: &str = "172.30.0.128/27";

const OVERRIDE: &str = "SAVE_ANYWAY=yes";

fn config(pool: &str) -> String {
    format!("address-pools: [{{name: lan, protocol: layer2, addresses: [{pool}]}}]")
}

fn apply_pool(config_map: &str, pool: &str) {
    apply(&format!(
        "apiVersion: v1
kind: ConfigMap
metadata: {{name: {config_map}, namespace: metallb-system}}
data: {{config: '{}'}}
",
        config(pool)
    ));
}

fn blocks(heading: &str) -> Vec<String> {
    Section::of("docs/install.md", heading).blocks("sh")
}

fn is_installed() -> bool {
    !kubectl(&["get", "daemonsets", "-n", "metallb-system", "-o", "name"]).is_empty()
}

/// The operator's folder `dist/`, and the blocks for one kind of installation.
struct Operator {
    folder: TempDir,
    uninstall: String,
    restore: String,
}

impl Operator {
    /// `comment` is the first line of the blocks.
    fn new(comment: &str) -> Self {
        let block = |heading| {
            blocks(heading)
                .into_iter()
                .find(|block| block.starts_with(comment))
                .unwrap()
        };
        let operator = Self {
            folder: tempfile::tempdir().unwrap(),
            uninstall: block("Uninstalling"),
            restore: block("Restore the backup"),
        };
        operator.run(r#"helm package "$ROOT/charts/ferrolb" && cp -r "$ROOT/manifests" ."#);
        operator
    }

    /// Runs commands as a terminal does, which goes on after a failure.
    fn paste(&self, commands: &str) -> Output {
        let function = blocks("Back up").concat();
        let script = format!("set +e; exec 2>&1\n{function}{commands}");
        shell(self.folder.path(), &script)
            .env("ROOT", lab::root())
            .env("VERSION", ferrolb::VERSION)
            .output()
            .unwrap()
    }

    fn run(&self, commands: &str) {
        let output = self.paste(commands);
        assert!(output.status.success(), "{commands}\n{output:?}");
    }

    fn wait_until_healthy(&self) {
        wait_for("the Service has an IP", LATER, || {
            ingress("default", "web").pop()
        });
        self.run("ferrolb status --wait --ignore-applications");
        assert_eq!(ingress("default", "web"), [ADDRESS]);
    }

    fn assert_uninstall_stops(&self, reason: &str) {
        let output = self.paste(&self.uninstall);
        assert!(!output.status.success() && is_installed(), "{output:?}");
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(reason),
            "{output:?}"
        );
        // That folder would stop the next attempt.
        assert!(!self.folder.path().join("ferrolb-backup").exists());
    }

    fn uninstall_and_restore(&self) {
        self.wait_until_healthy();
        self.run(&self.uninstall);
        assert!(!is_installed());
        self.run(&self.restore);
        self.wait_until_healthy();
        self.run("rm -r ferrolb-backup");
    }

    fn uninstall_anyway(&self) {
        self.run(&format!("{OVERRIDE}\n{}", self.uninstall));
        assert!(!is_installed());
        self.run(&format!("grep {OTHER_POOL} ferrolb-backup/configmaps.yaml"));
        kubectl(&["delete", "service", "web"]);
    }
}

#[test]
#[ignore = "needs the lab and Helm: tests/run recipes backup"]
fn with_manifests() {
    let operator = Operator::new("# Manifests");
    operator.run("kubectl apply -f manifests/metallb-native.yaml");
    apply_pool("config", POOL);
    apply(&service("web"));
    operator.uninstall_and_restore();
    // Kubernetes 1.24 lacks the admission policies that restrict this role.
    assert!(!kubectl(&["get", "clusterroles"]).contains("dead-nodes"));

    operator.run(&format!(
        "ferrolb_backup copy && grep {POOL} copy/configmaps.yaml"
    ));
    assert!(is_installed());
    operator.run("ferrolb() { return 2; }; ! ferrolb_backup unchecked");

    apply_pool("config", OTHER_POOL);
    operator.assert_uninstall_stops("refused");
    apply_pool("config", "invalid");
    operator.assert_uninstall_stops("refused");
    apply_pool("config", POOL);
    operator.wait_until_healthy();
    kubectl(&["delete", "configmap", "-n", "metallb-system", "config"]);
    operator.assert_uninstall_stops("deleted");
    apply_pool("config", OTHER_POOL);
    operator.uninstall_anyway();
}

#[test]
#[ignore = "needs the lab and Helm: tests/run recipes backup"]
fn with_helm() {
    let operator = Operator::new("# Helm");
    operator.run(&format!(
        "echo 'configInline: {{{}}}' |
           helm install -n metallb-system --create-namespace metallb ./*.tgz -f - --wait",
        config(POOL)
    ));
    apply(&service("web"));
    operator.uninstall_and_restore();

    // This edit becomes active, but the values lack it.
    apply_pool("metallb", LARGER_POOL);
    operator.assert_uninstall_stops(LARGER_POOL);
    apply_pool("metallb", OTHER_POOL);
    operator.uninstall_anyway();
    kubectl(&["delete", "namespace", "metallb-system"]);
}

#[test]
#[ignore = "needs the lab and Helm: tests/run recipes backup"]
fn without_a_pod_that_has_ever_run() {
    let with_helm = format!(
        "helm install -n metallb-system --create-namespace metallb ./*.tgz \
         --set controller.image.repository={WRONG_REGISTRY}/controller,speaker.image.repository={WRONG_REGISTRY}/speaker"
    );
    let with_manifests = format!(
        "sed 's|{REGISTRY}|{WRONG_REGISTRY}|' manifests/metallb-native.yaml | kubectl apply -f -"
    );
    for (comment, install) in [("# Helm", with_helm), ("# Manifests", with_manifests)] {
        let operator = Operator::new(comment);
        operator.run(&install);
        wait_for("the pods wait for their images", LATER, || {
            kubectl(&["get", "pods", "-n", "metallb-system"])
                .contains("ImagePull")
                .then_some(())
        });
        operator.run(&operator.uninstall);
        assert!(!is_installed());
    }
}
