//! What Services get with custom resources.

use super::*;

/// A running controller with pools `a`, `b` and so on, which have the addresses 10.0.0.0/30, 10.0.1.0/30 and so on.
fn running(pools: &[Value]) -> Fixture {
    let pools = pools.iter().zip('a'..='z').zip(0..);
    let pools = pools.map(|((fields, name), number)| {
        let mut spec = fields.clone();
        spec["addresses"] = json!([format!("10.0.{number}.0/30")]);
        json!({
            "apiVersion": "metallb.io/v1beta1",
            "kind": "IPAddressPool",
            "metadata": {"name": name},
            "spec": spec,
        })
    });
    let mut fixture = Fixture::default();
    fixture.set_config(None, Some(&pools.collect::<Vec<_>>()));
    fixture.apply(Change::Synced(Kind::Services));
    fixture.settle();
    fixture.clear();
    fixture
}

fn labels(value: &str) -> Labels {
    Labels::from([("team".to_owned(), value.to_owned())])
}

fn namespace(labels: Labels) -> Change {
    Change::Namespace {
        name: "default".into(),
        labels,
    }
}

fn selector(value: &str) -> Value {
    json!([{"matchLabels": {"team": value}}])
}

#[test]
fn new_services_get_nothing_of_a_pool_that_was_deleted_a_moment_ago() {
    let mut fixture = running(&[json!({})]);
    let mut old = service("old");
    fixture.put(&mut old);
    assert_eq!(fixture.writes(), ["old: 10.0.0.0"]);
    fixture.set_config(None, Some(&[]));
    fixture.put(&mut service("new"));
    let mut asks = service("asks");
    asks.annotation_pool = Some("a".to_owned());
    fixture.put(&mut asks);
    fixture.put(&mut old);
    assert_eq!(fixture.writes(), NONE);
    let new = |problem: &Problem| problem.about.key != old.key;
    let problems: Vec<String> = (fixture.controller.problems().filter(new))
        .map(|problem| format!("{} {}", problem.about.key.name(), problem.reason.code()))
        .collect();
    assert_eq!(problems, ["asks unknown-pool", "new no-free-address"]);
    let texts: Vec<String> = fixture
        .controller
        .problems()
        .map(|problem| problem.message())
        .collect();
    assert!(
        texts[1].contains("no address pool is configured"),
        "{texts:?}"
    );
}

#[test]
fn says_which_addresses_a_service_can_request() {
    let theirs = json!({"serviceAllocation": {"namespaces": ["other"]}});
    for (ips, pool, code, texts) in [
        (
            "192.0.2.1",
            "",
            "address-not-allowed",
            &["b, such as 10.0.1.0", "add this one to a pool"][..],
        ),
        (
            "10.0.0.1",
            "",
            "pool-reserved",
            &["it has 10.0.0.1", "an address of b, such as 10.0.1.0"],
        ),
        ("", "a", "pool-reserved", &["request pool b"]),
        (
            "10.0.1.1",
            "c",
            "address-not-allowed",
            &["c, such as 10.0.2.0"],
        ),
        (
            "",
            "10.0.1.1",
            "unknown-pool",
            &["metallb.universe.tf/loadBalancerIPs: 10.0.1.1"],
        ),
    ] {
        let mut fixture = running(&[theirs.clone(), json!({}), json!({})]);
        let mut service = service("a");
        let request = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        service.annotation_ips = request(ips);
        service.annotation_pool = request(pool);
        fixture.put(&mut service);
        let problem = fixture.controller.problems().next().unwrap();
        assert_eq!(problem.reason.code().as_str(), code);
        let message = problem.message();
        for text in texts {
            assert!(message.contains(text), "{text} in {message}");
        }
    }
}

#[test]
fn reserved_pools_come_first_by_priority() {
    let reserved = |priority: u32, namespace: &str| json!({"serviceAllocation": {"priority": priority, "namespaces": [namespace]}});
    let mut fixture = running(&[
        json!({}),
        reserved(0, "default"),
        reserved(20, "default"),
        reserved(10, "default"),
        reserved(1, "other"),
    ]);
    for number in 0..20 {
        fixture.put(&mut service(&format!("s{number:02}")));
    }
    let pools = [3, 2, 1, 0]
        .iter()
        .flat_map(|pool| (0..4).map(move |last| format!("10.0.{pool}.{last}")));
    let expected = pools
        .zip(0..)
        .map(|(ip, number)| format!("s{number:02}: {ip}"));
    assert_eq!(fixture.writes(), expected.collect::<Vec<_>>());
    assert_eq!(
        fixture.events().pop().as_deref(),
        Some("s19 AllocationFailed")
    );
}

#[test]
fn assigns_nothing_while_the_pools_change() {
    let pool = |addresses: &str| {
        json!({
            "apiVersion": "metallb.io/v1beta1",
            "kind": "IPAddressPool",
            "metadata": {"name": "new"},
            "spec": {"addresses": [addresses]},
        })
    };
    let mut fixture = running(&[json!({})]);
    let is_changing = true;
    fixture.apply(Change::Config(ConfigSnapshot {
        is_changing,
        ..ConfigSnapshot::default()
    }));
    fixture.put(&mut service("web"));
    assert_eq!(fixture.writes(), NONE);
    fixture.set_config(None, Some(&[pool("10.1.0.0/32")]));
    fixture.settle();
    assert_eq!(fixture.writes(), ["web: 10.1.0.0"]);
}

#[test]
fn only_selected_services_use_a_reserved_pool() {
    let mut fixture = running(&[
        json!({}),
        json!({"serviceAllocation": {"serviceSelectors": selector("web")}}),
    ]);
    let mut web = Service {
        labels: labels("web"),
        ..service("web")
    };
    fixture.put(&mut web);
    fixture.put(&mut service("other"));
    assert_eq!(fixture.writes(), ["web: 10.0.1.0", "other: 10.0.0.0"]);
    // Requests do not help.
    fixture.clear();
    let by_pool = Service {
        annotation_pool: Some("b".to_owned()),
        ..service("by-pool")
    };
    let by_address = Service {
        load_balancer_ip: "10.0.1.2".to_owned(),
        ..service("by-address")
    };
    for mut refused in [by_pool, by_address] {
        fixture.put(&mut refused);
        let [event] = &fixture.events[..] else {
            panic!("{:?}", fixture.events);
        };
        assert!(event.message.contains("pool b not compatible"), "{event:?}");
        fixture.clear();
    }
    // Without the label it gets another address, once the pools have stopped changing.
    fixture.pass(10);
    web.labels.clear();
    fixture.put(&mut web);
    assert_eq!(fixture.writes().last().unwrap(), "web: 10.0.0.1");
}

#[test]
fn reservation_of_a_pool_in_use_takes_ips_only_after_the_delay() {
    let mut fixture = running(&[json!({})]);
    fixture.put(&mut service("old"));
    assert_eq!(fixture.writes(), ["old: 10.0.0.0"]);
    let reserved = json!({
        "apiVersion": "metallb.io/v1beta1",
        "kind": "IPAddressPool",
        "metadata": {"name": "a"},
        "spec": {"addresses": ["10.0.0.0/30"], "serviceAllocation": {"namespaces": ["other"]}},
    });
    fixture.set_config(None, Some(&[reserved]));
    fixture.put(&mut service("new"));
    fixture.pass(5);
    assert_eq!(fixture.writes(), NONE);
    fixture.pass(5);
    assert_eq!(fixture.writes(), ["old: "]);
}

#[test]
fn namespaces_are_selected_by_their_labels() {
    let mut fixture = running(&[
        json!({}),
        json!({"serviceAllocation": {"namespaceSelectors": selector("web")}}),
    ]);
    // The address stays until the labels are known.
    let mut kept = Service {
        ingress: vec!["10.0.1.3".to_owned()],
        ..service("kept")
    };
    fixture.put(&mut kept);
    fixture.put(&mut service("new"));
    assert_eq!(fixture.writes(), [""; 0]);
    // The controller may not read them.
    fixture.pass(20);
    assert_eq!(fixture.events(), ["new AllocationFailed"]);
    fixture.apply(namespace(labels("web")));
    assert_eq!(fixture.writes(), ["new: 10.0.1.0"]);
    fixture.apply(namespace(Labels::new()));
    assert_eq!(fixture.writes(), ["kept: 10.0.0.0", "new: 10.0.0.1"]);
}

fn dual_stack(name: &str) -> Service {
    Service {
        cluster_ips: vec!["10.96.0.1".to_owned(), "fd96::1".to_owned()],
        prefers_dual_stack: true,
        ..service(name)
    }
}

fn with_addresses(addresses: &[&[&str]]) -> Fixture {
    let mut fixture = running(&[]);
    configure(&mut fixture, addresses);
    fixture.clear();
    fixture
}

fn configure(fixture: &mut Fixture, addresses: &[&[&str]]) {
    let pools = addresses.iter().zip('a'..='z').map(|(addresses, name)| {
        json!({
            "apiVersion": "metallb.io/v1beta1",
            "kind": "IPAddressPool",
            "metadata": {"name": name},
            "spec": {"addresses": addresses},
        })
    });
    fixture.set_config(None, Some(&pools.collect::<Vec<_>>()));
    fixture.settle();
}

#[test]
fn prefer_dual_stack_accepts_one_family() {
    let v4 = &["10.0.0.0/32"][..];
    let both = &["10.0.1.0/32", "fd00::/128"][..];
    let mut fixture = with_addresses(&[v4, both]);
    for name in ["first", "second", "third"] {
        fixture.put(&mut dual_stack(name));
    }
    assert_eq!(
        fixture.writes(),
        ["first: 10.0.1.0 fd00::", "second: 10.0.0.0"]
    );
    // The other family comes first if the Service says so, and is added when its pool gets addresses.
    let mut fixture = with_addresses(&[&["fd00::/126"]]);
    let mut web = dual_stack("web");
    web.cluster_ips.reverse();
    fixture.put(&mut web);
    configure(&mut fixture, &[&["fd00::/126", "10.0.1.0/32"]]);
    assert_eq!(fixture.writes(), ["web: fd00::", "web: fd00:: 10.0.1.0"]);
    assert_eq!(fixture.in_use(), 2);
    // RequireDualStack and 0.12 need both.
    let mut strict = dual_stack("strict");
    strict.prefers_dual_stack = false;
    fixture.put(&mut strict);
    let mut old = Fixture::running(ONE_ADDRESS);
    old.put(&mut dual_stack("web"));
    assert_eq!((fixture.writes(), old.writes()), (Vec::new(), Vec::new()));
}

#[test]
fn warns_of_families_in_different_pools() {
    let (v4, v6) = (&["10.0.0.0/30"][..], &["fd00::/126"][..]);
    let mut fixture = with_addresses(&[v4]);
    fixture.put(&mut dual_stack("web"));
    for (pools, expected) in [(&[v4][..], 0), (&[v4, v6], 1), (&[&[v4[0], v6[0]]], 0)] {
        configure(&mut fixture, pools);
        let problems = fixture.controller.problems();
        let problems = problems.filter(|problem| problem.reason.code().as_str() == "one-family");
        assert_eq!(problems.count(), expected, "{pools:?}");
    }
}

#[test]
fn new_annotations_precede_the_old_ones() {
    let annotations =
        |name: &str, value: &str| BTreeMap::from([(name.to_owned(), value.to_owned())]);
    let by_pool = Service {
        annotation_pool: Some("first".to_owned()),
        new_annotations: annotations("address-pool", "b"),
        ..service("by-pool")
    };
    let by_address = Service {
        new_annotations: annotations("loadBalancerIPs", "10.0.1.3"),
        ..service("by-address")
    };
    let shared = Service {
        new_annotations: annotations("allow-shared-ip", "key"),
        ..service("shared")
    };
    let also_shared = Service {
        sharing_key: "key".to_owned(),
        ports: Vec::new(),
        ..service("also-shared")
    };
    let services = [by_pool, by_address, shared, also_shared];
    let mut fixture = with_addresses(&[&["10.0.0.0/30"], &["10.0.1.0/30"]]);
    for service in &services {
        fixture.put(&mut service.clone());
    }
    let pools: Vec<_> = fixture
        .writes
        .iter()
        .map(|write| write.pool.as_deref())
        .collect();
    assert_eq!(pools, [Some("b"), Some("b"), Some("a"), Some("a")]);
    assert_eq!(
        fixture.writes(),
        [
            "by-pool: 10.0.1.0",
            "by-address: 10.0.1.3",
            "shared: 10.0.0.0",
            "also-shared: 10.0.0.0"
        ]
    );
    // The 0.12 format does not know them.
    let mut fixture = Fixture::running(POOLS);
    fixture.put(&mut services[0].clone());
    assert_eq!(fixture.writes[0].pool, None);
    assert_eq!(fixture.writes(), ["by-pool: 10.0.0.0"]);
}

#[test]
fn reports_an_invalid_peer_and_assigns_addresses() {
    let resource = |version: &str, kind: &str, spec: Value| json!({"apiVersion": format!("metallb.io/{version}"), "kind": kind, "metadata": {"name": "x"}, "spec": spec});
    let mut fixture = running(&[]);
    fixture.set_config(
        None,
        Some(&[
            resource(
                "v1beta1",
                "IPAddressPool",
                json!({"addresses": ["10.0.0.0/24"]}),
            ),
            resource("v1beta2", "BGPPeer", json!({"myASN": 1})),
        ]),
    );
    fixture.put(&mut service("web"));
    assert_eq!(fixture.writes(), ["web: 10.0.0.0"]);
    assert_eq!(fixture.events(), ["x ConfigRefused", "web IPAllocated"]);
    assert!(matches!(
        &fixture.controller.resource_statuses()[0],
        ResourceStatus::Configuration(Some(_))
    ));
}

#[test]
fn services_leave_a_deleted_pool_once_the_configuration_is_quiet() {
    let mut fixture = with_addresses(&[&["10.0.0.0/30"]]);
    let mut web = service("web");
    let mut requests_pool = Service {
        annotation_pool: Some("a".to_owned()),
        ..service("requests-pool")
    };
    fixture.put(&mut web);
    fixture.put(&mut requests_pool);
    fixture.clear();
    // A tool deletes the pool and creates it again. Nobody else gets its addresses.
    configure(&mut fixture, &[]);
    fixture.put(&mut web);
    fixture.put(&mut requests_pool);
    configure(&mut fixture, &[&["10.0.0.0/30"]]);
    fixture.put(&mut service("new"));
    assert_eq!(fixture.writes(), ["new: 10.0.0.2"]);
    // The pool is renumbered: new Services use it at once, the others follow.
    configure(&mut fixture, &[&["10.0.1.0/30"]]);
    fixture.put(&mut service("newer"));
    assert_eq!(fixture.writes(), ["newer: 10.0.1.0"]);
    fixture.pass(10);
    assert_eq!(
        fixture.writes(),
        ["new: 10.0.1.1", "requests-pool: 10.0.1.2", "web: 10.0.1.3"]
    );
    assert_eq!(fixture.in_use(), 4);
}

#[test]
fn services_keep_their_addresses_if_the_resources_are_gone() {
    let mut fixture = with_addresses(&[&["10.0.0.0/30"]]);
    fixture.put(&mut service("web"));
    fixture.clear();
    configure(&mut fixture, &[]);
    fixture.apply(Change::Config(Default::default()));
    fixture.settle();
    // Tools delete the definitions and create them again.
    assert_eq!(fixture.events(), NONE);
    fixture.pass(60);
    assert!(fixture.events().contains(&"a ConfigMissing".to_owned()));
    assert_eq!(fixture.writes(), NONE);
}

#[test]
fn restarted_controller_waits_for_the_pool_of_an_address() {
    let pool = |addresses: &str| {
        json!({
            "apiVersion": "metallb.io/v1beta1",
            "kind": "IPAddressPool",
            "metadata": {"name": "a"},
            "spec": {"addresses": [addresses]},
        })
    };
    let mut fixture = Fixture::default();
    fixture.set_config(None, Some(&[pool("10.0.1.0/32")]));
    fixture.put(&mut with_status("web", &["10.0.0.0"]));
    fixture.apply(Change::Synced(Kind::Services));
    fixture.settle();
    assert_eq!(fixture.writes(), NONE);
    fixture.set_config(None, Some(&[pool("10.0.0.0/31")]));
    fixture.put(&mut service("early"));
    assert_eq!(fixture.writes(), ["early: 10.0.0.1"]);
    fixture.set_config(None, Some(&[pool("10.0.1.0/31")]));
    fixture.pass(10);
    assert_eq!(fixture.writes(), ["early: 10.0.1.0", "web: 10.0.1.1"]);
}

#[test]
fn requested_address_must_be_in_the_requested_pool() {
    let request = |pool: &str| Service {
        annotation_pool: Some(pool.to_owned()),
        load_balancer_ip: "10.0.1.1".to_owned(),
        ..service("web")
    };
    let mut fixture = with_addresses(&[&["10.0.0.0/30"], &["10.0.1.0/30"]]);
    let mut web = request("a");
    fixture.put(&mut web);
    assert_eq!(fixture.writes(), NONE);
    assert_eq!(fixture.events(), ["web AllocationFailed"]);
    fixture.put(&mut request("b"));
    assert_eq!(fixture.writes(), ["web: 10.0.1.1"]);
    // In 0.12 the address comes first.
    let mut fixture = Fixture::running(POOLS);
    fixture.put(&mut request("first"));
    assert_eq!(fixture.writes(), ["web: 10.0.1.1"]);
}

#[test]
fn negative_priorities_come_first() {
    let reserved = |priority: i64| json!({"serviceAllocation": {"priority": priority}});
    let mut fixture = running(&[reserved(0), reserved(5), reserved(-1), reserved(-7)]);
    for number in 0..16 {
        fixture.put(&mut service(&format!("s{number:02}")));
    }
    let writes = fixture.writes();
    let pools = writes.iter().step_by(4).map(|write| &write[..11]);
    assert!(pools.eq(["s00: 10.0.3", "s04: 10.0.2", "s08: 10.0.1", "s12: 10.0.0"]));
}

#[test]
fn new_labels_of_a_namespace_wait_for_the_configuration() {
    let mut fixture =
        running(&[json!({"serviceAllocation": {"namespaceSelectors": selector("web")}})]);
    fixture.put(&mut service("web"));
    let is_changing = true;
    fixture.apply(Change::Config(ConfigSnapshot {
        is_changing,
        ..ConfigSnapshot::default()
    }));
    fixture.apply(namespace(labels("web")));
    fixture.settle();
    assert_eq!(fixture.writes(), NONE);
    configure(&mut fixture, &[&["10.1.0.0/32"]]);
    assert_eq!(fixture.writes(), ["web: 10.1.0.0"]);
}

#[test]
fn no_configuration_is_valid_unless_there_was_one() {
    let mut fixture = Fixture::default();
    fixture.apply(Change::Config(Default::default()));
    let valid = [ResourceStatus::Configuration(None)];
    assert_eq!(fixture.controller.resource_statuses(), valid);
    fixture.set_config(Some(ONE_ADDRESS), None);
    fixture.apply(Change::Config(Default::default()));
    assert_eq!(fixture.controller.resource_statuses(), []);
}
