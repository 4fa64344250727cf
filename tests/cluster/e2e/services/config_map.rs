//! What users of the ConfigMap do: the tutorial, reloads, and the migration. `.ci/run` includes these tests.

use crate::manual::run_commands;
use crate::{
    ADDRESS, LATER, LAYER2_CONFIG, NATIVE, SOON, addresses, apply, apply_file, config_map, curl,
    fresh, get, has_event, ingress, install_manifest, kubectl, layer2_pool, owner, problems,
    service, wait_for,
};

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

/// Waits until FerroLB uses a format, and checks meanwhile that no Service's IP changes.
fn wait_for_format(format: &str, ips: &[Vec<String>]) {
    wait_for(format, LATER, || {
        assert_eq!(addresses(), ips);
        let status = problems::ferrolb(&["status", "-o", "json"]);
        status["configuration"]
            .as_str()?
            .starts_with(format)
            .then_some(())
    });
    assert_eq!(addresses(), ips);
    for ip in ips.concat() {
        wait_for("the client is served", LATER, || curl(&ip));
    }
}

/// Shows that controller and speakers follow the active format, whose pool has just got this IP.
fn serve_new_service(name: &str, ip: &str) {
    apply(&service(name).replace("spec: {", &format!("spec: {{loadBalancerIP: {ip}, ")));
    wait_for("the new IP is served", LATER, || curl(ip));
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn migration_and_its_way_back_keep_each_ip() {
    fresh();
    install_manifest(NATIVE);
    apply(&service("second"));
    wait_for("it has an IP", SOON, || ingress("default", "second").pop());
    // A controller that assigned the IP again would choose the one that this frees.
    kubectl(&["delete", "service", "nginx"]);
    let folder = tempfile::tempdir().unwrap();
    let run = |commands| run_commands(folder.path(), commands);

    let ips = addresses();
    run(r#"ferrolb migrate convert -o resources.yaml
        kubectl apply -f resources.yaml
        ferrolb migrate verify
        kubectl patch configmap -n metallb-system config --type=json -p '[{"op": "remove", "path": "/data/config"}]'"#);
    wait_for_format("custom resources", &ips);
    run(
        r#"kubectl patch ipaddresspool -n metallb-system lan --type=json \
        -p '[{"op": "add", "path": "/spec/addresses/-", "value": "172.30.0.196/32"}]'"#,
    );
    serve_new_service("of-resources", "172.30.0.196");

    let ips = addresses();
    run("ferrolb migrate reverse -o configmap.yaml
        kubectl apply --server-side --field-manager=ferrolb-migrate -f configmap.yaml
        ferrolb migrate verify
        kubectl delete -n metallb-system ipaddresspools,l2advertisements --all");
    wait_for_format("ConfigMap", &ips);
    apply(&layer2_pool("172.30.0.128/26, 172.30.0.196/31"));
    serve_new_service("of-config-map", "172.30.0.197");
}
