//! Follows each printed fix that edits a Service or a pool, among working Services. The problem has to go away, and an IP may change only
//! if the fix says so. The cases are in `fixes.yaml`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Outside, REPORTED, SETUPS, Trial, in_virtual_time, render};
use crate::model::api::{Api, NAMESPACE, merge};
use crate::model::checks::Format;
use crate::model::nodes::create_endpoints;

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios/mistakes/fixes.yaml");

/// The words by which a fix says that an IP can change.
const WARNINGS: [&str; 4] = [
    "can change",
    "which changes",
    "risk of changing",
    "request another IP",
];

/// Merge patches by `KIND NAME`, in the order in which they are applied. `null` deletes the object.
type Edits = Vec<BTreeMap<String, Value>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Cases {
    working: Edits,
    cases: Vec<Case>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    code: String,
    /// The Service that `ferrolb explain` is run for.
    service: String,
    /// The only format in which the problem can occur.
    only: Option<String>,
    fault: Edits,
    /// In the order in which the advice names them.
    choices: Vec<Choice>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Choice {
    /// The part of the advice that the edits follow.
    says: String,
    edits: Edits,
    /// The Services that lose an IP.
    #[serde(default)]
    changes: BTreeSet<String>,
}

struct Cluster {
    trial: Trial,
    format: Format,
    objects: BTreeMap<String, Value>,
}

fn new_object(kind: &str, name: &str) -> Value {
    let (version, namespace) = match kind {
        "Service" | "Pod" | "NetworkPolicy" => ("v1", "shop"),
        "ConfigMap" => ("v1", NAMESPACE),
        "BGPPeer" => ("metallb.io/v1beta2", NAMESPACE),
        _ => ("metallb.io/v1beta1", NAMESPACE),
    };
    let mut object = json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": namespace}});
    if kind == "Service" {
        object["spec"] =
            json!({"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": 80}]});
    }
    object
}

impl Cluster {
    async fn start(format: Format) -> Self {
        // Only the setup's manifest is used, which can read both formats.
        let (trial, _) = Trial::start(&SETUPS[0], Vec::new(), Outside::Nothing).await;
        Self {
            trial,
            format,
            objects: BTreeMap::new(),
        }
    }

    async fn edit(&mut self, edits: &Edits) {
        for (id, patch) in edits.iter().flatten() {
            self.patch(id, patch);
            self.trial.programs.run_for(Duration::from_secs(2)).await;
        }
    }

    fn patch(&mut self, id: &str, patch: &Value) {
        let (api, lan) = (&self.trial.programs.api, &self.trial.programs.lan);
        let (kind, name) = id.split_once(' ').unwrap();
        match kind {
            "Device" => return lan.set_host(name.parse().unwrap(), !patch.is_null()),
            "Endpoints" => return create_endpoints(api, ("shop", name), patch.as_str().unwrap()),
            "Status" => {
                return api.change("services", "shop", name, |service| {
                    merge(&mut service["status"], patch)
                });
            }
            "Node" => return api.change("nodes", "", name, |node| merge(node, patch)),
            _ => {}
        }
        let mut object = self
            .objects
            .remove(id)
            .unwrap_or_else(|| new_object(kind, name));
        let (plural, namespace, _) = Api::key_of(&object);
        if !patch.is_null() {
            merge(&mut object, patch);
            self.objects.insert(id.to_owned(), object.clone());
        }
        if self.format == Format::ConfigMap && namespace == NAMESPACE {
            object = self.config_map();
        } else if patch.is_null() {
            return api.delete(&plural, &namespace, name);
        }
        match kind {
            "Pod" => api.put("pods", &namespace, name, object),
            "NetworkPolicy" => api.put("networkpolicies", &namespace, name, object),
            _ => assert_eq!(api.apply(&render(&[object])[0]), [""; 0], "{id}"),
        }
    }

    /// The pools in the format of MetalLB 0.12, all with layer 2.
    fn config_map(&self) -> Value {
        let pools: Vec<Value> = self
            .objects
            .values()
            .filter(|object| object["kind"] == "IPAddressPool")
            .map(|pool| {
                json!({
                    "name": pool["metadata"]["name"],
                    "protocol": "layer2",
                    "addresses": pool["spec"]["addresses"],
                    "auto-assign": pool["spec"]["autoAssign"] != false,
                })
            })
            .collect();
        let mut map = new_object("ConfigMap", "config");
        map["data"] = json!({"config": {"address-pools": pools}});
        map
    }

    fn ips(&self) -> BTreeSet<(String, IpAddr)> {
        let mut ips = BTreeSet::new();
        for (name, service) in self.trial.programs.api.all("services") {
            let ingress = service["status"]["loadBalancer"]["ingress"].as_array();
            for entry in ingress.into_iter().flatten() {
                ips.insert((name.clone(), entry["ip"].as_str().unwrap().parse().unwrap()));
            }
        }
        ips
    }

    /// What `explain` and `status` print when all delays are over.
    async fn report(&mut self, service: &str) -> String {
        self.trial
            .programs
            .run_for(Duration::from_secs(REPORTED))
            .await;
        self.trial.explain(&format!("shop/{service}")).await + &self.trial.status().await.1
    }
}

fn fix_of<'r>(report: &'r str, code: &str) -> Option<&'r str> {
    let (_, rest) = report.split_once(&format!("[{code}]"))?;
    rest.lines().nth(1)?.strip_prefix("  fix: ")
}

async fn follow(
    working: &Edits,
    case: &Case,
    choice: &Choice,
    format: Format,
) -> Result<(), String> {
    let mut cluster = Cluster::start(format).await;
    cluster.edit(working).await;
    cluster.edit(&case.fault).await;
    let report = cluster.report(&case.service).await;
    let fix = fix_of(&report, &case.code).ok_or_else(|| format!("not reported: {report}"))?;
    let positions: Option<Vec<usize>> = case
        .choices
        .iter()
        .map(|choice| fix.find(&choice.says))
        .collect();
    if !positions.is_some_and(|positions| positions.is_sorted()) {
        return Err(format!("other choices, or another order: {fix}"));
    }

    let before = cluster.ips();
    cluster.edit(&choice.edits).await;
    let report = cluster.report(&case.service).await;
    let changed: BTreeSet<String> = before
        .difference(&cluster.ips())
        .map(|(name, _)| name.clone())
        .collect();
    let warns = WARNINGS.iter().any(|words| choice.says.contains(words));
    if changed != choice.changes || !changed.is_empty() && !warns {
        return Err(format!("the IPs of {changed:?} have changed: {report}"));
    }
    // A Service that loses its IP may stay pending, but a rejected edit proves nothing.
    let has_other_error = report.contains(if changed.is_empty() {
        "error["
    } else {
        "[config-refused]"
    });
    if report.contains(&format!("[{}]", case.code)) || has_other_error {
        return Err(format!("not solved: {report}"));
    }
    Ok(())
}

fn follow_all(format: Format, is_chosen: fn(&Case) -> bool) {
    let Cases { working, cases } =
        serde_yaml::from_str(&std::fs::read_to_string(CASES).unwrap()).unwrap();
    let mut failures = Vec::new();
    for case in cases.iter().filter(|case| is_chosen(case)) {
        assert!(
            case.choices
                .is_sorted_by_key(|choice| !choice.changes.is_empty()),
            "{}: the choices that keep all IPs must come first",
            case.code
        );
        let only = case.only.as_deref().map(|name| match name {
            "ConfigMap" => Format::ConfigMap,
            "Resources" => Format::Resources,
            _ => panic!("unknown format {name}"),
        });
        if only.is_some_and(|only| only != format) {
            continue;
        }
        for choice in &case.choices {
            if let Err(error) = in_virtual_time(0, follow(&working, case, choice, format)) {
                failures.push(format!("{}: {}: {error}", case.code, choice.says));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn service_joins_a_shared_ip_without_changing_it() {
    follow_all(Format::ConfigMap, |case| case.code == "address-in-use");
}

#[test]
fn external_ip_follows_the_service_that_has_it_without_naming_it() {
    in_virtual_time(0, async {
        let mut cluster = Cluster::start(Format::ConfigMap).await;
        cluster.patch(
            "IPAddressPool lan",
            &json!({"spec": {"addresses": ["10.1.0.10-10.1.0.19"]}}),
        );
        cluster.patch(
            "Service guest",
            &json!({"spec": {"externalIPs": ["10.1.0.14"]}}),
        );
        let holder =
            json!({"metadata": {"namespace": "default"}, "spec": {"loadBalancerIP": "10.1.0.14"}});
        for (patch, is_announced) in [(holder, true), (Value::Null, false)] {
            cluster.patch("Service holder", &patch);
            let report = cluster.report("guest").await;
            let events = format!("{:?}", cluster.trial.events());
            for text in [report, events] {
                assert!(text.contains("[external-ip]"), "{text}");
                assert_eq!(text.contains("is not announced"), !is_announced, "{text}");
                assert!(!text.contains("holder"), "{text}");
            }
        }
    });
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "takes minutes: run by tests/run simulation"]
    fn no_fix_changes_an_ip_silently() {
        for format in [Format::ConfigMap, Format::Resources] {
            follow_all(format, |_| true);
        }
    }
}
