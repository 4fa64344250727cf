//! The input, the output and the exit codes of `ferrolb plan`. The simulation checks that its predictions come true.

use super::ip_changes::{lan, pool, resource, spare, store, with_pools};
use super::*;

mod flux;
mod local_traffic;
mod own_release;
mod parent_chart;
mod previews;
mod releases;
mod removed_config;
mod repairs;
mod sessions;
mod subnets;
mod values;
mod verdicts;
mod workload_values;

const POOL: &str = "metallb.universe.tf/address-pool";

/// The exit code and the JSON.
fn plan(cluster: &Cluster, input: &str, flags: &[&str]) -> (i32, Value) {
    let file = tempfile::Builder::new().suffix(".yaml").tempfile().unwrap();
    std::fs::write(&file, input).unwrap();
    plan_path(cluster, file.path(), flags)
}

/// Also checks what holds for every text output.
fn plan_path(cluster: &Cluster, path: &std::path::Path, flags: &[&str]) -> (i32, Value) {
    let args = [&["plan", path.to_str().unwrap()], flags].concat();
    let outputs = [
        cluster.run(&args),
        cluster.run(&[&args[..], &["-ojson"]].concat()),
    ];
    assert_eq!(outputs[0].status, outputs[1].status);
    assert!(
        outputs
            .iter()
            .all(|output| !text(&output.stdout).contains("hunter"))
    );
    let (status, printed) = (outputs[0].status.code().unwrap(), text(&outputs[0].stdout));
    let json: Value = serde_json::from_slice(&outputs[1].stdout).unwrap_or_default();
    assert!(json.is_null() || json["safe"] == (status == 0));
    if printed.contains("not checked") {
        assert!(!printed.contains("unchanged") && !printed.contains("kubectl get"));
        assert!(
            status == 2
                || printed
                    .lines()
                    .last()
                    .unwrap()
                    .starts_with("partly checked")
        );
    }
    (status, json)
}

fn manifest(mut object: Value) -> String {
    object["apiVersion"] = json!("v1");
    format!("---\n{object}\n")
}

/// `shop/web` requests the pool by its name.
fn shop() -> (Cluster, Value) {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("shop/plain", Some("192.0.2.2"));
    let mut web = cluster.serve("shop/web", Some("192.0.2.5"));
    web["metadata"]["annotations"] = json!({POOL: "default"});
    cluster.add(&web);
    web.as_object_mut().unwrap().remove("status");
    (cluster, web)
}

#[test]
fn renamed_pool_takes_an_ip_in_each_form_of_input() {
    let (cluster, _) = shop();
    for (config, expected) in [
        (CONFIG.to_owned(), 0),
        (CONFIG.replace("default", "public"), 1),
    ] {
        for input in [
            manifest(config_map(NAMESPACE, "config", &config)),
            format!("configInline:\n  {}", config.replace('\n', "\n  ")),
            format!("\u{feff}{}", config.replace('\n', "\r\n")),
        ] {
            let (status, json) = plan(&cluster, &input, &[]);
            assert_eq!(
                (status, &json["unchanged"]),
                (expected, &json!(2 - expected))
            );
            assert_eq!(json["services"][0]["effect"] == "loses-ip", expected == 1);
        }
    }
}

#[test]
fn two_writes_promise_no_ip() {
    let (cluster, mut web) = shop();
    assert_eq!(
        plan(&cluster, &manifest(web.clone()), &[]).1["unchanged"],
        2
    );
    web["metadata"]["annotations"][POOL] = json!("public");
    let config = config_map(NAMESPACE, "config", &CONFIG.replace("default", "public"));
    let (status, json) = plan(&cluster, &(manifest(config) + &manifest(web)), &[]);
    assert_eq!(
        (status, &json["services"][0]["effect"]),
        (1, &json!("may-lose-ip"))
    );
    assert_eq!(json["services"][0]["after"], Value::Null);
}

#[test]
fn configuration_without_effect_is_an_error() {
    let (mut cluster, _) = shop();
    cluster.api_groups.push("metallb.io");
    let ours = config_map(NAMESPACE, "config", CONFIG);
    let mut settings = ours.clone();
    settings["data"] = json!({"ferrolb": "layer2.ping: false"});
    for (input, flags, code) in [
        (
            CONFIG.replace("layer2", "layer3"),
            &[][..],
            "config-refused",
        ),
        (CONFIG.replace(".9]", ".3]"), &[], "config-refused"),
        (lan().to_string(), &[], "config-ignored"),
        (
            manifest(config_map("default", "config", CONFIG)),
            &[],
            "config-ignored",
        ),
        (
            manifest(config_map(NAMESPACE, "pools", CONFIG)),
            &[],
            "config-ignored",
        ),
        (manifest(settings), &[], "config-missing"),
        (manifest(ours), &["--delete"], "config-missing"),
        (String::new(), &[], "no-config"),
        ("kind: [".to_owned(), &[], "syntax"),
    ] {
        let (status, json) = plan(&cluster, &input, flags);
        assert_eq!((status, &json["errors"][0]["code"]), (1, &json!(code)));
        assert_eq!(
            json["configuration"].to_string().contains("key "),
            code == "config-missing"
        );
    }
}

#[test]
fn other_format_is_left_to_migrate_verify() {
    let (mut with_config_map, _) = shop();
    with_config_map.api_groups.push("metallb.io");
    let with_resources = with_pools(&[lan(), spare()]);
    let in_namespace = |namespace| manifest(config_map(namespace, "config", CONFIG));
    for (cluster, input, is_migration) in [
        (&with_config_map, lan().to_string(), true),
        (&with_resources, in_namespace(NAMESPACE), true),
        (&with_config_map, in_namespace("default"), false),
    ] {
        let (_, json) = plan(cluster, &input, &[]);
        let error = &json["errors"][0];
        assert_eq!(error["code"], "config-ignored", "{input}");
        assert_eq!(error.to_string().contains("migrate verify"), is_migration);
    }
}

#[test]
fn overlap_with_a_pool_that_only_the_cluster_has_may_be_a_rename() {
    let cluster = with_pools(&[lan(), spare()]);
    let renamed = pool("office", "192.0.2.1-192.0.2.9");
    for (input, is_rename) in [
        (renamed.to_string(), true),
        (format!("---\n{renamed}\n---\n{}", lan()), false),
    ] {
        let (status, json) = plan(&cluster, &input, &[]);
        let errors = json["errors"].to_string();
        assert!(status == 1 && errors.contains("overlaps"));
        assert_eq!(errors.contains("#rename-a-pool"), is_rename, "{errors}");
    }
}

#[test]
fn deletions_count_after_their_delay() {
    let mut cluster = with_pools(&[lan(), spare()]);
    let web = cluster.serve("default/web", Some("192.0.2.1"));
    for (input, expected, effect) in [
        (spare().to_string(), 0, Value::Null),
        (lan().to_string(), 1, json!("changes-ip")),
        (
            resource("L2Advertisement", "all", &json!({})).to_string(),
            1,
            json!("not-announced"),
        ),
        (manifest(web), 0, json!("removed")),
    ] {
        let (status, json) = plan(&cluster, &input, &["--delete"]);
        assert_eq!(
            (status, &json["services"][0]["effect"]),
            (expected, &effect)
        );
    }
}

#[test]
fn existing_faults_do_not_count() {
    let mut cluster = with_pools(&[lan(), spare()]);
    cluster.serve("default/outside", Some("198.51.100.1"));
    cluster.add(&config_map(NAMESPACE, "config", CONFIG));
    let (status, json) = plan(
        &cluster,
        &pool("spare", "192.0.2.20-192.0.2.39").to_string(),
        &[],
    );
    assert_eq!((status, &json["unchanged"]), (0, &json!(2)));
    assert_eq!(json["configuration"][0]["object"], "pool spare");
}

#[test]
fn changed_password_is_named_and_not_shown() {
    let (mut cluster, _) = shop();
    let config = format!(
        "{CONFIG}peers: [{{my-asn: 1, peer-asn: 2, peer-address: 192.0.2.99, password: hunter2}}]"
    );
    cluster.add(&config_map(NAMESPACE, "config", &config));
    let (status, json) = plan(
        &cluster,
        &config.replace("hunter2", "hunter3"),
        &["--strict=false"],
    );
    assert_eq!(
        (status, &json["configuration"][0]["object"]),
        (0, &json!("peer 192.0.2.99"))
    );
    assert_eq!(
        plan(&cluster, &config.replace("hunter2", "a,hunter3"), &[]).0,
        1
    );
}

#[test]
fn forbidden_objects_give_no_verdict() {
    for forbidden in ["/services", "/ipaddresspools", "/configmaps"] {
        let mut cluster = with_pools(&[lan()]);
        cluster.forbidden.push(forbidden);
        assert_eq!(plan(&cluster, &lan().to_string(), &[]).0, 2);
    }
}

#[test]
fn says_that_it_does_not_predict_metallb() {
    let (mut cluster, _) = shop();
    assert_eq!(plan(&cluster, CONFIG, &[]).1["runsMetalLB"], false);
    let metrics = "metallb_k8s_client_config_loaded_bool 1\n".to_owned();
    cluster.metrics.insert("controller".to_owned(), metrics);
    assert_eq!(plan(&cluster, CONFIG, &[]).1["runsMetalLB"], true);
}
