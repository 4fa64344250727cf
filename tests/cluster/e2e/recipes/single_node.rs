//! The README's check, and then the guide for manifests with its way back, on a single node whose own IP is the pool, as on a rented host
//! with one address.

use std::os::unix::fs::symlink;

use super::operator::{install_metallb, load_metallb, ready_images};
use crate::lab::FERROLB;
use crate::manual::{Section, paste};
use crate::{LATER, apply_file, curl, ingress, lab, wait_for, with_manifests};

const NODE_IP: &str = "172.30.0.11";

#[test]
#[ignore = "needs the lab with one node, and METALLB: tests/run recipes single_node"]
fn guide_switches_and_goes_back() {
    let folder = tempfile::tempdir().unwrap();
    let dist = folder.path();
    std::fs::create_dir(dist.join("amd64")).unwrap();
    symlink(FERROLB, dist.join("amd64/ferrolb")).unwrap();
    symlink(lab::root().join("manifests"), dist.join("manifests")).unwrap();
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

    let readme = Section::of("README.md", "Replace MetalLB 0.12");
    paste(dist, &readme.commands("preflight")).unwrap();
    paste(dist, &with_manifests::check()).unwrap();
    paste(dist, &with_manifests::switch()).unwrap();
    assert_served_by("/ferrolb/");
    paste(dist, &with_manifests::way_back()).unwrap();
    assert_served_by("/metallb/");
}
