//! The Services and pods of the comparison on Calico with IPVS. Each product has a Service for each case, so one event covers all cases.

use std::fmt;
use std::sync::OnceLock;

use serde_json::json;

use crate::acceptance::echo::{wait_for_handover, wait_for_ipvs};
use crate::acceptance::{ips_announced_by, on_node};
use crate::compare::products::{self, CONTROL_CLASS, Product};
use crate::compare::server::{ECHO_PORT, FEED_PORT, SUBSCRIPTION_PORT};
use crate::compare::workload;
use crate::{LATER, apply, get, kubectl, owner, stack, wait_for};

/// The node that wins the election for all IPs.
pub(super) const OWNER: usize = 2;
pub(super) const OTHER: usize = 1;

pub(super) struct Case {
    /// With the policy `Cluster`, the node of the only pod. `None`: the policy is `Local`, and both nodes have a pod.
    pod_node: Option<usize>,
    has_network_policy: bool,
}

pub(super) const CASES: [Case; 6] = [
    Case::new(Some(OWNER), false),
    Case::new(Some(OTHER), false),
    Case::new(None, false),
    Case::new(Some(OWNER), true),
    Case::new(Some(OTHER), true),
    Case::new(None, true),
];

const IP_COUNT: usize = CASES.len() * Product::BOTH.len();

impl Case {
    const fn new(pod_node: Option<usize>, has_network_policy: bool) -> Self {
        Self {
            pod_node,
            has_network_policy,
        }
    }

    fn apply_service(&self, product: Product, ip: &str) {
        let name = format!("case-{}", ip.replace('.', "-"));
        let mut selector = json!({"app": app(self.has_network_policy)});
        if let Some(node) = self.pod_node {
            selector["node"] = json!(node.to_string());
        }
        let spec = json!({
            "type": "LoadBalancer",
            "loadBalancerClass": (product == Product::Control).then_some(CONTROL_CLASS),
            "loadBalancerIP": ip,
            // Node ports would double the time of kube-proxy's syncs.
            "allocateLoadBalancerNodePorts": false,
            "externalTrafficPolicy": if self.pod_node.is_some() { "Cluster" } else { "Local" },
            "selector": selector,
            "ports": [{"name": "echo", "port": ECHO_PORT}, {"name": "subscription", "port": SUBSCRIPTION_PORT}],
        });
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
        apply(&service.to_string());
        if product == Product::Control {
            products::assign_ip(&name, ip);
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.pod_node {
            Some(node) => write!(formatter, "Cluster, pod on node-{node}")?,
            None => write!(formatter, "Local, pods on both nodes")?,
        }
        if self.has_network_policy {
            write!(formatter, ", NetworkPolicy")?;
        }
        Ok(())
    }
}

fn app(has_network_policy: bool) -> &'static str {
    if has_network_policy {
        "guarded"
    } else {
        "open"
    }
}

/// With the policy `Cluster`, a pod sees the IP of a node, or that of a node's tunnel, which is in the pods' subnet.
fn start_pods() {
    workload::load_image();
    apply(&format!(
        "apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{name: guarded}}
spec:
  podSelector: {{matchLabels: {{app: guarded}}}}
  policyTypes: [Ingress, Egress]
  ingress:
  - from: [{{ipBlock: {{cidr: 172.30.0.0/24}}}}, {{ipBlock: {{cidr: 10.244.0.0/16}}}}]
    ports: [{{port: {ECHO_PORT}}}, {{port: {SUBSCRIPTION_PORT}}}]
"
    ));
    for app in [false, true].map(app) {
        for node in stack::nodes() {
            apply(&format!(
                "apiVersion: v1
kind: Pod
metadata: {{name: {app}-{node}, labels: {{app: {app}, node: '{node}'}}}}
spec: {{nodeName: node-{node}, containers: [{{name: server, image: '{}'}}]}}
",
                workload::IMAGE
            ));
        }
    }
    let ready = ["wait", "pods", "--for=condition=Ready", "--timeout=300s"];
    kubectl(&[&ready[..], &["-l", "app in (open, guarded)"]].concat());
}

/// Without this check, a lab that has lost its tunnel or its policies would pass.
fn assert_calico_tunnels_and_filters() {
    let pod_ip = |has_network_policy| {
        let pod = get(&["pod", &format!("{}-{OWNER}", app(has_network_policy))]);
        pod["status"]["podIP"].as_str().unwrap().to_owned()
    };
    let route = on_node(OTHER, &["ip", "route", "get", &pod_ip(false)]).unwrap();
    assert!(route.contains("dev tunl0"), "{route}");
    let connects = |has_network_policy, port: u16| {
        let script = format!(": </dev/tcp/{}/{port}", pod_ip(has_network_policy));
        on_node(OTHER, &["timeout", "10", "bash", "-c", &script]).is_ok()
    };
    wait_for("the permitted ports are reachable", LATER, || {
        (connects(false, FEED_PORT) && connects(true, ECHO_PORT)).then_some(())
    });
    assert!(!connects(true, FEED_PORT));
}

/// The load balancer IPs: for each of the [`CASES`], in the order of [`Product::BOTH`].
pub(super) struct Services([String; IP_COUNT]);

impl Services {
    /// Creates the Services for the first test, and brings all IPs to [`OWNER`] for each one.
    pub(super) fn create() -> &'static Self {
        static SERVICES: OnceLock<Services> = OnceLock::new();

        kubectl(&["annotate", "nodes", "--all", "ferrolb.io/drain-"]);
        kubectl(&["label", "nodes", "--all", "compare/no-control-"]);
        let services = SERVICES.get_or_init(Self::install);
        products::wait_until_ready();
        wait_for_handover(true);
        for ip in services.ips() {
            wait_for("the elected node replies to ARP", LATER, || {
                owner(ip).filter(|node| *node == OWNER)
            });
        }
        services
    }

    fn install() -> Self {
        let mut ips = ips_announced_by(OWNER);
        let services = Self(std::array::from_fn(|_| ips.next().unwrap()));
        let configs = [0, 1].map(|product| {
            let ips = services.0.iter().skip(product).step_by(Product::BOTH.len());
            let addresses: Vec<String> = ips.map(|ip| format!("{ip}/32")).collect();
            format!("address-pools: [{{name: lan, protocol: layer2, addresses: {addresses:?}}}]")
        });
        // See `acceptance::configure`.
        products::install_speakers(configs, "gossip: {fast-detection: false}");
        start_pods();
        assert_calico_tunnels_and_filters();
        for (case, ips) in CASES.iter().zip(services.0.chunks(Product::BOTH.len())) {
            for (product, ip) in Product::BOTH.into_iter().zip(ips) {
                case.apply_service(product, ip);
            }
        }
        for node in stack::nodes() {
            for ip in services.ips() {
                wait_for_ipvs(node, ip);
            }
        }
        services
    }

    pub(super) fn ips(&self) -> [&str; IP_COUNT] {
        self.0.each_ref().map(String::as_str)
    }
}
