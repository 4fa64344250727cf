//! MetalLB was installed from its manifest.

use crate::manual::Section;
use crate::recipes::operator::{
    Operator, POOL, REGISTRY, WRONG_REGISTRY, install_metallb, ready_images,
};
use crate::{LATER, kubectl, layer2_pool, wait_for, wait_for_rollout, with_manifests};

pub(super) fn start() -> Operator {
    Operator::start(|dist| install_metallb(dist, POOL))
}

#[test]
#[ignore = "needs the lab and METALLB: tests/run recipes pending"]
fn switch_fails_with_a_wrong_registry_and_succeeds_after_its_correction() {
    let mut operator = start();
    operator.paste(&with_manifests::check()).unwrap();
    let switch = with_manifests::switch();
    operator.fail_with_wrong_registry(&switch);

    // The check can be repeated too. The baseline has a Service that the test has deleted.
    operator.paste("rm announced.txt").unwrap();
    operator.paste(&with_manifests::check()).unwrap();
    for _ in 0..2 {
        operator.paste(&switch).unwrap();
        operator.assert_switched(2);
    }
    operator.assert_freed_ip_is_assigned();
}

#[test]
#[ignore = "needs the lab and METALLB: tests/run recipes pending"]
fn way_back_fails_only_if_it_loses_an_ip() {
    let mut operator = start();
    operator.paste(&with_manifests::check()).unwrap();
    operator.paste(&with_manifests::switch()).unwrap();
    operator.assert_switched(2);
    operator.delete_pending_service();
    let back = with_manifests::way_back();
    let output = operator.paste(&back).unwrap();
    assert!(output.contains("\nMetalLB 0.12.1"), "{output}");
    operator.assert_metallb_runs();

    // Against the guide's advice, the saved manifest has an old ConfigMap, with a smaller pool.
    operator.paste(&with_manifests::switch()).unwrap();
    let old_config_map = layer2_pool("172.30.0.128/31");
    operator
        .paste(&format!("echo '---\n{old_config_map}' >>metallb-0.12.yaml"))
        .unwrap();
    let output = operator
        .paste(&back.replace("--wait", "--wait=20s"))
        .unwrap_err();
    assert!(output.contains("error[no-longer-announced]"), "{output}");
}

#[test]
#[ignore = "needs the lab and METALLB: tests/run recipes pending"]
fn guide_and_preflight_have_the_same_commands_which_keep_all_ips() {
    let mut operator = start();
    let (check, switch) = (with_manifests::check(), with_manifests::switch());
    let printed = operator.printed_blocks();
    assert!(check.starts_with(printed[0].trim_end()));
    assert_eq!(printed[1..], [switch.as_str()]);
    operator.paste(&check).unwrap();
    operator.paste(&switch).unwrap();
    operator.assert_switched(2);
}

#[test]
#[ignore = "needs the lab and METALLB: tests/run recipes pending"]
fn controller_at_zero_replicas_does_not_block_the_switch() {
    let mut operator = start();
    kubectl(&[
        "scale",
        "-n",
        "metallb-system",
        "deployment/controller",
        "--replicas=0",
    ]);
    wait_for_rollout();
    let status = operator.paste("ferrolb status").unwrap_err();
    assert!(status.contains("scaled to 0"), "{status}");
    operator.paste(&with_manifests::check()).unwrap();
    operator.paste(&with_manifests::switch()).unwrap();
    operator.assert_switched(2);
}

#[test]
#[ignore = "needs the lab and METALLB: tests/run recipes pending"]
fn kustomization_keeps_all_ips_with_the_override() {
    let mut operator = start();
    let section = |heading| Section::of("docs/replace-with-other-tools.md", heading);
    let resources = "resources: [manifests/namespace.yaml, manifests/metallb.yaml]";
    let apply = |lines: &str| {
        format!("echo '{resources}\n{lines}' >kustomization.yaml && kubectl apply -k .")
    };
    let first_change = section("With manifests");
    let guard = format!(
        "{} && kubectl apply",
        first_change.commands("--dry-run").trim()
    );
    operator
        .paste(
            &apply(&first_change.command_in_row("a kustomization"))
                .replace("kubectl apply", &guard),
        )
        .unwrap();
    // The speakers' rollout has not ended, and only the first line of `status` matters here.
    let output = operator
        .paste(&section("4. Make the second change").commands("rollout status"))
        .unwrap_or_else(|output| output);
    let names_ferrolb = ["controller 1/1 (FerroLB", "\nFerroLB "]
        .iter()
        .any(|text| output.contains(text));
    assert!(names_ferrolb, "{output}");
    operator.paste(&apply("")).unwrap();
    operator.assert_switched(2);
}

/// The control for the other tests. No Service is pending, so that the second controller does no harm.
#[test]
#[ignore = "needs the lab and METALLB: tests/run recipes pending"]
fn single_apply_starts_a_second_controller_which_status_reports() {
    let mut operator = start();
    kubectl(&["delete", "service/admin"]);
    operator.addresses = crate::addresses();
    operator.paste(&with_manifests::check()).unwrap();
    operator.build(WRONG_REGISTRY);
    operator
        .paste("kubectl apply -f manifests/metallb.yaml")
        .unwrap();
    wait_for("two controllers of MetalLB are ready", LATER, || {
        (ready_images("controller").len() == 2).then_some(())
    });
    assert_eq!(operator.controller_pods.created().len(), 1);
    let status = operator.paste("ferrolb status").unwrap_err();
    assert!(status.contains("warning[two-controllers]"), "{status}");

    operator.controller_pods = crate::metallb::ControllerPods::watch();
    operator.build(REGISTRY);
    operator.paste(&with_manifests::switch()).unwrap();
    operator.assert_switched(2);
}
