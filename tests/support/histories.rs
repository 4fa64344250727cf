//! The histories in `tests/golden/histories`: what MetalLB 0.12.1's controller did on a real API server, step by step.
//!
//! After each step, addresses, pools and configuration metrics must be equal. Events must have the same type, reason and
//! Service, and FerroLB's message must begin with MetalLB's. FerroLB may omit repeated Events, and add those with reasons that
//! MetalLB does not have. [`DEVIATIONS`] lists all other differences.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use serde_json::Value;

#[derive(Debug)]
pub(crate) struct History {
    pub(crate) name: String,
    /// The first configuration.
    pub(crate) start: String,
    pub(crate) steps: Vec<Step>,
}

/// An operation and the state after it.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) number: u64,
    pub(crate) operation: Operation,
    pub(crate) want: State,
}

#[derive(Debug)]
pub(crate) enum Operation {
    Create(Manifest),
    /// Replaces a Service, except its cluster IPs and status.
    Update(Manifest),
    Delete(String),
    /// Another program writes these addresses into a Service's status.
    Status(String, Vec<String>),
    Config(String),
    Restart,
}

/// A Service's manifest.
#[derive(Debug)]
pub(crate) struct Manifest {
    /// `namespace/name`.
    pub(crate) name: String,
    /// `IPv4`, `IPv6`, in order; two mean RequireDualStack. Empty for an update.
    pub(crate) families: Vec<String>,
    pub(crate) is_load_balancer: bool,
    /// Protocol and port.
    pub(crate) ports: Vec<(String, u16)>,
    /// The externalTrafficPolicy is Local.
    pub(crate) local: bool,
    /// Empty if absent.
    pub(crate) load_balancer_ip: String,
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) selector: BTreeMap<String, String>,
}

#[derive(Debug, Default, PartialEq)]
pub(crate) struct State {
    /// The addresses of each Service.
    pub(crate) services: BTreeMap<String, Vec<String>>,
    /// The capacity and the addresses in use of each pool.
    pub(crate) pools: BTreeMap<String, (i64, i64)>,
    pub(crate) loaded: bool,
    pub(crate) stale: bool,
    /// The Events since the previous step.
    pub(crate) events: Vec<RecordedEvent>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RecordedEvent {
    /// `Normal` or `Warning`.
    pub(crate) kind: String,
    pub(crate) reason: String,
    /// The recordings have the name without the namespace.
    pub(crate) service: String,
    pub(crate) message: String,
}

/// An intended difference.
struct Deviation {
    history: &'static str,
    step: u64,
    /// The text that [`Comparison::compare`] produces.
    what: &'static str,
    #[expect(dead_code, reason = "documentation")]
    reason: &'static str,
}

const DEVIATIONS: &[Deviation] = &[
    deleted_pool(35),
    deleted_pool(36),
    deleted_pool(37),
    deleted_pool(38),
    deleted_pool(39),
    deleted_pool(40),
    Deviation {
        history: "6",
        step: 38,
        what: r#"missing Event RecordedEvent { kind: "Warning", reason: "LoadBalancerFailed", service: "s2", message: "invalid requested loadbalancer IPs: IPFamilyForAddresses: same address family [\"10.0.0.6\" \"10.0.0.7\"]" }"#,
        reason: "0.12 reports the request when it releases the address, and again as AllocationFailed",
    },
];

const fn deleted_pool(step: u64) -> Deviation {
    Deviation {
        history: "3",
        step,
        what: "pool small is None, not Some((0, 0))",
        reason: "0.12 keeps exporting the metrics of a deleted pool, FerroLB does not",
    }
}

/// Reasons that MetalLB does not have.
const OURS: &[&str] = &[
    "AnnotationIgnored",
    "ConfigRefused",
    "IPChanged",
    "IPReleased",
    "announceFailed",
];

/// Reads all histories, sorted by name.
pub(crate) fn all() -> Vec<History> {
    // Packages at different depths include this file.
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .map(|folder| folder.join("tests/golden/histories"))
        .find(|folder| folder.is_dir())
        .unwrap();
    let mut histories: Vec<History> = fs::read_dir(&folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|ending| ending == "json"))
        .map(|path| {
            let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
            let json: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
            History {
                name,
                start: text(&json["start"]),
                steps: json["steps"].as_array().unwrap().iter().map(step).collect(),
            }
        })
        .collect();
    histories.sort_by(|one, other| one.name.cmp(&other.name));
    assert!(!histories.is_empty(), "no history in {}", folder.display());
    histories
}

fn step(json: &Value) -> Step {
    let op = &json["op"];
    let operation = match op["op"].as_str().unwrap() {
        "create" => Operation::Create(manifest(op)),
        "update" => Operation::Update(manifest(op)),
        "delete" => Operation::Delete(text(&op["name"])),
        "status" => Operation::Status(text(&op["name"]), texts(&op["ips"])),
        "config" => Operation::Config(text(&op["text"])),
        "restart" => Operation::Restart,
        other => panic!("unknown operation {other}"),
    };
    Step {
        number: json["step"].as_u64().unwrap(),
        operation,
        want: state(json),
    }
}

fn manifest(op: &Value) -> Manifest {
    Manifest {
        name: text(&op["name"]),
        families: texts(&op["families"]),
        is_load_balancer: op["type"] == "LoadBalancer",
        ports: op["ports"]
            .as_array()
            .unwrap()
            .iter()
            .map(|port| {
                (
                    text(&port[0]),
                    u16::try_from(port[1].as_u64().unwrap()).unwrap(),
                )
            })
            .collect(),
        local: op["etp"] == "Local",
        load_balancer_ip: text(&op["lbip"]),
        annotations: map(&op["annotations"]),
        selector: map(&op["selector"]),
    }
}

fn state(json: &Value) -> State {
    let mut state = State::default();
    for (name, addresses) in json["services"].as_object().unwrap() {
        state.services.insert(name.clone(), texts(addresses));
    }
    for (series, value) in json["metrics"].as_object().unwrap() {
        let value = value.as_f64().unwrap();
        let (name, label) = series.split_once('{').unwrap_or((series, ""));
        let pool = label.trim_start_matches("pool=\"").trim_end_matches("\"}");
        match name {
            "metallb_allocator_addresses_total" => {
                state.pools.entry(pool.to_owned()).or_default().0 = whole(value);
            }
            "metallb_allocator_addresses_in_use_total" => {
                state.pools.entry(pool.to_owned()).or_default().1 = whole(value);
            }
            "metallb_k8s_client_config_loaded_bool" => state.loaded = value > 0.0,
            "metallb_k8s_client_config_stale_bool" => state.stale = value > 0.0,
            other => panic!("unknown metric {other}"),
        }
    }
    for event in json["events"].as_array().unwrap() {
        state.events.push(RecordedEvent {
            kind: text(&event[0]),
            reason: text(&event[1]),
            service: text(&event[2]),
            message: text(&event[3]),
        });
    }
    state
}

fn text(json: &Value) -> String {
    json.as_str().unwrap_or_default().to_owned()
}

fn texts(json: &Value) -> Vec<String> {
    json.as_array()
        .map(|list| list.iter().map(text).collect())
        .unwrap_or_default()
}

fn map(json: &Value) -> BTreeMap<String, String> {
    json.as_object()
        .map(|map| {
            map.iter()
                .map(|(key, value)| (key.clone(), text(value)))
                .collect()
        })
        .unwrap_or_default()
}

/// Converts a recorded metric to an integer.
fn whole(value: f64) -> i64 {
    assert!(value.fract() == 0.0 && value.abs() < 1e9);
    format!("{value:.0}").parse().unwrap()
}

/// The comparison of one history, step by step.
#[derive(Debug, Default, Clone)]
pub(crate) struct Comparison {
    history: String,
    /// The last Events of FerroLB about each Service.
    last: BTreeMap<String, Vec<RecordedEvent>>,
    pub(crate) differences: Vec<String>,
    /// The indexes of the deviations that occurred.
    occurred: BTreeSet<usize>,
}

impl Comparison {
    pub(crate) fn of(history: &History) -> Self {
        Self {
            history: history.name.clone(),
            ..Self::default()
        }
    }

    /// Compares the state after a step. Returns whether it is as expected. `got.events` are those since the previous step.
    pub(crate) fn compare(&mut self, step: &Step, got: &State) -> bool {
        let before = self.differences.len();
        if matches!(step.operation, Operation::Restart) {
            self.last.clear();
        }
        let want = &step.want;
        let mut found = Vec::new();
        for name in want.services.keys().chain(got.services.keys()) {
            let (want, got) = (want.services.get(name), got.services.get(name));
            if want != got {
                found.push(format!("{name} has {got:?}, not {want:?}"));
            }
        }
        for name in want.pools.keys().chain(got.pools.keys()) {
            let (want, got) = (want.pools.get(name), got.pools.get(name));
            if want != got {
                found.push(format!("pool {name} is {got:?}, not {want:?}"));
            }
        }
        if want.loaded != got.loaded {
            found.push(format!("loaded is {}", got.loaded));
        }
        if want.stale != got.stale {
            found.push(format!("stale is {}", got.stale));
        }
        for event in &got.events {
            let known = want.events.iter().any(|upstream| same(upstream, event));
            if !known && !OURS.contains(&event.reason.as_str()) {
                found.push(format!("additional Event {event:?}"));
            }
        }
        for event in &want.events {
            let now = got.events.iter().any(|ours| same(event, ours));
            let before = self
                .last
                .values()
                .any(|events| events.iter().any(|ours| same(event, ours)));
            if !now && !before {
                found.push(format!("missing Event {event:?}"));
            }
        }
        let both = |event: &&RecordedEvent| !OURS.contains(&event.reason.as_str());
        for event in got.events.iter().filter(both) {
            self.last.remove(&event.service);
        }
        for event in got.events.iter().filter(both) {
            self.last
                .entry(event.service.clone())
                .or_default()
                .push(event.clone());
        }
        found.sort();
        found.dedup();
        for difference in found {
            let listed = DEVIATIONS.iter().position(|deviation| {
                deviation.history == self.history
                    && deviation.step == step.number
                    && deviation.what == difference
            });
            if let Some(index) = listed {
                self.occurred.insert(index);
            } else {
                self.differences.push(format!(
                    "{} step {} {:?}: {difference}",
                    self.history, step.number, step.operation
                ));
            }
        }
        self.differences.len() == before
    }

    /// Returns the unexpected differences, and the listed deviations that did not occur.
    pub(crate) fn finish(mut self) -> Vec<String> {
        for (index, deviation) in DEVIATIONS.iter().enumerate() {
            if deviation.history == self.history && !self.occurred.contains(&index) {
                self.differences.push(format!(
                    "{} step {}: the listed deviation does not occur: {}",
                    deviation.history, deviation.step, deviation.what
                ));
            }
        }
        self.differences
    }
}

/// Whether `ours` is the same Event, with a message that begins with MetalLB's.
fn same(upstream: &RecordedEvent, ours: &RecordedEvent) -> bool {
    // MetalLB's message contains the name of a Go function.
    let message = upstream.message.replace("IPFamilyForAddresses: ", "");
    let advice = ours.message.strip_prefix(&message);
    upstream.kind == ours.kind
        && upstream.reason == ours.reason
        && ours.service.rsplit('/').next() == Some(&upstream.service)
        && advice.is_some_and(|advice| advice.is_empty() || advice.starts_with([':', ',', ' ']))
}
