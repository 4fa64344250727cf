//! Runs the blocks of `docs/leave.md` up to a real later MetalLB, with a full pool and a pending Service, and returns by
//! `docs/replace-later-metallb.md`. METALLB_LATER names the folder of that release, which is 0.13.7 or 0.16.2.

mod client;
mod guides;
mod modes;
mod network;
mod obstacle;
mod operator;
mod restarts;
mod ways_back;

use self::guides::{LEAVE, RETURN, commands, in_one_step};
use self::operator::Operator;
use super::operator::ready_images;
use super::uninstalling::assert_both_blocks_stop;
use crate::manual::helm_3_folder;
use crate::{addresses, kubectl};

#[test]
#[ignore = "needs the lab and METALLB_LATER: tests/run recipes leave"]
fn services_keep_their_ips_from_both_formats() {
    let operator = Operator::start_with_ferrolb(None);
    operator.step("1. Prepare").unwrap();
    operator.step("2. Create").unwrap();
    operator.change_to_metallb();

    operator.return_to_ferrolb();
    operator.step("1. Prepare").unwrap();
    operator.change_to_metallb();
    operator.replace_only_the_images_and_go_back();
}

#[test]
#[ignore = "needs the lab, Helm 3, Helm 4 and METALLB_LATER: tests/run recipes leave"]
fn services_keep_their_ips_with_each_helm() {
    for helm in [String::new(), helm_3_folder()] {
        let operator = Operator::start_with_ferrolb(Some(helm));
        operator.step("1. Prepare").unwrap();
        operator.step("2. Create").unwrap();
        operator.change_to_metallb();
        operator.return_to_ferrolb();
        operator.roll_back_with_helm();
    }
}

#[test]
#[ignore = "needs the lab with two nodes, Helm and METALLB_LATER: tests/run recipes leave"]
fn stalled_switch_stops_uninstalling_and_has_a_way_back() {
    let mut operator = Operator::start_with_ferrolb(None);
    operator.step("1. Prepare").unwrap();
    operator.step("2. Create").unwrap();
    operator.change_to_metallb();
    // Without a pending Service, a single apply is safe with each release.
    kubectl(&["delete", "service/admin"]);
    operator.addresses = addresses();
    for heading in ["Remove a leftover", "Check"] {
        operator.paste(&commands(RETURN, heading)).unwrap();
    }

    let switch = commands(RETURN, "With manifests");
    let single_apply = in_one_step(&switch);
    let prepare = commands(LEAVE, "1. Prepare");
    let (_, without_status) = prepare.split_once('\n').unwrap();
    // With the images that are missing, the rollout that stalls, and the number of speakers that keep running.
    for (block, images, rollout, speakers) in [
        (&switch, "", "deployment/controller", 2),
        (&single_apply, "", "deployment/controller", 1),
        (&switch, "speaker", "daemonset/speaker", 1),
    ] {
        operator.paste("rm metallb-$release").unwrap();
        operator.build_without(images);
        operator.stall(block, rollout);
        assert_eq!(ready_images("speaker").len(), speakers);
        assert_both_blocks_stop(operator.dist());

        operator.paste(without_status).unwrap();
        for heading in ["3. Verify", "4. Switch", "5. Remove"] {
            operator.step(heading).unwrap();
        }
        operator.assert_served_by_metallb();
    }
}
