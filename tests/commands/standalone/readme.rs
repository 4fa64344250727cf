//! Runs the README's demo, edit and conversion, and compares their output with the README.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{EXAMPLE, FERROLB, Running};

const README: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/README.md");

/// The first fenced code block that contains this text.
pub(super) fn block(text: &str) -> String {
    let readme = fs::read_to_string(README).unwrap();
    let mut blocks = readme.split("```").skip(1).step_by(2);
    let block = blocks.find(|block| block.contains(text)).unwrap();
    let (_language, content) = block.split_once('\n').unwrap();
    content.to_owned()
}

/// The command in the first line of a block, and the output below it.
fn transcript(checkout: &Path, text: &str) -> (Command, String) {
    let block = block(text);
    let (line, output) = block.split_once('\n').unwrap();
    let line = line
        .trim_start_matches("$ ")
        .replace("cargo run --", "\"$0\"");
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("exec {line}"), FERROLB])
        .current_dir(checkout);
    (command, output.to_owned())
}

/// `has_client`: whether the demo is sure to get its private network.
fn follow_readme(has_client: bool) {
    let checkout = tempfile::tempdir().unwrap();
    let checkout = checkout.path();
    let (example, copy) = (
        Path::new(EXAMPLE),
        checkout.join("manifests/examples/standalone"),
    );
    let config = copy.join("config.yaml");
    fs::create_dir_all(&copy).unwrap();
    fs::copy(example.join("web.yaml"), copy.join("web.yaml")).unwrap();
    fs::write(&config, block("kind: ConfigMap")).unwrap();

    let (mut demo, output) = transcript(checkout, "-- standalone");
    let mut running = Running::spawn(&mut demo);
    let is_expected = |line: &&str| *line != "…" && (has_client || !line.starts_with(' '));
    for line in output.lines().filter(is_expected) {
        // The MAC address is random.
        running.line(&[line.split_inclusive(" is at ").next().unwrap()]);
    }

    let (mut edit, _) = transcript(checkout, "sed -i");
    assert!(edit.status().unwrap().success());
    let response = running.line(&["configuration"]);
    assert!(
        fs::read_to_string(README)
            .unwrap()
            .contains(&format!("`{response}`")),
        "{response}"
    );
    running.interrupt();

    let (mut convert, resources) = transcript(checkout, "migrate convert");
    let output = convert.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8(output.stdout).unwrap(), resources);

    // The README shows the example's ConfigMap. A reader may have made the edit there before running the tests.
    let shown = fs::read_to_string(&config).unwrap();
    fs::copy(example.join("config.yaml"), &config).unwrap();
    assert!(edit.status().unwrap().success());
    assert!(fs::read_to_string(&config).unwrap().ends_with(&shown));
}

#[test]
fn edit_and_conversion_print_what_the_readme_shows() {
    follow_readme(false);
}

#[test]
#[ignore = "needs root, to create network namespaces"]
fn client_prints_what_the_readme_shows() {
    follow_readme(true);
}
