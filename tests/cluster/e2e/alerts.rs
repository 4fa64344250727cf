//! Prometheus scrapes a release of the chart, and evaluates the chart's and the manifest's alerts, with their real delays.
//!
//! The test takes the place of the Prometheus operator: it lists the pods as targets, with the labels that a PodMonitor gives them.

#![expect(clippy::print_stdout, reason = "the course of the test is of interest")]

use std::collections::BTreeSet;
use std::fs;
use std::process::{Child, Command};
use std::time::Duration;

use serde::Deserialize as _;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::problems::assert_status;
use super::{LATER, apply_file, get, kubectl, lab, lab_command, stack, wait_for};
use crate::lab::FERROLB;

const LISTEN: &str = "127.0.0.1:19090";
const NAMESPACE: &str = "--namespace=metallb-system";
const SPEAKERS: &str = "daemonset/metallb-speaker";
const CONTROLLERS: &str = "deployment/metallb-controller";

struct Prometheus {
    process: Child,
    folder: TempDir,
}

/// The rule group among Kubernetes objects, with the label `source` on each alert.
fn rule_group(source: &str, objects: &str) -> Value {
    let mut object = serde_yaml::Deserializer::from_str(objects)
        .map(|document| Value::deserialize(document).unwrap())
        .find(|object| object["kind"] == "PrometheusRule")
        .unwrap();
    let mut group = object["spec"]["groups"][0].take();
    for rule in group["rules"].as_array_mut().unwrap() {
        rule["labels"]["source"] = json!(source);
    }
    group
}

impl Prometheus {
    fn start(groups: &[Value]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let config = json!({
            "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
            "rule_files": ["rules.yml"],
            "scrape_configs": [{"job_name": "pods", "file_sd_configs": [{"files": ["targets.json"]}]}],
        });
        for (name, content) in [
            ("prometheus.yml", config),
            ("rules.yml", json!({"groups": groups})),
        ] {
            fs::write(folder.path().join(name), content.to_string()).unwrap();
        }
        let process = Command::new("prometheus")
            .args([
                "--config.file=prometheus.yml",
                "--storage.tsdb.path=data",
                "--log.level=error",
            ])
            .args(["--web.listen-address", LISTEN])
            .current_dir(&folder)
            .spawn()
            .unwrap();
        Self { process, folder }
    }

    fn update_targets(&self) {
        let target = |pod: &Value| {
            let container = pod["spec"]["containers"][0]["name"].as_str()?;
            Some(json!({
                "targets": [format!("{}:7472", pod["status"]["podIP"].as_str()?)],
                "labels": {
                    "job": format!("metallb-system/metallb-{container}"),
                    "namespace": "metallb-system",
                    "pod": pod["metadata"]["name"],
                    "container": container,
                },
            }))
        };
        let pods = get(&["pods", "-n", "metallb-system"]);
        let targets: Value = pods["items"]
            .as_array()
            .unwrap()
            .iter()
            .filter_map(target)
            .collect();
        let [new, path] = ["new", "targets.json"].map(|name| self.folder.path().join(name));
        fs::write(&new, targets.to_string()).unwrap();
        fs::rename(new, path).unwrap();
    }

    /// The series of a query's result, or `None` while Prometheus starts. Also keeps the targets up to date.
    fn query(&self, expression: &str) -> Option<Vec<Value>> {
        self.update_targets();
        // Polling more often would only load the machine.
        std::thread::sleep(Duration::from_secs(1));
        let (url, query) = (
            format!("http://{LISTEN}/api/v1/query"),
            format!("query={expression}"),
        );
        let reply = lab::try_run(
            "curl",
            &["-sf", "--noproxy", "*", "--data-urlencode", &query, &url],
        )
        .ok()?;
        let reply: Value = serde_json::from_str(&reply).unwrap();
        reply["data"]["result"].as_array().cloned()
    }

    /// Waits until both sets of rules fire exactly these alerts.
    fn wait_for_alerts(&self, names: &[&str]) {
        let expected: BTreeSet<[&str; 2]> = names
            .iter()
            .flat_map(|name| [["chart", name], ["manifest", name]])
            .collect();
        wait_for(&format!("the alerts are {names:?}"), 3 * LATER, || {
            let series = self.query("ALERTS{alertstate='firing', alertname!='FerroLBProblem'}")?;
            let firing: BTreeSet<[&str; 2]> = series
                .iter()
                .map(|alert| {
                    ["source", "alertname"].map(|label| alert["metric"][label].as_str().unwrap())
                })
                .collect();
            (firing == expected).then_some(())
        });
        println!("firing: {names:?}");
    }

    /// Waits until the rollouts are complete, all pods are scraped, and no alert is even pending.
    fn wait_until_quiet(&self) {
        for workload in [SPEAKERS, CONTROLLERS] {
            wait_for("the rollout is complete", 3 * LATER, || {
                self.query("up")?;
                lab::try_run(
                    "kubectl",
                    &["rollout", "status", NAMESPACE, workload, "--timeout=3s"],
                )
                .ok()
            });
        }
        let quiet = format!(
            "sum(up) == {} unless count(ALERTS)",
            stack::nodes().count() + 2
        );
        wait_for("no alert is pending", LATER, || self.query(&quiet)?.pop());
        println!("no alert is firing or pending");
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Adds (`-I`) or deletes (`-D`) a firewall rule between the pod network and the API server. The metrics stay readable.
fn change_firewall(action: &str) {
    for node in stack::nodes() {
        lab_command(
            "sh",
            &[
                &node.to_string(),
                "iptables",
                action,
                "FORWARD",
                "-p",
                "tcp",
                "--dport",
                "6443",
                "-j",
                "DROP",
            ],
        );
    }
}

fn helm(command: &str, options: &[&str]) -> String {
    let release = [command, "metallb", "charts/ferrolb", NAMESPACE];
    lab::run("helm", &[&release, options].concat())
}

/// Installs the chart in place of an earlier test's release, with the tutorial's Service.
fn install_chart(pool: &str) {
    let uninstall = [
        "uninstall",
        "metallb",
        NAMESPACE,
        "--ignore-not-found",
        "--wait",
    ];
    lab::run("helm", &uninstall);
    let config =
        json!({"address-pools": [{"name": "lan", "protocol": "layer2", "addresses": [pool]}]});
    let config = format!("--set-json=configInline={config}");
    helm("install", &["--create-namespace", "--wait", &config]);
    apply_file("manifests/tutorial-2.yaml");
    lab::run(FERROLB, &["status", "--wait"]);
}

#[test]
#[ignore = "needs a lab of its own, helm and prometheus: tests/run cluster alerts"]
fn alerts_fire_for_their_faults_and_clear_after_the_repair() {
    install_chart("172.30.0.128/26");
    let monitoring = "prometheus.prometheusRule.enabled=true,prometheus.podMonitor.enabled=true,prometheus.rbacPrometheus=false";
    let prometheus = Prometheus::start(&[
        rule_group("chart", &helm("template", &["--set", monitoring])),
        rule_group(
            "manifest",
            include_str!("../../../manifests/prometheus-operator.yaml"),
        ),
    ]);
    prometheus.wait_until_quiet();

    kubectl(&["rollout", "restart", NAMESPACE, SPEAKERS, CONTROLLERS]);
    prometheus.wait_until_quiet();
    assert_eq!(
        prometheus.query("count_over_time(ALERTS{alertstate='firing'}[1h])"),
        Some(Vec::new())
    );

    // The rollout stops at the first speaker that crashes.
    let crash = r#"[{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": "--unknown"}]"#;
    kubectl(&["patch", NAMESPACE, SPEAKERS, "--type=json", "-p", crash]);
    change_firewall("-I");
    prometheus.wait_for_alerts(&["FerroLBSpeakerDown", "FerroLBNoController"]);
    assert_status("no-controller");

    change_firewall("-D");
    kubectl(&[
        "delete",
        "pods",
        NAMESPACE,
        "-l",
        "app.kubernetes.io/component=speaker",
    ]);
    prometheus.wait_for_alerts(&["FerroLBSpeakerDown", "FerroLBNoSpeaker"]);

    kubectl(&["rollout", "undo", NAMESPACE, SPEAKERS]);
    prometheus.wait_until_quiet();
    lab::run(FERROLB, &["status", "--wait"]);
}

/// The pod that holds the Lease.
fn leader() -> Option<String> {
    let lease = get(&["lease/ferrolb-controller", NAMESPACE]);
    let (pod, _) = lease["spec"]["holderIdentity"].as_str()?.rsplit_once('_')?;
    Some(pod.to_owned())
}

/// Waits until both controllers are scraped, and an evaluation of the rules after that has fired the alert.
fn wait_for_full_pool(prometheus: &Prometheus, leader: &str) {
    let both_are_scraped = format!(
        "count(metallb_k8s_client_config_loaded_bool{{container='controller'}} == 1) == 2
         and on () metallb_allocator_addresses_in_use_total{{pod='{leader}'}} == 1"
    );
    let scraped = wait_for("both controllers are scraped", LATER, || {
        prometheus.query(&both_are_scraped)?.pop()
    });
    // An evaluation that fails leaves the former sample of the alert in place.
    let fires = format!(
        "timestamp(ALERTS{{alertstate='firing', pool='lan'}}) > {}",
        scraped["value"][0]
    );
    wait_for("the alert fires", LATER, || prometheus.query(&fires)?.pop());
    let size = prometheus.query("sum(metallb_allocator_addresses_total)");
    assert_eq!(size.unwrap()[0]["value"][1], "1");
    println!("the alert fires with the leader {leader}");
}

#[test]
#[ignore = "needs a lab of its own, helm and prometheus: tests/run cluster alerts"]
fn rule_for_metallb_fires_for_a_full_pool_with_each_leader() {
    install_chart("172.30.0.128/32");
    let rule = json!({
        "alert": "MetalLBAddressPoolExhausted", "for": "10s",
        "expr": "metallb_allocator_addresses_in_use_total >= on(pool) metallb_allocator_addresses_total",
    });
    let prometheus = Prometheus::start(&[json!({"name": "own", "rules": [rule]})]);
    let first = wait_for("a controller leads", LATER, leader);
    wait_for_full_pool(&prometheus, &first);

    kubectl(&["delete", "pod", NAMESPACE, &first]);
    let second = wait_for("the standby leads", LATER, || {
        leader().filter(|pod| *pod != first)
    });
    wait_for("the former leader is no longer scraped", LATER, || {
        let query = format!("absent(metallb_k8s_client_config_loaded_bool{{pod='{first}'}})");
        prometheus.query(&query)?.pop()
    });
    wait_for_full_pool(&prometheus, &second);
}
