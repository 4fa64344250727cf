//! A Service that the `serviceSelectors` of its pool's advertisements keep unannounced, beside one that they select.

use super::ip_changes::{lan, resource, store};
use super::*;

const IGNORE: &str = "--ignore-applications";
const PUBLIC: &str = "shop/public 192.0.2.1\n";
const PRIVATE: &str = "shop/private 192.0.2.2\n";

/// `shop/public` has the label `exposed: lan`. No speaker announces `shop/private`.
fn with_advertisement(spec: &Value) -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.api_groups.push("metallb.io");
    cluster.remove(&config_map(NAMESPACE, "config", ""));
    let resources = [lan(), resource("L2Advertisement", "lan", spec)];
    for object in &resources {
        cluster.add(object);
    }
    store(&mut cluster, json!({"resources": resources}));
    let mut public = cluster.serve("shop/public", Some("192.0.2.1"));
    public["metadata"]["labels"] = json!({"exposed": "lan"});
    cluster.add(&public);
    let mut private = cluster.serve("shop/private", None);
    private["metadata"]["creationTimestamp"] = json!("2000-01-01T00:00:00Z");
    private["status"]["loadBalancer"]["ingress"] = json!([{"ip": "192.0.2.2"}]);
    cluster.add(&private);
    cluster
}

fn with_ferrolb() -> Cluster {
    with_advertisement(&json!({"serviceSelectors": [{"matchLabels": {"exposed": "lan"}}]}))
}

fn with_metallb() -> Cluster {
    let mut cluster = with_ferrolb();
    for pod in ["controller", "speaker"] {
        cluster.run_metallb(pod);
    }
    cluster.announce("speaker", "shop/public", "192.0.2.1", "layer2");
    cluster
}

/// The speakers cannot tell what they announce.
fn without_access_to_pods() -> Cluster {
    let mut cluster = with_ferrolb();
    cluster.forbidden = vec!["/proxy/"];
    cluster
}

fn assert_reports(cluster: &Cluster, command: &[&str], status: i32, finding: &str) {
    let output = cluster.run(command);
    let printed = text(&output.stdout);
    assert_eq!(output.status.code(), Some(status), "{command:?}");
    assert!(printed.contains(finding), "{command:?}: {printed}");
}

#[test]
fn excluded_service_is_a_matter_of_its_application() {
    let [error, warning] = ["error", "warning"]
        .map(|severity| format!("{severity}[no-advertisement] Service shop/private"));
    for cluster in [with_ferrolb(), with_metallb()] {
        assert_reports(&cluster, &["status"], 1, &error);
        for command in [
            &["status", IGNORE][..],
            &["status", IGNORE, "--wait=1m"],
            &["preflight"],
        ] {
            assert_reports(&cluster, command, 0, &warning);
        }
    }
}

#[test]
fn pool_without_an_advertisement_is_a_fault_of_the_load_balancer() {
    let cluster = with_advertisement(&json!({"ipAddressPools": ["other"]}));
    for command in [&["status", IGNORE][..], &["preflight"]] {
        assert_reports(&cluster, command, 1, "error[no-advertisement]");
    }
}

/// Releases before 0.16 ignore the selectors.
#[test]
fn replacement_is_blocked_if_metallb_announces_the_service() {
    let mut cluster = with_metallb();
    cluster.announce("speaker", "shop/private", "192.0.2.2", "layer2");
    assert_reports(&cluster, &["preflight"], 1, "error[no-advertisement]");
    assert_eq!(cluster.run(&["status", IGNORE]).status.code(), Some(0));
}

#[test]
fn new_baseline_leaves_the_service_out() {
    for cluster in [with_ferrolb(), with_metallb(), without_access_to_pods()] {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        for option in ["--save-baseline", "--baseline"] {
            let output = cluster.run(&["status", IGNORE, option, path]);
            assert_eq!(output.status.code(), Some(0), "{option}");
        }
        assert_eq!(std::fs::read_to_string(path).unwrap(), PUBLIC);
    }
}

#[test]
fn ip_in_a_baseline_still_has_to_be_announced() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("{PRIVATE}{PUBLIC}")).unwrap();
    let command = [
        "status",
        IGNORE,
        "--baseline",
        file.path().to_str().unwrap(),
    ];
    let loss = "error[no-longer-announced] Service shop/private";
    for cluster in [with_ferrolb(), with_metallb(), without_access_to_pods()] {
        assert_reports(&cluster, &command, 1, loss);
    }
}
