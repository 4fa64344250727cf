//! The switch with Helm fails repeatedly. The lab has Kubernetes 1.24, where each change of a stalled DaemonSet stops another pod.

use super::helm::{GUIDE, start_with_real_chart, way_back, with_helm_3};
use crate::lab;
use crate::recipes::operator::{Operator, REGISTRY, block, ready_speakers};

fn update_strategy() -> serde_json::Value {
    let speakers = lab::get(&["daemonset/metallb-speaker", "-n", "metallb-system"]);
    speakers["spec"]["updateStrategy"]["type"].clone()
}

/// The second attempt has a pull Secret, which changes the speakers' pod template again.
fn stall_twice(operator: &mut Operator, switch: &str) {
    for values in ["{}", "imagePullSecrets: [{name: registry}]"] {
        operator
            .paste(&format!("echo '{values}' >values.yaml"))
            .unwrap();
        operator.stall(switch);
        operator.assert_served();
    }
    operator.paste("echo '{}' >values.yaml").unwrap();
}

fn stall_go_back_and_switch(with_helm: fn(&str) -> String) {
    let mut operator = start_with_real_chart();
    operator.paste(&block(GUIDE, "1. Check")).unwrap();
    let switch = with_helm(&block(GUIDE, "2. Switch"));
    let speakers = ready_speakers();

    stall_twice(&mut operator, &switch);
    operator.delete_pending_service();
    operator.paste(&with_helm(&way_back())).unwrap();
    operator.assert_metallb_runs();
    assert_eq!(ready_speakers(), speakers);
    assert_eq!(update_strategy(), "RollingUpdate");

    stall_twice(&mut operator, &switch);
    operator.build(REGISTRY);
    operator.paste(&switch).unwrap();
    operator.assert_switched(2);
    assert_eq!(update_strategy(), "RollingUpdate");
}

#[test]
#[ignore = "needs the lab, Helm and METALLB: tests/run recipes pending"]
fn failed_attempts_with_helm_3_stop_no_speaker() {
    stall_go_back_and_switch(with_helm_3);
}

#[test]
#[ignore = "needs the lab, Helm and METALLB: tests/run recipes pending"]
fn failed_attempts_with_helm_4_stop_no_speaker() {
    stall_go_back_and_switch(str::to_owned);
}
