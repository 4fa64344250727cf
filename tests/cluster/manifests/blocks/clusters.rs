//! The kinds of clusters into which an operator may paste a block, and that operator's terminal.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::lab::{self, apply, kubectl};
use crate::manual::{Section, paste};
use crate::{old_chart, renamed_chart};

/// Removes all installations. Without a controller manager, nothing empties a deleted namespace, or lets it go away.
const RESET: &str = r#"
kinds=crd,clusterroles,clusterrolebindings,validatingwebhookconfigurations,validatingadmissionpolicies,validatingadmissionpolicybindings
kubectl get $kinds -o name | grep -e metallb -e ferrolb -e frr-k8s -e calico | xargs -r kubectl delete
kubectl delete -A --all --wait=false deployments,daemonsets,serviceaccounts,secrets
kubectl delete -A --wait=false configmaps,roles,rolebindings --field-selector metadata.namespace!=kube-system,metadata.namespace!=kube-public
if kubectl get namespace metallb-system | grep Terminating; then
  kubectl get namespace metallb-system -o json | jq '.spec.finalizers = []' | kubectl replace --raw /api/v1/namespaces/metallb-system/finalize -f -
fi
for name in metallb-system lb; do echo "{apiVersion: v1, kind: Namespace, metadata: {name: $name}}"; echo ---; done | sed '1i---' | kubectl apply -f -"#;

/// Unless a name says otherwise, an installation is from manifests, and is in `metallb-system`. A release is called `metallb`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cluster {
    Empty,
    MetalLb,
    MetalLbInLb,
    /// MetalLB 0.16, whose readiness probe has the path of FerroLB's.
    MetalLbWithFrrK8s,
    /// A CNI plugin advertises the IPs.
    MetalLbWithoutSpeakersInLb,
    /// After a way back, the release still has a value of FerroLB's chart.
    MetalLbChart,
    MetalLbChartInDefault,
    /// The switch has stalled after the controller.
    HalfSwitched,
    FerroLb,
    FerroLbInLb,
    FerroLbWithFrrK8s,
    FerroLbChart,
    /// The release has FerroLB as a dependency.
    ParentChart,
    FerroLbBesideMetalLbInLb,
    FerroLbBesideMetalLbChart,
    FerroLbChartBesideMetalLbInLb,
    FerroLbChartInLbBesideMetalLb,
    FerroLbChartInLbBesideMetalLbChart,
}

impl Cluster {
    pub(super) const ALL: [Self; 18] = [
        Self::Empty,
        Self::MetalLb,
        Self::MetalLbInLb,
        Self::MetalLbWithFrrK8s,
        Self::MetalLbWithoutSpeakersInLb,
        Self::MetalLbChart,
        Self::MetalLbChartInDefault,
        Self::HalfSwitched,
        Self::FerroLb,
        Self::FerroLbInLb,
        Self::FerroLbWithFrrK8s,
        Self::FerroLbChart,
        Self::ParentChart,
        Self::FerroLbBesideMetalLbInLb,
        Self::FerroLbBesideMetalLbChart,
        Self::FerroLbChartBesideMetalLbInLb,
        Self::FerroLbChartInLbBesideMetalLb,
        Self::FerroLbChartInLbBesideMetalLbChart,
    ];

    /// The commands that install it, in the operator's folder.
    fn installation(self) -> Vec<String> {
        let metallb = || "kubectl apply -f metallb-0.12.yaml".to_owned();
        let ferrolb = || "kubectl apply -f manifests/metallb-native.yaml".to_owned();
        let frr_k8s = || "kubectl apply -f frr-k8s.yaml".to_owned();
        let metallb_in_lb =
            || "sed s/metallb-system/lb/g metallb-0.12.yaml | kubectl apply -f -".to_owned();
        let metallb_chart = |namespace| {
            format!(
                "helm install -n {namespace} metallb ./old-chart --set psp.create=false,deadNodes.enabled=false"
            )
        };
        // Without its priority, the chart does not look for other speakers.
        let ferrolb_chart = |namespace| {
            format!(
                "helm install -n {namespace} metallb ./parent/charts/metallb --set speaker.priorityClassName= -f values.yaml"
            )
        };
        match self {
            Self::Empty => vec![],
            Self::MetalLb => vec![metallb()],
            Self::MetalLbInLb => vec![metallb_in_lb()],
            Self::MetalLbWithFrrK8s => vec![
                "kubectl apply -f metallb-0.16.2/config/manifests".to_owned(),
                frr_k8s(),
            ],
            Self::MetalLbWithoutSpeakersInLb => vec![metallb_in_lb() + " -l component=controller"],
            Self::MetalLbChart => vec![metallb_chart("metallb-system")],
            Self::MetalLbChartInDefault => vec![metallb_chart("default")],
            Self::HalfSwitched => vec![metallb(), ferrolb() + " -l 'component!=speaker'"],
            Self::FerroLb => vec![ferrolb()],
            Self::FerroLbInLb => vec![
                "mkdir adapted; cp -rL manifests adapted; cd adapted; namespace=lb".to_owned(),
                Section::of("docs/replace-metallb.md", "In another namespace")
                    .blocks("sh")
                    .remove(0),
                ferrolb(),
            ],
            Self::FerroLbWithFrrK8s => vec![ferrolb(), frr_k8s()],
            Self::FerroLbChart => vec![ferrolb_chart("metallb-system")],
            Self::ParentChart => vec![
                "helm install -n metallb-system metallb ./parent --set metallb.crds.enabled=false"
                    .to_owned(),
            ],
            Self::FerroLbBesideMetalLbInLb => vec![metallb_in_lb(), ferrolb()],
            Self::FerroLbBesideMetalLbChart => vec![metallb_chart("metallb-system"), ferrolb()],
            Self::FerroLbChartBesideMetalLbInLb => {
                vec![metallb_in_lb(), ferrolb_chart("metallb-system")]
            }
            Self::FerroLbChartInLbBesideMetalLb => vec![metallb(), ferrolb_chart("lb")],
            Self::FerroLbChartInLbBesideMetalLbChart => vec![
                metallb_chart("metallb-system"),
                ferrolb_chart("lb") + " --set fullnameOverride=second",
            ],
        }
    }
}

/// A Deployment or DaemonSet with what the blocks' checks can see of it.
fn workload(kind: &str, [namespace, name]: [&str; 2], app: &str, probe: &Value) -> Value {
    let labels = json!({"app": app, "component": name});
    let container = json!({
        "name": name, "image": format!("quay.io/{app}/{name}:1"), "readinessProbe": {"httpGet": probe},
    });
    // Operators give MetalLB the priority that FerroLB's speakers have.
    let pod = json!({"priorityClassName": "system-node-critical", "containers": [container]});
    json!({
        "apiVersion": "apps/v1", "kind": kind, "metadata": {"namespace": namespace, "name": name, "labels": labels},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}},
    })
}

fn manifest(objects: &[Value]) -> String {
    let documents: Vec<String> = objects
        .iter()
        .map(|object| serde_yaml::to_string(object).unwrap())
        .collect();
    documents.join("---\n")
}

/// A stand-in for MetalLB's manifest.
fn metallb(probe: &Value) -> String {
    let workloads = [("Deployment", "controller"), ("DaemonSet", "speaker")];
    manifest(
        &workloads.map(|(kind, name)| workload(kind, ["metallb-system", name], "metallb", probe)),
    )
}

fn frr_k8s() -> String {
    let probe = json!({"path": "/metrics", "port": 7572});
    let workload = |kind, name| workload(kind, ["metallb-system", name], "frr-k8s", &probe);
    manifest(&[
        workload("DaemonSet", "frr-k8s-daemon"),
        workload("Deployment", "frr-k8s-statuscleaner"),
        json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": "frr-k8s-validating-webhook-configuration"},
        }),
    ])
}

/// Applications that no check may take for a load balancer.
fn applications() -> String {
    let probe = json!({"path": "/readyz", "port": 8080});
    manifest(&[
        workload("Deployment", ["kube-system", "controller"], "dns", &probe),
        workload("DaemonSet", ["kube-system", "loudspeaker"], "audio", &probe),
    ])
}

/// The operator's folder `dist/`, which has the files of all pages.
pub(super) struct Terminal(TempDir);

impl Terminal {
    /// Makes the lab's cluster one of this kind.
    pub(super) fn open(cluster: Cluster) -> Self {
        let terminal = Self(tempfile::tempdir().unwrap());
        terminal.write_files();
        paste(terminal.0.path(), RESET).unwrap();
        apply(&applications());
        paste(terminal.0.path(), &cluster.installation().join("\n")).unwrap();
        terminal
    }

    fn write_files(&self) {
        let folder = self.0.path();
        let older = metallb(&json!({"path": "/metrics", "port": "monitoring"}));
        let later = metallb(&json!({"path": "/readyz", "port": 17472}));
        let page = |heading| Section::of("docs/install.md", heading).blocks("yaml");
        let pools = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config, namespace: metallb-system}\n";
        for (path, content) in [
            ("metallb-0.12.yaml", &*older),
            ("metallb-before.yaml", &later),
            (
                "metallb-0.16.2/config/manifests/metallb-native.yaml",
                &later,
            ),
            ("frr-k8s.yaml", &frr_k8s()),
            ("controller-only.yaml", &page("Without speakers")[0]),
            ("kustomization.yaml", &page("Kustomize")[0]),
            ("pools.yaml", pools),
            ("saved/configmaps.yaml", pools),
            ("values.yaml", "configInline: {address-pools: []}"),
            (
                "parent/Chart.yaml",
                "{apiVersion: v2, name: infrastructure, version: 1.0.0, dependencies: [{name: metallb}]}",
            ),
            ("parent/charts/.keep", ""),
        ] {
            let path = folder.join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        old_chart::write(&folder.join("old-chart"), "quay.io/metallb/");
        renamed_chart::write(&folder.join("parent/charts/metallb"));
        lab::run("cp", &["-r", "manifests", folder.to_str().unwrap()]);
    }

    /// Pastes commands after the function for the backup. As in a terminal, the next line runs after a failure.
    /// Without nodes and a controller manager, there is no rollout, and no deletion of a namespace, to wait for.
    pub(super) fn paste(&self, commands: &str) -> Result<String, String> {
        let function = Section::of("docs/install.md", "Back up").blocks("sh");
        let commands = commands
            .replace("kubectl rollout", ":")
            .replace("kubectl delete", "kubectl delete --wait=false");
        let variables = "namespace=metallb-system release=0.16.2 mode=native";
        let script = format!("set +e; {variables}\n{}{commands}", function.concat());
        paste(self.0.path(), &script)
    }
}

/// Changes whenever an object that a block could touch is created, changed or deleted.
pub(super) fn objects() -> String {
    let list = |kinds, fields| {
        let template = format!("jsonpath={{range .items[*]}}{{.metadata{fields}}} {{end}}");
        kubectl(&["get", "-A", kinds, "-o", &template])
    };
    let kinds = "namespaces,deployments,daemonsets,configmaps,secrets,serviceaccounts,roles,rolebindings,clusterroles,\
        clusterrolebindings,validatingwebhookconfigurations,validatingadmissionpolicies";
    // The API server itself writes the status of a new CRD.
    list(kinds, ".resourceVersion") + &list("crd", "['uid', 'generation', 'deletionTimestamp']")
}

/// The workloads of the load balancers, each as `NAMESPACE/NAME PRODUCT`.
pub(super) fn workloads() -> Vec<String> {
    let list = lab::get(&["deployments,daemonsets", "-A"]);
    let workloads = list["items"].as_array().unwrap().iter();
    workloads
        .filter(|workload| workload["metadata"]["namespace"] != "kube-system")
        .map(|workload| {
            let text = |pointer| workload.pointer(pointer).unwrap().as_str().unwrap();
            let image = text("/spec/template/spec/containers/0/image");
            format!(
                "{}/{} {}",
                text("/metadata/namespace"),
                text("/metadata/name"),
                image.split('/').nth(1).unwrap()
            )
        })
        .collect()
}
