//! With an empty values file, `helm upgrade` can reset the release's values, and so delete its pools. A failed `helm get values` leaves
//! such a file behind. A file from an earlier installation can bring old pools back.

use crate::lab;
use crate::manual::{Section, code_blocks, paste};

/// The values for MetalLB's chart may be empty on purpose.
const ALLOWS_EMPTY_FILE: &str = "docs/leave.md";

/// Each command succeeds, and only `helm upgrade` prints something.
const SHELL: &str = r#"ferrolb() { :; }
kubectl() { :; }
helm() { [ "$1" != upgrade ] || echo upgraded >&2; }
controller=controller:1 speaker=speaker:1"#;

/// The argument of `-f` in the block's first `helm upgrade`.
fn values_file(block: &str) -> Option<&str> {
    let (_, arguments) = block.split_once("helm upgrade ")?;
    let (_, rest) = arguments.lines().next()?.split_once(" -f ")?;
    rest.split_whitespace().next()
}

fn reaches_upgrade(block: &str, file: &str, values: &str) -> bool {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join(file), values).unwrap();
    // As in a terminal, the next line runs after a failure.
    let output = paste(folder.path(), &format!("set +e\n{SHELL}\n{block}"));
    output.unwrap_or_else(|output| output).contains("upgraded")
}

#[test]
#[ignore = "run by tests/run cluster api_server"]
fn each_upgrade_needs_a_values_file_that_is_not_empty() {
    let pages = lab::run("git", &["ls-files", "README.md", "docs/*.md"]);
    let (mut count, mut faults) = (0, Vec::new());
    for page in pages.lines().filter(|page| *page != ALLOWS_EMPTY_FILE) {
        for block in code_blocks(page) {
            let Some(file) = values_file(&block) else {
                continue;
            };
            count += 1;
            // This is what Helm saves for a release without values.
            assert!(reaches_upgrade(&block, file, "null\n"), "{page}:\n{block}");
            if reaches_upgrade(&block, file, "") {
                faults.push(format!("{page} upgrades with an empty {file}:\n{block}"));
            }
        }
    }
    assert!(count >= 15, "only {count} blocks were found");
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
#[ignore = "needs Helm: tests/run cluster api_server"]
fn switch_from_a_later_metallb_stops_only_for_pools_in_the_values() {
    const POOLS: &str = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.0/28]}]";
    let chart = tempfile::tempdir().unwrap();
    let chart = chart.path().to_str().unwrap();
    lab::run("helm", &["package", "charts/ferrolb", "-d", chart]);
    let with_real_template = format!(
        r#"VERSION={}; ln -s '{chart}'/*.tgz .
        helm() {{ if [ "$1" = upgrade ]; then echo upgraded >&2; else command helm "$@"; fi; }}"#,
        ferrolb::VERSION
    );
    let blocks =
        Section::of("docs/replace-later-metallb.md", "With Helm").all_commands("helm upgrade");
    assert_eq!(blocks.len(), 2);
    for block in blocks {
        let block = format!("{with_real_template}\n{block}");
        for (values, passes) in [
            ("null\n", true),
            ("configInline: null\n", true),
            ("configInline: {}\nsettings: {layer2.ping: true}\n", true),
            (&format!("configInline:\n#  {POOLS}\n"), true),
            (&format!("configInline:\n  {POOLS}\n"), false),
            (&format!("\u{feff}configInline:\r\n  {POOLS}\r\n"), false),
            (&format!(r#"{{"configInline": {{{POOLS}}}}}"#), false),
        ] {
            let is_upgraded = reaches_upgrade(&block, "values.yaml", values);
            assert_eq!(is_upgraded, passes, "{values}");
        }
    }
}
