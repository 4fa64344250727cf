//! The demo's responses to edits. They are the same with and without network namespaces.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use tempfile::TempDir;

use super::{FERROLB, Running, example};

struct Demo {
    running: Running,
    folder: TempDir,
}

impl Demo {
    fn start() -> Self {
        let folder = example();
        let mut running = Running::start(&["env"], folder.path());
        running.line(&["configuration loaded", "pool lan"]);
        running.line(&["default/dns: assigned"]);
        running.line(&["default/web: assigned"]);
        Self { running, folder }
    }

    fn converted_config(&self) -> String {
        let output = Command::new(FERROLB)
            .args(["migrate", "convert"])
            .arg(self.folder.path().join("config.yaml"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn assert_ips_kept(&mut self) {
        // The client reports a lost IP before it reports this Service.
        let service = "{kind: Service, metadata: {name: last}, spec: {type: LoadBalancer, ports: [{port: 81}]}}";
        fs::write(self.folder.path().join("last.yaml"), service).unwrap();
        self.running.line(&["default/last: assigned 192.168.1.241"]);
        let other_lines = self.running.left.join("\n");
        assert!(!other_lines.contains("no longer"), "{other_lines}");
    }

    /// Replaces a text in a file, and waits for the only response.
    fn edit(&mut self, file: &str, [old, new]: [&str; 2], response: &str) {
        let path = self.folder.path().join(file);
        let text = fs::read_to_string(&path).unwrap();
        fs::write(&path, text.replace(old, new)).unwrap();
        self.running.line(&[response]);
        let other_lines = self.running.left.join("\n");
        for word in ["loaded", "rejected", "refused", "warning"] {
            assert!(!other_lines.contains(word), "{other_lines}");
        }
    }
}

#[test]
fn each_edit_gets_one_response() {
    let mut demo = Demo::start();
    demo.edit(
        "config.yaml",
        ["layer2", "layer3"],
        "configuration rejected",
    );
    demo.running.line(&["config.yaml: line 10", "layer3"]);
    demo.edit(
        "web.yaml",
        ["53", "54"],
        "loaded: Service default/dns changed",
    );
    demo.edit("config.yaml", ["layer3", "layer2"], "configuration loaded");

    demo.edit("config.yaml", ["168.1", "168.2"], "configuration rejected");
    demo.running.line(&["default/web", "192.168.1.240"]);
    demo.edit("config.yaml", ["168.2", "168.1"], "configuration loaded");
    demo.edit(
        "config.yaml",
        ["name: lan", "name: dmz"],
        "pool lan removed",
    );

    demo.edit("web.yaml", ["80", "http"], "manifests rejected");
    demo.running.line(&["web.yaml", "line 8"]);
    demo.edit("web.yaml", ["http", "80"], "manifests loaded");
}

#[test]
fn other_format_replaces_the_configuration_at_once() {
    let mut demo = Demo::start();
    let config_map = fs::read_to_string(demo.folder.path().join("config.yaml")).unwrap();
    let resources = demo.converted_config();
    demo.edit(
        "config.yaml",
        [&config_map, &resources],
        "the custom resources are now active",
    );
    demo.edit("config.yaml", ["249", "254"], "pool lan now has");
    demo.edit("config.yaml", ["254", "2540"], "configuration rejected");
    demo.edit("config.yaml", ["2540", "249"], "pool lan now has");
    demo.edit(
        "config.yaml",
        [&resources, &config_map],
        "the ConfigMap is now active",
    );
    demo.assert_ips_kept();
}

#[test]
fn resources_beside_the_config_map_wait_for_its_removal() {
    let mut demo = Demo::start();
    let resources = demo.converted_config();
    fs::write(demo.folder.path().join("resources.yaml"), &resources).unwrap();
    demo.running.line(&["when the ConfigMap is removed"]);
    fs::remove_file(demo.folder.path().join("config.yaml")).unwrap();
    demo.running.line(&["the custom resources are now active"]);
    demo.assert_ips_kept();

    demo.running.line(&["Service default/last added"]);
    let advertisement = resources
        .split("---")
        .find(|object| object.contains("L2Advertisement"))
        .unwrap();
    demo.edit(
        "resources.yaml",
        [advertisement, "\n"],
        "layer 2 advertisements changed",
    );
}

#[test]
fn other_files_cause_no_reload() {
    let mut demo = Demo::start();
    fs::write(demo.folder.path().join("list.yaml"), "[1, 2]").unwrap();
    demo.running.line(&["manifests loaded"]);
    demo.running.line(&["warning", "list.yaml"]);
    for name in ["demo.log", ".config.yaml.swp", "config.yaml~"] {
        fs::write(demo.folder.path().join(name), "text").unwrap();
    }
    sleep(Duration::from_millis(500));
    demo.edit("web.yaml", ["53", "54"], "default/dns changed");
}

#[test]
fn follows_a_manifest_that_is_a_symbolic_link() {
    let mut demo = Demo::start();
    let folder = demo.folder.path();
    fs::write(folder.join("data"), "{kind: Node, metadata: {name: first}}").unwrap();
    symlink("data", folder.join("node.yaml")).unwrap();
    demo.running.line(&["Node first added"]);
    demo.edit("data", ["first", "second"], "Node second added");
}

#[test]
fn repeated_top_level_key_is_reported() {
    let mut demo = Demo::start();
    let service = "kind: Service\nmetadata: {name: extra}\nspec: {}\nspec: {type: LoadBalancer, ports: [{port: 81}]}\n";
    fs::write(demo.folder.path().join("extra.yaml"), service).unwrap();
    demo.running
        .line(&["extra.yaml", "\"spec\" is there twice"]);
    demo.running.line(&["default/extra: assigned"]);

    let path = demo.folder.path().join("config.yaml");
    let config = fs::read_to_string(&path).unwrap();
    fs::write(&path, config + "\ndata: {}\n").unwrap();
    demo.running
        .line(&["config.yaml", "\"data\" is there twice"]);
}
