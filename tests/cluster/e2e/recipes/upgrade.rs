//! Installs one build, upgrades to that of the next commit, and goes back, with the commands of `docs/install.md` and `docs/helm.md`.
//!
//! `tests/runner/recipes.sh` makes both builds with `release/build`, in the folder that BUILDS names.

use std::path::PathBuf;

use crate::acceptance::connections::open_connections_survive;
use crate::acceptance::echo::wait_for_handover;
use crate::lab::{self, FERROLB};
use crate::manual::{Section, run_commands};
use crate::stack::with_manifest;
use crate::{
    ADDRESS, LATER, LAYER2_CONFIG, apply_file, curl, get, ingress, kubectl, wait_for,
    wait_for_rollout,
};

const ONLY_OURS: &str = "--namespace=metallb-system";

struct Build {
    /// Its `dist/`, in which the operator works.
    folder: PathBuf,
    /// What the script has printed after `VERSION=`.
    version: String,
}

impl Build {
    /// The older build, and the newer one. Their images are on all nodes.
    fn both() -> [Self; 2] {
        let builds =
            PathBuf::from(std::env::var("BUILDS").expect("BUILDS: see tests/runner/recipes.sh"));
        let builds = ["older", "newer"].map(|name| {
            let folder = builds.join(name);
            let output = std::fs::read_to_string(folder.join("output")).unwrap();
            let (_, version) = output.rsplit_once("VERSION=").unwrap();
            Self {
                folder: folder.join("dist"),
                version: version.trim().to_owned(),
            }
        });
        assert!(builds[0].version < builds[1].version);
        let import = Section::of("docs/getting-started.md", "1. Install").blocks("sh");
        for build in &builds {
            build.run(&import[0]);
        }
        builds
    }

    fn run(&self, commands: &str) {
        // The third word is the first one after `sudo`.
        let ssh = r#"ssh() { "$LAB/node" run "${1#node-}" "${@:3}"; }"#;
        let (lab, version) = (lab::root().join("lab"), &self.version);
        let script = format!("LAB={} VERSION={version}\n{ssh}\n{commands}", lab.display());
        run_commands(&self.folder, &script);
    }

    /// Saves the baseline that these commands compare.
    fn upgrade(&self, commands: &str) {
        let save = Section::of("docs/install.md", "Upgrading").blocks("sh");
        for block in [&save[0], commands] {
            self.run(block);
        }
    }

    fn assert_runs(&self) {
        let tag = format!(":v{}", self.version);
        let is_ours = |pod: &serde_json::Value| {
            let image = pod["spec"]["containers"][0]["image"].as_str().unwrap();
            image.starts_with("localhost/ferrolb/") && image.ends_with(&tag)
        };
        wait_for("all pods have the images of this build", LATER, || {
            let pods = get(&["pods", "-n", "metallb-system"]);
            pods["items"].as_array()?.iter().all(is_ours).then_some(())
        });
        lab::run(FERROLB, &["status", "--wait"]);
        assert_eq!(ingress("default", "nginx"), [ADDRESS]);
    }
}

/// Creates the tutorial's Service, and checks that each action rolls a build out while connections stay open.
fn upgrade_and_go_back([older, newer]: &[Build; 2], upgrade: impl Fn(), go_back: impl Fn()) {
    apply_file("manifests/tutorial-2.yaml");
    wait_for("the client is served", LATER, || curl(ADDRESS));
    older.assert_runs();
    let actions: [(&dyn Fn(), _); 2] = [(&upgrade, newer), (&go_back, older)];
    for (action, build) in actions {
        wait_for_handover(true);
        open_connections_survive(ADDRESS, || {
            action();
            build.assert_runs();
        })
        .unwrap();
    }
    kubectl(&["delete", "service", "nginx"]);
}

#[test]
#[ignore = "needs the lab and two builds: tests/run recipes upgrade"]
fn with_manifests() {
    let builds = Build::both();
    let [older, newer] = &builds;
    let page = |heading| Section::of("docs/install.md", heading);
    let install = page("Apply the manifests").commands("kubectl apply");
    older.run(&install);
    apply_file(LAYER2_CONFIG);
    wait_for_rollout();
    let upgrade = |build: &Build| {
        let apply = page("Upgrade the manifests").blocks("sh").remove(1);
        build.upgrade(&with_manifest(&apply));
    };
    upgrade_and_go_back(&builds, || upgrade(newer), || upgrade(older));
    let function = page("Back up").blocks("sh").concat();
    older.run(&(function + &page("Uninstalling").blocks("sh")[0]));
}

#[test]
#[ignore = "needs the lab, Helm and two builds: tests/run recipes upgrade"]
fn with_helm() {
    let builds = Build::both();
    let [older, newer] = &builds;
    let page = |heading| Section::of("docs/helm.md", heading);
    older.run(&page("Install the chart").commands("helm install"));
    let values = page("Keep the pools").blocks("yaml")[0]
        .replace("192.0.2.10-192.0.2.50", "172.30.0.128/26");
    std::fs::write(older.folder.join("values.yaml"), &values).unwrap();
    let block = page("Change the values").blocks("sh").remove(1);
    older.run(&block);
    let harmful = format!("{values}controller: {{enabled: false}}\n");
    std::fs::write(older.folder.join("values.yaml"), harmful).unwrap();
    older.run(&format!(
        "if {block}then exit 1; fi\nkubectl get {ONLY_OURS} deployment/metallb-controller"
    ));
    std::fs::write(older.folder.join("values.yaml"), &values).unwrap();
    std::fs::write(newer.folder.join("values.yaml"), &values).unwrap();
    let upgrade = Section::of("docs/install.md", "Upgrade the Helm release").blocks("sh");
    let go_back = || older.run(&format!("helm rollback {ONLY_OURS} metallb --wait"));
    upgrade_and_go_back(&builds, || newer.upgrade(&upgrade[0]), go_back);
    let uninstall = format!("helm uninstall {ONLY_OURS} metallb --wait");
    // Without a release, or with only its history, the block installs one.
    older.run(&format!(
        "{uninstall}\n{block}{uninstall} --keep-history\n{block}{uninstall}"
    ));
    kubectl(&["delete", "namespace", "metallb-system"]);
}
