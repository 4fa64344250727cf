//! What `ferrolb plan` makes of the output and the values of each tool, and what it advises.

use super::verdicts::{exit_codes, rejecting};
use super::*;

/// The text output and the error.
fn printed(cluster: &Cluster, file_name: &str, input: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(file_name);
    std::fs::write(&path, input).unwrap();
    let output = cluster.run(&["plan", path.to_str().unwrap()]);
    [text(&output.stdout), text(&output.stderr)].concat()
}

#[test]
fn dry_run_is_advised_only_for_those_who_deploy_with_kubectl() {
    let (cluster, mut web) = shop();
    let partial = manifest(json!({"kind": "Service", "metadata": web["metadata"]}));
    web["spec"]["ipFamilyPolicy"] = json!("PreferDualStack");
    for (file_name, input) in [
        (
            "values.yaml",
            "controller: {service: {loadBalancerIP: 192.0.2.7}}",
        ),
        ("web.yaml", &partial),
        ("web.yaml", &manifest(web)),
        (
            "kustomization.yaml",
            "resources: [https://example.com/base]\nnamePrefix: a-",
        ),
    ] {
        let output = printed(&cluster, file_name, input);
        assert!(output.contains("not checked"), "{output}");
        assert_eq!(
            output.matches("--dry-run=server").count(),
            output
                .matches("if you deploy with kubectl apply, use: kubectl apply --dry-run=server")
                .count(),
        );
    }
    let help = cluster.run(&["plan", "--help"]);
    assert!(text(&help.stdout).contains("| ferrolb plan -n NAMESPACE -"));
}

#[test]
fn workload_without_a_namespace_is_not_checked_only_if_it_is_the_installed_one() {
    let (mut cluster, web) = shop();
    for pod in cluster
        .objects
        .iter_mut()
        .filter(|object| object["kind"] == "Pod")
    {
        let name = format!("lb-{}-x2v7q", pod["metadata"]["name"].as_str().unwrap());
        pod["metadata"]["name"] = json!(name);
    }
    for (kind, name, namespace, is_checked) in [
        ("Deployment", "lb-controller", NAMESPACE, false),
        ("DaemonSet", "lb-speaker", NAMESPACE, false),
        ("Deployment", "web", NAMESPACE, true),
        ("Deployment", "controller", NAMESPACE, true),
        ("Deployment", "lb-controller", "shop", true),
    ] {
        let input =
            manifest(web.clone()) + &manifest(json!({"kind": kind, "metadata": {"name": name}}));
        let (status, json) = plan(&cluster, &input, &["-n", namespace]);
        assert_eq!(status == 0, is_checked, "{name} in {namespace}");
        assert_eq!(
            json["unchecked"].to_string().contains("plan values.yaml"),
            !is_checked
        );
    }
}

#[test]
fn settings_in_values_are_checked_without_config_inline() {
    let mut cluster = with_pools(&[lan()]);
    cluster.serve("default/web", Some("192.0.2.1"));
    for (settings, expected) in [
        ("{layer2.ping: true}", [0, 0]),
        ("{layer2.interfaces: [eth9]}", [0, 1]),
        ("{defaults: other}", [1, 1]),
    ] {
        assert_eq!(
            exit_codes(&cluster, &format!("settings: {settings}")),
            expected
        );
    }
    // These values take the pools out of the ConfigMap, unless another values file has them.
    for (pools, expected) in [("", [0, 1]), ("configInline: null", [1, 1])] {
        let values = format!("settings: {{layer2.ping: true}}\n{pools}");
        assert_eq!(exit_codes(&shop().0, &values), expected);
    }
}

#[test]
fn repair_without_the_active_configuration_promises_only_the_ips() {
    let repair = manifest(config_map(NAMESPACE, "config", CONFIG));
    let output = printed(
        &rejecting(&CONFIG.replace("layer2", "Layer2")),
        "config.yaml",
        &repair,
    );
    let summary = output.lines().last().unwrap();
    assert!(
        summary.contains("keep their IPs") && summary.contains("announcements"),
        "{summary}"
    );
    assert!(!output.contains("unchanged"));
    assert_eq!(
        printed(&shop().0, "config.yaml", &repair),
        "2 Services are unchanged\n"
    );
}

#[test]
fn added_pool_passes_unless_a_list_of_interfaces_changes() {
    let advertisement = |name, interface, pools: &[&str]| {
        resource(
            "L2Advertisement",
            name,
            &json!({"interfaces": [interface], "ipAddressPools": pools}),
        )
    };
    let mut cluster = with_pools(&[lan()]);
    cluster.add(&advertisement("all", "eth0", &[]));
    let with_spare = |object: Value| format!("---\n{}\n---\n{object}", spare());
    assert_eq!(exit_codes(&cluster, &spare().to_string()), [0, 0]);
    assert_eq!(
        exit_codes(&cluster, &with_spare(advertisement("all", "eth1", &[]))),
        [0, 1]
    );
    assert_eq!(
        exit_codes(
            &cluster,
            &with_spare(advertisement("new", "eth1", &["spare"]))
        ),
        [0, 1]
    );

    // The addresses of an existing pool move to a new one, which another list selects.
    cluster.add(&advertisement("all", "eth0", &["lan"]));
    cluster.add(&advertisement("vlan", "eth0.20", &["moved"]));
    let split = format!(
        "---\n{}\n---\n{}",
        pool("lan", "192.0.2.1/32"),
        pool("moved", "192.0.2.2/32")
    );
    assert_eq!(exit_codes(&cluster, &split), [0, 1]);
}

#[test]
fn empty_input_is_called_empty() {
    let (cluster, _) = shop();
    for (input, is_empty) in [
        ("", true),
        ("\r\n---\r\n", true),
        ("{apiVersion: v1, kind: List, items: []}", true),
        (
            "{apiVersion: v1, kind: ServiceAccount, metadata: {name: web}}",
            false,
        ),
    ] {
        let output = printed(&cluster, "input.yaml", input);
        assert!(output.contains("error[no-config]") && !output.contains("unchanged"));
        assert_eq!(output.contains("is empty"), is_empty, "{input:?}");
    }
}

#[test]
fn advertisement_without_a_limit_is_for_all_and_a_missing_one_for_none() {
    let to_peers =
        |peers: &[&str]| resource("BGPAdvertisement", "routed", &json!({"peers": peers}));
    let on_interfaces =
        |names: &[&str]| resource("L2Advertisement", "all", &json!({"interfaces": names}));
    let of_other_pool = |mut advertisement: Value| {
        advertisement["spec"]["ipAddressPools"] = json!(["spare"]);
        advertisement
    };
    for (before, after, change) in [
        (
            to_peers(&["r1"]),
            to_peers(&["r1", "r2"]),
            "peers: r1 -> all",
        ),
        (to_peers(&["r1"]), to_peers(&[]), "peers: r1 -> all"),
        (to_peers(&[]), to_peers(&["r2"]), "peers: all -> r2"),
        (
            to_peers(&["r1"]),
            of_other_pool(to_peers(&["r1"])),
            "peers: r1 -> none",
        ),
        (
            on_interfaces(&["eth0"]),
            on_interfaces(&[]),
            "interfaces: eth0 -> all",
        ),
        (
            on_interfaces(&["eth0"]),
            of_other_pool(on_interfaces(&[])),
            "interfaces: eth0 -> none",
        ),
    ] {
        let mut cluster = with_pools(&[lan(), spare()]);
        for (name, address) in [("r1", "10.0.0.1"), ("r2", "10.0.0.2")] {
            let mut peer = resource(
                "BGPPeer",
                name,
                &json!({"myASN": 1, "peerASN": 2, "peerAddress": address}),
            );
            peer["apiVersion"] = json!("metallb.io/v1beta2");
            cluster.add(&peer);
        }
        cluster.add(&before);
        let output = printed(&cluster, "edit.yaml", &after.to_string());
        assert!(output.contains(&format!("pool lan changes {change}\n")));
    }
}
