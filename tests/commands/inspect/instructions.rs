//! The verdict of `preflight`, and the commands that it prints for a cluster.

use super::helm::with_release;
use super::*;

const READY: &str = "Ready to use FerroLB";
const STATUS: &str = "ferrolb status --wait --ignore-applications --baseline announced.txt";

/// MetalLB with this tag, installed from its manifest.
pub(super) fn metallb(tag: &str) -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    for name in ["controller", "speaker"] {
        let mut pod = pod(NAMESPACE, name);
        pod["spec"]["containers"][0]["image"] =
            json!(format!("registry.example.com:5000/{name}:{tag}"));
        cluster.add(&pod);
        cluster.run_metallb(name);
    }
    speakers(&mut cluster)["spec"]["selector"] = json!({"matchLabels": {"component": "speaker"}});
    cluster
}

pub(super) fn speakers(cluster: &mut Cluster) -> &mut Value {
    let mut objects = cluster.objects.iter_mut();
    objects
        .find(|object| object["kind"] == "DaemonSet")
        .unwrap()
}

/// The commands that `preflight` prints for a cluster that is ready.
pub(super) fn commands(cluster: &Cluster, options: &[&str]) -> Vec<String> {
    let output = cluster.run(&[&["preflight"], options].concat());
    assert_eq!(output.status.code(), Some(0));
    let output = text(&output.stdout);
    assert_eq!(output.lines().last(), Some(READY));
    output
        .lines()
        .filter_map(|line| line.strip_prefix("    "))
        .map(|command| command.trim_start().trim_end_matches(" &&").to_owned())
        .collect()
}

fn manifests(cluster: &Cluster) -> Vec<String> {
    commands(cluster, &[])
        .iter()
        .filter_map(|command| command.strip_prefix("kubectl apply -f manifests/"))
        .filter_map(|arguments| arguments.split(' ').next())
        .map(str::to_owned)
        .collect()
}

#[test]
fn blocked_cluster_gets_a_verdict_and_no_commands() {
    let mut without_permission = metallb("v0.12.1");
    without_permission.not_permitted = "update services/status";
    let mut with_changing_ip = metallb("v0.12.1");
    let mut service = with_changing_ip.serve("default/web", Some("192.0.2.1"));
    service["spec"]["loadBalancerIP"] = json!("192.0.2.2");
    with_changing_ip.add(&service);
    let mut with_servicelb = Cluster::new(NAMESPACE);
    with_servicelb.objects = vec![
        json!({"kind": "DaemonSet", "metadata": {"namespace": "kube-system", "name": "svclb-web"}}),
    ];
    for cluster in [without_permission, with_changing_ip, with_servicelb] {
        let output = cluster.run(&["preflight"]);
        assert_eq!(output.status.code(), Some(1));
        let output = text(&output.stdout);
        assert!(output.lines().last().unwrap().starts_with("Blocked by 1 "));
        assert!(!output.to_lowercase().contains(&READY.to_lowercase()));
        assert!(!output.contains("kubectl apply"));
    }
}

#[test]
fn manifests_follow_the_releases_and_the_bgp_mode() {
    for (tag, kubernetes, expected) in [
        ("v0.12.1", "v1.24.3", &["metallb.yaml"][..]),
        ("v0.12.1", "v1.25.3", &["metallb-native.yaml"]),
        ("v0.13.7", "v1.24.3", &["metallb-native.yaml"]),
        (
            "v0.12.1",
            "v1.30.0+k3s1",
            &["metallb-native.yaml", "dead-nodes.yaml"],
        ),
    ] {
        let mut cluster = metallb(tag);
        (cluster.version, cluster.not_permitted) = (kubernetes, "patch pods/status");
        assert_eq!(manifests(&cluster), expected);
        assert_eq!(commands(&cluster, &[]).last().unwrap(), STATUS);
    }
    let mut cluster = metallb("v0.12.1");
    speakers(&mut cluster)["spec"]["template"]["spec"]["containers"][0]["env"] =
        json!([{"name": "METALLB_BGP_TYPE", "value": "frr"}]);
    assert_eq!(
        manifests(&cluster),
        ["metallb-native.yaml", "metallb-frr.yaml"]
    );

    cluster.objects.clear();
    cluster.version = "v1.24.3";
    assert_eq!(manifests(&cluster), ["namespace.yaml", "metallb.yaml"]);
}

#[test]
fn helm_forgets_only_a_release_that_it_cannot_upgrade() {
    let policy = "kind: PodSecurityPolicy";
    for (kubernetes, manifest, is_forgotten) in [
        ("v1.24.3", policy, false),
        ("v1.25.3", "", false),
        ("v1.25.3", policy, true),
    ] {
        let mut cluster = with_release("metallb", manifest);
        cluster.version = kubernetes;
        let commands = commands(&cluster, &[]).join("\n");
        assert!(commands.contains("-n metallb-system lb ferrolb-") && !commands.contains("apply"));
        let (first, second) = commands.split_once(STATUS).unwrap();
        assert!(first.contains("helm upgrade -n") && !first.contains("delete secret"));
        assert_eq!(second.contains("delete secret"), is_forgotten);
        assert_eq!(second.contains("upgrade --install --force"), is_forgotten);
    }
}

#[test]
fn pasted_commands_delete_nothing_after_a_failure() {
    // Helm finds neither the release nor the chart, and kubectl does not find the manifest. `kubectl get` accepts an empty input.
    let failing_tools = r#"exec 3>&1; ferrolb() { :; }; helm() { echo helm; false; }
        kubectl() { [ "$1" = get ] || { echo "kubectl $1" >&3; false; }; }"#;
    for (cluster, expected_calls) in [
        (with_release("metallb", "kind: PodSecurityPolicy"), "helm\n"),
        (metallb("v0.9.6"), "kubectl create\n"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let values = folder.path().join("values.yaml");
        std::fs::write(&values, "existingConfigMap: pools").unwrap();
        let output = cluster.run(&["preflight"]);
        let output = text(&output.stdout);
        let printed: Vec<&str> = output
            .lines()
            .filter(|line| line.starts_with("    "))
            .collect();
        let shell = Command::new("sh")
            .args(["-c", &format!("{failing_tools}\n{}", printed.join("\n"))])
            .current_dir(&folder)
            .output()
            .unwrap();
        assert_eq!(shell.status.code(), Some(1));
        assert_eq!(text(&shell.stdout), expected_calls);
        assert_eq!(
            std::fs::read_to_string(values).unwrap(),
            "existingConfigMap: pools"
        );
    }
}

#[test]
fn commands_select_the_cluster_that_was_checked() {
    for cluster in [metallb("v0.9.6"), with_release("metallb", "")] {
        let commands = commands(&cluster, &["--context=test"]);
        assert!(!commands.is_empty());
        for command in commands {
            let flag = match command.split(' ').next() {
                Some("client_side=$(helm" | "test") => continue,
                Some("helm" | "(umask") => " --kube-context=test ",
                _ => " --context=test ",
            };
            assert!(command.contains(flag), "{command}");
        }
    }
}

#[test]
fn no_commands_are_printed_where_they_would_do_harm() {
    let mut with_flux = metallb("v0.12.1");
    speakers(&mut with_flux)["metadata"]["labels"] =
        json!({"kustomize.toolkit.fluxcd.io/name": "infrastructure"});
    let mut with_hidden_release = with_release("metallb", "");
    with_hidden_release
        .objects
        .retain(|object| object["kind"] != "Secret");
    for (cluster, page) in [
        (with_flux, "replace-with-other-tools.md"),
        (with_hidden_release, "replace-metallb.md"),
        (with_release("platform", ""), "replace-with-other-tools.md"),
        (Cluster::new("kube-system"), "replace-metallb.md"),
    ] {
        assert_eq!(commands(&cluster, &[]), [""; 0]);
        let output = cluster.run(&["preflight"]);
        let mut lines = text(&output.stdout).lines();
        let reference = lines.find(|line| line.starts_with("No commands")).unwrap();
        assert!(reference.contains(page), "{reference}");
    }
}

#[test]
fn speakers_with_the_older_election_are_replaced_at_once() {
    let mut only_bgp = metallb("v0.9.6");
    only_bgp.add(&config_map(
        NAMESPACE,
        "config",
        &CONFIG.replace("layer2", "bgp"),
    ));
    for (cluster, is_older) in [
        (metallb("v0.9.6"), true),
        (metallb("0.10.3-debian-10-r0"), true),
        (metallb("v0.8@sha256:0123"), true),
        (metallb("v0.11.0"), false),
        (metallb("main"), false),
        (only_bgp, false),
        (Cluster::new(NAMESPACE), false),
    ] {
        let output = cluster.run(&["preflight"]);
        assert_eq!(
            text(&output.stdout).contains("warning[older-election]"),
            is_older
        );
        let deletion = "kubectl delete pods -n metallb-system -l component=speaker".to_owned();
        assert_eq!(commands(&cluster, &[]).contains(&deletion), is_older);
    }
}

#[test]
fn rollout_from_the_older_election_is_named_as_the_cause() {
    let mut cluster = metallb("v0.9.6");
    assert_eq!(codes(&cluster.read(&["status"])), [""; 0]);
    let mut ours = pod(NAMESPACE, "speaker");
    ours["metadata"]["name"] = json!("speaker-2");
    ours["spec"]["nodeName"] = json!("node-2");
    cluster.add(&ours);
    cluster.run_ferrolb("speaker-2");
    // Each speaker leaves this Service to the other.
    let mut service = cluster.serve("default/web", None);
    service["metadata"]["creationTimestamp"] = json!("2000-01-01T00:00:00Z");
    service["status"]["loadBalancer"]["ingress"] = json!([{"ip": "192.0.2.1"}]);
    cluster.add(&service);
    assert_eq!(
        codes(&cluster.read(&["status"])),
        ["older-election", "mixed-products"]
    );
}

#[test]
fn other_namespace_is_sent_to_its_recipe() {
    let mut cluster = Cluster::new("lb");
    cluster.not_permitted = "patch pods/status";
    let output = cluster.run(&["preflight"]);
    // In the fix of `slow-failover`, and in place of the commands.
    assert_eq!(
        text(&output.stdout)
            .matches("replace-metallb.md#in-another-namespace")
            .count(),
        2
    );
}

#[test]
fn class_that_only_metallb_ignores_is_a_warning() {
    for (mut cluster, ip, is_warned) in [
        (metallb("v0.12.1"), "192.0.2.1", true),
        (metallb("v0.12.1"), "198.51.100.1", false),
        (metallb("v0.13.7"), "192.0.2.1", false),
        (Cluster::new(NAMESPACE), "192.0.2.1", false),
    ] {
        let mut service = cluster.serve("default/web", Some(ip));
        service["spec"]["loadBalancerClass"] = json!("example.com/lb");
        cluster.add(&service);
        let output = cluster.run(&["preflight"]);
        assert_eq!(output.status.code(), Some(0));
        assert_eq!(
            text(&output.stdout).contains("warning[class-not-handled] Service default/web"),
            is_warned
        );
    }
}
