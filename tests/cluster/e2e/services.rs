//! The tests in the lab of `tests/run cluster services`.

mod config_map;
mod distributions;
pub(crate) mod ip_conflicts;
mod resources;
mod slow;

use crate::{
    ADDRESS, LATER, SOON, apply, arp, client, curl, fresh, get, ingress, kubectl, owner, service,
    wait_for,
};

mod needs_chromium {
    use super::*;

    #[test]
    #[ignore = "needs the lab and Chromium: tests/run cluster"]
    fn browser_opens_the_tutorial_page() {
        fresh();
        let profile = tempfile::tempdir().unwrap();
        let page = wait_for("Chromium shows the page", LATER, || {
            client(&[
                "chromium",
                "--headless",
                "--no-sandbox",
                "--disable-gpu",
                "--disable-quic",
                "--no-first-run",
                "--disable-background-networking",
                "--disable-component-update",
                "--disable-sync",
                &format!("--user-data-dir={}", profile.path().display()),
                "--dump-dom",
                &format!("http://{ADDRESS}/"),
            ])
        });
        assert!(page.contains("nginx-"), "{page}");
    }
}

mod traffic_policies {
    use super::*;

    /// Also run with kube-proxy's other mode.
    #[test]
    #[ignore = "needs the lab: tests/run cluster"]
    fn decide_which_node_answers() {
        fresh();
        kubectl(&["scale", "deployment", "nginx", "--replicas=1"]);
        kubectl(&["rollout", "status", "deployment/nginx", "--timeout=60s"]);
        for policy in ["Local", "Cluster"] {
            let patch = format!("{{\"spec\":{{\"externalTrafficPolicy\":\"{policy}\"}}}}");
            kubectl(&["patch", "service", "nginx", "-p", &patch]);
            wait_for("one node answers that can reach the pod", LATER, || {
                let owner = owner(ADDRESS)?;
                let pods = get(&["pods", "-l", "app=nginx"]);
                let node = pods["items"][0]["spec"]["nodeName"].as_str()?;
                (policy == "Cluster" || node == format!("node-{owner}")).then_some(())
            });
            wait_for("the client is served", LATER, || curl(ADDRESS));
        }
    }
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn dual_stack_service_is_reachable_until_deleted() {
    fresh();
    apply(
        "apiVersion: v1\nkind: Service\nmetadata: {name: both}\nspec: {type: LoadBalancer, ipFamilyPolicy: RequireDualStack, selector: {app: nginx}, ports: [{port: 80}]}\n",
    );
    let mut addresses = wait_for("two addresses", SOON, || {
        Some(ingress("default", "both")).filter(|found| found.len() == 2)
    });
    addresses.sort();
    assert_eq!(addresses, ["172.30.0.129", "fd30::1000"]);
    wait_for("reachable over IPv4", LATER, || curl("172.30.0.129"));
    wait_for("reachable over IPv6", LATER, || curl("[fd30::1000]"));
    kubectl(&["delete", "service", "both"]);
    wait_for("no node answers any longer", SOON, || {
        arp("172.30.0.129").is_empty().then_some(())
    });
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn service_keeps_its_ip_when_it_gains_or_loses_a_family() {
    fresh();
    let kept = "172.30.0.129";
    apply(&service("second"));
    wait_for("it has an IP", SOON, || {
        (ingress("default", "second") == [kept]).then_some(())
    });
    // A lower IP is free from now on.
    kubectl(&["delete", "service", "nginx"]);
    for (policy, expected) in [
        ("PreferDualStack", &[kept, "fd30::1000"][..]),
        ("SingleStack", &[kept]),
        ("RequireDualStack", &[kept, "fd30::1000"]),
        ("SingleStack", &[kept]),
    ] {
        let patch = format!(r#"{{"spec": {{"ipFamilyPolicy": "{policy}"}}}}"#);
        kubectl(&["patch", "service", "second", "-p", &patch]);
        let addresses = wait_for(policy, SOON, || {
            Some(ingress("default", "second")).filter(|found| found.len() == expected.len())
        });
        assert_eq!(addresses, expected);
        wait_for("the client is served", LATER, || curl(kept));
    }
}
