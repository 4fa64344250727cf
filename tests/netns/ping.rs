//! Ping, as users run it.

use ferrolb_protocols::layer2::Command;

use crate::world::{Lan, Namespace, Running, eventually, ip};

const VIP: &str = "192.0.2.10";
const VIP6: &str = "2001:db8::10";

/// The client and a host that forwards packets, as the nodes of a cluster do.
fn ready() -> (Lan, Running) {
    let lan = Lan::new();
    lan.host.write("net/ipv4/ip_forward", "1");
    lan.host.ip("address add 192.0.2.2/24 dev eth0");
    lan.client.ip("address add 192.0.2.1/24 dev eth0");
    lan.client.ip("address add 2001:db8::1/64 dev eth0 nodad");
    let running = lan.host.layer2(&[]);
    running.layer2.send(Command::AnswerPing(true));
    running.logged("createARPResponder", "eth0");
    running.logged("createNDPResponder", "eth0");
    (lan, running)
}

/// The replies to `count` requests.
fn ping(lan: &Lan, address: &str, count: usize, options: &[&str]) -> usize {
    ping_from(&lan.client, address, count, options)
}

fn ping_from(client: &Namespace, address: &str, count: usize, options: &[&str]) -> usize {
    // After a reply, ping waits only one interval for the last reply. Four requests that do not count extend that to a second.
    let sent = if count == 1 { count } else { count + 4 }.to_string();
    let arguments = [&["-c", &sent, "-i", "0.2", "-W", "1", address], options].concat();
    let output = client.exec("ping", &arguments);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(!text.contains("DUP!"), "{text}");
    (1..=count)
        .filter(|number| text.contains(&format!(": icmp_seq={number} ttl=")))
        .count()
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn answers_ping_while_it_announces() {
    let (lan, running) = ready();
    for address in [VIP, VIP6] {
        running.announce(address);
        eventually("the first reply", || ping(&lan, address, 1, &[]) == 1);
        assert_eq!(ping(&lan, address, 3, &[]), 3);
        assert_eq!(ping(&lan, address, 3, &["-s", "1400"]), 3);
        running.withdraw(address);
        eventually("silence", || ping(&lan, address, 1, &[]) == 0);
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn does_not_answer_ping_if_switched_off() {
    let (lan, running) = ready();
    running.announce(VIP);
    eventually("the first reply", || ping(&lan, VIP, 1, &[]) == 1);
    running.layer2.send(Command::AnswerPing(false));
    eventually("silence", || ping(&lan, VIP, 1, &[]) == 0);
    running.layer2.send(Command::AnswerPing(true));
    eventually("a reply", || ping(&lan, VIP, 1, &[]) == 1);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn speaker_answers_ping_only_with_the_setting() {
    const IP: &str = "172.31.0.100";
    let pool = format!("address-pools: [{{name: a, protocol: layer2, addresses: [{IP}/32]}}]");
    for (settings, replies) in [("", 0), ("layer2.ping: true", 3)] {
        let mut lan = crate::lan::Lan::new(1, &pool);
        lan.settings = settings.to_owned();
        lan.start(0);
        lan.serve("web", IP, false);
        lan.set_endpoints("web", &["node-1".to_owned()], &[]);
        eventually("the IP is announced", || {
            !lan.owners(&[IP.to_owned()]).is_empty()
        });
        assert_eq!(ping_from(&lan.client, IP, 3, &[]), replies, "{settings}");
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn answers_ping_only_from_the_source_ranges() {
    let (lan, running) = ready();
    for (address, own, other) in [
        (VIP, "192.0.2.0/31", "192.0.2.2/31"),
        (VIP6, "2001:db8::/127", "2001:db8::2/127"),
    ] {
        let restrict = |ranges: Option<&[&str]>| {
            let parse =
                |ranges: &[&str]| ranges.iter().map(|range| range.parse().unwrap()).collect();
            let command = Command::RestrictPing(address.parse().unwrap(), ranges.map(parse));
            running.layer2.send(command);
        };
        let replies = || ping(&lan, address, 1, &[]) == 1;
        running.announce(address);
        eventually("the first reply", replies);
        for allowed in [Some(&[other, own][..]), None] {
            restrict(Some(&[other]));
            eventually("no reply outside the ranges", || !replies());
            restrict(allowed);
            eventually("a reply", replies);
        }
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn leaves_ping_to_the_kernel_for_addresses_of_the_host() {
    let (lan, running) = ready();
    running.announce(VIP);
    eventually("the first reply", || ping(&lan, VIP, 1, &[]) == 1);
    // As kube-proxy does in IPVS mode.
    lan.host.ip("link add name kube-ipvs0 type bridge");
    lan.host.ip(&format!("address add {VIP}/32 dev kube-ipvs0"));
    eventually("the address is known", || !running.problems().is_empty());
    assert_eq!(ping(&lan, VIP, 5, &[]), 5);
}

/// Makes the client the router between the host and another client, which is in the same LAN or behind it.
fn route(lan: &Lan, in_same_lan: bool) -> Namespace {
    let client = Namespace::new("routed");
    ip(&format!(
        "link add name eth1 netns {} type veth peer name eth0 netns {}",
        lan.client.name, client.name,
    ));
    lan.client.ip("link set eth1 up");
    client.ip("link set eth0 up");
    let (address, router) = if in_same_lan {
        lan.client.ip("link add br0 type bridge forward_delay 0");
        lan.client.unfilter_bridges();
        lan.client.ip("address flush dev eth0");
        lan.client.ip("link set eth0 master br0");
        lan.client.ip("link set eth1 master br0");
        lan.client.ip("link set br0 up");
        lan.client.ip("address add 192.0.2.1/24 dev br0");
        ("192.0.2.3", "192.0.2.1")
    } else {
        lan.client.ip("address add 203.0.113.1/24 dev eth1");
        ("203.0.113.3", "203.0.113.1")
    };
    client.ip(&format!("address add {address}/24 dev eth0"));
    client.ip(&format!("route add default via {router}"));
    lan.client.write("net/ipv4/ip_forward", "1");
    lan.host.ip("route add default via 192.0.2.1");
    client
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn answers_ping_for_addresses_announced_by_bgp() {
    for in_same_lan in [false, true] {
        let (lan, running) = ready();
        let client = route(&lan, in_same_lan);
        lan.client.ip("route add 198.51.100.7/32 via 192.0.2.2");
        let routed = |addresses: &[&str]| {
            let addresses = addresses.iter().map(|ip| ip.parse().unwrap());
            Command::Routed(addresses.collect())
        };
        let ping = |count| ping_from(&client, "198.51.100.7", count, &[]);
        running.layer2.send(routed(&["198.51.100.7"]));
        eventually("a reply", || ping(1) == 1);
        assert_eq!(ping(3), 3);
        running.layer2.send(routed(&[]));
        eventually("silence", || ping(1) == 0);
    }
}
