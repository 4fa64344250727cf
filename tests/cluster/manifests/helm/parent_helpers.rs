//! A parent chart calls the named templates of MetalLB's chart. The expected results are those with MetalLB's chart as the dependency.

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Objects, objects};
use crate::lab::run;
use crate::renamed_chart;

const CALLS: &str = r#"apiVersion: v1
kind: ConfigMap
metadata: {name: results}
data:
  name: {{ include "metallb.name" . | quote }}
  fullname: {{ include "metallb.fullname" . | quote }}
  chart: {{ include "metallb.chart" . | quote }}
  selectorLabels: {{ include "metallb.selectorLabels" . | quote }}
  labels: {{ include "metallb.labels" . | quote }}
"#;

const RESULTS: &str = "ConfigMap results";

/// The chart `network`, with FerroLB's chart as its dependency `metallb`.
struct Parent(TempDir);

impl Parent {
    fn new(app_version: &str, template: &str) -> Self {
        let parent = Self(tempfile::tempdir().unwrap());
        let folder = parent.0.path();
        for name in ["charts", "templates"] {
            std::fs::create_dir(folder.join(name)).unwrap();
        }
        renamed_chart::write(&folder.join("charts/metallb"));
        let chart = json!({
            "apiVersion": "v2", "name": "network", "version": "1.0.0+site", "appVersion": app_version,
            "dependencies": [{"name": "metallb"}],
        });
        std::fs::write(folder.join("Chart.yaml"), chart.to_string()).unwrap();
        std::fs::write(folder.join("templates/own.yaml"), template).unwrap();
        parent
    }

    fn render(&self, release: &str, values: &str) -> Objects {
        let folder = self.0.path().to_str().unwrap();
        objects(&run(
            "helm",
            &["template", release, folder, "--set", values],
        ))
    }

    fn results(&self, release: &str, values: &str) -> Value {
        self.render(release, values)[RESULTS]["data"].clone()
    }
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn names_come_from_the_parent_and_its_values() {
    let parent = Parent::new("", CALLS);
    // Kubernetes allows 63 characters, of which the last must not be a hyphen.
    let longest = "n".repeat(62);
    let too_long = format!("nameOverride={longest}-x,fullnameOverride={longest}-x");
    for (release, values, expected) in [
        ("infra", "", ["network", "infra-network"]),
        ("my-network", "", ["network", "my-network"]),
        ("infra", "nameOverride=lb", ["lb", "infra-lb"]),
        ("infra", "fullnameOverride=lb", ["network", "lb"]),
        (
            "infra",
            "metallb.nameOverride=lb",
            ["network", "infra-network"],
        ),
        ("infra", &too_long, [&longest, &longest]),
    ] {
        let results = parent.results(release, values);
        assert_eq!(
            [&results["name"], &results["fullname"]],
            expected,
            "{release} {values}"
        );
    }
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn labels_have_a_version_only_if_the_parent_has_one() {
    let chart = "network-1.0.0_site";
    let selector = "app.kubernetes.io/name: network\napp.kubernetes.io/instance: infra";
    for (app_version, label) in [("", ""), ("2.0", "app.kubernetes.io/version: \"2.0\"\n")] {
        let results = Parent::new(app_version, CALLS).results("infra", "");
        assert_eq!(results["chart"], chart);
        assert_eq!(results["selectorLabels"], selector);
        assert_eq!(
            results["labels"],
            format!(
                "helm.sh/chart: {chart}\n{selector}\n{label}app.kubernetes.io/managed-by: Helm"
            )
        );
    }
}

/// `helm create metallb` writes definitions with these names.
#[test]
#[ignore = "needs helm: tests/run release"]
fn own_definitions_of_the_parent_win_and_change_no_object_of_ferrolb() {
    let names = ["name", "fullname", "chart", "labels", "selectorLabels"];
    let definitions =
        names.map(|name| format!(r#"{{{{ define "metallb.{name}" }}}}own{{{{ end }}}}"#));
    let mut rendered = Parent::new("", &(definitions.concat() + CALLS)).render("infra", "");
    let results = rendered.remove(RESULTS).unwrap();
    assert_eq!(names.map(|name| &results["data"][name]), ["own"; 5]);
    assert_eq!(rendered, Parent::new("", "").render("infra", ""));
}
