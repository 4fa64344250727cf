//! `explain` for an IP, and for accounts that may not read the load balancer.

use super::applications::{application_pod, parked, without_endpoint};
use super::ip_changes::{lan, resource, spare, with_pools};
use super::*;

/// What Kubernetes' role `view` in all namespaces, and `edit` in the Service's namespace, do not permit.
pub(super) const ROLES: [&[&str]; 2] = [
    &["/nodes", "/proxy/", "/secrets"],
    &[
        "/nodes",
        "/metallb-system",
        "/v1/daemonsets",
        "/v1/services",
        "/v1/pods",
        "/v1/deployments",
    ],
];

fn explained_services(output: &Output) -> Vec<String> {
    serde_json::Deserializer::from_slice(&output.stdout)
        .into_iter::<Value>()
        .map(|explanation| explanation.unwrap()["service"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn ip_selects_the_services_that_have_or_request_it() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("shop/web", Some("192.0.2.1"));
    cluster.serve("shop/six", Some("2001:db8::1"));
    cluster.serve("svc/mail", Some("192.0.2.2"));
    let mut second = cluster.serve("blog/web", None);
    second["spec"]["loadBalancerIP"] = json!("192.0.2.2");
    cluster.add(&second);
    for (args, expected) in [
        (&["192.0.2.1"][..], &["shop/web"][..]),
        (&["192.0.2.1", "-n", NAMESPACE], &["shop/web"]),
        (&["2001:DB8:0::1"], &["shop/six"]),
        (&["192.0.2.2"], &["svc/mail", "blog/web"]),
        (&["192.0.2.2", "-n", "svc"], &["svc/mail"]),
    ] {
        let output = cluster.run(&[&["explain", "-o", "json"], args].concat());
        assert_eq!(explained_services(&output), expected);
    }
    for (ip, code) in [("192.0.2.1", 0), ("192.0.2.2", 1), ("192.0.2.3", 2)] {
        assert_eq!(cluster.run(&["explain", ip]).status.code(), Some(code));
    }
    let output = cluster.run(&["explain", "10.96.0.1"]);
    assert!(text(&output.stderr).contains("cluster IP"));
}

#[test]
fn role_for_applications_shows_the_pods_and_names_the_missing_permission() {
    for role in ROLES {
        let mut cluster = without_endpoint(&json!({"app": "staging"}));
        cluster.forbidden = role.to_vec();
        let explain = |cluster: &Cluster| cluster.read(&["explain", "-n", "shop", "192.0.2.2"]);
        assert_eq!(codes(&explain(&cluster)), ["no-endpoint"]);

        cluster.add(&application_pod("staging", &json!({"app": "staging"})));
        let explanation = explain(&cluster);
        assert_eq!(codes(&explanation), [""; 0]);
        assert_eq!(details(&explanation, "pods"), ["Pod staging"]);
        assert!(explanation["verdict"].to_string().contains("possibly"));
        assert!(details(&explanation, "not known")[0].contains("cannot list"));

        let mut cluster = parked("Deployment");
        cluster.forbidden = role.to_vec();
        cluster.add(&json!({
            "kind": "Event", "metadata": {"namespace": "shop", "name": "event"},
            "involvedObject": {"kind": "Service", "name": "staging"}, "message": "compare the selector [no-endpoint]",
        }));
        let explanation = explain(&cluster);
        assert!(explanation["parked"] == true && !explanation.to_string().contains("no-endpoint"));

        cluster.forbidden.push("/shop/");
        let output = cluster.run(&["explain", "shop/staging"]);
        assert_eq!(output.status.code(), Some(2));
    }
}

#[test]
fn role_for_applications_learns_from_the_events_why_there_is_no_ip() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.forbidden = ROLES[1].to_vec();
    let mut service = cluster.serve("shop/web", None);
    service["metadata"]["creationTimestamp"] = json!("2000-01-01T00:00:00Z");
    cluster.add(&service);
    assert_eq!(
        codes(&cluster.read(&["explain", "shop/web"])),
        ["service-stalled"]
    );
    for (time, code) in [
        ("11:00:00", "unknown-pool"),
        ("10:00:00", "no-free-address"),
    ] {
        cluster.add(&json!({
            "kind": "Event", "metadata": {"namespace": "shop", "name": code},
            "involvedObject": {"kind": "Service", "name": "web"}, "lastTimestamp": format!("2001-01-01T{time}Z"),
            "reason": "AllocationFailed", "message": format!("Failed to allocate IP [{code}]"),
        }));
    }
    assert_eq!(
        codes(&cluster.read(&["explain", "shop/web"])),
        ["unknown-pool"]
    );
}

#[test]
fn missing_permission_for_the_pods_is_not_blamed_on_a_firewall() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.forbidden = vec!["/proxy/"];
    let status = cluster.read(&["status"]);
    assert!(message(&status, "unreachable").contains("pods/proxy"));
    assert!(!status["problems"].to_string().contains("7472"));
}

#[test]
fn pool_annotation_that_a_requested_ip_overrides_is_named() {
    for (pool, is_ignored) in [("hands-off", true), ("default", false)] {
        let mut cluster = Cluster::new(NAMESPACE);
        let mut service = cluster.serve("shop/api", Some("192.0.2.5"));
        service["spec"]["loadBalancerIP"] = json!("192.0.2.5");
        service["metadata"]["annotations"] = json!({"metallb.universe.tf/address-pool": pool});
        cluster.add(&service);
        let line = details(&cluster.read(&["explain", "shop/api"]), "address").concat();
        assert_eq!(line.contains("address-pool"), is_ignored, "{line}");
    }
}

#[test]
fn fix_of_an_invalid_request_begins_with_the_correction() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut service = cluster.serve("shop/api", Some("192.0.2.5"));
    service["spec"]["loadBalancerIP"] = json!("192.0.2.5/32");
    cluster.add(&service);
    let explanation = cluster.read(&["explain", "shop/api"]);
    let fix = explanation["problems"][0]["fix"].as_str().unwrap();
    assert!(fix.starts_with("write 192.0.2.5;"), "{fix}");
}

#[test]
fn next_nodes_have_an_order_only_if_there_are_several() {
    for (candidates, expected) in [
        (&["node-1"][..], &[][..]),
        (
            &["node-1", "node-2"],
            &["node-2 would take over in a failover"],
        ),
        (
            &["node-1", "node-3", "node-2"],
            &["node-3, node-2 would take over in a failover, in this order"],
        ),
    ] {
        let mut cluster = drain::announced_by("layer2", &[1]);
        cluster.routes.insert(
            "speaker-1/state/services/default/web".to_owned(),
            json!({"candidates": candidates}),
        );
        assert_eq!(
            details(&cluster.read(&["explain", "web"]), "next"),
            expected
        );
    }
}

#[test]
fn policy_cluster_is_named_as_the_cause_of_routes_from_nodes_without_a_pod() {
    for (uses_bgp, is_local, expected) in [
        (false, false, false),
        (true, true, false),
        (true, false, true),
    ] {
        let mut cluster = drain::announced_by(if uses_bgp { "bgp" } else { "layer2" }, &[1]);
        cluster.routes.insert(
            "speaker-1/state/services/default/web".to_owned(),
            json!({"usesBgp": uses_bgp, "isLocal": is_local, "hasEndpoint": true, "endpointNodes": ["node-1"]}),
        );
        let line = details(&cluster.read(&["explain", "web"]), "endpoints").concat();
        assert_eq!(
            line.contains("nodes without a pod advertise"),
            expected,
            "{line}"
        );
    }
}

#[test]
fn advertisement_with_as_path_prepend_is_no_problem() {
    let explanation = |spec| {
        let advertisement = resource("BGPAdvertisement", "all", &spec);
        with_pools(&[lan(), spare(), advertisement]).read(&["explain", "web"])
    };
    let [plain, prepended] = [json!({}), json!({"asPathPrepend": 3})].map(explanation);
    assert_eq!(codes(&prepended), codes(&plain));
    assert_eq!(prepended["details"], plain["details"]);
}
