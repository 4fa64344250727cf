//! The manual's recipes for Argo CD, whose servers and registry `lab/argocd` has started.

mod folder;
mod takeover;

use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::lab::{self, FERROLB};
use crate::manual::{Section, run_commands};
use crate::{
    ADDRESS, LATER, apply, apply_file, apply_resources, curl, get, kubectl, renamed_chart, wait_for,
};

const APPLICATION: [&str; 2] = ["--namespace=argocd", "application/metallb"];

const GUIDE: &str = "docs/replace-with-other-tools.md";

fn recipe() -> Section {
    Section::of("docs/helm.md", "Argo CD and Flux")
}

/// Runs commands with the lab's registry in place of the manual's.
fn run_with_registry(commands: &str) {
    let folder = tempfile::tempdir().unwrap();
    let commands = commands.replace("registry.example.com", "localhost:5000");
    let certificate = lab::run_dir().join("registry/tls.crt");
    let variables = format!(
        "export SSL_CERT_FILE={} VERSION={}",
        certificate.display(),
        ferrolb::VERSION
    );
    run_commands(folder.path(), &format!("{variables}\n{commands}"));
}

fn push_chart() {
    let chart = lab::root().join("charts/ferrolb");
    let package = format!("helm package {}", chart.display());
    run_with_registry(&format!("{package}\n{}", recipe().commands("helm push")));
}

/// The manual's Application.
fn application() -> Value {
    let text = recipe().blocks("yaml")[0]
        .replace("registry.example.com", "localhost:5000")
        .replace("VERSION", ferrolb::VERSION);
    serde_yaml::from_str(&text).unwrap()
}

fn status() -> Value {
    get(&APPLICATION)["status"].take()
}

/// Deletes what an earlier Application has installed, and creates the namespace as the manual does.
fn start_anew() {
    let script = "kubectl delete --ignore-not-found -n argocd application/metallb
kubectl delete --ignore-not-found service/nginx namespace/metallb-system
kinds=crd,clusterroles,clusterrolebindings,validatingwebhookconfigurations,validatingadmissionpolicies,validatingadmissionpolicybindings
kubectl get $kinds -o name | grep -e metallb -e ferrolb | xargs -r kubectl delete";
    let install = Section::of("docs/helm.md", "Install the chart").commands("kubectl create");
    let (namespace, _) = install.split_once("helm install").unwrap();
    run_commands(&lab::root(), &format!("{script}\n{namespace}"));
}

/// Applies an Application, and waits until Argo CD has synced its chart.
fn deploy(application: &Value) {
    apply(&application.to_string());
    let version = &application["spec"]["source"]["targetRevision"];
    let has_synced = || {
        let operation = status()["operationState"].take();
        let is_done = operation["phase"] == "Succeeded";
        (is_done && operation["syncResult"]["revision"] == *version).then_some(())
    };
    lab::wait_or_show("Argo CD has synced", 2 * LATER, has_synced, || {
        format!("{:#}", status())
    });
}

/// Makes Argo CD compare the chart with the cluster again, and returns the objects that differ.
fn objects_out_of_sync() -> Vec<String> {
    let refresh = ["annotate", "--overwrite", "argocd.argoproj.io/refresh=hard"];
    kubectl(&[&refresh[..2], &APPLICATION, &refresh[2..]].concat());
    wait_for("Argo CD has refreshed", LATER, || {
        let annotations = get(&APPLICATION)["metadata"]["annotations"].take();
        annotations["argocd.argoproj.io/refresh"]
            .is_null()
            .then_some(())
    });
    let status = status();
    let objects = status["resources"].as_array().unwrap().iter();
    objects
        .filter(|object| object["status"] != "Synced")
        .map(|object| format!("{} {}", object["kind"], object["name"]))
        .collect()
}

/// Gives FerroLB work, so that controller and speakers write their objects. None of that may look like drift.
fn assert_serves_and_stays_synced() {
    kubectl(&[
        "rollout",
        "status",
        "-n",
        "metallb-system",
        "deployments,daemonsets",
        "--timeout=180s",
    ]);
    apply_resources(
        "apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan}
spec: {addresses: [172.30.0.128/26]}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan}
",
    );
    apply_file("manifests/tutorial-2.yaml");
    wait_for("the client is served", LATER, || curl(ADDRESS));
    let output = lab::run(FERROLB, &["status", "--wait"]);
    assert!(output.ends_with("OK\n"), "{output}");
    // The leader checks its Secret every 10 s.
    thread::sleep(Duration::from_secs(15));
    assert_eq!(objects_out_of_sync(), [""; 0]);
    assert_eq!(status()["sync"]["status"], "Synced");
}

#[test]
#[ignore = "needs the lab and Argo CD: tests/run recipes argocd"]
fn chart_becomes_and_stays_synced() {
    push_chart();
    for options in [json!([]), json!(["ServerSideApply=true"])] {
        println!("== a new installation, with the options {options}");
        start_anew();
        let mut application = application();
        application["spec"]["syncPolicy"]["syncOptions"] = options;
        deploy(&application);
        assert_serves_and_stays_synced();
    }
}

/// Pushes the chart in the folder METALLB_NATIVE, and returns its version.
fn push_metallb_chart() -> Value {
    let folder = std::env::var("METALLB_NATIVE").expect("METALLB_NATIVE: a folder with `chart`");
    run_with_registry(&format!(
        "helm package {folder}/chart && helm push metallb-*.tgz oci://registry.example.com/team"
    ));
    let chart = std::fs::read_to_string(format!("{folder}/chart/Chart.yaml")).unwrap();
    serde_yaml::from_str::<Value>(&chart).unwrap()["version"].take()
}

fn push_renamed_chart() {
    let folder = tempfile::tempdir().unwrap();
    let chart = folder.path().join("metallb");
    renamed_chart::write(&chart);
    let push = Section::of(GUIDE, "Keep the chart's name").commands("helm push");
    run_with_registry(&format!("helm package {}\n{push}", chart.display()));
}

/// The lab lacks the images of this MetalLB, so the test does what its controller does when it starts.
fn write_ca_bundle() {
    let certificate = lab::run_dir().join("registry/tls.crt");
    let bundle = lab::run("base64", &["-w0", certificate.to_str().unwrap()]);
    let patch =
        json!({"spec": {"conversion": {"webhook": {"clientConfig": {"caBundle": bundle}}}}});
    let options = [
        "--field-manager=MetalLB",
        "--type=merge",
        "-p",
        &patch.to_string(),
    ];
    kubectl(&[&["patch", "crd/bgppeers.metallb.io"], &options[..]].concat());
}

mod needs_metallb_chart {
    use super::*;

    #[test]
    #[ignore = "needs the lab, Argo CD and METALLB_NATIVE: tests/run recipes argocd"]
    fn replaces_a_managed_metallb_in_each_setup() {
        push_renamed_chart();
        let metallb_version = push_metallb_chart();
        // MetalLB's users recommend this to each other, because its controller changes the CRD.
        let ca_bundle = json!([{
            "group": "apiextensions.k8s.io",
            "kind": "CustomResourceDefinition",
            "jsonPointers": ["/spec/conversion/webhook/clientConfig/caBundle"],
        }]);
        for (has_pruning, options, ignored) in [
            (false, json!([]), json!([])),
            (true, json!([]), json!([])),
            (true, json!(["ServerSideApply=true"]), json!([])),
            (true, json!(["RespectIgnoreDifferences=true"]), ca_bundle),
        ] {
            println!(
                "== from MetalLB {metallb_version}, with prune: {has_pruning} and the options {options}"
            );
            start_anew();
            let mut ours = application();
            ours["spec"]["syncPolicy"] =
                json!({"automated": {"prune": true}, "syncOptions": options});
            ours["spec"]["ignoreDifferences"] = ignored;
            ours["spec"]["source"]["chart"] = json!("metallb");
            let mut theirs = ours.clone();
            theirs["spec"]["syncPolicy"]["automated"]["prune"] = json!(has_pruning);
            theirs["spec"]["source"]["targetRevision"] = metallb_version.clone();
            deploy(&theirs);
            write_ca_bundle();

            let patch = Section::of(GUIDE, "2. Turn off").commands("kubectl patch");
            run_commands(&lab::root(), &patch);
            // Argo CD computes its patches from a cache of the cluster's objects.
            objects_out_of_sync();
            deploy(&ours);
            assert_serves_and_stays_synced();
        }
    }
}
