//! Notices each pod of MetalLB's controller that Kubernetes creates during a switch.
//!
//! Whether such a pod takes an IP depends on the order in which it reads the Services, which happens too rarely for a test.

use std::collections::BTreeSet;
use std::process::{Child, Command};

use tempfile::NamedTempFile;

use crate::{SOON, kubectl, lab, wait_for};

pub(crate) struct ControllerPods {
    watch: Child,
    /// Has a line with the name and the image for each change of a pod.
    log: NamedTempFile,
    existing: String,
}

impl ControllerPods {
    pub(crate) fn watch() -> Self {
        let pods = ["get", "pods", "--all-namespaces"];
        let existing = kubectl(&pods);
        let log = NamedTempFile::new().unwrap();
        let watch = Command::new("kubectl")
            .args(pods)
            .args([
                "--watch",
                "-o",
                r#"jsonpath={.metadata.name} {.spec.containers[0].image}{"\n"}"#,
            ])
            .env("KUBECONFIG", lab::kubeconfig())
            .stdout(log.reopen().unwrap())
            .spawn()
            .unwrap();
        let pods = Self {
            watch,
            log,
            existing,
        };
        wait_for("the watch has started", SOON, || {
            pods.lines().lines().next().map(drop)
        });
        pods
    }

    fn lines(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    /// The names of the pods of MetalLB's controller that were created since the watch has started.
    pub(crate) fn created(&mut self) -> BTreeSet<String> {
        assert_eq!(self.watch.try_wait().unwrap(), None, "the watch has ended");
        self.lines()
            .lines()
            .filter_map(|line| line.split_once(' '))
            .filter(|(name, image)| {
                image.contains("metallb/controller:") && !self.existing.contains(name)
            })
            .map(|(name, _)| name.to_owned())
            .collect()
    }

    pub(crate) fn assert_none_created(&mut self) {
        assert_eq!(self.created(), BTreeSet::new());
    }
}

impl Drop for ControllerPods {
    fn drop(&mut self) {
        let _ = self.watch.kill();
        let _ = self.watch.wait();
    }
}
