//! The differences that come from nodes, Services and flags, each beside its nearest healthy case.

use super::super::targets::repaired;
use super::Verdict::{Error, Silent, Warning};
use super::*;

const SUBNETS: &str = "node-subnets";
const RECIPE: &str = "migration.md#select-the-nodes-of-one-pool";

fn far_from_pool(cluster: Cluster) -> Cluster {
    cluster.with_far_state("connectedRanges", json!({"192.0.2.0/28": false}))
}

#[test]
fn layer_2_ip_in_the_subnet_of_only_some_nodes_needs_node_selectors() {
    let cluster = far_from_pool(healthy());
    for flags in [NATIVE, ANY_MODE, "--target=0.13.4"] {
        let stderr = cluster.expect(flags, Error, SUBNETS);
        assert_has(
            &stderr,
            &["shop/web (192.0.2.1)", "node far.", "nodeSelectors"],
        );
        assert_has(&stderr, &["in pool lan, select node near"]);
        assert!(!stderr.contains("ConfigMap"), "{stderr}");
    }
    let local = |services: &mut Value| {
        services["items"][0]["spec"]["externalTrafficPolicy"] = json!("Local")
    };
    cluster
        .clone()
        .edit(SERVICES, local)
        .expect(NATIVE, Error, SUBNETS);

    let only_near = json!({"nodeSelectors": [{"matchLabels": {HOSTNAME: "near"}}]});
    for cluster in [
        healthy(),
        cluster.clone().with_specs("l2advertisements", &[only_near]),
        cluster.clone().with(SERVICES, json!({"items": []})),
        // A router delivers the traffic to a pool that is in no node's subnet.
        cluster.edit(&page("near", "state"), |state| {
            state["connectedRanges"]["192.0.2.0/28"] = json!(false)
        }),
        healthy().with_far_state(
            "connectedRanges",
            json!({"192.0.2.0/29": true, "192.0.2.8/29": false}),
        ),
        healthy().with_far_state("connectedRanges", json!({})),
        healthy().failing(&page("far", "state"), 403),
    ] {
        cluster.expect(NATIVE, Silent, SUBNETS);
    }
}

#[test]
fn node_selectors_are_advised_only_for_advertisements_without_other_pools() {
    let pools = ["192.0.2.0/28", "203.0.113.0/28"].map(|range| json!({"addresses": [range]}));
    let cluster = far_from_pool(healthy()).with_specs("ipaddresspools", &pools);
    let of = |pools: &[&str]| json!({"ipAddressPools": pools});
    for (advertisements, shared) in [
        (vec![of(&["first"]), of(&["second"])], None),
        (vec![of(&["first", "second"])], Some("first")),
        (vec![json!({})], Some("first")),
        (vec![json!({"ipAddressPoolSelectors": [{}]})], Some("first")),
        (vec![of(&["first"]), json!({})], Some("second")),
    ] {
        let stderr = cluster
            .clone()
            .with_specs("l2advertisements", &advertisements)
            .expect(NATIVE, Error, SUBNETS);
        assert_eq!(
            stderr.contains("add nodeSelectors"),
            shared.is_none(),
            "{stderr}"
        );
        assert_eq!(stderr.contains(RECIPE), shared.is_some(), "{stderr}");
        if let Some(name) = shared {
            assert_has(&stderr, &[&format!("copy of L2Advertisement {name},")]);
        }
    }
}

#[test]
fn advice_warns_of_a_pool_whose_ranges_are_in_the_subnets_of_different_nodes() {
    let pool = json!({"addresses": ["192.0.2.0/28", "203.0.113.0/28"]});
    for far_has_second_range in [false, true] {
        let ranges = json!({"192.0.2.0/28": false, "203.0.113.0/28": far_has_second_range});
        let stderr = healthy()
            .with_specs("ipaddresspools", std::slice::from_ref(&pool))
            .with_far_state("connectedRanges", ranges)
            .expect(NATIVE, Error, SUBNETS);
        for part in ["ranges of pool first", RECIPE] {
            assert_eq!(stderr.contains(part), far_has_second_range, "{stderr}");
        }
    }
}

#[test]
fn each_pool_has_its_own_nodes_to_select() {
    let pools = ["192.0.2.0/28", "203.0.113.0/28"].map(|range| json!({"addresses": [range]}));
    let mail = service("mail", "203.0.113.1", &json!({}), json!({}));
    let stderr = healthy()
        .with_specs("ipaddresspools", &pools)
        .with(SERVICES, json!({"items": [web(), mail]}))
        .edit(&page("near", "state"), |state| {
            state["connectedRanges"] = json!({"192.0.2.0/28": true, "203.0.113.0/28": false})
        })
        .with_far_state(
            "connectedRanges",
            json!({"192.0.2.0/28": false, "203.0.113.0/28": true}),
        )
        .expect(NATIVE, Error, SUBNETS);
    assert_has(
        &stderr,
        &[
            "pool first, select node near",
            "pool second, select node far",
        ],
    );
}

#[test]
fn config_map_cannot_select_the_nodes_of_a_subnet() {
    let cluster = far_from_pool(with_config_map());
    assert_has(
        &cluster.expect(NATIVE, Error, SUBNETS),
        &["first finish the migration", "nodeSelectors"],
    );

    let stderr = cluster.expect("--rollback", Warning, SUBNETS);
    assert!(
        stderr.contains("node far.") && !stderr.contains("nodeSelectors"),
        "{stderr}"
    );
    with_config_map().expect("--rollback", Silent, SUBNETS);
    cluster
        .with_extras("log stdout")
        .expect("--rollback", Warning, SUBNETS);
}

#[test]
fn both_class_flags_have_one_error_whose_advice_depends_on_the_services() {
    const CODE: &str = "service-class";
    let with_class = service(
        "vpn",
        "192.0.2.2",
        &json!({}),
        json!({"loadBalancerClass": "a.b/c"}),
    );
    let of_other_class = service(
        "other",
        "192.0.2.3",
        &json!({}),
        json!({"loadBalancerClass": "x.y/z"}),
    );
    let cluster = |flags: &[&str], services: &[&Value]| {
        healthy()
            .with(SERVICES, json!({"items": services}))
            .edit(PODS, |pods| {
                for pod in pods["items"].as_array_mut().unwrap() {
                    pod["spec"]["containers"][0]["args"] = json!(flags);
                }
            })
    };
    let both = ["--lb-class=a.b/c", "--watch-services-without-class"];
    for (services, advice) in [
        (&[&with_class, &of_other_class][..], &["step 3"][..]),
        (
            &[&with_class, &web()],
            &["(shop/vpn) again", "Then remove both flags"],
        ),
        (&[&web()], &["remove both flags"]),
    ] {
        let stderr = cluster(&both, services).expect(NATIVE, Error, CODE);
        assert_has(&stderr, advice);
        assert_ne!(
            stderr.contains("step 3"),
            stderr.contains("both flags"),
            "{stderr}"
        );
    }
    cluster(&both[..1], &[&with_class, &of_other_class]).expect(NATIVE, Silent, CODE);
    cluster(&both[1..], &[&web()]).expect(NATIVE, Silent, CODE);
}

#[test]
fn pending_services_go_on_hold_before_a_service_is_created_again() {
    let classed = |name, ip| service(name, ip, &json!({}), json!({"loadBalancerClass": "a.b/c"}));
    let requesting = json!({"metallb.io/loadBalancerIPs": "192.0.2.2"});
    let of_other_class = json!({"loadBalancerClass": "x.y/z"});
    let services = [
        web(),
        classed("vpn", "192.0.2.2"),
        classed("dns", "192.0.2.3"),
        service("theirs", "", &json!({}), of_other_class),
        service("late", "", &json!({}), json!({})),
        service("rival", "", &requesting, json!({})),
    ];
    let with_both_flags = healthy().edit(PODS, |pods| {
        for pod in pods["items"].as_array_mut().unwrap() {
            pod["spec"]["containers"][0]["args"] =
                json!(["--lb-class=a.b/c", "--watch-services-without-class"]);
        }
    });
    for (cluster, args) in [
        (with_both_flags, &["verify", "--target=0.16.2"][..]),
        (with_config_map(), &["verify"]),
        (with_config_map(), &["verify", "--target=0.16.2"]),
    ] {
        let verify = |services: Value| {
            let (status, _, stderr) = cluster.clone().with(SERVICES, services).migrate(args);
            assert!(
                status == 1 && stderr.contains("[service-class]"),
                "{stderr}"
            );
            stderr
        };
        let stderr = verify(json!({"items": services}));
        let (before, _) = stderr.split_once(" again").unwrap();
        assert_has(before, &["pending Services (shop/late,shop/rival) on hold"]);
        assert_eq!(stderr.matches(r#""on-hold:""#).count(), 2, "{stderr}");

        let held = repaired(&services, &stderr);
        let annotations = &held["items"][5]["metadata"]["annotations"];
        assert_eq!(
            annotations["metallb.io/loadBalancerIPs"],
            "on-hold:192.0.2.2"
        );
        for services in [held, json!({"items": services[..4]})] {
            let stderr = verify(services);
            assert!(!stderr.contains("hold"), "{stderr}");
        }
    }
}

#[test]
fn prefer_dual_stack_with_one_cluster_ip_needs_single_stack_from_0_14_9() {
    const CODE: &str = "service-address";
    let mut prefers = web();
    prefers["spec"]["ipFamilyPolicy"] = json!("PreferDualStack");
    let with_ipv4_pool = healthy().with(SERVICES, json!({"items": [prefers]}));
    let cluster = with_ipv4_pool
        .clone()
        .edit(&format!("{RESOURCES}/ipaddresspools"), |pools| {
            pools["items"][0]["spec"]["addresses"] = json!(["192.0.2.0/28", "2001:db8::/124"]);
        });
    cluster.expect("--target=0.14.9", Error, CODE);
    let stderr = cluster.expect(NATIVE, Error, CODE);
    assert_has(&stderr, &["shop/web", "SingleStack"]);

    cluster.expect("--target=0.14.8", Silent, CODE);
    with_ipv4_pool.expect(NATIVE, Silent, CODE);
    let single_stack = repaired(&[prefers.clone()], &stderr);
    prefers["spec"]["clusterIPs"] = json!(["10.96.0.1", "fd00::1"]);
    prefers["status"]["loadBalancer"]["ingress"] =
        json!([{"ip": "192.0.2.1"}, {"ip": "2001:db8::1"}]);
    for services in [single_stack, json!({"items": [prefers]})] {
        cluster
            .clone()
            .with(SERVICES, services)
            .expect(NATIVE, Silent, CODE);
    }
}

#[test]
fn cordoned_node_with_a_speaker_stops_only_0_14_9() {
    const CODE: &str = "excluded-nodes";
    let cluster = healthy().with_far_node(|node| node["spec"]["unschedulable"] = json!(true));
    let stderr = cluster.expect("--target=0.14.9", Error, CODE);
    assert_has(&stderr, &["node far,", "uncordon", "--target 0.15.3"]);
    for flags in ["--target=0.14.8", "--target=0.15.0"] {
        cluster.expect(flags, Silent, CODE);
    }
    let without_speaker = cluster.clone().edit(PODS, |pods| {
        pods["items"].as_array_mut().unwrap().truncate(1)
    });
    let excluded_today =
        cluster.with_far_node(|node| node["metadata"]["labels"][EXCLUDED] = json!(""));
    for cluster in [healthy(), without_speaker, excluded_today] {
        cluster.expect("--target=0.14.9", Silent, CODE);
    }
}
