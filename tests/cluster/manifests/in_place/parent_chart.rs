//! Switches a chart that has MetalLB's as a dependency, as `docs/replace-with-other-tools.md` says.

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{delete_workloads, ensure_namespace};
use crate::lab::{self, kubectl};
use crate::manual::{Section, run_commands};
use crate::{old_chart, renamed_chart};

/// Makes the stand-in name its objects as MetalLB's chart does: after the release, and after the chart or its alias.
const DERIVE_NAMES: &str = r"sed -i -E 's#(kubernetes.io/name: )metallb#\1{{ .Chart.Name }}#
    s#(kubernetes.io/instance: )metallb#\1{{ .Release.Name }}#
    s#\b(name: \W?)metallb\b#\1{{ .Release.Name }}-{{ .Chart.Name }}#' old/templates/*";

/// The manual's dependency, and its values for the alias `lb`.
fn recipe() -> [Value; 2] {
    let blocks = Section::of("docs/replace-with-other-tools.md", "A parent chart").blocks("yaml");
    let [chart, values] = [0, 1].map(|index| {
        serde_yaml::from_str::<Value>(&blocks[index].replace("VERSION", ferrolb::VERSION)).unwrap()
    });
    [chart["dependencies"][0].clone(), values["lb"].clone()]
}

/// The release `infra` of a parent chart.
struct Parent {
    folder: TempDir,
    alias: Option<&'static str>,
    /// The UIDs of the ConfigMap and the workloads that MetalLB's chart has created.
    uids: String,
}

impl Parent {
    /// Installs MetalLB's own chart if the folder METALLB has it, and otherwise a stand-in.
    fn with_metallb(alias: Option<&'static str>) -> Self {
        delete_workloads();
        // Helm cannot adopt those that another test has applied with kubectl.
        kubectl(&["delete", "crd", "--all"]);
        ensure_namespace("infra");
        let folder = tempfile::tempdir().unwrap();
        old_chart::write(&folder.path().join("old"), "quay.io/metallb/");
        renamed_chart::write(&folder.path().join("new"));
        let root = lab::root();
        run_commands(
            folder.path(),
            &format!(
                r#"{DERIVE_NAMES}
                if [ -d "$METALLB/chart" ]; then rm -r old && cp -r "$METALLB/chart" old; fi
                cp -rL '{}/charts/ferrolb' .
                mkdir parent
                helm uninstall --ignore-not-found -n infra infra"#,
                root.display()
            ),
        );
        let mut parent = Self {
            folder,
            alias,
            uids: String::new(),
        };
        let metallb = json!({"name": "metallb", "version": "0.12.1"});
        parent.deploy(metallb, "old", json!({}));
        parent.uids = parent.current_uids();
        assert_eq!(parent.uids.split(' ').count(), 3);
        parent
    }

    /// `chart` is the folder that stands in for the repository. The parent's values have `values` and the pools.
    fn deploy(&self, mut dependency: Value, chart: &str, mut values: Value) {
        dependency["repository"] = json!(format!("file://../{chart}"));
        if let Some(alias) = self.alias {
            dependency["alias"] = json!(alias);
        }
        values["psp"] = json!({"create": false});
        values["configInline"] = json!({"address-pools": [{"name": "lan", "protocol": "layer2", "addresses": ["192.0.2.0/28"]}]});
        for (name, content) in [
            (
                "parent/Chart.yaml",
                json!({"apiVersion": "v2", "name": "infra", "version": "1.0.0", "dependencies": [dependency]}),
            ),
            ("parent/values.yaml", json!({self.key(): values})),
        ] {
            std::fs::write(self.folder.path().join(name), content.to_string()).unwrap();
        }
        run_commands(
            self.folder.path(),
            "helm dependency update parent\nhelm upgrade --install -n infra infra parent",
        );
    }

    /// The key of the dependency's values, which is also part of its objects' names.
    fn key(&self) -> &str {
        self.alias.unwrap_or("metallb")
    }

    fn current_uids(&self) -> String {
        let name = format!("infra-{}", self.key());
        kubectl(&[
            "get",
            "--ignore-not-found",
            "--namespace=infra",
            "--output=jsonpath={..metadata.uid}",
            &format!("configmap/{name}"),
            &format!("deployment/{name}-controller"),
            &format!("daemonset/{name}-speaker"),
        ])
    }

    fn assert_updated_in_place(&self, product: &str) {
        assert_eq!(self.current_uids(), self.uids);
        let workloads = ["get", "deployments,daemonsets", "--namespace=infra"];
        let images =
            kubectl(&[&workloads[..], &["-o", "jsonpath={..containers[0].image}"]].concat());
        assert_eq!(
            images.matches(&format!("/{product}/")).count(),
            2,
            "{images}"
        );
    }
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn switch_and_way_back_keep_the_config_map_and_the_workloads() {
    let [dependency, with_alias] = recipe();
    let without_alias = json!({"controller": with_alias["controller"]});
    for (alias, mut values) in [(None, without_alias), (Some("lb"), with_alias)] {
        let parent = Parent::with_metallb(alias);
        parent.deploy(dependency.clone(), "new", values.clone());
        parent.assert_updated_in_place("ferrolb");
        values.as_object_mut().unwrap().remove("controller");
        parent.deploy(dependency.clone(), "new", values);
        parent.assert_updated_in_place("ferrolb");
        let metallb = json!({"name": "metallb", "version": "0.12.1"});
        parent.deploy(metallb, "old", json!({}));
        parent.assert_updated_in_place("metallb");
    }
}

/// The control: each of the manual's two rules is needed.
#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn another_name_or_a_missing_override_deletes_objects() {
    let [dependency, _] = recipe();
    let other_name = json!({"name": "ferrolb", "version": ferrolb::VERSION});
    let parent = Parent::with_metallb(None);
    parent.deploy(other_name, "ferrolb", json!({}));
    assert_eq!(parent.current_uids().split(' ').count(), 2);

    let parent = Parent::with_metallb(Some("lb"));
    parent.deploy(dependency, "new", json!({}));
    assert_eq!(parent.current_uids(), "");
}
