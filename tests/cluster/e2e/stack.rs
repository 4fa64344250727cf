//! The stack that the running lab has: the settings that `lab/up` wrote, see `lab/stacks.sh`.

use std::ops::RangeInclusive;

use super::lab::run_dir;

/// Panics if `lab/stacks.sh` has no such setting.
pub(crate) fn setting(name: &str) -> String {
    let settings = std::fs::read_to_string(run_dir().join("stack")).unwrap();
    let value = settings
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    value.unwrap().to_owned()
}

pub(crate) fn nodes() -> RangeInclusive<usize> {
    1..=setting("NODES").parse().unwrap()
}

/// The nodes that run Debian's kernel, with kube-proxy in IPVS mode.
pub(crate) fn guests() -> RangeInclusive<usize> {
    let last = *nodes().end();
    last + 1 - setting("GUESTS").parse::<usize>().unwrap()..=last
}

pub(crate) fn has_only_guests() -> bool {
    guests() == nodes()
}

/// By how much clients reduce their load. If all nodes are emulated, the usual one keeps a node from renewing its Lease.
pub(crate) fn slowdown() -> u32 {
    if has_only_guests() { 15 } else { 1 }
}

/// The number of control plane nodes. With 0, the control plane runs outside the nodes, and kubeadm is not used.
pub(crate) fn control_plane_nodes() -> usize {
    setting("CONTROL_PLANE").parse().unwrap()
}

/// The minor version of Kubernetes.
pub(crate) fn minor_version() -> u32 {
    let version = setting("VERSION");
    version.split('.').nth(1).unwrap().parse().unwrap()
}

/// The node that has this MAC address. `lab/node` gives node N the addresses `02:00:00:00:0N:xx`.
pub(crate) fn node_of(mac: &str) -> Option<usize> {
    let (node, _) = mac.strip_prefix("02:00:00:00:")?.split_once(':')?;
    node.parse().ok().filter(|node| *node != 0)
}

/// Fills in the variable `manifest`, as the guide says for the lab's Kubernetes.
pub(crate) fn with_manifest(commands: &str) -> String {
    let manifest = match minor_version() {
        ..25 => "metallb.yaml",
        25.. => "metallb-native.yaml",
    };
    commands.replace("${manifest:?}", manifest)
}
