//! The manual's blocks that add speakers, or delete workloads, CRDs or a namespace, are pasted into clusters of each kind. They must
//! change nothing unless their page is for that cluster. These tests need only an API server, so no pod runs.
//!
//! `in_place::guards` has the blocks that switch or upgrade. `tests/run recipes` runs the blocks with nodes.

mod backup;
mod clusters;
mod gossip_key;
mod table;
mod values_files;

use self::clusters::{Cluster, Terminal, objects, workloads};

/// With this, only a block's own check can stop it: `ferrolb` approves everything, and the backup accepts each configuration.
const PERMISSIVE: &str = "ferrolb() { :; }; SAVE_ANYWAY=yes";

/// Reading fails, as in a timeout or without permission, and writing still works.
const FAILING_READS: &str = r#"kubectl() { [ "$1" != get ] && command kubectl "$@"; }
helm() { [ "$1" != get ] && command helm "$@"; }"#;

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn each_block_changes_nothing_in_a_cluster_that_it_does_not_suit() {
    let blocks = table::blocks();
    let mut faults = Vec::new();
    for cluster in Cluster::ALL {
        let mut terminal = Terminal::open(cluster);
        let mut before = objects();
        for block in &blocks {
            if block.also_runs_in.contains(&cluster) {
                continue;
            }
            let reads = if block.suits == cluster {
                FAILING_READS
            } else {
                ""
            };
            let result = terminal.paste(&format!("{PERMISSIVE}\n{reads}\n{}", block.commands));
            if result.is_ok() || objects() != before {
                faults.push(format!("{} does not stop in {cluster:?}", block.name));
                terminal = Terminal::open(cluster);
                before = objects();
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn each_block_does_its_job_in_the_cluster_that_it_suits() {
    for block in table::blocks() {
        let terminal = Terminal::open(block.suits);
        let before = objects();
        terminal
            .paste(&format!("{PERMISSIVE}\n{}", block.commands))
            .unwrap();
        assert_ne!(objects(), before, "{}", block.name);
        assert_eq!(workloads(), block.result, "{}", block.name);
    }
}

/// The operator has written the namespace into the commands, but not into MetalLB's manifest.
#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn way_back_in_another_namespace_needs_an_adapted_manifest() {
    let adapt_for_leaving = table::block("docs/leave.md", "In another namespace", "sed");
    let adapt = format!(
        "namespace=lb\n{adapt_for_leaving}sed -i s/metallb-system/lb/ metallb-0.12.yaml metallb-before.yaml"
    );
    for block in table::ways_back() {
        let terminal = Terminal::open(Cluster::FerroLbInLb);
        let commands = block.commands.replace("-n metallb-system", "-n lb");
        let commands = format!("{PERMISSIVE}\n{commands}");
        let before = objects();
        terminal.paste(&commands).expect_err(block.name);
        assert_eq!(objects(), before, "{}", block.name);

        terminal.paste(&adapt).unwrap();
        terminal.paste(&commands).unwrap();
        assert_eq!(workloads(), table::METALLB_IN_LB, "{}", block.name);
    }
}

/// The other tests have the name that MetalLB 0.15.3 and later give to the Deployment.
#[test]
#[ignore = "needs the lab and Helm: tests/run cluster api_server"]
fn frr_k8s_of_earlier_releases_is_removed_completely() {
    let terminal = Terminal::open(Cluster::FerroLb);
    terminal
        .paste("sed s/statuscleaner/webhook-server/ frr-k8s.yaml | kubectl apply -f -")
        .unwrap();
    let page = "docs/replace-later-metallb.md";
    terminal
        .paste(&table::block(page, "FRR and frr-k8s", "kubectl delete"))
        .unwrap();
    terminal
        .paste("! kubectl get -A deployments,daemonsets,validatingwebhookconfigurations | grep frr-k8s")
        .unwrap();
}
