//! Checks of the host's settings, and the capabilities that layer 2 needs.

use std::fs;
use std::net::{IpAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use ferrolb::net::bgp::Origin;
use ferrolb::net::liveness::{Probe, reply};
use ferrolb::net::return_path::ReturnPath;
use ferrolb_protocols::layer2::Problem;
use tempfile::TempDir;

use crate::frames::{Advertisement, Arp, Solicitation};
use crate::world::{CLIENT, HOST, Lan, Namespace, TIMEOUT, eventually};

const VIP: &str = "192.0.2.10";

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn reports_ipvs_without_strict_arp() {
    let lan = Lan::new();
    // kube-proxy creates a dummy interface. Only its name and addresses matter.
    lan.host.ip("link add name kube-ipvs0 type bridge");
    lan.host.ip("link set kube-ipvs0 arp off up");
    lan.host.ip(&format!("address add {VIP}/32 dev kube-ipvs0"));
    let running = lan.host.layer2(&[]);
    running.announce(VIP);
    running.has(&[Problem::StrictArpOff {
        addresses: vec![VIP.parse().unwrap()],
        interfaces: vec!["eth0".to_owned()],
    }]);
    lan.host.write("net/ipv4/conf/all/arp_ignore", "1");
    // A changed sysctl is detected with the next change of an interface.
    lan.host.ip("address add 192.0.2.11/32 dev kube-ipvs0");
    running.has(&[]);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn reports_announced_address_on_host() {
    let lan = Lan::new();
    let running = lan.host.layer2(&[]);
    let on = |interface: &str| Problem::AddressOnHost {
        address: VIP.parse().unwrap(),
        interface: interface.to_owned(),
    };
    running.announce(VIP);
    lan.host.ip(&format!("address add {VIP}/24 dev eth0"));
    running.has(&[on("eth0")]);
    lan.host.ip(&format!("address add {VIP}/32 dev lo"));
    running.has(&[on("lo"), on("eth0")]);
    lan.host.ip(&format!("address del {VIP}/24 dev eth0"));
    running.has(&[on("lo")]);
    running.withdraw(VIP);
    running.has(&[]);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn reports_a_lost_link_of_the_networks_that_the_interface_had() {
    let lan = Lan::new();
    let running = lan.host.layer2(&[]);
    let address = |change: &str| {
        lan.host
            .ip(&format!("address {change} 192.0.2.1/24 dev eth0"));
    };
    let has_network = |is_known: bool| {
        let networks = running.layer2.networks();
        eventually("the networks", || networks.borrow().is_empty() != is_known);
    };
    let plug = |state: &str| lan.client.ip(&format!("link set eth0 {state}"));
    let lost = |networks: &[&str]| {
        running.has(&[Problem::NoCarrier {
            interface: "eth0".to_owned(),
            networks: networks
                .iter()
                .map(|subnet| subnet.parse().unwrap())
                .collect(),
        }]);
    };
    address("add");
    has_network(true);
    plug("down");
    lost(&["192.0.2.0/24"]);
    // As systemd-networkd does. With DHCP, it needs a moment to add it again.
    address("del");
    plug("up");
    running.has(&[]);
    plug("down");
    lost(&["192.0.2.0/24"]);
    plug("up");
    address("add");
    has_network(true);

    // An administrator no longer needs the interface.
    address("del");
    has_network(false);
    plug("down");
    lost(&[]);
}

/// As speakers ask the hosts of other nodes.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn host_answers_without_a_program() {
    let lan = Lan::new();
    for (namespace, number) in [(&lan.host, 1), (&lan.client, 2)] {
        namespace.ip(&format!("address add 192.0.2.{number}/24 dev eth0"));
        namespace.ip(&format!("address add 2001:db8::{number}/64 dev eth0 nodad"));
    }
    let answers = |address: &str, question, timeout| {
        let address = address.parse().unwrap();
        lan.client.enter(|| {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_all().build().unwrap().block_on(async {
                let answer = reply(address, question);
                let answer = tokio::time::timeout(timeout, answer);
                answer.await.is_ok()
            })
        })
    };
    for (address, is_used) in [
        ("192.0.2.1", true),
        ("2001:db8::1", true),
        ("192.0.2.9", false),
        ("2001:db8::9", false),
    ] {
        // The kernel refuses the connection.
        for question in [Probe::Ping, Probe::Connect] {
            let timeout = if is_used {
                TIMEOUT
            } else {
                Duration::from_secs(1)
            };
            let found = answers(address, question, timeout);
            assert_eq!(found, is_used, "{address}, {question:?}");
        }
    }
}

const MANIFESTS: &str = "
kind: ConfigMap
metadata: {name: config}
data: {config: 'address-pools: [{name: a, protocol: layer2, addresses: [192.0.2.0/24, 2001:db8::/120]}]'}
---
kind: Service
metadata: {name: web, annotations: {metallb.universe.tf/loadBalancerIPs: '192.0.2.10,2001:db8::10'}}
spec: {type: LoadBalancer, ipFamilyPolicy: RequireDualStack}
";

/// The kernel here has no wireless interfaces, so a folder says that eth0 is one.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn receives_all_frames_on_wireless_interfaces() {
    let lan = Lan::new();
    lan.cable("eth1", [2, 0, 0, 0, 0, 0xa2], [2, 0, 0, 0, 0, 0xc2]);
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("all.yaml"), MANIFESTS).unwrap();
    let script = "mount -t tmpfs none /sys/class/net && mkdir -p /sys/class/net/eth0/phy80211 &&
        exec setpriv --pdeathsig=KILL --bounding-set=-all,+net_raw --inh-caps=-all \"$@\"";
    let mut child = lan
        .host
        .command("sh")
        .args(["-c", script, "sh", env!("CARGO_BIN_EXE_ferrolb")])
        .args(["standalone", "--interface=eth0", "--interface=eth1"])
        .arg(folder.path())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    for interface in ["eth0", "eth1"] {
        let tap = lan.client.tap(interface);
        tap.find("burst", Arp::read_gratuitous);
    }
    let is_promiscuous = |interface| {
        let output = lan.host.exec("ip", &["-d", "link", "show", interface]);
        !String::from_utf8_lossy(&output.stdout).contains("promiscuity 0")
    };
    assert!(is_promiscuous("eth0"));
    assert!(!is_promiscuous("eth1"));
    let tap = lan.client.tap("eth0");
    let to_other_host = Arp {
        destination: [2, 0, 0, 0, 0, 0xff],
        ..Arp::request(CLIENT, "192.0.2.1", VIP)
    };
    tap.send(&to_other_host.frame());
    tap.send(&Arp::request(CLIENT, "192.0.2.2", VIP).frame());
    let answer = tap.find("answer", Arp::read_answer);
    assert_eq!(answer.target.1.to_string(), "192.0.2.2");
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn finds_the_way_back_to_a_client() {
    let lan = Lan::new();
    lan.cable("eth1", [2, 0, 0, 0, 0, 0xa2], [2, 0, 0, 0, 0, 0xc2]);
    lan.host.ip("address add 192.0.2.1/24 dev eth0");
    lan.host.ip("address add 198.51.100.1/24 dev eth1");
    let find = |client: &str| {
        let (address, client) = (VIP.parse().unwrap(), client.parse().unwrap());
        lan.host
            .enter(|| ReturnPath::find(address, &[], client))
            .unwrap()
    };
    assert!(find("192.0.2.2").is_symmetric());
    // The answers have the address of another interface than they leave by.
    lan.host
        .ip("route add 203.0.113.0/24 dev eth1 src 192.0.2.1");
    assert_eq!(find("203.0.113.9").answers, "eth1");
    for (filter, is_strict) in [("1", true), ("2", false)] {
        lan.host.write("net/ipv4/conf/eth0/rp_filter", filter);
        let expected = ReturnPath {
            requests: Some("eth0".to_owned()),
            vrf: None,
            answers: "eth1".to_owned(),
            gateway: None,
            is_strict,
            rules: Vec::new(),
        };
        assert_eq!(find("198.51.100.9"), expected);
    }
    lan.host
        .ip("rule add from 10.244.0.0/16 iif cni0 lookup 200 priority 99");
    lan.host.ip("rule add fwmark 0x10 lookup 1000 priority 100");
    assert_eq!(
        find("198.51.100.9").rules,
        [
            "99: iif cni0 from 10.244.0.0/16 lookup 200",
            "100: fwmark 0x10 lookup 1000"
        ]
    );
    // `explain --client` prints this command, with the router that any route names.
    lan.host.ip("route add 10.7.0.0/16 via 192.0.2.2 dev eth0");
    let client = "198.51.100.9";
    let gateway = find(client).gateway.unwrap();
    assert_eq!(gateway.to_string(), "192.0.2.2");
    let route = format!("route replace {client} via {gateway} dev eth0");
    lan.host.ip(&route);
    assert!(find(client).is_symmetric());
    // Requests for a routed address come from a BGP peer.
    let routed = |peers: &[IpAddr]| {
        let (address, client) = ([10, 9, 0, 1].into(), [203, 0, 113, 9].into());
        let peers: Vec<_> = peers.iter().map(|ip| (*ip, None)).collect();
        let path = lan.host.enter(|| ReturnPath::find(address, &peers, client));
        path.unwrap()
    };
    let peers = [[192, 0, 2, 7].into(), [198, 51, 100, 7].into()];
    assert!(!routed(&peers[..1]).is_symmetric());
    assert_eq!(routed(&peers[..1]).gateway, Some(peers[0]));
    assert!(routed(&peers).is_symmetric());
    // A tunnel has no MAC address.
    lan.host.ip("tuntap add tun0 mode tun");
    lan.host.ip("link set tun0 up");
    lan.host.ip("address add 10.8.0.1/24 dev tun0");
    let (address, client) = ("10.8.0.9".parse().unwrap(), client.parse().unwrap());
    let path = lan.host.enter(|| ReturnPath::find(address, &[], client));
    assert_eq!(path.unwrap().requests.as_deref(), Some("tun0"));
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn reports_requests_that_the_kernel_drops() {
    let lan = Lan::new();
    lan.cable("eth1", [2, 0, 0, 0, 0, 0xa2], [2, 0, 0, 0, 0, 0xc2]);
    // This subnet has the client, but not the IP, so `eth0` is no silent spare port.
    lan.host.ip("address add 192.0.2.1/29 dev eth1");
    lan.host.write("net/ipv4/conf/all/rp_filter", "2");
    let (running, tap) = (lan.host.layer2(&[]), lan.client.tap("eth0"));
    running.announce(VIP);
    tap.find("burst", Arp::read_gratuitous);
    tap.send(&Arp::request(CLIENT, "192.0.2.2", VIP).frame());
    eventually("the answer", || running.counters(VIP).responses_sent > 0);
    let dropped = |has_address| Problem::RequestsDropped {
        address: VIP.parse().unwrap(),
        client: [192, 0, 2, 2].into(),
        interface: "eth0".to_owned(),
        has_address,
        answers: Some("eth1".to_owned()),
    };
    // It is found with the next change of an interface.
    lan.host.ip("address add 10.0.0.1/32 dev lo");
    running.has(&[dropped(false)]);
    lan.host.ip("address add 198.51.100.1/24 dev eth0");
    running.has(&[]);
    lan.host.write("net/ipv4/conf/all/rp_filter", "1");
    lan.host.ip("address add 10.0.0.2/32 dev lo");
    running.has(&[dropped(true)]);
    lan.host.ip("rule add from 10.244.0.0/16 lookup 200");
    lan.host.ip("address add 10.0.0.3/32 dev lo");
    running.has(&[]);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn names_what_a_router_sees_of_the_node() {
    let lan = Lan::new();
    lan.host.ip("address add 192.0.2.1/24 dev eth0");
    let far = || {
        lan.host
            .enter(|| Origin::find([203, 0, 113, 1].into(), None, None))
            .map(|origin| origin.text)
    };
    assert!(far().unwrap().contains("no route"));
    lan.host.ip("route add default via 192.0.2.2");
    assert!(far().unwrap().contains("192.0.2.2 on eth0"));
    let origin = || {
        lan.host
            .enter(|| Origin::find([192, 0, 2, 7].into(), None, None))
    };
    // A process that another test is starting holds a copy of a closed listener until its exec.
    let listen = |address: &str| {
        let mut listener = None;
        eventually("the port is free", || {
            listener = lan.host.enter(|| TcpListener::bind(address)).ok();
            listener.is_some()
        });
        listener
    };
    let alone = Some(Origin {
        text: "the node connects from 192.0.2.1".to_owned(),
        source: Some([192, 0, 2, 1].into()),
        has_other_daemon: false,
    });
    lan.client.ip("address add 192.0.2.7/24 dev eth0");
    let connect = |from: &Namespace, to: &str| from.enter(|| TcpStream::connect(to)).unwrap();
    let _other = listen("0.0.0.0:1790");
    let _no_session = connect(&lan.client, "192.0.2.1:1790");
    let _router = lan
        .client
        .enter(|| TcpListener::bind("0.0.0.0:179"))
        .unwrap();
    for address in ["0.0.0.0:179", "[::]:179"] {
        let _bgp = listen(address);
        // As Calico between its nodes.
        let _other_peer = connect(&lan.host, "192.0.2.1:179");
        assert_eq!(origin(), alone);
        for (from, to) in [(&lan.client, "192.0.2.1:179"), (&lan.host, "192.0.2.7:179")] {
            let session = connect(from, to);
            eventually("there is a session", || origin().unwrap().has_other_daemon);
            drop(session);
            eventually("it has ended", || origin() == alone);
        }
    }
    lan.host.ip("address add 2001:db8::1/64 dev eth0 nodad");
    lan.client.ip("address add 2001:db8::7/64 dev eth0 nodad");
    let router = "2001:db8::7".parse().unwrap();
    let has_other = || {
        let origin = lan.host.enter(|| Origin::find(router, None, None));
        origin.unwrap().has_other_daemon
    };
    let _bgp = listen("[::]:179");
    assert!(!has_other());
    let _session = connect(&lan.client, "[2001:db8::1]:179");
    eventually("there is a session with IPv6", has_other);
}

/// `ferrolb standalone` on the host with only these capabilities.
fn standalone(lan: &Lan, folder: &TempDir, capabilities: &str) -> Command {
    fs::write(folder.path().join("all.yaml"), MANIFESTS).unwrap();
    let mut command = lan.host.command("setpriv");
    command
        .arg("--pdeathsig=KILL")
        .arg(format!("--bounding-set={capabilities}"))
        .args(["--inh-caps=-all", env!("CARGO_BIN_EXE_ferrolb")])
        .args(["standalone", "--interface=eth0"])
        .arg(folder.path());
    command
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn needs_only_capability_net_raw() {
    let lan = Lan::new();
    let tap = lan.client.tap("eth0");
    let folder = tempfile::tempdir().unwrap();
    let mut child = standalone(&lan, &folder, "-all,+net_raw")
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    tap.find("burst", Arp::read_gratuitous);
    tap.send(&Arp::request(CLIENT, "192.0.2.1", VIP).frame());
    assert_eq!(tap.find("answer", Arp::read_answer).source, HOST);
    tap.find("advertisement", Advertisement::read);
    tap.send(&Solicitation::new(CLIENT, "fe80::c1", "2001:db8::10").frame());
    tap.find("IPv6 answer", Advertisement::read_answer);
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn names_missing_capability() {
    let lan = Lan::new();
    let folder = tempfile::tempdir().unwrap();
    let output = standalone(&lan, &folder, "-all").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success());
    assert!(text.contains("CAP_NET_RAW"), "{text}");
}
