//! What the controller guarantees in any order of events.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ferrolb_core::view::{Change, ObjectKey, Port, Service};
use proptest::prelude::*;

use crate::model::Model;

/// Small pools, so that they are exhausted. The third has fewer addresses, and the last two are invalid.
const CONFIGS: &[&str] = &[
    "address-pools:\n- name: default\n  protocol: layer2\n  addresses: [10.0.0.0/30, 'fd00:1::/127']\n- name: small\n  protocol: layer2\n  auto-assign: false\n  addresses: [10.0.1.0/31]\n",
    "address-pools:\n- name: default\n  protocol: layer2\n  addresses: [10.0.0.0/29, 'fd00:1::/126']\n- name: tiny\n  protocol: layer2\n  auto-assign: false\n  addresses: [10.0.1.0/31]\n",
    "address-pools:\n- name: default\n  protocol: layer2\n  avoid-buggy-ips: true\n  addresses: [10.0.0.0/31]\n- name: other\n  protocol: layer2\n  addresses: [10.0.7.0/31, 'fd00:1::/126']\n",
    "",
    "address-pools:\n- name: [\n",
    "address-pools: []\nadress-pools: []\n",
];

/// Statuses that another program writes.
const INGRESS: &[&[&str]] = &[
    &[],
    &["10.0.0.1"],
    &["10.0.0.2"],
    &["fd00:1::1"],
    &["10.0.0.3", "fd00:1::1"],
    &["10.0.1.1"],
    &["10.0.9.9"],
    &["10.0.0.0", "10.0.0.1"],
    &["10.0.0.0", "10.0.0.1", "10.0.0.2"],
    &[""],
    &["no address"],
];

/// A change of the cluster.
#[derive(Debug, Clone)]
enum Action {
    Put(Spec),
    Delete(usize),
    /// Another program writes this element of `INGRESS` into the status of a slot.
    Status(usize, usize),
    Config(usize),
    Restart,
}

/// What happens between the cluster and the controller.
#[derive(Debug, Clone)]
enum Step {
    ApplyChange,
    DoWrite,
    Settle,
    /// The API server rejects the next write.
    RefuseWrite,
    /// Run until nothing is left to do, and check the state.
    Finish,
}

#[derive(Debug, Clone)]
struct Spec {
    slot: usize,
    is_load_balancer: bool,
    families: usize,
    local: bool,
    selector: bool,
    ports: Vec<u16>,
    sharing_key: &'static str,
    pool: Option<&'static str>,
    ips: Option<&'static str>,
    class: bool,
}

const SLOTS: usize = 6;

fn name(slot: usize) -> String {
    format!("default/s{slot}")
}

fn spec() -> impl Strategy<Value = Spec> {
    (
        0..SLOTS,
        prop::bool::weighted(0.85),
        0..3_usize,
        any::<bool>(),
        any::<bool>(),
        prop::sample::subsequence(vec![53_u16, 80, 443], 1..3),
        prop::sample::select(vec!["", "", "k1", "k1", "k2"]),
        prop::sample::select(vec![
            None,
            None,
            None,
            Some("default"),
            Some("small"),
            Some("nowhere"),
        ]),
        prop::sample::select(vec![
            None,
            None,
            None,
            Some("10.0.0.1"),
            Some("10.0.0.2"),
            Some("fd00:1::1"),
            Some("10.0.0.3, fd00:1::"),
            Some("10.0.0.1,10.0.0.2"),
            Some("10.0.9.9"),
            Some("x,y"),
        ]),
        prop::bool::weighted(0.1),
    )
        .prop_map(
            |(
                slot,
                is_load_balancer,
                families,
                local,
                selector,
                ports,
                sharing_key,
                pool,
                ips,
                class,
            )| Spec {
                slot,
                is_load_balancer,
                families,
                local,
                selector,
                ports,
                sharing_key,
                pool,
                ips,
                class,
            },
        )
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        8 => spec().prop_map(Action::Put),
        3 => (0..SLOTS).prop_map(Action::Delete),
        3 => (0..SLOTS, 0..INGRESS.len()).prop_map(|(slot, ingress)| Action::Status(slot, ingress)),
        2 => (0..CONFIGS.len()).prop_map(Action::Config),
        1 => Just(Action::Restart),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => Just(Step::ApplyChange),
        4 => Just(Step::DoWrite),
        2 => Just(Step::Settle),
        1 => Just(Step::RefuseWrite),
        1 => Just(Step::Finish),
    ]
}

fn cluster() -> Model {
    let mut model = Model::new();
    model.configure(CONFIGS[0]);
    model.settle();
    model
}

fn act(model: &mut Model, action: &Action) {
    match action {
        Action::Put(spec) => {
            let service = service(model, spec);
            model.put(service);
        }
        Action::Delete(slot) => model.delete(&name(*slot)),
        Action::Status(slot, ingress) => {
            if let Some(old) = model.services.get(&name(*slot)) {
                let mut changed = old.clone();
                changed.ingress = INGRESS[*ingress].iter().map(ToString::to_string).collect();
                model.put(changed);
            }
        }
        Action::Config(config) => model.configure(CONFIGS[*config]),
        Action::Restart => model.restart(),
    }
}

fn service(model: &Model, spec: &Spec) -> Service {
    let old = model.services.get(&name(spec.slot));
    let cluster_ips = match old {
        Some(old) => old.cluster_ips.clone(),
        None => match spec.families {
            0 => vec!["10.96.0.1".to_owned()],
            1 => vec!["fd00:96::1".to_owned()],
            _ => vec!["fd00:96::1".to_owned(), "10.96.0.1".to_owned()],
        },
    };
    let mut selector = BTreeMap::new();
    selector.insert(
        "app".to_owned(),
        if spec.selector { "a" } else { "b" }.to_owned(),
    );
    Service {
        key: ObjectKey::new("default", &format!("s{}", spec.slot)),
        is_load_balancer: spec.is_load_balancer,
        load_balancer_class: spec.class.then(|| "example.org/other".to_owned()),
        cluster_ips,
        local_traffic_policy: spec.local,
        selector,
        ports: spec
            .ports
            .iter()
            .map(|port| Port {
                protocol: "TCP".into(),
                port: *port,
            })
            .collect(),
        annotation_pool: spec.pool.map(str::to_owned),
        annotation_ips: spec.ips.map(str::to_owned),
        sharing_key: spec.sharing_key.to_owned(),
        ingress: old.map(|old| old.ingress.clone()).unwrap_or_default(),
        ..Service::default()
    }
}

fn run(model: &mut Model, step: &Step) {
    match step {
        Step::ApplyChange => {
            model.apply_change();
        }
        Step::DoWrite => {
            model.do_write();
        }
        Step::Settle => {
            model.settle_once();
        }
        Step::RefuseWrite => {
            // The controller writes nothing until the Service changes.
            if let Some(write) = model.writes.pop_front() {
                let refused = Some("forbidden".to_owned());
                model.controller.status_written(&write.key, refused);
                if let Some(service) = model.services.get(write.key.as_str()).cloned() {
                    model.put(service);
                }
            }
        }
        Step::Finish => {
            model.settle();
            check(model);
        }
    }
}

/// The addresses of a status; `None` if the controller must not change it.
fn addresses(service: &Service) -> Option<Vec<IpAddr>> {
    let texts: Vec<&String> = service
        .ingress
        .iter()
        .filter(|text| !text.is_empty())
        .collect();
    let addresses: Vec<IpAddr> = texts.iter().filter_map(|text| text.parse().ok()).collect();
    let is_mix = addresses.len() > 2
        || matches!(addresses[..], [first, second] if first.is_ipv4() == second.is_ipv4());
    (!is_mix).then_some(addresses)
}

fn may_share(one: &Service, other: &Service) -> bool {
    let backend = |service: &Service| {
        if service.local_traffic_policy {
            service.selector.clone()
        } else {
            BTreeMap::new()
        }
    };
    !one.sharing_key.is_empty()
        && one.sharing_key == other.sharing_key
        && backend(one) == backend(other)
        && one.ports.iter().all(|port| !other.ports.contains(port))
}

/// Checks the state when nothing is left to do.
fn check(model: &mut Model) {
    let stats = model.controller.stats();
    if !stats.config_loaded {
        // Started with an invalid configuration: nothing changes.
        return;
    }
    let ours: Vec<&Service> = model
        .services
        .values()
        .filter(|service| service.load_balancer_class.is_none())
        .collect();
    for service in &ours {
        if !service.is_load_balancer {
            assert!(service.ingress.is_empty(), "not cleared: {service:?}");
        }
    }
    let assigned: Vec<(&Service, Vec<IpAddr>)> = ours
        .iter()
        .filter_map(|service| Some((*service, addresses(service)?)))
        .collect();
    for (service, addresses) in &assigned {
        if addresses.is_empty() {
            continue;
        }
        let wanted: BTreeSet<bool> = service
            .cluster_ips
            .iter()
            .map(|ip| ip.contains('.'))
            .collect();
        let got: BTreeSet<bool> = addresses.iter().map(IpAddr::is_ipv4).collect();
        assert_eq!(wanted, got, "wrong families: {service:?}");
        for (other, others) in &assigned {
            let common = service.key != other.key && others.iter().any(|ip| addresses.contains(ip));
            assert!(
                !common || may_share(service, other),
                "same address: {service:?} {other:?}"
            );
        }
    }
    let all_managed = assigned.len() == ours.len() && ours.len() == model.services.len();
    if all_managed {
        let distinct: BTreeSet<IpAddr> = assigned
            .iter()
            .flat_map(|(_, addresses)| addresses)
            .copied()
            .collect();
        let in_use: i64 = stats.pools.iter().map(|pool| pool.total().in_use).sum();
        assert_eq!(
            i64::try_from(distinct.len()).unwrap(),
            in_use,
            "the allocator differs from the statuses"
        );
    }

    // The same objects again have no effect. Only the first time, a waiting Service may report a new owner of its address.
    for _ in 0..2 {
        model.events.clear();
        let services: Vec<Service> = model.services.values().cloned().collect();
        for service in services {
            model.changes.push_back(Change::Service(Box::new(service)));
        }
        while model.apply_change() {}
        while model.settle_once() {}
        assert!(
            model.writes.is_empty(),
            "unneeded writes: {:?}",
            model.writes
        );
    }
    assert!(
        model.events.is_empty(),
        "repeated Events: {:?}",
        model.events
    );

    if all_managed && !stats.config_stale {
        let before = model.services.clone();
        model.restart();
        model.settle();
        assert_eq!(
            statuses(&before),
            statuses(&model.services),
            "changed by a restart"
        );
        model.events.clear();
    }
}

fn statuses(services: &BTreeMap<String, Service>) -> BTreeMap<&str, &[String]> {
    services
        .iter()
        .map(|(name, service)| (name.as_str(), service.ingress.as_slice()))
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn keeps_its_guarantees_in_any_order_of_events(
        actions in prop::collection::vec((action(), prop::collection::vec(step(), 0..6)), 1..25),
    ) {
        let mut model = cluster();
        for (action, steps) in &actions {
            act(&mut model, action);
            for step in steps {
                run(&mut model, step);
            }
        }
        model.settle();
        check(&mut model);
    }

    #[test]
    fn address_stays_unless_its_service_or_the_configuration_changes(
        actions in prop::collection::vec(action(), 1..25),
    ) {
        let mut model = cluster();
        for action in &actions {
            let before = model.services.clone();
            let stale = model.controller.stats().config_stale;
            act(&mut model, action);
            model.settle();
            let changed = match action {
                Action::Put(spec) => Some(name(spec.slot)),
                Action::Delete(slot) | Action::Status(slot, _) => Some(name(*slot)),
                Action::Restart => None,
                Action::Config(_) => continue,
            };
            if stale {
                // Any of these may make the rejected configuration acceptable.
                continue;
            }
            for (name, service) in &before {
                if Some(name) == changed.as_ref() || service.ingress.is_empty() {
                    continue;
                }
                prop_assert_eq!(
                    &service.ingress,
                    &model.services[name].ingress,
                    "{} lost its address by {:?}",
                    name,
                    action
                );
            }
        }
    }
}
