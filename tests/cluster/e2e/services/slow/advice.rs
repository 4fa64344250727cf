//! Follows the advice of `ferrolb migrate verify` that could harm other Services, and watches those Services meanwhile.

use std::path::Path;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::manual::{Section, paste, run_commands};
use crate::{
    LATER, NATIVE, SOON, apply, client, delete_config_map, fresh, ingress, install_manifest,
    kubectl, lab, layer2_pool, wait_for, wait_for_rollout,
};

const VERIFY_TARGET: &str = "ferrolb migrate verify --strict --target 0.16.2 --bgp-mode native";

/// Long enough for the speakers to act on an edit, and for a client to find an IP silent.
pub(super) const SETTLED: Duration = Duration::from_secs(5);

/// A subnet that only one node and the client have.
pub(super) struct Link(usize);

impl Link {
    /// `prefix` has the first three numbers of the subnet.
    pub(super) fn new(node: usize, prefix: &str) -> Self {
        let commands = format!(
            "ip link add second{node} netns labclient type veth peer name second netns labn{node}
            ip -n labclient address add {prefix}.200/24 dev second{node}
            ip -n labclient link set second{node} up
            ip -n labn{node} address add {prefix}.1/24 dev second
            ip -n labn{node} link set second up"
        );
        run_commands(&lab::root(), &commands);
        Self(node)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        client(&["ip", "link", "delete", &format!("second{}", self.0)]);
    }
}

/// A pool, and the IP of its Service.
pub(super) struct Pool {
    pub(super) name: &'static str,
    pub(super) ip: &'static str,
    /// The only node in the pool's subnet. `None` for all nodes.
    node: Option<usize>,
}

pub(super) const LAN: Pool = Pool {
    name: "lan",
    ip: "172.30.0.144",
    node: None,
};
pub(super) const FIRST_RACK: Pool = Pool {
    name: "first",
    ip: "192.0.2.128",
    node: Some(1),
};
const SECOND_RACK: Pool = Pool {
    name: "second",
    ip: "198.51.100.128",
    node: Some(2),
};

/// In [`FIRST_RACK`], of a Service that `serviceSelectors` can exclude.
const PRIVATE_IP: &str = "192.0.2.129";

pub(super) fn resource(kind: &str, name: &str, spec: &Value) -> Value {
    let metadata =
        json!({"namespace": "metallb-system", "name": name, "labels": {"use": "layer2"}});
    json!({"apiVersion": "metallb.io/v1beta1", "kind": kind, "metadata": metadata, "spec": spec})
}

pub(super) fn service(name: &str, mut spec: Value) -> Value {
    spec["type"] = json!("LoadBalancer");
    spec["selector"] = json!({"app": "nginx"});
    spec["ports"] = json!([{"port": 80}]);
    let metadata = json!({"name": name, "labels": {"name": name}});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
}

/// Whether a client with an empty neighbour cache gets the page.
pub(super) fn is_served(ip: &str) -> bool {
    let script = format!("ip neighbour flush to {ip} && curl -sfm 5 http://{ip}/");
    client(&["sh", "-c", &script]).is_some()
}

/// Installs FerroLB with these pools, a Service for each, and one L2Advertisement. The only pod runs on node 2.
pub(super) fn install_pools(pools: &[Pool], advertisement: &Value) {
    fresh();
    install_manifest(NATIVE);
    kubectl(&["delete", "service", "nginx"]);
    let on_node_2 = json!({"spec": {"template": {"spec": {"nodeName": "node-2"}}}});
    kubectl(&["patch", "deployment", "nginx", "-p", &on_node_2.to_string()]);
    kubectl(&["rollout", "status", "deployment/nginx", "--timeout=120s"]);
    delete_config_map();
    apply(&advertisement.to_string());
    for Pool { name, ip, node } in pools {
        let addresses = json!({"addresses": [format!("{ip}/28")]});
        apply(&resource("IPAddressPool", name, &addresses).to_string());
        // Only node 2 can announce a Local Service, so a selector for node 1 takes it down.
        let policy = if node.is_some() { "Cluster" } else { "Local" };
        let spec = json!({"loadBalancerIP": ip, "externalTrafficPolicy": policy});
        apply(&service(name, spec).to_string());
    }
    apply(&service("private", json!({"loadBalancerIP": PRIVATE_IP})).to_string());
    for pool in pools {
        wait_for(pool.ip, LATER, || is_served(pool.ip).then_some(()));
    }
}

/// Takes the steps of the manual for each pool that only one node can serve.
fn follow_recipe(folder: &Path, pools: &[Pool], mut original: Value) {
    let blocks = Section::of("docs/migration.md", "Select the nodes of one pool").blocks("sh");
    let [apply_copy, apply_original, delete_original] = &blocks[..] else {
        panic!("{blocks:?}");
    };
    let run = |block: &str, file: &str, object: &Value| {
        std::fs::write(folder.join(file), object.to_string()).unwrap();
        paste(folder, block).unwrap();
        thread::sleep(SETTLED);
    };
    let mut remaining: Vec<&str> = pools.iter().map(|pool| pool.name).collect();
    for pool in pools {
        let Some(node) = pool.node else { continue };
        let mut copy = original.clone();
        copy["metadata"]["name"] = json!(pool.name);
        set_pools(&mut copy, &[pool.name]);
        copy["spec"]["nodeSelectors"] =
            json!([{"matchLabels": {"kubernetes.io/hostname": format!("node-{node}")}}]);
        run(apply_copy, "copy.yaml", &copy);

        remaining.retain(|name| *name != pool.name);
        if remaining.is_empty() {
            run(delete_original, "original.yaml", &original);
        } else {
            set_pools(&mut original, &remaining);
            run(apply_original, "original.yaml", &original);
        }
    }
}

fn set_pools(advertisement: &mut Value, pools: &[&str]) {
    let spec = advertisement["spec"].as_object_mut().unwrap();
    spec.remove("ipAddressPoolSelectors");
    spec.insert("ipAddressPools".to_owned(), json!(pools));
}

/// `spec` is that of the only L2Advertisement, which has both pools.
fn recipe_keeps_every_ip(pools: &[Pool; 2], spec: &Value) {
    let _links: Vec<Link> = pools
        .iter()
        .filter_map(|pool| Some(Link::new(pool.node?, pool.ip.rsplit_once('.')?.0)))
        .collect();
    let original = resource("L2Advertisement", "all", spec);
    install_pools(pools, &original);
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let advice = wait_for("verify names the subnets", SOON, || {
        let output = paste(folder, VERIFY_TARGET).err();
        output.filter(|output| output.contains("[node-subnets]"))
    });
    assert!(advice.contains("#select-the-nodes-of-one-pool"), "{advice}");

    let assert_served = || {
        for pool in pools {
            assert!(is_served(pool.ip), "{} is down", pool.ip);
        }
    };
    thread::scope(|scope| {
        let operator = scope.spawn(|| follow_recipe(folder, pools, original));
        while !operator.is_finished() {
            assert_served();
            thread::sleep(Duration::from_millis(100));
        }
    });
    paste(folder, VERIFY_TARGET).unwrap();
    assert_served();
    assert_eq!(is_served(PRIVATE_IP), spec["serviceSelectors"].is_null());
    kubectl(&["delete", "deployment", "nginx"]);
}

#[test]
#[ignore = "needs the lab: tests/run slow"]
fn node_selectors_for_a_dmz_keep_the_local_service_of_another_pool() {
    recipe_keeps_every_ip(&[LAN, FIRST_RACK], &json!({}));
}

#[test]
#[ignore = "needs the lab: tests/run slow"]
fn node_selectors_for_two_racks_keep_the_ips_of_both() {
    recipe_keeps_every_ip(&[FIRST_RACK, SECOND_RACK], &json!({}));
}

#[test]
#[ignore = "needs the lab: tests/run slow"]
fn copy_of_an_advertisement_with_selectors_exposes_no_service() {
    let not_private = json!({"key": "name", "operator": "NotIn", "values": ["private"]});
    let spec = json!({
        "ipAddressPools": ["lan"],
        "ipAddressPoolSelectors": [{"matchLabels": {"use": "layer2"}}],
        "serviceSelectors": [{"matchExpressions": [not_private]}],
        "interfaces": ["eth0", "second"],
    });
    recipe_keeps_every_ip(&[LAN, FIRST_RACK], &spec);
}

#[test]
#[ignore = "needs the lab: tests/run slow"]
fn recreated_service_gets_its_ip_back_although_others_are_pending() {
    const IP: &str = "172.30.0.129";
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    fresh();
    install_manifest(NATIVE);
    apply(&layer2_pool("172.30.0.128/31"));
    run_commands(
        folder,
        r#"for workload in deployment/controller daemonset/speaker; do
          kubectl patch -n metallb-system $workload --type=json -p '[
            {"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": "--lb-class=example.com/lb"},
            {"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": "--watch-services-without-class"}]'
        done
        ferrolb migrate convert | kubectl apply -f -"#,
    );
    wait_for_rollout();
    delete_config_map();
    wait_for("the custom resources are active", LATER, || {
        paste(
            folder,
            "ferrolb status | grep '^configuration *custom resources'",
        )
        .ok()
    });
    let has_ip = |name: &str| ingress("default", name) == [IP];
    apply(&service("vpn", json!({"loadBalancerClass": "example.com/lb"})).to_string());
    wait_for("the pool is full", SOON, || has_ip("vpn").then_some(()));
    let mut rival = service("rival", json!({}));
    rival["metadata"]["annotations"] = json!({"metallb.io/loadBalancerIPs": IP});
    apply(&rival.to_string());
    apply(&service("late", json!({})).to_string());

    let advice = paste(folder, VERIFY_TARGET).unwrap_err();
    for command in advice
        .lines()
        .filter(|line| line.starts_with("    kubectl"))
    {
        paste(folder, command).unwrap();
    }
    kubectl(&["delete", "service", "vpn"]);
    thread::sleep(SETTLED);
    apply(&service("vpn", json!({"loadBalancerIP": IP})).to_string());
    wait_for("the Service has its IP", SOON, || {
        has_ip("vpn").then_some(())
    });
    install_manifest(NATIVE);

    run_commands(
        folder,
        r#"kubectl get services late rival -o json |
            jq '.items[].metadata.annotations |= map_values(ltrimstr("on-hold:") | select(. != ""))' | kubectl replace -f -"#,
    );
    paste(folder, VERIFY_TARGET).unwrap();
    assert!(has_ip("vpn"));
    // The hold has ended, so a free IP goes to a pending Service again.
    kubectl(&["delete", "service", "nginx"]);
    wait_for("the pending Service gets an IP", SOON, || {
        (ingress("default", "late") == [crate::ADDRESS]).then_some(())
    });
}
