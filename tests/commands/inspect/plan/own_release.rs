//! `ferrolb plan` approves the load balancer's own release only if it has read the values that decide the pools and the settings.

use super::releases::{NAMESPACE_OBJECT, exit_codes_in};
use super::values::values;
use super::*;
use crate::folder::Folder;
use crate::own_release::{INVALID, REFERRING, VALID, flux_release, release};

const OTHER_INTERFACE: &str = "settings: {layer2.interfaces: [eth9]}";
const LOG_LEVEL: &str = "speaker: {logLevel: debug}";

#[test]
fn settings_in_a_folder_are_read_whatever_the_name_of_the_release() {
    let cluster = with_pools(&[lan()]);
    for (settings, expected) in [
        (VALID, [0, 0]),
        (OTHER_INTERFACE, [0, 1]),
        (INVALID, [1, 1]),
    ] {
        let folder = Folder::new(&[
            ("lb/pools.yaml", &lan().to_string()),
            (
                "lb/release.yaml",
                &flux_release(&format!("values: {{{settings}}}")),
            ),
        ]);
        assert_eq!(exit_codes_in(&cluster, &folder, &["."]), expected);
    }
}

#[test]
fn referenced_settings_are_not_checked_until_their_file_is_named() {
    let cluster = with_pools(&[lan()]);
    for (kind, spec) in REFERRING {
        let input = release(kind, "lb", &spec.replace("INLINE", "")) + NAMESPACE_OBJECT;
        let (status, json) = plan(&cluster, &input, &[]);
        assert_eq!(status, 1, "{input}");
        assert!(
            json["unchecked"][0]
                .to_string()
                .contains("name the file with these values too")
        );
        for (referenced, expected) in [(VALID, [0, 0]), (LOG_LEVEL, [0, 0]), (INVALID, [1, 1])] {
            let folder = Folder::new(&[("release.yaml", &input), ("lb/site.yaml", referenced)]);
            let files = ["release.yaml", "lb/site.yaml"];
            assert_eq!(
                exit_codes_in(&cluster, &folder, &files),
                expected,
                "{input}"
            );
        }
    }
}

#[test]
fn referenced_pools_are_merged_with_inline_settings() {
    let (cluster, _) = shop();
    let (kind, spec) = REFERRING[0];
    let input = release(kind, "lb", &spec.replace("INLINE", VALID));
    for (pools, expected) in [
        (values(), [0, 0]),
        (values().replace("default", "public"), [1, 1]),
    ] {
        let folder = Folder::new(&[("apps/release.yaml", &input), ("site.yaml", &pools)]);
        assert_eq!(exit_codes_in(&cluster, &folder, &["apps"]), [0, 1]);
        assert_eq!(
            exit_codes_in(&cluster, &folder, &["apps", "site.yaml"]),
            expected
        );
    }
}

#[test]
fn referenced_values_without_pools_pass_only_if_the_config_map_is_no_part_of_the_release() {
    let (cluster, web) = shop();
    let (kind, spec) = REFERRING[0];
    let pools = manifest(config_map(NAMESPACE, "config", CONFIG));
    for (inline, other_objects, expected) in [
        ("", manifest(web.clone()), [0, 1]),
        ("existingConfigMap: config", manifest(web), [0, 1]),
        ("existingConfigMap: config", pools, [0, 0]),
    ] {
        let input = release(kind, "lb", &spec.replace("INLINE", inline)) + &other_objects;
        let folder = Folder::new(&[("release.yaml", &input), ("site.yaml", LOG_LEVEL)]);
        assert_eq!(
            exit_codes_in(&cluster, &folder, &["release.yaml", "site.yaml"]),
            expected
        );
    }
}
