use std::str::FromStr as _;

use super::*;
use crate::interface::InterfaceAddress;

const MAC: MacAddr = MacAddr(2, 0, 0, 0, 0, 1);

fn eth0() -> Interface {
    Interface {
        index: 2,
        name: "eth0".to_owned(),
        mac: Some(MAC),
        is_up: true,
        carrier: Some(1),
        is_loopback: false,
        has_broadcast: true,
        no_arp: false,
        is_port: false,
        is_bond_port: false,
        vrf: None,
        leads_to_namespace: false,
        is_bridge: false,
        uplink_of: None,
        addresses: Vec::new(),
        has_link_local: true,
        answers_for_host: true,
        drops_ipv4: false,
    }
}

fn address(ip: &str) -> InterfaceAddress {
    InterfaceAddress {
        net: IpAddr::from_str(ip).unwrap().into(),
        is_stable: true,
    }
}

fn kube_ipvs(addresses: &[&str]) -> Interface {
    Interface {
        index: 9,
        name: KUBE_IPVS.to_owned(),
        no_arp: true,
        addresses: addresses.iter().copied().map(address).collect(),
        ..eth0()
    }
}

fn protocols(interface: &Interface) -> Vec<Protocol> {
    let responders = responders([interface].into_iter());
    responders.keys().map(|id| id.protocol).collect()
}

#[test]
fn selects_ethernet_interfaces() {
    let both = [Protocol::Arp, Protocol::Ndp];
    assert_eq!(protocols(&eth0()), both);
    assert_eq!(
        protocols(&Interface {
            carrier: None,
            ..eth0()
        }),
        both
    );
    assert_eq!(
        protocols(&Interface {
            has_link_local: false,
            ..eth0()
        }),
        [Protocol::Arp]
    );
    assert_eq!(
        protocols(&Interface {
            has_broadcast: false,
            ..eth0()
        }),
        [Protocol::Ndp]
    );
}

#[test]
fn ignores_unsuitable_interfaces() {
    for interface in [
        Interface {
            is_up: false,
            ..eth0()
        },
        Interface {
            is_loopback: true,
            ..eth0()
        },
        Interface {
            no_arp: true,
            ..eth0()
        },
        Interface {
            is_port: true,
            ..eth0()
        },
        Interface {
            mac: None,
            ..eth0()
        },
        Interface {
            mac: Some(MacAddr::zero()),
            ..eth0()
        },
    ] {
        assert_eq!(protocols(&interface), [], "{interface:?}");
    }
}

#[test]
fn finds_announced_addresses_of_this_host() {
    let ip: IpAddr = "192.0.2.1".parse().unwrap();
    let host = [Interface {
        addresses: vec![address("192.0.2.1"), address("192.0.2.2")],
        ..eth0()
    }];
    let found = Problem::AddressOnHost {
        address: ip,
        interface: "eth0".to_owned(),
    };
    assert_eq!(
        host_problems(&host, |other| *other == ip, &BTreeSet::new()),
        [found]
    );
    assert_eq!(host_problems(&host, |_| false, &BTreeSet::new()), []);
}

#[test]
fn finds_ipvs_without_strict_arp() {
    let host = [eth0(), kube_ipvs(&["192.0.2.1", "2001:db8::1"])];
    assert_eq!(
        host_problems(&host, |ip| ip.is_ipv6(), &BTreeSet::new()),
        []
    );
    let found = Problem::StrictArpOff {
        addresses: vec!["192.0.2.1".parse().unwrap()],
        interfaces: vec!["eth0".to_owned()],
    };
    assert_eq!(host_problems(&host, |_| true, &BTreeSet::new()), [found]);
    let elsewhere = host
        .iter()
        .flat_map(|interface| &interface.addresses)
        .map(|address| address.net.addr())
        .collect();
    assert_eq!(
        host_problems(&host, |_| false, &elsewhere).len(),
        1,
        "also on a node that announces nothing"
    );
    let strict = Interface {
        answers_for_host: false,
        ..eth0()
    };
    let host = [strict, kube_ipvs(&["192.0.2.1"])];
    assert_eq!(host_problems(&host, |_| true, &BTreeSet::new()), []);
}

#[test]
fn finds_unplugged_interfaces() {
    let networks = BTreeSet::from(["192.0.2.0/24".parse().unwrap()]);
    let unplugged = Interface {
        carrier: None,
        ..eth0()
    };
    let port = Interface {
        is_port: true,
        ..unplugged.clone()
    };
    let down = Interface {
        is_up: false,
        ..unplugged.clone()
    };
    let found = Problem::NoCarrier {
        interface: "eth0".to_owned(),
        networks: networks.clone(),
    };
    let host = [unplugged, port, down, eth0()];
    assert_eq!(
        without_carrier(host.iter(), &[(2, networks)].into()).collect::<Vec<_>>(),
        [found]
    );
}

#[test]
fn interfaces_of_pods_containers_and_vrfs_are_on_no_lan() {
    let plain = |index, name: &str, net: Option<&str>| Interface {
        index,
        name: name.to_owned(),
        addresses: Vec::from_iter(net.map(|net| InterfaceAddress {
            net: net.parse().unwrap(),
            is_stable: true,
        })),
        ..eth0()
    };
    let bridge = |index, name, net| Interface {
        is_bridge: true,
        ..plain(index, name, net)
    };
    let interfaces = [
        plain(1, "spare", None),
        plain(2, "shim", Some("192.0.2.9/32")),
        plain(3, "storage", Some("10.3.0.2/24")),
        bridge(4, "with-gateway", Some("10.4.0.2/24")),
        bridge(5, "with-uplink", Some("10.5.0.2/24")),
        Interface {
            is_port: true,
            uplink_of: Some(5),
            ..plain(6, "uplink", None)
        },
        bridge(7, "docker0", Some("172.17.0.1/16")),
        Interface {
            leads_to_namespace: true,
            ..plain(8, "cali1", None)
        },
        Interface {
            no_arp: true,
            ..plain(9, "wg0", None)
        },
        Interface {
            vrf: Some(11),
            ..plain(10, "tenant", None)
        },
    ];
    let local = LocalNetwork::new(&interfaces, ["10.4.0.1".parse().unwrap()].into());
    let found: Vec<_> = local
        .lan_interfaces
        .iter()
        .map(|interface| (interface.index, interface.has_subnet))
        .collect();
    assert_eq!(
        found,
        [(1, false), (2, false), (3, true), (4, true), (5, true)]
    );
}

/// Only for these does the speaker read a sysctl and routes, and a node can have hundreds of pods.
#[test]
fn interfaces_of_pods_are_no_spare_ports() {
    let without_address = |name: &str| Interface {
        name: name.to_owned(),
        addresses: Vec::new(),
        leads_to_namespace: true,
        ..eth0()
    };
    assert!(without_address("eth1").may_be_spare_port());
    for name in ["cali0123", "lxc0123", "veth0123"] {
        assert!(!without_address(name).may_be_spare_port(), "{name}");
    }
}
