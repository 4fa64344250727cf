//! The controller's side of conflict detection, with the test in the role of the prober.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ferrolb_protocols::layer2::MacAddr;
use ipnet::IpNet;

use super::*;
use crate::ip_conflicts::{Records, Registration, Reply};
use crate::view::Node;

const MAC: MacAddr = MacAddr(2, 0, 0, 0, 0, 1);
const V4: &str = "10.0.0.0/16";
const V6: &str = "fd00:1::/64";

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn requesting(name: &str, ip: &str) -> Service {
    Service {
        load_balancer_ip: ip.to_owned(),
        ..service(name)
    }
}

struct Probing {
    fixture: Fixture,
    records: Records,
}

impl Probing {
    fn new(config: &str) -> Self {
        let mut fixture = Fixture::running(config);
        fixture.controller = std::mem::take(&mut fixture.controller).with_probes(None);
        let probers = [V4, V6].map(|subnet| (subnet.parse().unwrap(), Registration::default()));
        let records = Records {
            probers: probers.into(),
            ..Records::default()
        };
        let mut probing = Self { fixture, records };
        probing.exchange();
        probing
    }

    /// Shows the controller the ConfigMap, and stores what it wants there.
    fn exchange(&mut self) {
        for _ in 0..2 {
            let records = Some(Box::new(self.records.clone()));
            self.fixture.apply(Change::IpConflicts(records));
            self.fixture.settle();
            let (now, id) = (self.fixture.now(), self.records.request.id + 1);
            let update = self.fixture.controller.poll_probes(now, || id);
            self.fixture.take_effects();
            for (ip, entry) in update.taken {
                match entry {
                    Some(reply) => self.records.taken.insert(ip, reply),
                    None => self.records.taken.remove(&ip),
                };
            }
            let probers = &mut self.records.probers;
            probers.retain(|subnet, _| !update.probers.contains_key(subnet));
            if let Some(request) = update.request {
                self.records.request = request;
            }
        }
    }

    fn create(&mut self, services: impl IntoIterator<Item = Service>) {
        for service in services {
            self.fixture.apply(Change::Service(Box::new(service)));
        }
        self.exchange();
    }

    fn report(&mut self, subnet: &str, replies: &[(&str, Reply)]) {
        let subnet: IpNet = subnet.parse().unwrap();
        let prober = self.records.probers.entry(subnet).or_default();
        prober.request = Some(self.records.request.id);
        prober.replies = replies
            .iter()
            .map(|(text, reply)| (ip(text), *reply))
            .collect();
        self.exchange();
    }

    fn add_node(&mut self, name: &str, address: &str) {
        self.fixture.apply(Change::Node(Node {
            name: name.into(),
            addresses: vec![ip(address)],
            ..Node::default()
        }));
    }

    fn problems(&self) -> Vec<String> {
        let problems = self.fixture.controller.problems();
        problems.map(|problem| problem.reason.to_string()).collect()
    }
}

#[test]
fn both_families_go_into_one_write_whatever_the_order_of_the_reports() {
    for [first, second] in [[V4, V6], [V6, V4]] {
        let mut probing = Probing::new(POOLS);
        let dual = Service {
            cluster_ips: vec!["10.96.0.1".to_owned(), "fd00:96::1".to_owned()],
            ..service("a")
        };
        probing.create([dual, service("b")]);
        probing.report(first, &[]);
        let early = probing.fixture.writes();
        assert!(
            early.iter().all(|write| write.starts_with("b:")),
            "{early:?}"
        );
        probing.report(second, &[]);
        let all = BTreeSet::from_iter([early, probing.fixture.writes()].concat());
        assert_eq!(Vec::from_iter(all), ["a: 10.0.0.0 fd00:1::", "b: 10.0.0.1"]);
        assert_eq!(probing.fixture.events().len(), 2);
    }
}

#[test]
fn warning_about_a_replaced_ip_waits_for_the_probe_of_the_new_one() {
    let mut probing = Probing::new(POOLS);
    probing.create([Service {
        annotation_pool: Some("second".to_owned()),
        ..with_status("web", &["10.0.0.0"])
    }]);
    assert_eq!(probing.fixture.events(), NONE);
    probing.report(V4, &[]);
    assert_eq!(probing.fixture.writes(), ["web: 10.0.1.0"]);
    assert_eq!(
        probing.fixture.events(),
        ["web IPChanged", "web IPAllocated"]
    );
}

#[test]
fn only_an_ip_of_ours_in_the_status_blocks_a_configuration_during_a_probe() {
    for (status, is_blocked) in [
        (&[][..], false),
        (&["198.51.100.1"], false),
        (&["10.0.0.0"], true),
    ] {
        let mut probing = Probing::new(POOLS);
        probing.create([Service {
            annotation_pool: Some("second".to_owned()),
            ..with_status("web", status)
        }]);
        probing
            .fixture
            .configure(&POOLS.replace("10.0.0.0", "10.0.7.0"));
        probing.exchange();
        assert_eq!(
            probing.fixture.controller.stats().config_stale,
            is_blocked,
            "{status:?}"
        );
        probing.report(V4, &[]);
        assert_eq!(probing.fixture.writes(), ["web: 10.0.1.0"]);
        assert!(!probing.fixture.controller.stats().config_stale);
    }
}

#[test]
fn reserved_second_family_moves_to_a_new_range_and_the_first_ip_stays() {
    let mut probing = Probing::new(POOLS);
    probing.create([Service {
        cluster_ips: vec!["10.96.0.1".to_owned(), "fd00:96::1".to_owned()],
        ..with_status("web", &["10.0.0.1"])
    }]);
    probing
        .fixture
        .configure(&POOLS.replace("fd00:1::", "fd00:1::70"));
    probing.exchange();
    // The first report is about the cancelled reservation.
    probing.report(V6, &[]);
    probing.report(V6, &[]);
    assert_eq!(probing.fixture.writes(), ["web: 10.0.0.1 fd00:1::70"]);
}

#[test]
fn reservation_stays_when_a_lower_ip_becomes_free() {
    let mut probing = Probing::new(POOLS);
    let old = with_status("old", &["10.0.0.0"]);
    probing.create([old.clone(), service("new")]);
    probing.fixture.delete(&old);
    probing.report(V4, &[]);
    assert_eq!(probing.fixture.writes(), ["new: 10.0.0.1"]);
}

#[test]
fn request_beats_a_reservation() {
    let mut probing = Probing::new(POOLS);
    probing.create([service("any")]);
    probing.create([requesting("fixed", "10.0.0.0")]);
    probing.report(V4, &[]);
    probing.report(V4, &[]);
    assert_eq!(
        probing.fixture.writes(),
        ["fixed: 10.0.0.0", "any: 10.0.0.1"]
    );
}

#[test]
fn device_and_vip_are_skipped_stored_and_not_assigned_on_request() {
    for (reply, owner) in [
        (Reply::Device(MAC), "02:00:00:00:00:01"),
        (Reply::Vip(MAC), "ferrolb vip"),
    ] {
        let mut probing = Probing::new(POOLS);
        probing.create([service("any")]);
        probing.report(V4, &[("10.0.0.0", reply)]);
        probing.report(V4, &[]);
        probing.create([requesting("fixed", "10.0.0.0")]);
        assert_eq!(probing.fixture.writes(), ["any: 10.0.0.1"]);
        assert_eq!(probing.records.taken, [(ip("10.0.0.0"), reply)].into());
        assert!(probing.problems()[0].contains(owner));

        probing.report(V4, &[("10.0.0.0", reply)]);
        probing.records.taken.clear();
        probing.exchange();
        probing.report(V4, &[]);
        assert_eq!(probing.fixture.writes(), ["fixed: 10.0.0.0"]);
    }
}

#[test]
fn ip_for_which_a_node_replies_is_assigned_on_request_or_last() {
    let node = [("10.0.0.0", Reply::Node(MAC))];
    let mut probing = Probing::new(POOLS);
    probing.create([requesting("fixed", "10.0.0.0")]);
    probing.report(V4, &node);
    assert_eq!(probing.fixture.writes(), ["fixed: 10.0.0.0"]);

    let mut probing = Probing::new(POOLS);
    probing.create([service("a")]);
    probing.report(V4, &node);
    probing.create(["b", "c", "d"].map(service));
    probing.report(V4, &[]);
    probing.report(V4, &[]);
    let mut writes = probing.fixture.writes();
    writes.sort();
    assert_eq!(
        writes,
        ["a: 10.0.0.1", "b: 10.0.1.0", "c: 10.0.1.1", "d: 10.0.0.0"]
    );
    assert_eq!(probing.records.taken, [].into());
}

/// A speaker that restarts probes the IPs of the last request again, and the announcing node replies.
#[test]
fn reply_of_the_announcing_node_does_not_outlast_the_service() {
    let mut probing = Probing::new(POOLS);
    probing.create([service("first")]);
    probing.report(V4, &[]);
    assert_eq!(probing.fixture.writes(), ["first: 10.0.0.0"]);
    probing.create([with_status("first", &["10.0.0.0"])]);
    probing.report(V4, &[("10.0.0.0", Reply::Node(MAC))]);
    probing.fixture.pass(2);

    probing.fixture.delete(&service("first"));
    probing.create([service("second")]);
    probing.report(V4, &[]);
    assert_eq!(probing.fixture.writes(), ["second: 10.0.0.0"]);
}

#[test]
fn infrastructure_is_assigned_without_a_probe_but_only_on_request() {
    let config = "peers: [{my-asn: 1, peer-asn: 2, peer-address: 10.0.0.2}]
address-pools: [{name: lan, protocol: layer2, addresses: [10.0.0.0/29]}]";
    let mut probing = Probing::new(config);
    probing.add_node("a", "10.0.0.0");
    probing
        .fixture
        .apply(Change::ApiServers([ip("10.0.0.1")].into()));
    probing
        .fixture
        .apply(Change::ControlPlaneEndpoint([ip("10.0.0.3")].into()));
    probing.create([service("any")]);
    probing.report(V4, &[]);
    assert_eq!(probing.fixture.writes(), ["any: 10.0.0.4"]);
    for last in 0..3 {
        probing.create([requesting(&format!("s{last}"), &format!("10.0.0.{last}"))]);
        assert_eq!(
            probing.fixture.writes(),
            [format!("s{last}: 10.0.0.{last}")]
        );
    }
}

#[test]
fn control_plane_endpoint_is_assigned_on_request_unless_it_is_the_vip() {
    // The second pool uses only BGP.
    for endpoint in ["10.0.0.0", "10.0.2.0"] {
        for (reply, writes) in [(Reply::Device(MAC), 1), (Reply::Vip(MAC), 0)] {
            let mut probing = Probing::new(POOLS);
            probing
                .fixture
                .apply(Change::ControlPlaneEndpoint([ip(endpoint)].into()));
            probing.create([requesting("fixed", endpoint)]);
            probing.report(V4, &[(endpoint, reply)]);
            assert_eq!(probing.fixture.writes().len(), writes);
        }
    }
}

#[test]
fn vip_that_a_service_had_before_does_not_go_to_the_next_one() {
    let mut probing = Probing::new(ONE_ADDRESS);
    let old = with_status("old", &["10.0.0.0"]);
    probing.create([old.clone(), service("new")]);
    probing.fixture.delete(&old);
    probing.exchange();
    probing.report(V4, &[("10.0.0.0", Reply::Vip(MAC))]);
    assert_eq!(probing.fixture.writes(), NONE);
}

#[test]
fn only_ip_of_a_pool_is_that_of_a_node() {
    for (nodes, has_ipvs, is_assigned) in [(2, false, true), (1, true, true), (2, true, false)] {
        let mut probing = Probing::new(ONE_ADDRESS);
        for node in 0..nodes {
            probing.add_node(&format!("n{node}"), &format!("10.0.0.{node}"));
        }
        probing.records.ipvs_node = has_ipvs.then(|| "n0".into());
        probing.exchange();
        probing.create([service("any")]);
        assert_eq!(!probing.fixture.writes().is_empty(), is_assigned);
        if !is_assigned {
            probing.create([requesting("fixed", "10.0.0.0")]);
            assert_eq!(probing.fixture.writes(), ["fixed: 10.0.0.0"]);
            assert!(probing.problems()[1].contains("nodes no longer reach node n0"));
        }
    }
}

#[test]
fn shared_routed_and_bgp_ips_are_not_probed() {
    let mut probing = Probing::new(POOLS);
    let sharing = |service: Service, number| Service {
        sharing_key: "key".to_owned(),
        ports: vec![port(number)],
        ..service
    };
    probing.create([
        sharing(with_status("old", &["10.0.0.0"]), 80),
        sharing(service("shared"), 81),
        requesting("bgp", "10.0.2.0"),
    ]);
    probing.records.probers.clear();
    probing.exchange();
    probing.create([service("routed")]);
    assert_eq!(
        probing.fixture.writes(),
        ["shared: 10.0.0.0", "bgp: 10.0.2.0", "routed: 10.0.0.1"]
    );
    assert_eq!(probing.records.request.ips, [].into());
}

#[test]
fn ips_are_assigned_without_a_report_and_a_late_one_changes_nothing() {
    for is_forbidden in [false, true] {
        let mut probing = Probing::new(POOLS);
        probing.create([service("a")]);
        probing.create([service("b")]);
        if is_forbidden {
            probing.fixture.apply(Change::ProbesForbidden);
        } else {
            probing.fixture.passed += Duration::from_secs(2);
            probing.exchange();
        }
        probing.report(V4, &[("10.0.0.0", Reply::Device(MAC))]);
        assert_eq!(probing.fixture.writes(), ["a: 10.0.0.0", "b: 10.0.0.1"]);
        assert_eq!(probing.records.taken, [].into());
    }
}

#[test]
fn only_the_first_services_of_a_burst_wait_for_a_probe() {
    let mut probing =
        Probing::new("address-pools: [{name: lan, protocol: layer2, addresses: [10.0.0.0/16]}]");
    probing.create((0..2000).map(|number| service(&format!("s{number}"))));
    assert_eq!(probing.fixture.writes().len(), 2000 - 80);
    for _ in 0..10 {
        probing.report(V4, &[]);
        assert_eq!(probing.fixture.writes().len(), 8);
    }
}

#[test]
fn gateway_is_skipped_while_its_subnet_has_no_prober() {
    let mut probing = Probing::new(POOLS);
    let prober = probing.records.probers.get_mut(&V4.parse().unwrap());
    prober.unwrap().gateways.insert(ip("10.0.0.0"));
    probing.exchange();
    probing.records.probers.clear();
    probing.exchange();
    probing.create([service("a")]);
    assert_eq!(probing.fixture.writes(), ["a: 10.0.0.1"]);
}

#[test]
fn skipped_probe_does_not_free_the_ip_of_a_device() {
    let mut probing = Probing::new(POOLS);
    probing.create([requesting("fixed", "10.0.0.0")]);
    probing.report(V4, &[("10.0.0.0", Reply::Device(MAC))]);
    assert_eq!(probing.records.request.watch, [ip("10.0.0.0")].into());
    for prober in probing.records.probers.values_mut() {
        prober.skipped.insert(ip("10.0.0.0"));
    }
    probing.report(V4, &[]);
    assert_eq!(probing.fixture.writes(), NONE);
}

#[test]
fn only_a_protected_owner_keeps_its_ip_while_nobody_can_probe() {
    for (reply, writes) in [
        (Reply::Device(MAC), 1),
        (Reply::Router(MAC), 0),
        (Reply::Vip(MAC), 0),
    ] {
        let mut probing = Probing::new(POOLS);
        probing.records.probers.clear();
        probing.records.taken.insert(ip("10.0.0.0"), reply);
        probing.exchange();
        probing.create([requesting("fixed", "10.0.0.0")]);
        probing.fixture.pass(50);
        assert_eq!(probing.fixture.writes(), NONE);
        probing.fixture.pass(3600);
        assert_eq!(probing.fixture.writes().len(), writes, "{reply:?}");
    }
}

#[test]
fn registration_of_a_deleted_node_costs_no_probe() {
    let mut probing = Probing::new(POOLS);
    let small: IpNet = "10.0.0.0/25".parse().unwrap();
    let departed = Registration {
        node: "departed".into(),
        ..Registration::default()
    };
    probing.records.probers.insert(small, departed);
    probing.exchange();
    probing
        .fixture
        .apply(Change::NodeDeleted("departed".into()));
    probing.create([service("any")]);
    assert!(!probing.records.probers.contains_key(&small));
    probing.report(V4, &[("10.0.0.0", Reply::Device(MAC))]);
    probing.report(V4, &[]);
    assert_eq!(probing.fixture.writes(), ["any: 10.0.0.1"]);
}

#[test]
fn setting_turns_it_off() {
    let mut probing = Probing::new(POOLS);
    probing.add_node("a", "10.0.0.0");
    probing
        .records
        .taken
        .insert(ip("10.0.0.1"), Reply::Device(MAC));
    probing.exchange();
    probing
        .fixture
        .configure_with(POOLS, "assignment: {conflict-detection: false}");
    probing.create(["a", "b"].map(service));
    assert_eq!(probing.fixture.writes(), ["a: 10.0.0.0", "b: 10.0.0.1"]);
}
