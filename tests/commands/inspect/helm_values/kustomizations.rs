//! `plan` does not approve a folder of which Kustomize applies less than `plan` has read.

use super::super::ip_changes::{lan, pool, resource, spare};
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
fn unlisted_file_in_a_subfolder_that_a_service_needs_is_not_checked() {
    let (cluster, _) = migration("");
    let (release, lan) = (helm_release("{}", ""), lan().to_string());
    let advertisement = resource("L2Advertisement", "all", &json!({})).to_string();
    let own_kustomizations = [
        ("pools/kustomization.yaml", "resources: [lan.yaml]"),
        ("l2/kustomization.yaml", "resources: [all.yaml]"),
    ];
    for (resources, more, expected) in [
        ("pools/lan.yaml, l2/all.yaml", &[][..], Passes),
        ("pools/lan.yaml", &[], NotChecked),
        ("pools, l2", &own_kustomizations, Passes),
        ("pools", &own_kustomizations, NotChecked),
        ("", &own_kustomizations, Passes),
    ] {
        let kustomization = format!("resources: [release.yaml, {resources}]");
        let files = [
            ("kustomization.yaml", &*kustomization),
            ("release.yaml", &release),
            ("pools/lan.yaml", &lan),
            ("l2/all.yaml", &advertisement),
        ];
        let folder = Folder::new(&[&files, more].concat());
        let (verdict, output) = plan_in(&cluster, &folder, &["."]);
        assert_eq!(verdict, expected, "{resources}");
        assert_eq!(output.contains(UNLISTED), expected == NotChecked);
        assert_eq!(plan_in(&cluster, &folder, &[".", "l2"]).0, Passes);
    }
}

#[test]
fn intended_change_of_an_ip_does_not_hide_an_unlisted_file() {
    let (mut one_service, _) = migration("");
    one_service.serve("default/web", Some("192.0.2.1"));
    let mut two_services = one_service.clone();
    two_services.serve("default/mail", Some("192.0.2.5"));
    let smaller = pool("lan", "192.0.2.2-192.0.2.9").to_string();
    let advertisement = resource("L2Advertisement", "all", &json!({})).to_string();
    let unused = resource(
        "L2Advertisement",
        "unused",
        &json!({"ipAddressPools": ["other"]}),
    );
    // With one Service, the listed files harm no further one, but leave its new IP unannounced.
    for cluster in [one_service, two_services] {
        for (resources, is_needed) in [("pools.yaml, announce.yaml", false), ("pools.yaml", true)] {
            let kustomization = format!("resources: [release.yaml, {resources}]");
            let folder = Folder::new(&[
                ("kustomization.yaml", &kustomization),
                ("release.yaml", &helm_release("{}", "")),
                ("pools.yaml", &smaller),
                ("announce.yaml", &advertisement),
                ("unused.yaml", &unused.to_string()),
            ]);
            let (verdict, output) = plan_in(&cluster, &folder, &["."]);
            assert_eq!(verdict, Fails);
            assert_eq!(output.contains(UNLISTED), is_needed, "{resources}");
        }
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
