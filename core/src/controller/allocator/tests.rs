use std::str::FromStr;

use ipnet::{IpNet, Ipv4Subnets};

use super::*;

mod model;
mod properties;

const V4: IpFamily = IpFamily::V4;

fn ips(all: &[&str]) -> Vec<IpAddr> {
    all.iter().map(|text| text.parse().unwrap()).collect()
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::new("default", name)
}

/// A pool with auto-assign, of CIDRs and IPv4 ranges.
fn pool(name: &str, addresses: &[&str]) -> Pool {
    let mut cidrs = Vec::new();
    for text in addresses {
        match text.split_once('-') {
            Some((first, last)) => {
                let (first, last) = (first.parse().unwrap(), last.parse().unwrap());
                cidrs.extend(Ipv4Subnets::new(first, last, 0).map(IpNet::V4));
            }
            None => cidrs.push(IpNet::from_str(text).unwrap()),
        }
    }
    Pool {
        name: name.to_owned(),
        auto_assign: true,
        avoid_buggy_ips: false,
        share_ports: false,
        is_deleted: false,
        allocation: None,
        addresses: cidrs,
    }
}

fn without_auto_assign(mut pool: Pool) -> Pool {
    pool.auto_assign = false;
    pool
}

fn avoid_buggy_ips(mut pool: Pool) -> Pool {
    pool.avoid_buggy_ips = true;
    pool
}

fn sharing(key: &str, backend: &str, ports: &[u16]) -> Sharing {
    let port = |port: &u16| Port {
        protocol: "TCP".into(),
        port: *port,
    };
    Sharing {
        service: ObjectKey::default(),
        key: key.to_owned(),
        backend: backend.to_owned(),
        by_ports: backend.is_empty(),
        ports: ports.iter().map(port).collect(),
    }
}

fn allocator(pools: &[Pool]) -> Allocator {
    let mut allocator = Allocator::default();
    allocator.set_pools(pools).unwrap();
    allocator
}

fn of(service: &ObjectKey, sharing: &Sharing) -> Sharing {
    Sharing {
        service: service.clone(),
        ..sharing.clone()
    }
}

impl Allocator {
    fn assign_to(
        &mut self,
        service: &ObjectKey,
        ips: &[IpAddr],
        sharing: &Sharing,
    ) -> Result<(), Reason> {
        self.assign(ips, &of(service, sharing))
    }

    fn set_pools(&mut self, pools: &[Pool]) -> Result<(), IncompatiblePools> {
        self.check_pools(pools, |_, assigned| Some(assigned.into()))?;
        self.replace_pools(pools);
        Ok(())
    }

    fn allocate(
        &mut self,
        service: &ObjectKey,
        family: IpFamily,
        pool: Option<&str>,
        sharing: &Sharing,
    ) -> Option<Vec<IpAddr>> {
        let may_use =
            |candidate: &Pool| pool.map_or(candidate.auto_assign, |name| candidate.name == name);
        let pools: Vec<&Pool> = self.pools().filter(|pool| may_use(pool)).collect();
        let found = self.find(&pools, family, sharing)?;
        self.assign_to(service, &found, sharing).unwrap();
        Some(found)
    }
}

/// Allocates from any pool, without sharing.
fn allocate(allocator: &mut Allocator, name: &str, family: IpFamily) -> Option<Vec<IpAddr>> {
    allocator.allocate(&key(name), family, None, &Sharing::default())
}

fn usage(allocator: &Allocator) -> Vec<(String, i64, i64)> {
    let usage = allocator.usage();
    usage
        .map(|pool| {
            let total = pool.total();
            (pool.name, total.capacity, total.in_use)
        })
        .collect()
}

#[test]
fn allocates_in_the_order_of_the_configuration() {
    let mut allocator = allocator(&[
        without_auto_assign(pool("manual", &["10.0.0.0/24"])),
        pool("z", &["10.0.9.0/31", "10.0.1.0/32"]),
        pool("a", &["10.0.2.0/32"]),
    ]);
    for (name, ip) in [
        ("s0", "10.0.9.0"),
        ("s1", "10.0.9.1"),
        ("s2", "10.0.1.0"),
        ("s3", "10.0.2.0"),
    ] {
        assert_eq!(allocate(&mut allocator, name, V4), Some(ips(&[ip])));
    }
    assert_eq!(allocate(&mut allocator, "s4", V4), None);
    let manual = allocator.allocate(&key("s4"), V4, Some("manual"), &Sharing::default());
    assert_eq!(manual, Some(ips(&["10.0.0.0"])));
    allocator.unassign(&key("s1"));
    assert_eq!(allocate(&mut allocator, "s5", V4), Some(ips(&["10.0.9.1"])));
}

#[test]
fn dual_stack_addresses_come_from_one_pool() {
    let mut allocator = allocator(&[
        pool("v4", &["10.0.0.0/30"]),
        pool("v6", &["fd00::/126"]),
        pool("both", &["fd00:1::/64", "10.0.1.0/32"]),
    ]);
    let both = Some(ips(&["fd00:1::", "10.0.1.0"]));
    assert_eq!(allocate(&mut allocator, "s0", IpFamily::Dual), both);
    assert_eq!(allocate(&mut allocator, "s1", IpFamily::Dual), None);
    assert_eq!(allocator.pool(&key("s0")), Some("both"));
    let apart = allocator.assign_to(
        &key("s1"),
        &ips(&["10.0.0.0", "fd00::"]),
        &Sharing::default(),
    );
    assert!(apart.unwrap_err().is::<reason::AddressNotAllowed>());
}

#[test]
fn avoids_buggy_addresses_if_configured() {
    let addresses = ["10.0.0.254-10.0.1.1", "fd00::/127"];
    let mut allocator = allocator(&[avoid_buggy_ips(pool("a", &addresses))]);
    assert_eq!(usage(&allocator), [("a".to_owned(), 4, 0)]);
    assert_eq!(
        allocate(&mut allocator, "s0", V4),
        Some(ips(&["10.0.0.254"]))
    );
    assert_eq!(allocate(&mut allocator, "s1", V4), Some(ips(&["10.0.1.1"])));
    assert_eq!(allocate(&mut allocator, "s2", V4), None);
    let buggy = allocator.assign_to(&key("s2"), &ips(&["10.0.1.0"]), &Sharing::default());
    assert!(buggy.unwrap_err().is::<reason::AddressNotAllowed>());
}

#[test]
fn shares_first_address_with_matching_key_and_free_port() {
    let mut allocator = allocator(&[pool("a", &["10.0.0.0/28"])]);
    for (name, sharing, ip) in [
        ("no key", sharing("", "", &[80]), "10.0.0.0"),
        ("first", sharing("k", "", &[80]), "10.0.0.1"),
        ("other port", sharing("k", "", &[81]), "10.0.0.1"),
        ("same port", sharing("k", "", &[80, 82]), "10.0.0.2"),
        ("other key", sharing("l", "", &[83]), "10.0.0.3"),
        ("local", sharing("k", "app=a", &[84]), "10.0.0.4"),
        ("same selector", sharing("k", "app=a", &[85]), "10.0.0.4"),
        ("other selector", sharing("k", "app=b", &[86]), "10.0.0.5"),
        ("third port", sharing("k", "", &[443]), "10.0.0.1"),
    ] {
        let allocated = allocator.allocate(&key(name), V4, None, &sharing);
        assert_eq!(allocated, Some(ips(&[ip])), "{name}");
    }
    assert_eq!(usage(&allocator), [("a".to_owned(), 16, 6)]);
}

#[test]
fn shares_by_ports_in_pools_that_allow_it() {
    let shared = Pool {
        share_ports: true,
        is_deleted: false,
        ..pool("a", &["10.0.0.0/30"])
    };
    let mut allocator = allocator(std::slice::from_ref(&shared));
    for (name, sharing, ip) in [
        ("web", sharing("", "", &[80, 443]), "10.0.0.0"),
        ("dns", sharing("", "", &[53]), "10.0.0.0"),
        ("other web", sharing("", "", &[80]), "10.0.0.1"),
        ("local", sharing("", "app=a", &[25]), "10.0.0.2"),
        ("own key", sharing("k", "", &[25]), "10.0.0.3"),
        ("mail", sharing("", "", &[25]), "10.0.0.0"),
    ] {
        let allocated = allocator.allocate(&key(name), V4, None, &sharing);
        assert_eq!(allocated, Some(ips(&[ip])), "{name}");
    }
    let full = allocator.why_not(&shared, V4, &of(&key("new"), &sharing("", "app=a", &[99])));
    assert!(matches!(full, PoolReason::InUse(_)), "{full:?}");
    let separate = pool("a", &["10.0.0.0/30"]);
    let error = allocator.set_pools(&[separate]).unwrap_err();
    assert_eq!(error.0.len(), 3, "{error}");
}

#[test]
fn changes_sharing_key_only_of_unshared_address() {
    let mut allocator = allocator(&[pool("a", &["10.0.0.0/28"])]);
    let ip = ips(&["10.0.0.1"]);
    let mut assign = |name, key_text, port| {
        allocator
            .assign_to(&key(name), &ip, &sharing(key_text, "", &[port]))
            .is_ok()
    };
    assert!(assign("s0", "k", 80));
    assert!(assign("s0", "l", 80));
    assert!(assign("s1", "l", 81));
    assert!(!assign("s0", "k", 80));
    assert!(!assign("s0", "l", 81));
    assert!(!assign("s2", "l", 80));
}

#[test]
fn rejects_pools_without_addresses_in_use() {
    let mut allocator = allocator(&[pool("a", &["10.0.0.0/28"])]);
    for name in ["s0", "s1", "s2"] {
        allocate(&mut allocator, name, V4);
    }
    let smaller = [avoid_buggy_ips(pool("b", &["10.0.0.0/31"]))];
    let refused = allocator.set_pools(&smaller);
    let message = refused.unwrap_err().to_string();
    for service in ["s0\" cannot own \"10.0.0.0", "s2\" cannot own \"10.0.0.2"] {
        let text = format!("service \"default/{service}\" under new config");
        assert!(message.contains(&text), "{message}");
    }
    let all = [pool("b", &["10.0.0.0/30"])];
    allocator.set_pools(&all).unwrap();
    assert_eq!(allocator.pool(&key("s0")), Some("b"));
    assert_eq!(usage(&allocator), [("b".to_owned(), 4, 3)]);
}

#[test]
fn counts_the_capacity_like_metallb() {
    for (pool, capacity) in [
        (pool("a", &["10.0.0.0/8"]), 1 << 24),
        (
            avoid_buggy_ips(pool("a", &["10.0.0.0/8"])),
            (1 << 24) - (1 << 17),
        ),
        (
            avoid_buggy_ips(pool("a", &["10.0.2.0-10.0.2.6", "fd00:2::/126"])),
            10,
        ),
        (
            avoid_buggy_ips(pool("a", &["10.0.2.0/32", "10.0.2.255/32"])),
            0,
        ),
        (pool("a", &["fd00::/67"]), 1 << 61),
        (pool("a", &["fd00::/66"]), i64::MAX),
    ] {
        let allocator = allocator(std::slice::from_ref(&pool));
        assert_eq!(usage(&allocator)[0].1, capacity, "{:?}", pool.addresses);
    }
}

#[test]
fn errors_start_like_those_of_metallb() {
    let mut allocator = allocator(&[pool("a", &["10.0.0.0/32"])]);
    for number in 0..7 {
        let service = key(&format!("s{number}"));
        let sharing = sharing("k", "", &[number]);
        allocator
            .assign_to(&service, &ips(&["10.0.0.0"]), &sharing)
            .unwrap();
    }
    for (ip, sharing, start) in [
        (
            "10.0.9.9",
            Sharing::default(),
            r#"["10.0.9.9"] is not allowed in config"#,
        ),
        (
            "10.0.0.0",
            Sharing::default(),
            r#"can't change sharing key for "default/new", address also in use by default/s0,default/s1,"#,
        ),
        (
            "10.0.0.0",
            sharing("k", "", &[9, 3]),
            r#"port TCP/3 is already in use on "10.0.0.0""#,
        ),
    ] {
        let error = allocator.assign_to(&key("new"), &ips(&[ip]), &sharing);
        let text = error.unwrap_err().to_string();
        assert!(text.starts_with(start), "{text}");
    }
}

/// A lookup of each port on each address would take hours.
#[test]
fn services_with_many_ports_are_compared_once() {
    let mut allocator = allocator(&[pool("a", &["10.0.0.0/18"])]);
    let ports: Vec<u16> = (0..1 << 15).collect();
    let (free, taken) = ports.split_at(1 << 14);
    for port in taken {
        let service = key(&format!("s{port}"));
        let sharing = sharing("k", "", &[*port]);
        let ip = std::net::Ipv4Addr::from_bits(0x0a00_0000 + u32::from(*port) - (1 << 14));
        allocator
            .assign_to(&service, &[ip.into()], &sharing)
            .unwrap();
    }
    let all = sharing("k", "", &ports);
    for _ in 0..64 {
        assert_eq!(allocator.allocate(&key("all"), V4, None, &all), None);
    }
    let pool = pool("a", &["10.0.0.0/18"]);
    let why = allocator.why_not(&pool, V4, &of(&key("all"), &all));
    assert!(matches!(why, PoolReason::InUse(_)), "{why:?}");
    let but_one = sharing("k", "", &ports[..ports.len() - 1]);
    let last = Some(ips(&["10.0.63.255"]));
    assert_eq!(
        allocator.allocate(&key("but one"), V4, None, &but_one),
        last
    );
    let first = Some(ips(&["10.0.0.0"]));
    let free = sharing("k", "", free);
    assert_eq!(allocator.allocate(&key("free"), V4, None, &free), first);
}

#[test]
fn conflict_between_services_with_many_ports_is_found_fast() {
    let mut allocator = allocator(&[pool("a", &["10.0.0.0/32"])]);
    let ports: Vec<u16> = (0..=u16::MAX).collect();
    let (even, odd): (Vec<u16>, Vec<u16>) = ports.iter().partition(|port| *port % 2 == 0);
    let ip = ips(&["10.0.0.0"]);
    let holder = sharing("", "app=a", &even);
    allocator.assign_to(&key("holder"), &ip, &holder).unwrap();
    for _ in 0..64 {
        let error = allocator.assign_to(&key("new"), &ip, &sharing("k", "", &odd));
        assert!(
            !error
                .unwrap_err()
                .get::<reason::AddressInUse>()
                .unwrap()
                .has_same_port
        );
    }
}

#[test]
fn finds_free_addresses_in_a_nearly_full_pool() {
    let mut allocator = allocator(&[pool("a", &["10.0.0.0/18"])]);
    for number in 0..1 << 14 {
        assert!(allocate(&mut allocator, &format!("s{number}"), V4).is_some());
    }
    assert_eq!(allocate(&mut allocator, "late", V4), None);
    for number in [10_000, 3] {
        allocator.unassign(&key(&format!("s{number}")));
    }
    assert_eq!(allocate(&mut allocator, "a", V4), Some(ips(&["10.0.0.3"])));
    assert_eq!(
        allocate(&mut allocator, "b", V4),
        Some(ips(&["10.0.39.16"]))
    );
}
