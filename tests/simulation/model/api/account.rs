//! Permissions of service accounts.

use std::collections::BTreeSet;

use serde::Deserialize as _;
use serde_json::Value;

use super::NAMESPACE;
use super::startup::Bindings;

/// What a service account may do.
#[derive(Debug, Clone, Default)]
pub(crate) struct Account(Vec<Rule>);

/// Without verbs, it permits everything.
#[derive(Debug, Clone, Default)]
struct Rule {
    resources: BTreeSet<String>,
    names: BTreeSet<String>,
    verbs: BTreeSet<String>,
    namespace: Option<&'static str>,
}

impl Account {
    /// Reads the roles of an account from a manifest.
    pub(crate) fn of(name: &str, manifest: &str) -> Self {
        let objects: Vec<Value> = serde_yaml::Deserializer::from_str(manifest)
            .map(|document| Value::deserialize(document).unwrap())
            .collect();
        let user = format!("system:serviceaccount:{NAMESPACE}:{name}");
        let bindings = objects.iter().filter(|binding| {
            let subjects = binding["subjects"].as_array().into_iter().flatten();
            subjects
                .into_iter()
                .any(|subject| subject["name"] == name || subject["name"] == user)
        });
        let mut rules = Vec::new();
        for binding in bindings {
            let role = objects.iter().find(|role| {
                role["kind"] == binding["roleRef"]["kind"]
                    && role["metadata"]["name"] == binding["roleRef"]["name"]
            });
            let namespace = (binding["kind"] == "RoleBinding").then_some(NAMESPACE);
            for rule in role.unwrap()["rules"].as_array().unwrap() {
                let set = |name: &str| {
                    let all = rule[name].as_array().into_iter().flatten();
                    all.map(|value| value.as_str().unwrap().to_owned())
                        .collect()
                };
                rules.push(Rule {
                    resources: set("resources"),
                    names: set("resourceNames"),
                    verbs: set("verbs"),
                    namespace,
                });
            }
        }
        Self(rules)
    }

    /// May do everything.
    pub(crate) fn of_admin() -> Self {
        Self(vec![Rule::default()])
    }

    /// One line for each resource of each rule, such as `list secrets/memberlist in metallb-system`.
    pub(crate) fn permissions(&self) -> BTreeSet<String> {
        let mut lines = BTreeSet::new();
        for rule in &self.0 {
            let verbs = Vec::from_iter(rule.verbs.iter().cloned()).join(",");
            let names: String = rule.names.iter().map(|name| format!("/{name}")).collect();
            let scope = rule.namespace.unwrap_or("the cluster");
            for resource in &rule.resources {
                lines.insert(format!("{verbs} {resource}{names} in {scope}"));
            }
        }
        lines
    }

    pub(super) fn permits(
        &self,
        loaded: Bindings,
        verb: &str,
        resource: &str,
        namespace: &str,
        name: &str,
    ) -> bool {
        let is_loaded = |rule: &&Rule| match rule.namespace {
            Some(_) => loaded.has_namespaced,
            None => loaded.has_cluster_wide,
        };
        self.0.iter().filter(is_loaded).any(|rule| {
            rule.verbs.is_empty()
                || rule.verbs.contains(verb)
                    && rule.resources.contains(resource)
                    && (rule.names.is_empty() || rule.names.contains(name))
                    && rule.namespace.is_none_or(|own| own == namespace)
        })
    }
}
