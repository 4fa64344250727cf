//! The commands beside the objects that k3s creates.

use super::*;

const FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";

fn daemon_set(name: &str) -> Value {
    json!({"kind": "DaemonSet", "metadata": {"namespace": "kube-system", "name": name}})
}

#[test]
fn servicelb_is_one_error_although_the_status_is_right() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("default/web", Some("192.0.2.1"));
    cluster.add(&daemon_set("svclb-web-0a1b2c3d"));
    cluster.add(&daemon_set("svclb-traefik-4e5f6a7b"));
    for _ in 0..2 {
        for command in [&["status"][..], &["explain", "web"], &["preflight"]] {
            let output = cluster.run(command);
            assert_eq!(output.status.code(), Some(1), "{command:?}");
            let output = text(&output.stdout);
            assert_eq!(output.matches("error[").count(), 1, "{output}");
            assert!(output.contains("error[other-load-balancer]"), "{output}");
            assert!(output.contains("disable: [servicelb]"), "{output}");
        }
        cluster.report_error("controller", "default/web", "other-writer");
    }
}

#[test]
fn kube_vip_is_only_a_warning_of_preflight_and_hides_no_error() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut service = cluster.serve("default/web", Some("192.0.2.1"));
    cluster.add(&daemon_set("kube-vip-ds"));
    assert_eq!(codes(&cluster.read(&["status"])), [""; 0]);
    let output = cluster.run(&["preflight"]);
    assert_eq!(output.status.code(), Some(0));
    assert!(text(&output.stdout).contains("svc_enable=false"));

    service["metadata"]["annotations"] = json!({"kube-vip.io/vipHost": "node-1"});
    cluster.add(&service);
    cluster.report_error("controller", "default/web", "other-writer");
    let status = cluster.read(&["status"]);
    assert_eq!(codes(&status), ["other-writer", "other-load-balancer"]);
}

#[test]
fn preflight_finds_servicelb_before_the_first_installation() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster
        .objects
        .retain(|object| object["metadata"]["namespace"] != NAMESPACE);
    let output = cluster.run(&["preflight"]);
    assert_eq!(output.status.code(), Some(0));
    assert!(text(&output.stdout).starts_with("Neither FerroLB nor MetalLB"));

    cluster.add(&daemon_set("svclb-traefik-4e5f6a7b"));
    let output = cluster.run(&["preflight"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stdout).contains("error[other-load-balancer]"));

    let elsewhere = Cluster::new("lb").run(&["preflight", "-n", "typo"]);
    assert_eq!(elsewhere.status.code(), Some(2));
}

#[test]
fn deleted_service_that_waits_for_servicelb_is_named() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut service = cluster.serve("shop/web", Some("192.0.2.1"));
    for (finalizer, deleted_at, is_stuck) in [
        (FINALIZER, None, false),
        ("example.com/backup", Some("2026-01-01T00:00:00Z"), true),
        (FINALIZER, Some("2026-01-01T00:00:00Z"), true),
    ] {
        service["metadata"]["finalizers"] = json!([finalizer]);
        service["metadata"]["deletionTimestamp"] = json!(deleted_at);
        cluster.add(&service);
        for command in [&["status"][..], &["explain", "shop/web"]] {
            let output = cluster.read(command);
            assert_eq!(codes(&output) == ["stuck-finalizer"], is_stuck);
            let fix = output["problems"][0]["fix"].as_str().unwrap_or_default();
            assert_eq!(fix.contains("kubectl patch -n shop service web"), is_stuck);
        }
    }
}

#[test]
fn preflight_warns_that_k3s_would_restore_metallb() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut objects = cluster.objects.iter_mut();
    let speakers = objects.find(|object| object["kind"] == "DaemonSet");
    speakers.unwrap()["metadata"]["annotations"] = json!({
        "objectset.rio.cattle.io/owner-gvk": "k3s.cattle.io/v1, Kind=Addon",
        "objectset.rio.cattle.io/owner-name": "load-balancer",
    });
    let warns = |cluster: &Cluster| {
        let output = cluster.run(&["preflight"]);
        let output = text(&output.stdout);
        output.contains("warning[reapplied-manifest]") && output.contains("load-balancer.yaml")
    };
    assert!(!warns(&cluster));
    cluster.run_metallb("controller");
    cluster.run_metallb("speaker");
    assert!(warns(&cluster));
}
