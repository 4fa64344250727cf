//! Converts the AddressPools of MetalLB 0.13 and of its operator, and leaves the custom resources beside them as they are.
//!
//! The result has those other resources too, so that it can replace the input as a whole.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use super::convert::{self, Conversion, Options};
use super::{MigrationProblem, NOT_EQUIVALENT};
use crate::config::parse::parse_resources;
use crate::config::sources::is_address_pool;
use crate::config::{BgpType, Config};

const IP_ADDRESS_POOL: &str = "IPAddressPool";
const COMMUNITY: &str = "Community";

/// What the API server adds to the metadata. With these fields, a manifest cannot be applied once the object has changed.
const SERVER_FIELDS: [&str; 6] = [
    "creationTimestamp",
    "generation",
    "managedFields",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// Written by `kubectl apply`: the object as text.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

fn identity(object: &Value) -> (&str, &str) {
    let [kind, name] = [&object["kind"], &object["metadata"]["name"]];
    (
        kind.as_str().unwrap_or_default(),
        name.as_str().unwrap_or_default(),
    )
}

/// `objects` are the custom resources and Secrets from which `config` was parsed. The result has no Secrets.
pub fn convert(objects: &[Value], config: &Config, options: &Options) -> Conversion {
    let (secrets, resources): (Vec<Value>, Vec<Value>) = objects
        .iter()
        .map(as_manifest)
        .partition(|object| object["kind"] == "Secret");
    let (pools, others): (Vec<Value>, Vec<Value>) =
        resources.into_iter().partition(is_address_pool);

    // The advertisements inside an AddressPool can name the aliases of a Community.
    let communities = others.iter().filter(|object| object["kind"] == COMMUNITY);
    let input: Vec<Value> = pools.iter().chain(communities).cloned().collect();
    let only_pools = match parse_resources(&input, None) {
        Ok(only_pools) => only_pools,
        Err(error) => {
            return Conversion {
                problems: vec![MigrationProblem::error(NOT_EQUIVALENT, error.to_string())],
                ..Conversion::default()
            };
        }
    };
    let mode = options.mode.unwrap_or_else(|| BgpType::of(config));
    let options = Options {
        mode: Some(mode),
        ..options.clone()
    };
    let mut conversion = convert::convert(&only_pools, &options);
    let converted = &mut conversion.resources;
    converted.retain(|object| object["kind"] != COMMUNITY);
    copy_labels(&pools, converted);
    avoid_names(&others, converted);
    converted.extend(others);

    if !conversion.problems.iter().any(|problem| problem.is_error) {
        let (config, _) = super::names::rename(config);
        let result = [conversion.resources.clone(), secrets].concat();
        conversion
            .problems
            .extend(convert::verify(&config, &result, mode));
    }
    let message = "the result replaces each AddressPool with an IPAddressPool and advertisements, and has the other custom resources unchanged: delete the AddressPools when you apply it";
    conversion.problems.push(MigrationProblem::warning(
        "address-pools",
        message.to_owned(),
    ));
    conversion
}

/// An object from a cluster as its author would write it.
fn as_manifest(object: &Value) -> Value {
    let remove = |object: &mut Value, parent: &str, key: &str| {
        let fields = object.pointer_mut(parent).and_then(Value::as_object_mut);
        fields.map(|fields| fields.remove(key));
    };
    let mut object = object.clone();
    remove(&mut object, "", "status");
    for field in SERVER_FIELDS {
        remove(&mut object, "/metadata", field);
    }
    remove(&mut object, "/metadata/annotations", LAST_APPLIED);
    let annotations = object["metadata"]["annotations"].as_object();
    if annotations.is_some_and(|annotations| annotations.is_empty()) {
        remove(&mut object, "/metadata", "annotations");
    }
    object
}

/// Gives each IPAddressPool the labels of its AddressPool, by which advertisements may select it.
fn copy_labels(pools: &[Value], converted: &mut [Value]) {
    let labels: HashMap<(&str, &str), &Value> = pools
        .iter()
        .map(|pool| {
            (
                (IP_ADDRESS_POOL, identity(pool).1),
                &pool["metadata"]["labels"],
            )
        })
        .filter(|(_, labels)| labels.is_object())
        .collect();
    for object in converted {
        if let Some(labels) = labels.get(&identity(object)).copied().cloned() {
            object["metadata"]["labels"] = labels;
        }
    }
}

/// Renames the new advertisements that would overwrite existing ones, such as those of an earlier conversion.
fn avoid_names(others: &[Value], converted: &mut [Value]) {
    let existing: HashSet<(&str, &str)> = others.iter().map(identity).collect();
    for object in converted {
        let (kind, base) = identity(object);
        let name = std::iter::once(base.to_owned())
            .chain((2_usize..).map(|number| format!("{base}-{number}")))
            .find(|name| !existing.contains(&(kind, name.as_str())));
        object["metadata"]["name"] = name.into();
    }
}
