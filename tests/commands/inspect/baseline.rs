//! `status --save-baseline` and `--baseline`.

use super::applications::{parked, without_endpoint};
use super::*;

const SAVED: &str = "shop/staging 192.0.2.2\n";

fn serving(ip: Option<&str>) -> Cluster {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("shop/staging", ip);
    cluster
}

/// The exit code, and whether the IP is named as lost.
fn compare(cluster: &Cluster, baseline: &str) -> (i32, bool) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, baseline).unwrap();
    let path = file.path().to_str().unwrap();
    let output = cluster.run(&["status", "--ignore-applications", "--baseline", path]);
    let finding = "[no-longer-announced] Service shop/staging: 192.0.2.2 ";
    let is_named = text(&output.stdout).contains(finding);
    (output.status.code().unwrap(), is_named)
}

#[test]
fn announced_ips_of_all_classes_are_saved_once() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("announced.txt");
    let mut before = parked("Deployment");
    before.serve("shop/web", Some("192.0.2.1"));
    let mut with_class = before.serve("shop/classy", Some("192.0.2.3"));
    with_class["spec"]["loadBalancerClass"] = json!("metallb");
    before.add(&with_class);
    for cluster in [before, Cluster::new(NAMESPACE)] {
        let output = cluster.run(&["status", "--save-baseline", path.to_str().unwrap()]);
        assert_eq!(output.status.code(), Some(0));
        assert_eq!(
            std::fs::read_to_string(&path).unwrap(),
            "shop/classy 192.0.2.3\nshop/web 192.0.2.1\n"
        );
    }
}

#[test]
fn lost_ip_is_an_error_although_applications_are_ignored() {
    assert_eq!(compare(&serving(Some("192.0.2.2")), SAVED), (0, false));
    for cluster in [
        serving(Some("192.0.2.3")),
        serving(None),
        without_endpoint(&json!({"app": "staging"})),
    ] {
        assert_eq!(compare(&cluster, ""), (0, false));
        assert_eq!(compare(&cluster, SAVED), (1, true));
    }
}

#[test]
fn deleted_or_parked_service_is_only_a_warning() {
    for cluster in [Cluster::new(NAMESPACE), parked("Deployment")] {
        assert_eq!(compare(&cluster, SAVED), (0, true));
    }
}

#[test]
fn assigned_ips_are_compared_if_the_speakers_cannot_be_read() {
    for (ip, is_lost) in [("192.0.2.2", false), ("192.0.2.3", true)] {
        let mut cluster = serving(Some(ip));
        cluster.forbidden = vec!["/proxy/"];
        assert_eq!(compare(&cluster, SAVED).1, is_lost);
    }
}

#[test]
fn missing_or_malformed_file_is_rejected() {
    let cluster = Cluster::new(NAMESPACE);
    assert_eq!(compare(&cluster, "staging 192.0.2.2"), (2, false));
    let output = cluster.run(&["status", "--baseline", "missing.txt"]);
    assert_eq!(output.status.code(), Some(2));
}

#[test]
fn existing_baseline_gets_new_services_and_keeps_its_entries() {
    let mut cluster = serving(Some("192.0.2.2"));
    cluster.serve("shop/web", Some("192.0.2.1"));
    let renumbered = "shop/staging 192.0.2.7\n";
    for (before, staging) in [
        ("", SAVED),
        (SAVED, SAVED),
        (SAVED.trim_end(), SAVED),
        (renumbered, renumbered),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, before).unwrap();
        for _ in 0..2 {
            let output = cluster.run(&["status", "--save-baseline", file.path().to_str().unwrap()]);
            assert_eq!(output.status.code(), Some(0));
            assert_eq!(
                text(&output.stderr).contains("shop/staging"),
                before == renumbered
            );
            assert_eq!(
                std::fs::read_to_string(&file).unwrap(),
                format!("{staging}shop/web 192.0.2.1\n")
            );
        }
    }
}

#[test]
fn saving_into_another_kind_of_file_fails_and_leaves_it_alone() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("config.yaml");
    std::fs::write(&path, CONFIG).unwrap();
    for target in [&path, folder.path()] {
        let output = serving(Some("192.0.2.2")).run(&[
            "status",
            "--save-baseline",
            target.to_str().unwrap(),
        ]);
        assert_eq!(output.status.code(), Some(2));
    }
    assert_eq!(std::fs::read_to_string(&path).unwrap(), CONFIG);
}

#[test]
fn empty_baseline_is_a_warning() {
    for (baseline, expected) in [("\n", &["empty-baseline"][..]), (SAVED, &[])] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, baseline).unwrap();
        let status = serving(Some("192.0.2.2")).read(&[
            "status",
            "--baseline",
            file.path().to_str().unwrap(),
        ]);
        assert_eq!(codes(&status), expected);
        assert_eq!(status["healthy"], true);
    }
}

#[test]
fn baseline_has_the_size_limit_of_other_inputs() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(65 << 20).unwrap();
    let output =
        Cluster::new(NAMESPACE).run(&["status", "--baseline", file.path().to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(2));
    assert!(text(&output.stderr).contains("64 MiB"));
}

#[test]
fn advice_for_an_intended_change_guards_the_new_ip() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    std::fs::write(path, "shop/staging 192.0.2.7\n").unwrap();
    let renumbered = serving(Some("192.0.2.2"));
    let status = renumbered.read(&["status", "--baseline", path]);
    let fix = status["problems"][0]["fix"].as_str().unwrap();
    assert!(fix.contains("--save-baseline"), "{fix}");

    std::fs::write(path, "").unwrap();
    renumbered.run(&["status", "--save-baseline", path]);
    let saved = std::fs::read_to_string(path).unwrap();
    assert_eq!(compare(&renumbered, &saved), (0, false));
    assert_eq!(compare(&serving(None), &saved), (1, true));
}
