//! Custom resources as the configuration, and the status resources.

use crate::{
    ADDRESS, FERROLB, LATER, NATIVE, SOON, apply, apply_resources, config_map, curl,
    delete_config_map, delete_services, fresh, get, has_event, ingress, install_manifest, kubectl,
    lab, lab_command, owner, problems, service, stack, wait_for,
};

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
