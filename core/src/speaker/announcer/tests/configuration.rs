//! Valid, invalid and waiting configurations.

use super::*;

/// A running speaker with a Service in each of the pools `one` and `two`.
fn serving() -> Host {
    let mut host = Host::running();
    host.handle(speakers(&["a"]));
    for (name, address) in [("web", "10.0.1.1"), ("dns", "10.0.2.1")] {
        host.handle(endpoints(name, &["a"]));
        host.handle(cluster(name, &[address]));
    }
    host.clear();
    host
}

/// Only pool `three`.
const ONLY_THREE: &str = "\
address-pools:
- name: three
  protocol: layer2
  addresses: [10.0.3.10-10.0.3.20]
";

#[track_caller]
fn stale_error(host: &Host) -> &str {
    let [record] = &host.logged("configStale").collect::<Vec<_>>()[..] else {
        panic!("one line: {:?}", host.logs);
    };
    assert_eq!(record["level"], "error");
    &record["error"]
}

#[test]
fn announces_nothing_without_configuration() {
    let mut host = Host::new("a");
    host.handle(Event::Change(Change::Config(Default::default())));
    host.handle(speakers(&["a"]));
    host.handle(Event::Start);
    host.handle(endpoints("web", &["a"]));
    host.clear();
    host.handle(cluster("web", &["10.0.1.1"]));
    assert_eq!(host.logged("noConfig").count(), 1);
    host.assert_no_effects();
    assert!(!host.stats().config_loaded);
    host.handle(config(POOLS));
    assert_eq!(host.commands, [Command::Announce(ip("10.0.1.1"))]);
    assert_eq!(host.logged("configLoaded").count(), 1);
    assert!(host.stats().config_loaded && !host.stats().config_stale);
}

#[test]
fn invalid_configuration_changes_nothing() {
    let mut host = serving();
    for bad in [None, Some("address-pools: 7\n"), Some("{")] {
        host.clear();
        host.handle(Event::Change(Change::Config(config_map(bad).into())));
        assert_eq!(host.commands, []);
        assert!(!stale_error(&host).is_empty());
        assert_eq!(host.addresses.len(), 2);
        assert!(host.stats().config_loaded && host.stats().config_stale);
    }
    assert_eq!(host.stats().update_errors, 3);
    host.clear();
    host.handle(config(POOLS));
    assert_eq!(host.commands, []);
    assert!(!host.stats().config_stale);
}

#[test]
fn deleted_config_map_changes_nothing() {
    let mut host = serving();
    host.handle(Event::Change(Change::Config(Default::default())));
    assert_eq!(host.commands, []);
    host.handle(Event::Change(Change::Config(Default::default())));
    assert!(stale_error(&host).starts_with("there is neither"));
    assert!(host.stats().config_stale);
    host.handle(config(POOLS));
    assert!(!host.stats().config_stale);
    assert_eq!(host.commands, []);
}

#[test]
fn configuration_without_addresses_in_use_waits() {
    let mut host = serving();
    host.handle(endpoints("new", &["a"]));
    host.handle(config(ONLY_THREE));
    assert_eq!(host.commands, []);
    assert!(
        stale_error(&host).contains("service default/dns"),
        "{:?}",
        host.logs
    );
    assert!(host.stats().config_stale);
    // The last good one goes on to serve.
    host.handle(cluster("new", &["10.0.1.7"]));
    assert!(host.addresses.contains(&ip("10.0.1.7")));
    host.handle(Event::Change(Change::ServiceDeleted(key("web"))));
    host.handle(cluster("dns", &[]));
    assert!(host.stats().config_stale, "the new one came in between");
    host.clear();
    host.handle(cluster("new", &["10.0.3.10"]));
    host.pass(1);
    assert!(!host.stats().config_stale);
    assert_eq!(host.logged("configLoaded").count(), 1);
    assert_eq!(host.addresses, BTreeSet::from([ip("10.0.3.10")]));
}

#[test]
fn addresses_of_other_nodes_block_a_configuration() {
    let mut host = Host::running();
    host.handle(endpoints("web", &["b"]));
    host.handle(cluster("web", &[&won_by("b", &["a"])]));
    host.handle(config(ONLY_THREE));
    assert!(host.stats().config_stale);
    // So that this node can take it over meanwhile.
    host.handle(speakers(&["a"]));
    assert_eq!(host.addresses.len(), 1);
}

#[test]
fn services_of_other_classes_do_not_block_a_configuration() {
    let mut host = Host::running();
    host.handle(endpoints("web", &["a"]));
    host.handle(Event::Change(Change::Service(Box::new(Service {
        load_balancer_class: Some("example.org/other".to_owned()),
        ..service("web", &["10.0.2.1"])
    }))));
    host.handle(config(
        "address-pools: [{name: one, protocol: layer2, addresses: [10.0.1.0/24]}]",
    ));
    assert!(!host.stats().config_stale);
    assert_eq!(host.addresses, BTreeSet::new());
}

#[test]
fn newer_configuration_replaces_the_waiting_one() {
    for newer in [
        config(POOLS),
        Event::Change(Change::Config(Default::default())),
        Event::Change(Change::Config(config_map(None).into())),
    ] {
        let mut host = serving();
        host.handle(config(ONLY_THREE));
        host.handle(newer);
        host.handle(Event::Change(Change::ServiceDeleted(key("web"))));
        host.handle(Event::Change(Change::ServiceDeleted(key("dns"))));
        host.pass(1);
        host.handle(endpoints("late", &["a"]));
        host.handle(cluster("late", &["10.0.1.5"]));
        assert_eq!(host.addresses, BTreeSet::from([ip("10.0.1.5")]));
    }
}

#[test]
fn configuration_that_splits_a_dual_stack_service_waits() {
    let mut host = Host::running();
    host.handle(speakers(&["a"]));
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["10.0.1.1", "fd00:1::1"]));
    host.handle(config(
        "address-pools:\n- {name: one, protocol: layer2, addresses: [10.0.1.0/24]}\n\
         - {name: six, protocol: layer2, addresses: ['fd00:1::/64']}\n",
    ));
    assert!(host.stats().config_stale);
    assert_eq!(host.addresses.len(), 2);
}

#[test]
fn starts_with_an_earlier_configuration_if_services_need_it() {
    let mut host = Host::new("a");
    host.handle(speakers(&["a"]));
    host.handle(endpoints("web", &["a"]));
    host.handle(cluster("web", &["10.0.1.1"]));
    host.handle(config(POOLS));
    host.handle(config(ONLY_THREE));
    host.handle(Event::Start);
    assert!(host.stats().config_stale);
    assert_eq!(host.addresses.len(), 1);
}

#[test]
fn renamed_pool_keeps_announcements() {
    let mut host = serving();
    host.handle(config(&POOLS.replace("name: one", "name: uno")));
    assert_eq!(host.commands, []);
    assert_eq!(host.events, []);
    host.clear();
    host.handle(Event::Change(Change::ServiceDeleted(key("web"))));
    let [withdrawn] = &host.logged("serviceWithdrawn").collect::<Vec<_>>()[..] else {
        panic!("one line: {:?}", host.logs);
    };
    assert_eq!(withdrawn["pool"], "uno");
}

#[test]
fn settings_change_layer2() {
    let with = |settings: Option<&str>| {
        Event::Change(Change::Config(
            ConfigSource {
                resources: None,
                settings: settings.map(Into::into),
                ..config_map(Some(POOLS))
            }
            .into(),
        ))
    };
    let mut host = Host::new("a");
    host.handle(with(Some("layer2: {interfaces: [eth0, eth1]}")));
    assert_eq!(host.interfaces, ["eth0", "eth1"]);
    host.handle(Event::Start);
    host.handle(with(Some(
        "layer2: {interfaces: [eth0, eth1]}\ngossip: {fast-detection: no}",
    )));
    assert_eq!(host.interfaces, ["eth0", "eth1"]);
    // A fault changes nothing.
    host.handle(with(Some("layer2: {interfaces: [eth0/1]}")));
    assert_eq!(host.interfaces, ["eth0", "eth1"]);
    host.handle(with(Some("layer2: {refresh-interval: 1m}")));
    assert_eq!(host.interfaces, [""; 0]);
    assert_eq!(host.refresh_interval, Some(Duration::from_secs(60)));
    host.handle(with(None));
    assert_eq!(host.refresh_interval, None);

    let mut host = Host::with(Params {
        node_name: "a".into(),
        refresh_interval: Some(Duration::from_secs(5)),
        ..Params::default()
    });
    host.handle(Event::Start);
    for (settings, seconds) in [
        (None, 5),
        (Some("layer2: {refresh-interval: 1m}"), 60),
        (None, 5),
    ] {
        host.handle(with(settings));
        assert_eq!(host.refresh_interval, Some(Duration::from_secs(seconds)));
    }
}

#[test]
fn heartbeats_are_off_if_no_failover_follows_from_them() {
    const ROUTED: &str = "address-pools: [{name: far, protocol: bgp, addresses: [10.0.9.0/24]}]";
    const NO_DEAD_NODES: &str = "failover: {dead-nodes: false}";
    for (pools, settings, expected) in [
        (ROUTED, NO_DEAD_NODES, false),
        (ROUTED, "", true),
        (POOLS, NO_DEAD_NODES, true),
    ] {
        let source = ConfigSource {
            settings: Some(settings.into()),
            ..config_map(Some(pools))
        };
        let mut host = Host::new("a");
        host.handle(Event::Change(Change::Config(source.into())));
        let metadata = host.speaker.metadata(host.now).unwrap();
        assert_eq!(metadata.fast_detection, expected, "{pools} {settings}");
    }
}
