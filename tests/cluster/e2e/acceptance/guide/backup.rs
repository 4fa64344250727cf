//! Uninstalls FerroLB with the blocks of `docs/install.md`, and restores their backup. `recipes::backup` tests when the uninstall must stop.

use super::Journey;
use super::page::blocks_of;
use crate::apply;

fn commands(journey: &Journey, heading: &str) -> String {
    blocks_of("docs/install.md", heading, journey.method).concat()
}

pub(super) fn uninstall_and_restore(journey: &Journey) {
    println!("== uninstall, and restore the backup");
    let uninstall = commands(journey, "Back up") + &commands(journey, "Uninstalling");
    // The lab's router has no password, so no BGPPeer needs this Secret.
    apply(
        "apiVersion: v1
kind: Secret
metadata: {name: bgp-password, namespace: metallb-system}
type: kubernetes.io/basic-auth
stringData: {password: secret}
",
    );
    let before = journey.configuration();

    journey.assert_stops(&uninstall.replace("$1/bgp-passwords.yaml", "/dev/full"));
    journey.run("rm -r ferrolb-backup");

    journey.run(&uninstall);
    assert_ne!(journey.configuration(), before);
    journey.assert_stops(&uninstall);

    let restore = commands(journey, "Restore the backup");
    journey.run(&restore);
    journey.assert_changes_nothing(&restore);
    assert_eq!(journey.configuration(), before);
    journey.run("ferrolb status --wait --ignore-applications --baseline announced.txt");
    journey.assert_served();
    journey.run("rm -r ferrolb-backup");
}
