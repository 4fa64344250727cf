//! The Helm chart and the Kustomize overlays: compared with MetalLB's chart 0.12.1 and with the manifests, and installed over it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Deserialize as _;
use serde_json::Value;

use crate::lab;
use crate::lab::{apply, client, get, kubectl, root, run, try_run, wait_for};
use crate::old_chart;

mod later_charts;
mod nulls;
mod parent_helpers;

const LATER: Duration = Duration::from_secs(120);

/// Objects by kind and name.
pub(crate) type Objects = BTreeMap<String, Value>;

pub(crate) fn objects(yaml: &str) -> Objects {
    let documents = serde_yaml::Deserializer::from_str(yaml);
    let values = documents.map(|document| Value::deserialize(document).unwrap());
    let mut objects = Objects::new();
    for object in values.filter(|value| !value.is_null()) {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let name = format!(
            "{} {}",
            text(&object["kind"]),
            text(&object["metadata"]["name"])
        );
        assert!(
            objects.insert(name.clone(), object).is_none(),
            "{name} exists twice"
        );
    }
    objects
}

fn chart() -> String {
    root().join("charts/ferrolb").to_str().unwrap().to_owned()
}

fn template(args: &[&str]) -> Result<Objects, String> {
    let chart = chart();
    let common = ["template", "metallb", &chart, "-n", "metallb-system"];
    try_run("helm", &[&common[..], args].concat()).map(|yaml| objects(&yaml))
}

/// Every field with its path. List entries are identified by their name, or else by their content.
fn fields(path: &str, value: &Value, out: &mut BTreeSet<String>) {
    match value {
        Value::Object(map) if !map.is_empty() => {
            for (key, value) in map {
                fields(&format!("{path}.{key}"), value, out);
            }
        }
        Value::Array(items) => {
            for item in items {
                match item["name"].as_str().or(item["alert"].as_str()) {
                    Some(name) => fields(&format!("{path}[{name}]"), item, out),
                    None => drop(out.insert(format!("{path}[] {item}"))),
                }
            }
        }
        // An absent field is the same.
        Value::Null => {}
        Value::Object(_) => {}
        value => drop(out.insert(format!("{path} {value}"))),
    }
}

fn all_fields(objects: &Objects) -> BTreeSet<String> {
    let mut out = BTreeSet::new();
    for (name, object) in objects {
        fields(name, object, &mut out);
    }
    out
}

/// `tests/golden/helm` has values and what MetalLB's chart made of them; `differences` lists the fields that may differ.
#[test]
#[ignore = "needs helm: tests/run release"]
fn renders_the_same_as_metallbs_chart() {
    let folder = root().join("tests/golden/helm");
    let list = std::fs::read_to_string(folder.join("differences")).unwrap();
    let mut unused: BTreeSet<&str> = list
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect();
    let allowed = unused.clone();
    let mut unexpected = Vec::new();
    for case in ["default", "all", "minimal"] {
        let values = folder.join(format!("{case}.values.yaml"));
        let args = [
            "--kube-version=1.22.10",
            // That chart has no custom resources.
            "--set=crds.enabled=false",
            "-f",
            values.to_str().unwrap(),
        ];
        let ours = all_fields(&template(&args).unwrap());
        let rendered = std::fs::read_to_string(folder.join(format!("{case}.yaml"))).unwrap();
        let theirs = all_fields(&objects(&rendered));
        for field in ours.symmetric_difference(&theirs) {
            match allowed.iter().find(|part| field.contains(**part)) {
                Some(part) => drop(unused.remove(part)),
                None => {
                    let sign = if ours.contains(field) { '+' } else { '-' };
                    unexpected.push(format!("{case}: {sign} {field}"));
                }
            }
        }
    }
    assert!(unexpected.is_empty(), "{}", unexpected.join("\n"));
    assert!(unused.is_empty(), "no longer different: {unused:?}");
}

/// Group, resource and verb of all permissions.
fn permissions(role: &Value) -> BTreeSet<[String; 3]> {
    let strings = |list: &Value| -> Vec<String> { serde_json::from_value(list.clone()).unwrap() };
    let mut out = BTreeSet::new();
    for rule in role["rules"].as_array().unwrap() {
        for group in strings(&rule["apiGroups"]) {
            for resource in strings(&rule["resources"]) {
                for verb in strings(&rule["verbs"]) {
                    out.insert([group.clone(), resource.clone(), verb]);
                }
            }
        }
    }
    out
}

fn manifest(name: &str) -> Objects {
    let path = root().join("manifests").join(name);
    objects(&std::fs::read_to_string(path).unwrap())
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn chart_has_the_definitions_of_the_manifest() {
    run("helm", &["lint", "--strict", &chart()]);
    let ours = template(&[]).unwrap();
    for (name, object) in manifest("metallb-native.yaml") {
        if object["kind"] == "CustomResourceDefinition" {
            assert_eq!(ours[&name]["spec"], object["spec"], "{name}");
        }
    }
}

/// Helm refuses fields that the cluster does not know.
#[test]
#[ignore = "needs helm: tests/run release"]
fn definitions_suit_old_clusters() {
    for (version, has_validations) in [("1.20.0", false), ("1.22.17", false), ("1.23.0", true)] {
        let objects = template(&["--kube-version", version]).unwrap();
        let peers = &objects["CustomResourceDefinition bgppeers.metallb.io"];
        let validates = peers.to_string().contains("x-kubernetes-validations");
        assert_eq!(validates, has_validations, "{version}");
    }
}

/// The permissions of `metallb-native.yaml` that are missing from objects whose names start with `prefix`.
fn missing_permissions(objects: &Objects, prefix: &str) -> Vec<String> {
    let mut missing = Vec::new();
    for (name, role) in manifest("metallb-native.yaml") {
        let (kind, name) = name.split_once(' ').unwrap();
        let name = match kind {
            "ClusterRole" => name.replace("metallb-system:", &format!("{prefix}:")),
            "Role" if prefix == "metallb" => format!("{prefix}-{name}"),
            "Role" => name.to_owned(),
            _ => continue,
        };
        let ours = permissions(&objects[&format!("{kind} {name}")]);
        let lacking = &permissions(&role) - &ours;
        missing.extend(
            lacking
                .iter()
                .map(|rule| format!("{kind} {name}: {rule:?}")),
        );
    }
    missing
}

/// The custom resources may be in use although something else installs their definitions.
#[test]
#[ignore = "needs helm: tests/run release"]
fn chart_always_permits_to_read_custom_resources() {
    for value in [
        "crds.enabled=true",
        "crds.enabled=false",
        "existingConfigMap=config",
        "configInline.peers=",
    ] {
        // Otherwise the chart withholds a permission that only MetalLB's speakers use.
        let objects = template(&["--set=frrk8s.enabled=false", "--set", value]).unwrap();
        let missing = missing_permissions(&objects, "metallb");
        assert!(missing.is_empty(), "{value}: {missing:#?}");
    }
}

#[test]
#[ignore = "run by tests/run release"]
fn manifest_for_old_clusters_permits_to_read_custom_resources() {
    let missing = missing_permissions(&manifest("metallb.yaml"), "metallb-system");
    // That manifest never replaces a MetalLB whose speakers need these.
    let only_for_later_metallb = [
        r#"ClusterRole metallb-system:speaker: ["", "namespaces", "list"]"#,
        r#"ClusterRole metallb-system:speaker: ["", "namespaces", "watch"]"#,
        r#"ClusterRole metallb-system:speaker: ["metallb.io", "configurationstates", "list"]"#,
        r#"ClusterRole metallb-system:speaker: ["metallb.io", "configurationstates", "watch"]"#,
        r#"ClusterRole metallb-system:speaker: ["metallb.io", "servicel2statuses", "list"]"#,
        r#"ClusterRole metallb-system:speaker: ["metallb.io", "servicel2statuses", "watch"]"#,
        r#"Role pod-lister: ["", "pods", "get"]"#,
    ];
    assert_eq!(missing, only_for_later_metallb);
}

/// The permission to mark pods as not ready is only installed together with the policy that limits it, unless the user wants that.
#[test]
#[ignore = "needs helm: tests/run release"]
fn permission_for_dead_nodes_needs_a_policy() {
    let expected = manifest("dead-nodes.yaml");
    for (version, value, has_role, has_policy) in [
        ("1.29.0", "psp.create=true", false, false),
        ("1.29.0", "deadNodes.enabled=true", true, false),
        ("1.30.0", "psp.create=true", true, true),
        ("1.30.0", "deadNodes.enabled=false", false, false),
        ("1.30.0", "rbac.create=false", false, false),
    ] {
        let objects = template(&["--kube-version", version, "--set", value]).unwrap();
        let role = objects.get("ClusterRole metallb:dead-nodes");
        let policy = objects.get("ValidatingAdmissionPolicy metallb-dead-nodes");
        let found = (role.is_some(), policy.is_some());
        assert_eq!(found, (has_role, has_policy), "{version}, {value}");
        if let Some(role) = role {
            let same = &expected["ClusterRole metallb-system:dead-nodes"];
            assert_eq!(permissions(role), permissions(same));
        }
        if let Some(policy) = policy {
            let account = "system:serviceaccount:metallb-system:metallb-controller'";
            assert!(policy.to_string().contains(account), "{policy}");
        }
    }
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn refuses_the_images_of_metallb() {
    for image in [
        "speaker.image.repository=quay.io/metallb/speaker",
        "controller.image.tag=v0.12.1",
        "speaker.image.tag=v0.16.1",
        "controller.image.repository=bitnami/metallb-controller",
        "speaker.image.repository=docker.io/bitnamilegacy/metallb-speaker",
    ] {
        let error = template(&["--set", image]).unwrap_err();
        assert!(error.contains("--reset-then-reuse-values"), "{error}");
    }
    template(&[
        "--set",
        "speaker.image.repository=example.com/team/metallb-speaker",
    ])
    .unwrap();
}

/// Argo CD renders each release without access to the cluster, and reports an object that two applications contain as a conflict.
#[test]
#[ignore = "needs helm: tests/run release"]
fn rendered_releases_have_no_object_in_common() {
    let mut all = Objects::new();
    for (release, value) in [
        ("default", "crds.enabled=true"),
        ("first", "loadBalancerClass=example.org/first"),
        ("second", "loadBalancerClass=example.org/second"),
        ("speakers", "controller.enabled=false"),
    ] {
        let values = format!("--set=crds.enabled=false,{value}");
        for (name, object) in objects(&run("helm", &["template", release, &chart(), &values])) {
            assert!(
                all.insert(name.clone(), object).is_none(),
                "{name} is also in {release}"
            );
        }
    }
    let shared = &all["ConfigMap ferrolb-taken-addresses"];
    assert_eq!(shared["data"], Value::Null);
    assert_eq!(
        shared["metadata"]["annotations"]["argocd.argoproj.io/sync-options"],
        "Prune=false,Delete=false"
    );
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn release_with_a_class_can_also_handle_services_without_one() {
    for is_on in [false, true] {
        let value = format!("--set=watchServicesWithoutClass={is_on}");
        let objects = template(&["--set=loadBalancerClass=example.org/lb", &value]).unwrap();
        for workload in ["Deployment metallb-controller", "DaemonSet metallb-speaker"] {
            let args = &objects[workload]["spec"]["template"]["spec"]["containers"][0]["args"];
            let mut args = args.as_array().unwrap().iter();
            let has_flag = args.any(|arg| arg == "--watch-services-without-class");
            assert_eq!(has_flag, is_on, "{workload}");
        }
        let has_shared_object = objects.contains_key("ConfigMap ferrolb-taken-addresses");
        assert_eq!(has_shared_object, is_on);
    }
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn controller_knows_that_the_release_has_no_speakers() {
    for has_speakers in [false, true] {
        // The chart cannot write settings into this ConfigMap.
        let values = format!("--set=existingConfigMap=config,speaker.enabled={has_speakers}");
        let objects = template(&[&values]).unwrap();
        let pod = &objects["Deployment metallb-controller"]["spec"]["template"]["spec"];
        let args = pod["containers"][0]["args"].as_array().unwrap();
        assert_eq!(
            args.iter().any(|arg| arg == "--controller-only"),
            !has_speakers
        );
        assert_eq!(
            objects.contains_key("DaemonSet metallb-speaker"),
            has_speakers
        );
    }
}

/// Values that MetalLB's charts after 0.12.1 have, as their users set them.
const NEW_VALUES: &str = "
loadBalancerClass: example.com/lb
prometheus:
  secureMetricsPort: 9120
  serviceAccount: prometheus-k8s
  namespace: monitoring
  serviceMonitor: {enabled: true, interval: 15s, speaker: {additionalLabels: {release: kps}}}
  prometheusRule: {enabled: true, addressPoolExhausted: {excludePools: spare.*}}
networkpolicies: {enabled: true, apiPort: 8443}
controller:
  labels: {team: net}
  strategy: {type: Recreate}
  extraContainers: [{name: more, image: busybox}]
  livenessProbe: {port: 17472}
speaker:
  labels: {team: 7}
  updateStrategy: {rollingUpdate: {maxUnavailable: 2}}
  extraContainers: [{name: more, image: busybox}]
  ignoreExcludeLB: true
  gratuitousARPInterval: 1000000
  excludeInterfaces: {enabled: true}
  securityContext: {runAsUser: 0}
  memberlist: {mlBindAddrOverride: 192.0.2.1}
  frr: {enabled: true, metricsPort: 7500}
frrk8s: {external: true, namespace: frr-k8s-system}
";

#[test]
#[ignore = "needs helm: tests/run release"]
fn values_of_later_charts_keep_their_meaning() {
    let folder = tempfile::tempdir().unwrap();
    let values = folder.path().join("values.yaml");
    std::fs::write(&values, NEW_VALUES).unwrap();
    let objects = template(&["-f", values.to_str().unwrap()]).unwrap();
    let fields = all_fields(&objects);
    for field in [
        "Deployment metallb-controller.metadata.labels.team \"net\"",
        "Deployment metallb-controller.spec.strategy.type \"Recreate\"",
        "Deployment metallb-controller.spec.template.metadata.labels.team \"net\"",
        "Deployment metallb-controller.spec.template.spec.containers[controller].args[] \"--lb-class=example.com/lb\"",
        "Deployment metallb-controller.spec.template.spec.containers[controller].args[] \"--https-port=9120\"",
        "Deployment metallb-controller.spec.template.spec.containers[more].image \"busybox\"",
        "DaemonSet metallb-speaker.spec.template.metadata.labels.team \"7\"",
        "DaemonSet metallb-speaker.spec.updateStrategy.rollingUpdate.maxUnavailable 2",
        "DaemonSet metallb-speaker.spec.template.spec.containers[speaker].args[] \"--lb-class=example.com/lb\"",
        "DaemonSet metallb-speaker.spec.template.spec.containers[speaker].args[] \"--ignore-exclude-lb\"",
        "DaemonSet metallb-speaker.spec.template.spec.containers[speaker].args[] \"--gratuitous-arp-interval=1000000\"",
        "DaemonSet metallb-speaker.spec.template.spec.containers[speaker].args[] \"--frrk8s-namespace=frr-k8s-system\"",
        "DaemonSet metallb-speaker.spec.template.spec.containers[speaker].env[METALLB_ML_BIND_ADDR].value \"192.0.2.1\"",
        "DaemonSet metallb-speaker.spec.template.spec.containers[speaker].env[METALLB_BGP_TYPE].value \"frr\"",
        "DaemonSet metallb-speaker.spec.template.spec.containers[frr-metrics].args[] \"--metrics-port=7500\"",
        "DaemonSet metallb-speaker.spec.template.spec.containers[more].image \"busybox\"",
        "DaemonSet metallb-speaker.spec.template.spec.securityContext.runAsUser 0",
        "NetworkPolicy controller.spec.egress[] {\"ports\":[{\"port\":8443}]}",
        "Role metallb-frr-k8s.metadata.namespace \"frr-k8s-system\"",
        "RoleBinding metallb-frr-k8s.metadata.namespace \"frr-k8s-system\"",
        "ServiceMonitor metallb-speaker-monitor.metadata.labels.release \"kps\"",
        "Service metallb-speaker-monitor-service.spec.ports[frrmetricshttps].port 7500",
    ] {
        assert!(fields.contains(field), "{field} is not in {fields:#?}");
    }
    let role = objects["Role metallb-controller"].to_string();
    assert!(
        role.contains(r#""ferrolb-controller-example-com-lb""#),
        "{role}"
    );
    let excluded = objects["ConfigMap metallb-excludel2"]["data"]["excludel2.yaml"].as_str();
    assert!(excluded.unwrap().contains("announcedInterfacesToExclude:"));
    let alert = |field: &String| field.contains(r#"in_use_total{pool!~\"spare.*\"}"#);
    assert!(fields.iter().any(alert), "{fields:#?}");
    assert!(!fields.iter().any(|field| field.contains("17472")));
    let everywhere = permissions(&objects["ClusterRole metallb:speaker"]);
    assert!(
        everywhere
            .iter()
            .all(|[group, ..]| group != "frrk8s.metallb.io")
    );
}

/// What Helm prints after an installation.
fn notes(args: &[&str]) -> String {
    let chart = chart();
    let common = ["install", "metallb", &chart, "--dry-run=client"];
    let output = run("helm", &[&common[..], args].concat());
    output.split_once("\nNOTES:\n").unwrap().1.to_owned()
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn notes_list_values_without_effect() {
    let text = notes(&[
        "--set=tls.minVersion=VersionTLS12",
        "--set=speaker.frr.image.tag=10.5.3",
        "--set=speaker.ignoreExcludeLB=true",
    ]);
    for (value, is_listed) in [
        ("\n  tls\n", true),
        ("\n  speaker.frr.image\n", true),
        ("ignoreExcludeLB", false),
        ("speaker.startupProbe", false),
    ] {
        assert_eq!(text.contains(value), is_listed, "{value}: {text}");
    }
    assert!(!notes(&[]).contains("no effect"));
    let text = notes(&["--set=frrk8s.secretPassthrough=true"]);
    assert!(
        text.contains("\n  frrk8s.secretPassthrough\n") && text.contains("passwordSecret"),
        "{text}"
    );
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn notes_warn_of_namespaces_that_are_always_shared() {
    for (namespace, is_shared) in [
        ("kube-system", true),
        ("default", true),
        ("metallb-system", false),
    ] {
        let text = notes(&["-n", namespace]);
        assert_eq!(text.contains("all Secrets"), is_shared, "{text}");
    }
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn controller_has_a_seccomp_profile_where_no_policy_can_reject_it() {
    let profile = |args: &[&str]| {
        let objects = template(args).unwrap();
        let pod = &objects["Deployment metallb-controller"]["spec"]["template"]["spec"];
        pod["securityContext"]["seccompProfile"]["type"].clone()
    };
    let new = "--kube-version=1.25.0";
    assert_eq!(profile(&[new]), "RuntimeDefault");
    assert_eq!(
        profile(&[new, "--set=controller.securityContext=null"]),
        "RuntimeDefault"
    );
    let own = "--set=controller.securityContext.seccompProfile.type=Unconfined";
    assert_eq!(profile(&[new, own]), "Unconfined");
    assert_eq!(profile(&["--kube-version=1.24.17"]), Value::Null);
}

/// Kubernetes mounts it unless the container mounts something else there.
fn has_token(container: &Value) -> bool {
    let mounts = container["volumeMounts"].as_array();
    let path = "/var/run/secrets/kubernetes.io/serviceaccount";
    !mounts.is_some_and(|mounts| mounts.iter().any(|mount| mount["mountPath"] == path))
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn only_the_speaker_has_a_token() {
    let chart = template(&["--set=speaker.frr.enabled=true"]).unwrap();
    let manifest = manifest("metallb-frr.yaml");
    for speakers in [
        &chart["DaemonSet metallb-speaker"],
        &manifest["DaemonSet speaker"],
    ] {
        let containers = &speakers["spec"]["template"]["spec"]["containers"];
        let containers = containers.as_array().unwrap().iter();
        let with_token = containers
            .filter(|container| has_token(container))
            .map(|container| &container["name"]);
        assert_eq!(with_token.collect::<Vec<_>>(), ["speaker"]);
    }
}

/// MetalLB trims the ends of ranges, and nothing else.
#[test]
#[ignore = "run by tests/run release"]
fn definition_accepts_the_addresses_of_metallb() {
    let objects = manifest("metallb-native.yaml");
    let definition = &objects["CustomResourceDefinition ipaddresspools.metallb.io"];
    let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let addresses = &schema["properties"]["spec"]["properties"]["addresses"]["items"];
    let pattern = regex::Regex::new(addresses["pattern"].as_str().unwrap()).unwrap();
    for (address, is_valid) in [
        ("192.0.2.0/24", true),
        ("2001:db8::/64", true),
        ("192.0.2.1-192.0.2.9", true),
        (" 192.0.2.1 -  192.0.2.9 ", true),
        ("\t2001:db8::1-2001:db8::9\n", true),
        ("192.0.2.0/24 ", false),
        ("192.0.2.1", false),
        ("192.0.2.1-192.0.2.9-", false),
    ] {
        assert_eq!(pattern.is_match(address), is_valid, "{address:?}");
    }
}

mod kustomize {
    use super::*;

    /// As docs/install.md describes it.
    #[test]
    #[ignore = "needs kubectl: tests/run cluster"]
    fn kustomization_sets_namespace_and_images_everywhere() {
        let folder = tempfile::tempdir().unwrap();
        let manifests = root().join("manifests");
        run(
            "cp",
            &[
                "-r",
                manifests.to_str().unwrap(),
                folder.path().to_str().unwrap(),
            ],
        );
        let page = include_str!("../../../docs/install.md");
        let (_, patches) = page.split_once("```yaml\npatches:\n").unwrap();
        let (patches, _) = patches.split_once("```").unwrap();
        let text = "resources: [manifests, manifests/prometheus-operator.yaml]
namespace: lb
images:
- {name: ghcr.io/ferrolb/controller, newName: registry.example/controller}
- {name: ghcr.io/ferrolb/speaker, newName: registry.example/speaker}
";
        let text = format!("{text}patches:\n{patches}");
        std::fs::write(folder.path().join("kustomization.yaml"), text).unwrap();
        let objects = objects(&kubectl(&["kustomize", folder.path().to_str().unwrap()]));
        let fields = all_fields(&objects);
        let unchanged = |field: &&String| {
            field.contains("ghcr.io")
                || field.contains(r#" "metallb-system""#)
                || field.contains("metadata.namespace ") && !field.ends_with(r#""lb""#)
        };
        let unchanged: Vec<_> = fields.iter().filter(unchanged).collect();
        assert!(unchanged.is_empty(), "{unchanged:#?}");
        let pod = &objects["DaemonSet speaker"]["spec"]["template"]["spec"];
        assert_eq!(pod["containers"][1]["name"], "frr-metrics");
        // The user's entries follow the manifest's.
        assert_eq!(pod["tolerations"][2]["key"], "dedicated");
        assert_eq!(pod["containers"][0]["args"][3], "--ignore-exclude-lb");
    }

    #[test]
    #[ignore = "needs kubectl: tests/run cluster"]
    fn kustomization_with_another_namespace_keeps_its_own_namespace() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_str().unwrap();
        run("cp", &["-r", "manifests", path]);
        let own =
            "{apiVersion: v1, kind: Namespace, metadata: {name: lb, labels: {team: network}}}";
        std::fs::write(folder.path().join("own.yaml"), own).unwrap();
        let render = |patches: &str| {
            let text = format!("namespace: lb\nresources: [own.yaml, manifests]\n{patches}");
            std::fs::write(folder.path().join("kustomization.yaml"), text).unwrap();
            try_run("kubectl", &["kustomize", path])
        };
        assert!(render("").unwrap_err().contains("ID conflict"));

        let page = include_str!("../../../docs/replace-with-other-tools.md");
        let patches = page.split('`').find(|text| text.contains("$patch"));
        let objects = objects(&render(patches.unwrap()).unwrap());
        assert_eq!(
            objects["Namespace lb"]["metadata"]["labels"]["team"],
            "network"
        );
        assert_eq!(objects["DaemonSet speaker"]["metadata"]["namespace"], "lb");
    }
}

/// What a chart of MetalLB in FRR mode leaves behind: definitions without `helm.sh/resource-policy`, and its settings in the cluster.
const LATER_CHART: &str = r#"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: frrconfigurations.frrk8s.metallb.io}
spec:
  group: frrk8s.metallb.io
  names: {kind: FRRConfiguration, listKind: FRRConfigurationList, plural: frrconfigurations, singular: frrconfiguration}
  scope: Namespaced
  versions:
  - {name: v1beta1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: metallb-excludel2}
data: {excludel2.yaml: "announcedInterfacesToExclude: [^mine$]"}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: metallb-speaker}
spec:
  selector: &labels
    matchLabels: {app.kubernetes.io/name: metallb, app.kubernetes.io/instance: metallb, app.kubernetes.io/component: speaker}
  template:
    metadata: {labels: {app.kubernetes.io/name: metallb, app.kubernetes.io/instance: metallb, app.kubernetes.io/component: speaker}}
    spec:
      nodeSelector: {no-node: has-this}
      containers:
      - {name: speaker, image: none, env: [{name: METALLB_BGP_TYPE, value: frr-k8s}]}
"#;

mod on_cluster {
    use super::*;

    #[test]
    #[ignore = "needs the lab and helm: tests/run cluster"]
    fn upgrade_from_metallbs_chart_and_rollback_keep_addresses() {
        let namespace = "metallb-system";
        let release = |command: &[&str]| {
            run(
                "helm",
                &[command, &["-n", namespace, "--wait", "--timeout=3m"]].concat(),
            )
        };
        // Helm does not take over what `kubectl apply` has created.
        let applied = root().join("manifests/metallb-native.yaml");
        let applied = applied.to_str().unwrap();
        kubectl(&["delete", "--ignore-not-found", "-f", applied]);
        kubectl(&["delete", "namespace", namespace, "--ignore-not-found"]);
        kubectl(&["delete", "service", "-l", "!component"]);
        let folder = tempfile::tempdir().unwrap();
        // The lab has FerroLB's images under MetalLB's names.
        old_chart::write(folder.path(), "quay.io/metallb/");
        let old = folder.path().to_str().unwrap();
        let config = r#"configInline={"address-pools": [{"name": "lan", "protocol": "layer2", "addresses": ["172.30.0.128/26"]}]}"#;
        release(&[
            "install",
            "metallb",
            old,
            "--create-namespace",
            "--set=psp.create=false",
            "--set-json",
            config,
        ]);
        let tutorial = root().join("manifests/tutorial-2.yaml");
        kubectl(&["apply", "-f", tutorial.to_str().unwrap()]);
        let service = |name| {
            format!(
                "{{apiVersion: v1, kind: Service, metadata: {{name: s{name}}}, spec: {{type: LoadBalancer, ports: [{{port: 80}}]}}}}\n---\n"
            )
        };
        apply(&(0..10).map(service).collect::<String>());
        let addresses = || {
            let services = get(&["services", "--field-selector=metadata.name!=kubernetes"]);
            let services = services["items"].as_array().unwrap().iter();
            services.map(lab::ingress_of).collect::<Vec<_>>()
        };
        let before = wait_for("all Services have an address", LATER, || {
            Some(addresses()).filter(|all| all.iter().all(|one| one.len() == 1))
        });
        let url = format!("http://{}/", lab::ingress("default", "nginx")[0]);
        let check = |chart: &str| {
            let releases = run("helm", &["list", "-n", namespace]);
            assert!(releases.contains(chart), "{releases}");
            assert_eq!(addresses(), before);
            wait_for("the client is served", LATER, || {
                client(&["curl", "-sfm1", &url])
            });
        };
        check("metallb-0.12.1");

        let upgrade = [
            "upgrade",
            "metallb",
            &chart(),
            "--reset-then-reuse-values",
            "--set=crds.enabled=true",
        ];
        release(&upgrade);
        check("ferrolb-");
        release(&["rollback", "metallb"]);
        check("metallb-0.12.1");
        // Deleting the definitions would delete all resources.
        kubectl(&[
            "get",
            "customresourcedefinition",
            "ipaddresspools.metallb.io",
        ]);
        release(&upgrade);
        check("ferrolb-");
        release(&["uninstall", "metallb"]);
    }

    #[test]
    #[ignore = "needs the lab and helm: tests/run cluster"]
    fn upgrade_from_later_charts_keeps_custom_resources_and_settings() {
        let namespace = "upgrade-test";
        let helm = |args: &[&str]| run("helm", &[args, &["-n", namespace]].concat());
        let manifest =
            std::fs::read_to_string(root().join("manifests/metallb-native.yaml")).unwrap();
        let definitions: Vec<&str> = manifest
            .split("\n---\n")
            .filter(|object| object.contains("kind: CustomResourceDefinition"))
            .collect();
        let definitions = definitions.join("\n---\n");
        // Helm does not take over what `kubectl apply` has created.
        let names = objects(&definitions).into_keys();
        let names: Vec<String> = names
            .map(|name| name.replace(' ', "/"))
            .chain(["CustomResourceDefinition/frrconfigurations.frrk8s.metallb.io".to_owned()])
            .collect();
        let delete_definitions = || {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            kubectl(&[&["delete", "--ignore-not-found"], &names[..]].concat());
        };
        delete_definitions();
        let folder = tempfile::tempdir().unwrap();
        let write =
            |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        write(
            "Chart.yaml",
            "{apiVersion: v2, name: metallb, version: 0.14.2}",
        );
        std::fs::create_dir(folder.path().join("templates")).unwrap();
        write("templates/crds.yaml", &definitions);
        write("templates/objects.yaml", LATER_CHART);
        let old = folder.path().to_str().unwrap();
        helm(&["install", "metallb", old, "--create-namespace"]);
        let resources = [
            ("metallb.io/v1beta1", "AddressPool"),
            ("frrk8s.metallb.io/v1beta1", "FRRConfiguration"),
        ];
        let yaml = resources.map(|(version, kind)| {
        format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: mine, namespace: {namespace}}}, spec: {{}}}}\n---\n")
    });
        let yaml = yaml.concat();
        wait_for("the definitions can be used", LATER, || {
            lab::try_apply(&yaml).ok()
        });
        let check = || {
            for (_, kind) in resources {
                kubectl(&["get", "-n", namespace, kind, "mine"]);
            }
            let speaker = get(&["-n", namespace, "daemonset", "metallb-speaker"]);
            let env = &speaker["spec"]["template"]["spec"]["containers"][0]["env"];
            let bgp_type = serde_json::json!({"name": "METALLB_BGP_TYPE", "value": "frr-k8s"});
            assert!(env.as_array().unwrap().contains(&bgp_type), "{env}");
            let excluded = get(&["-n", namespace, "configmap", "metallb-excludel2"]);
            assert!(
                excluded["data"]["excludel2.yaml"]
                    .as_str()
                    .unwrap()
                    .contains("^mine$")
            );
        };
        // Also with crds.enabled=false, and when FerroLB is upgraded.
        for enabled in ["false", "true", "false"] {
            let crds = format!("--set=crds.enabled={enabled}");
            helm(&[
                "upgrade",
                "metallb",
                &chart(),
                "--reset-then-reuse-values",
                &crds,
            ]);
            check();
        }
        helm(&["uninstall", "metallb"]);
        for (_, kind) in resources {
            kubectl(&["get", "-n", namespace, kind, "mine"]);
        }
        kubectl(&["delete", "namespace", namespace, "--wait=false"]);
        delete_definitions();
    }

    #[test]
    #[ignore = "needs the lab and helm: tests/run cluster"]
    fn two_releases_share_a_namespace() {
        let helm = |args: &[&str]| run("helm", &[args, &["-n", "two-releases"]].concat());
        let releases = ["first", "second"];
        let shared = ["-n", "two-releases", "configmap", "ferrolb-taken-addresses"];
        let entries = serde_json::json!({"192.0.2.1": "02:00:00:00:00:01"});
        // The second round is an upgrade.
        for name in releases.into_iter().cycle().take(4) {
            let class = format!("--set=loadBalancerClass=example.org/{name}");
            let options = [
                "--set=crds.enabled=false,speaker.enabled=false",
                "--create-namespace",
            ];
            helm(
                &[
                    &["upgrade", "--install", name, &chart(), &class],
                    &options[..],
                ]
                .concat(),
            );
            if get(&shared)["data"].is_null() {
                assert_eq!(
                    helm(&["list", "--short"]).trim(),
                    "first",
                    "the entries are gone"
                );
                let patch = format!(r#"--patch={{"data": {entries}}}"#);
                kubectl(&[&["patch", &patch], &shared[..]].concat());
            }
        }
        let records = get(&shared);
        assert_eq!(
            records["metadata"]["annotations"]["meta.helm.sh/release-name"],
            "first"
        );
        // Neither release counts as another application.
        let notes = || {
            helm(&[
                "upgrade",
                "second",
                &chart(),
                "--reuse-values",
                "--dry-run=server",
            ])
        };
        wait_for("both releases have pods", LATER, || {
            let pods = kubectl(&["get", "pods", "-n", "two-releases", "-o", "name"]);
            releases
                .iter()
                .all(|name| pods.contains(name))
                .then_some(())
        });
        assert!(!notes().contains("all Secrets"));
        kubectl(&[
            "run",
            "shop",
            "-n",
            "two-releases",
            "--image=localhost/absent",
        ]);
        let text = notes();
        assert!(
            text.contains("other applications: shop.") && text.contains("all Secrets"),
            "{text}"
        );
        kubectl(&[
            "delete",
            "pod",
            "shop",
            "-n",
            "two-releases",
            "--wait=false",
        ]);
        for name in releases {
            helm(&["uninstall", name]);
            assert_eq!(get(&shared)["data"], entries);
        }
    }
}

#[test]
#[ignore = "needs helm: tests/run release"]
fn prometheus_may_discover_by_endpoint_slices() {
    let values = "--set=prometheus.serviceMonitor.enabled=true,prometheus.namespace=monitoring,prometheus.serviceAccount=prometheus";
    let manifest = objects(include_str!("../../../manifests/prometheus-operator.yaml"));
    let chart = template(&[values]).unwrap();
    for role in [
        &chart["Role metallb-prometheus"],
        &manifest["Role prometheus-k8s"],
    ] {
        let granted = permissions(role);
        for (group, resource) in [
            ("discovery.k8s.io", "endpointslices"),
            ("", "services"),
            ("", "pods"),
        ] {
            for verb in ["list", "watch"] {
                let needed = [group, resource, verb].map(str::to_owned);
                assert!(granted.contains(&needed), "{needed:?} in {role}");
            }
        }
    }
}
