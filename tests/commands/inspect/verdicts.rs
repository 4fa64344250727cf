//! Severity follows the effect, one cause gives one message, and `explain` begins with its verdict.

use ferrolb_core::ip::IpFamily;

use super::*;

const PEERS: &str = "peers:\n- {my-asn: 1, peer-asn: 2, peer-address: 10.0.0.9}\n";

fn stdout(cluster: &Cluster, args: &[&str]) -> String {
    text(&cluster.run(args).stdout).to_owned()
}

fn verdict(cluster: &Cluster) -> String {
    let output = stdout(cluster, &["explain", "web"]);
    output.lines().next().unwrap().to_owned()
}

/// A cluster in which the IP of the Service `web` has never replied to a probe.
pub(super) fn never_answered(why: Outcome) -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut service = cluster.serve("default/web", Some("192.0.2.1"));
    service["spec"]["selector"] = json!({"app": "web"});
    cluster.add(&service);
    let mut backend = pod("default", "web");
    backend["metadata"]["labels"] = json!({"app": "web"});
    cluster.add(&backend);
    let reason = Reason::new(reason::NoAnswer {
        address: [192, 0, 2, 1].into(),
        port: Some(80),
        node: "node-1".into(),
        why,
        never: Some("node-2".into()),
    });
    cluster.report_reason("speaker", "default/web", &reason);
    cluster
}

fn network_policy() -> Value {
    let metadata = json!({"namespace": "default", "name": "closed"});
    json!({"kind": "NetworkPolicy", "metadata": metadata, "spec": {"podSelector": {}}})
}

#[test]
fn unanswered_arp_is_an_error_and_received_requests_rule_out_the_interfaces() {
    let mut cluster = never_answered(Outcome::NoNeighbour);
    // This policy admits only clients, but no policy can block ARP.
    let mut policy = network_policy();
    policy["spec"]["ingress"] = json!([{"from": [{"ipBlock": {"cidr": "203.0.113.0/24"}}]}]);
    cluster.add(&policy);
    let mut objects = cluster.objects.iter_mut();
    let service = objects.find(|object| object["kind"] == "Service").unwrap();
    service["spec"]["externalTrafficPolicy"] = json!("Local");
    let fix = |cluster: &Cluster| {
        let status = cluster.read(&["status"]);
        assert_eq!(status["healthy"], false);
        assert_eq!(
            status["problems"],
            cluster.read(&["explain", "web"])["problems"]
        );
        status["problems"][0]["fix"].as_str().unwrap().to_owned()
    };
    assert!(fix(&cluster).contains("interfaces"));
    cluster.state("speaker")["requests"] = json!({"192.0.2.1": 1});
    let fix = fix(&cluster);
    assert!(
        fix.contains("port security") && !fix.contains("interfaces"),
        "{fix}"
    );
    let explanation = stdout(&cluster, &["explain", "web"]);
    assert!(explanation.contains("received 1 request for it"));
    assert!(!explanation.contains("to stop their Events"));
}

#[test]
fn unanswered_connections_are_an_error_if_no_policy_can_be_the_cause() {
    let is_healthy = |cluster: &Cluster| cluster.read(&["status"])["healthy"] == true;
    for why in [Outcome::NoConnection, Outcome::Refused] {
        let cluster = never_answered(why);
        assert!(!is_healthy(&cluster));
        let explanation = cluster.read(&["explain", "web"]);
        assert_eq!(
            cluster.read(&["status"])["problems"],
            explanation["problems"]
        );

        let mut with_policy = cluster.clone();
        with_policy.add(&network_policy());
        let mut unreadable = cluster.clone();
        unreadable.forbidden = vec!["/networkpolicies"];
        let mut with_cilium = cluster.clone();
        with_cilium.api_groups = vec!["cilium.io"];
        assert!(
            [with_policy, unreadable, with_cilium]
                .iter()
                .all(is_healthy)
        );
    }
}

#[test]
fn services_that_lack_the_class_are_one_error_with_the_text_of_explain() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut controller = pod(NAMESPACE, "controller");
    controller["spec"]["containers"][0]["args"] = json!(["--lb-class=example.com/lb"]);
    cluster.add(&controller);
    let silent = cluster.routes.clone();
    cluster.serve("default/web", Some("192.0.2.1"));
    cluster.serve("default/mail", Some("192.0.2.2"));
    cluster.routes = silent;
    let status = cluster.read(&["status"]);
    assert_eq!(codes(&status), ["other-class"]);
    assert_eq!(status["healthy"], false);
    assert_eq!(status["pools"][0]["used"], 2);
    let explanation = cluster.run(&["explain", "web"]);
    let problem = &status["problems"][0];
    let (_, cause) = message(&status, "other-class")
        .split_once("because it ")
        .unwrap();
    for part in [cause, problem["fix"].as_str().unwrap()] {
        assert!(text(&explanation.stderr).contains(part), "{part}");
    }

    // A second installation may serve the Services without a class.
    cluster.objects.extend(Cluster::new("old").objects);
    let status = cluster.read(&["status"]);
    assert_eq!(status["problems"][0]["severity"], "warning");
}

#[test]
fn explain_begins_with_its_verdict() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut service = cluster.serve("default/web", Some("192.0.2.1"));
    let announced = "Service default/web: 192.0.2.1 is announced by node-1";
    assert_eq!(verdict(&cluster), announced);
    assert_eq!(
        cluster.read(&["explain", "web"])["details"][0]["about"],
        "client"
    );

    service["metadata"]["annotations"] = json!({"metallb.universe.tf/adress-pool": "x"});
    cluster.add(&service);
    assert_eq!(verdict(&cluster), format!("{announced}, with 1 warning"));
    assert_eq!(
        verdict(&never_answered(Outcome::NoNeighbour)),
        format!("{announced}, but has 1 error")
    );

    let mut cluster = Cluster::new(NAMESPACE);
    let mut service = cluster.serve("default/web", None);
    service["spec"]["loadBalancerIP"] = json!("203.0.113.1");
    cluster.add(&service);
    assert_eq!(
        verdict(&cluster),
        "Service default/web: has no address, and has 1 error"
    );
}

/// Three speakers with a BGP session, and a pool with these fields.
fn with_bgp(pool: &str) -> Cluster {
    let mut cluster = three_speakers([Some(3); 3]);
    let config = format!("{PEERS}address-pools:\n- {{name: routed, protocol: bgp, {pool}}}\n");
    cluster.add(&config_map(NAMESPACE, "config", &config));
    for pod in ["speaker", "speaker-2", "speaker-3"] {
        cluster.state(pod)["sessions"] = json!([{"peer": "10.0.0.9:179", "isUp": true}]);
    }
    // The decision has every node with a session, including those that do not advertise the route.
    let routers = json!({"10.0.0.9:179": ["node-1", "node-2", "node-3"]});
    let decision = json!({"usesBgp": true, "hasEndpoint": true, "peers": ["10.0.0.9:179"], "routers": routers});
    cluster.decisions.insert("default/web".to_owned(), decision);
    cluster
}

#[test]
fn verdict_names_only_the_announced_family() {
    let mut cluster = with_bgp("addresses: [198.51.100.0/24, '2001:db8::/120']");
    let mut service = cluster.serve("default/web", None);
    service["spec"]["clusterIPs"] = json!(["10.96.0.1", "fd00:96::1"]);
    service["status"]["loadBalancer"]["ingress"] =
        json!([{"ip": "198.51.100.1"}, {"ip": "2001:db8::1"}]);
    cluster.add(&service);
    for ip in ["198.51.100.1", "2001:db8::1"] {
        cluster.announce("speaker", "default/web", ip, "bgp");
    }
    // The sessions carry only IPv4.
    cluster.state("speaker")["announced"][1]["isEffective"] = json!(false);
    let no_route = Reason::new(reason::NoRoute {
        address: "2001:db8::1".parse().unwrap(),
        has_layer2: false,
        peers: vec![(
            "10.0.0.9:179".to_owned(),
            reason::PeerReason::NoFamily(IpFamily::V6),
        )],
    });
    cluster.report_reason("speaker", "default/web", &no_route);
    assert_eq!(
        verdict(&cluster),
        "Service default/web: 198.51.100.1 is announced by node-1; 2001:db8::1 is not announced, and has 1 error"
    );
    let status = cluster.read(&["status"]);
    assert!(message(&status, "no-route").contains("peer 10.0.0.9:179: no IPv6 routes"));
}

#[test]
fn bgp_has_a_named_blind_spot() {
    let mut cluster = with_bgp("addresses: [198.51.100.0/24]");
    let mut service = cluster.serve("default/web", None);
    service["status"]["loadBalancer"]["ingress"] = json!([{"ip": "198.51.100.1"}]);
    cluster.add(&service);
    cluster.announce("speaker", "default/web", "198.51.100.1", "bgp");
    for command in [&["status", "-o", "json"][..], &["explain", "web"]] {
        let output = stdout(&cluster, command);
        assert!(output.contains("another cluster") && output.contains("next hops"));
    }
    let status = stdout(&cluster, &["status"]);
    assert!(status.ends_with("OK\n") && !status.contains("not known"));
}

#[test]
fn wide_status_has_a_header_above_each_column() {
    let mut cluster = with_bgp("addresses: [198.51.100.0/24]");
    let key = "a-namespace-with-a-long-name/and-a-long-service";
    let mut service = cluster.serve(key, None);
    service["status"]["loadBalancer"]["ingress"] = json!([{"ip": "198.51.100.1"}]);
    cluster.add(&service);
    cluster.announce("speaker", key, "198.51.100.1", "bgp");
    let output = stdout(&cluster, &["status", "-o", "wide"]);
    for (header, value) in [
        ("SERVICE", key),
        ("POOL", "routed"),
        ("NODES", "node-1"),
        ("BGP PEER", "10.0.0.9:179"),
    ] {
        let mut lines = output.lines();
        let column = lines.find_map(|line| line.find(header)).unwrap();
        assert!(
            lines.next().unwrap()[column..].starts_with(value),
            "{header}"
        );
    }
}

#[test]
fn client_outside_the_source_ranges_needs_no_speaker_pod() {
    let mut cluster = Cluster::new(NAMESPACE);
    let mut service = cluster.serve("default/web", Some("192.0.2.1"));
    service["spec"]["loadBalancerSourceRanges"] = json!([" 203.0.113.0/24"]);
    cluster.add(&service);
    let excluded = cluster.read(&["explain", "web", "--client", "198.51.100.7"]);
    assert_eq!(codes(&excluded), ["client-not-allowed"]);
    let admitted = cluster.run(&["explain", "web", "--client", "203.0.113.7"]);
    assert!(text(&admitted.stderr).contains("kubectl exec"));
}

#[test]
fn isolated_speaker_is_one_message() {
    let mut cluster = three_speakers([Some(2), Some(2), Some(1)]);
    let silent = cluster.routes.clone();
    let services = [
        ("default/web", "192.0.2.1", "speaker"),
        ("default/mail", "192.0.2.2", "speaker-2"),
    ];
    for (key, ip, _) in services {
        cluster.serve(key, Some(ip));
    }
    cluster.routes = silent;
    for (key, ip, owner) in services {
        for pod in [owner, "speaker-3"] {
            cluster.announce(pod, key, ip, "layer2");
            cluster.report_error(pod, key, "address-conflict");
        }
    }
    cluster.report_error("speaker", "node-1", "address-conflict");
    let output = stdout(&cluster, &["status"]);
    assert_eq!(output.matches("fix:").count(), 1, "{output}");
    assert!(output.contains("error[two-announcers]") && output.contains("speaker on node-3"));
}

#[test]
fn problem_that_differs_only_in_the_ip_is_printed_once() {
    let mut cluster = Cluster::new(NAMESPACE);
    let config = CONFIG.replace("192.0.2.9", "192.0.2.99");
    cluster.add(&config_map(NAMESPACE, "config", &config));
    for number in 1..=13 {
        let (key, ip) = (format!("default/web-{number}"), format!("192.0.2.{number}"));
        cluster.serve(&key, Some(&ip));
        cluster.remove_endpoints(&key, &ip);
    }
    let output = stdout(&cluster, &["status"]);
    assert_eq!(output.matches("error[no-endpoint]").count(), 1, "{output}");
    assert!(
        output.contains("Service default/web-10 (192.0.2.10)") && output.contains("and 2 more")
    );
    // Scripts get the exact message of each Service.
    assert_eq!(codes(&cluster.read(&["status"])).len(), 13);
}

#[test]
fn one_of_a_kind_is_singular() {
    let mut cluster = three_speakers([Some(3); 3]);
    let mut service = cluster.serve("default/web", Some("192.0.2.1"));
    service["spec"]["selector"] = json!({"app": "web"});
    cluster.add(&service);
    let mut backend = pod("default", "web");
    backend["metadata"]["labels"] = json!({"app": "web"});
    cluster.add(&backend);
    assert!(stdout(&cluster, &["status"]).contains("not probed yet  1 IP,"));
    assert_eq!(
        details(&cluster.read(&["explain", "web"]), "pods"),
        ["Pod web"]
    );
}

#[test]
fn advice_leaves_out_policies_that_are_ruled_out() {
    let fix = |cluster: &Cluster| cluster.read(&["status"])["problems"][0]["fix"].to_string();
    let mut cluster = never_answered(Outcome::NoConnection);
    for policy in ["Cluster", "Local"] {
        let service = cluster
            .objects
            .iter_mut()
            .find(|object| object["kind"] == "Service");
        service.unwrap()["spec"]["externalTrafficPolicy"] = json!(policy);
        let fix = fix(&cluster);
        assert!(
            fix.contains("kube-proxy") && !fix.contains("policies"),
            "{fix}"
        );
        assert_eq!(fix.contains("--hostname-override"), policy == "Local");
    }
    cluster.api_groups = vec!["cilium.io"];
    assert!(fix(&cluster).contains("policies"));
}

#[test]
fn explain_lists_only_the_routes_that_nodes_advertise() {
    let mut cluster = with_bgp("addresses: [198.51.100.0/24]");
    let mut service = cluster.serve("default/web", None);
    service["status"]["loadBalancer"]["ingress"] = json!([{"ip": "198.51.100.1"}]);
    cluster.add(&service);
    // The drained node-3 keeps its session, but has withdrawn the route.
    for pod in ["speaker", "speaker-2"] {
        cluster.announce(pod, "default/web", "198.51.100.1", "bgp");
    }
    let explanation = cluster.read(&["explain", "web"]);
    let routes = details(&explanation, "10.0.0.9:179").concat();
    assert!(routes.ends_with("from node-1, node-2"), "{routes}");
}

#[test]
fn status_does_not_claim_that_traffic_has_left_a_dead_node() {
    let mut cluster = three_speakers([Some(2), Some(2), None]);
    for (peers, has_routers) in [("", false), (PEERS, true)] {
        cluster.add(&config_map(
            NAMESPACE,
            "config",
            &format!("{peers}{CONFIG}"),
        ));
        let status = cluster.read(&["status"]);
        let message = message(&status, "node-down");
        assert!(!message.contains("announce"), "{message}");
        assert_eq!(message.contains("hold time"), has_routers, "{message}");
    }
}

#[test]
fn speaker_of_a_renamed_node_is_not_a_second_announcer() {
    let announced = json!({"service": "default/web", "ip": "192.0.2.1", "protocol": "layer2", "isEffective": true});
    let state =
        json!({"version": "0.1.0", "node": "node-2", "hasConfig": true, "announced": [announced]});
    let metric = r#"metallb_speaker_announced{ip="192.0.2.1",node="node-2",protocol="layer2",service="default/web"} 1"#;
    for serves_state in [true, false] {
        let mut cluster = three_speakers([Some(2); 3]);
        let silent = cluster.routes.clone();
        cluster.serve("default/web", Some("192.0.2.1"));
        cluster.routes = silent;
        if !serves_state {
            cluster.run_metallb("controller");
            cluster.run_metallb("speaker");
        }
        // node-3 is the former name of node-2.
        cluster.add(&nodes::node("node-3", "Unknown", "192.0.2.100"));
        for pod in ["speaker-2", "speaker-3"] {
            if serves_state {
                *cluster.state(pod) = state.clone();
            } else {
                cluster.run_metallb(pod);
                cluster.report(pod, metric);
            }
        }
        let status = cluster.read(&["status"]);
        assert_eq!(codes(&status), ["duplicate-node-ip"]);
        let fix = status["problems"][0]["fix"].as_str().unwrap();
        assert!(fix.ends_with("kubectl delete node node-3"), "{fix}");
        assert_eq!(
            cluster.read(&["explain", "web"])["announcedBy"],
            json!(["node-2"])
        );
    }
}

#[test]
fn successor_of_a_deleted_service_is_told_about_the_finalizer() {
    let sharing = json!({"metallb.universe.tf/allow-shared-ip": "key"});
    for (request, annotations, code) in [
        (Some("192.0.2.1"), json!({}), "address-in-use"),
        (Some("192.0.2.1"), sharing, "port-in-use"),
        (None, json!({}), "no-free-address"),
    ] {
        let mut cluster = Cluster::new(NAMESPACE);
        let config = CONFIG.replace("-192.0.2.9", "/32");
        cluster.add(&config_map(NAMESPACE, "config", &config));
        let mut new = cluster.serve("default/new", None);
        new["spec"]["loadBalancerIP"] = json!(request);
        new["metadata"]["annotations"] = annotations.clone();
        cluster.add(&new);
        let mut old = cluster.serve("default/old", Some("192.0.2.1"));
        old["metadata"]["annotations"] = annotations;
        old["metadata"]["finalizers"] = json!(["example.com/cleanup"]);
        for deleted_at in [None, Some("2026-01-01T00:00:00Z")] {
            old["metadata"]["deletionTimestamp"] = json!(deleted_at);
            cluster.add(&old);
            let explanation = cluster.read(&["explain", "new"]);
            assert_eq!(codes(&explanation), [code]);
            let problem = &explanation["problems"][0];
            for (field, part) in [("message", "example.com/cleanup"), ("fix", "finalizer")] {
                let has_part = problem[field].as_str().unwrap().contains(part);
                assert_eq!(has_part, deleted_at.is_some(), "{problem}");
            }
        }
    }
}

#[test]
fn explain_names_a_terminating_pod() {
    let mut cluster = never_answered(Outcome::Refused);
    let mut backend = pod("default", "web");
    backend["metadata"]["labels"] = json!({"app": "web"});
    backend["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    cluster.add(&backend);
    let explanation = cluster.read(&["explain", "web"]);
    assert_eq!(
        details(&explanation, "pods"),
        ["Pod web", "web is terminating"]
    );
}
