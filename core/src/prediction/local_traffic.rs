//! Adds to a prediction what depends on the nodes of the pods: only those can announce a Service with externalTrafficPolicy Local.
//!
//! `ferrolb plan` asks [`Prediction::depends_on_pods`], reads the endpoints, and calls [`Prediction::add_pods`]. That only adds harm and
//! unchecked input, so a Service that has no ready pod today keeps its result.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::services::first_errors;
use super::{
    AnnouncementChange, NewIps, Prediction, ServiceChange, State, Subject, Unchecked, by_key,
};
use crate::dry_run::ips_in_status;
use crate::reason::{Code, Reason};
use crate::speaker::Forecast;
use crate::text::list;
use crate::view::{Endpoints, Labels, ObjectKey, Service};

/// A workload among the edit's objects. Applying it can move its pods to other nodes.
#[derive(Debug, Clone)]
pub struct Workload {
    pub kind: String,
    pub key: ObjectKey,
    pub pod_labels: Labels,
}

/// The workloads by their namespace, and the name and value of each pod label, so that no Service is compared with all of them.
struct WorkloadIndex<'a>(BTreeMap<[&'a str; 3], Vec<&'a Workload>>);

impl<'a> WorkloadIndex<'a> {
    fn new(workloads: &'a [Workload]) -> Self {
        let mut by_label: BTreeMap<[&str; 3], Vec<&Workload>> = BTreeMap::new();
        for workload in workloads {
            for (name, value) in &workload.pod_labels {
                let key = [workload.key.namespace(), name, value];
                by_label.entry(key).or_default().push(workload);
            }
        }
        Self(by_label)
    }

    /// A workload whose pods the Service selects. An empty selector selects none.
    fn selected_by(&self, service: &'a Service) -> Option<&'a Workload> {
        let with_rarest_label = service
            .selector
            .iter()
            .map(|(name, value)| self.0.get(&[service.key.namespace(), name, value]))
            .min_by_key(|workloads| workloads.map(Vec::len))??;
        with_rarest_label.iter().copied().find(|workload| {
            service
                .selector
                .iter()
                .all(|(name, value)| workload.pod_labels.get(name) == Some(value))
        })
    }
}

/// A Service that keeps its IPs, and has externalTrafficPolicy Local after the edit.
struct LocalService<'a> {
    old: &'a Service,
    new: &'a Service,
    ips: Vec<IpAddr>,
}

impl LocalService<'_> {
    /// The part of the edit that can put the Service's pods on other nodes.
    fn why_pods_may_move(&self, workloads: &WorkloadIndex<'_>) -> Option<String> {
        if self.old.selector != self.new.selector {
            return Some("changes its selector".to_owned());
        }
        let workload = workloads.selected_by(self.new)?;
        Some(format!(
            "can move the pods of {} {}",
            workload.kind,
            workload.key.name()
        ))
    }

    /// Whether the edit gives the nodes of the pods a new significance. Otherwise each update of an image would count as not checked.
    fn is_affected(&self, [old_nodes, new_nodes]: &[BTreeSet<Arc<str>>; 2]) -> bool {
        !old_nodes.is_empty()
            && (!is_local(self.old)
                || self.old.selector != self.new.selector
                || !old_nodes.is_subset(new_nodes))
    }

    fn unchecked(&self, why: &str) -> Unchecked {
        let message = format!(
            "whether Service {} stays announced: with externalTrafficPolicy Local, one of its pods has to run on a node that can announce it, but {why}",
            self.new.key
        );
        Unchecked::new(Subject::SomeServices, message)
    }

    /// `withdrawn`: the IPs that no node announces afterwards.
    fn change(&self, withdrawn: Vec<AnnouncementChange>, reason: Option<&Reason>) -> ServiceChange {
        ServiceChange {
            error: reason.map(Reason::code),
            key: self.new.key.clone(),
            old_ips: self.ips.clone(),
            new_ips: NewIps::Certain(self.ips.clone()),
            is_removed: false,
            may_lose_ip: false,
            announcements: withdrawn,
            reason: reason.map(ToString::to_string).unwrap_or_default(),
        }
    }
}

/// What the speakers do with the present endpoints.
struct WithEndpoints {
    /// Before and after the edit.
    forecasts: [Forecast; 2],
    errors: BTreeMap<ObjectKey, Reason>,
}

impl WithEndpoints {
    fn new(prediction: &Prediction, [before, after]: [&State; 2], endpoints: &[Endpoints]) -> Self {
        let old = before.speakers(&prediction.before, Some(endpoints));
        let new = after.speakers(&prediction.after, Some(endpoints));
        Self {
            forecasts: [old.forecast(), new.forecast()],
            errors: first_errors(new.problems()),
        }
    }

    /// Each IP of the Service that is announced today, with its announcements afterwards.
    fn announced_ips(&self, service: &LocalService<'_>) -> Vec<AnnouncementChange> {
        let [old, new] = &self.forecasts;
        service
            .ips
            .iter()
            .filter_map(|ip| {
                let key = (service.new.key.clone(), *ip);
                Some(AnnouncementChange {
                    ip: *ip,
                    old: Some(old.get(&key)?.clone()),
                    new: new.get(&key).cloned(),
                    blocking_advertisements: Vec::new(),
                })
            })
            .collect()
    }

    /// Whether an IP of the Service is not announced afterwards, although the Service has a ready pod.
    fn has_only_unsuitable_pods(&self, service: &LocalService<'_>) -> bool {
        let key = &service.new.key;
        let is_announced = |ip: &IpAddr| self.forecasts[1].contains_key(&(key.clone(), *ip));
        !service.ips.iter().all(is_announced)
            && self.errors.get(key).map(Reason::code) != Some(Code::NoEndpoint)
    }
}

impl Prediction {
    /// Whether [`Prediction::add_pods`] can change the result.
    pub fn depends_on_pods(&self, after: &State) -> bool {
        !self.local_services(after).is_empty()
    }

    /// `endpoints` has those of all Services, or why they cannot be read.
    pub fn add_pods(
        &mut self,
        states: [&State; 2],
        endpoints: Result<&[Endpoints], &str>,
        workloads: &[Workload],
    ) {
        let Some(speakers) = &self.speakers else {
            return;
        };
        let present = endpoints.map(|endpoints| WithEndpoints::new(self, states, endpoints));
        let workloads = WorkloadIndex::new(workloads);
        let node_count = states[1].all_nodes().len();
        let is_repair = self.may_end_unknown_announcements(states);
        let (mut changes, mut unchecked) = (Vec::new(), Vec::new());
        for service in self.local_services(states[1]) {
            let eligible_nodes = || {
                [0, 1].map(|side| {
                    states[side].nodes_for(&speakers[side], &service.new.key, &service.ips)
                })
            };
            // A repair cannot be compared with today's nodes, so the pods matter wherever only some nodes can announce the Service.
            let may_lose_nodes =
                || is_repair && (1..node_count).contains(&eligible_nodes()[1].len());
            let present = match &present {
                Ok(present) => present,
                Err(error) => {
                    if service.is_affected(&eligible_nodes()) || may_lose_nodes() {
                        let why = format!("the nodes of its pods are unknown ({error})");
                        unchecked.push(service.unchecked(&why));
                    }
                    continue;
                }
            };
            let announced = present.announced_ips(&service);
            if announced.is_empty() {
                if may_lose_nodes() && present.has_only_unsuitable_pods(&service) {
                    let outlook = outlook_of_present_pods(true, &eligible_nodes()[1]);
                    let why = format!("the active configuration cannot be read. {outlook}");
                    unchecked.push(service.unchecked(&why));
                }
                continue;
            }
            let is_withdrawn = announced.iter().any(|change| change.new.is_none());
            if let Some(cause) = service.why_pods_may_move(&workloads) {
                let nodes = eligible_nodes();
                if is_withdrawn || service.is_affected(&nodes) && nodes[1].len() < node_count {
                    let outlook = outlook_of_present_pods(is_withdrawn, &nodes[1]);
                    unchecked.push(service.unchecked(&format!("the edit {cause}. {outlook}")));
                }
            } else if is_withdrawn {
                let withdrawn = announced
                    .into_iter()
                    .filter(|change| change.new.is_none())
                    .collect();
                changes.push(service.change(withdrawn, present.errors.get(&service.new.key)));
            }
        }
        self.unchecked.extend(unchecked);
        for change in changes {
            match self
                .changes
                .binary_search_by(|known| known.key.cmp(&change.key))
            {
                Ok(index) => {
                    self.changes[index].announcements = change.announcements;
                    self.changes[index].reason = change.reason;
                }
                Err(index) => self.changes.insert(index, change),
            }
        }
    }

    /// Leaves out the Services that the edit harms wherever their pods run. Empty if the nodes are unknown.
    fn local_services<'a>(&'a self, after: &'a State) -> Vec<LocalService<'a>> {
        if after.speaker_nodes.is_empty() {
            return Vec::new();
        }
        let current = by_key(&self.current);
        let is_harmed =
            |key: &ObjectKey| self.change_of(key).is_some_and(ServiceChange::is_harmful);
        after
            .services
            .iter()
            .filter(|new| new.is_load_balancer && is_local(new) && !is_harmed(&new.key))
            .filter_map(|new| {
                let old = *current.get(&new.key)?;
                let ips = ips_in_status(old);
                (!ips.is_empty()).then_some(LocalService { old, new, ips })
            })
            .collect()
    }
}

/// What happens to a Service if its pods stay where they are, and the next step. That step needs no separate edit of the workload, because
/// Helm always applies a workload together with its Service.
fn outlook_of_present_pods(is_withdrawn: bool, eligible_nodes: &BTreeSet<Arc<str>>) -> String {
    if !is_withdrawn {
        return "A node of its present pods could announce it (if the pods stay on their nodes, repeat the command with --strict=false)".to_owned();
    }
    let nodes = list(&Vec::from_iter(eligible_nodes));
    format!(
        "No node of its present pods could announce it, so the Service becomes unreachable unless a pod moves (schedule a pod on one of the nodes {nodes}, for example with a nodeSelector in the workload or its Helm values, or use externalTrafficPolicy Cluster)"
    )
}

/// The speakers ignore the policy of a Service that needs no endpoint.
pub(super) fn is_local(service: &Service) -> bool {
    service.local_traffic_policy && !service.needs_no_endpoint
}
