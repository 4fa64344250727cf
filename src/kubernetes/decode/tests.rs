use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Service};
use kube::ResourceExt as _;
use kube::core::DynamicObject;
use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::kubernetes::objects::{self, Endpoints};
use crate::kubernetes::pods::Pod;

const LAST_SECOND: &str = "9999-12-31T23:59:59Z";

/// Values that Go's JSON decoder accepts.
fn extreme_values() -> [String; 6] {
    [
        format!("\"{LAST_SECOND}\""),
        "\"-0001-12-31T00:01:00Z\"".to_owned(),
        "-1e999".to_owned(),
        "9".repeat(400),
        r#"{"\ud800": "\udc00"}"#.to_owned(),
        format!("{}{}", r#"{"f:}\"":["#.repeat(4000), "]}".repeat(4000)),
    ]
}

/// The JSON of an object in which `value` replaces each `"?"`.
fn with_value(object: &Value, value: &str) -> String {
    object.to_string().replace("\"?\"", value)
}

#[test]
fn unused_fields_of_a_service_can_have_any_value() {
    let service = json!({
        "metadata": {"name": "web", "generation": "?", "managedFields": [{"time": "?", "fieldsV1": "?"}]},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 80, "nodePort": "?"}], "unknown": "?"},
        "status": {
            "conditions": [{"type": "Checked", "lastTransitionTime": "?"}],
            "loadBalancer": {"ingress": [{"ip": "192.0.2.1", "ports": "?"}]},
        },
    });
    for value in extreme_values() {
        let text = with_value(&service, &value);
        let page = format!(r#"{{"metadata": {{"continue": "next"}}, "items": [{{}}, {text}]}}"#);
        let mut page = list::<Service>(&page, "Service").unwrap();
        assert_eq!(page.metadata.continue_.unwrap(), "next");
        assert_eq!(page.items[0].omitted, Omitted::Nothing);
        let line = format!(r#"{{"type": "DELETED", "object": {text}}}"#);
        let Ok(WatchEvent::Deleted(watched)) = event(&line, "Service") else {
            panic!("{line:.200}");
        };
        let single = object(&text, "Service").unwrap();
        for decoded in [page.items.remove(1), watched, single] {
            assert_eq!(decoded.omitted, Omitted::UnusedFields);
            let service = objects::service(decoded.object);
            assert!(service.is_load_balancer);
            assert_eq!((service.key.name(), service.ports[0].port), ("web", 80));
            assert_eq!(service.ingress, ["192.0.2.1"]);
        }
    }
}

#[test]
fn other_kinds_keep_what_is_beside_an_extreme_value() {
    fn usable<K: DeserializeOwned>(text: &str, kind: &str) -> K {
        object(text, kind).unwrap().usable().unwrap()
    }
    let any_kind = json!({
        "metadata": {"name": "a", "creationTimestamp": "?"},
        "spec": {"holderIdentity": "leader", "acquireTime": "?", "taints": [{"timeAdded": "?"}]},
        "status": {"startTime": "?", "conditions": [{"type": "Ready", "status": "False", "reason": "Evicted", "lastTransitionTime": "?"}]},
        "endpoints": [{"addresses": ["10.0.0.1"], "nodeName": "n1"}],
    });
    for value in extreme_values() {
        let text = with_value(&any_kind, &value);
        assert!(!objects::node(usable::<Node>(&text, "Node")).ready);
        let pod: Pod = usable(&text, "Pod");
        assert_eq!(pod.ready_reason.as_deref(), Some("Evicted"));
        let lease: Lease = usable(&text, "Lease");
        assert_eq!(lease.spec.unwrap().holder_identity.unwrap(), "leader");
        let slice: Endpoints = usable(&text, "EndpointSlice");
        assert_eq!(slice.endpoints[0].node.as_deref(), Some("n1"));
        let pool: DynamicObject = usable(&text, "IPAddressPool");
        assert_eq!(pool.name_any(), "a");
    }
}

#[test]
fn used_field_is_named_and_the_others_are_kept() {
    let service = json!({"spec": {"ports": [{"port": "?"}, {"port": 443}]}});
    for value in extreme_values() {
        let decoded = object::<Service>(&with_value(&service, &value), "Service").unwrap();
        assert_eq!(
            decoded.omitted,
            Omitted::UsedField("spec.ports.port".into())
        );
        decoded.clone().usable().unwrap_err();
        assert_eq!(objects::service(decoded.object).ports[1].port, 443);
    }
}

#[test]
fn commands_can_read_managed_fields() {
    let entry = json!({"operation": "Apply", "time": LAST_SECOND, "fieldsV1": {"f:spec": "?"}});
    let service = json!({"metadata": {"name": "web", "managedFields": [entry]}});
    for value in extreme_values() {
        let service = json(&with_value(&service, &value)).unwrap();
        let entry = &service["metadata"]["managedFields"][0];
        assert_eq!(entry["operation"], "Apply");
        assert!(entry["fieldsV1"].get("f:spec").is_some());
        assert_eq!(from_value::<Service>(service).unwrap().name_any(), "web");
    }
}

/// An empty list would delete all objects.
#[test]
fn broken_list_is_an_error() {
    for text in ["", "<html>", "{}", r#"{"items": [{}"#, r#"{"items": [1]}"#] {
        list::<Service>(text, "Service").unwrap_err();
    }
}

proptest! {
    #[test]
    fn json_within_the_limits_is_not_rewritten(text: String, number: i64) {
        let json = format!("{:#}", json!({&text: [text, number, true, null, {"a": -1.5e-9}]}));
        prop_assert_eq!(limits::enforce(&json), json);
    }

    #[test]
    fn exactly_the_valid_json_is_parsed(text in r#"([\[\]{}:,"\\ é-]|1e999|\\ud800){0,12}"#) {
        let is_valid = serde_json::from_str::<serde::de::IgnoredAny>(&text).is_ok();
        prop_assert_eq!(json(&text).is_ok(), is_valid);
    }
}
