//! Edits MetalLB's ConfigMap by hand, which a Helm upgrade would undo.

use serde_json::{Value, json};

use super::page::Method;
use super::{CHECK, Journey, echo};
use crate::{addresses, get, kubectl};

/// A pool's name, and its only IP.
type Pool = (&'static str, &'static str);

pub(super) const FIRST_POOL: Pool = ("by-hand", "172.30.0.208");
pub(super) const SECOND_POOL: Pool = ("after-rollback", "172.30.0.209");

fn config_map(journey: &Journey) -> &'static str {
    match journey.method {
        Method::Manifests => "configmap/config",
        Method::Helm => "configmap/metallb",
    }
}

fn live_config(journey: &Journey) -> Value {
    let object = get(&["-n", "metallb-system", config_map(journey)]);
    serde_yaml::from_str(object["data"]["config"].as_str().unwrap()).unwrap()
}

pub(super) fn add_pool(journey: &Journey, (name, ip): Pool) {
    let mut config = live_config(journey);
    let pool = json!({"name": name, "protocol": "layer2", "addresses": [format!("{ip}/32")], "auto-assign": false});
    config["address-pools"].as_array_mut().unwrap().push(pool);
    let patch = json!({"data": {"config": serde_yaml::to_string(&config).unwrap()}}).to_string();
    kubectl(&[
        "patch",
        "-n",
        "metallb-system",
        config_map(journey),
        "-p",
        &patch,
    ]);
}

/// Creates a Service that loses its IP if the edit is lost.
pub(super) fn use_first_pool(journey: &mut Journey) {
    echo::serve(FIRST_POOL.1, "Cluster");
    journey.addresses = addresses();
}

/// With Helm, step 1 must save the edited ConfigMap, and stop. Follows its advice.
pub(super) fn update_values(journey: &Journey) {
    if journey.method != Method::Helm {
        return;
    }
    println!("== the values lack an edit of the ConfigMap");
    journey.run("rm -f configmaps.*");
    let output = journey.paste(&journey.commands(CHECK)).unwrap_err();
    assert!(output.contains("error[values-differ]"), "{output}");
    journey.run(&format!("grep -q {} configmaps.*", FIRST_POOL.0));

    let path = journey.folder.path().join("values.yaml");
    let mut values: Value = serde_yaml::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    values["configInline"] = live_config(journey);
    std::fs::write(path, serde_yaml::to_string(&values).unwrap()).unwrap();
}
