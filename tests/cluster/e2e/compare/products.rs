//! FerroLB and the control, which are installed side by side.
//!
//! The control is the speaker of the MetalLB 0.12 in the folder `METALLB`, or else FerroLB's with `defaults: metallb`. It has a namespace,
//! ports and a pool of its own, and no controller: MetalLB's would also assign IPs to FerroLB's Services.

use std::sync::Once;

use serde_json::json;

use super::{nodes, workload};
use crate::metallb::load_programs;
use crate::{acceptance, apply, delete_services, get, kubectl, repair_nodes, stack};

/// `defaults: metallb` alone leaves conflict detection on.
const CONTROL_SETTINGS: &str = "{defaults: metallb, assignment: {conflict-detection: false}}";

/// FerroLB's controller ignores a Service with a class.
pub(super) const CONTROL_CLASS: &str = "example.com/control";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Product {
    FerroLb,
    Control,
}

impl Product {
    pub(super) const BOTH: [Self; 2] = [Self::FerroLb, Self::Control];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::FerroLb => "FerroLB",
            Self::Control if metallb_folder().is_some() => "MetalLB",
            Self::Control => "defaults: metallb",
        }
    }

    fn namespace(self) -> &'static str {
        match self {
            Self::FerroLb => "metallb-system",
            Self::Control => "control",
        }
    }

    /// Applies pools and peers in MetalLB's format. The control ignores the settings.
    pub(super) fn configure(self, config: &str, settings: &str) {
        let settings = match self {
            Self::FerroLb => settings,
            Self::Control => CONTROL_SETTINGS,
        };
        let config_map = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"namespace": self.namespace(), "name": "config"},
            "data": {"config": config, "ferrolb": settings},
        });
        apply(&config_map.to_string());
    }

    pub(super) fn apply_service(self, ip: &str, policy: &str) {
        if self == Self::FerroLb {
            return workload::apply_service("compare", None, ip, policy);
        }
        workload::apply_service("control", Some(CONTROL_CLASS), ip, policy);
        assign_ip("control", ip);
    }

    /// Starts a rolling update.
    pub(super) fn update_speakers(self) {
        kubectl(&[
            "rollout",
            "restart",
            "-n",
            self.namespace(),
            "daemonset/speaker",
        ]);
    }
}

/// Does the work of the control's controller. kubectl has `--subresource` only from 1.24 on.
pub(super) fn assign_ip(name: &str, ip: &str) {
    let mut service = get(&["service", name]);
    service["status"] = json!({"loadBalancer": {"ingress": [{"ip": ip}]}});
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, service.to_string()).unwrap();
    let path = format!("/api/v1/namespaces/default/services/{name}/status");
    kubectl(&[
        "replace",
        "--raw",
        &path,
        "-f",
        file.path().to_str().unwrap(),
    ]);
}

fn metallb_folder() -> Option<String> {
    std::env::var("METALLB").ok()
}

/// Installs both products with these pools and peers, and the servers.
pub(super) fn install(configs: [String; 2], settings: &str) {
    install_speakers(configs, settings);
    workload::run_servers_on(workload::POD_NODE);
}

/// The speakers are new, because they remember a node that has flapped.
pub(super) fn install_speakers(configs: [String; 2], settings: &str) {
    static CONTROL_INSTALLED: Once = Once::new();

    repair_nodes();
    stack::nodes().for_each(nodes::admit_pods);
    delete_services();
    kubectl(&[
        "delete",
        "pods",
        "--all-namespaces",
        "-l",
        "component=speaker",
    ]);
    acceptance::install();
    CONTROL_INSTALLED.call_once(install_control);
    for (product, config) in Product::BOTH.into_iter().zip(configs) {
        product.configure(&config, settings);
    }
    wait_until_ready();
    if metallb_folder().is_some() {
        // MetalLB's speakers that start together can miss each other for five minutes, because no pod has an IP yet when they list the pods.
        Product::Control.update_speakers();
        wait_until_ready();
    }
}

fn install_control() {
    let image = match metallb_folder() {
        Some(folder) => {
            load_programs(&folder, "docker.io/metallb", "v0.12.1");
            "docker.io/metallb/speaker:v0.12.1"
        }
        None => "ghcr.io/ferrolb/speaker:v0.1.0",
    };
    apply(&include_str!("control.yaml").replace("$IMAGE", image));
}

pub(super) fn wait_until_ready() {
    crate::wait_for_rollout();
    let status = ["rollout", "status", "daemonset/speaker", "--timeout=180s"];
    kubectl(&[&status[..], &["-n", Product::Control.namespace()]].concat());
}
