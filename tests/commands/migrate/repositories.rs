//! What the commands read in a repository, and what they say that they have skipped.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

const CONFIG: &str = "apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data:
  config: 'address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.10-192.0.2.19]}]'
";

const SERVICE: &str = "apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, ports: [{port: 80}], loadBalancerIP: 192.0.2.10}
";

/// Has `repo/lb/config.yaml`, and its conversion in `resources.yaml`.
struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        let folder = Self(tempfile::tempdir().unwrap());
        folder.write("repo/lb/config.yaml", CONFIG);
        assert_eq!(folder.run("migrate convert repo -o resources.yaml").0, 0);
        folder
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    /// The exit code, and standard error followed by standard output.
    fn run(&self, arguments: &str) -> (i32, String) {
        let output = Command::new(env!("CARGO_BIN_EXE_ferrolb"))
            .args(arguments.split(' '))
            .current_dir(&self.0)
            .output()
            .unwrap();
        let text = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
        (output.status.code().unwrap(), text)
    }
}

#[test]
fn verify_names_and_counts_what_it_skips() {
    let verify = "migrate verify repo --resources resources.yaml";
    let other = SERVICE.replace("web", "mail");
    let patch = "patches: [{patch: '{kind: Service, metadata: {name: web}, spec: {loadBalancerIP: 192.0.2.11}}'}]";
    for (file, text) in [
        ("kustomization.yaml", patch.to_owned()),
        (
            "values.yaml",
            "service: {loadBalancerIP: 192.0.2.12}".to_owned(),
        ),
        ("variable.yaml", other.replace("192.0.2.10", "'${MAIL_IP}'")),
        ("type.yaml", other.replace("192.0.2.10", "[192.0.2.11]")),
        (
            "template.yaml",
            format!("{{{{- if .Values.enabled }}}}\n{other}"),
        ),
        ("same-name.yaml", SERVICE.replace(".10", ".11")),
    ] {
        let folder = Folder::new();
        folder.write("repo/app/web.yaml", SERVICE);
        folder.write("repo/copy/web.yaml", SERVICE);
        let (status, output) = folder.run(&format!("{verify} --strict"));
        assert!(status == 0 && !output.contains("not checked"), "{output}");

        folder.write(&format!("repo/other/{file}"), &text);
        let (status, output) = folder.run(verify);
        let last = output.lines().last().unwrap();
        assert!(status == 0 && output.contains(file), "{file}: {output}");
        assert!(
            last.starts_with("equivalent") && last.ends_with("1 input not checked"),
            "{output}"
        );
        assert_eq!(folder.run(&format!("{verify} --strict")).0, 1);
        assert_eq!(
            folder
                .run(&format!("{verify} --strict --allow services-not-checked"))
                .0,
            0
        );
    }
}

#[test]
fn namespace_of_the_outermost_kustomization_counts() {
    let folder = Folder::new();
    folder.write(
        "repo/lb/kustomization.yaml",
        "{namespace: base, resources: [config.yaml]}",
    );
    folder.write(
        "repo/live/kustomization.yaml",
        "{namespace: network, resources: [../lb]}",
    );
    for (input, namespace) in [
        ("repo", "network"),
        ("repo/live", "network"),
        ("repo/lb", "base"),
        ("repo -n named", "named"),
    ] {
        folder.run(&format!("migrate convert {input} -o new.yaml"));
        assert!(
            folder
                .read("new.yaml")
                .contains(&format!("namespace: {namespace}\n")),
            "{input}"
        );
        assert_eq!(
            folder
                .run(&format!("migrate verify {input} --resources new.yaml"))
                .0,
            0
        );
        let (status, output) = folder.run(&format!(
            "migrate verify {input} --resources resources.yaml"
        ));
        assert!(
            status == 1 && output.contains("[other-namespace]"),
            "{output}"
        );
    }
}

#[test]
fn output_keeps_a_copy_of_an_included_file_which_is_not_read_again() {
    for (input, output) in [
        ("repo/live", "repo/lb/config.yaml"),
        ("repo/live", "repo/lb/kustomization.yaml"),
        ("repo/lb/kustomization.yaml", "repo/lb/config.yaml"),
    ] {
        let folder = Folder::new();
        folder.write("repo/lb/kustomization.yaml", "resources: [config.yaml]");
        folder.write("repo/live/kustomization.yaml", "resources: [../lb]");
        let previous = folder.read(output);
        folder.run(&format!("migrate convert {input} -o {output}"));
        assert_eq!(folder.read(&format!("{output}.bak")), previous);
    }
    let folder = Folder::new();
    let statuses = [(); 2].map(|()| folder.run("migrate convert repo -o repo/lb/config.yaml").0);
    assert_eq!(statuses, [0, 1]);
    assert_eq!(folder.run("check --strict repo").0, 0);
}

#[test]
fn check_warns_if_an_exported_service_cannot_keep_its_ip() {
    let folder = Folder::new();
    let requesting =
        format!("{SERVICE}status: {{loadBalancer: {{ingress: [{{ip: 192.0.2.10}}]}}}}");
    let automatic = requesting.replace(", loadBalancerIP: 192.0.2.10", "");
    let resources = folder.read("resources.yaml");
    let shrunk = resources.replace(".10-", ".11-");
    let reserved = resources.replace(
        "  addresses:",
        "  serviceAllocation: {namespaces: [other]}\n  addresses:",
    );
    for (config, service, warnings) in [
        (&resources, &requesting, 0),
        (&resources, &automatic, 0),
        (&shrunk, &requesting, 1),
        (&shrunk, &automatic, 1),
        (&reserved, &requesting, 1),
        (&CONFIG.replace(".10-", ".11-"), &automatic, 1),
    ] {
        folder.write("all.yaml", &format!("{config}---\n{service}"));
        let (status, output) = folder.run("check all.yaml");
        assert_eq!(
            (status, output.matches("warning: ").count()),
            (0, warnings),
            "{output}"
        );
    }
}

#[test]
fn verify_warns_if_the_order_of_automatic_pools_changes() {
    for (second, is_warned) in [("external", true), ("spare", false)] {
        let folder = Folder::new();
        let pool = format!(", {{name: {second}, protocol: layer2, addresses: [203.0.113.0/28]}}]'");
        folder.write("config.yaml", &CONFIG.replace("]'", &pool));
        folder.run("migrate convert config.yaml -o resources.yaml");
        let (status, output) = folder.run("migrate verify config.yaml --resources resources.yaml");
        assert_eq!((status, output.contains("[pool-order]")), (0, is_warned));
    }
}

/// Has `repo/site`, whose own files lack the advertisement that its kustomization takes from a base.
fn with_overlay() -> Folder {
    let folder = Folder::new();
    let resources = folder.read("resources.yaml");
    let (pool, advertisement) = resources.rsplit_once("---\n").unwrap();
    folder.write("repo/site/pool.yaml", pool);
    folder.write("repo/base/advertisement.yaml", advertisement);
    folder.write(
        "repo/base/kustomization.yaml",
        "resources: [advertisement.yaml]",
    );
    folder.write(
        "repo/site/kustomization.yaml",
        "resources: [../base, pool.yaml]",
    );
    folder
}

#[test]
fn several_configurations_name_the_kustomization_that_suffices() {
    let folder = with_overlay();
    folder.write("repo/lb/kustomization.yaml", "resources: [config.yaml]");
    folder.write("repo/lb/old.yaml", &CONFIG.replace(".19", ".18"));
    for (command, path) in [
        (
            "migrate verify repo/lb/config.yaml --resources",
            "repo/site",
        ),
        ("migrate reverse", "repo/site"),
        ("migrate convert", "repo/lb"),
    ] {
        let (status, output) = folder.run(&format!("{command} {path}"));
        assert!(
            status == 1 && output.contains("[several-configurations]"),
            "{output}"
        );
        let (_, advice) = output.split_once("(name ").unwrap();
        let (file, _) = advice.split_once(' ').unwrap();
        let (status, output) = folder.run(&format!("{command} {file}"));
        assert_eq!(status, 0, "{file}: {output}");
    }
}

#[test]
fn kustomization_is_named_only_on_condition_beside_a_patch_that_it_lacks() {
    let patched = CONFIG.replace(".19", ".29");
    let overlay = [
        (
            "repo/prod/kustomization.yaml",
            "resources: [../lb]\npatches: [{path: patch.yaml}]",
        ),
        ("repo/prod/patch.yaml", &*patched),
    ];
    let of_flux = format!(
        "apiVersion: kustomize.toolkit.fluxcd.io/v1\nkind: Kustomization\nmetadata: {{name: lb}}\nspec: {{path: ./, patches: [{{patch: {patched:?}}}]}}"
    );
    let example = [("repo/examples/config.yaml", &*patched)];
    for (files, has_patch) in [
        (overlay.to_vec(), true),
        (vec![("repo/clusters/lb.yaml", &*of_flux)], true),
        ([&overlay[..], &example].concat(), true),
        (example.to_vec(), false),
    ] {
        let folder = Folder::new();
        folder.write("repo/kustomization.yaml", "resources: [lb]");
        folder.write("repo/lb/kustomization.yaml", "resources: [config.yaml]");
        for (name, text) in files {
            folder.write(name, text);
        }
        let (status, output) = folder.run("migrate convert repo");
        let (_, advice) = output
            .split_once("(name repo/kustomization.yaml instead")
            .expect(&output);
        let has_condition = advice.starts_with(" if they do not");
        assert_eq!((status, has_condition), (1, has_patch), "{output}");
    }
}

#[test]
fn pipe_in_the_advice_of_verify_leads_back_to_verify() {
    let folder = with_overlay();
    let patch = "patches: [{patch: '{kind: IPAddressPool, metadata: {name: lan}, spec: {autoAssign: true}}'}]";
    folder.write(
        "repo/site/kustomization.yaml",
        &format!("resources: [../base, pool.yaml]\n{patch}"),
    );
    let (status, output) = folder.run("migrate verify repo/lb --resources repo/site");
    assert!(status == 1 && !output.contains("reverse"), "{output}");
    // Naming the kustomization would not help, because it has a patch.
    assert!(!output.contains("to use what it applies"), "{output}");
    let (_, advice) = output
        .split_once("kubectl kustomize . | ferrolb ")
        .expect(&output);
    let (command, _) = advice.split_once(')').unwrap();
    let piped = Command::new(env!("CARGO_BIN_EXE_ferrolb"))
        .args(command.split(' '))
        .current_dir(folder.0.path().join("repo/site"))
        .stdin(fs::File::open(folder.0.path().join("resources.yaml")).unwrap())
        .output()
        .unwrap();
    assert!(piped.stdout.starts_with(b"equivalent"), "{piped:?}");
}
