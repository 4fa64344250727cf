//! Creates problems, and asks `ferrolb explain` and the Events for their cause.

use std::sync::mpsc;
use std::time::Duration;

use serde_json::{Value, json};

use super::outages::{CONTROLLER, SPEAKER, Without};
use super::{
    ADDRESS, LATER, SOON, apply, apply_file, apply_resources, config_map, curl, delete_config_map,
    delete_services, fresh, has_event, ingress, kubectl, lab, lab_command, owner, restart_all,
    service, wait_for, wait_for_rollout,
};
use crate::lab::FERROLB;

/// The output of a command that exits with 0 or 1.
pub(crate) fn ferrolb(args: &[&str]) -> Value {
    let text = lab::try_run(FERROLB, args).unwrap_or_else(|text| text);
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// The codes of the problems, the first cause first.
fn codes(output: &Value) -> Vec<&str> {
    let problems = output["problems"].as_array().unwrap();
    problems
        .iter()
        .map(|problem| problem["code"].as_str().unwrap())
        .collect()
}

#[track_caller]
pub(crate) fn assert_explained(name: &str, code: &str) {
    wait_for(&format!("{name}: {code}"), LATER, || {
        let output = ferrolb(&["explain", name, "-o", "json"]);
        (codes(&output).first() == Some(&code)).then_some(())
    });
}

pub(crate) fn assert_status(code: &str) {
    wait_for(&format!("status: {code}"), LATER, || {
        codes(&ferrolb(&["status", "-o", "json"]))
            .contains(&code)
            .then_some(())
    });
}

pub(crate) fn assert_healthy() {
    wait_for("no problem is left", LATER, || {
        (ferrolb(&["status", "-o", "json"])["healthy"] == true).then_some(())
    });
}

/// Waits until `kubectl describe` shows an Event with this code.
#[track_caller]
pub(crate) fn assert_described(kind: &str, name: &str, code: &str) {
    wait_for(&format!("describe {name}: {code}"), LATER, || {
        let text = kubectl(&["describe", kind, name]);
        text.contains(&format!("[{code}]")).then_some(())
    });
}

/// A Service of type LoadBalancer, for the pods of the tutorial unless it has a selector.
fn with(name: &str, annotation: &str, spec: &str) -> String {
    let selector = if spec.contains("selector") {
        ""
    } else {
        "selector: {app: nginx}, "
    };
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}, annotations: {{{annotation}}}}}\n\
         spec: {{type: LoadBalancer, ports: [{{port: 80}}], {selector}{spec}}}\n---\n"
    )
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn each_problem_of_a_service_is_explained() {
    fresh();
    apply(&config_map(
        "address-pools:\n- {name: lan, protocol: layer2, addresses: [172.30.0.128/28]}\n\
         - {name: far, protocol: bgp, auto-assign: false, addresses: [10.99.0.0/28]}\n\
         - {name: one, protocol: layer2, auto-assign: false, addresses: [172.30.0.160/32]}\n",
    ));
    let pool = |name: &str| format!("metallb.universe.tf/address-pool: {name}");
    let sharing = |key: &str| format!("metallb.universe.tf/allow-shared-ip: '{key}'");
    let taken = "loadBalancerIP: 172.30.0.140";
    let problems = [
        ("gold", pool("gold"), "", "unknown-pool", "AllocationFailed"),
        (
            "outside",
            String::new(),
            "loadBalancerIP: 10.1.1.1",
            "address-not-allowed",
            "AllocationFailed",
        ),
        (
            "taken",
            String::new(),
            taken,
            "address-in-use",
            "AllocationFailed",
        ),
        (
            "blank",
            sharing("key "),
            taken,
            "address-in-use",
            "AllocationFailed",
        ),
        (
            "full",
            pool("one"),
            "",
            "no-free-address",
            "AllocationFailed",
        ),
        ("far", pool("far"), "", "no-bgp-peer", "announceFailed"),
        (
            "asleep",
            String::new(),
            "selector: {app: none}",
            "no-endpoint",
            "announceFailed",
        ),
        (
            "new-name",
            "metallb.io/loadBalancerIPs: 172.30.0.141".to_owned(),
            "",
            "annotation-ignored",
            "AnnotationIgnored",
        ),
    ];
    let holders = [
        with("holder", &sharing("key"), taken),
        with("holder-of-one", &pool("one"), ""),
    ];
    apply(&holders.concat());
    wait_for("the holders have their addresses", SOON, || {
        let has_address = |name| !super::ingress("default", name).is_empty();
        (has_address("holder") && has_address("holder-of-one")).then_some(())
    });
    let all = problems
        .iter()
        .map(|(name, annotation, spec, ..)| with(name, annotation, spec));
    apply(&all.collect::<String>());
    for (name, _, _, code, event) in &problems {
        assert_explained(name, code);
        wait_for(&format!("the Event of {name}"), LATER, || {
            has_event("Service", name, event, &format!("[{code}]")).then_some(())
        });
    }
    delete_services();
    apply_file("manifests/tutorial-2.yaml");
    assert_healthy();
}

fn scale_controllers(replicas: u8) {
    let replicas = format!("--replicas={replicas}");
    let controllers = ["scale", "deployment/controller", "-n", "metallb-system"];
    kubectl(&[&controllers[..], &[&replicas]].concat());
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn problems_of_the_configuration_are_explained() {
    fresh();
    apply(&config_map("address-pools: [\n"));
    assert_status("config-refused");
    restart_all();
    assert_status("config-refused");
    let namespace = ["-n", "metallb-system"];
    apply(&service("old"));
    wait_for("a new Service is served", LATER, || {
        curl(ingress("default", "old").first()?)
    });
    for _ in 0..10 {
        assert!(curl(ADDRESS).is_some());
    }
    // Without the stored configuration, it is lost with the programs.
    scale_controllers(0);
    wait_for("the controllers have ended", LATER, || {
        let pods = lab::get(&["pods", "-l", "component=controller", "-n", "metallb-system"]);
        pods["items"].as_array()?.is_empty().then_some(())
    });
    let stored = ["delete", "secret", "ferrolb-configuration"];
    kubectl(&[&stored[..], &namespace[..]].concat());
    scale_controllers(2);
    apply(&service("new"));
    assert_explained("new", "no-configuration");
    delete_config_map();
    lab::apply_custom_resources();
    wait_for("the definitions can be used", LATER, || {
        lab::try_run(
            "kubectl",
            &["get", "ipaddresspools", "-n", "metallb-system"],
        )
        .ok()
    });
    let pool = "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {name: lan, namespace: metallb-system}\nspec: {addresses: [172.30.0.128/28]}\n---\n";
    let advertisement = "apiVersion: metallb.io/v1beta1\nkind: L2Advertisement\nmetadata: {name: lan, namespace: metallb-system}\n";
    apply_resources(pool);
    assert_explained("new", "no-advertisement");
    apply_resources(&format!(
        "{advertisement}spec: {{ipAddressPools: [defualt]}}\n"
    ));
    assert_explained("new", "no-advertisement");
    apply_resources(&format!("{advertisement}spec: {{}}\n"));
    assert_healthy();
    let label = "node.kubernetes.io/exclude-from-external-load-balancers";
    kubectl(&["label", "nodes", "node-1", &format!("{label}=")]);
    assert_preflight("warning[excluded-node] Node node-1");
    kubectl(&[
        "label",
        "nodes",
        "--all",
        "--overwrite",
        &format!("{label}="),
    ]);
    assert_explained("new", "no-node");
    kubectl(&["label", "nodes", "--all", &format!("{label}-")]);
    assert_healthy();
    scale_controllers(0);
    assert_status("no-controller");
    scale_controllers(1);
    assert_healthy();
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn refused_and_replaced_statuses_are_explained() {
    fresh();
    let without = Without::new(CONTROLLER, &["services/status"]);
    apply(&service("new"));
    assert_explained("new", "status-refused");
    assert_described("service", "new", "status-refused");
    drop(without);
    assert_healthy();

    // As k3s's servicelb: the address of a node, whenever the status has another one.
    let ingress = json!([{"ip": "172.30.0.11"}]);
    let patch = json!({"status": {"loadBalancer": {"ingress": ingress}}}).to_string();
    let write = || {
        if super::ingress("default", "nginx") != ["172.30.0.11"] {
            let patch = ["--subresource=status", "--type=merge", "-p", &patch];
            kubectl(&[&["patch", "service", "nginx"], &patch[..]].concat());
        }
    };
    std::thread::scope(|scope| {
        let (running, stopped) = mpsc::channel::<()>();
        scope.spawn(move || {
            while stopped.try_recv() == Err(mpsc::TryRecvError::Empty) {
                write();
                std::thread::sleep(Duration::from_millis(200));
            }
        });
        assert_explained("nginx", "other-writer");
        assert_described("service", "nginx", "other-writer");
        drop(running);
    });
    // The problem is reported until the status has stayed the same for 30 s.
    wait_for("the controller restores the address", LATER, || {
        (super::ingress("default", "nginx") == [ADDRESS]).then_some(())
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn service_without_a_node_that_can_announce_it_is_explained() {
    fresh();
    kubectl(&["scale", "deployment", "nginx", "--replicas=1"]);
    kubectl(&["rollout", "status", "deployment/nginx", "--timeout=60s"]);
    let local = r#"{"spec":{"externalTrafficPolicy":"Local"}}"#;
    kubectl(&["patch", "service", "nginx", "-p", local]);
    let node = wait_for("the node of the pod announces", SOON, || owner(ADDRESS));
    // There is no speaker on that node.
    let set_affinity = |affinity: &Value| {
        let patch = json!({"spec": {"template": {"spec": {"affinity": affinity}}}}).to_string();
        let patch = ["patch", "daemonset/speaker", "--type=merge", "-p", &patch];
        kubectl(&[&["-n", "metallb-system"], &patch[..]].concat());
    };
    let name = format!("node-{node}");
    let other = json!({"key": "kubernetes.io/hostname", "operator": "NotIn", "values": [name]});
    let terms = json!({"nodeSelectorTerms": [{"matchExpressions": [other]}]});
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    set_affinity(&json!({"nodeAffinity": {required: terms}}));
    assert_explained("nginx", "no-node");
    assert_described("service", "nginx", "no-node");
    set_affinity(&Value::Null);
    assert_healthy();
}

/// Waits until `ferrolb preflight` prints this. The API server answers from its memory, which may be a moment old.
fn assert_preflight(text: &str) {
    wait_for(&format!("preflight: {text}"), SOON, || {
        let output = lab::try_run(FERROLB, &["preflight"]).unwrap_or_else(|output| output);
        output.contains(text).then_some(())
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn preflight_names_what_is_missing() {
    fresh();
    assert_healthy();
    assert_preflight("Ready to use FerroLB");
    let enforce = |level: &str| {
        let label = format!("pod-security.kubernetes.io/enforce={level}");
        kubectl(&[
            "label",
            "--overwrite",
            "namespace",
            "metallb-system",
            &label,
        ]);
    };
    enforce("baseline");
    let without = Without::new(SPEAKER, &["nodes"]);
    for finding in [
        "error[pod-security] Namespace metallb-system",
        "error[no-permission] ServiceAccount metallb-system/speaker: cannot watch nodes",
    ] {
        assert_preflight(finding);
    }
    enforce("privileged");
    drop(without);
    assert_preflight("Ready to use FerroLB");
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn problems_of_the_network_are_explained() {
    fresh();
    let on = |node: usize, command: &str| {
        let node = node.to_string();
        let words: Vec<&str> = [&*node].into_iter().chain(command.split(' ')).collect();
        lab_command("sh", &words);
    };
    // Other addresses than that of the next test: a conflict counts as solved after a minute.
    kubectl(&["delete", "service", "nginx"]);
    let create = |name: &str, ip: &str| {
        apply(&with(name, "", &format!("loadBalancerIP: {ip}")));
        wait_for("one node answers", SOON, || owner(ip))
    };
    let first = create("apart", "172.30.0.130");
    // The other speakers consider this one dead.
    let table = "table inet apart { chain input { type filter hook input priority -10; th dport 7946 drop; th sport 7946 drop; }; }";
    lab_command("sh", &[&first.to_string(), "nft", table]);
    assert_explained("apart", "two-announcers");
    on(first, "nft delete table inet apart");
    kubectl(&["delete", "service", "apart"]);
    assert_healthy();

    create("foreign", "172.30.0.131");
    // The host sends its address in ARP requests. The answer may go to the speaker, which defends the address.
    let client = |command: &str| lab::client(&command.split(' ').collect::<Vec<_>>()).unwrap();
    client("ip address add 172.30.0.131/32 dev eth0");
    let ping = ["ping", "-c", "1", "-I", "172.30.0.131", "172.30.0.11"];
    let _ = lab::client(&ping);
    assert_explained("foreign", "address-conflict");
    assert_described("service", "foreign", "address-conflict");
    client("ip address delete 172.30.0.131/32 dev eth0");
    kubectl(&["delete", "service", "foreign"]);
    assert_healthy();

    let node = create("host", "172.30.0.132");
    on(node, "ip address add 172.30.0.132/32 dev eth0");
    assert_explained("host", "address-on-host");
    assert_described("service", "host", "address-on-host");
    on(node, "ip address delete 172.30.0.132/32 dev eth0");
    assert_healthy();

    apply(&config_map(
        "address-pools:\n- {name: lan, protocol: layer2, addresses: [172.30.0.128/26, 172.30.0.12/32]}\n",
    ));
    apply(&with("node", "", "loadBalancerIP: 172.30.0.12"));
    assert_explained("node", "address-on-host");
    kubectl(&["delete", "service", "node"]);
    assert_healthy();

    // As kube-proxy in IPVS mode does on all nodes.
    for node in 1..=3 {
        on(node, "ip link add kube-ipvs0 type veth");
        on(node, "ip address add 172.30.0.132/32 dev kube-ipvs0");
        on(node, "sysctl -qw net.ipv4.conf.all.arp_ignore=0");
    }
    assert_explained("host", "strict-arp-off");
    assert_described("node", &format!("node-{node}"), "strict-arp-off");
    for node in 1..=3 {
        on(node, "sysctl -qw net.ipv4.conf.all.arp_ignore=1");
    }
    assert_healthy();
    for node in 1..=3 {
        on(node, "ip link delete kube-ipvs0");
    }
}

/// A client opens 500 connections, one every 20 ms, during a drain. Those that are open when the address moves can fail.
#[expect(clippy::print_stdout, reason = "a figure for the documentation")]
pub(crate) fn assert_served_during(client: &str, address: &str, drain: impl FnOnce()) {
    let url = format!("http://{address}/?[1-500]");
    let options = [
        "-s",
        "--rate",
        "3000/m",
        "-m",
        "1",
        "-o",
        "/dev/null",
        "-w",
        "%{http_code}\n",
    ];
    std::thread::scope(|scope| {
        let command = [&["curl"][..], &options, &["-H", "Connection: close", &url]].concat();
        let script = "\"$@\" || true";
        let shell = ["netns", "exec", client, "sh", "-c", script, "sh"];
        let client = scope.spawn(move || lab::run("ip", &[&shell[..], &command].concat()));
        std::thread::sleep(Duration::from_secs(2));
        drain();
        let output = client.join().unwrap();
        assert_eq!(output.lines().count(), 500);
        let failed = output
            .lines()
            .enumerate()
            .filter(|(_, line)| *line != "200");
        let failed: Vec<usize> = failed.map(|(number, _)| number).collect();
        println!("drained: of 500 connections, these failed: {failed:?}");
        // When a node dies, about 20 fail. Here it is one at most, and a few on a busy machine.
        assert!(failed.len() <= 5, "{failed:?}");
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn drained_node_hands_its_addresses_over() {
    fresh();
    wait_for("the client is served", SOON, || curl(ADDRESS));
    let before = wait_for("one node answers", SOON, || owner(ADDRESS));
    let node = format!("node-{before}");
    assert_served_during("labclient", ADDRESS, || {
        lab::run(FERROLB, &["drain", &node]);
    });
    let after = wait_for("one node answers", SOON, || owner(ADDRESS));
    assert_ne!(before, after);
    // The next speaker on that node knows it, too.
    let field = format!("spec.nodeName={node}");
    kubectl(&[
        "delete",
        "pod",
        "-n",
        "metallb-system",
        "-l",
        "component=speaker",
        "--field-selector",
        &field,
    ]);
    wait_for_rollout();
    assert_eq!(wait_for("one node answers", SOON, || owner(ADDRESS)), after);
    lab::run(FERROLB, &["drain", "--undo", &node]);
    wait_for("the node takes its address back", SOON, || {
        (owner(ADDRESS) == Some(before)).then_some(())
    });
}
