//! The blocks, as the manual prints them, and the clusters that they are for.

use super::clusters::Cluster;
use crate::manual::Section;

const INSTALL: &str = "docs/install.md";
const LATER: &str = "docs/replace-later-metallb.md";

const FERROLB: &[&str] = &[
    "metallb-system/controller ferrolb",
    "metallb-system/speaker ferrolb",
];

const METALLB: &[&str] = &[
    "metallb-system/controller metallb",
    "metallb-system/speaker metallb",
];

pub(super) const METALLB_IN_LB: &[&str] = &["lb/controller metallb", "lb/speaker metallb"];

/// The other clusters in which a manifest for `metallb-system` updates the workloads in place.
const WITH_SAME_NAMES: &[Cluster] = &[
    Cluster::MetalLb,
    Cluster::MetalLbWithFrrK8s,
    Cluster::HalfSwitched,
    Cluster::FerroLbWithFrrK8s,
    Cluster::FerroLbBesideMetalLbInLb,
    Cluster::FerroLbBesideMetalLbChart,
    Cluster::FerroLbChartInLbBesideMetalLb,
];

pub(super) struct Block {
    pub(super) name: &'static str,
    pub(super) commands: String,
    pub(super) suits: Cluster,
    /// In all other clusters, the block has to stop.
    pub(super) also_runs_in: &'static [Cluster],
    /// The workloads after the block has run in the cluster that it suits.
    pub(super) result: &'static [&'static str],
}

pub(super) fn blocks() -> Vec<Block> {
    [first_installations(), removals(), ways_back()]
        .into_iter()
        .flatten()
        .collect()
}

/// The shell block below a heading that contains this text.
pub(super) fn block(page: &str, heading: &str, text: &str) -> String {
    let section = Section::of(page, heading);
    [section.blocks("sh"), section.all_commands("")]
        .concat()
        .into_iter()
        .find(|block| block.contains(text))
        .unwrap_or_else(|| panic!("{page} has no block with {text} below {heading}"))
}

/// Puts `replacement` in place of the first line with `kubectl apply`, and drops further such lines.
fn with_other_apply(block: &str, replacement: &str) -> String {
    let mut replacement = Some(replacement);
    block
        .split_inclusive('\n')
        .filter_map(|line| {
            if line.contains("kubectl apply") {
                replacement.take()
            } else {
                Some(line)
            }
        })
        .collect()
}

fn first_installations() -> Vec<Block> {
    let install = block(INSTALL, "Apply the manifests", "kubectl apply");
    let restore = block(INSTALL, "Restore the backup", "# Manifests");
    let restore = restore.replace("ferrolb-backup/", "saved/");
    let frr_mode = block(INSTALL, "FRR mode", "workloads=");
    let remaining_line = restore.lines().last().unwrap();
    [
        (
            "Getting started",
            block("docs/getting-started.md", "1. Install", "kubectl apply"),
        ),
        (
            "the installation with Kustomize",
            with_other_apply(&install, "kubectl apply -k . &&\n"),
        ),
        ("the installation", install),
        (
            "the restore in FRR mode",
            format!("{} &&\n{remaining_line}\n", frr_mode.trim_end()),
        ),
        ("the restore", restore),
    ]
    .into_iter()
    .map(|(name, commands)| Block {
        name,
        commands,
        suits: Cluster::Empty,
        also_runs_in: &[],
        result: FERROLB,
    })
    .collect()
}

fn removals() -> Vec<Block> {
    let way_out = |text| block("docs/troubleshooting.md", "Two sets of speakers", text);
    // The backup of an earlier block would stop the next one.
    let uninstall =
        |text| "rm -rf ferrolb-backup\n".to_owned() + &block(INSTALL, "Uninstalling", text);
    vec![
        Block {
            name: "uninstalling the manifests",
            commands: uninstall("# Manifests"),
            suits: Cluster::FerroLb,
            also_runs_in: &[Cluster::Empty],
            result: &[],
        },
        Block {
            name: "uninstalling the release",
            commands: uninstall("# Helm"),
            suits: Cluster::FerroLbChart,
            also_runs_in: &[Cluster::FerroLbChartBesideMetalLbInLb],
            result: &[],
        },
        Block {
            name: "the way out for manifests",
            commands: way_out("# Manifests"),
            suits: Cluster::FerroLbBesideMetalLbInLb,
            also_runs_in: &[Cluster::FerroLbBesideMetalLbChart],
            result: METALLB_IN_LB,
        },
        Block {
            name: "the way out for Helm",
            commands: "release=metallb\n".to_owned() + &way_out("# Helm"),
            suits: Cluster::FerroLbChartBesideMetalLbInLb,
            also_runs_in: &[],
            result: METALLB_IN_LB,
        },
        Block {
            name: "the last step of the way out",
            // The stand-in for the manifest has no ClusterRoleBindings, so the block repairs a label.
            commands: "sed -i 's/^  labels:$/&\\n    repaired: label/' metallb-0.12.yaml\n"
                .to_owned()
                + &way_out("kubectl apply"),
            suits: Cluster::MetalLb,
            also_runs_in: &[Cluster::MetalLbWithFrrK8s],
            result: METALLB,
        },
        Block {
            name: "the removal of the speakers",
            commands: block(INSTALL, "Without speakers", "kubectl delete"),
            suits: Cluster::FerroLb,
            also_runs_in: &[
                Cluster::HalfSwitched,
                Cluster::FerroLbWithFrrK8s,
                Cluster::FerroLbBesideMetalLbInLb,
                Cluster::FerroLbBesideMetalLbChart,
            ],
            result: &["metallb-system/controller ferrolb"],
        },
        Block {
            name: "the removal of frr-k8s",
            commands: block(LATER, "FRR and frr-k8s", "kubectl delete"),
            suits: Cluster::FerroLbWithFrrK8s,
            also_runs_in: &[],
            result: FERROLB,
        },
    ]
}

pub(super) fn ways_back() -> Vec<Block> {
    let way_back = |name, commands| Block {
        name,
        commands,
        suits: Cluster::FerroLb,
        also_runs_in: WITH_SAME_NAMES,
        result: METALLB,
    };
    vec![
        way_back(
            "the guide's way back",
            block("docs/replace-with-manifests.md", "Going back", "--rollback"),
        ),
        way_back(
            "leaving",
            block("docs/leave.md", "4. Switch", "kubectl apply"),
        ),
        way_back(
            "the way back from replaced images",
            block(LATER, "Only the images", "kubectl apply"),
        ),
    ]
}
