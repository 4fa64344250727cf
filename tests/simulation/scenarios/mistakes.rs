//! Every ordinary mistake is named. A generator makes one mistake in a working setup, and the real programs run with it. Then either all
//! works as before, or a problem names what was changed, where a person looks first.
//!
//! `SETUP=2 MISTAKE=text cargo test --lib mistakes::one -- --ignored --nocapture` shows what a person sees.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use ferrolb_core::view::ObjectKey;
use ferrolb_protocols::random::Random;
use ipnet::IpNet;
use serde_json::Value;

use super::variable;
use crate::model::api::{Account, Api, NAMESPACE};
use crate::model::conditions::Conditions;
use crate::model::history::in_virtual_time;
use crate::model::lan::Lan;
use crate::model::objects::create_nodes;
use crate::model::programs::Programs;
use ferrolb::commands::shared::cluster::ClusterSnapshot;
use ferrolb::commands::{check, explain, status};
use ferrolb::kubernetes::Observer;

mod aggregates;
mod fixes;
mod operations;
mod outside;
mod setups;
mod typos;

use operations::{Mistake, mistakes, render};
use outside::Outside;
use setups::{SETUPS, Setup};

const NODES: usize = 2;

/// By then, every problem that lasts is reported.
const REPORTED: u64 = 90;

/// By then, all works again.
const REPAIRED: u64 = 90;

/// By then, a deletion has taken effect.
const DELETED: u64 = 50;

/// What clients notice of each Service: its addresses, and how they are announced.
type State = BTreeMap<String, String>;

/// A text, and the object that it is about, such as `Service shop/web`.
type Told = Vec<(String, String)>;

struct Trial {
    programs: Programs,
    /// The Services that should have a certain address. For others, any address of their pool is right.
    with_addresses: BTreeSet<String>,
    objects: Vec<Value>,
}

impl Trial {
    /// A new cluster with these manifests. Also returns what kubectl says about them.
    async fn start(setup: &Setup, objects: Vec<Value>, outside: Outside) -> (Self, Vec<String>) {
        let api = Api::new(false);
        create_nodes(&api, NODES);
        api.put("namespaces", "", "shop", Value::default());
        api.set_definitions(true);
        let answers = objects
            .iter()
            .flat_map(|object| api.apply(object))
            .collect();
        let lan = Lan::new(api.clone(), NODES, 0, Conditions::default());
        outside.apply(&api, &lan);
        let mut programs = Programs::new(api, lan, setup.manifest, NODES);
        programs.run_for(Duration::from_secs(1)).await;
        let with_addresses = setup.with_addresses();
        let trial = Self {
            programs,
            with_addresses,
            objects,
        };
        (trial, answers)
    }

    /// Replaces the manifests of a running cluster, and what is wrong outside of them.
    fn replace(&mut self, objects: Vec<Value>, outside: Outside) {
        let api = &self.programs.api;
        outside.apply(api, &self.programs.lan);
        let keys: BTreeSet<_> = objects.iter().map(Api::key_of).collect();
        let old = self.objects.iter().map(Api::key_of);
        for (plural, namespace, name) in old.filter(|key| !keys.contains(key)) {
            api.delete(&plural, &namespace, &name);
        }
        for object in &objects {
            // Some fields can only be changed by creating the object again.
            if api
                .apply(object)
                .iter()
                .any(|answer| answer.contains("may not change"))
            {
                let (plural, namespace, name) = Api::key_of(object);
                api.delete(&plural, &namespace, &name);
                api.apply(object);
            }
        }
        self.objects = objects;
    }

    fn state(&self) -> State {
        let lan = &self.programs.lan;
        let describe = |name: &str, ip: &str| {
            let ip: IpAddr = ip.parse().unwrap();
            let pool = IpNet::new(ip, if ip.is_ipv4() { 27 } else { 123 })
                .unwrap()
                .trunc();
            let place = if self.with_addresses.contains(name) {
                ip.to_string()
            } else {
                pool.to_string()
            };
            let owners = lan.owners(ip).len();
            let (routes, obstacle) = (lan.attributes(ip), lan.obstacle(ip));
            format!("{place}: {owners} owners, routes {routes:?}, obstacle {obstacle:?}")
        };
        let services = self.programs.api.all("services").into_iter();
        let state = |(name, service): (String, Value)| {
            let ingress = service["status"]["loadBalancer"]["ingress"].as_array();
            let ips = ingress
                .into_iter()
                .flatten()
                .map(|ingress| ingress["ip"].as_str().unwrap());
            let text = ips
                .map(|ip| describe(&name, ip))
                .collect::<Vec<_>>()
                .join("; ");
            (name, text)
        };
        services.map(state).collect()
    }

    /// Waits until everything has been as it was for some time, or for these seconds.
    async fn wait(&mut self, seconds: RangeInclusive<u64>, before: &State) {
        let mut good_since = None;
        for second in (0..*seconds.end()).step_by(5) {
            self.programs.run_for(Duration::from_secs(5)).await;
            if *before != self.state() || !self.programs.problems().is_empty() {
                good_since = None;
            } else if second >= *good_since.get_or_insert(second) + seconds.start() {
                break;
            }
        }
    }

    /// The Events about problems that last.
    fn events(&self) -> Told {
        let problems = self.programs.problems();
        let events = self.programs.api.all("events").into_iter();
        let events = events.filter_map(|(_, event)| {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let about = &event["involvedObject"];
            let place = format!("{}/{}", text(&about["namespace"]), text(&about["name"]));
            let about = format!("{} {}", text(&about["kind"]), place.trim_start_matches('/'));
            let message = text(&event["message"]);
            let code = message.rsplit_once('[')?.1.trim_end_matches(']').to_owned();
            let metric = format!("{{code=\"{code}\",object=\"{about}\"}} 1");
            problems.contains(&metric).then_some((about, message))
        });
        let events: BTreeSet<_> = events.collect();
        events.into_iter().collect()
    }

    fn observer(&self) -> Observer {
        let connection = self.programs.api.connection("person", Account::of_admin());
        Observer::fake(crate::answer::http(connection), NAMESPACE)
    }

    /// Whether `ferrolb status` finds no error, and what it prints.
    async fn status(&self) -> (bool, String) {
        let cluster = ClusterSnapshot::read(&self.observer(), None).await.unwrap();
        let mut text = Vec::new();
        let is_healthy = status::write_status(&cluster, &mut text, false).unwrap();
        (is_healthy, String::from_utf8(text).unwrap())
    }

    /// What `ferrolb explain` says about a Service.
    async fn explain(&self, service: &str) -> String {
        let observer = self.observer();
        let (namespace, name) = service.split_once('/').unwrap();
        let key = ObjectKey::new(namespace, name);
        let cluster = ClusterSnapshot::read(&observer, Some(&key)).await.unwrap();
        let mut text = Vec::new();
        match explain::explain(&cluster, None) {
            Some(explanation) => drop(explanation.write(&mut text).unwrap()),
            None => return explain::why_not_ours(&cluster, &key),
        }
        String::from_utf8(text).unwrap()
    }
}

/// The exit code and the output of `ferrolb check`.
fn run_check(objects: &[Value]) -> (u8, String) {
    let text: Vec<String> = objects
        .iter()
        .map(|object| serde_yaml::to_string(object).unwrap())
        .collect();
    let args = check::Args {
        files: vec!["-".into()],
        output: check::Format::Text,
        mode: None,
        json: false,
        strict: false,
    };
    let mut out = Vec::new();
    let text = text.join("---\n");
    let code = check::run(&args, &mut text.as_bytes(), &mut out, &mut Vec::new()).unwrap();
    (code, String::from_utf8(out).unwrap())
}

/// Whether a text has one of the words that name a mistake.
fn names(text: &str, words: &[String]) -> bool {
    let is_part = |c: Option<char>| c.is_some_and(|c| c.is_alphanumeric() || c == '-' || c == '_');
    words.iter().any(|word| {
        let (first, last) = (word.chars().next(), word.chars().next_back());
        text.match_indices(word.as_str()).any(|(start, _)| {
            let before = text[..start].chars().next_back();
            let after = text[start + word.len()..].chars().next();
            !(is_part(first) && is_part(before) || is_part(last) && is_part(after))
        })
    })
}

/// The texts about an object, with those of the objects to which they refer.
fn about<'t>(told: &'t Told, object: &str) -> Vec<&'t str> {
    let of = |object: &str| -> Vec<&'t str> {
        let texts = told.iter().filter(|(about, _)| about == object);
        texts.map(|(_, text)| text.as_str()).collect()
    };
    let own = of(object);
    let others = told.iter().filter(|(other, _)| {
        let reference = format!("see the Events of {other}");
        other != object && own.iter().any(|text| text.contains(&reference))
    });
    let others = others.map(|(_, text)| text.as_str());
    own.iter().copied().chain(others).collect()
}

impl Trial {
    /// What is wrong with the answers to a mistake that was made in this cluster.
    async fn examine(
        &self,
        before: &State,
        mistake: &Mistake,
        checked: &str,
    ) -> Result<(), String> {
        let told = self.events();
        let long = told.iter().find(|(_, text)| !is_short(text));
        if let Some((about, text)) = long {
            return Err(format!("long: {about}: {text}"));
        }
        let now = self.state();
        let is_broken = |(name, state): &(&String, &String)| match before.get(*name) {
            Some(before) => before != *state,
            None => state.is_empty(),
        };
        let broken: Vec<&String> = now.iter().filter(is_broken).map(|(name, _)| name).collect();
        if broken.is_empty() {
            let is_related =
                |(about, text): &&_| names(&format!("{about}: {text}"), &mistake.names);
            let unrelated = told.iter().find(|problem| !is_related(problem));
            return match unrelated {
                _ if told.is_empty() && checked.contains("error: ") => {
                    Err(format!("check: refuses what works: {checked}"))
                }
                Some((about, text)) => Err(format!("unrelated: {about}: {text}")),
                None => Ok(()),
            };
        }
        for (name, service) in self.programs.api.all("services") {
            if !broken.contains(&&name) {
                continue;
            }
            let key = format!(
                "{}/{name}",
                service["metadata"]["namespace"].as_str().unwrap()
            );
            let texts = about(&told, &format!("Service {key}"));
            let explained = self.explain(&key).await;
            // Another load balancer may serve it, or the programs cannot report it.
            let has_events = service["spec"]["loadBalancerClass"].is_null()
                && mistake.outside.has_events(&service, &now[&name]);
            if has_events && !texts.iter().any(|text| names(text, &mistake.names)) {
                let kind = if texts.is_empty() {
                    "silent"
                } else {
                    "unnamed"
                };
                return Err(format!("{kind}: {key}: {}: {texts:#?}", now[&name]));
            }
            // The details name ports and pods even if all works.
            let problems = explained.lines().filter(|line| !line.starts_with("  port"));
            if !{ problems }.any(|line| names(line, &mistake.names)) {
                return Err(format!("explain: {explained}"));
            }
        }
        if !names(checked, &mistake.names) && mistake.is_in_files {
            return Err(format!("check: does not find it: {checked}"));
        }
        Ok(())
    }
}

/// Whether a text has at most two sentences, and lists at most five names.
fn is_short(text: &str) -> bool {
    let lists = text
        .split([':', '('])
        .map(|part| part.matches([',', ';']).count());
    text.matches(". ").count() < 2 && lists.max() <= Some(6)
}

/// What is wrong with the answers to a mistake: in a new cluster, and in one that has worked.
async fn judge(setup: &Setup, before: &State, mistake: &Mistake) -> Result<(), String> {
    let objects = mistake.objects();
    let (code, checked) = run_check(&objects);
    let (mut trial, answers) = Trial::start(setup, objects.clone(), mistake.outside).await;
    if answers.iter().any(|text| names(text, &mistake.names)) {
        // Files do not show which namespaces exist.
        let is_missing = answers.iter().any(|text| text.contains("not found"));
        // kubectl refuses unknown fields, other tools only show the warning.
        return match is_missing || code == check::INVALID && names(&checked, &mistake.names) {
            true => Ok(()),
            false => Err(format!("check: accepts what Kubernetes refuses: {checked}")),
        };
    }
    trial.wait(20..=REPORTED, before).await;
    trial.examine(before, mistake, &checked).await?;
    // If a text says what to write, that must help.
    let advice = mistake.follow(&checked);
    trial.replace(
        advice.unwrap_or_else(|| mistake.original()),
        Outside::Nothing,
    );
    trial.wait(10..=REPAIRED, before).await;
    let (repaired, problems) = (trial.state(), trial.programs.problems());
    if repaired != *before || !problems.is_empty() {
        return Err(format!("repairing: {repaired:?}: {problems:?}: {checked}"));
    }
    trial.replace(objects, mistake.outside);
    trial.wait(DELETED..=REPORTED + DELETED, before).await;
    let changed = trial.examine(before, mistake, &checked).await;
    changed.map_err(|error| format!("as a change: {error}"))
}

fn working(setup: &Setup) -> State {
    in_virtual_time(0, async {
        let (mut trial, answers) =
            Trial::start(setup, render(&setup.objects()), Outside::Nothing).await;
        assert_eq!(answers, [""; 0], "{}", setup.name);
        trial.programs.run_for(Duration::from_secs(REPORTED)).await;
        assert_eq!(trial.programs.problems(), BTreeSet::new(), "{}", setup.name);
        let state = trial.state();
        let is_announced = |line: &String| {
            (line.contains(": 1 owners") || line.contains("Attributes"))
                && !line.contains("obstacle Some")
        };
        assert!(
            state.values().all(is_announced),
            "{}: {state:?}",
            setup.name
        );
        state
    })
}

/// Runs some mistakes of all setups in two threads. Returns the number of mistakes, and what is wrong.
fn run(is_chosen: impl Fn(&Setup, &Mistake) -> bool + Sync) -> (usize, Vec<String>) {
    let mut all = Vec::new();
    for setup in &SETUPS {
        let before = working(setup);
        let chosen = mistakes(setup)
            .into_iter()
            .filter(|mistake| is_chosen(setup, mistake));
        all.extend(chosen.map(|mistake| (setup, before.clone(), mistake)));
    }
    let judge = |(setup, before, mistake): &(&Setup, State, Mistake)| {
        let found = in_virtual_time(variable("SEED", 0), judge(setup, before, mistake));
        let failure = format!("{}: {}: {}", setup.name, mistake.what, found.err()?);
        println!("{failure}");
        Some(failure)
    };
    std::thread::scope(|scope| {
        let threads = [0, 1].map(|thread| {
            let part = all.iter().skip(thread).step_by(2);
            scope.spawn(move || part.filter_map(judge).collect::<Vec<_>>())
        });
        let found = threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap());
        (all.len(), found.collect())
    })
}

#[test]
fn some_mistakes_are_named() {
    let seed = variable("SEED", 0);
    let random = std::sync::Mutex::new(Random::seeded(seed));
    let (count, failures) = run(|_, _| random.lock().unwrap().index(100) == 0);
    assert!(
        failures.is_empty(),
        "seed {seed}, {count} mistakes: {}",
        failures.join("\n")
    );
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "takes minutes: run by tests/run simulation"]
    fn every_mistake_is_named() {
        let (count, failures) = run(|_, _| true);
        println!("{count} mistakes, {} unexplained", failures.len());
        assert!(failures.is_empty());
    }
}

#[test]
#[ignore = "to examine mistakes whose names have a text"]
fn one() {
    let text = std::env::var("MISTAKE").unwrap_or_default();
    let (count, failures) = run(|_, mistake| mistake.what.contains(&text));
    println!("{count} mistakes, {} unexplained", failures.len());
}
