//! The blocks of `docs/replace-*.md` whose outcome depends only on Helm and the API server. `acceptance::guide` runs them with nodes.

#![expect(clippy::print_stdout, reason = "the commands' output is of interest")]

use tempfile::TempDir;

use crate::manual::{Section, helm_3_folder, run_commands};
use crate::{kubectl, lab, old_chart};

const GUIDE: &str = "docs/replace-with-helm.md";

const INSTALL: &str = "helm install -n metallb-system --create-namespace metallb metallb/metallb --set psp.create=false,speaker.podAnnotations.owner=old";

const POOLS: &str = r#"--set-json 'configInline={"address-pools": [{"name": "lan", "protocol": "layer2", "addresses": ["192.0.2.0/28"]}]}'"#;

/// This edit and each of the next ones is a conflict for server-side apply.
const POOL_EDIT: &str = "kubectl get -n metallb-system configmap/metallb -o yaml | sed 's#0/2[78]#0/26#' | kubectl replace -f -";

const WORKLOAD_EDITS: &str = r#"
    kubectl set image -n metallb-system daemonset/metallb-speaker speaker=mirror.example.com/speaker:edited
    kubectl patch -n metallb-system daemonset/metallb-speaker --type=json \
        -p '[{"op": "add", "path": "/spec/template/spec/tolerations/-", "value": {"key": "edge", "operator": "Exists"}}]'"#;

#[derive(Debug, Clone, Copy)]
enum Helm {
    V3,
    V4,
}

/// The operator's working folder, with both charts.
struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        old_chart::write(&folder.0.path().join("metallb/metallb"), "quay.io/metallb/");
        let chart = lab::root().join("charts/ferrolb");
        folder.run(Helm::V4, &format!("helm package '{}'", chart.display()));
        folder
    }

    /// Without nodes, there are no pods that `ferrolb` could read, or that Helm and kubectl could wait for.
    fn run(&self, helm: Helm, commands: &str) {
        let path = match helm {
            Helm::V3 => format!("PATH='{}':$PATH", helm_3_folder()),
            Helm::V4 => String::new(),
        };
        let (version, commands) = (
            ferrolb::VERSION,
            commands
                .replace(" --wait", "")
                .replace("kubectl rollout", ":"),
        );
        run_commands(
            self.0.path(),
            &format!("ferrolb() {{ :; }}\nVERSION={version} {path}\n{commands}"),
        );
    }
}

fn block(page: &str, heading: &str) -> String {
    Section::of(page, heading).blocks("sh").remove(0)
}

/// Controller, speakers and RBAC are those of `product`.
fn assert_installed(product: &str, pool: Option<&str>) {
    let show = |kinds, output| kubectl(&["get", "-n", "metallb-system", kinds, "-o", output]);
    let mut expected = vec!["controller", "speaker"];
    if product == "metallb" {
        expected.push("old-sidecar");
    }
    let containers = show("deployments,daemonsets", "jsonpath={..containers[*].name}");
    assert_eq!(containers.trim(), expected.join(" "));
    let images = show("deployments,daemonsets", "jsonpath={..image}");
    assert_eq!(
        images.matches(&format!("/{product}/")).count(),
        expected.len(),
        "{images}"
    );
    let replicas = show("deployments", "jsonpath={..spec.replicas}");
    assert_eq!(
        replicas.trim(),
        if product == "ferrolb" { "2" } else { "1" }
    );
    let names = show("clusterroles,roles,validatingadmissionpolicies", "name");
    assert_eq!(
        names.contains("dead-nodes"),
        product == "ferrolb",
        "{names}"
    );
    if let Some(pool) = pool {
        let config = show("configmap/metallb", "jsonpath={.data.config}");
        assert!(config.contains(pool), "{config}");
    }
}

/// While the DaemonSet keeps its UID and its update strategy, Kubernetes replaces the speakers one at a time.
fn speaker_rollout() -> String {
    let fields = "jsonpath={.metadata.uid} {.spec.updateStrategy}";
    kubectl(&[
        "get",
        "-n",
        "metallb-system",
        "daemonset/metallb-speaker",
        "-o",
        fields,
    ])
}

/// Edits by hand before the switch, and again before the way back, which must end with `final_pool`. Without that pool, the values have
/// no `configInline`, like those of MetalLB 0.13 and later.
fn switch_and_go_back(save: &str, switch: &str, back: &str, final_pool: Option<&str>) {
    let (values, pool_edit) = match final_pool {
        Some(_) => (POOLS, POOL_EDIT),
        None => ("--set crds.enabled=false", ""),
    };
    let edits = &format!("{pool_edit}{WORKLOAD_EDITS}");
    let correct = "sed -i 's#0/28#0/27#; s/owner: old/owner: new/' values.yaml";
    for installer in [Helm::V3, Helm::V4] {
        for helm in [Helm::V4, Helm::V3] {
            println!("== Helm {installer:?} installs, and Helm {helm:?} switches");
            let folder = Folder::new();
            folder.run(installer, &format!("{INSTALL} {values}"));
            let before = speaker_rollout();
            // Saving again must keep the corrected values.
            for commands in [edits, save, correct, save, switch] {
                folder.run(helm, commands);
            }
            assert_installed("ferrolb", final_pool.and(Some("192.0.2.0/27")));
            folder.run(helm, "kubectl get -n metallb-system daemonset/metallb-speaker -o yaml | grep 'owner: new'");
            assert_eq!(speaker_rollout(), before);
            folder.run(helm, edits);
            folder.run(helm, back);
            assert_installed("metallb", final_pool);
            folder.run(helm, "helm uninstall -n metallb-system metallb");
        }
    }
}

#[test]
#[ignore = "needs the lab, Helm 3 and Helm 4: tests/run recipes replacement"]
fn each_helm_switches_an_edited_release_and_goes_back() {
    let back = block(GUIDE, "Going back");
    for heading in ["2. Switch", "If Helm names PodSecurityPolicy"] {
        switch_and_go_back(
            &block(GUIDE, "1. Check"),
            &block(GUIDE, heading),
            &back,
            Some("192.0.2.0/27"),
        );
    }
}

#[test]
#[ignore = "needs the lab, Helm 3 and Helm 4: tests/run recipes replacement"]
fn each_helm_rolls_back_as_the_guide_for_later_releases_says() {
    let section = Section::of("docs/replace-later-metallb.md", "With Helm");
    let switches = section.all_commands("helm upgrade");
    let [in_two_steps, with_frr_k8s] = &switches[..] else {
        panic!("the guide has two blocks that switch");
    };
    // With frr-k8s, an upgrade that replaces no speaker would leave all nodes without BGP.
    assert!(in_two_steps.contains("OnDelete") && !with_frr_k8s.contains("OnDelete"));
    let back = Section::of("docs/replace-later-metallb.md", "Going back with Helm");
    let back = back.commands("helm rollback");
    for switch in &switches {
        switch_and_go_back(
            &section.commands("helm get values"),
            switch,
            &format!("revision=1 release=0.14.9\n{back}"),
            None,
        );
    }
}

/// Each change of the pod template starts a rollout of its own, which can stop a speaker while another one is down.
#[test]
#[ignore = "needs the lab: tests/run recipes replacement"]
fn frr_mode_changes_the_speakers_once_for_each_build() {
    let folder = Folder::new();
    let build = |tag: &str| {
        let manifests = lab::root().join("manifests");
        let (manifests, version) = (manifests.display(), ferrolb::VERSION);
        let commands =
            format!("cp -r '{manifests}' . && sed -i 's/:v{version}/:{tag}/' manifests/*.yaml");
        folder.run(Helm::V4, &commands);
    };
    let template_changes = |commands: &str| {
        let generation = || {
            let speakers = lab::get(&["daemonset/speaker", "-n", "metallb-system"]);
            let annotation =
                &speakers["metadata"]["annotations"]["deprecated.daemonset.template.generation"];
            annotation.as_str().unwrap().parse::<u32>().unwrap()
        };
        let before = generation();
        folder.run(
            Helm::V4,
            &format!("manifest=metallb-native.yaml\n{commands}"),
        );
        generation() - before
    };
    let in_frr_mode = |block: &str| {
        let lines: Vec<&str> = block
            .trim_start_matches("# Manifests\n")
            .splitn(3, '\n')
            .collect();
        assert!(lines[1].starts_with("  kubectl apply -f manifests/"));
        Section::of("docs/install.md", "FRR mode")
            .blocks("sh")
            .remove(0)
            + lines[2]
    };
    let both_manifests =
        "kubectl apply -f manifests/metallb-native.yaml -f manifests/metallb-frr.yaml";

    // These manifests stand in for MetalLB's.
    build("metallb");
    folder.run(Helm::V4, both_manifests);
    build("first");
    assert_eq!(
        template_changes(&block("docs/replace-with-manifests.md", "In FRR mode")),
        1
    );
    build("second");
    let upgrade = Section::of("docs/install.md", "Upgrade the manifests").blocks("sh");
    assert_eq!(template_changes(&in_frr_mode(&upgrade[1])), 1);
    let after_kubernetes = block("docs/replace-upgrade-kubernetes.md", "After the upgrade");
    let migration = Section::of("docs/migration.md", "1. Create the custom resources").blocks("sh");
    for commands in [&after_kubernetes, &migration[1]] {
        assert_eq!(template_changes(&in_frr_mode(commands)), 0);
    }
    assert_eq!(template_changes(both_manifests), 2, "the control");
    folder.run(
        Helm::V4,
        "kubectl delete -n metallb-system deployment/controller daemonset/speaker",
    );
}

#[test]
#[ignore = "needs the lab: tests/run recipes replacement"]
fn other_namespace_gets_the_permissions_with_their_admission_policies() {
    let folder = tempfile::tempdir().unwrap();
    let run = |commands: &str| run_commands(folder.path(), commands);
    let recipe = block("docs/replace-metallb.md", "In another namespace");
    run(&format!(
        "cp -r '{}' .",
        lab::root().join("manifests").display()
    ));
    // With this name, a careless repetition would add the suffix again.
    let namespace = "metallb-system-2";
    run(&format!("namespace={namespace}\n{recipe}{recipe}"));
    kubectl(&["create", "namespace", namespace]);
    let files = "-f manifests/metallb-native.yaml -f manifests/dead-nodes.yaml";
    run(&format!("kubectl apply {files}"));

    kubectl(&[
        "get",
        "-n",
        namespace,
        "deployment/controller",
        "daemonset/speaker",
    ]);
    let accounts = format!("system:serviceaccount:{namespace}:");
    run(&format!(
        "kubectl auth can-i patch pods --subresource=status -A --as {accounts}controller"
    ));
    let policies = kubectl(&[
        "get",
        "validatingadmissionpolicies",
        "-o",
        "jsonpath={..expression}",
    ]);
    assert_eq!(policies.matches(&accounts).count(), 3, "{policies}");
    assert!(!policies.contains(":metallb-system:"), "{policies}");

    run(&format!("kubectl delete --wait=false {files}"));
    assert_eq!(
        lab::get(&["namespace", namespace])["status"]["phase"],
        "Active"
    );
}
