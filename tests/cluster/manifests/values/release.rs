//! Installs a chart with the real Helm, and adds what the kubelet and the controller would: Ready pods, and a Service with an IP.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::helm::{Objects, objects};
use crate::lab::{self, FERROLB, apply, get, kubectl};
use crate::manual::{paste, run_commands};

pub(super) const NODE: &str = "n1";

const NAMESPACE: &str = "metallb-system";

/// The release `metallb`, with its chart in the folder.
pub(super) struct Release(TempDir);

impl Release {
    /// `make_chart` has the commands that make the folder `chart` from FerroLB's chart in `$CHART`.
    pub(super) fn install(make_chart: &str, values: &str) -> Self {
        let release = Self(tempfile::tempdir().unwrap());
        release.write(values);
        apply(&format!(
            "apiVersion: v1\nkind: Namespace\nmetadata: {{name: {NAMESPACE}}}"
        ));
        let chart = lab::root().join("charts/ferrolb");
        run_commands(
            release.0.path(),
            &format!(
                "CHART='{}'\n{make_chart}
                helm uninstall --ignore-not-found -n {NAMESPACE} metallb
                kubectl delete -n {NAMESPACE} pods --all --force
                helm install -n {NAMESPACE} metallb ./chart -f values.yaml",
                chart.display()
            ),
        );
        add_node();
        add_pod("deployment/metallb-controller");
        add_pod("daemonset/metallb-speaker");
        add_service();
        release
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Returns the path of the file.
    fn write(&self, values: &str) -> String {
        let path = self.path("values.yaml");
        std::fs::write(&path, values).unwrap();
        path
    }

    /// Pastes commands of the manual into the folder. Without nodes, Helm has no rollout to wait for.
    pub(super) fn paste(&self, commands: &str) -> Result<String, String> {
        let helm = r#"helm() { command helm "${@/#--wait/--wait=false}"; }"#;
        let version = ferrolb::VERSION;
        let script = format!("set +e; VERSION={version}; {helm}\n{commands}");
        paste(self.0.path(), &script)
    }

    /// Installs the chart a second time, in the same namespace.
    pub(super) fn install_beside(&self, name: &'static str, values: &str) -> SecondRelease {
        let (chart, file) = (self.path("chart"), self.write(values));
        lab::run(
            "helm",
            &["install", "-n", NAMESPACE, name, &chart, "-f", &file],
        );
        add_pod(&format!("deployment/{name}-metallb-controller"));
        add_pod(&format!("daemonset/{name}-metallb-speaker"));
        SecondRelease(name)
    }

    /// Replaces the chart's own `values.yaml`.
    pub(super) fn replace_defaults(&self, values: &str) {
        std::fs::write(self.path("chart/values.yaml"), values).unwrap();
    }

    pub(super) fn render(&self, values: &str) -> Objects {
        self.try_render(values).unwrap()
    }

    pub(super) fn try_render(&self, values: &str) -> Result<Objects, String> {
        let (chart, file) = (self.path("chart"), self.write(values));
        let args = ["template", "-n", NAMESPACE, "metallb", &chart, "-f", &file];
        lab::try_run("helm", &args).map(|text| objects(&text))
    }

    /// The object as Kustomize builds it.
    pub(super) fn kustomize(&self, object: &str) -> Value {
        self.write(object);
        std::fs::write(self.path("kustomization.yaml"), "resources: [values.yaml]").unwrap();
        serde_yaml::from_str(&kubectl(&["kustomize", &self.path("")])).unwrap()
    }

    /// Whether `plan` and `preflight` succeed.
    pub(super) fn approvals(&self, values: &str) -> [bool; 2] {
        self.write(values);
        self.approvals_of("values.yaml")
    }

    /// Like [`Release::approvals`], for a file in the folder.
    pub(super) fn approvals_of(&self, name: &str) -> [bool; 2] {
        let file = self.path(name);
        [&["plan", &file][..], &["preflight", "--values", &file]]
            .map(|args| lab::try_run(FERROLB, args).is_ok())
    }

    pub(super) fn passes_plan(&self, values: &str, option: &str) -> bool {
        lab::try_run(FERROLB, &["plan", option, &self.write(values)]).is_ok()
    }
}

/// Uninstalls the release of this name when it is dropped.
pub(super) struct SecondRelease(&'static str);

impl Drop for SecondRelease {
    fn drop(&mut self) {
        let _ = lab::try_run("helm", &["uninstall", "-n", NAMESPACE, self.0]);
    }
}

fn set_status(object: &[&str], status: &Value) {
    let patch = json!({"status": status}).to_string();
    kubectl(&[&["patch", "--subresource=status", "-p", &patch], object].concat());
}

fn ready() -> Value {
    json!([{"type": "Ready", "status": "True"}])
}

fn add_node() {
    let labels = json!({"kubernetes.io/os": "linux", "name": NODE});
    apply(
        &json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": NODE, "labels": labels}})
            .to_string(),
    );
    let info = json!({"kernelVersion": "6.1.0", "architecture": "amd64"});
    set_status(
        &["node", NODE],
        &json!({"conditions": ready(), "nodeInfo": info}),
    );
}

fn add_pod(workload: &str) {
    let mut owner = get(&["-n", NAMESPACE, workload]);
    let name = format!("{}-a", owner["metadata"]["name"].as_str().unwrap());
    let mut pod = owner["spec"]["template"].take();
    (pod["apiVersion"], pod["kind"]) = (json!("v1"), json!("Pod"));
    (pod["metadata"]["namespace"], pod["metadata"]["name"]) = (json!(NAMESPACE), json!(name));
    pod["spec"]["nodeName"] = json!(NODE);
    apply(&pod.to_string());
    set_status(
        &["-n", NAMESPACE, "pod", &name],
        &json!({"phase": "Running", "conditions": ready()}),
    );
}

fn add_service() {
    apply(&format!(
        "apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{type: LoadBalancer, ports: [{{port: 80}}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: web, labels: {{kubernetes.io/service-name: web}}}}
addressType: IPv4
ports: [{{port: 80}}]
endpoints: [{{addresses: [10.244.0.2], nodeName: {NODE}, conditions: {{ready: true}}}}]"
    ));
    set_status(
        &["service", "web"],
        &json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}),
    );
}
