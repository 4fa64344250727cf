//! The limit on YAML aliases, which counts over the whole input.

use super::folder::Folder;
use super::{INVALID, VALID, check};

const POOLS: &str = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.64/27]}]\n";

/// Aliases that stand for 9 MiB, so that one document passes and eight do not. Their values are long texts, which are quick to copy.
fn aliases() -> String {
    let list = |item: &str| [item; 10].join(",");
    format!(
        "{{a: &a {}, b: &b [{}], c: &c [{}], d: &d [{}], e: [{}]}}",
        "x".repeat(800),
        list("*a"),
        list("*b"),
        list("*c"),
        list("*d")
    )
}

/// A HelmRelease with these values, and one that has them as a text.
fn releases() -> [String; 2] {
    let release = "kind: HelmRelease\nmetadata: {name: metallb}\nspec:\n  values:";
    [
        format!("{release} {{speaker: {}}}\n", aliases()),
        format!("{release} |\n    speaker: {}\n", aliases()),
    ]
}

fn assert_rejected((code, output): (u8, String)) {
    assert!(
        code == INVALID && output.contains("[too-large]"),
        "{output}"
    );
}

#[test]
fn aliases_count_over_documents() {
    for release in releases() {
        let (_, output) = check(&release, &[]);
        assert!(!output.contains("[too-large]"), "{output}");
        assert_rejected(check(&[&*release; 10].join("---\n"), &[]));
    }
}

#[test]
fn aliases_count_over_files() {
    let names: Vec<String> = (0..10)
        .map(|number| format!("app{number}/release.yaml"))
        .collect();
    for release in releases() {
        let mut files: Vec<(&str, &str)> = names.iter().map(|name| (&**name, &*release)).collect();
        files.push(("pools.yaml", POOLS));
        let folder = Folder::new(&files);
        assert_rejected(folder.check("", &[]));
        let paths: Vec<String> = files
            .iter()
            .map(|(name, _)| folder.path(&format!("/{name}")))
            .collect();
        assert_rejected(check("", &Vec::from_iter(paths.iter().map(String::as_str))));
    }
}

#[test]
fn large_repository_with_ordinary_anchors_passes() {
    // Together, these aliases stand for more than the limit of one document.
    let release = format!(
        "kind: HelmRelease\nspec:\n  values: {{script: &script {}, copies: [{}]}}\n",
        "x".repeat(10_000),
        ["*script"; 25].join(",")
    );
    let releases = [&*release; 300].join("---\n");
    let folder = Folder::new(&[
        ("pools.yaml", POOLS),
        ("apps.yaml", &format!("# For metallb.\n{releases}")),
    ]);
    let (code, output) = folder.check("", &["--strict"]);
    assert_eq!(code, VALID, "{output}");
}
