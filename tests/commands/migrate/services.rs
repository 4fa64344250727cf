//! What the commands say about Services, and how they guard the way back.

use super::*;

pub(super) const SERVICES: &str = "/api/v1/services";

pub(super) fn service(name: &str, ip: &str, annotations: &Value, mut spec: Value) -> Value {
    spec["type"] = json!("LoadBalancer");
    json!({
        "metadata": {"namespace": "shop", "name": name, "annotations": annotations},
        "spec": spec,
        "status": {"loadBalancer": {"ingress": [{"ip": ip}]}},
    })
}

pub(super) fn with_services(services: &[Value]) -> Cluster {
    Cluster::new(&["worker"], &[]).with(SERVICES, json!({"items": services}))
}

/// Runs the command that a refusal ends with.
pub(super) fn accept(cluster: &Cluster, stderr: &str) -> (i32, String, String) {
    let command = stderr
        .lines()
        .last()
        .unwrap()
        .strip_prefix("    ferrolb migrate ");
    let mut args: Vec<&str> = command.expect(stderr).split(' ').collect();
    // Each run has a server and a kubeconfig of its own.
    let index = args
        .iter()
        .position(|word| *word == "--kubeconfig")
        .unwrap();
    args.drain(index..index + 2);
    cluster.migrate(&args)
}

#[test]
fn verify_names_each_service_that_would_go_down() {
    let stale = json!({"metallb.universe.tf/address-pool": "gone"});
    let ignored = json!({"metallb.io/loadBalancerIPs": "192.0.2.9"});
    let cluster = with_services(&[
        service("plain", "192.0.2.1", &json!({}), json!({})),
        service(
            "stale",
            "192.0.2.2",
            &stale,
            json!({"loadBalancerIP": "192.0.2.2"}),
        ),
        service("ignored", "192.0.2.3", &ignored, json!({})),
        service(
            "class",
            "192.0.2.4",
            &json!({}),
            json!({"loadBalancerClass": "a.b/c"}),
        ),
    ]);
    for (command, expected, severity) in [("verify", 1, "error"), ("convert", 0, "warning")] {
        let (status, _, stderr) = cluster.migrate(&[command]);
        assert_eq!(status, expected, "{stderr}");
        for (name, code) in [
            ("stale", "pool"),
            ("ignored", "address"),
            ("class", "class"),
        ] {
            let names_it = |line: &str| {
                line.starts_with(&format!("{severity}: Service shop/{name} "))
                    && line.ends_with(&format!("[service-{code}]"))
            };
            assert!(stderr.lines().any(names_it), "{name}: {stderr}");
        }
        assert_eq!(
            stderr.matches("    kubectl --kubeconfig=").count(),
            2,
            "{stderr}"
        );
        assert!(
            !stderr.contains("shop/plain") && !stderr.contains("delete"),
            "{stderr}"
        );
    }
    let (status, stdout, stderr) = accept(&cluster, &cluster.migrate(&["verify"]).2);
    assert_eq!(
        (status, &*stdout),
        (0, "accepted: 3 differences\n"),
        "{stderr}"
    );
}

#[test]
fn verify_passes_with_gains_and_with_faults_of_both_formats() {
    let gains =
        json!({"metallb.universe.tf/address-pool": "gone", "metallb.io/address-pool": "lan"});
    let cluster = with_services(&[
        service("gains", "", &gains, json!({})),
        service(
            "pending",
            "",
            &json!({}),
            json!({"loadBalancerIP": "198.51.100.1"}),
        ),
        service("outside", "198.51.100.2", &json!({}), json!({})),
        service(
            "theirs",
            "198.51.100.3",
            &json!({}),
            json!({"loadBalancerClass": "a.b/c"}),
        ),
    ]);
    let (status, _, stderr) = cluster.migrate(&["verify"]);
    assert_eq!((status, messages(&stderr)), (0, 1), "{stderr}");
    assert!(stderr.contains("warning: Service shop/outside"), "{stderr}");
}

#[test]
fn ip_of_an_earlier_configuration_counts_as_working() {
    let controller = json!({
        "metadata": {"namespace": "metallb-system", "name": "controller"},
        "spec": {"containers": [{"name": "controller", "image": "metallb/controller:v0.12.1"}]},
    });
    let metrics =
        "metallb_k8s_client_config_loaded_bool 1\nmetallb_k8s_client_config_stale_bool 1\n";
    let (status, _, stderr) =
        with_services(&[service("old", "198.51.100.2", &json!({}), json!({}))])
            .with(PODS, json!({"items": [controller]}))
            .with(
                &format!("{PODS}/controller:7472/proxy/metrics"),
                json!(metrics),
            )
            .migrate(&["verify"]);
    assert!(
        status == 1 && stderr.contains("error: Service shop/old"),
        "{stderr}"
    );
}

#[test]
fn annotation_that_older_releases_ignore_is_a_warning() {
    let both = json!({"metallb.universe.tf/address-pool": "LAN", "metallb.io/address-pool": "lan"});
    let config = "address-pools: [{name: LAN, protocol: layer2, addresses: [192.0.2.0/28]}]";
    let cluster = with_services(&[service("web", "192.0.2.1", &both, json!({}))])
        .with(CONFIG_MAP, json!({"data": {"config": config}}));
    for (args, is_warned) in [
        (&["verify"][..], true),
        (&["convert", "--target", "0.13.7"], true),
        (&["convert"], false),
    ] {
        let (status, _, stderr) = cluster.migrate(args);
        assert_eq!(
            (status, stderr.contains("[newer-annotation]")),
            (0, is_warned),
            "{stderr}"
        );
    }
}

#[test]
fn services_that_cannot_be_read_are_not_checked() {
    let cluster = with_services(&[]).failing(SERVICES, 403);
    for command in ["verify", "convert", "reverse"] {
        let (status, _, stderr) = cluster.migrate(&[command]);
        assert!(
            status == 0 && stderr.contains("[services-not-checked]"),
            "{stderr}"
        );
        assert!(
            stderr.contains("from the cluster of context test"),
            "{stderr}"
        );
    }
}

#[test]
fn each_refusal_on_the_way_back_can_be_overridden() {
    let healthy = || with_services(&[service("web", "192.0.2.1", &json!({}), json!({}))]);
    let with_config = |text: &str| healthy().with(CONFIG_MAP, json!({"data": {"config": text}}));
    let with_resource = |plural: &str, spec: Value| {
        let items = json!({"items": [{"metadata": {"name": "lan"}, "spec": spec}]});
        healthy().with(&format!("{RESOURCES}/{plural}"), items)
    };
    let pools = |cidr: &str| {
        format!("address-pools: [{{name: lan, protocol: layer2, addresses: [{cidr}]}}]")
    };
    let rollback = &["verify", "--rollback"][..];
    let without_crds = healthy().failing(&format!("{RESOURCES}/ipaddresspools"), 404);
    assert_eq!(
        without_crds
            .with(PODS, json!({"items": []}))
            .migrate(rollback)
            .0,
        0
    );
    for (cluster, args) in [
        (healthy().failing(CONFIG_MAP, 404), rollback),
        (healthy().failing(SERVICES, 403), rollback),
        (with_config("address-pools: ["), rollback),
        (with_config(&pools("192.0.2.8/29")), rollback),
        (
            with_config(&(pools("192.0.2.0/28") + "\nbfd-profiles: [{name: a}]")),
            rollback,
        ),
        (with_config(&pools("192.0.2.8/29")), &["verify"]),
        (
            with_resource("ipaddresspools", json!({"addresses": ["192.0.2"]})),
            &["verify"],
        ),
        (
            with_resource("l2advertisements", json!({"interfaces": ["eth0"]})),
            &["verify"],
        ),
        (
            with_resource("l2advertisements", json!({"interfaces": ["eth0"]})),
            &["reverse"],
        ),
    ] {
        let (status, stdout, stderr) = cluster.migrate(args);
        assert_eq!((status, &*stdout), (1, ""), "{stderr}");
        let (status, _, stderr) = accept(&cluster, &stderr);
        assert_eq!(status, 0, "{stderr}");
    }
}

#[test]
fn reverse_writes_nothing_without_a_pool() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "previous").unwrap();
    let (status, _, stderr) = with_services(&[])
        .with(&format!("{RESOURCES}/ipaddresspools"), json!({"items": []}))
        .migrate(&["reverse", "-o", file.path().to_str().unwrap()]);
    assert!(status == 1 && stderr.contains("[no-config]"), "{stderr}");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "previous");
}

#[test]
fn renamed_pool_blames_only_the_services_that_request_it() {
    let renamed = json!({"metadata": {"name": "office"}, "spec": {"addresses": ["192.0.2.0/28"]}});
    for (annotations, is_affected) in [
        (json!({"metallb.universe.tf/address-pool": "lan"}), true),
        (json!({}), false),
    ] {
        let cluster = with_services(&[service("web", "192.0.2.1", &annotations, json!({}))]).with(
            &format!("{RESOURCES}/ipaddresspools"),
            json!({"items": [renamed]}),
        );
        let (status, _, stderr) = cluster.migrate(&["verify"]);
        assert_eq!(status, 1, "{stderr}");
        assert_eq!(stderr.contains("shop/web"), is_affected, "{stderr}");
        let difference = stderr
            .lines()
            .find(|line| line.contains("lan is renamed to office"));
        assert!(!difference.unwrap().contains("Services"), "{stderr}");
    }
}
