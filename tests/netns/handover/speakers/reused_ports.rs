//! Clients that reuse their source ports, as a proxy or a NAT gateway does, while the speakers delete the entries of closed connections.

use std::ops::Range;

use super::*;

const PORTS: Range<u16> = 4000..4010;

impl Cluster {
    /// [`FORMER`] announces the IPs, and [`NEXT`] does while that node is away. Both drop invalid packets, as kube-proxy does.
    fn with_substitute() -> Self {
        let mut cluster = Self::new();
        for node in [FORMER, NEXT] {
            cluster.drop_on(node, "forward", "ct state invalid");
        }
        cluster.set_pods(&[FORMER, NEXT], &[FORMER, NEXT], &[]);
        cluster.wait_until_holdings_are_known();
        cluster
    }

    /// Opens a connection from each port in each IP family, to the pod on `node`.
    fn connect_from_ports(&self, ports: Range<u16>, node: usize) -> Vec<Ends> {
        let connect = |source: SocketAddr, ip: &str| {
            let client = Socket::new(Domain::for_address(source), Type::STREAM, None).unwrap();
            eventually("the port is free", || client.bind(&source.into()).is_ok());
            let service = SocketAddr::new(ip.parse().unwrap(), PORT);
            client.connect_timeout(&service.into(), TIMEOUT).unwrap();
            let ends: Ends = [client.into(), self.servers[node].accept().unwrap().0];
            for end in &ends {
                end.set_read_timeout(Some(TIMEOUT)).unwrap();
            }
            ends
        };
        let in_both_families = |port| {
            [("10.0.0.250", SERVICES[0].1), ("fd10::250", SERVICES[1].1)]
                .map(|(client, ip)| connect(SocketAddr::new(client.parse().unwrap(), port), ip))
        };
        let client = &self.lan.client;
        client.enter(|| ports.flat_map(in_both_families).collect())
    }

    fn wait_for_return(&self) {
        self.lan.agree();
        self.wait_until_sent_to(FORMER);
        self.wait_for_next_hops(FORMER);
    }

    /// Restarts the speaker of [`FORMER`]. Returns connections from [`PORTS`] that have begun meanwhile.
    fn connect_during_update(&mut self) -> Vec<Ends> {
        self.lan.terminate(FORMER);
        self.wait_until_sent_to(NEXT);
        let connections = self.connect_from_ports(PORTS, NEXT);
        self.lan.start(FORMER);
        self.wait_for_return();
        connections
    }
}

/// Sends a request on each connection, which the server then closes. The node keeps a `TIME_WAIT` entry, and the client's port is free.
fn finish(connections: Vec<Ends>) {
    for [mut client, mut server] in connections {
        client.write_all(b"x").unwrap();
        server.read_exact(&mut [0]).unwrap();
        drop(server);
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn connections_from_reused_ports_survive_an_update() {
    let mut cluster = Cluster::with_substitute();
    finish(cluster.connect_from_ports(PORTS, FORMER));
    finish(cluster.connect_during_update());
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn announcing_node_deletes_no_entry_of_a_connection_that_began_after_an_update() {
    let mut cluster = Cluster::with_substitute();
    // This connection keeps the node a holder, so that it has to clean up after the return.
    let before = cluster.connect_from_ports(3000..3001, FORMER);
    let during = cluster.connect_during_update();
    // Conntrack tells the age of an entry in whole seconds.
    sleep(Duration::from_millis(1100));
    finish(cluster.connect_from_ports(5000..5001, FORMER));

    // The speaker counts every second after the return.
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(3) {
        finish(cluster.connect_from_ports(6000..6100, FORMER));
    }
    for (_, ip) in SERVICES {
        assert!(has_entry(cluster.node(FORMER), ip.parse().unwrap(), 5000));
    }
    finish(before);
    finish(during);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn connections_from_reused_ports_survive_a_false_alarm() {
    let cluster = Cluster::with_substitute();
    finish(cluster.connect_from_ports(PORTS, FORMER));
    // The node keeps its carrier, and so never withdraws the IPs.
    let hub = &cluster.lan.hub;
    hub.ip(&format!("link set q{FORMER} nomaster"));
    cluster.lan.cut(FORMER);
    cluster.wait_until_sent_to(NEXT);
    let connections = cluster.connect_from_ports(PORTS, NEXT);
    hub.ip(&format!("link set q{FORMER} master br1"));
    cluster.lan.reconnect(FORMER);
    cluster.wait_for_return();
    finish(connections);
}
