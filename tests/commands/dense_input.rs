//! Each command refuses input that would need too much memory, with a message that names the limit.
//!
//! Where possible, the files reach a limit with aliases, which are quick to parse in a debug build.

use crate::folder::Folder;

const POOLS: &str = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.64/27]}]\n";

const POOL: &str = "\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan}
spec: {addresses: [192.0.2.64/27]}
";

const NODES: &str = "more than 6000000 YAML nodes";
const CONFIGURATION_NODES: &str = "more than 1000000 YAML nodes";

/// A list of about this many thousand nodes.
fn nodes(thousands: usize) -> String {
    format!(
        "[&a [{}], {}]",
        "x,".repeat(999),
        "*a,".repeat(thousands - 1)
    )
}

/// An object of another application. The comment raises the limit on aliases, which grows with the input.
fn object(kind: &str, thousands: usize) -> String {
    let comment = "-".repeat(thousands * 2100);
    format!(
        "# metallb {comment}\nkind: {kind}\nlist: {}\n",
        nodes(thousands)
    )
}

fn assert_refused(folder: &Folder, line: &str, limit: &str) {
    let (code, output) = folder.run(line);
    assert!(code != 0 && output.contains(limit), "{line}: {limit}");
}

#[test]
fn nodes_count_for_all_files_and_commands() {
    // Each dot of a Helm parameter makes a key and a mapping, so each object has 400,000 nodes.
    let release = format!(
        "kind: Other\nset: {{metallb: a{}}}\n---\n",
        ".".repeat(200_000)
    );
    let half = release.repeat(8);
    let folder = Folder::new(&[
        ("a/one.yaml", &half),
        ("a/pools.yaml", POOLS),
        ("b/two.yaml", &half),
        ("b/pool.yaml", POOL),
        ("whole.txt", &half.repeat(2)),
    ]);
    assert_eq!(folder.run("check a").0, 0);
    assert_eq!(folder.run("migrate convert a").0, 0);
    for line in [
        "check .",
        "check a b",
        "check a/one.yaml b/two.yaml",
        "check - < whole.txt",
        "plan a b",
        "migrate convert a --services b",
        "migrate verify a --resources b",
        "migrate reverse b --services a",
    ] {
        assert_refused(&folder, line, NODES);
    }
}

#[test]
fn bytes_count_for_all_named_files() {
    let comment = format!("# {}\n", "-".repeat(33 << 20));
    let folder = Folder::new(&[("a.yaml", &comment), ("b.yaml", &comment)]);
    assert_refused(&folder, "check a.yaml b.yaml", "more than 64 MiB");
}

#[test]
fn lines_and_objects_have_limits() {
    for (text, limit) in [
        ("\n".repeat(6_000_001), "more than 6000000 lines"),
        ("---\n".repeat(200_001), "more than 200000 objects"),
        (
            format!(
                "kind: ServiceList\nitems: [&a {{}}, {}]",
                "*a,".repeat(200_000)
            ),
            "more than 200000 objects",
        ),
    ] {
        assert_refused(&Folder::new(&[("a.yaml", &text)]), "check a.yaml", limit);
    }
}

#[test]
fn large_object_is_refused_before_it_is_copied() {
    let list = nodes(501);
    for text in [
        POOL.replace("[192.0.2.64/27]", &list),
        format!("configInline:\n  address-pools: {list}\n"),
        format!(
            "kind: HelmChart\nspec:\n  valuesContent: |\n    configInline: {{address-pools: {list}}}\n"
        ),
    ] {
        let folder = Folder::new(&[("metallb.yaml", &text)]);
        for line in [
            "check metallb.yaml",
            "check .",
            "migrate convert metallb.yaml",
        ] {
            assert_refused(&folder, line, "more than 500000 YAML nodes");
        }
    }
}

#[test]
fn large_file_of_another_program_is_skipped_in_a_folder() {
    let data = format!("list: {}\n", nodes(501));
    let folder = Folder::new(&[("pools.yaml", POOLS), ("data.yaml", &data)]);
    assert_eq!(folder.run("check --strict .").0, 0);
}

#[test]
fn objects_that_are_kept_as_json_have_a_lower_limit() {
    let folder = |kind| {
        let objects = [&*object(kind, 340); 3].join("---\n");
        Folder::new(&[("pools.yaml", POOLS), ("objects.yaml", &objects)])
    };
    assert_refused(&folder("Secret"), "check .", CONFIGURATION_NODES);
    assert_eq!(folder("Other").run("check .").0, 0);
}

#[test]
fn shared_files_count_for_each_overlay() {
    for (kind, limit) in [
        ("Secret", CONFIGURATION_NODES),
        ("Other", "more than 10000000 YAML nodes"),
    ] {
        let base = object(kind, 300);
        let names: Vec<String> = (0..40)
            .map(|number| format!("overlay{number}/kustomization.yaml"))
            .collect();
        let mut files = vec![("base/objects.yaml", &*base), ("base/pools.yaml", POOLS)];
        let overlay = "resources: [../base/objects.yaml, ../base/pools.yaml]";
        files.extend(names.iter().map(|name| (&**name, overlay)));
        let folder = Folder::new(&files);
        assert_refused(&folder, "check .", limit);
        assert_eq!(folder.run("check overlay0 overlay1").0, 0);
    }
}

#[test]
fn shared_values_count_for_each_use() {
    let list = nodes(300);
    let release = format!(
        "kind: HelmRelease\nmetadata: {{name: metallb}}\nspec:\n  chart: {{spec: {{chart: metallb}}}}\n  valuesFrom: [{}]\n",
        "{kind: ConfigMap, name: values},".repeat(4)
    );
    let values = format!(
        "kind: ConfigMap\nmetadata: {{name: values}}\ndata:\n  values.yaml: 'list: {list}'\n"
    );
    let variables = "---\nmetallb_ip_range: [192.0.2.64/27]\n".repeat(5);
    for text in [
        format!("{release}---\n{values}"),
        format!("metallb_peers: {list}\n{variables}"),
    ] {
        let folder = Folder::new(&[("lb.yaml", &text)]);
        assert_refused(&folder, "check lb.yaml", CONFIGURATION_NODES);
    }
}
