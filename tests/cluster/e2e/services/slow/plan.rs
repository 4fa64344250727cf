//! Compares the verdict of `ferrolb plan` with what a client finds after the edit, if only one node has the subnet of a pool.

use std::thread;

use serde_json::{Value, json};

use super::advice::{FIRST_RACK, LAN, Link, SETTLED, install_pools, is_served, resource, service};
use crate::manual::paste;
use crate::{LATER, apply, kubectl, wait_for};

fn selecting(node: &str) -> Value {
    let selectors = json!([{"matchLabels": {"kubernetes.io/hostname": node}}]);
    let spec = json!({"ipAddressPools": [FIRST_RACK.name], "nodeSelectors": selectors});
    resource("L2Advertisement", "dmz", &spec)
}

fn with_policy(policy: &str) -> Value {
    let spec = json!({"loadBalancerIP": FIRST_RACK.ip, "externalTrafficPolicy": policy});
    service(FIRST_RACK.name, spec)
}

#[test]
#[ignore = "needs the lab: tests/run slow"]
fn plan_stops_the_edits_after_which_the_ip_is_silent() {
    let _link = Link::new(1, "192.0.2");
    let of_all_nodes = resource("L2Advertisement", "dmz", &json!({}));
    install_pools(&[LAN, FIRST_RACK], &of_all_nodes);
    let of_lan = json!({"ipAddressPools": [LAN.name]});
    apply(&resource("L2Advertisement", "lan", &of_lan).to_string());
    let folder = tempfile::tempdir().unwrap();
    for (edit, undo, is_harmless) in [
        (selecting("node-1"), &of_all_nodes, true),
        (selecting("node-2"), &of_all_nodes, false),
        (with_policy("Local"), &with_policy("Cluster"), false),
    ] {
        let preview =
            format!("echo '{edit}' | kubectl apply --dry-run=server -o yaml -f - | ferrolb plan -");
        let verdict = paste(folder.path(), &preview);
        assert_eq!(verdict.is_ok(), is_harmless, "{verdict:?}");
        if let Err(output) = verdict {
            assert!(output.contains("which is on node-1"), "{output}");
        }
        apply(&edit.to_string());
        thread::sleep(SETTLED);
        assert_eq!(is_served(FIRST_RACK.ip), is_harmless, "{edit}");

        apply(&undo.to_string());
        wait_for("the IP replies again", LATER, || {
            is_served(FIRST_RACK.ip).then_some(())
        });
    }
    kubectl(&["delete", "deployment", "nginx"]);
}
