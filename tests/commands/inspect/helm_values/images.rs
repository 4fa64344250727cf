//! FerroLB's chart rejects MetalLB's images.

use super::*;

#[test]
fn release_object_with_images_of_metallb_blocks_preflight() {
    let cluster = Installation::new("{}").cluster();
    for (image, is_rejected) in [
        ("repository: quay.io/metallb/speaker", true),
        ("repository: bitnamilegacy/metallb-speaker", true),
        (
            "repository: registry.example.com/team/speaker, tag: v0.12.1",
            true,
        ),
        ("repository: ''", true),
        (
            "repository: registry.example.com/team/speaker, tag: v0.1.0",
            false,
        ),
        (
            "repository: registry.example.com/not-metallb/speaker",
            false,
        ),
        ("pullPolicy: Always", false),
    ] {
        for component in ["controller", "speaker"] {
            let values = format!("{{{component}: {{image: {{{image}}}}}}}");
            let output = helm::preflight(
                &cluster,
                Some(&helm_release(&values, "")),
                is_rejected.into(),
            );
            assert_eq!(
                output.contains(&format!("remove {component}.image")),
                is_rejected
            );
            helm::preflight(&cluster, Some(&values), 0);
        }
    }
}

#[test]
fn image_of_a_disabled_component_does_not_count() {
    let cluster = Installation::new("{}").cluster();
    for enabled in [true, false] {
        let values = format!("{{speaker: {{enabled: {enabled}, image: {{tag: v0.12.1}}}}}}");
        // Without speakers, the Service is not announced.
        let output = helm::preflight(&cluster, Some(&helm_release(&values, "")), 1);
        assert_eq!(output.contains("speaker.image"), enabled);
    }
}
