//! `ferrolb check` on a Service with a `loadBalancerClass`.

use crate::folder::Folder;

const POOLS: &str = "address-pools: [{name: lan, protocol: layer2, addresses: [192.0.2.0/28]}]";

/// The exit code of `check --strict`, and the output.
fn check(class: &str, annotations: &str, fields: &str) -> (i32, String) {
    let service = format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: web, annotations: {{{annotations}}}}}, \
         spec: {{type: LoadBalancer, loadBalancerClass: {class}, ports: [{{port: 80}}], {fields}}}}}"
    );
    Folder::new(&[("pools.yaml", POOLS), ("web.yaml", &service)]).run("check --strict .")
}

#[test]
fn service_of_another_load_balancer_gets_only_a_note() {
    for (annotations, fields) in [
        ("", ""),
        ("", "loadBalancerIP: 198.51.100.1"),
        ("kube-vip.io/loadbalancerIPs: 198.51.100.1", ""),
    ] {
        let (code, output) = check("example.com/other", annotations, fields);
        assert!(code == 0 && output.contains("note: ") && output.contains("[other-class]"));
    }
}

#[test]
fn service_that_may_be_ours_keeps_its_warning() {
    for (class, annotations, fields) in [
        ("example.com/other", "", "loadBalancerIP: 192.0.2.1"),
        (
            "example.com/other",
            "metallb.universe.tf/address-pool: lan",
            "",
        ),
        (
            "example.com/other",
            "metallb.universe.tf/loadBalancerIPs: 198.51.100.1",
            "",
        ),
        (
            "example.com/other",
            "kube-vip.io/loadbalancerIPs: 192.0.2.1",
            "",
        ),
        ("metallb.io/metallb", "", ""),
    ] {
        let (code, output) = check(class, annotations, fields);
        let is_warning = |line: &str| line.contains("warning: ") && line.contains("[other-class]");
        assert!(code == 1 && output.lines().any(is_warning));
    }
}

#[test]
fn request_is_still_checked_without_pools() {
    let service = "{apiVersion: v1, kind: Service, metadata: {name: web}, \
        spec: {type: LoadBalancer, loadBalancerClass: example.com/lan, loadBalancerIP: 192.0.2, ports: [{port: 80}]}}";
    let (code, output) = Folder::new(&[("web.yaml", service)]).run("check web.yaml");
    assert!(code == 1 && output.contains("[invalid-request]"));
}

#[test]
fn null_is_no_class() {
    for class in ["null", "~", ""] {
        let (code, output) = check(class, "", "loadBalancerIP: 198.51.100.1");
        assert!(code == 1 && !output.contains("[other-class]"));
        let (code, output) = check(class, "", "loadBalancerIP: 192.0.2.1");
        assert!(code == 0 && !output.contains("[other-class]"));
    }
    assert!(check("'null'", "", "").1.contains("[other-class]"));
}

#[test]
fn exported_service_with_a_null_class_must_keep_its_ip() {
    for (class, expected) in [("null", 1), ("example.com/other", 0)] {
        let service = format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: web}}, spec: {{type: LoadBalancer, loadBalancerClass: {class}, \
             ports: [{{port: 80}}]}}, status: {{loadBalancer: {{ingress: [{{ip: 198.51.100.1}}]}}}}}}"
        );
        let (code, output) =
            Folder::new(&[("pools.yaml", POOLS), ("web.yaml", &service)]).run("check --strict .");
        assert_eq!(code, expected);
        assert_eq!(output.contains("[address-changing]"), expected == 1);
    }
}
