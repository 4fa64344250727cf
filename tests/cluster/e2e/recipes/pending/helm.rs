//! MetalLB was installed from a chart. The lab has Kubernetes 1.25, which lacks PodSecurityPolicies.

use crate::manual::{helm_3_folder, run_commands};
use crate::recipes::operator::{METALLB_REGISTRY, Operator, POOL, block, ready_speakers};
use crate::{kubectl, layer2_pool, old_chart};

pub(super) const GUIDE: &str = "docs/replace-with-helm.md";

/// Makes the release look as if it had been installed before the upgrade to Kubernetes 1.25.
const ADD_POLICY_TO_HISTORY: &str = r#"
    secret='-n metallb-system secret/sh.helm.release.v1.metallb.v1'
    release=$(kubectl get $secret -o 'jsonpath={.data.release}' | base64 -d | base64 -d | gunzip |
      jq -c '.manifest += "\n---\napiVersion: policy/v1beta1\nkind: PodSecurityPolicy\nmetadata: {name: metallb-speaker}\n"' | gzip | base64 -w 0)
    kubectl patch $secret -p "{\"stringData\": {\"release\": \"$release\"}}""#;

/// Installs a release without values, whose ConfigMap is made by hand. `edit` changes the chart in the folder `metallb`.
fn start(edit: &str) -> Operator {
    Operator::start(|folder| {
        old_chart::write(&folder.join("metallb"), &format!("{METALLB_REGISTRY}/"));
        let config_map = layer2_pool(POOL).replace("name: config", "name: metallb");
        run_commands(
            folder,
            &format!(
                r#"kubectl delete clusterroles,clusterrolebindings -l app.kubernetes.io/instance=metallb
                kubectl create namespace metallb-system
                echo '{config_map}' | kubectl apply -f -
                sed -i 's/"create":true/"create":false/' metallb/values.yaml
                {edit}
                '{}/helm' install -n metallb-system metallb ./metallb --wait
                kubectl rollout status -n metallb-system daemonset/metallb-speaker"#,
                helm_3_folder()
            ),
        );
    })
}

/// Uses MetalLB's own chart if the folder METALLB has it, and otherwise the stand-in.
pub(super) fn start_with_real_chart() -> Operator {
    start(&format!(
        r#"if [ -d "$METALLB/chart" ]; then
          rm -r metallb && cp -r "$METALLB/chart" metallb
          sed -i 's|quay.io/metallb|{METALLB_REGISTRY}|' metallb/values.yaml
        fi"#
    ))
}

/// The guide's block, for the local chart and for values without `configInline`.
pub(super) fn way_back() -> String {
    block(GUIDE, "Going back")
        .replace("--rollback values.yaml", "--rollback")
        .replace("metallb/metallb", "./metallb")
}

pub(super) fn with_helm_3(commands: &str) -> String {
    format!("PATH='{}':$PATH\n{commands}", helm_3_folder())
}

#[test]
#[ignore = "needs the lab, Helm and METALLB: tests/run recipes pending"]
fn guide_fails_with_a_wrong_registry_and_succeeds_with_empty_values() {
    let mut operator = start("");
    let (check, switch) = (block(GUIDE, "1. Check"), block(GUIDE, "2. Switch"));
    assert_eq!(operator.printed_blocks(), [check.as_str(), &switch]);
    operator.paste(&check).unwrap();
    operator
        .paste("grep -xE 'null|\\{\\}' values.yaml")
        .unwrap();
    operator.fail_with_wrong_registry(&switch);

    // The baseline has a Service that the test has deleted.
    let deleted = operator.pending_and_working[0];
    operator
        .paste(&format!("sed -i /{deleted}/d announced.txt"))
        .unwrap();
    for commands in [switch.clone(), with_helm_3(&switch)] {
        operator.paste(&commands).unwrap();
        operator.assert_switched(2);
    }
    operator.assert_freed_ip_is_assigned();
}

#[test]
#[ignore = "needs the lab, Helm and METALLB: tests/run recipes pending"]
fn preflight_gets_past_a_pod_security_policy_in_the_history() {
    let mut operator = start("");
    operator.paste(ADD_POLICY_TO_HISTORY).unwrap();
    let [check, switch, fallback] = &operator.printed_blocks()[..] else {
        panic!("preflight prints three blocks");
    };
    assert_eq!(*fallback, block(GUIDE, "If Helm names PodSecurityPolicy"));
    operator.paste(check).unwrap();
    let error = operator.paste(switch).unwrap_err();
    assert!(error.contains("PodSecurityPolicy"), "{error}");
    operator.assert_served();
    operator.paste(fallback).unwrap();
    operator.assert_switched(2);
}

#[test]
#[ignore = "needs the lab, Helm and METALLB: tests/run recipes pending"]
fn release_without_rbac_keeps_one_controller() {
    let mut operator = start("");
    // MetalLB's RBAC stands in for the operator's own.
    kubectl(&[
        "annotate",
        "-n",
        "metallb-system",
        "clusterroles,clusterrolebindings,roles,rolebindings",
        "-l",
        "app.kubernetes.io/instance=metallb",
        "helm.sh/resource-policy=keep",
    ]);
    operator
        .paste("echo 'rbac: {create: false}' >values.yaml")
        .unwrap();
    for heading in ["1. Check", "2. Switch"] {
        operator
            .paste(&with_helm_3(&block(GUIDE, heading)))
            .unwrap();
    }
    operator.assert_switched(1);
}

#[test]
#[ignore = "needs the lab, Helm and METALLB: tests/run recipes pending"]
fn other_selectors_block_until_the_workloads_are_deleted() {
    // As in the chart `stable/metallb`, the selectors have the label `app`.
    let mut operator =
        start("sed -i 's|app.kubernetes.io/name|app|' metallb/templates/objects.yaml");
    let output = operator.paste(&block(GUIDE, "1. Check")).unwrap_err();
    assert!(output.contains("error[selector-changes]"), "{output}");
    let (deletion, speakers) = (block(GUIDE, "If a selector changes"), ready_speakers());
    // FerroLB's chart rejects MetalLB's images.
    operator
        .paste("echo 'speaker: {image: {repository: quay.io/metallb/speaker, tag: v0.9.5}}' >values.yaml")
        .unwrap();
    for commands in [deletion.clone(), with_helm_3(&deletion)] {
        operator.paste(&commands).unwrap_err();
    }
    assert_eq!(ready_speakers(), speakers);
    operator.paste("echo '{}' >values.yaml").unwrap();
    for commands in [deletion, block(GUIDE, "2. Switch")] {
        operator.paste(&commands).unwrap();
    }
    operator.assert_switched(2);

    // These values have no `configInline`. First the pending Service stops the block, and then the missing chart.
    let back = block(GUIDE, "Going back if").replace("--rollback values.yaml", "--rollback");
    let speakers = ready_speakers();
    let output = operator.paste(&back).unwrap_err();
    assert!(output.contains("pending-services"), "{output}");
    operator.delete_pending_service();
    operator.paste(&back).unwrap_err();
    assert_eq!(ready_speakers(), speakers);
    operator
        .paste("mkdir stable && mv metallb stable/")
        .unwrap();
    operator.paste(&with_helm_3(&back)).unwrap();
    operator.assert_metallb_runs();
}
