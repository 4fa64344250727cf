//! FerroLB on a real cluster: unchanged manifests, a client on the LAN, failures of every part.
//!
//! Run by `tests/run cluster`, which starts the lab with three nodes and loads the images. Each test sets up what it
//! needs with [`fresh`] and does not depend on the others.

#![expect(clippy::unwrap_used, reason = "tests")]

mod acceptance;
mod alerts;
mod chaos;
mod compare;
mod distributions;
mod failover;
mod hosts;
mod ip_conflicts;
#[path = "../../support/kernel.rs"]
mod kernel;
#[expect(dead_code, reason = "shared with other tests")]
#[path = "../../support/lab.rs"]
mod lab;
#[path = "../../support/latency.rs"]
mod latency;
mod manual;
mod metallb;
#[expect(dead_code, reason = "shared with other tests")]
#[path = "../../support/namespace.rs"]
mod namespace;
#[path = "../../support/old_chart.rs"]
mod old_chart;
mod outages;
mod ownership;
mod problems;
mod recipes;
mod routers;
mod stack;
mod update;
mod vip;

use std::collections::BTreeSet;
use std::time::Duration;

use lab::{FERROLB, apply, client, get, ingress, kubectl, lab as lab_command, wait_for};

/// The first address of the pool in `lab/layer2-config.yaml`.
const ADDRESS: &str = "172.30.0.128";

/// With the custom resources; install it last where a test needs them, because [`install`] uses another one on Kubernetes 1.24.
const NATIVE: &str = "manifests/metallb-native.yaml";

const LAYER2_CONFIG: &str = "lab/layer2-config.yaml";

const SOON: Duration = Duration::from_secs(60);
const LATER: Duration = Duration::from_secs(120);

fn apply_file(path: &str) {
    kubectl(&["apply", "-f", lab::root().join(path).to_str().unwrap()]);
}

/// Restarts the nodes that a failed test left broken.
fn repair_nodes() {
    let ready = || {
        let nodes = get(&["nodes"]);
        let items = nodes["items"].as_array().unwrap();
        items.iter().map(is_ready).collect::<Vec<_>>()
    };
    for (index, ready) in ready().into_iter().enumerate() {
        if !ready {
            let node = (index + 1).to_string();
            lab_command("node", &["off", &node]);
            lab_command("node", &["start", &node]);
        }
    }
    wait_for("all nodes are ready", LATER, || {
        ready().into_iter().all(|ready| ready).then_some(())
    });
}

/// MetalLB 0.12's manifest as installed on many clusters: its image names, our images behind them.
fn install() {
    repair_nodes();
    if stack::minor_version() < 25 {
        apply_file("manifests/namespace.yaml");
        install_manifest("manifests/metallb.yaml");
    } else {
        install_manifest(NATIVE);
    }
}

fn install_manifest(path: &str) {
    let manifest = std::fs::read_to_string(lab::root().join(path)).unwrap();
    apply(
        &manifest
            .replace("ghcr.io/ferrolb/", "quay.io/metallb/")
            .replace(":v0.1.0", ":v0.12.1"),
    );
    for object in ["deployment/controller", "daemonset/speaker"] {
        let status = ["rollout", "status", "-n", "metallb-system", object];
        kubectl(&[&status[..], &["--timeout=180s"]].concat());
    }
    wait_for("controller and speakers are ready", LATER, || {
        let speakers = stack::nodes().count();
        (ready_pods("component=controller") == 2 && ready_pods("component=speaker") == speakers)
            .then_some(())
    });
}

/// FerroLB in layer 2 mode, with tutorial-2's Service as the only one, which a client can reach.
fn fresh() {
    // Without a configuration, speakers are not ready while a Service has an address.
    delete_services();
    install();
    apply_file(LAYER2_CONFIG);
    apply_file("manifests/tutorial-2.yaml");
    wait_for("tutorial-2 has its address", SOON, || {
        (ingress("default", "nginx") == [ADDRESS]).then_some(())
    });
    wait_for("the client reaches it", LATER, || curl(ADDRESS));
}

/// Deletes all Services but the API server's, and the custom resources.
fn delete_services() {
    // With one request, because kubectl sends five a second.
    let services = "/api/v1/namespaces/default/services?labelSelector=%21component";
    wait_for("the Services are deleted", LATER, || {
        // Older API servers cannot delete a collection of Services.
        if stack::minor_version() < 23 {
            return lab::try_run("kubectl", &["delete", "services", "-l", "!component"]).ok();
        }
        // The API server may need longer than a request may take.
        lab::try_run("kubectl", &["delete", "--raw", services]).ok()
    });
    let kinds =
        "ipaddresspools,l2advertisements,bgpadvertisements,bgppeers,bfdprofiles,communities";
    let _ = lab::try_run(
        "kubectl",
        &["delete", kinds, "--all", "-n", "metallb-system"],
    );
}

/// Applies custom resources and Secrets in FerroLB's namespace.
fn apply_resources(yaml: &str) {
    let yaml = yaml.replace("metadata: {", "metadata: {namespace: metallb-system, ");
    // kubectl 1.24 takes a file that starts with a brace for JSON.
    apply(&format!("---\n{yaml}"));
}

fn delete_config_map() {
    let config = ["delete", "configmap", "-n", "metallb-system", "config"];
    kubectl(&[&config[..], &["--ignore-not-found"]].concat());
}

fn config_map(config: &str) -> String {
    let mut text = String::from(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {namespace: metallb-system, name: config}\ndata:\n  config: |\n",
    );
    for line in config.lines() {
        text.push_str(&format!("    {line}\n"));
    }
    text
}

fn layer2_pool(addresses: &str) -> String {
    config_map(&format!(
        "address-pools:\n- {{name: lan, protocol: layer2, addresses: [{addresses}]}}\n"
    ))
}

fn service(name: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\nspec: {{type: LoadBalancer, selector: {{app: nginx}}, ports: [{{port: 80}}]}}\n---\n"
    )
}

/// Whether a Node or Pod has the condition Ready.
fn is_ready(object: &serde_json::Value) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    conditions
        .into_iter()
        .flatten()
        .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

fn ready_pods(selector: &str) -> usize {
    let pods = get(&["pods", "-n", "metallb-system", "-l", selector]);
    let pods = pods["items"].as_array().unwrap();
    pods.iter()
        .filter(|pod| pod["metadata"]["deletionTimestamp"].is_null() && is_ready(pod))
        .count()
}

fn curl(ip: &str) -> Option<String> {
    let url = format!("http://{ip}/");
    client(&["curl", "-s", "-f", "-g", "-m", "2", &url])
}

/// The MAC addresses that answer an ARP request for `ip`.
fn arp(ip: &str) -> BTreeSet<String> {
    let out = client(&["arping", "-c", "2", "-w", "2", "-I", "eth0", ip]).unwrap_or_default();
    out.split_whitespace()
        .map(|word| word.trim_matches(['[', ']', '(', ')']).to_lowercase())
        .filter(|word| word.len() == 17 && word.matches(':').count() == 5)
        .collect()
}

/// The number of the node that answers ARP for `ip`, if it is exactly one.
fn owner(ip: &str) -> Option<usize> {
    match &Vec::from_iter(arp(ip))[..] {
        [mac] => stack::node_of(mac),
        _ => None,
    }
}

fn has_event(kind: &str, name: &str, reason: &str, text: &str) -> bool {
    let events = get(&["events", "--all-namespaces"]);
    events["items"].as_array().unwrap().iter().any(|event| {
        event["involvedObject"]["kind"] == kind
            && event["involvedObject"]["name"] == name
            && event["reason"] == reason
            && event["message"]
                .as_str()
                .is_some_and(|message| message.contains(text))
    })
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn client_reaches_the_tutorial_service() {
    fresh();
    assert!(curl(ADDRESS).unwrap().starts_with("nginx-"));
    assert!(owner(ADDRESS).is_some(), "exactly one node answers ARP");
    wait_for("both Events are recorded", SOON, || {
        (has_event(
            "Service",
            "nginx",
            "IPAllocated",
            r#"Assigned IP ["172.30.0.128"]"#,
        ) && has_event(
            "Service",
            "nginx",
            "nodeAssigned",
            "announcing from node \"node-",
        ))
        .then_some(())
    });
    // The speakers' pods wait for this Secret, which the controller creates.
    let secret = get(&["secret", "-n", "metallb-system", "memberlist"]);
    assert_eq!(
        secret["metadata"]["ownerReferences"][0]["name"],
        "controller"
    );
}

#[test]
#[ignore = "needs the lab and Chromium: tests/run cluster"]
fn browser_opens_the_tutorial_page() {
    fresh();
    let profile = tempfile::tempdir().unwrap();
    let page = wait_for("Chromium shows the page", LATER, || {
        client(&[
            "chromium",
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-quic",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            &format!("--user-data-dir={}", profile.path().display()),
            "--dump-dom",
            &format!("http://{ADDRESS}/"),
        ])
    });
    assert!(page.contains("nginx-"), "{page}");
}

/// Also run with kube-proxy's other mode.
#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn traffic_policies_decide_which_node_answers() {
    fresh();
    kubectl(&["scale", "deployment", "nginx", "--replicas=1"]);
    kubectl(&["rollout", "status", "deployment/nginx", "--timeout=60s"]);
    for policy in ["Local", "Cluster"] {
        let patch = format!("{{\"spec\":{{\"externalTrafficPolicy\":\"{policy}\"}}}}");
        kubectl(&["patch", "service", "nginx", "-p", &patch]);
        wait_for("one node answers that can reach the pod", LATER, || {
            let owner = owner(ADDRESS)?;
            let pods = get(&["pods", "-l", "app=nginx"]);
            let node = pods["items"][0]["spec"]["nodeName"].as_str()?;
            (policy == "Cluster" || node == format!("node-{owner}")).then_some(())
        });
        wait_for("the client is served", LATER, || curl(ADDRESS));
    }
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn custom_resources_replace_the_config_map() {
    fresh();
    install_manifest(NATIVE);
    let ferrolb = |args: &[&str]| lab::run(FERROLB, args);
    apply(&ferrolb(&["migrate", "convert"]));
    ferrolb(&["migrate", "verify"]);
    wait_for("an Event says that they are ignored", SOON, || {
        has_event("IPAddressPool", "lan", "ResourcesIgnored", "").then_some(())
    });
    let before = owner(ADDRESS);
    delete_config_map();
    // The new pool shows that the resources and the namespaces' labels are used.
    apply_resources(
        "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {name: new}\nspec: {addresses: [172.30.0.195/32], serviceAllocation: {namespaceSelectors: [{matchLabels: {kubernetes.io/metadata.name: default}}]}}\n",
    );
    let annotated = "name: next, annotations: {metallb.universe.tf/address-pool: new}";
    apply(&service("next").replace("name: next", annotated));
    for _ in 0..10 {
        assert!(curl(ADDRESS).is_some());
    }
    wait_for("the new pool is used", SOON, || {
        (ingress("default", "next") == ["172.30.0.195"]).then_some(())
    });
    assert_eq!(ingress("default", "nginx"), [ADDRESS]);
    assert_eq!(owner(ADDRESS), before);
    for (version, kind, spec, error) in [
        (
            "v1beta1",
            "BGPAdvertisement",
            "communities: [unknown]",
            "unknown",
        ),
        (
            "v1beta1",
            "IPAddressPool",
            "addresses: [172.30.0.195/32]",
            "overlaps",
        ),
        (
            "v1beta1",
            "L2Advertisement",
            "nodeSelectors: [{matchLabels: {a: '-'}}]",
            "label",
        ),
        (
            "v1beta1",
            "Community",
            "communities: [{name: wrong, value: '1'}]",
            "community",
        ),
        (
            "v1beta2",
            "BGPPeer",
            "myASN: 1, peerASN: 2, peerAddress: 172.30.0.200, bfdProfile: missing",
            "missing",
        ),
    ] {
        apply_resources(&format!(
            "apiVersion: metallb.io/{version}\nkind: {kind}\nmetadata: {{name: wrong}}\nspec: {{{spec}}}\n"
        ));
        wait_for(
            &format!("an Event on the {kind} names the error"),
            SOON,
            || has_event(kind, "wrong", "ConfigRefused", error).then_some(()),
        );
        assert!(curl(ADDRESS).is_some());
        kubectl(&["delete", "-n", "metallb-system", kind, "wrong"]);
    }
    // A ConfigMap that somebody creates again has no effect, also after a restart.
    apply(&config_map(
        "address-pools: [{name: old, protocol: layer2, addresses: [172.30.0.128/25]}]",
    ));
    let is_ignored = || {
        wait_for("an Event says that it is ignored", LATER, || {
            has_event("ConfigMap", "config", "ConfigMapIgnored", "").then_some(())
        });
        let status = problems::ferrolb(&["status", "-o", "json"]);
        assert_eq!(status["configuration"], "custom resources", "{status}");
    };
    is_ignored();
    // As `kubectl replace --force` does.
    let kinds = "ipaddresspools,l2advertisements";
    let ours = ["-n", "metallb-system"];
    let resources = kubectl(&[&["get", kinds, "-o", "yaml"], &ours[..]].concat());
    kubectl(&[&["delete", kinds, "--all"], &ours[..]].concat());
    for _ in 0..20 {
        assert!(curl(ADDRESS).is_some());
    }
    apply(&resources);
    assert_eq!(ingress("default", "nginx"), [ADDRESS]);
    assert_eq!(owner(ADDRESS), before);
    is_ignored();
    kubectl(&["delete", "events", "-n", "metallb-system", "--all"]);
    kubectl(&[
        "delete",
        "pods",
        "-n",
        "metallb-system",
        "-l",
        "component=controller",
    ]);
    is_ignored();
}

/// The node that announces nginx according to both status resources, if they belong to its present speaker.
fn announcing_node() -> Option<String> {
    let ours = ["-n", "metallb-system"];
    let speakers = get(&[&["pods", "-l", "component=speaker"], &ours[..]].concat());
    let node = |kind: &str| {
        let all = get(&[&[kind], &ours[..]].concat());
        let [status] = &all["items"].as_array()?[..] else {
            return None;
        };
        let owner = &status["metadata"]["ownerReferences"][0]["uid"];
        let mut speakers = speakers["items"].as_array()?.iter();
        let speaker = speakers.find(|pod| pod["metadata"]["uid"] == *owner)?;
        let status = &status["status"];
        let is_right = status["serviceName"] == "nginx"
            && status["node"] == speaker["spec"]["nodeName"]
            && (kind == "servicel2status" || status["peers"][0] == "router");
        is_right.then(|| status["node"].as_str().map(str::to_owned))?
    };
    node("servicel2status").filter(|layer2| node("servicebgpstatus").as_ref() == Some(layer2))
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn status_resources_follow_the_announcements() {
    fresh();
    install_manifest(NATIVE);
    let resource = |kind: &str, spec: &str| {
        let version = if kind == "BGPPeer" {
            "v1beta2"
        } else {
            "v1beta1"
        };
        format!(
            "apiVersion: metallb.io/{version}\nkind: {kind}\nmetadata: {{name: router, namespace: metallb-system}}\nspec: {{{spec}}}\n---\n"
        )
    };
    apply(
        &[
            resource("IPAddressPool", "addresses: [172.30.0.128/26]"),
            resource("L2Advertisement", "interfaces: [only0]"),
            resource("BGPAdvertisement", ""),
            resource(
                "BGPPeer",
                "myASN: 64512, peerASN: 64513, peerAddress: 172.30.0.250",
            ),
        ]
        .concat(),
    );
    kubectl(&["delete", "configmap", "-n", "metallb-system", "config"]);
    // As MetalLB's ServiceMonitors read them.
    let metrics = lab::run("curl", &["-sSk", "https://172.30.0.11:9120/metrics"]);
    assert!(
        metrics.contains("metallb_k8s_client_config_loaded_bool 1"),
        "{metrics}"
    );
    for node in ["1", "2", "3"] {
        lab_command("sh", &[node, "ip", "link", "add", "only0", "type", "veth"]);
        wait_for("the node with the interface announces", SOON, || {
            let statuses = get(&["servicel2status", "-n", "metallb-system"]);
            let name = statuses["items"][0]["status"]["node"].as_str()?.to_owned();
            (name == format!("node-{node}")).then_some(())
        });
        lab_command("sh", &[node, "ip", "link", "delete", "only0"]);
    }
    apply(&resource("L2Advertisement", "interfaces: []"));
    // Only the node of the only pod announces the Service.
    kubectl(&["scale", "deployment", "nginx", "--replicas=1"]);
    let local = r#"{"spec":{"externalTrafficPolicy":"Local"}}"#;
    kubectl(&["patch", "service", "nginx", "-p", local]);
    let node = wait_for("both name the same node", LATER, announcing_node);
    let assigned = || {
        let pool = get(&["ipaddresspool", "-n", "metallb-system", "router"]);
        pool["status"]["assignedIPv4"].as_u64()
    };
    wait_for("one address is assigned", SOON, || {
        (assigned() == Some(1)).then_some(())
    });
    let states = ["configurationstates", "-n", "metallb-system"];
    kubectl(&[&["delete", "--all"], &states[..]].concat());
    wait_for("deleted states are written again", SOON, || {
        let states = kubectl(&[&["get"], &states[..]].concat());
        (states.matches(" Valid ").count() == 4).then_some(())
    });

    let network_unavailable = |status: &str| {
        let condition = format!(r#"{{"type":"NetworkUnavailable","status":"{status}"}}"#);
        let patch = format!(r#"{{"status":{{"conditions":[{condition}]}}}}"#);
        kubectl(&["patch", "node", &node, "--subresource=status", "-p", &patch]);
    };
    network_unavailable("True");
    wait_for("a node without network announces nothing", SOON, || {
        let statuses = "servicel2statuses,servicebgpstatuses";
        let statuses = get(&[statuses, "-n", "metallb-system"]);
        statuses["items"].as_array()?.is_empty().then_some(())
    });
    network_unavailable("False");
    wait_for("it announces again", SOON, announcing_node);

    kubectl(&[
        "drain",
        &node,
        "--ignore-daemonsets",
        "--delete-emptydir-data",
        "--force",
        "--grace-period=1",
    ]);
    let next = wait_for("the Service has moved", LATER, || {
        announcing_node().filter(|next| *next != node)
    });
    kubectl(&["uncordon", &node]);
    let on_next = format!("--field-selector=spec.nodeName={next}");
    let speaker = [
        "delete",
        "pod",
        "-l",
        "component=speaker",
        "--force",
        &on_next,
    ];
    kubectl(&[&speaker[..], &["-n", "metallb-system"]].concat());
    wait_for("the next speaker has written them", LATER, announcing_node);
    kubectl(&["delete", "service", "nginx"]);
    wait_for("nothing is left", SOON, || {
        let left = "servicel2statuses,servicebgpstatuses";
        let left = get(&[left, "-n", "metallb-system"]);
        (left["items"].as_array()?.is_empty() && assigned() == Some(0)).then_some(())
    });
    // The controller receives both at the same time, in any order, if they are created together.
    let moved = "addresses: [172.30.0.199/32]";
    apply(&resource("IPAddressPool", moved));
    apply(&service("next"));
    wait_for("a Service created with new pools uses them", SOON, || {
        (ingress("default", "next") == ["172.30.0.199"]).then_some(())
    });
}

fn wait_for_rollout() {
    wait_for_rollout_of("deployment/controller");
    wait_for_rollout_of("daemonset/speaker");
}

fn wait_for_rollout_of(object: &str) {
    let timeout = "--timeout=180s";
    kubectl(&["rollout", "status", "-n", "metallb-system", object, timeout]);
}

/// Replaces all pods of the load balancer.
fn restart_all() {
    let namespace = ["-n", "metallb-system"];
    for programs in ["deployment/controller", "daemonset/speaker"] {
        kubectl(&[&["rollout", "restart", programs], &namespace[..]].concat());
        let status = ["rollout", "status", programs, "--timeout=180s"];
        kubectl(&[&status[..], &namespace[..]].concat());
    }
}

fn addresses() -> Vec<Vec<String>> {
    let services = get(&["services", "--field-selector=metadata.name!=kubernetes"]);
    let services = services["items"].as_array().unwrap().iter();
    services.map(lab::ingress_of).collect()
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn one_node_announces_a_shared_ip_with_different_advertisements() {
    fresh();
    install_manifest(NATIVE);
    delete_services();
    let shared = "172.30.0.146";
    apply_resources(
        "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {name: lan}\nspec: {addresses: [172.30.0.128/26]}\n",
    );
    let teams = [("red", 1, 80), ("blue", 2, 81)];
    for (team, node, port) in teams {
        apply_resources(&format!(
            "apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {{name: {team}}}
spec:
  serviceSelectors: [{{matchLabels: {{team: {team}}}}}]
  nodeSelectors: [{{matchLabels: {{kubernetes.io/hostname: node-{node}}}}}]
"
        ));
        apply(&format!(
            "apiVersion: v1
kind: Service
metadata: {{name: {team}, labels: {{team: {team}}}, annotations: {{metallb.universe.tf/allow-shared-ip: key}}}}
spec: {{type: LoadBalancer, selector: {{app: nginx}}, ports: [{{port: {port}, targetPort: 80}}], loadBalancerIP: {shared}}}
"
        ));
    }
    delete_config_map();
    wait_for("all speakers use the custom resources", LATER, || {
        let states = get(&["configurationstates", "-n", "metallb-system"]);
        (states["items"].as_array()?.len() > stack::nodes().count()).then_some(())
    });
    let announcer = wait_for("one node replies", SOON, || owner(shared));
    for (team, _, port) in teams {
        wait_for("the client is served", LATER, || {
            curl(&format!("{shared}:{port}"))
        });
        problems::assert_explained(team, "advertisements-differ");
        problems::assert_described("service", team, "advertisements-differ");
    }
    assert_eq!(owner(shared), Some(announcer));

    let (team, ..) = teams[announcer - 1];
    kubectl(&["delete", "service", team]);
    wait_for("the other Service's node replies", SOON, || {
        owner(shared).filter(|node| *node == 3 - announcer)
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn dual_stack_service_is_reachable_until_deleted() {
    fresh();
    apply(
        "apiVersion: v1\nkind: Service\nmetadata: {name: both}\nspec: {type: LoadBalancer, ipFamilyPolicy: RequireDualStack, selector: {app: nginx}, ports: [{port: 80}]}\n",
    );
    let mut addresses = wait_for("two addresses", SOON, || {
        Some(ingress("default", "both")).filter(|found| found.len() == 2)
    });
    addresses.sort();
    assert_eq!(addresses, ["172.30.0.129", "fd30::1000"]);
    wait_for("reachable over IPv4", LATER, || curl("172.30.0.129"));
    wait_for("reachable over IPv6", LATER, || curl("[fd30::1000]"));
    kubectl(&["delete", "service", "both"]);
    wait_for("no node answers any longer", SOON, || {
        arp("172.30.0.129").is_empty().then_some(())
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn service_keeps_its_ip_when_it_gains_or_loses_a_family() {
    fresh();
    let kept = "172.30.0.129";
    apply(&service("second"));
    wait_for("it has an IP", SOON, || {
        (ingress("default", "second") == [kept]).then_some(())
    });
    // A lower IP is free from now on.
    kubectl(&["delete", "service", "nginx"]);
    for (policy, expected) in [
        ("PreferDualStack", &[kept, "fd30::1000"][..]),
        ("SingleStack", &[kept]),
        ("RequireDualStack", &[kept, "fd30::1000"]),
        ("SingleStack", &[kept]),
    ] {
        let patch = format!(r#"{{"spec": {{"ipFamilyPolicy": "{policy}"}}}}"#);
        kubectl(&["patch", "service", "second", "-p", &patch]);
        let addresses = wait_for(policy, SOON, || {
            Some(ingress("default", "second")).filter(|found| found.len() == expected.len())
        });
        assert_eq!(addresses, expected);
        wait_for("the client is served", LATER, || curl(kept));
    }
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn waiting_service_gets_an_address_when_the_pool_grows() {
    fresh();
    apply(&layer2_pool("172.30.0.128/32"));
    apply(&service("waiting"));
    wait_for("the allocation fails", SOON, || {
        has_event("Service", "waiting", "AllocationFailed", "").then_some(())
    });
    assert!(ingress("default", "waiting").is_empty());
    apply(&layer2_pool("172.30.0.128/31"));
    wait_for("the new address is assigned", SOON, || {
        (ingress("default", "waiting") == ["172.30.0.129"]).then_some(())
    });
    wait_for("and reachable", LATER, || curl("172.30.0.129"));
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn rejected_configuration_changes_nothing() {
    fresh();
    for (config, expected) in [
        (
            config_map(
                "address-pools:\n- {name: lan, protocol: layer3, addresses: [172.30.0.128/26]}\n",
            ),
            "protocol",
        ),
        (config_map("address-pools: [\n"), "line"),
        // Valid, but tutorial-2 would lose its address.
        (layer2_pool("172.30.0.160/28"), ADDRESS),
    ] {
        apply(&config);
        wait_for("an Event on the ConfigMap names the reason", SOON, || {
            has_event("ConfigMap", "config", "ConfigRefused", expected).then_some(())
        });
        assert_eq!(ingress("default", "nginx"), [ADDRESS]);
        assert!(curl(ADDRESS).is_some());
    }
    apply_file(LAYER2_CONFIG);
    apply(&service("next"));
    wait_for("a valid configuration is accepted again", SOON, || {
        (!ingress("default", "next").is_empty()).then_some(())
    });
}
