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
use crate::model::nodes::create_endpoints;
use crate::model::objects::{TAKEN_ADDRESSES, create_nodes};
use crate::model::programs::{Manifest, Programs};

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
        delete: edit.is_deletion,
        output: check::Format::Json,
        ..plan::Args::default()
    };
    let mut out = Vec::new();
    plan::run_with(&args, &groups, observer(api), "default", &mut out)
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

/// Returns the predicted effects.
async fn edit_randomly(seed: u64, uses_resources: bool) -> Vec<String> {
    let api = Api::new(false);
    let mut generator = Generator::new(seed, uses_resources, &ROUTER.to_string());
    create_nodes(&api, NODES);
    api.put("configmaps", NAMESPACE, TAKEN_ADDRESSES, json!({}));
    api.set_definitions(true);
    for index in 0..SERVICES {
        create_endpoints(&api, ("default", &format!("service-{index}")), "app-");
    }
    for object in generator.setup().objects {
        write(&api, &object, false);
    }
    let lan = Lan::new(api.clone(), NODES, seed, Conditions::default());
    let mut programs = Programs::new(api.clone(), lan, Manifest::Resources, NODES);
    programs.run_for(Duration::from_secs(20)).await;

    let mut effects = Vec::new();
    for round in 0..EDITS {
        let (edit, before) = (generator.edit(), observe(&programs));
        let plan = predict(&api, &edit).await;
        let may_skip = skips_speakers(&plan) && has_rejected_config(&programs);
        assert_eq!(
            plan["unchecked"].as_array().unwrap().len(),
            usize::from(may_skip),
            "SEED={seed}: {plan}"
        );
        for object in &edit.objects {
            write(&api, object, edit.is_deletion);
            // Some tools take longer for each object than the components' debounce delay.
            if round % 2 == 0 {
                programs.run_for(Duration::from_secs(1)).await;
            }
        }
        let delay = if edit.is_deletion && uses_resources {
            55
        } else {
            15
        };
        programs.run_for(Duration::from_secs(delay)).await;
        if let Some(fault) = contradiction(&plan, &before, &observe(&programs)) {
            panic!(
                "SEED={seed}, edit {round}: {fault}\n{}\n{before:?}",
                edit.manifests()
            );
        }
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
fn promises_no_released_ip_that_another_service_can_take_first() {
    for (seed, uses_resources) in [(24, false), (137, false), (61, true), (183, true)] {
        in_virtual_time(seed, edit_randomly(seed, uses_resources));
    }
}

#[test]
fn expects_that_a_batch_of_writes_can_keep_a_configuration_rejected() {
    for seed in [109, 120] {
        in_virtual_time(seed, edit_randomly(seed, false));
    }
}

#[test]
fn says_that_speakers_can_use_a_rejected_configuration() {
    for seed in [297, 454, 457] {
        in_virtual_time(seed, edit_randomly(seed, false));
    }
}
