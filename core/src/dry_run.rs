//! Gives a cluster's objects to the real controller and the speaker's announcer, and writes nothing.
//!
//! [`crate::prediction`] and `ferrolb status` use a [`DryRun`], so that they need no rules of their own about IPs or routes. Call
//! [`DryRun::apply`] with the objects, then [`DryRun::wait`], and read the result.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ferrolb_compat::Format;
use ferrolb_compat::go::ip::parse_ip;
use ferrolb_protocols::memberlist::{Metadata, PodNetwork};

use crate::config::sources::{DELETION_DELAY, SETTLE_TIME};
use crate::controller::{Controller, Effect};
use crate::speaker::{Params, Replay};
use crate::view::{Change, Endpoints, Kind, Node, ObjectKey, Service, SpeakerPods, StatusWrite};

/// Announces if no node is known. This node has no Node object, so every BGP peer counts as selecting it.
const ANY_NODE: &str = "any";

/// The IPs in all statuses that each Service has had, the oldest first.
pub(crate) type History = BTreeMap<ObjectKey, Vec<Vec<IpAddr>>>;

#[derive(Debug)]
pub struct DryRun {
    pub controller: Controller,
    now: Instant,
    /// The last status write for each Service.
    writes: BTreeMap<ObjectKey, StatusWrite>,
    history: History,
}

impl DryRun {
    /// `controller` has the flags of the installation, and no objects yet.
    pub fn new(now: Instant, controller: Controller) -> Self {
        Self {
            controller,
            now,
            writes: BTreeMap::new(),
            history: History::new(),
        }
    }

    pub fn apply(&mut self, objects: impl IntoIterator<Item = Change>) {
        for change in objects {
            if let Change::Service(service) = &change {
                self.history
                    .insert(service.key.clone(), vec![ips_in_status(service)]);
            }
            self.controller.apply(change);
        }
        self.controller.apply(Change::Synced(Kind::Services));
        self.controller.pass_time(self.now);
    }

    /// Lets the running controller react to writes of a user that reach it together.
    pub(crate) fn edit(&mut self, batch: &[&Change]) {
        for change in batch {
            self.controller.apply(Change::clone(change));
        }
        self.reconcile();
    }

    /// Lets the controller do all that it does when the objects have been unchanged for this long.
    pub fn wait(&mut self, delay: Duration) {
        self.now += delay;
        self.controller.pass_time(self.now);
        self.reconcile();
    }

    /// Waits until all edits and deletions have taken effect.
    pub(crate) fn settle(&mut self) {
        self.wait(SETTLE_TIME);
        self.wait(DELETION_DELAY);
    }

    fn reconcile(&mut self) {
        while self.controller.reconcile() {}
        while let Some(effect) = self.controller.poll_effect() {
            if let Effect::WriteStatus(write) = effect {
                let statuses = self.history.entry(write.key.clone()).or_default();
                statuses.push(write.addresses.clone());
                self.writes.insert(write.key.clone(), write);
            }
        }
    }

    /// The format that the controller has chosen, also if that configuration is invalid.
    pub fn format(&self) -> Option<Format> {
        self.controller.source()?;
        Some(if self.controller.uses_config_map() {
            Format::ConfigMap
        } else {
            Format::Resources
        })
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// The statuses that the controller has written so far.
    pub fn writes(&self) -> Vec<StatusWrite> {
        self.writes.values().cloned().collect()
    }

    /// The IPs that a Service has now.
    pub fn ips(&self, service: &Service) -> Vec<IpAddr> {
        match self.history.get(&service.key).and_then(|all| all.last()) {
            Some(ips) => ips.clone(),
            None => ips_in_status(service),
        }
    }

    /// What speakers on these nodes do with the controller's configuration and IPs, if all BGP sessions are established.
    /// Without `endpoints`, each Service has a ready endpoint on each node.
    pub(crate) fn speakers(
        &self,
        params: &Params,
        nodes: &[Node],
        services: impl Iterator<Item = Service>,
        endpoints: Option<&[Endpoints]>,
    ) -> Replay {
        let names: Vec<Arc<str>> = match nodes {
            [] => vec![ANY_NODE.into()],
            _ => nodes.iter().map(|node| node.name.clone()).collect(),
        };
        let config = self
            .controller
            .source_in_use()
            .map(|source| Change::Config(source.clone().into()));
        let services = services.map(|service| {
            Change::Service(Box::new(Service {
                needs_no_endpoint: service.needs_no_endpoint || endpoints.is_none(),
                ingress: self.ips(&service).iter().map(ToString::to_string).collect(),
                ..service
            }))
        });
        let changes = std::iter::once(Change::Speakers(Some(SpeakerPods::ready_on(
            names.iter().cloned(),
        ))))
        .chain(nodes.iter().cloned().map(Change::Node))
        .chain(config)
        .chain(
            endpoints
                .into_iter()
                .flatten()
                .cloned()
                .map(Change::Endpoints),
        )
        .chain(services);
        let healthy = Metadata {
            pod_network: Some(PodNetwork::Up),
            ..Metadata::default()
        };
        let gossip = names.into_iter().map(|name| (name, healthy.clone()));
        Replay::new(self.now, params.clone(), changes, gossip.collect())
    }
}

pub(crate) fn ips_in_status(service: &Service) -> Vec<IpAddr> {
    service
        .ingress
        .iter()
        .filter_map(|ip| parse_ip(ip))
        .collect()
}

pub(crate) fn with_status(service: &Service, ips: &[IpAddr]) -> Service {
    Service {
        ingress: ips.iter().map(ToString::to_string).collect(),
        ..service.clone()
    }
}
