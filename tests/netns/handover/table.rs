//! How the nftables table follows the next hops, and outlasts a flush or a new speaker.

use super::*;

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn thousands_of_next_hops_expire_and_survive_a_flush() {
    let node = Namespace::new("node");
    let next_hops = |count: u32, next: u8| -> NextHops {
        let hop = |number| {
            let ip = std::net::Ipv4Addr::from(0x0a00_0000 + number).into();
            (
                Ingress { ip, interface: 1 },
                NextHop {
                    address: [192, 0, 2, next].into(),
                    is_withdrawn: next % 2 == 1,
                    is_default: true,
                },
            )
        };
        (0..count).map(hop).collect()
    };
    let map = || nft(&node, "list map ip ferrolb-handover next");
    let mut rules = Rules::default();
    for (count, next) in [(10_000, 1), (3_000, 2), (0, 3), (5, 4)] {
        node.enter(|| {
            rules
                .set_next_hops(&Arc::new(next_hops(count, next)))
                .unwrap()
        });
        let map = map();
        assert_eq!(map.matches(" timeout 1m55s").count(), count as usize);
        assert_eq!(
            map.matches(&format!(": 192.0.2.{next}")).count(),
            count as usize
        );
        let inherited = node.enter(|| Rules::default().install().unwrap());
        let ips = next_hops(count, next).into_keys().map(|key| key.ip);
        assert_eq!(inherited, ips.collect());
    }
    // A new speaker leaves the next hops of its predecessor in place until it has its own.
    assert_eq!(map().matches(": 192.0.2.4").count(), 5);

    for flush in ["flush ruleset", "flush table ip ferrolb-handover"] {
        nft(&node, flush);
        node.enter(|| rules.set_next_hops(&Arc::new(next_hops(5, 4))).unwrap());
        assert_eq!(map().matches(": 192.0.2.4").count(), 5);
        assert!(nft(&node, "list chain ip ferrolb-handover pass").contains("dup to"));
    }
    rules.remove();
    assert_eq!(nft(&node, "list ruleset"), "");
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn packets_meet_rules_only_while_their_family_has_a_next_hop() {
    let node = Namespace::new("node");
    let enabled = || {
        FAMILIES.map(|Family { table, .. }| {
            let list = format!("list chain {table} ferrolb-handover prerouting");
            nft(&node, &list).matches("@moved").count()
        })
    };
    let mut rules = Rules::default();
    node.enter(|| rules.install().unwrap());
    assert_eq!(enabled(), [0, 0]);
    let mut set = |ips: &[&str]| {
        let entry = |ip: &&str| {
            let ip = ip.parse().unwrap();
            (Ingress { ip, interface: 1 }, via(ip))
        };
        let next_hops = Arc::new(ips.iter().map(entry).collect());
        node.enter(|| rules.set_next_hops(&next_hops).unwrap());
    };
    set(&[]);
    let steps: [(&[&str], _); 5] = [
        (&["10.0.0.1"], [1, 0]),
        (&["10.0.0.2"], [1, 0]),
        (&[], [0, 0]),
        (&["fd10::1"], [0, 1]),
        (&["fd10::1", "fd10::2"], [0, 1]),
    ];
    for (ips, expected) in steps {
        let before = transactions(&node);
        set(ips);
        assert_eq!((enabled(), transactions(&node) - before), (expected, 1));
        node.enter(|| Rules::default().install().unwrap());
        assert_eq!(enabled(), expected, "a new speaker changes nothing yet");
    }
    // As if the firewall had restored a ruleset from before the move.
    nft(&node, "flush chain ip6 ferrolb-handover prerouting");
    set(&["fd10::1", "fd10::2"]);
    assert_eq!(enabled(), [0, 1]);
    node.enter(|| Rules::default().set_next_hops(&Arc::default()).unwrap());
    assert_eq!(enabled(), [0, 0]);
}

#[test]
#[ignore = "needs root: run `tests/run net`"]
fn rules_that_a_firewall_restores_after_the_handover_are_removed() {
    let node = Namespace::new("node");
    let mut rules = Rules::default();
    let mut set_no_next_hops = || node.enter(|| rules.set_next_hops(&Arc::default()).unwrap());
    set_no_next_hops();
    for Family { table, .. } in FAMILIES {
        let chain = format!("{table} ferrolb-handover prerouting");
        nft(
            &node,
            &format!("add rule {chain} {table} daddr . iif @moved goto check"),
        );
        set_no_next_hops();
        assert!(!nft(&node, &format!("list chain {chain}")).contains("@moved"));
    }
    let before = transactions(&node);
    set_no_next_hops();
    assert_eq!(transactions(&node), before);
}
