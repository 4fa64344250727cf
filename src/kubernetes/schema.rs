//! Emulates the API server's schema validation: rejects values that do not match the schema, prunes unknown fields, and applies defaults.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex, PoisonError};

use ferrolb_compat::yaml::decode::{SPLIT_PASSWORD, similar};
use regex::Regex;
use serde::Deserialize as _;
use serde_json::{Value, json};

/// The schemas by kind and `apiVersion`.
static SCHEMAS: LazyLock<BTreeMap<(String, String), Value>> = LazyLock::new(|| {
    let text = include_str!("schema/kubernetes.yaml");
    let built_in: BTreeMap<String, Value> = serde_yaml::from_str(text).unwrap_or_default();
    let metadata = built_in.get("metadata").cloned().unwrap_or_default();
    let built_in = built_in
        .into_iter()
        .map(|(kind, schema)| ((kind, "v1".to_owned()), schema));
    let mut schemas: BTreeMap<_, _> = built_in.collect();
    let manifest = include_str!("../../manifests/metallb-native.yaml");
    let documents = serde_yaml::Deserializer::from_str(manifest);
    let objects = documents.filter_map(|document| Value::deserialize(document).ok());
    for object in objects.filter(|object| object["kind"] == "CustomResourceDefinition") {
        let spec = &object["spec"];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        for version in spec["versions"].as_array().into_iter().flatten() {
            let mut schema = version["schema"]["openAPIV3Schema"].clone();
            schema["properties"]["metadata"] = metadata.clone();
            for field in ["apiVersion", "kind"] {
                schema["properties"][field] = json!({"type": "string"});
            }
            let version = format!("{}/{}", text(&spec["group"]), text(&version["name"]));
            schemas.insert((text(&spec["names"]["kind"]), version), schema);
        }
    }
    schemas
});

/// Why the API server rejects an object, or kubectl if the field is unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// [`UNKNOWN_FIELD`], `wrong-type`, `missing-field` or `invalid-value`.
    pub code: &'static str,
    /// The keys and indices that lead to the value.
    pub path: Vec<String>,
    pub message: String,
}

/// The API server only warns, but kubectl rejects the object.
pub const UNKNOWN_FIELD: &str = "unknown-field";

/// Changes an object as the API server does. `None`: objects of this kind are not known here.
pub fn admit(object: &mut Value) -> Option<Vec<Violation>> {
    let [kind, version] =
        ["kind", "apiVersion"].map(|key| object[key].as_str().unwrap_or_default());
    let key = (kind.to_owned(), version.to_owned());
    let schema = SCHEMAS.get(&key)?;
    let mut found = Vec::new();
    check(schema, object, &[], &mut found);
    for violation in found
        .iter_mut()
        .filter(|violation| violation.code == UNKNOWN_FIELD)
    {
        let name = violation.path.last().map_or("", String::as_str);
        let has = |parent: &&str| {
            schema["properties"][parent]["properties"]
                .get(name)
                .is_some()
        };
        if let Some(parent) = ["spec", "metadata"].into_iter().find(has) {
            violation.message =
                format!("unknown field {name:?} here: it belongs directly below `{parent}`");
        }
    }
    // The only validation rule in the CRDs that is not part of the OpenAPI schema.
    let spec = &object["spec"];
    let has_asn = spec["peerASN"].as_u64() > Some(0);
    if key.0 == "BGPPeer" && key.1.ends_with("v1beta2") && has_asn != spec["dynamicASN"].is_null() {
        found.push(Violation {
            code: "missing-field",
            path: vec!["spec".to_owned()],
            message: "set either peerASN or dynamicASN".to_owned(),
        });
    }
    Some(found)
}

fn matches(pattern: &str, text: &str) -> bool {
    /// A cache of compiled patterns, because thousands of objects are checked against the same ones.
    static PATTERNS: Mutex<BTreeMap<String, Option<Regex>>> = Mutex::new(BTreeMap::new());
    let mut patterns = PATTERNS.lock().unwrap_or_else(PoisonError::into_inner);
    let known = patterns.entry(pattern.to_owned());
    let regex = known.or_insert_with(|| Regex::new(pattern).ok());
    regex.as_ref().is_none_or(|regex| regex.is_match(text))
}

fn check(schema: &Value, value: &mut Value, path: &[String], found: &mut Vec<Violation>) {
    let below = |step: &str| [path, &[step.to_owned()]].concat();
    let mut add = |code, path: Vec<String>, message: String| {
        found.push(Violation {
            code,
            path,
            message,
        });
    };
    let kind = schema["type"].as_str().unwrap_or_default();
    let (fits, expected) = match kind {
        "object" => (value.is_object(), "a mapping"),
        "array" => (value.is_array(), "a list"),
        "string" => (value.is_string(), "text"),
        "integer" => (value.is_i64() || value.is_u64(), "a whole number"),
        "boolean" => (value.is_boolean(), "true or false"),
        _ => return,
    };
    if !fits {
        return add("wrong-type", path.to_vec(), format!("expected {expected}"));
    }
    match value {
        Value::Object(fields) => {
            let known = schema["properties"].as_object();
            let keeps_all = schema["x-kubernetes-preserve-unknown-fields"] == true;
            if let Some(known) = known.filter(|_| !keeps_all) {
                let has_password = fields.contains_key("password");
                // A field without a value is absent.
                fields.retain(|name, value| {
                    let is_known = known.contains_key(name);
                    if !is_known && has_password && value.is_null() {
                        add(UNKNOWN_FIELD, path.to_vec(), SPLIT_PASSWORD.to_owned());
                    } else if !is_known {
                        let similar = similar(name, &mut known.keys().map(String::as_str));
                        let advice = similar.map(|field| format!(", did you mean `{field}`?"));
                        let advice = advice.unwrap_or_default();
                        let message = format!("unknown field {name:?}{advice}");
                        add(UNKNOWN_FIELD, below(name), message);
                    }
                    let is_unset = is_known && known[name]["omitempty"] == true && *value == "";
                    is_known && !value.is_null() && !is_unset
                });
            }
            let required = schema["required"].as_array().into_iter().flatten();
            for name in required.filter_map(Value::as_str) {
                if !fields.contains_key(name) {
                    add("missing-field", path.to_vec(), format!("missing {name}"));
                }
            }
            for (name, schema) in known.into_iter().flatten() {
                if let Some(default) = schema.get("default") {
                    fields.entry(name).or_insert_with(|| default.clone());
                }
                if let Some(value) = fields.get_mut(name) {
                    check(schema, value, &below(name), found);
                }
            }
            if let Some(schema) = schema.get("additionalProperties") {
                for (name, value) in fields {
                    // The API server stores an annotation or a label without a value as an empty text.
                    if value.is_null() {
                        *value = json!("");
                    }
                    check(schema, value, &below(name), found);
                }
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                check(&schema["items"], item, &below(&index.to_string()), found);
            }
        }
        Value::String(text) => {
            if let Some(pattern) = schema["pattern"].as_str()
                && !matches(pattern, text)
            {
                let message = match schema["rule"].as_str() {
                    Some(rule) => format!("invalid value {text:?}: {rule}"),
                    None => format!("invalid value {text:?}: must match {pattern}"),
                };
                add("invalid-value", path.to_vec(), message);
            }
            let allowed = schema["enum"].as_array();
            if let Some(allowed) = allowed.filter(|allowed| !allowed.contains(&json!(text))) {
                let allowed: Vec<&str> = allowed.iter().filter_map(Value::as_str).collect();
                let message = format!("invalid value {text:?}: must be {}", allowed.join(" or "));
                add("invalid-value", path.to_vec(), message);
            }
        }
        Value::Number(number) => {
            let limit = |name: &str, otherwise| schema[name].as_i64().unwrap_or(otherwise);
            let (low, high) = (limit("minimum", i64::MIN), limit("maximum", i64::MAX));
            if !(low..=high).contains(&number.as_i64().unwrap_or(i64::MAX)) {
                let message = format!("{number} is not between {low} and {high}");
                add("invalid-value", path.to_vec(), message);
            }
        }
        Value::Null | Value::Bool(_) => {}
    }
}
