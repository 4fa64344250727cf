//! Combines the prediction with what was not checked, and decides whether an edit is safe.

use std::collections::{BTreeMap, HashSet};
use std::time::Instant;

use ferrolb_core::config::error::Diagnostic;
use ferrolb_core::prediction::{
    ConfigChange, ConfigFault, Prediction, ServiceChange, SessionRestart, State,
};
use ferrolb_core::reason::{Code, MANUAL};
use ferrolb_core::text::list;

use super::remarks::{PREVIEWS, Remarks, in_file};
use crate::commands::shared::cluster::reader::ClusterReader;

#[derive(Default)]
pub(super) struct Plan {
    pub(super) runs_metallb: bool,
    pub(super) config: Vec<ConfigChange>,
    pub(super) services: Vec<ServiceChange>,
    pub(super) unchanged: usize,
    /// The number of peers whose BGP sessions restart.
    pub(super) restarted_peers: usize,
    /// Whether the files have nothing that concerns the load balancer.
    pub(super) lacks_input: bool,
    /// Whether only the IPs were compared, because the edit repairs a rejected configuration and the active one cannot be read.
    pub(super) compares_only_ips: bool,
    /// Each code with its message.
    pub(super) errors: Vec<(&'static str, String)>,
    pub(super) unchecked: Vec<String>,
    /// Why the effect of the edit is unknown, with the next step.
    why_unknown: Option<String>,
}

pub(super) enum Verdict<'a> {
    Safe,
    Unsafe,
    /// No harm was found, but the part that was not checked may have some.
    PartlyChecked,
    /// With the cause and the next step.
    Unknown(&'a str),
}

impl Plan {
    pub(super) fn new(
        mut prediction: Prediction,
        [before, after]: [&State; 2],
        remarks: &Remarks,
        cluster: &ClusterReader,
    ) -> Self {
        let has_config = prediction.after.controller.config().is_some();
        let mut knows_config = has_config || cluster.reaches_controller();
        if before.has_earlier_config {
            // The dry run has started with the newest configuration, and so has accepted one that lacks assigned IPs.
            let rejection = after.rejection(Instant::now());
            knows_config = has_config
                && rejection.is_none()
                && before.newest_config() != after.newest_config();
            if has_config && remarks.has_configuration {
                prediction
                    .config_faults
                    .extend(rejection.map(ConfigFault::Rejected));
            }
        }
        let of_cluster = prediction.unchecked.iter().map(|input| &input.message);
        let mut plan = Self {
            runs_metallb: cluster.runs_metallb(),
            config: remarks.changes.clone(),
            lacks_input: remarks.lacks_input,
            compares_only_ips: before.has_earlier_config && knows_config,
            errors: errors(&prediction, after, remarks),
            unchecked: remarks
                .skipped
                .iter()
                .chain(&remarks.caveats)
                .chain(of_cluster)
                .cloned()
                .collect(),
            ..Self::default()
        };
        if !knows_config {
            plan.unchecked.push(
                "the Services, because the cluster's configuration is rejected or missing, and the active one cannot be read".to_owned(),
            );
            plan.why_unknown =
                Some("repair the configuration first, see `ferrolb status`".to_owned());
            return plan;
        }
        if remarks.has_skipped_everything() {
            plan.why_unknown = Some(format!(
                "all its Services and configurations were skipped. Render the objects, and preview them according to the tool that applies them: {MANUAL}/{PREVIEWS}"
            ));
        } else {
            plan.unchanged = after
                .services
                .iter()
                .filter(|service| {
                    service.is_load_balancer && prediction.change_of(&service.key).is_none()
                })
                .count();
        }
        plan.unchecked.extend(limits(&prediction, before, after));
        plan.config
            .extend(prediction.config_changes(after.program.params.bgp_type));
        for restart in prediction.session_restarts(after) {
            plan.add_restart(restart);
        }
        plan.services = prediction.changes;
        plan
    }

    fn add_restart(
        &mut self,
        SessionRestart {
            peer,
            affects_router,
        }: SessionRestart,
    ) {
        self.restarted_peers += 1;
        self.config.push(ConfigChange::new(
            format!("peer {peer}"),
            "restarts its BGP sessions, which can reset connections",
        ));
        if !affects_router.is_empty() {
            self.unchecked.push(format!(
                "whether the router accepts the changes of peer {peer}: {} (the sessions can stay down until both sides match, so compare the router's configuration)",
                Vec::from_iter(affects_router).join(", ")
            ));
        }
    }

    /// Whether this plan has a harm, an error or an unchecked part that the other one lacks.
    pub(super) fn is_worse_than(&self, other: &Self) -> bool {
        let finds_no_harm = |plan: &Self| matches!(plan.verdict(false), Verdict::Safe);
        let changes: BTreeMap<_, _> = other
            .services
            .iter()
            .map(|change| (&change.key, change))
            .collect();
        let adds_harm =
            |change: &ServiceChange| change.adds_harm_to(changes.get(&change.key).copied());
        let codes: HashSet<&str> = other.errors.iter().map(|(code, _)| *code).collect();
        let unchecked: HashSet<&String> = other.unchecked.iter().collect();
        finds_no_harm(other) && !finds_no_harm(self)
            || self.services.iter().any(adds_harm)
            // An empty input is an error, but changes nothing in the cluster.
            || !self.lacks_input && self.errors.iter().any(|(code, _)| !codes.contains(code))
            || self.unchecked.iter().any(|part| !unchecked.contains(part))
    }

    pub(super) fn verdict(&self, is_strict: bool) -> Verdict<'_> {
        if !self.errors.is_empty() || self.services.iter().any(ServiceChange::is_harmful) {
            Verdict::Unsafe
        } else if let Some(why) = &self.why_unknown {
            Verdict::Unknown(why)
        } else if is_strict && !self.unchecked.is_empty() {
            Verdict::PartlyChecked
        } else {
            Verdict::Safe
        }
    }
}

fn errors(
    prediction: &Prediction,
    after: &State,
    remarks: &Remarks,
) -> Vec<(&'static str, String)> {
    let of_files = remarks
        .errors
        .iter()
        .map(|(file, error)| (error.code, in_file(file, error)));
    // The error about a release's values has the cause of the missing configuration.
    let is_explained = |fault: &ConfigFault| {
        let has_same_code = |(_, error): &(String, Diagnostic)| error.code == fault.code().as_str();
        *fault == ConfigFault::Missing && remarks.errors.iter().any(has_same_code)
    };
    let of_config = prediction
        .config_faults
        .iter()
        .filter(|fault| !is_explained(fault))
        .chain(&remarks.ignored)
        .map(|fault| {
            let located = locate(fault, &remarks.config_errors);
            let advice = remarks
                .advice_for_skipped_pool()
                .or_else(|| advice_for_overlap(fault, after));
            let message = match advice {
                Some(advice) => format!("{located} ({advice})"),
                None => located.to_string(),
            };
            (fault.code().as_str(), message)
        });
    // The controller lets a Service with a malformed request keep its IP, so the request need not show as a change.
    let of_requests = prediction
        .after
        .controller
        .problems()
        .filter(|problem| {
            problem.reason.code() == Code::InvalidRequest
                && remarks.services.contains(&problem.about.key)
        })
        .map(|problem| {
            (
                Code::InvalidRequest.as_str(),
                format!("{}: {}", problem.about, problem.reason),
            )
        });
    let of_class = remarks
        .other_class
        .clone()
        .map(|message| (Code::OtherClass.as_str(), message));
    of_files
        .chain(of_config)
        .chain(of_requests)
        .chain(of_class)
        .collect()
}

/// The way on if a pool overlaps with one that only the cluster has, as the new name of a renamed pool does with the old one.
fn advice_for_overlap(fault: &ConfigFault, after: &State) -> Option<String> {
    let ConfigFault::Rejected(error) = fault else {
        return None;
    };
    if !error.contains("[cidr-overlap]") {
        return None;
    }
    let name = after
        .newest_config()?
        .resources()
        .iter()
        .filter(|resource| resource["kind"] == "IPAddressPool")
        .filter_map(|pool| pool["metadata"]["name"].as_str())
        .filter(|name| error.contains(&format!("in pool {name:?}")))
        .find(|name| {
            !after
                .applied_objects
                .contains(&format!("IPAddressPool {name}"))
        })?;
    Some(format!(
        "only the cluster has the pool {name:?}, and `plan` assumes that it stays; to rename a pool, see {MANUAL}/configuration.md#rename-a-pool"
    ))
}

/// The controller counts lines from the start of `data.config`, and knows no file.
fn locate(fault: &ConfigFault, in_files: &[(String, Diagnostic)]) -> ConfigFault {
    if let ConfigFault::Rejected(text) = fault
        && let Some((file, error)) = in_files
            .iter()
            .find(|(_, error)| text.contains(&*error.message))
    {
        return ConfigFault::Rejected(format!("{file}: {error}"));
    }
    fault.clone()
}

/// What a dry run cannot tell, even about rendered objects.
fn limits(prediction: &Prediction, before: &State, after: &State) -> Vec<String> {
    let mut limits = Vec::new();
    // Each speaker judges a configuration by itself, and can have accepted it just before the controller's last assignment arrived.
    let stays_rejected = [&prediction.before, &prediction.after]
        .iter()
        .all(|run| run.controller.refused().is_some());
    if stays_rejected {
        limits.push(
            "the speakers' configuration, which can differ while the controller rejects the newest one (see `ferrolb status`)".to_owned(),
        );
    }
    if before.has_earlier_config && before.has_other_services_than(after) {
        limits.push(
            "a Service that is written before the configuration, because the active one cannot be read (apply the configuration separately beforehand)".to_owned(),
        );
    }
    limits.extend(prediction.subnet_losses.iter().map(|loss| {
        format!(
            "whether clients still reach an IP: {loss} (let a node with that subnet announce the Service: the node needs a speaker, an \
             L2Advertisement that selects it, and with externalTrafficPolicy Local a ready pod)"
        )
    }));
    let interfaces = Vec::from_iter(prediction.changed_interfaces());
    if !interfaces.is_empty() {
        limits.push(format!(
            "whether the nodes reach their clients through {} (compare with `ip address` on each node, and run `ferrolb status` after applying)",
            list(&interfaces)
        ));
    }
    limits
}
