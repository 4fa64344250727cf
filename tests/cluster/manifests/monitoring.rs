//! The alerts and the dashboard, read by Prometheus' own tool.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::lab::root;

fn file(name: &str) -> String {
    fs::read_to_string(root().join("manifests").join(name)).unwrap()
}

fn run(program: &str, arguments: &[&str], folder: &Path) -> String {
    let mut command = Command::new(program);
    let output = command.args(arguments).current_dir(folder).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn promtool(arguments: &[&str], files: &[(&str, &Value)]) {
    let folder = tempfile::tempdir().unwrap();
    for (name, content) in files {
        // JSON is YAML.
        fs::write(folder.path().join(name), content.to_string()).unwrap();
    }
    run("promtool", arguments, folder.path());
}

/// The rules among Kubernetes objects.
fn alerts(documents: &str) -> Value {
    let mut documents = serde_yaml::Deserializer::from_str(documents)
        .map(|document| Value::deserialize(document).unwrap());
    let rules = documents.find(|document| document["kind"] == "PrometheusRule");
    rules.unwrap()["spec"].clone()
}

fn annotations(summary: &str, description: &str) -> Value {
    json!({"summary": summary, "description": description, "message": description})
}

/// The chart's rules with these further options of Helm.
fn rules_of_chart(options: &[&str]) -> Vec<Value> {
    let values = "--set=prometheus.prometheusRule.enabled=true,prometheus.rbacPrometheus=false";
    let arguments = [&["template", "metallb", "charts/ferrolb", values], options].concat();
    rules(&run("helm", &arguments, &root()))
}

fn rules(documents: &str) -> Vec<Value> {
    alerts(documents)["groups"][0]["rules"]
        .as_array()
        .unwrap()
        .clone()
}

#[test]
#[ignore = "needs promtool: run by tests/run release"]
fn alert_names_the_problem_when_it_lasts() {
    let problem =
        r#"ferrolb_problem{code="no-endpoint",object="Service default/web",pod="speaker-1"}"#;
    let expected = json!([{
        "exp_labels": {"severity": "warning", "code": "no-endpoint", "object": "Service default/web"},
        "exp_annotations": annotations("The load balancer reports no-endpoint", "Service default/web: no-endpoint, see ferrolb status"),
    }]);
    let test = json!({
        "rule_files": ["alerts.yaml"],
        "tests": [{
            "interval": "1m",
            "input_series": [{"series": problem, "values": "1x10"}],
            "alert_rule_test": [
                {"eval_time": "4m", "alertname": "FerroLBProblem"},
                {"eval_time": "6m", "alertname": "FerroLBProblem", "exp_alerts": expected},
            ],
        }],
    });
    let alerts = alerts(&file("prometheus-operator.yaml"));
    let files = [("alerts.yaml", &alerts), ("test.yaml", &test)];
    promtool(&["test", "rules", "test.yaml"], &files);
}

#[test]
#[ignore = "needs promtool: run by tests/run release"]
fn missing_speakers_are_no_alert_with_controller_only() {
    let alert = json!([{
        "exp_labels": {"severity": "critical"},
        "exp_annotations": annotations("No speaker is up", "no speaker can be scraped, so load balancer IPs may be unreachable, see ferrolb status"),
    }]);
    let tests = [("0x10", alert), ("1x10", json!([]))].map(|(values, expected)| {
        let series = r#"ferrolb_controller_only{job="metallb-system/metallb-controller"}"#;
        json!({
            "interval": "1m",
            "input_series": [{"series": series, "values": values}],
            "alert_rule_test": [{"eval_time": "6m", "alertname": "FerroLBNoSpeaker", "exp_alerts": expected}],
        })
    });
    let test = json!({"rule_files": ["alerts.yaml"], "tests": tests});
    let alerts = alerts(&file("prometheus-operator.yaml"));
    let files = [("alerts.yaml", &alerts), ("test.yaml", &test)];
    promtool(&["test", "rules", "test.yaml"], &files);
}

/// Two controllers export the pools, and the former leader has outdated figures. All addresses of `excluded` are in use.
fn reports_only_the_full_pool(alerts: &Value, excluded: Option<&str>) {
    let mut series = Vec::new();
    let pools = [("full", "4x5"), ("free", "1x5")];
    for (pool, used) in pools.into_iter().chain(excluded.map(|pool| (pool, "4x5"))) {
        for (pod, used) in [("leader", used), ("former-leader", "0x5")] {
            for (metric, values) in [("total", "4x5"), ("in_use_total", used)] {
                let metric = format!("metallb_allocator_addresses_{metric}");
                let name = format!("{metric}{{namespace='lb', pod='{pod}', pool='{pool}'}}");
                series.push(json!({"series": name, "values": values}));
            }
        }
    }
    let expected = [
        (
            "MetalLBAddressPoolExhausted",
            "alert",
            annotations("Address pool exhausted", "address pool full is exhausted"),
        ),
        (
            "MetalLBAddressPoolUsage85Percent",
            "warning",
            annotations(
                "Address pool nearly exhausted",
                "100 percent of address pool full are in use",
            ),
        ),
    ];
    let expected = expected.map(|(name, severity, annotations)| {
        let labels = json!({"namespace": "lb", "pool": "full", "severity": severity});
        let alert = json!({"exp_labels": labels, "exp_annotations": annotations});
        json!({"eval_time": "2m", "alertname": name, "exp_alerts": [alert]})
    });
    let test = json!({
        "rule_files": ["alerts.yaml"],
        "tests": [{"interval": "1m", "input_series": series, "alert_rule_test": expected}],
    });
    let files = [("alerts.yaml", alerts), ("test.yaml", &test)];
    promtool(&["test", "rules", "test.yaml"], &files);
}

#[test]
#[ignore = "needs promtool: run by tests/run release"]
fn alerts_report_full_pools_of_two_controllers() {
    reports_only_the_full_pool(&alerts(&file("prometheus-operator.yaml")), None);
}

mod needs_helm {
    use super::*;

    #[test]
    #[ignore = "needs helm: run by tests/run release"]
    fn chart_and_manifest_differ_only_in_their_selectors() {
        let selector = regex::Regex::new(r"\{.*?\}").unwrap();
        let without_selectors = |mut rules: Vec<Value>| {
            for rule in &mut rules {
                rule["expr"] = json!(selector.replace_all(rule["expr"].as_str().unwrap(), ""));
            }
            rules
        };
        assert_eq!(
            without_selectors(rules_of_chart(&[
                "--set=prometheus.podMonitor.enabled=true"
            ])),
            without_selectors(rules(&file("prometheus-operator.yaml")))
        );
    }

    #[test]
    #[ignore = "needs helm: run by tests/run release"]
    fn chart_does_not_miss_pods_that_it_does_not_monitor() {
        for values in [
            "prometheus.scrapeAnnotations=true",
            "prometheus.podMonitor.enabled=true,speaker.enabled=false,controller.enabled=false",
        ] {
            let rules = json!(rules_of_chart(&["--set", values])).to_string();
            assert!(!rules.contains("absent("), "{rules}");
        }
    }

    #[test]
    #[ignore = "needs helm: run by tests/run release"]
    fn documented_values_restore_the_severities_of_later_charts() {
        let page = include_str!("../../../docs/replace-later-metallb.md");
        let (_, values) = page.split_once("# values.yaml\n").unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, values.split_once("```").unwrap().0).unwrap();
        let defaults = json!(rules_of_chart(&[])).to_string();
        assert_eq!(defaults.matches(r#""severity":"alert""#).count(), 3);
        assert_eq!(
            json!(rules_of_chart(&["-f", file.path().to_str().unwrap()])).to_string(),
            defaults.replace(r#""severity":"alert""#, r#""severity":"critical""#)
        );
    }

    #[test]
    #[ignore = "needs promtool and helm: run by tests/run release"]
    fn alerts_of_the_chart_ignore_excluded_pools() {
        let rule = "prometheus.prometheusRule";
        let exclude = |alert| format!(r"--set={rule}.{alert}.excludePools=a: .* #\\d");
        let arguments = [
            "template",
            "charts/ferrolb",
            "--show-only=templates/prometheus.yaml",
            &format!("--set={rule}.enabled=true"),
            &exclude("addressPoolExhausted"),
            &exclude("addressPoolUsage"),
        ];
        let objects = run("helm", &arguments, &root());
        reports_only_the_full_pool(&alerts(&objects), Some("a: pool #1"));
    }
}

#[test]
#[ignore = "needs promtool: run by tests/run release"]
fn dashboard_asks_valid_questions_about_metrics_that_exist() {
    let dashboard: Value = serde_json::from_str(&file("grafana-dashboard.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().unwrap());
    let questions: Vec<&str> = targets
        .map(|target| target["expr"].as_str().unwrap())
        .collect();
    assert!(questions.len() >= 6, "{questions:?}");
    let rules = questions
        .iter()
        .zip(0..)
        .map(|(question, number)| json!({"record": format!("panel{number}"), "expr": question}));
    let rules = json!({"groups": [{"name": "dashboard", "rules": rules.collect::<Vec<_>>()}]});
    promtool(&["check", "rules", "rules.yaml"], &[("rules.yaml", &rules)]);
    let source = [
        "src/telemetry/metrics.rs",
        "src/telemetry/metrics/protocols.rs",
        "compat/src/names.rs",
    ];
    let source = source
        .map(|name| fs::read_to_string(root().join(name)).unwrap())
        .concat();
    for question in questions {
        let words =
            question.split(|character: char| !character.is_alphanumeric() && character != '_');
        for name in
            words.filter(|word| word.starts_with("ferrolb_") || word.starts_with("metallb_"))
        {
            // The names of pools' metrics are put together.
            let is_known =
                source.contains(name) || name.starts_with("metallb_allocator_addresses_");
            assert!(is_known, "{name} in {question}");
        }
    }
}

#[test]
#[ignore = "needs promtool: run by tests/run release"]
fn dashboard_shows_the_pods_with_the_labels_that_the_manual_asks_for() {
    let dashboard: Value = serde_json::from_str(&file("grafana-dashboard.json")).unwrap();
    let mut panels = dashboard["panels"].as_array().unwrap().iter();
    let panel = panels.find(|panel| panel["title"] == "Pods up").unwrap();
    let job = "namespace='metallb-system', job='metallb-system/metallb-speaker'";
    let series = [
        (format!("ferrolb_build_info{{{job}, pod='speaker-1'}}"), 1),
        (format!("up{{{job}, pod='speaker-1'}}"), 1),
        (format!("up{{{job}, pod='speaker-2'}}"), 0),
        (
            format!("up{{{job}, pod='speaker-3', container='speaker'}}"),
            1,
        ),
        (
            format!("up{{{job}, pod='speaker-3', container='frr-metrics'}}"),
            0,
        ),
        ("up{namespace='shop', job='web', pod='web-1'}".to_owned(), 1),
    ];
    let series =
        series.map(|(series, value)| json!({"series": series, "values": format!("{value}x5")}));
    let expected = [(1, 1), (2, 0), (3, 1)]
        .map(|(pod, value)| json!({"labels": format!("{{pod='speaker-{pod}'}}"), "value": value}));
    let query =
        json!({"expr": panel["targets"][0]["expr"], "eval_time": "2m", "exp_samples": expected});
    let test =
        json!({"tests": [{"interval": "1m", "input_series": series, "promql_expr_test": [query]}]});
    promtool(&["test", "rules", "test.yaml"], &[("test.yaml", &test)]);
}
