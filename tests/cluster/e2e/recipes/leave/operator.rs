//! The operator's shell and cluster, in which FerroLB and a later MetalLB take turns. [`super::guides`] has the steps between the two.

use std::path::Path;

use tempfile::TempDir;

use crate::manual::paste;
use crate::metallb::load_programs;
use crate::recipes::operator::{REGISTRY, WRONG_REGISTRY, build_commands};
use crate::{
    LATER, NATIVE, addresses, apply, apply_file, curl, ingress, lab, layer2_pool, service, stack,
    wait_for, wait_for_rollout,
};

const POOL: &str = "172.30.0.128/30";

/// These Services fill the pool.
const WORKING: [&str; 4] = ["nginx", "mail", "shop", "wiki"];

/// Removes what another test has installed. The webhooks go first, because no pod may be left to serve them.
const RESET: &str = "kubectl delete services -l '!component'
remove() { kubectl get $1 -o name | grep -e metallb -e frr-k8s | xargs -r kubectl delete; }
remove validatingwebhookconfigurations
remove crd,clusterroles,clusterrolebindings
kubectl delete --ignore-not-found namespace/metallb-system
if kubectl get validatingadmissionpolicies >/dev/null 2>&1; then
  remove validatingadmissionpolicies,validatingadmissionpolicybindings
fi";

/// The values for native mode that `docs/leave.md` names. The lab has no image of FRR or frr-k8s.
const NATIVE_MODE: &str = "{speaker: {frr: {enabled: false}}, frrk8s: {enabled: false}}";

/// The operator's folder `dist/`, and the IPs that the Services have to keep.
pub(super) struct Operator {
    folder: TempDir,
    pub(super) addresses: Vec<Vec<String>>,
    /// The folder of the Helm that manages the release, or `None` for manifests. An empty one means the Helm in `PATH`.
    pub(super) helm: Option<String>,
    /// MetalLB's full version.
    pub(super) release: String,
}

impl Operator {
    /// Empties the cluster, and loads MetalLB's images.
    fn new(helm: Option<String>) -> Self {
        let metallb = std::env::var("METALLB_LATER").expect("METALLB_LATER: see tests/run");
        let chart = std::fs::read(format!("{metallb}/charts/metallb/Chart.yaml")).unwrap();
        let chart: serde_json::Value = serde_yaml::from_slice(&chart).unwrap();
        let release = chart["version"].as_str().unwrap().to_owned();
        load_programs(&metallb, "quay.io/metallb", &format!("v{release}"));
        let operator = Self {
            folder: tempfile::tempdir().unwrap(),
            addresses: Vec::new(),
            helm,
            release,
        };
        operator.paste(RESET).unwrap();
        operator.build();
        // Helm takes `metallb/metallb` for a folder if there is one.
        operator
            .paste(&format!(
                r#"ln -s "$METALLB_LATER/charts" metallb
                echo '{NATIVE_MODE}' >values-metallb.yaml"#
            ))
            .unwrap();
        operator
    }

    /// Installs FerroLB with the ConfigMap, and fills its pool. One more Service stays pending.
    pub(super) fn start_with_ferrolb(helm: Option<String>) -> Self {
        let mut operator = Self::new(helm);
        operator.install_ferrolb();
        fill_pool();
        apply(&service("admin"));
        operator.prepare_obstacle();
        operator.addresses = addresses();
        operator
    }

    /// Installs FerroLB with the CRDs, and without a pool.
    pub(super) fn start_with_custom_resources(helm: Option<String>) -> Self {
        let operator = Self::new(helm);
        let install = if operator.helm.is_some() {
            "helm install -n metallb-system --create-namespace metallb ferrolb-$VERSION.tgz --set crds.enabled=true"
        } else {
            "kubectl apply -f manifests/metallb-native.yaml"
        };
        operator.paste(install).unwrap();
        operator.wait_for_rollout();
        operator
    }

    /// Installs MetalLB in the mode `native` or `frr-k8s`, and fills its pool. The pods of frr-k8s never start, so only layer 2 works.
    pub(super) fn start_with_metallb(helm: Option<String>, mode: &str) -> Self {
        let mut operator = Self::new(helm);
        let install = if operator.helm.is_none() {
            format!(r#"kubectl apply -f "$METALLB_LATER/config/manifests/metallb-{mode}.yaml""#)
        } else {
            let values = if mode == "native" {
                "-f values-metallb.yaml"
            } else {
                ""
            };
            format!(
                "helm install -n metallb-system --create-namespace metallb metallb/metallb {values}"
            )
        };
        operator.paste(&install).unwrap();
        operator.wait_for_rollout();
        let resources = format!(
            "apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {{name: lan, namespace: metallb-system}}
spec: {{addresses: [{POOL}]}}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {{name: lan, namespace: metallb-system}}"
        );
        wait_for("MetalLB's webhook accepts the pool", LATER, || {
            lab::try_apply(&resources).ok()
        });
        fill_pool();
        operator.addresses = addresses();
        operator
    }

    fn install_ferrolb(&self) {
        if self.helm.is_some() {
            self.paste(&format!(
                "echo 'configInline: {{address-pools: [{{name: lan, protocol: layer2, addresses: [{POOL}]}}]}}' >first.yaml
                helm install -n metallb-system --create-namespace metallb ferrolb-$VERSION.tgz -f first.yaml --wait"
            ))
            .unwrap();
            return;
        }
        if stack::minor_version() < 25 {
            apply_file("manifests/namespace.yaml");
            apply_file("manifests/metallb.yaml");
        } else {
            apply_file(NATIVE);
            apply_file("manifests/dead-nodes.yaml");
        }
        apply(&layer2_pool(POOL));
        wait_for_rollout();
    }

    /// Whether the release is 0.13, whose starting controller can give an IP in use to a pending Service.
    pub(super) fn has_unsafe_start(&self) -> bool {
        self.release.starts_with("0.13.")
    }

    pub(super) fn dist(&self) -> &Path {
        self.folder.path()
    }

    /// Puts FerroLB's manifests and chart into the folder.
    pub(super) fn build(&self) {
        self.build_with("");
    }

    /// Like [`Self::build`], but no node can pull the images whose names begin with `images`.
    pub(super) fn build_without(&self, images: &str) {
        self.build_with(&format!("s|{REGISTRY}/{images}|{WRONG_REGISTRY}/{images}|"));
    }

    fn build_with(&self, edit: &str) {
        self.paste(&build_commands(edit)).unwrap();
    }

    /// Returns the output, as an error if the commands fail. The given folder stands in for the download of MetalLB, which
    /// fails if its destination exists, as `git clone` does.
    pub(super) fn paste(&self, commands: &str) -> Result<String, String> {
        let git = r#"git() { ln -sT "$METALLB_LATER" "${@: -1}"; }"#;
        let path = match self.helm.as_deref() {
            None | Some("") => String::new(),
            Some(folder) => format!("PATH='{folder}':$PATH"),
        };
        let (release, version) = (&self.release, ferrolb::VERSION);
        let script =
            format!("{git}; release={release} mode=native VERSION={version} {path}\n{commands}");
        paste(self.dist(), &script)
    }

    /// Runs a block whose wait for `rollout` cannot end.
    pub(super) fn stall(&self, block: &str, rollout: &str) {
        let impatient = block
            .replace(" --timeout=5m", "")
            .replace(rollout, &format!("{rollout} --timeout=20s"));
        let output = self.paste(&impatient).unwrap_err();
        assert!(output.contains("timed out"), "{output}");
    }

    pub(super) fn wait_for_rollout(&self) {
        let prefix = if self.helm.is_some() { "metallb-" } else { "" };
        for (kind, name) in [("deployment", "controller"), ("daemonset", "speaker")] {
            crate::wait_for_rollout_of(&format!("{kind}/{prefix}{name}"));
        }
    }

    pub(super) fn assert_served_by(&self, product: &str) {
        let status = self
            .paste("ferrolb status --ignore-applications\n")
            .unwrap();
        assert!(status.starts_with(product), "{status}");
        assert_eq!(addresses(), self.addresses);
        for ip in self.addresses.iter().flatten() {
            wait_for("the Service replies", LATER, || curl(ip));
        }
    }

    pub(super) fn assert_served_by_metallb(&self) {
        self.assert_served_by(&format!("MetalLB {}", self.release));
    }
}

fn fill_pool() {
    apply_file("manifests/tutorial-2.yaml");
    for name in WORKING {
        apply(&service(name));
        wait_for("the Service replies", LATER, || {
            curl(&ingress("default", name).pop()?)
        });
    }
}
