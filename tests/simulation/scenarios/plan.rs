//! `ferrolb plan` is compared with what controllers and speakers do after random edits.

use std::collections::BTreeMap;
use std::time::Duration;

use ferrolb::commands::shared::files::repository;
use ferrolb::commands::{check, plan};
use serde_json::{Value, json};

use super::moves::observer;
use super::variable;
use crate::edits::{Edit, Generator, Observation, SERVICES, Seen, contradiction, skips_speakers};
use crate::model::api::{Api, NAMESPACE};
use crate::model::conditions::Conditions;
use crate::model::history::in_virtual_time;
use crate::model::lan::{Lan, ROUTER};
use crate::model::manifest::Manifest;
use crate::model::nodes::create_endpoints;
use crate::model::objects::{TAKEN_ADDRESSES, create_nodes};
use crate::model::programs::Programs;

mod cases;

const NODES: usize = 2;
const EDITS: usize = 8;

fn observe(programs: &Programs) -> Observation {
    let mut observation = Observation::new();
    for (name, service) in programs.api.all("services") {
        let mut seen = Seen::default();
        for entry in service["status"]["loadBalancer"]["ingress"]
            .as_array()
            .into_iter()
            .flatten()
        {
            let ip = entry["ip"].as_str().unwrap();
            seen.ips.push(ip.to_owned());
            let ip = ip.parse().unwrap();
            if !programs.lan.owners(ip).is_empty() {
                seen.announcements.insert("layer 2".to_owned());
            }
            let routes = programs.lan.attributes(ip).into_iter();
            seen.announcements
                .extend(routes.map(|route| format!("{:?}", route.communities)));
        }
        observation.insert(format!("default/{name}"), seen);
    }
    observation
}

fn has_rejected_config(programs: &Programs) -> bool {
    let series = programs.series("metallb_k8s_client_config_stale_bool");
    series.iter().any(|line| line.ends_with(" 1"))
}

async fn predict(api: &Api, edit: &Edit) -> Value {
    let groups = repository::read("-".as_ref(), &mut edit.manifests().as_bytes()).unwrap();
    let args = plan::Args {
        files: Vec::new(),
        delete: edit.is_deletion,
        // The verdict must then rest on the predicted harm alone.
        strict: false,
        output: check::Format::Json,
        cluster: Default::default(),
    };
    let defaults = plan::DefaultNamespaces {
        services: "default".to_owned(),
        configuration: NAMESPACE.to_owned(),
    };
    let mut out = Vec::new();
    plan::run_with(&args, &groups, observer(api), &defaults, &mut out)
        .await
        .unwrap();
    serde_json::from_slice(&out).unwrap()
}

fn write(api: &Api, object: &Value, is_deletion: bool) {
    let plural = object["kind"].as_str().unwrap().to_lowercase() + "s";
    let [namespace, name] =
        ["namespace", "name"].map(|key| object["metadata"][key].as_str().unwrap());
    if is_deletion {
        return api.delete(&plural, namespace, name);
    }
    let mut object = object.clone();
    if plural == "services" {
        object["spec"]["clusterIP"] = json!(name.replace("service-", "10.96.0.1"));
        if let Some((_, live)) = api.all(&plural).iter().find(|(other, _)| other == name) {
            object["status"] = live["status"].clone();
        }
    }
    api.put(&plural, namespace, name, object);
}

async fn start(seed: u64, objects: &[Value]) -> Programs {
    let api = Api::new(false);
    create_nodes(&api, NODES);
    api.put("configmaps", NAMESPACE, TAKEN_ADDRESSES, json!({}));
    api.set_definitions(true);
    for index in 0..SERVICES {
        create_endpoints(&api, ("default", &format!("service-{index}")), "app-");
    }
    for object in objects {
        write(&api, object, false);
    }
    let lan = Lan::new(api.clone(), NODES, seed, Conditions::default());
    let mut programs = Programs::new(api, lan, Manifest::Resources, NODES);
    programs.run_for(Duration::from_secs(20)).await;
    programs
}

/// Predicts an edit and applies it. Returns the plan if it has come true.
///
/// `is_slow`: the tool takes longer for each object than the components' debounce delay.
async fn plan_and_apply(
    programs: &mut Programs,
    edit: &Edit,
    is_slow: bool,
) -> Result<Value, String> {
    let before = observe(programs);
    let plan = predict(&programs.api, edit).await;
    let may_skip = skips_speakers(&plan) && has_rejected_config(programs);
    if plan["unchecked"].as_array().unwrap().len() != usize::from(may_skip) {
        return Err(format!("input was not checked: {plan}"));
    }
    for object in &edit.objects {
        write(&programs.api, object, edit.is_deletion);
        if is_slow {
            programs.run_for(Duration::from_secs(1)).await;
        }
    }
    let deletes_resource = edit.is_deletion
        && edit
            .objects
            .iter()
            .any(|object| object["kind"] != "Service");
    let delay = if deletes_resource { 55 } else { 15 };
    programs.run_for(Duration::from_secs(delay)).await;

    let has_config_map = edit
        .objects
        .iter()
        .any(|object| object["kind"] == "ConfigMap");
    let missed_rejection =
        (has_config_map && plan["safe"] == true && has_rejected_config(programs))
            .then(|| format!("the ConfigMap is rejected, but the plan was {plan}"));
    match contradiction(&plan, &before, &observe(programs)).or(missed_rejection) {
        Some(fault) => Err(format!("{fault}\n{}\n{before:?}", edit.manifests())),
        None => Ok(plan),
    }
}

/// Returns the predicted effects.
async fn edit_randomly(seed: u64, uses_resources: bool) -> Vec<String> {
    let mut generator = Generator::new(seed, uses_resources, &ROUTER.to_string());
    let mut programs = start(seed, &generator.setup().objects).await;
    let mut effects = Vec::new();
    for round in 0..EDITS {
        let plan = plan_and_apply(&mut programs, &generator.edit(), round % 2 == 0)
            .await
            .unwrap_or_else(|fault| panic!("SEED={seed}, edit {round}: {fault}"));
        let changes = plan["services"].as_array().unwrap();
        effects.extend(
            changes
                .iter()
                .map(|change| change["effect"].as_str().unwrap().to_owned()),
        );
    }
    effects
}

fn check_edits(uses_resources: bool) {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let start = variable("SEED", 1);
    for seed in start..start + variable("HISTORIES", 4) {
        for effect in in_virtual_time(seed, edit_randomly(seed, uses_resources)) {
            *counts.entry(effect).or_default() += 1;
        }
    }
    println!("{counts:?}");
    assert!(counts.contains_key("loses-ip") && counts.contains_key("gets-ip"));
}

#[test]
fn predicts_edits_with_the_config_map() {
    check_edits(false);
}

#[test]
fn predicts_edits_with_custom_resources() {
    check_edits(true);
}

#[test]
fn certain_loss_that_does_not_happen_is_a_contradiction() {
    let seen = Seen {
        ips: vec!["10.1.0.1".to_owned()],
        ..Seen::default()
    };
    let unchanged = Observation::from([("default/web".to_owned(), seen)]);
    for effect in [
        "loses-ip",
        "changes-ip",
        "not-announced",
        "other-announcement",
        "may-lose-ip",
    ] {
        let change = json!({"service": "default/web", "effect": effect, "harmful": true, "before": ["10.1.0.1"]});
        let found = contradiction(&json!({"services": [change]}), &unchanged, &unchanged);
        assert_eq!(found.is_some(), effect != "may-lose-ip", "{effect}");
    }
}
