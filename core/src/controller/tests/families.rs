//! A Service gains or loses an IP family.

use super::*;

const V4: &str = "10.96.0.1";
const V6: &str = "fd96::1";

fn set_cluster_ips(service: &mut Service, ips: &[&str]) {
    service.cluster_ips = ips.iter().map(|&ip| ip.to_owned()).collect();
}

/// A controller for each format, with the pool `first` of [`POOLS`].
fn in_both_formats() -> [Fixture; 2] {
    let pool = json!({
        "apiVersion": "metallb.io/v1beta1",
        "kind": "IPAddressPool",
        "metadata": {"name": "first"},
        "spec": {"addresses": ["10.0.0.0/31", "fd00:1::/127"]},
    });
    let mut with_resources = Fixture::default();
    with_resources.set_config(None, Some(&[pool]));
    with_resources.apply(Change::Synced(Kind::Services));
    [Fixture::running(POOLS), with_resources]
}

#[test]
fn ip_of_the_other_family_stays_although_a_lower_one_is_free() {
    for (own, kept, other, added) in [
        (V4, "10.0.0.1", V6, "fd00:1::"),
        (V6, "fd00:1::1", V4, "10.0.0.0"),
    ] {
        for prefers_dual_stack in [false, true] {
            for mut fixture in in_both_formats() {
                let mut web = with_status("web", &[kept]);
                set_cluster_ips(&mut web, &[own]);
                fixture.put(&mut web);
                web.prefers_dual_stack = prefers_dual_stack;
                set_cluster_ips(&mut web, &[own, other]);
                fixture.put(&mut web);
                assert_eq!(web.ingress, [kept, added]);
                web.prefers_dual_stack = false;
                set_cluster_ips(&mut web, &[own]);
                fixture.put(&mut web);
                assert_eq!(web.ingress, [kept]);
                assert_eq!(fixture.in_use(), 1);
                assert_eq!(fixture.events(), ["web IPAllocated"; 2]);
            }
        }
    }
}

#[test]
fn ip_stays_if_the_families_change_while_no_controller_runs() {
    let mut fixture = Fixture::default();
    fixture.configure(POOLS);
    let mut web = with_status("web", &["10.0.0.0"]);
    set_cluster_ips(&mut web, &[V4, V6]);
    for service in [service("a-new"), web] {
        fixture.apply(Change::Service(Box::new(service)));
    }
    fixture.apply(Change::Synced(Kind::Services));
    fixture.settle();
    assert_eq!(
        fixture.writes(),
        ["a-new: 10.0.0.1", "web: 10.0.0.0 fd00:1::"]
    );
}

#[test]
fn service_moves_to_another_pool_if_its_own_lacks_the_new_family() {
    let mut fixture = Fixture::running(POOLS);
    let mut web = with_status("web", &["10.0.1.1"]);
    fixture.put(&mut web);
    set_cluster_ips(&mut web, &[V4, V6]);
    fixture.put(&mut web);
    assert_eq!(web.ingress, ["10.0.0.0", "fd00:1::"]);
}

#[test]
fn ip_stays_if_the_service_changes_again_before_the_status_is_written() {
    let mut fixture = Fixture::running(&POOLS.replace("::/127", "::/128"));
    let mut web = with_status("web", &["10.0.0.1"]);
    set_cluster_ips(&mut web, &[V4, V6]);
    for _ in 0..2 {
        update(&mut web);
        fixture.apply(Change::Service(Box::new(web.clone())));
    }
    assert_eq!(fixture.writes(), ["web: 10.0.0.1 fd00:1::"; 2]);
}

#[test]
fn requested_ip_stays_when_the_service_prefers_dual_stack() {
    for (own, kept, other) in [(V4, "10.0.0.1", V6), (V6, "fd00:1::1", V4)] {
        for is_annotation in [false, true] {
            for mut fixture in in_both_formats() {
                let mut web = with_status("web", &[kept]);
                if is_annotation {
                    web.annotation_ips = Some(kept.to_owned());
                } else {
                    web.load_balancer_ip = kept.to_owned();
                }
                set_cluster_ips(&mut web, &[own]);
                fixture.put(&mut web);
                web.prefers_dual_stack = true;
                set_cluster_ips(&mut web, &[own, other]);
                fixture.put(&mut web);
                assert_eq!(web.ingress, [kept]);

                web.load_balancer_ip.clear();
                web.annotation_ips = Some("10.0.0.1,fd00:1::1".to_owned());
                fixture.put(&mut web);
                assert_eq!(web.ingress, ["10.0.0.1", "fd00:1::1"]);
            }
        }
    }
}

#[test]
fn requested_ip_stays_if_the_service_prefers_dual_stack_when_the_controller_starts() {
    let mut fixture = Fixture::default();
    fixture.configure(POOLS);
    let mut web = with_status("web", &["10.0.0.1"]);
    web.load_balancer_ip = "10.0.0.1".to_owned();
    web.prefers_dual_stack = true;
    set_cluster_ips(&mut web, &[V4, V6]);
    fixture.apply(Change::Service(Box::new(web)));
    fixture.apply(Change::Synced(Kind::Services));
    fixture.settle();
    assert_eq!(fixture.writes(), [""; 0]);
    assert_eq!(fixture.in_use(), 1);
}
