//! Which routes through a tunnel make a client one of the node's own, whose connections the node neither counts nor ends.

use super::*;

/// A client of each IP family, and its subnet.
const CLIENTS: [(Family, &str, &str); 2] = [
    (FAMILIES[0], "10.7.0.2", "10.7.0.0/24"),
    (FAMILIES[1], "fd07::2", "fd07::/64"),
];

/// Like [`is_ended_after`], with these routes in a table that comes before `main`.
fn is_ended(family: Family, client: &str, routes: &[&str]) -> bool {
    let commands: Vec<String> = routes
        .iter()
        .map(|route| format!("route add {route} table 52"))
        .chain(["rule add lookup 52".to_owned()])
        .collect();
    is_ended_after(family, client, &commands)
}

/// Whether a node ends the connection of a client that has this IP, when it gives up all connections.
///
/// The node has a default route through the LAN. It runs these commands of `ip` after the handshake, so the tunnel needs no VPN daemon.
fn is_ended_after(family: Family, client: &str, commands: &[impl AsRef<str>]) -> bool {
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
    node.ip(&format!("{version} route add default via {}", ring.ip(9)));
    for command in commands {
        node.ip(&format!("{version} {}", command.as_ref()));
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

/// The rules 5210 and 5270 are Tailscale's.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn unused_route_through_a_tunnel_exempts_no_client() {
    for (family, client, subnet) in CLIENTS {
        let route = format!("route add {subnet} dev vpn table 52");
        assert!(is_ended_after(family, client, &[&route]));
        let prefers_main = [
            route.as_str(),
            &format!("rule add pref 2500 to {subnet} lookup main"),
            "rule add pref 5210 fwmark 0x80000/0xff0000 lookup main",
            "rule add pref 5270 lookup 52",
        ];
        assert!(is_ended_after(family, client, &prefers_main));
    }
}

/// The number of the table does not fit into the header of a netlink message.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn clients_keep_their_connections_if_a_rule_selects_the_tunnel_by_source_mark_or_interface() {
    for (family, client, subnet) in CLIENTS {
        let by_source = format!("from {}1", family.subnet);
        for selector in [by_source.as_str(), "fwmark 7", "iif cni0"] {
            let mut commands = vec![
                format!("route add {subnet} dev vpn table 51820"),
                format!("rule add {selector} lookup 51820"),
            ];
            assert!(!is_ended_after(family, client, &commands), "{selector}");
            commands.push(format!("route add {client} dev eth0 table 51820"));
            assert!(is_ended_after(family, client, &commands), "{selector}");
        }
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn clients_behind_a_tunnel_keep_their_connections_if_the_route_lookup_fails() {
    for (family, client, subnet) in CLIENTS {
        let route = format!("route add {subnet} dev vpn table 52");
        let commands = [route.as_str(), "route delete default"];
        assert!(!is_ended_after(family, client, &commands));
    }
}

mod needs_vrf {
    use super::*;

    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn clients_behind_a_tunnel_in_a_vrf_keep_their_connections() {
        for (family, client, subnet) in CLIENTS {
            let commands = [
                "link add red up type vrf table 52",
                "link set vpn master red",
                &format!("route add {subnet} dev vpn table 52"),
            ];
            assert!(!is_ended_after(family, client, &commands));
        }
    }
}

mod timed {
    use super::*;

    /// An exiting speaker has 2 s. In this worst case, each connection has a client of its own, which needs a route lookup.
    #[test]
    #[ignore = "needs root: run `tests/run net`"]
    fn count_of_a_busy_node_fits_into_a_shutdown() {
        const CONNECTIONS: u32 = 25_000;

        let ring = Ring::new(FAMILIES[0]);
        let (node, service) = (&ring.nodes[0], ring.ip(100));
        let mut entries = tempfile::NamedTempFile::new().unwrap();
        for number in 0..CONNECTIONS {
            let client = std::net::Ipv4Addr::from(0x0a07_0000 + number);
            let connection = format!("-s {client} -d {service} -p tcp --sport 4000 --dport {PORT}");
            writeln!(
                entries,
                "-I {connection} --state ESTABLISHED -u SEEN_REPLY -t 600"
            )
            .unwrap();
        }
        let path = entries.path().to_str().unwrap();
        let output = node.exec("conntrack", &["--load-file", path]);
        assert!(output.status.success(), "{output:?}");

        let measure = |case: &str| {
            let started = Instant::now();
            let counts = node.enter(|| count_connections(&count_of(&[service].into())).unwrap());
            crate::latency::check(case, started.elapsed(), Duration::from_secs(1));
            assert_eq!(counts, [(service, CONNECTIONS)].into());
        };
        node.ip(&format!("route add default via {}", ring.ip(9)));
        measure("count without a tunnel");
        node.ip("tuntap add vpn mode tun");
        node.ip("link set vpn up");
        node.ip("route add 10.7.0.0/16 dev vpn table 52");
        measure("count with a route lookup for each connection");
    }
}
