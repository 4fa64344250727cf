//! Installs the MetalLB with which the guide begins.

use std::path::Path;

use serde::Deserialize as _;
use serde_json::{Value, json};

use super::BGP_IP;
use super::page::Method;
use crate::manual::helm_3_folder;
use crate::metallb::load_programs;
use crate::routers::ROUTER;
use crate::{
    apply, apply_file, config_map, get, kubectl, lab, old_chart, stack, wait_for_rollout,
    wait_for_rollout_of,
};

const NAMESPACE: &str = "--namespace=metallb-system";

/// The Secret in which Helm stores the first revision of the release.
const FIRST_REVISION: &str = "secret/sh.helm.release.v1.metallb.v1";

fn has_pod_security_policies() -> bool {
    stack::minor_version() < 25
}

/// The resources to which a role of MetalLB 0.12.1 gives access. `None`: FerroLB's role is the same.
fn resources_in_metallb(role: &str) -> Option<&'static [&'static str]> {
    match role {
        "metallb-system:controller" => Some(&[
            "services",
            "services/status",
            "events",
            "podsecuritypolicies",
        ]),
        "controller" => Some(&["secrets", "deployments"]),
        "config-watcher" => Some(&["configmaps"]),
        "pod-lister" => Some(&["pods"]),
        _ => None,
    }
}

/// Takes from an object of FerroLB's manifest what MetalLB 0.12.1's does not have.
fn as_in_metallb(mut object: Value) -> Option<Value> {
    let name = object["metadata"]["name"].as_str().unwrap().to_owned();
    if let Some(container) = object.pointer_mut("/spec/template/spec/containers/0") {
        for probe in ["livenessProbe", "readinessProbe"] {
            container[probe]["httpGet"]["path"] = json!("/metrics");
        }
    }
    match object["kind"].as_str().unwrap() {
        "ConfigMap" => return None,
        "Role" | "ClusterRole" => {
            if let Some(permitted) = resources_in_metallb(&name) {
                object["rules"].as_array_mut().unwrap().retain_mut(|rule| {
                    let is_ours = rule["resourceNames"].to_string().contains("ferrolb-");
                    let resources = rule["resources"].as_array_mut().unwrap();
                    resources.retain(|resource| permitted.contains(&resource.as_str().unwrap()));
                    !is_ours && !resources.is_empty()
                });
            }
            // In FerroLB's manifest, `config-watcher` includes this permission.
            if name == "controller" {
                let rule = json!({"apiGroups": [""], "resources": ["secrets"], "resourceNames": ["memberlist"], "verbs": ["list"]});
                object["rules"].as_array_mut().unwrap().push(rule);
            }
        }
        "DaemonSet" => {
            let pod = &mut object["spec"]["template"]["spec"];
            pod["containers"][0]["securityContext"]["capabilities"]["add"] = json!(["NET_RAW"]);
            pod["tolerations"].as_array_mut().unwrap().truncate(1);
        }
        "Deployment" => {
            object["spec"]["replicas"] = json!(1);
            let pod = &mut object["spec"]["template"]["spec"];
            pod["tolerations"] = json!([]);
            let variables = pod["containers"][0]["env"].as_array_mut().unwrap();
            variables.retain(|variable| variable["name"] != "METALLB_POD_NAME");
        }
        _ => {}
    }
    Some(object)
}

fn config() -> Value {
    json!({
        "peers": [{"my-asn": 64512, "peer-asn": 64513, "peer-address": ROUTER}],
        "address-pools": [
            {"name": "lan", "protocol": "layer2", "addresses": ["172.30.0.128/26"]},
            {"name": "DMZ", "protocol": "layer2", "addresses": ["172.30.0.192/29"], "auto-assign": false},
            {"name": "routed", "protocol": "bgp", "addresses": [format!("{BGP_IP}/32")], "auto-assign": false},
        ],
    })
}

/// Installs the programs in the folder that METALLB names, or else FerroLB's, with MetalLB's RBAC and capabilities.
pub(super) fn install_metallb(method: Method, folder: &Path) {
    let registry = match std::env::var("METALLB") {
        Ok(folder) => {
            load_programs(&folder, "docker.io/metallb", "v0.12.1");
            "docker.io/metallb/"
        }
        // The lab has FerroLB's images under these names, too.
        Err(_) => "quay.io/metallb/",
    };
    let config = config();
    match method {
        Method::Manifests => install_manifest(registry, &config, folder),
        Method::Helm => install_chart(registry, &config, folder),
    }
}

/// Also puts both charts where the guide expects them.
fn install_chart(registry: &str, config: &Value, folder: &Path) {
    // Helm takes `metallb/metallb` for a folder if there is one.
    let (theirs, ours) = (
        folder.join("metallb/metallb"),
        lab::root().join("charts/ferrolb"),
    );
    old_chart::write(&theirs, registry);
    lab::run(
        "helm",
        &[
            "package",
            ours.to_str().unwrap(),
            "--destination",
            folder.to_str().unwrap(),
        ],
    );
    lab::run(
        &format!("{}/helm", helm_3_folder()),
        &[
            "install",
            "metallb",
            theirs.to_str().unwrap(),
            "--namespace=metallb-system",
            "--create-namespace",
            "--wait",
            &format!("--set-json=configInline={config}"),
            &format!("--set=psp.create={}", has_pod_security_policies()),
        ],
    );
    // `helm --wait` accepts a DaemonSet with one pod that is not ready yet.
    wait_for_rollout_of("daemonset/metallb-speaker");
}

/// MetalLB's own manifest if METALLB has it, or else an imitation.
fn manifest_objects(registry: &str) -> Vec<Value> {
    let parse = |manifest: &str| -> Vec<Value> {
        serde_yaml::Deserializer::from_str(manifest)
            .map(|document| Value::deserialize(document).unwrap())
            .collect()
    };
    if let Ok(folder) = std::env::var("METALLB")
        && let Ok(manifest) = std::fs::read_to_string(format!("{folder}/metallb.yaml"))
    {
        return parse(&manifest.replace("quay.io/metallb/", registry));
    }
    let manifest = include_str!("../../../../../manifests/metallb.yaml")
        .replace("ghcr.io/ferrolb/", registry)
        .replace(":v0.1.0", ":v0.12.1");
    parse(&manifest)
        .into_iter()
        .filter_map(as_in_metallb)
        .collect()
}

/// Also puts the manifest where the guide expects it.
fn install_manifest(registry: &str, config: &Value, folder: &Path) {
    let mut objects = manifest_objects(registry);
    objects.retain(|object| has_pod_security_policies() || object["kind"] != "PodSecurityPolicy");
    let manifest = json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string();
    std::fs::write(folder.join("metallb-0.12.yaml"), &manifest).unwrap();
    apply_file("manifests/namespace.yaml");
    apply(&manifest);
    apply(&config_map(&serde_yaml::to_string(config).unwrap()));
    wait_for_rollout();
}

/// Prepares the saved manifest for Kubernetes 1.25, as the guide says.
pub(super) fn remove_pod_security_policies(folder: &Path) {
    let path = folder.join("metallb-0.12.yaml");
    let mut manifest: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    manifest["items"]
        .as_array_mut()
        .unwrap()
        .retain(|object| object["kind"] != "PodSecurityPolicy");
    std::fs::write(path, manifest.to_string()).unwrap();
}

/// Whether MetalLB's own programs run, instead of FerroLB's under their names.
pub(super) fn is_real() -> bool {
    ["METALLB", "METALLB_0_9"]
        .iter()
        .any(|name| std::env::var_os(name).is_some())
}

/// Installs the programs and the `metallb.yaml` in a folder, as MetalLB 0.9 documents it.
pub(super) fn install_metallb_0_9(folder: &str) {
    let manifest = std::fs::read_to_string(format!("{folder}/metallb.yaml")).unwrap();
    let (_, tag) = manifest.split_once("image: metallb/speaker:").unwrap();
    load_programs(folder, "docker.io/metallb", tag.lines().next().unwrap());
    apply_file("manifests/namespace.yaml");
    let key = format!("--from-literal=secretkey={}", "k".repeat(128));
    kubectl(&["create", NAMESPACE, "secret", "generic", "memberlist", &key]);
    // The lab has no registry.
    apply(&manifest.replace("imagePullPolicy: Always", "imagePullPolicy: IfNotPresent"));
    apply(&config_map(&serde_yaml::to_string(&config()).unwrap()));
    wait_for_rollout();
}

/// What Helm remembers of MetalLB's release on Kubernetes 1.24, including its PodSecurityPolicies.
pub(super) struct StoredRelease(Value);

impl StoredRelease {
    pub(super) fn read() -> Self {
        Self(get(&[NAMESPACE, FIRST_REVISION])["data"].take())
    }

    /// Makes a new release look as if it had been installed before the upgrade of Kubernetes.
    pub(super) fn restore(&self) {
        let patch = json!({"data": self.0}).to_string();
        kubectl(&["patch", NAMESPACE, FIRST_REVISION, "-p", &patch]);
    }
}

/// Removes FerroLB with its CRDs. The Services keep their IPs.
pub(super) fn uninstall(method: Method) {
    if method == Method::Helm {
        lab::run("helm", &["uninstall", NAMESPACE, "metallb"]);
    }
    let manifest = lab::root().join("manifests/metallb-native.yaml");
    kubectl(&[
        "delete",
        "--ignore-not-found",
        "-f",
        manifest.to_str().unwrap(),
    ]);
}
