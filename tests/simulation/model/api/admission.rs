//! What Kubernetes does with an object that a person applies.

use ferrolb_compat::names::ANNOTATION_ALLOCATED_FROM_POOL;
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::{Api, DEFINITIONS, Key};
use crate::model::nodes::create_endpoints;
use ferrolb::kubernetes::schema::{self, UNKNOWN_FIELD};

impl Api {
    /// Creates or replaces an object, unless it is refused. Returns what kubectl says.
    pub(crate) fn apply(&self, object: &Value) -> Vec<String> {
        let mut object = object.clone();
        let found = schema::admit(&mut object).unwrap_or_default();
        let messages = found
            .iter()
            .map(|violation| format!("{}: {}", violation.path.join("."), violation.message));
        let messages: Vec<String> = messages.collect();
        if found
            .iter()
            .any(|violation| violation.code != UNKNOWN_FIELD)
        {
            return messages;
        }
        let (plural, namespace, name) = Self::key_of(&object);
        let applied = object["metadata"]["annotations"].clone();
        let all = self.lock().objects.clone();
        if !namespace.is_empty()
            && !all.contains_key(&("namespaces".to_owned(), String::new(), namespace.clone()))
        {
            return vec![format!("namespaces {namespace:?} not found")];
        }
        let before = all.get(&(plural.clone(), namespace.clone(), name.clone()));
        // Only the programs write it.
        object["status"] = Value::Null;
        if let Some(before) = before {
            let class = "loadBalancerClass";
            if before["spec"][class] != object["spec"][class] {
                return vec![format!("spec.{class}: may not change once set")];
            }
            object["status"] = before["status"].clone();
            // What others have written stays.
            let shown = ANNOTATION_ALLOCATED_FROM_POOL;
            let pool = &before["metadata"]["annotations"][shown];
            if !pool.is_null() && before["applied"][shown].is_null() && applied[shown].is_null() {
                object["metadata"]["annotations"][shown] = pool.clone();
            }
        }
        // As kubectl remembers it in an annotation.
        object["applied"] = applied;
        if let Some(password) = object["stringData"]["password"].as_str() {
            object["data"]["password"] = json!(ByteString(password.into()));
        }
        if plural == "services" {
            let number = before.map_or(all.len(), |before| {
                usize::try_from(before["spec"]["number"].as_u64().unwrap()).unwrap()
            });
            object["spec"]["number"] = json!(number);
            let mut ips = vec![format!("10.96.0.{number}")];
            let is_dual = object["spec"]["ipFamilyPolicy"]
                .as_str()
                .is_some_and(|policy| policy != "SingleStack");
            ips.extend(is_dual.then(|| format!("fd00:96::{number}")));
            object["spec"]["clusterIPs"] = json!(ips);
            let selects = object["spec"]["selector"] == json!({"app": "web"});
            let pods = if selects { "app-" } else { "none" };
            create_endpoints(self, (&namespace, &name), pods);
        }
        self.put(&plural, &namespace, &name, object);
        messages
    }

    /// The plural name of its kind, its namespace and its name.
    pub(crate) fn key_of(object: &Value) -> Key {
        let kind = object["kind"].as_str().unwrap_or_default();
        let plural = DEFINITIONS.iter().find(|(_, known, _)| *known == kind);
        let plural = plural.map_or(format!("{}s", kind.to_lowercase()), |(plural, ..)| {
            (*plural).to_owned()
        });
        let text = |key: &str| object["metadata"][key].as_str().map(str::to_owned);
        let namespace = text("namespace").unwrap_or_else(|| "default".to_owned());
        let namespace = if kind == "Node" {
            String::new()
        } else {
            namespace
        };
        (plural, namespace, text("name").unwrap_or_default())
    }
}
