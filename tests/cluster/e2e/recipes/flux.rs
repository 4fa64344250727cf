//! The manual's recipes with Flux's own controllers, which `lab/flux` has started.

mod git;
mod helm_release;
mod kustomization;
mod pruning;
mod reinstallations;

use std::path::Path;

use serde_json::Value;

use super::operator::{Operator, block};
use crate::manual::{Section, run_commands};
use crate::{ADDRESS, LATER, apply, apply_file, curl, kubectl, lab, wait_for};

const GUIDE: &str = "docs/replace-with-other-tools.md";

/// Puts the lab's registry and this build's version into a recipe.
fn for_this_lab(recipe: &str) -> String {
    recipe
        .replace("registry.example.com", "localhost:5000")
        .replace("$VERSION", ferrolb::VERSION)
        .replace("VERSION", ferrolb::VERSION)
}

/// Runs commands that may use the lab's registry.
fn run_with_registry(folder: &Path, commands: &str) {
    let certificate = lab::run_dir().join("registry/tls.crt");
    let variable = format!("export SSL_CERT_FILE={}", certificate.display());
    run_commands(folder, &format!("{variable}\n{}", for_this_lab(commands)));
}

/// Removes what an earlier test has installed. Flux needs the namespace to uninstall a release.
fn start_anew() {
    run_commands(
        &lab::root(),
        "kubectl delete -A helmreleases,kustomizations,gitrepositories,helmrepositories --all
        kubectl delete services -l '!component'
        kubectl delete --ignore-not-found namespace/metallb-system
        kubectl get crd -o name | grep metallb.io | xargs -r kubectl delete",
    );
}

/// Waits until one of Flux's objects, given as kubectl's arguments, has a condition that is true for its present generation.
fn wait_for_condition(object: [&str; 2], condition: &str) {
    let has_condition = || {
        let object = lab::try_get(&object).ok()?;
        let is_match = |entry: &Value| {
            entry["type"] == condition
                && entry["status"] == "True"
                && entry["observedGeneration"] == object["metadata"]["generation"]
        };
        object["status"]["conditions"]
            .as_array()?
            .iter()
            .any(is_match)
            .then_some(())
    };
    lab::wait_or_show(condition, 3 * LATER, has_condition, || {
        format!("{:#}\n{}", lab::get(&object)["status"], lab::state())
    });
}

/// The UIDs of these objects in FerroLB's namespace.
fn uids(objects: &[&str]) -> String {
    let options = ["--ignore-not-found", "-o", "jsonpath={..metadata.uid}"];
    kubectl(&[&["get", "-n", "metallb-system"], objects, &options].concat())
}

/// Step 4 of the guide. `remove_override` returns when Flux has applied the second change.
fn make_second_change(operator: &mut Operator, deployment: &str, remove_override: impl FnOnce()) {
    let heading = "4. Make the second change";
    let wait = Section::of(GUIDE, heading).commands("rollout status");
    let output = operator
        .paste(&wait.replace("deployment/controller", deployment))
        .unwrap();
    assert!(output.contains("\nFerroLB "), "{output}");
    operator.assert_switched(1);
    remove_override();
    operator.paste(&block(GUIDE, heading)).unwrap();
    operator.assert_switched(2);
}

/// The guide's check before the way back, and its comparison afterwards.
fn blocks_for_going_back() -> [String; 2] {
    Section::of(GUIDE, "Going back")
        .blocks("sh")
        .try_into()
        .unwrap()
}

/// Creates the namespace and pushes the chart, as `docs/helm.md` says.
fn prepare_first_installation(folder: &Path) {
    let install = Section::of("docs/helm.md", "Install the chart").commands("kubectl create");
    let (namespace, _) = install.split_once("helm install").unwrap();
    let chart = lab::root().join("charts/ferrolb");
    let package = format!("helm package {}", chart.display());
    let push = Section::of("docs/helm.md", "Argo CD and Flux").commands("helm push");
    run_with_registry(folder, &format!("{package}\n{push}{namespace}"));
}

#[test]
#[ignore = "needs the lab and FLUX: tests/run recipes flux"]
fn first_installation_serves() {
    start_anew();
    let folder = tempfile::tempdir().unwrap();
    prepare_first_installation(folder.path());

    let recipe = Section::of("docs/helm.md", "Argo CD and Flux");
    apply(&for_this_lab(&recipe.blocks("yaml")[1]));
    wait_for_condition(helm_release::RELEASE, "Ready");
    let pool = block("docs/getting-started.md", "2. Give it a pool")
        .replace("192.168.1.240-192.168.1.250", "172.30.0.128/26");
    run_commands(folder.path(), &pool);
    apply_file("manifests/tutorial-2.yaml");
    wait_for("the client is served", LATER, || curl(ADDRESS));
}
