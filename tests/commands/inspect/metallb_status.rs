//! `status --baseline` and `--save-baseline` with MetalLB 0.16, whose speakers protect their metrics, and write status resources.

use super::ip_changes::{lan, resource};
use super::*;

const IMAGE: &str = "quay.io/metallb/speaker:v0.16.2";
const UID: &str = "uid-of-the-speaker";
/// A pod that had the same name and node.
const EARLIER_UID: &str = "uid-of-an-earlier-speaker";
const BASELINE: &str = "shop/web 192.0.2.1\n";
const LAYER2: &str = "ServiceL2Status";
const BGP: &str = "ServiceBGPStatus";
const REPLIES: &str = "whether MetalLB's speakers reply to ARP and NDP";

/// The Service `shop/web` has its IP, and nothing shows whether it is announced.
fn without_status() -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.api_groups.push("metallb.io");
    cluster.remove(&config_map(NAMESPACE, "config", ""));
    cluster.add(&lan());
    cluster.add(&resource("L2Advertisement", "lan", &json!({})));
    cluster.disconnect_all();
    cluster.add(&speaker(IMAGE));
    cluster.serve("shop/web", Some("192.0.2.1"));
    cluster
}

/// The speaker accepts the configuration, and announces nothing.
fn silent() -> Cluster {
    let mut cluster = without_status();
    cluster.add(&state(&[UID], &json!({"result": "Valid"})));
    cluster
}

fn announcing() -> Cluster {
    let mut cluster = silent();
    cluster.add(&announcement(LAYER2, "web", UID));
    cluster
}

fn speaker(image: &str) -> Value {
    let mut speaker = pod(NAMESPACE, "speaker");
    speaker["metadata"]["uid"] = json!(UID);
    speaker["spec"]["containers"][0]["image"] = json!(image);
    speaker
}

fn owned(kind: &str, name: &str, owners: &[&str]) -> Value {
    let owners: Value = owners
        .iter()
        .map(|uid| json!({"apiVersion": "v1", "kind": "Pod", "name": "speaker", "uid": uid}))
        .collect();
    json!({
        "apiVersion": "metallb.io/v1beta1",
        "kind": kind,
        "metadata": {"namespace": NAMESPACE, "name": name, "ownerReferences": owners},
    })
}

fn state(owners: &[&str], status: &Value) -> Value {
    let mut state = owned("ConfigurationState", "speaker-node-1", owners);
    state["status"] = status.clone();
    state
}

fn announcement(kind: &str, service: &str, owner: &str) -> Value {
    let mut object = owned(kind, service, &[owner]);
    object["metadata"]["labels"] = json!({
        "metallb.io/node": "node-1",
        "metallb.io/service-namespace": "shop",
        "metallb.io/service-name": service,
    });
    object
}

fn add_peer(cluster: &mut Cluster, name: &str, address: &str, node_selectors: &Value) {
    let spec =
        json!({"myASN": 1, "peerASN": 2, "peerAddress": address, "nodeSelectors": node_selectors});
    let mut peer = resource("BGPPeer", name, &spec);
    peer["apiVersion"] = json!("metallb.io/v1beta2");
    cluster.add(&peer);
}

/// The exit code and the report.
fn compare(cluster: &Cluster, options: &[&str]) -> (i32, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, BASELINE).unwrap();
    let path = file.path().to_str().unwrap();
    let command = ["status", "--ignore-applications", "--baseline", path];
    let output = cluster.run(&[&command, options].concat());
    let report = text(&output.stdout).to_owned();
    (output.status.code().unwrap(), report)
}

#[derive(Debug, PartialEq)]
enum Verdict {
    Announced,
    Lost,
    Unknown,
}

fn verdict(cluster: &Cluster) -> Verdict {
    let (code, report) = compare(cluster, &[]);
    let is_lost = report.contains("error[no-longer-announced] Service shop/web");
    let is_unknown = last_line(&report).starts_with("Not known: whether the IPs are announced");
    match (code, is_lost, is_unknown) {
        (0, false, false) => Verdict::Announced,
        (1, true, false) => Verdict::Lost,
        (0, false, true) => Verdict::Unknown,
        _ => panic!("exit code {code}: {report}"),
    }
}

fn last_line(report: &str) -> &str {
    report.lines().last().unwrap()
}

#[test]
fn ip_is_announced_only_if_a_ready_speaker_owns_an_object_for_its_service() {
    assert_eq!(verdict(&silent()), Verdict::Lost);
    for kind in [LAYER2, BGP] {
        for (service, owner, expected) in [
            ("web", UID, Verdict::Announced),
            ("web", EARLIER_UID, Verdict::Lost),
            ("deleted", UID, Verdict::Lost),
        ] {
            let mut cluster = silent();
            cluster.add(&announcement(kind, service, owner));
            assert_eq!(verdict(&cluster), expected, "{kind} {service} {owner}");
        }
    }
}

#[test]
fn objects_count_only_for_a_speaker_that_owns_a_configuration_state() {
    assert_eq!(verdict(&without_status()), Verdict::Unknown);
    for (owners, expected) in [
        // MetalLB 0.15.3 sets no owner.
        (&[][..], Verdict::Unknown),
        (&[EARLIER_UID], Verdict::Unknown),
        // MetalLB adds its pod to the owners of a leftover.
        (&[EARLIER_UID, UID], Verdict::Lost),
    ] {
        let mut cluster = without_status();
        cluster.add(&state(owners, &json!({"result": "Valid"})));
        assert_eq!(verdict(&cluster), expected, "{owners:?}");
    }
}

#[test]
fn one_speaker_without_a_state_leaves_the_announcements_unknown() {
    let mut cluster = silent();
    let mut second = speaker(IMAGE);
    second["metadata"]["name"] = json!("speaker-2");
    second["metadata"]["uid"] = json!("uid-of-the-second-speaker");
    second["spec"]["nodeName"] = json!("node-2");
    cluster.add(&second);
    assert_eq!(verdict(&cluster), Verdict::Unknown);
}

#[test]
fn objects_are_used_for_any_image_but_that_of_ferrolb() {
    for (image, expected) in [
        ("example.com/speaker@sha256:0123", Verdict::Lost),
        ("ghcr.io/ferrolb/speaker:latest", Verdict::Unknown),
        (
            concat!("example.com/metallb/speaker:v", env!("CARGO_PKG_VERSION")),
            Verdict::Unknown,
        ),
    ] {
        let mut cluster = silent();
        cluster.add(&speaker(image));
        assert_eq!(verdict(&cluster), expected, "{image}");
    }
}

#[test]
fn readable_metrics_have_precedence() {
    let mut cluster = silent();
    cluster.run_metallb("speaker");
    cluster.announce("speaker", "shop/web", "192.0.2.1", "layer2");
    assert_eq!(verdict(&cluster), Verdict::Announced);
}

#[test]
fn objects_of_a_node_that_is_not_ready_prove_nothing() {
    let mut cluster = announcing();
    let conditions = json!([{"type": "Ready", "status": "Unknown"}]);
    cluster.add(
        &json!({"kind": "Node", "metadata": {"name": "node-1"}, "status": {"conditions": conditions}}),
    );
    let (_, report) = compare(&cluster, &[]);
    let unknown = "Not known: whether the IPs are announced";
    assert!(last_line(&report).starts_with(unknown), "{report}");
}

#[test]
fn missing_permission_leaves_the_announcements_unknown() {
    for (forbidden, expected) in [
        ("/configurationstates", Verdict::Unknown),
        ("/servicel2statuses", Verdict::Unknown),
        ("/servicebgpstatuses", Verdict::Unknown),
        ("/proxy/", Verdict::Lost),
    ] {
        let mut cluster = silent();
        cluster.forbidden = vec![forbidden];
        assert_eq!(verdict(&cluster), expected, "{forbidden}");
    }
}

#[test]
fn failed_list_does_not_pass_the_check() {
    let mut cluster = silent();
    cluster.throttled = vec!["/servicel2statuses"];
    assert_eq!(compare(&cluster, &[]).0, 2);
}

#[test]
fn wait_outlasts_the_objects_that_ferrolb_has_left() {
    let mut cluster = silent();
    cluster.add(&announcement(LAYER2, "web", EARLIER_UID));
    cluster.change_after("/servicebgpstatuses", announcing());
    let (code, report) = compare(&cluster, &["--wait=1m"]);
    assert_eq!(code, 0);
    assert!(report.contains("1 announced"), "{report}");
}

#[test]
fn invalid_state_is_an_error_with_its_message() {
    let status = json!({"result": "Invalid", "errorSummary": "first cause\nsecond cause"});
    let mut cluster = announcing();
    cluster.add(&state(&[UID], &status));
    let (code, report) = compare(&cluster, &[]);
    assert_eq!(code, 1);
    let error = report
        .lines()
        .find(|line| line.starts_with("error[config-refused] Pod metallb-system/speaker"))
        .unwrap();
    assert!(error.ends_with("first cause; second cause"), "{error}");
    assert_eq!(cluster.run(&["status"]).status.code(), Some(0));

    cluster.add(&state(&[EARLIER_UID], &status));
    assert_eq!(verdict(&cluster), Verdict::Unknown);
}

#[test]
fn only_services_with_an_object_are_saved_with_all_their_ips() {
    let mut cluster = silent();
    cluster.serve("shop/silent", Some("192.0.2.2"));
    let mut dual_stack = cluster.serve("shop/dual", None);
    dual_stack["spec"]["loadBalancerClass"] = json!("other");
    dual_stack["status"]["loadBalancer"]["ingress"] =
        json!([{"ip": "192.0.2.3"}, {"ip": "2001:db8::3"}]);
    cluster.add(&dual_stack);
    for service in ["web", "dual"] {
        cluster.add(&announcement(LAYER2, service, UID));
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let output = cluster.run(&["status", "--save-baseline", file.path().to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(
        std::fs::read_to_string(&file).unwrap(),
        format!("shop/dual 192.0.2.3\nshop/dual 2001:db8::3\n{BASELINE}")
    );
}

#[test]
fn peers_whose_sessions_cannot_be_seen_are_named() {
    const UNKNOWN: &str = "whether the BGP sessions are established";

    for (has_metrics, mode, is_unknown) in [
        (false, "native", true),
        (true, "native", false),
        (true, "frr", true),
        (true, "frr-k8s", true),
    ] {
        let mut cluster = announcing();
        let mut pod = speaker(IMAGE);
        pod["spec"]["containers"][0]["env"][1] = json!({"name": "METALLB_BGP_TYPE", "value": mode});
        cluster.add(&pod);
        add_peer(&mut cluster, "top-of-rack", "10.0.0.9", &json!([]));
        let other_rack = json!([{"matchLabels": {"rack": "other"}}]);
        add_peer(&mut cluster, "elsewhere", "10.0.1.9", &other_rack);
        if has_metrics {
            cluster.run_metallb("speaker");
            cluster.announce("speaker", "shop/web", "192.0.2.1", "layer2");
        }
        let (code, report) = compare(&cluster, &[]);
        assert_eq!(code, 0);
        let warning = report
            .lines()
            .find(|line| line.starts_with("warning[unreachable] DaemonSet"));
        assert_eq!(warning.is_some(), is_unknown, "{report}");
        if let Some(warning) = warning {
            assert!(warning.contains("top-of-rack (10.0.0.9)"), "{warning}");
            assert!(!warning.contains("elsewhere"), "{warning}");
        }
        assert_eq!(
            last_line(&report) == format!("Not known: {UNKNOWN}, and {REPLIES}"),
            is_unknown
        );
        let (_, json) = compare(&cluster, &["-o", "json"]);
        let json: Value = serde_json::from_str(&json).unwrap();
        let not_known = json["notKnown"].as_array().unwrap();
        assert_eq!(not_known.contains(&json!(UNKNOWN)), is_unknown);
        assert!(!text(&cluster.run(&["status"]).stdout).contains("BGP sessions"));
    }
}

/// Whether the last line and the JSON say so. The exit code has to be 0.
fn are_replies_unknown(cluster: &Cluster) -> bool {
    let (code, report) = compare(cluster, &[]);
    assert_eq!(code, 0, "{report}");
    let last_line = last_line(&report);
    let is_unknown = last_line.starts_with("Not known: ") && last_line.ends_with(REPLIES);
    let (_, json) = compare(cluster, &["-o", "json"]);
    let json: Value = serde_json::from_str(&json).unwrap();
    let not_known = json["notKnown"].as_array().unwrap();
    assert_eq!(not_known.contains(&json!(REPLIES)), is_unknown);
    assert!(!text(&cluster.run(&["status"]).stdout).contains(REPLIES));
    is_unknown
}

#[test]
fn replies_of_metallb_are_unknown_however_its_speakers_are_read() {
    assert!(are_replies_unknown(&without_status()));

    let mut mirrored = announcing();
    mirrored.add(&speaker("example.com/speaker@sha256:0123"));
    assert!(are_replies_unknown(&mirrored));

    let mut with_config_map = Cluster::new(NAMESPACE);
    with_config_map.serve("shop/web", Some("192.0.2.1"));
    assert!(!are_replies_unknown(&with_config_map));
    with_config_map.run_metallb("speaker");
    with_config_map.announce("speaker", "shop/web", "192.0.2.1", "layer2");
    assert!(are_replies_unknown(&with_config_map));
}

#[test]
fn replies_are_not_mentioned_without_layer_2() {
    let mut cluster = silent();
    cluster.remove(&resource("L2Advertisement", "lan", &json!({})));
    cluster.add(&resource("BGPAdvertisement", "lan", &json!({})));
    add_peer(&mut cluster, "top-of-rack", "10.0.0.9", &json!([]));
    cluster.add(&announcement(BGP, "web", UID));
    assert!(!are_replies_unknown(&cluster));
}

#[test]
fn sessions_of_ferrolb_are_known_with_the_route_attributes_of_frr() {
    let mut cluster = without_status();
    let mut pod = speaker("ferrolb:v0.1.0");
    pod["spec"]["containers"][0]["env"][1] = json!({"name": "METALLB_BGP_TYPE", "value": "frr"});
    cluster.add(&pod);
    add_peer(&mut cluster, "top-of-rack", "10.0.0.9", &json!([]));
    cluster.run_ferrolb("speaker");
    cluster.announce("speaker", "shop/web", "192.0.2.1", "layer2");
    let (code, report) = compare(&cluster, &[]);
    assert_eq!(code, 0);
    assert!(!report.contains("BGP sessions"), "{report}");
}
