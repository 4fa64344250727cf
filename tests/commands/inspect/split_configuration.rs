//! A speaker has accepted the ConfigMap that the controller rejects.

use super::*;

fn status(speaker_state: Value) -> Value {
    let mut cluster = Cluster::new(NAMESPACE);
    cluster.serve("shop/web", Some("198.51.100.1"));
    cluster.serve("shop/mail", Some("198.51.100.2"));
    cluster.state("controller")["isConfigStale"] = json!(true);
    cluster
        .routes
        .insert("speaker/state".to_owned(), speaker_state);
    cluster.read(&["status"])
}

#[test]
fn names_the_split_and_only_the_services_that_it_affects() {
    let problems = ["web", "mail"].map(|name| {
        let object = json!({"kind": "Service", "namespace": "shop", "name": name});
        json!({"code": "address-outside-pools", "severity": "error", "object": object, "message": "is not announced", "fix": "find the other program"})
    });
    let announced = json!({"service": "shop/mail", "ip": "198.51.100.2", "protocol": "layer2", "isEffective": true});
    let status = status(
        json!({"version": "0.1.0", "hasConfig": true, "announced": [announced], "problems": problems}),
    );
    assert_eq!(codes(&status), ["config-refused", "address-outside-pools"]);
    let [rejection, symptom] = [0, 1].map(|index| &status["problems"][index]);
    assert!(
        rejection["message"]
            .to_string()
            .contains("different configurations")
    );
    assert_eq!(symptom["objects"], json!(["Service shop/web"]));
    assert!(symptom["fix"].to_string().contains("undo the edit"));
}

#[test]
fn rejection_by_all_components_is_no_split() {
    let status = status(json!({"version": "0.1.0", "hasConfig": true, "isConfigStale": true}));
    assert_eq!(codes(&status), ["config-refused"]);
    assert!(!status.to_string().contains("different configurations"));
}
