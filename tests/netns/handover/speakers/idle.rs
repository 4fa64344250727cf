//! Idle connections in routine events: they get no packet from FerroLB, so their conntrack entries keep their long timeout.

use super::*;

/// Longer than all rounds of tickle ACKs would take.
const AFTERMATH: Duration = Duration::from_secs(9);

/// Conntrack cuts the timeout of an entry to this many seconds after three retransmissions.
const SHORT_TIMEOUT: u32 = 300;

impl Cluster {
    /// A host for which the client is a NAT router. It counts the segments that it gets from the Services.
    fn host_behind_nat(&self) -> Namespace {
        let (router, host) = (&self.lan.client, Namespace::new("host"));
        router.ip(&format!(
            "link add inside up type veth peer name eth0 netns {}",
            host.name
        ));
        host.ip("link set eth0 up");
        for (subnet, prefix) in [("192.168.0.", "/24"), ("fd99::", "/64 nodad")] {
            router.ip(&format!("address add {subnet}1{prefix} dev inside"));
            host.ip(&format!("address add {subnet}2{prefix} dev eth0"));
            host.ip(&format!("route add default via {subnet}1"));
        }
        router.write("net/ipv4/ip_forward", "1");
        router.write("net/ipv6/conf/all/forwarding", "1");
        let masquerade =
            "chain out { type nat hook postrouting priority 100; iifname inside masquerade; }";
        let count = format!(
            "chain in {{ type filter hook prerouting priority raw; tcp sport {PORT} counter; }}"
        );
        nft(
            router,
            &format!("table inet router {{ {masquerade}; {count}; }}"),
        );
        host
    }

    /// The segments of the Services that have arrived at the NAT router.
    fn segments(&self) -> u64 {
        packets_in(&nft(&self.lan.client, "list table inet router"))
    }
}

/// The remaining seconds of the conntrack entries of open connections to the Services.
fn timeouts(namespace: &Namespace) -> Vec<u32> {
    let list = |family| {
        let port = PORT.to_string();
        let filter = [
            "-L",
            "-f",
            family,
            "-p",
            "tcp",
            "--dport",
            &port,
            "--state",
            "ESTABLISHED",
        ];
        String::from_utf8(namespace.exec("conntrack", &filter).stdout).unwrap()
    };
    let entries = ["ipv4", "ipv6"].map(list).concat();
    let timeout = |entry: &str| entry.split_whitespace().nth(2).unwrap().parse().unwrap();
    entries.lines().map(timeout).collect()
}

/// The clients send one packet while the IPs are away, and are then idle.
fn idle_connections_are_left_alone(leave: fn(&mut Cluster), come_back: fn(&mut Cluster)) {
    let mut cluster = Cluster::new();
    cluster.set_pods(&[FORMER, NEXT], &[FORMER, NEXT], &[]);
    let host = cluster.host_behind_nat();
    let mut connections = cluster.connect_from(&host, FORMER, 2);
    cluster.wait_until_holdings_are_known();
    leave(&mut cluster);
    cluster.wait_until_sent_to(NEXT);
    cluster.wait_for_next_hops(NEXT);
    publish(&mut connections);

    let before = cluster.segments();
    come_back(&mut cluster);
    cluster.wait_until_sent_to(FORMER);
    eventually("the substitute has left the ring", || {
        !nft(cluster.node(NEXT), "list map ip ferrolb-handover next").contains("elements")
    });
    sleep(AFTERMATH);
    assert_eq!(cluster.segments(), before);
    for namespace in [cluster.node(FORMER), &cluster.lan.client] {
        let timeouts = timeouts(namespace);
        assert_eq!(timeouts.len(), connections.len());
        assert!(
            timeouts.iter().all(|timeout| *timeout > SHORT_TIMEOUT),
            "{timeouts:?}"
        );
    }
    publish(&mut connections);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn update_leaves_idle_connections_alone() {
    idle_connections_are_left_alone(
        |cluster| cluster.lan.terminate(FORMER),
        |cluster| cluster.lan.start(FORMER),
    );
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn drain_and_failback_leave_idle_connections_alone() {
    idle_connections_are_left_alone(
        |cluster| cluster.lan.set_drain(FORMER, DrainRequest::Drain),
        |cluster| cluster.lan.set_drain(FORMER, DrainRequest::None),
    );
}

/// As after a failed liveness probe, the speaker takes its exit for a shutdown. The clients keep sending to its node.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn stopped_speaker_leaves_the_connections_to_an_ip_alone_that_no_other_node_can_announce() {
    let mut cluster = Cluster::new();
    let host = cluster.host_behind_nat();
    let mut connections = cluster.connect_from(&host, FORMER, 1);
    publish(&mut connections);
    let before = cluster.segments();
    cluster.lan.shut_down(FORMER);
    assert_eq!(cluster.segments(), before);
    publish(&mut connections);
}
