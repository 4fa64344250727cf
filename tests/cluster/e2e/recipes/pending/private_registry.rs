//! The operator pushes the images to a registry with a login, and forgets to give the pods its credentials.

use std::process::{Child, Command, Stdio};

use serde_json::json;
use tempfile::TempDir;

use super::manifests::start;
use crate::recipes::operator::{REGISTRY, block, ready_images};
use crate::{LATER, lab, lab_command, stack, wait_for, with_manifests};

/// containerd needs no certificate for this host, so each node has a registry of its own.
const HOST: &str = "localhost:5001";

/// The manual's placeholders are the login.
const LOGIN: &str = "NAME:TOKEN";

/// The same login, with its password hashed by bcrypt.
const HTPASSWD: &str = "NAME:$2b$04$abcdefghijklmnopqrstuuDHTAVKWaMheIHcfoV3YODYkjBchaXqC";

/// The registries' processes, and their files.
struct Registry(Vec<Child>, TempDir);

impl Registry {
    fn start() -> Self {
        let mut registry = Self(Vec::new(), tempfile::tempdir().unwrap());
        let [config, logins, storage] =
            ["config.yaml", "htpasswd", "storage"].map(|name| registry.1.path().join(name));
        let settings = json!({
            "version": "0.1", "http": {"addr": HOST}, "storage": {"filesystem": {"rootdirectory": storage}},
            "auth": {"htpasswd": {"realm": "lab", "path": logins}},
        });
        std::fs::write(&config, settings.to_string()).unwrap();
        std::fs::write(&logins, HTPASSWD).unwrap();
        for node in stack::nodes() {
            let process = Command::new(lab::root().join("lab/sh"))
                .args([&node.to_string(), "docker-registry", "serve"])
                .arg(&config)
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn();
            registry.0.push(process.unwrap());
        }
        registry
    }

    /// Pushes FerroLB's images from the first node. No node has them under their new names, so each kubelet has to pull them.
    fn push_images() {
        let node = lab::root().join("lab/node");
        let ctr = ["run", "1", "ctr", "-n", "k8s.io", "images"];
        for component in ["controller", "speaker"] {
            let image = |registry| format!("{registry}/{component}:v{}", ferrolb::VERSION);
            let (pushed, local) = (image(HOST), image(REGISTRY));
            let push = ["push", "--plain-http", "--user", LOGIN, &pushed, &local];
            wait_for("the image is pushed", LATER, || {
                lab::try_run(node.to_str().unwrap(), &[&ctr[..], &push].concat()).ok()
            });
        }
        let names = lab_command("node", &[&ctr[..], &["list", "--quiet"]].concat());
        assert!(!names.contains(HOST), "{names}");
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        for process in &mut self.0 {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

#[test]
#[ignore = "needs the lab, docker-registry and METALLB: tests/run recipes pending"]
fn switch_succeeds_after_the_credentials_and_the_command_of_status() {
    let mut operator = start();
    let _registry = Registry::start();
    Registry::push_images();
    operator.build(HOST);
    operator.paste(&with_manifests::check()).unwrap();
    let switch = with_manifests::switch();
    let impatient_switch = switch.replace("--timeout=5m", "--timeout=20s");
    operator.paste(&impatient_switch).unwrap_err();

    let add_credentials = block("docs/install.md", "A private registry");
    operator
        .paste(&add_credentials.replace("registry.example.com", HOST))
        .unwrap();
    // The control: the credentials alone do not reach the waiting pod.
    operator.paste(&impatient_switch).unwrap_err();

    let status = operator
        .paste("ferrolb status --ignore-applications")
        .unwrap();
    let mut commands = status.split('`');
    let delete = commands.find(|command| command.starts_with("kubectl"));
    operator.paste(delete.unwrap()).unwrap();
    operator.paste(&switch).unwrap();
    let image = format!("{HOST}/speaker:v{}", ferrolb::VERSION);
    assert_eq!(ready_images("speaker"), [image.clone(), image]);
    operator.assert_served();
}
