//! A node without a kubelet: a network namespace on the lab's LAN, a Node, and the pod of a speaker.

use serde_json::json;
use tempfile::TempDir;

use super::super::{Component, Host};
use crate::lab::{self, kubectl};

pub(super) struct Node {
    number: u8,
    name: String,
    pub(super) folder: TempDir,
}

fn ip(arguments: &str) {
    lab::run("ip", &arguments.split(' ').collect::<Vec<_>>());
}

impl Node {
    pub(super) fn name_of(number: u8) -> String {
        format!("short-{number}")
    }

    pub(super) fn new(number: u8) -> Self {
        let node = Self {
            number,
            name: Self::name_of(number),
            folder: tempfile::tempdir().unwrap(),
        };
        let (name, address, mac) = (&node.name, node.ip(), node.mac());
        ip(&format!("netns add {name}"));
        ip(&format!(
            "link add {name} type veth peer name eth0 netns {name} address {mac}"
        ));
        ip(&format!("link set {name} master lan0 up"));
        node.run_ip("link set lo up");
        node.run_ip("link set eth0 up");
        node.run_ip(&format!("address add {address}/24 dev eth0"));

        let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
            {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}},
            {"apiVersion": "v1", "kind": "Pod",
                "metadata": {"name": name, "namespace": "metallb-system", "labels": {"app": "short"}},
                "spec": {"nodeName": name, "serviceAccountName": "speaker", "containers": [{"name": "speaker", "image": "none"}]}},
        ]});
        lab::apply(&objects.to_string());
        let status = json!({"status": {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}],
            "conditions": [{"type": "Ready", "status": "True"}]}});
        let path = format!("/api/v1/namespaces/metallb-system/pods/{name}/status");
        crate::api::Api::start()
            .send("PATCH", &path, &status)
            .unwrap();
        node
    }

    pub(super) fn ip(&self) -> String {
        format!("172.30.0.{}", 10 + self.number)
    }

    pub(super) fn mac(&self) -> String {
        format!("02:00:00:00:01:{:02x}", self.number)
    }

    /// Runs `ip` on the node.
    pub(super) fn run_ip(&self, arguments: &str) {
        ip(&format!("-n {} {arguments}", self.name));
    }

    pub(super) fn disconnect(&self) {
        ip(&format!("link set {} down", self.name));
    }

    /// See [`Host`] for the arguments.
    pub(super) fn start_speaker(&self, server: &str, prefix: &[&str]) -> Component {
        let prefix = &[&["ip", "netns", "exec", &self.name], prefix].concat();
        let flags = [
            &format!("--node-name={}", self.name),
            &format!("--ml-bindaddr={}", self.ip()),
            "--ml-labels=app=short",
        ];
        let host = Host { server, prefix };
        Component::start_on(host, "speaker", self.folder.path(), 7472, &flags)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let name = &self.name;
        // The kernel deletes a namespace's interfaces only later, and the next test needs the name.
        ip(&format!("link delete {name}"));
        ip(&format!("netns delete {name}"));
        let objects = [format!("node/{name}"), format!("pod/{name}")];
        let delete = ["delete", "--force", "--namespace=metallb-system"];
        kubectl(&[&delete[..], &[&objects[0], &objects[1]]].concat());
    }
}
