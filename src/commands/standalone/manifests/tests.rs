use std::fs;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use super::*;

const CONFIG: &str = "\
apiVersion: v1
kind: ConfigMap
metadata: {name: config, namespace: metallb-system}
data: {config: 'address-pools: []'}
";

fn read(files: &[(&str, &str)]) -> Result<Objects, String> {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        fs::write(folder.path().join(name), text).unwrap();
    }
    let input = Input::read(folder.path(), &mut std::io::empty()).unwrap();
    Objects::read(&input).map_err(|error| format!("{error:#}"))
}

fn service(spec: &str) -> view::Service {
    let text =
        format!("kind: Service\nmetadata: {{name: web}}\nspec: {{type: LoadBalancer, {spec}}}\n");
    let mut objects = read(&[("web.yaml", &text)]).unwrap();
    objects.services.pop_first().unwrap().1
}

#[test]
fn reads_yaml_json_and_lists() {
    let list = "\
kind: List
items:
- {kind: Service, metadata: {name: web, namespace: shop}, spec: {type: LoadBalancer, ports: [{port: 80}]}}
- {kind: Deployment, metadata: {name: web}}
- {kind: Endpoints, metadata: {name: web, namespace: shop}, subsets: [{addresses: [{ip: 10.0.0.1, nodeName: a}]}]}
";
    let node = r#"{"kind": "Node", "metadata": {"name": "a", "labels": {"rack": "1"}}}"#;
    let files = [
        ("config.yaml", CONFIG),
        ("list.yml", list),
        ("node.json", node),
        (".hidden.yaml", "["),
        ("notes.txt", "["),
        ("empty.yaml", "---\n---\n"),
    ];
    let objects = read(&files).unwrap();
    assert_eq!(objects.config.config.as_deref(), Some("address-pools: []"));
    let web = ObjectKey::new("shop", "web");
    assert_eq!(objects.services[&web].ports[0].port, 80);
    assert_eq!(
        objects.endpoints[&web].endpoints[0].node.as_deref(),
        Some("a")
    );
    assert_eq!(objects.nodes["a"].labels["rack"], "1");
}

#[test]
fn unquoted_names_keep_their_text() {
    let service = service("selector: {version: 1.10, ready: yes}, ports: [{name: 80, port: 80}]");
    assert_eq!(Vec::from_iter(service.selector.values()), ["yes", "1.10"]);
    assert_eq!(service.port_names, ["80"]);
}

#[test]
fn errors_name_file_and_line() {
    let broken = "kind: Service\nmetadata: {name: web}\nspec:\n  ports:\n  - port: http\n";
    let error = read(&[("config.yaml", CONFIG), ("web.yaml", broken)]).unwrap_err();
    assert!(error.contains("/web.yaml: "), "{error}");
    assert!(error.contains("line 5"), "{error}");
}

#[test]
fn refuses_duplicate_objects_and_invalid_names() {
    let error = read(&[("a.yaml", CONFIG), ("b.yaml", CONFIG)]).unwrap_err();
    assert!(error.contains("b.yaml"), "{error}");
    let escape = r#"{kind: Service, metadata: {name: "\e[2J"}}"#;
    assert!(read(&[("a.yaml", escape)]).is_err());
}

#[test]
fn derives_ip_families_from_the_manifest() {
    for (spec, expected) in [
        ("", &["0.0.0.0"][..]),
        ("clusterIP: '2001:db8::1'", &["2001:db8::1"]),
        ("ipFamilies: [IPv6]", &["::"]),
        ("ipFamilies: [IPv4, IPv6]", &["0.0.0.0", "::"]),
        ("ipFamilyPolicy: RequireDualStack", &["0.0.0.0", "::"]),
        ("loadBalancerIP: '2001:db8::1'", &["::"]),
    ] {
        assert_eq!(service(spec).cluster_ips, expected, "{spec}");
    }
}

const FIELDS: [&str; 26] = [
    "addresses",
    "annotations",
    "clusterIPs",
    "conditions",
    "data",
    "endpoints",
    "externalTrafficPolicy",
    "ingress",
    "ip",
    "ipFamilies",
    "items",
    "kind",
    "labels",
    "loadBalancer",
    "loadBalancerIP",
    "metadata",
    "nodeName",
    "notReadyAddresses",
    "port",
    "ports",
    "protocol",
    "ready",
    "selector",
    "status",
    "subsets",
    "type",
];

fn any_json() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        "[a-z0-9.:]{0,12}".prop_map(Value::from),
    ];
    scalar.prop_recursive(4, 64, 6, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::from),
            btree_map(select(&FIELDS[..]), inner, 0..6).prop_map(|fields| json!(fields)),
        ]
    })
}

proptest! {
    #[test]
    fn reads_or_refuses_any_object(
        kind in select(vec!["ConfigMap", "Service", "Endpoints", "Node"]),
        fields in btree_map(select(vec!["data", "endpoints", "items", "spec", "status", "subsets"]), any_json(), 0..4),
    ) {
        let mut object = json!(fields);
        object["kind"] = kind.into();
        object["metadata"] = json!({"name": "config"});
        if let Ok(objects) = read(&[("a.json", &object.to_string())]) {
            let services = objects.services.len() + objects.endpoints.len();
            let count = services + objects.nodes.len() + usize::from(objects.config.has_config_map());
            prop_assert!(count == 1 || kind == "ConfigMap" || fields.contains_key("items"));
        }
    }
}

#[test]
fn large_list_is_refused_before_the_second_parser_reads_it() {
    let item = format!("&a {{kind: Other, list: [{}]}}", "x,".repeat(1000));
    let list = format!("kind: List\nitems: [{item}, {}]\n", "*a,".repeat(1000));
    let error = read(&[("list.yaml", &list)]).unwrap_err();
    assert!(error.contains("more than 1000000 YAML nodes"), "{error}");
}
