//! The only pod of a `Local` Service runs on a tainted node, for which the operator has patched a toleration into MetalLB's DaemonSet.

use serde_json::json;

use super::manifests::start;
use crate::manual::Section;
use crate::recipes::operator::{Operator, REGISTRY, block};
use crate::stack::with_manifest;
use crate::{
    LATER, apply, curl, ingress, kubectl, service, wait_for, wait_for_rollout, with_manifests,
};

const TAINT: &str = "dedicated=ingress:NoSchedule";

/// Gives the IP of `wiki` to the Service `ingress`.
fn serve_from_tainted_node(operator: &mut Operator) {
    let toleration = json!({"key": "dedicated", "operator": "Exists"});
    let patch =
        json!([{"op": "add", "path": "/spec/template/spec/tolerations/-", "value": toleration}]);
    operator
        .paste(&format!(
            "kubectl patch -n metallb-system daemonset/speaker --type=json -p '{patch}'
            kubectl taint node node-2 {TAINT}
            kubectl delete service admin wiki"
        ))
        .unwrap();
    wait_for_rollout();
    apply(&json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "ingress", "labels": {"app": "ingress"}},
        "spec": {"nodeName": "node-2", "tolerations": [toleration], "containers": [{"name": "nginx", "image": "nginx:1"}]},
    }).to_string());
    apply(&service("ingress").replace(
        "selector: {app: nginx}",
        "externalTrafficPolicy: Local, selector: {app: ingress}",
    ));
    wait_for("the Service replies", LATER, || {
        curl(&ingress("default", "ingress").pop()?)
    });
    operator.addresses = crate::addresses();
}

/// `toleration` is one line of YAML.
fn add_to_manifest(operator: &Operator, toleration: &str) {
    operator
        .paste(&format!(
            r"sed -i '/^kind: DaemonSet/,/^---/s/^      tolerations:$/&\n      - {toleration}/' manifests/metallb.yaml"
        ))
        .unwrap();
}

/// `commands` end with the comparison of the baseline.
fn assert_reports_lost_ip(operator: &Operator, commands: &str) {
    let output = operator
        .paste(&commands.replace("status --wait", "status --wait=20s"))
        .unwrap_err();
    assert!(
        output.contains("error[no-longer-announced] Service default/ingress"),
        "{output}"
    );
}

#[test]
#[ignore = "needs the lab and METALLB: tests/run recipes pending"]
fn toleration_survives_the_switch_and_an_upgrade() {
    let mut operator = start();
    serve_from_tainted_node(&mut operator);

    let output = operator.paste(&with_manifests::check()).unwrap();
    let (_, warning) = output
        .split_once("warning[speaker-lost] Node node-2")
        .expect(&output);
    assert!(
        warning.contains("can announce default/ingress\n"),
        "{warning}"
    );
    let advised = &warning[warning.find('{').unwrap()..=warning.find('}').unwrap()];
    add_to_manifest(&operator, advised);
    operator.paste(&with_manifests::switch()).unwrap();
    operator.assert_switched(2);

    // The next build lacks the toleration. In the lab, FerroLB's images also have MetalLB's names.
    operator.build(REGISTRY);
    operator
        .paste("sed -i 's|image: .*/speaker:.*|image: quay.io/metallb/speaker:v0.12.1|' manifests/metallb.yaml")
        .unwrap();
    let page = |heading| Section::of("docs/install.md", heading);
    let blocks = page("Upgrade the manifests").blocks("sh");
    let [diff, upgrade] = [0, 1].map(|index| with_manifest(&blocks[index]));
    let removes_toleration = |operator: &Operator, diff: &str| {
        let output = operator.paste(diff).unwrap_err();
        let count = |sign| {
            output
                .lines()
                .filter(|line| line.starts_with(sign) && line.ends_with(" key: dedicated"))
                .count()
        };
        count('-') > count('+')
    };
    operator
        .paste(&block("docs/install.md", "Upgrading"))
        .unwrap();
    assert!(removes_toleration(&operator, &diff));
    operator
        .paste("cp manifests/metallb.yaml unedited.yaml")
        .unwrap();
    let example = page("Taints").blocks("yaml").remove(0);
    let toleration = example.split_once("- ").unwrap().1.trim();
    add_to_manifest(&operator, toleration);
    assert!(!removes_toleration(&operator, &diff));
    operator.paste(&upgrade).unwrap();
    operator.assert_served();

    // The way back would remove the toleration too, because `metallb-0.12.yaml` lacks it.
    assert!(removes_toleration(
        &operator,
        &block(with_manifests::GUIDE, "Going back")
    ));

    // The control: an operator who overlooks the diff learns of the loss.
    operator
        .paste("mv unedited.yaml manifests/metallb.yaml")
        .unwrap();
    assert_reports_lost_ip(&operator, &upgrade);

    // If the node's speaker is the last to be deleted, the check starts while that pod is still Ready.
    add_to_manifest(&operator, toleration);
    operator.paste(&upgrade).unwrap();
    let patch = json!({"spec": {"updateStrategy": {"type": "OnDelete"}, "template": {"spec": {"tolerations": []}}}});
    let check = upgrade.lines().last().unwrap();
    assert_reports_lost_ip(
        &operator,
        &format!(
            "kubectl patch -n metallb-system daemonset/speaker -p '{patch}'
            kubectl delete -n metallb-system pods -l component=speaker --field-selector spec.nodeName=node-2 --wait=false
            {check}"
        ),
    );
    kubectl(&["taint", "node", "node-2", &format!("{TAINT}-")]);
    kubectl(&["delete", "pod", "ingress", "--now"]);
}
