//! The README's switch and way back on a single node whose own IP is the pool, as on a rented host with one address.

use super::operator::{install_metallb, load_metallb, prepare_dist, readme, ready_images};
use crate::manual::paste;
use crate::{LATER, apply_file, curl, ingress, lab, wait_for};

const NODE_IP: &str = "172.30.0.11";

#[test]
#[ignore = "needs the lab with one node, and METALLB: tests/run recipes single_node"]
fn readme_switches_and_goes_back() {
    let folder = tempfile::tempdir().unwrap();
    let dist = folder.path();
    prepare_dist(dist);
    std::os::unix::fs::symlink(lab::root().join("manifests"), dist.join("manifests")).unwrap();
    load_metallb();
    install_metallb(dist, &format!("{NODE_IP}/32"));
    apply_file("manifests/tutorial-2.yaml");
    let assert_served_by = |product: &str| {
        wait_for("the Service replies", LATER, || curl(NODE_IP));
        assert_eq!(ingress("default", "nginx"), [NODE_IP]);
        let speakers = ready_images("speaker");
        assert!(
            speakers.len() == 1 && speakers[0].contains(product),
            "{speakers:?}"
        );
    };
    assert_served_by("/metallb/");

    paste(dist, &readme("--save-baseline")).unwrap();
    paste(dist, &readme("replicas: 1")).unwrap();
    assert_served_by("/ferrolb/");
    paste(dist, &readme("--rollback")).unwrap();
    assert_served_by("/metallb/");
}
