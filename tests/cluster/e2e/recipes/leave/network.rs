//! Switches to MetalLB 0.16 after which only the network shows whether an IP replies, and the way back. These tests need two nodes.

use std::fs;

use serde_json::json;

use super::client::{Client, Outcome, SHELLS, Verdict};
use super::guides::{LEAVE, RETURN, commands};
use super::operator::Operator;
use crate::namespace::ip;
use crate::routers::{NODES, ROUTER, Router};
use crate::{LATER, addresses, apply, apply_file, apply_resources, curl, kubectl, lab, wait_for};

const LAN: [&str; 2] = ["default/nginx 172.30.0.128", "default/nginx fd30::1000"];
const ROUTED: &str = "default/other 198.51.100.1";

/// This IP is in the subnet of [`SecondLink`].
pub(super) const SECOND_IP: &str = "172.31.0.128";
pub(super) const SECOND: &str = "default/other 172.31.0.128";

pub(super) const OWN_LIST: &str = "announcedInterfacesToExclude: [^mine$]";
pub(super) const NO_LIST: &str = "announcedInterfacesToExclude: []";

/// Connects the client to an interface of node 2, without the LAN's bridge, on which `eth0` would reply too.
pub(super) struct SecondLink;

impl SecondLink {
    const MAC: &str = "02:00:00:00:02:01";

    pub(super) fn add(interface: &str) -> Self {
        let mac = Self::MAC;
        ip(&format!(
            "-n labclient link add eth1 type veth peer {interface} address {mac} netns labn2"
        ));
        ip("-n labclient address add 172.31.0.200/24 dev eth1");
        ip("-n labclient link set eth1 up");
        ip(&format!(
            "-n labn2 address add 172.31.0.12/24 dev {interface}"
        ));
        ip(&format!("-n labn2 link set {interface} up"));
        Self
    }

    /// Gives the client the cache entry of a recent connection, with which the Service works although no speaker replies.
    fn warm_cache() {
        let mac = Self::MAC;
        ip(&format!(
            "-n labclient neigh replace {SECOND_IP} dev eth1 lladdr {mac} nud reachable"
        ));
        assert!(curl(SECOND_IP).is_some());
    }
}

impl Drop for SecondLink {
    fn drop(&mut self) {
        let _ = lab::try_run("ip", &["-n", "labclient", "link", "del", "eth1"]);
    }
}

pub(super) fn resource(kind: &str, name: &str, spec: &str) {
    let version = if kind == "BGPPeer" { 2 } else { 1 };
    apply_resources(&format!(
        "{{apiVersion: metallb.io/v1beta{version}, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}"
    ));
}

pub(super) fn add_second_pool() {
    let addresses = format!("addresses: [{SECOND_IP}/32], autoAssign: false");
    resource("IPAddressPool", "other", &addresses);
    let spec =
        "ipAddressPools: [other], nodeSelectors: [{matchLabels: {kubernetes.io/hostname: node-2}}]";
    resource("L2Advertisement", "other", spec);
}

/// Returns the list in the ConfigMap `metallb-excludel2`, or nothing.
pub(super) fn excluded_interfaces() -> String {
    let object = ["-n", "metallb-system", "configmap/metallb-excludel2"];
    let list = r"jsonpath={.data.excludel2\.yaml}";
    kubectl(&[&["get", "--ignore-not-found", "-o", list], &object[..]].concat())
}

/// Runs the block on each client, after `prepare`.
fn assert_outcome(clients: &[Client], prepare: fn(), expected: &Outcome) {
    for client in clients {
        prepare();
        assert_eq!(&client.check(), expected);
    }
}

impl Operator {
    /// Adds a dual-stack Service on the LAN, and one in the pool `other`. Then runs step 1, and returns a client for each shell.
    pub(super) fn serve_and_prepare(&mut self) -> [Client; 2] {
        let lan = "addresses: [172.30.0.128/32, 'fd30::1000/128']";
        resource("IPAddressPool", "lan", lan);
        resource("L2Advertisement", "lan", "ipAddressPools: [lan]");
        apply_file("manifests/tutorial-2.yaml");
        kubectl(&["delete", "service/nginx"]);
        for (name, pool, families) in [
            ("nginx", "lan", "RequireDualStack"),
            ("other", "other", "SingleStack"),
        ] {
            let service = json!({
                "apiVersion": "v1", "kind": "Service",
                "metadata": {"name": name, "annotations": {"metallb.io/address-pool": pool}},
                "spec": {
                    "type": "LoadBalancer", "ipFamilyPolicy": families,
                    "selector": {"app": "nginx"}, "ports": [{"port": 80}],
                },
            });
            apply(&service.to_string());
        }
        wait_for("the LAN's Service replies", LATER, || curl("172.30.0.128"));
        self.paste("ferrolb status --wait").unwrap();
        self.addresses = addresses();
        self.step("1. Prepare").unwrap();
        let announced = fs::read_to_string(self.dist().join("announced.txt")).unwrap();
        SHELLS.map(|shell| Client::new("labclient", shell, &announced))
    }

    /// MetalLB reports each IP as announced.
    pub(super) fn switch_with_exit_code_0(&self) {
        let output = self.step(self.switch_heading()).unwrap();
        let last_line = output.lines().last().unwrap();
        assert!(last_line.starts_with("Not known"), "{output}");
        assert!(last_line.contains("ARP and NDP"), "{output}");
    }

    /// Gives FerroLB a ConfigMap `metallb-excludel2` that does not exclude `virbr1`.
    fn use_own_list(&self) {
        let create = format!(
            "kubectl create -n metallb-system configmap metallb-excludel2 --from-literal=excludel2.yaml='{OWN_LIST}'"
        );
        self.paste(&create).unwrap();
    }
}

#[test]
#[ignore = "needs the lab with two nodes, FRR, zsh and METALLB_LATER: tests/run recipes leave"]
fn healthy_switch_passes_with_both_families_and_bgp() {
    let mut operator = Operator::start_with_custom_resources(None);
    let router = Router::start();
    let routed = "addresses: [198.51.100.1/32], autoAssign: false";
    resource("IPAddressPool", "other", routed);
    resource("BGPAdvertisement", "other", "ipAddressPools: [other]");
    let peer = format!("myASN: 64512, peerASN: 64513, peerAddress: {ROUTER}");
    resource("BGPPeer", "router", &peer);
    let clients = operator.serve_and_prepare();
    let assert_healthy = |verdict| {
        router.wait_for_next_hops("198.51.100.1", LATER, &NODES[..2]);
        let expected = Outcome::new(verdict, [&LAN, &[ROUTED], &[]]);
        assert_outcome(&clients, || (), &expected);
    };
    assert_healthy(Verdict::Saved);
    operator.switch_with_exit_code_0();
    assert_healthy(Verdict::Passed);
}

fn excluded_interface_fails_until_the_way_back(helm: Option<String>, has_own_list: bool) {
    let _link = SecondLink::add("virbr1");
    let mut operator = Operator::start_with_custom_resources(helm);
    if has_own_list {
        operator.use_own_list();
    }
    let list = if has_own_list { OWN_LIST } else { NO_LIST };
    add_second_pool();
    let clients = operator.serve_and_prepare();
    let healthy = |verdict| Outcome::new(verdict, [&[LAN[0], LAN[1], SECOND], &[], &[]]);
    assert_outcome(&clients, || (), &healthy(Verdict::Saved));

    operator.switch_with_exit_code_0();
    let silent = Outcome::new(Verdict::Failed, [&LAN, &[], &[SECOND]]);
    assert_outcome(&clients, SecondLink::warm_cache, &silent);

    // A repeated step 1 must not save MetalLB's list.
    operator.step("1. Prepare").unwrap();
    for _ in 0..2 {
        operator.step("Going back").unwrap();
    }
    if operator.helm.is_some() {
        let [switch, _] = operator.prepare_switch_with_helm();
        operator.paste(&switch).unwrap();
    } else {
        for heading in ["Check", "With manifests"] {
            operator.paste(&commands(RETURN, heading)).unwrap();
        }
    }
    assert_outcome(&clients, || (), &healthy(Verdict::Passed));
    assert_eq!(excluded_interfaces(), list);

    // Without the file of step 1, the former state is unknown.
    operator.forget_the_saved_list();
    operator.step("Going back").unwrap_err();
    assert_eq!(excluded_interfaces(), list);
}

#[test]
#[ignore = "needs the lab with two nodes, zsh and METALLB_LATER: tests/run recipes leave"]
fn way_back_with_manifests_empties_the_list_of_metallb() {
    excluded_interface_fails_until_the_way_back(None, false);
}

#[test]
#[ignore = "needs the lab with two nodes, zsh and METALLB_LATER: tests/run recipes leave"]
fn way_back_with_manifests_restores_the_own_list() {
    excluded_interface_fails_until_the_way_back(None, true);
}

#[test]
#[ignore = "needs the lab with two nodes, Helm, zsh and METALLB_LATER: tests/run recipes leave"]
fn way_back_with_helm_empties_the_list_of_metallb() {
    excluded_interface_fails_until_the_way_back(Some(String::new()), false);
}

#[test]
#[ignore = "needs the lab with two nodes, Helm, zsh and METALLB_LATER: tests/run recipes leave"]
fn way_back_with_helm_restores_the_own_list() {
    excluded_interface_fails_until_the_way_back(Some(String::new()), true);
}

/// Keeps pods without a toleration off node 2.
struct Taint;

impl Taint {
    fn add() -> Self {
        kubectl(&["taint", "--overwrite", "node", "node-2", "edge:NoSchedule"]);
        Self
    }
}

impl Drop for Taint {
    fn drop(&mut self) {
        let _ = lab::try_run("kubectl", &["taint", "node", "node-2", "edge-"]);
    }
}

#[test]
#[ignore = "needs the lab with two nodes, zsh and METALLB_LATER: tests/run recipes leave"]
fn way_back_goes_on_after_status_stops_for_a_lost_toleration() {
    let _link = SecondLink::add("eth1");
    let mut operator = Operator::start_with_custom_resources(None);
    let tolerate = r"sed -i 's/^      tolerations:$/&\n      - {key: edge, operator: Exists}/' manifests/metallb-native.yaml
        kubectl apply -f manifests/metallb-native.yaml";
    operator.paste(tolerate).unwrap();
    let _taint = Taint::add();
    operator.wait_for_rollout();
    add_second_pool();
    let clients = operator.serve_and_prepare();
    let healthy = |verdict| Outcome::new(verdict, [&[LAN[0], LAN[1], SECOND], &[], &[]]);
    assert_outcome(&clients, || (), &healthy(Verdict::Saved));

    let impatient = commands(LEAVE, "4. Switch").replace("--wait ", "--wait=20s ");
    let output = operator.paste(&impatient).unwrap_err();
    assert!(output.contains("[no-longer-announced]"), "{output}");
    let silent = Outcome::new(Verdict::Failed, [&LAN, &[], &[SECOND]]);
    assert_outcome(&clients, || (), &silent);

    operator.step("Going back").unwrap();
    let status = operator.paste(&commands(RETURN, "Check")).unwrap_err();
    let preflight = operator.paste("ferrolb preflight");
    let preflight = preflight.unwrap_or_else(|output| output);
    for error in preflight.lines().filter(|line| line.starts_with("error")) {
        assert!(status.contains(error), "{error}");
    }
    operator.paste(&commands(RETURN, "With manifests")).unwrap();
    assert_outcome(&clients, || (), &healthy(Verdict::Passed));
}
