//! The default next hops, for packets that arrive on an interface without an address in their subnet.

use super::*;

/// All packets of the client and of other nodes arrive on a macvlan.
fn ring_of_macvlans(family: Family, is_withdrawn: bool) -> Ring {
    let ring = Ring::new(family);
    for (index, node) in ring.nodes.iter().enumerate() {
        let (number, next) = (index + 1, (index + 1) % 3 + 1);
        node.ip(&format!("link set eth0 address 02:00:00:00:05:0{number}"));
        node.ip(&format!(
            "link add shim link eth0 address 02:00:00:00:00:0{number} up type macvlan mode bridge"
        ));
        node.write("net/ipv4/conf/all/rp_filter", "0");
        node.write("net/ipv4/conf/shim/rp_filter", "0");
        let address = ring.ip(next);
        node.ip(&format!(
            "neighbour replace {address} lladdr 02:00:00:00:00:0{next} dev eth0"
        ));
        let ingress = Ingress {
            ip: ring.ip(100),
            interface: node.index("eth0"),
        };
        let hop = NextHop {
            address,
            is_withdrawn,
            is_default: true,
        };
        let mut rules = Rules::default();
        rules.set_other_interfaces([node.index("shim")].into());
        node.enter(|| {
            rules
                .set_next_hops(&Arc::new([(ingress, hop)].into()))
                .unwrap()
        });
    }
    ring
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn passed_packets_are_confirmed_and_passed_further() {
    for family in FAMILIES {
        let ring = ring_of_macvlans(family, false);
        let mut connection = ring.connect(2);
        ring.move_to(0);
        exchange(&mut connection);
        let ips = BTreeSet::from([ring.ip(100)]);
        let traffic = ring.nodes[1].enter(|| Rules::default().traffic());
        assert_eq!((&traffic.passed, &traffic.received), (&ips, &ips));
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn unknown_packets_do_not_loop() {
    for family in FAMILIES {
        for (is_withdrawn, passes) in [(false, ENOUGH_PASSES), (true, MAX_PASSES)] {
            let ring = ring_of_macvlans(family, is_withdrawn);
            let mut own = ring.connect(0);
            let list = format!("list chain {} ferrolb-handover default_pass", family.table);
            let passed = || -> u64 {
                ring.nodes
                    .iter()
                    .map(|node| packets_in(&nft(node, &list)))
                    .sum()
            };
            ring.send_segment([4000, 9], ACK, 255);
            eventually("the packet is passed on", || passed() >= u64::from(passes));
            exchange(&mut own);
            assert_eq!(passed(), u64::from(passes));
        }
    }
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn many_interfaces_add_no_transaction_to_a_move() {
    let node = Namespace::new("node");
    let mut rules = Rules::default();
    // Returns the number of transactions. These next hops have the most and the longest elements.
    let set = |rules: &mut Rules, count: u16, next: u16| {
        let ip = |subnet: u16, host: u16| IpAddr::from([0xfd31, 0, 0, 0, 0, 0, subnet, host]);
        let hop = NextHop {
            address: ip(0, next),
            is_withdrawn: true,
            is_default: true,
        };
        let entry = |host| {
            (
                Ingress {
                    ip: ip(1, host),
                    interface: 1,
                },
                hop,
            )
        };
        let next_hops = Arc::new((0..count).map(entry).collect());
        let before = transactions(&node);
        node.enter(|| rules.set_next_hops(&next_hops).unwrap());
        transactions(&node) - before
    };
    let interfaces = || nft(&node, "list set ip6 ferrolb-handover other_interfaces");
    set(&mut rules, 0, 1);
    rules.set_other_interfaces((101..=120).collect());
    assert_eq!(set(&mut rules, 0, 1), 0);
    assert_eq!([1, 2].map(|next| set(&mut rules, 1000, next)), [3, 3]);
    assert!(interfaces().contains("120"), "{}", interfaces());

    rules.set_other_interfaces([101, 121].into());
    set(&mut rules, 1000, 2);
    assert!(interfaces().contains("121") && !interfaces().contains("120"));
    let devices = nft(&node, "list map ip6 ferrolb-handover default_device");
    assert_eq!(devices.matches(r#": "lo""#).count(), 1000);
}

/// `nft -f` rejects a saved ruleset at boot if it names an interface that does not exist yet.
#[test]
#[ignore = "needs root: run `tests/run net`"]
fn tables_name_interfaces_only_while_they_have_a_next_hop() {
    let node = Namespace::new("node");
    node.ip("link add br0 type bridge");
    let names_the_bridge = || {
        FAMILIES.map(|Family { table, .. }| {
            nft(&node, &format!("list table {table} ferrolb-handover")).contains("br0")
        })
    };
    let start_speaker = || {
        let mut rules = Rules::default();
        rules.set_other_interfaces([node.index("br0")].into());
        node.enter(|| rules.install().unwrap());
        rules
    };
    let set = |rules: &mut Rules, ips: &[&str]| {
        let entry = |ip: &&str| {
            let ip = ip.parse().unwrap();
            (Ingress { ip, interface: 1 }, via(ip))
        };
        let next_hops = Arc::new(ips.iter().map(entry).collect());
        node.enter(|| rules.set_next_hops(&next_hops).unwrap());
    };

    let mut rules = start_speaker();
    set(&mut rules, &[]);
    assert_eq!(names_the_bridge(), [false, false]);
    let steps: [(&[&str], _); 3] = [
        (&["10.0.0.1"], [true, false]),
        (&[], [false, false]),
        (&["fd10::1"], [false, true]),
    ];
    for (ips, expected) in steps {
        let before = transactions(&node);
        set(&mut rules, ips);
        assert_eq!(names_the_bridge(), expected);
        assert_eq!(transactions(&node) - before, 1);
    }

    // A new speaker keeps the interfaces of the next hops that it inherits.
    let mut rules = start_speaker();
    assert_eq!(names_the_bridge(), [false, true]);
    set(&mut rules, &[]);
    assert_eq!(names_the_bridge(), [false, false]);
}
