//! The admission policy of `manifests/dead-nodes.yaml` limits how the controller can change EndpointSlices.

use serde_json::{Value, json};

use super::{NAMESPACE, TIMEOUT, apply, lab, prepare};

/// The size limit of an EndpointSlice. The policy must stay within the API server's cost limit for it.
const ENDPOINTS: usize = 1000;

fn create_slice(name: &str, manager: &str) {
    let endpoint = |number: usize| {
        json!({
            "addresses": [format!("10.244.{}.{}", number / 250, number % 250 + 1)],
            "conditions": {"ready": number != 2, "serving": number != 2, "terminating": false},
            "nodeName": "node-1",
            "targetRef": {"kind": "Pod", "name": format!("web-{number}"), "namespace": NAMESPACE},
        })
    };
    let labels = json!({"endpointslice.kubernetes.io/managed-by": manager});
    apply(&json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": name, "namespace": NAMESPACE, "labels": labels},
        "addressType": "IPv4",
        "ports": [{"port": 80}],
        "endpoints": (1..=ENDPOINTS).map(endpoint).collect::<Vec<_>>(),
    }));
}

/// Tries to replace a field as the controller, without storing the result.
fn replace(slice: &str, path: &str, value: &Value) -> Result<String, String> {
    let patch = json!([{"op": "replace", "path": path, "value": value}]).to_string();
    let account = "--as=system:serviceaccount:metallb-system:controller";
    let object = ["patch", "endpointslice", slice, "-n", NAMESPACE];
    let options = [account, "--dry-run=server", "--type=json", "-p", &patch];
    lab::try_run("kubectl", &[&object[..], &options].concat())
}

#[test]
#[ignore = "needs the lab: tests/run cluster"]
fn controller_can_only_set_endpoints_to_not_ready() {
    prepare();
    let manifest = lab::root().join("manifests/dead-nodes.yaml");
    let manifest = manifest.to_str().unwrap();
    lab::kubectl(&["apply", "-f", manifest]);
    create_slice("web", "endpointslice-controller.k8s.io");
    create_slice("foreign", "mesh.example");
    let is_denied = |slice, path, value: &Value| {
        replace(slice, path, value).is_err_and(|error| error.contains("the controller may"))
    };
    let (first, second) = ("/endpoints/0/conditions", "/endpoints/1/conditions");
    let not_ready = json!({"ready": false, "serving": false, "terminating": false});
    lab::wait_for("the API server enforces the policy", TIMEOUT, || {
        is_denied("foreign", first, &not_ready).then_some(())
    });

    replace("web", first, &not_ready).unwrap();
    for (path, value) in [
        (second, json!({"ready": true, "serving": true})),
        (second, json!({"ready": false, "serving": true})),
        ("/endpoints/0/addresses/0", json!("192.0.2.1")),
        ("/endpoints/1/addresses/0", json!("192.0.2.1")),
        ("/endpoints/1/nodeName", json!("node-2")),
        ("/endpoints", json!([])),
        ("/ports/0/port", json!(22)),
        (
            "/metadata/labels",
            json!({"kubernetes.io/service-name": "other"}),
        ),
    ] {
        assert!(is_denied("web", path, &value), "{path}: {value}");
    }
    lab::kubectl(&["delete", "-f", manifest]);
}
