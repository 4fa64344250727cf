//! A HelmRelease has installed MetalLB's own chart.

use serde_json::{Value, json};

use super::{
    GUIDE, blocks_for_going_back, for_this_lab, make_second_change, run_with_registry, start_anew,
    uids, wait_for_condition,
};
use crate::manual::{Section, run_commands};
use crate::metallb::load_programs;
use crate::recipes::operator::{
    METALLB_REGISTRY, Operator, POOL, WRONG_REGISTRY, block, ready_images,
};
use crate::{LATER, apply, kubectl, lab, renamed_chart, wait_for};

pub(super) const RELEASE: [&str; 2] = ["--namespace=metallb-system", "helmrelease/metallb"];

const WORKLOADS: [&str; 2] = ["deployment/metallb-controller", "daemonset/metallb-speaker"];

/// The version of the chart in this folder.
fn chart_version(chart: &str) -> String {
    let description = std::fs::read_to_string(format!("{chart}/Chart.yaml")).unwrap();
    let description: Value = serde_yaml::from_str(&description).unwrap();
    description["version"].as_str().unwrap().to_owned()
}

/// The field `chart` of a HelmRelease for the chart in this folder.
fn metallb_chart(chart: &str) -> Value {
    let source = json!({"kind": "HelmRepository", "name": "metallb"});
    json!({"spec": {"chart": "metallb", "version": chart_version(chart), "sourceRef": source}})
}

/// Lets Flux install the chart in this folder, from a repository like MetalLB's.
fn install(chart: &str, values: &Value) {
    run_commands(
        &lab::run_dir().join("flux/www"),
        &format!(
            "cp -r '{chart}' chart
            sed -i 's|quay.io/metallb|{METALLB_REGISTRY}|' chart/values.yaml
            helm package chart
            rm -r chart
            helm repo index .
            kubectl create namespace metallb-system"
        ),
    );
    let metadata = json!({"name": "metallb", "namespace": "metallb-system"});
    for object in [
        json!({
            "apiVersion": "source.toolkit.fluxcd.io/v1", "kind": "HelmRepository", "metadata": metadata,
            "spec": {"url": "http://127.0.0.1:8080", "interval": "10m"},
        }),
        json!({
            "apiVersion": "helm.toolkit.fluxcd.io/v2", "kind": "HelmRelease", "metadata": metadata,
            "spec": {"interval": "10m", "chart": metallb_chart(chart), "values": values},
        }),
    ] {
        apply(&object.to_string());
    }
    wait_for_condition(RELEASE, "Ready");
}

/// Merges fields into the HelmRelease's `spec`, as a commit would change them.
fn edit(spec: &Value) {
    let patch = json!({"spec": spec}).to_string();
    kubectl(&[&["patch", "--type=merge", "-p", &patch], &RELEASE[..]].concat());
}

fn edit_and_wait(spec: &Value) {
    edit(spec);
    wait_for_condition(RELEASE, "Ready");
}

/// Pushes the chart and adds the repository, as the guide says. Returns the guide's first change of the HelmRelease's `spec`.
fn prepare_first_change(operator: &Operator) -> Value {
    renamed_chart::write(&operator.dist().join("renamed"));
    let push = Section::of(GUIDE, "Keep the chart's name").commands("helm push");
    run_with_registry(&operator.dist(), &format!("helm package renamed\n{push}"));
    let blocks = Section::of(GUIDE, "Flux").blocks("yaml");
    apply(&for_this_lab(&blocks[0]));
    serde_yaml::from_str::<Value>(&for_this_lab(&blocks[1])).unwrap()["spec"].take()
}

fn remove_override() {
    edit_and_wait(&json!({"values": {"controller": {"replicas": null}}}));
}

mod from_0_12 {
    use super::*;

    fn chart() -> String {
        std::env::var("METALLB").expect("METALLB: see tests/run") + "/chart"
    }

    fn start() -> Operator {
        start_anew();
        let pool = json!({"name": "lan", "protocol": "layer2", "addresses": [POOL]});
        let values = json!({"psp": {"create": false}, "configInline": {"address-pools": [pool]}});
        Operator::start(|_| install(&chart(), &values))
    }

    fn objects() -> String {
        uids(&[&WORKLOADS[..], &["configmap/metallb"]].concat())
    }

    /// Flux tries twice, and rolls each attempt back.
    fn fail_with_wrong_registry(operator: &mut Operator, first_change: &Value) {
        let mut change = first_change.clone();
        for component in ["controller", "speaker"] {
            change["values"][component]["image"] =
                json!({"repository": format!("{WRONG_REGISTRY}/{component}")});
        }
        change["upgrade"] = json!({"timeout": "30s", "remediation": {"retries": 1}});
        edit(&change);
        wait_for("one speaker is stopped", LATER, || {
            (ready_images("speaker").len() == 1).then_some(())
        });
        operator.assert_served();
        wait_for_condition(RELEASE, "Stalled");
        operator.assert_served();
    }

    #[test]
    #[ignore = "needs the lab, FLUX and METALLB: tests/run recipes flux"]
    fn switches_after_a_wrong_registry_and_goes_back_in_place() {
        let mut operator = start();
        let before = objects();
        let output = operator.paste(&block(GUIDE, "1. Check")).unwrap();
        assert!(
            output.contains("replace-with-other-tools.md#keep-the-charts-name"),
            "{output}"
        );
        operator
            .paste("kubectl get -n metallb-system helmrelease/metallb -o yaml >release.yaml && ferrolb preflight --values release.yaml")
            .unwrap();

        let mut first_change = prepare_first_change(&operator);
        fail_with_wrong_registry(&mut operator, &first_change);
        assert_eq!(objects(), before);

        first_change["upgrade"] = json!({"timeout": null});
        first_change["values"]["controller"]["image"] = Value::Null;
        first_change["values"]["speaker"] = Value::Null;
        edit_and_wait(&first_change);
        make_second_change(&mut operator, WORKLOADS[0], remove_override);
        assert_eq!(objects(), before);

        let [verify, compare] = blocks_for_going_back();
        operator.delete_pending_service();
        operator.paste(&verify).unwrap();
        edit_and_wait(&json!({"chart": metallb_chart(&chart())}));
        let output = operator.paste(&compare).unwrap();
        assert!(output.contains("MetalLB 0.12.1"), "{output}");
        operator.assert_metallb_runs();
        assert_eq!(objects(), before);
    }

    /// The control, and the reason for the chart's second name.
    #[test]
    #[ignore = "needs the lab, FLUX and METALLB: tests/run recipes flux"]
    fn another_name_of_the_chart_uninstalls_the_release() {
        let operator = start();
        let before = objects();
        let mut change = prepare_first_change(&operator);
        run_with_registry(
            &operator.dist(),
            "helm push ferrolb-$VERSION.tgz oci://registry.example.com/team",
        );
        change["chart"]["spec"]["chart"] = json!("ferrolb");
        edit_and_wait(&change);
        let after = objects();
        assert!(before.split(' ').all(|uid| !after.contains(uid)), "{after}");
    }
}

mod needs_later_metallb {
    use super::*;

    const RESOURCES: [&str; 2] = ["ipaddresspool/lan", "l2advertisement/lan"];

    fn has_ca_bundle() -> bool {
        let crd = lab::get(&["crd/bgppeers.metallb.io"]);
        crd["spec"]["conversion"]["webhook"]["clientConfig"]["caBundle"].is_string()
    }

    #[test]
    #[ignore = "needs the lab, FLUX, METALLB and METALLB_NATIVE: tests/run recipes flux"]
    fn pools_stay_there_and_back() {
        let folder = std::env::var("METALLB_NATIVE").expect("METALLB_NATIVE: see tests/run");
        let chart = format!("{folder}/chart");
        let version = chart_version(&chart);
        load_programs(&folder, METALLB_REGISTRY, &format!("v{version}"));
        start_anew();
        let mut operator = Operator::start(|dist| {
            // The lab has no images of FRR and frr-k8s. Which of them is on by default depends on the chart's version.
            let off = json!({"enabled": false});
            install(&chart, &json!({"speaker": {"frr": off}, "frrk8s": off}));
            let pool = block("docs/getting-started.md", "2. Give it a pool")
                .replace("192.168.1.240-192.168.1.250", POOL);
            wait_for("MetalLB's webhook accepts the pool", LATER, || {
                crate::manual::paste(dist, &pool).ok()
            });
        });
        assert!(has_ca_bundle());
        let objects = || uids(&[WORKLOADS, RESOURCES].concat());
        let before = objects();

        operator.paste(&block(GUIDE, "1. Check")).unwrap();
        let patch = Section::of(GUIDE, "2. Turn off").commands("kubectl patch");
        operator.paste(&patch).unwrap();
        edit_and_wait(&prepare_first_change(&operator));
        make_second_change(&mut operator, WORKLOADS[0], remove_override);
        assert_eq!(objects(), before);
        // A validating webhook that was left behind would reject this.
        kubectl(&["label", "-n", "metallb-system", RESOURCES[0], "edited=yes"]);

        let [verify, compare] = blocks_for_going_back();
        operator
            .paste(&verify.replace("--rollback", &format!("--target {version}")))
            .unwrap();
        edit_and_wait(&json!({"chart": metallb_chart(&chart)}));
        let output = operator.paste(&compare).unwrap();
        assert!(output.contains(&format!("MetalLB {version}")), "{output}");
        assert_eq!(objects(), before);
    }
}
