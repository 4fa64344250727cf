//! Runs the commands of `docs/replace-metallb.md`, from MetalLB 0.12 on Kubernetes 1.24 to custom resources on 1.25, with open connections.
//!
//! The guide's first table says which connections must survive each step.

#![expect(clippy::print_stdout, reason = "the commands' output is of interest")]

use std::path::Path;
use std::process::Command;

use serde::Deserialize as _;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::long_lived::Load;
use super::{echo, ips_announced_by, long_lived, require_none, status_problems};
use crate::lab::FERROLB;
use crate::metallb::load_programs;
use crate::routers::{NODES, ROUTER, Router};
use crate::{
    LATER, addresses, apply, apply_file, config_map, ingress, kubectl, lab, lab_command, old_chart,
    service, stack, wait_for, wait_for_rollout,
};

const GUIDE: &str = include_str!("../../../../docs/replace-metallb.md");

const BACK: Option<&str> = Some("Going back");

/// `bash -e` goes on after a failure in the middle of a chain of `&&`.
const CHECK_EXIT_CODE: &str = "test $? = 0\n";

const BGP_IP: &str = "198.51.100.1";

/// How MetalLB was installed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Method {
    Manifests,
    Helm,
}

/// The commands of a numbered step: those below a heading, or with `None` those before the first heading.
///
/// A block that begins with a comment is only for the method that the comment names.
fn commands_of(step: usize, heading: Option<&str>, method: Method) -> String {
    let section = GUIDE
        .split("\n## ")
        .find(|text| text.starts_with(&format!("{step}. ")))
        .unwrap();
    let part = section
        .split("\n### ")
        .find(|text| heading.is_none_or(|heading| text.starts_with(heading)))
        .unwrap();
    part.split("```sh\n")
        .skip(1)
        .map(|text| text.split_once("```").unwrap().0)
        .filter(|block| !block.starts_with('#') || block.starts_with(&format!("# {method:?}\n")))
        .flat_map(|block| [block, CHECK_EXIT_CODE])
        .collect()
}

/// Whether the guide promises that layer 2 connections, and BGP connections, stay open in a step.
fn promises_of(step: usize) -> [bool; 2] {
    let mut rows = GUIDE.lines();
    let row = rows.find(|line| line.starts_with(&format!("| [{step}. ")));
    let cells: Vec<&str> = row.unwrap().split(" | ").collect();
    [1, 2].map(|column| cells[column].starts_with("stay"))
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

/// Installs the programs in the folder that METALLB names, or else FerroLB's, with MetalLB's RBAC and capabilities.
fn install_metallb(method: Method, folder: &Path) {
    let registry = match std::env::var("METALLB") {
        Ok(folder) => {
            load_programs(&folder, "docker.io/metallb", "v0.12.1");
            "docker.io/metallb/"
        }
        // The lab has FerroLB's images under these names, too.
        Err(_) => "quay.io/metallb/",
    };
    let config = json!({
        "peers": [{"my-asn": 64512, "peer-asn": 64513, "peer-address": ROUTER}],
        "address-pools": [
            {"name": "lan", "protocol": "layer2", "addresses": ["172.30.0.128/26"]},
            {"name": "routed", "protocol": "bgp", "addresses": [format!("{BGP_IP}/32")], "auto-assign": false},
        ],
    });
    match method {
        Method::Manifests => install_manifest(registry, &config),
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
        "helm",
        &[
            "install",
            "metallb",
            theirs.to_str().unwrap(),
            "--namespace=metallb-system",
            "--create-namespace",
            "--wait",
            // Releases of this chart date from Helm 3.
            "--server-side=false",
            &format!("--set-json=configInline={config}"),
        ],
    );
}

fn install_manifest(registry: &str, config: &Value) {
    let manifest = include_str!("../../../../manifests/metallb.yaml")
        .replace("ghcr.io/ferrolb/", registry)
        .replace(":v0.1.0", ":v0.12.1");
    let objects: Vec<Value> = serde_yaml::Deserializer::from_str(&manifest)
        .filter_map(|document| as_in_metallb(Value::deserialize(document).unwrap()))
        .collect();
    apply_file("manifests/namespace.yaml");
    apply(&json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string());
    apply(&config_map(&serde_yaml::to_string(config).unwrap()));
    wait_for_rollout();
}

/// A cluster with Services, and the operator's working folder.
struct Journey {
    method: Method,
    folder: TempDir,
    layer2_ips: Vec<String>,
    addresses: Vec<Vec<String>>,
}

impl Journey {
    fn start(method: Method) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let manifests = lab::root().join("manifests");
        std::os::unix::fs::symlink(manifests, folder.path().join("manifests")).unwrap();
        install_metallb(method, folder.path());
        echo::start_servers();
        // A controller that assigned the IP of `automatic` again would choose the lower one, which `deleted` has left.
        for name in ["deleted", "automatic"] {
            apply(&service(name).replace("nginx", "echo").replace("80", "7"));
            wait_for("the Service has an IP", LATER, || {
                ingress("default", name).pop()
            });
        }
        kubectl(&["delete", "service", "deleted"]);
        let layer2_ips: Vec<String> = stack::nodes()
            .map(|node| ips_announced_by(node).next().unwrap())
            .collect();
        for ip in layer2_ips.iter().map(String::as_str).chain([BGP_IP]) {
            echo::serve(ip, "Cluster");
        }
        Self {
            method,
            folder,
            layer2_ips,
            addresses: addresses(),
        }
    }

    fn run(&self, commands: &str) {
        let programs = Path::new(FERROLB).parent().unwrap();
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
        let status = Command::new("timeout")
            .args(["600", "bash", "-ec", commands])
            .current_dir(self.folder.path())
            .env("PATH", path)
            .env("KUBECONFIG", lab::kubeconfig())
            .status()
            .unwrap();
        assert!(status.success(), "{status}: {commands}");
    }

    /// Checks that no IP changes, that all Services accept connections afterwards, and that the open ones survive where `step` promises it.
    fn during(&self, step: usize, case: &str, action: impl FnOnce()) {
        println!("== step {step}: {case}");
        let ips: Vec<&str> = self.layer2_ips.iter().map(String::as_str).collect();
        let mut bgp = None;
        let layer2 = long_lived::during_with(Load::Light, &ips, |_| {
            bgp = Some(long_lived::during_with(Load::Light, &[BGP_IP], |_| {
                action()
            }));
        });
        assert_eq!(addresses(), self.addresses);
        for ip in ips {
            echo::wait_until_reachable(ip);
        }
        let outcomes = [("layer 2", layer2), ("BGP", bgp.unwrap())];
        for ((protocol, outcome), is_promised) in outcomes.into_iter().zip(promises_of(step)) {
            match outcome.all_survive() {
                Ok(()) => println!("{protocol}: all open connections have survived"),
                Err(loss) if is_promised => panic!("step {step}, {case}: {protocol}: {loss}"),
                Err(loss) => println!("{protocol}: {loss}"),
            }
        }
    }

    fn take(&self, step: usize, heading: Option<&str>) {
        let commands = commands_of(step, heading, self.method);
        assert!(
            !commands.is_empty(),
            "step {step} has no commands: {heading:?}"
        );
        self.during(step, heading.unwrap_or("forward"), || self.run(&commands));
    }

    /// Later upgrades must not bring the ConfigMap back, wherever they take the values from.
    fn upgrade_release_again(&self) {
        for values in [
            "--reuse-values",
            "--reset-then-reuse-values",
            "-f values.yaml",
        ] {
            self.run(&format!(
                "helm upgrade -n metallb-system metallb ferrolb-*.tgz {values}"
            ));
            assert_eq!(
                kubectl(&[
                    "get",
                    "configmap/metallb",
                    "-n",
                    "metallb-system",
                    "--ignore-not-found"
                ]),
                ""
            );
            self.run("ferrolb status | grep '^configuration *custom resources'");
        }
    }
}

#[test]
#[ignore = "needs the lab with Kubernetes 1.24, FRR and UPGRADE_TO: tests/run guide"]
fn works_with_manifests() {
    follow_guide(Method::Manifests);
}

#[test]
#[ignore = "needs the lab with Kubernetes 1.24, FRR, helm and UPGRADE_TO: tests/run guide"]
fn works_with_helm() {
    follow_guide(Method::Helm);
}

fn follow_guide(method: Method) {
    let later = std::env::var("UPGRADE_TO").expect("UPGRADE_TO: a release of Kubernetes 1.25");
    assert_eq!(stack::minor_version(), 24);
    lab_command("kubeadm", &["images", &later]);
    let router = Router::start();
    let journey = Journey::start(method);

    journey.take(1, None);
    // Each of these steps can start from MetalLB.
    for step in [2, 3] {
        journey.take(step, None);
        journey.take(step, BACK);
    }
    journey.take(2, None);
    journey.take(3, None);
    echo::wait_for_handover(true);

    journey.take(4, Some("Before"));
    journey.during(4, "kubeadm upgrade", || {
        lab_command("kubeadm", &["upgrade", &later]);
    });
    journey.take(4, Some("After"));
    if method == Method::Manifests {
        journey.take(4, BACK);
        journey.take(4, Some("After"));
    }

    router.wait_for_next_hops(BGP_IP, LATER, &NODES);
    let (sessions, origins) = (router.sessions_opened(), router.origins(BGP_IP));
    for heading in [None, BACK, None] {
        journey.take(5, heading);
    }
    if method == Method::Helm {
        journey.during(5, "later upgrades", || journey.upgrade_release_again());
    }
    assert_eq!(router.sessions_opened(), sessions);
    // Whether a change of ORIGIN resets the connections depends on the order in which the speakers make it.
    assert_eq!(router.origins(BGP_IP), origins);
    router.wait_for_next_hops(BGP_IP, LATER, &NODES);

    println!("{}", lab::run(FERROLB, &["status"]));
    require_none(status_problems()).unwrap();
}
