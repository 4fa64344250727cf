//! `ferrolb plan` approves only what it has checked.

use super::*;
use crate::encrypted_secrets::ENCRYPTED_SECRET;
use crate::folder::Folder;
use crate::inspect::ip_changes::store;

/// The exit codes with `--strict=false`, and by default.
pub(super) fn exit_codes(cluster: &Cluster, input: &str) -> [i32; 2] {
    [&["--strict=false"][..], &[]].map(|flags| plan(cluster, input, flags).0)
}

fn assert_error(cluster: &Cluster, input: &str, code: &str) {
    let (status, json) = plan(cluster, input, &[]);
    assert_eq!((status, &json["errors"][0]["code"]), (1, &json!(code)));
}

fn ours(config: &str) -> String {
    manifest(config_map(NAMESPACE, "config", config))
}

/// The manifest of `shop/new`, with these fields in its `spec`.
fn new_service(mut spec: Value) -> String {
    (spec["type"], spec["ports"]) = (json!("LoadBalancer"), json!([{"port": 80}]));
    manifest(
        json!({"kind": "Service", "metadata": {"namespace": "shop", "name": "new"}, "spec": spec}),
    )
}

/// One is invalid, and one lacks the IP of `shop/web`.
fn rejected_configs() -> [String; 2] {
    [
        CONFIG.replace("layer2", "layer3"),
        CONFIG.replace(".9]", ".3]"),
    ]
}

/// As under MetalLB's RBAC, the active configuration is not stored.
pub(super) fn rejecting(config: &str) -> Cluster {
    let (mut cluster, _) = shop();
    cluster.add(&config_map(NAMESPACE, "config", config));
    cluster.state("controller")["isConfigStale"] = json!(true);
    cluster
}

#[test]
fn partly_checked_input_fails_unless_strict_is_turned_off() {
    let (cluster, web) = shop();
    let node = manifest(json!({"kind": "Node", "metadata": {"name": "node-1"}}));
    let web = manifest(web);
    let folder = Folder::new(&[
        ("checked.yaml", &web),
        ("partly.yaml", &format!("{web}{node}")),
        ("harmful.yaml", &(web.replace("default", "typo") + &node)),
    ]);
    for (options, file, expected, has_advice) in [
        (&[][..], "partly.yaml", 1, true),
        (&["--strict"], "partly.yaml", 1, true),
        (&["--strict=true"], "partly.yaml", 1, true),
        (&["--strict=false"], "partly.yaml", 0, false),
        (&[], "checked.yaml", 0, false),
        (&["--strict"], "checked.yaml", 0, false),
        (&[], "harmful.yaml", 1, false),
        (&["--strict=false"], "harmful.yaml", 1, false),
    ] {
        let output = cluster.run(&[&["plan"], options, &[&folder.path(file)]].concat());
        assert_eq!(output.status.code(), Some(expected));
        assert_eq!(text(&output.stdout).contains("--strict=false"), has_advice);
    }
}

#[test]
fn namespace_without_the_load_balancer_is_that_of_the_objects() {
    let (mut cluster, mut web) = shop();
    cluster.add(&config_map("shop", "config", "colour: blue"));
    let flags = ["-n", "shop"];
    web["metadata"].as_object_mut().unwrap().remove("namespace");
    let harmless = manifest(web);
    assert_eq!(plan(&cluster, &harmless, &flags).0, 0);
    let (status, json) = plan(&cluster, &harmless.replace("default", "typo"), &flags);
    assert_eq!(
        (status, &json["services"][0]["effect"]),
        (1, &json!("loses-ip"))
    );

    let config = manifest(config_map("", "config", CONFIG));
    assert_eq!(
        plan(&cluster, &config, &flags).1["errors"][0]["code"],
        "config-ignored"
    );
    assert_eq!(plan(&cluster, &config, &["-n", NAMESPACE]).0, 0);

    cluster
        .objects
        .retain(|object| object["kind"] != "Pod" && object["kind"] != "DaemonSet");
    assert_eq!(plan(&cluster, &config, &["-n", NAMESPACE]).0, 0);
    assert_eq!(plan(&cluster, &harmless, &flags).0, 2);
    cluster.remove(&config_map(NAMESPACE, "config", ""));
    assert_eq!(exit_codes(&cluster, &new_service(json!({}))), [2, 2]);
}

#[test]
fn skipped_input_has_no_verdict_alone_and_is_partly_checked_beside_other_input() {
    let (cluster, web) = shop();
    let partial = json!({"kind": "Service", "metadata": web["metadata"]});
    let release = json!({"kind": "HelmRelease", "metadata": {"name": "web"}, "spec": {"values": {"loadBalancerIP": "192.0.2.7"}}});
    let web = manifest(web);
    let namespace = manifest(json!({"kind": "Namespace", "metadata": {"name": "shop"}}));
    let harmless = new_service(json!({}));
    assert_eq!(exit_codes(&cluster, &harmless), [0, 0]);
    for input in [
        "address-pools:\n- name: default\n  protocol: layer2\n  addresses:\n  - ${RANGE}\n"
            .to_owned(),
        web.replace("\"default\"", "\"${POOL}\""),
        web.replace("\"shop\"", "null"),
        manifest(partial),
        manifest(release),
    ] {
        let (status, json) = plan(&cluster, &input, &[]);
        assert_eq!((status, &json["safe"]), (2, &json!(false)));
        assert_eq!(json["unchecked"].as_array().unwrap().len(), 1);
        assert_eq!(exit_codes(&cluster, &(input.clone() + &namespace)), [2, 2]);
        assert_eq!(exit_codes(&cluster, &(input + &harmless)), [0, 1]);
    }
}

#[test]
fn only_a_repair_has_a_verdict_while_the_active_configuration_is_unknown() {
    for config in rejected_configs() {
        for may_query_pods in [true, false] {
            let mut cluster = rejecting(&config);
            cluster
                .forbidden
                .extend((!may_query_pods).then_some("/proxy/"));
            let service = new_service(json!({}));
            let (status, json) = plan(&cluster, &service, &[]);
            assert_eq!((status, &json["services"]), (2, &json!([])));
            let (status, json) = plan(&cluster, &ours(CONFIG), &[]);
            assert_eq!((status, &json["unchanged"]), (0, &json!(2)));
            assert_eq!(exit_codes(&cluster, &(ours(CONFIG) + &service)), [0, 1]);
            assert_eq!(
                plan(&cluster, &ours(&CONFIG.replace("default", "public")), &[]).0,
                1
            );
        }
    }
}

#[test]
fn configuration_that_stays_rejected_fails() {
    for config in rejected_configs() {
        let mut cluster = rejecting(&config);
        assert_error(&cluster, &ours(&config), "config-refused");
        store(&mut cluster, json!({"config": CONFIG}));
        assert_error(&cluster, &ours(&config), "config-refused");
        assert_eq!(exit_codes(&cluster, &ours(CONFIG)), [0, 0]);
        assert_eq!(exit_codes(&cluster, &new_service(json!({}))), [0, 1]);
    }
}

#[test]
fn kustomization_is_partly_checked_unless_its_keys_are_harmless() {
    let (cluster, web) = shop();
    let web = manifest(web);
    let folder = tempfile::tempdir().unwrap();
    let write = |name, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    let status = |flags: &[&str]| plan_path(&cluster, folder.path(), flags).0;
    std::fs::create_dir(folder.path().join("base")).unwrap();
    write("kustomization.yaml", "resources: [base]");
    for (line, with_strict) in [
        ("namespace: shop", 0),
        ("images: [{name: web, newTag: v2}]", 0),
        ("patches: []", 0),
        ("namePrefix: prod-", 1),
        ("commonLabels: {tier: front}", 1),
        ("namespace: ${TEAM}", 1),
        ("components: [https://example.com/component]", 1),
        (
            "patches: [{patch: '- {op: add, path: /spec/externalTrafficPolicy, value: Local}'}]",
            1,
        ),
        ("keyOfALaterRelease: true", 1),
    ] {
        write(
            "base/kustomization.yaml",
            &format!("resources: [web.yaml]\n{line}\n"),
        );
        write("base/web.yaml", &web);
        assert_eq!(
            [status(&["--strict=false"]), status(&[])],
            [0, with_strict],
            "{line}"
        );
        write("base/web.yaml", &web.replace("default", "typo"));
        assert_eq!(status(&["--strict=false"]), 1, "{line}");
    }
}

#[test]
fn encrypted_secret_is_not_checked_only_if_a_peer_of_the_cluster_names_it() {
    let input = new_service(json!({})) + ENCRYPTED_SECRET;
    for (secret, expected) in [("admin", [0, 1]), ("router", [0, 0])] {
        let spec = json!({"myASN": 1, "peerASN": 2, "peerAddress": "192.0.2.99", "passwordSecret": {"name": secret}});
        let mut peer = resource("BGPPeer", "router", &spec);
        peer["apiVersion"] = json!("metallb.io/v1beta2");
        let mut cluster = with_pools(&[lan(), spare(), peer]);
        cluster.add(&json!({
            "kind": "Secret", "metadata": {"namespace": NAMESPACE, "name": secret},
            "type": "kubernetes.io/basic-auth", "data": {"password": "ZXhhbXBsZQ=="},
        }));
        assert_eq!(exit_codes(&cluster, &input), expected, "{secret}");
    }
}

#[test]
fn changed_interfaces_are_not_checked() {
    let (mut cluster, _) = shop();
    let mut config = config_map(NAMESPACE, "config", CONFIG);
    config["data"]["ferrolb"] = json!("layer2.interfaces: [eth0]");
    cluster.add(&config);
    let config = manifest(config);
    assert_eq!(exit_codes(&cluster, &config.replace(".9]", ".19]")), [0, 0]);
    assert_eq!(
        exit_codes(&cluster, &config.replace("eth0", "eth9")),
        [0, 1]
    );

    let cluster = with_pools(&[lan(), spare()]);
    for (interfaces, expected) in [(json!([]), [0, 0]), (json!(["eth9"]), [0, 1])] {
        let advertisement = resource("L2Advertisement", "all", &json!({"interfaces": interfaces}));
        assert_eq!(exit_codes(&cluster, &advertisement.to_string()), expected);
    }
}

#[test]
fn guessed_ip_families_are_not_checked() {
    let (cluster, mut web) = shop();
    web["spec"]["ipFamilyPolicy"] = json!("PreferDualStack");
    assert_eq!(exit_codes(&cluster, &manifest(web.clone())), [0, 1]);
    for (rendered, expected) in [
        (json!(["10.96.0.1"]), [0, 0]),
        (json!(["10.96.0.1", "fd00::1"]), [1, 1]),
    ] {
        web["spec"]["clusterIPs"] = rendered;
        assert_eq!(exit_codes(&cluster, &manifest(web.clone())), expected);
    }
}

#[test]
fn changed_type_fails_if_it_takes_an_ip() {
    let (mut cluster, web) = shop();
    let pending = cluster.serve("shop/pending", None);
    // Without a free IP, the Service stays pending.
    cluster.add(&config_map(
        NAMESPACE,
        "config",
        &CONFIG.replace("192.0.2.1-192.0.2.9", "192.0.2.2/32, 192.0.2.5/32"),
    ));
    for (mut service, expected) in [(web, [1, 1]), (pending, [0, 0])] {
        service["spec"].as_object_mut().unwrap().remove("type");
        assert_eq!(exit_codes(&cluster, &manifest(service)), expected);
    }
}

#[test]
fn malformed_request_fails_only_in_the_input() {
    let (mut cluster, mut web) = shop();
    let requesting = |ip: &str| new_service(json!({"loadBalancerIP": ip}));
    assert_error(&cluster, &requesting("192.0,2.7"), "invalid-request");
    web["spec"]["loadBalancerIP"] = json!("192.0,2.5");
    assert_error(&cluster, &manifest(web.clone()), "invalid-request");
    cluster.add(&web);
    assert_eq!(exit_codes(&cluster, &requesting("192.0.2.7")), [0, 0]);
}

#[test]
fn new_service_that_could_take_a_removed_ip_fails() {
    let (cluster, _) = shop();
    let config = ours(&CONFIG.replace("192.0.2.1-", "192.0.2.2-"));
    let (status, json) = plan(&cluster, &(config.clone() + &new_service(json!({}))), &[]);
    assert_eq!(
        (status, &json["errors"][0]["code"]),
        (1, &json!("config-refused"))
    );
    assert!(json["errors"][0].to_string().contains("separately"));
    let pinned = new_service(json!({"loadBalancerIP": "192.0.2.7"}));
    assert_eq!(exit_codes(&cluster, &(config + &pinned)), [0, 0]);
}
