//! What users learn about a Service without an address, or with one that is not announced.

use super::*;

fn pool(name: &str, addresses: &str) -> Value {
    json!({
        "apiVersion": "metallb.io/v1beta1",
        "kind": "IPAddressPool",
        "metadata": {"name": name},
        "spec": {"addresses": [addresses]},
    })
}

fn advertisement(kind: &str, spec: Value) -> Value {
    json!({
        "apiVersion": "metallb.io/v1beta1",
        "kind": kind,
        "metadata": {"name": "all"},
        "spec": spec,
    })
}

fn with_resources(resources: &[Value]) -> Fixture {
    let mut fixture = Fixture::default();
    fixture.set_config(None, Some(resources));
    fixture.apply(Change::Synced(Kind::Services));
    fixture.settle();
    fixture.clear();
    fixture
}

/// The messages of the warnings since the last call.
fn warnings(fixture: &mut Fixture) -> Vec<String> {
    let warnings = fixture.events.drain(..).filter(|event| event.warning);
    warnings.map(|event| event.message).collect()
}

#[track_caller]
fn assert_warning(fixture: &mut Fixture, code: &str, parts: &[&str]) {
    let warnings = warnings(fixture);
    let [warning] = &warnings[..] else {
        panic!("{warnings:?}");
    };
    assert!(warning.ends_with(&format!("[{code}]")), "{warning}");
    for part in parts {
        assert!(warning.contains(part), "{part} in {warning}");
    }
}

#[test]
fn says_why_each_pool_has_no_address() {
    let v6 = Service {
        cluster_ips: vec!["fd00:96::1".to_owned()],
        ..service("a")
    };
    let dual = Service {
        cluster_ips: vec!["10.96.0.1".to_owned(), "fd00:96::1".to_owned()],
        ..service("a")
    };
    let other_port = Service {
        ports: vec![port(443)],
        ..service("a")
    };
    for (pools, mut service, parts) in [
        (
            "[]",
            service("a"),
            &["no address pool", "add an address pool"][..],
        ),
        (
            "[{name: p, protocol: layer2, auto-assign: false, addresses: [10.0.0.0/24]}]",
            service("a"),
            &[
                "p: auto-assign is false",
                "set the annotation metallb.universe.tf/address-pool: p",
            ],
        ),
        (
            "[{name: p, protocol: layer2, addresses: [10.0.0.0/32]}]",
            other_port,
            &["p: 10.0.0.0 belongs to default/holder", "allow-shared-ip"],
        ),
        (
            "[{name: p, protocol: layer2, addresses: [10.0.0.0/24]}]",
            v6,
            &["p: no ipv6 addresses"],
        ),
        (
            "[{name: p, protocol: layer2, addresses: [10.0.0.0/24]}, {name: q, protocol: layer2, addresses: ['fd00::/64']}]",
            dual,
            &["p: not both", "q: not both", "into one pool"],
        ),
    ] {
        let mut fixture = Fixture::running(&format!("address-pools: {pools}"));
        fixture.put(&mut super::service("holder"));
        fixture.clear();
        fixture.put(&mut service);
        assert_warning(&mut fixture, "no-free-address", parts);
    }
}

#[test]
fn says_why_a_service_cannot_share_an_address() {
    let sharing = |name: &str, key: &str, number| Service {
        sharing_key: key.to_owned(),
        ports: vec![port(number)],
        ..service(name)
    };
    let local = |service| Service {
        local_traffic_policy: true,
        selector: [("app".to_owned(), "dns".to_owned())].into(),
        ..service
    };
    let requested = |service| Service {
        load_balancer_ip: "10.0.0.0".to_owned(),
        ..service
    };
    let (no_address, share) = ("no-free-address", "allow-shared-ip");
    for (mut waiting, code, part, is_shareable) in [
        (
            local(sharing("b", "k", 53)),
            no_address,
            "Cluster on both",
            false,
        ),
        (sharing("b", "k", 80), no_address, "add addresses", false),
        (sharing("b", "", 80), no_address, "add addresses", false),
        (
            requested(sharing("b", "", 80)),
            "address-in-use",
            "same port",
            false,
        ),
        (
            requested(sharing("b", "", 53)),
            "address-in-use",
            "holder",
            true,
        ),
    ] {
        let pools = "address-pools: [{name: p, protocol: layer2, addresses: [10.0.0.0/31]}]";
        let mut fixture = Fixture::running(pools);
        fixture.put(&mut sharing("holder", "k", 80));
        fixture.put(&mut sharing("other", "", 80));
        fixture.clear();
        fixture.put(&mut waiting);
        assert!(fixture.events[0].message.contains(share) == is_shareable);
        assert_warning(&mut fixture, code, &[part]);
    }
}

#[test]
fn reports_a_problem_as_long_as_it_lasts() {
    let mut fixture = Fixture::running(ONE_ADDRESS);
    let mut holder = service("holder");
    fixture.put(&mut holder);
    let mut a = service("a");
    fixture.put(&mut a);
    assert_eq!(warnings(&mut fixture).len(), 1);
    assert_eq!(fixture.reporter.reported().count(), 1);
    fixture.pass(44 * 60);
    assert_eq!(warnings(&mut fixture), NONE);
    for _ in 0..3 {
        fixture.pass(45 * 60);
        assert_eq!(warnings(&mut fixture).len(), 1);
    }
    assert_eq!(fixture.logs(), ["ipAllocated", "AllocationFailed"]);
    fixture.delete(&holder);
    fixture.pass(45 * 60);
    assert_eq!(warnings(&mut fixture), NONE);
    assert_eq!(fixture.reporter.reported().count(), 0);
}

#[test]
fn reports_the_next_cause_when_the_first_is_corrected() {
    let manual = ONE_ADDRESS.replace("protocol", "auto-assign: false, protocol");
    let mut fixture = Fixture::running(&manual);
    let mut holder = service("holder");
    holder.load_balancer_ip = "10.0.0.0".to_owned();
    fixture.put(&mut holder);
    let (mut any, mut same) = (service("any"), service("same"));
    same.load_balancer_ip = "10.0.0.0".to_owned();
    same.ports = vec![port(443)];
    fixture.put(&mut any);
    fixture.put(&mut same);
    assert_eq!(warnings(&mut fixture).len(), 2);

    fixture.configure(ONE_ADDRESS);
    fixture.settle();
    assert_warning(&mut fixture, "no-free-address", &["holder"]);

    holder.sharing_key = "k".to_owned();
    fixture.put(&mut holder);
    fixture.clear();
    same.sharing_key = "k".to_owned();
    same.local_traffic_policy = true;
    same.selector = [("app".to_owned(), "same".to_owned())].into();
    fixture.put(&mut same);
    assert_warning(&mut fixture, "address-in-use", &["externalTrafficPolicy"]);
    assert_eq!(fixture.reporter.reported().count(), 2);
}

#[test]
fn another_holder_is_no_news() {
    let mut fixture = Fixture::running(ONE_ADDRESS);
    let mut holder = service("holder");
    fixture.put(&mut holder);
    for name in ["a", "b", "c"] {
        let mut waiting = service(name);
        waiting.load_balancer_ip = "10.0.0.0".to_owned();
        fixture.put(&mut waiting);
    }
    fixture.put(&mut service("d"));
    fixture.clear();
    fixture.delete(&holder);
    assert_eq!(fixture.writes(), ["a: 10.0.0.0"]);
    assert_eq!(fixture.events(), ["a IPAllocated"]);
}

#[test]
fn refused_configuration_may_be_the_solution() {
    let mut fixture = Fixture::running(ONE_ADDRESS);
    fixture.put(&mut service("holder"));
    let typo = format!("{POOLS}  protocl: bgp\n");
    fixture.configure(&typo);
    fixture.clear();
    let place = "see the Events of ConfigMap metallb-system/config";
    let pool = Service {
        annotation_pool: Some("manual".to_owned()),
        ..service("pool")
    };
    let address = Service {
        load_balancer_ip: "10.0.1.1".to_owned(),
        ..service("address")
    };
    for (mut service, code) in [
        (pool, "unknown-pool"),
        (address, "address-not-allowed"),
        (service("any"), "no-free-address"),
    ] {
        fixture.put(&mut service);
        assert_warning(&mut fixture, code, &[place]);
    }
    fixture.configure(ONE_ADDRESS);
    fixture.settle();
    let warnings = warnings(&mut fixture);
    assert_eq!(warnings.len(), 3, "the advice is another one now");
    assert!(!warnings.concat().contains(place), "{warnings:?}");
}

#[test]
fn pending_service_says_that_there_is_no_configuration() {
    for (config, parts) in [
        (None, &["neither the ConfigMap"][..]),
        (
            Some("address-pools: ["),
            &["see the Events of ConfigMap metallb-system/config"],
        ),
    ] {
        let mut fixture = Fixture::default();
        match config {
            Some(text) => fixture.configure(text),
            None => fixture.apply(Change::Config(Default::default())),
        }
        fixture.apply(Change::Synced(Kind::Services));
        fixture.put(&mut service("a"));
        fixture.clear();
        fixture.pass(20);
        assert_warning(&mut fixture, "no-configuration", parts);
    }
}

#[test]
fn pending_service_names_a_config_map_with_another_name() {
    let mut fixture = Fixture::default();
    let found = ObjectReference {
        kind: "ConfigMap",
        key: ObjectKey::new("metallb-system", "metallb-config"),
        uid: "".into(),
    };
    fixture.apply(Change::Config(ConfigSnapshot {
        source: ConfigSource {
            key: ObjectKey::new("metallb-system", "config"),
            ..ConfigSource::default()
        },
        misnamed: Some(found),
        ..ConfigSnapshot::default()
    }));
    fixture.apply(Change::Synced(Kind::Services));
    fixture.put(&mut service("a"));
    fixture.pass(20);
    let warnings = warnings(&mut fixture);
    let is_named = |warning: &String| warning.contains("ConfigMap metallb-system/metallb-config");
    assert!(warnings.iter().any(is_named), "{warnings:?}");
    // Its own Event has the right name.
    let names = |warning: &String| warning.contains("\"config\"");
    assert!(warnings.iter().any(names), "{warnings:?}");
}

#[test]
fn event_names_the_key_that_should_be_config() {
    let mut fixture = Fixture::default();
    let source = ConfigSource {
        key: ObjectKey::new("metallb-system", "config"),
        settings: Some("".into()),
        other_keys: vec!["config.yaml".to_owned()],
        ..ConfigSource::default()
    };
    fixture.apply(Change::Config(source.into()));
    fixture.apply(Change::Synced(Kind::Services));
    fixture.pass(20);
    let warnings = warnings(&mut fixture);
    let advice = "rename the key \"config.yaml\" to \"config\"";
    assert!(
        warnings.iter().any(|warning| warning.contains(advice)),
        "{warnings:?}"
    );
}

#[test]
fn address_without_announcement_has_a_warning() {
    let none = json!({});
    let other_pool = json!({"ipAddressPools": ["defualt"]});
    let other_service = json!({"serviceSelectors": [{"matchLabels": {"app": "other"}}]});
    for (kind, spec, code, part) in [
        ("BFDProfile", &none, "no-advertisement", "selects the pool"),
        (
            "L2Advertisement",
            &other_pool,
            "no-advertisement",
            "selects the pool",
        ),
        (
            "L2Advertisement",
            &other_service,
            "no-advertisement",
            "selects this Service",
        ),
        ("BGPAdvertisement", &none, "no-bgp-peer", "no BGP peer"),
    ] {
        let resources = [
            pool("default", "10.0.0.0/24"),
            advertisement(kind, spec.clone()),
        ];
        let mut fixture = with_resources(&resources);
        fixture.put(&mut service("a"));
        assert_eq!(
            fixture.events(),
            ["a IPAllocated"],
            "tools create one after the other"
        );
        fixture.pass(20);
        assert_eq!(fixture.events[0].reason, "announceFailed");
        assert_warning(&mut fixture, code, &[part]);
    }
    let resources = [
        pool("default", "10.0.0.0/24"),
        advertisement("L2Advertisement", none),
    ];
    let mut fixture = with_resources(&resources);
    fixture.put(&mut service("a"));
    fixture.pass(20);
    assert_eq!(fixture.events(), ["a IPAllocated"]);
}

#[test]
fn replaces_the_addresses_of_all_nodes() {
    let mut fixture = Fixture::running(POOLS);
    fixture.put(&mut with_status(
        "a",
        &["192.168.1.11", "192.168.1.12", "192.168.1.13"],
    ));
    assert_eq!(fixture.writes(), ["a: 10.0.0.0"]);
    assert_eq!(fixture.events(), ["a IPChanged", "a IPAllocated"]);
}

#[test]
fn requested_addresses_come_first() {
    let mut fixture = Fixture::default();
    fixture.configure(POOLS);
    let mut b = service("b");
    b.load_balancer_ip = "10.0.0.0".to_owned();
    for service in [service("a"), b] {
        fixture.apply(Change::Service(Box::new(service)));
    }
    fixture.apply(Change::Synced(Kind::Services));
    fixture.settle();
    assert_eq!(fixture.writes(), ["b: 10.0.0.0", "a: 10.0.0.1"]);
}

/// Overwrites the status of a Service, and applies the write that restores it. Returns the backoff steps of that write.
fn overwrite(fixture: &mut Fixture, service: &mut Service) -> u32 {
    fixture.clear();
    service.ingress = vec!["192.168.1.11".to_owned()];
    update(service);
    fixture.apply(Change::Service(Box::new(service.clone())));
    fixture.settle();
    let [write] = &fixture.writes[..] else {
        panic!("{:?}", fixture.writes);
    };
    let steps = write.replaced;
    service.ingress = vec!["10.0.0.0".to_owned()];
    update(service);
    fixture.apply(Change::Service(Box::new(service.clone())));
    steps
}

#[test]
fn another_writer_is_named_and_writes_slow_down() {
    let mut fixture = Fixture::running(POOLS);
    let mut a = service("a");
    fixture.put(&mut a);
    for round in 1..=15_u32 {
        assert_eq!(overwrite(&mut fixture, &mut a), round.saturating_sub(10));
        if round == 4 {
            assert_warning(&mut fixture, "other-writer", &["192.168.1.11", "servicelb"]);
        }
    }
}

#[test]
fn overwrites_of_a_rollout_delay_no_write_and_their_problem_ends_soon() {
    let mut fixture = Fixture::running(POOLS);
    let mut a = service("a");
    fixture.put(&mut a);
    for _pod in 0..10 {
        for _change in 0..4 {
            assert_eq!(overwrite(&mut fixture, &mut a), 0);
        }
        fixture.pass(3);
    }
    fixture.pass(20);
    assert_eq!(fixture.controller.problems().count(), 1);
    fixture.pass(10);
    assert_eq!(fixture.controller.problems().count(), 0);
}

#[test]
fn address_in_a_pod_network_is_reported() {
    let mut fixture = Fixture::running(POOLS);
    let node = crate::view::Node {
        name: "node-1".into(),
        labels: Labels::new(),
        ready: true,
        network: crate::view::NetworkCondition::Available,
        pod_networks: vec!["10.0.0.0/24".parse().unwrap()],
        ..Default::default()
    };
    fixture.apply(Change::Node(node));
    fixture.put(&mut service("a"));
    assert_warning(&mut fixture, "pod-network", &["10.0.0.0", "node-1"]);
}

#[test]
fn another_writer_is_named_if_the_service_has_no_address() {
    let mut fixture = Fixture::running(POOLS);
    let mut a = service("a");
    a.load_balancer_ip = "203.0.113.7".to_owned();
    fixture.put(&mut a);
    for _ in 0..4 {
        fixture.clear();
        a.ingress = vec!["203.0.113.7".to_owned()];
        fixture.put(&mut a);
        assert!(a.ingress.is_empty());
    }
    let parts = ["keeps writing [203.0.113.7]", "loadBalancerClass"];
    assert_warning(&mut fixture, "other-writer", &parts);
    // The Service of another load balancer may change as often as it likes.
    a.load_balancer_class = Some("example.com/tunnel".to_owned());
    fixture.put(&mut a);
    assert_eq!(fixture.controller.problems().count(), 0);
}

#[test]
fn names_annotations_without_an_effect() {
    let mut fixture = Fixture::running(POOLS);
    let mut internal = service("internal");
    internal.is_load_balancer = false;
    internal.annotation_ips = Some("10.0.0.1".to_owned());
    fixture.put(&mut internal);
    let parts = ["loadBalancerIPs has no effect", "type: LoadBalancer"];
    assert_warning(&mut fixture, "annotation-ignored", &parts);
    internal.annotation_ips = None;
    fixture.put(&mut internal);
    assert_eq!(fixture.controller.problems().count(), 0);
    let mut new = service("new");
    new.new_annotations = [("loadBalancerIPs".to_owned(), "10.0.0.1".to_owned())].into();
    fixture.put(&mut new);
    let part = "use metallb.universe.tf/loadBalancerIPs";
    assert_warning(&mut fixture, "annotation-ignored", &[part]);
    let mut unknown = service("unknown");
    unknown.unknown_annotations = vec!["metallb.universe.tf/allow-shared".to_owned()];
    fixture.put(&mut unknown);
    let part = "use metallb.universe.tf/allow-shared-ip";
    assert_warning(&mut fixture, "annotation-ignored", &[part]);
    let mut foreign = service("foreign");
    foreign.unknown_annotations = vec!["lbipam.cilium.io/ips".to_owned()];
    fixture.put(&mut foreign);
    let part = "use metallb.universe.tf/loadBalancerIPs";
    assert_warning(&mut fixture, "annotation-ignored", &[part]);
}

#[test]
fn reports_all_annotations_of_a_service_together() {
    let mut fixture = Fixture::running(POOLS);
    let mut service = service("many");
    service.new_annotations = [("address-pool".to_owned(), "first".to_owned())].into();
    // As many as the API server accepts.
    let unknown = (0..23_800).map(|n| format!("metallb.{n:x}"));
    service.unknown_annotations = unknown.collect();
    fixture.put(&mut service);
    assert_eq!(fixture.reporter.reported().count(), 1);
    let parts = &["metallb.io/address-pool", "metallb.0", "metallb.3"];
    assert_warning(&mut fixture, "annotation-ignored", parts);
}

#[test]
fn sharing_keys_that_look_alike_are_explained() {
    let mut fixture = Fixture::running(POOLS);
    let sharing = |name: &str, key: &str, number| Service {
        sharing_key: key.to_owned(),
        ports: vec![port(number)],
        load_balancer_ip: "10.0.0.0".to_owned(),
        ..service(name)
    };
    fixture.put(&mut sharing("a", "pihole", 53));
    fixture.put(&mut sharing("b", "pihole ", 80));
    assert_warning(
        &mut fixture,
        "address-in-use",
        &["only in blanks", "\"pihole \""],
    );
    fixture.put(&mut sharing("c", "other", 81));
    let warnings = warnings(&mut fixture);
    assert!(
        !warnings[0].contains("pihole"),
        "keys of others stay secret: {warnings:?}"
    );
}

#[test]
fn deleted_resources_are_reported_on_one_that_existed() {
    let mut fixture = with_resources(&[pool("default", "10.0.0.0/24")]);
    fixture.apply(Change::Config(Default::default()));
    fixture.settle();
    fixture.pass(20);
    assert_eq!(fixture.events[0].about.kind, "IPAddressPool");
    assert_eq!(fixture.events(), ["default ConfigMissing"]);
}

/// A script may write a file instead of an address. Anyone can read `/problems`.
#[test]
fn quotes_only_the_beginning_of_long_texts() {
    let long = "\u{1}ä".repeat(100_000);
    let annotation = |name: &str| BTreeMap::from([(name.to_owned(), long.clone())]);
    let address = || "10.0.0.0".to_owned();
    let services = [
        Service {
            annotation_ips: Some(long.clone()),
            ..service("a")
        },
        Service {
            load_balancer_ip: long.clone(),
            ..service("a")
        },
        Service {
            annotation_pool: Some(long.clone()),
            ..service("a")
        },
        Service {
            new_annotations: annotation("address-pool"),
            load_balancer_ip: address(),
            ..service("a")
        },
        Service {
            sharing_key: long.clone(),
            load_balancer_ip: address(),
            ..service("a")
        },
        Service {
            cluster_ips: vec![long.clone()],
            ..service("a")
        },
    ];
    let resources = [
        pool("first", "10.0.0.0/32"),
        advertisement("L2Advertisement", json!({})),
    ];
    for mut service in services {
        let mut fixture = with_resources(&resources);
        let mut holder = with_status("holder", &["10.0.0.0"]);
        holder.sharing_key = "k".to_owned();
        fixture.put(&mut holder);
        fixture.put(&mut service);
        let problems: Vec<Problem> = fixture.controller.problems().collect();
        assert!(!problems.is_empty());
        let (length, text) = (
            format!("{problems:?}").len(),
            problems[0].reason.to_string(),
        );
        assert!(length < 2_000, "{length}: {text:.200}");
    }
}

/// After a user has gone back to this one.
#[test]
fn reports_settings_of_later_releases() {
    let mut fixture = Fixture::running(POOLS);
    let settings = "telemetry: {level: 3}\nlayer2: {new: 1, ping: true}";
    fixture.configure_with(POOLS, settings);
    assert_eq!(fixture.events(), ["config SettingIgnored"]);
    assert!(fixture.controller.refused().is_none());
    let config = fixture.controller.config().unwrap();
    assert!(config.settings.layer2.answers_ping);
    fixture.configure(POOLS);
    assert_eq!(fixture.controller.problems().count(), 0);
}

#[test]
fn deletion_of_the_holder_is_a_new_event() {
    let mut fixture =
        Fixture::running("address-pools: [{name: p, protocol: layer2, addresses: [10.0.0.0/24]}]");
    let [mut old, mut new] = ["old", "new"].map(|name| Service {
        load_balancer_ip: "10.0.0.7".to_owned(),
        ..service(name)
    });
    fixture.put(&mut old);
    fixture.put(&mut new);
    assert_warning(&mut fixture, "address-in-use", &["use another address"]);
    old.pending_finalizers = vec!["example.com/cleanup".to_owned()];
    fixture.put(&mut old);
    assert_warning(
        &mut fixture,
        "address-in-use",
        &["default/old is being deleted", "example.com/cleanup"],
    );
}

#[test]
fn names_the_advertisements_of_a_shared_ip_if_they_select_different_nodes() {
    let rack = |rack: &str| json!([{"matchLabels": {"rack": rack}}]);
    for (blue_nodes, expected) in [(rack("east"), 2), (json!([]), 2), (rack("west"), 0)] {
        let of_team = |team: &str, nodes: Value| {
            let services = json!([{"matchLabels": {"team": team}}]);
            let spec = json!({"serviceSelectors": services, "nodeSelectors": nodes});
            let mut advertisement = advertisement("L2Advertisement", spec);
            advertisement["metadata"]["name"] = json!(team);
            advertisement
        };
        let mut fixture = with_resources(&[
            pool("lan", "10.0.0.0/32"),
            of_team("red", rack("west")),
            of_team("blue", blue_nodes),
        ]);
        let [_, mut blue] = [("red", 80), ("blue", 81)].map(|(team, number)| {
            let mut service = Service {
                labels: [("team".to_owned(), team.to_owned())].into(),
                sharing_key: "key".to_owned(),
                ports: vec![port(number)],
                ..service(team)
            };
            fixture.put(&mut service);
            service
        });
        let problems: Vec<Problem> = fixture.controller.problems().collect();
        assert_eq!(problems.len(), expected);
        for problem in problems {
            assert_eq!(problem.reason.code().as_str(), "advertisements-differ");
            assert!(problem.message().contains("blue,red"));
        }
        blue.labels.insert("team".to_owned(), "red".to_owned());
        fixture.put(&mut blue);
        assert_eq!(fixture.controller.problems().count(), 0);
    }
}

#[test]
fn pool_needs_no_peer_with_controller_only() {
    let config = "address-pools: [{name: routed, protocol: bgp, addresses: [10.0.0.0/30]}]";
    let mut fixture = Fixture::running(config);
    fixture.put(&mut service("web"));
    for (is_on, problems) in [(false, 1), (true, 0), (false, 1)] {
        fixture.configure_with(config, &format!("controller-only: {is_on}"));
        fixture.settle();
        assert_eq!(fixture.controller.problems().count(), problems, "{is_on}");
        assert_eq!(fixture.controller.stats().is_controller_only, is_on);
    }
}
