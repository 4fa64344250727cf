//! The advice while a configuration is missing, deleted or misnamed.

use super::ip_changes::store;
use super::*;

fn unload_configuration(cluster: &mut Cluster) {
    for state in cluster.routes.values_mut() {
        state["hasConfig"] = json!(false);
    }
}

#[test]
fn speakers_that_wait_for_the_first_configuration_have_no_gossip_problem() {
    let mut cluster = three_speakers([Some(1); 3]);
    cluster.serve("default/web", Some("192.0.2.1"));
    cluster.remove(&config_map(NAMESPACE, "config", ""));
    unload_configuration(&mut cluster);
    assert_eq!(codes(&cluster.read(&["status"])), ["no-configuration"]);
}

#[test]
fn config_map_with_another_name_than_metallb_reads_is_reported() {
    let mut cluster = Cluster::new(NAMESPACE);
    for name in ["controller", "speaker"] {
        let mut pod = pod(NAMESPACE, name);
        pod["spec"]["containers"][0]["image"] = json!(format!("metallb/{name}:v0.12.1"));
        pod["spec"]["containers"][0]["args"] = json!(["--config=metallb"]);
        cluster.add(&pod);
        cluster.disconnect(name);
        cluster.report(name, "metallb_k8s_client_config_loaded_bool 0");
    }
    cluster.serve("default/web", None);
    for command in ["status", "preflight"] {
        let output = cluster.run(&[command]);
        assert!(text(&output.stdout).contains(r#"must be "metallb""#));
        assert!(!text(&output.stdout).contains("create the ConfigMap"));
    }
}

#[test]
fn advice_for_a_deleted_config_map_names_the_stored_copy() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.api_groups.push("metallb.io");
    cluster.remove(&config_map(NAMESPACE, "config", ""));
    cluster.state("controller")["isConfigStale"] = json!(true);
    store(&mut cluster, json!({"config": CONFIG}));
    let status = cluster.read(&["status"]);
    assert_eq!(codes(&status), ["config-missing"]);
    let fix = status["problems"][0]["fix"].as_str().unwrap();
    assert!(fix.contains("ferrolb-configuration"), "{fix}");
}

#[test]
fn deletion_of_the_last_pool_is_not_blamed_on_the_emptied_config_map() {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.api_groups.push("metallb.io");
    cluster
        .add(&json!({"kind": "ConfigMap", "metadata": {"namespace": NAMESPACE, "name": "config"}}));
    store(&mut cluster, json!({"resources": []}));
    cluster.serve("default/web", None);
    let output = cluster.run(&["status"]);
    let report = text(&output.stdout);
    assert_eq!(output.status.code(), Some(1));
    assert!(report.contains("[no-free-address] Service default/web"));
    assert!(!report.contains("ConfigMap") && !report.contains("last valid"));
}

#[test]
fn config_map_in_another_namespace_gets_the_name_that_the_pods_read() {
    let mut cluster = Cluster::new(NAMESPACE);
    for name in ["controller", "speaker"] {
        let mut pod = pod(NAMESPACE, name);
        pod["spec"]["containers"][0]["args"] = json!(["--config=metallb"]);
        cluster.add(&pod);
    }
    cluster.remove(&config_map(NAMESPACE, "config", ""));
    cluster.add(&config_map("default", "config", CONFIG));
    cluster.serve("default/web", Some("192.0.2.1"));
    unload_configuration(&mut cluster);
    let output = cluster.run(&["status"]);
    assert!(text(&output.stdout).contains("create it as the ConfigMap metallb-system/metallb,"));
}
