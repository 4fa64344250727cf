//! `check` and `migrate verify` do not approve a folder of which Kustomize applies less than they have read.

use crate::folder::Folder;
use crate::own_release::{flux_release, release};

pub(crate) const UNLISTED: &str = "does not list this file";

const POOL: &str = "{apiVersion: metallb.io/v1beta1, kind: IPAddressPool, metadata: {name: lan}, spec: {addresses: [192.0.2.0/28]}}";
const ADVERTISEMENT: &str =
    "{apiVersion: metallb.io/v1beta1, kind: L2Advertisement, metadata: {name: lan}}";
const POOLS: &str = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.0/28]}]";
const SERVICE: &str = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, ports: [{port: 80}]}}";

fn config_map() -> String {
    format!(
        "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: config}}, data: {{config: '{POOLS}'}}}}"
    )
}

/// The folder `lb` has custom resources with the same effect as `old.yaml`.
fn migration(kustomization: &str, more: &[(&str, &str)]) -> Folder {
    let old = config_map();
    let files = [
        ("old.yaml", &*old),
        ("web.yaml", SERVICE),
        ("lb/kustomization.yaml", kustomization),
        ("lb/pools.yaml", POOL),
        ("lb/announce.yaml", ADVERTISEMENT),
    ];
    Folder::new(&[&files, more].concat())
}

/// The exit codes and the outputs of both commands, with `--strict`.
fn check_and_verify(folder: &Folder, input: &str) -> [(i32, String); 2] {
    [
        format!("check --strict {input}"),
        format!("migrate verify --strict old.yaml --services web.yaml --resources {input}"),
    ]
    .map(|line| folder.run(&line))
}

#[test]
fn unlisted_file_that_the_folder_needs_is_not_checked() {
    for (resources, unlisted) in [
        ("pools.yaml, announce.yaml", None),
        ("pools.yaml", Some("lb/announce.yaml")),
        ("announce.yaml", Some("lb/pools.yaml")),
        ("", Some("lb/pools.yaml")),
    ] {
        let folder = migration(&format!("resources: [{resources}]"), &[]);
        for (code, output) in check_and_verify(&folder, "lb") {
            assert_eq!(code, i32::from(unlisted.is_some()), "{resources}");
            assert_eq!(output.contains(UNLISTED), unlisted.is_some());
            assert!(unlisted.is_none_or(|file| output.contains(file)));
        }
        // Without `--strict`, the verdict only says so.
        let (code, output) = folder.run("check lb");
        assert_eq!((code, output.contains(": valid")), (0, unlisted.is_none()));
        let (code, output) =
            folder.run("migrate verify old.yaml --services web.yaml --resources lb");
        assert_eq!(
            (code, output.contains("not checked")),
            (0, unlisted.is_some())
        );
    }
}

#[test]
fn unlisted_file_counts_only_if_it_is_named_without_its_folder() {
    let folder = migration("resources: [pools.yaml]", &[]);
    for (input, expected) in [
        ("lb lb/announce.yaml", 1),
        ("lb/announce.yaml lb", 1),
        ("lb/pools.yaml lb/announce.yaml", 0),
        ("lb/kustomization.yaml lb/announce.yaml", 0),
    ] {
        let (code, _) = folder.run(&format!("check --strict {input}"));
        assert_eq!(code, expected, "{input}");
    }
}

#[test]
fn file_that_another_kustomization_lists_is_applied() {
    let overlay = "resources: [../lb, ../lb/announce.yaml]";
    let folder = migration(
        "resources: [pools.yaml]",
        &[("prod/kustomization.yaml", overlay)],
    );
    assert_eq!(folder.run("check --strict prod").0, 0);
    assert_eq!(folder.run("check --strict lb").0, 1);
}

#[test]
fn unlisted_file_that_nothing_needs_stops_nothing() {
    let second = ADVERTISEMENT.replace("lan", "second");
    let release = flux_release("values: {}");
    for text in [&second, &release] {
        let folder = migration(
            "resources: [pools.yaml, announce.yaml]",
            &[("lb/unused.yaml", text)],
        );
        for (code, output) in check_and_verify(&folder, "lb") {
            assert!(code == 0 && !output.contains(UNLISTED), "{text}");
        }
    }
}

/// Like [`migration`], with the custom resources in the subfolders `pools` and `l2`.
fn migration_in_subfolders(resources: &str, more: &[(&str, &str)]) -> Folder {
    let (old, kustomization) = (config_map(), format!("resources: [{resources}]"));
    let files = [
        ("old.yaml", &*old),
        ("web.yaml", SERVICE),
        ("lb/kustomization.yaml", &kustomization),
        ("lb/pools/lan.yaml", POOL),
        ("lb/l2/lan.yaml", ADVERTISEMENT),
    ];
    Folder::new(&[&files, more].concat())
}

const OWN_KUSTOMIZATIONS: [(&str, &str); 2] = [
    ("lb/pools/kustomization.yaml", "resources: [lan.yaml]"),
    ("lb/l2/kustomization.yaml", "resources: [lan.yaml]"),
];

#[test]
fn file_in_a_subfolder_is_unlisted_if_the_kustomization_above_reaches_other_resources() {
    let second = ADVERTISEMENT.replace("lan", "second");
    let (unused, release) = (
        [("lb/drafts/second.yaml", &*second)],
        flux_release("values: {}"),
    );
    for (resources, more, unlisted) in [
        ("pools/lan.yaml, l2/lan.yaml", &[][..], None),
        ("pools/lan.yaml", &[], Some("lb/l2/lan.yaml")),
        ("l2/lan.yaml", &[], Some("lb/pools/lan.yaml")),
        ("pools, l2", &OWN_KUSTOMIZATIONS, None),
        ("pools", &OWN_KUSTOMIZATIONS, Some("lb/l2/lan.yaml")),
        ("l2", &OWN_KUSTOMIZATIONS, Some("lb/pools/lan.yaml")),
        ("pools/lan.yaml, l2/lan.yaml", &unused, None),
        ("release.yaml", &[("lb/release.yaml", &*release)], None),
    ] {
        let folder = migration_in_subfolders(resources, more);
        for (code, output) in check_and_verify(&folder, "lb") {
            assert_eq!(code, i32::from(unlisted.is_some()), "{resources}");
            assert_eq!(output.contains(UNLISTED), unlisted.is_some());
            assert!(unlisted.is_none_or(|file| output.contains(file) && output.contains("\"lb\"")));
        }
    }
}

#[test]
fn subfolder_that_is_applied_by_itself_needs_no_entry_above() {
    for (resources, more) in [("pools/lan.yaml", &[][..]), ("pools", &OWN_KUSTOMIZATIONS)] {
        let folder = migration_in_subfolders(resources, more);
        for (input, expected) in [
            ("lb lb/l2", 0),
            ("lb lb/pools", 1),
            ("lb lb/l2/lan.yaml", 1),
        ] {
            let (code, _) = folder.run(&format!("check --strict {input}"));
            assert_eq!(code, expected, "{resources}: {input}");
        }
        // None of these objects mentions the load balancer.
        for (kind, spec, expected) in [
            ("Kustomization", "{path: ./lb/l2}", 0),
            ("Kustomization", "{path: ./lb}", 1),
            ("Application", "{source: {path: lb/l2}}", 0),
            ("Application", "{sources: [{path: lb}, {path: lb/l2}]}", 0),
            ("Application", "{source: {path: lb/pools}}", 1),
        ] {
            let owner = release(kind, "network", spec);
            let files = [more, &[("lb/owners/network.yaml", &*owner)]].concat();
            let folder = migration_in_subfolders(resources, &files);
            for (code, _) in check_and_verify(&folder, "lb") {
                assert_eq!(code, expected, "{resources}: {owner}");
            }
        }
    }
}

#[test]
fn overlay_below_another_one_is_not_unlisted() {
    let of_staging = POOL.replace("192.0.2.", "198.51.100.");
    let folder = Folder::new(&[
        ("kustomization.yaml", "resources: [base, pool.yaml]"),
        ("pool.yaml", POOL),
        ("base/kustomization.yaml", "resources: [l2.yaml]"),
        ("base/l2.yaml", ADVERTISEMENT),
        (
            "staging/kustomization.yaml",
            "resources: [../base, pool.yaml]",
        ),
        ("staging/pool.yaml", &of_staging),
    ]);
    assert_eq!(folder.run("check --strict .").0, 0);
}

#[test]
fn unlisted_second_configuration_is_checked_too() {
    for (example, expected) in [(POOL.to_owned(), 0), (POOL.replace("/28", "/33"), 1)] {
        let more = [
            ("lb/example/pools.yaml", &*example),
            ("lb/example/announce.yaml", ADVERTISEMENT),
        ];
        let folder = migration("resources: [pools.yaml, announce.yaml]", &more);
        let (code, output) = folder.run("check --strict lb");
        assert_eq!((code, output.contains(UNLISTED)), (expected, false));
    }
}

#[test]
fn warning_names_no_file_of_a_disabled_application() {
    let shop = "{apiVersion: v1, kind: ConfigMap, metadata: {name: shop}}";
    let folder = migration("resources: [pools.yaml]", &[("lb/shop.yaml", shop)]);
    let (code, output) = folder.run("check --strict lb");
    assert!(code == 1 && !output.contains("shop.yaml"));
}

#[test]
fn config_maps_and_releases_can_be_unlisted_but_values_cannot() {
    let values = format!("configInline: {{{POOLS}}}");
    let release = flux_release(&format!("values: {{{values}}}"));
    for (text, needs_listing) in [(&config_map(), true), (&release, true), (&values, false)] {
        for (resources, is_listed) in [("config.yaml", true), ("", false)] {
            let kustomization = format!("resources: [{resources}]");
            let more = [
                ("old/kustomization.yaml", &*kustomization),
                ("old/config.yaml", text),
            ];
            let folder = migration("resources: [pools.yaml, announce.yaml]", &more);
            for line in [
                "check --strict old",
                "migrate verify --strict old --services web.yaml --resources lb",
            ] {
                let (code, output) = folder.run(line);
                let stops = needs_listing && !is_listed;
                assert_eq!((code, output.contains(UNLISTED)), (i32::from(stops), stops));
            }
        }
    }
}

#[test]
fn secret_is_never_unlisted() {
    let peer = "{apiVersion: metallb.io/v1beta2, kind: BGPPeer, metadata: {name: router}, \
                spec: {myASN: 64512, peerASN: 64513, peerAddress: 192.0.2.254, passwordSecret: {name: metallb-peer}}}";
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: metallb-peer}, type: kubernetes.io/basic-auth, stringData: {password: a}}";
    let routes = ADVERTISEMENT.replace("L2", "BGP");
    // The unlisted advertisement makes the command judge the folder twice.
    let more = [
        ("lb/peer.yaml", peer),
        ("lb/secret.yaml", secret),
        ("lb/routes.yaml", &routes),
    ];
    let folder = migration("resources: [peer.yaml, routes.yaml]", &more);
    let (_, output) = folder.run("check --strict lb");
    assert!(output.contains(UNLISTED) && !output.contains("secret.yaml"));
}

#[test]
fn kustomization_that_cannot_be_built_is_not_checked() {
    let with_entry = |entry: &str| format!("resources: [pools.yaml, announce.yaml, '{entry}']");
    for (kustomization, is_broken) in [
        ("resources: [pools.yaml, announce.yaml".to_owned(), true),
        ("[pools.yaml, announce.yaml]".to_owned(), true),
        (with_entry("peers.yaml"), true),
        (with_entry("../peers/router.yml"), true),
        (with_entry("../web.yaml"), false),
        (with_entry("peers"), false),
        (with_entry("${SITE}.yaml"), false),
        (with_entry("https://example.com/metallb.yaml"), false),
        (with_entry("github.com/team/lb/metallb.yaml"), false),
        (with_entry("git@example.com:lb.yaml"), false),
        (
            "{resources: [pools.yaml, announce.yaml], crds: [schema.json]}".to_owned(),
            false,
        ),
    ] {
        let folder = migration(&kustomization, &[]);
        for (code, output) in check_and_verify(&folder, "lb") {
            assert_eq!(code, i32::from(is_broken), "{kustomization}");
            assert_eq!(output.contains("this kustomization"), is_broken);
            assert!(!output.contains(UNLISTED));
            assert!(!is_broken || !output.contains(": valid"));
        }
        let (code, _) = folder.run("check --strict lb/kustomization.yaml");
        assert_eq!(code, i32::from(is_broken), "{kustomization}");
        assert_eq!(folder.run("check lb").0, 0);
    }
}

#[test]
fn broken_kustomization_matters_only_with_a_configuration_or_the_own_release() {
    let release = flux_release("values: {}");
    let of_shop = release.replace("ferrolb", "shop");
    let (missing, unparsable) = ("resources: [one.yaml, gone.yaml]", "resources: [");
    for (files, expected) in [
        (
            &[
                ("repo/a/kustomization.yaml", missing),
                ("repo/a/one.yaml", &release),
            ][..],
            1,
        ),
        (
            &[
                ("repo/a/kustomization.yaml", unparsable),
                ("repo/a/one.yaml", &release),
            ],
            1,
        ),
        (
            &[
                ("repo/a/kustomization.yaml", missing),
                ("repo/a/one.yaml", &of_shop),
            ],
            0,
        ),
        (
            &[
                ("repo/a/kustomization.yaml", unparsable),
                ("repo/a/one.yaml", SERVICE),
            ],
            0,
        ),
        (&[("repo/kustomization.yaml", unparsable)], 1),
        (
            &[(
                "repo/prod/kustomization.yaml",
                "resources: [../lb, gone.yaml]",
            )],
            1,
        ),
        // One build has both folders, but the fault is the application's.
        (
            &[
                ("repo/kustomization.yaml", "resources: [lb, a]"),
                ("repo/a/kustomization.yaml", missing),
            ],
            0,
        ),
    ] {
        let own = [
            (
                "repo/lb/kustomization.yaml",
                "resources: [pools.yaml, announce.yaml]",
            ),
            ("repo/lb/pools.yaml", POOL),
            ("repo/lb/announce.yaml", ADVERTISEMENT),
        ];
        let (code, _) = Folder::new(&[&own, files].concat()).run("check --strict repo");
        assert_eq!(code, expected, "{files:?}");
    }
}
