//! `ferrolb check` merges no values files, and reports the settings that it therefore does not read.

use crate::folder::Folder;

const VALUES: &str =
    "configInline: {address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.0/28]}]}\n";
const SETTINGS: &str = "settings: {layer2.interfaces: [eth9]}\n";

#[test]
fn settings_of_a_second_named_file_are_not_checked() {
    let with_settings = format!("{VALUES}{SETTINGS}");
    let with_unknown_value = format!("{SETTINGS}commonLabels: {{team: network}}\n");
    for (values, second, is_skipped) in [
        (VALUES, SETTINGS, true),
        (VALUES, "settings: {defaults: other}", true),
        (VALUES, &with_unknown_value, true),
        (&with_settings, "settings: {layer2.ping: false}", true),
        (&with_settings, "settings: null", true),
        (&with_settings, SETTINGS, false),
        (VALUES, "settings: {}\nspeaker: {logLevel: debug}", false),
        (
            VALUES,
            "settings: {colour: blue}\ningress: {enabled: true}",
            false,
        ),
    ] {
        // Files are read in the order of their names.
        for name in ["site.yaml", "zone.yaml"] {
            let folder =
                Folder::new(&[("lb/values.yaml", values), (&format!("lb/{name}"), second)]);
            for files in [
                format!("lb/values.yaml lb/{name}"),
                format!("lb/{name} lb/values.yaml"),
            ] {
                let (code, output) = folder.run(&format!("check {files}"));
                assert_eq!(
                    (code, output.contains("[not-checked]")),
                    (0, is_skipped),
                    "{second}"
                );
                let (code, _) = folder.run(&format!("check --strict {files}"));
                assert_eq!(code, i32::from(is_skipped), "{second}");
            }
        }
    }
}

#[test]
fn settings_that_are_named_beside_a_folder_are_not_checked() {
    let folder = Folder::new(&[("lb/values.yaml", VALUES), ("site.yaml", SETTINGS)]);
    let (code, output) = folder.run("check --strict lb site.yaml");
    assert!(code == 1 && output.contains("[not-checked]"));
}

#[test]
fn settings_of_a_second_file_in_a_folder_get_a_note() {
    let folder = Folder::new(&[("values.yaml", VALUES), ("site.yaml", SETTINGS)]);
    let (code, output) = folder.run("check --strict .");
    assert!(code == 0 && output.contains("site.yaml:1:11: note:"));
    assert!(output.contains("[separate-settings]"));
}
