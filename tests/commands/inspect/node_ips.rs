//! A Service that has the IP of a node, as on a rented server with a single address.

use super::helm::{inline, installed, preflight, release};
use super::instructions::metallb;
use super::nodes::{node, set_node};
use super::*;

const ON_HOST: &str = "error[address-on-host] Service default/proxy";

/// The IP of node-1, and of its speaker's pod.
const NODE_IP: &str = "192.0.2.100";

const POOL: &str =
    "address-pools:\n- {name: default, protocol: layer2, addresses: [192.0.2.100/32]}\n";

fn serve_on_node_ip(cluster: &mut Cluster) {
    cluster.add(&node("node-1", "True", NODE_IP));
    cluster.serve("default/proxy", Some(NODE_IP));
}

/// MetalLB and FerroLB, each on a single node.
fn single_nodes() -> [Cluster; 2] {
    [metallb("v0.12.1"), Cluster::new(NAMESPACE)].map(|mut cluster| {
        cluster.add(&config_map(NAMESPACE, "config", POOL));
        serve_on_node_ip(&mut cluster);
        cluster
    })
}

#[test]
fn only_node_with_a_speaker_passes_all_checks_of_the_switch() {
    for cluster in single_nodes() {
        let folder = tempfile::tempdir().unwrap();
        let baseline = folder.path().join("announced.txt");
        let path = baseline.to_str().unwrap();
        for args in [
            &["status", "--save-baseline", path][..],
            &["preflight"],
            &["status", "--wait=20s", "--baseline", path],
            &["migrate", "verify", "--rollback"],
        ] {
            let output = cluster.run(args);
            assert_eq!(output.status.code(), Some(0), "{args:?}");
            assert!(!text(&output.stdout).contains("address-on-host"));
        }
        assert!(std::fs::read_to_string(baseline).unwrap().contains(NODE_IP));
    }
}

#[test]
fn second_speaker_makes_it_an_error() {
    for mut cluster in single_nodes() {
        set_node(&mut cluster, 2, true, "192.0.2.102");
        for command in ["status", "preflight"] {
            let output = cluster.run(&[command]);
            assert_eq!(output.status.code(), Some(1), "{command}");
            assert_eq!(text(&output.stdout).matches(ON_HOST).count(), 1);
        }
    }
}

#[test]
fn preflight_counts_a_node_that_gets_its_first_speaker() {
    for (taints, code) in [
        (json!([]), 1),
        (json!([{"key": "dedicated", "effect": "NoSchedule"}]), 0),
    ] {
        let [mut cluster, _] = single_nodes();
        let mut second = node("node-2", "True", "192.0.2.102");
        second["spec"] = json!({"taints": taints});
        cluster.add(&second);
        assert_eq!(cluster.run(&["status"]).status.code(), Some(0));
        assert_eq!(preflight(&cluster, None, code).contains(ON_HOST), code == 1);
    }
}

#[test]
fn preflight_does_not_count_a_node_that_the_values_exclude() {
    let mut values = inline(POOL);
    let mut cluster = installed(&release(&values), POOL);
    serve_on_node_ip(&mut cluster);
    set_node(&mut cluster, 2, true, "192.0.2.102");
    let mut first = node("node-1", "True", NODE_IP);
    first["metadata"]["labels"] = json!({"role": "lb"});
    cluster.add(&first);
    assert!(preflight(&cluster, None, 1).contains(ON_HOST));

    values["speaker"] = json!({"nodeSelector": {"role": "lb"}});
    preflight(&cluster, Some(&values.to_string()), 0);
}
