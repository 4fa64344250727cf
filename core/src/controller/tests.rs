use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::*;
use crate::reason::report::Reporter;
use crate::status::Usage;
use crate::test_log::Log;
use crate::view::{ConfigSnapshot, ConfigSource, Port};

mod families;
mod ip_conflicts;
mod many_ports;
mod problems;
mod remembered;
mod replacements;
mod resources;
mod restore;
mod shared_ports;

/// Two pools with auto-assign and two IPv4 addresses each, and one without.
const POOLS: &str = "\
address-pools:
- name: first
  protocol: layer2
  addresses: [10.0.0.0/31, 'fd00:1::/127']
- name: second
  protocol: layer2
  addresses: [10.0.1.0/31]
- name: manual
  protocol: bgp
  auto-assign: false
  addresses: [10.0.2.0/30]
";
const ONE_ADDRESS: &str =
    "address-pools: [{name: one, protocol: layer2, addresses: [10.0.0.0/32]}]";
const NONE: [&str; 0] = [];

/// A controller and what it has done since that was last taken.
#[derive(Default)]
struct Fixture {
    controller: Controller,
    writes: Vec<StatusWrite>,
    events: Vec<KubernetesEvent>,
    reporter: Reporter,
    /// How much time has passed.
    passed: Duration,
    log: Log,
}

impl Fixture {
    /// A running controller without Services.
    fn running(config: &str) -> Self {
        let mut fixture = Self::default();
        fixture.configure(config);
        fixture.apply(Change::Synced(Kind::Services));
        fixture.settle();
        fixture.clear();
        fixture
    }

    fn apply(&mut self, change: Change) {
        self.controller.apply(change);
        self.take_effects();
    }

    fn settle(&mut self) {
        while self.controller.reconcile() {}
        self.take_effects();
        self.report();
    }

    /// Only `passed` advances this clock, so no deadline expires because the machine is busy.
    fn now(&self) -> Instant {
        #[expect(clippy::disallowed_methods, reason = "only differences count")]
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        *START + self.passed
    }

    fn report(&mut self) {
        let now = self.now();
        let reported = self.reporter.update(self.controller.problems(), now);
        self.events.extend(reported);
    }

    fn pass(&mut self, seconds: u64) {
        self.controller.pass_time(self.now());
        self.passed += Duration::from_secs(seconds);
        self.controller.pass_time(self.now());
        self.settle();
    }

    fn take_effects(&mut self) {
        while let Some(effect) = self.controller.poll_effect() {
            match effect {
                Effect::WriteStatus(write) => {
                    self.events.extend(write.events.clone());
                    self.writes.push(write);
                }
                Effect::Event(event) => self.events.push(event),
            }
        }
    }

    fn configure(&mut self, text: &str) {
        self.set_config(Some(text), None);
    }

    fn set_config(&mut self, text: Option<&str>, resources: Option<&[Value]>) {
        self.apply(Change::Config(
            ConfigSource {
                resources: resources.map(|all| all.to_vec().into()),
                key: ObjectKey::new("metallb-system", "config"),
                uid: "config-uid".into(),
                settings: None,
                config: text.map(Into::into),
                ..ConfigSource::default()
            }
            .into(),
        ));
        self.report();
    }

    /// With settings in the key `ferrolb`.
    fn configure_with(&mut self, config: &str, settings: &str) {
        self.apply(Change::Config(
            ConfigSource {
                resources: None,
                key: ObjectKey::new("metallb-system", "config"),
                uid: "config-uid".into(),
                settings: Some(settings.into()),
                config: Some(config.into()),
                ..ConfigSource::default()
            }
            .into(),
        ));
        self.settle();
    }

    /// Shows the controller a new version of a Service, does the status writes that follow, and shows their results.
    fn put(&mut self, service: &mut Service) {
        let first = self.writes.len();
        update(service);
        self.apply(Change::Service(Box::new(service.clone())));
        self.settle();
        while let Some(write) = self
            .writes
            .get(first..)
            .and_then(|writes| writes.iter().rfind(|write| write.key == service.key))
            && write.resource_version == service.resource_version
        {
            service.ingress = write.addresses.iter().map(ToString::to_string).collect();
            update(service);
            self.apply(Change::Service(Box::new(service.clone())));
            self.settle();
        }
    }

    fn delete(&mut self, service: &Service) {
        self.apply(Change::ServiceDeleted(service.key.clone()));
        self.settle();
    }

    /// The status writes as `name: addresses`.
    fn writes(&mut self) -> Vec<String> {
        let text = |write: StatusWrite| {
            let addresses: Vec<_> = write.addresses.iter().map(ToString::to_string).collect();
            format!("{}: {}", write.key.name(), addresses.join(" "))
        };
        self.writes.drain(..).map(text).collect()
    }

    /// The Events as `name reason`.
    fn events(&mut self) -> Vec<String> {
        let text = |event: KubernetesEvent| format!("{} {}", event.about.key.name(), event.reason);
        self.events.drain(..).map(text).collect()
    }

    fn logs(&mut self) -> Vec<String> {
        let mut names = self.log.take_names();
        names.retain(|name| name != "noChange");
        names
    }

    fn clear(&mut self) {
        self.writes.clear();
        self.events.clear();
        self.log.take();
    }

    fn in_use(&self) -> i64 {
        let stats = self.controller.stats();
        stats.pools.iter().map(|pool| pool.total().in_use).sum()
    }
}

/// A Service that needs one IPv4 address.
fn service(name: &str) -> Service {
    Service {
        key: ObjectKey::new("default", name),
        uid: format!("uid-{name}").into(),
        resource_version: "1".into(),
        is_load_balancer: true,
        cluster_ips: vec!["10.96.0.1".to_owned()],
        ports: vec![port(80)],
        ..Service::default()
    }
}

fn with_status(name: &str, ingress: &[&str]) -> Service {
    Service {
        ingress: ingress.iter().map(|&ip| ip.to_owned()).collect(),
        ..service(name)
    }
}

fn port(port: u16) -> Port {
    Port {
        protocol: "TCP".into(),
        port,
    }
}

fn update(service: &mut Service) {
    let version: u64 = service.resource_version.parse().unwrap();
    service.resource_version = (version + 1).to_string().into();
}

#[test]
fn waits_for_the_configuration_and_all_services() {
    for config_first in [true, false] {
        let mut fixture = Fixture::default();
        if config_first {
            fixture.configure(POOLS);
        }
        fixture.put(&mut service("a"));
        assert_eq!(fixture.writes(), NONE);
        fixture.put(&mut with_status("z", &["10.0.0.0"]));
        fixture.apply(Change::Synced(Kind::Services));
        fixture.configure(POOLS);
        fixture.settle();
        assert_eq!(fixture.writes(), ["a: 10.0.0.1"], "z keeps its address");
        assert_eq!(fixture.in_use(), 2);
    }
}

#[test]
fn reports_an_assignment_once() {
    let mut fixture = Fixture::running(POOLS);
    let mut dual = service("dual");
    dual.cluster_ips = vec!["fd00:96::1".to_owned(), "10.96.0.1".to_owned()];
    fixture.put(&mut dual);
    fixture.put(&mut dual);
    let expected = "Assigned IP [\"10.0.0.0\" \"fd00:1::\"]";
    assert_eq!(fixture.events[0].message, expected);
    assert_eq!(fixture.events(), ["dual IPAllocated"]);
    assert_eq!(fixture.writes(), ["dual: 10.0.0.0 fd00:1::"]);
    assert_eq!(fixture.logs(), ["ipAllocated"]);
}

#[test]
fn clears_services_that_must_not_have_an_address() {
    let mut fixture = Fixture::running(POOLS);
    let (mut other_type, mut headless) = (service("a"), service("b"));
    fixture.put(&mut other_type);
    fixture.put(&mut headless);
    fixture.clear();
    other_type.is_load_balancer = false;
    fixture.put(&mut other_type);
    headless.cluster_ips = vec![String::new()];
    fixture.put(&mut headless);
    assert_eq!(fixture.writes(), ["a: ", "b: "]);
    assert_eq!(fixture.events(), ["a IPReleased"]);
    assert_eq!(fixture.logs(), ["clearAssignment", "clearAssignment"]);
    assert_eq!(fixture.in_use(), 0);
    assert_eq!(fixture.controller.services.len(), 1, "a is forgotten");
}

#[test]
fn replaces_addresses_that_the_service_may_not_have() {
    for ingress in ["10.0.9.9", "fd00:1::", "10.0.0.0", "invalid"] {
        let mut fixture = Fixture::running(POOLS);
        fixture.put(&mut service("holder"));
        fixture.clear();
        fixture.put(&mut with_status("a", &[ingress]));
        assert_eq!(fixture.writes(), ["a: 10.0.0.1"], "{ingress}");
        assert_eq!(fixture.logs(), ["clearAssignment", "ipAllocated"]);
    }
}

#[test]
fn leaves_an_unclear_status_alone() {
    let mut fixture = Fixture::running(POOLS);
    fixture.put(&mut with_status("a", &["10.0.0.0", "10.0.0.1"]));
    let mut invalid = with_status("b", &["10.0.0.1"]);
    invalid.cluster_ips = vec!["None".to_owned()];
    fixture.put(&mut invalid);
    fixture.put(&mut invalid);
    assert_eq!(
        fixture.events(),
        ["a nolbIPsIPFamily", "b noclusterIPsIPFamily"]
    );
    assert_eq!(fixture.writes(), NONE);
}

#[test]
fn accepts_addresses_that_another_program_writes() {
    let mut fixture = Fixture::running(POOLS);
    let mut a = service("a");
    fixture.put(&mut a);
    fixture.clear();
    a.ingress = vec!["10.0.2.3".to_owned(), String::new()];
    fixture.put(&mut a);
    assert_eq!(fixture.writes(), NONE);
    assert_eq!(fixture.in_use(), 1);
    a.ingress.clear();
    fixture.put(&mut a);
    assert_eq!(fixture.writes(), ["a: 10.0.0.0"]);
}

#[test]
fn moves_a_service_that_asks_for_another_pool_or_address() {
    let mut fixture = Fixture::running(POOLS);
    let mut a = service("a");
    fixture.put(&mut a);
    a.annotation_pool = Some("manual".to_owned());
    fixture.put(&mut a);
    a.annotation_ips = Some("10.0.1.1".to_owned());
    fixture.put(&mut a);
    assert_eq!(fixture.writes().last().unwrap(), "a: 10.0.1.1");
    fixture.clear();
    fixture.put(&mut a);
    assert_eq!(
        fixture.writes(),
        NONE,
        "the address counts more than the pool"
    );
    a.annotation_pool = None;
    a.annotation_ips = Some("x,y".to_owned());
    fixture.put(&mut a);
    assert_eq!(fixture.events(), ["a LoadBalancerFailed"]);
    assert_eq!(fixture.writes(), NONE, "an invalid request changes nothing");
}

#[test]
fn reports_invalid_requests_like_metallb() {
    let spec = |ip: &str| Service {
        load_balancer_ip: ip.to_owned(),
        ..service("a")
    };
    let annotation = |ips: &str| Service {
        annotation_ips: Some(ips.to_owned()),
        ..service("a")
    };
    let both = Service {
        load_balancer_ip: "10.0.0.0".to_owned(),
        ..annotation("10.0.0.0")
    };
    let pool = Service {
        annotation_pool: Some("nowhere".to_owned()),
        ..service("a")
    };
    for (mut service, error) in [
        (
            both,
            "service can not have both metallb.universe.tf/loadBalancerIPs and svc.Spec.LoadBalancerIP",
        ),
        (spec("bogus"), "invalid spec.loadBalancerIP \"bogus\""),
        (
            annotation("10.0.0.0,10.0.0.1"),
            "same address family [\"10.0.0.0\" \"10.0.0.1\"]",
        ),
        (
            annotation("10.0.0.0,10.0.0.1,fd00:1::"),
            "invalid ips length 3",
        ),
        (
            spec("fd00:1::"),
            "requested loadBalancer IP(s) [\"fd00:1::\"] does not match the ipFamily of the service",
        ),
        (pool, "unknown pool \"nowhere\""),
    ] {
        let mut fixture = Fixture::running(POOLS);
        fixture.put(&mut service);
        let message = &fixture.events[0].message;
        let start = format!("Failed to allocate IP for \"default/a\": {error}");
        assert!(message.starts_with(&start), "{message}");
        assert_eq!(fixture.writes(), NONE);
    }
}

#[test]
fn shortens_long_event_messages() {
    let mut fixture = Fixture::running(POOLS);
    let mut a = service("a");
    a.annotation_ips = Some("ä".repeat(100_000));
    fixture.put(&mut a);
    assert!(fixture.events[0].message.len() <= 1_024);
}

#[test]
fn waiting_service_gets_a_released_address() {
    let mut fixture = Fixture::running(ONE_ADDRESS);
    let mut holder = service("holder");
    fixture.put(&mut holder);
    let (mut a, mut b) = (service("a"), service("b"));
    b.load_balancer_ip = "10.0.0.0".to_owned();
    fixture.put(&mut b);
    fixture.put(&mut a);
    fixture.clear();
    fixture.delete(&holder);
    // One that asks for the very address comes first.
    assert_eq!(fixture.writes(), ["b: 10.0.0.0"]);
    b.ingress = vec!["10.0.0.0".to_owned()];
    b.is_load_balancer = false;
    fixture.put(&mut b);
    assert_eq!(fixture.writes(), ["b: ", "a: 10.0.0.0"]);
    assert_eq!(
        fixture.events(),
        ["b IPAllocated", "b IPReleased", "a IPAllocated"],
        "no repeated warnings"
    );
}

#[test]
fn waiting_service_shares_when_the_holder_allows_it() {
    let mut fixture = Fixture::running(ONE_ADDRESS);
    let mut holder = service("holder");
    fixture.put(&mut holder);
    let mut a = service("a");
    a.sharing_key = "k".to_owned();
    a.ports = vec![port(443)];
    fixture.put(&mut a);
    fixture.clear();
    holder.sharing_key = "k".to_owned();
    fixture.put(&mut holder);
    assert_eq!(fixture.writes(), ["a: 10.0.0.0"]);
}

#[test]
fn retries_few_waiting_services_at_a_time() {
    let mut fixture = Fixture::running(
        "address-pools:\n- {name: one, protocol: layer2, addresses: [10.0.0.0/32]}\n\
         - {name: other, protocol: layer2, auto-assign: false, addresses: [10.0.1.0/32]}",
    );
    let (mut holder, mut other) = (service("holder"), service("other"));
    other.annotation_pool = Some("other".to_owned());
    fixture.put(&mut holder);
    fixture.put(&mut other);
    for number in 0..1_000 {
        let mut waiting = service(&format!("w{number}"));
        if number % 2 == 0 {
            waiting.cluster_ips.push("fd00:96::1".to_owned());
        }
        fixture.put(&mut waiting);
    }
    let mut victim = service("z");
    victim.annotation_pool = Some("other".to_owned());
    fixture.put(&mut victim);
    fixture.clear();

    fixture.apply(Change::ServiceDeleted(other.key));
    assert!(
        !fixture.controller.reconcile(),
        "the others cannot use the address"
    );
    fixture.take_effects();
    assert_eq!(fixture.writes(), ["z: 10.0.1.0"]);

    fixture.apply(Change::ServiceDeleted(holder.key));
    let mut rounds = 1;
    while fixture.controller.reconcile() {
        rounds += 1;
    }
    assert!(rounds >= 1_000 / RETRIES, "{rounds}");
    fixture.take_effects();
    assert_eq!(fixture.writes(), ["w1: 10.0.0.0"]);
}

#[test]
fn recreated_service_starts_from_scratch() {
    let mut fixture = Fixture::running(POOLS);
    let mut a = service("a");
    a.load_balancer_ip = "10.0.0.1".to_owned();
    fixture.put(&mut a);
    let mut again = service("a");
    again.uid = "another".into();
    fixture.put(&mut again);
    assert_eq!(fixture.writes(), ["a: 10.0.0.1", "a: 10.0.0.0"]);
    assert_eq!(fixture.in_use(), 1);
    fixture.delete(&again);
    assert_eq!(fixture.in_use(), 0);
    assert_eq!(fixture.logs().last().unwrap(), "serviceDeleted");
}

#[test]
fn reserves_addresses_of_other_load_balancer_classes() {
    let mut fixture = Fixture::running(ONE_ADDRESS);
    let mut holder = service("holder");
    fixture.put(&mut holder);
    let mut other = with_status("other", &["10.0.0.0"]);
    other.load_balancer_class = Some("example.org/other".to_owned());
    fixture.put(&mut other);
    let mut a = service("a");
    a.load_balancer_ip = "10.0.0.0".to_owned();
    fixture.put(&mut a);
    fixture.clear();
    fixture.delete(&holder);
    assert_eq!(
        fixture.writes(),
        NONE,
        "the other Service shows the address"
    );
    other.ingress.clear();
    fixture.put(&mut other);
    assert_eq!(fixture.writes(), ["a: 10.0.0.0"]);
}

#[test]
fn services_of_other_classes_do_not_block_a_configuration() {
    let mut fixture = Fixture::running(POOLS);
    let mut other = with_status("other", &["10.0.1.0"]);
    other.load_balancer_class = Some("example.org/other".to_owned());
    fixture.put(&mut other);
    fixture.configure(ONE_ADDRESS);
    fixture.settle();
    assert!(!fixture.controller.stats().config_stale);
    assert_eq!((fixture.in_use(), fixture.writes()), (0, Vec::new()));
}

#[test]
fn writes_again_when_another_change_came_first() {
    let mut fixture = Fixture::running(POOLS);
    let mut a = service("a");
    for version in ["7", "7", "8"] {
        a.resource_version = version.into();
        fixture.apply(Change::Service(Box::new(a.clone())));
        fixture.settle();
    }
    let versions: Vec<_> = fixture
        .writes
        .iter()
        .map(|write| &*write.resource_version)
        .collect();
    assert_eq!(versions, ["7", "8"]);
    assert_eq!(fixture.writes(), ["a: 10.0.0.0", "a: 10.0.0.0"]);
    let refused = Some("forbidden".to_owned());
    fixture.controller.status_written(&a.key, refused);
    fixture.settle();
    assert_eq!(fixture.events().last().unwrap(), "a InternalError");
}

#[test]
fn keeps_the_last_valid_configuration() {
    let mut fixture = Fixture::running(POOLS);
    let state = |fixture: &Fixture| {
        let stats = fixture.controller.stats();
        (stats.config_loaded, stats.config_stale)
    };
    fixture.configure("address-pools:\n- name: [\n");
    assert_eq!(state(&fixture), (true, true));
    assert!(fixture.events[0].message.contains("line 2, column "));
    assert_eq!(fixture.events(), ["config ConfigRefused"]);
    fixture.put(&mut service("a"));
    assert_eq!(fixture.writes(), ["a: 10.0.0.0"]);
    fixture.configure(POOLS);
    assert_eq!(state(&fixture), (true, false));
    fixture.apply(Change::Config(Default::default()));
    assert_eq!(state(&fixture), (true, true));
    assert_eq!(
        fixture.logs(),
        ["configStale", "ipAllocated", "configLoaded", "configStale"]
    );
}

#[test]
fn configuration_without_addresses_in_use_waits() {
    let mut fixture = Fixture::running(POOLS);
    let (mut a, mut b) = (service("a"), service("b"));
    fixture.put(&mut a);
    fixture.put(&mut b);
    fixture.clear();
    fixture.configure("address-pools: [{name: new, protocol: layer2, addresses: [10.0.7.0/24]}]");
    assert_eq!(fixture.events(), ["config ConfigRefused"]);
    fixture.delete(&a);
    assert!(fixture.controller.stats().config_stale);
    fixture.delete(&b);
    assert!(!fixture.controller.stats().config_stale);
    fixture.put(&mut service("c"));
    assert_eq!(fixture.writes(), ["c: 10.0.7.0"]);
}

#[test]
fn follower_decides_as_the_leader_about_a_configuration() {
    let mut fixture = Fixture::running(POOLS);
    let mut a = service("a");
    fixture.put(&mut a);
    fixture.controller.set_follower(true);
    fixture.configure("address-pools: [{name: new, protocol: layer2, addresses: [10.0.7.0/24]}]");
    assert!(fixture.controller.stats().config_stale);
    fixture.delete(&a);
    assert!(!fixture.controller.stats().config_stale);
    fixture.controller.set_follower(false);
    fixture.clear();
    fixture.put(&mut service("b"));
    assert!(!fixture.controller.stats().config_stale);
    assert_eq!(fixture.writes(), ["b: 10.0.7.0"]);
}

#[test]
fn new_configuration_helps_waiting_services() {
    let mut fixture = Fixture::running("address-pools: []");
    let (mut a, mut b) = (service("a"), service("b"));
    b.annotation_pool = Some("second".to_owned());
    fixture.put(&mut a);
    fixture.put(&mut b);
    assert_eq!(
        fixture.events(),
        ["a AllocationFailed", "b AllocationFailed"]
    );
    fixture.configure(POOLS);
    fixture.settle();
    assert_eq!(fixture.writes(), ["a: 10.0.0.0", "b: 10.0.1.0"]);
}

#[test]
fn uses_the_custom_resources_when_the_config_map_is_deleted() {
    let mut fixture = Fixture::running(ONE_ADDRESS);
    let mut web = service("web");
    fixture.put(&mut web);
    assert_eq!(fixture.writes(), ["web: 10.0.0.0"]);
    fixture.clear();
    let pool = |addresses: &str| {
        json!({
            "apiVersion": "metallb.io/v1beta1",
            "kind": "IPAddressPool",
            "metadata": {"name": "a", "namespace": "metallb-system"},
            "spec": {"addresses": [addresses]},
        })
    };
    fixture.set_config(Some(ONE_ADDRESS), Some(&[pool("10.0.0.0/24")]));
    assert_eq!(fixture.events(), ["a ResourcesIgnored"]);
    // The API server has deleted the first one.
    fixture.pass(3600);
    assert_eq!(fixture.events(), ["a ResourcesIgnored"]);
    assert_eq!(fixture.controller.resource_statuses(), []);
    fixture.set_config(None, Some(&[pool("10.0.0.0/24")]));
    fixture.pass(45);
    let mut other = service("other");
    other.load_balancer_ip = "10.0.0.200".to_owned();
    fixture.put(&mut other);
    fixture.pass(3600);
    assert!(!fixture.events().contains(&"a ResourcesIgnored".to_owned()));
    assert_eq!(fixture.writes(), ["other: 10.0.0.200"]);
    let usage = PoolUsage {
        name: "a".to_owned(),
        v4: Usage {
            capacity: 256,
            in_use: 2,
        },
        v6: Usage::default(),
        services: 2,
    };
    assert_eq!(
        fixture.controller.resource_statuses(),
        [
            ResourceStatus::Configuration(None),
            ResourceStatus::Pool(usage)
        ]
    );
}

#[test]
fn reports_an_invalid_resource_on_the_resource() {
    let mut fixture = Fixture::default();
    let resource = |kind: &str, spec: Value| {
        json!({
            "apiVersion": "metallb.io/v1beta1",
            "kind": kind,
            "metadata": {"name": "one", "namespace": "metallb-system", "uid": format!("uid of {kind}")},
            "spec": spec,
        })
    };
    let resources = [
        resource("IPAddressPool", json!({"addresses": ["10.0.0.0/24"]})),
        resource("BGPAdvertisement", json!({"communities": ["none"]})),
    ];
    fixture.set_config(None, Some(&resources));
    let [event] = &fixture.events[..] else {
        panic!("{:?}", fixture.events);
    };
    assert_eq!(event.about.kind, "BGPAdvertisement");
    assert_eq!(&*event.about.uid, "uid of BGPAdvertisement");
    assert_eq!(event.reason, "ConfigRefused");
}
