//! The verdict of `ferrolb migrate verify` is compared with what controllers and speakers then do.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ferrolb::commands::migrate::{MigrateCommand, SUCCESS, VerifyArgs};
use ferrolb_protocols::bgp::{Attributes, Origin};
use serde_json::{Value, json};

use self::cases::Case;
use super::moves::observer;
use super::variable;
use crate::model::api::{Api, NAMESPACE, merge};
use crate::model::checks::Format;
use crate::model::conditions::Conditions;
use crate::model::event::Deletion;
use crate::model::history::in_virtual_time;
use crate::model::lan::Lan;
use crate::model::manifest::Manifest;
use crate::model::nodes::create_endpoints;
use crate::model::objects::{TAKEN_ADDRESSES, create_nodes, delete};
use crate::model::programs::Programs;

mod cases;

const NODES: usize = 2;

/// What clients and the router see.
#[derive(Debug)]
struct Observation {
    /// Each Service's IPs, with whether a node announces the IP for that Service.
    ips: BTreeMap<(String, IpAddr), bool>,
    routes: BTreeMap<IpAddr, BTreeSet<Attributes>>,
}

impl Observation {
    fn of(programs: &Programs) -> Self {
        let lan = &programs.lan;
        let series = programs.series("metallb_speaker_announced");
        let mut ips = BTreeMap::new();
        for (name, service) in programs.api.all("services") {
            for entry in service["status"]["loadBalancer"]["ingress"]
                .as_array()
                .into_iter()
                .flatten()
            {
                let ip: IpAddr = entry["ip"].as_str().unwrap().parse().unwrap();
                let aggregate = match ip {
                    IpAddr::V4(_) => ipnet::IpNet::new(ip, 28).unwrap().network(),
                    IpAddr::V6(_) => ip,
                };
                let arrives = !lan.owners(ip).is_empty()
                    || !lan.routes(ip).is_empty()
                    || !lan.routes(aggregate).is_empty();
                let has_metric = series
                    .iter()
                    .any(|labels| labels.contains(&format!("default/{name}")));
                ips.insert((name.clone(), ip), arrives && has_metric);
            }
        }
        let without_origin = |attributes| Attributes {
            origin: Origin::Igp,
            ..attributes
        };
        let routes = lan
            .announced()
            .into_iter()
            .filter(|ip| !lan.routes(*ip).is_empty())
            .map(|ip| {
                (
                    ip,
                    lan.attributes(ip).into_iter().map(without_origin).collect(),
                )
            })
            .collect();
        Self { ips, routes }
    }

    /// The Services that have lost an IP or its announcement since this observation.
    fn harmed_in(&self, later: &Self) -> BTreeSet<String> {
        self.ips
            .iter()
            .filter(|(key, was_announced)| {
                later
                    .ips
                    .get(key)
                    .is_none_or(|is_announced| **was_announced && !is_announced)
            })
            .map(|((name, _), _)| name.clone())
            .collect()
    }
}

struct Verdict {
    passes: bool,
    stderr: String,
}

impl Verdict {
    async fn of(api: &Api) -> Self {
        let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
        let code = MigrateCommand::Verify(VerifyArgs::default())
            .run_with(
                Some(observer(api)),
                &mut std::io::empty(),
                &mut stdout,
                &mut stderr,
            )
            .await;
        Self {
            passes: code == SUCCESS,
            stderr: String::from_utf8(stderr).unwrap(),
        }
    }

    /// The Services in errors with one of these codes.
    fn names(&self, codes: &[&str]) -> BTreeSet<String> {
        self.services_in(|line| {
            codes
                .iter()
                .any(|code| line.ends_with(&format!("[service-{code}]")))
        })
    }

    /// The Services that could lose their IPs only for a moment.
    fn interrupted(&self) -> BTreeSet<String> {
        self.services_in(|line| line.contains(" for a moment with "))
    }

    fn services_in(&self, is_chosen: impl Fn(&str) -> bool) -> BTreeSet<String> {
        self.stderr
            .lines()
            .filter(|line| is_chosen(line))
            .filter_map(|line| {
                line.strip_prefix("error: Service default/")?
                    .split(' ')
                    .next()
            })
            .map(str::to_owned)
            .collect()
    }

    /// Does what the printed `kubectl patch` commands of the errors do.
    fn repair(&self, api: &Api) {
        let commands = self
            .stderr
            .lines()
            .skip_while(|line| !line.starts_with("error:"))
            .filter_map(|line| line.strip_prefix("    kubectl patch service -n default "));
        for command in commands {
            let (name, patch) = command.split_once(" --type=merge -p ").unwrap();
            let patch: Value = serde_json::from_str(patch.trim_matches('\'')).unwrap();
            api.change("services", "default", name, |service| {
                merge(service, &patch)
            });
        }
    }
}

fn write(api: &Api, case: &Case, format: Format) {
    if format == Format::ConfigMap {
        return api.put(
            "configmaps",
            NAMESPACE,
            "config",
            json!({"data": {"config": case.config}}),
        );
    }
    for resource in &case.resources {
        let plural = resource["kind"].as_str().unwrap().to_lowercase() + "s";
        let name = resource["metadata"]["name"].as_str().unwrap();
        api.put(&plural, NAMESPACE, name, resource.clone());
    }
}

/// Changes the format, whatever the verdict is, and checks the verdict.
async fn switch(seed: u64, first: Format, with_repairs: bool) -> Verdict {
    let (case, api) = (Case::random(seed), Api::new(false));
    let (second, deletion) = match first {
        Format::ConfigMap => (Format::Resources, Deletion::ConfigMap),
        Format::Resources => (Format::ConfigMap, Deletion::Resources),
    };
    create_nodes(&api, NODES);
    api.put("configmaps", NAMESPACE, TAKEN_ADDRESSES, json!({}));
    api.set_definitions(true);
    write(&api, &case, first);
    for (index, service) in case.services.iter().enumerate() {
        let name = format!("service-{index}");
        create_endpoints(&api, ("default", &name), "app-");
        api.put("services", "default", &name, service.clone());
    }
    let lan = Lan::new(api.clone(), NODES, seed, Conditions::default());
    let mut programs = Programs::new(api.clone(), lan, Manifest::Resources, NODES);
    programs.run_for(Duration::from_secs(20)).await;
    let mut before = Observation::of(&programs);
    let sessions = programs.lan.sessions(0);
    assert!(sessions.values().any(|session| session.up), "SEED={seed}");

    // As in the manual, `verify` follows at once.
    write(&api, &case, second);
    let mut verdict = Verdict::of(&api).await;
    let mut context = format!("SEED={seed}, from {first:?}:\n{}", verdict.stderr);
    if with_repairs {
        verdict.repair(&api);
        programs.run_for(Duration::from_secs(3)).await;
        let repaired = Observation::of(&programs);
        assert_eq!(before.harmed_in(&repaired), [].into(), "{context}");
        before = repaired;
        verdict = Verdict::of(&api).await;
        context += &format!("after the repairs:\n{}", verdict.stderr);
        assert_eq!(verdict.names(&["pool", "address"]), [].into(), "{context}");
    }
    programs.run_for(Duration::from_secs(1)).await;
    delete(&api, deletion);
    programs.run_for(Duration::from_secs(55)).await;
    let after = Observation::of(&programs);

    let mut named =
        &verdict.names(&["pool", "address", "class", "not-announced"]) - &verdict.interrupted();
    let harmed = before.harmed_in(&after);
    // If the settings differ, a Service can lose one protocol, and stay reachable by the other.
    if verdict.stderr.contains("[not-equivalent]") {
        named = &named - &(&verdict.names(&["not-announced"]) - &harmed);
    }
    assert_eq!(harmed, named, "{context}{before:?}\n{after:?}");
    for (prefix, attributes) in before.routes.iter().filter(|_| verdict.passes) {
        assert_eq!(
            after.routes.get(prefix),
            Some(attributes),
            "{prefix}, {context}"
        );
    }
    verdict
}

fn check_cases(first: Format) {
    let (mut passed, mut repaired) = (0, 0);
    let start = variable("SEED", 1);
    for seed in start..start + variable("HISTORIES", 4) {
        let mut verdict = in_virtual_time(seed, switch(seed, first, false));
        if !verdict.names(&["pool", "address"]).is_empty() {
            verdict = in_virtual_time(seed, switch(seed, first, true));
            repaired += 1;
        }
        passed += u32::from(verdict.passes);
    }
    println!("from {first:?}: {repaired} cases needed repairs, and {passed} passed in the end");
    assert!(passed > 0 && repaired > 0);
}

#[test]
fn verify_predicts_the_change_to_custom_resources() {
    check_cases(Format::ConfigMap);
}

/// `service-5` conflicts with `service-9`, which shares its IP and then loses it.
#[test]
fn verify_says_that_a_service_gets_its_shared_ip_back() {
    let seed = 208_270_032;
    let verdict = in_virtual_time(seed, switch(seed, Format::ConfigMap, false));
    let expected = "error: Service default/service-5 could lose 10.2.0.2 for a moment";
    assert!(verdict.stderr.contains(expected), "{}", verdict.stderr);
}

#[test]
fn verify_predicts_the_change_to_the_config_map() {
    check_cases(Format::Resources);
}
