//! An operator whose cluster has a real MetalLB 0.12.1, with a full pool and a pending Service.

use std::path::{Path, PathBuf};

use serde_json::Value;
use tempfile::TempDir;

use crate::manual::{Section, paste, printed_blocks, run_commands};
use crate::metallb::{ControllerPods, load_programs};
use crate::stack::with_manifest;
use crate::{
    LATER, addresses, apply, apply_file, curl, ingress, kubectl, lab, layer2_pool, service,
    wait_for, wait_for_rollout,
};

pub(super) const POOL: &str = "172.30.0.128/30";

/// In the lab, FerroLB's images also have MetalLB's usual names.
pub(super) const METALLB_REGISTRY: &str = "docker.io/metallb";

pub(super) const REGISTRY: &str = "ghcr.io/ferrolb";

/// Nothing listens on this port.
pub(super) const WRONG_REGISTRY: &str = "127.0.0.1:1/ferrolb";

pub(super) fn block(page: &str, heading: &str) -> String {
    let block = Section::of(page, heading).blocks("sh").remove(0);
    with_manifest(&block).replace("$VERSION", ferrolb::VERSION)
}

pub(super) fn load_metallb() {
    let metallb = std::env::var("METALLB").expect("METALLB: see tests/run");
    load_programs(&metallb, METALLB_REGISTRY, "v0.12.1");
}

/// Installs MetalLB from its manifest, and keeps that in `dist/` for the way back.
pub(super) fn install_metallb(dist: &Path, pool: &str) {
    run_commands(
        dist,
        &format!(
            r#"kubectl apply -f "$METALLB/namespace.yaml"
            sed 's|quay.io/metallb|{METALLB_REGISTRY}|' "$METALLB/metallb.yaml" >metallb-0.12.yaml
            kubectl apply -f metallb-0.12.yaml"#
        ),
    );
    apply(&layer2_pool(pool));
    wait_for_rollout();
}

/// The operator's folder `dist/`, and the IPs that the Services have to keep.
pub(super) struct Operator {
    folder: TempDir,
    pub(super) addresses: Vec<Vec<String>>,
    /// The Service that is pending, and one that has an IP.
    pub(super) pending_and_working: [&'static str; 2],
    pub(super) controller_pods: ControllerPods,
}

impl Operator {
    /// Removes what another test has installed. `install` runs in `dist/`, and installs MetalLB with the pool.
    pub(super) fn start(install: impl FnOnce(&Path)) -> Self {
        load_metallb();
        kubectl(&["delete", "services", "-l", "!component"]);
        kubectl(&[
            "delete",
            "--ignore-not-found",
            "namespaces",
            "metallb-system",
            "lb",
        ]);
        let folder = tempfile::tempdir().unwrap();
        let dist = folder.path().join("dist");
        std::fs::create_dir(&dist).unwrap();
        install(&dist);

        apply_file("manifests/tutorial-2.yaml");
        for name in ["nginx", "mail", "shop", "wiki"] {
            apply(&service(name));
            wait_for("the Service replies", LATER, || {
                curl(&ingress("default", name).pop()?)
            });
        }
        apply(&service("admin"));
        let operator = Self {
            folder,
            addresses: addresses(),
            pending_and_working: ["admin", "wiki"],
            controller_pods: ControllerPods::watch(),
        };
        operator.build(REGISTRY);
        operator
    }

    pub(super) fn dist(&self) -> PathBuf {
        self.folder.path().join("dist")
    }

    pub(super) fn paste(&self, commands: &str) -> Result<String, String> {
        paste(&self.dist(), commands)
    }

    /// Puts the manifests and the chart into `dist/`, with images from this registry.
    pub(super) fn build(&self, registry: &str) {
        self.build_with(&format!("s|{REGISTRY}|{registry}|"));
    }

    pub(super) fn build_without_speaker_image(&self) {
        self.build_with(&format!("s|{REGISTRY}/speaker|{WRONG_REGISTRY}/speaker|"));
    }

    fn build_with(&self, edit: &str) {
        self.paste(&build_commands(edit)).unwrap();
    }

    /// The blocks that `preflight` prints.
    pub(super) fn printed_blocks(&self) -> Vec<String> {
        printed_blocks(&self.paste("ferrolb preflight").unwrap())
    }

    /// The switch must fail, `status` must say why, and MetalLB's controller must keep working. Leaves a corrected build in `dist/`.
    pub(super) fn fail_with_wrong_registry(&mut self, switch: &str) {
        self.stall(switch);
        let status = self.paste("ferrolb status --ignore-applications");
        let status = status.unwrap_or_else(|output| output);
        assert!(
            status.contains("warning[controller-cannot-start]") && status.contains(WRONG_REGISTRY),
            "{status}"
        );
        assert!(!status.contains("two-controllers"), "{status}");
        assert_eq!(
            ready_images("controller"),
            [format!("{METALLB_REGISTRY}/controller:v0.12.1")]
        );
        self.assert_served();
        self.assert_freed_ip_is_assigned();
        self.build(REGISTRY);
    }

    /// Runs the switch with images that cannot be pulled, which must stop no speaker.
    pub(super) fn stall(&self, switch: &str) {
        let before = ready_speakers();
        self.build(WRONG_REGISTRY);
        let output = self
            .paste(&switch.replace("--timeout=5m", "--timeout=20s"))
            .unwrap_err();
        assert!(output.contains("timed out"), "{output}");
        assert_eq!((before.len(), ready_speakers()), (2, before));
    }

    /// `verify --rollback` stops at a pending Service.
    pub(super) fn delete_pending_service(&mut self) {
        kubectl(&["delete", "service", self.pending_and_working[0]]);
        self.addresses = addresses();
    }

    pub(super) fn assert_metallb_runs(&mut self) {
        for (component, count) in [("controller", 1), ("speaker", 2)] {
            let image = format!("{METALLB_REGISTRY}/{component}:v0.12.1");
            wait_for("MetalLB's pods are ready", LATER, || {
                (ready_images(component) == vec![image.clone(); count]).then_some(())
            });
        }
        self.controller_pods = ControllerPods::watch();
        self.assert_served();
    }

    pub(super) fn assert_served(&mut self) {
        self.controller_pods.assert_none_created();
        assert_eq!(addresses(), self.addresses);
        for ip in self.addresses.iter().flatten() {
            wait_for("the Service replies", LATER, || curl(ip));
        }
    }

    /// Afterwards, the deleted Service is the pending one.
    pub(super) fn assert_freed_ip_is_assigned(&mut self) {
        let [pending, working] = self.pending_and_working;
        let freed = ingress("default", working);
        kubectl(&["delete", "service", working]);
        wait_for("the pending Service gets the free IP", LATER, || {
            (ingress("default", pending) == freed).then_some(())
        });
        apply(&service(working));
        self.pending_and_working = [working, pending];
        self.addresses = addresses();
    }

    pub(super) fn assert_switched(&mut self, controllers: usize) {
        for (component, count) in [("controller", controllers), ("speaker", 2)] {
            let image = format!("{REGISTRY}/{component}:v{}", ferrolb::VERSION);
            wait_for("FerroLB's pods are ready", LATER, || {
                (ready_images(component) == vec![image.clone(); count]).then_some(())
            });
        }
        self.assert_served();
    }
}

/// The ready pods whose first container has this name.
fn ready_pods(component: &str) -> Vec<Value> {
    let pods = lab::get(&["pods", "-A"]);
    pods["items"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|pod| crate::is_ready(pod) && pod["spec"]["containers"][0]["name"] == component)
        .cloned()
        .collect()
}

pub(super) fn ready_images(component: &str) -> Vec<String> {
    ready_pods(component)
        .iter()
        .map(|pod| {
            pod["spec"]["containers"][0]["image"]
                .as_str()
                .unwrap()
                .to_owned()
        })
        .collect()
}

/// The UIDs of the pods.
pub(super) fn ready_speakers() -> Vec<Value> {
    ready_pods("speaker")
        .iter()
        .map(|pod| pod["metadata"]["uid"].clone())
        .collect()
}

/// The commands that put FerroLB's manifests and chart into the current folder. `edit` is the script of sed that changes the images.
pub(super) fn build_commands(edit: &str) -> String {
    let root = lab::root();
    let root = root.display();
    format!(
        "cp -rL '{root}/manifests' '{root}/charts/ferrolb' .
        sed -i '{edit}' manifests/*.yaml ferrolb/values.yaml
        helm package ferrolb"
    )
}
