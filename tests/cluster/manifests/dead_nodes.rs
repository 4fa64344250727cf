//! However `dead-nodes.yaml` is installed, an account that has its permissions is also subject to its admission policies.
//!
//! These tests need only an API server.

use std::time::Duration;

use crate::lab::{apply, kubectl, root, run, try_run, wait_for};
use crate::manual::Section;

const TIMEOUT: Duration = Duration::from_secs(60);

const NAMESPACE: &str = "lb";

/// A pod and a Lease to change, and the permission to read them, which kubectl needs before it patches.
const OBJECTS: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: lb}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: metallb-system}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: lb}}
---
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: lb}
spec: {containers: [{name: web, image: web}]}
---
{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: foreign, namespace: lb}}
---
{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: foreign, namespace: metallb-system}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: reader}
rules: [{apiGroups: ['', coordination.k8s.io], resources: [pods, pods/status, leases], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: reader}
subjects: [{kind: Group, name: 'system:serviceaccounts'}]
";

/// The accounts of the other manifests. Kustomize changes the subjects that name them.
const ACCOUNTS: &str = "
{apiVersion: v1, kind: ServiceAccount, metadata: {name: controller, namespace: metallb-system}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: speaker, namespace: metallb-system}}
";

const RESOURCES: &str = "resources: [accounts.yaml, manifests/dead-nodes.yaml]";

/// What becomes of a change that the policies are meant to prevent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Accepted,
    DeniedByPolicy,
    DeniedByRbac,
}

/// Changes a label as this account, without storing the result.
fn relabel(namespace: &str, account: &str, object: &[&str]) -> Outcome {
    let user = format!("--as=system:serviceaccount:{namespace}:{account}");
    let patch = r#"--patch={"metadata": {"labels": {"app": "other"}}}"#;
    let command = ["patch", &user, patch, "--dry-run=server"];
    match try_run("kubectl", &[&command[..], object].concat()) {
        Ok(_) => Outcome::Accepted,
        Err(error) if error.contains("ValidatingAdmissionPolicy") => Outcome::DeniedByPolicy,
        Err(error) if error.contains("cannot patch resource") => Outcome::DeniedByRbac,
        Err(error) => panic!("{error}"),
    }
}

/// The outcomes for a pod's status as the controller, and for another Lease than its own as a speaker.
fn outcomes(namespace: &str, [controller, speaker]: [&str; 2]) -> [Outcome; 2] {
    let status = ["pod/web", "-n", NAMESPACE, "--subresource=status"];
    [
        relabel(namespace, controller, &status),
        relabel(namespace, speaker, &["lease/foreign", "-n", namespace]),
    ]
}

/// The API server takes a moment to enforce new objects.
fn wait_until(namespace: &str, accounts: [&str; 2], expected: [Outcome; 2]) {
    let what = format!("{accounts:?} in {namespace} get {expected:?}");
    wait_for(&what, TIMEOUT, || {
        (outcomes(namespace, accounts) == expected).then_some(())
    });
}

fn with_installed(objects: &str, check: impl FnOnce()) {
    apply(OBJECTS);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, objects).unwrap();
    let path = file.path().to_str().unwrap();
    kubectl(&["apply", "-f", path]);
    check();
    kubectl(&["delete", "-f", path]);
}

/// Renders a kustomization beside a copy of `manifests/` and of the replacements.
fn kustomize(kustomization: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    let manifests = root().join("manifests");
    let replacements = manifests.join("dead-nodes-replacements.yaml");
    for source in [manifests, replacements] {
        run("cp", &["-r", source.to_str().unwrap(), path]);
    }
    for (name, text) in [
        ("kustomization.yaml", kustomization),
        ("accounts.yaml", ACCOUNTS),
    ] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    kubectl(&["kustomize", path])
}

/// The manual's lines that set the namespace `lb`, and list the replacements.
fn with_replacements() -> String {
    Section::of("docs/install.md", "Kustomize")
        .blocks("yaml")
        .into_iter()
        .find(|block| block.contains("replacements:"))
        .unwrap()
}

#[test]
#[ignore = "needs the lab: tests/run cluster api_server"]
fn kustomization_grants_ferrolb_nothing_in_another_namespace_without_the_replacements() {
    let accounts = ["controller", "speaker"];
    let objects = kustomize(&format!("namespace: {NAMESPACE}\n{RESOURCES}"));
    with_installed(&objects, || {
        assert_eq!(outcomes(NAMESPACE, accounts), [Outcome::DeniedByRbac; 2]);
        // This shows that the objects are in effect, so the denial has to last.
        let only_cluster_role = [Outcome::DeniedByPolicy, Outcome::DeniedByRbac];
        wait_until("metallb-system", accounts, only_cluster_role);
        assert_eq!(outcomes(NAMESPACE, accounts), [Outcome::DeniedByRbac; 2]);
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster api_server"]
fn kustomization_in_the_default_namespace_needs_no_replacements() {
    let accounts = ["controller", "speaker"];
    with_installed(&kustomize(RESOURCES), || {
        wait_until("metallb-system", accounts, [Outcome::DeniedByPolicy; 2]);
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster api_server"]
fn replacements_grant_and_limit_the_accounts_in_another_namespace() {
    let accounts = ["controller", "speaker"];
    with_installed(&kustomize(&(with_replacements() + RESOURCES)), || {
        wait_until(NAMESPACE, accounts, [Outcome::DeniedByPolicy; 2]);
        wait_until("metallb-system", accounts, [Outcome::DeniedByRbac; 2]);
    });
}

#[test]
#[ignore = "needs kubectl: tests/run cluster api_server"]
fn replacements_change_every_user_name_beside_each_manifest() {
    let manifest = std::fs::read_to_string(root().join("manifests/dead-nodes.yaml")).unwrap();
    let user_names = manifest.matches("serviceaccount:metallb-system:").count();
    for workloads in ["manifests", "manifests/metallb.yaml"] {
        let resources = format!("resources: [{workloads}, manifests/dead-nodes.yaml]");
        let objects = kustomize(&(with_replacements() + &resources));
        assert_eq!(objects.matches("serviceaccount:lb:").count(), user_names);
        assert!(!objects.contains("serviceaccount:metallb-system:"));
    }
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn chart_grants_and_limits_the_accounts_of_its_release() {
    let chart = root().join("charts/ferrolb");
    for (namespace, accounts @ [controller, speaker]) in [
        (NAMESPACE, ["assigner", "announcer"]),
        // Each account has the name that the manifest gives to the other.
        ("metallb-system", ["speaker", "controller"]),
    ] {
        let values = format!(
            "--set=controller.serviceAccount.name={controller},speaker.serviceAccount.name={speaker}"
        );
        let args = [
            "template",
            "edge",
            chart.to_str().unwrap(),
            "--show-only=templates/dead-nodes.yaml",
            "--kube-version=1.30.0",
            "--namespace",
            namespace,
            &values,
        ];
        with_installed(&run("helm", &args), || {
            wait_until(namespace, accounts, [Outcome::DeniedByPolicy; 2]);
            let denied = [Outcome::DeniedByRbac; 2];
            assert_eq!(outcomes(namespace, [speaker, controller]), denied);
            if namespace != "metallb-system" {
                assert_eq!(
                    outcomes("metallb-system", ["controller", "speaker"]),
                    denied
                );
            }
        });
    }
}
