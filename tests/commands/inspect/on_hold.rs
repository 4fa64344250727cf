//! Services with the patch that `migrate verify` prints for pending Services.

use super::explain::ROLES;
use super::instructions::metallb;
use super::*;

/// Adds `shop/web`, which has `ip`, and requests IPs in its annotation and its `spec.loadBalancerIP`.
fn with_request(mut cluster: Cluster, ip: Option<&str>, annotation: &str, spec: &str) -> Cluster {
    let mut service = cluster.serve("shop/web", ip);
    service["metadata"]["annotations"] = json!({"metallb.universe.tf/loadBalancerIPs": annotation});
    service["spec"]["loadBalancerIP"] = json!(spec);
    cluster.add(&service);
    cluster
}

fn assert_hold(cluster: &Cluster, args: &[&str], is_on_hold: bool) {
    let report = cluster.read(args);
    assert_eq!(codes(&report), ["invalid-request"]);
    let problem = &report["problems"][0];
    assert_eq!(problem["severity"], "error");
    for (field, part) in [
        ("message", "is on hold"),
        ("fix", "remove `on-hold:`"),
        (
            "fix",
            "metallb.universe.tf/loadBalancerIPs and metallb.io/loadBalancerIPs",
        ),
        ("fix", "that is then empty"),
    ] {
        let text = problem[field].as_str().unwrap();
        assert_eq!(text.contains(part), is_on_hold, "{text}");
    }
}

#[test]
fn status_and_explain_name_the_hold_and_how_to_end_it() {
    for product in [Cluster::new(NAMESPACE), metallb("v0.12.1")] {
        for (annotation, spec) in [
            ("on-hold:", ""),
            ("on-hold:", "192.0.2.1"),
            ("on-hold:192.0.2.1", ""),
        ] {
            let cluster = with_request(product.clone(), None, annotation, spec);
            assert_hold(&cluster, &["status"], true);
            assert_hold(&cluster, &["explain", "shop/web"], true);
        }
    }
}

#[test]
fn role_for_applications_sees_the_hold() {
    let mut cluster = with_request(metallb("v0.12.1"), None, "on-hold:", "");
    cluster.forbidden = ROLES[1].to_vec();
    assert_hold(&cluster, &["explain", "shop/web"], true);
}

#[test]
fn other_invalid_requests_keep_their_advice() {
    for (ip, annotation, spec) in [
        (None, "typo", ""),
        (None, "192.0.2.1", "192.0.2.1"),
        (Some("192.0.2.1"), "on-hold:", ""),
    ] {
        let cluster = with_request(Cluster::new(NAMESPACE), ip, annotation, spec);
        assert_hold(&cluster, &["status"], false);
    }
}
