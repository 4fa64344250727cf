//! Each node has a second port on the LAN, without an address and with a reverse path filter.

use super::*;
use crate::curl;

/// The ports, while this value exists. They are the newest of the lab's bridge, which floods them first.
struct SparePorts;

impl SparePorts {
    fn add() -> Self {
        for node in stack::nodes() {
            run_ip(&format!(
                "link add lan-spare{node} up master lan0 type veth peer name spare netns labn{node}"
            ));
            on_node(node, &["sysctl", "-qw", "net.ipv4.conf.spare.rp_filter=2"]).unwrap();
            run_ip(&format!("-n labn{node} link set spare up"));
        }
        Self
    }
}

impl Drop for SparePorts {
    fn drop(&mut self) {
        for node in stack::nodes() {
            run_ip(&format!("link delete lan-spare{node}"));
        }
    }
}

/// An emulated node has no network namespace to add a port to.
mod needs_fast_nodes {
    use super::*;

    #[test]
    #[ignore = "needs the lab: tests/run stacks"]
    fn connections_work_and_survive_a_drain() {
        let node = worker();
        prepare_echo();
        let ip = echo::serve_from(node, "Cluster");
        let _ports = SparePorts::add();
        wait_for("each speaker has found its spare port", LATER, || {
            let logs = kubectl(&[&["logs", "--tail=-1"], &SPEAKERS[1..]].concat());
            let found = logs.matches(r#""event":"sparePort""#).count();
            (found >= stack::nodes().count()).then_some(())
        });

        let web = crate::acceptance::ip_announced_by(node);
        for _ in 0..20 {
            lab_command("client", &["ip", "neighbour", "flush", "to", &web]);
            assert!(curl(&web).is_some());
        }
        assert_eq!(owner(&ip), Some(node), "only one MAC address replies");
        let outcome = long_lived::during(&[&ip], |client| drain_and_undo(client, &ip, node));
        judge("drain and undo with spare ports", outcome.all_survive());
        wait_for("status has no finding", LATER, || {
            let status = problems::ferrolb(&["status", "-o", "json"]);
            status["problems"].as_array()?.is_empty().then_some(())
        });
    }
}
