//! A tenant stores values that Kubernetes accepts, but that exceed the limits of Rust's libraries for JSON and time.

use super::*;

const NODE: &str = "extreme-node";

/// jiff's range ends a day earlier.
const LAST_SECOND: &str = "9999-12-31T23:59:59Z";

/// The paths of the objects that a test has created. They are deleted even after a failure, because other tests cannot parse them.
struct Objects<'a> {
    api: &'a Api,
    paths: Vec<String>,
}

impl Objects<'_> {
    /// Returns the path of the new object.
    fn create(&mut self, collection: &str, name: &str, mut object: Value) -> String {
        object["metadata"]["name"] = json!(name);
        self.api.send("POST", collection, &object).unwrap();
        let path = format!("{collection}/{name}");
        self.paths.push(path.clone());
        path
    }

    /// Creates an object of each kind that a tenant can write and that a component or a command reads.
    fn create_application(&mut self, name: &str, extreme: &Extreme) {
        for (version, plural, object) in application(name) {
            let root = if version == "v1" { "api" } else { "apis" };
            let path = self.create(
                &format!("/{root}/{version}/namespaces/other/{plural}"),
                name,
                object,
            );
            extreme.write(self.api, &path, version);
        }
    }
}

impl Drop for Objects<'_> {
    fn drop(&mut self) {
        for path in &self.paths {
            let _ = self
                .api
                .send("DELETE", path, &json!({"gracePeriodSeconds": 0}));
        }
    }
}

/// The API version, the plural name and the content of each object. Numbers have the largest value that the API server accepts.
fn application(name: &str) -> Vec<(&'static str, &'static str, Value)> {
    let labels = json!({"app": name});
    let containers =
        json!([{"name": "app", "image": "app", "resources": {"limits": {"memory": "9e99"}}}]);
    let pod = json!({
        "metadata": {"labels": labels},
        "spec": {"nodeName": NODE, "containers": containers, "terminationGracePeriodSeconds": i64::MAX},
    });
    let workload = json!({
        "spec": {"selector": {"matchLabels": labels}, "template": pod, "minReadySeconds": i32::MAX},
    });
    let service = json!({
        "metadata": {"labels": labels, "annotations": {"example.com/expires": LAST_SECOND}},
        "spec": {"selector": labels, "ports": [{"port": u16::MAX}]},
    });
    let slice = json!({
        "metadata": {"labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4",
        "ports": [{"port": u16::MAX}],
        "endpoints": [{"addresses": ["10.244.0.1"], "nodeName": NODE}],
    });
    let subset = json!({"addresses": [{"ip": "10.244.0.1", "nodeName": NODE}], "ports": [{"port": u16::MAX}]});
    let event = json!({
        "involvedObject": {"kind": "Service", "namespace": "other", "name": name},
        "lastTimestamp": LAST_SECOND,
        "count": i32::MAX,
    });
    vec![
        ("discovery.k8s.io/v1", "endpointslices", slice),
        ("v1", "endpoints", json!({"subsets": [subset]})),
        ("v1", "services", service),
        ("v1", "events", event),
        ("v1", "pods", pod),
        ("apps/v1", "daemonsets", workload),
        (
            "networking.k8s.io/v1",
            "networkpolicies",
            json!({"spec": {}}),
        ),
    ]
}

/// An entry of `managedFields`.
struct Extreme {
    name: &'static str,
    time: &'static str,
    fields: Vec<u8>,
}

impl Extreme {
    fn all() -> [Self; 5] {
        let nested = format!("{}{{}}{}", r#"{"f:a":"#.repeat(300), "}".repeat(300));
        let usual = "2020-01-01T00:00:00Z";
        [
            ("late", LAST_SECOND, &br#"{"f:a": {}}"#[..]),
            ("early", "0000-01-01T00:00:00Z", br#"{"f:a": {}}"#),
            ("nested", usual, nested.as_bytes()),
            (
                "number",
                usual,
                br#"{"f:a": {"v:1e308": {}, "i:9223372036854775807": {}}}"#,
            ),
            ("text", usual, b"{\"f:\xff\": {}, \"f:\\ud800\": {}}"),
        ]
        .map(|(name, time, fields)| Self {
            name,
            time,
            fields: fields.to_vec(),
        })
    }

    /// Replaces the whole object, because the API server would normalize the JSON of a patch.
    fn write(&self, api: &Api, path: &str, version: &str) {
        let mut object = api.get(path);
        object["metadata"]["resourceVersion"].take();
        object["metadata"]["managedFields"] = json!([{
            "manager": "extreme-manager",
            "operation": "Update",
            "apiVersion": version,
            "time": self.time,
            "fieldsType": "FieldsV1",
            "fieldsV1": "?",
        }]);
        let text = object.to_string();
        let (before, after) = text.split_once("\"?\"").unwrap();
        let body = [before.as_bytes(), &self.fields, after.as_bytes()].concat();
        let stored = api.send_bytes("PUT", path, &body).unwrap();
        assert!(stored.contains("extreme-manager"), "{path}: {stored}");
    }
}

/// Gives a Service a condition, and then the type LoadBalancer, so that the controller has to write back all of it.
fn expose(api: &Api, name: &str) {
    let path = path(&format!("other/{name}"));
    let status = json!({"status": {"conditions": conditions()}});
    api.send("PATCH", &format!("{path}/status"), &status)
        .unwrap();
    api.send("PATCH", &path, &json!({"spec": {"type": "LoadBalancer"}}))
        .unwrap();
}

fn conditions() -> Value {
    json!([{
        "type": "Checked",
        "status": "True",
        "reason": "Test",
        "message": "",
        "lastTransitionTime": LAST_SECOND,
        "observedGeneration": i64::MAX,
    }])
}

/// A controller, a speaker that reads EndpointSlices, and one that reads Endpoints.
fn start(folder: &Path) -> [Component; 3] {
    let second = folder.join("second");
    std::fs::create_dir_all(&second).unwrap();
    [
        Component::controller(folder, 17604),
        Component::start("speaker", folder, 17605, &["--node-name", NODE]),
        Component::start(
            "speaker",
            &second,
            17606,
            &["--node-name", NODE, "--disable-epslices"],
        ),
    ]
}

fn wait_until_announced([controller, speakers @ ..]: &[Component; 3], services: usize) {
    for speaker in speakers {
        let is_done = || {
            let announced = speaker
                .metrics()?
                .matches("metallb_speaker_announced{")
                .count();
            (announced == services).then_some(())
        };
        lab::wait_or_show("all Services are announced", TIMEOUT, is_done, || {
            controller.log() + &speaker.log()
        });
    }
}

/// The commands exit with an error, because the pods of the components do not run.
fn command(arguments: &[&str]) -> String {
    try_run(FERROLB, arguments).unwrap_or_else(|output| output)
}

#[test]
#[ignore = "needs root and the lab's API server; run by tests/run"]
fn services_are_served_and_keep_their_fields_also_after_a_restart() {
    manifests();
    let api = Api::start();
    clear(&api);
    configure(&api, ONE_POOL);
    let _ = try_run(
        "kubectl",
        &["create", "serviceaccount", "-n", "other", "default"],
    );
    let mut objects = Objects {
        api: &api,
        paths: vec![CONFIG.to_owned()],
    };
    let node = objects.create("/api/v1/nodes", NODE, json!({}));
    let folder = tempfile::tempdir().unwrap();
    let components = start(folder.path());
    let extremes = Extreme::all();
    for (index, extreme) in extremes.iter().enumerate() {
        objects.create_application(extreme.name, extreme);
        expose(&api, extreme.name);
        wait_until_announced(&components, index + 1);
    }

    drop(components);
    let [late, _, nested, ..] = &extremes;
    late.write(&api, &node, "v1");
    nested.write(&api, CONFIG, "v1");
    objects.create_application("listed", late);
    expose(&api, "listed");
    let components = start(folder.path());
    wait_until_announced(&components, extremes.len() + 1);

    // kubectl leaves out the managed fields.
    let services = kubectl(&["get", "services", "-n", "other", "-o", "json"]);
    let services: Value = serde_json::from_str(&services).unwrap();
    for service in services["items"].as_array().unwrap() {
        let metadata = &service["metadata"];
        assert_eq!(metadata["annotations"]["example.com/expires"], LAST_SECOND);
        assert_eq!(metadata["labels"]["app"], metadata["name"]);
        assert_eq!(service["status"]["conditions"], conditions());
    }
    let stored = kubectl(&["get", "--raw", "/api/v1/namespaces/other/services"]);
    assert_eq!(
        stored.matches("extreme-manager").count(),
        extremes.len() + 1
    );

    let container =
        json!({"name": "controller", "image": "ferrolb/controller", "args": ["--config=config"]});
    let pod = json!({"spec": {"serviceAccountName": "controller", "containers": [container]}});
    objects.create("/api/v1/namespaces/metallb-system/pods", "controller", pod);
    let status = command(&["status"]);
    assert!(status.contains("[no-controller]"), "{status}");
    assert!(!status.contains("[undecodable-object]"), "{status}");
    // The third Service, with the nested fields, has the third IP.
    let explanation = command(&["explain", "10.0.0.2"]);
    assert!(explanation.contains("other/nested"), "{explanation}");
    assert!(explanation.contains("[network-policy]"), "{explanation}");
}
