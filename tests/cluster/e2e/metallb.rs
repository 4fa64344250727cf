//! Replaces MetalLB's own programs, and goes back.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Instant;

use serde_json::json;

use super::problems::{assert_healthy, ferrolb};
use super::{
    ADDRESS, LATER, NATIVE, SOON, addresses, apply, apply_file, config_map, curl,
    delete_config_map, delete_services, fresh, ingress, kubectl, lab, lab_command, layer2_pool,
    owner, service, wait_for, wait_for_rollout,
};
use crate::lab::FERROLB;

mod controller_pods;

pub(crate) use controller_pods::ControllerPods;

/// What the speaker's image has besides the speaker, for the other containers of the FRR mode.
const FRR_TOOLS: [&str; 3] = ["cp-tool", "frr-metrics", "frr-reloader.sh"];

/// Makes images of a controller and a speaker from the programs in a folder.
pub(crate) fn load_programs(folder: &str, registry: &str, version: &str) {
    for program in ["controller", "speaker"] {
        let name = format!("{registry}/{program}:{version}");
        let files = [program].into_iter().chain(FRR_TOOLS);
        let files = files.filter(|file| Path::new(folder).join(file).exists());
        let files = files.map(|file| format!("{folder}/{file}=/{file}"));
        let shell = ["sh", "cp"].map(|tool| format!("/bin/busybox=/bin/{tool}"));
        let args = [name, format!("/{program}")].into_iter();
        let args: Vec<String> = args.chain(files).chain(shell).collect();
        lab_command(
            "image",
            &args.iter().map(String::as_str).collect::<Vec<_>>(),
        );
    }
}

fn set_images(registry: &str, version: &str) {
    for (object, name) in [("deployment", "controller"), ("daemonset", "speaker")] {
        let object = format!("{object}/{name}");
        let image = format!("{name}={registry}/{name}:{version}");
        kubectl(&["set", "image", "-n", "metallb-system", &object, &image]);
    }
}

/// Several controllers of MetalLB would assign the same addresses.
fn run_one_controller() {
    let scale = ["scale", "deployment/controller", "--replicas=1"];
    kubectl(&[&scale[..], &["-n", "metallb-system"]].concat());
    wait_for_rollout();
}

/// Gives controller and speaker the arguments and probes of MetalLB 0.12, which knows neither `--https-port` nor `/healthz`.
fn use_options_of_0_12() {
    for (object, name) in [("deployment", "controller"), ("daemonset", "speaker")] {
        let probe = json!({"httpGet": {"path": "/metrics"}});
        let container = json!({
            "name": name,
            "args": ["--port=7472", "--config=config", "--log-level=info"],
            "livenessProbe": probe,
            "readinessProbe": probe,
        });
        let patch = json!({"spec": {"template": {"spec": {"containers": [container]}}}});
        let patch = patch.to_string();
        kubectl(&["patch", "-n", "metallb-system", object, name, "-p", &patch]);
    }
}

/// Creates Services and returns the addresses of all when each has one.
fn assign_addresses(services: usize) -> Vec<Vec<String>> {
    let names = (0..services).map(|number| format!("m{number}"));
    apply(&names.map(|name| service(&name)).collect::<String>());
    wait_for("all addresses are assigned", LATER, || {
        Some(addresses()).filter(|all| all.iter().all(|one| one.len() == 1))
    })
}

/// The commands explain MetalLB's programs, too.
fn assert_explained_unchanged(before: &[Vec<String>]) {
    assert_healthy();
    let status = ferrolb(&["status", "-o", "json"]);
    assert_eq!(status["services"]["announced"], before.len(), "{status}");
    let explanation = ferrolb(&["explain", "m0", "-o", "json"]);
    assert_eq!(explanation["addresses"][0], ingress("default", "m0")[0]);
    assert_eq!(explanation["announcedBy"].as_array().unwrap().len(), 1);
    let preflight = lab::run(FERROLB, &["preflight"]);
    let all = format!("{0} of {0} Services keep their addresses", before.len());
    assert!(preflight.contains(&all), "{preflight}");
}

fn assert_served(before: &[Vec<String>]) {
    assert_eq!(addresses(), before);
    std::thread::scope(|scope| {
        for address in before.iter().flatten() {
            scope.spawn(|| wait_for("one node answers", SOON, || owner(address)));
        }
    });
    wait_for("the client is served", SOON, || curl(ADDRESS));
}

/// The folder that METALLB_NATIVE names, with the programs of MetalLB 0.13 to 0.16, after their images were made.
fn later_metallb() -> String {
    let folder = std::env::var("METALLB_NATIVE").expect("METALLB_NATIVE: a folder, see tests/run");
    let manifests = ["native", "frr"].map(|mode| format!("{folder}/metallb-{mode}.yaml"));
    let manifests = manifests.map(|file| std::fs::read_to_string(file).unwrap_or_default());
    let manifests = manifests.concat();
    // The FRR manifest of 0.13 has two versions.
    let versions = manifests
        .split("quay.io/metallb/speaker:")
        .skip(1)
        .filter_map(|text| text.lines().next());
    for version in versions.collect::<BTreeSet<_>>() {
        load_programs(&folder, "quay.io/metallb", version);
    }
    folder
}

const RESOURCES: &str = "apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
spec: {addresses: [172.30.0.128/26]}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan, namespace: metallb-system}
";

/// Fails if a webhook is left that no program answers.
fn change_resources() {
    wait_for("resources can be changed", SOON, || {
        lab::try_apply(
            &RESOURCES
                .replace("name: lan", "name: new")
                .replace("128/26", "195/32"),
        )
        .ok()
    });
    let new = ["ipaddresspool/new", "l2advertisement/new"];
    kubectl(&[&["delete", "-n", "metallb-system"], &new[..]].concat());
}

mod from_later_manifests {
    use super::*;

    #[test]
    #[ignore = "needs the lab and METALLB_NATIVE: tests/run all"]
    fn manifests_replace_metallb_and_back() {
        let folder = later_metallb();
        fresh();
        apply(RESOURCES);
        delete_config_map();
        let before = assign_addresses(10);
        let ours = lab::root().join(NATIVE);
        for mode in ["native", "frr"] {
            let theirs = format!("{folder}/metallb-{mode}.yaml");
            if !Path::new(&theirs).exists() {
                continue;
            }
            for manifest in [theirs.as_str(), ours.to_str().unwrap()] {
                kubectl(&["apply", "-f", manifest]);
                wait_for_rollout();
                assert_served(&before);
                assert_explained_unchanged(&before);
                change_resources();
                // One that was forgotten when 0.12 was replaced.
                if mode == "native" {
                    apply(&layer2_pool("192.0.2.0/24"));
                } else {
                    delete_config_map();
                }
            }
        }
    }
}

mod from_later_chart {
    use super::*;

    #[test]
    #[ignore = "needs the lab, helm and METALLB_NATIVE: tests/run all"]
    fn chart_replaces_metallb_and_back() {
        let folder = later_metallb();
        let helm = |args: &[&str]| {
            let common = ["-n", "metallb-system", "--wait", "--timeout=5m"];
            lab::run("helm", &[args, &common].concat())
        };
        // Helm does not take over what `kubectl apply` has created.
        fresh();
        delete_services();
        let manifest = lab::root().join(NATIVE);
        kubectl(&[
            "delete",
            "--ignore-not-found",
            "-f",
            manifest.to_str().unwrap(),
        ]);
        let theirs = format!("{folder}/chart");
        let ours = lab::root().join("charts/ferrolb");
        let ours = ours.to_str().unwrap();
        let mut before = Vec::new();
        for is_frr in [false, true] {
            let frr = format!("--set=frrk8s.enabled=false,speaker.frr.enabled={is_frr}");
            let install = ["upgrade", "--install", "--create-namespace", "metallb"];
            helm(
                &[
                    &install[..],
                    &[&theirs, "--reset-values", "--force-conflicts", &frr],
                ]
                .concat(),
            );
            if before.is_empty() {
                wait_for("the resources are accepted", LATER, || {
                    lab::try_apply(RESOURCES).ok()
                });
                apply_file("manifests/tutorial-2.yaml");
                before = assign_addresses(10);
            }
            assert_served(&before);
            // As docs/replace-later-metallb.md describes it.
            for kind in ["bgppeers", "addresspools"] {
                let patch = r#"[{"op": "replace", "path": "/spec/conversion", "value": {"strategy": "None"}}]"#;
                let definition = format!("customresourcedefinition/{kind}.metallb.io");
                let _ = lab::try_run(
                    "kubectl",
                    &["patch", &definition, "--type=json", "-p", patch],
                );
            }
            helm(&["upgrade", "metallb", ours, "--reset-then-reuse-values"]);
            assert_served(&before);
            change_resources();
        }
        helm(&["uninstall", "metallb"]);
    }
}

mod from_0_12 {
    use super::*;

    /// Needs the programs of MetalLB 0.12.1 in the folder that METALLB names.
    #[test]
    #[ignore = "needs the lab and METALLB: tests/run all"]
    fn upgrade_from_metallb_and_back_keeps_addresses() {
        let folder =
            std::env::var("METALLB").expect("METALLB: a folder with controller and speaker");
        load_programs(&folder, "docker.io/metallb", "v0.12.1");
        fresh();
        run_one_controller();
        use_options_of_0_12();
        set_images("docker.io/metallb", "v0.12.1");
        wait_for_rollout();
        let before = assign_addresses(20);
        assert_explained_unchanged(&before);
        for (registry, version) in [
            ("ghcr.io/ferrolb", "v0.1.0"),
            ("docker.io/metallb", "v0.12.1"),
        ] {
            set_images(registry, version);
            wait_for_rollout();
            assert_served(&before);
        }
    }

    /// Also passes with a controller of FerroLB from before it used a Lease.
    #[test]
    #[ignore = "needs the lab and METALLB: tests/run all"]
    fn upgrade_from_metallb_gives_no_address_twice() {
        const SERVICES: usize = 200;
        let folder =
            std::env::var("METALLB").expect("METALLB: a folder with controller and speaker");
        load_programs(&folder, "docker.io/metallb", "v0.12.1");
        fresh();
        use_options_of_0_12();
        run_one_controller();
        let set_image = |registry: &str| {
            let image = format!("controller={registry}/controller:v0.12.1");
            let set = ["set", "image", "deployment/controller", &image];
            kubectl(&[&set[..], &["-n", "metallb-system"]].concat());
        };
        set_image("docker.io/metallb");
        wait_for_rollout();
        apply(&config_map(
            "address-pools:\n- {name: lan, protocol: layer2, auto-assign: false, addresses: [172.30.0.128/32]}\n- {name: many, protocol: layer2, addresses: [10.99.0.1-10.99.0.200]}\n",
        ));
        let services = (0..SERVICES).map(|number| service(&format!("m{number}")));
        let services = services.collect::<String>();
        std::thread::scope(|scope| {
            scope.spawn(|| apply(&services));
            wait_for("some have an address", LATER, || {
                (!ingress("default", "m9").is_empty()).then_some(())
            });
            set_image("quay.io/metallb");
            wait_for_rollout();
        });
        let updated = Instant::now();
        wait_for("each has an address of its own", SOON, || {
            let all: BTreeSet<String> = addresses().into_iter().flatten().collect();
            (all.len() == SERVICES + 1).then_some(())
        });
        eprintln!("{:.1?} after the update", updated.elapsed());
        assert!(addresses().iter().all(|one| one.len() == 1));
    }
}
