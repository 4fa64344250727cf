//! Argo CD takes a Helm release over, and tracks its objects only by the label that the chart sets too.

use super::*;

const CONFIG_MAP: [&str; 2] = ["--namespace=metallb-system", "configmap/metallb"];

fn set_tracking_method(method: Value) {
    let patch = json!({"data": {"application.resourceTrackingMethod": method}}).to_string();
    let settings = ["patch", "--namespace=argocd", "configmap/argocd-cm"];
    kubectl(&[&settings[..], &["--type=merge", "--patch", &patch]].concat());
}

fn preflight(values: &Value) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, values.to_string()).unwrap();
    let path = file.path().to_str().unwrap();
    lab::try_run(FERROLB, &["preflight", "--values", path])
}

#[test]
#[ignore = "needs the lab and Argo CD: tests/run recipes argocd"]
fn helms_annotation_no_longer_protects_the_config_map() {
    push_chart();
    start_anew();
    set_tracking_method(json!("label"));
    let pool = json!({"name": "lan", "protocol": "layer2", "addresses": ["172.30.0.128/26"]});
    let mut values = json!({"configInline": {"address-pools": [pool]}});
    let install = format!(
        "echo '{values}' | helm install -n metallb-system metallb charts/ferrolb -f - --wait
        kubectl annotate {} helm.sh/resource-policy=keep",
        CONFIG_MAP.join(" ")
    );
    run_commands(&lab::root(), &install);
    let next_values = json!({"existingConfigMap": "metallb"});
    preflight(&next_values).unwrap();

    // Argo CD syncs by itself only if something differs.
    values["controller"] = json!({"logLevel": "debug"});
    let mut application = application();
    application["spec"]["syncPolicy"]["automated"]["prune"] = json!(true);
    application["spec"]["source"]["helm"] = json!({"valuesObject": values});
    deploy(&application);
    let metadata = get(&CONFIG_MAP)["metadata"].to_string();
    assert!(!metadata.contains("argocd.argoproj.io"), "{metadata}");
    let output = preflight(&next_values).unwrap_err();
    assert!(output.contains("leave no configuration"), "{output}");

    application["spec"]["source"]["helm"] = json!({"valuesObject": next_values});
    apply(&application.to_string());
    wait_for("Argo CD has pruned the ConfigMap", 2 * LATER, || {
        let found = kubectl(&[&["get", "--ignore-not-found"], &CONFIG_MAP[..]].concat());
        found.is_empty().then_some(())
    });
    set_tracking_method(Value::Null);
}
