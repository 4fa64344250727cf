//! Adds to a prediction the layer 2 IPs that an edit leaves to nodes without their subnet.
//!
//! `ferrolb plan` asks [`Prediction::depends_on_subnets`], reads the endpoints and the speakers' reports, and calls
//! [`Prediction::add_subnets`]. The result is no harm, because a node can be on the right link without an address in its subnet.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use super::local_traffic::is_local;
use super::state::candidates;
use super::{Prediction, ServiceChange, State, by_key};
use crate::connectivity::{NodesBySubnet, Reports};
use crate::dry_run::ips_in_status;
use crate::text::list;
use crate::view::{Endpoints, ObjectKey, Service};

/// An IP that has a candidate with its subnet today, and only candidates without it after the edit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SubnetLoss {
    pub service: ObjectKey,
    pub ip: IpAddr,
    /// All nodes that have the subnet.
    pub connected_nodes: Vec<Arc<str>>,
}

impl SubnetLoss {
    /// One clause with the details of the first loss, and the Services of the others. `None` without a loss.
    pub fn summarize<'a>(mut losses: impl Iterator<Item = &'a Self>) -> Option<String> {
        let first = losses.next()?;
        let others: Vec<&ObjectKey> = losses.map(|loss| &loss.service).collect();
        Some(match others[..] {
            [] => first.to_string(),
            _ => format!("{first}, and likewise {}", list(&others)),
        })
    }
}

/// A clause about the state after the edit.
impl fmt::Display for SubnetLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Service {} could be announced only by nodes without the subnet of {}, which is on {}",
            self.service,
            self.ip,
            list(&self.connected_nodes)
        )
    }
}

impl Prediction {
    /// Whether the edit can take a candidate from a layer 2 IP. Otherwise [`Prediction::add_subnets`] would add nothing.
    pub fn depends_on_subnets(&self, states: [&State; 2]) -> bool {
        let Some(speakers) = &self.speakers else {
            return false;
        };
        let [old_nodes, new_nodes] = [0, 1].map(|side| -> BTreeSet<&Arc<str>> {
            states[side]
                .speaker_nodes
                .iter()
                .filter(|node| speakers[side].may_announce(node).is_ok())
                .map(|node| &node.name)
                .collect()
        });
        let loses_nodes = !old_nodes.is_subset(&new_nodes);
        self.unharmed_services(states[1]).any(|[old, new]| {
            let becomes_local = is_local(new) && !is_local(old);
            // Listing the candidates of every Service would take longer than the whole prediction.
            if !becomes_local && !loses_nodes && self.change_of(&old.key).is_none() {
                return false;
            }
            let [today, afterwards] = speakers
                .each_ref()
                .map(|speakers| candidates(speakers, &old.key));
            !today.is_empty()
                && !afterwards.is_empty()
                && (becomes_local || !today.is_subset(&afterwards))
        })
    }

    /// Finds at most one [`SubnetLoss`] for each Service. `endpoints` has those of all Services.
    pub fn add_subnets(
        &mut self,
        [before, after]: [&State; 2],
        endpoints: &[Endpoints],
        reports: &Reports,
    ) {
        // In most clusters, all nodes have the same subnets, and no further dry run is needed.
        let speakers = LazyCell::new(|| {
            [
                before.speakers(&self.before, Some(endpoints)),
                after.speakers(&self.after, Some(endpoints)),
            ]
        });
        let loss = |service: &ObjectKey, ip: IpAddr| {
            let all_nodes = NodesBySubnet::of_all(ip, reports);
            if !all_nodes.is_mixed() {
                return None;
            }
            let [today, afterwards] = speakers
                .each_ref()
                .map(|speakers| NodesBySubnet::new(&candidates(speakers, service), ip, reports));
            (!today.connected.is_empty() && afterwards.are_all_unconnected()).then(|| SubnetLoss {
                service: service.clone(),
                ip,
                connected_nodes: all_nodes.connected,
            })
        };
        self.subnet_losses = self
            .unharmed_services(after)
            .filter_map(|[old, _]| {
                ips_in_status(old)
                    .into_iter()
                    .find_map(|ip| loss(&old.key, ip))
            })
            .collect();
    }

    /// Each Service that keeps its IPs and stays announced, before and after the edit.
    fn unharmed_services<'a>(&'a self, after: &'a State) -> impl Iterator<Item = [&'a Service; 2]> {
        let edited = by_key(&after.services);
        self.current
            .iter()
            .filter(|old| {
                !self
                    .change_of(&old.key)
                    .is_some_and(ServiceChange::is_harmful)
            })
            .filter_map(move |old| Some([old, *edited.get(&old.key)?]))
    }
}
