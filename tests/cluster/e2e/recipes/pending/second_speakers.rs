//! The operator follows a recipe that does not suit the way in which MetalLB was installed.

use super::helm::start_with_real_chart;
use super::manifests::start as start_with_manifests;
use crate::manual::{Section, run_commands};
use crate::recipes::operator::{METALLB_REGISTRY, Operator, POOL, block, ready_speakers};
use crate::{LATER, layer2_pool, wait_for, with_manifests};

/// Installs MetalLB's manifest in the namespace `lb`.
fn start_in_another_namespace() -> Operator {
    Operator::start(|folder| {
        let config_map = layer2_pool(POOL).replace("metallb-system", "lb");
        run_commands(
            folder,
            &format!(
                r#"kubectl create namespace lb
                sed 's|quay.io/metallb|{METALLB_REGISTRY}|; s/namespace: metallb-system/namespace: lb/' "$METALLB/metallb.yaml" >metallb-0.12.yaml
                kubectl apply -f metallb-0.12.yaml
                echo '{config_map}' | kubectl apply -f -
                kubectl rollout status -n lb deployment/controller
                kubectl rollout status -n lb daemonset/speaker"#
            ),
        );
    })
}

/// The commands must fail, and leave MetalLB's speakers and RBAC alone. Returns their output.
fn assert_stops(operator: &mut Operator, commands: &str) -> String {
    let state = || {
        let kinds = "clusterroles,clusterrolebindings";
        let versions = crate::kubectl(&[
            "get",
            kinds,
            "-o",
            "jsonpath={.items[*].metadata.resourceVersion}",
        ]);
        (ready_speakers(), versions)
    };
    let before = state();
    let output = operator.paste(commands).unwrap_err();
    assert_eq!((before.0.len(), state()), (2, before));
    operator.assert_served();
    output
}

/// The recipe for a first installation with Helm. An operator would go on if the namespace exists.
fn helm_install() -> String {
    let commands = Section::of("docs/helm.md", "Install the chart").commands("helm install");
    let commands = commands.replace("$VERSION", ferrolb::VERSION);
    format!("set +e\n{commands}")
}

fn getting_started() -> String {
    Section::of("docs/getting-started.md", "1. Install").commands("kubectl apply")
}

/// Starts from FerroLB's speakers beside MetalLB's in the namespace `lb`. `method` is the comment above the block that removes them.
fn take_the_way_out(operator: &mut Operator, method: &str) {
    wait_for("`status` names both DaemonSets", LATER, || {
        let output = operator.paste("ferrolb status -n lb").err()?;
        let names_both = output.contains("lb/speaker") && output.contains("metallb-system/");
        (names_both && output.contains("#two-sets-of-speakers")).then_some(())
    });
    let blocks = Section::of("docs/troubleshooting.md", "Two sets of speakers").blocks("sh");
    for block in blocks
        .iter()
        .filter(|block| !block.starts_with('#') || block.starts_with(method))
    {
        operator
            .paste(&format!(
                "namespace=metallb-system release=metallb\n{block}"
            ))
            .unwrap();
    }
    operator
        .paste("ferrolb status --wait -n lb --ignore-applications --baseline announced.txt")
        .unwrap();
    operator.assert_metallb_runs();
}

#[test]
#[ignore = "needs the lab, Helm and METALLB: tests/run recipes pending"]
fn switch_with_manifests_stops_after_an_installation_with_helm() {
    let mut operator = start_with_real_chart();
    operator.paste(&with_manifests::check()).unwrap();
    let output = assert_stops(&mut operator, &with_manifests::switch());
    assert!(output.contains("NotFound"), "{output}");

    let output = assert_stops(&mut operator, &getting_started());
    assert!(output.contains("metallb-speaker"), "{output}");
}

#[test]
#[ignore = "needs the lab, Helm and METALLB: tests/run recipes pending"]
fn helm_install_stops_beside_the_manifests() {
    let mut operator = start_with_manifests();
    let output = assert_stops(&mut operator, &helm_install());
    assert!(output.contains("metallb-system/speaker"), "{output}");

    // The way out must not remove MetalLB's own workloads, which have the names of FerroLB's.
    let way_out = block("docs/troubleshooting.md", "Two sets of speakers");
    assert_stops(&mut operator, &way_out);
}

#[test]
#[ignore = "needs the lab, Helm and METALLB: tests/run recipes pending"]
fn another_namespace_stops_the_switch_and_has_a_way_out() {
    let mut operator = start_in_another_namespace();
    operator.paste(&with_manifests::check()).unwrap();
    let output = assert_stops(&mut operator, &with_manifests::switch());
    assert!(output.contains("NotFound"), "{output}");

    let output = assert_stops(&mut operator, &getting_started());
    assert!(output.contains("daemonset.apps/speaker"), "{output}");

    // The chart does not look into this namespace, and a plain `kubectl apply` has no check.
    operator.paste(&helm_install()).ok();
    take_the_way_out(&mut operator, "# Helm");
    operator
        .paste("kubectl apply -f manifests/namespace.yaml -f manifests/metallb.yaml")
        .unwrap();
    take_the_way_out(&mut operator, "# Manifests");
    operator.assert_freed_ip_is_assigned();

    // The baseline has a Service that the test has deleted.
    operator.paste("rm announced.txt").unwrap();
    operator.paste(&with_manifests::check()).unwrap();
    let adapt = block("docs/replace-metallb.md", "In another namespace");
    let switch = with_manifests::switch().replace("-n metallb-system", "-n lb");
    operator
        .paste(&format!("namespace=lb\n{adapt}{switch}"))
        .unwrap();
    operator.assert_switched(2);
}
