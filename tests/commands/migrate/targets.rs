//! `verify` for the program that comes next.

use super::services::{SERVICES, accept, service, with_services};
use super::*;

fn plain(name: &str, ip: &str) -> Value {
    service(name, ip, &json!({}), json!({}))
}

/// The Services after the printed `kubectl patch` commands.
pub(super) fn repaired(services: &[Value], stderr: &str) -> Value {
    let mut services = services.to_vec();
    for (_, command) in stderr
        .lines()
        .filter_map(|line| line.split_once(" patch service -n shop "))
    {
        let (name, patch) = command.split_once(" --type=merge -p ").unwrap();
        let patch: Value = serde_json::from_str(patch.trim_matches('\'')).unwrap();
        let service = services
            .iter_mut()
            .find(|service| service["metadata"]["name"] == name)
            .unwrap();
        for path in ["/metadata/annotations", "/spec"] {
            for (key, value) in patch
                .pointer(path)
                .and_then(Value::as_object)
                .into_iter()
                .flatten()
            {
                service.pointer_mut(path).unwrap()[key] = value.clone();
            }
        }
        if patch["spec"]["ipFamilyPolicy"] == "SingleStack" {
            service["spec"]["clusterIPs"]
                .as_array_mut()
                .unwrap()
                .truncate(1);
        }
    }
    json!({"items": services})
}

#[test]
fn services_that_need_ferrolb_fail_for_metallb_until_they_are_repaired() {
    let by_port = |port: u16| {
        service(
            &format!("port{port}"),
            "192.0.2.1",
            &json!({}),
            json!({"ports": [{"port": port}]}),
        )
    };
    let spec = json!({"ipFamilyPolicy": "PreferDualStack", "clusterIPs": ["10.96.0.2", "fd00::2"], "loadBalancerIP": "192.0.2.2"});
    let prefers = service("web", "192.0.2.2", &json!({}), spec);
    for services in [vec![by_port(22), by_port(80), by_port(443)], vec![prefers]] {
        let mut cluster = with_services(&services);
        let settings = "assignment: {pools: [{name: lan, share: ports}]}";
        cluster.0.get_mut(CONFIG_MAP).unwrap()["data"]["ferrolb"] = settings.into();
        let migrated = cluster
            .clone()
            .with(CONFIG_MAP, json!({"data": {"ferrolb": settings}}));
        let (status, _, stderr) = cluster.migrate(&["verify"]);
        assert_eq!((status, messages(&stderr)), (0, 0), "{stderr}");
        for (cluster, flag) in [
            (&cluster, "--target=0.13.7"),
            (&cluster, "--target=0.16"),
            (&cluster, "--rollback"),
            (&migrated, "--target=0.16"),
        ] {
            let (status, _, stderr) = cluster.migrate(&["verify", flag]);
            assert!(
                status == 1 && stderr.contains("[service-address]"),
                "{flag}: {stderr}"
            );
            let cluster = cluster.clone().with(SERVICES, repaired(&services, &stderr));
            let (status, _, stderr) = cluster.migrate(&["verify", flag]);
            assert_eq!((status, messages(&stderr)), (0, 0), "{flag}: {stderr}");
        }
    }
}

#[test]
fn pending_service_stops_only_releases_before_0_14() {
    let other_class = service("vpn", "", &json!({}), json!({"loadBalancerClass": "a.b/c"}));
    for (pending, flag, is_stopped) in [
        (plain("late", ""), "--rollback", true),
        (plain("late", ""), "--target=0.13", true),
        (plain("late", ""), "--target=0.14", false),
        (other_class.clone(), "--rollback", true),
        (other_class, "--target=0.13", false),
    ] {
        let services = [plain("web", "192.0.2.1"), pending];
        let cluster = with_services(&services);
        let (status, _, stderr) = cluster.migrate(&["verify", flag]);
        assert_eq!(
            (status == 1, stderr.contains("[pending-services]")),
            (is_stopped, is_stopped),
            "{flag}: {stderr}"
        );
        if is_stopped {
            assert_eq!(accept(&cluster, &stderr).0, 0);
            let on_hold = cluster.with(SERVICES, repaired(&services, &stderr));
            assert_eq!(on_hold.migrate(&["verify", flag]).0, 0);
        }
    }
}

#[test]
fn target_decides_whether_the_only_node_is_excluded() {
    for (release, expected) in [("0.13", 0), ("0.16", 1)] {
        let (status, _, stderr) =
            Cluster::new(&["main"], &[]).migrate(&["verify", "--target", release]);
        assert_eq!(status, expected, "{stderr}");
    }
}

#[test]
fn target_decides_whether_a_peer_needs_both_families() {
    let addresses = json!(["192.0.2.0/28", "2001:db8::/124"]);
    let config = json!({
        "peers": [{"my-asn": 1, "peer-asn": 2, "peer-address": "192.0.2.99"}],
        "address-pools": [{"name": "lan", "protocol": "bgp", "addresses": addresses}],
    });
    let one = |spec| json!({"items": [{"metadata": {"name": "lan"}, "spec": spec}]});
    let cluster = with_services(&[service(
        "web",
        "2001:db8::1",
        &json!({}),
        json!({"clusterIP": "fd00::1"}),
    )])
    .with(CONFIG_MAP, json!({"data": {"config": config.to_string()}}))
    .with(
        &format!("{RESOURCES}/ipaddresspools"),
        one(json!({"addresses": addresses})),
    )
    .with(
        &format!("{RESOURCES}/l2advertisements"),
        json!({"items": []}),
    )
    .with(&format!("{RESOURCES}/bgpadvertisements"), one(json!({})))
    .with(
        &format!("{RESOURCES}/bgppeers").replace("v1beta1", "v1beta2"),
        one(json!({"myASN": 1, "peerASN": 2, "peerAddress": "192.0.2.99"})),
    );
    for (release, expected) in [("0.13.7", 0), ("0.16", 1)] {
        let (status, _, stderr) =
            cluster.migrate(&["verify", "--bgp-mode=frr", "--target", release]);
        assert_eq!(status, expected, "{stderr}");
    }
}

#[test]
fn controller_that_may_not_read_the_resources_is_an_error() {
    let controller = json!({"metadata": {"name": "controller"}, "spec": {"containers": [{"name": "controller"}]}});
    let cluster =
        with_services(&[plain("web", "192.0.2.1")]).with(PODS, json!({"items": [controller]}));
    for (flags, expected, is_reported) in [
        (&[][..], 1, true),
        (&["--strict"], 1, true),
        (&["--allow=no-permission"], 0, true),
        (&["--target=0.16"], 0, false),
        (&["--strict", "--target=0.16"], 0, false),
    ] {
        let (status, stdout, stderr) = cluster.migrate(&[&["verify"], flags].concat());
        assert_eq!(
            (status, stderr.contains("[no-permission]")),
            (expected, is_reported),
            "{stderr}"
        );
        assert_eq!(stdout.starts_with("equivalent"), !is_reported, "{stdout}");
    }
}

#[test]
fn strict_needs_access_to_the_services_but_no_service() {
    let (status, stdout, stderr) = with_services(&[]).migrate(&["verify", "--strict"]);
    assert_eq!((status, messages(&stderr)), (0, 0), "{stderr}");
    assert!(!stdout.contains("not checked"), "{stdout}");

    let forbidden = with_services(&[]).failing(SERVICES, 403);
    let (status, _, stderr) = forbidden.migrate(&["verify", "--strict"]);
    assert_eq!((status, accept(&forbidden, &stderr).0), (1, 0), "{stderr}");

    let (status, stdout, _) = forbidden.migrate(&["verify", "--rollback", "--services=/dev/null"]);
    assert!(
        status == 0 && stdout.ends_with("1 pool; 1 input not checked\n"),
        "{stdout}"
    );
}

#[test]
fn target_needs_access_to_the_services_of_a_cluster() {
    let command = ["verify", "--target=0.16"];
    let with_config_map = with_services(&[plain("web", "192.0.2.1")]);
    let migrated = with_config_map.clone().failing(CONFIG_MAP, 404);
    for cluster in [with_config_map, migrated] {
        let (status, _, stderr) = cluster.migrate(&command);
        assert_eq!((status, messages(&stderr)), (0, 0), "{stderr}");

        let forbidden = cluster.failing(SERVICES, 403);
        let (status, stdout, stderr) = forbidden.migrate(&command);
        assert_eq!((status, &*stdout), (1, ""), "{stderr}");
        assert!(stderr.contains("[services-not-checked]"), "{stderr}");
        assert_eq!(accept(&forbidden, &stderr).0, 0, "{stderr}");

        let from_file = [&command[..], &["--services=/dev/null"]].concat();
        assert_eq!(forbidden.migrate(&from_file).0, 0);
    }
}

#[test]
fn flag_for_excluded_nodes_counts_and_is_advised_only_if_the_target_has_it() {
    const FLAG: &str = "--ignore-exclude-lb";
    for (target, has_flag) in [("--target=0.14.3", false), ("--target=0.14.4", true)] {
        for command in ["convert", "verify"] {
            let (_, _, stderr) = Cluster::new(&["main"], &[]).migrate(&[command, target]);
            assert!(stderr.contains("[excluded-nodes]"), "{stderr}");
            assert_eq!(stderr.contains(FLAG), has_flag, "{stderr}");
        }
        let (status, _, stderr) = Cluster::new(&["main"], &[FLAG]).migrate(&["verify", target]);
        assert_eq!(status == 0, has_flag, "{stderr}");
    }
}

#[test]
fn field_that_the_target_ignores_is_a_warning() {
    let spec =
        json!({"addresses": ["192.0.2.0/28"], "serviceAllocation": {"namespaces": ["shop"]}});
    let pools = json!({"items": [{"metadata": {"name": "lan"}, "spec": spec}]});
    let cluster = with_services(&[plain("web", "192.0.2.1")])
        .failing(CONFIG_MAP, 404)
        .with(&format!("{RESOURCES}/ipaddresspools"), pools);
    for (release, is_ignored) in [("0.13.7", true), ("0.13.8", false)] {
        let (status, _, stderr) = cluster.migrate(&["verify", "--target", release]);
        let is_named = stderr.contains("serviceAllocation of IPAddressPool lan [newer-field]");
        assert_eq!((status, is_named), (0, is_ignored), "{stderr}");
    }
}

#[test]
fn allocation_that_selects_nothing_is_a_warning_before_0_15() {
    for (allocation, is_automatic, release, is_warned) in [
        (json!({}), true, "0.13.10", true),
        (json!({"priority": 5, "namespaces": []}), true, "0.14", true),
        (json!({}), true, "0.15.0", false),
        (json!({}), true, "0.13.7", false),
        (json!({}), false, "0.14", false),
        (json!({"namespaces": ["shop"]}), true, "0.14", false),
    ] {
        let spec = json!({"addresses": ["192.0.2.0/28"], "autoAssign": is_automatic, "serviceAllocation": allocation});
        let pools = json!({"items": [{"metadata": {"name": "lan"}, "spec": spec}]});
        let (status, _, stderr) = with_services(&[plain("web", "192.0.2.1")])
            .failing(CONFIG_MAP, 404)
            .with(&format!("{RESOURCES}/ipaddresspools"), pools)
            .migrate(&["verify", "--target", release]);
        assert_eq!(
            (status, stderr.contains("[empty-allocation]")),
            (0, is_warned),
            "{stderr}"
        );
    }
}

#[test]
fn annotation_that_the_target_ignores_is_a_warning() {
    let new_prefix = json!({"metallb.io/loadBalancerIPs": "192.0.2.1"});
    let mut both_prefixes = new_prefix.clone();
    both_prefixes["metallb.universe.tf/loadBalancerIPs"] = json!("192.0.2.1");
    let extension = json!({"ferrolb.io/announce-without-endpoints": "true"});
    for (annotations, release, is_ignored) in [
        (&new_prefix, "0.14.8", true),
        (&new_prefix, "0.14.9", false),
        (&both_prefixes, "0.14.8", false),
        (&extension, "0.16", true),
    ] {
        let (status, _, stderr) =
            with_services(&[service("web", "192.0.2.1", annotations, json!({}))])
                .failing(CONFIG_MAP, 404)
                .migrate(&["verify", "--target", release]);
        let is_named = stderr.contains("shop/web [newer-annotation]");
        assert_eq!((status, is_named), (0, is_ignored), "{stderr}");
    }
}

#[test]
fn peer_with_disable_mp_keeps_its_routes() {
    let web = service("web", "192.0.2.1", &json!({}), json!({}));
    let peer = json!({"myASN": 1, "peerASN": 1, "peerAddress": "198.51.100.1", "disableMP": true});
    let cluster = with_services(&[web])
        .failing(CONFIG_MAP, 404)
        .with_specs("bgpadvertisements", &[json!({})])
        .with_peers(&[peer]);
    for release in ["0.13.12", "0.14.3", "0.14.4", "0.14.9", "0.15.0"] {
        let (status, _, stderr) =
            cluster.migrate(&["verify", "--bgp-mode=frr", "--target", release]);
        assert_eq!(status, 0, "{release}: {stderr}");
    }
}

/// A peer of the ConfigMap gets the routes of both families.
#[test]
fn disable_mp_ends_the_routes_of_the_other_family_if_the_release_knows_it() {
    let config = json!({
        "peers": [{"my-asn": 1, "peer-asn": 1, "peer-address": "2001:db8::1"}],
        "address-pools": [{"name": "lan", "protocol": "bgp", "addresses": ["192.0.2.0/28"]}],
    });
    let peer = json!({"myASN": 1, "peerASN": 1, "peerAddress": "2001:db8::1", "disableMP": true});
    let cluster = with_services(&[plain("web", "192.0.2.1")])
        .with(CONFIG_MAP, json!({"data": {"config": config.to_string()}}))
        .with_specs("l2advertisements", &[])
        .with_specs("bgpadvertisements", &[json!({})])
        .with_peers(&[peer]);
    for (release, is_lost) in [("0.14.3", false), ("0.14.4", true)] {
        let (status, _, stderr) =
            cluster.migrate(&["verify", "--bgp-mode=frr", "--target", release]);
        assert_eq!(
            (status, stderr.contains("[service-not-announced]")),
            (i32::from(is_lost), is_lost),
            "{release}: {stderr}"
        );
    }
}
