//! The switch has stalled, and the operator first tries to uninstall FerroLB, and then takes the way back.

use super::{helm, manifests};
use crate::recipes::operator::{Operator, REGISTRY, block, ready_images};
use crate::recipes::uninstalling::assert_both_blocks_stop;
use crate::{LATER, wait_for, with_manifests};

/// Runs the switch with a speaker image that cannot be pulled. The controllers are replaced, and one speaker stops.
fn stall_speakers(operator: &Operator, switch: &str) {
    operator.build_without_speaker_image();
    let impatient = switch
        .replace("daemonset/speaker &&", "daemonset/speaker --timeout=20s &&")
        .replace("--wait &&", "--wait --timeout=20s &&");
    operator.paste(&impatient).unwrap_err();
    wait_for(
        "FerroLB's controllers run beside one speaker of MetalLB",
        LATER,
        || {
            let controllers = ready_images("controller");
            let are_replaced = controllers.len() == 2
                && controllers.iter().all(|image| image.starts_with(REGISTRY));
            (are_replaced && ready_images("speaker").len() == 1).then_some(())
        },
    );
}

fn stall_and_give_up(mut operator: Operator, guide: &str, way_back: &str) {
    operator.delete_pending_service();
    operator.paste(&block(guide, "1. Check")).unwrap();
    let switch = block(guide, "2. Switch");
    for stall in [Operator::stall, stall_speakers] {
        stall(&operator, &switch);
        assert_both_blocks_stop(&operator.dist());
        operator.assert_served();
        operator.paste(way_back).unwrap();
        operator.assert_metallb_runs();
    }
}

#[test]
#[ignore = "needs the lab, Helm and METALLB: tests/run recipes pending"]
fn with_manifests() {
    let way_back = with_manifests::way_back();
    stall_and_give_up(manifests::start(), with_manifests::GUIDE, &way_back);
}

#[test]
#[ignore = "needs the lab, Helm and METALLB: tests/run recipes pending"]
fn with_helm() {
    stall_and_give_up(
        helm::start_with_real_chart(),
        helm::GUIDE,
        &helm::way_back(),
    );
}
