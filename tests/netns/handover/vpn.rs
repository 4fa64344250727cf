//! Which routes through a tunnel make a client one of the node's own, whose connections the node neither counts nor ends.

use super::*;

/// Whether a node with these routes ends the connection of a client that has this IP, when it gives up all connections.
///
/// The routes are in a table that no rule uses, so the packets need no VPN daemon.
fn is_ended(family: Family, client: &str, routes: &[&str]) -> bool {
    let ring = Ring::new(family);
    let (node, service) = (&ring.nodes[0], ring.ip(100));
    let version = if service.is_ipv4() { "-4" } else { "-6" };
    ring.client.ip(&format!("address add {client} dev lo"));
    node.ip(&format!("route add {client} via {}", ring.ip(9)));
    ring.move_to(0);
    let source = SocketAddr::new(client.parse().unwrap(), 4000);
    let socket = ring
        .client
        .enter(|| Socket::new(Domain::for_address(source), Type::STREAM, None).unwrap());
    eventually("the IP is usable", || socket.bind(&source.into()).is_ok());
    socket
        .connect_timeout(&ring.service().into(), TIMEOUT)
        .unwrap();
    let _server = ring.servers[0].accept().unwrap();
    node.ip(&format!("route delete {client}"));

    node.ip("tuntap add vpn mode tun");
    node.ip("link set vpn up");
    for route in routes {
        node.ip(&format!("{version} route add {route} table 52"));
    }
    let mut count = count_of(&[service].into());
    let is_counted = !node.enter(|| count_connections(&count).unwrap()).is_empty();
    count.backends.insert(service, Arc::default());
    node.enter(|| count_connections(&count).unwrap());
    assert_ne!(has_entry(node, service, source.port()), is_counted);
    is_counted
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn clients_behind_a_tunnel_keep_their_connections() {
    let [ipv4, ipv6] = FAMILIES;
    assert!(!is_ended(
        ipv4,
        "10.7.0.2",
        &["10.7.0.0/24 dev vpn", "10.0.0.0/8 dev eth0"]
    ));
    assert!(!is_ended(ipv6, "fd07::2", &["fd07::2 dev vpn"]));
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn tunnel_exempts_no_client_that_an_announcement_can_have_drawn() {
    let [ipv4, ipv6] = FAMILIES;
    let cases: [(Family, &str, &[&str]); 7] = [
        (ipv4, "10.7.0.2", &["default dev vpn"]),
        (ipv4, "10.7.0.2", &["0.0.0.0/1 dev vpn"]),
        (
            ipv4,
            "10.7.0.2",
            &["10.0.0.0/8 dev vpn", "10.7.0.0/24 dev eth0"],
        ),
        (ipv4, "172.31.0.20", &["172.31.0.16/28 dev vpn"]),
        (ipv6, "fd07::2", &["default dev vpn"]),
        (ipv6, "fd07::2", &["fc00::/7 dev vpn"]),
        (ipv6, "fd31::20", &["fd31::/120 dev vpn"]),
    ];
    for (family, client, routes) in cases {
        assert!(is_ended(family, client, routes), "{routes:?}");
    }
}
