//! Each block of the manual that applies FerroLB's manifest over an installation stops unless the manifest's Deployment exists.

use tempfile::TempDir;

use super::{delete_workloads, ensure_namespace};
use crate::lab::{self, kubectl};
use crate::manual::{Section, code_blocks, paste};

/// How the recipes for a first installation begin, which [`crate::blocks`] tests.
const FIRST_INSTALLATION: &str = "workloads=$(kubectl get -A ";

const MANIFESTS: [&str; 3] = [
    " manifests/${manifest:?}",
    " manifests/metallb.yaml",
    " manifests/metallb-native.yaml",
];

fn blocks_that_apply_the_manifest() -> Vec<String> {
    let pages = lab::run("git", &["ls-files", "README.md", "docs/*.md"]);
    let blocks: Vec<String> = pages
        .lines()
        .flat_map(code_blocks)
        .filter(|block| block.contains("kubectl apply") && !block.contains(FIRST_INSTALLATION))
        .filter(|block| MANIFESTS.iter().any(|manifest| block.contains(manifest)))
        .collect();
    assert!(blocks.len() >= 8, "{blocks:#?}");
    blocks
}

/// A folder with FerroLB's manifests.
struct Dist(TempDir);

impl Dist {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        lab::run("cp", &["-r", "manifests", folder.path().to_str().unwrap()]);
        Self(folder)
    }

    /// Without nodes, there is nothing to wait for.
    fn paste(&self, commands: &str) -> Result<String, String> {
        let commands = commands.replace("kubectl rollout", ":");
        paste(
            self.0.path(),
            &format!("ferrolb() {{ :; }}\nmanifest=metallb-native.yaml\n{commands}"),
        )
    }

    fn assert_stops(&self, block: &str) {
        let versions = || {
            let kinds = "deployments,daemonsets,serviceaccounts,clusterrolebindings,crd";
            kubectl(&[
                "get",
                kinds,
                "-A",
                "-o",
                "jsonpath={.items[*].metadata.resourceVersion}",
            ])
        };
        let before = versions();
        self.paste(block).unwrap_err();
        assert_eq!(versions(), before, "{block}");
    }
}

/// Installs the controller of the manifest in this folder, and no speakers.
fn install_controller(dist: &Dist) {
    dist.paste("kubectl apply -f manifests/$manifest -l component=controller")
        .unwrap();
}

fn guide() -> String {
    let section = Section::of("docs/replace-with-manifests.md", "2. Switch");
    section.blocks("sh").remove(0)
}

#[test]
#[ignore = "needs the lab: tests/run cluster api_server"]
fn each_block_needs_the_deployment_but_no_speakers() {
    delete_workloads();
    ensure_namespace("metallb-system");
    let (dist, blocks) = (Dist::new(), blocks_that_apply_the_manifest());
    for block in &blocks {
        dist.assert_stops(block);
    }

    install_controller(&dist);
    for block in &blocks {
        let (guard, _) = block.split_once("&&").unwrap();
        dist.paste(guard).unwrap();
    }
}

#[test]
#[ignore = "needs the lab: tests/run cluster api_server"]
fn another_namespace_needs_adapted_manifests_and_can_repeat_the_block() {
    delete_workloads();
    ensure_namespace("lb");
    let adapted = Dist::new();
    let recipe = Section::of("docs/replace-metallb.md", "In another namespace").blocks("sh");
    adapted
        .paste(&format!("namespace=lb\n{}", recipe[0]))
        .unwrap();
    install_controller(&adapted);
    let block = guide().replace("-n metallb-system", "-n lb");

    Dist::new().assert_stops(&block);
    for _ in 0..2 {
        adapted.paste(&block).unwrap();
    }
    let namespaces = kubectl(&["get", "daemonsets", "-A", "-o", "jsonpath={..namespace}"]);
    assert_eq!(namespaces, "lb");
}

/// `kubectl get` succeeds if its input is empty.
#[test]
#[ignore = "needs the lab: tests/run cluster api_server"]
fn block_stops_if_kubectl_cannot_read_the_manifest() {
    delete_workloads();
    let dist = Dist::new();
    dist.assert_stops(&guide().replace("--dry-run=client", "--dry-run=misspelled"));
}
