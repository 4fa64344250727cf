//! `plan` does not approve a folder of which Kustomize applies less than `plan` has read.

use super::super::ip_changes::{lan, resource, spare};
use super::*;
use crate::kustomizations::UNLISTED;

/// The release's pools move from `configInline` to custom resources.
fn migration(kustomization: &str) -> (Cluster, Folder) {
    let mut cluster = Installation::new(&mapping(&[POOLS])).cluster();
    cluster.api_groups.push("metallb.io");
    let advertisement = resource("L2Advertisement", "all", &json!({}));
    let folder = Folder::new(&[
        ("kustomization.yaml", kustomization),
        ("release.yaml", &helm_release("{}", "")),
        ("pools.yaml", &lan().to_string()),
        ("spare.yaml", &spare().to_string()),
        ("announce.yaml", &advertisement.to_string()),
    ]);
    (cluster, folder)
}

#[test]
fn unlisted_file_that_a_service_needs_is_not_checked() {
    for (resources, unlisted) in [
        ("pools.yaml, announce.yaml, spare.yaml", None),
        ("pools.yaml, announce.yaml", None),
        ("pools.yaml, spare.yaml", Some("announce.yaml")),
        ("announce.yaml, spare.yaml", Some("pools.yaml")),
        ("", Some("pools.yaml")),
    ] {
        let (cluster, folder) = migration(&format!("resources: [release.yaml, {resources}]"));
        for words in [&["."][..], &[".", "pools.yaml", "announce.yaml"]] {
            let (verdict, output) = plan_in(&cluster, &folder, words);
            let expected = unlisted.map_or(Passes, |_| NotChecked);
            assert_eq!(verdict, expected, "{resources}");
            assert!(unlisted.is_none_or(|file| output.contains(file) && output.contains(UNLISTED)));
        }
        let files = ["release.yaml", "pools.yaml", "announce.yaml"];
        assert_eq!(plan_in(&cluster, &folder, &files).0, Passes);
    }
}

#[test]
fn unlisted_release_is_judged_too_and_is_not_checked_if_nothing_else_remains() {
    let cluster = Installation::new(&mapping(&[POOLS])).cluster();
    let other_range = POOLS.replace("192.0.2.", "198.51.100.");
    for (values, resources, expected) in [
        (POOLS, "release.yaml", Passes),
        (POOLS, "", NotChecked),
        (&other_range, "", Fails),
    ] {
        let folder = Folder::new(&[
            ("kustomization.yaml", &format!("resources: [{resources}]")),
            ("release.yaml", &helm_release(&mapping(&[values]), "")),
        ]);
        let (verdict, output) = plan_in(&cluster, &folder, &["."]);
        assert_eq!(verdict, expected, "{values} {resources}");
        assert_eq!(output.contains(UNLISTED), expected == NotChecked);
    }
}

#[test]
fn kustomization_that_cannot_be_built_is_not_checked() {
    const LISTED: &str = "resources: [release.yaml, pools.yaml, announce.yaml";
    for (end, is_broken) in [("]", false), ("", true), (", peers.yaml]", true)] {
        let (cluster, folder) = migration(&format!("{LISTED}{end}"));
        let (verdict, output) = plan_in(&cluster, &folder, &["."]);
        assert_eq!(verdict, if is_broken { NotChecked } else { Passes });
        assert_eq!(output.contains("this kustomization"), is_broken);
    }
}
