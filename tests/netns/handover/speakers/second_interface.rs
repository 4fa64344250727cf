//! Nodes with more interfaces than the one that has the subnet of the IPs.

use super::*;

const SECOND_MAC: &str = "02:00:00:00:05:02";

/// Adds an interface to [`NEXT`] while connections are handed over, and lets the client use it.
fn connections_survive_on(add_interface: impl Fn(&Cluster)) {
    let (mut cluster, mut connections) = Cluster::with_subscribers(2);
    add_interface(&cluster);
    let node = cluster.node(NEXT);
    node.write("net/ipv4/conf/all/rp_filter", "0");
    node.write("net/ipv4/conf/second/rp_filter", "0");
    node.ip(&format!("link set second address {SECOND_MAC} up"));
    wait_until_rules_name(node, "second");
    for (_, ip) in SERVICES {
        let entry = format!("neighbour replace {ip} lladdr {SECOND_MAC} dev eth1");
        cluster.lan.client.ip(&entry);
    }
    publish(&mut connections);

    cluster.lan.terminate(NEXT);
    publish(&mut connections);
    cluster.lan.start(NEXT);
    keep_publishing(&mut connections, ALL_VERDICTS);
    cluster.assert_handover_stays_on();
}

fn wait_until_rules_name(node: &Namespace, interface: &str) {
    for table in ["ip", "ip6"] {
        eventually("the rules name the interface", || {
            nft(node, &format!("list table {table} ferrolb-handover")).contains(interface)
        });
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn connections_survive_on_a_macvlan() {
    connections_survive_on(|cluster| {
        let node = cluster.node(NEXT);
        node.ip("link add second link eth1 type macvlan mode bridge");
        node.ip("address add 10.0.0.42/32 dev second");
    });
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn connections_survive_on_a_spare_nic() {
    connections_survive_on(|cluster| {
        let peer = format!("peer name second netns {}", cluster.node(NEXT).name);
        cluster
            .lan
            .hub
            .ip(&format!("link add spare up master br1 type veth {peer}"));
    });
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn packets_of_pods_containers_and_strictly_filtered_subnets_are_not_passed_on() {
    let (cluster, _connections) = Cluster::with_subscribers(1);
    let node = cluster.node(NEXT);
    node.write("net/ipv4/conf/all/rp_filter", "0");
    node.write("net/ipv4/conf/eth1/rp_filter", "2");
    let interfaces = [
        ("docker0", "type bridge", "2"),
        ("strict", "link eth0 type macvlan", "1"),
        ("loose", "link eth0 type macvlan", "2"),
    ];
    for (subnet, (name, kind, filter)) in interfaces.into_iter().enumerate() {
        node.ip(&format!("link add {name} {kind}"));
        node.write(&format!("net/ipv4/conf/{name}/rp_filter"), filter);
        node.ip(&format!("address add 192.168.{subnet}.1/24 dev {name}"));
        node.ip(&format!("link set {name} up"));
    }
    wait_until_rules_name(node, "loose");
    let rules = nft(node, "list table ip ferrolb-handover");
    for name in ["cali0", "docker0", "strict"] {
        assert!(!rules.contains(name), "{rules}");
    }
}

/// Passed packets arrive on `eth1`. Its filter drops those of clients in another IPv4 subnet, but applies neither to IPv6 nor to the
/// clients of a macvlan in the same LAN.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn ipv4_packets_of_other_subnets_are_not_passed_to_a_strictly_filtered_interface() {
    let (cluster, mut connections) = Cluster::with_subscribers(1);
    let node = cluster.node(NEXT);
    node.write("net/ipv4/conf/all/rp_filter", "0");
    node.write("net/ipv4/conf/eth1/rp_filter", "1");
    let add_interface = |name: &str, address: &str| {
        node.ip(&format!("link add {name} link eth0 type macvlan"));
        node.write(&format!("net/ipv4/conf/{name}/rp_filter"), "2");
        node.ip(&format!("address add {address} dev {name}"));
        node.ip(&format!("link set {name} up"));
    };
    add_interface("office", "192.168.0.1/24");
    add_interface("shim", "10.0.0.42/32");
    wait_until_rules_name(node, "shim");
    let is_covered = ["ip", "ip6"]
        .map(|table| nft(node, &format!("list table {table} ferrolb-handover")).contains("office"));
    assert_eq!(is_covered, [false, true]);
    publish(&mut connections);

    node.write("net/ipv4/conf/eth1/rp_filter", "2");
    // A change of an interface makes the speaker read the sysctls at once.
    node.ip("link delete shim");
    wait_until_rules_name(node, "office");
}
